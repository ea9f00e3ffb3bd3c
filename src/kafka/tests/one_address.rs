//! A node that is the only one that its clients know of.

use super::client::*;
use super::transactions::Producer;
use crate::client_side::exchange;
use crate::one_address::read_caller;
use crate::KafkaOptions;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_budget::Port;
use balsa_common::ids::{GroupId, NodeId};
use balsa_listener::stub::{link, Ports};
use balsa_server::arrival::Proof;
use tokio::io::AsyncReadExt;

const ONE_ADDRESS: KafkaOptions = KafkaOptions {
    defaults: balsa_state::catalog::TopicDefaults { create_topics: None, topic_partitions: None },
    one_address: true,
};

/// Of the topic `t` this node leads partition 0, `other` leads 1, and 2 is led by a node that does not answer. `other`
/// coordinates.
struct Story {
    node: ServingNode,
    other: ServingNode,
    groups: Vec<GroupId>,
    _ports: Ports,
}

impl Story {
    async fn new() -> Story {
        let (node, other) = (ServingNode::among(3).await, ServingNode::among(3).await);
        let [groups, _] = [&node, &other].map(|node| node.topic("t", 3, 3));
        let [offsets, _] = [&node, &other].map(ServingNode::coordinate);
        [(groups[1], 2), (groups[2], 3), (offsets, 2)].into_iter().for_each(|(group, to)| node.give_away(group, to));
        let _ports = link(&node, 2, &other).await;
        Story { node, other, groups, _ports }
    }

    fn client(&self) -> Client {
        Client::with(&self.node, ONE_ADDRESS, Proof::Plain)
    }
}

#[tokio::test]
async fn it_names_itself_as_the_only_node_the_leader_and_the_coordinator() {
    let story = Story::new().await;
    story.node.driver().group(story.groups[0]).step_down(None);
    let mut client = story.client();
    let told = client.ask(metadata(&["t"])).await;
    assert_eq!(told.brokers, [Broker { node_id: 1, host: "127.0.0.1".into(), port: 1, rack: None }]);
    let partitions = &told.topics[0].partitions;
    assert_eq!(
        partitions.iter().map(|it| (it.leader_id, it.leader_epoch)).collect::<Vec<_>>(),
        [(-1, 0), (1, 7), (1, 7)]
    );
    assert!(partitions
        .iter()
        .all(|it| it.replica_nodes == [1] && it.isr_nodes == [1] && it.offline_replicas.is_empty()));
    assert_eq!(client.ask(DescribeClusterRequest::default()).await.brokers.len(), 1);
    let found = client.ask_in(3, FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await;
    assert_eq!((found.error_code, found.node_id, &*found.host, found.port), (NONE, 1, "127.0.0.1", 1));
}

#[tokio::test]
async fn each_partition_is_answered_by_its_leader_and_a_silent_leader_leaves_changes_in_doubt() {
    let story = Story::new().await;
    story.other.append(story.groups[1], small(5));
    let mut client = story.client();
    let response = client.ask(produce([2, 1, 0].map(|partition| ("t", partition, small(2))))).await;
    assert_eq!(produced(&response), [("t", 0, NONE, 0), ("t", 1, NONE, 5), ("t", 2, REQUEST_TIMED_OUT, -1)]);
    assert_eq!(response.responses.len(), 1, "a topic is named once");
    let everywhere = |number: i64| [0, 1, 2].map(|partition| ("t", partition, number));

    let response = client.ask(fetch(&everywhere(1))).await;
    assert_eq!(response.responses.len(), 1);
    assert_eq!(fetched(response), [Ok(vec![0]), Ok(vec![0, 5]), Err(NOT_LEADER_OR_FOLLOWER)]);

    let tails = client.ask(list_offsets(&everywhere(-1))).await.topics.remove(0).partitions;
    let tails: Vec<_> = tails.iter().map(|it| (it.partition_index, it.error_code, it.offset)).collect();
    assert_eq!(tails, [(0, NONE, 2), (1, NONE, 7), (2, NOT_LEADER_OR_FOLLOWER, -1)]);

    let ends = client.ask(epoch_ends(&[("t", 0, 1), ("t", 1, 1), ("t", 2, 1)])).await.topics.remove(0).partitions;
    assert_eq!(ends.iter().map(|it| (it.partition, it.error_code, it.end_offset)).collect::<Vec<_>>(), tails);

    let starts = client.ask(delete_records(&everywhere(-1))).await.topics.remove(0).partitions;
    let starts: Vec<_> = starts.iter().map(|it| (it.partition_index, it.error_code, it.low_watermark)).collect();
    assert_eq!(starts, [(0, NONE, 2), (1, NONE, 7), (2, REQUEST_TIMED_OUT, -1)]);
}

#[tokio::test]
async fn batches_are_passed_on_in_order_with_or_without_acks_unless_they_are_refused() {
    let story = Story::new().await;
    let (mut client, request) = (story.client(), produce([("t", 1, small(2))]));
    let refused = client.ask(ProduceRequest { acks: 5, ..request.clone() }).await;
    assert_eq!(produced(&refused), [("t", 1, INVALID_REQUIRED_ACKS, -1)]);
    client.send(ProduceRequest { acks: 0, ..request.clone() }).await;
    assert_eq!(produced(&client.ask_in(3, request.clone()).await), [("t", 1, NONE, 2)]);
    assert_eq!(
        produced(&Client::of(&story.node).ask(request).await),
        [("t", 1, NOT_LEADER_OR_FOLLOWER, -1)],
        "unless it is set"
    );
}

#[tokio::test]
async fn a_quiet_partition_does_not_hold_up_one_on_another_node_and_an_answer_of_another_node_is_bounded() {
    let story = Story::new().await;
    story.node.append(story.groups[0], small(1));
    let mut client = story.client();
    assert_eq!(fetched(client.ask(fetch(&[("t", 0, 0), ("t", 1, 0)])).await), [Ok(vec![0]), Ok(vec![])]);
    (0..3).for_each(|_| story.other.append(story.groups[1], large(1, 400_000)));
    assert_eq!(fetched(client.ask(fetch(&[("t", 0, 1), ("t", 1, 0)])).await), [Ok(vec![]), Ok(vec![0, 1])]);
}

#[tokio::test]
async fn every_request_about_a_group_reaches_the_coordinator() {
    let story = Story::new().await;
    let (mut client, group_id) = (story.client(), || "g".to_owned());
    assert_eq!(codes(&client.ask(commit("g", &[("t", 0, 4)])).await.topics), [("t", 0, NONE)]);
    let offsets = client.ask_in(7, OffsetFetchRequest { group_id: group_id(), ..Default::default() }).await;
    assert_eq!(offsets.topics[0].partitions[0].committed_offset, 4);
    assert_eq!(client.ask(ListGroupsRequest::default()).await.groups[0].group_id, "g");
    let protocols = vec![JoinProtocol { name: "range".into(), metadata: "x".into() }];
    let join = JoinGroupRequest {
        group_id: group_id(),
        session_timeout_ms: 6_000,
        protocol_type: "consumer".into(),
        protocols,
        ..Default::default()
    };
    let outcomes = [
        client.ask(DescribeGroupsRequest { groups: vec![group_id()], ..Default::default() }).await.groups[0].error_code,
        client.ask(OffsetDeleteRequest { group_id: group_id(), topics: vec![] }).await.error_code,
        client.ask(DeleteGroupsRequest { groups_names: vec![group_id()] }).await.results[0].error_code,
        client.ask(join).await.error_code,
        client.ask(SyncGroupRequest { group_id: group_id(), ..Default::default() }).await.error_code,
        client.ask(HeartbeatRequest { group_id: group_id(), ..Default::default() }).await.error_code,
        client.ask_in(2, LeaveGroupRequest { group_id: group_id(), ..Default::default() }).await.error_code,
    ];
    assert_eq!(
        outcomes,
        [NONE, NONE, NONE, MEMBER_ID_REQUIRED, UNKNOWN_MEMBER_ID, UNKNOWN_MEMBER_ID, UNKNOWN_MEMBER_ID]
    );
}

#[tokio::test]
async fn the_other_node_judges_the_client_and_not_this_node() {
    let story = Story::new().await;
    for node in [&story.other, &story.node] {
        node.allow_ann(&[(Operation::Write, Kind::Topic, "t")]);
    }
    // Its catalog has to be as new as this node's.
    (0..3).for_each(|number| story.other.limit_batches("t", 1_000 + number));
    let mut ann = Client::with(&story.node, ONE_ADDRESS, Proof::Client("ann".into()));
    assert_eq!(ann.produce("t", 1, small(1)).await.error_code, NONE);
    assert_eq!(fetched(ann.ask(fetch(&[("t", 1, 0)])).await), [Err(TOPIC_AUTHORIZATION_FAILED)]);
    assert_eq!(codes(&ann.ask(commit("g", &[("t", 0, 4)])).await.topics), [("t", 0, GROUP_AUTHORIZATION_FAILED)]);
}

#[tokio::test]
async fn a_connection_at_the_nodes_port_begins_with_a_mark() {
    for (mark, caller) in [
        ("balsa, for a client", Some(None)),
        ("balsa, for a client:0 true ::1 nobody 0", Some(Some("0 true ::1 nobody 0"))),
        ("something else", None),
        ("something:else", None),
    ] {
        let bytes = [&(mark.len() as u32).to_be_bytes(), mark.as_bytes()].concat();
        assert_eq!(read_caller(&mut &bytes[..]).await.ok(), caller.map(|caller| caller.map(String::from)), "{mark}");
    }
}

#[tokio::test]
async fn of_two_other_nodes_a_quiet_one_does_not_hold_up_the_answer() {
    let story = Story::new().await;
    let response = story.client().ask(fetch(&[("t", 1, 0), ("t", 2, 0)])).await;
    assert_eq!(fetched(response), [Ok(vec![]), Err(NOT_LEADER_OR_FOLLOWER)]);
}

#[tokio::test]
async fn what_comes_to_the_nodes_port_goes_no_further() {
    let story = Story::new().await;
    let mut node = Client::at(Port::Nodes, &story.node, ONE_ADDRESS, Proof::Node);
    node.send_bytes("balsa, for a client").await;
    assert_eq!(node.produce("t", 1, small(1)).await.error_code, NOT_LEADER_OR_FOLLOWER);
}

#[tokio::test]
async fn a_fetch_that_one_node_answers_waits_as_long_as_its_client_wants() {
    let story = Story::new().await;
    let [mut here, mut there] = [(); 2].map(|()| story.client());
    here.send(fetch(&[("t", 0, 0)])).await;
    there.send(fetch(&[("t", 1, 0)])).await;
    let shorter = FetchRequest { max_wait_ms: 300, ..fetch(&[("t", 1, 0)]) };
    assert_eq!(fetched(Client::of(&story.other).ask(shorter).await), [Ok(vec![])]);
    story.node.append(story.groups[0], small(1));
    story.other.append(story.groups[1], small(1));
    for client in [&mut here, &mut there] {
        assert_eq!(fetched(client.receive::<FetchRequest>().await), [Ok(vec![0])]);
    }
}

#[tokio::test]
async fn an_open_connection_to_the_other_node_does_not_outlast_the_rights_that_it_began_with() {
    let story = Story::new().await;
    for node in [&story.other, &story.node] {
        node.allow_ann(&[(Operation::Write, Kind::Topic, "t")]);
    }
    (0..3).for_each(|number| story.other.limit_batches("t", 1_000 + number));
    let mut ann = Client::with(&story.node, ONE_ADDRESS, Proof::Client("ann".into()));
    assert_eq!(ann.produce("t", 1, small(1)).await.error_code, NONE);
    story.node.change_rights([AccessChange::Revoke(right("ann", Operation::Write, Kind::Topic, "t"))]).await;
    assert_eq!(ann.produce("t", 1, small(1)).await.error_code, REQUEST_TIMED_OUT, "the other has not heard of it");
    assert_eq!(story.other.offsets(story.groups[1]), (0, 1));
}

#[tokio::test]
async fn neither_a_mark_nor_an_answer_is_waited_for_on_the_word_of_a_senseless_length() {
    let mark = format!("balsa, for a client:{}", "x".repeat(32 << 10));
    assert!(read_caller(&mut &[&(mark.len() as u32).to_be_bytes(), mark.as_bytes()].concat()[..]).await.is_err());
    let mut connection = tokio::io::join(&[2_u8, 0, 0, 0][..], tokio::io::sink());
    assert_eq!(exchange(&mut connection, Vec::new()).await.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
}

#[tokio::test]
async fn no_request_is_lost_on_a_connection_that_the_other_node_has_closed() {
    let story = Story::new().await;
    // The other node is called at a relay, which keeps each connection for one request.
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    story.node.router.peers().set_link(NodeId(2), Some(&relay.local_addr().unwrap().to_string()));
    let mut client = story.client();
    for connection in ["first", "second"] {
        let relayed = async {
            let mut accepted = relay.accept().await.unwrap().0;
            let mut other = Client::at(Port::Nodes, &story.other, ONE_ADDRESS, Proof::Plain);
            tokio::io::copy_bidirectional(&mut accepted, &mut other.stream).await
        };
        tokio::select! {
            biased;
            produced = client.produce("t", 1, small(1)) => assert_eq!(produced.error_code, NONE, "{connection}"),
            ended = relayed => panic!("the {connection} connection ended early: {ended:?}"),
        }
        settle().await;
    }
}

/// The other node has a majority confirm only the first fetch of a connection.
#[tokio::test]
async fn a_client_keeps_its_connection_to_the_other_node() {
    let story = Story::new().await;
    story.other.append(story.groups[1], small(1));
    let mut client = story.client();
    for has_majority in [true, false] {
        story.other.set_majority(story.groups[1], has_majority);
        assert_eq!(fetched(client.ask(fetch(&[("t", 1, 0)])).await), [Ok(vec![0])]);
    }
}

#[tokio::test]
async fn an_answer_keeps_its_room_until_its_client_has_taken_it_whichever_node_has_read_it() {
    let story = Story::new().await;
    for (partition, leader) in [(0, &story.node), (1, &story.other)] {
        leader.append(story.groups[partition as usize], large(1, 100_000));
        let mut client = Client::over(1_000, Port::Clients, &story.node, ONE_ADDRESS, Proof::Plain);
        client.send(fetch(&[("t", partition, 0)])).await;
        let mut answer = vec![0; client.stream.read_u32().await.unwrap() as usize];
        assert!(used(&story.node.service.budgets().reads).await > 99_000, "{partition}");
        client.stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(used(&story.node.service.budgets().reads).await, 0);
    }
}

#[tokio::test]
async fn a_mark_may_have_sixteen_kibibytes() {
    let caller = "x".repeat((16 << 10) - 20);
    let bytes = [&(16_u32 << 10).to_be_bytes()[..], b"balsa, for a client:", caller.as_bytes()].concat();
    assert_eq!(read_caller(&mut &bytes[..]).await.unwrap(), Some(caller));
}

#[tokio::test]
async fn a_node_without_the_setting_sends_consumers_to_the_leader() {
    let story = Story::new().await;
    story.other.append(story.groups[1], small(1));
    assert_eq!(fetched(Client::of(&story.node).ask(fetch(&[("t", 1, 0)])).await), [Err(NOT_LEADER_OR_FOLLOWER)]);
}

#[tokio::test]
async fn a_forwarded_end_counts_only_after_the_coordinator_has_answered_its_producer() {
    let story = Story::new().await;
    let producer = Producer::start(&mut story.client()).await;
    let mut client = story.client();
    assert_eq!(client.ask(ListTransactionsRequest::default()).await.transaction_states.len(), 1);
    assert_eq!(client.ask(producer.end(true)).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(client.ask(producer.end(true)).await.error_code, NONE);
    assert_eq!(story.client().ask_in(1, producer.end(true)).await.error_code, NONE, "kafkajs stays exempt");
}

#[tokio::test]
async fn every_node_forwards_an_operators_abort_to_the_coordinator() {
    let story = Story::new().await;
    let producer = Producer::start(&mut Client::of(&story.other)).await;
    let written = Client::of(&story.node).ask(producer.marker(false)).await;
    assert_eq!(codes(&written.markers[0].topics), [("t", 0, NONE)]);
}
