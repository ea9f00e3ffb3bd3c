//! A node takes others by TLS alone once they all speak it, and the catalog never says more of that than holds.

use super::*;
use crate::stub::served::until;
use crate::stub::stored::genesis;
use balsa_access::{AccessChange, ROOT};
use balsa_common::level::Level;
use balsa_server::stub::{at_once, registration, settle, StubNode, ME};
use balsa_server::tls::stub::{CertificateFile, LASTING};
use balsa_state::access::AccessCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use std::time::Duration;
use TlsMode::{Also, Off, Only};

struct Story {
    node: StubNode,
    duty: NodesTls,
    disk: SimDisk,
}

impl Story {
    /// The first of three nodes starts with this setting. Before, it took others by TLS alone or did not.
    async fn start(level: Level, configured: TlsMode, was_only: bool) -> Story {
        let (node, disk, incarnation) = (StubNode::among(3, level).await, SimDisk::new(), Incarnation([1; 16]));
        let mut dir = DataDir::open(Arc::new(disk.clone()), "/1".as_ref(), ME, incarnation, level).await.unwrap();
        dir.record_genesis(genesis(3), Level::NEWEST).await.unwrap();
        dir.record_tls_only(was_only).await.unwrap();
        let (tls, old) = (CertificateFile::new(LASTING).tls(Off, configured, &node.log), &node.router);
        enforce_from_start(&tls, &mut dir).await.unwrap();
        let router =
            Router::new(ME, old.driver().clone(), old.peers().clone(), tls, old.catalog_view(), Duration::ZERO);
        let duty = NodesTls { router, dir: Arc::new(Mutex::new(dir)), incarnation, log: node.log.clone() };
        Story { node, duty, disk }
    }

    fn register(&self, node: u8, mode: TlsMode) {
        let (node, incarnation) = (NodeId(node.into()), Incarnation([node; 16]));
        self.node.change(CatalogCommand::RegisterTls { node, incarnation, mode });
    }

    /// This node has yet to hear of it.
    fn switch_rights_on(&self) {
        (1..=3).for_each(|node| self.register(node, Only));
        let root = AccessChange::Assign { user: "ann".into(), role: ROOT.into() };
        let changes = vec![AccessChange::AddUser("ann".into()), root, AccessChange::SwitchRest(true)];
        self.node.agree_elsewhere(GroupId::CATALOG, &AccessCommand { secret: [1; 32], changes }.change().command);
    }

    /// Whether it is done; then what the directory keeps, what the node enforces, and what the catalog says.
    async fn round(&self) -> (bool, bool, TlsMode, TlsMode) {
        let catalog = self.duty.router.catalog();
        let is_done = at_once(self.duty.come_to(self.duty.wanted(&catalog).0, &catalog)).await;
        let is_kept = self.duty.dir.lock().await.is_tls_only();
        (is_done, is_kept, self.duty.router.tls().nodes(), self.node.catalog().tls_of(ME))
    }
}

#[tokio::test]
async fn a_new_directory_takes_tls_alone_from_its_first_moment_if_it_is_to() {
    for (configured, is_only) in [(Also, false), (Only, true)] {
        let (disk, incarnation) = (Arc::new(SimDisk::new()), Incarnation([1; 16]));
        let mut dir = DataDir::open(disk, "/1".as_ref(), ME, incarnation, Level::NEWEST).await.unwrap();
        let tls = CertificateFile::new(LASTING).tls(Off, configured, &balsa_common::telemetry::silent_logger());
        enforce_from_start(&tls, &mut dir).await.unwrap();
        assert_eq!((tls.nodes(), dir.is_tls_only()), (configured, is_only));
    }
}

#[tokio::test]
async fn a_node_waits_until_every_other_one_speaks_tls_and_says_once_for_whom() {
    let story = Story::start(Level::NEWEST, Only, false).await;
    let NodesTls { router, dir, incarnation, log } = &story.duty;
    tokio::spawn(
        NodesTls { router: router.clone(), dir: dir.clone(), incarnation: *incarnation, log: log.clone() }.run(),
    );
    for (awaited, next) in [("2, 3", 2), ("3", 3)] {
        settle().await;
        let logged = story.node.logged("does not take effect yet");
        assert!(logged.len() == 1 && logged[0].ends_with(&format!("TLS support: {awaited}")), "{logged:?}");
        assert_eq!((router.tls().nodes(), story.node.catalog().tls_of(ME)), (Also, Also));
        story.register(next, Also);
    }
    settle().await;
    story.node.proposed(GroupId::CATALOG);
    assert_eq!((story.round().await, story.node.proposed(GroupId::CATALOG)), ((true, true, Only, Only), vec![]));
}

#[tokio::test]
async fn a_node_that_took_tls_alone_waits_for_nobody() {
    assert_eq!(Story::start(Level::NEWEST, Only, true).await.round().await, (true, true, Only, Only));
}

#[tokio::test]
async fn tls_alone_is_neither_enforced_nor_registered_before_it_is_on_the_disk() {
    let story = Story::start(Level::NEWEST, Only, false).await;
    (2..=3).for_each(|node| story.register(node, Also));
    let effect = FaultEffect::Fail(std::io::ErrorKind::Other);
    story.disk.inject(Fault { kind: OperationKind::Write, path_contains: "IDENTITY".into(), skip: 0, effect });
    assert_eq!(story.round().await, (false, false, Also, Off));
    assert_eq!(story.round().await, (true, true, Only, Only));
}

#[tokio::test]
async fn a_node_ceases_only_once_the_catalogs_group_has_agreed() {
    let story = Story::start(Level::NEWEST, Also, true).await;
    story.register(1, Also);
    story.node.set_majority(GroupId::CATALOG, false);
    assert_eq!(story.round().await, (false, true, Only, Also), "its own catalog may be old");
    story.node.set_majority(GroupId::CATALOG, true);
    assert_eq!(story.round().await, (true, false, Also, Also));
}

#[tokio::test]
async fn while_rights_are_on_a_node_takes_tls_alone_whatever_its_file_says() {
    let story = Story::start(Level::NEWEST, Also, true).await;
    story.switch_rights_on();
    assert_eq!(story.round().await, (false, true, Only, Only), "it had not heard of them");
    assert_eq!(story.round().await, (true, true, Only, Only));

    let story = Story::start(Level::NEWEST, Also, false).await;
    story.switch_rights_on();
    story.node.driver().group(GroupId::CATALOG).catch_up();
    assert_eq!(story.round().await, (true, true, Only, Only));
}

#[tokio::test]
async fn a_node_waits_for_nobody_once_rights_are_on() {
    let story = Story::start(Level::NEWEST, Only, false).await;
    story.switch_rights_on();
    story.node.change(CatalogCommand::RegisterNode(registration(4, Level::NEWEST)));
    assert_eq!(story.round().await, (true, true, Only, Only));
}

#[tokio::test]
async fn a_node_that_can_not_write_that_it_ceases_goes_on_and_tries_again_by_itself() {
    let story = Story::start(Level::NEWEST, Also, true).await;
    story.register(1, Also);
    let effect = FaultEffect::Fail(std::io::ErrorKind::Other);
    story.disk.inject(Fault { kind: OperationKind::Write, path_contains: "IDENTITY".into(), skip: 0, effect });
    assert_eq!(story.round().await, (false, true, Only, Also));

    // Nothing changes in the catalog that would wake it.
    story.node.set_majority(GroupId::CATALOG, false);
    let router = story.duty.router.clone();
    tokio::spawn(story.duty.run());
    settle().await;
    story.node.set_majority(GroupId::CATALOG, true);
    until(|| (router.tls().nodes() == Also).then_some(())).await;
}

#[tokio::test]
async fn a_directory_that_the_catalog_does_not_know_yet_registers_nothing() {
    let Story { node, duty, .. } = Story::start(Level::NEWEST, Also, false).await;
    tokio::spawn(NodesTls { incarnation: Incarnation([9; 16]), ..duty }.run());
    settle().await;
    assert!(node.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn the_log_says_when_a_node_begins_or_ceases_to_take_tls_alone() {
    for (configured, was_only, how) in [
        (Only, false, Some("over TLS only")),
        (Also, true, Some("with or without TLS")),
        (Only, true, None),
        (Also, false, None),
    ] {
        let story = Story::start(Level::NEWEST, configured, was_only).await;
        (2..=3).for_each(|node| story.register(node, Also));
        story.round().await;
        let expected = how.map(|how| format!("peer connections are now accepted {how}"));
        assert_eq!(story.node.logged("peer connections are now accepted"), Vec::from_iter(expected));
    }
}

#[tokio::test]
async fn a_failure_is_followed_by_a_pause_and_the_duty_ends_with_the_driver() {
    let (story, began) = (Story::start(Level::NEWEST, Only, false).await, tokio::time::Instant::now());
    (2..=3).for_each(|node| story.register(node, Also));
    let effect = FaultEffect::Fail(std::io::ErrorKind::Other);
    story.disk.inject(Fault { kind: OperationKind::Write, path_contains: "IDENTITY".into(), skip: 0, effect });
    let running = tokio::spawn(story.duty.run());
    until(|| (story.node.catalog().tls_of(ME) == Only).then_some(())).await;
    assert!(began.elapsed().as_millis() >= 50);
    assert_eq!(story.node.logged("cannot save the TLS-only setting for peers; retrying").len(), 1);
    story.node.driver().drop_replica(GroupId::CATALOG);
    at_once(running).await.unwrap();
}
