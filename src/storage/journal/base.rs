//! A group's base: a snapshot of everything that results from its log up to some index.
//!
//! The journal stores each group's base, its hard state and all entries after the base. Every segment starts with a
//! base, and a Raft snapshot is one. To recover a group, truncate its segments to the base, load its state, and apply
//! the later entries.

use balsa_common::ids::{Digest, LogIndex, Offset, Term, TimestampMs};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use raft::eraftpb::ConfState;

/// What a group's log through `index` amounts to.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Base {
    /// The last index this base covers.
    pub index: LogIndex,
    pub term: Term,
    /// The partition's tail after `index`; for the catalog its revision.
    pub tail: Offset,
    pub timestamp: TimestampMs,
    pub chain: Digest,
    /// The configuration as of `index`.
    pub conf_state: ConfState,
    /// The state machine's snapshot as of `index`, or [`WITHOUT_STATE`].
    pub state: Bytes,
}

/// Takes the place of a large state, which is rebuilt from a snapshot file and the log. No snapshot has this tag.
pub const WITHOUT_STATE: &[u8] = &[0xff];

const FIXED_LEN: usize = 8 + 8 + 8 + 8 + 32 + 4 + 4;

impl Base {
    /// False if the state is too large to be stored in a base.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.state != WITHOUT_STATE
    }

    /// Bytes of the encoded form.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        FIXED_LEN + self.conf_state.encoded_len() + self.state.len()
    }

    /// Appends the encoded form: little-endian numbers, then configuration and state, each after its length.
    pub fn encode(&self, into: &mut BytesMut) {
        into.reserve(self.encoded_len());
        into.put_u64_le(self.index.0);
        into.put_u64_le(self.term.0);
        into.put_u64_le(self.tail.0);
        into.put_u64_le(self.timestamp.0);
        into.put_slice(&self.chain.0);
        let conf_state = self.conf_state.encode_to_vec();
        into.put_u32_le(conf_state.len() as u32);
        into.put_slice(&conf_state);
        into.put_u32_le(self.state.len() as u32);
        into.put_slice(&self.state);
    }

    /// Reads an encoded base that fills `bytes`; `None` if it does not.
    #[must_use]
    pub fn decode(mut bytes: Bytes) -> Option<Base> {
        if bytes.len() < FIXED_LEN {
            return None;
        }
        let index = LogIndex(bytes.get_u64_le());
        let term = Term(bytes.get_u64_le());
        let tail = Offset(bytes.get_u64_le());
        let timestamp = TimestampMs(bytes.get_u64_le());
        let chain = Digest::from_slice(&bytes.split_to(32))?;
        let conf_state = ConfState::decode(take_sized(&mut bytes)?).ok()?;
        let state = take_sized(&mut bytes)?;
        bytes.is_empty().then_some(Base { index, term, tail, timestamp, chain, conf_state, state })
    }
}

fn take_sized(bytes: &mut Bytes) -> Option<Bytes> {
    if bytes.len() < 4 {
        return None;
    }
    let len = bytes.get_u32_le() as usize;
    (len <= bytes.len()).then(|| bytes.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_survives_encoding_and_nothing_shorter_or_longer_decodes() {
        let base = Base {
            index: LogIndex(7),
            term: Term(2),
            tail: Offset(100),
            timestamp: TimestampMs(5),
            chain: Digest([9; 32]),
            conf_state: ConfState::from((vec![1, 2], vec![3])),
            state: Bytes::from_static(b"state"),
        };
        let mut encoded = BytesMut::new();
        base.encode(&mut encoded);
        assert_eq!(encoded.len(), base.encoded_len());
        let encoded = encoded.freeze();
        assert_eq!(Base::decode(encoded.clone()), Some(base));
        for len in 0..encoded.len() {
            assert_eq!(Base::decode(encoded.slice(..len)), None, "{len} bytes");
        }
        let longer = Bytes::from([&encoded[..], &[0]].concat());
        assert_eq!(Base::decode(longer), None);
    }
}
