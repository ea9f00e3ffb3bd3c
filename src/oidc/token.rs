//! Verifies a JSON Web Token (RFC 7519 and 8725) against an issuer's settings and stored keys.
//!
//! Keys and URLs in a token's header are ignored. An error names a setting only once the signature is verified.

use crate::claims::{bad_claim, Claims};
use crate::keys::{algorithm, Key};
use balsa_access::Issuer;
use balsa_common::clock::utc_text;
use balsa_common::ids::TimestampMs;
use balsa_common::limits::JWT_BYTES_MAX;
use base64::prelude::{Engine, BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A new token must work on a node whose clock is a little behind.
const EARLY_MS_MAX: u64 = 60_000;
/// The end of the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_000;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("the token has {0} bytes; {JWT_BYTES_MAX} are allowed")]
    TooLong(usize),
    #[error("the token is not a JSON Web Token; Balsa cannot verify opaque or encrypted tokens")]
    Malformed,
    #[error("the token's algorithm is {0:.40}, but it must be signed with RSA, ES256, ES384 or Ed25519")]
    Algorithm(String),
    #[error("the token's header has critical extensions, which are not supported")]
    Critical,
    #[error("the token's type is {0:.60}, but it must be an access token or an ID token")]
    Type(String),
    #[error("no issuer of this cluster has the URL {0:.200}")]
    UnknownIssuer(String),
    #[error("the token's key (kid {0:.100}) is not among the supported keys that its issuer publishes")]
    UnknownKey(String),
    #[error("the token's signature does not match its issuer's key")]
    Signature,
    #[error("the token's audience is {found:.200}, but the cluster accepts {accepted}")]
    Audience { found: String, accepted: String },
    #[error("the token expired at {}; the node's time is {}", utc_text(*.at), utc_text(*.now))]
    Expired { at: TimestampMs, now: TimestampMs },
    #[error("the token is not valid before {}; the node's time is {}", utc_text(*.at), utc_text(*.now))]
    Early { at: TimestampMs, now: TimestampMs },
    #[error("anybody can get an account at this provider; limit the issuer with `balsa issuer alter --require`")]
    PublicProvider,
    #[error("the token's user was removed, or has logged out")]
    Revoked,
    #[error("the token's claim {claim} {fault}")]
    Claim { claim: String, fault: String },
}

/// A parsed token, of which nothing is verified.
pub struct Jwt<'a> {
    message: &'a str,
    signature: &'a str,
    header: Value,
    claims: Claims,
}

#[derive(PartialEq, Eq, Debug)]
pub struct Verified {
    /// `ISSUER:USER`.
    pub user: Arc<str>,
    /// Only `UNKNOWN_GROUPS` if the token does not say.
    pub groups: BTreeSet<String>,
    pub expires: TimestampMs,
}

impl<'a> Jwt<'a> {
    /// # Errors
    /// `TooLong` or `Malformed`.
    pub fn parse(text: &'a str) -> Result<Jwt<'a>, TokenError> {
        if text.len() > JWT_BYTES_MAX {
            return Err(TokenError::TooLong(text.len()));
        }
        let object = |part| serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok().map(Value::Object);
        let parsed = text.rsplit_once('.').and_then(|(message, signature)| {
            let (header, claims) = message.split_once('.')?;
            Some(Jwt { message, signature, header: object(header)?, claims: Claims(object(claims)?) })
        });
        parsed.ok_or(TokenError::Malformed)
    }

    /// The issuer that it names.
    ///
    /// # Errors
    /// `UnknownIssuer`, or `Claim` if it names none.
    pub fn issuer_among<'i>(&self, mut issuers: impl Iterator<Item = &'i Issuer>) -> Result<&'i Issuer, TokenError> {
        let url = self.claims.text("iss")?;
        issuers.find(|issuer| issuer.has_url(url)).ok_or_else(|| TokenError::UnknownIssuer(format!("{url:?}")))
    }

    /// # Errors
    /// Why it is refused. Only `UnknownKey` and `Signature` can change with newer keys.
    pub fn verify(&self, issuer: &Issuer, now: TimestampMs) -> Result<Verified, TokenError> {
        self.issuer_among([issuer].into_iter())?;
        // First, because an old token's key may be gone, which would cause a fetch.
        let expires = self.check_times(now)?;
        self.check_signature(issuer)?;
        self.check_type()?;
        self.claims.check_purpose()?;
        self.claims.check_audience(issuer)?;
        self.claims.check_required(issuer)?;
        Ok(Verified { user: self.claims.user(issuer)?, groups: self.claims.groups(issuer)?, expires })
    }

    /// Most providers give no specific type. Okta's access tokens have a prefix before `at+jwt` (RFC 9068, 2.1).
    fn check_type(&self) -> Result<(), TokenError> {
        let kind = self.header["typ"].as_str().unwrap_or_default().to_lowercase();
        match kind.strip_suffix("+jwt").and_then(|it| it.rsplit(['/', '-']).next()) {
            None | Some("at" | "id" | "id_token") => Ok(()),
            Some(_) => Err(TokenError::Type(self.header["typ"].to_string())),
        }
    }

    fn check_times(&self, now: TimestampMs) -> Result<TimestampMs, TokenError> {
        match (self.time("nbf")?, self.time("exp")?) {
            (_, None) => Err(bad_claim("exp", "is missing")),
            (_, Some(at)) if at <= now => Err(TokenError::Expired { at, now }),
            (Some(at), _) if at.0 > now.0 + EARLY_MS_MAX => Err(TokenError::Early { at, now }),
            (_, Some(expires)) => Ok(expires),
        }
    }

    fn check_signature(&self, issuer: &Issuer) -> Result<(), TokenError> {
        let (name, id) = (&self.header["alg"], self.header["kid"].as_str());
        let algorithm = name.as_str().and_then(algorithm).ok_or_else(|| TokenError::Algorithm(name.to_string()))?;
        if !self.header["crit"].is_null() {
            return Err(TokenError::Critical);
        }
        let stored = issuer.published.as_ref().and_then(|published| serde_json::from_str(&published.keys).ok());
        let mut keys: Vec<Key> = stored.unwrap_or_default();
        keys.retain(|key| id.is_none() || key.kid.as_deref() == id);
        match keys.iter().any(|key| key.has_signed(self.message, self.signature, algorithm)) {
            true => Ok(()),
            false if id.is_none() || keys.is_empty() => Err(TokenError::UnknownKey(self.header["kid"].to_string())),
            false => Err(TokenError::Signature),
        }
    }

    fn time(&self, claim: &str) -> Result<Option<TimestampMs>, TokenError> {
        let Some(value) = self.claims.0.get(claim) else { return Ok(None) };
        let seconds = value.as_f64().ok_or_else(|| bad_claim(claim, "is not a number"))?;
        Ok(Some(TimestampMs(((seconds * 1e3) as u64).min(TIME_MS_MAX))))
    }
}
