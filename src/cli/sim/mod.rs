//! `balsa sim`: runs a scenario or random faults in the simulator's core world, and tells what happened.

mod file;
mod tables;

use balsa_common::telemetry::listed;
use balsa_simulation::core::scenario::{Scenario, BUILT_IN};
use balsa_simulation::core::{self, Variant};
use balsa_simulation::faults::{FaultClass, FaultSet};
use balsa_simulation::panics;
use balsa_simulation::run::Request;
use balsa_simulation::story::Story;
use balsa_simulation::trace::Detail;
use balsa_terminal::bar::Bar;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, grouped};
use balsa_terminal::{values, Common};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Instant;

const FILE_BYTES_MAX: u64 = 64 << 10;
const STACK_BYTES: usize = 16 << 20;

/// Simulate an outage, and check that the cluster survives it
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
The production consensus, write-ahead log and state machines run on a simulated
network and disks. The same seed and build give the same run. The exit code is
1 if a check fails. `balsa manual scenarios` describes the scenario files.

Examples:
  balsa sim split-brain
  balsa sim paused-lock-holder
  balsa sim split-brain --print > my-outage.toml
  balsa sim my-outage.toml --seed 7 --report run.html
  balsa sim --seeds 1000 --nodes 5 --faults power-loss,partial-partition")]
pub(super) struct SimArgs {
    /// A scenario file, or one of leader-crash, split-brain, partial-partition, power-failure, corrupt-disk, lying-disks,
    /// paused-lock-holder, fenced-lock-holder, rolling-restart and three-sites [default: random faults]
    scenario: Option<PathBuf>,
    /// The seed, or the first one [default: 1]
    #[arg(long, value_name = "K", value_parser = values::between::<u64>(0, i64::MAX))]
    seed: Option<u64>,
    /// Run this many seeds, and tell the first failure
    #[arg(long, value_name = "N", value_parser = values::between::<u64>(1, u32::MAX.into()))]
    seeds: Option<u64>,
    /// Number of nodes; 3 or 5 for random faults
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, file::NODES_MAX.into()))]
    nodes: Option<u32>,
    /// The kinds of random faults [default: all]
    ///
    /// Each seed uses about half of them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = fault_class(), conflicts_with = "scenario")]
    #[arg(hide_possible_values = true, long_help = faults_help())]
    faults: Vec<FaultClass>,
    /// Write the run as a web page
    ///
    /// With --seeds, this is the run that failed, or else the first.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Print the scenario's file, and run nothing
    #[arg(long, requires = "scenario", conflicts_with_all = ["seed", "seeds", "nodes", "report"])]
    print: bool,
}

fn fault_class() -> impl TypedValueParser<Value = FaultClass> {
    let names = core::FAULTS.iter().map(|class| PossibleValue::new(class.name()));
    PossibleValuesParser::new(names).try_map(|name| FaultClass::from_name(&name).ok_or("unknown kind"))
}

fn faults_help() -> String {
    format!(
        "The kinds of random faults [default: all]\n\nEach seed uses about half of those named: {}.",
        listed(core::FAULTS)
    )
}

enum Plan {
    Scenario(Scenario),
    Random { allowed: FaultSet, nodes: Option<u32> },
}

impl Plan {
    fn request(allowed: &FaultSet, seed: u64, detail: Detail) -> Request {
        let allowed = allowed.clone();
        Request { seed, allowed, over_budget: false, restless: false, disasters: false, focus: None, detail }
    }

    fn passes(&self, seed: u64) -> bool {
        match self {
            Plan::Scenario(scenario) => scenario.run(seed).has_passed(),
            Plan::Random { allowed, nodes } => {
                let variant = Variant { nodes: *nodes, plan: None };
                core::run_variant(&Plan::request(allowed, seed, Detail::Hash), &variant).0.violation.is_none()
            }
        }
    }

    /// The run, and if it fails, the faults that the failure needs.
    fn tell(&self, seed: u64) -> (Story, Option<String>) {
        let (mut bar, mut attempts) = (Bar::counting("attempts to shrink the failure"), 0);
        let progress = || {
            attempts += 1;
            bar.update(attempts, None);
        };
        match self {
            Plan::Scenario(scenario) => {
                let story = scenario.run(seed);
                let faults = if story.has_passed() { Vec::new() } else { scenario.shrink(seed, &story, progress) };
                let lines = BTreeSet::from_iter(faults.iter().map(|fault| fault.line));
                let needed = match &Vec::from_iter(lines)[..] {
                    [] => None,
                    [line] => Some(format!("it needs the fault on line {line}")),
                    lines => Some(format!("it needs the faults on lines {}", listed(lines))),
                };
                (story, needed)
            }
            Plan::Random { allowed, nodes } => {
                let request = Plan::request(allowed, seed, Detail::Timeline);
                let mut report = core::run_variant(&request, &Variant { nodes: *nodes, plan: None }).0;
                let shrunk = report.violation.as_ref().and_then(|_| core::shrink(&request, *nodes, progress));
                if let Some(shrunk) = &shrunk {
                    report = core::run_variant(&request, &shrunk.variant).0;
                }
                let story = Story { title: format!("random faults, seed {seed}"), ..Story::of(report) };
                (story, shrunk.map(|shrunk| shrunk.text()))
            }
        }
    }

    /// The lowest seed that fails. Uses all processors.
    fn first_failure(&self, first: u64, count: u64) -> Option<u64> {
        let (next, end) = (AtomicU64::new(first), AtomicU64::new(first + count));
        let (finished, results) = mpsc::channel();
        std::thread::scope(|scope| {
            for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
                let (finished, next, end) = (finished.clone(), &next, &end);
                let work = move || {
                    panics::keep_here();
                    while let Some(seed) =
                        Some(next.fetch_add(1, Ordering::SeqCst)).filter(|it| *it < end.load(Ordering::SeqCst))
                    {
                        if !self.passes(seed) {
                            end.fetch_min(seed, Ordering::SeqCst);
                        }
                        let _ = finished.send(());
                    }
                };
                std::thread::Builder::new()
                    .stack_size(STACK_BYTES)
                    .spawn_scoped(scope, work)
                    .expect("the system grants a thread");
            }
            drop(finished);
            let mut bar = Bar::counting("seeds");
            (1..).zip(results).for_each(|(done, ())| bar.update(done, Some(count)));
        });
        Some(end.into_inner()).filter(|seed| *seed < first + count)
    }
}

fn read_scenario(path: &Path) -> Result<String, Failure> {
    if let Some((_, text)) = BUILT_IN.iter().find(|(name, _)| path == Path::new(name)) {
        return Ok(text.to_string());
    }
    let (name, mut bytes) = (path.display(), Vec::new());
    std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(
        |error| {
            Failure::usage(format!("cannot read {name}: {error}"))
                .advised(&format!("the built-in scenarios are {}", listed(BUILT_IN.map(|(name, _)| name))))
        },
    )?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Failure::usage(format!("{name} is longer than the limit of {} KiB", FILE_BYTES_MAX >> 10)));
    }
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| Failure::usage(format!("{name} is not UTF-8 text; save it in that encoding")))
}

fn plan_of(args: &SimArgs) -> Result<Plan, Failure> {
    match &args.scenario {
        Some(path) => {
            let scenario = file::parse(&path.display().to_string(), &read_scenario(path)?, args.nodes);
            scenario.map(Plan::Scenario).map_err(Failure::usage)
        }
        None if args.nodes.is_some_and(|nodes| ![3, 5].contains(&nodes)) => {
            Err(Failure::usage("random faults need --nodes 3 or 5; a scenario can have other numbers"))
        }
        None => {
            let classes = if args.faults.is_empty() { core::FAULTS } else { &args.faults };
            Ok(Plan::Random { allowed: FaultSet(classes.iter().copied().collect()), nodes: args.nodes })
        }
    }
}

pub(super) fn run(common: &Common, args: &SimArgs) -> Result<(), Failure> {
    if let Some(path) = args.scenario.as_ref().filter(|_| args.print) {
        let mut out = common.out();
        out.bytes(read_scenario(path)?.as_bytes())?;
        return Ok(out.flush()?);
    }
    let (plan, first, began) = (plan_of(args)?, args.seed.unwrap_or(1), Instant::now());
    let _kept = panics::keep_for_now();
    let failed = args.seeds.and_then(|count| plan.first_failure(first, count));
    if let Some(count) = args.seeds.filter(|_| failed.is_none()) {
        let (seeds, last, seconds) =
            (counted(count, "seed"), grouped(first + count - 1), began.elapsed().as_secs_f64());
        let text = format!("{seeds} passed every check in {seconds:.1} s, from {} to {last}", grouped(first));
        common.print(json!({"passed": true, "seed": first, "seeds": count}), &text)?;
        return args.report.iter().try_for_each(|file| write_report(file, &plan, &plan.tell(first).0, None, args));
    }
    let seed = failed.unwrap_or(first);
    let (story, needed) = plan.tell(seed);
    let (mut json, mut text) = (story.summary(), story.text());
    if let Plan::Scenario(scenario) = &plan {
        tables::add(scenario, &story.timeline, &mut json, &mut text);
    }
    json["seed"] = json!(seed);
    if let Some(needed) = &needed {
        text += &format!("\n\nShrunk: {needed}.");
        json["shrunk"] = json!(needed);
    }
    common.print(json, &text)?;
    args.report.iter().try_for_each(|file| write_report(file, &plan, &story, needed.as_deref(), args))?;
    match (story.has_passed(), &plan) {
        (true, _) => Ok(()),
        (false, Plan::Scenario(_)) => Err(Failure::failed(format!("a check failed; --seed {seed} repeats this run"))),
        (false, Plan::Random { .. }) => {
            Err(Failure::failed(format!("this is a bug in Balsa; please report this command, with --seed {seed}")))
        }
    }
}

fn write_report(file: &Path, plan: &Plan, story: &Story, shrunk: Option<&str>, args: &SimArgs) -> Result<(), Failure> {
    if args
        .scenario
        .as_ref()
        .and_then(|it| it.canonicalize().ok())
        .is_some_and(|it| file.canonicalize().ok() == Some(it))
    {
        return Err(Failure::usage("--report names the scenario's own file; no report was written"));
    }
    let tables = match plan {
        Plan::Scenario(scenario) => tables::paragraphs(scenario, &story.timeline),
        Plan::Random { .. } => String::new(),
    };
    std::fs::write(file, story.html(shrunk, tables.trim_start()))
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    mod designs;

    use super::*;

    fn failures(text: &str) -> Vec<String> {
        let story = file::parse("f", text, None).unwrap().run(1);
        story.checks.into_iter().filter(|check| !check.passed).map(|check| check.name).collect()
    }

    #[test]
    fn built_in_scenarios_pass_but_lying_disks_lose_a_named_record() {
        for (name, text) in BUILT_IN {
            let scenario = file::parse(name, text, None).unwrap();
            let story = scenario.run(1);
            let fails = ["lying-disks", "paused-lock-holder"].contains(&name);
            assert_eq!(story.has_passed(), !fails, "{}", story.text());
            if name == "lying-disks" {
                let lost =
                    story.timeline.appends.iter().find(|it| it.is_stored == Some(false) && it.ended_us < 3_000_000);
                assert!(story.text().contains(&format!("\"client {}\"", lost.unwrap().number)), "{}", story.text());
                assert_eq!(scenario.run(1).summary(), story.summary());
            }
        }
    }

    #[test]
    fn each_expectation_can_fail() {
        let expect = |that: &str| format!("[[expect]]\nthat = {that}\n");
        let kill = "duration = '3s'\n[[fault]]\nkind = 'kill'\non = 'leader'\nat = '2s'\n".to_owned();
        let claims = [
            "'writes-resume'\nwithin = '1ms'",
            "'new-leader'\nwithin = '1ms'",
            "'nothing-acknowledged'",
            "'no-election'",
        ];
        let claims = [&claims[..], &["'all-acknowledged'", "'minority-acknowledges-nothing'"]].concat();
        assert_eq!(failures(&(kill + &String::from_iter(claims.iter().map(|it| expect(it))))).len(), claims.len());
    }

    #[test]
    fn no_expectation_holds_only_because_its_appends_began_early_or_ended_late() {
        for (fault, that) in [
            ("'disk-slow'\nby = '600ms'\nat = '0.5s'", "'nothing-acknowledged'\nfrom = '1s'\nto = '1.5s'"),
            ("'pause'\nat = '1.5s'", "'all-acknowledged'\nfrom = '1s'"),
            ("'disk-hung'\nat = '1.3s'", "'writes-resume'\nfrom = '1s'\nwithin = '1s'"),
        ] {
            let text = format!("duration = '2s'\n[[fault]]\non = 'all'\nkind = {fault}\n[[expect]]\nthat = {that}");
            let failed = failures(&text);
            assert!(failed.len() == 1 && !failed[0].contains("not tested"), "{that}: {failed:?}");
        }
    }

    #[test]
    fn a_fault_that_never_begins_fails_the_run() {
        let fault = |on| format!("[[fault]]\nkind = 'kill'\non = '{on}'\nat = '1ms'\n");
        assert_eq!(failures(&format!("duration = '1s'\n{}{}", fault("all"), fault("leader"))).len(), 1);
    }

    #[test]
    fn shrinking_keeps_only_the_faults_that_are_needed() {
        let needed = balsa_simulation::shrink::minimize(Vec::from_iter(0..40), |faults| {
            [3, 17, 18].iter().all(|it| faults.contains(it)).then_some(faults)
        });
        assert_eq!(needed, [3, 17, 18]);
    }
}
