//! What stands before every request of etcd's API: it is answered where the keys are. A node without a replica of them
//! passes it on whole.
//!
//! A node that starts passes on as well. It takes connections already, and etcd's clients deal their calls out to all
//! servers that do; a write that is refused they never send again.

use super::errors::{to_status, EtcdError, NO_LEADER};
use super::EtcdService;
use crate::reached;
use crate::server::hop::{self, Hop, Hops};
use crate::server::service::KeysAt;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::{Code, Status};

/// What the paths of etcd's services begin with.
const PATHS: [&str; 3] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];
/// It may have happened.
const LOST: EtcdError = EtcdError(Code::Unavailable, "request timed out, possibly due to connection lost");
/// Answered by every node.
const OF_ITSELF: [&str; 2] = ["/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/Status"];
/// What clients send who want no answer from a node that knows of no leader.
const REQUIRE_LEADER: &str = "hasleader";

/// Whether a request belongs to etcd's API.
pub fn is_of_etcd(path: &str) -> bool {
    PATHS.iter().any(|beginning| path.starts_with(beginning))
}

/// Whether it needs a replica of the keys.
pub fn is_for_keys(path: &str) -> bool {
    is_of_etcd(path) && !OF_ITSELF.iter().any(|beginning| path.starts_with(beginning))
}

/// Has a request answered by one of these servers; `None` if none of them serves.
pub async fn by_another(servers: &[String], hops: &Hops, request: Request<Body>) -> Option<Response<Body>> {
    let hop = hops.to_any(servers).await?;
    reached!("request for keys passed on by a node that starts");
    Some(pass_on(&hop, request).await)
}

/// Has a request answered where the keys are: `here`, or by another node.
pub async fn wherever_they_are<F>(
    service: Arc<EtcdService>,
    request: Request<Body>,
    here: impl FnOnce(Request<Body>) -> F,
) -> Result<Response<Body>, Infallible>
where
    F: Future<Output = Result<Response<Body>, Infallible>>,
{
    let requires_leader = request.headers().get(REQUIRE_LEADER).is_some_and(|value| value == "true");
    match service.service.keys(hop::has_mark(&request)).await {
        Ok(KeysAt::Here(keys)) if requires_leader && !keys.has_leader().await => {
            Ok(Status::from(NO_LEADER).into_http())
        }
        Ok(KeysAt::Here(_)) => here(request).await,
        Ok(KeysAt::There(hop)) => {
            reached!("request for keys passed on");
            Ok(pass_on(&hop, request).await)
        }
        Err(error) => Ok(to_status(error).into_http()),
    }
}

async fn pass_on(hop: &Hop, request: Request<Body>) -> Response<Body> {
    hop.pass(request).await.unwrap_or_else(|lost| {
        let error = if lost.may_have_happened { LOST } else { NO_LEADER };
        Status::from(error).into_http()
    })
}
