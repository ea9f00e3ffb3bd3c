//! Access control types, shared by all protocols, the catalog and the command line.
//!
//! A [`Right`] allows or denies a [`Subject`] a [`Permission`]: an operation on a set of resources of one kind. Kafka
//! ACLs and etcd permissions both map to it. `state::access` stores and evaluates them.
//!
//! Logins, and the check of each request, are in `balsa-server`.

mod change;
mod issuer;
mod names;
mod right;
mod verifier;

pub use change::{AccessChange, TokenId};
pub use issuer::{absent_groups, issuer_of, GroupRole, Issuer, IssuerOptions, Published, UNKNOWN_GROUPS};
pub use names::{behind, Names};
pub use right::{check_name, Kind, Operation, Permission, Refusal, Refusals, Right, Subject, ROOT};
pub use verifier::{Mechanism, Verifier, ITERATIONS, ITERATIONS_ALLOWED};

#[cfg(test)]
mod tests;
