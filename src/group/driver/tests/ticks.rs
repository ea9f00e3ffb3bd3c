//! What a loop looks after in a tick, and what it takes for the time.

use super::loops::Loops;
use super::nodes::{founding_base, EVEN, GROUP, ON_DISK};
use crate::digests::StateDigest;
use crate::driver::shell::Finished;
use crate::driver::{DiskSpace, DriverError, DriverRequest, Leadership};
use crate::host::HostError;
use crate::jobs::{JobDone, Owner};
use crate::log_time::ClockTrust;
use crate::membership::MemberChange;
use balsa_common::ids::{Digest, NodeId, Offset, ReplicaId, TimestampMs};
use balsa_common::level::Level;
use balsa_peers::wire::GroupMessage;
use balsa_peers::{PeerEvent, PeerIdentity, Peers};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::JournalReport;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const HOUR_MS: u64 = 3_600_000;

#[tokio::test]
async fn the_first_loop_tells_once_that_a_sync_of_another_is_slow_and_that_it_has_ended() {
    let (mut loops, [node]) = Loops::empty(|options| options.sync_slow_ticks = 3).await;
    loops.host(1, GROUP, founding_base(&[node.id]));
    loops.of(1, GROUP).finish_turn().await;
    let tick = |loops: &mut Loops| {
        loops.tick();
        ([EVEN, GROUP].map(|group| loops.of(1, group).status().retired), node.lines.with("WAL").len())
    };
    let (none, one, both) = ([false; 2], [false, true], [true; 2]);
    assert_eq!([(); 5].map(|()| tick(&mut loops)), [(none, 0), (none, 0), (one, 0), (both, 1), (both, 1)]);
    loops.of(1, GROUP).on_report(JournalReport::Synced { through: 0 });
    assert_eq!([(); 3].map(|()| tick(&mut loops)), [([true, false], 1), (none, 2), (none, 2)]);
    let expected = [
        "WARN a WAL sync is taking too long; other nodes lead where they can",
        "INFO WAL syncs have resumed; this node can be a leader again",
    ];
    assert_eq!(node.lines.with("WAL"), expected);
}

#[tokio::test]
async fn a_sync_hangs_at_its_bound_and_not_before() {
    let (mut loops, [node]) = Loops::empty(|options| (options.sync_slow_ticks, options.sync_hung_ticks) = (1, 3)).await;
    loops.host(1, GROUP, founding_base(&[node.id]));
    let driver = loops.of(1, GROUP);
    for _ in 0..3 {
        assert!(driver.finish_turn().await.is_none());
        driver.on_tick();
    }
    assert!(matches!(driver.finish_turn().await, Some(DriverError::Host(HostError::SyncHung { waited_ms: 6 }))));
}

#[tokio::test]
async fn a_handover_waits_thirty_ticks_from_the_first_request_and_says_what_is_still_led() {
    let (mut loops, [leader, _follower]) = Loops::led(|_| ()).await;
    let hand_over = |loops: &mut Loops, group| {
        let (reply, answer) = oneshot::channel();
        loops.of(1, group).on_request(DriverRequest::HandOver { reply });
        answer
    };
    let (mut idle, mut first) = (hand_over(&mut loops, EVEN), hand_over(&mut loops, GROUP));
    loops.tick();
    assert_eq!(idle.try_recv(), Ok(()));
    let mut second = hand_over(&mut loops, GROUP);
    (1..29).for_each(|_| loops.tick());
    assert!(first.try_recv().is_err() && leader.lines.with("stopping").is_empty());
    loops.tick();
    assert_eq!([first.try_recv(), second.try_recv()], [Ok(()), Ok(())]);
    loops.tick();
    assert_eq!(leader.lines.with("stopping"), ["WARN stopping although this node still leads partitions, count: 1"]);
}

#[tokio::test]
async fn the_logs_time_jumps_and_states_are_told_once_the_cluster_has_reached_the_floor() {
    for (level, ticks, expected) in [
        (Level::FLOOR.0, 0, (false, false)),
        (0, 1, (false, false)),
        (Level::FLOOR.0 - 1, 1, (false, false)),
        (Level::FLOOR.0, 1, (true, true)),
    ] {
        let (mut loops, [node]) = Loops::empty(|_| ()).await;
        node.peers.set_cluster_level(Level(level));
        loops.host(1, GROUP, Base { timestamp: TimestampMs(1_000), ..founding_base(&[node.id]) });
        (0..ticks).for_each(|_| loops.tick());
        let jumps = loops.of(1, GROUP).host.act(GROUP, |hosted| {
            hosted.replica.check_clock(TimestampMs(HOUR_MS), ClockTrust::Steady);
            (hosted.replica.time.stamp().0 == HOUR_MS, hosted.replica.time.jumped_from().is_some())
        });
        assert_eq!(jumps, Some(expected), "level {level} after {ticks} ticks");
    }
}

#[tokio::test]
async fn the_time_of_two_other_nodes_is_taken_at_once_in_a_cluster_of_three_and_never_in_one_of_four() {
    for (nodes, ticks) in [(3, 0), (3, 1), (4, 0), (4, 1)] {
        let (mut loops, [node]) = Loops::empty(|_| ()).await;
        for other in 2..=nodes {
            node.peers.link_in_memory(&Peers::closed(PeerIdentity::founder(other), mpsc::channel(1).0).await);
        }
        loops.host(1, GROUP, founding_base(&[node.id]));
        let (driver, clock) = (loops.of(1, GROUP), node.clock.now().plus(HOUR_MS));
        for from in [2, 3].map(NodeId) {
            let (messages, free_bytes, reserve_reached) = (Vec::new(), 0, false);
            driver.on_peer_event(PeerEvent::Messages { from, messages, clock, free_bytes, reserve_reached });
        }
        (0..ticks).for_each(|_| driver.on_tick());
        let stamp = driver.host.act(GROUP, |hosted| hosted.replica.time.stamp()).unwrap();
        assert_eq!(stamp >= clock, nodes == 3, "{nodes} nodes after {ticks} ticks");
    }
}

#[tokio::test]
async fn free_space_is_looked_at_in_every_third_tick_and_a_look_that_fails_changes_nothing() {
    const GIB: u64 = 1 << 30;
    let (mut loops, [node]) = Loops::empty(|options| options.reserve_bytes = 3 * GIB).await;
    for (tick, seen) in (1..).zip([1, 1, 1, 4, 4]) {
        node.disk.set_capacity(Some(tick * GIB));
        loops.tick();
        loops.settle().await;
        loops.of(1, GROUP).on_finished(Finished::Space(Err(std::io::ErrorKind::Other.into())));
        let DiskSpace { free_bytes, reserve_bytes, reserve_reached } = loops.of(1, GROUP).status().disk;
        assert_eq!(
            (free_bytes.div_ceil(GIB), reserve_bytes, reserve_reached),
            (seen, 3 * GIB, seen < 3),
            "tick {tick}"
        );
    }
}

#[tokio::test]
async fn the_right_to_copy_a_segment_is_kept_from_the_beginning_of_a_copy_to_its_end() {
    let (mut loops, [node]) = Loops::led(|options| options.reclaim_ticks = 1).await;
    let is_taken = |loops: &mut Loops| {
        let siblings = &loops.of(1, EVEN).siblings;
        siblings.may_copy().then(|| siblings.copied()).is_none()
    };
    loops.tick();
    assert!(!is_taken(&mut loops), "there is nothing to copy");
    assert!(loops.of(1, EVEN).siblings.may_copy());
    loops.tick();
    loops.of(1, GROUP).on_finished(Finished::Job(JobDone::DirRemoved { result: Ok(()) }));
    assert!(is_taken(&mut loops), "only its holder gives it back");
    let owner = Owner { group: EVEN, replica: ReplicaId::founding(node.id) };
    loops.of(1, EVEN).on_finished(Finished::Job(JobDone::Shortened { owner, done: Ok(None) }));
    assert!(!is_taken(&mut loops));
}

#[tokio::test]
async fn trimmed_records_are_copied_out_in_a_tick_that_is_meant_for_it_and_by_one_loop() {
    let (mut loops, [node]) = Loops::led(|options| {
        (options.segments.segment_bytes, options.reclaim_ticks) = (1 << 14, 7);
    })
    .await;
    loops.run(node.fill(20)).await;
    loops.run(node.trim(19)).await;
    loops.move_base(&node).await;
    loops
        .until(async |loops| {
            loops.tick();
            let siblings = &loops.of(1, EVEN).siblings;
            siblings.may_copy().then(|| siblings.copied()).is_none()
        })
        .await;
    assert_eq!(loops.of(1, GROUP).host.ticks() % 7, 0);
    loops.until(async |loops| loops.of(1, EVEN).siblings.may_copy()).await;
    assert!(loops.run(node.segments(|segments| segments.start_offset())).await > Offset(10));
}

#[tokio::test]
async fn a_newcomer_is_fed_from_files_beside_appends() {
    let (mut loops, [leader, newcomer]) = Loops::empty(ON_DISK).await;
    [1, 2].into_iter().for_each(|node| loops.host(node, GROUP, founding_base(&[leader.id])));
    loops.settle().await;
    loops.tick();
    loops.until(async |_| !leader.led.is_empty()).await;
    let leadership = Leadership { group: GROUP, term: loops.run(leader.fill(40)).await.term };
    let change = vec![MemberChange::AddLearner(ReplicaId::founding(newcomer.id))];
    loops.run(leader.driver.change_members(leadership, change)).await.unwrap();
    loops.of(1, GROUP).host.admit(GROUP, &super::records::append(0).into()).unwrap();
    for _ in 0..9 {
        loops.tick();
        loops.settle().await;
    }
    loops.until(async |_| newcomer.view(GROUP).tail == Offset(40)).await;
}

#[tokio::test]
async fn a_loop_that_had_no_tick_for_a_tenth_of_a_second_says_so() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    loops.of(1, GROUP).on_tick();
    tokio::time::sleep(Duration::from_millis(102)).await; // the standstill itself
    loops.of(1, GROUP).on_tick();
    assert!(node.metrics.stood_still_ms.iter().map(|ms| ms.get()).sum::<u64>() >= 100);
    assert_eq!(node.lines.with("WARN this node stalled").len(), 1);
}

#[tokio::test]
async fn a_status_names_the_node_whose_state_differs_while_nobody_decides() {
    let (mut loops, [first, second]) = Loops::empty(|_| ()).await;
    [1, 2].into_iter().for_each(|node| loops.host(node, GROUP, founding_base(&[1, 2, 3].map(NodeId))));
    loops.settle().await;
    loops.tick();
    loops.until(async |_| !first.led.is_empty()).await;
    let driver = loops.of(1, GROUP);
    (0..100).for_each(|_| driver.on_tick());
    let ([from, to], digest) = ([second.id, first.id].map(ReplicaId::founding), Digest([2; 32]));
    let told = StateDigest { from, to, index: first.view(GROUP).applied, digest, asks: false }.to_wire();
    let messages = vec![GroupMessage { group: GROUP.0, message: None, digest: Some(Box::new(told)) }];
    let (from, clock) = (second.id, first.clock.now());
    driver.on_peer_event(PeerEvent::Messages { from, messages, clock, free_bytes: 9, reserve_reached: false });
    let status = driver.status();
    assert_eq!((status.doubts, status.free, status.agreed), (vec![(GROUP, from)], [(from, 9)].into(), 0));
}

/// Or a node that was frozen for a moment would live through all its timeouts at once.
#[tokio::test]
async fn ticks_that_a_loop_missed_are_not_made_up_for() {
    let (mut loops, [_node]) = Loops::empty(|_| ()).await;
    let (mut driver, sources) = loops.take(1, GROUP);
    let mut running = Box::pin(driver.run(sources));
    assert!(futures::poll!(&mut running).is_pending());
    tokio::time::sleep(Duration::from_millis(20)).await; // ten ticks without a turn
    assert!(futures::poll!(&mut running).is_pending());
    drop(running);
    assert!((1..=2).contains(&driver.host.ticks()), "{} ticks", driver.host.ticks());
}
