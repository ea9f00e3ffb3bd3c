//! Applies client quotas to Produce and Fetch (KIP-219).
//!
//! As in Kafka, a Produce is answered at once, and its response says how long the connection is muted. Here only the next
//! Produce waits for that time, so other requests get through. `patience` limits that wait.

use super::connection::{Caller, Header};
use super::messages::{FetchRequest, FetchResponse};
use super::Handlers;
use balsa_budget::Reservation;
use balsa_server::service::Service;
use balsa_state::catalog::QuotaKind;
use bytes::Bytes;
use std::time::Duration;

/// A consumer sends nothing on its connection for this long. An early Fetch is cheap, and notices a raised quota.
const FETCH_THROTTLE_MS_MAX: i32 = 500;

fn to_ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

impl Caller {
    fn service_with_quotas(&self) -> Option<&Service> {
        self.charged.get().filter(|service| service.quotas().enforces_quotas())
    }
}

impl Header {
    /// `None` if the request was forwarded, or the cluster has no quotas.
    pub(super) fn metered(&self) -> Option<Service> {
        Some(
            self.caller
                .service_with_quotas()?
                .clone()
                .metered_with(Some(self.client.as_str()), self.caller.reads.clone()),
        )
    }

    pub(super) fn produce_throttle_ms(&self) -> i32 {
        self.metered().map_or(0, |service| to_ms(service.quotas().share_delay(&self.caller.share)))
    }

    fn fetch_throttle_ms(&self) -> i32 {
        self.metered().map_or(0, |service| to_ms(service.quotas().read_delay()).min(FETCH_THROTTLE_MS_MAX))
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
            let throttle_time_ms = header.fetch_throttle_ms().max(1);
            return (FetchResponse { throttle_time_ms, ..FetchResponse::default() }, Vec::new());
        };
        let (mut response, rooms) = self.fetch(header, FetchRequest { max_bytes, ..request }).await;
        if let Some(service) = header.metered() {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            service.quotas().charge_consumed(partitions.flat_map(|partition| &partition.records.0).map(Bytes::len));
            response.throttle_time_ms = header.fetch_throttle_ms();
        }
        (response, rooms)
    }
}
