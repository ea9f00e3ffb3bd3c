//! Reassignments, elections and the metadata quorum.

use super::client::*;
use balsa_common::ids::{LogIndex, NodeId, ReplicaId, Term};
use balsa_group::moving::Membership;

/// Topic `t` has two partitions, on nodes 1 and 2. Node 4 is down.
async fn cluster() -> (ServingNode, Client) {
    let node = ServingNode::among(4).await;
    node.reach(&[2, 3]);
    node.topic("t", 2, 1);
    let client = Client::of(&node);
    (node, client)
}

/// An empty list of replicas cancels.
async fn reassign(client: &mut Client, moves: &[(i32, &[i32])], may_change: bool) -> Vec<i16> {
    let partition = |&(partition_index, to): &(i32, &[i32])| ReassignablePartition {
        partition_index,
        replicas: Some(to.to_vec()).filter(|to| !to.is_empty()),
    };
    let topics = vec![ReassignableTopic { name: "t".into(), partitions: moves.iter().map(partition).collect() }];
    let request = AlterReassignmentsRequest { topics, allow_replication_factor_change: may_change, timeout_ms: 1 };
    client.ask(request).await.responses[0].partitions.iter().map(|partition| partition.error_code).collect()
}

/// The replicas of each moving partition: all, those that come, and those that go.
async fn moving(client: &mut Client) -> Vec<[Vec<i32>; 3]> {
    let topics = client.ask(ListReassignmentsRequest::default()).await.topics;
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|it| [it.replicas, it.adding_replicas, it.removing_replicas]).collect()
}

#[tokio::test]
async fn a_reassignment_is_listed_and_can_be_cancelled() {
    let (_node, mut client) = cluster().await;
    let refused = reassign(&mut client, &[(0, &[4]), (0, &[-1]), (2, &[1]), (1, &[])], true).await;
    assert_eq!(
        refused,
        [
            INVALID_REPLICA_ASSIGNMENT,
            INVALID_REPLICA_ASSIGNMENT,
            UNKNOWN_TOPIC_OR_PARTITION,
            NO_REASSIGNMENT_IN_PROGRESS
        ]
    );
    assert!(moving(&mut client).await.is_empty());
    assert_eq!(reassign(&mut client, &[(0, &[3])], false).await, [NONE]);
    assert_eq!(moving(&mut client).await, [[vec![3, 1], vec![3], vec![1]]]);
    assert_eq!(reassign(&mut client, &[(0, &[])], false).await, [NONE]);
    assert_eq!(moving(&mut client).await, [[vec![1], vec![], vec![]]], "it ends when the leader has confirmed that");
}

#[tokio::test]
async fn the_replication_factor_changes_only_for_a_whole_topic_and_valid_lists() {
    let (node, mut client) = cluster().await;
    node.driver().status.disk.free_bytes = 1 << 30;
    let replication = || node.catalog().topic("t").unwrap().replication;
    let (first, second) = ((0, &[2, 3, 1][..]), (1, &[3, 1, 2][..]));
    assert_eq!(reassign(&mut client, &[first, second], false).await, [INVALID_REPLICATION_FACTOR; 2]);
    for invalid in [first, (1, &[1, 2]), (1, &[1, 2, 4]), (1, &[1, 2, 2])] {
        assert_eq!(reassign(&mut client, &[first, invalid], true).await, [INVALID_REPLICA_ASSIGNMENT; 2]);
    }
    assert_eq!(replication(), 1);
    assert_eq!(reassign(&mut client, &[first, second], true).await, [NONE; 2]);
    assert_eq!(replication(), 3);
    assert_eq!(Vec::from_iter(moving(&mut client).await.iter().map(|[all, ..]| &all[..])), [first.1, second.1]);
    assert_eq!(reassign(&mut client, &[(0, &[]), (1, &[])], true).await, [NONE; 2]);
    assert_eq!(replication(), 1, "cancelling takes the change back");
}

#[tokio::test]
async fn only_the_removal_of_a_throttle_is_accepted() {
    let (_node, mut client) = cluster().await;
    for (config_operation, code) in [(1, NONE), (0, INVALID_CONFIG)] {
        let (name, value) = ("leader.replication.throttled.rate".into(), Some("1".into()));
        let configs = vec![ConfigOperation { name, config_operation, value }];
        let resources = vec![IncrementalResource { resource_type: 4, resource_name: "1".into(), configs }];
        let response = client.ask(IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
        assert_eq!(response.responses[0].error_code, code);
    }
}

async fn elect(client: &mut Client, election_type: i8, partitions: Option<Vec<i32>>) -> Vec<(i32, i16)> {
    let topic_partitions = partitions.map(|partitions| vec![ElectionTopic { topic: "t".into(), partitions }]);
    let results = client.ask(ElectLeadersRequest { election_type, topic_partitions, timeout_ms: 1 }).await;
    results.replica_election_results[0].partition_result.iter().map(|it| (it.partition_id, it.error_code)).collect()
}

#[tokio::test(start_paused = true)]
async fn an_election_succeeds_only_once_the_preferred_leader_leads_and_is_never_unclean() {
    let node = ServingNode::among(3).await;
    let (groups, mut client) = (node.topic("t", 4, 3), Client::of(&node));
    node.reach(&[2]);
    groups
        .iter()
        .zip([[1, 2, 3], [2, 1, 3], [3, 1, 2], [1, 2, 3]])
        .for_each(|(group, nodes)| node.place(*group, &nodes));
    node.driver().group(groups[3]).step_down(None);
    assert_eq!(
        elect(&mut client, 0, None).await,
        [1, 2, 3].map(|partition| (partition, PREFERRED_LEADER_NOT_AVAILABLE))
    );
    assert_eq!(
        elect(&mut client, 0, Some(vec![0, 4])).await,
        [(0, ELECTION_NOT_NEEDED), (4, UNKNOWN_TOPIC_OR_PARTITION)]
    );
    node.give_away(groups[2], 3);
    assert_eq!(elect(&mut client, 1, None).await, [2, 3].map(|partition| (partition, ELIGIBLE_LEADERS_NOT_AVAILABLE)));

    let taken_over = async {
        settle().await;
        node.give_away(groups[1], 2);
    };
    assert_eq!(futures::join!(elect(&mut client, 0, Some(vec![1])), taken_over).0, [(1, NONE)]);
}

#[tokio::test]
async fn the_quorum_shows_how_far_each_node_is() {
    let (node, mut client) = cluster().await;
    let replica = |node| ReplicaId::founding(NodeId(node));
    let (lags, (conf, level, current)) = (vec![(replica(2), 3), (replica(3), 0), (replica(4), 0)], Default::default());
    let mut membership = Membership { conf, index: LogIndex(9), term: Term(1), settled: true, lags, level, current };
    (membership.conf.voters, membership.conf.learners) = ([1, 2, 4].map(|id| replica(id).0).into(), vec![replica(3).0]);
    node.driver().group(CATALOG).memberships.push_back(membership);
    let topics =
        vec![QuorumTopic { topic_name: "__cluster_metadata".into(), partitions: vec![QuorumPartition::default()] }];
    let quorum = client.ask(DescribeQuorumRequest { topics }).await.topics.remove(0).partitions.remove(0);
    let ends =
        |replicas: &[QuorumReplica]| Vec::from_iter(replicas.iter().map(|it| (it.replica_id, it.log_end_offset)));
    assert_eq!((quorum.leader_id, quorum.high_watermark), (1, 10));
    assert_eq!(
        (ends(&quorum.current_voters), ends(&quorum.observers)),
        (vec![(1, 10), (2, 7), (4, -1)], vec![(3, 10)])
    );
}
