//! When a certificate expires, and the path that leads from it to a CA.

use super::Unfit;
use rustls::pki_types::CertificateDer;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;

pub(super) type Certificate = CertificateInner<Raw>;

pub(super) fn parsed(certificate: &CertificateDer<'_>) -> Result<Certificate, Unfit> {
    Certificate::from_der(certificate).map_err(|error| Unfit(format!("cannot parse a certificate: {error}")))
}

fn not_after(certificate: &Certificate) -> u64 {
    certificate.tbs_certificate().validity().not_after.to_unix_duration().as_secs()
}

/// When a certificate expires, in seconds since 1970.
///
/// # Errors
/// If it can't be read.
pub fn end_of(certificate: &CertificateDer<'_>) -> Result<u64, Unfit> {
    Ok(not_after(&parsed(certificate)?))
}

/// The certificate that expires first on the path from `own` through `issuers`, and when. Of several issuers with one name,
/// as a renewed or cross-signed CA has, the one counts that lasts longest.
///
/// # Errors
/// If `own` can't be read.
pub fn first_to_expire<'a>(
    own: &'a CertificateDer<'a>,
    issuers: &[&'a CertificateDer<'a>],
) -> Result<(&'a CertificateDer<'a>, u64), Unfit> {
    let mut unused: Vec<_> = issuers.iter().filter_map(|der| Some((*der, parsed(der).ok()?))).collect();
    let mut last = parsed(own)?;
    let mut first = (own, not_after(&last));
    loop {
        let issuer = last.tbs_certificate().issuer().clone();
        let named = unused.extract_if(.., |(_, it)| *it.tbs_certificate().subject() == issuer);
        let Some((der, next)) = named.max_by_key(|(_, it)| not_after(it)) else { return Ok(first) };
        if not_after(&next) < first.1 {
            first = (der, not_after(&next));
        }
        last = next;
    }
}
