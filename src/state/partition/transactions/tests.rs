//! Rules of transactions in a partition.

use super::*;
use crate::partition::{tests::batch as plain, Begin, CompactionCommand, Keep, PartitionCommand, PartitionSettings};
use balsa_common::ids::{GroupId, Revision, Term};
use balsa_common::limits::ABORT_PAGE_LEN;
use balsa_common::results::TransactionRejection::{Concurrent, InvalidState};
use balsa_group::entry;
use balsa_group::machine::EntryStamp;
use balsa_storage::segments::{Erasure, ReadBatch};
use bytes::Bytes;
use rand::{rngs::StdRng, Rng};

fn begin(producer: u64, number: u64) -> Bytes {
    TransactionCommand::Begin { producer: ProducerId(producer), epoch: 1, number }.encoded()
}

/// Two records.
fn records(producer: u64, epoch: u16, sequence: i32) -> Bytes {
    batch::in_transaction(&plain(None, 2), (ProducerId(producer), epoch), sequence)
}

fn produce(producer: u64, epoch: u16, sequence: i32) -> Bytes {
    TransactionCommand::Produce { batch: records(producer, epoch, sequence) }.encoded()
}

fn marker(producer: u64, number: u64, epoch: u16, decided_at: Option<u64>) -> Bytes {
    let commit = decided_at.map(|index| Decision { term: Term(1), index: LogIndex(index) });
    TransactionCommand::Marker(Marker { producer: ProducerId(producer), epoch, number, commit, time: TimestampMs(5) })
        .encoded()
}

/// For the conformance suite.
pub fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> Bytes {
    let (state, producer) = (partition.transactions.clone().unwrap_or_default(), rng.gen_range(30..34));
    let number =
        state.ended.get(&ProducerId(producer)).map_or(0, |it| it.number).wrapping_add(rng.gen_bool(0.9).into());
    match rng.gen_range(0..10) {
        0..3 => begin(producer, number),
        3..7 => produce(producer, 1, rng.gen_range(0..2) * 2),
        7..9 => marker(producer, number, 1, rng.gen::<bool>().then_some(number)),
        _ => TransactionCommand::StoreAborts(state.aborts.values().take(2).copied().collect()).encoded(),
    }
}

struct Story(PartitionMachine, u64);

impl Story {
    fn of(commands: impl IntoIterator<Item = Bytes>) -> Story {
        let mut story = Story(PartitionMachine::new(PartitionSettings::new(GroupId(4))), 0);
        commands.into_iter().for_each(|command| assert_eq!(story.run(command).err(), None));
        assert_eq!(PartitionMachine::restore(&story.0.snapshot()).as_ref(), Ok(&story.0));
        story
    }

    /// Whether the command appended a batch.
    fn run(&mut self, command: Bytes) -> Result<bool, Rejection> {
        self.1 += 1;
        let applied = self
            .0
            .apply(EntryStamp { index: LogIndex(self.1), term: Term(1), timestamp: TimestampMs(self.1) }, &command);
        match applied.result {
            CommandResult::Rejected(rejection) => Err(rejection),
            CommandResult::Appended { count, .. } => {
                assert_eq!(
                    batch::peek(&command[applied.batch_at.unwrap() as usize..]).unwrap().count as usize,
                    count as usize
                );
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn state(&self) -> Arc<Transactions> {
        self.0.view().transactions.unwrap()
    }

    fn aborts(&self, from: u64, end: u64) -> (Vec<Abort>, Vec<AbortPage>) {
        self.state().aborts_in(&(Offset(from)..Offset(end)))
    }

    fn trim(&mut self, offset: u64) {
        self.run(PartitionCommand::TrimTo { offset: Offset(offset) }.encode()).unwrap();
    }
}

#[test]
fn the_stable_offset_waits_for_the_oldest_transaction_with_records_and_is_never_below_the_start() {
    let mut story =
        Story::of([begin(1, 1), begin(2, 1), begin(3, 1), produce(2, 1, 0), produce(1, 1, 0), produce(2, 1, 2)]);
    assert_eq!(story.0.view().stable(), Offset(0));
    story.trim(1);
    assert_eq!(story.0.view().stable(), Offset(1));
    for (producer, decided_at, stable) in [(2, 9, 2), (1, 8, 8), (3, 10, 9)] {
        assert_eq!(story.run(marker(producer, 1, 1, Some(decided_at))), Ok(true));
        assert_eq!(story.0.view().stable(), Offset(stable));
    }
    assert_eq!(story.aborts(0, 9).0, [], "committed records stay visible");
}

#[test]
fn a_batch_needs_an_open_transaction_of_its_epoch() {
    let mut story = Story::of([begin(1, 1), produce(1, 1, 0)]);
    assert_eq!(story.run(produce(1, 1, 0)), Ok(false), "a retry");
    assert_eq!(story.run(produce(2, 1, 0)), Err(InvalidState.into()));
    assert_eq!(story.run(produce(1, 2, 0)), Err(InvalidState.into()));
    assert_eq!(
        story.run(PartitionCommand::ProduceOn { batch: plain(Some((1, 1, 2)), 1) }.encode()),
        Err(InvalidState.into())
    );
    let control = batch::marker((ProducerId(1), 1), true, TimestampMs(1));
    for batch in [plain(Some((1, 1, 2)), 1), batch::in_transaction(&control, (ProducerId(1), 1), 2), control] {
        assert_eq!(story.run(TransactionCommand::Produce { batch }.encoded()), Err(Rejection::Malformed));
    }
    story.run(marker(1, 1, 2, None)).unwrap();
    story.run(marker(1, 1, 1, None)).unwrap();
    assert_eq!(story.run(produce(1, 1, 2)), Err(Rejection::SessionEpochOld { epoch: 1, current: 2 }));
}

#[test]
fn late_and_repeated_commands_never_touch_another_transaction() {
    let mut story = Story::of([marker(1, 1, 1, None), marker(1, 2, 1, None), marker(1, 1, 1, None)]);
    assert_eq!(story.run(begin(1, 2)), Err(Concurrent.into()), "its marker overtook it");
    story.run(begin(1, 3)).unwrap();
    story.run(begin(1, 4)).unwrap();
    assert_eq!(story.run(begin(1, 3)), Err(Concurrent.into()));
    story.run(produce(1, 1, 0)).unwrap();
    story.run(begin(1, 4)).unwrap();
    assert_eq!(story.run(begin(1, 5)), Err(Concurrent.into()), "it would adopt the records");
    assert_eq!([3, 4, 4].map(|number| story.run(marker(1, number, 1, Some(7)))), [Ok(false), Ok(true), Ok(false)]);
}

#[test]
fn only_the_oldest_markers_are_forgotten() {
    let mut story = Story::of((0..=ENDED_MAX as u64).map(|producer| marker(5_000 - producer, 1, 1, None)));
    assert_eq!([5_000, 4_999].map(|producer| story.run(begin(producer, 1)).is_ok()), [true, false]);
}

#[test]
fn an_abort_covers_its_producers_batches_until_its_marker_is_trimmed() {
    let mut story = Story::of([begin(1, 1), begin(2, 1), produce(2, 1, 0), produce(1, 1, 0), marker(1, 1, 1, None)]);
    assert_eq!([(0, 2), (0, 3), (4, 5), (5, 9)].map(|(from, end)| story.aborts(from, end).0.len()), [0, 1, 1, 0]);
    let abort = story.aborts(0, 9).0[0];
    assert_eq!([4, 5].map(|from| abort.overlaps(&(Offset(from)..Offset(9)))), [true, false]);
    let batches = [(records(1, 1, 0), 2), (records(2, 1, 0), 2), (records(1, 1, 0), 5), (plain(Some((1, 1, 0)), 2), 2)];
    let read = |(batch, at)| ReadBatch { base_offset: Offset(at), ..ReadBatch::of(batch, TimestampMs(0), 0).unwrap() };
    assert_eq!(batches.map(|batch| abort.covers(&read(batch))), [true, false, false, false]);
    story.trim(4);
    assert_eq!(story.aborts(0, 9).0, [abort]);
    story.trim(5);
    assert_eq!(story.aborts(0, 9).0, []);
}

#[test]
fn a_pass_stays_below_the_stable_offset_and_frees_the_aborts() {
    let mut story = Story::of([begin(1, 1), produce(1, 1, 0), marker(1, 1, 1, None), begin(1, 2), produce(1, 1, 2)]);
    let (as_of, planned_at, erasure) = (Revision(1), LogIndex(1), Erasure::default());
    let pass = |through| {
        CompactionCommand::Begin(Begin { as_of, planned_at, through: Offset(through), delete_retention_ms: 0, erasure })
    };
    let commands = [pass(4), pass(3), CompactionCommand::Keep(Keep { pass: 1, to: Offset(3), ..Keep::default() })];
    assert_eq!(commands.map(|it| story.run(PartitionCommand::Compaction(it).encode()).is_ok()), [false, true, true]);
    assert_eq!(story.aborts(0, 9).0, []);
}

#[test]
fn old_aborts_move_into_a_page_that_readers_find() {
    let aborted = |n: u64| [begin(1, n + 1), produce(1, 1, 2 * n as i32), marker(1, n + 1, 1, None)];
    let mut story = Story::of((0..2 * ABORT_PAGE_LEN as u64 + 1).flat_map(aborted).chain([begin(2, 1)]));
    story.trim(3);
    let [due] = &story.state().pages_due()[..] else { panic!("one page is due, and the newest aborts stay") };
    assert_eq!(story.run(TransactionCommand::StoreAborts(due[1..].to_vec()).encoded()), Err(Rejection::NotFound));
    let [partial, store] = [&due[1..], due].map(|aborts| TransactionCommand::StoreAborts(aborts.to_vec()).encoded());
    story.run(store.clone()).unwrap();
    let end = due[ABORT_PAGE_LEN - 1].marker.0 + 1;
    let (in_state, pages) = story.aborts(0, end);
    assert_eq!(in_state, []);
    assert_eq!(pages[0].aborts(&entry::encode(TimestampMs(1), &[partial.into(), store.into()])).as_ref(), Some(due));
    assert_eq!([(0, 3), (end - 1, end), (end, end + 9)].map(|(from, end)| story.aborts(from, end).1.len()), [0, 1, 0]);

    let mut encoded = bytes::BytesMut::new();
    story.state().encode(&mut encoded);
    assert_eq!(encoded.len(), story.state().snapshot_bytes());
    assert!(
        Transactions::decode(&mut crate::codec::Reader::new(&encoded.freeze()), Offset(story.0.tail.0 - 1)).is_err()
    );
    story.trim(end);
    assert_eq!(story.aborts(0, end).1, []);
}

#[test]
fn a_transaction_opens_only_if_there_is_space_for_its_abort() {
    let (mut state, open) =
        (Transactions::default(), OpenTransaction { epoch: 0, number: 1, first: None, began: TimestampMs(0) });
    let opened =
        |mut state: Transactions| (0..9_999).take_while(|id| state.begin(ProducerId(*id), open).is_ok()).count();
    assert_eq!(opened(state.clone()), OPEN_TRANSACTIONS_MAX);
    for marker in (3..ABORTS_MAX as u64).map(Offset) {
        state.aborts.insert(marker, Abort { producer: ProducerId(1), first: marker, marker });
    }
    assert_eq!(opened(state), 3);
}

#[test]
fn a_restore_remembers_the_offsets_whose_outcome_it_may_have_changed() {
    let restore = || PartitionCommand::TakenOver { leap: 1 }.encode();
    let interrupted =
        |n: u64| [begin(1, n + 1), produce(1, 1, 2 * n as i32), restore(), marker(1, n + 1, 1, None), restore()];
    let state = Story::of((0..=INTERRUPTED_MAX as u64).flat_map(interrupted)).state();
    let doubtful = (0..10).filter(|offset| state.was_interrupted_before(Offset(*offset)));
    assert_eq!(Vec::from_iter(doubtful), [1, 2, 3, 4, 5, 7, 8], "the two oldest are merged");
}

#[test]
fn a_producer_that_may_have_outlived_its_topic_is_asked_to_resend() {
    let mut story = Story::of([begin(1, 1)]);
    assert_eq!(story.run(produce(1, 1, 2)), Err(Rejection::Conflict { wanted: 2, actual: 0 }));
}

#[test]
fn an_abort_that_names_a_decision_is_malformed() {
    const TERM_AT: usize = 1 + 8 + 8 + 2 + 8 + 1;
    let mut command = marker(1, 1, 1, None).to_vec();
    command[TERM_AT] = 1;
    assert_eq!(Story::of([]).run(command.into()), Err(Rejection::Malformed));
}

fn page(first: u64, last_marker: u64) -> (Offset, AbortPage) {
    (Offset(last_marker), AbortPage { index: LogIndex(1), first: Offset(first), last_marker: Offset(last_marker) })
}

#[test]
fn no_more_pages_are_stored_than_a_snapshot_may_have() {
    let most = ABORT_PAGES_MAX as u64;
    let mut state = Transactions { pages: (1..most).map(|at| page(0, at)).collect(), ..Transactions::default() };
    for (marker, fits) in [(Offset(most), true), (Offset(most + 1), false)] {
        let abort = Abort { producer: ProducerId(1), first: Offset(0), marker };
        state.aborts.insert(marker, abort);
        assert_eq!(state.store(LogIndex(2), &[abort]).is_ok(), fits);
    }
}

#[test]
fn the_offsets_in_a_snapshot_are_in_order_and_below_the_tail() {
    let loads = |state: &Transactions, tail| {
        let mut encoded = bytes::BytesMut::new();
        state.encode(&mut encoded);
        Transactions::decode(&mut crate::codec::Reader::new(&encoded.freeze()), Offset(tail)).is_ok()
    };
    let open = Story::of([begin(1, 1), produce(1, 1, 0)]).state();
    assert_eq!([0, 2].map(|tail| loads(&open, tail)), [false, true]);
    for (first, last_marker, is_valid) in [(3, 8, true), (3, 9, false), (8, 3, false), (0, 2, false)] {
        let pages = SharedMap::from_iter([page(0, 2), (Offset(8), page(first, last_marker).1)]);
        assert_eq!(loads(&Transactions { pages, ..Transactions::default() }, 9), is_valid, "{first} to {last_marker}");
    }
}
