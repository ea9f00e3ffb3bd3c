//! What the files of a copy are like, what a log is handed over with, and which failures are damage.

use super::*;
use crate::stub::stored::{copier, segment, Log, Logs, KEYS};
use balsa_server::stub::replica;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival};
use std::io::ErrorKind;

const GROUP: GroupId = GroupId(1);

fn handover() -> Handover {
    let (voters, learners) = (vec![replica(3, 1), replica(2, 1)], Vec::new());
    Handover { term: Term(70), leap: 1, voters, learners }
}

#[tokio::test]
async fn the_last_file_of_a_log_is_small() {
    let log = Log::of_records(GROUP, 1);
    for (newest_bytes_max, expected) in [(20_000, &[(2, 3)][..]), (10_000, &[(2, 3), (4, 3)])] {
        let copier = Copier::new(Arc::new(SimDisk::new()), CopySizes { newest_bytes_max, ..CopySizes::default() });
        let to = (GROUP, Layout::Backup, vec!["/1".into()]);
        let mut copy = copier.begin(to, log.base(1), Path::new("")).await.unwrap();
        copy.commit(log.entries(1, 3)).await.unwrap();
        assert_eq!(Vec::from_iter(copy.finish().await.unwrap().iter().map(|file| (file.0 .0, file.1 .0))), expected);
    }
}

#[test]
fn places_are_the_same_only_in_index_term_tail_and_chain() {
    let base = Base::default;
    assert!(is_same_place(&base(), &Base { state: "a".into(), ..base() }));
    for other in [
        Base { index: LogIndex(1), ..base() },
        Base { term: Term(1), ..base() },
        Base { tail: Offset(1), ..base() },
        Base { chain: Digest([1; 32]), ..base() },
    ] {
        assert!(!is_same_place(&base(), &other), "{other:?}");
    }
}

#[tokio::test]
async fn a_file_that_is_missing_or_of_another_group_is_damage() {
    let (disk, log) = (SimDisk::new(), Log::of_records(GROUP, 6));
    log.write(&disk, (Layout::Replicas, "/1".into()), (1, 8)).await;
    for (group, files, expected) in [
        (1, [(3, 4), (7, 8)], "it does not continue after entry 4: it belongs to another log, or a file is missing"),
        (2, [(3, 4), (5, 6)], "it belongs to group 1, not to group 2"),
    ] {
        let files = files.map(|(first, last)| (segment(&disk, "/1", first), LogIndex(last))).into();
        let stored = StoredLog { group: GroupId(group), files, ..StoredLog::default() };
        let refused = copier(&disk).of_stored((GROUP, Vec::new()), &stored).await.map(drop).unwrap_err();
        assert!(matches!(&refused, RecoveryError::Damaged { what, .. } if what == expected), "{refused}");
    }
}

#[tokio::test]
async fn a_disk_that_fails_or_is_full_is_no_damage() {
    for (kind, error) in [
        (OperationKind::Write, ErrorKind::StorageFull),
        (OperationKind::Write, ErrorKind::Other),
        (OperationKind::Sync, ErrorKind::Other),
    ] {
        let (disk, log) = (SimDisk::new(), Log::of_records(GROUP, 1));
        disk.inject(Fault { kind, path_contains: "/1/".into(), skip: 0, effect: FaultEffect::Fail(error) });
        let copied = async {
            let mut copy =
                copier(&disk).begin((GROUP, Layout::Backup, vec!["/1".into()]), log.base(1), Path::new("")).await?;
            copy.commit(log.entries(1, 3)).await?;
            copy.finish().await
        };
        let failed = copied.await.unwrap_err();
        assert!(matches!(failed, RecoveryError::Disk { action: "written", .. }), "{kind:?}: {failed}");
    }
}

#[tokio::test]
async fn a_state_goes_on_behind_its_old_log_under_the_new_voters_and_its_time_stays() {
    let (disk, keys) = (SimDisk::new(), Logs::default().keys);
    let (old, machine) = (keys.base(3), Machine::restore(&keys.base(3).state).unwrap());
    let base = copier(&disk).of_state((KEYS, Vec::new()), (old, &machine), &handover()).await.unwrap();
    let conf_state = ConfState::from((vec![replica(2, 1).0, replica(3, 1).0], Vec::new()));
    assert_eq!(base, Base { index: LogIndex(4), term: Term(70), conf_state, ..old.clone() });
}

/// The names of all files without their leading zeros.
fn names(disk: &SimDisk) -> Vec<String> {
    let name = |file: &PathBuf| file.file_name().unwrap().to_string_lossy().trim_start_matches('0').to_owned();
    disk.files().iter().map(name).collect()
}

#[tokio::test]
async fn a_replicas_copy_of_a_backup_lacks_the_first_entry_and_has_an_index_for_each_file_but_the_last() {
    let (disk, direct, log) = (SimDisk::new(), SimDisk::new(), Log::of_records(GROUP, 3));
    let files = log.write(&disk, (Layout::Backup, "/backup".into()), (1, 5)).await;
    let files = Vec::from_iter(files.into_iter().map(|file| (backup_file(Path::new("/backup"), file), file.1)));
    assert!(!SegmentSource::open(&disk, &files[0].0, GROUP).await.unwrap().starts_log);
    let (stored, from_backup) =
        (StoredLog { group: GROUP, files, chain: log.base(5).chain, ..StoredLog::default() }, copier(&disk));
    from_backup.of_stored((GROUP, vec!["/1".into()]), &stored).await.unwrap().finish().await.unwrap();
    disk.remove_dir_all(Path::new("/backup")).await.unwrap();

    let stored =
        StoredLog { base: Some(log.base(1).clone()), rest: log.entries(1, 5).to_vec(), ..StoredLog::default() };
    let from_journal = copier(&direct);
    from_journal.of_stored((GROUP, vec!["/1".into()]), &stored).await.unwrap().finish().await.unwrap();
    let contents = |disk: &SimDisk| Vec::from_iter(disk.files().iter().map(|file| disk.content(file)));
    assert_eq!(names(&disk), ["3.idx", "3.seg", "5.seg"]);
    assert!(contents(&disk) == contents(&direct) && from_backup.bytes() == from_journal.bytes());
}

#[tokio::test]
async fn the_entries_of_a_handover_are_in_the_files_also_behind_one_that_is_full_and_a_large_last_one_is_sealed() {
    for (segment_bytes, newest_bytes_max, second) in [(15_000, 1 << 20, Some(5)), (1 << 20, 15_000, None)] {
        let (disk, log) = (SimDisk::new(), Log::of_records(GROUP, 2));
        let copier =
            Copier::new(Arc::new(disk.clone()), CopySizes { segment_bytes, newest_bytes_max, ..CopySizes::default() });
        let mut copy =
            copier.begin((GROUP, Layout::Replicas, vec!["/1".into()]), log.base(1), Path::new("")).await.unwrap();
        copy.commit(log.entries(1, 4)).await.unwrap();
        let handover = Handover { voters: vec![replica(1001, 1)], ..handover() };
        let base = copy.hand_over(&handover).await.unwrap().base;
        let second = second.unwrap_or(base.index.0 + 1);
        assert_eq!(names(&disk), ["3.idx".to_owned(), "3.seg".to_owned(), format!("{second}.seg")]);
        let files = vec![(segment(&disk, "/1", 3), LogIndex(second - 1)), (segment(&disk, "/1", second), base.index)];
        let stored = StoredLog { group: GROUP, files, chain: base.chain, ..StoredLog::default() };
        assert!(is_same_place(copier.of_stored((GROUP, Vec::new()), &stored).await.unwrap().at(), &base));
    }
}

#[tokio::test]
async fn a_replica_gets_no_copy_that_ends_before_the_logs_first_entry() {
    let (disk, log) = (SimDisk::new(), Log::of_records(GROUP, 1));
    let copy = copier(&disk).begin((GROUP, Layout::Replicas, vec!["/1".into()]), log.base(1), Path::new("")).await;
    let refused = copy.unwrap().finish().await.unwrap_err();
    assert!(matches!(&refused, RecoveryError::Refused(text) if text == "the start of the log of group 1 is missing"));
}

#[tokio::test]
async fn a_copy_outlasts_a_loss_of_power_in_a_folder_that_an_earlier_attempt_did_not_sync() {
    let (disk, effect) = (SimDisk::new(), FaultEffect::Fail(ErrorKind::Other));
    disk.inject(Fault { kind: OperationKind::SyncDir, path_contains: "/".into(), skip: 0, effect });
    assert!(disk.create_dir_all(Path::new("/cluster")).await.is_err());
    Log::of_records(GROUP, 1).write(&disk, (Layout::Backup, "/cluster/1".into()), (1, 3)).await;
    assert_eq!(disk.crash_with(&mut |_| Survival::Lost).list(Path::new("/")).await.unwrap(), [Path::new("/cluster")]);
}

#[tokio::test]
async fn a_handover_forgets_only_the_pieces_that_the_copy_lacks() {
    let log = Log::compacted(13);
    for (after, through, missing, kept) in
        [(7, 10, 0..0, &[8, 9][..]), (8, 10, 1..2, &[9]), (9, 12, 3..4, &[12]), (6, 8, 2..4, &[8])]
    {
        let (to, begins) = ((GROUP, Layout::Replicas, Vec::new()), log.base(after));
        let mut copy = copier(&SimDisk::new()).begin(to, begins, Path::new("")).await.unwrap();
        copy.commit(log.entries(after, through)).await.unwrap();
        let handed = copy.hand_over(&Handover { voters: vec![replica(1, 2)], ..handover() }).await.unwrap();
        assert_eq!(Vec::from_iter(handed.lacking.start.0..handed.lacking.end.0), Vec::from_iter(missing));

        let machine = Machine::restore(&handed.base.state).unwrap();
        assert!(machine.needed().is_after(begins.index, begins.tail), "the log after entry {after} is complete");
        let compaction = machine.view().partition().unwrap().compaction.clone().unwrap();
        assert_eq!(Vec::from_iter(compaction.pieces().iter().map(|piece| piece.index.0)), kept);
    }
}
