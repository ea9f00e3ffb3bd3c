//! Programs that use transactions or keep their state in compacted topics, clients that read over gaps, groups, queues and schemas.
//!
//! Each scenario is a script below `tests/kafka`, built on `scenario.py`. This file gives it three nodes, and kills and
//! starts them on its request.

use super::clients::{work_of, TURNS};
use crate::s3::server::Server;
use crate::support::{free_ports, in_repository, Cluster, BALSA, FAST_ELECTIONS};
use std::fs::{read_to_string, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

async fn play(name: &str) {
    play_variant(name, None).await;
}

async fn play_variant(name: &str, variant: Option<&str>) {
    play_with(name, variant, "").await;
}

async fn play_with(name: &str, variant: Option<&str>, settings: &str) {
    play_beside(None, name, variant, settings).await;
}

async fn play_beside(mut store: Option<Server>, name: &str, variant: Option<&str>, settings: &str) {
    let settings = format!("create_topics = true\n{FAST_ELECTIONS}\n{settings}");
    let _turn = TURNS.acquire().await.expect("it stays open");
    let mut cluster = Cluster::laid_out_with(&format!("kafka-{name}"), 3, &settings);
    for node in &mut cluster.nodes {
        let config = read_to_string(&node.config).expect("its configuration").replace("{node}", &node.id.to_string());
        std::fs::write(&node.config, config).expect("its configuration");
        node.wrapped_in = store.as_ref().map(Server::environment).unwrap_or_default();
        node.start();
    }
    cluster.wait_until_up().await;
    let log = cluster.scratch.0.join("scenario.log");
    let mut script = Command::new(in_repository(&format!("tests/kafka/{name}/run")))
        .arg(cluster.servers().join(","))
        .arg(std::path::absolute(work_of(name)).expect("a path"))
        .args(variant)
        .current_dir(&cluster.scratch.0)
        .env("BALSA", BALSA)
        .env("PORTS", free_ports(10).to_string())
        .env("PYTHONPATH", in_repository("tests/kafka"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(&log).expect("a file"))
        .spawn()
        .expect("it starts");
    let mut answers = script.stdin.take().expect("its input");
    for request in BufReader::new(script.stdout.take().expect("its output")).lines() {
        let request = request.expect("text");
        let (action, id) = request.split_once(' ').expect("an action and a node");
        match (action, id.parse::<usize>(), &mut store) {
            ("kill", Ok(id), _) => cluster.nodes[id - 1].kill(),
            ("start", Ok(id), _) => cluster.nodes[id - 1].start(),
            ("kill", _, Some(store)) => store.kill(),
            ("start", _, Some(store)) => store.start(&[]),
            _ => panic!("unknown request: {request}"),
        }
        writeln!(answers, "done").expect("the script waits");
    }
    let status = script.wait().expect("it exits");
    println!("{}", read_to_string(&log).expect("its log"));
    cluster.nobody_panicked();
    assert!(status.success(), "{name}: {status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn kafka_streams_counts_and_joins_exactly_once_through_kills_and_compaction() {
    play("streams").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Maven, OpenSSL and Python; run: cargo test --test outside -- --ignored"]
async fn a_mirror_keeps_every_offset_of_a_real_kafka_through_kills() {
    super::side_by_side::Original::installed();
    play("mirror").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Maven, Python and rclone; run: cargo test --test outside -- --ignored"]
async fn consumers_read_an_archived_topic_once_while_nodes_and_the_store_are_killed() {
    play_beside(Some(Server::new(&[])), "archive", None, "segment_bytes = 4194304").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Node, protoc and Python; run: cargo test --test outside -- --ignored"]
async fn clients_evolve_schemas_and_read_each_others_records_through_kills() {
    play("schemas").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Go, Maven, Node and Python; run: cargo test --test outside -- --ignored"]
async fn all_eight_clients_read_over_gaps_with_each_codec() {
    play("gaps").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Maven, PostgreSQL and Python; run: cargo test --test outside -- --ignored"]
async fn distributed_connect_misses_no_row_though_workers_and_nodes_are_killed() {
    play("connect").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn three_clients_share_a_group_with_the_consumer_protocol_through_kills() {
    play("groups").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Go, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn three_clients_finish_every_record_of_a_queue_through_kills() {
    play("queues").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn three_clients_read_from_their_zone_through_kills() {
    play_with("racks", None, "zone = 'z{node}'").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn three_clients_read_every_record_through_many_elections() {
    play("elections").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Maven and Python; run: cargo test --test outside -- --ignored"]
async fn three_producers_report_that_their_fence_was_raised() {
    play("fences").await;
}

/// Only `cargo campaign --only tables` runs these.
mod soak {
    use super::{play, play_variant, play_with};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat, Go, Maven, Node and Python; run: cargo test --test outside -- --ignored"]
    async fn all_eight_clients_transact_and_no_delayed_end_decides_the_next_transaction() {
        play("transactions").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat and Python; run: cargo test --test outside -- --ignored"]
    async fn a_banks_transfers_stay_whole_through_faults_and_a_restore() {
        play("bank").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Go and Python; run: cargo test --test outside -- --ignored"]
    async fn franz_go_passes_its_own_transaction_test_through_kills() {
        play_with("franz-go", None, "one_address = true").await;
        play_with("franz-go", Some("consumer"), "one_address = true").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs C++, Maven, Python and RapidJSON; run: cargo test --test outside -- --ignored"]
    async fn librdkafka_passes_its_own_transaction_tests_through_kills() {
        play_with("librdkafka-kills", None, "topic_partitions = 4").await;
        play_with("librdkafka-kills", Some("one-address"), "topic_partitions = 4\none_address = true").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat, Maven and Python; run: cargo test --test outside -- --ignored"]
    async fn flink_writes_exactly_once_when_it_recovers_by_probing() {
        play_variant("flink", Some("probing")).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat, Maven and Python; run: cargo test --test outside -- --ignored"]
    async fn flink_writes_exactly_once_when_it_recovers_by_listing() {
        play_variant("flink", Some("listing")).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat, Maven, PostgreSQL and Python; run: cargo test --test outside -- --ignored"]
    async fn connect_copies_each_row_exactly_once_through_kills() {
        play_variant("connect", Some("exactly-once")).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat and Python; run: cargo test --test outside -- --ignored"]
    async fn quix_streams_counts_exactly_once_through_kills_and_compaction() {
        play("quix").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs kcat and Python; run: cargo test --test outside -- --ignored"]
    async fn faust_rebuilds_its_table_after_compaction() {
        play("faust").await;
    }
}
