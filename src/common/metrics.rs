//! A node's counters, gauges and histograms.
//!
//! Each update is one relaxed atomic operation, so every value is exact, but two values may be from slightly different
//! moments. Values that can be computed at scrape time, such as the number of partitions led here, are not kept here.
//!
//! To add a metric, add a field here and a line in `src/http/table.rs`, and regenerate `docs/reference/metrics.md`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The compaction of the partitions that a node leads.
#[derive(Debug, Default)]
pub struct CompactionCounts {
    /// Finished passes.
    pub passes: Counter,
    pub read_bytes: Counter,
    pub written_bytes: Counter,
    /// By passes that wrote more than they replaced.
    pub grown_bytes: Counter,
}

/// The transactions that a node has coordinated.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    pub committed: Counter,
    pub aborted: Counter,
    /// These also count as aborted.
    pub timed_out: Counter,
}

/// The waits for one kind of client quota.
#[derive(Debug, Default)]
pub struct ThrottleCounts {
    pub waits: Counter,
    pub waited_ms: Counter,
}

/// All that a node counts.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Connections of clients that are open.
    pub connections: Gauge,
    /// When this node's certificate ends, in milliseconds since 1970; zero if it has none.
    pub certificate_end_ms: Gauge,
    /// Bytes are those of the batches that came to be appended, records those that were acknowledged.
    pub appends: Requests,
    /// Bytes and records are those that went to readers.
    pub reads: Requests,
    pub keys: KeyRequests,
    /// For producing and for consuming.
    pub throttled: [ThrottleCounts; 2],
    pub compaction: CompactionCounts,
    pub transactions: TransactionCounts,
    /// Changes of leader that this node has observed, in all Raft groups of the cluster.
    pub leader_changes: Counter,
    /// Each write to the journal, with its sync.
    pub journal_syncs: Durations,
    /// The entries in those writes.
    pub journal_bytes: Counter,
    /// Milliseconds in which a loop of the driver had no turn, by [`Cause`]. Less than a tenth of a second counts for
    /// none.
    pub stood_still_ms: [Counter; Cause::ALL.len()],
}

/// Requests of one kind.
#[derive(Debug, Default)]
pub struct Requests {
    /// Requests that came, whatever became of them.
    pub requests: Counter,
    pub bytes: Counter,
    pub records: Counter,
    /// What failed, by [`Failure`].
    pub failures: [Counter; Failure::ALL.len()],
    /// How long it took to do what did not fail.
    pub durations: Durations,
}

impl Requests {
    /// So many failed alike.
    pub fn failed(&self, failure: Failure, times: u64) {
        self.failures[failure as usize].add(times);
    }
}

/// Requests to the key-value store.
#[derive(Debug, Default)]
pub struct KeyRequests {
    /// By [`KeyOperation`], including failed requests.
    pub requests: [Counter; KeyOperation::NAMES.len()],
    /// By [`Failure`].
    pub failures: [Counter; Failure::ALL.len()],
    /// Of successful requests.
    pub durations: Durations,
}

/// A transaction counts as a write if either of its branches writes.
#[derive(Clone, Copy, Debug)]
pub enum KeyOperation {
    Read,
    Write,
    Lease,
}

impl KeyOperation {
    /// In the order of the enum.
    pub const NAMES: [&'static str; 3] = ["read", "write", "lease"];
}

/// The reason for a failure, as operators need it. Clients get more detailed errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// A client error: every node would reject the request.
    Refused,
    NoLeader,
    NoQuorum,
    /// It may have happened.
    TimedOut,
    Overloaded,
    DiskFull,
    /// Stored data is damaged, or can't be read.
    Corruption,
    ShuttingDown,
}

impl Failure {
    /// Each with its name, in the order of the enum.
    pub const ALL: [(Failure, &'static str); 8] = [
        (Failure::Refused, "refused"),
        (Failure::NoLeader, "no_leader"),
        (Failure::NoQuorum, "no_quorum"),
        (Failure::TimedOut, "timed_out"),
        (Failure::Overloaded, "overloaded"),
        (Failure::DiskFull, "disk_full"),
        (Failure::Corruption, "corruption"),
        (Failure::ShuttingDown, "shutting_down"),
    ];
}

/// Why a node stalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// It computed something on the threads that serve.
    Work,
    /// It got no processor time.
    Machine,
}

impl Cause {
    /// Each with its name, in the order of the enum.
    pub const ALL: [(Cause, &'static str); 2] = [(Cause::Work, "work"), (Cause::Machine, "machine")];
}

/// A number that only rises.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to it.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// What it has come to.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How many there are now.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// There is one more.
    pub fn rise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// There are so many.
    pub fn set(&self, count: u64) {
        self.0.store(count, Ordering::Relaxed);
    }

    /// There is one less.
    pub fn fall(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    /// How many there are.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How long things took: a histogram.
#[derive(Debug, Default)]
pub struct Durations {
    /// By the first bound that is not exceeded; the last is for what exceeds all.
    buckets: [Counter; Durations::BOUNDS_US.len() + 1],
    sum_ns: Counter,
}

impl Durations {
    /// Upper bounds of the buckets, in microseconds: from an append that is alone on a fast disk to a sync that hangs.
    pub const BOUNDS_US: [u64; 17] = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
        5_000_000, 10_000_000, 30_000_000,
    ];

    /// So many things took so long each.
    pub fn add(&self, duration: Duration, times: u64) {
        let us = duration.as_nanos().div_ceil(1_000) as u64;
        let bucket = Durations::BOUNDS_US.partition_point(|bound| *bound < us);
        self.buckets[bucket].add(times);
        self.sum_ns.add(duration.as_nanos() as u64 * times);
    }

    /// The sum in seconds, and the count of each bucket. The last bucket has no upper bound.
    #[must_use]
    pub fn get(&self) -> (f64, [u64; Durations::BOUNDS_US.len() + 1]) {
        (self.sum_ns.get() as f64 / 1e9, std::array::from_fn(|bucket| self.buckets[bucket].get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        let durations = Durations::default();
        durations.add(Duration::ZERO, 1);
        durations.add(Duration::from_micros(100), 2);
        durations.add(Duration::from_nanos(100_001), 4);
        durations.add(Duration::from_secs(30), 1);
        durations.add(Duration::from_secs(31), 3);
        let (seconds, buckets) = durations.get();
        assert_eq!((buckets[0], buckets[1], buckets[16], buckets[17]), (3, 4, 1, 3));
        assert_eq!(buckets.iter().sum::<u64>(), 11);
        assert!((seconds - 123.000_600_004).abs() < 1e-6, "{seconds}");
    }

    #[test]
    fn each_failure_has_its_place() {
        let requests = Requests::default();
        for (place, (failure, name)) in Failure::ALL.into_iter().enumerate() {
            requests.failed(failure, place as u64 + 1);
            assert_eq!(requests.failures[place].get(), place as u64 + 1, "{name}");
        }
    }

    #[test]
    fn labels_and_buckets_are_those_that_dashboards_know() {
        let names = "refused no_leader no_quorum timed_out overloaded disk_full corruption shutting_down";
        assert_eq!(Failure::ALL.map(|(_, name)| name).join(" "), names);
        assert_eq!(Cause::ALL.map(|(cause, name)| (cause as usize, name)), [(0, "work"), (1, "machine")]);
        let seconds = Durations::BOUNDS_US.map(|us| (us as f64 / 1e6).to_string()).join(" ");
        assert_eq!(seconds, "0.0001 0.00025 0.0005 0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 2.5 5 10 30");
    }
}
