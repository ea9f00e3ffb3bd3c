//! TLS code shared by clients and servers: PEM parsing, trust, and readable error messages.
//!
//! Cryptography comes from *ring*, which builds in seconds and needs only the C compiler that Balsa already requires.
//! The simulation has no TLS.

mod connector;
mod expiry;
mod identity;
#[cfg(feature = "server")]
mod issue;
mod messages;
mod mode;
mod pem;
mod plain;
mod subject;

pub use connector::Connector;
pub use expiry::{end_of, first_to_expire};
pub use identity::Identity;
#[cfg(feature = "server")]
pub use issue::{authority, certificate, Holder, Issued, Span};
pub use messages::{of_stream as why_broken, why};
pub use mode::TlsMode;
pub use pem::{certificates, private_key, written};
pub use plain::Plain;
pub use subject::{fingerprint, Subject, NODES_UNIT};

use rustls::crypto::{ring, CryptoProvider};
use std::sync::{Arc, LazyLock};

/// Why a file or setting is invalid. The text is worded to follow its name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unfit(pub String);

impl From<rustls::Error> for Unfit {
    fn from(error: rustls::Error) -> Unfit {
        Unfit(why(&error))
    }
}

/// The one source of cryptography.
#[must_use]
#[allow(deprecated)] // for want of algorithms against quantum computers, which others pay for with minutes of building
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));
    PROVIDER.clone()
}

#[cfg(all(test, feature = "server"))]
mod tests;
