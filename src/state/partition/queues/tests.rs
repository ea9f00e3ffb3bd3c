//! The rules of queues, their formats, and a model that keeps each record by itself.

mod requeues;
mod tallies;

use super::AckType::{Accept, Reject, Release, Renew, Return};
use super::*;
use crate::codec::Reader;
use crate::partition::{IdempotencyKey, PartitionCommand, PartitionSettings};
use balsa_common::ids::{GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_group::machine::{EntryStamp, StateMachine};
use bytes::BytesMut;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use std::ops::Range;

fn offsets(range: Range<u64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

fn each(offsets: &Range<Offset>) -> Range<u64> {
    offsets.start.0..offsets.end.0
}

fn open(start: u64) -> QueueChange {
    QueueChange::Open { start: Offset(start) }
}

fn acquire(holder: u64, range: Range<u64>) -> QueueChange {
    let runs = vec![Run { offsets: offsets(range), is_gap: false }];
    QueueChange::Acquire(Acquire { holder: Holder(holder), lock_ms: 9, in_flight_max: u32::MAX, runs })
}

fn ack(holder: u64, acks: &[(Range<u64>, AckType)]) -> QueueChange {
    let acks = acks.iter().map(|(range, kind)| Ack { offsets: offsets(range.clone()), kind: *kind }).collect();
    QueueChange::Acknowledge { holder: Holder(holder), lock_ms: 8, deliveries_max: 2, acks }
}

fn expire(lock: u64) -> QueueChange {
    QueueChange::Expire { locks: [lock].into(), deliveries_max: 2 }
}

fn archive(range: Range<u64>) -> QueueChange {
    QueueChange::Archive { offsets: vec![offsets(range)] }
}

/// The offset and delivery count of each record that was locked.
type Outcome = Result<Vec<(u64, u8)>, Rejection>;

struct Story(PartitionMachine);

impl Story {
    /// So many records, and a queue of group `g` after these changes.
    fn of(tail: u64, changes: &[QueueChange]) -> Story {
        let mut story = Story(PartitionMachine::new(PartitionSettings::new(GroupId(4))));
        story.0.tail = Offset(tail);
        for change in [&[open(0)][..], changes].concat() {
            story.run(change).unwrap();
        }
        story
    }

    fn apply(&mut self, command: &Bytes) -> (CommandResult, Bytes) {
        let applied =
            self.0.apply(EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) }, command);
        (applied.result, applied.answer)
    }

    fn run_for(&mut self, group: &str, change: QueueChange) -> Outcome {
        let before = self.0.queues.clone();
        let (result, answer) = self.apply(&QueueCommand { group: group.into(), change }.encode());
        if let CommandResult::Rejected(rejection) = result {
            assert_eq!(self.0.queues, before, "a rejection has no effect");
            return Err(rejection);
        }
        if let Some(queue) = self.0.view().queue(group) {
            assert!(matches!(result, CommandResult::Done { value, .. } if value == queue.start().0), "{result}");
        }
        let deliveries = Delivery::decode_all(&answer).unwrap();
        Ok(deliveries.iter().flat_map(|it| each(&it.offsets).map(move |offset| (offset, it.count))).collect())
    }

    fn run(&mut self, change: QueueChange) -> Outcome {
        self.run_for("g", change)
    }

    fn trim(&mut self, offset: u64) {
        self.apply(&PartitionCommand::TrimTo { offset: Offset(offset) }.encode());
    }

    fn queue(&self) -> Arc<Queue> {
        self.0.view().queue("g").unwrap().clone()
    }

    fn assert_restored(&self) {
        assert_eq!(PartitionMachine::restore(&self.0.snapshot()).as_ref(), Ok(&self.0));
    }
}

#[test]
fn a_record_has_one_holder_and_only_that_holder_acknowledges_it() {
    let mut story = Story::of(9, &[acquire(1, 0..2)]);
    assert_eq!(story.run(acquire(2, 0..3)), Ok(vec![(2, 1)]));
    assert_eq!(story.run(ack(1, &[(0..1, Accept), (1..3, Release)])), Err(Rejection::NotFound));
    story.run(ack(1, &[(0..1, Accept), (1..2, Release)])).unwrap();
    assert_eq!(story.run(acquire(2, 0..3)), Ok(vec![(1, 2)]));
    assert_eq!(story.run(ack(1, &[(0..1, Accept)])), Err(Rejection::Exists));
    assert_ne!(Holder::of_member("a"), Holder::of_member("b"));
}

#[test]
fn a_late_expiry_misses_a_renewal_the_next_holder_and_the_next_queue() {
    for since in [
        vec![ack(1, &[(0..1, Renew)])],
        vec![expire(1), acquire(2, 0..1)],
        vec![expire(1), QueueChange::Delete, open(0), acquire(1, 0..1)],
    ] {
        let mut story = Story::of(1, &[vec![acquire(1, 0..1)], since, vec![expire(1)]].concat());
        assert_eq!(story.run(QueueChange::Delete), Err(Rejection::Conflict { wanted: 0, actual: 1 }));
        story.run(expire(2)).unwrap();
        story.run(QueueChange::Delete).unwrap();
        assert_eq!(story.run(acquire(1, 0..1)), Err(Rejection::NotFound));
    }
}

#[test]
fn the_start_passes_a_failed_record_only_once_it_is_archived() {
    let mut story = Story::of(9, &[acquire(1, 0..4), archive(0..4), ack(1, &[(0..1, Reject), (1..2, Accept)])]);
    assert_eq!(story.queue().counts(Offset(9)), QueueCounts { waiting: 5, locked: 2, failed: 1 });
    assert_eq!(story.queue().start(), Offset(0));
    story.run(archive(0..4)).unwrap();
    assert_eq!(story.queue().start(), Offset(2));
}

#[test]
fn a_trim_drops_waiting_records_and_lets_workers_finish_theirs() {
    let mut story = Story::of(9, &[acquire(1, 0..4), ack(1, &[(0..2, Return)])]);
    assert_eq!(story.queue().counts(Offset(9)).waiting, 7);
    story.trim(5);
    assert_eq!(story.queue().start(), Offset(2));
    story.run(ack(1, &[(2..3, Accept), (3..4, Release)])).unwrap();
    assert_eq!(story.run(acquire(1, 0..6)), Ok(vec![(5, 1)]));
}

#[test]
fn a_restore_returns_locked_records_without_counting_their_delivery() {
    let mut story = Story::of(9, &[acquire(1, 0..4), ack(1, &[(2..3, Release), (3..4, Reject)])]);
    story.trim(1);
    story.apply(&PartitionCommand::TakenOver { leap: 1 }.encode());
    assert_eq!(story.run(ack(1, &[(1..2, Accept)])), Err(Rejection::NotFound));
    assert_eq!(story.run(acquire(2, 0..4)), Ok(vec![(1, 1), (2, 2)]));
}

#[test]
fn other_groups_cannot_take_the_reserve_of_a_group() {
    let (mut story, mut taken) = (Story::of(20_000, &[QueueChange::Delete]), Vec::new());
    for number in 0..QUEUES_MAX {
        let group = format!("{number:0CONSUMER_NAME_BYTES_MAX$}");
        story.run_for(&group, open(0)).unwrap();
        taken.push(story.run_for(&group, acquire(1, 0..20_000)).unwrap().len());
    }
    assert_eq!(taken, [vec![10_000; 4], vec![9_152], vec![256; 59]].concat());
    assert_eq!(story.run(open(0)), Err(Rejection::LimitReached { which: 10, limit: 64 }));
    let view = story.0.view();
    let (first, _) = view.all_queues().next().unwrap();
    assert_eq!(view.queues.as_ref().unwrap().capacity(first, 9_999), 256);
    story.assert_restored();

    let queues = Story::of(10_000, &[acquire(1, 0..10_000)]).0.queues.unwrap();
    let full = ["a", "b", "c", "d"].map(|group| (Arc::<str>::from(group), queues.by_group["g"].clone()));
    let queues = Queues { by_group: full.into(), last_lock: 1, sizes: None };
    assert_eq!(["a", "e"].map(|group| queues.capacity(group, 9_999)), [9_999, 9_152], "only others count");
}

/// Little-endian numbers, each written as `value` for one byte, or as `value:bytes`.
fn golden(fields: &str) -> Bytes {
    let field = |field: &str| {
        let (value, len) = field.split_once(':').unwrap_or((field, "1"));
        value.parse::<u64>().unwrap().to_le_bytes().into_iter().take(len.parse().unwrap())
    };
    fields.split_whitespace().flat_map(field).collect()
}

#[test]
fn commands_have_their_golden_bytes_and_malformed_ones_are_rejected() {
    let command = |fields: &str| golden(&format!("22 1:2 103 {fields}"));
    let acks = [(0..1, Accept), (1..2, Release), (2..3, Reject), (3..4, Renew), (4..5, Return)];
    for (change, fields) in [
        (open(3), "1 3:8"),
        (acquire(7, 3..5), "2 7:8 9:4 4294967295:4 1:4 3:8 5:8 0"),
        (ack(7, &acks), "3 7:8 8:4 2 5:4 0:8 1:8 1 1:8 2:8 2 2:8 3:8 3 3:8 4:8 4 4:8 5:8 5"),
        (expire(6), "4 2 1:4 6:8"),
        (archive(3..5), "5 1:4 3:8 5:8 0"),
        (QueueChange::Reset { start: Offset(3) }, "6 3:8"),
        (QueueChange::Delete, "7"),
    ] {
        let decoded = PartitionCommand::Queue(QueueCommand { group: "g".into(), change });
        assert_eq!(decoded.encode(), command(fields));
        assert_eq!(PartitionCommand::decode(&command(fields)), Ok(decoded));
    }
    for (fields, fault) in [
        ("14", "unknown change"),
        ("8 1:4 0", "change of another kind"),
        ("7 0", "too long"),
        ("1 3:7", "too short"),
        ("5 1:4 3:8 3:8 0", "empty range"),
        ("5 2:4 0:8 2:8 0 1:8 3:8 0", "overlap"),
        ("5 1:4 0:8 1:8 1", "tag of an archive"),
        ("2 7:8 9:4 9:4 1:4 0:8 1:8 2", "tag of a run"),
        ("2 7:8 9:4 9:4 1:4 0:8 10:8 1", "beyond the log"),
        ("3 7:8 8:4 2 1:4 0:8 1:8 6", "type of an acknowledgement"),
    ] {
        let (result, _) = Story::of(9, &[]).apply(&command(fields));
        assert_eq!(result, CommandResult::Rejected(Rejection::Malformed), "{fault}");
    }
}

#[test]
fn a_snapshot_has_its_golden_bytes() {
    let acks = ack(7, &[(0..1, Return), (1..2, Release), (2..3, Reject), (3..4, Accept)]);
    let story = Story::of(9, &[acquire(7, 0..6), expire(1), acquire(7, 0..6), acks]);
    let queues = "3:8 1:4 1:2 103 6:8 4:4  0:8 1:2 1 0  1:8 1:2 2 2  2:8 1:2 2 3  4:8 2:2 2 1 7:8 2:8 9:4";
    let (snapshot, mut encoded) = (story.0.snapshot(), BytesMut::new());
    story.0.queues.as_ref().unwrap().encode(&mut encoded);
    assert_eq!(encoded, golden(queues));
    // After the version and seven numbers, all other parts are empty.
    assert_eq!((snapshot[0], snapshot.slice(57..)), (7, golden(&format!("0:4 0:4 0 0:4 0:8 0 0 0 0 {queues}"))));
    assert_eq!(story.0.snapshot_bytes(), 4 * 32);
}

#[test]
fn a_snapshot_that_breaks_an_invariant_is_refused() {
    let queue = |fields: &str| format!("1:8 1:4 1:2 103 {fields}");
    for (fields, why) in [
        ("9223372036854775808:8 0:4".to_owned(), "last lock"),
        ("1:8 2:4 1:2 103 5:8 0:4 1:2 103 5:8 0:4".to_owned(), "out of order"),
        ("1:8 2:4 1:2 104 5:8 0:4 1:2 103 5:8 0:4".to_owned(), "out of order"),
        (queue("0:8 0:4"), "outside the log"),
        (queue("20001:8 0:4"), "outside the log"),
        (queue("5:8 1:4 1:8 0:2 1 0"), "invalid offsets"),
        (queue("5:8 1:4 1:8 5:2 1 0"), "invalid offsets"),
        (queue("5:8 1:4 18446744073709551614:8 5:2 1 0"), "invalid offsets"),
        (queue("5:8 2:4 1:8 2:2 1 0 2:8 1:2 1 2"), "invalid offsets"),
        (queue("5:8 1:4 1:8 1:2 1 4"), "record state"),
        (queue("5:8 1:4 1:8 1:2 1 1 7:8 2:8 9:4"), "invalid lock"),
        (queue("5:8 1:4 1:8 1:2 0 1 7:8 1:8 9:4"), "invalid lock"),
        (queue("20000:8 1:4 1:8 10001:2 1 0"), "too many"),
    ] {
        let error = Queues::decode(&mut Reader::new(&golden(&fields)), Offset(1)..=Offset(20_000)).unwrap_err();
        assert!(error.to_string().contains(why), "{fields}: {error}");
    }
}

/// A command that is often valid. The conformance suite uses it too.
pub fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> QueueCommand {
    let (group, view) = (Arc::<str>::from(if rng.gen_bool(0.9) { "g" } else { "h" }), partition.view());
    let start = Offset(rng.gen_range(0..view.tail.0 + 3) >> rng.gen_range(0..4_u32));
    // Any command of level 7 would end the tests of the versioned snapshot.
    let is_level_7 = partition.upgrade().is_none();
    let Some(queue) = view.queue(&group) else {
        let open = QueueChange::Open { start };
        let change = if is_level_7 && rng.gen_bool(0.5) { QueueChange::Create(Box::new(open)) } else { open };
        return QueueCommand { group, change };
    };
    if is_level_7 && rng.gen_bool(0.1) {
        let key = IdempotencyKey([rng.gen_range(0..30); 16]);
        let change = match Settlement::from_code(rng.gen_range(0..6)) {
            Ok(action) => QueueChange::Settle { key, action },
            Err(_) => QueueChange::Offer { key, offset: start },
        };
        return QueueCommand { group, change };
    }
    let span = queue.spans().choose(rng).filter(|_| rng.gen_bool(0.8));
    let lock = span.and_then(Span::lock).filter(|_| rng.gen_bool(0.9));
    let (holder, number) = lock.map_or((Holder(rng.gen_range(0..2)), 1), |lock| (lock.holder, lock.number));
    let (mut end, mut ranges) = (span.map_or(queue.next, |span| span.offsets.start), Vec::new());
    for _ in 0..[1, 1, 2, 3][rng.gen_range(0..4_usize)] {
        let first = end.plus(rng.gen_bool(0.2).into());
        end = first.plus(rng.gen_range(1..4));
        ranges.push(first..end);
    }
    let (lock_ms, deliveries_max) = (rng.gen_range(0..9), rng.gen_range(1..5));
    let change = match rng.gen_range(0..40) {
        0..12 => {
            let runs = ranges.into_iter().map(|offsets| Run { offsets, is_gap: rng.gen_bool(0.2) }).collect();
            QueueChange::Acquire(Acquire { holder, lock_ms, in_flight_max: rng.gen_range(0..20), runs })
        }
        12 => QueueChange::Tally { topic_partitions: 2, opens_at: Some(start).filter(|_| rng.gen_bool(0.5)) },
        13 | 14 => QueueChange::Explain { holder, offsets: ranges, reason: "why".into() },
        15..30 => {
            let any = |offsets| Ack { offsets, kind: AckType::from_code(rng.gen_range(1..=5)).unwrap() };
            QueueChange::Acknowledge { holder, lock_ms, deliveries_max, acks: ranges.into_iter().map(any).collect() }
        }
        30..33 => QueueChange::Expire { locks: [number, number + 2].into(), deliveries_max },
        33..37 => QueueChange::Archive { offsets: ranges },
        37 => QueueChange::Open { start },
        38 => QueueChange::Reset { start },
        _ => QueueChange::Delete,
    };
    QueueCommand { group, change }
}

const MODEL_TAIL: u64 = 40;

#[derive(Clone, Default)]
struct Model {
    next: u64,
    last_lock: u64,
    /// The delivery count and state of each record in flight.
    records: BTreeMap<u64, (u8, RecordState)>,
}

fn released(count: u8, limit: u8) -> RecordState {
    if count < limit {
        RecordState::Available
    } else {
        RecordState::Failed { is_rejected: false }
    }
}

impl Model {
    fn state(&self, offset: u64) -> Option<RecordState> {
        self.records.get(&offset).map(|record| record.1)
    }

    fn new_lock(&mut self, holder: Holder, duration_ms: u32) -> Lock {
        self.last_lock += 1;
        Lock { holder, number: self.last_lock, duration_ms }
    }

    fn acquire(&mut self, acquire: &Acquire) -> Outcome {
        let (lock, mut delivered) = (self.new_lock(acquire.holder, acquire.lock_ms), Vec::new());
        let mut in_flight = self.records.len();
        for (offset, is_gap) in acquire.runs.iter().flat_map(|run| each(&run.offsets).map(move |at| (at, run.is_gap))) {
            if offset >= MODEL_TAIL {
                return Err(Rejection::Malformed);
            }
            if offset == self.next && (is_gap || in_flight < acquire.in_flight_max as usize) {
                self.records.insert(offset, (0, RecordState::Available));
                (self.next, in_flight) = (offset + 1, in_flight + usize::from(!is_gap));
            }
            let Some(&(count, RecordState::Available)) = self.records.get(&offset) else { continue };
            self.records.remove(&offset);
            if !is_gap {
                self.records.insert(offset, (count + 1, RecordState::Locked(lock)));
                delivered.push((offset, count + 1));
            }
        }
        Ok(delivered)
    }

    fn acknowledge(&mut self, ack: &Ack, lock: Lock, limit: u8) -> Result<(), Rejection> {
        let is_held = |at: u64| matches!(self.state(at), Some(RecordState::Locked(it)) if it.holder == lock.holder);
        let is_over = |at: u64| at < self.next && matches!(self.state(at), None | Some(RecordState::Failed { .. }));
        if !each(&ack.offsets).all(is_held) {
            return Err(if each(&ack.offsets).all(is_over) { Rejection::Exists } else { Rejection::NotFound });
        }
        for offset in each(&ack.offsets) {
            let Some((count, RecordState::Locked(held))) = self.records.remove(&offset) else { unreachable!() };
            let record = match ack.kind {
                Accept => continue,
                Release => (count, released(count, limit)),
                Reject => (count, RecordState::Failed { is_rejected: true }),
                Renew => {
                    (count, RecordState::Locked(Lock { duration_ms: held.duration_ms.max(lock.duration_ms), ..lock }))
                }
                Return => (count - 1, RecordState::Available),
            };
            self.records.insert(offset, record);
        }
        Ok(())
    }

    /// After a rejection, the model is to be discarded.
    fn run(&mut self, change: &QueueChange) -> Outcome {
        let locked = self.records.values().filter(|record| matches!(record.1, RecordState::Locked(_))).count() as u64;
        match change {
            QueueChange::Acquire(acquire) => return self.acquire(acquire),
            QueueChange::Acknowledge { holder, lock_ms, deliveries_max, acks } => {
                let lock = self.new_lock(*holder, *lock_ms);
                acks.iter().try_for_each(|ack| self.acknowledge(ack, lock, *deliveries_max))?;
            }
            QueueChange::Expire { locks, deliveries_max } => {
                for (count, state) in self.records.values_mut() {
                    if matches!(*state, RecordState::Locked(lock) if locks.contains(&lock.number)) {
                        *state = released(*count, *deliveries_max);
                    }
                }
            }
            QueueChange::Archive { offsets } => self.records.retain(|at, record| {
                !(matches!(record.1, RecordState::Failed { .. }) && offsets.iter().any(|it| each(it).contains(at)))
            }),
            QueueChange::Reset { .. } if locked > 0 => return Err(Rejection::Conflict { wanted: 0, actual: locked }),
            QueueChange::Reset { start } => (self.next, self.records) = (start.0.min(MODEL_TAIL), BTreeMap::new()),
            QueueChange::Open { .. }
            | QueueChange::Delete
            | QueueChange::Tally { .. }
            | QueueChange::TallyAdded { .. }
            | QueueChange::Explain { .. } => {}
            QueueChange::Settle { .. } | QueueChange::Offer { .. } | QueueChange::Create(_) => {
                unreachable!("the model's partition stays below level 7")
            }
        }
        Ok(Vec::new())
    }
}

#[test]
fn spans_behave_like_single_records() {
    let mut redeliveries = 0;
    for seed in 0..60 {
        let (mut rng, mut story, mut model) =
            (StdRng::seed_from_u64(seed), Story::of(MODEL_TAIL, &[]), Model::default());
        for _ in 0..200 {
            let (change, mut changed) = (random_command(&mut rng, &story.0).change, model.clone());
            if change == QueueChange::Delete {
                story.trim(story.queue().start().0 + 2);
            } else {
                let expected = changed.run(&change);
                assert_eq!(story.run(change.clone()), expected, "seed {seed}: {change:?}");
                let Ok(delivered) = expected else { continue };
                redeliveries += delivered.iter().filter(|(_, count)| *count > 1).count();
                model = changed;
            }
            let (start, queue) = (story.0.start.0, story.queue());
            model.records.retain(|offset, record| *offset >= start || record.1 != RecordState::Available);
            model.next = model.next.max(start);
            let spans = queue.spans();
            let records = spans.iter().flat_map(|it| each(&it.offsets).map(move |at| (at, (it.deliveries, it.state))));
            assert_eq!(Vec::from_iter(records), Vec::from_iter(model.records.clone()), "seed {seed}: {change:?}");
            assert_eq!(queue.first_unread().0, model.next, "seed {seed}: {change:?}");
            let begins_span = |at: &&u64| model.records.get(&at.wrapping_sub(1)) != model.records.get(*at);
            assert_eq!(spans.len(), model.records.keys().filter(begins_span).count(), "equal neighbours are merged");
            assert!(spans.chunks(1).all(|one| queue.overlapping(&one[0].offsets) == one), "seed {seed}");
            story.assert_restored();
        }
    }
    assert!(redeliveries > 50, "only {redeliveries} redeliveries");
}
