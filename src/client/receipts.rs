//! Checks whether a log still has the records of a receipt.
//!
//! A receipt has the hash chain after the entry that appended its records, and a read returns that hash with them, also
//! after compaction. The receipt of a repeated append has the hash of the retry's entry, which no read returns. For
//! such a receipt, terms and times must show that this log was in use from the first try until the retry.

use super::{Client, ClientError, ReadFrom, Reason, Receipt, Subscription, SubscriptionOptions, Tail};
use crate::subscription::Received;
use balsa_batch::BatchHeader;
use balsa_common::ids::{Offset, Term, TimestampMs};

/// A restore or a recovery raises a log's term by at least this much.
const TERM_JUMP_MIN: u64 = 1_000;

/// What became of the records of a [`Receipt`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ReceiptState {
    /// The log has all of them.
    Present,
    /// The log ends before them, their transaction is aborted, or their topic or partition does not exist.
    Lost,
    /// The log has other records at their offsets.
    Replaced,
    /// Some or all of their offsets are trimmed.
    Trimmed,
    /// Compaction has removed the records at some or all of their offsets.
    Compacted,
    /// Their offsets are in or after an open transaction. Check again once it has ended.
    Unstable,
    /// The append was repeated, and the log has records at its offsets. Nothing proves that they are the same.
    Unproven,
}

impl ReceiptState {
    /// Whether the log has the records; `None` if it cannot tell.
    #[must_use]
    pub fn is_present(self) -> Option<bool> {
        match self {
            ReceiptState::Present => Some(true),
            ReceiptState::Lost | ReceiptState::Replaced => Some(false),
            ReceiptState::Trimmed | ReceiptState::Compacted | ReceiptState::Unstable | ReceiptState::Unproven => None,
        }
    }
}

/// The entry that appended a batch.
#[derive(Clone, Copy)]
struct Origin {
    term: Term,
    time: TimestampMs,
    hash: u64,
}

impl Origin {
    /// `None` for a gap.
    fn of(received: &Received) -> Option<Origin> {
        let term = Term(BatchHeader::decode(&received.chunk.batch)?.leader_epoch.max(0) as u64);
        Some(Origin { term, time: received.chunk.timestamp, hash: received.bookmark.hash })
    }

    fn contradicts(self, receipt: &Receipt) -> bool {
        match receipt.repeated {
            false => self.hash != receipt.hash.short(),
            true => self.term > receipt.term || self.time > receipt.timestamp,
        }
    }
}

impl Client {
    /// Whether `topic` still has the records of a receipt, as after a restore. It is linearizable, and reads the records.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn check_receipt(&self, topic: &str, receipt: &Receipt) -> Result<ReceiptState, ClientError> {
        self.find_receipt(topic, receipt).await.or_else(|error| match error.reason() {
            Some(Reason::UnknownTopic | Reason::UnknownPartition) => Ok(ReceiptState::Lost),
            Some(Reason::OffsetTrimmed) => Ok(ReceiptState::Trimmed),
            _ => Err(error),
        })
    }

    async fn find_receipt(&self, topic: &str, receipt: &Receipt) -> Result<ReceiptState, ClientError> {
        let response = self.ask_tail((topic, receipt.partition), false, None).await?;
        let log = Tail::from(&response);
        let end = Offset(receipt.offset.0.saturating_add(receipt.count.max(1).into()));
        if end > log.tail {
            return Ok(ReceiptState::Lost);
        }
        if end <= log.start {
            return Ok(ReceiptState::Trimmed);
        }
        if end > log.stable {
            return Ok(ReceiptState::Unstable);
        }
        let first = match self.compare_records(topic, receipt, receipt.offset.max(log.start), end).await? {
            Ok(first) => first,
            Err(state) => return Ok(state),
        };
        if receipt.offset < log.start {
            return Ok(ReceiptState::Trimmed);
        }
        if !receipt.repeated {
            return Ok(ReceiptState::Present);
        }
        let present_term = Term(response.leader.map_or(0, |leader| leader.term));
        let later_term = self.term_since(topic, receipt).await?.unwrap_or(present_term);
        let is_one_history = later_term >= receipt.term && later_term.0 - first.term.0 < TERM_JUMP_MIN;
        Ok(if is_one_history { ReceiptState::Present } else { ReceiptState::Unproven })
    }

    /// Reads the offsets `from..end`. Returns the origin of the first, unless one has no record or contradicts the receipt.
    async fn compare_records(
        &self,
        topic: &str,
        receipt: &Receipt,
        from: Offset,
        end: Offset,
    ) -> Result<Result<Origin, ReceiptState>, ClientError> {
        let mut reader = self.read_some(topic, receipt.partition, from, end.0 - from.0).await?;
        let mut next = from;
        let mut first = None;
        let mut is_compacted = false;
        while next < end {
            let received = reader.receive().await.ok_or(ClientError::Closed)??;
            if received.chunk.first > next {
                if received.chunk.first.min(end) > received.cleaned_up_to {
                    return Ok(Err(ReceiptState::Lost));
                }
                is_compacted = true;
            }
            next = received.bookmark.offset;
            if let Some(origin) = Origin::of(&received).filter(|_| received.chunk.first < end) {
                if origin.contradicts(receipt) {
                    return Ok(Err(ReceiptState::Replaced));
                }
                first.get_or_insert(origin);
            }
        }
        Ok(first.filter(|_| !is_compacted).ok_or(ReceiptState::Compacted))
    }

    /// The term of the first record that is not older than the receipt, if there is one.
    async fn term_since(&self, topic: &str, receipt: &Receipt) -> Result<Option<Term>, ClientError> {
        let from = self.offset_for_time(topic, receipt.partition, receipt.timestamp).await?;
        let mut reader = self.read_some(topic, receipt.partition, from, 1).await?;
        while let Some(received) = reader.receive().await {
            if let Some(origin) = Origin::of(&received?).filter(|origin| origin.time >= receipt.timestamp) {
                return Ok(Some(origin.term));
            }
        }
        Ok(None)
    }

    async fn read_some(
        &self,
        topic: &str,
        partition: u32,
        from: Offset,
        count: u64,
    ) -> Result<Subscription, ClientError> {
        let options = SubscriptionOptions {
            partitions: Some(vec![partition]),
            from: ReadFrom::Offset(from),
            count_max: Some(count),
            ..SubscriptionOptions::default()
        };
        Subscription::open_reporting_gaps(self, topic, options).await
    }
}
