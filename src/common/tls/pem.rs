//! A lenient PEM parser for certificates and keys. It accepts several blocks per file, surrounding text, Windows line
//! endings, a byte order mark, and indentation left over from YAML.

use super::Unfit;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::Engine;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// One part of a file, from its `BEGIN` to its `END`.
struct Section {
    /// As in `CERTIFICATE`.
    kind: String,
    der: Vec<u8>,
}

/// A section, as it stands in a file.
#[must_use]
pub fn written(kind: &str, der: &[u8]) -> String {
    let body = BASE64.encode(der);
    let lines = body.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN {kind}-----\n{}-----END {kind}-----\n", lines.collect::<String>())
}

/// All certificates in a file, in their order.
///
/// # Errors
/// If there are none, or one can't be read.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, Unfit> {
    let sections = sections(file)?;
    for section in &sections {
        let way_out = match section.kind.as_str() {
            "TRUSTED CERTIFICATE" => "openssl x509 -in FILE",
            "PKCS7" | "CMS" => "openssl pkcs7 -print_certs -in FILE",
            _ => continue,
        };
        return Err(Unfit(format!("contains a {} block; convert it to plain certificates: {way_out}", section.kind)));
    }
    let is_certificate = |section: &Section| ["CERTIFICATE", "X509 CERTIFICATE"].contains(&section.kind.as_str());
    let found: Vec<_> = sections.iter().filter(|section| is_certificate(section)).collect();
    if found.is_empty() {
        return Err(Unfit(format!("contains no certificate, only {}", named(&sections))));
    }
    Ok(found.into_iter().map(|section| CertificateDer::from(section.der.clone())).collect())
}

/// The private key in a file: PKCS#8, PKCS#1 or SEC1.
///
/// # Errors
/// If there is none, or several, or it has a password.
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, Unfit> {
    let sections = sections(file)?;
    let mut keys = sections.iter().filter_map(|section| match section.kind.as_str() {
        "PRIVATE KEY" => Some(PrivateKeyDer::Pkcs8(section.der.clone().into())),
        "RSA PRIVATE KEY" => Some(PrivateKeyDer::Pkcs1(section.der.clone().into())),
        "EC PRIVATE KEY" => Some(PrivateKeyDer::Sec1(section.der.clone().into())),
        _ => None,
    });
    match (keys.next(), keys.next()) {
        (Some(key), None) => Ok(key),
        (Some(_), Some(_)) => {
            Err(Unfit("contains several private keys: keep only the one that matches the certificate".to_owned()))
        }
        (None, _) if sections.iter().any(|section| section.kind == "ENCRYPTED PRIVATE KEY") => Err(has_password()),
        (None, _) => Err(Unfit(format!("contains no private key, only {}", named(&sections)))),
    }
}

fn has_password() -> Unfit {
    Unfit("contains a password-protected key; remove the password with: openssl pkey -in FILE -out NEW".to_owned())
}

fn named(sections: &[Section]) -> String {
    let kinds: Vec<String> = sections.iter().map(|section| section.kind.to_lowercase()).collect();
    kinds.join(", ")
}

fn sections(file: &[u8]) -> Result<Vec<Section>, Unfit> {
    let text = text_of(file)?.replace("\r\n", "\n").replace('\r', "\n");
    let (mut sections, mut open) = (Vec::new(), None::<(usize, String, String)>);
    // `cat` puts two marks into one line if the first file lacks its last line feed.
    let parted = text.lines().map(|line| line.replace("----------BEGIN ", "-----\n-----BEGIN ")).collect::<Vec<_>>();
    let lines =
        parted.iter().enumerate().flat_map(|(number, line)| line.lines().map(move |part| (number, part.trim())));
    for (number, line) in lines {
        let mark = |word| line.strip_prefix("-----")?.strip_prefix(word)?.strip_suffix("-----").map(str::trim);
        match (&mut open, mark("BEGIN "), mark("END ")) {
            (Some((begun, kind, _)), Some(_), _) => return Err(broken(*begun, kind, "has no END line")),
            (None, _, Some(kind)) => {
                return Err(Unfit(format!(
                    "the {} that ends in line {} has no BEGIN line",
                    kind.to_lowercase(),
                    number + 1
                )));
            }
            (None, Some(kind), _) => open = Some((number + 1, kind.to_owned(), String::new())),
            (Some(_), _, Some(_)) => {
                let (begun, kind, body) = open.take().expect("it is open");
                let der = BASE64.decode(body).map_err(|_| broken(begun, &kind, "cannot be decoded"))?;
                sections.push(Section { kind, der });
            }
            // What openssl wrote before keys had a form for it.
            (Some(_), ..) if line.starts_with("Proc-Type:") && line.contains("ENCRYPTED") => return Err(has_password()),
            (Some((_, _, body)), ..) => body.extend(line.split_whitespace()),
            (None, ..) => {}
        }
    }
    match open {
        Some((begun, kind, _)) => Err(broken(begun, &kind, "has no END line: the file is truncated")),
        None if sections.is_empty() => {
            Err(Unfit("contains no PEM data: found no line such as -----BEGIN CERTIFICATE-----".to_owned()))
        }
        None => Ok(sections),
    }
}

fn broken(line: usize, kind: &str, how: &str) -> Unfit {
    Unfit(format!("the {} that begins in line {line} {how}", kind.to_lowercase()))
}

/// Editors and shells of Windows write UTF-16, or UTF-8 after a byte order mark, and files of both kinds get concatenated.
/// PEM itself is ASCII, so all other bytes are dropped.
fn text_of(file: &[u8]) -> Result<String, Unfit> {
    let is_der = |rest: &[u8]| matches!(rest, [0x30, 0x80..=0x84, ..]);
    let has_der_appended = file.windows(4).any(|four| four.strip_prefix(b"-\n").is_some_and(is_der));
    match file {
        [] => Err(Unfit("is empty".to_owned())),
        _ if is_der(file) || has_der_appended => {
            let way_out = "openssl x509 -inform der -in FILE -out NEW, or openssl pkcs12 -nodes for a .p12 or .pfx";
            Err(Unfit(format!("is in binary form; convert it to PEM: {way_out}")))
        }
        _ => Ok(file.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nBQY=\n-----END PRIVATE KEY-----\n";

    fn ders(file: &[u8]) -> Vec<Vec<u8>> {
        certificates(file).unwrap().iter().map(|certificate| certificate.to_vec()).collect()
    }

    #[test]
    fn certificates_are_found_however_they_were_saved() {
        let wide = |text: &str, unit: fn(u16) -> [u8; 2]| {
            [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(unit).collect::<Vec<u8>>()
        };
        for (how, file) in [
            ("plain", CERTIFICATE.into()),
            ("lines of Windows", CERTIFICATE.replace('\n', "\r\n").into_bytes()),
            ("lines of old Macs", CERTIFICATE.replace('\n', "\r").into_bytes()),
            ("a mark in front", format!("\u{feff}{CERTIFICATE}").into_bytes()),
            ("UTF-16", wide(CERTIFICATE, u16::to_le_bytes)),
            ("UTF-16, the other way round", wide(CERTIFICATE, u16::to_be_bytes)),
            ("text around it", format!("subject=CN = caf\u{e9}\n\n{CERTIFICATE}\nthe end").into_bytes()),
            ("text in Latin-1", [b"caf\xe9\n", CERTIFICATE.as_bytes()].concat()),
            ("out of YAML", CERTIFICATE.lines().map(|line| format!("    {line}  \n")).collect::<String>().into()),
            ("no last line feed", CERTIFICATE.trim_end().into()),
            ("on one line, unpadded", CERTIFICATE.replace("\nBA==", "BA").into_bytes()),
            ("beside its key", format!("{KEY}{CERTIFICATE}").into_bytes()),
        ] {
            assert_eq!(ders(&file), [[1, 2, 3, 4]], "{how}");
        }
        let forms = [
            CERTIFICATE.into(),
            CERTIFICATE.trim_end().into(),
            format!("\u{feff}{CERTIFICATE}").into(),
            wide(CERTIFICATE, u16::to_le_bytes),
        ];
        for (first, second) in forms.iter().flat_map(|first| forms.iter().map(move |second| (first, second))) {
            assert_eq!(ders(&[&first[..], second].concat()).len(), 2, "no CA is dropped: {first:?}, {second:?}");
        }
    }

    #[test]
    fn keys_are_found_in_all_three_forms() {
        for kind in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
            let parameters = "-----BEGIN EC PARAMETERS-----\nBQY=\n-----END EC PARAMETERS-----\n";
            let file = format!("{parameters}{}", KEY.replace("PRIVATE KEY", kind));
            assert_eq!(private_key(file.as_bytes()).unwrap().secret_der(), [5, 6], "{kind}");
        }
    }

    #[test]
    fn what_is_no_use_is_refused_in_words() {
        let encrypted = KEY.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let old = KEY.replace("BQY=", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nBQY=");
        for (file, told) in [
            ("", "is empty"),
            ("hello", "contains no PEM"),
            (KEY, "contains no certificate, only private key"),
            (&CERTIFICATE[..40], "begins in line 1 has no END line"),
            (&format!("{}\n{CERTIFICATE}", &CERTIFICATE[..32]), "begins in line 1 has no END line"),
            (&format!("{CERTIFICATE}x{CERTIFICATE}"), "ends in line 8 has no BEGIN line"),
            (&(written("TRUSTED CERTIFICATE", &[1]) + CERTIFICATE), "openssl x509"),
            (&(written("PKCS7", &[1]) + CERTIFICATE), "openssl pkcs7"),
            (&CERTIFICATE.replace("AQID", "AQ*D"), "begins in line 1 cannot be decoded"),
        ] {
            let refused = certificates(file.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(told), "{file:?}: {refused}");
        }
        for before in ["", CERTIFICATE] {
            let file = [before.as_bytes(), b"\x30\x82\x03\x03"].concat();
            assert!(certificates(&file).unwrap_err().0.contains("binary form"));
        }
        for (file, told) in [
            (&*encrypted, "password-protected"),
            (&old, "password-protected"),
            (CERTIFICATE, "no private key, only certificate"),
            (&format!("{KEY}{KEY}"), "several private keys"),
        ] {
            let refused = private_key(file.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(told), "{file:?}: {refused}");
        }
    }

    #[test]
    fn each_form_of_a_key_is_read_as_that_form_and_an_old_name_of_certificates_counts() {
        let key = |kind| private_key(KEY.replace("PRIVATE KEY", kind).as_bytes()).unwrap();
        assert!(matches!(
            ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].map(key),
            [PrivateKeyDer::Pkcs8(_), PrivateKeyDer::Pkcs1(_), PrivateKeyDer::Sec1(_)]
        ));
        let file = written("X509 CERTIFICATE", &[9; 49]) + &written("CERTIFICATE REQUEST", &[8]) + CERTIFICATE;
        assert_eq!(ders(file.as_bytes()), [&[9; 49][..], &[1, 2, 3, 4]]);
        assert_eq!(Vec::from_iter(file.lines().skip(1).take(2).map(str::len)), [64, 4]);
        let refused = certificates(format!("{CERTIFICATE}{}", &CERTIFICATE[..40]).as_bytes()).unwrap_err();
        assert_eq!(refused.0, "the certificate that begins in line 5 has no END line: the file is truncated");
    }

    #[test]
    fn only_the_header_of_encryption_says_that_a_key_has_a_password() {
        let with = |line: &str| private_key(KEY.replace("BQY=", line).as_bytes()).map(drop).map_err(|unfit| unfit.0);
        assert_eq!(with("ENCRYPTEDAAA"), Ok(()));
        assert_eq!(
            with("Proc-Type: 4,MIC-ONLY"),
            Err("the private key that begins in line 1 cannot be decoded".into())
        );
    }
}
