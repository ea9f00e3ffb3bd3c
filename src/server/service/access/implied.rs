//! Additional changes implied by the requested ones. They are proposed together, so `apply` needs no rule for them.

use balsa_access::{AccessChange, Mechanism, Right, Subject};
use balsa_state::access::Access;

/// What has to go with `changes`, so that an old password stops working and a removed user gains no access.
pub(super) fn implied_by(changes: &[AccessChange], access: &Access) -> Vec<AccessChange> {
    let is_named = |user: &str, mechanism: Mechanism| {
        changes.iter().any(|change| match change {
            AccessChange::SetVerifier(name, verifier) => **name == *user && verifier.mechanism == mechanism,
            AccessChange::RemoveVerifier(name, of) => **name == *user && *of == mechanism,
            AccessChange::RemoveUser(name) => **name == *user,
            _ => false,
        })
    };
    let mut implied = Vec::new();
    for change in changes {
        let (name, mechanism, is_replaced) = match change {
            AccessChange::SetVerifier(name, verifier) => (name, verifier.mechanism, true),
            AccessChange::RemoveVerifier(name, mechanism) => (name, *mechanism, false),
            // A certificate proves the name again once that is unblocked, and would get what all users have.
            AccessChange::RemoveUser(name) => {
                let (subject, user) = (Subject::User(name.clone()), access.users().get(name));
                let binds = |right: &&Right| match &right.subject {
                    Subject::Role(role) => user.is_some_and(|user| user.roles.contains(role)),
                    other => *other == subject,
                };
                let denials = access.rights().filter(|right| right.denies).filter(binds);
                implied.extend(denials.map(|it| AccessChange::Grant(Right { subject: subject.clone(), ..it.clone() })));
                continue;
            }
            _ => continue,
        };
        // Kafka's tools set one mechanism at a time. Its first verifier joins the other one; a later one is a new password.
        let Some(verifiers) = access.users().get(name).map(|user| &user.verifiers) else { continue };
        let Some(old) = verifiers.get(&mechanism) else { continue };
        // Verifiers that were made together share their salt.
        let others =
            verifiers.values().filter(|it| !is_named(name, it.mechanism) && (is_replaced || it.salt == old.salt));
        implied.extend(others.map(|other| AccessChange::RemoveVerifier(name.clone(), other.mechanism)));
    }
    implied.dedup();
    implied
}

/// A removed user's certificate and provider's tokens still verify, so its name is blocked.
pub(super) fn blocks_implied_by(changes: &[AccessChange]) -> Vec<AccessChange> {
    let block = |change: &AccessChange| match change {
        AccessChange::RemoveUser(name) => Some(AccessChange::BlockName(name.clone())),
        _ => None,
    };
    changes.iter().filter_map(block).collect()
}

/// Refuses a first password that HTTP's basic authentication could not send.
pub(super) fn check_password_holder(change: &AccessChange, access: &Access) -> Result<(), String> {
    match change {
        AccessChange::SetVerifier(name, _)
            if name.contains(':') && access.users().get(name).is_none_or(|user| user.verifiers.is_empty()) =>
        {
            Err("a user with a password cannot have a colon in its name: HTTP Basic authentication uses it as the \
                 separator"
                .into())
        }
        _ => Ok(()),
    }
}
