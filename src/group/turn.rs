//! One turn of a replica: converts all events since the previous turn into one set of effects.
//!
//! The steps follow the order that `raft` 0.7 requires for asynchronous persistence. The log view stores new entries,
//! and any snapshot is installed, before `advance_append_async`, where Raft drops its own copy. Raft releases entries
//! for applying only when they are committed *and* locally durable, so a base never covers entries that are not on this
//! disk.

use super::contacts::Link;
use super::effects::{Answer, Effects, ProposeError, Token, UnknownCommand};
use super::entry;
use super::log_time::JumpNotices;
use super::machine::{Command, EntryStamp, StateMachine};
use super::membership::{self, ChangeRejection, MemberChange, Situation};
use super::proposals::{AppliedEntry, Batch, TokenWaiter};
use super::replica::{Incoming, Replica};
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, ReplicaId, Term, TimestampMs};
use balsa_common::limits::SMALL_BYTES_MAX;
use balsa_common::results::{CommandResult, Rejection};
use balsa_storage::journal::GroupWrite;
use balsa_storage::segments::{EntryKind, Frame, Item};
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{ProgressState, Ready, StateRole, Storage};
use slog::{info, warn};

/// Appends that may always be in flight to a follower.
const INFLIGHT_MESSAGES_MIN: usize = 4;
/// The same for large ones, of which four would overflow the peer's send queue.
const INFLIGHT_LARGE_MESSAGES_MIN: usize = 2;
/// Bytes in flight to a follower on a congested link. A Raft group that needs no more is not slowed down.
pub(super) const CONGESTED_INFLIGHT_BYTES: u64 = 32 << 10;
/// Ticks after which an unanswered ReadIndex request is retried.
const READ_RETRY_TICKS: u64 = 4;

impl<S: StateMachine> Replica<S> {
    /// Converts all events since the last call into effects, without executing them. Call it until it returns `None`.
    pub fn take_effects(&mut self) -> Option<Effects> {
        self.propose_queued();
        self.full = None;
        self.request_read_indexes();
        if !self.has_pending_output() {
            return None;
        }
        let mut ready = self.raw_node.ready();
        let mut effects = Effects { number: ready.number(), ..Effects::default() };
        for read in ready.take_read_states() {
            self.reads.confirmed(&read.request_ctx, LogIndex(read.index));
        }
        self.hold(&mut ready, &mut effects);
        self.sort_messages(&mut ready, &mut effects);
        let committed = ready.take_committed_entries();
        self.raw_node.advance_append_async(ready);
        self.apply(committed, &mut effects);
        if self.machine.must_not_go_back() && self.raw_node.raft.hard_state().commit > self.written_commit() {
            self.write_hard_state(&mut effects);
        }
        self.note_role();
        self.answer(&mut effects);
        Some(effects)
    }

    /// Whether [`Replica::take_effects`] has work to do. Most ticks produce none.
    #[must_use]
    pub(crate) fn has_effects(&self) -> bool {
        self.proposals.has_queued() || self.reads.count() > 0 || self.has_pending_output()
    }

    fn has_pending_output(&self) -> bool {
        self.view_changed || !self.answers.is_empty() || self.raw_node.store().wants() || self.raw_node.has_ready()
    }

    /// Proposes a membership change, and responds under `token` once it is applied. A change of several voters is then
    /// in joint consensus, and completes automatically.
    pub fn change_members(&mut self, changes: &[MemberChange], token: Token) {
        self.wake();
        if let Err(error) = self.propose_change(changes, token) {
            self.answers.push((token, Answer::Failed(error)));
        }
    }

    fn propose_change(&mut self, changes: &[MemberChange], token: Token) -> Result<(), ProposeError> {
        if let Some(error) = self.refuse_leading() {
            return Err(error);
        }
        let raft = &self.raw_node.raft;
        let last = raft.raft_log.last_index();
        let is_heard = |id: ReplicaId| id == self.options.id || self.is_heard(id);
        let lag_of = |id: ReplicaId| {
            let progress = raft.prs().get(id.0).filter(|_| is_heard(id))?;
            // Raft keeps an up-to-date member that was briefly unreachable in the probe state until the next append,
            // which may never come.
            let follows = progress.state == ProgressState::Replicate || progress.matched == last;
            follows.then(|| last - progress.matched.min(last))
        };
        let situation = Situation {
            conf: &self.applied.conf_state,
            term_committed: raft.commit_to_current_term(),
            change_pending: raft.has_pending_conf(),
            members_max: self.options.members_max,
            is_heard: &is_heard,
            answers: &|id| id == self.options.id || raft.prs().get(id.0).is_some_and(|progress| progress.matched > 0),
            lag_of: &lag_of,
            is_level: &|id| self.is_level(id),
        };
        membership::check(changes, &situation)?;
        let me = self.options.id;
        if changes.contains(&MemberChange::Remove(me)) || changes.contains(&MemberChange::Demote(me)) {
            // In Raft 0.7 a removed leader keeps leading, so it first transfers leadership to a remaining voter.
            let leaves = |id: &ReplicaId| changes.iter().any(|change| change.replica() == *id);
            let to = self.best_successor_but(leaves).ok_or(ChangeRejection::NoVoter)?;
            self.raw_node.transfer_leader(to.0);
            return Err(ChangeRejection::LeaderMovesFirst { to }.into());
        }
        let stamp = self.stamp()?.0.to_le_bytes().to_vec();
        let change = membership::to_raft(changes, stamp);
        self.propose_entry(EntryType::EntryConfChangeV2, change.encode_to_vec().into())?;
        self.wait_for_last(vec![TokenWaiter { token, commands: 1 }]);
        Ok(())
    }

    /// Leaves a joint configuration that would otherwise persist, because the previous leader lost leadership between
    /// the two entries.
    pub(super) fn leave_joint(&mut self) {
        let raft = &self.raw_node.raft;
        let stuck = membership::is_joint(&self.applied.conf_state) && !raft.has_pending_conf();
        if stuck && raft.commit_to_current_term() && raft.lead_transferee.is_none() {
            let _ = self.propose_entry(EntryType::EntryConfChangeV2, Bytes::new());
            // retried at the next tick
        }
    }

    fn propose_queued(&mut self) {
        while self.proposals.has_queued() {
            if self.is_leader() && self.raw_node.raft.uncommitted_size() as u64 >= self.options.pipeline_bytes {
                return; // the next commit frees capacity, or losing leadership rejects them
            }
            let rejection = self.refuse_leading().or_else(|| self.propose_batch().err());
            if let Some(error) = rejection {
                // Reject all later commands too: a producer's commands are admitted in order or not at all.
                self.proposals.refuse_queued(&error, &mut self.answers);
            }
        }
    }

    fn propose_batch(&mut self) -> Result<(), ProposeError> {
        let Some(Batch { commands, tokens }) = self.proposals.next_batch() else { return Ok(()) };
        let stamp = self.stamp().and_then(|stamp| self.propose_upgrade(stamp).map(|()| stamp));
        match stamp.and_then(|stamp| self.propose_entry(EntryType::EntryNormal, entry::encode(stamp, &commands))) {
            Ok(()) => self.wait_for_last(tokens),
            Err(error) => {
                self.answers.extend(tokens.iter().map(|waiter| (waiter.token, Answer::Failed(error.clone()))));
                return Err(error);
            }
        }
        Ok(())
    }

    /// The timestamp of the next entry. If log time jumps, a preceding entry notifies the state machine, so that the
    /// jump expires nothing before the next entry's commands are applied.
    fn stamp(&mut self) -> Result<TimestampMs, ProposeError> {
        let stamp = self.time.stamp();
        let notice = self.time.jumped_from().and_then(|from| self.machine.jumped(from));
        if let Some(command) = notice.filter(|command| self.is_supported(command)) {
            self.propose_entry(EntryType::EntryNormal, entry::encode(stamp, &[command.into()]))?;
        }
        self.time.jump_told();
        Ok(stamp)
    }

    /// Moves the state to the newest form of snapshot. This waits for other commands, so that no idle group wakes for it.
    fn propose_upgrade(&mut self, stamp: TimestampMs) -> Result<(), ProposeError> {
        let Some(command) = self.machine.upgrade() else { return Ok(()) };
        let term = Some(Term(self.raw_node.raft.term));
        if self.upgrade_term != term && self.is_supported(&command) {
            self.propose_entry(EntryType::EntryNormal, entry::encode(stamp, &[command.into()]))?;
            self.upgrade_term = term;
        }
        Ok(())
    }

    /// Whether the state can be told that the log's time jumps.
    pub fn set_jumps(&mut self, jumps: JumpNotices) {
        self.time.set_jumps(jumps);
    }

    /// Whether all nodes can apply a command that the leader proposes by itself.
    fn is_supported(&self, command: &Bytes) -> bool {
        S::Command::level_of(command).is_some_and(|level| self.time.may_notify(level))
    }

    /// Appends an entry to this leader's log.
    fn propose_entry(&mut self, kind: EntryType, data: Bytes) -> Result<(), ProposeError> {
        let entry = Entry { entry_type: kind.into(), data, ..Entry::default() };
        let mut message = Message { from: self.options.id.0, entries: vec![entry], ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        let pending = self.raw_node.raft.pending_conf_index;
        self.expect_messages(self.contacts.count());
        if self.raw_node.raft.step(message).is_err() {
            // Raft 0.7 marks a change as pending before it checks the size limit, and keeps that mark until the next
            // append.
            self.raw_node.raft.pending_conf_index = pending;
            let bytes = self.raw_node.raft.uncommitted_size() as u64;
            let limit = self.options.uncommitted_bytes_max;
            return Err(self.refuse_leading().unwrap_or(ProposeError::UncommittedFull { bytes, limit }));
        }
        self.begin_rounds();
        let appended = self.raw_node.raft.raft_log.unstable_entries().last();
        if appended.is_none_or(|entry| entry.entry_type() != kind) {
            return Err(ChangeRejection::UnderWay.into()); // Raft put an empty entry in its place
        }
        Ok(())
    }

    fn wait_for_last(&mut self, tokens: Vec<TokenWaiter>) {
        let raft = &self.raw_node.raft;
        let (index, term) = (LogIndex(raft.raft_log.last_index()), Term(raft.term));
        self.proposals.wait(index, term, tokens, self.ticks);
    }

    /// Sends a ReadIndex request for new reads, and retries those that got no response.
    fn request_read_indexes(&mut self) {
        if self.reads.count() == 0 {
            return;
        }
        let raft = &self.raw_node.raft;
        let heard = match raft.state {
            StateRole::Leader => raft.commit_to_current_term(),
            StateRole::Follower => raft.leader_id != raft::INVALID_ID,
            StateRole::Candidate | StateRole::PreCandidate => false,
        };
        if !heard {
            return;
        }
        let mut contexts = self.reads.ask_again(self.ticks, READ_RETRY_TICKS);
        contexts.extend(self.reads.ask_queued(self.ticks));
        for context in contexts {
            self.raw_node.read_index(context);
        }
    }

    /// Collects the data to persist: a snapshot, entries, term and vote. The log view serves the entries from now on.
    fn hold(&mut self, ready: &mut Ready, effects: &mut Effects) {
        effects.write = GroupWrite { group: self.options.group, ..GroupWrite::default() };
        if !ready.snapshot().is_empty() {
            self.install(ready, effects);
        }
        effects.write.entries = ready.take_entries();
        self.raw_node.mut_store().hold(&effects.write.entries);
        if !effects.write.entries.is_empty() || effects.installed {
            self.unsynced_log = Some(effects.number);
        }
        let hard_state = self.raw_node.raft.hard_state();
        if hard_state.term != self.term_and_vote.term || hard_state.vote != self.term_and_vote.vote {
            self.term_and_vote.term = hard_state.term;
            self.term_and_vote.vote = hard_state.vote;
            self.term_and_vote.unsynced = Some(effects.number);
            self.view_changed = true;
        }
        // A change of only the commit index needs no write, because the replica learns it again after a restart. The
        // exception is a commit past a membership change, after which no peer may be left to learn it from (see
        // `ReplicaStatus::settled`).
        let (written, commit) = (self.written_commit(), hard_state.commit);
        let past_change = commit > written && self.raw_node.mut_store().has_change_within(written, commit);
        if ready.must_sync() || past_change {
            self.write_hard_state(effects);
        }
    }

    fn write_hard_state(&mut self, effects: &mut Effects) {
        let hard_state = self.raw_node.raft.hard_state();
        if self.commits_written.is_empty() {
            self.writing_since = self.ticks;
        }
        self.commits_written.push_back((effects.number, hard_state.commit));
        effects.write.hard_state = Some(hard_state);
    }

    fn install(&mut self, ready: &Ready, effects: &mut Effects) {
        let incoming = self.incoming.take();
        let Some(incoming) = incoming.filter(|incoming| incoming.base.index.0 == ready.snapshot().get_metadata().index)
        else {
            panic!("raft took a snapshot that was not restored first");
        };
        let Incoming { base, machine } = *incoming;
        info!(self.log, "snapshot installed"; "index" => base.index.0, "applied" => self.applied.index.0);
        self.machine = machine;
        self.raw_node.mut_store().install(base.index, base.term);
        self.meet_members();
        self.time.saw(base.timestamp);
        self.installing = Some((effects.number, base.index));
        self.last_change = base.index;
        self.proposals.covered(base.index, self.leader_id(), &mut self.answers);
        self.applied = balsa_storage::journal::base::Base { state: Bytes::new(), ..base.clone() };
        self.view_changed = true;
        effects.write.base = Some(Box::new(base));
        effects.installed = true;
    }

    /// Votes and append responses promise durability, so they wait for the sync; a leader's own appends may overlap its
    /// disk write (Ongaro 2014, 10.2.1). While our term or vote is unsynced no message is sent: after a crash we could
    /// otherwise act in the same term twice.
    fn sort_messages(&mut self, ready: &mut Ready, effects: &mut Effects) {
        let bytes_max = self.options.message_bytes_max;
        let (mut promises, mut messages) = (ready.take_persisted_messages(), ready.take_messages());
        // If the leader stepped down in this turn, Raft puts its last appends among the messages that wait for the
        // sync.
        promises.retain_mut(|message| self.fix_merged_append(message));
        messages.retain_mut(|message| self.fix_merged_append(message));
        messages.extend(self.take_early(&mut promises));
        effects.send_after_sync = sendable(promises, bytes_max);
        messages.iter().for_each(|message| self.note_sent(message));
        let messages = sendable(messages, bytes_max);
        match self.term_and_vote.unsynced {
            Some(_) => effects.send_after_sync.extend(messages),
            None => effects.send_now = messages,
        }
    }

    /// Works around a bug in Raft 0.7, which merges entries into a queued append to the same follower and checks only
    /// that append's entries, so an empty append accepts any. If the follower's rejection arrived in between, the
    /// append's previous index does not precede its entries. A correct follower rejects such an append and would wait
    /// for the next. Returns false if the append cannot be sent at all.
    fn fix_merged_append(&self, message: &mut Message) -> bool {
        let Some(first) = message.entries.first().map(|entry| entry.index) else { return true };
        if message.msg_type() != MessageType::MsgAppend || first == message.index + 1 {
            return true;
        }
        let Ok(term) = self.raw_node.store().term(first - 1) else { return false };
        (message.index, message.log_term) = (first - 1, term);
        true
    }

    /// Records a message to a member, and limits the bytes of appends in flight to it. Raft only counts messages, so a
    /// follower with a slow disk would keep 256 messages of 1 MiB in memory.
    fn note_sent(&mut self, message: &Message) {
        let Some(contact) = self.contacts.get_mut(message.to) else { return };
        match message.msg_type() {
            MessageType::MsgAppend => {}
            MessageType::MsgSnapshot => return contact.snapshot_sent = Some(self.ticks),
            _ => return,
        }
        let bytes = message.entries.iter().map(|entry| entry.data.len() as u64).sum();
        (contact.told, contact.appended) = (self.ticks, self.ticks);
        contact.append_bytes = (contact.append_bytes - contact.append_bytes / 8).max(bytes);
        let (bytes_max, least) = match contact.link {
            Link::Congested => (CONGESTED_INFLIGHT_BYTES, 1),
            _ if contact.append_bytes > SMALL_BYTES_MAX as u64 => {
                (self.options.inflight_bytes, INFLIGHT_LARGE_MESSAGES_MIN)
            }
            _ => (self.options.inflight_bytes, INFLIGHT_MESSAGES_MIN),
        };
        let messages = (bytes_max.min(self.options.inflight_bytes) / contact.append_bytes.max(1)) as usize;
        let messages = messages.clamp(least, self.options.inflight_messages_max);
        if std::mem::replace(&mut contact.inflight_messages, messages) != messages {
            self.raw_node.raft.adjust_max_inflight_msgs(message.to, messages);
        }
        self.told_commit = self.told_commit.max(message.commit);
    }

    fn apply(&mut self, committed: Vec<Entry>, effects: &mut Effects) {
        let Some(last) = committed.last().map(|entry| entry.index) else { return };
        effects.frames.reserve_exact(committed.len());
        for entry in committed {
            if let Err(unknown) = self.apply_entry(entry, effects) {
                effects.unknown = Some(unknown);
                return;
            }
        }
        self.view_changed = true;
        self.raw_node.advance_apply_to(last);
        let unsent = self.first_unsent();
        self.raw_node.mut_store().applied_to(LogIndex(last), unsent);
    }

    /// The first index that this replica has not yet sent to every member. A follower sends no entries.
    fn first_unsent(&self) -> LogIndex {
        let progress = self.raw_node.raft.prs().iter().filter(|_| self.is_leader());
        progress.map(|(_, progress)| LogIndex(progress.next_idx)).min().unwrap_or(LogIndex(u64::MAX))
    }

    fn apply_entry(&mut self, entry: Entry, effects: &mut Effects) -> Result<(), UnknownCommand> {
        let (index, term) = (LogIndex(entry.index), Term(entry.term));
        assert!(index == self.applied.index.next(), "entry {index} is to be applied after {}", self.applied.index);
        let (first_offset, time_before) = (self.machine.tail(), self.applied.timestamp);
        let (mut items, mut results, mut answers) = (Vec::new(), Vec::new(), Vec::new());
        let kind = match entry.entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => EntryKind::Empty,
            EntryType::EntryNormal => {
                items = self.apply_commands(index, term, &entry.data, &mut answers)?;
                if self.proposals.has_waiting() {
                    results = items.iter().map(|item: &Item| item.result).collect();
                }
                EntryKind::Commands
            }
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                results.push(self.apply_change(index, &entry.data));
                EntryKind::ConfChange
            }
        };
        self.time.saw(self.applied.timestamp);
        self.applied.index = index;
        self.applied.term = term;
        self.applied.tail = self.machine.tail();
        self.applied.chain =
            batch::chain_next(self.applied.chain, index, term, first_offset, batch::digest(&entry.data));
        let (timestamp, chain) = (self.applied.timestamp, self.applied.chain);
        if self.milestone.is_none() && self.is_at_milestone(time_before) {
            self.milestone = self.milestone_now().map(Box::new);
        }
        let applied = AppliedEntry { index, term, timestamp, chain, results: &results, answers: &answers };
        self.proposals.applied(applied, &mut self.answers);
        effects.frames.push(Frame { index, term, kind, timestamp, chain, items, data: entry.data });
        Ok(())
    }

    /// `answers` receives any output of the state machine besides its results, if a caller waits for it.
    fn apply_commands(
        &mut self,
        index: LogIndex,
        term: Term,
        data: &Bytes,
        answers: &mut Vec<Bytes>,
    ) -> Result<Vec<Item>, UnknownCommand> {
        if let Some(kind) = entry::later_version(data) {
            return Err(UnknownCommand { index, kind });
        }
        let Some(payload) = entry::decode(data) else {
            // No leader proposes such an entry. If the log contains one anyway, every replica skips it.
            warn!(self.log, "skipping an entry that cannot be decoded"; "index" => index.0,
                "advice" => "this is a bug in Balsa: please report it with the surrounding log lines");
            return Ok(Vec::new());
        };
        self.applied.timestamp = self.applied.timestamp.max(payload.timestamp);
        let place = EntryStamp { index, term, timestamp: self.applied.timestamp };
        let mut items = Vec::with_capacity(payload.commands.len());
        for command in payload.commands {
            if let Some(kind) = self.unknown_kind(&command.bytes) {
                return Err(UnknownCommand { index, kind });
            }
            let applied = self.machine.apply(place, &command.bytes);
            if !applied.answer.is_empty() && self.proposals.has_waiting() {
                answers.resize(items.len(), Bytes::new());
                answers.push(applied.answer);
            }
            items.push(Item { result: applied.result, batch_at: applied.batch_at.map(|at| command.at + at) });
        }
        if !answers.is_empty() {
            answers.resize(items.len(), Bytes::new());
        }
        Ok(items)
    }

    /// The command's kind, if this version does not support it.
    pub(super) fn unknown_kind(&self, command: &Bytes) -> Option<u8> {
        let is_known = S::Command::level_of(command).is_some_and(|level| level <= self.options.level);
        command.first().copied().filter(|_| !is_known)
    }

    /// Every replica rejects an invalid change in the same way, because all start from the same configuration.
    fn apply_change(&mut self, index: LogIndex, data: &Bytes) -> CommandResult {
        let refused = CommandResult::Rejected(Rejection::Conflict { wanted: index.0, actual: 0 });
        let Ok(change) = ConfChangeV2::decode(data.clone()) else { return refused };
        self.applied.timestamp = self.applied.timestamp.max(membership::stamp_of(&change).unwrap_or_default());
        let me = self.options.id;
        let was_member = membership::is_member(&self.applied.conf_state, me);
        match self.raw_node.apply_conf_change(&change) {
            Ok(conf_state) => self.applied.conf_state = membership::sorted(conf_state),
            Err(error) => {
                // Leaders propose only valid changes, one at a time, so a correct leader never causes this.
                warn!(self.log, "membership change rejected"; "index" => index.0, "reason" => %error,
                    "advice" => "check with `balsa node list` that the move continues; if not, please report it");
                return refused;
            }
        }
        self.meet_members();
        self.last_change = index;
        let is_member = membership::is_member(&self.applied.conf_state, me);
        if was_member && !is_member {
            slog::debug!(self.log, "removed from the group"; "index" => index.0);
        }
        self.left = (self.left || was_member) && !is_member;
        self.stop_leading_unless_voter();
        CommandResult::Done { value: index.0, extra: 0 }
    }

    /// A leader whose removal or demotion was proposed by its predecessor steps down immediately. Raft 0.7 would let it
    /// keep leading, and abort when its next entry becomes durable. The best successor does not have to wait for a
    /// timeout.
    fn stop_leading_unless_voter(&mut self) {
        let conf = &self.applied.conf_state;
        let votes = |ids: &[u64]| ids.contains(&self.options.id.0);
        if !self.is_leader() || votes(&conf.voters) || votes(&conf.voters_outgoing) {
            return;
        }
        // It gets no further entries, so only the furthest can win.
        let matched = |id: &ReplicaId| self.raw_node.raft.prs().get(id.0).map(|progress| progress.matched);
        let furthest = self.voters().iter().filter_map(matched).max();
        if let Some(successor) = self.best_successor_but(|id| matched(id) < furthest) {
            self.raw_node.raft.send_timeout_now(successor.0);
        }
        self.step_down();
    }

    fn answer(&mut self, effects: &mut Effects) {
        self.reads.applied(self.applied.index, self.machine.tail(), &mut self.answers);
        effects.fetch = self.raw_node.mut_store().take_wanted();
        effects.view_changed = std::mem::take(&mut self.view_changed);
        effects.left = self.left && !self.left_told;
        self.left_told = self.left;
        effects.answers = if self.left { self.abandon() } else { std::mem::take(&mut self.answers) };
    }
}

/// Raft merges appends to one follower regardless of size; this splits them again. Most turns have nothing to split,
/// and their messages are returned unchanged.
fn sendable(messages: Vec<Message>, bytes_max: u64) -> Vec<Message> {
    if !messages.iter().any(|message| is_oversized(message, bytes_max)) {
        return messages;
    }
    let mut parts = Vec::with_capacity(messages.len() + 1);
    for message in messages {
        if is_oversized(&message, bytes_max) {
            split_append(message, bytes_max, &mut parts);
        } else {
            parts.push(message);
        }
    }
    parts
}

fn is_oversized(message: &Message, bytes_max: u64) -> bool {
    let bytes = || message.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
    message.msg_type() == MessageType::MsgAppend && bytes() > bytes_max
}

/// Splits an append into consecutive appends. Each has at least one entry, and at most `bytes_max` if it has several.
fn split_append(mut message: Message, bytes_max: u64, parts: &mut Vec<Message>) {
    let entries = std::mem::take(&mut message.entries);
    let (mut part, mut part_bytes) = (message.clone(), 0);
    for entry in entries {
        part_bytes += entry.data.len() as u64;
        if let Some(before) = part.entries.last().filter(|_| part_bytes > bytes_max) {
            part_bytes = entry.data.len() as u64;
            let next = Message { index: before.index, log_term: before.term, ..message.clone() };
            parts.push(std::mem::replace(&mut part, next));
        }
        part.entries.push(entry);
    }
    parts.push(part);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(entries_bytes: &[usize]) -> Message {
        let entry =
            |(index, bytes): (u64, &usize)| Entry { index, term: 2, data: vec![0; *bytes].into(), ..Entry::default() };
        let entries = (8..).zip(entries_bytes).map(entry).collect();
        let mut message = Message { index: 7, log_term: 1, commit: 5, entries, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        message
    }

    #[test]
    fn messages_within_the_bound_go_out_as_they_came() {
        let messages = vec![append(&[60, 40]), append(&[]), append(&[100])];
        let (place, expected) = (messages.as_ptr(), messages.clone());
        let sent = sendable(messages, 100);
        assert_eq!((sent.as_ptr(), &sent), (place, &expected), "nothing was copied");
    }

    #[test]
    fn an_oversized_append_leaves_in_parts_that_follow_each_other_between_its_neighbours() {
        let sent = sendable(vec![append(&[1]), append(&[60, 60, 40, 300, 1]), append(&[2])], 100);
        let told = |message: &Message| {
            let indexes: Vec<u64> = message.entries.iter().map(|entry| entry.index).collect();
            (message.index, message.log_term, message.commit, indexes)
        };
        let told: Vec<_> = sent.iter().map(told).collect();
        let expected = [
            (7, 1, 5, vec![8]),
            (7, 1, 5, vec![8]),
            (8, 2, 5, vec![9, 10]),
            (10, 2, 5, vec![11]),
            (11, 2, 5, vec![12]),
            (7, 1, 5, vec![8]),
        ];
        assert_eq!(told, expected);
    }
}
