//! One machine of the cluster: its disk, its clock and its process, if one is running.
//!
//! The process is the production node, `balsa::node::run`, configured with small files and an observer. It either exits
//! and reports its error to the world, or is killed. The disk is frozen before a kill, because destructors still run in
//! the simulation. The next process then finds what a real kill or power failure would leave.

use super::large_states;
use super::options::Options;
use super::stage::{now_us, Stage};
use super::upgrades::PRESENT;
use crate::faults::Meeting;
use crate::rule;
use crate::rules::Down;
use balsa::common::clock::Clock;
use balsa::common::level::Level;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, NodeId, ReplicaId};
use balsa::node::config::{Listen, NamedOptions, NodeAddresses, NodeConfig};
use balsa::node::{NodeError, World};
use balsa::server::tls::{TlsMode, TlsOptions};
use balsa::state::catalog::TopicDefaults;
use balsa::storage::disk::sim::{Operation, OperationKind, SimDisk};
use balsa::storage::store::OpenStore;
use madsim::runtime::Handle;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Where a node's data lies on its disk.
pub const DATA_DIR: &str = "/balsa";

/// A node's process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Process {
    Running,
    /// Standing still.
    Paused,
    /// Not there; may be started.
    Down,
    /// It refuses to start for good, and why.
    Refusing(String),
}

/// How a process is ended from outside.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// What was written survives, synced or not.
    Kill,
    /// Unsynced bytes are lost, kept or torn.
    PowerLoss,
}

/// What the world is told by its machines, and by what looks on at them.
#[derive(Debug)]
pub enum Happened {
    /// A process ended: by itself with this result, or from outside.
    Ended { node: u32, result: Option<Result<(), NodeError>> },
    /// A node shall be ended after a moment.
    EndLater { node: u32, end: End, after: Duration },
    /// All nodes shall be ended.
    EndAll { end: End },
    /// The cluster lets whoever comes up as this node next take its place.
    GivenUp { node: u32 },
    /// A revocation has answered.
    Revoked,
    /// The next machine joins the cluster.
    Joins,
    /// A node was told to leave the cluster, and can't.
    Stays { node: u32 },
    /// A node that was damaged holds all again, in this life.
    Healed { node: u32, life: u32 },
    /// A Kafka producer is about to send a batch that it will not send again.
    Produces { group: u64 },
    /// A watch at this node is about to ask for progress, again and again, while its keys change.
    AsksProgress { node: u32 },
    /// A client asks for two nodes to be disconnected for a while.
    Disconnect { nodes: [u32; 2], ms: u64 },
    /// A client asks for a node's disk to read slowly for a while.
    SlowReads { node: u32, ms: u64 },
    /// A client asks for a bit to be flipped in each index file of a node, which keeps running.
    DamageIndexes { node: u32 },
    /// The event has come that a meeting waited for.
    Came { meeting: Meeting, node: u32, group: GroupId },
}

struct State {
    config: NodeConfig,
    disk: SimDisk,
    stores: Option<OpenStore>,
    process: Process,
    life: u32,
    /// The newest level that its program knows.
    program: Level,
    /// Its directory was emptied, and the cluster has not given the old one up.
    wiped: bool,
    /// The cluster has given the old directory up, and nobody has taken its place yet.
    given_up: bool,
    /// Files were damaged or lost, and the node may not have got over it yet.
    harmed: bool,
    /// It runs a program that the cluster has left behind: the others must not speak with it.
    is_outdated: bool,
    /// Its replica of the catalog's group: a new one tells that the node began anew.
    catalog: Option<ReplicaId>,
    /// All that its journal holds is on record as synced: rot there can't be taken for a torn write.
    marked: bool,
    /// Tells the process to stop.
    stop: Option<oneshot::Sender<()>>,
    rng: StdRng,
}

/// What looks on at a node's steps and its disk's operations, beside the trace.
pub trait Watch: Send + Sync {
    fn step(&self, machine: &Machine, group: GroupId, observed: &Observed<'_>);
    fn operation(&self, machine: &Machine, operation: &Operation);
}

/// What the next start of a machine runs. A node is no future that can move between threads, so it has to be made on
/// the machine.
type Next = Arc<Mutex<Option<Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>>>>;

/// See the module's text.
pub struct Machine {
    pub id: u32,
    pub sim: madsim::task::NodeId,
    pub clock: Clock,
    options: Arc<Options>,
    stage: Stage,
    told: mpsc::UnboundedSender<Happened>,
    next: Next,
    state: Mutex<State>,
}

pub fn client_address(node: u32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8], 7400))
}

pub fn peer_address(node: u32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8], 7401))
}

/// Whether what a life leaves behind is to be compared with the next one.
fn left_behind(damaged: bool) -> Down {
    if damaged {
        Down::Damaged
    } else {
        Down::Intact
    }
}

impl Machine {
    pub fn new(
        id: u32,
        options: &Arc<Options>,
        stage: &Stage,
        told: mpsc::UnboundedSender<Happened>,
        seed: u64,
    ) -> Machine {
        let handle = Handle::current();
        let next = Next::default();
        let begin = next.clone();
        let sim = handle.create_node().name(format!("n{id}")).ip(client_address(id).ip()).init(move || {
            let process = begin.lock().unwrap_or_else(PoisonError::into_inner).take();
            async move {
                if let Some(process) = process {
                    process().await;
                }
            }
        });
        let sim = sim.build();
        Machine {
            id,
            sim: sim.id(),
            clock: Clock::default(),
            options: options.clone(),
            stage: stage.clone(),
            told,
            next,
            state: Mutex::new(State {
                config: config(id, options),
                disk: SimDisk::new(),
                stores: None,
                process: Process::Down,
                life: 0,
                program: PRESENT,
                wiped: false,
                given_up: false,
                harmed: false,
                is_outdated: false,
                catalog: None,
                marked: false,
                stop: None,
                rng: StdRng::seed_from_u64(seed),
            }),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn process(&self) -> Process {
        self.state().process.clone()
    }

    pub fn is_running(&self) -> bool {
        self.state().process == Process::Running
    }

    /// The disk of the present life, or what the next one will find.
    pub fn disk(&self) -> SimDisk {
        self.state().disk.clone()
    }

    /// The newest level that its program knows.
    pub fn program(&self) -> Level {
        self.state().program
    }

    /// Its next life runs another version of the program.
    pub fn set_program(&self, known: Level) {
        self.state().program = known;
    }

    /// Takes effect at the next start.
    pub fn set_zone(&self, zone: &str) {
        self.state().config.zone = Some(zone.to_owned());
    }

    /// Takes effect at the next start.
    pub fn set_stores(&self, stores: OpenStore) {
        self.state().stores = Some(stores);
    }

    /// Starts the process, if it is down.
    pub fn start(self: &Arc<Self>, watch: &Arc<dyn Watch>) {
        let (stop, stopped) = oneshot::channel();
        let (disk, life, level, seed) = {
            let mut state = self.state();
            if state.process != Process::Down {
                return;
            }
            state.process = Process::Running;
            state.life += 1;
            state.stop = Some(stop);
            (state.disk.clone(), state.life, state.program, state.rng.gen::<[u8; 32]>())
        };
        self.stage
            .event(self.id, "start", &[life.into(), level.0.into()], || format!("life {life}, knows level {level}"));
        self.prepare(&disk, seed, watch.clone());
        let stores = self.state().stores.clone();
        let world = World {
            disk: Arc::new(disk.clone()),
            stores,
            clock: self.clock.clone(),
            seed,
            observer: Some(self.observer(life, watch.clone())),
            sizes: self.options.sizes,
            level,
            loops: self.options.loops,
            manual: None,
        };
        let (machine, config) = (self.clone(), self.state().config.clone());
        let log = super::log::logger(&self.stage, self.id);
        let process = move || -> Pin<Box<dyn Future<Output = ()>>> {
            Box::pin(async move {
                let shutdown = async {
                    if stopped.await.is_err() {
                        std::future::pending::<()>().await;
                    }
                };
                machine.check_large_states(&disk).await;
                let result = balsa::node::run(config, world, log, shutdown).await;
                machine.ended_by_itself(life, &disk, result);
            })
        };
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(process));
        Handle::current().restart(self.sim);
    }

    async fn check_large_states(&self, disk: &SimDisk) {
        if self.state().harmed {
            return;
        }
        if let Err(what) = large_states::rebuild(disk.fork()).await {
            self.stage.broke(rule::SNAPSHOT_WHOLE, format!("node {} was not damaged: {what}", self.id), &[self.id]);
        }
    }

    /// What this life's disk is like, and who is told of what it does.
    fn prepare(self: &Arc<Self>, disk: &SimDisk, seed: [u8; 32], watch: Arc<dyn Watch>) {
        disk.seed_delays(u64::from_le_bytes(std::array::from_fn(|at| seed[at])));
        self.usual_delays(disk);
        let machine = self.clone();
        disk.set_onlooker(Some(Arc::new(move |operation: &Operation| {
            let Operation { kind, path, position, len } = operation;
            let numbers = [*kind as u64, *position, *len, hash_of(path)];
            machine
                .stage
                .event(machine.id, "disk", &numbers, || format!("{kind:?} {} {position}+{len}", path.display()));
            machine.note_mark(operation);
            if *kind == OperationKind::Remove {
                machine.stage.removed(machine.id, path);
            }
            watch.operation(&machine, operation);
        })));
    }

    fn note_mark(&self, operation: &Operation) {
        let name = operation.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match operation.kind {
            OperationKind::Write if name.starts_with("journal-") => self.state().marked = false,
            OperationKind::Sync if name == "marks" => self.state().marked = true,
            _ => {}
        }
    }

    /// Whether the end of its journal is on record as synced.
    pub fn is_marked(&self) -> bool {
        self.state().marked
    }

    /// A file of this machine, which is down, was damaged. Where the end of a journal is not on record as synced, rot
    /// can be taken for a torn write: what a start finds then is not compared.
    pub fn rotted(&self, path: &Path) {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        self.state().harmed = true;
        if name == "marks" {
            self.state().marked = false;
        }
        if name.starts_with("journal-") && !self.state().marked {
            self.stage.hit("rot.unmarked");
            self.stage.node_down(self.id, Down::Damaged);
        }
    }

    /// Neither slow nor hung.
    pub fn usual_delays(&self, disk: &SimDisk) {
        for kind in [
            OperationKind::Create,
            OperationKind::Read,
            OperationKind::SetLen,
            OperationKind::Rename,
            OperationKind::Remove,
        ] {
            disk.set_delay(kind, Duration::ZERO);
        }
        disk.set_delays(OperationKind::Write, self.options.write_delay.clone());
        disk.set_delays(OperationKind::Sync, self.options.sync_delay.clone());
        disk.set_delays(OperationKind::SyncDir, self.options.sync_delay.clone());
    }

    fn observer(self: &Arc<Self>, life: u32, watch: Arc<dyn Watch>) -> balsa::group::observe::Observer {
        let machine = self.clone();
        Arc::new(move |group: GroupId, observed: Observed<'_>| {
            let (wiped, unharmed) = {
                let mut state = machine.state();
                if state.life != life || state.process == Process::Down {
                    return; // the driver's turn goes on after its process was ended within it; nothing of it gets out
                }
                if state.is_outdated {
                    drop(state);
                    return machine.step_of_outdated(group, &observed);
                }
                let finds_damage = state.finds_damage(group, &observed);
                (state.wiped, finds_damage && !state.harmed)
            };
            if unharmed {
                let what = format!("node {} finds damage where nothing was damaged, in group {group}", machine.id);
                machine.stage.broke(rule::REFUSED_UNHARMED, what, &[machine.id]);
            }
            if wiped {
                let what = format!("node {} was wiped, and hosts group {group} all the same", machine.id);
                machine.stage.broke(rule::WIPED_NODE_REFUSED, what, &[machine.id]);
            }
            if matches!(observed, Observed::Removed) {
                machine.stage.goes(machine.id, group, &machine.disk());
            }
            machine.stage.observe(now_us(), machine.id, group, &observed);
            watch.step(&machine, group, &observed);
        })
    }

    /// Its old files break every other rule, so these are not told of it.
    fn step_of_outdated(&self, group: GroupId, observed: &Observed<'_>) {
        if matches!(observed, Observed::Received { .. }) {
            let what = format!("node {} knows level {PRESENT} alone, and gets a message of group {group}", self.id);
            self.stage.broke(rule::OLDER_PROGRAM_REFUSED, what, &[self.id]);
        }
    }

    fn ended_by_itself(&self, life: u32, disk: &SimDisk, result: Result<(), NodeError>) {
        {
            let mut state = self.state();
            if state.life != life || state.process == Process::Down {
                return;
            }
            state.process = Process::Down;
            state.disk = disk.restart();
        }
        self.stage.event(self.id, "ended", &[life.into()], || match &result {
            Ok(()) => "ended".to_owned(),
            Err(error) => balsa::common::telemetry::chain(error),
        });
        self.stage.node_down(self.id, left_behind(self.options.over_budget));
        let _ = self.told.send(Happened::Ended { node: self.id, result: Some(result) });
        Handle::current().kill(self.sim);
    }

    /// Ends the process where it stands. False if there is none.
    pub fn end(&self, how: End) -> bool {
        let life = {
            let mut state = self.state();
            if !matches!(state.process, Process::Running | Process::Paused) {
                return false;
            }
            state.process = Process::Down;
            let seed = state.rng.gen();
            state.disk = match how {
                End::Kill => state.disk.restart(),
                End::PowerLoss => state.disk.crash(seed),
            };
            state.life
        };
        self.stage.event(self.id, "end", &[life.into(), how as u64], || format!("{how:?}"));
        self.stage.node_down(self.id, left_behind(self.options.over_budget));
        Handle::current().kill(self.sim);
        let _ = self.told.send(Happened::Ended { node: self.id, result: None });
        true
    }

    /// The power of a machine whose process is down fails, too: what was written and not synced is in danger still.
    pub fn lose_power_while_down(&self) {
        let mut state = self.state();
        if state.process == Process::Down {
            let seed = state.rng.gen();
            state.disk = state.disk.crash(seed);
        }
    }

    /// Asks the process to stop in order, which takes it a while. False if it can't be asked.
    pub fn stop(&self) -> bool {
        let mut state = self.state();
        let stop = if state.process == Process::Running { state.stop.take() } else { None };
        stop.is_some_and(|stop| stop.send(()).is_ok())
    }

    pub fn pause(&self) -> bool {
        let mut state = self.state();
        if state.process != Process::Running {
            return false;
        }
        state.process = Process::Paused;
        self.stage.lock().trace.set_paused(now_us(), self.id, true);
        Handle::current().pause(self.sim);
        true
    }

    pub fn resume(&self) {
        let mut state = self.state();
        if state.process == Process::Paused {
            state.process = Process::Running;
            self.stage.lock().trace.set_paused(now_us(), self.id, false);
            Handle::current().resume(self.sim);
        }
    }

    /// It won't start again.
    pub fn gives_up(&self, why: String) {
        self.state().process = Process::Refusing(why);
    }

    /// The next life finds an empty disk.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.disk.freeze();
        state.disk = SimDisk::new();
        // One that was never part of the cluster is new to it.
        (state.wiped, state.harmed) = (!state.given_up && state.catalog.is_some(), true);
    }

    /// The cluster has given the old directory up: the next life finds an empty one, and takes its place.
    pub fn begins_anew(&self) {
        self.state().given_up = true;
        self.wipe();
        self.state().process = Process::Down;
    }

    /// The next life runs the present release on a disk of before the upgrade.
    pub fn goes_back_to(&self, disk: SimDisk) {
        let mut state = self.state();
        (state.disk, state.program, state.is_outdated) = (disk, PRESENT, true);
    }

    /// The next life finds an earlier snapshot of its disk.
    pub fn goes_back(&self, disk: SimDisk) {
        let mut state = self.state();
        (state.disk, state.harmed) = (disk, true);
    }

    /// The next life is a founder of another cluster, whose directory lies on this disk.
    pub fn becomes(&self, node: NodeId, founders: Vec<NodeAddresses>, disk: SimDisk) {
        let mut state = self.state();
        (state.config.node_id, state.config.me.id) = (node, node);
        (state.config.nodes, state.config.join) = (founders, Vec::new());
        (state.disk, state.catalog, state.harmed) = (disk, None, false);
    }

    /// The next life joins through these servers as this node. As node 0 it is given its number.
    pub fn joins(&self, node: NodeId, servers: Vec<String>) {
        let config = &mut self.state().config;
        (config.node_id, config.me.id) = (node, node);
        (config.nodes, config.join) = (Vec::new(), servers);
    }

    /// What was damaged is whole again.
    pub fn is_whole(&self) {
        self.state().harmed = false;
    }

    pub fn is_wiped(&self) -> bool {
        self.state().wiped
    }

    pub fn life(&self) -> u32 {
        self.state().life
    }
}

impl State {
    /// Whether a step tells that files of the node were found to be damaged.
    fn finds_damage(&mut self, group: GroupId, observed: &Observed<'_>) -> bool {
        let Observed::Opened { replica, damaged, .. } = observed else { return false };
        if group != GroupId::CATALOG {
            return *damaged;
        }
        self.given_up = false;
        let before = self.catalog.replace(*replica);
        *damaged || before.is_some_and(|before| before != *replica)
    }
}

fn config(id: u32, options: &Options) -> NodeConfig {
    let addresses = |id: u32| NodeAddresses {
        id: NodeId(id),
        client: client_address(id).to_string(),
        peer: peer_address(id).to_string(),
    };
    let founders = || (1..=options.nodes).map(addresses);
    let joins = id > options.nodes;
    NodeConfig {
        zone_file: None,
        join: if joins { founders().map(|founder| founder.client).collect() } else { Vec::new() },
        me: addresses(id),
        node_id: NodeId(id),
        data_dir: PathBuf::from(DATA_DIR),
        allow_volatile_data_dir: false,
        marker: None,
        listen: Listen { client: client_address(id), peer: peer_address(id) },
        nodes: if joins { Vec::new() } else { founders().collect() },
        log_level: slog::Level::Info,
        log_format: Default::default(),
        tick_ms: options.tick_ms,
        election_ticks: options.election_ticks,
        threads: None,
        reserve_bytes: options.reserve_bytes(),
        segment_bytes: options.segment_bytes,
        level_max: Level(u32::MAX),
        // Their files differ in what the cluster has to agree on.
        topic_defaults: TopicDefaults { create_topics: Some(false), topic_partitions: Some(id) },
        one_address: options.one_address == Some(id),
        origins: Vec::new(),
        read_only_page: false,
        issuer_token_files: Default::default(),
        zone: None,
        listeners: vec![NamedOptions {
            name: "outside".into(),
            address: SocketAddr::new(client_address(id).ip(), 7402),
            advertised: format!("node{id}.example.org:7402"),
            tls: TlsMode::Off,
        }],
        host_names: Vec::new(),
        insecure_beyond_loopback: true,
        initial_administrator: None,
        initial_administrator_password_file: None,
        warnings: Vec::new(),
        // Rights need it. Simulated nodes read no files for that.
        tls: options.rights.then(|| TlsOptions { nodes: TlsMode::Only, ..TlsOptions::default() }),
    }
}

fn hash_of(path: &Path) -> u64 {
    let bytes = path.as_os_str().as_encoded_bytes();
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
