//! What `backup`, `restore` and `recover` have in common: their disk, their progress, and what their errors mean.

use super::exit::Failure;
use super::output::{bytes_text, clear, show};
use crate::common::telemetry::chain;
use crate::node::identity::IdentityError;
use crate::node::recovery::{Copier, CopySizes, RecoveryError};
use rustix::fs::Mode;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(500);

/// From here on only the owner can read the files that this process makes: they hold verifiers of passwords.
pub(super) fn copier() -> Result<Copier, Failure> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    Ok(Copier::new(Arc::new(super::disk()?), CopySizes::default()))
}

/// Shows how much is `done` while `work` goes on.
pub(super) async fn shown<T>(copier: &Copier, done: &str, work: impl Future<Output = T>) -> T {
    let (mut work, mut last) = (std::pin::pin!(work), None);
    loop {
        match tokio::time::timeout(LOOK, &mut work).await {
            Ok(result) => {
                clear(&mut last);
                return result;
            }
            Err(_) => show(&mut last, || format!("{} {done}", bytes_text(copier.bytes()))),
        }
    }
}

impl From<RecoveryError> for Failure {
    fn from(error: RecoveryError) -> Failure {
        let text = chain(&error);
        match error {
            RecoveryError::Damaged { .. } | RecoveryError::OtherHistory { .. } => Failure::corruption(text),
            RecoveryError::Journal(error) if error.is_corruption() => Failure::corruption(text),
            RecoveryError::Identity(IdentityError::Damaged { path, what }) => {
                Failure::corruption(format!("{} is damaged: {what}", path.display()))
            }
            RecoveryError::NotFound(_) => Failure::not_found(text),
            RecoveryError::Refused(_) => Failure::precondition(text),
            RecoveryError::Cluster { what, source } => Failure::from(source).about(&what),
            RecoveryError::Disk { .. } | RecoveryError::Journal(_) | RecoveryError::Identity(_) => {
                Failure::failed(text)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientError;
    use crate::storage::journal::JournalError;
    use std::process::ExitCode;

    #[test]
    fn each_failure_of_a_copy_has_the_exit_code_of_its_kind() {
        let (path, what) = (|| "file".into(), String::new);
        for (error, code) in [
            (RecoveryError::Damaged { path: path(), what: what() }, 7),
            (IdentityError::Damaged { path: path(), what: "rot" }.into(), 7),
            (JournalError::Missing { dir: path() }.into(), 7),
            (JournalError::Exists { dir: path() }.into(), 1),
            (RecoveryError::NotFound(what()), 3),
            (RecoveryError::Refused(what()), 4),
            (RecoveryError::Cluster { what: what(), source: ClientError::Unreachable { tried: Vec::new() } }, 5),
            (RecoveryError::Disk { path: path(), action: "read", source: std::io::ErrorKind::NotFound.into() }, 1),
        ] {
            let shown = format!("{error:?}");
            assert_eq!(Failure::from(error).without_words().report(), ExitCode::from(code), "{shown}");
        }
    }
}
