//! What a caller is told when the other node says nothing: whether its request may have happened.

use super::*;
use crate::server::stub::{at_once, StubNode};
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
