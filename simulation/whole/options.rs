//! The options derived from the seed before a run starts: node count, file sizes, network and disk latency, and enabled
//! fault classes.

use super::recovery::Disaster;
use crate::faults::{FaultClass, FaultSet, Focus};
use crate::run::Request;
use balsa::node::Sizes;
use balsa::storage::journal::JournalOptions;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Sets apart what is drawn here from what else is drawn from the same seed.
const SALT: u64 = 0x0b7_10f5;

const MEMBERSHIP_SALT: u64 = 0x6a01_4ed5;
const KEYS_SALT: u64 = 0x4e_7561;
const RETENTION_SALT: u64 = 0x7e_7e17;
const MEMBERS_SALT: u64 = 0x6e_0b15;
const RESTLESS_SALT: u64 = 0x4e_57e5;
const RIGHTS_SALT: u64 = 0x41_6475;
const DISASTER_SALT: u64 = 0xd1_5a57;
const PROTOCOLS_SALT: u64 = 0x9a0_7c01;
const STATUS_SALT: u64 = 0x57a7_05;
const COMPACTED_SALT: u64 = 0xc0_3ac7;

/// Simulated time in which faults strike; and the same with `--disasters` or `--focus`.
const RUN_US: u64 = 60_000_000;
const SHORT_RUN_US: u64 = 20_000_000;
/// Machines that may join where operators never rest.
const SPARES_OF_RESTLESS: u32 = 2;
/// A newcomer is fed for many ticks then.
const LARGE_RECORD: usize = 8_000;

/// See the module's text.
#[derive(Clone, Debug)]
pub struct Options {
    pub nodes: u32,
    /// Partitions of each topic that lives as long as the run.
    pub topics: Vec<u32>,
    pub tick_ms: u64,
    pub election_ticks: usize,
    /// One way through the network.
    pub latency: RangeInclusive<Duration>,
    /// Of a write and of a sync.
    pub write_delay: RangeInclusive<Duration>,
    pub sync_delay: RangeInclusive<Duration>,
    pub segment_bytes: u64,
    pub sizes: Sizes,
    /// Among how many loops a node's groups are divided.
    pub loops: usize,
    /// Largest record, in bytes.
    pub record_bytes_max: usize,
    /// Whether there are clients of the keys.
    pub keys: bool,
    /// Whether one of them compacts the history.
    pub compacts: bool,
    /// Whether there are producers, readers and administrators that speak Kafka's protocol.
    pub kafka: bool,
    /// The node that stands for all to Kafka's clients, if one does.
    pub one_address: Option<u32>,
    /// Whether clients go on until nothing moves any more.
    pub settles_under_load: bool,
    /// Whether there are consumers that share partitions.
    pub members: bool,
    /// Whether some use `group.protocol=consumer`. Never with `members`, since `:consumers` is small.
    pub subscribers: bool,
    /// Whether there is a share group. Never with `members` either.
    pub workers: bool,
    /// Whether rights are on, and change.
    pub rights: bool,
    /// How long topics keep their records, if not for ever.
    pub retention_ms: Option<u64>,
    /// Whether there is a compacted topic.
    pub compacted: bool,
    /// Its retention, which applies only while its policy has `delete`.
    pub compacted_retention_ms: Option<u64>,
    /// Whether there is a bank, whose clients use transactions.
    pub bank: bool,
    /// Whether there is an indexed topic, and whether it is compacted.
    pub by_key: bool,
    pub compacts_by_key: bool,
    /// The indexed topic is archived. Only focused runs do that, because the backups and disasters of others know no store.
    pub archives_by_key: bool,
    /// Many conditional writers work without pauses, so a partition reaches its limit of outcomes.
    pub fills_outcomes: bool,
    /// Whether the status is held against what is wrong once all is healed.
    pub asks_status: bool,
    /// Simulated time in which faults strike.
    pub run_us: u64,
    /// Whether backups are taken.
    pub backups: bool,
    /// What the run ends with, after all other rules were judged.
    pub disaster: Option<Disaster>,
    /// Operators change members all the time.
    pub restless: bool,
    /// No clock is ever wrong; machines may be suspended.
    pub are_clocks_right: bool,
    /// Classes that are on.
    pub faults: FaultSet,
    /// Mean time between two faults, in milliseconds.
    pub fault_gap_ms: u64,
    /// Mean time between two operations of one client, in milliseconds.
    pub think_ms: u64,
    pub over_budget: bool,
    pub focus: Option<Focus>,
}

impl Options {
    pub fn draw(request: &Request, known: &[FaultClass]) -> Options {
        let mut rng = StdRng::seed_from_u64(request.seed ^ SALT);
        let on = |class: &FaultClass| request.allowed.has(*class) && known.contains(class);
        let usual = FaultClass::ALL.iter().copied().filter(on).filter(|class| *class != FaultClass::Membership);
        let mut faults = swarm(&mut rng, usual.collect());
        // From a generator of its own: else the seeds that are on record would be other runs.
        if on(&FaultClass::Membership) && StdRng::seed_from_u64(request.seed ^ MEMBERSHIP_SALT).gen_bool(0.5) {
            faults.insert(FaultClass::Membership);
        }
        // The same holds for what these do, and what clients append meanwhile.
        let mut of_restless = StdRng::seed_from_u64(request.seed ^ RESTLESS_SALT);
        if request.restless {
            faults.insert(FaultClass::Membership);
        }
        let restless = request.restless;
        let mut of_disaster = StdRng::seed_from_u64(request.seed ^ DISASTER_SALT);
        if request.disasters || request.focus == Some(Focus::Recovery) {
            faults.remove(&FaultClass::Upgrade);
        }
        // The rehearsal of the next release founds no clusters.
        let may_strike = !request.over_budget && !faults.contains(&FaultClass::Upgrade);
        let disasters = [Disaster::Partitions, Disaster::Partitions, Disaster::Catalog, Disaster::Everything];
        let disasters = [&disasters[..], &[Disaster::Histories, Disaster::OlderDirectory]].concat();
        let disaster = pick(&mut of_disaster, &disasters);
        let disaster = (may_strike && (request.disasters || of_disaster.gen_bool(0.4))).then_some(disaster);
        let backups = request.disasters || disaster == Some(Disaster::Everything) || of_disaster.gen_bool(0.2);
        let mut of_retention = StdRng::seed_from_u64(request.seed ^ RETENTION_SALT);
        let mut of_protocols = StdRng::seed_from_u64(request.seed ^ PROTOCOLS_SALT);
        let mut of_compacted = StdRng::seed_from_u64(request.seed ^ COMPACTED_SALT);
        let latency = pick(&mut rng, &[(1_000, 2_000), (1_000, 5_000), (1_000, 10_000), (5_000, 15_000)]);
        let sync = pick(&mut rng, &[(1_000, 1_500), (1_000, 4_000), (2_000, 12_000)]);
        let write = pick(&mut rng, &[(0, 0), (0, 0), (0, 2_000)]);
        let nodes = pick(&mut rng, &[3, 3, 5]);
        let large = restless && nodes == 3 && of_restless.gen_bool(0.4);
        // Timeouts so long, at times, that a node which stops can't wait for its followers to take over.
        let (tick_ms, election_ticks) = match rng.gen_bool(0.2) {
            true => (30, rng.gen_range(31..=36)),
            false => (pick(&mut rng, &[40, 60, 100]), rng.gen_range(6..=12)),
        };
        let members = StdRng::seed_from_u64(request.seed ^ MEMBERS_SALT).gen_bool(0.4);
        let drawn = Options {
            nodes,
            topics: (0..rng.gen_range(1..=2)).map(|_| rng.gen_range(1..=3)).collect(),
            tick_ms,
            election_ticks,
            latency: micros(latency),
            write_delay: micros(write),
            sync_delay: micros(sync),
            segment_bytes: pick(&mut rng, &[8 << 10, 16 << 10, 64 << 10, 4 << 20]),
            sizes: sizes(&mut rng),
            record_bytes_max: pick(&mut rng, &[40, 200, 1_000, 4_000]).max(if large { LARGE_RECORD } else { 0 }),
            keys: StdRng::seed_from_u64(request.seed ^ KEYS_SALT).gen_bool(0.5),
            compacts: of_protocols.gen_bool(0.5),
            kafka: of_protocols.gen_bool(0.5),
            one_address: of_protocols.gen_bool(0.5).then(|| of_protocols.gen_range(1..=nodes)),
            settles_under_load: of_protocols.gen_bool(0.5),
            members,
            subscribers: !members && request.seed % 2 == 1,
            workers: !members && request.seed % 3 == 1,
            rights: StdRng::seed_from_u64(request.seed ^ RIGHTS_SALT).gen_bool(0.3),
            retention_ms: of_retention
                .gen_bool(if restless { 0.6 } else { 0.3 })
                .then(|| of_retention.gen_range(5_000..=25_000)),
            compacted: of_compacted.gen_bool(0.5),
            compacted_retention_ms: of_compacted.gen_bool(0.4).then(|| of_compacted.gen_range(8_000..=25_000)),
            bank: request.seed % 5 < 2,
            by_key: request.seed % 5 == 3,
            compacts_by_key: request.seed % 2 == 1,
            archives_by_key: request.focus == Some(Focus::ByKey) && request.seed % 4 == 2,
            fills_outcomes: request.focus == Some(Focus::ByKey) && request.seed % 8 == 3,
            asks_status: StdRng::seed_from_u64(request.seed ^ STATUS_SALT).gen_bool(0.25),
            run_us: if request.disasters { SHORT_RUN_US } else { RUN_US },
            backups: backups && !request.over_budget,
            disaster,
            restless,
            are_clocks_right: restless && of_restless.gen_bool(0.5),
            faults: FaultSet(faults),
            fault_gap_ms: rng.gen_range(900..=1_700),
            think_ms: rng.gen_range(500..=1_200),
            loops: pick(&mut rng, &[1, 1, 2, 3]),
            over_budget: request.over_budget,
            focus: request.focus,
        };
        match request.focus {
            Some(focus) => drawn.focused(focus),
            None => drawn,
        }
    }

    /// Keeps the seed's timing and faults, but only what one workload needs.
    fn focused(self, focus: Focus) -> Options {
        let bare = Options {
            nodes: 3,
            topics: vec![1],
            keys: false,
            kafka: false,
            one_address: None,
            settles_under_load: false,
            members: false,
            subscribers: false,
            workers: false,
            rights: false,
            retention_ms: None,
            compacted: false,
            bank: false,
            by_key: false,
            asks_status: false,
            run_us: SHORT_RUN_US,
            backups: false,
            disaster: None,
            ..self
        };
        match focus {
            Focus::Retries | Focus::Trims => bare,
            Focus::Leases => Options { keys: true, ..bare },
            Focus::Compaction => Options { compacted: true, ..bare },
            Focus::Orphans => Options { bank: true, ..bare },
            // Cached records are read without the disk.
            Focus::Aborts => Options { bank: true, sizes: Sizes { tail_cache_bytes: 1 << 10, ..bare.sizes }, ..bare },
            Focus::Recovery => Options { bank: true, backups: true, disaster: Some(Disaster::Partitions), ..bare },
            Focus::ByKey => Options { by_key: true, ..bare },
            Focus::Subscribers => Options { subscribers: true, topics: vec![3, 3], ..bare },
        }
    }

    /// How many machines there are: one may join, if nodes come and go.
    pub fn machines(&self) -> u32 {
        let spares = if self.restless { SPARES_OF_RESTLESS } else { 1 };
        self.nodes + if self.has(FaultClass::Membership) { spares } else { 0 }
    }

    /// How few replicas a topic may have. Of two voters one may be lost for good before anybody notices, and with it the
    /// majority.
    pub fn replicas_least(&self) -> u32 {
        if self.damages() {
            3
        } else {
            1
        }
    }

    /// Whether synced bytes may be lost.
    pub fn damages(&self) -> bool {
        let damages = [FaultClass::Wipe, FaultClass::RotBit, FaultClass::RotBlock, FaultClass::RotFile];
        damages.into_iter().any(|class| self.has(class))
    }

    pub fn has(&self, class: FaultClass) -> bool {
        self.faults.has(class)
    }

    /// How many nodes a majority can do without.
    pub fn minority(&self) -> usize {
        (self.nodes as usize - 1) / 2
    }

    /// Free bytes below which a node counts as full.
    pub fn reserve_bytes(&self) -> u64 {
        4 * self.sizes.journal.file_bytes
    }
}

/// Switches each class off as likely as not, but never all of them.
fn swarm(rng: &mut StdRng, allowed: Vec<FaultClass>) -> BTreeSet<FaultClass> {
    let mut on: BTreeSet<FaultClass> = allowed.iter().copied().filter(|_| rng.gen_bool(0.5)).collect();
    if !allowed.is_empty() && on.is_empty() {
        on.insert(allowed[rng.gen_range(0..allowed.len())]);
    }
    on
}

fn sizes(rng: &mut StdRng) -> Sizes {
    let journal = JournalOptions {
        file_bytes: pick(rng, &[128 << 10, 256 << 10, 1 << 20]),
        first_file_bytes: pick(rng, &[64 << 10, 128 << 10]),
        restated_bytes_max: pick(rng, &[64 << 10, 256 << 10]),
        base_move_bytes: pick(rng, &[4 << 10, 16 << 10, 64 << 10]),
        base_inline_bytes_max: pick(rng, &[256, 2_000, 16 << 10]),
        group_commit_bytes_max: pick(rng, &[16 << 10, 64 << 10]),
        portion_bytes_min: 4 << 10,
        step_bytes: 32 << 10,
        files_max: 4,
    };
    Sizes {
        journal,
        // No draw of its own: that would turn the seeds that are on record into other runs.
        unsynced_bytes_max: if journal.base_inline_bytes_max < 16 << 10 { 4 << 10 } else { 256 << 10 },
        index_stride_bytes: pick(rng, &[512, 4 << 10, 16 << 10]),
        tail_cache_bytes: pick(rng, &[4 << 10, 32 << 10, 2 << 20]),
        // No draw either. The lower two fall among the sizes of the clients' batches.
        in_place_bytes_min: match journal.base_move_bytes >> 10 {
            4 => 8,
            16 => 128,
            _ => 2 << 10,
        },
    }
}

fn pick<T: Copy>(rng: &mut StdRng, from: &[T]) -> T {
    from[rng.gen_range(0..from.len())]
}

fn micros((shortest, longest): (u64, u64)) -> RangeInclusive<Duration> {
    Duration::from_micros(shortest)..=Duration::from_micros(longest)
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { nodes, topics, tick_ms, election_ticks, latency, write_delay, sync_delay, .. } = self;
        let journal = &self.sizes.journal;
        write!(
            f,
            "nodes={nodes} topics={topics:?} tick_ms={tick_ms} election_ticks={election_ticks} latency={latency:?} \
             write={write_delay:?} sync={sync_delay:?} segment={} journal={}/{} base_move={} inline={} cache={} \
             record={} gap_ms={} think_ms={} loops={} keys={} members={} kafka={} one_address={:?} rights={} \
             retention_ms={:?} compacted={} bank={} by_key={} subscribers={} workers={} restless={} backups={} disaster={:?} \
             faults={}",
            self.segment_bytes,
            journal.first_file_bytes,
            journal.file_bytes,
            journal.base_move_bytes,
            journal.base_inline_bytes_max,
            self.sizes.tail_cache_bytes,
            self.record_bytes_max,
            self.fault_gap_ms,
            self.think_ms,
            self.loops,
            self.keys,
            self.members,
            self.kafka,
            self.one_address,
            self.rights,
            self.retention_ms,
            self.compacted,
            self.bank,
            self.by_key,
            self.subscribers,
            self.workers,
            self.restless,
            self.backups,
            self.disaster,
            self.faults
        )
    }
}
