//! Each example alert fires and ends, by Prometheus' own rule engine.

use super::{check_with_promtool, read};
use crate::support::metrics::{append, scrape};
use crate::support::secure::Certificates;
use crate::support::{expect, wait_for, Cluster, Scratch};
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Those that are held against what real nodes tell.
const OF_REAL_NODES: [&str; 3] = ["BalsaConsumersBehind", "BalsaCertificateEnds", "BalsaPartitionsUnwritable"];

/// An alert; its series, with a value a minute as `promtool` reads them; and the minutes at which it is quiet, fires,
/// and is quiet again.
type Story = (&'static str, &'static [(&'static str, &'static str)], [u32; 3]);

const DOWN_AND_UP: &str = "1+0x9 0+0x19 1+0x60";
const UP_AND_DOWN: &str = "0+0x9 1+0x19 0+0x60";
const STORIES: &[Story] = &[
    ("BalsaNodeDown", &[("up{job='balsa'}", DOWN_AND_UP)], [10, 12, 31]),
    ("BalsaNodeNotReady", &[("balsa_ready", DOWN_AND_UP)], [10, 12, 31]),
    ("BalsaNodeRestarts", &[("process_start_time_seconds{job='balsa'}", "1+0x9 2 3 4+0x90")], [11, 13, 80]),
    ("BalsaNodeSlow", &[("balsa_demoted{cause='disk'}", UP_AND_DOWN)], [11, 13, 31]),
    ("BalsaLinkBad", &[("balsa_peer_link_bad{peer='2'}", UP_AND_DOWN)], [11, 13, 31]),
    ("BalsaPartitionsWithoutLeader", &[("balsa_partitions_without_leader", UP_AND_DOWN)], [10, 12, 31]),
    ("BalsaPartitionsUnderReplicated", &[("balsa_partitions_under_replicated", UP_AND_DOWN)], [15, 21, 31]),
    ("BalsaFollowerBehind", &[("balsa_follower_lag_entries{peer='2'}", "9+0x9 20000+0x19 9+0x9")], [15, 21, 31]),
    ("BalsaDependsOnZone", &[("balsa_zone_dependent_partitions{zone='a'}", "0+0x9 4+0x39 0+0x9")], [35, 41, 51]),
    ("BalsaDiskFull", &[("balsa_disk_full", UP_AND_DOWN)], [9, 10, 30]),
    (
        "BalsaDiskFillsUp",
        &[("balsa_disk_free_bytes", "1000-1x120 880+0x400"), ("balsa_disk_reserve_bytes", "100+0x520")],
        [30, 90, 500],
    ),
    (
        "BalsaJournalSyncsSlowly",
        &[
            ("balsa_journal_sync_duration_seconds_bucket{le='0.5'}", "0+60x9 540+0x19 600+60x30"),
            ("balsa_journal_sync_duration_seconds_bucket{le='1.0'}", "0+60x60"),
            ("balsa_journal_sync_duration_seconds_bucket{le='+Inf'}", "0+60x60"),
        ],
        [15, 25, 40],
    ),
    (
        "BalsaAppendsFail",
        &[
            ("balsa_append_failures_total{reason='no_leader'}", "0+0x9 1+1x19 20+0x30"),
            ("balsa_append_failures_total{reason='refused'}", "0+1x60"),
        ],
        [9, 20, 40],
    ),
    ("BalsaDataDamaged", &[("balsa_read_failures_total{reason='corruption'}", "0+0x9 1+0x30")], [9, 11, 25]),
    ("BalsaStateDiffers", &[("balsa_differing_replicas", UP_AND_DOWN)], [9, 10, 30]),
    ("BalsaSegmentsDamaged", &[("balsa_damaged_segments", UP_AND_DOWN)], [20, 26, 31]),
    (
        "BalsaKeysNearLimit",
        &[("balsa_keys_live_bytes", "80+0x9 81+0x19 5+0x9"), ("balsa_keys_limit_bytes", "100+0x40")],
        [12, 16, 31],
    ),
    (
        "BalsaKeyRequestsFail",
        &[
            ("balsa_key_failures_total{reason='no_leader'}", "0+0x9 1+1x19 20+0x30"),
            ("balsa_key_failures_total{reason='refused'}", "0+1x60"),
        ],
        [9, 20, 40],
    ),
    (
        "BalsaLeadersUnstable",
        &[("balsa_leader_changes_total", "0 20+0x39 22+2x39 100+0x60"), ("balsa_partitions", "9+0x140")],
        [35, 75, 135],
    ),
    ("BalsaClockSkew", &[("balsa_peer_clock_skew_seconds{peer='2'}", "0+0x9 -2+0x19 0+0x9")], [12, 16, 31]),
    ("BalsaPeerSlow", &[("balsa_peer_round_trip_seconds{peer='2'}", "0+0x9 0.5+0x19 0+0x9")], [15, 21, 31]),
    ("BalsaMirrorIncomplete", &[("balsa_mirror_missing_items", UP_AND_DOWN)], [12, 16, 31]),
    ("BalsaMirrorLagging", &[("balsa_mirror_lag_seconds", "5+0x9 90+0x19 5+0x9")], [12, 16, 31]),
    ("BalsaArchiveLagging", &[("balsa_archive_lag_seconds", "5+0x9 90+0x19 5+0x9")], [12, 16, 31]),
    ("BalsaArchiveFailing", &[("balsa_archive_failing_partitions", UP_AND_DOWN)], [12, 16, 31]),
    ("BalsaArchiveDamaged", &[("balsa_archive_damaged_objects", UP_AND_DOWN)], [10, 12, 31]),
    ("BalsaCompactionStuck", &[("balsa_compaction_stuck_partitions", UP_AND_DOWN)], [20, 26, 31]),
    (
        "BalsaTransactionStuck",
        &[("balsa_oldest_transaction_age_seconds", "0+60x11 0+60x11 0+60x19 0+0x9")],
        [23, 41, 45],
    ),
    (
        "BalsaJobsDropped",
        &[
            ("balsa_queue_unaccepted_records_total{instance='a',cause='trimmed'}", "5+0x49"),
            ("balsa_queue_unaccepted_records_total{instance='b',cause='trimmed'}", "_x50 5+0x9 6+0x60"),
            ("balsa_queue_unaccepted_records_total{instance='b',cause='rejected'}", "0+1x120"),
        ],
        [58, 61, 95],
    ),
    ("BalsaBackupTooOld", &[("balsa_last_backup_age_seconds", "89400+60x79 0+60x9")], [65, 75, 81]),
];

/// Whether an alert is to fire at a minute.
fn expectation(alert: &str, minute: u32, fires: bool) -> Value {
    let expr = format!("count(ALERTS{{alertname='{alert}',alertstate='firing'}}) > bool 0 or vector(0)");
    json!({"expr": expr, "eval_time": format!("{minute}m"), "exp_samples": [{"labels": "{}", "value": u8::from(fires)}]})
}

fn test(series: impl Iterator<Item = (String, String)>, expectations: Vec<Value>) -> Value {
    let series: Vec<Value> = series.map(|(series, values)| json!({"series": series, "values": values})).collect();
    json!({"interval": "1m", "input_series": series, "promql_expr_test": expectations})
}

fn run(name: &str, tests: Vec<Value>) {
    let (scratch, rules) = (Scratch::new(name), format!("{}/cluster/alerts.yml", env!("CARGO_MANIFEST_DIR")));
    let (file, whole) = (scratch.0.join("test.yml"), json!({"rule_files": [rules], "tests": tests}));
    fs::write(&file, whole.to_string()).expect("a file");
    check_with_promtool(&["test", "rules", &file.display().to_string()], "");
}

#[test]
#[ignore = "needs Prometheus; run: cargo test --test outside -- --ignored"]
fn each_alert_fires_and_ends() {
    let file = read("cluster/alerts.yml");
    let alerts: BTreeSet<&str> = file.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert_eq!(alerts, STORIES.iter().map(|story| story.0).chain(OF_REAL_NODES).collect(), "each needs its story");
    let tests = STORIES.iter().map(|(alert, series, minutes)| {
        let expectations = minutes.iter().zip([false, true, false]).map(|(at, fires)| expectation(alert, *at, fires));
        test(series.iter().map(|(series, values)| (series.to_string(), values.to_string())), expectations.collect())
    });
    run("monitoring-stories", tests.collect());
}

/// What the nodes that run tell, labelled as Prometheus does.
fn scrape_all(cluster: &mut Cluster) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    for node in cluster.nodes.iter_mut().filter_map(|node| node.runs().then_some(&*node)) {
        for (series, value) in scrape(node.client).into_iter().filter(|(series, _)| !series.contains("_bucket")) {
            let (name, labels) = series.split_once('{').unwrap_or((&series, "}"));
            all.insert(format!("{name}{{job=\"balsa\",instance=\"{}\",{labels}", node.client), value);
        }
    }
    all
}

/// Waits until some series of a metric has a value, and all have if it is zero.
fn scrape_once(cluster: &mut Cluster, metric: &str, wanted: f64) -> BTreeMap<String, f64> {
    wait_for(&format!("{metric} to be {wanted}"), || {
        let all = scrape_all(cluster);
        let values = all.iter().filter(|(series, _)| series.starts_with(metric)).map(|(_, value)| *value);
        (values.reduce(f64::max) == Some(wanted)).then_some(all)
    })
}

/// A cluster goes through three states. For the rules each of them lasts a quarter of an hour.
#[tokio::test]
#[ignore = "needs Prometheus; run: cargo test --test outside -- --ignored"]
async fn alerts_fire_and_end_on_what_real_nodes_tell() {
    const MINUTES: usize = 15;
    let certificates = Certificates::new("monitoring-alerts");
    certificates.make(&["node", "127.0.0.1", "--valid", "3d"]);
    let mut cluster = Cluster::start_with("monitoring-alerts", 3, &certificates.settings("also")).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    append(&cluster, "t", 0, 12_000);
    expect(&cluster.balsa(&["consumers", "reset", "readers", "t", "--to", "earliest"]), 0, &[]);
    let behind = scrape_once(&mut cluster, "balsa_consumer_lag_records", 12_000.0);

    expect(&cluster.balsa(&["consumers", "reset", "readers", "t", "--to", "latest"]), 0, &[]);
    scrape_once(&mut cluster, "balsa_consumer_lag_records", 0.0);
    certificates.make(&["node", "127.0.0.1"]);
    cluster.nodes[0].wait_to_log("new certificates are in use");
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    let alone = scrape_once(&mut cluster, "balsa_partitions_unwritable", 2.0);

    cluster.nodes[1..].iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let well = scrape_once(&mut cluster, "balsa_partitions_unwritable", 0.0);

    let states = [(behind, [true, true, false]), (alone, [false, false, true]), (well, [false; 3])];
    let names: BTreeSet<&String> = states.iter().flat_map(|(told, _)| told.keys()).collect();
    let series = names.into_iter().map(|name| {
        let lasting = states.iter().map(|(told, _)| match told.get(name) {
            Some(value) => format!("{value} ").repeat(MINUTES),
            None => format!("stale {}", "_ ".repeat(MINUTES - 1)),
        });
        (name.clone(), lasting.collect::<String>().trim_end().to_owned())
    });
    let expectations = states.iter().zip(1..).flat_map(|((_, fires), number)| {
        let last_minute = number * MINUTES as u32 - 1;
        OF_REAL_NODES.iter().zip(fires).map(move |(alert, fires)| expectation(alert, last_minute, *fires))
    });
    run("monitoring-real-alerts", vec![test(series, expectations.collect())]);
}
