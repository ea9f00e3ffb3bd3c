//! Ends a gRPC call with its caller's login. Dropping the response also cancels a call that was forwarded.

use super::transport::{self, Answer, Failure, Request};
use crate::service::{Service, ServiceError};
use futures::{stream, StreamExt};
use http_body::Body as _;
use http_body_util::{BodyStream, StreamBody};
use std::future::Future;
use std::task::Poll;
use tonic::body::Body;
use tonic::Status;

/// The calls that wait for new data, and that clients resume. Any other finishes once its request has arrived.
const OPEN_ENDED: [&str; 7] = [
    "/balsa.v1.Log/AppendStream",
    "/balsa.v1.Log/Read",
    "/balsa.v1.Records/ReadRecords",
    "/balsa.v1.Cluster/WatchCatalog",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/v3electionpb.Election/Observe",
];

/// After `UNAUTHENTICATED`, clients would give up instead of calling again with their new token.
fn resume() -> Status {
    Status::unavailable(
        "the token of this call has expired, or its issuer has changed; call again with a current token",
    )
}

pub(super) async fn while_logged_in<F: Future<Output = Result<Answer, Failure>>>(
    service: Service,
    request: Request,
    to_status: fn(ServiceError) -> Status,
    answer: impl FnOnce(Request) -> F,
) -> Result<Answer, Failure> {
    let (is_open_ended, sender) = (OPEN_ENDED.contains(&transport::path(&request)), service.clone());
    // A client can send its headers early, or keep sending without reading the response.
    let checked = move |frame| sender.access().check_login().map_err(to_status).and(frame);
    let answer = answer(request.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(checked)))));
    if !is_open_ended {
        return answer.await;
    }
    let waiter = service.clone();
    let mut ended = Box::pin(async move { waiter.access().login_ended().await });
    let Ok(answer) = tokio::select! {
        biased;
        _ = &mut ended => return transport::refused(resume()),
        answer = answer => answer,
    };
    if answer.body().is_end_stream() {
        return Ok(answer);
    }
    let (head, body) = answer.into_parts();
    let mut frames = Some(BodyStream::new(body));
    let frames = stream::poll_fn(move |context| {
        let Some(open) = &mut frames else { return Poll::Ready(None) };
        let frame = open.poll_next_unpin(context);
        // After the frame, which may be the error that `checked` has caused.
        if ended.as_mut().poll(context).is_pending() && service.access().check_login().is_ok() {
            return frame;
        }
        frames = None;
        Poll::Ready(Some(transport::trailers(&resume())))
    });
    Ok(Answer::from_parts(head, Body::new(StreamBody::new(frames))))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_open_ended_calls_exist() {
        super::OPEN_ENDED.iter().for_each(|call| assert!(balsa_common::wire::CALLS.contains(call), "{call}"));
    }
}
