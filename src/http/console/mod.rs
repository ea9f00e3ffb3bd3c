//! `POST /console/CALL`: the web page's questions and actions, in JSON. They are internal, and may change in any version.
//!
//! Most are calls of the gRPC API (`gateway`), so they are authorized, forwarded and audited like those of any client.

mod gateway;
mod key_source;
mod keys;
mod locks;
mod preview;

pub(super) use gateway::Gateway;

use super::body::receive;
use super::query::Query;
use super::records::{dead_letters, held_back, offsets_at};
use super::streams::Format;
use super::Shared;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::Extension;
use balsa_access::{Kind, Operation};
use balsa_server::arrival::Arrival;
use balsa_server::rpc::elements::check_json;
use balsa_server::service::Service;
use balsa_server::service::Traffic;
use balsa_state::catalog::{why_ignored, GROUP_SETTINGS, TOPIC_SETTINGS};
use futures::future::OptionFuture;
use key_source::in_time;
use serde_json::{json, Value};
use std::sync::Arc;
use tonic::Status;

/// Enough for the offsets of a topic with the most partitions and a long name.
const BODY_BYTES_MAX: usize = 2 << 20;

pub(super) async fn answer(
    State(shared): State<Arc<Shared>>,
    Extension(gateway): Extension<Gateway>,
    Path(name): Path<String>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    match call(&shared, gateway, &name, &head, body).await {
        Ok(json) => ([(CONTENT_TYPE, "application/json")], json).into_response(),
        Err(status) => Format::Lines.refusal(&status),
    }
}

async fn call(shared: &Shared, gateway: Gateway, name: &str, head: &Parts, mut body: Body) -> Result<Vec<u8>, Status> {
    let service = shared.enter(head, "/console/{call}").await?;
    head.extensions.get::<Arrival>().inspect(|arrival| arrival.stay());
    let mut query = Query::of(&head.uri);
    let subject = query.text("name").unwrap_or_default();
    let answer = match name {
        "TopicSettings" => topic_settings(&service, &subject).await?,
        "GroupSettings" => group_settings(&service, &subject).await?,
        "FindOffsets" => offsets_at(&service, &subject, query, head).await?,
        "HeldBack" => held_back(&service, &subject).await?.into(),
        "DeadLetters" => Box::pin(dead_letters(&service, &subject)).await?,
        "ListKeys" => {
            let body = receive(&service, Traffic::Coordination, &mut body, BODY_BYTES_MAX).await?;
            Box::pin(in_time(keys::list(&service, &body.bytes))).await?
        }
        "ListLocks" => Box::pin(in_time(locks::list(&service, &subject))).await?,
        "MayWriteKey" => service.access().may(Operation::Write, Kind::Keys, &subject).into(),
        "Preview" => preview::of(&service, &query.text("call").unwrap_or_default(), &subject, &mut query).await?.into(),
        _ => {
            let (method, is_change) =
                gateway::method(name).ok_or_else(|| Status::not_found("there is no such call"))?;
            if is_change {
                shared.origins.permit_page_change()?;
            }
            let body = receive(&service, Traffic::Coordination, &mut body, BODY_BYTES_MAX).await?;
            check_json(&body.bytes)?;
            let state = query.text("state");
            let _turn = OptionFuture::from(state.as_ref().map(|_| shared.confirming.lock())).await;
            if let Some(state) = state {
                preview::check(&service, name, &subject, query, &state).await?;
                if name == "SetPositions" {
                    preview::check_starts(&service, &subject, head, &body.bytes).await?;
                }
            }
            return gateway.call(&method, head, &body.bytes).await;
        }
    };
    Ok(answer.to_string().into())
}

async fn topic_settings(service: &Service, topic: &str) -> Result<Value, Status> {
    let known = service.topics().topic_for(Operation::DescribeConfigs, topic).await?;
    let (settings, kept) =
        (service.topics().settings_of(topic).unwrap_or_default(), service.topics().kept_settings(topic));
    let is_suspended = !service.topics().cleanup_of(topic).deletes;
    let rows = TOPIC_SETTINGS.into_iter().map(|(name, kind)| {
        let (value, is_set) = kind.value(name, settings, known.batch_bytes_max, &kept);
        let suspension = (is_suspended && name.starts_with("retention.")).then_some("cleanup.policy lacks delete");
        json!({"name": name, "value": value, "is_set": is_set, "why_ignored": why_ignored(name).or(suspension)})
    });
    Ok(rows.collect())
}

async fn group_settings(service: &Service, group: &str) -> Result<Value, Status> {
    let settings = service.consumer_groups().group_settings(group).await?;
    let has_safe_defaults = service.queues().has_safe_defaults(group).await;
    let rows = GROUP_SETTINGS.into_iter().map(|(name, kind)| {
        let set = settings.get(name);
        let value = set.map_or_else(|| kind.default_text(has_safe_defaults), String::from);
        json!({"name": name, "value": value, "is_set": set.is_some(), "why_ignored": why_ignored(name)})
    });
    Ok(rows.collect())
}
