//! Writes the bulk of large entries once: *in place*, where their frames will have it in the segment. The journal then stores a
//! [reference](super::reference) and the remaining bytes. `segments::in_place` chooses the places, and keeps them intact.
//!
//! Invariants:
//! - Bytes are synced in the segment before a reference to them is written. If they cannot be written there, the journal takes the
//!   whole entry.
//! - Opening copies these bytes into the journal, so the segments can be truncated to the base as always. A Raft group whose bytes
//!   are damaged or unreadable keeps its references, and is reported at every start.

use super::error::{Corruption, JournalError};
use super::files::damage;
use super::format::ENTRY_IN_PLACE;
use super::reference::{is_reference, Reference};
use super::{GroupWrite, Recovered, RecoveredGroup};
use crate::disk::{Disk, DiskFile, Lane, OpenMode, Overwrite};
use balsa_common::ids::GroupId;
use futures::StreamExt;
use raft::eraftpb::{Entry, EntryType};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Raft groups whose segments are read concurrently.
const READ_AT_ONCE: usize = 16;

/// Where the entries of one write may be written in place.
#[derive(Clone, PartialEq, Debug)]
pub struct InPlace {
    /// The segment. It exists, and its name is durable.
    pub(crate) path: Arc<Path>,
    /// The length to which the file is preallocated if it is too short.
    pub(crate) allocate_to: u64,
    pub(crate) places: Vec<Arc<Place>>,
}

/// The place of one entry's data in its segment.
#[derive(PartialEq, Debug)]
pub(crate) struct Place {
    pub index: u64,
    pub position: u64,
    /// The parts of the data to write there, ascending.
    pub ranges: Vec<Range<usize>>,
    /// Set once they are synced.
    pub synced: OnceLock<()>,
}

impl GroupWrite {
    /// The bytes that may be written in place.
    pub(super) fn bytes_in_place(&self) -> u64 {
        let places = self.in_place.iter().flat_map(|in_place| &in_place.places);
        places.flat_map(|place| &place.ranges).map(|range| range.len() as u64).sum()
    }

    fn position_of(&self, place: &Place) -> usize {
        (place.index - self.entries[0].index) as usize
    }
}

/// Writes and syncs what these writes have in place, and replaces those entries with references. Consecutive writes to one segment
/// share a sync. Returns the bytes that it wrote.
pub(super) async fn write(disk: &dyn Disk, journal_dir: &Path, writes: &mut [GroupWrite]) -> Result<u64, JournalError> {
    let mut written = 0;
    let mut pending = Vec::from_iter(writes.iter_mut().filter_map(|write| Some((write.in_place.take()?, write))));
    for run in pending.chunk_by_mut(|(one, _), (next, _)| one.path == next.path) {
        let path = run[0].0.path.clone();
        let Some(name) = path.strip_prefix(data_dir(journal_dir)).ok().and_then(Path::to_str) else { continue };
        let mut overwrite = Overwrite::default();
        for (in_place, write) in &*run {
            overwrite.allocate_to = overwrite.allocate_to.max(in_place.allocate_to);
            for place in &in_place.places {
                let data = &write.entries[write.position_of(place)].data;
                let piece = |range: &Range<usize>| (place.position + range.start as u64, data.slice(range.clone()));
                overwrite.pieces.extend(place.ranges.iter().map(piece));
            }
        }
        let bytes: u64 = overwrite.pieces.iter().map(|(_, piece)| piece.len() as u64).sum();
        if !disk.overwrite(&path, overwrite).await.map_err(JournalError::io("write and sync", &*path))? {
            continue;
        }
        written += bytes;
        for (in_place, write) in run {
            for place in &in_place.places {
                let at = write.position_of(place);
                let entry = &mut write.entries[at];
                entry.data = Reference::new(&entry.data, name, place.position, &place.ranges).encode();
                entry.entry_type = ENTRY_IN_PLACE.into();
                let _ = place.synced.set(());
            }
        }
    }
    Ok(written)
}

/// Replaces the references in what was recovered with whole entries, and returns the writes that do the same in the journal.
pub(super) async fn resolve(disk: &dyn Disk, journal_dir: &Path, recovered: &mut Recovered) -> Vec<GroupWrite> {
    let referring = recovered.groups.iter_mut().filter(|(_, stored)| stored.entries.iter().any(is_reference));
    let reads = Vec::from_iter(referring.map(|(group, stored)| resolve_group(disk, journal_dir, *group, stored)));
    let outcomes: Vec<_> = futures::stream::iter(reads).buffered(READ_AT_ONCE).collect().await;
    let mut writes = Vec::new();
    for (group, outcome) in outcomes {
        match outcome {
            Ok(entries) => writes.push(GroupWrite { group, entries, inlines: true, ..GroupWrite::default() }),
            Err(corruption) => drop(recovered.damaged.insert(group, corruption)),
        }
    }
    writes
}

/// The entries that were references. After damage, `stored` keeps only the entries before it.
async fn resolve_group(
    disk: &dyn Disk,
    journal_dir: &Path,
    group: GroupId,
    stored: &mut RecoveredGroup,
) -> (GroupId, Result<Vec<Entry>, Corruption>) {
    let mut reader = Reader { disk, data_dir: data_dir(journal_dir), open: None };
    let mut resolved = Vec::new();
    for (at, entry) in stored.entries.iter_mut().enumerate().filter(|(_, entry)| is_reference(entry)) {
        match reader.resolve(entry).await {
            Ok(()) => resolved.push(entry.clone()),
            Err(corruption) => {
                stored.hard_state.commit = stored.hard_state.commit.min(entry.index - 1);
                stored.entries.truncate(at);
                return (group, Err(Corruption { groups: [group].into(), ..corruption }));
            }
        }
    }
    (group, Ok(resolved))
}

struct Reader<'a> {
    disk: &'a dyn Disk,
    data_dir: &'a Path,
    /// The segment of the previous entry.
    open: Option<(PathBuf, Arc<dyn DiskFile>)>,
}

impl Reader<'_> {
    async fn resolve(&mut self, entry: &mut Entry) -> Result<(), Corruption> {
        let reference = Reference::decode(&entry.data).expect("replay has checked it");
        let path = self.data_dir.join(&reference.path);
        let lost = |what: &str| {
            let reason = format!("the WAL refers to it for entry {}, but {what}", entry.index);
            damage(path.clone(), reference.position, reason)
        };
        let unreadable = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => lost("the file is missing"),
            _ => lost(&format!("it cannot be read: {error}")),
        };
        let file = match self.open.take() {
            Some((open, file)) if open == path => file,
            _ => self.disk.open(&path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(unreadable)?,
        };
        let stored = file.read_at(reference.position, reference.data_len()).await.map_err(unreadable)?;
        entry.data = reference.resolve(&stored).ok_or_else(|| lost("the checksum does not match"))?;
        entry.set_entry_type(EntryType::EntryNormal);
        self.open = Some((path, file));
        Ok(())
    }
}

fn data_dir(journal_dir: &Path) -> &Path {
    journal_dir.parent().unwrap_or(journal_dir)
}
