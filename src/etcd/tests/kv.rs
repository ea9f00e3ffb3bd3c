//! Keys are read, put, deleted and compacted, and what is refused.

use super::*;
use crate::errors::to_status;
use balsa_common::ids::GroupId;
use balsa_common::results::{KeysRejection, Rejection};
use balsa_group::driver::CommandError;
use balsa_server::service::{Cause, Unproven};
use balsa_state::access::AccessFault;
use balsa_storage::segments::SegmentsError;

fn put(key: &str) -> Value {
    json!({"request_put": {"key": key}})
}

fn delete(key: &str, end: &str) -> Value {
    json!({"request_delete_range": {"key": key, "range_end": end}})
}

fn nested(success: Vec<Value>, failure: Vec<Value>) -> Value {
    json!({"request_txn": {"success": success, "failure": failure}})
}

#[tokio::test]
async fn each_answer_has_its_revision_and_previous_values_only_if_they_were_asked_for() {
    let (_stub, etcd) = start().await;
    let (a1, a2, b) = (kv("a", "1", [2, 2, 1]), kv("a", "2", [2, 3, 2]), kv("b", "2", [4, 5, 2]));
    for (call, request, answer) in [
        ("Range", json!({"key": "a"}), json!({"revision": 1})),
        ("Put", json!({"key": "a", "value": "1", "prev_kv": true}), json!({"revision": 2})),
        ("Put", json!({"key": "a", "value": "2", "prev_kv": true}), json!({"revision": 3, "prev_kv": a1})),
        ("Put", json!({"key": "b", "value": "2"}), json!({"revision": 4})),
        ("Put", json!({"key": "b", "ignore_value": true, "ignore_lease": true}), json!({"revision": 5})),
        ("Range", json!({"key": "a", "range_end": "c"}), json!({"revision": 5, "kvs": [a2, b], "count": 2})),
        ("Range", json!({"key": "a", "revision": 2}), json!({"revision": 5, "kvs": [a1], "count": 1})),
        (
            "Range",
            json!({"key": "a", "range_end": "c", "limit": 1, "sort_order": "DESCEND"}),
            json!({"revision": 5, "kvs": [b], "more": true, "count": 2}),
        ),
        ("DeleteRange", json!({"key": "c"}), json!({"revision": 5})),
        (
            "DeleteRange",
            json!({"key": "a", "range_end": "c", "prev_kv": true}),
            json!({"revision": 6, "deleted": 2, "prev_kvs": [a2, b]}),
        ),
        ("Put", json!({"key": "a"}), json!({"revision": 7})),
        ("DeleteRange", json!({"key": "a"}), json!({"revision": 8, "deleted": 1})),
        ("Compact", json!({"revision": 3}), json!({"revision": 8})),
        ("Range", json!({"key": "a", "revision": 3}), json!({"revision": 8, "kvs": [a2], "count": 1})),
        ("Range", json!({"key": "a", "revision": 2}), COMPACTED.into()),
        ("Range", json!({"key": "a", "revision": 9}), FUTURE.into()),
        ("Compact", json!({"revision": 3}), COMPACTED.into()),
        ("Compact", json!({"revision": 9}), FUTURE.into()),
        ("Put", json!({"key": "a", "ignore_value": true}), "InvalidArgument: etcdserver: key not found".into()),
        ("Put", json!({"key": "a", "lease": 7}), NO_LEASE.into()),
    ] {
        assert_eq!(etcd.ask(call, request.clone()).await, answer, "{call} {request}");
    }
}

#[tokio::test]
async fn a_transaction_says_which_branch_it_took_and_goes_through_the_log_only_if_it_may_change_something() {
    let (stub, etcd) = start().await;
    let is_absent = json!([{"key": "a", "target": "CREATE", "create_revision": 0}]);
    let get = json!({"request_range": {"key": "a"}});
    let create = json!({"compare": is_absent, "success": [put("a")], "failure": [get]});
    let created = json!([{"response_put": {"header": {"revision": 2}}}]);
    assert_eq!(etcd.ask("Txn", create.clone()).await, json!({"revision": 2, "succeeded": true, "responses": created}));
    let found = json!([{"response_range": {"header": {"revision": 2}, "kvs": [kv("a", "", [2, 2, 1])], "count": 1}}]);
    assert_eq!(etcd.ask("Txn", create).await, json!({"revision": 2, "responses": found}));
    assert_eq!(stub.node.proposed(KEYS).len(), 2);

    let look = json!({"compare": is_absent, "failure": [get]});
    assert_eq!(etcd.ask("Txn", look).await, json!({"revision": 2, "responses": found}));
    assert!(stub.node.proposed(KEYS).is_empty());
}

#[tokio::test]
async fn a_header_has_the_present_term() {
    let (stub, etcd) = start().await;
    stub.node.driver().group(KEYS).elect(Some(balsa_server::stub::replica(1, 1)));
    assert_eq!(etcd.ask("Put", json!({"key": "a"})).await, json!({"header": header(2, 2)}));
    assert_eq!(etcd.ask("AuthStatus", json!({})).await["header"], header(2, 2));
}

#[tokio::test]
async fn a_senseless_request_is_refused_alone_in_either_branch_and_at_any_depth() {
    let (stub, etcd) = start().await;
    let sort = "InvalidArgument: etcdserver: invalid sort option";
    let (value, lease) =
        ("InvalidArgument: etcdserver: value is provided", "InvalidArgument: etcdserver: lease is provided");
    for (call, operation, request, refusal) in [
        ("Range", "request_range", json!({"range_end": "z"}), NO_KEY),
        ("RangeStream", "request_range", json!({"range_end": "z"}), NO_KEY),
        ("Range", "request_range", json!({"key": "a", "sort_order": 3}), sort),
        ("Range", "request_range", json!({"key": "a", "sort_target": 5}), sort),
        ("Put", "request_put", json!({"value": "1"}), NO_KEY),
        ("Put", "request_put", json!({"key": "a", "value": "1", "ignore_value": true}), value),
        ("Put", "request_put", json!({"key": "a", "lease": -1, "ignore_lease": true}), lease),
        ("DeleteRange", "request_delete_range", json!({"range_end": "\0"}), NO_KEY),
        ("Txn", "request_txn", json!({"compare": [{"key": "a"}, {"version": 1}]}), NO_KEY),
        ("Txn", "request_txn", json!({"success": [{}]}), "InvalidArgument: etcdserver: key not found"),
    ] {
        assert_eq!(etcd.ask(call, request.clone()).await, refusal, "{call} {request}");
        let second = vec![put("other"), json!({operation: request})];
        for within in [
            json!({"success": second}),
            json!({"failure": second}),
            json!({"failure": [nested(vec![], second.clone())]}),
        ] {
            assert_eq!(etcd.ask("Txn", within.clone()).await, refusal, "{within}");
        }
    }
    assert!(stub.node.proposed(KEYS).is_empty());
}

#[tokio::test]
async fn neither_branch_may_change_a_key_twice() {
    let (_stub, etcd) = start().await;
    for (operations, is_taken) in [
        (vec![put("a"), put("a")], false),
        (vec![delete("a", ""), put("a")], false),
        (vec![delete("a", ""), put("a\0"), delete("a", "")], true),
        (vec![delete("b", "d"), put("b")], false),
        (vec![delete("b", "d"), put("a"), put("d")], true),
        (vec![delete("d", "b"), put("c"), put("d")], true),
        (vec![delete("d", "b"), delete("c", "z"), put("e")], false),
        (vec![delete("a", "z"), delete("c", "d"), put("x")], false),
        (vec![delete("a", "z"), delete("c", "d"), put("b")], false),
        (vec![delete("c", "d"), delete("a", "z"), put("x")], false),
        (vec![delete("a", "b"), delete("c", "d"), put("b")], true),
        (vec![nested(vec![], vec![put("a"), put("a")])], false),
        (vec![nested(vec![], vec![put("a")]), put("a")], false),
        (vec![nested(vec![], vec![delete("a", "")]), put("a")], false),
        (vec![nested(vec![put("a")], vec![]), nested(vec![], vec![put("a")])], false),
        (vec![nested(vec![put("a")], vec![]), delete("a", "")], false),
        (vec![nested(vec![put("a")], vec![delete("a", "")])], true),
    ] {
        for branch in ["success", "failure"] {
            let answer = etcd.ask("Txn", json!({branch: operations})).await;
            let refusal = (!is_taken).then_some("InvalidArgument: etcdserver: duplicate key given in txn request");
            assert_eq!(answer.as_str(), refusal, "{branch}: {}", json!(operations));
        }
    }
}

#[tokio::test]
async fn comparisons_and_each_branch_have_128_operations_at_most() {
    let (_stub, etcd) = start().await;
    let get = json!({"request_range": {"key": "a"}});
    for (part, one) in [("compare", json!({"key": "a"})), ("success", get.clone()), ("failure", get.clone())] {
        let too_many = "InvalidArgument: etcdserver: too many operations in txn request";
        assert_eq!(etcd.ask("Txn", json!({part: vec![&one; 129]})).await, too_many, "{part}");
    }
    let full =
        json!({"compare": vec![json!({"key": "a"}); 128], "success": vec![&get; 128], "failure": vec![&get; 128]});
    etcd.must("Txn", full).await;
    etcd.must("Txn", json!({"success": [nested(vec![get; 127], vec![])]})).await;
}

#[tokio::test]
async fn a_request_has_one_and_a_half_mebibytes_at_most() {
    let (_stub, etcd) = start().await;
    // The key, and four tags with their lengths.
    let longest = "x".repeat((3 << 19) - 15);
    etcd.put("a", &longest).await;
    let too_large = "InvalidArgument: etcdserver: request is too large";
    assert_eq!(etcd.ask("Put", json!({"key": "ab", "value": longest})).await, too_large);
    assert_eq!(etcd.ask("Put", json!({"key": "a", "value": "x".repeat(4 << 20)})).await, too_large);
}

#[tokio::test]
async fn a_request_with_too_many_bytes_or_operations_is_not_decoded() {
    let (_stub, etcd) = start().await;
    // The decoder would fail at the last field, whose number is zero.
    let operations = [b"\x12\0".repeat(100_001), vec![0, 0]].concat();
    for (len, message, error) in [
        ((3 << 19) + 1, Vec::new(), "InvalidArgument: etcdserver: request is too large"),
        (operations.len() as u32, operations, "InvalidArgument: etcdserver: too many operations in txn request"),
    ] {
        let mut call = etcd.open("Txn");
        let framed = [&[0][..], &u32::to_be_bytes(len), &message].concat();
        call.requests.take().unwrap().send(framed.into()).unwrap();
        assert_eq!(call.next().await, error);
    }
}

#[tokio::test]
async fn a_streamed_range_comes_in_parts_and_the_last_has_the_count() {
    let (_stub, etcd) = start().await;
    for (key, kilobytes) in [("a", 1_100), ("b", 600), ("c", 1), ("d", 600), ("e", 1), ("f", 1)] {
        etcd.put(key, &"x".repeat(kilobytes * 1_000)).await;
    }
    let request = json!({"key": "a", "range_end": "z", "limit": 5, "sort_order": "ASCEND"});
    let mut parts = etcd.begin("RangeStream", request).heard().await;
    for part in &mut parts {
        *part = part["range_response"].take();
        part["kvs"] = part["kvs"].as_array().unwrap().iter().map(|kv| kv["key"].clone()).collect();
    }
    let last = json!({"header": header(7, 1), "kvs": ["d", "e"], "more": true, "count": 6});
    assert_eq!(parts, [json!({"kvs": ["a"]}), json!({"kvs": ["b", "c"]}), last]);
    assert_eq!(etcd.ask("RangeStream", json!({"key": "z"})).await, json!({"range_response": {"header": header(7, 1)}}));
}

#[tokio::test]
async fn a_streamed_range_is_neither_sorted_nor_filtered() {
    let (_stub, etcd) = start().await;
    for (order, target) in [("DESCEND", "KEY"), ("ASCEND", "MOD")] {
        let answer = etcd.ask("RangeStream", json!({"key": "a", "sort_order": order, "sort_target": target})).await;
        assert_eq!(answer, "Unimplemented: RangeStream does not support custom sort orders");
    }
    for filter in ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"] {
        let answer = etcd.ask("RangeStream", json!({"key": "a", filter: 1})).await;
        assert_eq!(answer, "Unimplemented: RangeStream does not support revision filters");
    }
}

#[tokio::test]
async fn without_a_majority_only_serializable_reads_are_answered() {
    let (stub, etcd) = start().await;
    etcd.put("a", "1").await;
    assert_eq!(etcd.keys().await, json!(["a"]));
    stub.node.set_majority(KEYS, false);
    let get = |serializable| json!({"request_range": {"key": "a", "serializable": serializable}});
    assert_eq!(etcd.keys().await, json!(["a"]));
    etcd.must("Txn", json!({"success": [get(true)]})).await;
    for (call, request) in [
        ("Range", json!({"key": "a"})),
        ("RangeStream", json!({"key": "a"})),
        ("Txn", json!({"success": [get(true)], "failure": [get(false)]})),
        ("Txn", json!({"compare": [{"key": "a"}]})),
        ("Put", json!({"key": "a"})),
        ("LeaseGrant", json!({"TTL": 5})),
        ("LeaseKeepAlive", json!({"ID": 7})),
        ("LeaseTimeToLive", json!({"ID": 7})),
        ("LeaseLeases", json!({})),
        ("Lock", json!({"name": "a", "lease": 7})),
        ("Leader", json!({"name": "a"})),
        ("Observe", json!({"name": "a"})),
        ("Hash", json!({})),
        ("HashKV", json!({})),
        ("Snapshot", json!({})),
    ] {
        assert_eq!(etcd.ask(call, request).await, NO_LEADER, "{call}");
    }
}

/// Clients compare both, and decide by them whether to try again or to log in again.
#[test]
fn errors_have_etcds_codes_and_texts() {
    let what = String::new;
    let rejected = |rejection| Cause::Rejected { what: what(), rejection: Rejection::Keys(rejection) };
    let command = |source| Cause::Command { what: what(), source };
    let no_space = (Code::ResourceExhausted, "mvcc: database space exceeded");
    let timed_out = (Code::Unavailable, "request timed out");
    let damage = SegmentsError::Removed { file: Default::default() };
    for (cause, (code, text)) in [
        (rejected(KeysRejection::NoSpace), no_space),
        (command(CommandError::DiskFull { group: GroupId(1), full: Vec::new() }), no_space),
        (Cause::Access { change: what(), fault: AccessFault::Full }, no_space),
        (rejected(KeysRejection::AnswerTooLarge), (Code::InvalidArgument, "request is too large")),
        (Cause::TooLarge { what: "", actual: 2, limit: 1 }, (Code::InvalidArgument, "request is too large")),
        (Cause::Invalid(what()), (Code::FailedPrecondition, "not capable")),
        (Cause::NoQuorum { what: what(), missing: Vec::new() }, (Code::Unavailable, "no leader")),
        (Cause::Unknown { what: what(), reason: what(), missing: Vec::new() }, timed_out),
        (command(CommandError::ShuttingDown { handed_over: true }), timed_out),
        (Cause::ShuttingDown, (Code::Unavailable, "server stopped")),
        (Cause::Overloaded(what()), (Code::ResourceExhausted, "too many requests")),
        (Cause::Storage { what: what(), source: damage }, (Code::DataLoss, "corrupt cluster")),
        (Cause::Unauthenticated(Unproven::BadToken), (Code::Unauthenticated, "invalid auth token")),
        (Cause::Unauthenticated(Unproven::Outdated), (Code::Unauthenticated, "invalid auth token")),
    ] {
        let status = to_status(cause.into());
        assert_eq!((status.code(), status.message()), (code, &*format!("etcdserver: {text}")));
        assert!(!status.details().is_empty(), "Balsa's client reads there whether it may have happened");
    }
}

#[test]
fn a_refusal_that_etcd_has_no_words_for_keeps_its_own() {
    assert_eq!(
        words(&to_status(Cause::TopicExists("t".into()).into())),
        format!("Unknown: {}", Cause::TopicExists("t".into()))
    );
}

#[test]
fn a_part_may_be_as_large_as_its_bound() {
    let texts = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| (*text).to_owned()));
    // Each takes two bytes more than its text.
    let divided = crate::divide(texts(&["a", "b", "c", "dd", "too large", "e"]), 6);
    assert_eq!(divided, ([&["a", "b"][..], &["c"], &["dd"], &["too large"]].map(texts).into(), texts(&["e"])));
}

/// Vitess recognises a held lock by that lease.
#[tokio::test]
async fn a_keys_only_range_has_the_lease_of_each_key() {
    let (_stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    etcd.must("Put", json!({"key": "a", "value": "1", "lease": 7})).await;
    let range = json!({"key": "a", "keys_only": true});
    let expected = json!([leased(7, kv("a", "", [2, 2, 1]))]);
    assert_eq!(etcd.must("Range", range.clone()).await["kvs"], expected);
    assert_eq!(etcd.must("RangeStream", range.clone()).await["range_response"]["kvs"], expected);
    let read = json!({"request_range": range});
    for success in [json!([read]), json!([read, {"request_put": {"key": "b"}}])] {
        let answer = etcd.must("Txn", json!({"success": success})).await;
        assert_eq!(answer["responses"][0]["response_range"]["kvs"], expected);
    }
}
