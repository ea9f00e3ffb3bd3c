//! What the files of a copy are like, what a log is handed over with, and which failures are damage.

use super::*;
use crate::node::tests::stored::{copier, segment, Log, Logs, KEYS};
use crate::server::stub::replica;
use crate::storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use std::io::ErrorKind;

const GROUP: GroupId = GroupId(1);

fn handover(now: u64) -> Handover {
    let (voters, learners) = (vec![replica(3, 1), replica(2, 1)], Vec::new());
    Handover { term: Term(70), now: TimestampMs(now), leap: 1, rested_since: None, voters, learners }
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
        (1, [(3, 4), (7, 8)], "it does not go on behind entry 4: it is another log's, or a file is missing"),
        (2, [(3, 4), (5, 6)], "it is of group 1, not of group 2"),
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
async fn a_state_goes_on_behind_its_old_log_under_the_new_voters_and_its_time_does_not_go_back() {
    let (disk, keys) = (SimDisk::new(), Logs::default().keys);
    let (old, machine) = (keys.base(3), Machine::restore(&keys.base(3).state).unwrap());
    for (now, time) in [(1_000, 2_000), (5_000, 5_000)] {
        let base = copier(&disk).of_state((KEYS, Vec::new()), (old, &machine), &handover(now)).await.unwrap();
        let conf_state = ConfState::from((vec![replica(2, 1).0, replica(3, 1).0], Vec::new()));
        let (index, term, timestamp) = (LogIndex(4), Term(70), TimestampMs(time));
        assert_eq!(base, Base { index, term, timestamp, conf_state, ..old.clone() });
    }
}
