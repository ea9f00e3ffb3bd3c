//! Which protocol a connection speaks: its first byte says so.
//!
//! A request of Kafka's begins with its length, which is below 16 MiB, so with a zero. HTTP begins with a letter, TLS with
//! the number of its handshake. Within TLS the first byte counts again: Kafka's clients name no protocol there.

use super::refusal;
use super::stream::Stream;
use super::trials::{Connection, Connections};
use super::unreadable::Unreadable;
use crate::common::tls::why_broken;
use crate::server::arrival::{Arrival, Port, Proof};
use crate::server::kafka::Kafka;
use crate::server::tls::{Tls, TlsMode};
use futures::StreamExt;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Connections that wait for the server of HTTP.
const ACCEPTED_QUEUED_MAX: usize = 64;
/// The highest of a request's length.
const KAFKAS: u8 = 0;
/// A record of TLS that belongs to a handshake (RFC 8446, 5.1).
const TLS: u8 = 22;

/// What every new connection meets. Clones share it.
#[derive(Clone)]
pub(super) struct Entry {
    pub port: Port,
    pub connections: Connections,
    /// `None`: TLS is off.
    pub tls: Option<Tls>,
    /// Whoever speaks HTTP, and must not without TLS.
    pub refused: mpsc::Sender<Accepted>,
    pub kafka: Kafka,
    pub unreadable: Arc<Unreadable>,
}

pub(super) type Accepted = io::Result<Connection<Stream>>;

impl Entry {
    /// Has the connections of Kafka's clients served, and passes on those of HTTP.
    pub fn sort(
        self,
        mut incoming: impl futures::Stream<Item = io::Result<TcpStream>> + Send + Unpin + 'static,
    ) -> ReceiverStream<Accepted> {
        let (http, http_end) = mpsc::channel(ACCEPTED_QUEUED_MAX);
        tokio::spawn(async move {
            while let Some(accepted) = tokio::select! {
                biased;
                () = http.closed() => None,
                accepted = incoming.next() => accepted,
            } {
                match accepted {
                    Err(error) => drop(http.send(Err(error)).await),
                    Ok(stream) => {
                        let host = stream.peer_addr().map(|address| address.ip().to_string()).unwrap_or_default();
                        let arrival = Arrival::new(host, self.port, Proof::Plain);
                        let connection = self.connections.admit(Stream::Plain(stream), arrival);
                        drop(tokio::spawn(self.clone().receive(connection, http.clone())));
                    }
                }
            }
        });
        ReceiverStream::new(http_end)
    }

    /// Whatever is wrong with a connection, it ends this one alone.
    async fn receive(self, connection: Connection<Stream>, http: mpsc::Sender<Accepted>) {
        let arrival = connection.arrival();
        if let Err(error) = self.pass(connection, http).await {
            self.unreadable.tell(arrival.host(), &error);
        }
    }

    async fn pass(&self, mut connection: Connection<Stream>, http: mpsc::Sender<Accepted>) -> io::Result<()> {
        let mut first = connection.first_byte().await?;
        if first == Some(TLS) {
            connection = self.secured(connection).await?;
            first = connection.first_byte().await?;
        } else if first.is_some() && self.tls.as_ref().is_some_and(|tls| tls.mode() == TlsMode::Only) {
            match first {
                Some(KAFKAS) => refusal::of_kafka(connection).await?,
                _ => drop(self.refused.send(Ok(connection)).await),
            }
            return Err(io::Error::new(io::ErrorKind::InvalidData, refusal::WITHOUT_TLS));
        }
        match first {
            Some(KAFKAS) => {
                connection.accept();
                let arrival = connection.arrival();
                self.kafka.serve(connection, arrival).await
            }
            Some(_) => {
                let _ = http.send(Ok(connection)).await; // fails where the server has stopped
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn secured(&self, connection: Connection<Stream>) -> Accepted {
        let refused = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let Some(tls) = &self.tls else {
            return Err(refused(
                "it speaks TLS, and this node has none: its configuration says nothing of tls".to_owned(),
            ));
        };
        let secured = connection.secured(&tls.current().acceptor).await;
        secured.map_err(|error| refused(format!("no TLS comes about: {}", why_broken(&error))))
    }
}
