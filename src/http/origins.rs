//! Rejects cross-origin requests, because any web page can make a browser connect to `127.0.0.1`.
//!
//! - A request's `Origin` must be the node's own, or listed in the configuration.
//! - Images, scripts and frames send no origin. They are rejected if the browser marks them as cross-site.
//! - DNS rebinding gives a page the node's own origin. So without TLS, the host must be an IP address or a configured name.
//!
//! Other clients do not send these headers. gRPC calls bypass this module; `rpc::transport` protects them.

use super::answers::end_connection;
use super::{Origins, Shared};
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderValue};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Version};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use balsa_server::arrival::Arrival;
use std::net::IpAddr;
use std::sync::Arc;
use tonic::Status;

const FOREIGN_PAGE: &str =
    "requests from another origin are not allowed; add the page's origin to `origins` in the node's configuration\n";
const FOREIGN_NAME: &str = "without TLS, this node accepts only IP addresses and the host names in its configuration; \
                            add this name to `host_names` there\n";
const READ_ONLY: &str = "this node's configuration has `read_only_page = true`";

/// Refuses foreign pages, answers what browsers ask before a request, and marks the answers that a named page may read.
pub(super) async fn guard(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let origins = &shared.origins;
    let origin = request.headers().get(header::ORIGIN).filter(|origin| origins.has_page(origin.as_bytes())).cloned();
    let (head, body) = request.into_parts();
    let refusal = origins.refusal(&head);
    let request = Request::from_parts(head, body);
    let mut response = match refusal {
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
        headers
            .insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, PUT, DELETE, OPTIONS"));
        headers.insert(
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static("etag, balsa-partition, balsa-offset"),
        );
        let allowed = HeaderValue::from_static(
            "accept, content-type, authorization, last-event-id, idempotency-key, balsa-session, balsa-sequence, \
             if-match, if-none-match",
        );
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}

impl Origins {
    fn has_page(&self, origin: &[u8]) -> bool {
        self.pages.iter().any(|page| page.as_bytes().eq_ignore_ascii_case(origin))
    }

    fn refusal(&self, head: &Parts) -> Option<&'static str> {
        // Within TLS the browser holds the name against the certificate. Without, it never speaks HTTP/2.
        let is_grpc = head.version == Version::HTTP_2
            && header(head, "content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
        let has_foreign_name = authority(head).is_some_and(|authority| !self.has_name(host_in(authority)));
        if !is_by_tls(head) && !is_grpc && has_foreign_name {
            return Some(FOREIGN_NAME);
        }
        let is_foreign = match header(head, "origin") {
            Some(origin) => !has_own_origin(head) && !self.has_page(origin.as_bytes()),
            None => {
                let follows_link = head.method == Method::GET && header(head, "sec-fetch-dest") == Some("document");
                matches!(header(head, "sec-fetch-site"), Some("cross-site" | "same-site")) && !follows_link
            }
        };
        // Behind a proxy, only the browser knows that the page is the node's own.
        // It may not say so when it opens a WebSocket.
        let is_unknown_page = ["upgrade", "origin"].iter().all(|name| header(head, name).is_some())
            && header(head, "sec-fetch-site").is_none();
        let is_own_page =
            has_own_origin(head) || header(head, "sec-fetch-site") == Some("same-origin") || is_unknown_page;
        let is_read_only = self.is_page_read_only && is_own_page && !is_read(head);
        is_foreign.then_some(FOREIGN_PAGE).or(is_read_only.then_some(READ_ONLY))
    }

    /// Refuses an action that only the web page has, if that is read-only.
    pub(super) fn permit_page_change(&self) -> Result<(), Status> {
        self.why_read_only().map_or(Ok(()), |why| Err(Status::permission_denied(why)))
    }

    pub(super) fn why_read_only(&self) -> Option<&'static str> {
        self.is_page_read_only.then_some(READ_ONLY)
    }

    /// An IP address cannot be rebound.
    fn has_name(&self, host: &str) -> bool {
        let mut known = self.names.iter().map(|name| host_in(name)).chain(["localhost"]);
        let is_same = |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
        host.parse::<IpAddr>().is_ok() || known.any(is_same)
    }
}

/// A value that is not ASCII must not count as absent.
fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn authority(head: &Parts) -> Option<&str> {
    head.uri.authority().map(|authority| authority.as_str()).or(header(head, "host"))
}

fn is_by_tls(head: &Parts) -> bool {
    head.extensions.get::<Arrival>().is_some_and(Arrival::is_by_tls)
}

fn has_own_origin(head: &Parts) -> bool {
    let of_page =
        header(head, "origin").and_then(|it| it.strip_prefix(if is_by_tls(head) { "https://" } else { "http://" }));
    of_page.zip(authority(head)).is_some_and(|(page, node)| page.eq_ignore_ascii_case(node))
}

/// Whether a read-only page may send this request. `console` checks its own calls.
fn is_read(head: &Parts) -> bool {
    let path = head.uri.path();
    // A WebSocket begins with a GET, whatever its call does.
    (head.method.is_safe() && !head.headers.contains_key(header::UPGRADE))
        || ["/token", "/sign-on", "/v3/kv/range"].contains(&path)
        || path.starts_with("/console/")
        || path.starts_with("/compatibility/")
}

/// Of an address or an origin: without scheme, brackets and port.
fn host_in(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
        None => address.split(':').next().unwrap_or_default(),
    }
}
