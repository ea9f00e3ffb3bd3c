//! Each argument reaches the server in its own field, and each field of an answer reaches the caller.

use super::scripted;
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{
    AppendConditions, Finding, GroupPosition, KeyEntry, KeyOutcome, KeyRange, NewTopic, NodeMark, Retention,
    TopicChange, TopicDefaults, Transaction, VerifyStep,
};
use balsa::ids::{NodeId, Offset, TimestampMs};

#[tokio::test]
async fn each_argument_is_sent_in_its_own_field() {
    let (server, client) = scripted("OpenSession: producer_id=7 epoch=3\nMarkNode: incarnation=sixteen-of-bytes").await;
    macro_rules! check {
        ($call:expr, $($request:literal),+) => {
            server.forget_requests();
            let _ = $call.await;
            assert_eq!(server.asked(""), [$($request),+]);
        };
    }
    let (mut batch, mut kept, mut defaults) = (BatchBuilder::new(), Retention::default(), TopicDefaults::default());
    batch.push(RecordRef { value: Some(b"a"), ..RecordRef::default() }).unwrap();
    (kept.age_ms, kept.bytes) = (Some(5), Some(6));
    (defaults.create_topics, defaults.topic_partitions) = (Some(false), Some(8));
    let conditions = AppendConditions { expected_offset: Some(Offset(4)), fence: Some(("f".into(), 9)) };
    let new = NewTopic {
        partitions: Some(2),
        replication: Some(3),
        batch_bytes_max: Some(4),
        retention: kept,
        ..NewTopic::default()
    };
    let positions = [("t", 1, 5), ("u", 2, 6)].map(|(topic, partition, offset)| GroupPosition {
        topic: topic.into(),
        partition,
        offset: Offset(offset),
    });
    let (session, keys) = (client.open_session("t", 2, "s").await.unwrap(), client.keys());

    check!(
        client.append("t", 2, batch.build(), &conditions),
        "Append topic=t partition=2 batch=\"a\" expected_offset=4 fence={name=f token=9}"
    );
    check!(client.tail("t", 2, false), "Tail topic=t partition=2");
    check!(client.tail("t", 2, true), "Tail topic=t partition=2 stale=true");
    check!(client.offset_for_time("t", 2, TimestampMs(70)), "OffsetForTime topic=t partition=2 time_ms=70");
    check!(client.trim("t", 2, Offset(4)), "Trim topic=t partition=2 offset=4");
    check!(client.raise_fence("t", 2, "f", 9), "RaiseFence topic=t partition=2 fence={name=f token=9}");
    check!(client.open_session("t", 2, "s"), "OpenSession topic=t partition=2 name=s");
    check!(client.close_session("t", 2, &session), "CloseSession topic=t partition=2 producer_id=7 epoch=3");
    check!(client.transfer_leader("t", 2, 3), "TransferLeader topic=t partition=2 to_node=3");
    check!(client.status(false), "Status");
    check!(client.status(true), "Status local_only=true");
    check!(client.nodes(), "Status nodes_only=true");
    check!(
        client.create_topic("t", &new),
        "CreateTopic name=t partitions=2 replication=3 batch_bytes_max=4 retention={age_ms=5 bytes=6}"
    );
    let limits = TopicChange { partitions: Some(2), batch_bytes_max: Some(4), ..TopicChange::default() };
    let keeping = |retention| TopicChange { retention: Some(retention), ..TopicChange::default() };
    check!(client.alter_topic("t", &limits), "AlterTopic name=t partitions=2 batch_bytes_max=4");
    check!(client.alter_topic("t", &keeping(kept)), "AlterTopic name=t retention={age_ms=5 bytes=6}");
    check!(client.alter_topic("t", &keeping(Retention::default())), "AlterTopic name=t retention={}");
    check!(client.topic_defaults(defaults), "Defaults create_topics=false topic_partitions=8");
    check!(client.delete_topic("t"), "DeleteTopic name=t");
    check!(client.force_delete_topic("t"), "DeleteTopic name=t force=true");
    check!(
        client.set_positions("g", &positions),
        "SetPositions name=g positions=[{topic=t partition=1 offset=5} {topic=u partition=2 offset=6}]"
    );
    check!(
        client.move_partition("t", 2, &[NodeId(3), NodeId(1)], true),
        "MovePartition topic=t partition=2 to=[3 1] dry_run=true"
    );
    check!(client.set_replication("t", 3, true), "SetReplication topic=t replication=3 dry_run=true");
    check!(
        client.mark_node(NodeId(3), NodeMark::Draining, true, false),
        "MarkNode node=3 mark=NODE_MARK_DRAINING dry_run=true"
    );
    check!(
        client.mark_node(NodeId(3), NodeMark::Lost, false, true),
        "MarkNode node=3 mark=NODE_MARK_LOST dry_run=true force=true",
        "MarkNode node=3 mark=NODE_MARK_LOST force=true incarnation=sixteen-of-bytes"
    );
    check!(keys.get("k"), "Range key=k");
    check!(keys.read(&KeyRange::between("a", "c"), Some(9), Some(3)), "Range key=a range_end=c limit=3 revision=9");
    check!(keys.delete(&KeyRange::between("a", "c")), "DeleteRange key=a range_end=c");
}

#[tokio::test]
async fn offsets_topics_and_groups_reach_the_caller_whole() {
    let (_, client) = scripted(
        "Tail: start=3 tail=9 stable=8
         Trim: start=6
         DescribeTopic: name=t id=i batch_bytes_max=4 created_ms=5 replication=2 retention={age_ms=7 bytes=8}
         Defaults: create_topics=true topic_partitions=3
         DescribeGroup: - | group={name=g state=Stable positions=[{topic=u partition=2 offset=6}] \
            members=[{id=m client=c host=h partitions=[{topic=t partition=1 offset=9}]}]}",
    )
    .await;
    let (span, start) = (client.tail("t", 0, false).await.unwrap(), client.trim("t", 0, Offset(4)).await.unwrap());
    assert_eq!([span.start.0, span.tail.0, span.stable.0, start.0], [3, 9, 8, 6]);
    let it = client.describe_topic("t").await.unwrap();
    assert_eq!((&*it.name, &*it.id, it.batch_bytes_max, it.created.0, it.replication), ("t", "i", 4, 5, 2));
    let defaults = client.topic_defaults(TopicDefaults::default()).await.unwrap();
    assert_eq!(
        (it.retention.age_ms, it.retention.bytes, defaults.create_topics, defaults.topic_partitions),
        (Some(7), Some(8), Some(true), Some(3))
    );

    assert_eq!(client.consumer_group("g").await.unwrap(), None);
    let group = client.consumer_group("g").await.unwrap().unwrap();
    let (position, it) = (GroupPosition { topic: "u".into(), partition: 2, offset: Offset(6) }, &group.members[0]);
    assert_eq!((&*group.name, &*group.state, &group.positions), ("g", "Stable", &vec![position]));
    assert_eq!((&*it.id, &*it.client, &*it.host, &it.partitions), ("m", "c", "h", &vec![("t".to_owned(), 1)]));
}

#[tokio::test]
async fn nodes_partitions_and_moves_reach_the_caller_whole() {
    let (_, client) = scripted(
        "Status: cluster_id=c problem_details=[{text=p}] answered_by=2 nodes=[{id=1 address=a state=NODE_STATE_DOWN version=v leads=4}] \
            partitions=[{topic=t partition=5 replicas=[3 1] tail=9 start=7 lag=[{node=3 entries=8}] tail_known=true} {tail=9}]
         ListNodes: moving=1001 moves=[{topic=t partition=2 from=[1] to=[3 4]}] nodes=[{id=1 address=a peer_address=p \
            state=NODE_STATE_UP mark=NODE_MARK_LEAVING replicas=2 leads=3 coming=4 going=5 votes=true}]
         SetReplication: moving=1002 moves=[{topic=u}]",
    )
    .await;
    let status = client.status(false).await.unwrap();
    assert_eq!((&*status.cluster_id, &*status.problems[0], status.answered_by), ("c", "p", NodeId(2)));
    let it = &status.nodes[0];
    assert_eq!(format!("{} {} {:?} {} {}", it.id.0, it.address, it.state, it.version, it.leads), "1 a Down v 4");
    let it = &status.partitions[0];
    assert_eq!((&*it.topic, it.partition, it.start, it.tail), ("t", 5, Offset(7), Some(Offset(9))));
    assert_eq!((&*it.replicas, &*it.lag), (&[NodeId(3), NodeId(1)][..], &[(NodeId(3), 8)][..]));
    assert_eq!(status.partitions[1].tail, None);

    let layout = client.layout().await.unwrap();
    let it = &layout.nodes[0];
    assert_eq!(
        format!("{} {} {:?} {:?} {}", it.address, it.peer_address, it.state, it.mark, it.votes),
        "a p Up Leaving true"
    );
    assert_eq!([it.id.0, it.replicas, it.leads, it.coming, it.going, layout.moving], [1, 2, 3, 4, 5, 1_001]);
    let it = &layout.moves[0];
    assert_eq!((&*it.topic, it.partition, &*it.from, &*it.to), ("t", 2, &[NodeId(1)][..], &[NodeId(3), NodeId(4)][..]));
    let planned = client.set_replication("u", 3, true).await.unwrap();
    assert_eq!((planned.moving, &*planned.moves[0].topic), (1_002, "u"));
}

#[tokio::test]
async fn keys_and_what_became_of_each_operation_reach_the_caller_whole() {
    let (_, client) = scripted(
        "Range: - | kvs=[{key=k value=v create_revision=2 mod_revision=3 version=4 lease=5}]
         DeleteRange: deleted=6
         Txn: succeeded=true responses=[{response_range={kvs=[{key=a} {key=b}]}} {response_put={}} \
            {response_delete_range={prev_kvs=[{key=c}]}}]",
    )
    .await;
    let keys = client.keys();
    assert_eq!(keys.get("k").await.unwrap(), None);
    let KeyEntry { key, value, created, modified, version, lease, .. } = keys.get("k").await.unwrap().unwrap();
    assert_eq!((key, value, [created, modified, version, lease]), ("k".into(), "v".into(), [2, 3, 4, 5]));
    assert_eq!(keys.delete(&KeyRange::one("k")).await.unwrap(), 6);
    let done = keys.transact(&Transaction::new()).await.unwrap();
    let [KeyOutcome::Got(got), KeyOutcome::Put { previous: None }, KeyOutcome::Deleted(deleted)] = &done.outcomes[..]
    else {
        panic!("{done:?}")
    };
    assert_eq!(Vec::from_iter(got.iter().chain(deleted).map(|it| it.key.clone())), ["a", "b", "c"]);
    assert!(done.succeeded);
}

#[tokio::test]
async fn a_verification_hands_each_replica_its_place_and_takes_each_field_of_its_answers() {
    let (hash, kept) = ("b".repeat(32), "first_index=2 end_index=9 results=$HASH");
    let (server, client) = scripted(&format!(
        "Status: nodes=[{{id=1 address=$HERE}}]
         DescribeTopic: name=t partitions=[{{partition=2 replicas=[1]}} {{partition=3 replicas=[1]}}]
         Verify: {kept} hash={hash} first_offset=10 agreed_start=4
         Verify after_index=1: {kept} hash={hash} through_index=3 from_offset=10 tail=12
         Verify after_index=3: {kept} hash={hash} damage={{reason=rot next_after_index=6}}
         Verify after_index=6: {kept} hash={hash} through_index=8 from_offset=15 tail=17
         Verify partition=3: {kept} hash=short"
    ))
    .await;
    let (mut verification, mut replicas) = (client.verify(Some("t")).await.unwrap(), Vec::new());
    while let Some(step) = verification.next().await {
        if let VerifyStep::Partition(verified) = step {
            replicas.extend(verified.replicas);
        }
    }
    let behind = format!(" after_index=3 through_index=8 after_tail=12 after_hash={hash}");
    let asked = ["", " after_index=1 through_index=8", &behind, " after_index=6 through_index=8"];
    assert_eq!(server.asked("Verify partition=2"), asked.map(|rest| format!("Verify topic=t partition=2{rest}")));
    let found = Vec::from_iter(replicas[0].findings.iter().map(|it| (it.offset.0, it.index.0, it.what.clone())));
    assert_eq!(
        found,
        [(4, 1, Finding::Missing { end: Offset(10) }), (12, 4, Finding::Damaged { reason: "rot".into() })]
    );
    assert_eq!((&replicas[0].offsets, &replicas[0].skipped), (&Some(Offset(10)..Offset(17)), &None));
    assert_eq!((replicas.len(), replicas[1].skipped.as_deref()), (2, Some("node 1 sent an invalid response")));
}
