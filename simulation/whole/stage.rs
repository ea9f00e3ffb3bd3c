//! State shared across a run: the trace, counters, rules, history and first violation.
//!
//! One lock protects it, and is held briefly and never across an await. Code that holds the lock must not call anything
//! that could acquire it again.

use super::bank::book::Book;
use super::clients::Log;
use super::compacted::model::Model;
use super::options::Options;
use super::queues;
use super::recovery::Ledger;
use super::rights::Rights;
use super::set_aside::SetAside;
use super::standing::{Ill, Standing};
use crate::coverage::Coverage;
use crate::faults::{FaultClass, Meeting};
use crate::history::{History, PartitionKey, Trim};
use crate::rule::{self, Rule};
use crate::rules::log_time::LogTimes;
use crate::rules::retention::Retentions;
use crate::rules::{Down, Rules};
use crate::run::Violation;
use crate::trace::{Detail, Trace};
use balsa::common::clock::Clock;
use balsa::common::limits::NAMED_SESSION_EXPIRY_MS;
use balsa::group::observe::Observed;
use balsa::group::quarantine::DivergenceKind;
use balsa::ids::{GroupId, ReplicaId};
use balsa::storage::disk::sim::SimDisk;
use raft::eraftpb::Message;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// See the module's text. Clones are handles on the same one.
#[derive(Clone)]
pub struct Stage(Arc<Mutex<Kept>>);

/// What is kept of a run.
pub struct Kept {
    pub trace: Trace,
    pub coverage: Coverage,
    pub history: History,
    /// The same when it was checked. Later trials append past its final logs.
    pub checked_history: History,
    pub rules: Rules,
    pub rights: Rights,
    pub ledger: Ledger,
    pub compacted: Option<(Log, Model)>,
    /// The partitions of the indexed topic, if there is one.
    pub by_key: Vec<Log>,
    pub bank: Book,
    pub queues: queues::model::Model,
    /// A disaster has struck: history may shrink, which the rules of each step do not allow for.
    rules_ended: bool,
    /// The replica whose state was forged, and whether it was condemned.
    forged: Option<((GroupId, ReplicaId), bool)>,
    set_aside: SetAside,
    log_times: LogTimes,
    retentions: Retentions,
    standing: Standing,
    /// The partitions that let go of what is old.
    kept: BTreeMap<GroupId, PartitionKey>,
    /// All groups lie on all nodes: what a majority's clocks say is the same for each.
    same_nodes: bool,
    /// By how much the true time is ahead of the runtime's: hours passed, and nobody was running.
    slept_ms: u64,
    /// The first rule that was broken, and the nodes concerned.
    pub broken: Option<(Rule, String, Vec<u32>)>,
    /// Faults that struck.
    pub faults: u64,
    /// Operations that clients began.
    pub operations: u64,
}

impl Stage {
    pub fn new(detail: Detail, options: &Options) -> Stage {
        // The journal's queue may split a write that exceeds its smallest portion.
        let portion_bytes_min = options.sizes.unsynced_bytes_max / 128;
        let group_commit_bytes_max = (options.sizes.journal.group_commit_bytes_max as u64).min(portion_bytes_min);
        let kept = Kept {
            trace: Trace::new(detail),
            coverage: Coverage::default(),
            history: History::default(),
            checked_history: History::default(),
            rules: Rules::new(group_commit_bytes_max).with_catalog(),
            rights: Rights::default(),
            ledger: Ledger::default(),
            compacted: None,
            by_key: Vec::new(),
            bank: Book::default(),
            queues: queues::model::Model::default(),
            rules_ended: false,
            forged: None,
            set_aside: SetAside::new(options),
            log_times: LogTimes::new(options.nodes, options.tick_ms),
            retentions: Retentions::default(),
            standing: Standing::new(options),
            kept: BTreeMap::new(),
            same_nodes: !options.has(FaultClass::Membership),
            slept_ms: 0,
            broken: None,
            faults: 0,
            operations: 0,
        };
        Stage(Arc::new(Mutex::new(kept)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something happened on a node (0: to the world or a client).
    pub fn event(&self, node: u32, kind: &'static str, numbers: &[u64], text: impl FnOnce() -> String) {
        self.lock().trace.event(now_us(), node, kind, numbers, text);
    }

    pub fn hit(&self, name: &str) {
        self.lock().coverage.hit(name);
    }

    /// Rare things have met.
    pub fn met(&self, meeting: Meeting, node: u32) {
        let mut kept = self.lock();
        kept.faults += 1;
        kept.coverage.hit(&format!("meeting.{meeting}"));
        kept.trace.event(now_us(), node, "met", &[meeting as u64], || meeting.to_string());
    }

    /// A rule was broken; only the first one counts.
    pub fn broke(&self, rule: Rule, what: String, nodes: &[u32]) {
        let mut kept = self.lock();
        kept.trace.event(now_us(), 0, "broken", &[], || format!("{rule}: {what}"));
        kept.broken.get_or_insert((rule, what, nodes.to_vec()));
    }

    /// A step of a replica: into the trace, and past the rules.
    pub fn observe(&self, now_us: u64, node: u32, group: GroupId, observed: &Observed<'_>) {
        let mut kept = self.lock();
        kept.trace_step(now_us, node, group, observed);
        kept.trace.observe(now_us, node, group, observed);
        kept.ledger.observe(group, observed);
        if let Observed::Fenced { replica, verdict } = observed {
            match &mut kept.forged {
                Some((forged, is_diverged))
                    if *forged == (group, *replica) && verdict.kind == DivergenceKind::Condemned =>
                {
                    *is_diverged = true;
                }
                _ => {
                    let what = format!("node {node} fences its replica of group {group}: {verdict:?}");
                    kept.broken.get_or_insert((rule::HEALTHY_FENCED, what, vec![node]));
                }
            }
        }
        if kept.broken.is_none() && !kept.rules_ended {
            kept.rules.observe(now_us, node, group, observed);
            kept.set_aside.observe(now_us, node, group, observed);
            let mut broken = kept.rules.violation().cloned().map(|broken| (broken.rule, broken.what, broken.nodes));
            let true_ms = kept.true_ms();
            let in_time = kept.log_times.observe(now_us, true_ms, node, group, observed);
            if let Some(what) = in_time.err().filter(|_| kept.same_nodes) {
                broken.get_or_insert((rule::LOG_TIME, what, vec![node]));
            }
            if let Err((rule, what)) = kept.observe_retention(now_us, group, observed) {
                broken.get_or_insert((rule, what, vec![node]));
            }
            if let Some((rule, what)) = broken.is_none().then(|| kept.observe_compaction(group, observed)).flatten() {
                broken = Some((rule, what, vec![node]));
            }
            if let Err((rule, what)) = queues::model::observe(&mut kept, now_us, group, observed) {
                broken.get_or_insert((rule, what, vec![node]));
            }
            let Kept { standing, rules, .. } = &mut *kept;
            if let Some(what) = standing.look(now_us, rules) {
                broken.get_or_insert((rule::LEADER_IN_TIME, what, Vec::new()));
            }
            if let Some(what) = standing.promotes(group, &rules.promoted(group, observed)) {
                broken.get_or_insert((rule::VOTER_UNFED, format!("group {group}: {what}"), vec![node]));
            }
            if let Some((rule, what, _)) = &broken {
                kept.trace.event(now_us, node, "broken", &[], || format!("{rule}: {what}"));
            }
            kept.broken = broken;
        }
    }

    /// The state of a replica is about to be forged.
    pub fn forges(&self, group: GroupId, replica: ReplicaId) {
        let (node, mut kept) = (replica.node().0, self.lock());
        kept.trace.event(now_us(), node, "forged", &[group.0], || format!("{group}"));
        kept.rules.forges(group, replica);
        kept.forged = Some(((group, replica), false));
    }

    pub fn is_forged_condemned(&self) -> bool {
        self.lock().forged.is_some_and(|(_, is_diverged)| is_diverged)
    }

    /// Steps are traced from now on, and judged no more.
    pub fn end_rules(&self) {
        self.lock().rules_ended = true;
    }

    /// What is wrong with nodes and links from now on.
    pub fn ill(&self, ill: Ill) {
        let mut kept = self.lock();
        kept.set_aside.ill(now_us(), &ill);
        kept.standing.ill(ill);
    }

    /// A final check makes a node's disk too small.
    pub fn lacks_space(&self, node: u32) {
        self.lock().set_aside.lacks_space(node);
    }

    /// A node lets its replica of a group go, and has these files.
    pub fn goes(&self, node: u32, group: GroupId, disk: &SimDisk) {
        let mut kept = self.lock();
        let is_evidence = kept.forged.is_some_and(|((of, forged), _)| (of, forged.node().0) == (group, node));
        if !kept.rules_ended && !is_evidence && kept.set_aside.goes(now_us(), node, group, disk) {
            kept.coverage.hit("files.must-stay");
        }
    }

    /// A node has removed a file or a directory.
    pub fn removed(&self, node: u32, path: &Path) {
        let wrong = {
            let Kept { set_aside, rules, rules_ended, .. } = &mut *self.lock();
            set_aside.removed(node, path, rules).filter(|_| !*rules_ended)
        };
        if let Some(what) = wrong {
            self.broke(rule::FILES_SET_ASIDE, what, &[node]);
        }
    }

    /// Somebody asked at that moment how the cluster is, and is told that all is well.
    pub fn told_well(&self, asked_us: u64) {
        let wrong = self.lock().standing.wrong_before(asked_us);
        if let Some(what) = wrong {
            self.broke(rule::STATUS_TRUE, format!("all is said to be well; {what}"), &[]);
        }
    }

    /// Somebody is about to ask for a log to begin there.
    pub fn trims(&self, partition: PartitionKey, offset: u64) {
        self.lock().history.trims.push(Trim { partition, invoked_us: now_us(), offset });
    }

    /// A partition that is empty still lets go of what is older from now on.
    pub fn keeps(&self, group: GroupId, partition: PartitionKey, retention_ms: u64) {
        let mut kept = self.lock();
        kept.retentions.keeps(group, retention_ms);
        kept.kept.insert(group, partition);
    }

    /// Partitions of a topic are about to be told to keep their records for so long.
    pub fn may_keep(&self, groups: &[GroupId], retention_ms: u64) {
        let mut kept = self.lock();
        groups.iter().for_each(|group| kept.retentions.may_keep(*group, retention_ms));
    }

    /// That was acknowledged.
    pub fn holds(&self, groups: &[GroupId], retention_ms: u64) {
        let mut kept = self.lock();
        groups.iter().for_each(|group| kept.retentions.holds(*group, retention_ms));
    }

    /// A record that should have gone long ago.
    pub fn overdue(&self) -> Option<String> {
        let kept = self.lock();
        kept.retentions.overdue(kept.true_ms())
    }

    /// A node's clock is off by so much from now on.
    pub fn clock(&self, node: u32, skew_ms: i64) {
        let mut kept = self.lock();
        kept.log_times.clock(now_us(), node, skew_ms);
        if skew_ms != 0 {
            kept.retentions.clock_is_wrong();
        }
    }

    /// Time passes, and nobody was running meanwhile.
    pub fn slept(&self, ms: u64) -> u64 {
        let mut kept = self.lock();
        kept.slept_ms += ms;
        kept.log_times.slept(now_us());
        kept.slept_ms
    }

    /// A node goes on that stood still. If it still leads, its log has to make up for that.
    pub fn resumed(&self) {
        self.lock().log_times.slept(now_us());
    }

    /// Whether so many days have passed in the run that a session with a name may be forgotten.
    pub fn days_passed(&self) -> bool {
        self.lock().slept_ms >= NAMED_SESSION_EXPIRY_MS / 2
    }

    /// The true time, which no node's clock has any say in.
    pub fn true_ms(&self) -> u64 {
        self.lock().true_ms()
    }

    /// A node's process ended.
    pub fn node_down(&self, node: u32, how: Down) {
        let mut kept = self.lock();
        if !kept.rules_ended {
            kept.rules.node_down(node, how);
            kept.log_times.node_down(node);
        }
    }

    pub fn is_broken(&self) -> bool {
        self.lock().broken.is_some()
    }
}

impl Kept {
    fn true_ms(&self) -> u64 {
        Clock::default().now().0 + self.slept_ms
    }

    /// Past the rule, and into the history: readers find less.
    fn observe_retention(
        &mut self,
        now_us: u64,
        group: GroupId,
        observed: &Observed<'_>,
    ) -> Result<(), (Rule, String)> {
        let true_ms = self.true_ms();
        let Some(partition) = self.kept.get(&group).copied() else { return Ok(()) };
        let trims = &self.history.trims;
        let asked = |offset| trims.iter().any(|trim| trim.partition == partition && trim.offset == offset);
        let trimmed = self.retentions.observe(true_ms, group, observed, asked)?;
        self.history.trims.extend(trimmed.into_iter().map(|offset| Trim { partition, invoked_us: now_us, offset }));
        Ok(())
    }

    /// Returns the rule that the compacted partition breaks in this step.
    fn observe_compaction(&mut self, group: GroupId, observed: &Observed<'_>) -> Option<(Rule, String)> {
        let Observed::Taken { effects, .. } = observed else { return None };
        let (log, model) = self.compacted.as_mut().filter(|_| !effects.frames.is_empty())?;
        let own = GroupId(log.group);
        if group != own && group != GroupId::CATALOG {
            return None;
        }
        let catalog = self.rules.catalog()?;
        model.permitted.widen(catalog.cleanup(catalog.partition(own)?.topic).into());
        let view = self.rules.agreed(group)?.view()?.partition()?;
        let trims = self.history.trims.iter().filter(|trim| trim.partition == log.key);
        let trimmed = trims.map(|trim| trim.offset).max().unwrap_or_default();
        model.observe(&effects.frames, &view, self.ledger.of(own), trimmed).err()
    }

    fn trace_step(&mut self, now_us: u64, node: u32, group: GroupId, observed: &Observed<'_>) {
        let message = |kind: &str, message: &Message| {
            format!(
                "{group} {kind} {:?} {:x}->{:x} term {} index {} log term {} commit {} entries {} reject {}",
                message.msg_type(),
                message.from,
                message.to,
                message.term,
                message.index,
                message.log_term,
                message.commit,
                message.entries.len(),
                message.reject
            )
        };
        let numbers = |message: &Message| {
            let Message { msg_type, from, to, term, index, log_term, commit, entries, reject, .. } = message;
            [
                group.0,
                *msg_type as u64,
                *from,
                *to,
                *term,
                *index,
                *log_term,
                *commit,
                entries.len() as u64,
                u64::from(*reject),
            ]
        };
        match observed {
            Observed::Opened { replica, recovered, created, .. } => {
                let (base, count) = (recovered.base.index.0, recovered.entries.len() as u64);
                let numbers = [group.0, replica.0, base, count, recovered.hard_state.term, u64::from(*created)];
                self.trace.event(now_us, node, "opened", &numbers, || {
                    format!("{group} replica {:x} base {base} entries {count} {:?}", replica.0, recovered.hard_state)
                });
            }
            Observed::Taken { effects, term, leads, .. } => {
                let (entries, frames) = (effects.write.entries.len() as u64, effects.frames.len() as u64);
                let numbers = [group.0, effects.number, term.0, u64::from(*leads), entries, frames];
                self.trace.event(now_us, node, "taken", &numbers, || {
                    let last = effects.write.entries.last().map_or(0, |entry| entry.index);
                    let applied = effects.frames.last().map_or(0, |frame| frame.index.0);
                    format!(
                        "{group} #{} term {term} leads {leads} write {entries} to {last} {:?} apply {frames} to {applied}",
                        effects.number, effects.write.hard_state
                    )
                });
            }
            Observed::Persisted { number } => {
                self.trace.event(now_us, node, "persisted", &[group.0, *number], || format!("{group} #{number}"));
            }
            Observed::Sent { message: sent } => {
                self.trace.event(now_us, node, "sent", &numbers(sent), || message("sent", sent));
            }
            Observed::Received { message: received, .. } => {
                self.trace.event(now_us, node, "received", &numbers(received), || message("received", received));
            }
            Observed::BaseMoved { index } => {
                self.trace.event(now_us, node, "base", &[group.0, index.0], || format!("{group} moves to {index}"));
            }
            Observed::Fenced { verdict, .. } => {
                self.trace
                    .event(now_us, node, "fenced", &[group.0, verdict.index.0], || format!("{group} {verdict:?}"));
            }
            Observed::Removed => self.trace.event(now_us, node, "removed", &[group.0], || format!("{group}")),
        }
    }

    /// The first broken rule, with the last events of the nodes concerned and of the world.
    pub fn violation(&self) -> Option<Violation> {
        let (rule, what, nodes) = self.broken.clone()?;
        let concerned: Vec<u32> = if nodes.is_empty() { nodes } else { nodes.into_iter().chain([0]).collect() };
        Some(Violation { rule, what, events: self.trace.last_events(&concerned) })
    }
}

/// Simulated microseconds since the run began.
pub fn now_us() -> u64 {
    madsim::time::TimeHandle::try_current().map_or(0, |time| time.elapsed().as_micros() as u64)
}
