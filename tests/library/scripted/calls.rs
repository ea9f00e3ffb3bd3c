//! Single calls: where they go, when they give up, and what they make of an answer.

use super::{client_of, in_time, patient, scripted};
use crate::stand_in::StandIn;
use crate::support::secure::Certificates;
use crate::support::TIMEOUT;
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{
    AppendConditions, CatalogChange, ClientError, ClientOptions, KeyRange, Leader, LockOptions, NewTopic, Outcome,
    Outgoing, Producer, ProducerOptions, Reason, Receipt, Subscription, SubscriptionOptions, Tls, TopicChange,
    TopicDefaults, VerifyStep,
};
use balsa::ids::{Digest, GroupId, NodeId, Offset, ProducerId, Revision, Term, TimestampMs};
use bytes::Bytes;
use std::time::Duration;

fn batch_in_a_session() -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(7), 0, 0);
    builder.push(RecordRef { value: Some(b"a"), ..RecordRef::default() }).expect("a record");
    builder.build()
}

#[tokio::test]
async fn a_receipt_and_a_refusal_reach_the_caller_whole() {
    let (_, client) = scripted(
        "Append: offset=40 count=1 term=6 hash=$HASH timestamp_ms=99 repeated_append=true | hash=short
         Append expected_offset=3: refuse WRONG_EXPECTED_OFFSET wanted=3 limit=41",
    )
    .await;
    let append = async |expected: Option<u64>| {
        let conditions = AppendConditions { expected_offset: expected.map(Offset), fence: None };
        client.append("t", 2, batch_in_a_session(), &conditions).await
    };
    let (offset, term, hash, timestamp) = (Offset(40), Term(6), Digest([b'a'; 32]), TimestampMs(99));
    let expected = Receipt { partition: 2, offset, count: 1, term, hash, timestamp, repeated: true };
    assert_eq!(append(None).await.unwrap(), expected);
    assert!(matches!(append(None).await, Err(ClientError::BadAnswer { outcome: Outcome::MayHaveHappened, .. })));
    let refused = append(Some(3)).await.unwrap_err();
    assert!(matches!(refused, ClientError::Refused { reason: Reason::WrongExpectedOffset, wanted: 3, limit: 41, .. }));
}

#[tokio::test]
async fn an_append_with_an_expected_offset_is_not_repeated_even_in_a_session() {
    let (server, client) = scripted("Append: break | hash=$HASH").await;
    let conditions = AppendConditions { expected_offset: Some(Offset(0)), fence: None };
    let error = client.append("t", 0, batch_in_a_session(), &conditions).await.unwrap_err();
    assert_eq!((error.outcome(), server.asked("Append").len()), (Outcome::MayHaveHappened, 1));
}

#[tokio::test]
async fn a_session_is_refused_whose_epoch_no_batch_can_name() {
    let (_, client) =
        scripted("OpenSession: epoch=32767 next_sequence=4 records=9 expires_after_ms=50 | epoch=32768").await;
    let it = client.open_session("t", 0, "s").await.unwrap();
    assert_eq!((it.epoch, it.next_sequence, it.records, it.window_batches, it.expires_after_ms), (32_767, 4, 9, 1, 50));
    assert!(matches!(client.open_session("t", 0, "s").await, Err(ClientError::BadAnswer { .. })));
}

#[tokio::test]
async fn a_wanted_number_is_not_taken_for_a_missing_right() {
    let (_, client) = scripted("Tail: refuse OFFSET_TRIMMED wanted=24 | refuse OFFSET_TRIMMED wanted=25").await;
    for _ in 0..2 {
        let error = client.tail("t", 0, false).await.unwrap_err();
        assert!(!error.is_denied() && !error.is_unauthenticated());
    }
}

#[tokio::test]
async fn a_call_gives_up_early_only_if_no_server_sees_a_majority() {
    let (first, second) = (StandIn::start("Tail: refuse NO_QUORUM").await, StandIn::start("Tail: tail=5").await);
    let hasty = || ClientOptions { timeout: 2 * TIMEOUT, unreachable_timeout: Duration::ZERO, ..patient() };
    let tail = async || in_time(client_of(&[&first, &second], hasty()).tail("t", 0, false)).await;
    assert_eq!(tail().await.unwrap().tail, Offset(5), "each server is asked");
    second.on("Tail: refuse NO_LEADER | refuse NO_LEADER | tail=6");
    assert_eq!(tail().await.unwrap().tail, Offset(6), "an election may end");
    second.on("Tail: refuse NO_LEADER | refuse NO_QUORUM");
    assert_eq!(tail().await.unwrap_err().reason(), Some(Reason::NoQuorum));
}

#[tokio::test]
async fn a_call_that_gives_up_remembers_a_try_that_may_have_happened() {
    let server = StandIn::start("Trim: break | refuse NO_QUORUM").await;
    let client = client_of(&[&server], ClientOptions { unreachable_timeout: Duration::ZERO, ..patient() });
    assert_eq!(client.trim("t", 0, Offset(1)).await.unwrap_err().outcome(), Outcome::MayHaveHappened);
    assert_eq!(client.trim("t", 0, Offset(1)).await.unwrap_err().outcome(), Outcome::DidNotHappen);
}

#[tokio::test]
async fn a_silent_server_is_left_for_one_that_a_status_told_of() {
    let other = StandIn::start("Tail: tail=5").await;
    let silent = StandIn::start(&format!("Tail: hang\nStatus: nodes=[{{address={}}}]", other.address)).await;
    let client = client_of(&[&silent], ClientOptions { attempt_timeout: Duration::from_millis(50), ..patient() });
    other.on("Status: -");
    client.status(false).await.unwrap();
    assert_eq!(client.tail("t", 0, false).await.unwrap().tail, Offset(5));
}

#[tokio::test]
async fn calls_go_to_the_leader_that_was_named_last_until_its_topic_is_gone() {
    let leader = StandIn::start("Tail: tail=2").await;
    let named = format!("Tail: tail=1 leader={{node=2 term=9 address={}}}", leader.address);
    let (_, client) = scripted(&format!("{named}\nDeleteTopic: -\nDescribeTopic: refuse UNKNOWN_TOPIC")).await;
    let tail = async |partition| client.tail("t", partition, false).await.unwrap().tail.0;
    assert_eq!([tail(0).await, tail(0).await, tail(1).await], [1, 2, 1]);
    client.delete_topic("t").await.unwrap();
    assert_eq!([tail(0).await, tail(0).await], [1, 2]);
    client.describe_topic("t").await.unwrap_err();
    assert_eq!(tail(0).await, 1);
}

#[tokio::test]
async fn a_watch_of_the_catalog_resumes_only_behind_a_whole_state() {
    let (server, client) = scripted(
        "WatchCatalog: revision=5 topic_set={name=t} ; break | revision=6 synced=true ; revision=7 topic_deleted=t
         WatchCatalog after_revision=7: revision=8 node_set={id=4 address=d} ; break
         WatchCatalog after_revision=8: refuse REVISION_COMPACTED",
    )
    .await;
    let (mut watch, mut seen) = (client.watch_catalog(Revision::ZERO), Vec::new());
    while let Ok((revision, change)) = in_time(watch.next()).await {
        let what = match change {
            CatalogChange::TopicSet(topic) => format!("set {}", topic.name),
            CatalogChange::TopicDeleted(name) => format!("deleted {name}"),
            CatalogChange::NodeSet { node, address } => format!("node {node} at {address}"),
            other => format!("{other:?}"),
        };
        seen.push(format!("{} {what}, resumes at {}", revision.0, watch.revision().0));
    }
    let expected =
        ["5 set t, resumes at 0", "6 Synced, resumes at 6", "7 deleted t, resumes at 7", "8 node 4 at d, resumes at 8"];
    assert_eq!(seen, expected);
    assert_eq!(server.asked("").len(), 4);

    let mut resumed = client.watch_catalog(Revision(7));
    resumed.next().await.unwrap();
    assert_eq!(resumed.revision(), Revision(8));
}

#[tokio::test]
async fn after_a_lost_answer_only_what_does_no_harm_twice_is_asked_again() {
    let (server, client) = scripted("").await;
    let (keys, mut change) = (client.keys(), TopicDefaults::default());
    change.create_topics = Some(false);
    // Whether it is asked again, and what its refusal then says.
    let (harmful, harmless, read) =
        ((1, Outcome::MayHaveHappened), (2, Outcome::MayHaveHappened), (2, Outcome::DidNotHappen));
    macro_rules! check {
        ($name:literal, $call:expr, $expected:expr) => {
            server.forget_requests();
            server.on(concat!($name, ": break | refuse INVALID_ARGUMENT"));
            let outcome = $call.await.err().expect($name).outcome();
            assert_eq!((server.asked($name).len(), outcome), $expected, $name);
        };
    }
    check!("CreateTopic", client.create_topic("t", &NewTopic::default()), harmful);
    check!("DeleteTopic", client.delete_topic("t"), harmful);
    check!("DeleteGroup", client.delete_consumer_group("g"), harmful);
    check!("Defaults", client.topic_defaults(change), harmful);
    check!("Txn", keys.put("k", "v", 0), harmful);
    check!("DeleteRange", keys.delete(&KeyRange::one("k")), harmful);
    check!("Append", client.append("t", 0, batch_in_a_session(), &AppendConditions::default()), harmless);
    check!("AlterTopic", client.alter_topic("t", &TopicChange::default()), harmless);
    check!("Defaults", client.topic_defaults(TopicDefaults::default()), harmless);
    check!("RaiseFence", client.raise_fence("t", 0, "f", 1), harmless);
    check!("OpenSession", client.open_session("t", 0, "s"), harmless);
    check!("TransferLeader", client.transfer_leader("t", 0, 2), harmless);
    check!("SetPositions", client.set_positions("g", &[]), harmless);
    check!("MovePartition", client.move_partition("t", 0, &[], false), harmless);
    check!("SetReplication", client.set_replication("t", 3, false), harmless);
    check!("LeaseGrant", keys.lease(TIMEOUT), harmless);
    check!("Tail", client.tail("t", 0, false), read);
    check!("OffsetForTime", client.offset_for_time("t", 0, TimestampMs(1)), read);
    check!("ListTopics", client.list_topics(), read);
    check!("DescribeTopic", client.describe_topic("t"), read);
    check!("Status", client.status(false), read);
    check!("ListNodes", client.layout(), read);
    check!("ListGroups", client.consumer_groups(), read);
    check!("DescribeGroup", client.consumer_group("g"), read);
    check!("Range", keys.get("k"), read);
}

#[tokio::test]
async fn a_verification_counts_on_across_partitions_and_passes_over_a_node_only_if_it_did_not_answer() {
    let (broken, refusing) = (StandIn::start("Verify: break").await, StandIn::start("Verify: refuse NO_LEADER").await);
    let kept = "first_index=2 end_index=5 hash=$HASH results=$HASH";
    let (server, client) = scripted(&format!(
        "Status: nodes=[{{id=1 address=$HERE}} {{id=2 address={}}} {{id=3 address={}}}]
         ListTopics: topics=[{{name=t partitions=[{{replicas=[1 2 3 4]}}]}}]
         Verify: {kept}
         Verify through_index=4: {kept} through_index=4 tail=9 bytes=100",
        broken.address, refusing.address
    ))
    .await;
    let (mut verification, mut steps) = (client.verify(None).await.unwrap(), Vec::new());
    while let Some(step) = verification.next().await {
        steps.push(match step {
            VerifyStep::Progress(it) => {
                format!("{:?} at {}, {} of {}, {} bytes", it.topic, it.offset, it.done, it.partitions, it.bytes)
            }
            VerifyStep::Partition(it) => {
                let skipped = it.replicas.iter().filter(|replica| replica.skipped.is_some());
                format!("{:?} without {:?}", it.topic, skipped.map(|replica| replica.node.0).collect::<Vec<_>>())
            }
            other => panic!("{other:?}"),
        });
    }
    let catalog = [r#""" at 9, 0 of 2, 100 bytes"#, r#""" without [2, 3]"#];
    assert_eq!(steps, [catalog, [r#""t" at 9, 1 of 2, 200 bytes"#, r#""t" without [2, 3, 4]"#]].concat());
    assert_eq!([&server, &broken, &refusing].map(|node| node.asked("Verify").len()), [4, 1, 2]);
}

#[tokio::test]
async fn each_call_about_a_partition_goes_to_its_leader_whichever_answer_has_named_it() {
    let leader = StandIn::start("Tail: -").await;
    let named = format!("leader={{node=2 term=9 address={}}}", leader.address);
    let topic = format!("name=t partitions=[{{}} {{partition=1 {named}}}]");
    let (_, client) = scripted(&format!("CreateTopic: {topic}")).await;
    client.create_topic("t", &NewTopic::default()).await.unwrap();
    leader.on("OpenSession: producer_id=7 epoch=2");
    // The leader refuses the others: it has no rule for them.
    let session = client.open_session("t", 1, "s").await.unwrap();
    client.append("t", 1, batch_in_a_session(), &AppendConditions::default()).await.unwrap_err();
    client.offset_for_time("t", 1, TimestampMs(5)).await.unwrap_err();
    client.trim("t", 1, Offset(6)).await.unwrap_err();
    client.raise_fence("t", 1, "f", 7).await.unwrap_err();
    client.close_session("t", 1, &session).await.unwrap_err();
    client.transfer_leader("t", 1, 3).await.unwrap_err();
    assert_eq!(leader.asked("partition=1").len(), 7);

    for (call, answer) in [
        ("Append", format!("hash=$HASH {named}")),
        ("Tail", format!("refuse NO_LEADER {named}")),
        ("ListTopics", format!("topics=[{{{topic}}}]")),
        ("WatchCatalog", format!("topic_set={{{topic}}}")),
        ("WatchCatalog", format!("leader_changed={{topic=t partition=1 {named}}}")),
    ] {
        let (server, client) = scripted(&format!("{call}: {answer}")).await;
        match call {
            "Append" => drop(client.append("t", 1, batch_in_a_session(), &AppendConditions::default()).await),
            "Tail" => drop(client.tail("t", 1, false).await),
            "ListTopics" => drop(client.list_topics().await),
            _ => drop(client.watch_catalog(Revision::ZERO).next().await),
        }
        server.on("Tail: refuse INVALID_ARGUMENT");
        assert!(client.tail("t", 1, false).await.is_ok(), "{call}: {answer}");
    }
}

#[tokio::test]
async fn a_watch_of_the_catalog_tells_of_nodes_and_forgets_the_leaders_of_a_deleted_topic() {
    let other = StandIn::start("Tail: tail=2\nListTopics: -").await;
    let (_, client) = scripted(&format!(
        "WatchCatalog: - ; leader_changed={{topic=t partition=1 group=8 leader={{node=2 term=9 address={}}}}} ; topic_deleted=t
         Tail: tail=1",
        other.address
    ))
    .await;
    let mut watch = client.watch_catalog(Revision::ZERO);
    let (_, CatalogChange::LeaderChanged { topic, partition, group, leader }) = watch.next().await.unwrap() else {
        panic!("an event of a later version is passed over")
    };
    let named = Leader { node: NodeId(2), term: Term(9), address: other.address.clone() };
    assert_eq!((&*topic, partition, group, leader), ("t", 1, GroupId(8), Some(named)));
    watch.next().await.unwrap();
    assert_eq!(client.tail("t", 1, false).await.unwrap().tail, Offset(1));

    let (_, client) =
        scripted(&format!("WatchCatalog: node_set={{address={}}}\nListTopics: refuse OVERLOADED", other.address)).await;
    client.watch_catalog(Revision::ZERO).next().await.unwrap();
    in_time(client.list_topics()).await.unwrap();
}

#[tokio::test]
async fn fields_that_no_command_prints_reach_the_caller() {
    let (server, client) = scripted(
        "Tail: hash=$HASH
         CreateTopic: partitions=[{group=8 leader={term=3}}]
         Status: revision=12 nodes=[{usage={cpu_us=1 resident_bytes=2 written_bytes=3}} {}]",
    )
    .await;
    assert_eq!(client.tail("t", 0, false).await.unwrap().hash, Digest([b'a'; 32]));
    let partition = client.create_topic("t", &NewTopic::default()).await.unwrap().partitions.remove(0);
    assert_eq!(server.asked("CreateTopic"), ["CreateTopic name=t"], "the cluster chooses");
    assert_eq!((partition.group, partition.leader), (GroupId(8), None), "a term alone names nobody");
    let status = client.status(false).await.unwrap();
    let used = status.nodes.iter().map(|node| node.usage.map(|it| [it.cpu_us, it.resident_bytes, it.written_bytes]));
    assert_eq!((status.revision, used.collect()), (Revision(12), vec![Some([1, 2, 3]), None]));
}

#[tokio::test]
async fn answers_about_a_large_cluster_may_exceed_what_grpc_takes_by_default() {
    let (server, client) = scripted("").await;
    let large = "x".repeat(4 << 20);
    macro_rules! check {
        ($rule:literal, $call:expr) => {
            server.on(&format!($rule, large));
            assert!(in_time($call).await.is_ok(), $rule, "");
        };
    }
    check!("Status: cluster_id={}", client.status(false));
    check!("ListTopics: topics=[{{name={}}}]", client.list_topics());
    check!("ListGroups: groups=[{{name={}}}]", client.consumer_groups());
    check!("Range: kvs=[{{value={}}}]", client.keys().get("k"));
    check!("Watch: events=[{{kv={{value={}}}}}]", client.keys().watch(KeyRange::one("k"), None).next());
}

#[test]
fn what_tls_shows_of_itself_holds_no_secret() {
    let tls = Tls::trusting(&Certificates::new("library-secret").read("ca.pem")).unwrap();
    assert!(!format!("{:?}", tls.clone().with_token("hunter2").unwrap()).contains("hunter2"));
    assert!(tls.clone().with_token(" hunter2\n").is_ok() && tls.with_token("hun\nter2").is_err());
    assert!(Tls::trusting(b"no certificate").is_err());
}

#[tokio::test]
async fn whoever_is_refused_for_the_moment_pauses_before_asking_again() {
    let calls = ["ListTopics", "WatchCatalog", "Watch", "Campaign", "Read", "AppendStream"];
    let (server, client) =
        scripted("DescribeTopic: partitions=[{}]\nTail: -\nLeaseGrant: ID=5 TTL=600\nOpenSession: producer_id=7").await;
    calls.iter().for_each(|call| server.on(&format!("{call}: refuse OVERLOADED")));
    let began = std::time::Instant::now();
    let _reading = Subscription::open(&client, "t", SubscriptionOptions::default()).await.unwrap();
    let (producer, _) = Producer::open(&client, "t", ProducerOptions::default()).await.unwrap();
    producer.send(Outgoing::default()).await.unwrap();
    let (keys, options) = (client.keys(), LockOptions::default());
    let (mut catalog, mut watch) = (client.watch_catalog(Revision::ZERO), keys.watch(KeyRange::one("k"), None));
    let asking = async { tokio::join!(client.list_topics(), catalog.next(), watch.next(), keys.lock("l", &options)) };
    assert!(tokio::time::timeout(Duration::from_millis(500), asking).await.is_err());
    // Each pause from the fourth on has 30 ms at least.
    let counts = calls.map(|call| server.asked(call).len() as u128);
    assert!(counts.iter().all(|count| *count <= 6 + began.elapsed().as_millis() / 30), "{counts:?}");
}

#[tokio::test]
async fn each_silence_triples_the_time_for_a_read_and_what_must_not_be_repeated_waits_to_the_end() {
    let server = StandIn::start("Tail: hang | hang | hang | tail=5\nDeleteTopic: hang").await;
    let hasty = ClientOptions { attempt_timeout: Duration::from_millis(10), ..patient() };
    let began = std::time::Instant::now();
    client_of(&[&server], hasty.clone()).tail("t", 0, false).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(10 + 30 + 90));

    let (began, timeout) = (std::time::Instant::now(), Duration::from_millis(100));
    in_time(client_of(&[&server], ClientOptions { timeout, ..hasty }).delete_topic("t")).await.unwrap_err();
    assert!(began.elapsed() >= timeout && server.asked("DeleteTopic").len() <= 1);
}

#[tokio::test]
async fn a_call_tries_for_its_time_where_nobody_listens_or_nobody_has_a_majority() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let alone = StandIn::start("Trim: refuse NO_QUORUM").await;
    let unreachable_timeout = Duration::from_millis(50);
    for (address, reason) in [(closed.local_addr().unwrap().to_string(), None), (alone.address, Some(Reason::NoQuorum))]
    {
        let options = ClientOptions { timeout: 2 * TIMEOUT, unreachable_timeout, ..patient() };
        let (client, began) =
            (balsa::client::Client::connect(vec![address], options).unwrap(), std::time::Instant::now());
        let error = in_time(client.trim("t", 0, Offset(1))).await.unwrap_err();
        assert_eq!((error.reason(), error.outcome()), (reason, Outcome::DidNotHappen));
        assert!(began.elapsed() >= unreachable_timeout);
    }
}

#[tokio::test]
async fn a_leader_that_fails_is_left_for_another_server_though_nobody_names_one() {
    for failure in ["break", "refuse SHUTTING_DOWN"] {
        let leader = StandIn::start(&format!("Tail: {failure}")).await;
        let (_, client) = scripted(&format!("Tail: tail=1 leader={{address={}}} | tail=2", leader.address)).await;
        for tail in [1, 2] {
            assert_eq!(in_time(client.tail("t", 0, false)).await.unwrap().tail, Offset(tail));
        }
    }
}
