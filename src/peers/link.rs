//! The dialing side of a link: one task per peer that connects, performs the handshake, sends queued messages, and
//! reconnects.
//!
//! When a working connection breaks, the task reconnects once immediately. If that fails, it reports the peer as lost,
//! drops the peer's queued messages, and retries with a growing backoff, which an incoming connection from the peer
//! cuts short. A peer may have moved, so each attempt tries all known addresses, starting with the last one that
//! worked; the handshake shows whether it reached the right node. Last come the addresses of a [`detour`].
//!
//! A killed process resets its sockets and refuses connections, so its loss is detected within milliseconds. A dead
//! connection that stays open is detected by timeout: if batches are unacknowledged for [`SILENCE_LOST`] the peer is
//! reported as lost, and after [`SILENCE_BROKEN`] the stream is closed. An idle connection costs nothing and reveals
//! nothing; Raft's heartbeats give it something to acknowledge. A peer also counts as lost while it sends nothing on
//! its own stream, because a link is useless in one direction.
//!
//! The link never retries messages. Those in flight when a stream breaks are lost, and Raft resends them.

use super::detour;
use super::directory::{Peer, Whereabouts};
use super::handshake::{check_answerer, HandshakeError};
use super::outbox::{is_small_append, weight_of, Outbox, Outgoing};
use super::parts::Part;
use super::sequences::RolledBack;
use super::window::Window;
use super::wire::{self, link_frame::Frame, link_reply::Reply, GroupMessage};
use super::{closed, connect, PeerEvent, Shared, Stage, GREETING_TIMEOUT};
use balsa_common::backoff::Backoff;
use balsa_common::ids::Incarnation;
use balsa_common::level::Level;
use balsa_common::random::Random;
use balsa_common::telemetry::chain;
use balsa_common::watch;
use balsa_net::relay;
use slog::{debug, info, warn};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// How long the attempt right after a break may take before the peer is reported lost.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long batches may be on their way before the peer is reported lost.
const SILENCE_LOST: Duration = Duration::from_secs(1);
/// How long batches may stay unacknowledged before the stream is closed.
const SILENCE_BROKEN: Duration = Duration::from_secs(2);
/// How long a connection that carried nothing must have stood to count as a good one.
const PROVEN_AFTER: Duration = Duration::from_millis(500);

/// Starts the task that keeps the link to `peer`.
pub(super) fn spawn(
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    mailbox: mpsc::UnboundedReceiver<Vec<GroupMessage>>,
) -> JoinHandle<()> {
    let mut stage = shared.stage.clone();
    let mut link = Link::new(shared, peer, mailbox);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = link.run() => {}
            () = closed(&mut stage) => {}
        }
        link.peer.set_up(None);
    })
}

struct Link {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    mailbox: mpsc::UnboundedReceiver<Vec<GroupMessage>>,
    known: watch::Receiver<Whereabouts>,
    /// Where it was reached last.
    good: Option<Arc<str>>,
    stage: watch::Receiver<Stage>,
    outbox: Outbox,
    window: Window,
    backoff: Backoff,
    random: Random,
    reported: Reported,
    /// Whether the connection is or was good for something. One that was not is followed by a pause, or a peer that
    /// greets and hangs up would keep both sides busy.
    proven: bool,
    /// What kept us from connecting, as logged last.
    problem: Option<String>,
    /// Why the last connection ended. The log tells once it is known whether the peer is lost.
    broke: Option<String>,
}

/// What the driver was told of the peer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reported {
    Nothing,
    Up { boot: u64 },
    Lost,
}

/// A stream that passed the handshake.
struct Connection {
    frames: mpsc::Sender<wire::LinkFrame>,
    replies: Streaming<wire::LinkReply>,
    boot: u64,
    address: Arc<str>,
    incarnation: Option<Incarnation>,
    level: Level,
}

#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("{address} is unreachable")]
    Unreachable { address: String, source: tonic::transport::Error },
    #[error("{address} did not complete the handshake within {} ms", limit.as_millis())]
    TimedOut { address: String, limit: Duration },
    #[error("{address} is not ready: {reason}")]
    NotReady { address: String, reason: String },
    #[error("{address} rejected this node: {reason}")]
    Refused { address: String, reason: String },
    #[error("this node rejected {address}")]
    Handshake { address: String, source: HandshakeError },
    #[error("the node at {address} is missing acknowledged writes")]
    RolledBack { address: String, source: RolledBack },
}

fn nobody_listens(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let mut of_the_system = causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    of_the_system.any(|cause| cause.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Why a connection was left.
enum End {
    Broken(String),
    /// The peer is not, or not there, what it was when we connected.
    Changed,
    /// It goes through a relay, which is no longer needed.
    DirectPathWorks,
    Stopping,
}

impl Link {
    fn new(shared: Arc<Shared>, peer: Arc<Peer>, mailbox: mpsc::UnboundedReceiver<Vec<GroupMessage>>) -> Link {
        Link {
            known: peer.known.subscribe(),
            good: None,
            stage: shared.stage.clone(),
            outbox: Outbox::default(),
            window: Window::new(None),
            backoff: Backoff::BACKGROUND,
            random: Random::new(shared.seed ^ u64::from(peer.node.0) << 32),
            reported: Reported::Nothing,
            proven: false,
            problem: None,
            broke: None,
            shared,
            peer,
            mailbox,
        }
    }

    async fn run(&mut self) {
        while let Some(target) = self.target().await {
            let attempted = self.attempt(&target).await;
            let is_stopped = attempted.as_ref().is_err_and(|errors| errors.iter().all(|error| nobody_listens(error)));
            self.peer.is_stopped.store(is_stopped, Ordering::Relaxed);
            self.peer.tried.send_replace(true);
            match attempted {
                Ok(connection) => match self.carry(connection).await {
                    End::Stopping => return,
                    End::DirectPathWorks => {
                        info!(self.shared.log, "a cut link works again"; "peer" => %self.peer.node);
                        self.good = None;
                        self.outbox.restart_parts();
                        continue; // the peer stays up, or the requests that were forwarded to it would fail
                    }
                    End::Changed => {
                        debug!(self.shared.log, "the peer's entry in the cluster metadata changed"; "peer" => %self.peer.node)
                    }
                    End::Broken(reason) => {
                        debug!(self.shared.log, "peer connection broke"; "peer" => %self.peer.node, "reason" => &reason);
                        self.broke = Some(reason);
                        self.peer.set_up(None);
                        if self.proven {
                            self.backoff.reset();
                        } else {
                            let pause = self.backoff.next(self.random.draw());
                            if self.pause(pause).await.is_none() {
                                return;
                            }
                        }
                    }
                },
                Err(errors) => {
                    self.failed(&errors);
                    let needs_a_human = |error: &ConnectError| {
                        matches!(error, ConnectError::Refused { .. } | ConnectError::Handshake { .. })
                    };
                    let pause = match errors.iter().all(needs_a_human) {
                        true => Backoff::BACKGROUND.longest().next(self.random.draw()),
                        false => self.backoff.next(self.random.draw()),
                    };
                    if self.pause(pause).await.is_none() {
                        return;
                    }
                }
            }
            self.peer.set_up(None);
            self.outbox.restart_parts();
        }
    }

    /// Where the peer may be, as soon as the catalog knows it; `None` when there is nothing left to do.
    async fn target(&mut self) -> Option<Whereabouts> {
        loop {
            let target = self.known.borrow_and_update().clone();
            if *self.stage.borrow() != Stage::Running {
                return None;
            }
            if target.catalog.is_some() {
                return Some(target);
            }
            self.reported = Reported::Nothing;
            self.pause(Duration::MAX).await?;
        }
    }

    /// One attempt to connect and greet, at one address after the other. The first that fails tells that the peer is
    /// lost.
    async fn attempt(&mut self, target: &Whereabouts) -> Result<Connection, Vec<ConnectError>> {
        let detours = detour::addresses(&self.shared, self.peer.node);
        let mut addresses = target.addresses();
        addresses.extend(detours.iter().map(String::as_str));
        addresses.sort_by_key(|address| self.good.as_deref() != Some(*address));
        let incarnation = target.incarnation().flatten();
        let mut errors = Vec::new();
        for address in addresses {
            let was_up = matches!(self.reported, Reported::Up { .. });
            let limit = if was_up { RECONNECT_TIMEOUT } else { GREETING_TIMEOUT } * self.shared.timeout_factor;
            let began = Instant::now();
            let greeted = tokio::time::timeout(limit, self.greet(address, incarnation, limit)).await;
            match greeted.unwrap_or(Err(ConnectError::TimedOut { address: address.to_owned(), limit })) {
                Ok(connection) => {
                    self.window = Window::new(Some(began.elapsed()));
                    self.good = Some(connection.address.clone());
                    return Ok(connection);
                }
                Err(error) => {
                    self.lost(&chain(&error)).await;
                    errors.push(error);
                }
            }
        }
        Err(errors)
    }

    async fn greet(
        &self,
        at: &str,
        incarnation: Option<Incarnation>,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let address = || at.to_owned();
        let refused = |status: tonic::Status| {
            let (address, reason) = (address(), status.message().to_owned());
            match status.code() {
                // Numbers are never given again: whom one node does not know any more, nobody will.
                tonic::Code::NotFound | tonic::Code::DataLoss => {
                    self.shared.dismissals.hear(&status);
                    self.shared.left.send_replace(true);
                    ConnectError::Refused { address, reason }
                }
                tonic::Code::FailedPrecondition => ConnectError::Refused { address, reason },
                _ => ConnectError::NotReady { address, reason },
            }
        };
        let connected = connect(at, self.shared.tls.as_ref(), limit).await;
        let mut client = connected.map_err(|source| ConnectError::Unreachable { address: address(), source })?;
        let (frames, outgoing) = mpsc::channel(1);
        let hello = self.shared.padded_hello(self.peer.node);
        frames.try_send(wire::LinkFrame { frame: Some(Frame::Hello(hello)) }).expect("the channel is new");
        let mut replies = client.link(ReceiverStream::new(outgoing)).await.map_err(refused)?.into_inner();
        let hello = match replies.message().await.map_err(refused)?.and_then(|reply| reply.reply) {
            Some(Reply::Hello(hello)) => Some(hello),
            _ => None,
        };
        let (as_of, runs) = (self.shared.directory.revision(), hello.as_ref().map(|hello| hello.runs.clone()));
        let speaker = check_answerer(&self.shared.me, hello, self.peer.node, incarnation, as_of)
            .and_then(|speaker| self.peer.known.borrow().hold_level(speaker.node, speaker.level).map(|()| speaker))
            .map_err(|source| ConnectError::Handshake { address: address(), source })?;
        let accepted = self.shared.sequences.accept((speaker.node, speaker.incarnation), &runs.unwrap_or_default());
        accepted.map_err(|source| ConnectError::RolledBack { address: address(), source })?;
        let (boot, level) = (speaker.boot, speaker.level);
        Ok(Connection { frames, replies, boot, address: at.into(), incarnation, level })
    }

    /// Sends what waits until the stream ends.
    async fn carry(&mut self, connection: Connection) -> End {
        let Connection { frames, mut replies, boot, address, incarnation, level } = connection;
        let since = Instant::now();
        self.proven = false;
        self.peer.meter.note_heard();
        self.connected(boot, &address).await;
        let [lost_after, broken_after] = [SILENCE_LOST, SILENCE_BROKEN].map(|limit| limit * self.shared.timeout_factor);
        let mut timeout = pin!(tokio::time::sleep(lost_after));
        let is_relayed = relay::target(&address).is_some();
        let (shared, peer) = (self.shared.clone(), self.peer.clone());
        let mut direct_path_works = Box::pin(detour::direct_path_works(&shared, &peer));
        loop {
            let may_send = self.may_send();
            tokio::select! {
                biased;
                reply = replies.message() => {
                    let taken = take_reply(reply, &mut self.window);
                    self.proven |= taken.is_ok() || since.elapsed() >= PROVEN_AFTER;
                    if let Err(reason) = taken {
                        return End::Broken(reason);
                    }
                    self.window.take_delay().into_iter().for_each(|delay| self.peer.meter.record_delay(delay));
                    if self.peer.meter.is_unheard(self.shared.timeout_factor) {
                        self.lost("it sends nothing, so it probably cannot connect to this node's peer port").await;
                    } else if self.reported == Reported::Lost {
                        self.connected(boot, &address).await;
                    }
                }
                changed = self.stage.changed() => {
                    if changed.is_err() {
                        return End::Stopping;
                    }
                    break;
                }
                _ = self.known.changed() => {
                    let known = self.known.borrow();
                    let is_there = is_relayed || known.addresses().contains(&&*address);
                    let is_same = known.incarnation() == Some(incarnation) && is_there;
                    if !is_same || known.hold_level(self.peer.node, level).is_err() {
                        return End::Changed;
                    }
                }
                () = &mut direct_path_works, if is_relayed => return End::DirectPathWorks,
                permit = frames.reserve(), if may_send => {
                    let Ok(permit) = permit else { return End::Broken("the stream was closed".to_owned()) };
                    self.take_mail(); // this branch may win for as long as entries wait
                    permit.send(self.next_frame());
                }
                turn = self.mailbox.recv() => {
                    let Some(messages) = turn else { return End::Stopping };
                    self.peer.release(self.outbox.push(messages, self.window.allowance()));
                    self.take_mail();
                    // At once, if it can go: another round of this loop would ask first whatever else it listens to.
                    if let (true, Ok(permit)) = (self.may_send(), frames.try_reserve()) {
                        permit.send(self.next_frame());
                    }
                }
                () = &mut timeout, if !self.window.is_empty() => {
                    let silence = self.window.silence(Instant::now());
                    if silence >= broken_after {
                        self.peer.meter.record_delay(silence);
                        return End::Broken(format!("the peer accepted no messages for {} ms", silence.as_millis()));
                    }
                    if silence >= lost_after {
                        self.lost("the peer accepts no messages").await;
                    }
                    let until = if silence >= lost_after { broken_after } else { lost_after };
                    timeout.as_mut().reset(Instant::now() + (until - silence));
                }
            }
        }
        self.flush(frames, replies).await;
        End::Stopping
    }

    /// Sends the waiting batches, then ends the stream and waits until the other side took it. The caller bounds the time.
    async fn flush(&mut self, frames: mpsc::Sender<wire::LinkFrame>, mut replies: Streaming<wire::LinkReply>) {
        self.take_mail();
        self.window = Window::new(None);
        while self.may_send() {
            if frames.send(self.next_frame()).await.is_err() {
                return;
            }
            self.window = Window::new(None); // no reply is read until the end
        }
        drop(frames);
        while let Ok(Some(_)) = replies.message().await {}
    }

    /// Takes in all turns that wait. Their bytes are bounded where they were queued.
    fn take_mail(&mut self) {
        while let Ok(messages) = self.mailbox.try_recv() {
            self.peer.release(self.outbox.push(messages, self.window.allowance()));
        }
    }

    fn may_send(&self) -> bool {
        self.window.takes_frames() && self.outbox.can_send(self.window.allowance())
    }

    fn next_frame(&mut self) -> wire::LinkFrame {
        let (reports, mut allowance) = (self.peer.meter.take_reports(), self.window.allowance());
        if !reports.is_empty() {
            allowance.frame_bytes = 0; // a part could not carry them
            self.outbox.coordination.clone_from(&self.shared.directory.coordination());
        }
        let (outgoing, freed_bytes) = self.outbox.take(allowance);
        self.peer.release(freed_bytes);
        self.shared.health.count_traffic(freed_bytes);
        let frame = match outgoing {
            Outgoing::Batch(messages) => {
                let now = Instant::now();
                if messages.iter().any(is_small_append) {
                    self.window.note_small_append(now);
                }
                let acknowledge = self.window.sent(freed_bytes, !reports.is_empty(), now);
                Frame::Batch(wire::Batch { acknowledge, reports, ..self.batch_of(messages) })
            }
            Outgoing::Part(Part { entry_bytes, data, last }) => {
                let acknowledge = self.window.sent(data.len() + weight_of(last.as_slice()), false, Instant::now());
                let batch = last.map(|append| self.batch_of(vec![append]));
                Frame::Part(wire::EntryPart { entry_bytes, data, batch, acknowledge })
            }
        };
        wire::LinkFrame { frame: Some(frame) }
    }

    fn batch_of(&self, messages: Vec<GroupMessage>) -> wire::Batch {
        let report = &self.shared.report;
        let (free_bytes, spare_bytes) = (&report.free_bytes, &report.spare_bytes);
        wire::Batch {
            messages,
            clock_ms: report.clock_ms.load(Ordering::Relaxed),
            free_bytes: free_bytes.load(Ordering::Relaxed).saturating_add(spare_bytes.load(Ordering::Relaxed)),
            reserve_reached: report.reserve_reached.load(Ordering::Relaxed),
            sequence: self.shared.sequences.report(),
            ..wire::Batch::default()
        }
    }

    /// The peer takes what we send.
    async fn connected(&mut self, boot: u64, address: &Arc<str>) {
        self.problem = None;
        let broke = self.broke.take();
        self.peer.set_up(Some(address.clone()));
        if self.reported != (Reported::Up { boot }) {
            self.reported = Reported::Up { boot };
            let how = if relay::target(address).is_some() { " through a relay" } else { "" };
            info!(self.shared.log, "node is connected{}", how; "peer" => %self.peer.node);
            self.tell(PeerEvent::Up(self.peer.node)).await;
        } else if let Some(reason) = broke {
            info!(self.shared.log, "reconnected to a peer"; "peer" => %self.peer.node, "reason" => reason);
        }
    }

    /// The peer does not take what we send. The driver is told once.
    async fn lost(&mut self, reason: &str) {
        self.peer.set_up(None);
        if matches!(self.reported, Reported::Up { .. }) {
            self.reported = Reported::Lost;
            self.problem = Some(reason.to_owned());
            warn!(self.shared.log, "node is unreachable"; "peer" => %self.peer.node, "reason" => reason,
                "advice" => "start it, or repair its network; see `balsa manual troubleshooting/a-lost-node`");
            self.tell(PeerEvent::Lost(self.peer.node)).await;
        }
    }

    /// An attempt failed: what waits would be stale when the next one succeeds.
    fn failed(&mut self, errors: &[ConnectError]) {
        let texts: Vec<String> = errors.iter().map(|error| chain(error)).collect();
        let text = texts.join("; ");
        self.take_mail();
        self.peer.drop_queued(&self.outbox.drain());
        // That nobody listens where a node was lost is no news.
        let is_told = self.reported == Reported::Lost && errors.iter().all(|error| nobody_listens(error));
        if !is_told && self.problem.as_ref() != Some(&text) {
            info!(self.shared.log, "cannot connect to a peer yet"; "peer" => %self.peer.node, "reason" => &text);
            self.problem = Some(text);
        }
    }

    /// Waits before the next attempt; what is sent meanwhile is dropped. Cut short when the peer calls us or the
    /// catalog changes. `None` when there is nothing left to do.
    async fn pause(&mut self, pause: Duration) -> Option<()> {
        let peer = self.peer.clone();
        let mut over = pin!(tokio::time::sleep(pause.min(Duration::from_secs(3600))));
        loop {
            tokio::select! {
                biased;
                _ = self.stage.changed() => return None,
                () = &mut over => return Some(()),
                () = peer.dial_now.notified() => return Some(()),
                changed = self.known.changed() => return changed.ok(),
                stale = self.mailbox.recv() => self.peer.drop_queued(&stale?),
            }
        }
    }

    async fn tell(&self, event: PeerEvent) {
        if self.shared.events.send(event).await.is_err() {
            debug!(self.shared.log, "this node no longer processes peer messages");
        }
    }
}

/// Processes one reply. Returns the reason if the stream cannot continue.
fn take_reply(reply: Result<Option<wire::LinkReply>, tonic::Status>, window: &mut Window) -> Result<(), String> {
    let reply = reply.map_err(|status| status.message().to_owned())?;
    match reply.ok_or("closed by the peer")?.reply {
        Some(Reply::Received(through)) if window.taken(through, Instant::now()) => Ok(()),
        Some(Reply::Received(through)) => Err(format!("{through} batches acknowledged, fewer were sent")),
        Some(Reply::Hello(_)) | None => Err("received an unexpected reply".to_owned()),
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
