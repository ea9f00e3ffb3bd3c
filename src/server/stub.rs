//! Node 1 of a cluster for unit tests: a real router over a stub driver, links that dial nobody, and a log to read.
//!
//! Nothing here waits for a disk, a socket or a timer. On a runtime of one thread each test takes the same course every time.

pub mod callers;
pub mod serving;

use super::router::Router;
use super::tls::Tls;
use balsa_common::ids::{ClusterId, GroupId, Incarnation, NodeId, ReplicaId, TopicId};
use balsa_common::level::{Level, Program};
use balsa_common::results::CommandResult;
use balsa_group::driver::stub::StubDriver;
use balsa_group::driver::DriverRequest;
use balsa_peers::{PeerEvent, PeerIdentity, Peers};
use balsa_state::catalog::{Bootstrap, Catalog, CatalogCommand, NodeRegistration, TopicKind, TopicSettings};
use balsa_state::Machine;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use slog::{o, Drain, Key, Logger, Never, OwnedKVList, Record, Serializer, KV};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

pub const ME: NodeId = NodeId(1);

/// More turns than any chain of tasks and answers takes here.
const TURNS: usize = 300;

pub struct StubNode {
    pub router: Router,
    pub log: Logger,
    driver: Arc<Mutex<StubDriver<Machine>>>,
    lines: Lines,
}

/// A node whose directory and program are of that level.
pub fn registration(node: u32, level: Level) -> NodeRegistration {
    let version = Program { version: "1.0.0", written: level, known: level }.to_string().into();
    let [client_address, peer_address] = [1, 2].map(|port| format!("127.0.0.{node}:{port}").into());
    NodeRegistration {
        id: NodeId(node),
        incarnation: Incarnation([node as u8; 16]),
        client_address,
        peer_address,
        version,
    }
}

pub fn genesis(nodes: u32, level: Level) -> Bootstrap {
    Bootstrap { cluster_id: ClusterId([7; 16]), founders: (1..=nodes).map(|node| registration(node, level)).collect() }
}

pub fn replica(node: u32, generation: u32) -> ReplicaId {
    ReplicaId::new(NodeId(node), generation)
}

/// Lets all tasks run until each waits.
pub async fn settle() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}

/// The result of what must wait neither for time nor for the test.
pub async fn at_once<T>(work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        done = work => done,
        () = settle() => panic!("it waits"),
    }
}

impl StubNode {
    /// It leads a catalog that nothing was applied to.
    pub async fn unfounded() -> StubNode {
        let (driver, handle) = StubDriver::start();
        driver.lock().host(GroupId::CATALOG, ReplicaId::founding(ME), &Machine::initial_catalog());
        let catalog_view = handle.view(GroupId::CATALOG).expect("it is hosted");
        let links = Peers::closed(PeerIdentity::founder(ME.0), mpsc::channel::<PeerEvent>(1).0).await;
        let router = Router::new(ME, handle, links, Tls::default(), catalog_view, Duration::ZERO);
        let lines = Lines::default();
        StubNode { router, log: Logger::root(lines.clone(), o!()), driver, lines }
    }

    /// It leads the catalog of a cluster with so many founders.
    pub async fn among(nodes: u32, level: Level) -> StubNode {
        let node = StubNode::unfounded().await;
        node.change(CatalogCommand::Bootstrap(genesis(nodes, level)));
        node
    }

    pub fn driver(&self) -> MutexGuard<'_, StubDriver<Machine>> {
        self.driver.lock()
    }

    /// A group agrees on a command, and this node has yet to hear of it.
    #[track_caller]
    pub fn agree_elsewhere(&self, group: GroupId, command: &Bytes) {
        let result = self.driver().group(group).agree(command).result;
        assert!(!matches!(result, CommandResult::Rejected(_)), "{result:?}");
    }

    /// The same, and this node applies it.
    #[track_caller]
    pub fn agree(&self, group: GroupId, command: &Bytes) {
        self.agree_elsewhere(group, command);
        self.driver().group(group).catch_up();
    }

    #[track_caller]
    pub fn change(&self, command: CatalogCommand) {
        self.agree(GroupId::CATALOG, &command.encode());
    }

    /// With all that was agreed on, whether this node has heard of it or not.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.driver().group(GroupId::CATALOG).agreed().catalog().expect("it is the catalog").clone()
    }

    /// Creates a topic of one partition, and this node has yet to hear of it.
    pub fn create_topic_elsewhere(&self, name: &str, replication: u32) -> GroupId {
        let group = self.catalog().next_group();
        let (topic, name, settings) = (TopicId([group.0 as u8; 16]), name.into(), TopicSettings::default());
        let create =
            CatalogCommand::CreateTopic { topic, name, partitions: 1, replication, batch_bytes_max: 0, settings };
        self.agree_elsewhere(GroupId::CATALOG, &create.encode());
        group
    }

    pub fn create_topic(&self, name: &str, replication: u32) -> GroupId {
        let group = self.create_topic_elsewhere(name, replication);
        self.driver().group(GroupId::CATALOG).catch_up();
        group
    }

    /// A group is to have its voters on these nodes.
    #[track_caller]
    pub fn place(&self, group: GroupId, voters: &[u32]) {
        let (voters, as_of) = (voters.iter().copied().map(NodeId).collect(), self.catalog().as_of());
        self.change(CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of });
    }

    /// Hosts and leads the founding replica of a partition.
    pub fn host(&self, group: GroupId, kind: TopicKind) {
        self.driver().host(group, ReplicaId::founding(ME), &Machine::initial_partition(group, kind, 0));
    }

    pub fn set_majority(&self, group: GroupId, has_majority: bool) {
        self.driver().group(group).has_majority = has_majority;
    }

    /// Such requests to the driver come to the test instead. One that it drops fails.
    pub fn hold(&self, is_held: fn(&DriverRequest) -> bool) -> mpsc::UnboundedReceiver<DriverRequest> {
        let (to_test, held) = mpsc::unbounded_channel();
        self.driver().script = Some(Box::new(move |request| match is_held(&request) {
            true => to_test.send(request).err().map(|unheld| unheld.0),
            false => Some(request),
        }));
        held
    }

    /// What this node has proposed to a group since the last call.
    pub fn proposed(&self, group: GroupId) -> Vec<Bytes> {
        std::mem::take(&mut self.driver().group(group).proposed)
    }

    /// What the driver was told to do since the last call.
    pub async fn orders(&self) -> Vec<String> {
        settle().await;
        std::mem::take(&mut self.driver().told)
    }

    /// The lines since the last call that have this text, of those that an operator sees.
    pub fn logged(&self, text: &str) -> Vec<String> {
        self.lines.0.lock().unwrap().drain(..).filter(|line| line.contains(text)).collect()
    }
}

#[derive(Clone, Default)]
struct Lines(Arc<std::sync::Mutex<Vec<String>>>);

struct Line(String);

impl Drain for Lines {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(slog::Level::Info) {
            let mut line = Line(record.msg().to_string());
            record.kv().serialize(record, &mut line).expect("a text takes everything");
            self.0.lock().unwrap().push(line.0);
        }
        Ok(())
    }
}

impl Serializer for Line {
    fn emit_arguments(&mut self, key: Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        self.0 += &format!(" {key}={value}");
        Ok(())
    }
}
