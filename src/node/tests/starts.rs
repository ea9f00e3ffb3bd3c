//! Whole nodes on simulated disks: what a start refuses and warns of, what it makes of a journal that can't be read, what
//! a cluster answers to a directory that asks for a place, and what a stop leaves.

use super::*;
use crate::joining::{join, JoinOptions};
use crate::startup::{host_catalog, open_tls};
use crate::stub::served::{until, Served, DEADLINE};
use balsa_access::AccessChange;
use balsa_client::{Client, ClientOptions};
use balsa_common::ids::ReplicaId;
use balsa_common::telemetry::silent_logger;
use balsa_group::driver::{DriverRequest, Leadership};
use balsa_group::effects::ProposeError;
use balsa_group::host::CommandError;
use balsa_group::membership::MemberChange;
use balsa_net::dial;
use balsa_peers::{PeerIdentity, PeersOptions};
use balsa_server::router::{RouteError, Router};
use balsa_server::stub::serving::ServingNode;
use balsa_server::stub::{at_once, settle, StubNode, ME};
use balsa_server::tls::stub::{CertificateFile, LASTING};
use balsa_server::tls::TlsMode;
use balsa_state::catalog::CatalogCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, Survival};
use futures::FutureExt;
use std::future::{pending, ready};
use std::pin::pin;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, Mutex};

/// Nobody is asked there.
const NOWHERE: &str = "127.0.0.1:0";

/// Node 2, on ports that are free, among so many founders.
fn local(founders: usize) -> NodeConfig {
    let mut config = config("tick_ms = 5");
    config.nodes.drain(..2 - founders);
    for node in config.nodes.iter_mut().chain([&mut config.me]) {
        (node.client, node.peer) = (NOWHERE.into(), NOWHERE.into());
    }
    config.listen = config::Listen { client: NOWHERE.parse().unwrap(), peer: NOWHERE.parse().unwrap() };
    config
}

/// A cluster of node 2 alone, at the newest level. Gives its router, and where it serves.
async fn cluster() -> (Router, String) {
    let mut node = start(local(1), world(), silent_logger(), pin!(pending())).await.unwrap().unwrap();
    let (router, address) = (node.replacement.router.clone(), node.clients.address().to_string());
    tokio::spawn(async move { node.serve(pending()).await });
    router.catalog_when(DEADLINE, |catalog| catalog.level() == Level::NEWEST).await.unwrap();
    (router, address)
}

fn asking(server: &str, level: Level) -> JoinOptions {
    let (servers, client_address, peer_address) = (vec![server.into()], "127.0.0.2:0".into(), "127.0.0.3:0".into());
    let (tls, fresh) = (Tls::default(), Incarnation([9; 16]));
    JoinOptions {
        servers,
        tls,
        client_address,
        peer_address,
        version: VERSION,
        level,
        floor: level.floor(),
        seed: 1,
        fresh,
    }
}

#[tokio::test]
async fn a_directory_asks_to_rejoin_only_for_damage_and_only_if_others_can_decide() {
    for (others, is_damaged, expected) in [(1, true, "asks"), (0, true, "is damaged"), (1, false, "can't be read")] {
        let disk = SimDisk::new();
        let on_disk = || World { disk: Arc::new(disk.clone()), ..world() };
        let mut dir = dir_in(&on_disk()).await;
        dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
        open_journal(&mut dir, &on_disk(), &silent_logger()).await.unwrap();
        dir.keep_up(Level::NEWEST, vec![NOWHERE.into(); others]).await.unwrap();
        if is_damaged {
            for file in disk.list(&dir.journal_path()).await.unwrap() {
                disk.flip(&file, 20, 1);
            }
        } else {
            let effect = FaultEffect::Fail(std::io::ErrorKind::PermissionDenied);
            disk.inject(Fault { kind: OperationKind::Read, path_contains: "journal".into(), skip: 0, effect });
        }
        drop(dir);
        let lines = StubNode::unfounded().await;
        let started = start(local(2), on_disk(), lines.log.clone(), pin!(ready(()))).await.map(|node| node.is_some());
        let dir = dir_in(&on_disk()).await;
        let outcome = match (&started, dir.incarnation() == Incarnation([2; 16]), dir.next().is_some()) {
            (Ok(false), true, true) => "asks",
            (Err(error), true, false) if error.is_corruption() => "is damaged",
            (Err(_), true, false) => "can't be read",
            other => panic!("{other:?}"),
        };
        assert_eq!(outcome, expected, "{others} others: {started:?}");
    }
}

#[tokio::test]
async fn old_files_whose_place_belongs_to_a_third_directory_are_given_up() {
    let ((_router, server), log, world) = (cluster().await, silent_logger(), world());
    let (mut dir, options) = (dir_in(&world).await, asking(&server, Level::NEWEST));
    dir.record_next(Incarnation([8; 16])).await.unwrap();
    let answered = async { while rejoin::is_still_ours(&*world.disk, &mut dir, &options, &log).await.is_ok() {} };
    tokio::time::timeout(DEADLINE, answered).await.unwrap();
    assert!(retired::reason(&*world.disk, dir.path()).await.is_some());
}

#[tokio::test]
async fn old_files_that_are_whole_again_are_used_unless_the_cluster_has_granted_the_new_place() {
    let ((router, server), log) = (cluster().await, silent_logger());
    let (granted, mut dir) = (router.catalog().node(NodeId(2)).unwrap().incarnation, dir_in(&world()).await);
    dir.record_next(granted).await.unwrap();
    assert!(rejoin::is_still_ours(&*world().disk, &mut dir, &asking(NOWHERE, Level::NEWEST), &log).await.unwrap());
    assert_eq!((dir.incarnation(), dir.next()), (Incarnation([2; 16]), Some(granted)));
    // An answer that comes late counts as none.
    let answered = async {
        while rejoin::is_still_ours(&*world().disk, &mut dir, &asking(&server, Level::NEWEST), &log).await.unwrap() {}
    };
    tokio::time::timeout(DEADLINE, answered).await.unwrap();
    assert_eq!((dir.incarnation(), dir.former()), (granted, Some(Incarnation([2; 16]))));
}

#[tokio::test]
async fn a_running_node_ends_when_the_place_that_it_once_asked_for_is_granted() {
    let (node, old, granted) = (StubNode::among(1, Level::NEWEST).await, Incarnation([7; 16]), Incarnation([1; 16]));
    let dir = DataDir::open(Arc::new(SimDisk::new()), Path::new("/1"), ME, old, Level::NEWEST).await.unwrap();
    let (dir, options) = (Arc::new(Mutex::new(dir)), asking(NOWHERE, Level::NEWEST));
    let replacement = rejoin::ReplacementWatch { dir: dir.clone(), router: node.router.clone(), options };
    for next in [Incarnation([8; 16]), granted] {
        let mut ended = pin!(replacement.wait_until_replaced());
        assert!(ended.as_mut().now_or_never().is_none());
        settle().await;
        assert!(ended.now_or_never().is_none());
        dir.lock().await.record_next(next).await.unwrap();
    }
    assert!(matches!(at_once(replacement.wait_until_replaced()).await, NodeError::MustRejoin));
    assert_eq!(dir.lock().await.incarnation(), granted);
}

#[tokio::test]
async fn a_node_is_not_taken_in_with_an_older_program_or_under_a_number_that_is_anothers() {
    let ((router, server), log) = (cluster().await, silent_logger());
    let (mut dir, [old, new]) = (dir_in(&world()).await, [Level(2), Level::NEWEST].map(|level| asking(&server, level)));
    let refused = join(&mut dir, &old, &log).await;
    assert!(matches!(refused, Err(JoinError::TooOld { cluster: Level::NEWEST, known: Level(2) })), "{refused:?}");
    assert_eq!(dir.level(), Level::FIRST, "that program can still open it");
    let two_ahead = JoinOptions { floor: Level(Level::NEWEST.0 + 1), ..asking(&server, Level(Level::NEWEST.0 + 2)) };
    let refused = join(&mut dir, &two_ahead, &log).await;
    assert!(matches!(refused, Err(JoinError::BelowFloor { cluster: Level::NEWEST, .. })), "{refused:?}");
    assert_eq!(dir.level(), Level::FIRST, "the cluster's program can still open it");
    let refused = join(&mut dir, &new, &log).await;
    assert!(matches!(refused, Err(JoinError::Refused(_))), "{refused:?}");
    dir.claim(NodeId(2), new.fresh).await.unwrap();
    let refused = join(&mut dir, &new, &log).await;
    assert!(matches!(refused, Err(JoinError::Claimed(NodeId(2), _))), "{refused:?}");
    assert_eq!((dir.joined(), router.catalog().nodes().count()), (None, 1));
}

#[tokio::test]
async fn what_a_leader_decided_in_another_term_is_refused() {
    let ((router, _), group) = (cluster().await, GroupId::CATALOG);
    let (driver, command) = (router.driver(), CatalogCommand::GiveProducers { count: 1 }.encode());
    let other = Leadership { group, term: u64::MAX.into() };
    let is_refusal = |error: &CommandError| matches!(error, CommandError::Propose(ProposeError::NotLeader { .. }));
    let proposed = router.propose_as(other, command).await.unwrap_err();
    assert!(matches!(&proposed, RouteError::Here(error) if is_refusal(error)), "{proposed:?}");
    let promotion = vec![MemberChange::Promote(ReplicaId::founding(NodeId(1)))];
    assert!(is_refusal(&driver.change_members(other, promotion).await.unwrap_err()));
    assert!(is_refusal(&driver.transfer(group, Some(other.term), NodeId(2)).await.unwrap_err()));
    assert_eq!(driver.membership(other).await, Ok(None));
}

#[tokio::test]
async fn a_start_warns_of_a_reserve_below_four_files_of_the_journal() {
    for (reserve_bytes, warnings) in [(268_435_455, 1), (268_435_456, 0)] {
        let (config, lines) = (NodeConfig { reserve_bytes, ..local(1) }, StubNode::unfounded().await);
        start(config, world(), lines.log.clone(), pin!(pending())).await.unwrap().unwrap();
        let logged = lines.logged("the disk space reserve is small");
        assert_eq!(logged.len(), warnings);
        assert!(logged.iter().all(|line| line.contains("set reserve_bytes to 268435456 or more")), "{logged:?}");
    }
}

#[tokio::test]
async fn a_node_warns_that_rights_are_off_only_where_it_needs_them() {
    for needs_logins in [true, false] {
        let lines = StubNode::unfounded().await;
        let node = start(local(1), world(), lines.log.clone(), pin!(pending())).await.unwrap().unwrap();
        let mut node = Node { needs_logins, ..node };
        let options = ClientOptions { timeout: DEADLINE, ..ClientOptions::default() };
        let client = Client::connect(vec![node.clients.address().to_string()], options).unwrap();
        node.serve(async { drop(client.list_topics().await.unwrap()) }).await.unwrap();
        assert_eq!(lines.logged("clients without a login are refused").len(), usize::from(needs_logins));
    }
}

#[tokio::test]
async fn a_stop_ends_duties_and_streams_and_frees_the_directory_for_the_same_cluster() {
    let disk = SimDisk::new();
    let on_disk = || World { disk: Arc::new(disk.clone()), ..world() };
    let mut node = start(local(1), on_disk(), silent_logger(), pin!(pending())).await.unwrap().unwrap();
    let (stopping, router) = (node.stopping.subscribe(), node.replacement.router.clone());
    let founded = async { drop(router.catalog_when(DEADLINE, |it| it.level() == Level::NEWEST).await.unwrap()) };
    node.serve(founded).await.unwrap();
    assert!(!*stopping.borrow(), "streams go on until leadership is handed over");
    until(|| (Arc::strong_count(&node.replacement.dir) == 1).then_some(())).await;
    node.stop().await.unwrap();
    assert!(*stopping.borrow() && router.peers().is_closed());
    let dir = dir_in(&on_disk()).await;
    assert_eq!(dir.genesis().unwrap().cluster_id, router.catalog().cluster().unwrap().id);

    drop(dir);
    let lines = StubNode::unfounded().await;
    start(local(1), on_disk(), lines.log.clone(), pin!(pending())).await.unwrap().unwrap();
    let logged = lines.logged("WAL replayed");
    assert!(logged.len() == 1 && logged[0].contains(" replicas=1 "), "{logged:?}");
}

#[tokio::test]
async fn a_directory_that_was_given_up_is_left_untouched() {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/2")).await.unwrap();
    retired::write(&disk, Path::new("/2"), "others go on").await.unwrap();
    let disk = disk.crash_with(&mut |_| Survival::Lost);
    let ended = run(local(1), World { disk: Arc::new(disk.clone()), ..world() }, silent_logger(), ready(())).await;
    assert!(matches!(&ended, Err(NodeError::GivenUp(reason)) if reason == "others go on"), "{ended:?}");
    assert_eq!(disk.files(), [Path::new("/2/GIVEN_UP")]);
}

#[tokio::test]
async fn a_start_is_refused_with_other_founders_or_without_the_tls_that_its_directory_requires() {
    for is_tls_only in [false, true] {
        let world = world();
        let mut dir = dir_in(&world).await;
        dir.record_genesis(genesis(3), Level::NEWEST).await.unwrap();
        dir.raise_level(Level::NEWEST).await.unwrap();
        dir.record_tls_only(is_tls_only).await.unwrap();
        drop(dir);
        match start(local(1), world, silent_logger(), pin!(ready(()))).await.map(|node| node.is_some()) {
            Err(NodeError::TlsStillRequired) if is_tls_only => {}
            Err(NodeError::Founding(BootstrapError::OtherFounders { .. })) if !is_tls_only => {}
            other => panic!("{is_tls_only}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_node_that_was_removed_ends_and_one_that_was_given_up_marks_its_directory() {
    for is_given_up in [false, true] {
        let (Served { peer_server, node: lines, .. }, disk, mut config) =
            (Served::among(1).await, SimDisk::new(), local(2));
        let on_disk = || World { disk: Arc::new(disk.clone()), ..world() };
        dir_in(&on_disk()).await.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
        config.nodes[0].peer = peer_server.local_address().to_string();
        let (me, (address, peers)) =
            (PeerIdentity { cluster_id: genesis(2).cluster_id, ..PeerIdentity::founder(1) }, Default::default());
        let options = PeersOptions {
            me,
            address,
            peers,
            seed: 0,
            timeout_factor: 1,
            sequences: Default::default(),
            log: silent_logger(),
        };
        let other = Peers::start(peer_server, options, mpsc::channel::<balsa_peers::PeerEvent>(1).0);
        other.set_given_up(Vec::from_iter(is_given_up.then_some([2; 16])));

        let ended = tokio::time::timeout(DEADLINE, run(config, on_disk(), lines.log.clone(), pending())).await.unwrap();
        let reason = format!("cluster {} was recovered without this directory of node 2", me.cluster_id);
        match ended {
            Err(NodeError::GivenUp(said)) if is_given_up => assert_eq!(said, reason),
            Ok(()) if !is_given_up => assert_eq!(lines.logged("this node was removed from the cluster").len(), 1),
            other => panic!("{is_given_up}: {other:?}"),
        }
        assert_eq!(retired::reason(&disk, Path::new("/2")).await, is_given_up.then_some(reason));
    }
}

/// The warning is the last step before clients are let in.
#[tokio::test]
async fn a_node_looks_at_the_rights_once_it_has_tried_its_peers_and_knows_the_catalog_that_took_it_in() {
    for (nodes, joined, are_on, warnings) in [(1, 0, false, 1), (2, 0, false, 0), (1, 99, false, 0), (1, 0, true, 0)] {
        let stub = ServingNode::among(nodes).await;
        stub.administer(vec![AccessChange::SwitchKeys(are_on), AccessChange::SwitchRest(are_on)]).await;
        let node = start(local(1), world(), stub.log.clone(), pin!(pending())).await.unwrap().unwrap();
        let (service, peers, joined) = (stub.service.clone(), stub.router.peers().clone(), Revision(joined));
        let mut node = Node { needs_logins: true, service, peers, joined, ..node };
        tokio::time::pause();
        assert!(tokio::time::timeout(Duration::from_millis(400), node.serve(pending())).await.is_err());
        tokio::time::resume();
        assert_eq!(stub.logged("clients without a login are refused").len(), warnings, "{nodes}, {joined}, {are_on}");
    }
}

#[tokio::test]
async fn the_catalog_is_founded_only_where_the_journal_does_not_hold_it() {
    for (is_hosted, orders) in [(true, vec![]), (false, vec!["host 0 as 2.1"])] {
        let node = StubNode::unfounded().await;
        let bootstrap = bootstrap(&genesis(2), Level::NEWEST);
        host_catalog(node.router.driver(), ReplicaId::founding(NodeId(2)), &bootstrap, is_hosted).await;
        assert_eq!(node.orders().await, orders);
    }
}

#[tokio::test]
async fn a_node_that_took_tls_alone_does_so_before_it_listens() {
    let (file, mut dir) = (CertificateFile::new(LASTING), dir_in(&world()).await);
    dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
    let config = config(&format!("tls_nodes = 'only'\ntls_certificate = {0:?}\ntls_key = {0:?}", file.path));
    let config = NodeConfig { me: local(1).me, ..config };
    for (was_only, mode) in [(false, TlsMode::Also), (true, TlsMode::Only)] {
        dir.record_tls_only(was_only).await.unwrap();
        assert_eq!(open_tls(&config, &mut dir, &file.metrics, &silent_logger()).await.unwrap().nodes(), mode);
    }
}

#[tokio::test]
async fn a_start_warns_of_a_group_commit_that_a_crash_left_half_written() {
    let (disk, lines) = (SimDisk::new(), StubNode::unfounded().await);
    let on = |disk: &SimDisk| World { disk: Arc::new(disk.clone()), ..world() };
    let mut dir = dir_in(&on(&disk)).await;
    dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap();
    let (mut journal, _) = open_journal(&mut dir, &on(&disk), &lines.log).await.unwrap();
    let founding = journal::GroupWrite::of_base(GroupId(1), first_base(vec![1], Vec::new(), vec![7; 99].into()));
    let crashed = disk.fork();
    journal.write_group_commit(vec![founding]).await.unwrap();
    let state_in =
        |file: std::path::PathBuf| Some((disk.content(&file)?.windows(99).position(|it| it == [7; 99])?, file));
    let (position, file) = disk.files().into_iter().find_map(state_in).unwrap();
    assert!(crashed.restore_file_from(&disk, &file) && crashed.zero_block(&file, position as u64, 99));

    let world = on(&crashed.restart());
    let (_, recovered) = open_journal(&mut dir_in(&world).await, &world, &lines.log).await.unwrap();
    assert_eq!((lines.logged("truncated an incomplete write").len(), recovered.groups.len()), (1, 0));
}

#[tokio::test]
async fn a_new_cluster_starts_at_the_level_that_its_file_and_its_program_allow() {
    let (newest, floor) = (Level::NEWEST, Level::FLOOR);
    for (level_max, level, loops, expected) in
        [(floor, newest, 1, floor), (newest, floor, 3, floor), (newest, newest, 1, newest)]
    {
        let (config, world) = (NodeConfig { level_max, ..local(1) }, World { level, loops, ..world() });
        let node = start(config, world, silent_logger(), pin!(pending())).await.unwrap().unwrap();
        assert_eq!(node.replacement.dir.lock().await.level(), expected);
        let catalog = node.replacement.router.catalog_when(DEADLINE, |it| it.cluster().is_some()).await.unwrap();
        assert_eq!(catalog.level(), expected);
    }
}

#[tokio::test]
async fn a_node_that_stops_is_not_ready_while_it_hands_over_and_ends_its_streams_only_then() {
    let (mut node, stub) = (
        start(local(1), world(), silent_logger(), pin!(pending())).await.unwrap().unwrap(),
        StubNode::unfounded().await,
    );
    let (address, stopping) = (node.clients.address().to_string(), node.stopping.subscribe());
    let is_ready = async || {
        let (mut stream, mut answer) = (dial::stream(&address, DEADLINE, None).await.unwrap(), String::new());
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await.unwrap();
        let _ = stream.read_to_string(&mut answer).await;
        answer.get(9..12) == Some("200")
    };
    let serving = node.serve(async { while !is_ready().await {} });
    tokio::time::timeout(DEADLINE, serving).await.unwrap().unwrap();

    let mut held = stub.hold(|request| matches!(request, DriverRequest::HandOver { .. }));
    let meanwhile = async {
        let _handing_over = held.recv().await;
        (is_ready().await, *stopping.borrow())
    };
    let (stopped, meanwhile) = futures::join!(Node { driver: stub.router.driver().clone(), ..node }.stop(), meanwhile);
    assert_eq!((stopped.is_ok(), meanwhile, *stopping.borrow()), (true, (false, false), true));
}
