//! Tells a client that got status 401 how to log in.

use axum::extract::Request;
use axum::http::header::{HeaderValue, AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use balsa_server::arrival::Arrival;

/// The web page sends the last one, for browsers that lack the others.
const BROWSER_HEADERS: [&str; 3] = ["sec-fetch-site", "origin", "x-requested-with"];

pub(super) async fn add(request: Request, next: Next) -> Response {
    let challenges = challenges(&request);
    let mut response = next.run(request).await;
    if response.status() == StatusCode::UNAUTHORIZED {
        for challenge in challenges {
            response.headers_mut().append(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    response
}

/// Many senders of webhooks wait for `Basic`. A browser would open its own dialog, and add the password to the requests of
/// other pages. Without TLS, nobody should be invited to send one.
fn challenges(request: &Request) -> &'static [&'static str] {
    let scheme = request.headers().get(AUTHORIZATION).and_then(|value| value.as_bytes().get(..7));
    if scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer ")) {
        return &["Bearer error=\"invalid_token\""];
    }
    let is_browser = BROWSER_HEADERS.iter().any(|name| request.headers().contains_key(*name));
    match request.extensions().get::<Arrival>().is_some_and(Arrival::is_by_tls) && !is_browser {
        true => &["Basic realm=\"balsa\", charset=\"UTF-8\"", "Bearer"],
        false => &["Bearer"],
    }
}
