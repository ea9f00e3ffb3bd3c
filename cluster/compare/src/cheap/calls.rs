//! Unary calls with prepared requests: puts, and lookups by key.

use super::grpc::{decode, Connection};
use super::on_one_thread;
use super::watchers::Watched;
use crate::by_key::Found;
use crate::failure::Failure;
use crate::keys::{messages, KEYS, PUT};
use crate::lanes::{drive, open_lanes, Lane};
use crate::load::{Load, Measured, Mode, Timing};
use crate::usage::Probe;
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

pub use super::grpc::Prepared;

/// Puts the same keys and values as the tonic client, with watchers if the load has them, and measures.
///
/// # Errors
/// `Failed` if a call fails, or a watcher does not get exactly the revision of each put.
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
        let open =
            || async { Ok::<_, Failure>(Writer { connection: Connection::open(&url).await?, puts: puts.clone() }) };
        if load.mode == Mode::Watched {
            let watched = Watched::open(&url, connections, open().await?).await?;
            return drive(vec![(watched, 1)], &load, timing, probe).await;
        }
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
struct Puts {
    requests: Vec<Prepared>,
    sent: AtomicUsize,
}

impl Puts {
    fn new(url: &str, load: &Load) -> Result<Puts, Failure> {
        let value = load.record();
        let requests = (0..KEYS).map(|key| Prepared::new(url, PUT, &messages::Put::numbered(key, &value)));
        Ok(Puts { requests: requests.collect::<Result<_, _>>()?, sent: AtomicUsize::new(0) })
    }
}

pub(super) struct Writer {
    connection: Connection,
    puts: Arc<Puts>,
}

impl Writer {
    /// Sends the next put, and returns the encoded response.
    pub(super) async fn put(&self) -> Result<Bytes, Failure> {
        let at = self.puts.sent.fetch_add(1, Ordering::Relaxed) % self.puts.requests.len();
        self.connection.call(&self.puts.requests[at]).await
    }
}

#[async_trait]
impl Lane for Writer {
    async fn append(&self) -> Result<(), Failure> {
        self.put().await.map(|_| ())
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
