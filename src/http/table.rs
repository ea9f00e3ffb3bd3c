//! The name, help text and source of every metric in `/metrics`.
//!
//! `docs/reference/metrics.md` is generated from a scrape, so each help text must make sense alone. The metrics follow the
//! Prometheus conventions: base units, few labels, and the suffix `_total` on counters, which the encoder adds.

use balsa_budget::{Pressure, ResourceUsage};
use balsa_common::clock::Clock;
use balsa_common::ids::{NodeId, TimestampMs};
use balsa_common::metrics::{self, Cause, Durations, Failure, KeyOperation, KeyRequests, Metrics, Requests};
use balsa_common::usage::Usage;
use balsa_group::driver::DriverStatus;
use balsa_monitoring::figures::{NamedFigures, TopicHere};
use balsa_server::service::archives::ArchiveFigures;
use balsa_server::service::mirrors::MirrorFigures;
use balsa_server::service::{Figures, PartitionFigures, PeerTiming};
use balsa_state::partition::Unaccepted;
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
    /// Chooses the format from an `Accept` header.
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
    table.gauge("balsa_ready", "Whether /readyz returns 200", ready);
    table.gauge("balsa_client_connections", "Open client connections", metrics.connections.get());
    table.certificate(metrics.certificate_end_ms.get());
    table.appends(&metrics.appends);
    table.reads(&metrics.reads);
    table.key_requests(&metrics.keys);
    let help = "Leader changes in the whole cluster, which this node samples twice a second; aggregate with max";
    table.counter("balsa_leader_changes", help, metrics.leader_changes.get());
    let help = "Time to write and sync a group commit to the journal (write-ahead log)";
    table.durations("balsa_journal_sync_duration_seconds", help, &metrics.journal_syncs);
    table.standstills(metrics);
    table.throttling(metrics);
    table.compaction(metrics);
    table.transactions(metrics);
    table.process(started);
    if let Some(figures) = figures {
        table.node(figures);
        table.partitions(&figures.partitions);
        let help = "Partitions led by this node whose compaction pass cannot continue";
        table.gauge("balsa_compaction_stuck_partitions", help, figures.partitions.compaction_stuck);
        table.mirrors(&figures.partitions.mirrors);
        table.archive(&figures.partitions.archive);
        table.resources(&figures.resources);
        table.peers(figures);
        table.timings(&figures.timings);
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
        let help = "Time until this node's certificate chain expires; negative once expired, infinite without TLS";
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

    fn failures(&mut self, name: &str, help: &str, failures: &[metrics::Counter]) {
        let reasons = Failure::ALL.iter().map(|(_, reason)| vec![("reason", (*reason).to_owned())]);
        self.counters(name, help, reasons.zip(failures.iter().map(|count| count.get())));
    }

    fn throttling(&mut self, metrics: &Metrics) {
        let labels = ["produce", "consume"].map(|quota| vec![("quota", quota.to_owned())]);
        let seconds = Family::<Labels, Counter<f64, AtomicU64>>::default();
        for (labels, counts) in labels.iter().zip(&metrics.throttled) {
            seconds.get_or_create(labels).inc_by(counts.waited_ms.get() as f64 / 1e3);
        }
        self.0.register("balsa_throttled_seconds", "Time that requests waited for a produce or consume quota", seconds);
        let waits = labels.into_iter().zip(metrics.throttled.iter().map(|counts| counts.waits.get()));
        self.counters("balsa_throttled_requests", "Requests that waited for a produce or consume quota", waits);
    }

    fn standstills(&mut self, metrics: &Metrics) {
        let family = Family::<Labels, Counter<f64, AtomicU64>>::default();
        for ((_, cause), ms) in Cause::ALL.iter().zip(&metrics.stood_still_ms) {
            family.get_or_create(&vec![("cause", (*cause).to_owned())]).inc_by(ms.get() as f64 / 1e3);
        }
        let help =
            "Time in stalls of 100 ms or longer, caused by the node's own work or by a machine that gave it no CPU";
        self.0.register("balsa_standstill_seconds", help, family);
    }

    fn compaction(&mut self, metrics: &Metrics) {
        let work = &metrics.compaction;
        self.counter(
            "balsa_compaction_passes",
            "Compaction passes that this node finished as leader",
            work.passes.get(),
        );
        self.counter("balsa_compaction_read_bytes", "Bytes that compaction passes read", work.read_bytes.get());
        let help = "Bytes that compaction passes appended again, before replication";
        self.counter("balsa_compaction_written_bytes", help, work.written_bytes.get());
        let help = "Bytes that compaction passes added, by compressing less well than the producer";
        self.counter("balsa_compaction_grown_bytes", help, work.grown_bytes.get());
    }

    fn archive(&mut self, figures: &ArchiveFigures) {
        self.gauge("balsa_archive_bytes", "Archived bytes of the partitions that this node leads", figures.bytes);
        self.gauge("balsa_archive_objects", "Archived objects of the partitions that this node leads", figures.objects);
        self.gauge(
            "balsa_archive_pending_bytes",
            "Bytes of the partitions led by this node that are not uploaded yet, also while the archive is paused",
            figures.pending_bytes,
        );
        self.gauge(
            "balsa_archive_failing_partitions",
            "Partitions whose uploads to the archive, or deletions from it, fail",
            figures.failing,
        );
        self.gauge(
            "balsa_archive_damaged_objects",
            "Archived objects that this node found missing or changed",
            figures.damaged_objects,
        );
        let help = "The longest time for which a partition's uploads to the archive have not caught up";
        self.0.register("balsa_archive_lag_seconds", help, ConstGauge::new(figures.lag_ms_max as f64 / 1e3));
    }

    fn mirrors(&mut self, figures: &MirrorFigures) {
        self.gauge("balsa_mirror_partitions", "Mirrored partitions that this node leads", figures.partitions);
        self.gauge(
            "balsa_mirror_stopped_partitions",
            "Partitions led by this node whose mirror cannot continue",
            figures.stopped,
        );
        self.gauge(
            "balsa_mirror_lag_offsets",
            "Offsets that the mirrored partitions led by this node lacked at the mirror's last report",
            figures.lag_offsets,
        );
        self.gauge(
            "balsa_mirror_missing_items",
            "Things that the promotion of a mirror would lack, in the whole cluster",
            figures.missing_items,
        );
        let help =
            "Offsets of the mirrored partitions led by this node that the source deleted before they were copied";
        self.gauge("balsa_mirror_missed_offsets", help, figures.missed_offsets);
        let help = "The mirrored partitions led by this node have everything that their source had this long ago";
        self.0.register("balsa_mirror_lag_seconds", help, ConstGauge::new(figures.lag_ms_max as f64 / 1e3));
    }

    fn transactions(&mut self, metrics: &Metrics) {
        let counts = &metrics.transactions;
        let help = "Transactions that this node committed as the coordinator";
        self.counter("balsa_transactions_committed", help, counts.committed.get());
        let help = "Transactions that this node aborted as the coordinator, including those that timed out";
        self.counter("balsa_transactions_aborted", help, counts.aborted.get());
        self.counter(
            "balsa_transactions_timed_out",
            "Transactions that this node aborted because they timed out",
            counts.timed_out.get(),
        );
    }

    fn durations(&mut self, name: &str, help: &str, durations: &Durations) {
        let (sum, counts) = durations.get();
        let bounds = Durations::BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
        self.0.register(name, help, Histogram { sum, buckets: bounds.zip(counts).collect() });
    }

    fn appends(&mut self, appends: &Requests) {
        self.counter("balsa_append_requests", "Append requests, including failed ones", appends.requests.get());
        self.counter("balsa_append_bytes", "Bytes of record batches received in append requests", appends.bytes.get());
        self.counter("balsa_append_records", "Records that were acknowledged", appends.records.get());
        self.failures("balsa_append_failures", "Batches that were not acknowledged", &appends.failures);
        let help = "Time from a batch's arrival to its acknowledgement";
        self.durations("balsa_append_duration_seconds", help, &appends.durations);
    }

    fn reads(&mut self, reads: &Requests) {
        self.counter("balsa_read_requests", "Read requests, including failed ones", reads.requests.get());
        self.counter("balsa_read_bytes", "Bytes of record batches sent to readers", reads.bytes.get());
        self.counter("balsa_read_records", "Records sent to readers", reads.records.get());
        self.failures("balsa_read_failures", "Reads that failed", &reads.failures);
        let help = "Time to prepare one read response, excluding waits for new records";
        self.durations("balsa_read_duration_seconds", help, &reads.durations);
    }

    /// The names that Prometheus' own libraries give to these.
    fn process(&mut self, started: TimestampMs) {
        let started = ConstGauge::new(started.0 as f64 / 1e3);
        self.0.register(
            "process_start_time_seconds",
            "Start time of the node, in seconds since the Unix epoch",
            started,
        );
        let Some(usage) = Usage::of_this_process() else { return };
        let cpu = ConstCounter::new(usage.cpu_us as f64 / 1e6);
        self.0.register("process_cpu_seconds", "CPU time of all threads", cpu);
        self.gauge("process_resident_memory_bytes", "Resident memory of the process", usage.resident_bytes);
        self.counter("balsa_disk_written_bytes", "Bytes that the process wrote to disk", usage.written_bytes);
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
            "Always 1, labelled with the version, the cluster's feature level, the node id and the cluster id",
            Info::new(labels),
        );
        self.gauge(
            "balsa_catalog_has_leader",
            "Whether the cluster metadata has a leader that this node can reach",
            figures.catalog_led,
        );
        let help = "Size of consumer groups, committed offsets and transactional ids; 0 without a local replica";
        self.gauge("balsa_consumers_bytes", help, figures.consumers_bytes);
        self.gauge(
            "balsa_keys_bytes",
            "Size of keys, leases and history; 0 without a local replica",
            figures.keys.bytes,
        );
        self.gauge(
            "balsa_keys_live_bytes",
            "Size of keys and leases without their history, which is compacted automatically",
            figures.keys.live_bytes,
        );
        self.gauge("balsa_keys_limit_bytes", "Quota of the keys; 0 without a local replica", figures.keys.limit_bytes);
        if let Some(age) = figures.backup_age {
            let help = "Time since the last completed backup started; infinite if there has been none";
            self.0.register("balsa_last_backup_age_seconds", help, ConstGauge::new(age));
        }
        let Some(DriverStatus { disk, healing, differing, doubts, agreed, .. }) = &figures.status else { return };
        self.gauge("balsa_disk_free_bytes", "Free space on the node's disk", disk.free_bytes);
        self.gauge(
            "balsa_disk_reserve_bytes",
            "Free space below which the disk counts as full: the setting reserve_bytes",
            disk.reserve_bytes,
        );
        self.gauge("balsa_disk_full", "Whether the node's disk counts as full", disk.reserve_reached);
        self.gauge(
            "balsa_damaged_segments",
            "Damaged segments that await repair; if this stays above 0, no reachable node has the records",
            healing.damaged,
        );
        self.counter(
            "balsa_mended_segments",
            "Damaged segments that were repaired from other replicas; if this keeps rising, replace the disk",
            healing.repaired,
        );
        let help = "Bytes of segments read in the background to find damage";
        self.counter("balsa_scrubbed_bytes", help, healing.scrubbed_bytes);
        let help = "Replicas that diverged, counted until their quarantined files are deleted";
        self.gauge("balsa_differing_replicas", help, (differing.len() + doubts.len()) as u64);
        self.counter(
            "balsa_equal_states",
            "State comparisons in which a local replica matched a majority; does not rise on an idle cluster",
            *agreed,
        );
    }

    fn partitions(&mut self, figures: &PartitionFigures) {
        self.gauge("balsa_partitions", "Partitions in the cluster", figures.all);
        let help = "Partitions without a leader that this node can reach";
        self.gauge("balsa_partitions_without_leader", help, figures.without_leader);
        let help = "Partitions without a majority of replicas that this node can reach";
        self.gauge("balsa_partitions_without_majority", help, figures.without_majority);
        let help = "Partitions without a leader, or without a reachable majority that has disk space";
        self.gauge("balsa_partitions_unwritable", help, figures.unwritable);
        let help = "Partitions that would have no majority without this zone; the cluster metadata counts as one";
        let dependents = figures.zone_dependents.iter().map(|(zone, count)| (vec![("zone", zone.clone())], *count));
        self.gauges("balsa_zone_dependent_partitions", help, dependents);
        let help = "How many more nodes may fail before a partition or the cluster metadata has no majority";
        self.gauge("balsa_tolerated_node_failures", help, figures.tolerated_failures);
        self.gauge(
            "balsa_partitions_under_replicated",
            "Partitions with a replica that this node cannot reach",
            figures.short,
        );
        self.gauge("balsa_partitions_moving", "Partitions whose replicas are being moved", figures.moving);
        self.gauge("balsa_partitions_hosted", "Partitions with a replica on this node", figures.hosted);
        self.gauge("balsa_partitions_led", "Partitions that this node leads", figures.led);
        let help = "Producer sessions in the partitions that this node leads";
        self.gauge("balsa_producer_sessions", help, figures.sessions);
        let help = "Age of the oldest transaction that holds back readers of a partition that this node leads, or 0";
        let age = ConstGauge::new(figures.oldest_transaction_ms as f64 / 1e3);
        self.0.register("balsa_oldest_transaction_age_seconds", help, age);
    }

    fn resources(&mut self, all: &[ResourceUsage]) {
        let each = |value: fn(&ResourceUsage) -> u64| {
            all.iter().map(move |usage| (vec![("resource", usage.resource.name.to_owned())], value(usage)))
        };
        self.gauges("balsa_resource_used", "The amount of a shared resource in use", each(|it| it.used() as u64));
        self.gauges("balsa_resource_limit", "The limit of a shared resource", each(|it| it.resource.limit as u64));
        let help = "Whether clients have just waited long for a resource, or were refused or closed";
        self.gauges("balsa_resource_exhausted", help, each(|it| (it.pressure == Pressure::Exhausted).into()));
        let help = "Connections that were closed because others needed a resource";
        self.counters("balsa_resource_closed_connections", help, each(|it| it.closed_connections));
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
        let help = "Bytes appended to a topic's partitions while this node led them";
        self.counters("balsa_topic_appended_bytes", help, each(|topic| topic.appended.bytes));
    }

    fn lags(&mut self, figures: &NamedFigures) {
        let labels = |group: &str, topic: &str| vec![("group", group.to_owned()), ("topic", topic.to_owned())];
        let named = figures.lags.iter().map(|lag| (labels(&lag.group, &lag.topic), lag.records));
        let others = figures.other_lags.map(|records| (labels(OTHERS, OTHERS), records));
        let help = "The lag of a consumer group or share group in a topic, reported by the group coordinator";
        self.gauges("balsa_consumer_lag_records", help, named.chain(others));
        let named = figures.lags.iter().filter_map(|lag| Some((labels(&lag.group, &lag.topic), lag.queue?)));
        let queues = named.chain(figures.other_lags.map(|_| (labels(OTHERS, OTHERS), figures.other_queues)));
        let help = "The part of a share group's lag that its workers hold, reported by the group coordinator";
        self.gauges("balsa_queue_locked_records", help, queues.clone().map(|(labels, queue)| (labels, queue.locked)));
        let help = "The part of a share group's lag that has failed and waits for a requeue or a dead letter, \
                    reported by the group coordinator";
        self.gauges("balsa_queue_failed_records", help, queues.map(|(labels, queue)| (labels, queue.failed)));
        let unaccepted = figures.unaccepted.iter().flat_map(|lag| {
            let labels = |cause: &str| [labels(&lag.group, &lag.topic), vec![("cause", cause.to_owned())]].concat();
            Unaccepted::CAUSES.map(labels).into_iter().zip(lag.unaccepted.counts())
        });
        let help = "Records that left a share group's queues without being accepted, reported by the group \
                    coordinator; absent while a partition is unreachable";
        self.counters("balsa_queue_unaccepted_records", help, unaccepted);
    }

    fn key_requests(&mut self, keys: &KeyRequests) {
        let operations = KeyOperation::NAMES.into_iter().map(|name| vec![("operation", name.to_owned())]);
        let requests = operations.zip(keys.requests.iter().map(metrics::Counter::get));
        self.counters(
            "balsa_key_requests",
            "The read, write and lease requests for keys that this node served, including failed ones but not watches",
            requests,
        );
        self.failures("balsa_key_failures", "Key and lease requests that failed", &keys.failures);
        self.durations("balsa_key_duration_seconds", "Latency of successful key and lease requests", &keys.durations);
    }

    fn timings(&mut self, timings: &[PeerTiming]) {
        let [round_trips, skews]: [Family<Labels, Gauge<f64, AtomicU64>>; 2] = Default::default();
        for PeerTiming { node, round_trip, skew_ms } in timings {
            round_trips.get_or_create(&of_peer(*node)).set(round_trip.as_secs_f64());
            if let Some(ms) = skew_ms {
                skews.get_or_create(&of_peer(*node)).set(*ms as f64 / 1e3);
            }
        }
        self.0.register(
            "balsa_peer_round_trip_seconds",
            "Round-trip time of the fastest of three pings during the scrape, at most 0.5; absent if disconnected",
            round_trips,
        );
        self.0.register(
            "balsa_peer_clock_skew_seconds",
            "The peer's clock minus this node's clock; absent if disconnected",
            skews,
        );
    }

    fn peers(&mut self, figures: &Figures) {
        let each = || figures.peers.iter();
        let connected = each().map(|peer| (peer.node, peer.connected.into()));
        self.peer_gauge("balsa_peer_connected", "Whether this node is connected to the peer", connected);
        let (health, me) = (&figures.health, figures.node);
        let bad = each()
            .map(|peer| (peer.node, health.bad_links.contains_key(&(me.min(peer.node), me.max(peer.node))).into()));
        self.peer_gauge(
            "balsa_peer_link_bad",
            "Whether the link to this running peer is cut or slow, so that leaders avoid it",
            bad,
        );
        let demoted = health.demotions(me).map(|(cause, is_it)| (vec![("cause", cause.to_owned())], u64::from(is_it)));
        self.gauges(
            "balsa_demoted",
            "Whether leaders avoid this node, by cause: operator, disk, cpu or network",
            demoted.into_iter(),
        );
        let queued = each().map(|peer| (peer.node, peer.queued_bytes as u64));
        self.peer_gauge("balsa_peer_queued_bytes", "Bytes of messages queued for the peer", queued);
        let dropped = each().map(|peer| (of_peer(peer.node), peer.dropped_messages));
        let help = "Messages dropped because the peer was down or too slow";
        self.counters("balsa_peer_dropped_messages", help, dropped);
        let behind = figures.behind.iter().map(|(node, entries)| (*node, *entries));
        let help = "The peer's largest lag, in Raft log entries, in any partition that this node leads";
        self.peer_gauge("balsa_follower_lag_entries", help, behind);
    }
}

/// Durations as they are at a scrape. The library's own histogram has a lock, which appends would meet.
#[derive(Debug)]
struct Histogram {
    sum: f64,
    /// Each bucket's upper bound in seconds, and its count, which is not cumulative.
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
