//! What a bank shows once no transaction is open: at the end of a run, or after a restore.

use super::super::clients::Shared;
use super::book::{Book, Leg, Transfer};
use super::{home_of, COMPACTED};
use crate::faults::FaultClass;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Statement {
    /// The start offset of each log.
    pub starts: Vec<u64>,
    /// The numbers of the committed legs.
    pub legs: BTreeSet<u64>,
    /// The committed offset of each teller that has one.
    pub offsets: BTreeMap<u32, u64>,
}

/// After a clock jump, a consumer group may be evicted as unused.
pub fn may_forget_offsets(shared: &Shared) -> bool {
    shared.options.has(FaultClass::ClockStep)
}

impl Statement {
    /// Each transfer is whole or absent. Those that were acknowledged by `owed_us`, even at that instant, are whole.
    pub fn check(&self, shared: &Shared, owed_us: u64) -> Result<(), String> {
        let owed_us = owed_us.max(self.last_trim_us(shared));
        let book = &shared.stage.lock().bank;
        self.check_none_aborted(book)?;
        for transfer in book.transfers.values() {
            let (offset, found) = (transfer.pending.map(|it| it.0), self.offsets.get(&transfer.teller).copied());
            let is_owed = transfer.committed_us.is_some_and(|us| us <= owed_us);
            if !(is_owed || self.shows(transfer) || (offset.is_some() && offset == found)) {
                continue;
            }
            if let Some(leg) = transfer.legs.iter().find(|leg| !self.accounts_for(book, leg)) {
                return Err(format!("lacks leg {} of {transfer:?}", leg.number));
            }
            if found < offset && (found.is_some() || !may_forget_offsets(shared)) {
                return Err(format!("has the committed offset {found:?} despite {transfer:?}"));
            }
        }
        Ok(())
    }

    /// A consumer trims what it has committed, so a restore that keeps the trim owes the commits before it.
    fn last_trim_us(&self, shared: &Shared) -> u64 {
        let trims = &shared.stage.lock().history.trims;
        let trimmed = self.offsets.keys().map(|teller| home_of(*teller)).filter(|at| self.starts[*at] > 0);
        let cause =
            |at: usize| trims.iter().find(|it| it.partition == shared.bank[at].key && it.offset >= self.starts[at]);
        trimmed.filter_map(cause).map(|trim| trim.invoked_us).max().unwrap_or_default()
    }

    /// This applies even after an unsafe recovery.
    pub fn check_none_aborted(&self, book: &Book) -> Result<(), String> {
        let aborted = book.transfers.values().find(|transfer| !transfer.may_commit && self.shows(transfer));
        aborted.map_or(Ok(()), |transfer| Err(format!("shows {transfer:?}")))
    }

    fn shows(&self, transfer: &Transfer) -> bool {
        transfer.legs.iter().any(|leg| self.legs.contains(&leg.number))
    }

    /// Whether a leg is there, trimmed or replaced.
    pub fn accounts_for(&self, book: &Book, leg: &Leg) -> bool {
        let replaces = |later: &Leg| {
            (later.log, later.account) == (leg.log, leg.account)
                && later.offset > leg.offset
                && self.legs.contains(&later.number)
        };
        self.legs.contains(&leg.number)
            || leg.offset.is_some_and(|offset| offset < self.starts[leg.log])
            || (leg.log == COMPACTED && book.transfers.values().flat_map(|it| &it.legs).any(replaces))
    }
}
