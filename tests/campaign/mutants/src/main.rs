//! `cargo campaign --only mutants`: changes each condition and statement of Balsa, and tells which changes no test finds.
//!
//! All mutants are compiled into one copy of Balsa, and a number switches one on. See docs/testing.md.

mod accepted;
mod copy;
mod git;
mod hunt;
mod modules;
mod plant;
mod process;
mod report;
mod results;
mod suites;

use clap::Parser;
use hunt::Hunt;
use modules::module_of;
use plant::Mutant;
use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use suites::Suite;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ABOUT: &str = "\
Changes each condition and statement of Balsa, and tells which changes no test finds.

It works in target/mutants, and goes on where it was stopped.";

const EXAMPLES: &str = "\
Try it:
  cargo campaign --only mutants -- --in src/state/keys         one folder
  cargo campaign --only mutants -- --since main --minutes 5    the lines that a branch changes
  cargo campaign --only mutants -- --suites unit,simulator     with the simulator
  cargo campaign --only mutants -- --suites unit,processes --jobs 6 --reach-only     what no test comes to

Exit codes: 0 none survived, 1 one did, 2 it could not run.";

#[derive(Parser)]
#[command(bin_name = "cargo campaign --only mutants --", about = ABOUT, after_help = EXAMPLES)]
struct Options {
    /// Only the mutants in files whose paths begin so
    #[arg(long = "in", value_name = "PATH,..", value_delimiter = ',', default_value = "src/state")]
    paths: Vec<String>,
    /// Only the mutants in lines that have changed since this commit
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Run tests for so long at most; builds come on top
    #[arg(long, value_name = "M")]
    minutes: Option<u32>,
    /// The tests that look for them
    #[arg(
        long,
        value_name = "SUITE,..",
        value_delimiter = ',',
        default_value = "unit,scenarios,batch,journal,segments,library,transcripts"
    )]
    suites: Vec<Suite>,
    /// Tests at once [default: one for each processor]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Forget what earlier runs found
    #[arg(long)]
    afresh: bool,
    /// Run each test once, and name the mutants that none of them reaches
    #[arg(long)]
    reach_only: bool,
    /// Also name the mutants for which the time did not suffice
    #[arg(long)]
    not_run: bool,
}

fn run(options: &Options) -> Result<bool> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = here.ancestors().nth(3).expect("this crate lies in tests/campaign/mutants");
    let accepted = accepted::read(&fs::read_to_string(here.join("accepted.txt"))?)?;
    let changed = options.since.as_ref().map(|commit| git::Changed::since(root, commit)).transpose()?;
    fs::create_dir_all(root.join(copy::WORK))?;
    let lock = fs::File::create(root.join(copy::WORK).join("lock"))?;
    lock.try_lock().map_err(|_| format!("another run works in {}", copy::WORK))?;
    let mut copy = copy::Copy::of(root, changed)?;
    if let Some(path) = options.paths.iter().find(|path| !copy.keys.iter().any(|key| key.starts_with(*path))) {
        return Err(format!("{path} has no mutants; tests/campaign/mutants/src/modules.rs says what has").into());
    }
    let modules = copy.mutants_in(&options.paths).filter_map(|mutant| module_of(&mutant.file));
    let suites: BTreeSet<Suite> = modules.flat_map(|module| module.suites).copied().collect();
    let mut tests = Vec::new();
    for suite in suites.into_iter().filter(|suite| options.suites.contains(suite)) {
        println!("building with {} mutants: cargo {}", copy.mutants.len(), suite.build().join(" "));
        for (target, program) in copy.build(suite)? {
            tests.extend(suite.tests(&target, &program, &copy)?);
        }
    }

    let path = copy.work.join("results");
    if options.afresh {
        fs::write(&path, "")?;
    }
    let hunt = Hunt {
        tests,
        results: results::Results::open(&path, &copy.mutants)?.into(),
        folder: copy.folder(),
        jobs: options.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get(),
        deadline: options.minutes.map(|minutes| Instant::now() + Duration::from_secs(60) * minutes),
    };
    let wanted: Vec<&Mutant> = copy.mutants_in(&options.paths).collect();
    let unlisted = Vec::from_iter(wanted.iter().copied().filter(|mutant| !accepted.contains(&mutant.key())));
    hunt.measure_reach(&unlisted)?;
    if !options.reach_only {
        hunt.run(&unlisted)?;
    }

    let survived = report::print(&hunt, &wanted, &accepted, options.not_run);
    accepted
        .difference(&copy.keys)
        .for_each(|key| println!("warning: accepted.txt lists a mutant that is gone: {key}"));
    Ok(survived == 0)
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(held) => ExitCode::from(u8::from(!held)),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
