//! A connection that attaches the user's credentials, the client id and the expected cluster to every request.

#[cfg(not(madsim))]
use super::connections::{CLIENT_ID_HEADER, THROTTLE_NOTICES_HEADER};
#[cfg(not(madsim))]
use super::identity::{KnownCluster, ANY_CLUSTER, CLUSTER_HEADER};
use super::{Client, ClientError, Reason};
#[cfg(not(madsim))]
use futures::future::{ok, BoxFuture, Either};
#[cfg(not(madsim))]
use tonic::codegen::Service;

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

/// The source of the header `authorization`, if there is one.
#[derive(Clone, Default)]
pub(crate) struct Authorization(#[cfg(not(madsim))] pub(super) Option<std::sync::Arc<HeaderSource>>);

#[cfg(not(madsim))]
type HeaderSource = dyn Fn(bool) -> Result<http::HeaderValue, String> + Send + Sync;

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorization").finish_non_exhaustive()
    }
}

/// Simulated users send their requests by hand.
#[cfg(madsim)]
pub(super) use tonic::transport::Channel;

#[cfg(not(madsim))]
#[derive(Clone, Debug)]
pub(super) struct Channel {
    pub connection: tonic::transport::Channel,
    pub authorization: Authorization,
    pub client_id: Option<http::HeaderValue>,
    pub cluster: KnownCluster,
    /// The user gave its address.
    pub is_given: bool,
}

#[cfg(not(madsim))]
impl Channel {
    fn send(&mut self, mut request: http::Request<tonic::body::Body>) -> ResponseFuture {
        if !self.is_given {
            request
                .headers_mut()
                .extend(self.cluster.get().map(|id| (http::HeaderName::from_static(CLUSTER_HEADER), id)));
            return Either::Left(self.connection.call(request));
        }
        request.headers_mut().insert(CLUSTER_HEADER, http::HeaderValue::from_static(ANY_CLUSTER));
        let (response, cluster) = (self.connection.call(request), self.cluster.clone());
        Either::Right(Box::pin(async move {
            response
                .await
                .inspect(|response| response.headers().get(CLUSTER_HEADER).into_iter().for_each(|id| cluster.set(id)))
        }))
    }
}

#[cfg(not(madsim))]
type ResponseFuture = Either<
    tonic::transport::channel::ResponseFuture,
    BoxFuture<'static, Result<http::Response<tonic::body::Body>, tonic::transport::Error>>,
>;

#[cfg(not(madsim))]
impl Service<http::Request<tonic::body::Body>> for Channel {
    type Response = http::Response<tonic::body::Body>;
    type Error = tonic::transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        self.connection.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<tonic::body::Body>) -> Self::Future {
        if let Some(client_id) = &self.client_id {
            request.headers_mut().insert(CLIENT_ID_HEADER, client_id.clone());
        }
        if request.uri().path() == "/balsa.v1.Log/AppendStream" {
            request.headers_mut().insert(THROTTLE_NOTICES_HEADER, http::HeaderValue::from_static("1"));
        }
        let Authorization(Some(source)) = self.authorization.clone() else { return self.send(request) };
        let header = match source(false) {
            Ok(header) => header,
            Err(why) => return Either::Right(Box::pin(ok(retried(why).into_http()))),
        };
        request.headers_mut().insert(http::header::AUTHORIZATION, header.clone());
        let response = self.send(request);
        Either::Right(Box::pin(async move {
            let response = response.await?;
            let code = response.headers().get("grpc-status").map(|code| tonic::Code::from_bytes(code.as_bytes()));
            // Concurrent requests with an old token must not report its successor as refused.
            let is_replaced = |was_refused| source(was_refused).as_ref() != Ok(&header);
            match code == Some(tonic::Code::Unauthenticated) && (is_replaced(false) || is_replaced(true)) {
                true => Ok(retried("the token was refused, and is being replaced".into()).into_http()),
                false => Ok(response),
            }
        }))
    }
}

/// A refusal that is retried, like that of a busy node.
#[cfg(not(madsim))]
fn retried(message: String) -> tonic::Status {
    use balsa_common::wire::{self, ErrorDetail, RpcStatus};
    use prost::Message;
    let (reason, outcome) = (wire::Reason::Overloaded.into(), wire::Outcome::DidNotHappen.into());
    let mut status = RpcStatus { details: vec![Default::default()], ..Default::default() };
    status.details[0].type_url = "balsa.v1.ErrorDetail".into();
    status.details[0].value = ErrorDetail { reason, outcome, ..Default::default() }.encode_to_vec().into();
    tonic::Status::with_details(tonic::Code::Unavailable, message, status.encode_to_vec().into())
}
