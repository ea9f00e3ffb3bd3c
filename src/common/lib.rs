//! Code shared by all of Balsa: ids, limits, results, time, wire messages and small data structures.
//!
//! It knows nothing of Raft groups, storage or protocols.

pub mod access;
pub mod background;
pub mod backoff;
pub mod clock;
pub mod dial;
pub mod directories;
pub mod file_lock;
#[cfg(all(feature = "https", not(madsim)))]
pub mod https;
pub mod ids;
pub mod injected;
#[cfg(not(madsim))]
pub mod isolation;
pub mod kept_bytes;
pub mod level;
pub mod limits;
pub mod memory_limit;
pub mod metrics;
#[cfg(not(madsim))]
pub mod moment;
#[cfg(planted)]
pub mod probe;
pub mod quotas;
pub mod random;
pub mod relay;
#[cfg(not(madsim))]
mod resolver;
pub mod results;
pub mod shared_map;
pub mod telemetry;
#[cfg(not(madsim))]
pub mod tls;
#[cfg(madsim)]
#[path = "tls/simulated.rs"]
pub mod tls;
#[cfg(not(madsim))]
pub mod units;
pub mod usage;
pub mod watch;

pub use balsa_wire as wire;

#[cfg(all(test, not(madsim)))]
mod tests;
