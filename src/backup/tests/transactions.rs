//! A restore aligns `orders/0` with the backup's `:consumers`, which ends with entry 4 of term 2.

use super::*;
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ProducerId, Term};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::copy::LogCopy;
use balsa_node::stub::stored::{begin_pass, keep_last, one_batch, one_record};
use balsa_state::partition::{Ack, AckType, Acquire, Holder, QueueChange, QueueCommand, Run};
use balsa_state::partition::{Decision, Marker, PartitionCommand, TransactionCommand};
use bytes::Bytes;

const TORN: &str = "Transactions may be torn";

fn write(producer: u64) -> Vec<Bytes> {
    let producer = ProducerId(producer);
    let batch = batch::in_transaction(&one_batch(), (producer, 0), 0);
    let begin = TransactionCommand::Begin { producer, epoch: 0, number: 1 };
    vec![begin.encoded(), TransactionCommand::Produce { batch }.encoded()]
}

fn commit(producer: u64, decided: u64) -> Bytes {
    let (producer, commit) = (ProducerId(producer), Some(Decision { term: Term(2), index: LogIndex(decided) }));
    TransactionCommand::Marker(Marker { producer, epoch: 0, number: 1, commit, time: TimestampMs(1) }).encoded()
}

/// The entries are numbered from 3, and entry N is of second 10 N.
async fn story_of(entries: &[Vec<Bytes>]) -> Story {
    let mut story = Story::of(&[]).await;
    story.logs.orders[0] = Log::of_records(GroupId(1), 0);
    (3..).zip(entries).for_each(|(index, commands)| story.logs.orders[0].add_all(10 * index, commands));
    story
}

/// Entry 4 commits with the last decision that the backup has, and entry 6 with the next.
async fn two_transactions() -> Story {
    story_of(&[write(1), vec![commit(1, 4)], write(2), vec![one_record(), commit(2, 5)], vec![one_record()]]).await
}

async fn restored(story: &Story, choice: Choice) -> (LogCopy, String) {
    let SurvivingData { logs, head, .. } = story.choose(choice).await.unwrap();
    (copier(&story.disk).of_stored((GroupId(1), Vec::new()), &logs[&GroupId(1)]).await.unwrap(), head)
}

fn at(second: u64) -> Choice {
    Choice { at: Some(TimestampMs(second * 1_000)), ..Choice::default() }
}

#[tokio::test]
async fn a_log_ends_before_the_entry_with_a_later_commit_even_if_its_clock_was_ahead() {
    let story = two_transactions().await;
    story.back_up(CLUSTER, 25, (1, 7)).await;
    story.alter_list(|list| list.logs[1].transactions.settled = Some(2)).await;
    for choice in [Choice::default(), at(25), at(99)] {
        let (copy, head) = restored(&story, choice).await;
        assert_eq!((copy.at().index.0, copy.is_cut(), head.contains(TORN)), (5, true, false));
    }
    let (copy, head) = restored(&story, Choice { tears_transactions: true, ..at(65) }).await;
    assert_eq!((copy.at().index.0, copy.is_cut(), head.contains(TORN)), (6, false, true));
}

#[tokio::test]
async fn a_backup_from_before_the_coordinator_existed_is_continued_up_to_the_first_commit() {
    let mut story = two_transactions().await;
    story.logs.catalog.bases.pop();
    story.back_up(CLUSTER, 25, (1, 2)).await;
    story.back_up(CLUSTER, 99, (1, 7)).await;
    assert_eq!(restored(&story, at(90)).await.0.at().index.0, 3);
}

#[tokio::test]
async fn a_later_backup_that_begins_after_the_cut_is_not_used() {
    let mut story = two_transactions().await;
    story.logs.orders[0].add(80, PartitionCommand::TrimTo { offset: Offset(5) }.encode());
    story.back_up(CLUSTER, 45, (1, 4)).await;
    story.back_up(CLUSTER, 99, (6, 8)).await;
    for (tears_transactions, last) in [(false, 4), (true, 8)] {
        assert_eq!(restored(&story, Choice { tears_transactions, ..at(90) }).await.0.at().index.0, last);
    }
}

#[tokio::test]
async fn later_trims_of_a_consumed_partition_are_undone_and_no_record_is_lost_for_it() {
    let trim = |offset| vec![one_record(), PartitionCommand::TrimTo { offset: Offset(offset) }.encode()];
    let story = story_of(&[trim(1), trim(2), vec![one_record()], trim(4), vec![one_record()]]).await;
    story.back_up(CLUSTER, 35, (1, 7)).await;
    for (is_consumed, start) in [(true, 1), (false, 4)] {
        let listed = ListedTransactions { settled: Some(3), is_written: false, is_consumed, has_queues: false };
        story.alter_list(|list| list.logs[1].transactions = listed).await;
        let (copy, _) = restored(&story, Choice::default()).await;
        assert_eq!((copy.machine().log_start().0, copy.at().tail.0), (start, 5));
    }
}

#[tokio::test]
async fn a_compaction_pass_does_not_delete_the_records_of_a_trim_that_is_undone() {
    let open = QueueCommand { group: "g".into(), change: QueueChange::Open { start: Offset::ZERO } }.encode();
    let (trim, records) = (PartitionCommand::TrimTo { offset: Offset(3) }.encode(), vec![one_record(); 4]);
    // The trim precedes the pass, or overtakes it.
    for later in [[trim.clone(), begin_pass(4), keep_last(1, 3, 4)], [begin_pass(4), trim, keep_last(1, 0, 4)]] {
        let [first, second, third] = later.map(|command| vec![command]);
        let story = story_of(&[records.clone(), vec![open.clone()], first, second, third]).await;
        story.back_up(CLUSTER, 45, (1, 7)).await;
        let listed = ListedTransactions { settled: Some(4), is_written: false, is_consumed: true, has_queues: true };
        story.alter_list(|list| list.logs[1].transactions = listed).await;
        let (copy, _) = restored(&story, Choice::default()).await;
        assert_eq!((copy.machine().log_start().0, copy.at().tail.0, copy.is_complete()), (0, 4, true));
    }
}

#[tokio::test]
async fn a_topic_is_read_with_its_compacted_records_at_any_point_of_a_pass() {
    for (last, expected) in [(8, vec![1, 2, 3]), (12, vec![1, 3, 4]), (13, vec![1, 4])] {
        let mut story = Story::of(&[]).await;
        story.logs.orders[0] = Log::compacted(13);
        story.back_up(CLUSTER, 120, (1, 13)).await;
        story.back_up(CLUSTER, 35, (1, 5)).await;
        let copier = copier(&story.disk);
        let topic = BackedUpTopic::open(&copier, folder(), "orders", &at(10 * (last - 2))).await.unwrap();
        let (mut reader, mut offsets) = (PartitionReader::new(&copier, &topic.partitions[0], false), Vec::new());
        while let Some(record) = reader.next_record().await.unwrap() {
            offsets.push(record.offset.0);
        }
        assert_eq!(offsets, expected, "through entry {last}");
    }
}

#[tokio::test]
async fn a_forced_restore_warns_of_torn_transactions_only_if_a_file_is_damaged() {
    let story = two_transactions().await;
    story.back_up(CLUSTER, 75, (1, 7)).await;
    let forced = || Choice { force: true, ..Choice::default() };
    assert!(!restored(&story, forced()).await.1.contains(TORN));
    assert!(story.disk.lose_file(&file(6, 7)));
    assert!(restored(&story, forced()).await.1.contains(TORN));
}

#[tokio::test]
async fn a_record_that_was_accepted_after_the_settled_entry_is_unfinished_again() {
    let command = |change| QueueCommand { group: "g".into(), change }.encode();
    let job = |offset: u64| {
        let (holder, offsets) = (Holder(1), Offset(offset)..Offset(offset + 1));
        let runs = vec![Run { offsets: offsets.clone(), is_gap: false }];
        let acquire = QueueChange::Acquire(Acquire { holder, lock_ms: 1, in_flight_max: 9, runs });
        let acks = vec![Ack { offsets, kind: AckType::Accept }];
        let accept = QueueChange::Acknowledge { holder, lock_ms: 1, deliveries_max: 5, acks };
        vec![one_record(), command(acquire), command(accept)]
    };
    let open = vec![command(QueueChange::Open { start: Offset::ZERO })];
    let story = story_of(&[open, job(0), job(1), job(2), job(3)]).await;
    story.back_up(CLUSTER, 35, (1, 7)).await;
    for (settled, finished) in [(2, 0), (4, 1), (7, 4)] {
        story.alter_list(|list| list.logs[1].transactions.settled = Some(settled)).await;
        let view = restored(&story, Choice::default()).await.0.machine().view().partition().unwrap();
        let queue = view.queue("g").unwrap();
        assert_eq!((queue.start().0, queue.counts(view.tail).waiting), (finished, 4 - finished));
    }
}

fn queue_command(group: &str, change: QueueChange) -> Bytes {
    QueueCommand { group: group.into(), change }.encode()
}

#[tokio::test]
async fn a_queue_that_is_newer_than_the_backup_is_kept_at_its_earliest_start() {
    let reset = |start| QueueChange::Reset { start: Offset(start) };
    let open = |start| QueueChange::Open { start: Offset(start) };
    for (group, changes, start) in [
        ("new", vec![reset(1)], 1),
        ("new", vec![reset(1), reset(3), QueueChange::Delete], 1),
        ("new", vec![open(3), reset(1), reset(2)], 1),
        ("new", vec![open(u64::MAX), reset(5)], 4),
        ("old", vec![reset(0), reset(3)], 2),
    ] {
        let settled = [vec![one_record(); 4], vec![queue_command("old", open(2))]].concat();
        let later = changes.iter().map(|change| vec![queue_command(group, change.clone()), one_record()]);
        let story = story_of(&Vec::from_iter([settled].into_iter().chain(later))).await;
        story.back_up(CLUSTER, 35, (1, 3)).await;
        story.back_up(CLUSTER, 99, (1, story.logs.orders[0].last())).await;
        let queue = restored(&story, at(90)).await.0.queue(group);
        assert_eq!(queue.map(|queue| queue.start().0), Some(start), "{changes:?}");
    }
}

#[tokio::test]
async fn the_report_names_a_queue_that_was_created_after_the_commit_before_which_its_partition_ends() {
    let create = |group| vec![queue_command(group, QueueChange::Reset { start: Offset::ZERO })];
    let story = story_of(&[write(1), create("kept"), vec![commit(1, 5)], create("cut"), create("after")]).await;
    story.back_up(CLUSTER, 35, (1, 3)).await;
    story.back_up(CLUSTER, 99, (1, 7)).await;
    let (copier, data) = (copier(&story.disk), story.choose(at(65)).await.unwrap());
    let (id, [client_address, peer_address]) = (data.catalog.first_successor(), ["new:1", "new:2"].map(String::from));
    let node = crate::recovery::NewNode { id, dir: "/new".into(), client_address, peer_address, is_tls_only: false };
    let endings =
        crate::recovery::found(&copier, &data, &[node], (TimestampMs(100_000), [1; 32])).await.unwrap().endings;
    let orders = endings.iter().find(|ending| &*ending.topic == "orders").unwrap();
    assert_eq!(orders.absent_queues, ["cut".into()]);

    let topic = BackedUpTopic::open(&copier, folder(), "orders", &at(65)).await.unwrap();
    assert_eq!(topic.partitions[0].ending.absent_queues, ["cut".into(), "kept".into()]);
}
