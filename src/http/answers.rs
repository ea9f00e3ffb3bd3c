//! HTTP routes, health checks and `/metrics`. An HTTP/1 connection closes after one response, so it needs no idle
//! timeout. Only appends, the schema registry and etcd's gateway keep theirs open.

use super::{append, console, fences, files, keys, origins, overview, records, schemas, sign_on, table, Http, Shared};
use axum::extract::{Path, Request, State};
use axum::http::header::{HeaderMap, HeaderValue, ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, VARY};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri, Version};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post, put};
use axum::{Extension, Router};
use balsa_access::Kind;
use balsa_server::rpc::transport::Routes;
use balsa_server::service::table::{judged, open};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use tonic::body::Body;
use tonic::Status;

const WELCOME: &str = concat!(
    "This is a node of Balsa ",
    env!("CARGO_PKG_VERSION"),
    ", a replicated log.

This port serves gRPC (balsa.v1, reflection, health checks), the Kafka protocol and the etcd API.
Try: balsa status --servers HOST:PORT

HTTP endpoints:
  /manual/   the manual, for a browser
  /metrics   Prometheus metrics
  /healthz   200 while the process is running
  /topics/NAME/records   GET reads a topic, and POST appends to it
  /v3/...    etcd's API as JSON
  /subjects  the schema registry, with Confluent's REST API
  /readyz    200 while the node is ready, otherwise 503 with the reasons
"
);

/// What etcd's probes ask for one by one, and whether it takes a majority. Damage is refused where it is read, and a node
/// without keys passes requests on: neither keeps a node from being ready.
const CHECKS: [(&str, bool); 4] =
    [("data_corruption", false), ("linearizable_read", true), ("non_learner", false), ("serializable_read", false)];

impl Http {
    /// The paths, with those that `others` have over plain HTTP, and what is answered where there is none. The web page
    /// calls `services`.
    #[must_use]
    pub fn routes(&self, others: Router, services: Routes) -> tonic::service::Routes {
        let router = Router::new()
            .route(const { open("/") }, get(welcome))
            .route(const { open("/page/{file}") }, get(files::file))
            .route(const { open("/manual/") }, get(files::manual))
            .route(const { open("/manual/{page}") }, get(files::manual))
            .route("/manual", get(|| async { Redirect::permanent("manual/") }))
            .route(const { open("/token") }, post(files::token).delete(files::log_out))
            .route(const { open("/sign-on") }, get(sign_on::answer).post(sign_on::check))
            .route(const { judged("/overview") }, get(overview::answer))
            .route(const { open("/healthz") }, get("the process is running\n"))
            .route(const { open("/livez") }, get("ok\n"))
            .route(const { open("/livez/serializable_read") }, get("ok\n"))
            .route(const { open("/readyz") }, get(readiness))
            .route(const { open("/readyz/{check}") }, get(check))
            .route(const { open("/metrics") }, get(metrics))
            .route(const { open("/health") }, get(health))
            .route(const { judged("/topics/{topic}/records") }, get(records::answer))
            .route(
                const { judged("/console/{call}") },
                post(console::answer).layer(Extension(console::Gateway(services))),
            )
            .fallback(nothing_here)
            .layer(middleware::from_fn(last_on_its_connection))
            .route("/topics/{topic}/records", post(append::answer))
            .route("/topics/{topic}", get(keys::describe))
            .route("/topics/{topic}/keys/{*key}", get(keys::get).put(append::key::answer).delete(append::key::answer))
            .route("/topics/{topic}/keys/", axum::routing::any(keys::refuse_empty_key))
            .route("/topics/{topic}/fences", get(fences::list))
            .route("/topics/{topic}/fences/{*name}", put(fences::raise).delete(fences::remove));
        let router = router.merge(schemas::router()).with_state(self.0.clone()).merge(others);
        let router = router.layer(middleware::from_fn(super::challenge::add));
        router.layer(middleware::from_fn_with_state(self.0.clone(), origins::guard)).into()
    }
}

impl Shared {
    /// Why the node does not serve at all; `None` if it does.
    pub(super) fn absence(&self) -> Option<String> {
        match self.entrance.service() {
            _ if self.stopping.load(Ordering::Relaxed) => Some("the node is stopping".into()),
            Some(_) => None,
            None => Some(self.entrance.absence().to_string()),
        }
    }

    /// Why the node does not serve as it should; nothing if it does. Some of the [`CHECKS`] need no majority.
    async fn complaints(&self, needs_majority: bool) -> Vec<String> {
        match (self.absence(), self.entrance.service()) {
            (None, Some(service)) if needs_majority => service.monitoring().complaints().await,
            (absence, _) => absence.into_iter().collect(),
        }
    }
}

/// Whether a query has a word, or a name with this value.
fn asks(uri: &Uri, wanted: &str) -> bool {
    uri.query()
        .is_some_and(|query| query.split('&').any(|word| word == wanted || word.strip_suffix('=') == Some(wanted)))
}

/// The page for browsers, and some lines for everybody else.
async fn welcome(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let is_browser =
        headers.get(ACCEPT).and_then(|kinds| kinds.to_str().ok()).is_some_and(|it| it.contains("text/html"));
    (
        [(VARY, "accept")],
        if is_browser { files::index(&sign_on::token_origins(&shared)) } else { WELCOME.into_response() },
    )
        .into_response()
}

async fn readiness(State(shared): State<Arc<Shared>>, uri: Uri) -> Response {
    let checks = CHECKS.iter().filter(|(name, _)| !asks(&uri, &format!("exclude={name}")));
    let (mut listed, mut complaints) = (String::new(), Vec::new());
    for (name, needs_majority) in checks {
        let found = shared.complaints(*needs_majority).await;
        listed += &match found.is_empty() {
            true => format!("[+]{name} ok\n"),
            false => format!("[-]{name} failed: {}\n", found.join("; ")),
        };
        complaints = if found.len() > complaints.len() { found } else { complaints };
    }
    let listed = if asks(&uri, "verbose") { listed } else { String::new() };
    match complaints.is_empty() {
        true => (listed + "the node is ready\n").into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, listed + &complaints.join("\n") + "\n").into_response(),
    }
}

async fn check(State(shared): State<Arc<Shared>>, Path(wanted): Path<String>) -> Response {
    let Some((_, needs_majority)) = CHECKS.iter().find(|(name, _)| *name == wanted) else {
        return (StatusCode::NOT_FOUND, format!("unknown check {wanted}\n")).into_response();
    };
    let complaints = shared.complaints(*needs_majority).await;
    match complaints.is_empty() {
        true => "ok\n".into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, complaints.join("\n") + "\n").into_response(),
    }
}

/// The same in the words of etcd's clients. Who asks for `serializable` needs no majority.
async fn health(State(shared): State<Arc<Shared>>, uri: Uri) -> Response {
    let complaints = shared.complaints(!asks(&uri, "serializable=true")).await;
    let (code, health) = match complaints.is_empty() {
        true => (StatusCode::OK, "true"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    let answer = serde_json::json!({"health": health, "reason": complaints.join("; ")});
    (code, axum::Json(answer)).into_response()
}

async fn metrics(State(shared): State<Arc<Shared>>, head: Parts) -> Response {
    let accepted = head.headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    let format = table::Format::accepted_by(accepted);
    // Everybody gets the numbers. Rights decide which names they have.
    let caller = shared.enter(&head, "/metrics").await.ok();
    // A scraper with a wrong password must notice, and not merely lose the names.
    let with_credentials = caller.as_ref().filter(|_| head.headers.contains_key(AUTHORIZATION));
    if let Some(refused) = with_credentials.and_then(|caller| caller.access().admit(Kind::Cluster).err()) {
        return super::streams::Format::Lines.refusal(&refused.into());
    }
    let figures = match caller.or_else(|| shared.entrance.service().map(|service| service.of_nobody())) {
        Some(service) => Some(service.monitoring().figures().await),
        None => None,
    };
    let ready = shared.complaints(true).await.is_empty();
    let text = table::text(format, &shared.metrics, shared.started, ready, figures.as_ref());
    ([(CONTENT_TYPE, format.content_type())], text).into_response()
}

/// Clients of gRPC hear of a service that is not there in their own way.
async fn nothing_here(uri: Uri, headers: HeaderMap) -> Response {
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return Status::unimplemented("").into_http::<Body>().into_response();
    }
    (StatusCode::NOT_FOUND, format!("{} not found; GET / lists the endpoints\n", uri.path())).into_response()
}

async fn last_on_its_connection(request: Request, next: Next) -> Response {
    let version = request.version();
    end_connection(version, next.run(request).await)
}

/// Has a connection of HTTP/1 end with this answer.
pub fn end_connection(version: Version, mut answer: Response) -> Response {
    if version < Version::HTTP_2 {
        answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    answer
}
