//! Finishes failed records, after appending a letter for each to the group's dead-letter topic (KIP-1191).
//!
//! A record stays in its queue until its letter is committed. A failure in between therefore repeats the letter, and never
//! loses it. Without that topic the record stays for `requeue`, unless the group has asked to drop it.

use super::upkeep::RETRY;
use super::WorkQueues;
use crate::service::large::aside;
use crate::service::reads::unpacked;
use crate::service::{AppendRequest, Cause, Position, Service, ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_batch::{self as batch, BatchBuilder, Record, RecordRef};
use balsa_common::ids::GroupId;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use balsa_group::driver::Leadership;
use balsa_state::partition::{QueueChange, RecordState};
use bytes::Bytes;
use slog::warn;
use std::sync::Arc;

/// The prefix of the headers that Kafka adds.
pub const DEAD_LETTER_PREFIX: &str = "__dlq.errors.";

struct Letter {
    offset: Offset,
    deliveries: u8,
    is_rejected: bool,
    reason: Option<Arc<str>>,
    /// `None` if the group copies no records, or retention or compaction has removed this one.
    original: Option<Record>,
}

/// Writes the letters of one queue.
struct Writer<'a> {
    service: &'a Service,
    leadership: Leadership,
    group: &'a Arc<str>,
    source: Target,
}

impl WorkQueues<'_> {
    pub(super) async fn archive_failed(self, leadership: Leadership, group: &Arc<str>) {
        let Some(partition) = self.router.catalog().partition(leadership.group).cloned() else { return };
        let source = self.service.target_for(Operation::Read, &partition.topic_name, partition.number).await;
        let Some(source) = source.ok().filter(|source| source.group() == leadership.group) else { return };
        let outcome = Writer { service: self.service, leadership, group, source }.run().await;
        self.state.active_queues.set_stuck(leadership, group, outcome.as_ref().err().map(ToString::to_string));
        let Err(error) = outcome else { return };
        if self.router.leadership(leadership.group) == Some(leadership) && self.state.failed_dead_letters.is_due(group)
        {
            warn!(self.service.log(), "cannot write dead letters; retrying"; "group" => %leadership.group,
                "share_group" => &**group,
                "reason" => %error, "advice" => "check the group's dead-letter topic; \
                                                 see `balsa manual queues/dead-letters`");
        }
        tokio::time::sleep(RETRY).await;
    }

    /// Checks that each author of a group's dead-letter settings may read this topic and write the letters.
    pub(super) fn check_dead_letter_authors(self, group: &str, source: &str) -> Result<(), Cause> {
        let settings = self.router.catalog().group_settings(group);
        let Some(destination) = settings.dead_letter_topic() else { return Ok(()) };
        for author in settings.dead_letter_authors() {
            let Some(author) = author else {
                if self.service.access().rights_are_on(Kind::Topic) {
                    let why = "the dead letters were set up without a login; a user must set them again";
                    return Err(Cause::Invalid(why.into()));
                }
                continue;
            };
            for (operation, topic) in [(Operation::Read, source), (Operation::Write, destination)] {
                let allowed = self.service.access().check_author(author, operation, Kind::Topic, topic);
                allowed.map_err(|why| {
                    Cause::Invalid(format!("the user that set up the dead letters cannot write them: {why}"))
                })?;
            }
        }
        Ok(())
    }

    /// The groups whose dead letters are held, because permissions are on and no user has set them up.
    pub(in crate::service) fn groups_without_author(self) -> Vec<Arc<str>> {
        let (catalog, is_on) = (self.router.catalog(), self.service.access().rights_are_on(Kind::Topic));
        let lacks_author =
            |group: &&Arc<str>| catalog.group_settings(group).dead_letter_authors().any(|it| it.is_none());
        catalog.configured_groups().filter(|_| is_on).filter(lacks_author).cloned().collect()
    }

    /// The partitions whose dead letters cannot be written, each with the reason.
    pub(in crate::service) fn stuck_dead_letters(self) -> Vec<(GroupId, String)> {
        self.state.active_queues.stuck()
    }
}

impl Writer<'_> {
    async fn run(&self) -> Result<(), ServiceError> {
        let mut letters = self.failed_records();
        if letters.is_empty() {
            return Ok(());
        }
        // A stale catalog might lack a dead-letter topic that was set before these records failed.
        self.service.newest_catalog().await?;
        let settings = self.service.queues().queue_settings(self.group);
        if settings.keeps_failed {
            return Ok(());
        }
        let Some(topic) = settings.dead_letters else { return self.archive(&letters).await };
        if *topic == *self.source.topic.name {
            return Err(Cause::Invalid(format!("{topic} cannot be its own dead-letter topic")).into());
        }
        self.service.queues().check_dead_letter_authors(self.group, &self.source.topic.name)?;
        let destination = self.service.target_for(Operation::Write, &topic, 0).await?;
        let mut outcome = Ok(());
        while !letters.is_empty() {
            let count = if settings.copies_records { self.read_originals(&mut letters).await? } else { letters.len() };
            let mut unwritten = &letters[..count];
            while !unwritten.is_empty() {
                let (count, batch) = self.batch_of(unwritten, &destination);
                match self.append(&destination, batch).await {
                    Ok(()) => self.archive(&unwritten[..count]).await?,
                    // One letter that is too large must not hold up the others.
                    Err(error) if matches!(error.cause, Cause::Batch(_)) => {
                        let what =
                            format!("{topic} cannot take the dead letter for offset {}: {error}", unwritten[0].offset);
                        outcome = Err(Cause::Invalid(what).into());
                    }
                    Err(error) => return Err(error),
                }
                unwritten = &unwritten[count..];
            }
            letters.drain(..count);
        }
        outcome
    }

    fn failed_records(&self) -> Vec<Letter> {
        let (view, mut letters) = (self.service.router().partition(self.leadership.group), Vec::new());
        let Some(queue) = view.as_ref().and_then(|view| view.queue(self.group)) else { return letters };
        for span in queue.spans() {
            let RecordState::Failed { is_rejected } = span.state else { continue };
            let offsets = (span.offsets.start.0..span.offsets.end.0).map(Offset);
            letters.extend(offsets.map(|offset| Letter {
                offset,
                deliveries: span.deliveries,
                is_rejected,
                reason: queue.reason(offset).cloned(),
                original: None,
            }));
        }
        letters
    }

    /// Reads the records of the first letters, and returns how many letters that covers.
    async fn read_originals(&self, letters: &mut [Letter]) -> Result<usize, Cause> {
        let (target, offset, bytes_max) = (self.source.clone(), letters[0].offset, READ_RESPONSE_BYTES_MAX);
        let position = Position {
            target,
            offset,
            bytes_max,
            is_known: Some(self.leadership.term),
            reads_committed: false,
            follower_term: None,
        };
        let found = match self.service.reads().found_at(&position, bytes_max).await {
            Err(Cause::Trimmed { start, .. }) => return Ok(letters.partition_point(|it| it.offset < start).max(1)),
            found => found?,
        };
        let (mut covered, mut bytes) = (0, 0);
        for read in &found.batches {
            let before = std::mem::replace(&mut covered, letters.partition_point(|it| it.offset < read.end()));
            if covered == before {
                continue;
            }
            let read = read.clone();
            let is_plain = !batch::is_packed(&read.batch);
            for plain in if is_plain { vec![read] } else { aside(move || unpacked(&read).collect()).await? } {
                bytes += plain.batch.len();
                for record in batch::records(&plain.batch) {
                    if let Ok(index) = letters.binary_search_by_key(&record.offset, |letter| letter.offset) {
                        letters[index].original = Some(record);
                    }
                }
            }
            if bytes > bytes_max {
                break;
            }
        }
        match covered {
            0 => Err(Cause::Overloaded(format!("{} cannot be read at offset {offset}", self.source))),
            covered => Ok(covered),
        }
    }

    /// A batch of the first letters, at least one, and their number.
    fn batch_of(&self, letters: &[Letter], destination: &Target) -> (usize, Result<Bytes, Cause>) {
        let (mut builder, now) = (BatchBuilder::new(), self.service.clock().now());
        for letter in letters {
            match self.push(&mut builder, letter, now, destination) {
                Ok(true) => {}
                Err(cause) if builder.is_empty() => return (1, Err(cause)),
                _ => break,
            }
        }
        (builder.len(), Ok(builder.build()))
    }

    /// False if the batch is full.
    fn push(
        &self,
        builder: &mut BatchBuilder,
        letter: &Letter,
        timestamp: TimestampMs,
        destination: &Target,
    ) -> Result<bool, Cause> {
        let message = if letter.is_rejected { "rejected by a worker" } else { "delivery limit reached" };
        let context = [
            ("topic", self.source.topic.name.to_string()),
            ("partition", self.source.partition.number.to_string()),
            ("offset", letter.offset.to_string()),
            ("group", self.group.to_string()),
            ("delivery.count", letter.deliveries.to_string()),
            ("message", message.to_owned()),
        ];
        let context = context.into_iter().chain(letter.reason.as_ref().map(|reason| ("reason", reason.to_string())));
        let context = Vec::from_iter(context.map(|(name, value)| (format!("{DEAD_LETTER_PREFIX}{name}"), value)));
        let original = letter.original.as_ref();
        let own = Vec::from_iter(original.into_iter().flat_map(|record| record.headers.clone()));
        let own = own.iter().map(|header| (header.key_escaped().into_owned(), header.value.as_deref()));
        let mut headers = Vec::from_iter(own.filter(|(name, _)| !name.starts_with(DEAD_LETTER_PREFIX)));
        headers.extend(context.iter().map(|(name, value)| (name.clone(), Some(value.as_bytes()))));
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (name.as_str(), *value)));
        let (key, value) = (original.and_then(|it| it.key.as_deref()), original.and_then(|it| it.value.as_deref()));
        let origin = format!("{}/{}/{}/{}", self.source, letter.offset, self.group, self.source.topic.id);
        let key = key.or(destination.is_compacted.then_some(origin.as_bytes()));
        // Without a value it would be a tombstone, which compaction deletes.
        let value = value.or(destination.is_compacted.then_some(&[]));
        let record = RecordRef { key, value, headers: &headers, timestamp };
        let fits = builder.is_empty() || builder.bytes_with(&record) <= destination.topic.batch_bytes_max as usize;
        if fits {
            builder.push(record)?;
        }
        Ok(fits)
    }

    async fn append(&self, destination: &Target, batch: Result<Bytes, Cause>) -> Result<(), ServiceError> {
        let (topic, partition) =
            (destination.topic.name.to_string(), self.source.partition.number % destination.topic_partitions());
        self.service
            .appends()
            .append(AppendRequest {
                topic,
                partition,
                batch: batch?,
                conditions: Default::default(),
                input_digest: None,
            })
            .await
            .map(drop)
    }

    async fn archive(&self, letters: &[Letter]) -> Result<(), ServiceError> {
        let runs = letters.chunk_by(|one, next| one.offset.next() == next.offset);
        let change = QueueChange::Archive {
            offsets: runs.map(|run| run[0].offset..run[0].offset.plus(run.len() as u64)).collect(),
        };
        self.service
            .queues()
            .submit_queue_change(self.leadership, self.group, &self.source, change)
            .await?
            .await
            .map(drop)
    }
}
