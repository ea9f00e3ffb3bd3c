//! Registers the services of `balsa.v1` behind the shared gRPC entry point.

use super::GrpcService;
use balsa_budget::Port;
use balsa_client::connections::CLIENT_ID_HEADER;
use balsa_common::limits::{RECORDS_MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX};
use balsa_common::wire::{
    internal::indexes_server::IndexesServer, log_server::LogServer, producers_server::ProducersServer,
    queues_server::QueuesServer, records_server::RecordsServer, transactions_server::TransactionsServer,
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
pub const SERVICES: [&str; 5] = [
    <LogServer<GrpcService> as NamedService>::NAME,
    <RecordsServer<GrpcService> as NamedService>::NAME,
    <ProducersServer<GrpcService> as NamedService>::NAME,
    <TransactionsServer<GrpcService> as NamedService>::NAME,
    <QueuesServer<GrpcService> as NamedService>::NAME,
];

/// Adds these services to what else is at a port.
#[cfg_attr(not(madsim), allow(unused_mut))]
pub fn routes(entrance: &Entrance, port: Port, mut others: Others) -> Routes {
    macro_rules! guarded {
        ($server:ident) => {
            entrance.before(port, &Grpc(port), |service| {
                $server::new(GrpcService { service }).max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
            })
        };
    }
    others
        .add_service(guarded!(LogServer))
        .add_service(guarded!(RecordsServer))
        .add_service(guarded!(ProducersServer))
        .add_service(guarded!(TransactionsServer))
        .add_service(guarded!(QueuesServer))
        .add_service(guarded!(IndexesServer))
}

/// What all services of `balsa.v1` do with a request at this port.
#[derive(Clone)]
pub struct Grpc(pub Port);

impl Protocol for Grpc {
    type Calls = Service;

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
        handler: fn(Service) -> S,
        request: Request,
    ) -> Result<Answer, Failure> {
        let service = match self.0 {
            Port::Clients => service.metered(transport::header(&request, CLIENT_ID_HEADER)),
            Port::Nodes => service,
        };
        #[cfg(not(madsim))]
        if super::receiving::PATHS.contains(&request.uri().path()) {
            return super::receiving::call(service.clone(), handler(service), request).await;
        }
        transport::call(handler(service), request, LIMIT).await
    }
}
