//! Data directories that come back when they should not, or with less than they had.

use super::lost::dead_come_back;
use super::{append, copy_dir, done, files_below, numbers, replicas_agree, run};
use crate::support::{expect, printed, said, wait_for, Cluster, FAST_ELECTIONS};
use balsa::client::NodeMark;
use balsa::ids::NodeId;
use std::fs;

fn declare_lost(cluster: &Cluster, node: u32) -> String {
    let replace = || Some(run(cluster, &format!("node replace {node} --force"))).filter(|it| it.status.success());
    said(&wait_for("the node to be missed", replace))
}

fn wait_for_problem(cluster: &Cluster, node: usize, words: &str) -> String {
    // Without a majority, a node waits for some election timeouts before it reports its own view.
    let status = || printed(&run(cluster, &format!("status --timeout 15s --servers {}", cluster.servers()[node])));
    wait_for(words, || Some(status()).filter(|status| status.contains(words)))
}

/// Enough for segments to be written.
fn append_long(cluster: &Cluster, topic: &str) {
    let long: String = (0..100).map(|number| format!("{number:050000}\n")).collect();
    expect(&cluster.balsa_fed(&["append", topic], long.as_bytes()), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_were_replaced_elsewhere_exit_when_they_return_after_a_recovery() {
    let mut cluster = Cluster::start("directories-replaced", 5).await;
    done(&cluster, "topic create orders");
    done(&cluster, "partition move orders --to 4,5,3");
    cluster.wait_until_up().await;
    append(&cluster, "orders", 0..10);
    cluster.nodes[3..].iter_mut().for_each(|node| node.kill());
    for id in [4, 5] {
        let advice = declare_lost(&cluster, id);
        assert!(id == 4 || advice.contains("partition recover"), "{advice}");
    }
    let mut elsewhere = Cluster::laid_out("directories-elsewhere", 0);
    for id in [4, 5] {
        let node = elsewhere.lay_out_joining(id);
        let text = fs::read_to_string(&node.config).expect("it is read");
        let (_, listen) = text.split_once("[listen]").expect("it has addresses");
        let (dir, join) = (&node.dir, &cluster.servers()[..3]);
        fs::write(&node.config, format!("node_id = {id}\ndata_dir = {dir:?}\njoin = {join:?}\n[listen]{listen}"))
            .expect("it is written");
        node.start();
    }
    elsewhere.wait_until_serving().await;
    wait_for("the recovery", || run(&cluster, "partition recover orders/0 --force").status.success().then_some(()));
    dead_come_back(&mut cluster, &[3, 4]).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored recovery::"]
async fn a_node_on_an_older_copy_of_its_directory_is_rebuilt_and_a_majority_of_them_is_named() {
    let mut cluster = Cluster::start_with("directories-older", 3, FAST_ELECTIONS).await;
    let snapshots = [1, 2].map(|node| cluster.scratch.0.join(format!("snapshot{node}")));
    let take_snapshot = async |cluster: &mut Cluster, node: usize| {
        cluster.nodes[node].stop();
        copy_dir(&cluster.nodes[node].dir, &snapshots[node - 1]);
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
    };
    let append_everywhere = |cluster: &Cluster, first: u64| {
        (first..first + 20).for_each(|number| append(cluster, "t", number..number + 1));
        replicas_agree(cluster, "t", 3);
    };
    done(&cluster, "topic create t");
    take_snapshot(&mut cluster, 2).await;
    append_everywhere(&cluster, 0);
    cluster.nodes[2].kill();
    copy_dir(&snapshots[1], &cluster.nodes[2].dir);
    cluster.nodes[2].start();
    let own = format!("read t --stale --servers {}", cluster.servers()[2]);
    wait_for("it to be rebuilt", || (printed(&run(&cluster, &own)).lines().count() == 20).then_some(()));
    cluster.wait_until_up().await;

    // Crashes accuse nobody.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let is_accused = |cluster: &Cluster, node: usize| {
        cluster.nodes[node].logged().contains("this data directory is missing acknowledged writes")
    };
    assert_eq!([0, 1, 2].map(|node| is_accused(&cluster, node)), [false, false, true]);

    take_snapshot(&mut cluster, 1).await;
    take_snapshot(&mut cluster, 2).await;
    append_everywhere(&cluster, 20);
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    for node in [1, 2] {
        copy_dir(&snapshots[node - 1], &cluster.nodes[node].dir);
        cluster.nodes[node].start();
    }
    assert!(wait_for_problem(&cluster, 0, "balsa recover`").contains("is missing data that it acknowledged"));
    assert!(!run(&cluster, "append t lost --timeout 1s").status.success());
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_of_a_partition_is_recovered_from_the_journal_of_an_older_copy() {
    recover_only_replica("directories-only-journal", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_of_a_partition_is_recovered_from_the_segments_and_the_journal_of_an_older_copy() {
    recover_only_replica("directories-only-segments", 100).await;
}

async fn recover_only_replica(name: &str, long_records: u64) {
    let mut cluster = Cluster::start(name, 3).await;
    let (snapshot, count) = (cluster.scratch.0.join("snapshot"), long_records + 10);
    done(&cluster, "topic create t --replication 1");
    done(&cluster, "partition move t --to 3");
    cluster.wait_until_up().await;
    if long_records > 0 {
        append_long(&cluster, "t");
    }
    append(&cluster, "t", long_records..count);
    cluster.nodes[2].kill(); // so that the last records are in the journal alone
    copy_dir(&cluster.nodes[2].dir, &snapshot);
    cluster.nodes[2].start();
    cluster.wait_until_up().await;
    done(&cluster, "topic create later");
    (0..20).for_each(|number| append(&cluster, "later", number..number + 1));
    replicas_agree(&cluster, "later", 3);
    cluster.nodes[2].kill();
    copy_dir(&snapshot, &cluster.nodes[2].dir);
    cluster.nodes[2].start();
    wait_for_problem(&cluster, 0, "is missing data that it acknowledged");
    declare_lost(&cluster, 3);

    let plan = || printed(&run(&cluster, "partition recover t/0"));
    wait_for("the old journal to count", || plan().contains(&format!("ends at offset {count}")).then_some(()));
    done(&cluster, "partition recover t/0 --force");
    assert_eq!(numbers(&cluster, "t"), Vec::from_iter(0..count));
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_a_partition_that_an_older_copy_and_a_lagging_node_have_forked() {
    let mut cluster = Cluster::start("directories-fork", 3).await;
    let snapshot = cluster.scratch.0.join("snapshot");
    let serving = |cluster: &Cluster| wait_for("a leader", || run(cluster, "read t").status.success().then_some(()));
    done(&cluster, "topic create t");
    append(&cluster, "t", 0..10);
    replicas_agree(&cluster, "t", 3);
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    copy_dir(&cluster.nodes[0].dir, &snapshot);
    cluster.nodes[0].start();
    serving(&cluster);
    // With each entry node 3 stores that the one before it is committed.
    (10..15).for_each(|number| append(&cluster, "t", number..number + 1));
    cluster.nodes[2].kill();
    cluster.nodes[0].kill();
    copy_dir(&snapshot, &cluster.nodes[0].dir);

    // Both histories may have the same next term, and several elections tell them apart.
    for number in 0..4 {
        cluster.nodes[..2].iter_mut().for_each(|node| node.start());
        serving(&cluster);
        append(&cluster, "t", 100 + number..101 + number);
        cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    }
    cluster.nodes[..2].iter_mut().for_each(|node| node.start());
    serving(&cluster);
    append(&cluster, "t", 104..105);
    cluster.nodes[2].start();
    assert!(wait_for_problem(&cluster, 1, "t/0 has forked").contains("node 3 has committed entries"));
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_continues_with_the_files_that_a_move_has_left_also_after_the_lost_node_was_told_to_leave() {
    let mut cluster = Cluster::start("directories-leftover", 4).await;
    done(&cluster, "topic create t --replication 1");
    done(&cluster, "partition move t --to 3");
    append_long(&cluster, "t");
    done(&cluster, "partition move t --to 4");
    let is_set_aside = || cluster.nodes[2].logged().contains("they moved to other nodes");
    wait_for("node 3 to drop its replica", || is_set_aside().then_some(()));
    cluster.nodes[3].kill();
    declare_lost(&cluster, 4);
    cluster.client().mark_node(NodeId(4), NodeMark::Leaving, false, false).await.expect("it is told to leave");

    let plan =
        || Some(printed(&run(&cluster, "partition recover t/0"))).filter(|plan| plan.contains("ends at offset 100"));
    wait_for("the files to count", plan);
    done(&cluster, "partition recover t/0 --force");
    assert_eq!(numbers(&cluster, "t"), Vec::from_iter(0..100));
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_folder_is_replaced_alone_while_the_other_replicas_of_its_node_serve() {
    let mut cluster = Cluster::start("directories-folder", 3).await;
    done(&cluster, "topic create three");
    done(&cluster, "topic create one --replication 1");
    done(&cluster, "partition move one --to 3");
    ["three", "one"].iter().for_each(|topic| append_long(&cluster, topic));
    replicas_agree(&cluster, "three", 3);
    cluster.nodes.iter_mut().for_each(|node| _ = node.stop());
    let (groups, aside) = (cluster.nodes[2].dir.join("groups"), cluster.scratch.0.join("aside"));
    let folder_of = |group: &str| {
        let is_its = |name: &str| name.split(|it: char| !it.is_ascii_digit()).next() == Some(group);
        let folders = files_below(&groups).into_iter().filter_map(|file| Some(file.parent()?.to_owned()));
        { folders }
            .find(|folder| folder.file_name().and_then(|name| name.to_str()).is_some_and(is_its))
            .expect("its folder")
    };
    fs::remove_dir_all(folder_of("1")).expect("it is gone");
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    assert_eq!(numbers(&cluster, "one").len(), 100);
    replicas_agree(&cluster, "three", 3);

    // The only replica of a partition waits for its files.
    cluster.nodes[2].stop();
    let only = folder_of("2");
    fs::rename(&only, &aside).expect("it is moved");
    cluster.nodes[2].start();
    assert!(wait_for_problem(&cluster, 0, "cannot open its replica of one/0").contains("put its files back"));
    append(&cluster, "three", 100..101);
    copy_dir(&aside, &only);
    cluster.nodes[2].stop();
    cluster.nodes[2].start();
    cluster.wait_until_up().await;
    assert_eq!(numbers(&cluster, "one").len(), 100);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_rebuilt_exits_when_it_gets_its_old_files_back() {
    let mut cluster = Cluster::start("directories-old-files", 3).await;
    let old = cluster.scratch.0.join("old");
    done(&cluster, "topic create orders");
    append(&cluster, "orders", 0..10);
    cluster.nodes[2].stop();
    copy_dir(&cluster.nodes[2].dir, &old);
    for name in ["identity-1", "identity-2"] {
        fs::write(crate::support::journal_dir(&cluster.nodes[2].dir).join(name), "rot").expect("it is written");
    }
    cluster.nodes[2].start();
    cluster.wait_until_up().await;
    replicas_agree(&cluster, "orders", 3);
    cluster.nodes[2].stop();
    copy_dir(&old, &cluster.nodes[2].dir);
    dead_come_back(&mut cluster, &[2]).await;
}
