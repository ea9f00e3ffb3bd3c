//! Large batches reach each disk once, and survive kills.

use crate::recovery::{done, replicas_agree};
use crate::support::{admit_heavy, expect, journal_dir, printed, Cluster};

/// Lines of 1 KiB, which `balsa append` sends in batches of 256 KiB.
fn lines(round: usize, megabytes: usize) -> String {
    (0..megabytes << 10).map(|line| format!("{round:03}{line:01020}\n")).collect()
}

fn append(cluster: &Cluster, appended: &mut String, more: &str) {
    expect(&cluster.balsa_fed(&["append", "t"], more.as_bytes()), 0, &[]);
    appended.push_str(more);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_are_only_in_their_segments_survive_kills_of_all_nodes_and_damage_on_one() {
    let _heavy = admit_heavy();
    let mut cluster = Cluster::start_with("written-once", 3, "segment_bytes = 4194304").await;
    done(&cluster, "topic create t");
    let mut appended = String::new();
    for round in 0..3 {
        // A node writes in place once the segment exists, and only while its syncs are quick.
        let is_in_place = |cluster: &Cluster| {
            let journal = journal_dir(&cluster.nodes[0].dir).display().to_string();
            printed(&cluster.balsa(&["inspect", "journal", &journal])).contains("the rest is in the segment")
        };
        append(&cluster, &mut appended, &lines(round, 5));
        for _ in 0..30 {
            append(&cluster, &mut appended, &lines(round, 1));
            if is_in_place(&cluster) {
                break;
            }
        }
        assert!(is_in_place(&cluster), "nothing was written in place");
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        if round == 2 {
            let groups = crate::recovery::files_below(&cluster.nodes[0].dir.join("groups"));
            let newest = groups.iter().rfind(|path| path.extension().is_some_and(|it| it == "seg"));
            std::fs::remove_file(newest.unwrap()).unwrap();
        }
        cluster.nodes.iter_mut().for_each(|node| node.start());
        cluster.wait_until_up().await;
        assert!(done(&cluster, "read t") == appended, "records differ in round {round}");
    }
    replicas_agree(&cluster, "t", 3);
    cluster.nobody_panicked();
}
