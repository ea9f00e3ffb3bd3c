//! Scans the group commits of one file, and reports how far they are intact and whether there is proof of more. Pure.
//!
//! A scan stops at the first position without a complete group commit of the expected number. That may be the end of
//! the data, a write torn by a crash, or corruption. Within one file there is only one proof of corruption: a later
//! valid header that records a synced position beyond that spot, since it was written only after everything before it
//! was synced. The caller also checks the scan against the sync markers, the identity and later files.

use super::format::{
    sector_up, Boundary, FrameHeader, FrameKind, GroupCommitHeader, Salt, FRAME_HEADER_LEN, FRAME_SEQUENCE_AT,
    GROUP_COMMITS_START, GROUP_COMMIT_HEADER_LEN, SECTOR,
};
use balsa_common::ids::GroupId;
use bytes::Bytes;
use crc32c::crc32c;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalFrame {
    /// Of its header.
    pub position: u64,
    pub header: FrameHeader,
    /// Shared with the file's bytes.
    pub payload: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupCommit {
    /// Of its header.
    pub position: u64,
    pub header: GroupCommitHeader,
    /// Those of the body.
    pub frames: Vec<JournalFrame>,
    /// Those that repeat a frame of the body in other sectors.
    pub copies: Vec<JournalFrame>,
}

impl GroupCommit {
    /// Where the next group commit begins.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.position + self.header.span()
    }
}

/// Why there is no whole group commit at some position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Defect {
    pub position: u64,
    pub reason: &'static str,
    /// The group whose frame it is, if its header is readable.
    pub group: Option<GroupId>,
}

impl Defect {
    fn at(position: u64, reason: &'static str) -> Defect {
        Defect { position, reason, group: None }
    }
}

/// What the bytes of one file hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FileScan {
    /// Those that are whole, in order.
    pub group_commits: Vec<GroupCommit>,
    /// Where the last of them ends.
    pub end: u64,
    /// Why there is none at `end`; `None` if the file is full.
    pub defect: Option<Defect>,
    /// Number of the group commit that was being written at `end`, if traces of it are there.
    pub torn: Option<u64>,
    /// A boundary beyond `end` that a group commit header behind it names: `end` is rot.
    pub proof: Option<Boundary>,
}

impl FileScan {
    /// The boundary that the file's first group commit names: where the file before it ends.
    #[must_use]
    pub(crate) fn first_boundary(&self) -> Option<Boundary> {
        self.group_commits.first().map(|first| first.header.boundary)
    }
}

#[must_use]
pub(crate) fn scan_file(salt: Salt, epoch: u64, bytes: &Bytes) -> FileScan {
    let mut scan =
        FileScan { group_commits: Vec::new(), end: GROUP_COMMITS_START, defect: None, torn: None, proof: None };
    let mut boundary = None;
    let mut sequence = None;
    while scan.end + GROUP_COMMIT_HEADER_LEN as u64 <= bytes.len() as u64 {
        match read_group_commit(salt, epoch, bytes, scan.end, sequence, boundary) {
            Ok(group_commit) => {
                scan.end = group_commit.end();
                sequence = Some(group_commit.header.sequence + 1);
                boundary = Some(Boundary { epoch, position: scan.end });
                scan.group_commits.push(group_commit);
            }
            Err(defect) => {
                scan.defect = Some(defect);
                scan.torn = find_torn(salt, epoch, bytes, scan.end, sequence);
                scan.proof = find_proof(salt, epoch, bytes, scan.end, sequence);
                break;
            }
        }
    }
    scan
}

/// Reads the group commit at `position`. `sequence` and `boundary`, where known, are what its header must say.
///
/// # Errors
/// Why there is no such group commit.
pub(crate) fn read_group_commit(
    salt: Salt,
    epoch: u64,
    bytes: &Bytes,
    position: u64,
    sequence: Option<u64>,
    boundary: Option<Boundary>,
) -> Result<GroupCommit, Defect> {
    let at = |reason| Defect::at(position, reason);
    let rest = bytes.get(position as usize..).ok_or_else(|| at("the file ends here"))?;
    let header =
        GroupCommitHeader::decode(salt, position, rest).ok_or_else(|| at("there is no valid WAL batch header"))?;
    if header.epoch != epoch {
        return Err(at("the WAL batch is left over from another use of the file"));
    }
    if sequence.is_some_and(|sequence| sequence != header.sequence) {
        return Err(at("the WAL batch is out of sequence"));
    }
    if boundary.is_some_and(|boundary| boundary != header.boundary) {
        return Err(at("the WAL batch's synced position is not the end of its predecessor"));
    }
    if header.span() > rest.len() as u64 {
        return Err(at("the WAL batch is longer than the file"));
    }
    let body = position + GROUP_COMMIT_HEADER_LEN as u64;
    let copies = position + header.body_span();
    let frames = read_frames(salt, bytes, body, header.body_len, header.frames, header.sequence)?;
    let copies = read_frames(salt, bytes, copies, header.copies_len, header.copies, header.sequence)?;
    Ok(GroupCommit { position, header, frames, copies })
}

/// Reads a run of frames that takes `len` bytes, and checks that zeros fill its last sector.
fn read_frames(
    salt: Salt,
    bytes: &Bytes,
    start: u64,
    len: u32,
    count: u32,
    sequence: u64,
) -> Result<Vec<JournalFrame>, Defect> {
    let end = start + u64::from(len);
    let mut frames = Vec::new();
    let mut position = start;
    while position < end {
        let frame = read_frame(salt, bytes, position, end)?;
        if frame.header.sequence != sequence {
            return Err(Defect::at(position, "the frame is part of another WAL batch"));
        }
        position += (FRAME_HEADER_LEN + frame.payload.len()) as u64;
        frames.push(frame);
    }
    if frames.len() != count as usize {
        return Err(Defect::at(start, "the WAL batch's frame count does not match its header"));
    }
    let padding = &bytes[end as usize..sector_up(end) as usize];
    if *padding != [0; SECTOR as usize][..padding.len()] {
        return Err(Defect::at(end, "the WAL batch is not padded with zeros"));
    }
    Ok(frames)
}

fn read_frame(salt: Salt, bytes: &Bytes, position: u64, end: u64) -> Result<JournalFrame, Defect> {
    let run = &bytes[position as usize..end as usize];
    let header = FrameHeader::decode(salt, position, run)
        .ok_or_else(|| Defect::at(position, "there is no valid frame header"))?;
    let start = position as usize + FRAME_HEADER_LEN;
    let payload_end = start + header.payload_len as usize;
    let bad = |reason| Defect { position, reason, group: Some(header.group) };
    if payload_end > end as usize {
        return Err(bad("the frame is longer than its WAL batch"));
    }
    let payload = bytes.slice(start..payload_end);
    if crc32c(&payload) != header.payload_sum {
        return Err(bad("the frame's payload fails its checksum"));
    }
    Ok(JournalFrame { position, header, payload })
}

/// The highest boundary beyond `end` that a valid group commit header behind `end` names.
fn find_proof(salt: Salt, epoch: u64, bytes: &Bytes, end: u64, sequence: Option<u64>) -> Option<Boundary> {
    let mut proof = None;
    let mut position = sector_up(end + 1);
    while position + GROUP_COMMIT_HEADER_LEN as u64 <= bytes.len() as u64 {
        if let Some(header) = GroupCommitHeader::decode(salt, position, &bytes[position as usize..]) {
            let later = sequence.is_none_or(|sequence| header.sequence > sequence);
            if header.epoch == epoch && later && header.boundary.epoch == epoch && header.boundary.position > end {
                proof = proof.max(Some(header.boundary));
            }
        }
        position += SECTOR;
    }
    proof
}

/// Number of the group commit that was being written at `end`, judged by its header or, where that is lost, by one of
/// its frames.
fn find_torn(salt: Salt, epoch: u64, bytes: &Bytes, end: u64, sequence: Option<u64>) -> Option<u64> {
    let header = GroupCommitHeader::decode(salt, end, &bytes[end as usize..]);
    if let Some(header) = header.filter(|header| header.epoch == epoch) {
        return Some(header.sequence);
    }
    let sequence = sequence?;
    let region = &bytes[end as usize..];
    memchr::memmem::find_iter(region, &sequence.to_le_bytes()).find_map(|found| {
        let at = found.checked_sub(FRAME_SEQUENCE_AT)?;
        FrameHeader::decode(salt, end + at as u64, &region[at..])?;
        Some(sequence)
    })
}

/// The frames of a group commit that say something new; those that restate are left out.
pub(super) fn live_frames(group_commit: &GroupCommit) -> impl Iterator<Item = &JournalFrame> {
    group_commit.frames.iter().filter(|frame| {
        use FrameKind::{Base, Entry, HardState, InlinedEntry, Removed};
        matches!(frame.header.kind, Base | Entry | InlinedEntry | HardState | Removed)
    })
}
