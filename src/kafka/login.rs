//! The start of a connection: version negotiation and optional SASL authentication.
//!
//! SCRAM works with or without TLS; PLAIN and OAUTHBEARER require TLS. A client authenticates before any other request.
//! Until then its requests must be small, and do not use the memory budget of authenticated clients. See also `renewal`.

use super::apis::{API_VERSIONS, SASL_AUTHENTICATE, SASL_HANDSHAKE};
use super::connection::{next_len, read_whole, to_io, write_parts, Answer, Caller, End, Header, BODY_TIMEOUT};
use super::errors::{NONE, SASL_AUTHENTICATION_FAILED, UNSUPPORTED_SASL_MECHANISM};
use super::messages::*;
use super::Handlers;
use balsa_access::Mechanism;
use balsa_common::limits::JWT_BYTES_MAX;
use balsa_server::service::{Cause, Service, ServiceError};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

pub(super) const PLAIN: &str = "PLAIN";
pub(super) const OAUTHBEARER: &str = "OAUTHBEARER";
pub(super) const REQUEST_BYTES_MAX: usize = 2 * JWT_BYTES_MAX;

/// The messages of one mechanism. After version 0 of the handshake they travel bare, else in requests.
struct Exchange<'a, S> {
    stream: &'a mut S,
    caller: &'a Arc<Caller>,
    is_bare: bool,
    /// Of the request that waits for its answer.
    header: Option<Header>,
}

impl Handlers {
    /// Answers what belongs to the beginning, and takes on the user who logs in. Returns what it has read of the first
    /// other request; `None` if the client has gone.
    pub(super) async fn log_in<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        caller: &Arc<Caller>,
    ) -> io::Result<Option<Vec<u8>>> {
        while let Some(len) = next_len(stream).await? {
            let wanted = if len > REQUEST_BYTES_MAX { 0 } else { len };
            let mut request = timeout(BODY_TIMEOUT, read_whole(stream, wanted)).await??;
            match request.first_chunk().copied().map(i16::from_be_bytes) {
                Some(API_VERSIONS) => {
                    let answer = self.begin(request, caller, None, None).await.map_err(to_io)?.await;
                    caller.responding(&self.service);
                    send(stream, answer).await?;
                }
                Some(SASL_HANDSHAKE) => {
                    let header = read_header(&mut request, caller)?;
                    let SaslHandshakeRequest { mechanism } = header.body(request).map_err(to_io)?;
                    let mechanisms = self.mechanisms();
                    let error_code = if mechanisms.contains(&mechanism) { NONE } else { UNSUPPORTED_SASL_MECHANISM };
                    caller.responding(&self.service);
                    send(stream, header.answer(&SaslHandshakeResponse { error_code, mechanisms }, Vec::new())).await?;
                    if error_code != NONE {
                        return Err(to_io(End::NoMechanism));
                    }
                    let exchange = Exchange { stream, caller, is_bare: header.version == 0, header: None };
                    self.service = exchange.run(&self.service, &mechanism).await?;
                    return Ok(Some(Vec::new()));
                }
                _ => return Ok(Some([&(len as u32).to_be_bytes(), &request[..]].concat())),
            }
        }
        Ok(None)
    }

    pub(super) fn mechanisms(&self) -> Vec<String> {
        let plain = self.service.access().is_by_tls().then_some(PLAIN);
        let bearer = plain.and(Some(OAUTHBEARER)).filter(|_| !self.service.access().issuers().is_empty());
        Mechanism::ALL.map(Mechanism::name).into_iter().chain(plain).chain(bearer).map(str::to_owned).collect()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Exchange<'_, S> {
    /// Returns the service for the user.
    async fn run(mut self, service: &Service, mechanism: &str) -> io::Result<Service> {
        let first = self.receive().await?;
        let scram = Mechanism::ALL.into_iter().find(|scram| scram.name() == mechanism);
        let result = match scram.map(|scram| service.access().begin_scram(scram, &first)) {
            None => log_in_at_once(service, mechanism, &first).await.map(|user| (user, String::new())),
            Some(Err(error)) => Err(error),
            Some(Ok(scram)) => {
                self.reply(scram.challenge(), 0).await?;
                service.access().finish_scram(&scram, &self.receive().await?)
            }
        };
        match result {
            Ok((user, last)) => self.reply(last, session_lifetime_ms(&user)).await.map(|()| user),
            Err(error) => Err(self.refuse(error).await),
        }
    }

    async fn receive(&mut self) -> io::Result<Bytes> {
        let len = next_len(self.stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if len > REQUEST_BYTES_MAX {
            return Err(to_io(End::LoginBrokenOff));
        }
        let mut message = timeout(BODY_TIMEOUT, read_whole(self.stream, len)).await??;
        if self.is_bare {
            return Ok(message);
        }
        let header = self.header.insert(read_header(&mut message, self.caller)?);
        if header.api.key != SASL_AUTHENTICATE {
            return Err(to_io(End::LoginBrokenOff));
        }
        header.body(message).map(|SaslAuthenticateRequest { auth_bytes }| auth_bytes).map_err(to_io)
    }

    async fn reply(&mut self, message: String, session_lifetime_ms: i64) -> io::Result<()> {
        let Some(header) = self.header.take() else { return write_parts(self.stream, vec![message.into()]).await };
        let response =
            SaslAuthenticateResponse { auth_bytes: message.into(), session_lifetime_ms, ..Default::default() };
        send(self.stream, header.answer(&response, Vec::new())).await
    }

    async fn refuse(self, error: ServiceError) -> io::Error {
        if let Some((header, response)) = self.header.zip(refusal(&error)) {
            let _ = send(self.stream, header.answer(&response, Vec::new())).await;
        }
        to_io(error)
    }
}

/// A client gives up when it gets this. So a node that is only busy closes the connection instead, and the client retries.
pub(super) fn refusal(error: &ServiceError) -> Option<SaslAuthenticateResponse> {
    let (error_code, error_message) = (SASL_AUTHENTICATION_FAILED, Some(error.to_string()));
    let is_final = matches!(error.cause, Cause::Unauthenticated(_) | Cause::Invalid(_));
    is_final.then(|| SaslAuthenticateResponse { error_code, error_message, ..Default::default() })
}

/// Zero means no limit. Clients convert it to nanoseconds, which must not overflow.
pub(super) fn session_lifetime_ms(user: &Service) -> i64 {
    user.access().login_lifetime().map_or(0, |left| left.as_millis().clamp(1, i32::MAX as u128) as i64)
}

/// For the mechanisms that have a single message.
pub(super) async fn log_in_at_once(
    service: &Service,
    mechanism: &str,
    message: &[u8],
) -> Result<Service, ServiceError> {
    match mechanism {
        OAUTHBEARER => bearer(service, &String::from_utf8_lossy(message)).await,
        _ => plain(service, message).await,
    }
}

/// `n,[a=ACTS-AS], 1 auth=Bearer TOKEN 1 [NAME=VALUE 1]... 1` (RFC 7628). Only the token decides who the user is.
async fn bearer(service: &Service, message: &str) -> Result<Service, ServiceError> {
    let mut pairs = message.split('\u{1}');
    let acts_as = pairs.next().and_then(|header| header.split(',').nth(1)?.strip_prefix("a=")).unwrap_or_default();
    let acts_as = acts_as.replace("=2C", ",").replace("=3D", "=");
    let token = pairs.find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
    let Some((_, token)) = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) else {
        return Err(Cause::Invalid("the SASL OAUTHBEARER message has no bearer token".into()).into());
    };
    let service = service.access().log_in_with_jwt(token.trim()).await?;
    let user = service.access().user().unwrap_or_default();
    match ["", &user, user.split_once(':').unwrap_or_default().1].contains(&&*acts_as) {
        true => Ok(service),
        false => Err(Cause::Invalid("the authorization id names another user than the token".into()).into()),
    }
}

/// `ACTS-AS 0 USER 0 PASSWORD` (RFC 4616).
async fn plain(service: &Service, message: &[u8]) -> Result<Service, ServiceError> {
    let parts: Vec<&[u8]> = message.splitn(3, |byte| *byte == 0).collect();
    match parts[..] {
        [acts_as, user, password] if acts_as.is_empty() || acts_as == user => {
            service.access().log_in(&String::from_utf8_lossy(user), password).await
        }
        _ => Err(Cause::Invalid(
            "the SASL PLAIN message is malformed, or its authorization id names another user".into(),
        )
        .into()),
    }
}

fn read_header(request: &mut Bytes, caller: &Arc<Caller>) -> io::Result<Header> {
    Header::read(request, caller).map_err(to_io)?.map_err(|not_served| to_io(End::NotServed(not_served)))
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, answer: Answer) -> io::Result<()> {
    write_parts(stream, answer.map_err(to_io)?.unwrap_or_default().0).await
}
