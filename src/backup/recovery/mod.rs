//! Restore and unsafe recovery: resumes from a backup, or from a few surviving nodes.
//!
//! Raft cannot be made to ignore a lost majority, so this module never repairs a group. Instead, replicas with unused
//! ids *take over* its log, and the old replicas no longer belong to any group.
//!
//! | file | what it does |
//! |---|---|
//! | `new_cluster` | writes the directories of a new cluster from a [`SurvivingData`] |
//! | `survivors` | reads the surviving data from the directories of stopped nodes |
//! | `forks` | notices replicas that have committed different entries |
//!
//! [`remnant_of`](crate::remnant_of) reads the surviving data from a backup, and [`balsa_node::log_copy`] copies each log.

mod forks;
mod new_cluster;
mod survivors;

pub use new_cluster::{found, CreatedCluster, NewNode, SurvivingData};
pub use survivors::Survivors;
