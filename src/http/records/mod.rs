//! `GET /topics/NAME/records`: a topic as server-sent events or JSON lines, in the format of `balsa read -o json`.
//!
//! `wanted` parses the request, `spans` finds each partition's offset range, `reader` iterates over the ranges, and
//! `partition` fetches from a replica. `decode` applies schemas on request, and `search` filters.

mod decode;
mod mark;
mod partition;
mod reader;
mod search;
mod spans;
mod wanted;

pub(super) use reader::Reader;
pub(super) use wanted::Wanted;

use super::query::Query;
use super::streams::{Format, Slot};
use super::Shared;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::response::Response;
use balsa_common::access::{Kind, Operation};
use balsa_server::service::Service;
use futures::{stream, StreamExt};
use serde_json::{json, Value};
use std::sync::Arc;
use tonic::Status;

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

/// The number of offsets that readers cannot see until a transaction ends.
pub(super) async fn held_back(service: &Service, topic: &str) -> Result<u64, Status> {
    let partitions = partition::Partitions::of(service, topic).await?;
    let all = stream::iter(0..partitions.count().await?).map(|number| partitions.offsets(number, true));
    let held =
        all.buffer_unordered(spans::ASKED_MAX).map(|it| it.map_or(0, |it| it.tail.0.saturating_sub(it.stable.0)));
    Ok(held.collect::<Vec<u64>>().await.into_iter().sum())
}
