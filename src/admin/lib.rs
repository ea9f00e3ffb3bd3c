//! The services of the gRPC protocol `balsa.v1` that administer a cluster, with one file each: topics, nodes, consumer
//! groups, permissions and the like.
//!
//! Handlers decode, call the [`Service`], and encode. Calls that clients make for each record belong in `balsa-grpc`,
//! which is optimised for speed.

mod access;
mod archives;
#[cfg(not(madsim))]
mod clients;
mod cluster;
mod consumers;
#[cfg(not(madsim))]
mod dead_letters;
mod maintenance;
mod mirrors;
mod nodes;
mod quotas;
#[cfg(not(madsim))]
mod schemas;
#[cfg(not(madsim))]
mod tokens;
mod topics;

use balsa_budget::Port;
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::internal::{
    archives_server::ArchivesServer, maintenance_server::MaintenanceServer, mirrors_server::MirrorsServer,
};
#[cfg(not(madsim))]
use balsa_common::wire::internal::{
    clients_server::ClientsServer, dead_letters_server::DeadLettersServer, schemas_server::SchemasServer,
    tokens_server::TokensServer,
};
use balsa_common::wire::{
    access_server::AccessServer, cluster_server::ClusterServer, consumers_server::ConsumersServer,
    nodes_server::NodesServer, quotas_server::QuotasServer, topics_server::TopicsServer,
};
use balsa_grpc::Grpc;
#[cfg(not(madsim))]
use balsa_server::rpc::transport::NamedService;
use balsa_server::rpc::transport::Routes;
use balsa_server::rpc::Entrance;
use balsa_server::service::Service;

/// The public services that [`routes`] adds.
#[cfg(not(madsim))]
pub const SERVICES: [&str; 6] = [
    <AccessServer<AdminService> as NamedService>::NAME,
    <TopicsServer<AdminService> as NamedService>::NAME,
    <ClusterServer<AdminService> as NamedService>::NAME,
    <NodesServer<AdminService> as NamedService>::NAME,
    <ConsumersServer<AdminService> as NamedService>::NAME,
    <QuotasServer<AdminService> as NamedService>::NAME,
];

/// Answers the calls of these services, for one request.
struct AdminService {
    service: Service,
}

/// Adds these services to the others at a port.
#[cfg_attr(madsim, allow(clippy::let_and_return))]
pub fn routes(entrance: &Entrance, port: Port, others: Routes) -> Routes {
    macro_rules! guarded {
        ($server:ident) => {
            entrance.before(port, &Grpc(port), |service| {
                $server::new(AdminService { service }).max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
            })
        };
    }
    let routes = others
        .add_service(guarded!(TopicsServer))
        .add_service(guarded!(ClusterServer))
        .add_service(guarded!(NodesServer))
        .add_service(guarded!(ConsumersServer))
        .add_service(guarded!(QuotasServer))
        .add_service(guarded!(MirrorsServer))
        .add_service(guarded!(ArchivesServer))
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

#[cfg(test)]
mod tests;
