//! The part of an event id after `~`: a fingerprint of the topic history that the id's offsets refer to.

use std::fmt;

/// As in `5c1f09ab`, or `5c1f09ab.2.90e3b7a1` with hashes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Mark {
    /// See [`Partitions::mark`](super::partition::Partitions::mark).
    pub topic: String,
    pub hashes: Option<Hashes>,
}

/// The hash chains at the records before the offsets, added up so that an id stays short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Hashes {
    /// How many partitions still have that record.
    count: usize,
    sum: u32,
}

impl Hashes {
    pub fn of(hashes: impl Iterator<Item = Option<u64>>) -> Hashes {
        let add =
            |so_far: Hashes, hash: u64| Hashes { count: so_far.count + 1, sum: so_far.sum.wrapping_add(hash as u32) };
        hashes.flatten().fold(Hashes { count: 0, sum: 0 }, add)
    }

    /// Whether they prove different records. Once one of the records is trimmed or compacted, the sums prove nothing.
    pub fn contradicts(self, other: Hashes) -> bool {
        self.count == other.count && self.sum != other.sum
    }
}

impl Mark {
    /// Text that is no mark matches no topic.
    pub fn parse(text: &str) -> Mark {
        let with_hashes = || {
            let (topic, hashes) = text.split_once('.')?;
            let (count, sum) = hashes.split_once('.')?;
            let hashes = Hashes { count: count.parse().ok()?, sum: u32::from_str_radix(sum, 16).ok()? };
            Some(Mark { topic: topic.to_owned(), hashes: Some(hashes) })
        };
        with_hashes().unwrap_or_else(|| Mark { topic: text.to_owned(), hashes: None })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hashes {
            Some(Hashes { count: count @ 1.., sum }) => write!(f, "{}.{count}.{sum:08x}", self.topic),
            _ => f.write_str(&self.topic),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::random::Random;

    #[test]
    fn a_mark_is_read_from_its_text_and_other_text_names_no_topic() {
        let mut random = Random::new(1);
        for count in 1..100 {
            let hashes = Some(Hashes::of((0..count).map(|_| Some(random.draw()))));
            let mark = Mark { topic: format!("{:08x}", random.draw() as u32), hashes };
            assert_eq!(Mark::parse(&mark.to_string()), mark);
        }
        for text in ["5c1f09ab", "5c1f09ab.", "5c1f09ab.2", "5c1f09ab.x.1", "5c1f09ab.1.123456789"] {
            assert_eq!(Mark::parse(text), Mark { topic: text.to_owned(), hashes: None });
        }
    }

    #[test]
    fn only_hashes_of_the_same_partitions_contradict_each_other() {
        let read = Hashes::of([Some(1), None, Some(2)].into_iter());
        let contradicts = |now: [Option<u64>; 3]| read.contradicts(Hashes::of(now.into_iter()));
        assert!(contradicts([Some(1), None, Some(3)]));
        assert!(!contradicts([Some(1), None, Some(2)]) && !contradicts([None, None, Some(2)]));
    }
}
