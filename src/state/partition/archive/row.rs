//! The rows that describe archived objects, and their encoding.
//!
//! ```text
//! mark    index u64 | term u64 | offset u64 | time u64 | bytes u64 | record bytes u64 | objects u64 | newest u64 | chain [32]
//! extent  position u64 | length u64 | BLAKE3 [32]
//! row     cluster [16] | group u64 | term u64 | nonce u64 | newest u64 | height u8 | from mark | to mark | directory extent
//! block   newest u64 | to mark | extent
//! ```

use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use balsa_common::ids::{ClusterId, Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::StoredFrame;
use bytes::{BufMut, Bytes, BytesMut};

pub(super) const MARK_LEN: usize = 8 * 8 + 32;
pub const BLOCK_LEN: usize = 8 + MARK_LEN + (2 * 8 + 32);
pub(super) const ROW_LEN: usize = 16 + 4 * 8 + 1 + 2 * MARK_LEN + (2 * 8 + 32);

/// A place between two entries of a log. Its totals count from the start of the list, so no byte is counted twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark {
    /// Of the entry before it, as are the term and the log time.
    pub index: LogIndex,
    pub term: Term,
    /// The next offset.
    pub offset: Offset,
    pub time: TimestampMs,
    /// From level 6 on, it includes the headers and directories of the objects before it.
    pub bytes: u64,
    /// Of the entries that appended records.
    pub record_bytes: u64,
    pub objects: u64,
    /// The highest producer timestamp so far.
    pub newest: TimestampMs,
    pub chain: Digest,
}

/// A range of an object's bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extent {
    pub position: u64,
    pub len: u64,
    pub hash: Digest,
}

/// Identifies one attempt to upload an object. No name is used twice, so a late put or deletion harms nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Upload {
    pub cluster: ClusterId,
    pub group: GroupId,
    pub term: Term,
    pub nonce: u64,
}

/// One object in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Row {
    pub upload: Upload,
    /// Zero if it contains entries. Otherwise it is a *page*, which contains rows of the next lower height.
    pub height: u8,
    pub from: Mark,
    pub to: Mark,
    /// The highest producer timestamp.
    pub newest: TimestampMs,
    /// The end of the object, which lists its blocks or rows.
    pub directory: Extent,
}

/// Whole entries that are read with one request. An object's first block is a segment header instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Block {
    pub to: Mark,
    pub newest: TimestampMs,
    pub extent: Extent,
}

impl Mark {
    /// The place after a base, with this mark's totals.
    #[must_use]
    pub fn at(self, base: &Base) -> Mark {
        Mark { index: base.index, term: base.term, offset: base.tail, time: base.timestamp, chain: base.chain, ..self }
    }

    /// The place after the next entry.
    #[must_use]
    pub fn after(self, frame: &StoredFrame) -> Mark {
        let offset = frame.tail_after(self.offset);
        Mark {
            index: frame.index(),
            term: frame.term(),
            offset,
            time: frame.timestamp(),
            bytes: self.bytes + frame.bytes(),
            record_bytes: self.record_bytes + if offset > self.offset { frame.bytes() } else { 0 },
            objects: self.objects,
            newest: self.newest.max(frame.newest()),
            chain: frame.chain(),
        }
    }

    fn numbers(&self) -> [u64; 8] {
        [
            self.index.0,
            self.term.0,
            self.offset.0,
            self.time.0,
            self.bytes,
            self.record_bytes,
            self.objects,
            self.newest.0,
        ]
    }

    /// Whether none of its numbers is higher than the other's.
    pub(super) fn precedes(&self, other: &Mark) -> bool {
        self.numbers().into_iter().zip(other.numbers()).all(|(own, other)| own <= other)
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, self.numbers());
        into.put_slice(&self.chain.0);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Mark, DecodeError> {
        Ok(Mark {
            index: LogIndex(reader.u64("index")?),
            term: Term(reader.u64("term")?),
            offset: Offset(reader.u64("offset")?),
            time: TimestampMs(reader.u64("log time")?),
            bytes: reader.u64("bytes")?,
            record_bytes: reader.u64("record bytes")?,
            objects: reader.u64("objects")?,
            newest: TimestampMs(reader.u64("producer timestamp")?),
            chain: Digest(reader.array("chain")?),
        })
    }
}

impl Extent {
    #[must_use]
    pub fn of(position: u64, bytes: &[u8]) -> Extent {
        Extent { position, len: bytes.len() as u64, hash: Digest(blake3::hash(bytes).into()) }
    }

    #[must_use]
    pub fn end(&self) -> u64 {
        self.position.saturating_add(self.len)
    }

    fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.position, self.len]);
        into.put_slice(&self.hash.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Extent, DecodeError> {
        Ok(Extent {
            position: reader.u64("position")?,
            len: reader.u64("length")?,
            hash: Digest(reader.array("hash")?),
        })
    }
}

impl Row {
    /// A page of consecutive rows of one height, and its contents.
    ///
    /// # Panics
    /// If there are no rows.
    #[must_use]
    pub fn page(rows: &[Row], upload: Upload) -> (Row, Bytes) {
        let mut into = BytesMut::new();
        rows.iter().for_each(|row| row.encode(&mut into));
        let (height, from, to) = (rows[0].height.saturating_add(1), rows[0].from, rows[rows.len() - 1].to);
        let newest = rows.iter().map(|row| row.newest).max().unwrap_or_default();
        (Row { upload, height, from, to, newest, directory: Extent::of(0, &into) }, into.freeze())
    }

    /// Stands for lost objects between two rows, so that a list can keep the earlier one. Reading it reports damage. `None` if
    /// the rows cannot be in one list.
    #[must_use]
    pub fn lost_between(before: &Row, after: &Row, upload: Upload) -> Option<Row> {
        let (from, to, log) = (before.to, after.from, |row: &Row| (row.upload.cluster, row.upload.group));
        // No object matches this directory, and no two gaps share it.
        let row = Row { upload, height: 0, from, to, newest: to.newest, directory: Extent::of(0, &to.chain.0) };
        (log(before) == log(after) && from.index < to.index && from.precedes(&to)).then_some(row)
    }

    /// The same row, with all of its object's bytes counted. Nodes of 0.5.0 cannot repair such an object.
    #[must_use]
    pub fn with_full_size(self) -> Row {
        Row { to: Mark { bytes: self.from.bytes + self.directory.end(), ..self.to }, ..self }
    }

    /// The rows of a page; `None` if it is malformed.
    #[must_use]
    pub fn all_in(page: &Bytes) -> Option<Vec<Row>> {
        all_in(page, Row::decode)
    }

    pub fn encode(&self, into: &mut BytesMut) {
        into.put_slice(&self.upload.cluster.0);
        put_numbers(into, [self.upload.group.0, self.upload.term.0, self.upload.nonce, self.newest.0]);
        into.put_u8(self.height);
        self.from.encode(into);
        self.to.encode(into);
        self.directory.encode(into);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Row, DecodeError> {
        let row = Row {
            upload: Upload {
                cluster: ClusterId(reader.array("cluster id")?),
                group: GroupId(reader.u64("group")?),
                term: Term(reader.u64("term")?),
                nonce: reader.u64("nonce")?,
            },
            newest: TimestampMs(reader.u64("producer timestamp")?),
            height: reader.u8("height")?,
            from: Mark::decode(reader)?,
            to: Mark::decode(reader)?,
            directory: Extent::decode(reader)?,
        };
        let is_valid = row.from.index < row.to.index && row.from.precedes(&row.to);
        ensure(is_valid, || "an archived object ends before it begins".into()).map(|()| row)
    }
}

impl Block {
    #[must_use]
    pub fn directory(blocks: &[Block]) -> Bytes {
        let mut into = BytesMut::new();
        for block in blocks {
            into.put_u64_le(block.newest.0);
            block.to.encode(&mut into);
            block.extent.encode(&mut into);
        }
        into.freeze()
    }

    /// The blocks of a directory; `None` if it is malformed.
    #[must_use]
    pub fn all_in(directory: &Bytes) -> Option<Vec<Block>> {
        all_in(directory, |reader| {
            let newest = TimestampMs(reader.u64("producer timestamp")?);
            Ok(Block { newest, to: Mark::decode(reader)?, extent: Extent::decode(reader)? })
        })
    }
}

fn all_in<T>(bytes: &Bytes, decode: fn(&mut Reader<'_>) -> Result<T, DecodeError>) -> Option<Vec<T>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(|| reader.peek().map(|_| decode(&mut reader).ok())).collect()
}
