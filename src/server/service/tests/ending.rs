//! What callers are told by a node whose driver has ended: whether their requests may have happened.

use super::*;
use crate::stub::serving::used;
use balsa_common::metrics::Failure;
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// A node with the topic `t`. Its driver ends with the runtime.
fn started() -> (Runtime, ServingNode, Target) {
    let driver = runtime();
    let stub = driver.block_on(ServingNode::among(1));
    stub.topic("t", 1, 1);
    let target = driver.block_on(target_of(&stub));
    (driver, stub, target)
}

#[test]
fn a_produced_batch_may_be_stored_only_if_it_was_handed_over() {
    let (driver, stub, target) = started();
    let handed_over = driver.block_on(async { stub.service.appends().produce(&target, small(1)).now_or_never() });
    drop(driver);
    runtime().block_on(async {
        let in_doubt = handed_over.unwrap().unwrap().await.err().unwrap();
        let refused = stub.service.appends().produce(&target, small(1)).await.err().unwrap();
        assert_eq!([in_doubt.failure(), refused.failure()], [Failure::TimedOut, Failure::ShuttingDown]);
    });
}

#[test]
fn each_batch_of_a_stream_that_was_not_handed_over_is_refused_and_gives_its_room_back() {
    let (driver, stub, _) = started();
    drop(driver);
    let request = |number, batches| {
        let (batch, conditions) = (vec![small(1); batches].concat().into(), Default::default());
        Ok(NumberedAppend {
            number,
            append: Ok(AppendRequest { topic: "t".into(), partition: 0, batch, conditions, input_digest: None }),
        })
    };
    runtime().block_on(async {
        let mut answers = stub.service.appends().append_stream(futures::stream::iter([request(7, 3), request(8, 1)]));
        let told = at_once(answers.recv()).await.unwrap().into_iter().map(|NumberedOutcome { place, outcome }| {
            (place.number, place.first, place.batches, outcome.err().map(|error| error.failure()))
        });
        let refused = Some(Failure::ShuttingDown);
        assert_eq!(Vec::from_iter(told), [(7, 0, 3, refused), (8, 0, 1, refused)]);
        assert!(at_once(answers.recv()).await.is_none());
        assert_eq!(used(&stub.service.budgets().appends).await, 0);
    });
}

#[tokio::test]
async fn a_look_at_the_catalog_that_gets_no_answer_has_changed_nothing() {
    let stub = ServingNode::among(1).await;
    stub.driver().script = Some(Box::new(|_| None));
    for refused in
        [refusal(stub.service.topics().list_topics()).await, refusal(stub.service.monitoring().holdings(false)).await]
    {
        assert_eq!(refused, "the node is shutting down; try another node");
    }
}
