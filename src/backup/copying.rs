//! Code shared by `balsa backup`, `restore` and `recover`: the progress bar and exit codes.

use balsa_common::telemetry::chain;
use balsa_node::identity::IdentityError;
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_terminal::bar::{self, Bar};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::stderr_is_terminal;
use futures::FutureExt;
use std::future::Future;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `work`, and shows the bytes that it has processed.
pub async fn shown<T>(copier: &Copier, verb: &'static str, work: impl Future<Output = T>) -> T {
    with_bar(copier, verb, async { None }, work).await
}

/// Runs `work` with a progress bar. `total_bytes` runs concurrently, and only if the bar is drawn.
pub async fn with_bar<T>(
    copier: &Copier,
    verb: &'static str,
    total_bytes: impl Future<Output = Option<u64>>,
    work: impl Future<Output = T>,
) -> T {
    let (mut bar, mut work) = (Bar::new(verb), std::pin::pin!(work));
    if !stderr_is_terminal() {
        return work.await;
    }
    let mut estimate = std::pin::pin!(tokio::time::sleep(bar::DELAY).then(|()| total_bytes).fuse());
    let mut total = None;
    loop {
        tokio::select! {
            biased;
            result = &mut work => return result,
            estimated = &mut estimate => total = estimated,
            () = tokio::time::sleep(POLL_INTERVAL) => bar.update(copier.bytes(), total),
        }
    }
}

/// The exit code and message for an error of a backup, restore or recovery.
pub fn copy_failed(error: RecoveryError) -> Failure {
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
        RecoveryError::Disk { .. } | RecoveryError::Journal(_) | RecoveryError::Identity(_) => Failure::failed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_client::ClientError;
    use balsa_storage::journal::JournalError;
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
            assert_eq!(copy_failed(error).without_words().report(), ExitCode::from(code), "{shown}");
        }
    }
}
