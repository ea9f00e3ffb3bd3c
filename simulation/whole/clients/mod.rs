//! The clients of a run and their shared state. Each client is a task, and clients run on their own machines.
//!
//! Each chooses its actions and timeouts with its own random generator, uses any node or the production client, and
//! records the responses for the history checker to check at the end. Guests, and clients with exclusive topics or
//! keys, check their responses immediately.

pub mod administrator;
mod appends;
pub mod by_hand;
mod catalog;
mod etcd;
pub mod fields;
mod guests;
pub mod kafka;
mod keys;
pub mod locks;
mod positions;
mod producing;
mod reads;
pub mod stubs;

use super::bank::{self, kafka::KafkaProducer, native::NativeProducer};
use super::by_key;
use super::compacted;
use super::machine::{client_address, Happened};
use super::options::Options;
use super::queues;
use super::stage::{now_us, Stage};
use crate::faults::Focus;
use crate::history::PartitionKey;
use crate::rule::Rule;
use balsa::client::{self, ClientOptions};
use balsa::common::limits::KEYS_QUOTA_BYTES_MIN;
use balsa::server::arrival::{simulated::certify, Proof};
use balsa::state::catalog::TopicKind;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// A partition that lives as long as the run.
#[derive(Clone, Debug)]
pub struct Log {
    pub topic: String,
    pub partition: u32,
    pub group: u64,
    pub key: PartitionKey,
}

/// What any client was ever given, or asked for.
#[derive(Default)]
pub struct Given {
    pub producers: BTreeSet<u64>,
    /// The leader's division in each generation of the shared consumer group.
    pub divisions: BTreeMap<i32, u64>,
    /// The other consumer groups.
    pub groups: BTreeSet<String>,
    /// The highest revision at which the keys may be compacted.
    pub compacted: i64,
}

/// What all clients share.
pub struct Shared {
    pub options: Arc<Options>,
    pub stage: Stage,
    /// The partitions whose offsets are dense.
    pub logs: Vec<Log>,
    pub compacted: Option<Log>,
    pub bank: Vec<Log>,
    pub by_key: Vec<Log>,
    pub dead_letters: Option<Log>,
    pub tell: mpsc::UnboundedSender<Happened>,
    given: Mutex<Given>,
    next_payload: AtomicU64,
    stopped: AtomicBool,
}

impl Shared {
    pub fn new(options: Arc<Options>, stage: Stage, logs: Vec<Log>, tell: mpsc::UnboundedSender<Happened>) -> Shared {
        let (next_payload, stopped) = (AtomicU64::new(1), AtomicBool::new(false));
        let compacted = stage.lock().compacted.as_ref().map(|(log, _)| log.clone());
        let bank = stage.lock().bank.logs.clone();
        let by_key = stage.lock().by_key.clone();
        let (dead_letters, given) = (stage.lock().queues.dead_letters.clone(), Mutex::default());
        Shared { options, stage, logs, compacted, bank, by_key, dead_letters, tell, given, next_payload, stopped }
    }

    /// All partitions that live as long as the run.
    pub fn all_logs(&self) -> impl Iterator<Item = &Log> {
        self.logs.iter().chain(&self.compacted).chain(&self.bank).chain(&self.by_key).chain(&self.dead_letters)
    }

    pub fn given(&self) -> MutexGuard<'_, Given> {
        self.given.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The highest revision at which the keys may be compacted: by a client, or by themselves when they have no room.
    pub fn compacted(&self) -> i64 {
        let kept = self.stage.lock();
        let keys = kept.rules.catalog().and_then(|catalog| kept.rules.agreed(catalog.internal_group(TopicKind::Keys)?));
        let keys = keys.and_then(|agreed| agreed.view()?.keys().cloned());
        let for_room =
            keys.filter(|keys| keys.used_bytes() > KEYS_QUOTA_BYTES_MIN / 2).map_or(0, |keys| keys.compacted());
        let mut given = self.given();
        given.compacted = given.compacted.max(for_room);
        given.compacted
    }

    /// Numbers for so many records, never used before.
    pub fn payloads(&self, count: u32) -> u64 {
        self.next_payload.fetch_add(u64::from(count), Ordering::Relaxed)
    }

    /// A number above that of every record and value made so far, and below those of all later ones.
    pub fn moment(&self) -> u64 {
        self.payloads(1)
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Nobody begins anything new.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

/// One client.
pub struct Client {
    pub id: u32,
    pub rng: StdRng,
    pub shared: Arc<Shared>,
    /// The node that it keeps to while that answers, if it keeps to any.
    near: u32,
    /// It has turned to another node.
    has_moved: bool,
}

impl Client {
    pub fn new(id: u32, seed: u64, shared: &Arc<Shared>) -> Client {
        Client {
            id,
            rng: StdRng::seed_from_u64(seed),
            shared: shared.clone(),
            near: id % shared.options.nodes + 1,
            has_moved: false,
        }
    }

    pub fn stopped(&self) -> bool {
        self.shared.is_stopped()
    }

    /// Any partition.
    pub fn log(&mut self) -> Log {
        let at = self.rng.gen_range(0..self.shared.logs.len());
        self.shared.logs[at].clone()
    }

    /// Any node.
    pub fn node(&mut self) -> u32 {
        self.rng.gen_range(1..=self.shared.options.nodes)
    }

    /// How long it waits for an answer.
    pub fn wait_max(&mut self) -> Duration {
        Duration::from_millis(self.rng.gen_range(300..3_000))
    }

    pub async fn think(&mut self) {
        let mean = self.shared.options.think_ms;
        let pause = Duration::from_millis(self.rng.gen_range(mean / 4..mean * 7 / 4));
        madsim::time::sleep(pause).await;
    }

    /// Between steps that belong together.
    pub async fn pause(&mut self) {
        madsim::time::sleep(Duration::from_millis(self.rng.gen_range(10..400))).await;
    }

    /// Between two stories of many steps.
    pub async fn rest(&mut self) {
        madsim::time::sleep(Duration::from_millis(self.rng.gen_range(500..8_000))).await;
    }

    /// Breaks a rule unless it `holds`.
    pub fn expect(&self, rule: Rule, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.shared.stage.broke(rule, format!("client {} {}", self.id, what()), &[]);
        }
    }

    /// The shipped client, which gives an operation up after so long.
    pub fn shipped(&mut self, timeout: Duration) -> client::Client {
        let options = ClientOptions {
            timeout,
            attempt_timeout: Duration::from_millis(700),
            connect_timeout: Duration::from_secs(1),
            seed: self.rng.gen(),
            ..ClientOptions::default()
        };
        client::Client::connect(servers(&self.shared.options), options).expect("addresses are addresses")
    }

    /// An operation begins.
    pub fn began(&self, operation: &'static str, numbers: &[u64]) -> u64 {
        let mut kept = self.shared.stage.lock();
        kept.operations += 1;
        kept.coverage.hit(operation);
        let now = now_us();
        kept.trace.event(now, 0, "begins", numbers, || format!("client {} {operation} {numbers:?}", self.id));
        now
    }

    /// What it led to.
    pub fn told(&self, numbers: &[u64], text: impl FnOnce() -> String) {
        self.shared.stage.event(0, "told", numbers, || format!("client {} {}", self.id, text()));
    }
}

/// The machines that clients run on, and their tasks.
pub struct Clients {
    pub machines: Vec<NodeHandle>,
    tasks: Vec<JoinHandle<()>>,
}

/// What a client does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Unary,
    Sessions,
    Streams,
    Producing,
    Reads,
    Follows,
    Topics,
    Watches,
    ByHand,
    Positions,
    Keys,
    KeyWatches,
    Leases,
    Locks,
    OwnKeys,
    Queues,
    Members,
    Subscriber,
    Fleet,
    OwnGroups,
    KafkaProducer,
    KafkaReader,
    KafkaTopics,
    KafkaBounded,
    Administrator,
    Users,
    GuestAsks,
    GuestFollows,
    GuestWatches,
    TableWriter,
    TableReader,
    TableOperator,
    TableFollower,
    KafkaTeller,
    NativeTeller,
    BankReader,
    BankOperator,
    ConditionalWriter,
    PlainKeyWriter,
    TransactionalKeyWriter,
    KeyReader,
    IndexOperator,
    KafkaWorker,
    NativeWorker,
    QueueOperator,
    Impatient,
    Trimmer,
    LateRenewals,
    PassInterrupter,
    SweptTeller,
    PurgingTeller,
    TrimmedReader,
}

impl Kind {
    /// The name in its certificate, where rights are on.
    fn certified_as(self) -> Option<&'static str> {
        match self {
            Kind::GuestAsks | Kind::GuestFollows | Kind::GuestWatches => None,
            Kind::Administrator | Kind::Users => Some(administrator::ADMINISTRATOR),
            _ => Some(administrator::WORKER),
        }
    }
}

/// Kinds that may take part, and how many of each.
const KINDS: &[Kind] = &[
    Kind::Sessions,
    Kind::Sessions,
    Kind::Streams,
    Kind::Producing,
    Kind::Reads,
    Kind::Follows,
    Kind::Topics,
    Kind::Watches,
    Kind::Watches,
    Kind::ByHand,
    Kind::Positions,
];

/// Those of the keys, if any use them.
const KINDS_OF_KEYS: &[Kind] = &[
    Kind::Keys,
    Kind::Keys,
    Kind::Keys,
    Kind::KeyWatches,
    Kind::KeyWatches,
    Kind::Leases,
    Kind::Locks,
    Kind::Locks,
    Kind::OwnKeys,
    Kind::Queues,
];

const MEMBERS: &[Kind] = &[Kind::Members, Kind::Members, Kind::Members, Kind::OwnGroups];

const KINDS_OF_KAFKA: &[Kind] =
    &[Kind::KafkaProducer, Kind::KafkaProducer, Kind::KafkaReader, Kind::KafkaTopics, Kind::KafkaBounded];

const KINDS_OF_RIGHTS: &[Kind] =
    &[Kind::Administrator, Kind::Users, Kind::GuestAsks, Kind::GuestFollows, Kind::GuestWatches];

const KINDS_OF_COMPACTED: &[Kind] =
    &[Kind::TableWriter, Kind::TableReader, Kind::TableReader, Kind::TableOperator, Kind::TableFollower];

const KINDS_OF_BANK: &[Kind] =
    &[Kind::KafkaTeller, Kind::KafkaTeller, Kind::NativeTeller, Kind::BankReader, Kind::BankOperator];

const KINDS_BY_KEY: &[Kind] = &[
    Kind::ConditionalWriter,
    Kind::ConditionalWriter,
    Kind::ConditionalWriter,
    Kind::PlainKeyWriter,
    Kind::TransactionalKeyWriter,
    Kind::KeyReader,
    Kind::IndexOperator,
];

const WORKERS: &[Kind] =
    &[Kind::KafkaWorker, Kind::KafkaWorker, Kind::NativeWorker, Kind::NativeWorker, Kind::QueueOperator];

/// All clients of a focused run.
fn kinds_of(focus: Focus) -> &'static [Kind] {
    match focus {
        Focus::Retries => &[Kind::Impatient],
        Focus::Trims => &[Kind::Trimmer, Kind::Trimmer, Kind::Follows, Kind::Follows, Kind::Follows, Kind::Follows],
        Focus::Leases => &[Kind::LateRenewals; 6],
        Focus::Compaction => &[Kind::TableWriter, Kind::TableWriter, Kind::TableReader, Kind::PassInterrupter],
        Focus::Orphans => &[Kind::SweptTeller, Kind::BankReader],
        Focus::Aborts => &[Kind::NativeTeller, Kind::KafkaTeller, Kind::TrimmedReader],
        // Plain appends supply the times for point-in-time restores.
        Focus::Recovery => &[Kind::PurgingTeller, Kind::PurgingTeller, Kind::Unary],
        Focus::ByKey => KINDS_BY_KEY,
        Focus::Subscribers => &[Kind::Subscriber; 3],
    }
}

impl Clients {
    pub fn start(shared: &Arc<Shared>, seed: u64) -> Clients {
        let mut clients = Clients { machines: Vec::new(), tasks: Vec::new() };
        let mut rng = StdRng::seed_from_u64(seed);
        // Some always append, and some read; of the others some stay away.
        let others = KINDS.iter().copied().filter(|_| rng.gen_bool(0.75)).collect::<Vec<_>>();
        let usual = [Kind::Unary, Kind::Unary, Kind::Reads, Kind::Reads].into_iter().chain(others);
        let of_keys = KINDS_OF_KEYS.iter().copied().filter(|_| shared.options.keys);
        let members = MEMBERS.iter().copied().filter(|_| shared.options.members);
        let fleet = (shared.options.members && seed.is_multiple_of(3)).then_some(Kind::Fleet);
        let Options { rights, keys, .. } = *shared.options;
        let of_rights = KINDS_OF_RIGHTS.iter().copied().filter(|kind| rights && (keys || *kind != Kind::GuestWatches));
        let of_kafka = KINDS_OF_KAFKA.iter().copied().filter(|_| shared.options.kafka);
        let of_compacted = KINDS_OF_COMPACTED.iter().copied().filter(|_| shared.compacted.is_some());
        let of_bank = KINDS_OF_BANK.iter().copied().filter(|_| shared.options.bank);
        let by_key = KINDS_BY_KEY.iter().copied().filter(|_| shared.options.by_key);
        let subscribers = [Kind::Subscriber; 3].into_iter().filter(|_| shared.options.subscribers);
        let workers = WORKERS.iter().copied().filter(|_| shared.options.workers);
        let crowd = [Kind::ConditionalWriter; 12].into_iter().filter(|_| shared.options.fills_outcomes);
        let native = || NativeProducer::new((1..=shared.options.nodes).collect(), bank::tellers::TIMEOUT_MS);
        let table = || shared.compacted.clone().expect("the run has the topic");
        let kinds = usual.chain(of_keys).chain(members).chain(of_rights).chain(of_kafka).chain(fleet);
        let kinds = match shared.options.focus {
            Some(focus) => Vec::from_iter(kinds_of(focus).iter().copied().chain(crowd)),
            None => kinds.chain(of_compacted).chain(of_bank).chain(subscribers).chain(workers).chain(by_key).collect(),
        };
        for (id, kind) in (1..).zip(kinds) {
            let address = [10, 0, 1, id as u8].into();
            let machine = Handle::current().create_node().name(format!("c{id}")).ip(address).build();
            if let Some(name) = kind.certified_as().filter(|_| rights) {
                certify(address, Proof::Client(name.to_owned()));
            }
            let client = Client::new(id, rng.gen(), shared);
            clients.tasks.push(match kind {
                Kind::Unary => machine.spawn(appends::unary(client)),
                Kind::Sessions => machine.spawn(appends::in_sessions(client)),
                Kind::Streams => machine.spawn(appends::on_streams(client)),
                Kind::Producing => machine.spawn(producing::run(client)),
                Kind::Reads => machine.spawn(reads::unary(client)),
                Kind::Follows => machine.spawn(reads::follow(client)),
                Kind::Topics => machine.spawn(catalog::topics(client)),
                Kind::Watches => machine.spawn(catalog::watch(client)),
                Kind::ByHand => machine.spawn(by_hand::run(client)),
                Kind::Positions => machine.spawn(positions::run(client)),
                Kind::Keys => machine.spawn(keys::run(client)),
                Kind::KeyWatches => machine.spawn(keys::watch(client)),
                Kind::Leases => machine.spawn(locks::leases(client)),
                Kind::Locks => machine.spawn(locks::locks(client)),
                Kind::OwnKeys => machine.spawn(etcd::own_keys(client)),
                Kind::Queues => machine.spawn(etcd::queues(client)),
                Kind::Members => machine.spawn(kafka::members::run(client)),
                Kind::Subscriber => machine.spawn(kafka::subscribers::run(client)),
                Kind::Fleet => machine.spawn(kafka::fleet::run(client)),
                Kind::OwnGroups => machine.spawn(kafka::groups::run(client)),
                Kind::KafkaProducer => machine.spawn(kafka::producer::run(client)),
                Kind::KafkaReader => machine.spawn(kafka::reader::run(client)),
                Kind::KafkaTopics => machine.spawn(kafka::topics::administer(client)),
                Kind::KafkaBounded => machine.spawn(kafka::topics::fill_bounded(client)),
                Kind::Users => machine.spawn(users(client)),
                Kind::Administrator => machine.spawn(administrator::run(client)),
                Kind::GuestAsks => machine.spawn(guests::asks(client)),
                Kind::GuestFollows => machine.spawn(guests::follows(client)),
                Kind::GuestWatches => machine.spawn(guests::watches(client)),
                Kind::TableWriter => machine.spawn(compacted::writers::run(client, table())),
                Kind::TableReader => machine.spawn(compacted::readers::run(client, table())),
                Kind::TableOperator => machine.spawn(compacted::operator::run(client, table())),
                Kind::TableFollower => machine.spawn(compacted::readers::follow(client, table())),
                Kind::KafkaTeller => machine.spawn(bank::tellers::run(client, KafkaProducer::default())),
                Kind::NativeTeller => machine.spawn(bank::tellers::run(client, native())),
                Kind::BankReader => machine.spawn(bank::readers::run(client)),
                Kind::BankOperator => machine.spawn(bank::operator::run(client)),
                Kind::ConditionalWriter => machine.spawn(by_key::conditions::run(client)),
                Kind::PlainKeyWriter => machine.spawn(by_key::writers::plain(client)),
                Kind::TransactionalKeyWriter => machine.spawn(by_key::writers::transactional(client, native())),
                Kind::KeyReader => machine.spawn(by_key::lookups::run(client)),
                Kind::IndexOperator => machine.spawn(by_key::operator::run(client)),
                Kind::KafkaWorker => machine.spawn(queues::kafka::run(client)),
                Kind::NativeWorker => machine.spawn(queues::native::run(client)),
                Kind::QueueOperator => machine.spawn(queues::operator::run(client)),
                Kind::Impatient => machine.spawn(appends::impatiently(client)),
                Kind::Trimmer => machine.spawn(reads::append_and_trim(client)),
                Kind::LateRenewals => machine.spawn(locks::renew_at_expiry(client)),
                Kind::PassInterrupter => machine.spawn(compacted::operator::interrupt_passes(client, table())),
                Kind::PurgingTeller => machine.spawn(bank::tellers::commit_and_purge(client, native())),
                Kind::SweptTeller => machine.spawn(bank::orphans::run(client)),
                Kind::TrimmedReader => machine.spawn(bank::readers::read_during_trims(client)),
            });
            clients.machines.push(machine);
        }
        clients
    }

    /// Waits until all have ended what they were at.
    pub fn ended(&mut self) -> impl Future<Output = ()> + Send + 'static {
        let tasks = std::mem::take(&mut self.tasks);
        async move {
            for task in tasks {
                let _ = task.await;
            }
        }
    }
}

/// A second administrator, with the tools of etcd and Kafka.
async fn users(mut client: Client) {
    while !client.stopped() {
        client.rest().await;
        let name = format!("own-{}", client.shared.moment());
        match client.rng.gen_range(0..5) {
            0 if client.shared.options.keys => etcd::move_leader(&mut client).await,
            0..3 => etcd::life_of_user(&mut client, &name).await,
            _ => kafka::users::life_of_user(&mut client, &name).await,
        };
    }
}

/// The shipped client as the world itself uses it.
pub fn patient(servers: Vec<String>, seed: u64) -> client::Client {
    let options = ClientOptions {
        timeout: Duration::from_secs(5),
        unreachable_timeout: Duration::from_secs(5),
        connect_timeout: Duration::from_secs(1),
        attempt_timeout: Duration::from_secs(1),
        seed,
    };
    client::Client::connect(servers, options).expect("addresses are addresses")
}

/// Addresses of all nodes, for the shipped client.
pub fn servers(options: &Options) -> Vec<String> {
    (1..=options.nodes).map(|node| client_address(node).to_string()).collect()
}
