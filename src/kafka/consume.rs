//! Fetches and offset lookups. Batches are returned as stored: a `read_committed` consumer drops aborted ones itself.

use super::codec::Batches;
use super::connection::{End, Header};
use super::errors::{self, code_of, code_of_read, NONE, UNKNOWN_TOPIC_OR_PARTITION};
use super::leader_epochs::{to_epoch, to_term};
use super::messages::*;
use super::{number, offset, Handlers};
use balsa_access::Operation;
use balsa_budget::Reservation;
use balsa_common::ids::{Offset, Term, TimestampMs};
use balsa_common::results::Rejection;
use balsa_server::service::{CatalogRead, Cause, Found, Position, ServiceError, Target, CONFIRMATIONS_AT_ONCE};
use futures::future::join_all;
use std::cmp::Reverse;
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;

/// Longest that a fetch waits for records.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
/// The number of partitions that one request searches by time concurrently. Each search reads from the disk.
const SEARCHES_AT_ONCE: usize = 8;
/// The isolation level that stops at the last stable offset.
const READ_COMMITTED: i8 = 1;
/// Stand for a time in a request for offsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const HIGHEST_TIME: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// A partition's place in a fetch response, and the leader epoch that the request gave for it.
struct Slot {
    topic: usize,
    partition: usize,
    epoch: Option<Term>,
}

impl Handlers {
    /// The answer, and the room that its batches take until the client has them.
    pub(super) async fn fetch(&self, header: &Header, request: FetchRequest) -> (FetchResponse, Vec<Reservation>) {
        if self.forwards_requests(header) {
            return self.fetch_anywhere(header, request).await;
        }
        self.fetch_here(header, request).await
    }

    pub(super) async fn fetch_here(&self, header: &Header, request: FetchRequest) -> (FetchResponse, Vec<Reservation>) {
        let reads_committed = request.isolation_level == READ_COMMITTED;
        let is_mirror = request.replica_id == MIRROR_REPLICA_ID;
        let reaches_all = !self.options.one_address && !header.caller.others.is_forwarded();
        let rack = Some(request.rack_id.as_str()).filter(|rack| reaches_all && !rack.is_empty());
        let mut bytes_min = request.min_bytes.max(0) as usize;
        let (mut responses, mut reads) = (Vec::<FetchedTopic>::new(), Vec::new());
        for FetchTopic { topic, partitions: asked } in request.topics {
            let mut partitions = Vec::with_capacity(asked.len());
            for partition in asked {
                let mut response = FetchedPartition { partition_index: partition.partition, ..Default::default() };
                let epoch = to_term(partition.current_leader_epoch);
                match self.target_of(&header.catalog_read, Operation::Read, &topic, partition.partition).await {
                    Ok(target) => match self.check_epoch(&target, epoch) {
                        Ok(()) => {
                            let is_known = header.leader_terms().get(&target.group()).copied();
                            let position = Position {
                                target,
                                is_known,
                                reads_committed,
                                offset: offset(partition.fetch_offset),
                                bytes_max: partition.partition_max_bytes.max(0) as usize,
                                follower_term: None,
                            };
                            reads.push((position, Slot { topic: responses.len(), partition: partitions.len(), epoch }));
                        }
                        Err(code) => {
                            response.error_code = code;
                            response.preferred_read_replica = self.way_back_to_leader(&target, rack, epoch);
                        }
                    },
                    Err(error) => response.error_code = topic.code_of(&error, code_of_read(&error)),
                }
                if response.error_code != NONE {
                    bytes_min = 0;
                }
                partitions.push(response);
            }
            responses.push(FetchedTopic { topic, partitions });
        }
        if let Some(rack) = rack {
            if self.redirect_to_followers(header, rack, &mut reads, &mut responses).await {
                bytes_min = 0;
            }
        }
        // Those that were left out longest go first, so that none starves.
        let left_out = || header.caller.left_out.lock();
        let earlier = std::mem::take(&mut *left_out());
        reads.sort_by_key(|(position, _)| Reverse(earlier.get(&position.target.group())));
        let (positions, slots): (Vec<Position>, Vec<Slot>) = reads.into_iter().unzip();
        let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
        let outcomes =
            self.service.reads().read_all(&positions, bytes_min, request.max_bytes.max(0) as usize, wait).await;
        let mut rooms = Vec::new();
        for ((Position { target, follower_term, .. }, slot), outcome) in positions.iter().zip(slots).zip(outcomes) {
            let FetchedTopic { topic, partitions } = &mut responses[slot.topic];
            let response = &mut partitions[slot.partition];
            let outcome = match outcome {
                Ok(found) if is_mirror => Box::pin(self.with_notes(target, found)).await,
                outcome => outcome,
            };
            let outcome = outcome.map_err(|error| topic.code_of(&error, code_of_read(&error)));
            match self.check_epoch(target, slot.epoch).and(outcome) {
                Ok(mut found) => {
                    header.leader_terms().insert(target.group(), found.term);
                    if found.is_left_out {
                        left_out().insert(target.group(), earlier.get(&target.group()).unwrap_or(&0) + 1);
                    }
                    rooms.extend(found.room.take());
                    *response = fetched(response.partition_index, found, reads_committed);
                }
                Err(code) => {
                    if follower_term.is_some() {
                        header.leader_terms().remove(&target.group());
                    }
                    response.error_code = code;
                    response.preferred_read_replica = self.way_back_to_leader(target, rack, slot.epoch);
                }
            }
        }
        (FetchResponse { responses, ..FetchResponse::default() }, rooms)
    }

    /// The preferred replica to name with an error, because franz-go leaves a follower only if the metadata has changed.
    /// A redirect would keep it from refreshing the metadata, so it gets one only if its epoch is current.
    fn way_back_to_leader(&self, target: &Target, rack: Option<&str>, epoch: Option<Term>) -> i32 {
        rack.and(epoch).and_then(|epoch| self.service.reads().other_leader_in(target, epoch)).map_or(-1, number)
    }

    /// The result of `read` on a partition, unless the request's `current_leader_epoch` is wrong by then.
    async fn in_epoch<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        header: &Header,
        topic: &str,
        partition: i32,
        epoch: i32,
        read: impl FnOnce(Target) -> F,
    ) -> Result<T, i16> {
        let target = self.target(&header.catalog_read, Operation::Describe, topic, partition).await;
        let target = target.map_err(|error| code_of_read(&error))?;
        let outcome = read(target.clone()).await.map_err(|error| code_of_read(&error));
        self.check_epoch(&target, to_term(epoch)).and(outcome)
    }

    /// Answers and removes the reads that a follower in `rack` should serve. Returns whether there were any.
    async fn redirect_to_followers(
        &self,
        header: &Header,
        rack: &str,
        reads: &mut Vec<(Position, Slot)>,
        responses: &mut [FetchedTopic],
    ) -> bool {
        let (count, now, mut redirects) = (reads.len(), Instant::now(), Vec::new());
        for chunk in reads.chunks_mut(CONFIRMATIONS_AT_ONCE) {
            let mut pending = Vec::with_capacity(chunk.len());
            for (position, slot) in chunk {
                pending.push(self.service.reads().route_read(
                    position,
                    rack,
                    slot.epoch,
                    &header.caller.read_routes,
                    now,
                ));
            }
            redirects.extend(join_all(pending).await);
        }
        let mut redirects = redirects.into_iter();
        reads.retain(|(position, slot)| {
            let Some((node, found)) = redirects.next().flatten() else { return true };
            header.leader_terms().insert(position.target.group(), found.term);
            let response = &mut responses[slot.topic].partitions[slot.partition];
            *response = fetched(response.partition_index, found, position.reads_committed);
            response.preferred_read_replica = number(node);
            false
        });
        reads.len() < count
    }

    pub(super) async fn target(
        &self,
        read: &CatalogRead,
        operation: Operation,
        topic: &str,
        partition: i32,
    ) -> Result<Target, ServiceError> {
        let negative = || Cause::Invalid(format!("there is no partition {partition}"));
        self.service.target_among(read, operation, topic, u32::try_from(partition).map_err(|_| negative())?).await
    }

    /// The same for a topic that may be named by its id.
    pub(super) async fn target_of(
        &self,
        read: &CatalogRead,
        operation: Operation,
        topic: &RecordsTopic,
        partition: i32,
    ) -> Result<Target, ServiceError> {
        let TopicRef::Id(id) = topic else { return self.target(read, operation, topic.name(), partition).await };
        let name = topic.resolve(&self.service, read).await?;
        let target = self.target(read, operation, &name, partition).await?;
        // It may have been deleted and created again meanwhile.
        (target.topic_id().0 == *id).then_some(target).ok_or_else(|| Cause::UnknownTopic(name).into())
    }

    pub(super) async fn list_offsets(
        &self,
        header: &Header,
        request: ListOffsetsRequest,
    ) -> Result<ListOffsetsResponse, End> {
        let searches = request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|asked| matches!(asked.timestamp, HIGHEST_TIME | 0..));
        let at_once = if searches { SEARCHES_AT_ONCE } else { CONFIRMATIONS_AT_ONCE };
        let whole = |topics| ListOffsetsRequest { topics, ..request };
        let reads_committed = request.isolation_level == READ_COMMITTED;
        let here = |topic, asked| self.list_offset(header, topic, asked, reads_committed);
        let topics = self
            .answer_anywhere(header, request.topics, whole, |it: ListOffsetsResponse| it.topics, here, at_once)
            .await?;
        Ok(ListOffsetsResponse { topics, throttle_time_ms: 0 })
    }

    async fn list_offset(
        &self,
        header: &Header,
        topic: String,
        asked: ListOffsetsPartition,
        reads_committed: bool,
    ) -> ListedOffset {
        let ListOffsetsPartition { partition_index, current_leader_epoch, timestamp } = asked;
        let found = match (timestamp, header.version) {
            (EARLIEST.., _)
            | (HIGHEST_TIME, 7..)
            | (EARLIEST_LOCAL, 8..)
            | (LATEST_TIERED, 9..)
            | (EARLIEST_PENDING_UPLOAD, 11..) => {
                let read = |target| self.offset_at(target, timestamp, reads_committed);
                self.in_epoch(header, &topic, partition_index, current_leader_epoch, read).await
            }
            _ => Err(self.refuse(
                header,
                errors::UNSUPPORTED_VERSION,
                &format_args!("the special timestamp {timestamp} is not supported"),
            )),
        };
        let failed = |error_code| ListedOffset { error_code, ..ListedOffset::default() };
        ListedOffset { partition_index, ..found.unwrap_or_else(failed) }
    }

    /// Consumers ask after each change of leader whether what they have read was cut off the log. Only a restore or a
    /// recovery does that.
    pub(super) async fn epoch_ends(
        &self,
        header: &Header,
        request: EpochEndsRequest,
    ) -> Result<EpochEndsResponse, End> {
        let whole = |topics| EpochEndsRequest { topics, ..request };
        let here = |topic, asked| self.epoch_end(header, topic, asked);
        let topics =
            self.answer_anywhere(header, request.topics, whole, |it: EpochEndsResponse| it.topics, here, 1).await?;
        Ok(EpochEndsResponse { topics, throttle_time_ms: 0 })
    }

    async fn epoch_end(&self, header: &Header, topic: String, asked: EpochPartition) -> EpochEnd {
        let EpochPartition { partition, current_leader_epoch, leader_epoch } = asked;
        // A request without an epoch gets the end offset. Otherwise a consumer that resumes there would rewind to the start.
        let term = to_term(leader_epoch).unwrap_or(Term(u64::MAX));
        let read = |target| async move { self.service.reads().term_end(&target, term).await };
        match self.in_epoch(header, &topic, partition, current_leader_epoch, read).await {
            Ok((term, end)) => {
                let leader_epoch = i32::try_from(term.0).unwrap_or(leader_epoch);
                EpochEnd { error_code: NONE, partition, leader_epoch, end_offset: end.0 as i64 }
            }
            Err(error_code) => EpochEnd { error_code, partition, ..EpochEnd::default() },
        }
    }

    /// Tells a mirror what Kafka's batches have no place for.
    async fn with_notes(&self, target: &Target, mut found: Found) -> Result<Found, ServiceError> {
        let guards = self.service.mirrors().guards_of(target, &found.batches).await?;
        let mut noted = None;
        for (read, guards) in std::mem::take(&mut found.batches).into_iter().zip(guards) {
            if noted.replace(read.timestamp) != Some(read.timestamp) || !guards.is_empty() {
                found.batches.push(read.with_batch(balsa_batch::note(read.timestamp, &guards)));
            }
            found.batches.push(read);
        }
        Ok(found)
    }

    async fn last_stable_offset(&self, target: &Target) -> Result<Offset, ServiceError> {
        let point = self.service.reads().agreed_tail(target).await?;
        self.service.reads().stable_offset(target, point).await
    }

    async fn offset_at(&self, target: Target, time: i64, reads_committed: bool) -> Result<ListedOffset, ServiceError> {
        let found = self.offset_in(&target, time, reads_committed).await?;
        // With a later epoch than the record's, franz-go takes the following records for a step back, and commits none.
        let term = match u64::try_from(found.offset) {
            _ if time == LATEST => self.service.leader(&target).map(|leader| leader.term),
            Ok(offset) => Box::pin(self.service.reads().term_at(&target, Offset(offset))).await,
            Err(_) => None,
        };
        Ok(ListedOffset { leader_epoch: term.map_or(-1, to_epoch), ..found })
    }

    async fn offset_in(&self, target: &Target, time: i64, reads_committed: bool) -> Result<ListedOffset, ServiceError> {
        let known = |offset: Offset| ListedOffset { offset: offset.0 as i64, ..ListedOffset::default() };
        let mut found = match time {
            LATEST if reads_committed => return Ok(known(self.last_stable_offset(target).await?)),
            LATEST => return Ok(known(self.service.reads().agreed_tail(target).await?.tail)),
            EARLIEST => return Ok(known(self.service.reads().agreed_tail(target).await?.start)),
            EARLIEST_LOCAL => return Ok(known(self.service.archives().led_state(target).await?.local_start())),
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
                let view = self.service.archives().led_state(target).await?;
                let end = view.archive.map(|list| list.end().offset).filter(|end| *end > view.start);
                return Ok(end.map(|end| known(Offset(end.0 - u64::from(time == LATEST_TIERED)))).unwrap_or_default());
            }
            HIGHEST_TIME => self.service.reads().first_of_highest_time(target).await?,
            time => self.service.reads().first_of_time(target, TimestampMs(time.max(0) as u64)).await?,
        };
        if reads_committed && found.is_some() {
            let stable = self.last_stable_offset(target).await?;
            found = found.filter(|(offset, _)| *offset < stable);
        }
        Ok(found.map_or_else(ListedOffset::default, |(offset, time)| ListedOffset {
            timestamp: time.0 as i64,
            ..known(offset)
        }))
    }

    pub(super) async fn delete_records(
        &self,
        header: &Header,
        request: DeleteRecordsRequest,
    ) -> Result<DeleteRecordsResponse, End> {
        let whole = |topics| DeleteRecordsRequest { topics, ..request };
        let here = |topic, asked| self.trim(header, topic, asked);
        let topics =
            self.answer_anywhere(header, request.topics, whole, |it: DeleteRecordsResponse| it.topics, here, 1).await?;
        Ok(DeleteRecordsResponse { topics, throttle_time_ms: 0 })
    }

    async fn trim(&self, header: &Header, topic: String, asked: DeleteRecordsPartition) -> DeletedRecords {
        let partition_index = asked.partition_index;
        let trimmed = async {
            let target = self.target(&header.catalog_read, Operation::Delete, &topic, partition_index).await?;
            let cleanup = self.service.topics().cleanup_of(&topic);
            if cleanup.compacts && !cleanup.deletes {
                return Ok(None);
            }
            let below = match asked.offset {
                -1 => self.service.reads().agreed_tail(&target).await?.tail,
                number => offset(number),
            };
            self.service.appends().trim(&target, below).await.map(Some)
        };
        match trimmed.await {
            Ok(None) => {
                DeletedRecords { partition_index, error_code: errors::POLICY_VIOLATION, ..DeletedRecords::default() }
            }
            Ok(Some(start)) => DeletedRecords { partition_index, low_watermark: start.0 as i64, error_code: NONE },
            Err(error) => {
                let error_code = match &error.cause {
                    Cause::Rejected { rejection: Rejection::Mirror(_) | Rejection::Rule(_), .. } => {
                        errors::POLICY_VIOLATION
                    }
                    Cause::Rejected { .. } => errors::OFFSET_OUT_OF_RANGE,
                    Cause::Invalid(_) => UNKNOWN_TOPIC_OR_PARTITION,
                    _ => code_of(&error),
                };
                DeletedRecords { partition_index, error_code, ..DeletedRecords::default() }
            }
        }
    }
}

fn fetched(partition_index: i32, found: Found, reads_committed: bool) -> FetchedPartition {
    let Found { batches, start, tail, stable, aborts, .. } = found;
    let records = batches.into_iter().map(|read| read.batch).collect();
    let aborted = aborts
        .iter()
        .map(|abort| AbortedTransaction { producer_id: abort.producer.0 as i64, first_offset: abort.first.0 as i64 });
    FetchedPartition {
        partition_index,
        error_code: NONE,
        high_watermark: tail.0 as i64,
        last_stable_offset: stable.0 as i64,
        aborted_transactions: reads_committed.then(|| aborted.collect()),
        log_start_offset: start.0 as i64,
        records: Batches(records),
        ..FetchedPartition::default()
    }
}
