//! The account of one connection: who uses it, how much it transfers, and whether the node is waiting for its client.

use super::{lock, SparePlaces};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

const CLIENT_ID_BYTES_MAX: usize = 100;

/// Connections with the same name count as one client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ClientName {
    pub user: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// The IP address. It is empty for the node's own work.
    pub host: Arc<str>,
}

impl ClientName {
    /// Many clients number their instances, as in `producer-17`. This replaces each number, also a hexadecimal one, by `*`.
    #[must_use]
    pub fn without_numbers(self) -> ClientName {
        let is_digit = |it: char| it.is_ascii_digit();
        let words = self.client_id.split('-').map(|word| match word.trim_end_matches(is_digit) {
            _ if word.contains(is_digit) && word.chars().all(|it| it.is_ascii_hexdigit()) => "*".to_owned(),
            stem if stem.len() < word.len() => format!("{stem}*"),
            _ => word.to_owned(),
        });
        ClientName { client_id: Vec::from_iter(words).join("-").into(), ..self }
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.user, &*self.client_id) {
            (Some(user), "") => write!(f, "user {user:?} at ")?,
            (Some(user), id) => write!(f, "user {user:?} with client id {id:?} at ")?,
            (None, "") => {}
            (None, id) => write!(f, "client id {id:?} at ")?,
        }
        f.write_str(if self.host.is_empty() { "this node" } else { &self.host })
    }
}

/// What the node needs a client to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaited {
    /// Send the rest of a request.
    Request,
    /// Read a response.
    Response,
    /// Read a response, behind which its later requests wait.
    Pipeline,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Account(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    id: u64,
    state: Mutex<State>,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// Each open call has a clone.
    calls: Arc<()>,
    last_read_bytes: AtomicU64,
    is_closed: AtomicBool,
    closed: AtomicWaker,
}

#[derive(Debug, Default)]
struct State {
    name: ClientName,
    protocol: &'static str,
    is_forwarded: bool,
    /// With the times at which they began.
    waits: BTreeMap<u64, (Awaited, Instant)>,
    last_wait: u64,
    /// When the client last took a part of a large response. A slow reader of many streams leaves each waiting for long.
    progress_at: Option<Instant>,
    /// Set while the connection is excess.
    excess: Option<Arc<SparePlaces>>,
    spare_place: Option<Arc<()>>,
}

/// The node waits for the client until this is dropped.
#[derive(Debug)]
pub struct ClientWait(Account, u64);

/// The connection is not idle until this is dropped.
pub struct OpenCall {
    _counted: Arc<()>,
}

impl Default for Account {
    fn default() -> Account {
        Account::new(Arc::default())
    }
}

impl Account {
    #[must_use]
    pub fn new(host: Arc<str>) -> Account {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let state = Mutex::new(State { name: ClientName { host, ..ClientName::default() }, ..State::default() });
        Account(Arc::new(Shared { id: NEXT_ID.fetch_add(1, Relaxed), state, ..Shared::default() }))
    }

    /// Older accounts have lower ids.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.0.id
    }

    #[must_use]
    pub fn name(&self) -> ClientName {
        lock(&self.0.state).name.clone()
    }

    /// That of the last request, and whether another node has forwarded it.
    #[must_use]
    pub fn protocol(&self) -> (&'static str, bool) {
        let state = lock(&self.0.state);
        (state.protocol, state.is_forwarded)
    }

    pub fn set_user(&self, user: Arc<str>) {
        lock(&self.0.state).name.user = Some(user);
    }

    pub fn set_forwarded_from(&self, host: Arc<str>) {
        let mut state = lock(&self.0.state);
        (state.name.host, state.is_forwarded) = (host, true);
    }

    #[must_use]
    pub fn begin_call(&self, protocol: &'static str, client_id: &str) -> OpenCall {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        let mut state = lock(&self.0.state);
        state.protocol = protocol;
        if *state.name.client_id != *client_id {
            state.name.client_id = client_id.into();
        }
        if let Some(place) = state.excess.as_ref().and_then(|places| places.take(state.name.clone(), protocol)) {
            (state.excess, state.spare_place) = (None, Some(place));
        }
        OpenCall { _counted: self.0.calls.clone() }
    }

    #[must_use]
    pub fn has_open_calls(&self) -> bool {
        Arc::strong_count(&self.0.calls) > 1
    }

    pub fn count_received(&self, bytes: usize) {
        self.0.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn count_sent(&self, bytes: usize) {
        self.0.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The bytes that the node has received and sent.
    #[must_use]
    pub fn traffic(&self) -> [u64; 2] {
        [self.0.received_bytes.load(Relaxed), self.0.sent_bytes.load(Relaxed)]
    }

    /// The size of its last read of records. The next one is probably alike.
    pub fn last_read_bytes(&self) -> usize {
        self.0.last_read_bytes.load(Relaxed) as usize
    }

    pub fn note_read(&self, bytes: usize) {
        if bytes > 0 {
            self.0.last_read_bytes.store(bytes as u64, Relaxed);
        }
    }

    /// Whether it was accepted beyond the limit of connections, and so serves only health checks and operators.
    #[must_use]
    pub fn is_excess(&self) -> bool {
        lock(&self.0.state).excess.is_some()
    }

    /// It stays excess, unless a call shows that it may have one of these places.
    pub fn set_excess(&self, places: Arc<SparePlaces>) {
        lock(&self.0.state).excess = Some(places);
    }

    #[must_use]
    pub fn await_client(&self, awaited: Awaited) -> ClientWait {
        let state = &mut *lock(&self.0.state);
        state.last_wait += 1;
        state.waits.insert(state.last_wait, (awaited, Instant::now()));
        ClientWait(self.clone(), state.last_wait)
    }

    /// Counts each read or write that blocks as a wait for the client.
    pub fn watch<S>(&self, stream: S, awaited: Awaited) -> Watched<'_, S> {
        Watched { stream, account: self, awaited, wait: None }
    }

    /// The longest time for which a wait of this kind has made no progress.
    #[must_use]
    pub fn stalled_for(&self, awaited: Awaited) -> Duration {
        let state = lock(&self.0.state);
        let waits = state.waits.values().filter(|(kind, _)| [awaited, Awaited::Pipeline].contains(kind));
        waits
            .map(|(_, since)| *since)
            .min()
            .map_or(Duration::ZERO, |since| since.max(state.progress_at.unwrap_or(since)).elapsed())
    }

    /// Makes the connection's task close it.
    pub fn close(&self) {
        self.0.is_closed.store(true, SeqCst);
        self.0.closed.wake();
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed.load(SeqCst)
    }

    /// For the connection's task alone: only the last caller is woken.
    pub fn poll_closed(&self, context: &mut Context<'_>) -> Poll<()> {
        self.0.closed.register(context.waker());
        match self.is_closed() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }
}

impl ClientWait {
    /// It counts for all waits of the connection.
    pub fn note_progress(&self) {
        let ClientWait(account, _) = self;
        lock(&account.0.state).progress_at = Some(Instant::now());
    }
}

impl Drop for ClientWait {
    fn drop(&mut self) {
        let ClientWait(account, number) = self;
        lock(&account.0.state).waits.remove(number);
    }
}

/// See [`Account::watch`].
pub struct Watched<'a, S> {
    pub stream: S,
    account: &'a Account,
    awaited: Awaited,
    wait: Option<ClientWait>,
}

impl<S: Unpin> Watched<'_, S> {
    fn observe<T>(&mut self, poll: impl FnOnce(Pin<&mut S>) -> Poll<T>) -> Poll<T> {
        let (polled, wait) = (poll(Pin::new(&mut self.stream)), self.wait.take());
        self.wait = polled.is_pending().then(|| wait.unwrap_or_else(|| self.account.await_client(self.awaited)));
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.observe(|stream| stream.poll_read(context, into))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.observe(|stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.observe(|stream| stream.poll_write_vectored(context, parts))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.observe(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.observe(|stream| stream.poll_shutdown(context))
    }
}
