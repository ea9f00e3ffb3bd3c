//! Applies retention to the partitions that this node leads.
//!
//! The log start offset is replicated through the log, so all replicas have the same records. A record's age depends
//! only on log time. The local clock merely decides when to check. The time that counts is an entry's timestamp, and a
//! clock that disagrees with the majority never sets that. So a wrong clock costs an occasional extra entry, but never
//! a record.
//!
//! Records do not age when log time jumps ahead: see `state::partition`. To a restarted node, all the time since the
//! last entry looks like a jump. So an idle partition gets an entry occasionally.
//!
//! A topic's retention may change during a check. So the newest settings are read just before anything is deleted, and
//! the partition rejects a trim based on older settings than it has seen.
//!
//! Retention by size counts records. Where queues have added locks and acknowledgements to the log, the partition's
//! state has the records' size.
//!
//! A partition without expired records costs one check per minute, and is not woken except for those occasional
//! entries.

use balsa_archive::Wanted;
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, Offset, ProducerId};
use balsa_common::results::CommandResult;
use balsa_group::driver::{Committed, Leadership};
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::{CommitMark, Router};
use balsa_server::service::Service;
use balsa_state::catalog::{Topic, TopicKind, TopicSettings};
use balsa_state::partition::{PartitionCommand, PartitionView, RecordSizes};
use balsa_storage::segments::Segments;
use slog::{debug, info, Logger};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a partition with records gets an entry, in the time for which it keeps them.
const ENTRIES_IN_RETENTION: u64 = 8;
/// How often each partition is looked at. The simulator has no minutes to spare.
const ROUND: Duration = if cfg!(madsim) { Duration::from_secs(1) } else { Duration::from_secs(20) };

/// Locks and acknowledgements are reported once they take this many times the space of the records.
const BOOKKEEPING_RATIO_MAX: u64 = 3;

pub(super) struct Retention {
    pub service: Service,
    pub router: Router,
    pub clock: Clock,
    pub log: Logger,
    /// Archived topics have a task of their own, so that a slow store delays no other.
    pub is_for_archived: bool,
}

impl LeaderTask for Retention {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let keeps_all = |settings: &TopicSettings| settings.retention_ms.or(settings.retention_bytes).is_none();
        let topics = tick.catalog.topics().filter(|topic| topic.kind() == TopicKind::Records);
        let is_archived = |topic: &Topic| tick.catalog.is_archived(topic.id);
        let mut large_bookkeeping = BTreeMap::new();
        for topic in
            topics.filter(|topic| !keeps_all(&topic.settings) && !tick.catalog.keeps_all_by_policy(&topic.name))
        {
            for leader in topic.groups.iter().filter_map(|group| tick.leadership(*group)) {
                if is_archived(topic) == self.is_for_archived {
                    if let Some(offset) = self.expired(leader, topic.settings).await {
                        self.trim(leader, topic, offset).await;
                    }
                }
                let bytes = self.large_bookkeeping(leader.group, topic.settings).await;
                large_bookkeeping.extend(bytes.map(|bytes| (leader.group, bytes)));
            }
        }
        if !self.is_for_archived {
            let with_bytes = |problem, bytes| Problem { bytes: Some(bytes), ..problem };
            self.service.monitoring().raise(ProblemKind::QueueBookkeepingLarge, large_bookkeeping, with_bytes);
        }
        Next::After(ROUND)
    }
}

impl Retention {
    /// The first offset that is to be kept, if something is below it.
    async fn expired(&self, leader: Leadership, settings: TopicSettings) -> Option<Offset> {
        let (driver, group) = (self.router.driver(), leader.group);
        if self.router.partition(group)?.is_read_only() {
            return None;
        }
        let start = driver.look(group, |view| view.start)?;
        let by_size = match settings.retention_bytes {
            Some(bytes) => self.offset_leaving(group, bytes).await?,
            None => start,
        };
        let by_age = match settings.retention_ms {
            Some(age) => self.older_than(leader, age, start).await.unwrap_or(start),
            None => start,
        };
        Some(by_size.max(by_age)).filter(|offset| *offset > start)
    }

    /// The highest start offset that leaves this many bytes.
    async fn offset_leaving(&self, group: GroupId, bytes: u64) -> Option<Offset> {
        let sizes = record_sizes(&self.router.partition(group)?);
        let leaving = move |segments: &Segments| {
            (segments.start_offset(), offset_leaving_records(segments, sizes.as_ref(), bytes))
        };
        let (stored, by_segments) = self.router.driver().look_at_segments(group, leaving).await.ok()?;
        let partition = self.router.partition(group)?;
        // The files may begin after the log does. Their size also includes the entries that list the archive.
        let is_all_archived = partition.archive.as_ref().is_some_and(|list| list.end().offset >= partition.tail);
        if partition.compaction.is_none() && (by_segments <= stored || is_all_archived) {
            return Some(self.archived_offset_leaving(group, &partition, bytes).await.unwrap_or(partition.start));
        }
        // Segments that contain pieces say nothing about the size of a range of offsets.
        let Some(compaction) = partition.compaction.as_ref().filter(|it| partition.start < it.written_at) else {
            return Some(by_segments);
        };
        let mut left = compaction.appended_bytes;
        if left >= bytes {
            return Some(compaction.written_at);
        }
        let oldest_needed = compaction.pieces().iter().rev().find(|piece| {
            left += u64::from(piece.bytes);
            left >= bytes
        });
        Some(oldest_needed.map_or(partition.start, |piece| partition.gap_before(piece.first)))
    }

    /// The same within the archive. Entries that are in both tiers count once.
    async fn archived_offset_leaving(&self, group: GroupId, partition: &PartitionView, bytes: u64) -> Option<Offset> {
        let list = partition.archive.as_ref()?;
        let end = list.end();
        let pending = match partition.queues {
            Some(_) => 0, // they may be locks and acknowledgements
            None if end.offset >= partition.tail => 0,
            None => {
                self.router.driver().look_at_segments(group, move |it| it.bytes_after_entry(end.index)).await.ok()?
            }
        };
        let surplus = Wanted::RecordBytes((end.record_bytes + pending).checked_sub(bytes)?);
        Some(self.router.archive_reader(group, list).ok()?.boundary_before(surplus).await.ok()?.offset)
    }

    /// The bytes of locks and acknowledgements, if they defeat the topic's size limit.
    async fn large_bookkeeping(&self, group: GroupId, settings: TopicSettings) -> Option<u64> {
        let limit = settings.retention_bytes?;
        let sizes = record_sizes(&self.router.partition(group).filter(|it| it.compaction.is_none())?)?;
        let measure = move |segments: &Segments| {
            let (before, after) = (segments.bytes_below(sizes.first()), segments.bytes_after(sizes.first()));
            // What the segment between them contains is unknown.
            let (unknown, records) = (segments.bytes() - before - after, before + sizes.bytes());
            let bookkeeping = after.saturating_sub(sizes.bytes());
            (bookkeeping > limit.max(unknown).max(BOOKKEEPING_RATIO_MAX * records)).then_some(bookkeeping)
        };
        self.router.driver().look_at_segments(group, measure).await.ok()?
    }

    async fn older_than(&self, leader: Leadership, age: u64, start: Offset) -> Option<Offset> {
        let (driver, group) = (self.router.driver(), leader.group);
        let (now, view) = (self.clock.now(), driver.view(group)?);
        let known = view.borrow().machine.partition()?;
        let is_silent = known.tail > start && now.0.saturating_sub(known.timestamp.0) > age / ENTRIES_IN_RETENTION;
        let guess = self.router.offset_to_expire(group, known.jumps.ago(now, age)).await.ok()?.ok()?;
        if guess <= start && !is_silent {
            return None;
        }
        // A question that changes nothing, for the time at which it is asked.
        let question = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) };
        let answer = self.router.propose_as(leader, question.encode()).await.ok()?;
        // With the jump that this very entry may have brought.
        self.router.await_applied(CommitMark::of(group, &answer)).await.then_some(())?;
        let known = self.router.partition(group)?;
        self.router.offset_to_expire(group, known.jumps.ago(answer.timestamp, age)).await.ok()?.ok()
    }

    async fn trim(&self, leader: Leadership, topic: &Topic, offset: Offset) {
        let Ok(catalog) = self.router.fresh_catalog().await else { return };
        let is_outdated = catalog.topic_by_id(topic.id).is_none_or(|now| now.settings != topic.settings)
            || catalog.keeps_all_by_policy(&topic.name);
        if is_outdated {
            return;
        }
        let command = PartitionCommand::LetGo { as_of: catalog.revision(), offset };
        match self.router.propose_as(leader, command.encode()).await {
            Ok(Committed { result: CommandResult::Rejected(reason), .. }) => {
                debug!(self.log, "retention skipped: the topic's settings have changed"; "reason" => %reason);
            }
            Ok(_) => info!(self.log, "retention deleted old records"; "group" => %leader.group, "below" => %offset),
            Err(error) => debug!(self.log, "cannot apply retention now"; "reason" => %error),
        }
    }
}

fn record_sizes(partition: &PartitionView) -> Option<RecordSizes> {
    partition.queues.as_ref()?.sizes.clone()
}

/// The end of the last segment that can go while this many bytes of records remain.
fn offset_leaving_records(segments: &Segments, sizes: Option<&RecordSizes>, bytes: u64) -> Offset {
    let Some(sizes) = sizes else { return segments.offset_leaving(bytes) };
    match sizes.offset_leaving(bytes) {
        Some(offset) => segments.offset_leaving_below(offset.next(), 0),
        // The segments from before the first queue contain only records.
        None => segments.offset_leaving_below(sizes.first(), bytes - sizes.bytes()),
    }
}

#[cfg(test)]
mod tests;
