//! What the other node is told of a caller, and what that is told when the node says nothing.

use super::*;
use crate::arrival::{Arrival, Proof};
use crate::stub::serving::ServingNode;
use crate::stub::{at_once, StubNode};
use crate::tls::stub::{CertificateFile, LASTING};
use balsa_common::level::Level;
use balsa_common::wire::{cluster_client::ClusterClient, StatusRequest};
use std::future::{pending, ready};

/// The way to a node to which no link stands.
async fn to_a_lost_node() -> Hop {
    StubNode::among(2, Level::NEWEST).await.router.hops().to(NodeId(2), String::new())
}

/// The way to a node that stays within reach. Nothing is sent over it.
fn to_a_node() -> Hop {
    Hops::new(None, None).to(NodeId(2), String::new())
}

#[tokio::test]
async fn a_change_may_have_happened_if_its_node_is_lost_before_the_answer_and_a_read_has_not() {
    let change = to_a_lost_node().await;
    assert!(at_once(change.while_reached(pending::<()>())).await.unwrap_err().may_have_happened);
    assert!(at_once(change.next(pending::<Result<(), Status>>())).await.unwrap_err().may_have_happened);
    let read = change.for_read();
    assert!(!at_once(read.while_reached(pending::<()>())).await.unwrap_err().may_have_happened);
}

#[tokio::test]
async fn an_answer_that_came_counts_though_its_node_is_lost() {
    assert_eq!(to_a_lost_node().await.while_reached(ready(7)).await.unwrap(), 7);
}

#[tokio::test]
async fn without_a_link_nothing_is_sent_and_nothing_happened() {
    let hop = to_a_lost_node().await;
    let lost = at_once(hop.call((), |_, _| ready(Ok(())))).await.unwrap_err();
    assert_eq!((lost.node, lost.may_have_happened), (NodeId(2), false));
}

#[tokio::test]
async fn an_error_of_the_other_node_is_handed_on_and_a_broken_connection_is_in_doubt() {
    let refusal = Status::with_details(tonic::Code::NotFound, "no such topic", "details".into());
    let said = to_a_node().next(ready(Err::<(), _>(refusal))).await.unwrap().unwrap_err();
    assert_eq!((said.code(), said.message()), (tonic::Code::NotFound, "no such topic"));

    let broken = || ready(Err::<(), _>(Status::unknown("connection reset")));
    assert!(to_a_node().next(broken()).await.unwrap_err().may_have_happened);
    assert!(!to_a_node().for_read().next(broken()).await.unwrap_err().may_have_happened);
}

#[test]
fn holdings_reach_another_node_whole() {
    use balsa_common::wire::measure_replicas_response::{Consumers, Position, Queue, Replica};
    use balsa_common::wire::{MeasureReplicasResponse, QueueStatus};
    let replicas = vec![Replica {
        group: 1,
        id: 2,
        start: 3,
        tail: 4,
        bytes: 5,
        led_records: 6,
        led_bytes: 7,
        gaps: 11,
        archived_bytes: 12,
    }];
    let consumers = vec![Consumers {
        name: "g".into(),
        members: 8,
        offsets: vec![Position { group: 9, offset: 10, is_committed: true }],
    }];
    let status = Some(QueueStatus { start: 12, waiting: 13, locked: 14, failed: 15, ..QueueStatus::default() });
    let status =
        status.map(|it| QueueStatus { rejected: 1, out_of_deliveries: 2, trimmed: 3, compacted: 4, skipped: 5, ..it });
    let absent = Queue { group: 2, applied: 17, ..Queue::default() };
    let queues = vec![
        Queue {
            group: 1,
            name: "q".into(),
            applied: 16,
            status,
            is_leader: true,
            topic_partitions: 6,
            has_safe_defaults: true,
        },
        absent,
    ];
    let sent = MeasureReplicasResponse { replicas, consumers, queues };
    assert_eq!(MeasureReplicasResponse::from(Holdings::from(sent.clone())), sent);
}

#[tokio::test]
async fn a_call_is_marked_and_names_its_caller_at_the_nodes_port_alone() {
    for (port, caller) in [(Port::Nodes, Some("ann")), (Port::Clients, None)] {
        let hop = Hop { port, ..Hop::to_a_stub(Channels::default()).await.0 }.on_behalf_of("ann");
        let request = hop.call((), |_, request| ready(Ok(request))).await.unwrap().unwrap();
        let named = request.metadata().get(ON_BEHALF_OF).map(|name| name.to_str().unwrap());
        assert_eq!((is_passed_on(&request), named), (true, caller));
    }
}

#[tokio::test]
async fn a_whole_request_loses_what_its_client_says_in_a_nodes_name_and_is_marked_once_this_node_has_links() {
    for (has_links, expected) in [(true, [Some("ann"), None, Some("1")]), (false, [None, Some("host tls"), None])] {
        let arrival = Arrival::new("host".into(), Port::Clients, Proof::Anonymous);
        let (hop, headers) = Hop::to_a_stub(arrival.channels()).await;
        let hop = if has_links { Hop { port: Port::Nodes, is_last: true, ..hop }.on_behalf_of("ann") } else { hop };
        let request = http::Request::post("/call").header(ON_BEHALF_OF, "forged").header(ARRIVED, "forged");
        let request = request.header("authorization", "token").extension(arrival).body(Default::default());
        assert!(hop.pass(request.unwrap()).await.unwrap_err().may_have_happened);
        let headers = headers.await.unwrap();
        assert_eq!([ON_BEHALF_OF, ARRIVED, PASSED_ON].map(|name| Some(headers.get(name)?.to_str().unwrap())), expected);
        assert_eq!(headers["authorization"], "token");
    }
}

#[tokio::test]
async fn a_node_is_asked_at_its_peer_port_with_the_callers_name_unless_there_are_no_links_yet() {
    let (node, file) = (ServingNode::among(2).await, CertificateFile::new(LASTING));
    let (links, two) = (node.router.peers(), NodeId(2));
    links.set_link(two, Some("nodes"));
    let way = |hops: Hops| {
        let hop = hops.to(two, "clients".into()).on_behalf_of("ann");
        (
            hop.address.as_deref().unwrap().to_owned(),
            hop.port(),
            [hop.tls.is_some(), hop.caller().is_some(), hop.is_last],
        )
    };
    assert_eq!(way(Hops::new(Some(links.clone()), Some(file.connector()))), ("nodes".into(), Port::Nodes, [true; 3]));
    assert_eq!(way(Hops::new(None, Some(file.connector()))), ("clients".into(), Port::Clients, [true, false, false]));
}

#[tokio::test]
async fn a_change_for_which_no_connection_came_about_did_not_happen_and_the_text_says_so() {
    let deaf = tokio::net::TcpSocket::new_v4().unwrap();
    deaf.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let hop = || Hops::new(None, None).to(NodeId(2), deaf.local_addr().unwrap().to_string());
    let call = |channel, asked| async move { ClusterClient::new(channel).status(asked).await };
    let whole = http::Request::post("/call").body(Default::default()).unwrap();
    for lost in [hop().call(StatusRequest::default(), call).await.unwrap_err(), hop().pass(whole).await.unwrap_err()] {
        assert!(!lost.may_have_happened && lost.to_string().ends_with("it did not happen: try again"), "{lost}");
    }
    assert!(hop().lost("gone", true).to_string().ends_with("it may have happened"));
}

#[tokio::test]
async fn a_call_whose_caller_fits_no_header_is_not_sent_in_the_nodes_name() {
    let hop = Hop { port: Port::Nodes, ..Hop::to_a_stub(Channels::default()).await.0 }.on_behalf_of("two\nlines");
    let lost = hop.call((), |_, _| ready(Ok(()))).await.unwrap_err();
    let text =
        "the request was forwarded to node 2, which did not respond (cannot forward the client's identity); it did \
         not happen: try again";
    assert_eq!((lost.to_string(), lost.may_have_happened), (text.into(), false));
}

#[tokio::test]
async fn a_change_for_a_node_whose_address_cannot_be_read_did_not_happen() {
    let hop = Hops::new(None, None).to(NodeId(2), "no address".into());
    assert!(!hop.call((), |_, _| ready(Ok(()))).await.unwrap_err().may_have_happened);
}
