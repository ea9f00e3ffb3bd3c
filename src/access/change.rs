//! Changes to users, roles and permissions. Decoding a change performs all stateless validation.

use super::{check_name, Issuer, Mechanism, Right, Verifier, ITERATIONS};
use balsa_common::ids::TimestampMs;
use balsa_common::wire;
use balsa_common::wire::access_change::{Change, Logout, Membership, SetVerifier};
use std::fmt;
use std::sync::Arc;

/// Identifies a token among those of its user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TokenId {
    pub expires: TimestampMs,
    pub digest: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AccessChange {
    /// Unblocks the name.
    AddUser(Arc<str>),
    /// The user's rights go too: a later user of that name must not inherit them.
    RemoveUser(Arc<str>),
    /// Ends the user's tokens, and connections that logged in before.
    SetVerifier(Arc<str>, Verifier),
    RemoveVerifier(Arc<str>, Mechanism),
    AddRole(Arc<str>),
    /// The role's rights go too, and no user has it any more.
    RemoveRole(Arc<str>),
    Assign {
        user: Arc<str>,
        role: Arc<str>,
    },
    Unassign {
        user: Arc<str>,
        role: Arc<str>,
    },
    Grant(Right),
    Revoke(Right),
    /// Switches the rights on keys on or off.
    SwitchKeys(bool),
    /// Switches those on topics, groups and the cluster.
    SwitchRest(bool),
    AddIssuer(Issuer),
    /// Fails unless it has the revision of the stored issuer.
    ReplaceIssuer(Issuer),
    /// Its users' roles and permissions go too, so that nobody inherits them with the name.
    RemoveIssuer(Arc<str>),
    /// No certificate or token proves this name any more. It has no effect on the name of an existing user.
    BlockName(Arc<str>),
    UnblockName(Arc<str>),
    /// Ends one token, and forgets the logouts whose tokens have expired by `now`.
    LogOut {
        user: Arc<str>,
        token: TokenId,
        now: TimestampMs,
    },
    /// Replaces the key that signs tokens, if a backup may contain it.
    ReplaceOldSecret,
}

impl AccessChange {
    /// Gives a user a password for all mechanisms. Computes for some milliseconds.
    #[must_use]
    pub fn set_password(user: &str, password: &[u8], salt: [u8; 16]) -> [AccessChange; 2] {
        let verifier = |mechanism| Verifier::from_password(mechanism, password, &salt, ITERATIONS);
        Mechanism::ALL.map(|mechanism| AccessChange::SetVerifier(user.into(), verifier(mechanism)))
    }

    /// Checks one that was not read from a message.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn check(&self) -> Result<(), String> {
        AccessChange::try_from(wire::AccessChange::from(self)).map(drop)
    }
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = |on: &bool| if *on { "on" } else { "off" };
        match self {
            AccessChange::AddUser(user) => write!(f, "add user {user}"),
            AccessChange::RemoveUser(user) => write!(f, "remove user {user}"),
            AccessChange::SetVerifier(user, new) => write!(f, "set password of {user} for {}", new.mechanism.name()),
            AccessChange::RemoveVerifier(user, of) => write!(f, "remove password of {user} for {}", of.name()),
            AccessChange::AddRole(role) => write!(f, "add role {role}"),
            AccessChange::RemoveRole(role) => write!(f, "remove role {role}"),
            AccessChange::Assign { user, role } => write!(f, "give role {role} to {user}"),
            AccessChange::Unassign { user, role } => write!(f, "take role {role} from {user}"),
            AccessChange::Grant(right) => write!(f, "grant that {right}"),
            AccessChange::Revoke(right) => write!(f, "revoke that {right}"),
            AccessChange::AddIssuer(issuer) => write!(f, "add issuer {issuer}"),
            AccessChange::ReplaceIssuer(issuer) => write!(f, "alter issuer {issuer}"),
            AccessChange::RemoveIssuer(name) => write!(f, "remove issuer {name}"),
            AccessChange::BlockName(name) => write!(f, "refuse logins of {name}"),
            AccessChange::UnblockName(name) => write!(f, "forget the removal of {name}"),
            AccessChange::LogOut { user, .. } => write!(f, "log out {user}"),
            AccessChange::ReplaceOldSecret => write!(f, "replace the token signing key"),
            AccessChange::SwitchKeys(on) => write!(f, "switch permissions on keys {}", state(on)),
            AccessChange::SwitchRest(on) => {
                write!(f, "switch permissions on topics, groups and the cluster {}", state(on))
            }
        }
    }
}

impl From<&AccessChange> for wire::AccessChange {
    fn from(change: &AccessChange) -> wire::AccessChange {
        let membership = |user: &str, role: &str| Membership { user: user.into(), role: role.into() };
        let set = |user: &str, mechanism: Mechanism, verifier| {
            Change::SetVerifier(SetVerifier { user: user.into(), mechanism: mechanism as u32, verifier })
        };
        let change = match change {
            AccessChange::AddUser(user) => Change::AddUser(user.to_string()),
            AccessChange::RemoveUser(user) => Change::RemoveUser(user.to_string()),
            AccessChange::SetVerifier(user, verifier) => set(user, verifier.mechanism, Some(verifier.to_wire())),
            AccessChange::RemoveVerifier(user, mechanism) => set(user, *mechanism, None),
            AccessChange::AddRole(role) => Change::AddRole(role.to_string()),
            AccessChange::RemoveRole(role) => Change::RemoveRole(role.to_string()),
            AccessChange::Assign { user, role } => Change::Assign(membership(user, role)),
            AccessChange::Unassign { user, role } => Change::Unassign(membership(user, role)),
            AccessChange::Grant(right) => Change::Grant(right.into()),
            AccessChange::Revoke(right) => Change::Revoke(right.into()),
            AccessChange::SwitchKeys(on) => Change::SwitchKeys(*on),
            AccessChange::SwitchRest(on) => Change::SwitchRest(*on),
            AccessChange::AddIssuer(issuer) => Change::AddIssuer(wire::Issuer::clone(issuer).into()),
            AccessChange::ReplaceIssuer(issuer) => Change::ReplaceIssuer(wire::Issuer::clone(issuer).into()),
            AccessChange::RemoveIssuer(name) => Change::RemoveIssuer(name.to_string()),
            AccessChange::BlockName(name) => Change::BlockName(name.to_string()),
            AccessChange::UnblockName(name) => Change::UnblockName(name.to_string()),
            AccessChange::LogOut { user, token, now } => Change::Logout(Logout {
                user: user.to_string(),
                expires_ms: token.expires.0,
                digest: token.digest,
                now_ms: now.0,
            }),
            AccessChange::ReplaceOldSecret => Change::ReplaceOldSecret(true),
        };
        wire::AccessChange { change: Some(change) }
    }
}

impl TryFrom<wire::AccessChange> for AccessChange {
    type Error = String;

    fn try_from(change: wire::AccessChange) -> Result<AccessChange, String> {
        Ok(match change.change.ok_or("a change is empty")? {
            Change::AddUser(user) => AccessChange::AddUser(check_name(&user)?),
            Change::RemoveUser(user) => AccessChange::RemoveUser(check_name(&user)?),
            Change::SetVerifier(SetVerifier { user, mechanism, verifier }) => {
                let mechanism = Mechanism::from_number(mechanism).ok_or("the mechanism is unknown")?;
                match verifier {
                    Some(new) => AccessChange::SetVerifier(check_name(&user)?, Verifier::from_wire(mechanism, &new)?),
                    None => AccessChange::RemoveVerifier(check_name(&user)?, mechanism),
                }
            }
            Change::AddRole(role) => AccessChange::AddRole(check_name(&role)?),
            Change::RemoveRole(role) => AccessChange::RemoveRole(check_name(&role)?),
            Change::Assign(of) => AccessChange::Assign { user: check_name(&of.user)?, role: check_name(&of.role)? },
            Change::Unassign(of) => AccessChange::Unassign { user: check_name(&of.user)?, role: check_name(&of.role)? },
            Change::Grant(right) => AccessChange::Grant(right.try_into()?),
            Change::Revoke(right) => AccessChange::Revoke(right.try_into()?),
            Change::SwitchKeys(on) => AccessChange::SwitchKeys(on),
            Change::SwitchRest(on) => AccessChange::SwitchRest(on),
            Change::AddIssuer(issuer) => AccessChange::AddIssuer((*issuer).try_into()?),
            Change::ReplaceIssuer(issuer) => AccessChange::ReplaceIssuer((*issuer).try_into()?),
            Change::RemoveIssuer(name) => AccessChange::RemoveIssuer(check_name(&name)?),
            Change::BlockName(name) => AccessChange::BlockName(check_name(&name)?),
            Change::UnblockName(name) => AccessChange::UnblockName(check_name(&name)?),
            Change::Logout(Logout { user, expires_ms, digest, now_ms }) => {
                let token = TokenId { expires: TimestampMs(expires_ms), digest };
                AccessChange::LogOut { user: check_name(&user)?, token, now: TimestampMs(now_ms) }
            }
            Change::ReplaceOldSecret(_) => AccessChange::ReplaceOldSecret,
        })
    }
}
