//! The parts of Kafka's encoding that the cheap clients and the instant broker share.
//!
//! They use one version of each request, which has no tagged fields. For the producer, it is the newest that librdkafka 2.0 sends.

use crate::failure::Failure;
use bytes::BufMut;

pub const PRODUCE: i16 = 0;
pub const PRODUCE_VERSION: i16 = 7;
pub const FETCH: i16 = 1;
pub const FETCH_VERSION: i16 = 4;
pub const METADATA: i16 = 3;
pub const METADATA_VERSION: i16 = 4;
/// The length of a string or an array that is null.
pub const NULL: i16 = -1;

pub fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

/// Reads the fields of a message in order. Each method returns `Failed` if the message ends too early.
#[derive(Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8], Failure> {
        self.0.split_off(..bytes).ok_or_else(|| Failure::Failed("a Kafka message is truncated".to_string()))
    }

    pub fn i16(&mut self) -> Result<i16, Failure> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into().expect("two bytes")))
    }

    pub fn i32(&mut self) -> Result<i32, Failure> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into().expect("four bytes")))
    }

    pub fn i64(&mut self) -> Result<i64, Failure> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into().expect("eight bytes")))
    }

    /// The length of an array or of a field of bytes; zero if that is null.
    pub fn length(&mut self) -> Result<usize, Failure> {
        Ok(self.i32()?.max(0) as usize)
    }

    /// A null string is empty.
    pub fn string(&mut self) -> Result<&'a str, Failure> {
        let bytes = self.i16()?.max(0) as usize;
        std::str::from_utf8(self.take(bytes)?).map_err(|error| Failure::of("a Kafka string", error))
    }
}
