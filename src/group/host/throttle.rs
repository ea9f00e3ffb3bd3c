//! Throttles the catch-up of new replicas, because clients' appends would queue behind it.
//!
//! - While no client appends, it runs at full speed.
//! - Otherwise it is guaranteed a fixed rate plus twice the volume of new appends, or a replica might never catch up.
//! - In every second tick it also gets what the disks and links have spare: a little more may be in flight, and each
//!   acknowledgement releases the next piece.
//! - An operator's limit overrides all three.
//!
//! Only segment reads for learners are throttled: voters that were down catch up without delay.

use super::{Common, Host, Hosted, Shell};
use crate::effects::Fetch;
use crate::jobs::{self, Owner};
use crate::machine::StateMachine;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_common::limits::SMALL_BYTES_MAX;
use raft::eraftpb::Entry;
use std::collections::VecDeque;

/// For how long appends count as going on behind the last one.
const BUSY_TICKS: u64 = 10;
/// Read at a time then, and one entry at least: what others sync waits behind each piece.
const PIECE_BYTES: u64 = 128 << 10;

#[derive(Default)]
pub(super) struct CatchUpThrottle {
    /// The tick of the last append of a client.
    busy_at: Option<u64>,
    /// Bytes of such since the last tick.
    appended: u64,
    /// Bytes of the guaranteed rate that may still be read in this tick.
    left: u64,
    /// Bytes of large entries that were read, and that later ticks pay for.
    owed: u64,
    /// The last read went beyond the guaranteed rate.
    was_spare: bool,
    /// Its size.
    last_bytes: u64,
    /// The operator's limit, in bytes for each tick.
    limit: Option<u64>,
    /// Bytes that were read under that limit, and that no tick has paid for yet.
    charged: u64,
    /// A read began in this tick, and its size is not known yet. Under a limit the next one waits, or all would start at once.
    is_reading: bool,
    waiting: VecDeque<(Owner, Fetch)>,
}

/// Tells the reads for a learner from those for a voter, on which commits may depend.
pub(super) struct Copying {
    voters_need: Vec<LogIndex>,
}

impl Copying {
    pub fn throttles(&self, fetch: Fetch) -> bool {
        matches!(fetch, Fetch::Entries { lo, .. } if !self.voters_need.contains(&lo))
    }
}

impl Common {
    /// Entries of clients go to the journal.
    pub(super) fn note_appended(&mut self, bytes: u64) {
        self.throttle.busy_at = Some(self.tick);
        self.throttle.appended += bytes;
    }

    /// These entries were read for a learner. One entry can be far more than a piece.
    pub(super) fn note_caught_up(&mut self, entries: &[Entry]) {
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        (self.throttle.last_bytes, self.throttle.is_reading) = (bytes, false);
        if self.is_busy() && !self.throttle.was_spare {
            self.throttle.owed += bytes.saturating_sub(PIECE_BYTES);
            self.throttle.pay();
        }
        if self.throttle.limit.is_some() {
            self.throttle.charged += bytes;
        }
    }

    /// What is to be read now for a new replica; `None` if it has to wait.
    pub(super) fn may_catch_up_now(&mut self, owner: Owner, fetch: Fetch) -> Option<Fetch> {
        if self.throttle.waiting.is_empty() && self.is_catch_up_due() {
            return Some(self.piece(fetch));
        }
        self.throttle.waiting.push_back((owner, fetch));
        None
    }

    fn is_busy(&self) -> bool {
        self.throttle.busy_at.is_some_and(|at| self.tick - at <= BUSY_TICKS)
    }

    fn is_catch_up_due(&self) -> bool {
        self.throttle.is_within_limit() && (!self.is_busy() || self.throttle.left > 0)
    }

    fn piece(&mut self, fetch: Fetch) -> Fetch {
        match fetch {
            Fetch::Entries { number, lo, hi, bytes_max } if self.is_busy() || self.throttle.limit.is_some() => {
                let bytes_max = bytes_max.min(PIECE_BYTES);
                (self.throttle.was_spare, self.throttle.is_reading) = (self.throttle.left == 0, true);
                self.throttle.left = self.throttle.left.saturating_sub(bytes_max);
                Fetch::Entries { number, lo, hi, bytes_max }
            }
            fetch => fetch,
        }
    }
}

impl CatchUpThrottle {
    fn pay(&mut self) {
        let paid = self.owed.min(self.left);
        (self.left, self.owed) = (self.left - paid, self.owed - paid);
    }

    fn is_within_limit(&self) -> bool {
        self.limit.is_none_or(|limit| self.charged < limit && !self.is_reading)
    }
}

impl<S: StateMachine> Hosted<S> {
    /// Whether this replica is no newcomer itself.
    pub(super) fn votes(&self) -> bool {
        self.replica.conf_state().voters.contains(&self.id.0)
    }

    /// `None` unless this Raft group has a new replica. The catalog is small, and every change waits for it.
    pub(super) fn copying(&self) -> Option<Copying> {
        let (members, progress) = (self.replica.conf_state(), self.replica.raw_node.raft.prs());
        let voters = members.voters.iter().chain(&members.voters_outgoing).filter_map(|id| progress.get(*id));
        (is_for_clients(self.group) && !members.learners.is_empty())
            .then(|| Copying { voters_need: voters.map(|voter| LogIndex(voter.next_idx)).collect() })
    }

    fn appends_in_flight_to_learners(&self) -> usize {
        let (learners, progress) = (&self.replica.conf_state().learners, self.replica.raw_node.raft.prs());
        learners.iter().filter_map(|id| progress.get(*id)).map(|learner| learner.ins.count()).sum()
    }
}

impl<S: StateMachine> Host<S> {
    /// Limits the bytes that are read for new replicas in a second.
    pub fn set_copy_limit(&mut self, bytes_per_second: Option<u64>) {
        let tick_ms = self.node.options.replica.tick_ms;
        self.node.throttle.limit = bytes_per_second.map(|limit| limit.saturating_mul(tick_ms).div_ceil(1_000).max(1));
    }

    /// Whether new replicas need a share of that limit.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.node.throttle.charged > 0 || !self.node.throttle.waiting.is_empty()
    }

    /// Renews the allowance for new replicas. To be called in each tick.
    pub fn feed(&mut self, shell: &mut impl Shell<Machine = S>) {
        let throttle = &mut self.node.throttle;
        throttle.left = self.node.options.catch_up_tick_bytes + 2 * std::mem::take(&mut throttle.appended);
        throttle.pay();
        throttle.is_reading = false;
        throttle.charged = throttle.limit.map_or(0, |limit| throttle.charged.saturating_sub(limit));
        self.release_catch_up(shell);
    }

    /// Starts the reads for new replicas that need not wait any more.
    pub(super) fn release_catch_up(&mut self, shell: &mut impl Shell<Machine = S>) {
        while !self.node.throttle.waiting.is_empty() && (self.node.is_catch_up_due() || self.has_spare_capacity()) {
            let Some((owner, fetch)) = self.node.throttle.waiting.pop_front() else { break };
            let fetch = self.node.piece(fetch);
            if let Some(hosted) = self.groups.get(&owner.group).filter(|hosted| hosted.id == owner.replica) {
                shell.run(jobs::fetch(owner, &hosted.segments, fetch));
            }
        }
    }

    fn has_spare_capacity(&self) -> bool {
        let throttle = &self.node.throttle;
        let waiting = throttle.waiting.iter().filter_map(|(owner, _)| self.groups.get(&owner.group));
        let in_flight = || waiting.map(|hosted| hosted.appends_in_flight_to_learners() as u64).sum::<u64>();
        self.node.tick % 2 == 1
            && throttle.is_within_limit()
            && throttle.last_bytes <= SMALL_BYTES_MAX as u64
            && in_flight() * throttle.last_bytes < self.node.options.catch_up_spare_bytes
    }
}

/// Whether a group's appends are clients': the catalog's are few, and wait for nobody.
pub(super) fn is_for_clients(group: GroupId) -> bool {
    group != GroupId::CATALOG
}
