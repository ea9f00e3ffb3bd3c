//! The world: nodes with their disks and clocks, and the event loop. `lifecycle` starts and stops the nodes.

mod lifecycle;

use super::chance::Chance;
use super::clients::{Ask, Clients};
use super::disk::{Gate, GROUPS_DIR, JOURNAL_DIR};
use super::mischief::Mischief;
use super::operator::{Operator, NOBODY};
use super::options::Options;
use super::process::{Home, Process};
use super::shared::{Event, Reply, Shared};
use super::watch::Watch;
use crate::faults::FaultClass;
use crate::trace::Trace;
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId, Term, TimestampMs};
use balsa_group::effects::Token;
use balsa_group::host::Present;
use balsa_group::log_time::ClockTrust;
use balsa_group::machine::StateMachine;
use balsa_state::catalog::TopicKind;
use balsa_state::partition::{PartitionMachine, PartitionSettings};
use balsa_state::Machine;
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use futures::FutureExt;
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

/// What every clock shows at the beginning.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// How long a link is silent until it counts as lost.
const SILENCE_US: u64 = 1_000_000;
/// A clock further off than this disagrees.
const CLOCK_SKEW_MAX_MS: u64 = 5_000;

/// One node, through all its lives.
pub struct Node {
    pub home: Home,
    pub process: Option<Process>,
    pub life: u64,
    pub paused_until: u64,
    /// What came while it was paused, in order.
    held: Vec<Event>,
    pub clock_offset_ms: i64,
    pub drift_ppm: i64,
    /// The disk was told to fail, hang or be full in this life.
    pub disk_is_ill: bool,
    /// Files rotted while it was down.
    pub rotted: bool,
    pub rotted_at: u64,
    /// How often they did, since it was whole.
    pub rots: u32,
    /// A cut of the journal's end would be the rot's doing, not noticed as such: nothing on disk proves otherwise.
    pub rotted_unmarked: bool,
    /// The rot is in one of its last group commits: of one that fills a sector, and is zeroed, nothing is left to be
    /// cut.
    pub last_group_commits_struck: bool,
    /// At its last end all was on record as synced.
    pub was_marked: bool,
    /// How many operations that change its disk its last start took.
    start_operations: u64,
    /// The last group commits of its last life: file, position and length.
    pub last_group_commits: VecDeque<(PathBuf, u64, u64)>,
    pub start_due: bool,
    /// Faults that keep the disk slow or hung.
    pub slow_disks: u32,
    /// It is reads alone that they slow down.
    pub reads_slow: bool,
    /// If not zero, they delay only syncs, and by so much.
    pub sync_delay_us: u64,
    /// Faults of a scenario that keep it from starting.
    pub held_down: u32,
    /// While its disk lies about syncs: what a power failure leaves.
    pub last_honest_state: Option<SimDisk>,
    pub hung_disks: u32,
    pub full_disks: u32,
    /// Its links, by the node at the other end.
    links: Vec<Link>,
}

/// One end of a link, as the node there sees it.
#[derive(Clone, Copy, Default)]
struct Link {
    /// The life of the other node that it is connected to; none if zero.
    life: u64,
    silent_ticks: u64,
}

/// See the module's text.
pub struct World {
    pub shared: Shared,
    /// By number; the one at zero is nobody.
    pub nodes: Vec<Node>,
    pub clients: Clients,
    pub operator: Operator,
    pub mischief: Mischief,
    pub watch: Watch,
    /// What a new replica of a group begins with.
    pub found: BTreeMap<GroupId, Base>,
    /// What the last event had for guests: an answer, or an alarm.
    pub for_guests: Option<(Token, Option<Reply>)>,
}

impl World {
    pub fn new(options: Options, mut chance: Chance, trace: Trace) -> World {
        let mut draws = chance.fork(1);
        let mut shared = Shared::new(options.clone(), chance.fork(2), trace);
        let (mut found, mut members) = (BTreeMap::new(), BTreeMap::new());
        for group in 0..=options.groups {
            let nodes = draw_members(group, &options, &mut draws);
            let state = match group {
                0 => Machine::initial_catalog(),
                group if options.keys == Some(GroupId(group)) => {
                    Machine::initial_partition(GroupId(group), TopicKind::Keys, 0)
                }
                group => {
                    let settings = partition_settings(GroupId(group), &mut draws);
                    shared.ledgers.entry(settings.group).or_default().settings = Some(settings);
                    Machine::Partition(PartitionMachine::new(settings)).snapshot()
                }
            };
            let voters: Vec<u64> = nodes.iter().map(|node| ReplicaId::founding(NodeId(*node)).0).collect();
            let conf_state = ConfState::from((voters, Vec::new()));
            let base = Base { index: LogIndex(1), term: Term(1), conf_state, state, ..Base::default() };
            found.insert(GroupId(group), base);
            members.insert(GroupId(group), nodes);
        }
        let nodes = (0..=options.nodes).map(|node| Node::new(node, options.nodes, &members)).collect();
        let clients = Clients::new(&mut shared);
        let mischief = Mischief::new(chance.fork(3), &mut shared);
        for node in 1..=options.nodes {
            let delay_us = draws.below(200_000);
            shared.after(delay_us, Event::Start { node });
        }
        shared.after(1_000_000, Event::Operator);
        shared.after(1_000_000, Event::Watch);
        let operator = Operator::new(chance.fork(4), members);
        let watch = Watch::default();
        World { shared, nodes, clients, operator, mischief, watch, found, for_guests: None }
    }

    /// Lets the next event happen. False when none is left, or a rule is broken.
    pub fn step(&mut self) -> bool {
        let Some(event) = self.shared.next() else { return false };
        if let Some((node, until)) = event.handled_by().map(|node| (node, self.nodes[node as usize].paused_until)) {
            if until > self.shared.now {
                self.nodes[node as usize].held.push(event);
                return true;
            }
        }
        self.happen(event);
        self.shared.violation().is_none()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick { node, life } => self.on_tick(node, life),
            Event::Message { from, to, group, message } => {
                if self.shared.network.is_cut(from, to) {
                    return;
                }
                self.with(to, None, |process, shared| process.on_message(from, group, *message, shared));
            }
            Event::Gate { node, life, task, ticket } => {
                self.with(node, Some(life), |process, shared| process.on_gate(task, ticket, shared));
            }
            Event::Synced { node, life, through } => {
                self.with(node, Some(life), |process, shared| process.on_synced(through, shared));
            }
            Event::Idle { node, life, since } => {
                self.with(node, Some(life), |process, shared| process.on_idle(since, shared));
            }
            Event::DelayOver { node, life } => {
                self.with(node, Some(life), |process, shared| process.on_delay_over(shared));
            }
            Event::Lost { node, peer } => self.lose_link(node, peer),
            Event::Start { node } => self.start(node),
            Event::Request { node, client, token } => self.on_request(node, client, token),
            Event::Alarm { token } => self.for_guests = Some((token, None)),
            Event::Answer { token, answer } if self.shared.options.has_guests => {
                self.for_guests = Some((token, Some(*answer)))
            }
            Event::Trim { .. } if self.shared.options.has_guests => {}
            Event::Answer { token, answer } => self.clients.answered(token, &answer, &mut self.shared),
            Event::Client { client } => self.clients.go_on(client, &mut self.shared),
            Event::GivesUp { client, token } => self.clients.gives_up(client, token, &mut self.shared),
            Event::Resume { node } if self.nodes[node as usize].paused_until <= self.shared.now => self.resume(node),
            Event::Resume { .. } => {} // a longer pause began meanwhile
            Event::Operator => self.operate(),
            Event::Hasty { node, group } => self.change_hastily(node, group),
            Event::Trim { node, group } => {
                let command = self.clients.trim_to_end(group, &mut self.shared);
                self.with(node, None, |process, shared| {
                    process.act(group, shared, |replica| replica.propose(command, NOBODY));
                });
            }
            Event::MoveBase { node, group } => self.with(node, None, |process, shared| {
                process.move_base(group, shared);
                process.turn(shared);
            }),
            Event::Aimed { node, life, strike } => self.strike_aimed(node, life, strike),
            Event::Follow { node } => self.strike_leader(node),
            Event::Fault => self.make_mischief(),
            Event::Over { fault } => self.end_mischief(fault),
            Event::Watch => self.look(),
        }
    }

    /// Does something with a node's process, if it is up and still the same; ends it if it failed.
    pub fn with(&mut self, node: u32, life: Option<u64>, act: impl FnOnce(&mut Process, &mut Shared)) {
        let at = &mut self.nodes[node as usize];
        let Some(process) = at.process.as_mut().filter(|process| life.is_none_or(|life| process.life == life)) else {
            return;
        };
        act(process, &mut self.shared);
        if process.failure.is_some() {
            self.failed(node);
        }
    }

    pub fn is_up(&self, node: u32) -> bool {
        self.nodes[node as usize].process.is_some()
    }

    /// All files of a node.
    pub fn files_of(&self, node: u32) -> Vec<PathBuf> {
        let groups = self.found.keys().map(|group| Path::new(GROUPS_DIR).join(group.0.to_string()));
        let dirs = groups.chain([PathBuf::from(JOURNAL_DIR)]);
        let disk = &self.nodes[node as usize].home.disk;
        dirs.flat_map(|dir| disk.list(&dir).now_or_never().and_then(Result::ok).unwrap_or_default()).collect()
    }

    pub fn journal_files(&self, node: u32) -> usize {
        let disk = &self.nodes[node as usize].home.disk;
        let files = disk.list(Path::new(JOURNAL_DIR)).now_or_never().and_then(Result::ok).unwrap_or_default();
        let is_log = |path: &PathBuf| {
            path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("journal-"))
        };
        files.iter().filter(|path| is_log(path)).count()
    }

    fn on_tick(&mut self, node: u32, life: u64) {
        if self.nodes[node as usize].life != life || !self.is_up(node) {
            return;
        }
        let at = &self.nodes[node as usize];
        let tick_us = self.shared.options.tick_us as i64;
        let next_us = (tick_us + tick_us * at.drift_ppm / 1_000_000).max(1_000) as u64;
        self.shared.after(next_us, Event::Tick { node, life });
        let (now_ms, trust) = match self.clock_agrees(node) {
            true => (self.clock_ms(node), ClockTrust::Trusted),
            false => (self.clock_of_most(node), ClockTrust::Untrusted),
        };
        let full = self.full_nodes(node);
        self.look_at_links(node);
        self.with(node, Some(life), |process, shared| {
            process.on_tick(Present { time: TimestampMs(now_ms), trust }, full, shared);
        });
    }

    /// Links beat both ways: one that stands wakes groups as it is made, and is lost after some silence.
    fn look_at_links(&mut self, node: u32) {
        let wait_max = SILENCE_US / self.shared.options.tick_us;
        for other in 1..=self.shared.options.nodes {
            let at = &self.nodes[other as usize];
            let is_there = other != node && at.process.is_some() && at.paused_until <= self.shared.now;
            let network = &self.shared.network;
            let beats = is_there && !network.is_cut(node, other) && !network.is_cut(other, node);
            let life = at.life;
            let link = &mut self.nodes[node as usize].links[other as usize];
            if beats {
                let is_new = link.life != life;
                *link = Link { life, silent_ticks: 0 };
                if is_new {
                    self.with(node, None, |process, shared| process.on_connected(other, shared));
                }
            } else if link.life != 0 {
                link.silent_ticks += 1;
                if link.silent_ticks > wait_max {
                    self.lose_link(node, other);
                }
            }
        }
    }

    fn lose_link(&mut self, node: u32, peer: u32) {
        self.nodes[node as usize].links[peer as usize] = Link::default();
        self.with(node, None, |process, shared| process.on_lost(peer, shared));
    }

    fn clock_ms(&self, node: u32) -> u64 {
        let at = &self.nodes[node as usize];
        let passed_ms = (self.shared.now / 1_000) as i64;
        let shown = passed_ms + passed_ms * at.drift_ppm / 1_000_000 + at.clock_offset_ms;
        (EPOCH_MS as i64 + shown).max(0) as u64
    }

    fn clock_agrees(&self, node: u32) -> bool {
        let mine = self.clock_ms(node);
        let others: Vec<u32> = self.heard(node).collect();
        let agreeing = others.iter().filter(|other| self.clock_ms(**other).abs_diff(mine) <= CLOCK_SKEW_MAX_MS).count();
        agreeing + 1 > others.len().div_ceil(2)
    }

    /// The latest time that more than half of all clocks have reached, as far as a node hears them.
    fn clock_of_most(&self, node: u32) -> u64 {
        let mut clocks: Vec<u64> = self.heard(node).chain([node]).map(|heard| self.clock_ms(heard)).collect();
        clocks.sort_unstable_by(|one, other| other.cmp(one));
        clocks.get(self.shared.options.nodes as usize / 2).copied().unwrap_or_else(|| self.clock_ms(node))
    }

    /// The nodes that a node hears now.
    fn heard(&self, node: u32) -> impl Iterator<Item = u32> + '_ {
        (1..=self.shared.options.nodes)
            .filter(move |other| *other != node && self.is_up(*other) && !self.shared.network.is_cut(*other, node))
    }

    fn is_full(&self, node: u32) -> bool {
        self.nodes[node as usize].process.as_ref().is_some_and(|process| process.host.reserve_reached())
    }

    /// The others whose disks are full, as far as a node hears.
    fn full_nodes(&self, node: u32) -> Vec<NodeId> {
        self.heard(node).filter(|other| self.is_full(*other)).map(NodeId).collect()
    }

    fn on_request(&mut self, node: u32, client: usize, token: Token) {
        if self.shared.network.clients_cut[node as usize] > 0 {
            return;
        }
        let Some((group, ask)) = self.clients.asked(client, token) else { return };
        if !self.is_up(node) {
            let delay_us = self.shared.client_latency();
            return self.shared.after(delay_us, Event::Answer { token, answer: Box::new(Reply::Refused) });
        }
        self.with(node, None, |process, shared| {
            let taken = match ask {
                Ask::Command(command) => process.on_append(group, command, token, shared),
                Ask::Tail => process.act(group, shared, |replica| replica.read_index(token)),
                Ask::Read { from, bytes_max } => {
                    process.read(group, from, bytes_max, shared);
                    false
                }
            };
            if !taken {
                process.refuse(token, shared);
            }
        });
    }

    /// How fast a node's disk is.
    pub fn set_pace(&mut self, node: u32) {
        let at = &self.nodes[node as usize];
        if let Some(process) = &at.process {
            at.set_pace(&process.gate);
        }
    }

    /// From here on a node's disk has so much room left.
    pub fn leave_space(&mut self, node: u32, rest: u64) {
        let at = &mut self.nodes[node as usize];
        let path = PathBuf::from("/");
        at.home.disk.set_capacity(Some(1 << 40));
        let free = at.home.disk.free_bytes(&path).now_or_never().and_then(Result::ok).unwrap_or(1 << 40);
        let used = (1 << 40) - free;
        at.home.disk.set_capacity(Some(used + rest));
    }

    /// Describes a fault or its repair, for the log and the timeline.
    pub fn tell(&mut self, node: u32, kind: &'static str, text: impl FnOnce() -> String) {
        self.shared.trace.note(self.shared.now, node, kind, text);
    }

    pub fn struck(&mut self, class: FaultClass) {
        self.shared.struck(class);
    }
}

impl Node {
    fn set_pace(&self, gate: &Gate) {
        let is_slow = self.slow_disks > 0;
        gate.set_slowness(if is_slow && !self.reads_slow && self.sync_delay_us == 0 { 20 } else { 1 });
        gate.set_sync_delay(if is_slow { self.sync_delay_us } else { 0 });
        gate.set_reads_slow(is_slow && self.reads_slow);
    }

    fn new(node: u32, nodes: u32, members: &BTreeMap<GroupId, Vec<u32>>) -> Node {
        let hosts = members.iter().filter(|(_, nodes)| nodes.contains(&node));
        let ids = hosts.map(|(group, _)| (*group, ReplicaId::founding(NodeId(node)))).collect();
        Node {
            home: Home { node, disk: SimDisk::new(), generation: 0, ids, is_founded: false },
            process: None,
            life: 0,
            paused_until: 0,
            held: Vec::new(),
            clock_offset_ms: 0,
            drift_ppm: 0,
            disk_is_ill: false,
            rotted: false,
            rotted_at: 0,
            rots: 0,
            rotted_unmarked: false,
            last_group_commits_struck: false,
            was_marked: false,
            start_operations: 20,
            last_group_commits: VecDeque::new(),
            links: vec![Link::default(); nodes as usize + 1],
            start_due: false,
            slow_disks: 0,
            reads_slow: false,
            sync_delay_us: 0,
            held_down: 0,
            last_honest_state: None,
            hung_disks: 0,
            full_disks: 0,
        }
    }
}

/// Sessions are forgotten soon, so that a run sees it happen.
fn partition_settings(group: GroupId, chance: &mut Chance) -> PartitionSettings {
    let session_expiry_ms = chance.within(4_000..40_000);
    let named_session_expiry_ms = session_expiry_ms * 2;
    PartitionSettings { group, session_expiry_ms, named_session_expiry_ms }
}

/// All nodes vote in the catalog's group; a partition has some of them.
fn draw_members(group: u64, options: &Options, chance: &mut Chance) -> Vec<u32> {
    let mut nodes: Vec<u32> = (1..=options.nodes).collect();
    let is_lone = options.has_lone && group == options.groups;
    let replicas = if is_lone { 1 } else { options.replication };
    while group > 0 && nodes.len() > replicas as usize {
        let at = chance.below(nodes.len() as u64) as usize;
        nodes.remove(at);
    }
    if options.is_scripted && group > 0 {
        // The first voter is the preferred leader, so this spreads the leaders over the nodes.
        nodes.rotate_left((group - 1) as usize % replicas as usize);
    }
    nodes
}
