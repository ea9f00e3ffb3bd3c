//! Which records a worker gets, and what a leader does about settings, locks and failed records.

mod letters;
mod opening;

use super::selection::{Budget, Selection};
use super::*;
use crate::coordinator::leader_task::{LeaderTask, Tick};
use crate::stub::serving::{gzipped, large, small, ServingNode};
use crate::stub::{at_once, settle};
use balsa_batch::{self as batch, OpenBatch, Record};
use balsa_common::ids::{GroupId, LogIndex, ProducerId, Term, TimestampMs};
use balsa_group::driver::ReadOutcome;
use balsa_group::machine::{EntryStamp, StateMachine};
use balsa_state::partition::{
    Abort, Acquire, Delivery, IdempotencyKey, PartitionMachine, PartitionSettings, QueueCounts, Run, Settlement,
};
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::ops::Range;
use std::time::Duration;

const OPEN: QueueChange = QueueChange::Open { start: Offset::ZERO };
const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name=dead";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable=true";

fn command(change: QueueChange) -> Bytes {
    QueueCommand { group: "g".into(), change }.encode()
}

fn each(offsets: &Range<Offset>) -> Range<u64> {
    offsets.start.0..offsets.end.0
}

fn lock(range: Range<u64>, lock_ms: u32) -> QueueChange {
    let runs = vec![Run { offsets: Offset(range.start)..Offset(range.end), is_gap: false }];
    QueueChange::Acquire(Acquire { holder: Holder(1), lock_ms, in_flight_max: 99, runs })
}

fn ack(range: Range<u64>, kind: AckType) -> Ack {
    Ack { offsets: Offset(range.start)..Offset(range.end), kind }
}

fn acknowledge(ack: Ack) -> QueueChange {
    QueueChange::Acknowledge { holder: Holder(1), lock_ms: 0, deliveries_max: 4, acks: vec![ack] }
}

fn records_of(batch: &Bytes) -> Vec<Record> {
    batch::unpack(batch).unwrap().iter().flat_map(batch::records).collect()
}

/// A log with holes, markers, and aborted, compressed and compacted batches.
#[derive(Default)]
struct Log {
    batches: Vec<ReadBatch>,
    aborts: Vec<Abort>,
    /// The offsets that a worker must get.
    records: BTreeSet<u64>,
    tail: Offset,
}

impl Log {
    fn grow(&mut self, rng: &mut StdRng) {
        let (plain, producer) = (large(rng.gen_range(1..7), rng.gen_range(0..60)), (ProducerId(1), 0));
        let (first, kind) = (self.tail.plus(rng.gen_bool(0.2).into()), rng.gen_range(0..9));
        let mut stamped = Vec::from(match kind {
            0 => batch::empty_batch(first..first.plus(3)),
            1 => batch::marker(producer, true, TimestampMs(1)),
            2 | 3 => batch::in_transaction(&plain, producer, 0),
            4 => gzipped(&plain),
            _ => plain,
        });
        batch::stamp(&mut stamped, first, Term(1));
        let mut read = ReadBatch::of(stamped.into(), TimestampMs(1), 0).unwrap();
        if kind > 3 && rng.gen_bool(0.4) {
            let open = OpenBatch::of(&read.batch).unwrap();
            let mut kept = open.records().unwrap();
            kept.retain(|record| record.offset == first || rng.gen_bool(0.5));
            read = read.with_batch(open.with_only(&kept).remove(0));
        }
        match kind {
            0 | 1 => {}
            2 => self.aborts.push(Abort { producer: producer.0, first, marker: read.end() }),
            _ => self.records.extend(records_of(&read.batch).iter().map(|record| record.offset.0)),
        }
        self.tail = read.end();
        self.batches.push(read);
    }

    /// Selects with a random budget, and returns the offsets that were locked.
    fn poll(&self, rng: &mut StdRng, partition: &mut PartitionMachine) -> Vec<u64> {
        let (queue, capacity) = (partition.view().queue("g").unwrap().clone(), rng.gen_range(1..16_u64));
        let released = queue.spans().iter().find(|span| span.is_available()).map(|span| span.offsets.start);
        let unread = Some(queue.first_unread()).filter(|at| *at < self.tail && queue.in_flight() < capacity);
        let Some(from) = released.or(unread) else { return Vec::new() };
        let read = Vec::from_iter(self.batches.iter().filter(|it| it.end() > from).take(rng.gen_range(1..6)).cloned());
        let (records_max, bytes_max, decompresses) = (rng.gen_range(1..12), rng.gen_range(0..600), rng.gen_bool(0.5));
        let selection = Selection::new(queue, from, capacity, 4, Budget::new(records_max, bytes_max), decompresses);
        let Selection { runs, batches, .. } = selection.among(&read, &self.aborts).unwrap();
        assert_eq!(runs.first().map(|run| run.offsets.start), Some(from), "each read makes progress");
        for run in &runs {
            assert!(each(&run.offsets).all(|at| self.records.contains(&at) != run.is_gap), "{run:?} is mislabelled");
        }

        let acquire = Acquire { holder: Holder(1), lock_ms: 0, in_flight_max: capacity as u32, runs };
        let deliveries = apply(partition, QueueChange::Acquire(acquire));
        let locked = Vec::from_iter(deliveries.iter().flat_map(|it| each(&it.offsets)));
        let sent = Vec::from_iter(batches.iter().flat_map(|it| records_of(&it.batch)));
        assert_eq!(Vec::from_iter(sent.iter().map(|it| it.offset.0)), locked, "exactly the locked records are sent");
        let is_packed = batches.iter().any(|it| batch::is_packed(&it.batch));
        assert!(!(decompresses && is_packed));
        assert!(locked.len() <= records_max);
        if locked.len() > 1 {
            assert!(is_packed || sent.iter().flat_map(|it| &it.value).map(Bytes::len).sum::<usize>() <= bytes_max);
            assert!(deliveries.iter().all(|it| it.count < 4), "a last delivery goes alone");
        }
        locked
    }
}

fn apply(partition: &mut PartitionMachine, change: QueueChange) -> Vec<Delivery> {
    let stamp = EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) };
    Delivery::decode_all(&partition.apply(stamp, &command(change)).answer).expect("it is not rejected")
}

#[test]
fn selections_deliver_every_record_and_nothing_else_within_their_budgets() {
    for seed in 0..100 {
        println!("seed {seed}");
        let (mut rng, mut log) = (StdRng::seed_from_u64(seed), Log::default());
        (0..10).for_each(|_| log.grow(&mut rng));
        let mut partition = PartitionMachine::new(PartitionSettings::new(GroupId(1)));
        partition.tail = log.tail;
        apply(&mut partition, OPEN);
        let (mut held, mut delivered, mut polls) = (Vec::<u64>::new(), BTreeSet::<u64>::new(), 0..2_000);
        while partition.view().queue("g").unwrap().start() < log.tail {
            polls.next().expect("the queue drains");
            held.extend(log.poll(&mut rng, &mut partition));
            delivered.extend(&held);
            for offset in Vec::from_iter(held.extract_if(.., |_| rng.gen_bool(0.5))) {
                let kind = if rng.gen_bool(0.5) { AckType::Accept } else { AckType::Release };
                apply(&mut partition, acknowledge(ack(offset..offset + 1, kind)));
            }
            let all = Offset::ZERO..log.tail;
            apply(&mut partition, QueueChange::Archive { offsets: vec![all] });
        }
        assert_eq!(delivered, log.records);
    }
}

#[test]
fn durations_follow_iso_8601() {
    let parse = |text: &str| QueueStart::parse(&format!("by_duration:{text}"));
    for (text, ms) in [("P2D", 172_800_000), ("P1DT2H3M4.5678S", 93_784_567), ("pt90m", 5_400_000), ("PT0,5S", 500)] {
        assert_eq!(parse(text), Some(QueueStart::Ago { ms }), "{text}");
    }
    for text in " P PT P1DT 1D P1M P1W PT1 PTS PT1S1M PT1.5H PT1.xS -PT1S PT-1S P999999999999D".split(' ') {
        assert_eq!(parse(text), None, "{text}");
    }
    assert_eq!([62_usize, 63].map(|digits| parse(&format!("P{:0digits$}D", 1)).is_some()), [true, false]);
}

/// The leader of the topic `t`. Its four records have values of 1, 2,000, 3 and 4 bytes.
struct Leader {
    stub: ServingNode,
    target: Target,
}

impl Leader {
    /// Group `g` has these settings, and has made these changes before the last record was appended.
    async fn with(settings: &[&str], changes: &[QueueChange]) -> Leader {
        let stub = ServingNode::among(1).await;
        let raft_group = stub.topic("t", 1, 1)[0];
        stub.driver().group(raft_group).set_time(TimestampMs(1));
        let values = settings.iter().map(|it| it.split_once('=').unwrap());
        let values = Vec::from_iter(values.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
        stub.service.consumer_groups().configure_group("g", &values, false).await.unwrap();
        [1, 2_000, 3].into_iter().for_each(|bytes| stub.append(raft_group, large(1, bytes)));
        [OPEN].iter().chain(changes).for_each(|change| stub.agree(raft_group, &command(change.clone())));
        stub.append(raft_group, large(1, 4));
        let target = stub.service.target_for(Operation::Read, "t", 0).await.unwrap();
        Leader { stub, target }
    }

    async fn with_three_rejected(settings: &[&str]) -> Leader {
        Leader::with(settings, &[lock(0..3, 0), acknowledge(ack(0..3, AckType::Reject))]).await
    }

    fn counts(&self) -> QueueCounts {
        let view = self.stub.driver().group(self.target.group()).agreed();
        view.partition().unwrap().queue("g").unwrap().counts(Offset(4))
    }

    async fn poll(&self) -> Result<Vec<u64>, ServiceError> {
        let (group, holder, targets, wait) = ("g".into(), Holder(2), vec![self.target.clone()], Duration::ZERO);
        let request =
            AcquireRequest { group, holder, targets, records_max: 3, bytes_max: 9_999, wait, is_native: true };
        let acquired = at_once(self.stub.service.queues().acquire(&request, std::future::pending())).await.remove(0)?;
        Ok(acquired.deliveries.iter().flat_map(|it| each(&it.offsets)).collect())
    }

    /// Runs the background task until it has searched all partitions.
    async fn run_upkeep(&self) {
        let mut task = QueueUpkeep::new(self.stub.service.clone());
        for _ in 0..20 {
            task.tick(&Tick::now(&self.stub.router)).await;
        }
        settle().await;
    }

    /// One attempt, without the pause after a failure.
    async fn archive_failed(&self) {
        let (leadership, group) = (self.stub.router.leadership(self.target.group()).unwrap(), Arc::<str>::from("g"));
        tokio::select! {
            biased;
            () = self.stub.service.queues().archive_failed(leadership, &group) => {}
            () = settle() => {}
        }
    }

    async fn letters(&self, raft_group: GroupId) -> Vec<Record> {
        let outcome = self.stub.router.read(raft_group, Offset::ZERO, 1 << 20).await;
        let Ok(ReadOutcome::Batches(batches)) = outcome else { panic!("there are no letters") };
        batches.iter().flat_map(|read| records_of(&read.batch)).collect()
    }
}

fn value_sizes(letters: &[Record]) -> Vec<Option<usize>> {
    letters.iter().map(|letter| letter.value.as_ref().map(Bytes::len)).collect()
}

#[tokio::test]
async fn each_setting_reaches_the_queue() {
    let settings = [
        "share.session.timeout.ms=7000",
        "share.heartbeat.interval.ms=200",
        "share.record.lock.duration.ms=1000",
        "share.delivery.count.limit=100",
        "share.partition.max.record.locks=1",
        "share.renew.acknowledge.enable=false",
        "share.auto.offset.reset=earliest",
        "share.isolation.level=read_committed",
        DEAD_LETTERS,
        COPIES,
    ];
    let expected = QueueSettings {
        session_ms: 7_000,
        heartbeat_ms: 200,
        lock_ms: 1_000,
        deliveries_max: 100,
        in_flight_max: 1,
        may_renew: false,
        start: Some(QueueStart::Earliest),
        reads_committed: Some(true),
        dead_letters: Some("dead".into()),
        copies_records: true,
        keeps_failed: false,
    };
    let leader = Leader::with(&settings, &[]).await;
    assert_eq!(leader.stub.service.queues().queue_settings("g"), expected);
    let other = leader.stub.service.queues().queue_settings("other");
    assert!(matches!(other, QueueSettings { may_renew: true, start: None, reads_committed: None, .. }));
    assert_eq!(leader.stub.service.consumer_groups().configured_groups().await.unwrap(), [Arc::<str>::from("g")]);
    assert_eq!(leader.poll().await.unwrap(), [0]);
}

#[tokio::test]
async fn an_empty_poll_writes_nothing() {
    let full = Leader::with(&["share.partition.max.record.locks=3"], &[lock(0..3, 9)]).await;
    let drained = Leader::with(&[], &[]).await;
    drained.stub.trim(drained.target.group(), 4);
    for leader in [full, drained] {
        assert!(leader.poll().await.unwrap().is_empty());
        assert!(leader.stub.proposed(leader.target.group()).is_empty());
    }
}

#[tokio::test]
async fn records_leave_only_once_their_locks_are_committed() {
    let leader = Leader::with(&[], &[]).await;
    leader.stub.set_majority(leader.target.group(), false);
    assert!(leader.poll().await.is_err());
    leader.stub.set_majority(leader.target.group(), true);
    assert_eq!(leader.poll().await.unwrap(), [0, 1, 2]);
}

#[tokio::test]
async fn an_acknowledgement_reports_why_it_was_not_applied() {
    use AckType::{Accept, Renew};
    let leader = Leader::with(&["share.renew.acknowledge.enable=false"], &[lock(0..2, 9)]).await;
    for (acks, expected) in [
        (vec![ack(0..0, Accept)], None),
        (vec![ack(0..2, Accept), ack(1..2, Accept)], None),
        (vec![ack(0..1, Renew)], None),
        (vec![ack(0..3, Accept)], Some(AckOutcome::NotHeld { is_finished: false })),
        (vec![ack(0..1, Accept), ack(1..2, Accept)], Some(AckOutcome::Applied { lock_ms: 30_000 })),
        (vec![ack(0..2, Accept)], Some(AckOutcome::NotHeld { is_finished: true })),
    ] {
        match leader.stub.service.queues().acknowledge(&"g".into(), Holder(1), &leader.target, acks).await {
            Ok(submitted) => assert_eq!(Some(submitted.await.unwrap()), expected),
            Err(error) => assert!(expected.is_none() && matches!(error.cause, Cause::Invalid(_)), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_leader_ends_the_locks_that_are_due_or_whose_holder_left() {
    let leader = Leader::with(&[], &[lock(0..1, 0), lock(1..3, u32::MAX)]).await;
    leader.run_upkeep().await;
    assert_eq!(leader.counts(), QueueCounts { waiting: 2, locked: 2, failed: 0 });
    assert_eq!(leader.stub.driver().group(leader.target.group()).records.bound_to, Some(Term(1)));
    for (holder, locked) in [(2, 2), (1, 0)] {
        leader.stub.service.queues().release_all(&"g".into(), Holder(holder), &leader.target).await;
        assert_eq!(leader.counts().locked, locked);
    }
}

#[tokio::test]
async fn without_a_dead_letter_topic_failed_records_are_kept_unless_the_group_drops_them() {
    for (setting, failed) in [("errors.deadletterqueue.topic.name=", 3), ("errors.drop.failed.records.enable=true", 0)]
    {
        let leader = Leader::with_three_rejected(&[setting]).await;
        leader.run_upkeep().await;
        leader.archive_failed().await;
        assert_eq!(leader.counts(), QueueCounts { waiting: 1, locked: 0, failed }, "{setting}");
    }
}

#[tokio::test]
async fn kept_records_take_no_lock_away_and_requeued_ones_add_none() {
    let one_lock = ["share.partition.max.record.locks=1"];
    assert_eq!(Leader::with_three_rejected(&one_lock).await.poll().await.unwrap(), [3]);

    let requeue = QueueChange::Settle { key: IdempotencyKey([1; 16]), action: Settlement::Requeue };
    let leader = Leader::with(&one_lock, &[lock(0..3, 0), acknowledge(ack(0..3, AckType::Reject)), requeue]).await;
    assert_eq!(leader.poll().await.unwrap(), [0]);
    // The append makes the stub publish its view.
    leader.stub.append(leader.target.group(), small(1));
    assert!(leader.poll().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_leader_that_has_not_heard_of_the_dead_letter_topic_drops_no_record() {
    let leader = Leader::with_three_rejected(&[]).await;
    let (dead, stale) = (leader.stub.topic("dead", 1, 1)[0], leader.stub.router.catalog_view().borrow().clone());
    let (name, value) = DEAD_LETTERS.split_once('=').unwrap();
    leader
        .stub
        .service
        .consumer_groups()
        .configure_group("g", &[(name.into(), Some(value.into()))], false)
        .await
        .unwrap();
    leader.stub.driver().group(GroupId::CATALOG).edit_view(|view| *view = stale);
    assert_eq!(leader.stub.service.queues().queue_settings("g").dead_letters, None);
    leader.archive_failed().await;
    assert_eq!(leader.letters(dead).await.len(), 3);
}

#[tokio::test]
async fn a_failed_record_stays_until_its_letter_is_committed() {
    let leader = Leader::with_three_rejected(&[DEAD_LETTERS]).await;
    leader.archive_failed().await;
    assert_eq!(leader.stub.logged("cannot write dead letters").len(), 1, "the topic is missing");
    let dead = leader.stub.topic("dead", 1, 1)[0];
    for (has_majority, failed) in [(false, 3), (true, 0)] {
        leader.stub.set_majority(dead, has_majority);
        leader.archive_failed().await;
        assert_eq!(leader.counts().failed, failed);
    }
    let letters = leader.letters(dead).await;
    assert_eq!(value_sizes(&letters), [None; 3], "records are not copied by default");
    let headers = letters[2].headers.clone();
    let headers = headers.map(|it| format!("{}={}", it.key_text(), it.value.as_ref().unwrap().escape_ascii()));
    let expected =
        ["topic=t", "partition=0", "offset=2", "group=g", "delivery.count=1", "message=rejected by a worker"];
    assert_eq!(Vec::from_iter(headers), expected.map(|header| format!("__dlq.errors.{header}")));
}

#[tokio::test]
async fn a_trimmed_or_oversized_record_holds_up_no_other_letter() {
    let leader = Leader::with_three_rejected(&[DEAD_LETTERS, COPIES]).await;
    let dead = leader.stub.topic("dead", 1, 1)[0];
    leader.stub.trim(leader.target.group(), 1);
    leader.stub.limit_batches("dead", 1_500);
    leader.archive_failed().await;
    assert_eq!((leader.counts().failed, leader.stub.logged("cannot write dead letters").len()), (1, 1));
    // The append makes the stub publish its view.
    leader.stub.append(leader.target.group(), small(1));
    leader.stub.limit_batches("dead", 3_000);
    leader.archive_failed().await;
    assert_eq!(value_sizes(&leader.letters(dead).await), [None, Some(3), Some(2_000)]);
    assert_eq!(leader.counts().failed, 0);
}

#[tokio::test]
async fn a_topic_does_not_receive_its_own_dead_letters() {
    let leader = Leader::with_three_rejected(&["errors.deadletterqueue.topic.name=t"]).await;
    leader.archive_failed().await;
    assert!(leader.stub.proposed(leader.target.group()).is_empty());
}
