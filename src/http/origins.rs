//! Rejects cross-origin requests, because any web page can make a browser connect to `127.0.0.1`.
//!
//! - A request's `Origin` must be the node's own, or listed in the configuration.
//! - Images, scripts and frames send no origin. They are rejected if the browser marks them as cross-site.
//! - DNS rebinding gives a page the node's own origin, so a node on loopback also checks the host name.
//!
//! Other clients do not send these headers. gRPC calls bypass this module; `rpc::transport` protects them.

use super::answers::end_connection;
use super::{Origins, Shared};
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderValue};
use axum::http::{Method, StatusCode, Version};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use balsa_server::arrival::Arrival;
use std::net::IpAddr;
use std::sync::Arc;

const FOREIGN_PAGE: &str =
    "requests from another origin are not allowed; add the page's origin to `origins` in the node's configuration\n";
const FOREIGN_NAME: &str =
    "this node listens on loopback and does not accept that host name; use localhost or 127.0.0.1, or add \
 http://NAME:PORT to `origins` in the node's configuration\n";

/// Refuses foreign pages, answers what browsers ask before a request, and marks the answers that a named page may read.
pub(super) async fn guard(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let origins = &shared.origins;
    let origin = request.headers().get(header::ORIGIN).filter(|origin| origins.has_page(origin.as_bytes())).cloned();
    let mut response = match origins.refusal(&request) {
        Some(why) => end_connection(request.version(), (StatusCode::FORBIDDEN, why).into_response()),
        None if request.method() == Method::OPTIONS => end_connection(request.version(), ().into_response()),
        None => next.run(request).await,
    };
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        // Without it a browser presents no certificate.
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS"));
        let allowed = HeaderValue::from_static("accept, content-type, authorization, last-event-id");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}

impl Origins {
    fn has_page(&self, origin: &[u8]) -> bool {
        self.pages.iter().any(|page| page.as_bytes().eq_ignore_ascii_case(origin))
    }

    fn refusal(&self, request: &Request) -> Option<&'static str> {
        // What is no ASCII must not count as absent.
        let header = |name| request.headers().get(name).map(|value: &HeaderValue| value.to_str().unwrap_or("?"));
        let authority = request.uri().authority().map(|authority| authority.as_str()).or(header("host"));
        let is_by_tls = request.extensions().get::<Arrival>().is_some_and(Arrival::is_by_tls);
        // Within TLS the browser holds the name against the certificate. Without, it never speaks HTTP/2.
        let is_grpc = request.version() == Version::HTTP_2
            && header("content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
        if !is_by_tls && !is_grpc && authority.is_some_and(|authority| !self.has_name(host_in(authority))) {
            return Some(FOREIGN_NAME);
        }
        let is_foreign = match header("origin") {
            Some(origin) => {
                let of_page = origin.strip_prefix(if is_by_tls { "https://" } else { "http://" });
                let is_own = of_page.zip(authority).is_some_and(|(page, node)| page.eq_ignore_ascii_case(node));
                !is_own && !self.has_page(origin.as_bytes())
            }
            None => {
                let follows_link = request.method() == Method::GET && header("sec-fetch-dest") == Some("document");
                matches!(header("sec-fetch-site"), Some("cross-site" | "same-site")) && !follows_link
            }
        };
        is_foreign.then_some(FOREIGN_PAGE)
    }

    fn has_name(&self, host: &str) -> bool {
        let Some(names) = &self.names else { return true };
        let mut known = names.iter().map(|name| host_in(name)).chain(["localhost"]);
        host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
            || known.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// Of an address or an origin: without scheme, brackets and port.
fn host_in(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
        None => address.split(':').next().unwrap_or_default(),
    }
}
