//! Validates a snapshot that the leader sent, and restores its state machine before Raft takes it.

use super::{check_level, Incoming, Replica};
use crate::inbound::{self, StepRejection};
use crate::machine::StateMachine;
use crate::membership;
use balsa_common::ids::{ReplicaId, Term};
use balsa_storage::journal::base::Base;
use raft::eraftpb::{Message, Snapshot};

impl<S: StateMachine> Replica<S> {
    /// The base that a snapshot message offers, unless Raft would reject or ignore it.
    pub(crate) fn offered_base(&self, message: &Message) -> Option<Base> {
        let raft = &self.raw_node.raft;
        inbound::check(raft, message).ok()?;
        let base = decode_snapshot(message.get_snapshot(), self.options.id).ok()?;
        (message.term >= raft.term && base.index.0 > raft.raft_log.committed).then_some(base)
    }

    /// A snapshot: decoded and restored before Raft takes it, since it can't be refused afterwards.
    pub(super) fn step_snapshot(&mut self, mut message: Message) -> Result<(), StepRejection> {
        let raft = &self.raw_node.raft;
        let snapshot = message.get_snapshot();
        let (index, term) = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        let refuse = |reason: &str| StepRejection::Snapshot { index, reason: reason.to_owned() };
        if message.term < raft.term || index <= raft.raft_log.committed {
            // Late: Raft answers it without looking inside, unless it contradicts what is committed.
            if index > 0 && index == raft.raft_log.committed && !raft.raft_log.match_term(index, term) {
                return Err(refuse("it conflicts with committed entries"));
            }
            return self.step_raft(message);
        }
        let base = decode_snapshot(snapshot, self.options.id).map_err(refuse)?;
        if term > message.term {
            return Err(refuse("its term is higher than its sender's"));
        }
        check_level::<S>(&base.state, self.options.level).map_err(|newer| refuse(&newer.to_string()))?;
        let restored = self.restored.take().filter(|(restored, _)| *restored == index);
        let machine = match restored.and_then(|(_, machine)| machine) {
            Some(machine) => machine,
            None => S::restore(&base.state).map_err(|reason| StepRejection::Snapshot { index, reason })?,
        };
        message.mut_snapshot().mut_metadata().set_conf_state(base.conf_state.clone());
        self.step_raft(message)?;
        let taken = self.raw_node.snap().map(|snapshot| (snapshot.get_metadata().index, snapshot.get_metadata().term));
        if taken == Some((index, term)) {
            self.incoming = Some(Box::new(Incoming { base, machine }));
        }
        Ok(())
    }

    /// Holds the state machine of a snapshot that is stepped next, or lets go of one that was not taken.
    pub(crate) fn hold_restored(&mut self, restored: Option<(&Message, Option<S>)>) {
        self.restored = restored.map(|(message, machine)| (message.get_snapshot().get_metadata().index, machine));
    }

    pub(crate) fn has_restored(&self, message: &Message) -> bool {
        self.restored.as_ref().is_some_and(|(index, _)| *index == message.get_snapshot().get_metadata().index)
    }
}

/// The base inside a snapshot, as replica `me` takes it up.
///
/// A snapshot is the log's oldest base, which may be older than the entry that made `me` a member; Raft ignores a
/// snapshot whose configuration lacks its receiver. So `me` takes itself for a learner meanwhile: it neither votes by
/// its own will nor counts, and the entry that really adds it follows.
fn decode_snapshot(snapshot: &Snapshot, me: ReplicaId) -> Result<Base, &'static str> {
    let mut base = Base::decode(snapshot.data.clone()).ok_or("it cannot be decoded")?;
    let metadata = snapshot.get_metadata();
    if base.index.0 != metadata.index || base.term.0 != metadata.term || base.term == Term::ZERO {
        return Err("its contents do not match its metadata");
    }
    if base.conf_state != *metadata.get_conf_state() || !membership::is_sound(&base.conf_state) {
        return Err("configuration");
    }
    if !membership::is_member(&base.conf_state, me) {
        base.conf_state.learners.push(me.0);
    }
    Ok(base)
}
