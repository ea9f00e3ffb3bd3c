//! The `cargo sim` command: its options, and the order in which it runs and reports its work.

use crate::campaign::{self, HuntArgs, PlantedArgs};
use crate::checker;
use crate::explain;
use crate::faults::{FaultClass, FaultSet, Focus};
use crate::list::{self, Names};
use crate::print::{self, Progress};
use crate::rule;
use crate::run::{Registered, Report, Request, World};
use crate::seen;
use crate::sweep::{self, Plan, Swept};
use crate::trace::Detail;
use crate::worlds;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Every seed held every rule.
pub const HELD: u8 = 0;
/// A rule was broken, a planted bug was not found, a counter stayed at zero.
pub const BROKEN: u8 = 1;
/// The command line is wrong.
pub const USAGE: u8 = 2;

/// Seeds of each world, where nothing was said.
const SEEDS_DEFAULT: u64 = 200;

const ABOUT: &str = "\
Runs clusters in a simulated world, under faults, and checks every rule at every step.

Runs are deterministic: the same seed gives the same run. Without options, runs a short sweep of both worlds.";

const EXAMPLES: &str = "\
Try it:
  cargo sim                                    200 seeds of each world
  cargo sim --minutes 60                       run for an hour, half of it in each world
  cargo sim --world core --seed 123 --log      replay one seed and print every event
  cargo sim --faults kill,power-loss,rot-bit   only these classes of faults
  cargo sim planted                            check that every planted bug is found
  cargo sim coverage                           check that every reachable event occurs
  cargo sim list                               all faults, triggers, rules and planted bugs, and what they mean

Exit codes: 0 all checks passed, 1 a check failed, 2 usage error. See docs/simulation.md.";

#[derive(Parser)]
#[command(name = "cargo sim", bin_name = "cargo sim", about = ABOUT, after_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
struct Cli {
    #[command(flatten)]
    sweep: SweepArgs,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Test the history checker: it must accept valid histories, and reject mutated ones under the right rule
    Checker {
        /// Number of valid histories
        #[arg(long, value_name = "N", default_value_t = 200)]
        histories: u64,
        /// Number of whole-world seeds whose histories are also mutated; more are run while a rule has rejected none
        #[arg(long, value_name = "N", default_value_t = 20)]
        runs: u64,
    },
    /// Enable each planted bug in turn, and run seeds until it is found
    Planted(PlantedArgs),
    /// Run a sweep, print the coverage counters, and fail if a reachable event never occurred
    Coverage(SweepArgs),
    /// List and describe the faults, triggers, rules and planted bugs
    List {
        /// List only these categories
        #[arg(value_name = "WHAT")]
        names: Vec<Names>,
    },
    #[command(hide = true)]
    Hunt(HuntArgs),
}

/// Which worlds.
#[derive(Clone, Copy, ValueEnum)]
pub enum Worlds {
    /// Replicas with real journals and segments in one event queue; fast, and reorders individual messages
    Core,
    /// The shipped node and client, from the gRPC services down to the disk, under a simulated network and clock
    Whole,
    /// Both worlds, one after the other
    Both,
}

impl Worlds {
    pub fn name(self) -> &'static str {
        match self {
            Worlds::Core => "core",
            Worlds::Whole => "whole",
            Worlds::Both => "both",
        }
    }

    pub fn registered(self) -> Vec<Registered> {
        match self {
            Worlds::Core => worlds::chosen(&[World::Core]),
            Worlds::Whole => worlds::chosen(&[World::Whole]),
            Worlds::Both => worlds::chosen(&World::ALL),
        }
    }
}

/// What each run may hold; it goes into the command that replays a seed.
#[derive(Args, Clone)]
pub struct Conditions {
    /// Comma-separated fault classes to allow, or `none`; each seed disables some of them
    #[arg(long, value_name = "LIST", value_parser = fault_set)]
    pub faults: Option<FaultSet>,
    /// Corrupt more than a minority of a record's copies; nodes may refuse requests, but must never return wrong data
    #[arg(long)]
    pub over_budget: bool,
    /// Reassign replicas continuously, and revert half of the changes; whole world only
    #[arg(long)]
    pub restless: bool,
    /// Make runs short, take backups in all of them, and end each with a disaster; whole world only
    #[arg(long)]
    pub disasters: bool,
    /// Make runs short, with one workload that repeats a rare race; whole world only
    #[arg(long, value_name = "NAME", value_parser = focus(), conflicts_with_all = ["over_budget", "restless", "disasters"])]
    pub focus: Option<Focus>,
    /// Enable the planted bug with this name
    #[arg(long, value_name = "NAME")]
    pub plant: Option<String>,
}

impl Conditions {
    fn allowed(&self) -> FaultSet {
        self.faults.clone().unwrap_or_else(FaultSet::all)
    }

    /// The request for a run under them.
    pub fn request(&self, seed: u64, detail: Detail) -> Request {
        let Conditions { over_budget, restless, disasters, focus, .. } = *self;
        Request { seed, allowed: self.allowed(), over_budget, restless, disasters, focus, detail }
    }

    /// As they are written on the command line.
    pub fn written(&self) -> String {
        let mut text = String::new();
        if let Some(faults) = &self.faults {
            let list = if faults.0.is_empty() { "none".to_owned() } else { faults.to_string() };
            text.push_str(&format!(" --faults {list}"));
        }
        if self.over_budget {
            text.push_str(" --over-budget");
        }
        if self.restless {
            text.push_str(" --restless");
        }
        if self.disasters {
            text.push_str(" --disasters");
        }
        if let Some(focus) = self.focus {
            text.push_str(&format!(" --focus {focus}"));
        }
        if let Some(name) = &self.plant {
            text.push_str(&format!(" --plant {name}"));
        }
        text
    }
}

#[derive(Args)]
struct SweepArgs {
    /// World to simulate
    #[arg(long, value_enum, default_value = "both")]
    world: Worlds,
    /// Number of seeds per world
    #[arg(long, value_name = "N")]
    seeds: Option<u64>,
    /// First seed; the following seeds are consecutive
    #[arg(long, value_name = "K", default_value_t = 1)]
    from: u64,
    /// Run only this seed
    #[arg(long, value_name = "K", conflicts_with_all = ["seeds", "from", "minutes"])]
    seed: Option<u64>,
    /// Minutes to run, divided between the worlds
    #[arg(long, value_name = "M", value_parser = minutes)]
    minutes: Option<Duration>,
    #[command(flatten)]
    conditions: Conditions,
    /// Print every event with its simulated time; see the legend in docs/simulation.md
    #[arg(long, requires = "seed")]
    log: bool,
    /// Write the run as a web page; a failure of the core world is shrunk first
    #[arg(long, value_name = "FILE", requires = "seed")]
    report: Option<PathBuf>,
    /// Run each seed twice; different trace hashes violate the rule `determinism`
    #[arg(long)]
    twice: bool,
    /// Stop after this many seeds have failed
    #[arg(long, value_name = "N", default_value_t = 1)]
    failures: usize,
    #[command(flatten)]
    jobs: Jobs,
}

/// How many at once.
#[derive(Args, Clone, Copy)]
pub struct Jobs {
    /// Number of seeds to run in parallel [default: one per processor]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
}

impl Jobs {
    pub fn count(self) -> usize {
        self.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from)).max(1)
    }
}

fn fault_set(list: &str) -> Result<FaultSet, String> {
    match list {
        "all" => return Ok(FaultSet::all()),
        "none" => return Ok(FaultSet(Default::default())),
        _ => {}
    }
    let class = |name: &str| {
        FaultClass::from_name(name.trim()).ok_or_else(|| {
            let known: Vec<&str> = FaultClass::ALL.iter().map(|class| class.name()).collect();
            format!("unknown fault class {name:?}; expected one of: {}", known.join(", "))
        })
    };
    list.split(',').map(class).collect::<Result<_, _>>().map(FaultSet)
}

fn focus() -> impl TypedValueParser<Value = Focus> {
    PossibleValuesParser::new(Focus::ALL.iter().map(|focus| PossibleValue::new(focus.name()).help(focus.what())))
        .try_map(|name| Focus::ALL.iter().copied().find(|focus| focus.name() == name).ok_or("unknown workload"))
}

/// A time in minutes, parts of one included.
pub fn minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|_| "expected a number of minutes".to_owned())?;
    Duration::try_from_secs_f64(minutes * 60.0).map_err(|_| "expected a non-negative number of minutes".to_owned())
}

/// Parses the command line and does what it says.
pub fn run() -> ExitCode {
    let cli = Cli::parse();
    let code = match cli.command {
        None => swept(&cli.sweep),
        Some(Command::Planted(args)) => campaign::run(&args),
        Some(Command::Hunt(args)) => campaign::hunt_alone(&args),
        Some(Command::Coverage(args)) => covered(&args),
        Some(Command::Checker { histories, runs }) => checker::run(histories, runs),
        Some(Command::List { names }) => {
            list::run(&names);
            HELD
        }
    };
    ExitCode::from(code)
}

fn swept(args: &SweepArgs) -> u8 {
    let worlds = args.world.registered();
    if worlds.is_empty() {
        eprintln!("this build does not include that world");
        return USAGE;
    }
    if args.report.is_some() && worlds.len() > 1 {
        eprintln!("--report needs --world core or --world whole");
        return USAGE;
    }
    balsa::common::probe::plant(args.conditions.plant.as_deref());
    if let Some(seed) = args.seed {
        return worlds.iter().map(|world| one_seed(args, *world, seed)).max().unwrap_or(HELD);
    }
    let time = args.minutes.map(|time| time / worlds.len() as u32);
    let mut code = HELD;
    for world in worlds {
        let plan = plan(args, world, time);
        let swept = sweep_showing(&plan);
        code = code.max(tell(&plan, &args.conditions, &swept));
    }
    code
}

fn covered(args: &SweepArgs) -> u8 {
    let worlds = args.world.registered();
    let time = args.minutes.map(|time| time / worlds.len().max(1) as u32);
    let (mut code, mut all) = (HELD, Vec::new());
    for world in worlds {
        let plan = plan(args, world, time);
        let swept = sweep_showing(&plan);
        code = code.max(tell(&plan, &args.conditions, &swept));
        all.push(swept);
    }
    code.max(seen::tell(&all))
}

fn plan(args: &SweepArgs, world: Registered, time: Option<Duration>) -> Plan {
    let seeds_default = time.is_none().then_some(SEEDS_DEFAULT);
    Plan {
        world,
        from: args.from,
        seeds: args.seeds.or(seeds_default),
        time,
        allowed: args.conditions.allowed(),
        over_budget: args.conditions.over_budget,
        restless: args.conditions.restless,
        disasters: args.conditions.disasters,
        focus: args.conditions.focus,
        twice: args.twice,
        jobs: args.jobs.count(),
        failures_max: args.failures.max(1),
    }
}

/// Sweeps, and shows how it is getting on.
pub fn sweep_showing(plan: &Plan) -> Swept {
    let mut progress = Progress::new();
    sweep::sweep(plan, |swept| progress.show(|| print::getting_on(swept)))
}

/// Tells what a sweep came to: each failed seed, run again with its events kept, and one line for all.
fn tell(plan: &Plan, conditions: &Conditions, swept: &Swept) -> u8 {
    for failed in &swept.failures {
        let again = with_events(plan, failed);
        print::line(&print::failure(&again, &print::replay(again.world, again.seed, &conditions.written())));
        explain::shrink(failed, &plan.request(failed.seed, Detail::Hash));
    }
    print::line(&print::summary(swept));
    // Some requests are part of a fault.
    let sends_all = conditions.faults.is_none() && conditions.focus.is_none();
    let unset = if sends_all { seen::unset_fields(swept) } else { Vec::new() };
    unset.iter().for_each(|name| print::line(&format!("NEVER  {name}: no client has set it")));
    if swept.failures.is_empty() && unset.is_empty() {
        HELD
    } else {
        BROKEN
    }
}

/// A failed seed again, with its events kept; what it gave at first, if that is not what it gives now.
fn with_events(plan: &Plan, failed: &Report) -> Report {
    let first = || Report {
        coverage: Default::default(),
        options: failed.options.clone(),
        violation: failed.violation.clone(),
        timeline: None,
        ..*failed
    };
    let rule = failed.violation.as_ref().map(|violation| violation.rule);
    if matches!(rule, Some(rule::STUCK | rule::DETERMINISM)) {
        return first();
    }
    let mut again = sweep::run_once(&plan.world, &plan.request(failed.seed, Detail::Last));
    if again.violation.as_ref().map(|violation| violation.rule) != rule {
        again = first();
        if let Some(violation) = &mut again.violation {
            violation.what.push_str("\n(a replay gave a different result: the run is not deterministic)");
        }
    }
    again
}

fn one_seed(args: &SweepArgs, world: Registered, seed: u64) -> u8 {
    let plan = plan(args, world, None);
    let others = args.conditions.written();
    let report = if args.log {
        // With both, the second run is told: held against the log of a first one it shows where they part.
        if args.twice {
            sweep::run_once(&world, &plan.request(seed, Detail::Hash));
        }
        sweep::run_once(&world, &plan.request(seed, Detail::Printed))
    } else {
        sweep::run_seed(&plan, seed)
    };
    match (&report.violation, args.log) {
        (None, _) => print::line(&print::passed(&report)),
        (Some(_), true) => print::line(&print::failure(&report, &print::replay(world.world, seed, &others))),
        (Some(_), false) => {
            print::line(&print::failure(&with_events(&plan, &report), &print::replay(world.world, seed, &others)));
        }
    }
    let request = plan.request(seed, Detail::Hash);
    let shrunk = if args.log { None } else { explain::shrink(&report, &request) };
    if args.report.as_ref().is_some_and(|file| !explain::write_report(file, &world, &request, shrunk)) {
        USAGE
    } else if report.violation.is_none() {
        HELD
    } else {
        BROKEN
    }
}
