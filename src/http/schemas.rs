//! Carries the schema registry's REST API: authentication, bounded bodies and content types. `registry` does the rest.

use super::body::receive;
use super::Shared;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::Router;
use balsa_budget::SMALL_CLAIM_BYTES;
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_registry::{self as registry, Guids, RegistryError};
use balsa_server::arrival::Arrival;
use balsa_server::rpc::metering::ReservedResponse;
use balsa_server::service::table::judged;
use balsa_server::service::ServiceError;
use balsa_server::service::Traffic;
use bytes::Bytes;
use std::sync::Arc;

/// Associations are not supported, but serializers ask for them and need the 404 in the registry's format.
const ROOTS: [&str; 7] = [
    judged("/subjects"),
    judged("/schemas"),
    judged("/compatibility"),
    judged("/config"),
    judged("/mode"),
    judged("/contexts"),
    judged("/associations"),
];
/// In order of preference.
const CONTENT_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];
/// Confluent's clients send it from version 8 on.
const ACCEPTS_UNKNOWN: &str = "confluent-accept-unknown-properties";

pub(super) fn router() -> Router<Arc<Shared>> {
    let paths = ROOTS.into_iter().flat_map(|root| ["", "/", "/{*rest}"].map(|rest| format!("{root}{rest}")));
    paths.fold(Router::new(), |router, path| router.route(&path, any(answer)))
}

async fn answer(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    // Clients pool their connections, and a schema can exceed the byte limit of a new connection.
    if let Some(arrival) = head.extensions.get::<Arrival>() {
        arrival.stay();
    }
    call(&shared, &head, body).await.unwrap_or_else(|error| {
        let response = registry::Response::from(error);
        respond(&head, response.status, response.body.into())
    })
}

async fn call(shared: &Shared, head: &Parts, mut body: Body) -> Result<Response, RegistryError> {
    // All roots have the same gate.
    let service = shared.enter(head, "/subjects").await?;
    let received = receive(&service, Traffic::Coordination, &mut body, REQUEST_BYTES_MAX).await?;
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    let guids = if head.headers.contains_key(ACCEPTS_UNKNOWN) { Guids::Shown } else { Guids::Hidden };
    let response = registry::handle(&service, head.method.as_str(), target, &received.bytes, guids).await;
    let bytes = response.body.len();
    let mut response = respond(head, response.status, response.body.into());
    if head.method.is_safe() && bytes > SMALL_CLAIM_BYTES {
        let memory =
            service.budgets().key_responses.take(service.account(), bytes).await.map_err(ServiceError::from)?;
        response.extensions_mut().insert(ReservedResponse(Arc::new(memory)));
    }
    Ok(response)
}

fn respond(head: &Parts, status: u16, body: Bytes) -> Response {
    let accepted = head.headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    let content_type = CONTENT_TYPES.into_iter().find(|kind| accepted.contains(*kind)).unwrap_or(CONTENT_TYPES[0]);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store")], body).into_response()
}
