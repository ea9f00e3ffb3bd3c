//! Backups that a release wrote are verified and restored by today's program.

use super::{alone, done, found_and_start};
use crate::support::{archive, expect, json_lines, Cluster};

/// Its `backups` are two backups by 0.3.0, of the cluster that `tests/in_process/released_data` opens.
const ARCHIVE: &[u8] = include_bytes!("../../released_data/format-3.tar.zst");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backups_of_release_0_3_0_are_restored() {
    let mut new = Cluster::laid_out("released-backups", 3);
    archive::unpack(ARCHIVE, &new.scratch.0).expect("the archive");
    let backups = new.scratch.0.join("backups").display().to_string();
    expect(&alone(&format!("backup verify {backups}")), 0, &[]);
    assert_eq!(json_lines(&alone(&format!("backup list {backups} -o json"))).len(), 2);

    found_and_start(&format!("restore {backups}"), &mut new).await;
    assert_eq!(done(&new, "read bulk").lines().count(), 60_000);
    assert_eq!(done(&new, "read small --last 1"), "between two backups\n");
    assert_eq!(done(&new, "read packed").lines().count(), 1_500);
    assert!(done(&new, "rights").contains("Role:readers may read group 'billing'"), "{}", done(&new, "rights"));
    assert!(done(&new, "consumers list").contains("billing"));
    new.nobody_panicked();
}
