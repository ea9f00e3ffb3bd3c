//! Limits the work of one request, since nested transactions multiply the number of keys scanned.

use super::store::VERSION_BYTES;
use crate::common::limits::{KEYS_ANSWER_BYTES_MAX, KEYS_BYTES_MAX};
use crate::common::results::KeysRejection;
use crate::common::wire::etcd::mvccpb::KeyValue;

/// All that is kept can be gone through once.
const VISITS_MAX: usize = KEYS_BYTES_MAX / VERSION_BYTES + 1;

pub(super) struct Budget {
    visits: usize,
    bytes: usize,
}

impl Budget {
    /// For what goes through the log: each replica pays it.
    pub fn of_command() -> Budget {
        Budget { visits: VISITS_MAX, bytes: KEYS_ANSWER_BYTES_MAX }
    }

    /// For what one node answers alone. Everything can be asked for at once.
    pub fn of_read() -> Budget {
        Budget { visits: 4 * VISITS_MAX, bytes: 2 * KEYS_BYTES_MAX }
    }

    /// Versions that are about to be gone through.
    pub fn visit(&mut self, versions: usize) -> Result<(), KeysRejection> {
        self.visits = self.visits.checked_sub(versions).ok_or(KeysRejection::AnswerTooLarge)?;
        Ok(())
    }

    /// A key that is to be in the answer.
    pub fn answer(&mut self, key: &KeyValue) -> Result<(), KeysRejection> {
        let bytes = VERSION_BYTES + key.key.len() + key.value.len();
        self.bytes = self.bytes.checked_sub(bytes).ok_or(KeysRejection::AnswerTooLarge)?;
        Ok(())
    }
}
