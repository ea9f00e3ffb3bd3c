//! Forwards commands to the node that leads their group: the sending side.
//!
//! Each peer has two forwarding streams (*lanes*) on separate connections, so that records delay neither Raft messages
//! nor coordination. A lane opens with its first command, and closes when the link breaks or a ping gets no response. A
//! command is sent once, over one hop. If the lane breaks before the response, the command *may have happened*, and this
//! module does not retry it.
//!
//! Pending commands are limited to `limits::FORWARD_HELD_BYTES_MAX` per peer; further ones are rejected immediately.
//! Coordination has half as much again.

use super::directory::Peer;
use super::handshake::check_answerer;
use super::wire::{self, forward_answer::Outcome, forward_frame::Frame, forward_reply::Reply};
use super::{closed, connect, Shared, GREETING_TIMEOUT};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::limits;
use balsa_common::telemetry::chain;
use balsa_common::watch;
use bytes::Bytes;
use slog::{debug, Logger};
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Bytes that a command costs beside its own.
pub(super) const COMMAND_OVERHEAD_BYTES: usize = 64;
/// Calls taken up at a time.
const CALLS_AT_A_TIME: usize = 1024;
/// A lane that has pending commands and no response for this long sends a ping.
const PING_AFTER: Duration = Duration::from_millis(500);
/// The ping may take this long, and the time that the commands before it need on a slow link.
const PING_TIMEOUT: Duration = Duration::from_millis(1_500);
const SLOW_LINK_BYTES_PER_MS: u64 = 1_000;
/// Every release refuses a command for a Raft group that does not exist, without waiting for its disk.
const PING: wire::ForwardRequest = wire::ForwardRequest { number: 0, group: u64::MAX, command: Bytes::new() };

/// Why a forwarded command has no result.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ForwardError {
    /// The other node answers with an error of its own; its code says whether the command may have happened.
    #[error("node {node} returned error {} (term {}, leader {})", failure.code, failure.term, failure.leader_replica)]
    Failure { node: NodeId, failure: wire::Failure },
    /// The command was not sent: it *did not happen*.
    #[error(transparent)]
    NotSent(#[from] NotSent),
    /// The connection broke, or the other node gave up, before an answer came: the command *may have happened*.
    #[error("the command was sent to node {node}, but the connection broke before it responded; it may have happened")]
    Broken { node: NodeId },
}

/// Why a command was not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotSent {
    /// The catalog does not know the node.
    #[error("node {node} is not known; the command was not sent")]
    Unknown { node: NodeId },
    /// There is no connection.
    #[error("node {node} is not connected; the command was not sent")]
    NotConnected { node: NodeId },
    /// Too much is unanswered.
    #[error("{held} bytes of commands to node {node} are pending, the limit is {limit}; the command was not sent")]
    Overloaded { node: NodeId, held: usize, limit: usize },
}

/// A command on its way into the lane.
pub(super) struct Call {
    group: GroupId,
    command: Bytes,
    answer: oneshot::Sender<Result<wire::Applied, ForwardError>>,
    /// Room for as many bytes, until the call is over.
    room: OwnedSemaphorePermit,
}

impl Peer {
    /// Puts a command into the lane.
    pub(super) fn call(
        &self,
        group: GroupId,
        command: Bytes,
        is_coordination: bool,
    ) -> Result<oneshot::Receiver<Result<wire::Applied, ForwardError>>, NotSent> {
        let node = self.node;
        if !self.is_up() {
            return Err(NotSent::NotConnected { node });
        }
        let bytes = command.len() + COMMAND_OVERHEAD_BYTES;
        // Large puts always leave room for keep-alives.
        let has_share = is_coordination && 8 * bytes <= self.coordination_room.available_permits();
        let take = |room: &Arc<Semaphore>| room.clone().try_acquire_many_owned(bytes as u32);
        let room =
            take(&self.calls_room).or_else(|full| if has_share { take(&self.coordination_room) } else { Err(full) });
        let room = room.map_err(|_| {
            let limit = limits::FORWARD_HELD_BYTES_MAX;
            NotSent::Overloaded { node, held: limit - self.calls_room.available_permits(), limit }
        })?;
        let (answer, answered) = oneshot::channel();
        let call = Call { group, command, answer, room };
        let lane = if is_coordination { &self.coordination_calls } else { &self.calls };
        lane.send(call).map_err(|_| NotSent::NotConnected { node })?;
        Ok(answered)
    }
}

/// Starts the lane to `peer`.
pub(super) fn spawn(shared: Arc<Shared>, peer: Arc<Peer>, calls: mpsc::UnboundedReceiver<Call>) {
    let mut stage = shared.stage.clone();
    let up = peer.up.subscribe();
    let log = shared.log.clone();
    let lane = Lane { shared, node: peer.node, peer, calls, up, waiting: VecDeque::new(), log };
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = closed(&mut stage) => {}
            () = lane.run() => {}
        }
    });
}

/// The two directions of a forwarding stream.
type Opened = (mpsc::Sender<wire::ForwardFrame>, Streaming<wire::ForwardReply>);

/// Connects and greets.
pub(super) async fn open(shared: &Shared, peer: &Peer, address: &str, hello: wire::Hello) -> Result<Opened, String> {
    let incarnation = peer.known.borrow().incarnation().ok_or("the peer left the cluster")?;
    let mut client = connect(address, shared.tls.as_ref(), GREETING_TIMEOUT).await.map_err(|error| chain(&error))?;
    let (frames, outgoing) = mpsc::channel(1);
    frames.try_send(wire::ForwardFrame { frame: Some(Frame::Hello(hello)) }).expect("the channel is new");
    let refused = |status: tonic::Status| status.message().to_owned();
    let mut replies = client.forward(ReceiverStream::new(outgoing)).await.map_err(refused)?.into_inner();
    let hello = match replies.message().await.map_err(refused)?.and_then(|reply| reply.reply) {
        Some(Reply::Hello(hello)) => Some(hello),
        _ => None,
    };
    let as_of = shared.directory.revision();
    check_answerer(&shared.me, hello, peer.node, incarnation, as_of).map_err(|error| error.to_string())?;
    Ok((frames, replies))
}

struct Lane {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    node: NodeId,
    calls: mpsc::UnboundedReceiver<Call>,
    up: watch::Receiver<Option<Arc<str>>>,
    /// Taken up, and not sent yet.
    waiting: VecDeque<Call>,
    log: Logger,
}

async fn down(up: &mut watch::Receiver<Option<Arc<str>>>) {
    let _ = up.wait_for(Option::is_none).await;
}

/// What became of a call that was sent.
type Asked = BTreeMap<u64, (oneshot::Sender<Result<wire::Applied, ForwardError>>, OwnedSemaphorePermit)>;

#[derive(Clone, Copy, PartialEq)]
enum Ping {
    None,
    Due,
    Sent,
}

impl Lane {
    async fn run(mut self) {
        while let Some(call) = self.calls.recv().await {
            self.waiting.push_back(call);
            let reason = match tokio::time::timeout(GREETING_TIMEOUT, self.open()).await {
                Ok(Ok((frames, replies))) => {
                    let mut asked = Asked::new();
                    let reason = self.carry(frames, replies, &mut asked).await;
                    for (answer, _room) in asked.into_values() {
                        let _ = answer.send(Err(ForwardError::Broken { node: self.node }));
                    }
                    reason
                }
                Ok(Err(reason)) => reason,
                Err(_) => "the handshake timed out".to_owned(),
            };
            debug!(self.log, "outgoing forwarding stream closed"; "node" => %self.node, "reason" => reason);
            self.refuse_waiting();
        }
    }

    async fn open(&mut self) -> Result<Opened, String> {
        let address = self.up.borrow_and_update().clone().ok_or("the peer connection is down")?;
        open(&self.shared, &self.peer, &address, self.shared.hello(self.node)).await
    }

    /// Asks and takes answers until the lane breaks; says why it did.
    async fn carry(
        &mut self,
        frames: mpsc::Sender<wire::ForwardFrame>,
        mut replies: Streaming<wire::ForwardReply>,
        asked: &mut Asked,
    ) -> String {
        let (mut number, mut calls, mut up) = (0, Vec::new(), self.up.clone());
        let (mut timer, mut heard_at, mut ping) = (pin!(sleep(PING_AFTER)), Instant::now(), Ping::None);
        loop {
            tokio::select! {
                biased;
                () = down(&mut up) => return "the peer connection broke".to_owned(),
                reply = replies.message() => match reply {
                    Ok(Some(wire::ForwardReply { reply: Some(Reply::Answers(answers)) })) => {
                        heard_at = Instant::now();
                        if std::mem::replace(&mut ping, Ping::None) != Ping::None {
                            timer.as_mut().reset(heard_at + PING_AFTER);
                        }
                        answers.answers.into_iter().for_each(|answer| self.settle(answer, asked));
                    }
                    Ok(Some(_)) => return "received an unexpected reply".to_owned(),
                    Ok(None) => return "closed by the peer".to_owned(),
                    Err(status) => return status.message().to_owned(),
                },
                () = &mut timer, if !asked.is_empty() => match ping {
                    Ping::None if heard_at.elapsed() < PING_AFTER => timer.as_mut().reset(heard_at + PING_AFTER),
                    Ping::None => {
                        ping = Ping::Due;
                        timer.as_mut().reset(Instant::now() + self.ping_timeout(asked));
                    }
                    Ping::Due | Ping::Sent => return "a ping got no response".to_owned(),
                },
                permit = frames.reserve(), if !self.waiting.is_empty() || ping == Ping::Due => {
                    let Ok(permit) = permit else { return "the stream was closed".to_owned() };
                    if asked.is_empty() {
                        heard_at = Instant::now();
                    }
                    let requests = if ping == Ping::Due {
                        ping = Ping::Sent;
                        wire::ForwardRequests { requests: vec![PING] }
                    } else {
                        self.next_requests(&mut number, asked)
                    };
                    permit.send(wire::ForwardFrame { frame: Some(Frame::Requests(requests)) });
                }
                // While the link stays up, a new address means that it has left a relay.
                _ = self.up.changed(), if asked.is_empty() && self.waiting.is_empty() && self.calls.is_empty() => {
                    return "the peer has a new address".to_owned();
                }
                count = self.calls.recv_many(&mut calls, CALLS_AT_A_TIME) => {
                    if count == 0 {
                        return "the node is stopping".to_owned();
                    }
                    self.waiting.extend(calls.drain(..));
                }
            }
        }
    }

    fn ping_timeout(&self, asked: &Asked) -> Duration {
        let bytes: usize = asked.values().map(|(_, room)| room.num_permits()).sum();
        PING_TIMEOUT * self.shared.timeout_factor + Duration::from_millis(bytes as u64 / SLOW_LINK_BYTES_PER_MS)
    }

    /// Numbers what waits, up to the size of a frame. From here on it may happen.
    fn next_requests(&mut self, number: &mut u64, asked: &mut Asked) -> wire::ForwardRequests {
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while let Some(call) = self.waiting.pop_front() {
            let Call { group, command, answer, room } = call;
            if answer.is_closed() {
                continue; // whoever asked has gone: it does not happen
            }
            *number += 1;
            bytes += room.num_permits();
            requests.push(wire::ForwardRequest { number: *number, group: group.0, command });
            asked.insert(*number, (answer, room));
            if bytes >= limits::PEER_BATCH_BYTES_MAX {
                break;
            }
        }
        wire::ForwardRequests { requests }
    }

    fn settle(&self, answer: wire::ForwardAnswer, asked: &mut Asked) {
        let Some((waiting, _room)) = asked.remove(&answer.number) else {
            debug!(self.log, "ignoring a response that matches no pending request"; "node" => %self.node, "number" => answer.number);
            return;
        };
        let node = self.node;
        let _ = waiting.send(match answer.outcome {
            Some(Outcome::Applied(applied)) => Ok(applied),
            Some(Outcome::Failure(failure)) => Err(ForwardError::Failure { node, failure }),
            None => Err(ForwardError::Broken { node }),
        });
    }

    /// Nothing of what waits was sent.
    fn refuse_waiting(&mut self) {
        while let Ok(call) = self.calls.try_recv() {
            self.waiting.push_back(call);
        }
        for call in self.waiting.drain(..) {
            let _ = call.answer.send(Err(NotSent::NotConnected { node: self.node }.into()));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
