//! What a node takes from its environment.

use balsa_common::clock::Clock;
use balsa_common::level::Level;
use balsa_common::limits::{
    IN_PLACE_BYTES_MIN, JOURNAL_UNSYNCED_BYTES_MAX, SEGMENT_INDEX_STRIDE_BYTES, TAIL_CACHE_BYTES,
};
use balsa_group::observe::Observer;
use balsa_listener::Manual;
use balsa_storage::disk::Disk;
use balsa_storage::journal::JournalOptions;
use balsa_storage::store::OpenStore;
use std::sync::Arc;

/// A node's environment: the parts that the simulator replaces.
pub struct World {
    pub disk: Arc<dyn Disk>,
    /// The way to the archive, should the cluster get one.
    pub stores: Option<OpenStore>,
    pub clock: Clock,
    /// The seed of all of the node's randomness.
    pub seed: [u8; 32],
    pub observer: Option<Observer>,
    pub sizes: Sizes,
    /// The highest feature level that this version supports.
    pub level: Level,
    /// The number of event loops among which the groups are divided; at least one. More help only if there are cores
    /// for them.
    pub loops: usize,
    /// What the node serves at `/manual/`.
    pub manual: Option<Manual>,
}

/// File and cache sizes that are not configurable. The simulator uses small values, so that a short run rolls journals,
/// seals segments and misses the caches.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub journal: JournalOptions,
    /// The limit on entry bytes that wait for the disk; above it, entries from peers are dropped. A quarter of it is
    /// written and reported at a time.
    pub unsynced_bytes_max: u64,
    /// Bytes of a segment between two entries of its sparse index.
    pub index_stride_bytes: u64,
    /// Bytes of a group's newest frames kept in memory for readers, and of its newest entries for followers.
    pub tail_cache_bytes: usize,
    /// The fewest bytes of a batch that is written in place.
    pub in_place_bytes_min: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            journal: JournalOptions::default(),
            unsynced_bytes_max: JOURNAL_UNSYNCED_BYTES_MAX,
            index_stride_bytes: SEGMENT_INDEX_STRIDE_BYTES,
            tail_cache_bytes: TAIL_CACHE_BYTES,
            in_place_bytes_min: IN_PLACE_BYTES_MIN,
        }
    }
}
