//! The configuration files that Balsa writes itself.

use super::TlsLines;
use balsa_server::tls::TlsOptions;
use serde::Serialize;
use std::net::SocketAddr;

/// A configuration file to be written, for a cluster that `balsa up` makes.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ConfigFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u32>,
    /// Relative to the file's folder.
    pub data_dir: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub join: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub create_topics: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure_beyond_loopback: bool,
    #[serde(flatten)]
    pub tls: Option<TlsLines>,
    pub listen: ListenSection,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeSection>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct ListenSection {
    /// For clients.
    pub client: String,
    /// For the other nodes.
    pub peer: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeSection {
    pub id: u32,
    /// Where clients reach it.
    pub client: String,
    /// Where the other nodes reach it.
    pub peer: String,
}

impl ConfigFile {
    /// Node `id` of `nodes` on the loopback address: node k listens for clients on `port` + (k-1)*10, for peers one
    /// above.
    #[must_use]
    pub fn on_loopback(id: u32, nodes: u32, port: u16) -> ConfigFile {
        let (client, peer) = loopback_addresses(id, port);
        let sections = (1..=nodes).map(|id| {
            let (client, peer) = loopback_addresses(id, port);
            NodeSection { id, client, peer }
        });
        let (listen, nodes) = (ListenSection { client, peer }, sections.collect());
        let data_dir = "data".to_string();
        ConfigFile { node_id: Some(id), data_dir, create_topics: true, listen, nodes, ..ConfigFile::default() }
    }

    /// A node that joins the cluster of these servers, and listens here. What concerns the whole cluster it is told there.
    #[must_use]
    pub fn joining(join: Vec<String>, client: SocketAddr, peer: SocketAddr) -> ConfigFile {
        ConfigFile {
            data_dir: "data".to_string(),
            join,
            insecure_beyond_loopback: !client.ip().is_loopback(),
            listen: ListenSection { client: client.to_string(), peer: peer.to_string() },
            ..ConfigFile::default()
        }
    }

    /// The same for a node that speaks TLS in this way.
    #[must_use]
    pub fn with_tls(self, tls: Option<TlsOptions>) -> ConfigFile {
        let insecure_beyond_loopback =
            self.insecure_beyond_loopback && !tls.as_ref().is_some_and(TlsOptions::is_all_only);
        ConfigFile { insecure_beyond_loopback, tls: tls.map(Into::into), ..self }
    }

    /// The file's text.
    ///
    /// # Errors
    /// Never for what [`ConfigFile::on_loopback`] makes.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(self)
    }
}

fn loopback_addresses(id: u32, port: u16) -> (String, String) {
    let client = u32::from(port) + (id - 1) * 10;
    (format!("127.0.0.1:{client}"), format!("127.0.0.1:{}", client + 1))
}
