//! The leader epochs that a node reports, and those that it accepts.

use super::client::*;
use crate::KafkaOptions;
use balsa_common::ids::{GroupId, NodeId, Term};
use balsa_listener::stub::link;
use balsa_server::arrival::Proof;
use balsa_server::stub::replica;
use balsa_state::catalog::CatalogCommand;

/// Node 1 leads `t/0` in term 2, and has a batch at offset 0.
async fn leader() -> (ServingNode, GroupId, Client) {
    let node = ServingNode::among(3).await;
    let group = node.topic("t", 1, 3)[0];
    node.append(group, small(2));
    reelect(&node, group);
    let client = Client::of(&node);
    (node, group, client)
}

fn reelect(node: &ServingNode, group: GroupId) {
    node.driver().group(group).edit_view(|view| view.term = view.term.plus(1));
}

fn record_leader(node: &ServingNode, group: GroupId, leader: u32, term: u64) {
    node.change(CatalogCommand::ReportLeader { group, node: NodeId(leader), term: Term(term) });
}

/// The leader and its epoch, in which Metadata and DescribeTopicPartitions agree.
async fn reported(client: &mut Client) -> (i32, i32) {
    let listed = client.ask(metadata(&["t"])).await.topics.remove(0).partitions.remove(0);
    let described = client.ask(DescribeTopicPartitionsRequest::default()).await.topics.remove(0).partitions.remove(0);
    assert_eq!((described.leader_id, described.leader_epoch), (listed.leader_id, listed.leader_epoch));
    (listed.leader_id, listed.leader_epoch)
}

fn fetch_in(epoch: i32, offset: i64) -> FetchRequest {
    let mut request = fetch(&[("t", 0, offset)]);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    request
}

/// The error codes of Fetch, ListOffsets and OffsetForLeaderEpoch.
async fn codes_in(client: &mut Client, epoch: i32) -> [i16; 3] {
    let mut offsets = list_offsets(&[("t", 0, -1)]);
    offsets.topics[0].partitions[0].current_leader_epoch = epoch;
    let mut ends = epoch_ends(&[("t", 0, 2)]);
    ends.topics[0].partitions[0].current_leader_epoch = epoch;
    [
        client.ask(fetch_in(epoch, 0)).await.responses[0].partitions[0].error_code,
        client.ask(offsets).await.topics[0].partitions[0].error_code,
        client.ask(ends).await.topics[0].partitions[0].error_code,
    ]
}

#[tokio::test]
async fn a_partition_without_a_leader_keeps_the_epoch_of_the_last_one() {
    let (node, group, ref mut client) = leader().await;
    record_leader(&node, group, 1, 2);
    for _failed_election in 0..3 {
        node.driver().group(group).step_down(None);
        assert_eq!(reported(client).await, (-1, 2));
    }
    node.driver().group(group).step_down(Some(replica(2, 0)));
    assert_eq!(reported(client).await, (2, 6));
}

#[tokio::test]
async fn a_partition_that_never_had_a_leader_has_epoch_zero() {
    let node = ServingNode::among(3).await;
    node.leaderless_topic("t", 1, 3);
    assert_eq!(reported(&mut Client::of(&node)).await, (-1, 0));
}

#[tokio::test]
async fn the_epoch_does_not_fall_while_the_cluster_metadata_lags() {
    let (node, group, ref mut client) = leader().await;
    record_leader(&node, group, 3, 1);
    assert_eq!(reported(client).await, (1, 2));
    node.driver().group(group).step_down(None);
    assert_eq!(reported(&mut client.sibling()).await, (-1, 2));
    node.driver().drop_replica(group);
    assert_eq!(reported(client).await, (-1, 2), "node 3 did not lead in that epoch");
    record_leader(&node, group, 2, 4);
    assert_eq!(reported(client).await, (2, 4));
}

#[tokio::test]
async fn a_leader_serves_only_its_own_epoch_or_none() {
    let (_node, _, ref mut client) = leader().await;
    for (epoch, code) in [(-1, NONE), (0, NONE), (1, FENCED_LEADER_EPOCH), (2, NONE), (3, UNKNOWN_LEADER_EPOCH)] {
        assert_eq!(codes_in(client, epoch).await, [code; 3], "epoch {epoch}");
    }
}

#[tokio::test]
async fn other_nodes_send_the_client_to_look_for_the_leader() {
    let (node, group, ref mut client) = leader().await;
    node.driver().group(group).step_down(Some(replica(2, 0)));
    for (epoch, code) in [(2, FENCED_LEADER_EPOCH), (3, NOT_LEADER_OR_FOLLOWER), (4, NOT_LEADER_OR_FOLLOWER)] {
        assert_eq!(codes_in(client, epoch).await, [code; 3], "epoch {epoch}");
    }
    node.give_away(group, 2);
    assert_eq!(codes_in(client, 2).await, [NOT_LEADER_OR_FOLLOWER; 3], "it has no replica");
}

#[tokio::test]
async fn a_fenced_fetch_neither_waits_nor_calls_an_offset_out_of_range() {
    let (_node, _, mut client) = leader().await;
    for offset in [2, 9] {
        assert_eq!(fetched(client.ask(fetch_in(1, offset)).await), [Err(FENCED_LEADER_EPOCH)]);
    }
}

#[tokio::test]
async fn a_long_poll_gets_no_records_of_a_later_epoch() {
    let (node, group, mut client) = leader().await;
    client.send(fetch_in(2, 2)).await;
    assert!(client.hears_nothing().await);
    reelect(&node, group);
    node.append(group, small(2));
    assert_eq!(fetched(client.receive::<FetchRequest>().await), [Err(FENCED_LEADER_EPOCH)]);
    assert_eq!(fetched(client.ask(fetch_in(3, 2)).await), [Ok(vec![2])]);
}

#[tokio::test]
async fn a_fetch_session_remembers_the_epoch() {
    let (node, group, mut client) = leader().await;
    let session_id = client.ask(FetchRequest { session_epoch: 0, ..fetch_in(2, 0) }).await.session_id;
    reelect(&node, group);
    let unchanged = FetchRequest { session_id, session_epoch: 1, ..fetch(&[]) };
    assert_eq!(fetched(client.ask(unchanged).await), [Err(FENCED_LEADER_EPOCH)]);
    let updated = FetchRequest { session_id, session_epoch: 2, ..fetch_in(3, 0) };
    assert_eq!(fetched(client.ask(updated).await), [Ok(vec![0])]);
}

#[tokio::test]
async fn with_one_address_the_leader_checks_the_epoch() {
    let (leader, _, _) = leader().await;
    let node = ServingNode::among(3).await;
    let group = node.leaderless_topic("t", 1, 3)[0];
    record_leader(&node, group, 2, 1);
    let _ports = link(&node, 2, &leader).await;
    let client = &mut Client::with(&node, KafkaOptions { one_address: true, ..Default::default() }, Proof::Plain);
    assert_eq!(reported(client).await, (1, 1));
    for (epoch, code) in [(1, FENCED_LEADER_EPOCH), (2, NONE), (3, UNKNOWN_LEADER_EPOCH)] {
        assert_eq!(codes_in(client, epoch).await, [code; 3], "epoch {epoch}");
    }
}
