//! The services of real nodes: every node takes every request, answers name the leader, failures say whether the
//! operation happened, and what only standard tools ask for is there too.

use crate::support::{detail, raw, wait_until, Cluster, Signal, TIMEOUT};
use balsa::batch::{self, BatchBuilder, RecordRef};
use balsa::client::{CatalogChange, Client, ClientOptions, NewTopic};
use balsa::common::wire::{self, log_client::LogClient, producers_client::ProducersClient};
use balsa::ids::{ProducerId, Revision, TimestampMs};
use bytes::Bytes;
use prost::{encoding, Message};
use prost_types::{field_descriptor_proto::Type, DescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use tonic::transport::Channel;
use tonic::Code;
use tonic_health::pb::{health_client::HealthClient, HealthCheckRequest};

const TOPIC: &str = "served";

fn batch_of(values: &[&str], session: Option<(u64, u16, u32)>) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some((id, epoch, sequence)) = session {
        builder.producer(ProducerId(id), epoch, sequence);
    }
    for value in values {
        let record = RecordRef { key: None, value: Some(value.as_bytes()), headers: &[], timestamp: TimestampMs(5) };
        builder.push(record).expect("the record fits");
    }
    builder.build()
}

fn append(batch: Bytes) -> wire::AppendRequest {
    wire::AppendRequest { topic: TOPIC.into(), partition: 0, batch, ..Default::default() }
}

async fn with_topic(name: &str) -> (Cluster, usize, usize) {
    let cluster = Cluster::start(name, 3).await;
    cluster.client().create_topic(TOPIC, &NewTopic::default()).await.expect("the topic is created");
    let leader = cluster.leader_of(TOPIC, 0).await;
    (cluster, leader, (0..3).find(|node| *node != leader).expect("another node"))
}

async fn log(cluster: &Cluster, node: usize) -> LogClient<Channel> {
    LogClient::connect(format!("http://{}", cluster.nodes[node].client)).await.expect("the node answers")
}

#[tokio::test]
async fn any_node_takes_an_append_and_a_retry_through_another_returns_the_first_offset() {
    let (cluster, leader, other) = with_topic("service-append").await;
    let (mut direct, mut passed_on) = (log(&cluster, leader).await, log(&cluster, other).await);
    let here = direct.append(append(batch_of(&["a", "b"], None))).await.expect("appended").into_inner();
    assert_eq!((here.offset, here.count, here.repeated_append), (0, 2, false));
    assert_eq!(here.leader.as_ref().map(|at| at.node), Some(cluster.nodes[leader].id));
    assert_eq!(here.hash.len(), 32);

    let mut producers =
        ProducersClient::connect(format!("http://{}", cluster.nodes[other].client)).await.expect("the node answers");
    let open = wire::OpenSessionRequest { topic: TOPIC.into(), ..Default::default() };
    let session = producers.open_session(open).await.expect("a session").into_inner();
    let batch = batch_of(&["c"], Some((session.producer_id, session.epoch as u16, session.next_sequence)));
    let first = passed_on.append(append(batch.clone())).await.expect("passed on").into_inner();
    assert_eq!((first.offset, first.count, first.repeated_append), (2, 1, false));
    assert_eq!(first.leader.as_ref().map(|at| at.node), Some(cluster.nodes[leader].id), "it names the leader");
    let again = direct.append(append(batch)).await.expect("a retry is answered").into_inner();
    assert_eq!((again.offset, again.count, again.repeated_append), (2, 1, true));

    let gap = batch_of(&["e"], Some((session.producer_id, session.epoch as u16, session.next_sequence + 7)));
    let refused = passed_on.append(append(gap)).await.expect_err("nothing is admitted past a gap");
    assert_eq!(refused.code(), Code::Aborted);
    let told = detail(&refused);
    assert_eq!((told.outcome(), told.reason()), (wire::Outcome::DidNotHappen, wire::Reason::SequenceGap));
    let stranger = batch_of(&["f"], Some((1 << 40, 0, 0)));
    let refused = direct.append(append(stranger)).await.expect_err("an unknown session is refused at any sequence");
    assert_eq!(detail(&refused).reason(), wire::Reason::SessionUnknown);
}

#[tokio::test]
async fn a_pipelined_stream_is_answered_by_number_in_order_on_the_leader_and_elsewhere() {
    let (cluster, leader, other) = with_topic("service-stream").await;
    let mut next = 0;
    for node in [leader, other] {
        let requests: Vec<wire::AppendStreamRequest> = (0..200)
            .map(|number| {
                let batch = batch_of(&[&format!("{node}-{number}")], None);
                wire::AppendStreamRequest { number, append: Some(append(batch)) }
            })
            .collect();
        let mut client = log(&cluster, node).await;
        let stream = client.append_stream(futures::stream::iter(requests)).await.expect("a stream");
        let mut answers = stream.into_inner();
        for number in 0..200 {
            let answer = answers.message().await.expect("the stream goes on").expect("an answer");
            assert_eq!(answer.number, number);
            let Some(wire::append_stream_response::Outcome::Receipt(receipt)) = answer.outcome else {
                panic!("append {number} through node {node} failed: {answer:?}");
            };
            assert_eq!(receipt.offset, next);
            next += 1;
        }
        assert!(answers.message().await.expect("the stream ends well").is_none());
    }
}

#[tokio::test]
async fn batches_that_share_a_request_have_an_outcome_each_on_the_leader_and_elsewhere() {
    use wire::append_stream_response::Outcome::{Failure, Receipt};
    let (cluster, leader, other) = with_topic("service-shared").await;
    let mut producers =
        ProducersClient::connect(format!("http://{}", cluster.nodes[leader].client)).await.expect("the node answers");
    let mut tail = 0;
    for node in [leader, other] {
        let open = wire::OpenSessionRequest { topic: TOPIC.into(), ..Default::default() };
        let session = producers.open_session(open).await.expect("a session").into_inner();
        let at = |sequence| Some((session.producer_id, session.epoch as u16, sequence));
        let request = |number, batches: &[Bytes]| {
            let append = append(batches.concat().into());
            wire::AppendStreamRequest { number, append: Some(append) }
        };
        let [a, b, gap, d] = [(0, "a"), (1, "b"), (7, "gap"), (2, "d")].map(|(at_, value)| batch_of(&[value], at(at_)));
        let mut broken = batch_of(&["broken"], None).to_vec();
        broken[40] ^= 1;
        let conditional = wire::AppendRequest { expected_offset: Some(0), ..append([&a[..], &b].concat().into()) };
        let requests = vec![
            request(1, &[a.clone(), b.clone(), gap, d]),
            request(2, &[a, b, broken.into(), batch_of(&["behind it"], None)]),
            wire::AppendStreamRequest { number: 3, append: Some(conditional) },
            request(4, &vec![batch_of(&["x"], None); 1_025]),
        ];
        let mut client = log(&cluster, node).await;
        let stream = client.append_stream(futures::stream::iter(requests)).await.expect("a stream");
        let (mut answers, mut told) = (stream.into_inner(), BTreeMap::new());
        while let Some(answer) = answers.message().await.expect("the stream ends well") {
            let outcome = match answer.outcome {
                Some(Receipt(receipt)) => Ok((receipt.offset - tail, receipt.repeated_append)),
                Some(Failure(failure)) => Err(failure.detail.expect("a reason").reason()),
                None => panic!("no outcome"),
            };
            let each = (answer.first..=answer.first + answer.more).zip(0..);
            told.extend(each.map(|(place, behind)| {
                ((answer.number, place), outcome.map(|(offset, repeated)| (offset + behind, repeated)))
            }));
        }
        let refused: BTreeMap<u64, usize> =
            (3..=4).map(|number| (number, told.range((number, 0)..(number + 1, 0)).count())).collect();
        assert_eq!(refused, BTreeMap::from([(3, 2), (4, 1_025)]), "what is refused as a whole is so batch by batch");
        assert_eq!((told[&(3, 0)], told[&(4, 0)]), (Err(wire::Reason::InvalidArgument), Err(wire::Reason::TooLarge)));
        told.retain(|(number, _), _| *number < 3);
        let expected = [
            ((1, 0), Ok((0, false))),
            ((1, 1), Ok((1, false))),
            ((1, 2), Err(wire::Reason::SequenceGap)),
            ((1, 3), Ok((2, false))),
            ((2, 0), Ok((0, true))),
            ((2, 1), Ok((1, true))),
            ((2, 2), Err(wire::Reason::BadChecksum)),
            ((2, 3), Err(wire::Reason::BadChecksum)),
        ];
        assert_eq!(told, BTreeMap::from(expected), "through node {node}");
        tail += 3;
    }
    let all = read_all(&mut log(&cluster, other).await, None).await;
    assert_eq!(all.len() as u64, tail);
}

#[tokio::test]
async fn an_acknowledged_append_is_in_every_nodes_next_linearizable_read() {
    let (cluster, leader, _) = with_topic("service-reads").await;
    let mut direct = log(&cluster, leader).await;
    let mut readers = [log(&cluster, 0).await, log(&cluster, 1).await, log(&cluster, 2).await];
    let mut same_chain = 0;
    for number in 0..100u64 {
        let receipt = direct.append(append(batch_of(&[&number.to_string()], None))).await.expect("appended");
        let receipt = receipt.into_inner();
        assert_eq!(receipt.offset, number);
        let asked = wire::TailRequest { topic: TOPIC.into(), ..Default::default() };
        let reader = &mut readers[number as usize % 3];
        let tail = reader.tail(asked).await.expect("a tail").into_inner();
        assert_eq!(tail.tail, number + 1);
        same_chain += u64::from(tail.hash == receipt.hash);
    }
    assert!(same_chain >= 98, "the chain is the receipt's, unless a new leader's entry came between: {same_chain}");
    let times: Vec<u64> = read_all(&mut readers[1], None).await.into_iter().map(|(_, time)| time).collect();
    assert!(times.windows(2).all(|pair| pair[0] <= pair[1]), "log time never goes back");
    let asked = wire::OffsetForTimeRequest { topic: TOPIC.into(), time_ms: times[50], ..Default::default() };
    let offset = readers[2].offset_for_time(asked).await.expect("an offset").into_inner().offset as usize;
    assert!(times[offset] == times[50] && (offset == 0 || times[offset - 1] < times[50]), "the first at that time");
    assert_eq!(read_all(&mut readers[0], Some(95)).await.len(), 5);
}

async fn read_all(client: &mut LogClient<Channel>, from: Option<u64>) -> Vec<(u64, u64)> {
    let from = from.map_or(wire::read_request::From::Earliest(true), wire::read_request::From::Offset);
    let request = wire::ReadRequest { topic: TOPIC.into(), from: Some(from), ..Default::default() };
    let mut answers = client.read(request).await.expect("a read").into_inner();
    let mut records = Vec::new();
    while let Some(answer) = answers.message().await.expect("the read goes on") {
        for read in answer.batches {
            records.extend(batch::records(&read.batch).map(|record| (record.offset.0, read.timestamp_ms)));
        }
    }
    records
}

#[tokio::test]
async fn conditions_hold_in_log_order_or_nothing_is_appended() {
    let (cluster, _, other) = with_topic("service-conditions").await;
    let mut client = log(&cluster, other).await;
    let expecting =
        |offset| wire::AppendRequest { expected_offset: Some(offset), ..append(batch_of(&["expecting"], None)) };
    assert_eq!(client.append(expecting(0)).await.expect("the log is empty").into_inner().offset, 0);
    let refused = client.append(expecting(0)).await.expect_err("the log has moved on");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let told = detail(&refused);
    assert_eq!(told.reason(), wire::Reason::WrongExpectedOffset);
    assert_eq!((told.outcome(), told.wanted, told.limit), (wire::Outcome::DidNotHappen, 0, 1));

    let fence = |token| Some(wire::Fence { name: "holder".into(), token });
    let raise = wire::RaiseFenceRequest { topic: TOPIC.into(), partition: 0, fence: fence(7) };
    client.raise_fence(raise).await.expect("raised");
    let fenced = wire::AppendRequest { fence: fence(6), ..append(batch_of(&["late"], None)) };
    let refused = client.append(fenced).await.expect_err("an older holder is fenced off");
    assert_eq!(detail(&refused).reason(), wire::Reason::Fenced);
    let holder = wire::AppendRequest { fence: fence(7), ..append(batch_of(&["holder"], None)) };
    assert_eq!(client.append(holder).await.expect("the holder appends").into_inner().offset, 1);
}

#[tokio::test]
async fn a_watch_of_the_catalog_resumes_and_leaders_only_move_forward() {
    let (mut cluster, leader, _) = with_topic("service-watch").await;
    let client = cluster.client();
    let mut watch = client.watch_catalog(Revision::ZERO);
    let mut terms: BTreeMap<String, u64> = BTreeMap::new();
    while !matches!(watch.next().await.expect("the present state"), (_, CatalogChange::Synced)) {}
    let seen = watch.revision();
    cluster.nodes[leader].kill();
    let (first, moved_to) = next_leader(&mut watch, &mut terms, cluster.nodes[leader].id).await;
    assert!(first > seen, "a change has a revision of its own");
    assert_ne!(moved_to, cluster.nodes[leader].id);
    cluster.nodes[leader].start();

    // Another watcher, who has seen the same as the first had before the kill, misses nothing of it.
    let mut resumed = client.watch_catalog(seen);
    let (revision, _) = next_leader(&mut resumed, &mut BTreeMap::new(), cluster.nodes[leader].id).await;
    assert_eq!(revision, first);
}

/// Follows a watch until the topic's partition is led by another node than `not`.
async fn next_leader(
    watch: &mut balsa::client::CatalogWatch,
    terms: &mut BTreeMap<String, u64>,
    not: u32,
) -> (Revision, u32) {
    loop {
        let (revision, change) = watch.next().await.expect("the watch goes on");
        let CatalogChange::LeaderChanged { topic, leader: Some(leader), .. } = change else { continue };
        let before = terms.insert(topic.clone(), leader.term.0);
        assert!(before.is_none_or(|before| before < leader.term.0), "leaders only move forward");
        if topic == TOPIC && leader.node.0 != not {
            return (revision, leader.node.0);
        }
    }
}

#[tokio::test]
async fn a_node_behind_the_logs_start_catches_up_by_snapshot() {
    let mut cluster = Cluster::laid_out("service-snapshot", 3);
    for node in &mut cluster.nodes {
        // Small segments, so that a trim drops some of them within seconds.
        let text = std::fs::read_to_string(&node.config).expect("the configuration");
        std::fs::write(&node.config, format!("segment_bytes = 4194304\n{text}")).expect("the configuration");
        node.start();
    }
    cluster.wait_until_up().await;
    cluster.client().create_topic(TOPIC, &NewTopic::default()).await.expect("the topic is created");
    let leader = cluster.leader_of(TOPIC, 0).await;
    let behind = (0..3).find(|node| *node != leader).expect("another node");
    let mut direct = log(&cluster, leader).await;
    direct.append(append(batch_of(&["known to all"], None))).await.expect("appended");
    cluster.nodes[behind].kill();

    let large = "x".repeat(900 << 10);
    let mut tail = 1;
    for round in 0..2 {
        for _ in 0..20 {
            tail = direct.append(append(batch_of(&[&large], None))).await.expect("appended").into_inner().offset + 1;
        }
        if round == 0 {
            let trim = wire::TrimRequest { topic: TOPIC.into(), partition: 0, offset: tail - 1 };
            assert_eq!(direct.trim(trim).await.expect("trimmed").into_inner().start, tail - 1);
        }
    }
    let start = tail - 21;
    let refused = wire::ReadRequest {
        topic: TOPIC.into(),
        from: Some(wire::read_request::From::Offset(0)),
        ..Default::default()
    };
    let refused = direct.read(refused).await.expect_err("it was trimmed");
    assert_eq!((refused.code(), detail(&refused).limit), (Code::OutOfRange, start));
    // Either of the two may lead when the third is back. Segments are written a while after their entries.
    for node in (0..3).filter(|node| *node != behind) {
        let first_entry = || {
            let files = std::fs::read_dir(cluster.nodes[node].dir.join("groups/1")).ok()?;
            files.flatten().filter_map(|file| file.file_name().to_str()?.strip_suffix(".seg")?.parse().ok()).min()
        };
        wait_until("segments below the start to go", || async { first_entry().filter(|entry: &u64| *entry > 10) })
            .await;
    }

    cluster.nodes[behind].start();
    let mut late = wait_until("the late node to answer", || async {
        LogClient::connect(format!("http://{}", cluster.nodes[behind].client)).await.ok()
    })
    .await
    .max_decoding_message_size(8 << 20);
    let asked = wire::TailRequest { topic: TOPIC.into(), ..Default::default() };
    let (seen, expected) = (
        wait_until("the late node to catch up", || {
            let (mut late, asked) = (late.clone(), asked.clone());
            async move { late.tail(asked).await.ok().map(tonic::Response::into_inner) }
        })
        .await,
        direct.tail(asked.clone()).await.expect("a tail").into_inner(),
    );
    assert_eq!((seen.start, seen.tail, &seen.hash), (start, tail, &expected.hash), "the chain is the same");
    cluster.nodes[behind].wait_to_log("snapshot installed");
    assert_eq!(read_all(&mut late, None).await.first().map(|(offset, _)| *offset), Some(start));

    // What was installed survives the next start, and the node goes on from there.
    cluster.nodes[behind].kill();
    cluster.nodes[behind].start();
    cluster.wait_until_up().await;
    let last = direct.append(append(batch_of(&["after"], None))).await.expect("appended").into_inner();
    let mut late = log(&cluster, behind).await.max_decoding_message_size(8 << 20);
    let seen = late.tail(asked).await.expect("a tail").into_inner();
    assert_eq!((seen.tail, &seen.hash), (tail + 1, &last.hash));
}

#[tokio::test]
async fn a_planned_stop_hands_leadership_over_first() {
    let (mut cluster, leader, other) = with_topic("service-stop").await;
    let mut client = log(&cluster, other).await;
    client.append(append(batch_of(&["before"], None))).await.expect("appended");
    let status = cluster.nodes[leader].stop();
    assert!(status.success(), "a planned stop is a success: {status}");
    assert!(cluster.nodes[leader].logged().contains("transferring leadership"));
    assert!(!cluster.nodes[leader].logged().contains("this node still leads partitions"));
    let after = client.append(append(batch_of(&["after"], None))).await.expect("somebody leads already");
    let after = after.into_inner();
    assert_eq!(after.offset, 1);
    assert_ne!(after.leader.map(|at| at.node), Some(cluster.nodes[leader].id));
}

#[tokio::test]
async fn a_deleted_topic_stays_deleted_over_restarts() {
    let (mut cluster, _, _) = with_topic("service-delete").await;
    let client = cluster.client();
    client.delete_topic(TOPIC).await.expect("deleted");
    for node in &mut cluster.nodes {
        assert!(node.stop().success());
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_until_up().await;
    let error = client.describe_topic(TOPIC).await.expect_err("it is gone");
    assert_eq!(error.reason(), Some(balsa::client::Reason::UnknownTopic), "{error}");
    client.create_topic(TOPIC, &NewTopic::default()).await.expect("its name is free");
    wait_until("an append to the new topic", || async {
        let mut client = log(&cluster, 0).await;
        Some(client.append(append(batch_of(&["new"], None))).await.ok()?.into_inner().offset)
    })
    .await;
    assert!(cluster.nodes.iter_mut().all(crate::support::Node::runs));
}

/// Shells start programs with 1,024 open files, and a thousand partitions need more: the node must raise its limit.
#[tokio::test]
async fn more_partitions_than_a_shell_lets_files_be_open_do_not_end_a_node() {
    let mut cluster = Cluster::laid_out("service-files", 1);
    let bounded = ["sh", "-c", r#"ulimit -Sn 64 && exec "$0" "$@""#];
    cluster.nodes[0].wrapped_in = bounded.map(String::from).to_vec();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    let topic = NewTopic { partitions: Some(200), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &topic).await.expect("the topic is created");
    cluster.leader_of(TOPIC, 199).await;
    assert!(cluster.nodes[0].stop().success(), "{}", cluster.nodes[0].logged());
}

/// With them the kernel clears two mebibytes for each few kilobytes that the allocator takes back.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_refuses_huge_pages() {
    let mut cluster = Cluster::laid_out("service-pages", 1);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].pid())).expect("it runs");
    let told = status.lines().find(|line| line.starts_with("THP_enabled:")); // kernels before 5.0 don't say
    assert!(told.is_none_or(|line| line.ends_with('0')), "{told:?}");
}

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

async fn channel(cluster: &Cluster, node: usize) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", cluster.nodes[node].client)).expect("an address");
    wait_until("the server", || async { endpoint.connect().await.ok() }).await
}

/// What health checks are told of the whole node and of each service: the same of all.
async fn health(channel: &Channel) -> i32 {
    let mut health = HealthClient::new(channel.clone());
    let mut told = Vec::new();
    for service in ["", "Log", "Records", "Topics", "Producers", "Cluster", "Nodes"] {
        let service = if service.is_empty() { String::new() } else { format!("balsa.v1.{service}") };
        let checked = health.check(HealthCheckRequest { service }).await.expect("a known service");
        told.push(checked.into_inner().status);
    }
    assert!(told.iter().all(|status| *status == told[0]), "{told:?}");
    told[0]
}

/// A node that let clients connect and wait would cost whoever lists it first eight seconds, and an unknown
/// outcome.
#[tokio::test]
async fn a_node_that_does_not_serve_yet_says_so_at_once_and_clients_go_on_to_the_next() {
    let mut waiting = Cluster::laid_out("service-waiting", 2);
    waiting.nodes[0].start(); // its other founder never comes
    let there = channel(&waiting, 0).await;
    assert_eq!(health(&there).await, NOT_SERVING);
    let refused = LogClient::new(there).append(append(batch_of(&["early"], None))).await.expect_err("nobody serves");
    assert_eq!((refused.code(), detail(&refused).outcome()), (Code::Unavailable, wire::Outcome::DidNotHappen));
    let alone = waiting.client_of(0).create_topic(TOPIC, &NewTopic::default()).await.expect_err("nobody serves");
    assert_eq!(alone.outcome(), balsa::client::Outcome::DidNotHappen, "{alone}");

    let cluster = Cluster::start("service-next", 1).await;
    let servers = vec![waiting.nodes[0].client.to_string(), cluster.nodes[0].client.to_string()];
    // No timeout makes these clients leave the first server. Each is new, and has not learnt yet whom to ask.
    let never = 10 * TIMEOUT;
    let options =
        ClientOptions { timeout: never, attempt_timeout: never, connect_timeout: never, ..ClientOptions::default() };
    let client = || Client::connect(servers.clone(), options.clone()).expect("a client");
    let calls = async {
        client().create_topic(TOPIC, &NewTopic::default()).await.expect("the next server does it");
        client().watch_catalog(Revision::ZERO).next().await.expect("it tells of its catalog");
    };
    tokio::time::timeout(TIMEOUT, calls).await.expect("the first server holds no call");
}

#[tokio::test]
async fn health_tells_of_a_planned_stop_when_it_begins() {
    let mut cluster = Cluster::start("service-health", 1).await;
    let channel = channel(&cluster, 0).await;
    assert_eq!(health(&channel).await, SERVING);
    let watched = HealthClient::new(channel).watch(HealthCheckRequest::default()).await.expect("a watch");
    let mut watched = watched.into_inner();
    let mut told = async || watched.message().await.expect("the watch goes on").expect("not the end").status;
    assert_eq!(told().await, SERVING);
    cluster.nodes[0].signal(Signal::Terminate);
    assert_eq!(told().await, NOT_SERVING);
    assert!(cluster.nodes[0].wait().success());
}

/// Asks reflection, in one of its versions, for all services, and for the file of each. Returns their names.
macro_rules! reflected {
    ($version:ident, $channel:expr) => {{
        use tonic_reflection::pb::$version::server_reflection_client::ServerReflectionClient;
        use tonic_reflection::pb::$version::server_reflection_request::MessageRequest;
        use tonic_reflection::pb::$version::server_reflection_response::MessageResponse;
        use tonic_reflection::pb::$version::ServerReflectionRequest;

        let mut client = ServerReflectionClient::new($channel.clone());
        let mut ask = async |question| {
            let request = ServerReflectionRequest { message_request: Some(question), ..Default::default() };
            let answers = client.server_reflection_info(futures::stream::iter([request])).await?;
            Ok::<_, tonic::Status>(answers.into_inner().message().await?.expect("an answer").message_response)
        };
        let listed = ask(MessageRequest::ListServices(String::new())).await.expect("a list");
        let Some(MessageResponse::ListServicesResponse(listed)) = listed else { panic!("no list: {listed:?}") };
        let mut names: Vec<String> = listed.service.into_iter().map(|service| service.name).collect();
        names.sort();
        for name in &names {
            let file = ask(MessageRequest::FileContainingSymbol(name.clone())).await.expect("a listed service");
            assert!(matches!(file, Some(MessageResponse::FileDescriptorResponse(_))), "{name}: {file:?}");
        }
        let peers = ask(MessageRequest::FileContainingSymbol("balsa.peers.Peers".into())).await;
        assert_eq!(peers.expect_err("it is not served here").code(), Code::NotFound);
        names
    }};
}

#[tokio::test]
async fn reflection_lists_what_is_served_and_nothing_else_in_both_its_versions() {
    let cluster = Cluster::start("service-reflection", 1).await;
    let channel = channel(&cluster, 0).await;
    let served = [
        "balsa.v1.Access",
        "balsa.v1.Cluster",
        "balsa.v1.Consumers",
        "balsa.v1.Log",
        "balsa.v1.Nodes",
        "balsa.v1.Producers",
        "balsa.v1.Queues",
        "balsa.v1.Quotas",
        "balsa.v1.Records",
        "balsa.v1.Topics",
        "balsa.v1.Transactions",
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
    ];
    assert_eq!(reflected!(v1, channel), served);
    assert_eq!(reflected!(v1alpha, channel), served);
}

static PROTOCOL: LazyLock<prost_types::FileDescriptorProto> =
    LazyLock::new(|| FileDescriptorSet::decode(wire::DESCRIPTORS).expect("our descriptors").file.remove(0));

/// All texts that the request of a method holds, one long and the others short. The long one is at `long`, counted
/// from 0; `None` if there are not that many.
fn filled(message: &str, long: &mut usize, text: &str) -> Vec<u8> {
    let named = |among: &[DescriptorProto], name: &str| among.iter().find(|one| one.name() == name).cloned();
    let mut path = message.trim_start_matches(".balsa.v1.").split('.');
    let outer = path.next().and_then(|name| named(&PROTOCOL.message_type, name));
    let described = path.fold(outer, |outer, name| named(&outer?.nested_type, name));
    let mut bytes = Vec::new();
    for field in &described.expect("a message of ours").field {
        let tag = field.number() as u32;
        match field.r#type() {
            // It would take the place of the choice that has the long text.
            _ if field.oneof_index.is_some() && !field.proto3_optional() && *long > usize::MAX / 2 => {}
            Type::String => {
                let text = if *long == 0 { text } else { TOPIC };
                *long = long.wrapping_sub(1);
                encoding::string::encode(tag, &text.to_owned(), &mut bytes);
            }
            Type::Bytes => encoding::bytes::encode(tag, &batch_of(&["sound"], None), &mut bytes),
            // Part of a record, whose bytes are bounded together.
            Type::Message if field.type_name().ends_with(".RecordHeader") => {}
            Type::Message => encoding::bytes::encode(tag, &filled(field.type_name(), long, text), &mut bytes),
            _ => {}
        }
    }
    bytes
}

/// An error that quotes a long text must fit into a header. Otherwise the server panics, or the client can't take
/// the answer and waits on.
#[tokio::test]
async fn every_text_of_every_request_is_held_against_its_bound_and_refused_within_what_headers_hold() {
    let (cluster, leader, _) = with_topic("service-names").await;
    let services = &PROTOCOL.service;
    let methods = services.iter().flat_map(|service| service.method.iter().map(move |method| (service, method)));
    let mut checked = 0;
    for (service, method) in methods {
        let called = format!("{}/{}", service.name(), method.name());
        for place in 0.. {
            let mut left = place;
            let _ = filled(method.input_type(), &mut left, "");
            if left < usize::MAX / 2 {
                break; // it has no text there
            }
            for length in [514, 3_600, 65_536, 1 << 20] {
                let message = filled(method.input_type(), &mut place.clone(), &"é".repeat(length / 2));
                let answer = raw::call(cluster.nodes[leader].client, &called, &message, None).await;
                let (text, told) = match answer.messages.first() {
                    Some(message) => {
                        let answer = wire::AppendStreamResponse::decode(&message[..]).expect("a stream's answer");
                        let Some(wire::append_stream_response::Outcome::Failure(failure)) = answer.outcome else {
                            panic!("{called} took a text of {length} bytes: {answer:?}");
                        };
                        (failure.message, failure.detail.expect("a detail"))
                    }
                    None => (answer.status.message().to_owned(), detail(&answer.status)),
                };
                assert_eq!(told.outcome(), wire::Outcome::DidNotHappen, "{called}, {length} bytes: {text}");
                assert!(
                    matches!(told.reason(), wire::Reason::InvalidArgument | wire::Reason::TooLarge),
                    "{called}: {text}"
                );
                assert!((1..=1_024).contains(&text.len()), "{called} answers with {} bytes", text.len());
                checked += 1;
            }
        }
    }
    assert!(checked >= 4 * 25, "{checked} texts were checked");
    assert!(cluster.nodes.iter().all(|node| !node.logged().contains("panicked")));
}
