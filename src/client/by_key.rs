//! Reads and appends by key, in a topic that is indexed.

use super::topics::topics;
use super::{Channel, Client, ClientError, Outcome, Reason, Receipt, Repeat};
use balsa_batch::RecordRef;
use balsa_common::ids::{KeyVersion, Offset, TimestampMs};
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::{self, append_to_key_request::Condition, records_client::RecordsClient};
use bytes::Bytes;
use parking_lot::Mutex;

/// One record of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyRecord {
    /// The key's partition.
    pub partition: u32,
    /// The record's offset there.
    pub offset: Offset,
    /// For the condition of the next append.
    pub version: KeyVersion,
    /// `None` for a tombstone, which only a history has.
    pub value: Option<Bytes>,
    /// Names and values, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// When its producer made it.
    pub create_time: TimestampMs,
    /// When it was appended.
    pub timestamp: TimestampMs,
}

/// A part of a key's history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyHistory {
    /// Oldest first.
    pub records: Vec<KeyRecord>,
    /// Where to continue; `None` if the history is complete.
    pub next: Option<Offset>,
}

/// What must hold for an append to a key. The default demands nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyConditions {
    /// The version that the key must have. `Some(None)`: it must be absent.
    pub version: Option<Option<KeyVersion>>,
    /// The name of a fence, and a token that is at least the highest one so far.
    pub fence: Option<(String, u64)>,
}

/// An append to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyReceipt {
    /// Where its records are.
    pub receipt: Receipt,
    /// The key's new version; `None` if the last record deleted it.
    pub version: Option<KeyVersion>,
}

/// Whether the index of a topic answers lookups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexStatus {
    /// The topic has none.
    Absent,
    /// Its earlier records are being indexed and checked.
    Building {
        /// The number of offsets that are done.
        indexed: u64,
        /// That of all offsets.
        total: u64,
    },
    /// It does.
    Ready,
    /// A record from before the index is not in its key's partition.
    Unusable {
        /// Where it is.
        partition: u32,
        /// Its offset there.
        offset: Offset,
    },
}

/// The sessions that have no request under way, each with its last sequence.
#[derive(Debug, Default)]
pub(super) struct IdleSessions(Mutex<Vec<(String, u64)>>);

impl KeyConditions {
    /// The key must still have this version, or be absent if there is none: what [`Client::get_by_key`] has found.
    #[must_use]
    pub fn unchanged(version: Option<KeyVersion>) -> KeyConditions {
        KeyConditions { version: Some(version), fence: None }
    }
}

impl ClientError {
    /// After [`Reason::KeyChanged`], the version that the key has instead; `None` if it is absent.
    #[must_use]
    pub fn current_version(&self) -> Option<KeyVersion> {
        match *self {
            ClientError::Refused { reason: Reason::KeyChanged, wanted, limit, .. } if wanted < u64::MAX => {
                Some(KeyVersion { offset: Offset(wanted), time: TimestampMs(limit) })
            }
            _ => None,
        }
    }
}

fn records_client(channel: Channel) -> RecordsClient<Channel> {
    RecordsClient::new(channel)
        .max_decoding_message_size(2 * RECORDS_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
}

fn version_of(text: &str, topic: &str, outcome: Outcome) -> Result<KeyVersion, ClientError> {
    text.parse().map_err(|what| ClientError::BadAnswer { address: topic.into(), what, outcome })
}

fn record_to_wire(record: &RecordRef<'_>) -> wire::Record {
    let header = |(name, value): &(&str, Option<&[u8]>)| wire::RecordHeader {
        key: (*name).into(),
        value: value.map(Bytes::copy_from_slice),
    };
    wire::Record {
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers: record.headers.iter().map(header).collect(),
        time_ms: Some(record.timestamp.0).filter(|ms| *ms > 0),
        ..wire::Record::default()
    }
}

impl Client {
    /// The newest committed record of a key; `None` if it is absent. The read is linearizable.
    ///
    /// # Errors
    /// Whatever the server refuses: above all, the topic has no index.
    pub async fn get_by_key(&self, topic: &str, key: &[u8]) -> Result<Option<KeyRecord>, ClientError> {
        Ok(self.read_key(topic, key, None).await?.records.pop())
    }

    /// The next committed records of a key, from an offset on. Compaction removes all but the newest.
    ///
    /// # Errors
    /// As for [`Client::get_by_key`].
    pub async fn key_history(&self, topic: &str, key: &[u8], from: Offset) -> Result<KeyHistory, ClientError> {
        self.read_key(topic, key, Some(from.0)).await
    }

    async fn read_key(&self, topic: &str, key: &[u8], history_from: Option<u64>) -> Result<KeyHistory, ClientError> {
        let request = wire::ReadKeyRequest { topic: topic.into(), key: Bytes::copy_from_slice(key), history_from };
        let call = |channel, request| async move { records_client(channel).read_key(request).await };
        let found = self.call(None, Repeat::Harmless, request, call).await.map_err(ClientError::of_nothing_sent)?;
        let records = found.records.into_iter().map(|wire::KeyRecord { record, version }| {
            let record = record.unwrap_or_default();
            Ok(KeyRecord {
                partition: found.partition,
                offset: Offset(record.offset),
                version: version_of(&version, topic, Outcome::DidNotHappen)?,
                value: record.value,
                headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
                create_time: TimestampMs(record.time_ms.unwrap_or(0)),
                timestamp: TimestampMs(record.log_time_ms),
            })
        });
        Ok(KeyHistory { records: records.collect::<Result<_, ClientError>>()?, next: found.next_offset.map(Offset) })
    }

    /// Appends records for one key, all or none, exactly once. They need no key of their own, and one without a value deletes
    /// the key.
    ///
    /// # Errors
    /// [`Reason::KeyChanged`] or [`Reason::Fenced`] if a condition does not hold, or whatever else the server refuses.
    pub async fn append_to_key(
        &self,
        topic: &str,
        key: &[u8],
        records: &[RecordRef<'_>],
        conditions: &KeyConditions,
    ) -> Result<KeyReceipt, ClientError> {
        let idle = || self.shared.idle_sessions.0.lock();
        let (session, last) = idle().pop().unwrap_or_else(|| (format!("{:032x}", super::unseeded_id()), 0));
        let request = wire::AppendToKeyRequest {
            topic: topic.into(),
            key: Bytes::copy_from_slice(key),
            records: records.iter().map(record_to_wire).collect(),
            condition: conditions
                .version
                .map(|version| version.map_or(Condition::IfAbsent(true), |it| Condition::IfVersion(it.to_string()))),
            fence: conditions.fence.clone().map(|(name, token)| wire::Fence { name, token }),
            session: session.clone(),
            sequence: last + 1,
        };
        let call = |channel, request| async move { records_client(channel).append_to_key(request).await };
        let done = self.call(None, Repeat::Harmless, request, call).await;
        idle().push((session, last + 1));
        // A partition remembers these refusals, so they also settle the earlier attempts.
        let done = done.map_err(|error| match error {
            ClientError::Refused { reason: Reason::KeyChanged, .. }
            | ClientError::Refused { reason: Reason::Fenced, limit: 1.., .. } => {
                error.with_outcome(Outcome::DidNotHappen)
            }
            error => error,
        })?;
        let receipt = done.receipt.unwrap_or_default();
        let partition = receipt.partition;
        Ok(KeyReceipt {
            receipt: Receipt::from_wire(receipt, topic, partition)?,
            version: done.version.map(|text| version_of(&text, topic, Outcome::MayHaveHappened)).transpose()?,
        })
    }

    /// Whether the index of a topic answers lookups.
    ///
    /// # Errors
    /// Whatever the server refuses.
    pub async fn index_status(&self, topic: &str) -> Result<IndexStatus, ClientError> {
        use wire::index_status::State;
        let call = |channel, request| async move { topics(channel).describe_index(request).await };
        let status =
            self.call(None, Repeat::Harmless, wire::DescribeIndexRequest { topic: topic.into() }, call).await?;
        Ok(match status.state() {
            State::NoIndex => IndexStatus::Absent,
            State::Building => IndexStatus::Building { indexed: status.indexed_offsets, total: status.offsets },
            State::Ready => IndexStatus::Ready,
            State::Unusable => {
                IndexStatus::Unusable { partition: status.misplaced_partition, offset: Offset(status.misplaced_offset) }
            }
        })
    }
}
