//! Which backups a restore takes for a time, which ones are thinned out, and what a check calls damaged.
//! `tests/in_process` takes backups of a node.

mod added;
mod compacted;
mod transactions;

use super::list::{group_dir, lock};
use super::*;
use crate::recovery::SurvivingData;
use balsa_common::ids::{GroupId, TimestampMs};
use balsa_node::log_copy::copy::Layout;
use balsa_node::log_copy::RecoveryError;
use balsa_node::stub::stored::{copier, Log, Logs, KEYS};
use balsa_state::keys::command::KeysCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival, Unsynced};
use balsa_storage::disk::{replace_file, Disk};
use std::path::{Path, PathBuf};

const CLUSTER: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const OTHER: &str = "abbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

struct Story {
    disk: SimDisk,
    logs: Logs,
    /// `orders/2` and so on.
    added: Vec<Log>,
}

fn folder() -> &'static Path {
    Path::new("/backups")
}

impl Story {
    /// Backups at these seconds, each with `orders/0` behind one entry through another. The keys change after each.
    async fn of(backups: &[(u64, (u64, u64))]) -> Story {
        let mut story = Story { disk: SimDisk::new(), logs: Logs::default(), added: Vec::new() };
        for (second, entries) in backups {
            story.back_up(CLUSTER, *second, *entries).await;
            story.logs.keys.add(*second, KeysCommand::RenewLease { id: 7 }.encode());
        }
        story
    }

    async fn back_up(&self, cluster: &str, second: u64, entries: (u64, u64)) {
        let (Logs { catalog, orders, keys, consumers }, dir) = (&self.logs, folder().join(cluster));
        let state = |log: &Log| (log.last(), log.last());
        let mut list = List::new(cluster.into(), TimestampMs(second * 1_000));
        let first = [
            (catalog, "the catalog", state(catalog)),
            (&orders[0], "orders/0", entries),
            (&orders[1], "orders/1", (1, 3)),
            (keys, ":keys", state(keys)),
            (consumers, ":consumers", state(consumers)),
        ];
        let added =
            self.added.iter().zip(["orders/2", "orders/3", "later/0"]).map(|(log, name)| (log, name, (1, log.last())));
        for (log, name, (after, through)) in first.into_iter().chain(added) {
            let files = log.write(&self.disk, (Layout::Backup, group_dir(&dir, log.group)), (after, through)).await;
            let files = files.into_iter().map(|(first, last)| (first.0, last.0)).collect();
            let (group, name, [begins, ends]) =
                (log.group.0, name.into(), [after, through].map(|at| LogPosition::of(log.base(at))));
            let to = (log.group, Layout::Backup, Vec::new());
            let end = copier(&self.disk).begin(to, log.base(through), folder()).await.unwrap();
            let (start, compaction, transactions) = super::take::contents_of(&end);
            let since_ms = log.bases.iter().find(|base| base.tail.0 > 0).map(|base| base.timestamp.0);
            list.logs.push(ListedLog {
                group,
                name,
                start,
                since_ms,
                begins,
                ends,
                files,
                bytes: 0,
                compaction,
                transactions,
            });
        }
        list.write(&self.disk, &dir).await.unwrap();
    }

    async fn backups(&self) -> Vec<Backup> {
        backups_in(&self.disk, folder()).await.unwrap()
    }

    /// Writes the oldest list anew, with a digest that fits.
    async fn alter_list(&self, alter: impl FnOnce(&mut List)) {
        let mut list = self.backups().await[0].list(&self.disk).await.unwrap();
        alter(&mut list);
        list.write(&self.disk, &folder().join(CLUSTER)).await.unwrap();
    }

    async fn restore(&self, cluster: &str, at: Option<u64>) -> Result<SurvivingData, RecoveryError> {
        self.choose(Choice { cluster: cluster.into(), at: at.map(TimestampMs), ..Choice::default() }).await
    }

    async fn choose(&self, choice: Choice) -> Result<SurvivingData, RecoveryError> {
        remnant_of(&copier(&self.disk), folder(), &choice).await
    }

    /// How many records of `orders/0` a restore copies.
    async fn records(&self, surviving_data: &SurvivingData) -> u64 {
        let log = &surviving_data.logs[&GroupId(1)];
        copier(&self.disk).of_stored((log.group, Vec::new()), log).await.unwrap().at().tail.0
    }

    async fn damage(&self) -> Vec<Vec<String>> {
        let checked = check(&copier(&self.disk), folder()).await.unwrap();
        let short = |text: String| text.replace(&format!("/backups/{CLUSTER}/"), "").replace("00000000000", "");
        checked.into_iter().map(|one| one.damage.into_iter().map(short).collect()).collect()
    }

    async fn thin_out(&self, before_ms: u64) -> Result<(usize, usize), RecoveryError> {
        let thinned = thin_out(&self.disk, folder(), CLUSTER, TimestampMs(before_ms)).await?;
        Ok((thinned.backups, thinned.files))
    }
}

/// A file of `orders/0`.
fn file(first: u64, last: u64) -> PathBuf {
    folder().join(format!("{CLUSTER}/1/{first:012}-{last:012}.seg"))
}

#[tokio::test]
async fn states_come_from_the_last_backup_before_a_time_and_records_from_the_first_one_after_it() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7)), (65, (7, 8))]).await;
    for (at, records, keys_at, time) in [
        (Some(35_000), 3, 3, 35_000),
        (Some(39_999), 3, 3, 35_000),
        (Some(40_000), 4, 3, 35_000),
        (Some(54_999), 5, 3, 35_000),
        (Some(55_000), 5, 4, 55_000),
        (Some(60_000), 6, 4, 55_000),
        (Some(99_000), 6, 5, 65_000),
        (None, 6, 5, 65_000),
    ] {
        let surviving_data = story.restore("", at).await.unwrap();
        let restored = (
            story.records(&surviving_data).await,
            surviving_data.states[&KEYS].index.0,
            surviving_data.time.0,
            surviving_data.gives_up,
        );
        assert_eq!(restored, (records, keys_at, time, false), "{at:?}");
    }
    let too_early = story.restore("", Some(34_999)).await.map(drop).unwrap_err();
    assert!(matches!(too_early, RecoveryError::NotFound(text) if text.contains("specify 1970-01-01 00:00:35 UTC or")));
}

#[tokio::test]
async fn the_account_says_which_backup_was_taken_and_where_records_end_early() {
    let story = Story::of(&[(35, (1, 5)), (65, (6, 8))]).await;
    let rest = "topics, settings, keys, committed offsets, queues and users as in the backup of 00:00:35:";
    for (at, records, head) in [
        (
            Some(39_999),
            3,
            format!("cluster C: records up to 00:00:39, but orders/0 only as far as intact backups have them; {rest}"),
        ),
        (
            Some(40_000),
            3,
            format!("cluster C: records up to 00:00:40, but orders/0 only as far as intact backups have them; {rest}"),
        ),
        (None, 6, "the backup of cluster C of 00:01:05; later writes are lost:".to_owned()),
        (
            Some(70_000),
            6,
            "the backup of cluster C of 00:01:05, which is the last one before 00:01:10; later writes are lost:".into(),
        ),
    ] {
        let surviving_data = story.restore("", at).await.unwrap();
        let said = surviving_data.head.replace(CLUSTER, "C").replace("1970-01-01 ", "").replace(" UTC", "");
        assert_eq!((story.records(&surviving_data).await, said), (records, format!("restored from {head}")));
    }
}

#[tokio::test]
async fn what_is_damaged_behind_the_time_does_not_hold_up_a_restore() {
    let story = Story::of(&[(15, (1, 3)), (65, (1, 8))]).await;
    assert!(story.disk.lose_file(&file(7, 8)));
    assert_eq!(story.records(&story.restore("", Some(30_000)).await.unwrap()).await, 3);
}

#[tokio::test]
async fn a_topic_that_was_deleted_while_the_backup_was_taken_is_left_out_and_named() {
    let story = Story::of(&[(35, (1, 5))]).await;
    story.alter_list(|list| drop(list.logs.remove(2))).await;
    assert_eq!(story.damage().await, [["0000000035000.list: it lists no file for group 2"]]);
    story.alter_list(|list| list.deleted.push("orders".into())).await;
    let surviving_data = story.restore("", None).await.unwrap();
    assert!(surviving_data.head.contains("deleted while it was taken: orders)"), "{}", surviving_data.head);
    assert_eq!((surviving_data.catalog.topic("orders").is_none(), surviving_data.logs.len()), (true, 0));
    assert!(story.damage().await[0].is_empty());
}

#[tokio::test]
async fn a_cluster_is_chosen_by_a_beginning_of_its_id_that_no_other_has() {
    let story = Story::of(&[(35, (1, 5))]).await;
    story.back_up(OTHER, 25, (1, 4)).await;
    for (cluster, time) in [("aa", 35_000), ("ab", 25_000), (OTHER, 25_000)] {
        assert_eq!(story.restore(cluster, None).await.unwrap().time.0, time);
    }
    assert!(matches!(story.restore("a", None).await, Err(RecoveryError::Refused(_))));
    assert!(matches!(story.restore("bb", None).await, Err(RecoveryError::NotFound(_))));
}

#[tokio::test]
async fn backups_are_the_lists_in_folders_of_clusters_oldest_first() {
    let story = Story::of(&[(35, (1, 5))]).await;
    story.back_up(OTHER, 25, (1, 4)).await;
    for stray in ["notes/1.list".to_owned(), format!("{CLUSTER}/2.new"), format!("{CLUSTER}/old.list")] {
        story.disk.create_dir_all(folder().join(&stray).parent().unwrap()).await.unwrap();
        replace_file(&story.disk, &folder().join(stray), "".into()).await.unwrap();
    }
    let backups = story.backups().await;
    assert_eq!(
        Vec::from_iter(backups.iter().map(|it| (it.time.0, &*it.cluster))),
        [(25_000, OTHER), (35_000, CLUSTER)]
    );
    let taken = [35_000, 35_001].map(|time| Backup { time: TimestampMs(time), ..backups[0].clone() }.taken());
    assert_eq!(taken, ["1970-01-01 00:00:35 UTC", "1970-01-01 00:00:36 UTC"], "a restore to that time takes it");
    assert!(matches!(backups_in(&story.disk, Path::new("/nothing")).await, Err(RecoveryError::NotFound(_))));
}

#[tokio::test]
async fn older_backups_go_with_the_files_that_only_they_need_and_the_newest_stays() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7)), (65, (6, 8))]).await;
    story.back_up(OTHER, 25, (1, 4)).await;
    story.back_up(OTHER, 75, (1, 8)).await;
    let of_other = || Vec::from_iter(story.disk.files().into_iter().filter(|it| it.starts_with(folder().join(OTHER))));
    let before = of_other();
    assert_eq!(story.thin_out(54_999).await.unwrap(), (0, 0));
    assert_eq!(story.thin_out(55_000).await.unwrap(), (1, 2), "its keys, and its last file of records");
    assert!(story.disk.content(&file(2, 4)).is_some() && story.disk.content(&file(5, 5)).is_none());
    assert_eq!(story.thin_out(99_000).await.unwrap(), (1, 4));
    assert_eq!(Vec::from_iter(story.backups().await.iter().map(|it| it.time.0)), [25_000, 65_000, 75_000]);
    assert_eq!((story.damage().await.concat(), of_other()), (vec![], before));
}

#[tokio::test]
async fn the_last_backup_without_a_gap_stays() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7)), (65, (6, 8))]).await;
    let mut list = story.backups().await[2].list(&story.disk).await.unwrap();
    list.gaps.push(Gap { group: 1, name: "orders/0".into(), start: 0, end: 3, reason: String::new() });
    list.write(&story.disk, &folder().join(CLUSTER)).await.unwrap();
    story.thin_out(99_000).await.unwrap();
    assert_eq!(Vec::from_iter(story.backups().await.iter().map(|it| it.time.0)), [55_000, 65_000]);
}

#[tokio::test]
async fn no_backup_goes_for_the_sake_of_one_that_a_power_failure_can_still_take() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7))]).await;
    let list = story.backups().await.remove(1).path;
    let unfinished = list.with_extension("part");
    story.disk.rename(&list, &unfinished).await.unwrap();
    story.disk.sync_dir(list.parent().unwrap()).await.unwrap();
    story.disk.rename(&unfinished, &list).await.unwrap();
    for operations in 0..8 {
        let disk = story.disk.fork();
        disk.freeze_after(operations);
        let _ = thin_out(&disk, folder(), CLUSTER, TimestampMs(99_000)).await;
        for seed in 0..32 {
            let left = backups_in(&disk.crash(seed), folder()).await.unwrap_or_default();
            assert!(!left.is_empty(), "after {operations} operations, with seed {seed}");
        }
    }
}

#[tokio::test]
async fn nothing_is_thinned_out_while_a_backup_writes_or_a_list_that_stays_is_damaged() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7)), (65, (1, 8))]).await;
    let writing = lock(&story.disk, folder()).await.unwrap();
    let files = story.disk.files();
    assert!(matches!(story.thin_out(60_000).await, Err(RecoveryError::Refused(_))));
    drop(writing);
    assert!(story.disk.flip(&story.backups().await[1].path, 30, 1));
    assert!(matches!(story.thin_out(60_000).await, Err(RecoveryError::Damaged { .. })));
    assert_eq!(story.disk.files(), files);
    assert_eq!(story.thin_out(65_000).await.unwrap().0, 2, "a damaged one can go");
}

#[tokio::test]
async fn a_check_names_each_damaged_file_in_each_backup_that_needs_it() {
    let story = Story::of(&[(15, (1, 3)), (55, (1, 7)), (65, (1, 8))]).await;
    assert_eq!(story.damage().await, [[""; 0]; 3]);
    assert!(story.disk.lose_file(&file(2, 4)) && story.disk.lose_file(&file(9, 8)));
    let [first, last] = ["2-4", "9-8"].map(|name| format!("orders/0: 1/{name}.seg: the file is missing"));
    assert_eq!(story.damage().await, [vec![], vec![first.clone()], vec![first, last]]);

    let oldest = story.backups().await.remove(0).path;
    story.disk.rename(&oldest, &oldest.with_file_name("16000.list")).await.unwrap();
    assert_eq!(
        story.damage().await[0],
        ["16000.list: the manifest describes a different backup than its file name says"]
    );
}

#[tokio::test]
async fn whole_files_that_are_not_the_log_of_their_list_are_damage() {
    type Alter = fn(&mut List);
    let cases: [(Alter, &str); 4] = [
        (|list| list.logs[1].begins.term += 1, "orders/0: 1/2-4.seg"),
        (|list| list.logs[1].files.retain(|file| file.0 != 5), "orders/0: 1/7-7.seg"),
        (|list| list.logs[1].ends.chain = "00".repeat(32), "orders/0: 1/7-7.seg"),
        (|list| list.logs[3].ends.term += 1, ":keys: 3/4-3.seg"),
    ];
    for (number, (alter, file)) in cases.into_iter().enumerate() {
        let story = Story::of(&[(55, (1, 7))]).await;
        story.alter_list(alter).await;
        assert_eq!(
            story.damage().await,
            [[format!("{file}: the file is intact, but belongs to a different log than the backup manifest says")]]
        );
        let restored = async {
            let log = &story.restore("", None).await?.logs[&GroupId(1)];
            copier(&story.disk).of_stored((log.group, Vec::new()), log).await.map(drop)
        };
        // Where a log begins, a restore takes from its first file.
        assert_eq!(matches!(restored.await, Err(RecoveryError::Damaged { .. })), number > 0, "{file}");
    }
}

#[tokio::test]
async fn a_folder_without_backups_is_not_found_and_one_inside_a_backup_names_the_right_one() {
    let story = Story::of(&[(35, (1, 5))]).await;
    let no_id = folder().join(format!("{CLUSTER}/{}", "x".repeat(32)));
    story.disk.create_dir_all(&no_id).await.unwrap();
    replace_file(&story.disk, &no_id.join("1.list"), "".into()).await.unwrap();
    let hint = "contains no backup; specify the directory that was passed to `balsa backup`:";
    for inside in [format!("/backups/{CLUSTER}"), format!("/backups/{CLUSTER}/1")] {
        let refused =
            remnant_of(&copier(&story.disk), Path::new(&inside), &Choice::default()).await.map(drop).unwrap_err();
        assert!(
            matches!(&refused, RecoveryError::NotFound(text) if *text == format!("{inside} {hint} /backups")),
            "{refused}"
        );
    }
    assert_eq!(holds_none(Path::new(CLUSTER)), format!("{CLUSTER} {hint} ."));
    assert_eq!(holds_none(Path::new("/other")), "/other contains no backup");
}

#[tokio::test]
async fn files_that_no_list_names_go_with_their_folder_and_what_is_no_backups_stays() {
    let story = Story::of(&[(35, (1, 5))]).await;
    let (dir, notes) = (folder().join(CLUSTER), folder().join(CLUSTER).join("notes"));
    story.disk.create_dir_all(&notes).await.unwrap();
    replace_file(&story.disk, &notes.join("why"), "".into()).await.unwrap();
    let before = story.disk.list(&dir).await.unwrap();
    Log::of_records(GroupId(9), 3).write(&story.disk, (Layout::Backup, dir.join("9")), (1, 5)).await;
    assert_eq!(thin_out(&story.disk, folder(), OTHER, TimestampMs(99_000)).await.unwrap(), Thinned::default());
    assert_eq!(story.thin_out(0).await.unwrap(), (0, 2));
    assert_eq!((story.disk.list(&dir).await.unwrap(), story.damage().await.concat()), (before, vec![]));
}

#[tokio::test]
async fn a_power_failure_while_backups_are_thinned_out_leaves_no_list_without_its_files() {
    let story = Story::of(&[(35, (1, 5)), (65, (6, 8))]).await;
    story.disk.record_forks();
    story.thin_out(99_000).await.unwrap();
    for fork in story.disk.take_forks() {
        let is_list = |path: &Path| path.extension().is_some_and(|extension| extension == "list");
        let disk = fork.crash_with(&mut |change| match change {
            Unsynced::Name(path) if is_list(path) => Survival::Lost,
            _ => Survival::Kept,
        });
        let checked = check(&copier(&disk), folder()).await.unwrap();
        assert_eq!(Vec::from_iter(checked.into_iter().flat_map(|one| one.damage)), [""; 0]);
    }
}

#[tokio::test]
async fn a_restore_fails_for_a_damaged_list_of_its_floor_and_for_no_other() {
    for (damaged, fails) in [(0, false), (1, true), (2, false), (3, false)] {
        let story = Story::of(&[(15, (1, 3)), (35, (1, 5)), (55, (1, 7)), (65, (1, 8))]).await;
        let list = story.backups().await.remove(damaged).path;
        assert!(story.disk.flip(&list, 30, 1));
        let restored = story.restore("", Some(40_000)).await;
        assert_eq!(matches!(&restored, Err(RecoveryError::Damaged { path, .. }) if *path == list), fails);
        assert_eq!(restored.is_ok(), !fails);
    }
}

#[tokio::test]
async fn what_the_disk_refuses_to_read_is_no_damage_and_no_missing_backup() {
    for path in ["/backups", CLUSTER, ".list", ".seg"] {
        let story = Story::of(&[(35, (1, 5))]).await;
        let effect = FaultEffect::Fail(std::io::ErrorKind::PermissionDenied);
        story.disk.inject(Fault { kind: OperationKind::Read, path_contains: path.into(), skip: 0, effect });
        let refused = story.restore("", None).await.map(drop);
        assert!(matches!(refused, Err(RecoveryError::Disk { action: "read", .. })), "{path}: {refused:?}");
    }
}

#[tokio::test]
async fn a_partition_that_the_later_backup_lacks_comes_from_the_earlier_one_with_its_last_term() {
    let story = Story::of(&[(35, (1, 5)), (65, (1, 8))]).await;
    let mut later = story.backups().await[1].list(&story.disk).await.unwrap();
    later.logs.drain(1..3);
    later.write(&story.disk, &folder().join(CLUSTER)).await.unwrap();
    let surviving_data = story.restore("", Some(60_000)).await.unwrap();
    assert!(
        surviving_data.head.contains(", but orders/0, orders/1 only as far as intact backups have them;"),
        "{}",
        surviving_data.head
    );
    assert_eq!((story.records(&surviving_data).await, surviving_data.logs[&GroupId(1)].term.0), (3, 2));
}

#[tokio::test]
async fn a_check_reads_each_record_once_and_names_rot_and_a_list_without_files() {
    let story = Story::of(&[(45, (1, 6)), (65, (1, 8))]).await;
    let reader = copier(&story.disk);
    check(&reader, folder()).await.unwrap();
    assert_eq!(reader.bytes() / 10_000, 6 + 1);

    assert!(story.disk.flip(&file(7, 8), 15_000, 1));
    story.alter_list(|list| list.logs[3].files.clear()).await;
    let damage = story.damage().await;
    assert_eq!(damage[0], ["0000000045000.list: it lists no file for group 3"]);
    assert!(damage[1].len() == 1 && damage[1][0].starts_with("orders/0: 1/7-8.seg: damaged at position"), "{damage:?}");
}

#[tokio::test]
async fn a_catalog_that_is_missing_is_named_once() {
    let story = Story::of(&[(35, (1, 5))]).await;
    assert!(story.disk.lose_file(&folder().join(format!("{CLUSTER}/0/000000000007-000000000006.seg"))));
    assert_eq!(story.damage().await, [["the catalog: 0/7-6.seg: the file is missing"]]);
}

#[tokio::test]
async fn a_later_backup_extends_the_floor_only_as_far_as_it_is_intact() {
    for (lost, records) in [(None, 5), (Some((7, 7)), 4), (Some((5, 6)), 3)] {
        let story = Story::of(&[(35, (1, 5)), (55, (1, 7))]).await;
        assert!(lost.is_none_or(|(first, last)| story.disk.lose_file(&file(first, last))));
        let surviving_data = story.restore("", Some(54_999)).await.unwrap();
        assert_eq!(
            (story.records(&surviving_data).await, surviving_data.head.contains("but orders/0")),
            (records, lost.is_some())
        );
    }
}

#[tokio::test]
async fn with_force_a_log_ends_at_its_damage_or_where_an_earlier_backup_does() {
    for (lost, records) in [((7, 7), 4), ((5, 6), 3)] {
        let story = Story::of(&[(35, (1, 5)), (55, (1, 7))]).await;
        assert!(story.disk.lose_file(&file(lost.0, lost.1)));
        let surviving_data = story.choose(Choice { force: true, ..Choice::default() }).await.unwrap();
        assert_eq!(
            (story.records(&surviving_data).await, Vec::from_iter(surviving_data.damage.keys())),
            (records, vec![&GroupId(1)])
        );
    }
}

#[tokio::test]
async fn a_backup_is_named_by_its_milliseconds_its_list_or_its_time() {
    let story = Story::of(&[(35, (1, 5)), (55, (1, 7))]).await;
    let named = |name: &str, at: Option<u64>| Choice {
        backup: Some(name.into()),
        at: at.map(TimestampMs),
        ..Choice::default()
    };
    for name in ["35000", " 35000\n", "/somewhere/0000000035000.list", "1970-01-01 00:00:35", "1970-01-01 00:00:35 UTC"]
    {
        assert_eq!(story.choose(named(name, None)).await.unwrap().time.0, 35_000, "{name}");
    }
    assert!(matches!(story.choose(named("36000", None)).await, Err(RecoveryError::NotFound(_))));
    assert!(matches!(story.choose(named("55000", Some(40_000))).await, Err(RecoveryError::Refused(_))));
}
