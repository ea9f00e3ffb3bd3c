//! Cuts this process off from the other nodes, for `balsa fault isolate`.
//!
//! While it is isolated, its connections with other nodes stay open and carry nothing, as in a network partition.
//! Clients still reach it. Only a child of `balsa up` calls [`set_isolated`]: no request or setting leads there.

use futures::future::{BoxFuture, FutureExt};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{ready, Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;

static IS_ISOLATED: AtomicBool = AtomicBool::new(false);
static CHANGED: Notify = Notify::const_new();

/// Applies to every read and write that begins afterwards.
pub fn set_isolated(is_isolated: bool) {
    IS_ISOLATED.store(is_isolated, Ordering::SeqCst);
    CHANGED.notify_waiters();
}

async fn reconnected() {
    loop {
        let changed = CHANGED.notified();
        if !IS_ISOLATED.load(Ordering::SeqCst) {
            return;
        }
        changed.await;
    }
}

/// One direction of a socket. Each has its own waker, because different tasks may read and write.
struct Gate {
    is_with_node: bool,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl Gate {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_with_node && IS_ISOLATED.load(Ordering::SeqCst) {
            ready!(self.waiting.get_or_insert_with(|| reconnected().boxed()).poll_unpin(context));
            self.waiting = None;
        }
        Poll::Ready(())
    }
}

/// A TCP connection, below TLS.
pub struct Socket {
    pub tcp: TcpStream,
    reads: Gate,
    writes: Gate,
}

impl Socket {
    /// Isolation affects it only if the other end is a node.
    #[must_use]
    pub fn new(tcp: TcpStream, is_with_node: bool) -> Socket {
        let gate = || Gate { is_with_node, waiting: None };
        Socket { tcp, reads: gate(), writes: gate() }
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.reads.poll_open(context));
        Pin::new(&mut self.tcp).poll_read(context, into)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.writes.poll_open(context));
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.writes.poll_open(context));
        Pin::new(&mut self.tcp).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}
