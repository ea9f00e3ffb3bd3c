//! The form in which the journal stores an entry that is partly [in its segment](super::in_place). Pure.
//!
//! It is an `Entry` of type [`ENTRY_IN_PLACE`], so that checkpoints and replay handle it like any other. Its data is:
//!
//! ```text
//! | bytes in place, u32 | their CRC-32C, u32 | position of the data in the segment, u64 | ranges, u32 | path length, u32 |
//! | ranges x { start in the data, u32 | end, u32 } | path, from the data directory | the data outside of the ranges |
//! ```

use super::format::ENTRY_IN_PLACE;
use balsa_common::limits::ENTRY_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::Entry;
use std::ops::Range;

const FIXED_LEN: usize = 24;
const RANGE_LEN: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Reference {
    /// Of the segment, relative to the data directory.
    pub path: String,
    /// Where the entry's data begins in the segment.
    pub position: u64,
    /// The parts of the data that are in place. Invariant: ascending, disjoint, and at least one.
    ranges: Vec<Range<usize>>,
    checksum: u32,
    /// The other parts, concatenated.
    rest: Bytes,
}

pub(super) fn is_reference(entry: &Entry) -> bool {
    entry.entry_type == i32::from(ENTRY_IN_PLACE)
}

/// How much of an entry's data is only in its segment.
pub(super) fn bytes_in_place(entry: &Entry) -> u64 {
    match entry.data.first_chunk() {
        Some(bytes) if is_reference(entry) => u32::from_le_bytes(*bytes).into(),
        _ => 0,
    }
}

impl Reference {
    pub fn new(data: &[u8], path: &str, position: u64, ranges: &[Range<usize>]) -> Reference {
        let mut rest = BytesMut::with_capacity(data.len() - total_len(ranges));
        let mut checksum = 0;
        let mut at = 0;
        for range in ranges {
            rest.put_slice(&data[at..range.start]);
            checksum = crc32c::crc32c_append(checksum, &data[range.clone()]);
            at = range.end;
        }
        rest.put_slice(&data[at..]);
        Reference { path: path.to_owned(), position, ranges: ranges.to_vec(), checksum, rest: rest.freeze() }
    }

    pub fn encode(&self) -> Bytes {
        let len = FIXED_LEN + self.ranges.len() * RANGE_LEN + self.path.len() + self.rest.len();
        let mut bytes = BytesMut::with_capacity(len);
        bytes.put_u32_le(total_len(&self.ranges) as u32);
        bytes.put_u32_le(self.checksum);
        bytes.put_u64_le(self.position);
        bytes.put_u32_le(self.ranges.len() as u32);
        bytes.put_u32_le(self.path.len() as u32);
        for range in &self.ranges {
            bytes.put_u32_le(range.start as u32);
            bytes.put_u32_le(range.end as u32);
        }
        bytes.put_slice(self.path.as_bytes());
        bytes.put_slice(&self.rest);
        bytes.freeze()
    }

    /// `None` if the bytes are no valid reference.
    pub fn decode(bytes: &Bytes) -> Option<Reference> {
        let (mut fixed, after) = bytes.split_at_checked(FIXED_LEN)?;
        let in_place = fixed.get_u32_le() as usize;
        let checksum = fixed.get_u32_le();
        let position = fixed.get_u64_le();
        let (ranges, after) = after.split_at_checked((fixed.get_u32_le() as usize).checked_mul(RANGE_LEN)?)?;
        let (path, rest) = after.split_at_checked(fixed.get_u32_le() as usize)?;
        let range = |mut bytes: &[u8]| bytes.get_u32_le() as usize..bytes.get_u32_le() as usize;
        let ranges = Vec::from_iter(ranges.chunks_exact(RANGE_LEN).map(range));
        let data_len = in_place + rest.len();
        let is_valid = ranges.iter().flat_map(|range| [range.start, range.end]).is_sorted()
            && ranges.last()?.end <= data_len
            && total_len(&ranges) == in_place
            && data_len <= ENTRY_BYTES_MAX
            && position <= i64::MAX as u64;
        let path = std::str::from_utf8(path).ok()?.to_owned();
        is_valid.then(|| Reference { path, position, ranges, checksum, rest: bytes.slice_ref(rest) })
    }

    /// The length of the entry's data.
    pub fn data_len(&self) -> usize {
        total_len(&self.ranges) + self.rest.len()
    }

    /// The entry's data, given what the segment has from [`Reference::position`] on. `None` if that is short or damaged.
    pub fn resolve(&self, stored: &[u8]) -> Option<Bytes> {
        let mut data = BytesMut::with_capacity(self.data_len());
        let mut rest = &self.rest[..];
        let mut checksum = 0;
        for range in &self.ranges {
            let in_place = stored.get(range.clone())?;
            checksum = crc32c::crc32c_append(checksum, in_place);
            data.put_slice(rest.split_off(..range.start - data.len())?);
            data.put_slice(in_place);
        }
        data.put_slice(rest);
        (checksum == self.checksum).then(|| data.freeze())
    }
}

fn total_len(ranges: &[Range<usize>]) -> usize {
    ranges.iter().map(Range::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    #[test]
    fn a_reference_has_the_bytes_that_its_drawing_shows() {
        let expected = [
            &b"\x09\0\0\0\x83\x92\x06\xe3\x00\x10\0\0\0\0\0\0\x02\0\0\0\x05\0\0\0"[..],
            b"\x01\0\0\0\x05\0\0\0\x06\0\0\0\x0b\0\0\0",
            b"a.seg<->",
        ];
        assert_eq!(Reference::new(b"<1234-56789>", "a.seg", 4_096, &[1..5, 6..11]).encode(), expected.concat());
    }

    #[test]
    fn only_the_bytes_in_place_are_taken_from_the_segment_and_all_of_them_are_checked() {
        for seed in 0..2_000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let data = Vec::from_iter((0..rng.gen_range(1..200)).map(|_| rng.gen::<u8>()));
            let mut edges = Vec::from_iter((0..2 * rng.gen_range(1..4)).map(|_| rng.gen_range(0..=data.len())));
            edges.sort_unstable();
            let ranges = Vec::from_iter(edges.chunks(2).map(|edges| edges[0]..edges[1]));
            let encoded = Reference::new(&data, "groups/7/2.seg", rng.gen::<u32>().into(), &ranges).encode();
            let reference = Reference::decode(&encoded).expect("it was just encoded");

            let (mut stored, flipped) = (data.clone(), rng.gen_range(0..data.len()));
            stored[flipped] ^= 1;
            let is_in_place = ranges.iter().any(|range| range.contains(&flipped));
            assert_eq!(reference.resolve(&stored), (!is_in_place).then(|| data.clone().into()), "seed {seed}");

            let mut spoiled = encoded.to_vec();
            spoiled[rng.gen_range(0..FIXED_LEN + RANGE_LEN)] = rng.gen();
            spoiled.truncate(rng.gen_range(0..2 * encoded.len()));
            if let Some(reference) = Reference::decode(&spoiled.into()) {
                assert!(reference.resolve(&data).is_none_or(|it| it.len() == reference.data_len()), "seed {seed}");
            }
        }
    }
}
