//! A connection that attaches the user's credentials to every request.

/// The header `authorization`, if there is one. Its `Debug` shows nothing of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authorization(#[cfg(not(madsim))] pub(super) Option<http::HeaderValue>);

/// Simulated users send their requests by hand.
#[cfg(madsim)]
pub(super) use tonic::transport::Channel;

#[cfg(not(madsim))]
#[derive(Clone, Debug)]
pub(super) struct Channel(tonic::transport::Channel, Authorization);

impl Authorization {
    pub(super) fn on(self, connection: tonic::transport::Channel) -> Channel {
        #[cfg(not(madsim))]
        return Channel(connection, self);
        #[cfg(madsim)]
        connection
    }
}

#[cfg(not(madsim))]
impl tonic::codegen::Service<http::Request<tonic::body::Body>> for Channel {
    type Response = http::Response<tonic::body::Body>;
    type Error = tonic::transport::Error;
    type Future = tonic::transport::channel::ResponseFuture;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<tonic::body::Body>) -> Self::Future {
        if let Authorization(Some(header)) = &self.1 {
            request.headers_mut().insert(http::header::AUTHORIZATION, header.clone());
        }
        self.0.call(request)
    }
}
