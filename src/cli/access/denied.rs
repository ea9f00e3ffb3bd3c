//! Finds where a deny rule would not do what its author expects.

use super::{groups_with, is_external};
use balsa_access::{issuer_of, Subject, ROOT};
use balsa_common::telemetry::listed;
use balsa_common::wire::AccessRules;
use std::collections::BTreeSet;

/// Why a new rule does not apply to everybody whom it seems to name.
pub(super) fn limitation(rules: &AccessRules, subject: &Subject, denies: bool) -> Option<String> {
    let holders = |role: &str| {
        let users = rules.users.iter().filter(|user| user.roles.iter().any(|it| it == role));
        BTreeSet::from_iter(users.map(|user| user.name.clone()).chain(groups_with(rules, role)))
    };
    let is_local = |name: &str| rules.users.iter().any(|user| user.name == name) && !is_external(rules, name);
    let exempt = match subject {
        Subject::User(name) if is_external(rules, name) => {
            let is_wildcard = denies && name.split_once(':').is_some_and(|(_, user)| user == "*");
            let note = || format!("{name} is the name of one user; only a deny rule for ISSUER:* matches several");
            return (name.contains('*') && !is_wildcard).then(note);
        }
        _ if !denies => return None,
        Subject::User(name) => BTreeSet::from_iter(holders(ROOT).take(&**name)),
        Subject::Role(role) => {
            // Nobody here knows who is in a group, so any external holder may also be an external administrator.
            let may_overlap = holders(role).iter().any(|it| !is_local(it));
            holders(ROOT).into_iter().filter(|it| holders(role).contains(it) || may_overlap && !is_local(it)).collect()
        }
        Subject::AllUsers => holders(ROOT).into_iter().filter(|it| !is_local(it)).collect(),
    };
    (!exempt.is_empty()).then(|| format!("this rule does not apply to these administrators: {}", listed(exempt)))
}

/// The issuer's users that have deny rules by name, or through a role of their own.
pub(super) fn users_of(rules: &AccessRules, issuer: &str) -> BTreeSet<String> {
    let denied = rules.rights.iter().filter(|right| right.denies).filter_map(|right| right.subject.parse().ok());
    let names = denied.flat_map(|subject| match subject {
        Subject::User(name) => vec![name.to_string()],
        Subject::Role(role) => {
            let users = rules.users.iter().filter(|user| user.roles.iter().any(|it| *it == *role));
            users.map(|user| user.name.clone()).collect()
        }
        Subject::AllUsers => Vec::new(),
    });
    names.filter(|name| issuer_of(name) == Some(issuer) && *name != format!("{issuer}:*")).collect()
}
