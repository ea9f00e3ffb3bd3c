//! What a request is charged. A command's charge decides its result, so all releases must agree on it.

use super::*;
use crate::keys::budget::Budget;
use crate::keys::quota::Size;
use crate::keys::{KeyRange, Keys};
use balsa_common::limits::{KEYS_DELETED_MAX, KEYS_OVERHEAD_BYTES, KEYS_QUOTA_BYTES_MAX};
use balsa_common::wire::etcd::mvccpb::KeyValue;

/// Revision 2 creates `a` to `e`, revisions 3 and 4 change `a`, and revision 5 deletes `e`.
fn with_history(quota: Option<u64>) -> Keys {
    let mut story = Story::new();
    story.transact(["a", "b", "c", "d", "e"].map(|key| put(key, "", 0)));
    for change in [put("a", "", 0), put("a", "", 0), delete("e", "")] {
        story.transact([change]);
    }
    Keys { quota, ..Keys::clone(&story.machine.view()) }
}

fn below(end: &'static str) -> KeyRange {
    KeyRange::new(&"a".into(), &end.into())
}

/// Spends them in falling powers of two.
fn visits_left(mut budget: Budget) -> usize {
    (0..32).rev().map(|bit| 1_usize << bit).filter(|visits| budget.visit(*visits).is_ok()).sum()
}

#[test]
fn a_past_revision_costs_a_command_the_versions_of_its_range_and_a_read_the_later_changes() {
    let cost = |new: fn(&Keys) -> Budget, quota, end| {
        let keys = with_history(quota);
        let mut budget = new(&keys);
        budget.visit_history(&keys, &below(end), 3).unwrap();
        visits_left(new(&keys)) - visits_left(budget)
    };
    let quota = Some(KEYS_QUOTA_BYTES_MAX);
    assert_eq!(cost(|_| Budget::of_command(), None, "z"), 8, "all versions");
    assert_eq!(cost(|_| Budget::of_command(), quota, "z"), 7, "only back to the revision");
    assert_eq!(cost(Budget::of_read, quota, "z"), 3, "two changes and a tombstone");
    assert_eq!(cost(Budget::of_read, None, "c"), 4, "a short range is scanned");
}

#[test]
fn the_budget_of_a_read_grows_with_the_keys_between_two_bounds() {
    let mebibyte = KeyValue { value: vec![0; (1 << 20) - KEYS_OVERHEAD_BYTES].into(), ..KeyValue::default() };
    for (stored_mib, response_mib) in [(0_u64, 204), (150, 300), (1_024, 512)] {
        let live_size = Size { versions: 0, bytes: stored_mib << 20 };
        let mut budget = Budget::of_read(&Keys { quota: Some(KEYS_QUOTA_BYTES_MAX), live_size, ..Keys::default() });
        assert_eq!((0..9_999).take_while(|_| budget.answer(&mebibyte).is_ok()).count(), response_mib);
        assert_eq!(visits_left(budget), 4 * visits_left(Budget::of_command()));
    }
}

#[test]
fn each_put_allows_one_more_deletion() {
    let mut budget = Budget::of_command();
    budget.put();
    assert_eq!([KEYS_DELETED_MAX + 1, 1].map(|keys| budget.delete(keys).is_ok()), [true, false]);
}

#[test]
fn the_estimated_cost_of_a_read_is_its_page_and_the_later_history() {
    let keys = with_history(None);
    for (request, cost) in [
        (get("a", "", 0), 1),
        (get("a", "z", 0), 4),
        (get("a", "z", 3), 4 + 3),
        (RangeRequest { limit: 1, ..get("a", "z", 0) }, 2),
        (RangeRequest { count_only: true, ..get("a", "z", 0) }, 0),
    ] {
        assert_eq!(keys.read_cost(&request), cost, "{request:?}");
    }
}

#[test]
fn a_past_count_undoes_only_the_changes_in_its_range() {
    let keys = with_history(None);
    assert_eq!(["e", "z"].map(|end| keys.count(&below(end), Some(4))), [4, 5]);
}
