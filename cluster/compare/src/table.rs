//! The outcome as a table for people.

use crate::load::{Latency, Measured};
use crate::outcome::{medians, Failover, Figure, Outcome, Pairing, Reads};
use crate::rows::{Row, ROWS};
use crate::statistics::{median, ratio, Ratio};
use std::collections::BTreeSet;

const HEADS: [&str; 12] = [
    "",
    "records/s",
    "CPU µs/record",
    "disk B/record",
    "client µs/record",
    "p50 ms",
    "p99 ms",
    "p99.9 ms",
    "stolen",
    "Balsa/it",
    "round by round",
    "p99 Balsa/it",
];

/// The whole text, with what was skipped and what failed at its end.
pub fn text(outcome: &Outcome) -> String {
    let mut text = String::new();
    for row in ROWS {
        if outcome.of_row(row.key).next().is_some() {
            text += &format!("{}: {}\n{}\n", row.key, row.title, lines(&row_cells(outcome, row)));
        }
    }
    if !outcome.failovers.is_empty() {
        text += &format!("failover: kill -9 of the leader, to the next acknowledged append\n{}\n", {
            lines(&failover_cells(&outcome.failovers))
        });
    }
    if !outcome.reads.is_empty() {
        text += &format!("reads: one consumer, from the disk\n{}\n", lines(&reads_cells(&outcome.reads)));
    }
    for figures in outcome.figures.chunk_by(|one, next| one.study == next.study) {
        text += &format!("{}\n{}\n", figures[0].study, lines(&study_cells(figures)));
    }
    for (who, why) in &outcome.skipped {
        text += &format!("skipped: {who}: {why}\n");
    }
    for (who, why) in &outcome.failed {
        text += &format!("failed: {who}: {why}\n");
    }
    text
}

fn row_cells(outcome: &Outcome, row: &Row) -> Vec<Vec<String>> {
    let mut cells = vec![HEADS.map(String::from).to_vec()];
    let ours = outcome.of_row(row.key).flat_map(|pairing| &pairing.rounds).map(|round| &round.balsa);
    if let Some(ours) = medians(ours) {
        let name = format!("Balsa {}", outcome.balsa_version);
        cells.push([vec![name], figures(&ours)].concat());
    }
    cells.extend(outcome.of_row(row.key).filter_map(pairing_cells));
    cells
}

fn pairing_cells(pairing: &Pairing) -> Option<Vec<String>> {
    let theirs = medians(pairing.rounds.iter().map(|round| &round.peer))?;
    let rate = pairing.ratio(|one| one.records_per_s)?;
    let p99 = pairing.ratio(|one| one.latency.p99_ms)?;
    let compared = vec![times(rate.of_medians), spread(&rate), times(p99.of_medians)];
    Some([vec![pairing.peer.label()], figures(&theirs), compared].concat())
}

fn failover_cells(failovers: &[Failover]) -> Vec<Vec<String>> {
    let mut cells = vec![["", "median s", "least", "greatest", "kills"].map(String::from).to_vec()];
    for failover in failovers {
        let seconds = || failover.seconds.iter().copied();
        let Some(middle) = median(seconds()) else { continue };
        let (least, greatest) = (seconds().fold(f64::INFINITY, f64::min), seconds().fold(0.0, f64::max));
        let figures = [middle, least, greatest].map(|figure| format!("{figure:.2}"));
        cells.push([vec![failover.who.label()], figures.to_vec(), vec![failover.seconds.len().to_string()]].concat());
    }
    cells
}

fn reads_cells(reads: &[Reads]) -> Vec<Vec<String>> {
    let heads = ["", "disk GB/s", "Balsa GB/s", "Balsa/disk", "rounds"];
    let mut cells = vec![heads.map(String::from).to_vec()];
    for one in reads {
        let column = |at: usize| median(one.rounds.iter().map(|round| round[at] / 1e9));
        let pairs: Vec<(f64, f64)> = one.rounds.iter().map(|&[disk, balsa]| (balsa, disk)).collect();
        let figures = [column(0), column(1), ratio(&pairs).map(|ratio| ratio.of_medians)];
        let figures: Option<Vec<String>> = figures.into_iter().map(|figure| Some(format!("{:.2}", figure?))).collect();
        let Some(figures) = figures else { continue };
        cells.push(
            [vec![format!("{} B records", one.record_bytes)], figures, vec![one.rounds.len().to_string()]].concat(),
        );
    }
    cells
}

/// Lines and columns are in the order of their first figure. Two columns also get their ratio.
fn study_cells(figures: &[Figure]) -> Vec<Vec<String>> {
    let columns = distinct(figures.iter().map(|figure| &figure.column));
    let mut cells = vec![[vec![String::new()], columns.clone()].concat()];
    if let [first, second] = &columns[..] {
        cells[0].push(format!("{first}/{second}"));
    }
    for name in distinct(figures.iter().map(|figure| &figure.name)) {
        let cell = |column: &String| figures.iter().find(|figure| figure.name == name && figure.column == *column);
        let medians = Vec::from_iter(columns.iter().map(|column| median(cell(column)?.values.iter().copied())));
        let mut line = vec![name];
        line.extend(medians.iter().map(|median| median.map(rounded).unwrap_or_default()));
        if let [Some(first), Some(second)] = medians[..] {
            line.push(times(first / second));
        }
        cells.push(line);
    }
    cells
}

fn distinct<'a>(all: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    all.filter(|one| seen.insert(*one)).cloned().collect()
}

/// A figure of any size, to about three digits or more.
pub fn rounded(figure: f64) -> String {
    if figure.is_finite() && figure >= 100.0 {
        grouped(figure)
    } else {
        times(figure)
    }
}

fn figures(measured: &Measured) -> Vec<String> {
    let micros = |us: f64| if us < 10.0 { format!("{us:.2}") } else { format!("{us:.1}") };
    let costs = vec![
        micros(measured.cpu_us_per_record()),
        grouped(measured.written_bytes_per_record),
        micros(measured.client_cpu_us_per_record),
    ];
    let Latency { p50_ms, p99_ms, p999_ms } = measured.latency;
    let latency = [p50_ms, p99_ms, p999_ms].map(|ms| if ms.is_nan() { "-".to_string() } else { format!("{ms:.2}") });
    let stolen = format!("{:.0} %", measured.stolen_part * 100.0);
    [vec![grouped(measured.records_per_s)], costs, latency.to_vec(), vec![stolen]].concat()
}

fn spread(ratio: &Ratio) -> String {
    format!("{} to {}", times(ratio.least), times(ratio.greatest))
}

fn times(ratio: f64) -> String {
    if ratio.is_nan() {
        "-".to_string()
    } else if ratio < 10.0 {
        format!("{ratio:.2}")
    } else {
        format!("{ratio:.1}")
    }
}

/// A rate with commas between thousands.
pub fn grouped(rate: f64) -> String {
    let digits = format!("{rate:.0}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Columns as wide as what is in them: names to the left, figures to the right.
fn lines(cells: &[Vec<String>]) -> String {
    let columns = cells.iter().map(Vec::len).max().unwrap_or(0);
    let wide = |column: usize| cells.iter().filter_map(|line| line.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| wide(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for line in cells {
        let mut told = format!("  {:<width$}", line[0], width = widths[0]);
        for (cell, width) in line.iter().zip(&widths).skip(1) {
            told += &format!("  {cell:>width$}");
        }
        text += told.trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Options;
    use crate::outcome::{Round, Who};

    fn measured(records_per_s: f64, p99_ms: f64) -> Measured {
        let latency = Latency { p50_ms: p99_ms / 2.0, p99_ms, p999_ms: p99_ms * 5.0 };
        Measured {
            records_per_s,
            latency,
            cpu_s_per_100k: 2.5,
            written_bytes_per_record: 1200.0,
            client_cpu_us_per_record: 4.5,
            stolen_part: 0.08,
        }
    }

    fn figure(name: &str, column: &str, values: &[f64]) -> Figure {
        Figure { study: "queues", name: name.to_string(), column: column.to_string(), values: values.to_vec() }
    }

    fn outcome() -> Outcome {
        let who = |key, title, version: &str, syncs| Who { key, title, version: version.to_string(), syncs };
        let round = |balsa, peer| Round { balsa: measured(balsa, 2.0), peer: measured(peer, 8.0) };
        let pairing = |peer, rounds| Pairing { row: &ROWS[0], peer, rounds };
        Outcome {
            balsa_version: "0.1.0".to_string(),
            pairings: vec![
                pairing(who("etcd", "etcd", "3.4.23", true), vec![round(30_000.0, 10_000.0), round(20_000.0, 5_000.0)]),
                pairing(who("kafka-default", "Kafka", "4.4.0", false), vec![round(1_234_567.0, 100_000.0)]),
                pairing(who("kafka", "Kafka", "4.4.0", true), vec![]),
            ],
            failovers: vec![Failover { who: who("etcd", "etcd", "3.4.23", true), seconds: vec![1.5, 1.25, 2.0] }],
            reads: vec![Reads { record_bytes: 100, rounds: vec![[2e9, 9e8], [2.5e9, 1.2e9], [2.2e9, 9e8]] }],
            figures: vec![
                figure("accepts/s", "Balsa", &[9_000.0, 3_000.0, 4_000.0]),
                figure("idle CPU, %", "Balsa", &[2.5]),
                figure("accepts/s", "Kafka", &[80.0]),
            ],
            skipped: vec![("the other Balsa".to_string(), "name its binary with --other-balsa".to_string())],
            failed: vec![],
        }
    }

    #[test]
    fn the_table_reads_like_this() {
        let expected = "\
unary-64: single records of 100 B, one call each, 64 in flight
                               records/s  CPU µs/record  disk B/record  client µs/record  p50 ms  p99 ms  p99.9 ms  stolen  Balsa/it  round by round  p99 Balsa/it
  Balsa 0.1.0                     30,000           25.0          1,200              4.50    1.00    2.00     10.00     8 %
  etcd 3.4.23                      7,500           25.0          1,200              4.50    4.00    8.00     40.00     8 %      3.33    3.00 to 4.00          0.25
  Kafka 4.4.0 (does not sync)    100,000           25.0          1,200              4.50    4.00    8.00     40.00     8 %      12.3    12.3 to 12.3          0.25

failover: kill -9 of the leader, to the next acknowledged append
               median s  least  greatest  kills
  etcd 3.4.23      1.50   1.25      2.00      3

reads: one consumer, from the disk
                 disk GB/s  Balsa GB/s  Balsa/disk  rounds
  100 B records       2.20        0.90        0.41       3

queues
               Balsa  Kafka  Balsa/Kafka
  accepts/s    4,000   80.0         50.0
  idle CPU, %   2.50

skipped: the other Balsa: name its binary with --other-balsa
";
        assert_eq!(text(&outcome()), expected);
    }

    #[test]
    fn json_holds_every_round() {
        let json = outcome().json(&Options::by_default());
        assert_eq!(json["seconds"], 5);
        assert_eq!(json["rows"][0]["rounds"].as_array().map(Vec::len), Some(2));
        assert_eq!(json["rows"][0]["peer_median"]["records_per_s"], 7_500.0);
        assert_eq!(json["rows"][0]["peer_median"]["written_bytes_per_record"], 1200.0);
        assert_eq!(json["rows"][0]["rounds"][0]["balsa"]["client_cpu_us_per_record"], 4.5);
        assert_eq!(json["rows"][1]["syncs"], false);
        assert!(json["rows"][2]["ratio"].is_null());
        assert_eq!(json["failover"][0]["median_s"], 1.5);
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(["7", "70", "700", "7,000", "1,234,567"], [7.0, 70.0, 700.0, 7e3, 1_234_567.0].map(grouped));
    }
}
