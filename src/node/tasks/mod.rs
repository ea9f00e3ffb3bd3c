//! A node's background tasks, which start together and stop together.
//!
//! Below the floor only those run that raise the feature level, or that an operator needs to see why it does not rise.

#[cfg(not(madsim))] // simulated ports accept no plain connections
mod addresses;
mod archive;
mod compaction;
mod leaders;
mod leftovers;
mod moves;
mod nodes_tls;
mod partition_recovery;
mod previous_logs;
mod reconciler;
mod retention;
mod timestamp_types;
mod transactions;

pub use reconciler::first_base;

pub(super) use leftovers::Leftovers;
pub(super) use nodes_tls::enforce_from_start;
pub(super) use partition_recovery::{PartitionRecoverer, PartitionRecoveries};
pub(super) use reconciler::Reconciler;

use archive::Archiver;
use balsa_common::clock::Clock;
use balsa_group::driver::Leadership;
use balsa_server::coordinator::{leader_task, leases};
use balsa_server::service::{queues::QueueUpkeep, Service};
use balsa_storage::disk::Disk;
use compaction::Cleaner;
use futures::future::BoxFuture;
use leaders::Leaders;
use moves::Moves;
use nodes_tls::NodesTls;
use previous_logs::PreviousLogs;
use retention::Retention;
use std::path::PathBuf;
use std::sync::Arc;
use timestamp_types::MissedTimestampTypes;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use transactions::Sweep;

pub(super) struct BackgroundTasks(Vec<JoinHandle<()>>);

impl BackgroundTasks {
    /// `elected` brings each election that this node wins.
    pub fn start(
        reconciler: Reconciler,
        elected: mpsc::UnboundedReceiver<Leadership>,
        service: &Service,
        clock: Clock,
        disk: Arc<dyn Disk>,
        journal_dir: PathBuf,
    ) -> BackgroundTasks {
        let (router, log) = (reconciler.router.clone(), reconciler.log.clone());
        let (dir, incarnation) = (reconciler.dir.clone(), reconciler.me.incarnation);
        let cleaner = Cleaner::new(router.clone(), service.clone(), clock.clone(), log.clone());
        let archiver = Archiver::new(service.clone(), router.clone(), clock.clone(), log.clone());
        let sweep = Sweep { router: router.clone(), log: log.clone(), seen: Default::default() };
        let groups_dir = journal_dir.with_file_name("groups");
        let previous_logs = PreviousLogs { router: router.clone(), disk: disk.clone(), groups_dir, log: log.clone() };
        let indexes = service.indexes().follow_logs(disk.clone(), journal_dir.with_file_name("indexes"));
        let monitored = disk.clone();
        let segment_io = Box::new(move || monitored.longest_bulk_operation());
        let retention = Retention {
            service: service.clone(),
            router: router.clone(),
            clock,
            log: log.clone(),
            is_for_archived: false,
        };
        let from_floor = |task: BoxFuture<'static, ()>| {
            let router = router.clone();
            tokio::spawn(async move {
                router.reached(router.floor()).await;
                task.await;
            })
        };
        BackgroundTasks(vec![
            tokio::spawn(reconciler.run(elected)),
            tokio::spawn(router.peers().monitor_health(service.metrics().clone(), segment_io)),
            tokio::spawn(service.access().follow_access()),
            from_floor(Box::pin(NodesTls { router: router.clone(), dir, incarnation, log: log.clone() }.run())),
            #[cfg(not(madsim))]
            from_floor(Box::pin(addresses::check(service.clone(), router.clone()))),
            from_floor(Box::pin(leader_task::run(router.clone(), Moves::new(router.clone(), log.clone())))),
            from_floor(Box::pin(leader_task::run(router.clone(), Leaders::new(router.clone(), log.clone())))),
            from_floor(Box::pin(leader_task::run(router.clone(), cleaner))),
            from_floor(Box::pin(leader_task::run(router.clone(), previous_logs))),
            from_floor(Box::pin(leader_task::run(router.clone(), sweep))),
            from_floor(Box::pin(leader_task::run(router.clone(), QueueUpkeep::new(service.clone())))),
            from_floor(Box::pin(leases::run(router.clone(), log.clone()))),
            from_floor(Box::pin(leader_task::run(router.clone(), MissedTimestampTypes { router: router.clone() }))),
            from_floor(Box::pin(leader_task::run(router.clone(), retention))),
            from_floor(Box::pin(service.consumer_groups().coordinate(log))),
            from_floor(Box::pin(service.keys().set_default_keys_quota())),
            from_floor(Box::pin(service.clients().log_shortages())),
            from_floor(Box::pin(service.monitoring().record_events())),
            from_floor(Box::pin(service.backups().persist_last_backup(disk, journal_dir))),
            from_floor(Box::pin(archiver.run())),
            from_floor(Box::pin(indexes)),
            from_floor(Box::pin(leader_task::run(router.clone(), service.indexes().checker()))),
            from_floor(Box::pin(leader_task::run(router.clone(), service.topics().missed_rules()))),
            from_floor(Box::pin(leader_task::run(router.clone(), service.appends().page_mover()))),
        ])
    }

    pub fn end(&self) {
        self.0.iter().for_each(JoinHandle::abort);
    }

    /// Waits until the aborted tasks are dropped. Some write their last lines to the audit log then.
    pub async fn ended(&mut self) {
        futures::future::join_all(self.0.drain(..)).await;
    }
}
