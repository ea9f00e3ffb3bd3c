//! Which replica's log goes on, and what the account says of its end.

use super::*;
use crate::service::consumers::PartitionOffset;
use crate::stub::registration;
use crate::stub::serving::once_answered;
use balsa_common::ids::{Incarnation, LogIndex, Offset};
use balsa_common::level::Level;
use balsa_group::driver::stub::CopyRequest;
use balsa_group::driver::DriverRequest;
use balsa_group::machine::EntryStamp;
use balsa_state::catalog::NodeMark;
use balsa_state::catalog::NodeRegistration;
use balsa_storage::journal::base::Base;

/// A founder's log. It ends at offset ten times its index, and the last two records are not known to be committed.
fn log_of(node: u32, (term, index): (u64, u64), voters: &[u32], outgoing: &[u32]) -> LogEnd {
    let ids = |nodes: &[u32]| nodes.iter().map(|node| ReplicaId::founding(NodeId(*node)).0).collect();
    let (tail, timestamp) = (Offset(10 * index), TimestampMs(86_400_000));
    let mut base = Base { index: LogIndex(index), term: Term(term), tail, timestamp, ..Base::default() };
    (base.conf_state.voters, base.conf_state.voters_outgoing) = (ids(voters), ids(outgoing));
    LogEnd { replica: ReplicaId::founding(NodeId(node)), agreed: Offset(tail.0 - 2), base }
}

/// This node has these logs, and no others.
fn keep(stub: &ServingNode, logs: Vec<(GroupId, LogEnd)>) {
    stub.driver().script = Some(Box::new(move |request| {
        let DriverRequest::Copy { group, wanted: CopyRequest::End(reply) } = request else { return Some(request) };
        if let Some((_, log)) = logs.iter().find(|(of, _)| *of == group) {
            let _ = reply.send(Ok(log.clone()));
        }
        None
    }));
}

/// Recovers a partition, and returns the plan.
async fn recover(stub: &ServingNode, partition: (&str, u32), group: GroupId) -> RecoveryPlan {
    once_answered(async || match stub.service.recovery().recover_partition(partition, Some(group)).await {
        Err(ServiceError { cause: Cause::Overloaded(_), .. }) => None,
        outcome => Some(outcome.unwrap()),
    })
    .await
}

/// Source, founder and term of the one Raft group that takes over.
fn successor(stub: &ServingNode) -> (Option<GroupId>, u32, u64) {
    let successions: Vec<_> = stub.catalog().successions().collect();
    let [(_, it)] = successions[..] else { panic!("{successions:?}") };
    (it.source, it.founder.node().0, it.term.0)
}

#[tokio::test]
async fn the_log_with_the_highest_last_term_goes_on_and_of_those_the_longest() {
    let all = [1, 2, 3, 4, 5];
    for (here, there, survivor) in [((2, 9), (3, 5), 2), ((3, 5), (2, 9), 1), ((3, 4), (3, 5), 2), ((3, 5), (3, 4), 1)]
    {
        let stub = ServingNode::among(5).await;
        let group = stub.create_topic("t", 5);
        [3, 4, 5].into_iter().for_each(|node| give_up(&stub, node));
        keep(&stub, vec![(group, log_of(1, here, &all, &[]))]);
        let _second = stub.answer_as(2, move |_, _| LogEnd::encode(Some(&log_of(2, there, &all, &[])))).await;

        let plan = recover(&stub, ("t", 0), group).await;
        assert_eq!((plan.survivor, successor(&stub)), (Some(NodeId(survivor)), (Some(group), survivor, 1_003)));
        let account = format!(
            "t/0 resumes on node {survivor}; permanently retired: node 3, 4, 5. Any writes after this point are \
             lost:\nt/0 ends at offset 50, written {}; from offset 48 on, different records may have been \
             acknowledged",
            utc_text(TimestampMs(86_400_000))
        );
        assert_eq!([&*plan.account, &*stub.catalog().accounts().next().unwrap().text], [&*account; 2]);
        assert_eq!(stub.catalog().given_up().collect::<Vec<_>>(), [[3; 16], [4; 16], [5; 16]]);
    }
}

/// The catalog may not know the newest members.
#[tokio::test]
async fn a_survivor_that_can_be_elected_by_the_members_in_its_own_log_needs_no_recovery() {
    let (stub, [group, _]) = after_a_loss().await;
    for (voters, outgoing, has_majority) in [
        (&[1][..], &[][..], true),
        (&[1], &[1], true),
        (&[1, 2], &[], false),
        (&[1], &[1, 2, 3], false),
        (&[1, 2, 3], &[1], false),
    ] {
        keep(&stub, vec![(group, log_of(1, (2, 9), voters, outgoing))]);
        let refusal =
            stub.service.recovery().recover_partition(("t", 0), None).await.err().map(|error| error.to_string());
        let expected = has_majority.then_some("t/0 has a majority; there is nothing to recover");
        assert_eq!(refusal.as_deref(), expected, "{voters:?} {outgoing:?}");
    }
}

#[tokio::test]
async fn a_replica_that_never_got_an_entry_is_no_survivor() {
    let (stub, [group, _]) = after_a_loss().await;
    keep(&stub, vec![(group, log_of(1, (1, 1), &[1, 2, 3], &[]))]);
    let plan = recover(&stub, ("t", 0), group).await;
    assert_eq!((plan.survivor, successor(&stub)), (None, (None, 1, 1_000)));
    assert!(plan.account.ends_with("\nt/0 has nothing left, and begins at offset 0 again"), "{}", plan.account);
}

#[tokio::test]
async fn nothing_is_recovered_while_a_node_that_was_given_up_answers() {
    let (stub, [group, _]) = after_a_loss().await;
    stub.reach(&[3]);
    let expected = "node 3 is back, with a replica of t/0: balsa node replace 3 --undo";
    assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, expected);
}

#[tokio::test]
async fn a_node_that_is_yet_to_get_a_replica_has_to_answer_too() {
    let stub = ServingNode::among(4).await;
    let group = stub.create_topic("t", 3);
    stub.place(group, &[1, 2, 4]);
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    assert!(refusal(&stub, ("t", 0), Some(group)).await.starts_with("node 4 has a replica of t/0 but is unreachable"));
}

#[tokio::test]
async fn if_the_survivor_is_lost_before_it_has_taken_over_another_replica_of_the_old_log_goes_on() {
    let stub = ServingNode::among(3).await;
    let old = stub.create_topic("t", 3);
    let (source, node, term, given_up) = (Some(old), NodeId(2), Term(4), Vec::new());
    let first = RecoveryCommand::Replace { group: old, source, node, term, given_up, account: "first".into() };
    stub.agree(GroupId::CATALOG, &first.encode());
    give_up(&stub, 2);
    // Its votes are those of the old Raft group, and elect nobody in the new one.
    keep(&stub, vec![(old, log_of(1, (2, 9), &[1], &[]))]);
    let plan = recover(&stub, ("t", 0), stub.catalog().topic("t").unwrap().groups[0]).await;
    assert_eq!((plan.survivor, successor(&stub)), (Some(NodeId(1)), (Some(old), 1, 2_004)));
}

#[tokio::test]
async fn a_node_that_began_anew_is_not_given_up_again_and_its_old_replica_is_no_part_of_a_majority() {
    let stub = ServingNode::among(3).await;
    let group = stub.create_topic("t", 2);
    give_up(&stub, 2);
    let node = NodeRegistration { incarnation: Incarnation([99; 16]), ..registration(2, Level::NEWEST) };
    stub.change(CatalogCommand::BeginAnew { node, former: Incarnation::default() });
    let _second = stub.answer_as(2, |_, _| LogEnd::encode(None)).await;
    let plan = recover(&stub, ("t", 0), group).await;
    assert!(plan.account.starts_with("t/0 resumes on node 1. Any writes after"), "{}", plan.account);
    assert_eq!(stub.catalog().given_up().count(), 0);
}

#[tokio::test]
async fn the_account_names_the_consumer_groups_that_have_read_beyond_the_end_of_this_partition() {
    let stub = ServingNode::among(3).await;
    let (offsets, group, _) =
        (stub.coordinate(), stub.leaderless_topic("t", 2, 3)[1], stub.leaderless_topic("u", 2, 3));
    for (name, topic, partition, offset) in
        [("ahead", "t", 1, 51), ("level", "t", 1, 50), ("beside", "t", 0, 60), ("elsewhere", "u", 1, 60)]
    {
        let (topic, offset) = (topic.into(), Some(Offset(offset)));
        let at = PartitionOffset { topic, partition, offset, epoch: 0, text: "".into() };
        stub.service.consumer_groups().commit_offsets(name, None, vec![at]).await.unwrap();
    }
    let mut machine = Machine::restore(&Machine::initial_partition(offsets, TopicKind::Consumers, 0)).unwrap();
    for command in stub.proposed(offsets) {
        machine.apply(EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) }, &command);
    }
    let mut committed = log_of(1, (1, 5), &[1], &[]);
    committed.base.state = machine.snapshot();
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    keep(&stub, vec![(group, log_of(1, (2, 5), &[1, 2, 3], &[])), (offsets, committed)]);
    let account = recover(&stub, ("t", 1), group).await.account;
    assert!(account.ends_with("acknowledged; consumer group \"ahead\" had read to 51, and is rewound"), "{account}");
}

#[tokio::test]
async fn the_keys_and_the_committed_offsets_are_recovered_in_any_order() {
    let stub = ServingNode::among(3).await;
    stub.create_keys(3);
    let offsets = stub.service.ensure_internal(TopicKind::Consumers, "").await.unwrap().group;
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    for (topic, group, end) in
        [(":keys", GroupId(1), "no key is left"), (":consumers", offsets, "no committed offset is left")]
    {
        let plan = stub.service.recovery().recover_partition((topic, 0), Some(group)).await.unwrap();
        assert!(plan.account.ends_with(end), "{}", plan.account);
    }
}

#[tokio::test]
async fn a_leader_of_the_committed_offsets_that_has_survived_alone_cannot_set_them_back() {
    let stub = ServingNode::among(3).await;
    let group = stub.create_topic("t", 3);
    let offsets = stub.service.ensure_internal(TopicKind::Consumers, "").await.unwrap().group;
    stub.host(offsets, TopicKind::Consumers);
    stub.proposed(GroupId::CATALOG);
    let mut committed = log_of(1, (1, 5), &[1, 2, 3], &[]);
    committed.base.state = Machine::initial_partition(offsets, TopicKind::Consumers, 0);
    keep(&stub, vec![(offsets, committed)]);
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    let expected = "the committed offsets of t/0 are unavailable; recover :consumers first";
    assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, expected);
}

#[tokio::test]
async fn a_node_that_has_begun_anew_does_not_go_on_with_the_recovery_of_its_earlier_life() {
    let stub = ServingNode::among(3).await;
    let old = stub.create_topic("t", 3);
    let (source, node, term, given_up) = (Some(old), NodeId(2), Term(4), Vec::new());
    let first = RecoveryCommand::Replace { group: old, source, node, term, given_up, account: "first".into() };
    stub.agree(GroupId::CATALOG, &first.encode());
    give_up(&stub, 2);
    let node = NodeRegistration { incarnation: Incarnation([99; 16]), ..registration(2, Level::NEWEST) };
    stub.change(CatalogCommand::BeginAnew { node, former: Incarnation::default() });
    let _second = stub.answer_as(2, |_, _| LogEnd::encode(None)).await;
    keep(&stub, vec![(old, log_of(1, (2, 9), &[1, 2, 3], &[]))]);
    let plan = recover(&stub, ("t", 0), stub.catalog().topic("t").unwrap().groups[0]).await;
    assert_eq!(plan.survivor, Some(NodeId(1)));
}

#[tokio::test]
async fn a_partition_of_which_nothing_is_left_begins_again_on_a_node_that_answers_and_takes_replicas() {
    let stub = ServingNode::among(4).await;
    let group = stub.leaderless_topic("t", 4, 1)[3];
    give_up(&stub, 4);
    let (node, incarnation, mark) = (NodeId(1), Incarnation([1; 16]), NodeMark::Draining);
    stub.change(CatalogCommand::MarkNode { node, incarnation, mark });
    let _third = stub.answer_as(3, |_, _| LogEnd::encode(None)).await;
    let plan = recover(&stub, ("t", 3), group).await;
    assert_eq!((plan.survivor, successor(&stub)), (None, (None, 3, 1_000)));
}

#[tokio::test]
async fn a_node_whose_replica_is_gone_and_which_is_to_get_no_other_need_not_answer() {
    let stub = ServingNode::among(3).await;
    let group = stub.create_topic("t", 2);
    give_up(&stub, 2);
    let node = NodeRegistration { incarnation: Incarnation([99; 16]), ..registration(2, Level::NEWEST) };
    stub.change(CatalogCommand::BeginAnew { node, former: Incarnation::default() });
    stub.place(group, &[1]);
    keep(&stub, vec![(group, log_of(1, (2, 9), &[1, 2], &[]))]);
    assert_eq!(recover(&stub, ("t", 0), group).await.survivor, Some(NodeId(1)));
}

#[tokio::test]
async fn a_survivor_whose_own_log_names_too_many_other_voters_is_recovered_whatever_the_catalog_says() {
    let stub = ServingNode::among(1).await;
    let group = stub.create_topic("t", 1);
    keep(&stub, vec![(group, log_of(1, (2, 9), &[1, 2, 3], &[]))]);
    assert_eq!(recover(&stub, ("t", 0), group).await.survivor, Some(NodeId(1)));
}

#[tokio::test]
async fn the_report_names_the_offsets_that_the_survivor_lacks_and_of_equal_logs_the_complete_one_is_kept() {
    let all = [1, 2, 3, 4, 5];
    for (index, survivor) in [(4, 2), (5, 1)] {
        let stub = ServingNode::among(5).await;
        let group = stub.create_topic("t", 5);
        [3, 4, 5].into_iter().for_each(|node| give_up(&stub, node));
        keep(&stub, vec![(group, log_of(1, (3, index), &all, &[]))]);
        let incomplete = log_of(2, (3, 5), &all, &[]).with_lacking(Offset(7)..Offset(20));
        let _second = stub.answer_as(2, move |_, _| LogEnd::encode(Some(&incomplete))).await;

        let plan = recover(&stub, ("t", 0), group).await;
        assert_eq!(plan.survivor, Some(NodeId(survivor)));
        assert_eq!(plan.account.contains("it lacks offsets 7 to 19"), survivor == 2, "{}", plan.account);
    }
}
