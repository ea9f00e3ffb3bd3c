//! A guard on what an append costs, counted and not timed. It counts the allocations, and the bytes allocated, of three
//! replicas that agree on an append, and of the service in front of them. Counts are the same on every machine and in
//! every run, however busy it is.
//!
//! Work without an allocation does not show in the counts. So its time is held against the least that must be done with
//! the same bytes (checksum, hash, one copy), in turn and in the same process; the shortest of many repetitions counts.
//! The bound on that ratio is wide: the same program has been seen at 1.0 and at 1.5 on machines of one kind.
//! These two benchmarks run only in `cargo campaign`.
//!
//! A change that makes an append dearer by more than 15 % fails here. If it is worth that, change the figures with it.

use balsa::batch::{self, BatchBuilder, RecordRef};
use balsa::common::results::CommandResult;
use balsa::group::effects::Answer;
use balsa::group::log_time::ClockTrust;
use balsa::group::machine::{EntryStamp, StateMachine};
use balsa::group::options::ReplicaOptions;
use balsa::group::replica::Replica;
use balsa::ids::{Digest, GroupId, LogIndex, NodeId, Offset, ProducerId, ReplicaId, Term, TimestampMs};
use balsa::state::partition::{AppendCommand, PartitionCommand, PartitionMachine, PartitionSettings};
use balsa::storage::journal::base::Base;
use balsa::storage::journal::RecoveredGroup;
use bytes::Bytes;
use raft::eraftpb::{ConfState, HardState, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Appends that arrive together.
const TOGETHER: u64 = 64;
const ROUNDS: u64 = 50;
/// So much more is a regression.
const TOLERANCE: f64 = 1.15;
/// So far may the ratio of two kinds of work differ between machines.
const PROCESSORS_DIFFER: f64 = 1.7;

/// Three replicas without disks or wires: what is to be written counts as written, what is sent arrives.
struct Trio {
    replicas: BTreeMap<u64, Replica<PartitionMachine>>,
    wire: VecDeque<Message>,
    token: u64,
    acknowledged: u64,
    heartbeats: u64,
}

impl Trio {
    fn new() -> Trio {
        let group = GroupId(1);
        let ids: Vec<ReplicaId> = (1..=3).map(|node| ReplicaId::founding(NodeId(node))).collect();
        let base = Base {
            index: LogIndex(1),
            term: Term(1),
            tail: Offset::ZERO,
            timestamp: TimestampMs::ZERO,
            chain: Digest::default(),
            conf_state: ConfState::from((ids.iter().map(|id| id.0).collect::<Vec<_>>(), Vec::new())),
            state: PartitionMachine::new(PartitionSettings::new(group)).snapshot(),
        };
        let hard_state = HardState { term: 1, vote: 0, commit: 1 };
        let replica = |id: &ReplicaId| {
            let recovered = RecoveredGroup { generation: 1, base: base.clone(), hard_state, entries: Vec::new() };
            let log = slog::Logger::root(slog::Discard, slog::o!());
            let kept = vec![(LogIndex(1), Term(1))];
            let replica = Replica::new(ReplicaOptions::new(group, *id, 1), recovered, kept, log);
            (id.0, replica.expect("a sound base"))
        };
        let (replicas, wire) = (ids.iter().map(replica).collect(), VecDeque::new());
        let mut trio = Trio { replicas, wire, token: 0, acknowledged: 0, heartbeats: 0 };
        let first = trio.replicas.values_mut().next().expect("three replicas");
        first.campaign_soon();
        while !trio.replicas[&ids[0].0].is_leader() {
            trio.tick();
        }
        trio
    }

    fn tick(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.tick(TimestampMs(1_000), ClockTrust::Trusted));
        self.settle();
    }

    /// Until nobody has anything to do.
    fn settle(&mut self) {
        while self.turn() {}
    }

    /// One turn of each replica, and what it sends arrives. False if nobody had anything to do.
    fn turn(&mut self) -> bool {
        let mut busy = false;
        for replica in self.replicas.values_mut() {
            while let Some(effects) = replica.take_effects() {
                busy = true;
                self.wire.extend(effects.send_now);
                replica.persisted(effects.number);
                self.wire.extend(effects.send_after_sync);
                let applied = |(_, answer): &(_, Answer)| matches!(answer, Answer::Applied { .. });
                self.acknowledged += effects.answers.iter().filter(|answer| applied(answer)).count() as u64;
            }
        }
        while let Some(message) = self.wire.pop_front() {
            busy = true;
            self.heartbeats += u64::from(message.msg_type() == MessageType::MsgHeartbeat);
            let to = self.replicas.get_mut(&message.to).expect("one of the three");
            to.step(message).expect("peers are sound");
        }
        busy
    }

    fn propose(&mut self, command: Bytes) {
        self.token += 1;
        let leader = self.replicas.values_mut().find(|replica| replica.is_leader()).expect("a leader");
        leader.propose(command, self.token);
    }

    /// Agrees on appends that arrive together.
    fn append(&mut self, commands: impl Iterator<Item = Bytes>) {
        commands.for_each(|command| self.propose(command));
        self.settle();
    }
}

/// Raft alone: three of its nodes, whose storage is memory.
struct Bare {
    nodes: BTreeMap<u64, RawNode<MemStorage>>,
    wire: VecDeque<Message>,
    applied: u64,
}

impl Bare {
    fn new() -> Bare {
        let log = slog::Logger::root(slog::Discard, slog::o!());
        let node = |id: u64| {
            let config = Config { id, skip_bcast_commit: true, batch_append: true, ..Config::default() };
            let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], Vec::new()));
            (id, RawNode::new(&config, storage, &log).expect("a sound configuration"))
        };
        let mut bare = Bare { nodes: (1..=3).map(node).collect(), wire: VecDeque::new(), applied: 0 };
        bare.leader().campaign().expect("it may");
        bare.settle();
        bare
    }

    fn leader(&mut self) -> &mut RawNode<MemStorage> {
        self.nodes.get_mut(&1).expect("one of the three")
    }

    fn settle(&mut self) {
        while self.turn() {}
    }

    /// As [`Trio::turn`].
    fn turn(&mut self) -> bool {
        let mut busy = false;
        for node in self.nodes.values_mut() {
            while node.has_ready() {
                busy = true;
                let mut ready = node.ready();
                self.wire.extend(ready.take_messages());
                self.applied += ready.take_committed_entries().len() as u64;
                let mut storage = node.mut_store().wl();
                storage.append(ready.entries()).expect("they follow");
                if let Some(hard_state) = ready.hs() {
                    storage.set_hardstate(*hard_state);
                }
                drop(storage);
                self.wire.extend(ready.take_persisted_messages());
                let mut light = node.advance(ready);
                self.wire.extend(light.take_messages());
                self.applied += light.take_committed_entries().len() as u64;
                node.advance_apply();
            }
        }
        while let Some(message) = self.wire.pop_front() {
            busy = true;
            let to = self.nodes.get_mut(&message.to).expect("one of the three");
            to.step(message).expect("peers are sound");
        }
        busy
    }

    /// Forgets what all have applied, as a log in segments does.
    fn compact(&mut self) {
        for node in self.nodes.values_mut() {
            let applied = node.raft.raft_log.applied;
            node.mut_store().wl().compact(applied).expect("it is applied");
        }
    }
}

fn batch(records: usize, bytes: usize) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(), vec![b'x'; bytes]);
    for _ in 0..records {
        let record = RecordRef { value: Some(&value), timestamp: TimestampMs(1), ..RecordRef::default() };
        builder.push(record).expect("a sound record");
    }
    builder.build()
}

/// What the service does with a batch.
fn command(batch: &Bytes) -> Bytes {
    batch::validate(batch, 1 << 20).expect("a sound batch");
    let append = AppendCommand { expected_offset: None, fence: None, batch: batch.clone() };
    PartitionCommand::Append(append).encode()
}

struct Cost {
    allocations: f64,
    bytes: f64,
}

/// What one append costs, of `TOGETHER` at a time, once the queues have grown to their size.
fn cost_of(batch: &Bytes) -> Cost {
    let mut trio = Trio::new();
    let rounds = |trio: &mut Trio| {
        for _ in 0..ROUNDS {
            trio.append((0..TOGETHER).map(|_| command(batch)));
        }
    };
    rounds(&mut trio);
    let counted = allocation_counter::measure(|| rounds(&mut trio));
    assert_eq!(trio.acknowledged, 2 * ROUNDS * TOGETHER, "each append was acknowledged");
    let appends = (ROUNDS * TOGETHER) as f64;
    Cost { allocations: counted.count_total as f64 / appends, bytes: counted.bytes_total as f64 / appends }
}

fn check(what: &str, cost: &Cost, allocations: f64, bytes: f64) {
    eprintln!("{what}: {:.2} allocations and {:.0} bytes an append", cost.allocations, cost.bytes);
    let advice = "if that is meant, say why and move the figure";
    assert!(
        cost.allocations <= allocations * TOLERANCE,
        "{what}: {} allocations, was {allocations}; {advice}",
        cost.allocations
    );
    assert!(cost.bytes <= bytes * TOLERANCE, "{what}: {} bytes, was {bytes}; {advice}", cost.bytes);
}

#[test]
fn an_append_allocates_no_more_than_it_did() {
    check("one record of 100 B", &cost_of(&batch(1, 100)), 1.48, 876.0);
    check("a batch of 100 records of 100 B", &cost_of(&batch(100, 100)), 1.92, 22_635.0);
}

/// A partition's state is copied by the loop that serves everybody, and written down aside.
#[test]
fn a_copy_of_the_state_costs_the_same_however_many_producers_a_partition_knows() {
    let mut partition = PartitionMachine::new(PartitionSettings::new(GroupId(1)));
    let mut bytes_of_a_copy = |producers: std::ops::Range<u64>| {
        for id in producers {
            let mut batch = BatchBuilder::new();
            batch.producer(ProducerId(id), 0, 0);
            batch.push(RecordRef::default()).expect("a sound record");
            let place = EntryStamp { index: LogIndex(id + 1), term: Term(1), timestamp: TimestampMs(id) };
            let applied = partition.apply(place, &PartitionCommand::Produce { batch: batch.build() }.encode());
            assert!(matches!(applied.result, CommandResult::Appended { .. }), "{applied:?}");
        }
        allocation_counter::measure(|| drop(partition.clone())).bytes_total
    };
    let (some, many) = (bytes_of_a_copy(0..6_000), bytes_of_a_copy(6_000..30_000));
    assert!(many < some + some / 10, "{some} bytes are copied with 6,000 producers, and {many} with 30,000");
}

/// With a thousand groups, each of them in use now and then, heartbeats would otherwise be half of all messages.
#[test]
fn a_group_in_use_has_no_heartbeats_and_a_silent_one_few() {
    let mut trio = Trio::new();
    trio.heartbeats = 0;
    for _ in 0..30 {
        trio.append([command(&batch(1, 100))].into_iter());
        trio.tick();
    }
    assert_eq!(trio.heartbeats, 0);
    let term = trio.replicas.values().next().expect("three replicas").term();
    (0..30).for_each(|_| trio.tick());
    assert_eq!(trio.heartbeats, 2 * 30 / 2, "one to each follower in two ticks");
    assert!(trio.replicas.values().all(|replica| replica.term() == term), "nobody campaigned");
}

/// Where each append comes alone, as with many partitions, several appends share nothing: each takes an agreement
/// of its own, which costs something by itself. All groups take their turns one after the other, as on a node: what
/// one of them needs has left the processor's caches when its next turn comes.
#[test]
#[ignore = "is a benchmark that needs the machine to itself; run: cargo campaign --only cost"]
fn an_append_that_comes_alone_costs_a_bounded_multiple_of_bare_raft() {
    const GROUPS: usize = 1_000;
    const TIMES: u64 = 15;
    let batch = batch(1, 100);
    let mut trios: Vec<Trio> = (0..GROUPS).map(|_| Trio::new()).collect();
    let mut bares: Vec<Bare> = (0..GROUPS).map(|_| Bare::new()).collect();
    let (mut ours, mut least) = (Vec::new(), Vec::new());
    for _ in 0..TIMES {
        ours.push(timed(|| {
            trios.iter_mut().for_each(|trio| trio.propose(command(&batch)));
            while trios.iter_mut().map(Trio::turn).filter(|busy| *busy).count() > 0 {}
        }));
        least.push(timed(|| {
            let propose = |bare: &mut Bare| bare.leader().propose(Vec::new(), batch.to_vec()).expect("it leads");
            bares.iter_mut().for_each(propose);
            while bares.iter_mut().map(Bare::turn).filter(|busy| *busy).count() > 0 {}
        }));
        bares.iter_mut().for_each(Bare::compact);
    }
    assert!(trios.iter().all(|trio| trio.acknowledged == TIMES));
    // The followers hear of the last commit with the next append.
    assert!(bares.iter().all(|bare| bare.applied >= 3 * TIMES - 2), "all three apply what is agreed");
    let micros = |times: &mut Vec<Duration>| {
        times.sort_unstable();
        times[times.len() / 2].as_secs_f64() * 1e6 / GROUPS as f64
    };
    let (ours, least) = (micros(&mut ours), micros(&mut least));
    let ratio = ours / least;
    eprintln!("a lone append: {ours:.1} microseconds, bare Raft {least:.1}, {ratio:.2} times");
    // In the ordinary build of tests Raft is optimised a little, and Balsa is not.
    let usual = 2.3;
    assert!(ratio <= usual * PROCESSORS_DIFFER, "{ratio:.2} times; if that is meant, say why and move the figure");
}

fn cpu_time() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

fn timed(work: impl FnOnce()) -> Duration {
    let began = cpu_time();
    work();
    cpu_time() - began
}

#[test]
#[ignore = "is a benchmark that needs the machine to itself; run: cargo campaign --only cost"]
fn agreeing_costs_a_bounded_multiple_of_hashing_and_copying() {
    let batch = batch(1, 100);
    let mut trio = Trio::new();
    let (mut agreed, mut least) = (Duration::MAX, Vec::new());
    for round in 0..1_000 {
        if round % 200 == 199 {
            trio = Trio::new(); // its memory may lie badly, and other tests take the processor's caches for a while
        }
        agreed = agreed.min(timed(|| trio.append((0..TOGETHER).map(|_| command(&batch)))));
        // On each of three nodes: checked, hashed, held.
        let mut held = VecDeque::new();
        least.push(timed(|| {
            for _ in 0..3 * TOGETHER {
                batch::validate(&batch, 1 << 20).expect("a sound batch");
                std::hint::black_box(batch::digest(&batch));
                held.push_back(Bytes::copy_from_slice(&batch));
            }
        }));
    }
    // The tenth fastest round: a single reading that is too short would fail the test.
    let least = *least.select_nth_unstable(9).1;
    let ratio = agreed.as_secs_f64() / least.as_secs_f64();
    eprintln!(
        "agreeing on a record among three replicas: {ratio:.2} times validating, hashing and copying it three times"
    );
    assert!(
        ratio <= 1.0 * PROCESSORS_DIFFER,
        "{ratio:.2} times, was 1.0; if that is meant, say why and move the figure"
    );
}
