//! The key-value store's commands and their encoding.
//!
//! ```text
//! transact       129 | etcdserverpb.TxnRequest to the end; 130: one that puts nothing
//! compact        131 | revision i64
//! grant lease    132 | id i64 | seconds i64
//! revoke lease   133 | id i64
//! renew lease    134 | id i64
//! look at lease  135 | id i64
//! expire leases  136 | term u64 | leases u32 x { id i64 | renewal u64 }
//! transact       137 | the same as 129, where it is larger than other commands may be; since level 3
//! set quota      138 | bytes u64 | is default u8; since level 4
//! sweep          139; since level 4
//! set retention  140 | milliseconds u64 | is default u8; since level 7
//! auto-compact   141 | revision i64; since level 7
//! ```
//!
//! Numbers are little-endian. Command codes start above the catalog's. A single put or delete is a transaction with one
//! operation. A transaction without puts is accepted even when disks are full.

use crate::codec::{DecodeError, Reader};
use balsa_common::ids::Term;
use balsa_common::level::Level;
use balsa_common::limits::{COMMAND_BYTES_MAX, KEYS_COMMAND_BYTES_MAX};
use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, TxnRequest};
use balsa_group::machine::Command;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

const KIND_TRANSACT: u8 = 129;
const KIND_TRANSACT_WITHOUT_PUT: u8 = 130;
const KIND_COMPACT: u8 = 131;
const KIND_GRANT_LEASE: u8 = 132;
const KIND_REVOKE_LEASE: u8 = 133;
const KIND_RENEW_LEASE: u8 = 134;
const KIND_LOOK_AT_LEASE: u8 = 135;
const KIND_EXPIRE_LEASES: u8 = 136;
const KIND_TRANSACT_LARGE: u8 = 137;
const KIND_SET_QUOTA: u8 = 138;
const KIND_SWEEP: u8 = 139;
const KIND_SET_RETENTION: u8 = 140;
const KIND_AUTO_COMPACT: u8 = 141;

/// Since when a transaction may be larger than other commands.
const LEVEL_OF_LARGE: Level = Level(3);
/// The feature level that introduced the quota.
pub const LEVEL_OF_QUOTA: Level = Level(4);
/// The feature level that introduced the retention, and watches that resume after an automatic compaction.
pub const LEVEL_OF_RETENTION: Level = Level(7);

/// Leases that one command may end.
pub const LEASES_EXPIRED_MAX: usize = 256;

/// A command to the keys. The result of one that succeeds is `Stepped`, with the revision as its value unless said
/// otherwise; a replica that has come to its tail has applied it.
#[derive(Clone, PartialEq, Debug)]
pub enum KeysCommand {
    /// Compares, then reads and changes; answered with an `etcdserverpb.TxnResponse`.
    Transact(TxnRequest),
    /// Forgets what was changed again by this revision.
    Compact { revision: i64 },
    /// Makes a lease.
    GrantLease {
        /// Drawn by the service, if the client names none.
        id: i64,
        seconds: i64,
    },
    /// Ends a lease, and deletes its keys.
    RevokeLease { id: i64 },
    /// Gives a lease its full time again; the result's value is that time, in seconds.
    RenewLease { id: i64 },
    /// Asks how a lease stands. The question goes through the log, since only the log's time tells. The value is what is
    /// left, in milliseconds.
    LookAtLease { id: i64 },
    /// Ends leases that were not renewed in time, as their leader counted it. Counts only in its term, and only for
    /// leases that were not renewed since.
    ExpireLeases {
        term: Term,
        /// Each with its last renewal, see [`super::Lease::renewal`].
        leases: Vec<(i64, u64)>,
    },
    /// Sets the quota to the nearest allowed size. `NoSpace` if the current keys would not fit. A default does not replace
    /// an existing quota, and is raised so that it holds whatever fits without one.
    SetQuota { bytes: u64, is_default: bool },
    /// Frees the memory of some compacted versions. It has no visible effect.
    Sweep,
    /// Sets how long the leader keeps history; zero: as long as the quota allows. A default does not replace an existing one.
    /// From the first of these commands on, automatic compactions note what was deleted.
    SetRetention { ms: u64, is_default: bool },
    /// Like `Compact`, but a watch that has missed nothing can still resume from an earlier revision.
    AutoCompact { revision: i64 },
}

/// What a transaction needs to be answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// It changes something: the log.
    Log,
    /// It reads: the newest state.
    Newest,
    /// It reads, and is content with what any node knows.
    Anything,
}

impl Needs {
    /// Of this transaction.
    #[must_use]
    pub fn of(request: &TxnRequest) -> Needs {
        let operations = || request.success.iter().chain(&request.failure).map(|operation| &operation.request);
        let is_content =
            |request: &Option<Request>| matches!(request, Some(Request::RequestRange(range)) if range.serializable);
        if !operations().all(|request| matches!(request, Some(Request::RequestRange(_)))) {
            Needs::Log
        } else if operations().next().is_some() && operations().all(is_content) {
            Needs::Anything
        } else {
            Needs::Newest // conditions alone are reads as well
        }
    }
}

impl KeysCommand {
    /// Encodes the command for a log entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            KeysCommand::Transact(request) => {
                let bytes = 1 + request.encoded_len();
                into.reserve(bytes);
                into.put_u8(match puts(request) {
                    _ if bytes > COMMAND_BYTES_MAX => KIND_TRANSACT_LARGE,
                    true => KIND_TRANSACT,
                    false => KIND_TRANSACT_WITHOUT_PUT,
                });
                request.encode(&mut into).expect("there is room");
            }
            KeysCommand::Compact { revision } => put(&mut into, KIND_COMPACT, &[*revision]),
            KeysCommand::GrantLease { id, seconds } => put(&mut into, KIND_GRANT_LEASE, &[*id, *seconds]),
            KeysCommand::RevokeLease { id } => put(&mut into, KIND_REVOKE_LEASE, &[*id]),
            KeysCommand::RenewLease { id } => put(&mut into, KIND_RENEW_LEASE, &[*id]),
            KeysCommand::LookAtLease { id } => put(&mut into, KIND_LOOK_AT_LEASE, &[*id]),
            KeysCommand::SetQuota { bytes, is_default } => {
                into.put_u8(KIND_SET_QUOTA);
                into.put_u64_le(*bytes);
                into.put_u8((*is_default).into());
            }
            KeysCommand::Sweep => into.put_u8(KIND_SWEEP),
            KeysCommand::SetRetention { ms, is_default } => {
                into.put_u8(KIND_SET_RETENTION);
                into.put_u64_le(*ms);
                into.put_u8((*is_default).into());
            }
            KeysCommand::AutoCompact { revision } => put(&mut into, KIND_AUTO_COMPACT, &[*revision]),
            KeysCommand::ExpireLeases { term, leases } => {
                into.put_u8(KIND_EXPIRE_LEASES);
                into.put_u64_le(term.0);
                into.put_u32_le(leases.len() as u32);
                for (id, renewal) in leases {
                    into.put_i64_le(*id);
                    into.put_u64_le(*renewal);
                }
            }
        }
        into.freeze()
    }

    /// Reads a command.
    ///
    /// # Errors
    /// If the bytes are no command: see [`DecodeError`].
    pub fn decode(command: &Bytes) -> Result<KeysCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let decoded = match reader.u8("kind")? {
            KIND_TRANSACT | KIND_TRANSACT_WITHOUT_PUT | KIND_TRANSACT_LARGE => {
                let request = TxnRequest::decode(reader.rest());
                KeysCommand::Transact(request.map_err(|error| DecodeError::Contradiction(error.to_string()))?)
            }
            KIND_COMPACT => KeysCommand::Compact { revision: reader.i64("revision")? },
            KIND_GRANT_LEASE => KeysCommand::GrantLease { id: reader.i64("lease")?, seconds: reader.i64("seconds")? },
            KIND_REVOKE_LEASE => KeysCommand::RevokeLease { id: reader.i64("lease")? },
            KIND_RENEW_LEASE => KeysCommand::RenewLease { id: reader.i64("lease")? },
            KIND_LOOK_AT_LEASE => KeysCommand::LookAtLease { id: reader.i64("lease")? },
            KIND_SET_QUOTA => {
                KeysCommand::SetQuota { bytes: reader.u64("quota")?, is_default: reader.flag("default")? }
            }
            KIND_SWEEP => KeysCommand::Sweep,
            KIND_SET_RETENTION => {
                KeysCommand::SetRetention { ms: reader.u64("retention")?, is_default: reader.flag("default")? }
            }
            KIND_AUTO_COMPACT => KeysCommand::AutoCompact { revision: reader.i64("revision")? },
            KIND_EXPIRE_LEASES => {
                let term = Term(reader.u64("term")?);
                let count = reader.count("leases", LEASES_EXPIRED_MAX, 16)?;
                let lease = |_| Ok((reader.i64("lease")?, reader.u64("renewal")?));
                let leases = (0..count).map(lease).collect::<Result<_, DecodeError>>()?;
                KeysCommand::ExpireLeases { term, leases }
            }
            kind => return Err(DecodeError::Forbidden { field: "kind of a command to the keys", value: kind.into() }),
        };
        reader.finish()?;
        Ok(decoded)
    }
}

impl Command for KeysCommand {
    fn level_of(command: &Bytes) -> Option<Level> {
        match *command.first()? {
            KIND_TRANSACT..=KIND_EXPIRE_LEASES => Some(Level(2)),
            KIND_TRANSACT_LARGE => Some(LEVEL_OF_LARGE),
            KIND_SET_QUOTA | KIND_SWEEP => Some(LEVEL_OF_QUOTA),
            KIND_SET_RETENTION | KIND_AUTO_COMPACT => Some(LEVEL_OF_RETENTION),
            _ => None,
        }
    }

    fn bytes_max(command: &Bytes) -> usize {
        match command.first() {
            Some(&KIND_TRANSACT_LARGE) => KEYS_COMMAND_BYTES_MAX,
            _ => COMMAND_BYTES_MAX,
        }
    }

    fn adds_data(command: &Bytes) -> bool {
        matches!(command.first(), Some(&(KIND_TRANSACT | KIND_TRANSACT_LARGE | KIND_GRANT_LEASE)))
    }

    /// Leases that end free room, and one that can't be renewed would end.
    fn is_vital(command: &Bytes) -> bool {
        KeysCommand::level_of(command).is_some() && !KeysCommand::adds_data(command)
    }
}

/// Whether a transaction may put a key.
fn puts(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|operation| match &operation.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => puts(nested),
        _ => false,
    })
}

fn put(into: &mut BytesMut, kind: u8, numbers: &[i64]) {
    into.put_u8(kind);
    numbers.iter().for_each(|number| into.put_i64_le(*number));
}
