//! Conditional appends by key, beside other writers and through faults.

use super::*;
use crate::support::{expect, wait_for, wait_until};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{Client, KeyConditions, Reason};
use balsa::ids::TimestampMs;
use std::sync::atomic::{AtomicUsize, Ordering};

fn record<'a>(key: &'a str, value: &'a str) -> RecordRef<'a> {
    RecordRef { key: Some(key.as_bytes()), value: Some(value.as_bytes()), headers: &[], timestamp: TimestampMs(0) }
}

async fn value_of(client: &Client, key: &str) -> Option<String> {
    let found = client.get_by_key("t", key.as_bytes()).await.unwrap()?;
    Some(String::from_utf8(found.value.unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_of_different_keys_never_conflict_also_through_a_node_without_a_replica() {
    let cluster = Cluster::start("keys-apart", 3).await;
    done(&cluster, "topic create t --index --replication 1");
    let writers = (0..8).map(|writer| {
        let (client, key) = (cluster.client_of(writer % 3), format!("account-{writer}"));
        async move {
            for balance in 1..=25 {
                let version = client.get_by_key("t", key.as_bytes()).await.unwrap().map(|found| found.version);
                let (balance, unchanged) = (balance.to_string(), KeyConditions::unchanged(version));
                client.append_to_key("t", key.as_bytes(), &[record(&key, &balance)], &unchanged).await.unwrap();
            }
        }
    });
    futures::future::join_all(writers).await;
    for (at, node) in cluster.nodes.iter().enumerate() {
        let key = format!("t/keys/account-{at}");
        let found = try_send(node.client, "GET", &key, &[], "").unwrap();
        assert_eq!(found.body, "25");
        let headers = [&*format!("if-match: {}", found.etag.unwrap()), &format!("idempotency-key: {at}")];
        assert_eq!(try_send(node.client, "PUT", &key, &headers, "26").unwrap().status, 200);
    }
    assert_eq!(history(&cluster, "account-0").len(), 26);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counters_equal_their_acknowledged_increments_through_kills_and_lost_responses() {
    const WRITERS: usize = 16;
    const COUNTERS: usize = 4;
    let mut cluster = Cluster::start("key-counters", 3).await;
    done(&cluster, "topic create t --index --partitions 2");
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.client));
    let (acknowledged, goal) = ([const { AtomicUsize::new(0) }; COUNTERS], AtomicUsize::new(usize::MAX));
    let total = || acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).sum::<usize>();
    let write = |writer: usize| {
        let (counter, mut turn) = (writer % COUNTERS, writer);
        let mut send = |method, headers: &[&str], body: &str| {
            wait_for("a verdict", || {
                turn += 1;
                try_send(nodes[turn % 3], method, &format!("t/keys/{counter}"), headers, body)
                    .filter(|it| matches!(it.status, 200 | 404 | 412))
            })
        };
        for sequence in (1..).take_while(|_| total() < goal.load(Ordering::SeqCst)) {
            let found = send("GET", &[], "");
            let (condition, next) = match found.etag {
                Some(etag) => (format!("if-match: {etag}"), found.body.parse::<usize>().unwrap() + 1),
                None => ("if-none-match: *".to_owned(), 1),
            };
            let headers = [&*condition, &format!("balsa-session: {writer}"), &format!("balsa-sequence: {sequence}")];
            let _lost = (sequence % 2 == 0).then(|| send("PUT", &headers, &next.to_string()));
            let is_appended = send("PUT", &headers, &next.to_string()).status == 200;
            acknowledged[counter].fetch_add(usize::from(is_appended), Ordering::SeqCst);
        }
    };
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || write(writer));
        }
        for node in &mut cluster.nodes {
            let before = total();
            wait_for("increments", || (total() > before + 10).then_some(()));
            node.kill();
            let before = total();
            wait_for("increments without a node", || (total() > before + 10).then_some(()));
            node.start();
        }
        goal.store(total() + 10, Ordering::SeqCst);
    });
    for (counter, count) in acknowledged.iter().enumerate() {
        let expected = Vec::from_iter((1..=count.load(Ordering::SeqCst)).map(|value| value.to_string()));
        assert_eq!(history(&cluster, &counter.to_string()), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_committed_transaction_changes_a_key_and_an_open_one_holds_its_conditions_back() {
    let cluster = Cluster::start("keys-transactions", 1).await;
    done(&cluster, "topic create t --index");
    done(&cluster, "key put t k first");
    let (client, first) = (cluster.client(), send(&cluster, "GET", "t/keys/k", &[], "").etag.unwrap());
    let headers = [&*format!("if-match: {first}"), "idempotency-key: late"];
    for commits in [false, true] {
        let (mut transaction, mut batch) = (client.transaction().await.unwrap(), BatchBuilder::new());
        batch.push(record("k", "second")).unwrap();
        transaction.append_batch("t", 0, batch.build()).await.unwrap();
        assert_eq!(value_of(&client, "k").await.unwrap(), "first");
        assert_eq!(send(&cluster, "PUT", "t/keys/k", &headers, "late").status, 409);
        done(&cluster, "key put t other passes");
        let page = send(&cluster, "GET", "t/keys/other?format=history", &[], "").json();
        assert_eq!((page["records"].as_array().unwrap().len(), &page["next"]), (1 + commits as usize, &Value::Null));
        if commits { transaction.commit().await } else { transaction.abort().await }.unwrap();
    }
    wait_until("the commit", || async { value_of(&client, "k").await.filter(|value| value == "second") }).await;
    assert_eq!(send(&cluster, "PUT", "t/keys/k", &headers, "late").status, 412);
    assert_eq!(history(&cluster, "k"), ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_the_version_and_holds_for_every_copy_of_its_request() {
    let cluster = Cluster::start("keys-refusals", 1).await;
    done(&cluster, "topic create plain");
    expect(&run(&cluster, "key get plain k"), 2, &["topic alter plain --index"]);
    done(&cluster, "topic create t --index");
    let claim =
        |id: &str| send(&cluster, "PUT", "t/keys/a%2Fb", &["if-none-match: *", &format!("idempotency-key: {id}")], id);
    let (first, second) = (claim("first"), claim("second"));
    assert_eq!((first.status, second.status, &second.etag), (200, 412, &first.etag));
    let client = cluster.client();
    let refused =
        client.append_to_key("t", b"a/b", &[record("a/b", "x")], &KeyConditions::unchanged(None)).await.unwrap_err();
    assert_eq!(refused.reason(), Some(Reason::KeyChanged));
    assert_eq!(refused.current_version().map(|version| format!("\"{version}\"")), first.etag);

    done(&cluster, "key delete t a/b");
    assert_eq!((claim("second").status, claim("first").etag), (412, first.etag));
    assert_eq!(send(&cluster, "GET", "t/keys/a%2Fb", &[], "").json()["absent"], true);
    assert_eq!(send(&cluster, "PUT", "t/keys/a%2Fb", &["if-none-match: *"], "without an id").status, 400);
    assert_eq!(claim("third").status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_refuses_the_conditions_of_a_key_and_a_put_has_a_receipt() {
    let cluster = Cluster::start("post-if-match", 1).await;
    done(&cluster, "topic create t --index");
    let receipt = done(&cluster, "key put t k first -o json");
    for condition in ["if-none-match: *", "if-match: *"] {
        assert_eq!(send(&cluster, "POST", "t/records?key=k", &[condition, "idempotency-key: a"], "next").status, 400);
    }
    assert_eq!(history(&cluster, "k"), ["first"]);
    crate::support::run(&cluster, "receipt", &receipt);
}
