//! The HTTP/2 transport for gRPC requests.

use super::deadline::{self, Deadline, Expiry};
use super::elements::RequestType;
pub use super::routes::{Routes, Routes as Others};
use super::{request_size, Handler, RequestLimit};
use crate::arrival::{Arrival, Proof};
use balsa_budget::Port;
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyStream, StreamBody};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::{http, BoxFuture};
pub use tonic::server::NamedService;
use tonic::Status;

pub type Request = http::Request<Body>;
pub type Answer = http::Response<Body>;
pub type Failure = std::convert::Infallible;

/// A header that is no ASCII is empty: it must not count as absent. The name is in lower case.
pub fn header<'a>(request: &'a Request, name: &'static str) -> Option<&'a str> {
    // A request has a handful of headers. To look at each is cheaper than to parse and hash the name.
    let (_, value) = request.headers().iter().find(|(known, _)| known.as_str() == name)?;
    Some(value.to_str().unwrap_or_default())
}

/// A request without connection information is treated as unauthenticated.
pub fn arrival(request: &mut Request, _: Port) -> Arrival {
    let known = request.extensions().get::<Arrival>().cloned();
    known.unwrap_or_else(|| set_arrival(request, Arrival::new(String::new(), Port::Clients, Proof::Plain)))
}

pub(crate) fn set_arrival(request: &mut Request, arrival: Arrival) -> Arrival {
    request.extensions_mut().insert(arrival.clone());
    arrival
}

/// Has a request answered within the time that its client waits.
pub fn in_time<F>(request: Request, expiry: Expiry, answer: impl FnOnce(Request) -> F) -> BoxFuture<Answer, Failure>
where
    F: Future<Output = Result<Answer, Failure>> + Send + 'static,
{
    if request.version() < http::Version::HTTP_2 {
        // HTTP/1 is there for what people and monitoring ask, and its connections are short.
        let answer = plain(http::StatusCode::HTTP_VERSION_NOT_SUPPORTED, "gRPC needs HTTP/2\n");
        return Box::pin(std::future::ready(Ok(answer)));
    }
    if is_a_pages_post(&request) {
        return Box::pin(std::future::ready(Ok(plain(http::StatusCode::FORBIDDEN, "web pages cannot call gRPC\n"))));
    }
    let deadline =
        header(&request, deadline::HEADER).and_then(|timeout| Deadline::new(timeout, Instant::now(), expiry));
    let Some(mut deadline) = deadline else {
        return Box::pin(answer(request));
    };
    let answer = Box::pin(answer(request));
    Box::pin(async move {
        match deadline.bound(answer).await {
            Ok(answer) => Ok(answer?.map(|body| Body::new(TimedBody { body, deadline }))),
            Err(expired) => refused(expired),
        }
    })
}

/// A response that has begun.
struct TimedBody {
    body: Body,
    deadline: Deadline,
}

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            return Poll::Ready(frame);
        }
        self.deadline.poll_expired(context).map(|expired| Some(trailers(&expired)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Ends a forwarded response with `status` if it breaks off. The transport would reset the client's stream instead,
/// with the reason that the other node gave.
pub fn unless_broken(answer: Answer, status: fn() -> Status) -> Answer {
    if answer.body().is_end_stream() {
        return answer;
    }
    let frames = |body| BodyStream::new(body).map(move |frame| frame.or_else(|_| trailers(&status())));
    answer.map(|body: Body| Body::new(StreamBody::new(frames(body))))
}

pub(super) fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = http::HeaderMap::new();
    status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
}

/// Calls the handler, which gets no message with too many bytes or elements.
pub fn call(
    mut handler: impl Handler,
    request: Request,
    limit: RequestLimit,
) -> impl Future<Output = Result<Answer, Failure>> {
    let with_lists = RequestType::with_lists(path(&request));
    handler.call(request.map(|body| request_size::bounded(body, limit, with_lists))).map_ok(super::streaming::take_over)
}

/// Within TLS a browser speaks HTTP/2, and lets any page post bytes as text. gRPC's own type takes a permission that no
/// page gets here; a proxy for gRPC-Web sends that type, and may leave the origin in.
fn is_a_pages_post(request: &Request) -> bool {
    let is_grpc = || header(request, "content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
    request.headers().contains_key(http::header::ORIGIN) && !is_grpc()
}

fn plain(status: http::StatusCode, text: &str) -> Answer {
    let mut answer = Answer::new(Body::new(text.to_owned()));
    *answer.status_mut() = status;
    answer
}

pub fn refused(status: Status) -> Result<Answer, Failure> {
    Ok(status.into_http())
}

pub fn path(request: &Request) -> &str {
    request.uri().path()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{future, stream};
    use http_body_util::BodyExt;
    use std::time::Duration;
    use tonic::codegen::Service;
    use tonic::Code;

    const EXPIRY: Expiry = Expiry { margin: Duration::ZERO, status: || Status::aborted("") };

    fn code(headers: &http::HeaderMap) -> Option<Code> {
        Status::from_header_map(headers).map(|status| status.code())
    }

    fn with_timeout(timeout: &str) -> Request {
        let request =
            http::Request::post("/service/call").version(http::Version::HTTP_2).header(deadline::HEADER, timeout);
        request.body(Body::empty()).unwrap()
    }

    /// A response with one frame, and then `rest`.
    fn begun(rest: impl futures::Stream<Item = Result<Frame<Bytes>, Status>> + Send + 'static) -> Answer {
        let first = stream::iter([Ok(Frame::data(Bytes::from("first")))]);
        Answer::new(Body::new(StreamBody::new(first.chain(rest))))
    }

    async fn code_after_first_frame(answer: Answer) -> Option<Code> {
        let mut body = answer.into_body();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
        code(body.frame().await?.unwrap().trailers_ref()?)
    }

    #[tokio::test]
    async fn a_page_calls_nothing_unless_its_request_has_the_type_of_grpc() {
        for (origin, kind, status) in [
            (Some("https://page"), Some("text/plain"), 403),
            (Some("null"), None, 403),
            (Some("https://page"), Some("application/grpc-web+proto"), 200),
            (None, Some("text/plain"), 200),
        ] {
            let headers = [("origin", origin), ("content-type", kind)].into_iter();
            let request = headers.filter_map(|(name, value)| Some((name, value?)));
            let request =
                request.fold(http::Request::post("/call"), |request, (name, value)| request.header(name, value));
            let request = request.version(http::Version::HTTP_2).body(Body::empty()).unwrap();
            let answer = in_time(request, EXPIRY, |_| async { Ok(Answer::default()) }).await.unwrap();
            assert_eq!(answer.status(), status, "{origin:?} {kind:?}");
        }
    }

    #[test]
    fn a_request_without_an_arrival_is_a_strangers_also_at_the_nodes_port() {
        let arrival = arrival(&mut Request::default(), Port::Nodes);
        assert_eq!([arrival.is_from_node(), arrival.is_by_tls(), arrival.is_named()], [false; 3]);
    }

    #[tokio::test]
    async fn a_call_ends_at_its_deadline_whether_its_response_has_begun_or_not() {
        let unanswered = in_time(with_timeout("1m"), EXPIRY, |_| future::pending()).await.unwrap();
        assert_eq!(code(unanswered.headers()), Some(Code::Aborted));
        for (answer, expected) in [(begun(stream::empty()), None), (begun(stream::pending()), Some(Code::Aborted))] {
            let answer = in_time(with_timeout("0m"), EXPIRY, |_| future::ok(answer)).await.unwrap();
            assert_eq!(code_after_first_frame(answer).await, expected);
        }
    }

    #[tokio::test]
    async fn a_deadline_counts_from_the_receipt_of_the_request_and_not_from_the_first_run_of_its_task() {
        #[derive(Clone)]
        struct Never;
        impl NamedService for Never {
            const NAME: &'static str = "service";
        }
        impl Service<Request> for Never {
            type Response = Answer;
            type Error = Failure;
            type Future = BoxFuture<Answer, Failure>;
            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
                Poll::Ready(Ok(()))
            }
            fn call(&mut self, request: Request) -> Self::Future {
                in_time(request, EXPIRY, |_| future::pending())
            }
        }
        let call = Routes::default().add_service(Never).call(with_timeout("5m"));
        tokio::time::sleep(Duration::from_millis(5)).await;
        let answer = futures::FutureExt::now_or_never(call).expect("its time is over").unwrap();
        assert_eq!(code(answer.headers()), Some(Code::Aborted));
    }

    #[tokio::test]
    async fn a_forwarded_response_that_breaks_off_ends_with_a_status_and_not_with_a_reset() {
        let broken = begun(stream::iter([Err(Status::cancelled("reset by the other node"))]));
        assert_eq!(code_after_first_frame(unless_broken(broken, EXPIRY.status)).await, Some(Code::Aborted));
        assert_eq!(code_after_first_frame(unless_broken(begun(stream::empty()), EXPIRY.status)).await, None);
        let refusal = unless_broken(Status::not_found("").into_http(), EXPIRY.status);
        assert!(refusal.body().is_end_stream(), "a status in the headers needs the end of the stream in their frame");
    }

    #[test]
    fn an_arrival_that_is_set_stays_with_its_request() {
        let mut request = Request::default();
        set_arrival(&mut request, Arrival::new("host".into(), Port::Clients, Proof::Anonymous));
        assert_eq!(&**arrival(&mut request, Port::Clients).host(), "host");
    }
}
