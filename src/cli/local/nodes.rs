//! The nodes of a local cluster, as child processes of this one.

use super::ClusterDir;
use crate::exit::Failure;
use crate::node_tls;
use crate::start::{PARENT_ENV, ZONE_ENV};
use balsa_client::{Client, ClientOptions};
use balsa_common::telemetry::listed;
use balsa_common::wire::{NodeState, StatusRequest};
use balsa_state::catalog::LEVEL_OF_SECTIONS;
use futures::future::join_all;
use rustix::process::{kill_process, Pid, Signal};
use std::fs;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// How long the nodes may take until they serve.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// How long a node has to answer whether it is ready. A TLS handshake and a password check are slow on a busy machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long they may take to stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(25);

struct Node {
    id: u32,
    child: Child,
    ended: Option<ExitStatus>,
}

/// The children; stopped by `stop`, and killed if they are dropped alive.
pub(crate) struct Nodes<'a> {
    cluster: &'a ClusterDir,
    nodes: Vec<Node>,
}

impl<'a> Nodes<'a> {
    /// None of them runs yet.
    pub(crate) fn of(cluster: &'a ClusterDir) -> Nodes<'a> {
        Nodes { cluster, nodes: Vec::new() }
    }

    pub(crate) fn cluster(&self) -> &ClusterDir {
        self.cluster
    }

    /// Ids and process ids of those that run.
    pub(crate) fn pids(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.nodes.iter().filter(|node| node.ended.is_none()).map(|node| (node.id, node.child.id()))
    }

    /// Whether none runs any more.
    pub(crate) fn are_gone(&self) -> bool {
        self.pids().next().is_none()
    }

    /// Starts each one but these, which run already.
    pub(crate) fn start_all_but(&mut self, running: &[u32]) -> Result<(), Failure> {
        self.cluster.ids().filter(|id| !running.contains(id)).try_for_each(|id| self.start(id))
    }

    /// Starts one, which must not run.
    pub(crate) fn start(&mut self, id: u32) -> Result<(), Failure> {
        let child = self.spawn(id)?;
        self.nodes.retain(|node| node.id != id);
        self.nodes.push(Node { id, child, ended: None });
        self.nodes.sort_by_key(|node| node.id);
        Ok(())
    }

    /// Ends one at once, as `kill -9` does, and waits until it is gone.
    pub(crate) fn kill(&mut self, id: u32) {
        for node in self.nodes.iter_mut().filter(|node| node.id == id && node.ended.is_none()) {
            let _ = node.child.kill(); // already gone is as good
            node.ended = node.child.wait().ok();
        }
    }

    /// Stops one without ending it, as a hung machine does.
    pub(crate) fn freeze(&self, id: u32) {
        self.signal(id, Signal::STOP);
    }

    /// Resumes it.
    pub(crate) fn thaw(&self, id: u32) {
        self.signal(id, Signal::CONT);
    }

    /// Asks one to stop cleanly.
    pub(crate) fn ask_to_stop(&self, id: u32) {
        self.signal(id, Signal::TERM);
        self.thaw(id); // a frozen one would never hear it
    }

    /// Waits until one has ended that was asked to, and kills it if it does not. Whether it stopped cleanly.
    pub(crate) async fn await_end(&mut self, id: u32) -> bool {
        self.await_end_since(id, Instant::now()).await
    }

    async fn await_end_since(&mut self, id: u32, asked: Instant) -> bool {
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) else { return true };
        loop {
            node.ended = node.child.try_wait().ok().flatten();
            match node.ended {
                Some(status) if status.success() => return true,
                Some(status) => {
                    eprintln!("node {id} {}; its log: {}", ending(status), self.cluster.log_file(id).display());
                    return false;
                }
                None if asked.elapsed() < STOPPED_WITHIN => tokio::time::sleep(POLL).await,
                None => break,
            }
        }
        eprintln!("node {id} did not stop within {} s and is killed", STOPPED_WITHIN.as_secs());
        self.kill(id);
        false
    }

    /// Only a child that was not waited for yet: its process id can't have gone to another process.
    fn signal(&self, id: u32, signal: Signal) {
        let node = self.nodes.iter().find(|node| node.id == id && node.ended.is_none());
        if let Some(pid) = node.and_then(|node| Pid::from_raw(node.child.id() as i32)) {
            let _ = kill_process(pid, signal); // a child that is gone already needs no telling
        }
    }

    fn spawn(&self, id: u32) -> Result<Child, Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::failed(format!("cannot find this program's own file: {error}")))?;
        let log_file = self.cluster.log_file(id);
        let log = fs::OpenOptions::new().create(true).append(true).open(&log_file);
        let log = log.and_then(|log| Ok((log.try_clone()?, log)));
        let (out, err) =
            log.map_err(|error| Failure::failed(format!("cannot open {}: {error}", log_file.display())))?;
        let mut command = Command::new(program);
        command.arg("start").arg("--config").arg(self.cluster.config_file(id));
        command.env(PARENT_ENV, std::process::id().to_string()).env_remove(ZONE_ENV);
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        // Ctrl-C reaches only this process, which then stops the nodes, in order, and says so.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command.spawn().map_err(|error| Failure::failed(format!("cannot start node {id}: {error}")))
    }

    /// Waits until each node serves, and sees all others and their zones.
    pub(crate) async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        let mut waiting: Vec<u32> = self.cluster.ids().collect();
        let (clients, zones) = (self.clients()?, self.zones());
        loop {
            let mut left = Vec::new();
            for id in waiting {
                if !is_ready(&clients[(id - self.cluster.ids().start) as usize], &zones).await {
                    left.push(id);
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            waiting = left;
            if self.report_deaths() {
                let logs = self.cluster.logs();
                return Err(Failure::failed(format!("the cluster did not start; its logs are in {logs}")));
            }
            if began.elapsed() > READY_WITHIN {
                let (ids, seconds, logs) = (listed(waiting), READY_WITHIN.as_secs(), self.cluster.logs());
                return Err(Failure::failed(format!(
                    "node {ids} not ready within {seconds} s; the logs are in {logs}"
                )));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Those that don't serve now, or don't see all others.
    pub(crate) async fn unready(&self) -> Result<Vec<u32>, Failure> {
        let ready = join_all(self.clients()?.iter().map(|client| is_ready(client, &[]))).await;
        Ok(self.cluster.ids().zip(ready).filter(|(_, is_ready)| !is_ready).map(|(id, _)| id).collect())
    }

    /// The zones that the children will register.
    fn zones(&self) -> Vec<(u32, &'a str)> {
        let cluster = self.cluster;
        let is_allowed = cluster.configs.iter().all(|config| config.level_max >= LEVEL_OF_SECTIONS);
        self.pids().filter(|_| is_allowed).filter_map(|(id, _)| Some((id, cluster.zone(id)?))).collect()
    }

    /// One for each node.
    fn clients(&self) -> Result<Vec<Client>, Failure> {
        let options = ClientOptions {
            timeout: PROBE_TIMEOUT,
            unreachable_timeout: Duration::ZERO,
            attempt_timeout: PROBE_TIMEOUT,
            ..ClientOptions::default()
        };
        let client =
            |id| node_tls::client_of(self.cluster.tls(id), vec![self.cluster.client_address(id)], options.clone());
        self.cluster.ids().map(client).collect()
    }

    /// Prints which nodes died since the last look. Returns whether any is dead.
    pub(crate) fn report_deaths(&mut self) -> bool {
        for node in self.nodes.iter_mut().filter(|node| node.ended.is_none()) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.ended = Some(status);
                let (id, how) = (node.id, ending(status));
                eprintln!("node {id} {how}; its log: {}", self.cluster.log_file(id).display());
                eprintln!("  start it again with: balsa start --config {}", self.cluster.config_file(id).display());
            }
        }
        self.nodes.iter().any(|node| node.ended.is_some())
    }

    /// Asks all nodes to stop, waits for them, and kills those that do not.
    pub(crate) async fn stop(&mut self) {
        self.nodes.retain(|node| node.ended.is_none());
        if self.nodes.is_empty() {
            return;
        }
        eprintln!("stopping {}", if self.nodes.len() == 1 { "the node" } else { "the nodes" });
        let ids: Vec<u32> = self.pids().map(|(id, _)| id).collect();
        ids.iter().for_each(|id| self.ask_to_stop(*id));
        let (began, mut is_clean) = (Instant::now(), true);
        for id in ids {
            is_clean &= self.await_end_since(id, began).await;
        }
        if is_clean {
            eprintln!("stopped cleanly after {:.1} s", began.elapsed().as_secs_f64());
        }
        self.nodes.clear();
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        self.cluster.ids().for_each(|id| self.kill(id));
    }
}

async fn is_ready(client: &Client, zones: &[(u32, &str)]) -> bool {
    let status = client.ask_status(StatusRequest { nodes_only: true, ..Default::default() }).await;
    let nodes = status.map(|status| status.nodes).unwrap_or_default();
    let has_zones = nodes.iter().all(|node| zones.iter().all(|(id, zone)| node.id != *id || node.zone() == *zone));
    !nodes.is_empty() && has_zones && nodes.iter().all(|node| node.state() == NodeState::Up)
}

/// How a process ended, in words.
fn ending(status: ExitStatus) -> String {
    #[cfg(unix)]
    if let Some(signal) = std::os::unix::process::ExitStatusExt::signal(&status) {
        return format!("died (signal {signal})");
    }
    match status.code() {
        Some(0) => "stopped".to_string(),
        Some(code) => format!("exited with code {code}"),
        None => "died".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn the_end_of_a_node_is_told_by_its_signal_or_its_code() {
        let told = [9, 0, 7 << 8].map(|status| ending(ExitStatus::from_raw(status)));
        assert_eq!(told, ["died (signal 9)", "stopped", "exited with code 7"]);
    }
}
