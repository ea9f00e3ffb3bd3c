//! Plain records, for clients without a record batch codec. They are appended as one batch and read individually.
//!
//! This module only converts; `append` and `read` make the decisions. Decoded records need far more memory than a
//! batch, so they are encoded before the first await.

use super::Appends;
use crate::router::Leader;
use crate::service::{Acknowledgement, AppendRequest, Cause, ReadAnswer, ServiceError, Target};
use balsa_access::Operation;
use balsa_batch::{self as batch, BatchBuilder, BatchError, Record, RecordRef};
use balsa_client::AppendConditions;
use balsa_common::ids::{GroupId, ProducerId, TimestampMs};
use balsa_common::limits::BATCH_BYTES_MAX;
use bytes::Bytes;

/// A session's sequence numbers wrap around at this value, as in Kafka.
const SEQUENCES: u64 = 1 << 31;

/// A record to be appended.
#[derive(Clone)]
pub struct PlainRecord {
    /// The key; `None` is not the same as an empty one.
    pub key: Option<Bytes>,
    /// The value; `None` is not the same as an empty one.
    pub value: Option<Bytes>,
    /// Names and values of the headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// When it was made, by the client's clock; `None`: now.
    pub timestamp: Option<TimestampMs>,
}

/// Where records stand in a producer's session.
pub struct SessionPosition {
    /// The session.
    pub producer: ProducerId,
    /// Its epoch.
    pub epoch: u32,
    /// Of the first record, counted from the session's beginning.
    pub sequence: u64,
}

impl Appends<'_> {
    /// Appends records as one batch. Without a partition it goes to the one that the keys belong to, or to any.
    ///
    /// # Errors
    /// As for an append; also if the keys belong to several partitions, or a condition or a session comes without a
    /// partition.
    pub async fn append_records(
        self,
        topic: String,
        partition: Option<u32>,
        records: impl ExactSizeIterator<Item = PlainRecord>,
        conditions: AppendConditions,
        session: Option<SessionPosition>,
    ) -> Result<Acknowledgement, ServiceError> {
        let batch = batch_of(records, session.as_ref(), self.service.clock().now())?;
        let partition = match partition {
            Some(partition) => partition,
            None => {
                let first = self.service.target_for(Operation::Write, &topic, 0).await?;
                let partitions = first.topic_partitions();
                let tied = conditions.expected_offset.is_some() || conditions.fence.is_some() || session.is_some();
                match partition_of_keys(&batch, &first)? {
                    Some(partition) => partition,
                    None if tied && partitions > 1 => {
                        let what =
                            "an expected offset, a fencing token or an idempotent append applies to one partition: specify the partition";
                        return Err(Cause::Invalid(what.into()).into());
                    }
                    None => self.available_partition(&first, self.service.any_below(u32::MAX).into()),
                }
            }
        };
        self.append(AppendRequest { topic, partition, batch, conditions, input_digest: None }).await
    }

    /// The partition of this one's topic for records that may go to any. Those without a reachable leader lose their `turn`.
    #[must_use]
    pub fn available_partition(self, of: &Target, turn: u64) -> u32 {
        let (groups, up) = (&of.topic.groups, std::cell::LazyCell::new(|| self.router.up()));
        let is_led = |group: GroupId| {
            match self.router.leader(group) {
                Leader::Here(_) => true,
                // The last reported leader of a partition may have lost its majority since.
                Leader::At(node, _) => {
                    up.contains(&node) && !self.router.lacks_majority(group, &self.router.missing(group))
                }
                Leader::Nobody => false,
            }
        };
        let (usual, round) = ((turn % groups.len() as u64) as usize, (turn / groups.len() as u64) as usize);
        if is_led(groups[usual]) {
            return usual as u32;
        }
        let led = Vec::from_iter((0..groups.len()).filter(|number| is_led(groups[*number])));
        round.checked_rem(led.len()).map_or(usual, |place| led[place]) as u32
    }
}

impl ReadAnswer {
    /// The records from the wanted offset on, each with the log's time.
    pub fn records(&self) -> impl Iterator<Item = (Record, TimestampMs)> + '_ {
        let records =
            self.batches.iter().flat_map(|batch| batch::records(&batch.batch).map(|record| (record, batch.timestamp)));
        records.skip_while(|(record, _)| record.offset < self.from)
    }
}

/// The batch that holds these records. Those without a time were made now.
pub(super) fn batch_of(
    records: impl ExactSizeIterator<Item = PlainRecord>,
    session: Option<&SessionPosition>,
    now: TimestampMs,
) -> Result<Bytes, Cause> {
    if records.len() == 0 {
        return Err(Cause::Invalid("there is no record to append".into()));
    }
    let mut builder = BatchBuilder::new();
    if let Some(SessionPosition { producer, epoch, sequence }) = session {
        // The batch has 63 and 15 bits for them, and takes what is larger for another session, or for none.
        if i64::try_from(producer.0).is_err() || i16::try_from(*epoch).is_err() {
            return Err(Cause::Invalid(format!("no producer session has id {} and epoch {epoch}", producer.0)));
        }
        builder.producer(*producer, *epoch as u16, (sequence % SEQUENCES) as u32);
    }
    for record in records {
        let headers: Vec<(&str, Option<&[u8]>)> =
            record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let timestamp = record.timestamp.unwrap_or(now);
        if i64::try_from(timestamp.0).is_err() {
            return Err(Cause::Invalid(format!("{timestamp} is not a valid timestamp in milliseconds since 1970")));
        }
        let record = RecordRef { key, value, headers: &headers, timestamp };
        let len = builder.bytes_with(&record);
        if len > BATCH_BYTES_MAX {
            return Err(BatchError::TooLong { len, max: BATCH_BYTES_MAX }.into());
        }
        builder.push(record)?;
    }
    Ok(builder.build())
}

/// The partition that a batch's keys belong to; `None` if it has no keys.
fn partition_of_keys(batch: &Bytes, of: &Target) -> Result<Option<u32>, Cause> {
    let mut chosen = None;
    for key in batch::records(batch).filter_map(|record| record.key) {
        let its = of.partition_of(&key);
        let first = *chosen.get_or_insert(its);
        if first != its {
            return Err(Cause::Invalid(format!(
                "the record keys map to several partitions, including {first} and {its}, but a request appends to \
                 only one: send separate requests, or specify the partition"
            )));
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_batch_can_not_hold_is_refused_and_never_cut_to_fit() {
        let (max, half) = (i64::MAX as u64, BATCH_BYTES_MAX / 2);
        for (producer, epoch, time, bytes, fits) in [
            (max, 32_767, max, half - 100, true),
            (max + 1, 0, 0, 0, false),
            (1, 32_768, 0, 0, false),
            (1, 0, max + 1, 0, false),
            (1, 0, 0, half, false),
        ] {
            let (value, timestamp) = (Some(Bytes::from(vec![0; bytes])), Some(TimestampMs(time)));
            let records = (0..2).map(|_| PlainRecord { key: None, value: value.clone(), headers: vec![], timestamp });
            let session = SessionPosition { producer: ProducerId(producer), epoch, sequence: 0 };
            let built = batch_of(records, Some(&session), TimestampMs(1));
            assert_eq!(built.is_ok(), fits, "{producer} {epoch} {time} {bytes}");
        }
    }

    #[test]
    fn a_session_begins_its_sequences_anew_behind_31_bits() {
        for (sequence, expected) in [((1 << 31) - 1, i32::MAX), (1 << 31, 0), ((3 << 31) + 5, 5)] {
            let record = PlainRecord { key: None, value: None, headers: vec![], timestamp: None };
            let session = SessionPosition { producer: ProducerId(7), epoch: 3, sequence };
            let built = batch::peek(&batch_of([record].into_iter(), Some(&session), TimestampMs(1)).unwrap()).unwrap();
            assert_eq!((built.producer_id, built.producer_epoch, built.base_sequence), (7, 3, expected));
        }
    }

    #[test]
    fn a_time_that_no_record_can_have_is_named() {
        let record = PlainRecord { key: None, value: None, headers: vec![], timestamp: Some(TimestampMs(1 << 63)) };
        let refused = batch_of([record].into_iter(), None, TimestampMs(1)).unwrap_err();
        assert_eq!(refused.to_string(), "9223372036854775808 is not a valid timestamp in milliseconds since 1970");
    }
}
