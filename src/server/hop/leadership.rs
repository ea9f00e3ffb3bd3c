//! Asks another node to give up the leadership of a partition.

use super::Hop;
use balsa_common::ids::NodeId;
use balsa_common::wire::{cluster_client::ClusterClient, TransferLeaderRequest};

impl Hop {
    /// Fails with the reason.
    pub(crate) async fn transfer_leader(self, topic: &str, partition: u32, to: NodeId) -> Result<(), String> {
        let call = |channel, request| async move { ClusterClient::new(channel).transfer_leader(request).await };
        match self.call(TransferLeaderRequest { topic: topic.into(), partition, to_node: to.0 }, call).await {
            Ok(answer) => answer.map(drop).map_err(|refusal| refusal.message().into()),
            Err(_) => Err(format!("the leader, node {}, does not answer", self.node())),
        }
    }
}
