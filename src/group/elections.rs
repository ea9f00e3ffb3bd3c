//! Decides when this replica campaigns. Raft's own randomized election timeout ignores the simulator's seed, so the
//! timeout is set from a seeded generator before every tick. The timer is paused while campaigning would be wrong, and
//! shortened when the leader's node is known to be down.
//!
//! The timer is paused while the node may not lead (its disk hangs, or it is shutting down), and while an entry or a
//! snapshot is not durable yet (Raft aborts if such a replica wins). The replica still votes: its timer stops short of
//! the timeout, but after the period in which a follower ignores candidates.
//!
//! The timer of a diverged replica is paused too, but not indefinitely: its log may be the only one that can win.

use balsa_common::random::Random;
use raft::eraftpb::Message;
use raft::{Raft, StateRole, Storage, INVALID_ID};

/// Ticks between the campaigns of two neighbours in rank after their leader's node was lost.
const RANK_STEP_TICKS: u64 = 3;
/// Ticks until a hurried campaign that got no answer is tried again, before the rank's share.
const HURRY_AGAIN_TICKS: u64 = 4;
/// How often a hurried campaign is tried before the usual timeouts take over.
const HURRY_TRIES: u32 = 4;
/// Election timeouts that a last resort waits beyond the longest of all others.
const LAST_RESORT_TIMEOUTS: usize = 2;

/// Campaigns hurried after the leader's node was lost.
#[derive(Clone, Copy, Debug)]
struct Hurry {
    rank: u64,
    wait_ticks: u64,
    tries_left: u32,
    /// The hurry ends with the term: somebody's campaign got through.
    term: u64,
}

/// What of Raft's state decides about the timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    pub(super) term: u64,
    pub(super) role: StateRole,
    pub(super) knows_leader: bool,
    pub(super) elapsed: usize,
    /// Whether it would be safe and allowed to campaign now.
    pub(super) may_campaign: bool,
    /// It would be safe, and is allowed if nobody else wins.
    pub(super) is_last_resort: bool,
}

/// The timer to set before a tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Timer {
    pub(super) timeout: usize,
    pub(super) elapsed: usize,
}

/// Sets the election timer.
#[derive(Clone, Debug)]
pub(super) struct Elections {
    random: Random,
    election_ticks: usize,
    timeout: usize,
    /// What `timeout` was drawn for: another term, role or campaign gets another draw.
    drawn_for: Option<(u64, StateRole)>,
    hurry: Option<Hurry>,
    /// Ticks for which the timer has been paused.
    held_ticks: usize,
}

impl Elections {
    /// `election_ticks` is at least 4.
    pub(super) fn new(seed: u64, election_ticks: usize) -> Elections {
        let random = Random::new(seed);
        Elections { random, election_ticks, timeout: election_ticks, drawn_for: None, hurry: None, held_ticks: 0 }
    }

    /// The leader's node is gone, and `rank` of its followers should campaign before this one.
    pub(super) fn hurry(&mut self, rank: u64, term: u64) {
        self.hurry = Some(Hurry { rank, wait_ticks: rank * RANK_STEP_TICKS, tries_left: HURRY_TRIES, term });
    }

    /// The same, but a shortened timeout that is already running in that term continues. If it restarted each time, the
    /// replica would never campaign.
    pub(super) fn hurry_once(&mut self, rank: u64, term: u64) {
        if self.hurry.is_none_or(|hurry| hurry.term != term) {
            self.hurry(rank, term);
        }
    }

    /// Whether a hurried campaign is pending in this term. It then counts as begun.
    pub(super) fn take_turn(&mut self, term: u64) -> bool {
        let Some(hurry) = self.hurry.as_mut().filter(|it| it.term == term && it.tries_left > 0) else { return false };
        hurry.tries_left -= 1;
        hurry.wait_ticks = HURRY_AGAIN_TICKS + hurry.rank;
        true
    }

    /// The timer for the tick that comes.
    pub(super) fn before_tick(&mut self, standing: Standing) -> Timer {
        if self.drawn_for != Some((standing.term, standing.role)) {
            self.drawn_for = Some((standing.term, standing.role));
            self.timeout = self.election_ticks + (self.random.draw() % self.election_ticks as u64) as usize;
        }
        if standing.role == StateRole::Leader {
            self.hurry = None;
            return Timer { timeout: self.timeout, elapsed: standing.elapsed };
        }
        if !standing.may_campaign {
            let timeout = 2 * self.election_ticks - 1;
            self.held_ticks = if standing.elapsed + 2 > timeout { self.held_ticks + 1 } else { 0 };
            let is_needed = standing.is_last_resort && self.held_ticks > LAST_RESORT_TIMEOUTS * self.election_ticks;
            return Timer { timeout, elapsed: standing.elapsed.min(timeout - if is_needed { 1 } else { 2 }) };
        }
        match self.hurry_now(standing) {
            None => Timer { timeout: self.timeout, elapsed: standing.elapsed },
            Some(true) => Timer { timeout: self.timeout, elapsed: self.timeout - 1 },
            Some(false) => Timer { timeout: self.timeout, elapsed: standing.elapsed.min(self.timeout - 2) },
        }
    }

    /// After a tick in which a campaign began: the next one gets another draw.
    pub(super) fn campaigned(&mut self) {
        self.drawn_for = None;
    }

    /// Whether a hurried campaign is due; `None` without hurry.
    fn hurry_now(&mut self, standing: Standing) -> Option<bool> {
        let hurry = self.hurry.as_mut()?;
        let over = standing.knows_leader || standing.term != hurry.term || standing.role == StateRole::Candidate;
        if over || hurry.tries_left == 0 {
            self.hurry = None;
            return None;
        }
        if hurry.wait_ticks > 0 {
            hurry.wait_ticks -= 1;
            return Some(false);
        }
        hurry.tries_left -= 1;
        hurry.wait_ticks = HURRY_AGAIN_TICKS + hurry.rank;
        Some(true)
    }
}

/// Ends this replica's pre-vote if it is about to grant that of a rival with a lower id. Otherwise both would become
/// candidates, split the vote, and wait for another election timeout. The timer keeps running, so a rival that cannot win
/// does not postpone the next campaign.
pub(super) fn yield_to_rival<T: Storage>(raft: &mut Raft<T>, pre_vote: &Message) {
    let grants = pre_vote.term > raft.term && raft.raft_log.is_up_to_date(pre_vote.index, pre_vote.log_term);
    if raft.state == StateRole::PreCandidate && grants && pre_vote.from < raft.id {
        let (term, elapsed) = (raft.term, raft.election_elapsed);
        raft.become_follower(term, INVALID_ID);
        raft.election_elapsed = elapsed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(elapsed: usize) -> Standing {
        Standing {
            term: 3,
            role: StateRole::Follower,
            knows_leader: true,
            elapsed,
            may_campaign: true,
            is_last_resort: false,
        }
    }

    /// A node that starts and dies over and over must not keep the others from electing.
    #[test]
    fn a_hurry_asked_for_at_every_tick_comes_to_its_campaign() {
        let mut elections = Elections::new(7, 10);
        let alone = Standing { knows_leader: false, ..follower(0) };
        let campaigns = (0..10).any(|_| {
            elections.hurry_once(2, alone.term);
            let timer = elections.before_tick(alone);
            timer.elapsed + 1 >= timer.timeout
        });
        assert!(campaigns);
    }

    #[test]
    fn a_timeout_stays_for_its_term_and_role_and_lies_between_one_and_two_election_timeouts() {
        let mut elections = Elections::new(7, 10);
        let mut seen = std::collections::BTreeSet::new();
        for term in 0..200 {
            let standing = Standing { term, ..follower(0) };
            let timer = elections.before_tick(standing);
            assert_eq!(timer, elections.before_tick(standing));
            assert!((10..20).contains(&timer.timeout));
            seen.insert(timer.timeout);
        }
        assert_eq!(seen.len(), 10);
    }

    #[test]
    fn who_may_not_campaign_never_times_out_and_still_grants_votes() {
        let mut elections = Elections::new(7, 10);
        let mut elapsed = 0;
        for _ in 0..100 {
            let timer = elections.before_tick(Standing { may_campaign: false, ..follower(elapsed) });
            elapsed = timer.elapsed + 1;
            assert!(elapsed < timer.timeout);
        }
        assert!(elapsed >= 10, "a follower ignores candidates for one election timeout only");
    }

    #[test]
    fn after_a_lost_leader_the_ranks_campaign_one_after_the_other() {
        let first_campaign = |rank| {
            let mut elections = Elections::new(7, 10);
            elections.hurry(rank, 3);
            let standing = Standing { knows_leader: false, ..follower(0) };
            (1..).find(|_| {
                let timer = elections.before_tick(standing);
                timer.elapsed + 1 >= timer.timeout
            })
        };
        assert_eq!([0, 1, 2].map(first_campaign), [Some(1), Some(4), Some(7)]);
    }
}
