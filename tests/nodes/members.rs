//! Nodes join, leave and are replaced under load, and damage to a journal heals: with real processes, and the commands
//! as operators type them.

use crate::support::numbers::Numbers;
use crate::support::{admit_heavy, expect, free_address, journal_files, json_lines, wait_for, Cluster, Node};
use balsa::client::{NewTopic, Reason, Subscription, SubscriptionOptions};
use balsa::ids::NodeId;
use std::collections::BTreeSet;
use std::fs;

const TOPIC: &str = "events";
const PARTITIONS: u32 = 4;

async fn make_topic(cluster: &Cluster, replication: u32) {
    let new = NewTopic { partitions: Some(PARTITIONS), replication: Some(replication), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
}

fn replicas(cluster: &Cluster) -> Vec<BTreeSet<u64>> {
    replicas_of(cluster, TOPIC)
}

/// The nodes on which each partition lies.
fn replicas_of(cluster: &Cluster, topic: &str) -> Vec<BTreeSet<u64>> {
    let described = json_lines(&cluster.balsa(&["topic", "describe", topic, "-o", "json"]));
    let partitions = described[0]["partitions"].as_array().expect("a list").clone();
    let nodes = |partition: &serde_json::Value| {
        let list = partition["replicas"].as_array().expect("a list").clone();
        list.iter().map(|node| node.as_u64().expect("a number")).collect()
    };
    partitions.iter().map(nodes).collect()
}

/// Waits until nothing moves, and each partition has so many replicas.
fn settle(cluster: &Cluster, replication: usize) {
    let is_settled = || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        let rests = |node: &serde_json::Value| node["coming"] == 0 && node["going"] == 0 && node["mark"] == "none";
        let whole = replicas(cluster).iter().all(|nodes| nodes.len() == replication);
        (whole && !nodes.is_empty() && nodes.iter().all(rests)).then_some(())
    };
    wait_for("all partitions to have their replicas", is_settled);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_directory_is_gone_is_replaced_also_at_another_address() {
    let mut cluster = Cluster::start("replace", 3).await;
    make_topic(&cluster, 3).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    for moves in [false, true] {
        expect(&cluster.balsa(&["node", "replace", "2"]), 2, &["node 2 is still running; stop it"]);
        cluster.nodes[1].kill();
        fs::remove_dir_all(&cluster.nodes[1].dir).expect("removed");
        numbers.go_on().await;
        let (_, said) = cluster.nodes[1].refuses_to_start();
        assert!(said.contains("rebuild the node: balsa node replace 2"), "{said}");
        expect(&cluster.balsa(&["node", "replace", "2"]), 0, &["start node 2 with an empty directory"]);
        if moves {
            let (client, peer) = (free_address(), free_address());
            let node = &mut cluster.nodes[1];
            let text = fs::read_to_string(&node.config).expect("written");
            let text = text.replace(&node.client.to_string(), &client.to_string());
            fs::write(&node.config, text.replace(&node.peer.to_string(), &peer.to_string())).expect("written");
            (node.client, node.peer) = (client, peer);
        }
        cluster.nodes[1].start();
        // All is well only once it has what it is to have: the next node may go then.
        cluster.wait_until_up().await;
    }
    // What it has it was given by the others: it alone with one of them serves all that was acknowledged.
    cluster.nodes[0].kill();
    numbers.go_on().await;
    numbers.end(&cluster.nodes[1].client.to_string()).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joined_is_replaced_with_the_configuration_that_it_had() {
    let mut cluster = Cluster::start("replace-joined", 3).await;
    cluster.lay_out_joining(4).start();
    cluster.wait_until_up().await;
    make_topic(&cluster, 3).await;
    cluster.nodes[3].kill();
    fs::remove_dir_all(&cluster.nodes[3].dir).expect("removed");
    wait_for("it to be missed", || cluster.balsa(&["node", "replace", "4"]).status.success().then_some(()));
    cluster.nodes[3].start();
    cluster.wait_until_up().await;
    let layout = cluster.client().layout().await.expect("the nodes");
    assert_eq!(layout.nodes.iter().map(|node| node.id.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_began_alone_replicates_its_topics_and_is_not_bootstrapped_again() {
    let mut cluster = Cluster::start("began-alone", 1).await;
    expect(&cluster.balsa(&["topic", "create", TOPIC]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "scratch", "--replication", "1"]), 0, &[]);
    expect(&cluster.balsa(&["append", TOPIC, "kept"]), 0, &[]);
    for id in [2, 3] {
        cluster.lay_out_joining(id).start();
        cluster.wait_until_up().await;
    }
    settle(&cluster, 3);
    wait_for("a tolerated failure", || cluster.balsa(&["status", "--check"]).status.success().then_some(()));
    assert_eq!(replicas_of(&cluster, "scratch")[0].len(), 1);

    cluster.nodes.iter_mut().for_each(Node::kill);
    fs::remove_dir_all(&cluster.nodes[0].dir).expect("its volume is gone");
    let (_, said) = cluster.nodes[0].refuses_to_start();
    assert!(said.contains("shows that the node has been in a cluster"), "{said}");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    wait_for("the record", || (cluster.balsa(&["read", TOPIC]).stdout == b"kept\n").then_some(()));
}

/// Its leader has to go, and can't hand over to the one voter that stays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_ends_though_the_only_replica_that_stays_is_down() {
    let mut cluster = Cluster::start("move-past-the-dead", 5).await;
    let new = NewTopic { replication: Some(3), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let (before, leader) = (replicas(&cluster).remove(0), cluster.leader_of(TOPIC, 0).await as u64 + 1);
    let stays = *before.iter().find(|node| **node != leader).expect("a follower");
    let wanted: Vec<u64> = (1..=5).filter(|node| !before.contains(node)).chain([stays]).collect();
    cluster.nodes[stays as usize - 1].kill();
    let to = wanted.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    expect(&cluster.balsa(&["partition", "move", TOPIC, "--to", &to]), 0, &[]);
    wait_for("the move's end", || (replicas(&cluster)[0] == wanted.iter().copied().collect()).then_some(()));
    expect(&cluster.balsa(&["append", TOPIC, "served"]), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored members::"]
async fn one_node_grows_to_three_and_five_and_shrinks_to_three_others_while_it_serves() {
    let mut cluster = Cluster::start("grow", 1).await;
    make_topic(&cluster, 1).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    for id in 2..=5 {
        cluster.lay_out_joining(id).start();
        cluster.wait_until_up().await;
        if id == 3 {
            expect(&cluster.balsa(&["topic", "alter", TOPIC, "--replication", "3"]), 0, &["3 replicas each"]);
            numbers.go_on().await;
        }
    }
    settle(&cluster, 3);
    for id in ["1", "3"] {
        let planned = cluster.balsa(&["node", "remove", id, "--dry-run"]);
        expect(&planned, 0, &["nothing was changed"]);
        expect(&cluster.balsa(&["node", "remove", id]), 0, &["has left the cluster"]);
        let at = cluster.nodes.iter().position(|node| node.id.to_string() == id).expect("it is there");
        cluster.nodes.remove(at).kill();
        numbers.go_on().await;
    }
    assert!(replicas(&cluster).iter().all(|nodes| *nodes == BTreeSet::from([2, 4, 5])), "{:?}", replicas(&cluster));
    expect(&cluster.balsa(&["node", "drain", "5"]), 2, &["events/0", "add a node first"]);
    numbers.end(&cluster.servers().join(",")).await;
    cluster.wait_until_up().await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_moves_where_it_is_told_and_a_drained_node_is_empty() {
    let mut cluster = Cluster::start("move", 3).await;
    cluster.lay_out_joining(4).start();
    cluster.wait_until_up().await;
    make_topic(&cluster, 3).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    settle(&cluster, 3);
    for to in ["1,2,4", "2,3,4", "1,2,3", "1,3,4"] {
        let moved = cluster.balsa(&["partition", "move", TOPIC, "--partition", "1", "--to", to]);
        expect(&moved, 0, &["events/1 is on nodes"]);
        let nodes: BTreeSet<u64> = to.split(',').map(|node| node.parse().expect("a number")).collect();
        assert_eq!(replicas(&cluster)[1], nodes, "a group comes back to nodes that it left");
    }
    expect(&cluster.balsa(&["partition", "move", TOPIC, "--to", "1,2"]), 2, &["has 3 replicas of each partition"]);
    expect(&cluster.balsa(&["node", "drain", "3"]), 0, &["node 3 holds no partitions"]);
    assert!(replicas(&cluster).iter().all(|nodes| *nodes == BTreeSet::from([1, 2, 4])));
    expect(&cluster.balsa(&["node", "drain", "3", "--undo"]), 0, &["accepts partitions again"]);
    settle(&cluster, 3);
    numbers.end(&cluster.servers().join(",")).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_waits_goes_on_when_its_replica_moves_and_ends_when_the_topic_goes() {
    let cluster = Cluster::start("reader", 2).await;
    make_topic(&cluster, 1).await;
    let options = SubscriptionOptions { partitions: Some(vec![0]), follow: true, ..SubscriptionOptions::default() };
    let mut reader = Subscription::open(&cluster.client(), TOPIC, options).await.expect("it opens");
    for (offset, to) in (0..).zip(["1", "2", "1"]) {
        expect(&cluster.balsa(&["partition", "move", TOPIC, "--to", to]), 0, &[]);
        expect(&cluster.balsa(&["append", TOPIC, "--partition", "0", "next"]), 0, &[]);
        assert_eq!(reader.next().await.expect("no end").expect("no error").first.0, offset);
    }
    cluster.client().delete_topic(TOPIC).await.expect("it is deleted");
    assert_eq!(reader.next().await.expect("an error").unwrap_err().reason(), Some(Reason::UnknownTopic));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_journal_is_damaged_begins_anew_by_itself_and_keeps_its_segments() {
    let mut cluster = Cluster::start_with("anew", 3, "segment_bytes = 4194304").await;
    make_topic(&cluster, 3).await;
    // Enough for sealed segments, in one partition.
    let large = "x".repeat(64 << 10);
    let lines: String = (0..200).map(|number| format!("{number}{large}\n")).collect();
    expect(&cluster.balsa_fed(&["append", TOPIC, "--partition", "0"], lines.as_bytes()), 0, &["200 records"]);
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    numbers.go_on().await;
    for damage in ["flipped", "missing"] {
        // Once it has ended in order, all that is there counts as synced, the last group commit too.
        cluster.nodes[2].stop();
        let (file, end) = journal_files(&cluster.nodes[2].dir).pop().expect("a journal has files");
        match damage {
            "missing" => fs::remove_file(&file).expect("removed"),
            _ => {
                let mut bytes = fs::read(&file).expect("read");
                bytes[end as usize / 2] ^= 1;
                fs::write(&file, bytes).expect("written");
            }
        }
        cluster.nodes[2].start();
        cluster.wait_until_up().await;
        settle(&cluster, 3);
        numbers.go_on().await;
    }
    let log = cluster.nodes[2].logged();
    assert_eq!(log.matches("it rejoins as an empty node").count(), 2, "{log}");
    assert!(log.contains("reusing the files of an earlier replica on this node"), "{log}");
    cluster.nodes[0].kill();
    numbers.go_on().await;
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    cluster.nobody_panicked();
}

/// The file of all nodes, which lists `founders`. On one machine each needs its own ports in it.
fn start_by_host(node: &mut Node, founders: &str, host: &str) {
    let Node { dir, client, peer, .. } = &node;
    let text = format!("data_dir = {dir:?}\n[listen]\nclient = '{client}'\npeer = '{peer}'\n{founders}");
    fs::write(&node.config, text).expect("written");
    node.options = vec!["--host".into(), host.into()];
    node.start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_one_file_for_all_a_listed_host_founds_and_another_joins() {
    let mut cluster = Cluster::laid_out("by-host", 2);
    let Node { client, peer, .. } = &cluster.nodes[0];
    let founders = format!("[[nodes]]\nid = 7\nclient = '{client}'\npeer = '{peer}'\n");
    let addresses = [client.to_string(), format!("localhost:{}", cluster.nodes[1].client.port())];
    for _ in ["with empty directories", "with those that they have"] {
        start_by_host(&mut cluster.nodes[1], &founders, "localhost");
        start_by_host(&mut cluster.nodes[0], &founders, "127.0.0.1");
        cluster.wait_until_up().await;
        let nodes = cluster.client().status(false).await.expect("a status").nodes;
        let nodes: Vec<_> = nodes.iter().map(|node| (node.id.0, &node.address)).collect();
        assert_eq!(nodes, [(7, &addresses[0]), (8, &addresses[1])]);
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

#[test]
fn a_host_is_refused_where_it_does_not_tell_which_node_it_is() {
    let cluster = Cluster::laid_out("no-host", 2);
    let file = cluster.nodes[0].config.to_str().expect("a name");
    let of_one = fs::read_to_string(file).expect("read");
    let of_all = of_one.replace("node_id = 1\n", "");
    let (unlisted, _) = of_all.split_once("[[nodes]]").expect("a list");
    for (text, host, says) in [
        (of_one.as_str(), "db1", "node_id = 1 applies to a single node"),
        (&format!("join = ['localhost:1']\n{unlisted}"), "db1", "line 1: join"),
        (&format!("{of_all}[advertise]\nclient = 'a:1'\npeer = 'a:2'"), "db1", "advertise.client"),
        (unlisted, "db1", "[[nodes]] is missing"),
        (&of_all, "127.0.0.1", "has the same host as another node"),
        (&of_all, "0.0.0.0", "is not an address that other hosts can reach"),
        (&of_all, "db1:7400", "without a port"),
        (&of_all, "$(POD).balsa", "write a host name or IP address"),
    ] {
        fs::write(file, text).expect("written");
        expect(&cluster.balsa(&["start", "--config", file, "--host", host]), 2, &[says]);
    }
}

/// As the image of a machine is copied on which a node was installed, and waited for its cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_a_directory_that_has_yet_to_join_become_nodes_of_their_own() {
    let mut cluster = Cluster::start("copies", 3).await;
    for node in &mut cluster.nodes {
        node.kill();
    }
    let first = cluster.lay_out_joining(4);
    first.start();
    let identity = first.dir.join("IDENTITY");
    wait_for("the directory to have an identity", || identity.exists().then_some(()));
    first.kill();
    let image = fs::read(&identity).expect("read");
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_until_up().await;
    let copy = cluster.lay_out_joining(5);
    fs::create_dir_all(&copy.dir).expect("made");
    fs::write(copy.dir.join("IDENTITY"), image).expect("copied");
    copy.start();
    cluster.wait_until_up().await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_comes_back_to_a_node_goes_on_with_what_it_left_there() {
    let cluster = Cluster::start_with("return", 3, "segment_bytes = 4194304").await;
    expect(&cluster.balsa(&["topic", "create", "big", "--partitions", "1", "--replication", "1"]), 0, &[]);
    let large = "x".repeat(64 << 10);
    let append = |numbers: std::ops::Range<u32>| {
        let lines: String = numbers.map(|number| format!("{number}{large}\n")).collect();
        expect(&cluster.balsa_fed(&["append", "big"], lines.as_bytes()), 0, &["records"]);
    };
    append(0..200);
    let present = || replicas_of(&cluster, "big")[0].first().copied().expect("it has one");
    let first = present();
    let away = 1 + first % 3;
    let groups = cluster.nodes[first as usize - 1].dir.join("groups");
    let kept = || fs::read_dir(&groups).expect("there are groups").count();
    let before = kept();
    for (to, with) in [(away, 200..210), (first, 210..220)] {
        let to = to.to_string();
        expect(&cluster.balsa(&["partition", "move", "big", "--partition", "0", "--to", &to]), 0, &["is on nodes"]);
        append(with);
    }
    let log = cluster.nodes[first as usize - 1].logged();
    assert!(log.contains("reusing the files of an earlier replica on this node"), "{log}");
    let read = cluster.balsa(&["read", "big", "--from", "earliest"]);
    assert_eq!(read.stdout.iter().filter(|byte| **byte == b'\n').count(), 220);
    assert_eq!(kept(), before, "what was left was taken over");
    expect(&cluster.balsa(&["partition", "move", "big", "--partition", "0", "--to", &away.to_string()]), 0, &[]);
    expect(&cluster.balsa(&["topic", "delete", "big"]), 0, &[]);
    wait_for("what was set aside to go with its topic", || (kept() < before).then_some(()));
    cluster.nobody_panicked();
}

/// Nothing on its disk says that others came, who could be asked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_was_alone_at_first_mends_a_damaged_journal_once_others_can_decide_without_it() {
    let mut cluster = Cluster::start("alone", 1).await;
    make_topic(&cluster, 1).await;
    cluster.lay_out_joining(2).start();
    cluster.wait_until_up().await;
    cluster.nodes[0].kill();
    let (file, _) = journal_files(&cluster.nodes[0].dir).pop().expect("a journal has files");
    let aside = file.with_extension("aside");
    fs::rename(&file, &aside).expect("renamed");
    let (code, said) = cluster.nodes[0].refuses_to_start();
    assert_eq!(code, 7, "nobody else votes on the catalog of two nodes: {said}");
    fs::rename(aside, file).expect("restored");
    cluster.nodes[0].start();
    cluster.lay_out_joining(3).start();
    cluster.wait_until_up().await;
    expect(&cluster.balsa(&["topic", "alter", TOPIC, "--replication", "3"]), 0, &["3 replicas each"]);
    settle(&cluster, 3);
    wait_for("all to vote on the catalog", || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        nodes.iter().all(|node| node["votes"] == true).then_some(())
    });
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    numbers.go_on().await;
    cluster.nodes[0].kill();
    let (file, _) = journal_files(&cluster.nodes[0].dir).pop().expect("a journal has files");
    fs::remove_file(file).expect("removed");
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    settle(&cluster, 3);
    numbers.end(&cluster.servers().join(",")).await;
    cluster.nobody_panicked();
}

/// Two votes of three would be forgotten if both began anew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_damaged_at_once_wait_until_the_files_of_one_are_restored() {
    let mut cluster = Cluster::start("both", 3).await;
    make_topic(&cluster, 3).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    numbers.go_on().await;
    let mut whole = Vec::new();
    for node in [1, 2] {
        cluster.nodes[node].stop();
        let (file, end) = journal_files(&cluster.nodes[node].dir).pop().expect("a journal has files");
        let mut bytes = fs::read(&file).expect("read");
        whole.push((file.clone(), bytes.clone()));
        bytes[end as usize / 2] ^= 1;
        fs::write(&file, bytes).expect("written");
    }
    for node in [1, 2] {
        cluster.nodes[node].start();
        wait_for("the node to say that it waits", || {
            cluster.nodes[node].logged().contains("checking again every few seconds").then_some(())
        });
    }
    let (file, bytes) = whole.pop().expect("there are two");
    fs::write(file, bytes).expect("restored");
    cluster.wait_until_up().await;
    assert_eq!(cluster.nodes[1].logged().matches("it rejoins as an empty node").count(), 1);
    assert_eq!(cluster.nodes[2].logged().matches("it rejoins as an empty node").count(), 0);
    numbers.go_on().await;
    numbers.end(&cluster.servers().join(",")).await;
    cluster.nobody_panicked();
}

/// The only replica of a partition, on its way to another node, is wanted elsewhere before it has arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored members::"]
async fn what_is_asked_for_and_taken_back_half_way_loses_nothing() {
    let _heavy = admit_heavy();
    let cluster = Cluster::start("back", 3).await;
    make_topic(&cluster, 1).await;
    let made = cluster.balsa(&["topic", "create", "big", "--partitions", "1", "--replication", "1"]);
    expect(&made, 0, &[]);
    let large = "x".repeat(64 << 10);
    let lines: String = (0..300).map(|number| format!("{number}{large}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "big"], lines.as_bytes()), 0, &["300 records"]);
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    let client = cluster.client();
    for round in 0..15 {
        for (topic, partition) in (0..PARTITIONS).map(|partition| (TOPIC, partition)).chain([("big", 0)]) {
            let to = NodeId(1 + (round + partition) % 3);
            client.move_partition(topic, partition, &[to], false).await.expect("it is agreed on");
        }
        if round % 3 == 0 {
            numbers.go_on().await;
        }
    }
    for replication in [3, 1, 3, 1, 3] {
        for topic in [TOPIC, "big"] {
            client.set_replication(topic, replication, false).await.expect("it is agreed on");
        }
        numbers.go_on().await;
    }
    cluster.wait_until_up().await;
    settle(&cluster, 3);
    let read = cluster.balsa(&["read", "big", "--from", "earliest"]);
    assert_eq!(read.stdout.iter().filter(|byte| **byte == b'\n').count(), 300);
    numbers.end(&cluster.servers().join(",")).await;
    cluster.nobody_panicked();
}
