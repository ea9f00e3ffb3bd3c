//! The commands of a partition's archive, and its part of the snapshot.
//!
//! ```text
//! 31 | 1 add row | 2 evict mark | 3 release mark | 4 hold | 5 replace: has list u8, list
//!
//! list    first mark | local mark | held until u64 | rows u32 x row
//! ```

use super::row::{MARK_LEN, ROW_LEN};
use super::{Archive, Mark, Row, ROWS_MAX};
use crate::codec::{ensure, put_option, DecodeError, Reader};
use balsa_common::ids::TimestampMs;
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

pub(in crate::partition) const KIND: u8 = 31;
pub(in crate::partition) const LEN_MAX: usize = 2 * MARK_LEN + 8 + 4 + ROWS_MAX * ROW_LEN;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ArchiveCommand {
    /// Lists an object that was uploaded and read back. A page takes the place of its rows.
    Add(Box<Row>),
    /// Lets replicas delete their entries before the end of an object.
    Evict(Box<Mark>),
    /// Removes the trimmed objects before this mark from the list, so that the leader may delete them.
    Release(Box<Mark>),
    /// Postpones releases while a backup reads the archive.
    Hold,
    /// Written by a restore, whose cluster must not depend on the objects of the old one. Also by a recovery that has
    /// found more objects, and by a leader that uploads lost ones again.
    Replace(Option<Arc<Archive>>),
}

impl ArchiveCommand {
    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        into.put_u8(KIND);
        match self {
            ArchiveCommand::Add(row) => row.encode(tagged(into, 1)),
            ArchiveCommand::Evict(mark) => mark.encode(tagged(into, 2)),
            ArchiveCommand::Release(mark) => mark.encode(tagged(into, 3)),
            ArchiveCommand::Hold => into.put_u8(4),
            ArchiveCommand::Replace(list) => put_option(tagged(into, 5), list.as_ref(), |into, list| list.encode(into)),
        }
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>) -> Result<ArchiveCommand, DecodeError> {
        Ok(match reader.u8("archive command")? {
            1 => ArchiveCommand::Add(Row::decode(reader)?.into()),
            2 => ArchiveCommand::Evict(Mark::decode(reader)?.into()),
            3 => ArchiveCommand::Release(Mark::decode(reader)?.into()),
            4 => ArchiveCommand::Hold,
            5 => ArchiveCommand::Replace(reader.option(|reader| Archive::decode(reader).map(Arc::new))?),
            other => return Err(DecodeError::Forbidden { field: "archive command", value: other.into() }),
        })
    }
}

fn tagged(into: &mut BytesMut, tag: u8) -> &mut BytesMut {
    into.put_u8(tag);
    into
}

impl Archive {
    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        self.first.encode(into);
        self.local.encode(into);
        into.put_u64_le(self.held_until.0);
        into.put_u32_le(self.rows.len() as u32);
        self.rows.iter().for_each(|row| row.encode(into));
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>) -> Result<Archive, DecodeError> {
        let (first, local) = (Mark::decode(reader)?, Mark::decode(reader)?);
        let held_until = TimestampMs(reader.u64("end of the hold")?);
        let rows = (0..reader.count("archived objects", ROWS_MAX, ROW_LEN)?).map(|_| Row::decode(reader));
        let archive = Archive { first, local, held_until, rows: rows.collect::<Result<_, _>>()? };
        ensure(archive.is_valid(), || "the list of archived objects is inconsistent".into()).map(|()| archive)
    }
}
