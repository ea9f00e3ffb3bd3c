//! A certificate and its private key.

use super::expiry::parsed;
use super::{certificates, private_key, provider, Unfit};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;
use x509_cert::der::{Any, Decode, Encode, Tag, TagNumber};

const UNSUPPORTED_KEY: &str =
    "the key is not supported, or belongs to another certificate; use RSA of 2048, 3072 or 4096 bits (not RSA-PSS), \
     ECDSA P-256 or P-384, or Ed25519";

/// A key, its certificate and whatever leads from there to an authority.
#[derive(Clone, Debug)]
pub struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Out of PEM. The certificate that fits the key comes first, wherever in its file it stands.
    ///
    /// # Errors
    /// If one of them can't be read, or they don't belong together.
    pub fn new(certificate: &[u8], key: &[u8]) -> Result<Identity, Unfit> {
        let chain = certificates(certificate).map_err(|Unfit(why)| Unfit(format!("the certificate file {why}")))?;
        let key = private_key(key).map_err(|Unfit(why)| Unfit(format!("the key file {why}")))?;
        let load = |key| provider().key_provider.load_private_key(key).ok();
        let completed = || chain.iter().find_map(|certificate| load(with_public_key(&key, certificate)?));
        let key = load(key.clone_key()).or_else(completed).ok_or_else(|| Unfit(UNSUPPORTED_KEY.to_owned()))?;
        for place in 0..chain.len() {
            let mut chain = chain.clone();
            let own = chain.remove(place);
            chain.insert(0, own);
            let identity = CertifiedKey::new(chain, key.clone());
            if identity.keys_match().is_ok() {
                return Ok(Identity(Arc::new(identity)));
            }
        }
        // A certificate that can't be read fits no key.
        let unreadable = chain.iter().find_map(|one| rustls::server::ParsedCertificate::try_from(one).err());
        Err(unreadable.map_or_else(|| Unfit("the key belongs to another certificate".to_owned()), Unfit::from))
    }

    /// The certificate, and what leads from it to an authority.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    /// The certificate alone.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.0.cert[0]
    }

    /// What leads from it to an authority.
    #[must_use]
    pub fn issuers(&self) -> &[CertificateDer<'static>] {
        &self.0.cert[1..]
    }

    /// For either end of a connection.
    #[must_use]
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(self.0.clone()))
    }
}

/// An ECDSA key with the public key of a certificate (RFC 5915, 3). Java's `keytool` leaves that part out, and *ring* needs it.
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &CertificateDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let fields_of = |sequence: &[u8]| Vec::<Any>::from_der(sequence).ok();
    let mut fields = match key {
        PrivateKeyDer::Pkcs8(_) => fields_of(fields_of(key.secret_der())?.get(2)?.value())?,
        _ => fields_of(key.secret_der())?,
    };
    let public =
        parsed(certificate).ok()?.tbs_certificate().subject_public_key_info().subject_public_key.to_der().ok()?;
    fields.truncate(2); // the version, and the private key
    fields.push(Any::new(Tag::ContextSpecific { constructed: true, number: TagNumber(1) }, public).ok()?);
    Some(PrivateKeyDer::Sec1(fields.to_der().ok()?.into()))
}
