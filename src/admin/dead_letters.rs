//! Gives a share group its failed jobs again, for the command line and the web page: those in its queues, and its dead letters.
//!
//! A letter's job is offered to that group alone, at its old offset. Only if that is impossible is a copy appended, which every
//! reader of the topic sees; so the operator must allow that if the topic has other groups.
//!
//! It uses the other calls of this crate, which authorize and forward each step. The consumer group `GROUP.requeue` records
//! which letters were sent. A job is sent before that commit, under an idempotency key, so a failure neither loses nor repeats it.

use super::AdminService;
use balsa_access::{Kind, Operation};
use balsa_common::ids::Offset;
use balsa_common::wire::internal::{
    dead_letters_server::DeadLetters, DiscardRequest, DiscardResponse, LetterRange, RequeueRequest, RequeueResponse,
};
use balsa_common::wire::{
    self, consumers_server::Consumers, log_server::Log, records_server::Records, topics_server::Topics,
};
use balsa_grpc::{plain_record, GrpcService};
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, ServiceError, DEAD_LETTER_PREFIX};
use balsa_state::catalog::QuotaKind;
use balsa_state::partition::{IdempotencyKey, Offered, Settlement};
use prost::Message;
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// Each takes two commits, and a call must finish within a client's timeout.
const LETTERS_PER_CALL: u32 = 25;

impl DeadLetters for AdminService {
    async fn requeue(&self, request: Request<RequeueRequest>) -> Reply<RequeueResponse> {
        let RequeueRequest { group, dry_run, mut remaining, previewed, run, may_append } = request.into_inner();
        let settings = self.service.consumer_groups().group_settings(&group).await?;
        let group = self.share_group(&group).await?;
        let mut sender = Sender {
            grpc: self,
            name: group.name.as_str().into(),
            progress: format!("{}.requeue", group.name),
            group,
            run: self.run_or_new(run),
            dry_run,
            may_append,
            unshared_topics: BTreeSet::new(),
            response: RequeueResponse::default(),
        };
        let topic = settings.dead_letter_topic().map(|topic| &**topic);
        if topic.is_some() {
            self.service.access().permit(Operation::Read, Kind::Group, &sender.progress)?;
        }
        match (topic, remaining.first_mut()) {
            // The first call sends no letter. Its retry could not tell where the first attempt began, and would count too few.
            (_, None) => {
                if let Some(topic) = topic {
                    remaining = sender.plan(topic, previewed).await?;
                }
                sender.send_kept().await?;
            }
            (Some(topic), Some(range)) => sender.send_letters(topic, range).await?,
            (None, Some(_)) => return Err(invalid(format!("{} no longer has a dead-letter topic", sender.name))),
        }
        remaining.retain(|range| range.next < range.end);
        let dead_letter_topic = topic.unwrap_or_default().into();
        Ok(Response::new(RequeueResponse { remaining, dead_letter_topic, ..sender.response }))
    }

    async fn discard(&self, request: Request<DiscardRequest>) -> Reply<DiscardResponse> {
        let DiscardRequest { group, run } = request.into_inner();
        self.service.access().permit(Operation::Read, Kind::Group, &group)?;
        let group = self.share_group(&group).await?.name.into();
        let settled = self.service.queues().settle_failed(&group, Settlement::Discard, self.run_or_new(run)).await?;
        Ok(Response::new(DiscardResponse { discarded: u64::from(settled.in_log) + u64::from(settled.trimmed) }))
    }
}

/// One call of `requeue`.
struct Sender<'a> {
    grpc: &'a AdminService,
    name: Arc<str>,
    group: wire::ConsumerGroup,
    /// The consumer group that records which letters were sent.
    progress: String,
    run: u64,
    dry_run: bool,
    may_append: bool,
    /// No other group reads these.
    unshared_topics: BTreeSet<String>,
    response: RequeueResponse,
}

enum Outcome {
    Offered,
    Appended,
    Repeated,
    Gone,
}

struct Job {
    topic: String,
    partition: u32,
    record: wire::Record,
    /// `None` if the topic no longer has the record.
    offset: Option<Offset>,
}

impl Sender<'_> {
    /// The ranges of the letters to be sent.
    async fn plan(&mut self, topic: &str, previewed: Vec<LetterRange>) -> Result<Vec<LetterRange>, Status> {
        (self.response.all, self.response.trimmed) = self.grpc.unsent_letters(topic, &self.progress).await?;
        let mut ranges = self.response.all.clone();
        if let Some(first) = previewed.first() {
            self.grpc.check_same_topic(topic, first).await?;
            ranges.truncate(previewed.len());
            for (range, previewed) in ranges.iter_mut().zip(previewed) {
                if range.next < previewed.next {
                    return Err(Status::aborted("Nothing was sent: the preview is out of date. Preview it again."));
                }
                range.end = range.end.min(previewed.end);
            }
        }
        Ok(ranges)
    }

    /// Requeues the failed jobs that are still in their queues.
    async fn send_kept(&mut self) -> Result<(), Status> {
        let action = if self.dry_run { Settlement::Count } else { Settlement::Requeue };
        let settled = self.grpc.service.queues().settle_failed(&self.name, action, self.run).await?;
        self.response.requeued = settled.in_log;
        self.response.gone = settled.trimmed;
        Ok(())
    }

    /// Sends the first letters of a range, and moves its start past them.
    async fn send_letters(&mut self, topic: &str, range: &mut LetterRange) -> Result<(), Status> {
        let (partition, count_max) =
            (range.partition, if self.dry_run { 4 * LETTERS_PER_CALL } else { LETTERS_PER_CALL });
        let found = self.grpc.records_at(topic, partition, range.next, count_max).await;
        self.grpc.check_same_topic(topic, range).await?;
        let (found, mut failure) = (found?, None);
        range.next = found.next_offset.min(range.end);
        for letter in found.records {
            let offset = letter.offset;
            if offset >= range.end || header(&letter, "group").as_ref() != Some(&self.group.name) {
                continue;
            }
            // The time tells it from a letter that had this offset before a restore.
            let place = [u64::from(partition), offset, letter.log_time_ms].map(u64::to_le_bytes);
            let key = IdempotencyKey::of([b"requeue", &range.topic_id[..], place.as_flattened()]);
            match self.send_back(letter, key).await {
                Ok(Outcome::Offered) => self.response.requeued += 1,
                Ok(Outcome::Appended) => {
                    self.response.requeued += 1;
                    self.response.appended += 1;
                }
                Ok(Outcome::Repeated) => self.response.repeated += 1,
                Ok(Outcome::Gone) => self.response.gone += 1,
                Err(status) => {
                    failure = Some(blocked(status, &self.progress, (topic, partition, offset), self.dry_run));
                    range.next = offset;
                    break;
                }
            }
        }
        // Also after a failure, which may outlast the idempotency keys of the earlier letters.
        if !self.dry_run {
            self.grpc.check_same_topic(topic, range).await?;
            let positions = vec![wire::GroupPosition { topic: topic.into(), partition, offset: range.next }];
            let commit =
                wire::SetPositionsRequest { name: self.progress.clone(), positions, is_share_group: Some(false) };
            self.grpc.set_positions(Request::new(commit)).await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// A dry run only checks that the job could be sent.
    async fn send_back(&mut self, letter: wire::Record, key: IdempotencyKey) -> Result<Outcome, Status> {
        let Some(job) = self.grpc.job_of(letter, &self.group).await? else { return Ok(Outcome::Gone) };
        let (service, queues) = (&self.grpc.service, self.grpc.service.queues());
        let target = service.target_for(Operation::Read, &job.topic, job.partition).await?;
        // Before the claim, which would keep the run that follows a refusal from counting this letter in a retry.
        if job.offset.is_none() {
            self.check_append(&job.topic, None).await?;
        }
        // A retry finds its letters sent, and must still count them.
        let is_ours = self.dry_run || queues.claim_letter(&self.name, &target, key, self.run).await?;
        let obstacle = match job.offset {
            None => None,
            Some(_) if !queues.can_requeue() => Some("the cluster is below feature level 7"),
            Some(_) if self.dry_run => return Ok(Outcome::Offered),
            Some(offset) => match queues.offer_again(&self.name, &target, key, offset).await? {
                Offered::Repeated if !is_ours => return Ok(Outcome::Repeated),
                Offered::Yes | Offered::Repeated => return Ok(Outcome::Offered),
                Offered::OutsideLog => None,
                Offered::QueueFull => Some("the queue is full; repeat the command once its workers have caught up"),
            },
        };
        if job.offset.is_some() {
            self.check_append(&job.topic, obstacle).await?;
        }
        let (bytes, record) = (job.record.encoded_len(), plain_record(wire::Record { time_ms: None, ..job.record }));
        let batch = service.appends().prepare(&job.topic, job.partition, vec![record]).await?;
        if self.dry_run {
            return Ok(Outcome::Appended);
        }
        service.quotas().await_quota(QuotaKind::Produce, bytes).await;
        let receipt = service.appends().append_letter(batch, key).await?.receipt;
        Ok(if receipt.repeated && !is_ours { Outcome::Repeated } else { Outcome::Appended })
    }

    /// Refuses to append a job that a reader could get twice. Without an `obstacle`, its original is gone.
    async fn check_append(&mut self, topic: &str, obstacle: Option<&str>) -> Result<(), Status> {
        let service = &self.grpc.service;
        if service.topics().cleanup_of(topic).compacts {
            return Err(invalid(format!(
                "{topic} is compacted, so a copy of the job could replace a newer value; run `balsa work` on the dead letters instead"
            )));
        }
        let why = match obstacle {
            _ if self.may_append => return Ok(()),
            Some(why) => why.to_owned(),
            None if self.unshared_topics.contains(topic) => return Ok(()),
            None if service.queues().has_other_readers(&self.name, topic).await? => {
                format!("its original is gone, and other groups read {topic}")
            }
            None => {
                self.unshared_topics.insert(topic.to_owned());
                return Ok(());
            }
        };
        Err(invalid(format!("{why}. With --append, `balsa consumers requeue` appends a copy, which every reader gets")))
    }
}

impl AdminService {
    fn run_or_new(&self, run: u64) -> u64 {
        match run {
            0 => self.service.queues().new_holder().0,
            run => run,
        }
    }

    async fn share_group(&self, name: &str) -> Result<wire::ConsumerGroup, Status> {
        let group = self.group(name).await?.filter(|group| group.is_share_group);
        group.ok_or_else(|| invalid(format!("{name} is not a share group")))
    }

    async fn group(&self, name: &str) -> Result<Option<wire::ConsumerGroup>, Status> {
        Ok(self
            .describe_group(Request::new(wire::DescribeGroupRequest { name: name.into() }))
            .await?
            .into_inner()
            .group)
    }

    /// With the number of offsets that were trimmed unread.
    async fn unsent_letters(&self, topic: &str, progress: &str) -> Result<(Vec<LetterRange>, u64), Status> {
        let (first, mut trimmed) = (self.service.target_for(Operation::Read, topic, 0).await?, 0);
        let (committed, mut ranges) = (self.group(progress).await?.unwrap_or_default().positions, Vec::new());
        for partition in 0..first.topic_partitions() {
            let request = wire::TailRequest { topic: topic.into(), partition, ..Default::default() };
            let ends = GrpcService { service: self.service.clone() }.tail(Request::new(request)).await?.into_inner();
            let sent =
                committed.iter().find(|it| it.topic == topic && it.partition == partition).map_or(0, |it| it.offset);
            let (next, end) = (sent.max(ends.start), ends.stable.unwrap_or(ends.tail));
            let range = LetterRange { partition, next, end, topic_id: first.topic_id().0.to_vec().into() };
            trimmed += range.next - sent;
            ranges.push(range);
        }
        Ok((ranges, trimmed))
    }

    /// In another topic, the range's offsets would skip letters.
    async fn check_same_topic(&self, topic: &str, range: &LetterRange) -> Result<(), Status> {
        let id = self.service.target_for(Operation::Read, topic, 0).await?.topic_id();
        let changed = || invalid("the dead-letter topic was replaced while requeuing; start again".into());
        (range.topic_id == id.0[..]).then_some(()).ok_or_else(changed)
    }

    async fn records_at(
        &self,
        topic: &str,
        partition: u32,
        offset: u64,
        count_max: u32,
    ) -> Result<wire::ReadRecordsResponse, Status> {
        let (topic, from) = (topic.into(), Some(wire::read_records_request::From::Offset(offset)));
        let request =
            wire::ReadRecordsRequest { topic, partition, from, count_max, accepts_gaps: true, ..Default::default() };
        Ok(GrpcService { service: self.service.clone() }.read_records(Request::new(request)).await?.into_inner())
    }

    /// A letter's job: the original, or else the letter's copy. `None` if there is neither.
    async fn job_of(&self, mut letter: wire::Record, group: &wire::ConsumerGroup) -> Result<Option<Job>, Status> {
        let origin =
            (header::<String>(&letter, "topic"), header::<u32>(&letter, "partition"), header(&letter, "offset"));
        let (Some(topic), Some(partition), Some(offset)) = origin else { return Ok(None) };
        let partitions = self.service.target_for(Operation::Read, &topic, 0).await?.topic_partitions();
        // Any writer of the dead-letter topic can make up a letter, and would borrow the caller's permissions.
        if !group.queues.iter().any(|queue| queue.topic == topic) {
            return Err(invalid(format!("{} has no reachable queue in {topic}; start a worker there", group.name)));
        }
        letter.headers.retain(|header| !header.key.starts_with(DEAD_LETTER_PREFIX));
        // A compacted dead-letter topic has added this key.
        letter.key.take_if(|key| key.starts_with(format!("{topic}/{partition}/{offset}/{}/", group.name).as_bytes()));
        // It also stores a missing value as an empty one.
        let (has_value, has_more) = (
            letter.value.as_ref().is_some_and(|it| !it.is_empty()),
            letter.key.is_some() || !letter.headers.is_empty(),
        );
        let original = match partition < partitions {
            true => self.original(&topic, partition, offset, letter.time_ms).await?,
            false => None,
        };
        // After a restore, the offset may belong to another record.
        let original = original.filter(|it| !has_value || (&it.key, &it.value) == (&letter.key, &letter.value));
        let offset = original.as_ref().map(|_| Offset(offset));
        let record = original.or((has_value || has_more).then_some(letter));
        Ok(record.map(|record| Job { topic, partition: partition % partitions, record, offset }))
    }

    async fn original(
        &self,
        topic: &str,
        partition: u32,
        offset: u64,
        failed_ms: Option<u64>,
    ) -> Result<Option<wire::Record>, Status> {
        let described = self.describe_topic(Request::new(wire::DescribeTopicRequest { name: topic.into() })).await?;
        // A topic that is younger than the letter has other records at these offsets, unless it is a copy.
        let is_younger = Some(described.get_ref().created_ms) > failed_ms;
        if is_younger && !self.service.mirrors().is_copy(topic) {
            return Ok(None);
        }
        let is_job = |record: &wire::Record| record.offset == offset && (!is_younger || record.time_ms <= failed_ms);
        match self.records_at(topic, partition, offset, 1).await {
            Err(status) if status.code() == Code::OutOfRange => Ok(None),
            found => Ok(found?.records.into_iter().find(is_job)),
        }
    }
}

/// Names a letter that no retry can send. Only the operator may decide to skip it.
fn blocked(status: Status, progress: &str, (topic, partition, offset): (&str, u32, u64), dry_run: bool) -> Status {
    let advice = match status.code() {
        Code::InvalidArgument | Code::NotFound if dry_run => "`balsa consumers requeue` sends the earlier ones".into(),
        Code::InvalidArgument | Code::NotFound => format!(
            "Earlier ones were sent; to skip it, run `balsa consumers reset {progress} {topic} --partition {partition} --to {}`",
            offset + 1
        ),
        _ => return status,
    };
    invalid(format!(
        "cannot send the dead letter at offset {offset} of {topic}/{partition}: {}. {advice}",
        status.message()
    ))
}

fn header<T: FromStr>(letter: &wire::Record, name: &str) -> Option<T> {
    let header = letter.headers.iter().find(|header| header.key.strip_prefix(DEAD_LETTER_PREFIX) == Some(name))?;
    std::str::from_utf8(header.value.as_deref()?).ok()?.parse().ok()
}

fn invalid(why: String) -> Status {
    ServiceError::from(Cause::Invalid(why)).into()
}
