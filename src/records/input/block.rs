//! A block of input records: one buffer, and the position of each record in it.

use super::InputError;
use balsa_common::ids::TimestampMs;
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_KEY_BYTES_MAX};
use bytes::Bytes;
use std::ops::Range;
use twox_hash::XxHash64;

/// A header's name and value.
pub(crate) type Header = (String, Option<Vec<u8>>);

/// Records that were read together, in the input's order.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(super) bytes: Bytes,
    pub(super) places: Vec<RecordSpans>,
    /// What a record in JSON has besides key and value, one for each record; lines have none.
    pub(super) extras: Vec<Extra>,
    /// Of each record before a schema encoded it. Empty without a schema.
    pub(super) fingerprints: Vec<u64>,
    /// Blank lines that were left out.
    pub(crate) blank: u64,
    /// Bytes of input up to the end of this block.
    pub(crate) input_end: u64,
    /// Signs that these records are not what the user means. Each refuses the input, unless `--force` is given.
    pub(super) doubts: Vec<String>,
    /// How the input was read, where the records do not show it.
    pub(super) notes: Vec<String>,
}

/// Where a record lies among its block's bytes. `None` is a null, which is not the same as an empty one.
#[derive(Debug)]
pub(super) struct RecordSpans {
    pub(super) line: u64,
    pub(super) key: Option<Span>,
    pub(super) value: Option<Span>,
}

/// A range of a block's bytes: half the size of the usual one, since there is one for each line of the input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

impl From<Range<usize>> for Span {
    fn from(range: Range<usize>) -> Span {
        Span { start: range.start as u32, end: range.end as u32 }
    }
}

impl Span {
    pub(super) fn len(self) -> usize {
        (self.end - self.start) as usize
    }
}

/// What a record in JSON may have besides key and value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extra {
    /// The partition that it stays in, if that was asked for.
    pub(crate) partition_kept: Option<u32>,
    pub(crate) timestamp: Option<TimestampMs>,
    pub(crate) headers: Vec<Header>,
    pub(super) messages: Messages,
}

/// The Protobuf messages that a record names for its key and value.
#[derive(Clone, Debug, Default)]
pub(super) struct Messages {
    pub key: Option<Box<str>>,
    pub value: Option<Box<str>>,
}

/// One record of the input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item<'a> {
    /// The line it begins in, counted from 1.
    pub(crate) line: u64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) extra: Option<&'a Extra>,
    /// Its fingerprint before a schema encoded it.
    pub(crate) unencoded: Option<u64>,
}

/// A record that outlives its block.
pub(crate) struct OwnedItem {
    line: u64,
    key: Option<Box<[u8]>>,
    value: Option<Box<[u8]>>,
    extra: Option<Box<Extra>>,
    fingerprint: u64,
}

impl OwnedItem {
    pub(crate) fn new(item: &Item<'_>) -> OwnedItem {
        OwnedItem {
            line: item.line,
            key: item.key.map(Box::from),
            value: item.value.map(Box::from),
            extra: item.extra.cloned().map(Box::new),
            fingerprint: item.fingerprint(),
        }
    }

    pub(crate) fn item(&self) -> Item<'_> {
        Item {
            line: self.line,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            extra: self.extra.as_deref(),
            unencoded: Some(self.fingerprint),
        }
    }
}

/// Continues a hash with one more part. A null differs from an empty part.
pub(crate) fn fold(hash: u64, part: Option<&[u8]>) -> u64 {
    match part {
        Some(bytes) => XxHash64::oneshot(hash, bytes),
        None => XxHash64::oneshot(!hash, &[]),
    }
}

impl Block {
    pub(crate) fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let part = |span: Option<Span>| span.map(|span| &self.bytes[span.start as usize..span.end as usize]);
        self.places.iter().enumerate().map(move |(at, place)| Item {
            line: place.line,
            key: part(place.key),
            value: part(place.value),
            extra: self.extras.get(at),
            unencoded: self.fingerprints.get(at).copied(),
        })
    }

    /// Adds a record, unless it exceeds a limit.
    pub(super) fn push(&mut self, line: u64, key: Option<Range<usize>>, value: Range<usize>) -> Result<(), InputError> {
        if let Some(len) = key.as_ref().map(Range::len).filter(|len| *len > RECORD_KEY_BYTES_MAX) {
            return Err(InputError::KeyTooLong { line, len, max: RECORD_KEY_BYTES_MAX });
        }
        if value.len() > BATCH_BYTES_MAX {
            let problem = format!("is {} bytes; at most {BATCH_BYTES_MAX} are allowed", value.len());
            return Err(InputError::Unfit { line, part: "value", problem });
        }
        self.places.push(RecordSpans { line, key: key.map(Span::from), value: Some(value.into()) });
        Ok(())
    }

    /// The memory that it takes, about.
    pub(super) fn weight(&self) -> usize {
        self.bytes.len() + self.places.len() * size_of::<RecordSpans>() + self.extras.len() * size_of::<Extra>()
    }
}

impl<'a> Item<'a> {
    /// The headers, as a batch takes them.
    pub(crate) fn headers(&self) -> Vec<(&'a str, Option<&'a [u8]>)> {
        let headers = self.extra.map_or(&[][..], |extra| &extra.headers);
        headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect()
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.key.is_some() && self.value.is_none()
    }

    /// A hash of the record as the input has it. Sessions store digests of these, so it must never change.
    pub(crate) fn fingerprint(&self) -> u64 {
        if let Some(unencoded) = self.unencoded {
            return unencoded;
        }
        let mut hash = fold(fold(0, self.key), self.value);
        for (name, value) in self.extra.iter().flat_map(|extra| &extra.headers) {
            hash = fold(fold(hash, Some(name.as_bytes())), value.as_deref());
        }
        match self.extra.and_then(|extra| extra.timestamp) {
            Some(timestamp) => fold(hash, Some(&timestamp.0.to_le_bytes())),
            None => hash,
        }
    }

    /// Bytes of all its parts.
    pub(crate) fn len(&self) -> usize {
        let headers = self.extra.map_or(&[][..], |extra| &extra.headers);
        let headers = headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Vec::len));
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + headers.sum::<usize>()
    }
}
