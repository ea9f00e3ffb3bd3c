//! What the web page needs for single sign-on. The browser talks to the provider itself, as a public client with PKCE.

use super::Shared;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use balsa_access::{Issuer, Published};
use balsa_server::rpc::errors::http_status;
use serde_json::json;
use std::sync::Arc;
use tonic::Status;

fn issuers(shared: &Shared) -> impl Iterator<Item = (Published, Issuer)> {
    let all = shared.entrance.service().map(|service| service.access().issuers()).unwrap_or_default();
    all.into_iter().filter(|it| !it.page_client_id.is_empty()).filter_map(|it| Some((it.published.clone()?, it)))
}

pub(super) async fn answer(State(shared): State<Arc<Shared>>) -> impl IntoResponse {
    let issuers = issuers(&shared).map(|(published, issuer)| {
        json!({
            "name": issuer.name,
            "url": issuer.url,
            "client_id": issuer.page_client_id,
            "client_secret": issuer.options().page_client_secret,
            "parameters": Vec::from_iter(issuer.page_parameters.iter().filter_map(|it| it.split_once('='))),
            "authorization_endpoint": published.authorization_endpoint,
            "token_endpoint": published.token_endpoint,
        })
    });
    ([(CACHE_CONTROL, "no-store")], axum::Json(Vec::from_iter(issuers)))
}

/// Says why the request's token is refused, since the user of a browser cannot give it to `balsa issuer check`.
pub(super) async fn check(State(shared): State<Arc<Shared>>, mut head: Parts) -> Result<(), (StatusCode, String)> {
    let header = head.headers.remove(AUTHORIZATION);
    let token = header.as_ref().and_then(|it| it.to_str().ok()?.strip_prefix("Bearer ")).unwrap_or_default();
    let checked = async {
        let explained = shared.enter(&head, "/sign-on").await?.access().explain_jwt(token).await?;
        explained.map(drop).map_err(|why| Status::permission_denied(why.to_string()))
    };
    checked.await.map_err(|status| (http_status(&status), status.message().into()))
}

/// The origins of the token endpoints, each after a space, for the content security policy.
pub(super) fn token_origins(shared: &Shared) -> String {
    let origins = issuers(shared).filter_map(|(published, _)| {
        let url: Uri = published.token_endpoint.parse().ok()?;
        Some(format!(" {}://{}", url.scheme()?, url.authority()?)).filter(|it| !it.contains([';', ',', '*']))
    });
    origins.collect()
}
