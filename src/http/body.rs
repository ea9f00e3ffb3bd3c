//! Receives a request's body, within limits of size, time and the node's memory.

use axum::body::{Body, HttpBody};
use balsa_budget::{Awaited, Reservation};
use balsa_registry::{Code, RegistryError};
use balsa_server::service::{Service, Traffic};
use futures::StreamExt;
use http_body_util::BodyDataStream;
use std::time::Duration;

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(3);

/// A body that counts against the node's memory budget until it is dropped.
#[derive(Default)]
pub(super) struct ReservedBody {
    pub bytes: Vec<u8>,
    pub reservation: Option<Reservation>,
}

/// Its errors are the registry's, which have an HTTP status.
pub(super) async fn receive(
    service: &Service,
    traffic: Traffic,
    body: &mut Body,
    bytes_max: usize,
) -> Result<ReservedBody, RegistryError> {
    let received = tokio::time::timeout(BODY_TIMEOUT, receive_chunks(service, traffic, body, bytes_max)).await;
    received.map_err(|_| Code::RequestTimeout.because("the body did not arrive in time"))?
}

/// Reserves memory as data arrives, so that a slow client holds little.
async fn receive_chunks(
    service: &Service,
    traffic: Traffic,
    body: &mut Body,
    bytes_max: usize,
) -> Result<ReservedBody, RegistryError> {
    let too_large = || Code::TooLarge.because(format!("the body exceeds the limit of {bytes_max} bytes"));
    if HttpBody::size_hint(body).lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let (mut chunks, mut received) = (BodyDataStream::new(body), ReservedBody::default());
    loop {
        let wait = service.account().await_client(Awaited::Request);
        let Some(chunk) = chunks.next().await else { break };
        drop(wait);
        let chunk = chunk.map_err(|error| Code::BadRequest.because(format!("cannot read the body: {error}")))?;
        let needed = received.bytes.len() + chunk.len();
        if needed > bytes_max {
            return Err(too_large());
        }
        if needed > received.reservation.as_ref().map_or(0, Reservation::amount) {
            received.reservation = None; // a request that waits must hold nothing
            received.reservation = Some(service.memory().room_for(traffic, needed.next_power_of_two()).await?);
        }
        received.bytes.extend_from_slice(&chunk);
    }
    Ok(received)
}

/// Reads the rest of a refused body for a moment. Many clients see the response only if they can finish sending.
pub(super) fn discard(body: Body) {
    let chunks = body.into_data_stream().all(|chunk| std::future::ready(chunk.is_ok()));
    tokio::spawn(tokio::time::timeout(DISCARD_TIMEOUT, chunks));
}
