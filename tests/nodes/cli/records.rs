//! What `balsa append` puts into a record beside key and value, on each of its three ways.

use crate::support::{expect, json_lines, printed, run, Cluster};
use balsa::client::{Subscription, SubscriptionOptions};
use balsa::common::clock::Clock;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_keeps_its_headers_and_its_own_time_and_else_has_the_present_one() {
    let cluster = Cluster::start("cli-own-time", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    let (began, dated) = (Clock::default().now(), r#"{"value":"v","timestamp":7,"headers":{"by":"me"}}"#);
    for (options, input) in [
        (["--json", dated].as_slice(), ""),
        (&["--json"], dated),
        (&["--json", "--expected-offset", "2"], dated),
        (&["v"], ""),
        (&[], "v"),
        (&["--expected-offset", "5"], "v"),
    ] {
        expect(&cluster.balsa_fed(&[&["append", "t"], options].concat(), input.as_bytes()), 0, &[]);
    }
    let meanwhile = began..=Clock::default().now();
    let mut subscription = Subscription::open(&cluster.client(), "t", SubscriptionOptions::default()).await.unwrap();
    let mut seen = Vec::new();
    while let Some(chunk) = subscription.next().await {
        for record in chunk.unwrap().records() {
            let own_time = (!meanwhile.contains(&record.timestamp)).then_some(record.timestamp.0);
            seen.push((own_time, record.headers.count()));
        }
    }
    assert_eq!(seen, [[(Some(7), 1); 3], [(None, 0); 3]].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_through_json_keeps_the_time_that_the_producer_gave() {
    let cluster = Cluster::start("cli-copied-time", 1).await;
    ["topic create a", "topic create b"].iter().for_each(|line| run(&cluster, line, ""));
    run(&cluster, "append a --json", r#"{"value":"v","timestamp":7}"#);
    run(&cluster, "append b --json", &printed(&cluster.balsa(&["read", "a", "-o", "json"])));
    assert_eq!(json_lines(&cluster.balsa(&["read", "b", "-o", "json"]))[0]["create_time"], 7);
}
