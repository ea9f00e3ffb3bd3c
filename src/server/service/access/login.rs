//! Authentication: derives each request's caller from a certificate, password or token.
//!
//! Invalid credentials make the caller anonymous, and `authorize` reports the reason only if it matters. A program that
//! sends an authorization header meant for a proxy therefore keeps working while permissions are disabled.

use super::caller::{Caller, Credential, Identity, Unproven};
use super::external::Login;
use super::token::{sign, Token};
use super::AccessControl;
use crate::arrival::Arrival;
use crate::service::{Cause, Service, ServiceError};
use balsa_access::{check_name, AccessChange, Mechanism, Verifier, ITERATIONS};
use balsa_budget::{Account, Reservation};
use balsa_common::background;
use balsa_common::ids::{GroupId, Revision, TimestampMs};
use balsa_common::limits::{PASSWORD_BYTES_MAX, TOKEN_MS, TOKEN_MS_MAX};
use balsa_oidc::TokenError;
use balsa_state::access::Access;
use base64::prelude::{Engine, BASE64_STANDARD};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Passwords {
    /// A keyed hash of each user's password, once it was found right: it is computed once, not for each request.
    checked: Mutex<BTreeMap<Arc<str>, (Revision, blake3::Hash)>>,
}

/// The turn lasts as long as the work, also if the caller hangs up.
async fn compute<T: Send + 'static>(
    turn: Reservation,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<(T, Reservation), Cause> {
    background::result_of_blocking(move || (work(), turn)).await.ok_or(Cause::ShuttingDown)
}

/// A user's verifier for a mechanism, or else its newest, with its revision. An unknown user gets one without a revision, the
/// same on all nodes: neither salts nor times tell which users there are.
pub(super) fn verifier_of(access: &Access, name: &str, mechanism: Option<Mechanism>) -> (Verifier, Option<Revision>) {
    let known = access.users().get(name).and_then(|user| {
        let verifier = mechanism.map_or(user.newest_verifier(), |mechanism| user.verifiers.get(&mechanism))?;
        Some((verifier.clone(), Some(user.password_revision)))
    });
    known.unwrap_or_else(|| {
        let noise = sign(access.secret().unwrap_or(&[0; 32]), "salt", name.as_bytes());
        let (salt, salted) = noise.as_bytes().split_at(16);
        (Verifier::from_salted_password(mechanism.unwrap_or(Mechanism::Sha256), salted, salt, ITERATIONS), None)
    })
}

impl AccessControl<'_> {
    /// The service for one request. `on_behalf_of` is what another node says of the caller, and counts on the nodes' port
    /// alone. `authorization` is what the caller says of itself, and goes before its certificate.
    ///
    /// # Errors
    /// If this node can't tell now who the caller is.
    pub async fn enter(
        self,
        arrival: &Arrival,
        on_behalf_of: Option<&str>,
        authorization: Option<&str>,
    ) -> Result<Service, ServiceError> {
        if let Some(header) = on_behalf_of.filter(|_| arrival.is_from_node()) {
            return Box::pin(self.enter_passed_on(header, arrival.account().clone())).await;
        }
        let identity = match arrival.certificate_name().map(check_name) {
            _ if arrival.is_from_node() => Identity::Node,
            _ if arrival.has_node_certificate() => Identity::KeyHolder,
            Some(Ok(name)) => Identity::User(name, Credential::Certificate),
            _ => Identity::Nobody(arrival.why_unnamed()),
        };
        let (host, is_by_tls, channels) = (arrival.host().clone(), arrival.is_by_tls(), Some(arrival.channels()));
        let listener = arrival.listener().map(|listener| listener.name.clone());
        let mut service = self.service.of(Caller {
            identity,
            login: None,
            token: None,
            must_log_in: self.closed_listeners().contains(&listener),
            host,
            is_by_tls,
            listener,
            channels,
            account: arrival.account().clone(),
        });
        if let Some(header) = authorization.filter(|header| !header.is_empty() && self.applied_access().is_in_use()) {
            service = Box::pin(service.access().identify(header)).await?;
        }
        if !matches!(service.caller.identity, Identity::Nobody(_)) {
            arrival.mark_as_named();
        }
        Ok(service)
    }

    /// This node must not judge by older rights than those of the node where the request entered.
    async fn enter_passed_on(self, header: &str, account: Account) -> Result<Service, ServiceError> {
        let (caller, known) = Caller::from_header(header).unwrap_or((Caller::nobody(), Revision::ZERO));
        let caught_up = self.router.catalog_at(known.0).await;
        caught_up.map_err(|_| self.service.no_leader("the cluster metadata".into(), GroupId::CATALOG))?;
        if caller.identity != Identity::Node {
            account.set_forwarded_from(caller.host.clone());
        }
        Ok(self.service.of(Caller { account, ..caller }))
    }

    /// What another node is told of the caller.
    pub(in crate::service) fn caller_header(self) -> String {
        self.service.caller.to_header(self.applied_access().revision())
    }

    fn with_identity(self, identity: Identity) -> Service {
        self.with_login(identity, None)
    }

    pub(super) fn with_login(self, identity: Identity, login: Option<Arc<Login>>) -> Service {
        let token = login.as_ref().map(|login| login.id);
        self.service.of(Caller { identity, login, token, ..Caller::clone(&self.service.caller) })
    }

    fn unproven(self, why: Unproven) -> Service {
        self.with_identity(Identity::Nobody(why))
    }

    /// etcd's clients send a token without a scheme.
    async fn identify(self, header: &str) -> Result<Service, Cause> {
        match header.split_once(' ') {
            _ if !self.service.caller.is_by_tls => Ok(self.unproven(Unproven::WithoutTls)),
            Some((scheme, pair)) if scheme.eq_ignore_ascii_case("basic") => {
                let pair = BASE64_STANDARD.decode(pair.trim()).unwrap_or_default();
                let mut parts = pair.splitn(2, |byte| *byte == b':');
                let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
                self.with_password(&name, parts.next().unwrap_or_default()).await
            }
            Some((_, token)) => self.with_token(token.trim()).await,
            None => self.with_token(header).await,
        }
    }

    /// Balsa's own tokens have no dot.
    async fn with_token(self, token: &str) -> Result<Service, Cause> {
        match token.contains('.') && self.applied_access().has_issuers() {
            true => Ok(self.with_jwt(token).await?.unwrap_or_else(|why| match why {
                TokenError::Expired { .. } => self.unproven(Unproven::ExpiredJwt),
                _ => self.unproven(Unproven::RefusedJwt),
            })),
            false => Ok(self.with_own_token(token).await),
        }
    }

    /// A provider's token as the password decides alone who the user is. After `BadToken`, etcd's clients would retry forever.
    async fn with_password(self, name: &str, password: &[u8]) -> Result<Service, Cause> {
        match self.jwt_in(password) {
            Some(token) => Ok(self.with_jwt(token).await?.unwrap_or_else(|_| self.unproven(Unproven::WrongPassword))),
            None => Ok(self.with_identity(self.check_password(name, password).await?)),
        }
    }

    async fn with_own_token(self, text: &str) -> Service {
        let Some((token, signature)) = Token::from_text(text) else { return self.unproven(Unproven::BadToken) };
        let is_signed = self.applied_access().secret().is_some_and(|secret| token.signature(secret) == signature);
        if !is_signed || token.ends <= self.service.clock().now() {
            return self.unproven(Unproven::BadToken);
        }
        // Another node may have issued it for a password that has yet to arrive here.
        let _ = self.router.catalog_at(token.password_revision.0).await;
        let id = token.id();
        let identity = Identity::User(token.user, Credential::Token(token.password_revision));
        self.service.of(Caller { identity, login: None, token: Some(id), ..Caller::clone(&self.service.caller) })
    }

    /// One password is computed at a time, so guesses get one thread, which gives way to those that serve.
    async fn password_turn(self) -> Result<Reservation, Cause> {
        Ok(self.service.budgets().password_checks.take(self.service.account(), 1).await?)
    }

    async fn check_password(self, name: &str, password: &[u8]) -> Result<Identity, Cause> {
        let (access, passwords) = (self.applied_access(), &self.guard.passwords);
        let Some(secret) = access.secret().filter(|_| password.len() <= PASSWORD_BYTES_MAX) else {
            return Ok(self.wrong_password(name));
        };
        let proof = access.users().get(name).map(|user| (user.password_revision, sign(secret, "password", password)));
        let checked = || passwords.checked.lock();
        let user = |(revision, _)| Identity::User(name.into(), Credential::Password(revision));
        let known = || proof.filter(|proof| checked().get(name) == Some(proof)).map(user);
        if let Some(user) = known() {
            return Ok(user);
        }
        let turn = self.password_turn().await?;
        if let Some(user) = known() {
            return Ok(user); // many requests of one client came at once
        }
        let ((verifier, _), password) = (verifier_of(&access, name, None), password.to_vec());
        let (is_right, _turn) = compute(turn, move || verifier.accepts_password(&password)).await?;
        let Some(proof) = proof.filter(|_| is_right) else { return Ok(self.wrong_password(name)) };
        checked().retain(|name, _| access.users().contains_key(name));
        checked().insert(name.into(), proof);
        Ok(user(proof))
    }

    pub(super) fn wrong_password(self, name: &str) -> Identity {
        // What is no user's name may be a password in the wrong field.
        let name = if self.applied_access().users().contains_key(name) { name } else { "an unknown user" };
        self.audit_refusal(&format_args!("log in as {name}"), &Unproven::WrongPassword);
        Identity::Nobody(Unproven::WrongPassword)
    }

    /// The service for a user who brings its password.
    ///
    /// # Errors
    /// `Unauthenticated` if it is wrong, or came without TLS.
    pub async fn log_in(self, name: &str, password: &[u8]) -> Result<Service, ServiceError> {
        self.require_tls()?;
        let service = self.with_password(name, password).await?;
        match service.caller.identity {
            Identity::Nobody(why) => Err(Cause::Unauthenticated(why).into()),
            _ => Ok(service),
        }
    }

    pub(super) fn logged_in(self, identity: Identity) -> Result<Service, ServiceError> {
        match identity {
            Identity::Nobody(why) => Err(Cause::Unauthenticated(why).into()),
            user => Ok(self.with_identity(user)),
        }
    }

    /// Whether the caller came by TLS.
    #[must_use]
    pub fn is_by_tls(self) -> bool {
        self.service.caller.is_by_tls
    }

    pub(super) fn require_tls(self) -> Result<(), Cause> {
        self.is_by_tls().then_some(()).ok_or(Cause::Unauthenticated(Unproven::WithoutTls))
    }

    /// The changes that give a user a password which came in clear.
    ///
    /// # Errors
    /// If it came without TLS, or is empty or too long.
    pub async fn new_password(self, user: String, password: String) -> Result<[AccessChange; 2], ServiceError> {
        self.require_tls()?;
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
            return Err(Cause::Invalid(format!("a password must be 1 to {PASSWORD_BYTES_MAX} bytes")).into());
        }
        let (turn, salt) = (self.password_turn().await?, self.service.new_secret());
        Ok(compute(turn, move || AccessChange::set_password(&user, password.as_bytes(), salt)).await?.0)
    }

    /// A token for the caller, and its end. A caller with a provider's token gets that one back.
    ///
    /// # Errors
    /// Unless the caller came with its password: a token or a certificate must not outlive itself in a new token.
    pub fn issue_token(self, lasts_ms: Option<u64>) -> Result<(String, TimestampMs), ServiceError> {
        let (access, lasts_ms) = (self.applied_access(), lasts_ms.unwrap_or(TOKEN_MS));
        let user = self.service.caller.user(&access).map_err(Cause::Unauthenticated)?.clone();
        if let Some(login) = &self.service.caller.login {
            return Ok((login.token.to_string(), login.id.expires));
        }
        let (Identity::User(_, Credential::Password(revision)), Some(secret)) =
            (&self.service.caller.identity, access.secret())
        else {
            return Err(Cause::Invalid("a token can be issued only after a password login".into()).into());
        };
        if lasts_ms > TOKEN_MS_MAX {
            return Err(
                Cause::TooLarge { what: "the token lifetime in ms", actual: lasts_ms, limit: TOKEN_MS_MAX }.into()
            );
        }
        let token =
            Token { user, password_revision: *revision, ends: TimestampMs(self.service.clock().now().0 + lasts_ms) };
        Ok((token.to_text(secret), token.ends))
    }
}

#[cfg(any(test, feature = "test-util"))]
impl AccessControl<'_> {
    /// No password is checked while this is held.
    pub async fn hold_passwords(self) -> Reservation {
        self.password_turn().await.expect("no check takes long")
    }
}
