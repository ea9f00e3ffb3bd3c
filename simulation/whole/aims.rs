//! Triggered faults. Observes every replica step and disk operation, and injects an armed fault when its trigger fires.
//! Also tracks leaders, and whether a node with a hung disk remains leader.
//!
//! Operators and staged coincidences can also wait for a trigger, to act at a moment that chance would rarely pick.
//!
//! A fault is injected immediately, on the triggering task, so that task's next step never runs. Some faults are
//! delayed briefly instead, so that messages just sent can leave.

use super::large_states::is_snapshot;
use super::machine::{End, Happened, Machine, Watch};
use super::stage::{now_us, Stage};
use crate::faults::{Meeting, Moment, Trigger};
use crate::rule;
use balsa::group::entry;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, ProducerId};
use balsa::state::partition::PartitionCommand;
use balsa::storage::disk::sim::{Operation, OperationKind};
use balsa::storage::segments::EntryKind;
use raft::eraftpb::{Entry, EntryType, MessageType};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Events that this world aims at.
pub const TRIGGERS: &[Trigger] = &[
    Trigger::AfterVote,
    Trigger::BetweenWriteAndSync,
    Trigger::AfterSyncBeforeAnswer,
    Trigger::SegmentSeal,
    Trigger::FileRecycling,
    Trigger::Rename,
    Trigger::FirstEntryOfTerm,
    Trigger::MidTransfer,
    Trigger::SnapshotInstall,
    Trigger::BaseMoved,
    Trigger::GroupCreated,
    Trigger::SnapshotFile,
];

/// A fault that waits for its event.
#[derive(Clone, Debug)]
pub struct Aim {
    pub trigger: Trigger,
    /// On this node; on any.
    pub node: Option<u32>,
    /// How many such events pass before it strikes.
    pub skip: u32,
    pub end: End,
    /// Zero: on the spot.
    pub after: Duration,
    /// Whom else it takes along.
    pub all: bool,
    /// Not any more after this moment.
    pub until_us: u64,
}

/// A meeting that waits for its event.
pub struct Ambush {
    pub meeting: Meeting,
    /// At this node and in this group; anywhere but in the catalog.
    pub place: Option<(u32, GroupId)>,
    /// Not any more after this moment.
    pub until_us: u64,
}

/// How long a node whose disk answers no more may go on leading, from its first write that is not answered: the first
/// bound of the node, and time to notice.
const HUNG_LEADER: Duration = Duration::from_millis(3_500);
/// How long a slow write stays in the health reports.
const REPORTED_US: u64 = 7_000_000;

#[derive(Default)]
struct Seen {
    armed: Vec<Aim>,
    ambushes: Vec<Ambush>,
    /// Whom to tell of the next event at one of these groups.
    awaited: Vec<(Moment, Vec<GroupId>, oneshot::Sender<()>)>,
    /// Who leads a group, and since which term.
    leaders: BTreeMap<GroupId, (u64, u32)>,
    /// Nodes whose disk hangs, and since when a write of theirs waits.
    hung: BTreeMap<u32, Option<u64>>,
    /// Until when each node may report slow writes. Beside such a node, one that hangs may find nobody better.
    slow_until_us: BTreeMap<u32, u64>,
}

/// See the module's text.
pub struct Aims {
    stage: Stage,
    told: mpsc::UnboundedSender<Happened>,
    seen: Mutex<Seen>,
}

impl Aims {
    pub fn new(stage: Stage, told: mpsc::UnboundedSender<Happened>) -> Aims {
        Aims { stage, told, seen: Mutex::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn arm(&self, aim: Aim) {
        self.seen().armed.push(aim);
    }

    pub fn disarm(&self) {
        let mut seen = self.seen();
        seen.armed.clear();
        seen.ambushes.clear();
    }

    /// It takes the place of an earlier one for the same meeting.
    pub fn lie_in_wait(&self, ambush: Ambush) {
        let mut seen = self.seen();
        seen.ambushes.retain(|other| other.meeting != ambush.meeting);
        seen.ambushes.push(ambush);
    }

    /// The event of a meeting has come. Whether that was waited for; the world is told then.
    fn springs(&self, meeting: Meeting, node: u32, group: GroupId) -> bool {
        let is_this = |one: &mut Ambush| {
            let is_here = one.place.map_or(group != GroupId::CATALOG, |place| place == (node, group));
            one.meeting == meeting && is_here && one.until_us > now_us()
        };
        let is_awaited = self.seen().ambushes.extract_if(.., is_this).count() > 0;
        is_awaited && self.told.send(Happened::Came { meeting, node, group }).is_ok()
    }

    /// Whether a partition has a voter that is none as far as the catalog has heard.
    fn has_unreported_voter(&self, group: GroupId) -> bool {
        let kept = self.stage.lock();
        let Some((agreed, catalog)) = kept.rules.agreed(group).zip(kept.rules.catalog()) else { return false };
        let Some(partition) = catalog.partition(group) else { return false };
        agreed.configuration().voters.iter().any(|voter| partition.members.voters.iter().all(|known| known.0 != *voter))
    }

    /// Waits for the next event at one of these groups; it may never come.
    pub async fn comes(&self, moment: Moment, groups: Vec<GroupId>) {
        let (tell, told) = oneshot::channel();
        self.seen().awaited.push((moment, groups, tell));
        let _ = told.await;
    }

    /// A leader has appended something to a group: whoever waited for that is told.
    fn came(&self, group: GroupId, is_now: impl Fn(Moment) -> bool) {
        let is_this = |one: &mut (Moment, Vec<GroupId>, _)| one.1.contains(&group) && is_now(one.0);
        let told: Vec<_> = self.seen().awaited.extract_if(.., is_this).collect();
        for (moment, _, tell) in told {
            if tell.send(()).is_ok() {
                self.stage.hit(&format!("awaited.{moment}"));
            }
        }
    }

    pub fn leader_of(&self, group: u64) -> Option<u32> {
        self.seen().leaders.get(&GroupId(group)).map(|(_, node)| *node)
    }

    pub fn disk_hangs(&self, node: u32) {
        self.seen().hung.insert(node, None);
    }

    pub fn disk_answers(&self, node: u32) {
        if self.seen().hung.remove(&node).is_some() {
            self.disk_is_slow(node, 0);
        }
    }

    pub fn disk_is_slow(&self, node: u32, for_ms: u64) {
        self.seen().slow_until_us.insert(node, now_us() + 1_000 * for_ms + REPORTED_US);
    }

    /// A node stood still, and notices nothing of what it waited for meanwhile.
    pub fn resumed(&self, node: u32) {
        if let Some(Some(waits)) = self.seen().hung.get_mut(&node) {
            *waits = now_us();
        }
    }

    /// An event happened at a node: whatever was armed for it strikes.
    fn happened(&self, machine: &Machine, trigger: Trigger) {
        let now = now_us();
        let struck = {
            let mut seen = self.seen();
            seen.armed.retain(|aim| aim.until_us > now);
            let mut struck = None;
            for (at, aim) in seen.armed.iter_mut().enumerate() {
                if aim.trigger != trigger || aim.node.is_some_and(|node| node != machine.id) {
                    continue;
                }
                if aim.skip == 0 {
                    struck = Some(at);
                    break;
                }
                aim.skip -= 1;
            }
            struck.map(|at| seen.armed.remove(at))
        };
        let Some(aim) = struck else { return };
        {
            let mut kept = self.stage.lock();
            kept.faults += 1;
            kept.coverage.hit(&format!("trigger.{trigger}"));
            let numbers = [trigger as u64, aim.end as u64, aim.after.as_micros() as u64, u64::from(aim.all)];
            kept.trace.event(now, machine.id, "trigger", &numbers, || format!("{aim:?}"));
        }
        if aim.after.is_zero() {
            machine.end(aim.end);
        } else {
            let _ = self.told.send(Happened::EndLater { node: machine.id, end: aim.end, after: aim.after });
        }
        if aim.all {
            let _ = self.told.send(Happened::EndAll { end: aim.end });
        }
    }

    fn note_leader(&self, machine: &Machine, group: GroupId, term: u64, leads: bool, writes: bool) {
        let mut seen = self.seen();
        if leads {
            let known = seen.leaders.entry(group).or_insert((term, machine.id));
            if known.0 <= term {
                *known = (term, machine.id);
            }
        }
        let Some(waits) = seen.hung.get_mut(&machine.id) else { return };
        if writes && waits.is_none() {
            *waits = Some(now_us());
        }
        let too_long = waits.is_some_and(|since| now_us() - since > HUNG_LEADER.as_micros() as u64);
        let is_another_slow = seen.hung.len() > 1
            || seen.slow_until_us.iter().any(|(node, until)| *node != machine.id && now_us() < *until);
        drop(seen);
        if leads && too_long && !is_another_slow && !self.stage.lock().rules.has_sole_voter(group) {
            let what =
                format!("node {} leads group {group}, though its disk has answered no write for long", machine.id);
            self.stage.broke(rule::HUNG_DISK_LEADS, what, &[machine.id]);
        }
    }
}

impl Watch for Aims {
    fn step(&self, machine: &Machine, group: GroupId, observed: &Observed<'_>) {
        match observed {
            Observed::Opened { created: true, .. } => self.happened(machine, Trigger::GroupCreated),
            Observed::Taken { effects, term, leads, .. } => {
                let write = &effects.write;
                let writes = !write.entries.is_empty() || write.hard_state.is_some() || write.base.is_some();
                self.note_leader(machine, group, term.0, *leads, writes);
                let votes = effects
                    .send_after_sync
                    .iter()
                    .any(|message| message.msg_type() == MessageType::MsgRequestVoteResponse && !message.reject);
                if votes {
                    self.happened(machine, Trigger::AfterVote);
                }
                let first = |entry: &Entry| entry.term == term.0 && entry.data.is_empty();
                if *leads && write.entries.iter().any(first) {
                    self.happened(machine, Trigger::FirstEntryOfTerm);
                }
                if *leads && !write.entries.is_empty() {
                    self.came(group, |moment| match moment {
                        Moment::MembersChange => write.entries.iter().any(changes_members),
                        Moment::LeadershipBegins => write.entries.iter().any(first),
                        Moment::RecordsExpire => write.entries.iter().any(asks_for_age),
                    });
                }
                if effects.installed {
                    self.happened(machine, Trigger::SnapshotInstall);
                    self.springs(Meeting::LeadsBehindSnapshot, machine.id, group);
                }
                let has_changed = effects.frames.iter().any(|frame| frame.kind == EntryKind::ConfChange);
                if *leads && has_changed && self.has_unreported_voter(group) {
                    self.springs(Meeting::PlanChangedBehindVote, machine.id, group);
                }
                // On the spot: the turn ends, and whom it wakes stands still.
                if !effects.frames.is_empty() && self.springs(Meeting::ProgressBehindPause, machine.id, group) {
                    machine.pause();
                }
            }
            Observed::Sent { message } => match message.msg_type() {
                MessageType::MsgRequestVoteResponse if !message.reject => self.happened(machine, Trigger::AfterVote),
                MessageType::MsgTimeoutNow => self.happened(machine, Trigger::MidTransfer),
                _ => {}
            },
            Observed::Received { message, .. } if message.msg_type() == MessageType::MsgTimeoutNow => {
                self.happened(machine, Trigger::MidTransfer);
            }
            Observed::Received { .. }
            | Observed::Opened { .. }
            | Observed::Persisted { .. }
            | Observed::BaseMoved { .. }
            | Observed::Fenced { .. }
            | Observed::Removed => {}
        }
    }

    fn operation(&self, machine: &Machine, operation: &Operation) {
        let path = operation.path.to_string_lossy();
        let journal = path.contains("/journal/journal-");
        let segment = path.ends_with(".seg");
        let trigger = match operation.kind {
            _ if is_snapshot(&operation.path) => Trigger::SnapshotFile,
            OperationKind::Write if journal && operation.position == 0 => Trigger::FileRecycling,
            OperationKind::Write if journal => Trigger::BetweenWriteAndSync,
            OperationKind::Sync if journal => Trigger::AfterSyncBeforeAnswer,
            OperationKind::Sync if segment => Trigger::BaseMoved,
            OperationKind::SetLen if segment => Trigger::SegmentSeal,
            OperationKind::Remove if journal => Trigger::FileRecycling,
            OperationKind::Rename => Trigger::Rename,
            _ => return,
        };
        self.happened(machine, trigger);
    }
}

fn changes_members(entry: &Entry) -> bool {
    entry.entry_type() != EntryType::EntryNormal
}

/// Whether a leader has found records that may be too old, and asks the log for the time.
fn asks_for_age(entry: &Entry) -> bool {
    let question = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) }.encode();
    let is_small = entry.data.len() < 100;
    let payload = is_small.then(|| entry::decode(&entry.data)).flatten();
    payload.is_some_and(|payload| payload.commands.iter().any(|command| command.bytes == question))
}
