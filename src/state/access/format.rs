//! The encoding of changes to users and permissions, and of their part of the catalog's snapshot.
//!
//! ```text
//! change access   100 | secret [32] | changes                                                         from level 3 on
//! snapshot        100 | secret [32] | changes | revision u64 | for each user, by name: password's revision u64
//!                 108 | the same | for each user, by name: its SHA-512 verifier is the newer u8       from level 4 on
//!
//! changes         u32 x { length u32 | balsa.v1.AccessChange }
//! ```
//!
//! A snapshot contains the changes that rebuild the state from scratch.
//! A permission on transactional ids or subjects needs level 4, in a command and in a snapshot, which then begins with 108.
//! A permission for backups needs level 5, and so do issuers and a snapshot without the secret. See [`LEVEL_5_MARK`].
//! Blocked names, logouts and the replacement of the secret need level 7.

use super::{Access, LEVEL_OF_ISSUERS, LEVEL_OF_ISSUER_OPTIONS, LEVEL_OF_REVOCATIONS};
use crate::codec::{put_bytes, DecodeError, Reader};
use crate::partition::LEVEL_OF_TRANSACTIONS;
use crate::proposal::Proposal;
use balsa_access::{AccessChange, Kind, Operation, Right};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use balsa_common::limits::ACCESS_BYTES_MAX;
use balsa_common::wire;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

/// Since when the catalog has users.
pub const LEVEL_OF_ACCESS: Level = Level(3);
/// The command's kind, and the first byte of a snapshot that has users or rights.
pub const KIND: u8 = 100;
/// Since when the catalog knows which of a user's verifiers is newer.
pub const LEVEL_OF_ORDER: Level = Level(4);
/// The first byte of a snapshot in which some user's SHA-512 verifier is newer than the other, or which has a permission on
/// transactional ids or subjects.
pub const KIND_WITH_ORDER: u8 = 108;
/// Since when backups have a permission of their own.
pub const LEVEL_OF_BACKUPS: Level = Level(5);
/// Precedes a versioned snapshot that has such a permission or an issuer, or lacks the secret. An older program rejects it, where it
/// would otherwise restore a cluster that signs tokens with zeros.
pub const LEVEL_5_MARK: u8 = 120;
/// Begins a versioned snapshot in which an issuer has options. An older program would drop them silently.
pub const LEVEL_6_MARK: u8 = 123;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessCommand {
    /// Drawn by the service. The catalog keeps the first one, and the one that replaces an old secret.
    pub secret: [u8; 32],
    pub changes: Vec<AccessChange>,
}

fn level_of(right: &Right) -> Level {
    match (right.permission.kind, right.permission.operation) {
        (_, Operation::Backup) => LEVEL_OF_BACKUPS,
        (Kind::TransactionalId | Kind::Subject, _) => LEVEL_OF_TRANSACTIONS,
        _ => LEVEL_OF_ACCESS,
    }
}

impl AccessCommand {
    /// The feature level that a command of this kind needs. An older node would reject it while the others apply it.
    #[must_use]
    pub fn level(command: &Bytes) -> Level {
        let changes = AccessCommand::decode(command).map(|command| command.changes).unwrap_or_default();
        let levels = changes.iter().filter_map(|change| match change {
            AccessChange::Grant(right) | AccessChange::Revoke(right) => Some(level_of(right)),
            AccessChange::AddIssuer(issuer) | AccessChange::ReplaceIssuer(issuer) if issuer.options.is_some() => {
                Some(LEVEL_OF_ISSUER_OPTIONS)
            }
            AccessChange::AddIssuer(_) | AccessChange::ReplaceIssuer(_) | AccessChange::RemoveIssuer(_) => {
                Some(LEVEL_OF_ISSUERS)
            }
            AccessChange::BlockName(_)
            | AccessChange::UnblockName(_)
            | AccessChange::LogOut { .. }
            | AccessChange::ReplaceOldSecret => Some(LEVEL_OF_REVOCATIONS),
            _ => None,
        });
        levels.max().unwrap_or(LEVEL_OF_ACCESS)
    }

    /// The reply is the revision of a catalog that has the changes.
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        let mut into = BytesMut::new();
        self.encode(KIND, &mut into);
        Proposal { command: into.freeze(), read: |revision, _, _| Some(Revision(revision)) }
    }

    fn encode(&self, kind: u8, into: &mut BytesMut) {
        into.put_u8(kind);
        into.put_slice(&self.secret);
        into.put_u32_le(self.changes.len() as u32);
        self.changes.iter().for_each(|change| put_bytes(into, &wire::AccessChange::from(change).encode_to_vec()));
    }

    /// Reads a command of this kind.
    ///
    /// # Errors
    /// If the bytes are none.
    pub fn decode(command: &Bytes) -> Result<AccessCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let command = AccessCommand::read(&mut reader)?;
        reader.finish().map(|()| command)
    }

    fn read(reader: &mut Reader<'_>) -> Result<AccessCommand, DecodeError> {
        reader.u8("kind")?;
        let mut command = AccessCommand { secret: reader.array("secret")?, changes: Vec::new() };
        for _ in 0..reader.count("changes of access", ACCESS_BYTES_MAX, 4)? {
            let message = wire::AccessChange::decode(reader.bytes("change of access", ACCESS_BYTES_MAX)?);
            let change = message.map_err(|error| error.to_string()).and_then(AccessChange::try_from);
            command.changes.push(change.map_err(DecodeError::Contradiction)?);
        }
        Ok(command)
    }
}

impl Access {
    /// The command that makes this state from nothing. The switches take the same room on and off, so that a full state
    /// can be switched.
    fn to_command(&self) -> AccessCommand {
        let mut changes: Vec<AccessChange> = self.roles.iter().cloned().map(AccessChange::AddRole).collect();
        changes.extend(self.issuers().cloned().map(AccessChange::AddIssuer));
        for (name, user) in &self.users {
            changes.push(AccessChange::AddUser(name.clone()));
            changes.extend(user.verifiers.values().map(|one| AccessChange::SetVerifier(name.clone(), one.clone())));
            changes.extend(user.roles.iter().cloned().map(|role| AccessChange::Assign { user: name.clone(), role }));
        }
        changes.extend(self.rights().cloned().map(AccessChange::Grant));
        changes.extend(self.revocations());
        changes.extend([AccessChange::SwitchKeys(self.is_on_for_keys), AccessChange::SwitchRest(self.is_on_for_rest)]);
        AccessCommand { secret: self.secret, changes }
    }

    /// Writes nothing until there is something: programs of earlier levels can read the snapshot then.
    pub(crate) fn encode(&self, into: &mut BytesMut) {
        if self.is_in_use() {
            self.to_command().encode(self.kind(), into);
            into.put_u64_le(self.revision.0);
            self.users.values().for_each(|user| into.put_u64_le(user.password_revision.0));
        }
        if self.kind() == KIND_WITH_ORDER {
            self.users.values().for_each(|user| into.put_u8(user.is_sha512_newer.into()));
        }
    }

    pub(crate) fn needs_level_5_mark(&self) -> bool {
        self.lacks_secret() || self.has_issuers() || self.rights().any(|right| level_of(right) == LEVEL_OF_BACKUPS)
    }

    pub(crate) fn needs_level_6_mark(&self) -> bool {
        self.issuers().any(|issuer| issuer.options.is_some())
    }

    fn kind(&self) -> u8 {
        let needs_level_4 = |right: &Right| level_of(right) == LEVEL_OF_TRANSACTIONS;
        match self.users.values().any(|user| user.is_sha512_newer) || self.rights().any(needs_level_4) {
            true => KIND_WITH_ORDER,
            false => KIND,
        }
    }

    pub(super) fn encoded_len(&self) -> usize {
        let mut bytes = BytesMut::new();
        self.encode(&mut bytes);
        bytes.len()
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Access, DecodeError> {
        let Some(kind @ (KIND | KIND_WITH_ORDER)) = reader.peek() else { return Ok(Access::default()) };
        let command = AccessCommand::read(reader)?;
        let revision = Revision(reader.u64("revision of access")?);
        let mut access = Access { revision, secret: command.secret, ..Access::default() };
        let applied =
            command.changes.iter().try_for_each(|change| access.apply(change.clone(), revision, LEVEL_OF_ACCESS));
        applied.and_then(|()| access.check()).map_err(|fault| DecodeError::Contradiction(fault.to_string()))?;
        for user in access.users.values_mut() {
            user.password_revision = Revision(reader.u64("revision of a password")?);
        }
        for user in access.users.values_mut().filter(|_| kind == KIND_WITH_ORDER) {
            user.is_sha512_newer = match reader.u8("order of verifiers")? {
                0 => false,
                1 if user.has_unrelated_verifiers() => true,
                value => return Err(DecodeError::Forbidden { field: "order of verifiers", value: value.into() }),
            };
        }
        let is_in_time = access.is_in_use() && access.users.values().all(|user| user.password_revision <= revision);
        match is_in_time && access.kind() == kind && access.to_command() == command {
            true => Ok(access),
            false => Err(DecodeError::Contradiction("users and permissions are out of order".into())),
        }
    }
}
