//! The state that an action's preview depends on. The action names its digest, and is refused if that has changed.

use crate::query::Query;
use balsa_common::access::Operation;
use balsa_server::service::Service;
use balsa_server::survey;
use balsa_state::partition::IdempotencyKey;
use serde_json::{json, Value};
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

pub(super) async fn check(service: &Service, call: &str, topic: &str, mut query: Query) -> Result<(), Status> {
    let Some(previewed) = query.text("state") else { return Ok(()) };
    match of(service, call, topic, &mut query).await? {
        Some(now) if now["state"] == previewed => Ok(()),
        _ => Err(Status::aborted("Nothing was changed: the preview is out of date. Preview it again.")),
    }
}

/// The effect of one setting depends on the others.
async fn setting(service: &Service, topic: &str, query: &mut Query) -> Result<Value, Status> {
    let setting = (query.text("setting").unwrap_or_default(), query.text("value"));
    let [before, after] = service.topics().preview_setting(topic, setting).await?;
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
