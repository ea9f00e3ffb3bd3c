//! Nodes with eight threads and four event loops beside nodes with one, and how a node's CPU time divides.
//!
//! One client appends single records of 100 B to 100 partitions, with 1,000 in flight. The rate comes from a run without
//! perf. In a second run, perf samples call stacks. The outermost frame that identifies a task gets each sample, kernel
//! time included. The shares are those of the busiest node, which leads all partitions. With 1,000 samples, a share is
//! accurate to about three percentage points.

use super::Study;
use crate::child::{self, number};
use crate::failure::Failure;
use crate::ground::find_program;
use crate::peers::{Balsa, Cluster, Setup};
use std::collections::BTreeMap;
use std::path::Path;

const LOOPS: &str = "event loops";
const DISK: &str = "disk threads";
const OTHER: &str = "scheduler and other";
/// Each kind of task, and the modules that identify it. The first match counts.
const TASKS: [(&str, &[&str]); 5] = [
    ("client requests", &["balsa_server::", "balsa_budget::", "balsa_group::driver::handle::"]),
    (LOOPS, &["balsa_group::", "balsa_state::", "raft::", "raft_core::"]),
    ("journal", &["balsa_storage::journal::"]),
    ("peer links", &["balsa_peers::"]),
    ("HTTP/2", &["h2::", "hyper::", "hyper_util::", "tonic::"]),
];

pub async fn run(study: &Study<'_>) -> Result<(), Failure> {
    let perf = study.optional("the profile", find_program(None, "perf", "apt-get install linux-perf"))?;
    let load = format!("bench append --partitions 100 --in-flight 1000 --duration {}s", study.pick(6, 1));
    for (column, threads) in [("8 threads", 8), ("1 thread", 1)] {
        let balsa = study.balsa(Setup::with_arguments(&format!("--threads {threads}"))).await?;
        study.note("records/s", column, number(&balsa.call(&load).await?["records_per_s"])?);
        let Some(perf) = &perf else { continue };
        let stacks = record(study, perf, &balsa, &load).await?;
        let samples = busiest(&stacks);
        if !samples.contains(&LOOPS) {
            return Err(Failure::of("perf found no event loop in any stack", "use a binary that has its symbols"));
        }
        study.note("samples of the busiest node", column, samples.len() as f64);
        for task in TASKS.iter().map(|(task, _)| *task).chain([DISK, OTHER]) {
            let count = samples.iter().filter(|sample| **sample == task).count();
            study.note(&format!("{task}, %"), column, 100.0 * count as f64 / samples.len() as f64);
        }
    }
    Ok(())
}

/// The call stacks of all nodes under the load, as `perf script` prints them.
async fn record(study: &Study<'_>, perf: &Path, balsa: &Balsa, load: &str) -> Result<String, Failure> {
    let file = study.ground.cluster("perf")?.join("perf.data");
    let pids = Vec::from_iter(balsa.processes().pids().iter().map(u32::to_string)).join(",");
    let load = balsa.cli(load).into_std();
    let mut record = child::command(perf, "record --quiet --no-buildid -e cpu-clock -F 199 -m 8M");
    record.args(["--call-graph", "dwarf,32768", "-p", &pids, "-o"]).arg(&file);
    child::output(record.arg("--").arg(load.get_program()).args(load.get_args())).await?;
    child::output(child::command(perf, "script --no-inline -F comm,pid,ip,sym -i").arg(&file)).await
}

/// The task of each sample of the process that has the most.
fn busiest(stacks: &str) -> Vec<&'static str> {
    let mut by_pid: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for sample in stacks.split("\n\n") {
        let mut lines = sample.trim().lines();
        let Some((thread, pid)) = lines.next().and_then(|head| head.trim().rsplit_once(' ')) else { continue };
        // The innermost frame comes first.
        let task = if thread.starts_with("disk-") { DISK } else { lines.rev().find_map(task_of).unwrap_or(OTHER) };
        by_pid.entry(pid).or_default().push(task);
    }
    by_pid.into_values().max_by_key(Vec::len).unwrap_or_default()
}

fn task_of(frame: &str) -> Option<&'static str> {
    let starts_a_word = |at| !frame[..at].ends_with(|last: char| last.is_alphanumeric() || last == '_');
    let is_in = |module: &&str| frame.match_indices(module).any(|(at, _)| starts_a_word(at));
    TASKS.iter().find(|(_, modules)| modules.iter().any(is_in)).map(|(task, _)| *task)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outermost_known_frame_names_the_task() {
        let stacks = "balsa 7 \n 1 h2::codec::write\n 2 <raft::RawNode>::ready\n 3 tokio::runtime::task\n\n\
                      disk-1 7 \n 1 balsa_storage::journal::write\n\n\
                      balsa 8 \n 1 balsa_peers::send\n\n\
                      balsa 7 \n 1 draft::poll\n\n";
        assert_eq!(busiest(stacks), [LOOPS, DISK, OTHER]);
    }
}
