//! The result of applying one command. It is deterministic, and stored in the segment next to the command.
//!
//! A rejection is also a result. Results depend only on committed state, so every replica computes the same one. Each
//! takes [`CommandResult::ENCODED_LEN`] bytes on disk and on the wire: a code, then three numbers whose meaning depends
//! on the code.

use crate::ids::{KeyVersion, Offset, TimestampMs};
use bytes::{Buf, BufMut};
use std::fmt;

/// The decision on one command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the variants say it all
pub enum CommandResult {
    /// Records were appended at `[offset, offset + count)`. A mirror's batch may have gaps, and follow one.
    Appended { offset: Offset, count: u32 },
    /// The batch had been appended before, at `[offset, offset + count)`; nothing was appended now.
    Repeated {
        /// Offset its first record got then.
        offset: Offset,
        count: u32,
    },
    /// Done; `value` is what the command's kind says: a session's id, a revision, a new log start.
    Done { value: u64, extra: u64 },
    /// Done by the keys, whose log ends at this offset now.
    Stepped { value: u64, tail: Offset },
    /// Refused; nothing happened.
    Rejected(Rejection),
}

/// Why a state machine refused a command. Nothing happened, unless the variant says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the variants say it all
pub enum Rejection {
    /// The command can't be decoded, or breaks a rule that the service should have held it to.
    Malformed,
    /// `expected_offset` was not the tail.
    WrongExpectedOffset {
        /// What the append expected.
        expected: Offset,
        /// Where the log ends.
        tail: Offset,
    },
    /// A higher token of that fence was seen.
    Fenced {
        token: u64,
        highest: u64,
    },
    /// The session is not open here: never opened, or expired. A batch of it *may have been* appended before it
    /// expired.
    SessionUnknown {
        producer: u64,
    },
    /// The session was opened again since, under a higher epoch.
    SessionEpochOld {
        epoch: u64,
        current: u64,
    },
    /// A batch before this one is missing.
    SequenceGap {
        sequence: u64,
        /// The next one the session awaits.
        expected: u64,
    },
    /// Older than what the session remembers. It *may have been* appended.
    SequenceOld {
        sequence: u64,
        /// The oldest one remembered.
        oldest: u64,
    },
    /// A retry whose batch boundaries differ from the first attempt's.
    RetryDiffers {
        sequence: u64,
    },
    /// A bound of the state machine is reached.
    LimitReached {
        /// Which one, by the state machine's own numbering.
        which: u64,
        /// Its value.
        limit: u64,
    },
    /// There is one of that name.
    Exists,
    /// There is none of that name or number.
    NotFound,
    /// The catalog's rules forbid it: fewer partitions than there are, more replicas than nodes, a stale term.
    Conflict {
        /// The number that came.
        wanted: u64,
        /// The number it was held against.
        actual: u64,
    },
    /// The rules of keys and leases forbid it.
    Keys(KeysRejection),
    Transaction(TransactionRejection),
    Mirror(MirrorRejection),
    /// The key does not have the version that the append expected. `None` if it is absent.
    KeyChanged {
        current: Option<KeyVersion>,
    },
    /// A record's key belongs to this other partition of an indexed topic, by the partitioner with this code.
    KeyMisplaced {
        partition: u64,
        partitioner: u64,
    },
    Rule(RuleRejection),
}

/// Why a topic's rules or an append's conditions refuse a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)] // the texts say it all
#[repr(u8)]
pub enum RuleRejection {
    #[error("the topic requires a fence that this append lacks; `balsa topic describe` shows its name")]
    FenceRequired = 1,
    #[error(
        "the topic is indexed, and a trim would make its keys absent; `balsa topic alter --forget-keys` allows that"
    )]
    KeepsKeys = 2,
    #[error("the partition changed while the request was prepared; try again")]
    Outdated = 3,
    #[error("an earlier attempt of this request was refused for its conditions; nothing was appended")]
    RefusedEarlier = 4,
    #[error("an open transaction has written the key; try again once it has ended")]
    KeyInTransaction = 5,
}

impl RuleRejection {
    const ALL: [Self; 5] =
        [Self::FenceRequired, Self::KeepsKeys, Self::Outdated, Self::RefusedEarlier, Self::KeyInTransaction];
}

impl From<RuleRejection> for Rejection {
    fn from(rejection: RuleRejection) -> Rejection {
        Rejection::Rule(rejection)
    }
}

/// Why a partition refuses a mirror, or everybody else.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)] // the texts say it all
#[repr(u8)]
pub enum MirrorRejection {
    #[error(
        "the topic is read-only: it is mirrored or being restored, or it has moved to another cluster; \
         see `balsa manual mirror`"
    )]
    ReadOnly = 1,
    #[error("it has been promoted, so a mirror can no longer change it")]
    Promoted = 2,
    #[error("it has diverged from its source")]
    Diverged = 3,
    #[error("it is in use, and not a copy of this source")]
    NotACopy = 4,
}

impl MirrorRejection {
    const ALL: [Self; 4] = [Self::ReadOnly, Self::Promoted, Self::Diverged, Self::NotACopy];
}

impl From<MirrorRejection> for Rejection {
    fn from(rejection: MirrorRejection) -> Rejection {
        Rejection::Mirror(rejection)
    }
}

/// Why a command of a transaction is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)] // the texts say it all
#[repr(u8)]
pub enum TransactionRejection {
    #[error("the producer is fenced: its transaction timed out or was aborted, another producer took its id, or the cluster was restored")]
    Fenced = 1,
    #[error("the transactional id is unknown, or belongs to another producer")]
    UnknownProducer = 2,
    #[error("the transaction is not open, or does not include this partition or consumer group")]
    InvalidState = 3,
    #[error("the previous transaction is still ending, or a partition has no leader")]
    Concurrent = 4,
    #[error("the request may be a delayed one: another connection has used the transactional id since")]
    Stale = 5,
}

impl TransactionRejection {
    const ALL: [Self; 5] = [Self::Fenced, Self::UnknownProducer, Self::InvalidState, Self::Concurrent, Self::Stale];
}

impl From<TransactionRejection> for Rejection {
    fn from(rejection: TransactionRejection) -> Rejection {
        Rejection::Transaction(rejection)
    }
}

/// Why keys refuse a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)] // the texts say it all
#[repr(u8)]
pub enum KeysRejection {
    #[error("the key does not exist")]
    KeyNotFound = 1,
    #[error("there is no such lease: it expired, was revoked, or never existed")]
    LeaseNotFound = 2,
    #[error("a lease with that id already exists")]
    LeaseExists = 3,
    #[error("the revision has been compacted")]
    Compacted = 4,
    #[error("the revision has not been reached yet")]
    FutureRevision = 5,
    #[error("the key-value store is full; delete some keys")]
    NoSpace = 6,
    #[error("the response would be too large; request fewer keys")]
    AnswerTooLarge = 7,
}

impl KeysRejection {
    const ALL: [KeysRejection; 7] = [
        KeysRejection::KeyNotFound,
        KeysRejection::LeaseNotFound,
        KeysRejection::LeaseExists,
        KeysRejection::Compacted,
        KeysRejection::FutureRevision,
        KeysRejection::NoSpace,
        KeysRejection::AnswerTooLarge,
    ];
}

impl fmt::Display for CommandResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            CommandResult::Appended { offset, count } => {
                write!(f, "offsets {offset}..{}", offset.plus(u64::from(count)))
            }
            CommandResult::Repeated { offset, count } => {
                write!(f, "offsets {offset}..{} again, not appended", offset.plus(u64::from(count)))
            }
            CommandResult::Done { value, extra } => write!(f, "done ({value}, {extra})"),
            CommandResult::Stepped { value, tail } => write!(f, "done ({value}) up to {tail}"),
            CommandResult::Rejected(rejection) => write!(f, "refused: {rejection}"),
        }
    }
}

/// The response for the command's sender.
impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Rejection::Malformed => write!(f, "the command is malformed"),
            Rejection::WrongExpectedOffset { expected, tail } => {
                write!(f, "the append expected offset {expected}, the log ends at {tail}; nothing was appended")
            }
            Rejection::Fenced { token, highest } => {
                write!(f, "fencing token {token} is outdated: a later lock holder has token {highest}; nothing was appended")
            }
            Rejection::SessionUnknown { producer } => write!(
                f,
                "producer session {producer} is not open (never opened, expired or purged); nothing is appended now, but an earlier attempt \
                 may have been: read back before sending again under a new session"
            ),
            Rejection::SessionEpochOld { epoch, current } => {
                write!(f, "the producer session was reopened with epoch {current}; epoch {epoch} can no longer append")
            }
            Rejection::SequenceGap { sequence, expected } => {
                write!(f, "sequence {sequence} is out of order, expected {expected}; send the missing batches first")
            }
            Rejection::SequenceOld { sequence, oldest } => write!(
                f,
                "sequence {sequence} is older than the batches kept for deduplication (from {oldest}); it may have been appended"
            ),
            Rejection::RetryDiffers { sequence } => write!(
                f,
                "the batch at sequence {sequence} was appended with different boundaries; a retry must send the same \
                 batch"
            ),
            Rejection::LimitReached { which, limit } => write!(f, "limit {which} is reached (maximum {limit})"),
            Rejection::Exists => write!(f, "it already exists"),
            Rejection::NotFound => write!(f, "it does not exist"),
            Rejection::Conflict { wanted, actual } => write!(f, "{wanted} conflicts with the current value {actual}"),
            Rejection::Keys(rejection) => rejection.fmt(f),
            Rejection::Transaction(rejection) => rejection.fmt(f),
            Rejection::Mirror(rejection) => rejection.fmt(f),
            Rejection::KeyChanged { current: Some(version) } => {
                write!(f, "the key has version {version}; nothing was appended")
            }
            Rejection::KeyChanged { current: None } => write!(f, "the key is absent; nothing was appended"),
            Rejection::KeyMisplaced { partition, .. } => {
                write!(f, "the topic is indexed, and a record's key belongs to partition {partition}")
            }
            Rejection::Rule(rejection) => rejection.fmt(f),
        }
    }
}

impl CommandResult {
    /// Bytes of an encoded result.
    pub const ENCODED_LEN: usize = 24;

    /// Appends the encoded form.
    pub fn encode(&self, into: &mut impl BufMut) {
        use Rejection as R;
        let (code, count, a, b): (u8, u32, u64, u64) = match *self {
            CommandResult::Appended { offset, count } => (1, count, offset.0, 0),
            CommandResult::Repeated { offset, count } => (2, count, offset.0, 0),
            CommandResult::Done { value, extra } => (3, 0, value, extra),
            CommandResult::Stepped { value, tail } => (4, 0, value, tail.0),
            CommandResult::Rejected(rejection) => match rejection {
                R::Malformed => (16, 0, 0, 0),
                R::WrongExpectedOffset { expected, tail } => (17, 0, expected.0, tail.0),
                R::Fenced { token, highest } => (18, 0, token, highest),
                R::SessionUnknown { producer } => (19, 0, producer, 0),
                R::SessionEpochOld { epoch, current } => (20, 0, epoch, current),
                R::SequenceGap { sequence, expected } => (21, 0, sequence, expected),
                R::SequenceOld { sequence, oldest } => (22, 0, sequence, oldest),
                R::RetryDiffers { sequence } => (23, 0, sequence, 0),
                R::LimitReached { which, limit } => (24, 0, which, limit),
                R::Exists => (25, 0, 0, 0),
                R::NotFound => (26, 0, 0, 0),
                R::Conflict { wanted, actual } => (27, 0, wanted, actual),
                R::Keys(rejection) => (28, 0, rejection as u64, 0),
                R::Transaction(rejection) => (29, 0, rejection as u64, 0),
                R::Mirror(rejection) => (30, 0, rejection as u64, 0),
                R::KeyChanged { current: None } => (31, 0, 0, 0),
                R::KeyChanged { current: Some(version) } => (31, 1, version.offset.0, version.time.0),
                R::KeyMisplaced { partition, partitioner } => (32, 0, partition, partitioner),
                R::Rule(rejection) => (33, 0, rejection as u64, 0),
            },
        };
        into.put_u8(code);
        into.put_bytes(0, 3);
        into.put_u32_le(count);
        into.put_u64_le(a);
        into.put_u64_le(b);
    }

    /// Reads one result; `None` if there are too few bytes or the code is unknown.
    pub fn decode(from: &mut impl Buf) -> Option<CommandResult> {
        if from.remaining() < Self::ENCODED_LEN {
            return None;
        }
        let code = from.get_u8();
        from.advance(3);
        let (count, a, b) = (from.get_u32_le(), from.get_u64_le(), from.get_u64_le());
        use Rejection as R;
        let rejection = match code {
            1 => return Some(CommandResult::Appended { offset: Offset(a), count }),
            2 => return Some(CommandResult::Repeated { offset: Offset(a), count }),
            3 => return Some(CommandResult::Done { value: a, extra: b }),
            4 => return Some(CommandResult::Stepped { value: a, tail: Offset(b) }),
            16 => R::Malformed,
            17 => R::WrongExpectedOffset { expected: Offset(a), tail: Offset(b) },
            18 => R::Fenced { token: a, highest: b },
            19 => R::SessionUnknown { producer: a },
            20 => R::SessionEpochOld { epoch: a, current: b },
            21 => R::SequenceGap { sequence: a, expected: b },
            22 => R::SequenceOld { sequence: a, oldest: b },
            23 => R::RetryDiffers { sequence: a },
            24 => R::LimitReached { which: a, limit: b },
            25 => R::Exists,
            26 => R::NotFound,
            27 => R::Conflict { wanted: a, actual: b },
            28 => R::Keys(KeysRejection::ALL.into_iter().find(|rejection| *rejection as u64 == a)?),
            29 => R::Transaction(TransactionRejection::ALL.into_iter().find(|rejection| *rejection as u64 == a)?),
            30 => R::Mirror(MirrorRejection::ALL.into_iter().find(|rejection| *rejection as u64 == a)?),
            31 => {
                R::KeyChanged { current: (count > 0).then_some(KeyVersion { offset: Offset(a), time: TimestampMs(b) }) }
            }
            32 => R::KeyMisplaced { partition: a, partitioner: b },
            33 => R::Rule(RuleRejection::ALL.into_iter().find(|rejection| *rejection as u64 == a)?),
            _ => return None,
        };
        Some(CommandResult::Rejected(rejection))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verdict_survives_encoding() {
        use Rejection as R;
        let rejections = [
            R::Malformed,
            R::WrongExpectedOffset { expected: Offset(3), tail: Offset(9) },
            R::Fenced { token: 1, highest: 2 },
            R::SessionUnknown { producer: 7 },
            R::SessionEpochOld { epoch: 1, current: 2 },
            R::SequenceGap { sequence: 5, expected: 4 },
            R::SequenceOld { sequence: 5, oldest: 40 },
            R::RetryDiffers { sequence: 5 },
            R::LimitReached { which: 1, limit: 2 },
            R::Exists,
            R::NotFound,
            R::Conflict { wanted: 1, actual: 2 },
            R::KeyChanged { current: None },
            R::KeyChanged { current: Some(KeyVersion { offset: Offset(0), time: TimestampMs(2) }) },
            R::KeyMisplaced { partition: 1, partitioner: 2 },
        ];
        let rejections = rejections
            .into_iter()
            .chain(KeysRejection::ALL.map(R::Keys))
            .chain(TransactionRejection::ALL.map(R::Transaction))
            .chain(RuleRejection::ALL.map(R::Rule))
            .chain(MirrorRejection::ALL.map(R::Mirror));
        let accepted = [
            CommandResult::Appended { offset: Offset(u64::MAX), count: u32::MAX },
            CommandResult::Repeated { offset: Offset(1), count: 2 },
            CommandResult::Done { value: 1, extra: 2 },
            CommandResult::Stepped { value: 1, tail: Offset(2) },
        ];
        for result in accepted.into_iter().chain(rejections.map(CommandResult::Rejected)) {
            let mut bytes = Vec::new();
            result.encode(&mut bytes);
            assert_eq!(bytes.len(), CommandResult::ENCODED_LEN);
            assert_eq!(CommandResult::decode(&mut &bytes[..]), Some(result));
            assert_eq!(CommandResult::decode(&mut &bytes[..CommandResult::ENCODED_LEN - 1]), None);
        }
        assert_eq!(CommandResult::decode(&mut &[99u8; 24][..]), None);
    }

    /// As in `docs/formats.md`: segments of every release hold these.
    #[test]
    fn each_result_has_the_code_and_the_numbers_of_the_format() {
        use {KeysRejection as K, Rejection as R};
        let (one, two) = (Offset(1), Offset(2));
        let accepted = [
            (CommandResult::Appended { offset: one, count: 9 }, [1, 9, 1, 0]),
            (CommandResult::Repeated { offset: one, count: 9 }, [2, 9, 1, 0]),
            (CommandResult::Done { value: 1, extra: 2 }, [3, 0, 1, 2]),
            (CommandResult::Stepped { value: 1, tail: two }, [4, 0, 1, 2]),
        ];
        let refused = [
            (R::Malformed, [16, 0, 0, 0]),
            (R::WrongExpectedOffset { expected: one, tail: two }, [17, 0, 1, 2]),
            (R::Fenced { token: 1, highest: 2 }, [18, 0, 1, 2]),
            (R::SessionUnknown { producer: 1 }, [19, 0, 1, 0]),
            (R::SessionEpochOld { epoch: 1, current: 2 }, [20, 0, 1, 2]),
            (R::SequenceGap { sequence: 1, expected: 2 }, [21, 0, 1, 2]),
            (R::SequenceOld { sequence: 1, oldest: 2 }, [22, 0, 1, 2]),
            (R::RetryDiffers { sequence: 1 }, [23, 0, 1, 0]),
            (R::LimitReached { which: 1, limit: 2 }, [24, 0, 1, 2]),
            (R::Exists, [25, 0, 0, 0]),
            (R::NotFound, [26, 0, 0, 0]),
            (R::Conflict { wanted: 1, actual: 2 }, [27, 0, 1, 2]),
            (R::Keys(K::KeyNotFound), [28, 0, 1, 0]),
            (R::Keys(K::LeaseNotFound), [28, 0, 2, 0]),
            (R::Keys(K::LeaseExists), [28, 0, 3, 0]),
            (R::Keys(K::Compacted), [28, 0, 4, 0]),
            (R::Keys(K::FutureRevision), [28, 0, 5, 0]),
            (R::Keys(K::NoSpace), [28, 0, 6, 0]),
            (R::Keys(K::AnswerTooLarge), [28, 0, 7, 0]),
        ];
        let refused = refused.map(|(rejection, fields)| (CommandResult::Rejected(rejection), fields));
        for (result, fields) in accepted.into_iter().chain(refused) {
            let (mut bytes, mut expected) = (Vec::new(), [0; 24]);
            result.encode(&mut bytes);
            [expected[0], expected[4], expected[8], expected[16]] = fields;
            assert_eq!(bytes, expected, "{result}");
        }
    }

    #[test]
    fn a_result_says_its_numbers_in_their_places_and_whether_anything_was_appended() {
        use Rejection as R;
        let (three, five, refused) = (Offset(3), Offset(5), CommandResult::Rejected);
        for (result, parts) in [
            (CommandResult::Appended { offset: three, count: 2 }, ["offsets 3..5", ""]),
            (CommandResult::Repeated { offset: three, count: 2 }, ["offsets 3..5 again", "not appended"]),
            (CommandResult::Done { value: 3, extra: 5 }, ["done (3, 5)", ""]),
            (CommandResult::Stepped { value: 3, tail: five }, ["done (3)", "up to 5"]),
            (refused(R::WrongExpectedOffset { expected: three, tail: five }), ["offset 3", "ends at 5; nothing was"]),
            (refused(R::Fenced { token: 3, highest: 5 }), ["token 3", "has token 5; nothing was"]),
            (refused(R::SessionUnknown { producer: 3 }), ["session 3", "may have been"]),
            (refused(R::SessionEpochOld { epoch: 3, current: 5 }), ["with epoch 5", "epoch 3 can no longer append"]),
            (refused(R::SequenceGap { sequence: 5, expected: 3 }), ["sequence 5 is out of order", "expected 3"]),
            (refused(R::SequenceOld { sequence: 3, oldest: 5 }), ["sequence 3", "(from 5); it may have been"]),
            (refused(R::RetryDiffers { sequence: 3 }), ["sequence 3", "different boundaries"]),
            (refused(R::LimitReached { which: 3, limit: 5 }), ["limit 3", "maximum 5"]),
            (refused(R::Conflict { wanted: 3, actual: 5 }), ["refused: 3 conflicts", "current value 5"]),
            (refused(R::Exists), ["already exists", ""]),
            (refused(R::NotFound), ["does not exist", ""]),
            (refused(R::Keys(KeysRejection::NoSpace)), ["store is full", ""]),
        ] {
            let text = result.to_string();
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }

    #[test]
    fn a_rejection_of_keys_that_is_unknown_is_not_taken_for_another() {
        for number in [0, 8, 0x0101_u16] {
            let mut bytes = [0; 24];
            bytes[0] = 28;
            bytes[8..10].copy_from_slice(&number.to_le_bytes());
            assert_eq!(CommandResult::decode(&mut &bytes[..]), None, "{number}");
        }
    }
}
