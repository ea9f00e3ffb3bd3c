//! Serves `balsa node demote` and `balsa node can-stop`.

use super::AdminService;
use balsa_common::ids::NodeId;
use balsa_common::wire::internal::maintenance_server::Maintenance;
use balsa_common::wire::internal::{CheckNodeRequest, CheckNodeResponse, DemoteNodeRequest, DemoteNodeResponse};
use balsa_server::rpc::Reply;
use balsa_server::survey::{survey, Survey};
use tonic::{Request, Response};

impl Maintenance for AdminService {
    async fn demote_node(&self, request: Request<DemoteNodeRequest>) -> Reply<DemoteNodeResponse> {
        let DemoteNodeRequest { node, undo } = request.into_inner();
        self.service.nodes().set_demoted(NodeId(node), !undo).await?;
        Ok(Response::new(DemoteNodeResponse {}))
    }

    async fn check_node(&self, request: Request<CheckNodeRequest>) -> Reply<CheckNodeResponse> {
        let Survey { problems, unreached, .. } = survey(&self.service, Default::default(), false).await?;
        let found =
            self.service.nodes().dependence_on(NodeId(request.into_inner().node), &problems, &unreached).await?;
        let (movable_leaders, fixed_leaders, objections) =
            (found.movable_leaders, found.fixed_leaders, found.objections);
        Ok(Response::new(CheckNodeResponse { movable_leaders, fixed_leaders, objections }))
    }
}
