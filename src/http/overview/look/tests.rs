//! What the page is told of nodes, topics and groups, and what a user with few rights is not.

use super::*;
use balsa_access::AccessChange;
use balsa_client::Leader;
use balsa_common::ids::{Offset, Term};
use balsa_common::level::Level;
use balsa_common::metrics::Failure;
use balsa_common::usage::Usage;
use balsa_group::driver::{DiskSpace, DriverRequest};
use balsa_monitoring::figures::ConsumerLag;
use balsa_monitoring::problem::ProblemKind;
use balsa_server::stub::callers::grant;
use balsa_server::stub::serving::ServingNode;
use balsa_server::stub::{at_once, StubNode};
use balsa_state::catalog::{CatalogCommand, SettingsChange, TopicKind};

/// Node 1 leads `t` and reaches neither of the two others. Nobody leads `u`, which is to move.
async fn cluster() -> ServingNode {
    let stub = ServingNode::of(StubNode::among(3, Level::NEWEST).await);
    let [t, u] = ["t", "u"].map(|name| stub.node.create_topic(name, 3));
    stub.node.host(t, TopicKind::Records);
    stub.node.place(u, &[2]);
    stub
}

fn focus() -> Focus {
    Focus { topic: Some("t".into()), group: None, subject: None }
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
    look.survey.problems = [ProblemKind::RecordsLost, ProblemKind::MetadataLeaderless].map(Problem::sample).into();
    look.survey.notes.push("a note on t".into());
    let json = look.to_json(&ann, &focus(), None);
    let whole = ["user", "has_rights", "is_whole", "notes", "partitions"].map(|field| &json[field]);
    assert_eq!(json!(whole), json!(["ann", true, false, [], []]));
    assert_eq!(column(&json["problems"], "kind"), json!(["metadata_leaderless"]));
    assert_eq!(json!([column(&json["topics"], "name"), column(&json["topics"], "moves")]), json!([["u"], [[]]]));
    assert_eq!(column(&json["nodes"], "work"), json!([null, null, null]));
}

#[tokio::test]
async fn a_group_is_behind_by_what_can_still_be_read_and_a_partition_names_the_followers_that_lag() {
    let stub = cluster().await;
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    let status = |topic: &str, partition| {
        let leader = Some(Leader { node: NodeId(1), term: Term(4), address: String::new() });
        let mut status = PartitionStatus::new(topic.into(), partition, leader, vec![NodeId(1), NodeId(2), NodeId(3)]);
        status.start = Offset(10);
        status.tail = Some(Offset(30));
        status.lag = vec![(NodeId(2), 0), (NodeId(3), 5)];
        status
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
async fn a_topic_has_its_settings_its_sizes_and_its_rates_since_the_earlier_look() {
    let stub = ServingNode::among(1).await;
    let groups = ["s", "t"].map(|name| stub.topic(name, 1, 1)[0]);
    let change =
        SettingsChange { retention_ms: Some(Some(60_000)), retention_bytes: Some(Some(1 << 30)), has_log_time: None };
    stub.change(CatalogCommand::SetTopic { name: "t".into(), change });
    let look = async |records| {
        stub.set_figures(vec![(groups[0], 1), (groups[1], records)]);
        Look::take(&stub.service, &focus()).await.unwrap()
    };
    let (earlier, mut look) = (look(3).await.into_figures(), look(9).await);
    look.figures.topics[1].disk_bytes = 2_700;
    let json = look.to_json(&stub.service, &focus(), Some((Duration::from_secs(2), &earlier)));
    let expected = json!({
        "name": "t", "replication": 1, "retention_ms": 60_000, "retention_bytes": 1 << 30, "records": 9, "bytes": 900,
        "id": stub.catalog().topic("t").unwrap().id.to_string(), "compacted": false, "mirrored": false, "archived_bytes": 0,
        "disk_bytes": 2_700, "records_second": 3.0, "bytes_second": 30.0, "leaders": [1], "short": [], "moves": [],
    });
    assert_eq!((&json["topics"][1], &json["topics"][0]["records_second"]), (&expected, &json!(0.0)));
}

#[tokio::test]
async fn a_node_has_its_address_its_version_its_usage_and_a_mark_that_only_operators_see() {
    let stub = cluster().await;
    let (node, incarnation) = (NodeId(3), stub.catalog().node(NodeId(3)).unwrap().incarnation);
    stub.metrics.appends.durations.add(Duration::ZERO, 3);
    stub.metrics.journal_syncs.add(Duration::ZERO, 4);
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    look.survey.status.nodes[0].usage = Some(Usage { cpu_us: 5, resident_bytes: 6, written_bytes: 7 });
    let json = look.to_json(&stub.service, &focus(), None);
    let (third, work) = (&json["nodes"][2], &json["nodes"][0]["work"]);
    assert_eq!(
        json!([third["id"], third["address"], third["version"], third["mark"]]),
        json!([3, "127.0.0.3:1", "1.0.0", null])
    );
    assert_eq!([&work["appends"][0], &work["syncs"][0], &work["cpu_us"], &work["resident_bytes"]], [3, 4, 5, 6]);
    assert_eq!(json!([json["node"], json["cluster"], json["bounds_us"][0]]), json!([1, "07".repeat(16), 100]));
    let mark = |mark| CatalogCommand::MarkNode { node, incarnation, mark };
    for (command, word) in [
        (mark(NodeMark::Draining), "draining"),
        (mark(NodeMark::Leaving), "leaving"),
        (CatalogCommand::GiveUpNode { node, incarnation, forced: true }, "lost"),
    ] {
        stub.change(command);
        for (is_whole, shown) in [(true, json!(word)), (false, Value::Null)] {
            look.is_whole = is_whole;
            assert_eq!(look.to_json(&stub.service, &focus(), None)["nodes"][2]["mark"], shown);
        }
    }
}

#[tokio::test]
async fn a_leader_that_only_the_catalog_names_is_not_shown() {
    let stub = cluster().await;
    stub.give_away(stub.catalog().topic("u").unwrap().groups[0], 2);
    let json = Look::take(&stub.service, &focus()).await.unwrap().to_json(&stub.service, &focus(), None);
    assert_eq!(column(&json["topics"], "leaders"), json!([[1], [0]]));
}

#[tokio::test]
async fn rights_on_keys_alone_make_the_page_ask_for_a_user_and_name_its_prefixes() {
    let stub = cluster().await;
    let seen = async |service: &Service| {
        let json = Look::take(service, &focus()).await.unwrap().to_json(service, &focus(), None);
        json!([json["has_rights"], json["keys"]])
    };
    assert_eq!(seen(&stub.service).await, json!([false, {"exist": false, "prefixes": []}]));
    stub.create_keys(3);
    stub.administer([grant("ann", Operation::Read, Kind::Keys, "/app/*"), AccessChange::SwitchKeys(true)]).await;
    assert_eq!(seen(&stub.user("ann").await).await, json!([true, {"exist": true, "prefixes": ["/app/"]}]));
}

#[tokio::test]
async fn a_group_has_its_lag_and_its_members_and_no_place_in_a_topic_that_the_user_may_not_see() {
    let stub = cluster().await;
    stub.allow_ann(&[(Operation::Describe, Kind::Topic, "t")]);
    let ann = stub.user("ann").await;
    let mut look = Look::take(&ann, &focus()).await.unwrap();
    let [t, u] = ["t", "u"].map(|topic| wire::GroupPosition { topic: topic.into(), partition: 0, offset: 0 });
    let (id, client, host) = ("id".into(), "app".into(), "host".into());
    let members = vec![wire::GroupMember { id, client, host, partitions: vec![t, u.clone()] }];
    look.group =
        Some(wire::ConsumerGroup { state: "Stable".into(), members, positions: vec![u], ..Default::default() });
    look.figures.lags.push(ConsumerLag {
        unaccepted: Default::default(),
        group: "g".into(),
        topic: "t".into(),
        members: 1,
        records: 2,
        trimmed: 0,
        silent_partitions: 3,
        queue: None,
    });
    let json = look.to_json(&ann, &focus(), None);
    assert_eq!(
        json["lags"],
        json!([{"group": "g", "topic": "t", "members": 1, "records": 2, "silent_partitions": 3, "is_share": false}])
    );
    let expected = json!({
        "state": "Stable",
        "members": [{"id": "id", "client": "app", "host": "host", "partitions": 2}],
        "positions": [{"topic": "t", "partition": 0, "offset": null, "behind": null, "client": "app"}],
    });
    assert_eq!(json["group"], expected);
}

#[tokio::test]
async fn a_look_does_not_wait_for_a_majority_of_the_catalog() {
    let stub = cluster().await;
    let _unanswered = stub.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    assert_eq!(at_once(Look::take(&stub.service, &focus())).await.unwrap().survey.status.nodes.len(), 3);
}

#[tokio::test]
async fn an_operator_gets_the_notes_and_each_problem_with_its_advice() {
    let stub = cluster().await;
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    let problems = [ProblemKind::Other, ProblemKind::MetadataLeaderless];
    (look.survey.problems, look.survey.notes) = (problems.map(Problem::sample).into(), vec!["a note".into()]);
    let before = stub.clock.now().0;
    let json = look.to_json(&stub.service, &focus(), None);
    let advised = |kind: ProblemKind, is_grave| {
        let (text, kind) = (Problem::sample(kind).to_string(), kind.definition());
        json!({"kind": kind.name, "text": text, "advice": kind.advice, "is_grave": is_grave})
    };
    assert_eq!(json["problems"], json!([advised(problems[0], false), advised(problems[1], true)]));
    assert_eq!(json!([json["notes"], json["is_whole"]]), json!([["a note"], true]));
    assert!((before..=stub.clock.now().0).contains(&json["time_ms"].as_u64().unwrap()));
}

#[tokio::test]
async fn each_node_has_its_own_work_and_state_and_leads_only_what_it_vouches_for() {
    let stub = ServingNode::among(3).await;
    stub.give_away(stub.topic("t", 1, 2)[0], 2);
    stub.reach(&[2]);
    let mut look = Look::take(&stub.service, &focus()).await.unwrap();
    for (node, state) in look.survey.status.nodes.iter_mut().zip([NodeState::Up, NodeState::Up, NodeState::Down]) {
        node.state = state;
    }
    let json = look.to_json(&stub.service, &focus(), None);
    assert_eq!(json!([json["topics"][0]["leaders"], json["topics"][0]["short"]]), json!([[0], []]));
    assert_eq!([0, 1, 2].map(|node| json["nodes"][node]["work"].is_object()), [true, false, false]);
}
