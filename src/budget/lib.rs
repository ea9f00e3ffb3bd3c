//! Budgets for the resources that clients share. `resource` lists them, and each follows the same rules:
//!
//! - Claims are granted in their order. Small ones pass large ones through a reserve, of which a claim may take only
//!   a fraction of what is left. So no crowd can use up the reserve for claims that are smaller than its own.
//! - A request must not wait for a budget while it holds some of it, or enough such requests would deadlock. It uses
//!   [`Budget::try_take`] for all claims after its first, and makes do with what it has.
//! - While others wait, the connections that have stalled longest are closed. Without pressure, none is.
//! - Each reservation belongs to a connection's [`Account`], so that a shortage can be reported with its cause.
//!
//! This crate knows no request and no protocol. What each request claims is decided in `balsa-server`.

mod account;
mod connections;
pub mod resource;
#[cfg(test)]
mod tests;
mod turns;
mod usage;

pub use account::{Account, Awaited, ClientName, ClientWait, OpenCall, Watched};
pub use connections::{OpenConnection, OpenConnections, Port, Registration, SparePlaces};
pub use resource::{Resource, SMALL_CLAIM_BYTES};
pub use usage::{largest_users, Pressure, ResourceUsage};

use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::btree_map::{BTreeMap, Entry};
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{timeout, Instant};
use turns::Turns;
use usage::Shortages;

/// Memory is counted in these units, which bounds the number of reservations.
const UNIT_BYTES: usize = 1 << 10;
const CLAIMS_PER_RESERVE: usize = 32;
/// How often stalled holders are looked for under pressure.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A budget counts as exhausted once a claim has waited this long.
const LONG_WAIT: Duration = Duration::from_secs(1);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Clones share the resource.
#[derive(Clone)]
pub struct Budget(Arc<Shared>);

struct Shared {
    resource: Resource,
    state: Mutex<State>,
    turns: Turns,
}

#[derive(Default)]
struct State {
    /// For each [`Pool`].
    used: [usize; 2],
    /// By account id.
    holders: BTreeMap<u64, (Account, usize)>,
    /// By ticket.
    waiters: BTreeMap<u64, Waiter>,
    /// The waiters' sizes and tickets.
    by_size: BTreeSet<(usize, u64)>,
    last_ticket: u64,
    checked_at: Option<Instant>,
    shortages: Shortages,
    /// Describes the last exhaustion, whose holders may be gone when it is reported.
    last_exhaustion: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pool {
    Main,
    Reserve,
}

struct Waiter {
    account: Account,
    claim: Claim,
    grant: oneshot::Sender<Reservation>,
}

/// An amount that is wanted.
#[derive(Clone, Copy)]
pub struct Claim {
    pub amount: usize,
    /// What it is expected to keep for more than a moment. This decides whether it is small.
    pub size: usize,
}

impl From<usize> for Claim {
    fn from(amount: usize) -> Claim {
        Claim { amount, size: amount }
    }
}

/// A part of a budget, until it is dropped.
pub struct Reservation {
    budget: Budget,
    account_id: u64,
    pool: Pool,
    amount: usize,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("this node has reached its limit of {} ({}); `balsa clients` shows who uses it", .0.name, .0.text(.0.limit))]
pub struct Exhausted(Resource);

impl Budget {
    #[must_use]
    pub fn new(resource: Resource) -> Budget {
        Budget(Arc::new(Shared { resource, state: Mutex::default(), turns: Turns::default() }))
    }

    /// Waits until a message of this size may be copied without holding up the node's own tasks.
    pub async fn await_turn(&self, bytes: usize) {
        self.0.turns.take(bytes).await;
    }

    /// Waits for a claim. One above the limit takes the whole budget.
    ///
    /// # Errors
    /// After the resource's timeout.
    pub async fn take(&self, account: &Account, claim: impl Into<Claim>) -> Result<Reservation, Exhausted> {
        let claim = self.normalize(claim.into());
        match self.try_take(account, claim) {
            Some(reservation) => Ok(reservation),
            None => Box::pin(self.wait(account, claim)).await,
        }
    }

    /// For a caller that can do without. It never overtakes a waiting claim of its size.
    pub fn try_take(&self, account: &Account, claim: impl Into<Claim>) -> Option<Reservation> {
        let (claim, mut state) = (self.normalize(claim.into()), self.state());
        let is_first = state.waiters.is_empty() && self.fits(&state, Pool::Main, claim);
        let pool = if is_first { Pool::Main } else { Pool::Reserve };
        self.fits(&state, pool, claim).then(|| self.reserve(&mut state, account, pool, claim.amount))
    }

    /// For a caller that refuses its request instead of waiting.
    ///
    /// # Errors
    /// If the claim would have to wait.
    pub fn take_now(&self, account: &Account, amount: usize) -> Result<Reservation, Exhausted> {
        self.try_take(account, amount).ok_or_else(|| {
            let mut state = self.state();
            state.shortages.exhausted_at = Some(Instant::now());
            self.close_stalled(&mut state, account, amount);
            Exhausted(self.0.resource)
        })
    }

    /// Counts memory that is already in use, even beyond the limit. Later claims wait accordingly.
    pub fn charge(&self, account: &Account, bytes: usize) -> Reservation {
        let mut state = self.state();
        let reservation = self.reserve(&mut state, account, Pool::Main, self.rounded(bytes));
        if !self.fits(&state, Pool::Main, 0.into()) {
            self.close_stalled(&mut state, account, 0);
        }
        reservation
    }

    /// For work that waits in a queue which knows no accounts. It counts once it has taken long, and is never refused.
    pub async fn count_delay<T>(&self, account: &Account, mut work: impl Future<Output = T> + Unpin) -> T {
        if let Ok(result) = timeout(LONG_WAIT, &mut work).await {
            return result;
        }
        let _counted = self.charge(account, 1);
        work.await
    }

    /// What a claim could take without waiting, apart from the reserve.
    #[must_use]
    pub fn available(&self) -> usize {
        let state = self.state();
        let free = self.0.resource.limit.saturating_sub(state.used[Pool::Main as usize]);
        if state.waiters.is_empty() {
            free
        } else {
            0
        }
    }

    #[must_use]
    pub fn resource(&self) -> &Resource {
        &self.0.resource
    }

    #[must_use]
    pub fn usage(&self) -> ResourceUsage {
        self.usage_of(&self.state())
    }

    fn usage_of(&self, state: &State) -> ResourceUsage {
        let (resource, used) = (self.0.resource, state.used[Pool::Main as usize]);
        let pressure = match used > resource.limit + resource.reserve || state.shortages.is_exhausted() {
            true => Pressure::Exhausted,
            false if resource.awaits.is_some() && used > resource.limit / 2 || state.waiters.len() > 2 => {
                Pressure::Scarce
            }
            false => Pressure::None,
        };
        ResourceUsage {
            resource,
            pressure,
            holders: state.holders.values().cloned().collect(),
            closed_connections: state.shortages.closed_connections,
            earlier: state
                .last_exhaustion
                .clone()
                .filter(|_| state.shortages.is_exhausted() && used <= resource.limit / 2),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    fn rounded(&self, amount: usize) -> usize {
        amount.next_multiple_of(if self.0.resource.is_bytes { UNIT_BYTES } else { 1 })
    }

    fn normalize(&self, claim: Claim) -> Claim {
        Claim { amount: self.rounded(claim.amount.min(self.0.resource.limit)), ..claim }
    }

    fn fits(&self, state: &State, pool: Pool, claim: Claim) -> bool {
        match pool {
            Pool::Main => state.used[Pool::Main as usize] + claim.amount <= self.0.resource.limit,
            Pool::Reserve => {
                claim.amount.max(claim.size.saturating_mul(CLAIMS_PER_RESERVE)) <= self.reserve_left(state)
            }
        }
    }

    /// What was charged beyond the limit counts against the reserve.
    fn reserve_left(&self, state: &State) -> usize {
        let (Resource { limit, reserve, .. }, [main, reserved]) = (self.0.resource, state.used);
        reserve.saturating_sub(reserved + main.saturating_sub(limit))
    }

    fn reserve(&self, state: &mut State, account: &Account, pool: Pool, amount: usize) -> Reservation {
        state.used[pool as usize] += amount;
        if amount > 0 {
            state.holders.entry(account.id()).or_insert_with(|| (account.clone(), 0)).1 += amount;
        }
        Reservation { budget: self.clone(), account_id: account.id(), pool, amount }
    }

    async fn wait(&self, account: &Account, claim: Claim) -> Result<Reservation, Exhausted> {
        let ((grant, mut granted), began) = (oneshot::channel(), Instant::now());
        let _ticket = self.enqueue(Waiter { account: account.clone(), claim, grant });
        while began.elapsed() < self.0.resource.timeout {
            if let Ok(reservation) = timeout(CHECK_INTERVAL, &mut granted).await {
                return Ok(reservation.expect("a waiter stays until it is granted or its ticket is dropped"));
            }
            let mut state = self.state();
            if began.elapsed() >= LONG_WAIT {
                state.shortages.exhausted_at = Some(Instant::now());
            }
            self.close_stalled(&mut state, account, 0);
        }
        Err(Exhausted(self.0.resource))
    }

    fn enqueue(&self, waiter: Waiter) -> Ticket<'_> {
        let (mut state, account) = (self.state(), waiter.account.clone());
        state.last_ticket += 1;
        let number = state.last_ticket;
        state.by_size.insert((waiter.claim.size, number));
        state.waiters.insert(number, waiter);
        self.close_stalled(&mut state, &account, 0);
        self.grant_waiting(state);
        Ticket { budget: self, number }
    }

    fn grant_waiting(&self, mut state: MutexGuard<'_, State>) {
        let mut granted = Vec::new();
        for pool in [Pool::Main, Pool::Reserve] {
            loop {
                let first = if pool == Pool::Main {
                    state.waiters.keys().next()
                } else {
                    state.by_size.first().map(|(_, ticket)| ticket)
                };
                let fitting = first.copied().filter(|ticket| self.fits(&state, pool, state.waiters[ticket].claim));
                let Some(waiter) = fitting.and_then(|ticket| state.dequeue(ticket)) else { break };
                granted.push((waiter.grant, self.reserve(&mut state, &waiter.account, pool, waiter.claim.amount)));
            }
        }
        // A reservation whose waiter has just gone is dropped here, and takes the lock.
        drop(state);
        granted.into_iter().for_each(|(grant, reservation)| drop(grant.send(reservation)));
    }

    /// Closes as many stalled holders as the waiters and the `refused` amount need, the longest stalled first.
    fn close_stalled(&self, state: &mut State, claimant: &Account, refused: usize) {
        let (Resource { awaits, stall_max, limit, .. }, now) = (self.0.resource, Instant::now());
        if state.checked_at.is_some_and(|at| now < at + CHECK_INTERVAL) {
            return;
        }
        state.checked_at = Some(now);
        state.last_exhaustion = Some(ResourceUsage { earlier: None, ..self.usage_of(state) }.to_string());
        let Some(awaited) = awaits else { return };
        let open = state.holders.values().filter(|(account, _)| !account.is_closed());
        let waiting = state.waiters.values().filter(|waiter| !waiter.account.is_closed());
        let held: usize = open.clone().map(|(_, amount)| amount).sum();
        let mut demand = held + refused + waiting.clone().map(|waiter| waiter.claim.amount).sum::<usize>();
        // A client that delays only itself may go at its own pace.
        let is_alone = waiting.clone().all(|waiter| waiter.account.id() == claimant.id());
        let others = open.filter(|(account, _)| !is_alone || account.id() != claimant.id());
        let mut stalled =
            Vec::from_iter(others.map(|(account, amount)| (account.stalled_for(awaited), account, amount)));
        stalled.sort_by_key(|(time, ..)| Reverse(*time));
        for (time, account, amount) in stalled {
            if time < stall_max || demand <= limit {
                break;
            }
            account.close();
            demand -= amount;
            state.shortages.closed_connections += 1;
            state.shortages.exhausted_at = Some(now);
        }
    }
}

impl State {
    fn dequeue(&mut self, ticket: u64) -> Option<Waiter> {
        self.waiters.remove(&ticket).inspect(|waiter| _ = self.by_size.remove(&(waiter.claim.size, ticket)))
    }
}

/// A place in the queue.
struct Ticket<'a> {
    budget: &'a Budget,
    number: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.budget.state();
        if state.dequeue(self.number).is_some() {
            self.budget.grant_waiting(state);
        }
    }
}

impl Reservation {
    /// Releases what `amount` does not need. A reservation never grows.
    pub fn shrink_to(&mut self, amount: usize) {
        let excess = self.amount.saturating_sub(self.budget.rounded(amount));
        if excess == 0 {
            return;
        }
        self.amount -= excess;
        let mut state = self.budget.state();
        state.used[self.pool as usize] -= excess;
        if let Entry::Occupied(holder) = state.holders.entry(self.account_id).and_modify(|(_, held)| *held -= excess) {
            if holder.get().1 == 0 {
                holder.remove();
            }
        }
        self.budget.grant_waiting(state);
    }

    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Whether it would also have been granted if its size had been known.
    #[must_use]
    pub fn allows_size(&self, size: usize) -> bool {
        self.pool == Pool::Main
            || size * CLAIMS_PER_RESERVE <= self.budget.reserve_left(&self.budget.state()) + self.amount
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}", self.amount, self.budget.0.resource.name)
    }
}
