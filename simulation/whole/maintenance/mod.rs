//! Occasional maintenance tasks, and the faults that occur during them.
//!
//! Each task bootstraps its own small cluster after the run's main cluster has stopped. That cluster can therefore
//! start on an earlier release and has no other faults, and the simulator knows exactly what its disks should contain.
//! The per-step rules no longer apply.
//!
//! | file | what it does |
//! |---|---|
//! | `cluster` | the machines, their operator, and the observer |
//! | `archived` | a topic moves to an object store that fails |
//! | `broken_off` | a request is interrupted |
//! | `copies` | machines start from an image of one that is joining |
//! | `crowded` | consumers need more memory than a node has, and some stop reading |
//! | `degraded` | a disk is slow, or a link is bad, for a minute |
//! | `deleted` | topics are created and deleted |
//! | `mirrored` | two mirrors copy a topic, whose source is then destroyed |
//! | `snapshots`, `key_replicas` | the keys' snapshot files are written, sent and damaged |
//! | `verified` | a replica's files are damaged, and the replicas are verified |
//! | `zones` | six nodes in three zones lose a zone; clients have racks and quotas |

mod archived;
mod broken_off;
mod cluster;
mod copies;
mod crowded;
mod degraded;
mod deleted;
mod key_replicas;
mod mirrored;
mod snapshots;
mod verified;
mod zones;

pub use archived::store::{SimStore, LOCATION};

use super::options::Options;
use super::stage::Stage;
use crate::rule::Rule;
use cluster::Cluster;
use madsim::runtime::Handle;
use madsim::task::spawn_local;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const SALT: u64 = 0x3a1_47e4;

#[derive(Clone, Copy, Debug)]
enum Task {
    BrokenOff,
    Copies,
    Deleted,
    Verified,
    Snapshots,
    Zones,
    Mirrored,
    /// It also uses the machines of the next three numbers.
    Archived,
    Crowded = 11,
    Degraded,
}

/// Each with the share of runs that have it.
const TASKS: [(Task, f64); 4] =
    [(Task::BrokenOff, 0.15), (Task::Copies, 0.1), (Task::Deleted, 0.05), (Task::Verified, 0.15)];

/// The error is a broken rule, and what was seen.
type Judged<T = ()> = Result<T, (Rule, String)>;

/// Does the tasks that this seed draws, if any.
pub async fn run(options: &Options, stage: &Stage, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed ^ SALT);
    let drawn = TASKS.map(|(task, share)| (task, rng.gen_bool(share), rng.gen::<u64>()));
    // The first seeds have these, so that their planted bugs are found at once.
    let fault = degraded::FAULTS.get((seed.wrapping_sub(1) % 32) as usize).copied();
    let fixed = [
        (Task::Snapshots, seed % 16 == 1, rng.gen::<u64>()),
        (Task::Zones, seed % 16 == 2, rng.gen()),
        (Task::Mirrored, seed % 4 == 3, rng.gen()),
        (Task::Archived, seed % 4 == 0, rng.gen()),
        (Task::Crowded, seed % 8 == 1, rng.gen()),
        (Task::Degraded, fault.is_some(), rng.gen()),
    ];
    for (task, is_drawn, seed) in drawn.into_iter().chain(fixed) {
        if !is_drawn || stage.is_broken() {
            continue;
        }
        stage.end_rules();
        stage.event(0, "maintenance", &[task as u64], || format!("{task:?}"));
        let operator = Handle::current().create_node().name("operator").ip([10, 0, 3, 1 + task as u8].into()).build();
        let segment_bytes = if matches!(task, Task::Snapshots) { 2 << 10 } else { 8 << 10 };
        let options = if matches!(task, Task::Zones | Task::Crowded | Task::Degraded) {
            zones::options(options)
        } else {
            options.clone()
        };
        let cluster = match task {
            Task::Degraded => Cluster::with_sizes(degraded::options(options), stage, task as u32, seed),
            _ => Cluster::new(&Options { segment_bytes, ..options }, stage, task as u32, seed),
        };
        let played = operator.spawn(async move {
            let playing = spawn_local(play(task, cluster, fault));
            playing.await
        });
        if let Ok(Ok(Err((rule, what)))) = played.await {
            stage.broke(rule, what, &[]);
        }
        Handle::current().kill(operator.id());
    }
}

async fn play(task: Task, mut cluster: Cluster, fault: Option<degraded::Fault>) -> Judged {
    let played = match task {
        Task::BrokenOff => broken_off::play(&mut cluster).await,
        Task::Copies => copies::play(&mut cluster).await,
        Task::Crowded => crowded::play(&mut cluster).await,
        Task::Degraded => degraded::play(&mut cluster, fault.unwrap_or(degraded::Fault::Nothing)).await,
        Task::Deleted => deleted::play(&mut cluster).await,
        Task::Verified => verified::play(&mut cluster).await,
        Task::Snapshots => snapshots::play(&mut cluster).await,
        Task::Mirrored => mirrored::play(&mut cluster).await,
        Task::Archived => archived::play(&mut cluster).await,
        Task::Zones => zones::play(&mut cluster).await,
    };
    cluster.end();
    played
}
