//! Generates valid histories of keys, leases and locks from a model in which each operation takes effect atomically.

use super::{Held, History, KeyOperation, LeaseTold};
use rand::rngs::StdRng;
use rand::Rng;
use std::collections::BTreeMap;

const KEYS: u64 = 2;
const CLIENTS: u32 = 4;
const OPERATIONS_PER_CLIENT: u32 = 40;

/// What an operation does when its moment comes.
#[derive(Clone, Copy)]
enum Does {
    Reads,
    Puts,
    Deletes,
    /// Puts if the key holds what it held a while ago, and reads if not.
    Exchanges,
}

/// Adds what several clients do with a few keys, a lease and a lock each.
pub fn add(rng: &mut StdRng, history: &mut History) {
    let mut due: BTreeMap<(u64, u64), (KeyOperation, Does, bool)> = BTreeMap::new();
    for client in 1..=CLIENTS {
        let mut now_us = 0;
        for _ in 0..OPERATIONS_PER_CLIENT {
            let invoked_us = now_us + rng.gen_range(1..20_000);
            let mut effect_us = invoked_us + rng.gen_range(1..30_000);
            let returned_us = effect_us + rng.gen_range(1..30_000);
            now_us = returned_us;
            let does = [Does::Reads, Does::Puts, Does::Deletes, Does::Exchanges][rng.gen_range(0..4)];
            let happened = matches!(does, Does::Reads) || rng.gen_bool(0.85);
            let takes_effect = happened || rng.gen_bool(0.5);
            effect_us += if happened { 0 } else { rng.gen_range(0..500_000) };
            let key = rng.gen_range(0..KEYS);
            let operation =
                KeyOperation { client, key, invoked_us, returned_us, before: None, after: None, revision: 0, happened };
            due.insert((effect_us, due.len() as u64), (operation, does, takes_effect));
        }
    }
    let mut values: BTreeMap<u64, Vec<u64>> = (0..KEYS).map(|key| (key, vec![0])).collect();
    let mut revision = 1;
    for (number, (operation, does, takes_effect)) in (1..).zip(due.into_values()) {
        let held = values.entry(operation.key).or_default();
        let before = held.last().copied().unwrap_or_default();
        let expected = held[held.len() - rng.gen_range(1..=held.len().min(2))];
        let after = match does {
            Does::Reads => None,
            Does::Puts => Some(number),
            Does::Deletes => Some(0),
            Does::Exchanges => (expected == before || !operation.happened).then_some(number),
        };
        let changes = takes_effect && after.is_some() && (!matches!(does, Does::Exchanges) || expected == before);
        if changes {
            revision += 1;
            held.extend(after);
        }
        let told = match (operation.happened, does) {
            (true, _) => Some(before),
            (false, Does::Exchanges) => Some(expected),
            (false, _) => None,
        };
        // A deletion of nothing is a look.
        let after = after.filter(|after| !operation.happened || *after != before);
        let revision = if operation.happened { revision } else { 0 };
        history.keys.push(KeyOperation { before: told, after, revision, ..operation });
    }
    leases(rng, history);
    locks(rng, history);
}

/// Each client renews a lease for a while, and is told some time after its end that it is gone.
fn leases(rng: &mut StdRng, history: &mut History) {
    for client in 1..=CLIENTS {
        let (lease, left_us) = (u64::from(client), 2_000_000);
        let mut at_us = rng.gen_range(0..1_000_000);
        for _ in 0..rng.gen_range(1..6) {
            history.leases.push(LeaseTold { client, lease, at_us, left_us: Some(left_us) });
            at_us += rng.gen_range(100_000..left_us);
        }
        at_us += left_us + rng.gen_range(0..1_000_000);
        history.leases.push(LeaseTold { client, lease, at_us, left_us: None });
    }
}

/// One holder after another.
fn locks(rng: &mut StdRng, history: &mut History) {
    let mut now_us = 0;
    for token in 1..=8 {
        let from_us = now_us + rng.gen_range(1..100_000);
        let invoked_us = from_us - rng.gen_range(0..=from_us.min(300_000));
        now_us = from_us + rng.gen_range(1..500_000);
        let client = rng.gen_range(1..=CLIENTS);
        history.held.push(Held { client, lock: 1, token, invoked_us, from_us, until_us: now_us });
    }
}
