//! Describes a scenario's clients, and numbers its partitions and locks. It runs nothing.

use super::Scenario;
use crate::timeline::Append;
use balsa_common::ids::GroupId;
use serde::Deserialize;

/// The name of the Raft group that stores the locks and their leases.
pub const KEYS_NAME: &str = "keys";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientKind {
    #[default]
    Writer,
    Reader,
    ConditionalWriter,
    LockHolder,
    Candidate,
}

impl ClientKind {
    /// As in a scenario's file.
    pub fn name(self) -> &'static str {
        match self {
            ClientKind::Writer => "writer",
            ClientKind::Reader => "reader",
            ClientKind::ConditionalWriter => "conditional-writer",
            ClientKind::LockHolder => "lock-holder",
            ClientKind::Candidate => "candidate",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Client {
    pub name: String,
    pub kind: ClientKind,
    /// It uses them in turn. Invariant: there is at least one.
    pub partitions: Vec<GroupId>,
    /// For how long it repeats a request that all nodes refuse.
    pub retry_us: u64,
    /// Invariant: lock holders and candidates have one, and no others.
    pub lock: Option<Lock>,
}

/// How a client uses a lock. An election is a lock too, as in production.
#[derive(Clone, Debug)]
pub struct Lock {
    pub name: String,
    /// Whole seconds.
    pub lease_us: u64,
    /// When it releases the lock and queues again. `None` for never.
    pub hold_us: Option<u64>,
    pub is_fenced: bool,
}

impl Client {
    pub fn is_reader(&self) -> bool {
        self.kind == ClientKind::Reader
    }
}

impl Scenario {
    pub fn partition_groups(&self) -> impl Iterator<Item = GroupId> {
        (1..=self.partitions.len() as u64).map(GroupId)
    }

    /// The partitions, and then the keys if a client needs them.
    pub fn raft_groups(&self) -> impl Iterator<Item = (GroupId, &str)> {
        let names = self.partitions.iter().map(String::as_str).chain(self.has_locks().then_some(KEYS_NAME));
        (1..).map(GroupId).zip(names)
    }

    pub fn has_locks(&self) -> bool {
        self.clients.iter().any(|client| client.lock.is_some())
    }

    /// The number of the lock with this name, which is the index of the first client that uses it.
    pub fn lock_named(&self, name: &str) -> Option<usize> {
        self.clients.iter().position(|client| client.lock.as_ref().is_some_and(|lock| lock.name == name))
    }

    /// The number of a client's lock.
    pub fn lock_of(&self, client: usize) -> Option<usize> {
        self.lock_named(&self.clients[client].lock.as_ref()?.name)
    }

    pub(super) fn keys_group(&self) -> GroupId {
        GroupId(self.partitions.len() as u64 + 1)
    }

    pub(super) fn group_name(&self, group: GroupId) -> &str {
        self.partitions.get(group.0 as usize - 1).map_or(KEYS_NAME, String::as_str)
    }

    /// The index of a request's client.
    pub(super) fn sender(&self, request: &Append) -> usize {
        self.clients.iter().position(|client| client.name == request.client).unwrap_or_default()
    }
}
