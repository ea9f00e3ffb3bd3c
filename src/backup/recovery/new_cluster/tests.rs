//! What the directories of a new cluster hold: all that was left, with whatever is counted far above the old.

use super::*;
use crate::recovery::Survivors;
use crate::verify::verify;
use balsa_net::tls::TlsMode;
use balsa_node::identity::DataDir;
use balsa_node::stub::stored::{copier, segment, Held, Logs, CONSUMERS, KEYS, ORDERS, TERM};
use balsa_state::catalog::{CatalogCommand, RecoveryCommand, TopicKind};
use balsa_state::MachineView;
use balsa_storage::disk::sim::{SimDisk, Survival};
use balsa_storage::disk::Disk;
use balsa_storage::journal::RecoveredGroup;
use std::sync::Arc;

/// 100 seconds behind the catalog's last entry.
const NOW: TimestampMs = TimestampMs(101_000);

/// Of node 1 alone: the second to the fourth record of `orders/0`, and nothing of `orders/1`, which was in term 50.
async fn surviving_data(disk: &SimDisk) -> SurvivingData {
    let mut logs = Logs::default();
    logs.catalog.add(1, CatalogCommand::ReportLeader { group: GroupId(2), node: NodeId(2), term: Term(50) }.encode());
    let orders = Held { log: &logs.orders[0], from: 3, based: 5, commit: 5, last: 6 };
    let dir = logs.write_node(disk, 1, &[orders, logs.keys.in_journal(), logs.consumers.in_journal()]).await;
    Survivors::read(disk, &[dir]).await.unwrap().surviving_data
}

/// The second one takes other nodes by TLS alone.
fn nodes(count: u32) -> Vec<NewNode> {
    let node = |id: u32| NewNode {
        id: NodeId(id),
        dir: format!("/{id}").into(),
        client_address: format!("new{id}:1"),
        peer_address: format!("new{id}:2"),
        is_tls_only: id == 1002,
    };
    (1001..1001 + count).map(node).collect()
}

async fn groups_of(disk: &SimDisk, node: u32) -> BTreeMap<GroupId, RecoveredGroup> {
    Journal::look(disk, Path::new(&format!("/{node}/journal")), &mut Vec::new()).await.unwrap().groups
}

/// Founds a cluster of three, and gives the states of its last node, by group.
async fn states(disk: &SimDisk, surviving_data: &SurvivingData) -> BTreeMap<GroupId, MachineView> {
    found(&copier(disk), surviving_data, &nodes(3), (NOW, [1; 32])).await.unwrap();
    let view = |stored: RecoveredGroup| Machine::restore(&stored.base.state).unwrap().view();
    groups_of(disk, 1003).await.into_iter().map(|(group, stored)| (group, view(stored))).collect()
}

#[tokio::test]
async fn every_directory_is_whole_and_durable_and_holds_the_replicas_that_the_catalog_gives_its_node() {
    let (disk, nodes) = (SimDisk::new(), nodes(6));
    let founded = found(&copier(&disk), &surviving_data(&disk).await, &nodes, (NOW, [1; 32])).await.unwrap();
    let disk = disk.crash_with(&mut |_| Survival::Lost);
    for node in nodes {
        let verified = verify(&disk, &node.dir, Level::NEWEST, |_, _| {}).await.unwrap();
        assert_eq!(verified.damage, []);
        let (catalog, groups) = (verified.catalog, groups_of(&disk, node.id.0).await);
        let folders = groups.keys().map(|group| node.dir.join(format!("groups/{group}")));
        assert_eq!(disk.list(&node.dir.join("groups")).await.unwrap(), Vec::from_iter(folders));
        let placed = catalog.partitions().filter(|it| it.members.nodes().contains(&node.id));
        let members =
            placed.map(|it| (it.group, &*it.members)).chain([(GroupId::CATALOG, &catalog.catalog_group().members)]);
        let numbers = |replicas: &[ReplicaId]| Vec::from_iter(replicas.iter().map(|replica| replica.0));
        assert_eq!(
            BTreeMap::from_iter(groups.into_iter().map(|(group, it)| (group, it.base.conf_state))),
            members.map(|(group, it)| (group, (numbers(&it.voters), numbers(&it.learners)).into())).collect()
        );

        let dir = DataDir::open(Arc::new(disk.clone()), &node.dir, node.id, Incarnation::default(), Level::NEWEST);
        let (dir, known) = (dir.await.unwrap(), catalog.node(node.id).unwrap());
        assert_eq!((dir.genesis().unwrap().cluster_id, dir.incarnation()), (founded.cluster, known.incarnation));
        assert_eq!((dir.level(), catalog.level(), dir.journal_created()), (Level::NEWEST, Level::NEWEST, true));
        assert_eq!((&*known.client_address, &*known.peer_address), (&*node.client_address, &*node.peer_address));
        assert_eq!([dir.is_tls_only(), catalog.tls_of(node.id) == TlsMode::Only], [node.is_tls_only; 2]);
    }
}

#[tokio::test]
async fn terms_revisions_and_generations_go_on_far_above_the_last_known_ones() {
    let disk = SimDisk::new();
    let surviving_data = surviving_data(&disk).await;
    let (states, revision) = (states(&disk, &surviving_data).await, NOW.0 * 1_000);
    let terms = groups_of(&disk, 1003).await.into_values().map(|it| (it.base.term.0, it.hard_state.term));
    assert_eq!(Vec::from_iter(terms), [TERM, TERM, 50, TERM, TERM].map(|term| (term + 1_000, term + 1_000)));
    let (catalog, keys) = (states[&GroupId::CATALOG].catalog().unwrap(), states[&KEYS].keys().unwrap());
    assert_eq!(catalog.revision().0, revision);
    assert_eq!((keys.revision(), keys.compacted(), keys.lease(7).is_some()), (revision as i64, revision as i64, true));
    assert_eq!(states[&CONSUMERS].consumers().unwrap().group("billing").unwrap().generation.number, 1_003);
}

#[tokio::test]
async fn logs_end_as_the_account_says_and_no_committed_offset_lies_beyond_them() {
    let disk = SimDisk::new();
    let surviving_data = surviving_data(&disk).await;
    let states = states(&disk, &surviving_data).await;
    let spans = [1, 2].map(|group| states[&GroupId(group)].partition().map(|it| (it.start.0, it.tail.0)).unwrap());
    assert_eq!(spans, [(1, 4), (0, 0)]);
    let billing = states[&CONSUMERS].consumers().unwrap().group("billing").unwrap();
    assert_eq!([0, 1].map(|partition| billing.committed_offset(ORDERS, partition).unwrap().offset.0), [4, 0]);
    let planned = Survivors::read(&disk, &["/1".into()]).await.unwrap().endings;
    let accounts = states[&GroupId::CATALOG].catalog().unwrap().accounts().map(|it| it.text.to_string());
    assert_eq!(Vec::from_iter(accounts), [account(&surviving_data.head, &planned)]);
}

#[tokio::test]
async fn only_a_recovery_gives_the_old_cluster_up_and_the_tools_clock_moves_no_logs_time() {
    for (gives_up, given_up) in [(true, vec![[7; 16]]), (false, vec![])] {
        let disk = SimDisk::new();
        let states = states(&disk, &SurvivingData { gives_up, ..surviving_data(&disk).await }).await;
        assert_eq!(Vec::from_iter(states[&GroupId::CATALOG].catalog().unwrap().given_up()), given_up);
        assert!(groups_of(&disk, 1003).await.values().all(|group| group.base.timestamp < NOW));
    }
}

#[tokio::test]
async fn no_directory_gets_an_identity_if_a_log_is_damaged_or_is_another_one() {
    for is_flipped in [true, false] {
        let disk = SimDisk::new();
        let (mut surviving_data, file) = (surviving_data(&disk).await, segment(&disk, "/1/groups/1", 4));
        match is_flipped {
            true => assert!(disk.flip(&file, 15_000, 1)),
            false => surviving_data.logs.get_mut(&GroupId(1)).unwrap().chain.0[0] ^= 1,
        }
        let failure = found(&copier(&disk), &surviving_data, &nodes(3), (NOW, [1; 32])).await.unwrap_err();
        assert!(matches!(&failure, RecoveryError::Damaged { path, .. } if *path == file), "{failure}");
        let identities = disk.files().into_iter().filter(|file| file.iter().count() == 3 && file.ends_with("IDENTITY"));
        assert_eq!(Vec::from_iter(identities), [Path::new("/1/IDENTITY")]);
    }
}

#[tokio::test]
async fn two_foundings_at_the_same_addresses_are_two_clusters_and_damage_to_a_journal_is_no_torn_end() {
    let mut clusters = Vec::new();
    for seed in [1, 2] {
        let disk = SimDisk::new();
        clusters.push(
            found(&copier(&disk), &surviving_data(&disk).await, &nodes(1), (NOW, [seed; 32])).await.unwrap().cluster,
        );
        let mut in_journal = disk.files().into_iter().filter(|file| file.starts_with("/1001/journal"));
        let catalog_in = |file: PathBuf| Some((disk.content(&file)?.windows(7).position(|it| it == b"new1001")?, file));
        let (position, file) = in_journal.find_map(catalog_in).unwrap();
        assert!(disk.flip(&file, position as u64, 1));
        assert_ne!(verify(&disk, Path::new("/1001"), Level::NEWEST, |_, _| {}).await.unwrap().damage, []);
    }
    assert_ne!(clusters[0], clusters[1]);
}

/// The remnant of a catalog as it was behind an entry, and of nothing else.
fn catalog_alone(logs: &Logs, index: u64) -> SurvivingData {
    let base = logs.catalog.base(index).clone();
    let catalog = Catalog::clone(Machine::restore(&base.state).unwrap().view().catalog().unwrap());
    let (states, logs, head) = ([(GroupId::CATALOG, base)].into(), BTreeMap::new(), String::new());
    SurvivingData {
        catalog,
        states,
        large_states: BTreeMap::new(),
        logs,
        damage: BTreeMap::new(),
        head,
        absent: Vec::new(),
        time: NOW,
        gives_up: false,
    }
}

#[tokio::test]
async fn keys_that_are_made_later_begin_above_those_that_the_old_cluster_may_have_made() {
    let states = states(&SimDisk::new(), &catalog_alone(&Logs::default(), 4)).await;
    let catalog = states[&GroupId::CATALOG].catalog().unwrap();
    assert!(catalog.internal_group(TopicKind::Keys).is_none());
    assert_eq!(catalog.keys_floor(), NOW.0 * 1_000);
}

#[tokio::test]
async fn a_partition_whose_recovery_was_under_way_goes_on_above_the_term_of_that() {
    let (disk, mut logs, given_up, account) = (SimDisk::new(), Logs::default(), Vec::new(), "".into());
    let replace = RecoveryCommand::Replace {
        group: GroupId(1),
        source: None,
        node: NodeId(1),
        term: Term(5_000),
        given_up,
        account,
    };
    logs.catalog.add(1, replace.encode());
    let surviving_data = catalog_alone(&logs, logs.catalog.last());
    states(&disk, &surviving_data).await;
    let under_way = surviving_data.catalog.succession(GroupId(5)).unwrap().term;
    assert_eq!(groups_of(&disk, 1003).await[&GroupId(5)].base.term, under_way.plus(1_000));
}

#[tokio::test]
async fn states_that_fill_more_than_one_group_commit_are_all_in_the_journal() {
    let disk = SimDisk::new();
    let (copier, nodes) = (copier(&disk), nodes(1));
    let mut journals =
        Journals::create(&copier, &nodes, &genesis_of(&nodes, &mut StdRng::from_seed([1; 32]))).await.unwrap();
    for number in 1..=5 {
        let base = first_base(vec![1], Vec::new(), vec![7; GATHERED_BYTES_MAX / 2].into());
        journals.add(GroupId(number), &[ReplicaId::founding(nodes[0].id)], base).await.unwrap();
        assert_eq!(groups_of(&disk, 1001).await.len() as u64, number / 2 * 2, "a megabyte waits at most");
    }
    journals.finish().await.unwrap();
    assert_eq!(Vec::from_iter(groups_of(&disk, 1001).await.into_keys()), [1, 2, 3, 4, 5].map(GroupId));
}
