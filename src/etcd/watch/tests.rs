//! Which watches hear of progress, and of which revision. What large responses wait for.

use super::*;
use crate::kv::only_if;
use balsa_common::wire::etcd::etcdserverpb::{request_op, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use balsa_server::stub::serving::{exhaust, ServingNode};
use balsa_server::stub::{at_once, settle};

type Heard = mpsc::Receiver<Answer>;

/// A stream without watches, of whose answers so many can wait.
fn watching(keys: &LocalKeys, queued_max: usize) -> (Watching, Heard) {
    let (answers, heard) = mpsc::channel(queued_max);
    let (feed, watchers) = (Feed::subscribe(&Default::default(), keys), BTreeMap::new());
    (Watching { keys: keys.clone(), feed, watchers, next_id: 0, answers, requires_leader: false }, heard)
}

async fn put(keys: &LocalKeys, key: &'static str) {
    let put = PutRequest { key: key.into(), ..PutRequest::default() };
    keys.transact(only_if(Vec::new(), request_op::Request::RequestPut(put))).await.unwrap();
}

/// Its watch, its revision and the number of its events.
fn outline(outgoing: Arc<Outgoing<WatchResponse>>) -> (i64, i64, usize) {
    let answer = &outgoing.message;
    (answer.watch_id, answer.header.unwrap().revision, answer.events.len())
}

#[tokio::test]
async fn progress_is_for_watches_that_asked_have_begun_and_were_told_nothing_since_the_last_time() {
    let stub = ServingNode::with_keys(1).await;
    let keys = stub.keys().await;
    let (mut stream, mut heard) = watching(&keys, ANSWERS_QUEUED_MAX);
    for (key, progress_notify, start_revision) in
        [("busy", true, 0), ("quiet", true, 0), ("quiet", false, 0), ("quiet", true, 9)]
    {
        let watch = WatchCreateRequest { key: key.into(), progress_notify, start_revision, ..Default::default() };
        assert!(stream.create(watch).await.is_ok() && heard.try_recv().unwrap().unwrap().message.created);
    }
    put(&keys, "busy").await;
    for expected in [[(0, 2, 1), (1, 2, 0)], [(0, 2, 0), (1, 2, 0)]] {
        assert!(stream.tell_progress().await.is_ok());
        let answers = std::iter::from_fn(|| heard.try_recv().ok()?.ok());
        assert_eq!(answers.map(outline).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn a_request_for_progress_is_answered_though_more_is_changed_while_its_client_is_slow() {
    let stub = ServingNode::with_keys(1).await;
    let keys = stub.keys().await;
    let (mut stream, mut heard) = watching(&keys, 1);
    assert!(stream.create(WatchCreateRequest { key: "a".into(), ..Default::default() }).await.is_ok());
    for key in ["a", "other"] {
        put(&keys, key).await;
        settle().await;
    }
    let request = WatchRequest { request_union: Some(RequestUnion::ProgressRequest(Default::default())) };
    let client = async {
        put(&keys, "a").await;
        settle().await;
        for expected in [(0, 1, 0), (0, 2, 1), (0, 4, 1), (NONE, 4, 0)] {
            assert_eq!(outline(at_once(heard.recv()).await.unwrap().unwrap()), expected);
        }
    };
    assert!(futures::join!(stream.asked(request), client).0.is_ok());
}

#[tokio::test]
async fn the_events_of_a_wide_deletion_wait_for_memory_and_keep_it_until_they_are_sent() {
    let (stub, count) = (ServingNode::with_keys(1).await, 3 * KEYS_INLINE_VISITS_MAX);
    let keys = stub.keys().await;
    let put = |number| PutRequest { key: format!("k{number}").into(), ..PutRequest::default() };
    let success = (0..count).map(|it| RequestOp { request: Some(request_op::Request::RequestPut(put(it))) }).collect();
    keys.transact(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    let (mut stream, mut heard) = watching(&keys, ANSWERS_QUEUED_MAX);
    let watch = WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    assert!(stream.create(watch).await.is_ok() && heard.try_recv().is_ok());
    let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    keys.transact(only_if(Vec::new(), request_op::Request::RequestDeleteRange(delete))).await.unwrap();

    let budgets = keys.service().budgets();
    let (before, taken) = (budgets.key_responses.available(), exhaust(&budgets.key_scans));
    let mut telling = pin!(stream.tell_all());
    assert!(futures::poll!(&mut telling).is_pending() && heard.try_recv().is_err());
    drop(taken);
    assert!(telling.await.is_ok());
    let response = heard.try_recv().unwrap().unwrap();
    assert!(before - budgets.key_responses.available() >= size_of_val(&response.message.events[..]));
    assert_eq!((outline(response), budgets.key_responses.available()), ((0, 3, count), before));
}

#[tokio::test]
async fn a_watch_holds_memory_until_it_ends_and_is_refused_without_any() {
    let stub = ServingNode::with_keys(1).await;
    let keys = stub.keys().await;
    let (mut stream, mut heard) = watching(&keys, ANSWERS_QUEUED_MAX);
    let budget = &keys.service().budgets().watches;
    let watch = |bytes: usize| WatchCreateRequest { key: vec![b'k'; bytes].into(), ..Default::default() };

    let taken = exhaust(budget);
    assert!(stream.create(watch(1)).await.is_ok());
    let refused = heard.try_recv().unwrap().unwrap();
    assert!(refused.message.canceled && refused.message.cancel_reason.contains("watch_memory"));
    drop(taken);

    assert!(stream.create(watch(1)).await.is_ok() && stream.create(watch(10 << 10)).await.is_ok());
    assert_eq!(budget.usage().used(), 12 << 10);
    stream.forget(1);
    assert_eq!(budget.usage().used(), 1 << 10);
    stream.rest();
    drop(stream);
    assert_eq!(budget.usage().used(), 0);
}

/// A stream with one watch, which rests.
async fn resting(
    present: &parking_lot::Mutex<std::sync::Weak<Feed>>,
    keys: &LocalKeys,
    watch: WatchCreateRequest,
) -> (Watching, Heard) {
    let (stream, mut heard) = watching(keys, 1);
    let mut stream = Watching { feed: Feed::subscribe(present, keys), ..stream };
    assert!(stream.create(watch).await.is_ok() && heard.try_recv().unwrap().unwrap().message.created);
    stream.rest();
    (stream, heard)
}

#[tokio::test]
async fn resting_streams_share_a_response_only_if_their_watches_are_alike() {
    let (stub, present) = (ServingNode::with_keys(1).await, Default::default());
    let keys = stub.keys().await;
    put(&keys, "a").await;
    let plain = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let mut streams = Vec::new();
    for watch in [
        plain.clone(),
        WatchCreateRequest { range_end: "b".into(), ..plain.clone() },
        WatchCreateRequest { prev_kv: true, ..plain.clone() },
        WatchCreateRequest { watch_id: 7, ..plain.clone() },
        WatchCreateRequest { filters: vec![FilterType::Noput as i32], ..plain.clone() },
        WatchCreateRequest { start_revision: 4, ..plain.clone() },
    ] {
        streams.push(resting(&present, &keys, watch).await);
    }
    put(&keys, "a").await;
    settle().await;
    let heard = Vec::from_iter(streams.iter_mut().map(|(_, heard)| heard.try_recv().ok().map(Result::unwrap)));
    let [Some(first), Some(alike), Some(with_previous), Some(numbered), None, None] = &heard[..] else {
        panic!("only the first four are told");
    };
    assert!(Arc::ptr_eq(first, alike));
    assert_eq!([first, with_previous].map(|it| it.message.events[0].prev_kv.is_some()), [false, true]);
    assert_eq!([first, numbered].map(|it| outline(it.clone())), [(0, 3, 1), (7, 3, 1)]);
}

#[tokio::test]
async fn no_change_overtakes_one_that_was_left_to_the_task() {
    let (stub, present) = (ServingNode::with_keys(1).await, Default::default());
    let keys = stub.keys().await;
    let watch = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let (mut stream, mut heard) = resting(&present, &keys, watch).await;
    // The queue has room for the first only.
    for _ in 0..2 {
        put(&keys, "a").await;
        settle().await;
    }
    assert_eq!(outline(heard.try_recv().unwrap().unwrap()), (0, 2, 1));
    for revision in [3, 4] {
        put(&keys, "a").await;
        settle().await;
        assert!(heard.try_recv().is_err(), "revision {revision} is still with the task");
        stream.wake();
        let news = stream.feed.news.try_recv().unwrap();
        assert!(stream.tell(&news).await.is_ok());
        stream.rest();
        assert_eq!(outline(heard.try_recv().unwrap().unwrap()), (0, revision, 1));
    }
}
