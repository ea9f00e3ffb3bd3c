//! Builds a node's event loops, divides the recovered groups among them, and starts them.

use super::handle::{queues, LoopHandle};
use super::health::Health;
use super::shell::LoopShell;
use super::siblings::siblings;
use super::stalls::StallDetector;
use super::{loop_of, Driver, DriverError, DriverHandle, Leadership, Opened, Sources, Unstarted};
use crate::host::{replica_of_dir, DamagedReplica, Host, HostOptions};
use crate::log_time::JumpNotices;
use crate::machine::StateMachine;
use crate::observe::Observer;
use crate::quarantine::Quarantine;
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::metrics::Metrics;
use balsa_peers::{PeerEvent, Peers};
use balsa_storage::disk::Disk;
use balsa_storage::journal::{JournalHandle, JournalReport, Recovered};
use balsa_storage::segments::Segments;
use futures::future::{select_all, BoxFuture};
use futures::FutureExt;
use slog::{warn, Logger};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Everything that a driver is connected to.
pub struct Connections {
    /// The node's disk.
    pub disk: Arc<dyn Disk>,
    /// The node's clock.
    pub clock: Clock,
    /// Links to the other nodes.
    pub peers: Peers,
    /// The connections of each loop, in the order of [`loop_of`].
    pub loops: Vec<LoopConnections>,
    pub metrics: Arc<Metrics>,
    /// Notified whenever a local replica becomes leader.
    pub led: mpsc::UnboundedSender<Leadership>,
    /// An optional observer of the replicas.
    pub observer: Option<Observer>,
}

/// The connections of one loop.
pub struct LoopConnections {
    /// Events from other nodes for this loop's groups.
    pub peer_events: mpsc::Receiver<PeerEvent>,
    /// The journal's writer.
    pub journal: JournalHandle,
    /// The journal's reports.
    pub reports: mpsc::UnboundedReceiver<JournalReport>,
}

/// Resolves when the driver fails, with the error of the first loop that failed.
pub type Ended = BoxFuture<'static, DriverError>;

/// Restores all recovered groups with their segments and starts the loops. Each loop gets an equal share of the
/// journal's limits.
///
/// # Errors
/// If a group's state cannot be restored.
///
/// # Panics
/// If a group is listed as neither intact nor damaged; [`open`](super::open) lists every group.
pub async fn start<S: StateMachine>(
    options: HostOptions,
    connections: Connections,
    recovered: Recovered,
    segments: Opened,
    log: Logger,
) -> Result<(DriverHandle<S>, Ended), DriverError> {
    let drivers = build_loops(options, connections, recovered, segments, log).await?;
    let (to_loops, reasons): (Vec<LoopHandle<S>>, Vec<_>) = drivers.into_iter().map(Driver::spawn).unzip();
    let ended = select_all(reasons).map(|(reason, ..)| reason.unwrap_or(DriverError::Gone));
    Ok((DriverHandle::new(to_loops), ended.boxed()))
}

/// Creates the loops and restores their groups.
pub(super) async fn build_loops<S: StateMachine>(
    options: HostOptions,
    connections: Connections,
    recovered: Recovered,
    mut segments: Opened,
    log: Logger,
) -> Result<Vec<Unstarted<S>>, DriverError> {
    let Connections { disk, clock, peers, loops, metrics, led, observer } = connections;
    let Recovered { groups, removed: tombstones, .. } = recovered;
    let known: BTreeSet<GroupId> = groups.keys().copied().collect();
    let with_files = groups.iter().filter(|(_, recovered)| Segments::has_files(&recovered.base));
    let with_files: BTreeSet<(GroupId, u32)> = with_files.map(|(group, known)| (*group, known.generation)).collect();
    let count = loops.len();
    let free_bytes = disk.free_bytes(&options.groups_dir).await.ok();
    let verdicts = Quarantine::beside(&disk, &options.groups_dir).verdicts().await;
    let mut shares: Vec<Vec<_>> = loops.iter().map(|_| Vec::new()).collect();
    for (group, recovered) in groups {
        let segments = segments.intact.remove(&group).ok_or_else(|| segments.damaged[&group].clone());
        shares[loop_of(group, count)].push((group, recovered, segments));
    }
    let options = HostOptions {
        journal_cap_bytes: options.journal_cap_bytes / count as u64,
        unsynced_bytes_max: options.unsynced_bytes_max / count as u64,
        scrub_tick_bytes: options.scrub_tick_bytes / count as u64,
        catch_up_tick_bytes: options.catch_up_tick_bytes / count as u64,
        ..options
    };
    let mut drivers = Vec::with_capacity(count);
    for ((siblings, share), connections) in siblings(count).into_iter().zip(shares).zip(loops) {
        let LoopConnections { peer_events, journal, reports } = connections;
        let (loop_handle, queues) = queues::<S>();
        let (finished, finished_end) = mpsc::unbounded_channel();
        let mut driver = Driver {
            host: Host::new(options.clone(), disk.clone(), tombstones.clone(), log.clone()),
            shell: LoopShell::new(finished, led.clone(), observer.clone(), peers.clone()),
            health: Health::new(options.replica.tick_ms),
            cache_bytes: options.segments.tail_cache_bytes,
            copy_limit: None,
            options: options.clone(),
            siblings,
            disk: disk.clone(),
            clock: clock.clone(),
            log: log.clone(),
            peers: peers.clone(),
            journal,
            queues,
            backlog: Default::default(),
            transferring_leadership: None,
            stalls: StallDetector::new(Duration::from_millis(options.replica.tick_ms), metrics.clone()),
            failure: None,
        };
        driver.host.set_logs_space(driver.siblings.is_first());
        driver.host.set_jumps(JumpNotices::Unclear);
        let its = verdicts.clone().into_iter().filter(|((group, _), _)| loop_of(*group, count) == drivers.len());
        driver.host.recall(its.collect());
        if let Some(free_bytes) = free_bytes {
            driver.host.space(free_bytes, &mut driver.shell); // or bases would advance on a full disk until the first check
        }
        for (group, state, segments) in share {
            let id = ReplicaId::new(driver.options.node, state.generation);
            match segments {
                Ok(segments) => driver.host.recover(group, id, state, segments, &mut driver.shell)?,
                Err(reason) => driver.host.keep_damaged(DamagedReplica { group, replica: id, reason }),
            }
        }
        driver.publish_directory();
        drivers.push((driver, Sources { reports, peer_events, finished: finished_end }, loop_handle));
    }
    remove_leftovers(&*disk, &options.groups_dir, &known, &with_files, &log).await;
    Ok(drivers)
}

/// Removes directories left by a crash: those of groups that now have a different replica on this node, or a replica
/// whose first base after the initial one was not durable. Directories of groups with no local replica are left to the
/// code that decides which groups to host.
pub(super) async fn remove_leftovers(
    disk: &dyn Disk,
    groups_dir: &Path,
    known: &BTreeSet<GroupId>,
    with_files: &BTreeSet<(GroupId, u32)>,
    log: &Logger,
) {
    let Ok(paths) = disk.list(groups_dir).await else { return };
    for path in paths {
        let replica = path.file_name().and_then(|name| name.to_str()).and_then(replica_of_dir);
        if replica.is_some_and(|replica| known.contains(&replica.0) && !with_files.contains(&replica)) {
            if let Err(error) = disk.remove_dir_all(&path).await {
                warn!(log, "cannot delete unused files"; "reason" => %error,
                    "advice" => "check the permissions and the disk; the node retries at its next start");
            }
        }
    }
}
