//! Stages the rare coincidences that [`Meeting`] lists.
//!
//! The world stages one every few seconds, in addition to random faults, and clients provide two more. Each requires
//! its fault classes to be enabled. It sets up its preconditions, and may then wait for a trigger (`aims.rs`).

use super::super::aims::Ambush;
use super::super::upgrades::NEXT;
use super::{now_us, Action, End, FaultClass, Strikes};
use crate::faults::Meeting;
use balsa::ids::{GroupId, NodeId};
use balsa::state::catalog::TopicKind;
use rand::seq::SliceRandom;
use rand::Rng;
use std::time::Duration;

/// So long a meeting waits for its event.
const AMBUSH_US: u64 = 20_000_000;
/// Within so long a change of keys is applied, if all is well.
const APPLIED_US: u64 = 200_000;
/// Between two nodes that are upgraded.
const UPGRADE_EVERY_MS: u64 = 800;
const ROTS: [FaultClass; 3] = [FaultClass::RotBit, FaultClass::RotBlock, FaultClass::RotFile];

impl Strikes {
    /// Arranges one of the meetings that this run can have, and puts the next on the agenda.
    pub(super) fn meet(&mut self) {
        let possible: Vec<Meeting> = Meeting::ALL.iter().copied().filter(|one| self.can_have(*one)).collect();
        let Some(meeting) = possible.choose(&mut self.rng).copied() else { return };
        let pause = if self.arrange(meeting).is_some() { 6_000..16_000 } else { 1_000..4_000 };
        let pause = self.rng.gen_range(pause);
        self.later(pause, Action::Meet);
    }

    fn can_have(&self, meeting: Meeting) -> bool {
        let has = |class| self.options.has(class);
        match meeting {
            // An operator who goes back too late puts back an identity that has not asked.
            Meeting::LateGrant => has(FaultClass::RotBit) && !has(FaultClass::Upgrade) && !self.options.over_budget,
            Meeting::VoterOutAtElection => has(FaultClass::Membership) && has(FaultClass::Kill),
            Meeting::LeadsBehindSnapshot => {
                has(FaultClass::ClockStep) && has(FaultClass::Transfer) && !self.options.are_clocks_right
            }
            Meeting::PlanChangedBehindVote => has(FaultClass::Membership),
            Meeting::TwoFilesDamaged => ROTS.into_iter().any(has),
            Meeting::OldProgramLeaves => has(FaultClass::Membership) && has(FaultClass::Upgrade),
            Meeting::BatchAtDeafLeader | Meeting::ProgressBehindPause => false,
        }
    }

    /// `None` if it can't be had now.
    fn arrange(&mut self, meeting: Meeting) -> Option<()> {
        let log = self.logs.choose(&mut self.rng)?.clone();
        let (node, text) = match meeting {
            Meeting::LateGrant => self.asks_unheard()?,
            Meeting::VoterOutAtElection => {
                let leader = self.aims.leader_of(log.group).filter(|leader| self.machine(*leader).end(End::Kill))?;
                self.stage.met(meeting, leader);
                match self.options.replicas_least() < self.options.nodes && self.rng.gen() {
                    true => self.has_fewer_replicas(log)?,
                    false => self.moves(log)?,
                }
            }
            Meeting::LeadsBehindSnapshot => {
                let leader = self.aims.leader_of(log.group)?;
                let node = *self.others(leader).choose(&mut self.rng)?;
                let text = format!("is cut off while {} is trimmed", log.key);
                self.cut_for(self.around(node), 5_000..8_000);
                self.trims_later(log, leader, Duration::from_secs(3));
                self.aims.lie_in_wait(Ambush { meeting, place: None, until_us: now_us() + AMBUSH_US });
                (node, text)
            }
            Meeting::PlanChangedBehindVote => {
                self.aims.lie_in_wait(Ambush { meeting, place: None, until_us: now_us() + AMBUSH_US });
                (self.joined > 0).then(|| self.moves(log))??
            }
            Meeting::TwoFilesDamaged => {
                let classes: Vec<FaultClass> = ROTS.into_iter().filter(|class| self.options.has(*class)).collect();
                let class = *classes.choose(&mut self.rng)?;
                self.rot(class, true)?
            }
            Meeting::OldProgramLeaves => (self.upgrades_all_but_one()?, "keeps the present release".to_owned()),
            Meeting::BatchAtDeafLeader | Meeting::ProgressBehindPause => return None,
        };
        self.stage.event(node, "arranged", &[meeting as u64], || format!("{meeting}: {text}"));
        Some(())
    }

    /// The event has come that a meeting waited for.
    pub(super) fn came(&mut self, meeting: Meeting, node: u32, group: GroupId) {
        self.stage.met(meeting, node);
        if meeting == Meeting::ProgressBehindPause {
            let ms = self.rng.gen_range(30..100);
            return self.later(ms, Action::Resume(node));
        }
        let partition = self.stage.lock().rules.catalog().and_then(|catalog| catalog.partition(group).cloned());
        let Some(partition) = partition.filter(|_| !self.healing) else { return };
        let (client, topic, number) = (self.desk_client.clone(), partition.topic_name.to_string(), partition.number);
        if meeting == Meeting::LeadsBehindSnapshot {
            self.steps_clock(node);
            self.desk.spawn(async move { drop(client.transfer_leader(&topic, number, node).await) });
            return;
        }
        // The news is held up, or left to the next leader.
        match self.rng.gen() {
            true if self.options.has(FaultClass::Pause) => drop(self.pauses(node, 100..1_000)),
            false if self.options.has(FaultClass::Kill) => _ = self.machine(node).end(End::Kill),
            _ => {}
        }
        let before: Vec<NodeId> = partition.members.voters.iter().map(|voter| voter.node()).collect();
        self.desk.spawn(async move { drop(client.move_partition(&topic, number, &before, false).await) });
    }

    /// The leader of a group hears nobody for longer than it waits for a commit. What it sends arrives.
    pub(super) fn deafens_leader(&mut self, group: u64) {
        let cuts = self.options.has(FaultClass::LeaderFromFollowers) && !self.healing;
        let Some(leader) = self.aims.leader_of(group).filter(|_| cuts) else { return };
        let (mut cut, sim) = (self.around(leader), self.machine(leader).sim);
        cut.retain(|(_, to)| *to == sim);
        self.cut_for(cut, 3_000..4_500);
        self.stage.met(Meeting::BatchAtDeafLeader, leader);
    }

    /// A node is to stand still when it has applied the next change of keys.
    pub(super) fn awaits_keys(&mut self, node: u32) {
        let keys = self.stage.lock().rules.catalog().and_then(|catalog| catalog.internal_group(TopicKind::Keys));
        if let Some(keys) = keys.filter(|_| self.options.has(FaultClass::Pause) && !self.healing) {
            let (place, until_us) = (Some((node, keys)), now_us() + APPLIED_US);
            self.aims.lie_in_wait(Ambush { meeting: Meeting::ProgressBehindPause, place, until_us });
        }
    }

    /// One node after the other gets the next release. Answers the one that leaves instead.
    fn upgrades_all_but_one(&mut self) -> Option<u32> {
        let is_free = self.joined > 0 && self.leaves.is_none() && self.upgrades.kept_old.is_none();
        let old = self.running().filter(|node| is_free && self.machine(*node).program() != NEXT)?;
        self.upgrades.kept_old = Some(old);
        let mut ms = 0;
        for node in (1..=self.options.machines()).filter(|node| *node != old) {
            self.later(ms, Action::Upgrade(node));
            ms += UPGRADE_EVERY_MS;
        }
        self.later(ms, Action::OldOneLeaves(old));
        Some(old)
    }

    pub(super) fn old_one_leaves(&mut self, node: u32) {
        if self.leaves.is_none() {
            self.removes(node);
            self.stage.met(Meeting::OldProgramLeaves, node);
        }
    }

    /// The node that is never upgraded, since it leaves.
    pub(super) fn leaves_old(&self) -> Option<u32> {
        self.leaves.filter(|node| self.upgrades.kept_old == Some(*node))
    }

    /// The node that has kept the present release to the end.
    pub fn still_old(&self) -> Option<u32> {
        self.upgrades.kept_old.filter(|node| self.machine(*node).program() != NEXT)
    }
}
