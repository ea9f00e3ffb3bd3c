//! Random histories of a partition: replicas agree, nothing panics, and no record is ever there twice.

use super::command::{AppendCommand, Fence, PartitionCommand};
use super::tests::{append, batch, commands, Story, EXPIRY_MS, NAMED_EXPIRY_MS};
use super::PartitionMachine;
use crate::histories::{self, History, Step};
use balsa_common::ids::{Offset, ProducerId, Revision, TimestampMs};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::StateMachine;
use bytes::Bytes;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

/// A command that may be right, nearly right, or nothing of the kind.
fn any_command(rng: &mut StdRng, opened: &[(u64, u16)]) -> Bytes {
    let fence =
        |rng: &mut StdRng| Fence { name: format!("f{}", rng.gen_range(0..4)).into(), token: rng.gen_range(0..6) };
    let session = |rng: &mut StdRng| opened.choose(rng).copied().unwrap_or((rng.gen(), 0));
    let command = match rng.gen_range(0..23) {
        20..=22 => {
            let producer =
                rng.gen_bool(0.9).then(|| (rng.gen_range(0..20), rng.gen_range(0..3), rng.gen_range(0..4) * 2));
            let batch = batch(producer, rng.gen_range(1..3) * 2);
            match rng.gen_bool(0.5) {
                true => PartitionCommand::Produce { batch },
                false => PartitionCommand::ProduceOn { batch },
            }
        }
        0..=9 => {
            let (id, epoch) = session(rng);
            let epoch = epoch.saturating_sub(rng.gen_range(0..2));
            let producer = rng.gen_bool(0.8).then(|| (id, epoch, rng.gen_range(0..30)));
            let mut append = append(producer, rng.gen_range(1..4));
            append.expected_offset = rng.gen_bool(0.2).then(|| Offset(rng.gen_range(0..20)));
            append.fence = rng.gen_bool(0.2).then(|| fence(rng));
            match rng.gen_bool(0.1) {
                true => PartitionCommand::AppendInput { input_digest: rng.gen(), append },
                false => PartitionCommand::Append(append),
            }
        }
        14 if rng.gen_bool(0.1) => PartitionCommand::QueryInput { producer: ProducerId(session(rng).0) },
        12 if rng.gen_bool(0.3) => PartitionCommand::OpenUnnamedSession,
        10..=12 => PartitionCommand::OpenSession {
            name: rng.gen_bool(0.7).then(|| format!("s{}", rng.gen_range(0..3)).into()),
        },
        13 if rng.gen_bool(0.1) => PartitionCommand::CloseTrimmedSessions,
        13 => {
            let (id, epoch) = session(rng);
            PartitionCommand::CloseSession { producer: ProducerId(id), epoch }
        }
        14 => PartitionCommand::QuerySession { producer: ProducerId(session(rng).0) },
        15 => PartitionCommand::RaiseFence(fence(rng)),
        16 if rng.gen_bool(0.2) => PartitionCommand::Jump { from: TimestampMs(rng.gen_range(0..20 * EXPIRY_MS)) },
        16 if rng.gen_bool(0.2) => PartitionCommand::HoldSettings { as_of: Revision(rng.gen_range(0..20)) },
        16 if rng.gen_bool(0.5) => {
            PartitionCommand::LetGo { as_of: Revision(rng.gen_range(0..20)), offset: Offset(rng.gen_range(0..20)) }
        }
        16 if rng.gen_bool(0.2) => {
            let as_of = Revision(rng.gen_range(0..20));
            PartitionCommand::SetTimestampType { as_of, was_log_time: rng.gen(), has_log_time: rng.gen() }
        }
        16 if rng.gen_bool(0.1) => PartitionCommand::TakenOver { leap: rng.gen::<u64>() >> rng.gen_range(0..64) },
        16 => PartitionCommand::TrimTo { offset: Offset(rng.gen_range(0..20)) },
        17 => return (0..rng.gen_range(0..90)).map(|_| rng.gen()).collect::<Vec<u8>>().into(),
        _ => {
            let mut bytes = commands().choose(rng).expect("there are some").encode().to_vec();
            for _ in 0..rng.gen_range(1..4) {
                let at = rng.gen_range(0..bytes.len());
                bytes[at] = rng.gen();
            }
            bytes.truncate(rng.gen_range(0..=bytes.len()));
            return bytes.into();
        }
    };
    command.encode()
}

/// The sessions that were opened, each with its epoch.
#[derive(Default)]
struct PartitionHistory(Vec<(u64, u16)>);

impl History for PartitionHistory {
    type Machine = PartitionMachine;

    const PAUSE_MS: u64 = EXPIRY_MS / 4;

    fn machine() -> PartitionMachine {
        Story::new().partition
    }

    fn command(&mut self, rng: &mut StdRng, partition: &PartitionMachine) -> Bytes {
        if rng.gen_bool(if partition.mirror.is_some() { 0.3 } else { 0.03 }) {
            return super::mirror::tests::random_command(rng, partition).encoded();
        }
        if rng.gen_bool(if partition.archive.is_some() { 0.1 } else { 0.003 }) {
            return super::archive::tests::random_command(rng, partition).encode();
        }
        // The first one comes late, so that the earlier snapshot versions are tested too.
        if rng.gen_bool(if partition.compaction.is_some() { 0.2 } else { 0.005 }) {
            return super::compaction::tests::random_command(rng, partition).encode();
        }
        if rng.gen_bool(if partition.transactions.is_some() { 0.4 } else { 0.005 }) {
            return super::transactions::tests::random_command(rng, partition);
        }
        if rng.gen_bool(if partition.queues.is_some() { 0.5 } else { 0.005 }) {
            return super::queues::tests::random_command(rng, partition).encode();
        }
        if rng.gen_bool(if partition.idempotency_keys.is_empty() { 0.005 } else { 0.2 }) {
            return super::idempotency::tests::random_command(rng).encode();
        }
        let has_sections = partition.form == crate::form::Form::Sections;
        if has_sections && rng.gen_bool(if partition.rules.is_some() { 0.3 } else { 0.02 }) {
            return super::requests::tests::random_command(rng, partition).encode();
        }
        any_command(rng, &self.0)
    }

    fn check(&mut self, step: &Step<'_, PartitionMachine>) {
        if let (Some(2), CommandResult::Done { value, extra }) = (step.command.first(), step.applied.result) {
            self.0.push((value, super::command::opened(extra).0));
        }
        assert_eq!(PartitionMachine::restore(&step.after.snapshot()).as_ref(), Ok(step.after), "{}", step.at);
    }
}

#[test]
fn replicas_agree() {
    histories::replicas_agree::<PartitionHistory>();
}

#[test]
fn damaged_snapshots_are_refused() {
    histories::damaged_snapshots_are_refused::<PartitionHistory>();
}

/// A producer's batch: the numbers of its records, which are also their payload.
#[derive(Clone, Copy, Debug)]
struct Piece {
    first: u64,
    count: u32,
    /// The offset that its producer was told.
    acknowledged: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    producer: usize,
    piece: usize,
    id: u64,
    epoch: u16,
}

/// A client with a named session that has records to append, in order, and may be started again at any moment.
struct Client {
    id: u64,
    epoch: u16,
    pieces: Vec<Piece>,
    /// Pieces sent so far in this life.
    sent: usize,
}

const IN_FLIGHT_MAX: usize = 12;

struct Trial {
    rng: StdRng,
    story: Story,
    clients: Vec<Client>,
    network: Vec<Attempt>,
    /// What lies at each offset: the producer and its record's number.
    log: Vec<(usize, u64)>,
    /// How often a batch was repeated, came past a gap, or was of an earlier epoch.
    odd: [u32; 3],
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut story = Story::new();
        let clients = (0..3)
            .map(|number| {
                let (id, epoch, _) = story.open(Some(&format!("client {number}")));
                let mut first = 0;
                let mut piece = || {
                    let count = rng.gen_range(1..6);
                    first += u64::from(count);
                    Piece { first: first - u64::from(count), count, acknowledged: None }
                };
                Client { id, epoch, pieces: (0..40).map(|_| piece()).collect(), sent: 0 }
            })
            .collect();
        Trial { rng, story, clients, network: Vec::new(), log: Vec::new(), odd: [0; 3] }
    }

    fn send(&mut self, producer: usize, piece: usize) {
        let Client { id, epoch, .. } = self.clients[producer];
        self.network.push(Attempt { producer, piece, id, epoch });
    }

    /// One arrival at the log; its answer may be lost.
    fn deliver(&mut self, attempt: Attempt, answered: bool) {
        let Attempt { producer, piece: number, id, epoch } = attempt;
        let piece = self.clients[producer].pieces[number];
        let guess = self.rng.gen_bool(0.1).then(|| Offset(self.rng.gen_range(0..200)));
        let batch = batch(Some((id, epoch, piece.first as u32)), piece.count);
        let append = AppendCommand { expected_offset: guess, fence: None, batch };
        let offset = match self.story.run(PartitionCommand::Append(append)) {
            CommandResult::Appended { offset, count } => {
                assert_eq!((offset.0, count), (self.log.len() as u64, piece.count));
                self.log.extend((0..u64::from(count)).map(|record| (producer, piece.first + record)));
                offset
            }
            CommandResult::Repeated { offset, count } => {
                assert_eq!(count, piece.count);
                self.odd[0] += 1;
                offset
            }
            CommandResult::Rejected(Rejection::SequenceGap { .. }) => return self.odd[1] += 1,
            CommandResult::Rejected(Rejection::SessionEpochOld { .. }) => return self.odd[2] += 1,
            CommandResult::Rejected(Rejection::WrongExpectedOffset { .. }) => return,
            other => panic!("{attempt:?}: {other:?}"),
        };
        assert_eq!(self.log[offset.0 as usize], (producer, piece.first), "the receipt names the record's place");
        if answered {
            let known = &mut self.clients[producer].pieces[number].acknowledged;
            assert!(known.is_none_or(|known| known == offset), "two receipts, two places");
            *known = Some(offset);
        }
    }

    /// The client is started again: it knows its input and its session's name, and no receipts.
    fn restart(&mut self, producer: usize) {
        let (id, epoch, next) = self.story.open(Some(&format!("client {producer}")));
        let appended = self.log.iter().filter(|(of, _)| *of == producer).count() as u64;
        assert_eq!(u64::from(next), appended, "the session tells how far it came");
        let client = &mut self.clients[producer];
        (client.id, client.epoch) = (id, epoch);
        client.sent = client.pieces.partition_point(|piece| piece.first < appended);
        let goes_on = client.pieces.get(client.sent).is_none_or(|piece| piece.first == appended);
        assert!(goes_on, "it continues where a batch ends");
    }

    fn unacknowledged(&self, producer: usize) -> Vec<usize> {
        let client = &self.clients[producer];
        (0..client.sent).filter(|piece| client.pieces[*piece].acknowledged.is_none()).collect()
    }

    fn step(&mut self) {
        let producer = self.rng.gen_range(0..self.clients.len());
        self.story.wait(self.rng.gen_range(0..3));
        match self.rng.gen_range(0..100) {
            0..=24 => {
                let client = &mut self.clients[producer];
                let next = client.sent;
                let in_flight = client.pieces[..next].iter().filter(|piece| piece.acknowledged.is_none()).count();
                if next < client.pieces.len() && in_flight < IN_FLIGHT_MAX {
                    client.sent += 1;
                    self.send(producer, next);
                }
            }
            25..=44 => {
                let waiting = self.unacknowledged(producer);
                if let Some(piece) = waiting.choose(&mut self.rng) {
                    self.send(producer, *piece);
                }
            }
            45..=47 => self.restart(producer),
            48..=55 if !self.network.is_empty() => {
                let lost = self.rng.gen_range(0..self.network.len());
                self.network.swap_remove(lost);
            }
            _ if !self.network.is_empty() => {
                let at = self.rng.gen_range(0..self.network.len());
                let attempt = self.network[at];
                if self.rng.gen_bool(0.7) {
                    self.network.swap_remove(at);
                }
                let answered = self.rng.gen_bool(0.6);
                self.deliver(attempt, answered);
            }
            _ => {}
        }
    }

    /// No more losses and restarts: every client sends what it has no receipt for, in order, until all is acknowledged.
    fn finish(&mut self) {
        for producer in 0..self.clients.len() {
            for piece in 0..self.clients[producer].pieces.len() {
                let Client { id, epoch, .. } = self.clients[producer];
                while self.clients[producer].pieces[piece].acknowledged.is_none() {
                    self.deliver(Attempt { producer, piece, id, epoch }, true);
                }
            }
        }
    }
}

#[test]
fn each_record_is_appended_exactly_once_and_in_its_producers_order() {
    let mut odd = [0; 3];
    for seed in 0..300 {
        let mut trial = Trial::new(seed);
        for _ in 0..600 {
            trial.step();
        }
        trial.finish();
        (0..odd.len()).for_each(|at| odd[at] += trial.odd[at]);
        for (producer, client) in trial.clients.iter().enumerate() {
            let records: Vec<u64> =
                trial.log.iter().filter(|(of, _)| *of == producer).map(|(_, record)| *record).collect();
            let all = client.pieces.last().map_or(0, |piece| piece.first + u64::from(piece.count));
            assert_eq!(records, (0..all).collect::<Vec<u64>>(), "seed {seed}, producer {producer}");
        }
        assert_eq!(trial.story.partition.tail().0, trial.log.len() as u64);
    }
    assert!(odd.iter().all(|times| *times > 1_000), "the odd branches are rarely taken: {odd:?}");
}

#[test]
fn a_forgotten_session_never_doubles_a_record() {
    for seed in 0..100 {
        let mut trial = Trial::new(seed);
        for _ in 0..200 {
            trial.step();
        }
        let before = trial.log.len() as u64;
        trial.story.wait(NAMED_EXPIRY_MS);
        for attempt in std::mem::take(&mut trial.network) {
            let piece = trial.clients[attempt.producer].pieces[attempt.piece];
            let result = trial.story.append(Some((attempt.id, attempt.epoch, piece.first as u32)), piece.count);
            assert_eq!(
                result,
                CommandResult::Rejected(Rejection::SessionUnknown { producer: attempt.id }),
                "seed {seed}"
            );
        }
        trial.story.open(None);
        assert_eq!(trial.story.partition.tail().0, before);
    }
}
