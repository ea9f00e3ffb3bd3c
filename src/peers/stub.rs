//! Links that are closed, and stand where a test says so.

use super::Peers;
use crate::common::ids::NodeId;
use crate::common::level::Level;
use std::sync::atomic::Ordering;

impl Peers {
    /// The link to a known node counts as standing at this address, or as broken.
    pub fn set_link(&self, node: NodeId, address: Option<&str>) {
        let peer = self.shared.directory.find(node).expect("it is known");
        peer.level.store(Level::NEWEST.0, Ordering::Relaxed);
        peer.set_up(address.map(Into::into));
    }
}
