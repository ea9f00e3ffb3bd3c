//! Rules of the transaction coordinator.

use super::CoordinatorCommand::{Abort, AbortAt, Add, Complete, End, Init, Offsets, Query};
use super::*;
use crate::consumers::machine::{BOUND_OF_ONE_TRANSACTION, BOUND_OF_TRANSACTIONAL_IDS};
use crate::consumers::{ConsumersCommand, ConsumersMachine, Generation, Member};
use crate::histories::{self, History, Step};
use balsa_common::ids::{LogIndex, Offset, Term};
use balsa_common::limits::{
    CONSUMERS_BYTES_MAX, TRANSACTIONAL_IDS_BYTES_MAX, TRANSACTIONAL_ID_KEPT_MS, TRANSACTION_STATE_BYTES_MAX,
};
use balsa_common::results::TransactionRejection::{Concurrent, Fenced, InvalidState, Stale, UnknownProducer};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{EntryStamp, StateMachine};
use bytes::Bytes;
use rand::{rngs::StdRng, Rng};

const INPUT: TopicPartition = (TopicId([1; 16]), 0);
const OUTPUT: TopicPartition = (TopicId([2; 16]), 3);

fn add(holder: &Holder) -> CoordinatorCommand {
    Add { holder: holder.clone(), partitions: vec![OUTPUT], group: Some("g".into()) }
}

fn offsets(holder: &Holder, member: Option<(u32, &str)>) -> CoordinatorCommand {
    let offsets =
        vec![OffsetCommit { topic: INPUT.0, partition: INPUT.1, offset: Offset(7), epoch: 1, text: "text".into() }];
    Offsets {
        holder: holder.clone(),
        group: "g".into(),
        member: member.map(|(number, id)| (number, id.into())),
        offsets,
    }
}

fn end(holder: &Holder, commits: bool) -> CoordinatorCommand {
    End { holder: holder.clone(), commits }
}

#[derive(Default)]
struct Story {
    machine: ConsumersMachine,
    now: u64,
    answer: Bytes,
}

impl Story {
    /// The id `a` has its first transaction open, with a partition and an offset.
    fn open() -> (Story, Holder) {
        let mut story = Story::default();
        let holder = story.init("a", None).unwrap();
        assert_eq!([add(&holder), offsets(&holder, None)].map(|command| story.run(command)), [Ok(1), Ok(1)]);
        (story, holder)
    }

    fn apply(&mut self, command: ConsumersCommand) -> Result<u64, Rejection> {
        self.now += 1;
        let place = EntryStamp { index: LogIndex(self.now), term: Term(2), timestamp: TimestampMs(self.now) };
        let applied = self.machine.apply(place, &command.encode());
        self.answer = applied.answer;
        match applied.result {
            CommandResult::Stepped { value, .. } => Ok(value),
            CommandResult::Rejected(rejection) => Err(rejection),
            other => panic!("{other}"),
        }
    }

    fn run(&mut self, command: CoordinatorCommand) -> Result<u64, Rejection> {
        self.apply(ConsumersCommand::Transaction(command))
    }

    /// The holder's connection has always seen everything.
    fn init(&mut self, id: &str, current: Option<&Holder>) -> Result<Holder, Rejection> {
        let (current, unused) = (current.map(|it| (it.producer, it.epoch)), ProducerId(100 + self.now));
        let producer = ProducerId(self.run(Init { id: id.into(), timeout_ms: 9, current, unused })?);
        let epoch = u16::from_le_bytes(self.answer[..].try_into().map_err(|_| Concurrent)?);
        Ok(Holder { id: id.into(), producer, epoch, seen: Some(u64::MAX) })
    }

    fn state(&self) -> Arc<Transactional> {
        self.machine.view().transactions.get("a").unwrap().clone()
    }

    fn complete(&mut self) -> Result<u64, Rejection> {
        self.run(Complete { producer: self.state().producer, number: self.state().number })
    }

    fn offset(&self) -> Option<Offset> {
        Some(self.machine.view().group("g")?.committed_offset(INPUT.0, INPUT.1)?.offset)
    }

    fn edit(&mut self, change: impl FnOnce(&mut Consumers)) {
        let mut consumers = Consumers::clone(&self.machine.view());
        change(&mut consumers);
        self.machine = consumers.into();
    }
}

#[test]
fn one_entry_decides_the_outcome_and_the_offsets_for_good() {
    for commits in [true, false] {
        let (mut story, holder) = Story::open();
        let query = |number| Query { producer: holder.producer, number };
        assert_eq!((story.complete(), story.offset()), (Err(InvalidState.into()), None));
        story.run(end(&holder, commits)).unwrap();
        let commit = commits.then_some(Decision { term: Term(2), index: LogIndex(story.now) });
        assert_eq!(story.state().marker().unwrap().commit, commit);
        assert_eq!(story.run(Abort { producer: holder.producer, number: 1 }), Ok(0));
        assert_eq!(story.run(add(&holder)), Err(Concurrent.into()));
        for is_complete in [false, true] {
            assert_eq!(story.offset(), commits.then_some(Offset(7)));
            assert_eq!(story.machine.view().transactions.unstable_offsets("g").contains(&INPUT), !is_complete);
            assert_eq!([1, 2].map(|number| story.run(query(number))), [Ok((!is_complete).into()), Ok(0)]);
            assert_eq!(story.run(end(&holder, commits)), Ok(1));
            assert_eq!(story.run(end(&holder, !commits)), Err(InvalidState.into()));
            assert_eq!(story.run(offsets(&holder, None)), Err(InvalidState.into()));
            assert_eq!(story.complete().is_err(), is_complete);
        }
        assert!(story.state().partitions.is_empty() && story.state().offsets.is_empty());
        assert_eq!(story.run(add(&holder)), Ok(2));
    }
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_one() {
    let (mut story, zombie) = Story::open();
    assert_eq!((zombie.epoch, story.state().timeout_ms), (0, 9));
    (0..2).for_each(|_| assert_eq!(story.init("a", None), Err(Concurrent.into())));
    assert_eq!(
        story.run(end(&Holder { epoch: 1, ..zombie.clone() }, false)),
        Err(Fenced.into()),
        "nobody holds that epoch"
    );
    story.complete().unwrap();
    let holder = story.init("a", None).unwrap();
    assert_eq!(story.run(end(&holder, true)), Err(InvalidState.into()));
    assert_eq!(story.run(add(&holder)), Ok(2));
    assert_eq!(story.run(end(&zombie, true)), Err(Fenced.into()));
    assert_eq!(story.init("a", Some(&zombie)), Err(Fenced.into()));
    assert_eq!((story.state().phase, story.offset()), (Phase::Open, None));
}

#[test]
fn a_repeated_epoch_bump_gets_the_same_answer_until_a_timeout() {
    let (mut story, first) = Story::open();
    assert_eq!(story.init("a", Some(&first)), Err(Concurrent.into()));
    story.complete().unwrap();
    let second = story.init("a", Some(&first)).unwrap();
    story.run(add(&second)).unwrap();
    assert_eq!(story.init("a", Some(&first)).as_ref(), Ok(&second));
    assert_eq!([1, 2].map(|number| story.run(Abort { producer: first.producer, number })), [Ok(0), Ok(1)]);
    assert_eq!(story.state().marker().unwrap().time, story.machine.view().log_time());
    story.complete().unwrap();
    assert_eq!(story.run(add(&second)), Err(Fenced.into()));
    assert_eq!([first, second].map(|holder| story.init("a", Some(&holder)).is_ok()), [false; 2]);
}

#[test]
fn a_delayed_request_cannot_reach_the_next_transaction() {
    let (mut story, holder) = Story::open();
    let abandoned = Holder { seen: Some(story.machine.tail().0), ..holder.clone() };
    story.run(offsets(&abandoned, None)).unwrap();
    story.run(end(&abandoned, true)).expect("offsets on another connection do not count");
    story.complete().unwrap();
    story.run(add(&holder)).unwrap();
    for late in [end(&abandoned, true), add(&abandoned), offsets(&abandoned, None)] {
        assert_eq!(story.run(late), Err(Stale.into()));
    }
}

#[test]
fn balsas_clients_have_one_transaction_in_each_epoch() {
    let mut story = Story::default();
    let holder = Holder { seen: None, ..story.init("a", None).unwrap() };
    story.run(end(&holder, false)).unwrap();
    assert_eq!(story.run(add(&holder)), Err(InvalidState.into()));
}

#[test]
fn offsets_of_a_former_member_are_refused() {
    let (mut story, holder) = Story::open();
    let generation = Generation {
        number: 3,
        members: vec![Member { id: "m".into(), ..Member::default() }],
        ..Generation::default()
    };
    story.apply(ConsumersCommand::SetGeneration { group: "g".into(), generation }).unwrap();
    let claims = [(2, "m"), (3, "other"), (3, "m"), (4, "joining")];
    assert_eq!(claims.map(|claim| story.run(offsets(&holder, Some(claim))).is_ok()), [false, false, true, true]);
}

#[test]
fn a_recovery_aborts_the_transactions_that_name_the_partition() {
    let aborted = [INPUT, OUTPUT, (INPUT.0, 9)].map(|partition| Story::open().0.run(AbortAt { partition }));
    assert_eq!(aborted, [Ok(1), Ok(1), Ok(0)]);
}

#[test]
fn a_restore_finishes_what_was_decided_and_retires_the_producer_id() {
    for is_decided in [false, true] {
        let (mut story, survivor) = Story::open();
        if is_decided {
            story.run(end(&survivor, true)).unwrap();
        }
        story.edit(Consumers::retire_producers);
        assert_eq!(story.state().marker().unwrap().commit.is_some(), is_decided);
        story.complete().unwrap();
        assert_eq!(story.run(end(&survivor, true)), Err(Fenced.into()));
        assert_eq!(story.init("a", None).unwrap().epoch, 0);
        assert_eq!(story.run(add(&survivor)), Err(UnknownProducer.into()));
    }
}

#[test]
fn the_last_epoch_is_kept_for_fencing() {
    let mut story = Story::default();
    story.edit(|it| it.set_transactional(&"a".into(), Transactional { epoch: LAST_EPOCH - 2, ..Default::default() }));
    assert_eq!([(); 2].map(|()| story.init("a", None).unwrap().epoch), [LAST_EPOCH - 1, 0]);
}

#[test]
fn a_commit_never_fails_for_lack_of_space() {
    let (mut story, holder) = Story::open();
    story.edit(|it| it.bytes = CONSUMERS_BYTES_MAX);
    assert!(story.run(Add { holder: holder.clone(), partitions: vec![INPUT], group: None }).is_err());
    assert_eq!((story.run(end(&holder, true)), story.offset()), (Ok(1), Some(Offset(7))));
    assert_eq!(story.machine.snapshot_bytes(), CONSUMERS_BYTES_MAX, "exactly the reserved space is used");
}

#[test]
fn new_ids_evict_those_that_have_been_idle_longest_and_at_least_an_hour() {
    let ((mut story, _), name) = (Story::open(), |number: usize| format!("{number:0500}"));
    let count = (0..20_000).take_while(|number| story.init(&name(*number), None).is_ok()).count();
    assert!((TRANSACTIONAL_IDS_BYTES_MAX - 600..=TRANSACTIONAL_IDS_BYTES_MAX).contains(&story.machine.snapshot_bytes()));
    let full = Rejection::LimitReached { which: BOUND_OF_TRANSACTIONAL_IDS, limit: TRANSACTIONAL_IDS_BYTES_MAX as u64 };
    assert_eq!(story.init(&name(count), None), Err(full));
    story.edit(|it| it.is_large = true);
    story.init(&name(count + 1), None).expect("the raised limit has space for more recent ids");
    story.now += TRANSACTIONAL_ID_KEPT_MS;
    story.init(&name(count), None).unwrap();
    let ids = &story.machine.view().transactions;
    assert_eq!(
        ["a".into(), name(0), name(count / 9), name(count / 7)].map(|id| ids.get(&id).is_some()),
        [true, false, false, true]
    );
    story.init(&name(count + 2), None).unwrap();
    assert_eq!(story.machine.view().transactions.all.len(), ids.all.len() + 1, "none is evicted while there is space");
}

#[test]
fn a_clock_jump_evicts_no_id_and_is_recorded_once() {
    let (mut story, name) = (Story::default(), |number: usize| format!("{number:0500}"));
    let count = (0..20_000).take_while(|number| story.init(&name(*number), None).is_ok()).count();
    let from = TimestampMs(story.now);
    story.now += 10 * TRANSACTIONAL_ID_KEPT_MS;
    (0..2).for_each(|_| _ = story.apply(ConsumersCommand::Jump { from }).unwrap());
    assert!(story.init(&name(count), None).is_err());
    let restored = ConsumersMachine::restore(&story.machine.snapshot()).unwrap().view();
    assert_eq!(restored.age_ms(TimestampMs(story.now + 100), from), 101);
    assert_eq!(ConsumersMachine::level_of_snapshot(&story.machine.snapshot()).0, 5);
    story.now += TRANSACTIONAL_ID_KEPT_MS;
    story.init(&name(count), None).unwrap();
}

fn commit(group: &str, (topic, partition): TopicPartition, offset: u64) -> ConsumersCommand {
    let offsets = vec![OffsetCommit { topic, partition, offset: Offset(offset), epoch: 1, text: "".into() }];
    ConsumersCommand::Commit { group: group.into(), generation: None, member: "".into(), offsets }
}

impl Story {
    /// As the leader proposes it.
    fn supersede(&mut self, command: ConsumersCommand) -> Result<u64, Rejection> {
        match self.machine.view().may_supersede(&command) {
            true => self.apply(ConsumersCommand::Superseding(Box::new(command))),
            false => self.apply(command),
        }
    }
}

#[test]
fn a_later_change_wins_over_the_pending_offset_of_its_group_and_partition() {
    let delete = |group: Option<&str>, partition| ConsumersCommand::DeleteOffsets {
        group: group.map(Into::into),
        offsets: vec![(INPUT.0, partition)],
    };
    let of_a_stranger =
        ConsumersCommand::Commit { group: "g".into(), generation: Some(9), member: "m".into(), offsets: Vec::new() };
    for (change, is_accepted, offset) in [
        (commit("g", INPUT, 9), true, Some(9)),
        (commit("g", OUTPUT, 9), true, Some(7)),
        (commit("h", INPUT, 9), true, Some(7)),
        (of_a_stranger, false, Some(7)),
        (ConsumersCommand::DeleteGroup { group: "g".into() }, true, None),
        (ConsumersCommand::DeleteGroup { group: "h".into() }, false, Some(7)),
        (delete(Some("g"), Some(0)), true, None),
        (delete(Some("g"), Some(1)), false, Some(7)),
        (delete(Some("h"), Some(0)), false, Some(7)),
        (delete(None, None), true, None),
    ] {
        for is_always_wrapped in [false, true] {
            let (mut story, holder) = Story::open();
            let outcome = match is_always_wrapped {
                true => story.apply(ConsumersCommand::Superseding(Box::new(change.clone()))),
                false => story.supersede(change.clone()),
            };
            story.run(end(&holder, true)).unwrap();
            assert_eq!((outcome.is_ok(), story.offset()), (is_accepted, offset.map(Offset)), "{change:?}");
        }
    }
}

#[test]
fn an_offset_that_a_transaction_sends_after_a_reset_wins() {
    let (mut story, holder) = Story::open();
    story.supersede(commit("g", INPUT, 9)).unwrap();
    assert!(!story.machine.view().may_supersede(&commit("g", INPUT, 9)), "nothing is pending");
    story.run(offsets(&holder, None)).unwrap();
    story.run(end(&holder, true)).unwrap();
    assert_eq!(story.offset(), Some(Offset(7)));
}

#[test]
fn of_two_transactions_the_later_offset_wins_in_whichever_order_they_commit() {
    for (order, later_commits, offset) in [([0, 1], true, 8), ([1, 0], true, 8), ([1, 0], false, 7)] {
        let (mut story, earlier) = Story::open();
        let later = story.init("b", None).unwrap();
        story.run(add(&later)).unwrap();
        let ConsumersCommand::Commit { group, offsets, .. } = commit("g", INPUT, 8) else { unreachable!() };
        story.run(Offsets { holder: later.clone(), group, member: None, offsets }).unwrap();
        let ends = [end(&earlier, true), end(&later, later_commits)].map(ConsumersCommand::Transaction);
        order.into_iter().for_each(|at| _ = story.supersede(ends[at].clone()).unwrap());
        assert_eq!(story.offset(), Some(Offset(offset)), "{order:?}");
    }
}

#[test]
fn one_transaction_cannot_take_all_the_space() {
    let (mut story, holder) = Story::open();
    let mut state = Transactional::clone(&story.state());
    // An open transaction is charged twice for its offsets.
    let text = "x".repeat((TRANSACTION_STATE_BYTES_MAX - state.bytes("a")) / 2);
    state.offsets.get_mut("g").unwrap().get_mut(&INPUT).unwrap().text = text.into();
    story.edit(|it| it.set_transactional(&holder.id, state));
    assert_eq!(story.run(add(&holder)), Ok(1));
    let full = Rejection::LimitReached { which: BOUND_OF_ONE_TRANSACTION, limit: TRANSACTION_STATE_BYTES_MAX as u64 };
    assert_eq!(story.run(Add { holder, partitions: vec![INPUT], group: None }), Err(full));
}

#[test]
fn a_commit_without_offsets_creates_no_consumer_group() {
    let mut story = Story::default();
    let holder = story.init("a", None).unwrap();
    assert_eq!([add(&holder), end(&holder, true)].map(|command| story.run(command)), [Ok(1), Ok(1)]);
    assert!(story.machine.view().group("g").is_none());
}

#[test]
fn a_snapshot_may_have_the_last_epoch_but_no_higher_one_and_no_partition_twice() {
    for (epoch, second_partition, loads) in [(LAST_EPOCH, 1, true), (LAST_EPOCH + 1, 1, false), (0, 0, false)] {
        let (mut story, partitions) = (Story::default(), BTreeSet::from([INPUT, (INPUT.0, 1)]));
        let state = Transactional { epoch, phase: Phase::Open, partitions, ..Default::default() };
        story.edit(|it| it.set_transactional(&"a".into(), state));
        let mut snapshot = story.machine.snapshot().to_vec();
        let at = snapshot.len() - 8;
        snapshot[at] = second_partition;
        assert_eq!(ConsumersMachine::restore(&snapshot.into()).is_ok(), loads, "epoch {epoch}");
    }
}

#[derive(Default)]
struct Producers;

impl History for Producers {
    type Machine = ConsumersMachine;
    const PAUSE_MS: u64 = 1_000;

    fn machine() -> ConsumersMachine {
        ConsumersMachine::default()
    }

    fn command(&mut self, rng: &mut StdRng, machine: &ConsumersMachine) -> Bytes {
        let id: Arc<str> = rng.gen_range(0..3).to_string().into();
        let Transactional { producer, epoch, number, .. } =
            *machine.view().transactions.get(&id).cloned().unwrap_or_default();
        let holder = Holder { id: id.clone(), producer, epoch, seen: rng.gen_bool(0.8).then(|| rng.gen_range(0..900)) };
        let command = match rng.gen_range(0..12) {
            0..2 => Init {
                id,
                timeout_ms: 1,
                current: rng.gen::<bool>().then_some((producer, epoch)),
                unused: ProducerId(rng.gen()),
            },
            2..4 => add(&holder),
            4 => Add { holder, partitions: vec![(OUTPUT.0, rng.gen_range(0..5))], group: Some("h".into()) },
            5..7 => offsets(&holder, None),
            7..9 => end(&holder, rng.gen()),
            9..11 => Complete { producer, number },
            _ => Abort { producer, number },
        };
        let command = if rng.gen_bool(0.05) { commit("g", INPUT, 1) } else { ConsumersCommand::Transaction(command) };
        if rng.gen() { ConsumersCommand::Superseding(Box::new(command)) } else { command }.encode()
    }

    fn check(&mut self, step: &Step<'_, ConsumersMachine>) {
        let (snapshot, counted) = (step.after.snapshot(), step.after.snapshot_bytes());
        assert_eq!(ConsumersMachine::restore(&snapshot).unwrap().view(), step.after.view(), "{}", step.at);
        let most = match step.after.upgrade() {
            Some(_) => Self::machine().snapshot().len() + 4 + counted,
            None => histories::upgraded(&Self::machine()).snapshot().len() + counted * 5 / 4,
        };
        assert!(snapshot.len() <= most && counted <= 3 * snapshot.len(), "{}", step.at);
    }
}

#[test]
fn replicas_agree() {
    histories::replicas_agree::<Producers>();
}

#[test]
fn damaged_snapshots_are_refused() {
    histories::damaged_snapshots_are_refused::<Producers>();
}

#[test]
fn a_superseding_command_needs_level_5_is_not_nested_and_may_end_a_transaction_on_a_full_disk() {
    use balsa_group::machine::Command;
    let (_, holder) = Story::open();
    let wrap = |command| ConsumersCommand::Superseding(Box::new(command));
    let ending = wrap(ConsumersCommand::Transaction(end(&holder, true)));
    let (ending, nested, commit) = (ending.encode(), wrap(ending).encode(), wrap(commit("g", INPUT, 9)).encode());
    assert!(ConsumersCommand::is_vital(&ending) && !ConsumersCommand::is_vital(&commit));
    for command in [ending, commit, ConsumersCommand::Jump { from: TimestampMs(1) }.encode()] {
        assert_eq!(ConsumersCommand::level_of(&command).map(|level| level.0), Some(5));
    }
    assert!(ConsumersCommand::decode(&nested).is_err());
}

#[test]
fn a_transaction_keeps_the_offsets_that_a_later_one_does_not_have() {
    let (mut story, earlier) = Story::open();
    assert!(!story.machine.view().may_supersede(&ConsumersCommand::Transaction(end(&earlier, true))), "it is alone");
    let later = story.init("b", None).unwrap();
    story.run(add(&later)).unwrap();
    let mut elsewhere = offsets(&later, None);
    let Offsets { offsets, .. } = &mut elsewhere else { unreachable!() };
    (offsets[0].topic, offsets[0].partition) = OUTPUT;
    story.run(elsewhere).unwrap();
    for holder in [later, earlier] {
        story.supersede(ConsumersCommand::Transaction(end(&holder, true))).unwrap();
    }
    assert_eq!(story.offset(), Some(Offset(7)));
}
