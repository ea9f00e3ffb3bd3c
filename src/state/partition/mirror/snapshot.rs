//! A mirror's part of a partition's snapshot.
//!
//! ```text
//! phase u8 | cluster | topic id [16] | epoch i32 | timestamp i64
//! end u64 | source end u64 | complete at u64 | missed from u64 | missed to u64 | missed offsets u64 | problem
//! ```

use super::{LastBatch, Mirror, MirrorPhase, MirrorSource, MIRROR_TEXT_BYTES_MAX};
use crate::codec::{ensure, put_numbers, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{Offset, TimestampMs};
use bytes::{BufMut, BytesMut};

pub(in crate::partition) const LEN_MAX: usize = 1 + 16 + 12 + 6 * 8 + 2 * text_len(MIRROR_TEXT_BYTES_MAX);

impl Mirror {
    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        into.put_u8(self.phase as u8);
        self.source.encode(into);
        self.last.encode(into);
        put_numbers(into, [self.end.0, self.source_end.0, self.complete_at.0]);
        put_numbers(into, [self.missed.start.0, self.missed.end.0, self.missed_offsets]);
        put_text(into, &self.problem);
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>, tail: Offset) -> Result<Mirror, DecodeError> {
        let mirror = Mirror {
            phase: match reader.u8("phase")? {
                1 => MirrorPhase::Copying,
                2 => MirrorPhase::Diverged,
                3 => MirrorPhase::Promoted,
                other => return Err(DecodeError::Forbidden { field: "phase of a mirror", value: other.into() }),
            },
            source: MirrorSource::decode(reader)?,
            last: LastBatch::decode(reader)?,
            end: Offset(reader.u64("end")?),
            source_end: Offset(reader.u64("source end")?),
            complete_at: TimestampMs(reader.u64("log time")?),
            missed: Offset(reader.u64("missed from")?)..Offset(reader.u64("missed to")?),
            missed_offsets: reader.u64("missed offsets")?,
            problem: reader.text("problem", MIRROR_TEXT_BYTES_MAX)?,
        };
        let fits = if mirror.is_read_only() { mirror.end == tail } else { mirror.end <= tail };
        ensure(fits, || format!("the mirror ends at {}, and the log at {tail}", mirror.end))?;
        Ok(mirror)
    }
}

impl MirrorSource {
    pub(super) fn encode(&self, into: &mut BytesMut) {
        put_text(into, &self.cluster);
        into.put_slice(&self.topic);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<MirrorSource, DecodeError> {
        Ok(MirrorSource {
            cluster: reader.text("cluster id", MIRROR_TEXT_BYTES_MAX)?,
            topic: reader.array("topic id")?,
        })
    }
}

impl LastBatch {
    pub(super) fn encode(self, into: &mut BytesMut) {
        into.put_i32_le(self.epoch);
        into.put_i64_le(self.timestamp);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<LastBatch, DecodeError> {
        Ok(LastBatch { epoch: reader.u32("epoch")? as i32, timestamp: reader.i64("timestamp")? })
    }
}
