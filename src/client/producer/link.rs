//! The task for one append stream to one server. It sends requests, and delivers responses as events to the producer's
//! driver.
//!
//! It handles both in bulk and makes no decisions. When the stream closes for any reason, it reports that once, and the
//! driver works out which batches are affected. The request queue is unbounded because the driver limits the requests
//! in flight.

use super::super::{log_client, Client, ClientError, Outcome, Session, Topic};
use balsa_common::wire;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Answers told together, at most.
const TOGETHER_MAX: usize = 256;

/// What the driver waits for.
#[derive(Debug)]
pub(super) enum Event {
    /// Batches were answered, in this order.
    Answers { answers: Vec<wire::AppendStreamResponse> },
    /// The server is healthy, but delays this stream because of a quota.
    Throttled { link: u64 },
    /// A stream ended, with what was on it.
    LinkEnded { link: u64, address: String, error: ClientError },
    /// A session was opened, or could not be.
    SessionOpened { partition: u32, result: Result<Session, ClientError> },
    /// The topic's metadata was refreshed.
    Described { result: Result<Topic, ClientError> },
}

/// A stream to one server.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) address: String,
    requests: mpsc::UnboundedSender<Vec<wire::AppendStreamRequest>>,
    /// Requests of all partitions since the last [`Link::flush`].
    pub(super) unsent: Vec<wire::AppendStreamRequest>,
    /// The highest request number that has a response, and when that arrived.
    pub(super) answered: Option<(u64, Instant)>,
}

impl Link {
    /// Opens a stream to `address`. Requests may be given at once.
    pub(super) fn open(client: &Client, address: String, link: u64, events: mpsc::Sender<Event>) -> Link {
        let (requests, queue) = mpsc::unbounded_channel();
        let (client, to) = (client.clone(), address.clone());
        tokio::spawn(async move {
            let error = carry(&client, &to, link, queue, &events).await;
            // The driver may be gone; then nobody needs to know.
            let _ = events.send(Event::LinkEnded { link, address: to, error }).await;
        });
        Link { address, requests, unsent: Vec::new(), answered: None }
    }

    /// Sends the unsent requests. If the stream has closed already, the event that says so is on its way.
    pub(super) fn flush(&mut self) {
        if !self.unsent.is_empty() {
            let _ = self.requests.send(std::mem::take(&mut self.unsent));
        }
    }
}

async fn carry(
    client: &Client,
    address: &str,
    link: u64,
    queue: mpsc::UnboundedReceiver<Vec<wire::AppendStreamRequest>>,
    events: &mpsc::Sender<Event>,
) -> ClientError {
    let requests = UnboundedReceiverStream::new(queue).flat_map(futures::stream::iter);
    let call = |channel| async move { log_client(channel).append_stream(requests).await };
    let mut stream = match client.shared.connections.call(address, call).await {
        Ok(stream) => stream,
        Err(error) => return error,
    };
    loop {
        let (mut next, mut answers) = (Some(stream.message().await), Vec::new());
        let ended = loop {
            match next {
                None => break None,
                Some(Ok(Some(wire::AppendStreamResponse { number: 0, outcome: None, .. }))) => {
                    let _ = events.try_send(Event::Throttled { link });
                }
                Some(Ok(Some(answer))) => answers.push(answer),
                Some(Ok(None)) => {
                    break Some(ClientError::broken(address, "the server closed the stream", Outcome::MayHaveHappened));
                }
                Some(Err(status)) => break Some(ClientError::from_status(address, &status)),
            }
            next = if answers.len() < TOGETHER_MAX { stream.message().now_or_never() } else { None };
        };
        if !answers.is_empty() && events.send(Event::Answers { answers }).await.is_err() {
            return ClientError::Closed;
        }
        if let Some(error) = ended {
            return error;
        }
    }
}
