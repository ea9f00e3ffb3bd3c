//! Routes every etcd request to a replica of the key-value store. A node without one forwards the request unchanged.
//!
//! A starting node also forwards. It already accepts connections, etcd clients balance calls across all servers that
//! do, and they never retry a refused write.

use super::errors::{refusal, timed_out, to_status};
use super::feed::Feed;
use super::EtcdService;
use balsa_budget::Port;
use balsa_common::limits::KEYS_REQUEST_BYTES_MAX;
use balsa_common::wire::etcd::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer,
        maintenance_server::MaintenanceServer, watch_server::WatchServer,
    },
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use balsa_server::hop::Hops;
use balsa_server::rpc::deadline::Expiry;
use balsa_server::rpc::transport::{self, Answer, Failure, Request, Routes};
use balsa_server::rpc::{Entrance, Handler, Protocol, RequestLimit};
use balsa_server::service::{Service, ServiceError};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tonic::Status;

/// What all requests of etcd's API share. Cheap to clone.
#[derive(Clone)]
pub struct Etcd(Arc<Shared>);

#[cfg_attr(madsim, allow(dead_code))] // simulated requests are not passed on whole
struct Shared {
    feed: Arc<Mutex<Weak<Feed>>>,
    leaders: Arc<super::recent_leaders::RecentLeaders>,
    others: Vec<String>,
    hops: Hops,
}

impl Etcd {
    /// Until this node serves, one of the `others` answers: servers of the same cluster, which `hops` lead to.
    pub fn new(others: Vec<String>, hops: Hops) -> Etcd {
        Etcd(Arc::new(Shared { feed: Arc::default(), leaders: Arc::default(), others, hops }))
    }

    /// Adds all services to what else is at a port.
    pub fn routes(&self, entrance: &Entrance, port: Port, others: Routes) -> Routes {
        others
            .add_service(entrance.before(port, self, KvServer::new))
            .add_service(entrance.before(port, self, WatchServer::new))
            .add_service(entrance.before(port, self, LeaseServer::new))
            .add_service(entrance.before(port, self, ClusterServer::new))
            .add_service(entrance.before(port, self, MaintenanceServer::new))
            .add_service(entrance.before(port, self, AuthServer::new))
            .add_service(entrance.before(port, self, LockServer::new))
            .add_service(entrance.before(port, self, ElectionServer::new))
    }
}

impl Protocol for Etcd {
    type Calls = EtcdService;

    fn to_status(error: ServiceError) -> Status {
        to_status(error)
    }

    /// Never early: as with etcd, the client's own timer ends the call. A client that gets an error while it still has
    /// time may resend the request, which may have been applied.
    fn expiry() -> Expiry {
        Expiry { margin: Duration::ZERO, status: timed_out }
    }

    async fn answer<S: Handler>(
        &self,
        service: Service,
        handler: fn(EtcdService) -> S,
        request: Request,
    ) -> Result<Answer, Failure> {
        #[cfg(not(madsim))]
        let request = match whole::find_keys(&service, request).await {
            std::ops::ControlFlow::Continue(request) => request,
            std::ops::ControlFlow::Break(answer) => return Ok(answer),
        };
        let answer = transport::call(
            handler(EtcdService {
                service: service.clone(),
                feed: self.0.feed.clone(),
                leaders: self.0.leaders.clone(),
            }),
            request,
            RequestLimit { bytes_max: KEYS_REQUEST_BYTES_MAX, refusal },
        )
        .await?;
        #[cfg(not(madsim))]
        let answer = super::large::encode(service, answer).await;
        Ok(answer)
    }

    #[cfg(not(madsim))]
    fn answer_early(&self, request: Request) -> tonic::codegen::BoxFuture<Answer, Failure> {
        let shared = self.0.clone();
        Box::pin(async move { Ok(whole::by_another(&shared, request).await) })
    }
}

#[cfg(not(madsim))]
pub(super) mod whole {
    use super::super::errors::{to_status, EtcdError, NO_LEADER};
    use super::{transport, Answer, Request, Service, Shared};
    use balsa_server::hop::{Hop, PASSED_ON};
    use balsa_server::rpc::{deadline, errors::CallError};
    use balsa_server::service::KeysAt;
    use std::ops::ControlFlow::{self, Break, Continue};
    use tonic::{Code, Status};

    /// It may have happened.
    const LOST: EtcdError = EtcdError(Code::Unavailable, "request timed out, possibly due to connection lost");
    /// Answered by every node.
    const OF_ITSELF: [&str; 3] = ["/etcdserverpb.Auth/", "/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/Status"];
    /// Hash and HashKV compare replicas, so another replica must not respond for this one.
    const HASHES: &str = "/etcdserverpb.Maintenance/Hash";
    /// What clients send who want no answer from a node that knows of no leader.
    const REQUIRE_LEADER: &str = "hasleader";

    /// Has a request answered by another server, if one serves.
    pub(super) async fn by_another(shared: &Shared, request: Request) -> Answer {
        let Some(hop) = shared.hops.to_any(&shared.others).await else {
            return Status::from(CallError::NotServing).into_http();
        };
        pass_on(hop, request).await
    }

    /// Gives a request back if this node is to answer it. Otherwise a node with the keys answers.
    pub async fn find_keys(service: &Service, request: Request) -> ControlFlow<Answer, Request> {
        if OF_ITSELF.iter().any(|beginning| request.uri().path().starts_with(beginning)) {
            return Continue(request);
        }
        let requires_leader = transport::header(&request, REQUIRE_LEADER) == Some("true");
        let is_passed_on = transport::header(&request, PASSED_ON).is_some();
        let stays = is_passed_on || request.uri().path().starts_with(HASHES);
        match service.keys().locate_keys(is_passed_on).await {
            Ok(KeysAt::Here(keys)) => match keys.substitute().filter(|_| !stays) {
                Some(hop) => Break(pass_on(hop, request).await),
                None if requires_leader && !keys.has_leader().await => Break(Status::from(NO_LEADER).into_http()),
                None => Continue(request),
            },
            Ok(KeysAt::There(hop)) => Break(pass_on(hop, request).await),
            Err(error) => Break(to_status(error).into_http()),
        }
    }

    pub async fn pass_on(hop: Hop, mut request: Request) -> Answer {
        // This node enforces the deadline.
        request.headers_mut().remove(deadline::HEADER);
        match hop.pass(request).await {
            Ok(answer) => transport::unless_broken(answer, || LOST.into()),
            Err(lost) => Status::from(if lost.may_have_happened { LOST } else { NO_LEADER }).into_http(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::NodeId;
    use balsa_server::hop::Hop;
    use balsa_server::stub::serving::ServingNode;

    #[tokio::test]
    async fn a_request_that_gets_no_answer_has_timed_out_if_it_was_sent_and_found_no_leader_if_not() {
        let (breaking, unlinked) =
            (Hop::to_a_stub(Default::default()).await.0, ServingNode::among(2).await.service.hop(NodeId(2)));
        for (hop, text) in [
            (breaking, "etcdserver: request timed out, possibly due to connection lost"),
            (unlinked, "etcdserver: no leader"),
        ] {
            let answer = whole::pass_on(hop, Request::default()).await;
            let status = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!((status.code(), status.message()), (tonic::Code::Unavailable, text));
        }
    }

    #[tokio::test]
    async fn a_forwarded_request_leaves_its_deadline_with_this_node() {
        let (hop, received) = Hop::to_a_stub(Default::default()).await;
        let request = http::Request::post("/call").header("grpc-timeout", "1H").header("hasleader", "true");
        whole::pass_on(hop, request.body(Default::default()).unwrap()).await;
        let received = received.await.unwrap();
        assert!(received.contains_key("hasleader") && !received.contains_key("grpc-timeout"), "{received:?}");
    }
}
