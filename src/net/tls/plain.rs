//! A plaintext connection that closes as soon as TLS becomes required.
//!
//! Otherwise an unauthenticated client that connected earlier would be trusted as a peer indefinitely.

use crate::isolation::Socket;
use balsa_common::watch;
use futures::future::{BoxFuture, FutureExt};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub struct Plain {
    pub socket: Socket,
    /// Completes once TLS is required; `None` if it never will be.
    required: Option<BoxFuture<'static, ()>>,
    is_over: bool,
}

impl Plain {
    /// It passes no byte once `is_required` has turned true.
    #[must_use]
    pub fn new(socket: Socket, is_required: Option<watch::Receiver<bool>>) -> Plain {
        let required = |mut is_required: watch::Receiver<bool>| async move {
            if is_required.wait_for(|is_required| *is_required).await.is_err() {
                std::future::pending().await
            }
        };
        Plain { socket, required: is_required.map(|is_required| required(is_required).boxed()), is_over: false }
    }

    fn poll_socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut Socket>> {
        self.is_over = self.is_over || self.required.as_mut().is_some_and(|it| it.poll_unpin(context).is_ready());
        match self.is_over {
            true => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "TLS is required from now on")),
            false => Ok(Pin::new(&mut self.socket)),
        }
    }
}

impl AsyncRead for Plain {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_socket(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Plain {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_socket(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_socket(context)?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
