//! `PUT` and `DELETE /topics/NAME/keys/KEY`: appends a value or a tombstone, perhaps only if the key has a certain version.

use super::encode::{encode_all, Encoder};
use super::identity::RetryIdentity;
use super::{gzip, headers, input, Appended, Failure, Place};
use crate::body::{discard, receive};
use crate::keys::{entity_tag, topic_and_key};
use crate::query::Query;
use crate::Shared;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use axum::Json;
use balsa_access::Operation;
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_server::service::table::judged;
use balsa_server::service::{Conditions, KeyAppend, KeyCondition, PlainRecord, Traffic};
use balsa_state::catalog::QuotaKind;
use balsa_state::partition::{Fence, IdempotencyKey};
use bytes::Bytes;
use std::sync::Arc;

const PARAMETERS: &str = "fence, headers, schema, schema_version and message";

pub(crate) async fn answer(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (head, mut body) = request.into_parts();
    append(&shared, &head, &mut body).await.inspect_err(|_| discard(body)).into_response()
}

async fn append(shared: &Shared, head: &Parts, body: &mut Body) -> Result<Response, Failure> {
    let service = shared.enter_and_stay(head, const { judged("PUT and DELETE /topics/{topic}/keys/{*key}") }).await?;
    let ((topic, key), mut query) = (topic_and_key(head), Query::of(&head.uri));
    let target = service.indexes().target_of(Operation::Write, &topic, &key).await?;
    let fence = query.text("fence").map(|text| Fence::parse(&text)).transpose().map_err(Failure::invalid)?;
    let headers = headers::kept(&query.text("headers").unwrap_or_default(), &head.headers)?;
    let encoder = Encoder::of(&service, &mut query, "").await?;
    query.finish(PARAMETERS)?;
    let (identity, condition) = (RetryIdentity::of(&service, head)?, condition_of(head)?);
    let is_compressed = gzip::is_used(&head.headers)?;

    let body = receive(&service, Traffic::Records, body, REQUEST_BYTES_MAX).await?;
    let body = if is_compressed { gzip::decompress(&service, body).await? } else { body };
    let value = (head.method != Method::DELETE).then(|| Bytes::copy_from_slice(&body.bytes));
    let conditions = [IF_MATCH, IF_NONE_MATCH].map(|name| head.headers.get(name).map_or(&[][..], |it| it.as_bytes()));
    let parts = [&key, head.method.as_str().as_bytes(), &body.bytes].into_iter().chain(conditions);
    let id = identity.map(|identity| identity.to_id(IdempotencyKey::of(parts).to_number()));
    let mut records = vec![PlainRecord { key: Some(key.clone()), value, headers, timestamp: None }];
    if encoder.is_some() {
        records = encode_all(&service, records, [None, encoder], false).await?;
    }
    service.quotas().await_quota_briefly(QuotaKind::Produce, records.iter().map(input::stored_bytes).sum()).await?;
    drop(body); // the batch reserves from the same budget

    let conditions = Conditions { expected_offset: None, fence, key: condition };
    let (done, version) = service.appends().append_to_key(&topic, KeyAppend { key, records, id, conditions }).await?;
    let appended = Appended {
        topic,
        records: vec![Place { partition: done.receipt.partition, offset: done.receipt.offset.0 }],
        repeated: done.receipt.repeated,
        partitions: target.topic_partitions(),
        partitioner: target.partitioner().to_string(),
        version: Some(version.map(|version| version.to_string())),
    };
    Ok((version.map(|version| [entity_tag(version)]), Json(appended)).into_response())
}

fn condition_of(head: &Parts) -> Result<Option<KeyCondition>, Failure> {
    let all = |name| Vec::from_iter(head.headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes())));
    match (&all(IF_MATCH)[..], &all(IF_NONE_MATCH)[..]) {
        ([], []) => Ok(None),
        ([any], []) if any == "*" => Ok(Some(KeyCondition::Present)),
        ([version], []) => Ok(Some(KeyCondition::Version(version.parse().map_err(Failure::invalid)?))),
        ([], [any]) if any == "*" => Ok(Some(KeyCondition::Absent)),
        _ => Err(Failure::invalid("send either If-Match with one version, or If-None-Match: *")),
    }
}
