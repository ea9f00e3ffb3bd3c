//! The authority of a stored setting, which acts long after its author has gone.
//!
//! An author is stored as `user:NAME`, or as `certificate:NAME` if a certificate proved a name that is no user's. An issuer's
//! user is `external:NAME`, followed by a line for each group that it had.

use super::authorize::check;
use super::AccessControl;
use balsa_access::{Kind, Names, Operation, Permission};
use std::sync::Arc;

const USER: &str = "user:";
const CERTIFICATE: &str = "certificate:";
const EXTERNAL: &str = "external:";

impl AccessControl<'_> {
    /// The caller, for storing with a setting; `None` if it has no name.
    pub(in crate::service) fn author(self) -> Option<String> {
        let name = self.user()?;
        if self.applied_access().issuer_of(&name).is_some() {
            return Some([&[format!("{EXTERNAL}{name}")], self.service.caller.groups()].concat().join("\n"));
        }
        let kind = if self.applied_access().users().contains_key(&name) { USER } else { CERTIFICATE };
        Some(format!("{kind}{name}"))
    }

    /// Checks a permission as the author has it now.
    pub(in crate::service) fn check_author(
        self,
        author: &str,
        operation: Operation,
        kind: Kind,
        name: &str,
    ) -> Result<(), String> {
        let (access, wanted) = (self.applied_access(), Permission { kind, names: Names::one(name), operation });
        let mut lines = author.split_once(':').map_or(author, |(_, user)| user).lines();
        let (user, groups) =
            (Arc::<str>::from(lines.next().unwrap_or_default()), Vec::from_iter(lines.map(String::from)));
        match access.is_on_for(kind) {
            true if author.starts_with(USER) && !access.users().contains_key(&user) => {
                Err(format!("{user} was removed"))
            }
            true if author.starts_with(EXTERNAL) != access.issuer_of(&user).is_some() => {
                Err(format!("the issuer of {user} has changed"))
            }
            true => check(&access, &user, &groups, &wanted).map_err(|cause| cause.to_string()),
            false => Ok(()),
        }
    }
}
