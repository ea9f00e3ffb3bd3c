//! A stub node with its service, for the tests of protocols: topics with records, and other nodes.

use super::{settle, StubNode, ME};
use crate::router::catalog_of;
use crate::service::Service;
use balsa_batch::{self as batch, BatchBuilder, RecordRef, HEADER_LEN};
use balsa_budget::{Account, Budget, Claim, Reservation};
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, NodeId, Offset, ProducerId, ReplicaId, Term, TimestampMs, TopicId};
use balsa_common::level::Level;
use balsa_common::metrics::Metrics;
use balsa_common::telemetry::silent_logger;
use balsa_common::watch;
use balsa_group::driver::DriverRequest;
use balsa_group::host::{ReplicaMetrics, Volume};
use balsa_peers::{PeerAddress, PeerEvent, PeerIdentity, PeerServer, Peers, PeersOptions, Piece};
use balsa_state::catalog::{CatalogCommand, SettingsChange, TopicKind, TopicSettings};
use balsa_state::partition::PartitionCommand;
use balsa_state::Machine;
use bytes::Bytes;
use std::io::Write;
use std::sync::Arc;
use tokio::sync::mpsc;

pub struct ServingNode {
    pub node: StubNode,
    /// It speaks for the node.
    pub service: Service,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    pub stopping: watch::Sender<bool>,
}

impl std::ops::Deref for ServingNode {
    type Target = StubNode;

    fn deref(&self) -> &StubNode {
        &self.node
    }
}

impl ServingNode {
    pub async fn among(nodes: u32) -> ServingNode {
        ServingNode::at(nodes, Level::NEWEST).await
    }

    /// The other nodes are down.
    pub async fn at(nodes: u32, level: Level) -> ServingNode {
        let node = StubNode::among(nodes, level).await;
        let others = (2..=nodes).map(|node| (NodeId(node), nowhere(level)));
        node.router.peers().set_peers(others.collect(), node.catalog().revision());
        settle().await;
        ServingNode::of(node)
    }

    pub fn of(node: StubNode) -> ServingNode {
        let ((stopping, seen), clock, metrics) = (watch::channel(false), Clock::default(), Arc::<Metrics>::default());
        let service =
            Service::new(node.router.clone(), seen, [0; 32], clock.clone(), metrics.clone(), node.log.clone());
        tokio::spawn(service.access().follow_access());
        ServingNode { node, service, clock, metrics, stopping }
    }

    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// These nodes count as up. They have no address, so whatever is passed on to them gets no answer.
    pub fn reach(&self, nodes: &[u32]) {
        nodes.iter().for_each(|node| self.router.peers().set_link(NodeId(*node), Some("")));
    }

    /// `node` is up, and answers questions about its logs for as long as the result lives.
    pub async fn answer_as(&self, node: u32, answer: impl Fn(GroupId, Piece) -> Bytes + Send + 'static) -> impl Sized {
        let (nodes, (events, mut heard)) = (PeerServer::on_loopback().await, mpsc::channel(1));
        self.router.peers().set_link(NodeId(node), Some(&nodes.local_address().to_string()));
        let (me, peers) = (PeerIdentity::founder(node), [(ME, nowhere(Level::NEWEST))].into());
        let options = PeersOptions {
            me,
            address: String::new(),
            peers,
            seed: 0,
            timeout_factor: 1,
            sequences: Default::default(),
            log: silent_logger(),
        };
        tokio::spawn(async move {
            while let Some(event) = heard.recv().await {
                if let PeerEvent::Asked(asked) = event {
                    let piece = answer(asked.group, asked.piece);
                    asked.answer(piece);
                }
            }
        });
        Peers::start(nodes, options, events)
    }

    /// Creates a topic whose partitions are led here. Its id is its first letter, sixteen times.
    pub fn topic(&self, name: &str, partitions: u32, replication: u32) -> Vec<GroupId> {
        let groups = self.leaderless_topic(name, partitions, replication);
        groups.iter().for_each(|group| self.host(*group, TopicKind::Records));
        groups
    }

    /// The same, but this node has no replica of it and knows of no leader.
    pub fn leaderless_topic(&self, name: &str, partitions: u32, replication: u32) -> Vec<GroupId> {
        let (topic, settings) = (TopicId([name.as_bytes()[0]; 16]), TopicSettings::default());
        self.change(CatalogCommand::CreateTopic {
            topic,
            name: name.into(),
            partitions,
            replication,
            batch_bytes_max: 0,
            settings,
        });
        self.catalog().topic(name).expect("it was created").groups.to_vec()
    }

    pub fn set_log_time(&self, topic: &str) {
        let change = SettingsChange { has_log_time: Some(true), ..SettingsChange::default() };
        self.change(CatalogCommand::SetTopic { name: topic.into(), change });
    }

    pub fn limit_batches(&self, topic: &str, bytes: usize) {
        let batch_bytes_max = Some(bytes as u32);
        self.change(CatalogCommand::AlterTopic { name: topic.into(), partitions: None, batch_bytes_max });
    }

    /// Another node leads a group in term 7, and this one has no replica of it.
    pub fn give_away(&self, group: GroupId, node: u32) {
        self.driver().drop_replica(group);
        self.change(CatalogCommand::ReportLeader { group, node: NodeId(node), term: Term(7) });
    }

    /// This node coordinates consumers.
    pub fn coordinate(&self) -> GroupId {
        let (group, topic, kind) = (self.catalog().next_group(), TopicId([1; 16]), TopicKind::Consumers);
        self.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
        self.host(group, kind);
        group
    }

    /// With each change of the catalog this node takes the lead of all partitions that have reported no leader.
    pub fn lead_new_partitions(&self) {
        let (driver, mut view) = (self.driver.clone(), self.router.catalog_view());
        tokio::spawn(async move {
            while view.changed().await.is_ok() {
                let catalog = catalog_of(&view.borrow());
                let mut driver = driver.lock();
                for new in catalog.partitions().filter(|partition| partition.leader.is_none()) {
                    if !driver.groups.contains_key(&new.group) {
                        let state = Machine::initial_partition(new.group, new.kind(), 0);
                        driver.host(new.group, ReplicaId::founding(ME), &state);
                    }
                    let report = CatalogCommand::ReportLeader { group: new.group, node: ME, term: Term(1) };
                    driver.group(GroupId::CATALOG).agree(&report.encode());
                    driver.group(GroupId::CATALOG).catch_up();
                }
            }
        });
    }

    pub fn append(&self, group: GroupId, batch: Bytes) {
        self.agree(group, &PartitionCommand::Produce { batch }.encode());
    }

    /// The same at a time of the log.
    pub fn append_at(&self, group: GroupId, time: u64, batch: Bytes) {
        self.driver().group(group).records.time = TimestampMs(time);
        self.append(group, batch);
    }

    /// The same, and this node has yet to hear of it.
    pub fn append_elsewhere(&self, group: GroupId, batch: Bytes) {
        self.agree_elsewhere(group, &PartitionCommand::Produce { batch }.encode());
    }

    pub fn trim(&self, group: GroupId, offset: u64) {
        self.agree(group, &PartitionCommand::TrimTo { offset: Offset(offset) }.encode());
    }

    /// The driver says of each of these replicas that it has appended so many records, of 10 bytes each and 100 on the disk.
    pub fn set_figures(&self, replicas: Vec<(GroupId, u64)>) {
        let figures = |&(group, records): &(GroupId, u64)| {
            let (id, led) = (ReplicaId::founding(ME), Volume { records, bytes: 10 * records });
            ReplicaMetrics { group, id, start: Offset::ZERO, tail: Offset(records), bytes: 100 * records, led }
        };
        self.driver().script = Some(Box::new(move |request| match request {
            DriverRequest::Figures { reply } => reply.send(replicas.iter().map(figures).collect()).ok().and(None),
            request => Some(request),
        }));
    }

    /// Where a partition starts and ends.
    pub fn offsets(&self, group: GroupId) -> (u64, u64) {
        let partition = self.driver().group(group).agreed().partition().expect("it has records");
        (partition.start.0, partition.tail.0)
    }
}

fn nowhere(level: Level) -> PeerAddress {
    PeerAddress { incarnation: None, address: String::new(), level }
}

/// Asks until a linked node has answered in time. On a busy machine it may miss the moment that it is given.
pub async fn once_answered<T>(mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..30 {
        if let Some(answer) = ask().await {
            return answer;
        }
    }
    panic!("the other node is never heard")
}

fn filled(mut builder: BatchBuilder, times: &[u64], value: &[u8]) -> Bytes {
    for time in times {
        let record = RecordRef { value: Some(value), timestamp: TimestampMs(*time), ..RecordRef::default() };
        builder.push(record).expect("it fits");
    }
    builder.build()
}

/// A batch with a record of each of these times.
pub fn timed(times: &[u64]) -> Bytes {
    filled(BatchBuilder::new(), times, b"value")
}

/// A batch of so many small records.
pub fn small(records: usize) -> Bytes {
    timed(&vec![1; records])
}

/// A batch of so many records, each with a value of so many bytes.
pub fn large(records: usize, bytes: usize) -> Bytes {
    filled(BatchBuilder::new(), &vec![1; records], &vec![b'x'; bytes])
}

/// A batch of two records that a producer has numbered.
pub fn numbered(producer: u64, epoch: u16, sequence: u32) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(producer), epoch, sequence);
    filled(builder, &[1, 1], b"value")
}

/// The same records, compressed by gzip.
pub fn gzipped(plain: &Bytes) -> Bytes {
    let mut encoder = flate2::write::GzEncoder::new(plain[..HEADER_LEN].to_vec(), flate2::Compression::fast());
    encoder.write_all(&plain[HEADER_LEN..]).expect("memory takes it");
    let mut packed = encoder.finish().expect("memory takes it");
    let len = packed.len() as u32 - 12;
    packed[8..12].copy_from_slice(&len.to_be_bytes());
    packed[22] = 1;
    let checksum = crc32c::crc32c(&packed[21..]);
    packed[17..21].copy_from_slice(&checksum.to_be_bytes());
    packed.into()
}

/// The offset that a stored batch begins with.
pub fn first_offset(batch: &Bytes) -> u64 {
    batch::peek(batch).expect("it is a batch").base_offset.0
}

/// Takes all of a budget, with its reserve.
#[must_use]
pub fn exhaust(budget: &Budget) -> [Reservation; 2] {
    let take = |amount| budget.try_take(&Account::default(), Claim { amount, size: 0 }).expect("none is in use");
    [budget.resource().limit, budget.resource().reserve].map(take)
}

/// How much of a budget is in use, once all tasks wait.
pub async fn used(budget: &Budget) -> usize {
    super::settle().await;
    budget.usage().used()
}
