//! Finds lock holders that get in each other's way. The checks of histories and of scenarios share it.

use std::collections::BTreeMap;

/// A lock that somebody was given.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Held {
    pub client: u32,
    pub lock: u64,
    pub token: u64,
    pub invoked_us: u64,
    pub from_us: u64,
    /// The last moment at which its holder was sure of it.
    pub until_us: u64,
}

/// The first two holders of a lock that overlap in time, or whose tokens do not rise.
pub fn conflict(held: &[Held]) -> Option<(Held, Held)> {
    let mut in_order = held.to_vec();
    in_order.sort_by_key(|held| (held.lock, held.from_us));
    in_order.iter().enumerate().find_map(|(at, one)| {
        let mut others = in_order[at + 1..].iter().take_while(|other| other.lock == one.lock);
        let conflicts =
            |other: &&Held| other.from_us < one.until_us || other.invoked_us > one.from_us && other.token <= one.token;
        others.find(conflicts).map(|other| (*one, *other))
    })
}

/// Takes the lock and the token of each append, in the order of one log. Returns the index of each append that follows a
/// higher token of its lock, and the index of the first append with the highest one so far.
pub fn stale(appends: impl Iterator<Item = (u64, u64)>) -> Vec<(usize, usize)> {
    let mut highest: BTreeMap<u64, (u64, usize)> = BTreeMap::new();
    let mut stale = Vec::new();
    for (at, (lock, token)) in appends.enumerate() {
        let newest = highest.entry(lock).or_insert((token, at));
        if token > newest.0 {
            *newest = (token, at);
        }
        stale.extend((token < newest.0).then_some((at, newest.1)));
    }
    stale
}
