//! What backups and recoveries need to know of `:consumers`, and the request with which a node gets it from another.

use super::{Hop, LISTING_BYTES_MAX};
use balsa_client::LogPiece;
use balsa_common::ids::{GroupId, Offset, TopicId};
use balsa_common::wire::consumers_summary::{Consumed, Rewound};
use balsa_common::wire::{self, cluster_client::ClusterClient};
use balsa_state::consumers::{Consumers, TopicPartition};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct ConsumersSummary {
    pub has_transactions: bool,
    /// Without a cut: the partitions with committed offsets.
    pub consumed: BTreeSet<TopicPartition>,
    /// With a cut: the consumer groups that have read beyond it, each with its committed offset.
    pub rewound: Vec<(Arc<str>, Offset)>,
}

impl ConsumersSummary {
    /// `cut` is a partition and the offset at which a recovery would end it.
    #[must_use]
    pub fn of(consumers: &Consumers, cut: Option<(TopicPartition, Offset)>) -> ConsumersSummary {
        let (mut consumed, mut rewound) = (BTreeSet::new(), Vec::new());
        match cut {
            Some((partition, end)) => {
                let set_back = consumers.clone().cut(|topic, number| ((topic, number) == partition).then_some(end));
                rewound.extend(set_back.into_iter().map(|it| (it.group, it.was)));
            }
            None => consumed.extend(consumers.groups().flat_map(|(_, it)| it.offsets()).map(|(at, _)| *at)),
        }
        ConsumersSummary { has_transactions: !consumers.transactions.is_empty(), consumed, rewound }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = wire::ConsumersSummary { has_transactions: self.has_transactions, ..Default::default() };
        for (topic, partition) in &self.consumed {
            into.consumed.push(Consumed { topic_id: Bytes::copy_from_slice(&topic.0), partition: *partition });
        }
        for (name, offset) in &self.rewound {
            into.rewound.push(Rewound { name: name.to_string(), offset: offset.0 });
        }
        into.encode_to_vec().into()
    }

    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<ConsumersSummary> {
        let sent = wire::ConsumersSummary::decode(bytes).ok()?;
        let consumed = sent.consumed.iter().map(|it| Some((TopicId::from_slice(&it.topic_id)?, it.partition)));
        Some(ConsumersSummary {
            has_transactions: sent.has_transactions,
            consumed: consumed.collect::<Option<_>>()?,
            rewound: sent.rewound.iter().map(|it| (Arc::from(it.name.as_str()), Offset(it.offset))).collect(),
        })
    }
}

impl Hop {
    /// The summary of the other node's replica of `group`; `None` if the request fails.
    pub(crate) async fn consumers_summary(self, group: GroupId, cut: (GroupId, Offset)) -> Option<ConsumersSummary> {
        ConsumersSummary::decode(self.log_piece(group, LogPiece::Consumers { cut: Some(cut) }).await?)
    }

    /// A piece of the other node's replica of `group`; `None` if the request fails.
    pub(super) async fn log_piece(self, group: GroupId, piece: LogPiece) -> Option<Bytes> {
        let call = |channel, request| async move {
            ClusterClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX).copy_log(request).await
        };
        Some(self.call(piece.to_wire(group), call).await.ok()?.ok()?.into_inner().piece)
    }
}
