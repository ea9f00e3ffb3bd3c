//! Keys with little room, against a plain map: history may go for want of room, a key or a lease never.

use super::*;
use crate::keys::quota::Size;
use crate::keys::store::{LEASE_BYTES, VERSION_BYTES};
use crate::keys::Keys;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

/// For some five keys. The rest is counted as taken.
const ROOM_BYTES: usize = 400;

fn with_little_room() -> Story {
    let live_size = Size { versions: 0, bytes: (KEYS_BYTES_MAX - ROOM_BYTES) as u64 };
    Story { machine: Keys { live_size, ..Keys::default() }.into(), ..Story::new() }
}

#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    /// Each with its value and lease.
    keys: BTreeMap<String, (String, i64)>,
    leases: BTreeSet<i64>,
}

impl Model {
    fn of(keys: &Keys) -> Model {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let all = keys.range(&get("\0", "\0", 0)).expect("the newest can be read").kvs;
        let leases = keys.leases().map(|(id, _)| id).collect();
        Model { keys: all.iter().map(|key| (text(&key.key), (text(&key.value), key.lease))).collect(), leases }
    }

    fn bytes(&self) -> usize {
        let keys = self.keys.iter().map(|(key, (value, _))| VERSION_BYTES + key.len() + value.len());
        keys.sum::<usize>() + self.leases.len() * LEASE_BYTES
    }

    /// Makes up a command, and does what it says.
    fn any_command(&mut self, rng: &mut StdRng) -> KeysCommand {
        let (key, id) = (rng.gen_range(0..8).to_string(), rng.gen_range(1..4));
        let operation = match rng.gen_range(0..12) {
            0 if self.leases.insert(id) => return KeysCommand::GrantLease { id, seconds: 9 },
            1 if self.leases.remove(&id) => {
                self.keys.retain(|_, (_, lease)| *lease != id);
                return KeysCommand::RevokeLease { id };
            }
            2 => {
                self.keys.remove(&key);
                delete(&key, "")
            }
            3 => {
                self.keys.retain(|other, _| *other < key);
                delete(&key, "\0")
            }
            4 if self.keys.contains_key(&key) => {
                let (ignore_value, ignore_lease) = (true, true);
                Request::RequestPut(PutRequest { key: key.into(), ignore_value, ignore_lease, ..PutRequest::default() })
            }
            _ => {
                let (value, lease) = ("x".repeat(rng.gen_range(0..90)), self.leases.get(&id).copied().unwrap_or(0));
                self.keys.insert(key.clone(), (value.clone(), lease));
                put(&key, &value, lease)
            }
        };
        KeysCommand::Transact(TxnRequest { success: all([operation]), ..TxnRequest::default() })
    }
}

#[test]
fn a_command_is_refused_exactly_if_the_keys_alone_would_not_fit() {
    let mut refused = 0;
    for seed in 0..20 {
        let (mut rng, mut story, mut model) = (StdRng::seed_from_u64(seed), with_little_room(), Model::default());
        for step in 0..150 {
            let (mut next, at) = (model.clone(), format!("seed {seed} step {step}"));
            let command = next.any_command(&mut rng);
            let before = story.machine.view();
            if next.bytes() > ROOM_BYTES {
                assert_eq!(story.refused(&command), KeysRejection::NoSpace, "{at}");
                assert_eq!(story.machine.view().compacted(), before.revision(), "{at}: all history has gone");
                refused += 1;
            } else {
                story.done(&command);
                model = next;
            }
            let keys = story.machine.view();
            assert_eq!(Model::of(&keys), model, "{at}");
            assert!(keys.bytes() <= KEYS_BYTES_MAX, "{at}");
        }
    }
    assert!(refused > 100, "the room is rarely full: {refused}");
}

#[test]
fn no_more_history_goes_than_room_is_needed() {
    let mut story = with_little_room();
    let value = "x".repeat(ROOM_BYTES / 4 - VERSION_BYTES - 1);
    for _ in 0..10 {
        story.transact([put("a", &value, 0)]);
    }
    assert_eq!(story.machine.view().changes_from(0).count(), 4);
}

/// What a put adds that keeps the value does not follow from its own size.
#[test]
fn a_short_command_that_finds_no_room_leaves_nothing_behind() {
    let (key, ignore_value) = ("a".into(), true);
    let keeping = Request::RequestPut(PutRequest { key, ignore_value, ..PutRequest::default() });
    let mut story = with_little_room();
    story.transact([put("a", &"x".repeat(ROOM_BYTES / 2), 0)]);
    let twice = TxnRequest { success: all([keeping.clone(), keeping]), ..TxnRequest::default() };
    assert_eq!(story.refused(&KeysCommand::Transact(twice)), KeysRejection::NoSpace);
    assert_eq!(story.machine.view().revision(), 2);
}
