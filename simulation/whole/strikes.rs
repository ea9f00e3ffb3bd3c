//! Schedules faults on a single agenda, whose items run when they are due.
//!
//! Each fault is chosen when the previous one is injected, and schedules its own end. Damage, meaning loss of synced
//! data, is limited to a minority of nodes. Each submodule implements one kind of fault.

mod calm;
mod clocks;
mod cuts;
mod disks;
mod draw;
mod elsewhere;
mod ill;
mod late_grant;
mod meetings;
mod operators;
mod processes;
mod restless;
mod rot;

use super::aims::Aims;
use super::clients::Log;
use super::machine::{End, Happened, Machine, Process, Watch};
use super::network::{set_weather, Cut, Network};
use super::options::Options;
use super::stage::{now_us, Stage};
use super::upgrades::Upgrades;
use crate::faults::FaultClass;
use balsa::client::Client;
use balsa::storage::disk::sim::SimDisk;
use clocks::DRIFT_EVERY_MS;
use madsim::runtime::NodeHandle;
use madsim::task::NodeId;
use rand::rngs::StdRng;
use rand::Rng;
use rot::Rotten;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Classes of faults that this world knows.
pub const FAULTS: &[FaultClass] = &[
    FaultClass::Loss,
    FaultClass::Delay,
    FaultClass::OneWayCut,
    FaultClass::PartialPartition,
    FaultClass::Flap,
    FaultClass::SlowLink,
    FaultClass::SplitBrain,
    FaultClass::LeaderFromFollowers,
    FaultClass::NodeFromClients,
    FaultClass::Kill,
    FaultClass::PowerLoss,
    FaultClass::AllAtOnce,
    FaultClass::Pause,
    FaultClass::Wipe,
    FaultClass::Membership,
    FaultClass::Upgrade,
    FaultClass::Transfer,
    FaultClass::ClockStep,
    FaultClass::ClockDrift,
    FaultClass::WriteFails,
    FaultClass::SyncFails,
    FaultClass::RotBit,
    FaultClass::RotBlock,
    FaultClass::RotFile,
    FaultClass::DiskFull,
    FaultClass::DiskSlow,
    FaultClass::DiskHung,
];

/// All machines of the cluster.
pub type Machines = Vec<Arc<Machine>>;

/// The node that a fault struck (0: none of them alone), and in words what happens.
type Struck = (u32, String);

/// What is to happen.
#[derive(Clone, Debug)]
enum Action {
    Strike,
    Mend(Cut),
    Toggle { cut: Cut, is_cut: bool, left: u32, open_ms: u64, cut_ms: u64 },
    UsualWeather,
    Start(u32),
    Resume(u32),
    End { node: u32, end: End },
    Drift { node: u32, step_ms: i64, left: u32 },
    ClockRight(u32),
    UsualDisk { node: u32, life: u32 },
    Room { node: u32 },
    EndHung { node: u32, life: u32 },
    Restore(Rotten),
    Meet,
    LateGrant { node: u32, step: late_grant::Step },
    Upgrade(u32),
    OldOneLeaves(u32),
    Trouble(u32),
}

/// See the module's text.
pub struct Strikes {
    options: Arc<Options>,
    stage: Stage,
    machines: Machines,
    clients: Vec<NodeId>,
    desk: NodeHandle,
    desk_client: Client,
    logs: Vec<Log>,
    aims: Arc<Aims>,
    watch: Arc<dyn Watch>,
    network: Network,
    rng: StdRng,
    agenda: BTreeMap<(u64, u64), Action>,
    agenda_next: u64,
    skews_ms: BTreeMap<u32, i64>,
    /// By how much all clocks are ahead of the runtime's.
    slept_ms: u64,
    /// Nodes that lost synced bytes.
    damaged: BTreeSet<u32>,
    /// Those that may have lost a large state, within the budget. It may have only three replicas on five nodes.
    without_state: BTreeSet<u32>,
    /// Nodes whose disk was told to fail, fill up or hang in this life: they may end.
    may_end: BTreeSet<u32>,
    /// Nodes whose disk has little room left; a new life finds it so.
    full: BTreeSet<u32>,
    /// Nodes whose disk answers no more in this life.
    hung: BTreeSet<u32>,
    /// Lives of nodes that were asked to stop.
    stopping: BTreeSet<(u32, u32)>,
    /// Nodes whose files were damaged and are to be whole again, or were a while ago.
    restored: BTreeSet<u32>,
    /// Nothing is damaged for now: what is tried in a calm needs all nodes.
    sparing: bool,
    /// What a node's disk was like some time ago.
    old_disks: BTreeMap<u32, SimDisk>,
    upgrades: Upgrades,
    /// Delivers what a node has sent long ago.
    courier: NodeHandle,
    /// Until then a request for a new place may be granted: its node does not count as healed.
    granted_by_us: u64,
    /// The one node that is struck while all else is healed.
    troubled: Option<u32>,
    healing: bool,
    /// So many more machines are part of the cluster.
    joined: u32,
    /// The node that was told to leave the cluster.
    leaves: Option<u32>,
    /// The node whose removal was refused. A request that was still under way may succeed.
    refused_to_leave: Option<u32>,
    /// All is healed, and no operator changes anything.
    rests: Arc<AtomicBool>,
    tell: mpsc::UnboundedSender<Happened>,
}

/// What the strikes need to know of the run.
pub struct Stricken {
    pub options: Arc<Options>,
    pub stage: Stage,
    pub machines: Machines,
    pub clients: Vec<NodeId>,
    pub desk: NodeHandle,
    pub desk_client: Client,
    pub logs: Vec<Log>,
    pub aims: Arc<Aims>,
    pub rng: StdRng,
    pub tell: mpsc::UnboundedSender<Happened>,
}

impl Strikes {
    pub fn new(stricken: Stricken) -> Strikes {
        let Stricken { options, stage, machines, clients, desk, desk_client, logs, aims, rng, tell } = stricken;
        let mut strikes = Strikes {
            courier: late_grant::courier(&options),
            granted_by_us: 0,
            troubled: None,
            options,
            stage,
            machines,
            clients,
            desk,
            desk_client,
            logs,
            watch: aims.clone(),
            aims,
            network: Network::default(),
            rng,
            agenda: BTreeMap::new(),
            agenda_next: 0,
            skews_ms: BTreeMap::new(),
            slept_ms: 0,
            damaged: BTreeSet::new(),
            without_state: BTreeSet::new(),
            may_end: BTreeSet::new(),
            full: BTreeSet::new(),
            hung: BTreeSet::new(),
            stopping: BTreeSet::new(),
            restored: BTreeSet::new(),
            sparing: false,
            old_disks: BTreeMap::new(),
            upgrades: Upgrades::default(),
            healing: false,
            joined: 0,
            rests: Arc::default(),
            leaves: None,
            refused_to_leave: None,
            tell,
        };
        strikes.later(400, Action::Meet);
        strikes.later(500, Action::Strike);
        strikes.unleash();
        strikes
    }

    /// Nodes that need not come back.
    pub fn damaged(&self) -> &BTreeSet<u32> {
        &self.damaged
    }

    /// Lets things happen until a moment.
    pub async fn until(&mut self, end_us: u64, told: &mut mpsc::UnboundedReceiver<Happened>) {
        while now_us() < end_us && !self.stage.is_broken() {
            let next_us = self.agenda.keys().next().map_or(end_us, |(at, _)| (*at).min(end_us));
            let pause = Duration::from_micros(next_us.saturating_sub(now_us()));
            tokio::select! {
                biased;
                Some(happened) = told.recv() => self.happened(happened),
                () = madsim::time::sleep(pause) => self.due(),
            }
            self.stage.ill(self.ill());
        }
    }

    fn due(&mut self) {
        while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= now_us()) {
            let action = entry.remove();
            self.act(action);
        }
    }

    fn later(&mut self, ms: u64, action: Action) {
        self.agenda_next += 1;
        self.agenda.insert((now_us() + ms * 1_000, self.agenda_next), action);
    }

    fn machine(&self, node: u32) -> Arc<Machine> {
        self.machines[node as usize - 1].clone()
    }

    fn event(&self, node: u32, what: &'static str, text: impl FnOnce() -> String) {
        self.stage.event(node, what, &[], text);
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Strike => {
                // What could not strike now, or waits for its event, makes room for the next one.
                let gap = if self.strike() { self.options.fault_gap_ms } else { self.options.fault_gap_ms / 4 };
                let pause = self.rng.gen_range(gap / 4..gap * 7 / 4);
                if !self.healing {
                    self.later(pause, Action::Strike);
                }
            }
            Action::Meet => self.meet(),
            Action::LateGrant { node, step } => self.grants_late(node, step),
            Action::Upgrade(node) => self.upgrades.advance(&self.machines[node as usize - 1]),
            Action::OldOneLeaves(node) => self.old_one_leaves(node),
            Action::Trouble(node) => self.troubles(node),
            Action::Mend(cut) => self.network.repair(&cut),
            Action::Toggle { cut, is_cut, left, open_ms, cut_ms } => {
                if is_cut {
                    self.network.repair(&cut);
                }
                if left > 0 && !self.healing {
                    if !is_cut {
                        self.network.cut(&cut);
                    }
                    let mean = if is_cut { open_ms } else { cut_ms };
                    let pause = self.rng.gen_range(mean / 2..=mean * 3 / 2);
                    self.later(pause, Action::Toggle { cut, is_cut: !is_cut, left: left - 1, open_ms, cut_ms });
                }
            }
            Action::UsualWeather => set_weather(0.0, &self.options.latency),
            Action::Start(node) => {
                if !self.full.contains(&node) {
                    self.may_end.remove(&node);
                }
                self.machine(node).start(&self.watch);
                if self.damaged.contains(&node) && !self.options.over_budget {
                    self.watch_healing(node);
                }
            }
            Action::Resume(node) => self.resume(node),
            Action::End { node, end } => {
                self.machine(node).end(end);
            }
            Action::Drift { node, step_ms, left } => {
                self.skew(node, step_ms);
                if left > 0 && !self.healing {
                    self.later(DRIFT_EVERY_MS, Action::Drift { node, step_ms, left: left - 1 });
                }
            }
            Action::ClockRight(node) => {
                self.set_clock(node, 0);
                self.event(node, "clock", || "right again".to_owned());
            }
            Action::UsualDisk { node, life } => {
                let machine = self.machine(node);
                if machine.life() == life && !self.hung.contains(&node) {
                    machine.usual_delays(&machine.disk());
                }
            }
            Action::Room { node } => {
                self.event(node, "room", || "again".to_owned());
                self.full.remove(&node);
                self.machine(node).disk().set_capacity(None);
            }
            Action::Restore(rotten) => self.restore(&rotten),
            Action::EndHung { node, life } => {
                let machine = self.machine(node);
                if machine.life() == life {
                    machine.end(End::Kill);
                }
            }
        }
    }

    fn happened(&mut self, happened: Happened) {
        match happened {
            Happened::EndLater { node, end, after } => {
                self.later(after.as_millis() as u64, Action::End { node, end });
            }
            Happened::Revoked => self.forgets_revocation(),
            Happened::Joins => self.next_joins(),
            Happened::GivenUp { node } => self.given_up(node),
            Happened::Stays { node } => self.stays_after_all(node),
            Happened::Healed { node, life } => self.healed(node, life),
            Happened::Produces { group } => self.deafens_leader(group),
            Happened::AsksProgress { node } => self.awaits_keys(node),
            Happened::Disconnect { nodes, ms } => self.disconnect(nodes, ms),
            Happened::SlowReads { node, ms } => self.delay_reads(node, ms),
            Happened::DamageIndexes { node } => self.damage_indexes(node),
            Happened::Came { meeting, node, group } => self.came(meeting, node, group),
            Happened::EndAll { end } => {
                for machine in self.machines.clone() {
                    machine.end(end);
                }
            }
            Happened::Ended { node, result } => self.ended(node, result),
        }
    }
}
