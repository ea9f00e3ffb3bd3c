//! Hands a gRPC request to its service by name, and all other requests to a general router.
//!
//! That router could serve both. But it parses parameters for each request, and calls a service only when the request's
//! task first runs. A deadline must count from the receipt, or on a busy node the transport's own timer would win.

use super::transport::{Answer, Failure, NamedService, Request};
use super::Handler;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::codegen::{BoxFuture, Service};

type Route = Arc<dyn Fn(Request) -> BoxFuture<Answer, Failure> + Send + Sync>;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Routes {
    services: Arc<Vec<(&'static str, Route)>>,
    others: tonic::service::Routes,
}

impl Routes {
    /// The service must always be ready.
    #[must_use]
    pub fn add_service<S: Handler + NamedService + Clone + Sync>(mut self, service: S) -> Routes {
        Arc::make_mut(&mut self.services).push((S::NAME, Arc::new(move |request| service.clone().call(request))));
        self
    }

    fn route(&self, path: &str) -> Option<&Route> {
        let (service, _) = path.strip_prefix('/')?.split_once('/')?;
        self.services.iter().find(|(name, _)| *name == service).map(|(_, route)| route)
    }
}

impl From<tonic::service::Routes> for Routes {
    fn from(others: tonic::service::Routes) -> Routes {
        Routes { services: Arc::default(), others: others.prepare() }
    }
}

impl Service<Request> for Routes {
    type Response = Answer;
    type Error = Failure;
    type Future = BoxFuture<Answer, Failure>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        match self.route(request.uri().path()) {
            Some(route) => route(request),
            None => Box::pin(self.others.call(request)),
        }
    }
}
