//! `balsa::client` against real nodes.

use super::example;
use super::support::{wait_until, Cluster};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::*;
use balsa::ids::{NodeId, Offset, Revision, TimestampMs};
use bytes::Bytes;

fn value(value: &'static str) -> RecordRef<'static> {
    RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() }
}

fn batch(of: &'static str) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push(value(of)).expect("a record that fits");
    builder.build()
}

/// Topics, single appends, sessions, fences, and what the cluster tells of itself.
async fn calls(client: Client) -> Result<(), ClientError> {
    let new =
        NewTopic { partitions: Some(2), replication: Some(3), batch_bytes_max: Some(100_000), ..NewTopic::default() };
    let created: Topic = client.create_topic("calls", &new).await?;
    let again: ClientError = client.create_topic("calls", &new).await.expect_err("it is there");
    assert_eq!((again.reason(), again.outcome()), (Some(Reason::TopicExists), Outcome::DidNotHappen));
    let altered: Topic =
        client.alter_topic("calls", &TopicChange { partitions: Some(3), ..TopicChange::default() }).await?;
    assert_eq!((&altered.id, altered.partitions.len(), altered.batch_bytes_max), (&created.id, 3, 100_000));
    let listed: Vec<Topic> = client.list_topics().await?;
    assert_eq!(listed.iter().map(|topic| &topic.name[..]).collect::<Vec<&str>>(), ["calls"]);

    let conditions = AppendConditions { expected_offset: Some(Offset(0)), fence: Some(("lock".to_string(), 5)) };
    let receipt: Receipt = client.append("calls", 0, batch("one"), &conditions).await?;
    assert_eq!((receipt.offset, receipt.count, receipt.repeated), (Offset(0), 1, false));
    let () = client.raise_fence("calls", 0, "lock", 6).await?;
    let fenced =
        client.append("calls", 0, batch("two"), &AppendConditions { expected_offset: None, ..conditions }).await;
    assert_eq!(fenced.expect_err("the token is old").reason(), Some(Reason::Fenced));
    let tail: Tail = client.tail("calls", 0, false).await?;
    assert_eq!((tail.start, tail.tail), (Offset(0), Offset(1)));
    let young: Offset = client.offset_for_time("calls", 0, TimestampMs(receipt.timestamp.0 + 1_000_000)).await?;
    assert_eq!(young, Offset(1));
    let session: Session = client.open_session("calls", 1, "name").await?;
    assert_eq!((session.next_sequence, session.records), (0, 0));
    let () = client.close_session("calls", 1, &session).await?;

    wait_until("all partitions to be told of", || async {
        let status: ClusterStatus = client.status(false).await.ok()?;
        (status.partitions.len() == 3).then_some(())
    })
    .await;
    let nodes: Vec<NodeStatus> = client.nodes().await?;
    assert_eq!(nodes.iter().map(|node| node.id).collect::<Vec<NodeId>>(), [NodeId(1), NodeId(2), NodeId(3)]);
    wait_until("the leadership to move", || async {
        let described: Topic = client.describe_topic("calls").await.ok()?;
        let leader = described.partitions[0].leader.clone()?.node;
        let _: Result<(), ClientError> = client.transfer_leader("calls", 0, 1).await;
        (leader == NodeId(1)).then_some(())
    })
    .await;
    Ok(())
}

/// The catalog as it changes.
async fn watches(client: Client) -> Result<(), ClientError> {
    let mut watch = client.watch_catalog(Revision::ZERO);
    let (mut topics, mut synced) = (Vec::new(), false);
    while !synced || topics.is_empty() {
        let (revision, change): (Revision, CatalogChange) = watch.next().await?;
        assert!(watch.revision() <= revision);
        match change {
            CatalogChange::TopicSet(topic) => topics.push(topic.name),
            CatalogChange::Synced => synced = true,
            _ => {}
        }
    }
    assert_eq!(topics, ["calls"]);
    let () = client.delete_topic("calls").await?;
    let gone = client.describe_topic("calls").await.expect_err("it is gone");
    assert_eq!(gone.reason(), Some(Reason::UnknownTopic));
    Ok(())
}

/// Many records through a producer, and back through a subscription.
async fn produces_and_reads(client: Client) -> Result<(), ClientError> {
    client.create_topic("records", &NewTopic::default()).await?;
    let options = ProducerOptions { session: SessionChoice::Named("job".to_string()), ..ProducerOptions::default() };
    let (producer, mut deliveries): (Producer, Deliveries) = Producer::open(&client, "records", options).await?;
    let session: Session = producer.session(0).await?;
    assert_eq!((producer.partitions(), session.records), (1, 0));
    for text in ["one", "two", "three"] {
        let () = producer.send(Outgoing { partition: Some(0), record: value(text) }).await?;
    }
    let () = producer.flush().await?;
    assert_eq!(producer.unresolved(), 0);
    drop(producer);
    let mut delivered = 0;
    while let Some(Delivery { count, result, .. }) = deliveries.next().await {
        let receipt: Receipt = result?;
        assert_eq!((receipt.offset, receipt.count), (Offset(delivered), count));
        delivered += u64::from(count);
    }
    assert_eq!(delivered, 3);

    let options = SubscriptionOptions { from: ReadFrom::Offset(Offset(1)), ..SubscriptionOptions::default() };
    let mut subscription: Subscription = Subscription::open(&client, "records", options).await?;
    let mut read = Vec::new();
    while let Some(chunk) = subscription.next().await {
        read.extend(chunk?.records().map(|record| record.value.expect("a value")));
    }
    assert_eq!((read, subscription.has_ready()), (vec![Bytes::from("two"), Bytes::from("three")], false));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_appends_watches_producers_and_subscriptions_work_from_spawned_tasks() {
    let cluster = Cluster::start("library", 3).await;
    // On tasks of their own: all that is awaited can be sent to other threads.
    for result in [
        tokio::spawn(calls(cluster.client())).await,
        tokio::spawn(watches(cluster.client())).await,
        tokio::spawn(produces_and_reads(cluster.client())).await,
    ] {
        result.expect("nothing panics").expect("all is answered");
    }
    assert_eq!(partition_of_key(b"21", 1_000), (-973_932_308_i32 & 0x7fff_ffff) as u32 % 1_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_of_the_documentation_runs() {
    let cluster = Cluster::start("library-example", 1).await;
    let read = example::produce_and_read(cluster.servers()).await.expect("it runs");
    assert_eq!(read, ["hello", "world"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_has_the_settings_that_it_was_given_wherever_it_is_reported() {
    let cluster = Cluster::start("library-settings", 1).await;
    let client = cluster.client();
    let retention = Retention::new(Some(3_600_000), None);
    let new = NewTopic {
        retention,
        compaction: CompactionSettings::enabled(true),
        settings: vec![("flush.ms".into(), "7".into())],
        ..NewTopic::default()
    };
    let created = client.create_topic("t", &new).await.expect("it is created");
    assert_eq!(created.settings.as_ref().expect("they are visible")["flush.ms"], "7");

    let described = client.describe_topic("t").await.expect("it exists");
    let listed = client.list_topics().await.expect("it is listed").remove(0);
    let mut watch = client.watch_catalog(Revision::ZERO);
    let watched = loop {
        if let (_, CatalogChange::TopicSet(topic)) = watch.next().await.expect("the present state") {
            break topic;
        }
    };
    for topic in [created, described, listed, watched] {
        assert_eq!(topic.retention, retention);
        assert!(topic.is_compacted());
    }

    let change = TopicChange {
        partitions: Some(2),
        compaction: CompactionSettings::enabled(false),
        settings: vec![("flush.ms".into(), None)],
        ..TopicChange::default()
    };
    let altered = client.alter_topic("t", &change).await.expect("it is altered");
    assert_eq!(altered.partitions.len(), 2);
    assert_eq!(altered.retention, retention, "what a change leaves out stays");
    assert!(!altered.is_compacted());
    assert!(!altered.settings.expect("they are visible").contains_key("flush.ms"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_record_key_and_a_missing_lease_have_reasons_of_their_own() {
    let cluster = Cluster::start("library-reasons", 1).await;
    let client = cluster.client();
    let new = NewTopic { compaction: CompactionSettings::enabled(true), ..NewTopic::default() };
    client.create_topic("t", &new).await.expect("it is created");
    let keyless = client.append("t", 0, batch("one"), &AppendConditions::default()).await;
    assert_eq!(keyless.expect_err("it has no key").reason(), Some(Reason::KeyMissing));

    let never_granted = 7;
    let put = client.keys().put("k", "v", never_granted).await;
    assert_eq!(put.expect_err("there is no such lease").reason(), Some(Reason::LeaseNotFound));
    client.keys().revoke_lease(never_granted).await.expect("a lease that is gone counts as revoked");
}
