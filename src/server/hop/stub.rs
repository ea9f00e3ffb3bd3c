//! Another node for unit tests, at the end of a pipe in memory. It takes one request, and goes without an answer.

use super::{Hop, Hops};
use balsa_common::ids::NodeId;
use balsa_net::dial::Channels;
use hyper_util::rt::TokioIo;
use std::future::{ready, Ready};
use std::io;
use std::task::{Context, Poll};
use tokio::io::DuplexStream;
use tokio::task::JoinHandle;
use tonic::codegen::http::{HeaderMap, Uri};
use tonic::transport::Endpoint;

const ADDRESS: &str = "other.invalid";

/// Gives a channel its one connection.
struct Pipe(Option<DuplexStream>);

impl tonic::codegen::Service<Uri> for Pipe {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or(io::ErrorKind::ConnectionRefused.into()))
    }
}

impl Hop {
    /// The way to it over these channels, and the headers of the request that it gets.
    pub async fn to_a_stub(channels: Channels) -> (Hop, JoinHandle<HeaderMap>) {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let headers = tokio::spawn(async move {
            let mut connection = h2::server::handshake(theirs).await.unwrap();
            let request = connection.accept().await.and_then(Result::ok);
            request.map(|(request, _)| request.into_parts().0.headers).unwrap_or_default()
        });
        let endpoint = Endpoint::from_shared(format!("http://{ADDRESS}")).unwrap();
        let channel = endpoint.connect_with_connector(Pipe(Some(ours))).await;
        channels.to(&ADDRESS.into(), || channel).unwrap();
        (Hops::new(None, None).to(NodeId(2), ADDRESS.into()).over(Some(channels)), headers)
    }
}
