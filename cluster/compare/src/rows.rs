//! What is measured: one row of the table for each load.

use crate::load::{Load, Mode, Traffic};

/// A load, and whom it is put to.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub key: &'static str,
    pub title: &'static str,
    pub load: Load,
    pub against: Against,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Against {
    Everybody,
    /// The bound, or a second Balsa: a question about our own distance from the disk.
    Bound,
    /// etcd, or another Balsa binary: keys.
    Etcd,
    /// Only Kafka, whose producer loads both.
    Kafka,
    /// Kafka, or a second Balsa.
    KafkaProtocol,
}

impl Row {
    pub fn is_for(&self, peer: &str) -> bool {
        match self.against {
            _ if peer == "instant" => match self.load.mode {
                Mode::Keys | Mode::Watched | Mode::Swap | Mode::Lookup => true,
                // At a fixed rate, a consumer reads the records.
                Mode::Librdkafka(traffic) => traffic.records_per_s.is_none() && !traffic.is_read,
                Mode::Unary | Mode::Stream | Mode::Produced(_) | Mode::Consumed => false,
            },
            // The rows in which etcd gets other calls than Balsa.
            against if peer == "instant-etcd" => {
                against == Against::Everybody || matches!(self.load.mode, Mode::Swap | Mode::Lookup)
            }
            Against::Everybody => !peer.starts_with("kafka"),
            Against::Bound => matches!(peer, "bound" | "balsa-one" | "balsa-other"),
            Against::Etcd => matches!(peer, "etcd" | "balsa-other"),
            Against::KafkaProtocol => peer.starts_with("kafka") || peer.starts_with("balsa"),
            Against::Kafka => peer.starts_with("kafka"),
        }
    }
}

/// All rows, in the table's order.
pub const ROWS: &[Row] = &[
    row("unary-64", "single records of 100 B, one call each, 64 in flight", Mode::Unary, 64, 1),
    row("unary-1000", "single records of 100 B, one call each, 1,000 in flight", Mode::Unary, 1000, 1),
    row("one", "single records of 100 B, one at a time", Mode::Unary, 1, 1),
    row("stream-64", "single records of 100 B, Balsa's on its stream, 64 in flight", Mode::Stream, 64, 1),
    row("stream-1000", "single records of 100 B, Balsa's on its stream, 1,000 in flight", Mode::Stream, 1000, 1),
    row("batch-100", "batches of 100 records of 100 B, 32 in flight", Mode::Stream, 32, 100),
    Row {
        key: "kib-batch",
        title: "batches of 100 records of 1 KiB, 32 in flight",
        load: Load { mode: Mode::Stream, cheap: false, in_flight: 32, batch: 100, record_bytes: 1024 },
        against: Against::Bound,
    },
    of_keys("keys-64", "puts of 10,000 keys in turn with 100 B, 64 in flight", Mode::Keys, 64),
    of_keys("keys-1000", "puts of 10,000 keys in turn with 100 B, 1,000 in flight", Mode::Keys, 1000),
    of_keys("watch-1000", "puts that 1,000 watchers are told of, one at a time", Mode::Watched, 1),
    of_keys("swap-64", "conditional writes of 100 B by 64 clients, each to its own key", Mode::Swap, 64),
    of_keys("lookup-64", "linearizable reads of 100 B by 64 clients, each of its own key", Mode::Lookup, 64),
    cheap(of_keys("cheap-keys-64", "keys-64 with the cheap client", Mode::Keys, 64)),
    cheap(of_keys("cheap-keys-1000", "keys-1000 with the cheap client", Mode::Keys, 1000)),
    cheap(of_keys("cheap-watch-1000", "watch-1000 with the cheap client", Mode::Watched, 1)),
    cheap(of_keys("cheap-lookup-64", "lookup-64 with the cheap client", Mode::Lookup, 64)),
    of_librdkafka("rdkafka-keys", "records of 100 B with keys from librdkafka", true, None),
    of_librdkafka("rdkafka", "records of 100 B without keys from librdkafka", false, None),
    of_librdkafka("e2e-keys", "from producer to consumer, 10,000 records/s with keys", true, Some(10_000)),
    of_librdkafka("e2e", "from producer to consumer, 10,000 records/s without keys", false, Some(10_000)),
    of_cheap_producer("cheap-produce-keys", "prepared batches of 900 records of 100 B with keys", true, 900),
    of_cheap_producer("cheap-produce-small", "prepared batches of 10 records of 100 B with keys", true, 10),
    of_cheap_producer("cheap-produce-medium", "prepared batches of 1,200 records of 100 B without keys", false, 1200),
    of_cheap_producer("cheap-produce-large", "prepared batches of 8,000 records of 100 B without keys", false, 8000),
    of_cheap_consumer("cheap-consume", "old batches of 900 records of 100 B that the cheap consumer reads", 900),
    of_kafka("kafka-100", "records of 100 B from Kafka's own producer, in its batches of 16 KiB", USUAL, 100),
    of_kafka("kafka-1024", "records of 1 KiB from Kafka's own producer, in its batches of 16 KiB", USUAL, 1024),
    of_kafka("kafka-100-large", "records of 100 B from Kafka's own producer, in batches of 900 kB", LARGE, 100),
    of_kafka("kafka-1024-large", "records of 1 KiB from Kafka's own producer, in batches of 900 kB", LARGE, 1024),
    of_kafka("kafka-read-100", "records of 100 B that Kafka's own consumer reads", Mode::Consumed, 100),
    of_kafka("kafka-read-1024", "records of 1 KiB that Kafka's own consumer reads", Mode::Consumed, 1024),
];

const USUAL: Mode = Mode::Produced(16 << 10);
const LARGE: Mode = Mode::Produced(900_000);

const fn of_kafka(key: &'static str, title: &'static str, mode: Mode, record_bytes: usize) -> Row {
    // What is in flight the client decides.
    Row { key, title, load: Load { mode, cheap: false, in_flight: 1, batch: 1, record_bytes }, against: Against::Kafka }
}

const fn of_librdkafka(key: &'static str, title: &'static str, keyed: bool, records_per_s: Option<u32>) -> Row {
    let mode = Mode::Librdkafka(Traffic { keyed, records_per_s, is_read: false });
    Row { against: Against::KafkaProtocol, ..of_kafka(key, title, mode, 100) }
}

const fn of_cheap_producer(key: &'static str, title: &'static str, keyed: bool, batch: usize) -> Row {
    let row = cheap(of_librdkafka(key, title, keyed, None));
    Row { load: Load { in_flight: 5, batch, ..row.load }, ..row }
}

const fn of_cheap_consumer(key: &'static str, title: &'static str, batch: usize) -> Row {
    let row = of_cheap_producer(key, title, false, batch);
    let mode = Mode::Librdkafka(Traffic { keyed: false, records_per_s: None, is_read: true });
    Row { load: Load { mode, in_flight: 1, ..row.load }, ..row }
}

const fn cheap(row: Row) -> Row {
    Row { load: Load { cheap: true, ..row.load }, ..row }
}

const fn of_keys(key: &'static str, title: &'static str, mode: Mode, in_flight: usize) -> Row {
    Row {
        key,
        title,
        load: Load { mode, cheap: false, in_flight, batch: 1, record_bytes: 100 },
        against: Against::Etcd,
    }
}

const fn row(key: &'static str, title: &'static str, mode: Mode, in_flight: usize, batch: usize) -> Row {
    Row {
        key,
        title,
        load: Load { mode, cheap: false, in_flight, batch, record_bytes: 100 },
        against: Against::Everybody,
    }
}

/// Keys of all rows.
pub fn keys() -> Vec<&'static str> {
    ROWS.iter().map(|row| row.key).collect()
}
