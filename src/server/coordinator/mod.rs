//! The leaders' background tasks. [`leader_task`] runs them. This file adds in-memory state for the leader of an internal
//! topic, which expires leases or coordinates consumer groups.
//!
//! That state is a [`Shard`], and it lives for one [`Leadership`]. It is *loaded* once the replica has applied all
//! entries of earlier terms, gets *ticks*, and is *unloaded* by being dropped. It proposes through
//! `Router::propose_as`, so its commands enter the log in the term in which they were decided, or not at all.
//!
//! Retention, replica moves and leadership transfers keep no per-term state, and have no shard.

pub mod leader_task;
pub mod leases;
#[cfg(test)]
mod tests;

use super::router::Router;
use balsa_group::driver::{CommandError, Leadership};
use balsa_state::catalog::TopicKind;
use balsa_state::MachineView;
use leader_task::{LeaderTask, Next, Tick};
use parking_lot::{Mutex, MutexGuard};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The tick interval. A stalled node gets no ticks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// How long a new leader may take to apply what is committed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// What the leader of an internal topic keeps in memory.
pub trait Shard {
    const TOPIC: TopicKind;
    /// What that topic's replicas agree on.
    type State;

    fn state_in(machine: &MachineView) -> Option<&Arc<Self::State>>;

    /// A leadership begins. `state` has all that earlier leaders committed.
    fn loaded(leadership: Leadership, state: &Self::State) -> Self;
}

/// A leadership whose shard is loaded.
pub struct Loaded<S: Shard> {
    pub leadership: Leadership,
    /// As applied when the shard was asked for.
    pub state: Arc<S::State>,
}

/// Holds the shard while this node leads its topic.
pub struct Coordinator<S> {
    router: Router,
    shard: Mutex<Option<(Leadership, S)>>,
}

/// The duty of a shard. Requests load it too, so the coordinator itself asks who leads.
struct ShardTicks<'a, S, T> {
    coordinator: &'a Coordinator<S>,
    tick: T,
}

impl<S: Shard, F: Future<Output = ()>, T: Fn(Loaded<S>) -> F> LeaderTask for ShardTicks<'_, S, T> {
    const FIRST: Next = Next::After(TICK);

    async fn tick(&mut self, _: &Tick) -> Next {
        if let Ok(Some(loaded)) = self.coordinator.load().await {
            (self.tick)(loaded).await;
        }
        Next::After(TICK)
    }
}

impl<S: Shard> Coordinator<S> {
    #[must_use]
    pub fn new(router: Router) -> Coordinator<S> {
        Coordinator { router, shard: Mutex::new(None) }
    }

    /// Calls `tick` regularly while a shard is loaded. Runs until the node stops.
    pub async fn run<F: Future<Output = ()>>(&self, tick: impl Fn(Loaded<S>) -> F) {
        leader_task::run(self.router.clone(), ShardTicks { coordinator: self, tick }).await;
    }

    /// Unloads the shard of a leadership that is over, and loads that of a new one. `None` if this node does not lead.
    ///
    /// # Errors
    /// If no majority confirms a new leadership.
    pub async fn load(&self) -> Result<Option<Loaded<S>>, CommandError> {
        let (leadership, is_loaded) = self.unload_if_deposed();
        let Some(leadership) = leadership else { return Ok(None) };
        if is_loaded {
            return Ok(self.applied().map(|state| Loaded { leadership, state }));
        }
        let Some(state) = self.newest(leadership).await? else { return Ok(None) };
        let mut shard = self.shard();
        if self.leadership() != Some(leadership) {
            return Ok(None);
        }
        if shard.as_ref().is_none_or(|(loaded, _)| *loaded != leadership) {
            *shard = Some((leadership, S::loaded(leadership, &state)));
        }
        Ok(Some(Loaded { leadership, state }))
    }

    /// Acts on the shard of a leadership; `None` if it was unloaded.
    pub fn with<T>(&self, leadership: Leadership, act: impl FnOnce(&mut S) -> T) -> Option<T> {
        self.shard().as_mut().filter(|(loaded, _)| *loaded == leadership).map(|(_, shard)| act(shard))
    }

    /// The state as applied here, if this node has a replica.
    #[must_use]
    pub fn applied(&self) -> Option<Arc<S::State>> {
        let group = self.router.catalog().internal_group(S::TOPIC)?;
        self.router.driver().look(group, |view| S::state_in(&view.machine).cloned())?
    }

    /// A state with all that was committed before the call. `None` if the replica here is gone, or lags.
    ///
    /// # Errors
    /// If no majority answers.
    pub async fn newest(&self, Leadership { group, .. }: Leadership) -> Result<Option<Arc<S::State>>, CommandError> {
        let point = self.router.driver().tail(group).await?;
        let Some(mut view) = self.router.driver().view(group) else { return Ok(None) };
        let caught_up =
            tokio::time::timeout(CATCH_UP_TIMEOUT, view.wait_for(|view| view.applied >= point.applied)).await;
        Ok(caught_up.ok().and_then(Result::ok).and_then(|view| S::state_in(&view.machine).cloned()))
    }

    /// The present leadership, and whether its shard is loaded.
    fn unload_if_deposed(&self) -> (Option<Leadership>, bool) {
        let mut shard = self.shard();
        let leadership = self.leadership();
        shard.take_if(|(loaded, _)| Some(*loaded) != leadership);
        (leadership, shard.is_some())
    }

    fn leadership(&self) -> Option<Leadership> {
        self.router.leadership(self.router.catalog().internal_group(S::TOPIC)?)
    }

    fn shard(&self) -> MutexGuard<'_, Option<(Leadership, S)>> {
        self.shard.lock()
    }
}
