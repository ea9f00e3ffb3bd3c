//! The rules for keys: responses must be consistent with a single copy of each key, on which each operation takes
//! effect atomically between its invocation and its return.
//!
//! The search follows Wing and Gong (*Testing and verifying concurrent objects*, 1993), with Lowe's memoization
//! (*Testing for linearizability*, 2017). It checks one key at a time, because a history is linearizable if each
//! object's is. An operation with an unknown outcome may take effect at any time after it was sent, or never.

use super::check::broken;
use super::placed::seconds;
use super::{Broken, KeyOperation};
use crate::rule;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(operations: &[KeyOperation]) -> Result<(), Broken> {
    revisions(operations)?;
    let mut by_key: BTreeMap<u64, Vec<&KeyOperation>> = BTreeMap::new();
    for operation in operations {
        by_key.entry(operation.key).or_default().push(operation);
    }
    by_key.into_iter().try_for_each(|(key, operations)| linearizable(key, operations))
}

/// What begins after an answer came is told no lower revision, and a change a higher one.
fn revisions(operations: &[KeyOperation]) -> Result<(), Broken> {
    let mut ended: Vec<&KeyOperation> = operations.iter().filter(|one| one.revision > 0).collect();
    let mut begun = ended.clone();
    ended.sort_by_key(|one| one.returned_us);
    begun.sort_by_key(|one| one.invoked_us);
    let mut ended = ended.into_iter().peekable();
    let mut floor: Option<&KeyOperation> = None;
    for now in begun {
        while let Some(next) = ended.next_if(|next| next.returned_us < now.invoked_us) {
            floor = floor.filter(|floor| floor.revision >= next.revision).or(Some(next));
        }
        let Some(floor) = floor else { continue };
        if now.revision < floor.revision + u64::from(now.after.is_some()) {
            let what = format!("{now}; {floor}");
            return broken(rule::KEY_REVISIONS, what);
        }
    }
    Ok(())
}

/// Which operations have taken effect, one bit each.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Done(Vec<u64>);

impl Done {
    fn has(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    fn flip(&mut self, at: usize) {
        self.0[at / 64] ^= 1 << (at % 64);
    }
}

fn linearizable(key: u64, mut operations: Vec<&KeyOperation>) -> Result<(), Broken> {
    // What may have happened and was seen by nobody explains nothing that anybody was told.
    let seen: BTreeSet<u64> = operations.iter().filter_map(|one| one.before).collect();
    operations.retain(|one| one.happened || one.after.is_some_and(|after| seen.contains(&after)));
    operations.sort_by_key(|one| one.invoked_us);
    let certain = operations.iter().filter(|one| one.happened).count();
    let mut done = Done(vec![0; operations.len() / 64 + 1]);
    let mut tried: BTreeSet<(Done, u64)> = BTreeSet::new();
    // Each with what the key held before it.
    let mut path: Vec<(usize, u64)> = Vec::new();
    let (mut placed, mut value, mut from) = (0, 0, 0);
    let mut deepest: (usize, Option<&KeyOperation>) = (0, None);
    while placed < certain {
        if let Some(at) = next(&operations, &done, value, from) {
            let after = operations[at].after.unwrap_or(value);
            done.flip(at);
            if tried.insert((done.clone(), after)) {
                path.push((at, value));
                placed += usize::from(operations[at].happened);
                (value, from) = (after, 0);
            } else {
                done.flip(at);
                from = at + 1;
            }
            continue;
        }
        if placed >= deepest.0 {
            let left = operations.iter().enumerate().filter(|(at, one)| one.happened && !done.has(*at));
            deepest = (placed, left.map(|(_, one)| *one).min_by_key(|one| one.returned_us));
        }
        let Some((at, before)) = path.pop() else {
            let stuck = deepest.1.map_or_else(String::new, |one| one.to_string());
            let what =
                format!("key {key}: no order explains all that was told; the best one ends before this: {stuck}");
            return broken(rule::KEYS_LINEARIZABLE, what);
        };
        done.flip(at);
        placed -= usize::from(operations[at].happened);
        (value, from) = (before, at + 1);
    }
    Ok(())
}

/// The first operation from `from` on that can come next: nothing else had returned before it was invoked, and the key
/// holds what its client was told.
fn next(operations: &[&KeyOperation], done: &Done, value: u64, from: usize) -> Option<usize> {
    let mut first_return_us = u64::MAX;
    for (at, operation) in operations.iter().enumerate().filter(|(at, _)| !done.has(*at)) {
        if operation.invoked_us > first_return_us {
            return None;
        }
        let fits = operation.before.is_none_or(|before| before == value);
        if at >= from && fits && (operation.happened || operation.after != Some(value)) {
            return Some(at);
        }
        if operation.happened {
            first_return_us = first_return_us.min(operation.returned_us);
        }
    }
    None
}

impl std::fmt::Display for KeyOperation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let KeyOperation { client, key, before, after, revision, .. } = self;
        let (from, to) = (seconds(self.invoked_us), seconds(self.returned_us));
        write!(f, "client {client}, {from} to {to}, found {before:?} in key {key}, left {after:?}, revision {revision}")
    }
}
