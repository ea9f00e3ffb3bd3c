//! Clients that reach one node alone produce and consume what others lead.

use super::clients::{Client, Running};
use crate::support::{tools, wait_for};
use balsa::client::NewTopic;
use std::collections::BTreeSet;

const COUNT: usize = 500;

async fn reaches_all_through_one(name: &str, codecs: &str) {
    let settings = "create_topics = true\none_address = true";
    let program = format!("clients/{name}/run");
    let mut client = Client::with(name, &program, settings).await;
    // Six partitions of one replica each: every node leads two.
    let new = NewTopic { partitions: Some(6), replication: Some(1), ..NewTopic::default() };
    let topic = client.cluster.client().create_topic("spread", &new).await.expect("the topic is created");
    let led_by: BTreeSet<_> = topic.partitions.iter().filter_map(|one| Some(one.leader.as_ref()?.node)).collect();
    assert_eq!(led_by.len(), 3, "{topic:?}");
    client.servers = client.cluster.servers().remove(1);

    let lock = tools::lock(&client.work);
    let mut producer = client.run(&["produce", "spread", codecs, &COUNT.to_string()]);
    assert!(producer.child.wait().expect("it ends").success(), "{name} can't produce");
    drop(lock);
    let produced = producer.numbers();
    assert_eq!(produced.len(), COUNT * codecs.split(',').count());
    let readers: Vec<Running> = (0..2).map(|_| client.run(&["consume", "spread", "readers"])).collect();
    wait_for("all numbers to be consumed", || {
        let consumed: BTreeSet<u64> = readers.iter().flat_map(Running::numbers).collect();
        (consumed == produced).then_some(())
    });
    client.cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn javas_own_client_reaches_all_nodes_through_one() {
    reaches_all_through_one("java", "none,zstd").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python; run: cargo test --test outside -- --ignored"]
async fn confluents_for_python_reaches_all_nodes_through_one() {
    reaches_all_through_one("python-confluent", "none,lz4").await;
}
