//! Rebuilds the large states on a copy of a disk, as a start would.
//!
//! A node that cannot load one closes that replica, and the cluster replaces it. No other rule would notice the loss.

use super::machine::DATA_DIR;
use balsa::common::telemetry::chain;
use balsa::group::host::dir_name;
use balsa::group::snapshot_file::load_log;
use balsa::ids::LogIndex;
use balsa::state::Machine;
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::disk::Disk;
use balsa::storage::journal::{newest_dir, Journal};
use balsa::storage::segments::{Segments, SegmentsOptions};
use std::path::Path;
use std::sync::Arc;

/// Each large state, with the index of its base in the journal. Other rules check that the journal can be read.
pub async fn rebuild(disk: SimDisk) -> Result<Vec<(LogIndex, Machine)>, String> {
    // Opening a log may write its index, and a full disk is not a damaged one.
    disk.set_capacity(None);
    disk.set_quota(None);
    let mut states = Vec::new();
    let names = disk.list(Path::new(DATA_DIR)).await.unwrap_or_default();
    let Some(journal) = newest_dir(&names) else { return Ok(states) };
    let Ok(stored) = Journal::look(&disk, journal, &mut Vec::new()).await else { return Ok(states) };
    for (group, replica) in stored.groups.iter().filter(|(_, replica)| !replica.base.has_state()) {
        let dir = Path::new(DATA_DIR).join("groups").join(dir_name(*group, replica.generation));
        let opened = Segments::open(Arc::new(disk.clone()), dir.clone(), SegmentsOptions::of(*group), &replica.base);
        opened.await.map_err(|error| chain(&error))?;
        let loaded = load_log::<Machine>(&disk, &dir, *group, &replica.base).await;
        states.push((replica.base.index, loaded.map_err(|error| chain(&error))?.0));
    }
    Ok(states)
}

/// Whether this is a snapshot file, complete or not.
pub fn is_snapshot(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "snap" || it == "part" || it == "fetched")
}
