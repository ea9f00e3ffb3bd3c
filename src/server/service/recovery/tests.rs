//! When a partition may be recovered, that a plan changes nothing, and who has read the accounts.

mod survivors;

use super::*;
use crate::stub::callers::grant;
use crate::stub::serving::ServingNode;
use balsa_access::{AccessChange, Kind};
use balsa_client::LogPiece;
use balsa_common::ids::{TimestampMs, TopicId};
use balsa_state::catalog::CatalogCommand;

fn give_up(stub: &ServingNode, node: u32) {
    let incarnation = stub.node.catalog().node(NodeId(node)).unwrap().incarnation;
    stub.node.change(CatalogCommand::GiveUpNode { node: NodeId(node), incarnation, forced: true });
}

async fn refusal(stub: &ServingNode, partition: (&str, u32), confirmed: Option<GroupId>) -> String {
    let refusal = stub.service.recovery().recover_partition(partition, confirmed).await.unwrap_err().to_string();
    assert!(stub.node.proposed(GroupId::CATALOG).is_empty(), "{refusal}");
    refusal
}

/// Nothing is left of `t` and `u`: nodes 2 and 3 are given up, and this one has no replica.
async fn after_a_loss() -> (ServingNode, [GroupId; 2]) {
    let stub = ServingNode::among(3).await;
    let groups = ["t", "u"].map(|name| stub.node.create_topic(name, 3));
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    (stub, groups)
}

#[tokio::test]
async fn each_node_with_a_replica_has_to_say_what_it_has_or_be_given_up() {
    let stub = ServingNode::among(3).await;
    let group = stub.node.create_topic("t", 3);
    for node in [2, 3] {
        let expected = format!(
            "node {node} has a replica of t/0 but is unreachable; start it, or declare it lost: balsa node replace \
             {node} --force"
        );
        assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, expected);
        give_up(&stub, node);
    }
    // The stub says nothing of its logs, like a replica that is fenced.
    stub.node.host(group, TopicKind::Records);
    assert!(refusal(&stub, ("t", 0), Some(group))
        .await
        .starts_with("node 1 did not report the state of its replica of t/0"));
}

#[tokio::test]
async fn a_partition_that_was_just_made_or_is_not_there_is_not_recovered() {
    let stub = ServingNode::with_keys(1).await;
    let group = stub.node.create_topic("t", 1);
    assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, "t/0 has a majority; there is nothing to recover");
    assert!(refusal(&stub, ("t", 1), None).await.ends_with("there is no partition 1"));
    for missing in [(":keys", 1), (":consumers", 0)] {
        assert!(refusal(&stub, missing, None).await.starts_with("there is no topic"));
    }
}

#[tokio::test]
async fn a_plan_changes_nothing_and_is_carried_out_only_for_the_raft_group_that_it_named() {
    let (stub, [group, other]) = after_a_loss().await;
    let plan = stub.service.recovery().recover_partition(("t", 0), None).await.unwrap();
    assert_eq!((plan.group, plan.survivor), (group, None));
    assert!(plan.account.starts_with("t/0 resumes on node 1; permanently retired: node 2, 3."), "{}", plan.account);
    let outdated = "t/0 was recovered or recreated in the meantime";
    assert_eq!(refusal(&stub, ("t", 0), Some(other)).await, outdated);

    stub.service.recovery().recover_partition(("t", 0), Some(group)).await.unwrap();
    assert_eq!((stub.node.proposed(GroupId::CATALOG).len(), stub.node.logged("\"recover t/0\"").len()), (1, 1));
    assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, outdated);
    assert_eq!(refusal(&stub, ("t", 0), None).await, "node 1 is already recovering t/0");
}

#[tokio::test]
async fn a_partition_is_not_recovered_before_the_offsets_of_its_readers() {
    let stub = ServingNode::among(3).await;
    let group = stub.node.create_topic("t", 3);
    stub.service.ensure_internal(TopicKind::Consumers, "").await.unwrap();
    stub.node.proposed(GroupId::CATALOG);
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    stub.service.recovery().recover_partition(("t", 0), None).await.expect("a plan is shown all the same");
    let expected = "the committed offsets of t/0 are unavailable; recover :consumers first";
    assert_eq!(refusal(&stub, ("t", 0), Some(group)).await, expected);
}

#[tokio::test]
async fn a_status_points_to_accounts_until_an_administrator_has_read_all() {
    let (stub, groups) = after_a_loss().await;
    assert_eq!(stub.service.recovery().unread_note(), None);
    for (topic, group) in ["t", "u"].into_iter().zip(groups) {
        stub.service.recovery().recover_partition((topic, 0), Some(group)).await.unwrap();
    }
    for (through, are_read) in [(0, [false, false]), (1, [true, false]), (2, [true, true])] {
        let accounts = stub.service.recovery().accounts(through).await.unwrap();
        assert_eq!(accounts.iter().map(|account| account.is_read).collect::<Vec<_>>(), are_read);
        assert_eq!(stub.service.recovery().unread_note().is_some(), through < 2);
    }
    stub.node.set_majority(GroupId::CATALOG, false);
    assert_eq!(stub.service.recovery().accounts(0).await.unwrap().len(), 2, "they are shown without a majority");
}

/// Both reach the keys, whose rights are all that is on here.
#[tokio::test]
async fn recoveries_and_copies_need_an_administrator_as_soon_as_any_rights_are_on() {
    let stub = ServingNode::with_keys(1).await;
    stub.administer([grant("ann", Operation::Describe, Kind::Cluster, "*"), AccessChange::SwitchKeys(true)]).await;
    let ann = stub.user("ann").await;
    assert!(ann.recovery().recover_partition((":keys", 0), None).await.unwrap_err().is_denial());
    assert!(ann.backups().copy_log(GroupId(1), LogPiece::Oldest).await.unwrap_err().is_denial());
}

#[tokio::test]
async fn a_recovery_waits_for_committed_offsets_that_only_lack_a_leader() {
    let stub = ServingNode::among(3).await;
    let (topic, kind) = (TopicId([99; 16]), TopicKind::Consumers);
    stub.node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
    let group = stub.node.create_topic("t", 3);
    [2, 3].into_iter().for_each(|node| give_up(&stub, node));
    assert_eq!(
        refusal(&stub, ("t", 0), Some(group)).await,
        "the committed offsets of t/0 are unavailable; try again shortly"
    );
}

#[tokio::test]
async fn the_log_of_a_recovered_partition_is_not_copied_any_more() {
    let (stub, [group, _]) = after_a_loss().await;
    stub.service.recovery().recover_partition(("t", 0), Some(group)).await.unwrap();
    let refusal = stub.service.backups().copy_log(group, LogPiece::Oldest).await.unwrap_err();
    assert!(matches!(refusal.cause, Cause::Invalid(_)), "{refusal}");
}

#[tokio::test]
async fn a_partition_is_not_judged_by_a_catalog_that_does_not_have_it_yet() {
    let stub = ServingNode::among(1).await;
    let mut recovery = Box::pin(stub.service.recovery().recover_partition(("t", 0), None));
    for _looks_at_the_catalog in 0..2 {
        assert!(futures::poll!(&mut recovery).is_pending());
        crate::stub::settle().await;
    }
    stub.create_topic("t", 1);
    assert_eq!(recovery.await.unwrap_err().to_string(), "t/0 was recovered or recreated in the meantime");
}

#[tokio::test]
async fn the_note_on_unread_accounts_has_the_time_of_the_last_one() {
    let (stub, groups) = after_a_loss().await;
    for (day, (topic, group)) in (1..).zip(["t", "u"].into_iter().zip(groups)) {
        stub.driver().group(GroupId::CATALOG).records.time = TimestampMs(day * 86_400_000);
        stub.service.recovery().recover_partition((topic, 0), Some(group)).await.unwrap();
    }
    let time = utc_text(TimestampMs(2 * 86_400_000));
    let note =
        format!("records may have been lost in a restore or an unsafe recovery on {time}: see `balsa recover show`");
    assert_eq!(stub.service.topics().notes(), [note]);
}
