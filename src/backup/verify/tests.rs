//! What is called damaged in a stopped node's directory, with which records, and what is nobody's loss.

use super::*;
use balsa_common::ids::Incarnation;
use balsa_node::identity::DataDir;
use balsa_node::log_copy::copy::Layout;
use balsa_node::stub::stored::{copier, segment, Held, Log, Logs};
use balsa_state::partition::PartitionCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, JournalIdentity, JournalOptions};

/// The segments of `orders/0`. They begin with entries 3, 5, 7 and 9; the last one is empty.
const DIR: &str = "/1/groups/1";

async fn node_with(held: Held<'_>) -> SimDisk {
    let disk = SimDisk::new();
    Logs::default().write_node(&disk, 1, &[held]).await;
    disk
}

async fn verified(disk: &SimDisk, dir: &str) -> Result<VerifiedDir, VerifyDirError> {
    verify(disk, Path::new(dir), Level::NEWEST, |_, _| {}).await
}

/// Each in words, with the first entry of its segment or its file's name, and its offsets.
async fn damage(disk: &SimDisk, dir: &str) -> Vec<String> {
    let words = |StoredDamage { at, offsets, .. }: StoredDamage| {
        let name = at.file.file_stem().unwrap().to_str().unwrap().trim_start_matches('0');
        format!("{name}: {} ({}..{})", at.what, offsets.start, offsets.end)
    };
    verified(disk, dir).await.unwrap().damage.into_iter().map(words).collect()
}

fn lose(disk: &SimDisk, segments: &[u64]) {
    segments.iter().for_each(|first| assert!(disk.lose_file(&segment(disk, DIR, *first))));
}

fn orders() -> Log {
    Log::of_records(GroupId(1), 6)
}

#[tokio::test]
async fn a_whole_directory_is_counted_and_its_catalog_names_the_partitions() {
    let (disk, mut progress) = (node_with(orders().in_segments()).await, Vec::new());
    let on_group = |so_far: &VerifiedDir, all| progress.push((so_far.groups, all));
    let whole = verify(&disk, Path::new("/1"), Level::NEWEST, on_group).await.unwrap();
    let bytes = [3, 5, 7, 9].map(|first| disk.content(&segment(&disk, DIR, first)).unwrap().len() as u64);
    assert_eq!((whole.node, whole.groups, whole.segments, whole.bytes), (Some(NodeId(1)), 2, 4, bytes.iter().sum()));
    assert_eq!((whole.damage, progress), (vec![], vec![(1, 2), (2, 2)]));
    assert_eq!(&*whole.catalog.partition(GroupId(1)).unwrap().topic_name, "orders");
}

#[tokio::test]
async fn missing_segments_are_named_with_their_records_wherever_they_lay() {
    for (lost, expected) in [
        (&[3][..], "5: the segments before it are missing (0..2)"),
        (&[5], "7: it starts after entry 6; the previous segment ends with entry 4 (2..4)"),
        (&[7, 9], "5: the WAL records entries through 8 as synced, but the last one here is 6 (4..6)"),
        (&[3, 5, 7, 9], "1: the segments are missing (0..6)"),
    ] {
        let disk = node_with(orders().in_segments()).await;
        lose(&disk, lost);
        assert_eq!(damage(&disk, "/1").await, [expected]);
    }
}

#[tokio::test]
async fn records_below_a_trim_that_is_committed_are_no_loss() {
    let mut log = orders();
    log.add(70, PartitionCommand::TrimTo { offset: Offset(2) }.encode());
    let missing = |first, offsets| vec![format!("{first}: the segments before it are missing ({offsets})")];
    for (commit, lost, expected) in
        [(9, &[3][..], vec![]), (9, &[3, 5], missing(7, "2..4")), (8, &[3], missing(5, "0..2"))]
    {
        let disk = node_with(Held { based: 8, commit, ..log.in_journal() }).await;
        lose(&disk, lost);
        assert_eq!(damage(&disk, "/1").await, expected);
    }
}

#[tokio::test]
async fn a_log_that_begins_late_is_damage_only_on_a_voter() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    for node in [3, 4] {
        logs.write_node(&disk, node, &[Held { from: 4, ..logs.orders[0].in_segments() }]).await;
    }
    assert_eq!(damage(&disk, "/3").await, ["5: the log starts here, but no trim beyond offset 0 is recorded (0..2)"]);
    assert_eq!(damage(&disk, "/4").await, [""; 0]);
}

#[tokio::test]
async fn damage_counts_through_the_journals_base_and_not_behind_it() {
    for (based, found) in [(7, vec![]), (8, vec![(BTreeSet::from([GroupId(1)]), Offset(5)..Offset(6))])] {
        let log = orders();
        let disk = node_with(Held { based, ..log.in_journal() }).await;
        log.write(&disk, (Layout::Replicas, DIR.into()), (1, 8)).await;
        assert!(disk.flip(&segment(&disk, DIR, 7), 15_000, 1));
        let damage = verified(&disk, "/1").await.unwrap().damage.into_iter().map(|it| (it.groups, it.offsets));
        assert_eq!(Vec::from_iter(damage), found);
    }
}

#[tokio::test]
async fn whole_segments_of_another_log_or_another_group_are_damage() {
    let mut log = orders();
    log.bases[6].chain.0[0] ^= 1;
    let disk = node_with(Held { based: 7, ..log.in_journal() }).await;
    assert_eq!(damage(&disk, "/1").await, ["7: the hash chain at entry 7 does not match the WAL (4..5)"]);

    let disk = node_with(Held { based: 3, ..log.in_journal() }).await;
    Log::of_records(GroupId(2), 1).write(&disk, (Layout::Replicas, DIR.into()), (1, 3)).await;
    assert_eq!(damage(&disk, "/1").await, ["3: it belongs to group 2, not to group 1 (0..0)"]);
}

#[tokio::test]
async fn segments_are_read_without_a_journal_and_without_an_identity() {
    let disk = node_with(orders().in_segments()).await;
    disk.remove_dir_all(Path::new("/1/journal")).await.unwrap();
    lose(&disk, &[5]);
    let hole = "7: it starts after entry 6; the previous segment ends with entry 4 (2..4)";
    assert_eq!(damage(&disk, "/1").await, ["journal: the WAL is missing (0..0)", hole]);
    assert!(disk.lose_file(Path::new("/1/IDENTITY")));
    assert_eq!(damage(&disk, "/1").await, ["IDENTITY: the file is missing (0..0)", hole]);
}

#[tokio::test]
async fn a_directory_that_is_in_use_of_a_later_version_or_none_at_all_is_not_called_damaged() {
    let disk = node_with(orders().in_segments()).await;
    assert!(matches!(verify(&disk, Path::new("/1"), Level(2), |_, _| {}).await, Err(VerifyDirError::Newer(_))));
    let _running = disk.lock(Path::new("/1/LOCK")).await.unwrap();
    assert!(matches!(verified(&disk, "/1").await, Err(VerifyDirError::InUse(_))));
    disk.create_dir_all(Path::new("/node/data")).await.unwrap();
    for (dir, hint) in [("/node", "; specify /node/data"), ("/node/data", ""), ("/nothing", "")] {
        assert_eq!(
            verified(&disk, dir).await.unwrap_err().to_string(),
            format!("{dir} is not a node's data directory{hint}")
        );
    }
}

#[tokio::test]
async fn segments_that_a_start_would_remove_are_not_looked_at() {
    for (based, segments) in [(1, 0), (3, 1), (4, 2)] {
        let log = orders();
        let disk = node_with(Held { based, ..log.in_journal() }).await;
        log.write(&disk, (Layout::Replicas, DIR.into()), (1, 8)).await;
        assert!(disk.flip(&segment(&disk, DIR, 7), 20, 1));
        let verified = verified(&disk, "/1").await.unwrap();
        assert_eq!((verified.damage, verified.segments), (vec![], segments));
    }
}

#[tokio::test]
async fn a_log_that_nobody_reads_may_begin_late_on_a_voter_too() {
    let logs = Logs::default();
    let disk = node_with(Held { from: 4, ..logs.consumers.in_segments() }).await;
    assert_eq!(damage(&disk, "/1").await, [""; 0]);
}

#[tokio::test]
async fn a_directory_that_was_never_founded_is_whole_and_a_damaged_identity_names_no_node() {
    let disk = SimDisk::new();
    DataDir::open(Arc::new(disk.clone()), "/1".as_ref(), NodeId(7), Incarnation([7; 16]), Level::NEWEST).await.unwrap();
    let new = verified(&disk, "/1").await.unwrap();
    assert_eq!((new.node, new.groups, new.damage), (Some(NodeId(7)), 0, vec![]));
    assert!(disk.flip(Path::new("/1/IDENTITY"), 20, 1));
    assert_eq!(damage(&disk, "/1").await, ["IDENTITY: its checksum does not match (0..0)"]);
    assert_eq!(verified(&disk, "/1").await.unwrap().node, None);
}

#[tokio::test]
async fn what_the_disk_refuses_to_read_is_neither_damaged_nor_whole() {
    for path in ["/1", "IDENTITY", "/journal/", "/groups/1", ".seg"] {
        let disk = node_with(orders().in_segments()).await;
        let effect = FaultEffect::Fail(io::ErrorKind::PermissionDenied);
        disk.inject(Fault { kind: OperationKind::Read, path_contains: path.into(), skip: 0, effect });
        let refused = verified(&disk, "/1").await.map(|verified| verified.damage);
        assert!(matches!(refused, Err(VerifyDirError::Unreadable(_))), "{path}: {refused:?}");
    }
}

/// Node 1 begins anew. Its second journal has these bases, of replicas of the third generation, each state in a file.
async fn start_new_incarnation(disk: &SimDisk, bases: &[(u64, &Base)]) {
    let (shared, owner) =
        (copier(disk).disk, JournalIdentity { node_id: NodeId(1), incarnation: Incarnation([9; 16]) });
    let dir = DataDir::open(shared.clone(), "/1".as_ref(), NodeId(1), Incarnation::default(), Level::NEWEST);
    let mut dir = dir.await.unwrap();
    dir.start_new_incarnation(owner.incarnation).await.unwrap();
    let options = JournalOptions { base_inline_bytes_max: 0, ..copier(disk).sizes.journal };
    let mut journal = Journal::create(shared, dir.journal_path(), options, owner).await.unwrap();
    dir.record_journal_created().await.unwrap();
    let write = |&(group, base): &(u64, &Base)| GroupWrite {
        generation: 3,
        ..GroupWrite::of_base(GroupId(group), base.clone())
    };
    journal.write_group_commit(bases.iter().map(write).collect()).await.unwrap();
}

#[tokio::test]
async fn the_newest_journal_says_which_replicas_a_directory_has() {
    let log = orders();
    let disk = node_with(log.in_segments()).await;
    lose(&disk, &[5]);
    log.write(&disk, (Layout::Replicas, "/1/groups/1.3".into()), (1, 5)).await;
    start_new_incarnation(&disk, &[(1, log.base(5))]).await;
    let verified = verified(&disk, "/1").await.unwrap();
    assert_eq!((verified.damage, verified.groups, verified.segments), (vec![], 1, 2));
}

#[tokio::test]
async fn each_state_that_a_journal_has_lost_is_named_with_its_group() {
    let (log, disk) = (orders(), node_with(orders().in_journal()).await);
    start_new_incarnation(&disk, &[(1, log.base(1)), (2, log.base(1))]).await;
    let is_state = |file: &PathBuf| file.starts_with("/1/journal-2") && file.to_string_lossy().contains("state");
    let states = Vec::from_iter(disk.files().into_iter().filter(is_state));
    states.iter().for_each(|file| assert!(disk.lose_file(file)));
    let found = verified(&disk, "/1").await.unwrap().damage.into_iter().map(|it| (it.at.file, it.at.what, it.groups));
    let expected =
        |at: usize, group| (states[at].clone(), "the snapshot file is missing".to_owned(), [GroupId(group)].into());
    assert_eq!(Vec::from_iter(found), [expected(0, 1), expected(1, 2)]);
}

#[tokio::test]
async fn a_journal_that_is_rotten_or_empty_is_named_once_and_the_segments_are_read_all_the_same() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[logs.orders[1].in_journal(), logs.orders[0].in_segments()]).await;
    let in_journal = Vec::from_iter(disk.files().into_iter().filter(|file| file.starts_with("/1/journal")));
    let record_in =
        |file: &PathBuf| Some((disk.content(file)?.windows(99).position(|it| it == [7; 99])?, file.clone()));
    let (position, rotten) = in_journal.iter().find_map(record_in).unwrap();
    let found = async || {
        let VerifiedDir { damage, segments, .. } = verified(&disk, "/1").await.unwrap();
        (Vec::from_iter(damage.into_iter().map(|it| it.at.file)), segments)
    };
    assert!(disk.flip(&rotten, position as u64, 1));
    assert_eq!(found().await, (vec![rotten], 4));
    in_journal.iter().for_each(|file| assert!(disk.lose_file(file)));
    assert_eq!(found().await, (vec!["/1/journal".into()], 4));
}

#[tokio::test]
async fn a_disk_that_is_read_only_needs_no_lock_and_any_other_failure_of_it_is_told() {
    let disk = node_with(orders().in_segments()).await;
    let failing = async |path: &str, error| {
        let effect = FaultEffect::Fail(error);
        disk.inject(Fault { kind: OperationKind::Read, path_contains: path.into(), skip: 0, effect });
        verified(&disk, "/1").await.map(|verified| verified.segments).map_err(|error| error.to_string())
    };
    assert_eq!(failing("LOCK", io::ErrorKind::ReadOnlyFilesystem).await, Ok(4));
    assert!(failing("LOCK", io::ErrorKind::PermissionDenied)
        .await
        .unwrap_err()
        .starts_with("/1/LOCK cannot be read: "));
    disk.remove_dir_all(Path::new("/1/journal")).await.unwrap();
    let refused = failing("/1/groups", io::ErrorKind::PermissionDenied).await.unwrap_err();
    assert!(refused.starts_with("/1/groups cannot be read: "), "{refused}");
}

#[tokio::test]
async fn a_journal_alone_is_something_of_a_node_and_folders_alone_are_read_in_the_order_of_their_groups() {
    let disk = node_with(orders().in_journal()).await;
    assert!(disk.lose_file(Path::new("/1/IDENTITY")));
    assert_eq!(damage(&disk, "/1").await, ["IDENTITY: the file is missing (0..0)"]);
    for name in ["10", "2.3", "notes"] {
        disk.create_dir_all(&Path::new("/groups").join(name)).await.unwrap();
    }
    assert_eq!(groups_in(&disk, Path::new("/groups")).await.unwrap(), [(GroupId(2), 3), (GroupId(10), 1)]);
}

#[test]
fn the_newest_state_has_the_commands_that_are_committed_and_its_time_does_not_go_back() {
    let log = orders();
    let (base, entries) =
        (Base { timestamp: log.base(8).timestamp, ..log.base(3).clone() }, log.entries(3, 8).to_vec());
    let mut group = RecoveredGroup { base, entries, ..RecoveredGroup::default() };
    group.hard_state.commit = 6;
    group.entries[2].set_entry_type(EntryType::EntryConfChangeV2);
    let partition = newest_state(&group).unwrap().view().partition().unwrap();
    assert_eq!((partition.tail.0, partition.timestamp.0), (3, 60_000));
}

#[tokio::test]
async fn compacted_records_are_no_loss_but_a_missing_piece_is() {
    let disk = node_with(Log::compacted(10).in_segments()).await;
    lose(&disk, &[3, 5]);
    assert_eq!(damage(&disk, "/1").await, [""; 0]);
    lose(&disk, &[7]);
    assert_eq!(
        damage(&disk, "/1").await,
        ["1: compacted records are missing or unreadable, starting with entry 8 (1..4)"]
    );
}

#[tokio::test]
async fn a_piece_may_be_in_the_journal_but_not_before_the_start_of_a_voters_log() {
    let log = Log::compacted(10);
    assert_eq!(damage(&node_with(Held { based: 8, ..log.in_segments() }).await, "/1").await, [""; 0]);
    let found = damage(&node_with(Held { from: 8, ..log.in_segments() }).await, "/1").await;
    assert_eq!(found, ["1: compacted records are missing or unreadable, starting with entry 8 (1..2)"]);
}
