//! Random histories of keys: replicas agree, nothing panics, and the past is read as it was.

use super::store::{LEASE_BYTES, VERSION_BYTES};
use super::tests::{all, delete, get, put, Story};
use super::{KeysCommand, KeysMachine};
use crate::histories::{self, replicas_agree, History, Step};
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::Term;
use balsa_common::results::CommandResult;
use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, TxnRequest};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_group::machine::StateMachine;
use bytes::Bytes;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::collections::BTreeMap;

fn key(rng: &mut StdRng) -> String {
    char::from(b'a' + rng.gen_range(0..8)).to_string()
}

fn any_command(rng: &mut StdRng, revision: i64) -> KeysCommand {
    let id = rng.gen_range(1..5);
    match rng.gen_range(0..20) {
        0..=11 => {
            let operation = |rng: &mut StdRng| match rng.gen_range(0..6) {
                0..=2 => put(
                    &key(rng),
                    &rng.gen_range(0..99).to_string(),
                    if rng.gen_bool(0.3) { rng.gen_range(1..5) } else { 0 },
                ),
                3 => delete(&key(rng), &key(rng)),
                4 => delete(&key(rng), if rng.gen_bool(0.5) { "" } else { "\0" }),
                _ => Request::RequestRange(get(&key(rng), "\0", 0)),
            };
            let operations: Vec<Request> = (0..rng.gen_range(1..4)).map(|_| operation(rng)).collect();
            KeysCommand::Transact(TxnRequest { success: all(operations), ..TxnRequest::default() })
        }
        12 => KeysCommand::Compact { revision: revision - rng.gen_range(-1..9) },
        13 if rng.gen_bool(0.2) => KeysCommand::SetQuota { bytes: 0, is_default: rng.gen() },
        13..=14 => KeysCommand::GrantLease { id, seconds: rng.gen_range(1..60) },
        15 => KeysCommand::RevokeLease { id },
        16 => KeysCommand::RenewLease { id },
        17 => KeysCommand::LookAtLease { id },
        _ => {
            let leases = vec![(id, rng.gen_range(0..200)), (rng.gen_range(1..5), 3)];
            KeysCommand::ExpireLeases { term: Term(rng.gen_range(1..3)), leases }
        }
    }
}

/// All keys as they were at each revision that is kept.
#[derive(Default)]
struct KeysHistory(BTreeMap<i64, Vec<KeyValue>>);

impl History for KeysHistory {
    type Machine = KeysMachine;

    const PAUSE_MS: u64 = 5_000;

    fn machine() -> KeysMachine {
        KeysMachine::default()
    }

    fn command(&mut self, rng: &mut StdRng, machine: &KeysMachine) -> Bytes {
        any_command(rng, machine.view().revision()).encode()
    }

    /// A refused command changes no key, leases know their keys, and the past is read as it was.
    fn check(&mut self, step: &Step<'_, KeysMachine>) {
        let (keys, at, past) = (step.after.view(), step.at, &mut self.0);
        if let CommandResult::Rejected(_) = step.applied.result {
            assert_eq!(keys.revision(), step.before.view().revision(), "{at}");
        }
        if keys.revision() % 8 == 0 {
            super::tests::snapshots::assert_restored(step.after);
            histories::loaded_from_chunks(&*keys, Some(step.before.view()));
        }
        let all_now = keys.range(&get("\0", "\0", 0)).expect("the newest can always be read").kvs;
        for lease in 1..5 {
            let leased = all_now.iter().filter(|key| key.lease == lease).map(|key| key.key.clone());
            assert!(keys.keys_of(lease).eq(leased), "{at}: lease {lease}");
        }
        past.insert(keys.revision(), all_now);
        past.retain(|revision, _| *revision >= keys.compacted());
        for (revision, then) in past {
            let read = keys.range(&get("\0", "\0", *revision)).expect("it is kept");
            assert_eq!(&read.kvs, then, "{at}: revision {revision}");
            assert_eq!(read.count as usize, then.len());
        }
    }
}

#[test]
fn replicas_agree_and_read_the_past() {
    replicas_agree::<KeysHistory>();
}

#[test]
fn damaged_snapshots_are_refused() {
    histories::damaged_snapshots_are_refused::<KeysHistory>();
}

/// The same with automatic compactions, which note deletions once there is a retention.
#[derive(Default)]
struct AutoCompacted(KeysHistory);

impl History for AutoCompacted {
    type Machine = KeysMachine;

    const PAUSE_MS: u64 = KeysHistory::PAUSE_MS;

    fn machine() -> KeysMachine {
        KeysMachine::default()
    }

    fn command(&mut self, rng: &mut StdRng, machine: &KeysMachine) -> Bytes {
        let command = match any_command(rng, machine.view().revision()) {
            KeysCommand::Compact { revision } if rng.gen_bool(0.9) => KeysCommand::AutoCompact { revision },
            KeysCommand::LookAtLease { id } => KeysCommand::SetRetention { ms: id as u64, is_default: rng.gen() },
            other => other,
        };
        command.encode()
    }

    fn check(&mut self, step: &Step<'_, KeysMachine>) {
        self.0.check(step);
    }
}

#[test]
fn replicas_agree_on_the_deleted_prefixes() {
    replicas_agree::<AutoCompacted>();
}

#[test]
fn damaged_snapshots_with_deleted_prefixes_are_refused() {
    histories::damaged_snapshots_are_refused::<AutoCompacted>();
}

/// What is to be kept of all changes that ever were, in order: what lies below the compacted revision, the changes since,
/// and the bytes of both.
fn kept(all: &[KeyValue], compacted: i64) -> (Vec<KeyValue>, Vec<KeyValue>, usize) {
    let bytes_of = |version: &KeyValue| VERSION_BYTES + version.key.len() + version.value.len();
    let bytes = |versions: &[KeyValue]| versions.iter().map(bytes_of).sum::<usize>();
    let (before, since): (Vec<KeyValue>, Vec<KeyValue>) =
        all.iter().cloned().partition(|change| change.mod_revision < compacted);
    let mut older: BTreeMap<Bytes, KeyValue> = before.into_iter().map(|change| (change.key.clone(), change)).collect();
    older.retain(|key, version| {
        let changed = since.iter().any(|change| change.key == *key && change.mod_revision == compacted);
        version.version != 0 && !changed
    });
    let older: Vec<KeyValue> = older.into_values().collect();
    let all_bytes = bytes(&older) + bytes(&since);
    (older, since, all_bytes)
}

#[test]
fn what_is_kept_and_its_size_follow_from_all_changes_and_the_compacted_revision() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut story, mut all) = (Story::new(), Vec::new());
        for step in 0..300 {
            let before = story.machine.view().revision();
            story.apply(&any_command(&mut rng, before));
            let keys = story.machine.view();
            all.extend(keys.changes_from(before + 1).map(|change| change.to_wire()));
            let (older, since, bytes) = kept(&all, keys.compacted());
            let at = format!("seed {seed} step {step}");
            assert!(keys.unchanged().into_iter().map(|version| version.to_wire()).eq(older.clone()), "{at}");
            assert!(keys.changes_from(i64::MIN).map(|change| change.to_wire()).eq(since.clone()), "{at}");
            assert_eq!(keys.bytes(), bytes + LEASE_BYTES * keys.leases().count(), "{at}");
            let mut versions: Vec<(&Bytes, i64)> =
                older.iter().chain(&since).map(|version| (&version.key, version.mod_revision)).collect();
            versions.sort();
            versions.dedup();
            assert_eq!(keys.all_versions().count(), versions.len(), "{at}");
        }
    }
}
