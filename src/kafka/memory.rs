//! Counts the memory that a request takes while it is handled, which can be thousands of times its size.
//!
//! A request counts an estimate for each element of its lists. If an element's answer grows with the cluster's state, the handler
//! also counts each answer as it adds it. A Produce counts only its refusals, because batches have their own budget.
//!
//! The count is reserved until the response is encoded. The request has memory by then, and so must
//! not wait for more. If there is none, its connection closes: Kafka has no error for this, and its clients retry.

use super::codec::{memory_of, Field};
use super::connection::{End, Header};
use super::Handlers;
use balsa_budget::{Reservation, SMALL_CLAIM_BYTES};
use balsa_server::service::ServiceError;
use bytes::Bytes;

/// Enough to describe the configuration of all topics of the largest cluster, with synonyms.
const REQUEST_MEMORY_BYTES_MAX: usize = 128 << 20;

/// The memory of one request.
#[derive(Default)]
pub(super) struct RequestMemory {
    bytes: usize,
    reserved_bytes: usize,
    reservations: Vec<Reservation>,
}

impl Handlers {
    /// Decodes a request, and counts its elements.
    pub(super) fn decode<T: Field>(&self, header: &Header, body: Bytes) -> Result<T, End> {
        let (request, element_bytes) = header.measured_body(body)?;
        self.count_memory(header, element_bytes).map(|()| request)
    }

    /// Counts a part of the response, and returns it.
    pub(super) fn counted<T: Field>(&self, header: &Header, answer: T) -> Result<T, End> {
        self.count_memory(header, memory_of(&answer)).map(|()| answer)
    }

    pub(super) fn count_memory(&self, header: &Header, bytes: usize) -> Result<(), End> {
        let mut memory = header.memory.lock();
        memory.bytes += bytes;
        if memory.bytes > REQUEST_MEMORY_BYTES_MAX {
            return Err(End::TooLarge { request: header.request_name(), bytes_max: REQUEST_MEMORY_BYTES_MAX });
        }
        if memory.bytes > memory.reserved_bytes.max(SMALL_CLAIM_BYTES) {
            // The claims grow with the request, so that a large one cannot use up the reserve for small ones.
            let more = (memory.bytes - memory.reserved_bytes).max(memory.reserved_bytes / 4);
            let taken = self.service.budgets().kafka_requests.take_now(self.service.account(), more);
            memory.reservations.push(taken.map_err(ServiceError::from)?);
            memory.reserved_bytes += more;
        }
        Ok(())
    }
}
