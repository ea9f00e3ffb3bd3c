//! The receiving side of a link: checks the handshake, delivers batches in order, and acknowledges them.
//!
//! A batch counts as delivered once every loop's queue has its part, so a slow driver applies backpressure to its
//! peers. An acknowledgement is sent on request, every [`ACK_BATCHES`] batches or [`ACK_BYTES`], and for the remainder when the
//! stream goes quiet, so that an idle link costs nothing.
//!
//! A message is rejected unless its sender is a replica on the node that made the handshake, because Raft trusts its
//! input.
//!
//! Decoded messages share the buffer of their whole batch, and logs cache their newest entries for a long time. Data
//! that is small compared with a full batch is therefore copied. Otherwise one entry of a quiet partition would pin the
//! megabyte of a busy partition that arrived with it.

use super::directory::{Peer, Whereabouts};
use super::events::LastReport;
use super::handshake::{check_caller, misattributed, HandshakeError, Speaker};
use super::outbox::weight_of;
use super::parts::Assembly;
use super::sequences::Accepted;
use super::wire::{self, link_frame::Frame, link_reply::Reply};
use super::{closed, is_address, Dismissal, PeerAddress, PeerEvent, Shared, GREETING_TIMEOUT};
use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;
use balsa_common::limits;
use bytes::Bytes;
use slog::{debug, warn};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::OwnedSemaphorePermit;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Batches after which they are acknowledged at the latest.
const ACK_BATCHES: u64 = limits::LINK_WINDOW_BATCHES as u64 / 4;
/// Bytes after which they are acknowledged at the latest.
const ACK_BYTES: usize = limits::LINK_WINDOW_BYTES / 4;
/// How long the first unacknowledged batch waits at most, on a stream with little traffic.
const QUIET: Duration = Duration::from_millis(300);

/// What is at least so long shares the memory it came in. That is as large as the batches that a link has brought
/// before, a few times as large as what is kept of it at most: what logs keep is bounded by its own bytes.
const SHARED_BYTES_MIN: usize = limits::PEER_BATCH_BYTES_MAX / 4;

/// The answers of a link.
pub(super) type LinkStream = ReceiverStream<Result<wire::LinkReply, Status>>;

/// A rejection as it goes over the wire. The dialing end logs it and tries again slowly.
pub(super) fn rejection(shared: &Shared, error: &HandshakeError) -> Status {
    let reason = error.to_string();
    shared.log_rejection(&reason);
    match error {
        HandshakeError::Unknown { .. } => Status::not_found(reason),
        // It knows the cluster's id, so it had this place once.
        HandshakeError::Incarnation { node, .. } => Dismissal::replaced(*node).to_wire(),
        _ => Status::failed_precondition(reason),
    }
}

/// The first message of a stream, within bounds.
pub(super) async fn first<T: Send + 'static>(frames: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let first = tokio::time::timeout(GREETING_TIMEOUT, frames.message()).await;
    first.map_err(|_| Status::deadline_exceeded("no handshake was received"))?
}

/// Who calls, if it may.
pub(super) fn caller(
    shared: &Arc<Shared>,
    hello: Option<wire::Hello>,
) -> Result<(Arc<Peer>, Speaker, Accepted), Status> {
    if let Some(dismissal) = hello.as_ref().and_then(|hello| shared.dismissals.given_up(hello, &shared.me)) {
        let refusal = dismissal.to_wire();
        shared.log_rejection(refusal.message());
        return Err(refusal);
    }
    let runs = hello.as_ref().map(|hello| hello.runs.clone()).unwrap_or_default();
    let address = hello.as_ref().map(|hello| hello.address.clone()).filter(|address| is_address(address));
    let checked = check_caller(&shared.me, hello, |node| shared.directory.known(node));
    let speaker = checked.map_err(|error| rejection(shared, &error))?;
    let accepted = shared.sequences.accept((speaker.node, speaker.incarnation), &runs).map_err(|error| {
        shared.log_rejection(&format!("node {} is missing acknowledged writes: {error}", speaker.node));
        Dismissal::rolled_back(shared.me.node_id, error).to_wire()
    })?;
    let peer = match &address {
        Some(address) if speaker.joined > shared.directory.revision() => {
            let (incarnation, address) = (Some(speaker.incarnation), address.clone());
            // What the cluster's level is when it joined, this node has yet to hear.
            let at = PeerAddress { incarnation, address, level: Level::FIRST };
            shared.meet(speaker.node, at, speaker.joined)
        }
        _ => shared.directory.find(speaker.node).ok_or_else(|| Status::internal("the peer is gone"))?,
    };
    let held = peer.known.borrow().hold_level(speaker.node, speaker.level);
    held.map_err(|error| rejection(shared, &error))?;
    // A node that moved can't register before it hears from the leader, who may know its old address alone.
    if let Some(address) = address {
        peer.hear(address);
    }
    // A node that connects to us is reachable, so our link to it can skip its backoff.
    if !peer.is_up() {
        peer.dial_now.notify_one();
    }
    Ok((peer, speaker, accepted))
}

/// Serves one incoming link.
pub(super) async fn accept(
    shared: Arc<Shared>,
    greeting: OwnedSemaphorePermit,
    mut frames: Streaming<wire::LinkFrame>,
) -> Result<LinkStream, Status> {
    let hello = match first(&mut frames).await?.and_then(|frame| frame.frame) {
        Some(Frame::Hello(hello)) => Some(hello),
        _ => None,
    };
    let (peer, speaker, accepted) = caller(&shared, hello)?;
    drop(greeting);
    let (replies, outgoing) = mpsc::channel(4);
    let hello = wire::LinkReply { reply: Some(Reply::Hello(shared.padded_hello(peer.node))) };
    replies.try_send(Ok(hello)).expect("the channel is new");
    let (taken, unacknowledged, unacknowledged_bytes) = (0, 0, 0);
    let inbound = Inbound {
        shared,
        peer,
        speaker,
        accepted,
        frames,
        replies,
        last_report: Default::default(),
        taken,
        unacknowledged,
        unacknowledged_bytes,
    };
    tokio::spawn(inbound.run());
    Ok(ReceiverStream::new(outgoing))
}

struct Inbound {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    /// Who was let in.
    speaker: Speaker,
    accepted: Accepted,
    frames: Streaming<wire::LinkFrame>,
    replies: mpsc::Sender<Result<wire::LinkReply, Status>>,
    last_report: LastReport,
    taken: u64,
    unacknowledged: u64,
    unacknowledged_bytes: usize,
}

impl Inbound {
    async fn run(mut self) {
        let mut newest = self.peer.incoming.subscribe();
        self.peer.incoming.send_modify(|count| *count += 1);
        newest.borrow_and_update();
        // The one before us ends at its next await; what it has in hand was delivered by then, or never is.
        let delivery = self.peer.delivery.clone().lock_owned().await;
        let (mut known, Speaker { node, incarnation, level, .. }) = (self.peer.known.subscribe(), self.speaker);
        let is_over = |now: &Whereabouts| {
            now.incarnation().is_none_or(|known| known.is_some_and(|known| known != incarnation))
                || now.hold_level(node, level).is_err()
        };
        let mut stage = self.shared.stage.clone();
        tokio::select! {
            biased;
            () = closed(&mut stage) => {}
            _ = newest.changed() => {
                debug!(self.shared.log, "replaced by a newer connection"; "node" => %self.peer.node);
            }
            // The peer left, another incarnation replaced it, or its version is now too old. It may reconnect, and is
            // then checked against the current catalog.
            _ = known.wait_for(is_over) => {}
            reason = self.receive() => debug!(self.shared.log, "incoming peer connection closed";
                "node" => %self.peer.node, "reason" => reason),
        }
        drop(delivery);
    }

    /// Receives until the stream ends; says why it did.
    async fn receive(&mut self) -> String {
        let mut assembly = Assembly::default();
        let mut quiet = pin!(tokio::time::sleep(QUIET));
        loop {
            tokio::select! {
                biased;
                frame = self.frames.message() => {
                    let delivered = match frame {
                        Ok(Some(wire::LinkFrame { frame: Some(Frame::Batch(batch)) })) => self.deliver(batch).await,
                        Ok(Some(wire::LinkFrame { frame: Some(Frame::Part(part)) })) => self.join(&mut assembly, part).await,
                        Ok(Some(_)) => return "received an unexpected frame".to_owned(),
                        Ok(None) => return "closed by the peer".to_owned(),
                        Err(status) => return status.message().to_owned(),
                    };
                    if let Err(reason) = delivered {
                        return reason;
                    }
                    if self.unacknowledged <= 1 {
                        quiet.as_mut().reset(tokio::time::Instant::now() + QUIET);
                    }
                }
                () = &mut quiet, if self.unacknowledged > 0 => {
                    self.acknowledge();
                    quiet.as_mut().reset(tokio::time::Instant::now() + QUIET);
                }
            }
        }
    }

    async fn join(&mut self, assembly: &mut Assembly, part: wire::EntryPart) -> Result<(), String> {
        let (bytes, acknowledge) = (part.data.len(), part.acknowledge);
        match assembly.add(part)? {
            Some(batch) => self.deliver(wire::Batch { acknowledge, ..batch }).await?,
            None => self.count_taken(bytes, acknowledge),
        }
        Ok(())
    }

    async fn deliver(&mut self, mut batch: wire::Batch) -> Result<(), String> {
        if let Some(wrong) = misattributed(self.shared.me.node_id, self.peer.node, &batch.messages) {
            warn!(self.shared.log, "peer connection rejected"; "peer" => %self.peer.node, "reason" => &wrong,
                "advice" => "check that node; see `balsa manual troubleshooting/nodes-do-not-find-each-other`");
            let _ = self.replies.try_send(Err(Status::invalid_argument(&wrong)));
            return Err(wrong);
        }
        let heard =
            self.shared.sequences.hear((self.peer.node, self.speaker.incarnation), self.accepted, batch.sequence);
        heard.map_err(|error| error.to_string())?; // its next greeting is refused
        self.shared.health.receive(self.peer.node, batch.reports);
        let bytes = weight_of(&batch.messages);
        part_small(&mut batch.messages);
        let event = PeerEvent::Messages {
            from: self.peer.node,
            messages: batch.messages,
            clock: TimestampMs(batch.clock_ms),
            free_bytes: batch.free_bytes,
            reserve_reached: batch.reserve_reached,
        };
        let sent = self.shared.events.send_after(&mut self.last_report, event).await;
        sent.map_err(|_| "this node no longer processes peer messages".to_owned())?;
        self.shared.health.count_traffic(bytes);
        self.count_taken(bytes, batch.acknowledge);
        Ok(())
    }

    fn count_taken(&mut self, bytes: usize, is_asked: bool) {
        self.peer.meter.note_heard();
        self.taken += 1;
        self.unacknowledged += 1;
        self.unacknowledged_bytes += bytes;
        if is_asked || self.unacknowledged >= ACK_BATCHES || self.unacknowledged_bytes >= ACK_BYTES {
            self.acknowledge();
        }
    }

    /// Says how many batches were taken. If the answers do not flow off, the next one says so too.
    fn acknowledge(&mut self) {
        let reply = wire::LinkReply { reply: Some(Reply::Received(self.taken)) };
        if let Err(TrySendError::Full(_)) = self.replies.try_send(Ok(reply)) {
            return;
        }
        self.unacknowledged = 0;
        self.unacknowledged_bytes = 0;
    }
}

/// Gives what is small memory of its own.
fn part_small(messages: &mut [wire::GroupMessage]) {
    let part = |bytes: &mut Bytes| {
        if !bytes.is_empty() && bytes.len() < SHARED_BYTES_MIN {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    };
    for message in messages.iter_mut().filter_map(|wrapped| wrapped.message.as_mut()) {
        for entry in &mut message.entries {
            part(&mut entry.data);
            part(&mut entry.context);
        }
        if let Some(snapshot) = &mut message.snapshot {
            part(&mut snapshot.data);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
