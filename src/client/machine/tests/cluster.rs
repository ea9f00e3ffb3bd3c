//! A copy in its real surroundings, against a scripted server: which topics it takes, and what it asks of them.

use super::stage::Plain;
use crate::machine::cluster::Cluster;
use crate::machine::surroundings::{Surroundings, Topic};
use crate::machine::{ErrorKind, Machine, MachineOptions};
use crate::stand_in::StandIn;
use crate::{Client, ClientOptions, Reason};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::clock::Clock;
use balsa_common::ids::Offset;
use futures::TryStreamExt;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const BOTH: &str = "topics=[{name=a} {name=m id=first partitions=[{}] batch_bytes_max=4000} \
    {name=m.snapshots partitions=[{}] batch_bytes_max=1000}]";

/// The machine `m`, whose sum is 11, but for these rules.
async fn scripted(rules: &str, timeout: Duration) -> (StandIn, Client) {
    let server = StandIn::start(&format!(
        r#"ListTopics: {BOTH}
        DescribeTopic: partitions=[{{}}]
        DescribeTopic name=m: name=m id=first partitions=[{{}}]
        Tail: -
        Tail topic=m: tail=2
        Read: batches=[{{batch="0@1: 5 6"}}] ; hang
        {rules}"#
    ))
    .await;
    let options = ClientOptions { timeout, attempt_timeout: timeout, connect_timeout: timeout, ..Default::default() };
    let client = Client::connect(vec![server.address.clone()], options).unwrap();
    (server, client)
}

async fn open(client: &Client, options: MachineOptions) -> Result<Machine<Plain>, (ErrorKind, String)> {
    let opened = tokio::time::timeout(PATIENCE, Machine::open(client, "m", options)).await.expect("it comes to an end");
    opened.map_err(|error| (error.kind(), error.to_string()))
}

#[tokio::test]
async fn missing_topics_are_created_whoever_else_does_and_the_copy_has_caught_up_when_it_is_open() {
    for (lists_without, creations, created, sum) in [
        (0, "refuse LIMIT_REACHED", &[][..], Ok(11)),
        (2, "name=m id=first partitions=[{}] | name=m.snapshots", &["m", "m.snapshots"], Ok(11)),
        (1, "refuse TOPIC_EXISTS", &["m"], Ok(11)),
        (2, "break", &["m", "m"], Ok(11)),
        (1, "refuse LIMIT_REACHED", &["m"], Err((ErrorKind::Cluster, "refused".to_owned()))),
    ] {
        let rules = format!("ListTopics: {}{BOTH}\nCreateTopic: {creations}", "- | ".repeat(lists_without));
        let (server, client) = scripted(&rules, PATIENCE).await;
        let seen = match open(&client, MachineOptions::default()).await {
            Ok(copy) => Ok(copy.query_stale(|sum| sum.0).await.unwrap().value),
            Err(error) => Err(error),
        };
        let created = Vec::from_iter(created.iter().map(|name| format!("CreateTopic name={name}")));
        assert_eq!((seen, server.asked("CreateTopic")), (sum, created), "{creations}");
    }
}

#[tokio::test]
async fn a_creation_that_stays_in_doubt_ends_with_the_timeout() {
    let (server, client) = scripted("ListTopics: -\nCreateTopic: hang | break", Duration::from_millis(100)).await;
    assert_eq!(open(&client, MachineOptions::default()).await.err().unwrap().0, ErrorKind::Cluster);
    assert!(server.asked("CreateTopic").len() <= 1, "the first one has taken all the time");
}

#[tokio::test]
async fn a_topic_with_several_partitions_a_retention_or_compaction_is_unfit() {
    let several = "topic m has 2 partitions; a state machine needs exactly one";
    let compacted = "topic m is compacted, but a state machine needs every record; turn compaction off";
    let kept = |name| {
        format!(
            "topic {name} has a retention limit, which could delete commands that are in no snapshot yet; \
             remove the limit"
        )
    };
    for (rules, why) in [
        ("ListTopics: topics=[{name=m partitions=[{} {}]}]", several.into()),
        ("ListTopics: -\nCreateTopic: refuse TOPIC_EXISTS\nDescribeTopic: partitions=[{} {}]", several.into()),
        ("ListTopics: topics=[{name=m partitions=[{}] retention={age_ms=5}}]", kept("m")),
        (
            "ListTopics: topics=[{name=m partitions=[{}]} {name=m.snapshots partitions=[{}] retention={bytes=5}}]",
            kept("m.snapshots"),
        ),
        ("ListTopics: topics=[{name=m partitions=[{}] compaction={enabled=true}}]", compacted.into()),
    ] {
        let (_, client) = scripted(rules, PATIENCE).await;
        assert_eq!(open(&client, MachineOptions::default()).await.err(), Some((ErrorKind::Unfit, why)));
    }
}

#[tokio::test]
async fn batches_fit_both_topics_and_a_command_fits_the_log() {
    for (snapshots, batch_bytes) in [("1000", 500), ("8000", 2_000)] {
        let (_, client) = scripted(&format!("ListTopics: {}", BOTH.replace("1000", snapshots)), PATIENCE).await;
        let copy = client.machine::<Plain>("m").await.unwrap();
        let setting = copy.shared.world.setting();
        assert_eq!((&*setting.topic_id, setting.batch_bytes, setting.command_bytes_max), ("first", batch_bytes, 3_744));
    }
}

#[tokio::test]
async fn a_copy_has_the_name_and_the_files_of_its_folder() {
    let (_, client) = scripted("", PATIENCE).await;
    let path = std::env::temp_dir().join(format!("balsa-opened-copy-{}", std::process::id()));
    std::fs::create_dir_all(&path).unwrap();
    std::fs::write(path.join("name"), "ann").unwrap();
    let copy = open(&client, MachineOptions::default().folder(&path)).await.unwrap();
    copy.shared.world.store(b"state".into()).await.unwrap();
    assert_eq!((&*copy.status().await.copy, std::fs::read(path.join("snapshot")).unwrap()), ("ann", b"state".into()));

    let (kind, why) = open(&client, MachineOptions::default().folder(path.join("name"))).await.err().unwrap();
    assert!(kind == ErrorKind::Unfit && why.starts_with(&format!("directory {}/name: ", path.display())), "{why}");
    std::fs::remove_dir_all(&path).unwrap();
}

#[tokio::test]
async fn each_topic_is_asked_by_its_name_and_its_end_of_a_majority() {
    let (server, client) = scripted("Append: offset=7 hash=$HASH\nTail: start=3 tail=9\nTrim: -", PATIENCE).await;
    let cluster = Cluster::new(&client, &client.describe_topic("m").await.unwrap());
    for (topic, name) in [(Topic::Log, "m"), (Topic::Snapshots, "m.snapshots")] {
        let mut batch = BatchBuilder::new();
        batch.push(RecordRef { value: Some(b"5"), ..RecordRef::default() }).unwrap();
        assert_eq!(cluster.append(topic, batch.build()).await.unwrap(), Offset(7));
        assert_eq!(cluster.span(topic).await.unwrap(), Offset(3)..Offset(9));
        cluster.trim(topic, Offset(4)).await.unwrap();
        assert_eq!(cluster.follow(topic, Offset(1)).try_next().await.unwrap().unwrap().first, Offset(1));
        let expected = [
            "Append # batch=\"5\"",
            "Tail #",
            "Trim # offset=4",
            "Read # offset=1 follow=true bookmark={offset=1} accepts_gaps=true accepts_large_batches=true",
        ];
        let of_topic = format!("topic={name}");
        let asked = server.asked(&of_topic).into_iter().map(|it| it.replace(" accepts_sparse_batches=true", ""));
        assert_eq!(Vec::from_iter(asked.take(4)), expected.map(|request| request.replace('#', &of_topic)));
    }
}

#[tokio::test]
async fn a_log_that_was_created_again_is_neither_read_nor_trimmed_and_stops_the_copy() {
    let (server, client) = scripted("Trim: -", PATIENCE).await;
    let cluster = Cluster::new(&client, &client.describe_topic("m").await.unwrap());
    let another = "topics=[{name=a id=first} {name=m id=second}]";
    server.on(&format!("ListTopics: {another}"));
    for topic in [Topic::Log, Topic::Snapshots] {
        assert_eq!(cluster.trim(topic, Offset(1)).await.unwrap_err().reason(), Some(Reason::UnknownTopic));
    }
    assert!(server.asked("Trim").is_empty());

    server.on(&format!("ListTopics: {BOTH} | {BOTH} | {another}"));
    let why = "topic m was deleted; if there is one of that name, it is another";
    assert_eq!(open(&client, MachineOptions::default()).await.err(), Some((ErrorKind::Cluster, why.into())));
}

#[tokio::test]
async fn work_is_done_on_another_thread_and_the_clocks_are_the_real_ones() {
    let (_, client) = scripted("", PATIENCE).await;
    let cluster = Cluster::new(&client, &client.describe_topic("m").await.unwrap());
    let (sender, thread) = tokio::sync::oneshot::channel();
    cluster.aside(Box::new(move || sender.send(std::thread::current().id()).unwrap()));
    assert_ne!(thread.await.unwrap(), std::thread::current().id());
    let (began, day_began, time) = (cluster.now(), Clock::default().now(), Duration::from_millis(5));
    cluster.sleep(time).await;
    assert!(cluster.now() >= began + time && cluster.time_of_day() >= day_began);
}

#[tokio::test]
async fn a_copy_whose_task_is_dropped_has_stopped() {
    let (_, client) = scripted("", PATIENCE).await;
    let cluster = Cluster::new(&client, &client.describe_topic("m").await.unwrap());
    let (copy, life) = Machine::<Plain>::start(Box::new(cluster), MachineOptions::default());
    drop(life);
    let cause = futures::FutureExt::now_or_never(copy.stopped()).expect("it is known at once");
    assert_eq!((cause.kind(), &*cause.to_string()), (ErrorKind::Closed, "this copy of the state machine has stopped"));
}

#[tokio::test]
async fn a_copy_without_a_later_snapshot_stops_at_a_gap_wherever_it_is() {
    for (batches, removed) in
        [(r#"{batch="1@1: 6 7"}"#, 0), (r#"{batch="0@1: 5"} {batch="2@1: 7"}"#, 1), (r#"{batch="0@1: 5 6"}"#, 2)]
    {
        let rules =
            format!("Tail topic=m: tail=3\nRead topic=m: batches=[{batches}] next_offset=3 cleaned_up_to=3 ; hang");
        let (_, client) = scripted(&rules, PATIENCE).await;
        let (kind, message) = open(&client, MachineOptions::default()).await.err().unwrap();
        assert_eq!(kind, ErrorKind::Snapshot);
        assert!(message.starts_with(&format!("compaction removed the command at offset {removed} ")), "{message}");
    }
}

#[tokio::test]
async fn the_log_counts_as_trimmed_to_the_end_of_a_gap() {
    let (_, client) =
        scripted("Tail: tail=9\nRead: batches=[{batch=\"4@1: 5\"}] next_offset=5 cleaned_up_to=5 ; hang", PATIENCE)
            .await;
    let cluster = Cluster::new(&client, &client.describe_topic("m").await.unwrap());
    let refused = cluster.follow(Topic::Log, Offset(1)).try_next().await.unwrap_err();
    assert_eq!(refused.reason(), Some(Reason::OffsetTrimmed));
    assert_eq!(cluster.span(Topic::Log).await.unwrap(), Offset(4)..Offset(9));
    assert_eq!(cluster.span(Topic::Snapshots).await.unwrap(), Offset(0)..Offset(9));
    assert_eq!(cluster.follow(Topic::Log, Offset(4)).try_next().await.unwrap().unwrap().first, Offset(4));
}
