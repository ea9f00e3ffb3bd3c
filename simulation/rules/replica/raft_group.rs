//! Checks each step of a replica against the rest of its Raft group: what is committed, who leads, and what a majority
//! has on disk.

use super::ReplicaModel;
use crate::rule;
use crate::rules::kept::{mark_of, Kept};
use crate::rules::{Breach, GroupModel};
use balsa_common::ids::{Digest, LogIndex, ReplicaId};
use balsa_group::effects::Effects;
use balsa_group::quiescence::asks_to_quiesce;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::RecoveredGroup;
use raft::eraftpb::{ConfState, EntryType, Message, MessageType};

/// The state is looked at when the last applied index is a multiple of this, and wherever somebody else's is known.
const DIGEST_EVERY: u64 = 16;

impl GroupModel {
    pub(in crate::rules) fn opened(
        &mut self,
        id: ReplicaId,
        recovered: &RecoveredGroup,
        created: bool,
        group_commit_bytes_max: u64,
    ) -> Result<(), Breach> {
        self.agrees(&recovered.base, id)?;
        let Some(model) = self.replicas.get_mut(&id) else {
            self.replicas.insert(id, Box::new(ReplicaModel::new(id, recovered)));
            return Ok(());
        };
        if created && model.is_established {
            return Err((
                rule::DURABILITY_LOST,
                format!("replica {id} starts as new; it held {}", model.durable.describe()),
            ));
        }
        let applied = LogIndex(model.applied_most);
        let intact = created
            || model.is_damaged
            || model.durable.may_become(&model.under_way, recovered, applied, group_commit_bytes_max);
        if !intact {
            let found = Kept::of(recovered).describe();
            let what = format!(
                "replica {id} finds {found}; durable was {}, with {} writes under way, and it applied through {applied}",
                model.durable.describe(),
                model.under_way.len(),
            );
            return Err((rule::DURABILITY_LOST, what));
        }
        model.begin(recovered);
        Ok(())
    }

    /// A base is where all have been, or will be.
    fn agrees(&mut self, base: &Base, id: ReplicaId) -> Result<(), Breach> {
        let index = base.index.0;
        let Some(committed) = self.agreed.at(index) else {
            return Err((
                rule::COMMITTED_CHANGED,
                format!("replica {id} has a base at {index}; nobody applied that far"),
            ));
        };
        if (committed.term, committed.chain) != (base.term.0, base.chain) {
            let (term, chain) = (committed.term, committed.chain);
            let what = format!(
                "replica {id} has a base at {index} of term {} with chain {:?}; agreed are {term} and {chain:?}",
                base.term, base.chain
            );
            return Err((rule::COMMITTED_CHANGED, what));
        }
        if self.forged == Some(id) || !base.has_state() {
            return Ok(());
        }
        let digest = Digest(*blake3::hash(&base.state).as_bytes());
        self.agreed.state(index, digest).map_err(|what| (rule::STATE_DIFFERS, format!("base: {what}")))
    }

    pub(in crate::rules) fn taken(
        &mut self,
        id: ReplicaId,
        effects: &Effects,
        term: u64,
        leads: bool,
        digest: &dyn Fn() -> Digest,
    ) -> Result<(), Breach> {
        let Some(mut model) = self.replicas.remove(&id) else { return Ok(()) };
        let result = self.taken_by(&mut model, effects, term, leads, digest);
        self.replicas.insert(id, model);
        result?;
        self.check_own_term(id)
    }

    fn taken_by(
        &mut self,
        model: &mut ReplicaModel,
        effects: &Effects,
        term: u64,
        leads: bool,
        digest: &dyn Fn() -> Digest,
    ) -> Result<(), Breach> {
        if model.leads.is_some_and(|(led, _)| !leads || led != term) {
            model.leads = None;
        }
        if model.commit_told_before != model.commit_told {
            model.commit_told_before.clone_from(&model.commit_told);
        }
        let is_durable = model.under_way.iter().all(|written| written.base.is_none() && written.entries.is_empty());
        model.campaigns.wrote(&effects.write.entries);
        let configurations = self.agreed.configurations_for(model.applied + 1);
        model.campaigns.check(model.id, effects, configurations, model.applied, is_durable)?;
        if effects.send_now.iter().any(asks_to_quiesce) {
            self.check_sleep(model, effects)?;
        }
        model.write(effects)?;
        if leads {
            self.check_change(model, effects, term)?;
        }
        if model.promises_unsynced() && !effects.send_now.is_empty() {
            let what = format!("{} messages leave at once; term or vote is not durable", effects.send_now.len());
            return Err((rule::PROMISE_BEFORE_SYNC, what));
        }
        model.may_leave += effects.send_now.len();
        if term < model.live.hard_state.term {
            let what = format!("replica is in term {term}; it wrote {}", model.live.hard_state.term);
            return Err((rule::PROMISE_REGRESSED, what));
        }
        if let Some(base) = effects.installed_base() {
            self.agrees(base, model.id)?;
            model.applied = base.index.0;
            model.is_loaded = !base.has_state();
        }
        self.check_entries(model, effects)?;
        if leads && model.leads.is_none() {
            self.elected(model, term)?;
        }
        self.apply(model, effects, term, digest)
    }

    fn check_entries(&mut self, model: &ReplicaModel, effects: &Effects) -> Result<(), Breach> {
        for entry in &effects.write.entries {
            let previous = model.live.term_of(entry.index - 1);
            self.agreed.exists(entry.index, mark_of(entry), previous).map_err(|what| (rule::LOG_MATCHING, what))?;
        }
        Ok(())
    }

    /// Election safety (Raft, 3.2) and leader completeness (3.6.3).
    fn elected(&mut self, model: &mut ReplicaModel, term: u64) -> Result<(), Breach> {
        model.leads = Some((term, model.live.hard_state.commit));
        model.led = term;
        let leader = *self.agreed.leaders.entry(term).or_insert(model.id);
        if leader != model.id {
            return Err((rule::ELECTION_SAFETY, format!("replica {} leads term {term}; so does {leader}", model.id)));
        }
        for (index, committed) in self.agreed.after(model.live.base.0) {
            if committed.seen_in < term && model.live.term_of(index) != Some(committed.term) {
                let held = model.live.term_of(index);
                let what = format!(
                    "leader {} of term {term} has {held:?} at {index}, where term {} is committed since term {}",
                    model.id, committed.term, committed.seen_in
                );
                return Err((rule::LEADER_INCOMPLETE, what));
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        model: &mut ReplicaModel,
        effects: &Effects,
        term: u64,
        digest: &dyn Fn() -> Digest,
    ) -> Result<(), Breach> {
        for frame in &effects.frames {
            let index = frame.index.0;
            if index != model.applied + 1 {
                return Err((rule::APPLIED_GAP, format!("{index} is applied after {}", model.applied)));
            }
            if !model.durable.holds(index, frame.term.0) {
                let what =
                    format!("{index}/{} is applied; durable here is {:?}", frame.term, model.durable.term_of(index));
                return Err((rule::APPLIED_GAP, what));
            }
            model.applied = index;
            let is_new = self.agreed.apply(frame, term).map_err(|what| (rule::COMMITTED_CHANGED, what))?;
            if self.forged.is_none() {
                self.agreed.results(frame).map_err(|what| (rule::STATE_DIFFERS, what))?;
            }
            if is_new {
                self.check_majority(Some(model), index, frame.term.0)?;
                if index.is_multiple_of(DIGEST_EVERY) {
                    let reference = self.agreed.reference_digest(index);
                    reference
                        .map_or(Ok(()), |digest| self.agreed.state(index, digest))
                        .map_err(|what| (rule::STATE_DIFFERS, what))?;
                }
            }
        }
        model.applied_most = model.applied_most.max(model.applied);
        let last = model.applied;
        if std::mem::take(&mut model.is_loaded) {
            self.agreed.past.check(last, digest()).map_err(|what| (rule::SNAPSHOT_WHOLE, what))?;
        }
        let worth_it = last.is_multiple_of(DIGEST_EVERY) || self.agreed.knows_digest(last);
        if !effects.frames.is_empty() && worth_it && self.forged != Some(model.id) {
            self.agreed.state(last, digest()).map_err(|what| (rule::STATE_DIFFERS, what))?;
        }
        Ok(())
    }

    pub(in crate::rules) fn can_spare(&self, node: u32) -> bool {
        let last = self.agreed.last();
        let Some(term) = self.agreed.at(last).map(|committed| committed.term) else { return false };
        let holds = |id: &&u64| {
            let replica = self.replicas.get(&ReplicaId(**id));
            let intact = replica.filter(|replica| !replica.is_lost && !replica.is_damaged);
            ReplicaId(**id).node().0 != node && intact.is_some_and(|replica| replica.durable.holds(last, term))
        };
        let majority = |ids: &[u64]| ids.iter().filter(holds).count() > ids.len() / 2;
        let conf = self.agreed.configuration();
        majority(&conf.voters) && (conf.voters_outgoing.is_empty() || majority(&conf.voters_outgoing))
    }

    /// What is applied lies on a majority's disks. `model` is the replica that is looked at, if it is not in its place
    /// now.
    fn check_majority(&self, model: Option<&ReplicaModel>, index: u64, term: u64) -> Result<(), Breach> {
        let holds = |id: &u64| {
            let id = ReplicaId(*id);
            let known = || self.replicas.get(&id).map(|known| &**known);
            let replica = model.filter(|model| model.id == id).or_else(known);
            replica.is_some_and(|replica| replica.answers_for(index, term))
        };
        let majority = |ids: &[u64]| ids.iter().filter(|id| holds(id)).count() > ids.len() / 2;
        let enough = |conf: &ConfState| {
            majority(&conf.voters) && (conf.voters_outgoing.is_empty() || majority(&conf.voters_outgoing))
        };
        let configurations = self.agreed.configurations_for(index);
        if configurations.iter().any(|(_, conf)| enough(conf)) {
            return Ok(());
        }
        let conf = &configurations[configurations.len() - 1].1;
        let holders: Vec<String> = self
            .replicas
            .values()
            .map(|replica| &**replica)
            .chain(model)
            .filter(|replica| replica.answers_for(index, term))
            .map(|replica| replica.id.to_string())
            .collect();
        let ids = |ids: &[u64]| ids.iter().map(|id| ReplicaId(*id).to_string()).collect::<Vec<_>>().join(" ");
        Err((
            rule::COMMIT_UNSAFE,
            format!(
                "entry {index}/{term} is taken for committed; of voters [{}] and outgoing [{}] these have it on disk: {}",
                ids(&conf.voters),
                ids(&conf.voters_outgoing),
                holders.join(" ")
            ),
        ))
    }

    /// A leader that commits more than it was elected with has an entry of its own term on a majority's disks (Raft,
    /// 5.4.2).
    fn check_own_term(&mut self, id: ReplicaId) -> Result<(), Breach> {
        let Some(model) = self.replicas.get(&id) else { return Ok(()) };
        let Some((term, elected_with)) = model.leads else { return Ok(()) };
        if model.applied <= elected_with || elected_with == u64::MAX {
            return Ok(());
        }
        let own = (model.live.base.0 + 1..=model.live.last())
            .rev()
            .take_while(|index| model.live.term_of(*index) == Some(term));
        let Some(first) = own.last() else {
            let what = format!("leader of term {term} commits {}, and has no entry of its own", model.applied);
            return Err((rule::COMMIT_UNSAFE, what));
        };
        self.check_majority(None, first.max(model.applied.min(model.live.last())), term)
            .or_else(|_| self.check_majority(None, first, term))?;
        if let Some(model) = self.replicas.get_mut(&id) {
            model.leads = Some((term, u64::MAX)); // once is enough
        }
        Ok(())
    }

    pub(in crate::rules) fn persisted(&mut self, id: ReplicaId, number: u64) -> Result<(), Breach> {
        self.replicas.get_mut(&id).map_or(Ok(()), |model| model.persisted(number))
    }

    pub(in crate::rules) fn sent(&mut self, id: ReplicaId, message: &Message) -> Result<(), Breach> {
        let Some(model) = self.replicas.get_mut(&id) else { return Ok(()) };
        if model.may_leave == 0 {
            return Err((rule::PROMISE_BEFORE_SYNC, format!("{:?} leaves; none may by now", message.msg_type())));
        }
        model.may_leave -= 1;
        model.check_promise(message)?;
        let kind = message.msg_type();
        if kind == MessageType::MsgRequestVoteResponse && !message.reject {
            model.check_candidate(message)?;
            return self.votes(id, message.term, ReplicaId(message.to));
        }
        if kind == MessageType::MsgRequestVote {
            return self.votes(id, message.term, id);
        }
        if kind == MessageType::MsgAppend {
            return self.sent_append(id, message);
        }
        if kind == MessageType::MsgReadIndex {
            let context = message.entries.first().map(|entry| entry.data.clone()).unwrap_or_default();
            if !model.read_contexts.insert(context.clone()) {
                return Err((
                    rule::CONTEXT_REUSED,
                    format!("a read is asked for as {context:x}, as an earlier one was"),
                ));
            }
        }
        Ok(())
    }

    /// A leader changes the membership only after it has committed an entry of its own term (Ongaro, raft-dev, July
    /// 2015): such an entry lies durably on a majority by then.
    fn check_change(&self, model: &ReplicaModel, effects: &Effects, term: u64) -> Result<(), Breach> {
        let is_change = |entry: &&raft::eraftpb::Entry| entry.entry_type() != EntryType::EntryNormal;
        let Some(change) = effects.write.entries.iter().find(is_change).filter(|change| change.term == term) else {
            return Ok(());
        };
        let applied = effects.frames.last().map_or(model.applied, |frame| frame.index.0);
        if let Some([before, next]) = model.changes.range(applied + 1..).copied().collect::<Vec<_>>().first_chunk() {
            let what =
                format!("leader of term {term} changes the membership at {next}; that of {before} is not applied");
            return Err((rule::CHANGE_BEFORE_COMMIT, what));
        }
        let own = (model.live.base.0 + 1..change.index).rev();
        let first = own.take_while(|index| model.live.term_of(*index) == Some(term)).last();
        let committed = first.is_some_and(|first| self.check_majority(Some(model), first, term).is_ok());
        if committed || model.live.base.1 == term {
            return Ok(());
        }
        let what = format!(
            "leader of term {term} changes the membership at {}; nothing of its term is committed",
            change.index
        );
        Err((rule::CHANGE_BEFORE_COMMIT, what))
    }

    /// A group quiesces only when a majority is told so, and all who are told have the whole log. `model`
    /// is the leader as it was before this turn's writes, which may come of what woke it again.
    fn check_sleep(&self, model: &ReplicaModel, effects: &Effects) -> Result<(), Breach> {
        let (last, term) = (model.live.last(), model.live.last_term());
        let told = effects.send_now.iter().filter(|message| asks_to_quiesce(message)).map(|message| message.to);
        let told = Vec::from_iter(told.chain([model.id.0]));
        let is_majority = |voters: &[u64]| voters.iter().filter(|id| told.contains(id)).count() > voters.len() / 2;
        if !self.agreed.configurations_for(last + 1).iter().any(|(_, conf)| is_majority(&conf.voters)) {
            return Err((rule::SLEEP_UNMATCHED, format!("only {told:x?} are sent to sleep")));
        }
        let lacks = |id: &&u64| {
            let replica = self.replicas.get(&ReplicaId(**id));
            #[allow(clippy::borrowed_box)] // what the map holds
            let counts = |replica: &&Box<ReplicaModel>| !replica.is_lost && !replica.is_damaged;
            replica.filter(counts).is_some_and(|replica| !replica.durable.holds(last, term))
        };
        let Some(lacking) = told.iter().find(lacks) else { return Ok(()) };
        let what = format!("the group is sent to sleep behind {last}/{term}, which {} lacks", ReplicaId(*lacking));
        Err((rule::SLEEP_UNMATCHED, what))
    }

    fn votes(&mut self, id: ReplicaId, term: u64, candidate: ReplicaId) -> Result<(), Breach> {
        let first = *self.agreed.votes.entry((id, term)).or_insert(candidate);
        if first != candidate {
            let what = format!("replica {id} votes for {candidate} in term {term}; it voted for {first}");
            return Err((rule::PROMISE_REGRESSED, what));
        }
        Ok(())
    }

    fn sent_append(&mut self, id: ReplicaId, message: &Message) -> Result<(), Breach> {
        let mut previous = message.log_term;
        for (entry, index) in message.entries.iter().zip(message.index + 1..) {
            if entry.index != index {
                let what = format!("replica {id} sends entry {} in the place of {index}", entry.index);
                return Err((rule::LOG_MATCHING, what));
            }
            let known = Some(previous).filter(|term| *term > 0);
            self.agreed.exists(entry.index, mark_of(entry), known).map_err(|what| (rule::LOG_MATCHING, what))?;
            previous = entry.term;
        }
        let Some(model) = self.replicas.get_mut(&id) else { return Ok(()) };
        let (term, commit) = (message.term, message.commit);
        // To each follower by itself, and from turn to turn: within one, Raft adds to messages that it has put together
        // already, and what it adds brings the first of them the newest commit.
        let told = model.commit_told_before.get(&message.to).copied().unwrap_or_default();
        if told.0 == term && commit < told.1 && model.leads.is_some() {
            let what = format!("leader of term {term} tells {:x} commit {commit} after {}", message.to, told.1);
            return Err((rule::PROMISE_REGRESSED, what));
        }
        let highest = model.commit_told.entry(message.to).or_default();
        *highest = (*highest).max((term, commit));
        if commit <= self.agreed.last() || commit <= self.agreed.commit_checked {
            return Ok(());
        }
        let Some(held) = model.live.term_of(commit) else {
            let what = format!("commit {commit} is told; the leader's log ends at {}", model.live.last());
            return Err((rule::COMMIT_UNSAFE, what));
        };
        self.check_majority(None, commit, held)?;
        self.agreed.commit_checked = commit;
        Ok(())
    }
}
