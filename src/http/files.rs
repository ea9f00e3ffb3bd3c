//! Serves the web page's files, which are compiled in from `page/`, and the manual. Issues and ends login tokens.
//!
//! The content security policy forbids loading from other origins, running other scripts, and parsing text as HTML.

use super::streams::Format;
use super::Shared;
use axum::extract::{Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use std::sync::Arc;
use tonic::Status;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'";
/// A diagram has its styles inside.
const IMAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";
const HTML: &str = "text/html; charset=utf-8";
const PAGE_BYTES_MAX: usize = 200_000;

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

const INDEX: &str = include_str!("page/index.html");
const FILES: &[(&str, &str)] = files![
    "access.js" "actions.js" "cluster.js" "connection.js" "controls.js" "dialog.js" "diff.js" "dom.js" "entries.js"
    "group.js" "history.js" "icon.svg" "json-syntax.js" "keys.js" "letters.js" "loaded.js" "locks.js" "logout.js"
    "main.js" "manual.css" "matches.js" "page.css" "parts.js" "put-key.js" "records.js" "retention.js" "schemas.js"
    "settings.js" "shell.js" "sign-on.js" "topic.js" "transactions.js" "values.js"
];

const _: () = {
    let (mut bytes, mut files) = (INDEX.len(), FILES);
    while let [(_, text), others @ ..] = files {
        (bytes, files) = (bytes + text.len(), others);
    }
    assert!(bytes < PAGE_BYTES_MAX, "the page has grown too large");
};

/// The page may also send requests to `origins`.
pub(super) fn index(origins: &str) -> Response {
    answer(HTML, INDEX.as_bytes(), &format!("{POLICY}{origins}"))
}

pub(super) async fn file(Path(wanted): Path<String>) -> Response {
    let Some((name, text)) = FILES.iter().find(|(name, _)| *name == wanted) else {
        return (StatusCode::NOT_FOUND, "file not found\n").into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    answer(kind, text.as_bytes(), POLICY)
}

pub(super) async fn manual(State(shared): State<Arc<Shared>>, uri: Uri) -> Response {
    let name = uri.path().strip_prefix("/manual/").unwrap_or_default();
    let Some(bytes) = shared.manual.and_then(|file| file(name)) else {
        return (StatusCode::NOT_FOUND, "page not found; /manual/ lists the pages\n").into_response();
    };
    match name.rsplit_once('.') {
        Some((_, "png")) => answer("image/png", bytes, IMAGE_POLICY),
        Some((_, "svg")) => answer("image/svg+xml", bytes, IMAGE_POLICY),
        _ => answer(HTML, bytes, POLICY),
    }
}

/// A browser keeps none of them: they change with the program, and belong together.
fn answer(kind: &'static str, body: &'static [u8], policy: &str) -> Response {
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, policy),
        (CACHE_CONTROL, "no-cache"),
        (REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}

/// A token for the password that comes with the request.
pub(super) async fn token(State(shared): State<Arc<Shared>>, head: Parts) -> Response {
    let issued = async { Ok::<_, Status>(shared.enter(&head, "/token").await?.access().issue_token(None)?) };
    match issued.await {
        Ok((token, ends)) => {
            ([(CACHE_CONTROL, "no-store")], axum::Json(json!({"token": token, "ends_ms": ends.0}))).into_response()
        }
        Err(status) => Format::Lines.refusal(&status),
    }
}

/// Ends the token that comes with the request.
pub(super) async fn log_out(State(shared): State<Arc<Shared>>, head: Parts) -> Response {
    let ended = async { Ok::<_, Status>(shared.enter(&head, "/token").await?.access().log_out().await?) };
    match ended.await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(status) => Format::Lines.refusal(&status),
    }
}
