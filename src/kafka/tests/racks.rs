//! Zones as racks, and fetches from followers. Node N is in the zone `zN`.

use super::client::*;
use crate::KafkaOptions;
use balsa_access::Operation;
use balsa_common::ids::{GroupId, NodeId, Offset, Term};
use balsa_common::level::Level;
use balsa_group::driver::{DriverRequest, Followers};
use balsa_server::arrival::Proof;
use balsa_server::service::{Position, ReadRoutes};
use balsa_server::stub::{registration, replica};
use balsa_state::catalog::SetZone;
use std::time::Duration;
use tokio::time::Instant;
use Outcome::{Redirected, Refused, Served};

#[derive(PartialEq, Debug)]
enum Outcome {
    Served(Vec<u64>),
    Redirected(i32),
    /// The error, and the node that the response points to.
    Refused(i16, i32),
}

/// Node 1 leads in term 1, and has batches at the offsets 0 and 2. Only node 2 keeps up.
async fn leader() -> (ServingNode, GroupId, Client) {
    let node = ServingNode::among(3).await;
    let group = node.topic("t", 1, 3)[0];
    for id in 1..=3 {
        let incarnation = registration(id, Level::NEWEST).incarnation;
        let set = SetZone { node: NodeId(id), incarnation, zone: Some(format!("z{id}").into()) };
        node.agree(CATALOG, &set.change().command);
    }
    (0..2).for_each(|_| node.append(group, small(2)));
    node.reach(&[2, 3]);
    set_quiescent(&node, false);
    let client = Client::of(&node);
    (node, group, client)
}

/// Node 2 leads in term 2.
async fn follower() -> (ServingNode, GroupId, Client) {
    let (node, group, client) = leader().await;
    node.driver().group(group).step_down(Some(replica(2, 0)));
    (node, group, client)
}

fn set_quiescent(node: &ServingNode, is_quiescent: bool) {
    node.driver().script = Some(Box::new(move |request| match request {
        DriverRequest::Followers { reply, .. } => {
            reply.send(Followers { in_sync: vec![NodeId(2)], is_quiescent }).ok().and(None)
        }
        request => Some(request),
    }));
}

fn request(rack: &str, epoch: i32, offset: i64) -> FetchRequest {
    let mut request = FetchRequest { rack_id: rack.into(), ..fetch(&[("t", 0, offset)]) };
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    request
}

async fn read_from(client: &mut Client, rack: &str, epoch: i32, offset: i64) -> Outcome {
    let response = client.ask(request(rack, epoch, offset)).await;
    let preferred = response.responses[0].partitions[0].preferred_read_replica;
    match fetched(response).remove(0) {
        Err(code) => Refused(code, preferred),
        Ok(batches) if preferred < 0 => Served(batches),
        Ok(batches) => {
            assert!(batches.is_empty(), "clients discard the records of a redirect");
            Redirected(preferred)
        }
    }
}

/// A consumer whose end offset was confirmed in this term.
async fn position(node: &ServingNode, term: u64, offset: u64) -> Position {
    let target = node.service.target_for(Operation::Read, "t", 0).await.unwrap();
    let (offset, is_known) = (Offset(offset), Some(Term(term)));
    Position { target, offset, bytes_max: 1, is_known, reads_committed: false, follower_term: None }
}

#[tokio::test]
async fn brokers_have_their_zones_as_racks() {
    let (_node, _, mut client) = leader().await;
    assert_eq!(client.ask(metadata(&["t"])).await.brokers[1].rack.as_deref(), Some("z2"));
    assert_eq!(client.ask(DescribeClusterRequest::default()).await.brokers[2].rack.as_deref(), Some("z3"));
}

#[tokio::test]
async fn the_leader_redirects_only_to_a_follower_that_can_serve_the_fetch() {
    let (node, _, _) = leader().await;
    assert_eq!(read_from(&mut Client::of(&node), "z2", 1, 4).await, Redirected(2), "it does not wait for records");
    assert_eq!(read_from(&mut Client::of(&node), "z2", 1, 5).await, Refused(OFFSET_OUT_OF_RANGE, -1));
    for (rack, epoch) in [("", 1), ("z1", 1), ("z3", 1), ("unknown", 1)] {
        assert_eq!(read_from(&mut Client::of(&node), rack, epoch, 2).await, Served(vec![2]), "{rack}");
    }
    assert_eq!(read_from(&mut Client::of(&node), "z2", 9, 2).await, Refused(UNKNOWN_LEADER_EPOCH, -1));
    let mut client = Client::with(&node, KafkaOptions { one_address: true, ..Default::default() }, Proof::Plain);
    assert_eq!(read_from(&mut client, "z2", 1, 2).await, Served(vec![2]));
}

#[tokio::test]
async fn no_response_points_to_a_node_that_the_consumer_has_no_address_for() {
    let (node, group, mut client) = leader().await;
    node.service.taken_addresses().insert("127.0.0.2:1".into());
    assert!(client.ask(metadata(&["t"])).await.brokers.iter().all(|broker| broker.node_id != 2));
    assert_eq!(read_from(&mut client, "z2", 1, 2).await, Served(vec![2]));
    node.driver().group(group).step_down(Some(replica(2, 0)));
    assert_eq!(read_from(&mut client, "z3", 2, 0).await, Refused(NOT_LEADER_OR_FOLLOWER, -1));
}

#[tokio::test]
async fn a_consumer_that_returns_without_progress_stays_on_the_leader_for_a_while() {
    let ((node, _, _), routes, start) = (leader().await, ReadRoutes::default(), Instant::now());
    for (second, offset, expected) in [(0, 0, true), (0, 2, true), (30, 2, false), (34, 3, false), (35, 3, true)] {
        let (mut position, now) = (position(&node, 1, offset).await, start + Duration::from_secs(second));
        let redirect = node.service.reads().route_read(&mut position, "z2", None, &routes, now).await;
        assert_eq!(redirect.is_some(), expected, "at {second} s");
    }
}

#[tokio::test]
async fn a_follower_serves_only_fetches_from_its_zone_in_its_term() {
    let (_node, _, ref mut client) = follower().await;
    for epoch in [-1, 2] {
        assert_eq!(read_from(client, "z1", epoch, 0).await, Served(vec![0, 2]));
    }
    for (rack, epoch, hint) in [("", 2, -1), ("z3", 2, 2), ("z1", 3, -1)] {
        assert_eq!(read_from(client, rack, epoch, 0).await, Refused(NOT_LEADER_OR_FOLLOWER, hint), "{rack} {epoch}");
    }
    assert_eq!(read_from(client, "z1", 1, 0).await, Refused(FENCED_LEADER_EPOCH, -1));
    let listed = client.ask(list_offsets(&[("t", 0, -1)])).await;
    assert_eq!(listed.topics[0].partitions[0].error_code, NOT_LEADER_OR_FOLLOWER);
}

#[tokio::test]
async fn an_election_ends_a_long_poll_on_a_follower() {
    let (node, group, mut client) = follower().await;
    client.send(request("z1", 2, 4)).await;
    assert!(client.hears_nothing().await);
    node.driver().group(group).step_down(Some(replica(2, 0)));
    node.append(group, small(2));
    assert_eq!(fetched(client.receive::<FetchRequest>().await), [Err(FENCED_LEADER_EPOCH)]);
}

#[tokio::test]
async fn a_follower_asks_for_a_read_index_before_it_calls_an_offset_out_of_range() {
    let (node, group, ref mut client) = follower().await;
    node.trim(group, 2);
    assert_eq!(read_from(client, "z1", 2, 2).await, Served(vec![2]));
    (0..2).for_each(|_| node.append_elsewhere(group, small(2)));
    for (has_majority, code) in [(true, OFFSET_OUT_OF_RANGE), (false, NOT_LEADER_OR_FOLLOWER)] {
        for offset in [0, 9] {
            node.set_majority(group, true);
            assert_eq!(read_from(client, "z1", 2, 6).await, Served(vec![6]));
            node.set_majority(group, has_majority);
            assert_eq!(read_from(client, "z1", 2, offset).await, Refused(code, 2));
        }
    }
    assert_eq!(read_from(client, "z1", 2, 6).await, Refused(NOT_LEADER_OR_FOLLOWER, 2), "it has failed a check");
}

#[tokio::test]
async fn a_follower_checks_its_lag_unless_its_group_is_quiescent() {
    let ((node, _, _), routes, start) = (follower().await, ReadRoutes::default(), Instant::now());
    for (second, is_quiescent, checks) in [(0, false, true), (0, false, false), (10, true, false), (20, false, true)] {
        set_quiescent(&node, is_quiescent);
        let (mut position, now) = (position(&node, 2, 0).await, start + Duration::from_secs(second));
        assert!(node.service.reads().route_read(&mut position, "z1", None, &routes, now).await.is_none());
        assert_eq!(position.is_known.is_none(), checks, "at {second} s");
    }
}

#[tokio::test]
async fn a_follower_that_cannot_advance_releases_its_waiting_consumers() {
    for fault in ["no leader", "full disk", "fenced"] {
        let (node, group, mut client) = follower().await;
        client.send(request("z1", 2, 4)).await;
        assert!(client.hears_nothing().await);
        node.append(group, small(2));
        assert_eq!(fetched(client.receive::<FetchRequest>().await), [Ok(vec![4])]);
        client.send(request("z1", 2, 6)).await;
        assert!(client.hears_nothing().await);
        match fault {
            "no leader" => node.driver().group(group).edit_view(|view| view.leader = None),
            "full disk" => node.driver().group(group).edit_view(|view| view.is_paused = true),
            _ => {
                node.router.driver().set_omitted(group, true).await.unwrap();
                settle().await;
                node.append(group, small(2));
            }
        }
        assert_eq!(fetched(client.receive::<FetchRequest>().await), [Err(NOT_LEADER_OR_FOLLOWER)], "{fault}");
    }
}
