//! The ledger's programs as processes, asked over HTTP.

use crate::support::{free_address, http, wait_for, Cluster, Process};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::{fs, thread};

const LEDGER: &str = env!("CARGO_BIN_EXE_ledger");
const ACCOUNTS: [&str; 4] = ["ann", "bob", "cyd", "dee"];
const OPENING_CENTS: i64 = 1_000_000;

/// `cargo test` builds the examples; with `--test cluster` it takes `cargo build --examples` before.
fn example(name: &str) -> PathBuf {
    Path::new(LEDGER).with_file_name("examples").join(name)
}

fn serve(cluster: &Cluster, program: &Path, address: &str, folder: &str) -> Process {
    let process = cluster.spawn(program, &["serve", address, folder], folder);
    wait_for("a copy", || http(address, "GET /status", ""));
    process
}

fn ok(address: &str, request: &str, body: &str) -> Value {
    wait_for(request, || http(address, request, body).filter(|(status, _)| *status == 200)).1
}

fn open_accounts(address: &str) {
    for account in ACCOUNTS {
        ok(address, "POST /call", &json!({"open": {"account": account, "cents": OPENING_CENTS}}).to_string());
    }
}

fn transfer(from: &str, to: &str, cents: i64) -> String {
    json!({"transfer": {"from": from, "to": to, "cents": cents}}).to_string()
}

fn check(cluster: &Cluster, new: &str) -> Output {
    let (old, new) = (format!("{LEDGER} replay"), format!("{} replay", example(new).display()));
    cluster.balsa(&["machine", "check", "ledger", "--old", &old, "--new", &new])
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Transfers until it is over, each asked of one copy after the other until one answers, and then of another once more.
fn teller(teller: usize, copies: &[String], done: &AtomicU64, over: &AtomicBool) -> Vec<(u64, usize, usize, i64)> {
    let mut turn = teller;
    let mut ask = |request: &str, body: &str| {
        wait_for(request, || {
            turn += 1;
            let (status, answer) = http(&copies[turn % copies.len()], request, body)?;
            assert!([200, 503, 504].contains(&status), "{answer}");
            (status == 200).then_some(answer)
        })
    };
    let (session, mut made) = (ask("POST /sessions", "")["session"].clone(), Vec::new());
    for number in (0..).take_while(|_| !over.load(Relaxed)) {
        let (from, to, cents) = ((teller + number) % 4, (teller + number / 4) % 4, 1 + number as i64 % 90);
        let (request, body) =
            (format!("POST /call?session={session}&number={number}"), transfer(ACCOUNTS[from], ACCOUNTS[to], cents));
        let answer = ask(&request, &body);
        assert!(answer["reply"]["Ok"].is_u64(), "{answer}");
        assert_eq!(ask(&request, &body), answer, "a retry hears the same");
        made.push((answer["offset"].as_u64().unwrap(), from, to, cents));
        done.fetch_add(1, Relaxed);
    }
    made
}

struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn the_ledger_outlives_kills_a_move_and_an_upgrade() {
    let mut cluster = Cluster::start("outlives", 4);
    let addresses = [free_address(), free_address(), free_address()];
    let start = |cluster: &Cluster, program: &Path, copy: usize| {
        Some(serve(cluster, program, &addresses[copy], &format!("copy{copy}")))
    };
    let mut copies: Vec<Option<Process>> = (0..3).map(|copy| start(&cluster, Path::new(LEDGER), copy)).collect();
    open_accounts(&addresses[0]);
    let (done, over) = (AtomicU64::new(0), AtomicBool::new(false));
    let goes_on = |after: &str| {
        let wanted = done.load(Relaxed) + 40;
        wait_for(&format!("transfers after {after}"), || (done.load(Relaxed) >= wanted).then_some(()));
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = cluster.client(std::time::Duration::from_secs(30));
    let partition = || {
        runtime
            .block_on(client.list_topics())
            .unwrap()
            .into_iter()
            .find(|topic| topic.name == "ledger")
            .unwrap()
            .partitions
            .remove(0)
    };

    let (made, upgraded): (Vec<_>, _) = thread::scope(|scope| {
        let (addresses, done, over) = (&addresses, &done, &over);
        let tellers: Vec<_> = (0..4).map(|number| scope.spawn(move || teller(number, addresses, done, over))).collect();
        let ends = Ends(over);
        for copy in 0..3 {
            let leader = wait_for("a leader", || partition().leader).node.0 as usize;
            (cluster.nodes[leader - 1], copies[copy]) = (None, None);
            goes_on("a kill");
            cluster.start_node(leader);
            copies[copy] = start(&cluster, Path::new(LEDGER), copy);
        }

        // A copy without files begins from the shared snapshot.
        wait_for("a trim", || (runtime.block_on(client.tail("ledger", 0, false)).ok()?.start.0 > 0).then_some(()));
        copies[0] = None;
        fs::remove_dir_all(cluster.dir.join("copy0")).unwrap();
        copies[0] = start(&cluster, Path::new(LEDGER), 0);

        let before: Vec<u32> = partition().replicas.iter().map(|node| node.0).collect();
        let newcomer = (1..=4).find(|node| !before.contains(node)).unwrap();
        let to = format!("{newcomer},{},{}", before[1], before[2]);
        wait_for("the move", || {
            cluster.balsa(&["partition", "move", "ledger", "--to", &to]).status.success().then_some(())
        });
        wait_for("its end", || partition().replicas.iter().all(|node| node.0 != before[0]).then_some(()));
        goes_on("the move");

        // Two copies of the new program run beside the old one, and agree with it.
        for copy in 0..2 {
            copies[copy] = None;
            copies[copy] = start(&cluster, &example("next"), copy);
        }
        wait_for("a checkpoint of both programs", || {
            let status = ok(&addresses[2], "GET /status", "");
            let mut knows: Vec<u64> = status["copies"].as_array()?.iter().filter_map(|copy| copy[1].as_u64()).collect();
            knows.sort();
            (knows == [1, 2, 2]).then_some(())
        });
        let before = ok(&addresses[0], "GET /status", "")["offset"].as_u64().unwrap();
        assert!(cluster.command(&example("next"), &["upgrade"]).status().unwrap().success());
        assert!(!copies[2].as_mut().unwrap().0.wait().unwrap().success());
        let log = fs::read_to_string(cluster.dir.join("copy2.log")).unwrap();
        let upgraded: u64 = log
            .split_once("version 2 is active at offset ")
            .and_then(|(_, rest)| rest.split_once(';')?.0.parse().ok())
            .expect(&log);
        assert!(upgraded >= before);
        copies[2] = start(&cluster, &example("next"), 2);
        goes_on("the upgrade");
        drop(ends);
        (tellers.into_iter().flat_map(|teller| teller.join().unwrap()).collect(), upgraded)
    });

    let mut expected: BTreeMap<&str, i64> = ACCOUNTS.map(|account| (account, OPENING_CENTS)).into();
    for (offset, from, to, cents) in made {
        let fee = i64::from(offset > upgraded);
        for (account, change) in [(ACCOUNTS[from], -cents), (ACCOUNTS[to], cents - fee), ("bank", fee)] {
            *expected.entry(account).or_default() += change;
        }
    }
    for address in &addresses {
        assert_eq!(ok(address, "GET /query/balances", "")["answer"], json!(expected));
    }
    wait_for("a snapshot of version 2", || {
        (ok(&addresses[0], "GET /status", "")["oldest_version_needed"] == 2).then_some(())
    });
}

#[test]
fn check_names_the_first_command_after_which_programs_differ() {
    let (cluster, address) = (Cluster::start("check", 1), free_address());
    let _copy = serve(&cluster, Path::new(LEDGER), &address, "copy");
    open_accounts(&address);
    // Any producer may append commands.
    let small = |count| (0..count).map(|number| transfer("ann", "bob", number % 7) + "\n").collect::<String>();
    let append = |lines: String| {
        fs::write(cluster.dir.join("lines"), lines).unwrap();
        let mut append = cluster.command(&Cluster::program(), &["append", "ledger"]);
        assert!(append.stdin(fs::File::open(cluster.dir.join("lines")).unwrap()).output().unwrap().status.success());
    };
    append(small(2_500) + "no command\n");
    let offset = ok(&address, "POST /call", &transfer("cyd", "dee", 700))["offset"].clone();
    append(small(1_500));

    let hasty = check(&cluster, "hasty");
    let named = format!(
        "after offset {offset}, {}: state.balances.dee is 1000700 in the old program and 1000699",
        transfer("cyd", "dee", 700)
    );
    assert!(hasty.status.code() == Some(4) && said(&hasty).contains(&named), "{}", said(&hasty));
    assert!(check(&cluster, "next").status.success());
    assert!(cluster.command(&example("next"), &["upgrade"]).status().unwrap().success());
    let next = check(&cluster, "next");
    assert!(next.status.success() && said(&next).contains("only the new program supports"), "{}", said(&next));
    let none = cluster.balsa(&["machine", "check", "ledger", "--old", "true", "--new", "true"]);
    assert!(said(&none).contains("must call balsa::machine::replay"), "{}", said(&none));
}

#[test]
fn http_says_what_is_wrong_with_a_request() {
    let (cluster, address) = (Cluster::start("http", 1), free_address());
    let _copy = serve(&cluster, Path::new(LEDGER), &address, "copy");
    open_accounts(&address);
    let (session, pay) = (ok(&address, "POST /sessions", "")["session"].clone(), transfer("ann", "bob", 1));
    ok(&address, &format!("POST /call?session={session}&number=100"), &format!("\u{feff} {pay}\r\n"));
    for (request, body, status, may_have_happened) in [
        ("POST /call", "{\"steal\":1}", 400, false),
        ("POST /call?session=1", &pay, 400, false),
        ("POST /call?session=999999&number=1", &pay, 410, true),
        (&format!("POST /call?session={session}&number=1"), &pay, 410, true),
        ("POST /call", &transfer(&"x".repeat((1 << 20) - 100), "bob", 1), 413, false),
        ("GET /query/balances/nobody", "", 404, false),
        ("POST /call\nOrigin: https://example.com", &pay, 403, false),
        ("GET /query/balances\nHost: example.com", "", 403, false),
    ] {
        let answer = http(&address, request, body).unwrap();
        assert_eq!(
            (answer.0, &answer.1["may_have_happened"]),
            (status, &json!(may_have_happened)),
            "{request}: {}",
            answer.1
        );
    }
    assert_eq!(ok(&address, "GET /query/balances/ann?stale", "")["answer"], OPENING_CENTS - 1);
    let second = cluster.command(Path::new(LEDGER), &["serve", &free_address(), "copy"]).output().unwrap();
    assert!(said(&second).contains("another copy of the state machine is using it"), "{}", said(&second));
}

#[test]
fn a_copy_that_missed_the_deletion_of_its_topic_does_not_go_on_in_the_next_one() {
    let (mut cluster, old, new) = (Cluster::start("missed", 1), free_address(), free_address());
    let mut frozen = serve(&cluster, Path::new(LEDGER), &old, "old");
    open_accounts(&old);
    let pid = frozen.0.id().to_string();
    let signal = |name| {
        assert!(std::process::Command::new("sh")
            .args(["-c", &format!("kill -{name} {pid}")])
            .status()
            .unwrap()
            .success())
    };
    signal("STOP");
    cluster.nodes[0] = None;
    cluster.start_node(1);
    let (runtime, client) =
        (tokio::runtime::Runtime::new().unwrap(), cluster.client(std::time::Duration::from_secs(30)));
    wait_for("the deletion", || runtime.block_on(client.delete_topic("ledger")).ok());
    let _copy = serve(&cluster, Path::new(LEDGER), &new, "new");
    (0..10).for_each(|_| open_accounts(&new));
    signal("CONT");
    wait_for("the old copy to end", || frozen.0.try_wait().unwrap());
    let said = fs::read_to_string(cluster.dir.join("old.log")).unwrap();
    assert!(said.contains("was deleted") || said.contains("created again"), "{said}");
}
