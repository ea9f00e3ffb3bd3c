//! What the journal's task does between writes: it leaves marks, and asks quiet groups for bases.

use super::*;
use crate::disk::sim::Operation;
use crate::journal::task::spawn_with;
use balsa_common::metrics::Metrics;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::Instant;

/// A task that takes each entry by itself. Groups 1 to 3 hold much, the first one most; group 4 nothing.
fn started(quiet_after: Duration, metrics: Arc<Metrics>) -> (SimDisk, JournalEnds) {
    let (disk, mut journal) = with_groups(4);
    let sizes = [(1, 3_000), (2, 2_500), (3, 2_200)];
    commit(&mut journal, sizes.map(|(group, bytes)| append(group, 2, vec![0; bytes])).into());
    (disk, spawn_with(journal, 1, 0, quiet_after, metrics, silent_logger()).remove(0))
}

async fn next(reports: &mut UnboundedReceiver<JournalReport>) -> String {
    match reports.recv().await {
        Some(JournalReport::Synced { through }) => format!("synced {through}"),
        Some(JournalReport::WantBases { groups, over_cap: false }) => {
            format!("bases of {:?}", Vec::from_iter(groups.iter().map(|group| group.0)))
        }
        other => format!("{other:?}"),
    }
}

#[tokio::test]
async fn a_task_at_rest_asks_quiet_groups_by_itself_and_marks_a_later_write_as_synced() {
    let (disk, (handle, mut reports)) = started(Duration::from_millis(1), Arc::default());
    assert_eq!([next(&mut reports).await, next(&mut reports).await], ["bases of [1, 2]", "bases of [3]"]);
    let found = inspect(&disk, &PathBuf::from("/j")).await.expect("inspected");
    let end = found.read_file(&disk, &found.files[0]).await.expect("read").end;
    assert_eq!(found.marked.map(|marked| marked.position), Some(end), "what it was started with");

    let (tell, mut done) = mpsc::unbounded_channel();
    disk.set_onlooker(Some(Arc::new(move |operation: &Operation| _ = tell.send(operation.clone()))));
    handle.submit(1, vec![append(4, 2, "x")]);
    assert_eq!(next(&mut reports).await, "synced 1");
    let mut synced = Vec::new();
    while synced.len() < 2 {
        synced.extend(done.recv().await.filter(|done| done.kind == OperationKind::Sync).map(|done| done.path));
    }
    assert_eq!(synced, ["/j/journal-000001", "/j/marks"].map(PathBuf::from));
}

#[tokio::test]
async fn a_busy_task_asks_few_quiet_groups_and_only_when_it_is_time_and_counts_its_writes() {
    for (seconds, last) in [(0, "bases of [1]"), (3_600, "None")] {
        let metrics = Arc::new(Metrics::default());
        let (_, (handle, mut reports)) = started(Duration::from_secs(seconds), metrics.clone());
        handle.submit(1, vec![append(4, 2, "x")]);
        handle.submit(2, vec![append(4, 3, "y")]);
        handle.submit(3, Vec::new());
        drop(handle);
        for expected in ["synced 1", "synced 3", last] {
            assert_eq!(next(&mut reports).await, expected);
        }
        assert_eq!(metrics.journal_syncs.get().1.iter().sum::<u64>(), 2, "the third had nothing to write");
    }
}

#[tokio::test]
async fn a_group_is_quiet_only_after_a_whole_period_between_two_looks() {
    let (began, period) = (Instant::now(), Duration::from_millis(20));
    let (_, (handle, mut reports)) = started(period, Arc::default());
    for number in 1.. {
        handle.submit(number, Vec::new());
        if next(&mut reports).await.starts_with("bases") {
            break;
        }
    }
    assert!(began.elapsed() >= 2 * period);
}

#[tokio::test]
async fn a_task_that_waits_for_groups_to_fall_quiet_takes_a_write_at_once() {
    let (disk, (handle, mut reports)) = started(Duration::from_secs(3_600), Arc::default());
    let (tell, mut marked) = mpsc::unbounded_channel();
    disk.set_onlooker(Some(Arc::new(move |_: &Operation| _ = tell.send(()))));
    marked.recv().await;
    handle.submit(1, vec![append(4, 2, "x")]);
    assert_eq!(next(&mut reports).await, "synced 1");
}
