//! Manages leadership when nodes connect and disconnect, and steps down when the disk is slow or full or the node is
//! stopping.

use super::{CommandError, Common, Host, Shell};
use crate::effects::Token;
use crate::machine::StateMachine;
use crate::membership::MemberChange;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use slog::{info, warn};

/// Ticks between two looks at free space, and at whether a leader should hand over because of it.
pub(super) const SPACE_TICKS: u64 = 3;

impl Common {
    /// Whether what is free is the journal's alone. Or a follower that a majority leaves behind would fill its disk to
    /// the last byte, and its journal, which can't do without another file now and then, would end the node. What stays
    /// in the journal instead is capped.
    pub(super) fn leaves_rest_to_journal(&self) -> bool {
        self.free_bytes < self.options.reserve_bytes / 2
    }
}

impl<S: StateMachine> Host<S> {
    /// A link to a node stands.
    pub fn peer_up(&mut self, peer: NodeId) {
        self.node.connected.insert(peer);
        self.node.healing.try_again();
        for hosted in self.groups.values_mut().filter(|hosted| hosted.has_member_on(peer)) {
            hosted.replica.wake(); // a node that starts anew needs to hear who leads
            hosted.ask_again_of(peer, &mut self.node);
            if hosted.replica.leader().is_none() {
                hosted.replica.campaign_soon(); // or a cluster that starts again would wait for a timeout
            }
            self.node.dirty.push(hosted.group);
        }
    }

    /// A node can't be reached, or is silent.
    pub fn peer_lost(&mut self, peer: NodeId) {
        self.node.connected.remove(&peer);
        for hosted in self.groups.values_mut() {
            // A replica that has not applied the change which brought its leader in does not know it as a member yet.
            let leads = hosted.replica.leader().is_some_and(|leader| leader.node() == peer);
            if !leads && !hosted.has_member_on(peer) {
                continue;
            }
            hosted.replica.wake();
            hosted.replica.leader_lost(peer);
            for member in hosted.replica.voters().into_iter().filter(|member| member.node() == peer) {
                hosted.replica.report_unreachable(member);
            }
            self.node.dirty.push(hosted.group);
        }
    }

    /// Suspends or restores this node's eligibility to lead: a leader whose sync hangs must not keep sending
    /// heartbeats. Returns whether that changed.
    pub fn set_retired(&mut self, retired: bool) -> bool {
        if self.node.retired == retired || self.node.stopping {
            return false;
        }
        self.node.retired = retired;
        self.set_may_lead(!retired);
        true
    }

    /// Whether the node is ineligible to lead because of a slow disk.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.node.retired
    }

    /// Gives up leading for good: the node stops.
    pub fn stop_leading(&mut self) {
        self.node.stopping = true;
        self.set_may_lead(false);
    }

    fn set_may_lead(&mut self, may_lead: bool) {
        for hosted in self.groups.values_mut() {
            hosted.replica.health = Some(self.node.conditions.health.clone());
            // Nobody could succeed a sole voter, and its next election would need the slow disk too.
            let is_sole = !self.node.stopping && hosted.replica.voters() == [hosted.id];
            hosted.replica.set_may_lead(may_lead || is_sole);
            self.node.dirty.push(hosted.group);
        }
    }

    /// Proposes a membership change. A leader that it removes first hands over to the healthiest voter.
    pub(crate) fn change_members(&mut self, group: GroupId, changes: &[MemberChange], token: Token) {
        let health = self.node.conditions.health.clone();
        self.act(group, |hosted| {
            hosted.replica.health = Some(health);
            hosted.replica.change_members(changes, token);
        });
    }

    /// How many groups are led here.
    #[must_use]
    pub fn led(&self) -> usize {
        self.groups.values().filter(|hosted| hosted.replica.is_leader()).count()
    }

    /// Hands leadership of a group to another node.
    ///
    /// # Errors
    /// If this node does not lead it, or the other one can't.
    pub fn transfer(&mut self, group: GroupId, to: NodeId) -> Result<(), CommandError> {
        let asked = self.act(group, |hosted| hosted.replica.transfer_leader(to));
        Ok(asked.ok_or(CommandError::NotHosted(group))??)
    }

    /// Whether free space is to be looked at in this tick, see [`Host::space`].
    #[must_use]
    pub fn wants_space(&self) -> bool {
        self.node.tick % SPACE_TICKS == 1
    }

    /// The hosts of a node share its disk, so only one of them should log when the reserve is reached.
    pub(crate) fn set_logs_space(&mut self, logs_space: bool) {
        self.node.logs_space = logs_space;
    }

    /// What is free on the disk.
    pub fn space(&mut self, free_bytes: u64, shell: &mut impl Shell<Machine = S>) {
        let node = &mut self.node;
        let reached = free_bytes < node.options.reserve_bytes || !node.refused_room.is_empty();
        let logs = node.logs_space || !node.refused_room.is_empty();
        if logs && reached && !node.reserve_reached {
            warn!(node.log, "free disk space is down to the reserve; appends are refused"; "free_bytes" => free_bytes,
                "advice" => "free disk space, or trim topics; see `balsa manual troubleshooting/a-full-disk`");
        } else if logs && node.reserve_reached && !reached {
            info!(node.log, "disk space is available again"; "free_bytes" => free_bytes);
        }
        node.reserve_reached = reached;
        let was_low = node.leaves_rest_to_journal();
        node.free_bytes = free_bytes;
        if was_low || node.leaves_rest_to_journal() {
            for hosted in self.groups.values_mut().filter(|hosted| super::is_for_clients(hosted.group)) {
                let is_paused = node.leaves_rest_to_journal() && !hosted.replica.is_leader() && hosted.can_spare(node);
                if std::mem::replace(&mut hosted.is_paused, is_paused) != is_paused {
                    shell.changed(hosted);
                }
            }
        }
        if !std::mem::take(&mut node.lacks_space) {
            return;
        }
        for hosted in self.groups.values_mut() {
            // A trim makes room, if there is any for its flush: it is tried again with each look.
            if hosted.no_space && (!node.leaves_rest_to_journal() || hosted.trim_makes_room()) {
                hosted.no_space = false;
                node.dirty.push(hosted.group);
                hosted.begin_reset(shell);
            }
            node.lacks_space |= hosted.no_space;
        }
    }

    /// Free bytes, as of the last look.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.node.free_bytes
    }

    /// Whether this node counts as full.
    #[must_use]
    pub fn reserve_reached(&self) -> bool {
        self.node.reserve_reached
    }

    /// Nodes that count as full, this one among them, as of the last tick.
    #[must_use]
    pub fn full(&self) -> &[NodeId] {
        &self.node.full
    }

    /// A leader whose own disk is full hands over to a node with room, as long as a majority has some.
    pub(super) fn leave_full_leadership(&mut self) {
        if !self.node.reserve_reached || !self.wants_space() {
            return;
        }
        for hosted in self.groups.values_mut() {
            hosted.replica.health = Some(self.node.conditions.health.clone());
            let is_unfit =
                |id: &ReplicaId| self.node.full.contains(&id.node()) || !self.node.connected.contains(&id.node());
            let room = hosted.replica.best_successor_but(is_unfit).map(ReplicaId::node);
            if let (true, Some(to)) = (hosted.replica.is_leader() && hosted.majority_outside(&self.node.full), room) {
                let _ = hosted.replica.transfer_leader(to);
                self.node.dirty.push(hosted.group);
            }
        }
    }
}
