//! Which replicas the rest of a node sees: they come and go, are omitted by the catalog, or are fenced.

use super::nodes::{alone, found, founding_base, three, until, Node, EVEN, GROUP, ON_DISK};
use super::records::{append, trim};
use crate::driver::{CommandError, Leadership};
use crate::quarantine::DivergenceKind;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, TimestampMs};
use balsa_storage::journal::base::Base;
use raft::eraftpb::ConfState;
use std::path::Path;

/// How many of the ways to ask say that the group is not here: of four for clients, and of three for backups.
async fn refusals(node: &Node, group: GroupId) -> (usize, usize) {
    let driver = &node.driver;
    let of_clients = [
        driver.propose(group, None, append(0)).await.err(),
        driver.tail(group).await.err(),
        driver.read(group, Offset(0), 1).await.err(),
        driver.offset_for_time(group, TimestampMs(0)).await.err(),
    ];
    let of_backups = [
        driver.oldest_base(group).await.err(),
        driver.frames(group, (LogIndex(2), LogIndex(3)), 1).await.err(),
        driver.rest(group).await.err(),
    ];
    let count =
        |errors: &[Option<_>]| errors.iter().flatten().filter(|it| **it == CommandError::NotHosted(group)).count();
    (count(&of_clients), count(&of_backups))
}

#[tokio::test]
async fn a_removed_replica_is_gone_for_good_with_its_files_and_the_others_stay() {
    let node = alone(ON_DISK).await;
    found(&[&node], EVEN).await;
    node.fill(20).await;
    node.until_written(0).await;
    assert_eq!((node.driver.hosted(), refusals(&node, EVEN).await), ([GROUP, EVEN].into(), (0, 0)));

    node.driver.remove(GROUP).await.unwrap();
    until("its files go", async || node.files("groups/7").is_empty()).await;
    assert_eq!((node.driver.hosted(), refusals(&node, GROUP).await), ([EVEN].into(), (4, 3)));
    assert_eq!(node.driver.stored_bytes(GROUP).await, Err(CommandError::NotHosted(GROUP)));

    let node = node.restart(ON_DISK).await.unwrap();
    assert_eq!(node.driver.hosted(), [EVEN].into());
    for generation in [1, 2] {
        let id = ReplicaId::new(node.id, generation);
        let conf_state = ConfState::from(([id.0], Vec::new()));
        node.driver.host(GROUP, id, Base { conf_state, ..founding_base(&[]) }, None).await.unwrap();
    }
    let view = node.driver.view_once_hosted(GROUP).await.unwrap();
    assert_eq!(view.borrow().id.generation(), 2, "the first one never comes back");
}

#[tokio::test]
async fn a_replica_that_is_set_aside_leaves_its_files() {
    let node = alone(ON_DISK).await;
    node.fill(20).await;
    node.until_written(0).await;
    let mut left = None;
    until("it is set aside", async || {
        left = node.driver.set_aside(GROUP, false).await.unwrap().await.ok();
        left.is_some()
    })
    .await;
    assert_eq!((left.as_deref(), node.driver.replica(GROUP)), (Some(Path::new("/data/groups/7")), None));
    assert!(!node.files("groups/7").is_empty());
}

#[tokio::test]
async fn a_restart_brings_up_the_groups_of_each_loop_with_all_that_was_acknowledged() {
    let node = alone(ON_DISK).await;
    found(&[&node], EVEN).await;
    node.fill(30).await;
    node.driver.propose(EVEN, None, append(0)).await.unwrap();
    let node = node.restart(ON_DISK).await.unwrap();
    assert_eq!(node.driver.hosted(), [GROUP, EVEN].into());
    until("all is applied", async || [GROUP, EVEN].map(|group| node.view(group).tail.0) == [30, 1]).await;
    assert_eq!(node.driver.figures().await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_replica_that_the_catalog_omits_has_no_view_unless_it_leads_or_is_the_catalogs() {
    let [leader, follower, third] = three().await;
    found(&[&leader, &follower, &third], GroupId::CATALOG).await;
    let has_view = async |node: &Node, group, is_omitted| {
        node.driver.set_omitted(group, is_omitted).await.unwrap();
        node.driver.stored_bytes(group).await.unwrap(); // has its turn behind that
        node.driver.stored_bytes(group).await.unwrap(); // and this one in a later turn
        let has_view = node.driver.view(group).is_some();
        assert_eq!(node.driver.look(group, |_| ()).is_some(), has_view);
        assert_eq!(node.driver.view_once_hosted(group).await.is_some(), has_view);
        assert_eq!(node.driver.replica(group), Some(ReplicaId::founding(node.id)));
        has_view
    };
    let mut watched = follower.driver.view(GROUP).unwrap();
    assert!(!has_view(&follower, GROUP, true).await);
    until("who watched it loses it", async || watched.changed().await.is_err()).await;
    assert!(has_view(&follower, GROUP, false).await);
    assert!(has_view(&leader, GROUP, true).await);
    for node in [&leader, &follower, &third] {
        assert!(has_view(node, GroupId::CATALOG, true).await);
    }
    leader.driver.transfer(GROUP, None, third.id).await.unwrap();
    until("the former leader's view goes", async || leader.driver.view(GROUP).is_none()).await;
}

#[tokio::test]
async fn a_verdict_fences_its_replica_at_the_start_and_a_condemned_one_is_not_even_copied() {
    for (kind, refused) in [(DivergenceKind::Disputed, (4, 0)), (DivergenceKind::Condemned, (4, 3))] {
        for (fenced, other) in [(GROUP, EVEN), (EVEN, GROUP)] {
            let node = alone(|_| ()).await;
            found(&[&node], EVEN).await;
            node.judge(fenced, kind).await;
            let node = node.restart(|_| ()).await.unwrap();
            until("the other one is led", async || node.is_leader(other)).await;
            assert_eq!([refusals(&node, fenced).await, refusals(&node, other).await], [refused, (0, 0)], "{kind:?}");
            assert!(node.driver.view(fenced).is_none());
            let leadership = Leadership { group: fenced, term: node.view(other).term };
            assert!(node.driver.membership(leadership).await.unwrap().is_none());
            let differing = node.status().await.differing;
            assert_eq!(Vec::from_iter(differing.iter().map(|one| (one.group, one.verdict.kind))), [(fenced, kind)]);
        }
    }
}

/// A program of an earlier level takes a digest for a broken frame, and ends the link.
#[tokio::test]
async fn states_are_compared_again_after_each_change() {
    let nodes = three().await;
    for agreed in 1..=2 {
        until("a comparison", async || nodes[1].status().await.agreed >= agreed).await;
        nodes[0].fill(agreed).await;
    }
}

#[tokio::test]
async fn a_node_that_stops_hands_over_what_each_loop_leads_or_gives_up_after_a_while() {
    let [leader, second, third] = three().await;
    found(&[&leader, &second, &third], EVEN).await;
    until("it leads both", async || {
        for other in [&second, &third] {
            let _ = other.driver.transfer(EVEN, None, leader.id).await;
        }
        leader.is_leader(EVEN)
    })
    .await;
    leader.driver.hand_over().await.unwrap();
    assert!(!leader.is_leader(GROUP) && !leader.is_leader(EVEN));

    alone(|_| ()).await.driver.hand_over().await.unwrap();
}

#[tokio::test]
async fn a_later_replica_is_not_omitted_for_the_one_before() {
    let node = alone(|_| ()).await;
    node.driver.set_omitted(GROUP, true).await.unwrap();
    node.driver.remove(GROUP).await.unwrap();
    until("it is gone", async || node.driver.hosted().is_empty()).await;
    let base = founding_base(&[NodeId(2)]);
    node.driver.host(GROUP, ReplicaId::new(node.id, 2), base, None).await.unwrap();
    assert!(node.driver.view_once_hosted(GROUP).await.is_some());
}

#[tokio::test]
async fn all_who_wait_for_a_handover_are_answered() {
    let node = alone(|_| ()).await;
    assert_eq!(futures::join!(node.driver.hand_over(), node.driver.hand_over()), (Ok(()), Ok(())));
}

/// One copy is made at a time, for all loops together.
#[tokio::test]
async fn each_loop_gets_its_turn_to_take_trimmed_records_out_of_a_segment() {
    let node = alone(|options| {
        (options.segments.segment_bytes, options.base_move_bytes, options.reclaim_ticks) = (1 << 16, 500, 2);
    })
    .await;
    found(&[&node], EVEN).await;
    for group in [GROUP, EVEN] {
        for command in (0..20).map(append).chain([trim(19)]) {
            node.driver.propose(group, None, command).await.unwrap();
        }
        let begins = async || node.driver.oldest_base(group).await.unwrap().map_or(0, |base| base.tail.0);
        until(&format!("the trimmed ones of {group} go"), async || begins().await > 10).await;
    }
}
