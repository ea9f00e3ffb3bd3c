//! Reports what the server needs to route consumers to followers. The request does not wake a quiescent group.

use super::{DriverHandle, DriverRequest};
use crate::machine::StateMachine;
use crate::replica::Replica;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use tokio::sync::oneshot;

/// How well a group's followers keep up, according to the local replica.
#[derive(Clone, Debug, Default)]
pub struct Followers {
    /// On the leader: the voters that respond, keep up and have disk space, in ascending order.
    pub in_sync: Vec<NodeId>,
    /// The group is idle, and the local replica has applied its whole log.
    pub is_quiescent: bool,
}

impl Followers {
    pub(super) fn of<S: StateMachine>(replica: &Replica<S>, full: &[NodeId]) -> Followers {
        let keeps_up = |id: &ReplicaId| replica.is_leader() && replica.is_heard(*id) && replica.is_level(*id);
        let nodes = replica.voters().into_iter().filter(keeps_up).map(ReplicaId::node);
        let in_sync = nodes.filter(|node| !full.contains(node)).collect();
        Followers { in_sync, is_quiescent: replica.is_quiescent() }
    }
}

impl<S: StateMachine> DriverHandle<S> {
    /// Returns the default if the local replica is gone or fenced.
    pub async fn followers(&self, group: GroupId) -> Followers {
        let (reply, response) = oneshot::channel();
        let _ = self.request(group, DriverRequest::Followers { group, reply }).await;
        response.await.unwrap_or_default()
    }
}
