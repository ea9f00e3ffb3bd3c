//! Nodes and stored logs for the unit tests of this crate and of `balsa-backup`.

pub mod served;
pub mod stored;
