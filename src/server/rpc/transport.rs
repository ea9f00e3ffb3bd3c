//! Requests of gRPC as they come over HTTP/2.

use super::{deadline, request_size, Handler};
use crate::server::arrival::{Arrival, Port, Proof};
use std::future::Future;
use tonic::body::Body;
use tonic::codegen::{http, BoxFuture};
pub use tonic::server::NamedService;
pub use tonic::service::{Routes, Routes as Others};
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

/// A request that lost its arrival on the way here is a stranger's.
pub fn arrival(request: &mut Request, _: Port) -> Arrival {
    let known = request.extensions().get::<Arrival>().cloned();
    known.unwrap_or_else(|| set_arrival(request, Arrival::new(String::new(), Port::Clients, Proof::Plain)))
}

pub fn set_arrival(request: &mut Request, arrival: Arrival) -> Arrival {
    request.extensions_mut().insert(arrival.clone());
    arrival
}

/// Has a request answered within the time that its client waits.
pub fn in_time<F>(request: Request, answer: impl FnOnce(Request) -> F) -> BoxFuture<Answer, Failure>
where
    F: Future<Output = Result<Answer, Failure>> + Send + 'static,
{
    if request.version() < http::Version::HTTP_2 {
        // HTTP/1 is there for what people and monitoring ask, and its connections are short.
        let answer = plain(http::StatusCode::HTTP_VERSION_NOT_SUPPORTED, "gRPC needs HTTP/2\n");
        return Box::pin(std::future::ready(Ok(answer)));
    }
    if is_a_pages_post(&request) {
        return Box::pin(std::future::ready(Ok(plain(http::StatusCode::FORBIDDEN, "pages can't call gRPC\n"))));
    }
    match deadline::of(request.headers()) {
        Some(timeout) => deadline::enforce(Box::pin(answer(request)), timeout),
        None => Box::pin(answer(request)),
    }
}

/// Hands a request over, held against the bound on its size.
pub fn call(mut handler: impl Handler, request: Request) -> BoxFuture<Answer, Failure> {
    handler.call(request.map(request_size::bounded))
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
            let answer = in_time(request, |_| async { Ok(Answer::default()) }).await.unwrap();
            assert_eq!(answer.status(), status, "{origin:?} {kind:?}");
        }
    }

    #[test]
    fn a_request_without_an_arrival_is_a_strangers_also_at_the_nodes_port() {
        let arrival = arrival(&mut Request::default(), Port::Nodes);
        assert_eq!([arrival.is_from_node(), arrival.is_by_tls(), arrival.is_named()], [false; 3]);
    }

    #[tokio::test]
    async fn a_call_ends_with_the_time_that_its_client_gives_it() {
        let request = http::Request::post("/call").version(http::Version::HTTP_2).header("grpc-timeout", "11m");
        let answer = in_time(request.body(Body::empty()).unwrap(), |_| std::future::pending()).await.unwrap();
        assert_eq!(Status::from_header_map(answer.headers()).unwrap().code(), tonic::Code::DeadlineExceeded);
    }

    #[test]
    fn an_arrival_that_is_set_stays_with_its_request() {
        let mut request = Request::default();
        set_arrival(&mut request, Arrival::new("host".into(), Port::Clients, Proof::Anonymous));
        assert_eq!(&**arrival(&mut request, Port::Clients).host(), "host");
    }
}
