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
use balsa_common::access::Operation;
use balsa_common::ids::KeyVersion;
use balsa_server::arrival::Arrival;
use balsa_server::service::table::judged;
use balsa_server::service::{KeyQuery, Service};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::sync::Arc;

pub(super) fn entity_tag(version: KeyVersion) -> (HeaderName, String) {
    (ETAG, format!("\"{version}\""))
}

/// The topic and the key in `/topics/NAME/keys/KEY`. A key is bytes, which need not be UTF-8.
pub(super) fn topic_and_key(head: &Parts) -> (String, Bytes) {
    let mut parts = head.uri.path().splitn(5, '/').skip(2).step_by(2).map(percent_decode_str);
    let topic = parts.next().map(|name| name.decode_utf8_lossy().into_owned());
    (topic.unwrap_or_default(), parts.next().map(Bytes::from_iter).unwrap_or_default())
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
    let described = json!({"topic": topic, "partitions": first.topic_partitions(), "indexed": first.is_indexed()});
    Ok(Json(described).into_response())
}

pub(super) async fn get(State(shared): State<Arc<Shared>>, head: Parts) -> Result<Response, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("/topics/{topic}/keys/{*key}") }).await?;
    let ((topic, key), mut query) = (topic_and_key(&head), Query::of(&head.uri));
    let decodes = query.flag("decode")?.unwrap_or(false);
    let is_record = match query.text("format").as_deref() {
        None => decodes,
        Some("value") if !decodes => false,
        Some("record") => true,
        Some(_) => return Err(Failure::invalid("format must be value or record, and decode needs record")),
    };
    query.finish("format and decode")?;
    let found = service.indexes().read_key(&topic, &KeyQuery { key, ..KeyQuery::default() }).await?;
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
    if is_record {
        let mut json = record_json(&service, &topic, found.partition, version.time, &record, decodes).await;
        json["version"] = json!(version.to_string());
        return Ok((headers, Json(json)).into_response());
    }
    let value = ReservedValue { value: record.value.unwrap_or_default(), _room: found.room };
    Ok((headers, [(CONTENT_TYPE, "application/octet-stream")], Bytes::from_owner(value)).into_response())
}

/// It counts against the node's memory until the socket has taken it.
struct ReservedValue {
    value: Bytes,
    _room: Option<balsa_server::service::Reservation>,
}

impl AsRef<[u8]> for ReservedValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}
