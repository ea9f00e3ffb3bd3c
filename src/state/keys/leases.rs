//! Leases, which delete their keys unless they are renewed.
//!
//! The leader decides when a lease expires. It counts its own ticks since it applied the last renewal, then proposes an
//! expiry that names that renewal and its term. A renewal that reaches the log first wins, and a new leader gives every
//! lease its full TTL again. No lease therefore expires early, regardless of clocks. Log time is used only to estimate
//! the remaining TTL.

use super::store::{Keys, LEASE_BYTES};
use crate::common::ids::{Term, TimestampMs};
use crate::common::results::KeysRejection;
use bytes::Bytes;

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

impl Keys {
    /// All leases, by id.
    pub fn leases(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease))
    }

    #[must_use]
    pub fn lease(&self, id: i64) -> Option<&Lease> {
        self.leases.get(&id)
    }

    /// The keys that end with a lease, in order.
    pub fn keys_of(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        let from = self.leased.from(&(id, Bytes::new()));
        from.take_while(move |((lease, _), ())| *lease == id).map(|((_, key), ())| key)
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
        self.bytes += LEASE_BYTES;
        self.leases.insert(id, Lease { seconds, renewal: self.steps, renewed: now });
        Ok(())
    }

    /// Returns its full time, in seconds.
    pub(super) fn renew(&mut self, id: i64, now: TimestampMs) -> Result<i64, KeysRejection> {
        let lease = *self.leases.get(&id).ok_or(KeysRejection::LeaseNotFound)?;
        self.leases.insert(id, Lease { renewal: self.steps, renewed: now, ..lease });
        Ok(lease.seconds)
    }

    /// Ends a lease, and deletes its keys at one revision.
    pub(super) fn revoke(&mut self, id: i64) -> Result<(), KeysRejection> {
        self.leases.remove(&id).ok_or(KeysRejection::LeaseNotFound)?;
        self.bytes -= LEASE_BYTES;
        let keys: Vec<Bytes> = self.keys_of(id).cloned().collect();
        keys.iter().for_each(|key| self.delete(key));
        Ok(())
    }

    /// Ends those that were not renewed since their leader gave them up.
    pub(super) fn expire(&mut self, at: Term, term: Term, leases: &[(i64, u64)]) {
        if at != term {
            return;
        }
        for (id, renewal) in leases {
            let is_same = self.leases.get(id).is_some_and(|lease| lease.renewal == *renewal);
            if !is_same {
                continue;
            }
            self.made = 0; // each at a revision of its own
            let _ = self.revoke(*id);
        }
    }
}
