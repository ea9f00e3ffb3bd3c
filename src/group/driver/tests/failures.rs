//! Disks that are full, slow or broken, and files that keep a node from starting.

use super::nodes::{alone, found, founding_base, three, until, Node, EVEN, GROUP, ON_DISK, RESERVE_BYTES, TICK_MS};
use super::records::append;
use crate::driver::{CommandError, DriverError};
use crate::host::HostError;
use crate::quarantine::DivergenceKind;
use balsa_common::ids::{GroupId, Offset, ReplicaId};
use balsa_storage::disk::sim::{OperationKind, SimDisk};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::JournalError;
use balsa_storage::segments::{Segments, SegmentsError};
use std::time::Duration;

fn fill_disk(node: &Node) {
    node.disk.set_capacity(Some(node.disk.bytes_used() + RESERVE_BYTES - 1));
}

#[tokio::test]
async fn appends_stop_while_a_majority_of_the_disks_is_full_and_trims_go_on() {
    let [leader, second, third] = three().await;
    fill_disk(&third);
    for node in [&leader, &third] {
        until("it knows who is full", async || node.status().await.full == [third.id]).await;
    }
    let (own, free) = (third.status().await.disk, leader.status().await.free);
    assert_eq!((own.reserve_reached, own.reserve_bytes), (true, RESERVE_BYTES));
    assert!(own.free_bytes.max(free[&third.id]) < RESERVE_BYTES && free[&second.id] > RESERVE_BYTES, "{free:?}");
    assert!(!leader.status().await.disk.reserve_reached);
    leader.fill(1).await;

    fill_disk(&second);
    let propose = async || leader.driver.propose(GROUP, None, append(0)).await;
    let refused = Err(CommandError::DiskFull { group: GROUP, full: vec![second.id, third.id] });
    until("a refusal", async || propose().await == refused).await;
    leader.trim(1).await;
    second.disk.set_capacity(None);
    until("room", async || propose().await.is_ok()).await;
}

#[tokio::test]
async fn a_node_that_starts_on_a_full_disk_knows_it_at_once() {
    let node = alone(|_| ()).await;
    let disk = node.disk.restart();
    disk.set_capacity(Some(RESERVE_BYTES));
    disk.set_delay(OperationKind::Read, Duration::from_millis(TICK_MS)); // no later look comes first
    let node = Node::start(1, disk, |_| ()).await.unwrap();
    assert!(node.status().await.disk.reserve_reached);
}

#[tokio::test]
async fn a_slow_sync_retires_all_loops_and_one_that_hangs_ends_the_node() {
    let node = alone(|options| (options.sync_slow_ticks, options.sync_hung_ticks) = (30, 130)).await;
    found(&[&node], EVEN).await;
    assert!(!node.status().await.retired);
    node.disk.set_delay(OperationKind::Sync, Duration::from_secs(3_600));
    let retired = until("it retires", async || node.status().await.retired);
    let (unsynced, ()) = futures::join!(node.driver.propose(EVEN, None, append(0)), retired);
    assert!(unsynced.unwrap_err().may_have_happened());
    let ended = node.ended.await;
    assert!(matches!(ended, DriverError::Host(HostError::SyncHung { waited_ms: 260 })), "{ended}");
    assert!(!ended.is_corruption());
}

#[tokio::test]
async fn a_journal_that_fails_ends_the_node_and_nothing_is_acknowledged() {
    let node = alone(|_| ()).await;
    node.disk.freeze();
    assert!(node.driver.propose(GROUP, None, append(0)).await.is_err());
    let ended = node.ended.await;
    assert!(matches!(ended, DriverError::Journal(_)) && !ended.is_corruption(), "{ended}");
}

#[tokio::test]
async fn a_node_does_not_start_with_a_condemned_catalog_but_with_a_disputed_one() {
    let restarted = async |kind| {
        let node = alone(|_| ()).await;
        found(&[&node], GroupId::CATALOG).await;
        node.judge(GroupId::CATALOG, kind).await;
        node.restart(|_| ()).await
    };
    let refused = restarted(DivergenceKind::Condemned).await.err().unwrap();
    assert!(refused.is_corruption() && refused.to_string().contains("cluster metadata diverged"), "{refused}");
    assert!(restarted(DivergenceKind::Disputed).await.unwrap().driver.view(GroupId::CATALOG).is_some());
}

#[tokio::test]
async fn an_oldest_segment_that_is_gone_is_a_trim_only_if_one_was_agreed() {
    let node = alone(ON_DISK).await;
    node.fill(40).await;
    node.until_written(20).await;
    let second = node.segments(|segments: &Segments| segments.offset_leaving(segments.bytes() - 2_500)).await;
    assert!(second > Offset(0), "one segment has less than that");
    let (disk, oldest) = (node.disk.fork(), node.files(".seg").remove(0));
    assert!(disk.lose_file(&oldest));
    disk.lose_file(&oldest.with_extension("idx"));
    let damaged = Node::start(1, disk, ON_DISK).await.unwrap().damaged;
    assert!(damaged[&GROUP].contains("restore them"), "{damaged:?}");

    node.trim(second.0).await;
    node.fill(60).await;
    until("it goes", async || !node.files(".seg").contains(&oldest)).await;
    assert_eq!(node.restart(ON_DISK).await.unwrap().view(GROUP).start, second);
}

#[tokio::test]
async fn a_verdict_on_an_earlier_replica_of_the_catalog_keeps_no_node_from_starting() {
    let (node, group) = (alone(|_| ()).await, GroupId::CATALOG);
    let id = ReplicaId::new(node.id, 2);
    let base = Base { conf_state: ([id.0], Vec::new()).into(), ..founding_base(&[]) };
    node.driver.host(group, id, base, None).await.unwrap();
    until("it leads", async || node.driver.propose(group, None, append(0)).await.is_ok()).await;
    node.judge(group, DivergenceKind::Condemned).await;
    assert_eq!(node.restart(|_| ()).await.unwrap().driver.replica(group), Some(id));
}

#[tokio::test]
async fn a_node_whose_slow_sync_has_ended_leads_again() {
    let node = alone(|options| options.sync_slow_ticks = 5).await;
    node.disk.set_delay(OperationKind::Sync, Duration::from_millis(20 * TICK_MS));
    let retired = until("it retires", async || node.status().await.retired);
    let writing = async {
        loop {
            let _ = node.driver.propose(GROUP, None, append(0)).await;
        }
    };
    futures::future::select(Box::pin(retired), Box::pin(writing)).await;
    node.disk.set_delay(OperationKind::Sync, Duration::ZERO);
    until("it is fit", async || !node.status().await.retired).await;
    until("it leads", async || node.driver.propose(GROUP, None, append(0)).await.is_ok()).await;
}

#[tokio::test]
async fn a_node_without_groups_is_heard_of_until_it_ends() {
    let start = async |node| Node::start(node, SimDisk::new(), |_| ()).await.unwrap();
    let (one, two) = (start(1).await, start(2).await);
    two.peers.link_in_memory(&one.peers);
    until("word of it", async || one.status().await.free.contains_key(&two.id)).await;
    two.disk.freeze();
    drop(two);
    until("that word is too old", async || one.status().await.free.is_empty()).await;
}

#[test]
fn only_damage_of_stored_data_ends_a_node_as_corruption() {
    let journal = |error| DriverError::Journal(std::sync::Arc::new(error));
    let errors = [
        journal(JournalError::Missing { dir: "journal".into() }),
        journal(JournalError::Stopped { reason: String::new() }),
        DriverError::JournalGone,
        DriverError::Gone,
        DriverError::GroupsDir(SegmentsError::Removed { file: "groups".into() }),
    ];
    assert_eq!(errors.map(|error| error.is_corruption()), [true, false, false, false, false]);
}
