//! Consumers that need more memory than there is, and requests for many topics.

use super::client::*;
use balsa_budget::{Port, Reservation};
use balsa_common::limits::{CLIENT_STALL_MS_MAX, READS_HELD_BYTES_MAX};
use balsa_group::driver::DriverRequest;
use balsa_server::arrival::Proof;
use futures::future::join_all;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

fn fetch_all() -> FetchRequest {
    let mut request = fetch(&[0, 1, 2, 3].map(|partition| ("t", partition, 0)));
    request.topics[0].partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = 256 << 10);
    request
}

/// Each partition of `t` has one batch of this size. The free memory suffices for one read, and the reserve for small ones.
async fn nearly_full(batch_bytes: usize) -> (ServingNode, [Reservation; 2]) {
    let node = ServingNode::among(1).await;
    node.topic("t", 4, 1).into_iter().for_each(|group| node.append(group, large(1, batch_bytes)));
    let mut rest = exhaust(&node.service.budgets().reads);
    rest[0].shrink_to(READS_HELD_BYTES_MAX - (1_280 << 10));
    rest[1].shrink_to(READS_HELD_BYTES_MAX / 8 - (2 << 20));
    (node, rest)
}

/// The partitions that return records.
async fn served(client: &mut Client, request: FetchRequest) -> Vec<usize> {
    let partitions = fetched(client.ask(request).await).into_iter().enumerate();
    partitions.filter(|(_, offsets)| !offsets.as_ref().unwrap().is_empty()).map(|(partition, _)| partition).collect()
}

#[tokio::test(start_paused = true)]
async fn a_fetch_returns_what_it_has_and_the_next_begins_with_what_was_left_out() {
    let ((node, _rest), began) = (nearly_full(150_000).await, Instant::now());
    let consume = async |mut client: Client| {
        for partition in [0, 1, 2, 3, 0] {
            assert_eq!(served(&mut client, fetch_all()).await, [partition]);
        }
    };
    join_all((0..10).map(|_| consume(Client::of(&node)))).await;
    assert!(began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_consumer_delays_no_small_read_and_is_closed_once_a_bulk_read_needs_its_memory() {
    let (node, _rest) = nearly_full(200_000).await;
    node.append(node.topic("other", 1, 1)[0], small(1));
    let mut frozen = Client::over(1_000, Port::Clients, &node, Default::default(), Proof::Plain);
    frozen.send(fetch_all()).await;
    sleep(Duration::from_millis(10 * CLIENT_STALL_MS_MAX)).await;
    assert_eq!(at_once(served(&mut Client::of(&node), fetch(&[("other", 0, 0)]))).await, [0]);
    assert!(!frozen.arrival.account().is_closed());
    assert_eq!(served(&mut Client::of(&node), fetch_all()).await, [0]);
    assert!(frozen.arrival.account().is_closed());
}

#[tokio::test]
async fn other_requests_pass_while_records_take_all_their_memory() {
    let node = ServingNode::among(1).await;
    let _all = exhaust(&node.service.budgets().appends);
    assert_eq!(at_once(Client::of(&node).ask(metadata(&[]))).await.brokers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_topics_of_a_request_wait_for_their_leaders_together() {
    let (node, mut times) = (ServingNode::among(1).await, Vec::new());
    for count in [1, 50] {
        let topic = |number| CreatableTopic {
            name: format!("{number}-of-{count}"),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let (request, began) =
            (CreateTopicsRequest { topics: (0..count).map(topic).collect(), ..Default::default() }, Instant::now());
        assert!(Client::of(&node).ask(request).await.topics.iter().all(|topic| topic.error_code == NONE));
        times.push(began.elapsed());
    }
    assert!(times[1] < 2 * times[0], "{times:?}");
}

#[tokio::test]
async fn the_unknown_partitions_of_a_request_share_one_read_of_the_catalog() {
    let node = ServingNode::among(1).await;
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    node.driver().script = Some(Box::new(move |request: DriverRequest| {
        if matches!(&request, DriverRequest::Tail { group, .. } if *group == CATALOG) {
            counter.fetch_add(1, Relaxed);
        }
        Some(request)
    }));
    let mut client = Client::of(&node);
    for (has_majority, code) in [(true, UNKNOWN_TOPIC_OR_PARTITION), (false, NOT_LEADER_OR_FOLLOWER)] {
        node.set_majority(CATALOG, has_majority);
        let response = client.ask(fetch(&[("x", 0, 0), ("x", 1, 0), ("y", 0, 0)])).await;
        assert_eq!(fetched(response), [Err(code), Err(code), Err(code)]);
        assert_eq!(reads.swap(0, Relaxed), 1);
    }
}
