//! What real nodes answer when something is missing: a majority, a node, time, or a file.

use crate::cli::running::Running;
use crate::support::{detail, raw, said, wait_for, wait_until, Cluster, Signal, FAST_ELECTIONS, TIMEOUT};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::NewTopic;
use balsa::common::limits::CONNECTION_STREAMS_MAX;
use balsa::common::wire::{
    self,
    consumers_client::ConsumersClient,
    etcd::etcdserverpb::{kv_client::KvClient, PutRequest, RangeRequest},
    log_client::LogClient,
    topics_client::TopicsClient,
};
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::{exchange, Asked};
use balsa::kafka::codec::Field;
use balsa::kafka::messages::{
    ListGroupsRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, ProducePartition, ProduceRequest,
    ProduceTopic,
};
use futures::future::{join_all, BoxFuture, FutureExt};
use prost::Message;
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

const TOPIC: &str = "t";

fn append(topic: &str, value_bytes: usize) -> wire::AppendRequest {
    let mut batch = BatchBuilder::new();
    let value = vec![b'x'; value_bytes];
    batch.push(RecordRef { value: Some(&value), ..RecordRef::default() }).expect("a record that fits");
    wire::AppendRequest { topic: topic.into(), batch: batch.build(), ..Default::default() }
}

async fn clients(cluster: &Cluster, node: usize) -> (LogClient<Channel>, TopicsClient<Channel>) {
    let channel = Channel::from_shared(format!("http://{}", cluster.nodes[node].client)).expect("an address");
    let channel = channel.connect().await.expect("the node answers");
    (LogClient::new(channel.clone()).max_encoding_message_size(4 << 20), TopicsClient::new(channel))
}

fn assert_names(status: &Status, missing: &str) {
    assert!(status.message().contains(missing), "{status:?} does not name {missing:?}");
}

/// A topic that is not known here may exist all the same, and what was under way may have happened.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_nothing_is_definitely_absent_and_the_missing_nodes_are_named() {
    let mut cluster = Cluster::start("outages-quorum", 3).await;
    let new = NewTopic { partitions: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let leader = cluster.leader_of(TOPIC, 0).await;
    let (mut log, mut topics) = clients(&cluster, leader).await;
    log.append(append(TOPIC, 1)).await.expect("a majority is there");

    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    others.iter().for_each(|node| cluster.nodes[*node].signal(Signal::Kill));
    let under_way = log.append(append(TOPIC, 1)).await.expect_err("a new node cannot restore it");
    for node in &others {
        cluster.nodes[*node].wait();
    }
    let ids: Vec<String> = others.iter().map(|node| cluster.nodes[*node].id.to_string()).collect();
    let missing = format!("nodes {}", ids.join(", "));
    assert_eq!(under_way.code(), Code::DeadlineExceeded, "{under_way:?}");
    assert_names(&under_way, &missing);

    let tail = wire::TailRequest { topic: TOPIC.into(), ..Default::default() };
    let elsewhere = wire::DescribeTopicRequest { name: "created-elsewhere".into() };
    // Each waits for some election timeouts, so all of them do at a time.
    let (mut asked_for_tail, mut elsewhere_too, mut lister) = (log.clone(), log.clone(), topics.clone());
    let refused = tokio::join!(
        async { log.append(append(TOPIC, 1)).await.map(drop) },
        async { asked_for_tail.tail(tail).await.map(drop) },
        async { elsewhere_too.append(append("created-elsewhere", 1)).await.map(drop) },
        async { topics.describe_topic(elsewhere).await.map(drop) },
        async { lister.list_topics(wire::ListTopicsRequest {}).await.map(drop) },
    );
    for (place, refused) in <[_; 5]>::from(refused).into_iter().enumerate() {
        let status = refused.expect_err("a new node cannot restore it");
        assert_eq!(status.code(), Code::Unavailable, "request {place}: {status:?}");
        assert_names(&status, &missing);
    }
}

/// A frozen node keeps its connections: whoever waits for them hears nothing for as long as it lasts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_that_were_passed_on_to_a_node_that_freezes_end_and_the_next_are_served_by_another() {
    let cluster = Cluster::start_with("outages-frozen", 4, FAST_ELECTIONS).await;
    let new = NewTopic { partitions: Some(1), replication: Some(3), ..NewTopic::default() };
    let topic = cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let hosts = &topic.partitions[0].replicas;
    let outside = (0..4).find(|node| hosts.iter().all(|host| host.0 != cluster.nodes[*node].id));
    let (mut log, _) = clients(&cluster, outside.expect("one node hosts none")).await;
    log.append(append(TOPIC, 1)).await.expect("passed on");
    let read = |offset| wire::ReadRequest {
        topic: TOPIC.into(),
        from: Some(wire::read_request::From::Offset(offset)),
        follow: true,
        ..Default::default()
    };
    let mut followed = log.read(read(0)).await.expect("a read").into_inner();
    while followed.message().await.expect("it goes on").expect("not the end").batches.is_empty() {}

    // The leader serves those who come from outside.
    let frozen = cluster.leader_of(TOPIC, 0).await;
    cluster.nodes[frozen].signal(Signal::Stop);
    let tail = wire::TailRequest { topic: TOPIC.into(), ..Default::default() };
    let time = wire::OffsetForTimeRequest { topic: TOPIC.into(), ..Default::default() };
    let (mut asks_tail, mut asks_time) = (log.clone(), log.clone());
    let ending = async { tokio::join!(followed.message(), asks_tail.tail(tail), asks_time.offset_for_time(time)) };
    let ended = tokio::time::timeout(TIMEOUT, ending).await.expect("they end while the node is frozen");
    for status in [ended.0.map(drop), ended.1.map(drop), ended.2.map(drop)].map(Result::unwrap_err) {
        let told = (status.code(), detail(&status).outcome());
        assert_eq!(told, (Code::Unavailable, wire::Outcome::DidNotHappen), "{status:?}");
    }
    let next = wait_until("the next record", || {
        let (mut log, asked) = (log.clone(), read(1));
        async move {
            log.append(append(TOPIC, 1)).await.ok()?;
            let mut answers = log.read(asked).await.ok()?.into_inner();
            loop {
                let answer = answers.message().await.ok()??;
                if !answer.batches.is_empty() {
                    return Some(answer);
                }
            }
        }
    })
    .await;
    assert!(next.tail > 1);
}

/// Together they have more streams than one connection may have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_whose_requests_are_passed_on_share_no_connection() {
    let cluster = Cluster::start("outages-streams", 2).await;
    let new = NewTopic { partitions: Some(1), replication: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let outside = 1 - cluster.leader_of(TOPIC, 0).await;
    let from = Some(wire::read_request::From::Offset(0));
    let read = wire::ReadRequest { topic: TOPIC.into(), from, follow: true, stale: true, ..Default::default() };
    let mut open = Vec::new();
    for _ in 0..2 {
        let (log, _) = clients(&cluster, outside).await;
        let streams: Vec<u32> = (0..=CONNECTION_STREAMS_MAX / 2).collect();
        for some in streams.chunks(64) {
            let opening =
                join_all(some.iter().map(|_| async { log.clone().read(read.clone()).await.expect("it opens") }));
            let opened = tokio::time::timeout(TIMEOUT, opening).await;
            open.extend(opened.unwrap_or_else(|_| panic!("streams after the first {} are held up", open.len())));
        }
    }
}

/// A call of some protocol: what it is, and how long it took to be answered, whatever the answer.
type Call = BoxFuture<'static, (String, Duration)>;

fn timed(what: &str, call: impl Future + Send + 'static) -> Call {
    let what = what.to_owned();
    async move {
        let begun = Instant::now();
        assert!(tokio::time::timeout(TIMEOUT, call).await.is_ok(), "{what} is not answered");
        (what, begun.elapsed())
    }
    .boxed()
}

fn kafka(server: SocketAddr, key: i16, version: i16, request: impl Field + Send + 'static) -> Call {
    let api = Api::of(key).expect("it is served");
    timed(&format!("Kafka's {}", apis::name(key)), async move {
        let request = Asked { api, version, correlation: 1, client: "test" }.request(&request);
        exchange(&mut TcpStream::connect(server).await?, request).await
    })
}

/// What a node is asked that others lead: all partitions, the groups of consumers, and the keys.
async fn calls_of_all_protocols(server: SocketAddr, partitions: u32) -> Vec<Call> {
    let channel = Channel::from_shared(format!("http://{server}")).expect("an address").connect().await;
    let channel = channel.expect("the node answers");
    let (mut keys, mut writes) = (KvClient::new(channel.clone()), KvClient::new(channel.clone()));
    let (mut groups, mut positions) = (ConsumersClient::new(channel.clone()), ConsumersClient::new(channel.clone()));
    let set = wire::SetPositionsRequest { name: "g".into(), ..Default::default() };
    let (range, put) =
        (RangeRequest { key: "k".into(), ..Default::default() }, PutRequest { key: "k".into(), ..Default::default() });
    let mut calls = vec![
        timed("etcd's Range", async move { keys.range(range).await }),
        timed("etcd's Put", async move { writes.put(put).await }),
        timed("ListGroups", async move { groups.list_groups(wire::ListGroupsRequest {}).await }),
        timed("SetPositions", async move { positions.set_positions(set).await }),
        kafka(server, apis::LIST_GROUPS, 1, ListGroupsRequest::default()),
    ];
    for partition in 0..partitions {
        let (mut tail, mut appends) = (LogClient::new(channel.clone()), LogClient::new(channel.clone()));
        let asked = wire::TailRequest { topic: TOPIC.into(), partition, ..Default::default() };
        let record = wire::AppendRequest { partition, ..append(TOPIC, 1) };
        let (name, index) = (TOPIC.to_owned(), partition as i32);
        let part = ListOffsetsPartition { partition_index: index, timestamp: -1, ..Default::default() };
        let offsets = vec![ListOffsetsTopic { name: name.clone(), partitions: vec![part] }];
        let part = ProducePartition { index, records: Some(record.batch.clone()) };
        let produced = vec![ProduceTopic { name: name.into(), partitions: vec![part] }];
        calls.push(timed("Tail", async move { tail.tail(asked).await }));
        calls.push(timed("Append", async move { appends.append(record).await }));
        let request = ListOffsetsRequest { topics: offsets, ..Default::default() };
        calls.push(kafka(server, apis::LIST_OFFSETS, 1, request));
        let request = ProduceRequest { acks: -1, timeout_ms: 600_000, topics: produced, ..Default::default() };
        calls.push(kafka(server, apis::PRODUCE, 3, request));
    }
    calls
}

/// No call has a deadline that could end it. `fairness::deadlines` measures how long they take.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_answered_while_a_node_is_frozen_whatever_the_protocol() {
    calls_while_each_node_is_frozen(&cluster_for_all_protocols().await).await;
}

pub async fn cluster_for_all_protocols() -> Cluster {
    let cluster = Cluster::start_with("outages-protocols", 4, &format!("one_address = true\n{FAST_ELECTIONS}")).await;
    let new = NewTopic { partitions: Some(4), replication: Some(3), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    // Keys and groups are made when they are first asked for.
    for call in calls_of_all_protocols(cluster.nodes[0].client, 4).await {
        call.await;
    }
    cluster
}

/// Each node is frozen in turn, so whatever is led elsewhere is led by a frozen one once. Fails unless every call is
/// answered meanwhile, and returns how long each took.
pub async fn calls_while_each_node_is_frozen(cluster: &Cluster) -> Vec<(String, Duration)> {
    let mut held = Vec::new();
    for frozen in 0..4 {
        let mut calls = Vec::new();
        for node in (0..4).filter(|node| *node != frozen) {
            calls.extend(calls_of_all_protocols(cluster.nodes[node].client, 4).await);
        }
        cluster.nodes[frozen].signal(Signal::Stop);
        held.extend(join_all(calls).await);
        cluster.nodes[frozen].signal(Signal::Continue);
        cluster.wait_until_up().await;
    }
    held
}

/// The transport ends such a call as `CANCELLED` and says no more. What was asked for may take effect all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_a_client_gives_a_deadline_may_have_happened_when_that_is_over() {
    let cluster = Cluster::start("outages-deadline", 3).await;
    let new = NewTopic { partitions: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let leader = cluster.leader_of(TOPIC, 0).await;
    let (topic, name) = (|| TOPIC.to_owned(), || "another".to_owned());
    let fence = || Some(wire::Fence { name: name(), token: 1 });
    let from = Some(wire::read_request::From::Earliest(true));
    let read = wire::ReadRequest { topic: topic(), from, follow: true, ..Default::default() };
    let stream = wire::AppendStreamRequest { number: 1, append: Some(append(TOPIC, 1)) };
    let calls = [
        ("Topics/CreateTopic", wire::CreateTopicRequest { name: name(), ..Default::default() }.encode_to_vec()),
        ("Topics/ListTopics", wire::ListTopicsRequest {}.encode_to_vec()),
        ("Topics/DescribeTopic", wire::DescribeTopicRequest { name: name() }.encode_to_vec()),
        (
            "Topics/AlterTopic",
            wire::AlterTopicRequest { name: topic(), partitions: Some(2), ..Default::default() }.encode_to_vec(),
        ),
        ("Topics/DeleteTopic", wire::DeleteTopicRequest { name: name(), force: false }.encode_to_vec()),
        ("Log/Append", append(TOPIC, 1).encode_to_vec()),
        ("Log/AppendStream", stream.encode_to_vec()),
        ("Log/Read", read.encode_to_vec()),
        ("Log/Read", wire::ReadRequest { stale: true, ..read }.encode_to_vec()),
        ("Log/Tail", wire::TailRequest { topic: topic(), ..Default::default() }.encode_to_vec()),
        ("Log/OffsetForTime", wire::OffsetForTimeRequest { topic: topic(), ..Default::default() }.encode_to_vec()),
        ("Log/RaiseFence", wire::RaiseFenceRequest { topic: topic(), partition: 0, fence: fence() }.encode_to_vec()),
        ("Log/Trim", wire::TrimRequest { topic: topic(), ..Default::default() }.encode_to_vec()),
        ("Producers/OpenSession", wire::OpenSessionRequest { topic: topic(), ..Default::default() }.encode_to_vec()),
        ("Producers/CloseSession", wire::CloseSessionRequest { topic: topic(), ..Default::default() }.encode_to_vec()),
        ("Cluster/Status", wire::StatusRequest::default().encode_to_vec()),
        ("Cluster/WatchCatalog", wire::WatchCatalogRequest::default().encode_to_vec()),
    ];
    // Without the others nothing is agreed on, and for a moment the leader can't know.
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.nodes[node].signal(Signal::Stop));
    let address = cluster.nodes[leader].client;
    let ended = calls.iter().map(|(method, message)| raw::call(address, method, message, Some("300m")));
    for (answer, (method, _)) in join_all(ended).await.into_iter().zip(&calls) {
        let status = answer.status;
        assert_eq!(status.code(), Code::DeadlineExceeded, "{method}: {status:?}");
        let told = detail(&status);
        assert_eq!(
            (told.outcome(), told.reason()),
            (wire::Outcome::MayHaveHappened, wire::Reason::TimedOut),
            "{method}"
        );
    }
}

/// Otherwise the file is looked for again and again, for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_that_is_gone_ends_the_read_and_is_called_data_loss() {
    let cluster = Cluster::start("outages-gone", 1).await;
    let new = NewTopic { partitions: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    let (mut log, _) = clients(&cluster, 0).await;
    // More than stays in memory for readers.
    for _ in 0..5 {
        log.append(append(TOPIC, 1_000_000)).await.expect("the append succeeds");
    }
    let segment = wait_for("the segment to hold what left memory", || {
        segments(&cluster.nodes[0].dir).into_iter().find(|(_, bytes)| *bytes > 3_000_000)
    });
    std::fs::remove_file(segment.0).expect("the segment goes");

    let earliest = Some(wire::read_request::From::Earliest(true));
    let request = wire::ReadRequest { topic: TOPIC.into(), from: earliest, ..Default::default() };
    // Until the write is reported, memory still has all of it.
    let status = wait_until("a read that needs the file", || {
        let (mut log, request) = (log.clone(), request.clone());
        async move {
            let mut answers = log.read(request).await.expect("the read starts").into_inner();
            tokio::time::timeout(TIMEOUT, answers.message()).await.expect("the read is answered").err()
        }
    })
    .await;
    assert_eq!(status.code(), Code::DataLoss, "{status:?}");
    assert!(status.message().contains("the file is missing"), "{status:?}");
}

fn segments(dir: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(segments(&path));
        } else if path.extension().is_some_and(|extension| extension == "seg") {
            found.push((path, entry.metadata().map_or(0, |metadata| metadata.len())));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_names_a_lost_majority_whatever_its_timeout_and_advises_only_flags_that_it_has() {
    let mut cluster = Cluster::start_with("outages-advice", 3, FAST_ELECTIONS).await;
    for line in ["topic create t", "kv put k v", "read t --as g"] {
        crate::support::run(&cluster, line, "");
    }
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    let is_missed = |output| crate::support::printed(&output).matches("is unreachable").count() == 2;
    wait_for("both to be missed", || is_missed(cluster.balsa(&["status"])).then_some(()));
    let commands = [
        "append t x",
        "kv put a b",
        "kv get k",
        "read t",
        "topic create u",
        "consumers list",
        "user add ann",
        "verify",
        "lock l -- true",
    ];
    let backup = format!("backup {}", cluster.scratch.0.join("backups").display());
    // A command has only a second to ask for the cause. On a busy machine it may fail to, and is run again.
    let output_with = |line: &str, text: &str| {
        wait_for(&format!("`{line}` to say {text:?}"), || {
            Some(cluster.balsa(&Vec::from_iter(line.split(' ')))).filter(|output| said(output).contains(text))
        })
    };
    std::thread::scope(|scope| {
        for (command, timeout) in commands.into_iter().chain([&*backup]).zip(["300ms", "3s"].into_iter().cycle()) {
            scope.spawn(move || {
                let line = format!("--timeout {timeout} {command}");
                let said = said(&output_with(&line, "no majority: node 1 cannot reach nodes 2, 3"));
                assert!(!said.contains("is stalled"), "{command}: {said}");
                assert!(command.starts_with("append") || !said.contains("--session"), "{command}: {said}");
            });
        }
    });
    std::thread::scope(|scope| {
        for command in ["node list", "user list", "role list", "rights", "leaders", "recover show"] {
            scope.spawn(move || {
                let output = output_with(command, "no majority");
                assert!(output.status.success(), "{command} answers, and warns: {}", said(&output));
            });
        }
    });
    for command in ["kv watch k", "leaders --follow"] {
        let words = Vec::from_iter(["--timeout", "1s"].into_iter().chain(command.split(' ')));
        let watch = Running::start(&cluster.scratch, words[2], &cluster.servers()[0], &words);
        wait_for(&format!("`{command}` to say so too"), || watch.said().contains("no majority").then_some(()));
    }
}
