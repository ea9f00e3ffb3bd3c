//! A model of the group's queues, record by record. It follows committed commands, so lost responses leave nothing in doubt.

use super::super::bank::raw::{fates, Fate};
use super::super::clients::Log;
use super::super::compacted::batches::{self, Content};
use super::super::recovery::Record;
use super::super::stage::Kept;
use super::{DELIVERIES_MAX, GROUP, LOCK_MS};
use crate::rule::{self, Rule};
use crate::rules::agreed::QueueStep;
use balsa::batch;
use balsa::common::results::CommandResult;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, Offset};
use balsa::state::partition::{AckType, Holder, QueueChange, RecordState};
use balsa::storage::segments::Frame;
use std::collections::{BTreeMap, BTreeSet};

type Checked = Result<(), (Rule, String)>;

/// What a response may report about a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    Delivery(u8),
    Ack(AckType),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Waiting,
    Held(Holder),
    Failed,
    Accepted,
}

#[derive(Debug, Default)]
struct Job {
    state: State,
    deliveries: u8,
    locked_until_us: u64,
}

impl Job {
    fn lock(&mut self, holder: Holder, now_us: u64) {
        (self.state, self.locked_until_us) = (State::Held(holder), now_us + LOCK_MS * 1_000);
    }

    fn release(&mut self) {
        self.state = if self.deliveries < DELIVERIES_MAX { State::Waiting } else { State::Failed };
    }
}

#[derive(Default)]
struct Partition {
    steps_checked: usize,
    first_unread: u64,
    /// The unfinished records below `first_unread`.
    jobs: BTreeMap<u64, Job>,
    /// By offset: committed, and not yet reported to a worker.
    events: BTreeMap<u64, Vec<(Holder, Event)>>,
}

#[derive(Default)]
pub struct Model {
    pub dead_letters: Option<Log>,
    /// Kafka's members, whose locks also end with their share sessions.
    pub members: BTreeSet<u64>,
    /// By Raft group.
    partitions: BTreeMap<u64, Partition>,
    /// By `topic/partition/offset`.
    letters: BTreeMap<String, Content>,
}

impl Model {
    pub fn holder(&self, raft_group: u64, offset: u64) -> Option<Holder> {
        let State::Held(holder) = self.partitions.get(&raft_group)?.jobs.get(&offset)?.state else { return None };
        Some(holder)
    }

    pub fn has_letter(&self, topic: &str, partition: u32, offset: u64) -> bool {
        self.letters.contains_key(&format!("{topic}/{partition}/{offset}"))
    }

    /// True once for each time that the event was committed.
    pub fn claim(&mut self, raft_group: u64, offset: u64, holder: Holder, event: Event) -> bool {
        let events = self.partitions.entry(raft_group).or_default().events.entry(offset).or_default();
        events.iter().position(|it| *it == (holder, event)).map(|index| events.remove(index)).is_some()
    }

    fn read_letters(&mut self, frame: &Frame) {
        for item in &frame.items {
            let (CommandResult::Appended { .. }, Some(at)) = (item.result, item.batch_at) else { continue };
            let batch = batch::split(&frame.data.slice(at as usize..)).next().unwrap_or_default();
            for record in batches::records(&batch) {
                let origin = ["topic", "partition", "offset"].map(|name| {
                    let header =
                        record.headers.clone().find(|it| it.key_text().strip_prefix("__dlq.errors.") == Some(name));
                    String::from_utf8_lossy(&header.and_then(|it| it.value).unwrap_or_default()).into_owned()
                });
                self.letters.entry(origin.join("/")).or_insert(record.into());
            }
        }
    }
}

/// Checks the changes that a replica is the first to apply.
pub fn observe(kept: &mut Kept, now_us: u64, raft_group: GroupId, observed: &Observed<'_>) -> Checked {
    let Kept { queues: model, rules, ledger, .. } = kept;
    let (Observed::Taken { effects, .. }, Some(log)) = (observed, &model.dead_letters) else { return Ok(()) };
    if log.group == raft_group.0 {
        effects.frames.iter().for_each(|frame| model.read_letters(frame));
    }
    let (Some(agreed), raw) = (rules.agreed(raft_group), ledger.of(raft_group)) else { return Ok(()) };
    let partition = model.partitions.entry(raft_group.0).or_default();
    let checked = std::mem::replace(&mut partition.steps_checked, agreed.queue_steps.len());
    let letter = |offset: u64| {
        let catalog = rules.catalog()?;
        let source = catalog.partition(raft_group)?;
        model.letters.get(&format!("{}/{}/{offset}", source.topic_name, source.number)).copied()
    };
    for step in agreed.queue_steps[checked..].iter().filter(|step| &*step.command.group == GROUP) {
        let applied = partition.apply(step, now_us, &model.members);
        applied
            .and_then(|()| partition.compare(step, raw, &letter))
            .map_err(|(rule, what)| (rule, format!("group {raft_group} {what}, in {:?}", step.command.change)))?;
    }
    Ok(())
}

/// The state of a record in the code under test; `None` if it is finished.
fn stored(step: &QueueStep, offset: u64) -> Option<State> {
    Some(match step.view.queue(GROUP)?.overlapping(&(Offset(offset)..Offset(offset + 1))).first()?.state {
        RecordState::Available => State::Waiting,
        RecordState::Locked(lock) => State::Held(lock.holder),
        RecordState::Failed { .. } => State::Failed,
    })
}

impl Partition {
    fn job_in(&mut self, offset: u64, state: State) -> Result<&mut Job, (Rule, String)> {
        match self.jobs.get_mut(&offset) {
            None => Err((rule::ONE_HOLDER, format!("treats the finished offset {offset} as {state:?}"))),
            Some(job) if job.state == state => Ok(job),
            Some(job) => Err((rule::ONE_HOLDER, format!("treats offset {offset} as {state:?}, but it is {job:?}"))),
        }
    }

    fn apply(&mut self, step: &QueueStep, now_us: u64, members: &BTreeSet<u64>) -> Checked {
        let first_unread = step.view.queue(GROUP).map_or(0, |queue| queue.first_unread().0).max(self.first_unread);
        self.jobs.extend((self.first_unread..first_unread).map(|offset| (offset, Job::default())));
        self.first_unread = first_unread;
        match &step.command.change {
            QueueChange::Acquire(acquire) => {
                for offset in step.deliveries.iter().flat_map(|it| it.offsets.start.0..it.offsets.end.0) {
                    let job = self.job_in(offset, State::Waiting)?;
                    job.lock(acquire.holder, now_us);
                    job.deliveries += 1;
                    let event = Event::Delivery(job.deliveries);
                    self.events.entry(offset).or_default().push((acquire.holder, event));
                }
            }
            QueueChange::Acknowledge { holder, acks, .. } => {
                for ack in acks {
                    for offset in ack.offsets.start.0..ack.offsets.end.0 {
                        let job = self.job_in(offset, State::Held(*holder))?;
                        match ack.kind {
                            AckType::Accept => job.state = State::Accepted,
                            AckType::Release => job.release(),
                            AckType::Reject => job.state = State::Failed,
                            AckType::Renew => job.lock(*holder, now_us),
                            AckType::Return => (job.state, job.deliveries) = (State::Waiting, job.deliveries - 1),
                        }
                        self.events.entry(offset).or_default().push((*holder, Event::Ack(ack.kind)));
                    }
                }
            }
            QueueChange::Expire { .. } => {
                for (offset, job) in
                    self.jobs.iter_mut().filter(|(offset, job)| stored(step, **offset) != Some(job.state))
                {
                    let State::Held(holder) = job.state else { continue };
                    if now_us < job.locked_until_us && !members.contains(&holder.0) {
                        return Err((rule::ONE_HOLDER, format!("unlocks offset {offset} early: {job:?}")));
                    }
                    job.release();
                }
            }
            QueueChange::Open { .. }
            | QueueChange::Create(_)
            | QueueChange::Archive { .. }
            | QueueChange::Tally { .. }
            | QueueChange::TallyAdded { .. }
            | QueueChange::Explain { .. } => {}
            QueueChange::Settle { .. } | QueueChange::Offer { .. } => {
                return Err((rule::ONE_HOLDER, "requeues or discards records, which nobody has asked for".into()));
            }
            QueueChange::Reset { .. } | QueueChange::Delete => return Err((rule::JOB_KEPT, "drops its queue".into())),
        }
        Ok(())
    }

    /// Each record has the model's state, or is finished for a reason.
    fn compare(&mut self, step: &QueueStep, raw: &[Record], letter: &dyn Fn(u64) -> Option<Content>) -> Checked {
        let fates = fates(raw);
        let is_compacted = step.view.compaction.is_some();
        for (offset, job) in std::mem::take(&mut self.jobs) {
            let (index, state) = (offset as usize, stored(step, offset));
            let (content, fate) = (raw[index].content, fates[index]);
            let replaces = |later: usize| fates[later] == Fate::Committed && raw[later].content.key == content.key;
            let may_be_removed = offset < step.view.start.0
                || (is_compacted && (content.value.is_none() || (index + 1..raw.len()).any(replaces)));
            let is_right = match (job.state, state) {
                (_, Some(state)) => state == job.state && fate == Fate::Committed,
                (State::Accepted, None) => true,
                (State::Held(_), None) => false,
                (State::Waiting, None) => may_be_removed || matches!(fate, Fate::Aborted | Fate::Marker),
                (State::Failed, None) => letter(offset).is_some_and(|it| {
                    (it.key, it.value) == (content.key, content.value) || (may_be_removed && it.value.is_none())
                }),
            };
            if !is_right {
                let what =
                    format!("has {state:?} for offset {offset}: {fate:?}, {job:?}, dead letter {:?}", letter(offset));
                return Err((rule::JOB_KEPT, what));
            }
            if state.is_some() {
                self.jobs.insert(offset, job);
            }
        }
        Ok(())
    }
}
