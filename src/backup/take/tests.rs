//! What a backup asks a cluster for, and what it makes of logs that are trimmed, change or are other ones.

use super::*;
use crate::check;
use balsa_common::ids::{Offset, ProducerId, Term};
use balsa_group::driver::stub::CopyRequest;
use balsa_group::driver::{DriverRequest, Frames};
use balsa_node::stub::served::{until, Served};
use balsa_node::stub::stored::{copier, one_record, Log, Logs, CONSUMERS, KEYS};
use balsa_state::catalog::{CatalogCommand, Leader};
use balsa_state::consumers::CoordinatorCommand;
use balsa_state::partition::{PartitionCommand, QueueChange, QueueCommand};
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::disk::Disk;
use parking_lot::{Mutex, MutexGuard};

/// `orders/0`.
const ORDERS: GroupId = GroupId(1);
const FOLDER: &str = "/backups";

/// The logs that the cluster hands out, one entry at a time.
struct Offered {
    logs: BTreeMap<GroupId, Log>,
    /// `orders/0` says that it begins behind the first entry, and has no frames through the second.
    trimmed: (u64, u64),
    /// Whoever says where it begins has the frames from there on.
    is_elsewhere: bool,
    /// The catalog ends there for the next question.
    catalog_end: Option<u64>,
    /// `orders/0` ends there until it is asked where it begins.
    orders_end: Option<u64>,
    /// The groups whose ends were asked for.
    asked: Vec<GroupId>,
    /// It does not say where it ends.
    silent: Option<GroupId>,
}

struct Story {
    cluster: Served,
    offered: Arc<Mutex<Offered>>,
    disk: SimDisk,
    copier: Copier,
}

impl Offered {
    fn answer(&mut self, group: GroupId, wanted: CopyRequest) {
        let (log, (oldest, gone)) = (&self.logs[&group], if group == ORDERS { self.trimmed } else { (1, 1) });
        match wanted {
            CopyRequest::Agreed(_) if self.silent == Some(group) => self.asked.push(group),
            CopyRequest::Agreed(reply) => {
                self.asked.push(group);
                let end = self.catalog_end.take_if(|_| group == GroupId::CATALOG).unwrap_or(log.last());
                let end = self.orders_end.filter(|_| group == ORDERS).unwrap_or(end);
                drop(reply.send(log.base(end).clone()));
            }
            CopyRequest::Oldest(reply) => {
                self.orders_end.take_if(|_| group == ORDERS);
                self.trimmed.1 = if self.is_elsewhere && group == ORDERS { oldest } else { self.trimmed.1 };
                drop(reply.send(Ok(log.base(oldest).clone())));
            }
            CopyRequest::Frames { from, reply, .. } if from.0 <= gone => drop(reply.send(Ok(Frames::Trimmed))),
            CopyRequest::Frames { from, reply, .. } => drop(reply.send(Ok(Frames::Stored(log.frame(from.0))))),
            _ => {}
        }
    }
}

impl Story {
    /// The cluster of [`Logs`], with so many records in `orders/0`.
    async fn new(records: u64) -> Story {
        let (cluster, Logs { catalog, orders: [_, second], keys, consumers }) =
            (Served::among(1).await, Logs::default());
        let partitions = [Log::of_records(ORDERS, records), second, keys, consumers];
        partitions.iter().for_each(|log| cluster.node.host(log.group, TopicKind::Records));
        let logs = partitions.into_iter().chain([catalog]).map(|log| (log.group, log)).collect();
        let offered = Arc::new(Mutex::new(Offered {
            logs,
            trimmed: (1, 1),
            is_elsewhere: false,
            catalog_end: None,
            orders_end: None,
            asked: Vec::new(),
            silent: None,
        }));
        let scripted = offered.clone();
        cluster.node.driver().script = Some(Box::new(move |request| {
            match request {
                DriverRequest::Copy { group, wanted } => scripted.lock().answer(group, wanted),
                DriverRequest::Figures { reply } => drop(reply.send(Vec::new())),
                other => return Some(other),
            }
            None
        }));
        // Without this task, each backup's report waits for a timeout.
        tokio::spawn(cluster.node.service.backups().persist_last_backup(Arc::new(SimDisk::new()), "/".into()));
        let disk = SimDisk::new();
        Story { cluster, offered, copier: copier(&disk), disk }
    }

    fn offered(&self) -> MutexGuard<'_, Offered> {
        self.offered.lock()
    }

    /// A backup that was taken passes a check. One that fails leaves no list.
    async fn take(&self) -> Result<List, RecoveryError> {
        let (copier, folder) = (self.copier.clone(), Path::new(FOLDER));
        let before = backups_in(&self.disk, folder).await.unwrap_or_default();
        let taken = take(&self.cluster.client(), &copier, folder).await;
        let mut checked = check(&copier, folder).await.unwrap();
        checked.retain(|one| !before.contains(&one.backup));
        let new = Vec::from_iter(checked.into_iter().map(|one| (one.backup, one.damage)));
        assert_eq!(new, Vec::from_iter(taken.iter().map(|(backup, _)| (backup.clone(), vec![]))));
        taken.map(|(_, list)| list)
    }

    /// Leaves a backup that broke off: it has no list, and lacks these files of `orders/0`.
    async fn break_off(&self, lost: &[(u64, u64)]) {
        self.take().await.unwrap();
        let backup = backups_in(&self.disk, Path::new(FOLDER)).await.unwrap().remove(0);
        let file = |&(first, last): &(u64, u64)| {
            backup_file(&group_dir(backup.cluster_dir(), ORDERS), (LogIndex(first), LogIndex(last)))
        };
        assert!(lost.iter().map(file).chain([backup.path.clone()]).all(|path| self.disk.lose_file(&path)));
    }

    async fn take_orders(&self) -> ListedLog {
        self.take().await.unwrap().log(ORDERS).unwrap().clone()
    }
}

#[tokio::test]
async fn a_list_names_each_log_with_its_files_and_committed_offsets_are_taken_before_any_records() {
    let story = Story::new(3).await;
    let list = story.take().await.unwrap();
    let logs = list.logs.iter().map(|log| (log.group, &*log.name, &log.files[..], log.since_ms));
    let expected: [(_, _, &[_], _); 5] = [
        (0, "the catalog", &[(7, 6)], None),
        (1, "orders/0", &[(2, 4), (5, 5)], Some(10_000)),
        (2, "orders/1", &[(2, 4), (5, 4)], Some(10_000)),
        (3, ":keys", &[(4, 3)], None),
        (4, ":consumers", &[(5, 4)], None),
    ];
    assert_eq!(Vec::from_iter(logs), expected);
    let segments = story.disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
    assert_eq!(list.bytes(), segments.map(|file| story.disk.content(&file).unwrap().len() as u64).sum::<u64>());

    // A question that takes long is asked again.
    let mut asked = story.offered().asked.clone();
    asked.dedup();
    assert_eq!(asked[..4], [GroupId::CATALOG, CONSUMERS, KEYS, GroupId::CATALOG]);
}

#[tokio::test]
async fn an_internal_topic_that_is_made_meanwhile_is_in_the_backup() {
    for catalog_end in [4, 5] {
        let story = Story::new(0).await;
        story.offered().catalog_end = Some(catalog_end);
        assert_eq!(Vec::from_iter(story.take().await.unwrap().logs.iter().map(|log| log.group)), [0, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn a_log_begins_anew_in_the_backup_only_if_the_cluster_has_trimmed_what_follows_the_last_one() {
    for (trimmed, files, begins) in [(5, &[(2, 4), (5, 6), (7, 8), (9, 8)][..], 0), (6, &[(7, 8), (9, 8)], 4)] {
        let story = Story::new(3).await;
        story.take().await.unwrap();
        story.offered().logs.insert(ORDERS, Log::of_records(ORDERS, 6));
        story.offered().trimmed = (trimmed, trimmed);
        let log = story.take_orders().await;
        assert_eq!((&log.files[..], log.begins.offset, log.ends.offset), (files, begins, 6));
    }
}

#[tokio::test]
async fn there_is_no_backup_of_a_log_whose_frames_are_always_gone() {
    let story = Story::new(3).await;
    story.offered().trimmed = (1, 2);
    let refused = story.take().await.unwrap_err();
    assert!(
        matches!(&refused, RecoveryError::Refused(text) if text.starts_with("orders/0 is trimmed faster")),
        "{refused}"
    );
}

#[tokio::test]
async fn files_that_hold_trimmed_records_alone_are_left_out_from_the_next_backup_on() {
    let files = [(2, 4), (5, 6), (7, 8), (9, 9)];
    for (start, left_out, since_ms) in [(1, 0, 10_000), (2, 1, 30_000), (3, 1, 30_000), (4, 2, 50_000)] {
        let story = Story::new(6).await;
        story
            .offered()
            .logs
            .get_mut(&ORDERS)
            .unwrap()
            .add(70, PartitionCommand::TrimTo { offset: Offset(start) }.encode());
        assert_eq!(story.take_orders().await.files, files, "a restore may go back behind the trim");
        for _ in 0..2 {
            let log = story.take_orders().await;
            assert_eq!((&log.files[..], log.start, log.since_ms), (&files[left_out..], start, Some(since_ms)));
        }
    }
}

#[tokio::test]
async fn a_folder_that_holds_another_log_than_the_cluster_is_not_built_on() {
    for records in [2, 3, 4] {
        let (story, mut other) = (Story::new(3).await, Log::of_records(ORDERS, 2));
        story.take().await.unwrap();
        (2..records).for_each(|_| other.add(99, one_record()));
        story.offered().logs.insert(ORDERS, other);
        let refused = story.take().await;
        assert!(matches!(refused, Err(RecoveryError::OtherHistory { .. })), "{refused:?}");
    }
}

#[tokio::test]
async fn a_backup_of_another_cluster_in_the_folder_does_not_move_the_time() {
    let (story, cluster, far) = (Story::new(0).await, "a".repeat(32), TimestampMs(9_000_000_000_000));
    let dir = Path::new(FOLDER).join(&cluster);
    story.disk.create_dir_all(&dir).await.unwrap();
    List::new(cluster, far).write(&story.disk, &dir).await.unwrap();
    assert!(story.take().await.unwrap().time_ms < far.0);
}

#[tokio::test]
async fn copies_are_spread_over_the_followers_that_are_up_and_come_from_the_leader_last() {
    let (story, logs) = (Story::new(0).await, Logs::default());
    let (client, copier) = (story.cluster.client(), copier(&story.disk));
    let catalog = Machine::restore(&logs.catalog.base(logs.catalog.last()).state).unwrap().view();
    let orders = catalog.catalog().unwrap().partition(ORDERS).unwrap();
    assert_eq!(Vec::from_iter(orders.members.voters.iter().map(|voter| voter.node().0)), [1, 2, 3]);
    let sources = |up: &[u32]| {
        let up = up.iter().map(|node| (NodeId(*node), node.to_string())).collect();
        let taking = Taking {
            large: BTreeMap::new(),
            consumers: Default::default(),
            client: &client,
            copier: &copier,
            dir: PathBuf::new(),
            up,
            previous: None,
            overtaken: BTreeSet::new(),
        };
        let leader = Some(Leader { node: NodeId(2), term: Term(1) });
        let of = |group| taking.follower_of(&CatalogPartition { group, leader, ..CatalogPartition::clone(orders) });
        Vec::from_iter([GroupId(2), GroupId(3)].into_iter().filter_map(of))
    };
    assert_eq!(sources(&[1, 2, 3, 4]), ["1", "3"]);
    assert_eq!(sources(&[2, 3, 4]), ["3", "3"]);
    assert_eq!(sources(&[2, 4]), ["2", "2"]);
    assert_eq!(sources(&[4]), [""; 0]);
}

#[tokio::test]
async fn what_a_backup_left_that_broke_off_is_used_unless_the_cluster_has_older_records() {
    for (lost, trimmed) in [(&[][..], (1, 4)), (&[(2, 4)], (1, 1))] {
        let story = Story::new(3).await;
        story.break_off(lost).await;
        story.offered().trimmed = trimmed;
        assert_eq!(story.take_orders().await.files, [(2, 4), (5, 5)]);
    }
}

#[tokio::test]
async fn a_small_last_file_is_written_again_with_what_follows_and_a_large_one_stays() {
    for (newest_bytes_max, files) in [(25_000, &[(2, 4), (5, 7), (8, 7)][..]), (15_000, &[(2, 4), (5, 6), (7, 7)])] {
        let mut story = Story::new(4).await;
        story.break_off(&[(7, 6)]).await;
        story.offered().logs.insert(ORDERS, Log::of_records(ORDERS, 5));
        (story.copier.sizes.segment_bytes, story.copier.sizes.newest_bytes_max) = (1 << 20, newest_bytes_max);
        assert_eq!(story.take_orders().await.files, files);
    }
}

#[tokio::test]
async fn a_partition_that_can_not_be_copied_fails_the_backup_unless_its_topic_was_deleted_meanwhile() {
    for is_deleted in [true, false] {
        let story = Story::new(1).await;
        story.offered().silent = Some(ORDERS);
        let goes = async {
            until(|| story.offered().asked.contains(&ORDERS).then_some(())).await;
            let delete = CatalogCommand::DeleteTopic { name: "orders".into() };
            if is_deleted {
                story.offered().logs.get_mut(&GroupId::CATALOG).unwrap().add(9, delete.encode());
            }
            assert_eq!(story.cluster.node.create_topic("orders", 1), ORDERS);
            story.cluster.node.change(delete);
        };
        match futures::join!(story.take(), goes).0 {
            Ok(list) if is_deleted => assert_eq!((list.log(ORDERS), &list.deleted), (None, &vec!["orders".to_owned()])),
            Err(RecoveryError::Cluster { what, .. }) if !is_deleted => assert_eq!(what, "orders/0 cannot be copied"),
            other => panic!("{is_deleted}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_backup_is_later_than_the_last_one_whatever_the_clock_says_and_writes_nothing_again_that_is_the_same() {
    let story = Story::new(3).await;
    story.cluster.node.driver().status.time.0 = 7_200_000;
    let first = story.take().await.unwrap();
    assert_eq!(first.time_ms, 7_200_000, "the first one has the cluster's time");
    story.cluster.node.driver().status.time.0 = 3_600_000;
    story.disk.record_log();
    let (_, second) = take(&story.cluster.client(), &story.copier, Path::new(FOLDER)).await.unwrap();
    assert_eq!(second, List { time_ms: first.time_ms + 1, ..first });
    let written = Vec::from_iter(story.disk.take_log().into_iter().filter(|it| it.path.iter().count() > 4));
    assert_eq!(written, []);
}

#[tokio::test]
async fn older_files_stay_if_another_replica_has_the_frames_that_one_has_trimmed() {
    let mut story = Story::new(3).await;
    story.copier.sizes.segment_bytes = 5_000;
    story.take().await.unwrap();
    story.offered().logs.insert(ORDERS, Log::of_records(ORDERS, 4));
    story.offered().trimmed = (5, 6);
    story.offered().is_elsewhere = true;
    assert_eq!(story.take_orders().await.files, [(2, 3), (4, 4), (5, 5), (6, 6), (7, 6)]);
}

#[tokio::test]
async fn no_backup_is_taken_into_a_folder_that_another_one_writes_to() {
    let story = Story::new(0).await;
    let _writing = list::lock(&story.disk, Path::new(FOLDER)).await.unwrap();
    let refused = story.take().await.unwrap_err();
    assert!(matches!(&refused, RecoveryError::Refused(text) if text == "another backup is writing to /backups"));
}

#[tokio::test]
async fn a_backup_that_compaction_overtakes_takes_a_new_end() {
    let story = Story::new(0).await;
    story.offered().logs.insert(ORDERS, Log::compacted(13));
    story.offered().orders_end = Some(10);
    story.offered().trimmed = (9, 9);
    let log = story.take_orders().await;
    assert_eq!((log.begins.index, log.ends.index, log.start, log.records()), (9, 13, 0, 2));
}

#[tokio::test]
async fn there_is_no_backup_of_a_compacted_log_that_lacks_a_piece() {
    let story = Story::new(0).await;
    story.offered().logs.insert(ORDERS, Log::compacted(10));
    story.offered().trimmed = (8, 8);
    let refused = story.take().await.unwrap_err().to_string();
    assert!(refused.contains("complete copy of the compacted partition orders/0"), "{refused}");
}

#[tokio::test]
async fn a_file_stays_in_later_backups_exactly_as_long_as_it_holds_a_live_piece_or_an_uncompacted_record() {
    let (story, mut first) = (Story::new(0).await, (2, 4));
    for (last, needed) in [(8, (5, 6)), (10, (7, 9)), (12, (7, 9)), (13, (10, 12))] {
        story.offered().logs.insert(ORDERS, Log::compacted(last));
        assert_eq!(story.take_orders().await.files[0], first, "a restore may go back before entry {last}");
        first = story.take_orders().await.files[0];
        assert_eq!(first, needed, "after entry {last}");
    }
}

#[tokio::test]
async fn with_transactions_a_backup_starts_again_if_a_trim_has_deleted_what_its_offsets_may_need() {
    for (end_at_first, oldest, settled) in [(5, 6, 9), (8, 6, 9), (8, 1, 8)] {
        let story = Story::new(6).await;
        {
            let mut offered = story.offered();
            let init = CoordinatorCommand::Init { id: "a".into(), timeout_ms: 1, current: None, unused: ProducerId(1) };
            offered.logs.get_mut(&CONSUMERS).unwrap().add(4, init.encode());
            offered.logs.get_mut(&ORDERS).unwrap().add(70, PartitionCommand::TrimTo { offset: Offset(4) }.encode());
            (offered.orders_end, offered.trimmed) = (Some(end_at_first), (oldest, oldest));
        }
        let expected =
            ListedTransactions { settled: Some(settled), is_written: false, is_consumed: true, has_queues: false };
        assert_eq!(story.take_orders().await.transactions, expected, "{end_at_first} {oldest}");
    }
}

#[tokio::test]
async fn a_backup_settles_queues_and_copies_their_entries_though_they_take_no_offset() {
    let story = Story::new(3).await;
    let before = story.take_orders().await.ends;
    for (added, change) in [(1, QueueChange::Open { start: Offset::ZERO }), (2, QueueChange::Delete)] {
        story.offered().logs.get_mut(&ORDERS).unwrap().add(70, QueueCommand { group: "g".into(), change }.encode());
        let ListedLog { ends, transactions, .. } = story.take_orders().await;
        assert_eq!((ends.index, ends.offset), (before.index + added, before.offset));
        let settled = Some(ends.index);
        assert_eq!(
            transactions,
            ListedTransactions { settled, is_written: false, is_consumed: true, has_queues: true }
        );
    }
}

#[tokio::test]
async fn no_backup_builds_on_a_truncated_file_and_one_follows_once_that_is_deleted() {
    for (has_manifest, records) in [(true, 5), (true, 6), (false, 6)] {
        let story = Story::new(5).await;
        story.take().await.unwrap();
        let backup = backups_in(&story.disk, Path::new(FOLDER)).await.unwrap().remove(0);
        let file = backup_file(&group_dir(backup.cluster_dir(), ORDERS), (LogIndex(2), LogIndex(4)));
        let beginning = story.disk.content(&file).unwrap().slice(..15_000);
        balsa_storage::disk::replace_file(&story.disk, &file, beginning.clone()).await.unwrap();
        assert!(has_manifest || story.disk.lose_file(&backup.path));
        story.offered().logs.insert(ORDERS, Log::of_records(ORDERS, records));

        let refused = story.take().await;
        assert!(matches!(&refused, Err(RecoveryError::Damaged { path, .. }) if *path == file), "{refused:?}");
        assert_eq!(story.disk.content(&file), Some(beginning), "it may have the only copy of trimmed records");
        assert!(story.disk.lose_file(&file));
        assert_eq!(story.take_orders().await.records(), records);
    }
}

#[tokio::test]
async fn no_backup_builds_on_a_flipped_bit_in_any_file() {
    let files_of = async |story: &Story| {
        story.take().await.unwrap();
        Vec::from_iter(story.disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg")))
    };
    for file in files_of(&Story::new(5).await).await {
        let story = Story::new(5).await;
        assert!(files_of(&story).await.contains(&file));
        assert!(story.disk.flip(&file, story.disk.content(&file).unwrap().len() as u64 / 2, 1));
        story.offered().logs.insert(ORDERS, Log::of_records(ORDERS, 6));

        let refused = story.take().await.unwrap_err();
        assert!(matches!(refused, RecoveryError::Damaged { .. }), "{refused}");
        assert!(refused.to_string().contains(file.to_str().unwrap()), "{refused}");
        assert!(story.disk.lose_file(&file));
        assert_eq!(story.take_orders().await.records(), 6, "{}", file.display());
    }
}
