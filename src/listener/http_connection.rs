//! A connection as the HTTP server uses it: `authority` corrects what is read, and refusals in what is written are logged.
//!
//! tonic does not support upgrades: it drops a connection after status 101. So an upgraded one is handed over at that point.

use super::authority::AuthorityFilter;
use super::frames::PREFACE;
use super::resets::Resets;
use super::stream::Stream;
use super::trials::Connection;
use super::unreadable::Unreadable;
use balsa_server::arrival::Arrival;
use bytes::BytesMut;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{ready, Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

pub(super) struct HttpConnection {
    /// `None` only while this is dropped.
    connection: Option<Connection<Stream>>,
    arrival: Arrival,
    /// `None` once it is not needed.
    filter: Option<AuthorityFilter>,
    /// The filter's output that the server has not read yet.
    filtered: BytesMut,
    /// On the peer port, which serves no HTTP/1: the part of the preface that has not arrived yet.
    required: &'static [u8],
    resets: Resets,
    unreadable: Arc<Unreadable>,
}

impl HttpConnection {
    pub fn new(connection: Connection<Stream>, unreadable: Arc<Unreadable>) -> HttpConnection {
        let arrival = connection.arrival();
        let required = if arrival.is_from_node() { PREFACE } else { &[] };
        let (filtered, resets) = Default::default();
        let filter = Some(AuthorityFilter::default());
        HttpConnection { connection: Some(connection), arrival, filter, filtered, required, resets, unreadable }
    }

    fn connection(&mut self) -> Pin<&mut Connection<Stream>> {
        Pin::new(self.connection.as_mut().expect("it has not been dropped"))
    }

    fn poll_filtered(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.arrival.is_upgraded() {
            // What follows belongs to the next protocol. The server only has to write its response.
            return Poll::Pending;
        }
        while self.filtered.is_empty() {
            let before = buffer.filled().len();
            ready!(self.connection().poll_read(context, buffer))?;
            let input = &buffer.filled()[before..];
            let Some(filter) = self.filter.as_mut().filter(|_| !input.is_empty()) else { return Poll::Ready(Ok(())) };
            let (expected, required) = self.required.split_at(input.len().min(self.required.len()));
            let is_expected = input.starts_with(expected);
            self.required = required;
            if filter.filter(input, &mut self.filtered).is_err() {
                self.filter = None;
            }
            buffer.set_filled(before);
            if !is_expected {
                return Poll::Ready(Err(refusal("the peer port does not serve HTTP/1")));
            }
        }
        buffer.put_slice(&self.filtered.split_to(buffer.remaining().min(self.filtered.len())));
        if self.filtered.is_empty() {
            self.filtered = BytesMut::new(); // frees the buffer
        }
        Poll::Ready(Ok(()))
    }

    fn log(&self, error: &io::Error) {
        self.unreadable.tell(self.arrival.host(), error);
    }

    fn observe(&mut self, parts: &[IoSlice<'_>], written: io::Result<usize>) -> io::Result<usize> {
        let mut left = *written.as_ref().inspect_err(|error| self.log(error)).unwrap_or(&0);
        for part in parts {
            let sent = &part[..left.min(part.len())];
            left -= sent.len();
            if let Some(reason) = self.resets.observe(sent) {
                self.log(&refusal(reason));
            }
        }
        written
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.arrival.finish_upgrade(Box::new(connection));
        }
    }
}

fn refusal(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl AsyncRead for HttpConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(ready!(self.poll_filtered(context, buffer)).inspect_err(|error| self.log(error)))
    }
}

impl AsyncWrite for HttpConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.connection().poll_write(context, bytes));
        Poll::Ready(self.observe(&[IoSlice::new(bytes)], written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.connection().poll_write_vectored(context, parts));
        Poll::Ready(self.observe(parts, written))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection().poll_shutdown(context)
    }
}

impl Connected for HttpConnection {
    type ConnectInfo = Arrival;

    fn connect_info(&self) -> Arrival {
        self.arrival.clone()
    }
}
