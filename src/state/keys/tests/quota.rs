//! The rules that apply once a quota is set.

use super::*;
use crate::histories::loaded_from_chunks;
use crate::keys::compaction::SWEPT_MAX;
use crate::keys::store::LEASE_BYTES;
use crate::keys::{Keys, Version};
use balsa_common::limits::{KEYS_DELETED_MAX, KEYS_OVERHEAD_BYTES, KEYS_QUOTA_BYTES_MIN, SNAPSHOT_FILE_BYTES_MIN};
use balsa_common::shared_map::MapBuilder;

const QUOTA: u64 = KEYS_QUOTA_BYTES_MIN;

fn set_quota(bytes: u64) -> KeysCommand {
    KeysCommand::SetQuota { bytes, is_default: false }
}

fn with_quota(bytes: u64) -> Story {
    let mut story = Story::new();
    story.done(&set_quota(bytes));
    story
}

fn only(operation: Request) -> KeysCommand {
    KeysCommand::Transact(TxnRequest { success: all([operation]), ..TxnRequest::default() })
}

#[test]
fn a_default_holds_all_that_fitted_before_and_never_replaces_a_quota() {
    let all_leases = (KEYS_BYTES_MAX / LEASE_BYTES * KEYS_OVERHEAD_BYTES) as u64;
    for (mut story, expected) in [(Story::new(), all_leases), (with_quota(QUOTA), QUOTA)] {
        story.done(&KeysCommand::SetQuota { bytes: 1, is_default: true });
        assert_eq!(story.machine.view().quota(), Some(expected));
    }
}

#[test]
fn only_current_keys_can_exhaust_the_quota_even_without_a_leader_task() {
    let (mut story, quarter) = (with_quota(2 * QUOTA), "x".repeat(QUOTA as usize / 2 - KEYS_OVERHEAD_BYTES - 1));
    for key in "aaaaaaaabcddd".chars() {
        story.transact([put(&key.to_string(), &quarter, 0)]);
    }
    assert_eq!(story.machine.view().used_bytes(), 2 * QUOTA);
    assert_eq!(story.refused(&only(put("e", "", 0))), KeysRejection::NoSpace);
    assert_eq!(story.refused(&set_quota(QUOTA)), KeysRejection::NoSpace);
    story.transact([delete("a", "")]);
    story.transact([put("e", &quarter, 0)]);
}

#[test]
fn keys_become_large_only_under_a_quota_and_stay_so() {
    assert!(!with_quota(QUOTA).machine.is_large());
    let mut story = Story::new();
    story.transact([put("a", &"x".repeat(SNAPSHOT_FILE_BYTES_MIN), 0)]);
    assert!(!story.machine.is_large());
    story.done(&set_quota(8 * QUOTA));
    story.transact([delete("a", "")]);
    story.done(&KeysCommand::Compact { revision: 3 });
    assert!(loaded_from_chunks(&*story.machine.view(), None).is_large());
}

#[test]
fn sweeps_free_memory_in_steps_and_change_nothing_visible() {
    let mut story = with_quota(8 * QUOTA);
    story.transact((0..SWEPT_MAX + 9).map(|number| put(&format!("a{number:05}"), "", 0)));
    story.transact([delete("a", "b")]);
    story.transact([put("b", "", 0)]);
    // The first compaction discards the values, and the second their tombstones.
    for revision in [3, 4] {
        let held = story.machine.view().changes_from(0).nth(SWEPT_MAX + 1).expect("it is retained").version.clone();
        story.done(&KeysCommand::Compact { revision });
        assert!(story.machine.view().needs_sweep() && held.reference_count() > 1);
        let unswept = loaded_from_chunks(&*story.machine.view(), None);
        story.done(&KeysCommand::Sweep);
        let keys = story.machine.view();
        assert!(!keys.needs_sweep() && held.reference_count() == 1);
        assert!(keys.all_versions().eq(unswept.all_versions()) && keys.used_bytes() == unswept.used_bytes());
    }
}

#[test]
fn a_loaded_state_shares_only_equal_versions_with_the_one_it_replaces() {
    let [keys, diverged] = ["1", "2"].map(|value| {
        let mut story = with_quota(QUOTA);
        (0..2).for_each(|_| _ = story.transact([put("a", "1", 0), put("b", value, 0)]));
        story.transact([put("a", "1", 0)]);
        story.transact([put("b", value, 0)]);
        story.done(&KeysCommand::Compact { revision: 4 });
        story.transact([put("c", "1", 0)]);
        story.machine.view()
    });
    let loaded = loaded_from_chunks(&*keys, Some(diverged.clone()));
    for (new, old) in loaded.versions().zip(diverged.versions()) {
        assert_eq!(std::ptr::eq(new.value(), old.value()), new.key() != b"b");
    }
}

#[test]
fn no_command_deletes_more_keys_than_the_limit() {
    let mut story = with_quota(QUOTA);
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 1 });
    // Only their number matters, and distinct keys would take seconds to put.
    let (version, mut live, mut leased) =
        (Version::new(b"b", b"", [1, 1, 1, 7], 0, false), MapBuilder::default(), MapBuilder::default());
    (0..=KEYS_DELETED_MAX).for_each(|_| live.push(version.clone(), ()));
    (0..KEYS_DELETED_MAX).for_each(|_| leased.push((7, version.clone()), ()));
    story.machine = Keys { live: live.finish(), leased: leased.finish(), ..Keys::clone(&story.machine.view()) }.into();
    assert_eq!(story.refused(&only(delete("a", "c"))), KeysRejection::AnswerTooLarge);
    assert_eq!(story.refused(&only(put("c", "", 7))), KeysRejection::AnswerTooLarge);
    story.transact([put("b", "", 7)]);
    story.done(&KeysCommand::GrantLease { id: 8, seconds: 1 });
    story.transact([put("c", "", 8)]);
    assert_eq!(story.refused(&only(put("c", "", 7))), KeysRejection::AnswerTooLarge, "no key moves to a full lease");
}

#[test]
fn only_under_a_quota_an_expiry_stops_after_five_thousand_keys() {
    for (mut story, leases_left) in [(Story::new(), 0), (with_quota(8 * QUOTA), 1)] {
        (1..=3).for_each(|id| _ = story.done(&KeysCommand::GrantLease { id, seconds: 1 }));
        story.transact((0..5_000).map(|number| put(&format!("{number:04}"), "", 1 + number / 4_999)));
        let leases = story.machine.view().leases().map(|(id, lease)| (id, lease.renewal)).collect();
        story.done(&KeysCommand::ExpireLeases { term: Term(1), leases });
        assert_eq!(story.machine.view().leases().len(), leases_left);
    }
}

#[test]
fn a_command_that_exceeds_the_quota_compacts_nothing() {
    let mut story = with_quota(QUOTA);
    assert_eq!(story.refused(&only(put("a", &"x".repeat(QUOTA as usize), 0))), KeysRejection::NoSpace);
    assert_eq!(story.machine.view().compacted(), -1);
}

#[test]
fn a_snapshot_with_a_quota_has_these_bytes() {
    let mut story = with_quota(QUOTA);
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 10 });
    story.transact([put("b", "x", 0), put("a", "1", 7)]);
    story.transact([delete("b", "")]);
    story.transact([put("a", "23", 0)]);
    story.done(&KeysCommand::Compact { revision: 3 });
    let parts: [(&[u8], &[u64]); 6] = [
        (b"\x02", &[4, 3, 6, 1, 1_000, QUOTA]),
        (b"\0\x01\0\0\0\x03\0\0\0", &[7, 10, 2, 1_000]),
        (b"\x2c\0\0\0\x01\0\0\0a\0\0\0\0\x01", &[2, 4, 2, 0]),
        (b"23\x2b\0\0\0\x01\0\0\0a\0\0\0\0\0", &[2, 2, 1, 7]),
        (b"1", &[]),
        (b"\x2a\0\0\0\x01\0\0\0b\0\0\0\0\0", &[0, 3, 0, 0]),
    ];
    let mut golden = Vec::new();
    for (bytes, numbers) in parts {
        golden.extend_from_slice(bytes);
        golden.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    }
    assert_eq!(story.machine.snapshot(), golden);
}
