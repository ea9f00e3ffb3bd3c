//! Decides which unknown schema ids to look up. Any key or value that begins with a zero byte seems to have one.
//!
//! A registry counts upwards, so an id near a known one is always looked up. Others share a small rate, and listings find them too.

use balsa_schema::SchemaName;
use balsa_state::catalog::SCHEMA_ID_GAP;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const NEAR: u32 = 100;
const AT_ONCE: usize = 16;
const FAR_INTERVAL: Duration = Duration::from_secs(1);
const MISSES_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct Lookups {
    /// When the source was asked in vain.
    misses: BTreeMap<SchemaName, Instant>,
    last_far_miss: Option<Instant>,
}

fn distance(name: SchemaName, known: &BTreeSet<SchemaName>) -> u32 {
    match (name, known.range(..name).next_back()) {
        // A promotion continues at a multiple of the gap.
        (SchemaName::Id(id), Some(SchemaName::Id(below))) => (id - below).min(id % SCHEMA_ID_GAP),
        (SchemaName::Id(id), _) => id % SCHEMA_ID_GAP,
        // Only a serializer writes the header that has a GUID.
        (SchemaName::Guid(_), _) => 0,
    }
}

impl Lookups {
    /// `used` is from records that existed at the time `written`.
    pub(crate) fn due(
        &self,
        used: &BTreeSet<SchemaName>,
        known: &BTreeSet<SchemaName>,
        written: Instant,
        now: Instant,
    ) -> Vec<SchemaName> {
        let takes_far = self.last_far_miss.is_none_or(|at| now - at >= FAR_INTERVAL);
        let mut due = Vec::from_iter(used.difference(known).copied());
        due.retain(|name| self.misses.get(name).is_none_or(|at| *at < written));
        due.retain(|name| takes_far || distance(*name, known) <= NEAR);
        due.sort_by_cached_key(|name| distance(*name, known));
        due.truncate(AT_ONCE);
        due
    }

    pub(crate) fn missed(&mut self, name: SchemaName, known: &BTreeSet<SchemaName>, lookup: std::ops::Range<Instant>) {
        if self.misses.len() == MISSES_MAX {
            self.misses.clear();
        }
        self.misses.insert(name, lookup.start);
        if distance(name, known) > NEAR {
            self.last_far_miss = Some(lookup.end);
        }
    }
}
