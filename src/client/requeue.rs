//! The command line's calls that requeue or discard failed jobs.

use super::{Client, ClientError, Repeat};
use balsa_common::wire::internal::{
    dead_letters_client::DeadLettersClient, DiscardRequest, RequeueRequest, RequeueResponse,
};

impl Client {
    #[doc(hidden)]
    pub async fn requeue(&self, request: RequeueRequest) -> Result<RequeueResponse, ClientError> {
        let call = |channel, request| async move { DeadLettersClient::new(channel).requeue(request).await };
        self.call(None, Repeat::Harmless, request, call).await
    }

    /// Returns how many jobs were discarded.
    #[doc(hidden)]
    pub async fn discard_failed(&self, request: DiscardRequest) -> Result<u64, ClientError> {
        let call = |channel, request| async move { DeadLettersClient::new(channel).discard(request).await };
        Ok(self.call(None, Repeat::Harmless, request, call).await?.discarded)
    }
}
