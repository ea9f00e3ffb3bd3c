//! `GET /topics/NAME` and `GET /topics/NAME/keys/KEY`. `append` has the writes.

use super::append::Failure;
use super::query::Query;
use super::records::record_json;
use super::Shared;
use axum::extract::{Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG};
use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::Json;
use balsa_access::Operation;
use balsa_batch::Record;
use balsa_common::ids::{KeyVersion, Offset};
use balsa_server::arrival::Arrival;
use balsa_server::service::table::judged;
use balsa_server::service::{KeyQuery, Service};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Value,
    Record,
    History,
}

pub(super) fn entity_tag(version: KeyVersion) -> (HeaderName, String) {
    (ETAG, format!("\"{version}\""))
}

/// The topic and the key in `/topics/NAME/keys/KEY`. A key is bytes, which need not be UTF-8.
pub(super) fn topic_and_key(head: &Parts) -> (String, Bytes) {
    let mut parts = head.uri.path().splitn(5, '/').skip(2).step_by(2).map(percent_decode_str);
    let topic = parts.next().map(|name| name.decode_utf8_lossy().into_owned());
    (topic.unwrap_or_default(), parts.next().map(Bytes::from_iter).unwrap_or_default())
}

pub(super) async fn refuse_empty_key() -> Failure {
    Failure::invalid("the key in the path is empty")
}

impl Shared {
    /// For a request after which the client's connection stays open.
    pub(super) async fn enter_and_stay(&self, head: &Parts, route: &'static str) -> Result<Service, Failure> {
        head.extensions.get::<Arrival>().inspect(|arrival| arrival.stay());
        Ok(self.enter(head, route).await?)
    }
}

pub(super) async fn describe(
    State(shared): State<Arc<Shared>>,
    Path(topic): Path<String>,
    head: Parts,
) -> Result<Response, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("/topics/{topic}") }).await?;
    let first = service.target_for(Operation::Describe, &topic, 0).await?;
    let described = json!({
        "topic": topic,
        "partitions": first.topic_partitions(),
        "partitioner": first.partitioner().to_string(),
        "indexed": first.is_indexed(),
    });
    Ok(Json(described).into_response())
}

pub(super) async fn get(State(shared): State<Arc<Shared>>, head: Parts) -> Result<Response, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("/topics/{topic}/keys/{*key}") }).await?;
    let ((topic, key), mut query) = (topic_and_key(&head), Query::of(&head.uri));
    let decodes = query.flag("decode")?.unwrap_or(false);
    let format = match query.text("format").as_deref() {
        None | Some("value") if !decodes => Format::Value,
        None | Some("record") => Format::Record,
        Some("history") => Format::History,
        Some(_) => return Err(Failure::invalid("format must be value, record or history; a value cannot be decoded")),
    };
    let history_from = match format {
        Format::History => Some(query.parsed("from", "an offset")?.map_or(Offset::ZERO, Offset)),
        Format::Value | Format::Record => None,
    };
    query.finish("format and decode, and from for a history")?;
    let found = service.indexes().read_key(&topic, &KeyQuery { key, history_from, ..KeyQuery::default() }).await?;
    let to_json = async |record: &Record, version: KeyVersion| {
        let mut json = record_json(&service, &topic, found.partition, version.time, record, decodes).await;
        json["version"] = json!(version.to_string());
        json
    };
    if format == Format::History {
        let mut records = Vec::new();
        for (record, version) in Vec::from_iter(found.records()) {
            records.push(to_json(&record, version).await);
        }
        let page = json!({"records": records, "next": (found.next < found.tail).then_some(found.next.0)});
        return Ok(([(CACHE_CONTROL, "no-store")], Json(page)).into_response());
    }
    let Some((record, version)) = found.records().next() else {
        let body = json!({"error": "the key is absent", "status": 404, "outcome": "did_not_happen", "absent": true});
        return Ok((StatusCode::NOT_FOUND, [(CACHE_CONTROL, "no-store")], Json(body)).into_response());
    };
    let headers = [
        entity_tag(version),
        (HeaderName::from_static("balsa-partition"), found.partition.to_string()),
        (HeaderName::from_static("balsa-offset"), record.offset.to_string()),
        (CACHE_CONTROL, "no-store".into()),
    ];
    if format == Format::Record {
        return Ok((headers, Json(to_json(&record, version).await)).into_response());
    }
    let value = ReservedValue { value: record.value.unwrap_or_default(), _room: found.room };
    Ok((headers, [(CONTENT_TYPE, "application/octet-stream")], Bytes::from_owner(value)).into_response())
}

/// It counts against the node's memory until the socket has taken it.
struct ReservedValue {
    value: Bytes,
    _room: Option<balsa_budget::Reservation>,
}

impl AsRef<[u8]> for ReservedValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}
