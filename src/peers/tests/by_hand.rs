//! A node whose links run only when the test polls them, and streams in memory.

use crate::directory::{FarEnds, Peer};
use crate::{wire, PeerAddress, PeerEvent, PeerIdentity, PeerServer, Peers, PeersOptions, Shared};
use balsa_common::ids::{Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Level;
use futures::{FutureExt, StreamExt};
use slog::{o, Drain, Key, Logger, Never, OwnedKVList, Record, Serializer, KV};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{timeout, Instant};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::codec::{Codec, EncodeBody};
use tonic::Streaming;

pub const ONE: NodeId = NodeId(1);
pub const TWO: NodeId = NodeId(2);
/// Dialing it fails before a socket is opened.
pub const NO_URL: &str = "no url";
pub const DEADLINE: Duration = Duration::from_secs(60);
/// Less than any time limit of a link.
const UNDISTURBED: Duration = Duration::from_millis(190);

pub struct Node {
    pub peers: Peers,
    pub shared: Arc<Shared>,
    /// Its one peer, as of revision 10. No task runs for it.
    pub other: Arc<Peer>,
    pub events: mpsc::Receiver<PeerEvent>,
    pub lines: Lines,
}

/// The catalog's word on a node in this life, in a cluster of level 2.
pub fn at(life: u8, address: &str) -> PeerAddress {
    let incarnation = Some(Incarnation([life; 16]));
    PeerAddress { incarnation, address: address.to_owned(), level: Level(2) }
}

/// From node 2 to node 1, with so many bytes in an entry.
pub fn message(group: u64, bytes: usize) -> wire::GroupMessage {
    let [from, to] = [TWO, ONE].map(|node| ReplicaId::founding(node).0);
    let entries = vec![raft::eraftpb::Entry { data: vec![7; bytes].into(), ..Default::default() }];
    let message = raft::eraftpb::Message { from, to, entries, ..Default::default() };
    wire::GroupMessage { group, message: Some(Box::new(message)), digest: None }
}

/// What is sent arrives as over a connection.
pub fn stream<T: prost::Message + Default + 'static>() -> (mpsc::UnboundedSender<T>, Streaming<T>) {
    let ((sender, sent), mut codec) = (mpsc::unbounded_channel(), tonic_prost::ProstCodec::<T, T>::default());
    let body = EncodeBody::new_client(codec.encoder(), UnboundedReceiverStream::new(sent).map(Ok), None, None);
    (sender, Streaming::new_request(codec.decoder(), body, None, Some(usize::MAX)))
}

/// Runs `work` until it waits. The runtime gets no turn, so no timer fires.
pub fn poll<F: Future + Unpin>(work: &mut F) -> Option<F::Output> {
    tokio::task::coop::unconstrained(work).now_or_never()
}

/// Repeats `work` until it was so quick that no time limit can have ended a part of it.
pub async fn undisturbed<T>(mut work: impl AsyncFnMut() -> T) -> T {
    let trying = async {
        loop {
            let began = Instant::now();
            if let Some(done) = timeout(UNDISTURBED, work()).await.ok().filter(|_| began.elapsed() < UNDISTURBED) {
                return done;
            }
        }
    };
    timeout(DEADLINE, trying).await.expect("it comes about")
}

impl Node {
    /// Node 1, which knows node 2 at [`NO_URL`], and does not listen.
    pub fn start() -> (Node, FarEnds) {
        Node::behind(PeerServer::in_memory(), 1, 2)
    }

    /// Node 2, which knows node 1, and where it listens.
    pub async fn second() -> (Node, String) {
        let server = PeerServer::on_loopback().await;
        let address = server.local_address().to_string();
        (Node::behind(server, 2, 1).0, address)
    }

    pub fn behind(server: PeerServer, me: u8, other: u8) -> (Node, FarEnds) {
        let (lines, (sink, events), (address, peers)) = (Lines::default(), mpsc::channel(99), Default::default());
        let options = PeersOptions {
            me: PeerIdentity::founder(me.into()),
            address,
            peers,
            seed: 0,
            timeout_factor: 1,
            sequences: Default::default(),
            log: lines.log(),
        };
        let (peers, (peer, ends)) = (Peers::start(server, options, sink), Peer::new(NodeId(other.into()), None));
        let (shared, peer) = (peers.shared.clone(), Arc::new(peer));
        shared.directory.add(peer.clone());
        peers.set_peers([(peer.node, at(other, NO_URL))].into(), Revision(10));
        (Node { peers, shared, other: peer, events, lines }, ends)
    }

    /// The catalog's next word on the peer.
    pub fn learn(&self, address: Option<PeerAddress>) {
        self.other.learn(address, Revision(10));
    }

    /// What the driver has heard since the last call.
    pub fn heard(&mut self) -> Vec<String> {
        let words = |event| match event {
            PeerEvent::Up(node) => format!("{node} up"),
            PeerEvent::Lost(node) => format!("{node} lost"),
            PeerEvent::Messages { from, messages, .. } => {
                format!("{from} sent {:?}", Vec::from_iter(messages.iter().map(|message| message.group)))
            }
            other => format!("{other:?}"),
        };
        std::iter::from_fn(|| self.events.try_recv().ok()).map(words).collect()
    }
}

/// What an operator sees of a log, without the advice.
#[derive(Clone, Default)]
pub struct Lines(Arc<Mutex<Vec<String>>>);

/// The values of a line, last first.
struct Values(Vec<String>);

impl Lines {
    pub fn log(&self) -> Logger {
        Logger::root(self.clone(), o!())
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

impl Drain for Lines {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(slog::Level::Info) {
            let mut values = Values(Vec::new());
            record.kv().serialize(record, &mut values).expect("a text takes everything");
            let values: String = values.0.into_iter().rev().collect();
            self.0.lock().unwrap().push(format!("{} {}{values}", record.level().as_short_str(), record.msg()));
        }
        Ok(())
    }
}

impl Serializer for Values {
    fn emit_arguments(&mut self, key: Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        self.0.extend((key != "advice").then(|| format!(" {key}={value}")));
        Ok(())
    }
}
