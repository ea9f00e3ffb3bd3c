//! Applies client quotas to Produce and Fetch (KIP-219).
//!
//! Kafka stops reading a throttled connection. Here only the next Produce stays unread, on whichever connection it arrives.
//! Other requests therefore get through, and a client gains nothing by reconnecting or by ignoring `throttle_time_ms`.

use super::connection::{read_whole, Caller, Header, BODY_TIMEOUT};
use super::messages::{FetchRequest, FetchResponse};
use super::{apis, Handlers};
use balsa_server::service::{Reservation, Service};
use balsa_state::catalog::QuotaKind;
use bytes::Bytes;
use std::io;
use tokio::io::AsyncRead;
use tokio::time::timeout;

/// The API key, the version, the correlation id, and the length of the client id.
const FIXED_HEADER_BYTES: usize = 10;
/// A consumer sends nothing on its connection for this long. An early Fetch is cheap, and notices a raised quota.
const FETCH_THROTTLE_MS_MAX: i32 = 500;

impl Caller {
    fn service_with_quotas(&self) -> Option<&Service> {
        self.charged.get().filter(|service| service.quotas().enforces_quotas())
    }

    /// If the next request is a Produce, waits for its quota. Returns the bytes that were read to find that out.
    pub(super) async fn throttle_produce<S: AsyncRead + Unpin>(
        &self,
        incoming: &mut S,
        len: usize,
    ) -> io::Result<Vec<u8>> {
        let Some(service) = self.service_with_quotas().filter(|_| len >= FIXED_HEADER_BYTES) else {
            return Ok(Vec::new());
        };
        let mut head = timeout(BODY_TIMEOUT, read_whole(incoming, FIXED_HEADER_BYTES)).await??.to_vec();
        if head.starts_with(&apis::PRODUCE.to_be_bytes()) {
            let id_len = (i16::from_be_bytes([head[8], head[9]]).max(0) as usize).min(len - FIXED_HEADER_BYTES);
            let id = timeout(BODY_TIMEOUT, read_whole(incoming, id_len)).await??;
            head.extend_from_slice(&id);
            let service = service.clone().metered(std::str::from_utf8(&id).ok());
            service.quotas().await_quota(QuotaKind::Produce, len).await;
        }
        Ok(head)
    }
}

impl Header {
    /// `None` if the request was forwarded, or the cluster has no quotas.
    pub(super) fn metered(&self) -> Option<Service> {
        Some(self.caller.service_with_quotas()?.clone().metered(Some(self.client.as_str())))
    }

    pub(super) fn throttle_time_ms(&self, kind: QuotaKind) -> i32 {
        self.metered()
            .map_or(0, |service| i32::try_from(service.quotas().quota_delay(kind).as_millis()).unwrap_or(i32::MAX))
    }

    /// Waits briefly for the consume quota. Returns the size of the response, or `None` if it must have no records.
    pub(super) async fn allowed_bytes(&self, max_bytes: i32) -> Option<i32> {
        let Some(service) = self.metered() else { return Some(max_bytes) };
        service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await.ok()?;
        Some(service.quotas().limit_to_quota(max_bytes.max(0) as usize) as i32)
    }
}

impl Handlers {
    pub(super) async fn fetch_within_quota(
        &self,
        header: &Header,
        request: FetchRequest,
    ) -> (FetchResponse, Vec<Reservation>) {
        let Some(max_bytes) = header.allowed_bytes(request.max_bytes).await else {
            // Clients accept a response without partitions only if it has a throttle time.
            let throttle_time_ms = header.throttle_time_ms(QuotaKind::Consume).clamp(1, FETCH_THROTTLE_MS_MAX);
            return (FetchResponse { throttle_time_ms, ..FetchResponse::default() }, Vec::new());
        };
        let (mut response, rooms) = self.fetch(header, FetchRequest { max_bytes, ..request }).await;
        if let Some(service) = header.metered() {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            service.quotas().charge_consumed(partitions.flat_map(|partition| &partition.records.0).map(Bytes::len));
            response.throttle_time_ms = header.throttle_time_ms(QuotaKind::Consume).min(FETCH_THROTTLE_MS_MAX);
        }
        (response, rooms)
    }
}
