//! Decides when leases expire. It is no part of the replicated state: the leader of the keys has one for each of its terms.
//!
//! Time is counted in ticks from when the leader saw a lease's last renewal. A stalled node counts no ticks, so a stall
//! can lengthen a lease but never shorten it. A new leader gives every lease its full TTL again.

use super::command::{KeysCommand, LEASES_EXPIRED_MAX};
use super::store::Keys;
use crate::stepped::SteppedState;
use balsa_common::ids::Term;
use std::collections::{BTreeMap, BTreeSet};

/// Leases that are gone and still counted, beside as many as there are.
const GONE_MAX: usize = 1_024;

/// A tick costs what has changed and what ends, however many leases there are.
pub struct LeaseTimer {
    term: Term,
    tick_ms: u64,
    tick: u64,
    /// The keys' steps at the last look: a lease of a later one was granted or renewed since.
    seen: u64,
    /// By lease: its last renewal that was seen, and the tick at which it ends after that. Those that are gone stay a
    /// while.
    renewals: BTreeMap<i64, (u64, u64)>,
    /// The same by tick.
    ends: BTreeSet<(u64, i64)>,
}

impl LeaseTimer {
    #[must_use]
    pub fn new(term: Term, tick_ms: u64) -> LeaseTimer {
        LeaseTimer { term, tick_ms, tick: 0, seen: 0, renewals: BTreeMap::new(), ends: BTreeSet::new() }
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Counts a tick, and returns the commands to propose now.
    pub fn due(&mut self, keys: &Keys) -> Vec<KeysCommand> {
        self.tick += 1;
        self.note_renewals(keys);
        let mut over = Vec::new();
        while let Some((_, id)) = self.ends.first().copied().filter(|(at, _)| *at <= self.tick) {
            self.ends.pop_first();
            let ended = self.renewals.remove(&id).map(|(renewal, _)| renewal);
            let ended = ended.filter(|renewal| keys.lease(id).is_some_and(|lease| lease.renewal == *renewal));
            over.extend(ended.map(|renewal| (id, renewal)));
        }
        // Until they are gone they are ended again at each tick.
        over.iter().for_each(|(id, renewal)| self.ends_at(*id, *renewal, self.tick + 1));
        let mut commands = Vec::new();
        // A command of this term tells the log when it began.
        let begins = self.tick == 1 && !self.renewals.is_empty();
        if begins || !over.is_empty() {
            let mut parts: Vec<_> = over.chunks(LEASES_EXPIRED_MAX).map(<[_]>::to_vec).collect();
            parts.resize(parts.len().max(1), Vec::new());
            commands.extend(parts.into_iter().map(|leases| KeysCommand::ExpireLeases { term: self.term, leases }));
        }
        commands
    }

    /// Counts the full time of whatever was granted or renewed since the last look.
    fn note_renewals(&mut self, keys: &Keys) {
        for (id, lease) in keys.renewed_after(self.seen) {
            let ticks = (lease.seconds.max(0) as u64).saturating_mul(1_000) / self.tick_ms;
            self.ends_at(id, lease.renewal, self.tick + 1 + ticks);
        }
        self.seen = keys.steps();
        if self.renewals.len() > 2 * keys.leases().len() + GONE_MAX {
            self.renewals.retain(|id, _| keys.lease(*id).is_some());
            self.ends.retain(|(_, id)| self.renewals.contains_key(id));
        }
    }

    fn ends_at(&mut self, id: i64, renewal: u64, tick: u64) {
        if let Some((_, before)) = self.renewals.insert(id, (renewal, tick)) {
            self.ends.remove(&(before, id));
        }
        self.ends.insert((tick, id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::KeysMachine;
    use balsa_common::ids::{LogIndex, TimestampMs};
    use balsa_group::machine::{EntryStamp, StateMachine};

    const STAMP: EntryStamp = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(1) };

    #[test]
    fn leases_that_are_gone_are_forgotten_before_their_time() {
        let (mut machine, mut leases) = (KeysMachine::default(), LeaseTimer::new(Term(1), 100));
        for id in 1..=3 * GONE_MAX as i64 {
            machine.apply(STAMP, &KeysCommand::GrantLease { id, seconds: 3_600 }.encode());
            leases.due(&machine.view());
            machine.apply(STAMP, &KeysCommand::RevokeLease { id }.encode());
        }
        assert!(leases.renewals.len() <= GONE_MAX + 2 && leases.ends.len() == leases.renewals.len());
    }

    #[test]
    fn a_lease_still_ends_after_those_that_are_gone_were_forgotten() {
        let (mut machine, mut leases) = (KeysMachine::default(), LeaseTimer::new(Term(1), 100));
        let ids = 0..=2 * GONE_MAX as i64;
        ids.clone().for_each(|id| drop(machine.apply(STAMP, &KeysCommand::GrantLease { id, seconds: 2 }.encode())));
        leases.due(&machine.view());
        ids.skip(1).for_each(|id| drop(machine.apply(STAMP, &KeysCommand::RevokeLease { id }.encode())));
        let ended = (0..100).flat_map(|_| leases.due(&machine.view())).next();
        assert_eq!(ended, Some(KeysCommand::ExpireLeases { term: Term(1), leases: vec![(0, 1)] }));
    }
}
