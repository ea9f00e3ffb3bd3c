//! Applies a command's changes to users, roles and permissions atomically.

use super::{Access, AccessCommand, User, LEVEL_OF_ORDER};
use balsa_access::{AccessChange, Mechanism, Right, Subject, ROOT};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use balsa_common::limits::{ACCESS_BYTES_MAX, ISSUERS_MAX};
use balsa_common::results::Rejection;

/// Why a change is refused. The log keeps the number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AccessFault {
    #[error("the user already exists")]
    UserExists = 1,
    #[error("there is no such user")]
    NoSuchUser = 2,
    #[error("the role already exists")]
    RoleExists = 3,
    #[error("there is no such role")]
    NoSuchRole = 4,
    #[error("the user does not have that role")]
    NotAssigned = 5,
    #[error("there is no such permission; `balsa rights` lists them")]
    NoSuchRight = 6,
    #[error("the user has no such password")]
    NoSuchVerifier = 7,
    #[error("while permissions are enabled, at least one local user must have the role root")]
    NoAdministrator = 8,
    #[error("users, roles and permissions would exceed {ACCESS_BYTES_MAX} bytes")]
    Full = 9,
    #[error("the issuer already exists; change it with `balsa issuer alter`")]
    IssuerExists = 10,
    #[error("there is no such issuer")]
    NoSuchIssuer = 11,
    #[error("the issuer or its keys have just changed; try again")]
    IssuerChanged = 12,
    #[error("the issuer's name is the prefix of an existing user, or of a user in a permission; choose another")]
    PrefixInUse = 13,
    #[error("a cluster can have at most {ISSUERS_MAX} issuers")]
    TooManyIssuers = 14,
    #[error("another issuer has this URL; give that one all the audiences instead")]
    UrlInUse = 15,
    #[error("too many logouts are remembered, so this token stays valid until it expires or its password changes")]
    TooManyLogouts = 16,
}

impl AccessFault {
    /// The fault in a command's rejection, and which of its changes has it.
    #[must_use]
    pub fn from_rejection(rejection: Rejection) -> Option<(AccessFault, usize)> {
        use AccessFault::*;
        let Rejection::Conflict { wanted: change, actual: number } = rejection else { return None };
        [
            UserExists,
            NoSuchUser,
            RoleExists,
            NoSuchRole,
            NotAssigned,
            NoSuchRight,
            NoSuchVerifier,
            NoAdministrator,
            Full,
            IssuerExists,
            NoSuchIssuer,
            IssuerChanged,
            PrefixInUse,
            TooManyIssuers,
            UrlInUse,
            TooManyLogouts,
        ]
        .into_iter()
        .find_map(|fault| (fault as u64 == number).then_some((fault, change as usize)))
    }

    fn to_rejection(self, change: usize) -> Rejection {
        Rejection::Conflict { wanted: change as u64, actual: self as u64 }
    }
}

pub(super) fn ensure(holds: bool, fault: AccessFault) -> Result<(), AccessFault> {
    holds.then_some(()).ok_or(fault)
}

impl Access {
    /// The state after a command that makes this revision; `None` if it changes nothing.
    ///
    /// # Errors
    /// See [`AccessFault::from_rejection`].
    pub fn after(&self, command: AccessCommand, revision: Revision, level: Level) -> Result<Option<Access>, Rejection> {
        let (mut next, last) = (self.clone(), command.changes.len().saturating_sub(1));
        for (number, change) in command.changes.into_iter().enumerate() {
            next.apply(change, revision, level).map_err(|fault| fault.to_rejection(number))?;
        }
        if next == *self {
            return Ok(None);
        }
        next.revision = revision;
        if !self.is_in_use() || next.is_secret_private != self.is_secret_private {
            next.secret = command.secret;
        }
        next.check().map_err(|fault| fault.to_rejection(last))?;
        Ok(Some(next))
    }

    /// What must hold of the whole.
    pub(super) fn check(&self) -> Result<(), AccessFault> {
        // Somebody must be able to log in while the identity provider is down.
        let has_administrator =
            self.users.iter().any(|(name, user)| user.roles.contains(ROOT) && self.issuer_of(name).is_none());
        ensure(has_administrator || !self.is_on(), AccessFault::NoAdministrator)?;
        self.check_logouts()?;
        ensure(self.encoded_len() <= ACCESS_BYTES_MAX, AccessFault::Full)
    }

    pub(super) fn apply(&mut self, change: AccessChange, revision: Revision, level: Level) -> Result<(), AccessFault> {
        match change {
            AccessChange::AddUser(name) => {
                let user = User { password_revision: revision, ..User::default() };
                self.blocked_names.remove(&name);
                ensure(self.users.insert(name, user).is_none(), AccessFault::UserExists)?;
            }
            AccessChange::RemoveUser(name) => {
                self.users.remove(&name).ok_or(AccessFault::NoSuchUser)?;
                self.rights.remove(&Subject::User(name));
            }
            AccessChange::SetVerifier(name, verifier) => {
                let (user, mechanism) = (self.user(&name)?, verifier.mechanism);
                user.verifiers.insert(mechanism, verifier);
                user.is_sha512_newer =
                    level >= LEVEL_OF_ORDER && mechanism == Mechanism::Sha512 && user.has_unrelated_verifiers();
                user.password_revision = revision;
            }
            AccessChange::RemoveVerifier(name, mechanism) => {
                let user = self.user(&name)?;
                user.verifiers.remove(&mechanism).ok_or(AccessFault::NoSuchVerifier)?;
                user.is_sha512_newer = false;
                user.password_revision = revision;
            }
            AccessChange::AddRole(role) => ensure(self.roles.insert(role), AccessFault::RoleExists)?,
            AccessChange::RemoveRole(role) => {
                ensure(self.roles.remove(&role), AccessFault::NoSuchRole)?;
                self.users.values_mut().for_each(|user| _ = user.roles.remove(&role));
                self.unmap_role(&role, revision);
                self.rights.remove(&Subject::Role(role));
            }
            AccessChange::Assign { user, role } => {
                self.user(&user)?.roles.insert(role.clone());
                ensure(&*role == ROOT || self.roles.contains(&role), AccessFault::NoSuchRole)?;
            }
            AccessChange::Unassign { user, role } => {
                ensure(self.user(&user)?.roles.remove(&role), AccessFault::NotAssigned)?;
            }
            AccessChange::Grant(right) => {
                self.check_subject(&right)?;
                self.insert(right);
            }
            AccessChange::Revoke(right) => {
                self.check_subject(&right)?;
                let rights = self.rights.get_mut(&right.subject).ok_or(AccessFault::NoSuchRight)?;
                ensure(rights.remove(&right), AccessFault::NoSuchRight)?;
                if rights.is_empty() {
                    self.rights.remove(&right.subject);
                }
            }
            AccessChange::SwitchKeys(on) => self.is_on_for_keys = on,
            AccessChange::SwitchRest(on) => self.is_on_for_rest = on,
            AccessChange::AddIssuer(issuer) => self.add_issuer(issuer, revision)?,
            AccessChange::ReplaceIssuer(issuer) => self.replace_issuer(issuer, revision)?,
            AccessChange::RemoveIssuer(name) => self.remove_issuer(&name)?,
            AccessChange::BlockName(name) if self.users.contains_key(&name) => {}
            AccessChange::BlockName(name) => _ = self.blocked_names.insert(name),
            AccessChange::UnblockName(name) => ensure(self.blocked_names.remove(&name), AccessFault::NoSuchUser)?,
            AccessChange::LogOut { user, token, now } => self.log_out(user, token, now)?,
            AccessChange::ReplaceOldSecret => self.is_secret_private = true,
        }
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<&mut User, AccessFault> {
        self.users.get_mut(name).ok_or(AccessFault::NoSuchUser)
    }

    fn check_subject(&self, right: &Right) -> Result<(), AccessFault> {
        ensure(!matches!(&right.subject, Subject::Role(role) if !self.roles.contains(role)), AccessFault::NoSuchRole)
    }
}
