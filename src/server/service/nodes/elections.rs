//! Elects preferred leaders on request, and describes the Raft group of the cluster metadata.

use super::Nodes;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Term, TimestampMs};
use balsa_state::catalog::TopicKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A transfer that takes longer has failed.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of an election.
#[derive(PartialEq, Eq, Debug)]
pub enum Election {
    Done,
    NotNeeded,
    /// Why the preferred leader does not lead.
    Failed(String),
}

/// The Raft group of the cluster metadata, as its leader sees it.
pub struct Quorum {
    pub term: Term,
    pub committed: LogIndex,
    pub now: TimestampMs,
    pub members: Vec<QuorumMember>,
}

pub struct QuorumMember {
    pub node: NodeId,
    pub directory: Incarnation,
    pub peer_address: Arc<str>,
    pub is_voter: bool,
    /// How many entries it lacks. `None` if it does not answer.
    pub lag: Option<u64>,
}

impl Nodes<'_> {
    /// The names and partition counts of all topics but the internal ones.
    ///
    /// # Errors
    /// Without the permission to alter the cluster, or without a majority.
    pub async fn electable_topics(self) -> Result<Vec<(Arc<str>, u32)>, ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        let catalog = self.service.newest_catalog().await?;
        let topics = catalog.topics().filter(|topic| topic.kind() == TopicKind::Records);
        Ok(topics.map(|topic| (topic.name.clone(), topic.groups.len() as u32)).collect())
    }

    /// Has a partition's leader hand over to the preferred one, and waits until this node knows the result.
    ///
    /// # Errors
    /// If the leader is this node, and refuses.
    pub async fn elect_preferred(self, target: &Target) -> Result<Election, ServiceError> {
        let (group, preferred) = (target.group(), target.partition.preferred());
        let Some(leader) = self.router.leader_node(group) else {
            return Ok(Election::Failed("the partition has no leader that could hand over".into()));
        };
        let Some(to) = preferred.filter(|preferred| *preferred != leader) else { return Ok(Election::NotNeeded) };
        if !self.service.up().contains(&to) || !target.partition.members.voters.iter().any(|voter| voter.node() == to) {
            return Ok(Election::Failed(format!("node {to} is unreachable, or is still copying the partition")));
        }
        let health = self.service.health();
        if health.rank(to) > health.rank(leader) {
            return Ok(Election::Failed(format!("node {to} is demoted or unhealthy; see `balsa status`")));
        }
        if leader == self.service.node() {
            self.transfer_leader(target, to).await?;
        } else if let Err(why) =
            self.service.hop(leader).transfer_leader(&target.topic.name, target.partition.number, to).await
        {
            return Ok(Election::Failed(why));
        }
        let taken_over = timeout(TRANSFER_TIMEOUT, async {
            while self.router.leader_node(group) != Some(to) {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        });
        let failed = |_| Election::Failed(format!("node {to} did not take over; it may still be catching up"));
        Ok(taken_over.await.map_or_else(failed, |()| Election::Done))
    }

    /// The other node that leads the cluster metadata.
    #[must_use]
    pub fn quorum_leader_elsewhere(self) -> Option<NodeId> {
        self.router.leader_node(GroupId::CATALOG).filter(|node| *node != self.service.node())
    }

    /// # Errors
    /// Without the permission to describe the cluster, or unless this node leads the cluster metadata.
    pub async fn quorum(self) -> Result<Quorum, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let group = GroupId::CATALOG;
        let no_leader = || Cause::NoLeader { what: "the cluster metadata".into(), missing: self.router.missing(group) };
        let leadership = self.router.leadership(group).ok_or_else(no_leader)?;
        let membership = self.router.driver().membership(leadership).await.ok().flatten().ok_or_else(no_leader)?;
        let (catalog, up, conf) = (self.router.catalog(), self.service.up(), &membership.conf);
        let members = conf.voters.iter().chain(&conf.learners).filter_map(|id| {
            let node = catalog.node(ReplicaId(*id).node())?;
            let lag = membership.lags.iter().find(|(replica, _)| replica.0 == *id && up.contains(&node.id));
            Some(QuorumMember {
                node: node.id,
                directory: node.incarnation,
                peer_address: node.peer_address.clone(),
                is_voter: conf.voters.contains(id),
                lag: lag.map(|(_, lag)| *lag).or((node.id == self.service.node()).then_some(0)),
            })
        });
        Ok(Quorum {
            term: membership.term,
            committed: membership.index,
            now: self.service.clock().now(),
            members: members.collect(),
        })
    }
}
