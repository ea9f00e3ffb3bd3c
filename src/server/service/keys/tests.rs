//! What a node answers while its replica of the keys lags.

use super::*;
use crate::common::clock::Clock;
use crate::common::ids::TopicId;
use crate::common::level::Level;
use crate::server::stub::{at_once, settle, StubNode};
use crate::state::catalog::CatalogCommand;
use crate::state::keys::TxnOperation;
use std::future::Future;

const GROUP: GroupId = GroupId(1);

struct Story {
    node: StubNode,
    keys: KeysHere,
    _stopping: watch::Sender<bool>,
}

impl Story {
    /// A replica that applies nothing until the test says so.
    async fn lagging() -> Story {
        let node = StubNode::among(1, Level::NEWEST).await;
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Keys);
        node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
        node.host(GROUP, kind);
        node.driver().group(GROUP).lags = true;
        let (_stopping, seen) = watch::channel(false);
        let service =
            Service::new(node.router.clone(), seen, [0; 32], Clock::default(), Arc::default(), node.log.clone());
        let Ok(KeysAt::Here(keys)) = at_once(service.keys(false)).await else { panic!("they are here") };
        Story { node, keys, _stopping }
    }

    /// The result of what must wait until the replica has caught up.
    async fn once_applied<T>(&self, work: impl Future<Output = Result<T, ServiceError>>) -> T {
        let mut work = Box::pin(work);
        tokio::select! {
            biased;
            _ = &mut work => panic!("it is answered before this node has applied it"),
            () = settle() => {}
        }
        self.node.driver().group(GROUP).catch_up();
        at_once(work).await.unwrap()
    }

    fn put_elsewhere(&self, value: &'static str) {
        self.node.agree_elsewhere(GROUP, &KeysCommand::Transact(put(value)).encode());
    }
}

fn only(operation: TxnOperation) -> TxnRequest {
    let mut request = TxnRequest { success: vec![Default::default()], ..TxnRequest::default() };
    request.success[0].request = Some(operation);
    request
}

fn put(value: &'static str) -> TxnRequest {
    let mut operation = TxnOperation::RequestPut(Default::default());
    if let TxnOperation::RequestPut(put) = &mut operation {
        (put.key, put.value) = ("k".into(), value.into());
    }
    only(operation)
}

fn get(serializable: bool) -> RangeRequest {
    RangeRequest { key: "k".into(), serializable, ..RangeRequest::default() }
}

#[tokio::test]
async fn a_change_is_answered_once_this_node_has_applied_it() {
    let story = Story::lagging().await;
    story.once_applied(story.keys.transact(put("1"))).await;
    assert_eq!(story.keys.local().revision(), 2);
    story.once_applied(story.keys.grant(7, 60)).await;
    assert!(story.keys.local().lease(7).is_some());
    story.once_applied(story.keys.revoke(7)).await;
    assert!(story.keys.local().lease(7).is_none());
    story.once_applied(story.keys.compact(2)).await;
    assert_eq!(story.keys.local().compacted(), 2);
}

#[tokio::test]
async fn a_linearizable_read_waits_for_all_that_was_agreed_on() {
    let story = Story::lagging().await;
    story.put_elsewhere("1");
    assert_eq!(story.once_applied(story.keys.range(&get(false))).await.kvs[0].value, "1");
    story.put_elsewhere("2");
    let answer = story.once_applied(story.keys.transact(only(TxnOperation::RequestRange(get(false))))).await;
    assert_eq!(answer.header.unwrap().revision, 3);
}

#[tokio::test]
async fn a_serializable_read_waits_only_until_the_replica_has_caught_up_once() {
    let story = Story::lagging().await;
    story.put_elsewhere("1");
    assert_eq!(story.once_applied(story.keys.range(&get(true))).await.kvs[0].value, "1");
    story.put_elsewhere("2");
    assert_eq!(at_once(story.keys.range(&get(true))).await.unwrap().kvs[0].value, "1");
}
