//! Which replicas a node hosts, drops and sets aside as the catalog changes, and what it tells the catalog.

use super::*;
use crate::log_copy::{Copier, CopySizes};
use crate::tasks::PartitionRecoverer;
use balsa_server::stub::{at_once, genesis, registration, replica, settle, StubNode, ME};
use balsa_state::catalog::{Members, RecoveryCommand};
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use balsa_storage::disk::{Disk, Lane, OpenMode};
use balsa_storage::journal::Recovered;
use balsa_storage::segments::SegmentsOptions;
use std::path::{Path, PathBuf};
use tokio::time::timeout;

const CATALOG: GroupId = GroupId::CATALOG;
const NOTHING: [&str; 0] = [];
/// For what waits for a timer or another thread.
const DEADLINE: Duration = Duration::from_secs(10);

struct Story {
    node: StubNode,
    disk: SimDisk,
    reconciler: Reconciler,
    progress: Progress,
}

impl Story {
    /// A node that starts on a new directory. It would found a cluster alone.
    async fn on(node: StubNode) -> Story {
        let (disk, names, me) = (SimDisk::new(), GroupNames::default(), registration(1, Level::FIRST));
        let (shared, log): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), names.logger(node.log.clone()));
        let dir = DataDir::open(shared.clone(), Path::new("/data"), ME, me.incarnation, Level::NEWEST).await.unwrap();
        let (groups_dir, segments) = (PathBuf::from("/data/groups"), SegmentsOptions::of(CATALOG));
        let left = Leftovers::of(shared.clone(), groups_dir.clone(), segments, &Recovered::default(), &log).await;
        let (router, copier) = (node.router.clone(), Copier::new(shared, CopySizes::default()));
        let turns = PartitionRecoverer::turns();
        let founder =
            PartitionRecoverer { router: router.clone(), copier, groups_dir, segments, log: log.clone(), turns };
        let reconciler = Reconciler {
            copy_limit: None,
            router,
            left,
            successions: PartitionRecoveries::new(founder),
            damaged: BTreeMap::new(),
            leaving: BTreeMap::new(),
            omitted: BTreeSet::new(),
            me,
            zone: None,
            listeners: Listeners::new(),
            dir: Arc::new(Mutex::new(dir)),
            level: Level::NEWEST,
            level_max: Level::NEWEST,
            topic_defaults: TopicDefaults::default(),
            overruled: TopicDefaults::default(),
            bootstrap: genesis(1, Level::FIRST),
            names,
            log,
        };
        Story { progress: Progress::new(node.router.catalog()), node, disk, reconciler }
    }

    /// One of so many founders, which has told the catalog all that it knows.
    async fn among(nodes: u32) -> Story {
        let mut story = Story::on(StubNode::among(nodes, Level::NEWEST).await).await;
        story.come_to_rest().await;
        story
    }

    /// The first of two nodes, which hosts the one replica of topic `t`.
    async fn hosting() -> (Story, GroupId) {
        let mut story = Story::among(2).await;
        let group = story.node.create_topic("t", 1);
        assert_eq!(story.orders().await, ["host 1 as 1.1"]);
        (story, group)
    }

    async fn round(&mut self) -> Option<Duration> {
        at_once(self.reconciler.reconcile(&mut self.progress)).await
    }

    /// What the driver is told in one round.
    async fn orders(&mut self) -> Vec<String> {
        self.round().await;
        self.node.orders().await
    }

    /// Goes round until it has nothing to propose.
    async fn come_to_rest(&mut self) {
        for _ in 0..5 {
            assert_eq!(self.round().await, None, "nothing fails");
            if self.node.proposed(CATALOG).is_empty() {
                return;
            }
        }
        panic!("it goes on proposing");
    }

    fn registered(&self) -> String {
        self.node.catalog().node(ME).unwrap().version.to_string()
    }

    fn delete_topic(&self) {
        self.node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    }

    /// A replica that is set aside leaves a file of 100 bytes.
    async fn leave_a_file(&self) -> PathBuf {
        let (dir, path) = (PathBuf::from("/data/groups/1"), PathBuf::from("/data/groups/1/records"));
        self.disk.create_dir_all(&dir).await.unwrap();
        let file = self.disk.open(&path, OpenMode::CreateNew, Lane::Bulk).await.unwrap();
        file.write_at(0, vec![vec![1; 100].into()]).await.unwrap();
        self.node.driver().left = Some(dir);
        path
    }
}

/// The partition's leader says that it has the members that were planned.
fn report(node: &StubNode, group: GroupId) {
    let catalog = node.catalog();
    let partition = catalog.partition(group).unwrap();
    let (index, voters) = (LogIndex(partition.members.index.0 + 9), partition.plan.wanted.clone().unwrap().voters);
    let members = Members { index, voters, ..Members::default() };
    node.change(CatalogCommand::ReportMembers { group, members, as_of: catalog.as_of() });
}

fn move_to(node: &StubNode, group: GroupId, to: u32) {
    node.place(group, &[to]);
    report(node, group);
}

#[tokio::test]
async fn the_catalogs_leader_founds_the_cluster_and_brings_it_to_the_newest_level() {
    let mut story = Story::on(StubNode::unfounded().await).await;
    story.node.driver().group(CATALOG).elect(None);
    assert_eq!(story.round().await, None, "another node founds");
    story.node.driver().group(CATALOG).elect(Some(replica(1, 1)));
    story.node.set_majority(CATALOG, false);
    assert!(story.round().await.is_some(), "it tries again");
    story.node.set_majority(CATALOG, true);
    story.come_to_rest().await;
    assert_eq!(story.registered(), format!("1.0.0 level {0}/{0}", Level::NEWEST));
}

#[tokio::test]
async fn an_upgrade_logs_that_there_is_no_way_back() {
    let mut story = Story::on(StubNode::unfounded().await).await;
    story.come_to_rest().await;
    assert_eq!(story.node.logged("older versions of balsa can no longer open this data directory").len(), 1);
}

#[tokio::test]
async fn a_node_stays_at_the_level_that_its_operator_allows_unless_it_is_beyond_it_already() {
    let mut story = Story::on(StubNode::unfounded().await).await;
    story.reconciler.level_max = Level::FLOOR;
    story.come_to_rest().await;
    assert_eq!(story.node.catalog().level(), Level::FLOOR);
    for level_max in [Level::NEWEST, Level::FLOOR] {
        story.reconciler.level_max = level_max;
        story.come_to_rest().await;
        assert_eq!(story.registered(), format!("1.0.0 level {0}/{0}", Level::NEWEST));
    }
}

#[tokio::test]
async fn below_the_floor_a_node_only_registers_and_leaves_its_identity_as_it_is() {
    let mut story = Story::on(StubNode::among(2, Level::FIRST).await).await;
    story.node.create_topic("t", 2);
    story.reconciler.zone = Some("a".into());
    let operations = story.disk.operations();
    story.round().await;
    assert_eq!(story.node.proposed(CATALOG).len(), 1);
    story.round().await;
    assert!(story.node.proposed(CATALOG).is_empty());
    assert_eq!(story.node.catalog().node(ME).unwrap().program().known, Level::NEWEST);
    assert_eq!((story.disk.operations(), story.node.orders().await), (operations, vec![]));
}

#[tokio::test]
async fn a_level_is_registered_only_once_it_is_on_the_disk() {
    let mut story = Story::on(StubNode::unfounded().await).await;
    let _founds_and_registers = (story.round().await, story.round().await);
    let effect = FaultEffect::Fail(std::io::ErrorKind::StorageFull);
    story.disk.inject(Fault { kind: OperationKind::Write, path_contains: String::new(), skip: 0, effect });
    assert_eq!(
        (story.round().await.is_some(), &*story.registered()),
        (true, &*format!("1.0.0 level 1/{}", Level::NEWEST))
    );
    assert_eq!((story.round().await, &*story.registered()), (None, &*format!("1.0.0 level {0}/{0}", Level::NEWEST)));
}

#[tokio::test]
async fn a_node_that_has_moved_says_so_until_the_catalog_knows() {
    let mut story = Story::among(1).await;
    story.reconciler.me.client_address = "127.0.0.9:1".into();
    story.node.driver().group(CATALOG).elect(None);
    assert_eq!(story.round().await, None, "the next election wakes it");
    story.node.driver().group(CATALOG).elect(Some(replica(1, 1)));
    story.node.set_majority(CATALOG, false);
    assert!(story.round().await.is_some(), "it tries again");
    story.node.set_majority(CATALOG, true);
    story.come_to_rest().await;
    assert_eq!(&*story.node.catalog().node(ME).unwrap().client_address, "127.0.0.9:1");
}

#[tokio::test]
async fn the_log_says_once_what_of_a_nodes_file_does_not_count() {
    let mut story = Story::among(1).await;
    assert_eq!(story.node.logged("ignoring the topic defaults"), NOTHING);
    story.reconciler.topic_defaults.topic_partitions = Some(4);
    story.node.set_majority(CATALOG, false);
    assert!(story.round().await.is_some(), "it tries again");
    story.node.set_majority(CATALOG, true);
    story.come_to_rest().await;
    assert_eq!(story.node.logged("ignoring the topic defaults").len(), 1);
    assert_eq!(story.node.catalog().overruled_defaults().count(), 1, "a status shows it too");

    story.node.change(CatalogCommand::SetDefaults { node: NodeId(0), said: story.reconciler.topic_defaults });
    story.come_to_rest().await;
    assert_eq!(story.node.logged("ignoring the topic defaults"), NOTHING);
}

#[tokio::test]
async fn an_election_is_reported_until_the_catalog_has_it_or_a_later_one_or_the_topic_is_gone() {
    let (mut story, group) = Story::hosting().await;
    story.progress.to_report.insert(group, Term(5));
    story.node.set_majority(CATALOG, false);
    assert!(story.round().await.is_some(), "it tries again");
    story.node.set_majority(CATALOG, true);
    story.come_to_rest().await;
    assert_eq!(story.node.catalog().leader(group).map(|leader| (leader.node, leader.term)), Some((ME, Term(5))));

    story.progress.to_report.insert(group, Term(6));
    story.come_to_rest().await;
    assert_eq!(story.node.catalog().leader(group).map(|leader| leader.term), Some(Term(6)));

    story.progress.to_report.insert(group, Term(4));
    story.round().await;
    story.progress.to_report.insert(group, Term(7));
    story.delete_topic();
    story.round().await;
    assert!(story.node.proposed(CATALOG).is_empty());
}

/// Each partition of a new topic reports its leader. A look at all partitions for each would take seconds.
#[tokio::test]
async fn a_report_of_a_leader_causes_no_look_at_the_partitions() {
    let mut story = Story::among(1).await;
    story.node.driver().is_busy = true;
    let group = story.node.create_topic("t", 1);
    assert_eq!(story.orders().await, ["host 1 as 1.1"]);
    story.node.change(CatalogCommand::ReportLeader { group, node: ME, term: Term(2) });
    assert_eq!(story.orders().await, NOTHING);
}

#[tokio::test]
async fn links_follow_the_catalog_once_that_names_any_node() {
    let mut story = Story::on(StubNode::unfounded().await).await;
    let links = |story: &Story| Vec::from_iter(story.node.router.peers().status().iter().map(|peer| peer.node.0));
    let configured = peers_in(&StubNode::among(2, Level::FIRST).await.catalog());
    story.node.router.peers().set_peers(configured, Revision::ZERO);
    story.reconciler.bootstrap = genesis(3, Level::FIRST);
    story.round().await;
    assert_eq!(links(&story), [2], "founders need each other to found the catalog");
    story.round().await;
    assert_eq!(links(&story), [2, 3]);
}

#[tokio::test]
async fn a_node_hosts_the_replicas_that_it_founds_or_that_are_to_come_to_it() {
    let (mut story, _) = Story::hosting().await;
    let others = story.node.create_topic("others", 1);
    assert_eq!(story.orders().await, NOTHING);
    story.node.place(others, &[2, 1]);
    assert_eq!(story.orders().await, ["host 2 as 1.2"]);
}

/// Hosted anew it would vote again, without the log and the votes that it had.
#[tokio::test]
async fn a_member_that_the_journal_does_not_hold_is_not_founded_again() {
    let mut story = Story::among(2).await;
    let group = story.node.create_topic("t", 1);
    story.node.place(group, &[1, 2]);
    report(&story.node, group);
    assert_eq!(story.orders().await, NOTHING);
    story.node.place(group, &[2]);
    assert_eq!(story.orders().await, NOTHING, "nor while it moves away");
}

#[tokio::test]
async fn a_new_directory_hosts_nothing_until_the_catalog_has_heard_of_it() {
    let mut story = Story::among(2).await;
    story.node.create_topic("t", 2);
    let (former, incarnation) = (story.reconciler.me.incarnation, Incarnation([9; 16]));
    story.reconciler.me.incarnation = incarnation;
    assert_eq!(story.orders().await, NOTHING, "the founding replica was the former directory's");

    let node = NodeRegistration { incarnation, ..registration(1, Level::NEWEST) };
    story.node.change(CatalogCommand::Join { node, former });
    assert_eq!(story.round().await, None);
    assert_eq!(story.node.orders().await, NOTHING, "a copy of this directory may still take its place");
    assert_eq!(story.orders().await, ["host 1 as 1.2"]);
}

#[tokio::test]
async fn the_replicas_of_a_deleted_topic_go_with_their_files() {
    let (mut story, _) = Story::hosting().await;
    story.delete_topic();
    assert_eq!(story.orders().await, ["remove 1"]);
    assert_eq!(story.node.logged("their topic was deleted").len(), 1);
    assert_eq!(story.round().await, None);
}

#[tokio::test]
async fn a_topic_that_is_deleted_before_its_replica_is_up_leaves_none() {
    let mut story = Story::among(1).await;
    story.node.driver().is_busy = true;
    story.node.create_topic("t", 1);
    assert_eq!(story.orders().await, ["host 1 as 1.1"]);
    story.delete_topic();
    assert_eq!(story.orders().await, ["remove 1"]);
    assert_eq!(story.orders().await, NOTHING);
}

#[tokio::test]
async fn a_replica_that_moves_away_stays_until_its_leader_has_reported_members_without_it() {
    let (mut story, group) = Story::hosting().await;
    for next in ["host 1 as 1.3", "host 1 as 1.5"] {
        story.node.place(group, &[2]);
        assert_eq!(story.orders().await, NOTHING);
        report(&story.node, group);
        assert_eq!(story.orders().await, ["set aside 1"]);
        assert_eq!(story.node.logged("they moved to other nodes").len(), 1);

        story.node.place(group, &[1]);
        assert_eq!(story.orders().await, [next]);
        report(&story.node, group);
    }
}

#[tokio::test]
async fn a_replica_that_comes_back_at_once_is_hosted_when_the_old_one_has_gone() {
    let (mut story, group) = Story::hosting().await;
    move_to(&story.node, group, 2);
    story.node.place(group, &[2, 1]);
    let catalog = story.node.catalog();
    let members = Members::clone(&catalog.partition(group).unwrap().members);
    story.node.change(CatalogCommand::ReportMembers { group, members, as_of: catalog.as_of() });
    assert!(story.round().await.is_some(), "it tries again");
    assert_eq!(story.node.orders().await, ["set aside 1"]);
    assert_eq!(story.orders().await, ["host 1 as 1.3"], "though the catalog has not changed");
}

#[tokio::test]
async fn a_replica_whose_files_never_come_to_rest_goes_with_them_in_the_end() {
    let (mut story, group) = Story::hosting().await;
    story.node.driver().is_busy = true;
    move_to(&story.node, group, 2);
    for _ in 0..=SET_ASIDE_TRIES {
        story.round().await;
    }
    assert_eq!(story.node.orders().await, [vec!["set aside 1"; SET_ASIDE_TRIES as usize], vec!["remove 1"]].concat());
    let logged = story.node.logged("removing replicas from this node");
    assert!(matches!(&logged[..], [line] if line.contains("partitions=t/0")), "{logged:?}");
}

#[tokio::test]
async fn files_that_were_set_aside_count_as_room_and_go_when_the_disk_runs_low() {
    let (mut story, group) = Story::hosting().await;
    let file = story.leave_a_file().await;
    move_to(&story.node, group, 2);
    story.orders().await;
    assert_eq!((story.round().await, story.node.router.peers().spare_bytes()), (Some(LOOK_EVERY), 100));

    story.progress.looked -= LOOK_EVERY;
    story.round().await;
    story.node.driver().status.disk.reserve_reached = true;
    story.round().await;
    assert!(story.disk.content(&file).is_some(), "it has just looked");
    story.progress.looked -= LOOK_EVERY;
    assert_eq!((story.round().await, story.node.router.peers().spare_bytes()), (None, 0));
    assert!(story.disk.content(&file).is_none());
}

#[tokio::test]
async fn the_founder_of_a_recovered_partition_takes_its_log_over_and_given_up_directories_lose_their_links() {
    let mut story = Story::among(3).await;
    let group = story.node.create_topic("t", 3);
    let (given_up, successor) = (vec![Incarnation([2; 16])], story.node.catalog().next_group());
    let replace =
        RecoveryCommand::Replace { group, source: None, node: ME, term: Term(1), given_up, account: "".into() };
    story.node.agree(CATALOG, &replace.encode());
    story.node.place(successor, &[1, 3]);
    let catalog = story.node.catalog();
    let to_host = [1, 3].map(|node| to_host(catalog.partition(successor).unwrap(), NodeId(node)));
    assert_eq!(to_host, [None, Some(replica(3, 3))], "the founder does not begin with an empty log");
    let incarnations = Vec::from_iter(peers_in(&catalog).into_values().map(|peer| peer.incarnation.unwrap().0[0]));
    assert_eq!(incarnations, [1, 0, 3]);

    story.round().await;
    assert_eq!([2, 3].map(|node| story.node.router.peers().has_given_up(node)), [true, false]);
    let hosted = timeout(DEADLINE, story.node.router.driver().view_once_hosted(successor)).await.unwrap();
    assert_eq!(hosted.unwrap().borrow().id, replica(1, 2));
}

/// A node whose journal is lost asks them for its place. Without a majority they could not give it one.
#[tokio::test]
async fn a_directory_notes_the_other_voters_only_if_they_are_and_stay_a_majority_without_it() {
    let both = ["127.0.0.2:1", "127.0.0.3:1"];
    for (nodes, planned, others) in
        [(3, &[1, 2, 3][..], &both[..]), (3, &[1, 2], &[]), (2, &[1, 2], &[]), (2, &[1, 2, 3], &[])]
    {
        let mut story = Story::among(nodes).await;
        story.node.change(CatalogCommand::RegisterNode(registration(3, Level::NEWEST)));
        story.node.place(CATALOG, planned);
        story.round().await;
        assert_eq!(story.reconciler.dir.lock().await.others(), others, "{nodes} voters, then {planned:?}");
    }
}

#[tokio::test]
async fn it_wakes_for_changes_elections_and_retries_and_ends_with_the_driver() {
    let Story { node, reconciler, .. } = Story::among(1).await;
    let (elected, led) = mpsc::unbounded_channel();
    let running = tokio::spawn(reconciler.run(led));
    settle().await;
    let group = node.create_topic("t", 1);
    assert_eq!(node.orders().await, ["host 1 as 1.1"]);

    node.set_majority(CATALOG, false);
    elected.send(Leadership { group, term: Term(2) }).unwrap();
    settle().await;
    node.set_majority(CATALOG, true);
    let mut view = node.router.catalog_view();
    let reported = view.wait_for(|view| view.machine.catalog().unwrap().leader(group).is_some());
    assert!(timeout(DEADLINE, reported).await.is_ok());

    node.driver().drop_replica(CATALOG);
    at_once(running).await.unwrap();
}

#[tokio::test]
async fn an_election_is_reported_while_the_catalog_changes_in_every_round() {
    let (Story { node, reconciler, .. }, group) = Story::hosting().await;
    let (dir, (elected, led)) = (reconciler.dir.clone(), mpsc::unbounded_channel());
    elected.send(Leadership { group, term: Term(2) }).unwrap();
    tokio::spawn(reconciler.run(led));
    // A round locks the directory twice, and the lock is fair. So the catalog changes within each round.
    for topic in 0..20 {
        let _locked = dir.lock().await;
        node.create_topic(&format!("t{topic}"), 1);
        settle().await;
    }
    assert_eq!(node.catalog().leader(group).map(|leader| leader.term), Some(Term(2)));
}

#[tokio::test]
async fn a_replica_that_the_catalog_omits_without_proof_stays_and_serves_nobody_until_it_is_named_again() {
    let (mut story, group) = Story::hosting().await;
    let serves = |story: &Story| story.node.router.driver().view(group).is_some();
    for (index, voter, is_named) in [(9, replica(2, 1), false), (10, replica(1, 1), true)] {
        let members = Members { index: LogIndex(index), voters: vec![voter], ..Members::default() };
        story.node.change(CatalogCommand::ReportMembers { group, members, as_of: None });
        assert_eq!((story.orders().await, serves(&story)), (Vec::new(), is_named));
    }
}

#[tokio::test]
async fn a_replica_that_is_omitted_is_told_so_though_an_earlier_one_of_its_group_was() {
    let (mut story, group) = Story::hosting().await;
    for index in [9, 10] {
        story.node.host(group, balsa_state::catalog::TopicKind::Records);
        let members = Members { index: LogIndex(index), voters: vec![replica(2, 1)], ..Members::default() };
        story.node.change(CatalogCommand::ReportMembers { group, members, as_of: None });
        story.orders().await;
        assert!(story.node.router.driver().view(group).is_none());
        story.node.driver().drop_replica(group);
        story.progress.seen = None;
        story.round().await;
    }
}

#[tokio::test]
async fn what_the_catalog_refuses_is_warned_of_and_not_proposed_again_at_once() {
    let story = Story::among(1).await;
    assert!(story.reconciler.propose("a deletion", CatalogCommand::DeleteTopic { name: "t".into() }).await);
    let logged = story.node.logged("a cluster metadata update was rejected");
    assert!(logged.len() == 1 && logged[0].ends_with(" what=a deletion"), "{logged:?}");
}

#[tokio::test]
async fn peers_are_dialled_at_their_ports_for_nodes_and_held_to_the_clusters_level() {
    let node = StubNode::among(2, Level::FIRST).await;
    node.change(CatalogCommand::RegisterNode(registration(2, Level(2))));
    let peer = |node: u8| {
        let (incarnation, address) = (Some(Incarnation([node; 16])), format!("127.0.0.{node}:2"));
        (NodeId(node.into()), PeerAddress { incarnation, address, level: Level::FIRST })
    };
    assert_eq!(peers_in(&node.catalog()), [peer(1), peer(2)].into());
}

#[tokio::test]
async fn the_catalog_follows_the_nodes_zone() {
    let mut story = Story::on(StubNode::among(1, Level::NEWEST).await).await;
    for zone in [Some("a"), Some("b"), None] {
        story.reconciler.zone = zone.map(Into::into);
        story.come_to_rest().await;
        assert_eq!(story.node.catalog().zones().of(ME).map(|zone| &**zone), zone);
    }
}

#[tokio::test(start_paused = true)]
async fn among_many_partitions_a_round_follows_the_changed_ones_and_a_full_look_comes_later() {
    let mut story = Story::among(1).await;
    story.node.create_topic("t", 1);
    story.node.change(CatalogCommand::CreateTopic {
        topic: balsa_common::ids::TopicId([200; 16]),
        name: "many".into(),
        partitions: ALWAYS_LOOKED_AT_MAX as u32,
        replication: 1,
        batch_bytes_max: 0,
        settings: Default::default(),
    });
    assert_eq!(story.orders().await.len(), 1 + ALWAYS_LOOKED_AT_MAX);
    let new = story.node.create_topic("new", 1);
    assert_eq!(story.orders().await, [format!("host {new} as 1.1")]);
    story.delete_topic();
    assert_eq!(story.orders().await, ["remove 1"]);
    story.round().await;
    assert_eq!(story.round().await, Some(FULL_LOOK_EVERY));
    tokio::time::advance(FULL_LOOK_EVERY).await;
    assert_eq!((story.round().await, story.node.orders().await.len()), (None, 0));
}
