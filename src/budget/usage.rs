//! Reports on a resource: how much is in use, by whom, and whether it has run short.

use super::{Account, ClientName, Resource};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// A shortage is reported for this long after it has ended.
const REPORTED_FOR: Duration = Duration::from_secs(5);
const NAMED_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pressure {
    None,
    /// Clients get smaller responses, or wait briefly.
    Scarce,
    /// Clients wait for long, or are refused or closed.
    Exhausted,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Shortages {
    pub exhausted_at: Option<Instant>,
    pub closed_connections: u64,
}

impl Shortages {
    pub fn is_exhausted(&self) -> bool {
        self.exhausted_at.is_some_and(|at| at.elapsed() < REPORTED_FOR)
    }
}

pub struct ResourceUsage {
    pub resource: Resource,
    pub pressure: Pressure,
    pub holders: Vec<(Account, usize)>,
    /// Since the node has started.
    pub closed_connections: u64,
    /// Describes a shortage that has just ended.
    pub(super) earlier: Option<String>,
}

impl ResourceUsage {
    #[must_use]
    pub fn used(&self) -> usize {
        self.holders.iter().map(|(_, amount)| amount).sum()
    }
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(earlier) = &self.earlier {
            return f.write_str(earlier);
        }
        let text = |amount| self.resource.text(amount);
        write!(f, "{} ({} of {} in use)", self.resource.name, text(self.used()), text(self.resource.limit))?;
        let holders = self.holders.iter().map(|(account, amount)| (account.name(), *amount));
        largest_users(holders, text).map_or(Ok(()), |users| write!(f, "; largest users: {users}"))
    }
}

/// Sums the amounts of each client, and lists the largest.
pub fn largest_users(
    amounts: impl Iterator<Item = (ClientName, usize)>,
    text: impl Fn(usize) -> String,
) -> Option<String> {
    let mut sums = BTreeMap::<ClientName, usize>::new();
    amounts.for_each(|(name, amount)| *sums.entry(name.without_numbers()).or_default() += amount);
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, amount)| Reverse(*amount));
    let named = sums.iter().take(NAMED_MAX).map(|(name, amount)| format!("{name} ({})", text(*amount)));
    named.reduce(|list, next| format!("{list}, {next}"))
}
