//! Groups of consumers by hand: members that come back, positions that mean nothing, topics that are made again.

use super::connections::{ask, connect};
use crate::support::large_keys::wait_for_snapshots;
use crate::support::{expect, json_lines, printed, run, wait_for, wait_until, Cluster, Signal};
use balsa::client::NewTopic;
use balsa::kafka::apis;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::Bytes;
use std::net::TcpStream;
use std::time::Duration;

const GROUP: &str = "readers";
const NO_GENERATION: i32 = -1;
/// The shortest session that is taken, and one that outlasts a test.
const SHORT_MS: i32 = 6_000;
const LONG_MS: i32 = 300_000;

fn join(connection: &mut TcpStream, member: &str, instance: Option<&str>) -> JoinGroupResponse {
    join_for(connection, member, instance, LONG_MS)
}

fn join_for(connection: &mut TcpStream, member: &str, instance: Option<&str>, session_ms: i32) -> JoinGroupResponse {
    let request = |member: &str| JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: session_ms,
        rebalance_timeout_ms: session_ms,
        member_id: member.into(),
        group_instance_id: instance.map(Into::into),
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: "topics".into() }],
        ..JoinGroupRequest::default()
    };
    let joined: JoinGroupResponse = ask(connection, apis::JOIN_GROUP, &request(member));
    match joined.error_code {
        errors::MEMBER_ID_REQUIRED => ask(connection, apis::JOIN_GROUP, &request(&joined.member_id)),
        _ => joined,
    }
}

/// Partition 0 of a topic, as Java's consumers write an assignment.
fn all_of(topic: &str) -> Bytes {
    let len = (topic.len() as u16).to_be_bytes();
    [&[0, 1, 0, 0, 0, 1][..], &len, topic.as_bytes(), &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]].concat().into()
}

fn sync(connection: &mut TcpStream, joined: &JoinGroupResponse, assignment: Bytes) -> SyncGroupResponse {
    let assignments = vec![SyncAssignment { member_id: joined.member_id.clone(), assignment }];
    let request = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments,
        ..SyncGroupRequest::default()
    };
    ask(connection, apis::SYNC_GROUP, &request)
}

fn heartbeat(connection: &mut TcpStream, joined: &JoinGroupResponse, instance: Option<&str>) -> i16 {
    let request = HeartbeatRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: instance.map(Into::into),
    };
    ask::<HeartbeatResponse>(connection, apis::HEARTBEAT, &request).error_code
}

fn commit(connection: &mut TcpStream, member: &str, generation: i32, positions: &[(i32, i64)]) -> Vec<i16> {
    let position = |(partition_index, committed_offset): &(i32, i64)| OffsetCommitPartition {
        partition_index: *partition_index,
        committed_offset: *committed_offset,
        ..OffsetCommitPartition::default()
    };
    let topics = vec![OffsetCommitTopic { name: "read".into(), partitions: positions.iter().map(position).collect() }];
    let (group_id, member_id) = (GROUP.into(), member.into());
    let request = OffsetCommitRequest {
        group_id,
        generation_id: generation,
        member_id,
        topics,
        ..OffsetCommitRequest::default()
    };
    let told: OffsetCommitResponse = ask(connection, apis::OFFSET_COMMIT, &request);
    told.topics[0].partitions.iter().map(|partition| partition.error_code).collect()
}

fn position(connection: &mut TcpStream) -> i64 {
    position_of(connection, GROUP, 0)
}

fn position_of(connection: &mut TcpStream, group: &str, partition: i32) -> i64 {
    let topics = Some(vec![OffsetFetchTopic { name: "read".into(), partition_indexes: vec![partition] }]);
    let groups = vec![OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }];
    let request = OffsetFetchRequest { groups, ..OffsetFetchRequest::default() };
    let told: OffsetFetchResponse = ask(connection, apis::OFFSET_FETCH, &request);
    told.groups[0].topics[0].partitions[0].committed_offset
}

async fn with_topic(name: &str) -> (Cluster, TcpStream) {
    let cluster = Cluster::start(name, 1).await;
    cluster.client().create_topic("read", &NewTopic::default()).await.expect("it is created");
    let mut connection = connect(cluster.nodes[0].client);
    // Whoever asks first has the log of positions made.
    let asked = FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..FindCoordinatorRequest::default() };
    wait_for("a coordinator", || {
        let found: FindCoordinatorResponse = ask(&mut connection, apis::FIND_COORDINATOR, &asked);
        (found.coordinators[0].error_code == errors::NONE).then_some(())
    });
    (cluster, connection)
}

#[tokio::test]
async fn positions_below_zero_are_none() {
    let (cluster, mut connection) = with_topic("kafka-no-position").await;
    assert_eq!(commit(&mut connection, "", NO_GENERATION, &[(0, 7)]), [0]);
    assert_eq!(commit(&mut connection, "", NO_GENERATION, &[(-1, 3)]), [errors::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(position(&mut connection), 7, "that of another partition stays");
    assert_eq!(commit(&mut connection, "from before", NO_GENERATION, &[(0, 8)]), [0], "nobody is in the group");
    assert_eq!(commit(&mut connection, "", NO_GENERATION, &[(0, -1)]), [0]);
    assert_eq!(position(&mut connection), -1);
    let described = json_lines(&cluster.balsa(&["consumers", "describe", GROUP, "-o", "json"])).remove(0);
    assert_eq!(described["positions"], serde_json::json!([]), "{described}");
}

#[tokio::test]
async fn the_groups_that_read_a_topic_start_at_zero_in_an_added_partition() {
    let (cluster, mut connection) = with_topic("kafka-added").await;
    let joined = join(&mut connection, "", None);
    assert_eq!(sync(&mut connection, &joined, all_of("read")).error_code, 0);
    for line in ["topic create other", "consumers reset stopped read --to 0", "consumers reset stranger other --to 0"] {
        run(&cluster, line, "");
    }
    run(&cluster, "topic alter read --partitions 2", "");
    for (group, partition, offset) in [(GROUP, 0, -1), (GROUP, 1, 0), ("stopped", 1, 0), ("stranger", 1, -1)] {
        assert_eq!(position_of(&mut connection, group, partition), offset, "{group} in partition {partition}");
    }
}

#[tokio::test]
async fn the_status_names_a_group_whose_committed_offset_was_trimmed() {
    let (cluster, mut connection) = with_topic("kafka-trimmed").await;
    run(&cluster, "append read", "one\ntwo\nthree\n");
    let joined = join(&mut connection, "", None);
    assert_eq!(sync(&mut connection, &joined, all_of("read")).error_code, 0);
    for line in ["consumers reset late read --to 0", "consumers reset timely read --to 2", "topic trim read --before 2"]
    {
        run(&cluster, line, "");
    }
    let status = printed(&cluster.balsa(&["status"]));
    assert!(status.contains(r#"read them: "late" in read (2);"#), "{status}");
}

/// A group that reads and has committed nothing is behind by all that is there; and nobody moves it meanwhile.
#[tokio::test]
async fn a_group_without_positions_is_shown_with_what_it_reads() {
    let (cluster, mut connection) = with_topic("kafka-behind").await;
    expect(&cluster.balsa_fed(&["append", "read"], b"one\ntwo\n"), 0, &[]);
    let joined = join(&mut connection, "", None);
    assert_eq!(sync(&mut connection, &joined, all_of("read")).error_code, 0);
    let described = json_lines(&cluster.balsa(&["consumers", "describe", GROUP, "-o", "json"])).remove(0);
    let place = &described["positions"][0];
    assert_eq!((&place["position"], &place["behind"]), (&serde_json::Value::Null, &2.into()), "{described}");
    assert!(printed(&cluster.balsa(&["consumers", "describe", GROUP])).contains(" - "));
    let reset = cluster.balsa(&["consumers", "reset", GROUP, "read", "--to", "latest"]);
    let said = expect(&reset, 1, &["stop them first"]);
    assert!(!said.contains("resumes at"), "{said}");
}

/// Without that, nothing could be committed until somebody joins or leaves.
#[tokio::test]
async fn members_join_again_when_their_topic_was_made_again() {
    let (cluster, mut connection) = with_topic("kafka-made-again").await;
    let first = join(&mut connection, "", None);
    assert_eq!(sync(&mut connection, &first, all_of("read")).error_code, 0);
    assert_eq!(commit(&mut connection, &first.member_id, first.generation_id, &[(0, 500)]), [0]);
    expect(&cluster.balsa(&["topic", "delete", "read"]), 0, &[]);
    cluster.client().create_topic("read", &NewTopic::default()).await.expect("it is created");
    let told = commit(&mut connection, &first.member_id, first.generation_id, &[(0, 500)]);
    assert_eq!(told, [errors::REBALANCE_IN_PROGRESS], "it may have read that of the old one");
    assert_eq!(heartbeat(&mut connection, &first, None), errors::REBALANCE_IN_PROGRESS);
    let again = join(&mut connection, &first.member_id, None);
    assert_eq!(sync(&mut connection, &again, all_of("read")).error_code, 0);
    assert_eq!(position(&mut connection), -1);
    assert_eq!(commit(&mut connection, &again.member_id, again.generation_id, &[(0, 1)]), [0]);

    // Who commits nothing hears of it as well.
    expect(&cluster.balsa(&["topic", "delete", "read"]), 0, &[]);
    cluster.client().create_topic("read", &NewTopic::default()).await.expect("it is created");
    wait_for("the generation's end", || {
        (heartbeat(&mut connection, &again, None) == errors::REBALANCE_IN_PROGRESS).then_some(())
    });
}

#[tokio::test]
async fn a_leader_with_a_name_comes_back_and_leads_on() {
    let (_cluster, mut connection) = with_topic("kafka-static").await;
    let first = join(&mut connection, "", Some("one"));
    assert_eq!(sync(&mut connection, &first, all_of("read")).error_code, 0);
    let back = join(&mut connection, "", Some("one"));
    assert_eq!((back.error_code, back.generation_id, back.skip_assignment), (0, first.generation_id, true));
    assert_eq!((&back.leader, back.members.len()), (&back.member_id, 1));
    let place = sync(&mut connection, &back, Bytes::new());
    assert_eq!((place.error_code, place.assignment), (0, all_of("read")));
    assert_eq!(commit(&mut connection, &back.member_id, back.generation_id, &[(0, 1)]), [0], "its id is agreed on");
    assert_eq!(heartbeat(&mut connection, &first, Some("one")), errors::FENCED_INSTANCE_ID);
    assert_eq!(heartbeat(&mut connection, &back, Some("one")), 0);
}

/// Nobody else asks for that group: its new coordinator must look by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_dies_with_its_coordinator_is_missed() {
    let (mut cluster, node) = with_a_member("kafka-both-die", SHORT_MS).await;
    cluster.nodes[node].kill();
    wait_for("the member's end", || listed(&cluster).contains("Empty").then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored kafka::groups::"]
async fn a_member_outlasts_its_session_while_the_old_coordinator_is_frozen() {
    let (cluster, node) = with_a_member("kafka-frozen", 2 * SHORT_MS).await;
    cluster.nodes[node].signal(Signal::Stop);
    let successor = cluster.client_of((node + 1) % 3);
    let members = || async { Some(successor.consumer_group(GROUP).await.ok()??.members.len()) };
    assert_eq!(wait_until("a new coordinator", members).await, 1);
    let thaw = tokio::time::Instant::now() + Duration::from_millis(3 * SHORT_MS as u64);
    tokio::time::sleep_until(thaw).await;
    assert_eq!(wait_until("the group", members).await, 1);
    cluster.nodes[node].signal(Signal::Continue);
    wait_for("the silent member to expire", || listed(&cluster).contains("Empty").then_some(()));
}

/// Its client would wait for as long as a rebalance may take: five minutes, if it is Java's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_waits_at_a_deposed_coordinator_is_sent_on() {
    let (cluster, node) = with_a_member("kafka-deposed", LONG_MS).await;
    let mut connection = connect(cluster.nodes[node].client);
    let newcomer = std::thread::spawn(move || join(&mut connection, "", None));
    wait_for("a rebalance", || listed(&cluster).contains("PreparingRebalance").then_some(()));
    for other in (0..3).filter(|other| *other != node) {
        cluster.nodes[other].signal(Signal::Stop);
    }
    assert_eq!(newcomer.join().expect("it is answered").error_code, errors::NOT_COORDINATOR);
}

fn listed(cluster: &Cluster) -> String {
    printed(&cluster.balsa(&["consumers", "list"]))
}

/// Three nodes, of which one coordinates a group with one member.
async fn with_a_member(name: &str, session_ms: i32) -> (Cluster, usize) {
    let cluster = Cluster::start(name, 3).await;
    let new = NewTopic { replication: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("read", &new).await.expect("it is created");
    let asked = FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..FindCoordinatorRequest::default() };
    let mut any = connect(cluster.nodes[0].client);
    let found = wait_for("a coordinator", || {
        let found: FindCoordinatorResponse = ask(&mut any, apis::FIND_COORDINATOR, &asked);
        found.coordinators.into_iter().find(|one| one.error_code == errors::NONE)
    });
    let node = cluster.nodes.iter().position(|node| node.id as i32 == found.node_id).expect("one of them");
    let mut coordinator = connect(cluster.nodes[node].client);
    let joined = join_for(&mut coordinator, "", None, session_ms);
    assert_eq!(sync(&mut coordinator, &joined, all_of("read")).error_code, 0);
    // The log of positions grows to three replicas by itself.
    assert!(listed(&cluster).contains("Stable"));
    wait_for("its replicas", || (0..3).all(|node| hosts_positions(&cluster, node)).then_some(()));
    (cluster, node)
}

/// Whether a node has a replica of the log of positions.
fn hosts_positions(cluster: &Cluster, node: usize) -> bool {
    let (_, text) = crate::support::http::get(cluster.nodes[node].client, "/metrics");
    text.lines().any(|line| line.starts_with("balsa_consumers_bytes ") && !line.ends_with(" 0"))
}

/// The code of the request if it has one, else that of partition 0.
fn delete_position(connection: &mut TcpStream, group: &str) -> i16 {
    let topics =
        vec![OffsetDeleteTopic { name: "read".into(), partitions: vec![PartitionIndex { partition_index: 0 }] }];
    let told: OffsetDeleteResponse =
        ask(connection, apis::OFFSET_DELETE, &OffsetDeleteRequest { group_id: group.into(), topics });
    told.topics.first().map_or(told.error_code, |topic| topic.partitions[0].error_code)
}

#[tokio::test]
async fn a_deletion_that_is_refused_leaves_the_position() {
    let (_cluster, mut connection) = with_topic("kafka-deletions").await;
    let joined = join(&mut connection, "", None);
    assert_eq!(sync(&mut connection, &joined, all_of("read")).error_code, errors::NONE);
    assert_eq!(commit(&mut connection, &joined.member_id, joined.generation_id, &[(0, 5)]), [errors::NONE]);

    assert_eq!(delete_position(&mut connection, GROUP), errors::GROUP_SUBSCRIBED_TO_TOPIC);
    assert_eq!(delete_position(&mut connection, "others"), errors::GROUP_ID_NOT_FOUND);
    let whole = DeleteGroupsRequest { groups_names: vec![GROUP.into()] };
    let told: DeleteGroupsResponse = ask(&mut connection, apis::DELETE_GROUPS, &whole);
    assert_eq!(told.results[0].error_code, errors::NON_EMPTY_GROUP);
    assert_eq!(position(&mut connection), 5);

    // The member stays, and reads something else.
    let joined = join(&mut connection, &joined.member_id, None);
    assert_eq!(sync(&mut connection, &joined, all_of("other")).error_code, errors::NONE);
    assert_eq!((delete_position(&mut connection, GROUP), position(&mut connection)), (errors::NONE, -1));
}

#[tokio::test]
async fn twenty_mebibytes_of_committed_offsets_survive_a_kill() {
    const GROUPS: i64 = 160;
    const PARTITIONS: i32 = 32;
    let metadata = |group: i64, partition: i32| Some(format!("{group:04}{partition:04}").repeat(512));
    let (mut cluster, mut connection) = with_topic("kafka-large-offsets").await;
    expect(&cluster.balsa(&["topic", "create", "wide", "--partitions", &PARTITIONS.to_string()]), 0, &[]);
    for group in 0..GROUPS {
        let partitions = (0..PARTITIONS).map(|partition_index| OffsetCommitPartition {
            partition_index,
            committed_offset: group,
            committed_metadata: metadata(group, partition_index),
            ..OffsetCommitPartition::default()
        });
        let topics = vec![OffsetCommitTopic { name: "wide".into(), partitions: partitions.collect() }];
        let request = OffsetCommitRequest {
            group_id: group.to_string(),
            generation_id: NO_GENERATION,
            topics,
            ..Default::default()
        };
        wait_for(&format!("the commit of group {group}"), || {
            let response: OffsetCommitResponse = ask(&mut connection, apis::OFFSET_COMMIT, &request);
            response.topics[0].partitions.iter().all(|partition| partition.error_code == errors::NONE).then_some(())
        });
    }
    wait_for_snapshots(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_serving().await;

    let mut connection = connect(cluster.nodes[0].client);
    for group in 0..GROUPS {
        let groups = vec![OffsetFetchGroup { group_id: group.to_string(), topics: None, ..Default::default() }];
        let request = OffsetFetchRequest { groups, ..OffsetFetchRequest::default() };
        let fetched = wait_for("the coordinator", || {
            let mut response: OffsetFetchResponse = ask(&mut connection, apis::OFFSET_FETCH, &request);
            response.groups.pop().filter(|fetched| fetched.error_code == errors::NONE)
        });
        assert_eq!(fetched.topics[0].partitions.len(), PARTITIONS as usize);
        for partition in &fetched.topics[0].partitions {
            assert_eq!(partition.committed_offset, group);
            assert_eq!(partition.metadata, metadata(group, partition.partition_index));
        }
    }
    cluster.nobody_panicked();
}
