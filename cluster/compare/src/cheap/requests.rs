//! Encodes Kafka's Metadata, Produce and Fetch requests, and decodes their responses. It does no IO.

use crate::failure::Failure;
use crate::kafka_wire::{
    put_string, Reader, FETCH, FETCH_VERSION, METADATA, METADATA_VERSION, NULL, PRODUCE, PRODUCE_VERSION,
};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;

const CLIENT_ID: &str = "balsa-compare";
const ACKS_ALL: i16 = -1;
const PRODUCE_TIMEOUT_MS: i32 = 30_000;
/// The defaults of Java's consumer.
pub const FETCH_BYTES_MAX: i32 = 50 << 20;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;

/// A request for one partition. Its correlation id is the partition's number, so it never changes.
#[derive(Clone, Debug)]
pub struct Produce {
    partition: i32,
    head: Bytes,
    batch: Bytes,
}

impl Produce {
    pub fn new(topic: &str, partition: usize, batch: Bytes) -> Produce {
        let partition = partition as i32;
        let mut head = header(PRODUCE, PRODUCE_VERSION, partition);
        head.put_i16(NULL); // transactional id
        head.put_i16(ACKS_ALL);
        head.put_i32(PRODUCE_TIMEOUT_MS);
        head.put_i32(1); // topics
        put_string(&mut head, topic);
        head.put_i32(1); // partitions
        head.put_i32(partition);
        head.put_i32(batch.len() as i32);
        Produce { partition, head: with_length(&head, batch.len()), batch }
    }

    pub fn bytes(&self) -> impl Buf {
        self.head.clone().chain(self.batch.clone())
    }

    /// # Errors
    /// `Failed` unless the response acknowledges this request.
    pub fn check(&self, response: &[u8]) -> Result<(), Failure> {
        let mut response = Reader(response);
        let correlation_id = response.i32()?;
        response.length()?; // topics
        response.string()?;
        response.length()?; // partitions
        if correlation_id != self.partition || response.i32()? != self.partition {
            return Err(Failure::Failed(format!("partition {} got another request's response", self.partition)));
        }
        match response.i16()? {
            0 => Ok(()),
            code => Err(Failure::Failed(format!("Produce to partition {} got error code {code}", self.partition))),
        }
    }
}

/// Reads each of these partitions from its offset.
pub fn fetch(topic: &str, offsets: &[(usize, i64)]) -> Bytes {
    let mut request = header(FETCH, FETCH_VERSION, 0);
    request.put_i32(-1); // replica id
    request.put_i32(FETCH_WAIT_MS);
    request.put_i32(1); // least bytes
    request.put_i32(FETCH_BYTES_MAX);
    request.put_u8(0); // read uncommitted
    request.put_i32(1); // topics
    put_string(&mut request, topic);
    request.put_i32(offsets.len() as i32);
    for (partition, offset) in offsets {
        request.put_i32(*partition as i32);
        request.put_i64(*offset);
        request.put_i32(PARTITION_BYTES_MAX);
    }
    with_length(&request, 0)
}

/// One partition's part of the response to `fetch`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetched {
    pub partition: usize,
    pub high_watermark: i64,
    /// The offset after its last whole batch, if it has one.
    pub next_offset: Option<i64>,
}

/// # Errors
/// `Failed` if a partition has an error.
pub fn fetched(response: &[u8]) -> Result<Vec<Fetched>, Failure> {
    let mut response = Reader(response);
    response.take(4 + 4 + 4)?; // correlation id, throttle time, topics
    response.string()?;
    let mut partitions = Vec::new();
    for _ in 0..response.length()? {
        let partition = response.length()?;
        let code = response.i16()?;
        if code != 0 {
            return Err(Failure::Failed(format!("Fetch from partition {partition} got error code {code}")));
        }
        let high_watermark = response.i64()?;
        response.i64()?; // last stable offset
        let aborts = response.length()?;
        response.take(16 * aborts)?;
        let bytes = response.length()?;
        let mut batches = Reader(response.take(bytes)?);
        let next_offset = std::iter::from_fn(|| offset_after_batch(&mut batches).ok()).last();
        partitions.push(Fetched { partition, high_watermark, next_offset });
    }
    Ok(partitions)
}

/// Fails at the end, which Kafka may put inside a batch.
fn offset_after_batch(batches: &mut Reader<'_>) -> Result<i64, Failure> {
    let base_offset = batches.i64()?;
    let bytes = batches.length()?;
    let mut batch = Reader(batches.take(bytes)?);
    batch.take(4 + 1 + 4 + 2)?; // leader epoch, magic, checksum, attributes
    Ok(base_offset + i64::from(batch.i32()?) + 1)
}

pub fn metadata(topic: &str) -> Bytes {
    let mut request = header(METADATA, METADATA_VERSION, 0);
    request.put_i32(1); // topics
    put_string(&mut request, topic);
    request.put_u8(0); // do not create it
    with_length(&request, 0)
}

/// The address of each broker that leads partitions, with their numbers, from the response to `metadata`.
///
/// # Errors
/// `Failed` unless the topic has this many partitions, each with a leader.
pub fn leaders(response: &[u8], partitions: usize) -> Result<BTreeMap<String, Vec<usize>>, Failure> {
    let mut response = Reader(response);
    response.take(4 + 4)?; // correlation id, throttle time
    let mut addresses = BTreeMap::new();
    for _ in 0..response.length()? {
        let id = response.i32()?;
        let host = response.string()?;
        addresses.insert(id, format!("{host}:{}", response.i32()?));
        response.string()?; // rack
    }
    response.string()?; // cluster id
    response.take(4 + 4)?; // controller, topics
    let code = response.i16()?;
    let topic = response.string()?;
    response.take(1)?; // is internal
    if code != 0 || response.length()? != partitions {
        return Err(Failure::Failed(format!("{topic} does not have {partitions} partitions; error code {code}")));
    }
    let mut leaders: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for _ in 0..partitions {
        response.i16()?; // error code
        let partition = response.length()?;
        let address = addresses.get(&response.i32()?).filter(|_| partition < partitions);
        let address = address.ok_or_else(|| Failure::Failed(format!("partition {partition} has no leader")))?;
        leaders.entry(address.clone()).or_default().push(partition);
        for _list in ["replicas", "in-sync replicas"] {
            let nodes = response.length()?;
            response.take(4 * nodes)?;
        }
    }
    Ok(leaders)
}

fn header(api: i16, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut header = Vec::new();
    header.put_i16(api);
    header.put_i16(version);
    header.put_i32(correlation_id);
    put_string(&mut header, CLIENT_ID);
    header
}

/// Prefixes the length of a request that has `more_bytes` after `head`.
fn with_length(head: &[u8], more_bytes: usize) -> Bytes {
    [&((head.len() + more_bytes) as u32).to_be_bytes(), head].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledgement_of_the_same_partition_is_a_success() {
        let response = |code: u8| [&b"\0\0\0\x07\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x07\0"[..], &[code]].concat();
        let request = |partition| Produce::new("t", partition, Bytes::new());
        assert!(request(7).check(&response(0)).is_ok());
        assert!(request(7).check(&response(6)).is_err(), "NOT_LEADER_OR_FOLLOWER");
        assert!(request(8).check(&response(0)).is_err(), "another partition");
        assert!(request(7).check(&response(0)[..12]).is_err(), "truncated");
    }
}
