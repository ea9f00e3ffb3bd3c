//! What the loader of snapshots refuses, indexes and shares.

use super::*;
use crate::codec::{put_bytes, put_numbers};
use crate::histories::loaded_from_chunks;
use crate::keys::{Keys, Version};
use balsa_common::limits::KEYS_QUOTA_BYTES_MIN;
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

/// A version's key, revision, place and number, and whether an older one follows.
type Row = (u8, i64, u32, i64, bool);

const VALID: [Row; 2] = [(b'a', 6, 0, 2, true), (b'a', 3, 0, 1, false)];

/// A snapshot of revision 9, compacted at 5, up to its counts of versions.
fn header(quota: Option<u64>) -> BytesMut {
    let mut into = BytesMut::new();
    Keys { revision: 9, compacted: 5, quota, ..Keys::default() }.encode(&mut into);
    into.truncate(into.len() - quota.map_or(8, |_| 4));
    into
}

fn load(rows: &[Row], announced: usize) -> Option<Keys> {
    let mut into = header(Some(KEYS_QUOTA_BYTES_MIN));
    into.put_u32_le(announced as u32);
    for &(key, revision, place, number, has_older) in rows {
        let version = Version::new(&[key], b"", [2, revision, number, 0], place, has_older);
        into.put_u32_le(version.encoded_len() as u32);
        version.encode(&mut into, place, has_older);
    }
    Keys::decode(&into.freeze()).ok()
}

#[test]
fn an_impossible_history_is_refused() {
    assert_eq!([1, 2, 3].map(|announced| load(&VALID, announced).is_some()), [false, true, false]);
    for (fault, rows) in [
        ("a compacted version", vec![(b'a', 5, 0, 2, true), VALID[1]]),
        ("a compacted tombstone", vec![(b'a', 3, 0, 0, false)]),
        ("the oldest version first", vec![VALID[0], (b'a', 7, 0, 3, false)]),
        ("a key twice", vec![VALID[1], VALID[1]]),
        ("a missing older version", vec![VALID[0]]),
        ("a missing first change", vec![(b'a', 6, 1, 1, false)]),
        ("a negative number", vec![(b'a', 6, 0, -1, false)]),
    ] {
        assert!(load(&rows, rows.len()).is_none(), "{fault}");
    }
}

#[test]
fn an_impossible_history_is_refused_without_a_quota() {
    // The revision and number of a key's older version, and of its change.
    let loads = |older: (u64, u64), change: Option<(u64, u64)>| {
        let mut into = header(None);
        for list in [Some(older), change] {
            into.put_u32_le(list.is_some().into());
            if let Some((revision, number)) = list {
                put_numbers(&mut into, [2, revision, number, 0]);
                put_bytes(&mut into, b"a");
                put_bytes(&mut into, b"");
            }
        }
        Keys::decode(&into.freeze()).is_ok()
    };
    assert!(loads((3, 1), Some((6, 2))));
    assert!(!loads((3, 1), Some((5, 2))), "a compacted version");
    assert!(!loads((3, 0), None), "a compacted tombstone");
    assert!(!loads((5, 1), None), "a change among the older versions");
}

#[test]
fn a_version_is_shared_only_if_its_key_numbers_and_history_match() {
    for (rows, is_shared) in [
        (VALID.to_vec(), true),
        (vec![(b'b', 6, 0, 2, true), (b'b', 3, 0, 1, false)], false),
        (vec![(b'a', 6, 0, 3, true), (b'a', 3, 0, 2, false)], false),
        (vec![(b'a', 6, 0, 2, false)], false),
    ] {
        let older = Arc::new(load(&rows, rows.len()).unwrap());
        let loaded = loaded_from_chunks(&load(&VALID, 2).unwrap(), Some(older.clone()));
        for new in loaded.versions() {
            assert_eq!(older.versions().any(|old| std::ptr::eq(old.key(), new.key())), is_shared, "{rows:?}");
        }
    }
}

#[test]
fn loaded_keys_have_all_their_leases_and_know_which_tombstones_to_sweep() {
    let mut story = Story::new();
    story.done(&KeysCommand::SetQuota { bytes: KEYS_QUOTA_BYTES_MIN, is_default: false });
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 1 });
    assert!(loaded_from_chunks(&*story.machine.view(), None).lease(7).is_some());
    story.transact([put("b", "", 0), put("a", "", 0), put("a", "", 7), put("c", "", 0)]);
    story.transact([delete("b", "")]);
    snapshots::assert_restored(&story.machine);
    let loaded = loaded_from_chunks(&*story.machine.view(), None);
    assert_eq!(Vec::from_iter(loaded.tombstones.values().map(Version::id)), [(3, 0)]);
}
