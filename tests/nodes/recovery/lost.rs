//! A majority is gone for good. What is left goes on, the plan names what may be lost, and the dead never speak again.

use super::{alone, append, copy_dir, done, files_below, found_and_start, numbers, replicas_agree, run};
use crate::support::stream::{Stream, EVENTS};
use crate::support::{expect, json_lines, printed, wait_for, Cluster, Signal};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, Client, ClientOptions, KeyRange, Reason, Subscription, SubscriptionOptions};
use balsa::ids::TimestampMs;
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::Asked;
use balsa::kafka::messages::{EpochEndsRequest, EpochEndsResponse, EpochPartition, EpochTopic};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::block_in_place;

/// Appends one number to `orders`. Returns its offset and its term, if it is acknowledged.
async fn append_one(client: &Client, number: u64) -> Option<(u64, u64)> {
    let (mut batch, value) = (BatchBuilder::new(), number.to_string());
    batch.push(RecordRef { key: None, value: Some(value.as_bytes()), headers: &[], timestamp: TimestampMs(1) }).ok()?;
    let receipt = client.append("orders", 0, batch.build(), &AppendConditions::default()).await.ok()?;
    Some((receipt.offset.0, receipt.term.0))
}

fn impatient(servers: Vec<String>) -> Client {
    let timeout = Duration::from_millis(500);
    Client::connect(servers, ClientOptions { timeout, ..ClientOptions::default() }).expect("a client")
}

/// Follows `orders`, and has read up to an offset.
async fn reader_at(offset: u64, cluster: &Cluster) -> Subscription {
    let options = SubscriptionOptions { follow: true, ..SubscriptionOptions::default() };
    let mut reader = Subscription::open(&cluster.client(), "orders", options).await.expect("it is there");
    let mut read = 0;
    while read < offset {
        read += reader.next().await.expect("it follows").expect("records").count;
    }
    reader
}

/// What Kafka's consumers are told of an epoch of `orders`: the last one up to it that there is, and its end.
fn epoch_end(leader: SocketAddr, leader_epoch: u64) -> (i32, i64) {
    let partitions = vec![EpochPartition { leader_epoch: leader_epoch as i32, ..EpochPartition::default() }];
    let request =
        EpochEndsRequest { topics: vec![EpochTopic { topic: "orders".into(), partitions }], ..Default::default() };
    let api = Api::of(apis::OFFSET_FOR_LEADER_EPOCH).expect("it is served");
    let asked = Asked { api, version: api.newest_by_name(), correlation: 1, client: "test" };
    let (request, mut connection) = (asked.request(&request).concat(), TcpStream::connect(leader).expect("it listens"));
    connection.write_all(&[&(request.len() as u32).to_be_bytes()[..], &request].concat()).expect("it is taken");
    let mut len = [0; 4];
    connection.read_exact(&mut len).expect("an answer");
    let mut answer = vec![0; u32::from_be_bytes(len) as usize];
    connection.read_exact(&mut answer).expect("an answer");
    let told: EpochEndsResponse = asked.answer(answer.into()).expect("it makes sense");
    let end = &told.topics[0].partitions[0];
    assert_eq!(end.error_code, 0);
    (end.leader_epoch, end.end_offset)
}

/// Starts these nodes again, which were given up. They must end, and acknowledge nothing until then.
pub async fn dead_come_back(cluster: &mut Cluster, dead: &[usize]) {
    let client = impatient(dead.iter().map(|node| cluster.nodes[*node].client.to_string()).collect());
    dead.iter().for_each(|node| cluster.nodes[*node].start());
    while dead.iter().any(|node| cluster.nodes[*node].runs()) {
        assert_eq!(append_one(&client, u64::MAX).await, None);
    }
    for node in dead {
        let node = &mut cluster.nodes[*node];
        assert_eq!(node.wait().code(), Some(1));
        assert!(node.logged().contains("this data directory was retired"), "{}", node.logged());
        assert!(node.dir.join("GIVEN_UP").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_three_is_left_and_what_is_gone_lies_beyond_the_end_that_the_plan_named() {
    let mut old = Cluster::start("lost-cluster", 3).await;
    done(&old, "topic create orders");
    done(&old, "topic create single --partitions 3 --replication 1");
    done(&old, "kv put colour green");
    let acknowledged = Arc::new(Mutex::new(BTreeMap::new()));
    let lanes: Vec<_> = (0..4)
        .map(|lane| {
            let (client, acknowledged) = (impatient(old.servers()), acknowledged.clone());
            tokio::spawn(async move {
                for number in (lane..).step_by(4) {
                    if let Some((offset, term)) = append_one(&client, number).await {
                        acknowledged.lock().expect("the map").insert(offset, (number, term));
                    }
                }
            })
        })
        .collect();
    let go_on = || {
        let before = acknowledged.lock().expect("the map").len();
        wait_for("appends", || (acknowledged.lock().expect("the map").len() > before + 50).then_some(()));
    };
    go_on();
    let data = old.nodes[0].dir.display().to_string();
    expect(&alone(&format!("recover plan {data}")), 4, &["stop its node first"]);
    old.nodes[0].kill();
    go_on();
    old.nodes[1..].iter_mut().for_each(|node| node.kill());
    lanes.iter().for_each(|lane| lane.abort());

    let both = format!("{data} {}", old.nodes[1].dir.display());
    expect(&alone(&format!("recover apply {both} --dir {data}.new")), 4, &["still form a majority"]);
    let plan = alone(&format!("recover plan {data}"));
    assert!(printed(&plan).contains("declared lost: 2, 3"), "{}", printed(&plan));
    assert_eq!(printed(&plan).matches("has nothing left").count(), 2, "{}", printed(&plan));
    let planned = json_lines(&alone(&format!("recover plan {data} -o json")));
    let mut new = Cluster::laid_out("lost-cluster-new", 3);
    (new.nodes[0].config, new.nodes[0].client) = (old.nodes[0].config.clone(), old.nodes[0].client);
    let endings = found_and_start(&format!("recover apply {data}"), &mut new).await;
    assert_eq!(endings, planned[1..], "it is done as it was planned");

    let ending = endings.iter().find(|it| it["topic"] == "orders").expect("it is named");
    let [agreed, tail] = ["agreed", "tail"].map(|field| ending[field].as_u64().expect("an offset"));
    assert!((40..=tail).contains(&agreed), "{ending}");
    let (left, acknowledged) = (numbers(&new, "orders"), acknowledged.lock().expect("the map").clone());
    assert_eq!(left.len() as u64, tail);
    assert!(acknowledged.range(..agreed).all(|(offset, (number, _))| left[*offset as usize] == *number));
    let (_, (_, lost_term)) = acknowledged.range(tail..).next_back().expect("some are gone");
    assert_eq!(done(&new, "kv get colour"), "green\n");
    let (offset, term) = append_one(&new.client(), 7).await.expect("it serves");
    assert!(offset == tail && term > lost_term + 900);
    let leader = new.nodes[new.leader_of("orders", 0).await].client;
    assert_eq!(epoch_end(leader, *lost_term).1, tail as i64);
    assert_eq!(epoch_end(leader, term), (term as i32, tail as i64 + 1));
    done(&new, "append single -p 0 again");

    let copy = old.scratch.0.join("copy");
    copy_dir(&old.nodes[1].dir, &copy);
    dead_come_back(&mut old, &[1]).await;
    copy_dir(&copy, &old.nodes[1].dir);
    dead_come_back(&mut old, &[1, 2]).await;
    new.nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut old.nodes {
        assert!(node.refuses_to_start().1.contains("was retired"), "it needs nobody to tell it again");
    }
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_goes_on_from_its_last_replica_while_all_else_is_served() {
    let mut cluster = Cluster::start("lost-partition", 5).await;
    done(&cluster, "topic create orders");
    done(&cluster, "topic create others --replication 5");
    let long: String = (0..100).map(|number| format!("{number:050000}\n")).collect(); // so that segments are written
    expect(&cluster.balsa_fed(&["append", "orders"], long.as_bytes()), 0, &[]);
    done(&cluster, "kv put colour green");
    done(&cluster, "read orders --as billing");
    // The survivor lags.
    let (survivor, dead) = (0_usize, [3_usize, 4]);
    let [one, two] = [dead[0] + 1, dead[1] + 1];
    done(&cluster, &format!("partition move orders --to {one},{two},{}", survivor + 1));
    cluster.wait_until_up().await;
    expect(&run(&cluster, "partition recover orders/0"), 2, &["has a majority"]);
    let (_, term) = append_one(&cluster.client(), 100).await.expect("it serves");
    let holds_all = || run(&cluster, &format!("read orders --stale --servers {}", cluster.servers()[survivor]));
    wait_for("the survivor to have all", || (printed(&holds_all()).lines().count() == 101).then_some(()));
    cluster.nodes[survivor].signal(Signal::Terminate);
    cluster.nodes[survivor].wait();
    append(&cluster, "orders", 101..150);
    // A reader that has seen it all, and stands still until the log has grown past it again.
    let still = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut reader = block_in_place(|| still.block_on(reader_at(150, &cluster)));
    // A stream over HTTP that stands at the same place.
    let (entrance, path) = (cluster.nodes[1].client, "/topics/orders/records?from=150");
    let mut events = Stream::open(entrance, path, EVENTS);
    events.expect("start");
    done(&cluster, "read orders --as billing");
    dead.iter().for_each(|node| cluster.nodes[*node].kill());
    cluster.nodes[survivor].start();

    let is_refused = || crate::support::said(&run(&cluster, "partition recover orders/0")).contains("declare it lost");
    wait_for("the dead to be missed", || is_refused().then_some(()));
    for node in [one, two] {
        wait_for("it to be given up", || {
            run(&cluster, &format!("node replace {node} --force")).status.success().then_some(())
        });
    }
    let plan = wait_for("the plan", || {
        Some(printed(&run(&cluster, "partition recover"))).filter(|plan| plan.contains("billing"))
    });
    assert!(plan.contains("orders/0 ends at offset 101") && plan.contains("\"billing\" had read to 150"), "{plan}");
    expect(&run(&cluster, "partition recover orders/0"), 4, &["nothing was changed"]);
    done(&cluster, "append others served");
    let has_orders = |file: &std::path::PathBuf| {
        let content = std::fs::read(file).ok().filter(|_| file.extension().is_some_and(|it| it == "seg"))?;
        Some((content.windows(5).position(|it| it == b"00001")?, content, file.clone()))
    };
    let (at, mut content, segment) =
        wait_for("its segment", || files_below(&cluster.nodes[survivor].dir).iter().find_map(has_orders));
    let mut flip = || {
        content[at] ^= 1;
        std::fs::OpenOptions::new()
            .write(true)
            .open(&segment)
            .and_then(|file| file.write_all_at(&content[at..=at], at as u64))
    };
    flip().expect("it is damaged");
    expect(&run(&cluster, "partition recover orders/0 --force"), 7, &["is damaged", "nothing was changed"]);
    flip().expect("it is whole again");
    done(&cluster, "partition recover orders/0 --force");

    assert_eq!(numbers(&cluster, "orders"), Vec::from_iter(0..101));
    append(&cluster, "orders", 1_000..1_100);
    assert_eq!(done(&cluster, "read orders --as billing -n 1"), "1000\n", "it passes over nothing");
    let cut = block_in_place(|| still.block_on(reader.next())).expect("it follows").expect_err("it does not go on");
    assert!(cut.reason() == Some(Reason::OffsetPastTail) && cut.to_string().contains("recover show"), "{cut}");
    still.shutdown_background();
    assert_eq!(events.expect("failure")["status"], 410);
    assert_eq!(Stream::resume(entrance, path, &events.id).status, 410, "offset 150 is another one now");
    expect(&run(&cluster, &format!("node replace {one} --undo")), 2, &["unsafe recovery", "permanently retired"]);
    assert_eq!(epoch_end(cluster.nodes[cluster.leader_of("orders", 0).await].client, term).1, 101);
    replicas_agree(&cluster, "orders", 3);
    assert!(done(&cluster, "recover show").contains("had read to 150"));
    dead_come_back(&mut cluster, &dead).await;

    // The founder is one of three by now.
    cluster.nodes[survivor].kill();
    assert_eq!(numbers(&cluster, "orders").len(), 201);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_committed_offsets_and_a_partition_of_which_nothing_is_left_are_recovered_together() {
    // With six nodes, the committed offsets can lose their majority while the cluster metadata keeps its own.
    let mut cluster = Cluster::start("lost-internal", 6).await;
    let topics = ["a", "b", "c", "d", "e", "f", "g", "h"];
    done(&cluster, "kv put colour green");
    for topic in topics {
        done(&cluster, &format!("topic create {topic} --replication 1"));
        append(&cluster, topic, 0..10);
        done(&cluster, &format!("read {topic} --as billing"));
    }
    // Three nodes that are all of a topic, and a majority of the committed offsets.
    let (topic, dead) = wait_for("the cluster to rest", || {
        let status = json_lines(&run(&cluster, "status -o json")).pop().filter(|it| it["problems"] == json!([]))?;
        let nodes_of = |topic: &str| {
            let partition = status["partitions"].as_array()?.iter().find(|it| it["topic"] == topic)?;
            partition["replicas"].as_array()?.iter().map(Value::as_u64).collect::<Option<Vec<u64>>>()
        };
        let nodes = json_lines(&run(&cluster, "node list -o json"));
        let votes = |id: u64| nodes.iter().any(|node| node["id"] == id && node["votes"] == true);
        let leader = status["partitions"].as_array()?.iter().find(|it| it["topic"] == ":consumers")?["leader"].as_u64();
        let mut consumers = nodes_of(":consumers")?;
        // Their leader survives if it can.
        consumers.sort_by_key(|node| (votes(*node), Some(*node) == leader));
        let dead = [consumers[0], consumers[1], consumers[2]];
        assert!(!votes(dead[0]), "the committed offsets are on the node that had no other replica");
        let topic = topics.into_iter().find(|topic| nodes_of(topic).is_some_and(|nodes| dead.contains(&nodes[0])))?;
        Some((topic, dead))
    });
    dead.iter().for_each(|node| cluster.nodes[*node as usize - 1].kill());
    for node in dead {
        wait_for("it to be given up", || {
            run(&cluster, &format!("node replace {node} --force")).status.success().then_some(())
        });
    }
    // An empty node comes in the place of one before anything is recovered.
    let replaced = &mut cluster.nodes[dead[0] as usize - 1];
    std::fs::remove_dir_all(&replaced.dir).expect("it is gone");
    replaced.start();
    let is_replaced = |node: &Value| node["id"] == dead[0] && node["mark"] == "none" && node["state"] == "up";
    wait_for("its place", || json_lines(&run(&cluster, "node list -o json")).into_iter().find(is_replaced));

    let is_named = || printed(&run(&cluster, "partition recover")).contains("committed offsets end");
    wait_for("both to be without a leader", || is_named().then_some(()));
    let alone = format!("partition recover {topic}/0 --force");
    expect(&run(&cluster, &alone), 2, &["recover :consumers first"]);
    let recovered = run(&cluster, "partition recover --force");
    expect(&recovered, 0, &[]);
    let told = printed(&recovered);
    assert!(told.contains(&format!("{topic}/0 has nothing left")) && told.contains("had read to 10"), "{told}");
    append(&cluster, topic, 20..23);
    assert_eq!(done(&cluster, &format!("read {topic} --as billing")), "20\n21\n22\n");
    assert_eq!(cluster.client().keys().read(&KeyRange::one("colour"), None, None).await.expect("read").count, 1);
    cluster.nobody_panicked();
}
