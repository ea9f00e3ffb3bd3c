//! Tracks one replica, and checks its writes and messages against its own past. `raft_group` compares it with the others.

mod raft_group;

use super::campaigns::Campaigns;
use super::kept::{Kept, Written};
use super::{Breach, Down};
use crate::rule;
use balsa_common::ids::ReplicaId;
use balsa_group::effects::Effects;
use balsa_storage::journal::RecoveredGroup;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A replica's past and present.
pub struct ReplicaModel {
    id: ReplicaId,
    /// What is certainly on disk.
    durable: Kept,
    /// What it holds, durable or not.
    live: Kept,
    under_way: VecDeque<Written>,
    /// Number of the last effects of this life.
    number: u64,
    applied: u64,
    /// The most it ever applied, in any life.
    applied_most: u64,
    /// Messages that may leave by now and did not.
    may_leave: usize,
    /// Something of it was reported durable since it was created.
    is_established: bool,
    is_damaged: bool,
    /// Its state came from a snapshot file, and has not been compared yet.
    is_loaded: bool,
    /// What was on disk before that was damaged: its leader may count an answer that left while it was there.
    lost: Option<Kept>,
    /// What it held is gone for good.
    pub is_lost: bool,
    /// The term it leads, with the commit it was elected with.
    leads: Option<(u64, u64)>,
    /// The last term that it led in this life.
    led: u64,
    /// Requests for a vote, by term and candidate: how far the candidate's log was, and its own.
    asked: BTreeMap<(u64, u64), (LogEnd, LogEnd)>,
    /// The highest commit that it told each follower as the leader of a term.
    commit_told: BTreeMap<u64, (u64, u64)>,
    /// The same as of the turn before.
    commit_told_before: BTreeMap<u64, (u64, u64)>,
    campaigns: Campaigns,
    /// Contexts under which it asked its leaders for reads, in any life.
    read_contexts: BTreeSet<Bytes>,
    /// Where changes of membership lie in its log.
    changes: BTreeSet<u64>,
}

/// Last term and index of a log.
type LogEnd = (u64, u64);

impl ReplicaModel {
    fn new(id: ReplicaId, recovered: &RecoveredGroup) -> ReplicaModel {
        let kept = Kept::of(recovered);
        ReplicaModel {
            id,
            applied: kept.base.0,
            applied_most: kept.base.0,
            durable: kept.clone(),
            live: kept,
            under_way: VecDeque::new(),
            number: 0,
            may_leave: 0,
            is_established: false,
            is_damaged: false,
            is_loaded: !recovered.base.has_state(),
            lost: None,
            is_lost: false,
            leads: None,
            led: 0,
            asked: BTreeMap::new(),
            commit_told: BTreeMap::new(),
            commit_told_before: BTreeMap::new(),
            campaigns: Campaigns::begin(&recovered.entries),
            read_contexts: BTreeSet::new(),
            changes: changes_of(&recovered.entries).collect(),
        }
    }

    /// Gives the term that it led, if its vote for that was not durable: whoever votes alone leads at once, and
    /// appends, though nothing of the term has left it. What it appended is forgotten with the vote, and it may lead
    /// that term again.
    pub fn went_down(&mut self, how: Down) -> Option<u64> {
        self.is_damaged |= how == Down::Damaged;
        self.leads = None;
        let led = std::mem::take(&mut self.led);
        let promised = (self.durable.hard_state.term, self.durable.hard_state.vote);
        (promised < (led, self.id.0)).then_some(led)
    }

    pub fn leads_now(&self) -> bool {
        self.leads.is_some()
    }

    /// Where its log ends on disk.
    pub fn durable_end(&self) -> u64 {
        self.durable.last()
    }

    /// Whether an entry is on its disk.
    pub fn has(&self, index: u64, term: u64) -> bool {
        self.durable.holds(index, term)
    }

    pub fn received(&mut self, message: &Message) {
        self.campaigns.received(message);
        if message.msg_type() == MessageType::MsgRequestVote {
            let (mine, theirs) = (self.log_end(), (message.log_term, message.index));
            self.asked.insert((message.term, message.from), (theirs, mine));
        }
    }

    fn log_end(&self) -> LogEnd {
        (self.live.last_term(), self.live.last())
    }

    /// A life begins with what is on disk.
    fn begin(&mut self, recovered: &RecoveredGroup) {
        let kept = Kept::of(recovered);
        self.applied = kept.base.0;
        let before = std::mem::replace(&mut self.durable, kept.clone());
        if self.is_damaged {
            self.lost = Some(before);
        }
        self.live = kept;
        self.under_way.clear();
        self.number = 0;
        self.may_leave = 0;
        self.leads = None;
        self.asked.clear();
        self.campaigns = Campaigns::begin(&recovered.entries);
        self.changes = changes_of(&recovered.entries).collect();
        self.is_damaged = false;
        self.is_loaded = !recovered.base.has_state();
    }

    /// Whether an entry is on its disk, or was when it could answer for it.
    fn answers_for(&self, index: u64, term: u64) -> bool {
        self.durable.holds(index, term) || self.lost.as_ref().is_some_and(|lost| lost.holds(index, term))
    }

    fn promises_unsynced(&self) -> bool {
        let promise = |kept: &Kept| (kept.hard_state.term, kept.hard_state.vote);
        promise(&self.live) != promise(&self.durable)
    }

    /// Term, vote and commit go forward; what is written continues the log.
    fn write(&mut self, effects: &Effects) -> Result<(), Breach> {
        let written = Written::of(effects.number, &effects.write, effects.send_after_sync.len());
        if self.number != 0 && effects.number != self.number + 1 {
            return Err((rule::APPLIED_GAP, format!("effects {} follow {}", effects.number, self.number)));
        }
        self.number = effects.number;
        let applied = if effects.installed { 0 } else { self.applied };
        if !written.entries.is_empty() && written.first <= applied {
            return Err((
                rule::COMMITTED_CHANGED,
                format!("entries from {} are written, {applied} is applied", written.first),
            ));
        }
        if self.leads.is_some() && !written.entries.is_empty() && written.first <= self.live.last() {
            let (first, last) = (written.first, self.live.last());
            return Err((rule::COMMITTED_CHANGED, format!("a leader writes {first} again; its log ends at {last}")));
        }
        if let Some(first) = effects.write.entries.first() {
            self.changes.split_off(&first.index);
            self.changes.extend(changes_of(&effects.write.entries));
        }
        let before = self.live.hard_state;
        self.live.apply(&written).map_err(|what| (rule::APPLIED_GAP, what))?;
        let now = self.live.hard_state;
        let back = now.term < before.term || now.commit < before.commit;
        if back || (now.term == before.term && before.vote != 0 && now.vote != before.vote) {
            return Err((rule::PROMISE_REGRESSED, format!("hard state went from {before:?} to {now:?}")));
        }
        if now.commit > self.live.last() {
            return Err((
                rule::COMMIT_UNSAFE,
                format!("commit {} is beyond the log's end {}", now.commit, self.live.last()),
            ));
        }
        self.under_way.push_back(written);
        Ok(())
    }

    fn persisted(&mut self, number: u64) -> Result<(), Breach> {
        while let Some(written) = self.under_way.pop_front_if(|written| written.number <= number) {
            self.may_leave += written.messages;
            self.is_established |= !written.is_empty();
            self.durable.apply(&written).map_err(|what| (rule::APPLIED_GAP, what))?;
        }
        Ok(())
    }

    /// What a message promises is on disk.
    fn check_promise(&self, message: &Message) -> Result<(), Breach> {
        let breach = |what: String| Err((rule::PROMISE_BEFORE_SYNC, what));
        let (durable, kind) = (&self.durable, message.msg_type());
        let asks_only = matches!(
            kind,
            MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse | MessageType::MsgReadIndex
        );
        if !asks_only && message.term > durable.hard_state.term {
            let term = durable.hard_state.term;
            return breach(format!("{kind:?} of term {} leaves; term {term} is durable", message.term));
        }
        match kind {
            // One of an earlier term may speak of entries that the present leader replaced in the same turn. Whoever
            // that answer could make a majority with voted for this leader first, or has them, and then so has this
            // leader.
            MessageType::MsgAppendResponse if message.term < durable.hard_state.term => Ok(()),
            MessageType::MsgAppendResponse if !message.reject && message.index > durable.last() => {
                breach(format!("append through {} is acknowledged; {} is durable", message.index, durable.last()))
            }
            // Its leader settles membership changes by this commit index.
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                let commit = durable.hard_state.commit.max(durable.base.0);
                match self.changes.range(commit + 1..).next().filter(|change| **change <= message.commit) {
                    Some(change) => {
                        breach(format!("the change at {change} is reported as committed; {commit} is durable"))
                    }
                    None => Ok(()),
                }
            }
            MessageType::MsgRequestVoteResponse if !message.reject => {
                let (term, vote) = (durable.hard_state.term, durable.hard_state.vote);
                if term > message.term || (term, vote) == (message.term, message.to) {
                    return Ok(());
                }
                breach(format!("vote for {} in term {} leaves; durable is {vote} in {term}", message.to, message.term))
            }
            MessageType::MsgRequestVote => {
                let (term, vote) = (durable.hard_state.term, durable.hard_state.vote);
                if term > message.term || (term, vote) == (message.term, self.id.0) {
                    return Ok(());
                }
                breach(format!("a candidate of term {} asks for votes; durable is {vote} in {term}", message.term))
            }
            _ => Ok(()),
        }
    }

    /// A vote goes to a log that is as far as the voter's (Raft, 3.6.1).
    fn check_candidate(&self, message: &Message) -> Result<(), Breach> {
        let Some((theirs, mine)) = self.asked.get(&(message.term, message.to)) else { return Ok(()) };
        // What came since then from the winner itself is not held against it.
        let still = self.log_end().min(*mine);
        if *theirs < still && self.live.last_term() < message.term {
            let what =
                format!("vote in term {} for a log through {theirs:?}; the voter's ends at {still:?}", message.term);
            return Err((rule::VOTE_FOR_OUTDATED, what));
        }
        Ok(())
    }
}

fn changes_of(entries: &[Entry]) -> impl Iterator<Item = u64> + '_ {
    entries.iter().filter(|entry| entry.entry_type() != EntryType::EntryNormal).map(|entry| entry.index)
}
