//! Idempotency keys and sessions over HTTP.

use super::*;
use crate::support::wait_for;

fn post(cluster: &Cluster, topic: &str, id: usize) -> Value {
    let (path, header) = (format!("{topic}/records?partition=0"), format!("idempotency-key: {id}"));
    let post = || try_send(cluster.nodes[0].client, "POST", &path, &[&header], &id.to_string());
    let response = wait_for("an append", || post().filter(|it| it.status != 503));
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored by_key::retries::"]
async fn an_idempotency_key_outlasts_newer_ones_and_a_trim_a_restart_a_mirror_and_a_restore() {
    const KEYS: usize = 21_000;
    const WRITERS: usize = 50;
    let (mut cluster, standby) = (Cluster::start("many-ids", 1).await, Cluster::start("many-ids-standby", 1).await);
    let backups = cluster.scratch.0.join("backups").display().to_string();
    done(&cluster, "topic create t");
    post(&cluster, "t", 0);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let cluster = &cluster;
            scope.spawn(move || (1 + writer..KEYS).step_by(WRITERS).for_each(|id| drop(post(cluster, "t", id))));
        }
    });
    let assert_remembered = |cluster: &Cluster, topic| {
        assert_eq!(post(cluster, topic, 0)["records"][0]["offset"], 0);
        for id in (0..KEYS).step_by(997) {
            assert_eq!(post(cluster, topic, id)["repeated"], true, "{id} of {topic}");
        }
    };
    assert_remembered(&cluster, "t");
    done(&cluster, &format!("topic trim t -p 0 --before {}", KEYS - 1));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert_remembered(&cluster, "t");

    done(&cluster, &format!("backup {backups}"));
    done(&cluster, &format!("restore {backups} --topic t --as restored --keep-offsets"));
    assert_remembered(&cluster, "restored");
    let from = format!("--from {} --topics t", cluster.servers()[0]);
    done(&standby, &format!("mirror run --once {from}"));
    done(&standby, &format!("mirror promote --drill {from}"));
    assert_remembered(&standby, "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_repeats_only_its_last_request() {
    let cluster = Cluster::start("http-session", 1).await;
    done(&cluster, "topic create t");
    let post = |sequence: u64, body| {
        let headers = ["balsa-session: s", &format!("balsa-sequence: {sequence}")];
        send(&cluster, "POST", "t/records?partition=0", &headers, body).status
    };
    assert_eq!([post(1, "a"), post(1, "a"), post(5, "b"), post(1, "a"), post(5, "c")], [200, 200, 200, 409, 422]);
    assert_eq!(done(&cluster, "read t"), "a\nb\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_is_not_appended_again_after_the_partitioner_has_changed() {
    let cluster = Cluster::start("retry-partitioner", 1).await;
    done(&cluster, "topic create t --partitions 4 --index=crc32");
    let post =
        |key| send(&cluster, "POST", &format!("t/records?key={key}"), &[&format!("idempotency-key: {key}")], "v");
    assert!((0..8).all(|key| post(key).status == 200));
    done(&cluster, "topic alter t --no-index");
    assert!((0..8).all(|key| post(key).status == 422));
    assert_eq!(done(&cluster, "read t").lines().count(), 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sessions_retry_is_recognised_after_the_partitioner_has_changed() {
    let cluster = Cluster::start("session-partitioner", 1).await;
    done(&cluster, "topic create t --partitions 4 --index=crc32");
    let post = |key, routing| {
        let headers = [&*format!("balsa-session: {key}"), "balsa-sequence: 1"];
        send(&cluster, "POST", &format!("t/records?key={key}&{routing}"), &headers, "v")
    };
    assert_eq!(post(0, "partitions=4").status, 400, "the topic's setting would decide");
    let routing = "partitions=4&partitioner=crc32";
    assert!((0..8).all(|key| post(key, routing).status == 200));
    done(&cluster, "topic alter t --no-index");
    assert!((0..8).all(|key| post(key, routing).json()["repeated"] == true));
    assert_eq!(done(&cluster, "read t").lines().count(), 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_with_an_outdated_partitioner_appends_all_of_its_records_or_none() {
    let cluster = Cluster::start("session-outdated", 1).await;
    done(&cluster, "topic create t --partitions 4 --index=crc32");
    let post = |sequence: usize, partitioner: &str| {
        let lines = String::from_iter((0..3).map(|it| format!("{{\"key\":\"{sequence}-{it}\",\"value\":\"v\"}}\n")));
        let headers = ["balsa-session: s", &format!("balsa-sequence: {sequence}")];
        let path = format!("t/records?format=records&partitions=4&partitioner={partitioner}");
        send(&cluster, "POST", &path, &headers, &lines).status
    };
    for sequence in 1..=20 {
        // Now and then both partitioners agree on all keys.
        let statuses = [post(sequence, "murmur2"), post(sequence, "crc32")];
        assert!([[400, 200], [200, 422]].contains(&statuses), "{statuses:?}");
    }
    assert_eq!(done(&cluster, "read t").lines().count(), 60);
}
