//! Opens all outgoing connections: to peers, object stores, identity providers and mirror sources, and for the Rust client.
//! Each has a TCP keep-alive, because a firewall may forget a connection without a word.
//!
//! The simulation has its own channels, which carry values instead of bytes and connect automatically.

#[cfg(not(madsim))]
pub use real::{dial, tcp_connector, Dialer, Stream, TcpConnector};
#[cfg(madsim)]
pub use tokio::net::TcpStream as Stream;

use crate::tls::Connector;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tonic::transport::{Channel, Endpoint, Error};

/// Channels by address. They close when the last clone is dropped.
#[derive(Clone, Default)]
pub struct Channels(Arc<Mutex<BTreeMap<Arc<str>, Channel>>>);

impl Channels {
    /// # Errors
    /// If there is none to this address yet, and `make` fails.
    pub fn to<E>(&self, address: &Arc<str>, make: impl FnOnce() -> Result<Channel, E>) -> Result<Channel, E> {
        let mut channels = self.0.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        Ok(channels.entry(address.clone()).or_insert(make()?).clone())
    }
}

impl fmt::Debug for Channels {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Channels")
    }
}

/// Connects a channel.
///
/// # Errors
/// If nobody takes the connection in time.
pub fn connect<'a>(endpoint: &'a Endpoint, tls: Option<&'a Connector>) -> BoxFuture<'a, Result<Channel, Error>> {
    Box::pin(async move {
        #[cfg(not(madsim))]
        return endpoint.connect_with_connector(Dialer::of(endpoint, tls)).await;
        #[cfg(madsim)]
        match tls {
            Some(tls) => match *tls {},
            None => endpoint.connect().await,
        }
    })
}

/// A channel that connects on first use, and reconnects after a failure.
#[must_use]
pub fn channel(endpoint: &Endpoint, tls: Option<&Connector>) -> Channel {
    #[cfg(not(madsim))]
    return endpoint.connect_with_connector_lazy(Dialer::of(endpoint, tls));
    #[cfg(madsim)]
    match tls {
        Some(tls) => match *tls {},
        None => endpoint.connect_lazy(),
    }
}

/// A connection to `host:port` for a protocol that is no gRPC. It breaks if the other host acknowledges nothing for three
/// times `limit`.
///
/// # Errors
/// If nobody takes it in time.
pub async fn stream(address: &str, limit: Duration, tls: Option<&Connector>) -> io::Result<Stream> {
    #[cfg(not(madsim))]
    let connecting = async {
        let server = format!("http://{address}").parse().map_err(|_| io::ErrorKind::InvalidInput)?;
        real::dial_with(real::connector(3 * limit), server, Some(limit), tls, None).await.map_err(io::Error::other)
    };
    #[cfg(madsim)]
    let connecting = match tls {
        Some(tls) => match *tls {},
        None => Stream::connect(address),
    };
    tokio::time::timeout(limit, connecting).await?
}

#[cfg(not(madsim))]
mod real {
    use crate::isolation::Socket;
    use crate::relay;
    use crate::resolver::Resolver;
    use crate::tls::{Connector, Plain};
    use futures::future::BoxFuture;
    use hyper_util::client::legacy::connect::HttpConnector;
    use hyper_util::rt::TokioIo;
    use std::io::ErrorKind;
    use std::task::{Context, Poll};
    use std::time::Duration;
    use tokio::io::AsyncWriteExt;
    use tokio_rustls::client::TlsStream;
    use tokio_util::either::Either;
    use tonic::codegen::http::Uri;
    use tonic::codegen::{Service, StdError};
    use tonic::transport::Endpoint;

    /// A connection, without TLS or with it.
    pub type Stream = Either<Plain, Box<TlsStream<Socket>>>;

    pub type TcpConnector = HttpConnector<Resolver>;

    /// A connection breaks if the other host acknowledges nothing for this long.
    const SILENCE_MAX: Duration = Duration::from_secs(30);
    /// What gRPC calls itself to TLS.
    const GRPC: &[u8] = b"h2";

    /// Opens a connection, by TLS if it is told how, for the `protocol` of this name. All others here, and every one that
    /// Balsa opens, come to this.
    ///
    /// # Errors
    /// If the name is unknown, nobody takes the connection within `limit`, or no TLS comes about.
    pub async fn dial(
        server: Uri,
        limit: Option<Duration>,
        tls: Option<&Connector>,
        protocol: Option<&[u8]>,
    ) -> Result<Stream, StdError> {
        dial_with(tcp_connector(), server, limit, tls, protocol).await
    }

    /// `limit` is divided among the addresses that the name has.
    pub(super) fn dial_with<'a>(
        tcp: TcpConnector,
        server: Uri,
        limit: Option<Duration>,
        tls: Option<&'a Connector>,
        protocol: Option<&'a [u8]>,
    ) -> BoxFuture<'a, Result<Stream, StdError>> {
        Box::pin(async move {
            let relayed_to = server.authority().and_then(|authority| relay::target(authority.as_str()));
            let mut stream = dial_host(tcp, server, limit, tls, protocol).await?;
            if let Some(node) = relayed_to {
                stream.write_all(&relay::preamble(node)).await?;
            }
            Ok(stream)
        })
    }

    async fn dial_host(
        mut tcp: TcpConnector,
        server: Uri,
        limit: Option<Duration>,
        tls: Option<&Connector>,
        protocol: Option<&[u8]>,
    ) -> Result<Stream, StdError> {
        tcp.enforce_http(true); // only `tls` encrypts here, so an https URL must not pass
        tcp.set_connect_timeout(limit);
        let stream = open(&mut tcp, server.clone()).await?;
        let Some(tls) = tls else { return Ok(Either::Left(Plain::new(stream, None))) };
        let secured = tls.connect(server.host().unwrap_or_default(), stream, protocol);
        let secured = match limit {
            Some(limit) => tokio::time::timeout(limit, secured).await.unwrap_or_else(|late| Err(late.into())),
            None => secured.await,
        };
        match (secured, tls.optional_until()) {
            (Ok(stream), _) => Ok(Either::Right(Box::new(stream))),
            (Err(error), until @ Some(_)) if error.kind() == ErrorKind::Unsupported => {
                Ok(Either::Left(Plain::new(open(&mut tcp, server).await?, until)))
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Its sockets send small writes at once.
    #[must_use]
    pub fn tcp_connector() -> TcpConnector {
        connector(SILENCE_MAX)
    }

    pub(super) fn connector(silence_max: Duration) -> TcpConnector {
        let (mut tcp, interval) =
            (HttpConnector::new_with_resolver(Resolver), Duration::from_secs(1).max(silence_max / 3));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(interval));
        tcp.set_keepalive_interval(Some(interval));
        tcp.set_keepalive_retries(Some(2));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(silence_max));
        tcp
    }

    async fn open(tcp: &mut TcpConnector, server: Uri) -> Result<Socket, StdError> {
        Ok(Socket::new(tcp.call(server).await?.into_inner(), true))
    }

    /// The same for channels.
    #[derive(Clone)]
    pub struct Dialer {
        limit: Option<Duration>,
        tls: Option<Connector>,
    }

    impl Dialer {
        /// One that waits as long as the endpoint says.
        #[must_use]
        pub fn of(endpoint: &Endpoint, tls: Option<&Connector>) -> Dialer {
            Dialer { limit: endpoint.get_connect_timeout(), tls: tls.cloned() }
        }

        /// Connects for gRPC.
        ///
        /// # Errors
        /// As [`dial`].
        pub async fn dial(self, server: Uri) -> Result<Stream, StdError> {
            dial(server, self.limit, self.tls.as_ref(), Some(GRPC)).await
        }
    }

    impl Service<Uri> for Dialer {
        type Response = TokioIo<Stream>;
        type Error = StdError;
        type Future = BoxFuture<'static, Result<TokioIo<Stream>, StdError>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, server: Uri) -> Self::Future {
            let dialing = self.clone().dial(server);
            Box::pin(async move { Ok(TokioIo::new(dialing.await?)) })
        }
    }
}
