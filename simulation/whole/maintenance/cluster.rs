//! Three nodes with small files, some spare machines, and the operator actions that all tasks share.

use super::super::clients::{patient, stubs};
use super::super::machine::{client_address, peer_address, End, Machine, Watch, DATA_DIR};
use super::super::options::Options;
use super::super::stage::{now_us, Stage};
use super::key_replicas::KeyReplicas;
use super::zones::spread::Spread;
use super::Judged;
use crate::rule::{self, Rule};
use balsa::client::{AppendConditions, Client, ClientError, NewTopic, Topic};
use balsa::common::level::{Level, Program};
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, NodeId, ReplicaId};
use balsa::node::config::NodeAddresses;
use balsa::storage::disk::sim::{Operation, SimDisk};
use balsa::storage::disk::Disk;
use balsa::storage::journal::{newest_dir, Journal, Recovered};
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// The founders, and the machines that may join them.
pub const NODES: RangeInclusive<u32> = 1..=3;
pub const SPARES: RangeInclusive<u32> = 4..=6;
/// The machines of the run and of its disaster have lower numbers.
const FIRST_MACHINE: u32 = 20;
/// Five of them fill a segment.
const RECORD_BYTES: usize = 1_500;
/// Whatever is waited for comes within this.
const BOUND: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

/// See the module's text.
pub struct Cluster {
    pub stage: Stage,
    pub client: Client,
    pub rng: StdRng,
    pub onlooker: Arc<Onlooker>,
    options: Arc<Options>,
    machines: Vec<Arc<Machine>>,
}

/// Looks on at every step, and judges that each replica lies in one place.
pub struct Onlooker {
    stage: Stage,
    seen: Mutex<Seen>,
}

#[derive(Default)]
pub struct Seen {
    /// The machine that opened a replica first.
    places: BTreeMap<(GroupId, ReplicaId), u32>,
    /// How many messages each machine's replicas got.
    pub received: BTreeMap<u32, u64>,
    /// The highest index that any replica of the catalog has written.
    pub catalog_index: u64,
    /// Only for a task that uses the keys.
    pub keys: Option<KeyReplicas>,
    /// Only for a task with zones.
    pub spread: Option<Spread>,
}

impl Onlooker {
    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Watch for Onlooker {
    fn step(&self, machine: &Machine, group: GroupId, observed: &Observed<'_>) {
        let mut seen = self.seen();
        let keys = seen.keys.as_mut().filter(|_| group != GroupId::CATALOG);
        if let Some(Err(what)) = keys.map(|keys| keys.step(machine.id, group, observed)) {
            self.stage.broke(rule::SNAPSHOT_WHOLE, format!("machine {}: {what}", machine.id), &[machine.id]);
        }
        let spread = seen.spread.as_mut().filter(|_| group == GroupId::CATALOG);
        if let Some(Err((rule, what))) = spread.map(|spread| spread.step(observed)) {
            self.stage.broke(rule, format!("machine {}: {what}", machine.id), &[machine.id]);
        }
        match observed {
            Observed::Opened { replica, .. } => {
                let (first, second) = (*seen.places.entry((group, *replica)).or_insert(machine.id), machine.id);
                if first != second {
                    let what = format!("machines {first} and {second} both open replica {replica} of group {group}");
                    self.stage.broke(rule::REPLICA_IN_ONE_PLACE, what, &[first, second]);
                }
            }
            Observed::Received { .. } => *seen.received.entry(machine.id).or_default() += 1,
            Observed::Taken { effects, .. } if group == GroupId::CATALOG => {
                let last = effects.write.entries.last().map_or(0, |entry| entry.index);
                seen.catalog_index = seen.catalog_index.max(last);
            }
            _ => {}
        }
    }

    fn operation(&self, machine: &Machine, operation: &Operation) {
        if let Some(keys) = &mut self.seen().keys {
            keys.operation(machine, operation);
        }
    }
}

impl Cluster {
    /// Machines that nothing runs on yet. Clusters of different numbers share none.
    pub fn new(options: &Options, stage: &Stage, number: u32, seed: u64) -> Cluster {
        let mut options = options.clone();
        let journal = &mut options.sizes.journal;
        (journal.first_file_bytes, journal.file_bytes, journal.base_move_bytes) = (64 << 10, 128 << 10, 1 << 10);
        Cluster::with_sizes(options, stage, number, seed)
    }

    /// The same with the file sizes of the options.
    pub fn with_sizes(options: Options, stage: &Stage, number: u32, seed: u64) -> Cluster {
        let options = Options { rights: false, over_budget: false, ..options };
        let (options, mut rng) = (Arc::new(options), StdRng::seed_from_u64(seed));
        let machine = |at| {
            let (id, (unheard, _)) = (FIRST_MACHINE + 10 * number + at, mpsc::unbounded_channel());
            Arc::new(Machine::new(id, &options, stage, unheard, rng.gen()))
        };
        let machines: Vec<_> = NODES.chain(SPARES).map(machine).collect();
        let client = patient(servers(&machines), rng.gen());
        let onlooker = Arc::new(Onlooker { stage: stage.clone(), seen: Mutex::default() });
        Cluster { stage: stage.clone(), client, rng, onlooker, options, machines }
    }

    /// Further machines, for the cluster whose number is so much higher.
    pub fn sibling(&mut self, after: u32) -> Cluster {
        Cluster::new(&self.options, &self.stage, (self.machine(1).id - FIRST_MACHINE) / 10 + after, self.rng.gen())
    }

    pub fn reserve_bytes(&self) -> u64 {
        self.options.reserve_bytes()
    }

    pub fn sizes(&self) -> balsa::node::Sizes {
        self.options.sizes
    }

    /// Founds the cluster with programs that know this level, and waits until it has come to it.
    pub async fn found(&self, level: Level) -> Judged {
        NODES.for_each(|node| self.start_empty(node, level));
        self.comes_to(level).await
    }

    /// Waits until all founders are registered with this level, or a later one.
    pub async fn comes_to(&self, level: Level) -> Judged {
        let has_risen = async || {
            let nodes = said(self.client.nodes().await)?;
            let there = nodes.iter().filter(|node| Program::registered(&node.version).written >= level);
            (there.count() == NODES.count()).then_some(()).ok_or_else(|| format!("{nodes:?}"))
        };
        self.until(rule::LIVENESS, &format!("a cluster comes to level {level}"), has_risen).await
    }

    pub fn end(&self) {
        for machine in &self.machines {
            machine.end(End::Kill);
            // The runtime keeps the machine, and its disk would count against the memory of later clusters.
            machine.wipe();
        }
    }

    pub fn machine(&self, node: u32) -> &Arc<Machine> {
        &self.machines[node as usize - 1]
    }

    pub fn start(&self, node: u32) {
        self.machine(node).start(&(self.onlooker.clone() as Arc<dyn Watch>));
    }

    /// Starts a founder's machine with an empty disk, and a program that knows this level.
    pub fn start_empty(&self, node: u32, level: Level) {
        let addresses = |node| {
            let id = self.machine(node).id;
            NodeAddresses {
                id: NodeId(node),
                client: client_address(id).to_string(),
                peer: peer_address(id).to_string(),
            }
        };
        self.machine(node).becomes(NodeId(node), NODES.map(addresses).collect(), SimDisk::new());
        self.machine(node).set_program(level);
        self.start(node);
    }

    /// Starts a spare machine with this disk. It asks to be taken in, under any number.
    pub fn start_joining(&self, spare: u32, disk: SimDisk) {
        self.machine(spare).becomes(NodeId::default(), Vec::new(), disk);
        self.machine(spare).joins(NodeId::default(), servers(&self.machines));
        self.start(spare);
    }

    /// Starts an unused spare machine, whose number becomes its node id.
    pub fn start_joining_as(&self, spare: u32) {
        self.machine(spare).joins(NodeId(spare), servers(&self.machines));
        self.start(spare);
    }

    /// Ends a process by a kill or a power failure.
    pub fn crash(&mut self, node: u32) {
        let end = if self.rng.gen_bool(0.5) { End::Kill } else { End::PowerLoss };
        self.machine(node).end(end);
    }

    pub async fn pause(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.rng.gen_range(ms))).await;
    }

    /// Tries again until it succeeds. If it does not in time, the rule is broken.
    pub async fn until<T>(&self, rule: Rule, what: &str, attempt: impl AsyncFn() -> Result<T, String>) -> Judged<T> {
        let begun = now_us();
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(why) if now_us() - begun > BOUND.as_micros() as u64 || self.stage.is_broken() => {
                    return Err((rule, format!("not within {BOUND:?}: {what}; {why}")));
                }
                Err(_) => sleep(POLL).await,
            }
        }
    }

    /// Makes a topic on all nodes, with so many records in each partition.
    pub async fn make_topic(&self, name: &str, partitions: u32, records: u64) -> Judged<Topic> {
        let new = NewTopic { partitions: Some(partitions), replication: Some(*NODES.end()), ..NewTopic::default() };
        let make = async || {
            let _ = self.client.create_topic(name, &new).await; // an earlier try may have counted
            said(self.client.describe_topic(name).await)
        };
        let topic = self.until(rule::LIVENESS, "a topic is made", make).await?;
        for payload in 1..=records {
            for partition in 0..partitions {
                let append = async || {
                    let batch = stubs::batch(payload, 1, RECORD_BYTES, None);
                    said(self.client.append(name, partition, batch, &AppendConditions::default()).await)
                };
                self.until(rule::LIVENESS, "a record is appended", append).await?;
            }
        }
        Ok(topic)
    }

    /// What a node would find if it were killed now, and what the journal there holds, if it can be read.
    pub async fn stored(&self, node: u32) -> (SimDisk, Option<Recovered>) {
        let disk = self.machine(node).disk().fork().restart();
        let names = disk.list(Path::new(DATA_DIR)).await.unwrap_or_default();
        let Some(dir) = newest_dir(&names) else { return (disk, None) };
        let opened = Journal::open(Arc::new(disk.clone()), dir.clone(), self.options.sizes.journal).await;
        (disk, opened.ok().map(|(_, recovered)| recovered))
    }
}

fn servers(machines: &[Arc<Machine>]) -> Vec<String> {
    machines.iter().take(NODES.count()).map(|machine| client_address(machine.id).to_string()).collect()
}

/// An answer, or its error in words.
pub fn said<T>(answer: Result<T, ClientError>) -> Result<T, String> {
    answer.map_err(|error| error.to_string())
}
