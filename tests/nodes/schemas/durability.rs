//! The registry's log through crashes, growth, restores and recoveries.

use super::{call, get, register};
use crate::recovery::backups::between;
use crate::recovery::{done, files_below, found_and_start, run};
use crate::support::{wait_for, wait_until, Cluster};
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Schemas of different sizes are incompatible.
fn schema(name: &str, size: usize) -> String {
    json!({"type": "fixed", "name": name, "size": size}).to_string()
}

/// Registers a schema that no other subject has.
fn add(cluster: &Cluster, subject: &str) -> u32 {
    register(cluster.nodes[0].client, subject, "AVRO", &schema(subject, 1))
}

/// Retries until the outcome is known. Returns the id, or `None` for an incompatible schema.
fn try_add(node: SocketAddr, subject: &str, size: usize) -> Option<u64> {
    let (path, request) = (format!("/subjects/{subject}/versions"), json!({"schema": schema(subject, size)}));
    let (status, body) = wait_for("an outcome", || Some(call(node, "POST", &path, &request)).filter(|it| it.0 < 500));
    assert!(matches!(status, 200 | 409), "{body}");
    body["id"].as_u64()
}

fn subjects(node: SocketAddr) -> Value {
    wait_for("the subjects", || Some(get(node, "/subjects")).filter(|it| it.0 == 200)).1
}

/// The indexes of the nodes with a replica, the leader first, once there are three.
async fn hosts(cluster: &Cluster) -> Vec<usize> {
    wait_until("three replicas of :schemas", || async {
        let status = cluster.client().status(false).await.ok()?;
        let log = status.partitions.into_iter().find(|it| it.topic == ":schemas" && it.replicas.len() == 3)?;
        let (leader, mut nodes) = (log.leader?.node, log.replicas);
        nodes.sort_by_key(|node| *node != leader);
        Some(nodes.iter().map(|node| node.0 as usize - 1).collect())
    })
    .await
}

async fn rebuilt(name: &str, line: &str) -> Cluster {
    let mut cluster = Cluster::laid_out(name, 1);
    found_and_start(line, &mut cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_grows_with_the_cluster_and_one_of_two_conflicting_schemas_wins_while_its_leader_is_killed() {
    let mut cluster = Cluster::start("schemas-race", 1).await;
    let mut ids = BTreeSet::from([u64::from(add(&cluster, "first"))]);
    (2..=3).for_each(|id| cluster.lay_out_joining(id).start());
    hosts(&cluster).await;
    cluster.wait_until_up().await;
    let hosts = hosts(&cluster).await;
    let followers = [1, 2].map(|at| cluster.nodes[hosts[at]].client);

    let (decided, end) = (&AtomicUsize::new(0), &AtomicUsize::new(usize::MAX));
    let winners: Vec<u64> = std::thread::scope(|scope| {
        let race = move |round: usize| {
            let racers = [0, 1].map(|at| scope.spawn(move || try_add(followers[at], &format!("s{round}"), at + 1)));
            let won = Vec::from_iter(racers.into_iter().filter_map(|racer| racer.join().expect("an outcome")));
            assert_eq!(won.len(), 1, "winners of round {round}");
            decided.fetch_add(1, Ordering::SeqCst);
            won[0]
        };
        let races = scope
            .spawn(move || Vec::from_iter((0..).take_while(|round| *round < end.load(Ordering::SeqCst)).map(race)));
        wait_for("some rounds", || (decided.load(Ordering::SeqCst) >= 10).then_some(()));
        cluster.nodes[hosts[0]].kill();
        end.store(decided.load(Ordering::SeqCst) + 10, Ordering::SeqCst);
        races.join().expect("all rounds")
    });

    cluster.nodes[hosts[0]].start();
    cluster.wait_until_up().await;
    for (round, id) in winners.into_iter().enumerate() {
        assert!(ids.insert(id), "id {id} was assigned twice");
        let (_, latest) = get(cluster.nodes[hosts[0]].client, &format!("/subjects/s{round}/versions/latest"));
        assert_eq!((&latest["id"], &latest["version"]), (&json!(id), &json!(1)));
    }
    done(&cluster, "verify :schemas");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_restore_or_recovery_assigns_an_id_again() {
    let mut old = Cluster::start("schemas-restore", 1).await;
    let folder = old.scratch.0.join("backups");
    let [backup, restore] = ["backup", "restore"].map(|command| format!("{command} {}", folder.display()));
    done(&old, &backup);
    let mut ids = vec![add(&old, "a")];
    let moment = between();

    let empty = rebuilt("schemas-restore-empty", &restore).await;
    assert_eq!(subjects(empty.nodes[0].client), json!([]));
    ids.extend(["x", "y", "z"].map(|subject| add(&empty, subject)));
    drop(empty);

    // Those ids took two seconds, so this schema is beyond the margin of `--at`.
    ids.push(add(&old, "b"));
    done(&old, &backup);
    ids.push(add(&old, "c"));
    old.nodes[0].kill();
    for (name, line, expected) in [
        ("schemas-restore-at", format!("{restore} --at @{moment}"), json!(["a"])),
        ("schemas-restore-last", restore.clone(), json!(["a", "b"])),
        ("schemas-recover", format!("recover apply {} --force", old.nodes[0].dir.display()), json!(["a", "b", "c"])),
    ] {
        let new = rebuilt(name, &line).await;
        assert_eq!(subjects(new.nodes[0].client), expected, "{line}");
        assert_eq!(add(&new, "a"), 1, "{line}");
        ids.push(add(&new, "x"));
    }

    for file in files_below(&folder) {
        if std::fs::read(&file).expect("a file").windows(5).any(|bytes| bytes == b"fixed") {
            std::fs::remove_file(file).expect("it is lost");
        }
    }
    ids.push(add(&rebuilt("schemas-restore-force", &format!("{restore} --force")).await, "x"));
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "{ids:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_schema_does_not_wait_behind_new_ones_whose_ids_follow_the_clock() {
    let cluster = Cluster::start("schemas-queue", 1).await;
    add(&cluster, "lost");
    done(&cluster, "topic delete :schemas --force");
    let (known, node) = (add(&cluster, "known"), cluster.nodes[0].client);
    std::thread::scope(|scope| {
        let new = Vec::from_iter((0..10).map(|number| scope.spawn(move || try_add(node, &format!("s{number}"), 1))));
        let waiting = || new.iter().filter(|thread| !thread.is_finished()).count();
        wait_for("the first new id", || (waiting() < new.len()).then_some(()));
        assert_eq!(add(&cluster, "known"), known);
        assert_eq!(register(node, "other", "AVRO", &schema("known", 1)), known);
        assert!(waiting() > 1);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_has_the_schema_of_every_record() {
    let old = Cluster::start("schemas-backup", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    done(&old, "topic create ids --partitions 16");
    let produce = |number: u32| done(&old, &format!("append ids {}", add(&old, &format!("s{number}"))));
    produce(0);
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| done(&old, &format!("backup {folder}")));
        (1..).take_while(|_| !backup.is_finished()).for_each(|number| drop(produce(number)));
    });
    let new = rebuilt("schemas-backup-new", &format!("restore {folder}")).await;
    let ids = done(&new, "read ids");
    assert!(!ids.is_empty());
    for id in ids.lines() {
        assert_eq!(get(new.nodes[0].client, &format!("/schemas/ids/{id}")).0, 200, "schema {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_serves_the_registry_and_forgets_what_a_recovery_has_lost() {
    let mut cluster = Cluster::start("schemas-lost", 6).await;
    // This keeps `:schemas` off node 1. Nodes 4 to 6 are then a majority of its voters, and not of the metadata's.
    done(&cluster, "topic create load --replication 1");
    done(&cluster, "partition move load --to 1");
    add(&cluster, "kept");
    let (outsider, survivors, dead) = (cluster.nodes[0].client, [1_usize, 2], [3_usize, 4, 5]);
    survivors.iter().for_each(|node| assert_eq!(subjects(cluster.nodes[*node].client), json!(["kept"])));
    survivors.iter().for_each(|node| assert!(cluster.nodes[*node].stop().success()));
    let lost = try_add(outsider, "lost", 1).expect("an id");
    assert_eq!(get(outsider, &format!("/schemas/ids/{lost}")).0, 200);

    dead.iter().for_each(|node| cluster.nodes[*node].kill());
    survivors.iter().for_each(|node| cluster.nodes[*node].start());
    let replacements = dead.iter().map(|node| format!("node replace {} --force", node + 1));
    for line in replacements.chain(["partition recover :schemas --force".to_owned()]) {
        wait_for(&line, || run(&cluster, &line).status.success().then_some(()));
    }
    assert_eq!(subjects(outsider), json!(["kept"]));
    assert!(try_add(outsider, "new", 1) > Some(lost));
    assert_eq!(get(outsider, &format!("/schemas/ids/{lost}")).0, 404);
}
