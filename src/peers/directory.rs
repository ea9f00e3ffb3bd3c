//! The peers that this node knows.
//!
//! A node that left the cluster keeps its entry, without an address. If it returns, its tasks resume.

use super::forward::Call;
use super::handshake::{HandshakeError, Known};
use super::health::LinkMeter;
use super::outbox::{weight, weight_of};
use super::parts::append_of;
use super::wire::GroupMessage;
use super::{PeerAddress, PeerStatus};
use balsa_common::ids::{GroupId, Incarnation, NodeId, Revision};
use balsa_common::level::Level;
use balsa_common::limits;
use balsa_common::watch;
use balsa_net::relay;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::Arc;
use tokio::sync::{mpsc, Notify, Semaphore};

/// Smaller messages may use the whole queue.
const SHED_BYTES_MIN: usize = 4 << 10;

/// All peers ever known.
#[derive(Default)]
pub(super) struct Directory {
    coordination: Mutex<Vec<GroupId>>,
    peers: Mutex<BTreeMap<NodeId, Arc<Peer>>>,
    /// The catalog's revision that was told last.
    revision: AtomicU64,
    /// The cluster's level, as was told last; zero before that.
    level: AtomicU32,
}

/// What is known of one peer, and the near ends of what its tasks hold.
pub(super) struct Peer {
    pub node: NodeId,
    /// Who it must be, and where it may be.
    pub known: watch::Sender<Whereabouts>,
    /// Where its link stands, if it does; the lane of forwarded commands goes there, too, and breaks with it.
    pub up: watch::Sender<Option<Arc<str>>>,
    /// The first attempt to reach it has ended.
    pub tried: watch::Sender<bool>,
    /// The last attempt to connect found that nobody listens.
    pub is_stopped: AtomicBool,
    /// It was just heard of: a link that waits before its next attempt tries at once.
    pub dial_now: Notify,
    /// Held by the one incoming link that may deliver, so that an old one of the same node never mixes with a new one.
    pub delivery: Arc<tokio::sync::Mutex<()>>,
    /// Counts its incoming links; all but the newest end.
    pub incoming: watch::Sender<u64>,
    mailbox: mpsc::UnboundedSender<Vec<GroupMessage>>,
    /// Bytes that may still be queued for its link.
    room: Semaphore,
    dropped_messages: AtomicU64,
    dropped_bytes: AtomicU64,
    pub meter: LinkMeter,
    pub calls: mpsc::UnboundedSender<Call>,
    pub coordination_calls: mpsc::UnboundedSender<Call>,
    /// The remaining budget, in bytes, for commands forwarded to this peer.
    pub calls_room: Arc<Semaphore>,
    /// The same for coordination, which records cannot use up.
    pub coordination_room: Arc<Semaphore>,
}

/// The candidate addresses of a peer. Any of them may be stale if the peer has moved: the catalog's until the peer
/// registers again, the configuration's until an operator corrects it. So none is always preferred, and the dialer
/// tries them all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Whereabouts {
    /// The catalog's word; `None` while the peer is not in the catalog, and must not be spoken with.
    pub catalog: Option<PeerAddress>,
    configured: Option<String>,
    /// What the peer itself said when it last called.
    said: Option<String>,
    /// The catalog's revision that knows the peer as it is known here: an older one says nothing of it.
    since: Revision,
}

impl Whereabouts {
    /// The addresses to try, each once.
    pub fn addresses(&self) -> Vec<&str> {
        let catalog = self.catalog.as_ref().map(|known| &known.address);
        let mut addresses: Vec<&str> = Vec::new();
        for address in [self.said.as_ref(), catalog, self.configured.as_ref()].into_iter().flatten() {
            if !addresses.contains(&address.as_str()) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Refuses the peer if its program, which knows `theirs`, does not know the cluster's level.
    pub fn hold_level(&self, node: NodeId, theirs: Level) -> Result<(), HandshakeError> {
        match self.catalog {
            Some(PeerAddress { level, .. }) if theirs < level => Err(HandshakeError::TooOld { node, level }),
            _ => Ok(()),
        }
    }

    /// The life that the peer must be in, if it is recorded; `None` while the peer is not in the catalog.
    pub fn incarnation(&self) -> Option<Option<Incarnation>> {
        self.catalog.as_ref().map(|known| known.incarnation)
    }
}

/// The far ends, for a peer's tasks.
pub(super) struct FarEnds {
    pub mailbox: mpsc::UnboundedReceiver<Vec<GroupMessage>>,
    pub calls: mpsc::UnboundedReceiver<Call>,
    pub coordination_calls: mpsc::UnboundedReceiver<Call>,
}

impl Directory {
    pub fn coordination(&self) -> MutexGuard<'_, Vec<GroupId>> {
        self.coordination.lock()
    }

    /// The peer of that number, if one was ever known.
    pub fn find(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers().get(&node).cloned()
    }

    /// All peers ever known, in order of node.
    pub fn all(&self) -> Vec<Arc<Peer>> {
        self.peers().values().cloned().collect()
    }

    pub fn congested(&self) -> Vec<NodeId> {
        self.peers().values().filter(|peer| peer.is_congested()).map(|peer| peer.node).collect()
    }

    /// Adds a peer that is not there yet.
    pub fn add(&self, peer: Arc<Peer>) {
        self.peers().insert(peer.node, peer);
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<Peer>>> {
        self.peers.lock()
    }

    /// What the catalog says of `node`, and as of which revision.
    pub fn known(&self, node: NodeId) -> (Known, Revision) {
        let incarnation = self.find(node).and_then(|peer| peer.known.borrow().incarnation());
        let known = incarnation.map_or(Known::No, |known| known.map_or(Known::Node, Known::Incarnation));
        (known, self.revision())
    }

    /// The catalog's revision that was told last.
    pub fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::Relaxed))
    }

    /// The cluster's level, once the catalog was told.
    pub fn level(&self) -> Option<Level> {
        Some(Level(self.level.load(Ordering::Relaxed))).filter(|level| *level >= Level::FIRST)
    }

    /// The cluster's level is told.
    pub(crate) fn set_level(&self, level: Level) {
        self.level.fetch_max(level.0, Ordering::Relaxed);
    }

    /// The catalog is told as of this revision.
    pub(crate) fn set_revision(&self, revision: Revision) {
        self.revision.fetch_max(revision.0, Ordering::Relaxed);
    }
}

impl Peer {
    /// A peer that is not in the catalog yet.
    pub fn new(node: NodeId, configured: Option<String>) -> (Peer, FarEnds) {
        let (mailbox, mailbox_end) = mpsc::unbounded_channel();
        let (calls, calls_end) = mpsc::unbounded_channel();
        let (coordination_calls, coordination_end) = mpsc::unbounded_channel();
        let peer = Peer {
            node,
            known: watch::Sender::new(Whereabouts { configured, ..Whereabouts::default() }),
            up: watch::Sender::new(None),
            tried: watch::Sender::new(false),
            is_stopped: AtomicBool::new(false),
            dial_now: Notify::new(),
            delivery: Arc::default(),
            incoming: watch::Sender::new(0),
            mailbox,
            room: Semaphore::new(limits::PEER_OUTBOX_BYTES_MAX),
            dropped_messages: AtomicU64::new(0),
            dropped_bytes: AtomicU64::new(0),
            meter: LinkMeter::default(),
            calls,
            coordination_calls,
            coordination_room: Arc::new(Semaphore::new(limits::FORWARD_HELD_BYTES_MAX / 2)),
            calls_room: Arc::new(Semaphore::new(limits::FORWARD_HELD_BYTES_MAX)),
        };
        (peer, FarEnds { mailbox: mailbox_end, calls: calls_end, coordination_calls: coordination_end })
    }

    /// The catalog's word on where it is, as of a revision.
    pub fn learn(&self, address: Option<PeerAddress>, as_of: Revision) {
        self.known.send_if_modified(|known| {
            if as_of < known.since {
                return false;
            }
            known.since = as_of;
            std::mem::replace(&mut known.catalog, address.clone()) != address
        });
    }

    /// Its own word on where it is.
    pub fn hear(&self, address: String) {
        let said = Some(address);
        self.known.send_if_modified(|known| std::mem::replace(&mut known.said, said.clone()) != said);
    }

    /// Queues messages if there is room for them, or else drops and counts them. Raft sends again what matters; keeping
    /// the oldest keeps the order whole, which a follower's log can use, where the newest alone would only be rejected.
    pub fn queue(&self, mut messages: Vec<GroupMessage>) {
        self.shed_large(&mut messages);
        let (count, bytes) = (messages.len(), weight_of(&messages));
        let Ok(room) = self.room.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)) else {
            return self.count_dropped(count, bytes);
        };
        // It comes back when the link has taken the messages.
        room.forget();
        if let Err(mpsc::error::SendError(messages)) = self.mailbox.send(messages) {
            self.drop_queued(&messages);
        }
    }

    /// Drops the large appends that would use the last quarter of the queue, which heartbeats and other groups need.
    fn shed_large(&self, messages: &mut Vec<GroupMessage>) {
        let mut left = self.room.available_permits().saturating_sub(limits::PEER_OUTBOX_BYTES_MAX / 4);
        messages.retain(|message| {
            let bytes = append_of(message).map(|_| weight(message)).filter(|it| *it > SHED_BYTES_MIN).unwrap_or(0);
            let fits = bytes <= left;
            match fits {
                true => left -= bytes,
                false => self.count_dropped(1, bytes),
            }
            fits
        });
    }

    /// Whether so much waits that leaders should hold their entries back.
    fn is_congested(&self) -> bool {
        self.room.available_permits() < limits::PEER_OUTBOX_BYTES_MAX / 8 * 7
    }

    /// Gives back the room of messages that leave the queue.
    pub fn release(&self, bytes: usize) {
        self.room.add_permits(bytes);
    }

    /// Counts messages that were queued and will not be sent.
    pub(crate) fn drop_queued(&self, messages: &[GroupMessage]) {
        let bytes = weight_of(messages);
        self.release(bytes);
        self.count_dropped(messages.len(), bytes);
    }

    fn count_dropped(&self, messages: usize, bytes: usize) {
        self.dropped_messages.fetch_add(messages as u64, Ordering::Relaxed);
        self.dropped_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The link stands at this address, or does not stand.
    pub(crate) fn set_up(&self, at: Option<Arc<str>>) {
        self.up.send_if_modified(|before| std::mem::replace(before, at.clone()) != at);
    }

    /// Whether the link stands.
    pub fn is_up(&self) -> bool {
        self.up.borrow().is_some()
    }

    /// Where the link stands, unless it goes through a relay.
    pub fn direct_address(&self) -> Option<Arc<str>> {
        self.up.borrow().clone().filter(|address| relay::target(address).is_none())
    }

    /// Whether it is in the catalog, and neither responds nor refuses connections.
    pub fn is_silent(&self) -> bool {
        self.known.borrow().catalog.is_some() && !self.is_up() && !self.is_stopped.load(Ordering::Relaxed)
    }

    /// How its link is, if it is in the catalog.
    pub fn status(&self) -> Option<PeerStatus> {
        self.known.borrow().catalog.as_ref()?;
        Some(PeerStatus {
            node: self.node,
            connected: self.is_up(),
            queued_bytes: limits::PEER_OUTBOX_BYTES_MAX - self.room.available_permits(),
            dropped_messages: self.dropped_messages.load(Ordering::Relaxed),
            dropped_bytes: self.dropped_bytes.load(Ordering::Relaxed),
        })
    }
}
