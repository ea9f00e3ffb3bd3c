//! A node. This is the only crate that constructs all components and shuts them down, each in a fixed order.
//!
//! Startup order: data directory, listeners, genesis, journal, peer links, driver, reconciler, service. Clients are
//! refused until startup is complete, and the cluster's feature level has reached the floor. Shutdown order: transfer
//! leadership, close client streams, close the listeners, flush the links. After a journal failure the node skips these
//! steps and exits immediately, because it can no longer make anything durable.

pub mod backup;
pub mod bootstrap;
pub mod config;
mod dismissal;
mod error;
pub mod identity;
pub mod joining;
pub mod marker;
mod members;
mod older_data;
mod password_file;
pub mod recovery;
mod rejoin;
mod rollback;
mod tasks;
mod tombstones;
#[cfg(not(madsim))]
pub mod verify;
mod warnings;
mod world;

pub use error::NodeError;
pub use password_file::read_password;
pub use world::{Sizes, World};

use balsa_common::ids::{GroupId, Incarnation, ReplicaId, Revision};
use balsa_common::limits::{BASE_MOVE_BYTES, CATCH_UP_SECOND_BYTES, NODES_MAX, SCRUB_ROUND_MS, SCRUB_SECOND_BYTES};
use balsa_common::metrics::Metrics;
use balsa_common::{telemetry, watch};
use balsa_group::driver::{self, Connections, DriverHandle, Ended, Leadership, LoopConnections};
use balsa_group::host::HostOptions;
use balsa_group::replica::ReplicaOptions;
use balsa_group::timing;
use balsa_kafka::KafkaOptions;
use balsa_listener::{Listener, ListenerOptions};
use balsa_peers::{Events, PeerIdentity, PeerServer, Peers, PeersOptions};
use balsa_server::event_loops;
use balsa_server::router::Router;
use balsa_server::service::{ClientPorts, Service};
use balsa_server::tls::{Tls, TlsMode};
use balsa_state::catalog::{Bootstrap, TopicDefaults};
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::{self, Journal, JournalHandle, JournalIdentity, Recovered};
use balsa_storage::segments::SegmentsOptions;
use bootstrap::{found, introduction, BootstrapError};
use config::NodeConfig;
use futures::future::BoxFuture;
use identity::{DataDir, Genesis};
use joining::{join, JoinError, JoinOptions};
use members::{bootstrap, bootstrap_options, founders, registration};
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use recovery::{retired, Copier, CopySizes};
use rollback::SequencesFile;
use slog::{info, warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tasks::{
    enforce_from_start, first_base, BackgroundTasks, Leftovers, PartitionRecoverer, PartitionRecoveries, Reconciler,
};
use tokio::sync::{mpsc, Mutex};
use tokio::time::Instant;
use warnings::warn_about_settings;

/// The capacity of the driver's queue of peer events. The links wait when it is full.
const PEER_EVENTS_QUEUED_MAX: usize = 256;
/// The disk space that a snapshot needs beyond its own size: a segment header and one group commit of the journal.
const SNAPSHOT_OVERHEAD_BYTES: u64 = 64 << 10;
/// More would copy replicas faster, but make appends wait longer for the disk.
const CATCH_UP_SPARE_BYTES: u64 = 512 << 10;
/// The interval between attempts to reclaim the space of trimmed records, in ticks, and its upper limit in
/// milliseconds.
const RECLAIM_TICKS: u64 = 100;
const RECLAIM_MS_MAX: u64 = 10_000;
/// How long a graceful shutdown waits for the journal's last group commit and its sync marker.
const JOURNAL_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The version that a node registers, together with its feature levels.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Runs a node until `shutdown` completes or a fatal error occurs. The future is boxed, so that the node is compiled and
/// optimised in this crate.
///
/// # Errors
/// [`NodeError`], whose message includes the remedy.
pub fn run<'a>(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> BoxFuture<'a, Result<(), NodeError>> {
    run_boxed(config, world, log, Box::pin(shutdown))
}

#[inline(never)] // or it would be compiled in the caller's crate
fn run_boxed(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), NodeError>> {
    Box::pin(run_until(config, world, log, shutdown))
}

async fn run_until(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: BoxFuture<'_, ()>,
) -> Result<(), NodeError> {
    tokio::pin!(shutdown);
    if let Some(reason) = retired::reason(&*world.disk, &config.data_dir).await {
        return Err(NodeError::GivenUp(reason));
    }
    let Some(mut node) = start(config, world, log, shutdown.as_mut()).await? else { return Ok(()) };
    // The server on the peer port owns the service, which owns the links. Without this guard they would outlive a
    // failed node.
    let _links = node.peers.close_on_drop();
    node.serve(shutdown).await?;
    node.stop().await
}

/// The components of a running node.
struct Node {
    clients: Listener,
    service: Service,
    /// The catalog revision at which this node joined.
    joined: Revision,
    /// See [`NodeConfig::needs_logins`].
    needs_logins: bool,
    initial_administrator: Option<Arc<str>>,
    initial_password_file: Option<PathBuf>,
    tasks: BackgroundTasks,
    driver: DriverHandle<Machine>,
    failed: Ended,
    peers: Peers,
    journal: JournalHandle,
    sequences: SequencesFile,
    disk: Arc<dyn Disk>,
    /// Closes the clients' streams.
    stopping: watch::Sender<bool>,
    log: Logger,
    /// Holds the data directory's lock until the node exits.
    replacement: rejoin::ReplacementWatch,
}

impl Node {
    /// Serves until the node fails or is asked to stop, then stops the background tasks.
    async fn serve(&mut self, shutdown: impl Future<Output = ()>) -> Result<(), NodeError> {
        let serving = async {
            if self.peers.first_contact().await.is_some() {
                return std::future::pending().await; // `left` stops the node
            }
            self.service.access().recall_access(self.joined).await;
            self.service.access().catch_up_on_access().await;
            older_data::await_floor(&self.replacement.router, &self.service, &self.clients, &self.log).await;
            // A node that joins must not change who may use the cluster.
            if let Some(name) = self.initial_administrator.as_ref().filter(|_| self.joined == Revision::ZERO) {
                let file = self
                    .initial_password_file
                    .as_deref()
                    .filter(|_| self.service.access().access_revision() == Revision::ZERO);
                let password = match file.map(read_password).transpose() {
                    Ok(password) => password,
                    Err(error) => return error,
                };
                self.service.access().add_initial_administrator(name, password.as_deref()).await;
            }
            if self.needs_logins && !self.service.access().all_rights_are_on() {
                warn!(self.log, "clients without a login are refused, because this node listens beyond loopback";
                    "advice" => "add an administrator and turn permissions on; see docs/security.md#the-first-administrator");
            }
            self.clients.open(self.service.of_nobody()).await;
            NodeError::from(self.clients.failed().await)
        };
        let ended = tokio::select! {
            biased;
            failure = &mut self.failed => Err(failure.into()),
            failure = serving => Err(failure),
            () = self.peers.left() => {
                if self.peers.dismissal().is_none() {
                    info!(self.log, "this node was removed from the cluster and is exiting; its data directory can be deleted");
                }
                Ok(())
            }
            never = self.sequences.keep_saved() => match never {},
            ended = self.replacement.wait_until_replaced() => Err(ended),
            () = shutdown => Ok(()),
        };
        self.tasks.end();
        let Some(dismissal) = self.peers.dismissal() else { return ended };
        drop(self.peers.close_on_drop()); // no vote may be sent while the disk is written
        Err(dismissal::record(&*self.disk, &*self.replacement.dir.lock().await, dismissal).await)
    }

    async fn stop(mut self) -> Result<(), NodeError> {
        info!(self.log, "stopping: transferring leadership");
        self.clients.announce_stop().await;
        tokio::select! {
            biased;
            failure = &mut self.failed => return Err(failure.into()),
            _ = self.driver.hand_over() => {}
        }
        self.stopping.send_replace(true);
        self.clients.stop().await;
        self.peers.shutdown().await;
        // A hung disk must not block the shutdown. No unsynced write was acknowledged.
        let closed = futures::future::join3(self.journal.close(), self.sequences.save(), self.tasks.ended());
        let _ = tokio::time::timeout(JOURNAL_CLOSE_TIMEOUT, closed).await;
        info!(self.log, "stopped");
        Ok(())
    }
}

/// Starts the components in order. Returns `None` if `shutdown` completes while the node waits for other nodes.
async fn start(
    config: NodeConfig,
    world: World,
    log: Logger,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Node>, NodeError> {
    let names = telemetry::GroupNames::default();
    let log = names.logger(log);
    let mut starting = Starting { config: &config, world: &world, log: &log, random: StdRng::from_seed(world.seed) };
    let fresh = random_incarnation(&mut starting.random);
    let mut dir = DataDir::open(world.disk.clone(), &config.data_dir, config.node_id, fresh, world.level).await?;
    // Bind first, so that an address in use is reported before the cluster is bootstrapped.
    let metrics = Arc::new(Metrics::default());
    let tls = open_tls(&config, &mut dir, &metrics, &log).await?;
    let options = listener_options(&config, &dir, tls.clone());
    let clients = Listener::start_with_named(options, config.listeners.clone(), metrics.clone(), &log).await?;
    let peer_server = clients.for_nodes(config.listen.peer).await?;
    info!(log, "node starting"; "node" => %dir.node(), "clients" => %clients.address(),
        "peers" => %peer_server.local_address(), "dir" => %config.data_dir.display());

    warn_about_settings(&config, &world, &dir, &log);
    tokio::select! {
        biased;
        checked = older_data::refuse_older_nodes(&peer_server, &dir, world.level, config.timeout_factor(), &log) => checked?,
        () = shutdown.as_mut() => return Ok(None),
    }
    let recovering = starting.recover(&peer_server, &mut dir, &tls, shutdown.as_mut());
    let Some((genesis, stored)) = recovering.await? else { return Ok(None) };
    marker::keep(&config, &dir, &log).await;
    let (node, joined, incarnation) = (dir.node(), dir.joined(), dir.incarnation());
    let bootstrap = bootstrap(&genesis, dir.level());

    let (groups_dir, segments) = (stored.options.groups_dir.clone(), stored.options.segments);
    let hosts_catalog = stored.recovered.groups.contains_key(&GroupId::CATALOG);
    let Groups { driver, mut failed, peers, journal, sequences, elected, left, damaged } =
        starting.start_groups(peer_server, &dir, &genesis, stored, &metrics).await?;

    let catalog_replica = joined.map_or(ReplicaId::founding(node), |joined| joined.replica);
    let catalog_view = tokio::select! {
        biased;
        failure = &mut failed => return Err(failure.into()),
        view = host_catalog(&driver, catalog_replica, &bootstrap, hosts_catalog) => view,
        () = shutdown => return Ok(None),
    };
    let timeout = Duration::from_millis(2 * config.election_timeout_ms());
    let options = starting.join_options(&dir, &tls);
    let router =
        Router::new(node, driver.clone(), peers.clone(), tls, catalog_view, timeout).with_stores(world.stores.clone());
    let journal_dir = dir.journal_path();
    let dir = Arc::new(Mutex::new(dir));
    let replacement = rejoin::ReplacementWatch { dir: dir.clone(), router: router.clone(), options };
    let (segment_bytes, index_stride_bytes) = (segments.segment_bytes, segments.index_stride_bytes);
    let copier =
        Copier::new(world.disk.clone(), CopySizes { segment_bytes, index_stride_bytes, ..CopySizes::default() });
    let founder = PartitionRecoverer {
        router: router.clone(),
        copier,
        groups_dir,
        segments,
        log: log.clone(),
        turns: PartitionRecoverer::turns(),
    };
    let reconciler = Reconciler {
        copy_limit: None,
        router: router.clone(),
        successions: PartitionRecoveries::new(founder),
        left,
        damaged,
        leaving: BTreeMap::new(),
        omitted: Default::default(),
        me: registration(&config, node, incarnation),
        zone: config.zone.as_deref().map(Into::into),
        listeners: config.listeners.iter().map(|it| (it.name.as_str().into(), it.advertised.as_str().into())).collect(),
        dir,
        level: world.level,
        level_max: config.level_max,
        topic_defaults: config.topic_defaults,
        overruled: TopicDefaults::default(),
        bootstrap,
        names,
        log: log.clone(),
    };
    let (stopping, stopping_seen) = watch::channel(false);
    let service = Service::new(router, stopping_seen, starting.random.gen(), world.clock.clone(), metrics, log.clone());
    service.access().set_issuer_token_files(config.issuer_token_files.clone());
    service.access().close_listeners(config.closed_listeners());
    service.monitoring().set_client_ports(ClientPorts {
        are_beyond_loopback: config.client_ports().any(|(address, _)| !address.ip().is_loopback()),
        is_one_address: config.one_address,
    });
    let tasks =
        BackgroundTasks::start(reconciler, elected, &service, world.clock.clone(), world.disk.clone(), journal_dir);
    let joined = joined.map_or(Revision::ZERO, |joined| joined.revision);
    Ok(Some(Node {
        clients,
        service,
        joined,
        needs_logins: config.needs_logins(),
        initial_administrator: config.initial_administrator,
        initial_password_file: config.initial_administrator_password_file,
        tasks,
        driver,
        failed,
        peers,
        journal,
        sequences,
        disk: world.disk.clone(),
        stopping,
        log,
        replacement,
    }))
}

/// The context that all startup steps share.
struct Starting<'a> {
    config: &'a NodeConfig,
    world: &'a World,
    log: &'a Logger,
    random: StdRng,
}

/// The running Raft groups of a node.
struct Groups {
    driver: DriverHandle<Machine>,
    failed: Ended,
    peers: Peers,
    journal: JournalHandle,
    elected: mpsc::UnboundedReceiver<Leadership>,
    left: Leftovers,
    sequences: SequencesFile,
    /// The replicas that could not be opened.
    damaged: BTreeMap<GroupId, ReplicaId>,
}

impl Starting<'_> {
    /// Establishes the node's cluster membership and opens its data. A damaged directory rejoins under a new
    /// incarnation.
    async fn recover(
        &mut self,
        peer_server: &PeerServer,
        dir: &mut DataDir,
        tls: &Tls,
        mut shutdown: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<(Genesis, Stored)>, NodeError> {
        let (log, mut logged) = (self.log, String::new());
        loop {
            let genesis = tokio::select! {
                biased;
                placed = self.bootstrap_or_join(peer_server, dir, tls) => placed?,
                () = &mut shutdown => return Ok(None),
            };
            // A waiting node retries repeatedly, and has already logged its findings.
            let quiet = if logged.is_empty() { log.clone() } else { telemetry::silent_logger() };
            match self.open_stored(dir, &quiet).await {
                Err(error) if error.is_corruption() && dir.can_rejoin() => {
                    let options = self.join_options(dir, tls);
                    let (fresh, damage) = (random_incarnation(&mut self.random), telemetry::chain(&error));
                    tokio::select! {
                        biased;
                        asked = rejoin::ask(dir, &options, fresh, &damage, &mut logged, log) => asked?,
                        () = &mut shutdown => return Ok(None),
                    }
                }
                opened => {
                    let opened = opened?;
                    if rejoin::is_still_ours(&*self.world.disk, dir, &self.join_options(dir, tls), log).await? {
                        return Ok(Some((genesis, opened)));
                    }
                }
            }
        }
    }

    /// Starts the links to other nodes, the journal's task and the driver.
    async fn start_groups(
        &mut self,
        peer_server: PeerServer,
        dir: &DataDir,
        genesis: &Genesis,
        stored: Stored,
        metrics: &Arc<Metrics>,
    ) -> Result<Groups, NodeError> {
        let Starting { config, world, log, ref mut random } = *self;
        let Stored { journal, recovered, options, segments, begun } = stored;
        let me = PeerIdentity {
            cluster_id: genesis.cluster_id,
            node_id: dir.node(),
            incarnation: dir.incarnation(),
            boot: options.replica.boot,
            joined: dir.joined().map_or(Revision::ZERO, |joined| joined.revision),
            level: world.level,
        };
        let (events, peer_events): (Vec<_>, Vec<_>) =
            (0..world.loops.max(1)).map(|_| mpsc::channel(PEER_EVENTS_QUEUED_MAX)).unzip();
        let events = Events::new(events, driver::loop_of);
        let (address, peers) = (config.me.peer.clone(), founders(genesis, config));
        let synced = journal.synced_sequence();
        let sequences = SequencesFile::open(world.disk.clone(), &dir.journal_path(), me.boot, synced).await;
        let (seed, own) = (random.next_u64(), sequences.sequences.clone());
        let known = PeersOptions {
            me,
            address,
            peers,
            seed,
            timeout_factor: config.timeout_factor(),
            sequences: own,
            log: log.clone(),
        };
        let peers = Peers::start(peer_server, known, events);
        // Check before any replica runs: a retired, replaced or rolled-back directory must not vote.
        if let Some(dismissal) = peers.first_contact().await {
            return Err(dismissal::record(&*world.disk, dir, dismissal).await);
        }
        let loops: Vec<LoopConnections> = journal::spawn(
            journal,
            peer_events.len(),
            world.sizes.unsynced_bytes_max / 4,
            metrics.clone(),
            log.clone(),
        )
        .into_iter()
        .zip(peer_events)
        .map(|((journal, reports), peer_events)| LoopConnections { peer_events, journal, reports })
        .collect();
        let journal = loops[0].journal.clone();
        let (led, elected) = mpsc::unbounded_channel();
        let connections = Connections {
            disk: world.disk.clone(),
            clock: world.clock.clone(),
            peers: peers.clone(),
            loops,
            metrics: metrics.clone(),
            led,
            observer: world.observer.clone(),
        };
        let mut left =
            Leftovers::of(world.disk.clone(), options.groups_dir.clone(), options.segments, &recovered, log).await;
        if rollback::reason(&*world.disk, &dir.former_journal_path()).await.map_or(true, |reason| reason.is_some()) {
            left.distrust();
        }
        let replica = |group: &GroupId| (*group, ReplicaId::new(dir.node(), recovered.groups[group].generation));
        let (count, damaged) = (segments.intact.len(), segments.damaged.keys().map(replica).collect());
        let (driver, failed) = event_loops::start(options, connections, recovered, segments, log.clone()).await?;
        info!(log, "replicas are up"; "ms" => begun.elapsed().as_millis() as u64, "replicas" => count,
            "event_loops" => world.loops);
        Ok(Groups { driver, failed, peers, journal, sequences, elected, left, damaged })
    }

    /// Determines this node's cluster and records it in the data directory. The node either bootstraps a cluster with
    /// the other initial members, or joins an existing one.
    async fn bootstrap_or_join(
        &mut self,
        peer_server: &PeerServer,
        dir: &mut DataDir,
        tls: &Tls,
    ) -> Result<Genesis, NodeError> {
        let (config, log, options) = (self.config, self.log, self.join_options(dir, tls));
        let mut wiped = None;
        if config.join.is_empty() && dir.joined().is_none() && dir.former().is_none() {
            match found(peer_server, dir, &bootstrap_options(config, options.level), log).await {
                // The cluster has another directory registered for this node, but may have declared it lost.
                Err(error @ BootstrapError::Wiped { .. }) => wiped = Some(error),
                founded => return Ok(founded?),
            }
        }
        // An initial member may list its own cluster in `join`, so that an empty disk never bootstraps another one.
        let is_member = dir.joined().is_some() || config.join.contains(&config.me.client);
        let genesis = match dir.genesis().filter(|_| is_member && dir.former().is_none()) {
            Some(genesis) => genesis.clone(),
            None => match (join(dir, &options, log).await, wiped) {
                (Err(JoinError::Refused(_) | JoinError::TooOld { .. } | JoinError::BelowFloor { .. }), Some(wiped)) => {
                    return Err(wiped.into())
                }
                (joined, _) => joined?,
            },
        };
        peer_server.introduce_as(introduction(dir.node(), &genesis, dir.level()));
        Ok(genesis)
    }

    /// The servers to ask, and the contents of the join request.
    fn join_options(&mut self, dir: &DataDir, tls: &Tls) -> JoinOptions {
        let (config, seed) = (self.config, self.random.next_u64());
        JoinOptions {
            tls: tls.clone(),
            servers: other_servers(config, dir),
            client_address: config.me.client.clone(),
            peer_address: config.me.peer.clone(),
            version: VERSION,
            level: self.world.level.min(config.level_max),
            floor: self.world.level.floor(),
            seed,
            fresh: random_incarnation(&mut StdRng::seed_from_u64(seed)),
        }
    }

    /// Opens the journal and the segments of all groups.
    async fn open_stored(&mut self, dir: &mut DataDir, log: &Logger) -> Result<Stored, NodeError> {
        if let Some(reason) = rollback::reason(&*self.world.disk, &dir.journal_path()).await? {
            return Err(NodeError::RolledBack(reason));
        }
        let (mut journal, mut recovered) = open_journal(dir, self.world, log).await?;
        tombstones::forget(&mut journal, &mut recovered);
        let (options, begun) = (self.host_options(dir, &journal), Instant::now());
        let segments = event_loops::open(&self.world.disk, &options, &recovered, log).await?;
        Ok(Stored { journal, recovered, options, segments, begun })
    }

    fn host_options(&mut self, dir: &DataDir, journal: &Journal) -> HostOptions {
        let (config, world, boot, seed) = (self.config, self.world, self.random.next_u64(), self.random.next_u64());
        let segments = SegmentsOptions {
            segment_bytes: config.segment_bytes,
            index_stride_bytes: world.sizes.index_stride_bytes,
            tail_cache_bytes: world.sizes.tail_cache_bytes,
            in_place_bytes_min: world.sizes.in_place_bytes_min,
            ..SegmentsOptions::of(GroupId::CATALOG)
        };
        let mut replica = ReplicaOptions::new(GroupId::CATALOG, ReplicaId::founding(dir.node()), boot);
        (replica.seed, replica.tick_ms, replica.level) = (seed, config.tick_ms, world.level);
        replica.log_cache_bytes_max = world.sizes.tail_cache_bytes;
        replica.set_election_ticks(config.election_ticks);
        HostOptions {
            node: dir.node(),
            replica,
            segments,
            groups_dir: dir.path().join("groups"),
            keeps_previous_logs: true,
            base_move_bytes: BASE_MOVE_BYTES,
            states: journal.state_writer(),
            reserve_bytes: config.reserve_bytes,
            snapshot_overhead_bytes: SNAPSHOT_OVERHEAD_BYTES,
            sync_slow_ticks: timing::SYNC_SLOW_MS / config.tick_ms,
            sync_hung_ticks: timing::SYNC_HUNG_MS / config.tick_ms,
            reclaim_ticks: RECLAIM_TICKS.min(RECLAIM_MS_MAX / config.tick_ms),
            catch_up_tick_bytes: CATCH_UP_SECOND_BYTES * config.tick_ms / 1_000,
            catch_up_spare_bytes: CATCH_UP_SPARE_BYTES,
            scrub_tick_bytes: SCRUB_SECOND_BYTES * config.tick_ms / 1_000,
            scrub_round_ticks: SCRUB_ROUND_MS / config.tick_ms,
            journal_cap_bytes: world.sizes.journal.restated_bytes_max,
            unsynced_bytes_max: world.sizes.unsynced_bytes_max,
        }
    }
}

/// The client addresses of the other nodes, as far as they are known before the catalog is loaded.
fn other_servers(config: &NodeConfig, dir: &DataDir) -> Vec<String> {
    let others = config.nodes.iter().filter(|node| node.id != config.node_id).map(|node| &node.client);
    let servers: BTreeSet<&String> = config.join.iter().chain(others).chain(dir.others()).collect();
    servers.into_iter().take(NODES_MAX).cloned().collect()
}

/// Reads the certificates and, if required, enforces TLS between nodes before the node listens.
async fn open_tls(
    config: &NodeConfig,
    dir: &mut DataDir,
    metrics: &Arc<Metrics>,
    log: &Logger,
) -> Result<Tls, NodeError> {
    let tls = Tls::new(config.tls.clone().unwrap_or_default(), config.advertised(), metrics.clone(), log)?;
    enforce_from_start(&tls, dir).await?;
    match tls.nodes_configured() {
        TlsMode::Off if dir.is_tls_only() => Err(NodeError::TlsStillRequired),
        _ => Ok(tls),
    }
}

fn listener_options(config: &NodeConfig, dir: &DataDir, tls: Tls) -> ListenerOptions {
    let defaults = config.nodes.iter().chain([&config.me]).map(|node| &node.client);
    let named = config.listeners.iter().map(|listener| &listener.advertised);
    ListenerOptions {
        address: config.listen.client,
        tls,
        others: other_servers(config, dir),
        origins: config.origins.clone(),
        read_only_page: config.read_only_page,
        names: defaults.chain(named).chain(&config.host_names).cloned().collect(),
        kafka: KafkaOptions { defaults: config.topic_defaults, one_address: config.one_address },
    }
}

/// The contents of a node's data directory at startup, opened and ready for use.
struct Stored {
    journal: Journal,
    recovered: Recovered,
    options: HostOptions,
    segments: driver::Opened,
    /// When opening the segments began.
    begun: Instant,
}

/// Opens the journal, or creates the first one of this directory.
async fn open_journal(dir: &mut DataDir, world: &World, log: &Logger) -> Result<(Journal, Recovered), NodeError> {
    let (disk, path, options) = (world.disk.clone(), dir.journal_path(), world.sizes.journal);
    if !dir.journal_created() {
        let owner = JournalIdentity { node_id: dir.node(), incarnation: dir.incarnation() };
        let journal = Journal::create(disk, path, options, owner).await?;
        dir.record_journal_created().await?;
        return Ok((journal, Recovered::default()));
    }
    let begun = Instant::now();
    let (journal, recovered) = Journal::open(disk, path, options).await?;
    info!(log, "WAL replayed"; "ms" => begun.elapsed().as_millis() as u64, "bytes" => recovered.bytes_read,
        "group_commits" => recovered.group_commits, "replicas" => recovered.groups.len());
    if let Some(cut) = &recovered.cut {
        warn!(log, "truncated an incomplete write at the end of the WAL; nothing in it was acknowledged"; "at" => %cut,
            "advice" => "no action is needed: this is normal after a crash");
    }
    Ok((journal, recovered))
}

/// Makes the driver host the catalog's group, unless the journal already contains it, and waits for its view.
async fn host_catalog(
    driver: &DriverHandle<Machine>,
    replica: ReplicaId,
    bootstrap: &Bootstrap,
    hosted: bool,
) -> balsa_server::router::View {
    if !hosted {
        let members = bootstrap.catalog_members();
        let numbers = |replicas: &[ReplicaId]| replicas.iter().map(|replica| replica.0).collect();
        let base = first_base(numbers(&members.voters), numbers(&members.learners), Machine::initial_catalog());
        let _ = driver.host(GroupId::CATALOG, replica, base, None).await;
    }
    // The driver publishes a group once it is open. If the driver fails instead, its failure signal stops the node.
    match driver.view_once_hosted(GroupId::CATALOG).await {
        Some(view) => view,
        None => std::future::pending().await,
    }
}

fn random_incarnation(random: &mut StdRng) -> Incarnation {
    let mut incarnation = Incarnation::default();
    random.fill_bytes(&mut incarnation.0);
    incarnation
}

#[cfg(test)]
mod tests;
