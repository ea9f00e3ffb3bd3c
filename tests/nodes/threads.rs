//! The setting `threads` of a real process.

use crate::support::{expect, printed, run, wait_for, Cluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_keeps_its_records_when_it_restarts_with_another_number_of_loops() {
    let (mut cluster, mut appended) = (Cluster::laid_out("threads", 1), String::new());
    for (threads, loops) in [(8, 4), (1, 1), (4, 2)] {
        cluster.nodes[0].options = vec!["--threads".into(), threads.to_string()];
        cluster.nodes[0].start();
        cluster.wait_until_up().await;
        let line = format!("event_loops: {loops}");
        wait_for(&line, || cluster.nodes[0].logged().contains(&line).then_some(()));
        if appended.is_empty() {
            run(&cluster, "topic create t --partitions 4", "");
        }
        let record = format!("with {loops} loops\n");
        appended += &record;
        for partition in ["0", "1", "2", "3"] {
            run(&cluster, &format!("append t --partition {partition}"), &record);
            let read = cluster.balsa(&["read", "t", "--partition", partition]);
            expect(&read, 0, &[]);
            assert_eq!(printed(&read), appended, "partition {partition}");
        }
        cluster.nodes[0].kill();
    }
    cluster.nobody_panicked();
}
