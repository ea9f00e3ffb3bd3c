//! The options that are derived from the seed before a run starts.

use super::chance::Chance;
use crate::faults::{FaultClass, FaultSet};
use crate::run::Request;
use crate::trace::Detail;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_group::replica::ReplicaOptions;
use balsa_group::timing;
use balsa_storage::journal::JournalOptions;
use balsa_storage::segments::SegmentsOptions;

/// Simulated time during which faults strike.
pub const STORM_US: u64 = 60_000_000;
/// It goes on for so long at most until there were enough faults and operations.
pub const STORM_MAX_US: u64 = 300_000_000;
/// Faults of a run.
pub const FAULTS_MIN: u64 = 20;
/// Operations of a run.
pub const OPERATIONS_MIN: u64 = 300;

/// See the module's text.
#[derive(Clone, Debug)]
pub struct Options {
    pub nodes: u32,
    pub groups: u64,
    /// The one of those groups that stores keys and leases instead of records.
    pub keys: Option<GroupId>,
    /// Replicas of each partition; all nodes vote in the catalog's group.
    pub replication: u32,
    /// The last partition has one replica, whose leader nobody can follow.
    pub has_lone: bool,
    pub tick_us: u64,
    pub election_ticks: usize,
    pub heartbeat_ticks: u64,
    pub sync_slow_ticks: u64,
    pub sync_hung_ticks: u64,
    pub clients_per_group: u64,
    /// Clients that do nothing but ask for tails.
    pub readers_per_group: u64,
    /// Now and then nobody asks anything of a group for a while.
    pub has_quiet: bool,
    /// Programs outside the world use its partitions, see `guests`.
    pub has_guests: bool,
    /// The guests are a scenario's clients, and it decides the faults.
    pub is_scripted: bool,
    /// When random faults end, if that is fixed.
    pub storm_us: Option<u64>,
    /// Between a client's operations, at most.
    pub think_us: u64,
    pub latency_us: (u64, u64),
    pub sync_us: (u64, u64),
    /// Between faults, on average.
    pub fault_every_us: u64,
    pub record_bytes_max: u64,
    pub base_move_bytes: u64,
    pub log_cache_bytes_max: usize,
    pub message_bytes_max: u64,
    pub inflight_messages_max: usize,
    pub inflight_bytes: u64,
    pub pipeline_bytes: u64,
    pub uncommitted_bytes_max: u64,
    pub unsynced_bytes_max: u64,
    pub journal: JournalOptions,
    pub segments: SegmentsOptions,
    pub faults: FaultSet,
    pub over_budget: bool,
}

impl Options {
    /// Production's timeouts, a local network and fast disks. Files are small, because they are in memory.
    pub fn of_scenario(nodes: u32) -> Options {
        let mut replica = ReplicaOptions::new(GroupId(0), ReplicaId::founding(NodeId(1)), 0);
        replica.set_election_ticks(timing::ELECTION_TICKS as usize);
        let (allowed, detail) = (FaultSet(Default::default()), Detail::Hash);
        let request =
            Request { seed: 0, allowed, over_budget: false, restless: false, disasters: false, focus: None, detail };
        let drawn = Options::draw(&request, Some(nodes), &mut Chance::new(0));
        Options {
            groups: 1,
            replication: nodes,
            has_lone: false,
            tick_us: timing::TICK_MS * 1_000,
            election_ticks: replica.election_ticks,
            heartbeat_ticks: replica.heartbeat_ticks,
            sync_slow_ticks: timing::SYNC_SLOW_MS / timing::TICK_MS,
            sync_hung_ticks: timing::SYNC_HUNG_MS / timing::TICK_MS,
            clients_per_group: 0,
            readers_per_group: 0,
            has_quiet: false,
            has_guests: true,
            is_scripted: true,
            storm_us: Some(0),
            latency_us: (200, 1_000),
            sync_us: (500, 2_000),
            log_cache_bytes_max: replica.log_cache_bytes_max,
            message_bytes_max: replica.message_bytes_max,
            inflight_messages_max: replica.inflight_messages_max,
            inflight_bytes: replica.inflight_bytes,
            pipeline_bytes: replica.pipeline_bytes,
            uncommitted_bytes_max: replica.uncommitted_bytes_max,
            unsynced_bytes_max: 1 << 20,
            base_move_bytes: 64 << 10,
            journal: JournalOptions {
                file_bytes: 128 << 10,
                first_file_bytes: 128 << 10,
                restated_bytes_max: 256 << 10,
                ..drawn.journal
            },
            segments: SegmentsOptions {
                segment_bytes: 64 << 10,
                tail_cache_bytes: 1 << 20,
                in_place_bytes_min: 64 << 10,
                ..drawn.segments
            },
            ..drawn
        }
    }

    pub fn draw(request: &Request, nodes: Option<u32>, chance: &mut Chance) -> Options {
        let drawn_nodes = if chance.ratio(1, 3) { 5 } else { 3 };
        let nodes = nodes.unwrap_or(drawn_nodes);
        let journal_bytes = [32 << 10, 64 << 10, 128 << 10][chance.below(3) as usize];
        let first = if chance.ratio(1, 2) { 16 << 10 } else { journal_bytes };
        let tick_us = [50_000, 100_000, 100_000, 150_000][chance.below(4) as usize];
        let fast = chance.ratio(1, 4);
        let message_bytes_max = [200, 2 << 10, 1 << 20][chance.below(3) as usize];
        // More than fits into a message, or Raft refuses.
        let uncommitted_bytes_max = if chance.ratio(1, 3) { message_bytes_max + (2 << 10) } else { 32 << 20 };
        let drawn = Options {
            nodes,
            groups: chance.within(1..4),
            keys: None,
            replication: if nodes == 5 && chance.ratio(2, 3) { 3 } else { nodes },
            has_lone: chance.ratio(1, 6),
            tick_us,
            election_ticks: chance.within(6..12) as usize,
            heartbeat_ticks: chance.within(1..4),
            clients_per_group: chance.within(3..6),
            readers_per_group: [0, 0, 0, 2][chance.below(4) as usize],
            has_quiet: chance.ratio(1, 2),
            has_guests: false,
            think_us: chance.within(500_000..1_400_000),
            latency_us: (100, chance.within(500..5_000)),
            sync_us: (100, if fast { 300 } else { chance.within(1_000..20_000) }),
            fault_every_us: chance.within(600_000..1_800_000),
            record_bytes_max: [32, 200, 1_000][chance.below(3) as usize],
            base_move_bytes: chance.within(2..24) << 10,
            log_cache_bytes_max: [0, 500, 8 << 10, 1 << 20][chance.below(4) as usize],
            message_bytes_max,
            inflight_messages_max: [4, 256][chance.below(2) as usize],
            inflight_bytes: 16 * message_bytes_max,
            pipeline_bytes: [300, 4 << 20][chance.below(2) as usize],
            uncommitted_bytes_max,
            // No draw of its own: that would turn the seeds that are on record into other runs.
            unsynced_bytes_max: if message_bytes_max < 1 << 20 { 500 } else { 1 << 20 },
            journal: JournalOptions {
                file_bytes: journal_bytes,
                first_file_bytes: first,
                restated_bytes_max: [32 << 10, 256 << 10][chance.below(2) as usize],
                base_move_bytes: chance.within(4..16) << 10,
                base_inline_bytes_max: [256, 16 << 10][chance.below(2) as usize],
                group_commit_bytes_max: 64 << 10,
                portion_bytes_min: [256, 4 << 10][chance.below(2) as usize],
                step_bytes: 64 << 10,
                files_max: chance.within(3..8) as usize,
            },
            segments: SegmentsOptions {
                group: GroupId(0),
                segment_bytes: [4 << 10, 16 << 10, 64 << 10][chance.below(3) as usize],
                index_stride_bytes: [256, 4 << 10][chance.below(2) as usize],
                tail_cache_bytes: [0, 4 << 10, 1 << 20][chance.below(3) as usize],
                // No draw either. It falls among the sizes of the clients' batches.
                in_place_bytes_min: if journal_bytes == 64 << 10 { 128 } else { 32 },
            },
            faults: swarm(&request.allowed, chance),
            over_budget: request.over_budget,
            is_scripted: false,
            storm_us: None,
            sync_slow_ticks: 0,
            sync_hung_ticks: 0,
        };
        let election_ticks = drawn.election_ticks as u64;
        Options { sync_slow_ticks: 2 * election_ticks, sync_hung_ticks: 6 * election_ticks, ..drawn }
    }

    pub fn describe(&self) -> String {
        format!(
            "{} nodes, {} groups of {}{}, tick {} ms, election {} ticks, heartbeat {}, latency to {} us, sync to {} us, segments {} B, \
             journal {} B, log cache {} B, messages {} B, faults every {} ms: {}",
            self.nodes,
            self.groups,
            self.replication,
            if self.has_lone { " and of 1" } else { "" },
            self.tick_us / 1_000,
            self.election_ticks,
            self.heartbeat_ticks,
            self.latency_us.1,
            self.sync_us.1,
            self.segments.segment_bytes,
            self.journal.file_bytes,
            self.log_cache_bytes_max,
            self.message_bytes_max,
            self.fault_every_us / 1_000,
            self.faults,
        )
    }
}

/// Each allowed class is switched off half of the time, and at least one stays.
fn swarm(allowed: &FaultSet, chance: &mut Chance) -> FaultSet {
    let known: Vec<FaultClass> = allowed.0.iter().copied().filter(|class| super::FAULTS.contains(class)).collect();
    let mut kept: Vec<FaultClass> = known.iter().copied().filter(|_| chance.ratio(1, 2)).collect();
    if kept.is_empty() {
        kept.extend(chance.pick(&known));
    }
    FaultSet(kept.into_iter().collect())
}
