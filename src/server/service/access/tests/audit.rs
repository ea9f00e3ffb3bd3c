//! What the log and the list of refusals say.

use super::*;
use crate::arrival::Arrival;
use crate::service::Cause;
use crate::stub::callers::HOST;
use balsa_budget::Port;
use balsa_client::{NewTopic, NodeMark};
use balsa_common::ids::{Incarnation, NodeId, Offset};
use balsa_state::catalog::{SettingsChange, TopicDefaults};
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
        let _ = caller.access().audited("act".into(), ready(result)).await;
    }
    assert!(futures::poll!(Box::pin(ann.access().audited("leave".into(), pending::<Result<(), Cause>>()))).is_pending());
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
        let _ = stub
            .service
            .access()
            .audited_for(Some(Incarnation([directory; 16])), directory.to_string(), ready(result))
            .await;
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
            !user.access().may(Operation::Read, Kind::Topic, "unasked")
                && user.access().permit(Operation::Read, Kind::Topic, "t").is_err()
        );
    }
    assert!(stub.enter(Proof::Anonymous, None).await.access().log_in("my-password", b"ann").await.is_err());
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
        assert_eq!(outcome(ann.access().permit_keys(Operation::Read, key.as_bytes(), b"")), "ok");
    }
    stub.change_rights([grant("ann", Operation::Read, Kind::Keys, "b")]).await;
    for (local_only, silent) in [(true, vec![]), (false, vec![NodeId(2), NodeId(3)])] {
        let refusals = stub.service.access().refusals(local_only).await.unwrap();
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
        assert!(stub.user(&number.to_string()).await.access().permit_cluster(Operation::Alter).is_err());
    }
    assert_eq!(stub.node.logged("refused").len(), 256);
    assert!(futures::poll!(Box::pin(stub.service.access().sum_up_refusals())).is_pending());
    let counts = stub.node.logged("refused");
    assert!(counts.len() == 1 && counts[0].contains(r#""more":4,"#), "{counts:?}");
}

#[tokio::test]
async fn a_line_says_who_asked_from_where_at_which_node_and_when_and_repeated_refusals_are_counted() {
    let stub = guarded([]).await;
    let (ann, bob, before) = (stub.user("ann").await, stub.user("bob").await, stub.clock.now().0);
    for caller in [&ann, &ann, &ann, &bob] {
        assert!(caller.access().permit(Operation::Read, Kind::Topic, "t").is_err());
    }
    assert!(futures::poll!(Box::pin(stub.service.access().sum_up_refusals())).is_pending());
    assert!(ann.access().permit_keys(Operation::Read, &[b'k'; 2_000], b"").is_err());
    let mut lines: Vec<Value> =
        stub.node.logged("\"audit\"").iter().map(|line| serde_json::from_str(line).unwrap()).collect();
    for line in &mut lines {
        let time = line.as_object_mut().unwrap().remove("time_ms").unwrap().as_u64().unwrap();
        assert!((before..=stub.clock.now().0).contains(&time));
    }
    let first = |user| {
        let reason = format!("user {user} may not read topic 't'");
        json!({"audit": "refused", "user": user, "host": HOST, "node": 1, "action": "read topic 't'", "reason": reason})
    };
    let counted = json!({"audit": "refused", "user": "ann", "host": HOST, "node": 1, "more": 2});
    assert_eq!(lines[..3], [first("ann"), first("bob"), counted]);
    assert!(["action", "reason"].iter().all(|text| lines[3][text].as_str().unwrap().len() <= 1_024), "{}", lines[3]);
}

#[tokio::test]
async fn each_change_of_an_operator_has_a_line_and_a_dry_run_has_none() {
    let stub = ServingNode::among(3).await;
    stub.reach(&[2]);
    stub.lead_new_partitions();
    let service = &stub.service;
    let new = NewTopic { replication: Some(1), ..NewTopic::default() };
    service.topics().create_topic("t", &new, Default::default()).await.unwrap();
    service.topics().alter_topic("t", Some(2), Some(700)).await.unwrap();
    let change = SettingsChange { retention_ms: Some(Some(5)), retention_bytes: Some(None), has_log_time: None };
    service.topics().set_topic("t", change).await.unwrap();
    service
        .topics()
        .set_topic_defaults(TopicDefaults { create_topics: Some(true), topic_partitions: None })
        .await
        .unwrap();
    let target = service.target_for(Operation::Alter, "t", 0).await.unwrap();
    service.appends().trim(&target, Offset(1)).await.unwrap_err();
    service.nodes().transfer_leader(&target, NodeId(1)).await.unwrap();
    for dry_run in [true, false] {
        service.nodes().move_partition(&target, &[NodeId(2)], dry_run).await.unwrap();
    }
    for dry_run in [true, false] {
        service.nodes().set_replication("t", 2, dry_run).await.unwrap();
        service.nodes().mark_node(NodeId(3), None, NodeMark::Lost, dry_run, true).await.unwrap();
    }
    service.nodes().mark_node(NodeId(3), None, NodeMark::None, false, false).await.unwrap();
    service.recovery().accounts(1).await.unwrap();
    service.topics().delete_topic("t", false).await.unwrap();
    let expected = [
        "create topic t",
        "alter topic t, partitions = 2, batch_bytes_max = 700",
        "alter topic t, retention_ms = 5, retention_bytes = none",
        "set the topic defaults: create_topics = true",
        "trim t/0 to offset 1",
        "make node 1 the leader of t/0",
        "move t/0 to nodes 2",
        "give topic t 2 replicas",
        "mark node 3 as lost, by force",
        "mark node 3 as none",
        "mark data-loss reports as read, through 1",
        "delete topic t",
    ];
    let line = |action: &str| json!([if action.starts_with("trim") { "failed" } else { "done" }, "(a node)", action]);
    assert_eq!(lines(&stub), json!(expected.map(line)));
}

#[tokio::test]
async fn a_caller_without_a_name_has_a_line_wherever_it_is_turned_away() {
    let stub = guarded([]).await;
    let from = async |host: &str| {
        let arrival = Arrival::new(host.into(), Port::Clients, Proof::Anonymous);
        stub.service.access().enter(&arrival, None, None).await.unwrap()
    };
    assert_eq!(outcome(from("first").await.access().admit_request("Fetch")), NO_NAME);
    assert_eq!(outcome(from("second").await.access().describe_access().await), NO_NAME);
    assert_eq!(lines(&stub), json!([["refused", null, "enter"], ["refused", null, "describe cluster"]]));
}

#[tokio::test]
async fn a_cluster_without_users_counts_no_refusals() {
    let stub = ServingNode::among(1).await;
    assert_eq!(outcome(stub.user("ann").await.access().permit(Operation::Read, Kind::Topic, "t")), "ok");
    assert_eq!(stub.service.access().refusals(true).await.unwrap().counts.len(), 0);
}

#[tokio::test]
async fn a_change_of_rights_has_one_line_with_all_its_parts() {
    let stub = guarded([]).await;
    let admin = stub.user("admin").await;
    for _again in 0..2 {
        let _ = admin
            .access()
            .change_access(vec![AddUser("ann".into()), grant("ann", Operation::Read, Kind::Topic, "t")])
            .await;
    }
    let action = "add user ann, grant that User:ann may read topic 't'";
    assert_eq!(lines(&stub), json!([["done", "admin", action], ["failed", "admin", action]]));
}

#[tokio::test]
async fn refusals_that_are_permitted_by_now_make_room_though_nobody_asks_for_the_list() {
    let stub = guarded([]).await;
    let ann = stub.user("ann").await;
    let is_refused = |topic: &str| ann.access().permit(Operation::Read, Kind::Topic, topic).is_err();
    assert!((0..200).all(|number| is_refused(&format!("old-{number}"))));
    stub.change_rights([grant("ann", Operation::Read, Kind::Topic, "old-*")]).await;
    assert!(futures::poll!(Box::pin(stub.service.access().sum_up_refusals())).is_pending());
    assert!(is_refused("new"));
    let refusals = stub.service.access().refusals(true).await.unwrap();
    assert_eq!((refusals.counts.len(), refusals.unlisted), (1, 0));
}
