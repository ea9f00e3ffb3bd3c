//! The entry point of every gRPC request: checks that the node is ready, and identifies the caller.
//!
//! The server runs as soon as the node has bound its address. While the node waits for the other initial members or
//! loads its data, it refuses requests immediately, so that clients try the next server. While the cluster's data is of a
//! feature level below the floor, it admits only the calls with which an operator finishes the upgrade.

use super::deadline::Expiry;
use super::errors::CallError;
use super::transport::{self, Answer, Failure, NamedService, Request};
use crate::hop::{ARRIVED, ON_BEHALF_OF, PASSED_ON};
use crate::service::{table, Service, ServiceError};
use balsa_budget::{OpenConnections, Port};
#[cfg(not(madsim))]
use balsa_client::connections::{ANY_CLUSTER, CLUSTER_HEADER, NO_CLUSTER};
use std::future::{ready, Future};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, RwLock};
use tonic::codegen::{BoxFuture, Service as HttpService};
use tonic::Status;

/// How long a forwarded request waits for this node to finish starting.
const OPENING_TIMEOUT: Duration = Duration::from_secs(3);

/// The calls that work below the floor. They check no feature level.
const OPERATOR_CALLS: [&str; 4] = [
    "/balsa.v1.Access/IssueToken",
    "/balsa.v1.Cluster/Status",
    "/balsa.v1.Nodes/ListNodes",
    "/balsa.v1.Nodes/MarkNode",
];

const _: () = {
    let mut calls = balsa_common::wire::CALLS;
    while let [call, others @ ..] = calls {
        assert!(table::row_of(call).is_some(), "a call has no row in the permission table");
        calls = others;
    }
};

/// One service of gRPC, as it is generated.
pub trait Handler:
    HttpService<Request, Response = Answer, Error = Failure, Future = BoxFuture<Answer, Failure>> + Send + 'static
{
}

impl<S> Handler for S where
    S: HttpService<Request, Response = Answer, Error = Failure, Future = BoxFuture<Answer, Failure>> + Send + 'static
{
}

/// What the protocols do in their own ways.
pub trait Protocol: Clone + Send + Sync + 'static {
    /// Answers the calls of all its services, for one request.
    type Calls: 'static;

    fn to_status(error: ServiceError) -> Status;

    /// How a call ends at its client's deadline.
    fn expiry() -> Expiry;

    /// Answers a request that has entered.
    fn answer<S: Handler>(
        &self,
        service: Service,
        handler: fn(Self::Calls) -> S,
        request: Request,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send;

    /// Answers a client before this node serves.
    fn answer_early(&self, _: Request) -> BoxFuture<Answer, Failure> {
        Box::pin(ready(transport::refused(CallError::NotServing.into())))
    }
}

/// The way in to all services. Clones share whether it is open: Kafka's protocol and plain HTTP ask it too.
#[derive(Clone, Default)]
pub struct Entrance(Arc<Shared>);

#[derive(Default)]
struct Shared {
    service: OnceLock<Service>,
    /// Answers [`OPERATOR_CALLS`] before the node serves.
    for_operators: OnceLock<Service>,
    #[cfg(not(madsim))]
    cluster_id: OnceLock<http::HeaderValue>,
    opened: Notify,
    connections: OpenConnections,
    /// Each request at the nodes' port reads it until it has its answer. True once no more are taken.
    is_drained: RwLock<bool>,
}

impl Entrance {
    /// Lets requests in, from now on.
    pub fn open(&self, service: Service) {
        service.clients().attach(self.0.connections.clone());
        let opened = self.0.service.set(service);
        assert!(opened.is_ok(), "a node starts serving only once");
        self.0.opened.notify_waiters();
    }

    /// Lets in the calls with which an operator finishes an upgrade.
    pub fn open_to_operators(&self, service: Service) {
        self.0.for_operators.get_or_init(|| service);
    }

    /// Why requests are refused before the node serves.
    #[must_use]
    pub fn absence(&self) -> CallError {
        match self.0.for_operators.get() {
            Some(_) => CallError::Upgrading,
            None => CallError::NotServing,
        }
    }

    #[must_use]
    pub fn connections(&self) -> &OpenConnections {
        &self.0.connections
    }

    /// Drains forwarded requests and accepts no more. The peer port stays open for the links.
    pub async fn drain(&self) {
        *self.0.is_drained.write().await = true;
    }

    /// Wraps a service in this entry point. Its `handler` is created for each request.
    pub fn before<P: Protocol, S>(&self, port: Port, protocol: &P, handler: fn(P::Calls) -> S) -> Guarded<P, S> {
        Guarded { entrance: self.clone(), port, protocol: protocol.clone(), handler }
    }

    /// The service, if the node serves.
    pub fn service(&self) -> Option<&Service> {
        self.0.service.get()
    }

    /// The same, once it does.
    pub async fn serving(&self) -> &Service {
        loop {
            let opened = self.0.opened.notified();
            match self.service() {
                Some(service) => return service,
                None => opened.await,
            }
        }
    }

    /// `None` until this node knows it.
    #[cfg(not(madsim))]
    fn cluster_id(&self) -> Option<&http::HeaderValue> {
        self.0.cluster_id.get().or_else(|| {
            let id = self.service()?.cluster_id()?.to_string().parse().ok()?;
            Some(self.0.cluster_id.get_or_init(|| id))
        })
    }

    /// The service, if the node serves within a moment.
    async fn opened(&self) -> Option<&Service> {
        tokio::time::timeout(OPENING_TIMEOUT, self.serving()).await.ok()
    }
}

/// See [`Entrance::before`].
pub struct Guarded<P: Protocol, S> {
    entrance: Entrance,
    port: Port,
    protocol: P,
    handler: fn(P::Calls) -> S,
}

impl<P: Protocol, S: Handler> Guarded<P, S> {
    async fn answer(self, mut request: Request) -> Result<Answer, Failure> {
        let is_passed_on = transport::header(&request, PASSED_ON).is_some();
        let _under_way = match self.port {
            Port::Clients => None,
            // A client that took the wrong port knows this answer.
            Port::Nodes if !is_passed_on => return transport::refused(Status::unimplemented("")),
            Port::Nodes => match self.entrance.0.is_drained.try_read() {
                Ok(is_drained) if !*is_drained => Some(is_drained),
                _ => return transport::refused(CallError::NotServing.into()),
            },
        };
        let mut arrival = transport::arrival(&mut request, self.port);
        if let Some(of_client) = transport::header(&request, ARRIVED).map(|client| arrival.of_client(client)) {
            arrival = transport::set_arrival(&mut request, of_client);
        }
        let for_operators = self.entrance.0.for_operators.get();
        let service = match self.entrance.service() {
            Some(service) => Some(service),
            None if for_operators.is_some() => {
                for_operators.filter(|_| OPERATOR_CALLS.contains(&transport::path(&request)))
            }
            None if is_passed_on => Box::pin(self.entrance.opened()).await, // the other node knows nobody better
            None => return self.protocol.answer_early(request).await,
        };
        let Some(service) = service else { return transport::refused(self.entrance.absence().into()) };
        let on_behalf_of = transport::header(&request, ON_BEHALF_OF).filter(|_| arrival.is_from_node());
        let authorization = transport::header(&request, "authorization").or(transport::header(&request, "token"));
        let entered = service.access().enter(&arrival, on_behalf_of, authorization).await;
        match entered.and_then(|service| service.access().admit_request(transport::path(&request)).map(|()| service)) {
            #[cfg(not(madsim))]
            Ok(service) if service.access().login_lifetime().is_some() => {
                let answer = |request| self.protocol.answer(service.clone(), self.handler, request);
                Box::pin(super::login_end::while_logged_in(service.clone(), request, P::to_status, answer)).await
            }
            Ok(service) => self.protocol.answer(service, self.handler, request).await,
            Err(error) => transport::refused(P::to_status(error)),
        }
    }
}

impl<P: Protocol, S> Clone for Guarded<P, S> {
    fn clone(&self) -> Guarded<P, S> {
        self.entrance.before(self.port, &self.protocol, self.handler)
    }
}

impl<P: Protocol, S: NamedService> NamedService for Guarded<P, S> {
    const NAME: &'static str = S::NAME;
}

impl<P: Protocol, S: Handler> HttpService<Request> for Guarded<P, S> {
    type Response = Answer;
    type Error = Failure;
    type Future = BoxFuture<Answer, Failure>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        #[cfg(not(madsim))]
        if let Some((expected, own)) = transport::header(&request, CLUSTER_HEADER)
            .and_then(|expected| Some((expected, self.entrance.cluster_id().filter(|_| self.port == Port::Clients)?)))
        {
            if expected == ANY_CLUSTER {
                let (own, answer) =
                    (own.clone(), transport::in_time(request, P::expiry(), |request| self.clone().answer(request)));
                return Box::pin(async move {
                    let mut answer = answer.await?;
                    answer.headers_mut().insert(CLUSTER_HEADER, own);
                    Ok(answer)
                });
            }
            // A restored cluster takes over the clients of one whose id it does not know.
            let is_restored = || self.entrance.service().is_some_and(Service::is_restored);
            if own != expected && (expected == NO_CLUSTER || !is_restored()) {
                let mut refusal = Status::from(CallError::OtherCluster).into_http();
                refusal.headers_mut().insert(CLUSTER_HEADER, own.clone());
                return Box::pin(ready(Ok(refusal)));
            }
        }
        transport::in_time(request, P::expiry(), |request| self.clone().answer(request))
    }
}
