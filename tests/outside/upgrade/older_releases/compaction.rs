//! A topic that 0.3.0 wrote becomes compacted after the upgrade, and that release's reader stops at the first gap.

use super::{cluster_of, wait_for_level, THIRD};
use crate::support::{expect, printed, run, said, BALSA};
use balsa::common::level::Level;
use std::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_topic_of_the_third_release_is_compacted_and_its_reader_gets_a_clear_error_at_the_gap() {
    let (mut cluster, released) = cluster_of(THIRD).await;
    run(&cluster, "topic create users", "");
    run(&cluster, "append users keyless", "");
    run(&cluster, "append users --key-separator ,", "a,first\nb,old\nc,other\nb,new\n");
    for node in 0..cluster.nodes.len() {
        expect(&cluster.balsa(&["topic", "alter", "users", "--compact", "--retention", "1h"]), 2, &["0.4.0"]);
        assert_eq!(cluster.client().describe_topic("users").await.expect("it is described").retention.age_ms, None);
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        cluster.nodes[node].program = BALSA.to_owned();
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
    }
    wait_for_level(&cluster, Level::NEWEST.0);
    run(&cluster, "topic alter users --compact", "");
    run(&cluster, "topic compact users", "");
    assert_eq!(printed(&cluster.balsa(&["read", "users"])), "keyless\nfirst\nother\nnew\n");

    let servers = cluster.servers().join(",");
    let old_read = |from: &str| {
        Command::new(&released).args(["read", "users", "--from", from]).env("BALSA_SERVERS", &servers).output().unwrap()
    };
    let stopped = old_read("0");
    assert_eq!(printed(&stopped), "keyless\nfirst\n");
    assert!(!stopped.status.success() && said(&stopped).contains("compact"), "{stopped:?}");
    assert_eq!(printed(&old_read("3")), "other\nnew\n", "after the last gap it reads as before");
    cluster.nobody_panicked();
}
