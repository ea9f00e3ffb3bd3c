//! How many more nodes may fail, as this node sees the cluster.

use super::Monitoring;
use balsa_common::ids::NodeId;
use balsa_monitoring::tolerance::Tolerance;
use std::collections::BTreeSet;

impl Monitoring<'_> {
    /// By this node's catalog, if only the nodes in `up` are running.
    pub async fn tolerance(self, up: &BTreeSet<NodeId>) -> Tolerance {
        let catalog = self.router.catalog();
        let health = self.service.health();
        Tolerance::of(&catalog, &health, up).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::serving::ServingNode;
    use crate::stub::StubNode;
    use balsa_common::ids::{GroupId, TopicId};
    use balsa_common::level::Level;
    use balsa_state::catalog::{CatalogCommand, SetZone, TopicKind};

    async fn cluster(nodes: u32, level: Level) -> ServingNode {
        ServingNode::of(StubNode::among(nodes, level).await)
    }

    fn create_consumers(node: &ServingNode, replication: u32) {
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Consumers);
        node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: false });
    }

    /// The number, and then each limit's kind and topics.
    async fn summary(node: &ServingNode, down: &[u32]) -> String {
        let up = node.catalog().nodes().map(|node| node.id).filter(|node| !down.contains(&node.0)).collect();
        let tolerance = node.service.monitoring().tolerance(&up).await;
        let node_failures = tolerance.node_failures;
        let limits = tolerance
            .described_limits()
            .into_iter()
            .flat_map(|(kind, _, topics)| [vec![kind.to_owned()], topics].concat());
        format!("{node_failures} {}", Vec::from_iter(limits).join(" "))
    }

    #[tokio::test]
    async fn the_cluster_metadata_tolerates_a_minority_of_its_voters() {
        for (nodes, expected) in [(1, "0 node_count"), (3, "1 node_count"), (5, "2 node_count"), (7, "2 maximum")] {
            assert_eq!(summary(&cluster(nodes, Level::NEWEST).await, &[]).await, expected);
        }
        let five = cluster(5, Level::NEWEST).await;
        assert_eq!(summary(&five, &[4]).await, "1 nodes_down");
        assert_eq!(summary(&five, &[3, 4]).await, "0 nodes_down");
        assert_eq!(summary(&five, &[2, 3, 4]).await, "0 nodes_down");
    }

    #[tokio::test]
    async fn only_the_weakest_topics_are_named() {
        let node = cluster(5, Level::NEWEST).await;
        for (name, replication, expected) in [
            ("five", 5, "2 node_count five"),
            ("three", 3, "1 replication three"),
            ("four", 4, "1 replication four three"),
            ("one", 1, "0 replication one"),
        ] {
            node.create_topic(name, replication);
            assert_eq!(summary(&node, &[]).await, expected);
        }
    }

    #[tokio::test]
    async fn three_replicas_of_an_internal_topic_on_five_nodes_are_explained() {
        let node = cluster(5, Level::NEWEST).await;
        create_consumers(&node, 3);
        assert_eq!(summary(&node, &[]).await, "1 moving :consumers");
        for (id, zone) in (1..).map(NodeId).zip(["a", "a", "a", "b", "c"]) {
            let incarnation = node.catalog().node(id).unwrap().incarnation;
            node.agree(GroupId::CATALOG, &SetZone { node: id, incarnation, zone: Some(zone.into()) }.change().command);
        }
        assert_eq!(summary(&node, &[]).await, "1 zones :consumers");
    }
}
