//! The nodes of these tests. All run on the test's one thread: if the machine stands still, so do all their ticks.

use super::records::{append, trim, Records};
use crate::driver::{self, loop_of, Committed, Connections, DriverError, DriverHandle, DriverRequest};
use crate::driver::{DriverStatus, Ended, GroupView, Leadership, LoopConnections};
use crate::host::HostOptions;
use crate::machine::StateMachine;
use crate::observe::Observed;
use crate::quarantine::{DivergenceKind, DivergenceMarker, Quarantine};
use crate::replica::{ReplicaOptions, Role};
use crate::tests::lines::Lines;
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_common::level::Level;
use balsa_common::metrics::Metrics;
use balsa_peers::{Events, PeerIdentity, Peers};
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{self, Journal, JournalIdentity, JournalOptions, Recovered};
use balsa_storage::segments::{Located, Segments, SegmentsOptions};
use parking_lot::Mutex;
use raft::eraftpb::ConfState;
use slog::Logger;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Each node has two loops. The first owns the even groups.
pub const GROUP: GroupId = GroupId(7);
pub const EVEN: GroupId = GroupId(8);
pub const RESERVE_BYTES: u64 = 4 << 20;
pub const TICK_MS: u64 = 2;

const GROUPS_DIR: &str = "/data/groups";

/// Changes the options that all tests begin with.
pub type Tune = fn(&mut HostOptions);

/// Segments of a few records, which are soon written and then read from their files.
pub const ON_DISK: Tune = |options| {
    (options.segments.segment_bytes, options.segments.tail_cache_bytes, options.base_move_bytes) = (2_000, 0, 2_000);
};

pub struct Node {
    pub id: NodeId,
    pub driver: DriverHandle<Records>,
    pub ended: Ended,
    pub led: mpsc::UnboundedReceiver<Leadership>,
    pub disk: SimDisk,
    pub clock: Clock,
    pub peers: Peers,
    pub lines: Lines,
    pub metrics: Arc<Metrics>,
    /// Why each replica that could not start is damaged.
    pub damaged: BTreeMap<GroupId, String>,
    /// What an onlooker saw come up: whether it is new, and whether it is damaged.
    pub opened: Arc<Mutex<Vec<(GroupId, bool, bool)>>>,
}

/// What a driver starts with.
pub type Parts = (HostOptions, Connections, Recovered, driver::Opened, Logger);

pub async fn run_loops(parts: Parts) -> Result<(DriverHandle<Records>, Ended), DriverError> {
    let (options, connections, recovered, segments, log) = parts;
    connections.peers.set_cluster_level(Level::NEWEST);
    driver::start(options, connections, recovered, segments, log).await
}

/// Looks once in a tick.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    for _ in 0..10_000 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(TICK_MS)).await;
    }
    panic!("never: {what}");
}

pub fn founding_base(voters: &[NodeId]) -> Base {
    let conf_state = ConfState::from((voters.iter().map(|node| ReplicaId::founding(*node).0), Vec::new()));
    let state = Records::default().snapshot();
    Base { index: LogIndex(1), term: Term(1), conf_state, state, ..Base::default() }
}

/// A node that leads `GROUP` alone.
pub async fn alone(tune: Tune) -> Node {
    let node = Node::start(1, SimDisk::new(), tune).await.unwrap();
    found(&[&node], GROUP).await;
    node
}

/// Three linked nodes that host `GROUP`. The first of them leads it, and the others ascend.
pub async fn three() -> [Node; 3] {
    let start = async |node| Node::start(node, SimDisk::new(), |_| ()).await.unwrap();
    let mut nodes = [start(1).await, start(2).await, start(3).await];
    for node in &nodes {
        nodes.iter().filter(|other| other.id != node.id).for_each(|other| node.peers.link_in_memory(&other.peers));
    }
    found(&nodes.each_ref(), GROUP).await;
    nodes.sort_by_key(|node| !node.is_leader(GROUP));
    nodes
}

/// Returns once all of them have applied the first entry of its leader.
pub async fn found(nodes: &[&Node], group: GroupId) {
    let base = founding_base(&Vec::from_iter(nodes.iter().map(|node| node.id)));
    for node in nodes {
        node.driver.host(group, ReplicaId::founding(node.id), base.clone(), None).await.unwrap();
    }
    let is_led = |node: &&Node| node.driver.look(group, |view| view.applied > base.index) == Some(true);
    until("a leader", async || nodes.iter().all(is_led)).await;
}

impl Node {
    /// Starts on an empty disk, or on what an earlier life left.
    pub async fn start(number: u32, disk: SimDisk, tune: Tune) -> Result<Node, DriverError> {
        Node::start_with(number, disk, tune, Peers::closed, run_loops).await
    }

    /// The same, with these links, and with loops that `run` makes.
    pub async fn start_with(
        number: u32,
        disk: SimDisk,
        tune: Tune,
        links: impl AsyncFnOnce(PeerIdentity, Events) -> Peers,
        run: impl AsyncFnOnce(Parts) -> Result<(DriverHandle<Records>, Ended), DriverError>,
    ) -> Result<Node, DriverError> {
        let (lines, metrics, opened) = (Lines::default(), Arc::<Metrics>::default(), Arc::<Mutex<Vec<_>>>::default());
        let (id, log, shared): (_, _, Arc<dyn Disk>) = (NodeId(number), lines.logger(), Arc::new(disk.clone()));
        let dir = PathBuf::from("/data/journal");
        let small = JournalOptions { file_bytes: 256 << 10, first_file_bytes: 64 << 10, ..JournalOptions::default() };
        let (journal, recovered) = if disk.files().is_empty() {
            let owner = JournalIdentity { node_id: id, incarnation: Incarnation([7; 16]) };
            (Journal::create(shared.clone(), dir, small, owner).await.unwrap(), Recovered::default())
        } else {
            Journal::open(shared.clone(), dir, small).await.unwrap()
        };
        let mut options = options(id, &journal, disk.operations());
        tune(&mut options);
        let segments = driver::open::<Records>(&shared, &options, &recovered, &log).await?;
        let damaged = segments.damaged.clone();

        let connect = |(journal, reports)| {
            let (events, peer_events) = mpsc::channel(64);
            (events, LoopConnections { peer_events, journal, reports })
        };
        let journals = journal::spawn(journal, 2, 1 << 20, Arc::default(), log.clone());
        let (events, loops): (Vec<_>, Vec<_>) = journals.into_iter().map(connect).unzip();
        let peers = links(PeerIdentity::founder(number), Events::new(events, loop_of)).await;
        let seen = opened.clone();
        let observer = move |group, what: Observed<'_>| {
            if let Observed::Opened { created, damaged, .. } = what {
                seen.lock().push((group, created, damaged));
            }
        };
        let (clock, (tell_led, led)) = (Clock::default(), mpsc::unbounded_channel());
        let connections = Connections {
            disk: shared,
            clock: clock.clone(),
            peers: peers.clone(),
            loops,
            metrics: metrics.clone(),
            led: tell_led,
            observer: Some(Arc::new(observer)),
        };
        let (driver, ended) = run((options, connections, recovered, segments, log)).await?;
        Ok(Node { id, driver, ended, led, disk, clock, peers, lines, metrics, damaged, opened })
    }

    pub async fn restart(self, tune: Tune) -> Result<Node, DriverError> {
        Node::start(self.id.0, self.disk.restart(), tune).await
    }

    pub fn view(&self, group: GroupId) -> GroupView<u32> {
        self.driver.look(group, Clone::clone).expect("it has a view")
    }

    pub fn is_leader(&self, group: GroupId) -> bool {
        self.view(group).role == Role::Leader
    }

    pub async fn status(&self) -> DriverStatus {
        self.driver.status().await.unwrap()
    }

    /// Appends to `GROUP` until it has so many records. Returns the answer to the last one.
    pub async fn fill(&self, count: u64) -> Committed {
        let mut last = None;
        for offset in self.view(GROUP).tail.0..count {
            last = Some(self.driver.propose(GROUP, None, append(offset)).await.unwrap());
        }
        last.expect("it had fewer")
    }

    pub async fn trim(&self, offset: u64) {
        self.driver.propose(GROUP, None, trim(offset)).await.unwrap();
    }

    /// Looks at the segments of `GROUP`.
    pub async fn segments<T: Send + 'static>(&self, look: impl FnOnce(&Segments) -> T + Send + 'static) -> T {
        let (reply, answer) = oneshot::channel();
        let look = Box::new(move |segments: Option<&Segments>| drop(reply.send(segments.map(look))));
        self.driver.request(GROUP, DriverRequest::Segments { group: GROUP, look }).await.unwrap();
        answer.await.unwrap().expect("it is hosted")
    }

    /// Waits until the record at this offset lies in a file alone.
    pub async fn until_written(&self, offset: u64) {
        let is_cold = move |segments: &Segments| matches!(segments.locate(Offset(offset), 1), Located::Cold(_));
        until("a flush", async || self.segments(is_cold).await).await;
    }

    /// The index of the base of `GROUP` that a restart would find.
    pub async fn base(&self) -> LogIndex {
        let recovered = Journal::look(&self.disk.fork(), Path::new("/data/journal"), &mut Vec::new()).await.unwrap();
        recovered.groups[&GROUP].base.index
    }

    /// Its files whose paths contain this, ascending.
    pub fn files(&self, part: &str) -> Vec<PathBuf> {
        self.disk.files().into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
    }

    /// Leaves a verdict on its founding replica for the next start.
    pub async fn judge(&self, group: GroupId, kind: DivergenceKind) {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let verdict = DivergenceMarker { kind, index: LogIndex(2), digests: String::new() };
        Quarantine::beside(&disk, Path::new(GROUPS_DIR)).record((group, 1), Some(&verdict)).await.unwrap();
    }
}

fn options(node: NodeId, journal: &Journal, boot: u64) -> HostOptions {
    let replica = ReplicaOptions::new(GroupId::CATALOG, ReplicaId::founding(node), boot);
    HostOptions {
        node,
        replica: ReplicaOptions { tick_ms: TICK_MS, election_ticks: 100, ..replica },
        segments: SegmentsOptions { index_stride_bytes: 1, ..SegmentsOptions::of(GroupId::CATALOG) },
        groups_dir: GROUPS_DIR.into(),
        keeps_previous_logs: false,
        base_move_bytes: 1 << 20,
        reserve_bytes: RESERVE_BYTES,
        snapshot_overhead_bytes: 1 << 10,
        sync_slow_ticks: 1 << 20,
        sync_hung_ticks: 1 << 20,
        reclaim_ticks: 1 << 20,
        journal_cap_bytes: 8 << 20,
        scrub_tick_bytes: 0,
        scrub_round_ticks: 1 << 20,
        states: journal.state_writer(),
        catch_up_tick_bytes: 1 << 20,
        catch_up_spare_bytes: 0,
        unsynced_bytes_max: 8 << 20,
    }
}
