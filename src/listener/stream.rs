//! A client's byte stream, with or without TLS.

use balsa_net::isolation::Socket;
use balsa_net::tls::Plain;
use std::io;
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use tokio::io::{AsyncBufRead, ReadBuf};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

pub(super) type Stream = Either<Plain, Box<TlsStream<Socket>>>;

/// The first byte that the client sends, which stays to be read. `None` if it closes the connection instead.
pub(super) fn poll_first_byte(stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
    match stream {
        Either::Left(Plain { socket, .. }) => {
            let mut byte = [0; 1];
            let mut buffer = ReadBuf::new(&mut byte);
            let len = ready!(socket.tcp.poll_peek(context, &mut buffer))?;
            Poll::Ready(Ok((len > 0).then_some(byte[0])))
        }
        Either::Right(tls) => Pin::new(tls).poll_fill_buf(context).map_ok(|come| come.first().copied()),
    }
}
