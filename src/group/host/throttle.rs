//! Throttles the catch-up of new replicas. It runs at full speed while the disk is otherwise idle, and at a limited
//! rate while clients append, because their appends would queue behind it.
//!
//! Twice the volume of new appends is added to that rate; otherwise a replica would never catch up. Only segment reads
//! for groups with learners are throttled: voters that were down catch up without delay.

use super::{Common, Host, Hosted, Shell};
use crate::effects::Fetch;
use crate::jobs::{self, Owner};
use crate::machine::StateMachine;
use balsa_common::ids::GroupId;
use balsa_common::limits::SMALL_BYTES_MAX;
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
    /// Bytes that may still be read in this tick.
    left: u64,
    /// Bytes of large entries that were read, and that later ticks pay for.
    owed: u64,
    waiting: VecDeque<(Owner, Fetch)>,
}

impl Common {
    /// Entries of clients go to the journal.
    pub(super) fn note_appended(&mut self, bytes: u64) {
        self.throttle.busy_at = Some(self.tick);
        self.throttle.appended += bytes;
    }

    /// An entry was read for a group with a learner. A large one is far more than the piece that was allowed.
    pub(super) fn note_caught_up(&mut self, entry_bytes: usize) {
        if entry_bytes > SMALL_BYTES_MAX && self.is_busy() {
            self.throttle.owed += (entry_bytes as u64).saturating_sub(std::mem::take(&mut self.throttle.left));
        }
    }

    /// What is to be read now for a replica that comes; `None` if it has to wait.
    pub(super) fn may_catch_up_now(&mut self, owner: Owner, fetch: Fetch) -> Option<Fetch> {
        if !self.is_busy() {
            return Some(fetch);
        }
        if self.throttle.waiting.is_empty() && self.throttle.left > 0 {
            return Some(self.throttle.piece(fetch));
        }
        self.throttle.waiting.push_back((owner, fetch));
        None
    }

    fn is_busy(&self) -> bool {
        self.throttle.busy_at.is_some_and(|at| self.tick - at <= BUSY_TICKS)
    }
}

impl CatchUpThrottle {
    fn piece(&mut self, fetch: Fetch) -> Fetch {
        let Fetch::Entries { number, lo, hi, bytes_max } = fetch else { return fetch };
        let bytes_max = bytes_max.min(PIECE_BYTES);
        self.left = self.left.saturating_sub(bytes_max);
        Fetch::Entries { number, lo, hi, bytes_max }
    }
}

impl<S: StateMachine> Hosted<S> {
    /// Whether this replica is no newcomer itself.
    pub(super) fn votes(&self) -> bool {
        self.replica.conf_state().voters.contains(&self.id.0)
    }

    /// Whether a replica of this group has yet to get its vote, or is to have none.
    pub(super) fn has_learners(&self) -> bool {
        !self.replica.conf_state().learners.is_empty()
    }
}

impl<S: StateMachine> Host<S> {
    /// Reads for replicas that come what this tick has room for. To be called in each tick.
    pub fn feed(&mut self, shell: &mut impl Shell<Machine = S>) {
        let is_busy = self.node.is_busy();
        let throttle = &mut self.node.throttle;
        throttle.left = self.node.options.catch_up_tick_bytes + 2 * std::mem::take(&mut throttle.appended);
        let paid = throttle.owed.min(throttle.left);
        (throttle.left, throttle.owed) = (throttle.left - paid, throttle.owed - paid);
        while !is_busy || throttle.left > 0 {
            let Some((owner, fetch)) = throttle.waiting.pop_front() else { break };
            let fetch = if is_busy { throttle.piece(fetch) } else { fetch };
            if let Some(hosted) = self.groups.get(&owner.group).filter(|hosted| hosted.id == owner.replica) {
                shell.run(jobs::fetch(owner, &hosted.segments, fetch));
            }
        }
    }
}

/// Whether a group's appends are clients': the catalog's are few, and wait for nobody.
pub(super) fn is_for_clients(group: GroupId) -> bool {
    group != GroupId::CATALOG
}
