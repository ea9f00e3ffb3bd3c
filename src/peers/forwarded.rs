//! Commands that other nodes forward to this one: the receiving side.
//!
//! Submits them to the driver in the order in which they must be proposed, and streams the responses back in batches as
//! they complete, in any order. There is one task per stream and none per command. If a [`Responder`] is dropped
//! without a response, the command is reported as *may have happened*.
//!
//! A node that has more pending commands than a correct node would send is disconnected.

use super::forward::COMMAND_OVERHEAD_BYTES;
use super::inbound::{caller, first};
use super::wire::{self, forward_answer::Outcome, forward_frame::Frame, forward_reply::Reply};
use super::{closed, PeerEvent, Shared, Stage};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::limits;
use balsa_common::watch;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use slog::debug;
use std::sync::Arc;
use tokio::sync::{mpsc, OwnedSemaphorePermit, Semaphore};
use tonic::{Status, Streaming};

/// More than an honest asker holds, since its count runs ahead of ours.
const HELD_BYTES_MAX: usize = 2 * limits::FORWARD_HELD_BYTES_MAX;
/// Answers sent at a time.
const ANSWERS_AT_A_TIME: usize = 1024;

/// The answers of a lane.
pub(super) type ForwardStream = BoxStream<'static, Result<wire::ForwardReply, Status>>;

/// A command forwarded by another node.
#[derive(Debug)]
pub struct Forwarded {
    /// Who passes it on.
    pub from: NodeId,
    /// The group it is for.
    pub group: GroupId,
    /// The command; not looked at yet.
    pub command: Bytes,
    /// Where the answer goes.
    pub respond: Responder,
}

/// Takes the one answer to a forwarded command. Dropped without one, it answers *may have happened*.
#[derive(Debug)]
pub struct Responder {
    number: u64,
    outcome: Option<Outcome>,
    answers: mpsc::UnboundedSender<wire::ForwardAnswer>,
    /// Room for the command, until it is answered.
    _room: OwnedSemaphorePermit,
}

impl Responder {
    /// Answers. Never blocks; if the asker has gone, nothing happens.
    pub fn answer(mut self, result: Result<wire::Applied, wire::Failure>) {
        self.outcome = Some(result.map_or_else(Outcome::Failure, Outcome::Applied));
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let answer = wire::ForwardAnswer { number: self.number, outcome: self.outcome.take() };
        let _ = self.answers.send(answer);
    }
}

/// Serves one lane.
pub(super) async fn accept(
    shared: Arc<Shared>,
    greeting: OwnedSemaphorePermit,
    mut frames: Streaming<wire::ForwardFrame>,
) -> Result<ForwardStream, Status> {
    let hello = match first(&mut frames).await?.and_then(|frame| frame.frame) {
        Some(Frame::Hello(hello)) => Some(hello),
        _ => None,
    };
    let is_padded = hello.as_ref().is_some_and(|hello| !hello.padding.is_empty());
    let node = caller(&shared, hello)?.0.node;
    drop(greeting);
    let hello = if is_padded { shared.padded_hello(node) } else { shared.hello(node) };
    let hello = wire::ForwardReply { reply: Some(Reply::Hello(hello)) };
    let (answers, outgoing) = mpsc::unbounded_channel();
    let (ended, end) = watch::channel(false);
    let stage = shared.stage.clone();
    tokio::spawn(async move {
        let mut stage = shared.stage.clone();
        tokio::select! {
            biased;
            () = closed(&mut stage) => {}
            reason = receive(&shared, node, frames, answers) => {
                debug!(shared.log, "incoming forwarding stream closed"; "node" => %node, "reason" => reason);
            }
        }
        ended.send_replace(true);
    });
    Ok(stream::once(async { Ok(hello) }).chain(answer_stream(outgoing, end, stage)).boxed())
}

/// Receives commands until the stream ends; says why it did.
async fn receive(
    shared: &Shared,
    from: NodeId,
    mut frames: Streaming<wire::ForwardFrame>,
    answers: mpsc::UnboundedSender<wire::ForwardAnswer>,
) -> String {
    let room = Arc::new(Semaphore::new(HELD_BYTES_MAX));
    loop {
        let requests = match frames.message().await {
            Ok(Some(wire::ForwardFrame { frame: Some(Frame::Requests(requests)) })) => requests.requests,
            Ok(Some(_)) => return "received an unexpected frame".to_owned(),
            Ok(None) => return "closed by the peer".to_owned(),
            Err(status) => return status.message().to_owned(),
        };
        let mut batch = Vec::with_capacity(requests.len());
        for wire::ForwardRequest { number, group, command } in requests {
            let bytes = command.len() + COMMAND_OVERHEAD_BYTES;
            let Ok(room) = room.clone().try_acquire_many_owned(bytes as u32) else {
                return format!("more than {HELD_BYTES_MAX} bytes of the peer's commands are pending");
            };
            let respond = Responder { number, outcome: None, answers: answers.clone(), _room: room };
            batch.push(Forwarded { from, group: GroupId(group), command, respond });
        }
        if batch.is_empty() {
            continue;
        }
        if shared.events.send(PeerEvent::Forwarded(batch)).await.is_err() {
            return "this node no longer processes peer messages".to_owned();
        }
    }
}

/// The answers as they come, until the asker has gone or the node closes.
fn answer_stream(
    outgoing: mpsc::UnboundedReceiver<wire::ForwardAnswer>,
    end: watch::Receiver<bool>,
    stage: watch::Receiver<Stage>,
) -> impl futures::Stream<Item = Result<wire::ForwardReply, Status>> {
    stream::unfold((outgoing, end, stage), |(mut outgoing, mut end, mut stage)| async move {
        let mut answers = Vec::new();
        tokio::select! {
            biased;
            () = closed(&mut stage) => return None,
            count = outgoing.recv_many(&mut answers, ANSWERS_AT_A_TIME) => if count == 0 {
                // Nobody is left who could answer: the asker must see the stream end, and call what is open broken.
                return None;
            },
            _ = end.wait_for(|ended| *ended) => return None,
        }
        let reply = wire::ForwardReply { reply: Some(Reply::Answers(wire::ForwardAnswers { answers })) };
        Some((Ok(reply), (outgoing, end, stage)))
    })
}

#[cfg(all(test, not(madsim)))]
mod tests;
