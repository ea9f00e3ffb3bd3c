//! Treats a connection as established only after the server has sent its first bytes.
//!
//! An HTTP/2 server sends its settings as soon as it receives the preface (RFC 9113, 3.4). A node does so even while it
//! is starting, busy, or without a majority. A server that accepts and stays silent is another program or a hung
//! process. The client sends it no request, so the operation did not happen.

use super::error::innermost_of;
use balsa_net::dial::{Dialer, Stream};
use balsa_net::tls::{why_broken, Connector};
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};
use tonic::transport::{Channel, Endpoint};

/// How long a server may be silent. A brief stall must not count as a hang.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Connects, and waits for the server's first word.
///
/// # Errors
/// Why there is no connection, in words. Nothing was asked.
pub(super) fn connect(endpoint: Endpoint, tls: Option<&Connector>) -> BoxFuture<'_, Result<Channel, String>> {
    Box::pin(async move {
        let (spoke, heard) = oneshot::channel();
        let greeter = Greeter { dialer: Dialer::of(&endpoint, tls), spoke: Some(spoke) };
        let channel = endpoint.connect_with_connector(greeter).await.map_err(|error| innermost_of(&error))?;
        match tokio::time::timeout(TIMEOUT, heard).await {
            Ok(Ok(Ok(()))) => Ok(channel),
            // A server that refuses a client's certificate says so here.
            Ok(Ok(Err(why))) if tls.is_some() => Err(why),
            Ok(_) => {
                Err("it closed the connection without responding: it does not appear to be a Balsa node".to_owned())
            }
            Err(_) => {
                Err(format!("it did not respond for {} s: it is stalled, or is not a Balsa node", TIMEOUT.as_secs()))
            }
        }
    })
}

type Spoke = oneshot::Sender<Result<(), String>>;

struct Greeter {
    dialer: Dialer,
    spoke: Option<Spoke>,
}

/// Tells of the first bytes that come, or of what comes instead.
struct Listened {
    stream: Stream,
    spoke: Option<Spoke>,
}

impl Service<Uri> for Greeter {
    type Response = TokioIo<Listened>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<TokioIo<Listened>, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let (dialing, spoke) = (self.dialer.clone().dial(server), self.spoke.take());
        Box::pin(async move { Ok(TokioIo::new(Listened { stream: dialing.await?, spoke })) })
    }
}

impl AsyncRead for Listened {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if let Some(spoke) = self.spoke.take() {
            let _ = match &read {
                Err(error) => spoke.send(Err(why_broken(error))),
                Ok(()) if buffer.filled().len() > before => spoke.send(Ok(())),
                Ok(()) => Ok(()), // it closed the connection
            };
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Listened {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn a_program_that_closes_the_connection_without_a_word_is_no_server() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let closing = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.shutdown().await.unwrap();
            stream
        };
        let (connected, _half_open) = tokio::join!(connect(endpoint, None), closing);
        assert_eq!(
            connected.unwrap_err(),
            "it closed the connection without responding: it does not appear to be a Balsa node"
        );
    }

    #[tokio::test]
    async fn a_program_that_resets_the_connection_is_no_server_either() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        // A socket that is closed with bytes unread resets its connection.
        let resetting = async { tokio::io::AsyncReadExt::read_u8(&mut listener.accept().await.unwrap().0).await };
        let (connected, _) = tokio::join!(connect(endpoint, None), resetting);
        assert_eq!(
            connected.unwrap_err(),
            "it closed the connection without responding: it does not appear to be a Balsa node"
        );
    }

    #[cfg(feature = "server")]
    #[tokio::test]
    async fn a_server_that_refuses_the_clients_certificate_is_heard_to_say_why() {
        use balsa_net::tls::{authority, certificate, certificates, provider, Holder, Identity, Span};
        let span = Span { from: 0, until: 4_000_000_000 };
        let [ours, foreign] = ["ours", "foreign"].map(|name| authority(name, span).unwrap());
        let hosts = ["127.0.0.1".to_owned()];
        let [node, stranger] =
            [(&ours, Holder::Node(&hosts)), (&foreign, Holder::Client("ann"))].map(|(by, holder)| {
                let issued = certificate((by.certificate.as_bytes(), by.key.as_bytes()), &holder, span).unwrap();
                Identity::new(issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap()
            });
        let (trusted, mut roots) = (certificates(ours.certificate.as_bytes()).unwrap(), rustls::RootCertStore::empty());
        roots.add(trusted[0].clone()).unwrap();
        let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        let config = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config.unwrap().with_client_cert_verifier(verifier.build().unwrap());
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config.with_cert_resolver(node.resolver())));
        for (identity, why) in [(None, "it requires a client certificate"), (Some(&stranger), "tls_clients_ca")] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
            let tls = Connector::new(&trusted, identity).unwrap();
            // The socket stays open, so that no reset overtakes the refusal.
            let refusing = async { acceptor.accept(listener.accept().await.unwrap().0).into_fallible().await };
            let (connected, _open) = tokio::join!(connect(endpoint, Some(&tls)), refusing);
            let reason = connected.unwrap_err();
            assert!(reason.contains(why), "{reason}");
        }
    }
}
