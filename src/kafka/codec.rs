//! Kafka's field encodings. Older message versions use fixed-width lengths; *flexible* versions use varints, and tagged
//! fields after each structure.
//!
//! An existing library covers all messages, but allocates for as many elements as a request claims, so 19 bytes can
//! abort the process. This codec never allocates based on a count, and limits the total number of elements in a
//! request.
//!
//! Byte fields are not copied: they are slices of the request, or are written directly to the connection.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;

/// Elements that all lists of a request may have together: in memory each takes far more than its bytes.
const ELEMENTS_MAX: usize = 100_000;
/// The bytes that a request would have if each element repeated the strings of the structures around it. Handlers do copy a
/// topic's name for each partition.
const REPEATED_BYTES_MAX: usize = 64 << 20;
/// An estimate for one element of a request: its decoded form, a handler's state for it, and a short answer or error.
const ELEMENT_BYTES: usize = 512;

/// A request can't be read: its connection ends.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed Kafka request: {0}")]
pub struct Malformed(pub &'static str);

/// What the remaining lists of a message may contain.
pub(crate) struct ListLimits {
    elements_left: usize,
    repeated_bytes_left: usize,
}

impl ListLimits {
    pub fn of_request() -> ListLimits {
        ListLimits { elements_left: ELEMENTS_MAX, repeated_bytes_left: REPEATED_BYTES_MAX }
    }

    /// Counts a list of `len` elements, inside structures whose strings have `string_bytes`.
    pub fn count(&mut self, len: usize, string_bytes: usize) -> Result<(), Malformed> {
        self.elements_left = self.elements_left.checked_sub(len).ok_or(Malformed("it has too many elements"))?;
        let left = self.repeated_bytes_left.checked_sub(len.saturating_mul(string_bytes));
        self.repeated_bytes_left = left.ok_or(Malformed("it has too many elements for the length of its names"))?;
        Ok(())
    }
}

/// Reads fields of a message of some version.
pub struct Reader {
    rest: Bytes,
    version: i16,
    is_flexible: bool,
    limits: ListLimits,
    /// Of the structures that are being read.
    string_bytes: usize,
    element_bytes: usize,
}

impl Reader {
    pub fn new(message: Bytes, version: i16, is_flexible: bool) -> Reader {
        Reader {
            rest: message,
            version,
            is_flexible,
            limits: ListLimits::of_request(),
            string_bytes: 0,
            element_bytes: 0,
        }
    }

    /// For a response, which may list all partitions of a large cluster.
    pub(crate) fn with_long_lists(self) -> Reader {
        Reader { limits: ListLimits { elements_left: 100 * ELEMENTS_MAX, repeated_bytes_left: usize::MAX }, ..self }
    }

    /// An estimate of the memory that it takes to handle the elements that were read.
    pub(crate) fn element_bytes(&self) -> usize {
        self.element_bytes
    }

    pub fn version(&self) -> i16 {
        self.version
    }

    pub fn take(&mut self, len: usize) -> Result<Bytes, Malformed> {
        match len <= self.rest.len() {
            true => Ok(self.rest.split_to(len)),
            false => Err(Malformed("it is truncated within a field")),
        }
    }

    pub fn varint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| Malformed("a length is too large"));
            }
        }
        Err(Malformed("a varint is too long"))
    }

    /// A length before texts, bytes and lists; `None` for what is not there.
    fn len<const SHORT: bool>(&mut self) -> Result<Option<usize>, Malformed> {
        let len = match (self.is_flexible, SHORT) {
            (true, _) => i64::from(self.varint()?) - 1,
            (false, true) => i64::from(self.take(2)?.get_i16()),
            (false, false) => i64::from(self.take(4)?.get_i32()),
        };
        match len {
            -1 => Ok(None),
            len => usize::try_from(len).map(Some).map_err(|_| Malformed("a length is negative")),
        }
    }

    /// Passes over the fields behind a structure: none of them is needed here.
    pub(crate) fn skip_tagged(&mut self) -> Result<(), Malformed> {
        if self.is_flexible {
            for _ in 0..self.varint()? {
                self.varint()?;
                let len = self.varint()? as usize;
                self.take(len)?;
            }
        }
        Ok(())
    }

    /// What was not read.
    pub fn rest(self) -> Bytes {
        self.rest
    }
}

/// Writes fields of a message of some version.
pub struct Writer {
    done: Vec<Bytes>,
    open: BytesMut,
    version: i16,
    is_flexible: bool,
}

impl Writer {
    pub fn new(version: i16, is_flexible: bool) -> Writer {
        Writer { done: Vec::new(), open: BytesMut::new(), version, is_flexible }
    }

    pub fn version(&self) -> i16 {
        self.version
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.open.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.open.put_u8(value as u8);
    }

    fn len<const SHORT: bool>(&mut self, len: Option<usize>) {
        match (self.is_flexible, SHORT) {
            (true, _) => self.varint(len.map_or(0, |len| len + 1)),
            (false, true) => self.open.put_i16(len.map_or(-1, |len| len.min(i16::MAX as usize) as i16)),
            (false, false) => self.open.put_i32(len.map_or(-1, |len| len as i32)),
        }
    }

    fn text(&mut self, text: Option<&str>) {
        let bytes_max = if self.is_flexible { usize::MAX } else { i16::MAX as usize };
        let text = text.map(|text| &text.as_bytes()[..text.len().min(bytes_max)]);
        self.len::<true>(text.map(<[u8]>::len));
        self.open.put_slice(text.unwrap_or_default());
    }

    pub(crate) fn no_tagged(&mut self) {
        if self.is_flexible {
            self.open.put_u8(0);
        }
    }

    /// What was written, in pieces.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.done.push(self.open.freeze());
        self.done
    }
}

/// The first item with each key. A request that repeats a name would otherwise multiply that name's answer.
pub(crate) fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}

/// A field of a message.
pub trait Field: Sized {
    fn read(from: &mut Reader) -> Result<Self, Malformed>;
    fn write(&self, into: &mut Writer);

    /// The size of its strings, byte arrays and lists. Record batches do not count, because they have their own budget.
    fn heap_bytes(&self) -> usize {
        0
    }
}

pub(crate) fn memory_of<T: Field>(field: &T) -> usize {
    size_of::<T>() + field.heap_bytes()
}

macro_rules! numbers {
    ($($number:ty: $get:ident $put:ident),*) => { $(
        impl Field for $number {
            fn read(from: &mut Reader) -> Result<Self, Malformed> {
                Ok(from.take(size_of::<$number>())?.$get())
            }

            fn write(&self, into: &mut Writer) {
                into.open.$put(*self);
            }
        }
    )* };
}

numbers!(i8: get_i8 put_i8, i16: get_i16 put_i16, u16: get_u16 put_u16, i32: get_i32 put_i32, i64: get_i64 put_i64);

impl Field for bool {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Ok(from.take(1)?[0] != 0)
    }

    fn write(&self, into: &mut Writer) {
        into.open.put_u8((*self).into());
    }
}

/// A UUID.
impl Field for [u8; 16] {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let mut uuid = [0; 16];
        uuid.copy_from_slice(&from.take(16)?);
        Ok(uuid)
    }

    fn write(&self, into: &mut Writer) {
        into.open.put_slice(self);
    }
}

impl Field for Option<String> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let Some(len) = from.len::<true>()? else { return Ok(None) };
        let text = String::from_utf8(from.take(len)?.into());
        from.string_bytes += len;
        text.map(Some).map_err(|_| Malformed("a string is not valid UTF-8"))
    }

    fn write(&self, into: &mut Writer) {
        into.text(self.as_deref());
    }

    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, String::len)
    }
}

impl Field for String {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Option::read(from)?.ok_or(Malformed("a required string is null"))
    }

    fn write(&self, into: &mut Writer) {
        into.text(Some(self));
    }

    fn heap_bytes(&self) -> usize {
        self.len()
    }
}

impl Field for Option<Bytes> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let len = from.len::<false>()?;
        len.map(|len| from.take(len)).transpose()
    }

    fn write(&self, into: &mut Writer) {
        into.len::<false>(self.as_ref().map(Bytes::len));
        into.open.put_slice(self.as_deref().unwrap_or_default());
    }

    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, Bytes::len)
    }
}

impl Field for Bytes {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Option::read(from)?.ok_or(Malformed("a required byte array is null"))
    }

    fn write(&self, into: &mut Writer) {
        into.len::<false>(Some(self.len()));
        into.open.put_slice(self);
    }

    fn heap_bytes(&self) -> usize {
        self.len()
    }
}

/// Record batches, one behind the other, which are not copied when they are written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Batches(pub Vec<Bytes>);

impl Field for Batches {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let batches: Option<Bytes> = Option::read(from)?;
        Ok(Batches(batches.into_iter().collect()))
    }

    fn write(&self, into: &mut Writer) {
        into.len::<false>(Some(self.0.iter().map(Bytes::len).sum()));
        let before = into.open.split().freeze();
        into.done.push(before);
        into.done.extend(self.0.iter().cloned());
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let Some(len) = from.len::<false>()? else { return Ok(None) };
        let around = from.string_bytes;
        from.limits.count(len, around)?;
        // Single bytes, such as the types of acknowledgements, get no answers of their own.
        if size_of::<T>() > 1 {
            from.element_bytes += len * (ELEMENT_BYTES + around);
        }
        let mut list = Vec::new();
        for _ in 0..len {
            list.push(T::read(from)?);
            from.string_bytes = around;
        }
        Ok(Some(list))
    }

    fn write(&self, into: &mut Writer) {
        into.len::<false>(self.as_ref().map(Vec::len));
        self.iter().flatten().for_each(|element| element.write(into));
    }

    fn heap_bytes(&self) -> usize {
        self.iter().flatten().map(memory_of::<T>).sum()
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Option::read(from)?.ok_or(Malformed("a required array is null"))
    }

    fn write(&self, into: &mut Writer) {
        into.len::<false>(Some(self.len()));
        self.iter().for_each(|element| element.write(into));
    }

    fn heap_bytes(&self) -> usize {
        self.iter().map(memory_of::<T>).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::OffsetFetchTopic;

    #[test]
    fn a_name_counts_for_each_element_below_it_and_not_for_those_beside_it() {
        for (topics, partitions, is_read) in [(1, 2_000, true), (1, 3_000, false), (100, 20, true), (100, 30, false)] {
            let topic = OffsetFetchTopic { name: "t".repeat(30_000).into(), partition_indexes: vec![0; partitions] };
            let mut writer = Writer::new(1, false);
            vec![topic; topics].write(&mut writer);
            let mut reader = Reader::new(writer.finish().concat().into(), 1, false);
            assert_eq!(Vec::<OffsetFetchTopic>::read(&mut reader).is_ok(), is_read, "{topics} of {partitions}");
        }
    }
}
