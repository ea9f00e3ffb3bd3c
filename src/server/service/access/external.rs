//! Logins with the tokens of identity providers.
//!
//! A login ends when its token expires or is revoked, or when a change to its issuer gives the token another meaning. Only
//! the node that the client is connected to checks this, between requests and on open streams. So the clocks of other nodes do not matter,
//! and an accepted request does not fail halfway with an error that clients take as final.

use super::caller::{Credential, Identity, Unproven};
use super::token::id_of;
use super::AccessControl;
use crate::service::{Cause, Service, ServiceError};
use balsa_access::{Issuer, TokenId, UNKNOWN_GROUPS};
use balsa_common::ids::TimestampMs;
use balsa_oidc::{Jwt, TokenError, Verified};
use balsa_state::access::Access;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;

const CACHE_BYTES_MAX: usize = 16 << 20;
/// Timers do not follow a wall clock that is stepped.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A verified token.
pub(super) struct Login {
    pub token: Box<str>,
    pub id: TokenId,
    user: Arc<str>,
    /// Those that have roles, or [`UNKNOWN_GROUPS`].
    groups: Arc<[String]>,
    /// The revision of the issuer that last confirmed all this.
    confirmed: AtomicU64,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

fn jwt_id(token: &str, expires: TimestampMs) -> TokenId {
    id_of(token.rsplit_once('.').map_or(token, |(signed, _)| signed).as_bytes(), expires)
}

fn is_revoked(access: &Access, user: &str, token: TokenId) -> bool {
    access.is_blocked(user) || access.is_logged_out(user, token)
}

impl Login {
    fn new(token: &str, verified: Verified, issuer: &Issuer) -> Login {
        let Verified { user, groups, expires } = verified;
        let groups = groups
            .into_iter()
            .filter(|group| group == UNKNOWN_GROUPS || issuer.roles_of(group).next().is_some())
            .collect();
        Login { token: token.into(), id: jwt_id(token, expires), user, groups, confirmed: issuer.revision.into() }
    }

    fn identity(&self) -> Identity {
        Identity::User(self.user.clone(), Credential::External(self.groups.clone()))
    }

    fn is_current(&self, access: &Access, now: TimestampMs) -> bool {
        let is_valid = now < self.id.expires && !is_revoked(access, &self.user, self.id);
        let Some(issuer) = access.issuer_of(&self.user).filter(|_| is_valid) else { return false };
        if self.confirmed.load(Relaxed) != issuer.revision {
            let verified = Jwt::parse(&self.token).and_then(|jwt| jwt.verify(issuer, now));
            if !verified.is_ok_and(|verified| Login::new(&self.token, verified, issuer).identity() == self.identity()) {
                return false;
            }
            self.confirmed.store(issuer.revision, Relaxed);
        }
        true
    }
}

/// Verified tokens, so that a signature is not verified for each request.
#[derive(Default)]
pub(super) struct Logins(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    by_signature: BTreeMap<[u8; 32], Arc<Login>>,
    bytes: usize,
}

impl Logins {
    /// The end of a token is its signature. Hashing it hides from a timing attack how much of a guess was right.
    fn key(token: &str) -> [u8; 32] {
        blake3::hash(&token.as_bytes()[token.len().saturating_sub(64)..]).into()
    }

    fn get(&self, token: &str) -> Option<Arc<Login>> {
        let key = Logins::key(token);
        let login = self.0.lock().by_signature.get(&key).cloned();
        login.filter(|login| *login.token == *token)
    }

    fn insert(&self, login: Arc<Login>) {
        let mut cache = self.0.lock();
        if cache.bytes > CACHE_BYTES_MAX {
            *cache = Cache::default();
        }
        cache.bytes += login.token.len() + size_of::<Login>();
        cache.by_signature.insert(Logins::key(&login.token), login);
    }
}

/// Whether a token is accepted. The outer error means that this node cannot tell now.
type Checked<T> = Result<Result<T, TokenError>, Cause>;

impl AccessControl<'_> {
    async fn verify_jwt(self, token: &str) -> Checked<(Verified, Issuer)> {
        let verify = || {
            let jwt = Jwt::parse(token)?;
            let issuer = jwt.issuer_among(self.applied_access().issuers())?.clone();
            Ok((jwt.verify(&issuer, self.service.clock().now()), issuer))
        };
        let mut outcome = verify();
        if let Ok((Err(TokenError::Signature), issuer)) = &outcome {
            Box::pin(self.fetch_replaced_key(&issuer.name)).await;
            outcome = verify();
        }
        if let Ok((Err(TokenError::UnknownKey(_)), issuer)) = &outcome {
            let refreshed = Box::pin(self.fetch_unknown_key(&issuer.name)).await;
            outcome = verify(); // another node may have fetched the key
            if let (Err(_), Ok((Err(TokenError::UnknownKey(_)), _))) = (refreshed, &outcome) {
                let why =
                    "the token's key is unknown, and its issuer's keys cannot be updated; `balsa status` says why";
                return Err(Cause::Overloaded(why.into()));
            }
        }
        Ok(outcome.and_then(|(verified, issuer)| {
            let verified = verified?;
            match is_revoked(&self.applied_access(), &verified.user, jwt_id(token, verified.expires)) {
                true => Err(TokenError::Revoked),
                false => Ok((verified, issuer)),
            }
        }))
    }

    /// The service for a token's user. The caller has checked for TLS.
    pub(super) async fn with_jwt(self, token: &str) -> Checked<Service> {
        let login = match self.guard.logins.get(token).filter(|login| self.is_current(login)) {
            Some(login) => Ok(login),
            None => self
                .verify_jwt(token)
                .await?
                .map(|(verified, issuer)| Arc::new(Login::new(token, verified, &issuer)))
                .inspect(|login| self.guard.logins.insert(login.clone()))
                .inspect_err(|why| self.audit_refusal(&"log in with a token", why)),
        };
        Ok(login.map(|login| self.with_login(login.identity(), Some(login))))
    }

    /// A password that is a token of one of the cluster's issuers.
    pub(super) fn jwt_in(self, password: &[u8]) -> Option<&str> {
        let access = self.applied_access();
        let names_issuer = |token| Jwt::parse(token).and_then(|jwt| jwt.issuer_among(access.issuers())).is_ok();
        let token = std::str::from_utf8(password).ok().filter(|_| access.has_issuers())?.trim();
        (self.guard.logins.get(token).is_some() || names_issuer(token)).then_some(token)
    }

    /// The service for a user who brings a token of an identity provider.
    ///
    /// # Errors
    /// `Invalid` with the reason for a refusal; `Overloaded` if the token's key cannot be fetched now.
    pub async fn log_in_with_jwt(self, token: &str) -> Result<Service, ServiceError> {
        self.require_tls()?;
        Ok(self.with_jwt(token).await?.map_err(|why| Cause::Invalid(why.to_string()))?)
    }

    /// A token's claims, with the roles and permissions that it gives, or why it is refused.
    ///
    /// # Errors
    /// Without TLS, or if the token's key cannot be fetched now.
    pub async fn explain_jwt(self, token: &str) -> Result<Result<(Verified, Access), TokenError>, ServiceError> {
        self.require_tls()?;
        Ok(self.verify_jwt(token).await?.map(|(verified, _)| {
            let own = self.applied_access().of_user(&verified.user, &Vec::from_iter(verified.groups.clone()));
            (verified, own)
        }))
    }

    fn is_current(self, login: &Login) -> bool {
        login.is_current(&self.applied_access(), self.service.clock().now())
    }

    /// How long the caller's login lasts at most. `None` unless this node has verified a provider's token for it.
    #[must_use]
    pub fn login_lifetime(self) -> Option<Duration> {
        let expires = self.service.caller.login.as_ref()?.id.expires;
        Some(Duration::from_millis(expires.0.saturating_sub(self.service.clock().now().0)))
    }

    /// # Errors
    /// `Unauthenticated` if such a login has ended.
    pub fn check_login(self) -> Result<(), ServiceError> {
        match &self.service.caller.login {
            Some(login) if !self.is_current(login) => Err(Cause::Unauthenticated(Unproven::BadToken).into()),
            _ => Ok(()),
        }
    }

    /// Completes once [`AccessControl::check_login`] fails.
    pub async fn login_ended(self) -> ServiceError {
        loop {
            let Some(left) = self.login_lifetime() else { return std::future::pending().await };
            let ended = tokio::time::timeout(left.min(CLOCK_CHECK_INTERVAL), self.refused(|| self.check_login()));
            if let Ok(error) = ended.await {
                return error;
            }
        }
    }

    /// Whether another login has the same user, and the same groups with roles.
    #[must_use]
    pub fn has_identity_of(self, other: &Service) -> bool {
        self.service.caller.identity == other.caller.identity
    }
}
