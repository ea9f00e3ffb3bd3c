//! What is called damaged in a stopped node's directory, with which records, and what is nobody's loss.

use super::*;
use crate::node::recovery::copy::Layout;
use crate::node::tests::stored::{segment, Held, Log, Logs};
use crate::state::partition::PartitionCommand;
use crate::storage::disk::sim::SimDisk;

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
        (&[5], "7: it goes on behind entry 6; the segment before it ends with entry 4 (2..4)"),
        (&[7, 9], "5: entries through 8 were synced, says the journal; the last one here is 6 (4..6)"),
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
    assert_eq!(damage(&disk, "/3").await, ["5: the log begins here, and no trim beyond offset 0 is known (0..2)"]);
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
    assert_eq!(damage(&disk, "/1").await, ["7: the hash chain at entry 7 is not the one that the journal has (4..5)"]);

    let disk = node_with(Held { based: 3, ..log.in_journal() }).await;
    Log::of_records(GroupId(2), 1).write(&disk, (Layout::Replicas, DIR.into()), (1, 3)).await;
    assert_eq!(damage(&disk, "/1").await, ["3: it belongs to group 2, not to group 1 (0..0)"]);
}

#[tokio::test]
async fn segments_are_read_without_a_journal_and_without_an_identity() {
    let disk = node_with(orders().in_segments()).await;
    disk.remove_dir_all(Path::new("/1/journal")).await.unwrap();
    lose(&disk, &[5]);
    let hole = "7: it goes on behind entry 6; the segment before it ends with entry 4 (2..4)";
    assert_eq!(damage(&disk, "/1").await, ["journal: the journal is missing (0..0)", hole]);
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
    for (dir, hint) in [("/node", "; name /node/data"), ("/node/data", ""), ("/nothing", "")] {
        assert_eq!(verified(&disk, dir).await.unwrap_err().to_string(), format!("{dir} holds nothing of a node{hint}"));
    }
}
