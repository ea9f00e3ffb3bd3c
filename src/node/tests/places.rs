//! How a directory asks for a place, keeps it, and hears that it has lost it.

use super::*;
use crate::bootstrap::introduction;
use crate::joining::{join, JoinOptions};
use crate::stub::served::{until, Served, DEADLINE};
use balsa_peers::{introduce, Introduction};
use balsa_server::stub::{registration, replica, ME};
use balsa_state::catalog::{CatalogCommand, NodeRegistration};
use balsa_storage::disk::replace_file;
use futures::FutureExt;
use identity::Joined;
use std::collections::BTreeMap;
use tokio::sync::Mutex;
use tokio::time::{timeout, Instant};

const OLD: Incarnation = Incarnation([2; 16]);
const NEXT: Incarnation = Incarnation([8; 16]);

/// The directory of node 2 of three, at the newest level.
async fn founder(world: &World) -> DataDir {
    let mut dir = dir_in(world).await;
    dir.record_genesis(genesis(3), Level::NEWEST).await.unwrap();
    dir.raise_level(Level::NEWEST).await.unwrap();
    dir
}

/// Asks until the directory has begun anew.
async fn start_new_incarnation(dir: &mut DataDir, cluster: &Served, fresh: Incarnation) {
    let (options, mut logged) = (cluster.join_options(), String::new());
    let asking = async {
        while dir.incarnation() == OLD {
            rejoin::ask(dir, &options, fresh, "rot", &mut logged, &cluster.node.log).await.unwrap();
        }
    };
    timeout(DEADLINE, asking).await.unwrap();
}

fn known_as(cluster: &Served, node: u32) -> Incarnation {
    cluster.node.catalog().node(NodeId(node)).unwrap().incarnation
}

#[tokio::test]
async fn a_damaged_directory_takes_its_own_place_anew_and_says_where_the_old_journal_stays() {
    let (cluster, world) = (Served::among(3).await, world());
    let mut dir = founder(&world).await;
    world.disk.create_dir_all(&dir.journal_path()).await.unwrap();
    replace_file(&*world.disk, &dir.journal_path().join("marks"), "rot".into()).await.unwrap();
    start_new_incarnation(&mut dir, &cluster, NEXT).await;
    assert_eq!((dir.incarnation(), dir.former(), known_as(&cluster, 2)), (NEXT, Some(OLD), NEXT));
    let logged = cluster.node.logged("it rejoins as an empty node");
    assert!(
        logged.len() == 1 && logged[0].contains(" kept=/2/journal ") && logged[0].contains(" damage=rot"),
        "{logged:?}"
    );
}

#[tokio::test]
async fn a_journal_that_is_away_is_given_up_by_an_operator_alone_and_the_first_request_stands() {
    let (cluster, mut dir) = (Served::among(3).await, founder(&world()).await);
    let warning = tokio::select! {
        biased;
        () = start_new_incarnation(&mut dir, &cluster, NEXT) => panic!("its volume may yet be mounted"),
        warning = until(|| cluster.node.logged("checking again every few seconds").pop()) => warning,
    };
    let way_out = "/2/journal is empty or missing: is its volume mounted? If it is lost: balsa node replace 2";
    assert!(warning.contains(way_out), "{warning}");
    assert_eq!((dir.incarnation(), dir.next(), known_as(&cluster, 2)), (OLD, Some(NEXT), OLD));

    cluster.node.change(CatalogCommand::GiveUpNode { node: NodeId(2), incarnation: OLD, forced: false });
    start_new_incarnation(&mut dir, &cluster, Incarnation([9; 16])).await;
    assert_eq!((dir.incarnation(), known_as(&cluster, 2)), (NEXT, NEXT));
}

#[tokio::test]
async fn a_directory_below_the_clusters_level_is_raised_to_it_before_it_is_granted_a_new_place() {
    let (cluster, mut dir) = (Served::among(3).await, dir_in(&world()).await);
    let asked = joining::ask_once(&mut dir, &cluster.join_options(), NEXT, Some(OLD)).await;
    assert_eq!((asked.is_ok(), known_as(&cluster, 2)), (false, OLD));
    assert_eq!(dir.level(), Level::NEWEST);
}

#[tokio::test]
async fn a_node_whose_catalog_has_no_leader_hears_from_others_that_its_place_is_given_away() {
    let (own, others) = (Served::among(1).await, Served::among(1).await);
    own.node.driver().group(GroupId::CATALOG).elect(None);
    let (options, former) = (others.join_options(), known_as(&own, 1));
    let (client_address, peer_address) = (options.client_address.as_str().into(), options.peer_address.as_str().into());
    let node = NodeRegistration { incarnation: NEXT, client_address, peer_address, ..registration(1, Level::NEWEST) };
    others.node.change(CatalogCommand::Join { node, former });

    let mut dir = DataDir::open(world().disk, Path::new("/1"), ME, former, Level::NEWEST).await.unwrap();
    dir.record_next(NEXT).await.unwrap();
    let replacement =
        rejoin::ReplacementWatch { dir: Arc::new(Mutex::new(dir)), router: own.node.router.clone(), options };
    assert!(matches!(timeout(DEADLINE, replacement.wait_until_replaced()).await, Ok(NodeError::MustRejoin)));
}

#[tokio::test]
async fn a_new_directory_keeps_its_number_its_replica_the_clusters_level_and_whom_it_asked() {
    let cluster = Served::among(3).await;
    cluster.peer_server.introduce_as(introduction(ME, &genesis(3), Level::NEWEST));
    let mut dir = DataDir::open(world().disk, Path::new("/4"), NodeId(0), NEXT, Level::NEWEST).await.unwrap();
    let joined = timeout(DEADLINE, join(&mut dir, &cluster.join_options(), &cluster.node.log)).await;
    assert_eq!((joined.unwrap().unwrap(), dir.genesis()), (genesis(3), Some(&genesis(3))));
    assert_eq!((dir.node(), dir.incarnation(), known_as(&cluster, 4)), (NodeId(4), NEXT, NEXT));
    assert_eq!((dir.level(), dir.others()), (Level::NEWEST, std::slice::from_ref(&cluster.address)));
    assert_eq!(dir.joined().map(|joined| joined.replica.node()), Some(NodeId(4)));
    assert!(dir.joined().is_some_and(|joined| joined.revision > Revision(1)));
}

#[tokio::test]
async fn a_directory_that_has_joined_asks_nobody_whatever_its_file_names_and_tells_others_of_the_genesis() {
    let (ports, world, mut config) = (Served::among(1).await, world(), config(""));
    config.nodes.remove(0);
    let (mut dir, joined) = (dir_in(&world).await, Joined { revision: Revision(7), replica: replica(2, 3) });
    dir.record_joined(NodeId(2), joined, Vec::new(), genesis(3)).await.unwrap();
    let (log, random) = (&ports.node.log, StdRng::from_seed(world.seed));
    let mut starting = Starting { config: &config, world: &world, log, random };
    assert_eq!(starting.bootstrap_or_join(&ports.peer_server, &mut dir, &Tls::default()).await.unwrap(), genesis(3));

    let newcomer = Introduction { node: NodeId(0), cluster_id: None, founders: BTreeMap::new(), level: Level::NEWEST };
    let said = introduce(&ports.peer_server.local_address().to_string(), None, NodeId(0), &newcomer, DEADLINE).await;
    assert_eq!(said.unwrap(), introduction(NodeId(2), &genesis(3), dir.level()));
}

#[tokio::test]
async fn a_node_whose_catalogs_leader_is_out_of_reach_asks_the_nodes_that_its_catalog_names() {
    let (own, others) = (Served::among(2).await, Served::among(1).await);
    own.node.driver().group(GroupId::CATALOG).elect(Some(replica(2, 1)));
    let (options, former) = (others.join_options(), known_as(&own, 1));
    let (client_address, peer_address) = (options.client_address.as_str().into(), options.peer_address.as_str().into());
    let there = NodeRegistration { client_address, peer_address, ..registration(2, Level::NEWEST) };
    others
        .node
        .change(CatalogCommand::Join { node: NodeRegistration { id: ME, incarnation: NEXT, ..there.clone() }, former });
    own.node.change(CatalogCommand::RegisterNode(there));

    let mut dir = DataDir::open(world().disk, Path::new("/1"), ME, former, Level::NEWEST).await.unwrap();
    dir.record_next(NEXT).await.unwrap();
    let options = JoinOptions { servers: Vec::new(), ..options };
    let replacement =
        rejoin::ReplacementWatch { dir: Arc::new(Mutex::new(dir)), router: own.node.router.clone(), options };
    assert!(matches!(timeout(DEADLINE, replacement.wait_until_replaced()).await, Ok(NodeError::MustRejoin)));
}

#[tokio::test]
async fn a_damaged_directory_that_has_to_wait_says_why_once() {
    let (cluster, world, mut logged) = (Served::among(1).await, world(), String::new());
    let mut dir = founder(&world).await;
    open_journal(&mut dir, &world, &cluster.node.log).await.unwrap();
    let options = JoinOptions { servers: Vec::new(), ..cluster.join_options() };
    for lines in [1, 0] {
        let asked = rejoin::ask(&mut dir, &options, NEXT, "rot", &mut logged, &cluster.node.log).now_or_never();
        assert!(asked.is_none(), "it pauses");
        assert_eq!(cluster.node.logged("no server address was given").len(), lines);
    }
}

#[tokio::test]
async fn a_directory_that_may_have_been_copied_joins_under_another_incarnation() {
    let (cluster, world) = (Served::among(3).await, world());
    cluster.peer_server.introduce_as(introduction(ME, &genesis(3), Level::NEWEST));
    let open = async || DataDir::open(world.disk.clone(), Path::new("/4"), NodeId(0), NEXT, Level::NEWEST).await;
    open().await.unwrap().raise_level(Level::NEWEST).await.unwrap();
    let (mut dir, options) = (open().await.unwrap(), cluster.join_options());
    timeout(DEADLINE, join(&mut dir, &options, &cluster.node.log)).await.unwrap().unwrap();
    assert_eq!((dir.node(), dir.incarnation(), known_as(&cluster, 4)), (NodeId(4), options.fresh, options.fresh));
    let joined = format!("joined the cluster cluster={} node=4", genesis(3).cluster_id);
    assert_eq!((cluster.node.logged("joined the cluster"), cluster.node.catalog().nodes().count()), (vec![joined], 4));
}

#[tokio::test]
async fn a_node_that_joins_says_once_what_it_waits_for() {
    let (cluster, lines) = (Served::among(3).await, balsa_server::stub::StubNode::unfounded().await);
    cluster.peer_server.introduce_as(Introduction { cluster_id: None, ..introduction(ME, &genesis(3), Level::NEWEST) });
    let mut dir = DataDir::open(world().disk, Path::new("/4"), NodeId(0), NEXT, Level::NEWEST).await.unwrap();
    let (options, mut proposed, began) = (cluster.join_options(), 0, Instant::now());
    let asked_often = until(|| {
        proposed += cluster.node.proposed(GroupId::CATALOG).len();
        (proposed >= 3).then_some(())
    });
    tokio::select! {
        biased;
        joined = join(&mut dir, &options, &lines.log) => panic!("{joined:?}"),
        () = asked_often => {}
    }
    assert!(began.elapsed().as_millis() >= 10 + 20, "it pauses between its questions");
    let logged = lines.logged("waiting to join the cluster");
    let first =
        format!("waits=upgrading the data directory to the cluster's feature level first servers={}", cluster.address);
    assert!(
        logged.iter().any(|line| line.ends_with(&first)) && logged.windows(2).all(|two| two[0] != two[1]),
        "{logged:?}"
    );
}

/// Node 2 of two, whose other founder is this cluster.
fn beside(cluster: &Served) -> NodeConfig {
    let (mut config, peer) = (config(""), cluster.peer_server.local_address().to_string());
    config.me = config::NodeAddresses { id: NodeId(2), client: cluster.address.clone(), peer };
    config.nodes = [1, 2].map(|id| config::NodeAddresses { id: NodeId(id), ..config.me.clone() }).into();
    cluster.peer_server.introduce_as(introduction(ME, &genesis(2), Level::NEWEST));
    config
}

#[tokio::test]
async fn a_wiped_founder_takes_its_place_again_only_after_an_operator_has_given_the_old_directory_up() {
    let (cluster, own, world) = (Served::among(3).await, Served::among(1).await, world());
    let (config, log, random) = (beside(&cluster), &own.node.log, StdRng::from_seed(world.seed));
    let mut starting = Starting { config: &config, world: &world, log, random };
    let mut dir = DataDir::open(world.disk.clone(), Path::new("/2"), NodeId(2), NEXT, Level::NEWEST).await.unwrap();
    dir.raise_level(Level::NEWEST).await.unwrap();
    let refused = starting.bootstrap_or_join(&own.peer_server, &mut dir, &Tls::default()).await;
    assert!(matches!(refused, Err(NodeError::Founding(BootstrapError::Wiped { known: OLD, .. }))), "{refused:?}");
    cluster.node.change(CatalogCommand::GiveUpNode { node: NodeId(2), incarnation: OLD, forced: false });
    assert_eq!(starting.bootstrap_or_join(&own.peer_server, &mut dir, &Tls::default()).await.unwrap(), genesis(2));
    assert_eq!((dir.joined().is_some(), known_as(&cluster, 2)), (true, NEXT));
}

#[tokio::test]
async fn a_node_that_is_to_join_founds_nothing_and_a_start_goes_on_in_the_new_place_that_was_granted_meanwhile() {
    let (cluster, own, world) = (Served::among(3).await, Served::among(1).await, world());
    let config = NodeConfig { join: vec![cluster.address.clone()], nodes: Vec::new(), ..beside(&cluster) };
    let mut starting =
        Starting { config: &config, world: &world, log: &own.node.log, random: StdRng::from_seed(world.seed) };
    let mut dir = DataDir::open(world.disk.clone(), Path::new("/4"), NodeId(0), Incarnation([4; 16]), Level::NEWEST)
        .await
        .unwrap();
    dir.raise_level(Level::NEWEST).await.unwrap();
    let mut recover = async |dir: &mut DataDir| {
        let (tls, never) = (Tls::default(), std::pin::pin!(std::future::pending()));
        starting.recover(&own.peer_server, dir, &tls, never).await.unwrap().unwrap();
        (dir.node(), dir.journal_path(), dir.journal_created())
    };
    assert_eq!(recover(&mut dir).await, (NodeId(4), "/4/journal".into(), true));

    dir.record_next(NEXT).await.unwrap();
    let former = Some(dir.incarnation());
    while joining::ask_once(&mut dir, &cluster.join_options(), NEXT, former).await.is_err() {}
    // An answer that comes late counts as none.
    let mut placed = recover(&mut dir).await;
    while dir.incarnation() != NEXT {
        placed = recover(&mut dir).await;
    }
    assert_eq!((placed, dir.joined().is_some()), ((NodeId(4), "/4/journal-2".into(), true), true));
}

#[tokio::test]
async fn an_initial_member_starts_with_a_join_list_that_has_its_own_address() {
    let (ports, world) = (Served::among(1).await, world());
    open_journal(&mut founder(&world).await, &world, &ports.node.log).await.unwrap();
    let mut dir = dir_in(&world).await;
    let config = NodeConfig { join: vec![config("").me.client], nodes: Vec::new(), ..config("") };
    let (log, random) = (&ports.node.log, StdRng::from_seed(world.seed));
    let mut starting = Starting { config: &config, world: &world, log, random };
    assert_eq!(starting.bootstrap_or_join(&ports.peer_server, &mut dir, &Tls::default()).await.unwrap(), genesis(3));
}

#[tokio::test]
async fn a_founder_that_is_told_to_join_is_refused_and_keeps_its_place() {
    let (cluster, world) = (Served::among(3).await, world());
    cluster.peer_server.introduce_as(introduction(ME, &genesis(3), Level::NEWEST));
    open_journal(&mut founder(&world).await, &world, &cluster.node.log).await.unwrap();
    let mut dir = dir_in(&world).await;
    let config = NodeConfig { join: vec![cluster.address.clone()], nodes: Vec::new(), ..config("") };
    let (log, random) = (&cluster.node.log, StdRng::from_seed(world.seed));
    let mut starting = Starting { config: &config, world: &world, log, random };
    let refused =
        starting.bootstrap_or_join(&cluster.peer_server, &mut dir, &Tls::default()).await.unwrap_err().to_string();
    assert!(refused.starts_with("/2 is the directory of node 2, an initial member of its cluster,"), "{refused}");
    assert_eq!((dir.incarnation(), dir.former(), known_as(&cluster, 2)), (OLD, None, OLD));
}

#[tokio::test]
async fn the_question_whose_a_place_is_leaves_the_nodes_mark_alone() {
    let (cluster, mut dir) = (Served::among(3).await, founder(&world()).await);
    let mark = balsa_state::catalog::NodeMark::Draining;
    cluster.node.change(CatalogCommand::MarkNode { node: NodeId(2), incarnation: OLD, mark });
    dir.record_next(NEXT).await.unwrap();
    let asking = async {
        while cluster.node.logged("is intact again and the node was not replaced").is_empty() {
            assert!(rejoin::is_still_ours(&*world().disk, &mut dir, &cluster.join_options(), &cluster.node.log)
                .await
                .unwrap());
        }
    };
    timeout(DEADLINE, asking).await.unwrap();
    assert_eq!(cluster.node.catalog().node(NodeId(2)).unwrap().mark, mark);
}
