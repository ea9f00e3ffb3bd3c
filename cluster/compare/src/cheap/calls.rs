//! Unary calls with prepared requests: puts, and lookups by key.

use super::grpc::{decode, Connection};
use super::on_one_thread;
use crate::by_key::Found;
use crate::failure::Failure;
use crate::keys::{messages, KEYS, PUT};
use crate::lanes::{drive, open_lanes, Lane};
use crate::load::{Load, Measured, Timing};
use crate::usage::Probe;
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

pub use super::grpc::Prepared;

/// Puts the same keys and values as the tonic client, and measures.
///
/// # Errors
/// That of the first call that fails.
pub async fn put(
    url: &str,
    connections: usize,
    load: &Load,
    timing: Timing,
    probe: Probe,
) -> Result<Measured, Failure> {
    let url = url.to_string();
    let load = *load;
    on_one_thread(async move {
        let puts = Arc::new(Puts::new(&url, &load)?);
        let open = || async { Ok(Writer { connection: Connection::open(&url).await?, puts: puts.clone() }) };
        drive(open_lanes(&load, connections, open).await?, &load, timing, probe).await
    })
    .await
}

/// Repeats each of the lookups in its own closed loop, with one connection for each URL, and measures.
///
/// # Errors
/// That of the first call that fails or does not find its key.
pub async fn look_up(
    urls: Vec<String>,
    lookups: Vec<Prepared>,
    load: &Load,
    timing: Timing,
    probe: Probe,
) -> Result<Measured, Failure> {
    let load = *load;
    on_one_thread(async move {
        let mut connections = Vec::new();
        for url in &urls {
            connections.push(Connection::open(url).await?);
        }
        let readers = connections.into_iter().cycle().zip(lookups);
        let lanes = readers.map(|(connection, lookup)| (Reader { connection, lookup }, 1)).collect();
        drive(lanes, &load, timing, probe).await
    })
    .await
}

/// One put for each key, sent in turn.
pub(super) struct Puts {
    requests: Vec<Prepared>,
    sent: AtomicUsize,
}

impl Puts {
    pub(super) fn new(url: &str, load: &Load) -> Result<Puts, Failure> {
        let value = load.record();
        let requests = (0..KEYS).map(|key| Prepared::new(url, PUT, &messages::Put::numbered(key, &value)));
        Ok(Puts { requests: requests.collect::<Result<_, _>>()?, sent: AtomicUsize::new(0) })
    }

    /// Returns the encoded response.
    pub(super) async fn send_next(&self, connection: &Connection) -> Result<Bytes, Failure> {
        let at = self.sent.fetch_add(1, Ordering::Relaxed) % self.requests.len();
        connection.call(&self.requests[at]).await
    }
}

struct Writer {
    connection: Connection,
    puts: Arc<Puts>,
}

#[async_trait]
impl Lane for Writer {
    async fn append(&self) -> Result<(), Failure> {
        self.puts.send_next(&self.connection).await.map(|_| ())
    }
}

struct Reader {
    connection: Connection,
    lookup: Prepared,
}

#[async_trait]
impl Lane for Reader {
    async fn append(&self) -> Result<(), Failure> {
        decode::<Found>(&self.connection.call(&self.lookup).await?)?.check()
    }
}
