//! How a directory asks for a place, keeps it, and hears that it has lost it.

use super::served::{until, Served, DEADLINE};
use super::*;
use crate::peers::{introduce, Introduction};
use crate::server::stub::{registration, replica, ME};
use crate::state::catalog::{CatalogCommand, NodeRegistration};
use crate::storage::disk::replace_file;
use identity::Joined;
use tokio::time::timeout;

const OLD: Incarnation = Incarnation([2; 16]);
const NEXT: Incarnation = Incarnation([8; 16]);

/// The directory of node 2 of three, at the newest level.
async fn founder(world: &World) -> DataDir {
    let mut dir = dir_in(world).await;
    dir.record_genesis(genesis(3)).await.unwrap();
    dir.raise_level(Level::NEWEST).await.unwrap();
    dir
}

/// Asks until the directory has begun anew.
async fn begin_anew(dir: &mut DataDir, cluster: &Served, fresh: Incarnation) {
    let (options, mut logged) = (cluster.join_options(), String::new());
    let asking = async {
        while dir.incarnation() == OLD {
            anew::ask(dir, &options, fresh, "rot", &mut logged, &cluster.node.log).await.unwrap();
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
    begin_anew(&mut dir, &cluster, NEXT).await;
    assert_eq!((dir.incarnation(), dir.former(), known_as(&cluster, 2)), (NEXT, Some(OLD), NEXT));
    let logged = cluster.node.logged("it begins anew");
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
        () = begin_anew(&mut dir, &cluster, NEXT) => panic!("its volume may yet be mounted"),
        warning = until(|| cluster.node.logged("it looks again every few seconds").pop()) => warning,
    };
    let way_out = "/2/journal is empty or missing: is its volume mounted? If it is lost: balsa node replace 2";
    assert!(warning.contains(way_out), "{warning}");
    assert_eq!((dir.incarnation(), dir.next(), known_as(&cluster, 2)), (OLD, Some(NEXT), OLD));

    cluster.node.change(CatalogCommand::GiveUpNode { node: NodeId(2), incarnation: OLD, forced: false });
    begin_anew(&mut dir, &cluster, Incarnation([9; 16])).await;
    assert_eq!((dir.incarnation(), known_as(&cluster, 2)), (NEXT, NEXT));
}

#[tokio::test]
async fn a_directory_below_the_clusters_level_is_granted_no_new_place() {
    let (cluster, dir) = (Served::among(3).await, dir_in(&world()).await);
    let asked = joining::ask_once(&dir, &cluster.join_options(), NEXT, Some(OLD)).await;
    assert_eq!((asked.is_ok(), known_as(&cluster, 2)), (false, OLD));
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
    let place = anew::Place { dir: Arc::new(Mutex::new(dir)), router: own.node.router.clone(), options };
    assert!(matches!(timeout(DEADLINE, place.given_away()).await, Ok(NodeError::BeginsAnew)));
}

#[tokio::test]
async fn a_new_directory_keeps_its_number_its_replica_the_clusters_level_and_whom_it_asked() {
    let cluster = Served::among(3).await;
    cluster.peer_server.introduce_as(introduction(ME, &genesis(3)));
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
    assert_eq!(starting.take_place(&ports.peer_server, &mut dir, &Tls::default()).await.unwrap(), genesis(3));

    let newcomer = Introduction { node: NodeId(0), cluster_id: None, founders: BTreeMap::new() };
    let said = introduce(&ports.peer_server.local_address().to_string(), None, NodeId(0), &newcomer, DEADLINE).await;
    assert_eq!(said.unwrap(), introduction(NodeId(2), &genesis(3)));
}

#[tokio::test]
async fn a_founder_that_is_told_to_join_is_refused_and_keeps_its_place() {
    let (cluster, world) = (Served::among(3).await, world());
    cluster.peer_server.introduce_as(introduction(ME, &genesis(3)));
    open_journal(&mut founder(&world).await, &world, &cluster.node.log).await.unwrap();
    let mut dir = dir_in(&world).await;
    let refused = join(&mut dir, &cluster.join_options(), &cluster.node.log).await.unwrap_err().to_string();
    assert!(refused.starts_with("/2 is the directory of node 2, which founded its cluster,"), "{refused}");
    assert_eq!((dir.incarnation(), dir.former(), known_as(&cluster, 2)), (OLD, None, OLD));
}
