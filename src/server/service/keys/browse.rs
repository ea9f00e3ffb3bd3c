//! Reads for browsing keys: many small ranges of one state, and the names of locks.

use super::{LocalKeys, ResponseSize};
use crate::service::ServiceError;
use balsa_access::{Names, Operation};
use balsa_state::keys::leases::lock_name;
use balsa_state::keys::{KeyRange, Keys, RangeRequest, RangeResponse};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys of the local replica at one moment. They may be stale.
pub struct KeysSnapshot {
    local: LocalKeys,
    keys: Arc<Keys>,
}

/// Collects the first names of locks and elections, in order.
pub struct LockNames {
    readable: Vec<Names>,
    names_max: usize,
    /// The number of contenders for each name.
    pub contenders: BTreeMap<Vec<u8>, usize>,
}

/// A result that shares its memory with the state, and of which the caller copies little.
struct Unencoded<T>(T);

impl<T> ResponseSize for Unencoded<T> {
    fn encoded_bytes(&self) -> usize {
        0
    }
}

impl LocalKeys {
    /// It does not authorize; the snapshot's reads do.
    pub async fn snapshot(&self) -> KeysSnapshot {
        KeysSnapshot { local: self.clone(), keys: self.recent().await }
    }
}

impl KeysSnapshot {
    /// Reads a range. The response has values and leases even with `keys_only`, and they count towards no limit.
    ///
    /// # Errors
    /// If the caller may not read all of the range, its revision can't be read, or other reads keep the memory.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, ServiceError> {
        // While permissions are off, `permit_keys` would count each step of a listing as a refusal.
        if !self.local.service.access().may_read_keys(Names::from_range(&request.key, &request.range_end)) {
            self.local.service.access().permit_keys(Operation::Read, &request.key, &request.range_end)?;
        }
        let keys = self.keys.clone();
        let visits = keys.read_cost(&request);
        let read = move || -> Result<Unencoded<RangeResponse>, ServiceError> {
            let revision = keys.readable(request.revision)?;
            let mut response = keys.range(&RangeRequest { keys_only: true, ..request })?;
            for entry in &mut response.kvs {
                let key = KeyRange::new(&entry.key, &Bytes::new());
                if let Some(version) = keys.at(&key, revision).next() {
                    *entry = version.to_wire();
                }
            }
            Ok(Unencoded(response))
        };
        Ok(self.local.scan(visits, read).await?.response.0)
    }

    /// Adds all keys that have a lease.
    ///
    /// # Errors
    /// If other reads keep the memory for too long.
    pub async fn find_locks(&self, mut names: LockNames) -> Result<LockNames, ServiceError> {
        let keys = self.keys.clone();
        let visits = if keys.leases().next().is_none() { 0 } else { keys.len() + keys.leases().len() };
        let read = move || -> Result<Unencoded<LockNames>, ServiceError> {
            for (lease, _) in keys.leases() {
                keys.keys_of(lease).for_each(|key| names.add(&key, lease));
            }
            Ok(Unencoded(names))
        };
        Ok(self.local.scan(visits, read).await?.response.0)
    }
}

impl LockNames {
    /// A lock counts only if all keys below its name are `readable`, because any of them could be the holder.
    #[must_use]
    pub fn new(readable: Vec<Names>, names_max: usize) -> LockNames {
        LockNames { readable, names_max, contenders: BTreeMap::new() }
    }

    /// Ignores a key that is not a contender's.
    pub fn add(&mut self, key: &[u8], lease: i64) {
        let Some(name) = lock_name(key, lease) else { return };
        if !Names::Prefix(Bytes::copy_from_slice(&key[..=name.len()])).is_covered_by(self.readable.iter()) {
            return;
        }
        *self.contenders.entry(name.to_vec()).or_default() += 1;
        if self.contenders.len() > self.names_max {
            self.contenders.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_locks_whose_keys_are_all_readable_are_named() {
        let mut names = LockNames::new(vec![Names::one("a/1f"), Names::Range("b".into(), None)], 2);
        for (key, lease) in [("a/1f", 0x1f), ("d/1f", 0x1f), ("c/1f", 0x1f), ("b/1f", 0x1f), ("b/2", 2), ("b/3", 4)] {
            names.add(key.as_bytes(), lease);
        }
        assert_eq!(names.contenders, BTreeMap::from([(b"b".to_vec(), 2), (b"c".to_vec(), 1)]));
    }
}
