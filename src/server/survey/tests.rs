//! What a survey asks of other nodes, and what it makes of their answers.

use super::*;
use crate::common::access::{AccessChange, Kind};
use crate::common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId};
use crate::common::level::Level;
use crate::common::tls::{Span, TlsMode};
use crate::group::driver::DiskSpace;
use crate::group::host::{Differing, LostRange};
use crate::group::quarantine::{DivergenceKind, DivergenceMarker};
use crate::peers::{PeerEvent, PeerIdentity, Peers};
use crate::server::router::Router;
use crate::server::service::ProblemKind;
use crate::server::stub::callers::grant;
use crate::server::stub::serving::{once_answered, ServingNode};
use crate::server::stub::StubNode;
use crate::server::tls::stub::CertificateFile;
use crate::state::consumers::{ConsumersCommand, Generation, Member};
use std::time::Duration;

fn asked(local_only: bool, nodes_only: bool, with_work: bool) -> wire::StatusRequest {
    wire::StatusRequest { local_only, nodes_only, with_work }
}

/// Node 2 of two. Its certificate has ended.
async fn second() -> ServingNode {
    let (mut node, file) = (StubNode::among(2, Level::NEWEST).await, CertificateFile::new(Span { from: 0, until: 1 }));
    let links = Peers::closed(PeerIdentity::founder(2), tokio::sync::mpsc::channel::<PeerEvent>(1).0).await;
    let (driver, tls) = (node.router.driver().clone(), file.tls(TlsMode::Also, TlsMode::Off, &node.log));
    node.router = Router::new(NodeId(2), driver, links, tls, node.router.catalog_view(), Duration::ZERO);
    ServingNode::of(node)
}

fn keep_evidence(node: &ServingNode) {
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(2), digests: String::new() };
    let (group, replica) = (GroupId::CATALOG, ReplicaId::founding(node.service.node()));
    node.driver().status.differing.push(Differing { group, replica, verdict, is_hosted: false, is_to_go: false });
}

fn count(texts: &[String], part: &str) -> usize {
    texts.iter().filter(|text| text.contains(part)).count()
}

#[tokio::test]
async fn a_survey_has_the_tls_the_work_and_the_notes_of_all_nodes() {
    let (one, two) = (ServingNode::among(2).await, second().await);
    let _ports = one.link(2, &two).await;
    keep_evidence(&two);
    two.metrics.appends.durations.add(Duration::ZERO, 3);
    two.metrics.journal_syncs.add(Duration::ZERO, 4);
    let both = async |asked| survey(&one.service, asked, false).await.ok().filter(|survey| survey.tls.len() == 2);
    let Survey { problems, notes, tls, work, .. } = once_answered(async || both(asked(false, false, true)).await).await;
    assert_eq!(Vec::from_iter(tls.iter().map(|node| (node.node, node.clients))), [(1, 0), (2, 1)]);
    let work = Vec::from_iter(work.iter().map(|work| (work.node, work.append_durations[0], work.sync_durations[0])));
    assert_eq!(work, [(1, 0, 0), (2, 3, 4)]);
    assert_eq!(
        Vec::from_iter(problems.iter().map(|it| (it.kind, it.node))),
        [(ProblemKind::CertificateUnusable, Some(NodeId(2)))]
    );
    assert_eq!([count(&notes, "evidence"), count(&notes, "no TLS for clients: 1")], [1, 1]);
    assert_eq!(once_answered(async || both(asked(false, false, false)).await).await.work, []);

    let nodes = survey(&one.service, asked(false, true, true), false).await.unwrap();
    assert_eq!((nodes.tls, nodes.work), (vec![], vec![]));
    let local = survey(&one.service, asked(true, false, true), true).await.unwrap();
    assert_eq!((local.tls.len(), local.work.len(), count(&local.notes, "evidence")), (1, 1, 0));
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
async fn reports_of_tls_are_in_the_order_of_their_nodes_whichever_is_asked() {
    let (ServingNode { mut node, .. }, two) = (ServingNode::among(2).await, second().await);
    let (driver, links, view) = (node.router.driver().clone(), node.router.peers().clone(), node.router.catalog_view());
    node.router = Router::new(NodeId(3), driver, links, tls::Tls::default(), view, Duration::ZERO);
    let three = ServingNode::of(node);
    let _ports = three.link(2, &two).await;
    let both =
        async || survey(&three.service, asked(false, false, false), false).await.ok().filter(|it| it.tls.len() == 2);
    assert_eq!(Vec::from_iter(once_answered(both).await.tls.iter().map(|report| report.node)), [2, 3]);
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
async fn a_status_and_a_group_that_are_larger_than_any_request_come_from_another_node() {
    let (one, two, topic) = (ServingNode::among(2).await, ServingNode::among(2).await, "t".repeat(249));
    one.give_away(one.coordinate(), 2);
    let _ports = one.link(2, &two).await;

    let lost = LostRange { group: GroupId::CATALOG, offsets: Offset(0)..Offset(1), reason: "x".repeat(5 << 20) };
    two.driver().status.lost = vec![lost];
    let (asked, reports) = (asked(false, true, false), Mutex::default());
    let status = once_answered(async || status_there(one.service.hop(NodeId(2)), asked, &reports).await).await;
    assert!(status.problems.iter().any(|problem| problem.detail.len() == 5 << 20));

    let reads = [&b"\0\x01\0\0\0\x01\0\xf9"[..], topic.as_bytes(), &20_000_u32.to_be_bytes(), &[0; 80_000]].concat();
    let members = vec![Member { id: "m".into(), assignment: reads.into(), ..Member::default() }];
    let generation = Generation { members, ..Generation::default() };
    two.agree(two.coordinate(), &ConsumersCommand::SetGeneration { group: "g".into(), generation }.encode());
    let group = once_answered(async || consumer_group(&one.service, "g".into(), false).await.ok()).await;
    assert_eq!(group.unwrap().members[0].partitions.len(), 20_000);
}
