//! Sizes of topics, what is appended to them, and the lag of consumers: in `balsa topic list` and in the metrics.

use crate::support::metrics::{append, scrape};
use crate::support::{expect, json_lines, printed, wait_for, Cluster, Signal};
use balsa::client::NewTopic;
use balsa::common::limits::METRICS_NAMED_MAX;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::fs;

/// A series, summed over the nodes that tell it.
fn sum(cluster: &Cluster, series: &str) -> f64 {
    cluster.nodes.iter().filter_map(|node| scrape(node.client).get(series).copied()).sum()
}

fn listed(cluster: &Cluster, node: usize, topic: &str) -> Value {
    let lines = json_lines(&cluster.balsa(&["topic", "list", "-o", "json", "--servers", &cluster.servers()[node]]));
    lines.into_iter().find(|line| line["topic"] == topic).expect("it is listed")
}

/// Each partition of `spread` lies on one node, so no node can tell without the others.
#[tokio::test]
async fn any_node_tells_sizes_and_the_coordinator_tells_lag() {
    let cluster = Cluster::start("monitoring-sizes", 3).await;
    expect(&cluster.balsa(&["topic", "create", "spread", "--partitions", "3", "--replication", "1"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "thrice", "--retention", "7d", "--retention-bytes", "10GB"]), 0, &[]);
    (0..3).for_each(|partition| append(&cluster, "spread", partition, 1_000));
    append(&cluster, "thrice", 0, 1_000);
    for node in 0..3 {
        // On a busy machine a node may be too slow for one answer.
        let whole = || Some(listed(&cluster, node, "spread")).filter(|spread| !spread["bytes"].is_null());
        let spread = wait_for("an answer of all nodes", whole);
        assert_eq!((&spread["records"], &spread["retention_ms"]), (&json!(3_000), &Value::Null));
        assert!((300_000..360_000).contains(&spread["bytes"].as_u64().expect("a size")), "{spread}");
        assert_eq!(spread["disk_bytes"], spread["bytes"]);
    }
    let thrice = wait_for("all replicas to have all", || {
        let thrice = listed(&cluster, 0, "thrice");
        let scraped = sum(&cluster, r#"balsa_topic_disk_bytes{topic="thrice"}"#) as u64;
        (thrice["disk_bytes"] == scraped && scraped == 3 * thrice["bytes"].as_u64()?).then_some(thrice)
    });
    assert_eq!((&thrice["retention_ms"], &thrice["retention_bytes"]), (&json!(604_800_000), &json!(10_000_000_000u64)));
    let table = printed(&cluster.balsa(&["topic", "list"]));
    assert!(table.contains(" kB  for ever") && table.contains("7d, 10.00 GB a partition"), "{table}");
    assert_eq!(
        sum(&cluster, r#"balsa_topic_appended_records_total{topic="thrice"}"#),
        1_000.0,
        "the leader alone counts"
    );
    let bytes = sum(&cluster, r#"balsa_topic_appended_bytes_total{topic="thrice"}"#);
    assert!((100_000.0..120_000.0).contains(&bytes), "{bytes}");

    let (group, lag) = ("a \"b\"\\\nc", r#"balsa_consumer_lag_records{group="a \"b\"\\\nc",topic="spread"}"#);
    expect(&cluster.balsa(&["consumers", "reset", group, "spread", "--to", "earliest"]), 0, &[]);
    expect(&cluster.balsa(&["consumers", "reset", group, "spread", "--partition", "1", "--to", "400"]), 0, &[]);
    wait_for("the lag, told once", || (sum(&cluster, lag) == 2_600.0).then_some(()));
    expect(&cluster.balsa(&["topic", "trim", "spread", "--partition", "2", "--before", "250"]), 0, &[]);
    wait_for("trimmed records to count no more", || (sum(&cluster, lag) == 2_350.0).then_some(()));

    cluster.nodes[2].signal(Signal::Stop);
    assert_eq!(listed(&cluster, 0, "spread")["bytes"], Value::Null, "a part of a size is no size");
    wait_for("the others' answer", || (listed(&cluster, 0, "thrice")["records"] == 1_000).then_some(()));
}

#[tokio::test]
async fn the_largest_topics_are_named_and_no_counter_jumps_when_they_change() {
    let cluster = Cluster::start("monitoring-bounded", 1).await;
    let names: Vec<String> = (0..METRICS_NAMED_MAX + 2).map(|number| format!("t{number:03}")).collect();
    let (client, new) = (cluster.client(), NewTopic::default());
    futures::future::try_join_all(names.iter().map(|name| client.create_topic(name, &new))).await.expect("topics");
    let counters = || -> BTreeMap<String, f64> {
        let all = scrape(cluster.nodes[0].client).into_iter();
        all.filter_map(|(name, value)| Some((name.strip_prefix("balsa_topic_appended_records_total")?.into(), value)))
            .collect()
    };
    let (others, label) = (r#"{topic="(others)"}"#, |name: &String| format!(r#"{{topic="{name}"}}"#));
    wait_for("all to be led", || {
        (scrape(cluster.nodes[0].client)["balsa_partitions_led"] == names.len() as f64).then_some(())
    });
    let before = counters();
    let small = names.iter().find(|name| !before.contains_key(&label(name))).expect("two are not named");
    append(&cluster, small, 0, 50);
    let grown = counters();
    assert_eq!((grown.len(), grown[&label(small)], grown[others]), (METRICS_NAMED_MAX + 1, 50.0, 0.0));

    // All others outgrow it, but for one. What it had must not turn up among the others as if it came now.
    let large: Vec<&String> = names.iter().filter(|name| *name != small).take(METRICS_NAMED_MAX).collect();
    let (value, mut batch) = (vec![0; 10_000], balsa::batch::BatchBuilder::new());
    let record =
        balsa::batch::RecordRef { key: None, value: Some(&value), headers: &[], timestamp: Default::default() };
    batch.push(record).expect("it fits");
    let (batch, conditions) = (batch.build(), Default::default());
    let appends = large.iter().map(|name| client.append(name, 0, batch.clone(), &conditions));
    futures::future::try_join_all(appends).await.expect("appended");
    append(&cluster, small, 0, 3);
    let after = counters();
    assert_eq!((after.len(), after.get(&label(small)), after[others]), (METRICS_NAMED_MAX + 1, None, 3.0));
    assert!(large.iter().all(|name| after[&label(name)] == 1.0));
}

#[tokio::test]
async fn a_partition_with_a_leader_is_unwritable_if_no_majority_has_room() {
    let mut cluster = Cluster::start("monitoring-no-room", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    append(&cluster, "t", 0, 1);
    assert_eq!(scrape(cluster.nodes[0].client)["balsa_partitions_unwritable"], 0.0);
    let node = &mut cluster.nodes[0];
    node.stop();
    let settings = fs::read_to_string(&node.config).expect("its configuration");
    fs::write(&node.config, format!("reserve_bytes = {}\n{settings}", 1u64 << 60)).expect("written");
    node.start();
    cluster.wait_until_serving().await;
    wait_for("a partition that is led, and takes no appends", || {
        let told = scrape(cluster.nodes[0].client);
        (told["balsa_partitions_led"] == 1.0 && told["balsa_partitions_unwritable"] == 1.0).then_some(())
    });
}
