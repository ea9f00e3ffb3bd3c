//! The client's TLS settings: trusted CAs and its own credentials.

use super::channel::Authorization;
use balsa_net::tls::{certificates, Connector, Identity, Unfit};
use base64::prelude::{Engine, BASE64_STANDARD};
use parking_lot::Mutex;
use std::sync::Arc;

/// A certificate, key or authority that can't be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

impl From<Unfit> for TlsError {
    fn from(Unfit(why): Unfit) -> TlsError {
        TlsError(why)
    }
}

/// TLS for [`Client::connect_by_tls`](super::Client::connect_by_tls).
#[derive(Clone, Debug)]
pub struct Tls {
    pub(super) connector: Connector,
    pub(super) authorization: Authorization,
}

impl Tls {
    /// Trusts servers whose certificate one of these authorities issued, and that have the name or number at which they
    /// are asked. `authorities` is PEM.
    ///
    /// # Errors
    /// If there is none in it.
    pub fn trusting(authorities: &[u8]) -> Result<Tls, TlsError> {
        Tls::of(authorities, None)
    }

    /// The same, and shows a certificate to servers that ask for one. All are PEM.
    ///
    /// # Errors
    /// If one can't be read, or certificate and key don't belong together.
    pub fn with_certificate(authorities: &[u8], certificate: &[u8], key: &[u8]) -> Result<Tls, TlsError> {
        Tls::of(authorities, Some(&Identity::new(certificate, key)?))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn through(connector: Connector) -> Tls {
        Tls { connector, authorization: Authorization::default() }
    }

    fn of(authorities: &[u8], identity: Option<&Identity>) -> Result<Tls, TlsError> {
        let connector = Connector::new(&certificates(authorities)?, identity)?;
        Ok(Tls { connector, authorization: Authorization::default() })
    }

    /// The same, and comes as a user with a password.
    ///
    /// # Errors
    /// If the name has a colon.
    pub fn with_password(self, user: &str, password: &str) -> Result<Tls, TlsError> {
        if user.contains(':') {
            return Err(TlsError("a user name cannot contain a colon; pass the password separately".into()));
        }
        self.with_header(&format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
    }

    /// The same with a token of `balsa user token`, or of an identity provider.
    ///
    /// # Errors
    /// If it can't be one.
    pub fn with_token(self, token: &str) -> Result<Tls, TlsError> {
        self.with_header(&format!("Bearer {}", token.trim()))
    }

    /// The same with a token that changes. `source` is called for each request, so it must not block. Streams resume with
    /// the new token when the old one expires. While `source` fails, requests are retried until their timeout.
    ///
    /// Its argument is true if a node has just refused its token. If it then returns the same one, the request fails.
    #[must_use]
    pub fn with_token_source(self, source: impl Fn(bool) -> Result<Arc<str>, String> + Send + Sync + 'static) -> Tls {
        let last = Mutex::new(None::<(Arc<str>, http::HeaderValue)>);
        let source = move |was_refused| {
            let (token, mut last) = (source(was_refused)?, last.lock());
            let header = match last.take().filter(|(known, _)| *known == token) {
                Some((_, header)) => header,
                None => header(&format!("Bearer {}", token.trim())).map_err(|TlsError(why)| why)?,
            };
            Ok(last.insert((token, header)).1.clone())
        };
        Tls { authorization: Authorization(Some(Arc::new(source))), ..self }
    }

    fn with_header(self, text: &str) -> Result<Tls, TlsError> {
        let header = header(text)?;
        Ok(Tls { authorization: Authorization(Some(Arc::new(move |_| Ok(header.clone())))), ..self })
    }
}

fn header(text: &str) -> Result<http::HeaderValue, TlsError> {
    let mut header = http::HeaderValue::from_str(text).map_err(|_| TlsError("the token is malformed".into()))?;
    header.set_sensitive(true);
    Ok(header)
}
