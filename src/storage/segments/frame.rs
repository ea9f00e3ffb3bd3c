//! The codec of frames. A frame is one committed entry in a segment. Pure.
//!
//! A frame contains the index, term, kind, time, chain hash, one result per command, and the entry's bytes. Appended
//! batches are stored with their offset and leader epoch filled in, as readers receive them; [`FrameView::entry`]
//! clears those fields again for Raft. The header (with the items) and the data have separate checksums, so a frame
//! with corrupt data can still be identified and skipped.
//!
//! Every length and count is range-checked, and every byte is checksummed, before it is used.

use super::{EntryKind, Frame, Item, ReadBatch};
use balsa_batch as batch;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_common::kept_bytes::Room;
use balsa_common::limits::{ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX};
use balsa_common::results::CommandResult;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{Entry, EntryType};

/// First bytes of every frame. Zeros, which follow the last frame, differ from it.
pub(super) const MARK: u32 = u32::from_le_bytes(*b"bfrm");
/// Bytes of a frame before its items.
pub(super) const FIXED_LEN: usize = 80;
/// The position of the chain hash, at the end of these bytes.
const CHAIN_AT: usize = FIXED_LEN - 32;
/// Bytes of one item: a result and the batch's position.
const ITEM_LEN: usize = CommandResult::ENCODED_LEN + 4;
/// The header's checksum counts from here: behind mark and checksum.
const HEADER_CRC_COUNTS_FROM: usize = 8;
/// Bytes of an entry's data before its first command.
const ENTRY_HEADER_LEN: usize = 16;
/// Stands for "no batch" in an item.
const NO_BATCH: u32 = u32::MAX;

/// Largest frame there is, in bytes.
pub(super) const FRAME_BYTES_MAX: usize = FIXED_LEN + ENTRY_COMMANDS_MAX * ITEM_LEN + ENTRY_BYTES_MAX;

/// Where the data begins in a frame with so many commands.
pub(super) const fn data_at(commands: usize) -> usize {
    FIXED_LEN + commands * ITEM_LEN
}

pub(super) enum Parsed {
    Frame(FrameView),
    /// The bytes may be the start of a good frame of this many bytes.
    NeedsBytes(usize),
    /// No frame; says why.
    Broken(&'static str),
}

/// A frame whose checksums held, or that was encoded here. Nodes keep many small ones, so fields that are seldom asked
/// for are read from its bytes.
#[derive(Clone, Debug)]
pub(super) struct FrameView {
    pub index: LogIndex,
    pub term: Term,
    pub timestamp: TimestampMs,
    pub kind: EntryKind,
    /// Where its data begins, behind the items.
    data_at: u32,
    /// The frame as it is stored in its file.
    pub bytes: Bytes,
}

/// Encodes a frame with its appended batches stamped: the one copy on a batch's way to disk and readers. The copy is
/// kept in `room`, with `kept` bytes.
///
/// # Panics
/// If the frame breaks a bound that the entry was held to when it was proposed, or an item names a batch that is not
/// there.
pub(super) fn encode(frame: &Frame, room: &mut Room, kept: usize) -> FrameView {
    let (count, data_len) = (frame.items.len(), frame.data.len());
    assert!(count <= ENTRY_COMMANDS_MAX, "entry {} has {count} commands", frame.index);
    assert!(data_len <= ENTRY_BYTES_MAX, "entry {} is {data_len} bytes", frame.index);
    let items_end = data_at(count);
    let bytes = room.keep(items_end + data_len, kept, |bytes| {
        put(frame, bytes);
        stamp_and_sum(frame, bytes, items_end);
    });
    FrameView {
        index: frame.index,
        term: frame.term,
        timestamp: frame.timestamp,
        kind: frame.kind,
        data_at: items_end as u32,
        bytes,
    }
}

/// Appends the frame without its checksums, its batches not yet stamped. Each part is put together first, so that
/// `bytes` looks for room once a part and not at each number.
fn put(frame: &Frame, bytes: &mut BytesMut) {
    let mut fixed = [0; FIXED_LEN];
    let mut fields = &mut fixed[..];
    fields.put_u32_le(MARK);
    fields.put_u32_le(0); // the header's checksum
    fields.put_u32_le(u32::from(frame.kind as u8));
    fields.put_u32_le(frame.items.len() as u32);
    fields.put_u32_le(frame.data.len() as u32);
    fields.put_u32_le(0); // the data's checksum
    fields.put_u64_le(frame.index.0);
    fields.put_u64_le(frame.term.0);
    fields.put_u64_le(frame.timestamp.0);
    fields.put_slice(&frame.chain.0);
    bytes.put_slice(&fixed);
    for item in &frame.items {
        let mut fixed = [0; ITEM_LEN];
        let mut fields = &mut fixed[..];
        item.result.encode(&mut fields);
        fields.put_u32_le(item.batch_at.unwrap_or(NO_BATCH));
        bytes.put_slice(&fixed);
    }
    bytes.put_slice(&frame.data);
}

fn stamp_and_sum(frame: &Frame, bytes: &mut [u8], items_end: usize) {
    for item in &frame.items {
        if let (CommandResult::Appended { offset, .. }, Some(at)) = (item.result, item.batch_at) {
            let range =
                batch_range(&frame.data, at).unwrap_or_else(|| panic!("entry {} has no batch at {at}", frame.index));
            let data = &mut bytes[items_end..];
            batch::stamp(&mut data[range], offset, frame.term);
        }
    }
    let data_crc = crc32c::crc32c(&bytes[items_end..]);
    bytes[20..24].copy_from_slice(&data_crc.to_le_bytes());
    let header_crc = crc32c::crc32c(&bytes[HEADER_CRC_COUNTS_FROM..items_end]);
    bytes[4..8].copy_from_slice(&header_crc.to_le_bytes());
}

/// Reads the frame that starts at the first of `bytes`.
pub(super) fn parse(bytes: &Bytes) -> Parsed {
    if bytes.len() < FIXED_LEN {
        return Parsed::NeedsBytes(FIXED_LEN);
    }
    let mut from = &bytes[..FIXED_LEN];
    if from.get_u32_le() != MARK {
        return Parsed::Broken("no frame starts here");
    }
    let header_crc = from.get_u32_le();
    let kind = from.get_u8();
    from.advance(3);
    let (count, data_len) = (from.get_u32_le() as usize, from.get_u32_le() as usize);
    let data_crc = from.get_u32_le();
    if count > ENTRY_COMMANDS_MAX || data_len > ENTRY_BYTES_MAX {
        return Parsed::Broken("the frame's lengths are out of range");
    }
    let items_end = data_at(count);
    if bytes.len() < items_end {
        return Parsed::NeedsBytes(items_end);
    }
    if crc32c::crc32c(&bytes[HEADER_CRC_COUNTS_FROM..items_end]) != header_crc {
        return Parsed::Broken("the frame header's checksum does not match");
    }
    if bytes.len() < items_end + data_len {
        return Parsed::NeedsBytes(items_end + data_len);
    }
    if crc32c::crc32c(&bytes[items_end..items_end + data_len]) != data_crc {
        return Parsed::Broken("the frame data's checksum does not match");
    }
    let Some(kind) = EntryKind::from_byte(kind) else { return Parsed::Broken("the frame's kind is unknown") };
    let (index, term, timestamp) = (from.get_u64_le(), from.get_u64_le(), from.get_u64_le());
    let view = FrameView {
        index: LogIndex(index),
        term: Term(term),
        timestamp: TimestampMs(timestamp),
        kind,
        data_at: items_end as u32,
        bytes: bytes.slice(..items_end + data_len),
    };
    match view.items_are_whole() {
        true => Parsed::Frame(view),
        false => Parsed::Broken("the frame's items cannot be decoded"),
    }
}

impl FrameView {
    /// Bytes of the frame in its file.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The chain after it.
    pub fn chain(&self) -> Digest {
        let mut chain = [0; 32];
        chain.copy_from_slice(&self.bytes[CHAIN_AT..FIXED_LEN]);
        Digest(chain)
    }

    /// The entry's metadata, and the checksum of its bytes as stored here.
    pub fn header(&self) -> &[u8] {
        &self.bytes[HEADER_CRC_COUNTS_FROM..self.data_at as usize]
    }

    /// The entry's bytes, appended batches stamped.
    pub fn data(&self) -> &[u8] {
        &self.bytes[self.data_at as usize..]
    }

    /// The results, in the commands' order.
    pub fn items(&self) -> impl Iterator<Item = Item> + '_ {
        self.item_bytes().filter_map(decode_item)
    }

    fn item_bytes(&self) -> impl Iterator<Item = &[u8]> {
        self.bytes[FIXED_LEN..self.data_at as usize].chunks_exact(ITEM_LEN)
    }

    /// The tail after this frame, if it was `tail` before.
    pub fn tail_after(&self, tail: Offset) -> Offset {
        self.appended().fold(tail, |tail, (offset, count, _)| tail.max(offset.plus(u64::from(count))))
    }

    /// The highest time that a producer gave to a record in it.
    pub fn newest(&self) -> TimestampMs {
        let batches = self.appended().filter_map(|(_, _, at)| self.data().get(at? as usize..));
        let times = batches.filter_map(|batch| Some(batch::BatchHeader::decode(batch)?.max_timestamp));
        times.max().map_or(TimestampMs::ZERO, |newest| TimestampMs(newest.max(0) as u64))
    }

    /// The first record's offset, if there is a record.
    pub fn first_offset(&self) -> Option<Offset> {
        self.appended().next().map(|(offset, ..)| offset)
    }

    /// The tail after this frame as the state machine counts, if the frame tells. For the catalog that is its revision,
    /// which the results of its commands name.
    pub(crate) fn stated_tail(&self, group: GroupId) -> Option<Offset> {
        let tails = self.items().filter_map(|item| match item.result {
            CommandResult::Done { value, .. } if group == GroupId::CATALOG => Some(Offset(value)),
            CommandResult::Appended { offset, count } => Some(offset.plus(u64::from(count))),
            CommandResult::Stepped { tail, .. } => Some(tail),
            _ => None,
        });
        tails.last()
    }

    /// Whether the hash chain leads to this frame from where the log stood before it.
    pub fn is_linked(&self, tail: Offset, chain: Digest) -> bool {
        let data = batch::digest(&self.entry().data);
        batch::chain_next(chain, self.index, self.term, tail, data) == self.chain()
    }

    /// Adds the batches that hold offsets at or after `from`, up to `bytes_max` bytes but at least one in all. Returns
    /// whether there is room for more.
    pub(crate) fn read_into(
        &self,
        from: Offset,
        bytes_max: usize,
        bytes: &mut usize,
        out: &mut Vec<ReadBatch>,
    ) -> bool {
        let data_at = self.data_at as usize;
        let mut commands = command_ranges(self.data());
        for (offset, count, at) in self.appended() {
            if offset.plus(u64::from(count)) <= from {
                continue;
            }
            let Some(range) = at.and_then(|at| batch_range(self.data(), at)) else { continue };
            let command = commands.find(|command| command.end == range.end && command.start <= range.start);
            let command_at = command.map_or(range.start, |command| command.start);
            if !out.is_empty() && *bytes + range.len() > bytes_max {
                return false;
            }
            *bytes += range.len();
            out.push(ReadBatch {
                batch: self.bytes.slice(data_at + range.start..data_at + range.end),
                base_offset: offset,
                count,
                timestamp: self.timestamp,
                hash: self.chain().short(),
                command: self.bytes.slice(data_at + command_at..data_at + range.start),
            });
        }
        out.is_empty() || *bytes < bytes_max
    }

    /// The ranges of the data that may differ from the proposed entry: the headers of the appended batches.
    pub fn stamps(&self) -> impl Iterator<Item = std::ops::Range<usize>> + '_ {
        self.appended().filter_map(|(_, _, at)| at).map(|at| at as usize..at as usize + batch::HEADER_LEN)
    }

    /// The entry as it was proposed. Its data is copied only if batches in it are stamped.
    pub fn entry(&self) -> Entry {
        let stamped: Vec<u32> = self.appended().filter_map(|(_, _, at)| at).collect();
        let data =
            if stamped.is_empty() { self.bytes.slice(self.data_at as usize..) } else { self.unstamped(&stamped) };
        let mut entry = Entry { term: self.term.0, index: self.index.0, data, ..Entry::default() };
        if self.kind == EntryKind::ConfChange {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
        }
        entry
    }

    /// The whole frame as it was appended.
    pub fn frame(&self) -> Frame {
        let FrameView { index, term, timestamp, kind, .. } = *self;
        Frame {
            index,
            term,
            kind,
            timestamp,
            chain: self.chain(),
            items: self.items().collect(),
            data: self.entry().data,
        }
    }

    fn unstamped(&self, stamped: &[u32]) -> Bytes {
        let mut data = BytesMut::from(self.data());
        for at in stamped {
            if let Some(range) = batch_range(self.data(), *at) {
                batch::unstamp(&mut data[range]);
            }
        }
        data.freeze()
    }

    fn appended(&self) -> impl Iterator<Item = (Offset, u32, Option<u32>)> + '_ {
        self.items().filter_map(|item| match item.result {
            CommandResult::Appended { offset, count } => Some((offset, count, item.batch_at)),
            _ => None,
        })
    }

    fn items_are_whole(&self) -> bool {
        self.item_bytes().all(|item| match decode_item(item) {
            Some(Item { result: CommandResult::Appended { .. }, batch_at: Some(at) }) => {
                batch_range(self.data(), at).is_some()
            }
            item => item.is_some(),
        })
    }
}

fn decode_item(mut bytes: &[u8]) -> Option<Item> {
    let result = CommandResult::decode(&mut bytes)?;
    let batch_at = bytes.get_u32_le();
    Some(Item { result, batch_at: (batch_at != NO_BATCH).then_some(batch_at) })
}

/// Where the commands are in an entry's data. `balsa_group::entry` draws it.
fn command_ranges(data: &[u8]) -> impl Iterator<Item = std::ops::Range<usize>> + '_ {
    let mut end = ENTRY_HEADER_LEN;
    std::iter::from_fn(move || {
        let start = end + 4;
        end = start + data.get(end..start)?.get_u32_le() as usize;
        Some(start..end)
    })
}

/// The range in `data` of the batch that starts at `at`, according to its length field; `None` if it does not fit.
fn batch_range(data: &[u8], at: u32) -> Option<std::ops::Range<usize>> {
    let at = at as usize;
    let len = batch::BatchHeader::decode(data.get(at..)?)?.batch_length;
    let end = at.checked_add(12)?.checked_add(usize::try_from(len).ok()?)?;
    (end <= data.len() && end - at >= batch::HEADER_LEN).then_some(at..end)
}
