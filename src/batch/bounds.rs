//! The limits on the contents of a compressed batch, which depend on the thread that decompresses it.

use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, SMALL_BYTES_MAX, UNPACKED_BYTES_MAX};

/// More than a record's own fields take beside its bytes, and a batch's.
const OVERHEAD_MAX: usize = 256;

/// What a Kafka producer's batch may contain.
#[derive(Clone, Copy, Debug)]
pub struct ContentLimits {
    /// All records of a compressed batch.
    pub unpacked_bytes: usize,
    /// Each of them. It must fit into an uncompressed batch.
    pub record_bytes: usize,
}

impl ContentLimits {
    /// The most that any topic accepts.
    pub const MAX: ContentLimits =
        ContentLimits { unpacked_bytes: UNPACKED_BYTES_MAX, record_bytes: BATCH_BYTES_MAX - OVERHEAD_MAX };

    /// Lower limits, within which a check takes a few milliseconds and no topic setting matters.
    pub const QUICK: ContentLimits =
        ContentLimits { unpacked_bytes: SMALL_BYTES_MAX, record_bytes: BATCH_BYTES_DEFAULT - OVERHEAD_MAX };
}
