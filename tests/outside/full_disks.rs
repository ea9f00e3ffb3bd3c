//! A full disk stops appends, and nothing else.

use crate::support::bench::{bench, number};
use crate::support::small_disk::SmallDisk;
use crate::support::{balsa_with, expect, json_lines, said, wait_for, Cluster};
use balsa::common::limits::JOURNAL_FILE_BYTES;
use balsa::common::wire::{self, log_client::LogClient};

/// A node's reserve, and the disk that has to hold it and what is appended before it is filled.
const FULL_RESERVE_BYTES: u64 = 256 << 20;
const FULL_DISK_BYTES: u64 = 2 << 30;

/// What a majority goes on to append would fill its disk to the last byte, and then its journal could not go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn a_follower_whose_disk_is_full_goes_on_as_a_voter_and_catches_up_when_there_is_room() {
    let settings = format!("segment_bytes = 4194304\nreserve_bytes = {FULL_RESERVE_BYTES}");
    let mut cluster = Cluster::laid_out_with("disk-full", 3, &settings);
    let disk = SmallDisk::mount(&cluster.nodes[2].dir, FULL_DISK_BYTES);
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    expect(&cluster.balsa(&["topic", "create", "bench"]), 0, &[]);
    let load = ["--batch", "100", "--record-bytes", "1024", "--in-flight", "32"];
    // The journal grows to what it takes under this load.
    bench(&cluster, &[&load[..], &["--duration", "2s"]].concat());
    let mut appended = 0.0;
    disk.fill_up_to(FULL_RESERVE_BYTES / 2 - (1 << 20));
    while appended < FULL_RESERVE_BYTES as f64 {
        appended += number(&bench(&cluster, &[&load[..], &["--duration", "1s"]].concat()), "records") * 1024.0;
    }
    assert!(cluster.nodes[2].runs(), "it ended: {}", cluster.nodes[2].logged());
    cluster.nodes[2].kill();
    cluster.nodes[2].start(); // which takes room for a journal file
    wait_for("the node to be back", || {
        let status = json_lines(&cluster.balsa(&["status", "-o", "json"])).remove(0);
        let nodes = status["nodes"].as_array().expect("nodes").clone();
        nodes.iter().all(|node| node["state"] == "up").then_some(())
    });

    let leader = cluster.leader_of("bench", 0).await;
    assert_ne!(leader, 2, "a node with a full disk does not lead");
    cluster.nodes[1 - leader].kill();
    let servers = cluster.nodes[leader].client.to_string();
    let read = ["read", "bench", "--from", "latest"];
    expect(&balsa_with(&servers, &read, &[]), 0, &[]); // linearizable, by the full node's word alone

    disk.make_room();
    cluster.nodes[1 - leader].start();
    let servers = cluster.nodes[2].client.to_string();
    wait_for("the node to catch up", || balsa_with(&servers, &read, &[]).status.success().then_some(()));
    assert!(cluster.nodes[2].runs());
}

/// Only below a base files can go, and nothing is appended any more that would move one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn a_trim_makes_room_on_a_full_disk() {
    let settings = format!("segment_bytes = 4194304\nreserve_bytes = {FULL_RESERVE_BYTES}");
    let mut cluster = Cluster::laid_out_with("disk-trim", 1, &settings);
    let disk = SmallDisk::mount(&cluster.nodes[0].dir, FULL_DISK_BYTES);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    expect(&cluster.balsa(&["topic", "create", "bench"]), 0, &[]);
    // The journal may prepare two files after the disk is filled. The trim gives back more than these take.
    let load = ["--batch", "100", "--record-bytes", "1024", "--in-flight", "16", "--duration", "1s"];
    let mut appended = 0.0;
    while appended < (4 * JOURNAL_FILE_BYTES) as f64 {
        appended += number(&bench(&cluster, &load), "records") * 1024.0;
    }
    let append = ["append", "bench", "one more", "--timeout", "1s"];
    wait_for("appends to be refused", || {
        // Less is missing than the trim will give back. Journal files that are no longer needed may go meanwhile.
        disk.fill_up_to(FULL_RESERVE_BYTES - (8 << 20));
        let refused = cluster.balsa(&append);
        (!refused.status.success() && said(&refused).contains("full")).then_some(())
    });

    let address = format!("http://{}", cluster.nodes[0].client);
    let mut log = LogClient::connect(address).await.expect("the node is there");
    let tail = log.tail(wire::TailRequest { topic: "bench".into(), ..Default::default() }).await;
    let offset = tail.expect("reads go on").into_inner().tail;
    let trim = wire::TrimRequest { topic: "bench".into(), offset, ..Default::default() };
    log.trim(trim).await.expect("trims go on");
    wait_for("appends to be taken again", || cluster.balsa(&append).status.success().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn a_trim_that_would_free_nothing_is_refused_and_the_one_that_it_names_frees_space() {
    let mut cluster = Cluster::laid_out("disk-partial-trim", 1);
    let disk = SmallDisk::mount(&cluster.nodes[0].dir, 600 << 20);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "t"], format!("{:01000}\n", 0).repeat(40_000).as_bytes()), 0, &[]);
    wait_for("appends to be refused", || {
        // A copy may take what is free beyond 128 MiB.
        disk.fill_up_to(155 << 20);
        said(&cluster.balsa(&["append", "t", "one more", "--timeout", "1s"])).contains("full").then_some(())
    });

    let refused = cluster.balsa(&["topic", "trim", "t", "--before", "2000"]);
    expect(&refused, 2, &["t/0 was not trimmed", "--force"]);
    let text = said(&refused);
    let least = text.split("; trim before offset ").nth(1).and_then(|rest| rest.split(' ').next()).expect("an offset");
    let (least, free_bytes) = (least.parse::<u64>().expect("a number"), disk.free_bytes());
    // The node may have preallocated a file since the disk was filled, which leaves no room for a copy.
    assert!(least < 30_000 || free_bytes < 140 << 20, "{free_bytes} bytes are free: {text}");
    expect(&cluster.balsa(&["topic", "trim", "t", "--before", &least.to_string()]), 0, &["offsets 0 to"]);
    wait_for("the space", || (disk.free_bytes() > free_bytes + least * 500).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn keep_frees_a_backup_target_that_a_failed_run_has_filled() {
    let cluster = Cluster::start("disk-backups", 1).await;
    let target = cluster.scratch.0.join("small");
    let _disk = SmallDisk::mount(&target, 7 << 20);
    let back_up = || cluster.balsa(&["backup", &target.display().to_string(), "--keep", "1s"]);
    let append = |topic: &str, count: usize| {
        expect(&cluster.balsa(&["topic", "create", topic]), 0, &[]);
        expect(&cluster.balsa_fed(&["append", topic], format!("{:01000}\n", 0).repeat(count).as_bytes()), 0, &[]);
    };
    append("first", 10);
    expect(&back_up(), 0, &[]);
    append("fits", 5_000);
    append("too-much", 5_000);
    assert!(!back_up().status.success());
    for topic in ["fits", "too-much"] {
        expect(&cluster.balsa(&["topic", "delete", topic, "--force"]), 0, &[]);
    }
    append("next", 5_000);
    expect(&back_up(), 0, &[]);
    expect(&cluster.balsa(&["backup", "verify", &target.display().to_string()]), 0, &[]);
}
