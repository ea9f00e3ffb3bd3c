//! `/topics/NAME/fences`: lists, raises and removes the fences of a whole topic.

use super::append::Failure;
use super::query::Query;
use super::records::await_stable;
use super::Shared;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::Json;
use balsa_access::Operation;
use balsa_client::json_record::exact_id;
use balsa_server::service::table::judged;
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::{json, Value};
use std::sync::Arc;

const PARTITIONS_AT_ONCE: usize = 32;

pub(super) async fn list(
    State(shared): State<Arc<Shared>>,
    Path(topic): Path<String>,
    head: Parts,
) -> Result<Json<Value>, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("/topics/{topic}/fences") }).await?;
    let fences = service.appends().list_fences(&topic).await?;
    let fences = Vec::from_iter(fences.iter().map(|(name, token)| json!({"name": &**name, "token": exact_id(*token)})));
    Ok(Json(json!({"topic": topic, "fences": fences})))
}

/// It responds once the new holder can read all that earlier ones will ever append.
pub(super) async fn raise(
    State(shared): State<Arc<Shared>>,
    Path((topic, name)): Path<(String, String)>,
    head: Parts,
) -> Result<Json<Value>, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("PUT /topics/{topic}/fences/{*name}") }).await?;
    let mut query = Query::of(&head.uri);
    let token: u64 = query.parsed("token", "a number")?.ok_or_else(|| Failure::invalid("add the parameter token"))?;
    query.finish("token")?;
    let raise_in = async |number: u32| {
        let target = service.target_for(Operation::Write, &topic, number).await?;
        service.appends().raise_fence(&target, (name.clone(), token)).await?;
        await_stable(&service, &topic, number).await.map_err(Failure::from).map_err(Failure::after_partial_effect)
    };
    // Partitions that are added meanwhile take the fence from the first.
    raise_in(0).await?;
    let partitions = service.appends().partitions_now(Operation::Write, &topic).await;
    let partitions = partitions.map_err(Failure::from).map_err(Failure::after_partial_effect)?;
    let others = stream::iter(Vec::from_iter(partitions.skip(1).map(&raise_in))).buffered(PARTITIONS_AT_ONCE);
    others.try_collect::<()>().await.map_err(Failure::after_partial_effect)?;
    Ok(Json(json!({"topic": topic, "name": name, "token": exact_id(token)})))
}

pub(super) async fn remove(
    State(shared): State<Arc<Shared>>,
    Path((topic, name)): Path<(String, String)>,
    head: Parts,
) -> Result<Json<Value>, Failure> {
    let service = shared.enter_and_stay(&head, const { judged("DELETE /topics/{topic}/fences/{*name}") }).await?;
    let removed = service.appends().remove_fence(&topic, &name).await?;
    Ok(Json(json!({"topic": topic, "name": name, "removed": removed})))
}
