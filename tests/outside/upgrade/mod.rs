//! Clusters of released programs are upgraded node by node while they serve, and taken back.
//!
//! The merge gate builds only the latest release, so a test that needs an earlier one belongs in `older_releases`.

mod latest_release;
mod older_releases;
mod step;

use crate::support::numbers::Numbers;
use crate::support::{expect, json_lines, printed, run, tools, wait_for, Cluster, BALSA};
use balsa::common::level::Level;
use std::fs;

const TOPIC: &str = "events";
const PARTITIONS: u32 = 2;

#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    level: u32,
}

/// A cluster of three nodes with a topic, and its program.
async fn cluster_of(release: Release) -> (Cluster, String) {
    wrapped_cluster_of(release, &[]).await
}

/// The same with these words before each node's command.
async fn wrapped_cluster_of(release: Release, wrapper: &[String]) -> (Cluster, String) {
    let released = tools::release(release.commit);
    let mut cluster = Cluster::laid_out("upgrade", 3);
    for node in &mut cluster.nodes {
        node.program = released.clone();
        node.wrapped_in = wrapper.to_vec();
        node.start();
    }
    cluster.wait_until_up().await;
    wait_for_level(&cluster, release.level);
    run(&cluster, &format!("topic create {TOPIC} --partitions {PARTITIONS}"), "");
    (cluster, released)
}

fn wait_for_level(cluster: &Cluster, wanted: u32) {
    let level = || json_lines(&cluster.balsa(&["status", "-o", "json"])).first()?["level"].as_u64();
    wait_for(&format!("level {wanted}"), || level().filter(|level| *level == u64::from(wanted)));
}

/// Upgrades under load, goes back while `level_max` allows it, and then removes `level_max`. If that raises the feature
/// level, the release must refuse the data; otherwise the whole cluster is downgraded.
///
/// `work` runs before the first restart, as step 0, and after each restart.
async fn upgrade_and_go_back(
    cluster: &mut Cluster,
    released: &str,
    level: u32,
    mut work: impl AsyncFnMut(&Cluster, usize),
) {
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    let configs: Vec<String> =
        cluster.nodes.iter().map(|node| fs::read_to_string(&node.config).expect("written")).collect();
    let level_rises = Level::NEWEST.0 > level;
    let held = [(0, BALSA), (1, BALSA), (1, released), (1, BALSA), (2, BALSA), (0, released), (0, BALSA)];
    let mut restarts = Vec::from(held.map(|(node, program)| (node, program, program == BALSA)));
    restarts.extend([0, 1, 2].map(|node| (node, BALSA, false)));
    if !level_rises {
        restarts.extend([0, 1, 2].map(|node| (node, released, false)));
    }
    work(cluster, 0).await;
    for (step, (node, program, is_held)) in (1..).zip(restarts) {
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        let limit = if is_held { format!("level_max = {level}\n") } else { String::new() };
        fs::write(&cluster.nodes[node].config, limit + &configs[node]).expect("written");
        cluster.nodes[node].program = program.to_owned();
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
        numbers.go_on().await;
        work(cluster, step).await;
    }
    wait_for_level(cluster, Level::NEWEST.0);
    numbers.go_on().await;
    numbers.end(&cluster.servers().join(",")).await;

    if level_rises {
        assert!(cluster.nodes[0].stop().success(), "it stops in order");
        cluster.nodes[0].program = released.to_owned();
        let (_, said) = cluster.nodes[0].refuses_to_start();
        assert!(said.contains(&format!("format version {}", Level::NEWEST)), "{said}");
    }
    cluster.nobody_panicked();
}

/// A step of [`upgrade_and_go_back`] with the features of 0.3.0: keys, a consumer group and a backup.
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
