//! The command line's call that sends dead letters back to their queues.

use super::{Client, ClientError, Repeat};
use balsa_common::wire::internal::{dead_letters_client::DeadLettersClient, RequeueRequest, RequeueResponse};
use tonic::{Code, Status};

impl Client {
    #[doc(hidden)]
    pub async fn requeue(&self, request: RequeueRequest) -> Result<RequeueResponse, ClientError> {
        let call =
            |channel, request| async move { DeadLettersClient::new(channel).requeue(request).await.map_err(explained) };
        self.call(None, Repeat::Harmless, request, call).await
    }
}

fn explained(status: Status) -> Status {
    match status.code() {
        Code::Unimplemented => Status::failed_precondition("requeuing needs Balsa 0.5.0 or later on every node"),
        _ => status,
    }
}
