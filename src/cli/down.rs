//! `balsa down`: stops the cluster of `balsa up`, as Ctrl-C in its terminal would.
//!
//! It signals only the process that listens on a node's control socket. A process id in a file could be stale, and
//! belong to another program by now.

use super::fault::DIR_ENV;
use super::local::control::{self, Supervised};
use super::local::{folder, node_dir, ClusterDir};
use balsa_common::telemetry::listed;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Format};
use balsa_terminal::Common;
use clap::Args;
use rustix::process::{kill_process, test_kill_process, Pid, Signal};
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(25);

/// Stop the cluster of `balsa up`
#[derive(Debug, Args)]
#[command(after_help = "\
Returns once the nodes have exited, and succeeds if none was running. The data
stays in DIR, unless the cluster is temporary. A node that `balsa up` did not
start keeps running, and the exit code is then 4.

Examples:
  balsa down
  balsa down --dir /tmp/five")]
pub(super) struct DownArgs {
    /// The cluster's directory
    #[arg(long, env = DIR_ENV, hide_env_values = true, value_name = "DIR")]
    #[arg(default_value = "./balsa-data", value_parser = folder())]
    dir: PathBuf,
}

pub(super) async fn run(common: &Common, args: DownArgs) -> Result<(), Failure> {
    let (cluster, dir) = (ClusterDir::existing(&args.dir)?, args.dir.display());
    // A second `balsa up` may run some of the nodes.
    let (mut supervisors, mut nodes) = (HashSet::new(), BTreeMap::new());
    for id in cluster.ids() {
        if let Some(Supervised { supervisor, node }) = supervised(&cluster, id, common.timeout).await? {
            supervisors.insert(supervisor);
            nodes.extend(node.pid.and_then(|pid| Pid::from_raw(pid as i32)).map(|pid| (id, pid)));
        }
    }
    for supervisor in &supervisors {
        let _ = kill_process(*supervisor, Signal::TERM); // it may have exited meanwhile
    }
    wait_for_exit(&cluster, &nodes, common.timeout).await?;
    let others = cluster.running();
    if common.output == Format::Json {
        common.print(json!({ "stopped": Vec::from_iter(nodes.keys()) }), "")?;
    }
    if !supervisors.is_empty() {
        eprintln!("stopped {} in {dir}", counted(nodes.len() as u64, "node"));
    } else if others.is_empty() {
        eprintln!("the cluster in {dir} is not running");
    }
    if others.is_empty() {
        return Ok(());
    }
    Err(Failure::precondition(format!("these nodes in {dir} keep running: {}", listed(others)))
        .advised("stop a node of `balsa start` where it was started; if `balsa up` is still starting, try again"))
}

/// `None` if no `balsa up` runs this node.
async fn supervised(cluster: &ClusterDir, id: u32, timeout: Duration) -> Result<Option<Supervised>, Failure> {
    let response = tokio::time::timeout(timeout, control::describe(&node_dir(cluster.dir(), id))).await;
    match response.unwrap_or_else(|late| Err(late.into())) {
        Ok(supervised) => Ok(Some(supervised)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(ClusterDir::of_another_user(cluster.dir())),
        Err(error) => Err(Failure::unavailable(format!("cannot reach `balsa up`: {error}; nothing was stopped"))),
    }
}

/// Waits for the processes and not for their locks, so that the ports are free for the next `balsa up`.
async fn wait_for_exit(cluster: &ClusterDir, nodes: &BTreeMap<u32, Pid>, timeout: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    for (id, pid) in nodes {
        while test_kill_process(*pid).is_ok() {
            if began.elapsed() > timeout {
                let log = cluster.log_file(*id);
                let message = format!("node {id} has not exited within --timeout; its log: {}", log.display());
                return Err(Failure::failed(message).turned_unknown());
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}
