//! The shared loop of the leaders' background tasks: retention, replica moves, leadership transfers, leases and
//! consumer groups.
//!
//! A [`LeaderTask`] defines what a tick does and when the next is due. It acts under the [`Leadership`]s that its [`Tick`]
//! provides. `Router::propose_as` and the driver's `change_members` and `transfer` take that term, and fail in any
//! other.
//!
//! Each runs in its own tokio task, so a slow one does not block the others.

use crate::router::Router;
use balsa_common::ids::GroupId;
use balsa_group::driver::Leadership;
use balsa_state::catalog::Catalog;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Something that a node does for the Raft groups that it leads.
pub trait LeaderTask {
    /// When the first tick comes.
    const FIRST: Next;

    fn tick(&mut self, tick: &Tick) -> impl Future<Output = Next>;
}

/// When a duty wants its next tick, counted from the end of the last one.
pub enum Next {
    /// Once other tasks have had their turn.
    Now,
    After(Duration),
    /// When the catalog has changed, but within these bounds.
    OnChange {
        earliest: Duration,
        latest: Duration,
    },
}

/// What a duty acts on.
pub struct Tick {
    /// As applied here when the tick began.
    pub catalog: Arc<Catalog>,
    router: Router,
}

impl Tick {
    #[must_use]
    pub fn now(router: &Router) -> Tick {
        Tick { catalog: router.catalog(), router: router.clone() }
    }

    /// The present leadership of a group, if this node has it. A duty asks only for the groups that need work: a node may
    /// lead 20,000.
    #[must_use]
    pub fn leadership(&self, group: GroupId) -> Option<Leadership> {
        self.router.leadership(group)
    }
}

/// Runs until the node stops.
pub async fn run<D: LeaderTask>(router: Router, mut duty: D) {
    let (mut next, mut catalog_view) = (D::FIRST, router.catalog_view());
    loop {
        match next {
            Next::Now => tokio::task::yield_now().await,
            Next::After(pause) => sleep(pause).await,
            Next::OnChange { earliest, latest } => {
                sleep(earliest).await;
                if let Ok(Err(_)) = timeout(latest - earliest, catalog_view.changed()).await {
                    return;
                }
            }
        }
        next = duty.tick(&Tick::now(&router)).await;
    }
}
