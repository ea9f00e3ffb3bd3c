//! Verifies client certificates, and distinguishes nodes from clients.
//!
//! A node certificate must be issued by the nodes' CA *and* be marked as a node's. One CA can therefore issue both
//! kinds, and a client CA cannot issue node certificates.

use super::NameRule;
use crate::arrival::Proof;
use crate::service::Unproven;
use balsa_net::tls::{self, Subject, Unfit};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Judges by some authorities.
pub(super) type Verifier = Arc<dyn ClientCertVerifier>;

pub(super) fn verifier(authorities: &[CertificateDer<'static>]) -> Result<Verifier, Unfit> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), tls::provider());
    verifier.build().map_err(|error| Unfit(error.to_string()))
}

/// Whom a port takes beside nodes.
#[derive(Debug)]
pub(super) enum Others {
    Nobody,
    /// Their certificates, if they show any, name nobody.
    Anybody,
    /// Holders of a certificate of these authorities; and callers without any, if it is optional.
    Clients {
        verifier: Verifier,
        is_optional: bool,
        names: Vec<NameRule>,
    },
}

/// The callers of one port.
#[derive(Debug)]
pub(super) struct Callers {
    nodes: Verifier,
    others: Others,
    /// The authorities by which a caller chooses its certificate.
    hints: Vec<DistinguishedName>,
}

impl Callers {
    pub fn new(nodes: Verifier, others: Others) -> Callers {
        let mut hints = nodes.root_hint_subjects().to_vec();
        if let Others::Clients { verifier, .. } = &others {
            hints.extend_from_slice(verifier.root_hint_subjects());
        }
        Callers { nodes, others, hints }
    }

    /// What a certificate proves.
    ///
    /// # Errors
    /// If its holder is not taken at this port.
    pub fn judge(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Proof, Error> {
        let subject = Subject::of(own);
        let as_node = self.nodes.verify_client_cert(own, issuers, now).and_then(|_| match subject.is_of_node() {
            true => Ok(Proof::Node),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        });
        as_node.or_else(|error| match &self.others {
            Others::Nobody => Err(error),
            Others::Anybody => Ok(Proof::Unnamed(Unproven::IgnoredCertificate)),
            Others::Clients { verifier, names, .. } => {
                verifier.verify_client_cert(own, issuers, now)?;
                Ok(NameRule::name_by(names, &subject)
                    .map_or(Proof::Unnamed(Unproven::UnmatchedCertificate), Proof::Client))
            }
        })
    }

    /// Whether a caller with this certificate counts as one without any: the port needs none, and can't parse it.
    fn ignores(&self, certificate: &CertificateDer<'_>) -> bool {
        !self.needs_certificates() && ParsedCertificate::try_from(certificate).is_err()
    }

    /// Whether a caller gets further with a certificate than without.
    pub(crate) fn needs_certificates(&self) -> bool {
        !matches!(self.others, Others::Anybody)
    }
}

impl ClientCertVerifier for Callers {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self.others, Others::Nobody | Others::Clients { is_optional: false, .. })
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.judge(own, issuers, now).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.ignores(certificate) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => self.nodes.verify_tls12_signature(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.ignores(certificate) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => self.nodes.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.nodes.supported_verify_schemes()
    }
}
