//! Parses and formats times, durations and sizes as people write them.
//!
//! The clock is in `balsa-common`, and the parsers of the command line's other values are in `balsa-terminal`.

pub mod moment;
pub mod units;
