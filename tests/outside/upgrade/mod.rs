//! Clusters of released programs are upgraded node by node while they serve, and taken back.

mod compaction;
mod full_keys;
mod level_4;
mod older_releases;
mod problems;
mod transactions;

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

const LATEST: Release = Release { commit: "429058c8", level: 3 };

/// A cluster of three nodes with a topic, and its program.
async fn cluster_of(release: Release) -> (Cluster, String) {
    let released = tools::release(release.commit);
    let mut cluster = Cluster::laid_out("upgrade", 3);
    for node in &mut cluster.nodes {
        node.program = released.clone();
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

/// Upgrades under load, goes back while `level_max` allows it, and then lets the level rise. `after_restart` runs after
/// each step.
async fn upgrade_and_go_back(
    cluster: &mut Cluster,
    released: &str,
    level: u32,
    mut after_restart: impl FnMut(&Cluster),
) {
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    let configs: Vec<String> =
        cluster.nodes.iter().map(|node| fs::read_to_string(&node.config).expect("written")).collect();
    let held = [(0, BALSA), (1, BALSA), (1, released), (1, BALSA), (2, BALSA), (0, released), (0, BALSA)];
    let held = held.map(|(node, program)| (node, program, program == BALSA));
    for (node, program, is_held) in held.into_iter().chain([0, 1, 2].map(|node| (node, BALSA, false))) {
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        let limit = if is_held { format!("level_max = {level}\n") } else { String::new() };
        fs::write(&cluster.nodes[node].config, limit + &configs[node]).expect("written");
        cluster.nodes[node].program = program.to_owned();
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
        numbers.go_on().await;
        after_restart(cluster);
    }
    wait_for_level(cluster, Level::NEWEST.0);
    numbers.go_on().await;
    numbers.end(&cluster.servers().join(",")).await;

    assert!(cluster.nodes[0].stop().success(), "it stops in order");
    cluster.nodes[0].program = released.to_owned();
    let (_, said) = cluster.nodes[0].refuses_to_start();
    assert!(said.contains(&format!("format version {}", Level::NEWEST)), "{said}");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_of_the_latest_release_is_upgraded_node_by_node_and_taken_back_while_it_serves() {
    let (mut cluster, released) = cluster_of(LATEST).await;
    run(&cluster, "topic create steps", "");
    let mut steps = 0;
    upgrade_and_go_back(&mut cluster, &released, LATEST.level, |cluster| {
        steps += 1;
        if steps == 2 {
            // New nodes store the time of a backup, and one of them is downgraded next.
            run(cluster, &format!("backup {}", cluster.scratch.0.join("backup").display()), "");
        }
        run(cluster, &format!("kv put steps/{steps} done"), "");
        assert_eq!(printed(&cluster.balsa(&["kv", "get", "steps/", "--prefix"])).lines().count(), steps);
        run(cluster, &format!("append steps {steps}"), "");
        let unread = cluster.balsa(&["read", "steps", "--as", "reader"]);
        expect(&unread, 0, &[]);
        assert_eq!(printed(&unread), format!("{steps}\n"), "the consumer group resumes at its committed offset");
    })
    .await;
}
