//! The words of users and rights, the same for all protocols, the catalog and the command line.
//!
//! A [`Right`] allows or denies a [`Subject`] a [`Permission`]: an operation on some names of one kind. Kafka's ACLs and
//! etcd's permissions are such rows. `state::access` keeps them, and judges by them.

mod change;
mod names;
mod right;
mod verifier;

pub use change::AccessChange;
pub use names::{behind, Names};
pub use right::{check_name, Kind, Operation, Permission, Refusal, Refusals, Right, Subject, ROOT};
pub use verifier::{Mechanism, Verifier, ITERATIONS, ITERATIONS_ALLOWED};

#[cfg(test)]
mod tests;
