//! Queues through the Rust client and `balsa.v1`.

use crate::support::{run, wait_until, Cluster, Signal, TIMEOUT};
use balsa::client::{Acknowledged, Job, Worker};
use balsa::common::wire::{queues_client::QueuesClient, AcknowledgeRequest, AcquireRequest};
use std::time::Duration;

pub(super) async fn next_job(worker: &Worker) -> Job {
    let mut jobs = worker.acquire(1, TIMEOUT).await.expect("the queue is available");
    assert_eq!(jobs.len(), 1);
    jobs.remove(0)
}

#[tokio::test]
async fn only_the_holder_acknowledges_and_a_returned_record_is_not_counted() {
    let cluster = Cluster::start("queues-holder", 1).await;
    run(&cluster, "topic create jobs", "");
    run(&cluster, "append jobs", "a\n");
    let worker = cluster.client().worker("jobs", "g").await.unwrap();
    let mut first = next_job(&worker).await;
    assert_eq!(first.renew().await.unwrap(), Acknowledged::Applied);
    assert!(worker.acquire(9, Duration::ZERO).await.unwrap().is_empty());
    first.release().await.unwrap();
    next_job(&worker).await.give_back().await.unwrap();

    let last = next_job(&worker).await;
    assert_eq!(last.delivery_count, 2);
    assert_eq!(first.accept().await.unwrap(), Acknowledged::LockLost);
    last.accept().await.unwrap();
    assert_eq!(first.renew().await.unwrap(), Acknowledged::AlreadyFinished);
    assert_eq!(first.lock_remaining(), Duration::ZERO);

    let mut queues = QueuesClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    for (action, offsets) in [(0, vec![0]), (1, vec![]), (1, vec![1, 1]), (1, vec![u64::MAX])] {
        let request =
            AcknowledgeRequest { topic: "jobs".into(), group: "g".into(), action, offsets, ..Default::default() };
        assert_eq!(queues.acknowledge(request).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    }

    // A waiting request gets a record that is released meanwhile.
    run(&cluster, "append jobs", "b\n");
    let held = next_job(&worker).await;
    let request = AcquireRequest { topic: "jobs".into(), group: "g".into(), wait_ms: 60_000, ..Default::default() };
    let (response, _) = futures::future::join(queues.acquire(request), held.release()).await;
    assert_eq!(response.unwrap().into_inner().records[0].delivery_count, 2);
}

#[tokio::test]
async fn a_frozen_node_does_not_starve_the_other_partitions() {
    let cluster = Cluster::start("queues-frozen", 3).await;
    run(&cluster, "topic create jobs --partitions 3 --replication 1", "");
    let (frozen, healthy) = (cluster.leader_of("jobs", 0).await, cluster.leader_of("jobs", 1).await);
    assert_ne!(frozen, healthy);
    let client = cluster.client_of(3 - frozen - healthy);
    let worker = client.worker("jobs", "g").await.unwrap();
    wait_until("the queues to open", || async { worker.acquire(1, Duration::ZERO).await.ok() }).await;
    run(&cluster, "append jobs --partition 1", &"a\n".repeat(8));
    cluster.nodes[frozen].signal(Signal::Stop);
    for _ in 0..8 {
        next_job(&worker).await.accept().await.unwrap();
    }
    cluster.nodes[frozen].signal(Signal::Continue);
}
