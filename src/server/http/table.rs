//! What `/metrics` shows: each name, what it means, and where its number comes from.
//!
//! `docs/monitoring.md` has the same names; `tests/nodes/monitoring` holds the two together. Names, units and types are as
//! Prometheus' users expect them: base units, `_total` behind counters (which the encoder puts there), few labels.

use crate::common::clock::Clock;
use crate::common::ids::{NodeId, TimestampMs};
use crate::common::metrics::{Cause, Durations, Failure, Metrics, Requests};
use crate::common::usage::Usage;
use crate::group::driver::DriverStatus;
use crate::server::service::{Figures, NamedFigures, PartitionFigures, TopicHere};
use prometheus_client::encoding::{prometheus_text, text, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::atomic::AtomicU64;

/// How the numbers are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    /// What Prometheus asks for.
    OpenMetrics,
    /// What came before it, and what people and `promtool check metrics` read.
    Prometheus,
}

impl Format {
    /// The one that suits whoever accepts these types.
    pub fn accepted_by(accepted: &str) -> Format {
        match accepted.contains("application/openmetrics-text") {
            true => Format::OpenMetrics,
            false => Format::Prometheus,
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Prometheus => prometheus_text::CONTENT_TYPE,
        }
    }

    fn write(self, registry: &Registry) -> String {
        let mut written = String::new();
        let outcome = match self {
            Format::OpenMetrics => text::encode(&mut written, registry),
            Format::Prometheus => prometheus_text::encode(&mut written, registry),
        };
        outcome.expect("a string takes all");
        written
    }
}

/// All that can be told; `figures` are there once the node serves.
pub(super) fn text(
    format: Format,
    metrics: &Metrics,
    started: TimestampMs,
    ready: bool,
    figures: Option<&Figures>,
) -> String {
    let mut table = Table(Registry::default());
    table.gauge("balsa_ready", "Whether the node serves and sees what it needs, as /readyz says", ready);
    table.gauge("balsa_client_connections", "Open connections of clients", metrics.connections.get());
    table.certificate(metrics.certificate_end_ms.get());
    table.appends(&metrics.appends);
    table.reads(&metrics.reads);
    let help = "Time that a group commit took to be written to the journal and synced";
    table.durations("balsa_journal_sync_duration_seconds", help, &metrics.journal_syncs);
    table.standstills(metrics);
    table.process(started);
    if let Some(figures) = figures {
        table.node(figures);
        table.partitions(&figures.partitions);
        table.peers(figures);
        table.topics(&figures.named);
        table.lags(&figures.named);
    }
    format.write(&table.0)
}

/// Stands for all that are not named. No topic can have this name.
const OTHERS: &str = "(others)";

/// Labels and their values.
type Labels = Vec<(&'static str, String)>;

struct Table(Registry);

impl Table {
    fn gauge(&mut self, name: &str, help: &str, value: impl Into<u64>) {
        self.0.register(name, help, ConstGauge::new(value.into()));
    }

    fn certificate(&mut self, end_ms: u64) {
        let left = match end_ms {
            0 => f64::INFINITY,
            end_ms => (end_ms as f64 - Clock::default().now().0 as f64) / 1e3,
        };
        let help = "Time until this node's certificate or one of its issuers expires, below zero if it has; infinite without TLS";
        self.0.register("balsa_certificate_remaining_seconds", help, ConstGauge::new(left));
    }

    /// Its name ends in `_total` when it is shown.
    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.0.register(name, help, ConstCounter::new(value));
    }

    fn gauges(&mut self, name: &str, help: &str, values: impl Iterator<Item = (Labels, u64)>) {
        let family = Family::<Labels, Gauge>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        self.0.register(name, help, family);
    }

    fn counters(&mut self, name: &str, help: &str, values: impl Iterator<Item = (Labels, u64)>) {
        let family = Family::<Labels, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.0.register(name, help, family);
    }

    /// A gauge for each peer.
    fn peer_gauge(&mut self, name: &str, help: &str, values: impl Iterator<Item = (NodeId, u64)>) {
        self.gauges(name, help, values.map(|(peer, value)| (of_peer(peer), value)));
    }

    fn failures(&mut self, name: &str, help: &str, requests: &Requests) {
        let reasons = Failure::ALL.iter().map(|(_, reason)| vec![("reason", (*reason).to_owned())]);
        self.counters(name, help, reasons.zip(requests.failures.iter().map(|count| count.get())));
    }

    fn standstills(&mut self, metrics: &Metrics) {
        let family = Family::<Labels, Counter<f64, AtomicU64>>::default();
        for ((_, cause), ms) in Cause::ALL.iter().zip(&metrics.stood_still_ms) {
            family.get_or_create(&vec![("cause", (*cause).to_owned())]).inc_by(ms.get() as f64 / 1e3);
        }
        let help = "Time in which the node did nothing for anybody, a tenth of a second or longer at once";
        self.0.register("balsa_standstill_seconds", help, family);
    }

    fn durations(&mut self, name: &str, help: &str, durations: &Durations) {
        let (sum, counts) = durations.get();
        let bounds = Durations::BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
        self.0.register(name, help, Histogram { sum, buckets: bounds.zip(counts).collect() });
    }

    fn appends(&mut self, appends: &Requests) {
        self.counter("balsa_append_requests", "Requests to append, whatever became of them", appends.requests.get());
        self.counter("balsa_append_bytes", "Bytes of the batches in them", appends.bytes.get());
        self.counter("balsa_append_records", "Records that were acknowledged", appends.records.get());
        self.failures("balsa_append_failures", "Batches that were not acknowledged", appends);
        let help = "Time from a batch's arrival to its acknowledgement";
        self.durations("balsa_append_duration_seconds", help, &appends.durations);
    }

    fn reads(&mut self, reads: &Requests) {
        self.counter("balsa_read_requests", "Reads that were begun, whatever became of them", reads.requests.get());
        self.counter("balsa_read_bytes", "Bytes of the batches that went to readers", reads.bytes.get());
        self.counter("balsa_read_records", "Records in them", reads.records.get());
        self.failures("balsa_read_failures", "Reads that failed", reads);
        let help = "Time that it took to find what one answer holds; waiting for new records is left out";
        self.durations("balsa_read_duration_seconds", help, &reads.durations);
    }

    /// The names that Prometheus' own libraries give to these.
    fn process(&mut self, started: TimestampMs) {
        let started = ConstGauge::new(started.0 as f64 / 1e3);
        self.0.register("process_start_time_seconds", "When the node started, since 1970", started);
        let Some(usage) = Usage::of_this_process() else { return };
        let cpu = ConstCounter::new(usage.cpu_us as f64 / 1e6);
        self.0.register("process_cpu_seconds", "Processor time of all threads", cpu);
        self.gauge("process_resident_memory_bytes", "Memory held by the process", usage.resident_bytes);
        self.counter("balsa_disk_written_bytes", "Bytes that the process handed to its disks", usage.written_bytes);
    }

    fn node(&mut self, figures: &Figures) {
        let labels: Labels = vec![
            ("version", env!("CARGO_PKG_VERSION").into()),
            ("level", figures.level.to_string()),
            ("node", figures.node.to_string()),
            ("cluster", figures.cluster.map(|cluster| cluster.to_string()).unwrap_or_default()),
        ];
        self.0.register(
            "balsa_build",
            "Version of the program, level of the cluster, and which node it is",
            Info::new(labels),
        );
        self.gauge("balsa_catalog_has_leader", "Whether this node sees a leader of the catalog", figures.catalog_led);
        let help = "What groups of consumers and their positions take, if this node has a replica of their log";
        self.gauge("balsa_consumers_bytes", help, figures.consumers_bytes);
        let Some(DriverStatus { disk, healing, differing, doubts, agreed, .. }) = &figures.status else { return };
        self.gauge("balsa_disk_free_bytes", "Bytes that can still be written to the node's disk", disk.free_bytes);
        self.gauge("balsa_disk_reserve_bytes", "Free bytes below which the node counts as full", disk.reserve_bytes);
        self.gauge("balsa_disk_full", "Whether the node counts as full", disk.reserve_reached);
        self.gauge("balsa_damaged_segments", "Segments that are damaged and not mended yet", healing.damaged);
        self.counter("balsa_mended_segments", "Damaged segments that were mended from other nodes", healing.mended);
        let help = "Bytes of segments read in the background to find damage";
        self.counter("balsa_scrubbed_bytes", help, healing.scrubbed_bytes);
        let help = "Replicas whose state differs from that of others, or did: their evidence is still here";
        self.gauge("balsa_differing_replicas", help, (differing.len() + doubts.len()) as u64);
        self.counter("balsa_equal_states", "Comparisons in which a replica had the state of a majority", *agreed);
    }

    fn partitions(&mut self, figures: &PartitionFigures) {
        self.gauge("balsa_partitions", "Partitions of the cluster", figures.all);
        let help = "Those whose leader this node does not see";
        self.gauge("balsa_partitions_without_leader", help, figures.without_leader);
        let help = "Those with so many replicas out of this node's reach that the others are no majority";
        self.gauge("balsa_partitions_without_majority", help, figures.without_majority);
        let help = "Those that take no appends: without a leader, or without a majority that has room";
        self.gauge("balsa_partitions_unwritable", help, figures.unwritable);
        self.gauge("balsa_partitions_under_replicated", "Those with a replica out of this node's reach", figures.short);
        self.gauge("balsa_partitions_moving", "Those whose replicas are to change, and did not yet", figures.moving);
        self.gauge("balsa_partitions_hosted", "Those with a replica on this node", figures.hosted);
        self.gauge("balsa_partitions_led", "Those that this node leads", figures.led);
        let help = "Producer sessions in the partitions that this node leads";
        self.gauge("balsa_producer_sessions", help, figures.sessions);
    }

    fn topics(&mut self, figures: &NamedFigures) {
        let each = |value: fn(&TopicHere) -> u64| {
            let name = |topic: &TopicHere| topic.name.as_deref().unwrap_or(OTHERS).to_owned();
            figures.topics.iter().map(move |topic| (vec![("topic", name(topic))], value(topic)))
        };
        let help = "Bytes of the segments of a topic's replicas on this node";
        self.gauges("balsa_topic_disk_bytes", help, each(|topic| topic.disk_bytes));
        let help = "Records appended to a topic's partitions while this node led them";
        self.counters("balsa_topic_appended_records", help, each(|topic| topic.appended.records));
        let help = "Bytes of the entries that hold those records";
        self.counters("balsa_topic_appended_bytes", help, each(|topic| topic.appended.bytes));
    }

    fn lags(&mut self, figures: &NamedFigures) {
        let labels = |group: &str, topic: &str| vec![("group", group.to_owned()), ("topic", topic.to_owned())];
        let named = figures.lags.iter().map(|lag| (labels(&lag.group, &lag.topic), lag.records));
        let others = figures.other_lags.map(|records| (labels(OTHERS, OTHERS), records));
        let help = "Records of a topic behind a consumer group's committed offsets; told by the groups' coordinator";
        self.gauges("balsa_consumer_lag_records", help, named.chain(others));
    }

    fn peers(&mut self, figures: &Figures) {
        let each = || figures.peers.iter();
        let connected = each().map(|peer| (peer.node, peer.connected.into()));
        self.peer_gauge("balsa_peer_connected", "Whether the link to another node stands", connected);
        let queued = each().map(|peer| (peer.node, peer.queued_bytes as u64));
        self.peer_gauge("balsa_peer_queued_bytes", "Bytes of messages that wait for another node", queued);
        let dropped = each().map(|peer| (of_peer(peer.node), peer.dropped_messages));
        let help = "Messages to another node that were dropped: it was away, or did not keep up";
        self.counters("balsa_peer_dropped_messages", help, dropped);
        let behind = figures.behind.iter().map(|(node, entries)| (*node, *entries));
        let help = "By how many entries another node is behind, in that partition led here where it is furthest behind";
        self.peer_gauge("balsa_follower_lag_entries", help, behind);
    }
}

/// Durations as they are at a scrape. The library's own histogram has a lock, which appends would meet.
#[derive(Debug)]
struct Histogram {
    sum: f64,
    /// Upper bounds in seconds, and how many lie below each and above the one before.
    buckets: Vec<(f64, u64)>,
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let count = self.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum, count, &self.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

fn of_peer(peer: NodeId) -> Labels {
    vec![("peer", peer.to_string())]
}
