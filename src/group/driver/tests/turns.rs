//! What a loop takes in a turn, what it makes of each event, and when it ends.

use super::loops::Loops;
use super::nodes::{alone, founding_base, EVEN, GROUP, ON_DISK};
use super::records::{append, Records, UNKNOWN};
use crate::driver::handle::queues;
use crate::driver::shell::Finished;
use crate::driver::{Append, CommandError, DriverError, DriverHandle, DriverRequest, Sources, Waiter};
use crate::effects::ProposeError;
use crate::entry;
use crate::host::HostError;
use crate::replica::Role;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId, TimestampMs};
use balsa_peers::{Asked, PeerEvent, Piece};
use balsa_storage::journal::{JournalError, JournalReport};
use balsa_storage::segments::{Located, Segments};
use bytes::Bytes;
use futures::{poll, FutureExt};
use raft::eraftpb::{Entry, Message, MessageType};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, Semaphore};

fn unawaited(group: GroupId) -> Append {
    Append { group, term: None, commands: append(0).into(), waiter: Waiter::Once(oneshot::channel().0) }
}

fn cap(over_cap: bool) -> JournalReport {
    JournalReport::WantBases { groups: Vec::new(), over_cap }
}

/// Node 1 hosts so many more groups in the loop of `GROUP`, and leads none of them.
fn crowd(loops: &mut Loops, more: std::ops::Range<u64>) {
    more.for_each(|number| loops.host(1, GroupId(101 + 2 * number), founding_base(&[NodeId(2)])));
}

#[tokio::test]
async fn the_loops_divide_the_bounds_of_their_node() {
    let (loops, [_node]) = Loops::empty(|options| {
        (options.journal_cap_bytes, options.unsynced_bytes_max) = (2_000, 4_000);
        (options.scrub_tick_bytes, options.catch_up_tick_bytes, options.reserve_bytes) = (6_000, 8_000, 10_000);
    })
    .await;
    for options in loops.0.iter().map(|(driver, _)| &driver.options) {
        assert_eq!([options.journal_cap_bytes, options.unsynced_bytes_max], [1_000, 2_000]);
        assert_eq!(
            [options.scrub_tick_bytes, options.catch_up_tick_bytes, options.reserve_bytes],
            [3_000, 4_000, 10_000]
        );
    }
}

#[tokio::test]
async fn the_groups_of_a_loop_divide_its_share_of_the_memory_whenever_one_comes_or_goes() {
    let (mut loops, [node]) = Loops::led(|_| ()).await;
    loops.run(node.fill(1)).await;
    loops.run(node.driver.propose(GROUP, None, vec![0; 100 << 10].into())).await.unwrap();
    loops.move_base(&node).await;
    for (more, bytes) in [(0..3, 2 << 20), (3..4, (8 << 20) / 5), (4..63, 128 << 10), (63..127, 64 << 10)] {
        crowd(&mut loops, more);
        loops.turn().await;
        assert_eq!([GROUP, EVEN].map(|group| loops.of(1, group).cache_bytes), [bytes, 2 << 20]);
        let is_cached = |segments: &Segments| matches!(segments.locate(Offset(0), 1), Located::Cached(_));
        assert_eq!(loops.run(node.segments(is_cached)).await, bytes > 100 << 10);
    }
    (0..112).for_each(|number| {
        loops.of(1, GROUP).on_request(DriverRequest::Remove {
            group: GroupId(101 + 2 * number),
            new_owner: None,
            keeps_all: false,
        });
    });
    loops.turn().await;
    assert_eq!(loops.of(1, GROUP).cache_bytes, 512 << 10);
}

#[tokio::test]
async fn a_turn_takes_1024_events_of_each_kind() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    let ((reporter, reports), (finisher, finished)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let (peers, peer_events) = mpsc::channel(2_000);
    for _ in 0..1_025 {
        reporter.send(cap(false)).unwrap();
        finisher.send(Finished::DelayOver).ok().unwrap();
        peers.try_send(PeerEvent::Lost(NodeId(2))).unwrap();
        node.driver.set_omitted(GROUP, false).await.unwrap();
        node.driver.append_all(&mut vec![unawaited(GROUP)]).await.unwrap();
    }
    let (driver, mut sources) = (loops.of(1, GROUP), Sources { reports, peer_events, finished });
    driver.drain_events(&mut sources);
    assert_eq!([sources.reports.len(), sources.peer_events.len(), sources.finished.len()], [1; 3]);
    assert_eq!([driver.queues.commands.len(), driver.queues.appends.len()], [1; 2]);
}

#[tokio::test]
async fn the_effects_of_128_groups_go_out_together_and_others_have_their_turn_in_between() {
    for (groups, batches) in [(128, 1), (129, 2), (256, 2), (257, 3)] {
        let (mut loops, [node]) = Loops::empty(|_| ()).await;
        crowd(&mut loops, 0..groups);
        let (mut turn, mut polls) = (Box::pin(loops.of(1, GROUP).finish_turn()), 1);
        while poll!(&mut turn).is_pending() {
            assert_eq!(node.driver.hosted().len() as u64, groups, "the first batch is out");
            polls += 1;
        }
        assert_eq!(polls, batches, "{groups} groups");
    }
}

#[tokio::test]
async fn nothing_leaves_in_the_turn_in_which_the_journal_fails() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    crowd(&mut loops, 0..1);
    let driver = loops.of(1, GROUP);
    driver.on_report(JournalReport::Failed(Arc::new(JournalError::Stopped { reason: String::new() })));
    assert!(matches!(driver.finish_turn().await, Some(DriverError::Journal(_))));
    assert!(node.driver.hosted().is_empty() && driver.host.take_group_commit().is_some());
}

#[tokio::test]
async fn nothing_leaves_behind_a_group_that_fails_however_many_follow_it() {
    for more in [1, 130] {
        let (mut loops, [node]) = Loops::empty(|_| ()).await;
        loops.host(1, GROUP, founding_base(&[NodeId(1), NodeId(2)]));
        let step = |loops: &mut Loops, kind: MessageType, entries, commit| {
            let [to, from] = [1, 2].map(|node| ReplicaId::founding(NodeId(node)).0);
            let (msg_type, driver) = (kind.into(), loops.of(1, GROUP));
            let message =
                Message { msg_type, from, to, term: 1, index: 1, log_term: 1, entries, commit, ..Message::default() };
            driver.host.step(NodeId(2), GROUP, message, &mut driver.shell);
        };
        let data = entry::encode(TimestampMs(1), &[Bytes::from_static(&[UNKNOWN]).into()]);
        step(&mut loops, MessageType::MsgAppend, vec![Entry { index: 2, term: 1, data, ..Entry::default() }], 1);
        loops.until(async |loops| loops.of(1, GROUP).host.get(GROUP).unwrap().replica.status().durable.0 == 2).await;
        step(&mut loops, MessageType::MsgHeartbeat, Vec::new(), 2);
        crowd(&mut loops, 0..more);
        let ended = loops.of(1, GROUP).finish_turn().await;
        assert!(matches!(ended, Some(DriverError::Host(HostError::UnknownCommand { group: GROUP, .. }))), "{ended:?}");
        assert_eq!(node.driver.hosted(), [GROUP].into());
    }
}

#[tokio::test]
async fn appends_stay_in_their_queue_while_the_journal_is_over_its_cap_and_all_else_goes_on() {
    let (mut loops, [node]) = Loops::led(|options| options.replica.tick_ms = 3_600_000).await;
    let (mut driver, sources) = loops.take(1, GROUP);
    let (reporter, reports) = mpsc::unbounded_channel();
    driver.on_report(cap(true));
    let (reply, mut answer) = oneshot::channel();
    let waiter = Waiter::Once(reply);
    let bulk = Append { commands: Bytes::from(vec![0; 1 << 20]).into(), ..unawaited(GroupId(9)) };
    node.driver.append_all(&mut vec![bulk, Append { waiter, ..unawaited(GroupId(9)) }]).await.unwrap();
    let refused = loops.run(node.driver.propose(EVEN, None, append(0))).await;
    assert_eq!(refused, Err(CommandError::NotHosted(EVEN)), "in another loop");
    let running = Box::pin(driver.run(Sources { reports, ..sources }));
    let asking = Box::pin(async {
        for _ in 0..3 {
            node.driver.stored_bytes(GROUP).await.unwrap();
        }
        let other = node.driver.propose(GroupId(11), None, append(0)).await;
        assert_eq!(other, Err(CommandError::NotHosted(GroupId(11))), "another partition passes");
        assert!(answer.try_recv().is_err(), "a small append stays behind the large one");
        reporter.send(cap(false)).unwrap();
        assert_eq!(answer.await, Ok(Err(CommandError::NotHosted(GroupId(9)))));
    });
    assert!(matches!(futures::future::select(running, asking).await, futures::future::Either::Right(_)));
}

#[tokio::test]
async fn a_loop_ends_with_its_journals_writer_or_with_its_last_handle() {
    let (mut loops, [_node]) = Loops::empty(|_| ()).await;
    let (mut driver, mut sources) = loops.take(1, GROUP);
    sources.reports.close();
    assert!(matches!(driver.run(sources).await, Some(DriverError::JournalGone)));

    let node = alone(|_| ()).await;
    drop(node.driver);
    assert!(matches!(node.ended.await, DriverError::Gone));
}

#[tokio::test]
async fn followers_hear_of_a_commit_without_a_tick_or_another_append() {
    let (mut loops, [leader, follower]) = Loops::led(|_| ()).await;
    for count in 1..=2 {
        loops.run(leader.fill(count)).await;
        loops.until(async |_| follower.view(GROUP).tail == Offset(count)).await;
    }
    let (view, id) = (follower.view(GROUP), ReplicaId::founding);
    assert_eq!((view.role, view.id, view.leader), (Role::Follower, id(follower.id), Some(id(leader.id))));
}

#[tokio::test]
async fn a_follower_drops_a_leader_whose_node_is_lost_and_campaigns_when_a_link_stands_again() {
    let (mut loops, [leader, follower]) = Loops::led(|_| ()).await;
    loops.of(2, GROUP).on_peer_event(PeerEvent::Lost(leader.id));
    loops.turn().await;
    assert_eq!(follower.view(GROUP).leader, None);
    let driver = loops.of(2, GROUP);
    driver.on_peer_event(PeerEvent::Up(leader.id));
    assert_eq!(driver.host.take_dirty(), [GROUP]);
}

#[tokio::test]
async fn another_nodes_question_is_answered_from_the_log() {
    let (mut loops, [node]) = Loops::led(|_| ()).await;
    loops.run(node.fill(3)).await;
    let (asked, answer) = Asked::new(GROUP, Piece::Size, Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap());
    loops.of(1, GROUP).on_peer_event(PeerEvent::Asked(asked));
    let bytes = loops.run(node.driver.stored_bytes(GROUP)).await.unwrap();
    assert_eq!(answer.await.unwrap()[..], bytes.to_le_bytes());
}

#[tokio::test]
async fn a_leadership_is_told_only_once_its_term_has_a_commit() {
    let (mut loops, [mut first, _second]) = Loops::empty(|_| ()).await;
    [1, 2].into_iter().for_each(|node| loops.host(node, GROUP, founding_base(&[NodeId(1), NodeId(2)])));
    loops.settle().await;
    loops.tick();
    loops.until(async |_| first.is_leader(GROUP)).await;
    assert!(first.led.try_recv().is_err());
    loops.until(async |_| !first.led.is_empty()).await;
    assert_eq!(first.view(GROUP).applied.0, 2);
}

#[tokio::test]
async fn who_waits_for_a_tail_learns_why_there_is_none() {
    let (mut loops, [node]) = Loops::empty(|options| options.replica.election_ticks = 10).await;
    loops.host(1, GROUP, founding_base(&[NodeId(1), NodeId(2)]));
    let mut asked = Box::pin(node.driver.tail(GROUP));
    let mut answer = None;
    loops
        .until(async |loops| {
            loops.tick();
            answer = (&mut asked).now_or_never();
            answer.is_some()
        })
        .await;
    assert_eq!(answer, Some(Err(ProposeError::NoQuorum { leader: None, silent: Vec::new() }.into())));
    let (tail, removed) = loops.run(async { futures::join!(node.driver.tail(GROUP), node.driver.remove(GROUP)) }).await;
    assert_eq!((tail, removed), (Err(ProposeError::Removed.into()), Ok(())));
}

#[tokio::test]
async fn a_replica_keeps_its_view_until_it_is_set_aside() {
    let (mut loops, [node]) = Loops::led(ON_DISK).await;
    loops.run(node.fill(3)).await;
    let left = node.driver.set_aside(GROUP, false).await.unwrap();
    assert!(loops.run(left).await.is_err(), "its segment has yet to be sealed");
    assert_eq!(node.view(GROUP).tail, Offset(3));
}

#[tokio::test]
async fn a_group_goes_on_with_the_segments_that_it_is_given() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    let (base, options) = (founding_base(&[node.id]), loops.of(1, GROUP).host.segments_options(GROUP));
    let segments = Segments::create(Arc::new(node.disk.clone()), "/data/groups/given".into(), options, &base);
    node.driver.host(GROUP, ReplicaId::founding(node.id), base, Some(segments.into())).await.unwrap();
    loops.settle().await;
    loops.tick();
    loops.until(async |_| node.view(GROUP).applied.0 == 2).await;
    loops.move_base(&node).await;
    assert_eq!(node.files(".seg"), [std::path::Path::new("/data/groups/given/00000000000000000002.seg")]);
}

#[tokio::test]
async fn the_room_of_a_command_is_free_again_with_its_answer() {
    let ((mut loops, [node]), room) = (Loops::led(|_| ()).await, Arc::new(Semaphore::new(1)));
    let (reply, answer) = oneshot::channel();
    let waiter = Waiter::Roomed(reply, Box::new(room.clone().try_acquire_owned().unwrap()));
    loops.of(1, GROUP).on_append(Append { waiter, ..unawaited(GROUP) });
    assert_eq!(room.available_permits(), 0);
    let committed = loops.run(answer).await.unwrap().unwrap();
    assert_eq!((committed.index.0, committed.term.0, room.available_permits()), (3, 2, 1));
    assert_eq!((committed.chain, committed.answer), (node.view(GROUP).chain, "appended".into()));
}

#[tokio::test]
async fn a_queue_takes_4096_appends_or_requests_and_then_its_senders_wait() {
    let (to_it, mut ends) = queues::<Records>();
    let driver = DriverHandle::new(vec![to_it]);
    let mut appends = Vec::from_iter((0..4_097).map(|_| unawaited(GROUP)));
    let mut handed = Box::pin(driver.append_all(&mut appends));
    assert!(poll!(&mut handed).is_pending());
    assert_eq!(ends.appends.len(), 4_096);
    ends.appends.recv().await.unwrap();
    assert_eq!((handed.await, ends.appends.len()), (Ok(()), 4_096));

    for _ in 0..4_096 {
        driver.remove(GROUP).await.unwrap();
    }
    tokio::task::yield_now().await;
    assert!(driver.remove(GROUP).now_or_never().is_none());
}

#[tokio::test]
async fn a_node_of_which_one_loop_has_ended_has_no_status_and_hands_nothing_over() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    drop(loops.take(1, GROUP));
    let ended = CommandError::ShuttingDown { handed_over: false };
    assert_eq!(loops.run(node.driver.status()).await.err(), Some(ended.clone()));
    assert_eq!(loops.run(node.driver.figures()).await, None);
    assert_eq!(node.driver.rest(GROUP).await, Err(ended.clone()));
    assert!(node.driver.view_once_hosted(GROUP).await.is_none());
    let mut handed = Box::pin(node.driver.hand_over());
    assert!(poll!(&mut handed).is_pending(), "the other loop does");
    loops.turn().await;
    loops.tick();
    assert_eq!(handed.await, Err(ended));
}

#[tokio::test]
async fn commands_that_wait_together_share_an_entry() {
    let node = alone(|_| ()).await;
    let (first, second) =
        futures::join!(node.driver.propose(GROUP, None, append(0)), node.driver.propose(GROUP, None, append(1)));
    assert_eq!(first.unwrap().index, second.unwrap().index);
}

#[tokio::test]
async fn a_commit_alone_is_not_written() {
    let (mut loops, [node]) = Loops::led(|_| ()).await;
    loops.run(node.fill(2)).await;
    loops.settle().await;
    let view = node.view(GROUP);
    assert_eq!((view.applied.0, view.durable_commit.0), (4, 3));
}

#[tokio::test]
async fn a_flood_is_refused_beyond_its_limit_and_only_coordination_lets_a_small_command_pass_it() {
    for is_coordination in [false, true] {
        let (mut loops, [_node]) = Loops::led(|options| options.replica.uncommitted_bytes_max = 4 << 20).await;
        let (driver, (reply, answer)) = (loops.of(1, GROUP), oneshot::channel());
        driver.host.set_coordination_groups(is_coordination.then_some(GROUP).as_slice());
        driver.on_report(cap(true));
        driver.on_append(Append { commands: Bytes::from(vec![0; 4 << 20]).into(), ..unawaited(GROUP) });
        driver.on_append(Append { waiter: Waiter::Once(reply), ..unawaited(GROUP) });
        assert_eq!(loops.run(answer).await.unwrap().is_ok(), is_coordination);
    }
}
