//! Consumer groups and their offsets, in the versions that differ.

use super::client::*;
use balsa_access::{Kind, Operation};
use balsa_common::ids::GroupId;
use balsa_state::catalog::CatalogCommand;
use balsa_state::consumers::ConsumersCommand;
use bytes::Bytes;
use tokio::io::AsyncWriteExt;

/// Partition 0 of topic `t`, as consumers write it.
const READS_T: Bytes = Bytes::from_static(b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0");

/// A coordinator with the topics `t` and `u`, and the Raft group of its offsets.
pub(super) async fn coordinator() -> (ServingNode, GroupId, Client) {
    let node = ServingNode::among(1).await;
    let offsets = node.coordinate();
    node.topic("t", 2, 1);
    node.topic("u", 2, 1);
    let client = Client::of(&node);
    (node, offsets, client)
}

pub(super) fn join(member: &str, instance: Option<&str>) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        member_id: member.into(),
        group_instance_id: instance.map(Into::into),
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: "wants t".into() }],
        reason: None,
    }
}

pub(super) fn sync(joined: &JoinGroupResponse) -> SyncGroupRequest {
    let (member_id, generation_id) = (joined.member_id.clone(), joined.generation_id);
    let assignments = vec![SyncAssignment { member_id: member_id.clone(), assignment: READS_T }];
    SyncGroupRequest { group_id: "g".into(), generation_id, member_id, assignments, ..Default::default() }
}

/// The id of the only member of `g`, in generation 1. It reads `t`.
pub(super) async fn member(client: &mut Client, instance: Option<&str>) -> String {
    let joined = client.ask_in(if instance.is_some() { 9 } else { 3 }, join("", instance)).await;
    assert_eq!(client.ask(sync(&joined)).await.error_code, NONE);
    joined.member_id
}

async fn heartbeat(client: &mut Client, member: &str, instance: Option<&str>, generation_id: i32) -> i16 {
    let (member_id, group_instance_id) = (member.into(), instance.map(Into::into));
    client.ask(HeartbeatRequest { group_id: "g".into(), generation_id, member_id, group_instance_id }).await.error_code
}

pub(super) fn leave(members: &[(&str, Option<&str>)]) -> LeaveGroupRequest {
    let leaving = members.iter().map(|&(member, instance)| LeavingMember {
        member_id: member.into(),
        group_instance_id: instance.map(Into::into),
        reason: None,
    });
    LeaveGroupRequest { group_id: "g".into(), member_id: members[0].0.into(), members: leaving.collect() }
}

pub(super) fn describe(groups: &[&str]) -> DescribeGroupsRequest {
    DescribeGroupsRequest { groups: texts(groups), include_authorized_operations: false }
}

fn offsets_in(topics: &[&str]) -> OffsetFetchRequest {
    let topics = topics.iter().map(|name| OffsetFetchTopic { name: (*name).into(), partition_indexes: vec![1, 0] });
    OffsetFetchRequest { group_id: "g".into(), topics: Some(topics.collect()), ..Default::default() }
}

pub(super) fn all_offsets() -> OffsetFetchRequest {
    OffsetFetchRequest { group_id: "g".into(), ..Default::default() }
}

/// Topic, partition, offset and code of each.
fn offsets(topics: &[OffsetFetchedTopic]) -> Vec<(&str, i32, i64, i16)> {
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.map(|(topic, one)| (topic.name.name(), one.partition_index, one.committed_offset, one.error_code)).collect()
}

fn delete_offsets(group: &str, places: &[(&str, i32)]) -> OffsetDeleteRequest {
    let parts = places.iter().map(|&(topic, partition_index)| (topic, PartitionIndex { partition_index }));
    OffsetDeleteRequest {
        group_id: group.into(),
        topics: by_topic(parts, |name, partitions| OffsetDeleteTopic { name, partitions }),
    }
}

#[tokio::test]
async fn a_member_gets_an_id_then_its_generation_then_its_place_and_is_described() {
    let (_node, _, mut client) = coordinator().await;
    let refused = client.ask_in(4, join("", None)).await;
    let id = refused.member_id;
    assert_eq!((refused.error_code, refused.generation_id, id.starts_with("tester-")), (MEMBER_ID_REQUIRED, -1, true));
    let joined = client.ask(join(&id, None)).await;
    let (protocol_type, protocol_name) = (Some("consumer".to_owned()), Some("range".to_owned()));
    let expected = JoinGroupResponse {
        generation_id: 1,
        protocol_type: protocol_type.clone(),
        protocol_name: protocol_name.clone(),
        leader: id.clone(),
        member_id: id.clone(),
        members: vec![JoinMember { member_id: id.clone(), group_instance_id: None, metadata: "wants t".into() }],
        ..Default::default()
    };
    assert_eq!(joined, expected);
    let synced = SyncGroupResponse { protocol_type, protocol_name, assignment: READS_T, ..Default::default() };
    assert_eq!(client.ask(sync(&joined)).await, synced);

    let member = DescribedMember {
        member_id: id,
        group_instance_id: None,
        client_id: "tester".into(),
        client_host: "127.0.0.9".into(),
        member_metadata: "wants t".into(),
        member_assignment: READS_T,
    };
    let group = DescribedGroup {
        group_id: "g".into(),
        group_state: "Stable".into(),
        protocol_type: "consumer".into(),
        protocol_data: "range".into(),
        members: vec![member],
        ..Default::default()
    };
    assert_eq!(client.ask(describe(&["g"])).await.groups, [group]);
    for (version, code) in [(5, NONE), (6, GROUP_ID_NOT_FOUND)] {
        let none = client.ask_in(version, describe(&["h"])).await.groups.remove(0);
        assert_eq!((none.error_code, &*none.group_id, &*none.group_state), (code, "h", "Dead"));
    }
}

#[tokio::test]
async fn who_does_not_fit_the_group_is_told_why() {
    let (_node, _, mut client) = coordinator().await;
    let id = member(&mut client, None).await;
    for (request, code) in [
        (JoinGroupRequest { session_timeout_ms: 5_999, ..join("", None) }, INVALID_SESSION_TIMEOUT),
        (JoinGroupRequest { session_timeout_ms: -60_000, ..join("", None) }, INVALID_SESSION_TIMEOUT),
        (JoinGroupRequest { group_id: String::new(), ..join("", None) }, INVALID_GROUP_ID),
        (JoinGroupRequest { protocol_type: "connect".into(), ..join("", None) }, INCONSISTENT_GROUP_PROTOCOL),
        (join("stranger", None), UNKNOWN_MEMBER_ID),
    ] {
        let expected =
            JoinGroupResponse { error_code: code, member_id: request.member_id.clone(), ..Default::default() };
        assert_eq!(client.ask_in(3, request).await, expected);
    }
    for (member, generation_id, code) in
        [(&*id, 1, NONE), (&id, 2, ILLEGAL_GENERATION), (&id, -1, ILLEGAL_GENERATION), ("x", 1, UNKNOWN_MEMBER_ID)]
    {
        assert_eq!(heartbeat(&mut client, member, None, generation_id).await, code);
        let joined = JoinGroupResponse { member_id: member.into(), generation_id, ..Default::default() };
        assert_eq!(client.ask(sync(&joined)).await.error_code, code);
        let request = OffsetCommitRequest { member_id: member.into(), generation_id, ..commit("g", &[("t", 0, 1)]) };
        assert_eq!(codes(&client.ask(request).await.topics), [("t", 0, code)]);
    }
    assert_eq!(codes(&client.ask(commit("g", &[("t", 0, 1)])).await.topics), [("t", 0, UNKNOWN_MEMBER_ID)]);
}

#[tokio::test]
async fn a_second_member_makes_the_first_join_again_and_the_leader_alone_hears_of_all() {
    let (node, _, mut client) = coordinator().await;
    let first = client.ask_in(0, join("", None)).await;
    client.ask(sync(&first)).await;
    let mut other = Client::of(&node);
    other.send(JoinGroupRequest { rebalance_timeout_ms: 0, ..join("", Some("two")) }).await;
    assert!(other.hears_nothing().await);
    assert_eq!(heartbeat(&mut client, &first.member_id, None, 1).await, REBALANCE_IN_PROGRESS);

    let leader = client.ask_in(5, join(&first.member_id, None)).await;
    let mut instances: Vec<_> = leader.members.iter().map(|member| member.group_instance_id.as_deref()).collect();
    instances.sort();
    assert_eq!((leader.generation_id, instances), (2, vec![None, Some("two")]));
    let follower = other.receive::<JoinGroupRequest>().await;
    assert_eq!((follower.generation_id, follower.leader, follower.members), (2, first.member_id, vec![]));
}

#[tokio::test]
async fn a_member_has_both_its_timeouts_and_in_the_first_version_that_of_its_session_twice() {
    for (version, expected) in [(0, (20_000, 20_000)), (1, (20_000, 300_000))] {
        let (node, offsets, mut client) = coordinator().await;
        let request = JoinGroupRequest { session_timeout_ms: 20_000, rebalance_timeout_ms: 300_000, ..join("", None) };
        let joined = client.ask_in(version, request).await;
        assert_eq!(client.ask(sync(&joined)).await.error_code, NONE);
        let stored = ConsumersCommand::decode(node.proposed(offsets).last().unwrap());
        let Ok(ConsumersCommand::SetGeneration { generation, .. }) = stored else { panic!("{stored:?}") };
        assert_eq!((generation.members[0].session_ms, generation.members[0].rebalance_ms), expected);
    }
}

#[tokio::test]
async fn a_static_member_that_comes_back_fences_its_former_self() {
    let (_node, _, mut client) = coordinator().await;
    let (instance, former) = (Some("one"), member(&mut client, Some("one")).await);
    let back = client.ask_in(9, join("", instance)).await;
    assert_eq!((back.generation_id, back.skip_assignment, &back.leader), (1, true, &back.member_id));
    assert_eq!(heartbeat(&mut client, &former, instance, 1).await, FENCED_INSTANCE_ID);
    let (member_id, group_instance_id) = (former, Some("one".to_owned()));
    let synced =
        SyncGroupRequest { member_id: member_id.clone(), group_instance_id: group_instance_id.clone(), ..sync(&back) };
    assert_eq!(client.ask(synced).await.error_code, FENCED_INSTANCE_ID);
    let request = OffsetCommitRequest { member_id, group_instance_id, generation_id: 1, ..commit("g", &[("t", 0, 1)]) };
    assert_eq!(codes(&client.ask(request).await.topics), [("t", 0, FENCED_INSTANCE_ID)]);
    assert_eq!(client.ask(describe(&["g"])).await.groups[0].members[0].group_instance_id.as_deref(), instance);

    let older = client.ask_in(8, join("", instance)).await;
    assert_ne!(older.leader, older.member_id, "it can't be told to keep the assignment");
}

#[tokio::test]
async fn members_leave_by_id_or_instance_and_each_has_its_own_outcome() {
    let (_node, _, mut client) = coordinator().await;
    let id = member(&mut client, None).await;
    assert_eq!(client.ask_in(2, leave(&[("x", None)])).await.error_code, UNKNOWN_MEMBER_ID);
    assert_eq!(client.ask_in(2, leave(&[(&id, None)])).await.error_code, NONE);
    assert_eq!(heartbeat(&mut client, &id, None, 1).await, UNKNOWN_MEMBER_ID);

    let id = member(&mut client, Some("one")).await;
    let left = client.ask_in(3, leave(&[("x", None), ("", Some("one")), ("y", None)])).await;
    let outcomes: Vec<_> =
        left.members.iter().map(|it| (&*it.member_id, it.group_instance_id.as_deref(), it.error_code)).collect();
    assert_eq!(outcomes, [("x", None, UNKNOWN_MEMBER_ID), ("", Some("one"), NONE), ("y", None, UNKNOWN_MEMBER_ID)]);
    assert_eq!(left.error_code, NONE);
    assert_eq!(heartbeat(&mut client, &id, None, 1).await, UNKNOWN_MEMBER_ID);
}

#[tokio::test(start_paused = true)]
async fn a_join_takes_effect_but_stops_waiting_when_its_client_has_gone() {
    let (node, _, mut client) = coordinator().await;
    let id = member(&mut client, None).await;
    let mut gone = Client::of(&node);
    gone.send_in(3, join("", None)).await;
    gone.stream.shutdown().await.unwrap();
    assert_eq!(gone.end().await, "");
    assert_eq!(heartbeat(&mut client, &id, None, 1).await, REBALANCE_IN_PROGRESS);
}

#[tokio::test]
async fn each_offset_is_committed_or_refused_by_itself_and_comes_back_with_epoch_and_text() {
    let (_node, _, mut client) = coordinator().await;
    let mut request =
        commit("g", &[("t", 1, 7), ("t", 2, 1), ("t", -1, 1), ("t", 0, 1), ("x", 0, 1), ("u", 0, 0), ("u", 1, -1)]);
    let first = &mut request.topics[0].partitions;
    (first[0].committed_leader_epoch, first[0].committed_metadata) = (3, Some("m".repeat(4_096)));
    first[3].committed_metadata = Some("m".repeat(4_097));
    let unknown = UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(
        codes(&client.ask(request).await.topics),
        [
            ("t", 1, NONE),
            ("t", 2, unknown),
            ("t", -1, unknown),
            ("t", 0, OFFSET_METADATA_TOO_LARGE),
            ("x", 0, unknown),
            ("u", 0, NONE),
            ("u", 1, NONE)
        ]
    );
    let fetched = |partition_index, committed_offset, committed_leader_epoch, text: String| OffsetFetchedPartition {
        partition_index,
        committed_offset,
        committed_leader_epoch,
        metadata: Some(text),
        error_code: NONE,
    };
    let partitions = vec![fetched(1, 7, 3, "m".repeat(4_096)), fetched(0, -1, -1, String::new())];
    assert_eq!(
        client.ask_in(7, offsets_in(&["t"])).await.topics,
        [OffsetFetchedTopic { name: "t".into(), partitions }]
    );
    let all = [("t", 1, 7, NONE), ("u", 0, 0, NONE), ("u", 1, -1, NONE)];
    assert_eq!(offsets(&client.ask_in(7, all_offsets()).await.topics), all);
    assert_eq!(offsets(&client.ask_in(7, offsets_in(&[])).await.topics), []);

    client.ask_in(2, commit("h", &[("u", 1, 9)])).await;
    let groups = [("h", offsets_in(&["u"]).topics), ("g", None)];
    let groups =
        groups.map(|(group, topics)| OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }).into();
    let told = client.ask_in(8, OffsetFetchRequest { groups, ..Default::default() }).await.groups;
    let told: Vec<_> = told.iter().map(|group| (&*group.group_id, offsets(&group.topics))).collect();
    assert_eq!(told, [("h", vec![("u", 1, 9, NONE), ("u", 0, -1, NONE)]), ("g", all.to_vec())]);
}

#[tokio::test]
async fn a_member_that_commits_in_a_topic_that_was_made_again_has_to_join_again() {
    let (node, _, mut client) = coordinator().await;
    let member_id = member(&mut client, None).await;
    node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    node.create_topic("t", 1);
    let request = OffsetCommitRequest { member_id, generation_id: 1, ..commit("g", &[("t", 0, 1)]) };
    assert_eq!(codes(&client.ask(request).await.topics), [("t", 0, REBALANCE_IN_PROGRESS)]);
}

#[tokio::test]
async fn groups_are_listed_by_state_and_deleted_once_they_are_empty() {
    let (_node, _, mut client) = coordinator().await;
    member(&mut client, None).await;
    client.ask(commit("h", &[("t", 0, 1)])).await;
    let group = |id: &str, kind: &str, state: &str| ListedGroup {
        group_type: "classic".into(),
        group_id: id.into(),
        protocol_type: kind.into(),
        group_state: state.into(),
    };
    let both = [group("g", "consumer", "Stable"), group("h", "", "Empty")];
    for (states, expected) in
        [(&[][..], &both[..]), (&["Dead", "STABLE"], &both[..1]), (&["Empty"], &both[1..]), (&["Dead"], &[])]
    {
        assert_eq!(
            client
                .ask(ListGroupsRequest { states_filter: texts(states), types_filter: texts(&["Classic"]) })
                .await
                .groups,
            expected
        );
    }
    let deleted = client.ask(DeleteGroupsRequest { groups_names: texts(&["g", "x", "h"]) }).await.results;
    let deleted: Vec<_> = deleted.iter().map(|group| (&*group.group_id, group.error_code)).collect();
    assert_eq!(deleted, [("g", NON_EMPTY_GROUP), ("x", GROUP_ID_NOT_FOUND), ("h", NONE)]);
    assert_eq!(client.ask(ListGroupsRequest::default()).await.groups, both[..1]);
}

#[tokio::test]
async fn offsets_are_deleted_in_the_topics_that_no_member_reads() {
    let (_node, _, mut client) = coordinator().await;
    client.ask(commit("g", &[("t", 1, 1), ("u", 0, 2), ("u", 1, 3)])).await;
    member(&mut client, None).await;
    let deleted = client.ask(delete_offsets("g", &[("t", 1), ("u", 1), ("u", -1)])).await;
    assert_eq!(
        codes(&deleted.topics),
        [("t", 1, GROUP_SUBSCRIBED_TO_TOPIC), ("u", 1, NONE), ("u", -1, UNKNOWN_TOPIC_OR_PARTITION)]
    );
    assert_eq!(offsets(&client.ask_in(7, all_offsets()).await.topics), [("t", 1, 1, NONE), ("u", 0, 2, NONE)]);
    let refused = client.ask(delete_offsets("h", &[("t", 1)])).await;
    assert_eq!((refused.error_code, refused.topics), (GROUP_ID_NOT_FOUND, vec![]));
}

/// The codes of all requests about the group `g` that name it once.
async fn codes_of_all(client: &mut Client) -> Vec<i16> {
    let joined = JoinGroupResponse { member_id: "m".into(), generation_id: 1, ..Default::default() };
    let groups = vec![OffsetFetchGroup { group_id: "g".into(), topics: None, ..Default::default() }];
    vec![
        client.ask(join("", None)).await.error_code,
        client.ask(sync(&joined)).await.error_code,
        heartbeat(client, "m", None, 1).await,
        client.ask(leave(&[("m", None)])).await.error_code,
        client.ask(commit("g", &[("t", 0, 1)])).await.topics[0].partitions[0].error_code,
        client.ask_in(1, offsets_in(&["t"])).await.topics[0].partitions[1].error_code,
        client.ask_in(7, all_offsets()).await.error_code,
        client.ask_in(8, OffsetFetchRequest { groups, ..Default::default() }).await.groups[0].error_code,
        client.ask(describe(&["g"])).await.groups[0].error_code,
        client.ask(DeleteGroupsRequest { groups_names: texts(&["g"]) }).await.results[0].error_code,
        client.ask(delete_offsets("g", &[("t", 0)])).await.error_code,
    ]
}

#[tokio::test]
async fn a_node_that_does_not_coordinate_sends_everybody_on() {
    let (node, group, mut client) = coordinator().await;
    node.set_majority(group, false);
    assert_eq!(client.ask(ListGroupsRequest::default()).await.error_code, COORDINATOR_NOT_AVAILABLE);
    assert_eq!(client.ask_in(7, all_offsets()).await.error_code, NOT_COORDINATOR);
    assert_eq!(client.ask(join("", None)).await.error_code, COORDINATOR_NOT_AVAILABLE);
    node.driver().group(group).step_down(None);
    assert_eq!(codes_of_all(&mut client).await, [NOT_COORDINATOR; 11]);
    assert_eq!(client.ask(ListGroupsRequest::default()).await, ListGroupsResponse::default(), "clients ask all nodes");
}

#[tokio::test]
async fn a_user_without_rights_on_the_group_is_refused_everything() {
    let (node, ..) = coordinator().await;
    let mut ann = Client::who_may(&node, &[(Operation::All, Kind::Topic, "t")]);
    assert_eq!(codes_of_all(&mut ann).await, [GROUP_AUTHORIZATION_FAILED; 11]);
}

#[tokio::test]
async fn a_user_without_rights_on_a_topic_is_not_told_that_it_has_no_offset() {
    let (node, _, mut client) = coordinator().await;
    client.ask(commit("g", &[("t", 0, 1), ("u", 0, 2)])).await;
    let mut ann = Client::who_may(&node, &[(Operation::Read, Kind::Group, "g"), (Operation::Read, Kind::Topic, "t")]);
    let denied = TOPIC_AUTHORIZATION_FAILED;
    assert_eq!(
        codes(&ann.ask(commit("g", &[("u", 0, 5), ("t", 0, 6)])).await.topics),
        [("u", 0, denied), ("t", 0, NONE)]
    );
    let told = ann.ask_in(7, offsets_in(&["u", "t"])).await;
    assert_eq!(
        offsets(&told.topics),
        [("u", 1, -1, denied), ("u", 0, -1, denied), ("t", 1, -1, NONE), ("t", 0, 6, NONE)]
    );
    assert_eq!(told.error_code, NONE);
    let described = ann.ask(DescribeGroupsRequest { include_authorized_operations: true, ..describe(&["g"]) }).await;
    assert_eq!(described.groups[0].authorized_operations, 1 << 3 | 1 << 8);
}

#[tokio::test]
async fn a_user_without_any_right_is_told_of_the_group_and_not_of_the_topic() {
    let (node, ..) = coordinator().await;
    let told = Client::who_may(&node, &[]).ask_in(1, offsets_in(&["t"])).await;
    assert_eq!(offsets(&told.topics), [1, 0].map(|partition| ("t", partition, -1, GROUP_AUTHORIZATION_FAILED)));
}

#[tokio::test]
async fn a_commit_that_names_only_the_instance_of_a_member_is_fenced() {
    let (_node, _, mut client) = coordinator().await;
    member(&mut client, Some("one")).await;
    let request = OffsetCommitRequest { group_instance_id: Some("one".into()), ..commit("g", &[("t", 0, 1)]) };
    assert_eq!(codes(&client.ask(request).await.topics), [("t", 0, FENCED_INSTANCE_ID)]);
}

#[tokio::test]
async fn an_administrator_may_read_delete_and_describe_a_group_and_hears_in_words_of_one_that_is_not_there() {
    let (_node, _, mut client) = coordinator().await;
    member(&mut client, None).await;
    let described =
        client.ask(DescribeGroupsRequest { include_authorized_operations: true, ..describe(&["h", "g"]) }).await;
    let told = described.groups.iter().map(|group| (group.error_message.as_deref(), group.authorized_operations));
    let all = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;
    assert_eq!(told.collect::<Vec<_>>(), [(Some("there is no group h"), i32::MIN), (None, all)]);
}

#[tokio::test]
async fn a_commit_that_names_a_generation_is_not_that_of_an_outsider() {
    let (_node, _, mut client) = coordinator().await;
    client.ask(commit("g", &[("t", 0, 1)])).await;
    client.ask(OffsetCommitRequest { generation_id: 3, ..commit("g", &[("t", 0, 9)]) }).await;
    assert_eq!(offsets(&client.ask_in(7, all_offsets()).await.topics), [("t", 0, 1, NONE)]);
}

#[tokio::test]
async fn negative_offsets_come_back_as_committed_and_the_empty_group_id_is_one_group() {
    let (node, _, mut client) = coordinator().await;
    for (group, offset) in [("g", -2), ("", 5)] {
        client.ask_in(7, commit(group, &[("t", 0, offset), ("t", 1, -1)])).await;
    }
    assert_eq!(client.ask(delete_offsets("", &[("t", 0)])).await.error_code, INVALID_GROUP_ID);
    for (group, offset) in [("g", -2), ("", 5)] {
        let fetched = client.ask_in(7, OffsetFetchRequest { group_id: group.into(), ..all_offsets() }).await;
        assert_eq!(offsets(&fetched.topics), [("t", 0, offset, NONE), ("t", 1, -1, NONE)]);
    }
    let groups = balsa_server::survey::consumer_groups(&node.service).await.unwrap();
    let positions = &groups.iter().find(|group| group.name == "g").unwrap().positions;
    assert_eq!(Vec::from_iter(positions.iter().map(|it| (it.partition, it.offset))), [(0, 0)], "-2 is the start");
}
