//! How fast a replica that comes to a group learns its log.

use super::cluster::{id, Cluster};
use super::node::{now, Node, GROUP};
use crate::effects::Fetch;
use crate::jobs::{JobDone, Owner};
use crate::membership::MemberChange;
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId};
use raft::eraftpb::Entry;

const RECORDS: u64 = 8;
const OTHER: GroupId = GroupId(8);

/// Node 1 leads a log that is in its files alone; a piece of it holds one record, and a tick has room for one piece.
/// Node 2 is silent, and has none of it. Node 3 leads another group, which node 1 follows.
fn with_cold_log(as_learner: bool) -> Cluster {
    let mut cluster = Cluster::empty(3, |options| {
        (options.catch_up_tick_bytes, options.replica.message_bytes_max) = (1, 1_000);
        (options.segments.tail_cache_bytes, options.replica.log_cache_bytes_max) = (0, 0);
    });
    let voters: &[u32] = if as_learner { &[1] } else { &[1, 2, 3] };
    cluster.found(GROUP, voters);
    cluster.found(OTHER, &[3, 1]);
    cluster.found(GroupId::CATALOG, &[3, 1]);
    cluster.host(GROUP, id(2), voters);
    cluster.cut(2);
    cluster.append(RECORDS as usize);
    if as_learner {
        cluster.change(MemberChange::AddLearner(id(2)));
    }
    cluster.move_bases();
    cluster.ticks(15);
    cluster
}

/// In how many ticks node 2 gets records, while `meanwhile` happens before each.
fn ticks_of_feeding(cluster: &mut Cluster, meanwhile: impl Fn(&mut Cluster)) -> usize {
    meanwhile(cluster);
    cluster.link(2);
    let mut ticks = 0;
    for _ in 0..50 {
        let before = cluster[2].notes().tail;
        meanwhile(cluster);
        cluster.ticks(1);
        ticks += usize::from(cluster[2].notes().tail > before);
        if cluster[2].notes().tail >= RECORDS {
            return ticks;
        }
    }
    panic!("it never catches up");
}

fn small_append(cluster: &mut Cluster) {
    cluster.propose_to(3, OTHER, "append x").unwrap();
}

#[test]
fn a_newcomer_is_fed_at_once_while_no_client_appends() {
    assert_eq!(ticks_of_feeding(&mut with_cold_log(true), |_| ()), 1);
    for leader in [3, 1] {
        let mut cluster = with_cold_log(true);
        cluster[3].host.transfer(GroupId::CATALOG, NodeId(leader)).unwrap();
        cluster.settle();
        let changes_catalog = |cluster: &mut Cluster| drop(cluster.propose_to(leader, GroupId::CATALOG, "append x"));
        assert_eq!(ticks_of_feeding(&mut cluster, changes_catalog), 1, "the catalog is led by node {leader}");
    }
}

#[test]
fn beside_appends_to_any_group_a_newcomer_gets_a_piece_in_each_tick() {
    assert!(ticks_of_feeding(&mut with_cold_log(true), small_append) >= RECORDS as usize - 2);
    let own_append = |cluster: &mut Cluster| _ = cluster.commit("append x");
    assert!(ticks_of_feeding(&mut with_cold_log(true), own_append) >= RECORDS as usize - 2);
}

#[test]
fn a_newcomer_is_fed_faster_than_clients_append() {
    assert!(ticks_of_feeding(&mut with_cold_log(true), |cluster| cluster.append(2)) <= 3);
}

#[test]
fn a_voter_that_was_away_waits_for_nobody() {
    assert_eq!(ticks_of_feeding(&mut with_cold_log(false), small_append), 1);
}

#[test]
fn a_voter_is_not_throttled_because_its_group_has_a_learner() {
    let mut cluster = with_cold_log(false);
    cluster.silent.insert(4);
    cluster.change(MemberChange::AddLearner(id(4)));
    cluster[1].host.set_copy_limit(Some(1));
    assert_eq!(ticks_of_feeding(&mut cluster, small_append), 1);
}

#[test]
fn what_waited_is_read_at_once_when_the_appends_are_over() {
    let mut cluster = with_cold_log(true);
    cluster.commit("append x");
    cluster.ticks(7);
    cluster.link(2);
    cluster.ticks(3);
    assert!((1..RECORDS).contains(&cluster[2].notes().tail));
    cluster.ticks(1);
    assert_eq!(cluster[2].notes().tail, RECORDS + 1);
}

#[test]
fn newcomers_of_two_groups_share_one_rate_in_the_order_in_which_they_asked() {
    let mut cluster = with_cold_log(true);
    let second = GroupId(9);
    cluster.found(second, &[1]);
    cluster.host(second, id(2), &[1]);
    (0..RECORDS).for_each(|_| _ = cluster.propose_to(1, second, &super::cluster::record()).unwrap());
    let (token, node) = (cluster.token(), &mut cluster[1]);
    node.host.act(second, |hosted| hosted.replica.change_members(&[MemberChange::AddLearner(id(2))], token));
    node.host.move_base(second, &mut node.wanted);
    cluster.ticks(1);
    cluster.link(2);
    let tails =
        |cluster: &Cluster| [GROUP, second].map(|group| cluster[2].host.get(group).unwrap().replica.machine().tail);
    for _ in 0..RECORDS {
        small_append(&mut cluster);
        cluster.ticks(1);
    }
    let [one, other] = tails(&cluster);
    assert!(one + other <= RECORDS + 1 && one.abs_diff(other) <= 2 && other > 0, "{one} {other}");
}

#[test]
fn a_read_that_waited_is_of_128_kib_beside_appends_of_all_that_was_asked_without_and_for_its_own_replica_alone() {
    let later = ReplicaId::new(NodeId(1), 2);
    for (replica, ticks, expected) in [(id(1), 10, Some(128 << 10)), (id(1), 11, Some(1 << 20)), (later, 11, None)] {
        let mut cluster = with_cold_log(true);
        let fetch = Fetch::Entries { number: 1, lo: LogIndex(2), hi: LogIndex(4), bytes_max: 1 << 20 };
        let Node { host, wanted, .. } = &mut cluster[1];
        host.node.note_appended(0);
        let feeds = [(); 2].map(|()| host.node.may_catch_up_now(Owner { group: GROUP, replica }, fetch).is_some());
        assert_eq!(feeds, [true, false]);
        host.node.tick += ticks;
        host.feed(wanted);
        let read = wanted.jobs.pop_front().map(|job| match now(job) {
            JobDone::FetchedEntries { fetch: Fetch::Entries { bytes_max, .. }, .. } => bytes_max,
            _ => panic!("entries were asked for"),
        });
        assert_eq!(read, expected, "{replica} after {ticks} ticks");
    }
}

#[test]
fn a_large_entry_uses_up_the_allowance_of_later_ticks_while_clients_append() {
    let mut cluster = with_cold_log(true);
    small_append(&mut cluster);
    cluster[1].host.node.note_caught_up(&[Entry { data: vec![0; 10_000_000].into(), ..Entry::default() }]);
    cluster.link(2);
    for _ in 0..10 {
        small_append(&mut cluster);
        cluster.ticks(1);
    }
    assert_eq!(cluster[2].notes().tail, 0);
    assert_eq!(ticks_of_feeding(&mut cluster, |_| ()), 1);
}

#[test]
fn beside_appends_a_learner_gets_more_in_every_second_tick_as_long_as_it_acknowledges() {
    let mut cluster = with_cold_log(true);
    cluster[1].host.node.options.catch_up_spare_bytes = 2_000;
    assert!(ticks_of_feeding(&mut cluster, small_append) <= 2);

    let mut cluster = with_cold_log(true);
    let fetch = Fetch::Entries { number: 1, lo: LogIndex(2), hi: LogIndex(4), bytes_max: 1 << 20 };
    let Node { host, wanted, .. } = &mut cluster[1];
    (host.node.options.catch_up_spare_bytes, host.node.options.catch_up_tick_bytes) = (2, 0);
    let mut released = Vec::new();
    for _ in 0..4 {
        host.node.tick += 1;
        host.node.note_appended(0);
        host.feed(wanted);
        wanted.jobs.clear();
        assert!(host.node.may_catch_up_now(Owner { group: GROUP, replica: id(1) }, fetch).is_none());
        host.release_catch_up(wanted);
        released.push(!wanted.jobs.is_empty());
    }
    assert!(released.windows(2).all(|pair| pair[0] != pair[1]), "{released:?}");
}

#[test]
fn under_a_limit_a_read_waits_until_the_one_before_it_is_counted() {
    let mut cluster = with_cold_log(true);
    let fetch = Fetch::Entries { number: 1, lo: LogIndex(2), hi: LogIndex(4), bytes_max: 1 << 20 };
    let Node { host, wanted, .. } = &mut cluster[1];
    host.set_copy_limit(Some(1 << 30));
    let started = [(); 3].map(|()| host.node.may_catch_up_now(Owner { group: GROUP, replica: id(1) }, fetch).is_some());
    assert_eq!(started, [true, false, false]);
    host.node.note_caught_up(&[]);
    host.release_catch_up(wanted);
    assert_eq!(wanted.jobs.len(), 1);
}

#[test]
fn an_operators_limit_applies_with_and_without_appends_until_it_is_removed() {
    let record_bytes = super::cluster::record().len() as u64;
    for meanwhile in [small_append, |_: &mut Cluster| ()] {
        let mut cluster = with_cold_log(true);
        let host = &mut cluster[1].host;
        (host.node.options.catch_up_spare_bytes, host.node.options.catch_up_tick_bytes) = (1 << 30, 1 << 30);
        host.set_copy_limit(Some(record_bytes / 4 * 1_000 / host.node.options.replica.tick_ms));
        cluster.link(2);
        for _ in 0..16 {
            meanwhile(&mut cluster);
            cluster.ticks(1);
        }
        let copied = cluster[2].notes().tail;
        assert!((3..=5).contains(&copied), "{copied} records in 16 ticks, at one in four");
        cluster[1].host.set_copy_limit(None);
        cluster.ticks(1);
        assert_eq!(cluster[2].notes().tail, RECORDS);
    }
}
