//! Creates CAs and certificates, for clusters without an external PKI.

use super::expiry::{end_of, parsed};
use super::pem::written;
use super::{private_key, Identity, Unfit, NODES_UNIT};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_cert::ext::pkix::name::DirectoryString;

/// A certificate and its key, in PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

/// From when until when something counts, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub from: u64,
    pub until: u64,
}

/// Who shows a certificate.
pub enum Holder<'a> {
    /// A node, by the names and numbers at which others reach it.
    Node(&'a [String]),
    /// A client, by its name.
    Client(&'a str),
}

/// Makes an authority.
///
/// # Errors
/// If the name or the time can't be written.
pub fn authority(name: &str, span: Span) -> Result<Issued, Unfit> {
    let mut params = params(name, &[], span)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(unfit)?;
    let certificate = params.self_signed(&key).map_err(unfit)?;
    Ok(Issued::new(certificate.der(), &key))
}

impl Issued {
    fn new(certificate: &[u8], key: &KeyPair) -> Issued {
        Issued { certificate: written("CERTIFICATE", certificate), key: written("PRIVATE KEY", key.serialized_der()) }
    }
}

/// What an authority is called that was made here: its subject is one common name, in UTF-8, and nothing else.
fn common_name(authority: &CertificateDer<'_>) -> Option<String> {
    let authority = parsed(authority).ok()?;
    let subject = authority.tbs_certificate().subject();
    match subject.common_name().ok()?? {
        DirectoryString::Utf8String(name) if subject.iter().count() == 1 => Some(name),
        _ => None,
    }
}

/// Has an authority, given in PEM, issue a certificate. It ends with its authority at the latest.
///
/// # Errors
/// If the authority is none, or a name can't be written.
pub fn certificate(authority: (&[u8], &[u8]), holder: &Holder<'_>, span: Span) -> Result<Issued, Unfit> {
    let identity = Identity::new(authority.0, authority.1)?;
    let called = common_name(identity.certificate()).ok_or_else(|| {
        Unfit("the CA was not created by `balsa certificate`: issue certificates with that CA's own tools".to_owned())
    })?;
    let span = Span { until: span.until.min(end_of(identity.certificate())?), ..span };
    let issuer_key = KeyPair::try_from(&private_key(authority.1)?).map_err(unfit)?;
    let issuer = Issuer::new(params(&called, &[], span)?, issuer_key);
    let (name, names) = match holder {
        Holder::Node(names) => (names.first().map_or("", String::as_str), *names),
        Holder::Client(name) => (*name, [].as_slice()),
    };
    let mut params = params(name, names, span)?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if let Holder::Node(_) = holder {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        params.distinguished_name.push(DnType::OrganizationalUnitName, NODES_UNIT);
    }
    let key = KeyPair::generate().map_err(unfit)?;
    let certificate = params.signed_by(&key, &issuer).map_err(unfit)?;
    Ok(Issued::new(certificate.der(), &key))
}

fn params(name: &str, names: &[String], span: Span) -> Result<CertificateParams, Unfit> {
    let time = |second: u64| {
        let second = i64::try_from(second).unwrap_or(i64::MAX);
        OffsetDateTime::from_unix_timestamp(second).map_err(|_| Unfit("the date is out of range".to_owned()))
    };
    let mut params = CertificateParams::new(names).map_err(unfit)?;
    (params.not_before, params.not_after) = (time(span.from)?, time(span.until)?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn unfit(error: rcgen::Error) -> Unfit {
    Unfit(error.to_string())
}
