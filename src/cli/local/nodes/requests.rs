//! Carries out the requests of `balsa fault`, one at a time.

use super::{Node, Nodes, POLL};
use crate::local::control::{ControlSocket, NodeFaults, Process, Request, State};
use crate::local::node_dir;
use balsa_terminal::exit::Failure;
use rustix::process::{waitid, Pid, WaitId, WaitIdOptions};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;

/// How long a process may take to freeze, or to respond on its link.
const APPLIED_WITHIN: Duration = Duration::from_secs(30);

impl Nodes<'_> {
    /// Accepts requests for the nodes that were started. The cluster also runs where there can be no sockets.
    pub(crate) fn listen(&mut self) {
        for id in self.nodes.iter().map(|node| node.id) {
            match ControlSocket::bind(&node_dir(self.cluster.dir(), id)) {
                Ok(socket) => self.sockets.push((id, socket)),
                Err(error) => eprintln!("`balsa fault` cannot reach node {id}: cannot create its socket: {error}"),
            }
        }
    }

    /// Whether each node that was started has its socket.
    pub(crate) fn is_listening(&self) -> bool {
        self.sockets.len() == self.nodes.len()
    }

    /// Waits this long for a request, and serves it. Reports nodes that have died.
    pub(crate) async fn supervise(&mut self, time: Duration) {
        let accept = poll_fn(|context| {
            let mut polls = self.sockets.iter().map(|(id, socket)| socket.poll_accept(context).map(|it| (*id, it)));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let accepted = timeout(time, accept).await;
        self.report_deaths();
        let Ok((id, Ok(mut caller))) = accepted else { return };
        let Ok(request) = caller.request().await else { return };
        // Together they could take away the majority.
        if !matches!(request, Request::Describe | Request::LoseResponses | Request::Repair(_)) {
            if let Err(failure) = self.end_random_fault().await {
                return caller.respond(&Err(failure.message().to_owned())).await;
            }
        }
        let before = self.process(id).state;
        let response = match timeout(APPLIED_WITHIN, self.apply(id, before, request)).await {
            Ok(Ok(())) => Ok(self.process(id)),
            Ok(Err(failure)) => Err(failure.message().to_owned()),
            Err(_) => Err(format!("node {id} did not react within {} s, but still may", APPLIED_WITHIN.as_secs())),
        };
        caller.respond(&response).await;
        // A test that never reads our standard error would block us once the pipe is full.
        if let Some(after) = response.ok().filter(|after| after.state != before && self.temporary.is_none()) {
            eprintln!("node {id} is {}, as requested", after.state);
        }
    }

    /// The nodes with a requested fault, which only a request ends.
    pub(crate) fn with_requested_faults(&self) -> Vec<u32> {
        self.nodes.iter().filter(|node| node.has_requested_fault).map(|node| node.id).collect()
    }

    pub(crate) async fn end_random_fault(&mut self) -> Result<(), Failure> {
        let Some((id, peer)) = self.random_fault.take() else { return Ok(()) };
        self.restore(id).await?;
        self.change_faults(peer, |faults| _ = faults.cut_from.remove(&id)).await
    }

    /// Ends any fault of a node.
    pub(crate) async fn restore(&mut self, id: u32) -> Result<(), Failure> {
        self.node_mut(id).has_requested_fault = false;
        match self.process(id).state {
            State::Unmanaged => Ok(()),
            State::Down => self.start(id),
            State::Running if self.node_mut(id).link.faults == NodeFaults::default() => Ok(()),
            State::Running | State::Frozen | State::Isolated => {
                self.thaw(id);
                self.change_faults(id, |faults| *faults = NodeFaults::default()).await
            }
        }
    }

    /// Does nothing if the node's state rules the request out; the caller sees that state in the response.
    async fn apply(&mut self, id: u32, state: State, request: Request) -> Result<(), Failure> {
        match (request, state) {
            (Request::Restore, _) => return self.restore(id).await,
            (Request::Describe, _) | (_, State::Unmanaged) => return Ok(()),
            (Request::Kill, _) => self.kill(id),
            (_, State::Down) | (Request::Isolate | Request::Cut(_) | Request::SlowDisk { .. }, State::Frozen) => {
                return Ok(())
            }
            (Request::LoseResponses, _) => return self.change_faults(id, |_| {}).await,
            (Request::Repair(other), _) => {
                if self.node_mut(id).link.faults.cut_from.contains(&other) {
                    self.change_faults(id, |faults| _ = faults.cut_from.remove(&other)).await?;
                    let node = self.node_mut(id);
                    node.has_requested_fault = state != State::Running || node.link.faults != NodeFaults::default();
                }
                return Ok(());
            }
            (Request::Isolate, _) => self.change_faults(id, |faults| faults.is_isolated = true).await?,
            (Request::Cut(other), _) => self.change_faults(id, |faults| _ = faults.cut_from.insert(other)).await?,
            (Request::SlowDisk { delay_ms }, _) => {
                self.change_faults(id, |faults| faults.sync_delay_ms = delay_ms).await?
            }
            (Request::Freeze, _) => {
                self.freeze(id);
                while matches!(self.process(id).state, State::Running | State::Isolated) {
                    tokio::time::sleep(POLL).await;
                    self.report_deaths();
                }
            }
        }
        self.node_mut(id).has_requested_fault = true;
        Ok(())
    }

    /// A frozen node applies the change when it resumes. One that is down has no faults.
    pub(crate) async fn change_faults(&mut self, id: u32, change: impl FnOnce(&mut NodeFaults)) -> Result<(), Failure> {
        let cluster = self.cluster;
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id && node.ended.is_none()) else {
            return Ok(());
        };
        let mut faults = node.link.faults.clone();
        change(&mut faults);
        let mut done = node.link.send(faults, cluster).await;
        if done.is_ok() && !node.is_frozen() {
            done = node.link.applied().await;
        }
        done.map_err(|error| Failure::failed(format!("node {id} has exited: {error}")))
    }

    fn process(&self, id: u32) -> Process {
        let has_random_fault = self.random_fault.is_some_and(|(node, _)| node == id);
        let Some(node) = self.nodes.iter().find(|node| node.id == id && node.ended.is_none()) else {
            return Process { has_random_fault, ..self.cluster.without_parent(id) };
        };
        let state = match (node.is_frozen(), node.link.faults.is_isolated) {
            (true, _) => State::Frozen,
            (false, true) => State::Isolated,
            (false, false) => State::Running,
        };
        Process { state, pid: Some(node.child.id()), faults: node.link.faults.clone(), has_random_fault }
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("this process has started the node")
    }
}

impl Node {
    /// True once all of its threads have stopped.
    fn is_frozen(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(Some(status)) if status.stopped())
    }
}
