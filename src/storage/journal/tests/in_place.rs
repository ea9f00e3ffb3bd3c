//! How the journal's task orders writes in place and group commits.

use super::*;
use crate::disk::sim::{Fault, FaultEffect};
use crate::disk::{replace_file, Disk};
use crate::journal::{InPlace, Place};
use std::io::ErrorKind;
use std::path::Path;

const SEGMENT: &str = "/groups/2.seg";

/// A task whose groups 1 and 2 are empty, and a segment whose next sync is struck.
fn started(effect: FaultEffect) -> JournalEnds {
    let (disk, journal) = with_groups(2);
    now(disk.create_dir_all(Path::new("/groups"))).unwrap();
    now(replace_file(&disk, Path::new(SEGMENT), Bytes::new())).unwrap();
    disk.inject(Fault { kind: OperationKind::Sync, path_contains: ".seg".into(), skip: 0, effect });
    spawn(journal, 1, 1 << 20, Arc::default(), silent_logger()).remove(0)
}

fn large(index: u64) -> GroupWrite {
    let ranges = std::iter::once(100..900).collect();
    let places = vec![Arc::new(Place { index, position: 0, ranges, synced: Default::default() })];
    let in_place = Some(InPlace { path: Path::new(SEGMENT).into(), allocate_to: 0, places });
    GroupWrite { in_place, ..append(1, index, vec![7; 1_000]) }
}

#[tokio::test]
async fn a_segment_that_hangs_holds_up_its_own_raft_group_and_no_other() {
    let (handle, mut reports) = started(FaultEffect::Hang);
    handle.submit(1, vec![large(2)]);
    for number in 2..5 {
        handle.submit(number, vec![append(1, number + 1, "after it"), append(2, number, "beside it")]);
        let report = reports.recv().await;
        assert!(
            matches!(&report, Some(JournalReport::SyncedAhead { groups }) if *groups == [(GroupId(2), number)]),
            "{report:?}"
        );
    }
}

#[tokio::test]
async fn a_failed_sync_of_a_segment_stops_the_journal_even_for_lack_of_room() {
    for kind in [ErrorKind::Other, ErrorKind::StorageFull] {
        let (handle, mut reports) = started(FaultEffect::Fail(kind));
        handle.submit(1, vec![large(2)]);
        assert!(matches!(reports.recv().await, Some(JournalReport::Failed(_))));
    }
}

#[test]
fn where_syncs_are_slow_an_entry_goes_in_place_only_if_it_is_worth_one() {
    for (sync_ms, goes_in_place) in [(1, true), (100, false)] {
        let mut queue = crate::journal::queue::Queue::new(1, 8_000);
        queue.measured(0, std::time::Duration::from_millis(sync_ms));
        queue.push(0, 1, vec![large(2)]);
        assert_eq!(queue.take_held().is_some(), goes_in_place);
        assert_eq!(queue.take().bytes >= 1_000, !goes_in_place);
    }
}

#[test]
fn a_segment_that_cannot_be_read_costs_only_its_own_raft_group_and_only_meanwhile() {
    let (disk, mut journal) = with_groups(2);
    now(disk.create_dir_all(Path::new("/groups"))).unwrap();
    now(replace_file(&disk, Path::new(SEGMENT), Bytes::new())).unwrap();
    commit(&mut journal, vec![large(2), append(2, 2, "beside it")]);
    let (dir, disk) = (journal.dir.clone(), disk.restart());
    let open = || now(Journal::open(Arc::new(disk.clone()), dir.clone(), JournalOptions::default())).unwrap().1;
    let entries = |recovered: &Recovered| [1, 2].map(|group| recovered.groups[&GroupId(group)].entries.len());
    let effect = FaultEffect::Fail(ErrorKind::Other);
    disk.inject(Fault { kind: OperationKind::Read, path_contains: ".seg".into(), skip: 0, effect });
    let struck = open();
    assert_eq!((Vec::from_iter(struck.damaged.keys()), entries(&struck)), (vec![&GroupId(1)], [0, 1]));
    let healed = open();
    assert_eq!((healed.damaged.len(), entries(&healed)), (0, [1, 1]));
}

#[test]
fn entries_in_place_count_in_full_towards_the_cap_but_are_not_restated() {
    let (disk, mut journal) = with_groups(1);
    now(disk.create_dir_all(Path::new("/groups"))).unwrap();
    now(replace_file(&disk, Path::new(SEGMENT), Bytes::new())).unwrap();
    let before = journal.groups.restated_bytes();
    commit(&mut journal, vec![large(2)]);
    assert!(journal.pressure().bytes > 1_000);
    assert_eq!(journal.groups.restated_bytes() - before, journal.pressure().bytes - 800);
    commit(&mut journal, vec![GroupWrite { inlines: true, ..append(1, 2, vec![7; 1_000]) }]);
    assert_eq!(journal.groups.restated_bytes() - before, journal.pressure().bytes);
}
