//! Leases, which delete their keys unless they are renewed.
//!
//! The leader decides when a lease expires. It counts its own ticks since it applied the last renewal, then proposes an
//! expiry that names that renewal and its term. A renewal that reaches the log first wins, and a new leader gives every
//! lease its full TTL again. No lease therefore expires early, regardless of clocks. Log time is used only to estimate
//! the remaining TTL.

use super::store::Keys;
use super::version::Version;
use balsa_common::ids::{Term, TimestampMs};
use balsa_common::limits::KEYS_DELETED_MAX;
use balsa_common::results::KeysRejection;
use bytes::Bytes;

/// Under a quota, a command expires no further lease once it has deleted this many keys. The leader proposes the rest again.
const EXPIRED_KEYS_MAX: usize = if cfg!(madsim) { 4 } else { 5_000 };

/// One that was granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// Its full time.
    pub seconds: i64,
    /// The step at which it was granted or renewed last, see `state::stepped`.
    pub renewal: u64,
    /// The log's time there.
    pub renewed: TimestampMs,
}

/// How a lease stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseStanding {
    pub seconds: i64,
    pub left_ms: u64,
}

/// The lock or election that a key contends for. A contender has the key `NAME/LEASE`, with its lease id in hexadecimal.
#[must_use]
pub fn lock_name(key: &[u8], lease: i64) -> Option<&[u8]> {
    key.strip_suffix(format!("/{lease:x}").as_bytes()).filter(|_| lease != 0)
}

impl Keys {
    /// All leases, by id.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = (i64, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease))
    }

    #[must_use]
    pub fn lease(&self, id: i64) -> Option<&Lease> {
        self.leases.get(&id)
    }

    /// The leases that were granted or renewed after a step.
    pub fn renewed_after(&self, step: u64) -> impl Iterator<Item = (i64, &Lease)> {
        self.renewals.from(&(step + 1, i64::MIN)).filter_map(|((_, id), ())| Some((*id, self.leases.get(id)?)))
    }

    /// The keys that end with a lease, in order.
    pub fn keys_of(&self, id: i64) -> impl Iterator<Item = Bytes> + '_ {
        self.attached_to(id).map(Version::shared_key)
    }

    fn attached_to(&self, id: i64) -> impl ExactSizeIterator<Item = &Version> {
        let from = |id: i64| self.leased.from(&(id, Version::lowest()));
        let (attached, later) = (from(id), id.checked_add(1).map_or(0, |next| from(next).len()));
        let len = attached.len() - later;
        attached.take(len).map(|((_, version), ())| version)
    }

    /// Whether a lease takes no more keys. Its expiry cannot be refused, and deletes them all in one command.
    pub(super) fn is_lease_full(&self, id: i64) -> bool {
        id != 0 && self.leased.len() >= KEYS_DELETED_MAX && self.attached_to(id).len() >= KEYS_DELETED_MAX
    }

    /// What a lease has left at a moment of the log's time, about: the leader counts by itself.
    #[must_use]
    pub fn standing(&self, id: i64, now: TimestampMs) -> Option<LeaseStanding> {
        let lease = self.leases.get(&id)?;
        let (_, term_began) = self.term;
        let since = lease.renewed.max(term_began);
        let full_ms = (lease.seconds.max(0) as u64).saturating_mul(1_000);
        let left_ms = full_ms.saturating_sub(now.0.saturating_sub(since.0));
        Some(LeaseStanding { seconds: lease.seconds, left_ms })
    }

    pub(super) fn grant(&mut self, id: i64, seconds: i64, now: TimestampMs) -> Result<(), KeysRejection> {
        if self.leases.get(&id).is_some() {
            return Err(KeysRejection::LeaseExists);
        }
        self.set_lease(id, Lease { seconds, renewal: self.steps, renewed: now });
        Ok(())
    }

    /// Returns its full time, in seconds.
    pub(super) fn renew(&mut self, id: i64, now: TimestampMs) -> Result<i64, KeysRejection> {
        let lease = *self.leases.get(&id).ok_or(KeysRejection::LeaseNotFound)?;
        self.set_lease(id, Lease { renewal: self.steps, renewed: now, ..lease });
        Ok(lease.seconds)
    }

    pub(super) fn set_lease(&mut self, id: i64, lease: Lease) {
        if let Some(before) = self.leases.insert(id, lease) {
            self.renewals.remove(&(before.renewal, id));
        }
        self.renewals.insert((lease.renewal, id), ());
    }

    /// Ends a lease, and deletes its keys at one revision.
    pub(super) fn revoke(&mut self, id: i64) -> Result<(), KeysRejection> {
        let lease = self.leases.remove(&id).ok_or(KeysRejection::LeaseNotFound)?;
        self.renewals.remove(&(lease.renewal, id));
        for key in Vec::from_iter(self.attached_to(id).cloned()) {
            let Some(live) = self.newest(key.key()).filter(|newest| !newest.is_deletion()).cloned() else { continue };
            self.delete(live);
        }
        Ok(())
    }

    /// Ends those that were not renewed since their leader gave them up.
    pub(super) fn expire(&mut self, at: Term, term: Term, leases: &[(i64, u64)]) {
        if at != term {
            return;
        }
        let keys_before = self.len();
        for (id, renewal) in leases {
            if self.quota.is_some() && keys_before - self.len() >= EXPIRED_KEYS_MAX {
                break;
            }
            let is_same = self.leases.get(id).is_some_and(|lease| lease.renewal == *renewal);
            if !is_same {
                continue;
            }
            self.made = 0; // each at a revision of its own
            let _ = self.revoke(*id);
        }
    }
}
