//! Kafka's settings that are stored and reported, but have no effect. Whatever shows or changes one says so.

/// What Balsa does instead, if a setting of a topic or group has no effect.
#[must_use]
pub fn why_ignored(name: &str) -> Option<&'static str> {
    Some(match name {
        "min.insync.replicas" | "flush.messages" | "flush.ms" => "every write waits until a majority has synced it",
        "unclean.leader.election.enable" => "only an operator can recover a partition without a majority",
        "segment.index.bytes"
        | "segment.jitter.ms"
        | "index.interval.bytes"
        | "preallocate"
        | "file.delete.delay.ms" => "the node's configuration determines the files",
        "compression.type" | "compression.gzip.level" | "compression.lz4.level" | "compression.zstd.level" => {
            "batches are stored as the producer compressed them"
        }
        "remote.copy.lag.bytes" | "remote.copy.lag.ms" => "uploads are not delayed",
        "remote.log.delete.on.disable" => "it only lets Kafka's clients turn uploads off, which deletes nothing",
        "leader.replication.throttled.replicas" | "follower.replication.throttled.replicas" => {
            "use `balsa partition throttle`"
        }
        "consumer.assignment.interval.ms"
        | "consumer.assignor.offload.enable"
        | "share.assignment.interval.ms"
        | "share.assignor.offload.enable" => "partitions are assigned as soon as the group changes",
        _ => return None,
    })
}
