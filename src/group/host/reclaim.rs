//! Reclaims the disk space of trimmed records that share a segment with newer ones, and has erased ones removed from
//! the journal.

use super::{Common, Host, Hosted, Shell};
use crate::jobs;
use crate::machine::StateMachine;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_storage::journal::GroupWrite;
use balsa_storage::segments::Reclaim;
use slog::o;

/// How long [`Host::hold_files`] lasts, in units of `reclaim_ticks`.
const HOLD_ROUNDS: u64 = if cfg!(madsim) { 1 } else { 3 };

/// How often the journal erases at most, in the same unit. Each time, it rewrites its files.
const JOURNAL_ERASURE_ROUNDS: u64 = if cfg!(madsim) { 1 } else { 3 };

impl<S: StateMachine> Hosted<S> {
    /// Takes the next step to remove erased records from the journal. Returns whether there is another one.
    fn erase_from_journal(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) -> bool {
        // The journal keeps the entries after the durable base.
        let durable = self.durable_start.erasure;
        let is_due = node.tick.is_multiple_of(JOURNAL_ERASURE_ROUNDS * node.options.reclaim_ticks);
        if is_due && std::mem::replace(&mut self.journal_erasure, durable) != durable {
            node.commits.add(GroupWrite { group: self.group, erases: true, ..GroupWrite::default() });
        }
        let agreed = self.replica.needed().erasure;
        if is_due && agreed != durable && !self.is_moving() {
            self.sync_segments(node, shell);
        }
        self.journal_erasure != agreed
    }

    /// Whether a pass has run. A replica that leaves can no longer follow an erasure, so all of its entries must go.
    pub(super) fn is_compacted(&self) -> bool {
        let needed = self.replica.needed();
        needed != needed.offset.into()
    }

    pub(super) fn hold_files(&mut self, node: &mut Common) {
        if !node.reserve_reached && !node.lacks_space {
            self.files_held_until = Some(node.tick + HOLD_ROUNDS * node.options.reclaim_ticks);
            node.trimmed.insert(self.group);
        }
    }
}

impl<S: StateMachine> Host<S> {
    /// Keeps a group's files for a while, so that compaction does not overtake a backup.
    pub fn hold_files(&mut self, group: GroupId) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.hold_files(&mut self.node);
        }
    }

    /// Whether [`Host::reclaim_trimmed`] is to be called in this tick.
    #[must_use]
    pub fn wants_reclaim(&self) -> bool {
        self.node.is_erasing || self.node.tick.is_multiple_of(self.node.options.reclaim_ticks)
    }

    /// Periodically reclaims the space of trimmed records in a segment that also has live ones. `segments::shorten`
    /// decides the next step and whether it is worthwhile. Whole segments below the log start are deleted without this.
    /// The catalog is skipped: its log is small and truncates itself.
    ///
    /// The rest of a segment is briefly stored twice, so only one is copied at a time. Returns whether a copy starts.
    /// The replicas of a group take turns, because copying slows down its clients, unless records must be erased.
    pub fn reclaim_trimmed(&mut self, may_copy: bool, shell: &mut impl Shell<Machine = S>) -> bool {
        let mut copies = false;
        self.node.is_erasing = false;
        if self.node.reserve_reached {
            // Earlier trims may be worth a copy now.
            for hosted in self.groups.values_mut() {
                hosted.segments.set_disk_full(true);
                if hosted.segments.holds_much_below(hosted.replica.needed()) {
                    self.node.trimmed.insert(hosted.group);
                }
            }
        }
        for group in std::mem::take(&mut self.node.trimmed) {
            let reclaims = group != GroupId::CATALOG && self.reclaim(group, may_copy, &mut copies, shell);
            let erases = self.groups.get_mut(&group).is_some_and(|it| it.erase_from_journal(&mut self.node, shell));
            if reclaims || erases {
                self.node.trimmed.insert(group);
            }
        }
        copies
    }

    /// Takes the next step for a group, if nothing else is under way there. Says whether there may be another one.
    fn reclaim(
        &mut self,
        group: GroupId,
        may_copy: bool,
        copies: &mut bool,
        shell: &mut impl Shell<Machine = S>,
    ) -> bool {
        let (Some(hosted), node) = (self.groups.get_mut(&group), &mut self.node) else { return false };
        hosted.advance_snapshot(node, shell);
        let has_space = !node.reserve_reached && !node.lacks_space;
        if hosted.files_held_until.is_some_and(|until| node.tick < until && has_space) {
            return true;
        }
        if hosted.files_held_until.take().is_some() {
            hosted.trim(shell);
            hosted.move_base_if_worth_it(node, shell);
        }
        if hosted.replica.machine().is_large() {
            return false; // its next snapshot frees the space
        }
        let start = hosted.replica.needed();
        // The base was taken before the replica knew that it may rely on the archive.
        if start.offset > hosted.durable_start.offset && hosted.replica.applied_index() == hosted.recorded_base {
            if hosted.is_moving() {
                return true;
            }
            hosted.durable_start = start;
            hosted.trim(shell);
        }
        hosted.segments.set_disk_full(node.reserve_reached);
        let erases = hosted.segments.must_erase(start);
        node.is_erasing |= erases && has_space;
        if !hosted.segments.holds_much_below(start) {
            hosted.reclaim_since = None;
            return false;
        }
        let since = *hosted.reclaim_since.get_or_insert(node.tick);
        if hosted.is_moving() || !may_copy || *copies {
            return true;
        }
        let copies_log = hosted.replica.machine().has_readers();
        let waits = node.tick < since + wait_ticks(hosted.id, &hosted.replica.voters(), node.options.reclaim_ticks);
        if copies_log && waits && has_space && !erases {
            return true;
        }
        // The copy must not use up the reserve; on a full disk a little has to do.
        let room = node.free_bytes.saturating_sub(node.options.reserve_bytes / 2).max(node.free_bytes / 8);
        let reclaim = match copies_log {
            true => hosted.segments.reclaim(start, room),
            false => hosted.segments.is_worth_sealing(start.offset).then_some(Reclaim::Seal),
        };
        match reclaim {
            None => {}
            Some(Reclaim::Seal) => {
                hosted.roll(node, shell);
                hosted.sync_segments(node, shell);
            }
            Some(Reclaim::Sync) => hosted.sync_segments(node, shell),
            Some(Reclaim::Shorten(job)) => {
                *copies = true;
                shell.run_aside(jobs::shorten::<S>(hosted.owner(), job, node.log.new(o!("group" => group.0))));
            }
        }
        true
    }
}

/// How long a replica waits after it saw that there is something to copy. All see it within `reclaim_ticks`, and look
/// again as often: two such spans keep the copies of neighbours one apart.
fn wait_ticks(id: ReplicaId, voters: &[ReplicaId], reclaim_ticks: u64) -> u64 {
    2 * reclaim_ticks * voters.iter().filter(|voter| **voter < id).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::NodeId;

    #[test]
    fn replicas_copy_one_after_the_other_whenever_they_look() {
        let voters = [1, 2, 5].map(|node| ReplicaId::new(NodeId(node), 1));
        // From tick 0 on there is something to copy. Each looks every ten ticks, at its own phase.
        let begins = |at: usize, phase: u64| phase + wait_ticks(voters[at], &voters, 10);
        for (one, next) in (0..100).map(|n| (n / 10, n % 10)) {
            assert!(begins(0, one) < 10);
            assert!(begins(0, one) + 10 < begins(1, next) && begins(1, one) + 10 < begins(2, next), "{one} {next}");
        }
    }
}
