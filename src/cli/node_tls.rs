//! TLS for the commands that read or write a node's configuration.

use balsa_client::{Client, ClientOptions};
use balsa_common::wire::NodeTls;
use balsa_server::tls::{NameRule, TlsMode, TlsOptions};
use balsa_terminal::exit::Failure;
use balsa_terminal::tls;
use std::net::IpAddr;

/// A client of a node with this configuration, as another node would be.
pub(super) fn client_of(
    node: Option<&TlsOptions>,
    servers: Vec<String>,
    options: ClientOptions,
) -> Result<Client, Failure> {
    let Some(node) = node.filter(|node| node.clients != TlsMode::Off) else {
        return Ok(Client::connect(servers, options)?);
    };
    let tls = tls::from_files(node.ca.as_ref().unwrap_or(&node.certificate), Some((&node.certificate, &node.key)))?;
    Ok(Client::connect_by_tls(servers, options, &tls)?)
}

/// The settings with which a new node at `ip` fits the others; `None` if they speak no TLS. Its files have the names that
/// `balsa certificate` gives them.
pub(super) async fn like_others(client: &Client, ip: IpAddr) -> Result<Option<TlsOptions>, Failure> {
    let told: Vec<NodeTls> = client.tls_of_nodes().await?.into_iter().filter_map(|(_, told)| told).collect();
    let Some(authorities) = told.iter().find_map(|node| node.authorities.as_ref()) else { return Ok(None) };
    let mode = |of: fn(&NodeTls) -> u32| {
        [TlsMode::Off, TlsMode::Only].into_iter().find(|mode| told.iter().all(|node| of(node) == *mode as u32))
    };
    let clients_ca = if authorities.of_clients == authorities.of_nodes { "ca.pem" } else { "clients-ca.pem" };
    let clients_names: Result<Vec<NameRule>, String> =
        authorities.clients_names.iter().map(|rule| rule.parse()).collect();
    let name = ip.to_string().replace(':', "-");
    Ok(Some(TlsOptions {
        clients: mode(|node| node.clients).unwrap_or(TlsMode::Also),
        nodes: mode(|node| node.nodes).unwrap_or(TlsMode::Also),
        certificate: format!("{name}.pem").into(),
        key: format!("{name}.key").into(),
        ca: Some("ca.pem".into()),
        clients_ca: (!authorities.of_clients.is_empty()).then(|| clients_ca.into()),
        is_clients_certificate_optional: authorities.is_clients_certificate_optional,
        clients_names: clients_names.map_err(Failure::failed)?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::TempDir;

    #[tokio::test]
    async fn a_node_is_asked_by_tls_with_its_own_files_unless_its_clients_come_without() {
        let (dir, unasked) = (TempDir::new("client-of"), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let refusal = |clients, ca: Option<&str>| {
            let (certificate, key, ca) = (dir.0.join("own.pem"), dir.0.join("own.key"), ca.map(|ca| dir.0.join(ca)));
            let node = TlsOptions { clients, nodes: TlsMode::Only, certificate, key, ca, ..TlsOptions::default() };
            let servers = vec![unasked.local_addr().unwrap().to_string()];
            dir.refusal(client_of(Some(&node), servers, ClientOptions::default()))
        };
        assert_eq!(refusal(TlsMode::Off, None), "none");
        assert!(refusal(TlsMode::Also, Some("ca.pem")).starts_with("2: cannot read DIR/ca.pem"));
        assert!(refusal(TlsMode::Only, None).starts_with("2: cannot read DIR/own.pem"));
    }
}
