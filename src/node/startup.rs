//! Starts the components of a node in order, and gives each its settings.

use crate::bootstrap::{found, introduction, BootstrapError};
use crate::config::NodeConfig;
use crate::identity::{DataDir, Genesis};
use crate::joining::{join, JoinError, JoinOptions};
use crate::log_copy::{Copier, CopySizes};
use crate::members::{bootstrap, bootstrap_options, founders, registration};
use crate::rollback::SequencesFile;
use crate::tasks::{
    enforce_from_start, BackgroundTasks, Leftovers, PartitionRecoverer, PartitionRecoveries, Reconciler,
};
use crate::warnings::warn_about_settings;
use crate::{dismissal, first_base, marker, older_data, rejoin, rollback, tombstones, Node, NodeError, World, VERSION};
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
use balsa_server::router::Router;
use balsa_server::service::{ClientPorts, Service};
use balsa_server::tls::{Tls, TlsMode};
use balsa_state::catalog::{Bootstrap, TopicDefaults};
use balsa_state::Machine;
use balsa_storage::journal::{self, Journal, JournalHandle, JournalIdentity, Recovered};
use balsa_storage::segments::SegmentsOptions;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use slog::{info, warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, Mutex};
use tokio::time::Instant;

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

/// Starts the components in order. Returns `None` if `shutdown` completes while the node waits for other nodes.
pub(super) async fn start(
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
    let options = listener_options(&config, &world, &dir, tls.clone());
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
pub(super) struct Starting<'a> {
    pub(super) config: &'a NodeConfig,
    pub(super) world: &'a World,
    pub(super) log: &'a Logger,
    pub(super) random: StdRng,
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
    pub(super) async fn recover(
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
        let (driver, failed) = balsa_loops::start(options, connections, recovered, segments, log.clone()).await?;
        info!(log, "replicas are up"; "ms" => begun.elapsed().as_millis() as u64, "replicas" => count,
            "event_loops" => world.loops);
        Ok(Groups { driver, failed, peers, journal, sequences, elected, left, damaged })
    }

    /// Determines this node's cluster and records it in the data directory. The node either bootstraps a cluster with
    /// the other initial members, or joins an existing one.
    pub(super) async fn bootstrap_or_join(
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
    pub(super) fn join_options(&mut self, dir: &DataDir, tls: &Tls) -> JoinOptions {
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
    pub(super) async fn open_stored(&mut self, dir: &mut DataDir, log: &Logger) -> Result<Stored, NodeError> {
        if let Some(reason) = rollback::reason(&*self.world.disk, &dir.journal_path()).await? {
            return Err(NodeError::RolledBack(reason));
        }
        let (mut journal, mut recovered) = open_journal(dir, self.world, log).await?;
        tombstones::forget(&mut journal, &mut recovered);
        let (options, begun) = (self.host_options(dir, &journal), Instant::now());
        let segments = balsa_loops::open(&self.world.disk, &options, &recovered, log).await?;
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
pub(super) async fn open_tls(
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

pub(super) fn listener_options(config: &NodeConfig, world: &World, dir: &DataDir, tls: Tls) -> ListenerOptions {
    let defaults = config.nodes.iter().chain([&config.me]).map(|node| &node.client);
    let named = config.listeners.iter().map(|listener| &listener.advertised);
    ListenerOptions {
        address: config.listen.client,
        tls,
        others: other_servers(config, dir),
        origins: config.origins.clone(),
        read_only_page: config.read_only_page,
        manual: world.manual,
        names: defaults.chain(named).chain(&config.host_names).cloned().collect(),
        kafka: KafkaOptions { defaults: config.topic_defaults, one_address: config.one_address },
    }
}

/// The contents of a node's data directory at startup, opened and ready for use.
pub(super) struct Stored {
    journal: Journal,
    pub(super) recovered: Recovered,
    pub(super) options: HostOptions,
    segments: driver::Opened,
    /// When opening the segments began.
    begun: Instant,
}

/// Opens the journal, or creates the first one of this directory.
pub(super) async fn open_journal(
    dir: &mut DataDir,
    world: &World,
    log: &Logger,
) -> Result<(Journal, Recovered), NodeError> {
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
pub(super) async fn host_catalog(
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
