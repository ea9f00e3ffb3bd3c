//! A partition's commands and their encoding.
//!
//! ```text
//! append         1 | flags u8 | [expected offset u64] | [token u64 | name] | record batch to the end
//! open session   2 | flags u8 | [name]
//! close session  3 | producer u64 | epoch u16
//! query session  4 | producer u64
//! raise fence    5 | token u64 | name
//! trim to        6 | offset u64
//! produce        7 | record batch to the end                                                   from level 2 on
//! hold settings  8 | revision u64                                                              from level 3 on
//! let go         9 | revision u64 | offset u64
//! produce on    10 | record batch to the end
//! jump          11 | log time u64
//! taken over    12 | leap u64
//! timestamp type 13 | revision u64 | type before u8 | type u8                                   from level 4 on
//! compaction    14 to 17 and 23 to 25, see `compaction`
//! transactions  18 to 21, see `transactions`
//! queues        22, 26 and 37, see `queues`
//! idempotency   27 and 28, see `idempotency`
//! mirrors       29, 30, 38 and 40, see `mirror`
//! archive       31, see `archive`
//! open unnamed  32                                                                             from level 6 on
//! close trimmed 33
//! append input  34 | input digest u64 | the fields of an append                                from level 7 on
//! query input   35 | producer u64
//! conditional   39, see `conditional`
//! requests      41, 42 and 44, see `requests`
//! set rules     43, see `rules`
//! list fences   45
//! remove fence  46 | name
//! ```
//!
//! Numbers are little-endian, a name is a `u16` length and UTF-8. Flags: 1 = expected offset follows (append) or a name
//! follows (open session), 2 = a fence follows. The batch comes last, so that it is a slice of the entry.
//!
//! Decoding rejects unknown codes and flags, empty or overlong names, and trailing bytes. The service has already
//! validated the batch.

use super::archive::{self, ArchiveCommand, LEVEL_OF_ARCHIVES};
use super::compaction::CompactionCommand;
use super::conditional::{self, ConditionalCommand, LEVEL_OF_CONDITIONS};
use super::idempotency::{IdempotentCommand, KIND_APPEND_ONCE, KIND_CLAIM, LEVEL_OF_IDEMPOTENCY};
use super::mirror::{self, MirrorCommand, LEVEL_OF_MIRRORS};
use super::queues::{self, QueueCommand, LEVEL_OF_QUEUES, LEVEL_OF_REQUEUES, LEVEL_OF_TALLIES};
use super::requests::{Request, SavePage, KIND_MOVE_PAGE, KIND_REQUEST, KIND_SAVE_PAGE, LEVEL_OF_REQUESTS};
use super::rules::{self, HeldRules, LEVEL_OF_RULES};
use super::timestamp_types::{decode_type, LEVEL_OF_TIMESTAMP_TYPES};
use super::transactions::{self, TransactionCommand, LEVEL_OF_TRANSACTIONS};
use crate::codec::{put_text, text_len, DecodeError, Reader};
use balsa_batch as batch;
use balsa_common::ids::{Offset, ProducerId, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{COMMAND_BYTES_MAX, NAME_BYTES_MAX, PARTITION_COMMAND_BYTES_MAX};
use balsa_group::log_time::LEVEL_OF_JUMPS;
use balsa_group::machine::Command;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const KIND_APPEND: u8 = 1;
const KIND_OPEN_SESSION: u8 = 2;
const KIND_CLOSE_SESSION: u8 = 3;
const KIND_QUERY_SESSION: u8 = 4;
const KIND_RAISE_FENCE: u8 = 5;
const KIND_TRIM_TO: u8 = 6;
const KIND_PRODUCE: u8 = 7;
const KIND_HOLD_SETTINGS: u8 = 8;
const KIND_LET_GO: u8 = 9;
const KIND_PRODUCE_ON: u8 = 10;
const KIND_JUMP: u8 = 11;
const KIND_TAKEN_OVER: u8 = 12;
const KIND_SET_TIMESTAMP_TYPE: u8 = 13;
const KIND_OPEN_UNNAMED: u8 = 32;
const KIND_CLOSE_TRIMMED: u8 = 33;
const KIND_APPEND_INPUT: u8 = 34;
const KIND_QUERY_INPUT: u8 = 35;
const KIND_LIST_FENCES: u8 = 45;
const KIND_REMOVE_FENCE: u8 = 46;

/// From this feature level, a named session stores a digest of its input.
pub const LEVEL_OF_INPUT_DIGESTS: Level = Level(7);

/// The bytes by which a digest moves the batch of an append.
pub(super) const INPUT_DIGEST_LEN: usize = 8;

/// From this feature level, named sessions cannot take the place of all unnamed ones.
pub const LEVEL_OF_SESSION_RESERVE: Level = Level(6);

/// From this feature level, a purge closes named sessions.
pub const LEVEL_OF_PURGES: Level = Level(6);

/// From this feature level, a producer can continue its sequence in a partition that has never seen it.
pub const LEVEL_OF_PRODUCE_ON: Level = Level(3);

const FLAG_EXPECTED_OFFSET: u8 = 1;
const FLAG_FENCE: u8 = 2;
const FLAG_NAME: u8 = 1;

/// A named fence and the token its holder presents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fence {
    /// Whose exclusivity it guards; 1 to `NAME_BYTES_MAX` bytes.
    pub name: Arc<str>,
    /// Presented by the holder; a lower one than was seen is refused.
    pub token: u64,
}

/// An append of one record batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendCommand {
    /// Append only if the log ends there.
    pub expected_offset: Option<Offset>,
    /// Append only if no higher token of that fence was seen. A higher one than was seen raises the fence.
    pub fence: Option<Fence>,
    /// The batch as the client encoded it. Its header names the producer session, if any. In an entry its base offset
    /// and epoch are zero.
    pub batch: Bytes,
}

/// A command to a partition. The result of one that succeeds is `Appended`, `Repeated`, or `Done` as said here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionCommand {
    /// Appends a batch: `Appended`, or `Repeated` if the session remembers it.
    Append(AppendCommand),
    /// Like `Append`. If the batch is appended in a named session, that stores the digest.
    AppendInput {
        /// Of all input of the session, through this batch. Only the client knows how it is computed.
        input_digest: u64,
        append: AppendCommand,
    },
    /// `Done { value: the session's input digest, extra: the records that it covers }`, or zeros if it has none.
    QueryInput {
        producer: ProducerId,
    },
    /// Opens a producer session. If the name is already open, its epoch is raised and its sequence numbers continue.
    /// `Done { value: producer id, extra: epoch << 32 | next sequence }`, see [`opened`].
    OpenSession {
        /// 1 to `NAME_BYTES_MAX` bytes.
        name: Option<Arc<str>>,
    },
    /// Like `OpenSession` without a name, but it may use `UNNAMED_SESSIONS_RESERVED`.
    OpenUnnamedSession,
    /// Closes the named sessions that have no record left, so that their names start over. `Done { value: start, extra: 0 }`.
    CloseTrimmedSessions,
    /// Forgets a session, so that its place is free at once. A late retry of one of its batches is then refused as
    /// unknown, never appended twice. `Done { value: producer id, extra: tail after its last append }`.
    CloseSession {
        producer: ProducerId,
        /// Its present epoch: an older holder must not close what a newer one uses.
        epoch: u16,
    },
    /// Asks where a session stands. The question goes through the log, so the answer is linearizable, wherever the
    /// leader is. `Done { value: tail after its last append, 0 if there was none, extra: records appended in its whole
    /// life }`.
    QuerySession {
        producer: ProducerId,
    },
    /// Raises a fence, so that later appends with lower tokens are refused. `Done { value: token, extra: tail }`: all
    /// records appended with lower tokens are below that end offset.
    RaiseFence(Fence),
    /// Moves the agreed start of the log forward; a lower offset than the present start leaves it.
    /// `Done { value: the log's start now, extra: 0 }`.
    TrimTo {
        /// At most the tail.
        offset: Offset,
    },
    /// Appends a batch of a producer that opened no session, see `producers`: `Appended`, or `Repeated` if that is
    /// remembered. The batch may be compressed.
    Produce {
        /// As of an append.
        batch: Bytes,
    },
    /// Like `Produce`, but a partition that has never evicted a producer accepts an unknown one that continues from a
    /// deleted topic of the same name. `Conflict` asks it to resend its pending batches first.
    ProduceOn {
        /// As of an append.
        batch: Bytes,
    },
    /// The topic's settings changed. `Done { value: the revision that counts now, extra: 0 }`.
    HoldSettings {
        /// A catalog that has the change: who followed an older one lets nothing go any more.
        as_of: Revision,
    },
    /// A trim that nobody asked for but the topic's settings: else as `TrimTo`. `Conflict` if newer settings are held.
    LetGo {
        /// The catalog whose settings it follows.
        as_of: Revision,
        /// At most the tail.
        offset: Offset,
    },
    /// The log's time jumped ahead, with the entry of this command: see [`Jumps`](super::Jumps).
    /// `Done { value: by how many milliseconds, extra: 0 }`.
    Jump {
        /// What it would be by the leader's ticks.
        from: TimestampMs,
    },
    /// Marks an unsafe recovery, which may have lost the end of the log. Producer ids skip ahead by `leap`, and named
    /// sessions get new ids, so that a lost epoch is not assigned twice. `Done { value: tail, extra: 0 }`.
    TakenOver {
        leap: u64,
    },
    /// Sets the [timestamp type](super::TimestampTypes) of later records. `Done { value: tail, extra: 0 }`.
    SetTimestampType {
        /// A catalog that has the setting. The type changes only if this is the latest that the partition has seen.
        as_of: Revision,
        /// The type of the records so far, if the partition has none for them yet.
        was_log_time: bool,
        has_log_time: bool,
    },
    /// `Done { value: their number, extra: 0 }`. The answer has each token and name.
    ListFences,
    /// `Done { value: 1 if there was such a fence, extra: 0 }`.
    RemoveFence {
        name: Arc<str>,
    },
    SetRules(HeldRules),
    Request(Request),
    /// Moves the oldest outcomes out of the state. `Conflict` unless it is the next page.
    SavePage(SavePage),
    /// Stores a page again, so that the log before this entry can be deleted.
    MovePage(SavePage),
    Compaction(CompactionCommand),
    Conditional(ConditionalCommand),
    Transaction(TransactionCommand),
    Queue(QueueCommand),
    Idempotent(IdempotentCommand),
    Mirror(MirrorCommand),
    Archive(ArchiveCommand),
}

/// Where in an encoded [`PartitionCommand::Produce`] or [`PartitionCommand::ProduceOn`] the batch starts.
pub(super) const PRODUCED_AT: usize = 1;

/// Decodes the result of an opened session: epoch, and sequence of its next record.
#[must_use]
pub const fn opened(extra: u64) -> (u16, u32) {
    ((extra >> 32) as u16, extra as u32)
}

impl Command for PartitionCommand {
    fn level_of(command: &Bytes) -> Option<Level> {
        match command.first() {
            Some(&(KIND_APPEND | KIND_PRODUCE | KIND_PRODUCE_ON)) if command.len() > COMMAND_BYTES_MAX => {
                Some(Level(4))
            }
            None | Some(KIND_APPEND..=KIND_TRIM_TO) => Some(Level::FIRST),
            Some(&KIND_PRODUCE) => Some(Level(2)),
            Some(KIND_HOLD_SETTINGS..=KIND_PRODUCE_ON | &KIND_TAKEN_OVER) => Some(LEVEL_OF_PRODUCE_ON),
            Some(&KIND_JUMP) => Some(LEVEL_OF_JUMPS),
            Some(&KIND_OPEN_UNNAMED) => Some(LEVEL_OF_SESSION_RESERVE),
            Some(&KIND_CLOSE_TRIMMED) => Some(LEVEL_OF_PURGES),
            Some(&(KIND_APPEND_INPUT | KIND_QUERY_INPUT)) => Some(LEVEL_OF_INPUT_DIGESTS),
            Some(&KIND_SET_TIMESTAMP_TYPE) => Some(LEVEL_OF_TIMESTAMP_TYPES),
            Some(&(KIND_CLAIM | KIND_APPEND_ONCE)) => Some(LEVEL_OF_IDEMPOTENCY),
            Some(&(mirror::KIND_APPEND | mirror::KIND_CONTROL)) => Some(LEVEL_OF_MIRRORS),
            Some(&(mirror::KIND_GUARDS | mirror::KIND_GUARDED_APPEND)) => Some(mirror::LEVEL_OF_GUARDS),
            Some(&conditional::KIND) => Some(LEVEL_OF_CONDITIONS),
            Some(&(KIND_REQUEST | KIND_SAVE_PAGE | KIND_MOVE_PAGE)) => Some(LEVEL_OF_REQUESTS),
            Some(&(rules::KIND | KIND_LIST_FENCES | KIND_REMOVE_FENCE)) => Some(LEVEL_OF_RULES),
            Some(&archive::KIND) => Some(LEVEL_OF_ARCHIVES),
            Some(&queues::KIND) => Some(LEVEL_OF_QUEUES),
            Some(&queues::KIND_OF_TALLIES) => Some(LEVEL_OF_TALLIES),
            Some(&queues::KIND_OF_REQUEUES) => Some(LEVEL_OF_REQUEUES),
            Some(kind) if transactions::KINDS.contains(kind) => Some(LEVEL_OF_TRANSACTIONS),
            Some(kind) => CompactionCommand::level_of(*kind),
        }
    }

    fn bytes_max(command: &Bytes) -> usize {
        match PartitionCommand::level_of(command) {
            Some(Level(4..)) => PARTITION_COMMAND_BYTES_MAX,
            _ => COMMAND_BYTES_MAX,
        }
    }

    /// A compaction pass checks the disk space itself, because it may be the way out of a full disk.
    fn adds_data(command: &Bytes) -> bool {
        matches!(
            command.first(),
            Some(
                &(KIND_APPEND | KIND_OPEN_SESSION | KIND_PRODUCE | KIND_PRODUCE_ON | conditional::KIND | KIND_REQUEST)
            )
        ) || matches!(
            command.first(),
            Some(
                &(KIND_CLAIM
                    | KIND_APPEND_ONCE
                    | mirror::KIND_APPEND
                    | mirror::KIND_GUARDED_APPEND
                    | KIND_OPEN_UNNAMED
                    | KIND_APPEND_INPUT)
            )
        ) || command.first().copied().is_some_and(TransactionCommand::adds_data)
    }

    fn batch_at(command: &Bytes) -> Option<u32> {
        PartitionCommand::decode(command).ok()?.batch_position(command.len())
    }

    fn is_vital(command: &Bytes) -> bool {
        matches!(
            command.first(),
            Some(&(KIND_TRIM_TO | KIND_HOLD_SETTINGS | KIND_LET_GO | mirror::KIND_CONTROL | archive::KIND))
        ) || matches!(command.first(), Some(&(rules::KIND | KIND_MOVE_PAGE)))
            || command.first().copied().is_some_and(CompactionCommand::is_vital)
            || command.first().copied().is_some_and(TransactionCommand::is_vital)
    }
}

impl PartitionCommand {
    /// Encodes the command for a log entry.
    ///
    /// # Panics
    /// If a name is longer than 65,535 bytes. The service checks names against `NAME_BYTES_MAX` first.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            PartitionCommand::Append(append) => append.encode(&mut into),
            PartitionCommand::AppendInput { input_digest, append } => append.encode_as_input(*input_digest, &mut into),
            PartitionCommand::QueryInput { producer } => {
                into.put_u8(KIND_QUERY_INPUT);
                into.put_u64_le(producer.0);
            }
            PartitionCommand::ListFences => into.put_u8(KIND_LIST_FENCES),
            PartitionCommand::RemoveFence { name } => {
                into.put_u8(KIND_REMOVE_FENCE);
                put_text(&mut into, name);
            }
            PartitionCommand::SetRules(rules) => {
                into.put_u8(rules::KIND);
                rules.encode(&mut into);
            }
            PartitionCommand::Request(request) => request.encode(&mut into),
            PartitionCommand::SavePage(page) => page.encode(KIND_SAVE_PAGE, &mut into),
            PartitionCommand::MovePage(page) => page.encode(KIND_MOVE_PAGE, &mut into),
            PartitionCommand::Transaction(command) => command.encode(&mut into),
            PartitionCommand::Idempotent(command) => command.encode(&mut into),
            PartitionCommand::Conditional(command) => command.encode(&mut into),
            PartitionCommand::Mirror(command) => command.encode(&mut into),
            PartitionCommand::Archive(command) => command.encode(&mut into),
            PartitionCommand::Queue(command) => return command.encode(),
            PartitionCommand::Compaction(command) => command.encode(&mut into),
            PartitionCommand::OpenSession { name } => {
                into.put_u8(KIND_OPEN_SESSION);
                into.put_u8(if name.is_some() { FLAG_NAME } else { 0 });
                if let Some(name) = name {
                    put_text(&mut into, name);
                }
            }
            PartitionCommand::OpenUnnamedSession => into.put_u8(KIND_OPEN_UNNAMED),
            PartitionCommand::CloseTrimmedSessions => into.put_u8(KIND_CLOSE_TRIMMED),
            PartitionCommand::CloseSession { producer, epoch } => {
                into.put_u8(KIND_CLOSE_SESSION);
                into.put_u64_le(producer.0);
                into.put_u16_le(*epoch);
            }
            PartitionCommand::QuerySession { producer } => {
                into.put_u8(KIND_QUERY_SESSION);
                into.put_u64_le(producer.0);
            }
            PartitionCommand::RaiseFence(fence) => {
                into.put_u8(KIND_RAISE_FENCE);
                fence.encode(&mut into);
            }
            PartitionCommand::TrimTo { offset } => {
                into.put_u8(KIND_TRIM_TO);
                into.put_u64_le(offset.0);
            }
            PartitionCommand::Produce { batch } | PartitionCommand::ProduceOn { batch } => {
                let goes_on = matches!(self, PartitionCommand::ProduceOn { .. });
                into.reserve(PRODUCED_AT + batch.len());
                into.put_u8(if goes_on { KIND_PRODUCE_ON } else { KIND_PRODUCE });
                batch::put_unstamped(batch, &mut into);
            }
            PartitionCommand::HoldSettings { as_of } => {
                into.put_u8(KIND_HOLD_SETTINGS);
                into.put_u64_le(as_of.0);
            }
            PartitionCommand::LetGo { as_of, offset } => {
                into.put_u8(KIND_LET_GO);
                into.put_u64_le(as_of.0);
                into.put_u64_le(offset.0);
            }
            PartitionCommand::TakenOver { leap } => {
                into.put_u8(KIND_TAKEN_OVER);
                into.put_u64_le(*leap);
            }
            PartitionCommand::SetTimestampType { as_of, was_log_time, has_log_time } => {
                into.put_u8(KIND_SET_TIMESTAMP_TYPE);
                into.put_u64_le(as_of.0);
                into.put_slice(&[(*was_log_time).into(), (*has_log_time).into()]);
            }
            PartitionCommand::Jump { from } => {
                into.put_u8(KIND_JUMP);
                into.put_u64_le(from.0);
            }
        }
        into.freeze()
    }

    /// Reads a command; the batch of an append shares its memory.
    ///
    /// # Errors
    /// If the bytes are no command: see [`DecodeError`].
    pub fn decode(command: &Bytes) -> Result<PartitionCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let decoded = match reader.u8("kind")? {
            KIND_APPEND => PartitionCommand::Append(AppendCommand::decode(&mut reader)?),
            KIND_APPEND_INPUT => PartitionCommand::AppendInput {
                input_digest: reader.u64("input digest")?,
                append: AppendCommand::decode(&mut reader)?,
            },
            KIND_QUERY_INPUT => PartitionCommand::QueryInput { producer: ProducerId(reader.u64("producer id")?) },
            KIND_OPEN_SESSION => {
                let named = flags(&mut reader, FLAG_NAME)? != 0;
                PartitionCommand::OpenSession { name: named.then(|| name("session name", &mut reader)).transpose()? }
            }
            KIND_OPEN_UNNAMED => PartitionCommand::OpenUnnamedSession,
            KIND_CLOSE_TRIMMED => PartitionCommand::CloseTrimmedSessions,
            KIND_CLOSE_SESSION => PartitionCommand::CloseSession {
                producer: ProducerId(reader.u64("producer id")?),
                epoch: reader.u16("epoch")?,
            },
            KIND_QUERY_SESSION => PartitionCommand::QuerySession { producer: ProducerId(reader.u64("producer id")?) },
            KIND_RAISE_FENCE => PartitionCommand::RaiseFence(Fence::decode(&mut reader)?),
            KIND_TRIM_TO => PartitionCommand::TrimTo { offset: Offset(reader.u64("offset")?) },
            KIND_PRODUCE => PartitionCommand::Produce { batch: reader.rest() },
            KIND_PRODUCE_ON => PartitionCommand::ProduceOn { batch: reader.rest() },
            KIND_HOLD_SETTINGS => PartitionCommand::HoldSettings { as_of: Revision(reader.u64("revision")?) },
            KIND_LET_GO => PartitionCommand::LetGo {
                as_of: Revision(reader.u64("revision")?),
                offset: Offset(reader.u64("offset")?),
            },
            KIND_TAKEN_OVER => PartitionCommand::TakenOver { leap: reader.u64("leap")? },
            KIND_SET_TIMESTAMP_TYPE => PartitionCommand::SetTimestampType {
                as_of: Revision(reader.u64("revision")?),
                was_log_time: decode_type(&mut reader)?,
                has_log_time: decode_type(&mut reader)?,
            },
            KIND_JUMP => PartitionCommand::Jump { from: TimestampMs(reader.u64("log time")?) },
            kind @ (KIND_CLAIM | KIND_APPEND_ONCE) => {
                PartitionCommand::Idempotent(IdempotentCommand::decode(kind, &mut reader)?)
            }
            kind @ (mirror::KIND_APPEND | mirror::KIND_CONTROL | mirror::KIND_GUARDS | mirror::KIND_GUARDED_APPEND) => {
                PartitionCommand::Mirror(MirrorCommand::decode(kind, &mut reader)?)
            }
            conditional::KIND => PartitionCommand::Conditional(ConditionalCommand::decode(&mut reader)?),
            KIND_LIST_FENCES => PartitionCommand::ListFences,
            KIND_REMOVE_FENCE => PartitionCommand::RemoveFence { name: name("fence name", &mut reader)? },
            rules::KIND => PartitionCommand::SetRules(HeldRules::decode(&mut reader)?),
            KIND_REQUEST => PartitionCommand::Request(Request::decode(&mut reader)?),
            KIND_SAVE_PAGE => PartitionCommand::SavePage(SavePage::decode(&mut reader)?),
            KIND_MOVE_PAGE => PartitionCommand::MovePage(SavePage::decode(&mut reader)?),
            archive::KIND => PartitionCommand::Archive(ArchiveCommand::decode(&mut reader)?),
            kind @ (queues::KIND | queues::KIND_OF_TALLIES | queues::KIND_OF_REQUEUES) => {
                PartitionCommand::Queue(QueueCommand::decode(kind, &mut reader)?)
            }
            kind if transactions::KINDS.contains(&kind) => {
                PartitionCommand::Transaction(TransactionCommand::decode(kind, &mut reader)?)
            }
            kind if CompactionCommand::level_of(kind).is_some() => {
                PartitionCommand::Compaction(CompactionCommand::decode(kind, &mut reader)?)
            }
            kind => return Err(DecodeError::Forbidden { field: "kind of a partition's command", value: kind.into() }),
        };
        reader.finish()?;
        Ok(decoded)
    }
}

impl AppendCommand {
    /// Where in the encoded command the batch starts.
    #[must_use]
    pub fn batch_at(&self) -> usize {
        let expected = if self.expected_offset.is_some() { 8 } else { 0 };
        let fence = self.fence.as_ref().map_or(0, |fence| 8 + text_len(fence.name.len()));
        2 + expected + fence
    }

    /// Appends the encoded command to a buffer.
    pub fn encode(&self, into: &mut BytesMut) {
        into.reserve(self.batch_at() + self.batch.len());
        into.put_u8(KIND_APPEND);
        self.encode_fields(into);
    }

    /// The same as [`PartitionCommand::AppendInput`].
    pub fn encode_as_input(&self, input_digest: u64, into: &mut BytesMut) {
        into.reserve(INPUT_DIGEST_LEN + self.batch_at() + self.batch.len());
        into.put_u8(KIND_APPEND_INPUT);
        into.put_u64_le(input_digest);
        self.encode_fields(into);
    }

    pub(super) fn encode_fields(&self, into: &mut BytesMut) {
        self.encode_conditions(into);
        batch::put_unstamped(&self.batch, into);
    }

    fn encode_conditions(&self, into: &mut BytesMut) {
        let expected = if self.expected_offset.is_some() { FLAG_EXPECTED_OFFSET } else { 0 };
        let fenced = if self.fence.is_some() { FLAG_FENCE } else { 0 };
        into.put_u8(expected | fenced);
        if let Some(offset) = self.expected_offset {
            into.put_u64_le(offset.0);
        }
        if let Some(fence) = &self.fence {
            fence.encode(into);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<AppendCommand, DecodeError> {
        let flags = flags(reader, FLAG_EXPECTED_OFFSET | FLAG_FENCE)?;
        let expected = flags & FLAG_EXPECTED_OFFSET != 0;
        let expected_offset = expected.then(|| reader.u64("expected offset").map(Offset)).transpose()?;
        let fenced = flags & FLAG_FENCE != 0;
        let fence = fenced.then(|| Fence::decode(reader)).transpose()?;
        Ok(AppendCommand { expected_offset, fence, batch: reader.rest() })
    }
}

impl Fence {
    /// Reads `NAME=TOKEN` or `NAME:TOKEN`.
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn parse(text: &str) -> Result<Fence, String> {
        let (name, token) = text.rsplit_once(['=', ':']).unwrap_or_default();
        match (name.trim(), token.trim().parse()) {
            (name, Ok(token)) if (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(Fence { name: name.into(), token }),
            _ => Err(format!(
                "a fence is a name of at most {NAME_BYTES_MAX} bytes and a fencing token, as in nightly:42, not {text:.200}"
            )),
        }
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.token);
        put_text(into, &self.name);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Fence, DecodeError> {
        Ok(Fence { token: reader.u64("fence token")?, name: name("fence name", reader)? })
    }
}

fn flags(reader: &mut Reader<'_>, known: u8) -> Result<u8, DecodeError> {
    match reader.u8("flags")? {
        flags if flags & !known != 0 => Err(DecodeError::Forbidden { field: "flags", value: flags.into() }),
        flags => Ok(flags),
    }
}

fn name(field: &'static str, reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let name = reader.text(field, NAME_BYTES_MAX)?;
    if name.is_empty() {
        return Err(DecodeError::Forbidden { field: "length of a name", value: 0 });
    }
    Ok(name)
}
