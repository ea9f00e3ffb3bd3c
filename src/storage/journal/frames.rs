//! Converts a group's data to frames and back. Pure.

use super::base::Base;
use super::format::{FrameDraft, FrameHeader, FrameKind, BASE_STATE_IN_FILE, ENTRY_IN_PLACE};
use super::groups::{StateFile, StoredBase, STATE_REFERENCE_LEN};
use super::reference::Reference;
use balsa_common::ids::{Digest, GroupId};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{Entry, EntryType, HardState};
use std::borrow::Cow;

const ENTRY_SYNC_LOG: u8 = 0x80;

pub(super) fn entry_draft(kind: FrameKind, group: GroupId, entry: &Entry) -> FrameDraft<'_> {
    let payload = if entry.context.is_empty() {
        Cow::Borrowed(&entry.data)
    } else {
        Cow::Owned([&entry.data[..], &entry.context[..]].concat().into())
    };
    let detail = entry.entry_type as u8 | if entry.sync_log { ENTRY_SYNC_LOG } else { 0 };
    let extra = entry.context.len() as u64;
    FrameDraft { kind, detail, group, index: entry.index, term: entry.term, extra, payload }
}

/// The entry of a frame; its data is copied, so that it does not hold on to a whole file's bytes.
pub(super) fn entry_of(header: &FrameHeader, payload: &[u8]) -> Option<Entry> {
    let data_len = payload.len().checked_sub(usize::try_from(header.extra).ok()?)?;
    let (data, context) = payload.split_at(data_len);
    let data = Bytes::copy_from_slice(data);
    let entry_type = match header.detail & !ENTRY_SYNC_LOG {
        ENTRY_IN_PLACE => Reference::decode(&data).map(|_| ENTRY_IN_PLACE.into())?,
        other => EntryType::try_from(i32::from(other)).ok()?.into(),
    };
    Some(Entry {
        entry_type,
        term: header.term,
        index: header.index,
        data,
        sync_log: header.detail & ENTRY_SYNC_LOG != 0,
        context: Bytes::copy_from_slice(context),
    })
}

pub(super) fn hard_state_draft(kind: FrameKind, group: GroupId, hard_state: &HardState) -> FrameDraft<'static> {
    FrameDraft {
        index: hard_state.commit,
        term: hard_state.term,
        extra: hard_state.vote,
        ..FrameDraft::bare(kind, group)
    }
}

pub(super) fn hard_state_of(header: &FrameHeader) -> HardState {
    HardState { term: header.term, vote: header.extra, commit: header.index }
}

/// A replica's generation as a frame tells it: the first one is zero, as it was before there were others.
pub(super) fn encode_generation(generation: u32) -> u64 {
    if generation > 1 {
        generation.into()
    } else {
        0
    }
}

/// The generation that a base or a removal tells of.
pub(super) fn generation_of(header: &FrameHeader) -> Option<u32> {
    u32::try_from(header.extra).ok().map(|told| told.max(1))
}

pub(super) fn base_draft(
    kind: FrameKind,
    (group, generation): (GroupId, u32),
    stored: &StoredBase,
    flags: u8,
) -> FrameDraft<'static> {
    let mut payload = BytesMut::with_capacity(stored.base.encoded_len() + STATE_REFERENCE_LEN);
    stored.base.encode(&mut payload);
    let mut detail = flags;
    if let Some(file) = &stored.file {
        detail |= BASE_STATE_IN_FILE;
        payload.put_u64_le(file.id);
        payload.put_u64_le(file.len);
        payload.put_slice(&file.digest.0);
    }
    let (index, term) = (stored.base.index.0, stored.base.term.0);
    let extra = encode_generation(generation);
    FrameDraft { kind, detail, group, index, term, extra, payload: Cow::Owned(payload.freeze()) }
}

/// The base of a frame; an inline state is copied.
pub(super) fn base_of(header: &FrameHeader, payload: &Bytes) -> Option<StoredBase> {
    let mut encoded = Bytes::copy_from_slice(payload);
    let mut file = None;
    if header.detail & BASE_STATE_IN_FILE != 0 {
        let mut reference = encoded.split_off(encoded.len().checked_sub(STATE_REFERENCE_LEN)?);
        let (id, len) = (reference.get_u64_le(), reference.get_u64_le());
        file = Some(StateFile { id, len, digest: Digest::from_slice(&reference)? });
    }
    let base = Base::decode(encoded)?;
    Some(StoredBase { base, file })
}
