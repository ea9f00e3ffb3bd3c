//! The size of the keys, and its limit.
//!
//! Until a quota is set, the rules of feature level 2 apply: the snapshot is limited to `KEYS_BYTES_MAX`. A quota limits
//! an estimate of the memory instead. Either way, history is compacted before a command is refused.

use super::store::{Keys, LEASE_BYTES, VERSION_BYTES};
use super::version::Version;
use balsa_common::limits::{KEYS_BYTES_MAX, KEYS_OVERHEAD_BYTES, KEYS_QUOTA_BYTES_MAX, KEYS_QUOTA_BYTES_MIN};
use balsa_common::results::KeysRejection;
use std::ops::{Add, Sub};

/// Everything that fits without a quota fits into this one. Leases are the smallest items, so their charge grows most.
const DEFAULT_BYTES_MIN: u64 = (KEYS_BYTES_MAX / LEASE_BYTES * KEYS_OVERHEAD_BYTES) as u64;

/// The size of a set of versions.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Size {
    pub versions: u64,
    /// Of their keys and values.
    pub bytes: u64,
}

impl Size {
    pub fn of(version: &Version) -> Size {
        Size { versions: 1, bytes: version.payload_bytes() as u64 }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { versions: self.versions + other.versions, bytes: self.bytes + other.bytes }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size { versions: self.versions - other.versions, bytes: self.bytes - other.bytes }
    }
}

impl Keys {
    /// In bytes; `None` until one is set.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        self.quota
    }

    /// The quota, or the fixed limit that applies without one.
    #[must_use]
    pub fn limit_bytes(&self) -> u64 {
        self.quota.unwrap_or(KEYS_BYTES_MAX as u64)
    }

    /// What keys, history and leases count against the limit.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.charge(self.kept_size())
    }

    /// The share of the current keys and the leases, which compaction cannot free.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.charge(self.live_size)
    }

    /// Of all retained versions.
    pub(super) fn kept_size(&self) -> Size {
        self.live_size + self.garbage.at + self.garbage.after - self.freed
    }

    /// What a version counts in addition to its key and value.
    pub(super) fn overhead_bytes(&self) -> usize {
        self.quota.map_or(VERSION_BYTES, |_| KEYS_OVERHEAD_BYTES)
    }

    /// What these versions and all leases take in a snapshot of version 1.
    pub(super) fn encoded_bytes(&self, size: Size) -> u64 {
        size.bytes + size.versions * VERSION_BYTES as u64 + (self.leases.len() * LEASE_BYTES) as u64
    }

    fn charge(&self, size: Size) -> u64 {
        match self.quota {
            Some(_) => size.bytes + (size.versions + self.leases.len() as u64) * KEYS_OVERHEAD_BYTES as u64,
            None => self.encoded_bytes(size),
        }
    }

    pub(super) fn set_quota(&mut self, bytes: u64, is_default: bool) {
        self.quota = match is_default {
            true => self.quota.or(Some(bytes.clamp(DEFAULT_BYTES_MIN, KEYS_QUOTA_BYTES_MAX))),
            false => Some(bytes.clamp(KEYS_QUOTA_BYTES_MIN, KEYS_QUOTA_BYTES_MAX)),
        };
    }

    /// Compacts the oldest history until the state is within its limit. After an error, the caller undoes the command.
    pub(super) fn make_room(&mut self) -> Result<(), KeysRejection> {
        while self.used_bytes() > self.limit_bytes() {
            let kept = self.revision - self.compacted;
            if kept == 0 || self.live_bytes() > self.limit_bytes() {
                return Err(KeysRejection::NoSpace);
            }
            self.auto_compact(self.compacted + (kept / 32).max(1))?;
        }
        Ok(())
    }
}
