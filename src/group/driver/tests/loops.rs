//! Loops that do not run by themselves: a test decides when each has a turn or a tick, and may hand it any event.

use super::nodes::{founding_base, Node, Parts, Tune, GROUP};
use super::records::Records;
use crate::driver::startup::build_loops;
use crate::driver::{loop_of, Driver, DriverHandle, DriverRequest, Sources};
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_peers::Peers;
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::JournalReport;
use futures::FutureExt;
use std::future::Future;
use std::time::Duration;

/// No condition takes as long unless it never comes.
const DEADLINE: Duration = Duration::from_secs(60);

/// The two loops of node 1, then those of node 2, and so on.
#[derive(Default)]
pub(super) struct Loops(pub Vec<(Driver<Records>, Sources)>);

impl Loops {
    /// Nodes that host nothing, and are linked in memory.
    pub async fn empty<const N: usize>(tune: Tune) -> (Loops, [Node; N]) {
        let (mut loops, mut nodes) = (Loops::default(), Vec::new());
        for number in 1..=N as u32 {
            let keep = async |(options, connections, recovered, segments, log): Parts| {
                let made = build_loops::<Records>(options, connections, recovered, segments, log).await?;
                let (made, handles): (Vec<_>, _) =
                    made.into_iter().map(|(driver, sources, handle)| ((driver, sources), handle)).unzip();
                loops.0.extend(made);
                Ok((DriverHandle::new(handles), std::future::pending().boxed()))
            };
            nodes.push(Node::start_with(number, SimDisk::new(), tune, Peers::closed, keep).await.unwrap());
        }
        for node in &nodes {
            nodes.iter().filter(|other| other.id != node.id).for_each(|other| node.peers.link_in_memory(&other.peers));
        }
        (loops, nodes.try_into().ok().unwrap())
    }

    /// One or two that host `GROUP`, which the first one leads. One tick has passed.
    pub async fn led<const N: usize>(tune: Tune) -> (Loops, [Node; N]) {
        let (mut loops, nodes) = Loops::empty::<N>(tune).await;
        let voters = nodes.each_ref().map(|node| node.id);
        voters.iter().for_each(|node| loops.host(node.0, GROUP, founding_base(&voters)));
        loops.settle().await;
        loops.tick();
        loops.until(async |_| nodes.iter().all(|node| node.view(GROUP).applied.0 == 2)).await;
        loops.settle().await;
        (loops, nodes)
    }

    fn place(node: u32, group: GroupId) -> usize {
        2 * (node as usize - 1) + loop_of(group, 2)
    }

    /// The loop of a node that owns a group.
    pub fn of(&mut self, node: u32, group: GroupId) -> &mut Driver<Records> {
        &mut self.0[Loops::place(node, group)].0
    }

    /// What that loop listens to.
    pub fn sources(&mut self, node: u32, group: GroupId) -> &mut Sources {
        &mut self.0[Loops::place(node, group)].1
    }

    /// Takes that loop out, to let it run.
    pub fn take(&mut self, node: u32, group: GroupId) -> (Driver<Records>, Sources) {
        self.0.remove(Loops::place(node, group))
    }

    /// Its effects wait for the next turn.
    pub fn host(&mut self, node: u32, group: GroupId, base: Base) {
        let id = ReplicaId::founding(NodeId(node));
        self.of(node, group).on_request(DriverRequest::Host { group, id, base, segments: None });
    }

    /// Has the base of `GROUP` on node 1 moved to the end of its log, as the journal asks for it.
    pub async fn move_base(&mut self, node: &Node) {
        self.of(1, GROUP).on_report(JournalReport::WantBases { groups: vec![GROUP], over_cap: false });
        self.until(async |_| node.base().await == node.view(GROUP).applied).await;
        self.settle().await;
    }

    pub fn tick(&mut self) {
        self.0.iter_mut().for_each(|(driver, _)| driver.on_tick());
    }

    /// Each loop has a turn, and then the other tasks have one.
    pub async fn turn(&mut self) {
        for (driver, sources) in &mut self.0 {
            driver.drain_events(sources);
            let failure = driver.finish_turn().await;
            assert!(failure.is_none(), "{failure:?}");
        }
        tokio::task::yield_now().await;
    }

    /// Enough turns for all that waits neither for a timer nor for another thread.
    pub async fn settle(&mut self) {
        for _ in 0..30 {
            self.turn().await;
        }
    }

    /// Turns until something holds. No tick passes by itself.
    pub async fn until(&mut self, mut holds: impl AsyncFnMut(&mut Loops) -> bool) {
        let turns = async {
            while !holds(self).await {
                self.turn().await;
            }
        };
        tokio::time::timeout(DEADLINE, turns).await.expect("it comes about");
    }

    /// Turns until this is done.
    pub async fn run<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = Box::pin(futures::future::maybe_done(future));
        self.until(async |_| futures::poll!(future.as_mut()).is_ready()).await;
        future.as_mut().take_output().unwrap()
    }
}
