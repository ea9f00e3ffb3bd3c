//! A split block Bloom filter, as in Parquet: all bits of a hash are in one block, so a test costs one cache miss.

use bytes::{Buf, BufMut};

const BLOCK_BITS: u64 = 256;
const BLOCK_LEN: usize = 32;
/// Spreads 32 bits of a hash over the 40 that select a block's bits.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

pub struct Filter {
    blocks: Vec<[u32; 8]>,
}

impl Filter {
    /// With 12 bits for each hash, about one in 200 others passes; with 32 bits, one in 30,000.
    #[must_use]
    pub fn new(hashes: u64, bits_each: u64) -> Filter {
        Filter { blocks: vec![[0; 8]; (hashes * bits_each).div_ceil(BLOCK_BITS).max(1) as usize] }
    }

    fn place(&self, hash: u64) -> (usize, [u32; 8]) {
        let block = ((hash >> 32) * self.blocks.len() as u64) >> 32;
        let mixed = (hash & 0xffff_ffff).wrapping_mul(MIXER);
        (block as usize, std::array::from_fn(|word| 1 << (mixed >> (24 + 5 * word) & 31)))
    }

    pub fn add(&mut self, hash: u64) {
        let (block, bits) = self.place(hash);
        self.blocks[block].iter_mut().zip(bits).for_each(|(word, bit)| *word |= bit);
    }

    #[must_use]
    pub fn may_contain(&self, hash: u64) -> bool {
        let (block, bits) = self.place(hash);
        self.blocks[block].iter().zip(bits).all(|(word, bit)| word & bit != 0)
    }

    pub(super) fn encode(&self, into: &mut impl BufMut) {
        self.blocks.iter().flatten().for_each(|word| into.put_u32_le(*word));
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Filter> {
        if bytes.is_empty() || !bytes.len().is_multiple_of(BLOCK_LEN) {
            return None;
        }
        let count = bytes.len() / BLOCK_LEN;
        Some(Filter { blocks: (0..count).map(|_| std::array::from_fn(|_| bytes.get_u32_le())).collect() })
    }
}
