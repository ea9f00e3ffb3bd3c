//! The attributes of a certificate's subject.

use rustls::pki_types::CertificateDer;
use std::fmt;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Any, AnyRef, Tag, Tagged};
use x509_cert::name::Name;

/// Attributes by their object identifiers, with the names of RFC 4514.
const ATTRIBUTES: [(ObjectIdentifier, &str); 9] = [
    (ObjectIdentifier::new_unwrap("2.5.4.3"), "CN"),
    (ObjectIdentifier::new_unwrap("2.5.4.6"), "C"),
    (ObjectIdentifier::new_unwrap("2.5.4.7"), "L"),
    (ObjectIdentifier::new_unwrap("2.5.4.8"), "ST"),
    (ObjectIdentifier::new_unwrap("2.5.4.10"), "O"),
    (ObjectIdentifier::new_unwrap("2.5.4.11"), "OU"),
    (ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.1"), "UID"),
    (ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.25"), "DC"),
    (ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.1"), "emailAddress"),
];
/// A certificate with this `OU` says that its holder is a node. Purposes can't say it: many authorities give each
/// certificate both.
pub const NODES_UNIT: &str = "balsa-node";

/// The known attributes of a subject, in the certificate's order. A value that is no text is empty: were it left out, an
/// earlier value of its attribute would name the user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subject(Vec<(&'static str, String)>);

impl Subject {
    /// Empty if the certificate can't be read.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Subject {
        let name = || {
            let subject = webpki::anchor_from_trusted_cert(certificate).ok()?.subject;
            AnyRef::new(Tag::Sequence, &subject).ok()?.decode_as::<Name>().ok()
        };
        let Some(name) = name() else { return Subject::default() };
        let known = name.iter().filter_map(|attribute| {
            let (_, label) = ATTRIBUTES.iter().find(|(known, _)| *known == attribute.oid)?;
            Some((*label, text_of(&attribute.value).unwrap_or_default()))
        });
        Subject(known.collect())
    }

    /// Whether it says that its holder is a node. Who issued it is another question.
    #[must_use]
    pub fn is_of_node(&self) -> bool {
        self.values("OU").any(|unit| unit == NODES_UNIT)
    }

    /// The values of one attribute, such as `CN`.
    pub fn values<'a>(&'a self, attribute: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(name, _)| name.eq_ignore_ascii_case(attribute)).map(|(_, value)| value.as_str())
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        f.write_str(&parts.join(","))
    }
}

/// The SHA-256 of a certificate, in hex.
#[must_use]
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, certificate);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn text_of(value: &Any) -> Option<String> {
    let bytes = value.value();
    let utf8 = || String::from_utf8(bytes.to_vec()).ok();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => utf8(),
        // OpenSSL writes Latin-1 there, and some programs UTF-8.
        Tag::TeletexString => utf8().or_else(|| Some(bytes.iter().copied().map(char::from).collect())),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => None,
    }
}
