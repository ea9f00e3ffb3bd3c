//! Code shared by all HTTP streams: authentication, the stream limit, the two output formats, and shutdown.
//!
//! A stream is a task that writes to a [`Sink`], and waits while the client is slow. It closes when the client
//! disconnects, the user loses its permission or login, or the node stops. It has no time limit.

use super::Shared;
use axum::body::Body;
use axum::http::header::{HeaderName, ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use balsa_budget::Reservation;
use balsa_client::connections::CLIENT_ID_HEADER;
use balsa_server::arrival::Arrival;
use balsa_server::rpc::errors::http_status;
use balsa_server::service::{Cause, Service, ServiceError};
use futures::StreamExt;
use serde_json::json;
use std::convert::Infallible;
use std::fmt::Display;
use std::future::Future;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

/// Tells a browser to come again after a second.
const RETRY: &str = "retry: 1000\n\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Server-sent events.
    Events,
    /// A JSON object a line.
    Lines,
}

/// One of the streams that a node may have, until it is dropped.
pub(super) struct Slot {
    _place: Reservation,
    heartbeat: Duration,
}

/// Where a stream writes.
pub(super) struct Sink {
    pub format: Format,
    chunks: mpsc::Sender<Vec<u8>>,
}

impl Shared {
    /// The service as the caller of a request may use it. Credentials come in a header, never in the address: that is
    /// written into logs and histories.
    pub(super) async fn enter(&self, head: &Parts, path: &str) -> Result<Service, Status> {
        let (service, arrival) = match (self.absence(), self.entrance.service(), head.extensions.get::<Arrival>()) {
            (None, Some(service), Some(arrival)) => (service, arrival),
            (absence, ..) => return Err(Status::unavailable(absence.unwrap_or_default())),
        };
        let authorization = head.headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default());
        let service = service.access().enter(arrival, None, authorization).await?;
        service.access().admit_request(path)?;
        Ok(service.metered(head.headers.get(CLIENT_ID_HEADER).map(|id| id.to_str().unwrap_or_default())))
    }
}

impl Slot {
    /// Takes one for this request, whose connection lasts from now on.
    pub fn take(shared: &Shared, service: &Service, head: &Parts) -> Result<Slot, Status> {
        let _place = service.budgets().http_streams.take_now(service.account(), 1).map_err(ServiceError::from)?;
        head.extensions.get::<Arrival>().inspect(|arrival| arrival.stay());
        Ok(Slot { _place, heartbeat: shared.heartbeat })
    }

    /// Answers with what `write` writes, for as long as `permit` lets it.
    pub fn stream<F>(
        self,
        service: Service,
        format: Format,
        permit: impl Fn(&Service) -> Result<(), ServiceError> + Send + Sync + 'static,
        write: impl FnOnce(Sink) -> F,
    ) -> Response
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (chunks, chunks_end) = mpsc::channel(1);
        let writing = write(Sink { format, chunks: chunks.clone() });
        let (sink, heartbeat) = (Sink { format, chunks }, self.heartbeat);
        tokio::spawn(async move {
            if format == Format::Events {
                sink.send(RETRY).await;
            }
            let ended = tokio::select! {
                biased;
                () = sink.chunks.closed() => Ok(()),
                () = service.stopped() => Err(ServiceError::from(Cause::ShuttingDown).into()),
                ended = service.access().login_ended() => Err(ended.into()),
                refused = service.access().refused(|| permit(&service)) => Err(refused.into()),
                ended = writing => ended,
                () = sink.beat(heartbeat), if format == Format::Events => Ok(()),
            };
            if let Err(status) = ended {
                sink.fail(&status).await;
            }
        });
        let body = ReceiverStream::new(chunks_end).map(move |chunk| {
            let _held = &self;
            Ok::<_, Infallible>(chunk)
        });
        (format.headers(), Body::from_stream(body)).into_response()
    }
}

impl Sink {
    /// Waits until the reader has taken what came before. If that has gone, the stream's task ends the writer.
    pub async fn send(&self, chunk: impl Into<Vec<u8>>) {
        let _ = self.chunks.send(chunk.into()).await;
    }

    pub async fn fail(&self, status: &Status) {
        self.send(self.format.failure(status)).await;
    }

    async fn beat(&self, every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            self.send(":\n\n").await;
        }
    }
}

impl Format {
    pub fn accepted_by(head: &Parts) -> Format {
        match head.headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()) {
            Some(accepted) if accepted.contains("text/event-stream") => Format::Events,
            _ => Format::Lines,
        }
    }

    fn headers(self) -> [(HeaderName, &'static str); 3] {
        let kind = if self == Format::Events { "text/event-stream" } else { "application/x-ndjson" };
        // nginx holds an answer back until its buffer is full, unless it is told not to.
        [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-store"), (HeaderName::from_static("x-accel-buffering"), "no")]
    }

    fn failure(self, status: &Status) -> String {
        let failure = failure(status);
        match self {
            Format::Events => event("failure", failure),
            Format::Lines => format!("{failure}\n"),
        }
    }

    /// The answer to a request whose stream does not begin. A browser never comes again after any status but 200, so it gets
    /// that with an error that passes.
    pub fn refusal(self, status: &Status) -> Response {
        if self == Format::Events && is_passing(status) {
            return (self.headers(), RETRY.to_owned() + &self.failure(status)).into_response();
        }
        let (code, text) = (status_of(status), Format::Lines.failure(status));
        (code, [(CONTENT_TYPE, "application/json")], text).into_response()
    }
}

/// An event with a name. `json` has no line break.
pub(super) fn event(name: &str, json: impl Display) -> String {
    format!("event: {name}\ndata: {json}\n\n")
}

pub(super) fn failure(status: &Status) -> serde_json::Value {
    json!({"error": status.message(), "status": status_of(status).as_u16()})
}

/// Whether the same request may succeed a moment later.
pub(super) fn is_passing(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted)
}

fn status_of(status: &Status) -> StatusCode {
    match status.code() {
        Code::OutOfRange => StatusCode::GONE,
        _ => http_status(status),
    }
}
