//! Gives out ports of this machine, each to one test alone, whichever process it runs in.
//!
//! They come in blocks. Whoever listens on a block's first port has the block, until its process ends: so nothing is left
//! to be cleaned up, and a test's nodes find their ports again whenever they start.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Mutex, PoisonError};

/// Below the ports that systems give to outgoing connections: one of those could take that of a node which is down.
const BLOCKS: std::ops::Range<u16> = 100..320;
const BLOCK: u16 = 100;

/// What this process has of the blocks that it took: those from `next` up to `end` are free.
struct Taken {
    next: u16,
    end: u16,
    /// Never closed before the process ends.
    blocks: Vec<TcpListener>,
}

/// An address that nobody else is given.
pub fn free_address() -> SocketAddr {
    at(free_ports(1))
}

/// The first of `count` ports in a row that nobody else is given.
pub fn free_ports(count: u16) -> u16 {
    static TAKEN: Mutex<Taken> = Mutex::new(Taken { next: 0, end: 0, blocks: Vec::new() });
    assert!(count < BLOCK, "{count} ports are more than a block has");
    let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if taken.end - taken.next < count {
            taken.take_block();
        }
        let first = taken.next;
        // A program that knows nothing of this may use one of them.
        match (first..first + count).rfind(|port| is_in_use(*port)) {
            None => {
                taken.next += count;
                return first;
            }
            Some(used) => taken.next = used + 1,
        }
    }
}

/// Binds without listening. A child that another thread starts meanwhile inherits the socket until its `exec`, and a
/// listening one would keep the port from its test for that long.
fn is_in_use(port: u16) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind(at(port))).is_err()
}

impl Taken {
    fn take_block(&mut self) {
        // Each process begins elsewhere: what ended a moment ago may still be spoken to.
        let begin = std::process::id().wrapping_mul(2_654_435_761) >> 16;
        let blocks = (0..BLOCKS.len() as u32).map(|step| BLOCKS.start + ((begin + step) % BLOCKS.len() as u32) as u16);
        let free =
            blocks.map(|block| block * BLOCK).find_map(|first| Some((first, TcpListener::bind(at(first)).ok()?)));
        let (first, listener) = free.expect("a free block of ports");
        (self.next, self.end) = (first + 1, first + BLOCK);
        self.blocks.push(listener);
    }
}

fn at(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
