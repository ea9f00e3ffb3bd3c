//! Every transfer that a teller began. Responses, markers and committed offsets are witnesses of its outcome, and must agree.

use super::super::clients::Log;
use super::super::stage::now_us;
use std::collections::{BTreeMap, BTreeSet};

/// One record of a transfer.
#[derive(Clone, Copy, Debug)]
pub struct Leg {
    /// Its timestamp, which no other record has.
    pub number: u64,
    /// A place among the bank's logs.
    pub log: usize,
    pub account: u8,
    /// Known once it is acknowledged.
    pub offset: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct Transfer {
    pub teller: u32,
    pub legs: Vec<Leg>,
    /// The consumer offset that it commits, and when the coordinator acknowledged that as pending.
    pub pending: Option<(u64, u64)>,
    /// The teller has asked for the commit. Invariant: all its other requests were acknowledged before.
    pub may_commit: bool,
    /// When the commit was acknowledged.
    pub committed_us: Option<u64>,
    /// Whether it is committed, and the first witness.
    outcome: Option<(bool, &'static str)>,
}

#[derive(Default)]
pub struct Book {
    /// Empty if the run has no bank.
    pub logs: Vec<Log>,
    /// By the number of the first leg.
    pub transfers: BTreeMap<u64, Transfer>,
}

impl Transfer {
    pub fn new(teller: u32, legs: Vec<Leg>) -> Transfer {
        Transfer { teller, legs, ..Transfer::default() }
    }

    pub fn witness(&mut self, is_committed: bool, witness: &'static str) -> Result<(), String> {
        let (known, _) = *self.outcome.get_or_insert((is_committed, witness));
        if known != is_committed || (is_committed && !self.may_commit) {
            let outcome = if is_committed { "committed" } else { "aborted" };
            return Err(format!("according to {witness}, this is {outcome}: {self:?}"));
        }
        Ok(())
    }

    pub fn acknowledge(&mut self, is_committed: bool) -> Result<(), String> {
        self.committed_us = is_committed.then(now_us);
        self.witness(is_committed, "the response")
    }
}

impl Book {
    /// The transfer that has a leg with this number.
    pub fn transfer(&mut self, leg: u64) -> &mut Transfer {
        self.transfers.range_mut(..=leg).next_back().expect("only tellers append to the bank").1
    }

    pub fn tellers(&self) -> BTreeSet<u32> {
        self.transfers.values().map(|transfer| transfer.teller).collect()
    }

    /// A stable offset belongs to a committed transfer. No later one that was already pending may ever commit.
    pub fn witness_offset(&mut self, teller: u32, found: Option<u64>, asked_us: u64) -> Result<(), String> {
        let mut is_known = found.is_none();
        for transfer in self.transfers.values_mut().filter(|transfer| transfer.teller == teller) {
            let Some((offset, pending_us)) = transfer.pending else { continue };
            if Some(offset) == found {
                is_known = true;
                transfer.witness(true, "the stable offset")?;
            } else if Some(offset) > found && pending_us < asked_us {
                transfer.witness(false, "an earlier stable offset")?;
            }
        }
        is_known.then_some(()).ok_or_else(|| format!("teller {teller} is at {found:?}, which it never committed"))
    }
}
