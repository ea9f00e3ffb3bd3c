//! Checked encoding and decoding of the little-endian fields in commands and snapshots.
//!
//! Each field is checked against the remaining bytes before it is read, and each string against its limit before it is
//! copied. An error names the field, its position and the limit.

use balsa_common::shared_map::SharedMap;
use balsa_group::machine::Chunks;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

/// Why bytes can't be decoded. Nothing was done with them.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("{field} at position {position} takes {wanted} bytes; {left} are left")]
    Short {
        field: &'static str,
        position: usize,
        /// Those that the field takes.
        wanted: usize,
        left: usize,
    },
    /// A number is larger than its bound.
    #[error("{field} is {value}; at most {limit} is allowed")]
    TooLarge { field: &'static str, value: u64, limit: u64 },
    /// A text is not UTF-8.
    #[error("{field} at position {position} is not UTF-8")]
    NotText { field: &'static str, position: usize },
    /// A value that its field never holds.
    #[error("{field} cannot be {value}")]
    Forbidden { field: &'static str, value: u64 },
    /// More bytes than the fields take.
    #[error("{left} bytes follow the last field, which ends at position {position}")]
    Trailing {
        /// Where the last field ends.
        position: usize,
        /// Those behind it.
        left: usize,
    },
    /// A snapshot has a section that a later release added.
    #[error("section {tag} is unknown; a newer version of Balsa wrote it")]
    UnknownSection { tag: u8 },
    /// The fields can be read, and contradict each other.
    #[error("{0}")]
    Contradiction(String),
}

/// Refuses fields that contradict each other.
pub(crate) fn ensure(holds: bool, or: impl FnOnce() -> String) -> Result<(), DecodeError> {
    holds.then_some(()).ok_or_else(|| DecodeError::Contradiction(or()))
}

/// Adds a decoded entry to a map whose keys are stored in ascending order.
pub(crate) fn push_ascending<
    K: Ord + Clone + std::fmt::Debug + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
>(
    map: &mut SharedMap<K, V>,
    key: K,
    value: V,
) -> Result<(), DecodeError> {
    ensure(map.last().is_none_or(|(last, _)| *last < key), || format!("{key:?} is out of order"))?;
    map.insert(key, value);
    Ok(())
}

/// Encodes items into chunks. Each chunk ends with the item that reaches `chunk_bytes`.
pub(crate) fn chunks_of<'a, T>(
    items: impl Iterator<Item = T> + Send + 'a,
    chunk_bytes: usize,
    put: impl Fn(&mut BytesMut, T) + Send + 'a,
) -> Chunks<'a> {
    let mut items = items.fuse();
    Box::new(std::iter::from_fn(move || {
        let first = items.next()?;
        let mut chunk = BytesMut::with_capacity(chunk_bytes + chunk_bytes / 8);
        put(&mut chunk, first);
        while chunk.len() < chunk_bytes {
            let Some(item) = items.next() else { break };
            put(&mut chunk, item);
        }
        Some(chunk.freeze())
    }))
}

/// Reads fields one after another.
pub(crate) struct Reader<'a> {
    bytes: &'a Bytes,
    position: usize,
    /// Invariant: `position <= end <= bytes.len()`.
    end: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a Bytes) -> Reader<'a> {
        Reader { bytes, position: 0, end: bytes.len() }
    }

    /// The next byte, which stays.
    pub(crate) fn peek(&self) -> Option<u8> {
        self.unread().first().copied()
    }

    /// All that is left, which stays.
    pub(crate) fn unread(&self) -> &'a [u8] {
        &self.bytes[self.position..self.end]
    }

    /// Passes over the next byte if it is this one.
    pub(crate) fn skip_if(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.position += usize::from(is_next);
        is_next
    }

    pub(crate) fn take(&mut self, field: &'static str, wanted: usize) -> Result<&'a [u8], DecodeError> {
        let left = self.end - self.position;
        if wanted > left {
            return Err(DecodeError::Short { field, position: self.position, wanted, left });
        }
        let taken = &self.bytes[self.position..self.position + wanted];
        self.position += wanted;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(field, N)?);
        Ok(array)
    }

    pub(crate) fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        Ok(u8::from_le_bytes(self.array(field)?))
    }

    pub(crate) fn u16(&mut self, field: &'static str) -> Result<u16, DecodeError> {
        Ok(u16::from_le_bytes(self.array(field)?))
    }

    pub(crate) fn u32(&mut self, field: &'static str) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array(field)?))
    }

    pub(crate) fn u64(&mut self, field: &'static str) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array(field)?))
    }

    pub(crate) fn i64(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        Ok(i64::from_le_bytes(self.array(field)?))
    }

    /// A byte that is 0 or 1.
    pub(crate) fn flag(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        match self.u8(field)? {
            0 => Ok(false),
            1 => Ok(true),
            value => Err(DecodeError::Forbidden { field, value: value.into() }),
        }
    }

    /// A flag, followed by a value if it is set.
    pub(crate) fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        self.flag("flag of an optional field")?.then(|| read(self)).transpose()
    }

    /// A `u32` that says how many elements follow, each of at least `bytes_each` bytes. It is held against `limit` and
    /// against the bytes that are left, so that a false count takes no memory.
    pub(crate) fn count(&mut self, field: &'static str, limit: usize, bytes_each: usize) -> Result<usize, DecodeError> {
        let count = self.u32(field)?;
        if count as usize > limit {
            return Err(DecodeError::TooLarge { field, value: count.into(), limit: limit as u64 });
        }
        let (wanted, left) = (count as usize * bytes_each, self.end - self.position);
        if wanted > left {
            return Err(DecodeError::Short { field, position: self.position, wanted, left });
        }
        Ok(count as usize)
    }

    /// So many bytes after their length as a `u32`, of which there are at most `limit`. A copy: a slice would keep all
    /// that was read.
    pub(crate) fn bytes(&mut self, field: &'static str, limit: usize) -> Result<Bytes, DecodeError> {
        let len = self.u32(field)? as usize;
        if len > limit {
            return Err(DecodeError::TooLarge { field, value: len as u64, limit: limit as u64 });
        }
        self.take(field, len).map(Bytes::copy_from_slice)
    }

    /// The same as a slice, which shares the memory.
    pub(crate) fn slice(&mut self, field: &'static str) -> Result<Bytes, DecodeError> {
        let len = self.u32(field)? as usize;
        Ok(self.bytes.slice_ref(self.take(field, len)?))
    }

    /// The same as a reader of its own.
    pub(crate) fn part(&mut self, field: &'static str) -> Result<Reader<'a>, DecodeError> {
        let len = self.u32(field)? as usize;
        let position = self.position;
        self.take(field, len)?;
        Ok(Reader { bytes: self.bytes, position, end: self.position })
    }

    /// A text of at most `limit` bytes after its length as a `u16`.
    pub(crate) fn text(&mut self, field: &'static str, limit: usize) -> Result<Arc<str>, DecodeError> {
        let len = self.u16(field)? as usize;
        if len > limit {
            return Err(DecodeError::TooLarge { field, value: len as u64, limit: limit as u64 });
        }
        let position = self.position;
        let text = std::str::from_utf8(self.take(field, len)?);
        text.map(Arc::from).map_err(|_| DecodeError::NotText { field, position })
    }

    /// All that is left, sharing the memory.
    pub(crate) fn rest(&mut self) -> Bytes {
        let rest = self.bytes.slice(self.position..self.end);
        self.position = self.end;
        rest
    }

    /// Fails unless everything was read.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        match self.end - self.position {
            0 => Ok(()),
            left => Err(DecodeError::Trailing { position: self.position, left }),
        }
    }
}

pub(crate) fn put_numbers<const N: usize>(into: &mut impl BufMut, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| into.put_u64_le(number));
}

pub(crate) fn put_option<B: BufMut, T>(into: &mut B, value: Option<T>, put: impl FnOnce(&mut B, T)) {
    into.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(into, value);
    }
}

/// Appends items after their count as a `u32`, or nothing if there are none.
pub(crate) fn put_unless_empty<T>(into: &mut BytesMut, items: impl Iterator<Item = T>, put: impl Fn(&mut BytesMut, T)) {
    let start = into.len();
    into.put_u32_le(0);
    let mut count = 0_u32;
    for item in items {
        put(into, item);
        count += 1;
    }
    match count {
        0 => into.truncate(start),
        _ => into[start..start + 4].copy_from_slice(&count.to_le_bytes()),
    }
}

/// Appends what `put` writes, or `len` zeros if that is nothing. The versioned form has these where a section would be
/// left out.
pub(crate) fn put_or_zeros(into: &mut BytesMut, len: usize, put: impl FnOnce(&mut BytesMut)) {
    let start = into.len();
    put(into);
    if into.len() == start {
        into.put_bytes(0, len);
    }
}

/// Appends bytes after their length as a `u32`.
pub(crate) fn put_bytes(into: &mut impl BufMut, bytes: &[u8]) {
    into.put_u32_le(bytes.len() as u32);
    into.put_slice(bytes);
}

/// Appends a text after its length as a `u16`. Every text is held against a bound far below that where it comes in.
pub(crate) fn put_text(into: &mut impl BufMut, text: &str) {
    let len = u16::try_from(text.len()).expect("texts are bounded where they come in");
    into.put_u16_le(len);
    into.put_slice(text.as_bytes());
}

/// Bytes that [`put_text`] appends for a text of `len` bytes.
pub(crate) const fn text_len(len: usize) -> usize {
    2 + len
}
