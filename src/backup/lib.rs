//! Backup, restore and recovery: all that reads or writes a cluster's data from outside its nodes.
//!
//! [`recovery`] creates a new cluster from a backup or from surviving nodes, `topic_restore` fills one topic of a running
//! cluster, and `verify` checks a stopped node's directory. What a running node also needs is in
//! [`balsa_node::log_copy`]. Arguments and reports are in `balsa-cli`.
//!
//! # Backups
//!
//! The other files handle backups: a directory of immutable files, and for each backup one manifest (a `.list` file) that
//! lists them.
//!
//! ```text
//! FOLDER/LOCK                                     held while a backup is taken or pruned
//! FOLDER/CLUSTER/1797861737000.list               one backup, named by its time
//! FOLDER/CLUSTER/GROUP/000000000002-000000004711.seg     a segment, by its first and its last entry
//! ```
//!
//! A partition is a chain of such segments. A log without readers is stored as its state: one segment without frames.
//! A large state adds a snapshot file (`*.snap.seg`) beside that segment, and the log after it.
//!
//! | file | what it does |
//! |---|---|
//! | `list` | the manifest format; finds and prunes the manifests of a directory |
//! | `take` | takes a backup of a running cluster |
//! | `window` | says which period `--keep` covers |
//! | `check` | verifies the hash chains of all backups, or of a new one |
//! | `intact` | finds how far the files of one log are intact |
//! | `restore` | chooses what a new cluster is created from |
//! | `objects` | rebuilds a damaged object of the archive |
//! | `archived_topic` | finds a topic in an archive instead |
//! | `topic`, `topic_reader` | find one topic, and read its committed records |
//!
//! Invariant: a manifest is written after all its files are durable, and removed before any of them is.
//! Invariant: the copy of a compacted log is complete at its end. At earlier entries it may lack pieces.
//! Invariant: the copy of a log that transactions may write or consume is complete from its settled entry on.

// Unlike the standard macro, this one does not panic if standard error is closed.
#[cfg(not(madsim))]
#[macro_use(eprintln)]
extern crate balsa_terminal;

mod archived_topic;
mod check;
#[cfg(not(madsim))]
pub mod copying;
mod intact;
mod list;
mod objects;
pub mod recovery;
mod restore;
mod take;
mod topic;
mod topic_reader;
#[cfg(not(madsim))]
pub mod topic_restore;
#[cfg(not(madsim))]
pub mod verify;
mod window;

pub use archived_topic::ArchivedTopic;
pub use check::{check, check_restorable, Checked};
pub use list::{
    backups_in, holds_none, thin_out, Backup, Gap, List, ListedCompaction, ListedLog, ListedTransactions, LogPosition,
    Thinned,
};
pub use objects::rebuild_object;
pub use restore::{remnant_of, Choice};
pub use take::{take, take_with};
pub use topic::{BackedUpPartition, BackedUpTopic};
pub use topic_reader::PartitionReader;
pub use window::window_start;

#[cfg(test)]
mod tests;
