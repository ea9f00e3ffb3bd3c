//! The options, and what `--help` says of them.

use crate::load::Timing;
use crate::peers;
use crate::rows;
use crate::studies;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Compare Balsa with its peers: three nodes each, the same load, the same disk and cores, turn by turn
#[derive(Debug, Parser)]
#[command(name = "balsa-compare", version, args_conflicts_with_subcommands = true)]
#[command(after_help = "\
For each peer its cluster and Balsa's are started, and loaded in turns, round by round; then both are killed and their data
removed. The table goes to standard output, progress to standard error. A peer that is not installed is named and skipped.

Peers: bound, etcd, kafka, kafka-default. The last one acknowledges before it syncs.
instant and instant-etcd respond at once and store nothing, which shows a row's ceiling with Balsa's calls and with etcd's.
A second Balsa can be the peer: balsa-one has one partition and no index, and balsa-other runs the binary given by --other-balsa.
Rows:  unary-64, unary-1000, one, stream-64, stream-1000, batch-100, kib-batch, keys-64, keys-1000, watch-1000, swap-64,
lookup-64, kafka-100, kafka-1024, kafka-100-large, kafka-1024-large, kafka-read-100, kafka-read-1024, rdkafka-keys, rdkafka,
e2e-keys, e2e.
With a client that costs little CPU time: cheap-keys-64, cheap-keys-1000, cheap-watch-1000, cheap-lookup-64,
cheap-produce-keys, cheap-produce-small, cheap-produce-medium, cheap-produce-large, cheap-consume.
Studies: archive, compaction-memory, compaction-latency, compaction-steady, distance-bulk, distance-partition, distance-put,
distance-consumer, distance-transaction, distance-copy, groups, keys-small, keys-large, large-records, queues, schemas, threads,
transactions. compaction, distance and keys select all studies that begin with that word.

Examples:
  balsa-compare --balsa target/dist/balsa
  balsa-compare --only etcd,bound --rows unary-64,stream-64
  balsa-compare --only kafka --kafka JARS --partitions 100 --rows rdkafka-keys,e2e-keys
  balsa-compare --only balsa-one --partitions 100 --rows stream-1000
  balsa-compare --rounds 1 --jvm-warmup 0         a quick check, too short to be reliable
  balsa-compare --failover                        write downtime after kill -9 of the leader
  balsa-compare --reads                           read throughput, compared with the raw disk
  balsa-compare --study large-records             small appends beside records of 10 MB
  balsa-compare -o json > comparison.json

Exit codes: 0 done, 1 a peer or Balsa failed (the rest is still measured), 2 wrong usage, 130 interrupted. cluster/compare/README.md
explains the results and their limits.")]
pub struct CommandLine {
    #[command(flatten)]
    pub options: Options,
    #[command(subcommand)]
    pub hidden: Option<Hidden>,
}

/// What one comparison is to do.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Peers to compare with, separated by commas [default: all]
    #[arg(long, value_name = "PEERS", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(peers::KEYS), hide_possible_values = true)]
    pub only: Vec<String>,
    /// Rows of the table, separated by commas [default: all]
    #[arg(long, value_name = "ROWS", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(rows::keys()), hide_possible_values = true)]
    pub rows: Vec<String>,
    /// Rounds; in each, both sides are measured once. With --failover, kills for each peer
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// How long to measure, each time
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3600))]
    pub seconds: u32,
    /// How long to load before measuring, each time
    #[arg(long, default_value_t = 1, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(0..=3600))]
    pub warmup: u32,
    /// How long to load Kafka before its first row; a quarter of it before each later row
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(0..=3600))]
    pub jvm_warmup: u32,
    /// A property of librdkafka's producer, for both sides; may be repeated
    #[arg(short = 'X', long, value_name = "NAME=VALUE", value_parser = property)]
    pub producer_property: Vec<(String, String)>,
    /// Connections that each load is spread over, fewer if less is in flight
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub connections: u32,
    /// Partitions of Balsa's and Kafka's topics, and of the bound; etcd has one log
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub partitions: u32,
    /// Give Balsa's topics a key index; those of swap-64 and lookup-64 always have one
    #[arg(long)]
    pub index: bool,
    /// Connect the clients of the swap and lookup rows to all nodes in turn, not only to the leader
    #[arg(long)]
    pub all_nodes: bool,
    /// Measure from kill -9 of the leader to the next acknowledged append, and nothing else
    #[arg(long)]
    pub failover: bool,
    /// Measure how fast one consumer reads a partition from the disk, beside the disk alone, and nothing else
    #[arg(long, conflicts_with = "failover")]
    pub reads: bool,
    /// Run this study, and nothing else
    #[arg(long, value_name = "STUDY", conflicts_with_all = ["failover", "reads", "rows", "rounds", "seconds", "warmup", "partitions"], value_parser = clap::builder::PossibleValuesParser::new(studies::choices()), hide_possible_values = true)]
    pub study: Option<String>,
    /// Run the study at a tiny size, which only shows that it works
    #[arg(long, requires = "study")]
    pub quick: bool,
    /// Multiply the amount of data in the studies archive, compaction and keys
    #[arg(long, default_value_t = 1.0, value_name = "FACTOR", requires = "study", value_parser = factor)]
    pub scale: f64,
    /// What to print
    #[arg(short, long, default_value = "text", value_name = "FORMAT")]
    pub output: Format,
    /// Directory on the disk to compare on [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Keep data and logs
    #[arg(long)]
    pub keep: bool,
    #[command(flatten)]
    pub programs: Programs,
}

/// Where programs are, when not where they are looked for.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Programs")]
pub struct Programs {
    /// Balsa [default: beside this program, or on PATH]
    #[arg(long, value_name = "PATH")]
    pub balsa: Option<PathBuf>,
    /// A second Balsa binary, for the peer balsa-other
    #[arg(long, value_name = "PATH")]
    pub other_balsa: Option<PathBuf>,
    /// etcd [default: on PATH]
    #[arg(long, value_name = "PATH")]
    pub etcd: Option<PathBuf>,
    /// Directory with Kafka's jars
    #[arg(long, value_name = "DIR")]
    pub kafka: Option<PathBuf>,
    /// rclone, for the study archive [default: on PATH]
    #[arg(long, value_name = "PATH")]
    pub rclone: Option<PathBuf>,
    /// This program, for tests, in which another one runs.
    #[arg(skip)]
    pub compare: Option<PathBuf>,
}

impl Programs {
    /// This program, which is also the bound and the instant server.
    pub fn own(&self) -> PathBuf {
        self.compare.clone().or_else(|| std::env::current_exe().ok()).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table for people
    Text,
    /// One object, with every single measurement
    Json,
}

/// What the program starts itself as.
#[derive(Debug, Subcommand)]
pub enum Hidden {
    /// One node of the bound
    #[command(hide = true)]
    BoundNode {
        #[arg(long)]
        listen: SocketAddr,
        #[arg(long)]
        file: PathBuf,
        #[arg(long, default_value_t = 1)]
        partitions: usize,
        /// The other two, if this is the first
        #[arg(long, num_args = 2)]
        followers: Vec<SocketAddr>,
    },
    /// The server of the peers instant and instant-etcd
    #[command(hide = true)]
    InstantServer {
        #[arg(long)]
        grpc: SocketAddr,
        #[arg(long, required = true, value_delimiter = ',')]
        brokers: Vec<SocketAddr>,
        #[arg(long)]
        partitions: u32,
    },
}

fn property(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    rdkafka::ClientConfig::new().set(name, value).create_native_config().map_err(|error| error.to_string())?;
    Ok((name.to_string(), value.to_string()))
}

fn factor(text: &str) -> Result<f64, String> {
    let factor = text.parse().ok().filter(|factor| (0.01..=100.0).contains(factor));
    factor.ok_or_else(|| "expected a number from 0.01 to 100".to_string())
}

impl Options {
    pub fn timing(&self) -> Timing {
        Timing { warmup: Duration::from_secs(self.warmup.into()), measured: Duration::from_secs(self.seconds.into()) }
    }

    pub fn wants_peer(&self, key: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == key)
    }

    pub fn wants_row(&self, key: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|row| row == key)
    }

    /// What no argument at all means.
    pub fn by_default() -> Options {
        CommandLine::parse_from(["balsa-compare"]).options
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_options_are_sound() {
        CommandLine::command().debug_assert();
        let options = Options::by_default();
        assert!(options.wants_peer("etcd") && options.wants_row("one"));
        assert_eq!((options.rounds, options.seconds), (5, 5));
    }

    #[test]
    fn help_names_every_peer_row_and_study() {
        let help = CommandLine::command().render_long_help().to_string();
        for key in peers::KEYS.iter().chain(&rows::keys()).chain(&studies::choices()) {
            assert!(help.contains(key), "--help does not tell of {key}");
        }
    }

    #[test]
    fn an_unknown_peer_is_refused() {
        assert!(CommandLine::try_parse_from(["balsa-compare", "--only", "etcd,redis"]).is_err());
    }
}
