//! Random choices, derived from the run's seed.

use balsa_common::random::Random;

/// A generator. Forks of it draw independently, so that a draw more in one place does not change another.
#[derive(Clone)]
pub struct Chance(Random);

impl Chance {
    pub fn new(seed: u64) -> Chance {
        Chance(Random::new(seed.wrapping_mul(0xd134_2543_de82_ef95) ^ 0x5851_f42d_4c95_7f2d))
    }

    pub fn fork(&mut self, purpose: u64) -> Chance {
        Chance::new(self.next() ^ purpose)
    }

    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// Below `bound`, which is not zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    pub fn within(&mut self, range: std::ops::Range<u64>) -> u64 {
        range.start + self.below((range.end - range.start).max(1))
    }

    /// True in `wanted` of `out_of` cases.
    pub fn ratio(&mut self, wanted: u64, out_of: u64) -> bool {
        self.below(out_of) < wanted
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.below(from.len() as u64) as usize])
    }
}
