//! A node's files: the journal that all groups share, each group's committed log in segments, key indexes, and tools that read both
//! offline. All file access goes through `Disk`. This crate does not interpret commands, and opens no socket.

pub mod disk;
/// Real files alone: the simulation has none.
#[cfg(not(madsim))]
pub mod inspect;
pub mod journal;
pub mod key_index;
pub mod segments;
pub mod store;
#[cfg(test)]
mod tests;
