//! Cuts this process off from other nodes, for `balsa fault isolate` and `balsa fault cut`.
//!
//! While it is isolated, its connections with other nodes stay open and carry nothing, as in a network partition.
//! Clients still reach it. Only a child of `balsa up` calls [`set_cuts`]: no request or setting leads there.

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{ready, Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;

static HAS_CUTS: AtomicBool = AtomicBool::new(false);
/// Whether it is isolated, and the addresses that it does not reach otherwise.
static CUTS: Mutex<(bool, Vec<SocketAddr>)> = Mutex::new((false, Vec::new()));
static CHANGED: Notify = Notify::const_new();

/// Applies to every read and write that begins afterwards. `addresses` affects the connections that this node has opened, so a
/// link is cut once both of its ends name each other.
pub fn set_cuts(is_isolated: bool, addresses: Vec<SocketAddr>) {
    let has_cuts = is_isolated || !addresses.is_empty();
    *CUTS.lock() = (is_isolated, addresses);
    HAS_CUTS.store(has_cuts, Ordering::SeqCst);
    CHANGED.notify_waiters();
}

fn is_cut(node: &SocketAddr) -> bool {
    HAS_CUTS.load(Ordering::SeqCst) && {
        let (is_isolated, addresses) = &*CUTS.lock();
        *is_isolated || addresses.contains(node)
    }
}

async fn reconnected(node: SocketAddr) {
    loop {
        let changed = CHANGED.notified();
        if !is_cut(&node) {
            return;
        }
        changed.await;
    }
}

/// One direction of a socket. Each has its own waker, because different tasks may read and write.
struct Gate {
    /// `None` if the other end is a client.
    node: Option<SocketAddr>,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl Gate {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(node) = self.node.filter(is_cut) {
            ready!(self.waiting.get_or_insert_with(|| reconnected(node).boxed()).poll_unpin(context));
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
        let node = is_with_node.then(|| tcp.peer_addr().ok()).flatten();
        let gate = || Gate { node, waiting: None };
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
