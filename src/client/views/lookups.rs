//! Lookups in a view that another process has open. `sled` admits one process, so that one answers on a Unix socket in the view's
//! private directory.
//!
//! ```text
//! request    catch up u8 | BLAKE3 of the topic's id | key
//! response   0 if the key is absent, or 1 and the entry as it is stored
//! ```
//!
//! Each ends with its side of the connection. A request that cannot be answered gets an empty response.

use super::store::Stored;
use super::{newest, Entry, View, ViewError};
use crate::Client;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

const SOCKET: &str = "socket";
/// One lookup is served at a time, and none may keep the others waiting for longer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes the socket's name when it is dropped.
struct Bound(PathBuf);

impl Drop for Bound {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0); // the next owner replaces it
    }
}

impl View {
    /// Answers other processes' lookups until it is dropped.
    ///
    /// # Errors
    /// If there can be no socket, as when its path is too long.
    #[doc(hidden)]
    pub async fn serve_lookups(&self) -> io::Result<()> {
        let bound = Bound(self.folders.dir().join(SOCKET));
        let _ = std::fs::remove_file(&bound.0); // left by an owner that was killed
        let listener = UnixListener::bind(&bound.0)?;
        loop {
            let (socket, _) = listener.accept().await?;
            let _ = timeout(LOOKUP_TIMEOUT, self.serve_lookup(socket)).await; // its process asks again
        }
    }

    async fn serve_lookup(&self, mut socket: UnixStream) -> Option<()> {
        let mut request = Vec::new();
        socket.read_to_end(&mut request).await.ok()?;
        let (catches_up, rest) = request.split_first()?;
        let key = rest.strip_prefix(blake3::hash(self.topic.id.as_bytes()).as_bytes())?;
        if *catches_up != 0 {
            self.reach_end().await.ok()?;
        }
        let response = match self.get(key).ok()? {
            Some(entry) => [vec![1], Stored { entry, deleted: false }.encode(key)].concat(),
            None => vec![0],
        };
        socket.write_all(&response).await.ok()
    }
}

/// Asks the process that has the view in `dir` open for a key's entry. The outer `None` means that it did not answer.
///
/// # Errors
/// If the topic cannot be described.
#[doc(hidden)]
pub async fn ask_owner(
    client: &Client,
    topic: &str,
    dir: &Path,
    key: &[u8],
    catches_up: bool,
) -> Result<Option<Option<Entry>>, ViewError> {
    let topic = blake3::hash(newest(client, topic).await?.id.as_bytes());
    let exchange = async {
        let mut socket = UnixStream::connect(dir.join(SOCKET)).await?;
        socket.write_all(&[&[u8::from(catches_up)][..], topic.as_bytes(), key].concat()).await?;
        socket.shutdown().await?;
        let mut response = Vec::new();
        socket.read_to_end(&mut response).await.map(|_| response)
    };
    let Ok(Ok(response)) = timeout(LOOKUP_TIMEOUT, exchange).await else { return Ok(None) };
    Ok(match &response[..] {
        [0] => Some(None),
        [1, stored @ ..] => Stored::decode(key, stored).map(|stored| Some(stored.entry)),
        _ => None,
    })
}
