//! Detects a connection's protocol from its first byte.
//!
//! A Kafka request begins with its length, which is below 16 MiB, so the first byte is zero. HTTP begins with a letter,
//! and TLS with the handshake record type. Inside TLS the first byte is checked again, because Kafka clients do not use
//! ALPN.

use super::capacity::Acceptor;
use super::http_connection::HttpConnection;
use super::refusal;
use super::stream::Stream;
use super::trials::{Connection, Connections};
use super::unreadable::Unreadable;
use balsa_budget::Port;
use balsa_kafka::Kafka;
use balsa_net::isolation::Socket;
use balsa_net::relay;
use balsa_net::tls::{why_broken, Plain};
use balsa_server::rpc::Entrance;
use balsa_server::tls::{Tls, TlsMode};
use std::future::Future;
use std::io;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Connections queued for the HTTP server.
const ACCEPTED_QUEUED_MAX: usize = 64;
/// The most significant byte of a Kafka request's length.
const KAFKA: u8 = 0;
/// The record type of a TLS handshake (RFC 8446, 5.1).
const TLS: u8 = 22;

/// Dispatches each new connection to its protocol. Clones share their state.
#[derive(Clone)]
pub(super) struct Dispatcher {
    pub port: Port,
    pub connections: Connections,
    pub tls: Tls,
    /// Receives plaintext HTTP connections when TLS is required, to send them an error.
    pub refused: mpsc::Sender<Accepted>,
    pub kafka: Kafka,
    pub entrance: Entrance,
    pub unreadable: Arc<Unreadable>,
}

type Accepted = io::Result<Connection<Stream>>;
type ForHttp = io::Result<HttpConnection>;

impl Dispatcher {
    /// Returns a stream of the HTTP connections, and the future that accepts all connections and serves Kafka's.
    /// That future never completes. Dropping it closes the port.
    pub(crate) fn dispatch_all(self, mut acceptor: Acceptor) -> (ReceiverStream<ForHttp>, impl Future<Output = ()>) {
        let (http, http_end) = mpsc::channel(ACCEPTED_QUEUED_MAX);
        let accepting = async move {
            loop {
                let (stream, arrival) = acceptor.next().await;
                // Read the mode once, so that a plaintext connection is either refused now or closed when TLS
                // is enforced.
                let mode = if self.port == Port::Nodes { self.tls.nodes() } else { self.tls.clients() };
                let may_end = self.port == Port::Nodes && mode == TlsMode::Also;
                let socket = Socket::new(stream, self.port == Port::Nodes);
                let plain = Plain::new(socket, may_end.then(|| self.tls.enforcement()));
                let connection = self.connections.admit(Stream::Left(plain), arrival);
                drop(tokio::spawn(self.clone().receive(connection, mode, http.clone())));
            }
        };
        (ReceiverStream::new(http_end), accepting)
    }

    /// An error closes only this connection.
    async fn receive(self, connection: Connection<Stream>, mode: TlsMode, http: mpsc::Sender<ForHttp>) {
        let arrival = connection.arrival();
        if let Err(error) = self.dispatch(connection, mode, http).await {
            self.unreadable.tell(arrival.host(), &error);
        }
    }

    async fn dispatch(
        &self,
        mut connection: Connection<Stream>,
        mode: TlsMode,
        http: mpsc::Sender<ForHttp>,
    ) -> io::Result<()> {
        let mut first = connection.first_byte().await?;
        if first == Some(TLS) {
            connection = self.secured(connection, mode).await?;
            first = connection.first_byte().await?;
        } else if first.is_some() && mode == TlsMode::Only {
            connection.keep_on_trial();
            match first {
                Some(KAFKA) => refusal::of_kafka(connection).await?,
                _ => drop(self.refused.send(Ok(connection)).await),
            }
            return Err(io::Error::new(io::ErrorKind::InvalidData, refusal::without_tls(self.port)));
        } else if first.is_some() && self.port == Port::Clients {
            connection.note_as(self.tls.note_plain_client(connection.arrival().host()));
        }
        connection.await_login(&self.connections);
        match first {
            Some(KAFKA) => {
                connection.accept();
                let arrival = connection.arrival();
                self.kafka.serve(connection, arrival).await
            }
            Some(relay::FIRST_BYTE) if self.port == Port::Nodes => {
                let mut preamble = relay::Preamble::default();
                connection.read_exact(&mut preamble).await?;
                connection.accept();
                super::relay::serve(&self.entrance, relay::named_by(preamble), connection).await;
                Ok(())
            }
            Some(_) => {
                let connection = HttpConnection::new(connection, self.unreadable.clone());
                let _ = http.send(Ok(connection)).await; // fails if the server has stopped
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn secured(&self, connection: Connection<Stream>, mode: TlsMode) -> Accepted {
        let refused = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let Some(certificates) = self.tls.current().filter(|_| mode != TlsMode::Off) else {
            let setting = if self.port == Port::Nodes { "tls_nodes" } else { "tls" };
            return Err(refused(format!("the client uses TLS, but {setting} is off in this node's configuration")));
        };
        let secured = connection.secured(&self.connections, &certificates, self.port).await;
        secured.map_err(|error| refused(format!("TLS handshake failed: {}", why_broken(&error))))
    }
}
