//! What a survey asks of other nodes, and what it makes of their answers.

use super::*;
use crate::stub::callers::grant;
use crate::stub::serving::{once_answered, ServingNode};
use balsa_access::{AccessChange, Kind};
use balsa_common::ids::Offset;
use balsa_group::driver::{DiskSpace, DriverRequest};
use balsa_state::consumers::{Generation, Member};
use std::sync::atomic::{AtomicUsize, Ordering};

fn asked(local_only: bool, nodes_only: bool, with_work: bool) -> wire::StatusRequest {
    wire::StatusRequest { local_only, nodes_only, with_work }
}

#[tokio::test]
async fn only_a_survey_of_the_whole_cluster_that_waits_has_the_newest_catalog() {
    for (local_only, waits, is_newest) in [(false, true, true), (false, false, false), (true, true, false)] {
        let node = ServingNode::among(1).await;
        node.create_topic_elsewhere("t", 1);
        let status = survey(&node.service, asked(local_only, false, false), waits).await.unwrap().status;
        assert_eq!(status.revision == node.catalog().revision(), is_newest, "{local_only} {waits}");
    }
}

#[tokio::test]
async fn all_but_the_list_of_nodes_takes_the_right_to_describe_the_cluster() {
    let node = ServingNode::among(1).await;
    let bob = [AccessChange::AddUser("bob".into()), grant("bob", Operation::Describe, Kind::Cluster, "")];
    node.allow_ann(&[]);
    node.change_rights(bob).await;
    for (user, nodes_only, may) in [("ann", true, true), ("ann", false, false), ("bob", false, true)] {
        assert_eq!(survey(&node.user(user).await, asked(true, nodes_only, false), false).await.is_ok(), may);
    }
}

#[tokio::test]
async fn a_group_is_described_by_its_coordinator_over_one_hop_and_as_a_read() {
    let node = ServingNode::among(2).await;
    node.give_away(node.coordinate(), 2);
    node.reach(&[2]);
    let refusal =
        async |name: &str, is_passed_on| consumer_group(&node.service, name.into(), is_passed_on).await.unwrap_err();
    assert_eq!(refusal("", false).await.code(), tonic::Code::InvalidArgument);
    for is_passed_on in [false, true] {
        let refused = refusal("g", is_passed_on).await;
        assert_eq!(refused.message().contains("the request was forwarded"), !is_passed_on, "{refused}");
        assert_eq!(refused.code(), tonic::Code::Unavailable);
    }
}

#[test]
fn a_group_has_its_members_with_their_partitions_and_only_the_offsets_that_were_committed() {
    let assignment = b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03"[..].into();
    let member =
        Member { id: "id".into(), client: "client".into(), host: "host".into(), assignment, ..Member::default() };
    let generation = Generation { members: vec![member], ..Generation::default() };
    let committed =
        |partition, offset| PartitionOffset { topic: "t".into(), partition, offset, epoch: 9, text: "".into() };
    let positions = vec![committed(1, None), committed(2, Some(Offset(5)))];
    let position = |partition, offset| vec![wire::GroupPosition { topic: "t".into(), partition, offset }];
    let member =
        wire::GroupMember { id: "id".into(), client: "client".into(), host: "host".into(), partitions: position(3, 0) };
    assert_eq!(
        group_to_wire(
            GroupDescription { name: "g".into(), state: "Stable", is_classic: true, is_share: false, generation },
            positions
        ),
        wire::ConsumerGroup {
            name: "g".into(),
            state: "Stable".into(),
            members: vec![member],
            positions: position(2, 5),
            ..Default::default()
        }
    );
}

#[tokio::test]
async fn a_nodes_work_has_each_counter_in_its_place_and_no_append_that_was_the_clients_fault() {
    let node = ServingNode::among(1).await;
    let (appends, reads) = (&node.metrics.appends, &node.metrics.reads);
    for (counter, count) in [(&appends.records, 2), (&appends.bytes, 3), (&reads.records, 4), (&reads.bytes, 5)] {
        counter.add(count);
    }
    (0..).zip(Failure::ALL).for_each(|(bit, (failure, _))| appends.failed(failure, 1 << bit));
    reads.failed(Failure::NoLeader, 1_000);
    node.driver().status.disk = DiskSpace { free_bytes: 6, reserve_bytes: 7, reserve_reached: true };
    let work = once_answered(async || Some(work_here(&node.service).await).filter(|it| it.free_bytes.is_some())).await;
    let expected = wire::NodeWork {
        node: 1,
        appended_records: 2,
        appended_bytes: 3,
        failed_appends: 0b1111_1110,
        read_records: 4,
        read_bytes: 5,
        free_bytes: Some(6),
        reserve_bytes: Some(7),
        ..work.clone()
    };
    assert_eq!(work, expected);
}

#[tokio::test]
async fn a_majority_confirms_the_offsets_of_all_listed_groups_at_once() {
    let node = ServingNode::among(1).await;
    node.coordinate();
    node.topic("t", 1, 1);
    for number in 0..20 {
        let offset = Some(Offset(number));
        let offsets = vec![PartitionOffset { topic: "t".into(), partition: 0, offset, epoch: -1, text: "".into() }];
        node.service.consumer_groups().commit_offsets(&format!("g{number:02}"), None, offsets).await.unwrap();
    }
    static CONFIRMATIONS: AtomicUsize = AtomicUsize::new(0);
    let _nothing_held = node.hold(|request| {
        CONFIRMATIONS.fetch_add(matches!(request, DriverRequest::Tail { .. }).into(), Ordering::Relaxed);
        false
    });
    let groups = consumer_groups(&node.service).await.unwrap();
    assert_eq!(Vec::from_iter(groups.iter().map(|group| group.positions[0].offset)), Vec::from_iter(0..20));
    assert!((1..=3).contains(&CONFIRMATIONS.load(Ordering::Relaxed)), "{CONFIRMATIONS:?}");
}
