//! Which files that replicas left are kept, who goes on with them, and when they go.

use super::*;
use crate::log_copy::copy::Layout;
use crate::stub::stored::{segment, Log};
use balsa_common::ids::LogIndex;
use balsa_common::level::Level;
use balsa_common::telemetry::silent_logger;
use balsa_group::quarantine::{DivergenceKind, DivergenceMarker};
use balsa_server::stub::{replica, StubNode};
use balsa_state::catalog::CatalogCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};

const GROUP: GroupId = GroupId(1);

/// With the segments of these groups, each through entry 8.
async fn disk_with(groups: &[u64]) -> SimDisk {
    let disk = SimDisk::new();
    for group in groups {
        let to = (Layout::Replicas, format!("/groups/{group}").into());
        Log::of_records(GroupId(*group), 6).write(&disk, to, (1, 8)).await;
    }
    disk
}

async fn start(disk: &SimDisk, recovered: &Recovered) -> Leftovers {
    let options = SegmentsOptions::of(GroupId::CATALOG);
    Leftovers::of(Arc::new(disk.clone()), "/groups".into(), options, recovered, &silent_logger()).await
}

async fn dirs(disk: &SimDisk) -> Vec<String> {
    let paths = disk.list("/groups".as_ref()).await.unwrap();
    paths.iter().map(|path| path.file_name().unwrap().to_string_lossy().into_owned()).collect()
}

/// Through which entry the replica of that generation has the log.
async fn adopted(left: &mut Leftovers, generation: u32) -> Option<u64> {
    left.adopt(GROUP, replica(1, generation), &silent_logger()).await.map(|(base, _)| base.index.0)
}

#[tokio::test]
async fn a_start_keeps_what_no_replica_has_but_for_the_catalog() {
    let disk = disk_with(&[0, 1, 2]).await;
    let recovered = Recovered { groups: [(GroupId(2), Default::default())].into(), ..Recovered::default() };
    let left = start(&disk, &recovered).await;
    let files = disk.files().into_iter().filter(|file| file.starts_with("/groups/1"));
    assert_eq!(left.bytes(), files.map(|file| disk.content(&file).unwrap().len() as u64).sum::<u64>());
    assert_eq!(dirs(&disk).await, ["1", "2"]);
}

#[tokio::test]
async fn only_a_later_replica_than_the_one_that_was_removed_goes_on_with_its_files() {
    let disk = disk_with(&[1]).await;
    let mut left = start(&disk, &Recovered { removed: [(GROUP, 2)].into(), ..Recovered::default() }).await;
    assert_eq!((adopted(&mut left, 2).await, adopted(&mut left, 3).await), (None, Some(8)));
    assert_eq!((dirs(&disk).await, left.is_empty()), (vec!["1.3".to_owned()], true));

    let (new_owner, comes) = oneshot::channel();
    left.expect(GROUP, replica(1, 3), comes);
    assert!(!left.is_empty());
    let hands_on = async { new_owner.send("/groups/1.3".into()).unwrap() };
    assert_eq!(futures::join!(adopted(&mut left, 3), hands_on).0, None);
    assert_eq!(adopted(&mut left, 4).await, Some(8));
}

#[tokio::test]
async fn nobody_goes_on_with_a_log_that_lacks_its_beginning_or_whose_state_differed() {
    let disk = disk_with(&[1]).await;
    assert!(disk.lose_file(&segment(&disk, "/groups/1", 3)));
    assert_eq!(adopted(&mut start(&disk, &Recovered::default()).await, 2).await, None);
    assert_eq!(dirs(&disk).await, [""; 0]);

    let disk = disk_with(&[1]).await;
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(5), digests: String::new() };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    Quarantine::beside(&shared, "/groups".as_ref()).record((GROUP, 1), Some(&verdict)).await.unwrap();
    assert_eq!(adopted(&mut start(&disk, &Recovered::default()).await, 2).await, None);
    assert!(disk.content(&segment(&disk, "/evidence/1", 3)).is_some());
}

#[tokio::test]
async fn files_go_once_their_topic_is_deleted_their_group_is_hosted_a_day_is_over_or_the_disk_runs_low() {
    let (node, disk) = (StubNode::among(1, Level::NEWEST).await, disk_with(&[1, 2, 3, 4, 5]).await);
    for name in ["deleted", "hosted", "old", "younger", "taken"] {
        node.create_topic(name, 1);
    }
    node.change(CatalogCommand::DeleteTopic { name: "deleted".into() });
    let mut left = start(&disk, &Recovered::default()).await;
    for (group, hours) in [(3, 24), (4, 23)] {
        left.kept.get_mut(&GroupId(group)).unwrap().since -= Duration::from_secs(hours * 3_600);
    }
    left.forget(GroupId(5));
    for (free_bytes, kept) in [(200, &["4", "5"][..]), (199, &["5"])] {
        let space = DiskSpace { free_bytes, reserve_bytes: 100, reserve_reached: false };
        left.look(&node.catalog(), |group| group == GroupId(2), Some(space), &node.log).await;
        assert_eq!(dirs(&disk).await, kept);
    }
}

#[tokio::test]
async fn files_stay_while_the_disk_tells_nothing_and_go_when_its_reserve_is_reached() {
    let (node, disk) = (StubNode::among(1, Level::NEWEST).await, disk_with(&[1, 2]).await);
    let mut left = start(&disk, &Recovered::default()).await;
    let reached = DiskSpace { free_bytes: 1 << 40, reserve_bytes: 100, reserve_reached: true };
    for (space, kept, lines) in [(None, 2, 0), (Some(reached), 0, 1), (Some(reached), 0, 0)] {
        left.look(&node.catalog(), |_| false, space, &node.log).await;
        assert_eq!((dirs(&disk).await.len(), node.logged("disk space is low").len()), (kept, lines));
        assert_eq!(left.bytes(), disk.bytes_used());
    }
}

#[tokio::test]
async fn a_replica_waits_for_what_its_own_group_leaves_and_a_look_takes_in_what_has_come() {
    let (node, disk) = (StubNode::among(1, Level::NEWEST).await, disk_with(&[1, 2]).await);
    let groups = [1, 2].map(|group| (GroupId(group), Default::default())).into();
    let mut left = start(&disk, &Recovered { groups, ..Recovered::default() }).await;
    let [removed, other, own] = [3, 2, 1].map(|group| {
        let (new_owner, comes) = oneshot::channel();
        left.expect(GroupId(group), replica(1, 1), comes);
        new_owner
    });
    let hands_on = async { own.send("/groups/1".into()).unwrap() };
    assert_eq!(futures::join!(adopted(&mut left, 2), hands_on).0, Some(8));

    drop(removed);
    other.send("/groups/2".into()).unwrap();
    left.look(&node.catalog(), |group| group == GroupId(2), None, &node.log).await;
    assert_eq!((dirs(&disk).await, left.is_empty()), (vec!["1.2".to_owned()], true));
}

#[tokio::test]
async fn what_several_replicas_of_a_group_have_left_counts_and_serves_together() {
    let disk = disk_with(&[1]).await;
    disk.create_dir_all("/groups/1.2".as_ref()).await.unwrap();
    for file in [7, 9].map(|first| segment(&disk, "/groups/1", first)) {
        disk.rename(&file, &PathBuf::from("/groups/1.2").join(file.file_name().unwrap())).await.unwrap();
    }
    let mut left = start(&disk, &Recovered::default()).await;
    assert_eq!(left.bytes(), disk.bytes_used());
    assert_eq!((adopted(&mut left, 3).await, dirs(&disk).await), (Some(8), vec!["1.3".to_owned()]));
}

#[tokio::test]
async fn files_that_can_not_be_removed_are_warned_of_and_hold_up_no_others() {
    let (node, disk) = (StubNode::among(1, Level::NEWEST).await, disk_with(&[1, 2]).await);
    let mut left = start(&disk, &Recovered::default()).await;
    let effect = FaultEffect::Fail(std::io::ErrorKind::PermissionDenied);
    disk.inject(Fault { kind: OperationKind::Remove, path_contains: "/groups/1".into(), skip: 0, effect });
    left.look(&node.catalog(), |_| true, None, &node.log).await;
    assert_eq!((dirs(&disk).await, node.logged("").len()), (vec!["1".to_owned()], 1));
}

#[tokio::test]
async fn nobody_goes_on_with_a_log_that_begins_behind_records_which_were_never_trimmed() {
    let disk = disk_with(&[1]).await;
    let first = segment(&disk, "/groups/1", 3);
    assert!(disk.lose_file(&first) && disk.lose_file(&first.with_extension("idx")));
    assert_eq!(adopted(&mut start(&disk, &Recovered::default()).await, 2).await, None);
    assert_eq!(dirs(&disk).await, [""; 0]);
}
