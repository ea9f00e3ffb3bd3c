//! What nearly every crate needs: ids, limits, results, time, telemetry, wire messages and small data structures.
//!
//! It knows nothing of Raft groups, storage, protocols, permissions or TLS. A change here rebuilds all of Balsa, so code
//! that only a few crates need belongs elsewhere.

pub mod background;
pub mod backoff;
pub mod clock;
pub mod directories;
pub mod file_lock;
pub mod ids;
pub mod injected;
pub mod kept_bytes;
pub mod level;
pub mod limits;
pub mod memory_limit;
pub mod metrics;
#[cfg(planted)]
pub mod probe;
pub mod quotas;
pub mod random;
pub mod results;
pub mod shared_map;
pub mod telemetry;
pub mod usage;
pub mod watch;

pub use balsa_wire as wire;

#[cfg(all(test, not(madsim)))]
mod tests;
