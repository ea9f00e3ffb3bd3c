//! A connection that attaches the user's credentials and the client id to every request.

#[cfg(not(madsim))]
use super::connections::{CLIENT_ID_HEADER, THROTTLE_NOTICES_HEADER};
use super::{Client, ClientError, Reason};

const CLIENT_ID_BYTES_MAX: usize = 255;

impl Client {
    /// A client with the same settings and its own connections, whose quotas are those of `client_id`. The default id is `balsa`.
    ///
    /// # Errors
    /// Unless the id has 1 to 255 printable ASCII characters, and no spaces.
    pub fn with_client_id(&self, client_id: &str) -> Result<Client, ClientError> {
        if !(1..=CLIENT_ID_BYTES_MAX).contains(&client_id.len()) || !client_id.bytes().all(|it| it.is_ascii_graphic()) {
            let message =
                format!("a client id needs 1 to {CLIENT_ID_BYTES_MAX} printable ASCII characters, and no spaces");
            return Err(ClientError::refusal(Reason::InvalidArgument, message, 0, 0));
        }
        Ok(Client::over(self.shared.connections.with_client_id(client_id), self.options().clone()))
    }
}

/// The header `authorization`, if there is one. Its `Debug` shows nothing of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authorization(#[cfg(not(madsim))] pub(super) Option<http::HeaderValue>);

/// Simulated users send their requests by hand.
#[cfg(madsim)]
pub(super) use tonic::transport::Channel;

#[cfg(not(madsim))]
#[derive(Clone, Debug)]
pub(super) struct Channel(tonic::transport::Channel, Authorization, Option<http::HeaderValue>);

impl Authorization {
    #[cfg_attr(madsim, allow(unused_variables))]
    pub(super) fn on(self, connection: tonic::transport::Channel, client_id: Option<&str>) -> Channel {
        #[cfg(not(madsim))]
        return Channel(connection, self, client_id.and_then(|id| id.parse().ok()));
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
        if let Some(client_id) = &self.2 {
            request.headers_mut().insert(CLIENT_ID_HEADER, client_id.clone());
        }
        if request.uri().path() == "/balsa.v1.Log/AppendStream" {
            request.headers_mut().insert(THROTTLE_NOTICES_HEADER, http::HeaderValue::from_static("1"));
        }
        self.0.call(request)
    }
}
