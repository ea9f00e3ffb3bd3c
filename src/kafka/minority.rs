//! Disconnects a client that keeps asking an isolated node for leaders.
//!
//! Clients send their lookups over the connections that they already have. If the only one leads to the minority side of a
//! network partition, they would be told that there is no leader until it heals. After a disconnect they try another node.

use super::connection::{End, Header};
use super::errors::{COORDINATOR_NOT_AVAILABLE, LEADER_NOT_AVAILABLE};
use super::messages::{FindCoordinatorResponse, MetadataResponse};
use super::Handlers;
use std::time::Duration;
use tokio::time::Instant;

/// How long after a connection's first failed lookup others are still answered, so that tools can show the node's view.
const GRACE: Duration = Duration::from_secs(1);

pub(super) trait Lookup {
    fn lacks_leader(&self) -> bool;
}

impl Lookup for MetadataResponse {
    fn lacks_leader(&self) -> bool {
        let of_partitions = self.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        self.topics.iter().map(|topic| topic.error_code).chain(of_partitions).any(|code| code == LEADER_NOT_AVAILABLE)
    }
}

impl Lookup for FindCoordinatorResponse {
    fn lacks_leader(&self) -> bool {
        let of_keys = self.coordinators.iter().map(|key| key.error_code);
        of_keys.chain([self.error_code]).any(|code| code == COORDINATOR_NOT_AVAILABLE)
    }
}

impl Handlers {
    /// Returns the response, or ends the connection if its client should ask another node.
    pub(super) fn unless_isolated<R: Lookup>(&self, header: &Header, response: R) -> Result<R, End> {
        let mut since = header.caller.leaderless_since.lock();
        if !self.service.may_be_isolated() {
            *since = None;
        } else if response.lacks_leader() && since.get_or_insert_with(Instant::now).elapsed() >= GRACE {
            return Err(End::Isolated);
        }
        Ok(response)
    }
}
