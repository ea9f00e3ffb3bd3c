//! The incoming bytes of a connection, and how long they have waited.
//!
//! A client's timeout runs while its request is in a socket buffer, and the end of a connection is seen only after all
//! its data. So whenever a connection waits, it reads ahead, and notes when the bytes came. `patience` acts on that.
//!
//! Times are on a clock that runs only during those waits. A slow network therefore makes no request old.

use super::connection::{next_len, read_whole};
use balsa_budget::Reservation;
use balsa_server::service::Service;
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::future::{pending, poll_fn, Future};
use std::io;
use std::pin::{pin, Pin};
use std::task::{ready, Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::time::{sleep, Instant};

const READ_AHEAD_BYTES_MAX: usize = 2 << 20;
const CHUNK_BYTES: usize = 16 << 10;
/// A chunk counts as at least this, which bounds their number.
const CHUNK_BYTES_MIN: usize = 1 << 10;
/// A busy connection has many short waits, and should not copy its requests for them.
const READ_AHEAD_DELAY: Duration = Duration::from_millis(5);
/// More than the socket buffers of both sides contain by default.
const BUFFERED_BYTES_MAX: u64 = 16 << 20;
const MARK_SPACING_BYTES: u64 = 1 << 20;
/// The socket buffers are empty once there has been room for their data this long. One empty read proves nothing, because the
/// sender's buffer takes a round trip to arrive.
const DRAIN_TIME: Duration = Duration::from_millis(100);

/// Estimates the age of the data in the socket buffers, erring on the old side.
#[derive(Default)]
struct Backlog {
    received_bytes: u64,
    /// When reading stopped for lack of room, with `received_bytes` at that time.
    marks: VecDeque<(u64, Duration)>,
    /// The time spent waiting for data since the last stop.
    listened: Duration,
}

impl Backlog {
    fn stop(&mut self, now: Duration) {
        self.listened = Duration::ZERO;
        if self.marks.back().is_none_or(|(bytes, _)| self.received_bytes >= bytes + MARK_SPACING_BYTES) {
            self.marks.push_back((self.received_bytes, now));
        }
    }

    fn listen(&mut self, time: Duration) {
        self.listened += time;
        if self.listened >= DRAIN_TIME {
            self.marks.clear();
        }
    }

    /// Returns when these bytes were sent.
    fn receive(&mut self, bytes: usize, now: Duration) -> Duration {
        while self.marks.front().is_some_and(|(bytes, _)| bytes + BUFFERED_BYTES_MAX <= self.received_bytes) {
            self.marks.pop_front();
        }
        self.received_bytes += bytes as u64;
        self.marks.front().map_or(now, |(_, time)| *time)
    }
}

struct Chunk {
    bytes: Bytes,
    sent: Duration,
    /// Its part of `Inbox::held_bytes`.
    held_bytes: usize,
    _room: Option<Reservation>,
}

pub(super) struct Inbox<S> {
    stream: S,
    service: Service,
    chunks: VecDeque<Chunk>,
    held_bytes: usize,
    /// How the stream ends after `chunks`, if reading ahead has got there.
    end: Option<io::Result<()>>,
    backlog: Backlog,
    /// The clock: the sum of all waits.
    waited: Duration,
    /// When the bytes that were consumed last were sent.
    sent: Duration,
    /// When the last request ran out of time, and why.
    pub refusal: Option<(Duration, String)>,
}

impl<S: AsyncRead + Unpin> Inbox<S> {
    pub fn new(stream: S, service: Service) -> Inbox<S> {
        Inbox {
            stream,
            service,
            chunks: VecDeque::new(),
            held_bytes: 0,
            end: None,
            backlog: Backlog::default(),
            waited: Duration::ZERO,
            sent: Duration::ZERO,
            refusal: None,
        }
    }

    pub fn now(&self) -> Duration {
        self.waited
    }

    /// When the bytes that were consumed last were sent.
    pub fn sent(&self) -> Duration {
        self.sent
    }

    /// The length of the next request; `None` if there is none.
    pub async fn next_len(&mut self) -> io::Result<Option<usize>> {
        if self.chunks.is_empty() && !self.backlog.marks.is_empty() {
            let began = Instant::now();
            let len = next_len(self).await;
            self.backlog.listen(began.elapsed());
            self.sent = self.backlog.receive(0, self.waited);
            return len;
        }
        next_len(self).await
    }

    /// The next `len` bytes, which stay unread.
    pub async fn peek(&mut self, len: usize) -> io::Result<Bytes> {
        let bytes = read_whole(self, len).await?;
        self.put_back(bytes.clone());
        Ok(bytes)
    }

    pub fn put_back(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.chunks.push_front(Chunk { bytes, sent: self.sent, held_bytes: 0, _room: None });
        }
    }

    /// Runs `wait` to its end, and reads ahead meanwhile.
    pub async fn during<T>(&mut self, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        if let Some(result) = self.unless_gone(&mut wait).await {
            return result;
        }
        // The remaining requests must still expire, because the client is sending them again.
        let began = Instant::now();
        let result = wait.await;
        self.waited += began.elapsed();
        result
    }

    /// The same, but `None` as soon as the client has gone.
    pub async fn unless_gone<T>(&mut self, wait: impl Future<Output = T>) -> Option<T> {
        let mut wait = pin!(wait);
        if let Poll::Ready(result) = poll_fn(|context| Poll::Ready(wait.as_mut().poll(context))).await {
            return Some(result);
        }
        let began = Instant::now();
        let result = tokio::select! {
            biased;
            () = Box::pin(self.read_ahead(began)) => None,
            result = wait => Some(result),
        };
        self.waited += began.elapsed();
        result
    }

    /// Returns at the end of the connection.
    async fn read_ahead(&mut self, began: Instant) {
        sleep(READ_AHEAD_DELAY).await;
        let mut buffer = vec![0; CHUNK_BYTES];
        while self.end.is_none() {
            let room = self.service.memory().room_to_read_ahead(CHUNK_BYTES);
            let Some(mut room) = room.filter(|_| self.held_bytes < READ_AHEAD_BYTES_MAX) else {
                self.backlog.stop(self.waited + began.elapsed());
                return pending().await;
            };
            let listening = Listening { backlog: &mut self.backlog, since: Instant::now() };
            let read = self.stream.read(&mut buffer).await;
            drop(listening);
            match read {
                Ok(len @ 1..) => {
                    let sent = self.backlog.receive(len, self.waited + began.elapsed());
                    let (bytes, held_bytes) = (Bytes::copy_from_slice(&buffer[..len]), len.max(CHUNK_BYTES_MIN));
                    room.shrink_to(len);
                    self.held_bytes += held_bytes;
                    self.chunks.push_back(Chunk { bytes, sent, held_bytes, _room: Some(room) });
                }
                end => self.end = Some(end.map(drop)),
            }
        }
    }
}

/// Counts the time of a read, even if it is cancelled.
struct Listening<'a> {
    backlog: &'a mut Backlog,
    since: Instant,
}

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        self.backlog.listen(self.since.elapsed());
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Inbox<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(chunk) = this.chunks.front_mut() {
            let len = chunk.bytes.len().min(into.remaining());
            into.put_slice(&chunk.bytes[..len]);
            chunk.bytes.advance(len);
            this.sent = chunk.sent;
            if chunk.bytes.is_empty() {
                this.held_bytes -= chunk.held_bytes;
                this.chunks.pop_front();
            }
            return Poll::Ready(Ok(()));
        }
        if let Some(end) = &mut this.end {
            return Poll::Ready(std::mem::replace(end, Ok(())));
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, into))?;
        this.sent = this.backlog.receive(into.filled().len() - before, this.waited);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn requests_keep_ageing_after_their_client_has_gone() {
        let node = balsa_server::stub::serving::ServingNode::among(1).await;
        let mut inbox = Inbox::new(tokio::io::empty(), node.service.clone());
        inbox.during(sleep(20 * SECOND)).await;
        assert!(inbox.now() >= 20 * SECOND);
    }

    #[test]
    fn unread_data_may_be_as_old_as_the_stop_but_no_older_than_the_socket_buffers_allow() {
        let mut backlog = Backlog::default();
        for second in 1..100 {
            let now = second * SECOND;
            assert_eq!(now - backlog.receive(1 << 20, now), (second - 1).min(16) * SECOND);
            backlog.listen(DRAIN_TIME / 2);
            backlog.stop(now);
        }
    }

    #[test]
    fn data_is_new_once_the_socket_buffers_had_time_to_drain() {
        let mut backlog = Backlog::default();
        backlog.stop(SECOND);
        for sent in [SECOND, 9 * SECOND] {
            backlog.listen(DRAIN_TIME / 2);
            assert_eq!(backlog.receive(1, 9 * SECOND), sent);
        }
    }
}
