//! Large batches reach each disk once, and survive kills.

use crate::recovery::{alone, done, files_below, found_and_start, replicas_agree, run};
use crate::support::{admit_heavy, expect, journal_dir, json_lines, printed, wait_for, Cluster};
use std::path::PathBuf;

/// Lines of 1 KiB, which `balsa append` sends in batches of 256 KiB.
fn lines(round: usize, megabytes: usize) -> String {
    (0..megabytes << 10).map(|line| format!("{round:03}{line:01020}\n")).collect()
}

fn append(cluster: &Cluster, appended: &mut String, more: &str) {
    expect(&cluster.balsa_fed(&["append", "t"], more.as_bytes()), 0, &[]);
    appended.push_str(more);
}

/// Appends until the first node's journal refers to a segment. That takes an existing segment, and quick syncs.
fn append_in_place(cluster: &Cluster, appended: &mut String, round: usize) {
    let journal = journal_dir(&cluster.nodes[0].dir).display().to_string();
    append(cluster, appended, &lines(round, 5));
    let is_in_place = (0..30).any(|_| {
        append(cluster, appended, &lines(round, 1));
        printed(&cluster.balsa(&["inspect", "journal", &journal])).contains("the rest is in the segment")
    });
    assert!(is_in_place, "nothing was written in place");
}

fn create_on_first_node(cluster: &Cluster) {
    done(cluster, "topic create t --replication 1");
    done(cluster, "partition move t --to 1");
    wait_for_replica_on(cluster, 1);
}

fn wait_for_replica_on(cluster: &Cluster, node: u32) {
    wait_for("the move", || {
        let described = json_lines(&run(cluster, "topic describe t -o json")).pop()?;
        let partition = &described["partitions"][0];
        (partition["replicas"].as_array()?.len() == 1 && partition["leader"] == node).then_some(())
    });
}

fn newest_segment(cluster: &Cluster) -> PathBuf {
    let files = files_below(&cluster.nodes[0].dir.join("groups"));
    files.into_iter().rfind(|path| path.extension().is_some_and(|it| it == "seg")).expect("a segment")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_are_only_in_their_segments_survive_kills_of_all_nodes_and_damage_on_one() {
    let _heavy = admit_heavy();
    let mut cluster = Cluster::start_with("written-once", 3, "segment_bytes = 4194304").await;
    done(&cluster, "topic create t");
    let mut appended = String::new();
    for round in 0..3 {
        append_in_place(&cluster, &mut appended, round);
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        if round == 2 {
            std::fs::remove_file(newest_segment(&cluster)).unwrap();
        }
        cluster.nodes.iter_mut().for_each(|node| node.start());
        cluster.wait_until_up().await;
        assert!(done(&cluster, "read t") == appended, "records differ in round {round}");
    }
    replicas_agree(&cluster, "t", 3);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn such_batches_move_with_their_replica() {
    let _heavy = admit_heavy();
    let cluster = Cluster::start("written-once-moved", 3).await;
    let mut appended = String::new();
    create_on_first_node(&cluster);
    append_in_place(&cluster, &mut appended, 0);
    done(&cluster, "partition move t --to 2");
    wait_for_replica_on(&cluster, 2);
    assert!(done(&cluster, "read t") == appended, "records differ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_keeps_such_batches_up_to_the_first_damaged_one_and_names_it() {
    let _heavy = admit_heavy();
    let mut old = Cluster::start("written-once-old", 3).await;
    let mut appended = String::new();
    create_on_first_node(&old);
    // A segment whose last batch is still in place ends with a whole page.
    let (segment, mut bytes, end) = loop {
        append_in_place(&old, &mut appended, 0);
        old.nodes[0].kill();
        let segment = newest_segment(&old);
        let bytes = std::fs::read(&segment).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        if end % 4_096 == 0 {
            break (segment, bytes, end);
        }
        assert!(appended.len() < 100 << 20, "every kill came after a flush");
        old.nodes[0].start();
        old.wait_until_up().await;
    };
    old.nodes[1..].iter_mut().for_each(|node| node.kill());
    bytes[end - 1] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    let survivor = old.nodes[0].dir.display();
    let plan = printed(&alone(&format!("recover plan {survivor}")));
    assert!(plan.contains(&segment.display().to_string()), "{plan}");
    let mut new = Cluster::laid_out("written-once-new", 1);
    found_and_start(&format!("recover apply {survivor} --force"), &mut new).await;
    let recovered = done(&new, "read t");
    assert!((1..appended.len()).contains(&recovered.len()) && appended.starts_with(&recovered));
}
