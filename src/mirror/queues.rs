//! Copies share groups: their settings, and the start offset of each queue.
//!
//! A queue may always move forward, because the source has finished those jobs. One that is ahead of the source moves back only
//! if this process has put it there, and it has no workers. Otherwise workers may have used it.

use crate::decisions::copies::Items;
use crate::decisions::offsets::{Committed, Offsets};
use crate::decisions::report::{Finding, Weight, OFFSETS};
use crate::offsets::{Logs, Reading};
use crate::source::{SourceGroup, SourcePartition};
use crate::supervisor::{Key, Mirror};
use crate::target::OFFSETS_AT_ONCE;
use crate::Result;
use balsa_client::Client;
use balsa_common::telemetry::listed_up_to;
use balsa_common::wire::internal::{mirror_note::Kind, target_topic::Stage, CopyOffsetsRequest};
use balsa_state::catalog::{GroupSettings, GROUP_SETTINGS};
use balsa_terminal::exit::Failure;
use std::collections::{BTreeMap, BTreeSet};

const STALE: &str =
    "it has been used in the target, or reset or deleted in the source; delete it in the target to follow the source";

/// A trial worker may have finished jobs without moving the queue's start. They are delivered again, unless workers are active.
pub(crate) async fn forget_deliveries(client: &Client, logs: &Logs) -> Result<()> {
    let notes = client.mirror_notes(Kind::Queue).await?;
    let groups = if notes.is_empty() { Vec::new() } else { client.consumer_groups().await? };
    for group in groups.iter().filter(|it| it.members.is_empty() && notes.iter().any(|note| note.name == it.name)) {
        let starts = group.queues.iter().filter_map(|queue| {
            let key = (queue.topic.as_str().into(), queue.partition as i32);
            let log = logs.get(&key).filter(|log| log.offsets.as_ref().is_some_and(|it| queue.start.0 < it.end))?;
            Some(log.offset(&key, Committed { offset: queue.start.0, metadata: String::new() }))
        });
        for offsets in Vec::from_iter(starts).chunks(OFFSETS_AT_ONCE) {
            let (group, offsets) = (group.name.clone(), offsets.into());
            client.copy_offsets(CopyOffsetsRequest { group, offsets, is_final: true, is_share: true }).await?;
        }
    }
    Ok(())
}

/// Only a queue's start is copied, so jobs that were finished after an unfinished one would run again.
pub(crate) fn repeated_jobs(groups: &[SourceGroup], partitions: &[SourcePartition], ends: &[u64]) -> Vec<Finding> {
    let ends = BTreeMap::from_iter(partitions.iter().map(SourcePartition::key).zip(ends));
    let finding = |group: &SourceGroup| {
        let finished = |(key, lag): (&Key, &u64)| ends.get(key)?.checked_sub(group.offsets.get(key)?.offset + lag);
        let count: u64 = group.lags.iter().filter_map(finished).sum();
        let text = format!(
            "share group {:?} would repeat up to {count} jobs that were finished out of order; let its workers finish the \
             earlier ones in the source",
            group.name
        );
        (count > 0).then(|| Weight::Acceptable.finding(OFFSETS, &group.name, text))
    };
    groups.iter().flat_map(|group| finding(group).into_iter().chain(unknown_starts(group, &ends))).collect()
}

/// Kafka shows no start for a queue that has had no job yet. Its copy begins with the partition, so that it skips nothing.
fn unknown_starts(group: &SourceGroup, ends: &BTreeMap<Key, &u64>) -> Option<Finding> {
    let start = group.settings.as_ref().and_then(|settings| settings.get(GroupSettings::START));
    let topics = BTreeSet::from_iter(group.offsets.keys().filter(|_| group.is_share).map(|(topic, _)| topic));
    let unknown =
        ends.iter().filter(|(key, end)| ***end > 0 && topics.contains(&key.0) && !group.offsets.contains_key(*key));
    let unknown = Vec::from_iter(unknown.map(|((topic, number), _)| format!("{topic}/{number}")));
    let text = format!(
        "share group {:?} would get all records of {}, where the source shows no start offset; reset it there first",
        group.name,
        listed_up_to(8, unknown.iter())
    );
    (!unknown.is_empty() && start.is_none_or(|it| it != "earliest"))
        .then(|| Weight::Acceptable.finding(OFFSETS, &group.name, text))
}

impl Mirror {
    pub(crate) async fn write_queues(
        &self,
        group: &SourceGroup,
        reading: &Reading,
        logs: &Logs,
        is_final: bool,
    ) -> Result<()> {
        let topics = group.offsets.keys().filter(|key| group.is_share && logs.contains_key(key)).map(|key| &key.0);
        // A partition without a queue would start at its end.
        let keys =
            BTreeSet::from_iter(topics).into_iter().flat_map(|it| logs.range((it.clone(), 0)..=(it.clone(), i32::MAX)));
        let latest =
            Offsets::from_iter(keys.map(|(key, _)| (key.clone(), group.offsets.get(key).cloned().unwrap_or_default())));
        // Its settings decide where its first queue starts.
        let has_settings = group.settings.as_ref().is_some_and(|it| !it.is_empty());
        if latest.is_empty() && !has_settings && !reading.queue_notes.contains_key(&(group.name.clone(), String::new()))
        {
            return Ok(());
        }
        let copied = async {
            let moved = self.move_queues(group, reading, &latest, logs, is_final).await;
            moved.and(self.copy_group_settings(group, reading).await)
        };
        copied.await.map_err(|failure| failure.about(&format!("share group {:?} is not copied", group.name)))
    }

    async fn move_queues(
        &self,
        group: &SourceGroup,
        reading: &Reading,
        latest: &Offsets,
        logs: &Logs,
        is_final: bool,
    ) -> Result<()> {
        let (name, mut changes, mut is_stale) = (&group.name, Vec::new(), false);
        let local = reading.queues.iter().find(|it| it.name == *name && it.is_share_group);
        if let Some(topic) =
            local.and_then(|it| it.unreachable_topics.iter().find(|it| latest.contains_key(&(it.as_str().into(), 0))))
        {
            return Err(Failure::unavailable(format!("a partition of {topic} is unavailable in the target")));
        }
        let present = local
            .iter()
            .flat_map(|it| &it.queues)
            .map(|it| ((it.topic.as_str().into(), it.partition as i32), it.start.0));
        let present = BTreeMap::<Key, u64>::from_iter(present);
        let mut followed = self.followed_queues.borrow().get(name).cloned().unwrap_or_default();
        if !group.is_share && local.is_some() && !present.is_empty() && present == followed {
            // Unlike a copy of offsets, this would also work after a promotion.
            let topics = self.target.mirror_targets().await?;
            let is_copy = |key: &Key| topics.iter().any(|it| *it.name == *key.0 && it.stage() == Stage::Copying);
            if present.keys().all(is_copy) {
                return Ok(self.target.delete_consumer_group(name).await?);
            }
        }
        for (key, committed) in latest {
            let (log, start) = (&logs[key], present.get(key).copied());
            let copied = start.map(|offset| Committed { offset, metadata: String::new() });
            if start.is_some() && log.offsets.is_none() {
                continue;
            }
            let wanted =
                self.checkpoints.borrow().wanted((name, key), committed, copied.as_ref(), log.offsets.as_ref());
            let has_workers = local.is_some_and(|it| !it.members.is_empty());
            if start > Some(wanted.offset) && (has_workers || start != followed.get(key).copied()) {
                is_stale = true;
                continue;
            }
            followed.insert(key.clone(), wanted.offset);
            changes.extend((start != Some(wanted.offset)).then(|| log.offset(key, wanted)));
        }
        for offsets in changes.chunks(OFFSETS_AT_ONCE) {
            let request = CopyOffsetsRequest { group: name.clone(), offsets: offsets.into(), is_final, is_share: true };
            is_stale |= self.target.copy_offsets(request).await? > 0;
        }
        followed.retain(|key, _| logs.contains_key(key));
        self.followed_queues.borrow_mut().insert(name.clone(), followed);
        is_stale |= present.keys().any(|key| logs.contains_key(key) && !latest.contains_key(key));
        (!is_stale).then_some(()).ok_or_else(|| Failure::precondition(STALE))
    }

    /// Copies the settings that have changed in the source since the last time.
    async fn copy_group_settings(&self, group: &SourceGroup, reading: &Reading) -> Result<()> {
        let item = (group.name.clone(), String::new());
        let noted = Items::from_iter(reading.queue_notes.get(&item).map(|value| (item.clone(), value.clone())));
        let is_gone = reading.queues.iter().all(|it| it.name != group.name || !it.is_share_group);
        // Without a queue in these topics, a group that the target has belongs to another wave.
        if (!group.is_share || group.offsets.is_empty()) && (!is_gone || group.settings.is_none()) {
            return if is_gone { self.notes.update(Kind::Queue, &noted, &Items::new()).await } else { Ok(()) };
        }
        let Some(now) = group.settings.as_ref() else {
            return Err(Failure::denied("the source does not show its settings"));
        };
        let before: BTreeMap<String, String> =
            noted.get(&item).and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        let mut names = BTreeSet::from_iter(
            before.keys().chain(now.keys()).filter(|name| before.get(*name) != now.get(*name)).map(String::as_str),
        );
        // A group's settings outlast its deletion, also those of a drill.
        if is_gone && !noted.is_empty() && !group.offsets.is_empty() {
            names.extend(GROUP_SETTINGS.map(|(name, _)| name));
        }
        if !names.is_empty() {
            let changes = Vec::from_iter(names.into_iter().map(|name| (name, now.get(name).map(String::as_str))));
            self.target.configure_group(&group.name, &changes).await?;
        }
        self.notes.update(Kind::Queue, &noted, &[(item, serde_json::json!(now).to_string())].into()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_reported_if_it_has_finished_jobs_after_its_start() {
        let partition = SourcePartition { topic: "t".into(), topic_id: [1; 16], number: 0, leader: None, epoch: 0 };
        let group = |(name, lag): (&str, Option<u64>)| SourceGroup {
            name: name.into(),
            offsets: [(partition.key(), Committed { offset: 4, metadata: String::new() })].into(),
            lags: lag.map(|lag| (partition.key(), lag)).into_iter().collect(),
            ..SourceGroup::default()
        };
        let groups = [("in order", Some(6)), ("ahead", Some(5)), ("unknown", None)].map(group);
        let findings = repeated_jobs(&groups, &[partition], &[10]);
        assert_eq!(Vec::from_iter(findings.iter().map(|it| (&*it.name, it.weight))), [("ahead", Weight::Acceptable)]);
    }

    #[test]
    fn a_queue_without_a_start_is_reported_if_its_partition_has_records_that_it_might_skip() {
        let partitions = [0, 1].map(|number| SourcePartition {
            topic: "t".into(),
            topic_id: [1; 16],
            number,
            leader: None,
            epoch: 0,
        });
        for (start, end, count) in [("latest", 5, 1), ("earliest", 5, 0), ("latest", 0, 0)] {
            let group = SourceGroup {
                is_share: true,
                offsets: [(partitions[0].key(), Committed::default())].into(),
                settings: Some([(GroupSettings::START.into(), start.into())].into()),
                ..SourceGroup::default()
            };
            assert_eq!(repeated_jobs(&[group], &partitions, &[0, end]).len(), count, "{start}, {end}");
        }
    }
}
