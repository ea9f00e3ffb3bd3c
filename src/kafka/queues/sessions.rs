//! Share sessions: which partitions a member fetches from this node, and the epoch of its next request.
//!
//! Any connection can continue a session, but it ends with the one that opened it. Each session has a task that then
//! releases the member's records. A node that shuts down releases nothing.

use super::PartitionKey;
use crate::errors::*;
use crate::one_address::Others;
use balsa_common::ids::GroupId;
use balsa_common::limits::PARTITIONS_MAX;
use balsa_common::watch;
use balsa_server::service::queues::{AcquireRequest, Acquired};
use balsa_server::service::{Service, ServiceError, Target};
use balsa_state::partition::Holder;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

/// Per node.
const SESSIONS_MAX: usize = 10_000;
/// In all sessions of a node.
const SESSION_PARTITIONS_MAX: usize = 1_000_000;
/// In more forgotten partitions than these, a session leaves its locks to expire.
const FORGOTTEN_MAX: usize = 256;

/// Epochs with a special meaning.
pub const OPEN: i32 = 0;
pub const CLOSE: i32 = -1;

/// A group's name and a member's id.
type Member = (Arc<str>, Arc<str>);

/// The sessions of a node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ShareSessions(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// A closed session stays until its records are released, so that its successor can wait for that.
    entries: BTreeMap<Member, Entry>,
    /// Invariant: the sum over all entries.
    partitions_reserved: usize,
}

struct Entry {
    session: Arc<Session>,
    connection: Weak<watch::Sender<()>>,
    next_epoch: i32,
    partitions: BTreeSet<PartitionKey>,
    /// The most partitions that it has had.
    partitions_reserved: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The member's previous session may still release whatever the member holds.
    Waiting,
    Open,
    Closed,
    Released,
}

pub struct Session {
    pub group: Arc<str>,
    pub holder: Holder,
    /// With `one_address`. The member's sessions on the leaders end with these connections.
    pub leaders: Others,
    /// Counts fetches, so that each begins with another leader.
    pub fetches: AtomicUsize,
    phase: watch::Sender<Phase>,
    /// Where the member may hold records. It is locked during an acquisition, so that the release does not miss one.
    targets: tokio::sync::Mutex<BTreeMap<GroupId, Target>>,
}

/// What a request does to its session.
pub(crate) struct SessionUpdate {
    pub member: Member,
    /// `None` if a node forwards the request: that names all partitions, and its connection identifies the session.
    pub epoch: Option<i32>,
    pub added: Vec<PartitionKey>,
    pub forgotten: Vec<PartitionKey>,
}

/// One connection's access to the sessions. Dropping it closes those that it opened.
pub(crate) struct ConnectionSessions {
    all: ShareSessions,
    alive: Arc<watch::Sender<()>>,
}

impl ShareSessions {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Table {
    fn remove(&mut self, member: &Member) -> Option<Arc<Session>> {
        let entry = self.entries.remove(member)?;
        self.partitions_reserved -= entry.partitions_reserved;
        Some(entry.session)
    }
}

impl ConnectionSessions {
    pub fn new(all: ShareSessions) -> ConnectionSessions {
        ConnectionSessions { all, alive: Arc::new(watch::channel(()).0) }
    }

    pub fn is_empty(&self) -> bool {
        Arc::weak_count(&self.alive) == 0
    }

    /// Opens or continues a session, and returns it with its partitions.
    pub(super) fn update(
        &self,
        service: &Service,
        SessionUpdate { member, epoch, added, forgotten }: SessionUpdate,
    ) -> Result<(Arc<Session>, Vec<PartitionKey>), Refusal> {
        let mut table = self.all.table();
        let is_own = |entry: &Entry| entry.connection.ptr_eq(&Arc::downgrade(&self.alive));
        if epoch == Some(OPEN) || (epoch.is_none() && !table.entries.get(&member).is_some_and(is_own)) {
            self.open(service, &mut table, member.clone())?;
        }
        let Table { entries, partitions_reserved } = &mut *table;
        let Some(entry) = entries.get_mut(&member).filter(|entry| !entry.session.is_closed()) else {
            return Err((SHARE_SESSION_NOT_FOUND, "the member has no share session on this node".into()));
        };
        match epoch {
            None => entry.partitions.clear(),
            Some(CLOSE) => return Ok((entry.session.clone(), Vec::new())),
            Some(epoch) if epoch == entry.next_epoch => entry.next_epoch = epoch.checked_add(1).unwrap_or(1),
            Some(epoch) => {
                let reason = format!("the share session expects epoch {}, not {epoch}", entry.next_epoch);
                return Err((INVALID_SHARE_SESSION_EPOCH, reason));
            }
        }
        entry.partitions.extend(added);
        for key in &forgotten {
            entry.partitions.remove(key);
        }
        let growth = entry.partitions.len().saturating_sub(entry.partitions_reserved);
        if entry.partitions.len() > PARTITIONS_MAX || *partitions_reserved + growth > SESSION_PARTITIONS_MAX {
            entry.partitions.clear();
            entry.session.advance(Phase::Closed);
            let reason = format!(
                "a share session can have {PARTITIONS_MAX} partitions, and those of a node {SESSION_PARTITIONS_MAX} in all"
            );
            return Err((SHARE_SESSION_LIMIT_REACHED, reason));
        }
        entry.partitions_reserved += growth;
        *partitions_reserved += growth;
        Ok((entry.session.clone(), entry.partitions.iter().copied().collect()))
    }

    fn open(&self, service: &Service, table: &mut Table, member: Member) -> Result<(), Refusal> {
        let previous = table.remove(&member);
        if table.entries.len() >= SESSIONS_MAX {
            return Err((SHARE_SESSION_LIMIT_REACHED, format!("a node can have {SESSIONS_MAX} share sessions")));
        }
        let session = Arc::new(Session {
            group: member.0.clone(),
            holder: Holder::of_member(&member.1),
            leaders: Others::of_share_session(),
            fetches: AtomicUsize::new(0),
            phase: watch::channel(Phase::Waiting).0,
            targets: Default::default(),
        });
        let entry = Entry {
            session: session.clone(),
            connection: Arc::downgrade(&self.alive),
            next_epoch: OPEN,
            partitions: BTreeSet::new(),
            partitions_reserved: 0,
        };
        table.entries.insert(member.clone(), entry);
        let (service, all, connection) = (service.clone(), self.all.clone(), self.alive.subscribe());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = service.stopped() => {}
                () = session.run(&service, previous, connection) => {}
            }
            let mut table = all.table();
            if table.entries.get(&member).is_some_and(|entry| Arc::ptr_eq(&entry.session, &session)) {
                table.remove(&member);
            }
            session.advance(Phase::Released);
        });
        Ok(())
    }
}

impl Session {
    async fn run(&self, service: &Service, previous: Option<Arc<Session>>, mut connection: watch::Receiver<()>) {
        if let Some(previous) = previous {
            previous.close().await;
        }
        self.advance(Phase::Open);
        tokio::select! {
            biased;
            () = self.closed() => {}
            _ = connection.changed() => self.advance(Phase::Closed),
        }
        let targets = std::mem::take(&mut *self.targets.lock().await);
        let releases =
            Vec::from_iter(targets.values().map(|it| service.queues().release_all(&self.group, self.holder, it)));
        join_all(releases).await;
    }

    /// Returns an outcome for each target, or none if the session has closed. The work runs in a task of its own: if it
    /// were dropped with its connection, it could lock records after the release.
    pub async fn acquire(
        self: Arc<Self>,
        service: Service,
        request: AcquireRequest,
    ) -> Vec<Result<Acquired, ServiceError>> {
        let task = tokio::spawn(async move {
            let mut targets = self.targets.lock().await;
            if self.is_closed() {
                return Vec::new();
            }
            if targets.len() > request.targets.len() + FORGOTTEN_MAX {
                targets.clear();
            }
            for target in &request.targets {
                targets.entry(target.group()).or_insert_with(|| target.clone());
            }
            service.queues().acquire(&request, self.closed()).await
        });
        task.await.unwrap_or_default()
    }

    /// Must complete before the session acquires records.
    pub async fn opened(&self) {
        self.reached(Phase::Open).await;
    }

    /// Returns once the member's records on this node are released.
    pub async fn close(&self) {
        self.advance(Phase::Closed);
        self.reached(Phase::Released).await;
    }

    pub async fn closed(&self) {
        self.reached(Phase::Closed).await;
    }

    pub fn is_closed(&self) -> bool {
        *self.phase.borrow() >= Phase::Closed
    }

    fn advance(&self, to: Phase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }

    async fn reached(&self, wanted: Phase) {
        let mut phase = self.phase.subscribe();
        let _ = phase.wait_for(|phase| *phase >= wanted).await;
    }
}
