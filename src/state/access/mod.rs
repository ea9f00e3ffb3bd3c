//! Users, roles and permissions: their state in the catalog, and their evaluation.
//!
//! Deny rules override allow rules, and the default is to deny. State machines never check permissions while applying:
//! replicas learn of a change at different entries, and would diverge (etcd 11651). The service checks before it
//! proposes.

mod apply;
mod format;
mod issuers;
mod revoked;
#[cfg(test)]
mod tests;

pub use apply::AccessFault;
pub use format::{
    AccessCommand, KIND, KIND_WITH_ORDER, LEVEL_5_MARK, LEVEL_6_MARK, LEVEL_OF_ACCESS, LEVEL_OF_BACKUPS, LEVEL_OF_ORDER,
};
pub use issuers::{LEVEL_OF_ISSUERS, LEVEL_OF_ISSUER_OPTIONS};
pub use revoked::LEVEL_OF_REVOCATIONS;

use crate::catalog::validate_topic_name;
use balsa_access::{Issuer, Kind, Mechanism, Names, Operation, Permission, Right, Subject, TokenId, Verifier, ROOT};
use balsa_common::ids::Revision;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Access {
    /// The catalog's, when this last changed. Zero: never.
    revision: Revision,
    /// Signs tokens. It comes with the first change. Zeros in a backup.
    secret: [u8; 32],
    /// It was made at a feature level at which no backup contains it.
    is_secret_private: bool,
    /// Invariant: while one of the two is on, some local user has the role `root`.
    is_on_for_keys: bool,
    is_on_for_rest: bool,
    users: BTreeMap<Arc<str>, User>,
    /// `root` counts without standing here.
    roles: BTreeSet<Arc<str>>,
    /// Invariant: no set is empty. A name needs no user to have rights: a certificate may prove it.
    rights: BTreeMap<Subject, BTreeSet<Right>>,
    /// Invariant: the roles of their groups exist.
    issuers: BTreeMap<Arc<str>, Issuer>,
    /// Of removed users, whose certificates and providers' tokens still verify. Invariant: none is in `users`.
    blocked_names: BTreeSet<Arc<str>>,
    /// By user. Invariant: no set is empty.
    logouts: BTreeMap<Arc<str>, BTreeSet<TokenId>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct User {
    /// When the password last changed. Tokens and logins name it, and end with it.
    pub password_revision: Revision,
    pub verifiers: BTreeMap<Mechanism, Verifier>,
    /// The SHA-512 verifier was set after the other one, perhaps for another password. Invariant: both exist then.
    pub is_sha512_newer: bool,
    pub roles: BTreeSet<Arc<str>>,
}

impl User {
    /// The verifier for a password that arrives in clear: the one that was set last.
    #[must_use]
    pub fn newest_verifier(&self) -> Option<&Verifier> {
        match self.is_sha512_newer {
            true => self.verifiers.get(&Mechanism::Sha512),
            false => self.verifiers.values().next(),
        }
    }

    /// Whether it has two verifiers that may be for two passwords. Those that were made together share their salt.
    fn has_unrelated_verifiers(&self) -> bool {
        let mut salts = self.verifiers.values().map(|verifier| &verifier.salt);
        salts.next().zip(salts.next()).is_some_and(|(one, other)| one != other)
    }
}

/// Checks names for a new right on topics. A denial that can match nothing would protect nothing.
///
/// # Errors
/// If no topic can have one of them.
pub fn check_topics(names: &Names) -> Result<(), String> {
    let start = String::from_utf8_lossy(names.start());
    let example = if matches!(names, Names::Prefix(_)) { format!("{start}x") } else { start.to_string() };
    let hint = "* is allowed only at the end; with kafka-acls, specify a prefix with --resource-pattern-type prefixed";
    validate_topic_name(&example).map_err(|_| format!("no topic can be named {:?}; {hint}", names.to_string()))
}

/// One subject's rules on a kind: those for single names, or for `only` that one, then those for prefixes and ranges. It
/// searches, because a listing of all topics asks once for each, and a role may have thousands of rules.
fn rules_on<'a>(
    rules: &'a BTreeSet<Right>,
    kind: Kind,
    only: Option<&'a Bytes>,
) -> impl Iterator<Item = &'a Right> + Clone {
    let from = |names| {
        let permission = Permission { kind, names, operation: Operation::Unspecified };
        let first = rules.first().map(|any| Right { subject: any.subject.clone(), permission, denies: false });
        let later = first.map(|first| rules.range(first..)).into_iter().flatten();
        later.take_while(move |right| right.permission.kind == kind)
    };
    let is_single = move |right: &&Right| matches!(&right.permission.names, Names::One(name) if only.is_none_or(|only| only == name));
    from(Names::One(only.cloned().unwrap_or_default())).take_while(is_single).chain(from(Names::ALL))
}

impl Access {
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Whether anybody has ever made a user, a role or a right.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.revision > Revision::ZERO
    }

    /// What signs tokens, once there is something.
    #[must_use]
    pub fn secret(&self) -> Option<&[u8; 32]> {
        self.is_in_use().then_some(&self.secret)
    }

    /// Whether this comes from a backup that omits the secret. No cluster may run with it.
    #[must_use]
    pub fn lacks_secret(&self) -> bool {
        self.secret() == Some(&[0; 32])
    }

    pub(crate) fn set_secret(&mut self, secret: [u8; 32]) {
        self.secret = secret;
    }

    pub(crate) fn set_private_secret(&mut self, secret: [u8; 32]) {
        self.secret = secret;
        self.is_secret_private = true;
    }

    /// Whether any rights are on.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on_for_keys || self.is_on_for_rest
    }

    #[must_use]
    pub fn is_on_for(&self, kind: Kind) -> bool {
        match kind {
            Kind::Keys => self.is_on_for_keys,
            _ => self.is_on_for_rest,
        }
    }

    #[must_use]
    pub fn users(&self) -> &BTreeMap<Arc<str>, User> {
        &self.users
    }

    #[must_use]
    pub fn roles(&self) -> &BTreeSet<Arc<str>> {
        &self.roles
    }

    /// All rights, by subject.
    pub fn rights(&self) -> impl Iterator<Item = &Right> {
        self.rights.values().flatten()
    }

    /// A user's own roles, and those of the `groups` that its token names. Local users have no groups.
    fn roles_of<'a>(&'a self, user: &str, groups: &'a [String]) -> impl Iterator<Item = &'a str> + Clone {
        let own = self.users.get(user).into_iter().flat_map(|user| &user.roles).map(|role| &**role);
        let of_groups = |issuer: &'a Issuer| groups.iter().flat_map(|group| issuer.roles_of(group));
        own.chain(self.issuer_of(user).into_iter().flat_map(of_groups))
    }

    /// Those that count for a user: its own, its roles', and those of all users.
    fn rights_of<'a>(&'a self, user: &Arc<str>, groups: &'a [String]) -> impl Iterator<Item = &'a Right> + Clone {
        self.rule_sets_of(user, groups).flatten().chain(self.issuer_wide_denials(user))
    }

    fn rule_sets_of<'a>(
        &'a self,
        user: &Arc<str>,
        groups: &'a [String],
    ) -> impl Iterator<Item = &'a BTreeSet<Right>> + Clone {
        let roles = self.roles_of(user, groups).filter_map(|role| self.roles.get(role)).cloned().map(Subject::Role);
        let subjects = [Subject::User(user.clone()), Subject::AllUsers].into_iter().chain(roles);
        subjects.filter_map(|subject| self.rights.get(&subject))
    }

    /// Those that decide on one kind, and whether the user is an administrator. Only an issuer's administrator can be denied
    /// anything, and only by name. With `only`, rules for other single names are left out.
    fn deciding<'a>(
        &'a self,
        user: &Arc<str>,
        groups: &'a [String],
        kind: Kind,
        only: Option<&'a Bytes>,
    ) -> (impl Iterator<Item = &'a Right> + Clone, bool) {
        let is_external = self.issuer_of(user).is_some();
        let is_locked = self.is_locked_out(user) || self.is_blocked(user);
        let is_root = !is_locked && self.roles_of(user, groups).any(|role| role == ROOT);
        let binds =
            move |right: &Right| !is_locked && (!is_root || is_external && matches!(right.subject, Subject::User(_)));
        let rights = self.rule_sets_of(user, groups).flat_map(move |rules| rules_on(rules, kind, only));
        let rights = rights.chain(self.issuer_wide_denials(user).filter(move |right| right.permission.kind == kind));
        (rights.filter(move |right| binds(right)), is_root)
    }

    /// Whether a user may do something to every one of these names, were the rights on.
    #[must_use]
    pub fn permits(&self, user: &Arc<str>, wanted: &Permission) -> bool {
        self.permits_member(user, &[], wanted)
    }

    /// The same for a member of its issuer's `groups`.
    #[must_use]
    pub fn permits_member(&self, user: &Arc<str>, groups: &[String], wanted: &Permission) -> bool {
        let only = if let Names::One(name) = &wanted.names { Some(name) } else { None };
        let (rights, is_root) = self.deciding(user, groups, wanted.kind, only);
        let denies = |right: &Right| right.forbids(wanted.operation) && right.permission.names.overlaps(&wanted.names);
        let is_withheld = self.possible_denials(user, groups, wanted.kind).any(denies);
        let counts = |right: &&Right| right.allows(wanted.operation) && !is_withheld;
        !rights.clone().any(denies)
            && (is_root || wanted.names.is_covered_by(rights.filter(counts).map(|it| &it.permission.names)))
    }

    /// Whether some right allows a user an operation on a name of a kind that is not denied to it.
    #[must_use]
    pub fn permits_some(&self, user: &Arc<str>, groups: &[String], operation: Operation, kind: Kind) -> bool {
        let (rights, is_root) = self.deciding(user, groups, kind, None);
        let possible = self.possible_denials(user, groups, kind).filter(|_| !is_root);
        let denied = rights.clone().chain(possible).filter(|right| right.forbids(operation));
        let is_left = |names: &Names| !names.is_covered_by(denied.clone().map(|right| &right.permission.names));
        let mut allowing = rights.filter(|right| right.allows(operation));
        is_root && is_left(&Names::ALL) || allowing.any(|right| is_left(&right.permission.names))
    }

    /// The part that concerns one user, who may always see it.
    #[must_use]
    pub fn of_user(&self, name: &Arc<str>, groups: &[String]) -> Access {
        let Access { revision, is_on_for_keys, is_on_for_rest, .. } = *self;
        let mut own = Access { revision, is_on_for_keys, is_on_for_rest, ..Access::default() };
        if let Some(user) = self.users.get(name).cloned().or_else(|| self.issuer_of(name).map(|_| User::default())) {
            let roles = BTreeSet::from_iter(self.roles_of(name, groups).map(Arc::from));
            own.roles = &roles & &self.roles;
            own.users.insert(name.clone(), User { roles, ..user });
        }
        self.rights_of(name, groups).for_each(|right| own.insert(right.clone()));
        own
    }

    fn insert(&mut self, right: Right) {
        self.rights.entry(right.subject.clone()).or_default().insert(right);
    }
}
