//! The client side of TLS: trusted CAs and the client certificate.

use super::messages::{of_stream, speaks_none, NO_NODE};
use super::{provider, Identity, Subject, Unfit};
use balsa_common::watch;
use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_name, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;
use tokio_rustls::TlsConnector;

/// Connects by TLS. Clones share its sessions, and what takes its place.
#[derive(Clone)]
pub struct Connector {
    current: Arc<RwLock<Current>>,
    /// `None`: TLS is always required.
    is_required: Option<watch::Receiver<bool>>,
    /// Servers must show a node's certificate.
    is_for_nodes: bool,
}

#[derive(Clone)]
struct Current {
    tls: TlsConnector,
    trust: Arc<Trust>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Connector {
    /// Trusts servers whose certificate one of these issued, or that show one of these itself.
    ///
    /// # Errors
    /// If one of them can't be read.
    pub fn new(trusted: &[CertificateDer<'static>], identity: Option<&Identity>) -> Result<Connector, Unfit> {
        Connector::for_other_systems(trusted, &[], identity, true)
    }

    /// The same with `public` CAs too. Kafka's clients can be set to accept a trusted certificate for any name.
    ///
    /// # Errors
    /// If a certificate can't be read.
    pub fn for_other_systems(
        trusted: &[CertificateDer<'static>],
        public: &[TrustAnchor<'static>],
        identity: Option<&Identity>,
        checks_names: bool,
    ) -> Result<Connector, Unfit> {
        let trust = Arc::new(Trust::new(trusted, public, checks_names)?);
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        // What is dangerous about it stands at `Trust`.
        let config = config.dangerous().with_custom_certificate_verifier(trust.clone());
        let config = match identity {
            Some(identity) => config.with_client_cert_resolver(identity.resolver()),
            None => config.with_no_client_auth(),
        };
        let current = Current { tls: TlsConnector::from(Arc::new(config)), trust };
        Ok(Connector { current: Arc::new(RwLock::new(current)), is_required: None, is_for_nodes: false })
    }

    /// Returns a connector that falls back to plaintext for servers without TLS, while `is_required` is false.
    #[must_use]
    pub fn optional_unless(self, is_required: watch::Receiver<bool>) -> Connector {
        Connector { is_required: Some(is_required), ..self }
    }

    /// The same, which takes only servers with a node's certificate.
    #[must_use]
    pub fn for_nodes(self) -> Connector {
        Connector { is_for_nodes: true, ..self }
    }

    /// What ends a connection without TLS; `None` if there must be none now.
    #[must_use]
    pub fn optional_until(&self) -> Option<watch::Receiver<bool>> {
        self.is_required.clone().filter(|is_required| !*is_required.borrow())
    }

    /// Connects like another one from now on.
    pub fn become_like(&self, other: &Connector) {
        let new = other.current();
        *self.current.write() = new;
    }

    /// For an HTTP client.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(self.current().tls.config())
    }

    fn current(&self) -> Current {
        self.current.read().clone()
    }

    /// Speaks TLS on a connection to `host`, a name or a number. `protocol` is told to the server, if there is one.
    ///
    /// # Errors
    /// If the server is not trusted, or refuses; its text says why. `Unsupported`: it speaks no TLS.
    pub async fn connect<S>(&self, host: &str, stream: S, protocol: Option<&[u8]>) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(host).map_err(|unfit| io::Error::new(io::ErrorKind::InvalidInput, unfit))?;
        let tls = self.current().tls;
        let tls = tls.with_alpn(protocol.into_iter().map(<[u8]>::to_vec).collect());
        let secured = tls.connect(name, stream).await.map_err(|error| {
            let kind = if speaks_none(&error) { io::ErrorKind::Unsupported } else { error.kind() };
            io::Error::new(kind, of_stream(&error))
        })?;
        let shown = secured.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if self.is_for_nodes && !shown.map(Subject::of).is_some_and(|subject| subject.is_of_node()) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, NO_NODE));
        }
        Ok(secured)
    }

    /// Checks whether a client with the same CAs would accept `identity` for the server `host` at the given time.
    ///
    /// # Errors
    /// The reason why it would not.
    pub fn judge(&self, identity: &Identity, host: &str, now: UnixTime) -> Result<(), Error> {
        let name = server_name(host).map_err(|Unfit(why)| Error::General(why))?;
        self.current().trust.verify_server_cert(identity.certificate(), identity.issuers(), &name, &[], now).map(drop)
    }
}

/// A host as certificates name it; IPv6 addresses may stand in brackets.
fn server_name(host: &str) -> Result<ServerName<'static>, Unfit> {
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).map_err(|_| Unfit(format!("{host:?} is not a valid TLS server name")))
}

/// Judges servers as all of TLS does, with one addition: a certificate that is itself among the trusted ones counts, if
/// name and time fit. `openssl req -x509` makes such, with a mark that otherwise says *this is no server*.
#[derive(Debug)]
struct Trust {
    all: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    checks_names: bool,
}

impl Trust {
    fn new(
        trusted: &[CertificateDer<'static>],
        public: &[TrustAnchor<'static>],
        checks_names: bool,
    ) -> Result<Trust, Unfit> {
        let mut roots = RootCertStore { roots: public.to_vec() };
        for one in trusted {
            roots.add(one.clone())?;
        }
        let all = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
        let all = all.build().map_err(|error| Unfit(error.to_string()))?;
        Ok(Trust { all, trusted: trusted.to_vec(), checks_names })
    }
}

/// Its time was found to be right by then.
fn is_marked_as_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.all.verify_server_cert(certificate, issuers, name, ocsp, now) {
            Err(error) if is_marked_as_authority(&error) && self.trusted.iter().any(|one| one == certificate) => {
                if self.checks_names {
                    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            // The name is checked last.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.checks_names => Ok(ServerCertVerified::assertion()),
            judged => judged,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.all.supported_verify_schemes()
    }
}
