//! Each command against a scripted server: what it asks for, what it prints, and its exit code.
//!
//! A transcript is a file of cases. Each has a [server](crate::stand_in) and a folder of its own. What stands before the
//! first case belongs to all of them. An indented line continues the one before it. `BALSA_CASE` chooses the cases whose
//! rules begin so. `BALSA_REWRITE=1` [updates](rewrite) the expected output.
//!
//! | line | meaning |
//! |---|---|
//! | `== RULE` | begins a case |
//! | `on PATTERN: ANSWERS` | a rule of the server, from here on |
//! | `on logs` | the rules by which it hands out the [`logs`] of a small cluster |
//! | `$ COMMAND` | runs in bash. The lines below are about it |
//! | `asks REQUEST` | all its requests for a change are listed, in any order; those for a read if one of that call is |
//! | `prints LINE` | all of its standard output is listed. JSON counts by its value, a run of blanks as one, `...` as any text |
//! | `says TEXT`, `never says TEXT` | of its standard error |
//! | `exits CODE` | 0 without this line |
//! | `once TEXT => RULE` | the server gets this rule when the command has printed that |
//! | `interrupted at PATTERN` | it gets Ctrl-C once it has asked for that |

mod logs;
mod rewrite;

use crate::stand_in::StandIn;
use crate::support::{send_signal, wait_for, Scratch, Signal, BALSA};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

const TRANSCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/cli/transcripts");

/// The calls that change nothing, or only what ends by itself. `CallRegistry` carries both kinds.
const READS: &str =
    "DescribeTopic ListTopics MeasureTopics Tail OffsetForTime Read Status WatchCatalog Verify ListNodes \
    ListGroups DescribeGroup DescribeAccess ListRefusals Range Watch OpenSession CloseSession LeaseKeepAlive \
    DescribeCompaction ListTransactions DescribeTransaction Acquire Heartbeat ListQuotas CallRegistry GetArchive";

macro_rules! transcripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            check(stringify!($name));
        }
    )*};
}

transcripts!(
    access,
    append,
    backups,
    bench,
    compaction,
    consumers,
    credentials,
    failures,
    input,
    keys,
    locks,
    machine,
    moves,
    nodes,
    quotas,
    read,
    receipts,
    recovery,
    schemas,
    shell,
    status,
    terminal,
    topics,
    transactions,
    view,
    work
);

fn check(name: &str) {
    let path = format!("{TRANSCRIPTS}/{name}.txt");
    let text = fs::read_to_string(&path).expect("the transcript");
    let mut cases: Vec<String> = text.split("\n== ").map(str::to_owned).collect();
    let (shared, mut wrong) = (cases[0].clone(), Vec::new());
    let wanted = std::env::var("BALSA_CASE").unwrap_or_default();
    let run = |case: &str| {
        let (_, lines) = case.split_once('\n').expect("a case has lines");
        run_case(&Scratch::new(&format!("transcript-{name}")).0, &format!("{shared}\n{lines}").replace("\n    ", " "))
    };
    for case in cases[1..].iter_mut().filter(|case| case.starts_with(&wanted)) {
        let (results, mut found) = run(case);
        if !found.is_empty() && std::env::var_os("BALSA_REWRITE").is_some() {
            *case = rewrite::case(case, &results[shared.lines().filter(|line| line.starts_with("$ ")).count()..]);
            // A second run exposes output that changes from run to run.
            (_, found) = run(case);
        }
        let rule = case.lines().next().unwrap_or_default();
        wrong.extend(found.into_iter().map(|what| format!("== {rule}\n{what}")));
    }
    let rewritten = cases.join("\n== ");
    if rewritten != text {
        fs::write(path, rewritten).expect("the transcript is writable");
    }
    assert!(wrong.is_empty(), "{name}.txt:\n\n{}", wrong.join("\n\n"));
}

/// Returns the result of each command, and the differences from what the case expects.
fn run_case(dir: &Path, case: &str) -> (Vec<Done>, Vec<String>) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let server = runtime.block_on(StandIn::start(""));
    server.take_certificates_from(dir);
    let case = case.replace("$HERE", &server.address);
    let mut lines = case.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    let on = |rule: &str| server.on(&if rule == "logs" { runtime.block_on(logs::rules()) } else { rule.to_owned() });
    let (mut results, mut wrong) = (Vec::new(), Vec::new());
    while let Some(line) = lines.next() {
        if let Some(rule) = line.strip_prefix("on ") {
            on(rule);
            continue;
        }
        let command = line.strip_prefix("$ ").unwrap_or_else(|| panic!("{line:?} belongs to no command"));
        let is_about_it = |line: &&str| !line.starts_with("on ") && !line.starts_with("$ ");
        let expected = Expected::read(std::iter::from_fn(|| lines.next_if(is_about_it)));
        let done = run(&server, dir, command, &expected, on);
        let differences = expected.differences(&done);
        if !differences.is_empty() {
            wrong.push(format!("$ {command}\n{}\nit said: {}", differences.join("\n"), done.said));
        }
        results.push(done);
    }
    (results, wrong)
}

struct Done {
    /// The server's address, which a transcript calls `$HERE`.
    address: String,
    asked: Vec<String>,
    printed: String,
    said: String,
    code: Option<i32>,
}

/// A shell with all that it has started. It does not outlive a test that fails.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        if self.0.try_wait().is_ok_and(|ended| ended.is_none()) {
            let group = rustix::process::Pid::from_child(&self.0);
            let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

fn run(server: &StandIn, dir: &Path, command: &str, expected: &Expected<'_>, on: impl Fn(&str)) -> Done {
    server.forget_requests();
    let [out, err] = [".printed", ".said"].map(|name| dir.join(name));
    let path = format!("{}:{}", BALSA.trim_end_matches("/balsa"), std::env::var("PATH").expect("a path"));
    let mut bash = Command::new("bash");
    bash.args(["--norc", "-o", "pipefail", "-c", command]).current_dir(dir).process_group(0);
    bash.env("PATH", path).env("TRANSCRIPTS", TRANSCRIPTS).env("BALSA_SERVERS", &server.address).stdin(Stdio::null());
    bash.stdout(File::create(&out).expect("a file")).stderr(File::create(&err).expect("a file"));
    let mut shell = Shell(bash.spawn().expect("bash runs"));
    for (text, rule) in &expected.later {
        let is_printed = || fs::read_to_string(&out).is_ok_and(|printed| printed.contains(text));
        let mut has_ended = || shell.0.try_wait().expect("its state").is_some();
        wait_for(&format!("`{command}` to print {text}"), || (is_printed() || has_ended()).then_some(()));
        on(rule);
    }
    if let Some(pattern) = expected.interrupted_at {
        wait_for(&format!("`{command}` to ask for {pattern}"), || server.asked(pattern).pop());
        send_signal(shell.0.id(), Signal::Interrupt);
    }
    let code = wait_for(&format!("the end of `{command}`"), || shell.0.try_wait().expect("its state")).code();
    let [printed, said] = [out, err].map(|file| fs::read_to_string(file).expect("text"));
    Done { address: server.address.clone(), asked: server.asked(""), printed, said, code }
}

#[derive(Default)]
struct Expected<'a> {
    asks: BTreeSet<&'a str>,
    prints: Vec<&'a str>,
    /// Texts, and whether each is said.
    says: Vec<(&'a str, bool)>,
    code: i32,
    /// Texts, and the rule that follows each.
    later: Vec<(&'a str, &'a str)>,
    interrupted_at: Option<&'a str>,
}

impl<'a> Expected<'a> {
    fn read(lines: impl Iterator<Item = &'a str>) -> Expected<'a> {
        let mut expected = Expected::default();
        for line in lines {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("asks", request) => drop(expected.asks.insert(request)),
                ("prints", line) => expected.prints.push(line),
                ("says", text) => expected.says.push((text, true)),
                ("never", text) => expected.says.push((text.trim_start_matches("says "), false)),
                ("exits", code) => expected.code = code.parse().expect("a code"),
                ("once", line) => expected.later.push(line.split_once(" => ").expect("a text and a rule")),
                ("interrupted", pattern) => expected.interrupted_at = pattern.strip_prefix("at "),
                _ => panic!("{line:?} is no line of a transcript"),
            }
        }
        expected
    }

    fn differences(&self, done: &Done) -> Vec<String> {
        let mut found = Vec::new();
        if done.code != Some(self.code) {
            found.push(format!("it exits with {:?}, not {}", done.code, self.code));
        }
        // As sets: on a busy machine a client asks again what is harmless.
        let call = |request: &str| request.split(' ').next().unwrap_or_default().to_owned();
        let is_listed = |request: &&String| {
            READS.split(' ').all(|read| read != call(request)) || self.asks.iter().any(|it| call(it) == call(request))
        };
        let asked: Vec<&String> = done.asked.iter().filter(is_listed).collect();
        let unexpected = asked.iter().filter(|request| !self.asks.iter().any(|it| is_like(it, request)));
        found.extend(unexpected.map(|request| format!("it asks {request}")));
        let missing = self.asks.iter().filter(|it| !asked.iter().any(|request| is_like(it, request)));
        found.extend(missing.map(|request| format!("it does not ask {request}")));
        let printed: Vec<&str> = done.printed.lines().collect();
        if printed.len() != self.prints.len() || !self.prints.iter().zip(printed).all(|(it, line)| is_like(it, line)) {
            found.push(format!("it prints\n{}and not\n{}", done.printed, self.prints.join("\n")));
        }
        for (text, is_said) in self.says.iter().filter(|(text, is_said)| done.said.contains(text) != *is_said) {
            found.push(format!("it {} {text}", if *is_said { "does not say" } else { "says" }));
        }
        found
    }
}

fn is_like(expected: &str, line: &str) -> bool {
    if let Ok(expected @ Value::Object(_)) = serde_json::from_str(expected) {
        return serde_json::from_str(line).is_ok_and(|line| is_json_like(&expected, &line));
    }
    let [expected, line] = [expected, line].map(|text| text.split(' ').filter(|it| !it.is_empty()).collect::<Vec<_>>());
    let (expected, line) = (expected.join(" ").replace("\\t", "\t"), line.join(" "));
    let mut parts = expected.split("...").collect::<Vec<_>>().into_iter();
    let rest = line.strip_prefix(parts.next().unwrap_or_default());
    let Some(last) = parts.next_back() else { return rest == Some("") };
    let rest = rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// `"..."` stands for any value.
fn is_json_like(expected: &Value, value: &Value) -> bool {
    match (expected, value) {
        (Value::Object(expected), Value::Object(fields)) => {
            expected.len() == fields.len()
                && expected.iter().all(|(name, it)| fields.get(name).is_some_and(|field| is_json_like(it, field)))
        }
        (Value::Array(expected), Value::Array(all)) => {
            expected.len() == all.len() && expected.iter().zip(all).all(|(it, one)| is_json_like(it, one))
        }
        _ => expected == "..." || expected == value,
    }
}
