//! Alters segments and states so that every checksum in them holds, as a bug or a hand would, but no failing disk.
//!
//! Reads the layout that `docs/formats/segments.md` draws by itself: what the program reads with is under test.

use crate::support::journal_dir;
use balsa::batch::{chain_next, digest, unstamp, HEADER_LEN};
use balsa::group::machine::StateMachine;
use balsa::group::snapshot_file;
use balsa::ids::{Digest, GroupId, LogIndex, Offset, Term};
use balsa::state::Machine;
use balsa::storage::disk::real::RealDisk;
use balsa::storage::journal::base::Base;
use balsa::storage::journal::{GroupWrite, Journal, JournalOptions};
use balsa::storage::segments::SegmentSource;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

const ITEM_LEN: usize = 28;
const APPENDED: u8 = 1;

/// Through where the base of a group goes; `None` if the journal of a node that runs can't be read just now.
pub async fn base_index(data_dir: &Path, group: u64) -> Option<u64> {
    Some(base(data_dir, group).await?.index.0)
}

/// The snapshot in the journal. The segments are synced up to it, and the journal has all later entries.
pub async fn base(data_dir: &Path, group: u64) -> Option<Base> {
    let recovered = Journal::look(&RealDisk::new().expect("a disk"), &journal_dir(data_dir), &mut Vec::new()).await;
    Some(recovered.ok()?.groups.remove(&GroupId(group))?.base)
}

/// Alters the state that a group of a stopped node goes on from. Its log stays as it is.
pub async fn forge_state(data_dir: &Path, group: u64, alter: impl FnOnce(&mut Vec<u8>)) {
    let (disk, group) = (Arc::new(RealDisk::new().expect("a disk")), GroupId(group));
    let opened = Journal::open(disk, journal_dir(data_dir), JournalOptions::default()).await;
    let (mut journal, mut recovered) = opened.expect("the journal");
    let mut base = recovered.groups.remove(&group).expect("it holds the group").base;
    let mut state = base.state.to_vec();
    alter(&mut state);
    base.state = state.into();
    journal.write_group_commit(vec![GroupWrite::of_base(group, base)]).await.expect("the forged base");
}

/// The same for a large state, which continues from this snapshot file.
pub async fn forge_snapshot(path: &Path, group: u64, alter: impl FnOnce(&mut Vec<u8>)) {
    let (disk, segment) = (RealDisk::new().expect("a disk"), path.with_extension("seg"));
    let base = SegmentSource::open(&disk, &segment, GroupId(group)).await.expect("its segment").base;
    let machine: Machine = snapshot_file::load(&disk, &segment, &base).await.expect("it is intact");
    let mut state = Vec::from_iter(machine.chunks()).concat();
    alter(&mut state);
    let forged = Machine::restore(&state.into()).expect("it is still a state");
    snapshot_file::write(&disk, path, &base, &forged).await.expect("the forged snapshot");
}

/// A segment's bytes, and where its frames lie.
pub struct Segment {
    bytes: Vec<u8>,
    frames: Vec<Range<usize>>,
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

fn items_end(frame: &[u8]) -> usize {
    80 + u32_at(frame, 12) * ITEM_LEN
}

/// The appended batches of a frame: offset of the first record, number of records, position in the frame.
fn batches(frame: &[u8]) -> Vec<(u64, u64, Range<usize>)> {
    let items = frame[80..items_end(frame)].chunks_exact(ITEM_LEN).filter(|item| item[0] == APPENDED);
    let batch = |item: &[u8]| {
        let at = items_end(frame) + u32_at(item, 24);
        let len = 12 + i32::from_be_bytes(frame[at + 8..at + 12].try_into().unwrap()) as usize;
        (u64_at(item, 8), u32_at(item, 4) as u64, at..at + len)
    };
    items.map(batch).collect()
}

impl Segment {
    pub fn read(path: &Path) -> Segment {
        let bytes = fs::read(path).expect("the segment");
        assert_eq!(&bytes[..8], b"balsaseg");
        let mut at = 32 + u32_at(&bytes, 24);
        let mut frames = Vec::new();
        while bytes.get(at..at + 4) == Some(b"bfrm") {
            let len = items_end(&bytes[at..]) + u32_at(&bytes[at..], 16);
            frames.push(at..at + len);
            at += len;
        }
        assert!(!frames.is_empty(), "{} holds no frames", path.display());
        Segment { bytes, frames }
    }

    pub fn write(&self, path: &Path) {
        fs::write(path, &self.bytes).expect("the forged segment");
    }

    /// Has the log begin with it, as if a snapshot had replaced what came before.
    pub fn begin_log(&mut self) {
        self.bytes[12] = 1;
        let end = 32 + u32_at(&self.bytes, 24);
        let sum = crc32c::crc32c_append(crc32c::crc32c(&self.bytes[..28]), &self.bytes[32..end]);
        self.bytes[28..32].copy_from_slice(&sum.to_le_bytes());
    }

    /// The offsets of its records.
    pub fn offsets(&self) -> Range<u64> {
        let all = self.frames.iter().flat_map(|frame| batches(&self.bytes[frame.clone()]));
        let spans = all.map(|(offset, count, _)| offset..offset + count);
        spans.reduce(|all, one| all.start..one.end).expect("records")
    }

    /// Where the frame with a record lies.
    fn frame_of(&self, offset: u64) -> usize {
        let holds = |frame: &Range<usize>| {
            batches(&self.bytes[frame.clone()])
                .iter()
                .any(|(first, count, _)| (*first..first + count).contains(&offset))
        };
        self.frames.iter().position(holds).expect("the record is here")
    }

    /// The position of the frame that holds a record.
    pub fn position_of(&self, offset: u64) -> u64 {
        self.frames[self.frame_of(offset)].start as u64
    }

    /// Moves the log's time at the entry that holds a record by a millisecond. The hash chain says nothing of that.
    pub fn alter_time(&mut self, offset: u64) {
        let frame = self.frames[self.frame_of(offset)].clone();
        self.bytes[frame.start + 40] ^= 1;
        self.seal(frame);
    }

    /// Changes the last byte of a batch's last value, and the hash chain from there to the segment's end.
    pub fn alter_last_value(&mut self, offset: u64) {
        let changed = self.frame_of(offset);
        let frame = self.frames[changed].clone();
        let (.., batch) = batches(&self.bytes[frame.clone()])
            .into_iter()
            .find(|(first, count, _)| (*first..first + count).contains(&offset))
            .expect("the record is here");
        let batch = &mut self.bytes[frame.start + batch.start..frame.start + batch.end];
        let value_end = batch.len() - 1; // behind it only says that there are no headers
        batch[value_end - 1] ^= 1;
        let sum = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&sum.to_be_bytes());
        for at in changed..self.frames.len() {
            self.chain(at);
        }
    }

    /// Gives a frame the chain that follows from the one before it.
    fn chain(&mut self, at: usize) {
        let frame = self.frames[at].clone();
        let before = match at.checked_sub(1) {
            Some(before) => self.frames[before].start + 48,
            None => 64, // in the base
        };
        let before = Digest::from_slice(&self.bytes[before..before + 32]).unwrap();
        let bytes = &self.bytes[frame.clone()];
        let mut data = bytes[items_end(bytes)..].to_vec();
        let batches = batches(bytes);
        for (.., batch) in &batches {
            unstamp(&mut data[batch.start - items_end(bytes)..][..HEADER_LEN]);
        }
        let tail = batches.first().map(|(first, ..)| *first).unwrap_or_else(|| self.tail_before(at));
        let (index, term) = (LogIndex(u64_at(bytes, 24)), Term(u64_at(bytes, 32)));
        let link = chain_next(before, index, term, Offset(tail), digest(&data));
        self.bytes[frame.start + 48..frame.start + 80].copy_from_slice(&link.0);
        self.seal(frame);
    }

    fn tail_before(&self, at: usize) -> u64 {
        let before = self.frames[..at].iter().flat_map(|frame| batches(&self.bytes[frame.clone()]));
        before.last().map_or_else(|| u64_at(&self.bytes, 48), |(first, count, _)| first + count)
    }

    /// Makes a frame's checksums right again.
    fn seal(&mut self, frame: Range<usize>) {
        let bytes = &mut self.bytes[frame];
        let items_end = items_end(bytes);
        let data = crc32c::crc32c(&bytes[items_end..]);
        bytes[20..24].copy_from_slice(&data.to_le_bytes());
        let header = crc32c::crc32c(&bytes[8..items_end]);
        bytes[4..8].copy_from_slice(&header.to_le_bytes());
    }
}
