//! A status, the watch of the catalog, and users and rights, field by field.

use super::*;
use balsa_access::{AccessChange, Kind, Mechanism, Names, Operation, Permission, Right, Subject, Verifier};
use balsa_common::ids::{Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_net::tls::TlsMode;
use balsa_server::stub::registration;
use balsa_state::catalog::CatalogCommand;
use futures::StreamExt;
use wire::access_server::Access;
use wire::catalog_event::Event;
use wire::cluster_server::Cluster;

#[tokio::test]
async fn a_status_tells_a_tail_that_is_not_known_from_an_empty_log() {
    let node = ServingNode::among(2).await;
    let groups = node.topic("t", 2, 2);
    node.append(groups[0], small(5));
    node.trim(groups[0], 2);
    node.give_away(groups[1], 2);
    node.driver().status.lags = [(groups[0], vec![(NodeId(2), 9)])].into();
    let request = wire::StatusRequest { local_only: true, ..Default::default() };
    let status = answer(calls(&node).status(Request::new(request))).await;

    let unknown = wire::PartitionStatus { topic: "t".into(), partition: 1, replicas: vec![1, 2], ..Default::default() };
    let lag = vec![wire::ReplicaLag { node: 2, entries: 9 }];
    let known = wire::PartitionStatus {
        partition: 0,
        leader: leader(1, 1),
        start: 2,
        tail: 5,
        tail_known: true,
        lag,
        ..unknown.clone()
    };
    assert_eq!(status.partitions, [known, unknown]);
    let (version, state) = (registration(2, Level::NEWEST).version.to_string(), wire::NodeState::Down as i32);
    assert_eq!(
        status.nodes[1],
        wire::NodeStatus { id: 2, address: "127.0.0.2:1".into(), state, version, leads: 0, usage: None, zone: None }
    );
    assert_eq!((status.nodes[0].leads, status.answered_by, status.revision), (1, 1, node.catalog().revision().0));
    assert_eq!(status.cluster_id, node.catalog().cluster().unwrap().id.to_string());
}

#[tokio::test]
async fn a_watch_goes_on_behind_its_revision() {
    let node = ServingNode::among(2).await;
    let group = node.topic("t", 2, 2)[1];
    let after_revision = node.catalog().revision().0;
    node.give_away(group, 2);
    let mut events =
        answer(calls(&node).watch_catalog(Request::new(wire::WatchCatalogRequest { after_revision }))).await;
    let mut next = async || loop {
        let event = at_once(events.next()).await.unwrap().unwrap();
        if event.event != Some(Event::Synced(true)) {
            return (event.revision - after_revision, event.event.unwrap());
        }
    };
    let elected = wire::LeaderChanged { topic: "t".into(), partition: 1, group: group.0, leader: leader(2, 7) };
    assert_eq!(next().await, (1, Event::LeaderChanged(elected)));
    node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    assert_eq!(next().await, (2, Event::TopicDeleted("t".into())));
    node.change(CatalogCommand::RegisterNode(registration(3, Level::NEWEST)));
    assert_eq!(next().await, (3, Event::NodeSet(wire::NodeSet { id: 3, address: "127.0.0.3:1".into() })));
}

#[tokio::test]
async fn the_rules_name_users_switches_and_the_nodes_that_lag_or_lack_tls() {
    let node = ServingNode::among(2).await;
    let calls = calls(&node);
    let describe = || Request::new(wire::DescribeAccessRequest {});
    node.change(CatalogCommand::RegisterTls {
        node: NodeId(1),
        incarnation: Incarnation([1; 16]),
        mode: TlsMode::Only,
    });
    assert_eq!(answer(calls.describe_access(describe())).await.nodes_without_tls, [2]);

    let right = right("ann", Operation::Describe, Kind::Cluster, "");
    node.allow_ann(&[]);
    let verifier = Verifier::from_salted_password(Mechanism::Sha256, b"salted", b"salt", 4_096);
    let changes = [AccessChange::SetVerifier("ann".into(), verifier), AccessChange::Grant(right.clone())];
    let request = wire::ChangeAccessRequest { changes: changes.iter().map(Into::into).collect() };
    let changed = answer(calls.change_access(Request::new(request))).await;
    assert_eq!(changed, wire::ChangeAccessResponse { revision: node.catalog().revision().0, lagging_nodes: vec![2] });

    let ann = wire::access_rules::User { name: "ann".into(), roles: vec![], has_password: true };
    let root = wire::access_rules::User { name: "root".into(), roles: vec!["root".into()], has_password: false };
    let rules = answer(AdminService { service: node.user("ann").await }.describe_access(describe())).await;
    assert_eq!((rules.users, rules.rights, &*rules.caller), (vec![ann, root], vec![(&right).into()], "ann"));
    assert_eq!((rules.is_on_for_keys, rules.is_on_for_rest, rules.revision), (false, true, changed.revision));
}

#[tokio::test]
async fn the_readable_prefixes_are_those_that_the_user_may_read() {
    let node = ServingNode::among(1).await;
    node.allow_ann(&[]);
    let prefix = |prefix: &'static str| Names::Prefix(prefix.into());
    let rights = [
        ("ann", Kind::Keys, Operation::Read, prefix("a/"), false),
        ("ann", Kind::Keys, Operation::Read, prefix("denied/"), true),
        ("ann", Kind::Keys, Operation::Write, prefix("written/"), false),
        ("ann", Kind::Keys, Operation::Read, Names::one("one"), false),
        ("ann", Kind::Keys, Operation::Read, Names::ALL, false),
        ("ann", Kind::Topic, Operation::Read, prefix("topic"), false),
        ("root", Kind::Keys, Operation::Read, prefix("roots/"), false),
    ];
    let grants = rights.map(|(user, kind, operation, names, denies)| {
        AccessChange::Grant(Right {
            subject: Subject::User(user.into()),
            permission: Permission { kind, names, operation },
            denies,
        })
    });
    node.change_rights_at_once(grants);
    assert_eq!(node.user("ann").await.monitoring().readable_prefixes(), ["a/".to_owned()].into());
}

#[tokio::test]
async fn a_status_has_its_problems_notes_and_tls_and_the_work_if_that_is_asked_for() {
    let node = ServingNode::among(2).await;
    let said = balsa_state::catalog::TopicDefaults { create_topics: Some(true), topic_partitions: None };
    node.change(CatalogCommand::SetDefaults {
        node: NodeId(0),
        said: balsa_state::catalog::TopicDefaults { create_topics: Some(false), ..said },
    });
    node.change(CatalogCommand::SetDefaults { node: NodeId(2), said });
    node.create_topic_elsewhere("t", 1);
    for with_work in [false, true] {
        let status = calls(&node).status(Request::new(wire::StatusRequest { with_work, ..Default::default() })).await;
        let status = status.unwrap().into_inner();
        assert!(status.problems.iter().any(|problem| problem.contains("node 2")), "{status:?}");
        assert!(status.notes.iter().any(|note| note.contains("the configuration of node 2")), "{status:?}");
        assert_eq!((status.partitions.len(), status.tls.len(), status.work.len()), (1, 1, usize::from(with_work)));
    }
}

#[tokio::test]
async fn a_watch_from_the_beginning_has_the_nodes_and_topics_and_then_says_that_it_is_level() {
    let node = ServingNode::among(1).await;
    node.topic("t", 2, 1);
    let events = answer(calls(&node).watch_catalog(Request::new(wire::WatchCatalogRequest::default()))).await;
    let events = events.map(|event| event.unwrap().event.unwrap());
    let events: Vec<Event> =
        at_once(events.take_while(|event| std::future::ready(*event != Event::Synced(true))).collect()).await;
    let [Event::NodeSet(_), Event::TopicSet(topic)] = &events[..] else { panic!("{events:?}") };
    assert_eq!((&*topic.name, topic.partitions.len(), topic.retention), ("t", 2, Some(Default::default())));
}

#[tokio::test]
async fn a_problem_has_the_same_text_with_and_without_its_details() {
    let node = ServingNode::among(2).await;
    node.reach(&[2]);
    node.driver().status.fed = Vec::from_iter((1..=6).map(|group| (NodeId(2), balsa_common::ids::GroupId(group))));
    for local_only in [true, false] {
        let request = Request::new(wire::StatusRequest { local_only, ..Default::default() });
        let status = calls(&node).status(request).await.unwrap().into_inner();
        let problem = status.problem_details[0].clone();
        assert_eq!((&*problem.kind, problem.node, problem.count), ("catching_up", Some(2), Some(6)));
        assert_eq!(status.problems, [&*problem.text]);
        assert_eq!(balsa_client::ClusterStatus::from(status).problems, [problem.text]);
    }
}
