//! How groups come to a host, rest, and go.

use super::cluster::{founding_base, id, record, Cluster};
use super::node::{Node, GROUP, RESERVE_BYTES};
use crate::effects::Answer;
use crate::host::{dir_name, replica_of_dir, HostError, Volume};
use crate::log_time::JumpNotices;
use crate::membership::MemberChange;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId};
use balsa_common::level::Level;
use balsa_storage::disk::sim::OperationKind;
use balsa_storage::journal::base::Base;
use futures::channel::oneshot;
use raft::eraftpb::{Message, MessageType};
use std::io::ErrorKind;
use std::path::PathBuf;

/// A leader that nothing happened to for so long lets its group rest.
const QUIET_TICKS: u64 = 30;

fn remove(node: &mut Node, generation: u32) {
    node.host.remove(GROUP, generation, &mut node.wanted);
}

/// Tries as the reconciler does: again and again. Returns the directory that was left, if one was.
fn set_aside(cluster: &mut Cluster, node: u32) -> Option<PathBuf> {
    for _ in 0..5 {
        let ((new_owner, mut left), Node { host, wanted, .. }) = (oneshot::channel(), &mut cluster[node]);
        let is_gone = host.set_aside(GROUP, (new_owner, false), wanted);
        cluster.settle();
        assert_eq!(cluster[node].host.get(GROUP).is_none(), is_gone);
        if is_gone {
            return left.try_recv().ok().flatten();
        }
    }
    panic!("it never comes to rest");
}

fn is_quiescent(cluster: &Cluster, node: u32) -> bool {
    cluster[node].hosted().replica.is_quiescent()
}

#[test]
fn a_directory_names_one_replica_and_a_replica_one_directory() {
    assert_eq!([1, 2].map(|generation| dir_name(GROUP, generation)), ["7", "7.2"]);
    assert_eq!(["7", "7.2"].map(replica_of_dir), [Some((GROUP, 1)), Some((GROUP, 2))]);
    assert_eq!(["7.1", "07", "7.x", "lost+found"].map(replica_of_dir), [None; 4]);
}

#[test]
fn what_was_acknowledged_is_there_after_all_lost_their_power() {
    let mut cluster = Cluster::of(3);
    cluster.append(3);
    let before = cluster[1].notes().clone();
    (1..=3).for_each(|node| cluster.reboot(node, |_| ()).unwrap());
    (1..=3).for_each(|node| cluster.link(node));
    assert_eq!(cluster.until(|cluster| cluster.leader().is_some()), 1, "nobody waits for a timeout");
    assert!((1..=3).all(|node| *cluster[node].notes() == before));
}

#[test]
fn a_group_that_is_hosted_again_keeps_what_it_has() {
    let mut cluster = Cluster::of(1);
    cluster.append(2);
    cluster.host(GROUP, id(1), &[1]);
    cluster.append(1);
    assert_eq!(cluster[1].notes().tail, 3);
}

#[test]
fn a_removed_replica_never_comes_back_and_a_later_one_may() {
    let mut cluster = Cluster::of(1);
    remove(&mut cluster[1], 1);
    for _ in ["at once", "after a restart"] {
        cluster.host(GROUP, id(1), &[1]);
        assert!(cluster[1].host.get(GROUP).is_none());
        cluster.settle();
        cluster.restart(1);
    }
    cluster.host(GROUP, ReplicaId::new(NodeId(1), 2), &[1]);
    assert_eq!(cluster[1].hosted().id.generation(), 2);
}

#[test]
fn the_files_of_a_removed_replica_go_once_its_tombstone_is_durable() {
    let mut cluster = Cluster::of(3);
    cluster.append(2);
    cluster.move_bases();
    cluster.silent.insert(1);
    let waiting = cluster.propose(1, &record()).unwrap();
    cluster[1].is_slow = true;
    remove(&mut cluster[1], 1);
    cluster.settle();
    assert!(matches!(cluster.answer(waiting), Some(Answer::Failed(error)) if error.may_have_happened()));
    assert_eq!(cluster[1].files(".seg").len(), 1, "after a crash the replica would need them");
    cluster.release(1);
    assert!(cluster[1].files("groups").is_empty());
}

#[test]
fn a_flush_that_ends_after_the_removal_leaves_no_files_and_takes_none_too_early() {
    for is_durable in [true, false] {
        let mut cluster = Cluster::of(1);
        cluster.append(2);
        cluster[1].move_base();
        let flush = cluster[1].wanted.jobs.pop_front().unwrap();
        cluster[1].is_slow = !is_durable;
        remove(&mut cluster[1], 1);
        cluster.settle();
        cluster[1].wanted.jobs.push_back(flush);
        cluster.settle();
        assert_eq!(cluster[1].files(".seg").is_empty(), is_durable);
        cluster.release(1);
        assert!(cluster[1].files("groups").is_empty());
    }
}

#[test]
fn a_job_of_the_replica_before_does_not_reach_the_next_one() {
    let mut cluster = Cluster::of(1);
    cluster.append(2);
    cluster[1].holds_jobs = true;
    cluster[1].move_base();
    remove(&mut cluster[1], 1);
    cluster.host(GROUP, ReplicaId::new(NodeId(1), 2), &[1]);
    cluster.release(1);
    assert_eq!(cluster[1].hosted().segments.synced_through().0, 1);
    assert!(cluster[1].files("groups").is_empty());
}

#[test]
fn files_that_cannot_be_removed_are_told_of_and_end_nothing() {
    let mut cluster = Cluster::of(1);
    cluster.append(1);
    cluster.move_bases();
    cluster[1].fail_next(OperationKind::Remove, "groups", ErrorKind::PermissionDenied);
    remove(&mut cluster[1], 1);
    cluster.settle();
    assert_eq!(cluster[1].logged("cannot delete the files of a removed replica"), 1);
}

#[test]
fn a_replica_that_is_set_aside_leaves_its_whole_log_in_sealed_segments() {
    let mut cluster = Cluster::of(1);
    cluster.append(3);
    let last = cluster[1].applied();
    assert_eq!(set_aside(&mut cluster, 1), Some("/data/groups/7".into()));
    let files = cluster[1].files(".seg");
    assert_eq!(files.len(), 2);
    assert!(files[1].ends_with(format!("{:020}.seg", last.0 + 1)), "the last one holds only the state: {files:?}");
    assert_eq!(set_aside(&mut cluster, 1), None, "it is gone already");
}

#[test]
fn a_replica_is_not_set_aside_before_its_last_base_is_durable() {
    let mut cluster = Cluster::of(1);
    cluster.append(3);
    cluster[1].is_slow = true;
    for _ in 0..3 {
        let Node { host, wanted, .. } = &mut cluster[1];
        assert!(!host.set_aside(GROUP, (oneshot::channel().0, false), wanted));
        cluster.settle();
    }
    cluster.release(1);
    assert!(set_aside(&mut cluster, 1).is_some());
}

#[test]
fn nothing_is_set_aside_that_is_soon_fed_again_or_fills_the_disk_or_nobody_wants() {
    let mut small = Cluster::tuned(1, |options| options.segments.segment_bytes = 1 << 20);
    small.append(3);
    small.move_bases();
    assert_eq!((set_aside(&mut small, 1), small[1].files("groups")), (None, Vec::new()));

    let mut full = Cluster::of(1);
    full.append(3);
    full.move_bases();
    full.set_free(1, RESERVE_BYTES - 1);
    assert_eq!((set_aside(&mut full, 1), full[1].files("groups")), (None, Vec::new()));

    let mut unwanted = Cluster::of(1);
    unwanted.append(3);
    for _ in 0..3 {
        let Node { host, wanted, .. } = &mut unwanted[1];
        host.set_aside(GROUP, (oneshot::channel().0, false), wanted);
        unwanted.settle();
    }
    assert!(unwanted[1].host.get(GROUP).is_none() && unwanted[1].files("groups").is_empty());
}

#[test]
fn files_are_worth_keeping_from_a_64th_of_a_segment_on_and_others_wait_for_nothing() {
    for (spare, is_kept) in [(0, true), (1, false)] {
        let mut cluster = Cluster::of(1);
        cluster.append(1);
        let bytes = cluster[1].hosted().segments.bytes();
        let Node { host, wanted, .. } = &mut cluster[1];
        host.node.options.segments.segment_bytes = 64 * (bytes + spare);
        assert_eq!(host.set_aside(GROUP, (oneshot::channel().0, false), wanted), !is_kept);
        assert_eq!(set_aside(&mut cluster, 1).is_some(), is_kept);
    }
}

#[test]
fn an_idle_group_rests_and_costs_nothing_until_it_is_used() {
    let mut cluster = Cluster::of(3);
    cluster.append(1);
    assert_eq!(cluster.until(|cluster| is_quiescent(cluster, 1)), QUIET_TICKS);
    cluster.ticks(1);
    cluster.sent.clear();
    cluster.ticks(100);
    assert!(cluster.sent.is_empty() && (1..=3).all(|node| cluster[node].host.node.awake.is_empty()));
    assert_eq!(cluster.commit(&record()), cluster.time, "it knows how late it is");
    assert_eq!(cluster[1].host.lags()[&GROUP], [1, 2, 3].map(|node| (NodeId(node), 0)));
    cluster.silent.insert(1);
    assert!(cluster.until(|cluster| cluster.leader().is_some()) <= 20, "its followers have ticks again");
}

#[test]
fn a_follower_that_rested_and_then_leads_knows_how_late_it_is() {
    let mut cluster = Cluster::of(3);
    (1..=3).for_each(|node| cluster[node].host.set_jumps(JumpNotices::Yes(balsa_common::level::Level::NEWEST)));
    cluster.append(1);
    cluster.ticks(QUIET_TICKS + 300);
    cluster.cut(1);
    cluster.until(|cluster| cluster.leader().is_some());
    assert_eq!(cluster.commit(&record()), cluster.time);
    assert_eq!(cluster[2].notes().jumps, 0, "ticks account for the quiet time");
}

#[test]
fn a_replica_rests_only_if_a_broken_link_would_wake_it() {
    let mut cluster = Cluster::of(3);
    cluster[2].host.node.connected.remove(&NodeId(1));
    cluster.until(|cluster| is_quiescent(cluster, 1));
    assert!(!is_quiescent(&cluster, 2) && is_quiescent(&cluster, 3));
}

#[test]
fn a_jump_of_the_clock_is_told_to_groups_that_are_there_and_to_those_that_come() {
    let (mut cluster, other) = (Cluster::of(1), GroupId(8));
    cluster[1].host.set_jumps(JumpNotices::Yes(balsa_common::level::Level::NEWEST));
    cluster.found(other, &[1]);
    for group in [GROUP, other] {
        cluster.propose_to(1, group, &record()).unwrap();
    }
    cluster.ticks(2 * QUIET_TICKS);
    cluster.time = cluster.time.plus(3_600_000);
    let present = cluster.present();
    cluster[1].host.set_present(present);
    for group in [GROUP, other] {
        cluster.propose_to(1, group, &record()).unwrap();
        let replica = &cluster[1].host.get(group).unwrap().replica;
        assert_eq!((replica.timestamp(), replica.machine().jumps), (present.time, 1));
    }
}

#[test]
fn a_bound_of_memory_holds_for_groups_that_are_there_and_for_those_that_come() {
    let (mut cluster, other) = (Cluster::of(3), GroupId(8));
    cluster.silent.insert(3);
    cluster[1].host.peer_lost(NodeId(3));
    cluster.append(5);
    cluster.move_bases();
    let in_memory = |cluster: &Cluster, group| {
        let hosted = cluster[1].host.get(group).unwrap();
        let frames = hosted.segments.frames(hosted.segments.first_index()..hosted.replica.applied_index(), 1);
        (hosted.replica.held().applied_bytes > 0, matches!(frames, balsa_storage::segments::LocatedFrames::Cached(_)))
    };
    assert_eq!(in_memory(&cluster, GROUP), (true, true));
    cluster[1].host.set_cache_bytes(0, 0);
    assert_eq!(in_memory(&cluster, GROUP), (false, false));
    cluster.found(other, &[1, 2, 3]);
    cluster.propose_to(1, other, &record()).unwrap();
    let Node { host, wanted, .. } = &mut cluster[1];
    host.move_base(other, wanted);
    cluster.settle();
    assert_eq!(in_memory(&cluster, other), (false, false));
}

#[test]
fn each_record_is_counted_once_by_the_replica_that_led() {
    let mut cluster = Cluster::of(3);
    cluster.append(2);
    cluster.commit("trim 1");
    cluster[1].host.transfer(GROUP, NodeId(2)).unwrap();
    cluster.settle();
    cluster.append(1);
    let [first, second, third] = [1, 2, 3].map(|node| cluster[node].hosted().figures());
    assert_eq!([first, second, third].map(|figures| figures.led.records), [2, 1, 0]);
    assert_eq!((first.led.bytes, first.start, first.tail), (2 * second.led.bytes, Offset(1), Offset(3)));
    assert!(second.led.bytes > 900);
    assert_eq!((first.led.since(second.led), second.led.since(first.led)), (second.led, second.led));
    assert_eq!(third.led, Volume::default());
}

#[test]
fn an_older_program_ends_at_a_command_or_a_state_that_it_does_not_know() {
    let mut cluster = Cluster::of(3);
    cluster.may_fail = true;
    cluster.reboot(3, |options| options.replica.level = Level::FIRST).unwrap();
    cluster.link(3);
    cluster.commit("level 3");
    cluster.ticks(5);
    assert!(matches!(cluster[3].failure, Some(HostError::UnknownCommand { group: GROUP, .. })));
    assert_eq!(cluster[3].notes().level, 0);
    cluster.move_bases();
    let refused = cluster.reboot(2, |options| options.replica.level = Level::FIRST).unwrap_err();
    assert!(matches!(refused, HostError::NewerState { .. }) && !refused.is_corruption());
}

#[test]
fn a_group_that_cannot_begin_ends_the_node() {
    let mut cluster = Cluster::empty(1, |_| ());
    let (base, Node { host, wanted, .. }) = (Base { state: "x".into(), ..founding_base(&[1]) }, &mut cluster[1]);
    host.host(GROUP, id(1), base, None, wanted);
    assert!(host.take_failure().is_some_and(|failure| failure.is_corruption()));
}

#[test]
fn the_log_tells_of_leaders_of_removals_and_of_messages_that_no_sound_peer_sends() {
    let mut cluster = Cluster::of(3);
    cluster[1].host.transfer(GROUP, NodeId(2)).unwrap();
    cluster.ticks(2);
    let told = |node: &Node| [node.logged("this node became leader"), node.logged("is no longer leader")];
    assert_eq!([1, 2, 3].map(|node| told(&cluster[node])), [[1, 1], [1, 0], [0, 0]]);
    cluster.change(MemberChange::Remove(id(3)));
    cluster.ticks(2);
    assert_eq!([1, 2].map(|node| cluster[node].logged("no longer a member")), [0, 0]);

    let mut message = Message { from: id(2).0, to: id(1).0, term: 3, ..Message::default() };
    message.set_msg_type(MessageType::MsgHeartbeat);
    let Node { host, wanted, .. } = &mut cluster[1];
    host.step(NodeId(2), GROUP, Message { to: ReplicaId::new(NodeId(1), 2).0, ..message.clone() }, wanted);
    assert_eq!(cluster[1].logged("Raft message rejected"), 0, "it was for another replica of this node");
    let Node { host, wanted, .. } = &mut cluster[1];
    host.step(NodeId(2), GROUP, Message { term: 0, ..message }, wanted);
    assert_eq!(cluster[1].logged("Raft message rejected"), 1);
}

/// The simulator's rules are blind to what an onlooker is not shown.
#[test]
fn an_onlooker_sees_each_step() {
    let mut cluster = Cluster::of(2);
    cluster.append(1);
    cluster.move_bases();
    remove(&mut cluster[1], 1);
    let (node, from) = (&cluster[1], |node| cluster.sent.iter().filter(|sent| sent.from == id(node).0).count());
    assert_eq!(
        ["opened", "base", "removed", "sent", "received"].map(|step| node.observed(step)),
        [1, 1, 1, from(1), from(2)]
    );
    assert!(node.observed("taken") > 0 && node.observed("taken") == node.observed("persisted"));
}

#[test]
fn a_replica_that_learns_of_its_removal_says_so_and_stays() {
    let mut cluster = Cluster::of(3);
    cluster[2].is_slow = true;
    cluster.change(MemberChange::Remove(id(3)));
    let commit = cluster[1].applied().0;
    let mut told = Message { from: id(1).0, to: id(3).0, term: 2, commit, ..Message::default() };
    told.set_msg_type(MessageType::MsgHeartbeat);
    let Node { host, wanted, .. } = &mut cluster[3];
    host.step(NodeId(1), GROUP, told, wanted);
    cluster.settle();
    assert_eq!((cluster[3].logged("no longer a member"), cluster[3].applied().0), (1, commit));
}

#[test]
fn a_write_is_made_only_of_what_must_be_durable() {
    let mut cluster = Cluster::of(3);
    cluster.append(1);
    let written = [1, 2].map(|node| cluster[node].disk.operations());
    cluster.ticks(10);
    assert_eq!([1, 2].map(|node| cluster[node].disk.operations()), written, "heartbeats and commits are not");
    for node in [1, 2] {
        cluster[node].is_slow = true;
    }
    cluster.ticks(25);
    assert!(!cluster[1].host.is_retired());
}

#[test]
fn the_first_command_after_a_quiet_time_is_stamped_with_the_present() {
    let mut cluster = Cluster::of(1);
    cluster.ticks(2 * QUIET_TICKS);
    let (token, command) = (cluster.token(), super::cluster::commands("trim 0"));
    let stamp = cluster[1].host.act(GROUP, |hosted| {
        hosted.replica.propose(command, token);
        hosted.replica.time.stamp()
    });
    assert_eq!(stamp, Some(cluster.time));
}

#[test]
fn a_group_is_shown_from_the_moment_at_which_it_is_hosted() {
    let mut cluster = Cluster::empty(1, |_| ());
    cluster.host(GROUP, id(1), &[1]);
    assert!(cluster[1].wanted.views.contains_key(&GROUP));
}

#[test]
fn a_group_that_is_awake_stamps_a_new_present_before_its_next_tick() {
    let mut cluster = Cluster::of(1);
    cluster.time = cluster.time.plus(3_600_000);
    let present = cluster.present();
    cluster[1].host.set_present(present);
    assert_eq!(cluster.commit(&record()), present.time);
}
