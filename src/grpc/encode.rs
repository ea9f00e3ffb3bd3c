//! What several calls have in common, in the words of the wire.

use balsa_client::{AppendConditions, Partition, Topic};
use balsa_common::ids::{Digest, Offset};
use balsa_common::wire;
pub use balsa_server::rpc::errors::leader_to_wire as leader;
use balsa_server::service::Acknowledgement;
use bytes::Bytes;

pub fn digest(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

/// The other way: what an append asks for besides its batch.
pub fn conditions(expected_offset: Option<u64>, fence: Option<wire::Fence>) -> AppendConditions {
    let fence = fence.map(|fence| (fence.name, fence.token));
    AppendConditions { expected_offset: expected_offset.map(Offset), fence }
}

pub fn receipt(topic: String, acknowledged: Acknowledgement) -> wire::Receipt {
    let Acknowledgement { receipt, leader: its_leader } = acknowledged;
    wire::Receipt {
        topic,
        partition: receipt.partition,
        offset: receipt.offset.0,
        count: receipt.count,
        term: receipt.term.0,
        hash: digest(receipt.hash),
        timestamp_ms: receipt.timestamp.0,
        leader: its_leader.map(leader),
        repeated_append: receipt.repeated,
    }
}

pub fn topic(topic: Topic) -> wire::Topic {
    wire::Topic {
        name: topic.name,
        id: topic.id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        batch_bytes_max: topic.batch_bytes_max,
        created_ms: topic.created.0,
        replication: topic.replication,
        retention: Some(topic.retention.into()),
        compaction: Some(topic.compaction.into()),
        settings: None,
        index_partitioner: topic.index.map(|partitioner| partitioner.to_string()).unwrap_or_default(),
    }
}

/// `None` if the caller may not see the values.
pub fn settings(values: Option<Vec<(&str, String)>>) -> wire::Settings {
    let setting = |(name, value): (&str, String)| wire::Setting { name: name.to_owned(), value: Some(value) };
    wire::Settings { is_hidden: values.is_none(), values: values.into_iter().flatten().map(setting).collect() }
}

fn partition(partition: Partition) -> wire::Partition {
    wire::Partition {
        partition: partition.partition,
        group: partition.group.0,
        replicas: partition.replicas.into_iter().map(|node| node.0).collect(),
        leader: partition.leader.map(leader),
    }
}
