//! The grammar of the command line, and what the tests of its commands share.

use super::*;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// A folder of its own for one test, gone afterwards.
pub(super) struct TempDir(pub PathBuf);

impl TempDir {
    pub fn new(name: &str) -> TempDir {
        let dir = std::env::temp_dir().join(format!("balsa-cli-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        TempDir(dir)
    }

    /// Lays out a cluster at [`own_ip`].
    pub fn with_cluster(name: &str, nodes: u32, port: u16) -> TempDir {
        let dir = TempDir::new(name);
        for id in 1..=nodes {
            let text = balsa_node::config::ConfigFile::on_loopback(id, nodes, port).to_toml().unwrap();
            fs::create_dir_all(local::node_dir(&dir.0, id)).unwrap();
            fs::write(local::config_file(&dir.0, id), text.replace("127.0.0.1", &own_ip().to_string())).unwrap();
        }
        dir
    }

    /// The exit code and the message of a failure, with `DIR` and `IP` for what differs between runs.
    pub fn refusal<T>(&self, result: Result<T, Failure>) -> String {
        let Err(failure) = result else { return "none".into() };
        let message =
            failure.message().replace(&self.0.display().to_string(), "DIR").replace(&own_ip().to_string(), "IP");
        let exits = failure.without_words().report();
        format!("{}: {message}", (0..=9).find(|code| exits == ExitCode::from(*code)).unwrap())
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A loopback address that no other process uses. Only Linux lets a process listen there.
pub(super) fn own_ip() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 100 + high, middle, low)
}

pub(super) fn parse(line: &str) -> Result<Cli, clap::Error> {
    parse_arguments(["balsa"].into_iter().chain(line.split_whitespace()).map(OsString::from))
}

/// A valid command line in a form that can be compared.
pub(super) fn meaning(line: &str) -> String {
    format!("{:?}", parse(line).unwrap_or_else(|error| panic!("{line}: {error}")))
}

#[test]
fn the_grammar_of_all_commands_holds_together() {
    command().debug_assert();
}

#[test]
fn every_command_says_what_it_does() {
    for command in Cli::command().get_subcommands() {
        assert!(command.get_about().is_some(), "{}", command.get_name());
    }
}

#[test]
fn options_have_the_defaults_that_scripts_rely_on() {
    let load = "topic=bench partitions=1 record-bytes=100 batch=1 duration=10s warmup=1s";
    for (path, expected) in [
        ("", "output=table timeout=30s"),
        ("up", "dir=./balsa-data fault-every=5s fault-for=2s"),
        ("down", "dir=./balsa-data"),
        ("logs", "dir=./balsa-data"),
        ("start", "dir=./balsa-data"),
        ("append", "transaction-timeout=1m linger=2ms batch-bytes=262144"),
        ("read", "from=earliest"),
        ("bench append", &format!("clients=1 in-flight=64 {load}")),
        ("bench latency", load),
        ("bench read", "topic=bench clients=1 duration=10s"),
        ("bench idle", "duration=10s"),
        ("bench failover", "times=5 nodes=3 pause=500ms port=7700"),
    ] {
        let below = |above: clap::Command, name| above.find_subcommand(name).unwrap().clone();
        let default = |option: &clap::Arg| {
            Some(format!("{}={}", option.get_long()?, option.get_default_values().first()?.to_str()?))
        };
        let command = path.split_whitespace().fold(command(), below);
        assert_eq!(Vec::from_iter(command.get_arguments().filter_map(default)).join(" "), expected, "{path}");
    }
}

#[test]
fn a_number_is_taken_at_both_its_bounds_and_refused_beyond_them() {
    for (line, least, most) in [
        ("up --nodes", 1, 64),
        ("topic create t --partitions", 1, 10_000),
        ("topic alter t --partitions", 1, 10_000),
        ("topic defaults --topic-partitions", 1, 10_000),
        ("topic create t --replication", 1, 9),
        ("topic create t --batch-bytes-max", 1, 2_147_483_647),
        ("elect e --leader --shards", 1, 10_000),
        ("up --port", 1, 65_535),
        ("restore b --dir d --nodes", 1, 64),
        ("restore b --dir d --port", 1, 64_000),
        ("append t --key-field", 1, 65_535),
        ("append t --batch-bytes", 1, 16_777_216),
        ("bench append --clients", 1, 1_024),
        ("bench append --in-flight", 1, 100_000),
        ("bench append --rate", 1, 10_000_000),
        ("bench append --record-bytes", 1, 1_000_000),
        ("bench append --batch", 1, 100_000),
        ("bench append --linger", 0, 60_000),
        ("bench read --clients", 1, 1_024),
        ("bench failover --times", 1, 1_000),
        ("bench failover --nodes", 3, 9),
    ] {
        let taken = [least - 1, least, most, most + 1].map(|number: i64| parse(&format!("{line}={number}")).is_ok());
        assert_eq!(taken, [false, true, true, false], "{line}");
        let error = parse(&format!("{line}=99999999999")).unwrap_err().to_string();
        assert!(error.contains(&format!(" {most}")), "the error names the limit: {error}");
    }
}

#[test]
fn an_option_that_another_would_make_void_is_refused() {
    for (line, options) in [
        ("up", &["--seed 1", "--fault-every 1s", "--fault-for 1s", "--dir ~/d", "--dir $HOME"][..]),
        ("up -d", &["--temporary", "--faults kill", "--seed 1", "--spread-leaders"]),
        ("elect e --leader", &["me", "--wait 1s", "--lease 1s", "-- true"]),
        ("elect e --leader --shards 2 --follow", &["me", "--grace 1s", "-- true"]),
        ("elect e me", &["--follow", "--grace 1s", "--shards 2", "--shards 2 --wait 1s -- true"]),
        ("read t --until 1h", &["--follow", "--last 1"]),
        ("append t --file f", &["v"]),
        ("append t", &["--session s --expected-offset 1", "v --session s", "--key k --key-separator ="]),
        ("append t --json --keep-partitions", &["--expected-offset 1"]),
        ("append t", &["--message M", "--schema-version 1", "--key-message M", "--schema s --raw"]),
        ("schema get --id 1", &["s"]),
        ("schema compatibility", &["--reset", "s --reset --set full"]),
        ("read t --last 1", &["--from 1", "--from-beginning"]),
        ("read t --from-beginning", &["--offset 1"]),
        ("bench append", &["--unary --stream", "--linger 1 --batch 2", "--linger 1 --unary"]),
        ("bench latency", &["--rate 1", "--clients 2"]),
        ("backup list b", &["--keep 1d"]),
        ("kv quota --retention 0", &["1GiB", "--force"]),
    ] {
        assert!(parse(line).is_ok(), "{line}");
        options.iter().for_each(|option| assert!(parse(&format!("{line} {option}")).is_err(), "{line} {option}"));
    }
}

#[test]
fn a_batch_size_may_have_a_unit() {
    for line in ["topic create t --batch-bytes-max", "topic alter t --batch-bytes-max", "append t --batch-bytes"] {
        assert_eq!(meaning(&format!("{line}=16MiB")), meaning(&format!("{line}=16777216")));
        for size in ["4GiB", "0B", "none", "-1", "MiB"] {
            assert!(parse(&format!("{line}={size}")).is_err(), "{line}={size}");
        }
    }
}

#[test]
fn every_duration_option_accepts_the_same_spellings_and_only_linger_needs_no_unit() {
    for line in [
        "status --timeout=?",
        "append t --linger=?",
        "backup b --keep=?",
        "bench append --linger=?",
        "bench append --duration=? --warmup=?",
        "bench failover --pause=?",
        "bench idle --duration=?",
        "bench read --duration=?",
        "certificate authority --valid=?",
        "lock l --wait=? --lease=? -- true",
        "topic create t --retention=?",
        "up --faults kill --fault-every=? --fault-for=?",
        "user token --for=?",
    ] {
        let with = |value| line.replace('?', value);
        for spelling in ["1.5s", "1s500ms", "1500msec"] {
            assert_eq!(meaning(&with(spelling)), meaning(&with("1500ms")));
        }
        for (bare, spelled) in [("1500", "1500ms"), ("0", "0s")] {
            match line.contains("--linger") {
                true => assert_eq!(meaning(&with(bare)), meaning(&with(spelled))),
                false => assert!(parse(&with(bare)).is_err(), "{line}"),
            }
        }
    }
}
