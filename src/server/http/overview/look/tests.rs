//! What the page is told of nodes, topics and groups, and what a user with few rights is not.

use super::*;
use crate::client::Leader;
use crate::common::access::AccessChange;
use crate::common::ids::{Offset, Term};
use crate::common::level::Level;
use crate::common::metrics::Failure;
use crate::group::driver::DiskSpace;
use crate::server::stub::callers::grant;
use crate::server::stub::serving::ServingNode;
use crate::server::stub::StubNode;
use crate::state::catalog::TopicKind;

/// Node 1 leads `t` and reaches neither of the two others. Nobody leads `u`, which is to move.
async fn cluster() -> ServingNode {
    let stub = ServingNode::of(StubNode::among(3, Level::NEWEST).await);
    let [t, u] = ["t", "u"].map(|name| stub.node.create_topic(name, 3));
    stub.node.host(t, TopicKind::Records);
    stub.node.place(u, &[2]);
    stub
}

fn focus() -> Focus {
    Focus { topic: Some("t".into()), group: None }
}

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[tokio::test]
async fn nodes_and_topics_have_their_leaders_their_work_and_no_figures_that_leave_partitions_out() {
    let stub = cluster().await;
    let (appends, reads) = (&stub.metrics.appends, &stub.metrics.reads);
    (1..).zip([&appends.records, &appends.bytes, &reads.records, &reads.bytes]).for_each(|(amount, it)| it.add(amount));
    for (failure, times) in [(Failure::Refused, 100), (Failure::NoLeader, 2), (Failure::ShuttingDown, 3)] {
        appends.failed(failure, times);
    }
    stub.node.driver().status.disk = DiskSpace { free_bytes: 7, reserve_bytes: 6, reserve_reached: false };
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    look.survey.status.nodes[2].state = NodeState::Down;
    let json = look.to_json(&stub.service, &focus(), None);

    let work = [
        "appended_records",
        "appended_bytes",
        "read_records",
        "read_bytes",
        "failed_appends",
        "reserve_bytes",
        "free_bytes",
    ];
    assert_eq!(json!(work.map(|field| &json["nodes"][0]["work"][field])), json!([1, 2, 3, 4, 5, 6, 7]));
    let nodes = ["state", "leads", "replicas"].map(|field| column(&json["nodes"], field));
    assert_eq!(json!(nodes), json!([["up", "unknown", "down"], [1, 0, 0], [2, 2, 2]]));
    let topics = ["name", "leaders", "short", "moves", "records"].map(|field| column(&json["topics"], field));
    assert_eq!(
        json!(topics),
        json!([["t", "u"], [[1], [0]], [[0], [0]], [[], [{"partition": 0, "to": [2]}]], [null, null]])
    );
}

#[tokio::test]
async fn a_user_who_may_not_describe_the_cluster_hears_no_name_of_another_topic() {
    let stub = cluster().await;
    stub.create_keys(3);
    stub.administer([grant("ann", Operation::Describe, Kind::Topic, "u"), AccessChange::SwitchRest(true)]).await;
    let ann = stub.user("ann").await;
    let mut look = Look::take(&ann, &focus()).await.unwrap();
    look.survey.status.problems = ["t/0 has lost records", "the catalog has no leader"].map(String::from).into();
    look.survey.notes.push("a note on t".into());
    let json = look.to_json(&ann, &focus(), None);
    let whole = ["user", "has_rights", "is_whole", "notes", "partitions"].map(|field| &json[field]);
    assert_eq!(json!(whole), json!(["ann", true, false, [], []]));
    assert_eq!(column(&json["problems"], "text"), json!(["the catalog has no leader"]));
    assert_eq!(json!([column(&json["topics"], "name"), column(&json["topics"], "moves")]), json!([["u"], [[]]]));
    assert_eq!(column(&json["nodes"], "work"), json!([null, null, null]));
}

#[tokio::test]
async fn a_group_is_behind_by_what_can_still_be_read_and_a_partition_names_the_followers_that_lag() {
    let stub = cluster().await;
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    let status = |topic: &str, partition| PartitionStatus {
        topic: topic.into(),
        partition,
        leader: Some(Leader { node: NodeId(1), term: Term(4), address: String::new() }),
        replicas: vec![NodeId(1), NodeId(2), NodeId(3)],
        start: Offset(10),
        tail: Some(Offset(30)),
        lag: vec![(NodeId(2), 0), (NodeId(3), 5)],
    };
    look.survey.status.partitions =
        vec![status("s", 0), status("t", 0), status("t", 1), status("t", 2), status("u", 0)];
    let position = |partition, offset| wire::GroupPosition { topic: "t".into(), partition, offset };
    let member = wire::GroupMember {
        client: "app".into(),
        partitions: vec![position(1, 0), position(2, 0)],
        ..Default::default()
    };
    let positions = vec![position(0, 25), position(1, 3)];
    look.group = Some(wire::ConsumerGroup { members: vec![member], positions, ..Default::default() });

    let json = look.to_json(&stub.service, &focus(), None);
    let positions = ["offset", "behind", "client"].map(|field| column(&json["group"]["positions"], field));
    assert_eq!(json!(positions), json!([[25, 3, null], [5, 20, 20], [null, "app", "app"]]));
    let partition = |number| json!({"partition": number, "term": 4, "replicas": [1, 2, 3], "start": 10, "tail": 30, "behind": [[3, 5]]});
    assert_eq!(json["partitions"], json!([0, 1, 2].map(partition)));
}

#[tokio::test]
async fn a_replica_that_is_being_fed_is_a_problem_only_if_a_follower_that_is_up_lacks_more_than_a_few_entries() {
    let stub = cluster().await;
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    look.survey.status.problems = vec!["node 2 is being fed 1 replica".into()];
    for (state, entries, problems) in [(NodeState::Up, 8, 0), (NodeState::Up, 9, 1), (NodeState::Down, 9, 0)] {
        (look.survey.status.nodes[1].state, look.survey.status.partitions[0].lag) = (state, vec![(NodeId(2), entries)]);
        assert_eq!(look.to_json(&stub.service, &focus(), None)["problems"].as_array().unwrap().len(), problems);
    }
}
