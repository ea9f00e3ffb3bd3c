//! Users and rights as changes, for tests that need many of them at once.

use crate::support::secure::PASSWORD;
use balsa::access::{AccessChange, Kind, Names, Operation, Permission, Right, Subject};
use std::sync::LazyLock;

/// The changes that add a user with the password that all have.
pub fn user(name: &str) -> Vec<AccessChange> {
    static VERIFIERS: LazyLock<[AccessChange; 2]> =
        LazyLock::new(|| AccessChange::set_password("", PASSWORD.as_bytes(), [7; 16]));
    let own = |change: &AccessChange| match change {
        AccessChange::SetVerifier(_, verifier) => AccessChange::SetVerifier(name.into(), verifier.clone()),
        other => panic!("{other} sets no password"),
    };
    [AccessChange::AddUser(name.into())].into_iter().chain(VERIFIERS.iter().map(own)).collect()
}

/// A user's right, in the words of `balsa grant`: `read topic orders`, `write keys /app/*`, `alter cluster`.
pub fn right(user: &str, words: &str, denies: bool) -> Right {
    let words: Vec<&str> = words.split(' ').collect();
    let operation = Operation::from_str_name(&words[0].to_uppercase().replace('-', "_")).expect("an operation");
    let kind = Kind::from_str_name(&words[1].to_uppercase().replace('-', "_")).expect("a kind");
    let names = words.get(2).map_or(Names::ALL, |name| match name.strip_suffix('*') {
        Some(prefix) => Names::Prefix(prefix.to_owned().into()),
        None => Names::one(name),
    });
    Right { subject: Subject::User(user.into()), permission: Permission { kind, names, operation }, denies }
}
