//! Registers the services of `balsa.v1` behind the shared gRPC entry point.

use super::GrpcService;
use balsa_budget::Port;
use balsa_client::connections::CLIENT_ID_HEADER;
use balsa_common::limits::{RECORDS_MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX};
#[cfg(not(madsim))]
use balsa_common::wire::internal::{
    clients_server::ClientsServer, dead_letters_server::DeadLettersServer, schemas_server::SchemasServer,
    tokens_server::TokensServer,
};
use balsa_common::wire::internal::{indexes_server::IndexesServer, maintenance_server::MaintenanceServer};
use balsa_common::wire::{
    access_server::AccessServer, cluster_server::ClusterServer, consumers_server::ConsumersServer,
    internal::archives_server::ArchivesServer, internal::mirrors_server::MirrorsServer, log_server::LogServer,
    nodes_server::NodesServer, producers_server::ProducersServer, queues_server::QueuesServer,
    quotas_server::QuotasServer, records_server::RecordsServer, topics_server::TopicsServer,
    transactions_server::TransactionsServer,
};
use balsa_server::rpc::deadline::Expiry;
use balsa_server::rpc::errors::CallError;
#[cfg(not(madsim))]
use balsa_server::rpc::transport::NamedService;
use balsa_server::rpc::transport::{self, Answer, Failure, Others, Request, Routes};
use balsa_server::rpc::{Entrance, Handler, Protocol, RequestLimit};
use balsa_server::service::{Service, ServiceError};
use std::time::Duration;
use tonic::Status;

/// For requests without records.
const LIMIT: RequestLimit = RequestLimit { bytes_max: REQUEST_BYTES_MAX, refusal: Status::from };

/// The public services that [`routes`] adds.
#[cfg(not(madsim))]
pub const SERVICES: [&str; 11] = [
    <AccessServer<GrpcService> as NamedService>::NAME,
    <TopicsServer<GrpcService> as NamedService>::NAME,
    <LogServer<GrpcService> as NamedService>::NAME,
    <RecordsServer<GrpcService> as NamedService>::NAME,
    <ProducersServer<GrpcService> as NamedService>::NAME,
    <ClusterServer<GrpcService> as NamedService>::NAME,
    <NodesServer<GrpcService> as NamedService>::NAME,
    <ConsumersServer<GrpcService> as NamedService>::NAME,
    <TransactionsServer<GrpcService> as NamedService>::NAME,
    <QueuesServer<GrpcService> as NamedService>::NAME,
    <QuotasServer<GrpcService> as NamedService>::NAME,
];

/// Adds all services to what else is at a port.
#[cfg_attr(not(madsim), allow(unused_mut))]
#[cfg_attr(madsim, allow(clippy::let_and_return))]
pub fn routes(entrance: &Entrance, port: Port, mut others: Others) -> Routes {
    macro_rules! guarded {
        ($server:ident) => {
            entrance.before(port, &Grpc(port), |calls| {
                $server::new(calls).max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
            })
        };
    }
    let routes = others
        .add_service(guarded!(TopicsServer))
        .add_service(guarded!(LogServer))
        .add_service(guarded!(RecordsServer))
        .add_service(guarded!(ProducersServer))
        .add_service(guarded!(ClusterServer))
        .add_service(guarded!(NodesServer))
        .add_service(guarded!(ConsumersServer))
        .add_service(guarded!(TransactionsServer))
        .add_service(guarded!(QueuesServer))
        .add_service(guarded!(QuotasServer))
        .add_service(guarded!(MirrorsServer))
        .add_service(guarded!(ArchivesServer))
        .add_service(guarded!(IndexesServer))
        .add_service(guarded!(MaintenanceServer))
        .add_service(guarded!(AccessServer));
    #[cfg(not(madsim))]
    let routes = routes
        .add_service(guarded!(SchemasServer))
        .add_service(guarded!(DeadLettersServer))
        .add_service(guarded!(ClientsServer))
        .add_service(guarded!(TokensServer));
    routes
}

#[derive(Clone)]
struct Grpc(Port);

impl Protocol for Grpc {
    type Calls = GrpcService;

    fn to_status(error: ServiceError) -> Status {
        error.into()
    }

    /// A moment early, so that the client gets the details, which say that the call may have happened.
    fn expiry() -> Expiry {
        Expiry { margin: Duration::from_millis(10), status: || CallError::Expired.into() }
    }

    async fn answer<S: Handler>(
        &self,
        service: Service,
        handler: fn(GrpcService) -> S,
        request: Request,
    ) -> Result<Answer, Failure> {
        let service = match self.0 {
            Port::Clients => service.metered(transport::header(&request, CLIENT_ID_HEADER)),
            Port::Nodes => service,
        };
        let calls = GrpcService { service };
        #[cfg(not(madsim))]
        if super::receiving::PATHS.contains(&request.uri().path()) {
            return super::receiving::call(calls.service.clone(), handler(calls), request).await;
        }
        transport::call(handler(calls), request, LIMIT).await
    }
}
