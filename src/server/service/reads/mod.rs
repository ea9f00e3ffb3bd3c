//! Reads committed batches from the local replica.
//!
//! - `read`: one partition, as a stream or once; `bookmarks` checks its history, and `unpacking` decompresses.
//! - `consume`: Kafka-style fetches of many partitions; `followers` routes them by zone.
//! - `offsets`: where a log starts and ends, and the offset for an append time.
//! - `epochs` and `timestamps`: offsets by leader epoch and by time.
//!
//! [`Reads`] owns no state, and proposes nothing. It calls these capabilities: `access`, `memory`, `nodes`, `quotas`,
//! `topics`, `verification`.

mod append_times;
mod bookmarks;
mod consume;
mod epochs;
mod followers;
mod offsets;
mod read;
mod timestamps;
mod unpacking;

pub use consume::{Found, Position, CONFIRMATIONS_AT_ONCE};
pub use followers::ReadRoutes;
pub use read::{ReadAnswer, ReadRequest};

pub(super) use consume::unpacked;
pub(super) use read::MOVES_MAX;

use super::Service;
use crate::router::Router;

/// Reads from partitions.
#[derive(Clone, Copy)]
pub struct Reads<'a> {
    service: &'a Service,
    router: &'a Router,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn reads(&self) -> Reads<'_> {
        Reads { service: self, router: self.router() }
    }
}
