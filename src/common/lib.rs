//! Code shared by all of Balsa: ids, limits, results, time, wire messages and small data structures.
//!
//! It knows nothing of Raft groups, storage or protocols.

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
