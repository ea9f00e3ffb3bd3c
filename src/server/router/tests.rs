//! Who leads, when a command is tried again, and that a catalog that lags is never taken for the newest.

use super::*;
use crate::stub::serving::ServingNode;
use crate::stub::{at_once, registration, settle, StubNode};
use balsa_state::access::AccessCommand;
use balsa_state::catalog::{CatalogCommand, TopicKind};

#[tokio::test]
async fn a_fresh_catalog_has_the_last_change_or_there_is_none() {
    let node = StubNode::among(1, Level::NEWEST).await;
    node.driver().group(GroupId::CATALOG).lags = true;
    for name in ["one-behind", "two-behind"] {
        node.create_topic_elsewhere(name, 1);
        assert!(matches!(node.router.fresh_catalog().await, Err(RouteError::NoLeader)), "{name}");
    }
    node.driver().group(GroupId::CATALOG).lags = false;
    assert_eq!(node.router.fresh_catalog().await.unwrap().revision(), node.catalog().revision());
}

#[tokio::test]
async fn without_a_majority_no_catalog_is_fresh() {
    let node = StubNode::among(1, Level::NEWEST).await;
    node.set_majority(GroupId::CATALOG, false);
    assert!(node.router.fresh_catalog().await.is_err_and(|error| !error.may_have_happened()));
}

#[tokio::test]
async fn a_catalog_at_a_revision_has_come_so_far() {
    let node = StubNode::among(1, Level::NEWEST).await;
    let known = node.catalog().revision().0;
    node.create_topic_elsewhere("t", 1);
    assert_eq!(node.router.catalog_at(known).await.unwrap().revision().0, known);
    assert!(matches!(node.router.catalog_at(known + 1).await, Err(RouteError::NoLeader)));
}

#[tokio::test]
async fn the_leader_is_that_of_the_higher_term_by_the_replica_here_or_by_the_catalog() {
    let at = |node, term| Leader::At(NodeId(node), Term(term));
    // The replica here is in term 2, if there is one.
    for (here, reported, leader) in [
        (None, None, Leader::Nobody),
        (None, Some((2, 1)), at(2, 1)),
        (None, Some((1, 1)), Leader::Nobody),
        (Some(Some(1)), None, Leader::Here(Term(2))),
        (Some(Some(1)), Some((2, 2)), Leader::Here(Term(2))),
        (Some(Some(1)), Some((2, 3)), at(2, 3)),
        (Some(Some(3)), Some((2, 1)), at(3, 2)),
        (Some(Some(3)), Some((1, 3)), at(3, 2)),
        (Some(None), Some((2, 1)), Leader::Nobody),
        (Some(None), Some((2, 3)), at(2, 3)),
    ] {
        let node = StubNode::among(3, Level::NEWEST).await;
        let group = node.create_topic("t", 3);
        if let Some(known) = here {
            node.host(group, TopicKind::Records);
            node.driver().group(group).elect(known.map(|known| ReplicaId::founding(NodeId(known))));
        }
        if let Some((other, term)) = reported {
            node.change(CatalogCommand::ReportLeader { group, node: NodeId(other), term: Term(term) });
        }
        assert_eq!(node.router.leader(group), leader, "{here:?} {reported:?}");
        assert_eq!(node.router.leadership(group), leader.is_here().then_some(Leadership { group, term: Term(2) }));
    }
}

#[tokio::test]
async fn half_of_a_groups_own_nodes_are_no_majority() {
    let node = StubNode::among(4, Level::NEWEST).await;
    for (replicas, fewest) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
        let group = node.create_topic(&format!("t{replicas}"), replicas);
        let partition = node.catalog().partition(group).unwrap().clone();
        let mut others = partition.members.nodes();
        let lacks = |count: usize| node.router.lacks_majority(group, &others[..count]);
        assert_eq!([lacks(fewest - 1), lacks(fewest)], [false, true], "of {replicas}");
        others.retain(|other| *other != NodeId(1));
        assert_eq!((node.router.missing(group), node.router.reachable_host(&partition)), (others, None));
    }
}

#[tokio::test]
async fn a_command_waits_for_a_leader_and_is_proposed_once() {
    let node = StubNode::among(1, Level::NEWEST).await;
    let router = Router { timeout: Duration::from_secs(600), ..node.router.clone() };
    for (name, is_leader_known) in [("unknown", false), ("deposed", true)] {
        node.create_topic(name, 1);
        let leader = Some(ReplicaId::founding(NodeId(1)));
        node.driver().group(GroupId::CATALOG).elect(leader.filter(|_| is_leader_known));
        node.set_majority(GroupId::CATALOG, false);
        let command = CatalogCommand::DeleteTopic { name: name.into() }.encode();
        let hasty = node.router.propose(GroupId::CATALOG, command.clone()).await;
        assert!(hasty.is_err_and(|error| !error.may_have_happened()));
        let elected = async {
            settle().await;
            node.set_majority(GroupId::CATALOG, true);
            node.driver().group(GroupId::CATALOG).elect(leader);
        };
        let (patient, ()) = tokio::join!(router.propose(GroupId::CATALOG, command.clone()), elected);
        assert_eq!((patient.is_ok(), node.proposed(GroupId::CATALOG)), (true, vec![command]));
    }
}

#[test]
fn what_may_have_happened_is_never_tried_again() {
    let broken = RouteError::There(ForwardError::Broken { node: NodeId(2) });
    for error in [broken, RouteError::Here(CommandError::ShuttingDown { handed_over: true })] {
        assert!(error.may_have_happened() && !error.is_retriable(), "{error}");
    }
    let full = RouteError::Here(CommandError::JournalFull);
    assert!(!full.may_have_happened() && !full.is_retriable());
}

#[tokio::test(start_paused = true)]
async fn no_command_is_proposed_below_its_level_not_even_by_a_leader() {
    let node = StubNode::among(1, Level(2)).await;
    let command = AccessCommand { secret: [0; 32], changes: Vec::new() }.change().command;
    let leadership = node.router.leadership(GroupId::CATALOG).unwrap();
    let (by_anybody, by_leader) = tokio::join!(
        node.router.propose(GroupId::CATALOG, command.clone()),
        node.router.propose_as(leadership, command)
    );
    for refused in [by_anybody, by_leader] {
        assert!(matches!(refused, Err(RouteError::LevelTooLow { wanted: Level(3), level: Level(2) })));
    }
    assert!(node.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn a_command_that_may_have_happened_fails_at_once_however_much_time_is_left() {
    let node = StubNode::among(1, Level::NEWEST).await;
    let router = Router { timeout: Duration::from_secs(600), ..node.router.clone() };
    node.driver().group(GroupId::CATALOG).records.refusals.push_back(CommandError::ShuttingDown { handed_over: true });
    let proposed = at_once(router.propose(GroupId::CATALOG, CatalogCommand::GiveProducers { count: 1 }.encode())).await;
    assert!(proposed.is_err_and(|error| error.may_have_happened()));
}

#[tokio::test]
async fn a_read_is_passed_on_to_the_leader_or_else_to_any_host_that_can_be_reached() {
    let node = ServingNode::among(4).await;
    let group = node.topic("t", 1, 3)[0];
    node.give_away(group, 3);
    for (reached, host) in [(4, None), (2, Some(NodeId(2))), (3, Some(NodeId(3)))] {
        node.reach(&[reached]);
        assert_eq!(node.router.reachable_host(node.catalog().partition(group).unwrap()), host);
    }
}

#[tokio::test]
async fn a_command_waits_a_moment_for_its_level() {
    let node = StubNode::among(1, Level(2)).await;
    let command = AccessCommand { secret: [0; 32], changes: Vec::new() }.change().command;
    let mut held = Box::pin(node.router.require_level(&command));
    assert!(futures::poll!(&mut held).is_pending());
    node.change(CatalogCommand::RegisterNode(registration(1, Level(3))));
    assert!(at_once(held).await.is_ok());
}

#[tokio::test]
async fn the_last_report_of_a_lost_partition_names_no_leader() {
    let node = StubNode::among(3, Level::NEWEST).await;
    let group = ["a", "b"].map(|name| node.create_topic(name, 1))[1];
    let host = node.catalog().partition(group).unwrap().members.nodes()[0];
    node.change(CatalogCommand::ReportLeader { group, node: host, term: Term(4) });
    assert_eq!(node.router.leader(group), Leader::At(host, Term(4)));
    let mut anew = registration(host.0, Level::NEWEST);
    let former = std::mem::replace(&mut anew.incarnation, balsa_common::ids::Incarnation([99; 16]));
    node.change(CatalogCommand::GiveUpNode { node: host, incarnation: former, forced: true });
    node.change(CatalogCommand::Join { node: anew, former });
    assert_eq!(node.router.leader(group), Leader::Nobody);
}

#[tokio::test]
async fn the_catalog_misses_its_own_voters_and_a_command_goes_to_the_node_that_is_named() {
    let node = ServingNode::among(3).await;
    node.reach(&[3]);
    assert_eq!(node.router.missing(GroupId::CATALOG), [NodeId(2)]);
    assert!(!node.router.lacks_majority(GroupId::CATALOG, &[NodeId(2)]));
    let command = CatalogCommand::GiveProducers { count: 1 }.encode();
    let away = node.router.propose_at(NodeId(2), GroupId::CATALOG, command.clone()).await.unwrap_err();
    assert!(matches!(away, RouteError::There(_)) && away.is_retriable() && !away.may_have_happened());
    assert!(node.router.propose_at(NodeId(1), GroupId::CATALOG, command.clone()).await.is_ok());
    assert_eq!(node.proposed(GroupId::CATALOG), [command]);
}

/// A command that waits for a leader would try again and again, and never let the node end.
#[tokio::test]
async fn a_replica_that_is_gone_is_no_news_of_a_leader() {
    let node = StubNode::among(1, Level::NEWEST).await;
    node.driver().drop_replica(GroupId::CATALOG);
    let began = Instant::now();
    node.router.wait_for_leader_change(GroupId::CATALOG).await;
    assert!(began.elapsed() >= Duration::from_millis(50));
}

#[tokio::test]
async fn a_command_that_waits_for_a_leader_wakes_at_an_election_here_or_a_report_of_one() {
    let node = ServingNode::among(2).await;
    let groups = node.topic("t", 2, 2);
    node.driver().drop_replica(groups[1]);
    let report =
        |term| node.change(CatalogCommand::ReportLeader { group: groups[1], node: NodeId(2), term: Term(term) });
    let news: [(GroupId, &dyn Fn()); 3] = [
        (groups[0], &|| node.driver().group(groups[0]).elect(None)),
        (groups[0], &|| report(5)),
        (groups[1], &|| report(6)),
    ];
    for (group, happen) in news {
        let mut waiting = Box::pin(node.router.wait_for_leader_change(group));
        assert!(futures::poll!(&mut waiting).is_pending());
        happen();
        assert!(futures::poll!(waiting).is_ready());
    }
}

#[tokio::test]
async fn a_command_goes_to_the_leader_though_a_replica_is_here() {
    let node = ServingNode::among(2).await;
    node.driver().group(GroupId::CATALOG).step_down(Some(ReplicaId::founding(NodeId(2))));
    let proposed = node.router.propose(GroupId::CATALOG, CatalogCommand::GiveProducers { count: 1 }.encode()).await;
    assert!(matches!(proposed, Err(RouteError::There(_))) && node.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn a_cluster_that_is_not_founded_misses_no_majority_of_nobody() {
    assert!(!StubNode::unfounded().await.router.lacks_majority(GroupId::CATALOG, &[]));
}

#[tokio::test]
async fn what_a_leader_has_decided_is_bound_to_its_term_and_a_clients_command_to_none() {
    let (node, group) = (StubNode::among(1, Level::NEWEST).await, GroupId::CATALOG);
    let command = CatalogCommand::GiveProducers { count: 1 }.encode();
    node.router.propose_as(Leadership { group, term: Term(7) }, command.clone()).await.unwrap();
    assert_eq!(node.driver().group(group).records.bound_to, Some(Term(7)));
    node.router.propose(group, command).await.unwrap();
    assert_eq!(node.driver().group(group).records.bound_to, None);
}
