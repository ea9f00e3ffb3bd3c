//! Encodes large responses off the network threads.

use super::errors::{to_status, STOPPED};
use balsa_server::rpc::metering::ReservedResponse;
use balsa_server::rpc::transport::Answer;
use balsa_server::service::Service;
use futures::stream::{self, StreamExt};
use futures::FutureExt;
use http_body_util::{BodyStream, StreamBody};
use std::future::Future;
use tonic::body::Body;
use tonic::Status;

/// Marks a response as large, among its extensions.
#[derive(Clone)]
pub(super) struct Large {
    service: Service,
    bytes: usize,
}

impl Large {
    /// Runs an encoding of the response. All its input is there, so it never waits.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Status> {
        let done = self.service.compute(self.bytes, || work.now_or_never()).await;
        Ok(done.map_err(to_status)?.ok_or(STOPPED)?)
    }
}

/// tonic encodes a message when its body is first polled.
pub(super) async fn encode(service: Service, answer: Answer) -> Answer {
    let Some(bytes) = answer.extensions().get::<ReservedResponse>().map(|it| it.0.amount()) else { return answer };
    let ((mut head, body), large) = (answer.into_parts(), Large { service, bytes });
    head.extensions.insert(large.clone());
    match large.compute(BodyStream::new(body).boxed().collect::<Vec<_>>()).await {
        Ok(frames) => Answer::from_parts(head, Body::new(StreamBody::new(stream::iter(frames)))),
        Err(status) => status.into_http(),
    }
}
