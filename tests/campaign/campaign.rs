//! `cargo campaign`: runs the long-running tests, one after the other.
//!
//! These are simulated clusters, planted bugs, crashes of journal and segments, storms over replicas, real
//! processes under faults, and soaks. Each part is a command that can be run by itself. This program decides how long each
//! takes, and reports the results. Mutants take hours, and run only if they are asked for.
//!
//! An example to Cargo: built with the tests, and never with the program.

use clap::Parser;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const ABOUT: &str = "\
Looks for bugs in Balsa for as long as you let it.

Prints the command that runs each part on its own, and ends with a summary of which parts passed.";

const EXAMPLES: &str = "\
Try it:
  cargo campaign                          an hour, and the planted bugs
  cargo campaign --minutes 600            a night
  cargo campaign --only ring,journal      only these parts
  cargo campaign --only mutants           mutation testing; `-- --help` lists its options

Exit codes: 0 all parts passed, 1 a part failed, 2 usage error.";

#[derive(Parser)]
#[command(name = "cargo campaign", bin_name = "cargo campaign", about = ABOUT, after_help = EXAMPLES)]
struct Options {
    /// Minutes to run, divided among the parts; finding the planted bugs takes about ten more
    #[arg(long, value_name = "M", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// Only these parts
    #[arg(long, value_name = "PART,..", value_delimiter = ',', value_parser = PARTS.map(|part| part.name))]
    only: Vec<String>,
    /// The first seed of each part [default: different on every run]
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// Options of the part `mutants`
    #[arg(last = true, value_name = "OPTIONS", requires = "only")]
    of_mutants: Vec<String>,
}

struct Part {
    name: &'static str,
    what: &'static str,
    /// How much of the time is its own, beside the others; none if it ends by itself.
    share: u64,
    run: Run,
}

enum Run {
    /// `cargo sim`, and what follows.
    Simulator(&'static [&'static str]),
    /// Tests, ignored or not: their program, and a part of their names. With a share of the time they are told how long to run.
    Test(&'static str, &'static str),
    /// The tests of real processes, with four event loops on each node.
    FourLoops,
    /// The program in `tests/degraded/soak`.
    Soak,
    /// The crate in `tests/campaign/mutants`.
    Mutants,
}

const PARTS: [Part; 16] = [
    Part { name: "seeds", what: "simulated clusters under every fault", share: 8, run: Run::Simulator(&[]) },
    Part { name: "planted", what: "is every planted bug found?", share: 0, run: Run::Simulator(&["planted"]) },
    Part {
        name: "journal",
        what: "the journal after crashes and corruption",
        share: 3,
        run: Run::Test("pure", "journal_crash::what_was_synced"),
    },
    Part {
        name: "segments",
        what: "the segments after crashes",
        share: 2,
        run: Run::Test("pure", "segments_crash::what_the_base_covers"),
    },
    Part {
        name: "storms",
        what: "replicas under random commands",
        share: 1,
        run: Run::Test("pure", "the_rules_hold_in_a_storm"),
    },
    Part {
        name: "messages",
        what: "replicas that are sent messages out of range",
        share: 1,
        run: Run::Test("pure", "several_fields_out_of_range"),
    },
    Part {
        name: "ring",
        what: "real processes whose disks fail, fill up and corrupt data",
        share: 4,
        run: Run::Test("nodes", "ring::no_acknowledged_record_is_lost_whatever"),
    },
    Part {
        name: "damage",
        what: "real processes whose files are damaged while they are down",
        share: 1,
        run: Run::Test("nodes", "ring::damage_to_any_files"),
    },
    Part {
        name: "chaos",
        what: "real processes, killed and frozen under load",
        share: 2,
        run: Run::Test("nodes", "chaos::nodes_killed_and_frozen"),
    },
    Part { name: "soak", what: "all features at once, under faults; needs root", share: 6, run: Run::Soak },
    Part {
        name: "fairness",
        what: "does a busy partition or a hung node hold up the others?",
        share: 0,
        run: Run::Test("nodes", "fairness::"),
    },
    Part { name: "threads", what: "real processes with four event loops each", share: 0, run: Run::FourLoops },
    Part { name: "cost", what: "the CPU time of an append", share: 0, run: Run::Test("pure", "cost::") },
    Part {
        name: "page",
        what: "the page in Chromium, under load",
        share: 0,
        run: Run::Test("outside", "page::heavy::"),
    },
    Part {
        name: "tables",
        what: "Kafka programs with state or transactions, while nodes are killed",
        share: 0,
        run: Run::Test("outside", "scenarios::soak::"),
    },
    Part { name: "mutants", what: "code mutations that no test detects", share: 0, run: Run::Mutants },
];

impl Part {
    /// The program's arguments and environment.
    fn command(&self, time: Duration, from: u64, options: &Options) -> (Vec<String>, Vec<(&'static str, String)>) {
        match self.run {
            Run::Simulator(more) => {
                let mut arguments: Vec<String> =
                    ["--locked", "sim"].iter().chain(more).map(ToString::to_string).collect();
                arguments.extend(["--from".into(), from.to_string()]);
                if self.share > 0 {
                    arguments.extend(["--minutes".into(), format!("{:.1}", time.as_secs_f64() / 60.0)]);
                }
                (arguments, Vec::new())
            }
            Run::Test(file, test) => {
                let arguments = ["test", "--locked", "--test", file, test, "--", "--include-ignored", "--nocapture"];
                let environment = vec![("BALSA_SEED", from.to_string()), ("BALSA_SECONDS", time.as_secs().to_string())];
                (arguments.map(String::from).into(), if self.share > 0 { environment } else { Vec::new() })
            }
            Run::FourLoops => {
                let arguments = ["test", "--locked", "--test", "nodes"];
                (arguments.map(String::from).into(), vec![("BALSA_TEST_THREADS", "8".to_owned())])
            }
            Run::Soak => (vec![format!("--seed={from}"), format!("--time={}s", time.as_secs())], Vec::new()),
            Run::Mutants => {
                let run = "run --quiet --locked --manifest-path tests/campaign/mutants/Cargo.toml --target-dir target/mutants/tool --";
                (run.split(' ').map(String::from).chain(options.of_mutants.iter().cloned()).collect(), Vec::new())
            }
        }
    }
}

fn minutes(time: Duration) -> String {
    format!("{:.1} min", time.as_secs_f64() / 60.0)
}

fn main() -> ExitCode {
    let options = Options::parse();
    let wanted = |part: &&Part| match options.only.is_empty() {
        true => !matches!(part.run, Run::Mutants),
        false => options.only.iter().any(|name| name == part.name),
    };
    let parts: Vec<&Part> = PARTS.iter().filter(wanted).collect();
    let shares: u64 = parts.iter().map(|part| part.share).sum();
    // No two campaigns draw the same, and none of them what `cargo test` and `cargo sim` do.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let from = options.from.unwrap_or(now.as_secs() * 1_000);
    let (began, mut told) = (Instant::now(), Vec::new());
    for (number, part) in parts.iter().enumerate() {
        let time = Duration::from_secs(options.minutes * 60 * part.share / shares.max(1));
        let (arguments, environment) = part.command(time, from, &options);
        let variables: String = environment.iter().map(|(name, value)| format!("{name}={value} ")).collect();
        let script = matches!(part.run, Run::Soak).then_some("tests/degraded/soak/run");
        let alone = format!("{variables}{} {}", script.unwrap_or("cargo"), arguments.join(" "));
        let limit = if part.share > 0 { format!(", {}", minutes(time)) } else { String::new() };
        println!("\n[{}/{}] {}: {}{limit}\n$ {alone}", number + 1, parts.len(), part.name, part.what);
        let started = Instant::now();
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let script = script.map(|script| Path::new(env!("CARGO_MANIFEST_DIR")).join(script).into());
        let mut command = Command::new(script.unwrap_or(cargo));
        command.current_dir(env!("CARGO_MANIFEST_DIR")).args(&arguments).envs(environment).stdin(Stdio::null());
        let held = match command.status() {
            Ok(status) => status.success(),
            Err(error) => {
                eprintln!("cannot start it: {error}");
                false
            }
        };
        let what = if held { "passed" } else { "FAILED" };
        told.push((held, format!("{what}  {:<9} {:>10}  {alone}", part.name, minutes(started.elapsed()))));
    }
    println!("\nafter {}:", minutes(began.elapsed()));
    told.iter().for_each(|(_, line)| println!("{line}"));
    let broken = told.iter().filter(|(held, _)| !held).count();
    match broken {
        0 => println!("all passed"),
        _ => println!("{broken} of {} parts failed; see the output after each command above", told.len()),
    }
    ExitCode::from(u8::from(broken > 0))
}
