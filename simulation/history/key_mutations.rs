//! Mutations that invalidate histories of keys, leases and locks; see `mutations`.

use super::{Held, History, KeyOperation, LeaseTold};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::Rng;

/// Two changes of one key that are certain, the first over before the second began, and what was told after both.
fn overwritten(history: &History, rng: &mut StdRng) -> Option<(KeyOperation, usize)> {
    let keys = &history.keys;
    let certain = |one: &&KeyOperation| one.happened && one.after.is_some_and(|after| after > 0);
    let mut later: Vec<usize> = (0..keys.len()).filter(|at| keys[*at].happened && keys[*at].before.is_some()).collect();
    later.shuffle(rng);
    later.into_iter().find_map(|at| {
        let now = &keys[at];
        let here = || keys.iter().filter(|one| one.key == now.key).filter(certain);
        let last = here().filter(|one| one.returned_us < now.invoked_us).max_by_key(|one| one.invoked_us)?;
        let first = here().filter(|one| one.returned_us < last.invoked_us).max_by_key(|one| one.returned_us)?;
        Some((first.clone(), at))
    })
}

pub fn overwritten_is_read(history: &mut History, rng: &mut StdRng) -> bool {
    let Some((first, at)) = overwritten(history, rng) else { return false };
    history.keys[at].before = first.after;
    true
}

/// Two exchange the same value for another.
pub fn exchanged_twice(history: &mut History, rng: &mut StdRng) -> bool {
    let exchanges =
        |one: &&KeyOperation| one.happened && one.after.is_some() && one.before.is_some_and(|held| held > 0);
    let exchanges: Vec<&KeyOperation> = history.keys.iter().filter(exchanges).collect();
    let Some(one) = exchanges.choose(rng) else { return false };
    let twice = KeyOperation { after: Some(u64::MAX), revision: 0, ..(*one).clone() };
    history.keys.push(twice);
    true
}

pub fn revision_goes_back(history: &mut History, rng: &mut StdRng) -> bool {
    let Some((_, at)) = overwritten(history, rng) else { return false };
    history.keys[at].revision = 1;
    true
}

pub fn lease_ends_early(history: &mut History, rng: &mut StdRng) -> bool {
    let alive: Vec<LeaseTold> = history.leases.iter().copied().filter(|told| told.left_us > Some(1)).collect();
    let Some(told) = alive.choose(rng) else { return false };
    let at_us = told.at_us + rng.gen_range(0..told.left_us.unwrap_or_default());
    history.leases.push(LeaseTold { at_us, left_us: None, ..*told });
    true
}

pub fn two_hold_a_lock(history: &mut History, rng: &mut StdRng) -> bool {
    let held: Vec<Held> = history.held.iter().copied().filter(|held| held.from_us + 1 < held.until_us).collect();
    let Some(held) = held.choose(rng) else { return false };
    let from_us = rng.gen_range(held.from_us + 1..held.until_us);
    history.held.push(Held { client: held.client + 1, token: held.token + 1, from_us, ..*held });
    true
}
