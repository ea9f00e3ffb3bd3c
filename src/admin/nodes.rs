//! The service for cluster membership and replica placement.

use super::AdminService;
use balsa_access::Operation;
use balsa_client::{JoinRequest, Layout, NodeEntry, NodeMark, PlannedMove, PlannedMoves};
use balsa_common::ids::{GroupId, Incarnation, NodeId};
use balsa_common::wire;
use balsa_net::tls::TlsMode;
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, ServiceError};
use tonic::{Request, Response};

impl wire::nodes_server::Nodes for AdminService {
    async fn join(&self, request: Request<wire::JoinRequest>) -> Reply<wire::JoinResponse> {
        let wire::JoinRequest { node, incarnation, former, client_address, peer_address, version, tls_nodes } =
            request.into_inner();
        let invalid =
            || ServiceError::from(Cause::Invalid("the incarnation (data directory id) must be 16 bytes".to_owned()));
        let incarnation = Incarnation::from_slice(&incarnation).ok_or_else(invalid)?;
        let former = match former.len() {
            0 => None,
            _ => Some(Incarnation::from_slice(&former).ok_or_else(invalid)?),
        };
        let node = NodeId(node);
        let tls_nodes = TlsMode::from_code(tls_nodes).unwrap_or_default();
        let asked = JoinRequest { node, incarnation, former, client_address, peer_address, version, tls_nodes };
        let answer = self.service.nodes().join(asked).await?;
        Ok(Response::new(wire::JoinResponse {
            level: answer.level.0,
            replica: answer.replica.0,
            revision: answer.revision.0,
            peer_address: answer.peer_address,
        }))
    }

    async fn list_nodes(&self, _: Request<wire::ListNodesRequest>) -> Reply<wire::ListNodesResponse> {
        let Layout { nodes, moves, moving, .. } = self.service.nodes().layout().await?;
        let (nodes, moves) = (nodes.into_iter().map(entry).collect(), moves.into_iter().map(planned_move).collect());
        Ok(Response::new(wire::ListNodesResponse { nodes, moves, moving }))
    }

    async fn mark_node(&self, request: Request<wire::MarkNodeRequest>) -> Reply<wire::PlannedMoves> {
        let request = request.into_inner();
        let (node, mark) = (NodeId(request.node), NodeMark::from_wire(request.mark()));
        let of = Incarnation::from_slice(&request.incarnation);
        let moves = self.service.nodes().mark_node(node, of, mark, request.dry_run, request.force).await?;
        Ok(Response::new(planned(moves)))
    }

    async fn move_partition(&self, request: Request<wire::MovePartitionRequest>) -> Reply<wire::PlannedMoves> {
        let wire::MovePartitionRequest { topic, partition, to, dry_run } = request.into_inner();
        let target = self.service.target_in_cluster(Operation::Alter, &topic, partition).await?;
        let to: Vec<NodeId> = to.into_iter().map(NodeId).collect();
        Ok(Response::new(planned(self.service.nodes().move_partition(&target, &to, dry_run).await?)))
    }

    async fn set_replication(&self, request: Request<wire::SetReplicationRequest>) -> Reply<wire::PlannedMoves> {
        let wire::SetReplicationRequest { topic, replication, dry_run } = request.into_inner();
        Ok(Response::new(planned(self.service.nodes().set_replication(&topic, replication, dry_run).await?)))
    }

    async fn recover_partition(
        &self,
        request: Request<wire::RecoverPartitionRequest>,
    ) -> Reply<wire::RecoverPartitionResponse> {
        let wire::RecoverPartitionRequest { topic, partition, group } = request.into_inner();
        let confirmed = (group != 0).then_some(GroupId(group));
        let plan = self.service.recovery().recover_partition((&topic, partition), confirmed).await?;
        let (group, survivor) = (plan.group.0, plan.survivor.unwrap_or_default().0);
        Ok(Response::new(wire::RecoverPartitionResponse { group, survivor, account: plan.account }))
    }
}

fn entry(node: NodeEntry) -> wire::NodeEntry {
    wire::NodeEntry {
        id: node.id.0,
        address: node.address,
        peer_address: node.peer_address,
        state: node.state.to_wire() as i32,
        mark: node.mark.to_wire() as i32,
        replicas: node.replicas,
        leads: node.leads,
        coming: node.coming,
        going: node.going,
        votes: node.votes,
        zone: node.zone,
    }
}

fn planned(moves: PlannedMoves) -> wire::PlannedMoves {
    let incarnation = moves.incarnation.map(|incarnation| incarnation.0.to_vec().into()).unwrap_or_default();
    wire::PlannedMoves {
        moves: moves.moves.into_iter().map(planned_move).collect(),
        moving: moves.moving,
        warnings: moves.warnings,
        incarnation,
    }
}

fn planned_move(planned: PlannedMove) -> wire::PlannedMove {
    let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect();
    let (from, to) = (ids(planned.from), ids(planned.to));
    wire::PlannedMove { topic: planned.topic, partition: planned.partition, from, to }
}
