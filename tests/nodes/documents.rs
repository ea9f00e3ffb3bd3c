//! The examples in README.md and `docs/`: every command of a `console` block is run as it stands, on a cluster of its
//! page's own. Only the ports are others.
//!
//! `$` and `#` are prompts. A line without one is printed by the command above it, but for times.
//!
//! Any later command of a page may depend on one that needs another program. So the plain test runs each page up to its
//! first such command, and an ignored test runs these pages whole.

use crate::support::{admit, free_ports, in_repository, wait_for, Admission, Scratch, BALSA};
use rustix::process::{kill_process_group, Pid, Signal};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::{env, thread};

/// How commands begin that are not run here, and why.
const ELSEWHERE: &[(&str, &str)] = &[
    ("cargo ", "builds; .ci/run does what it does"),
    ("BALSA_REWRITE=1 cargo ", "builds, and changes the sources"),
    ("git diff ", "looks at the sources"),
    ("systemctl ", "needs systemd"),
    ("journalctl ", "needs systemd"),
    ("cp ", "changes the machine; packaging/test.sh does what it does"),
    ("balsa start --join 10.0.0.1", "needs another machine; tests/nodes/members.rs joins nodes on one"),
];

/// What has to be there before a command of a page: run before the first one that begins so.
const BEFORE: &[(&str, &str, &[&str])] = &[
    ("docs/backup.md", "balsa backup", &["balsa topic create orders", "seq 9 | balsa append orders"]),
    ("docs/keys.md", "balsa lock", &["balsa topic create jobs"]),
    (
        "docs/monitoring.md",
        "curl",
        &["end 2 3", "until curl -s 127.0.0.1:7400/readyz | grep -q majority; do sleep 0.1; done"],
    ),
    ("docs/nodes.md", "balsa topic alter", &["balsa topic create access --partitions 3 --replication 1"]),
    (
        "docs/nodes.md",
        "balsa node replace",
        &[
            "until balsa status --check; do sleep 0.1; done",
            "end 3",
            "until balsa node list | grep '^ *3 ' | grep -q down; do sleep 0.1; done",
        ],
    ),
    (
        "docs/nodes.md",
        "balsa partition move",
        &[
            "rm -r balsa-data/node3/data",
            "balsa start --config balsa-data/node3/node.toml",
            "until balsa status --check; do sleep 0.1; done",
        ],
    ),
    ("docs/production.md", "balsa topic alter", &["balsa topic create access"]),
    ("docs/tutorial.md", "balsa kv put", &["until balsa status --check; do sleep 0.1; done"]),
];

/// What changes while a command looks on: repeated until it has printed something.
const MEANWHILE: &[(&str, &str)] = &[("balsa kv watch", "balsa kv put /app/leader node-8")];

/// Substitutions in commands: short benchmarks, unbuffered `kcat` output, and this run's process ids and ports.
const INSTEAD: &[(&str, &str)] = &[
    ("bench append", "bench append --duration 300ms --warmup 50ms"),
    ("bench latency", "bench latency --duration 300ms --warmup 50ms"),
    ("bench idle", "bench idle --duration 300ms"),
    ("--times 20", "--times 1 --port $another_port"),
    ("kcat -b", "kcat -u -b"),
    ("--port 7500", "--port $another_port"),
    ("127.0.0.1:7500", "127.0.0.1:$another_port"),
];

/// Commands whose output depends on timing, by their beginning, and which of the lines shown are always the same.
const VARIES: &[(&str, Range<usize>)] =
    &[("balsa node list", 0..1), ("balsa leaders", 0..0), ("balsa append orders cake", 2..3)];

/// What the shell knows beside what a page has set: `end 2 3` kills two nodes.
const SHELL: &str = r#"set -o pipefail
end() { for node; do kill -9 $(sed -n "s/^  node $node .* pid \([0-9]*\) .*/\1/p" balsa-up.out); done; }
"#;

/// Programs that a machine with Rust may lack.
const TOOLS: [&str; 3] = ["curl", "etcdctl", "kcat"];

/// Each has a cluster of its own.
const PAGES_AT_A_TIME: usize = 3;

struct Example {
    line: usize,
    command: String,
    prints: Vec<String>,
}

/// The lines between a fence of this kind and the next one, with their numbers.
fn blocks<'a>(text: &'a str, kind: &str) -> Vec<(usize, &'a str)> {
    let (mut fence, mut found) = (None, Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        match (line.trim_start().strip_prefix("```"), fence) {
            (Some(kind), None) => fence = Some(kind),
            (Some(_), Some(_)) => fence = None,
            (None, Some(inside)) if inside == kind => found.push((number, line.trim_start())),
            (None, _) => {}
        }
    }
    found
}

fn examples(text: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for (line, text) in blocks(text, "console") {
        match text.strip_prefix("$ ").or_else(|| text.strip_prefix("# ")) {
            Some(command) => {
                let command = command.split(" #").next().unwrap_or_default().trim_end().to_owned();
                examples.push(Example { line, command, prints: Vec::new() });
            }
            None => examples.last_mut().expect("a block begins with a command").prints.push(text.to_owned()),
        }
    }
    examples
}

/// Whether a command ends only when it is told to.
fn goes_on(command: &str) -> bool {
    let words: Vec<&str> = command.split_whitespace().collect();
    let has = |word: &str| words.contains(&word);
    let starts_nodes = command.starts_with("balsa start") || command.starts_with("balsa up");
    has("--follow") || has("--watch") || has("watch") || has("kcat") && has("-G") || starts_nodes
}

/// Lines as they are compared: times and the width of columns change.
fn comparable(line: &str) -> String {
    let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
    let numbers = words.split(|letter: char| !letter.is_ascii_digit());
    let times: BTreeSet<&str> = numbers.filter(|number| number.len() > 9).collect();
    times.iter().fold(words.clone(), |words, time| words.replace(time, "TIME"))
}

struct Running {
    command: String,
    child: Child,
    files: PathBuf,
}

impl Running {
    fn printed(&self) -> String {
        fs::read_to_string(self.files.with_extension("out")).expect("its output")
    }

    fn said(&self) -> String {
        fs::read_to_string(self.files.with_extension("err")).expect("its words")
    }

    fn signal(&self, signal: Signal) {
        // One that is gone needs no telling.
        let _ = kill_process_group(Pid::from_child(&self.child), signal);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            self.signal(Signal::KILL);
            let _ = self.child.wait();
        }
    }
}

/// A page's cluster, and the terminals in which its commands are typed.
struct Page {
    path: String,
    scratch: Scratch,
    port: u16,
    nodes: u16,
    /// Variables that were set on the page.
    set: String,
    typed: usize,
    going_on: Vec<Running>,
    _admission: Admission,
}

impl Page {
    fn open(path: &str) -> Page {
        // That page tells of moves, for which there has to be a place.
        let nodes = if path == "docs/nodes.md" { 4 } else { 3 };
        let _admission = admit(nodes.into());
        let scratch = Scratch::new(&format!("documents-{}", path.replace('/', "-")));
        let port = free_ports(2 * nodes * 10);
        let (set, going_on) = (SHELL.to_owned(), Vec::new());
        let mut page = Page { path: path.to_owned(), scratch, port, nodes, set, typed: 0, going_on, _admission };
        page.write_files();
        let secure = if path == "docs/security.md" { " --secure" } else { "" };
        let up = page.begin("balsa-up", &format!("balsa up --nodes {nodes} --port {port}{secure}"));
        wait_for("the cluster to be up", || up.printed().contains("Ctrl-C stops the nodes").then_some(()));
        page.going_on.push(up);
        page
    }

    /// What the examples read and run.
    fn write_files(&self) {
        let users = (1..=7).map(|user| format!("user{user},{}\n", if user == 7 { "Ada Lovelace" } else { "Somebody" }));
        let requests = (0..3).map(|_| "10.0.0.1 - - [21/Dec/2026:19:35:43 +0000] \"GET / HTTP/1.1\" 200 5\n");
        let keys = fs::read_to_string(in_repository("docs/keys.md")).expect("the page");
        let import: Vec<&str> = blocks(&keys, "sh").into_iter().map(|(_, line)| line).collect();
        for (name, text) in [
            ("users.csv", users.collect::<String>()),
            ("access.log", requests.collect()),
            ("import.sh", import.join("\n") + "\n"),
            ("work-since", "#!/bin/sh\nseq 3\n".to_owned()),
        ] {
            let path = self.scratch.0.join(name);
            fs::write(&path, text).expect("a file");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it may be run");
        }
    }

    fn begin(&self, name: &str, command: &str) -> Running {
        let files = self.scratch.0.join(name);
        let [out, err] = ["out", "err"].map(|what| File::create(files.with_extension(what)).expect("a file"));
        let port = |node: u16| (self.port + node * 10).to_string();
        let servers: Vec<String> = (0..self.nodes).map(|node| format!("127.0.0.1:{}", port(node))).collect();
        let mut text = format!("{}{command}", self.set);
        for (node, default) in (0..).zip([":7400", ":7410", ":7420"]) {
            text = text.replace(default, &format!(":{}", port(node)));
        }
        for (said, here) in INSTEAD {
            text = text.replace(said, here);
        }
        let child = Command::new("bash")
            .args(["-c", &text])
            .current_dir(&self.scratch.0)
            .env("PATH", env::join_paths(programs()).expect("a path"))
            .env("BALSA_SERVERS", servers.join(","))
            .env("another_port", port(self.nodes))
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .process_group(0)
            .spawn()
            .expect("a shell");
        Running { command: command.to_owned(), child, files }
    }

    /// Runs a command to its end. One that goes on does so until the page's end, and has to print something.
    fn run(&mut self, line: usize, command: &str) -> String {
        let place = format!("{}:{line}: {command}", self.path);
        self.typed += 1;
        let mut running = self.begin(&self.typed.to_string(), command);
        if goes_on(command) {
            let meanwhile = MEANWHILE.iter().find(|(begin, _)| command.starts_with(begin));
            wait_for(&format!("{place} to print something"), || {
                if let Some((_, change)) = meanwhile {
                    self.run(line, change);
                }
                let ended = running.child.try_wait().expect("its state");
                assert!(ended.is_none(), "{place}: {ended:?}: {}", running.said());
                (!running.printed().is_empty() || command.starts_with("balsa start")).then_some(())
            });
            self.going_on.push(running);
            return String::new();
        }
        let ended = wait_for(&place, || running.child.try_wait().expect("its state"));
        assert!(ended.success(), "{place}: {ended}: {}{}", running.printed(), running.said());
        let sets = command.split_once('=').is_some_and(|(name, _)| name.chars().all(char::is_alphanumeric));
        if sets || command.starts_with("export ") {
            self.set += &format!("{command}\n");
        }
        running.printed()
    }

    fn try_out(&mut self, example: &Example) {
        let (line, command) = (example.line, &example.command);
        let printed = self.run(line, command);
        let said = fs::read_to_string(self.scratch.0.join(format!("{}.err", self.typed))).expect("its messages");
        let lines: Vec<String> = printed.lines().chain(said.lines()).map(comparable).collect();
        let varies = VARIES.iter().find(|(begin, _)| command.starts_with(begin));
        let Range { start, end } = varies.map_or(0..example.prints.len(), |(_, stable)| stable.clone());
        for shown in example.prints.iter().take(end).skip(start) {
            let shown = comparable(shown);
            assert!(lines.contains(&shown), "{}:{line}: {shown:?} is not printed, but {lines:?}", self.path);
        }
    }

    /// Ctrl-C in each terminal, the cluster's last.
    fn close(mut self) {
        while let Some(mut running) = self.going_on.pop() {
            let ended = running.child.try_wait().expect("its state");
            assert!(ended.is_none(), "{}: {}: {ended:?}: {}", self.path, running.command, running.said());
            running.signal(Signal::INT);
            wait_for(&format!("the end of {}", running.command), || running.child.try_wait().expect("its state"));
        }
    }
}

/// Where commands are looked for: Balsa's own first.
fn programs() -> Vec<PathBuf> {
    let own = Path::new(BALSA).parent().expect("a folder").to_owned();
    let path = env::var_os("PATH").unwrap_or_default();
    [own].into_iter().chain(env::split_paths(&path)).collect()
}

fn needs_a_tool(example: &Example) -> bool {
    example.command.split_whitespace().any(|word| TOOLS.contains(&word))
}

fn is_elsewhere(example: &Example) -> Option<&'static str> {
    ELSEWHERE.iter().map(|(begin, _)| *begin).find(|begin| example.command.starts_with(begin))
}

#[test]
fn the_examples_that_need_only_balsa_do_what_the_documents_say() {
    run_pages(|examples| examples.into_iter().take_while(|example| !needs_a_tool(example)).collect());
}

#[test]
#[ignore = "needs curl, etcdctl and kcat; run: cargo test --test nodes -- --ignored documents::"]
fn the_examples_with_other_programs_do_what_the_documents_say() {
    run_pages(|examples| if examples.iter().any(|example| needs_a_tool(example)) { examples } else { Vec::new() });
}

/// Runs the examples of each page that are chosen.
fn run_pages(choose: fn(Vec<&Example>) -> Vec<&Example>) {
    let docs = ["docs", "docs/reference"].into_iter().flat_map(|dir| {
        let entries = fs::read_dir(in_repository(dir)).expect("the documents").flatten();
        entries.map(move |entry| format!("{dir}/{}", entry.file_name().display()))
    });
    let pages: Vec<(String, Vec<Example>)> = docs
        .filter(|path| path.ends_with(".md"))
        .chain(["README.md".to_owned()])
        .map(|path| (examples(&fs::read_to_string(in_repository(&path)).expect("a page")), path))
        .map(|(examples, path)| (path, examples))
        .collect();
    let all = || pages.iter().flat_map(|(_, examples)| examples);
    let named: BTreeSet<&str> = all().filter_map(is_elsewhere).collect();
    for (begin, _) in ELSEWHERE {
        assert!(named.contains(begin), "no document has {begin:?} any more");
    }
    for (path, begin, _) in BEFORE {
        let there = |example: &Example| example.command.starts_with(begin);
        let has = pages.iter().any(|(page, examples)| page == path && examples.iter().any(there));
        assert!(has, "{path} has no {begin:?} any more");
    }
    let left = Mutex::new(pages.iter());
    let next = || left.lock().expect("nobody panics here").next();
    thread::scope(|scope| {
        for _ in 0..PAGES_AT_A_TIME {
            scope.spawn(|| {
                while let Some((path, examples)) = next() {
                    let here = examples.iter().filter(|example| is_elsewhere(example).is_none());
                    run_page(path, &choose(here.collect()));
                }
            });
        }
    });
}

fn run_page(path: &str, examples: &[&Example]) {
    if examples.is_empty() {
        return;
    }
    let mut page = Page::open(path);
    let mut before: Vec<_> = BEFORE.iter().filter(|(at, ..)| *at == path).collect();
    for example in examples {
        if let Some(place) = before.iter().position(|(_, begin, _)| example.command.starts_with(begin)) {
            for command in before.remove(place).2 {
                page.run(example.line, command);
            }
        }
        // The page's cluster is one already.
        if example.command != "balsa up" {
            page.try_out(example);
        }
    }
    page.close();
}
