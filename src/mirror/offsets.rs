//! Copies committed offsets, as `decisions::offsets` allows. Each round compares both sides, so a restart loses nothing.

use crate::decisions::copies::Items;
use crate::decisions::offsets::{Checkpoint, Checkpoints, Committed, Groups, Offsets};
use crate::decisions::report::{Finding, Part, Weight, OFFSETS};
use crate::plan::Action;
use crate::source::{Bound, SourceGroup, SourceGroups, SourcePartition, SourceTopic};
use crate::supervisor::{Key, Mirror};
use crate::target::{self, TargetGroup, PARTITIONS_AT_ONCE};
use crate::Result;
use balsa_client::ConsumerGroup;
use balsa_common::wire::internal::{copy_offsets_request::Offset, mirror_note::Kind, TargetTopic};
use balsa_server::service::consumers::check_name;
use balsa_state::consumers::NO_OFFSET;
use balsa_terminal::exit::Failure;
use bytes::Bytes;
use futures::{stream, FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const INTERVAL: Duration = Duration::from_secs(1);

/// A partition in the target.
pub(crate) struct Log {
    pub topic_id: Bytes,
    /// Unknown until it is found to continue the source's log.
    pub offsets: Option<Range<u64>>,
}

pub(crate) type Logs = BTreeMap<Key, Log>;

/// The groups of both sides. The target is read first, so that another mirror's copies are never ahead of the source.
pub(crate) struct Reading {
    began: Instant,
    pub topics: Vec<TargetTopic>,
    pub target: BTreeMap<String, TargetGroup>,
    pub queues: Vec<ConsumerGroup>,
    pub queue_notes: Items,
    pub source: SourceGroups,
    /// Listed after the groups.
    source_topics: Vec<SourceTopic>,
}

impl Log {
    pub(crate) fn offset(&self, (_, number): &Key, Committed { offset, metadata }: Committed) -> Offset {
        Offset { topic_id: self.topic_id.clone(), partition: *number as u32, offset, metadata }
    }
}

impl Reading {
    fn latest(&self) -> Groups {
        self.source.groups.iter().map(|group| (group.name.clone(), group.offsets.clone())).collect()
    }
}

/// Why a group cannot be copied at all.
pub(crate) fn obstacle(group: &SourceGroup) -> Option<Finding> {
    let is_invalid = !group.offsets.is_empty() && check_name(&group.name).is_err();
    let why = group.problem.as_deref().or(is_invalid.then_some("its name is empty or too long"))?;
    Some(Weight::Acceptable.finding(OFFSETS, &group.name, format!("group {:?} is not copied: {why}", group.name)))
}

impl Mirror {
    pub(crate) async fn follow_offsets(&self) {
        let mut ids = BTreeMap::new();
        loop {
            let (began, plans) = (Instant::now(), self.plans.borrow().clone());
            for topic in plans.iter().filter(|it| matches!(it.action, Action::Copy)).filter_map(|it| it.target.as_ref())
            {
                if ids.insert(topic.name.clone(), topic.id.clone()).is_some_and(|id| id != topic.id) {
                    self.checkpoints.replace(Checkpoints::after_reset(began));
                }
            }
            let outcome = self.offsets_round().await;
            self.examined(Part::Offsets, OFFSETS, outcome).unwrap_or_else(|failure| self.warn(failure.message()));
            tokio::time::sleep(INTERVAL.saturating_sub(began.elapsed()).max(began.elapsed() / 4)).await;
        }
    }

    /// The source may die while a command waits, so each group needs some offset. No write is left in flight.
    pub(crate) async fn with_safe_offsets<T>(&self, waiting: impl Future<Output = T>) -> T {
        let ended = Notify::new();
        let writing = async {
            while tokio::time::timeout(INTERVAL, ended.notified()).await.is_err() {
                if let Ok(reading) = self.read_groups(false).await {
                    let _ = self.write_groups(&reading, &self.logs(&reading), false).await;
                }
            }
        };
        tokio::join!(waiting.inspect(|_| ended.notify_one()), Box::pin(writing)).0
    }

    async fn offsets_round(&self) -> Result<Vec<Finding>> {
        let reading = self.read_groups(false).await?;
        // A topic may be newer than the last plan.
        let plans = self.plans.borrow().clone();
        let left_out = plans.iter().filter(|plan| matches!(plan.action, Action::Promoted | Action::Refuse(_)));
        let left_out = BTreeSet::from_iter(left_out.map(|plan| &plan.source.name));
        let topics = reading.source_topics.iter().filter(|topic| !left_out.contains(&topic.name));
        let partitions = Vec::from_iter(topics.flat_map(|it| it.partitions.clone()));
        let (added, logs) = (self.add_checkpoint(&reading, &partitions).await, self.logs(&reading));
        let behind = self.checkpoints.borrow_mut().advance(|key| match self.promoted.borrow().contains(key) {
            true => Some(u64::MAX),
            false => Some(logs.get(key)?.offsets.as_ref()?.end),
        });
        let mut findings = self.write_groups(&reading, &logs, false).await?;
        let held = behind.map(|(topic, number)| format!("committed offsets wait for the records of {topic}/{number}"));
        let held = added.err().map(|failure| format!("committed offsets wait: {}", failure.message())).or(held);
        let age = self.checkpoints.borrow().age(Instant::now());
        let has_offsets = reading.source.groups.iter().any(|group| !group.offsets.is_empty());
        let held = held.filter(|_| has_offsets && age > reading.began.elapsed() + 2 * INTERVAL);
        findings.extend(held.map(|text| Weight::Passing(Some(age)).finding(OFFSETS, "", text)));
        Ok(findings)
    }

    /// A promotion also needs the groups' members and open transactions.
    pub(crate) async fn read_groups(&self, is_promotion: bool) -> Result<Reading> {
        let (began, plans) = (Instant::now(), self.plans.borrow().clone());
        let copied = plans.iter().filter(|plan| matches!(plan.action, Action::Copy | Action::Retry(_)));
        let mut topics = Vec::from_iter(copied.filter_map(|plan| plan.target.clone()));
        let queue_notes = self.notes.load(Kind::Queue).await?;
        let target = target::groups(&self.target, &topics).await?;
        let mut queues = if queue_notes.is_empty() { Vec::new() } else { self.target.consumer_groups().await? };
        let with_copies =
            target.iter().filter(|(_, it)| it.copied.len() + it.own.len() > 0 || it.is_unused).map(|(name, _)| name);
        let expected = with_copies.chain(queue_notes.keys().map(|(name, _)| name)).cloned().collect();
        let source = self.source.groups(&self.args, expected, is_promotion).await?;
        if queue_notes.is_empty() && source.groups.iter().any(|group| group.is_share) {
            queues = self.target.consumer_groups().await?;
        }
        // A source deletes a topic's offsets with it, and the plan may be older than that. The copy must keep its own.
        let source_topics = self.source.topics(&self.args.source.topics).await?;
        let ids = BTreeSet::from_iter(source_topics.iter().map(|it| (&it.name, it.id)));
        let present = plans.iter().map(|plan| &plan.source).filter(|it| ids.contains(&(&it.name, it.id)));
        let present = BTreeSet::from_iter(present.map(|it| &it.name));
        topics.retain(|topic| present.contains(&topic.name));
        let reading = Reading { began, topics, target, queues, queue_notes, source, source_topics };
        self.checkpoints.borrow_mut().lower_to(&reading.latest());
        Ok(reading)
    }

    /// Returns the ends that the copies must reach first.
    pub(crate) async fn add_checkpoint(&self, reading: &Reading, partitions: &[SourcePartition]) -> Result<Vec<u64>> {
        let starts = self.active.borrow().iter().map(|(key, copy)| (key.clone(), copy.source_start.get())).collect();
        let goals = self.source.bounds(partitions, Bound::End).await?;
        let ends = partitions.iter().map(SourcePartition::key).zip(goals.clone()).collect();
        self.checkpoints.borrow_mut().add(Checkpoint { at: reading.began, groups: reading.latest(), starts, ends });
        Ok(goals)
    }

    /// For a command that has waited until the copies reached its checkpoints.
    pub(crate) async fn copy_offsets(&self, reading: &Reading, logs: &Logs, is_final: bool) -> Result<()> {
        self.checkpoints.borrow_mut().advance(|_| Some(u64::MAX));
        let findings = self.write_groups(reading, logs, is_final).await?;
        let passing = findings.iter().find(|it| matches!(it.weight, Weight::Passing(_)));
        passing.map_or(Ok(()), |finding| Err(Failure::unavailable(&finding.text)))?;
        self.found(Part::Offsets, findings);
        Ok(())
    }

    pub(crate) fn logs(&self, reading: &Reading) -> Logs {
        let (active, mut logs) = (self.active.borrow(), Logs::new());
        for topic in &reading.topics {
            for key in (0..topic.partitions as i32).map(|number| (topic.name.as_str().into(), number)) {
                let copy = active.get(&key).filter(|it| it.topic.id == topic.id && it.verified_end().is_some());
                let offsets = copy.map(|copy| copy.state()).map(|state| state.start..state.end);
                logs.insert(key, Log { topic_id: topic.id.clone(), offsets });
            }
        }
        logs
    }

    async fn write_groups(&self, reading: &Reading, logs: &Logs, is_final: bool) -> Result<Vec<Finding>> {
        let (SourceGroups { groups, failure }, nothing) = (&reading.source, TargetGroup::default());
        let mut findings = Vec::from_iter(groups.iter().filter_map(obstacle));
        findings.extend(failure.as_ref().map(|it| Weight::of(it).finding(OFFSETS, "", it.message())));
        let groups = Vec::from_iter(groups.iter().filter(|group| obstacle(group).is_none()));
        let writes = groups.iter().map(async |group| {
            let written = async {
                self.write_group(group, reading.target.get(&group.name).unwrap_or(&nothing), logs, is_final).await?;
                self.write_queues(group, reading, logs, is_final).await
            };
            written.await.err().map(|it| Weight::of(&it).finding(OFFSETS, &group.name, it.message()))
        });
        findings
            .extend(stream::iter(writes).buffered(PARTITIONS_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten());
        findings.extend(groups.iter().filter_map(|group| crate::own_offsets::finding(group, reading)));
        self.notice_resets(reading).await?;
        Ok(findings)
    }

    async fn write_group(&self, group: &SourceGroup, present: &TargetGroup, logs: &Logs, is_final: bool) -> Result<()> {
        let (name, none, mut changes) = (&group.name, Offsets::new(), Vec::new());
        let latest = if group.is_share { &none } else { &group.offsets };
        for (key, committed) in latest.iter().filter(|(key, _)| !present.own.contains_key(key)) {
            let (Some(log), copied) = (logs.get(key), present.copied.get(key)) else { continue };
            let wanted = self.checkpoints.borrow().wanted((name, key), committed, copied, log.offsets.as_ref());
            // A group that has moved must not repeat its work only because another copy begins again.
            if !is_final
                && !present.own.is_empty()
                && copied.is_some_and(|it| wanted.offset < it.offset && it.offset <= committed.offset)
            {
                continue;
            }
            if is_final && wanted.offset < committed.offset {
                let ((topic, number), offset, end) = (key, committed.offset, wanted.offset);
                self.warn(&format!(
                    "group {name:?} is at offset {offset} of {topic}/{number}, but gets {end}, where the copy ends"
                ));
            }
            changes.extend((is_final || copied != Some(&wanted)).then(|| log.offset(key, wanted)));
        }
        // A group that has moved needs its copied offsets until it has committed in each partition.
        let mut gone =
            Vec::from_iter(present.copied.keys().filter(|key| present.own.is_empty() && !latest.contains_key(key)));
        if !gone.is_empty() && self.target.consumer_group(name).await?.is_some_and(|it| !it.members.is_empty()) {
            gone.clear();
        }
        for key in gone {
            changes.extend(
                logs.get(key).map(|log| log.offset(key, Committed { offset: NO_OFFSET.0, metadata: String::new() })),
            );
        }
        if present.is_unused && latest.is_empty() {
            // Only its name is left.
            let _ = self.target.delete_consumer_group(name).await;
        }
        if target::commit(&self.target, name, &changes, is_final).await? > 0 && !latest.is_empty() {
            self.warn(&format!("group {name:?} has committed offsets in the target, and keeps them"));
        }
        Ok(())
    }
}
