//! The sending end of a response stream whose task holds a clone of the keys.
//!
//! A clone keeps every version in memory that has been replaced since, so a client that stops reading is cut off.

use super::errors::STALLED;
use balsa_common::background;
use balsa_common::limits::KEYS_STALL_MS_MAX;
use futures::stream::{self, BoxStream, StreamExt};
use std::future::Future;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

pub(super) const STALL_MAX: Duration = Duration::from_millis(KEYS_STALL_MS_MAX);

pub(super) struct Outlet<T> {
    queue: mpsc::Sender<T>,
    stall_max: Duration,
}

impl<T> Outlet<T> {
    /// Fails if the client is gone or has stalled. The task must then return.
    pub async fn send(&self, response: T) -> Result<(), Status> {
        let sent = tokio::time::timeout(self.stall_max, self.queue.send(response)).await;
        sent.ok().and_then(Result::ok).ok_or(STALLED)?;
        self.pause().await
    }

    /// Lets other tasks run. Fails if the client is gone.
    pub async fn pause(&self) -> Result<(), Status> {
        tokio::task::yield_now().await;
        match self.queue.is_closed() {
            true => Err(STALLED.into()),
            false => Ok(()),
        }
    }
}

/// The responses of a task, and then its error. The task runs on a background thread if it `is_long`.
pub(super) fn stream<T, F>(is_long: bool, task: impl FnOnce(Outlet<T>) -> F) -> BoxStream<'static, Result<T, Status>>
where
    T: Send + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let ((queue, responses), (finish, finished)) = (mpsc::channel(2), oneshot::channel());
    let task = task(Outlet { queue, stall_max: STALL_MAX });
    let task = async move { drop(finish.send(task.await)) };
    match is_long {
        true => background::spawn(task),
        false => drop(tokio::spawn(task)),
    }
    let error = stream::once(finished).filter_map(|result| {
        let result = result.unwrap_or_else(|_| Err(super::errors::STOPPED.into()));
        std::future::ready(result.err().map(Err))
    });
    ReceiverStream::new(responses).map(Ok).chain(error).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_stalls_loses_the_clone_at_once_and_gets_an_error_when_it_reads_again() {
        let (clone, dropped) = oneshot::channel::<()>();
        let responses = stream(true, |outlet: Outlet<u8>| async move {
            let (_clone, outlet) = (clone, Outlet { stall_max: Duration::from_millis(1), ..outlet });
            for number in 0..9 {
                outlet.send(number).await?;
            }
            Ok(())
        });
        dropped.await.unwrap_err();
        let responses: Vec<_> = responses.map(|it| it.map_err(|status| status.code())).collect().await;
        assert_eq!(responses, [Ok(0), Ok(1), Err(tonic::Code::Unavailable)]);
    }
}
