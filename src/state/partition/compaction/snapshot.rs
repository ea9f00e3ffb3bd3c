//! The compaction state in a partition's snapshot. Fields are `u64` unless marked. A `u8` flag precedes each optional part.
//!
//! ```text
//! clean | horizon | saved bytes | requested | served | written at | appended bytes | passes begun | erase below | erase through
//! [open pass: number | through | cursor | horizon | planned at | revision | began | erase below | erase through]
//! [last pass: through | log time | took ms] [expiring pass: the same]
//! pieces u32 x { first | end | index | log time | create time | bytes u32 | records u32 | checksum u32 | has tombstones u8 }
//! restores u32 x { first term | first offset }
//! ```

use super::command::decode_erasure;
use super::{Compaction, FinishedPass, Pass, Piece, RESTORES_MAX};
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use balsa_common::ids::{LogIndex, Offset, Revision, Term, TimestampMs};
use balsa_common::limits::COMPACTED_PIECES_MAX;
use bytes::{BufMut, BytesMut};
use std::ops::Range;

const FIXED_LEN_MAX: usize = (10 + 9 + 2 * 3) * 8 + 3 + 2 * 4 + RESTORES_MAX * RESTORE_LEN;
const RESTORE_LEN: usize = 2 * 8;
const PIECE_LEN: usize = 5 * 8 + 3 * 4 + 1;
pub(crate) const LEN_MAX: usize = FIXED_LEN_MAX + COMPACTED_PIECES_MAX * PIECE_LEN;

impl Compaction {
    pub(in crate::partition) fn snapshot_bytes(&self) -> usize {
        self.pieces().len() * PIECE_LEN
    }

    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.clean.0, self.horizon.0, self.saved_bytes, self.requested.0, self.served.0]);
        put_numbers(into, [self.written_at.0, self.appended_bytes, self.passes_begun]);
        put_numbers(into, [self.erasure.below.0, self.erasure.through.0]);
        into.put_u8(self.pass.is_some().into());
        if let Some(Pass { number, through, cursor, horizon, planned_at, as_of, began, erasure }) = self.pass {
            put_numbers(into, [number, through.0, cursor.0, horizon.0, planned_at.0, as_of.0, began.0]);
            put_numbers(into, [erasure.below.0, erasure.through.0]);
        }
        for finished in [self.last, self.expiring] {
            into.put_u8(finished.is_some().into());
            finished.iter().for_each(|pass| put_numbers(into, [pass.through.0, pass.time.0, pass.took_ms]));
        }
        into.put_u32_le(self.pieces().len() as u32);
        for piece in self.pieces() {
            put_numbers(into, [piece.first.0, piece.end.0, piece.index.0, piece.log_time.0, piece.create_time.0]);
            [piece.bytes, piece.records, piece.checksum].into_iter().for_each(|number| into.put_u32_le(number));
            into.put_u8(piece.has_tombstones.into());
        }
        into.put_u32_le(self.restores.len() as u32);
        self.restores.iter().for_each(|(term, offset)| put_numbers(into, [term.0, offset.0]));
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>, log: Range<Offset>) -> Result<Self, DecodeError> {
        let decoded = Compaction {
            clean: Offset(reader.u64("end of the compacted records")?),
            horizon: Offset(reader.u64("tombstone horizon")?),
            saved_bytes: reader.u64("saved bytes")?,
            requested: LogIndex(reader.u64("last request")?),
            served: LogIndex(reader.u64("last served request")?),
            written_at: Offset(reader.u64("end offset at the last piece")?),
            appended_bytes: reader.u64("appended bytes")?,
            passes_begun: reader.u64("passes")?,
            erasure: decode_erasure(reader)?,
            pass: reader.flag("open pass")?.then(|| decode_pass(reader)).transpose()?,
            last: reader.flag("last pass")?.then(|| decode_finished(reader)).transpose()?,
            expiring: reader.flag("expiring pass")?.then(|| decode_finished(reader)).transpose()?,
            pieces: (0..reader.count("pieces", COMPACTED_PIECES_MAX, PIECE_LEN)?)
                .map(|_| decode_piece(reader))
                .collect::<Result<_, _>>()?,
            restores: (0..reader.count("restores", RESTORES_MAX, RESTORE_LEN)?)
                .map(|_| Ok((Term(reader.u64("term")?), Offset(reader.u64("offset")?))))
                .collect::<Result<_, DecodeError>>()?,
        };
        let bounds = decoded.pieces().iter().flat_map(|piece| [piece.first, piece.end]);
        let is_in_order = [log.start].into_iter().chain(bounds).chain([decoded.clean, log.end]).is_sorted()
            && decoded.pass.is_none_or(|it| [log.start, it.cursor, decoded.clean, it.through, log.end].is_sorted());
        ensure(is_in_order, || "the offsets of the compacted records are out of order".into())?;
        Ok(decoded)
    }
}

fn decode_pass(reader: &mut Reader<'_>) -> Result<Pass, DecodeError> {
    Ok(Pass {
        number: reader.u64("pass")?,
        through: Offset(reader.u64("end of a pass")?),
        cursor: Offset(reader.u64("cursor")?),
        horizon: Offset(reader.u64("tombstone horizon")?),
        planned_at: LogIndex(reader.u64("index")?),
        as_of: Revision(reader.u64("revision")?),
        began: TimestampMs(reader.u64("log time")?),
        erasure: decode_erasure(reader)?,
    })
}

fn decode_finished(reader: &mut Reader<'_>) -> Result<FinishedPass, DecodeError> {
    let (through, time) = (Offset(reader.u64("end of a pass")?), TimestampMs(reader.u64("log time")?));
    Ok(FinishedPass { through, time, took_ms: reader.u64("duration")? })
}

fn decode_piece(reader: &mut Reader<'_>) -> Result<Piece, DecodeError> {
    Ok(Piece {
        first: Offset(reader.u64("offset")?),
        end: Offset(reader.u64("offset")?),
        index: LogIndex(reader.u64("index")?),
        log_time: TimestampMs(reader.u64("log time")?),
        create_time: TimestampMs(reader.u64("create time")?),
        bytes: reader.u32("bytes")?,
        records: reader.u32("records")?,
        checksum: reader.u32("checksum")?,
        has_tombstones: reader.flag("tombstone flag")?,
    })
}
