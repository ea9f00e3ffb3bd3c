//! What a stream of watches is told, also if it is slow or its node lags.

use super::*;
use balsa_server::stub::replica;
use balsa_state::catalog::TopicKind;
use balsa_state::Machine;

impl Client {
    /// A stream with these watches, all of them created.
    pub(super) async fn watch<const N: usize>(&self, watches: [Value; N]) -> Call {
        let mut stream = self.open("Watch");
        for watch in watches {
            let answer = &stream.create(watch).await[0];
            assert!(answer["created"] == true && answer["canceled"].is_null(), "{answer}");
        }
        stream
    }
}

impl Call {
    pub(super) async fn create(&mut self, watch: Value) -> Vec<Value> {
        self.say(json!({"create_request": watch}));
        self.heard().await
    }

    async fn progress(&mut self) -> Vec<Value> {
        self.say(json!({"progress_request": {}}));
        self.heard().await
    }
}

/// The revisions of the events for a watch.
fn revisions(answers: &[Value], watch: i64) -> Vec<i64> {
    let events = answers.iter().filter(|answer| answer["watch_id"] == watch).filter_map(|it| it["events"].as_array());
    events.flatten().map(|event| event["kv"]["mod_revision"].as_i64().unwrap()).collect()
}

/// Changes that the node applies one by one. More than 33 are too many for a stream whose client does not read.
async fn put_often(stub: &ServingNode, times: usize) {
    for _ in 0..times {
        put_elsewhere(stub, "a", "", 0);
        catch_up(stub);
        settle().await;
    }
}

#[tokio::test]
async fn each_watch_gets_the_changes_of_its_own_keys_that_its_filters_leave_new_ones_and_old_ones() {
    let watches = [
        (json!({"key": "b"}), vec![3, 6]),
        (json!({"key": "b", "range_end": "c"}), vec![3, 4, 6]),
        (json!({"key": "b", "range_end": "\0"}), vec![3, 4, 5, 6]),
        (json!({"range_end": "\0"}), vec![2, 3, 4, 5, 6]),
        (json!({}), vec![]),
        (json!({"key": "b", "filters": ["NOPUT"]}), vec![6]),
        (json!({"key": "b", "filters": ["NODELETE"]}), vec![3]),
        (json!({"key": "b", "filters": ["NODELETE", "NOPUT"]}), vec![]),
    ];
    let (_stub, etcd) = start().await;
    let numbered = |start_revision: i64| {
        (1..).zip(&watches).map(move |(id, (watch, _))| {
            let mut watch = watch.clone();
            (watch["watch_id"], watch["start_revision"]) = (json!(id), json!(start_revision));
            json!({"create_request": watch})
        })
    };
    let (mut early, late) = (etcd.open("Watch"), etcd.open("Watch"));
    numbered(0).for_each(|request| early.say(request));
    assert_eq!(early.heard().await.len(), watches.len());
    for key in ["a", "b", "bb", "c"] {
        etcd.put(key, "").await;
    }
    etcd.must("DeleteRange", json!({"key": "b"})).await;
    numbered(2).for_each(|request| late.say(request));
    for mut stream in [early, late] {
        let heard = stream.heard().await;
        for (id, (watch, expected)) in (1..).zip(&watches) {
            assert_eq!(revisions(&heard, id), *expected, "{watch}");
        }
    }
}

#[tokio::test]
async fn an_event_has_the_previous_value_if_that_was_asked_for_and_there_was_one() {
    let (_stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a"}), json!({"key": "a", "prev_kv": true})]).await;
    let (first, second) = (kv("a", "1", [2, 2, 1]), kv("a", "2", [2, 3, 2]));
    for (revision, call, request, event, previous) in [
        (2, "Put", json!({"key": "a", "value": "1"}), json!({"kv": first}), None),
        (3, "Put", json!({"key": "a", "value": "2"}), json!({"kv": second}), Some(&first)),
        (
            4,
            "DeleteRange",
            json!({"key": "a"}),
            json!({"type": "DELETE", "kv": {"key": "a", "mod_revision": 4}}),
            Some(&second),
        ),
        (5, "Put", json!({"key": "a"}), json!({"kv": kv("a", "", [5, 5, 1])}), None),
    ] {
        etcd.must(call, request).await;
        let mut fuller = event.clone();
        if let Some(previous) = previous {
            fuller["prev_kv"] = previous.clone();
        }
        let with_previous = json!({"revision": revision, "watch_id": 1, "events": [fuller]});
        assert_eq!(stream.heard().await, [json!({"revision": revision, "events": [event]}), with_previous]);
    }
}

#[tokio::test]
async fn a_watch_begins_at_its_revision_or_behind_the_newest() {
    let (stub, etcd) = start().await;
    put_often(&stub, 2).await;
    put_elsewhere(&stub, "a", "", 0);
    let (mut stream, starts) = (etcd.open("Watch"), [(0, 5), (1, 2), (3, 3), (4, 4), (5, 5), (7, 7)]);
    for (id, (start, _)) in (1..).zip(starts) {
        stream.say(json!({"create_request": {"key": "a", "start_revision": start, "watch_id": id}}));
    }
    let mut heard = stream.heard().await;
    assert_eq!(heard[0], json!({"revision": 4, "watch_id": 1, "created": true}));
    put_often(&stub, 1).await;
    (6..=8).for_each(|_| put_elsewhere(&stub, "a", "", 0));
    catch_up(&stub);
    heard.extend(stream.heard().await);
    for (id, (start, first)) in (1..).zip(starts) {
        assert_eq!(revisions(&heard, id), Vec::from_iter(first..=8), "from {start}");
    }
}

#[tokio::test]
async fn ids_count_up_past_those_that_the_client_chose_and_are_not_given_twice() {
    let (_stub, etcd) = start().await;
    let (mut stream, mut ids) = (etcd.open("Watch"), Vec::new());
    for chosen in [1, 2, 0, 0, 0] {
        ids.push(stream.create(json!({"key": "a", "watch_id": chosen})).await[0]["watch_id"].as_i64().unwrap_or(0));
    }
    assert_eq!(ids, [1, 2, 0, 3, 4]);
    stream.say(json!({"cancel_request": {"watch_id": 4}}));
    assert_eq!(stream.create(json!({"key": "a"})).await[1]["watch_id"], 5);
}

#[tokio::test]
async fn a_refused_watch_leaves_the_stream_and_its_other_watches_alone() {
    let (_stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a", "watch_id": 7})]).await;
    for (watch, reason) in [
        (json!({"key": "a", "start_revision": -1}), "etcdserver: mvcc: required revision has been compacted"),
        (json!({"key": "b", "range_end": "a"}), "mvcc: watcher range is empty"),
        (json!({"key": "a", "range_end": "a"}), "mvcc: watcher range is empty"),
        (json!({"key": "b", "watch_id": 7}), "mvcc: duplicate watch ID provided on the WatchStream"),
    ] {
        let refusal =
            json!({"revision": 1, "watch_id": -1, "created": true, "canceled": true, "cancel_reason": reason});
        assert_eq!(stream.create(watch).await, [refusal]);
    }
    etcd.put("a", "").await;
    etcd.put("b", "").await;
    let event = json!({"kv": kv("a", "", [2, 2, 1])});
    assert_eq!(stream.heard().await, [json!({"revision": 2, "watch_id": 7, "events": [event]})]);
}

#[tokio::test]
async fn a_cancelled_watch_is_told_so_once_and_its_id_is_free_for_another() {
    for watch in [json!({"key": "a", "watch_id": 7}), json!({"key": "a", "range_end": "b", "watch_id": 7})] {
        let (_stub, etcd) = start().await;
        let mut stream = etcd.watch([watch.clone(), json!({"key": "a", "watch_id": 8})]).await;
        let (mut other, gone) = (etcd.watch([watch.clone()]).await, etcd.watch([watch]).await);
        drop(gone);
        (0..2).for_each(|_| stream.say(json!({"cancel_request": {"watch_id": 7}})));
        assert_eq!(stream.heard().await, [json!({"revision": 1, "watch_id": 7, "canceled": true})]);
        etcd.put("a", "").await;
        let heard = stream.heard().await;
        assert_eq!((heard.len(), revisions(&heard, 8), revisions(&other.heard().await, 7)), (1, vec![2], vec![2]));

        // A watch on one key and one on a range are kept apart. What is left of the old one would double events.
        for (again, revision) in
            [(json!({"key": "a", "range_end": "c", "watch_id": 7}), 3), (json!({"key": "a", "watch_id": 7}), 4)]
        {
            stream.create(again).await;
            etcd.put("a", "").await;
            assert_eq!(revisions(&stream.heard().await, 7), [revision]);
            stream.say(json!({"cancel_request": {"watch_id": 7}}));
        }
    }
}

#[tokio::test]
async fn a_watch_may_begin_at_the_compacted_revision_and_not_before() {
    let (stub, etcd) = start().await;
    put_often(&stub, 4).await;
    etcd.must("Compact", json!({"revision": 4})).await;
    let mut stream = etcd.open("Watch");
    assert_eq!(revisions(&stream.create(json!({"key": "a", "start_revision": 4, "watch_id": 1})).await, 1), [4, 5]);
    let created = json!({"revision": 5, "watch_id": 2, "created": true});
    let cancelled = json!({"revision": 5, "watch_id": 2, "canceled": true, "compact_revision": 4});
    assert_eq!(stream.create(json!({"key": "a", "start_revision": 3, "watch_id": 2})).await, [created, cancelled]);
    put_often(&stub, 1).await;
    let heard = stream.heard().await;
    assert_eq!((heard.len(), revisions(&heard, 1)), (1, vec![6]));
}

#[tokio::test]
async fn a_watch_resumes_from_before_an_automatic_compaction_only_if_it_has_missed_nothing() {
    let (stub, etcd) = start().await;
    agree_elsewhere(&stub, KeysCommand::SetRetention { ms: 0, is_default: false });
    catch_up(&stub);
    etcd.put("lock/holder", "").await;
    etcd.put("gone/1", "").await;
    etcd.must("DeleteRange", json!({"key": "gone/1"})).await;
    put_often(&stub, 2).await;
    agree_elsewhere(&stub, KeysCommand::AutoCompact { revision: 6 });
    catch_up(&stub);
    etcd.must("DeleteRange", json!({"key": "lock/holder"})).await;

    let mut stream = etcd.open("Watch");
    let holder = json!({"key": "lock/holder", "start_revision": 3, "watch_id": 1});
    assert_eq!(revisions(&stream.create(holder).await, 1), [7]);
    let gone = |from: i64| json!({"key": "gone/", "range_end": "gone0", "start_revision": from, "watch_id": 2});
    let created = json!({"revision": 7, "watch_id": 2, "created": true});
    let cancelled = json!({"revision": 7, "watch_id": 2, "canceled": true, "compact_revision": 6});
    assert_eq!(stream.create(gone(4)).await, [created.clone(), cancelled]);
    assert_eq!(stream.create(gone(5)).await, [created]);
    etcd.put("gone/2", "").await;
    assert_eq!(revisions(&stream.heard().await, 2), [8]);

    etcd.must("Compact", json!({"revision": 7})).await;
    let heard = stream.create(json!({"key": "quiet", "start_revision": 6, "watch_id": 3})).await;
    assert_eq!(heard[1]["compact_revision"], 7, "a client's compaction cancels it, as in etcd");
}

#[tokio::test]
async fn a_node_that_jumps_over_an_automatic_compaction_keeps_its_quiet_watches() {
    let (stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a", "watch_id": 1}), json!({"key": "quiet", "watch_id": 2})]).await;
    agree_elsewhere(&stub, KeysCommand::SetRetention { ms: 0, is_default: false });
    (2..=4).for_each(|_| put_elsewhere(&stub, "a", "", 0));
    agree_elsewhere(&stub, KeysCommand::AutoCompact { revision: 3 });
    put_elsewhere(&stub, "quiet", "", 0);
    catch_up(&stub);
    let heard = stream.heard().await;
    assert_eq!(heard[0], json!({"revision": 5, "watch_id": 1, "canceled": true, "compact_revision": 3}));
    assert_eq!(revisions(&heard, 2), [5]);
}

#[tokio::test]
async fn a_node_that_jumps_over_compacted_changes_cancels_its_watches() {
    let cancelled = json!({"revision": 4, "watch_id": 1, "canceled": true, "compact_revision": 3});
    for compacted in [2, 3] {
        let (stub, etcd) = start().await;
        let mut stream = etcd.watch([json!({"key": "a", "watch_id": 1})]).await;
        (2..=4).for_each(|_| put_elsewhere(&stub, "a", "", 0));
        agree_elsewhere(&stub, KeysCommand::Compact { revision: compacted });
        catch_up(&stub);
        match (compacted, stream.heard().await) {
            (2, heard) => assert_eq!(revisions(&heard, 1), [2, 3, 4]),
            (_, heard) => assert_eq!(heard, std::slice::from_ref(&cancelled)),
        }
    }
}

#[tokio::test]
async fn a_slow_client_misses_nothing_and_holds_up_no_other() {
    let (stub, etcd) = start().await;
    let watches = || [json!({"key": "a", "watch_id": 1}), json!({"key": "quiet", "watch_id": 2})];
    let (mut slow, mut quick, mut heard) = (etcd.watch(watches()).await, etcd.watch(watches()).await, Vec::new());
    for _ in 0..6 {
        put_often(&stub, 10).await;
        heard.extend(quick.heard().await);
    }
    assert_eq!(revisions(&heard, 1), Vec::from_iter(2..=61));
    // All that is forgotten waits in the stream's queues.
    etcd.must("Compact", json!({"revision": 30})).await;
    let mut heard = slow.heard().await;
    put_often(&stub, 1).await;
    heard.extend(slow.heard().await);
    assert_eq!(revisions(&heard, 1), Vec::from_iter(2..=62));
    assert!(heard.iter().all(|answer| answer["canceled"].is_null()), "{heard:?}");
}

#[tokio::test]
async fn a_slow_client_is_told_if_what_it_missed_is_compacted() {
    let (stub, etcd) = start().await;
    let mut slow = etcd.watch([json!({"key": "a", "watch_id": 1})]).await;
    put_often(&stub, 60).await;
    etcd.must("Compact", json!({"revision": 60})).await;
    let mut heard = slow.heard().await;
    assert_eq!(heard.pop(), Some(json!({"revision": 61, "watch_id": 1, "canceled": true, "compact_revision": 60})));
    assert_eq!(revisions(&heard, 1), Vec::from_iter(2..2 + heard.len() as i64));
}

#[tokio::test]
async fn progress_comes_behind_all_events_and_only_if_all_watches_have_come_so_far() {
    let (stub, etcd) = start().await;
    let mut stream = etcd.watch([]).await;
    assert_eq!(stream.progress().await, NOTHING, "nothing is watched");
    stream.create(json!({"key": "quiet"})).await;
    stream.create(json!({"key": "a", "watch_id": 1})).await;
    put_elsewhere(&stub, "a", "", 0);
    put_elsewhere(&stub, "other", "", 0);
    // The request is ahead of the news.
    stream.say(json!({"progress_request": {}}));
    catch_up(&stub);
    let event = json!({"revision": 3, "watch_id": 1, "events": [{"kv": kv("a", "", [2, 2, 1])}]});
    assert_eq!(stream.heard().await, [event, json!({"revision": 3, "watch_id": -1})]);

    stream.create(json!({"key": "later", "start_revision": 5})).await;
    assert_eq!(stream.progress().await, NOTHING);
    etcd.put("other", "").await;
    assert_eq!(stream.progress().await, [json!({"revision": 4, "watch_id": -1})]);
}

#[tokio::test]
async fn progress_of_a_slow_client_comes_behind_all_that_it_missed() {
    let (stub, etcd) = start().await;
    let mut slow = etcd.watch([json!({"key": "a", "watch_id": 1})]).await;
    put_often(&stub, 60).await;
    let heard = slow.progress().await;
    assert_eq!(revisions(&heard, 1), Vec::from_iter(2..=61));
    assert_eq!(heard.last(), Some(&json!({"revision": 61, "watch_id": -1})));
}

#[tokio::test]
async fn news_beyond_64_kibibytes_are_cut_between_revisions_and_each_answer_says_how_far_it_goes() {
    let (stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a", "watch_id": 1})]).await;
    let large = "x".repeat(40_000);
    for (key, value) in [("a", &*large), ("a", &large), ("other", ""), ("a", ""), ("other", "")] {
        put_elsewhere(&stub, key, value, 0);
    }
    catch_up(&stub);
    let heard = stream.heard().await;
    let outline = heard.chunks(1).map(|answer| json!([answer[0]["revision"], revisions(answer, 1)]));
    assert_eq!(outline.collect::<Value>(), json!([[4, [2, 3]], [6, [5]]]));
}

#[tokio::test]
async fn a_large_revision_comes_in_fragments_only_to_a_watch_that_asked_for_them() {
    let (_stub, etcd) = start().await;
    for key in ["a", "b", "c"] {
        etcd.put(key, &"x".repeat(750_000)).await;
    }
    let watch = |fragment| json!({"key": "a", "range_end": "z", "prev_kv": true, "fragment": fragment});
    let mut stream = etcd.watch([watch(false), watch(true)]).await;
    etcd.must("DeleteRange", json!({"key": "a", "range_end": "z"})).await;
    let outline = |answer: &Value| {
        let keys: Value = answer["events"].as_array().unwrap().iter().map(|event| event["kv"]["key"].clone()).collect();
        json!([answer["watch_id"], answer["revision"], keys, answer["fragment"]])
    };
    let expected =
        json!([[null, 5, ["a", "b", "c"], null], [1, 5, ["a"], true], [1, 5, ["b"], true], [1, 5, ["c"], null]]);
    assert_eq!(stream.heard().await.iter().map(outline).collect::<Value>(), expected);
}

#[tokio::test]
async fn a_client_that_has_no_more_to_ask_is_told_changes_until_the_node_stops() {
    let (stub, etcd) = start().await;
    let mut stream = etcd.begin("Watch", json!({"create_request": {"key": "a", "watch_id": 1}}));
    assert_eq!(stream.heard().await.len(), 1);
    etcd.put("a", "").await;
    assert_eq!(revisions(&stream.heard().await, 1), [2]);
    stub.stop();
    assert_eq!(stream.heard().await, [STOPPED]);
}

#[tokio::test]
async fn watches_end_with_their_replica_and_new_ones_follow_the_next() {
    let (stub, etcd) = start().await;
    let watch = || [json!({"key": "a", "watch_id": 1})];
    let (mut quick, mut slow) = (etcd.watch([json!({"key": "quiet"})]).await, etcd.watch(watch()).await);
    put_often(&stub, 20).await;
    stub.node.driver().drop_replica(KEYS);
    assert_eq!(quick.heard().await, [STOPPED]);

    stub.node.driver().host(KEYS, replica(1, 9), &Machine::initial_partition(KEYS, TopicKind::Keys, 0));
    let mut new = etcd.watch(watch()).await;
    put_often(&stub, 1).await;
    assert_eq!(revisions(&new.heard().await, 1), [2]);
    assert_eq!(slow.heard().await.last(), Some(&json!(STOPPED)));
}

#[tokio::test]
async fn a_watch_without_a_key_is_one_on_the_smallest() {
    let (_stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"watch_id": 1})]).await;
    etcd.put("\0", "").await;
    assert_eq!(revisions(&stream.heard().await, 1), [2]);
}

#[tokio::test]
async fn a_revision_below_two_mebibytes_comes_whole_also_to_a_watch_that_takes_fragments() {
    let (_stub, etcd) = start().await;
    for key in ["a", "b"] {
        etcd.put(key, &"x".repeat(1_040_000)).await;
    }
    let mut stream =
        etcd.watch([json!({"key": "a", "range_end": "z", "prev_kv": true, "fragment": true, "watch_id": 1})]).await;
    etcd.must("DeleteRange", json!({"key": "a", "range_end": "z"})).await;
    let heard = stream.heard().await;
    assert_eq!((heard.len(), revisions(&heard, 1)), (1, vec![4, 4]));
}

#[tokio::test]
async fn a_watch_hears_nothing_of_a_change_that_its_filter_takes_out() {
    let (_stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a", "filters": ["NOPUT"]})]).await;
    etcd.put("a", "").await;
    assert_eq!(stream.heard().await, NOTHING);
}

#[tokio::test]
async fn a_quiet_watch_of_a_slow_client_has_come_as_far_as_a_busy_one() {
    for compacted in 34..=36 {
        let (stub, etcd) = start().await;
        let mut slow = etcd.watch([json!({"key": "a"}), json!({"key": "quiet"})]).await;
        put_often(&stub, 38).await;
        etcd.must("Compact", json!({"revision": compacted})).await;
        let cancelled = slow.heard().await.iter().filter(|answer| answer["canceled"] == true).count();
        assert_ne!(cancelled, 1, "compacted at {compacted}");
    }
}

#[tokio::test]
async fn a_quiet_watch_outlasts_a_compaction_and_hears_of_no_progress_before_its_time() {
    let ((_stub, etcd), begun) = (start().await, tokio::time::Instant::now());
    let mut stream = etcd.watch([json!({"key": "a", "watch_id": 1, "progress_notify": true})]).await;
    for _ in 0..3 {
        etcd.put("other", "").await;
    }
    etcd.must("Compact", json!({"revision": 4})).await;
    stream.say(json!({}));
    assert!(stream.heard().await.is_empty() || begun.elapsed() >= Duration::from_secs(5));
    etcd.put("a", "").await;
    assert_eq!(revisions(&stream.heard().await, 1), [5]);
}
