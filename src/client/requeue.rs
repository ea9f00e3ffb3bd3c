//! The command line's call that sends dead letters back to their queues.

use super::{Client, ClientError, Repeat};
use balsa_common::wire::internal::{dead_letters_client::DeadLettersClient, RequeueRequest, RequeueResponse};

impl Client {
    #[doc(hidden)]
    pub async fn requeue(&self, request: RequeueRequest) -> Result<RequeueResponse, ClientError> {
        let call = |channel, request| async move { DeadLettersClient::new(channel).requeue(request).await };
        self.call(None, Repeat::Harmless, request, call).await
    }
}
