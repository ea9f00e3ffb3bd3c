//! Some nodes and the links between them. Nothing happens unless a test lets it.

use super::node::{Node, Tune, GROUP};
use crate::digests::StateDigest;
use crate::effects::{Answer, Token};
use crate::entry::Commands;
use crate::host::{CommandError, HostError, Present};
use crate::log_time::ClockTrust;
use crate::machine::StateMachine;
use crate::membership::MemberChange;
use crate::tests::notes::Notes;
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId, Term, TimestampMs};
use balsa_storage::disk::sim::{SimDisk, Survival};
use balsa_storage::journal::base::Base;
use bytes::Bytes;
use raft::eraftpb::{ConfState, Message, MessageType};
use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

/// A state of this size is written, read and hashed aside.
pub const LARGE: usize = balsa_common::limits::LARGE_SNAPSHOT_BYTES;

pub fn id(node: u32) -> ReplicaId {
    ReplicaId::founding(NodeId(node))
}

/// Eight of them fill a segment.
pub fn record() -> String {
    format!("append {}", "x".repeat(900))
}

pub fn commands(text: &str) -> Commands {
    Bytes::copy_from_slice(text.as_bytes()).into()
}

pub fn founding_base(voters: &[u32]) -> Base {
    let conf_state = ConfState::from((voters.iter().map(|node| id(*node).0), Vec::new()));
    Base { index: LogIndex(1), term: Term(1), conf_state, state: Notes::default().snapshot(), ..Base::default() }
}

/// Its nodes are `cluster[1]`, `cluster[2]` and so on.
pub struct Cluster {
    nodes: Vec<Node>,
    tune: Tune,
    /// All messages and digests that left a node, also those that were lost.
    pub sent: Vec<Message>,
    pub digests: Vec<StateDigest>,
    /// Nodes from which nothing arrives, and which nothing reaches.
    pub silent: BTreeSet<u32>,
    pub compares: bool,
    /// A node whose digests are lost, though all else that it sends arrives.
    pub unheard: Option<u32>,
    /// Nodes that ended by themselves are a failure of the test unless this is set.
    pub may_fail: bool,
    pub time: TimestampMs,
    tokens: Token,
}

impl Index<u32> for Cluster {
    type Output = Node;

    fn index(&self, node: u32) -> &Node {
        &self.nodes[node as usize - 1]
    }
}

impl IndexMut<u32> for Cluster {
    fn index_mut(&mut self, node: u32) -> &mut Node {
        &mut self.nodes[node as usize - 1]
    }
}

impl Cluster {
    /// Linked nodes that host nothing.
    pub fn empty(nodes: u32, tune: Tune) -> Cluster {
        let nodes = (1..=nodes).map(|node| Node::start(node, SimDisk::new(), tune).unwrap()).collect();
        let (sent, digests, silent, compares, unheard, may_fail, tokens) = Default::default();
        let time = TimestampMs(1_000_000);
        let mut cluster = Cluster { nodes, tune, sent, digests, silent, compares, unheard, may_fail, time, tokens };
        cluster.numbers().for_each(|node| cluster.link(node));
        cluster
    }

    /// All of them host `GROUP`, and node 1 leads it.
    pub fn tuned(nodes: u32, tune: Tune) -> Cluster {
        let mut cluster = Cluster::empty(nodes, tune);
        cluster.found(GROUP, &Vec::from_iter(1..=nodes));
        cluster
    }

    pub fn of(nodes: u32) -> Cluster {
        Cluster::tuned(nodes, |_| ())
    }

    /// The first voter leads afterwards.
    pub fn found(&mut self, group: GroupId, voters: &[u32]) {
        voters.iter().for_each(|node| self.host(group, id(*node), voters));
        self.ticks(1);
        assert!(self[voters[0]].host.get(group).unwrap().replica.is_leader(), "a new group waits for no timeout");
    }

    pub fn host(&mut self, group: GroupId, replica: ReplicaId, founders: &[u32]) {
        let Node { host, wanted, .. } = &mut self[replica.node().0];
        host.host(group, replica, founding_base(founders), None, wanted);
    }

    fn numbers(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.nodes.len() as u32
    }

    /// Its links break, and both ends notice.
    pub fn cut(&mut self, node: u32) {
        self.silent.insert(node);
        for other in self.numbers().filter(|other| *other != node) {
            self[node].host.peer_lost(NodeId(other));
            self[other].host.peer_lost(NodeId(node));
        }
        self.settle();
    }

    /// Its links to all that are not silent stand again.
    pub fn link(&mut self, node: u32) {
        self.silent.remove(&node);
        for other in Vec::from_iter(self.numbers().filter(|other| *other != node && !self.silent.contains(other))) {
            self[node].host.peer_up(NodeId(other));
            self[other].host.peer_up(NodeId(node));
        }
        self.settle();
    }

    /// Its power fails, and it starts without links.
    pub fn reboot(&mut self, node: u32, tune: Tune) -> Result<(), HostError> {
        self[node] = Node::start(node, self[node].disk.crash_with(&mut |_| Survival::Lost), tune)?;
        self.cut(node);
        Ok(())
    }

    pub fn restart(&mut self, node: u32) {
        self.reboot(node, self.tune).unwrap();
        self.link(node);
    }

    pub fn present(&self) -> Present {
        Present { time: self.time, trust: ClockTrust::Steady }
    }

    /// So many ticks pass for all, and everything settles before and after each.
    pub fn ticks(&mut self, count: u64) {
        self.settle();
        for _ in 0..count {
            self.time = self.time.plus(50);
            let full: Vec<_> = self.numbers().filter(|node| self[*node].host.reserve_reached()).map(NodeId).collect();
            let (present, compares) = (self.present(), self.compares);
            self.nodes.iter_mut().for_each(|node| node.tick(present, full.clone(), compares));
            self.settle();
        }
    }

    /// How many ticks pass until something holds.
    #[track_caller]
    pub fn until(&mut self, holds: impl Fn(&Cluster) -> bool) -> u64 {
        self.settle();
        for ticks in 0..1_000 {
            if holds(self) {
                return ticks;
            }
            self.ticks(1);
        }
        panic!("it does not come about");
    }

    /// Goes on until nothing is left to do but what is held back. No time passes.
    pub fn settle(&mut self) {
        let mut steps = (0..1_000).map(|_| self.numbers().fold(false, |moved, node| self.step(node) | moved));
        assert!(steps.any(|moved| !moved), "the hosts never come to rest");
        for node in &self.nodes {
            assert!(self.may_fail || node.failure.is_none(), "a node has ended: {:?}", node.failure);
            node.check_at_rest();
        }
    }

    fn step(&mut self, from: u32) -> bool {
        let node = &mut self[from];
        if node.turn() | (!node.holds_jobs && node.failure.is_none() && node.run_jobs()) | self.deliver(from) {
            return true;
        }
        let node = &mut self[from];
        let has_delayed = std::mem::take(&mut node.wanted.has_delayed);
        if has_delayed {
            node.host.send_delayed();
        }
        has_delayed
    }

    fn deliver(&mut self, from: u32) -> bool {
        let wanted = &mut self[from].wanted;
        let (messages, digests) = (std::mem::take(&mut wanted.messages), std::mem::take(&mut wanted.digests));
        let asked = std::mem::take(&mut *wanted.asked.lock());
        let any = !messages.is_empty() || !digests.is_empty() || !asked.is_empty();
        for (group, message) in messages {
            self.sent.push(message.clone());
            if let Some(Node { host, wanted, .. }) = self.reached(from, ReplicaId(message.to).node()) {
                host.step(NodeId(from), group, message, wanted);
            }
        }
        for (group, digest) in digests {
            self.digests.push(digest);
            if self.unheard == Some(from) {
                continue;
            }
            if let Some(Node { host, wanted, .. }) = self.reached(from, digest.to.node()) {
                host.hear_digest(group, digest, wanted);
            }
        }
        for (to, asked) in asked {
            if let Some(Node { host, wanted, .. }) = self.reached(from, to) {
                host.help(asked, wanted);
            }
        }
        any
    }

    fn reached(&mut self, from: u32, NodeId(to): NodeId) -> Option<&mut Node> {
        assert_ne!(from, to, "a node sends nothing to itself");
        let is_linked = !self.silent.contains(&from) && !self.silent.contains(&to);
        is_linked.then(|| &mut self[to]).filter(|node| node.failure.is_none())
    }

    /// How many messages of a kind were sent to a node since `sent` was cleared.
    pub fn count(&self, kind: MessageType, to: u32) -> usize {
        self.sent.iter().filter(|message| message.msg_type() == kind && ReplicaId(message.to).node().0 == to).count()
    }

    pub fn token(&mut self) -> Token {
        self.tokens += 1;
        self.tokens
    }

    /// Proposes a command, and lets everything settle.
    pub fn propose_to(&mut self, node: u32, group: GroupId, command: &str) -> Result<Token, CommandError> {
        let (token, commands) = (self.token(), commands(command));
        self[node].host.admit(group, &commands)?;
        self[node].host.act(group, |hosted| hosted.replica.propose(commands, token));
        self.settle();
        Ok(token)
    }

    pub fn propose(&mut self, node: u32, command: &str) -> Result<Token, CommandError> {
        self.propose_to(node, GROUP, command)
    }

    pub fn answer(&self, token: Token) -> Option<&Answer> {
        self.nodes.iter().find_map(|node| node.wanted.answers.get(&token))
    }

    pub fn leader(&self) -> Option<u32> {
        let leads = |node: &u32| self[*node].host.get(GROUP).is_some_and(|hosted| hosted.replica.is_leader());
        self.numbers().filter(|node| !self.silent.contains(node)).find(leads)
    }

    /// The leader commits a command at once. Returns the time of its entry.
    #[track_caller]
    pub fn commit(&mut self, command: &str) -> TimestampMs {
        let token = self.propose(self.leader().expect("somebody leads"), command).unwrap();
        match self.answer(token) {
            Some(Answer::Applied { timestamp, .. }) => *timestamp,
            other => panic!("it is not committed: {other:?}"),
        }
    }

    #[track_caller]
    pub fn append(&mut self, records: usize) {
        for _ in 0..records {
            self.commit(&record());
        }
    }

    #[track_caller]
    pub fn change(&mut self, change: MemberChange) {
        let (token, leader) = (self.token(), self.leader().expect("somebody leads"));
        self[leader].host.act(GROUP, |hosted| hosted.replica.change_members(&[change], token));
        self.settle();
        assert!(matches!(self.answer(token), Some(Answer::Applied { .. })), "{:?}", self.answer(token));
    }

    /// All nodes write their segments, and move their bases to the end.
    pub fn move_bases(&mut self) {
        self.nodes.iter_mut().for_each(Node::move_base);
        self.settle();
    }

    /// A node goes on with what it held back.
    pub fn release(&mut self, node: u32) {
        (self[node].is_slow, self[node].holds_jobs) = (false, false);
        self.settle();
    }

    /// A node that holds its jobs runs those that are there now.
    pub fn run_jobs(&mut self, node: u32) {
        assert!(self[node].run_jobs(), "no job is under way");
        self.settle();
    }

    /// A node learns at once what is free on its disk.
    pub fn set_free(&mut self, node: u32, free_bytes: u64) {
        let node = &mut self[node];
        node.free_bytes = free_bytes;
        node.host.space(free_bytes, &mut node.wanted);
        self.settle();
    }
}
