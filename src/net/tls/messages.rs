//! Readable messages for TLS errors. *It* and *its* refer to the remote side.

use jiff::Timestamp;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// Why a certificate of the right authority does not open the nodes' port.
pub(crate) const NO_NODE: &str = "its certificate is not a node certificate: the subject lacks OU=balsa-node";

const AS_END_ENTITY: &str = "issue it with the extension basicConstraints=CA:FALSE";
const UNSUPPORTED_SIGNATURE: &str =
    "its certificate is signed with an unsupported algorithm; use RSA of 2048 to 8192 bits (with PSS: a salt as long \
     as the hash), ECDSA P-256 or P-384 with SHA-256 or SHA-384, or Ed25519";

/// Why a handshake, or a connection, came to nothing.
#[must_use]
pub fn why(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::NoCertificatesPresented => "it presented no certificate".to_owned(),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::PeerIncompatible(_) => "it offers no supported TLS version or cipher suite".to_owned(),
        Error::InvalidMessage(_) => "it does not use TLS, or another program is listening there".to_owned(),
        Error::NoApplicationProtocol => "it requested a protocol other than HTTP/2 or HTTP/1.1".to_owned(),
        error => error.to_string(),
    }
}

/// The same for what TLS says through a stream.
#[must_use]
pub fn of_stream(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
    match (inner, error.kind()) {
        (Some(error), _) => why(error),
        (None, io::ErrorKind::UnexpectedEof) => "it closed the connection during the TLS handshake".to_owned(),
        (None, _) => error.to_string(),
    }
}

/// Whether the other end was not heard to speak TLS at all.
#[must_use]
pub(crate) fn speaks_none(error: &io::Error) -> bool {
    match error.get_ref().and_then(|error| error.downcast_ref::<Error>()) {
        Some(error) => matches!(error, Error::InvalidMessage(_)),
        None => matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("its certificate expired on {}", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("its certificate is not valid before {}; check the clocks", date(*not_before))
        }
        CertificateError::UnknownIssuer => "its certificate was not issued by a trusted CA".to_owned(),
        CertificateError::BadSignature => {
            "its certificate names a trusted CA, but the signature does not match: the CA was probably recreated"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { expected: expected @ ServerName::IpAddress(_), presented }
            if presented.iter().any(|name| bare(name) == expected.to_str()) =>
        {
            format!("its certificate has {0} as a DNS name; an address must be written IP:{0}", expected.to_str())
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => UNSUPPORTED_SIGNATURE.to_owned(),
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => {
                format!("its certificate is not X.509 version 3; {AS_END_ENTITY}")
            }
            Some(webpki::Error::CaUsedAsEndEntity) => format!("its certificate is a CA certificate; {AS_END_ENTITY}"),
            Some(webpki::Error::EndEntityUsedAsCa) => {
                "an issuer of its certificate lacks basicConstraints=CA:TRUE".to_owned()
            }
            _ => format!("its certificate is refused: {other}"),
        },
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
            let names = if names.is_empty() { "no name at all".to_owned() } else { names.join(", ") };
            format!("its certificate is for {names}, not for {}", expected.to_str())
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("its certificate's extended key usage does not allow {required}")
        }
        CertificateError::ApplicationVerificationFailure => NO_NODE.to_owned(),
        CertificateError::BadEncoding => "its certificate cannot be parsed".to_owned(),
        error => format!("its certificate is refused: {error}"),
    }
}

/// `DnsName("db1")` without its type.
fn bare(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')')).unwrap_or(name);
    inner.trim_matches('"')
}

fn of_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::UnknownCA => {
            "it does not trust the CA that issued our certificate; a node needs that CA in tls_clients_ca for clients, \
             or in tls_ca for peers"
        }
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::CertificateExpired => "it reports that our certificate has expired",
        AlertDescription::BadCertificate
        | AlertDescription::AccessDenied
        | AlertDescription::DecryptError
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "it rejected our certificate",
        AlertDescription::ProtocolVersion => "it offers no supported TLS version",
        alert => return format!("it closed the connection: {alert:?}"),
    }
    .to_owned()
}

/// A day, and the minute of it.
#[must_use]
pub fn date(time: UnixTime) -> String {
    let second = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(second)
        .map_or_else(|_| "an out-of-range date".to_owned(), |time| time.strftime("%F %H:%M UTC").to_string())
}
