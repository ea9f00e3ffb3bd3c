//! The consumer groups' snapshot below feature level 7. Frozen: replicas of release 0.6.0 hash exactly these bytes.
//!
//! It has the contents of the sections without tags, in the oldest of seven versions that can hold them.
//! `docs/formats/versioned-snapshots.md` has the layouts. The reader stays for ever; `form` says when the writer is used.

use super::command::{LEVEL_OF_BROUGHT, LEVEL_OF_RAISED_LIMIT, LEVEL_OF_SUPERSEDING};
use super::machine::Consumers;
use super::snapshot::{put_transactional, ConsumersBuilder, GroupItem, GroupLayout};
use super::{Transactional, LEVEL_OF_SUBSCRIBERS};
use crate::codec::{chunks_of, ensure, put_numbers, DecodeError, Reader};
use crate::partition::LEVEL_OF_TRANSACTIONS;
use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;
use balsa_group::machine::Chunks;
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;

const VERSION: u8 = 1;
const VERSION_WITH_BROUGHT: u8 = 2;
const VERSION_WITH_TRANSACTIONS: u8 = 3;
const VERSION_LARGE: u8 = 4;
const VERSION_WITH_SUBSCRIBERS: u8 = 5;
const VERSION_WITH_SHARE_GROUPS: u8 = 6;
const VERSION_WITH_JUMPS: u8 = 7;

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match snapshot.first() {
        Some(&VERSION_WITH_BROUGHT) => LEVEL_OF_BROUGHT,
        Some(&VERSION_WITH_TRANSACTIONS) => LEVEL_OF_TRANSACTIONS,
        Some(&VERSION_LARGE) => LEVEL_OF_RAISED_LIMIT,
        Some(&(VERSION_WITH_SUBSCRIBERS | VERSION_WITH_SHARE_GROUPS)) => LEVEL_OF_SUBSCRIBERS,
        Some(&VERSION_WITH_JUMPS) => LEVEL_OF_SUPERSEDING,
        _ => Level(2),
    }
}

fn group_layout(version: u8) -> GroupLayout {
    GroupLayout { has_metadata: version >= VERSION_WITH_BROUGHT, has_subscribers: version >= VERSION_WITH_SUBSCRIBERS }
}

impl Consumers {
    /// The oldest one that can hold this state.
    fn version(&self) -> u8 {
        if self.jumps.iter().len() > 0 {
            VERSION_WITH_JUMPS
        } else if self.groups.values().any(|group| group.is_share()) {
            VERSION_WITH_SHARE_GROUPS
        } else if self.groups.values().any(|group| group.subscribers.epoch != 0) {
            VERSION_WITH_SUBSCRIBERS
        } else if self.is_large {
            VERSION_LARGE
        } else if !self.transactions.is_empty() {
            VERSION_WITH_TRANSACTIONS
        } else if self.groups.values().any(|group| group.generation.has_brought()) {
            VERSION_WITH_BROUGHT
        } else {
            VERSION
        }
    }
}

/// A part of a snapshot. Chunks end between items.
enum Item<'a> {
    Header,
    OfGroup(GroupItem<'a>),
    IdCount,
    Id(&'a str, &'a Transactional),
}

/// The writer.
impl Consumers {
    pub(super) fn encode_versioned(&self, into: &mut BytesMut) {
        let version = self.version();
        self.items(version).for_each(|item| self.put_item(into, version, item));
    }

    pub(super) fn versioned_chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        let version = self.version();
        chunks_of(self.items(version), chunk_bytes, move |into, item| self.put_item(into, version, item))
    }

    fn items(&self, version: u8) -> impl Iterator<Item = Item<'_>> + Send {
        once(Item::Header)
            .chain(self.groups_in_items().map(Item::OfGroup))
            .chain((version >= VERSION_WITH_TRANSACTIONS).then_some(Item::IdCount))
            .chain(self.transactions.iter().map(|(id, state)| Item::Id(id, state)))
    }

    fn put_item(&self, into: &mut BytesMut, version: u8, item: Item<'_>) {
        match item {
            Item::Header => {
                into.put_u8(version);
                if version >= VERSION_WITH_SUBSCRIBERS {
                    into.put_u8(self.is_large.into());
                }
                put_numbers(into, [self.steps, self.timestamp.0]);
                self.encode_jumps(into);
                into.put_u32_le(self.groups.len() as u32);
            }
            Item::OfGroup(item) => item.encode(group_layout(version), into),
            Item::IdCount => into.put_u32_le(self.transactions.iter().len() as u32),
            Item::Id(id, state) => put_transactional(into, id, state),
        }
    }
}

/// How far the reader has come.
#[derive(Default)]
pub(super) struct Progress {
    /// Zero before the header.
    version: u8,
    /// How many the snapshot has.
    groups: usize,
    /// `None` while their count is still to come.
    ids_left: Option<u32>,
}

/// The reader.
impl ConsumersBuilder {
    pub(super) fn read_versioned_chunk(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(chunk);
        if self.versioned.version == 0 {
            self.read_versioned_header(&mut reader)?;
        }
        while !self.has_all_items() && reader.peek().is_some() {
            if !self.has_all_groups() {
                self.decode_group_item(group_layout(self.versioned.version), &mut reader)?;
            } else if let Some(left) = &mut self.versioned.ids_left {
                self.consumers.decode_transactional(&mut reader)?;
                *left -= 1;
            } else {
                self.versioned.ids_left = Some(reader.u32("transactional ids")?);
            }
        }
        reader.finish()
    }

    fn read_versioned_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_JUMPS).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_JUMPS}")
        })?;
        self.consumers.is_large = match version {
            VERSION_WITH_SUBSCRIBERS.. => reader.flag("raised limit")?,
            _ => version == VERSION_LARGE,
        };
        self.consumers.steps = reader.u64("steps")?;
        self.consumers.timestamp = TimestampMs(reader.u64("log time")?);
        if version >= VERSION_WITH_JUMPS {
            self.decode_jumps(reader)?;
        }
        let groups = reader.u32("groups")? as usize;
        self.versioned = Progress { version, groups, ids_left: (version < VERSION_WITH_TRANSACTIONS).then_some(0) };
        Ok(())
    }

    fn has_all_groups(&self) -> bool {
        self.consumers.groups.len() == self.versioned.groups
    }

    fn has_all_items(&self) -> bool {
        self.has_all_groups() && self.versioned.ids_left == Some(0)
    }

    pub(super) fn check_versioned(&self) -> Result<(), DecodeError> {
        ensure(self.has_all_items(), || "groups, offsets or transactional ids are missing".into())?;
        ensure(self.versioned.version == self.consumers.version(), || {
            "it should have been encoded as an earlier version".into()
        })
    }
}
