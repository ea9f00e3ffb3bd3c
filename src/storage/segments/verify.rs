//! Verifies the retained log one range at a time: each stored entry must match the hash chain.
//!
//! Unwritten entries are read from memory. A range may span several segments: [`Segments::verify`] finds its next part
//! as a read job, and [`Walk`] accumulates the results. So two replicas whose ranges start after the same entry and
//! have equal sums contain the same data there, regardless of their segment boundaries.

use super::frame::FrameView;
use super::header::{read_header, SegmentHeader};
use super::index::Wanted;
use super::read::FileRange;
use super::scan::FrameReader;
use super::{Segment, Segments, SegmentsError};
use crate::journal::base::Base;
use balsa_batch::{records, Record};
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// Read at a time. Others have their turn in between.
const CHUNK_BYTES: usize = 256 << 10;

/// What a stretch of a log amounts to; equal on all replicas that hold the same there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WalkSum {
    /// The last entry.
    pub through: LogIndex,
    /// The tail before the first entry.
    pub from: Offset,
    /// The tail behind the last.
    pub tail: Offset,
    /// The chain behind the last, which stands for all that was proposed up to there.
    pub chain: Digest,
    /// Of what the chain leaves out: kinds, times and results.
    pub results: Digest,
    /// A digest of each record, if the stretch was to be a single entry.
    pub records: Vec<u64>,
}

/// A walk over consecutive entries.
pub struct Walk {
    group: GroupId,
    through: LogIndex,
    bytes_max: u64,
    at: WalkAt,
    /// The tail before the first entry.
    from: Offset,
    /// Tail and chain behind the last one, if `at.is_placed`.
    tail: Offset,
    chain: Digest,
    results: blake3::Hasher,
    /// `None` for longer stretches.
    records: Option<Vec<u64>>,
    bytes: u64,
}

/// Where a walk stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalkAt {
    /// The last entry that was verified, or the one behind which the walk begins.
    pub index: LogIndex,
    /// What the log amounted to there is known.
    pub is_placed: bool,
}

impl Walk {
    /// A walk over a group's entries behind `after` through `through`. It ends with the one that makes it `bytes_max`
    /// long. `known` are tail and chain behind `after`, if an earlier walk found them here.
    #[must_use]
    pub fn new(
        group: GroupId,
        after: LogIndex,
        through: LogIndex,
        bytes_max: u64,
        known: Option<(Offset, Digest)>,
    ) -> Walk {
        let (tail, chain) = known.unwrap_or_default();
        Walk {
            group,
            through,
            bytes_max,
            at: WalkAt { index: after, is_placed: known.is_some() },
            from: tail,
            tail,
            chain,
            results: blake3::Hasher::new(),
            records: (through == after.next()).then(Vec::new),
            bytes: 0,
        }
    }

    /// Where it stands.
    #[must_use]
    pub fn at(&self) -> WalkAt {
        self.at
    }

    /// Bytes that the verified entries take.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether it is at its end.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.at.index >= self.through || self.bytes >= self.bytes_max
    }

    /// What was verified. Without an entry that is only where the walk begins, if it came to know that.
    #[must_use]
    pub fn sum(&self) -> WalkSum {
        WalkSum {
            through: self.at.index,
            from: self.from,
            tail: self.tail,
            chain: self.chain,
            results: Digest(*self.results.finalize().as_bytes()),
            records: self.records.clone().unwrap_or_default(),
        }
    }

    /// What the log amounts to where the walk stands. If it came here from further up, the chain must be the same.
    fn place(&mut self, tail: Offset, chain: Digest) -> Result<(), &'static str> {
        if self.at.is_placed && self.chain != chain {
            return Err("the log here does not continue from the preceding entries");
        }
        if !self.at.is_placed {
            (self.from, self.tail, self.chain) = (tail, tail, chain);
            self.at.is_placed = true;
        }
        Ok(())
    }

    fn take(&mut self, frame: &FrameView) -> Result<(), &'static str> {
        if !self.at.is_placed || frame.index != self.at.index.next() {
            return Err("the frame does not follow the one before it");
        }
        if !frame.is_linked(self.tail, self.chain) {
            return Err("the entry does not match the hash chain");
        }
        self.results.update(frame.header());
        if let Some(digests) = &mut self.records {
            let mut batches = Vec::new();
            frame.read_into(self.tail, usize::MAX, &mut 0, &mut batches);
            digests.extend(batches.iter().flat_map(|read| records(&read.batch)).map(|record| record_digest(&record)));
        }
        self.bytes += frame.len() as u64;
        self.tail = frame.stated_tail(self.group).unwrap_or(self.tail);
        (self.at.index, self.chain) = (frame.index, frame.chain());
        Ok(())
    }
}

/// Of all that a client gave of a record.
fn record_digest(record: &Record) -> u64 {
    let mut hasher = blake3::Hasher::new();
    let mut add = |part: Option<&[u8]>| {
        hasher.update(&part.map_or(u64::MAX, |part| part.len() as u64).to_le_bytes());
        hasher.update(part.unwrap_or_default());
    };
    add(Some(&record.timestamp.0.to_le_bytes()));
    add(record.key.as_deref());
    add(record.value.as_deref());
    for header in record.headers.clone() {
        add(Some(&header.key));
        add(header.value.as_deref());
    }
    u64::from_le_bytes(hasher.finalize().as_bytes()[..8].try_into().expect("eight bytes"))
}

/// What a log has where a walk stands.
pub struct ToVerify {
    /// The entries that are kept.
    pub kept: Range<LogIndex>,
    /// The tail before them.
    pub first: Offset,
    /// The entry behind which the next walk can begin if there is damage here: the one before the next segment, if there
    /// is one. Where the walk is about to enter a segment that is this very entry.
    pub next_start: Option<LogIndex>,
    /// `None` at the end of the log, and where it is not kept any more.
    pub part: Option<VerifyPart>,
}

/// Verifies contiguous frames, up to the end of the walk.
#[must_use = "a part is not verified until it is run"]
pub struct VerifyPart {
    from: Source,
    path: Arc<Path>,
}

enum Source {
    File {
        /// Of the entry where the walk stands.
        place: FileRange,
        /// That entry is the one before the segment, whose header says what the log amounted to there.
        is_base: bool,
        /// The last entry in the file.
        last: LogIndex,
    },
    /// The segment is not written yet, and begins with this.
    Header(Base),
    Memory {
        /// Tail and chain where the walk stands, if they are still in memory.
        before: Option<(Offset, Digest)>,
        frames: Vec<FrameView>,
        /// Where they are about to be written.
        position: u64,
    },
}

impl Segments {
    /// Finds where a walk continues. From memory it takes `bytes_max` at a time.
    #[must_use]
    pub fn verify(&self, at: WalkAt, bytes_max: u64) -> ToVerify {
        let kept = self.first_index()..self.last_index().next();
        let behind = self.segments.partition_point(|segment| segment.summary.base_index <= at.index);
        let entered = behind.checked_sub(1).map(|entered| &self.segments[entered]);
        let borders = entered.filter(|_| at.is_placed).into_iter().chain(self.segments.get(behind));
        let next_start = borders.map(|segment| segment.summary.base_index).find(|base| *base >= at.index);
        let part = entered.filter(|_| at.index < self.last_index()).map(|segment| {
            let from = self.source(segment, at, bytes_max);
            VerifyPart { from, path: segment.path.clone() }
        });
        ToVerify { kept, first: self.oldest().summary.base_tail, next_start, part }
    }

    fn source(&self, segment: &Segment, at: WalkAt, bytes_max: u64) -> Source {
        let is_base = at.index == segment.summary.base_index;
        let before = self.cache.place_behind(at.index).filter(|_| !is_base);
        if at.index >= self.written_through && (at.is_placed || before.is_some()) {
            let (mut frames, mut bytes) = (Vec::new(), 0);
            for frame in self.cache.after(at.index) {
                if bytes >= bytes_max {
                    break;
                }
                bytes += frame.view.len() as u64;
                frames.push(frame.view.clone());
            }
            return Source::Memory { before, frames, position: segment.written };
        }
        let unwritten = segment.header.as_ref().or(self.resetting.as_ref().map(|reset| &reset.header));
        match unwritten.and_then(SegmentHeader::decode) {
            Some(header) => Source::Header(header.base),
            None => Source::File {
                place: self.place(segment, Wanted::Index(at.index)),
                is_base,
                last: segment.summary.last_index.min(self.written_through),
            },
        }
    }
}

impl VerifyPart {
    /// Takes the walk on.
    ///
    /// # Errors
    /// `Corrupt` and `Missing` if what is there is not what was agreed on; `ReadFailed`; `Removed` (find the part
    /// again).
    pub async fn run(self, walk: &mut Walk) -> Result<(), SegmentsError> {
        let path = &self.path;
        match self.from {
            Source::File { place, is_base, last } => verify_file(path, &place, is_base, last, walk).await,
            Source::Header(base) => {
                walk.place(base.tail, base.chain).map_err(|what| SegmentsError::corrupt(path, 0, what))
            }
            Source::Memory { before, frames, position } => {
                let damaged = |what| SegmentsError::corrupt(path, position, what);
                if let Some((tail, chain)) = before {
                    walk.place(tail, chain).map_err(damaged)?;
                }
                for frame in frames {
                    if walk.is_done() {
                        break;
                    }
                    walk.take(&frame).map_err(damaged)?;
                }
                Ok(())
            }
        }
    }
}

async fn verify_file(
    path: &Path,
    place: &FileRange,
    is_base: bool,
    last: LogIndex,
    walk: &mut Walk,
) -> Result<(), SegmentsError> {
    let (file, start) = place.open().await?;
    let mut tail = start.tail;
    if is_base {
        let (header, _) = read_header(&*file, path).await?;
        walk.place(header.base.tail, header.base.chain).map_err(|what| SegmentsError::corrupt(path, 0, what))?;
    }
    let mut frames = FrameReader::new(&*file, path, start.position, place.end, CHUNK_BYTES);
    while !walk.is_done() {
        let position = frames.position();
        let Some(frame) = frames.next().await? else { break };
        let verified = match frame.index {
            index if index > walk.at.index => walk.take(&frame),
            index => {
                tail = frame.tail_after(tail);
                if index == walk.at.index {
                    walk.place(tail, frame.chain())
                } else {
                    Ok(())
                }
            }
        };
        verified.map_err(|what| SegmentsError::corrupt(path, position, what))?;
    }
    match walk.is_done() || walk.at.index >= last {
        true => Ok(()),
        false => Err(SegmentsError::ends_early(path, walk.at.index.next(), last)),
    }
}
