//! Plain HTTP on the client port: metrics and health checks (`answers`), topics as streams (`records`), appends
//! (`append`), `keys` and `fences`, the web page and the manual (`files`, `overview`, `console`, `sign_on`), and the
//! schema registry (`schemas`). `origins` rejects cross-origin requests.
//!
//! This crate only translates for the service, the registry and [`Metrics`]. The simulator does not run it.

#[cfg(not(madsim))]
mod answers;
#[cfg(not(madsim))]
mod append;
#[cfg(not(madsim))]
mod body;
#[cfg(not(madsim))]
mod challenge;
#[cfg(not(madsim))]
mod console;
#[cfg(not(madsim))]
mod fences;
#[cfg(not(madsim))]
mod files;
#[cfg(not(madsim))]
mod keys;
#[cfg(not(madsim))]
mod origins;
#[cfg(not(madsim))]
mod overview;
#[cfg(not(madsim))]
mod query;
#[cfg(not(madsim))]
mod records;
#[cfg(not(madsim))]
mod schemas;
#[cfg(not(madsim))]
mod sign_on;
#[cfg(not(madsim))]
mod streams;
#[cfg(not(madsim))]
mod table;
#[cfg(all(test, not(madsim)))]
mod tests;

use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use balsa_common::metrics::Metrics;
use balsa_server::rpc::Entrance;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_secs(15);

/// Returns the manual's HTML page or image of a name; the empty name is the table of contents. The command line
/// supplies it, so that editing a page does not rebuild the server.
pub type Manual = fn(&str) -> Option<&'static [u8]>;

/// Answers HTTP from the moment the node has its address. Cheap to clone.
#[derive(Clone)]
pub struct Http(Arc<Shared>);

#[cfg_attr(madsim, allow(dead_code))]
struct Shared {
    metrics: Arc<Metrics>,
    started: TimestampMs,
    entrance: Entrance,
    stopping: AtomicBool,
    origins: Origins,
    manual: Option<Manual>,
    /// Counts the appends without an idempotency key, so that they take turns among the partitions.
    appends: AtomicU64,
    /// A stream of events says something so often: proxies close silent ones.
    heartbeat: Duration,
    /// One look at the cluster is taken at a time: many pages wait for each other, and appends don't wait for them.
    looking: tokio::sync::Mutex<()>,
    /// Held from the check of a preview until its change is done.
    confirming: tokio::sync::Mutex<()>,
}

/// Which pages may ask, and by which names.
#[cfg_attr(madsim, allow(dead_code))]
pub struct Origins {
    /// Beside the node's own.
    pages: Vec<String>,
    /// Addresses and origins whose hosts count beside IP addresses.
    names: Vec<String>,
    is_page_read_only: bool,
}

impl Origins {
    /// Of a node whose configuration has these origins, and these addresses or host names for clients.
    #[must_use]
    pub fn new(pages: Vec<String>, addresses: &[String]) -> Origins {
        Origins { names: [addresses, &pages].concat(), pages, is_page_read_only: false }
    }

    #[must_use]
    pub fn with_read_only_page(self, is_page_read_only: bool) -> Origins {
        Origins { is_page_read_only, ..self }
    }
}

impl Http {
    /// Of a node that starts now, and counts in `metrics`.
    #[must_use]
    pub fn new(entrance: Entrance, metrics: Arc<Metrics>, origins: Origins, manual: Option<Manual>) -> Http {
        let (started, (stopping, appends, looking, confirming)) = (Clock::default().now(), Default::default());
        Http(Arc::new(Shared {
            metrics,
            started,
            entrance,
            stopping,
            origins,
            manual,
            appends,
            heartbeat: HEARTBEAT,
            looking,
            confirming,
        }))
    }

    /// The node is about to stop.
    pub fn announce_stop(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
    }
}
