//! The command line in a shell: pipes that close, times as `date` writes them, the last records, trimming, completion
//! and the servers' names.

use crate::support::{balsa_with, expect, free_address, json_lines, printed, said, wait_for, Cluster, Scratch, BALSA};
use serde_json::{json, Value};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

// ---- a reader that goes away ----------------------------------------------------------------------------------

/// Runs a command, takes so many lines from it, closes the other end, and waits until it ends.
fn closed_after(lines: usize, servers: &str, arguments: &[&str], (reader, writer): (OwnedFd, OwnedFd)) {
    let mut command = Command::new(BALSA);
    command.args(arguments).env("BALSA_SERVERS", servers).stdin(Stdio::null()).stdout(writer);
    let mut child = command.spawn().expect("the command runs");
    drop(command); // it holds the writing end, too
    let mut reader = BufReader::new(fs::File::from(reader));
    for _ in 0..lines {
        let mut line = String::new();
        reader.read_line(&mut line).expect("a line");
        assert!(!line.is_empty(), "{arguments:?} ended before it was left");
    }
    assert!(child.try_wait().expect("its state").is_none(), "{arguments:?} does not follow");
    drop(reader);
    let status = wait_for("the command's end", || child.try_wait().expect("its state"));
    assert_eq!(status.code(), Some(0), "{arguments:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_follows_ends_when_nobody_reads_any_more() {
    let cluster = Cluster::start("shell-pipe", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa(&["append", "t", "the only one"]), 0, &[]);
    let (servers, nobody) = (cluster.servers().join(","), free_address().to_string());
    let ends: [fn() -> (OwnedFd, OwnedFd); 2] = [
        || {
            let (reader, writer) = std::io::pipe().expect("a pipe");
            (reader.into(), writer.into())
        },
        || {
            let (reader, writer) = UnixStream::pair().expect("two sockets");
            (reader.into(), writer.into())
        },
    ];
    for ends in ends {
        closed_after(1, &servers, &["read", "t", "--follow"], ends());
        closed_after(0, &servers, &["read", "t", "--follow", "--from", "latest"], ends());
        closed_after(1, &servers, &["status", "--watch"], ends());
        // It has nothing to print, and so no write that could fail.
        closed_after(0, &nobody, &["status", "--watch", "-o", "json"], ends());
    }
}

// ---- places ---------------------------------------------------------------------------------------------------

/// A zone that is not UTC, and needs no files of the system.
const ZONE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

fn in_zone(program: &str, servers: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(program);
    let output = command.args(arguments).env("BALSA_SERVERS", servers).env("TZ", ZONE).env("LC_ALL", "C").output();
    let output = output.expect("the program runs");
    assert!(output.status.success(), "{arguments:?}: {}", said(&output));
    printed(&output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_is_taken_as_date_writes_it() {
    let cluster = Cluster::start("shell-times", 1).await;
    let servers = cluster.servers().join(",");
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa(&["append", "t", "before"]), 0, &[]);
    let second = || SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs();
    let began = second();
    wait_for("a whole second to pass", || (second() > began + 1).then_some(()));
    expect(&cluster.balsa(&["append", "t", "behind"]), 0, &[]);
    let timestamp = json_lines(&cluster.balsa(&["read", "t", "--from", "1", "-o", "json"]))[0]["timestamp"].clone();
    let timestamp = timestamp.as_u64().expect("a time");

    let between = format!("@{}", timestamp / 1_000);
    for format in
        ["+%F %T %z", "+%FT%T%:z", "--iso-8601=seconds", "--rfc-3339=seconds", "--rfc-email", "+@%s", "+%c %Z"]
    {
        let written = in_zone("date", "", &["-d", &between, format]);
        let records = in_zone(BALSA, &servers, &["read", "t", "--from", written.trim_end()]);
        assert_eq!(records, "behind\n", "{format}: {written}");
    }
    let written = in_zone("date", "", &["-d", &between]);
    assert!(written.contains(" CE"), "{written}");
    assert_eq!(in_zone(BALSA, &servers, &["read", "t", "--from", &written]), "behind\n", "{written}");
    assert_eq!(printed(&cluster.balsa(&["read", "t", "--from", "3 minutes ago"])), "before\nbehind\n");

    // What `read -v` prints is no offset here, and says so.
    let number = timestamp.to_string();
    let hint = ["looks like a time in milliseconds", "--from 20"];
    expect(&cluster.balsa(&["read", "t", "--from", &number]), 3, &hint);
    expect(&cluster.balsa(&["topic", "create", "two", "--partitions", "2"]), 0, &[]);
    expect(&cluster.balsa(&["read", "two", "--from", &number]), 2, &hint);
    expect(&cluster.balsa(&["read", "t", "--from", "03/04/2026"]), 2, &["year first", "2026-04-03"]);
    expect(&cluster.balsa(&["read", "t", "--from", "soon"]), 2, &["earliest", "latest", "3 hours ago"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_records_are_those_of_all_partitions() {
    let cluster = Cluster::start_with("shell-last", 1, "tick_ms = 5").await;
    expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "3"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "clock"]), 0, &[]);
    let log_time = || {
        expect(&cluster.balsa(&["append", "clock", "tick"]), 0, &[]);
        json_lines(&cluster.balsa(&["read", "clock", "--last", "1", "-o", "json"]))[0]["timestamp"].as_u64()
    };
    for (at, record) in ["a", "b", "c", "d", "e", "f", "g"].into_iter().enumerate() {
        expect(&cluster.balsa(&["append", "t", record, "--partition", &(at % 3).to_string()]), 0, &[]);
        let before = log_time();
        wait_for("the next record to get a later time", || (log_time() > before).then_some(()));
    }
    let last = |arguments: &[&str]| printed(&cluster.balsa(&[&["read", "t", "--last"], arguments].concat()));
    assert_eq!(last(&["4"]), "d\ne\nf\ng\n");
    assert_eq!(last(&["1"]), "g\n");
    assert_eq!(last(&["0"]), "");
    assert_eq!(last(&["100"]), "a\nb\nc\nd\ne\nf\ng\n");
    assert_eq!(last(&["2", "--partition", "0"]), "d\ng\n");
    assert_eq!(last(&["100", "--partition", "0"]), "a\nd\ng\n");
    assert_eq!(last(&["4", "--count", "2"]), "d\ne\n");
    expect(&cluster.balsa(&["read", "t", "--last", "4", "--from", "latest"]), 2, &["--from"]);

    // And on with what comes.
    for (more, expected) in
        [(["--count", "3"].as_slice(), "f\ng\nnew\n"), (&["--count", "3", "-p", "0"], "d\ng\nnew\n")]
    {
        let mut following = Command::new(BALSA)
            .args([&["read", "t", "--last", "2", "--follow"], more].concat())
            .env("BALSA_SERVERS", cluster.servers().join(","))
            .stdout(Stdio::piped())
            .spawn()
            .expect("the command runs");
        let mut out = BufReader::new(following.stdout.take().expect("its output"));
        let mut lines = String::new();
        for _ in 0..2 {
            out.read_line(&mut lines).expect("a line");
        }
        expect(&cluster.balsa(&["append", "t", "new", "--partition", "0"]), 0, &[]);
        out.read_to_string(&mut lines).expect("the rest");
        assert_eq!(lines, expected);
        assert!(following.wait().expect("its end").success());
        expect(&cluster.balsa(&["topic", "delete", "t"]), 0, &[]);
        expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "3"]), 0, &[]);
        for (record, partition) in [("d", "0"), ("f", "2"), ("g", "0")] {
            expect(&cluster.balsa(&["append", "t", record, "--partition", partition]), 0, &[]);
        }
    }
}

// ---- trim -----------------------------------------------------------------------------------------------------

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_drops_what_lies_before_a_place_and_says_what_went() {
    let cluster = Cluster::start("shell-trim", 3).await;
    expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "2"]), 0, &[]);
    for partition in ["0", "1"] {
        expect(&cluster.balsa_fed(&["append", "t", "--partition", partition], b"a\nb\nc\nd\n"), 0, &[]);
    }
    let trim = |arguments: &[&str]| cluster.balsa(&[&["topic", "trim", "t"], arguments].concat());
    let left = |partition: &str| printed(&cluster.balsa(&["read", "t", "--partition", partition]));

    expect(&trim(&[]), 2, &["--before"]);
    expect(&trim(&["--before", "2"]), 2, &["has 2", "--partition N to --before 2"]);
    expect(&trim(&["--before", "5", "--partition", "0"]), 3, &["ends at offset 4", "nothing was trimmed"]);
    expect(&trim(&["--before", "1797881743000", "-p", "0"]), 3, &["milliseconds", "--before 2026-12-21T19:35:43Z"]);
    expect(&trim(&["--before", "3", "-p", "0", "--dry-run"]), 0, &["t/0: 3 records would be trimmed, offsets 0 to 2"]);
    assert_eq!(left("0"), "a\nb\nc\nd\n");
    expect(&trim(&["--before", "3", "-p", "0"]), 0, &["t/0: 3 records trimmed, offsets 0 to 2"]);
    expect(&trim(&["--before", "1", "-p", "0"]), 0, &["nothing to trim, it starts at offset 3"]);
    assert_eq!((left("0"), left("1")), ("d\n".to_string(), "a\nb\nc\nd\n".to_string()));

    // A time goes for all partitions.
    expect(&trim(&["--before", "1h"]), 0, &["t/0: nothing to trim", "t/1: nothing to trim"]);
    let lines: Vec<Value> = json_lines(&trim(&["--before", "latest", "-o", "json"]));
    let line =
        |partition: u32, trimmed: u64| json!({"topic": "t", "partition": partition, "start": 4, "trimmed": trimmed});
    assert_eq!(lines, [line(0, 1), line(1, 4)]);
    assert_eq!((left("0"), left("1")), (String::new(), String::new()));
    cluster.nobody_panicked();
}

// ---- completion and servers -----------------------------------------------------------------------------------

/// What bash would offer for the last word of a command line.
pub fn offered(scratch: &Scratch, servers: &str, line: &str) -> Vec<String> {
    let script = scratch.0.join("balsa.bash");
    let completions = balsa_with("", &["completions", "bash"], b"");
    expect(&completions, 0, &[]);
    fs::write(&script, completions.stdout).expect("the script");
    let output = Command::new("bash")
        .arg("-c")
        .arg(
            "source \"$0\"; COMP_LINE=$1; read -ra COMP_WORDS <<< \"$1\"; [[ $1 == *' ' ]] && COMP_WORDS+=(''); \
             COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); \
             _balsa balsa \"${COMP_WORDS[COMP_CWORD]}\" \"${COMP_WORDS[COMP_CWORD-1]}\"; printf '%s\\n' \"${COMPREPLY[@]}\"",
        )
        .args([script.as_os_str(), line.as_ref()])
        .env("BALSA_SERVERS", servers)
        .env("PATH", format!("{}:{}", BALSA.trim_end_matches("/balsa"), std::env::var("PATH").expect("a path")))
        .output()
        .expect("bash runs");
    assert_eq!((output.status.code(), said(&output).as_str()), (Some(0), ""), "{line}");
    printed(&output).lines().map(String::from).filter(|word| !word.is_empty()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_completes_the_names_of_topics() {
    let cluster = Cluster::start("shell-completion", 1).await;
    let servers = cluster.servers().join(",");
    for topic in ["access", "accounts", "errors"] {
        expect(&cluster.balsa(&["topic", "create", topic]), 0, &[]);
    }
    // A completion waits for less than a second. On a busy machine it may offer nothing, and is tried again.
    let words_at = |servers: &str, line: &str, word: &str| {
        let has_it = |words: &Vec<String>| words.iter().any(|offered| offered == word);
        wait_for(&format!("{line:?} to offer {word}"), || Some(offered(&cluster.scratch, servers, line)).filter(has_it))
    };
    for command in ["read", "append", "read --follow", "topic describe", "topic delete", "topic trim --before 1h"] {
        assert_eq!(words_at(&servers, &format!("balsa {command} acc"), "access"), ["access", "accounts"], "{command}");
    }
    assert_eq!(offered(&cluster.scratch, &servers, "balsa topic create acc"), [""; 0], "a new one has a new name");
    assert_eq!(offered(&cluster.scratch, &servers, "balsa read --fol"), ["--follow"]);
    words_at(&servers, "balsa read ", "errors");
    // The line's servers are asked, wherever the environment points.
    let nobody = free_address().to_string();
    assert_eq!(words_at(&nobody, &format!("balsa read --servers {servers} err"), "errors"), ["errors"]);
    assert_eq!(offered(&cluster.scratch, &nobody, "balsa read acc"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_are_taken_as_people_have_them_or_refused_with_the_right_form() {
    let cluster = Cluster::start("shell-servers", 1).await;
    let server = &cluster.servers()[0];
    for given in
        [format!("http://{server}"), format!("http://{server}/"), format!("{server}, {server}"), format!(" {server} ")]
    {
        expect(&balsa_with("", &["topic", "list", "--servers", &given], b""), 0, &["there are no topics"]);
        expect(&balsa_with(&given, &["topic", "list"], b""), 0, &["there are no topics"]);
    }
    for (given, told) in [("https://a:1", "add --tls-ca FILE"), ("::1:7400", "[::1]:7400"), ("a:1/x", "write a:1")] {
        expect(&balsa_with("", &["topic", "list", "--servers", given], b""), 2, &[given, told]);
    }
    let with_a_space = ["topic", "list", "--servers", &format!("{server},"), server];
    expect(&balsa_with("", &with_a_space, b""), 0, &["there are no topics"]);
}
