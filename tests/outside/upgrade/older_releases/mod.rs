//! Upgrades from the releases before the latest. `.ci/run upgrades` runs them.

mod compaction;
mod full_keys;
mod level_4;
mod problems;
mod transactions;

use super::step::{Step, Transfers};
use super::{cluster_of, upgrade_and_go_back, use_keys_and_groups, wait_for_level, Release, PARTITIONS, TOPIC};
use crate::support::numbers::Numbers;
use crate::support::secure::Secure;
use crate::support::{balsa_with, expect, json_lines, printed, tools, wait_for, Cluster, BALSA};
use std::fs;

const FIRST: Release = Release { commit: "503b44f", level: 1 };
const SECOND: Release = Release { commit: "16ecb37", level: 2 };
const THIRD: Release = Release { commit: "429058c8", level: 3 };
const FOURTH: Release = Release { commit: "0841fa9a", level: 4 };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.1.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_of_the_first_release_is_upgraded_node_by_node_and_taken_back_while_it_serves() {
    let (mut cluster, released) = cluster_of(FIRST).await;
    let backups = cluster.scratch.0.join("backups").display().to_string();
    expect(&cluster.balsa(&["backup", &backups]), 1, &["a version without backups", "upgrade"]);
    upgrade_and_go_back(&mut cluster, &released, FIRST.level, async |_, _| {}).await;
}

/// Its registration says that it runs the first release, and would hold the others back for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.1.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_node_that_was_lost_under_the_first_release_is_replaced_once_the_others_are_upgraded() {
    let (mut cluster, _) = cluster_of(FIRST).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    numbers.go_on().await;
    cluster.nodes[2].kill();
    fs::remove_dir_all(&cluster.nodes[2].dir).expect("removed");
    for node in [0, 1] {
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        cluster.nodes[node].program = BALSA.to_owned();
        cluster.nodes[node].start();
        numbers.go_on().await;
        if node == 0 {
            let first = cluster.nodes[0].client.to_string();
            expect(&balsa_with(&first, &["node", "replace", "3"], b""), 2, &["these nodes run an older version: 2"]);
        }
    }
    expect(&cluster.balsa(&["node", "replace", "3"]), 0, &["start node 3 with an empty directory"]);
    cluster.nodes[2].program = BALSA.to_owned();
    cluster.nodes[2].start();
    cluster.wait_until_up().await;
    wait_for("the new node to hold all partitions", || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        nodes.iter().all(|node| node["partitions"] == PARTITIONS && node["coming"] == 0).then_some(())
    });
    cluster.nodes[0].kill();
    numbers.go_on().await;
    numbers.end(&cluster.nodes[2].client.to_string()).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.2.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_plain_cluster_of_the_second_release_is_upgraded_and_gets_tls_and_rights_without_a_failed_append() {
    let released = tools::release(SECOND.commit);
    let mut secure = Secure::around("tls-upgrade", Cluster::laid_out("tls-upgrade", 3));
    for node in &mut secure.cluster.nodes {
        node.program = released.clone();
        node.start();
    }
    secure.cluster.wait_until_up().await;
    for topic in ["plain", TOPIC] {
        expect(&secure.cluster.balsa(&["topic", "create", topic, "--partitions", "2"]), 0, &[]);
    }
    let plain = Numbers::start(secure.cluster.servers(), "plain", PARTITIONS);

    // One round brings the program and TLS: the first nodes speak with the last one without.
    for node in 0..3 {
        let (settings, node) = (secure.certificates.settings_of_both("also", "only"), &mut secure.cluster.nodes[node]);
        assert!(node.stop().success(), "it stops in order");
        node.program = BALSA.to_owned();
        node.set_tls(&settings).start();
        secure.cluster.wait_until_up().await;
        plain.go_on().await;
    }
    secure.cluster.nodes.iter().for_each(|node| node.wait_to_log("now accepted over TLS only"));
    plain.go_on().await;

    secure.add_administrator();
    let by_tls = Numbers::start_by(|options| secure.client(options), TOPIC, PARTITIONS);
    by_tls.go_on().await;
    plain.end(&secure.cluster.servers().join(",")).await;
    secure.switch_rights_on();
    expect(&secure.cluster.balsa(&["append", "plain", "late"]), 9, &[]);
    by_tls.go_on().await;

    for node in 0..3 {
        let (settings, node) = (secure.certificates.settings_of_both("only", "only"), &mut secure.cluster.nodes[node]);
        assert!(node.stop().success(), "it stops in order");
        node.set_tls(&settings).start();
        secure.wait_until_up();
        by_tls.go_on().await;
    }
    let status = printed(&secure.balsa(&["status"]));
    assert!(status.contains("all is well") && !status.contains("TLS"), "{status}");
    by_tls.end_by(|arguments| secure.balsa(arguments)).await;
    secure.cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_of_the_third_release_is_upgraded_node_by_node_and_taken_back_while_it_serves() {
    let (mut cluster, released) = cluster_of(THIRD).await;
    upgrade_and_go_back(&mut cluster, &released, THIRD.level, async |cluster, step| use_keys_and_groups(cluster, step))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.4.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_of_the_fourth_release_is_upgraded_node_by_node_and_taken_back_while_it_serves() {
    let (mut cluster, released) = cluster_of(FOURTH).await;
    let mut transfers = Transfers::default();
    upgrade_and_go_back(&mut cluster, &released, FOURTH.level, async |cluster, number| {
        Step::new(cluster, &released, number).use_level_4(&mut transfers).await;
    })
    .await;
}
