//! Backups, restores and lost majorities.
//!
//! All other rules assume that committed data is never lost, so a *disaster* occurs after they are checked, and has its
//! own rules. Backups do not change a cluster, so they are taken throughout the run.
//!
//! | file | what it does |
//! |---|---|
//! | `ledger` | keeps every record that a replica applied: the old history |
//! | `archive` | takes backups, prunes them, crashes and damages their disk |
//! | `restored` | reads a restored directory, and checks it against the old history |
//! | `scene` | the machines of a disaster, its operator and its load |
//! | `partitions` | some partitions lose their majority, and are recovered in the running cluster |
//! | `successor` | bootstraps a new cluster from surviving data or a backup |
//! | `histories` | clients keep running across several restores |
//! | `older_directory` | a node restarts from a snapshot of its disk |
//! | `outcome` | checks what the cluster serves afterwards against the old history |
//! | `compacted` | does the same for the compacted topic |
//! | `bank` | does the same for the bank |

mod archive;
mod bank;
mod compacted;
mod histories;
mod ledger;
mod older_directory;
mod outcome;
mod partitions;
mod restored;
mod scene;
mod successor;

pub use archive::Archive;
pub use ledger::{Ledger, Record};
pub use restored::trimmed;
pub use scene::Cast;
pub use successor::carry;

use super::clients::{administrator, Shared};
use crate::rule::Rule;
use balsa::server::arrival::{simulated::certify, Proof};
use madsim::runtime::Handle;
use madsim::task::{spawn_local, JoinHandle};
use scene::Scene;
use std::future::Future;
use std::sync::Arc;

/// What a run may end with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disaster {
    /// Some partitions lose their majority; the catalog keeps its own.
    Partitions,
    /// The catalog loses its majority.
    Catalog,
    /// All nodes are lost, and the backups are left.
    Everything,
    /// The cluster is restored again and again under its clients.
    Histories,
    /// A node's disk goes back to a snapshot.
    OlderDirectory,
}

/// The error is a broken rule, and what was seen.
type Judged<T = ()> = Result<T, (Rule, String)>;

/// Takes backups until the clients stop.
pub fn take_backups(shared: &Arc<Shared>, seed: u64) -> JoinHandle<Option<Archive>> {
    let shared = shared.clone();
    as_administrator("archive", 2, move || async move {
        let mut archive = Archive::new(shared.clone(), seed);
        if let Err((rule, what)) = archive.keep_up().await {
            shared.stage.broke(rule, what, &[]);
        }
        archive
    })
}

/// Lets a disaster strike a cluster that is well, and recovers from it.
pub async fn strike(disaster: Disaster, cast: Cast, archive: Option<Archive>) {
    let stage = cast.shared.stage.clone();
    stage.end_rules();
    stage.event(0, "disaster", &[disaster as u64], || format!("{disaster:?}"));
    let played = as_administrator("operator", 3, move || async move {
        let mut scene = Scene::new(cast);
        let played = play(disaster, &mut scene, archive).await;
        scene.end();
        played
    });
    if let Ok(Some(Err((rule, what)))) = played.await {
        stage.broke(rule, what, &[]);
    }
}

async fn play(disaster: Disaster, scene: &mut Scene, archive: Option<Archive>) -> Judged {
    if !scene.open().await? {
        scene.shared.stage.hit("disaster.none-while-nodes-leave");
        return Ok(());
    }
    compacted::prepare(scene).await?;
    match (disaster, archive) {
        (Disaster::Partitions, _) => partitions::lose(scene).await,
        (Disaster::Histories, _) => histories::outlive(scene).await,
        (Disaster::OlderDirectory, _) => older_directory::comes_back(scene).await,
        (Disaster::Everything, Some(archive)) => successor::restore(scene, archive).await,
        (Disaster::Catalog | Disaster::Everything, _) => successor::recover(scene).await,
    }
}

/// Runs work on a machine of its own. The work is made there, so it need not be able to move between threads.
fn as_administrator<T: Send + 'static, F: Future<Output = T> + 'static>(
    name: &str,
    number: u8,
    work: impl FnOnce() -> F + Send + 'static,
) -> JoinHandle<Option<T>> {
    let address = [10, 0, 2, number].into();
    certify(address, Proof::Client(administrator::ADMINISTRATOR.to_owned()));
    let machine = Handle::current().create_node().name(name).ip(address).build();
    machine.spawn(async move {
        let task = spawn_local(work());
        task.await.ok()
    })
}
