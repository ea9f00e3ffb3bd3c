//! What the first node's threads share: requests that wait for a round, rounds that wait for syncs, and clients that
//! wait to be told.

use super::rounds::{Counts, Rounds};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;
use std::sync::{Condvar, Mutex, MutexGuard};

/// Number and length in front of a round's bytes.
pub const HEAD: usize = 12;

#[derive(Default)]
pub struct Shared {
    pending: Mutex<Pending>,
    arrived: Condvar,
    rounds: Mutex<Rounds>,
    clients: Mutex<Clients>,
}

/// Requests that no round has taken yet. Bounded by what clients keep in flight.
#[derive(Default)]
struct Pending {
    bytes: Vec<u8>,
    requests: Counts,
}

#[derive(Default)]
struct Clients {
    joined: usize,
    sockets: BTreeMap<usize, TcpStream>,
}

impl Shared {
    /// Takes a client in, and returns its number. Its acknowledgements are written to `socket`.
    pub fn join(&self, socket: TcpStream) -> usize {
        let mut clients = lock(&self.clients);
        clients.joined += 1;
        let number = clients.joined;
        clients.sockets.insert(number, socket);
        number
    }

    /// Lets a client go; what it has under way is still written, and nobody is told.
    pub fn leave(&self, client: usize) {
        lock(&self.clients).sockets.remove(&client);
    }

    /// Adds `count` whole requests of a client to the next round.
    pub fn add_requests(&self, client: usize, count: u32, requests: &[u8]) {
        let mut pending = lock(&self.pending);
        if pending.bytes.is_empty() {
            pending.bytes.resize(HEAD, 0);
        }
        pending.bytes.extend_from_slice(requests);
        *pending.requests.entry(client).or_default() += count;
        drop(pending);
        self.arrived.notify_one();
    }

    /// Waits for requests and takes all there are into `message`, behind room for the round's head. The two buffers are
    /// swapped: new ones would cost more than the copying, page by page.
    pub fn next_requests(&self, message: &mut Vec<u8>) -> Counts {
        let mut pending = lock(&self.pending);
        while pending.requests.is_empty() {
            pending = self.arrived.wait(pending).unwrap_or_else(|poisoned| poisoned.into_inner());
        }
        message.clear();
        std::mem::swap(&mut pending.bytes, message);
        std::mem::take(&mut pending.requests)
    }

    /// A round of these requests is about to be written.
    pub fn begin(&self, round: u64, requests: Counts) {
        lock(&self.rounds).begin(round, requests);
    }

    /// A node has synced all rounds up to `round`: tells those whose requests are thereby on two disks.
    pub fn synced(&self, node: usize, round: u64) {
        let acknowledged = lock(&self.rounds).synced(node, round);
        if acknowledged.is_empty() {
            return;
        }
        let mut clients = lock(&self.clients);
        for (client, count) in acknowledged {
            if let Some(socket) = clients.sockets.get_mut(&client) {
                // If the client has disconnected, its reader removes it from the list.
                let _ = socket.write_all(&count.to_le_bytes());
            }
        }
    }
}

/// Locks what no panic leaves half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
