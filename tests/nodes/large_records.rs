//! Records of 16 MiB on real nodes.

use crate::recovery::{alone, done, found_and_start, replicas_agree};
use crate::support::{admit_heavy, expect, http, Cluster, TIMEOUT};
use balsa::batch::RecordRef;
use balsa::client::{Outgoing, Producer, ProducerOptions};
use balsa::common::limits::{BATCH_BYTES_MAX, RECORDS_MESSAGE_BYTES_MAX};
use balsa::common::wire::{self, records_client::RecordsClient};
use futures::future::join_all;
use tonic::Code;

/// With a key of one byte, it fills the largest batch exactly.
fn value(letter: char) -> String {
    let bytes = BATCH_BYTES_MAX - 75;
    format!("{letter}123456").repeat(bytes / 7 + 1)[..bytes].to_owned()
}

fn append(cluster: &Cluster, key: char, letter: char, options: &[&str]) {
    let arguments = [&["append", "t", "--key-separator", "="][..], options].concat();
    expect(&cluster.balsa_fed(&arguments, format!("{key}={}\n", value(letter)).as_bytes()), 0, &[]);
}

#[track_caller]
fn assert_values(cluster: &Cluster, line: &str, letters: &str) {
    let expected: String = letters.chars().map(|letter| value(letter) + "\n").collect();
    let printed = done(cluster, line);
    assert!(printed == expected, "`{line}` printed {} bytes, not the values {letters}", printed.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_records_survive_kills_a_transaction_compaction_and_a_restore() {
    let _heavy = admit_heavy();
    let mut cluster = Cluster::start_with("large-records", 3, "segment_bytes = 4194304").await;
    done(&cluster, "topic create t --batch-bytes-max 16777216");
    let leader = cluster.leader_of("t", 0).await;
    let follower = RecordsClient::connect(format!("http://{}", cluster.nodes[(leader + 1) % 3].client)).await.unwrap();
    let mut follower = follower.max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX);
    let of = |value: String| {
        let records = vec![wire::Record { key: Some("1".into()), value: Some(value.into()), ..Default::default() }];
        wire::AppendRecordsRequest { topic: "t".into(), records, ..Default::default() }
    };
    let refused = follower.append_records(of(value('a') + "x")).await.unwrap_err();
    assert!(refused.message().contains("batch is 16777217 bytes"), "{refused}");
    // On a starved machine, peers may drop their connection meanwhile. The expected offset makes a retry safe.
    let first = wire::AppendRecordsRequest { expected_offset: Some(0), ..of(value('a')) };
    for attempt in 0.. {
        let Err(status) = follower.append_records(first.clone()).await else { break };
        match status.code() {
            Code::FailedPrecondition if attempt > 0 => break,
            Code::DeadlineExceeded | Code::Unavailable if attempt < 3 => cluster.wait_until_up().await,
            _ => panic!("it is not forwarded: {status}"),
        }
    }
    let read = follower.read_records(wire::ReadRecordsRequest { topic: "t".into(), ..Default::default() }).await;
    assert!(read.unwrap().into_inner().records[0].value.as_deref() == Some(value('a').as_bytes()));

    cluster.nodes[leader].kill();
    append(&cluster, '2', 'b', &["--atomic"]);
    append(&cluster, '1', 'c', &[]);
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.nodes[node].kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    assert_values(&cluster, "read t", "abc");
    replicas_agree(&cluster, "t", 3);

    done(&cluster, "topic alter t --compact");
    done(&cluster, "topic compact t");
    let folder = cluster.scratch.0.join("backups");
    done(&cluster, &format!("backup {}", folder.display()));
    expect(&alone(&format!("backup verify {}", folder.display())), 0, &[]);
    cluster.nobody_panicked();
    cluster.nodes.iter_mut().for_each(|node| node.kill());

    let mut new = Cluster::laid_out("large-records-new", 3);
    found_and_start(&format!("restore {}", folder.display()), &mut new).await;
    assert_eq!(new.client().describe_topic("t").await.unwrap().batch_bytes_max as usize, BATCH_BYTES_MAX);
    done(&new, "topic alter t --batch-bytes-max 1000");
    assert_values(&new, "read t", "bc");
    assert_values(&new, &format!("view t --dir {} get 2", new.scratch.0.join("view").display()), "b");
    let (status, body) = http::ask(new.nodes[0].client, "GET", "/topics/t/records?last=1", "connection: close\r\n");
    assert!(status == 200 && body.len() > BATCH_BYTES_MAX && body.contains("c123456"), "{status}");
    new.nobody_panicked();
}

/// Together they exceed the memory for large requests, and their unread bytes would fill the connection's window.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_of_large_records_that_share_a_connection_do_not_block_each_other() {
    let _heavy = admit_heavy();
    let cluster = Cluster::start("large-records-shared", 1).await;
    done(&cluster, "topic create t --batch-bytes-max 16777216");
    let (client, value) = (cluster.client(), value('a'));
    let produce = |_| async {
        let options = ProducerOptions { timeout: TIMEOUT, ..ProducerOptions::default() };
        let (producer, _deliveries) = Producer::open(&client, "t", options).await.unwrap();
        let record = RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() };
        producer.send(Outgoing { partition: None, record }).await.unwrap();
        producer.flush().await.unwrap();
    };
    join_all((0..12).map(produce)).await;
    assert_eq!(client.tail("t", 0, false).await.unwrap().tail.0, 12);
    let journal = std::fs::read_dir(cluster.nodes[0].dir.join("journal")).unwrap().flatten();
    let files = journal.filter(|file| file.file_name().to_string_lossy().starts_with("journal-")).count();
    assert!(files <= 6, "the journal has {files} files: it does not recycle them");
    cluster.nobody_panicked();
}
