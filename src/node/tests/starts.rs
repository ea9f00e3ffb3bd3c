//! Whole nodes on simulated disks: what a start makes of a journal that can't be read, and what a cluster answers to a
//! directory that asks for a place.

use super::*;
use crate::common::telemetry::silent_logger;
use crate::group::effects::ProposeError;
use crate::group::host::CommandError;
use crate::group::membership::MemberChange;
use crate::server::router::RouteError;
use crate::server::stub::{at_once, settle, StubNode, ME};
use crate::state::catalog::CatalogCommand;
use crate::storage::disk::sim::{Fault, FaultEffect, OperationKind};
use futures::FutureExt;
use std::future::{pending, ready};
use std::pin::pin;

/// Nobody is asked there.
const NOWHERE: &str = "127.0.0.1:0";
const DEADLINE: Duration = Duration::from_secs(60);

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
    let (router, address) = (node.place.router.clone(), node.clients.address().to_string());
    tokio::spawn(async move { node.serve(pending()).await });
    router.catalog_when(DEADLINE, |catalog| catalog.level() == Level::NEWEST).await.unwrap();
    (router, address)
}

fn asking(server: &str, level: Level) -> JoinOptions {
    let (servers, client_address, peer_address) = (vec![server.into()], "127.0.0.2:0".into(), "127.0.0.3:0".into());
    let (tls, fresh) = (Tls::default(), Incarnation([9; 16]));
    JoinOptions { servers, tls, client_address, peer_address, version: VERSION, level, seed: 1, fresh }
}

#[tokio::test]
async fn a_directory_begins_anew_only_for_damage_only_if_others_can_decide_and_from_level_3_on_it_asks_first() {
    for (level, others, is_damaged, expected) in [
        (2, 1, true, "begins anew"),
        (3, 1, true, "asks"),
        (3, 0, true, "is damaged"),
        (2, 1, false, "can't be read"),
        (3, 1, false, "can't be read"),
    ] {
        let disk = SimDisk::new();
        let on_disk = || World { disk: Arc::new(disk.clone()), ..world() };
        let mut dir = dir_in(&on_disk()).await;
        dir.record_genesis(genesis(2)).await.unwrap();
        open_journal(&mut dir, &on_disk(), &silent_logger()).await.unwrap();
        dir.keep_up(Level(level), vec![NOWHERE.into(); others]).await.unwrap();
        if is_damaged {
            for file in disk.list(&dir.journal_path()).await.unwrap() {
                disk.flip(&file, 20, 1);
            }
        } else {
            let effect = FaultEffect::Fail(std::io::ErrorKind::PermissionDenied);
            disk.inject(Fault { kind: OperationKind::Read, path_contains: "journal".into(), skip: 0, effect });
        }
        drop(dir);
        let started = start(local(2), on_disk(), silent_logger(), pin!(ready(()))).await.map(|node| node.is_some());
        let dir = dir_in(&on_disk()).await;
        let outcome = match (&started, dir.incarnation() == Incarnation([2; 16]), dir.next().is_some()) {
            (Err(NodeError::Joining(_)), false, false) => "begins anew",
            (Ok(false), true, true) => "asks",
            (Err(error), true, false) if error.is_corruption() => "is damaged",
            (Err(_), true, false) => "can't be read",
            other => panic!("{other:?}"),
        };
        assert_eq!(outcome, expected, "level {level}, {others} others: {started:?}");
    }
}

#[tokio::test]
async fn old_files_that_are_whole_again_are_used_unless_the_cluster_has_granted_the_new_place() {
    let ((router, server), log) = (cluster().await, silent_logger());
    let (granted, mut dir) = (router.catalog().node(NodeId(2)).unwrap().incarnation, dir_in(&world()).await);
    for (next, server) in [(Incarnation([8; 16]), &*server), (granted, NOWHERE)] {
        dir.record_next(next).await.unwrap();
        assert!(anew::is_still_ours(&mut dir, &asking(server, Level::NEWEST), &log).await.unwrap());
        assert_eq!((dir.incarnation(), dir.next()), (Incarnation([2; 16]), Some(next)));
    }
    // An answer that comes late counts as none.
    let answered =
        async { while anew::is_still_ours(&mut dir, &asking(&server, Level::NEWEST), &log).await.unwrap() {} };
    tokio::time::timeout(DEADLINE, answered).await.unwrap();
    assert_eq!((dir.incarnation(), dir.former()), (granted, Some(Incarnation([2; 16]))));
}

#[tokio::test]
async fn a_running_node_ends_when_the_place_that_it_once_asked_for_is_granted() {
    let (node, old, granted) = (StubNode::among(1, Level::NEWEST).await, Incarnation([7; 16]), Incarnation([1; 16]));
    let dir = DataDir::open(Arc::new(SimDisk::new()), Path::new("/1"), ME, old, Level::NEWEST).await.unwrap();
    let (dir, options) = (Arc::new(Mutex::new(dir)), asking(NOWHERE, Level::NEWEST));
    let place = anew::Place { dir: dir.clone(), router: node.router.clone(), options };
    for next in [Incarnation([8; 16]), granted] {
        let mut ended = pin!(place.given_away());
        assert!(ended.as_mut().now_or_never().is_none());
        settle().await;
        assert!(ended.now_or_never().is_none());
        dir.lock().await.record_next(next).await.unwrap();
    }
    assert!(matches!(at_once(place.given_away()).await, NodeError::BeginsAnew));
    assert_eq!(dir.lock().await.incarnation(), granted);
}

#[tokio::test]
async fn a_node_is_not_taken_in_with_an_older_program_or_under_a_number_that_is_anothers() {
    let ((router, server), log) = (cluster().await, silent_logger());
    let (mut dir, [old, new]) = (dir_in(&world()).await, [Level(2), Level::NEWEST].map(|level| asking(&server, level)));
    let refused = join(&mut dir, &old, &log).await;
    assert!(matches!(refused, Err(JoinError::TooOld { cluster: Level::NEWEST, known: Level(2) })), "{refused:?}");
    assert_eq!(dir.level(), Level::FIRST, "that program can still open it");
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
