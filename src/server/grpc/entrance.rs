//! What stands before every request of gRPC: whether the node serves yet, how large the request is, and how long
//! its client waits.
//!
//! The server runs from the moment the node has its address. Until there is something to ask, while the node waits for
//! its founders or reads what it stored, every request is refused at once, so that clients go on to the next server.
//! Those of etcd don't: what they ask is answered by another node, if one serves.

use super::errors::CallError;
use super::GrpcService;
use crate::common::limits::REQUEST_BYTES_MAX;
use crate::common::tls::Connector;
use crate::common::wire::etcd::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer as EtcdClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
    },
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use crate::common::wire::{
    cluster_server::ClusterServer, consumers_server::ConsumersServer, log_server::LogServer, nodes_server::NodesServer,
    producers_server::ProducersServer, records_server::RecordsServer, topics_server::TopicsServer,
};
#[cfg(not(madsim))]
use crate::server::etcd;
#[cfg(not(madsim))]
use crate::server::hop;
use crate::server::hop::Hops;
use crate::server::service::Service;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
#[cfg(not(madsim))]
use std::time::Duration;
use tokio::sync::Notify;
use tonic::codegen::{BoxFuture, Service as HttpService};
use tonic::Status;
use transport::{Answer, Failure, NamedService, Others, Request, Routes};

/// The services that an [`Entrance`] leads to.
#[cfg(not(madsim))]
pub const SERVICES: [&str; 7] = [
    <TopicsServer<GrpcService> as NamedService>::NAME,
    <LogServer<GrpcService> as NamedService>::NAME,
    <RecordsServer<GrpcService> as NamedService>::NAME,
    <ProducersServer<GrpcService> as NamedService>::NAME,
    <ClusterServer<GrpcService> as NamedService>::NAME,
    <NodesServer<GrpcService> as NamedService>::NAME,
    <ConsumersServer<GrpcService> as NamedService>::NAME,
];

/// How long a request that another node passed on waits for this one, which is about to serve.
#[cfg(not(madsim))]
const OPENING_TIMEOUT: Duration = Duration::from_secs(3);

/// The way in to all services. Clones share whether it is open.
#[derive(Clone)]
pub struct Entrance(Arc<Shared>);

struct Shared {
    service: OnceLock<Arc<GrpcService>>,
    opened: Notify,
    /// Other servers of the cluster, as far as they are known before this one serves.
    #[cfg_attr(madsim, allow(dead_code))] // simulated requests are not passed on whole
    others: Vec<String>,
    #[cfg_attr(madsim, allow(dead_code))]
    hops: Hops,
}

impl Entrance {
    /// One that is closed. `others` are servers of the same cluster, reached by `tls` if there is any.
    #[must_use]
    pub fn new(others: Vec<String>, tls: Option<Connector>) -> Entrance {
        let (service, opened, hops) = (OnceLock::new(), Notify::new(), Hops::new(None, tls));
        Entrance(Arc::new(Shared { service, opened, others, hops }))
    }

    /// Lets requests in, from now on.
    pub fn open(&self, service: Service) {
        let opened = self.0.service.set(Arc::new(GrpcService::new(service)));
        assert!(opened.is_ok(), "a node begins to serve once");
        self.0.opened.notify_waiters();
    }

    /// Whether requests are let in within a moment.
    #[cfg(not(madsim))]
    async fn opens(&self) -> bool {
        let opened = self.0.opened.notified();
        self.0.service.get().is_some() || tokio::time::timeout(OPENING_TIMEOUT, opened).await.is_ok()
    }

    /// Adds all services of `balsa.v1` to what else is at the address.
    #[must_use]
    #[cfg_attr(not(madsim), allow(unused_mut))]
    pub fn beside(&self, mut others: Others) -> Routes {
        others
            .add_service(
                self.before(|service| TopicsServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| LogServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| RecordsServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| ProducersServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| ClusterServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| NodesServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
            .add_service(
                self.before(|service| ConsumersServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)),
            )
    }

    /// Adds all services of etcd's API.
    #[must_use]
    pub fn with_etcd(&self, others: Routes) -> Routes {
        others
            .add_service(self.before(|grpc| KvServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| WatchServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| LeaseServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| EtcdClusterServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| MaintenanceServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| AuthServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| LockServer::from_arc(grpc.etcd.clone())))
            .add_service(self.before(|grpc| ElectionServer::from_arc(grpc.etcd.clone())))
    }

    fn before<S>(&self, service: fn(Arc<GrpcService>) -> S) -> Guarded<S> {
        Guarded { entrance: self.clone(), service }
    }
}

/// A service behind the entrance; made anew for each request, which costs nothing.
struct Guarded<S> {
    entrance: Entrance,
    service: fn(Arc<GrpcService>) -> S,
}

impl<S> Clone for Guarded<S> {
    fn clone(&self) -> Guarded<S> {
        Guarded { entrance: self.entrance.clone(), service: self.service }
    }
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> HttpService<Request> for Guarded<S>
where
    S: HttpService<Request, Response = Answer, Error = Failure, Future = BoxFuture<Answer, Failure>> + Send + 'static,
{
    type Response = Answer;
    type Error = Failure;
    type Future = BoxFuture<Answer, Failure>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        match self.entrance.0.service.get() {
            #[cfg(not(madsim))]
            Some(grpc) if etcd::is_for_keys(request.uri().path()) => {
                let (etcd, here) = (grpc.etcd.clone(), (self.service)(grpc.clone()));
                Box::pin(etcd::wherever_they_are(etcd, request, |request| transport::call(here, request)))
            }
            Some(grpc) => transport::call((self.service)(grpc.clone()), request),
            #[cfg(not(madsim))]
            None if etcd::is_of_etcd(request.uri().path()) => Box::pin(self.clone().call_early(request)),
            None => Box::pin(ready(transport::refused(CallError::NotServing.into()))),
        }
    }
}

#[cfg(not(madsim))]
impl<S> Guarded<S>
where
    S: HttpService<Request, Response = Answer, Error = Failure, Future = BoxFuture<Answer, Failure>> + Send + 'static,
{
    /// A request of etcd's API, before this node serves.
    async fn call_early(mut self, request: Request) -> Result<Answer, Failure> {
        let Shared { others, hops, .. } = &*self.entrance.0;
        if !hop::has_mark(&request) {
            if let Some(answer) = etcd::by_another(others, hops, request).await {
                return Ok(answer);
            }
        } else if self.entrance.opens().await {
            return self.call(request).await; // whoever passed it on knows nobody better
        }
        transport::refused(CallError::NotServing.into())
    }
}

#[cfg(not(madsim))]
mod transport {
    use super::super::{deadline, records, request_size};
    use super::{ready, BoxFuture, HttpService, Status};
    use tonic::body::Body;
    use tonic::codegen::http;
    pub use tonic::server::NamedService;
    pub use tonic::service::{Routes, Routes as Others};

    pub type Request = http::Request<Body>;
    pub type Answer = http::Response<Body>;
    pub type Failure = std::convert::Infallible;

    pub fn call<S>(mut service: S, request: Request) -> BoxFuture<Answer, Failure>
    where
        S: HttpService<Request, Response = Answer, Error = Failure, Future = BoxFuture<Answer, Failure>>,
        S: Send + 'static,
    {
        if request.version() < http::Version::HTTP_2 {
            return Box::pin(ready(Ok(needs_http_2())));
        }
        let timeout = deadline::of(request.headers());
        let answer: BoxFuture<Answer, Failure> = match request.uri().path() {
            records::APPEND_PATH => Box::pin(async move {
                let (head, body) = request.into_parts();
                match request_size::checked(body, records::check_encoded).await {
                    Ok(body) => service.call(Request::from_parts(head, body)).await,
                    Err(status) => refused(status),
                }
            }),
            _ => service.call(request.map(request_size::bounded)),
        };
        match timeout {
            Some(timeout) => deadline::enforce(answer, timeout),
            None => answer,
        }
    }

    /// HTTP/1 is there for what people and monitoring ask, and its connections are short.
    fn needs_http_2() -> Answer {
        let mut answer = Answer::new(Body::new("gRPC needs HTTP/2\n".to_owned()));
        *answer.status_mut() = http::StatusCode::HTTP_VERSION_NOT_SUPPORTED;
        answer
    }

    pub fn refused(status: Status) -> Result<Answer, Failure> {
        Ok(status.into_http())
    }
}

/// In the simulation messages travel as values: they have no size, and their clients keep deadlines by themselves.
#[cfg(madsim)]
mod transport {
    use super::{BoxFuture, HttpService, Status};
    use tonic::codegen::{http::uri::PathAndQuery, BoxMessageStream};
    pub use tonic::transport::server::Router as Routes;
    pub use tonic::transport::NamedService;
    /// There is nothing else at the address.
    pub use tonic::transport::Server as Others;

    pub type Request = (PathAndQuery, tonic::Request<BoxMessageStream>);
    pub type Answer = tonic::Response<BoxMessageStream>;
    pub type Failure = Status;

    pub fn call<S>(mut service: S, request: Request) -> BoxFuture<Answer, Failure>
    where
        S: HttpService<Request, Future = BoxFuture<Answer, Failure>>,
    {
        service.call(request)
    }

    pub fn refused(status: Status) -> Result<Answer, Failure> {
        Err(status)
    }
}
