//! The commands of compaction and their encoding. Kinds 14 to 17 have feature level 4, and the others level 5.
//!
//! ```text
//! request  14
//! begin    15 | revision u64 | planned at u64 | through u64 | delete retention u64 | erase below u64 | erase through u64
//! keep     16 | pass u64 | from u64 | to u64 | saved bytes u64 | has tombstones u8
//!             | to the end: { log time u64 | hash u64 | length u32 | stamped record batch }
//! forget   17 | index u64 | offset u64
//! pause    23 | revision u64
//! resume   24 | revision u64 | delete retention u64
//! defer    25 | planned at u64 | erase below u64
//! ```

use super::{LEVEL_OF_COMPACTION, LEVEL_OF_PAUSED_PASSES};
use crate::codec::{ensure, put_bytes, put_numbers, DecodeError, Reader};
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_storage::segments::{Erasure, ReadBatch};
use bytes::{BufMut, BytesMut};

const KIND_REQUEST: u8 = 14;
const KIND_BEGIN: u8 = 15;
const KIND_KEEP: u8 = 16;
const KIND_FORGET: u8 = 17;
const KIND_PAUSE: u8 = 23;
const KIND_RESUME: u8 = 24;
const KIND_DEFER: u8 = 25;

/// Each results in `Done`, with the value that is named here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CompactionCommand {
    /// Asks the leader for a pass. Returns the index of its entry.
    Request,
    /// Starts a pass, in place of an unfinished one. Returns its number.
    Begin(Begin),
    /// Replaces the next offsets of a pass. Returns the new cursor.
    Keep(Keep),
    /// An unsafe recovery has lost the log through this entry and end offset. Returns the new `clean`.
    Forget { index: LogIndex, offset: Offset },
    /// Like `HoldSettings`, but pauses an open pass. A cancelled one would leave a partial copy each time. Returns the revision
    /// that counts.
    Pause { as_of: Revision },
    /// Continues a paused pass under these settings. Returns its new number.
    Resume { as_of: Revision, delete_retention_ms: u64 },
    /// Serves the requests through an entry without a pass. One follows once it can reach `below`. Returns `served`.
    Defer { planned_at: LogIndex, below: Offset },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Begin {
    /// The catalog whose settings the pass follows.
    pub as_of: Revision,
    /// The last entry that the leader had applied when it chose `through`. The pass serves the requests up to there.
    pub planned_at: LogIndex,
    pub through: Offset,
    pub delete_retention_ms: u64,
    /// Takes effect when the pass ends. Offsets beyond `through` wait for a later pass.
    pub erasure: Erasure,
}

/// The offsets `from..to` now consist of these batches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Keep {
    pub pass: u64,
    pub from: Offset,
    pub to: Offset,
    pub saved_bytes: u64,
    /// Whether a later pass could remove a tombstone here, even without new records.
    pub has_tombstones: bool,
    pub batches: Vec<ReadBatch>,
}

impl CompactionCommand {
    /// `None` if it is no kind of these commands.
    pub(in crate::partition) fn level_of(kind: u8) -> Option<Level> {
        match kind {
            KIND_REQUEST..=KIND_FORGET => Some(LEVEL_OF_COMPACTION),
            KIND_PAUSE..=KIND_DEFER => Some(LEVEL_OF_PAUSED_PASSES),
            _ => None,
        }
    }

    /// A full disk must not keep a change of settings from taking effect.
    pub(in crate::partition) fn is_vital(kind: u8) -> bool {
        kind == KIND_PAUSE
    }

    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        match self {
            CompactionCommand::Request => into.put_u8(KIND_REQUEST),
            CompactionCommand::Begin(Begin { as_of, planned_at, through, delete_retention_ms, erasure }) => {
                into.put_u8(KIND_BEGIN);
                put_numbers(into, [as_of.0, planned_at.0, through.0, *delete_retention_ms]);
                put_numbers(into, [erasure.below.0, erasure.through.0]);
            }
            CompactionCommand::Keep(keep) => keep.encode(into),
            CompactionCommand::Forget { index, offset } => {
                into.put_u8(KIND_FORGET);
                put_numbers(into, [index.0, offset.0]);
            }
            CompactionCommand::Pause { as_of } => {
                into.put_u8(KIND_PAUSE);
                into.put_u64_le(as_of.0);
            }
            CompactionCommand::Resume { as_of, delete_retention_ms } => {
                into.put_u8(KIND_RESUME);
                put_numbers(into, [as_of.0, *delete_retention_ms]);
            }
            CompactionCommand::Defer { planned_at, below } => {
                into.put_u8(KIND_DEFER);
                put_numbers(into, [planned_at.0, below.0]);
            }
        }
    }

    pub(in crate::partition) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            KIND_REQUEST => CompactionCommand::Request,
            KIND_BEGIN => CompactionCommand::Begin(Begin {
                as_of: Revision(reader.u64("revision")?),
                planned_at: LogIndex(reader.u64("index")?),
                through: Offset(reader.u64("end of a pass")?),
                delete_retention_ms: reader.u64("tombstone retention")?,
                erasure: decode_erasure(reader)?,
            }),
            KIND_KEEP => CompactionCommand::Keep(Keep::decode(reader)?),
            KIND_PAUSE => CompactionCommand::Pause { as_of: Revision(reader.u64("revision")?) },
            KIND_RESUME => CompactionCommand::Resume {
                as_of: Revision(reader.u64("revision")?),
                delete_retention_ms: reader.u64("tombstone retention")?,
            },
            KIND_DEFER => CompactionCommand::Defer {
                planned_at: LogIndex(reader.u64("index")?),
                below: Offset(reader.u64("erased offsets")?),
            },
            _ => CompactionCommand::Forget {
                index: LogIndex(reader.u64("index")?),
                offset: Offset(reader.u64("offset")?),
            },
        })
    }
}

pub(super) fn decode_erasure(reader: &mut Reader<'_>) -> Result<Erasure, DecodeError> {
    Ok(Erasure { below: Offset(reader.u64("erased offsets")?), through: LogIndex(reader.u64("erased entries")?) })
}

impl Keep {
    /// The bytes that a batch takes in the command.
    #[must_use]
    pub fn len_of(kept: &ReadBatch) -> usize {
        8 + 8 + 4 + kept.batch.len()
    }

    fn encode(&self, into: &mut BytesMut) {
        into.put_u8(KIND_KEEP);
        put_numbers(into, [self.pass, self.from.0, self.to.0, self.saved_bytes]);
        into.put_u8(self.has_tombstones.into());
        into.reserve(self.batches.iter().map(Keep::len_of).sum());
        for kept in &self.batches {
            put_numbers(into, [kept.timestamp.0, kept.hash]);
            put_bytes(into, &kept.batch);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Keep, DecodeError> {
        let (pass, from, to) = (reader.u64("pass")?, Offset(reader.u64("offset")?), Offset(reader.u64("offset")?));
        let (saved_bytes, has_tombstones) = (reader.u64("saved bytes")?, reader.flag("tombstone flag")?);
        let (mut batches, mut next) = (Vec::new(), from);
        while reader.peek().is_some() {
            let (timestamp, hash) = (TimestampMs(reader.u64("log time")?), reader.u64("hash")?);
            let has_records = |it: &ReadBatch| batch::peek(&it.batch).is_some_and(|summary| summary.count > 0);
            let kept = ReadBatch::of(reader.slice("record batch")?, timestamp, hash).filter(has_records);
            let invalid = || DecodeError::Contradiction(format!("the batch after offset {next} is invalid"));
            let kept = kept.filter(|kept| kept.base_offset >= next).ok_or_else(invalid)?;
            next = kept.end();
            batches.push(kept);
        }
        ensure(next <= to, || format!("the batches end at offset {next}, after {to}"))?;
        Ok(Keep { pass, from, to, saved_bytes, has_tombstones, batches })
    }
}
