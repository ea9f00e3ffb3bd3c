//! The transactions in a partition's snapshot. Each list is ascending.
//!
//! ```text
//! open u32 x   { producer u64 | number u64 | epoch u16 | began u64 | first offset + 1 u64, or 0 }
//! ended u32 x  { producer u64 | number u64 | epoch u16 | time u64 }
//! pages u32 x  { index u64 | first offset u64 | last marker's offset u64 }
//! aborts u32 x { producer u64 | first offset u64 | marker's offset u64 }
//! interruptions u32 x { stable offset u64 | tail u64 }
//! ```

use super::command::{put_aborts, put_name, read_aborts, read_name, ABORT_LEN};
use super::{AbortPage, Ended, OpenTransaction, Transactions, ENDED_MAX, INTERRUPTED_MAX};
use crate::codec::{ensure, push_ascending, put_numbers, DecodeError, Reader};
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use balsa_common::limits::{ABORTS_MAX, ABORT_PAGES_MAX, OPEN_TRANSACTIONS_MAX};
use bytes::{BufMut, BytesMut};

const ENDED_LEN: usize = 8 + 8 + 2 + 8;
const OPEN_LEN: usize = ENDED_LEN + 8;
const INTERRUPTED_LEN: usize = 2 * 8;
const PAGE_LEN: usize = 3 * 8;
pub(crate) const LEN_MAX: usize =
    len(OPEN_TRANSACTIONS_MAX, ENDED_MAX, ABORT_PAGES_MAX, ABORTS_MAX) + INTERRUPTED_MAX * INTERRUPTED_LEN;

const fn len(open: usize, ended: usize, pages: usize, aborts: usize) -> usize {
    5 * 4 + open * OPEN_LEN + ended * ENDED_LEN + pages * PAGE_LEN + aborts * ABORT_LEN
}

impl Transactions {
    pub(crate) fn snapshot_bytes(&self) -> usize {
        len(self.open.len(), self.ended.len(), self.pages.len(), self.aborts.len())
            + self.interrupted.len() * INTERRUPTED_LEN
    }

    pub(crate) fn encode(&self, into: &mut BytesMut) {
        into.put_u32_le(self.open.len() as u32);
        for (producer, open) in self.open.iter() {
            put_name(into, *producer, open.number, open.epoch);
            put_numbers(into, [open.began.0, open.first.map_or(0, |first| first.0 + 1)]);
        }
        into.put_u32_le(self.ended.len() as u32);
        for (producer, ended) in self.ended.iter() {
            put_name(into, *producer, ended.number, ended.epoch);
            into.put_u64_le(ended.time.0);
        }
        into.put_u32_le(self.pages.len() as u32);
        self.pages.values().for_each(|page| put_numbers(into, [page.index.0, page.first.0, page.last_marker.0]));
        put_aborts(into, self.aborts.len(), self.aborts.values());
        into.put_u32_le(self.interrupted.len() as u32);
        self.interrupted.iter().for_each(|(stable, tail)| put_numbers(into, [stable.0, tail.0]));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>, tail: Offset) -> Result<Transactions, DecodeError> {
        let mut state = Transactions::default();
        let in_log = |first: Offset, last: Offset| {
            ensure(first <= last && last < tail, || {
                format!("a transaction spans offsets {first} to {last}; the log ends at {tail}")
            })
        };
        for _ in 0..reader.count("open transactions", OPEN_TRANSACTIONS_MAX, OPEN_LEN)? {
            let ((producer, number, epoch), began) = (read_name(reader)?, TimestampMs(reader.u64("time")?));
            let first = reader.u64("first offset")?.checked_sub(1).map(Offset);
            first.map_or(Ok(()), |first| in_log(first, first))?;
            push_ascending(&mut state.open, producer, OpenTransaction { epoch, number, first, began })?;
        }
        for _ in 0..reader.count("ended transactions", ENDED_MAX, ENDED_LEN)? {
            let ((producer, number, epoch), time) = (read_name(reader)?, TimestampMs(reader.u64("time")?));
            push_ascending(&mut state.ended, producer, Ended { epoch, number, time })?;
        }
        for _ in 0..reader.count("pages of aborts", ABORT_PAGES_MAX, PAGE_LEN)? {
            let (index, first) = (LogIndex(reader.u64("index")?), Offset(reader.u64("first offset")?));
            let last_marker = Offset(reader.u64("marker's offset")?);
            in_log(first, last_marker)?;
            push_ascending(&mut state.pages, last_marker, AbortPage { index, first, last_marker })?;
        }
        for abort in read_aborts(reader)? {
            in_log(abort.first, abort.marker)?;
            push_ascending(&mut state.aborts, abort.marker, abort)?;
        }
        for _ in 0..reader.count("interruptions", INTERRUPTED_MAX, INTERRUPTED_LEN)? {
            state.interrupted.push((Offset(reader.u64("stable offset")?), Offset(reader.u64("tail")?)));
        }
        state.find_first_unstable();
        Ok(state)
    }
}
