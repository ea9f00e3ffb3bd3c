//! Limits the work of one request, since nested transactions multiply the number of keys scanned.

use super::range::KeyRange;
use super::store::{Keys, VERSION_BYTES};
use balsa_common::limits::{KEYS_ANSWER_BYTES_MAX, KEYS_BYTES_MAX, KEYS_DELETED_MAX, KEYS_READ_BYTES_MAX};
use balsa_common::results::KeysRejection;
use balsa_common::wire::etcd::mvccpb::KeyValue;

/// All that fits without a quota can be scanned once.
const VISITS_MAX: usize = KEYS_BYTES_MAX / VERSION_BYTES + 1;
const _: () = assert!(VISITS_MAX <= KEYS_DELETED_MAX);

pub(super) struct Budget {
    visits: usize,
    bytes: usize,
    /// What each key of the response counts in addition to its own bytes.
    overhead_bytes: usize,
    /// All replicas must charge the same.
    is_replicated: bool,
    /// Keys that existed before the transaction, and that it may still delete.
    deletions: usize,
}

impl Budget {
    /// For what goes through the log. It blocks each replica, so it does not grow with the quota.
    pub fn of_command() -> Budget {
        Budget {
            visits: VISITS_MAX,
            bytes: KEYS_ANSWER_BYTES_MAX,
            overhead_bytes: VERSION_BYTES,
            is_replicated: true,
            deletions: KEYS_DELETED_MAX,
        }
    }

    /// For what one node answers alone.
    pub(crate) fn of_read(keys: &Keys) -> Budget {
        let overhead_bytes = keys.overhead_bytes();
        Budget {
            visits: 4 * VISITS_MAX.max(keys.live.len() + keys.deleted.len() + keys.changes.len()),
            bytes: keys.quota.map_or(2 * KEYS_BYTES_MAX, |_| {
                (2 * (keys.used_bytes() as usize).max(VISITS_MAX * overhead_bytes)).min(KEYS_READ_BYTES_MAX)
            }),
            overhead_bytes,
            is_replicated: false,
            ..Budget::of_command()
        }
    }

    /// Versions that are about to be gone through.
    pub fn visit(&mut self, versions: usize) -> Result<(), KeysRejection> {
        spend(&mut self.visits, versions)
    }

    /// A range that is about to be read at a past revision.
    pub(crate) fn visit_history(&mut self, keys: &Keys, range: &KeyRange, revision: i64) -> Result<(), KeysRejection> {
        // A page of a long list must not scan the whole range. Commands have to, because `deleted` depends on sweeps.
        let (since, deleted) = (keys.changes_from(revision + 1).len(), range.select(&keys.deleted).len());
        if !self.is_replicated && since < keys.count(range, None) {
            return self.visit(since + deleted);
        }
        let lowest = keys.quota.map_or(i64::MIN, |_| revision);
        for newest in keys.known_in(range) {
            for version in keys.older(newest) {
                self.visit(1)?;
                if version.mod_revision() <= lowest {
                    break;
                }
            }
        }
        Ok(())
    }

    /// A put does not use up deletions, even if the same transaction deletes its key again.
    pub fn put(&mut self) {
        self.deletions += 1;
    }

    /// Keys that are about to be deleted.
    pub fn delete(&mut self, keys: usize) -> Result<(), KeysRejection> {
        spend(&mut self.deletions, keys)
    }

    /// A key that is to be in the answer.
    pub fn answer(&mut self, key: &KeyValue) -> Result<(), KeysRejection> {
        spend(&mut self.bytes, self.overhead_bytes + key.key.len() + key.value.len())
    }
}

fn spend(left: &mut usize, amount: usize) -> Result<(), KeysRejection> {
    *left = left.checked_sub(amount).ok_or(KeysRejection::AnswerTooLarge)?;
    Ok(())
}
