//! How long a client waits for the end of its call, as it says in the header `grpc-timeout`.
//!
//! The transport reads that header, too, but ends a call as `CANCELLED` without details, and an answer that has begun
//! not at all. So a call ends here a moment earlier, and the client hears that it may have happened.

use super::errors::CallError;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Response};
use tonic::codegen::BoxFuture;
use tonic::Status;

/// So much earlier than the client asks for: before the transport gives the call up, and soon enough for the client to
/// hear of it.
const EARLIER: Duration = Duration::from_millis(10);
/// Most digits that the number of a timeout may have.
const DIGITS_MAX: usize = 8;

/// The timeout that these headers ask for. One that can't be read is none, as it is to the transport.
pub fn of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at(text.len().checked_sub(1)?);
    if digits.len() > DIGITS_MAX || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let number = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 60 * 60),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// The same answer, unless it has not come to its end by the timeout.
pub fn enforce(
    answer: BoxFuture<Response<Body>, Infallible>,
    timeout: Duration,
) -> BoxFuture<Response<Body>, Infallible> {
    let mut over = Box::pin(tokio::time::sleep(timeout.saturating_sub(EARLIER)));
    Box::pin(async move {
        tokio::select! {
            biased;
            answer = answer => Ok(answer?.map(|body| Body::new(TimedBody { body, over }))),
            () = &mut over => Ok(expired().into_http()),
        }
    })
}

fn expired() -> Status {
    CallError::Expired.into()
}

/// An answer that has begun.
struct TimedBody {
    body: Body,
    over: Pin<Box<Sleep>>,
}

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            return Poll::Ready(frame);
        }
        ready!(self.over.as_mut().poll(context));
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(expired().add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_number_of_at_most_eight_digits_and_a_unit() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().unwrap());
            of(&headers)
        };
        let good = [("1H", 3_600_000), ("2M", 120_000), ("3S", 3_000), ("99999999m", 99_999_999), ("5000u", 5)];
        for (text, ms) in good {
            assert_eq!(read(text), Some(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(read("7n"), Some(Duration::from_nanos(7)));
        assert!(read("99999999H").is_some(), "the longest there is");
        for bad in ["", "S", "5", "5s", "+5S", "-5S", "123456789S", "1.5S", "5 S"] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
        assert_eq!(of(&HeaderMap::new()), None);
    }

    #[tokio::test]
    async fn a_call_whose_time_is_over_may_have_happened_whether_its_answer_has_begun_or_not() {
        use futures::{future, stream, StreamExt};
        use http_body_util::{BodyExt, StreamBody};
        let code = |headers: &HeaderMap| Status::from_header_map(headers).map(|status| status.code());
        let unanswered = enforce(Box::pin(future::pending()), EARLIER).await.unwrap();
        assert_eq!(code(unanswered.headers()), Some(tonic::Code::DeadlineExceeded));
        for (ends, expected) in [(true, None), (false, Some(tonic::Code::DeadlineExceeded))] {
            let first = stream::iter([Ok::<_, Status>(Frame::data(Bytes::from("first")))]);
            let frames = first.chain(stream::pending()).take(if ends { 1 } else { 2 });
            let begun = Box::pin(future::ok(Response::new(Body::new(StreamBody::new(frames)))));
            let mut body = enforce(begun, Duration::ZERO).await.unwrap().into_body();
            assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
            assert_eq!(body.frame().await.and_then(|last| code(last.unwrap().trailers_ref()?)), expected);
        }
    }
}
