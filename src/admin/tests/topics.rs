//! Topics, their retention, and what holds for all of them.

use super::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_common::ids::{Incarnation, NodeId, Term};
use balsa_group::driver::CommandError;
use balsa_state::catalog::{CatalogCommand, NodeMark, TopicDefaults};
use balsa_state::partition::CompactionCommand;
use balsa_state::partition::PartitionCommand;
use wire::topics_server::Topics;

fn new(name: &str, partitions: u32, replication: u32, batch_bytes_max: u32) -> Request<wire::CreateTopicRequest> {
    Request::new(wire::CreateTopicRequest {
        name: name.into(),
        partitions,
        replication,
        batch_bytes_max,
        ..Default::default()
    })
}

fn alter(partitions: Option<u32>, batch_bytes_max: Option<u32>) -> wire::AlterTopicRequest {
    wire::AlterTopicRequest { name: "t".into(), partitions, batch_bytes_max, ..Default::default() }
}

fn retain(age_ms: Option<u64>, bytes: Option<u64>) -> wire::AlterTopicRequest {
    wire::AlterTopicRequest { retention: Some(wire::Retention { age_ms, bytes }), ..alter(None, None) }
}

/// Partitions, largest batch and retention.
fn shape(topic: wire::Topic) -> (usize, u32, Option<u64>, Option<u64>) {
    let retention = topic.retention.expect("it is told");
    (topic.partitions.len(), topic.batch_bytes_max, retention.age_ms, retention.bytes)
}

#[tokio::test]
async fn a_creation_waits_for_all_leaders_and_everybody_is_told_the_same_topic() {
    let node = ServingNode::among(2).await;
    let calls = calls(&node);
    let mut request = new("t", 2, 0, 700);
    request.get_mut().retention = Some(wire::Retention { age_ms: Some(5), bytes: Some(6) });
    node.lead_new_partitions();
    let created = answer(calls.create_topic(request)).await;
    let partition = |partition, group| wire::Partition { partition, group, replicas: vec![1, 2], leader: leader(1, 1) };
    let settings = [("retention.ms", "5"), ("retention.bytes", "6"), ("max.message.bytes", "700")]
        .map(|(name, value)| wire::Setting { name: name.into(), value: Some(value.into()) });
    let expected = wire::Topic {
        index_partitioner: String::new(),
        name: "t".into(),
        id: uuid::Uuid::from_bytes(node.catalog().topic("t").unwrap().id.0).to_string(),
        partitions: vec![partition(0, 1), partition(1, 2)],
        batch_bytes_max: 700,
        created_ms: 1,
        replication: 2,
        retention: Some(wire::Retention { age_ms: Some(5), bytes: Some(6) }),
        compaction: Some(wire::CompactionSettings {
            enabled: Some(false),
            tombstone_retention_ms: Some(86_400_000),
            lag_ms_min: Some(0),
            lag_ms_max: Some(i64::MAX as u64),
            dirty_ratio_min: Some(0.5),
        }),
        settings: Some(wire::Settings { values: settings.into(), is_hidden: false }),
    };
    assert_eq!(created, expected);
    assert_eq!(
        answer(calls.describe_topic(Request::new(wire::DescribeTopicRequest { name: "t".into() }))).await,
        expected
    );
    let plain = answer(calls.create_topic(new(&"u".repeat(249), 0, 1, 0))).await;
    assert_eq!((plain.replication, plain.id != expected.id, shape(plain)), (1, true, (1, 1 << 20, None, None)));

    node.create_topic_elsewhere("v", 1);
    let list = || calls.list_topics(Request::new(wire::ListTopicsRequest {}));
    let listed = answer(list()).await.topics;
    assert_eq!((listed.len(), &listed[0]), (3, &wire::Topic { settings: None, ..expected }));
    node.set_majority(CATALOG, false);
    assert_eq!(refusal(list()).await.0, Reason::NoQuorum);
}

#[tokio::test]
async fn a_topic_that_cannot_be_is_refused_with_its_numbers() {
    let node = ServingNode::among(2).await;
    let (_, calls) = (node.topic("t", 3, 2), calls(&node));
    for (request, expected) in [
        (new("t", 1, 1, 0), (Reason::TopicExists, 0, 0)),
        (new("", 1, 1, 0), (Reason::InvalidArgument, 0, 0)),
        (new(&"u".repeat(250), 1, 1, 0), (Reason::InvalidArgument, 0, 0)),
        (new("u", 10_001, 1, 0), (Reason::TooLarge, 10_001, 10_000)),
        (new("u", 1, 10, 0), (Reason::TooLarge, 10, 9)),
        (new("u", 1, 9, 0), (Reason::InvalidArgument, 9, 2)),
    ] {
        assert_eq!(refusal(calls.create_topic(request)).await, expected);
    }
    for (request, expected) in [
        (alter(None, None), (Reason::InvalidArgument, 0, 0)),
        (alter(Some(2), Some(700)), (Reason::InvalidArgument, 2, 3)),
        (alter(Some(10_001), None), (Reason::TooLarge, 10_001, 10_000)),
        (wire::AlterTopicRequest { name: "u".into(), ..alter(Some(4), None) }, (Reason::UnknownTopic, 0, 0)),
        (wire::AlterTopicRequest { name: "u".into(), ..retain(None, None) }, (Reason::UnknownTopic, 0, 0)),
    ] {
        assert_eq!(refusal(calls.alter_topic(Request::new(request))).await, expected);
    }
    assert_refused(
        calls.alter_topic(Request::new(alter(Some(2), None))),
        Reason::InvalidArgument,
        "ask for more than 3, not 2",
    )
    .await;
    assert_refused(calls.create_topic(new("u", 1, 3, 0)), Reason::InvalidArgument, "needs 3 replicas").await;
    assert_eq!(node.catalog().partition_count(), 3);
}

#[tokio::test]
async fn partitions_that_find_too_few_nodes_are_refused_for_that() {
    let node = ServingNode::among(3).await;
    node.topic("t", 1, 3);
    node.change(CatalogCommand::MarkNode { node: NodeId(3), incarnation: Incarnation([3; 16]), mark: NodeMark::Lost });
    let words = "needs 3 replicas of each partition, but the cluster has 2 nodes";
    assert_refused(calls(&node).alter_topic(Request::new(alter(Some(5), None))), Reason::InvalidArgument, words).await;
}

#[tokio::test]
async fn an_alteration_changes_what_it_names_and_a_retention_replaces_both_bounds() {
    let node = ServingNode::among(1).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    node.lead_new_partitions();
    node.set_log_time("t");
    for (request, expected) in [
        (retain(Some(5), Some(6)), (1, 1 << 20, Some(5), Some(6))),
        (alter(None, Some(700)), (1, 700, Some(5), Some(6))),
        (alter(Some(2), None), (2, 700, Some(5), Some(6))),
        (wire::AlterTopicRequest { partitions: Some(3), ..retain(None, Some(7)) }, (3, 700, None, Some(7))),
        (wire::AlterTopicRequest { batch_bytes_max: Some(800), ..retain(Some(8), None) }, (3, 800, Some(8), None)),
    ] {
        let altered = answer(calls.alter_topic(Request::new(request))).await;
        assert!(altered.partitions.iter().all(|partition| partition.leader.is_some()));
        assert_eq!(shape(altered), expected);
    }
    assert!(node.catalog().topic("t").unwrap().settings.has_log_time);
}

#[tokio::test]
async fn all_partitions_are_told_of_a_retention_unless_it_keeps_less() {
    let node = ServingNode::among(1).await;
    let (groups, calls) = (node.topic("t", 66, 1), calls(&node));
    let set = |age_ms, bytes| calls.alter_topic(Request::new(retain(age_ms, bytes)));
    for (age_ms, bytes, are_told) in [
        (Some(5), None, false),
        (Some(6), None, true),
        (Some(6), None, true),
        (Some(7), Some(1), true),
        (Some(7), Some(0), false),
    ] {
        answer(set(age_ms, bytes)).await;
        let hold = PartitionCommand::Compaction(CompactionCommand::Pause { as_of: node.catalog().revision() }).encode();
        let expected = Vec::from_iter(are_told.then_some(hold));
        assert!(groups.iter().all(|group| node.proposed(*group) == expected), "{age_ms:?} {bytes:?}");
    }
    [1, 65].into_iter().for_each(|number| node.set_majority(groups[number], false));
    assert_refused(set(None, None), Reason::TimedOut, "under the old retention: 1, 65; repeat the change").await;
    assert_eq!(node.catalog().topic("t").unwrap().settings.retention_ms, None);
}

#[tokio::test]
async fn an_alteration_that_is_not_allowed_as_a_whole_changes_nothing() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    node.allow_ann(&[(Operation::AlterConfigs, Kind::Topic, "t"), (Operation::Describe, Kind::Topic, "t")]);
    let ann = AdminService { service: node.user("ann").await };
    for request in [alter(Some(2), Some(700)), wire::AlterTopicRequest { partitions: Some(2), ..retain(Some(5), None) }]
    {
        assert_eq!(refusal(ann.alter_topic(Request::new(request))).await.0, Reason::PermissionDenied);
    }
    assert_eq!(node.proposed(CATALOG).len(), 0);
}

#[tokio::test]
async fn a_retention_stays_if_the_numbers_beside_it_are_refused() {
    let node = ServingNode::among(1).await;
    node.topic("t", 2, 1);
    for (partitions, reason) in [(Some(1), Reason::InvalidArgument), (Some(10_001), Reason::TooLarge)] {
        let request = wire::AlterTopicRequest { partitions, ..retain(Some(5), None) };
        assert_eq!(refusal(calls(&node).alter_topic(Request::new(request))).await.0, reason);
        assert_eq!(node.catalog().topic("t").unwrap().settings.retention_ms, None);
    }
}

#[tokio::test]
async fn the_topics_of_balsa_itself_are_deleted_by_force_alone() {
    let node = ServingNode::among(1).await;
    let (_, _, calls) = (node.coordinate(), node.topic("t", 1, 1), calls(&node));
    let delete =
        |name: &str, force| calls.delete_topic(Request::new(wire::DeleteTopicRequest { name: name.into(), force }));
    assert_refused(delete(":consumers", false), Reason::InvalidArgument, "all consumer groups").await;
    assert_refused(delete(":keys", false), Reason::InvalidArgument, "all keys, leases and locks").await;
    answer(delete("t", false)).await;
    assert_eq!((refusal(delete("t", true)).await.0, node.catalog().partition_count()), (Reason::UnknownTopic, 1));
    answer(delete(":consumers", true)).await;
    assert_eq!(node.catalog().partition_count(), 0);
}

#[tokio::test]
async fn defaults_change_one_by_one_and_a_file_that_says_otherwise_is_noted() {
    let node = ServingNode::among(2).await;
    let calls = calls(&node);
    let said =
        |create_topics, topic_partitions| wire::TopicDefaults { create_topics, topic_partitions, ..Default::default() };
    let shown = |create, partitions| wire::TopicDefaults {
        retention_ms: Some(0),
        copy_bytes_per_second: Some(0),
        ..said(create, partitions)
    };
    let set = |create, partitions| calls.defaults(Request::new(said(create, partitions)));
    assert_eq!(answer(set(None, None)).await, shown(None, None));
    assert_eq!(answer(set(None, Some(10_000))).await, shown(None, Some(10_000)));
    assert_eq!(answer(set(Some(false), None)).await, shown(Some(false), Some(10_000)));
    for partitions in [0, 10_001] {
        assert_refused(set(Some(true), Some(partitions)), Reason::InvalidArgument, "1 to 10000 are allowed").await;
    }
    let file = TopicDefaults { create_topics: Some(true), topic_partitions: Some(4) };
    node.change(CatalogCommand::SetDefaults { node: NodeId(2), said: file });
    let note =
        "ignoring create_topics = true, topic_partitions = 4 in the configuration of node 2, because the cluster's \
         topic defaults differ: remove it there, or apply it to the cluster with `balsa topic defaults \
         --create-topics true --topic-partitions 4`";
    assert_eq!(node.service.topics().notes(), [note]);
    node.agree_elsewhere(CATALOG, &CatalogCommand::SetDefaults { node: NodeId(0), said: file }.encode());
    assert_eq!(answer(set(None, None)).await, shown(Some(true), Some(4)));
    assert_eq!(node.service.topics().notes().len(), 0);
}

#[tokio::test]
async fn a_new_topic_never_gets_a_default_retention_that_was_changed_on_another_node() {
    let node = ServingNode::among(2).await;
    let calls = calls(&node);
    let set = |ms| calls.defaults(Request::new(wire::TopicDefaults { retention_ms: Some(ms), ..Default::default() }));
    assert_eq!(refusal(set(1 << 63)).await.0, Reason::InvalidArgument);
    assert_eq!(answer(set(5)).await.retention_ms, Some(5));
    node.lead_new_partitions();
    node.agree_elsewhere(CATALOG, &balsa_state::catalog::SetDefaultRetention(9).change().command);
    let mut request = new("t", 1, 0, 0);
    request.get_mut().use_default_retention = true;
    assert_eq!(answer(calls.create_topic(request)).await.retention.unwrap().age_ms, Some(9));
}

/// Lets a call wait for the leaders of these new partitions, which report one after the other.
async fn once_led<T>(node: &ServingNode, groups: &[u64], call: &mut (impl Future<Output = T> + Unpin)) {
    for group in groups.iter().copied().map(GroupId) {
        tokio::select! {
            biased;
            _ = &mut *call => panic!("it is answered before Raft group {group} has a leader"),
            () = settle() => node.change(CatalogCommand::ReportLeader { group, node: NodeId(1), term: Term(1) }),
        }
    }
}

#[tokio::test]
async fn new_partitions_are_answered_for_once_each_has_a_leader() {
    let node = ServingNode::among(1).await;
    let calls = calls(&node);
    let mut created = Box::pin(calls.create_topic(new("t", 2, 1, 0)));
    once_led(&node, &[1, 2], &mut created).await;
    answer(created).await;
    let mut grown = Box::pin(calls.alter_topic(Request::new(alter(Some(4), None))));
    once_led(&node, &[4, 3], &mut grown).await;
    assert_eq!(answer(grown).await.partitions.len(), 4);
}

#[tokio::test]
async fn a_retention_that_fails_behind_new_partitions_leaves_the_change_in_doubt() {
    let half_done = "the topic was altered, but its retention was not: topic \"t\": ";
    for (partitions, refused, outcome, says_half_done) in [
        (Some(2), CommandError::JournalFull, wire::Outcome::MayHaveHappened, true),
        (Some(2), CommandError::ShuttingDown { handed_over: true }, wire::Outcome::MayHaveHappened, false),
        (None, CommandError::JournalFull, wire::Outcome::DidNotHappen, false),
    ] {
        let node = ServingNode::among(1).await;
        let (_, calls) = (node.topic("t", 1, 1), calls(&node));
        let mut call =
            Box::pin(calls.alter_topic(Request::new(wire::AlterTopicRequest { partitions, ..retain(Some(5), None) })));
        if partitions.is_some() {
            once_led(&node, &[1, 2], &mut call).await;
        }
        node.driver().group(CATALOG).records.refusals.push_back(refused);
        let status = failure(call).await;
        assert_eq!(
            (detail(&status).outcome(), status.message().contains(half_done)),
            (outcome, says_half_done),
            "{status}"
        );
        let topic = node.catalog().topic("t").unwrap().clone();
        assert_eq!((topic.groups.len() as u32, topic.settings.retention_ms), (partitions.unwrap_or(1), None));
    }
}

#[tokio::test]
async fn a_name_that_is_too_long_for_a_topic_never_comes_to_the_catalog() {
    let node = ServingNode::among(1).await;
    let (calls, name) = (calls(&node), || "t".repeat(250));
    for request in [alter(Some(2), None), retain(Some(5), None)] {
        let request = Request::new(wire::AlterTopicRequest { name: name(), ..request });
        assert_refused(calls.alter_topic(request), Reason::InvalidArgument, "249").await;
    }
    let delete = Request::new(wire::DeleteTopicRequest { name: name(), force: false });
    assert_refused(calls.delete_topic(delete), Reason::InvalidArgument, "249").await;
    assert_eq!(node.proposed(CATALOG).len(), 0);
}

#[tokio::test]
async fn the_keys_are_deleted_by_an_administrator_alone_though_only_their_own_rights_are_on() {
    let node = ServingNode::with_keys(1).await;
    node.administer([AccessChange::SwitchKeys(true)]).await;
    assert!(node.user("ann").await.topics().delete_topic(":keys", true).await.unwrap_err().is_denial());
    node.user("admin").await.topics().delete_topic(":keys", true).await.unwrap();
    assert!(!node.service.monitoring().has_keys());
}
