//! Whom the two ports of a stub node serve, by protocol and by TLS.

use super::*;
use crate::common::dial::{self, Stream};
use crate::common::tls::Connector;
use crate::server::arrival::Port::{self, Clients, Nodes};
use crate::server::stub::serving::ServingNode;
use crate::server::stub::ME;
use crate::server::tls::stub::{CertificateFile, LASTING};
use crate::server::tls::TlsMode::{self, Also, Off, Only};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const HEALTH: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";
/// Kafka's ApiVersions, with the number 7.
const VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
/// What a node says before it passes on requests of Kafka.
const MARK: &[u8] = b"\0\0\0\x13balsa, for a client";

const PLAIN: bool = false;
const BY_TLS: bool = true;

struct Listening {
    node: ServingNode,
    tls: Tls,
    connector: Connector,
    clients: Listener,
    nodes: PeerServer,
}

async fn listening(clients: TlsMode, nodes: TlsMode) -> Listening {
    let (node, file, address) =
        (ServingNode::among(1).await, CertificateFile::new(LASTING), ([127, 0, 0, 1], 0).into());
    let (tls, (others, origins, names, kafka)) = (file.tls(clients, nodes, &node.log), Default::default());
    let options = ListenerOptions { address, tls: tls.clone(), others, origins, names, kafka };
    let clients = Listener::start(options, node.metrics.clone(), &node.log).await.unwrap();
    let nodes = clients.for_nodes(address).await.unwrap();
    clients.open(node.service.of_nobody()).await;
    Listening { node, tls, connector: file.connector(), clients, nodes }
}

impl Listening {
    async fn connect(&self, port: Port, by_tls: bool) -> Option<Stream> {
        let address = if port == Nodes { self.nodes.local_address() } else { self.clients.address() };
        dial::stream(&address.to_string(), Duration::from_secs(600), by_tls.then_some(&self.connector)).await.ok()
    }

    /// A connection on which a request of Kafka's was answered.
    async fn kafka(&self, port: Port, by_tls: bool) -> Option<Stream> {
        let mut stream = self.connect(port, by_tls).await?;
        stream.write_all(if port == Nodes { MARK } else { b"" }).await.ok()?;
        answers(&mut stream).await.then_some(stream)
    }

    /// All that comes back; nothing without a connection.
    async fn health(&self, port: Port, by_tls: bool) -> String {
        let (Some(mut stream), mut answer) = (self.connect(port, by_tls).await, Vec::new()) else {
            return String::new();
        };
        stream.write_all(HEALTH).await.unwrap();
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }
}

async fn answers(stream: &mut Stream) -> bool {
    let answer = async {
        stream.write_all(VERSIONS).await?;
        let mut answer = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut answer).await.map(|_| answer)
    };
    answer.await.is_ok_and(|answer| answer.starts_with(&[0, 0, 0, 7]))
}

#[tokio::test]
async fn each_port_goes_by_its_own_setting_and_http_is_for_clients() {
    for (clients, nodes) in [(Off, Off), (Off, Only), (Also, Off), (Only, Also)] {
        let it = listening(clients, nodes).await;
        it.tls.enforce(nodes == Only);
        for (port, mode) in [(Clients, clients), (Nodes, nodes)] {
            for (by_tls, is_taken) in [(PLAIN, mode != Only), (BY_TLS, mode != Off)] {
                let (kafka, http) = (it.kafka(port, by_tls).await, it.health(port, by_tls).await);
                let served = (kafka.is_some(), http.starts_with("HTTP/1.1 200"));
                assert_eq!(served, (is_taken, is_taken && port == Clients), "{port:?} {mode:?} {by_tls}");
            }
        }
    }
}

#[tokio::test]
async fn a_caller_without_tls_is_told_what_its_port_takes() {
    let it = listening(Only, Only).await;
    it.tls.enforce(true);
    for (port, words) in [(Clients, "takes clients by TLS"), (Nodes, "takes nodes by TLS")] {
        let answer = it.health(port, PLAIN).await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains(words), "{answer}");
    }
}

#[tokio::test]
async fn enforcing_tls_ends_the_plain_connections_of_nodes_and_no_others() {
    let (it, mut streams) = (listening(Also, Only).await, Vec::new());
    for (port, by_tls, stays) in [(Nodes, PLAIN, false), (Nodes, BY_TLS, true), (Clients, PLAIN, true)] {
        streams.push((it.kafka(port, by_tls).await.unwrap(), stays));
    }
    it.tls.enforce(true);
    for (mut stream, stays) in streams {
        assert_eq!(answers(&mut stream).await, stays);
    }
}

#[tokio::test]
async fn only_clients_are_counted_and_only_those_that_speak_without_tls_are_named() {
    let (it, mut streams) = (listening(Also, Also).await, Vec::new());
    let mut silent = it.connect(Clients, PLAIN).await.unwrap();
    silent.shutdown().await.unwrap();
    assert_eq!(silent.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    for (port, by_tls, counted, named) in
        [(Nodes, PLAIN, 0, &[][..]), (Clients, BY_TLS, 1, &[]), (Clients, PLAIN, 2, &["127.0.0.1"])]
    {
        streams.push(it.kafka(port, by_tls).await.unwrap());
        assert_eq!(it.node.metrics.connections.get(), counted);
        assert_eq!(it.tls.report(ME).plain_clients, named);
    }
}
