//! Appends batches to partitions.
//!
//! - `append`: one batch, a fencing token or a trim; `stream`: pipelined batches; `records`: plain records.
//! - `produce`: batches from Kafka-style producers, and their ids; `sessions`: Balsa's own producers.
//! - `full_disk`: refuses a trim that would free no space.
//! - `idempotent`: batches with an id or conditions; `requests`: proposes them with what they need looked up; `pages`: the
//!   outcomes of older ones.
//! - `fences`: lists and removes them, and gives them to added partitions.
//!
//! [`Appends`] owns the unused producer ids and each partition's bytes in flight, and proposes to partitions and the
//! catalog. It calls these capabilities: `access`, `clients`, `indexes`, `memory`, `topics`.

mod append;
mod fences;
mod full_disk;
mod idempotent;
mod pages;
mod produce;
mod records;
mod requests;
mod sessions;
mod stream;

pub use append::{fence_of, Acknowledgement, AppendRequest};
pub use fences::Conditions;
pub use idempotent::PreparedBatch;
pub use records::{PlainRecord, SessionPosition};
pub use requests::{KeyAppend, KeyCondition};
pub use sessions::OpenedSession;
pub use stream::{BatchRange, ClientGone, NumberedAppend, NumberedOutcome};

use super::Service;
use crate::router::Router;

/// Appends to partitions.
#[derive(Clone, Copy)]
pub struct Appends<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a AppendsState,
}

#[derive(Default)]
pub(super) struct AppendsState {
    inherited_fences: fences::InheritedFences,
    page_filters: pages::PageFilters,
    producer_ids: produce::ProducerIds,
    produced: produce::InFlight,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn appends(&self) -> Appends<'_> {
        Appends { service: self, router: self.router(), state: &self.shared.appends }
    }
}
