//! Fetches, offsets by time, ends of epochs, and records that are deleted.

use super::client::*;
use crate::codec::Batches;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_batch as batch;
use balsa_common::ids::{GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_common::metrics::Failure;
use balsa_group::driver::{DriverRequest, ReadOutcome};
use balsa_storage::segments::SegmentsError;

/// The topic `t`. Each of its three partitions has batches of two records at the offsets 0, 2 and 4.
async fn filled() -> (ServingNode, Vec<GroupId>, Client) {
    let node = ServingNode::among(1).await;
    let groups = node.topic("t", 3, 1);
    groups.repeat(3).into_iter().for_each(|group| node.append(group, small(2)));
    let client = Client::of(&node);
    (node, groups, client)
}

async fn read(client: &mut Client, request: FetchRequest) -> Vec<Result<Vec<u64>, i16>> {
    fetched(at_once(client.ask(request)).await)
}

/// Offset and time for each of these times in partition 0.
async fn offsets_at(client: &mut Client, times: &[i64]) -> Vec<(i64, i64)> {
    let times: Vec<_> = times.iter().map(|time| ("t", 0, *time)).collect();
    let found = client.ask(list_offsets(&times)).await.topics.remove(0).partitions;
    assert!(found.iter().all(|found| found.error_code == NONE), "{found:?}");
    found.iter().map(|found| (found.offset, found.timestamp)).collect()
}

#[tokio::test]
async fn a_fetch_has_whole_batches_as_they_were_stored_and_where_the_log_starts_and_ends() {
    let (node, groups, mut client) = filled().await;
    node.append(groups[1], gzipped(&small(3)));
    node.trim(groups[1], 1);
    let stamped = |(batch, offset): (bytes::Bytes, u64)| {
        let mut batch = batch.to_vec();
        batch::stamp(&mut batch, Offset(offset), Term(1));
        batch
    };
    let stored = [(small(2), 4), (gzipped(&small(3)), 6)].map(stamped).concat();
    let partition = FetchedPartition {
        partition_index: 1,
        high_watermark: 9,
        last_stable_offset: 9,
        log_start_offset: 1,
        preferred_read_replica: -1,
        records: Batches(vec![stored.clone().into()]),
        ..Default::default()
    };
    let responses = vec![FetchedTopic { topic: "t".into(), partitions: vec![partition] }];
    assert_eq!(client.ask(fetch(&[("t", 1, 5)])).await, FetchResponse { responses, ..Default::default() });
    let counted = &node.service.metrics().reads;
    assert_eq!((counted.requests.get(), counted.records.get(), counted.bytes.get()), (1, 5, stored.len() as u64));
}

#[tokio::test]
async fn an_error_is_answered_at_once_and_leaves_the_other_partitions_alone() {
    let (node, groups, mut client) = filled().await;
    node.trim(groups[0], 3);
    node.driver().group(groups[2]).step_down(None);
    for (position, code) in [
        (("t", 0, 2), OFFSET_OUT_OF_RANGE),
        (("t", 0, 7), OFFSET_OUT_OF_RANGE),
        (("t", 1, -1), OFFSET_OUT_OF_RANGE),
        (("t", 2, 0), NOT_LEADER_OR_FOLLOWER),
        (("t", 3, 0), UNKNOWN_TOPIC_OR_PARTITION),
        (("t", -1, 0), UNKNOWN_TOPIC_OR_PARTITION),
        (("x", 0, 0), UNKNOWN_TOPIC_OR_PARTITION),
        (("no name", 0, 0), UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        assert_eq!(read(&mut client, fetch(&[position, ("t", 1, 6)])).await, [Err(code), Ok(vec![])], "{position:?}");
        assert_eq!(read(&mut client, fetch(&[position, ("t", 0, 3)])).await, [Err(code), Ok(vec![2, 4])]);
    }
    assert_eq!(node.service.metrics().reads.failures[Failure::NoLeader as usize].get(), 2);
}

#[tokio::test]
async fn what_goes_wrong_at_the_disk_is_told_and_a_file_that_moved_is_read_again() {
    let (node, groups, mut client) = filled().await;
    let removed = || SegmentsError::Removed { file: "segment".into() };
    for (fault, expected) in [
        (ReadOutcome::Failed(removed()), Err(KAFKA_STORAGE_ERROR)),
        (ReadOutcome::Trimmed { start: Offset(5) }, Err(OFFSET_OUT_OF_RANGE)),
        (ReadOutcome::Moved(removed()), Ok(vec![4])),
    ] {
        node.driver().group(groups[0]).records.faults.push_back(fault);
        assert_eq!(read(&mut client, fetch(&[("t", 0, 4)])).await, [expected]);
    }
}

#[tokio::test]
async fn only_the_first_batch_of_an_answer_exceeds_what_was_asked_for() {
    let (_node, _, mut client) = filled().await;
    let one = small(2).len() as i32;
    for (max_bytes, of_each, expected) in [
        (0, 0, [&[][..], &[0], &[]]),
        (one * 2 - 1, i32::MAX, [&[], &[0], &[]]),
        (one * 4 - 1, i32::MAX, [&[], &[0, 2, 4], &[]]),
        (one * 4, i32::MAX, [&[], &[0, 2, 4], &[0]]),
        (i32::MAX, one * 2, [&[], &[0, 2], &[0, 2]]),
        (i32::MAX, 1, [&[], &[0], &[0]]),
    ] {
        // An answer that is full does not wait for more.
        let mut request =
            FetchRequest { max_bytes, min_bytes: i32::MAX, ..fetch(&[("t", 0, 6), ("t", 1, 0), ("t", 2, 0)]) };
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = of_each);
        assert_eq!(
            read(&mut client, request).await,
            expected.map(|offsets| Ok(offsets.to_vec())),
            "{max_bytes} {of_each}"
        );
    }
}

#[tokio::test]
async fn a_response_has_what_is_asked_of_a_partition_up_to_16_mebibytes_and_frees_its_memory() {
    let (node, groups, mut client) = filled().await;
    (0..20).for_each(|_| node.append(groups[0], large(1, 1_000_000)));
    for (partition_max_bytes, megabytes) in [(3_500_000, 3..=3), (i32::MAX, 9..=16)] {
        let mut request = fetch(&[("t", 0, 6)]);
        request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
        let batches = fetched(client.ask(request).await).remove(0).unwrap().len();
        assert!(megabytes.contains(&batches), "{batches} MB for a limit of {partition_max_bytes}");
    }
    assert_eq!(used(&node.service.budgets().reads).await, 0);
    assert_eq!(used(&node.service.budgets().appends).await, 0);
}

#[tokio::test]
async fn a_fetch_waits_until_any_of_its_partitions_has_brought_enough() {
    let (node, groups, mut client) = filled().await;
    let at_the_tail = fetch(&[("t", 0, 6), ("t", 1, 6)]);
    assert_eq!(read(&mut client, FetchRequest { min_bytes: 0, ..at_the_tail.clone() }).await, [Ok(vec![]), Ok(vec![])]);
    assert_eq!(
        read(&mut client, FetchRequest { max_wait_ms: 0, ..at_the_tail.clone() }).await,
        [Ok(vec![]), Ok(vec![])]
    );
    assert_eq!(
        fetched(client.ask(FetchRequest { max_wait_ms: 2, ..at_the_tail.clone() }).await),
        [Ok(vec![]), Ok(vec![])]
    );

    client.send(FetchRequest { min_bytes: 2 * small(1).len() as i32, ..at_the_tail }).await;
    for group in [groups[0], groups[2], groups[1]] {
        assert!(client.hears_nothing().await);
        node.append(group, small(1));
    }
    assert_eq!(fetched(at_once(client.receive::<FetchRequest>()).await), [Ok(vec![6]), Ok(vec![6])]);
    assert_eq!(node.service.metrics().reads.requests.get(), 4, "a fetch counts once");
}

#[tokio::test]
async fn a_fetch_that_waits_ends_with_the_lead_or_the_right() {
    let (node, groups, _) = filled().await;
    let mut ann = Client::who_may(&node, &[(Operation::Read, Kind::Topic, "t")]);
    ann.send(fetch(&[("t", 0, 6)])).await;
    assert!(ann.hears_nothing().await);
    node.driver().group(groups[0]).step_down(None);
    assert_eq!(fetched(at_once(ann.receive::<FetchRequest>()).await), [Err(NOT_LEADER_OR_FOLLOWER)]);

    ann.send(fetch(&[("t", 1, 6)])).await;
    assert!(ann.hears_nothing().await);
    node.change_rights_at_once(vec![AccessChange::Revoke(right("ann", Operation::Read, Kind::Topic, "t"))]);
    node.append(groups[1], small(1));
    assert_eq!(fetched(at_once(ann.receive::<FetchRequest>()).await), [Err(TOPIC_AUTHORIZATION_FAILED)]);
}

#[tokio::test]
async fn a_majority_confirms_the_first_fetch_of_a_term_and_an_offset_past_the_tail() {
    let (node, groups, mut client) = filled().await;
    node.append_elsewhere(groups[0], small(2));
    assert_eq!(read(&mut client, fetch(&[("t", 0, 6)])).await, [Ok(vec![6])]);
    node.append_elsewhere(groups[0], small(2));
    assert_eq!(read(&mut client, fetch(&[("t", 0, 9)])).await, [Ok(vec![8])]);

    groups.iter().for_each(|group| node.set_majority(*group, false));
    assert_eq!(read(&mut client, fetch(&[("t", 0, 8), ("t", 1, 0)])).await, [Ok(vec![8]), Err(NOT_LEADER_OR_FOLLOWER)]);
    assert_eq!(read(&mut Client::of(&node), fetch(&[("t", 0, 8)])).await, [Err(NOT_LEADER_OR_FOLLOWER)]);
    let me = node.router.driver().replica(groups[0]);
    node.driver().group(groups[0]).elect(me);
    assert_eq!(read(&mut client, fetch(&[("t", 0, 8)])).await, [Err(NOT_LEADER_OR_FOLLOWER)]);
}

#[tokio::test]
async fn a_time_finds_the_first_kept_record_that_its_producer_made_then_or_later() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    for batch in [timed(&[10, 40, 20]), timed(&[15]), gzipped(&timed(&[30, 50, 60]))] {
        node.append_at(group, 900, batch);
    }
    let mut client = Client::of(&node);
    let found = offsets_at(&mut client, &[0, 10, 11, 40, 41, 60, 61]).await;
    assert_eq!(found, [(0, 10), (0, 10), (1, 40), (1, 40), (5, 50), (6, 60), (-1, -1)]);
    node.trim(group, 2);
    assert_eq!(offsets_at(&mut client, &[-2, -1, 0, 21, 40]).await, [(2, -1), (7, -1), (2, 20), (4, 30), (5, 50)]);
}

#[tokio::test]
async fn a_time_finds_records_whose_producer_left_the_highest_timestamp_to_the_server() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let mut client = Client::of(&node);
    for batch in [timed(&[10, 40, 20]), gzipped(&timed(&[30, 60, 50]))] {
        let mut batch = batch.to_vec();
        batch[35..43].fill(0xff);
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(client.produce("t", 0, batch.into()).await.error_code, NONE);
    }
    assert_eq!(offsets_at(&mut client, &[21, 51, 61]).await, [(1, 40), (4, 60), (-1, -1)]);
}

#[tokio::test]
async fn a_topic_with_the_logs_time_is_read_and_searched_by_it() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append_at(group, 100, timed(&[700, 701]));
    node.append_at(group, 200, timed(&[5]));
    node.set_log_time("t");
    let mut client = Client::of(&node);
    assert_eq!(offsets_at(&mut client, &[0, 100, 101, 201]).await, [(0, 100), (0, 100), (2, 200), (-1, -1)]);
    node.trim(group, 1);
    assert_eq!(offsets_at(&mut client, &[0]).await, [(1, 100)]);

    let read = client.ask(fetch(&[("t", 0, 1)])).await.responses.remove(0).partitions.remove(0).records.0.remove(0);
    let times: Vec<_> = batch::split(&read).map(|one| (one[22], batch::peek(&one).unwrap().max_timestamp)).collect();
    assert_eq!(times, [(0x08, TimestampMs(100)), (0x08, TimestampMs(200))]);
}

#[tokio::test]
async fn offsets_are_told_by_a_leader_with_a_majority_and_have_its_epoch() {
    let (node, groups, mut client) = filled().await;
    node.append_elsewhere(groups[0], small(2));
    node.set_majority(groups[1], false);
    node.driver().group(groups[2]).step_down(Some(balsa_server::stub::replica(2, 1)));
    let asked = [("t", 0, -1), ("t", 0, -7), ("t", 1, -1), ("t", 1, -2), ("t", 2, -1), ("t", 2, 0), ("t", 3, -1)];
    let told = client.ask(list_offsets(&asked)).await.topics.remove(0).partitions;
    let refused = |partition_index, error_code| ListedOffset { partition_index, error_code, ..Default::default() };
    let mut expected =
        vec![ListedOffset { offset: 8, leader_epoch: 1, ..Default::default() }, refused(0, UNSUPPORTED_VERSION)];
    expected.extend([1, 1, 2, 2].map(|partition| refused(partition, NOT_LEADER_OR_FOLLOWER)));
    expected.push(refused(3, UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!(told, expected);
}

#[tokio::test]
async fn the_newest_epoch_ends_at_the_tail_and_a_trimmed_one_at_the_start() {
    let (node, groups, mut client) = filled().await;
    node.trim(groups[1], 2);
    node.driver().group(groups[1]).records.terms = vec![(LogIndex(5), Term(3))];
    node.driver().group(groups[2]).step_down(None);
    let asked = [("t", 1, 3), ("t", 1, 4), ("t", 1, -1), ("t", 1, 2), ("t", 2, 1), ("t", 3, 1)];
    let ends = client.ask(epoch_ends(&asked)).await.topics.remove(0).partitions;
    let ends: Vec<_> =
        ends.iter().map(|end| (end.partition, end.error_code, end.leader_epoch, end.end_offset)).collect();
    assert_eq!(ends[..4], [(1, NONE, 3, 6), (1, NONE, 4, 6), (1, NONE, -1, 6), (1, NONE, 2, 2)]);
    assert_eq!(ends[4..], [(2, NOT_LEADER_OR_FOLLOWER, -1, -1), (3, UNKNOWN_TOPIC_OR_PARTITION, -1, -1)]);
}

#[tokio::test]
async fn records_are_deleted_up_to_an_offset_or_to_the_agreed_tail() {
    let (node, groups, mut client) = filled().await;
    node.append_elsewhere(groups[1], small(2));
    let cases = [
        (0, 3, NONE, 3),
        (0, 1, NONE, 3),
        (1, -1, NONE, 8),
        (2, 7, OFFSET_OUT_OF_RANGE, -1),
        (2, -2, OFFSET_OUT_OF_RANGE, -1),
        (3, 0, UNKNOWN_TOPIC_OR_PARTITION, -1),
        (-1, 0, UNKNOWN_TOPIC_OR_PARTITION, -1),
    ];
    let deleted = client.ask(delete_records(&cases.map(|(partition, offset, ..)| ("t", partition, offset)))).await;
    let expected = cases.map(|(partition_index, _, error_code, low_watermark)| DeletedRecords {
        partition_index,
        low_watermark,
        error_code,
    });
    assert_eq!(deleted.topics, [DeletedRecordsTopic { name: "t".into(), partitions: expected.into() }]);

    let mut ann = Client::who_may(&node, &[(Operation::Write, Kind::Topic, "t")]);
    assert_eq!(
        ann.ask(delete_records(&[("t", 2, 1)])).await.topics[0].partitions[0].error_code,
        TOPIC_AUTHORIZATION_FAILED
    );
    assert_eq!([0, 1, 2].map(|partition| node.offsets(groups[partition])), [(3, 6), (8, 8), (0, 6)]);
}

#[tokio::test]
async fn a_time_that_only_a_trimmed_record_has_finds_nothing() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append(group, timed(&[40, 20]));
    node.trim(group, 1);
    assert_eq!(offsets_at(&mut Client::of(&node), &[30]).await, [(-1, -1)]);
}

#[tokio::test]
async fn a_stored_record_keeps_its_timestamp_and_type_when_the_topics_type_changes() {
    let node = ServingNode::among(1).await;
    let (group, mut client) = (node.topic("t", 1, 1)[0], Client::of(&node));
    assert_eq!(offsets_at(&mut client, &[-3]).await, [(-1, -1)]);
    node.append_at(group, 100, timed(&[20, 150, 150]));
    for (has_log_time, log_time, create_time) in [(true, 200, 900), (false, 300, 40), (true, 400, 1), (false, 500, 400)]
    {
        let change = balsa_state::catalog::SettingsChange { has_log_time: Some(has_log_time), ..Default::default() };
        node.service.topics().set_topic("t", change).await.unwrap();
        node.append_at(group, log_time, timed(&[create_time]));
    }
    let read = client.ask(fetch(&[("t", 0, 0)])).await.responses.remove(0).partitions.remove(0).records.0.remove(0);
    let times =
        Vec::from_iter(batch::split(&read).map(|one| (one[22] == 0x08, batch::peek(&one).unwrap().max_timestamp.0)));
    assert_eq!(times, [(false, 150), (true, 200), (false, 40), (true, 400), (false, 400)]);
    assert_eq!(
        offsets_at(&mut client, &[0, 21, 151, 201, 401]).await,
        [(0, 20), (1, 150), (3, 200), (5, 400), (-1, -1)]
    );
    assert_eq!(offsets_at(&mut client, &[-3, -4, -5, -6]).await, [(5, 400), (0, -1), (-1, -1), (-1, -1)]);
    let too_old = client.ask_in(6, list_offsets(&[("t", 0, -3)])).await;
    assert_eq!(too_old.topics[0].partitions[0].error_code, UNSUPPORTED_VERSION);
}

#[tokio::test]
async fn a_fetch_and_an_offset_lookup_confirm_the_partitions_of_all_topics_concurrently() {
    let (node, _, mut client) = filled().await;
    node.topic("u", 1, 1);
    let held = node.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    client.send(fetch(&[("t", 0, 0), ("t", 1, 0), ("u", 0, 0)])).await;
    settle().await;
    assert_eq!(held.len(), 3);
    let mut other = Client::of(&node);
    other.send(list_offsets(&[("t", 0, -1), ("t", 1, -2), ("u", 0, -1)])).await;
    settle().await;
    assert_eq!(held.len(), 6);
}

#[tokio::test]
async fn a_first_fetch_is_not_confirmed_again_after_it_has_waited() {
    let (node, groups, mut client) = filled().await;
    client.send(fetch(&[("t", 0, 6), ("t", 1, 6)])).await;
    assert!(client.hears_nothing().await);
    let _held = node.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    node.append(groups[1], small(1));
    assert_eq!(fetched(at_once(client.receive::<FetchRequest>()).await), [Ok(vec![]), Ok(vec![6])]);
}

#[tokio::test]
async fn a_fetch_reads_as_many_partitions_concurrently_as_are_sure_to_fit() {
    for (max_bytes, reads) in [(1, 1), ((3 << 20) - 1, 2), (3 << 20, 3)] {
        let (node, _, mut client) = filled().await;
        let held = node.hold(|request| matches!(request, DriverRequest::Read { .. }));
        let mut request = FetchRequest { max_bytes, ..fetch(&[("t", 0, 0), ("t", 1, 0), ("t", 2, 0)]) };
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = 1 << 20);
        client.send(request).await;
        settle().await;
        assert_eq!(held.len(), reads, "{max_bytes} bytes");
    }
}
