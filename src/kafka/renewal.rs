//! Re-authentication of a connection that has logged in with a provider's token (KIP-368).
//!
//! Clients renew only when they have a request to send, which may be after the expiry. So an expired connection stays open
//! for a while, and closes at any request other than a renewal.

use super::apis::{SASL_AUTHENTICATE, SASL_HANDSHAKE};
use super::connection::{to_io, End, Header, BODY_TIMEOUT};
use super::errors::{ILLEGAL_SASL_STATE, NONE};
use super::inbox::Inbox;
use super::login::{log_in_at_once, refusal, session_lifetime_ms, OAUTHBEARER, PLAIN, REQUEST_BYTES_MAX};
use super::messages::*;
use super::Handlers;
use balsa_common::limits::STRANGER_MS_MAX;
use balsa_server::service::{Cause, Service};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::time::{sleep, timeout};

pub(super) struct Renewal {
    /// Invariant: it has the connection's identity.
    newest: Service,
    /// Of a renewal that has had its handshake.
    mechanism: Option<String>,
    /// Of the successful renewals.
    count: u64,
}

impl Renewal {
    /// `None` if the login does not expire.
    pub fn of(user: &Service) -> Option<Mutex<Renewal>> {
        user.access().login_lifetime().map(|_| Mutex::new(Renewal { newest: user.clone(), mechanism: None, count: 0 }))
    }
}

impl Handlers {
    fn renewal(&self) -> Option<MutexGuard<'_, Renewal>> {
        Some(self.renewal.as_ref()?.lock())
    }

    /// For operations that check the login's expiry again.
    pub(super) fn newest_login(&self) -> Service {
        self.renewal().map_or_else(|| self.service.clone(), |renewal| renewal.newest.clone())
    }

    fn has_login_ended(&self) -> bool {
        self.renewal().is_some_and(|renewal| renewal.newest.access().check_login().is_err())
    }

    /// Checks the next request, which has `len` bytes.
    pub(super) async fn require_login<S: AsyncRead + Unpin>(&self, inbox: &mut Inbox<S>, len: usize) -> io::Result<()> {
        if !self.has_login_ended() {
            return Ok(());
        }
        let key = timeout(BODY_TIMEOUT, inbox.peek(2)).await??;
        let renews = [SASL_HANDSHAKE, SASL_AUTHENTICATE].contains(&i16::from_be_bytes([key[0], key[1]]));
        (renews && len <= REQUEST_BYTES_MAX).then_some(()).ok_or_else(|| to_io(End::LoginEnded))
    }

    /// A fetch does not wait for records beyond the token's expiry.
    pub(super) fn limit_wait(&self, wait_ms: &mut i32) {
        if let Some(renewal) = self.renewal() {
            *wait_ms = (*wait_ms).min(session_lifetime_ms(&renewal.newest) as i32);
        }
    }

    /// Completes when the connection has been without a login for as long as a new one may be. A worker in a long job is
    /// left to the idle timeout, because closing its connection would release its records.
    pub(super) async fn not_renewed(&self) {
        let newest = || self.renewal().map(|it| (it.newest.clone(), it.count));
        while let Some((login, count)) = newest() {
            login.access().login_ended().await;
            sleep(Duration::from_millis(STRANGER_MS_MAX)).await;
            if self.renewal().is_some_and(|it| it.count == count) && self.has_login_ended() && self.sessions.is_empty()
            {
                return;
            }
        }
        std::future::pending().await
    }

    pub(super) async fn late_handshake(&self, _: &Header, request: SaslHandshakeRequest) -> SaslHandshakeResponse {
        let Some(mut renewal) = self.renewal().filter(|_| [OAUTHBEARER, PLAIN].contains(&&*request.mechanism)) else {
            return SaslHandshakeResponse { error_code: ILLEGAL_SASL_STATE, mechanisms: Vec::new() };
        };
        renewal.mechanism = Some(request.mechanism);
        SaslHandshakeResponse { error_code: NONE, mechanisms: self.mechanisms() }
    }

    pub(super) async fn late_authenticate(
        &self,
        _: &Header,
        request: SaslAuthenticateRequest,
    ) -> Result<SaslAuthenticateResponse, End> {
        let Some(mechanism) = self.renewal().and_then(|mut renewal| renewal.mechanism.take()) else {
            let error_message = Some("only a login with a token can be renewed, beginning with a handshake".into());
            return Ok(SaslAuthenticateResponse {
                error_code: ILLEGAL_SASL_STATE,
                error_message,
                ..Default::default()
            });
        };
        let error = match log_in_at_once(&self.service, &mechanism, &request.auth_bytes).await {
            Ok(user) if user.access().has_identity_of(&self.service) => {
                let session_lifetime_ms = session_lifetime_ms(&user);
                let mut renewal = self.renewal().expect("it had a mechanism");
                renewal.newest = user;
                renewal.count += 1;
                return Ok(SaslAuthenticateResponse { session_lifetime_ms, ..Default::default() });
            }
            // Its groups have changed, which takes a new connection.
            Ok(user) if user.access().user() == self.service.access().user() => return Err(End::LoginEnded),
            Ok(_) => Cause::Invalid("re-authentication cannot change the user".into()).into(),
            Err(error) => error,
        };
        refusal(&error).ok_or(End::Refused(error))
    }
}
