//! The machines of a disaster, its operator and its load. Whenever the operator waits, an append is sent.

use super::super::clients::{patient, stubs, Shared};
use super::super::compacted::operator::request_pass;
use super::super::machine::{client_address, End, Happened, Machine, Watch};
use super::super::network::{between, Network};
use super::super::stage::now_us;
use super::super::strikes::Machines;
use super::Judged;
use crate::rule;
use balsa::client::{Client, NodeMark, NodeState, Partition};
use balsa::common::clock::Clock;
use balsa::common::telemetry::chain;
use balsa::common::wire;
use balsa::group::observe::Observed;
use balsa::ids::GroupId;
use balsa::node::NodeError;
use balsa::server::arrival::{simulated::certify, Proof};
use balsa::storage::disk::sim::Operation;
use madsim::task::spawn_local;
use madsim::time::{sleep, timeout};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Response, Status};

/// Each step of a recovery is done within this.
const STEP_US: u64 = 30_000_000;
/// A node that was given up ends within this.
const ENDS_WITHIN_US: u64 = 5_000_000;
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
const POLL_MS: u64 = 150;

/// What a disaster takes over from the run.
pub struct Cast {
    pub shared: Arc<Shared>,
    pub machines: Machines,
    pub told: mpsc::UnboundedReceiver<Happened>,
    pub seed: u64,
}

/// An append of one record.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// Its place among the run's logs.
    pub log: usize,
    pub machine: u32,
    pub invoked_us: u64,
    /// Offset and term, once it is acknowledged.
    pub receipt: Option<(u64, u64)>,
}

/// See the module's text.
pub struct Scene {
    pub shared: Arc<Shared>,
    pub rng: RefCell<StdRng>,
    /// The machines that are to run, by the numbers of their nodes.
    pub nodes: BTreeMap<u32, u32>,
    /// The nodes that vote on the catalog when the disaster strikes.
    pub voters: Vec<u32>,
    pub client: Client,
    /// The machines that get appends.
    pub loaded: Vec<u32>,
    /// By payload.
    pub sent: Rc<RefCell<BTreeMap<u64, Sent>>>,
    machines: Machines,
    network: Network,
    told: RefCell<mpsc::UnboundedReceiver<Happened>>,
    /// How machines ended by themselves that are not to run.
    ended: RefCell<BTreeMap<u32, Result<(), NodeError>>>,
}

/// No fault is aimed in a disaster.
struct Unwatched;

impl Watch for Unwatched {
    fn step(&self, _: &Machine, _: GroupId, _: &Observed<'_>) {}
    fn operation(&self, _: &Machine, _: &Operation) {}
}

/// One node's answer, if it comes in time.
pub async fn ask<T>(asked: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    let answer = timeout(ANSWERED_WITHIN, asked).await.map_err(|_| "no answer in time")?;
    answer.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

pub fn said<T>(answer: Result<T, impl ToString>) -> Result<T, String> {
    answer.map_err(|error| error.to_string())
}

impl Scene {
    pub fn new(Cast { shared, machines, mut told, seed }: Cast) -> Scene {
        while told.try_recv().is_ok() {}
        let running = machines.iter().filter(|machine| machine.is_running());
        let client = patient(running.map(|machine| client_address(machine.id).to_string()).collect(), seed);
        Scene {
            shared,
            rng: RefCell::new(StdRng::seed_from_u64(seed)),
            nodes: BTreeMap::new(),
            voters: Vec::new(),
            client,
            loaded: Vec::new(),
            sent: Rc::default(),
            machines,
            network: Network::default(),
            told: RefCell::new(told),
            ended: RefCell::default(),
        }
    }

    /// Learns which nodes there are. False if one of them is on its way out.
    pub async fn open(&mut self) -> Judged<bool> {
        let layout = self.until("the nodes are listed", async || said(self.client.layout().await)).await?;
        if layout.nodes.iter().any(|node| node.state != NodeState::Up || node.mark != NodeMark::None) {
            return Ok(false);
        }
        self.voters = layout.nodes.iter().filter(|node| node.votes).map(|node| node.id.0).collect();
        self.go_on_with(layout.nodes.iter().map(|node| (node.id.0, node.id.0)).collect());
        Ok(true)
    }

    /// These nodes are the cluster from now on. All other machines are ended where they stand.
    pub fn go_on_with(&mut self, nodes: BTreeMap<u32, u32>) {
        self.loaded = nodes.values().copied().collect();
        for machine in self.machines.iter().filter(|machine| !self.loaded.contains(&machine.id)) {
            machine.end(self.draw_end());
        }
        self.nodes = nodes;
        self.network.mend_all();
        if !self.nodes.is_empty() {
            self.client = patient(self.servers(), self.draw(0..u64::MAX));
        }
    }

    pub fn end(&mut self) {
        self.go_on_with(BTreeMap::new());
    }

    pub fn servers(&self) -> Vec<String> {
        self.nodes.values().map(|machine| client_address(*machine).to_string()).collect()
    }

    pub fn machine(&self, id: u32) -> &Arc<Machine> {
        &self.machines[id as usize - 1]
    }

    /// A machine that nothing ran on yet.
    pub fn buy_machine(&mut self) -> u32 {
        let (id, Shared { options, stage, tell, .. }) = (self.machines.len() as u32 + 1, &*self.shared);
        let machine = Machine::new(id, options, stage, tell.clone(), self.draw(0..u64::MAX));
        machine.clock.set_skew_ms((stage.true_ms() - Clock::default().now().0) as i64);
        certify(client_address(id).ip(), Proof::Node);
        self.machines.push(Arc::new(machine));
        id
    }

    pub fn start(&self, machine: u32) {
        self.machine(machine).start(&(Arc::new(Unwatched) as Arc<dyn Watch>));
    }

    pub fn draw(&self, from: std::ops::Range<u64>) -> u64 {
        self.rng.borrow_mut().gen_range(from)
    }

    pub fn chance(&self, share: f64) -> bool {
        self.rng.borrow_mut().gen_bool(share)
    }

    fn draw_end(&self) -> End {
        [End::Kill, End::PowerLoss][self.draw(0..2) as usize]
    }

    pub fn shuffled<T>(&self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut all: Vec<T> = all.into_iter().collect();
        all.shuffle(&mut *self.rng.borrow_mut());
        all
    }

    /// The machine of any node that is to run.
    pub fn any(&self) -> u32 {
        self.shuffled(self.nodes.values().copied())[0]
    }

    pub fn any_log(&self) -> usize {
        self.draw(0..self.shared.logs.len() as u64) as usize
    }

    pub async fn describe(&self, log: usize) -> Result<Partition, String> {
        let log = &self.shared.logs[log];
        Ok(said(self.client.describe_topic(&log.topic).await)?.partitions.swap_remove(log.partition as usize))
    }

    /// Appends a record through a machine, once.
    pub fn append(&self, log: usize, machine: u32) -> impl Future<Output = Result<(), String>> + 'static {
        let (shared, sent, payload) = (self.shared.clone(), self.sent.clone(), self.shared.payloads(1));
        sent.borrow_mut().insert(payload, Sent { log, machine, invoked_us: now_us(), receipt: None });
        async move {
            let (topic, partition) = (shared.logs[log].topic.clone(), shared.logs[log].partition);
            let batch = stubs::batch(payload, 1, shared.options.record_bytes_max.min(400), None);
            let request = wire::AppendRequest { topic, partition, batch, ..wire::AppendRequest::default() };
            let receipt = ask(stubs::log(machine).append(request)).await.map(|it| (it.offset, it.term));
            shared.stage.event(0, "probe", &[payload, u64::from(receipt.is_ok())], || {
                format!("{} {payload} through machine {machine}: {receipt:?}", shared.logs[log].key)
            });
            sent.borrow_mut().entry(payload).and_modify(|sent| sent.receipt = receipt.clone().ok());
            receipt.map(drop)
        }
    }

    /// Sends an append and waits. No node may end meanwhile that is to run.
    pub async fn pause(&self, ms: u64) -> Judged {
        if let Some(machine) = self.shuffled(self.loaded.iter().copied()).pop() {
            spawn_local(self.append(self.any_log(), machine));
        }
        sleep(Duration::from_millis(ms)).await;
        while let Ok(happened) = self.told.borrow_mut().try_recv() {
            let Happened::Ended { node, result: Some(result) } = happened else { continue };
            if self.nodes.values().any(|machine| *machine == node) {
                let why = result.err().map(|error| chain(&error));
                return Err((rule::FAILED_UNHARMED, format!("the node on machine {node} ended by itself: {why:?}")));
            }
            self.ended.borrow_mut().insert(node, result);
        }
        Ok(())
    }

    /// Keeps several appends under way for a while, and often a compaction pass.
    pub async fn busy(&self) -> Judged {
        if self.shared.compacted.is_some() && self.chance(0.7) {
            let _ = request_pass(self.any()).await;
        }
        for _ in 0..self.draw(5..40) {
            self.pause(self.draw(1..12)).await?;
        }
        Ok(())
    }

    /// Tries until it succeeds, which it must within the bound.
    pub async fn until<T>(&self, what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> Judged<T> {
        let begun = now_us();
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(why) if now_us() - begun > STEP_US => {
                    return Err((rule::LIVENESS, format!("in a disaster it takes too long until {what}: {why}")));
                }
                Err(why) => self.shared.stage.event(0, "waits", &[], || format!("until {what}: {why}")),
            }
            self.pause(POLL_MS).await?;
        }
    }

    /// A machine crashes within a moment, and comes back.
    pub async fn crash(&self, machine: u32) -> Judged {
        self.pause(self.draw(1..200)).await?;
        self.machine(machine).end(self.draw_end());
        self.shared.stage.hit("disaster.founder-crashes");
        self.pause(self.draw(20..400)).await?;
        self.start(machine);
        Ok(())
    }

    /// Cuts a log's leader off until the disaster. It takes many appends in vain, and the next leader acknowledges few:
    /// the longest log is not the best one then.
    pub async fn depose(&mut self, log: usize, leader: u32) -> Judged {
        let others: Vec<u32> = self.nodes.values().copied().filter(|machine| *machine != leader).collect();
        let sims: Vec<_> = others.iter().map(|machine| self.machine(*machine).sim).collect();
        let cut = between(&[self.machine(leader).sim], &sims);
        self.network.cut(&cut);
        self.shared.stage.hit("disaster.leader-cut-off");
        self.loaded.clear();
        for _ in 0..20 {
            spawn_local(self.append(log, leader));
            self.pause(10).await?;
        }
        let election_ms = self.shared.options.tick_ms * self.shared.options.election_ticks as u64;
        self.pause(3 * election_ms).await?;
        let _ = self.append(log, others[0]).await; // the others may be no majority of this log
        Ok(())
    }

    /// Starts a machine that is not among the nodes. Returns how it exits; `None` if it keeps running.
    pub async fn exit_of(&self, machine: u32) -> Judged<Option<Result<(), NodeError>>> {
        self.ended.borrow_mut().clear();
        self.start(machine);
        let started = now_us();
        while !self.ended.borrow().contains_key(&machine) && now_us() - started <= ENDS_WITHIN_US {
            self.pause(40).await?;
        }
        Ok(self.ended.borrow_mut().remove(&machine))
    }

    /// Starts machines that were given up, all at once or one by one, and each a second time. They end each time, and
    /// acknowledge none of the appends that they get.
    pub async fn raise(&mut self, dead: &[u32]) -> Judged {
        let together = if self.chance(0.6) { dead.len().max(1) } else { 1 };
        let (usual, begun) = (self.loaded.clone(), now_us());
        for raised in dead.chunks(together).chain(dead.chunks(1)) {
            self.ended.borrow_mut().clear();
            raised.iter().for_each(|machine| self.start(*machine));
            self.shared.stage.hit(if raised.len() > 1 { "disaster.dead-raised" } else { "disaster.one-dead-raised" });
            self.loaded = raised.to_vec();
            let started = now_us();
            while let Some(machine) = raised.iter().find(|machine| !self.ended.borrow().contains_key(machine)) {
                if now_us() - started > ENDS_WITHIN_US {
                    return Err((rule::GIVEN_UP_ENDS, format!("node {machine} was given up, and goes on")));
                }
                self.pause(40).await?;
            }
            for (machine, result) in self.ended.borrow().iter() {
                if !matches!(result, Err(NodeError::GivenUp(_))) {
                    return Err((
                        rule::GIVEN_UP_ENDS,
                        format!("node {machine} was given up, and ends with {result:?}"),
                    ));
                }
            }
        }
        self.loaded = usual;
        let is_theirs = |sent: &&Sent| sent.invoked_us >= begun && dead.contains(&sent.machine);
        match self.sent.borrow().values().filter(is_theirs).find(|sent| sent.receipt.is_some()) {
            Some(sent) => Err((rule::GIVEN_UP_ENDS, format!("a node that was given up acknowledges {sent:?}"))),
            None => Ok(()),
        }
    }
}
