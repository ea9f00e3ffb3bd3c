//! What the log and the list of refusals say.

use super::*;
use crate::common::ids::{Incarnation, NodeId};
use crate::server::service::Cause;
use crate::server::stub::callers::HOST;
use serde_json::{json, Value};
use std::future::{pending, ready};

/// Outcome, user and action of each line since the last call.
fn lines(stub: &ServingNode) -> Value {
    let lines = stub.node.logged("\"audit\"").into_iter().map(|line| serde_json::from_str::<Value>(&line).unwrap());
    lines.map(|line| json!([line["audit"], line["user"], line["action"]])).collect()
}

#[tokio::test]
async fn a_change_is_done_failed_or_unknown_also_if_its_caller_hangs_up() {
    let stub = guarded([]).await;
    let (ann, holder) = (stub.user("ann").await, stub.enter(Proof::Node, None).await);
    let in_doubt = Cause::Unknown { what: String::new(), reason: String::new(), missing: Vec::new() };
    for (caller, result) in [(&ann, Ok(())), (&holder, Err(Cause::ShuttingDown)), (&stub.service, Err(in_doubt))] {
        let _ = caller.audited("act".into(), ready(result)).await;
    }
    assert!(futures::poll!(Box::pin(ann.audited("leave".into(), pending::<Result<(), Cause>>()))).is_pending());
    let expected = json!([
        ["done", "ann", "act"],
        ["failed", "(a node's key)", "act"],
        ["unknown", "(a node)", "act"],
        ["unknown", "ann", "leave"],
    ]);
    assert_eq!(lines(&stub), expected);
}

#[tokio::test]
async fn a_directory_that_asks_again_has_one_line_for_each_outcome() {
    let stub = guarded([]).await;
    for (directory, is_done) in [(1, false), (1, false), (2, false), (1, true), (1, true)] {
        let result = is_done.then_some(()).ok_or(Cause::ShuttingDown);
        let _ =
            stub.service.audited_for(Some(Incarnation([directory; 16])), directory.to_string(), ready(result)).await;
    }
    assert_eq!(
        lines(&stub),
        json!([["failed", "(a node)", "1"], ["failed", "(a node)", "2"], ["done", "(a node)", "1"]])
    );
}

#[tokio::test]
async fn the_first_refusal_of_each_caller_has_a_line_and_a_name_that_is_no_users_is_kept_out() {
    let stub = guarded([]).await;
    for name in ["ann", "bob", "ann"] {
        let user = stub.user(name).await;
        assert!(
            !user.may(Operation::Read, Kind::Topic, "unasked")
                && user.permit(Operation::Read, Kind::Topic, "t").is_err()
        );
    }
    assert!(stub.enter(Proof::Anonymous, None).await.log_in("my-password", b"ann").await.is_err());
    let expected = json!([
        ["refused", "ann", "read topic 't'"],
        ["refused", "bob", "read topic 't'"],
        ["refused", null, "log in as an unknown user"],
    ]);
    assert_eq!(lines(&stub), expected);
}

#[tokio::test]
async fn while_rights_are_off_refusals_are_counted_and_not_logged_and_silent_nodes_are_named() {
    let stub = ServingNode::among(3).await;
    stub.administer([]).await;
    let ann = stub.user("ann").await;
    for key in ["a", "b", "a", &"long".repeat(1_000)] {
        assert_eq!(outcome(ann.permit_keys(Operation::Read, key.as_bytes(), b"")), "ok");
    }
    stub.change_rights([grant("ann", Operation::Read, Kind::Keys, "b")]).await;
    for (local_only, silent) in [(true, vec![]), (false, vec![NodeId(2), NodeId(3)])] {
        let refusals = stub.service.refusals(local_only).await.unwrap();
        let rows = refusals
            .counts
            .iter()
            .map(|(it, count)| json!([it.user.as_deref(), *it.host, it.permission.to_string(), count]));
        assert_eq!(rows.collect::<Value>(), json!([["ann", HOST, "read keys 'a'", 2]]));
        assert_eq!((refusals.unlisted, refusals.silent_nodes), (1, silent));
    }
    assert_eq!(lines(&stub), json!([]));
}

#[tokio::test]
async fn the_log_names_256_callers_a_minute_and_counts_the_others_as_one() {
    let stub = guarded([]).await;
    for number in 0..260 {
        assert!(stub.user(&number.to_string()).await.permit_cluster(Operation::Alter).is_err());
    }
    assert_eq!(stub.node.logged("refused").len(), 256);
    assert!(futures::poll!(Box::pin(stub.service.sum_up_refusals())).is_pending());
    let counts = stub.node.logged("refused");
    assert!(counts.len() == 1 && counts[0].contains(r#""more":4,"#), "{counts:?}");
}
