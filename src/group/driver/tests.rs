//! Real drivers over simulated disks and links in memory, as the rest of a node sees them.

mod commands;
mod failures;
mod hosting;
mod links;
mod loops;
mod nodes;
mod opening;
mod reads;
pub(super) mod records;
mod ticks;
mod turns;

use super::startup::remove_leftovers;
use super::*;
use balsa_common::telemetry::silent_logger;
use balsa_storage::disk::sim::SimDisk;
use std::path::Path;

#[tokio::test]
async fn a_start_removes_the_other_directories_of_groups_that_it_hosts_and_of_no_others() {
    let (disk, groups_dir) = (SimDisk::new(), Path::new("/groups"));
    for name in ["1", "1.2", "2", "3", "notes"] {
        disk.create_dir_all(&groups_dir.join(name)).await.unwrap();
    }
    let (known, with_files) = ([GroupId(1), GroupId(2)].into(), [(GroupId(1), 2)].into());
    remove_leftovers(&disk, groups_dir, &known, &with_files, &silent_logger()).await;
    assert_eq!(disk.list(groups_dir).await.unwrap(), ["1.2", "3", "notes"].map(|name| groups_dir.join(name)));
}

#[test]
fn the_shares_are_enough_and_seldom_change() {
    assert_eq!([0, 1, 8, 9, 17, 1_000, 1_025].map(shares), [1, 1, 8, 9, 18, 1_024, 1_152]);
    assert!((1..20_000).all(|groups| shares(groups) >= groups && shares(groups) <= groups + groups / 4));
    let changes = (1..20_000).filter(|groups| shares(*groups) != shares(groups + 1)).count();
    assert!(changes < 100, "{changes} changes");
}
