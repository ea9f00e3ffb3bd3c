//! Keeps a client in its cluster. The servers that its user gave decide which cluster that is. An address that the client has
//! only learned may meanwhile belong to another cluster, so a request to it names the cluster, and a foreign node refuses.

use http::HeaderValue;
use parking_lot::Mutex;
use std::sync::Arc;

/// In a request, the cluster that the client expects, or [`ANY_CLUSTER`]. In the response to the latter, the node's cluster.
pub const CLUSTER_HEADER: &str = "balsa-cluster-id";
/// Asks a node for its cluster.
pub const ANY_CLUSTER: &str = "*";
/// The same, but the node refuses the request, before it asks for a login.
pub const NO_CLUSTER: &str = "-";

/// The cluster that a given server named last. It changes if a restored cluster takes over these addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownCluster(Arc<Mutex<Option<HeaderValue>>>);

impl KnownCluster {
    pub fn get(&self) -> Option<HeaderValue> {
        self.0.lock().clone()
    }

    pub fn set(&self, id: &HeaderValue) {
        let mut known = self.0.lock();
        if known.as_ref() != Some(id) {
            // A copy, because the header shares the connection's read buffer.
            *known = HeaderValue::from_bytes(id.as_bytes()).ok();
        }
    }
}
