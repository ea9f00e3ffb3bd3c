//! Ctrl-C and SIGTERM, as futures.

use super::exit::Failure;
use super::output::reader_gone;
use std::future::Future;

/// Waits until the user or the system asks this process to stop.
#[cfg(all(unix, not(madsim)))]
pub async fn stop_asked() {
    use tokio::signal::unix::{signal, SignalKind};
    // Without a handler the signal ends the process at once, which is all that could be done then.
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Waits until the user or the system asks this process to stop.
#[cfg(not(all(unix, not(madsim))))]
pub async fn stop_asked() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending().await
    }
}

/// What `work` comes to, or `None` if the program is asked to stop first.
pub async fn unless_stopped<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = stop_asked() => None,
        done = work => Some(done),
    }
}

/// Prints until that is done, the program is asked to stop, or nobody reads standard output. None of these is a failure.
pub async fn while_wanted(printing: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = stop_asked() => Ok(()),
        () = reader_gone() => Ok(()),
        ended = printing => ended,
    }
}

/// Like [`while_wanted`], but a signal is a failure, so that a script does not take partial output for all of it.
pub async fn to_the_end(printing: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = stop_asked() => Err(Failure::failed("interrupted; the output is incomplete")),
        () = reader_gone() => Ok(()),
        ended = printing => ended,
    }
}
