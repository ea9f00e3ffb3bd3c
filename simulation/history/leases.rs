//! The rules for leases and locks: a client keeps them for the entire time that was granted.

use super::check::broken;
use super::placed::seconds;
use super::{Broken, Held, LeaseTold};
use crate::{holders, rule};
use std::collections::BTreeMap;

pub(super) fn check(leases: &[LeaseTold], held: &[Held]) -> Result<(), Broken> {
    kept(leases)?;
    exclusive(held)
}

/// Nobody is told that a lease is gone before its time is over, counted from when a renewal was asked for.
fn kept(leases: &[LeaseTold]) -> Result<(), Broken> {
    let mut until: BTreeMap<u64, u64> = BTreeMap::new();
    for told in leases {
        if let Some(left_us) = told.left_us {
            let until = until.entry(told.lease).or_default();
            *until = (*until).max(told.at_us + left_us);
        }
    }
    for gone in leases.iter().filter(|told| told.left_us.is_none()) {
        if let Some(until_us) = until.get(&gone.lease).filter(|until_us| **until_us > gone.at_us) {
            let what = format!(
                "client {} was told at {} that lease {:x} is gone; it was renewed until {}",
                gone.client,
                seconds(gone.at_us),
                gone.lease,
                seconds(*until_us)
            );
            return broken(rule::LEASE_KEPT, what);
        }
    }
    Ok(())
}

/// While one holds a lock for certain, nobody else is given it; and tokens rise from one holder to the next.
fn exclusive(held: &[Held]) -> Result<(), Broken> {
    let Some((one, other)) = holders::conflict(held) else { return Ok(()) };
    let what = format!(
        "client {} was given lock {} at {} with token {}; client {} had token {} from {} to {}",
        other.client,
        other.lock,
        seconds(other.from_us),
        other.token,
        one.client,
        one.token,
        seconds(one.from_us),
        seconds(one.until_us)
    );
    broken(rule::LOCK_EXCLUSIVE, what)
}
