//! The commands of requests that have an id, and their encoding.
//!
//! ```text
//! request    41 | key 16 B | sequence u64 | fingerprint u64 | pages u64 | is saved u8 | [outcome] | one of these:
//!                 1 | partitions u32
//!                 2 | has verdict u8 | [verdict u8 | as of offset u64 | is present u8 | [offset u64 | time u64]]
//!                   | the fields of an append
//! save page  42 | number u64 | outcomes u32 x outcome
//! move page  44 | the same
//! outcome         key 16 B | sequence u64 | fingerprint u64 | effect u8 | count u32 | offset u64 | time u64
//! ```

use crate::codec::{ensure, put_numbers, put_option, DecodeError, Reader};
use crate::partition::{AppendCommand, IdempotencyKey};
use balsa_common::ids::{KeyVersion, Offset, TimestampMs};
use balsa_common::limits::OUTCOME_PAGE_LEN;
use bytes::{BufMut, Bytes, BytesMut};

pub(in crate::partition) const KIND_REQUEST: u8 = 41;
pub(in crate::partition) const KIND_SAVE_PAGE: u8 = 42;
pub(in crate::partition) const KIND_MOVE_PAGE: u8 = 44;
pub(in crate::partition) const OUTCOME_LEN: usize = 16 + 8 + 8 + 1 + 4 + 8 + 8;

/// What a request and its retries have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestId {
    /// An idempotency key, or the id of a session.
    pub key: IdempotencyKey,
    /// It rises within a session. With an idempotency key it is zero.
    pub sequence: u64,
    /// A hash of the request's contents.
    pub fingerprint: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Outcome {
    pub id: RequestId,
    pub effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Effect {
    Claimed {
        partitions: u32,
    },
    Appended {
        offset: Offset,
        count: u32,
        time: TimestampMs,
    },
    /// A condition did not hold.
    Refused,
}

/// What a node has found in the pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Saved {
    /// The number of pages that had ever been saved then.
    pub pages: u64,
    pub outcome: Option<Outcome>,
}

/// What a node has found in the index about the key of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyLookup {
    pub verdict: Verdict,
    /// The lookup has seen all lower offsets.
    pub as_of: Offset,
    pub current: Option<KeyVersion>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It counts only if the key was not written since.
    Holds = 1,
    /// This and the next must come from a linearizable lookup.
    Fails = 2,
    InTransaction = 3,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub id: RequestId,
    pub saved: Saved,
    pub action: Action,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// `Done { value: fingerprint, extra: partitions }` of the key's first claim.
    Claim { partitions: u32 },
    /// `Appended`, or `Repeated` with the log time of the first attempt as its answer.
    Append { lookup: Option<KeyLookup>, append: AppendCommand },
}

/// The contents of a page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavePage {
    pub number: u64,
    pub outcomes: Vec<Outcome>,
}

impl Outcome {
    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        self.id.encode(into);
        let (code, count, offset, time) = match self.effect {
            Effect::Claimed { partitions } => (1, partitions, 0, 0),
            Effect::Appended { offset, count, time } => (2, count, offset.0, time.0),
            Effect::Refused => (3, 0, 0, 0),
        };
        into.put_u8(code);
        into.put_u32_le(count);
        put_numbers(into, [offset, time]);
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>) -> Result<Outcome, DecodeError> {
        let id = RequestId::decode(reader)?;
        let effect = match (reader.u8("effect")?, reader.u32("count")?, reader.u64("offset")?, reader.u64("time")?) {
            (1, partitions @ 1.., 0, 0) => Effect::Claimed { partitions },
            (2, count @ 1.., offset, time) if i64::try_from(offset).is_ok() => {
                Effect::Appended { offset: Offset(offset), count, time: TimestampMs(time) }
            }
            (3, 0, 0, 0) => Effect::Refused,
            (code, ..) => return Err(DecodeError::Forbidden { field: "effect of a request", value: code.into() }),
        };
        Ok(Outcome { id, effect })
    }

    /// The offset after the records that it appended.
    #[must_use]
    pub fn end(&self) -> Offset {
        match self.effect {
            Effect::Appended { offset, count, .. } => offset.plus(count.into()),
            Effect::Claimed { .. } | Effect::Refused => Offset::ZERO,
        }
    }
}

impl RequestId {
    fn encode(&self, into: &mut BytesMut) {
        into.put_slice(&self.key.0);
        put_numbers(into, [self.sequence, self.fingerprint]);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<RequestId, DecodeError> {
        Ok(RequestId {
            key: IdempotencyKey(reader.array("key of a request")?),
            sequence: reader.u64("sequence")?,
            fingerprint: reader.u64("fingerprint")?,
        })
    }
}

impl Saved {
    fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.pages);
        put_option(into, self.outcome, |into, outcome| outcome.encode(into));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Saved, DecodeError> {
        Ok(Saved { pages: reader.u64("pages")?, outcome: reader.option(Outcome::decode)? })
    }

    /// As one node tells another.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut into = BytesMut::new();
        self.encode(&mut into);
        into.freeze()
    }

    #[must_use]
    pub fn from_bytes(bytes: &Bytes) -> Option<Saved> {
        Saved::decode(&mut Reader::new(bytes)).ok()
    }
}

impl KeyLookup {
    fn encode(&self, into: &mut BytesMut) {
        into.put_u8(self.verdict as u8);
        into.put_u64_le(self.as_of.0);
        put_option(into, self.current, |into, version| put_numbers(into, [version.offset.0, version.time.0]));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<KeyLookup, DecodeError> {
        let verdict = match reader.u8("verdict")? {
            1 => Verdict::Holds,
            2 => Verdict::Fails,
            3 => Verdict::InTransaction,
            code => return Err(DecodeError::Forbidden { field: "verdict", value: code.into() }),
        };
        let as_of = Offset(reader.u64("offset of a lookup")?);
        let current = reader.option(|reader| {
            Ok(KeyVersion { offset: Offset(reader.u64("offset")?), time: TimestampMs(reader.u64("time")?) })
        })?;
        Ok(KeyLookup { verdict, as_of, current })
    }
}

impl Request {
    pub(in crate::partition) fn append(&self) -> Option<&AppendCommand> {
        match &self.action {
            Action::Append { append, .. } => Some(append),
            Action::Claim { .. } => None,
        }
    }

    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        into.reserve(256 + self.append().map_or(0, |append| append.batch_at() + append.batch.len()));
        into.put_u8(KIND_REQUEST);
        self.id.encode(into);
        self.saved.encode(into);
        match &self.action {
            Action::Claim { partitions } => {
                into.put_u8(1);
                into.put_u32_le(*partitions);
            }
            Action::Append { lookup, append } => {
                into.put_u8(2);
                put_option(into, *lookup, |into, lookup| lookup.encode(into));
                append.encode_fields(into);
            }
        }
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
        let (id, saved) = (RequestId::decode(reader)?, Saved::decode(reader)?);
        ensure(saved.outcome.is_none_or(|it| it.id.key == id.key), || "the outcome is of another request".into())?;
        let action = match reader.u8("action")? {
            1 => Action::Claim { partitions: reader.u32("partitions")? },
            2 => Action::Append { lookup: reader.option(KeyLookup::decode)?, append: AppendCommand::decode(reader)? },
            code => return Err(DecodeError::Forbidden { field: "action of a request", value: code.into() }),
        };
        ensure(action != Action::Claim { partitions: 0 }, || "a claim has no partitions".into())?;
        Ok(Request { id, saved, action })
    }
}

impl SavePage {
    pub(super) fn checksum(&self) -> u32 {
        let mut encoded = BytesMut::new();
        self.encode(KIND_SAVE_PAGE, &mut encoded);
        crc32c::crc32c(&encoded)
    }

    pub(in crate::partition) fn encode(&self, kind: u8, into: &mut BytesMut) {
        into.put_u8(kind);
        into.put_u64_le(self.number);
        encode_outcomes(&self.outcomes, into);
    }

    pub(in crate::partition) fn decode(reader: &mut Reader<'_>) -> Result<SavePage, DecodeError> {
        Ok(SavePage { number: reader.u64("page")?, outcomes: decode_outcomes(reader, OUTCOME_PAGE_LEN)? })
    }
}

pub(in crate::partition) fn encode_outcomes(outcomes: &[Outcome], into: &mut BytesMut) {
    into.put_u32_le(outcomes.len() as u32);
    outcomes.iter().for_each(|outcome| outcome.encode(into));
}

pub(in crate::partition) fn decode_outcomes(reader: &mut Reader<'_>, most: usize) -> Result<Vec<Outcome>, DecodeError> {
    (0..reader.count("outcomes", most, OUTCOME_LEN)?).map(|_| Outcome::decode(reader)).collect()
}
