//! Nodes join, drain and are given up, and partitions move, while the catalog changes.

use super::*;
use crate::stub::serving::once_answered;
use balsa_client::NodeMark;
use balsa_common::ids::LogIndex;
use balsa_common::level::Program;
use balsa_group::driver::DiskSpace;
use balsa_state::catalog::{self, Members, NodeRegistration};

#[tokio::test]
async fn a_node_that_joins_has_a_version_of_64_bytes_at_most_and_a_line_in_the_audit() {
    let stub = ServingNode::among(1).await;
    let of = |bytes: usize| {
        let request = newcomer(2);
        JoinRequest { version: format!("{:0>bytes$}", request.version), ..request }
    };
    assert_eq!(refusal(stub.service.nodes().join(of(65))).await, "the version is too long");
    assert_eq!(refusal(stub.service.nodes().join(of(65))).await, "the version is too long");
    assert_eq!(stub.service.nodes().join(of(64)).await.unwrap().replica.node(), NodeId(2));
    assert_eq!(*stub.catalog().node(NodeId(2)).unwrap().version, *of(64).version);
    let lines = stub.logged(r#""action":"admit a node at 127.0.0.2:2""#);
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line.contains(r#""audit":"done""#))), [false, true]);
}

#[tokio::test]
async fn the_sixty_fifth_node_is_told_the_limit() {
    let stub = ServingNode::among(1).await;
    let of = |host: u32| JoinRequest { incarnation: Incarnation([host as u8; 16]), ..newcomer(host) };
    for host in 2..=64 {
        stub.service.nodes().join(of(host)).await.unwrap();
    }
    assert!(refusal(stub.service.nodes().join(of(65))).await.ends_with(": the limit of 64 nodes is reached"));
}

#[tokio::test]
async fn a_learner_whose_directory_is_gone_comes_once() {
    let stub = ServingNode::among(4).await;
    let group = stub.topic("t", 1, 3)[0];
    stub.place(group, &[1, 2, 4]);
    let partition = stub.catalog().partition(group).unwrap().clone();
    let members =
        Members { index: LogIndex(5), learners: partition.newcomers().collect(), ..(*partition.members).clone() };
    stub.change(CatalogCommand::ReportMembers { group, members, as_of: stub.catalog().as_of() });
    stub.service
        .nodes()
        .join(JoinRequest { node: NodeId(4), former: Some(Incarnation([4; 16])), ..newcomer(4) })
        .await
        .unwrap();
    let fourth = stub.service.nodes().layout().await.unwrap().nodes.remove(3);
    assert_eq!([fourth.replicas, fourth.coming, fourth.going], [0, 1, 0]);
}

#[tokio::test]
async fn a_partition_whose_leader_tells_no_size_that_can_be_read_takes_no_room() {
    let stub = ServingNode::among(2).await;
    let groups = stub.topic("t", 2, 1);
    groups.iter().for_each(|group| stub.give_away(*group, 2));
    let (told, untold) = (groups[0], groups[1]);
    let size = move |group, _| if group == told { 7_u64.to_le_bytes().to_vec().into() } else { "short".into() };
    let _leader = stub.answer_as(2, size).await;
    let sizes = async || Some(stub.router.sizes(groups.clone()).await).filter(|sizes| sizes[&told] > 0);
    assert_eq!(once_answered(sizes).await, [(told, 7), (untold, 0)].into());
}

#[tokio::test]
async fn nine_replicas_are_not_too_many() {
    let stub = ServingNode::among(9).await;
    stub.topic("t", 1, 9);
    let nodes = Vec::from_iter((1..=9).rev().map(NodeId));
    assert_eq!(stub.service.nodes().set_replication("t", 9, true).await.unwrap().moving, 0);
    assert_eq!(
        stub.service.nodes().move_partition(&target_of(&stub).await, &nodes, true).await.unwrap().moves[0].to,
        nodes
    );
}

#[tokio::test]
async fn a_move_and_a_handover_go_by_the_plan_as_it_is_and_not_as_it_was_when_they_were_asked_for() {
    let stub = ServingNode::among(3).await;
    let (group, target) = (stub.topic("t", 1, 2)[0], target_of(&stub).await);
    stub.place(group, &[1, 3]);
    stub.service.nodes().transfer_leader(&target, NodeId(2)).await.unwrap();
    assert!(stub.proposed(GroupId::CATALOG).is_empty(), "node 2 is to leave it");
    stub.service.nodes().move_partition(&target, &[NodeId(3), NodeId(1)], true).await.expect("node 3 is no newcomer");
    let refused = refusal(stub.service.nodes().move_partition(&target, &[NodeId(2), NodeId(1)], true)).await;
    assert_eq!(refused, "node 2 is unreachable; choose another node, or start it first");
}

#[tokio::test]
async fn a_directory_that_takes_the_place_of_a_node_while_that_is_given_up_stays() {
    let stub = ServingNode::among(3).await;
    let mut give_up = Box::pin(stub.service.nodes().mark_node(NodeId(3), None, NodeMark::Lost, false, true));
    for _looks_at_the_catalog in 0..2 {
        assert!(futures::poll!(&mut give_up).is_pending());
        settle().await;
    }
    let node = NodeRegistration { incarnation: Incarnation([99; 16]), ..registration(3, Level::NEWEST) };
    stub.change(CatalogCommand::BeginAnew { node, former: Incarnation([3; 16]) });
    assert_eq!(at_once(give_up).await.unwrap().incarnation, Some(Incarnation([3; 16])));
    assert_eq!(stub.service.monitoring().mark_of(NodeId(3)), catalog::NodeMark::None);
}

#[tokio::test]
async fn the_room_of_a_disk_ends_at_the_reserve_and_files_that_are_only_kept_aside_count_as_room() {
    let stub = ServingNode::among(4).await;
    stub.driver().status.disk = DiskSpace { free_bytes: 500, reserve_bytes: 100, reserve_reached: false };
    stub.driver().status.free = [(NodeId(2), 170), (NodeId(3), 99)].into();
    stub.router.peers().set_spare_bytes(30);
    assert_eq!(stub.router.room().await, [(NodeId(1), 430), (NodeId(2), 70), (NodeId(3), 0)].into());
}

#[tokio::test]
async fn older_data_of_every_level_reaches_the_floor_without_the_nodes_that_are_declared_lost() {
    for old in (Level::FIRST.0..Level::FLOOR.0).map(Level) {
        let stub = ServingNode::at(5, old).await;
        stub.reach(&[2, 3]);
        let register = |written| {
            for node in 1..=3 {
                let version = Program { version: "1.0.0", written, known: Level::NEWEST }.to_string().into();
                stub.change(CatalogCommand::RegisterNode(NodeRegistration { version, ..registration(node, old) }));
            }
        };
        let mark = |node, mark| stub.service.nodes().mark_node(NodeId(node), None, mark, false, false);
        let mark_of = |node| stub.catalog().node(NodeId(node)).unwrap().mark;
        register(old);
        assert!(mark(4, NodeMark::Leaving).await.is_err() && stub.proposed(GroupId::CATALOG).is_empty());
        assert!(mark(2, NodeMark::Lost).await.is_err() && stub.proposed(GroupId::CATALOG).is_empty(), "it runs");
        assert!(refusal(mark(4, NodeMark::Lost)).await.contains("these nodes: 5;"));

        let mut last = Box::pin(mark(5, NodeMark::Lost));
        assert!(waits(&mut last).await);
        assert_eq!(
            mark_of(5),
            catalog::NodeMark::None,
            "no newer command is proposed before all have written the level"
        );
        register(Level::NEWEST);
        last.await.unwrap();
        mark(4, NodeMark::Lost).await.unwrap();
        assert_eq!([4, 5].map(mark_of), [catalog::NodeMark::Lost; 2]);
        assert_eq!(stub.catalog().level(), Level::NEWEST);
    }
}
