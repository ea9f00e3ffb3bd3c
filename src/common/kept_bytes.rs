//! An arena for small, long-lived byte strings.
//!
//! A node keeps each Raft group's newest entries in memory until they are written to segments. With a thousand groups
//! that is a hundred thousand small buffers. Allocated separately, they would be interleaved across groups, and each
//! access would miss the cache. The arena stores one group's entries contiguously.

use bytes::{Bytes, BytesMut};

/// Bytes that share one piece of memory.
const PIECE_BYTES: usize = 4 << 10;
/// What is longer has its own.
const SHORT_BYTES_MAX: usize = PIECE_BYTES / 4;

/// Where the next bytes of one group go.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Room(BytesMut);

impl Room {
    /// Keeps what `write` appends to an empty buffer, `len` bytes, beside those that were kept before, `kept` bytes by
    /// now.
    pub fn keep(&mut self, len: usize, kept: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        if len > SHORT_BYTES_MAX {
            let mut own = BytesMut::with_capacity(len);
            write(&mut own);
            return own.freeze();
        }
        if self.0.capacity() < len {
            // As much as there is: most groups of a node at rest keep next to nothing.
            self.0 = BytesMut::with_capacity(kept.clamp(len, PIECE_BYTES));
        }
        write(&mut self.0);
        self.0.split().freeze()
    }

    /// Keeps a copy of short bytes, and long ones as they are.
    pub fn keep_copy(&mut self, bytes: Bytes, kept: usize) -> Bytes {
        match bytes.len() {
            0 | SHORT_BYTES_MAX.. => bytes,
            len => self.keep(len, kept, |room| room.extend_from_slice(&bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_bytes_share_a_piece_that_goes_with_the_last_of_them() {
        let (mut room, mut kept) = (Room::default(), Vec::new());
        let mut bytes = 0;
        for number in 0..200_u8 {
            kept.push(room.keep_copy(Bytes::from(vec![number; 100]), bytes));
            bytes += 100;
        }
        assert!((0..200_u8).zip(&kept).all(|(number, kept)| **kept == [number; 100]));
        let pieces = kept.windows(2).filter(|pair| pair[0].as_ptr_range().end != pair[1].as_ptr()).count();
        assert!(pieces <= 200 * 100 / PIECE_BYTES + 8, "{pieces} pieces; the first ones are smaller");
        let last = kept.split_off(199);
        assert!(!last[0].is_unique(), "what comes next goes beside it");
        drop((room, kept));
        assert!(last[0].is_unique());
    }

    #[test]
    fn long_bytes_are_kept_as_they_are_and_by_nobody_else() {
        let (mut room, long) = (Room::default(), Bytes::from(vec![7; SHORT_BYTES_MAX]));
        let at = long.as_ptr();
        let kept = room.keep_copy(long, 0);
        assert_eq!((kept.as_ptr(), kept.is_unique()), (at, true));
        let written = room.keep(SHORT_BYTES_MAX + 1, 0, |bytes| bytes.resize(SHORT_BYTES_MAX + 1, 7));
        assert!(written.is_unique());
    }
}
