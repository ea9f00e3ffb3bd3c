//! Time and size limits for new client connections.
//!
//! An HTTP/2 client identifies itself in its first bytes, and keep-alive pings then monitor it. Any other connection is
//! silent or carries an HTTP/1 request, which is short unless it is an API call or a stream. Such a connection is *on
//! trial*: its lifetime and total bytes are limited. For every protocol, the limits of `unauthenticated` also apply until
//! the client authenticates, and a budget can close the connection through its account.

use super::frames::PREFACE;
use super::stream::{poll_first_byte, Stream};
use super::unauthenticated::Unauthenticated;
use balsa_budget::{Awaited, OpenConnections, Port, Registration};
use balsa_common::limits::{HTTP1_CONNECTION_MS_MAX, HTTP1_REQUEST_BYTES_MAX, STRANGER_MS_MAX};
use balsa_common::metrics::Metrics;
use balsa_server::arrival::Arrival;
use balsa_server::tls::{Certificates, PlainClient};
use futures::future::BoxFuture;
use futures::FutureExt;
use std::future::{poll_fn, Future};
use std::io::{self, IoSlice};
use std::pin::{pin, Pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;
use tonic::transport::server::Connected;

/// All connections of a node's clients. Cheap to clone.
#[derive(Clone)]
pub(super) struct Connections {
    metrics: Arc<Metrics>,
    lifetime: Duration,
    open: OpenConnections,
    pub unauthenticated: Unauthenticated,
}

/// One of them.
pub(super) struct Connection<S> {
    stream: S,
    stay: Stay,
}

/// How long it is kept.
struct Stay {
    /// `None` once it speaks HTTP/2, or stays for another reason.
    trial: Option<Trial>,
    /// Completes when it has been without a name for too long. `None` once it has one.
    stranger: Option<BoxFuture<'static, ()>>,
    arrival: Arrival,
    /// What names a client without TLS in a status.
    plain_client: Option<PlainClient>,
    _listed: Registration,
    metrics: Arc<Metrics>,
}

struct Trial {
    /// How much has come.
    bytes: usize,
    /// Whether all of it belongs to the preface.
    is_preface: bool,
    /// Completes when its time is over.
    ends: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_over: bool,
}

impl Connections {
    pub fn new(metrics: Arc<Metrics>, open: OpenConnections) -> Connections {
        let lifetime = Duration::from_millis(HTTP1_CONNECTION_MS_MAX);
        Connections { metrics, lifetime, open, unauthenticated: Unauthenticated::default() }
    }

    /// Takes in a new connection.
    pub fn admit<S>(&self, stream: S, arrival: Arrival) -> Connection<S> {
        self.metrics.connections.rise();
        let trial = Trial { bytes: 0, is_preface: true, ends: Box::pin(sleep(self.lifetime)), is_over: false };
        let port = if arrival.is_from_node() { Port::Nodes } else { Port::Clients };
        let (_listed, metrics) = (self.open.register(arrival.account().clone(), port), self.metrics.clone());
        Connection {
            stream,
            stay: Stay { trial: Some(trial), stranger: None, arrival, plain_client: None, _listed, metrics },
        }
    }
}

impl Stay {
    /// Fails once it has been without a name for too long, and ever after.
    fn poll_name(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.stranger.take_if(|_| self.arrival.is_named());
        if self.stranger.as_mut().is_some_and(|stranger| stranger.poll_unpin(context).is_ready()) {
            self.stranger = Some(Box::pin(std::future::ready(())));
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the client did not authenticate in time"));
        }
        Ok(())
    }

    /// Fails once the trial is over without success.
    fn poll_trial(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.arrival.account().poll_closed(context).is_ready() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "other clients need what this one holds"));
        }
        self.poll_name(context)?;
        if self.arrival.stays() {
            self.trial = None;
        }
        let Some(trial) = &mut self.trial else { return Ok(()) };
        if trial.bytes > HTTP1_REQUEST_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the request is too long"));
        }
        trial.is_over = trial.is_over || trial.ends.as_mut().poll(context).is_ready();
        match trial.is_over {
            true => Err(io::Error::new(io::ErrorKind::TimedOut, "the connection timed out")),
            false => Ok(()),
        }
    }

    /// Looks at what came.
    fn judge(&mut self, came: &[u8]) {
        self.arrival.account().count_received(came.len());
        let Some(trial) = &mut self.trial else { return };
        let expected = &PREFACE[trial.bytes.min(PREFACE.len())..];
        trial.is_preface &= came.iter().zip(expected).all(|(came, expected)| came == expected);
        trial.bytes += came.len();
        if trial.is_preface && trial.bytes >= PREFACE.len() {
            self.trial = None;
        }
    }
}

impl Connection<Stream> {
    /// The first byte that the client sends, which stays to be read. `None` if it closes the connection instead.
    pub async fn first_byte(&mut self) -> io::Result<Option<u8>> {
        poll_fn(|context| {
            self.stay.poll_trial(context)?;
            poll_first_byte(&mut self.stream, context)
        })
        .await
    }

    /// Upgrades the connection to TLS. Its limits still apply.
    ///
    /// A step of a handshake takes milliseconds of CPU. So only a few are runnable at a time, or Raft's heartbeats would
    /// wait behind all of them.
    pub async fn secured(
        self,
        all: &Connections,
        certificates: &Certificates,
        port: Port,
    ) -> io::Result<Connection<Stream>> {
        let Connection { stream, mut stay } = self;
        let Stream::Left(plain) = stream else { return Err(io::ErrorKind::InvalidData.into()) };
        let mut handshake = pin!(certificates.accept(port, plain.socket));
        let account = stay.arrival.account().clone();
        let _place = all.open.handshakes(port).take(&account, 1).await.map_err(io::Error::other)?;
        let steps = async {
            loop {
                let turn = all.open.handshake_steps(port).take(&account, 1).await;
                tokio::task::yield_now().await;
                let step = poll_fn(|context| {
                    stay.poll_trial(context)?;
                    handshake.as_mut().poll(context)
                });
                if let Poll::Ready(done) = futures::poll!(step) {
                    return done;
                }
                drop(turn);
                let _wait = account.await_client(Awaited::Request);
                futures::pending!();
            }
        };
        let (tls, proof) = tokio::time::timeout(Duration::from_millis(STRANGER_MS_MAX), steps).await??;
        stay.arrival = stay.arrival.with_proof(proof);
        Ok(Connection { stream: Stream::Right(Box::new(tls)), stay })
    }

    /// It stays on trial whatever it speaks: it is refused.
    pub(crate) fn keep_on_trial(&mut self) {
        if let Some(trial) = &mut self.stay.trial {
            (trial.is_preface, trial.ends) = (false, Box::pin(sleep(Duration::from_millis(STRANGER_MS_MAX))));
        }
    }

    /// Starts the time for its login. Some clients connect long before their first request.
    pub fn await_login(&mut self, all: &Connections) {
        self.stay.stranger = Some(all.unauthenticated.time_is_up());
    }

    /// A status names its host for as long as it lasts.
    pub(crate) fn note_as(&mut self, client: Option<PlainClient>) {
        self.stay.plain_client = client;
    }

    /// It speaks a protocol that bounds its connections by itself.
    pub fn accept(&mut self) {
        self.stay.trial = None;
    }

    pub fn arrival(&self) -> Arrival {
        self.stay.arrival.clone()
    }
}

impl Drop for Stay {
    fn drop(&mut self) {
        self.metrics.connections.fall();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stay.poll_trial(context)?;
        let before = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.stay.judge(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stay.poll_trial(context)?;
        let written = std::task::ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.stay.arrival.account().count_sent(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stay.poll_trial(context)?;
        let written = std::task::ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts))?;
        self.stay.arrival.account().count_sent(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stay.poll_trial(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S> Connected for Connection<S> {
    type ConnectInfo = Arrival;

    fn connect_info(&self) -> Arrival {
        self.stay.arrival.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_server::arrival::Proof;
    use tokio::io::{duplex, AsyncReadExt, AsyncWriteExt, DuplexStream};

    /// Bytes on their way to either end.
    const PIPE_BYTES: usize = 2 * HTTP1_REQUEST_BYTES_MAX;
    /// Longer than a test lasts.
    const LONG: Duration = Duration::from_secs(600);
    const SHORT: Duration = Duration::from_millis(20);

    fn connections(lifetime: Duration) -> Connections {
        Connections { lifetime, ..Connections::new(Arc::default(), OpenConnections::default()) }
    }

    /// A connection, and the client's end of it.
    fn connect(all: &Connections) -> (Connection<DuplexStream>, DuplexStream) {
        let (client, server) = duplex(PIPE_BYTES);
        (all.admit(server, Arrival::new(String::new(), Port::Clients, Proof::Plain)), client)
    }

    async fn connect_by_tcp(all: &Connections) -> (Connection<Stream>, balsa_net::dial::Stream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = balsa_net::dial::stream(&listener.local_addr().unwrap().to_string(), LONG, None).await.unwrap();
        let socket = balsa_net::isolation::Socket::new(listener.accept().await.unwrap().0, false);
        let plain = balsa_net::tls::Plain::new(socket, None);
        (all.admit(Stream::Left(plain), Arrival::new(String::new(), Port::Clients, Proof::Plain)), client)
    }

    fn is_on_trial<S>(connection: &Connection<S>) -> bool {
        connection.stay.trial.is_some()
    }

    #[tokio::test]
    async fn the_whole_preface_ends_a_trial_and_nothing_else_does() {
        let all = connections(LONG);
        let ((mut http1, mut client1), (mut http2, mut client2)) = (connect(&all), connect(&all));
        assert_eq!(all.metrics.connections.get(), 2);
        let mut buffer = [0; 64];
        client1.write_all(b"PRI * HTTP/1.1\r\nthis goes on for long").await.unwrap();
        assert_eq!(http1.read(&mut buffer).await.unwrap(), 37);
        client2.write_all(&PREFACE[..7]).await.unwrap();
        assert_eq!(http2.read(&mut buffer).await.unwrap(), 7);
        assert!(is_on_trial(&http2));
        client2.write_all(&[&PREFACE[7..], b"more"].concat()).await.unwrap();
        assert_eq!(http2.read(&mut buffer).await.unwrap(), 21);
        assert!(is_on_trial(&http1) && !is_on_trial(&http2));
        drop((http1, http2));
        assert_eq!((all.metrics.connections.get(), all.open.count()), (0, 0));
    }

    #[tokio::test]
    async fn who_is_silent_or_slow_or_takes_no_answer_is_closed() {
        let all = connections(SHORT);
        let ((mut silent, _client1), (mut slow, mut client2)) = (connect(&all), connect(&all));
        let (mut deaf, _client3) = connect(&all);
        client2.write_all(b"GET / HT").await.unwrap();
        let mut read = Vec::new();
        let (silent, slow) = (silent.read_u8().await, slow.read_to_end(&mut read).await);
        let deaf = deaf.write_all(&vec![0; PIPE_BYTES + 1]).await;
        for error in [silent.err(), slow.err(), deaf.err()] {
            assert_eq!(error.map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
        }
    }

    #[tokio::test]
    async fn a_request_without_end_is_cut_off() {
        let all = connections(LONG);
        let (mut connection, mut client) = connect(&all);
        client.write_all(&vec![b'a'; HTTP1_REQUEST_BYTES_MAX + 1]).await.unwrap();
        let error = connection.read_to_end(&mut Vec::new()).await.expect_err("too long");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn a_connection_that_has_brought_a_request_of_an_api_is_bounded_no_more() {
        let all = connections(LONG);
        let (mut connection, mut client) = connect(&all);
        connection.stay.arrival.stay();
        client.write_all(&vec![b'a'; HTTP1_REQUEST_BYTES_MAX + 1]).await.unwrap();
        drop(client);
        assert_eq!(connection.read_to_end(&mut Vec::new()).await.unwrap(), HTTP1_REQUEST_BYTES_MAX + 1);
        assert!(!is_on_trial(&connection));
    }

    #[tokio::test]
    async fn a_request_may_be_as_long_as_the_bound_and_a_connection_that_gave_way_stays_closed() {
        let all = connections(LONG);
        let (mut connection, mut client) = connect(&all);
        client.write_all(&vec![b'a'; HTTP1_REQUEST_BYTES_MAX]).await.unwrap();
        connection.read_exact(&mut vec![0; HTTP1_REQUEST_BYTES_MAX]).await.unwrap();
        connection.write_all(b"answer").await.unwrap();
        connection.stay.arrival.account().close();
        assert!(
            connection.write(b"x").await.is_err() && connection.write_vectored(&[IoSlice::new(b"x")]).await.is_err()
        );
    }

    #[tokio::test]
    async fn a_stranger_whose_time_is_up_is_closed_whatever_it_speaks_unless_it_has_named_a_user() {
        for is_named in [false, true] {
            let (mut connection, mut client) = connect(&connections(LONG));
            client.write_all(&[PREFACE, b"more"].concat()).await.unwrap();
            connection.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
            connection.stay.stranger = Some(Box::pin(async {}));
            if is_named {
                connection.stay.arrival.mark_as_named();
            }
            assert_eq!([connection.read_u8().await.is_ok(), connection.write_u8(0).await.is_ok()], [is_named; 2]);
        }
    }

    #[tokio::test]
    async fn a_connection_that_is_refused_stays_on_trial_though_it_speaks_http_2() {
        let all = connections(LONG);
        let (mut connection, mut client) = connect_by_tcp(&all).await;
        connection.keep_on_trial();
        client.write_all(PREFACE).await.unwrap();
        connection.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        assert!(is_on_trial(&connection));
    }

    #[tokio::test]
    async fn the_trial_bounds_the_wait_for_the_first_byte_and_for_the_handshake() {
        use balsa_server::tls::stub::{CertificateFile, LASTING};
        use balsa_server::tls::TlsMode::Only;
        let tls = CertificateFile::new(LASTING).tls(Only, Only, &balsa_common::telemetry::silent_logger());
        let (mut silent, _client) = connect_by_tcp(&connections(SHORT)).await;
        assert_eq!(silent.first_byte().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let secured = silent.secured(&connections(SHORT), &tls.current().unwrap(), Port::Clients).await;
        assert_eq!(secured.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn a_handshake_waits_for_the_budget_of_steps() {
        use balsa_server::tls::stub::{CertificateFile, LASTING};
        use balsa_server::tls::TlsMode::Only;
        let tls = CertificateFile::new(LASTING).tls(Only, Only, &balsa_common::telemetry::silent_logger());
        let (all, certificates) = (connections(LONG), tls.current().unwrap());
        let (connection, _client) = connect_by_tcp(&all).await;
        connection.stay.arrival.account().close(); // its first step fails
        let taken = balsa_server::stub::serving::exhaust(all.open.handshake_steps(Port::Clients));
        let mut secured = pin!(connection.secured(&all, &certificates, Port::Clients));
        assert!((0..10).all(|_| secured.as_mut().now_or_never().is_none()));
        drop(taken);
        assert_eq!(secured.await.err().map(|error| error.kind()), Some(io::ErrorKind::ConnectionAborted));
    }

    #[tokio::test]
    async fn the_preface_alone_ends_a_trial_and_a_name_does_not() {
        let all = connections(LONG);
        let ((mut http2, mut client2), (mut named, mut client1)) = (connect(&all), connect(&all));
        client2.write_all(PREFACE).await.unwrap();
        http2.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        assert!(!is_on_trial(&http2));
        named.stay.arrival.mark_as_named();
        named.write_u8(0).await.unwrap();
        client1.write_all(&vec![b'a'; HTTP1_REQUEST_BYTES_MAX + 1]).await.unwrap();
        drop(client1);
        assert_eq!(named.read_to_end(&mut Vec::new()).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
