//! What a watcher of the catalog hears.

use super::*;
use crate::stub::callers::{grant, KEYS};
use crate::stub::serving::ServingNode;
use crate::stub::{genesis, settle, StubNode};
use balsa_access::AccessChange;
use balsa_common::ids::{GroupId, NodeId, Term};
use balsa_common::level::Level;
use balsa_common::limits::CATALOG_EVENTS_MAX;
use balsa_state::catalog::CatalogCommand;

/// All that has come, in words, and the last revision among it.
async fn heard(changes: &mut mpsc::Receiver<Watched>) -> (Vec<String>, Revision) {
    settle().await;
    let mut last = Revision::ZERO;
    let words = |watched: Watched| match watched.inspect(|(revision, _)| last = *revision).map(|(_, change)| change) {
        Ok(CatalogChange::NodeSet { node, address }) => format!("node {node} at {address}"),
        Ok(CatalogChange::TopicSet(topic)) => format!("topic {}", topic.name),
        Ok(CatalogChange::TopicDeleted(topic)) => format!("no topic {topic}"),
        Ok(CatalogChange::LeaderChanged { topic, partition, group, leader }) => {
            let Leader { node, term, address } = leader.expect("it has one");
            format!("{topic}/{partition} in group {group}: node {node} at {address} in term {term}")
        }
        Ok(CatalogChange::Synced) => "synced".into(),
        Ok(other) => format!("{other:?}"),
        Err(error) => error.to_string(),
    };
    (std::iter::from_fn(|| changes.try_recv().ok()).map(words).collect(), last)
}

fn report(stub: &ServingNode, group: GroupId) {
    stub.node.change(CatalogCommand::ReportLeader { group, node: NodeId(1), term: Term(5) });
}

fn delete(stub: &ServingNode, name: &str) {
    stub.node.change(CatalogCommand::DeleteTopic { name: name.into() });
}

#[tokio::test]
async fn a_watcher_hears_the_present_state_and_then_each_change_once_and_may_resume_behind_any() {
    let stub = ServingNode::with_keys(1).await;
    let group = stub.node.create_topic("old", 1);
    let mut changes = stub.service.topics().watch_catalog(Revision::ZERO);
    let (present, synced) = heard(&mut changes).await;
    assert_eq!(present, ["node 1 at 127.0.0.1:1", "topic old", "synced"]);
    assert_eq!(synced, stub.node.catalog().revision());

    report(&stub, KEYS);
    report(&stub, group);
    let led = "old/0 in group 2: node 1 at 127.0.0.1:1 in term 5";
    let (first, reported) = heard(&mut changes).await;
    assert_eq!(
        (first, reported),
        (vec![led.into()], stub.node.catalog().revision()),
        "internal topics are not its business"
    );
    stub.node.create_topic("brief", 1);
    delete(&stub, "brief");
    stub.node.create_topic("new", 1);
    assert_eq!(heard(&mut changes).await.0, ["no topic brief", "topic new"]);

    assert_eq!(heard(&mut stub.service.topics().watch_catalog(synced)).await.0, [led, "no topic brief", "topic new"]);
    assert_eq!(heard(&mut stub.service.topics().watch_catalog(reported)).await.0, ["no topic brief", "topic new"]);
    stub.stop();
    assert_eq!(heard(&mut changes).await.0, ["the node is shutting down; try another node"]);
}

#[tokio::test]
async fn a_user_hears_only_of_topics_that_it_may_describe_and_nobody_hears_nothing() {
    let stub = ServingNode::among(1).await;
    let groups = ["hers", "hidden"].map(|name| stub.node.create_topic(name, 1));
    let mut nameless = stub.service.of_nobody().topics().watch_catalog(stub.node.catalog().revision());
    settle().await;
    stub.administer([grant("ann", Operation::Describe, Kind::Topic, "hers"), AccessChange::SwitchRest(true)]).await;
    assert_eq!(
        heard(&mut nameless).await.0.last().unwrap(),
        "authentication is required, but the request has no credentials"
    );

    let mut changes = stub.user("ann").await.topics().watch_catalog(Revision::ZERO);
    assert_eq!(heard(&mut changes).await.0, ["node 1 at 127.0.0.1:1", "topic hers", "synced"]);
    groups.into_iter().for_each(|group| report(&stub, group));
    ["hers", "hidden"].into_iter().for_each(|name| delete(&stub, name));
    assert_eq!(heard(&mut changes).await.0, ["hers/0 in group 1: node 1 at 127.0.0.1:1 in term 5", "no topic hers"]);
}

#[tokio::test]
async fn a_watcher_is_not_told_that_it_has_all_before_the_cluster_is_founded() {
    let stub = ServingNode::of(StubNode::unfounded().await);
    let mut changes = stub.service.topics().watch_catalog(Revision::ZERO);
    assert_eq!(heard(&mut changes).await, (Vec::new(), Revision::ZERO));
    stub.node.change(CatalogCommand::Bootstrap(genesis(1, Level::NEWEST)));
    assert_eq!(heard(&mut changes).await.0, ["node 1 at 127.0.0.1:1", "synced"]);
}

#[tokio::test]
async fn a_watcher_that_is_too_far_behind_is_told_from_where_it_could_go_on() {
    let stub = ServingNode::among(1).await;
    let (group, long_ago) = (stub.node.create_topic("t", 1), stub.node.catalog().revision());
    for term in 1..=CATALOG_EVENTS_MAX as u64 + 3 {
        let report = CatalogCommand::ReportLeader { group, node: NodeId(1), term: Term(term) };
        stub.node.agree_elsewhere(GroupId::CATALOG, &report.encode());
    }
    stub.node.driver().group(GroupId::CATALOG).catch_up();
    let oldest = long_ago.0 + 3;
    let gone =
        format!("changes after revision {long_ago} are no longer kept (the oldest is {oldest}); watch again from 0");
    assert_eq!(heard(&mut stub.service.topics().watch_catalog(long_ago)).await.0, [gone]);
    assert!(heard(&mut stub.service.topics().watch_catalog(Revision(oldest))).await.0[0].ends_with("in term 4"));
}
