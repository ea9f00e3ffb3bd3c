//! The cluster's nodes, as members of an etcd cluster. They are changed with `balsa node`.

use super::errors::NO_LEADER;
use super::{header_of, EtcdService};
use balsa_common::wire::etcd::etcdserverpb::{
    cluster_server::Cluster, Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse,
};
use balsa_server::rpc::Reply;
use tonic::{Request, Response, Status};

impl Cluster for EtcdService {
    async fn member_list(&self, _: Request<MemberListRequest>) -> Reply<MemberListResponse> {
        let members = self.service.keys().members();
        if members.is_empty() {
            return Err(NO_LEADER.into());
        }
        let scheme = if self.service.access().is_by_tls() { "https" } else { "http" };
        let address = |node| Some(self.service.client_address(node)).filter(|address| !address.is_empty());
        let members = members.into_iter().map(|(node, votes)| Member {
            id: node.id.0.into(),
            name: format!("node-{}", node.id),
            peer_ur_ls: vec![format!("http://{}", node.peer_address)],
            client_ur_ls: address(node.id).map(|address| format!("{scheme}://{address}")).into_iter().collect(),
            is_learner: !votes,
        });
        Ok(Response::new(MemberListResponse { header: header_of(&self.service, 0, 0), members: members.collect() }))
    }

    async fn member_add(&self, _: Request<MemberAddRequest>) -> Reply<MemberAddResponse> {
        Err(by_hand("use `balsa start --join`"))
    }

    async fn member_remove(&self, _: Request<MemberRemoveRequest>) -> Reply<MemberRemoveResponse> {
        Err(by_hand("use `balsa node remove`"))
    }

    async fn member_update(&self, _: Request<MemberUpdateRequest>) -> Reply<MemberUpdateResponse> {
        Err(by_hand("edit the node's configuration"))
    }

    async fn member_promote(&self, _: Request<MemberPromoteRequest>) -> Reply<MemberPromoteResponse> {
        Err(by_hand("learners are promoted automatically"))
    }
}

fn by_hand(with: &str) -> Status {
    Status::unimplemented(format!("Balsa does not support membership changes through the etcd API; {with}"))
}
