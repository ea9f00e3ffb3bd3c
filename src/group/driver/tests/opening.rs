//! What a start finds beside the journal, and what it says of it.

use super::loops::Loops;
use super::nodes::{founding_base, Node, EVEN, GROUP, ON_DISK};
use balsa_common::ids::Offset;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use balsa_storage::disk::{replace_file, Disk};
use balsa_storage::journal::base::Base;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The disk of a node that has all of `GROUP` in its segments, and the paths of these. `EVEN` has no files.
async fn stopped() -> (SimDisk, Vec<PathBuf>) {
    let (mut loops, [node]) = Loops::led(ON_DISK).await;
    loops.host(1, EVEN, founding_base(&[node.id]));
    loops.run(node.fill(40)).await;
    loops.move_base(&node).await;
    assert_eq!(*node.opened.lock(), [(GROUP, true, false), (EVEN, true, false)]);
    (node.disk.restart(), node.files(".seg"))
}

fn fail(disk: &SimDisk, kind: OperationKind, part: &str) {
    let effect = FaultEffect::Fail(ErrorKind::PermissionDenied);
    disk.inject(Fault { kind, path_contains: part.into(), skip: 0, effect });
}

#[tokio::test]
async fn a_start_tells_what_it_did_to_segments_and_warns_of_damage_alone() {
    let (disk, files) = stopped().await;
    let told = async |disk: SimDisk| Node::start(1, disk, ON_DISK).await.unwrap().lines.with("segments opened");
    let line = |what: String| [format!("INFO segments opened: {what}, group: 7")];
    assert_eq!(told(disk.fork()).await, [""; 0]);

    let (changed, index) = (disk.fork(), files[0].with_extension("idx"));
    assert!(changed.lose_file(&index));
    assert_eq!(told(changed).await, line(format!("rebuilt missing or damaged files: {}", index.display())));

    let (changed, later) = (disk.fork(), files[0].with_file_name("00000000000000009999.seg"));
    replace_file(&changed, &later, "torn".into()).await.unwrap();
    assert_eq!(
        told(changed).await,
        line(format!("removed files left over from a crash or a snapshot: {}", later.display()))
    );

    let (changed, last) = (disk.fork(), files.last().unwrap());
    let content = disk.content(last).unwrap();
    replace_file(&changed, last, [&content[..], b"torn"].concat().into()).await.unwrap();
    let cut = format!("INFO segments opened: {} was truncated at position", last.display());
    assert!(matches!(&told(changed).await[..], [line] if line.starts_with(&cut)));

    assert!(disk.lose_file(&files[1]));
    let node = Node::start(1, disk, ON_DISK).await.unwrap();
    let [warning] = &node.lines.with("segments opened")[..] else { panic!("it is told once") };
    assert!(warning.starts_with("WARN") && warning.contains("to be fetched from other nodes"), "{warning}");
    assert_eq!(*node.opened.lock(), [(EVEN, false, false), (GROUP, false, true)]);
}

#[tokio::test]
async fn a_start_removes_files_that_no_base_needs_and_tells_of_those_that_stay() {
    let (disk, files) = stopped().await;
    let groups = Path::new("/data/groups");
    for name in ["7.2", "7.3", "8.2", "9"] {
        disk.create_dir_all(&groups.join(name)).await.unwrap();
    }
    fail(&disk, OperationKind::Remove, "7.2");
    let node = Node::start(1, disk, ON_DISK).await.unwrap();
    assert_eq!(node.disk.list(groups).await.unwrap(), ["7", "7.2", "9"].map(|name| groups.join(name)));
    assert_eq!((node.files(".seg"), node.lines.with("WARN cannot delete unused files").len()), (files, 1));
}

#[tokio::test]
async fn a_start_removes_the_files_of_a_group_that_has_only_its_founding_base() {
    let (disk, dir) = (stopped().await.0, Path::new("/data/groups/8"));
    disk.create_dir_all(dir).await.unwrap();
    replace_file(&disk, &dir.join("00000000000000000002.seg"), "torn".into()).await.unwrap();
    assert!(Node::start(1, disk, ON_DISK).await.unwrap().disk.list(dir).await.is_err());
}

#[tokio::test]
async fn a_start_without_a_groups_segments_leaves_its_replica_out_as_damaged() {
    let (disk, _) = stopped().await;
    disk.remove_dir_all(Path::new("/data/groups/7")).await.unwrap();
    let node = Node::start(1, disk, ON_DISK).await.unwrap();
    assert!(node.damaged.contains_key(&GROUP) && !node.driver.hosted().contains(&GROUP));
}

/// The catalog is founded with a revision.
#[tokio::test]
async fn a_log_that_was_founded_behind_offset_zero_lacks_nothing() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    let state = [0, 5].map(u64::to_be_bytes).concat().into();
    loops.host(1, GROUP, Base { tail: Offset(5), state, ..founding_base(&[node.id]) });
    loops.of(1, GROUP).finish_turn().await;
    loops.sources(1, GROUP).reports.recv().await;
    assert_eq!(node.restart(|_| ()).await.unwrap().view(GROUP).tail, Offset(5));
}
