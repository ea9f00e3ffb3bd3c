//! Encodes Kafka's record batches: magic 2, uncompressed, without a producer id.

use bytes::{BufMut, Bytes};
use std::time::{SystemTime, UNIX_EPOCH};

/// Reversed polynomials. A batch has a CRC-32C, and librdkafka partitions keys by CRC-32.
const CRC32C: u32 = 0x82f6_3b78;
const CRC32: u32 = 0xedb8_8320;
const MAGIC: u8 = 2;

type Key = [u8; 8];

/// One batch for each partition, with `records` copies of `value`. Without keys, all partitions share one buffer.
pub fn for_partitions(partitions: usize, records: usize, value: &[u8], keyed: bool) -> Vec<Bytes> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    if !keyed {
        return vec![batch(&vec![None; records], value, now_ms); partitions];
    }
    keys(partitions, records).iter().map(|keys| batch(keys, value, now_ms)).collect()
}

/// Keys from a counter, each in the partition that librdkafka would choose. An indexed topic rejects any other.
fn keys(partitions: usize, records: usize) -> Vec<Vec<Option<Key>>> {
    let mut keys = vec![Vec::new(); partitions];
    let mut missing = partitions * records;
    let mut counter = 0_u64;
    while missing > 0 {
        let key = counter.to_be_bytes();
        let of_partition = &mut keys[crc(CRC32, &key) as usize % partitions];
        if of_partition.len() < records {
            of_partition.push(Some(key));
            missing -= 1;
        }
        counter += 1;
    }
    keys
}

fn batch(keys: &[Option<Key>], value: &[u8], timestamp_ms: i64) -> Bytes {
    let mut checked = Vec::new();
    checked.put_i16(0); // attributes
    checked.put_i32(keys.len() as i32 - 1); // last offset delta
    checked.put_i64(timestamp_ms); // first
    checked.put_i64(timestamp_ms); // greatest
    checked.put_i64(-1); // producer id
    checked.put_i16(-1); // producer epoch
    checked.put_i32(-1); // first sequence
    checked.put_i32(keys.len() as i32);
    for (offset_delta, key) in keys.iter().enumerate() {
        put_field(&mut checked, Some(&record(offset_delta, key.as_ref(), value)));
    }
    let mut batch = Vec::new();
    batch.put_i64(0); // base offset
    batch.put_i32(4 + 1 + 4 + checked.len() as i32);
    batch.put_i32(-1); // leader epoch
    batch.put_u8(MAGIC);
    batch.put_u32(crc(CRC32C, &checked));
    batch.extend(checked);
    batch.into()
}

fn record(offset_delta: usize, key: Option<&Key>, value: &[u8]) -> Vec<u8> {
    let mut record = vec![0]; // attributes
    put_varint(&mut record, 0); // timestamp delta
    put_varint(&mut record, offset_delta as i64);
    put_field(&mut record, key.map(Key::as_slice));
    put_field(&mut record, Some(value));
    put_varint(&mut record, 0); // headers
    record
}

fn put_field(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(bytes.unwrap_or_default());
}

/// Kafka's varints are protobuf's signed ones.
fn put_varint(out: &mut Vec<u8>, number: i64) {
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

/// Bit by bit, which is fast enough before a measurement.
fn crc(polynomial: u32, bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * polynomial);
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksums_have_their_standard_check_values() {
        assert_eq!(crc(CRC32C, b"123456789"), 0xe306_9283);
        assert_eq!(crc(CRC32, b"123456789"), 0xcbf4_3926);
    }

    #[test]
    fn a_batch_has_a_header_of_61_bytes_and_then_its_records() {
        let batch = batch(&[None, Some(*b"12345678")], b"v", 0);
        assert_eq!(batch[8..12], (batch.len() as u32 - 12).to_be_bytes());
        assert_eq!(batch[17..21], crc(CRC32C, &batch[21..]).to_be_bytes());
        assert_eq!(&batch[61..], b"\x0e\0\0\0\x01\x02v\0\x1e\0\0\x02\x1012345678\x02v\0");
    }

    #[test]
    fn every_partition_gets_its_own_keys() {
        for (partition, keys) in keys(7, 20).iter().enumerate() {
            assert_eq!(keys.iter().flatten().filter(|key| crc(CRC32, *key) as usize % 7 == partition).count(), 20);
        }
    }
}
