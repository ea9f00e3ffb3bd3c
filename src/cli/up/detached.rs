//! `balsa up --detach`: runs the same command line again in a session of its own, and returns once its nodes serve.
//!
//! That background process supervises the nodes like any `balsa up`, so `balsa fault` works. `balsa down` stops it.

use super::{greeting, start, supervise, Mode};
use crate::child::code_of;
use crate::local::{control, node_dir, ClusterDir, Nodes};
use balsa_terminal::exit::Failure;
use balsa_terminal::{signals, Common};
use rustix::process::{kill_process, setsid, Pid, Signal};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Set for the background process.
const ENV: &str = "BALSA_UP_DETACHED";
/// The background process's standard error, in the cluster's directory.
const LOG: &str = "up.log";
const POLL: Duration = Duration::from_millis(25);

pub(super) fn is_background() -> bool {
    std::env::var_os(ENV).is_some()
}

/// The work of the background process.
pub(super) async fn live(nodes: &mut Nodes<'_>, running: &[u32], common: &Common) -> Result<(), Failure> {
    // Otherwise Ctrl-C or closing the terminal would stop the cluster.
    setsid().map_err(|error| Failure::failed(format!("cannot detach from the terminal: {error}")))?;
    start(nodes, running).await?;
    if !nodes.is_listening() {
        return Err(Failure::failed(
            "`balsa down` could not stop this cluster; omit --detach, or choose another --dir",
        ));
    }
    supervise(nodes, None, common).await
}

/// Starts the background process, which starts the nodes that are not `running`.
pub(super) async fn run(common: &Common, cluster: &ClusterDir, running: &[u32]) -> Result<(), Failure> {
    let (started, log) = (Instant::now(), cluster.dir().join(LOG));
    let earlier_bytes = fs::metadata(&log).map_or(0, |file| file.len() as usize);
    let mut child = spawn(&log).map_err(|error| {
        Failure::failed(format!("cannot start a background process that writes to {}: {error}", log.display()))
    })?;
    let (pid, ids) = (Pid::from_child(&child), Vec::from_iter(cluster.ids().filter(|id| !running.contains(id))));
    let waiting = async {
        loop {
            if let Some(status) = child.try_wait().ok().flatten() {
                let text = fs::read(&log).unwrap_or_default();
                eprint!("{}", String::from_utf8_lossy(text.get(earlier_bytes..).unwrap_or_default()));
                return Err(match status.code() {
                    Some(1..) => Failure::of_command(code_of(status)),
                    _ => Failure::failed(format!("the background process exited before the nodes served ({status})")),
                });
            }
            if let Some(pids) = node_pids(cluster, &ids, pid).await {
                return Ok(pids);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let Some(pids) = signals::unless_stopped(waiting).await else {
        let _ = kill_process(pid, Signal::TERM); // it may have exited already
        let _ = child.wait();
        return Err(Failure::failed("interrupted; the nodes that had started were stopped"));
    };
    let (json, text) = greeting(cluster, &pids?, started.elapsed(), Mode::Detached);
    common.print(json, &text)
}

fn spawn(log: &Path) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).env(ENV, "1").stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(OpenOptions::new().create(true).append(true).open(log)?).spawn()
}

/// `None` until `supervisor` responds for each of these nodes, which it does only once all of them serve.
async fn node_pids(cluster: &ClusterDir, ids: &[u32], supervisor: Pid) -> Option<BTreeMap<u32, u32>> {
    let mut pids = BTreeMap::new();
    for &id in ids {
        let supervised = control::describe(&node_dir(cluster.dir(), id)).await.ok();
        let node = supervised.filter(|it| it.supervisor == supervisor)?.node;
        pids.extend(node.pid.map(|pid| (id, pid)));
    }
    Some(pids)
}
