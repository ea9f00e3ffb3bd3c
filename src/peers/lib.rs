//! The transport between nodes. One link per peer carries the Raft messages of all groups. The crate also
//! forwards commands to leaders and carries the bootstrap handshake.
//!
//! It knows nothing about groups. Incoming data leaves through a channel of [`PeerEvent`]s that the node connects to
//! its driver, and outgoing data enters through [`Peers::send`] and [`Peers::forward`]. It decides only which peers to
//! accept ([`handshake`]) and what to drop when a peer cannot keep up ([`outbox`]).
//!
//! ```text
//!  driver ── send ───> mailbox ──> link (outbox, window) ══ Link stream ═══> inbound ───> PeerEvent ──> driver
//!         ── forward ─> calls ───> lane ══════════════════ Forward stream ═> forwarded ─> PeerEvent ──> driver
//!         ── fetch ──────────────────────────────────────── Fetch ─────────> fetch ─────> PeerEvent ──> driver
//! ```
//!
//! Invariants: one Raft group's appends reach another node's driver in the order of the calls to [`Peers::send`] (some
//! may be lost, none is duplicated, and other messages overtake them as `outbox` describes);
//! two streams from the same node never deliver at the same time; queued data is limited
//! in bytes, and so is data in flight, because the simulated network has no backpressure.
//!
//! One task per peer dials and sends; one per incoming stream receives.

// No interface: fields whose name says it all need no more.
#![allow(missing_docs)]

use balsa_common::ids::{GroupId, Incarnation, NodeId, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits;
use balsa_common::watch;
use balsa_net::dial;
use balsa_net::tls::Connector;
use bytes::Bytes;
use directory::{Directory, Peer};
use dismissal::Dismissals;
use parking_lot::Mutex;
use slog::{debug, warn, Logger};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

mod detour;
mod directory;
mod dismissal;
mod events;
mod fetch;
mod forward;
mod forwarded;
mod handshake;
pub mod health;
mod inbound;
mod introduce;
mod link;
mod outbox;
mod parts;
mod sequences;
mod server;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;
mod window;

pub use dismissal::Dismissal;
pub use events::{Events, PeerEvent};
pub use fetch::{Asked, Piece};
pub use forward::{ForwardError, NotSent};
pub use forwarded::{Forwarded, Responder};
pub use handshake::{HandshakeError, PeerIdentity};
pub use introduce::{introduce, Founder, IntroduceError, Introduction};
pub use sequences::Sequences;
pub use server::{BindError, LinksService, PeerServer};

pub use balsa_wire::peers as wire;

/// How long a stream may take to greet, on either side.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shutdown waits for what is queued to go out.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);
/// Refusals that are not logged again while they are among the last.
const REJECTIONS_REMEMBERED: usize = 16;
/// HTTP/2 windows: one whole batch of a stream, and a little more for all streams of a connection.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;
pub const CONNECTION_WINDOW_BYTES: u32 = 12 << 20;

/// Who a peer is, and where.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerAddress {
    /// The life of its data directory, if recorded. A node that comes with another one is refused.
    pub incarnation: Option<Incarnation>,
    /// `host:port` of its server for peers.
    pub address: String,
    /// The cluster's feature level. A peer that supports less is rejected, because it would skip data that it does not
    /// understand.
    pub level: Level,
}

/// What a node needs to speak with its peers.
#[derive(Debug)]
pub struct PeersOptions {
    pub me: PeerIdentity,
    /// Where other nodes reach this one: it is told to whom we call.
    pub address: String,
    /// The nodes of the cluster, where the configuration has them. These addresses are tried for as long as the node
    /// runs, beside those that the catalog and the peers themselves tell of.
    pub peers: BTreeMap<NodeId, PeerAddress>,
    /// Seed of the jitter between attempts to reconnect.
    pub seed: u64,
    /// Multiplies the timeouts that detect a lost peer. It is 1 with the default election timeout, and grows with it.
    pub timeout_factor: u32,
    pub sequences: Arc<Sequences>,
    pub log: Logger,
}

/// How far messages to one peer got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    pub node: NodeId,
    /// Whether messages go out to it now.
    pub connected: bool,
    /// Bytes that wait for it; a short message counts for more than it has.
    pub queued_bytes: usize,
    /// Messages dropped so far: it was away, or did not keep up.
    pub dropped_messages: u64,
    /// Bytes of these messages.
    pub dropped_bytes: u64,
}

/// What a node says about itself with each batch; set by its driver.
#[derive(Debug, Default)]
struct LocalReport {
    clock_ms: AtomicU64,
    free_bytes: AtomicU64,
    /// Bytes that could be freed at once; of them its reconciler knows.
    spare_bytes: AtomicU64,
    reserve_reached: AtomicBool,
}

/// How far a shutdown got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Running,
    /// Links send what they hold, and end.
    Flushing,
    Closed,
}

/// What all tasks of the peers share.
struct Shared {
    me: PeerIdentity,
    address: String,
    tls: Option<Connector>,
    /// Where each node is, as the configuration says.
    configured: BTreeMap<NodeId, String>,
    seed: u64,
    timeout_factor: u32,
    log: Logger,
    directory: Directory,
    events: Events,
    report: LocalReport,
    health: health::Exchange,
    stage: watch::Receiver<Stage>,
    /// The most recently logged rejections, so that a caller that keeps retrying does not flood the log.
    rejections: Mutex<VecDeque<String>>,
    links: Mutex<Vec<JoinHandle<()>>>,
    /// Another node said that the cluster does not know this one any more.
    left: watch::Sender<bool>,
    dismissals: Dismissals,
    sequences: Arc<Sequences>,
}

/// Ends everything when the last handle goes.
struct Life {
    stage: watch::Sender<Stage>,
    peer_server: PeerServer,
}

/// A handle on the links to all peers. Cheap to clone; when the last one is dropped, all links break.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
    life: Arc<Life>,
}

impl Peers {
    /// Lets peers in and starts to dial them. `events` should be read without pause: what is not taken is
    /// not acknowledged, and a peer that sees no progress for a second takes this node for lost.
    ///
    /// Must be called inside the runtime.
    #[must_use]
    pub fn start(peer_server: PeerServer, options: PeersOptions, events: impl Into<Events>) -> Peers {
        let PeersOptions { me, address, peers, seed, timeout_factor, sequences, log } = options;
        let (stage_sender, stage) = watch::channel(Stage::Running);
        let (events, (directory, report, rejections, links)) = (events.into(), Default::default());
        let configured = peers.iter().map(|(node, peer)| (*node, peer.address.clone())).collect();
        let (left, tls) = (watch::Sender::new(false), peer_server.tls().cloned());
        let shared = Shared {
            me,
            address,
            tls,
            configured,
            seed,
            timeout_factor,
            log,
            directory,
            events,
            report,
            health: Default::default(),
            stage,
            rejections,
            links,
            left,
            dismissals: Dismissals::default(),
            sequences,
        };
        let shared = Arc::new(shared);
        let started = Peers { shared: shared.clone(), life: Arc::new(Life { stage: stage_sender, peer_server }) };
        started.set_peers(peers, Revision::ZERO);
        started.life.peer_server.open(shared);
        started
    }

    /// See [`PeersOptions::timeout_factor`].
    #[must_use]
    pub fn timeout_factor(&self) -> u32 {
        self.shared.timeout_factor
    }

    /// Queues messages for `to`, to go out in this order. Never blocks: when too much waits already, or the node is
    /// unknown or away, they are dropped and counted; Raft sends again.
    pub fn send(&self, to: NodeId, messages: Vec<wire::GroupMessage>) {
        let Some(peer) = self.shared.directory.find(to) else {
            debug!(self.shared.log, "no such peer, messages dropped"; "node" => %to, "messages" => messages.len());
            return;
        };
        peer.queue(messages);
    }

    /// Lets every peer hear from this node: with what waits for it or, if nothing does, with an empty batch. So each
    /// end of a link notices in time that the other is gone, even while no group has anything to say.
    pub fn beat(&self) {
        for peer in self.shared.directory.all().iter().filter(|peer| !peer.meter.has_just_reported()) {
            peer.queue(Vec::new());
        }
    }

    /// The nodes for which so much is queued that leaders should hold their entries back.
    #[must_use]
    pub fn congested(&self) -> Vec<NodeId> {
        self.shared.directory.congested()
    }

    /// What to tell the peers with each batch from now on.
    pub fn set_local_report(&self, clock: TimestampMs, free_bytes: u64, reserve_reached: bool) {
        let report = &self.shared.report;
        report.clock_ms.store(clock.0, Ordering::Relaxed);
        report.free_bytes.store(free_bytes, Ordering::Relaxed);
        report.reserve_reached.store(reserve_reached, Ordering::Relaxed);
    }

    /// Tells the peers of files that go as soon as their room is needed.
    pub fn set_spare_bytes(&self, bytes: u64) {
        self.shared.report.spare_bytes.store(bytes, Ordering::Relaxed);
    }

    /// What was told of them last.
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        self.shared.report.spare_bytes.load(Ordering::Relaxed)
    }

    /// Applies the catalog as of a revision: starts links to new nodes, and closes links to nodes that were removed or
    /// have a new incarnation. A link to an address that the catalog no longer lists stays open if another source still
    /// lists it. Must be called inside the runtime.
    pub fn set_peers(&self, mut peers: BTreeMap<NodeId, PeerAddress>, as_of: Revision) {
        self.shared.directory.set_revision(as_of);
        let told = peers.values().filter(|_| as_of > Revision::ZERO); // else it is the configuration's word
        told.for_each(|peer| self.shared.directory.set_level(peer.level));
        peers.remove(&self.shared.me.node_id);
        for peer in self.shared.directory.all() {
            peer.learn(peers.remove(&peer.node), as_of);
        }
        for (node, address) in peers {
            self.shared.meet(node, address, as_of);
        }
    }

    /// The cluster's level, once the catalog was told.
    #[must_use]
    pub fn cluster_level(&self) -> Option<Level> {
        self.shared.directory.level()
    }

    /// The newest level that this node's program knows.
    #[must_use]
    pub fn own_level(&self) -> Level {
        self.shared.me.level
    }

    /// Names the Raft groups of the catalog and the internal topics. They have their own share of each queue.
    pub fn set_coordination_groups(&self, groups: Vec<GroupId>) {
        *self.coordination_groups() = groups;
    }

    pub fn coordination_groups(&self) -> parking_lot::MutexGuard<'_, Vec<GroupId>> {
        self.shared.directory.coordination()
    }

    /// Passes a command on to `to`, once. A Raft group's commands are proposed there in the order of these calls.
    ///
    /// # Errors
    /// [`ForwardError`]; it tells *did not happen* from *may have happened*.
    pub fn forward(
        &self,
        to: NodeId,
        group: GroupId,
        command: Bytes,
    ) -> impl Future<Output = Result<wire::Applied, ForwardError>> + Send + 'static {
        let asked = match self.shared.directory.find(to) {
            Some(peer) => peer.call(group, command, self.coordination_groups().contains(&group)),
            None => Err(NotSent::Unknown { node: to }),
        };
        async move {
            match asked?.await {
                Ok(answer) => answer,
                // The lane is gone with all it held: the node is stopping.
                Err(_) => Err(ForwardError::Broken { node: to }),
            }
        }
    }

    /// Completes once `node` is out of reach: gone, cut off, or frozen for a second. Its connections may tell much
    /// later, or never.
    pub fn lost(&self, node: NodeId) -> impl Future<Output = ()> + Send + 'static {
        let up = self.shared.directory.find(node).map(|peer| peer.up.subscribe());
        async move {
            if let Some(mut up) = up {
                let _ = up.wait_for(Option::is_none).await;
            }
        }
    }

    /// Where the link to `node` stands, if it does.
    #[must_use]
    pub fn reached_at(&self, node: NodeId) -> Option<Arc<str>> {
        self.shared.directory.find(node)?.up.borrow().clone()
    }

    /// Completes when the cluster has removed this node, or a peer has [dismissed](Peers::dismissal) it.
    pub async fn left(&self) {
        let _ = self.shared.left.subscribe().wait_for(|left| *left).await;
    }

    /// How the links are, in order of node.
    #[must_use]
    pub fn status(&self) -> Vec<PeerStatus> {
        self.shared.directory.all().iter().filter_map(|peer| peer.status()).collect()
    }

    /// Whether some node neither responds nor refuses connections: it is frozen, cut off or without power. Its clients
    /// wait until they time out, whereas those of a process that has exited notice at once.
    #[must_use]
    pub fn is_any_silent(&self) -> bool {
        self.shared.directory.all().iter().any(|peer| peer.is_silent())
    }

    /// Sends what is queued, for at most [`FLUSH_TIMEOUT`], then closes all streams and the server. Later messages are
    /// dropped.
    pub async fn shutdown(&self) {
        self.life.stage.send_replace(Stage::Flushing);
        let links = std::mem::take(&mut *self.shared.links.lock());
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        for link in links {
            let left = deadline.saturating_duration_since(tokio::time::Instant::now());
            // A link that is not done by then ends with the stage below.
            let _ = tokio::time::timeout(left, link).await;
        }
        self.life.stage.send_replace(Stage::Closed);
        self.life.peer_server.close().await;
    }

    /// Closes all links and the server when the returned value is dropped, even if handles still exist.
    #[must_use]
    pub fn close_on_drop(&self) -> CutOnDrop {
        CutOnDrop(self.life.clone())
    }
}

/// See [`Peers::close_on_drop`].
pub struct CutOnDrop(Arc<Life>);

impl Drop for CutOnDrop {
    fn drop(&mut self) {
        self.0.stage.send_replace(Stage::Closed);
        self.0.peer_server.stop();
    }
}

impl Shared {
    /// Learns of a node that was not known, or that joined since; its tasks start if there are none.
    fn meet(self: &Arc<Shared>, node: NodeId, address: PeerAddress, as_of: Revision) -> Arc<Peer> {
        let mut links = self.links.lock();
        let known = self.directory.find(node);
        let peer = known.unwrap_or_else(|| {
            let (peer, ends) = Peer::new(node, self.configured.get(&node).cloned());
            let peer = Arc::new(peer);
            links.push(link::spawn(self.clone(), peer.clone(), ends.mailbox));
            forward::spawn(self.clone(), peer.clone(), ends.calls);
            forward::spawn(self.clone(), peer.clone(), ends.coordination_calls);
            self.directory.add(peer.clone());
            peer
        });
        peer.learn(Some(address), as_of);
        peer
    }

    /// The first frame of a stream to or from `to`.
    fn hello(&self, to: NodeId) -> wire::Hello {
        wire::Hello { address: self.address.clone(), runs: self.sequences.runs(), ..self.me.hello(to) }
    }

    /// The same, longer than a jumbo frame. Heartbeats alone would pass a path with a wrong MTU.
    fn padded_hello(&self, to: NodeId) -> wire::Hello {
        wire::Hello { padding: Bytes::from_static(&[0; 9_000]), ..self.hello(to) }
    }

    /// Logs why somebody was refused; a reason that was among the last only for those who debug.
    fn log_rejection(&self, reason: &str) {
        let mut logged = self.rejections.lock();
        if logged.iter().any(|logged| logged == reason) {
            debug!(self.log, "peer refused again"; "reason" => reason);
        } else {
            warn!(self.log, "peer refused"; "reason" => reason,
                "advice" => "fix the node that tried to connect; \
                             see `balsa manual troubleshooting/nodes-do-not-find-each-other`");
            logged.truncate(REJECTIONS_REMEMBERED - 1);
            logged.push_front(reason.to_owned());
        }
    }
}

/// Waits until the peers are closed or their last handle is gone.
async fn closed(stage: &mut watch::Receiver<Stage>) {
    let _ = stage.wait_for(|stage| *stage == Stage::Closed).await;
}

/// Whether a node can have this for its address; what stands behind it is seen when it is dialed.
#[must_use]
pub fn is_address(address: &str) -> bool {
    (1..=limits::ADDRESS_BYTES_MAX).contains(&address.len()) && address.chars().all(|c| c.is_ascii_graphic())
}

/// A client for one stream to `address`, connected.
async fn connect(
    address: &str,
    tls: Option<&Connector>,
    limit: Duration,
) -> Result<wire::peers_client::PeersClient<tonic::transport::Channel>, tonic::transport::Error> {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(limit)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let channel = dial::connect(&endpoint, tls).await?;
    Ok(wire::peers_client::PeersClient::new(channel)
        .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX))
}

#[cfg(all(test, not(madsim)))]
mod tests;
