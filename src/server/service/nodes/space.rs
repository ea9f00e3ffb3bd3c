//! Estimates which nodes have enough disk space for a partition.

use super::Nodes;
use crate::router::Router;
use crate::service::{Cause, ServiceError, Target};
use balsa_common::ids::{GroupId, NodeId};
use balsa_monitoring::problem::{Problem, ProblemKind, PARTITIONS_LISTED_MAX};
use balsa_peers::Piece;
use balsa_state::catalog::{balance, Catalog, CatalogPartition, NodeMark, TopicKind};
use bytes::Buf;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a leader may take to say how large its log is.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

impl Router {
    /// Bytes that can come to the nodes' disks before the reserve is reached, which is taken to be this node's. One that
    /// has not told lately is not there.
    pub async fn room(&self) -> BTreeMap<NodeId, u64> {
        let Ok(status) = self.driver().status().await else { return BTreeMap::new() };
        let here = status.disk.free_bytes.saturating_add(self.peers().spare_bytes());
        let free = status.free.into_iter().chain([(self.node(), here)]);
        free.map(|(node, free)| (node, free.saturating_sub(status.disk.reserve_bytes))).collect()
    }

    /// Bytes that these groups' logs take on the disks of their leaders. Whose leader does not say it takes none.
    pub async fn sizes(&self, groups: Vec<GroupId>) -> BTreeMap<GroupId, u64> {
        let asked = groups.into_iter().map(|group| async move { (group, self.size(group).await.unwrap_or_default()) });
        join_all(asked).await.into_iter().collect()
    }

    async fn size(&self, group: GroupId) -> Option<u64> {
        let leader = self.leader_node(group)?;
        if leader == self.node() {
            return self.driver().stored_bytes(group).await.ok();
        }
        let told = timeout(ANSWER_TIMEOUT, self.peers().fetch(leader, group, Piece::Size)).await.ok()??;
        (told.len() == size_of::<u64>()).then(|| (&told[..]).get_u64_le())
    }
}

impl Nodes<'_> {
    /// Refuses to put a partition on disks that are too small for it.
    pub(super) async fn hold_room(self, target: &Target, newcomers: Vec<NodeId>) -> Result<(), ServiceError> {
        if newcomers.is_empty() {
            return Ok(());
        }
        let (room, sizes) = (self.router.room().await, self.router.sizes(vec![target.group()]).await);
        let size = sizes.get(&target.group()).copied().unwrap_or_default();
        let small =
            newcomers.into_iter().find_map(|node| Some((node, *room.get(&node)?)).filter(|(_, room)| size > *room));
        match small {
            Some((node, room)) => Err(Cause::Invalid(format!(
                "{target} takes {size} bytes, but node {node} has only {room} bytes of usable disk space; free \
                     some space there, or choose another node"
            ))
            .into()),
            None => Ok(()),
        }
    }

    /// Partitions that have to leave a node, or to get more replicas, and find no node, or no disk that is large enough.
    pub(in crate::service) async fn unplaceable(self, catalog: &Catalog) -> Vec<Problem> {
        let goes = |node: &NodeId| {
            let mark = catalog.node(*node).map(|known| known.mark);
            matches!(mark, Some(NodeMark::Draining | NodeMark::Leaving))
        };
        let waits = |partition: &&Arc<CatalogPartition>| {
            let nodes = partition.nodes();
            let wanted = catalog.topic_by_id(partition.topic).map_or(0, |topic| topic.replication as usize);
            let is_short = partition.kind() == TopicKind::Records && nodes.len() < wanted;
            partition.plan.wanted.is_none() && (is_short || nodes.iter().any(goes))
        };
        let waiting: Vec<_> = catalog.partitions().filter(waits).take(PARTITIONS_LISTED_MAX).collect();
        if waiting.is_empty() {
            return Vec::new();
        }
        let sizes = self.router.sizes(waiting.iter().map(|partition| partition.group).collect()).await;
        let (room, up) = (self.router.room().await, self.service.up());
        let problem = |partition: &Arc<CatalogPartition>| {
            let (size, nodes) = (sizes.get(&partition.group)?, partition.nodes());
            let others: Vec<NodeId> =
                balance::open_nodes(catalog).filter(|node| up.contains(node) && !nodes.contains(node)).collect();
            if others.is_empty() {
                return Some(Problem::of_partition(ProblemKind::NoNodeForReplica, partition));
            }
            let fits = others.iter().any(|node| room.get(node).is_none_or(|room| size <= room));
            (!fits).then(|| Problem {
                bytes: Some(*size),
                ..Problem::of_partition(ProblemKind::NoSpaceForReplica, partition)
            })
        };
        waiting.into_iter().filter_map(problem).collect()
    }
}
