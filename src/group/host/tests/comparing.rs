//! Replicas compare their states, and one whose state differs serves nobody.

use super::cluster::{id, record, Cluster, LARGE};
use super::healing::ask;
use super::node::{Node, GROUP};
use crate::digests::StateDigest;
use crate::effects::Answer;
use crate::host::{CommandError, HostError};
use crate::membership::MemberChange;
use crate::quarantine::DivergenceKind::{self, Condemned, Disputed};
use balsa_common::ids::{Digest, GroupId, LogIndex, NodeId, ReplicaId};
use balsa_peers::Piece;
use balsa_storage::disk::sim::OperationKind;
use futures::channel::oneshot;
use raft::eraftpb::MessageType;
use std::io::ErrorKind;

/// A log that has not moved for so long is compared.
const REST_TICKS: u64 = 100;
const IN_DOUBT: &str = "waiting for the digests of the remaining replicas";

fn comparing(nodes: u32) -> Cluster {
    let mut cluster = Cluster::of(nodes);
    cluster.append(2);
    cluster.compares = true;
    cluster.ticks(1);
    cluster
}

/// A bit flips in a node's memory.
fn corrupt(node: &mut Node, group: GroupId, bit: u64) {
    node.host.groups.get_mut(&group).unwrap().replica.machine.sum ^= bit;
}

/// The log's time enters its next stretch, so that the next entry is a milestone.
fn milestone(cluster: &mut Cluster, group: GroupId) {
    cluster.time = cluster.time.plus(10_000);
    cluster.ticks(1);
    let leader = cluster.leader().unwrap();
    let (token, command) = (cluster.token(), super::cluster::commands("weigh 0"));
    cluster[leader].host.act(group, |hosted| hosted.replica.propose(command, token));
    cluster.settle();
}

fn verdict(cluster: &Cluster, node: u32) -> Option<DivergenceKind> {
    let kind = cluster[node].host.differing().first().map(|differing| differing.verdict.kind);
    assert_eq!(cluster[node].host.serving(GROUP).is_none(), kind.is_some());
    kind
}

/// A replica hears a digest of the entry that it has applied last, or of one before.
fn hear(cluster: &mut Cluster, (from, to): (u32, u32), index: LogIndex, digest: Digest) {
    let Node { host, wanted, .. } = &mut cluster[to];
    host.hear_digest(GROUP, StateDigest { from: id(from), to: id(to), index, digest, asks: false }, wanted);
    cluster.settle();
}

fn digest(cluster: &Cluster, node: u32) -> Digest {
    crate::machine::StateMachine::digest(cluster[node].notes())
}

#[test]
fn a_log_is_compared_once_when_it_has_come_to_rest() {
    let mut cluster = comparing(3);
    cluster.ticks(REST_TICKS / 2);
    cluster.commit("weigh 0");
    let before = cluster[1].host.agreed();
    assert_eq!(cluster.until(|cluster| cluster[1].host.agreed() > before), REST_TICKS);
    cluster.digests.clear();
    cluster.ticks(2 * REST_TICKS);
    assert!(cluster.digests.is_empty() && (1..=3).all(|node| cluster[node].host.agreed() == before + 1));
    assert_eq!((cluster[1].wanted.begun, cluster[1].logged(IN_DOUBT)), ((0, 0), 0));
}

#[test]
fn no_digest_leaves_before_all_nodes_understand_them_or_where_there_is_one_voter() {
    let mut older = Cluster::of(3);
    milestone(&mut older, GROUP);
    let mut alone = comparing(1);
    milestone(&mut alone, GROUP);
    assert!(older.digests.is_empty() && alone.digests.is_empty());
}

#[test]
fn a_large_state_is_hashed_aside_and_one_at_a_time() {
    let mut cluster = comparing(3);
    cluster.commit(&format!("weigh {LARGE}"));
    (cluster[1].holds_jobs, cluster.digests) = (true, Vec::new());
    cluster.ticks(REST_TICKS);
    cluster.time = cluster.time.plus(10_000);
    cluster.ticks(1);
    cluster.commit("trim 0");
    cluster.ticks(REST_TICKS + 1);
    assert_eq!(cluster[1].wanted.begun, (1, 1));
    assert!(cluster.digests.iter().all(|digest| digest.from != id(1)));
    let before = cluster[1].host.agreed();
    cluster.release(1);
    cluster.ticks(1);
    assert_eq!(cluster[1].host.agreed(), before + 2, "the entry at which it rests is not forgotten");
}

#[test]
fn a_leader_that_a_majority_contradicts_serves_nobody_and_hands_over() {
    let mut cluster = comparing(3);
    corrupt(&mut cluster[1], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert_eq!([1, 2, 3].map(|node| verdict(&cluster, node)), [Some(Condemned), None, None]);
    assert_eq!(cluster.propose(1, &record()), Err(CommandError::NotHosted(GROUP)));
    assert!(cluster.leader().is_some_and(|leader| leader != 1) && cluster[1].host.doubts().is_empty());
    let from = cluster[1].applied();
    for piece in [Piece::Frames { from, end: from.next() }, Piece::Base { index: LogIndex(2) }, Piece::End] {
        cluster.move_bases();
        assert_eq!([1, 2].map(|node| ask(&mut cluster, node, GROUP, piece).is_some()), [false, true], "{piece:?}");
    }
    cluster.digests.clear();
    milestone(&mut cluster, GROUP);
    assert!(cluster.digests.iter().all(|digest| digest.from != id(1)), "it is no witness");
}

#[test]
fn whoever_waits_at_a_replica_that_is_fenced_is_answered() {
    let mut cluster = comparing(3);
    cluster.silent.insert(3);
    corrupt(&mut cluster[1], GROUP, 1);
    milestone(&mut cluster, GROUP);
    cluster.silent.insert(2);
    let (index, right) = (cluster[1].applied(), digest(&cluster, 2));
    let waiting = cluster.propose(1, &record()).unwrap();
    hear(&mut cluster, (3, 1), index, right);
    assert!(matches!(cluster.answer(waiting), Some(Answer::Failed(error)) if error.may_have_happened()));
}

#[test]
fn a_condemned_replica_goes_only_with_its_verdict_on_disk_and_leaves_its_files() {
    let mut cluster = Cluster::tuned(3, |options| options.segments.segment_bytes = 1 << 20);
    cluster.compares = true;
    corrupt(&mut cluster[3], GROUP, 1);
    cluster[3].fail_next(OperationKind::Create, "evidence", ErrorKind::StorageFull);
    milestone(&mut cluster, GROUP);
    let set_aside = |cluster: &mut Cluster| {
        let ((new_owner, mut left), Node { host, wanted, .. }) = (oneshot::channel(), &mut cluster[3]);
        host.set_aside(GROUP, (new_owner, false), wanted);
        cluster.settle();
        left.try_recv().ok().flatten()
    };
    assert!((0..5).all(|_| set_aside(&mut cluster).is_none()));
    assert!(cluster.until(|cluster| cluster[3].host.differing()[0].is_to_go) <= REST_TICKS);
    cluster.restart(3);
    assert!(cluster[3].hosted().is_diverged() && cluster[3].host.differing()[0].is_to_go);
    cluster.until(|cluster| cluster[3].applied() == cluster[1].applied());
    assert!((0..5).any(|_| set_aside(&mut cluster).is_some()));
    cluster.ticks(REST_TICKS);
    assert!(!cluster[3].host.differing()[0].is_hosted);
    let file = cluster[3].files(".condemned").remove(0);
    cluster[3].disk.lose_file(&file);
    assert!(cluster.until(|cluster| cluster[3].host.differing().is_empty()) <= REST_TICKS, "an operator removed it");
}

#[test]
fn a_verdict_stays_with_its_replica_though_its_file_is_removed() {
    let mut cluster = comparing(3);
    corrupt(&mut cluster[3], GROUP, 1);
    milestone(&mut cluster, GROUP);
    let file = cluster[3].files(".condemned").remove(0);
    cluster[3].disk.lose_file(&file);
    let (index, own) = (cluster[3].applied(), digest(&cluster, 3));
    hear(&mut cluster, (1, 3), index, own);
    cluster.ticks(REST_TICKS);
    assert_eq!(verdict(&cluster, 3), Some(Condemned));
}

#[test]
fn a_dispute_stops_all_replicas_until_a_majority_has_one_state_again() {
    let mut cluster = comparing(2);
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert_eq!([1, 2].map(|node| verdict(&cluster, node)), [Some(Disputed); 2]);
    assert!(!cluster[1].host.differing()[0].is_to_go && cluster[1].files(".disputed").len() == 1);
    assert!(ask(&mut cluster, 1, GROUP, Piece::End).is_some(), "an operator may have its log taken over");
    milestone(&mut cluster, GROUP);
    assert_eq!(cluster[1].logged("replica states have diverged and no majority agrees"), 1);
    cluster.restart(2);
    assert_eq!(verdict(&cluster, 2), Some(Disputed));
    cluster.until(|cluster| [1, 2].map(|node| verdict(cluster, node)) == [None; 2]);
    assert!(cluster[1].files("evidence").is_empty() && cluster[2].files("evidence").is_empty());
}

#[test]
fn a_dispute_that_ends_while_its_verdict_is_written_leaves_none() {
    let mut cluster = comparing(2);
    cluster[1].holds_jobs = true;
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert_eq!((verdict(&cluster, 1), cluster[1].wanted.jobs.len()), (None, 1));
    cluster.release(1);
    assert!(cluster[1].files("evidence").is_empty());
}

#[test]
fn what_is_heard_of_an_earlier_entry_condemns_but_neither_begins_nor_ends_a_dispute() {
    let mut cluster = comparing(3);
    milestone(&mut cluster, GROUP);
    let (earlier, right) = (cluster[1].applied(), digest(&cluster, 1));
    milestone(&mut cluster, GROUP);
    hear(&mut cluster, (2, 1), earlier, Digest([2; 32]));
    hear(&mut cluster, (3, 1), earlier, Digest([3; 32]));
    assert_eq!(verdict(&cluster, 1), None);
    (2..=3).for_each(|node| corrupt(&mut cluster[node], GROUP, node.into()));
    milestone(&mut cluster, GROUP);
    hear(&mut cluster, (2, 1), earlier, right);
    assert_eq!(verdict(&cluster, 1), Some(Disputed));
    hear(&mut cluster, (2, 1), earlier, Digest([3; 32]));
    assert_eq!(verdict(&cluster, 1), Some(Condemned));
}

#[test]
fn a_leader_in_doubt_serves_and_gives_nobody_its_state() {
    let mut cluster = comparing(3);
    cluster.cut(3);
    corrupt(&mut cluster[1], GROUP, 1);
    cluster.append(10);
    cluster.commit("trim 11");
    milestone(&mut cluster, GROUP);
    assert_eq!((verdict(&cluster, 1), cluster[1].host.doubts()), (None, vec![(GROUP, NodeId(2))]));
    let index = cluster[1].hosted().segments.first_index();
    assert_eq!(ask(&mut cluster, 1, GROUP, Piece::Base { index }), None);
    cluster.link(3);
    cluster.ticks(REST_TICKS);
    let warnings = cluster[1].logged(IN_DOUBT);
    cluster.ticks(REST_TICKS);
    assert_eq!((cluster.count(MessageType::MsgSnapshot, 3), cluster[1].logged(IN_DOUBT)), (0, warnings + 1));
    milestone(&mut cluster, GROUP);
    assert_eq!(cluster[1].logged(IN_DOUBT), warnings + 2, "also while the log moves");
    cluster.cut(2);
    assert!(cluster[1].host.doubts().is_empty(), "an operator has stopped the node that is not to be trusted");
    cluster.until(|cluster| cluster.count(MessageType::MsgSnapshot, 3) > 0);
}

#[test]
fn a_doubt_ends_when_the_other_voter_agrees_or_goes_and_not_by_older_news() {
    let mut cluster = comparing(3);
    cluster.cut(3);
    milestone(&mut cluster, GROUP);
    let (earlier, right) = (cluster[1].applied(), digest(&cluster, 1));
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    hear(&mut cluster, (3, 1), earlier, right);
    let index = cluster[1].applied();
    hear(&mut cluster, (4, 1), index, Digest([4; 32]));
    assert_eq!(cluster[1].host.doubts(), [(GROUP, NodeId(2))]);
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert!(cluster[1].host.doubts().is_empty());
}

#[test]
fn a_voter_that_was_away_is_asked_again_and_decides() {
    let mut cluster = comparing(3);
    cluster.commit("weigh 0");
    cluster.cut(3);
    corrupt(&mut cluster[2], GROUP, 1);
    cluster.until(|cluster| !cluster[1].host.doubts().is_empty());
    cluster.ticks(REST_TICKS / 2);
    cluster.link(3);
    assert!(cluster.until(|cluster| verdict(cluster, 2) == Some(Condemned)) <= REST_TICKS);
    cluster.until(|cluster| cluster[1].host.doubts().is_empty());
    cluster.ticks(REST_TICKS);
    cluster.digests.clear();
    cluster.link(3);
    cluster.ticks(2);
    assert!(cluster.digests.is_empty(), "all have told");
}

#[test]
fn a_learner_is_judged_by_the_voters_and_judges_nobody() {
    let mut cluster = Cluster::empty(3, |_| ());
    cluster.found(GROUP, &[1, 2]);
    cluster.host(GROUP, id(3), &[1, 2]);
    cluster.change(MemberChange::AddLearner(id(3)));
    cluster.until(|cluster| cluster[3].applied() == cluster[1].applied());
    cluster.compares = true;
    corrupt(&mut cluster[3], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert_eq!([1, 2, 3].map(|node| verdict(&cluster, node)), [None, None, Some(Condemned)]);
    let told_unasked =
        |from| cluster.digests.iter().filter(|told| (told.from, told.to) == (id(from), id(3)) && !told.asks).count();
    assert_eq!([1, 2].map(told_unasked), [2, 2], "once unasked: it may have asked too early");
    assert_eq!((cluster[1].host.doubts(), cluster[3].observed("fenced")), (Vec::new(), 1));
}

#[test]
fn a_node_whose_catalog_is_condemned_ends_once_the_verdict_is_on_disk() {
    let mut cluster = comparing(3);
    cluster.found(GroupId::CATALOG, &[1, 2, 3]);
    (cluster.may_fail, cluster[3].holds_jobs) = (true, true);
    corrupt(&mut cluster[3], GroupId::CATALOG, 1);
    cluster.propose_to(1, GroupId::CATALOG, "weigh 0").unwrap();
    milestone(&mut cluster, GroupId::CATALOG);
    assert!(cluster[3].failure.is_none());
    cluster.release(3);
    assert!(matches!(cluster[3].failure, Some(HostError::CatalogDiffers { .. })));
    assert_eq!(cluster[3].files("evidence/0.condemned").len(), 1);
}

#[test]
fn a_digest_that_a_broken_link_lost_is_told_again() {
    let mut cluster = comparing(3);
    cluster.commit("weigh 0");
    cluster.cut(3);
    cluster.ticks(2 * REST_TICKS);
    cluster.digests.clear();
    cluster[1].host.peer_up(NodeId(2));
    cluster.ticks(REST_TICKS);
    assert!(cluster.digests.is_empty() && cluster[1].logged(IN_DOUBT) == 0, "node 2 has told");
    cluster.link(3);
    cluster.ticks(1);
    assert!(cluster.digests.iter().any(|told| (told.from, told.to, told.asks) == (id(1), id(3), true)));
}

#[test]
fn a_leader_in_a_dispute_feeds_no_newcomer_with_its_state() {
    let mut cluster = Cluster::empty(3, |_| ());
    cluster.found(GROUP, &[1, 2]);
    cluster.change(MemberChange::AddLearner(id(3)));
    cluster.append(10);
    cluster.commit("trim 9");
    cluster.compares = true;
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    cluster.host(GROUP, id(3), &[1, 2]);
    cluster.ticks(30);
    assert_eq!((verdict(&cluster, 1), cluster.count(MessageType::MsgSnapshot, 3)), (Some(Disputed), 0));
}

#[test]
fn a_doubt_ends_with_the_membership_of_the_voter_that_caused_it() {
    let mut cluster = comparing(3);
    cluster.unheard = Some(3);
    corrupt(&mut cluster[2], GROUP, 1);
    milestone(&mut cluster, GROUP);
    assert!(!cluster[1].host.doubts().is_empty());
    cluster.change(MemberChange::Remove(id(2)));
    assert!(cluster[1].host.doubts().is_empty());
}

#[test]
fn a_verdict_that_cannot_be_written_in_a_group_at_rest_is_tried_again() {
    let mut cluster = comparing(3);
    cluster.commit("weigh 0");
    corrupt(&mut cluster[3], GROUP, 1);
    (0..2).for_each(|_| cluster[3].fail_next(OperationKind::Create, "evidence", ErrorKind::StorageFull));
    cluster.until(|cluster| verdict(cluster, 3).is_some());
    assert_eq!(cluster.until(|cluster| cluster[3].host.differing()[0].is_to_go), 2 * REST_TICKS);
    assert_eq!(cluster[3].logged("WARN cannot save a replica's divergence marker; retrying, group: 7"), 2);
}

#[test]
fn a_dispute_about_the_catalog_ends_no_node() {
    let mut cluster = comparing(2);
    cluster.found(GroupId::CATALOG, &[1, 2]);
    corrupt(&mut cluster[2], GroupId::CATALOG, 1);
    milestone(&mut cluster, GroupId::CATALOG);
    assert_eq!(cluster[1].files("evidence/0.disputed").len(), 1);
}

#[test]
fn only_a_comparison_that_agrees_is_counted() {
    let mut cluster = comparing(3);
    corrupt(&mut cluster[3], GROUP, 1);
    let before = cluster[3].host.agreed();
    milestone(&mut cluster, GROUP);
    assert_eq!((verdict(&cluster, 3), cluster[3].host.agreed()), (Some(Condemned), before));
}

#[test]
fn a_digest_for_another_replica_of_this_node_is_not_heard() {
    let mut cluster = comparing(2);
    milestone(&mut cluster, GROUP);
    let (to, index) = (ReplicaId::new(NodeId(1), 2), cluster[1].applied());
    let Node { host, wanted, .. } = &mut cluster[1];
    host.hear_digest(GROUP, StateDigest { from: id(2), to, index, digest: Digest([2; 32]), asks: true }, wanted);
    assert_eq!((verdict(&cluster, 1), cluster[1].wanted.digests.len()), (None, 0));
}

#[test]
fn a_verdict_does_not_pass_to_the_next_replica_and_goes_with_its_file() {
    let mut cluster = comparing(3);
    corrupt(&mut cluster[3], GROUP, 1);
    milestone(&mut cluster, GROUP);
    let (index, Node { host, wanted, .. }) = (cluster[3].applied(), &mut cluster[3]);
    host.remove(GROUP, 1, wanted);
    cluster.host(GROUP, ReplicaId::new(NodeId(3), 2), &[1, 2, 3]);
    let [left] = &cluster[3].host.differing()[..] else { panic!("one replica differed") };
    assert_eq!((left.group, left.replica, left.verdict.index), (GROUP, id(3), index));
    assert!(!left.is_hosted && !left.is_to_go && !cluster[3].hosted().is_fenced());
    assert!(cluster[3].disk.lose_file(&cluster[3].files(".condemned")[0]));
    assert!(cluster.until(|cluster| cluster[3].host.differing().is_empty()) <= REST_TICKS);
}

#[test]
fn verdicts_are_written_one_at_a_time_and_a_node_ends_only_behind_the_one_that_condemns_its_catalog() {
    let (mut cluster, group) = (comparing(3), GroupId::CATALOG);
    cluster.found(group, &[1, 2, 3]);
    (cluster.may_fail, cluster[1].holds_jobs) = (true, true);
    (2..=3).for_each(|node| corrupt(&mut cluster[node], group, node.into()));
    milestone(&mut cluster, group);
    let (index, Node { host, wanted, .. }) = (cluster[1].host.differing()[0].verdict.index, &mut cluster[1]);
    for from in [id(2), id(3)] {
        host.hear_digest(group, StateDigest { from, to: id(1), index, digest: Digest([2; 32]), asks: false }, wanted);
    }
    assert_eq!(wanted.jobs.len(), 1);
    cluster.run_jobs(1);
    assert!(cluster[1].failure.is_none() && cluster[1].files("0.disputed").len() == 1);
    cluster.run_jobs(1);
    assert!(matches!(cluster[1].failure, Some(HostError::CatalogDiffers { index: at }) if at == index));
    assert_eq!(cluster[1].files("evidence"), [std::path::Path::new("/data/evidence/0.condemned")]);
}

#[test]
fn thirty_two_groups_that_came_to_rest_are_compared_in_a_tick() {
    let mut cluster = Cluster::empty(2, |_| ());
    let groups = || (1..=33).map(GroupId);
    groups().for_each(|group| [1, 2].into_iter().for_each(|node| cluster.host(group, id(node), &[1, 2])));
    cluster.ticks(1);
    cluster.compares = true;
    cluster.until(|cluster| cluster[1].host.agreed() > 0);
    assert_eq!(cluster[1].host.agreed(), 32);
    cluster.ticks(1);
    assert_eq!(cluster[1].host.agreed(), 33);
}

#[test]
fn the_log_tells_of_a_verdict_with_its_entry_and_who_has_which_digest() {
    let mut cluster = comparing(3);
    corrupt(&mut cluster[3], GROUP, 1);
    milestone(&mut cluster, GROUP);
    let start = |node| String::from_iter(digest(&cluster, node).0[..6].iter().map(|byte| format!("{byte:02x}")));
    let expected = format!(
        "ERRO this replica's state diverged from the majority; it stops serving and will be rebuilt, group: 7, \
         entry: 5, digests: {} on node 3, {} on node 1, {} on node 2",
        start(3),
        start(1),
        start(2)
    );
    assert_eq!(cluster[3].lines.with("diverged"), [expected]);
}

#[test]
fn among_five_a_doubt_names_the_voter_that_differs_and_ends_with_its_word_alone() {
    let mut cluster = comparing(5);
    (2..=5).for_each(|node| cluster[node].holds_jobs = true);
    cluster.commit(&format!("weigh {LARGE}"));
    cluster.until(|cluster| cluster.digests.iter().any(|told| told.index == cluster[1].applied()));
    let (index, own) = (cluster[1].applied(), digest(&cluster, 1));
    hear(&mut cluster, (2, 1), index, Digest([2; 32]));
    assert_eq!(cluster[1].host.doubts(), [(GROUP, NodeId(2))]);
    hear(&mut cluster, (3, 1), index, own);
    assert_eq!(cluster[1].host.doubts(), [(GROUP, NodeId(2))]);
    hear(&mut cluster, (3, 1), index, Digest([3; 32]));
    hear(&mut cluster, (2, 1), index, own);
    assert_eq!(cluster[1].host.doubts(), [(GROUP, NodeId(3))]);
    hear(&mut cluster, (3, 1), index, own);
    assert!(cluster[1].host.doubts().is_empty());
}

#[test]
fn a_doubt_ends_when_its_voter_agrees_at_a_later_entry_though_no_majority_has_told() {
    let mut cluster = comparing(5);
    (2..=5).for_each(|node| cluster[node].holds_jobs = true);
    let mut compared = |differs: bool| {
        cluster.commit(&format!("weigh {LARGE}"));
        cluster.until(|cluster| cluster.digests.iter().any(|told| told.index == cluster[1].applied()));
        let (index, own) = (cluster[1].applied(), digest(&cluster, 1));
        hear(&mut cluster, (2, 1), index, if differs { Digest([2; 32]) } else { own });
        cluster[1].host.doubts().len()
    };
    assert_eq!([compared(true), compared(false)], [1, 0]);
}

#[test]
fn a_condemned_replica_is_not_set_aside_while_its_verdict_is_written() {
    let mut cluster = comparing(3);
    cluster[3].holds_jobs = true;
    corrupt(&mut cluster[3], GROUP, 1);
    milestone(&mut cluster, GROUP);
    let Node { host, wanted, .. } = &mut cluster[3];
    assert!(!host.set_aside(GROUP, (oneshot::channel().0, false), wanted));
}
