//! Serves a copy's calls and queries as JSON over HTTP, for programs in other languages.
//!
//! It has no authentication and no TLS. Like a node, it refuses requests from web pages.

use super::error::{ErrorKind, MachineError};
use super::handle::Machine;
use super::record::CallId;
use super::StateMachine;
use crate::Outcome;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Path, RawQuery, Request, State};
use axum::http::{header, uri::Authority, StatusCode};
use axum::middleware::{from_fn_with_state, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{json, Value};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

type Queries<M> = Arc<dyn Fn(&M, &str) -> Option<Value> + Send + Sync>;
type Answered = Result<Json<Value>, Refusal>;

struct Refusal(StatusCode, MachineError);

impl<M: StateMachine> Machine<M> {
    /// Serves this copy over HTTP until it stops, and returns the reason. `queries` answers `GET /query/PATH` from the
    /// state and the path; `None` means *not found*. `docs/state-machines.md` lists the requests.
    ///
    /// Any client that can reach the listener may call and query. Keep it on loopback, or behind an authenticating
    /// proxy.
    pub async fn serve(
        &self,
        listener: TcpListener,
        queries: impl Fn(&M, &str) -> Option<Value> + Send + Sync + 'static,
    ) -> MachineError {
        let queries: Queries<M> = Arc::new(queries);
        let is_local = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
        let router = Router::new()
            .route("/sessions", post(open_session::<M>))
            .route("/call", post(call::<M>))
            .route("/status", get(|State(machine): State<Machine<M>>| async move { Json(machine.status().await) }))
            .route("/query/{*path}", get(move |machine, path, words| query(machine, queries.clone(), path, words)))
            .layer(DefaultBodyLimit::max(balsa_common::limits::BATCH_BYTES_DEFAULT))
            .layer(from_fn_with_state(is_local, no_pages))
            .with_state(self.clone());
        let machine = self.clone();
        let stops = async move { drop(machine.stopped().await) };
        let _ = axum::serve(listener, router).with_graceful_shutdown(stops).await; // it retries what fails
        self.stopped().await
    }
}

/// Any page in a developer's browser can reach loopback, under its own origin or through a name that it controls.
async fn no_pages(State(is_local): State<bool>, request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let is_loopback = |name: &str| {
        name.eq_ignore_ascii_case("localhost")
            || name.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
    };
    if request.headers().contains_key(header::ORIGIN)
        || (is_local && host.is_some_and(|host| !is_loopback(host.host())))
    {
        let error = MachineError::new(
            ErrorKind::Unfit,
            "requests from web pages and requests for unknown host names are refused",
        );
        return Refusal(StatusCode::FORBIDDEN, error).into_response();
    }
    next.run(request).await
}

async fn open_session<M: StateMachine>(State(machine): State<Machine<M>>) -> Answered {
    Ok(Json(json!({ "session": machine.open_session().await? })))
}

async fn call<M: StateMachine>(
    State(machine): State<Machine<M>>,
    RawQuery(words): RawQuery,
    body: Result<Bytes, BytesRejection>,
) -> Answered {
    let body = body.map_err(|cause| {
        let too_large = cause.status() == StatusCode::PAYLOAD_TOO_LARGE;
        MachineError::new(if too_large { ErrorKind::TooLarge } else { ErrorKind::NotUnderstood }, cause.body_text())
    })?;
    let chosen = words.as_deref().filter(|words| !words.is_empty()).map(call_id).transpose()?;
    let json = body.strip_prefix("\u{feff}".as_bytes()).map_or(body.clone(), |rest| body.slice_ref(rest));
    if let Err(cause) = serde_json::from_slice::<M::Command>(&json) {
        return Err(not_understood(format!("the body is not a valid command for this state machine: {cause}")));
    }
    let (offset, reply) = machine.shared.call(json, chosen).await?;
    Ok(Json(json!({ "offset": offset, "reply": reply })))
}

fn call_id(words: &str) -> Result<CallId, Refusal> {
    let number = |name: &str| words.split('&').find_map(|word| word.strip_prefix(name)?.parse().ok());
    let id = number("session=").zip(number("number=")).map(|(session, number)| CallId { session, number });
    id.ok_or_else(|| {
        not_understood(
            "to deduplicate retries, give both a client session and a sequence number: ?session=N&number=N".into(),
        )
    })
}

async fn query<M: StateMachine>(
    State(machine): State<Machine<M>>,
    queries: Queries<M>,
    Path(path): Path<String>,
    RawQuery(words): RawQuery,
) -> Answered {
    let look = |state: &M| queries(state, &path);
    let (answer, age) = match words.as_deref().unwrap_or_default() {
        "" => (machine.query(look).await?, 0),
        "stale" | "stale=true" => machine.query_stale(look).await.map(|aged| (aged.value, aged.age.as_millis()))?,
        _ => return Err(not_understood("the only parameter of a query is ?stale".into())),
    };
    let missing =
        || Refusal(StatusCode::NOT_FOUND, MachineError::new(ErrorKind::NotUnderstood, format!("no {path:?}")));
    Ok(Json(json!({ "answer": answer.ok_or_else(missing)?, "age_ms": age as u64 })))
}

fn not_understood(message: String) -> Refusal {
    MachineError::new(ErrorKind::NotUnderstood, message).into()
}

impl From<MachineError> for Refusal {
    fn from(error: MachineError) -> Refusal {
        let status = match (error.kind(), error.outcome()) {
            (ErrorKind::NotUnderstood, _) => StatusCode::BAD_REQUEST,
            (ErrorKind::Forgotten, _) => StatusCode::GONE,
            (ErrorKind::TooLarge, _) => StatusCode::PAYLOAD_TOO_LARGE,
            (ErrorKind::Disputed, Outcome::DidNotHappen) => StatusCode::CONFLICT,
            (_, Outcome::DidNotHappen) => StatusCode::SERVICE_UNAVAILABLE,
            (_, Outcome::MayHaveHappened) => StatusCode::GATEWAY_TIMEOUT,
        };
        Refusal(status, error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Refusal(status, error) = self;
        let may_have_happened = error.outcome() == Outcome::MayHaveHappened;
        let body = json!({ "error": error.to_string(), "kind": error.kind(), "may_have_happened": may_have_happened });
        (status, Json(body)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_whether_the_same_number_is_to_be_sent_again() {
        for (kind, in_doubt, status) in [
            (ErrorKind::NotUnderstood, false, 400),
            (ErrorKind::Disputed, false, 409),
            (ErrorKind::Disputed, true, 504),
            (ErrorKind::Forgotten, true, 410),
            (ErrorKind::TooLarge, false, 413),
            (ErrorKind::Cluster, false, 503),
            (ErrorKind::Cluster, true, 504),
            (ErrorKind::TimedOut, false, 503),
            (ErrorKind::TimedOut, true, 504),
        ] {
            let Refusal(answered, _) = MachineError::new(kind, "").doubted(in_doubt).into();
            assert_eq!(answered.as_u16(), status, "{kind:?}, in doubt: {in_doubt}");
        }
    }
}
