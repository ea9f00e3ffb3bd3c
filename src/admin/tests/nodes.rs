//! Nodes join, drain and are given up; partitions and their leaders move.

use super::*;
use balsa_access::{Kind, Operation};
use balsa_common::ids::{Incarnation, LogIndex, NodeId, Term};
use balsa_common::level::Level;
use balsa_group::driver::DriverRequest;
use balsa_net::tls::TlsMode;
use balsa_peers::Piece;
use balsa_server::arrival::Proof;
use balsa_server::stub::registration;
use balsa_state::catalog::{CatalogCommand, Members, NodeMark, NodeRegistration, RecoveryCommand};
use wire::cluster_server::Cluster;
use wire::nodes_server::Nodes;
use wire::NodeMark::{Draining, Leaving, Lost};

const INVALID: Reason = Reason::InvalidArgument;

/// A new directory, at the address of node `host`, that asks for any number.
fn newcomer(host: u32) -> wire::JoinRequest {
    let known = registration(host, Level::NEWEST);
    wire::JoinRequest {
        incarnation: vec![99; 16].into(),
        client_address: known.client_address.to_string(),
        peer_address: known.peer_address.to_string(),
        version: known.version.to_string(),
        ..Default::default()
    }
}

/// The same for a node that had a directory, and still knows which.
fn anew(node: u32) -> wire::JoinRequest {
    wire::JoinRequest { node, former: vec![node as u8; 16].into(), ..newcomer(node) }
}

fn mark(node: u32, mark: wire::NodeMark) -> wire::MarkNodeRequest {
    wire::MarkNodeRequest { node, mark: mark as i32, ..Default::default() }
}

fn set_mark(node: &ServingNode, of: u32, mark: NodeMark) {
    node.change(CatalogCommand::MarkNode { node: NodeId(of), incarnation: Incarnation([of as u8; 16]), mark });
}

fn mark_of(node: &ServingNode, of: u32) -> NodeMark {
    node.service.monitoring().mark_of(NodeId(of))
}

fn moved(from: &[u32], to: &[u32]) -> wire::PlannedMove {
    wire::PlannedMove { topic: "t".into(), partition: 0, from: from.into(), to: to.into() }
}

/// Where a partition is to lie, and which node is to lead it.
fn plan(node: &ServingNode, group: GroupId) -> (Vec<u32>, Option<u32>) {
    let partition = node.catalog().partition(group).unwrap().clone();
    let mut nodes: Vec<u32> = partition.nodes().iter().map(|node| node.0).collect();
    nodes.sort_unstable();
    (nodes, partition.preferred().map(|node| node.0))
}

#[tokio::test]
async fn a_node_that_joins_gets_the_next_number_and_the_same_when_it_asks_again() {
    let node = ServingNode::among(3).await;
    let calls = calls(&node);
    let old = wire::JoinRequest { version: registration(4, Level(2)).version.to_string(), ..newcomer(4) };
    let only_the_level =
        wire::JoinResponse { level: Level::NEWEST.0, peer_address: "127.0.0.1:2".into(), ..Default::default() };
    assert_eq!(answer(calls.join(Request::new(old))).await, only_the_level);
    assert_eq!(node.catalog().nodes().count(), 3);

    let joined = answer(calls.join(Request::new(newcomer(4)))).await;
    let expected =
        wire::JoinResponse { replica: joined.replica, revision: node.catalog().revision().0, ..only_the_level };
    assert_eq!((&joined, joined.replica as u32), (&expected, 4));
    assert_eq!(answer(calls.join(Request::new(newcomer(4)))).await, expected);
    let known = node.catalog().node(NodeId(4)).unwrap().clone();
    assert_eq!((&*known.client_address, &*known.peer_address), ("127.0.0.4:1", "127.0.0.4:2"));
}

#[tokio::test]
async fn a_node_that_cannot_join_is_told_why() {
    let node = ServingNode::among(3).await;
    let calls = calls(&node);
    node.topic("t", 2, 1);
    node.reach(&[3]);
    answer(calls.join(Request::new(wire::JoinRequest { node: 6, incarnation: vec![6; 16].into(), ..newcomer(6) })))
        .await;
    let revision = node.catalog().revision();
    for (request, reason, words) in [
        (wire::JoinRequest { incarnation: vec![1; 15].into(), ..newcomer(7) }, INVALID, "16 bytes"),
        (wire::JoinRequest { former: vec![1; 15].into(), ..newcomer(7) }, INVALID, "16 bytes"),
        (wire::JoinRequest { client_address: String::new(), ..newcomer(7) }, INVALID, "is not a valid node address"),
        (wire::JoinRequest { peer_address: String::new(), ..newcomer(7) }, INVALID, "is not a valid node address"),
        (wire::JoinRequest { version: "1".repeat(65), ..newcomer(7) }, INVALID, "too long"),
        (wire::JoinRequest { node: 2, ..newcomer(2) }, INVALID, "registered with a different data directory"),
        (wire::JoinRequest { node: 5, ..newcomer(5) }, INVALID, "node id 5 is not available"),
        (
            wire::JoinRequest { former: vec![9; 16].into(), ..anew(3) },
            INVALID,
            "registered with a different data directory",
        ),
        (anew(3), Reason::Overloaded, "this data directory is a copy of its directory"),
        (anew(2), Reason::Overloaded, "t/1 would have no majority without the data of node 2"),
    ] {
        assert_refused(calls.join(Request::new(request)), reason, words).await;
    }
    assert_eq!(node.catalog().revision(), revision);
}

#[tokio::test]
async fn a_node_joins_only_with_the_tls_that_the_cluster_needs() {
    let node = ServingNode::among(2).await;
    let calls = calls(&node);
    let join = |mode: TlsMode| calls.join(Request::new(wire::JoinRequest { tls_nodes: mode as u32, ..newcomer(3) }));
    node.change(CatalogCommand::RegisterTls {
        node: NodeId(2),
        incarnation: Incarnation([2; 16]),
        mode: TlsMode::Only,
    });
    assert_refused(join(TlsMode::Off), INVALID, "requires TLS").await;
    answer(join(TlsMode::Also)).await;
    node.allow_ann(&[]);
    assert_refused(join(TlsMode::Also), INVALID, "permissions are enabled").await;
    answer(join(TlsMode::Only)).await;
}

#[tokio::test]
async fn a_new_directory_takes_the_place_of_a_lost_node_at_its_address_alone() {
    for (lost, host, expected) in [(true, 2, 2), (true, 5, 4), (false, 2, 4)] {
        let node = ServingNode::among(3).await;
        set_mark(&node, 2, if lost { NodeMark::Lost } else { NodeMark::Draining });
        assert_eq!(answer(calls(&node).join(Request::new(newcomer(host)))).await.replica as u32, expected);
    }
    let node = ServingNode::among(3).await;
    assert_eq!(answer(calls(&node).join(Request::new(anew(2)))).await.replica as u32, 2, "it knows what it was");
    assert_eq!(node.catalog().node(NodeId(2)).unwrap().incarnation, Incarnation([99; 16]));
}

#[tokio::test]
async fn a_drain_names_its_moves_and_needs_a_node_for_them() {
    let node = ServingNode::among(3).await;
    let (_, calls) = (node.topic("t", 1, 2), calls(&node));
    node.reach(&[2, 3]);
    let ask = |request| calls.mark_node(Request::new(request));
    let expected = wire::PlannedMoves {
        moves: vec![moved(&[1, 2], &[1, 3])],
        moving: 1,
        incarnation: vec![2; 16].into(),
        warnings: Vec::new(),
    };
    assert_eq!(answer(ask(wire::MarkNodeRequest { dry_run: true, ..mark(2, Draining) })).await, expected);
    assert_eq!(node.proposed(CATALOG).len(), 0);
    for (asked, kept) in [(Draining, NodeMark::Draining), (Leaving, NodeMark::Leaving)] {
        assert_eq!((answer(ask(mark(2, asked))).await, mark_of(&node, 2)), (expected.clone(), kept));
        assert_refused(ask(mark(1, asked)), INVALID, "t/0 cannot leave node 1").await;
    }
    assert_eq!((answer(ask(mark(2, wire::NodeMark::None))).await.moving, mark_of(&node, 2)), (0, NodeMark::None));
    assert_refused(ask(mark(4, Draining)), INVALID, "there is no node 4; the cluster has nodes 1, 2, 3").await;
}

#[tokio::test]
async fn a_node_is_given_up_only_if_it_is_silent_and_others_have_a_majority_or_by_force() {
    let node = ServingNode::among(5).await;
    let (_, calls) = (node.topic("t", 1, 3), calls(&node));
    node.reach(&[4, 5]);
    let ask = |request| calls.mark_node(Request::new(request));
    assert_refused(ask(wire::MarkNodeRequest { force: true, ..mark(4, Lost) }), INVALID, "node 4 is still running")
        .await;
    assert_refused(ask(mark(2, Lost)), INVALID, "t/0 would have no majority without node 2").await;
    let forced = wire::MarkNodeRequest { force: true, ..mark(2, Lost) };
    answer(ask(wire::MarkNodeRequest { dry_run: true, ..forced.clone() })).await;
    let of_another_life = wire::MarkNodeRequest { incarnation: vec![9; 16].into(), ..forced.clone() };
    assert_eq!(answer(ask(of_another_life)).await, wire::PlannedMoves::default());
    assert_eq!(node.proposed(CATALOG).len(), 0);

    node.reach(&[3]);
    answer(ask(wire::MarkNodeRequest { incarnation: vec![2; 16].into(), ..mark(2, Lost) })).await;
    node.router.peers().set_link(NodeId(3), None);
    answer(ask(mark(2, Lost))).await;
    assert_refused(ask(mark(3, Lost)), INVALID, "t/0 would have no majority without node 3").await;
    answer(ask(wire::MarkNodeRequest { node: 3, ..forced })).await;
    assert_eq!([2, 3, 4].map(|of| mark_of(&node, of)), [NodeMark::Lost, NodeMark::Lost, NodeMark::None]);
}

#[tokio::test]
async fn a_partition_moves_only_to_as_many_nodes_that_are_there_and_have_room() {
    let node = ServingNode::among(6).await;
    let (group, calls) = (node.topic("t", 1, 2)[0], calls(&node));
    node.reach(&[3, 4, 6]);
    [2, 4].into_iter().for_each(|of| set_mark(&node, of, NodeMark::Draining));
    let size = node.router.driver().stored_bytes(group).await.unwrap();
    node.driver().status.disk.reserve_bytes = 1_000;
    node.driver().status.free = [(NodeId(2), 0), (NodeId(3), 1_000 + size), (NodeId(6), 999 + size)].into();
    let ask = |to: &[u32], dry_run| {
        calls.move_partition(Request::new(wire::MovePartitionRequest {
            topic: "t".into(),
            partition: 0,
            to: to.into(),
            dry_run,
        }))
    };
    for (to, words) in [
        (&[][..], "list each target node"),
        (&[3, 3], "list each target node"),
        (&[1, 7], "there is no node 7"),
        (&[1, 4], "node 4 is being drained"),
        (&[1, 5], "node 5 is unreachable"),
        (&[3, 6], "node 6 has only"),
        (&[3], "has 2 replicas of each partition"),
        (&[1, 2, 3], "has 2 replicas of each partition"),
    ] {
        assert_refused(ask(to, false), INVALID, words).await;
    }
    // Node 2 is down, full and being emptied, but may keep what it has.
    let expected = wire::PlannedMoves { moves: vec![moved(&[1, 2], &[3, 2])], moving: 1, ..Default::default() };
    assert_eq!((answer(ask(&[3, 2], true)).await, node.proposed(CATALOG).len()), (expected.clone(), 0));
    assert_eq!((answer(ask(&[3, 2], false)).await, plan(&node, group)), (expected, (vec![2, 3], Some(3))));
}

#[tokio::test]
async fn a_topic_gets_as_many_replicas_as_nodes_take_some() {
    let node = ServingNode::among(3).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    node.reach(&[2, 3]);
    set_mark(&node, 2, NodeMark::Draining);
    let ask = |topic: &str, replication, dry_run| {
        calls.set_replication(Request::new(wire::SetReplicationRequest { topic: topic.into(), replication, dry_run }))
    };
    assert_eq!(refusal(ask("x", 1, true)).await, (Reason::UnknownTopic, 0, 0));
    assert_eq!(refusal(ask("t", 0, true)).await, (Reason::TooLarge, 0, 9));
    assert_eq!(refusal(ask("t", 10, true)).await, (Reason::TooLarge, 10, 9));
    assert_eq!(refusal(ask("t", 3, true)).await, (INVALID, 3, 2));
    for (dry_run, replication) in [(true, 1), (false, 2)] {
        let expected = wire::PlannedMoves { moves: vec![moved(&[1], &[1, 3])], moving: 1, ..Default::default() };
        assert_eq!(answer(ask("t", 2, dry_run)).await, expected);
        assert_eq!(node.catalog().topic("t").unwrap().replication, replication);
    }
}

#[tokio::test]
async fn the_list_of_nodes_counts_what_each_has_leads_gets_and_loses() {
    let node = ServingNode::among(6).await;
    let (group, calls) = (node.topic("t", 1, 2)[0], calls(&node));
    node.reach(&[3]);
    node.place(group, &[1, 3]);
    set_mark(&node, 2, NodeMark::Leaving);
    set_mark(&node, 4, NodeMark::Lost);
    set_mark(&node, 6, NodeMark::Draining);
    node.set_majority(CATALOG, false);
    let (up, down, none) = (wire::NodeState::Up, wire::NodeState::Down, wire::NodeMark::None);
    let entry = |id, state: wire::NodeState, mark: wire::NodeMark, [replicas, leads, coming, going]: [u32; 4]| {
        wire::NodeEntry {
            id,
            address: format!("127.0.0.{id}:1"),
            peer_address: format!("127.0.0.{id}:2"),
            state: state as i32,
            mark: mark as i32,
            replicas,
            leads,
            coming,
            going,
            votes: id <= 5,
            zone: None,
        }
    };
    let nodes = vec![
        entry(1, up, none, [1, 1, 0, 0]),
        entry(2, down, Leaving, [1, 0, 0, 1]),
        entry(3, up, none, [0, 0, 1, 0]),
        entry(4, down, Lost, [0; 4]),
        entry(5, down, none, [0; 4]),
        entry(6, down, Draining, [0; 4]),
    ];
    let expected = wire::ListNodesResponse { nodes, moves: vec![moved(&[1, 2], &[1, 3])], moving: 1 };
    assert_eq!(answer(calls.list_nodes(Request::new(wire::ListNodesRequest {}))).await, expected);
}

#[tokio::test]
async fn a_new_leader_is_remembered_if_the_catalog_can_be_told_and_leads_in_any_case() {
    let node = ServingNode::among(4).await;
    let (group, calls) = (node.topic("t", 1, 3)[0], calls(&node));
    let ask = |to_node| {
        calls.transfer_leader(Request::new(wire::TransferLeaderRequest { topic: "t".into(), partition: 0, to_node }))
    };
    assert_refused(ask(4), INVALID, "node 4 hosts no replica of t/0").await;
    answer(ask(3)).await;
    node.set_majority(CATALOG, false);
    answer(ask(2)).await;
    assert_eq!(plan(&node, group), (vec![1, 2, 3], Some(3)));
    assert_eq!(node.orders().await, [3, 2].map(|to| format!("hand {group} to {to}")));
    node.set_majority(group, false);
    assert_eq!(refusal(ask(2)).await.0, Reason::NoQuorum);
}

#[tokio::test]
async fn the_placement_shows_a_user_its_topics_and_no_leader_that_is_out_of_reach() {
    let node = ServingNode::among(3).await;
    let (groups, _, _) = (node.topic("t", 2, 1), node.topic("u", 1, 1), node.coordinate());
    node.give_away(groups[1], 2);
    node.place(groups[0], &[3]);
    node.allow_ann(&[(Operation::Read, Kind::Topic, "t")]);
    let names = |service: &balsa_server::service::Service| {
        service.monitoring().placement().iter().map(|it| it.topic.name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(names(&node.service), ["t", "u", ":consumers"]);
    assert_eq!(names(&node.user("ann").await), ["t"]);
    let of_t = || {
        node.service
            .monitoring()
            .placement()
            .remove(0)
            .partitions
            .into_iter()
            .map(|it| (it.leader, it.replicas, it.moves_to))
            .collect::<Vec<_>>()
    };
    let [one, two, three] = [1, 2, 3].map(NodeId);
    assert_eq!(of_t(), [(Some(one), vec![one], Some(vec![three])), (None, vec![two], None)]);
    let before = node.service.monitoring().placement_version();
    node.reach(&[2]);
    assert_eq!((of_t()[1].0, node.service.monitoring().placement_version() == before), (Some(two), false));
}

#[tokio::test]
async fn a_lost_node_is_taken_back_unless_a_recovery_has_given_up_its_directory() {
    let node = ServingNode::among(5).await;
    let (group, calls) = (node.topic("t", 1, 3)[0], calls(&node));
    [2, 3].into_iter().for_each(|of| set_mark(&node, of, NodeMark::Lost));
    let given_up = vec![Incarnation([3; 16])];
    let recovery = RecoveryCommand::Replace {
        group,
        source: Some(group),
        node: NodeId(1),
        term: Term(1),
        given_up,
        account: "lost".into(),
    };
    node.agree(CATALOG, &recovery.encode());
    let take_back = |of| calls.mark_node(Request::new(mark(of, wire::NodeMark::None)));
    assert_refused(take_back(3), INVALID, "an unsafe recovery permanently retired the data directory of node 3").await;
    answer(take_back(2)).await;
    assert_eq!([2, 3].map(|of| mark_of(&node, of)), [NodeMark::None, NodeMark::Lost]);

    let accounts = |read_through| calls.list_accounts(Request::new(wire::ListAccountsRequest { read_through }));
    for (read_through, read) in [(0, false), (1, true)] {
        assert_eq!(
            answer(accounts(read_through)).await.accounts,
            [wire::Account { number: 1, time_ms: 1, text: "lost".into(), read }]
        );
        assert_eq!(node.service.topics().notes().is_empty(), read);
    }
}

#[tokio::test]
async fn a_known_directory_keeps_its_number_at_the_address_of_a_lost_node() {
    let node = ServingNode::among(3).await;
    set_mark(&node, 2, NodeMark::Lost);
    let known = wire::JoinRequest { incarnation: vec![3; 16].into(), ..newcomer(2) };
    assert_eq!(answer(calls(&node).join(Request::new(known))).await.replica as u32, 3);
    assert_eq!(
        answer(calls(&node).join(Request::new(wire::JoinRequest { node: 4, ..newcomer(2) }))).await.replica as u32,
        4
    );
}

fn move_to(to: &[u32], dry_run: bool) -> Request<wire::MovePartitionRequest> {
    Request::new(wire::MovePartitionRequest { topic: "t".into(), partition: 0, to: to.into(), dry_run })
}

#[tokio::test]
async fn what_a_node_would_take_with_it_is_named_once_and_the_catalog_first() {
    let node = ServingNode::among(3).await;
    node.topic("t", 4, 3);
    set_mark(&node, 3, NodeMark::Lost);
    let words = "the cluster metadata, t/0, t/1 and 2 more would have no majority without node 2";
    assert_refused(calls(&node).mark_node(Request::new(mark(2, Lost))), INVALID, words).await;
}

#[tokio::test]
async fn a_node_is_given_up_whatever_others_lack_and_a_mark_that_it_has_is_not_set_again() {
    let node = ServingNode::among(5).await;
    let (groups, calls) = (node.topic("t", 2, 1), calls(&node));
    node.reach(&[3, 4]);
    assert_eq!(plan(&node, groups[1]).0, [2], "it lies on a node that is down");
    // Only the loss of a node is tied to one life of it.
    let drain = wire::MarkNodeRequest { incarnation: vec![9; 16].into(), ..mark(4, Draining) };
    for request in [mark(5, Lost), drain] {
        for proposed in [1, 0] {
            answer(calls.mark_node(Request::new(request.clone()))).await;
            assert_eq!(node.proposed(CATALOG).len(), proposed, "{request:?}");
        }
    }
    assert_eq!([4, 5].map(|of| mark_of(&node, of)), [NodeMark::Draining, NodeMark::Lost]);
}

#[tokio::test]
async fn a_nodes_key_may_ask_what_a_mark_would_do_and_sets_none() {
    let node = ServingNode::among(2).await;
    node.administer([balsa_access::AccessChange::SwitchKeys(true)]).await;
    let (holder, ann) = (node.enter(Proof::Node, None).await, node.user("ann").await);
    for (service, dry_run, is_permitted) in [(&holder, true, true), (&holder, false, false), (&ann, true, false)] {
        let request = Request::new(wire::MarkNodeRequest { dry_run, ..mark(2, Draining) });
        assert_eq!(AdminService { service: service.clone() }.mark_node(request).await.is_ok(), is_permitted);
    }
    assert_eq!(mark_of(&node, 2), NodeMark::None);
}

#[tokio::test]
async fn nodes_are_listed_and_judged_by_the_newest_catalog() {
    let node = ServingNode::among(3).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    node.reach(&[2, 3]);
    let mark_elsewhere = |of: u32, mark| {
        let command = CatalogCommand::MarkNode { node: NodeId(of), incarnation: Incarnation([of as u8; 16]), mark };
        node.agree_elsewhere(CATALOG, &command.encode());
    };
    mark_elsewhere(2, NodeMark::Draining);
    assert_refused(calls.move_partition(move_to(&[2], false)), INVALID, "node 2 is being drained").await;
    mark_elsewhere(3, NodeMark::Draining);
    let twice = wire::SetReplicationRequest { topic: "t".into(), replication: 2, dry_run: false };
    assert_eq!(refusal(calls.set_replication(Request::new(twice))).await, (INVALID, 2, 1));
    mark_elsewhere(3, NodeMark::None);
    assert_eq!(answer(calls.mark_node(Request::new(mark(1, Draining)))).await.moves, [moved(&[1], &[3])]);
    mark_elsewhere(3, NodeMark::Leaving);
    assert_eq!(answer(calls.list_nodes(Request::new(wire::ListNodesRequest {}))).await.nodes[2].mark(), Leaving);
    assert_eq!(refusal(calls.move_partition(move_to(&Vec::from_iter(1..=10), true))).await, (Reason::TooLarge, 10, 9));
}

#[tokio::test]
async fn a_move_that_crosses_others_is_tried_five_times() {
    for (crossings, lies_on) in [(4, 2), (5, 3)] {
        let node = ServingNode::among(4).await;
        let (group, calls) = (node.topic("t", 1, 1)[0], calls(&node));
        node.reach(&[2]);
        // Each try looks at the disks between reading the catalog and changing it.
        let mut looks = node.hold(|request| matches!(request, DriverRequest::Status { .. }));
        let others_move = async {
            for turn in 0..crossings {
                let _look = looks.recv().await;
                node.place(group, &[3 + turn % 2]);
            }
            looks.close();
        };
        let (moved, ()) =
            at_once(async { tokio::join!(calls.move_partition(move_to(&[2], false)), others_move) }).await;
        assert_eq!((moved.is_ok(), plan(&node, group).0), (lies_on == 2, vec![lies_on]));
    }
}

#[tokio::test]
async fn the_size_of_a_partition_that_is_to_move_is_asked_of_its_leader() {
    let node = ServingNode::among(3).await;
    let (group, calls) = (node.topic("t", 1, 1)[0], calls(&node));
    node.give_away(group, 2);
    node.reach(&[3]);
    node.driver().status.free = [(NodeId(3), 4_999)].into();
    let size = move |asked, piece| match (asked, piece) == (group, Piece::Size) {
        true => 5_000_u64.to_le_bytes().to_vec().into(),
        false => bytes::Bytes::new(),
    };
    let _leader = node.answer_as(2, size).await;
    let refused = once_answered(async || calls.move_partition(move_to(&[3], true)).await.err()).await;
    assert!(refused.message().starts_with("t/0 takes 5000 bytes, but node 3 has only 4999"), "{refused}");
}

#[tokio::test]
async fn an_outgoing_replica_still_counts_and_one_whose_directory_is_gone_has_yet_to_come() {
    let node = ServingNode::at(4, Level(2)).await; // older data; later reports name no outgoing voters
    let (group, calls) = (node.topic("t", 1, 3)[0], calls(&node));
    // Replicas, coming and going of nodes 2 to 4.
    let counts = async || {
        let nodes = answer(calls.list_nodes(Request::new(wire::ListNodesRequest {}))).await.nodes;
        nodes[1..].iter().map(|it| [it.replicas, it.coming, it.going]).collect::<Vec<_>>()
    };
    let former = Incarnation([2; 16]);
    let anew = NodeRegistration { incarnation: Incarnation([9; 16]), ..registration(2, Level(2)) };
    node.change(CatalogCommand::Join { node: anew, former });
    assert_eq!(counts().await, [[1, 1, 0], [1, 0, 0], [0, 0, 0]]);

    node.place(group, &[1, 3, 4]);
    let partition = node.catalog().partition(group).unwrap().clone();
    let (mut voters, outgoing) = (partition.plan.wanted.clone().unwrap().voters, partition.members.voters.clone());
    voters.sort_unstable();
    let members = Members { index: LogIndex(5), voters, outgoing, learners: Vec::new() };
    node.change(CatalogCommand::ReportMembers { group, members, as_of: None });
    let counted = counts().await;
    assert_eq!(([counted[0][0], counted[0][2]], &counted[1..]), ([1, 1], &[[1, 0, 0]; 2][..]));
}

#[tokio::test]
async fn an_answer_names_a_thousand_moves_and_counts_all() {
    let node = ServingNode::among(2).await;
    let (groups, calls) = (node.leaderless_topic("t", 1_001, 1), calls(&node));
    node.reach(&[2]);
    let request = wire::SetReplicationRequest { topic: "t".into(), replication: 2, dry_run: true };
    let planned = answer(calls.set_replication(Request::new(request))).await;
    assert_eq!((planned.moves.len(), planned.moving), (1_000, 1_001));
    groups.into_iter().for_each(|group| node.place(group, &[1, 2]));
    let listed = answer(calls.list_nodes(Request::new(wire::ListNodesRequest {}))).await;
    assert_eq!((listed.moves.len(), listed.moving), (1_000, 1_001));
}

#[tokio::test]
async fn a_handover_to_the_preferred_leader_or_to_a_replica_that_leaves_changes_no_plan() {
    let node = ServingNode::among(3).await;
    let (group, calls) = (node.topic("t", 1, 2)[0], calls(&node));
    node.place(group, &[1, 3]);
    for to_node in [1, 2] {
        let request = wire::TransferLeaderRequest { topic: "t".into(), partition: 0, to_node };
        answer(calls.transfer_leader(Request::new(request))).await;
        assert_eq!((node.orders().await, node.proposed(CATALOG)), (vec![format!("hand {group} to {to_node}")], vec![]));
    }
}

/// Two nodes may be given up at once, each through a node that has not heard of the other.
#[tokio::test]
async fn the_catalog_judges_again_whether_a_node_may_be_given_up_unless_that_is_forced() {
    for force in [false, true] {
        let node = ServingNode::among(3).await;
        answer(calls(&node).mark_node(Request::new(wire::MarkNodeRequest { force, ..mark(3, Lost) }))).await;
        let expected = CatalogCommand::GiveUpNode { node: NodeId(3), incarnation: Incarnation([3; 16]), forced: force };
        assert_eq!(node.proposed(CATALOG), [expected.encode()]);
    }
}

#[tokio::test]
async fn the_placement_shows_all_topics_to_who_may_describe_the_cluster() {
    let node = ServingNode::with_keys(1).await;
    node.topic("t", 1, 1);
    node.allow_ann(&[(Operation::Describe, Kind::Cluster, "")]);
    let placement = node.user("ann").await.monitoring().placement();
    assert_eq!(placement.iter().map(|it| &*it.topic.name).collect::<Vec<_>>(), ["t", ":keys"]);
}

#[tokio::test]
async fn a_recovery_is_carried_out_only_for_the_raft_group_that_its_plan_named() {
    let node = ServingNode::among(3).await;
    let (group, calls) = (node.leaderless_topic("t", 2, 1)[1], calls(&node));
    set_mark(&node, 2, NodeMark::Lost);
    let recover = |group| {
        calls.recover_partition(Request::new(wire::RecoverPartitionRequest { topic: "t".into(), partition: 1, group }))
    };
    let plan = answer(recover(0)).await;
    assert_eq!((plan.group, plan.survivor), (group.0, 0));
    assert!(plan.account.starts_with("t/1 resumes on node 1; permanently retired: node 2."), "{plan:?}");
    assert_refused(recover(group.0 + 1), INVALID, "in the meantime").await;
    assert_eq!(node.proposed(CATALOG).len(), 0);
    assert_eq!(answer(recover(group.0)).await, plan);
    assert_ne!(node.catalog().topic("t").unwrap().groups[1], group);
}
