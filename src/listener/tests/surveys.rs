//! Surveys that collect the status of several nodes, through their ports.

use crate::stub::link;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId};
use balsa_common::level::Level;
use balsa_common::wire;
use balsa_group::host::{Differing, LostRange};
use balsa_group::quarantine::{DivergenceKind, DivergenceMarker};
use balsa_monitoring::problem::ProblemKind;
use balsa_net::tls::{Span, TlsMode};
use balsa_peers::{PeerEvent, PeerIdentity, Peers};
use balsa_server::router::Router;
use balsa_server::stub::serving::{once_answered, ServingNode};
use balsa_server::stub::StubNode;
use balsa_server::survey::{consumer_group, status_there, survey, Survey};
use balsa_server::tls::{self, stub::CertificateFile};
use balsa_state::consumers::{ConsumersCommand, Generation, Member};
use parking_lot::Mutex;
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
    let _ports = link(&one, 2, &two).await;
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
async fn reports_of_tls_are_in_the_order_of_their_nodes_whichever_is_asked() {
    let (ServingNode { mut node, .. }, two) = (ServingNode::among(2).await, second().await);
    let (driver, links, view) = (node.router.driver().clone(), node.router.peers().clone(), node.router.catalog_view());
    node.router = Router::new(NodeId(3), driver, links, tls::Tls::default(), view, Duration::ZERO);
    let three = ServingNode::of(node);
    let _ports = link(&three, 2, &two).await;
    let both =
        async || survey(&three.service, asked(false, false, false), false).await.ok().filter(|it| it.tls.len() == 2);
    assert_eq!(Vec::from_iter(once_answered(both).await.tls.iter().map(|report| report.node)), [2, 3]);
}

#[tokio::test]
async fn a_status_and_a_group_that_are_larger_than_any_request_come_from_another_node() {
    let (one, two, topic) = (ServingNode::among(2).await, ServingNode::among(2).await, "t".repeat(249));
    one.give_away(one.coordinate(), 2);
    let _ports = link(&one, 2, &two).await;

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
