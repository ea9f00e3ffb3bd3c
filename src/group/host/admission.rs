//! Decides whether an append is proposed, waits for the journal, or is refused.

use super::throttle::is_for_clients;
use super::{CommandError, Host, Hosted};
use crate::entry::Commands;
use crate::machine::{Command, StateMachine};
use crate::turn::CONGESTED_INFLIGHT_BYTES;
use balsa_common::ids::GroupId;

/// How long a leader's appends wait for a journal that stays over its cap, in election timeouts.
const PATIENCE: u64 = 5;

impl<S: StateMachine> Host<S> {
    /// Whether commands may be proposed here now. What may is counted as gone into the journal.
    ///
    /// # Errors
    /// If the group isn't hosted here, or there is no room for them.
    pub fn admit(&mut self, group: GroupId, commands: &Commands) -> Result<(), CommandError> {
        let node = &mut self.node;
        let vital = node.cap.is_passed() && commands.iter().all(|command| S::Command::is_vital(&command));
        let has_share =
            node.cap.is_passed() && !node.reserve_reached && node.cap.take_share(group, commands.entry_len());
        if !has_share && !node.cap.lets_by(group, vital, commands.entry_len()) {
            return Err(match node.reserve_reached {
                true => CommandError::DiskFull { group, full: vec![node.options.node] },
                false => CommandError::JournalFull,
            });
        }
        let hosted = self.groups.get(&group).filter(|hosted| !hosted.is_fenced());
        let hosted = hosted.ok_or(CommandError::NotHosted(group))?;
        let stuck = !node.full.is_empty() && !hosted.majority_outside(&node.full);
        if stuck && commands.iter().any(|command| S::Command::adds_data(&command)) {
            return Err(CommandError::DiskFull { group, full: node.full.clone() });
        }
        node.cap.admitted_bytes += commands.entry_len() as u64;
        if is_for_clients(group) {
            node.note_appended(commands.entry_len() as u64);
        }
        Ok(())
    }

    /// Whether these commands should wait before they are admitted: their pipeline or links are full, the journal's disk is
    /// behind, or the journal is over its cap and has not been for long. Nothing can hold them back afterwards.
    pub(crate) fn must_wait(&self, group: GroupId, commands: &Commands) -> bool {
        let (node, leader) = (&self.node, self.serving(group).filter(|hosted| hosted.replica.is_leader()));
        let is_busy = |hosted: &Hosted<S>| {
            let pending = hosted.replica.pending_bytes();
            let wanted = pending + commands.entry_len() as u64;
            pending >= node.options.replica.pipeline_bytes
                || node.cap.delays(group, wanted)
                || wanted > CONGESTED_INFLIGHT_BYTES && hosted.is_congested(node) && !self.is_coordination(group)
        };
        if leader.is_some_and(is_busy) {
            return true;
        }
        if !node.cap.is_passed() || !node.reserve_reached && node.cap.has_share(group, commands.entry_len()) {
            return false;
        }
        let timeouts = if leader.is_some() && !node.reserve_reached { PATIENCE } else { 1 };
        node.tick - node.over_cap_since < timeouts * node.options.replica.election_ticks as u64
    }

    pub(crate) fn is_coordination(&self, group: GroupId) -> bool {
        self.node.cap.is_coordination(group)
    }

    pub(crate) fn set_coordination_groups(&mut self, groups: &[GroupId]) {
        groups.clone_into(&mut self.node.cap.coordination);
    }
}
