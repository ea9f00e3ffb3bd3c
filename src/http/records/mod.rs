//! `GET /topics/NAME/records`: a topic as server-sent events or JSON lines, in the format of `balsa read -o json`.
//!
//! `wanted` parses the request, `spans` finds each partition's offset range, `reader` iterates over the ranges, and
//! `partition` fetches from a replica. `decode` applies schemas on request, and `search` filters. `letters` finds
//! a share group's dead letters.

mod decode;
mod letters;
mod mark;
mod partition;
mod reader;
mod search;
mod spans;
mod wanted;

pub(super) use letters::dead_letters;
pub(super) use reader::Reader;
pub(super) use wanted::Wanted;

use super::query::Query;
use super::streams::{Format, Slot};
use super::Shared;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::response::Response;
use balsa_access::{Kind, Operation};
use balsa_batch::Record;
use balsa_client::json_record::JsonRecord;
use balsa_common::backoff::Backoff;
use balsa_common::ids::TimestampMs;
use balsa_server::service::Service;
use futures::{stream, StreamExt};
use serde_json::{json, Value};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// Below the time after which clients give up on a node.
const STABLE_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) async fn answer(State(shared): State<Arc<Shared>>, Path(topic): Path<String>, head: Parts) -> Response {
    let format = Format::accepted_by(&head);
    begin(&shared, topic, &head, format).await.unwrap_or_else(|status| format.refusal(&status))
}

async fn begin(shared: &Arc<Shared>, topic: String, head: &Parts, format: Format) -> Result<Response, Status> {
    let service = shared.enter(head, "/topics/{topic}/records").await?;
    let wanted = Wanted::of(Query::of(&head.uri), head, format)?;
    let slot = Slot::take(shared, &service, head)?;
    let reader = Reader::open(&service, &topic, wanted).await?;
    let permit = move |service: &Service| service.access().permit(Operation::Read, Kind::Topic, &topic);
    Ok(slot.stream(service, format, permit, |sink| async move { reader.run(&sink).await }))
}

/// The offset at which a stream with these parameters would start in each partition. JavaScript would round a number.
pub(super) async fn offsets_at(service: &Service, topic: &str, query: Query, head: &Parts) -> Result<Value, Status> {
    let partitions = partition::Partitions::of(service, topic).await?;
    let spans = spans::find(&partitions, &Wanted::of(query, head, Format::Lines)?).await?;
    Ok(spans
        .iter()
        .map(|span| json!({"topic": topic, "partition": span.partition, "offset": span.next.to_string()}))
        .collect())
}

/// A record as a stream has it.
pub(super) async fn record_json(
    service: &Service,
    topic: &str,
    partition: u32,
    timestamp: TimestampMs,
    record: &Record,
    decodes: bool,
) -> Value {
    let json = JsonRecord::of(topic, partition, timestamp, record);
    match decodes {
        true => json!(reader::DecodedRecord {
            decoded: decode::Decoder::new(service.clone()).decode(record).await,
            record: json
        }),
        false => json!(json),
    }
}

/// Waits until the transactions that are open in a partition now have ended.
pub(super) async fn await_stable(service: &Service, topic: &str, number: u32) -> Result<(), Status> {
    let (partitions, began) = (partition::Partitions::described(service, topic).await?, Instant::now());
    let (mut offsets, mut backoff) = (partitions.offsets(number, false).await?, Backoff::REQUEST);
    let end = offsets.tail;
    while offsets.stable < end {
        if began.elapsed() > STABLE_WAIT_MAX {
            return Err(Status::deadline_exceeded(format!(
                "the fence is raised, but {topic}/{number} has a transaction that is open at offset {}; repeat the request",
                offsets.stable
            )));
        }
        backoff.wait().await;
        offsets = partitions.offsets(number, false).await?;
    }
    Ok(())
}

/// The number of offsets that readers cannot see until a transaction ends.
pub(super) async fn held_back(service: &Service, topic: &str) -> Result<u64, Status> {
    let partitions = partition::Partitions::of(service, topic).await?;
    let all = stream::iter(0..partitions.count().await?).map(|number| partitions.offsets(number, true));
    let held =
        all.buffer_unordered(spans::ASKED_MAX).map(|it| it.map_or(0, |it| it.tail.0.saturating_sub(it.stable.0)));
    Ok(held.collect::<Vec<u64>>().await.into_iter().sum())
}
