//! Gets lock holders and candidates their lock, by the protocol of production: a worker puts a key under the lock's name with
//! its lease, and holds the lock once that key is the oldest. The key's create revision is its fencing token.
//!
//! A worker renews its lease three times in each TTL, beside its other requests. It trusts the lease for one TTL from when it
//! sent the last successful renewal. A waiting worker polls the keys, where a node would watch them.

use super::calls::{Call, Purpose};
use super::{Action, ClientKind, Lock, Run};
use crate::holders::{self, Held};
use crate::rule;
use crate::timeline::{seconds, Hold, NAME_PREFIX};
use balsa_common::results::CommandResult;
use balsa_common::wire::etcd::etcdserverpb::{PutRequest, RequestOp};
use balsa_group::effects::Answer;
use balsa_group::machine::StateMachine;
use balsa_state::keys::{KeyRange, KeysCommand, TxnOperation, TxnRequest};
use balsa_state::partition::command::{Fence, PartitionCommand};
use bytes::Bytes;

/// What a worker does next. `hold` is an index in [`Run::held`].
#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    GetLease,
    Queue,
    Wait,
    /// On each of its partitions in turn.
    RaiseFence {
        hold: usize,
        partition: usize,
    },
    Append {
        hold: usize,
    },
    Release,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Worker {
    stage: Stage,
    /// Zero for none. Responses about other leases are ignored.
    lease: i64,
    asked_us: u64,
    valid_until_us: u64,
}

impl Worker {
    /// It starts over at its next check of the lease.
    pub(super) fn distrust_lease(&mut self) {
        self.valid_until_us = 0;
    }
}

impl Lock {
    pub(super) fn fence(&self, token: u64) -> Fence {
        Fence { name: self.name.as_str().into(), token }
    }
}

impl Run<'_> {
    /// The token with which a client's next append is made, if it is ready for one.
    pub(super) fn token_of(&self, client: usize) -> Option<u64> {
        let Stage::Append { hold } = self.clients[client].worker.stage else { return None };
        Some(self.held[hold].token)
    }

    pub(super) fn holder_of(&self, lock: usize) -> Option<usize> {
        let mut users = (0..self.clients.len()).filter(|client| self.scenario.lock_of(*client) == Some(lock));
        users.find(|client| self.token_of(*client).is_some() && self.trusts_lease(*client))
    }

    fn trusts_lease(&self, client: usize) -> bool {
        self.now_us() < self.clients[client].worker.valid_until_us
    }

    /// Starts over if the lease may have expired, and notices when it is time to release the lock.
    pub(super) fn check_lease(&mut self, client: usize) {
        let Some(lock) = &self.scenario.clients[client].lock else { return };
        let (stage, now_us) = (self.clients[client].worker.stage, self.now_us());
        if !self.trusts_lease(client) {
            self.clients[client].worker = Worker::default();
            if matches!(stage, Stage::RaiseFence { .. } | Stage::Append { .. }) {
                self.tell_of_lock(client, "finds that it has lost the lock", "finds that it no longer leads", "");
            }
        } else if let Stage::Append { hold } = stage {
            self.held[hold].until_us = now_us;
            if lock.hold_us.is_some_and(|hold_us| now_us >= self.held[hold].from_us + hold_us) {
                self.clients[client].worker.stage = Stage::Release;
            }
        }
    }

    /// Sends the next request of a worker that does not append yet, or no longer.
    pub(super) fn take_lock_step(&mut self, client: usize, lock: &Lock) {
        self.check_lease(client);
        let design = &self.scenario.clients[client];
        let mut group = self.scenario.keys_group();
        let Worker { stage, mut lease, .. } = self.clients[client].worker;
        let command = match stage {
            Stage::GetLease => {
                lease = self.next_token() as i64;
                self.clients[client].worker = Worker { lease, asked_us: self.now_us(), ..Worker::default() };
                Some(KeysCommand::GrantLease { id: lease, seconds: (lock.lease_us / 1_000_000) as i64 }.encode())
            }
            Stage::Queue => {
                // A repeated put keeps the key's create revision, and so its place in the queue.
                let key = Bytes::from(format!("{}/{lease:x}", lock.name));
                let value = Bytes::from(format!("{NAME_PREFIX}{} queues for {};", design.name, lock.name));
                let put = TxnOperation::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() });
                let success = vec![RequestOp { request: Some(put) }];
                Some(KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() }).encode())
            }
            Stage::Wait | Stage::Append { .. } => None,
            Stage::RaiseFence { hold, partition } => {
                group = design.partitions[partition];
                Some(PartitionCommand::RaiseFence(lock.fence(self.held[hold].token)).encode())
            }
            Stage::Release => {
                // If the request fails, the lease expires by itself.
                self.clients[client].worker = Worker::default();
                self.tell_of_lock(client, "releases the lock", "resigns from the election", "");
                Some(KeysCommand::RevokeLease { id: lease }.encode())
            }
        };
        self.call(client, group, Purpose::Lock { lease }, command);
    }

    /// A step that fails is repeated after a rest. One that succeeds is followed by the next at once.
    pub(super) fn on_lock_step(&mut self, call: &Call, lease: i64, answer: Option<Answer>) {
        let client = call.client;
        let next = match answer.filter(|_| self.clients[client].worker.lease == lease) {
            Some(answer) if is_rejection(&answer) => {
                self.clients[client].worker.distrust_lease();
                None
            }
            Some(_) => self.next_stage(call),
            None => None,
        };
        if let Some(stage) = next {
            self.clients[client].worker.stage = stage;
        }
        match next {
            None | Some(Stage::Append { .. }) => self.rest(client),
            Some(_) => self.after(0, Action::Work { client }),
        }
    }

    /// `None` if the worker has to wait.
    fn next_stage(&mut self, call: &Call) -> Option<Stage> {
        let design = &self.scenario.clients[call.client];
        let lock = design.lock.as_ref()?;
        match self.clients[call.client].worker.stage {
            Stage::GetLease => {
                self.extend_lease(call, lock);
                Some(Stage::Queue)
            }
            Stage::Queue => Some(Stage::Wait),
            Stage::Wait => {
                let hold = self.acquire(call, lock)?;
                Some(if lock.is_fenced { Stage::RaiseFence { hold, partition: 0 } } else { Stage::Append { hold } })
            }
            Stage::RaiseFence { hold, partition } if partition + 1 < design.partitions.len() => {
                Some(Stage::RaiseFence { hold, partition: partition + 1 })
            }
            Stage::RaiseFence { hold, .. } => Some(Stage::Append { hold }),
            Stage::Append { .. } | Stage::Release => None,
        }
    }

    /// Begins a hold if the worker's key is the oldest, on the node that has just confirmed a read.
    fn acquire(&mut self, call: &Call, lock: &Lock) -> Option<usize> {
        let process = self.world.nodes[call.node as usize].process.as_ref()?;
        let view = process.host.get(call.group)?.replica.machine().view();
        // `0` is the byte after `/`.
        let queue = KeyRange::new(&Bytes::from(format!("{}/", lock.name)), &Bytes::from(format!("{}0", lock.name)));
        let oldest = view.keys()?.at(&queue, None).min_by_key(|key| key.create_revision())?;
        let worker = self.clients[call.client].worker;
        if oldest.lease() != worker.lease || !self.trusts_lease(call.client) {
            return None;
        }
        let token = oldest.create_revision() as u64;
        let held = Held {
            client: call.client as u32,
            lock: self.scenario.lock_of(call.client)? as u64,
            token,
            invoked_us: worker.asked_us,
            from_us: self.now_us(),
            until_us: self.now_us(),
        };
        self.held.push(held);
        self.tell_of_lock(call.client, "acquires the lock", "wins the election", &format!(" with token {token}"));
        Some(self.held.len() - 1)
    }

    pub(super) fn renew(&mut self, client: usize, lease: i64) {
        if self.clients[client].worker.lease == lease && self.trusts_lease(client) {
            let command = KeysCommand::RenewLease { id: lease }.encode();
            self.call(client, self.scenario.keys_group(), Purpose::Renew { lease }, Some(command));
        }
    }

    pub(super) fn on_renewal(&mut self, call: &Call, lease: i64, answer: Option<Answer>) {
        let Some(lock) = &self.scenario.clients[call.client].lock else { return };
        match answer {
            _ if self.clients[call.client].worker.lease != lease || !self.trusts_lease(call.client) => {}
            Some(answer) if is_rejection(&answer) => self.clients[call.client].worker.distrust_lease(),
            Some(_) => self.extend_lease(call, lock),
            None => self.after(lock.lease_us / 20, Action::Renew { client: call.client, lease }),
        }
    }

    fn extend_lease(&mut self, call: &Call, lock: &Lock) {
        let due_us = (call.began_us + lock.lease_us / 3).saturating_sub(self.now_us());
        let worker = &mut self.clients[call.client].worker;
        worker.valid_until_us = call.began_us + lock.lease_us;
        let lease = worker.lease;
        self.after(due_us, Action::Renew { client: call.client, lease });
    }

    fn tell_of_lock(&mut self, client: usize, as_holder: &str, as_candidate: &str, rest: &str) {
        let design = &self.scenario.clients[client];
        let Some(lock) = &design.lock else { return };
        let what = if design.kind == ClientKind::Candidate { as_candidate } else { as_holder };
        self.tell_of(client, "client", &format!("{what} {}{rest}", lock.name));
    }

    /// Balsa's own guarantee, which holds with or without a fence.
    pub(super) fn check_locks(&mut self) {
        let Some((one, other)) = holders::conflict(&self.held) else { return };
        let what = format!("{}, and {}", self.describe_hold(&one, "holds"), self.describe_hold(&other, "holds"));
        self.world.shared.broke(rule::LOCK_EXCLUSIVE, &[], what);
    }

    pub(super) fn describe_hold(&self, held: &Held, verb: &str) -> String {
        let Hold { client, lock, token, from_us, until_us } = self.hold(held);
        let time = match from_us == until_us {
            true => format!("at {}", seconds(from_us)),
            false => format!("from {} to {}", seconds(from_us), seconds(until_us)),
        };
        format!("{client} {verb} {lock} with token {token} {time}")
    }

    pub(super) fn holds(&self) -> Vec<Hold> {
        self.held.iter().map(|held| self.hold(held)).collect()
    }

    fn hold(&self, held: &Held) -> Hold {
        let design = &self.scenario.clients[held.client as usize];
        let lock = design.lock.as_ref().map(|lock| lock.name.clone()).unwrap_or_default();
        Hold { client: design.name.clone(), lock, token: held.token, from_us: held.from_us, until_us: held.until_us }
    }
}

fn is_rejection(answer: &Answer) -> bool {
    matches!(answer, Answer::Applied { result: CommandResult::Rejected(_), .. })
}
