//! Injects faults into the nodes of `balsa up`, in an order determined by a seed, and logs each one.
//!
//! Invariant: a fault affects one node, and starts only while all nodes are serving, so a cluster of three or more
//! keeps its majority. A fault may be delayed but is never skipped, so the order does not depend on the machine's
//! speed.

use super::{LostResponses, Nodes};
use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use balsa_common::random::Random;
use balsa_common::telemetry::listed;
use balsa_notation::moment::moment_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::{values, Common};
use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Fewer nodes have no majority without one of them.
const NODES_MIN: u32 = 3;
const SYNC_DELAY_MS: u64 = 500;
const LOOK: Duration = Duration::from_millis(100);
/// A fault that has waited so long says for whom.
const WAIT_TOLD_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct FaultArgs {
    /// Inject these faults into one node at a time
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Vec<Kind>,
    /// Seed for the fault sequence [default: random]
    ///
    /// With the same kinds of faults and number of nodes, a seed repeats the order and duration of the faults, but not
    /// the outcome of elections.
    #[arg(long, value_name = "N", requires = "faults")]
    seed: Option<u64>,
    /// Average time between faults
    ///
    /// Each pause differs from it by up to half.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = values::duration, requires = "faults")]
    fault_every: Duration,
    /// Average duration of a fault
    ///
    /// Each fault differs from it by up to half.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = values::duration, requires = "faults")]
    fault_for: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    /// SIGKILL, as in a crash
    Kill,
    /// SIGSTOP, as on a machine that hangs
    Freeze,
    /// SIGTERM, as in an upgrade
    Stop,
    /// No link to any other node
    Isolate,
    /// No link to the next node
    Cut,
    /// Each sync takes 500 ms longer
    SlowDisk,
    /// The next write commits, and its response is lost
    LoseResponses,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Event {
    Struck,
    Back,
    /// Another command has started the node: it is not this one's to strike.
    Spared,
}

struct Fault {
    /// From 1 on.
    number: u64,
    kind: Kind,
    node: u32,
    /// The other end of a cut link.
    peer: u32,
    /// The quiet time before it.
    after: Duration,
    lasts: Duration,
}

/// The faults that are to come.
pub(crate) struct Faults {
    pub seed: u64,
    random: Random,
    /// Ascending, so that their order on the command line changes nothing.
    kinds: Vec<Kind>,
    every: Duration,
    lasts: Duration,
    drawn: u64,
}

impl FaultArgs {
    /// `None` if no faults are wanted.
    pub(crate) fn faults(&self) -> Option<Faults> {
        // Short enough to be typed, and exact in any reader of JSON.
        let seed = self.seed.unwrap_or_else(|| rand::random::<u32>().into());
        let kinds = Vec::from_iter(BTreeSet::from_iter(self.faults.iter().copied()));
        let (random, every, lasts) = (Random::new(seed), self.fault_every, self.fault_for);
        (!kinds.is_empty()).then_some(Faults { seed, random, kinds, every, lasts, drawn: 0 })
    }

    /// Refuses faults for a cluster that would lose its majority by each.
    pub(crate) fn hold_nodes(&self, nodes: u32) -> Result<(), Failure> {
        if self.faults.is_empty() || nodes >= NODES_MIN {
            return Ok(());
        }
        Err(Failure::usage(format!("--faults needs {NODES_MIN} nodes or more to keep a majority, not {nodes}")))
    }
}

impl Faults {
    /// Strikes until it is dropped, or all nodes are gone. [`Nodes::stop`] thaws a node that is frozen then.
    pub(crate) async fn strike(&mut self, nodes: &mut Nodes<'_>, common: &Common) -> Result<(), Failure> {
        loop {
            let fault = self.draw(nodes.cluster().ids());
            if !await_turn(nodes, &fault).await? {
                return Ok(());
            }
            if !nodes.pids().any(|(id, _)| id == fault.node) {
                fault.tell(Event::Spared, common)?;
                continue;
            }
            match fault.kind {
                Kind::Kill => nodes.kill(fault.node),
                Kind::Freeze => nodes.freeze(fault.node),
                Kind::Stop => nodes.ask_to_stop(fault.node),
                Kind::Isolate => nodes.change_faults(fault.node, |it| it.is_isolated = true).await?,
                Kind::Cut => {
                    nodes.change_faults(fault.node, |it| _ = it.cut_from.insert(fault.peer)).await?;
                    nodes.change_faults(fault.peer, |it| _ = it.cut_from.insert(fault.node)).await?;
                }
                Kind::SlowDisk => nodes.change_faults(fault.node, |it| it.sync_delay_ms = SYNC_DELAY_MS).await?,
                Kind::LoseResponses => lose_response(nodes).await?,
            }
            fault.tell(Event::Struck, common)?;
            if fault.kind == Kind::LoseResponses {
                continue; // the next write ends it
            }
            if fault.kind == Kind::Stop {
                nodes.await_end(fault.node).await;
            }
            nodes.random_fault = Some((fault.node, fault.peer));
            watch(nodes, fault.lasts).await;
            nodes.end_random_fault().await?;
            fault.tell(Event::Back, common)?;
        }
    }

    fn draw(&mut self, nodes: Range<u32>) -> Fault {
        self.drawn += 1;
        let mut below = |bound: usize| (self.random.draw() % bound as u64) as usize;
        let (kind, node) = (self.kinds[below(self.kinds.len())], nodes.start + below(nodes.len()) as u32);
        let [after, lasts] = [self.every, self.lasts].map(|time| time * (50 + below(101) as u32) / 100);
        let peer = if node + 1 < nodes.end { node + 1 } else { nodes.start };
        Fault { number: self.drawn, kind, node, peer, after, lasts }
    }
}

async fn lose_response(nodes: &mut Nodes<'_>) -> Result<(), Failure> {
    let lost = LostResponses::of(nodes.cluster().dir());
    if lost.left() == 0 {
        lost.set(1)?;
    }
    for id in nodes.cluster().ids() {
        nodes.change_faults(id, |_| {}).await?;
    }
    Ok(())
}

/// Waits until all nodes serve, then for the quiet time, and until they all serve still. False if all are gone.
async fn await_turn(nodes: &mut Nodes<'_>, fault: &Fault) -> Result<bool, Failure> {
    while await_all(nodes, fault).await? {
        watch(nodes, fault.after).await;
        // After a requested fault, the quiet time begins again.
        if nodes.with_requested_faults().is_empty() {
            return await_all(nodes, fault).await;
        }
    }
    Ok(false)
}

async fn await_all(nodes: &mut Nodes<'_>, fault: &Fault) -> Result<bool, Failure> {
    let (began, mut is_told) = (Instant::now(), false);
    while !nodes.are_gone() {
        let requested = nodes.with_requested_faults();
        let unready = if requested.is_empty() { nodes.unready().await? } else { requested };
        nodes.report_deaths();
        if unready.is_empty() {
            return Ok(true);
        }
        if !is_told && began.elapsed() >= WAIT_TOLD_AFTER {
            eprintln!(
                "fault {} is delayed until all nodes are serving; down or not fully connected: node {}",
                fault.number,
                listed(unready)
            );
            is_told = true;
        }
        watch(nodes, LOOK).await;
    }
    Ok(false)
}

/// Lets time pass, serves `balsa fault`, and reports nodes that die by themselves. A requested fault ends the wait.
async fn watch(nodes: &mut Nodes<'_>, time: Duration) {
    let (began, random_fault) = (Instant::now(), nodes.random_fault);
    while let Some(left) = time.checked_sub(began.elapsed()).filter(|_| !nodes.are_gone()) {
        nodes.supervise(left.min(LOOK)).await;
        if !nodes.with_requested_faults().is_empty() || nodes.random_fault != random_fault {
            return;
        }
    }
}

impl Fault {
    fn tell(&self, event: Event, common: &Common) -> Result<(), Failure> {
        let (json, text) = self.report(event, Clock::default().now());
        common.print(json, &text)
    }

    fn report(&self, event: Event, now: TimestampMs) -> (Value, String) {
        let Fault { number, kind, node, peer, lasts, .. } = self;
        let (for_ms, seconds) = (lasts.as_millis() as u64, lasts.as_secs_f64());
        let what = match (event, kind) {
            (Event::Struck, Kind::Kill) => format!("is killed for {seconds:.1} s"),
            (Event::Struck, Kind::Freeze) => format!("is frozen for {seconds:.1} s"),
            (Event::Struck, Kind::Stop) => format!("is stopped for {seconds:.1} s"),
            (Event::Struck, Kind::Isolate) => format!("is isolated for {seconds:.1} s"),
            (Event::Struck, Kind::Cut) => format!("is cut off from node {peer} for {seconds:.1} s"),
            (Event::Struck, Kind::SlowDisk) => format!("has a slow disk for {seconds:.1} s"),
            (Event::Struck, Kind::LoseResponses) => "or another loses its next response to a write".to_owned(),
            (Event::Back, Kind::Isolate | Kind::Cut | Kind::SlowDisk | Kind::LoseResponses) => "is restored".to_owned(),
            (Event::Back, Kind::Kill | Kind::Stop) => "is started again".to_owned(),
            (Event::Back, Kind::Freeze) => "is resumed".to_owned(),
            (Event::Spared, _) => "is skipped: another command started it".to_owned(),
        };
        let mut json =
            json!({"fault": number, "kind": kind, "node": node, "event": event, "for_ms": for_ms, "time_ms": now.0});
        if *kind == Kind::Cut {
            json["peer"] = json!(peer);
        }
        (json, format!("{:24}  fault {number}: node {node} {what}", moment_text(now).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(faults: &[Kind]) -> FaultArgs {
        let [fault_every, fault_for] = [10, 1].map(Duration::from_secs);
        FaultArgs { faults: faults.to_vec(), seed: Some(1), fault_every, fault_for }
    }

    #[test]
    fn faults_need_a_majority_that_stays() {
        assert_eq!([2, 3].map(|nodes| args(&[Kind::Kill]).hold_nodes(nodes).is_ok()), [false, true]);
        assert!(args(&[]).hold_nodes(1).is_ok() && args(&[]).faults().is_none());
    }

    #[test]
    fn faults_are_of_the_kinds_and_about_the_times_that_were_asked_for_and_strike_every_node() {
        let mut faults = args(&[Kind::Stop, Kind::Kill]).faults().unwrap();
        let drawn = Vec::from_iter((0..200).map(|_| faults.draw(11..14)));
        assert!(drawn.iter().map(|fault| fault.number).eq(1..=200));
        assert_eq!(BTreeSet::from_iter(drawn.iter().map(|fault| fault.kind)), [Kind::Kill, Kind::Stop].into());
        assert_eq!(BTreeSet::from_iter(drawn.iter().map(|fault| fault.node)), [11, 12, 13].into());
        for Fault { after, lasts, .. } in drawn {
            assert!((5_000..=15_000).contains(&after.as_millis()) && (500..=1_500).contains(&lasts.as_millis()));
        }
    }

    #[test]
    fn a_seed_gives_the_same_faults_in_whatever_order_their_kinds_are_named() {
        let drawn = |kinds: &[Kind], seed| {
            let mut faults = FaultArgs { seed: Some(seed), ..args(kinds) }.faults().unwrap();
            assert_eq!(faults.seed, seed);
            Vec::from_iter((0..20).map(|_| faults.draw(1..4)).map(|it| (it.kind, it.node, it.after, it.lasts)))
        };
        let first = drawn(&[Kind::Kill, Kind::Freeze], 7);
        assert_eq!(drawn(&[Kind::Freeze, Kind::Kill, Kind::Freeze], 7), first);
        assert_ne!(drawn(&[Kind::Kill, Kind::Freeze], 8), first);
    }

    #[test]
    fn each_event_of_a_fault_is_told_with_its_time() {
        let (after, lasts, now) = (Duration::from_secs(9), Duration::from_millis(1_500), 1_700_000_000_250);
        for (kind, event, names, what) in [
            (Kind::Kill, Event::Struck, ["kill", "struck"], "is killed for 1.5 s"),
            (Kind::Freeze, Event::Struck, ["freeze", "struck"], "is frozen for 1.5 s"),
            (Kind::Stop, Event::Struck, ["stop", "struck"], "is stopped for 1.5 s"),
            (Kind::Kill, Event::Back, ["kill", "back"], "is started again"),
            (Kind::Freeze, Event::Back, ["freeze", "back"], "is resumed"),
            (Kind::Stop, Event::Back, ["stop", "back"], "is started again"),
            (Kind::Stop, Event::Spared, ["stop", "spared"], "is skipped: another command started it"),
        ] {
            let json =
                json!({"fault": 4, "kind": names[0], "node": 2, "event": names[1], "for_ms": 1_500, "time_ms": now});
            let text = format!("2023-11-14T22:13:20.25Z   fault 4: node 2 {what}");
            assert_eq!(
                Fault { number: 4, kind, node: 2, peer: 3, after, lasts }.report(event, TimestampMs(now)),
                (json, text)
            );
        }
    }
}
