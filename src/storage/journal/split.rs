//! Splits the groups' writes into group commits. Pure.

use super::format::FRAME_HEADER_LEN;
use super::groups::{entry_bytes, STATE_REFERENCE_LEN};
use super::GroupWrite;
use balsa_common::ids::LogIndex;
use raft::eraftpb::HardState;

/// Bytes that a write takes in a group commit, at most: its hard state counts twice.
pub(super) fn encoded_len_max(write: &GroupWrite) -> u64 {
    let base = write.base.as_ref().map_or(0, |base| FRAME_HEADER_LEN + base.encoded_len() + STATE_REFERENCE_LEN);
    (base + 3 * FRAME_HEADER_LEN) as u64 + write.entry_bytes()
}

/// Divides writes among group commits of `bytes_max` each, unless a single entry or base is larger.
pub(super) fn split(writes: Vec<GroupWrite>, bytes_max: u64) -> Vec<Vec<GroupWrite>> {
    if !writes.is_empty() && writes.iter().map(encoded_len_max).sum::<u64>() <= bytes_max {
        return vec![writes]; // as nearly always
    }
    let mut parts: Vec<Vec<GroupWrite>> = Vec::new();
    let mut room = 0;
    for write in writes.into_iter().flat_map(|write| split_write(write, bytes_max)) {
        let len = encoded_len_max(&write);
        match parts.last_mut() {
            Some(last) if len <= room => {
                room -= len;
                last.push(write);
            }
            _ => {
                room = bytes_max.saturating_sub(len);
                parts.push(vec![write]);
            }
        }
    }
    parts
}

/// Cuts one write into pieces that fit a group commit each. Every piece leaves the group in a state that Raft could
/// have left it in: the term and the vote come with the first entries of that term, the commit never runs ahead of the
/// entries.
pub(super) fn split_write(mut write: GroupWrite, bytes_max: u64) -> Vec<GroupWrite> {
    let mut pieces = Vec::new();
    while encoded_len_max(&write) > bytes_max && write.entries.len() > 1 {
        let mut len = encoded_len_max(&GroupWrite { entries: Vec::new(), ..write.clone() });
        let fits = write.entries.iter().take_while(|entry| {
            len += entry_bytes(entry);
            len <= bytes_max
        });
        let count = fits.count().clamp(1, write.entries.len() - 1);
        let rest = write.entries.split_off(count);
        let before = LogIndex(write.entries[0].index - 1);
        let GroupWrite { group, generation, hard_state, inlines, .. } = write;
        let clamped = hard_state.map(|full| HardState { commit: full.commit.min(before.0), ..full });
        pieces.push(GroupWrite { hard_state: clamped, removed: false, ..write });
        write = GroupWrite { group, generation, hard_state, inlines, entries: rest, ..GroupWrite::default() };
    }
    pieces.push(write);
    pieces
}
