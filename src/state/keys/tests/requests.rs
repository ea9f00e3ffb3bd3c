//! Each option of a read, a comparison, a put and a deletion.

use super::*;
use crate::keys::command::Needs;
use crate::keys::{KeyRange, Keys};
use balsa_common::wire::etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use balsa_common::wire::etcd::etcdserverpb::{DeleteRangeResponse, PutResponse, ResponseHeader};
use bytes::Bytes;

/// | key | value | created | changed | version | lease |
/// |-----|-------|---------|---------|---------|-------|
/// | a   | 3     | 3       | 3       | 1       | 7     |
/// | b   | 1     | 4       | 4       | 1       |       |
/// | c   | 2     | 2       | 5       | 2       |       |
fn three_keys() -> Story {
    let mut story = Story::new();
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 10 });
    for (key, value, lease) in [("c", "0", 0), ("a", "3", 7), ("b", "1", 0), ("c", "2", 0)] {
        story.transact([put(key, value, lease)]);
    }
    story
}

fn everything() -> RangeRequest {
    get("a", "\0", 0)
}

/// The keys that are answered, and a `+` if there are more.
fn listed(story: &Story, request: RangeRequest) -> String {
    let answer = story.machine.view().range(&request).expect("it can be read");
    let keys: String = answer.kvs.iter().map(|key| char::from(key.key[0])).collect();
    keys + if answer.more { "+" } else { "" }
}

fn of(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest { success: all(operations), ..TxnRequest::default() }
}

#[test]
fn a_range_is_sorted_before_it_is_cut_if_an_order_is_named() {
    use {SortOrder::*, SortTarget::*};
    let story = three_keys();
    for (order, target, limit, wanted) in [
        (None, Key, 0, "abc"),
        (None, Key, 2, "ab+"),
        (None, Key, 3, "abc"),
        (Descend, Key, 1, "c+"),
        (Ascend, Create, 1, "c+"),
        (Ascend, Value, 0, "bca"),
        (Descend, Mod, 2, "cb+"),
        (Descend, Version, 0, "cab"),
        (None, Create, 0, "cab"),
        (None, Create, 1, "a+"),
    ] {
        let request = RangeRequest { sort_order: order as i32, sort_target: target as i32, limit, ..everything() };
        assert_eq!(listed(&story, request), wanted, "{order:?} {target:?} {limit}");
    }
}

#[test]
fn a_sorted_page_of_a_long_range_has_its_first_keys() {
    let mut story = Story::new();
    story.transact(('a'..='z').map(|key| put(&key.to_string(), if "cpz".contains(key) { "0" } else { "1" }, 0)));
    let (sort_order, sort_target) = (SortOrder::Ascend as i32, SortTarget::Value as i32);
    assert_eq!(listed(&story, RangeRequest { sort_order, sort_target, limit: 4, ..everything() }), "cpza+");
    for end in 'c'..='z' {
        let request = RangeRequest { sort_order, sort_target, limit: 1, ..get("a", &end.to_string(), 0) };
        assert!(listed(&story, request).ends_with('+'), "there are more keys below {end}");
    }
}

#[test]
fn a_put_after_a_deletion_creates_a_new_key() {
    let mut story = three_keys();
    story.transact([delete("c", "")]);
    let answer = story.transact([Request::RequestPut(PutRequest { key: "c".into(), prev_kv: true, ..<_>::default() })]);
    assert!(matches!(answer.responses[0].response, Some(Response::ResponsePut(PutResponse { prev_kv: None, .. }))));
    assert_eq!(story.machine.view().get(b"c").unwrap().create_revision, 7);
}

#[test]
fn bounds_of_revisions_include_their_ends_and_come_before_the_limit() {
    let story = three_keys();
    assert_eq!(listed(&story, RangeRequest { min_mod_revision: 4, ..everything() }), "bc");
    assert_eq!(listed(&story, RangeRequest { max_mod_revision: 4, ..everything() }), "ab");
    assert_eq!(listed(&story, RangeRequest { min_create_revision: 3, ..everything() }), "ab");
    assert_eq!(listed(&story, RangeRequest { max_create_revision: 3, ..everything() }), "ac");
    assert_eq!(listed(&story, RangeRequest { min_mod_revision: 5, limit: 1, ..everything() }), "c");
}

#[test]
fn a_read_tells_no_more_than_it_is_asked_for() {
    let keys = three_keys().machine.view();
    let counted =
        |request| keys.range(&RangeRequest { count_only: true, ..request }).map(|it| (it.count, it.kvs.len()));
    assert_eq!([everything(), get("b", "c", 0), get("b", "", 0)].map(counted), [Ok((3, 0)), Ok((1, 0)), Ok((1, 0))]);
    assert_eq!([get("c", "a", 0), get("a", "\0", 3)].map(counted), [Ok((0, 0)), Ok((2, 0))]);
    let told = |keys_only, target: SortTarget| {
        let request = RangeRequest { keys_only, sort_target: target as i32, ..get("a", "", 0) };
        keys.range(&request).map(|answer| (answer.kvs[0].value.len(), answer.kvs[0].lease))
    };
    assert_eq!([told(false, SortTarget::Key), told(true, SortTarget::Key)], [Ok((1, 7)), Ok((0, 7))]);
    assert_eq!(told(true, SortTarget::Value), Ok((0, 7)));
}

#[test]
fn a_range_holds_its_start_and_not_its_end() {
    let range = |end: &'static str| KeyRange::new(&"b".into(), &end.into());
    let holds = |end| [b"a", b"b", b"c", b"d"].map(|key| range(end).contains(key));
    assert_eq!(holds(""), [false, true, false, false]);
    assert_eq!(holds("d"), [false, true, true, false]);
    assert_eq!(holds("\0"), [false, true, true, true]);
    assert_eq!((range("").single(), range("d").single()), (Some(&Bytes::from("b")), None));
}

#[test]
fn a_transaction_succeeds_if_every_comparison_holds_for_every_key() {
    use {CompareResult::*, CompareTarget as Of, TargetUnion::*};
    let keys = three_keys().machine.view();
    let compare = |key: &'static str, end: &'static str, target: Of, result: CompareResult, given| Compare {
        key: key.into(),
        range_end: end.into(),
        target: target as i32,
        result: result as i32,
        target_union: Some(given),
    };
    let holds = |compare: &[&Compare]| {
        let compare = compare.iter().copied().cloned().collect();
        keys.look(&TxnRequest { compare, ..TxnRequest::default() }).expect("it reads nothing").succeeded
    };
    let right = [
        compare("c", "", Of::Version, Equal, Version(2)),
        compare("a", "", Of::Lease, Equal, Lease(7)),
        compare("a", "d", Of::Mod, Greater, ModRevision(2)),
        compare("b", "", Of::Value, Less, Value("2".into())),
        compare("x", "", Of::Create, Equal, CreateRevision(0)),
    ];
    let wrong = [
        compare("c", "", Of::Create, Equal, CreateRevision(0)),
        // Of the three keys only the first, the second, or the last one fails.
        compare("a", "d", Of::Mod, Greater, ModRevision(3)),
        compare("a", "d", Of::Mod, NotEqual, ModRevision(4)),
        compare("a", "\0", Of::Mod, Less, ModRevision(5)),
        compare("x", "", Of::Version, Greater, Version(0)),
        compare("x", "", Of::Value, NotEqual, Value("1".into())),
    ];
    assert!(holds(&right.each_ref()));
    for wrong in &wrong {
        assert!(!holds(&[wrong, &right[0]]) && !holds(&[&right[0], wrong]), "{wrong:?}");
    }
}

#[test]
fn a_put_can_keep_the_value_or_the_lease_of_a_key_that_is_there() {
    let mut story = three_keys();
    let keeping = |key: &'static str, ignore_value, ignore_lease| {
        let (key, value) = (key.into(), "new".into());
        Request::RequestPut(PutRequest { key, value, ignore_value, ignore_lease, ..PutRequest::default() })
    };
    let a = |story: &Story| story.machine.view().get(b"a").map(|key| (key.value.clone(), key.lease));
    story.transact([keeping("a", true, true)]);
    assert_eq!(a(&story), Some(("3".into(), 7)));
    story.transact([keeping("a", false, true)]);
    assert_eq!(a(&story), Some(("new".into(), 7)));
    for missing in [keeping("x", true, false), keeping("x", false, true)] {
        let nested = Request::RequestTxn(of([missing]));
        assert_eq!(story.refused(&KeysCommand::Transact(of([nested]))), KeysRejection::KeyNotFound);
    }
}

#[test]
fn a_transaction_that_reads_what_is_gone_or_to_come_changes_nothing() {
    let mut story = three_keys();
    let reading = |at| KeysCommand::Transact(of([put("x", "", 0), Request::RequestRange(get("a", "", at))]));
    assert_eq!(story.refused(&reading(6)), KeysRejection::FutureRevision, "though the put makes that revision");
    story.done(&reading(-1));
    story.done(&KeysCommand::Compact { revision: 4 });
    assert_eq!([3, -1].map(|at| story.refused(&reading(at))), [KeysRejection::Compacted; 2]);
    assert_eq!([4, 0].map(|at| story.done(&reading(at)).0), [7, 8]);
}

#[test]
fn only_a_transaction_of_reads_passes_by_the_log() {
    let read = |serializable| Request::RequestRange(RangeRequest { serializable, ..everything() });
    assert_eq!(Needs::of(&of([read(true)])), Needs::Anything);
    assert_eq!(Needs::of(&of([read(true), read(false)])), Needs::Newest);
    assert_eq!(Needs::of(&of([])), Needs::Newest);
    assert_eq!(Needs::of(&TxnRequest { failure: all([delete("a", "")]), ..of([read(true)]) }), Needs::Log);
}

#[test]
fn a_watcher_is_told_what_a_key_was_before_unless_it_was_not_there() {
    let mut story = three_keys();
    story.transact([delete("c", "")]);
    story.transact([put("c", "4", 0)]);
    let keys = story.machine.view();
    let before: Vec<_> = keys.changes_from(5).map(|change| keys.before(change).map(|it| it.mod_revision)).collect();
    assert_eq!(before, [Some(2), Some(5), None]);
}

#[test]
fn a_lease_is_granted_once_and_leases_end_at_revisions_of_their_own() {
    let mut story = three_keys();
    assert_eq!(story.refused(&KeysCommand::GrantLease { id: 7, seconds: 99 }), KeysRejection::LeaseExists);
    story.done(&KeysCommand::GrantLease { id: 8, seconds: 10 });
    story.transact([put("b", "", 8), put("c", "", 8)]);
    story.now = TimestampMs(9_000);
    story.done(&KeysCommand::RenewLease { id: 8 });
    assert_eq!([7, 8].map(|id| story.done(&KeysCommand::LookAtLease { id }).0), [2_000, 10_000]);
    let leases = story.machine.view().leases().map(|(id, lease)| (id, lease.renewal)).collect();
    story.done(&KeysCommand::ExpireLeases { term: Term(1), leases });
    let ended: Vec<i64> = story.machine.view().changes_from(7).map(|change| change.mod_revision()).collect();
    assert_eq!(ended, [7, 8, 8]);
    assert_eq!(story.refused(&KeysCommand::RevokeLease { id: 7 }), KeysRejection::LeaseNotFound);
}

#[test]
fn behind_a_loss_revisions_go_on_far_above_and_watchers_must_list_anew() {
    let standing = |keys: &Keys| (keys.revision(), keys.compacted(), keys.len());
    assert_eq!(standing(&Keys::above(0)), (1, -1, 0));
    assert_eq!(standing(&Keys::above(2 << 44)), (1 + (2 << 44), 1 + (2 << 44), 0));
    let mut keys = Keys::clone(&three_keys().machine.view());
    keys.leap(1_000);
    assert_eq!(standing(&keys), (1_005, 1_005, 3));
}

#[test]
fn old_values_count_for_the_size_of_an_answer() {
    let mut story = Story::new();
    let half = "x".repeat(KEYS_ANSWER_BYTES_MAX / 2);
    story.transact([put("a", &half, 0)]);
    story.transact([put("b", &half, 0)]);
    let putting =
        |key: &'static str| Request::RequestPut(PutRequest { key: key.into(), prev_kv: true, ..<_>::default() });
    let deleting = |key: &'static str| {
        Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), prev_kv: true, ..<_>::default() })
    };
    for both in [[putting("a"), putting("b")], [deleting("a"), deleting("b")]] {
        assert_eq!(story.refused(&KeysCommand::Transact(of(both))), KeysRejection::AnswerTooLarge);
        assert_eq!(story.machine.view().revision(), 3, "nothing was changed");
    }
}

#[test]
fn comparisons_and_sorted_reads_can_not_multiply_what_is_gone_through() {
    let mut story = Story::new();
    story.transact((0..500).map(|number| put(&format!("a{number}"), "", 0)));
    let nested = |inner: TxnRequest| KeysCommand::Transact(of(vec![Request::RequestTxn(inner); 40]));
    let absent = Compare { key: "a".into(), range_end: "b".into(), ..Compare::default() };
    let comparing = TxnRequest { compare: vec![absent; 40], ..TxnRequest::default() };
    assert_eq!(story.refused(&nested(comparing)), KeysRejection::AnswerTooLarge);
    let first = RangeRequest { limit: 1, sort_order: SortOrder::Ascend as i32, ..everything() };
    story.done(&nested(of(vec![Request::RequestRange(first.clone()); 40])));
    let newest = RangeRequest { min_mod_revision: 9, ..first };
    assert_eq!(story.refused(&nested(of(vec![Request::RequestRange(newest); 40]))), KeysRejection::AnswerTooLarge);
}

#[test]
fn a_transaction_whose_comparison_fails_does_the_other_thing() {
    let mut story = three_keys();
    let compare = vec![Compare { key: "a".into(), ..Compare::default() }];
    let (success, failure) = (all([put("a", "it was new", 0)]), all([put("a", "it was there", 0)]));
    story.done(&KeysCommand::Transact(TxnRequest { compare, success, failure }));
    assert_eq!(story.read("a", "", 0).unwrap(), ["a=it was there"]);
}

#[test]
fn a_read_at_one_node_can_not_ask_for_all_keys_many_times_over() {
    let mut story = Story::new();
    story.transact([put("a", &"x".repeat(1 << 20), 0)]);
    let reads = of(vec![Request::RequestRange(everything()); 3 * (KEYS_BYTES_MAX >> 20)]);
    assert_eq!(story.machine.view().look(&reads).err(), Some(KeysRejection::AnswerTooLarge));
}

#[test]
fn a_refused_command_takes_no_step_of_the_log() {
    let mut story = three_keys();
    let (revision, tail) = story.done(&KeysCommand::Compact { revision: 2 });
    story.refused(&KeysCommand::RenewLease { id: 9 });
    assert_eq!(story.done(&KeysCommand::Compact { revision: 3 }), (revision, tail + 1));
}

#[test]
fn a_checksum_is_that_of_the_keys_at_its_revision_and_tells_values_leases_and_versions_apart() {
    let mut story = three_keys();
    let then = story.machine.view().checksum(0);
    story.transact([delete("a", "")]);
    story.done(&KeysCommand::Compact { revision: 5 });
    let keys = story.machine.view();
    assert_eq!(
        [4, 5, 7].map(|at| keys.checksum(at)),
        [Err(KeysRejection::Compacted), then, Err(KeysRejection::FutureRevision)]
    );
    let after = |changes: Vec<Request>| {
        let mut story = three_keys();
        changes.into_iter().for_each(|change| drop(story.transact([change])));
        story.machine.view().checksum(0).expect("it can be read")
    };
    let last =
        [put("z", "1", 0), put("z", "2", 0), put("y", "1", 0), put("z", "1", 7), put("z1", "", 0), delete("z", "")];
    let sums = std::collections::BTreeSet::from_iter(last.map(|change| after(vec![change])));
    assert_eq!(sums.len(), 6);
}

#[test]
fn a_comparison_of_an_unknown_kind_holds_as_in_etcd() {
    let keys = three_keys().machine.view();
    for (target, result) in [(9, CompareResult::Equal as i32), (CompareTarget::Version as i32, 9)] {
        let compare = vec![Compare { key: "a".into(), target, result, ..Compare::default() }];
        assert!(keys.look(&TxnRequest { compare, ..TxnRequest::default() }).expect("it reads nothing").succeeded);
    }
}

#[test]
fn a_range_whose_old_values_are_too_large_for_an_answer_is_not_deleted() {
    let mut story = Story::new();
    let half = "x".repeat(KEYS_ANSWER_BYTES_MAX / 2);
    let _ = ["a", "b"].map(|key| story.transact([put(key, &half, 0)]));
    let range = DeleteRangeRequest { key: "a".into(), range_end: "c".into(), prev_kv: true };
    let deleting = KeysCommand::Transact(of([Request::RequestDeleteRange(range)]));
    assert_eq!((story.refused(&deleting), story.machine.view().len()), (KeysRejection::AnswerTooLarge, 2));
}

#[test]
fn a_change_tells_what_was_there_only_if_it_is_asked_to() {
    for prev_kv in [false, true] {
        let mut story = three_keys();
        let before = [b"a", b"b", b"c"].map(|key| story.machine.view().get(key));
        let [a, b, c] = before.map(|key| key.filter(|_| prev_kv));
        let putting = Request::RequestPut(PutRequest { key: "a".into(), prev_kv, ..PutRequest::default() });
        let range = DeleteRangeRequest { key: "b".into(), range_end: "d".into(), prev_kv };
        let answer = story.transact([putting, Request::RequestDeleteRange(range)]);
        let header = Some(ResponseHeader { revision: 6, ..ResponseHeader::default() });
        let deleted = DeleteRangeResponse { header, deleted: 2, prev_kvs: b.into_iter().chain(c).collect() };
        let expected =
            [Response::ResponsePut(PutResponse { header, prev_kv: a }), Response::ResponseDeleteRange(deleted)];
        assert_eq!(Vec::from_iter(answer.responses.into_iter().filter_map(|one| one.response)), expected);
    }
}

/// Replicas of release 0.6.0 omit these leases, and apply the transaction.
#[test]
fn the_leases_of_a_keys_only_range_do_not_count_for_the_size_of_an_answer() {
    let mut story = Story::new();
    story.done(&KeysCommand::GrantLease { id: -1, seconds: 10 });
    story.transact((0..100).map(|number| put(&format!("k{number:02}"), "", -1)));
    story.transact([put("a", &"x".repeat(KEYS_ANSWER_BYTES_MAX - 2_000), 0)]);
    let putting = Request::RequestPut(PutRequest { key: "a".into(), prev_kv: true, ..PutRequest::default() });
    let reading = |keys_only| {
        let range = Request::RequestRange(RangeRequest { keys_only, ..get("k", "l", 0) });
        [putting.clone(), Request::RequestTxn(of([range]))]
    };
    assert_eq!(story.refused(&KeysCommand::Transact(of(reading(false)))), KeysRejection::AnswerTooLarge);
    assert!(story.transact(reading(true)).encoded_len() > KEYS_ANSWER_BYTES_MAX);
}
