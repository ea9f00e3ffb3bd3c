//! Replica 1 of a group whose other members a test plays.

use super::notes::Notes;
use crate::effects::{Answer, Effects, Fetch, ProposeError, Token};
use crate::entry;
use crate::log_time::ClockTrust;
use crate::machine::StateMachine;
use crate::membership::{self, MemberChange};
use crate::replica::{Replica, ReplicaError, ReplicaOptions, Role};
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId, Term, TimestampMs};
use balsa_common::telemetry::silent_logger;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::RecoveredGroup;
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use raft::eraftpb::MessageType::{self, *};
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, Snapshot, SnapshotMetadata};

/// It begins with a base at this index, in this term.
pub const BASE: u64 = 5;
pub const TERM: u64 = 7;
pub const ELECTION_TICKS: u64 = 10;

pub fn id(node: u32) -> ReplicaId {
    ReplicaId::founding(NodeId(node))
}

pub fn ids(nodes: &[u32]) -> Vec<u64> {
    nodes.iter().map(|node| id(*node).0).collect()
}

pub fn voters(nodes: &[u32]) -> ConfState {
    ConfState::from((ids(nodes), Vec::new()))
}

pub fn base(index: u64, conf_state: ConfState) -> Base {
    Base { index: LogIndex(index), term: Term(TERM), conf_state, state: Notes::default().snapshot(), ..Base::default() }
}

pub fn recovered(conf_state: ConfState) -> RecoveredGroup {
    let hard_state = HardState { term: TERM, vote: 0, commit: BASE };
    RecoveredGroup { generation: 1, base: base(BASE, conf_state), hard_state, entries: Vec::new() }
}

pub fn options() -> ReplicaOptions {
    ReplicaOptions::new(GroupId(1), id(1), 1)
}

/// An entry with one command, stamped with its index.
pub fn command(index: u64, text: &str) -> Entry {
    let data = entry::encode(TimestampMs(index), &[Bytes::copy_from_slice(text.as_bytes()).into()]);
    Entry { index, term: TERM, data, ..Entry::default() }
}

/// The same with a change of members. None at all leaves a joint configuration.
pub fn change(index: u64, changes: &[MemberChange]) -> Entry {
    let stamp = if changes.is_empty() { Vec::new() } else { index.to_le_bytes().to_vec() };
    let data = membership::to_raft(changes, stamp).encode_to_vec().into();
    Entry { index, term: TERM, data, entry_type: EntryType::EntryConfChangeV2.into(), ..Entry::default() }
}

pub fn message(kind: MessageType, from: u32, term: u64) -> Message {
    Message { msg_type: kind.into(), from: id(from).0, to: id(1).0, term, ..Message::default() }
}

/// From replica 2, which leads `TERM`.
pub fn append(entries: Vec<Entry>, commit: u64) -> Message {
    let index = entries.first().map_or(BASE, |first| first.index - 1);
    Message { index, log_term: TERM, entries, commit, ..message(MsgAppend, 2, TERM) }
}

pub fn heartbeat(commit: u64) -> Message {
    Message { commit, ..message(MsgHeartbeat, 2, TERM) }
}

pub fn snapshot(base: &Base) -> Message {
    let mut data = BytesMut::new();
    base.encode(&mut data);
    let metadata =
        SnapshotMetadata { conf_state: Some(base.conf_state.clone()), index: base.index.0, term: base.term.0 };
    let snapshot = Snapshot { data: data.freeze(), metadata: Some(Box::new(metadata)) };
    Message { snapshot: Some(Box::new(snapshot)), ..message(MsgSnapshot, 2, TERM) }
}

pub struct Lone {
    pub replica: Replica<Notes>,
    /// All that it wanted done, but for its messages.
    pub effects: Vec<Effects>,
    /// Those that have left.
    pub sent: Vec<Message>,
    /// Its writes are not durable until this is false again.
    pub is_slow: bool,
    pub time: TimestampMs,
    unsynced: Vec<(u64, Vec<Message>)>,
}

impl Lone {
    pub fn open(options: ReplicaOptions, recovered: RecoveredGroup) -> Result<Lone, ReplicaError> {
        let terms = vec![(LogIndex(BASE.min(recovered.base.index.0)), Term(TERM))];
        let replica = Replica::new(options, recovered, terms, silent_logger())?;
        let (effects, sent, is_slow, time, unsynced) = Default::default();
        let mut lone = Lone { replica, effects, sent, is_slow, time, unsynced };
        lone.settle();
        Ok(lone)
    }

    /// One of three voters, which knows no leader.
    pub fn new() -> Lone {
        Lone::open(options(), recovered(voters(&[1, 2, 3]))).unwrap()
    }

    pub fn follower() -> Lone {
        let mut lone = Lone::new();
        lone.step(heartbeat(BASE));
        lone
    }

    /// It leads the next term, whose first entry replica 2 has, and replica 3 has not.
    pub fn leader() -> Lone {
        Lone::new().elected().serving()
    }

    /// Replica 2 votes for it.
    pub fn elected(mut self) -> Lone {
        self.until(|lone| lone.replica.role() == Role::PreCandidate);
        let term = self.replica.term().0 + 1;
        self.step(message(MsgRequestPreVoteResponse, 2, term));
        self.step(message(MsgRequestVoteResponse, 2, term));
        self
    }

    pub fn serving(mut self) -> Lone {
        self.acknowledges(2);
        assert!(self.replica.serving_term().is_some());
        self.sent.clear();
        self
    }

    /// Takes effects until there are none.
    pub fn settle(&mut self) {
        loop {
            let waits = self.is_slow && self.effects.iter().any(|it| self.is_unsynced_write(it));
            for (number, messages) in self.unsynced.extract_if(.., |_| !waits) {
                self.sent.extend(messages);
                self.replica.persisted(number);
            }
            let Some(mut effects) = self.replica.take_effects() else { return };
            self.sent.append(&mut effects.send_now);
            self.unsynced.push((effects.number, std::mem::take(&mut effects.send_after_sync)));
            self.effects.push(effects);
        }
    }

    fn is_unsynced_write(&self, effects: &Effects) -> bool {
        effects.write.hard_state.is_some() && self.unsynced.iter().any(|(number, _)| *number == effects.number)
    }

    pub fn sync(&mut self) {
        self.is_slow = false;
        self.settle();
    }

    #[track_caller]
    pub fn step(&mut self, message: Message) {
        self.replica.step(message).unwrap();
        self.settle();
    }

    pub fn ticks(&mut self, count: u64) {
        for _ in 0..count {
            self.time = self.time.plus(50);
            self.replica.tick(self.time, ClockTrust::Trusted);
            self.settle();
        }
    }

    /// How many ticks pass until something holds.
    #[track_caller]
    pub fn until(&mut self, holds: impl Fn(&Lone) -> bool) -> u64 {
        self.while_heard(&[], holds)
    }

    /// The same at a leader, which hears these members in each tick.
    #[track_caller]
    pub fn while_heard(&mut self, nodes: &[u32], holds: impl Fn(&Lone) -> bool) -> u64 {
        for ticks in 0..200 {
            if holds(self) {
                return ticks;
            }
            self.heard_ticks(nodes, 1);
        }
        panic!("it does not come about");
    }

    pub fn heard_ticks(&mut self, nodes: &[u32], count: u64) {
        for _ in 0..count {
            self.ticks(1);
            nodes.iter().for_each(|node| self.step(self.answer(MsgHeartbeatResponse, *node)));
        }
    }

    /// A message in its own term.
    pub fn answer(&self, kind: MessageType, from: u32) -> Message {
        message(kind, from, self.replica.term().0)
    }

    pub fn last(&self) -> u64 {
        self.replica.status().last.0
    }

    /// A member has the whole log on its disk, and knows the commit as it was before.
    pub fn acknowledges(&mut self, node: u32) {
        self.acknowledges_through(node, self.last());
    }

    pub fn acknowledges_through(&mut self, node: u32, index: u64) {
        let commit = self.replica.status().commit.0.min(index);
        self.step(Message { index, commit, ..self.answer(MsgAppendResponse, node) });
    }

    pub fn propose(&mut self, text: &str, token: Token) {
        self.replica.propose(Bytes::copy_from_slice(text.as_bytes()), token);
        self.settle();
    }

    pub fn read(&mut self, token: Token) {
        self.replica.read_index(token);
        self.settle();
    }

    /// Why a change of members is refused at once, if it is.
    pub fn change(&mut self, changes: &[MemberChange]) -> Option<ProposeError> {
        let token = 1_000 + self.effects.len() as u64;
        self.replica.change_members(changes, token);
        self.settle();
        self.error(token)
    }

    pub fn answered(&self, token: Token) -> Option<&Answer> {
        let mut answers = self.effects.iter().flat_map(|effects| &effects.answers);
        answers.find(|(of, _)| *of == token).map(|(_, answer)| answer)
    }

    pub fn error(&self, token: Token) -> Option<ProposeError> {
        match self.answered(token)? {
            Answer::Failed(error) => Some(error.clone()),
            Answer::Applied { .. } | Answer::ReadAt { .. } => None,
        }
    }

    /// The messages of a kind that left for a member since `sent` was cleared.
    pub fn sent_to(&self, node: u32, kind: MessageType) -> Vec<&Message> {
        self.sent.iter().filter(|sent| sent.to == id(node).0 && sent.msg_type() == kind).collect()
    }

    pub fn fetches(&self) -> Vec<Fetch> {
        self.effects.iter().flat_map(|effects| effects.fetch.clone()).collect()
    }

    /// The commit that it wrote last.
    pub fn written_commit(&self) -> Option<u64> {
        self.effects.iter().rev().find_map(|effects| effects.write.hard_state).map(|written| written.commit)
    }
}
