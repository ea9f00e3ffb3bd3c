//! Decodes a large snapshot in the background before the replica installs it, so that other groups are not delayed.

use super::{Common, Host, Hosted, Shell};
use crate::jobs::{Job, JobDone, Owner};
use crate::machine::StateMachine;
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::limits::LARGE_SNAPSHOT_BYTES;
use balsa_storage::journal::base::Base;
use raft::eraftpb::{Message, MessageType};
use std::any::Any;

/// A snapshot that a peer sent, and the state machine that it holds, if it can be read.
pub struct Restored {
    pub from: NodeId,
    pub message: Message,
    machine: Option<Box<dyn Any + Send>>,
}

fn restore<S: StateMachine>(owner: Owner, from: NodeId, message: Message) -> Job {
    Box::pin(async move {
        let base = Base::decode(message.get_snapshot().data.clone());
        let machine = base.and_then(|base| S::restore(&base.state).ok());
        let machine = machine.map(|machine| Box::new(machine) as Box<dyn Any + Send>);
        JobDone::Restored { owner, restored: Box::new(Restored { from, message, machine }) }
    })
}

impl<S: StateMachine> Hosted<S> {
    /// Takes a message that has to wait until its snapshot is restored.
    pub(super) fn restores_first(
        &mut self,
        from: NodeId,
        message: Message,
        node: &Common,
        shell: &mut impl Shell<Machine = S>,
    ) -> Option<Message> {
        if message.msg_type() != MessageType::MsgSnapshot || self.replica.has_restored(&message) {
            return Some(message);
        }
        if let Some(base) = self.replica.offered_base(&message).filter(|base| !base.has_state()) {
            self.fetch_snapshot((from, message, base), node, shell);
            return None;
        }
        if message.get_snapshot().data.len() < LARGE_SNAPSHOT_BYTES {
            return Some(message);
        }
        // Another one that comes meanwhile is sent again, if it is still wanted then.
        if !std::mem::replace(&mut self.restoring, true) {
            shell.run_aside(restore::<S>(self.owner(), from, message));
        }
        None
    }
}

impl<S: StateMachine> Host<S> {
    /// The replica can take it now. One that can't be read it refuses by itself.
    pub(super) fn restored(&mut self, owner: Owner, restored: Restored, shell: &mut impl Shell<Machine = S>) {
        let Restored { from, message, machine } = restored;
        let group = owner.group;
        let Some(hosted) = self.groups.get_mut(&group).filter(|hosted| hosted.id == owner.replica) else { return };
        hosted.restoring = false;
        let machine = machine.and_then(|machine| machine.downcast::<S>().ok());
        self.step_restored(from, group, message, machine.map(|machine| *machine), shell);
    }

    /// Delivers a snapshot message whose state is `machine`.
    pub(super) fn step_restored(
        &mut self,
        from: NodeId,
        group: GroupId,
        message: Message,
        machine: Option<S>,
        shell: &mut impl Shell<Machine = S>,
    ) {
        self.act(group, |hosted| hosted.replica.hold_restored(Some((&message, machine))));
        self.step(from, group, message, shell);
        self.act(group, |hosted| hosted.replica.hold_restored(None));
    }
}
