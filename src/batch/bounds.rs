//! The limits on a batch's contents that depend on the feature level, or on the thread that decompresses it.

use super::header::{BatchHeader, HEADER_LEN};
use super::records::read_record;
use super::validate::BatchError;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, SMALL_BYTES_MAX, UNPACKED_BYTES_MAX};

/// More than a record's own fields take beside its bytes, and a batch's.
const OVERHEAD_MAX: usize = 256;
const NARROW_KEY_BYTES_MAX: usize = 64 << 10;
const NARROW_HEADERS_MAX: usize = 1_000;

/// What a Kafka producer's batch may contain.
#[derive(Clone, Copy, Debug)]
pub struct ContentLimits {
    /// All records of a compressed batch.
    pub unpacked_bytes: usize,
    /// Each of them. It must fit into an uncompressed batch.
    pub record_bytes: usize,
    /// The records must pass [`check_narrow`].
    pub is_narrow: bool,
}

#[doc(hidden)]
impl ContentLimits {
    pub const NEWEST: ContentLimits = ContentLimits {
        unpacked_bytes: UNPACKED_BYTES_MAX,
        record_bytes: BATCH_BYTES_MAX - OVERHEAD_MAX,
        is_narrow: false,
    };
    pub const BELOW_LEVEL_4: ContentLimits =
        ContentLimits { unpacked_bytes: 16 << 20, record_bytes: BATCH_BYTES_DEFAULT - OVERHEAD_MAX, is_narrow: true };

    /// Lower limits, within which a check takes a few milliseconds and no topic setting matters.
    pub fn quick(self) -> ContentLimits {
        ContentLimits { unpacked_bytes: SMALL_BYTES_MAX, is_narrow: self.is_narrow, ..ContentLimits::BELOW_LEVEL_4 }
    }
}

/// Checks an uncompressed batch against the limits on keys and headers of releases before 0.4.0. Their readers would
/// silently skip the rest of a batch from a record that exceeds them.
pub fn check_narrow(batch: &[u8]) -> Result<(), BatchError> {
    let mut at = HEADER_LEN;
    for number in 0..BatchHeader::decode(batch).map_or(0, |header| header.summary().count) {
        let span = read_record(batch, &mut at, number)?;
        let (len, count) = (span.key.map_or(0, |key| key.len()), span.headers_count as usize);
        if len > NARROW_KEY_BYTES_MAX {
            return Err(BatchError::KeyTooLong { number, len, max: NARROW_KEY_BYTES_MAX });
        }
        if count > NARROW_HEADERS_MAX {
            return Err(BatchError::HeadersTooMany { number, count, max: NARROW_HEADERS_MAX });
        }
    }
    Ok(())
}
