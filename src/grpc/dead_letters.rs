//! Sends dead letters back to their queues, for the command line and the web page.
//!
//! It uses the other calls of this crate, which authorize and forward each step. The consumer group `GROUP.requeue` records
//! the progress. A job is appended before that commit, under an idempotency key, so a failure neither loses nor repeats it.

use super::records::plain_record;
use super::GrpcService;
use balsa_common::access::{Kind, Operation};
use balsa_common::wire::internal::{dead_letters_server::DeadLetters, LetterRange, RequeueRequest, RequeueResponse};
use balsa_common::wire::{
    self, consumers_server::Consumers, log_server::Log, records_server::Records, topics_server::Topics,
};
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, ServiceError, DEAD_LETTER_PREFIX};
use balsa_state::catalog::QuotaKind;
use balsa_state::partition::IdempotencyKey;
use prost::Message;
use std::str::FromStr;
use tonic::{Code, Request, Response, Status};

/// Each takes a commit, and a call must finish within a client's timeout.
const LETTERS_PER_CALL: u32 = 50;

impl DeadLetters for GrpcService {
    async fn requeue(&self, request: Request<RequeueRequest>) -> Reply<RequeueResponse> {
        let RequeueRequest { group, dry_run, mut remaining, previewed } = request.into_inner();
        let settings = self.service.consumer_groups().group_settings(&group).await?;
        let (Some(topic), Some(group)) =
            (settings.dead_letter_topic().map(|topic| &**topic), self.group(&group).await?)
        else {
            return Err(invalid(format!("{group} is not a share group with a dead-letter topic")));
        };
        let progress = format!("{}.requeue", group.name);
        self.service.access().permit(Operation::Read, Kind::Group, &progress)?;
        let mut response = RequeueResponse { dead_letter_topic: topic.into(), ..RequeueResponse::default() };
        if remaining.is_empty() {
            (response.all, response.trimmed) = self.unsent_letters(topic, &progress).await?;
            remaining.clone_from(&response.all);
            if let Some(first) = previewed.first() {
                self.check_same_topic(topic, first).await?;
                remaining.truncate(previewed.len());
                for (range, previewed) in remaining.iter_mut().zip(previewed) {
                    if range.next < previewed.next {
                        return Err(Status::aborted("Nothing was sent: the preview is out of date. Preview it again."));
                    }
                    range.end = range.end.min(previewed.end);
                }
            }
            remaining.retain(|range| range.next < range.end);
        }
        if let Some(range) = remaining.first_mut() {
            let (partition, count_max) = (range.partition, if dry_run { 0 } else { LETTERS_PER_CALL });
            let found = self.records_at(topic, partition, range.next, count_max).await;
            self.check_same_topic(topic, range).await?;
            let (found, end, mut failure) = (found?, range.end, None);
            range.next = found.next_offset.min(end);
            let is_wanted = |it: &wire::Record| it.offset < end && header(it, "group").as_ref() == Some(&group.name);
            for letter in found.records.into_iter().filter(is_wanted) {
                // The time tells it from a letter that had this offset before a restore.
                let place = [u64::from(partition), letter.offset, letter.log_time_ms].map(u64::to_le_bytes);
                let key = IdempotencyKey::of([b"requeue", &range.topic_id[..], place.as_flattened()]);
                let offset = letter.offset;
                match self.send_back(letter, &group, (!dry_run).then_some(key)).await {
                    Ok(Outcome::Requeued) => response.requeued += 1,
                    Ok(Outcome::Repeated) => response.repeated += 1,
                    Ok(Outcome::Gone) => response.gone += 1,
                    Err(status) => {
                        failure = Some(blocked(status, &progress, (topic, partition, offset), dry_run));
                        range.next = offset;
                        break;
                    }
                }
            }
            // Also after a failure, which may outlast the idempotency keys of the earlier letters.
            if !dry_run {
                self.check_same_topic(topic, range).await?;
                let positions = vec![wire::GroupPosition { topic: topic.into(), partition, offset: range.next }];
                let commit = wire::SetPositionsRequest { name: progress, positions, is_share_group: Some(false) };
                self.set_positions(Request::new(commit)).await?;
            }
            failure.map_or(Ok(()), Err)?;
        }
        remaining.retain(|range| range.next < range.end);
        Ok(Response::new(RequeueResponse { remaining, ..response }))
    }
}

enum Outcome {
    Requeued,
    Repeated,
    Gone,
}

struct Job {
    topic: String,
    partition: u32,
    record: wire::Record,
}

impl GrpcService {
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
            let ends = self.tail(Request::new(request)).await?.into_inner();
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
        Ok(self.read_records(Request::new(request)).await?.into_inner())
    }

    /// The letter's copy of its job, or else the original. `None` if that is gone.
    async fn job_of(&self, mut letter: wire::Record, group: &wire::ConsumerGroup) -> Result<Option<Job>, Status> {
        let origin =
            (header::<String>(&letter, "topic"), header::<u32>(&letter, "partition"), header(&letter, "offset"));
        let (Some(topic), Some(partition), Some(offset)) = origin else { return Ok(None) };
        let partitions = self.service.target_for(Operation::Write, &topic, 0).await?.topic_partitions();
        // Any writer of the dead-letter topic can make up a letter, and would borrow the caller's permissions.
        if !group.queues.iter().any(|queue| queue.topic == topic) {
            return Err(invalid(format!("{} has no reachable queue in {topic}; start a worker there", group.name)));
        }
        if self.service.topics().cleanup_of(&topic).compacts {
            return Err(invalid(format!(
                "{topic} is compacted, so the job could replace a newer value; run `balsa work` on the dead letters instead"
            )));
        }
        letter.headers.retain(|header| !header.key.starts_with(DEAD_LETTER_PREFIX));
        // A compacted dead-letter topic has added this key.
        letter.key.take_if(|key| key.starts_with(format!("{topic}/{partition}/{offset}/{}/", group.name).as_bytes()));
        // It also stores a missing value as an empty one.
        let (has_value, has_more) = (
            letter.value.as_ref().is_some_and(|it| !it.is_empty()),
            letter.key.is_some() || !letter.headers.is_empty(),
        );
        let record = match has_value {
            true => Some(letter),
            false => self.original(&topic, partition, offset, letter.time_ms).await?.or(has_more.then_some(letter)),
        };
        Ok(record.map(|record| Job { topic, partition: partition % partitions, record }))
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

    /// Without a key, it only checks that the job could be appended.
    async fn send_back(
        &self,
        letter: wire::Record,
        group: &wire::ConsumerGroup,
        key: Option<IdempotencyKey>,
    ) -> Result<Outcome, Status> {
        let Some(Job { topic, partition, record }) = self.job_of(letter, group).await? else {
            return Ok(Outcome::Gone);
        };
        let (bytes, record) = (record.encoded_len(), plain_record(wire::Record { time_ms: None, ..record }));
        let batch = self.service.appends().prepare(&topic, partition, vec![record]).await?;
        if key.is_none() {
            return Ok(Outcome::Requeued);
        }
        self.service.quotas().await_quota(QuotaKind::Produce, bytes).await;
        let receipt = self.service.appends().append_prepared(batch, key).await?.receipt;
        Ok(if receipt.repeated { Outcome::Repeated } else { Outcome::Requeued })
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
