//! Checks the sources: module documentation, no clocks or randomness in pure code.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

mod links;
#[path = "../../simulation/probes/patch.rs"]
mod patch;
#[path = "../../proto/generator/sources.rs"]
mod proto_sources;
mod workspace;

/// Pure code: no async, clocks, locks, randomness, or iteration in the order of a hash.
const PURE: &[&str] = &[
    "src/batch",
    "src/common/ids.rs",
    "src/common/level.rs",
    "src/common/limits.rs",
    "src/common/results.rs",
    "src/common/shared_map.rs",
    "src/group",
    "src/client/machine/applier.rs",
    "src/client/machine/checkpoints.rs",
    "src/client/machine/record.rs",
    "src/client/machine/sessions.rs",
    "src/client/machine/snapshot.rs",
    "src/peers/outbox.rs",
    "src/schema",
    "src/state",
    "src/storage/journal/base.rs",
    "src/storage/segments/frame.rs",
];

/// Below `src/group`, what performs effects may await. A schema shares its compiled patterns between threads.
const NOT_PURE: &[&str] = &[
    "src/schema/json/pattern.rs",
    "src/group/driver",
    "src/group/quarantine.rs",
    "src/group/jobs.rs",
    "src/group/leftover.rs",
    "src/group/previous_log.rs",
    "src/group/repair.rs",
    "src/group/snapshot_file.rs",
    "src/group/transfer.rs",
];

const FORBIDDEN_IN_PURE: &[&str] = &[
    "async fn",
    ".await",
    "tokio::",
    "tonic::",
    "sled::",
    "std::thread",
    "SystemTime",
    "Instant::",
    "rand::",
    "thread_rng",
    "HashMap",
    "HashSet",
    "Mutex",
    "RwLock",
];

/// What would make a simulated run differ from its repetition: nothing that runs in one may ask for it.
const NOT_DETERMINISTIC: &[&str] = &[
    "HashMap",
    "HashSet",
    "RandomState",
    "thread_rng",
    "rand::random",
    "from_entropy",
    "OsRng",
    "getrandom",
    "new_v4",
    "std::time::Instant",
    "SystemTime",
    "std::thread",
    "sync::watch",
];

/// Whoever may all the same, and what.
const MAY_ALL_THE_SAME: &[(&str, &[&str], &str)] = &[
    ("src/common/clock.rs", &["SystemTime"], "the one source of wall-clock time; the simulator skews it"),
    (
        "src/storage/disk/threads.rs",
        &["std::time::Instant", "std::thread"],
        "stands in for nothing simulated: the simulated disk takes its place",
    ),
    ("src/common/telemetry/queue.rs", &["std::thread"], "the simulator has a logger of its own"),
    ("src/common/watch.rs", &["sync::watch"], "takes its place in the simulation: it wakes by a random number"),
    ("src/client/lib.rs", &["rand::random"], "the default of an option that the simulator sets"),
    ("src/storage/disk/deletion.rs", &["std::thread"], "it paces the real disk"),
    ("simulation/sweep.rs", &["std::time::Instant", "std::thread"], "runs are begun, bounded and counted by real time"),
    ("simulation/campaign.rs", &["std::time::Instant", "std::thread"], "a bug is hunted for so many real minutes"),
    ("simulation/checker.rs", &["std::thread"], "a run has a thread of its own"),
    ("simulation/panics.rs", &["std::thread"], "names the thread that panicked"),
    (
        "simulation/library/mod.rs",
        &["std::time::Instant", "std::thread", "HashMap", "HashSet"],
        "times a sweep; warns of both",
    ),
    ("simulation/library/run.rs", &["std::time::Instant"], "notes when a run ended"),
    ("simulation/library/shrink.rs", &["std::time::Instant"], "searches for so many real seconds"),
    ("simulation/command_line.rs", &["std::thread"], "counts processors"),
];

/// Runs in no simulation: the command line, and what real processes start from.
const OUTSIDE: &[&str] = &[
    "src/net/resolver.rs",
    "src/cli",
    "src/mirror",
    "src/backup/copying.rs",
    "src/backup/topic_restore",
    "src/bench",
    "src/records",
    "src/terminal",
    "src/client/views",
    "src/client/machine/cluster.rs",
    "src/client/machine/folder.rs",
    "src/main.rs",
    "src/schema",
    "src/registry",
    "src/s3",
];

/// Where `eprint!` and `eprintln!` are those of `src/terminal/stderr.rs`.
const HAS_PRINT_MACROS: &[&str] =
    &["src/backup/topic_restore/", "src/bench/", "src/cli/", "src/mirror/", "src/records/", "src/terminal/"];

/// Where wall-clock time or unseeded randomness may be asked for at all.
const CLOCK_SOURCES: &[&str] = &["src/common/clock.rs"];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("source directory is readable") {
        let path = entry.expect("entry is readable").path();
        if path.is_dir() {
            found.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn sources() -> Vec<(String, String)> {
    sources_below("src")
}

fn sources_below(dir: &str) -> Vec<(String, String)> {
    let root = root();
    rust_files(&root.join(dir))
        .into_iter()
        .map(|path| {
            let name = path.strip_prefix(&root).expect("below the root").to_string_lossy().replace('\\', "/");
            (name, fs::read_to_string(path).expect("source is readable"))
        })
        .collect()
}

/// The code before the file's own tests.
fn code(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod ").next().unwrap_or(text)
}

/// The standard macros panic on a closed pipe. Only `terminal` and its users have replacements, in `src/terminal/stderr.rs`.
#[test]
fn printing_cannot_panic() {
    for (name, text) in sources().into_iter().filter(|(name, _)| !name.contains("tests")) {
        let has_replacements = HAS_PRINT_MACROS.iter().any(|it| name.starts_with(it));
        let lines = code(&text).lines().filter(|line| !line.trim_start().starts_with("//"));
        for word in lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_:!".contains(c))) {
            let prints =
                ["print!", "println!", "eprint!", "eprintln!", "dbg!"].contains(&word.trim_start_matches("std::"));
            assert!(!prints || (has_replacements && word.starts_with("eprint")), "{name} uses {word}");
        }
    }
}

/// What Balsa can do is the same in every protocol, so `src/server/service` knows none.
#[test]
fn the_service_names_no_protocol() {
    let mut wrong = Vec::new();
    for (name, text) in sources_below("src/server/service") {
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//")) {
            // The table of rights has the paths of gRPC's own calls.
            let line = line.replace("\"/grpc.", "");
            let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
            let protocols = words.filter(|word| ["grpc", "prost", "tonic", "wire"].contains(word));
            wrong.extend(protocols.map(|word| format!("{name}:{}: {word}", number + 1)));
        }
    }
    assert!(wrong.is_empty(), "belongs into the protocol's own folder:\n{}", wrong.join("\n"));
}

/// A newcomer follows the page with an editor beside it.
#[test]
fn the_architecture_page_names_files_and_functions_that_exist() {
    let page = fs::read_to_string(root().join("docs/architecture.md")).expect("the page is readable");
    let names = |text: &'_ str| text.split('`').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>();
    let files = page.lines().flat_map(names).filter(|name| name.starts_with("src/") || name.starts_with("tests/"));
    let mut missing: Vec<String> = files.filter(|name| !root().join(name).exists()).collect();
    let walks = page.split("\n## ").find(|section| section.starts_with("Four walks")).expect("the page has walks");
    let code: String = sources().into_iter().map(|(_, text)| text).collect();
    let is_defined = |name: &String| {
        let function = name.rsplit("::").next().unwrap_or(name);
        ["(", "<"].iter().any(|next| code.contains(&format!("fn {function}{next}")))
    };
    missing.extend(names(walks).into_iter().filter(|name| !is_defined(name)));
    assert!(missing.is_empty(), "docs/architecture.md names what is not there: {missing:?}");
}

#[test]
fn the_generated_code_is_current() {
    let recorded = fs::read_to_string(root().join(proto_sources::RECORDED)).expect("the checksums are readable");
    assert_eq!(
        recorded,
        proto_sources::checksums(&root()).expect("sources are readable"),
        "run `cargo generate-proto`"
    );
}

#[test]
fn every_file_says_what_it_is_for() {
    for (name, text) in sources().into_iter().chain(sources_below("simulation")) {
        assert!(text.starts_with("//! "), "{name} does not open with its duty");
    }
}

#[test]
fn pure_code_asks_for_no_clock_randomness_lock_or_hash_order() {
    let mut wrong = Vec::new();
    for (name, text) in sources() {
        let tests = ["/tests.rs", "/tests/", "/histories.rs"].iter().any(|part| name.contains(part));
        let pure =
            PURE.iter().any(|path| name.starts_with(path)) && !NOT_PURE.iter().any(|path| name.starts_with(path));
        if tests || !pure {
            continue;
        }
        for (number, line) in code(&text).lines().enumerate() {
            if line.trim_start().starts_with("//") {
                continue;
            }
            for forbidden in FORBIDDEN_IN_PURE.iter().filter(|forbidden| line.contains(**forbidden)) {
                wrong.push(format!("{name}:{}: {forbidden}", number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "pure code holds:\n{}", wrong.join("\n"));
}

/// The code, `use` lines with several names in braces taken apart: `use std::{thread, time::Instant}` hides nothing.
fn mentions(line: &str, what: &str) -> bool {
    if line.contains(what) {
        return true;
    }
    let Some((path, name)) = what.rsplit_once("::") else { return false };
    let Some((before, braced)) = line.trim_start().strip_prefix("use ").and_then(|line| line.split_once("::{")) else {
        return false;
    };
    let names = braced.trim_end_matches(['}', ';']).split(", ").map(|one| one.split("::").last().unwrap_or(one));
    (path.starts_with(before) || before.ends_with(path))
        && names.map(|one| one.trim_matches(['{', '}'])).any(|one| one == name)
}

#[test]
fn what_runs_in_a_simulation_asks_for_no_clock_randomness_thread_or_hash_order() {
    let mut wrong = Vec::new();
    for (name, text) in sources().into_iter().chain(sources_below("simulation")) {
        let tests = ["/tests.rs", "/tests/", "/histories.rs"].iter().any(|part| name.contains(part));
        if tests || OUTSIDE.iter().any(|path| name.starts_with(path)) {
            continue;
        }
        let excepted = MAY_ALL_THE_SAME.iter().filter(|(file, ..)| *file == name).flat_map(|(_, what, _)| *what);
        let excepted: Vec<&str> = excepted.copied().collect();
        for (number, line) in code(&text).lines().enumerate() {
            if line.trim_start().starts_with("//") {
                continue;
            }
            for forbidden in NOT_DETERMINISTIC.iter().filter(|what| mentions(line, what)) {
                if !excepted.contains(forbidden) {
                    wrong.push(format!("{name}:{}: {forbidden}", number + 1));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "no two runs are alike with:\n{}", wrong.join("\n"));
}

#[test]
fn a_select_tries_its_branches_in_their_order() {
    let mut wrong = Vec::new();
    let inside = |name: &str| !OUTSIDE.iter().any(|path| name.starts_with(path));
    for (name, text) in sources().into_iter().chain(sources_below("simulation")).filter(|(name, _)| inside(name)) {
        for (at, _) in text.match_indices("select! {") {
            let first = text[at + "select! {".len()..].trim_start();
            if !first.starts_with("biased;") {
                wrong.push(format!("{name}:{}", text[..at].lines().count()));
            }
        }
    }
    assert!(wrong.is_empty(), "picks at random, unless it begins with `biased;`:\n{}", wrong.join("\n"));
}

#[test]
fn wall_clock_time_has_one_source() {
    for (name, text) in sources() {
        if CLOCK_SOURCES.contains(&name.as_str()) {
            continue;
        }
        assert!(
            !code(&text).contains("SystemTime::now"),
            "{name} asks for wall-clock time; src/common/clock.rs is its source"
        );
    }
}

/// `=> ?value` in a log line prints names of Rust's types and fields, which mean nothing to whoever runs a node.
#[test]
fn log_lines_are_written_for_people() {
    let mut wrong = Vec::new();
    for (name, text) in sources() {
        for (number, line) in code(&text).lines().enumerate().filter(|(_, line)| line.contains("\" => ?")) {
            wrong.push(format!("{name}:{}: {}", number + 1, line.trim()));
        }
    }
    assert!(wrong.is_empty(), "print a value's `Display` (%value), not its `Debug`:\n{}", wrong.join("\n"));
}

#[test]
fn nothing_is_left_undone() {
    let root = root();
    for dir in ["src", "tests", "proto", "simulation"] {
        for path in rust_files(&root.join(dir)) {
            if path.ends_with("tests/pure/tidy.rs") {
                continue;
            }
            let text = fs::read_to_string(&path).expect("source is readable");
            for mark in ["todo!(", "unimplemented!(", "#[ignore]", "FIXME", "XXX"] {
                assert!(!text.contains(mark), "{}: {mark}", path.display());
            }
        }
    }
}

/// A test that can't run here must show as ignored, and say how to run it.
#[test]
fn no_test_passes_without_running() {
    for (name, text) in
        sources().into_iter().chain(sources_below("tests")).filter(|(name, _)| !name.ends_with("tidy.rs"))
    {
        assert!(!text.contains("SKIPPED"), "{name}: mark the test as ignored instead");
        let lines = || text.lines().map(str::trim_start);
        let reasons: Vec<&str> = lines().filter(|line| line.starts_with("#[ignore")).collect();
        assert!(reasons.iter().all(|reason| reason.contains("; run: cargo ")), "{name}: {reasons:?} lack the command");
        if name.starts_with("tests/outside/") {
            let tests = lines().filter(|line| line.starts_with("#[test") || line.starts_with("#[tokio::test")).count();
            assert_eq!(reasons.len(), tests, "{name}: a test that needs no other program belongs in tests/nodes");
        }
    }
}

#[test]
fn tests_wait_for_conditions_not_for_time() {
    let root = root();
    for path in rust_files(&root.join("tests")) {
        if path.ends_with("tests/pure/tidy.rs") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("source is readable");
        for (number, line) in text.lines().enumerate() {
            // Simulated time is no guess: nothing else happens meanwhile but what the test ordered.
            let sleeps =
                line.contains("thread::sleep") || line.replace("madsim::time::sleep", "").contains("time::sleep");
            // The poll of a wait-until helper is no guess either, nor how long a test freezes a process before it thaws it.
            // A relay that imitates a slow link must take its time too.
            assert!(
                !sleeps || ["POLL", "sleep_until(thaw)", "sleep(transfer_time)"].iter().any(|it| line.contains(it)),
                "{}:{}: a sleep instead of a condition",
                path.display(),
                number + 1
            );
        }
    }
}

/// What stands between `opening` and the next quote, wherever it does.
fn quoted_after<'a>(text: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(opening).skip(1).filter_map(|rest| rest.split('"').next())
}

/// The sources that have probes, with them inserted, and the module that they bring.
fn probed_code() -> String {
    let probed = patch::probed_sources(&root()).unwrap_or_else(|errors| panic!("probes do not fit:\n{errors}"));
    let tampering = fs::read_to_string(root().join(patch::FOLDER).join("tampering.rs")).expect("source is readable");
    probed.into_values().chain([tampering]).collect()
}

#[test]
fn probes_fit_the_code_and_stand_outside_it() {
    probed_code();
    for (name, text) in sources() {
        let has_probe = ["planted!", "reached!"].iter().any(|probe| text.contains(probe));
        assert!(!has_probe, "{name}: planted bugs and marked branches belong into {}", patch::FOLDER);
    }
}

#[test]
fn every_planted_bug_is_listed_and_every_listed_one_planted() {
    let code = probed_code();
    let planted: BTreeSet<&str> = quoted_after(&code, "planted!(\"").collect();
    let list = fs::read_to_string(root().join("simulation/plants.rs")).expect("source is readable");
    let listed: Vec<&str> = quoted_after(&list, "\n        name: \"").collect();
    assert_eq!(listed.len(), listed.iter().collect::<BTreeSet<_>>().len(), "a bug is listed twice");
    assert_eq!(planted, listed.into_iter().collect(), "planted in the code, and listed in simulation/plants.rs");
}

#[test]
fn every_marked_branch_has_a_name_of_its_own() {
    let code = probed_code();
    let mut marks: Vec<&str> = quoted_after(&code, "reached!(\"").collect();
    marks.sort_unstable();
    let twice: Vec<&str> = marks.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
    assert!(twice.is_empty(), "marked twice: {twice:?}");
}

#[test]
fn the_lint_looks_into_braces() {
    assert!(mentions("use std::time::{Duration, Instant};", "std::time::Instant"));
    assert!(mentions("use std::{env, thread};", "std::thread"));
    assert!(mentions("use tokio::sync::{mpsc, watch};", "sync::watch"));
    assert!(!mentions("use tokio::time::{Duration, Instant};", "std::time::Instant"));
    assert!(!mentions("use tokio::sync::mpsc;", "sync::watch"));
}
