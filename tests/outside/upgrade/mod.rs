//! Clusters of the previous release are upgraded with its real program: node by node while they serve, or after a full
//! stop if they are pinned below the floor. `tests/in_process/released_data` opens the data of all releases.

mod full_stop;
mod rolling;
mod step;

use crate::support::numbers::Numbers;
use crate::support::{expect, json_lines, printed, run, tools, wait_for, Cluster, BALSA};
use balsa::common::level::Level;
use std::fs;

/// Release 0.6.0.
const PREVIOUS_RELEASE: &str = "2c3774e8";
const TOPIC: &str = "events";
const PARTITIONS: u32 = 2;

/// Starts a cluster with the previous release, and creates a topic. Returns the program.
async fn start_previous_release(cluster: &mut Cluster, level: Level) -> String {
    let released = tools::release(PREVIOUS_RELEASE);
    for node in &mut cluster.nodes {
        node.program = released.clone();
        node.start();
    }
    cluster.wait_until_up().await;
    wait_for_level(cluster, level);
    run(cluster, &format!("topic create {TOPIC} --partitions {PARTITIONS}"), "");
    released
}

fn wait_for_level(cluster: &Cluster, wanted: Level) {
    let level = || json_lines(&cluster.balsa(&["status", "-o", "json"])).first()?["level"].as_u64();
    wait_for(&format!("level {wanted}"), || level().filter(|level| *level == u64::from(wanted.0)));
}

/// Upgrades under load, goes back while `level_max` allows it, and then removes `level_max`. The release must then
/// refuse the data.
///
/// `work` runs before the first restart, as step 0, and after each restart.
async fn upgrade_and_go_back(cluster: &mut Cluster, released: &str, mut work: impl AsyncFnMut(&Cluster, usize)) {
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    let configs: Vec<String> =
        cluster.nodes.iter().map(|node| fs::read_to_string(&node.config).expect("written")).collect();
    let held = [(0, BALSA), (1, BALSA), (1, released), (1, BALSA), (2, BALSA), (0, released), (0, BALSA)];
    let mut restarts = Vec::from(held.map(|(node, program)| (node, program, program == BALSA)));
    restarts.extend([0, 1, 2].map(|node| (node, BALSA, false)));
    work(cluster, 0).await;
    for (step, (node, program, is_held)) in (1..).zip(restarts) {
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        let limit = if is_held { format!("level_max = {}\n", Level::FLOOR) } else { String::new() };
        fs::write(&cluster.nodes[node].config, limit + &configs[node]).expect("written");
        cluster.nodes[node].program = program.to_owned();
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
        numbers.go_on().await;
        work(cluster, step).await;
    }
    wait_for_level(cluster, Level::NEWEST);
    numbers.go_on().await;
    numbers.end(&cluster.servers().join(",")).await;

    assert!(cluster.nodes[0].stop().success(), "it stops in order");
    cluster.nodes[0].program = released.to_owned();
    let (_, said) = cluster.nodes[0].refuses_to_start();
    assert!(said.contains(&format!("format version {}", Level::NEWEST)), "{said}");
    cluster.nobody_panicked();
}

/// A step of [`upgrade_and_go_back`] with keys, a consumer group and a backup.
fn use_keys_and_groups(cluster: &Cluster, step: usize) {
    match step {
        0 => run(cluster, "topic create steps", ""),
        // New nodes store the time of a backup, and one of them is downgraded next.
        2 => run(cluster, &format!("backup {}", cluster.scratch.0.join("backup").display()), ""),
        _ => {}
    }
    run(cluster, &format!("kv put steps/{step} done"), "");
    assert_eq!(printed(&cluster.balsa(&["kv", "get", "steps/", "--prefix"])).lines().count(), step + 1);
    run(cluster, &format!("append steps {step}"), "");
    let unread = cluster.balsa(&["read", "steps", "--as", "reader"]);
    expect(&unread, 0, &[]);
    assert_eq!(printed(&unread), format!("{step}\n"), "the consumer group resumes at its committed offset");
}
