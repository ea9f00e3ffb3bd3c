//! A partition's snapshot below feature level 7. Frozen: replicas of release 0.6.0 hash exactly these bytes.
//!
//! It has the contents of the sections without tags, in the oldest of eleven versions that can hold them.
//! `docs/formats/versioned-snapshots.md` has the layouts. The reader stays for ever; `form` says when the writer is used.

use super::archive::LEVEL_OF_ARCHIVES;
use super::command::LEVEL_OF_PRODUCE_ON;
use super::compaction::LEVEL_OF_COMPACTION;
use super::idempotency::LEVEL_OF_IDEMPOTENCY;
use super::mirror::LEVEL_OF_MIRRORS;
use super::queues::{Queues, LEVEL_OF_QUEUES, LEVEL_OF_TALLIES};
use super::state::PartitionMachine;
use super::timestamp_types::LEVEL_OF_TIMESTAMP_TYPES;
use super::transactions::LEVEL_OF_TRANSACTIONS;
use crate::codec::{ensure, put_or_zeros, DecodeError, Reader};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const VERSION: u8 = 1;
/// What programs of level 1 can't read.
const VERSION_WITH_PRODUCERS: u8 = 2;
/// What programs of level 2 can't read.
const VERSION_OF_LEVEL_3: u8 = 3;
/// What programs of level 3 can't read.
const VERSION_OF_LEVEL_4: u8 = 4;
const VERSION_WITH_COMPACTION: u8 = 5;
const VERSION_WITH_TRANSACTIONS: u8 = 6;
const VERSION_WITH_QUEUES: u8 = 7;
const VERSION_WITH_TALLIES: u8 = 8;
const VERSION_WITH_IDEMPOTENCY: u8 = 9;
const VERSION_WITH_MIRROR: u8 = 10;
const VERSION_WITH_ARCHIVE: u8 = 11;

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match snapshot.first() {
        Some(&VERSION_WITH_PRODUCERS) => Level(2),
        Some(&VERSION_OF_LEVEL_3) => LEVEL_OF_PRODUCE_ON,
        Some(&VERSION_OF_LEVEL_4) => LEVEL_OF_TIMESTAMP_TYPES,
        Some(&VERSION_WITH_COMPACTION) => LEVEL_OF_COMPACTION,
        Some(&VERSION_WITH_TRANSACTIONS) => LEVEL_OF_TRANSACTIONS,
        Some(&VERSION_WITH_QUEUES) => LEVEL_OF_QUEUES,
        Some(&VERSION_WITH_TALLIES) => LEVEL_OF_TALLIES,
        Some(&VERSION_WITH_IDEMPOTENCY) => LEVEL_OF_IDEMPOTENCY,
        Some(&VERSION_WITH_MIRROR) => LEVEL_OF_MIRRORS,
        Some(&VERSION_WITH_ARCHIVE) => LEVEL_OF_ARCHIVES,
        _ => Level::FIRST,
    }
}

/// The writer.
impl PartitionMachine {
    pub(super) fn encode_versioned(&self, into: &mut BytesMut) {
        // Each of these versions wraps a whole snapshot of an earlier one.
        if self.archive.is_some() {
            into.put_u8(VERSION_WITH_ARCHIVE);
        }
        if self.mirror.is_some() {
            into.put_u8(VERSION_WITH_MIRROR);
        }
        if !self.idempotency_keys.is_empty() {
            into.put_u8(VERSION_WITH_IDEMPOTENCY);
        }
        self.encode_inner_version(into);
        self.encode_idempotency_keys(into);
        self.encode_mirror(into);
        self.encode_archive(into);
    }

    fn encode_inner_version(&self, into: &mut BytesMut) {
        let version = self.inner_version();
        into.put_u8(version);
        self.encode_header(into);
        put_or_zeros(into, 4, |into| self.encode_fences(into));
        put_or_zeros(into, 4, |into| self.encode_sessions(into));
        if version >= VERSION_OF_LEVEL_3 {
            put_or_zeros(into, 1, |into| self.encode_eviction(into));
        }
        if version >= VERSION_WITH_PRODUCERS {
            put_or_zeros(into, 4, |into| self.encode_producers(into));
        }
        if version >= VERSION_OF_LEVEL_3 {
            put_or_zeros(into, 8, |into| self.encode_settings_revision(into));
            put_or_zeros(into, 1, |into| self.encode_jumps(into));
        }
        if version >= VERSION_WITH_COMPACTION {
            into.put_u8(self.timestamp_types.is_some().into());
        }
        self.encode_timestamp_types(into);
        if version >= VERSION_WITH_TRANSACTIONS {
            into.put_u8(self.compaction.is_some().into());
        }
        self.encode_compaction(into);
        if version >= VERSION_WITH_QUEUES {
            into.put_u8(self.transactions.is_some().into());
        }
        self.encode_transactions(into);
        self.encode_queues(into);
    }
}

/// The reader.
impl PartitionMachine {
    pub(super) fn decode_versioned(&mut self, snapshot: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(snapshot);
        let has_archive = reader.skip_if(VERSION_WITH_ARCHIVE);
        let has_mirror = reader.skip_if(VERSION_WITH_MIRROR);
        let has_keys = reader.skip_if(VERSION_WITH_IDEMPOTENCY);
        self.decode_inner_version(&mut reader)?;
        if has_keys {
            self.decode_idempotency_keys(&mut reader)?;
        }
        if has_mirror {
            self.decode_mirror(&mut reader)?;
        }
        if has_archive {
            self.decode_archive(&mut reader)?;
        }
        reader.finish()
    }

    fn decode_inner_version(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_TALLIES).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_ARCHIVE}")
        })?;
        self.decode_header(reader)?;
        self.decode_fences(reader)?;
        self.decode_sessions(reader)?;
        if version >= VERSION_OF_LEVEL_3 {
            self.decode_eviction(reader)?;
        }
        if version >= VERSION_WITH_PRODUCERS {
            self.decode_producers(reader)?;
        }
        if version >= VERSION_OF_LEVEL_3 {
            self.decode_settings_revision(reader)?;
            self.decode_jumps(reader)?;
        } else {
            let is_of_level_2 =
                self.producers.iter().all(|(_, producer, _)| !producer.is_awaited && producer.began == 0);
            ensure(is_of_level_2, || "a producer has an invalid state".into())?;
        }
        if version == VERSION_OF_LEVEL_4 || (version >= VERSION_WITH_COMPACTION && reader.flag("timestamp types")?) {
            self.decode_timestamp_types(reader)?;
        }
        if version == VERSION_WITH_COMPACTION || (version >= VERSION_WITH_TRANSACTIONS && reader.flag("compaction")?) {
            self.decode_compaction(reader)?;
        }
        if version == VERSION_WITH_TRANSACTIONS || (version >= VERSION_WITH_QUEUES && reader.flag("transactions")?) {
            self.decode_transactions(reader)?;
        }
        if version >= VERSION_WITH_QUEUES {
            let mut queues = Queues::decode(reader, self.start..=self.tail)?;
            if version == VERSION_WITH_TALLIES {
                queues.decode_tallies(reader, self.tail)?;
            }
            self.queues = Some(Arc::new(queues));
        }
        let oldest = self.inner_version();
        ensure(version == oldest, || format!("it should have been encoded as version {oldest}"))
    }

    /// The oldest of the versions 1 to 8 that can hold this state.
    fn inner_version(&self) -> u8 {
        let is_of_level_3 =
            self.producers.forgot().is_some() || self.settings_as_of > Revision::ZERO || self.jumps.iter().len() > 0;
        match &self.queues {
            Some(queues) if queues.sizes.is_some() => VERSION_WITH_TALLIES,
            Some(_) => VERSION_WITH_QUEUES,
            None if self.transactions.is_some() => VERSION_WITH_TRANSACTIONS,
            None if self.compaction.is_some() => VERSION_WITH_COMPACTION,
            None if self.timestamp_types.is_some() => VERSION_OF_LEVEL_4,
            None if is_of_level_3 => VERSION_OF_LEVEL_3,
            None if self.producers.len() > 0 => VERSION_WITH_PRODUCERS,
            None => VERSION,
        }
    }
}
