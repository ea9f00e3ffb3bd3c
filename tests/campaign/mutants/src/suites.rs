//! The programs that hold tests: how each is built, which tests it has, and how some of them are run.

use crate::copy::Copy;
use crate::plant::stamp;
use crate::Result;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Suite {
    Unit,
    Scenarios,
    Batch,
    Journal,
    Segments,
    Library,
    Transcripts,
    Processes,
    Simulator,
}

/// Modules with real nodes whose tests judge speed, draw their faults at random, or belong to another suite.
const LEFT_OUT: [&str; 8] =
    ["bench::", "chaos::", "cli::transcripts::", "documents::", "failover::", "peers::", "released_data::", "ring::"];

/// The simulator's tests are single seeds, so that a rare branch is run by just those that reach it. These are the kinds of
/// runs, and how many seeds each has in one turn.
const WORLDS: [(&str, u64); 3] = [("core", 16), ("whole", 2), ("whole --restless", 1)];
const TURNS: u64 = 16;

pub struct Test {
    pub suite: Suite,
    pub program: PathBuf,
    /// For the simulator, its arguments. A unit test's name begins with its crate's folder. With processes, the program's name, a space, and the test's. For a case of a
    /// transcript, the test's name, a space, and the rule.
    pub name: String,
    /// Of its name and its files.
    pub stamp: u64,
}

impl Test {
    /// The name that its program knows.
    pub fn name_in_program(&self) -> &str {
        let separator = if self.suite == Suite::Unit { "::" } else { " " };
        self.name.split_once(separator).map_or(&self.name, |(_, name)| name)
    }
}

impl Suite {
    pub fn targets(self) -> &'static [&'static str] {
        match self {
            Suite::Unit => &[], // every library
            Suite::Scenarios | Suite::Batch | Suite::Journal | Suite::Segments => &["pure"],
            Suite::Library => &["library"],
            Suite::Transcripts => &["nodes"],
            Suite::Processes => &["in_process", "nodes"],
            Suite::Simulator => &["sim"],
        }
    }

    /// Whether a test of its programs belongs to it.
    fn has(self, test: &str) -> bool {
        match self {
            Suite::Scenarios => test.starts_with("scenarios::"),
            Suite::Batch => test.starts_with("batch::"),
            Suite::Journal => test.starts_with("journal_crash::"),
            Suite::Segments => test.starts_with("segments_crash::"),
            Suite::Processes => !LEFT_OUT.iter().any(|module| test.starts_with(module)),
            Suite::Unit | Suite::Library | Suite::Transcripts | Suite::Simulator => true,
        }
    }

    /// Cargo's arguments.
    pub fn build(self) -> Vec<&'static str> {
        let cargo = match self {
            Suite::Unit => vec!["test", "--no-run", "--lib"],
            Suite::Simulator => return vec!["sim", "--cargo", "build"],
            _ => ["test", "--no-run"].into_iter().chain(self.targets().iter().flat_map(|it| ["--test", it])).collect(),
        };
        [cargo, vec!["--locked", "--target-dir", "../build"]].concat()
    }

    pub fn tests(self, target: &str, program: &Path, copy: &Copy) -> Result<Vec<Test>> {
        if self == Suite::Transcripts {
            return cases(program, copy);
        }
        let names: Vec<String> = if self == Suite::Simulator {
            let turns =
                (0..TURNS).flat_map(|turn| WORLDS.map(|(world, seeds)| (world, turn * seeds..(turn + 1) * seeds)));
            turns
                .flat_map(|(world, seeds)| seeds.map(move |seed| format!("--world {world} --seed {}", seed + 1)))
                .collect()
        } else {
            let named = |test: &String| match self {
                Suite::Unit => format!("{}::{test}", target.trim_start_matches("balsa_")),
                Suite::Processes => format!("{target} {test}"),
                _ => test.clone(),
            };
            let (all, ignored) = (listed(program, &[])?, listed(program, &["--ignored"])?);
            all.difference(&ignored).filter(|test| self.has(test)).map(named).collect()
        };
        let test = |name: String| {
            let files = copy.files.iter().filter(|file| self.holds(&name, file));
            let texts = files.map(|file| std::fs::read(copy.root.join(file))).collect::<std::io::Result<Vec<_>>>()?;
            Ok(Test { suite: self, program: program.into(), stamp: stamp((&name, texts)), name })
        };
        names.into_iter().map(test).collect()
    }

    /// Whether several of its tests may run in one process.
    pub fn shares_a_process(self) -> bool {
        !matches!(self, Suite::Transcripts | Suite::Processes | Suite::Simulator)
    }

    /// Whether a change of this file may change what a test finds.
    fn holds(self, test: &str, file: &str) -> bool {
        match self {
            Suite::Unit => {
                let Some(path) = file.strip_prefix("src/").and_then(|path| path.strip_suffix(".rs")) else {
                    return false;
                };
                let is_shared = path == "state/histories" && test.contains("::histories::");
                is_shared || test.starts_with(&format!("{}::", path.replace('/', "::")))
            }
            Suite::Scenarios => file.starts_with("tests/scenarios/") || file.starts_with("tests/pure/scenarios/"),
            Suite::Batch => file.starts_with("tests/pure/batch"),
            Suite::Journal => file.starts_with("tests/pure/journal_"),
            Suite::Segments => file.starts_with("tests/pure/segments_"),
            Suite::Library => {
                let module = test.rsplit_once("::").map_or("main".into(), |(module, _)| module.replace("::", "/"));
                let path = file.strip_prefix("tests/library/").and_then(|path| path.strip_suffix(".rs"));
                path.is_some_and(|path| module.starts_with(path))
            }
            Suite::Transcripts => false,
            Suite::Processes => {
                let module = test.split("::").next().unwrap_or_default();
                file.starts_with(&format!("tests/{}", module.replace(' ', "/")))
            }
            Suite::Simulator => file.starts_with("simulation/"),
        }
    }
}

fn listed(program: &Path, options: &[&str]) -> Result<BTreeSet<String>> {
    let list = String::from_utf8(Command::new(program).arg("--list").args(options).output()?.stdout)?;
    Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Each case of a transcript is a test: few of them reach any one mutant.
fn cases(program: &Path, copy: &Copy) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for file in &copy.files {
        let Some(name) = file.strip_prefix("tests/nodes/cli/transcripts/").and_then(|it| it.strip_suffix(".txt"))
        else {
            continue;
        };
        let text = std::fs::read_to_string(copy.root.join(file))?;
        let mut cases = text.split("\n== ");
        let shared = cases.next();
        tests.extend(cases.map(|case| Test {
            suite: Suite::Transcripts,
            program: program.into(),
            name: format!("cli::transcripts::{name} {}", case.lines().next().unwrap_or_default()),
            stamp: stamp((shared, case)),
        }));
    }
    Ok(tests)
}

/// Runs tests of one program on one thread. It takes several only if they may share a process.
pub fn command(tests: &[&Test], folder: &Path) -> Command {
    let mut command = Command::new(&tests[0].program);
    match tests[0].suite {
        Suite::Simulator => command.args(tests[0].name.split(' ')).args(["--jobs", "1"]),
        Suite::Transcripts => {
            let (test, rule) = tests[0].name.split_once(' ').expect("a case has a rule");
            command.args(["--exact", test]).env("BALSA_CASE", rule)
        }
        _ => command.args(["--test-threads", "1", "--exact"]).args(tests.iter().map(|test| test.name_in_program())),
    };
    for setting in ["BALSA_SEED", "BALSA_SECONDS", "BALSA_REWRITE"] {
        command.env_remove(setting);
    }
    command.current_dir(folder).env("RUST_BACKTRACE", "0");
    command
}
