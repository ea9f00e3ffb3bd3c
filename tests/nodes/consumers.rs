//! `balsa consumers`, `balsa read --as`, and how long topics keep their records, as users meet them.

use crate::support::{admit_heavy, expect, json_lines, printed, wait_for, Cluster};
use std::fmt::Write;

fn numbers(count: u32) -> String {
    (0..count).fold(String::new(), |mut lines, number| {
        writeln!(lines, "{number}").expect("a string takes all");
        lines
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_with_a_name_goes_on_where_it_stopped_whichever_node_died() {
    let mut cluster = Cluster::start("consumers-as", 3).await;
    expect(&cluster.balsa(&["topic", "create", "access", "--partitions", "3"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "access", "--key-field", "1"], numbers(3_000).as_bytes()), 0, &[]);

    let first = printed(&cluster.balsa(&["read", "access", "--as", "billing", "--count", "1000"]));
    assert_eq!(first.lines().count(), 1_000);
    let standing = cluster.balsa(&["consumers", "list", "-o", "json"]);
    let standing = json_lines(&standing).remove(0);
    assert_eq!((&standing["group"], &standing["behind"]), (&"billing".into(), &2_000.into()), "{standing}");

    // Whoever coordinates is one of the three, and positions survive each.
    for node in 0..3 {
        cluster.nodes[node].kill();
        let rest = cluster.balsa(&["read", "access", "--as", "billing", "--count", "500"]);
        assert_eq!(printed(&rest).lines().count(), 500, "{rest:?}");
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
    }
    let rest = printed(&cluster.balsa(&["read", "access", "--as", "billing"]));
    assert_eq!(rest.lines().count(), 500);
    assert_eq!(printed(&cluster.balsa(&["read", "access", "--as", "billing"])), "");

    let reset = ["consumers", "reset", "billing", "access", "--partition", "1", "--to", "earliest"];
    expect(&cluster.balsa(&reset), 0, &["access/1: billing resumes at offset 0"]);
    let again = printed(&cluster.balsa(&["read", "access", "--as", "billing"]));
    let of_one = printed(&cluster.balsa(&["read", "access", "--partition", "1"]));
    assert!(!of_one.is_empty() && again == of_one, "{again:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_described_deleted_and_missed_in_words() {
    let cluster = Cluster::start("consumers-verbs", 1).await;
    expect(&cluster.balsa(&["consumers", "list"]), 0, &["there are no consumer groups"]);
    expect(&cluster.balsa(&["consumers", "describe", "billing"]), 3, &["no group billing"]);
    expect(&cluster.balsa(&["read", "access", "--as", "billing"]), 3, &["access"]);
    expect(&cluster.balsa(&["topic", "create", "access"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "access"], b"one\ntwo\n"), 0, &[]);
    expect(&cluster.balsa(&["consumers", "reset", "billing", "access", "--to", "9"]), 2, &["offsets from 0 to 2"]);
    expect(&cluster.balsa(&["consumers", "reset", "billing", "access", "--to", "1"]), 0, &[]);
    let described = json_lines(&cluster.balsa(&["consumers", "describe", "billing", "-o", "json"])).remove(0);
    let position = &described["positions"][0];
    assert_eq!((&position["position"], &position["behind"]), (&1.into(), &1.into()), "{described}");
    assert_eq!(printed(&cluster.balsa(&["read", "access", "--as", "billing"])), "two\n");
    // What was trimmed is not behind any more, and nobody misses it in silence.
    expect(&cluster.balsa_fed(&["append", "access"], b"a\nb\nc\n"), 0, &[]);
    expect(&cluster.balsa(&["topic", "trim", "access", "--before", "4"]), 0, &[]);
    let standing = json_lines(&cluster.balsa(&["consumers", "list", "-o", "json"])).remove(0);
    assert_eq!(standing["behind"], 1, "{standing}");
    expect(&cluster.balsa(&["read", "access", "--as", "billing"]), 3, &["--skip-trimmed"]);
    let read = cluster.balsa(&["read", "access", "--as", "billing", "--skip-trimmed"]);
    expect(&read, 0, &["access/0: offsets 2 to 3 were trimmed before billing read them"]);
    assert_eq!(printed(&read), "c\n");
    // Positions belong to the topic, not to its name.
    expect(&cluster.balsa(&["topic", "delete", "access"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "access"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "access"], b"three\n"), 0, &[]);
    assert_eq!(printed(&cluster.balsa(&["read", "access", "--as", "billing"])), "three\n");
    expect(&cluster.balsa(&["consumers", "delete", "billing"]), 0, &["deleted group billing"]);
    expect(&cluster.balsa(&["consumers", "delete", "billing"]), 3, &["no group billing"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_belongs_to_one_group_topic_and_partition() {
    let cluster = Cluster::start("consumers-apart", 1).await;
    let run = |line: &str| {
        let output = cluster.balsa(&line.split(' ').collect::<Vec<_>>());
        expect(&output, 0, &[]);
        printed(&output)
    };
    let places = ["first -p 0", "first -p 1", "second -p 0", "second -p 1"];
    ["first", "second"].iter().for_each(|topic| drop(run(&format!("topic create {topic} --partitions 2"))));
    for place in places {
        let words: Vec<&str> = ["append"].into_iter().chain(place.split(' ')).collect();
        expect(&cluster.balsa_fed(&words, numbers(5).as_bytes()), 0, &[]);
    }
    for (count, place) in (1..).zip(places) {
        assert_eq!(run(&format!("read {place} --as billing --count {count}")), numbers(count), "{place}");
    }
    for (next, place) in (1..).zip(places) {
        let read = run(&format!("read {place} --as billing --count 1 --from latest"));
        assert_eq!(read, format!("{next}\n"), "{place}: --from counts only where the group has no position");
    }
    assert_eq!(run("read second -p 1 --as audit --from 3"), "3\n4\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_past_their_retention_go_from_all_replicas_alike() {
    let _heavy = admit_heavy();
    let cluster = Cluster::start_with("retention", 3, "segment_bytes = 4194304").await;
    expect(&cluster.balsa(&["topic", "create", "old", "--retention", "1s"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "large", "--retention-bytes", "5MB"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "kept"]), 0, &[]);
    // With two bounds the one counts that is reached.
    for (topic, age, bytes) in [("old-and-small", "1s", "10GB"), ("young-and-large", "7d", "5MB")] {
        expect(&cluster.balsa(&["topic", "create", topic, "--retention", age, "--retention-bytes", bytes]), 0, &[]);
    }
    expect(&cluster.balsa(&["append", "old-and-small", "one"]), 0, &[]);
    let lines = format!("{}\n", "x".repeat(999)).repeat(4_000);
    // A segment ends after the batches that were committed together. In four parts none grows beyond 9 MB.
    for topic in ["old", "large", "young-and-large", "kept"].repeat(4) {
        expect(&cluster.balsa_fed(&["append", topic], lines.as_bytes()), 0, &[]);
    }
    let start = |topic: &str, node: usize| {
        let of_node = cluster.nodes[node].client.to_string();
        let first = ["read", topic, "--count", "1", "-o", "json", "--stale"];
        let read = crate::support::balsa_with(&of_node, &first, b"");
        json_lines(&read).first().and_then(|record| record["offset"].as_u64())
    };
    // Nobody appends any more, and all of it gets old.
    for topic in ["old", "old-and-small"] {
        wait_for(&format!("{topic} to go"), || (0..3).all(|node| start(topic, node).is_none()).then_some(()));
    }
    for topic in ["large", "young-and-large"] {
        let starts = wait_for(&format!("the first records of {topic} to go"), || {
            let starts = [0, 1, 2].map(|node| start(topic, node).unwrap_or(0));
            (starts[0] > 0 && starts.iter().all(|start| *start == starts[0])).then_some(starts)
        });
        // The limit counts stored bytes, which are up to 1,030 for each of these records.
        assert!((16_000 - starts[0]) * 1_030 >= 5_000_000, "5 MB of {topic} are kept: {starts:?}");
    }
    assert_eq!(start("kept", 0), Some(0));
    let described = printed(&cluster.balsa(&["topic", "describe", "large"]));
    assert!(described.contains("5000000 bytes of each partition kept"), "{described}");
    expect(&cluster.balsa(&["topic", "alter", "large", "--retention-bytes", "a lot"]), 2, &["10GB"]);
}

#[tokio::test]
async fn records_that_are_still_in_the_pipe_when_its_reader_exits_are_not_committed() {
    let cluster = Cluster::start("consumers-pipe", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    // The second input is more than a pipe holds.
    for (group, count) in [("small", 10), ("large", 50_000)] {
        let lines = String::from_iter((0..count).map(|number| format!("{number}\n")));
        expect(&cluster.balsa_fed(&["append", "t"], lines.as_bytes()), 0, &[]);
        // The shell reads no more than its lines.
        let script = format!(r#""$0" read t --as {group} | {{ read -r first; read -r second; }}"#);
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &script, crate::support::BALSA]).env("BALSA_SERVERS", cluster.servers().join(","));
        expect(&shell.output().unwrap(), 0, &[]);
        assert_eq!(printed(&cluster.balsa(&["read", "t", "--as", group, "--count", "1"])), "2\n", "{group}");
    }
}
