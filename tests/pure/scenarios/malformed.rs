//! Messages that no sound peer sends, to a replica in every role: it refuses them or copes, and never aborts.
//!
//! Raft 0.7 aborts the process in three dozen places on what a message holds. Here every field of every kind of message
//! is out of range, alone and together with others.

use super::machine::Records;
use super::seeds;
use super::unsound::{answer, id, settle};
use balsa::group::log_time::ClockTrust;
use balsa::group::replica::{Replica, ReplicaOptions};
use balsa::ids::{GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa::storage::journal::base::Base;
use balsa::storage::journal::RecoveredGroup;
use bytes::BytesMut;
use prost::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot,
    SnapshotMetadata,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng, SeedableRng};
use std::panic::{catch_unwind, AssertUnwindSafe};

/// The log of the replica under test: kept from 4, its base at 5, committed through 6, ending at 8; its term is 8.
const LAST: u64 = 8;
const TERM: u64 = 8;
/// Around every edge of that log, and beyond any.
const NUMBERS: [u64; 16] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 1 << 32, 1 << 62, (1 << 62) + 1, u64::MAX - 1, u64::MAX];
/// Seeds of each run, with three messages for each role and kind.
const MIXED: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Lost,
    Follower,
    Quiescent,
    PreCandidate,
    Candidate,
    Leader,
    /// One of its followers must start from a snapshot.
    FeedingLeader,
}

const ROLES: [Role; 7] = [
    Role::Lost,
    Role::Follower,
    Role::Quiescent,
    Role::PreCandidate,
    Role::Candidate,
    Role::Leader,
    Role::FeedingLeader,
];

fn base(index: u64, term: u64, conf_state: ConfState) -> Base {
    Base { index: LogIndex(index), term: Term(term), conf_state, ..Base::default() }
}

fn three() -> ConfState {
    ConfState::from(((1..=3).map(|node| id(node).0).collect::<Vec<_>>(), Vec::new()))
}

fn replica(role: Role) -> Replica<Records> {
    let entries = [(6, 7), (7, 8), (LAST, 8)].map(|(index, term)| Entry { index, term, ..Entry::default() });
    let hard_state = HardState { term: TERM, vote: 0, commit: 6 };
    let recovered = RecoveredGroup { generation: 1, base: base(5, 7, three()), hard_state, entries: entries.to_vec() };
    let terms = [(3, 5), (4, 6), (5, 7)].map(|(index, term)| (LogIndex(index), Term(term)));
    let log = slog::Logger::root(slog::Discard, slog::o!());
    let options = ReplicaOptions::new(GroupId(1), id(1), 1);
    let mut replica = Replica::new(options, recovered, terms.to_vec(), log).expect("a journal that holds together");
    settle(&mut replica);
    let mut take = |message: Message| {
        replica.step(message).expect("a sound message");
        settle(&mut replica);
    };
    let heartbeat = |commit| Message { commit, ..answer(MessageType::MsgHeartbeat, TERM, 0) };
    match role {
        Role::Lost => return replica,
        Role::Follower => take(heartbeat(7)),
        Role::Quiescent => {
            take(heartbeat(LAST));
            take(Message { context: b"sleep".as_slice().into(), ..heartbeat(LAST) });
            assert!(replica.is_quiescent());
        }
        Role::PreCandidate | Role::Candidate | Role::Leader | Role::FeedingLeader => {
            replica.campaign_soon();
            while !settle(&mut replica).iter().any(|sent| sent.msg_type() == MessageType::MsgRequestPreVote) {
                replica.tick(TimestampMs(1), ClockTrust::Trusted);
            }
            let steps = match role {
                Role::PreCandidate => 0,
                Role::Candidate => 1,
                Role::Leader => 3,
                _ => 4,
            };
            let rejection =
                Message { reject: true, reject_hint: 1, log_term: 1, ..to_leader(MessageType::MsgAppendResponse, 8) };
            let answers = [
                to_leader(MessageType::MsgRequestPreVoteResponse, 0),
                to_leader(MessageType::MsgRequestVoteResponse, 0),
                to_leader(MessageType::MsgAppendResponse, LAST),
                Message { from: id(3).0, ..rejection },
            ];
            for answer in answers.into_iter().take(steps) {
                replica.step(answer).expect("a sound message");
                settle(&mut replica);
            }
            assert_eq!(replica.is_leader(), steps >= 3);
            if role == Role::FeedingLeader {
                replica.base_fetched(base(3, 5, three()));
            }
        }
    }
    replica
}

/// An answer to the replica under test in the term that it campaigns for.
fn to_leader(kind: MessageType, index: u64) -> Message {
    answer(kind, TERM + 1, index)
}

/// A message as a sound peer might send it to a replica of this term.
fn sound(kind: MessageType, term: u64, rng: &mut StdRng) -> Message {
    let message = Message { log_term: 8, commit: 7, ..answer(kind, term, LAST) };
    match kind {
        MessageType::MsgAppend => Message { entries: vec![entry(LAST + 1, rng)], ..message },
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => {
            let context = Entry { data: vec![7; 24].into(), ..Entry::default() };
            let term = if kind == MessageType::MsgReadIndex { 0 } else { term };
            Message { term, entries: vec![context], ..message }
        }
        MessageType::MsgSnapshot => Message { snapshot: Some(Box::new(snapshot(rng))), ..message },
        MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse => {
            Message { term: term + 1, ..message }
        }
        _ => message,
    }
}

fn entry(index: u64, rng: &mut StdRng) -> Entry {
    let mut entry = Entry { index, term: 8, ..Entry::default() };
    if rng.gen_bool(0.3) {
        let change = |rng: &mut StdRng| {
            let node_id = *members().choose(rng).expect("one of them");
            ConfChangeSingle { change_type: rng.gen_range(0..4), node_id }
        };
        let changes = (0..rng.gen_range(0..4)).map(|_| change(rng)).collect();
        let change = ConfChangeV2 { transition: rng.gen_range(0..4), changes, context: Default::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry.data = change.encode_to_vec().into();
    }
    entry
}

fn members() -> [u64; 6] {
    [0, id(1).0, id(2).0, id(3).0, id(4).0, u64::MAX]
}

fn snapshot(rng: &mut StdRng) -> Snapshot {
    let mut conf_state = three();
    if rng.gen_bool(0.5) {
        let mut some = || members().into_iter().filter(|_| rng.gen_bool(0.4)).collect::<Vec<u64>>();
        let (voters, learners, voters_outgoing, learners_next) = (some(), some(), some(), some());
        conf_state = ConfState { voters, learners, voters_outgoing, learners_next, auto_leave: rng.gen() };
    }
    let mut number = |sound: u64| if rng.gen_bool(0.3) { *NUMBERS.choose(rng).expect("a number") } else { sound };
    let (index, term) = (number(LAST + 2), number(8));
    let inside = Base { tail: Offset(number(0)), timestamp: TimestampMs(number(1)), ..base(index, term, conf_state) };
    let mut data = BytesMut::new();
    inside.encode(&mut data);
    let metadata = SnapshotMetadata { conf_state: Some(inside.conf_state), index, term };
    Snapshot { data: data.freeze(), metadata: Some(Box::new(metadata)) }
}

type Change = fn(&mut Message, u64);

/// Each field of a message, set to a number or to something of that size.
static FIELDS: [(&str, Change); 16] = [
    ("term", |message, number| message.term = number),
    ("log_term", |message, number| message.log_term = number),
    ("index", |message, number| message.index = number),
    ("commit", |message, number| message.commit = number),
    ("commit_term", |message, number| message.commit_term = number),
    ("reject_hint", |message, number| message.reject_hint = number),
    ("reject", |message, number| message.reject = number % 2 == 1),
    ("request_snapshot", |message, number| message.request_snapshot = number),
    ("from", |message, number| message.from = number),
    ("to", |message, number| message.to = number),
    ("priority", |message, number| message.priority = number as i64),
    ("deprecated_priority", |message, number| message.deprecated_priority = number),
    ("context", |message, number| message.context = vec![b'c'; number.min(100) as usize].into()),
    ("entries", |message, number| {
        let entries = (0..number.min(4)).map(|more| Entry {
            index: message.index.wrapping_add(more + 1),
            term: 8,
            ..Entry::default()
        });
        message.entries = entries.collect();
    }),
    ("entry", |message, number| {
        let Some(entry) = message.entries.last_mut() else { return };
        match number % 5 {
            0 => entry.index = number,
            1 => entry.term = number,
            2 => entry.entry_type = number as i32,
            3 => entry.data = vec![0xff; number.min(100) as usize].into(),
            _ => entry.context = vec![1].into(),
        }
    }),
    ("snapshot", |message, number| match &mut message.snapshot {
        Some(snapshot) if number > 0 => snapshot.metadata.get_or_insert_default().index = number,
        _ => message.snapshot = (number > 0).then(Box::default),
    }),
];

/// Hands a message over and lets some time pass. What is refused must have changed nothing.
fn feed(replica: &mut Replica<Records>, message: &Message, told: &str) {
    let fed = catch_unwind(AssertUnwindSafe(|| {
        let before = (replica.term(), replica.is_leader(), replica.applied_index());
        let taken = replica.step(message.clone()).is_ok();
        settle(replica);
        if !taken {
            assert_eq!((replica.term(), replica.is_leader(), replica.applied_index()), before);
        }
        for _ in 0..2 {
            replica.tick(TimestampMs(1), ClockTrust::Trusted);
            settle(replica);
        }
    }));
    assert!(fed.is_ok(), "{told}: {message:?}");
}

/// A message of each kind, and of two that there are not.
fn kinds() -> impl Iterator<Item = (i32, MessageType)> {
    (-1..=19).map(|kind| (kind, MessageType::try_from(kind).unwrap_or(MessageType::MsgAppend)))
}

#[test]
fn no_field_of_any_message_makes_a_replica_abort_in_any_role() {
    for role in ROLES {
        let term = replica(role).term().0;
        for (kind, named) in kinds() {
            let mut rng = StdRng::seed_from_u64(0);
            for (name, change) in FIELDS {
                for number in NUMBERS {
                    let mut message = Message { msg_type: kind, ..sound(named, term, &mut rng) };
                    change(&mut message, number);
                    feed(&mut replica(role), &message, &format!("{role:?}, {name} {number}"));
                }
            }
        }
    }
}

#[test]
fn no_messages_with_several_fields_out_of_range_make_a_replica_abort() {
    seeds::run(MIXED, |seed, _: &mut ()| {
        let mut rng = StdRng::seed_from_u64(seed);
        for role in ROLES {
            let term = replica(role).term().0;
            for (kind, named) in kinds() {
                let mut replica = replica(role);
                for _ in 0..3 {
                    let mut message = Message { msg_type: kind, ..sound(named, term, &mut rng) };
                    // Terms and indexes more often than all: Raft computes with them.
                    let fields = if rng.gen_bool(0.7) { &FIELDS[..6] } else { &FIELDS[..] };
                    for (_, change) in fields.choose_multiple(&mut rng, seed as usize % 4) {
                        change(&mut message, *NUMBERS.choose(&mut rng).expect("a number"));
                    }
                    feed(&mut replica, &message, &format!("{role:?}"));
                }
            }
        }
    });
}

/// The message that ended nodes: Raft takes term 0 for the term of what its log does not hold.
#[test]
fn an_append_behind_the_logs_end_is_refused_whatever_term_it_names() {
    let append = |log_term| Message { log_term, commit: 99, ..answer(MessageType::MsgAppend, TERM, 99) };
    let mut follower = replica(Role::Follower);
    assert!(follower.step(append(0)).is_err());
    follower.step(append(8)).expect("a leader probes where the logs agree");
    let answered = settle(&mut follower);
    assert!(answered.iter().any(|sent| sent.reject && sent.reject_hint == LAST), "{answered:?}");
}
