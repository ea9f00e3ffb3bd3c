//! What was seen: every single measurement, in the order of the table.

use crate::command_line::Options;
use crate::load::{Latency, Measured};
use crate::rows::Row;
use crate::statistics::{median, ratio, Ratio};
use serde_json::{json, Value};

/// Who was compared, by name and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Who {
    pub key: &'static str,
    pub title: &'static str,
    pub version: String,
    pub syncs: bool,
}

impl Who {
    /// As the table names it.
    pub fn label(&self) -> String {
        let name = [self.title, &self.version].join(" ");
        let name = name.trim_end();
        if self.syncs {
            name.to_string()
        } else {
            format!("{name} (does not sync)")
        }
    }
}

/// One round: both sides, measured one right after the other.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    pub balsa: Measured,
    pub peer: Measured,
}

/// The rounds of one row with one peer.
#[derive(Debug)]
pub struct Pairing {
    pub row: &'static Row,
    pub peer: Who,
    pub rounds: Vec<Round>,
}

/// How long nobody could write, of one peer.
#[derive(Debug)]
pub struct Failover {
    pub who: Who,
    pub seconds: Vec<f64>,
}

/// How fast one consumer read records of one size, batches of a hundred.
#[derive(Debug)]
pub struct Reads {
    pub record_bytes: usize,
    /// Bytes a second in each round: the disk alone, Balsa.
    pub rounds: Vec<[f64; 2]>,
}

/// One cell in the table of a study.
#[derive(Debug)]
pub struct Figure {
    pub study: &'static str,
    /// The line, with its unit.
    pub name: String,
    /// A system, or a variant of the load.
    pub column: String,
    /// The table shows their median.
    pub values: Vec<f64>,
}

/// All that one run has seen so far.
#[derive(Debug, Default)]
pub struct Outcome {
    pub balsa_version: String,
    pub pairings: Vec<Pairing>,
    pub failovers: Vec<Failover>,
    pub reads: Vec<Reads>,
    pub figures: Vec<Figure>,
    /// Those that are not here, with what to do.
    pub skipped: Vec<(String, String)>,
    /// Those that did not do what they should.
    pub failed: Vec<(String, String)>,
}

/// Medians of several measurements, figure by figure.
pub fn medians<'a>(measured: impl Iterator<Item = &'a Measured> + Clone) -> Option<Measured> {
    Some(Measured {
        records_per_s: median(measured.clone().map(|one| one.records_per_s))?,
        latency: Latency {
            p50_ms: median(measured.clone().map(|one| one.latency.p50_ms))?,
            p99_ms: median(measured.clone().map(|one| one.latency.p99_ms))?,
            p999_ms: median(measured.clone().map(|one| one.latency.p999_ms))?,
        },
        cpu_s_per_100k: median(measured.clone().map(|one| one.cpu_s_per_100k))?,
        written_bytes_per_record: median(measured.clone().map(|one| one.written_bytes_per_record))?,
        client_cpu_us_per_record: median(measured.clone().map(|one| one.client_cpu_us_per_record))?,
        stolen_part: median(measured.map(|one| one.stolen_part))?,
    })
}

impl Pairing {
    /// A figure of Balsa's to the peer's.
    pub fn ratio(&self, figure: impl Fn(&Measured) -> f64) -> Option<Ratio> {
        let pairs: Vec<(f64, f64)> =
            self.rounds.iter().map(|round| (figure(&round.balsa), figure(&round.peer))).collect();
        ratio(&pairs)
    }
}

impl Outcome {
    /// The pairings of a row that have at least one round.
    pub fn of_row<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Pairing> + Clone + 'a {
        self.pairings.iter().filter(move |pairing| pairing.row.key == key && !pairing.rounds.is_empty())
    }

    /// The whole of it, for programs.
    pub fn json(&self, options: &Options) -> Value {
        let told = |those: &[(String, String)]| -> Vec<Value> {
            those.iter().map(|(who, why)| json!({ "who": who, "why": why })).collect()
        };
        json!({
            "balsa": self.balsa_version,
            "rounds": options.rounds, "seconds": options.seconds, "warmup": options.warmup,
            "connections": options.connections, "partitions": options.partitions, "index": options.index,
            "jvm_warmup": options.jvm_warmup,
            "librdkafka": crate::librdkafka::version(), "producer_properties": options.producer_property,
            "rows": self.pairings.iter().map(pairing_json).collect::<Vec<_>>(),
            "failover": self.failovers.iter().map(failover_json).collect::<Vec<_>>(),
            "reads": self.reads.iter().map(reads_json).collect::<Vec<_>>(),
            "figures": self.figures.iter().map(figure_json).collect::<Vec<_>>(),
            "skipped": told(&self.skipped),
            "failed": told(&self.failed),
        })
    }
}

fn pairing_json(pairing: &Pairing) -> Value {
    let load = &pairing.row.load;
    let rounds: Vec<Value> = pairing
        .rounds
        .iter()
        .map(|round| json!({ "balsa": measured_json(&round.balsa), "peer": measured_json(&round.peer) }))
        .collect();
    let ratio = pairing.ratio(|one| one.records_per_s);
    json!({
        "row": pairing.row.key, "in_flight": load.in_flight, "batch": load.batch, "record_bytes": load.record_bytes,
        "peer": pairing.peer.key, "version": pairing.peer.version, "syncs": pairing.peer.syncs,
        "balsa_median": medians(pairing.rounds.iter().map(|round| &round.balsa)).as_ref().map(measured_json),
        "peer_median": medians(pairing.rounds.iter().map(|round| &round.peer)).as_ref().map(measured_json),
        "ratio": ratio.map(|ratio| json!({
            "of_medians": ratio.of_medians, "least": ratio.least, "greatest": ratio.greatest,
        })),
        "rounds": rounds,
    })
}

fn measured_json(measured: &Measured) -> Value {
    let Latency { p50_ms, p99_ms, p999_ms } = measured.latency;
    json!({
        "records_per_s": measured.records_per_s, "p50_ms": p50_ms, "p99_ms": p99_ms, "p999_ms": p999_ms,
        "cpu_s_per_100k": measured.cpu_s_per_100k, "stolen_part": measured.stolen_part,
        "cpu_us_per_record": measured.cpu_us_per_record(),
        "written_bytes_per_record": measured.written_bytes_per_record,
        "client_cpu_us_per_record": measured.client_cpu_us_per_record,
    })
}

fn failover_json(failover: &Failover) -> Value {
    json!({
        "who": failover.who.key, "version": failover.who.version,
        "median_s": median(failover.seconds.iter().copied()), "seconds": failover.seconds,
    })
}

fn figure_json(figure: &Figure) -> Value {
    json!({
        "study": figure.study, "name": figure.name, "column": figure.column,
        "median": median(figure.values.iter().copied()), "values": figure.values,
    })
}

fn reads_json(reads: &Reads) -> Value {
    let rounds =
        reads.rounds.iter().map(|[disk, balsa]| json!({ "disk_bytes_per_s": disk, "balsa_bytes_per_s": balsa }));
    json!({ "record_bytes": reads.record_bytes, "rounds": rounds.collect::<Vec<_>>() })
}
