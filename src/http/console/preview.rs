//! The state that an action's preview depends on. The action names its digest, and is refused if that has changed.

use crate::query::Query;
use crate::records::offsets_at;
use axum::http::request::Parts;
use axum::http::Uri;
use balsa_access::Operation;
use balsa_server::service::Service;
use balsa_server::survey;
use balsa_state::partition::IdempotencyKey;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use tonic::Status;

/// For the change `call`, with the digest as `state`. `None` if that call has no preview.
pub(super) async fn of(service: &Service, call: &str, topic: &str, query: &mut Query) -> Result<Option<Value>, Status> {
    let mut preview = match call {
        "AlterTopic" => setting(service, topic, query).await?,
        "SetPositions" => offsets(service, topic, query).await?,
        _ => return Ok(None),
    };
    preview["state"] = IdempotencyKey::of([preview.to_string().as_bytes()]).to_number().to_string().into();
    Ok(Some(preview))
}

fn out_of_date() -> Status {
    Status::aborted("Nothing was changed: the preview is out of date. Preview it again.")
}

pub(super) async fn check(
    service: &Service,
    call: &str,
    topic: &str,
    mut query: Query,
    state: &str,
) -> Result<(), Status> {
    of(service, call, topic, &mut query).await?.filter(|now| now["state"] == state).map(drop).ok_or_else(out_of_date)
}

/// A consumer whose committed offset has been trimmed jumps to the end by default. The starts are not in the digest, since
/// retention moves them all the time.
pub(super) async fn check_starts(service: &Service, topic: &str, head: &Parts, body: &[u8]) -> Result<(), Status> {
    let offsets = |positions: &Value| {
        let offset = |it: &Value| Some((it["partition"].as_u64()?, it["offset"].as_str()?.parse::<u64>().ok()?));
        BTreeMap::from_iter(positions.as_array().into_iter().flatten().filter_map(offset))
    };
    let wanted = offsets(&serde_json::from_slice::<Value>(body).unwrap_or_default()["positions"]);
    let starts = offsets(&offsets_at(service, topic, Query::of(&Uri::from_static("/?from=earliest")), head).await?);
    match wanted.iter().any(|(partition, offset)| starts.get(partition) > Some(offset)) {
        true => Err(out_of_date()),
        false => Ok(()),
    }
}

/// The effect of one setting depends on the others.
async fn setting(service: &Service, topic: &str, query: &mut Query) -> Result<Value, Status> {
    let setting = (query.text("setting").unwrap_or_default(), query.text("value"));
    let [before, after] = service.topics().preview_setting(topic, setting).await?.map(|(values, policy)| {
        json!({
            "values": values, "compacted": policy.compacts,
            "retention_ms": policy.retention.age_ms, "retention_bytes": policy.retention.bytes,
        })
    });
    let id = service.target_for(Operation::DescribeConfigs, topic, 0).await?.topic_id();
    Ok(json!({"topic_id": id.to_string(), "before": before, "after": after}))
}

/// JavaScript would round offsets that are numbers.
async fn offsets(service: &Service, topic: &str, query: &mut Query) -> Result<Value, Status> {
    let group = survey::consumer_group(service, query.text("group").unwrap_or_default(), false).await?;
    let group = group.ok_or_else(|| Status::not_found("The group no longer exists."))?;
    let first = service.target_for(Operation::Read, topic, 0).await?;
    let committed = group.positions.iter().filter(|it| it.topic == topic);
    Ok(json!({
        "topic_id": first.topic_id().to_string(), "partitions": first.topic_partitions(),
        "members": group.members.len(), "is_share_group": group.is_share_group,
        "committed": Vec::from_iter(committed.map(|it| (it.partition, it.offset.to_string()))),
    }))
}
