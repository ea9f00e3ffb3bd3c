//! The decisions of an *import*, which fills a read-only topic from a source and then promotes it. The source is a cluster for
//! `balsa mirror`, a backup for `restore --topic`, and a bucket for `archive rebuild`.
//!
//! Nothing here does I/O or reads a clock, so the commands and the simulator run the same code.
//!
//! - `plan`: what happens to a topic, and the next step for a partition.
//! - `batches`: turns a fetch response into the batches to append.
//! - `inventory`: all that belongs to a topic, and how each kind of source carries it.

pub mod batches;
pub mod inventory;
pub mod plan;
