//! A node. This is the only crate that constructs all components and shuts them down, each in a fixed order.
//! `startup` constructs them; this file serves and stops. The configuration and the background tasks are here too. Work on
//! backups or on the directories of stopped nodes belongs in `balsa-backup`.
//!
//! Startup order: data directory, listeners, genesis, journal, peer links, driver, reconciler, service. Clients are
//! refused until startup is complete, and the cluster's feature level has reached the floor. Shutdown order: transfer
//! leadership, close client streams, close the listeners, flush the links. After a journal failure the node skips these
//! steps and exits immediately, because it can no longer make anything durable.

pub mod bootstrap;
pub mod config;
mod dismissal;
mod error;
pub mod identity;
pub mod joining;
pub mod log_copy;
pub mod marker;
pub mod members;
mod older_data;
mod password_file;
mod rejoin;
pub mod retired;
pub mod rollback;
mod startup;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;
mod tasks;
mod tombstones;
mod warnings;
mod world;

pub use error::NodeError;
pub use password_file::read_password;
pub use tasks::first_base;
pub use world::{Sizes, World};

use balsa_common::ids::Revision;
use balsa_common::watch;
use balsa_group::driver::{DriverHandle, Ended};
use balsa_listener::Listener;
use balsa_peers::Peers;
use balsa_server::service::Service;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::JournalHandle;
use config::NodeConfig;
use futures::future::BoxFuture;
use rollback::SequencesFile;
use slog::{info, warn, Logger};
use startup::start;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tasks::BackgroundTasks;

/// How long a graceful shutdown waits for the journal's last group commit and its sync marker.
const JOURNAL_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The version that a node registers, together with its feature levels.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Runs a node until `shutdown` completes or a fatal error occurs. The future is boxed, so that the node is compiled and
/// optimised in this crate.
///
/// # Errors
/// [`NodeError`], whose message includes the remedy.
pub fn run<'a>(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> BoxFuture<'a, Result<(), NodeError>> {
    run_boxed(config, world, log, Box::pin(shutdown))
}

#[inline(never)] // or it would be compiled in the caller's crate
fn run_boxed(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), NodeError>> {
    Box::pin(run_until(config, world, log, shutdown))
}

async fn run_until(
    config: NodeConfig,
    world: World,
    log: Logger,
    shutdown: BoxFuture<'_, ()>,
) -> Result<(), NodeError> {
    tokio::pin!(shutdown);
    if let Some(reason) = retired::reason(&*world.disk, &config.data_dir).await {
        return Err(NodeError::GivenUp(reason));
    }
    let Some(mut node) = start(config, world, log, shutdown.as_mut()).await? else { return Ok(()) };
    // The server on the peer port owns the service, which owns the links. Without this guard they would outlive a
    // failed node.
    let _links = node.peers.close_on_drop();
    node.serve(shutdown).await?;
    node.stop().await
}

/// The components of a running node.
struct Node {
    clients: Listener,
    service: Service,
    /// The catalog revision at which this node joined.
    joined: Revision,
    /// See [`NodeConfig::needs_logins`].
    needs_logins: bool,
    initial_administrator: Option<Arc<str>>,
    initial_password_file: Option<PathBuf>,
    tasks: BackgroundTasks,
    driver: DriverHandle<Machine>,
    failed: Ended,
    peers: Peers,
    journal: JournalHandle,
    sequences: SequencesFile,
    disk: Arc<dyn Disk>,
    /// Closes the clients' streams.
    stopping: watch::Sender<bool>,
    log: Logger,
    /// Holds the data directory's lock until the node exits.
    replacement: rejoin::ReplacementWatch,
}

impl Node {
    /// Serves until the node fails or is asked to stop, then stops the background tasks.
    async fn serve(&mut self, shutdown: impl Future<Output = ()>) -> Result<(), NodeError> {
        let serving = async {
            if self.peers.first_contact().await.is_some() {
                return std::future::pending().await; // `left` stops the node
            }
            self.service.access().recall_access(self.joined).await;
            self.service.access().catch_up_on_access().await;
            older_data::await_floor(&self.replacement.router, &self.service, &self.clients, &self.log).await;
            // A node that joins must not change who may use the cluster.
            if let Some(name) = self.initial_administrator.as_ref().filter(|_| self.joined == Revision::ZERO) {
                let file = self
                    .initial_password_file
                    .as_deref()
                    .filter(|_| self.service.access().access_revision() == Revision::ZERO);
                let password = match file.map(read_password).transpose() {
                    Ok(password) => password,
                    Err(error) => return error,
                };
                self.service.access().add_initial_administrator(name, password.as_deref()).await;
            }
            if self.needs_logins && !self.service.access().all_rights_are_on() {
                warn!(self.log, "clients without a login are refused, because this node listens beyond loopback";
                    "advice" => "add an administrator and turn permissions on; \
                                 see `balsa manual security/the-first-administrator`");
            }
            self.clients.open(self.service.of_nobody()).await;
            NodeError::from(self.clients.failed().await)
        };
        let ended = tokio::select! {
            biased;
            failure = &mut self.failed => Err(failure.into()),
            failure = serving => Err(failure),
            () = self.peers.left() => {
                if self.peers.dismissal().is_none() {
                    info!(self.log, "this node was removed from the cluster and is exiting; its data directory can be deleted");
                }
                Ok(())
            }
            never = self.sequences.keep_saved() => match never {},
            ended = self.replacement.wait_until_replaced() => Err(ended),
            () = shutdown => Ok(()),
        };
        self.tasks.end();
        let Some(dismissal) = self.peers.dismissal() else { return ended };
        drop(self.peers.close_on_drop()); // no vote may be sent while the disk is written
        Err(dismissal::record(&*self.disk, &*self.replacement.dir.lock().await, dismissal).await)
    }

    async fn stop(mut self) -> Result<(), NodeError> {
        info!(self.log, "stopping: transferring leadership");
        self.clients.announce_stop().await;
        tokio::select! {
            biased;
            failure = &mut self.failed => return Err(failure.into()),
            _ = self.driver.hand_over() => {}
        }
        self.stopping.send_replace(true);
        self.clients.stop().await;
        self.peers.shutdown().await;
        // A hung disk must not block the shutdown. No unsynced write was acknowledged.
        let closed = futures::future::join3(self.journal.close(), self.sequences.save(), self.tasks.ended());
        let _ = tokio::time::timeout(JOURNAL_CLOSE_TIMEOUT, closed).await;
        info!(self.log, "stopped");
        Ok(())
    }
}

#[cfg(test)]
mod tests;
