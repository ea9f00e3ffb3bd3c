//! The page under load, and a stream of some age.

use super::browser::Browser;
use super::in_browser::kill_the_leader;
use crate::support::run;
use crate::support::stream::{Stream, EVENTS};
use crate::support::{http, wait_for, Cluster, BALSA};
use serde_json::json;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const MEASURED: Duration = Duration::from_secs(10);

struct Load(Child);

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A counter of each node, summed.
fn counted(cluster: &Cluster, name: &str) -> f64 {
    let of_node = |text: String| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    cluster.nodes.iter().map(|node| of_node(http::get(node.client, "/metrics").1).expect(name)).sum()
}

/// Prints what the page and the nodes do meanwhile. Returns the share of the time that the page's thread works.
fn measure(what: &str, cluster: &Cluster, browser: &mut Browser) -> f64 {
    let read = |browser: &mut Browser| {
        let metrics = browser.call("Performance.getMetrics", json!({}));
        let thread = metrics["metrics"].as_array().and_then(|all| all.iter().find(|one| one["name"] == "ThreadTime"));
        let thread = thread.and_then(|thread| thread["value"].as_f64()).expect("the time of its thread");
        [thread, counted(cluster, "process_cpu_seconds_total"), counted(cluster, "balsa_append_records_total")]
    };
    let (before, begun) = (read(browser), Instant::now());
    let late_ms = browser.value(&format!(
        "(async () => {{
            let worst = 0;
            for (const end = performance.now() + {}; performance.now() < end; ) {{
                const due = performance.now() + 20;
                await new Promise((wake) => setTimeout(wake, 20));
                worst = Math.max(worst, performance.now() - due);
            }}
            return Math.round(worst);
        }})()",
        MEASURED.as_millis()
    ));
    let (after, seconds) = (read(browser), begun.elapsed().as_secs_f64());
    let [page, nodes, records] = [0, 1, 2].map(|at| (after[at] - before[at]) / seconds);
    let elements = browser.value("document.querySelectorAll('*').length");
    eprintln!(
        "{what}: {records:.0} records/s, nodes {nodes:.3} cores, page {page:.3} cores, {elements} elements, a timer {late_ms} ms late at worst"
    );
    page
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak, and needs chromium; run: cargo campaign --only page"]
async fn two_thousand_partitions_and_ten_thousand_records_a_second_do_not_slow_the_page_down() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("page-heavy", 3).await;
    run(&cluster, "topic create quiet", "");
    let (mut old, opened) = (Stream::open(cluster.nodes[0].client, "/topics/quiet/records", EVENTS), Instant::now());
    old.expect("start");
    run(&cluster, "topic create t --partitions 2000 --timeout 2m", "");
    cluster.wait_until_up().await;
    let page = format!("http://{}/", cluster.nodes[0].client);
    let visit = |browser: &mut Browser, view: &str, shown: &str| {
        let asked = Instant::now();
        browser.go(&format!("{page}#/{view}"));
        browser.shows(&[shown]);
        eprintln!("/{view} showed after {:?}", asked.elapsed());
    };
    measure("settling", &cluster, &mut browser);
    measure("idle, before anybody looks", &cluster, &mut browser);
    visit(&mut browser, "", "2,001 partitions");
    measure("idle, the cluster is shown", &cluster, &mut browser);
    browser.go("about:blank");
    measure("idle, nobody looks any more", &cluster, &mut browser);

    let mut bench = Command::new(BALSA);
    bench.args("bench append --topic t --rate 100 --batch 100 --duration 10m --servers".split(' '));
    let load = Load(bench.arg(cluster.servers().join(",")).stdout(Stdio::null()).spawn().expect("it runs"));
    wait_for("the load", || (counted(&cluster, "balsa_append_records_total") > 20_000.0).then_some(()));
    measure("loaded, nobody looks", &cluster, &mut browser);
    for (view, shown) in [("", "2,001 partitions"), ("topics/t", "too fast to show")] {
        visit(&mut browser, view, shown);
        let share = measure(&format!("loaded, /{view} is shown"), &cluster, &mut browser);
        assert!(share < 0.25, "the page works {share} of the time");
    }
    drop(load);

    assert!(opened.elapsed() > Duration::from_secs(60));
    run(&cluster, "append quiet still-there", "");
    assert_eq!(old.values(1), ["still-there"]);
    browser.go("about:blank");
    eprintln!("the killed leader showed after {:?}", kill_the_leader(&mut cluster, &mut browser).await);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a benchmark, and needs chromium; run: cargo campaign --only page"]
async fn the_page_shows_a_killed_leader_within_a_second() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("page-kill-timed", 3).await;
    run(&cluster, "topic create t --partitions 3", "");
    let taken = kill_the_leader(&mut cluster, &mut browser).await;
    assert!(taken < Duration::from_secs(1), "{taken:?}");
}
