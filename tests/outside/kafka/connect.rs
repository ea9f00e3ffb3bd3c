//! An older Kafka Connect, in standalone mode, carries the lines of a file. `scenarios` runs the current one, distributed.

use super::clients::Client;
use crate::support::wait_for;
use std::collections::BTreeSet;
use std::fs::{create_dir, read_to_string, File};
use std::io::Write;

/// It begins with the oldest requests that are served, which newer clients never send.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn an_older_connect_carries_a_file_through_a_topic() {
    let mut client = Client::at("connect-file", "connect-file/run").await;
    let mut installing = client.run(&["install"]);
    assert!(installing.child.wait().expect("it ends").success(), "Connect can't be installed");
    let dir = client.cluster.scratch.0.join("files");
    create_dir(&dir).expect("a folder");
    let mut source = File::create(dir.join("in")).expect("a file");
    for last in [1_000, 2_000] {
        (last - 1_000..last).for_each(|line| writeln!(source, "{line}").expect("it is written"));
        let _connect = client.run(&["carry", dir.to_str().expect("text")]);
        wait_for("all lines to be carried", || {
            let carried = read_to_string(dir.join("out")).unwrap_or_default();
            (carried.lines().collect::<BTreeSet<_>>().len() == last).then_some(())
        });
        // It is killed here, and goes on from where it was.
    }
    client.cluster.nobody_panicked();
}
