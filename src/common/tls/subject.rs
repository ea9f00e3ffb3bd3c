//! Whom a certificate is for: the parts of its subject.

use rustls::pki_types::CertificateDer;
use std::fmt;

/// Attributes by their object identifiers, with the names of RFC 4514.
const ATTRIBUTES: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1], "emailAddress"),
];
/// A certificate with this `OU` says that its holder is a node. Purposes can't say it: many authorities give each
/// certificate both.
pub const NODES_UNIT: &str = "balsa-node";
/// The tags of DER's UTF8String, PrintableString, TeletexString and IA5String.
const STRINGS: [u8; 4] = [12, 19, 20, 22];

/// The known attributes of a subject, in the certificate's order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subject(Vec<(&'static str, String)>);

impl Subject {
    /// Empty if the certificate can't be read.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Subject {
        let Ok(anchor) = webpki::anchor_from_trusted_cert(certificate) else { return Subject::default() };
        let attributes = elements(&anchor.subject).flat_map(|(_, set)| elements(set));
        Subject(attributes.filter_map(|(_, pair)| attribute(pair)).collect())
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

fn attribute(pair: &[u8]) -> Option<(&'static str, String)> {
    let mut parts = elements(pair);
    let ((_, identifier), (tag, value)) = (parts.next()?, parts.next()?);
    let (_, name) = ATTRIBUTES.iter().find(|(known, _)| *known == identifier)?;
    let value = std::str::from_utf8(value).ok().filter(|_| STRINGS.contains(&tag))?;
    Some((name, value.to_owned()))
}

/// The tags and contents of elements of DER that follow one another.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, len, rest) = match der {
            [tag, len @ 0..=0x7f, rest @ ..] | [tag, 0x81, len, rest @ ..] => (*tag, usize::from(*len), rest),
            [tag, 0x82, high, low, rest @ ..] => (*tag, usize::from(u16::from_be_bytes([*high, *low])), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(len)?;
        der = rest;
        Some((tag, content))
    })
}
