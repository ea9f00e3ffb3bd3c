//! What a partition keeps of named sessions that expired with a digest of their input.
//!
//! Without it, a job that runs again after a long pause would find its name unknown, and append its input twice. Opening
//! the name continues the session under a new producer id. The oldest are forgotten beyond `EXPIRED_SESSIONS_MAX`.

use super::session::Session;
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use balsa_common::ids::Offset;
use balsa_common::limits::EXPIRED_SESSIONS_MAX;
use bytes::{BufMut, BytesMut};
use std::collections::BTreeMap;

const ITEM_LEN: usize = 4 * 8;
pub(super) const LEN_MAX: usize = 4 + EXPIRED_SESSIONS_MAX * ITEM_LEN;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Expired {
    pub records: u64,
    pub tail: Offset,
    pub input_digest: u64,
}

/// By the hash of their name. If two names had one hash, the second would be refused for the first one's digest.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ExpiredSessions(BTreeMap<u64, Expired>);

fn hash(name: &str) -> u64 {
    let digest = blake3::hash(name.as_bytes());
    u64::from_le_bytes(*digest.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

impl ExpiredSessions {
    pub(super) fn add(&mut self, session: &Session) {
        let (Some(name), Some(input_digest)) = (&session.name, session.input_digest) else { return };
        self.merge(hash(name), Expired { records: session.records, tail: session.tail, input_digest });
    }

    pub(super) fn entries(&self) -> Vec<(u64, Expired)> {
        self.0.iter().map(|(name, expired)| (*name, *expired)).collect()
    }

    /// Of two with one name, the later one stays.
    pub(super) fn merge(&mut self, name: u64, expired: Expired) {
        let known = self.0.entry(name).or_insert(expired);
        if known.tail <= expired.tail {
            *known = expired;
        }
        if self.0.len() > EXPIRED_SESSIONS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, expired)| expired.tail).map(|(name, _)| *name);
            self.0.remove(&oldest.expect("it is not empty"));
        }
    }

    /// Lets a session continue the expired one of its name, if that had come further.
    pub(super) fn resume(&mut self, session: &mut Session) {
        let Some(expired) = session.name.as_ref().and_then(|name| self.0.remove(&hash(name))) else { return };
        if (session.tail, session.records) >= (expired.tail, expired.records) {
            return;
        }
        session.records = expired.records;
        session.tail = expired.tail;
        session.input_digest = Some(expired.input_digest);
    }

    /// Forgets those without a record from `start` on.
    pub(super) fn forget_trimmed(&mut self, start: Offset) {
        self.0.retain(|_, expired| expired.tail > start);
    }

    pub(super) fn snapshot_bytes(&self) -> usize {
        self.0.len() * ITEM_LEN
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        if self.0.is_empty() {
            return;
        }
        into.put_u32_le(self.0.len() as u32);
        for (name, expired) in &self.0 {
            put_numbers(into, [*name, expired.records, expired.tail.0, expired.input_digest]);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>, end: Offset) -> Result<ExpiredSessions, DecodeError> {
        let mut all = BTreeMap::new();
        for _ in 0..reader.count("expired sessions", EXPIRED_SESSIONS_MAX, ITEM_LEN)? {
            let name = reader.u64("hash of a session name")?;
            let records = reader.u64("records")?;
            let tail = Offset(reader.u64("session tail")?);
            let input_digest = reader.u64("input digest")?;
            let follows = all.last_key_value().is_none_or(|(last, _)| *last < name);
            ensure(follows && (1..=i64::MAX as u64).contains(&records) && tail <= end, || {
                format!("expired session {name:x} is out of order, or has {records} records below offset {tail}")
            })?;
            all.insert(name, Expired { records, tail, input_digest });
        }
        Ok(ExpiredSessions(all))
    }
}
