//! The nodes of a local cluster, as child processes of this one.

mod requests;

use super::control::ControlSocket;
use super::parent::ChildLink;
use super::temporary::TemporaryDir;
use super::{ClusterDir, LostResponses};
use crate::node_tls;
use crate::start::ZONE_ENV;
use balsa_client::{Client, ClientOptions};
use balsa_common::level::{Level, Program};
use balsa_common::telemetry::listed;
use balsa_common::wire::{NodeState, StatusRequest};
use balsa_terminal::exit::Failure;
use futures::future::join_all;
use rustix::process::{kill_process, Pid, Signal};
use std::fs;
use std::process::{Child, Command, ExitStatus};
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
    link: ChildLink,
    ended: Option<ExitStatus>,
    has_requested_fault: bool,
}

/// The children; stopped by `stop`, and killed if they are dropped alive.
pub(crate) struct Nodes<'a> {
    cluster: &'a ClusterDir,
    temporary: Option<&'a TemporaryDir>,
    nodes: Vec<Node>,
    sockets: Vec<(u32, ControlSocket)>,
    ready_within: Duration,
    /// The node that a random fault affects now, and the other end if it is a cut link.
    pub(super) random_fault: Option<(u32, u32)>,
}

impl<'a> Nodes<'a> {
    /// None of them runs yet.
    pub(crate) fn of(cluster: &'a ClusterDir) -> Nodes<'a> {
        Nodes::with(cluster, None, READY_WITHIN)
    }

    /// The same for a cluster that may be temporary, or may take longer to start.
    pub(crate) fn with(cluster: &'a ClusterDir, temporary: Option<&'a TemporaryDir>, timeout: Duration) -> Nodes<'a> {
        Nodes {
            cluster,
            temporary,
            nodes: Vec::new(),
            sockets: Vec::new(),
            ready_within: timeout.max(READY_WITHIN),
            random_fault: None,
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterDir {
        self.cluster
    }

    /// Ids and process ids of those that run.
    pub(crate) fn pids(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.nodes.iter().filter(|node| node.ended.is_none()).map(|node| (node.id, node.child.id()))
    }

    /// Whether none runs any more, and none waits to be restored.
    pub(crate) fn are_gone(&self) -> bool {
        self.pids().next().is_none() && self.with_requested_faults().is_empty()
    }

    /// Starts each one but these, which run already.
    pub(crate) fn start_all_but(&mut self, running: &[u32]) -> Result<(), Failure> {
        if running.is_empty() {
            LostResponses::of(self.cluster.dir()).clear();
        }
        self.cluster.ids().filter(|id| !running.contains(id)).try_for_each(|id| self.start(id))
    }

    /// Starts one, which must not run.
    pub(crate) fn start(&mut self, id: u32) -> Result<(), Failure> {
        let (child, link) = self.spawn(id)?;
        self.nodes.retain(|node| node.id != id);
        self.nodes.push(Node { id, child, link, ended: None, has_requested_fault: false });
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

    fn spawn(&self, id: u32) -> Result<(Child, ChildLink), Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::failed(format!("cannot find this program's own file: {error}")))?;
        let log_file = self.cluster.log_file(id);
        let log = fs::OpenOptions::new().create(true).append(true).open(&log_file);
        let log = log.and_then(|log| Ok((log.try_clone()?, log)));
        let (out, err) =
            log.map_err(|error| Failure::failed(format!("cannot open {}: {error}", log_file.display())))?;
        let mut command = Command::new(program);
        command.arg("start").arg("--config").arg(self.cluster.config_file(id));
        command.env_remove(ZONE_ENV).stdout(out).stderr(err);
        let failed = |error| Failure::failed(format!("cannot start node {id}: {error}"));
        let link = ChildLink::attach(&mut command, self.cluster, self.temporary.is_some()).map_err(failed)?;
        if let Some(dir) = self.temporary {
            command.stdout(dir.in_use.try_clone().map_err(failed)?);
        }
        // Ctrl-C reaches only this process, which then stops the nodes, in order, and says so.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        Ok((command.spawn().map_err(failed)?, link))
    }

    /// Waits until each node serves, and sees all others of this directory and their zones. A node that was removed from
    /// the cluster exits by itself.
    pub(crate) async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        let mut waiting: Vec<u32> = self.cluster.ids().collect();
        let (clients, zones, ids) = (self.clients()?, self.zones(), self.cluster.ids());
        loop {
            let mut left = Vec::new();
            for id in waiting {
                if !is_ready(&clients[(id - self.cluster.ids().start) as usize], &ids, &zones).await {
                    left.push(id);
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            waiting = left;
            self.report_deaths();
            let has_failed = self.nodes.iter().any(|node| node.ended.is_some_and(|status| !status.success()));
            waiting.retain(|id| self.nodes.iter().all(|node| node.id != *id || node.ended.is_none()));
            if has_failed || self.nodes.iter().all(|node| node.ended.is_some()) {
                let logs = self.cluster.logs();
                return Err(Failure::failed(format!("the cluster did not start; its logs are in {logs}")));
            }
            if began.elapsed() > self.ready_within {
                let (ids, seconds, logs) = (listed(waiting), self.ready_within.as_secs(), self.cluster.logs());
                return Err(Failure::failed(format!(
                    "node {ids} not ready within {seconds} s; the logs are in {logs}"
                )));
            }
            // A slow start means a busy machine, and each probe takes CPU time from the nodes.
            tokio::time::sleep((began.elapsed() / 10).clamp(POLL, PROBE_TIMEOUT)).await;
        }
    }

    /// Those that don't serve now, or don't see all others.
    pub(crate) async fn unready(&self) -> Result<Vec<u32>, Failure> {
        let ids = self.cluster.ids();
        let ready = join_all(self.clients()?.iter().map(|client| is_ready(client, &ids, &[]))).await;
        Ok(self.cluster.ids().zip(ready).filter(|(_, is_ready)| !is_ready).map(|(id, _)| id).collect())
    }

    /// The zones that the children will register.
    fn zones(&self) -> Vec<(u32, &'a str)> {
        let cluster = self.cluster;
        self.pids().filter_map(|(id, _)| Some((id, cluster.zone(id)?))).collect()
    }

    /// One for each node.
    fn clients(&self) -> Result<Vec<Client>, Failure> {
        self.cluster.ids().map(|id| self.cluster.client(id)).collect()
    }

    /// Prints which nodes died since the last look. Returns whether any is dead.
    pub(crate) fn report_deaths(&mut self) -> bool {
        for node in self.nodes.iter_mut().filter(|node| node.ended.is_none()) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.ended = Some(status);
                let (id, how) = (node.id, ending(status));
                eprintln!("node {id} {how}; its log: {}", self.cluster.log_file(id).display());
                if self.temporary.is_none() {
                    eprintln!("  start it again with: balsa start --config {}", self.cluster.config_file(id).display());
                }
            }
        }
        self.nodes.iter().any(|node| node.ended.is_some())
    }

    /// Asks all nodes to stop, waits for them, and kills those that do not.
    pub(crate) async fn stop(&mut self) {
        self.sockets.clear();
        self.nodes.retain(|node| node.ended.is_none());
        if self.nodes.is_empty() {
            return;
        }
        eprintln!("stopping {}", if self.nodes.len() == 1 { "the node" } else { "the nodes" });
        let ids: Vec<u32> = self.pids().map(|(id, _)| id).collect();
        for &id in &ids {
            let _ = tokio::time::timeout(STOPPED_WITHIN, self.restore(id)).await;
            self.ask_to_stop(id);
        }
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

impl ClusterDir {
    /// A client of one node, with that node's certificate.
    pub(crate) fn client(&self, id: u32) -> Result<Client, Failure> {
        node_tls::client_of(self.tls(id), vec![self.client_address(id)], probe_options())
    }
}

/// For a client that asks once.
pub(crate) fn probe_options() -> ClientOptions {
    ClientOptions {
        timeout: PROBE_TIMEOUT,
        unreachable_timeout: Duration::ZERO,
        attempt_timeout: PROBE_TIMEOUT,
        ..ClientOptions::default()
    }
}

async fn is_ready(client: &Client, ids: &std::ops::Range<u32>, zones: &[(u32, &str)]) -> bool {
    let status = client.ask_status(StatusRequest { nodes_only: true, ..Default::default() }).await;
    let mut nodes = status.map(|status| status.nodes).unwrap_or_default();
    nodes.retain(|node| ids.contains(&node.id));
    let has_zones = nodes.iter().all(|node| zones.iter().all(|(id, zone)| node.id != *id || node.zone() == *zone));
    let has_level = nodes.iter().all(|node| Program::registered(&node.version).written >= Level::FLOOR);
    !nodes.is_empty() && has_zones && has_level && nodes.iter().all(|node| node.state() == NodeState::Up)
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
