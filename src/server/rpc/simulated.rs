//! In the simulation messages travel as values: they have no size.

use super::deadline::{self, Deadline, Expiry};
use super::{Handler, RequestLimit};
use crate::arrival::{simulated::proof_of, Arrival, Proof};
use balsa_budget::Port;
use std::future::Future;
use tokio::time::Instant;
use tonic::codegen::{http::uri::PathAndQuery, BoxFuture, BoxMessageStream};
pub use tonic::transport::server::Router as Routes;
pub use tonic::transport::NamedService;
/// There is nothing else at the address.
pub use tonic::transport::Server as Others;
use tonic::Status;

pub type Request = (PathAndQuery, tonic::Request<BoxMessageStream>);
pub type Answer = tonic::Response<BoxMessageStream>;
pub type Failure = Status;

pub fn path(request: &Request) -> &str {
    request.0.path()
}

pub fn header<'a>(request: &'a Request, name: &'static str) -> Option<&'a str> {
    request.1.metadata().get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Each request is a connection of its own. Nobody listens in on it: it counts as one by TLS.
pub fn arrival(request: &mut Request, port: Port) -> Arrival {
    let machine = request.1.remote_addr().map(|address| address.ip());
    let host = machine.map(|machine| machine.to_string()).unwrap_or_default();
    set_arrival(request, Arrival::new(host, port, machine.and_then(proof_of).unwrap_or(Proof::Anonymous)))
}

pub(crate) fn set_arrival(request: &mut Request, arrival: Arrival) -> Arrival {
    request.1.extensions_mut().insert(arrival.clone());
    arrival
}

pub fn in_time<F>(request: Request, expiry: Expiry, answer: impl FnOnce(Request) -> F) -> BoxFuture<Answer, Failure>
where
    F: Future<Output = Result<Answer, Failure>> + Send + 'static,
{
    let timeout = header(&request, deadline::HEADER);
    let Some(mut deadline) = timeout.and_then(|timeout| Deadline::new(timeout, Instant::now(), expiry)) else {
        return Box::pin(answer(request));
    };
    let answer = Box::pin(answer(request));
    Box::pin(async move { deadline.bound(answer).await? })
}

pub fn call(mut handler: impl Handler, request: Request, _: RequestLimit) -> BoxFuture<Answer, Failure> {
    handler.call(request)
}

pub fn refused(status: Status) -> Result<Answer, Failure> {
    Err(status)
}
