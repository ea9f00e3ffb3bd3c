//! Which watches hear of progress when its time has come.

use super::*;
use crate::common::wire::etcd::etcdserverpb::{request_op, PutRequest};
use crate::server::etcd::kv::only_if;
use crate::server::stub::serving::ServingNode;

#[tokio::test]
async fn progress_is_for_watches_that_asked_have_begun_and_were_told_nothing_since_the_last_time() {
    let stub = ServingNode::with_keys(1).await;
    let (keys, (answers, mut heard)) = (stub.keys().await, mpsc::channel(ANSWERS_QUEUED_MAX));
    let (feed, watchers) = (Feed::subscribe(&Default::default(), &keys), BTreeMap::new());
    let mut stream = Watching { keys: keys.clone(), feed, watchers, next_id: 0, answers, requires_leader: false };
    for (key, progress_notify, start_revision) in
        [("busy", true, 0), ("quiet", true, 0), ("quiet", false, 0), ("quiet", true, 9)]
    {
        let watch = WatchCreateRequest { key: key.into(), progress_notify, start_revision, ..Default::default() };
        assert!(stream.create(watch).await.is_ok() && heard.try_recv().unwrap().unwrap().created);
    }
    let put = PutRequest { key: "busy".into(), ..PutRequest::default() };
    keys.transact(only_if(Vec::new(), request_op::Request::RequestPut(put))).await.unwrap();

    // Each with its watch, its revision and the number of its events.
    for expected in [[(0, 2, 1), (1, 2, 0)], [(0, 2, 0), (1, 2, 0)]] {
        assert!(stream.tell_progress().await.is_ok());
        let answers = std::iter::from_fn(|| heard.try_recv().ok()?.ok());
        let answers = answers.map(|answer| (answer.watch_id, answer.header.unwrap().revision, answer.events.len()));
        assert_eq!(answers.collect::<Vec<_>>(), expected);
    }
}
