//! Collects the clients of all nodes, for `balsa clients`.

use super::AdminService;
use balsa_common::ids::NodeId;
use balsa_common::wire::internal::clients_client::ClientsClient;
use balsa_common::wire::internal::{self, clients_server::Clients, ListClientsRequest, ListClientsResponse};
use balsa_server::hop::{is_passed_on, LISTING_BYTES_MAX};
use balsa_server::rpc::Reply;
use balsa_server::service::ClientUsage;
use futures::future::{join_all, try_join, FutureExt};
use std::time::Duration;
use tonic::{Request, Response};

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

impl Clients for AdminService {
    async fn list_clients(&self, request: Request<ListClientsRequest>) -> Reply<ListClientsResponse> {
        let nodes = self.service.keys().members().into_iter().map(|(node, _)| node.id);
        let nodes = Vec::from_iter(nodes.filter(|node| *node != self.service.node() && !is_passed_on(&request)));
        let others = nodes.iter().map(|node| async {
            let hop = self.service.hop(*node).for_read();
            let call = hop.call(ListClientsRequest {}, |channel, request| async move {
                ClientsClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX).list_clients(request).await
            });
            tokio::time::timeout(NODE_TIMEOUT, call).await.ok()?.ok()?.ok()
        });
        let (clients, others) = try_join(self.service.clients().list(), join_all(others).map(Ok)).await?;
        let clients = clients.into_iter().map(|client| to_wire(self.service.node(), client)).collect();
        let mut response = ListClientsResponse { clients, missing_nodes: Vec::new() };
        for (node, other) in nodes.iter().zip(others) {
            match other {
                Some(other) => response.clients.extend(other.into_inner().clients),
                None => response.missing_nodes.push(node.0),
            }
        }
        Ok(Response::new(response))
    }
}

fn to_wire(node: NodeId, client: ClientUsage) -> internal::ClientUsage {
    let held = client.held.into_iter().map(|(resource, amount)| internal::HeldResource {
        resource: resource.name.into(),
        amount,
        is_bytes: resource.is_bytes,
    });
    internal::ClientUsage {
        node: node.0,
        user: client.name.user.as_deref().unwrap_or_default().into(),
        client_id: client.name.client_id.to_string(),
        address: client.name.host.to_string(),
        protocol: client.protocol.into(),
        forwarded: client.forwarded,
        connections: client.connections,
        received_bytes_per_second: client.received_bytes_per_second,
        sent_bytes_per_second: client.sent_bytes_per_second,
        stalled_ms: client.stalled_ms,
        held: held.collect(),
    }
}
