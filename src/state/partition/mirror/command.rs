//! A mirror's commands and their encoding.
//!
//! ```text
//! append   29 | expected end u64 | offset u64 | epoch i32 | timestamp i64 | skips u8 | record batch to the end
//! begin    30 | 1 | cluster | topic id [16] | start u64
//! report   30 | 2 | end u64 | source end u64 | lag ms u64 | diverged u8 | problem
//! trim     30 | 3 | offset u64
//! promote  30 | 4 | revision u64 | timestamp type u8
//! guards   38 | pages u64 | as in `guards`                                                         from level 7 on
//! guarded  40 | guards | the fields of an append
//! ```

use super::{Guards, LastBatch, MirrorSource, MIRROR_TEXT_BYTES_MAX};
use crate::codec::{put_numbers, put_text, DecodeError, Reader};
use crate::partition::PartitionCommand;
use balsa_batch as batch;
use balsa_common::ids::{Offset, Revision};
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

pub(in crate::partition) const KIND_APPEND: u8 = 29;
pub(in crate::partition) const KIND_CONTROL: u8 = 30;
pub(in crate::partition) const KIND_GUARDS: u8 = 38;
pub(in crate::partition) const KIND_GUARDED_APPEND: u8 = 40;

/// All but the appends result in `Done { value: end offset, extra: 0 }`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorCommand {
    /// Makes an empty partition a read-only copy of a source whose log starts at `start`.
    Begin {
        source: MirrorSource,
        start: Offset,
    },
    Append(MirroredBatch),
    /// One command, so that no crash leaves records without the session or key that they were appended with.
    GuardedAppend(Guards, MirroredBatch),
    Report(MirrorReport),
    /// Follows the source's start offset, up to the end offset.
    Trim {
        offset: Offset,
    },
    /// Takes the source's fences, and those of its sessions and idempotency keys whose records are copied.
    Guard {
        guards: Guards,
        /// So many pages were searched, and have none of the outcomes, nor later ones of their sessions.
        pages: u64,
    },
    /// Makes the partition writable for good. Later records get the timestamp type of the catalog `as_of`.
    Promote {
        as_of: Revision,
        has_log_time: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirroredBatch {
    /// It is appended only if the log ends here. This makes retries and concurrent mirrors harmless.
    pub expected_end: Offset,
    /// Of its first record. A gap may precede it.
    pub offset: Offset,
    pub last: LastBatch,
    /// The source has deleted everything up to the end of this batch, which is a marker.
    pub skips: bool,
    pub batch: Bytes,
}

/// What a mirror has seen of the source.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorReport {
    /// It counts only if the log ends here.
    pub end: Offset,
    pub source_end: Offset,
    /// Everything that the source had this long ago is below `end`.
    pub lag_ms: u64,
    pub has_diverged: bool,
    /// Why the copy does not advance. If there is a problem, `source_end` and `lag_ms` are ignored.
    pub problem: Arc<str>,
}

impl MirroredBatch {
    fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.expected_end.0, self.offset.0]);
        self.last.encode(into);
        into.put_u8(self.skips.into());
        batch::put_unstamped(&self.batch, into);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<MirroredBatch, DecodeError> {
        Ok(MirroredBatch {
            expected_end: Offset(reader.u64("expected end")?),
            offset: Offset(reader.u64("offset")?),
            last: LastBatch::decode(reader)?,
            skips: reader.flag("skips")?,
            batch: reader.rest(),
        })
    }
}

impl MirrorCommand {
    pub(in crate::partition) fn batch(&self) -> Option<&Bytes> {
        match self {
            MirrorCommand::Append(append) | MirrorCommand::GuardedAppend(_, append) => Some(&append.batch),
            _ => None,
        }
    }

    #[must_use]
    pub fn encoded(self) -> Bytes {
        PartitionCommand::Mirror(self).encode()
    }

    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        match self {
            MirrorCommand::Append(append) => {
                into.put_u8(KIND_APPEND);
                append.encode(into);
            }
            MirrorCommand::GuardedAppend(guards, append) => {
                into.put_u8(KIND_GUARDED_APPEND);
                into.put_slice(&guards.encode());
                append.encode(into);
            }
            MirrorCommand::Begin { source, start } => {
                into.put_slice(&[KIND_CONTROL, 1]);
                source.encode(into);
                into.put_u64_le(start.0);
            }
            MirrorCommand::Report(report) => {
                into.put_slice(&[KIND_CONTROL, 2]);
                put_numbers(into, [report.end.0, report.source_end.0, report.lag_ms]);
                into.put_u8(report.has_diverged.into());
                put_text(into, &report.problem);
            }
            MirrorCommand::Trim { offset } => {
                into.put_slice(&[KIND_CONTROL, 3]);
                into.put_u64_le(offset.0);
            }
            MirrorCommand::Guard { guards, pages } => {
                into.put_u8(KIND_GUARDS);
                into.put_u64_le(*pages);
                into.put_slice(&guards.encode());
            }
            MirrorCommand::Promote { as_of, has_log_time } => {
                into.put_slice(&[KIND_CONTROL, 4]);
                into.put_u64_le(as_of.0);
                into.put_u8((*has_log_time).into());
            }
        }
    }

    pub(in crate::partition) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<MirrorCommand, DecodeError> {
        if kind == KIND_GUARDS {
            return Ok(MirrorCommand::Guard { pages: reader.u64("pages")?, guards: Guards::read(reader)? });
        }
        if kind == KIND_APPEND {
            return MirroredBatch::decode(reader).map(MirrorCommand::Append);
        }
        if kind == KIND_GUARDED_APPEND {
            return Ok(MirrorCommand::GuardedAppend(Guards::read(reader)?, MirroredBatch::decode(reader)?));
        }
        Ok(match reader.u8("kind")? {
            1 => MirrorCommand::Begin { source: MirrorSource::decode(reader)?, start: Offset(reader.u64("start")?) },
            2 => MirrorCommand::Report(MirrorReport {
                end: Offset(reader.u64("end")?),
                source_end: Offset(reader.u64("source end")?),
                lag_ms: reader.u64("lag")?,
                has_diverged: reader.flag("diverged")?,
                problem: reader.text("problem", MIRROR_TEXT_BYTES_MAX)?,
            }),
            3 => MirrorCommand::Trim { offset: Offset(reader.u64("offset")?) },
            4 => MirrorCommand::Promote {
                as_of: Revision(reader.u64("revision")?),
                has_log_time: reader.flag("timestamp type")?,
            },
            other => return Err(DecodeError::Forbidden { field: "kind of a mirror's command", value: other.into() }),
        })
    }
}
