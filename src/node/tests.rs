//! Each setting of a node reaches the part that it is for.

mod places;
mod starts;

use super::*;
use crate::bootstrap::{BootstrapError, BootstrapOptions};
use crate::joining::{JoinError, JoinOptions};
use crate::members::{bootstrap, bootstrap_options, founders, registration};
use crate::startup::{listener_options, open_journal, Starting};
use crate::stub::served::Served;
use crate::stub::stored::{self, genesis};
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::{CATCH_UP_SECOND_BYTES, SCRUB_ROUND_MS, SCRUB_SECOND_BYTES};
use balsa_common::telemetry;
use balsa_group::driver::DriverError;
use balsa_group::effects::UnknownCommand;
use balsa_group::host::HostError;
use balsa_group::replica::ReplicaError;
use balsa_server::tls::Tls;
use balsa_state::catalog::NodeRegistration;
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::journal::{self, JournalError, JournalOptions};
use identity::{DataDir, IdentityError};
use rand::rngs::StdRng;
use rand::SeedableRng;
use std::collections::BTreeSet;
use std::path::Path;

impl Served {
    /// How a directory asks this cluster for a place.
    pub(crate) fn join_options(&self) -> JoinOptions {
        JoinOptions {
            servers: vec![self.address.clone()],
            tls: Tls::default(),
            client_address: self.address.clone(),
            peer_address: self.peer_server.local_address().to_string(),
            version: VERSION,
            level: Level::NEWEST,
            floor: Level::FLOOR,
            seed: 1,
            fresh: Incarnation([9; 16]),
        }
    }
}

/// Node 2 of two, with these lines at the top of its file.
fn config(lines: &str) -> NodeConfig {
    let text = format!(
        "{lines}\nnode_id = 2\ndata_dir = '/2'\n[listen]\nclient = '127.0.0.1:1'\npeer = '127.0.0.1:2'\n\
         [[nodes]]\nid = 1\nclient = 'new1:1'\npeer = 'new1:2'\n[[nodes]]\nid = 2\nclient = 'new2:1'\npeer = 'new2:2'"
    );
    NodeConfig::from_toml(&text, Path::new("node.toml")).unwrap()
}

fn world() -> World {
    let (disk, clock, sizes) = (Arc::new(SimDisk::new()), Clock::default(), Sizes::default());
    World {
        disk,
        stores: None,
        clock,
        seed: [1; 32],
        observer: None,
        sizes,
        level: Level::NEWEST,
        loops: 1,
        manual: None,
    }
}

async fn dir_in(world: &World) -> DataDir {
    DataDir::open(world.disk.clone(), Path::new("/2"), NodeId(2), Incarnation([2; 16]), Level::NEWEST).await.unwrap()
}

#[tokio::test]
async fn replicas_get_the_sizes_of_the_file_and_count_all_times_in_its_ticks() {
    let config = config("tick_ms = 500\nelection_ticks = 20\nreserve_bytes = 7\nsegment_bytes = 5000000");
    let (world, log) = (world(), telemetry::silent_logger());
    let mut dir = dir_in(&world).await;
    dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
    let mut starting = Starting { config: &config, world: &world, log: &log, random: StdRng::from_seed(world.seed) };
    let options = starting.open_stored(&mut dir, &log).await.unwrap().options;
    assert!(dir.journal_created());
    assert_eq!((options.reserve_bytes, options.segments.segment_bytes), (7, 5_000_000));
    assert_eq!((options.replica.tick_ms, options.replica.election_ticks), (500, 20));
    assert_eq!((options.sync_slow_ticks, options.sync_hung_ticks, options.reclaim_ticks), (4, 60, 20));
    assert_eq!(
        (options.catch_up_tick_bytes, options.scrub_tick_bytes),
        (CATCH_UP_SECOND_BYTES / 2, SCRUB_SECOND_BYTES / 2)
    );
    assert_eq!(options.scrub_round_ticks, SCRUB_ROUND_MS / 500);
    let next = starting.open_stored(&mut dir, &log).await.unwrap().options;
    assert_ne!(next.replica.boot, options.replica.boot);
}

#[tokio::test]
async fn a_node_asks_all_others_that_it_knows_of_and_offers_no_level_beyond_its_operators() {
    let (config, world, log) = (config("level_max = 6"), world(), telemetry::silent_logger());
    let mut dir = dir_in(&world).await;
    dir.keep_up(Level(6), vec!["later:1".into(), "new1:1".into()]).await.unwrap();
    let mut starting = Starting { config: &config, world: &world, log: &log, random: StdRng::from_seed(world.seed) };
    let options = starting.join_options(&dir, &Tls::default());
    assert_eq!((options.servers, options.level), (vec!["later:1".to_owned(), "new1:1".to_owned()], Level(6)));
    assert_eq!((&*options.client_address, &*options.peer_address), ("new2:1", "new2:2"));
}

#[tokio::test]
async fn the_listener_gets_what_the_file_says_of_pages_and_of_kafka() {
    let config = config("origins = ['https://page']\none_address = true\ntopic_partitions = 4");
    let options = listener_options(&config, &world(), &dir_in(&world()).await, Tls::default());
    assert_eq!((options.origins, options.others), (vec!["https://page".to_owned()], vec!["new1:1".to_owned()]));
    assert_eq!(BTreeSet::from_iter(options.names), ["new1:1".to_owned(), "new2:1".to_owned()].into());
    assert_eq!((options.kafka.one_address, options.kafka.defaults.topic_partitions), (true, Some(4)));
}

#[test]
fn founders_are_dialled_where_the_file_says_or_else_where_they_were() {
    let dialled = founders(&genesis(3), &config("")).into_values().map(|peer| (peer.address, peer.incarnation));
    let expected = [("new1:2", 1), ("new2:2", 2), ("host3:2", 3)];
    assert_eq!(Vec::from_iter(dialled), expected.map(|(at, life)| (at.to_owned(), Some(Incarnation([life; 16])))));
}

#[test]
fn a_listener_beyond_loopback_is_closed_unless_the_network_is_trusted() {
    for (lines, is_local, is_closed) in [
        ("", false, true),
        ("", true, false),
        ("insecure_beyond_loopback = true", false, false),
        ("tls_clients_ca = 'a'", false, true),
    ] {
        let mut config = config(&format!("tls_certificate = 'c'\ntls_key = 'k'\ntls = 'only'\n{lines}"));
        if !is_local {
            config.listen.client.set_ip([0, 0, 0, 0].into());
        }
        assert_eq!(config.closed_listeners(), Vec::from_iter(is_closed.then_some(None)), "{lines}");
        assert_eq!(config.needs_logins(), is_closed, "{lines}");
    }
}

#[test]
fn only_damage_counts_as_corruption() {
    let path = || Path::new("/2").to_owned();
    for (error, is_damage) in [
        (IdentityError::Damaged { path: path(), what: "" }, true),
        (IdentityError::JournalMissing { path: path(), node: NodeId(2) }, true),
        (IdentityError::InUse { path: path() }, false),
        (IdentityError::NotEmpty { path: path(), found: String::new() }, false),
        (IdentityError::OtherVersion { path: path(), found: "9".into(), known: Level(3) }, false),
    ] {
        assert_eq!(NodeError::from(error).is_corruption(), is_damage);
    }
    let missing = || JournalError::Missing { dir: path() };
    assert!(NodeError::from(missing()).is_corruption());
    assert!(NodeError::from(DriverError::Journal(missing().into())).is_corruption());
    let (group, index) = (GroupId(1), LogIndex(2));
    let of_host = |error: HostError| NodeError::from(DriverError::from(error));
    assert!(of_host(HostError::Recovery { group, reason: String::new() }).is_corruption());
    for error in [
        NodeError::TlsStillRequired,
        NodeError::GivenUp(String::new()),
        NodeError::MustRejoin,
        JournalError::Stopped { reason: String::new() }.into(),
        DriverError::JournalGone.into(),
        of_host(HostError::UnknownCommand { group, source: UnknownCommand { index, kind: 255 } }),
        of_host(HostError::NewerState { group, source: ReplicaError::Newer { level: Level(4), known: Level(3) } }),
        of_host(HostError::SyncHung { waited_ms: 1 }),
        of_host(HostError::CatalogDiffers { index }),
        BootstrapError::BadAddress { address: String::new() }.into(),
        JoinError::TooOld { cluster: Level(3), known: Level(2) }.into(),
    ] {
        assert!(!error.is_corruption(), "{error}");
    }
}

#[tokio::test]
async fn replicas_get_their_node_their_level_and_the_sizes_of_their_world() {
    let journal = JournalOptions { restated_bytes_max: 44 << 20, ..JournalOptions::default() };
    let sizes =
        Sizes { journal, unsynced_bytes_max: 11, index_stride_bytes: 22, tail_cache_bytes: 33, in_place_bytes_min: 44 };
    let (config, world, log) = (config(""), World { sizes, level: Level(2), ..world() }, telemetry::silent_logger());
    let mut dir = dir_in(&world).await;
    dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
    let mut starting = Starting { config: &config, world: &world, log: &log, random: StdRng::from_seed(world.seed) };
    let options = starting.open_stored(&mut dir, &log).await.unwrap().options;
    assert_eq!(
        (options.node, options.replica.level, &*options.groups_dir),
        (NodeId(2), Level(2), Path::new("/2/groups"))
    );
    assert_eq!((options.unsynced_bytes_max, options.segments.index_stride_bytes), (11, 22));
    assert_eq!((options.segments.tail_cache_bytes, options.replica.log_cache_bytes_max), (33, 33));
    assert_eq!((options.journal_cap_bytes, options.snapshot_overhead_bytes), (44 << 20, 65_536));
    assert_eq!((options.sync_slow_ticks, options.sync_hung_ticks, options.reclaim_ticks), (20, 300, 100));
}

#[tokio::test]
async fn a_start_forgets_the_removed_replicas_of_deleted_topics() {
    let (config, world, log) = (config(""), world(), telemetry::silent_logger());
    let (mut dir, mut catalog) = (dir_in(&world).await, stored::Logs::default().catalog);
    dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
    catalog.add(9, balsa_state::catalog::CatalogCommand::DeleteTopic { name: "orders".into() }.encode());
    let base = first_base(vec![1], Vec::new(), catalog.base(catalog.last()).state.clone());
    let removal = |group| journal::GroupWrite { group, generation: 1, removed: true, ..Default::default() };
    let founding = [0, 1, 3].map(|group| journal::GroupWrite::of_base(GroupId(group), base.clone()));
    let (mut journal, _) = open_journal(&mut dir, &world, &log).await.unwrap();
    for writes in [founding.into(), vec![removal(GroupId(1)), removal(stored::KEYS)]] {
        journal.write_group_commit(writes).await.unwrap();
    }
    let mut starting = Starting { config: &config, world: &world, log: &log, random: StdRng::from_seed(world.seed) };
    assert_eq!(starting.open_stored(&mut dir, &log).await.unwrap().recovered.removed, [(stored::KEYS, 1)].into());
}

#[test]
fn a_node_registers_and_founds_with_the_addresses_at_which_others_reach_it() {
    let words = |node: NodeRegistration| {
        format!("{} {} {} {} {}", node.id, node.incarnation.0[0], node.client_address, node.peer_address, node.version)
    };
    assert_eq!(
        words(registration(&config(""), NodeId(5), Incarnation([9; 16]))),
        format!("5 9 new2:1 new2:2 {VERSION}")
    );
    let founders = bootstrap(&genesis(2), Level(6)).founders.into_iter().map(words);
    assert_eq!(
        Vec::from_iter(founders),
        [1, 2].map(|id| format!("{id} {id} host{id}:1 host{id}:2 {VERSION} level 6/6"))
    );
    let BootstrapOptions { founders, client_address, peer_address, .. } = bootstrap_options(&config(""), Level::NEWEST);
    assert_eq!(founders, [(NodeId(1), "new1:2".to_owned()), (NodeId(2), "new2:2".to_owned())].into());
    assert_eq!([client_address, peer_address], ["new2:1", "new2:2"]);
}
