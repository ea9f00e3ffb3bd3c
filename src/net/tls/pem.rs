//! Reads and writes certificates and keys as PEM.
//!
//! `rustls-pki-types` parses the files, but silently skips a block that it does not recognise. A CA must not be lost that
//! way, so such a file is refused, with the way to repair it. No message quotes a file, which may contain a key.

use super::Unfit;
use base64::prelude::{Engine, BASE64_STANDARD};
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN";
const END: &str = "-----END";

/// Other blocks that contain certificates, and the commands that convert them.
const OTHER_CERTIFICATES: [(&str, &str); 4] = [
    ("TRUSTED CERTIFICATE", "openssl x509 -in FILE"),
    ("X509 CERTIFICATE", "sed 's/X509 CERTIFICATE/CERTIFICATE/' FILE > NEW"),
    ("PKCS7", "openssl pkcs7 -print_certs -in FILE"),
    ("CMS", "openssl pkcs7 -print_certs -in FILE"),
];

const NOT_TEXT: &str = "contains zero bytes, so it is not PEM text; convert UTF-16 with \
    `iconv -f UTF-16 -t UTF-8 FILE > NEW`, DER with `openssl x509 -inform der -in FILE -out NEW`, \
    and a .p12 or .pfx with `openssl pkcs12 -nodes -in FILE -out NEW`";
const BAD_BOUNDARY: &str = "has a BEGIN or END line that is missing, or not alone on its line; unless the file is \
    truncated, remove indentation and invisible characters from those lines, and put a line break between blocks";
const BAD_BASE64: &str = "has a block that is not valid Base64; remove stray characters, such as non-breaking \
    spaces, or copy the file again";
const HAS_PASSWORD: &str =
    "contains a password-protected key; remove the password with: openssl pkey -in FILE -out NEW";

/// One block, from its `BEGIN` line to its `END` line.
#[must_use]
pub fn written(kind: &str, der: &[u8]) -> String {
    let body = BASE64_STANDARD.encode(der);
    let lines = body.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN {kind}-----\n{}-----END {kind}-----\n", lines.collect::<String>())
}

/// All certificates in a file, in their order.
///
/// # Errors
/// If there are none, or one can't be read.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, Unfit> {
    let begun = labels(file, BEGIN);
    if let Some((label, command)) = OTHER_CERTIFICATES.iter().find(|(label, _)| begun.iter().any(|it| it == label)) {
        return Err(Unfit(format!("contains a {label} block; convert it to plain certificates: {command}")));
    }
    let found = parse(file, &["CERTIFICATE"])?;
    if found.is_empty() {
        return Err(lacks("certificate", &begun));
    }
    Ok(found)
}

/// The private key in a file: PKCS#8, PKCS#1 or SEC1.
///
/// # Errors
/// If there is none, or several, or it has a password.
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, Unfit> {
    let begun = labels(file, BEGIN);
    let mut keys = parse(file, &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"])?;
    match keys.pop() {
        Some(key) if keys.is_empty() => Ok(key),
        Some(_) => {
            Err(Unfit("contains several private keys: keep only the one that matches the certificate".to_owned()))
        }
        None if begun.iter().any(|label| label == "ENCRYPTED PRIVATE KEY") => Err(Unfit(HAS_PASSWORD.to_owned())),
        None => Err(lacks("private key", &begun)),
    }
}

/// All blocks that have one of the `wanted` labels, which are those of a `T`.
fn parse<T: PemObject>(file: &[u8], wanted: &[&str]) -> Result<Vec<T>, Unfit> {
    let refuse = |why: &str| Err(Unfit(why.to_owned()));
    if file.is_empty() {
        return refuse("is empty");
    }
    if file.contains(&0) {
        return refuse(NOT_TEXT);
    }
    // OpenSSL's traditional format marks an encrypted key with this header.
    if String::from_utf8_lossy(file).contains("Proc-Type: 4,ENCRYPTED") {
        return refuse(HAS_PASSWORD);
    }
    let begun = labels(file, BEGIN);
    let expected = begun.iter().filter(|label| wanted.contains(&label.as_str())).count();
    let text = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    match T::pem_slice_iter(text).collect::<Result<Vec<T>, Error>>() {
        _ if begun != labels(file, END) || begun.iter().any(String::is_empty) => refuse(BAD_BOUNDARY),
        Ok(found) if found.len() == expected => Ok(found),
        Err(Error::Base64Decode(_)) => refuse(BAD_BASE64),
        _ => refuse(BAD_BOUNDARY),
    }
}

/// The label after each `boundary`, wherever it is in its line, unless the line is commented out.
fn labels(file: &[u8], boundary: &str) -> Vec<String> {
    let text = String::from_utf8_lossy(file);
    let lines = text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#'));
    let label = |rest: &str| {
        let end = rest.find(|it: char| !matches!(it, 'A'..='Z' | '0'..='9' | ' ')).unwrap_or(rest.len());
        rest[..end].trim().to_owned()
    };
    lines.flat_map(|line| line.split(boundary).skip(1)).map(label).collect()
}

fn lacks(what: &str, labels: &[String]) -> Unfit {
    Unfit(match labels {
        [] => "contains no PEM data: found no line such as -----BEGIN CERTIFICATE-----".to_owned(),
        _ => format!("contains no {what}, only {}", labels.join(", ").to_lowercase()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nBQY=\n-----END PRIVATE KEY-----\n";

    fn ders(file: &[u8]) -> Vec<Vec<u8>> {
        certificates(file).unwrap().iter().map(|certificate| certificate.to_vec()).collect()
    }

    fn utf_16(text: &str) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn prefixed(prefix: &str, text: &str) -> String {
        text.lines().map(|line| format!("{prefix}{line}\n")).collect::<Vec<_>>().concat()
    }

    #[test]
    fn line_endings_a_byte_order_mark_and_other_contents_make_no_difference() {
        for (how, file) in [
            ("plain", CERTIFICATE.to_owned()),
            ("CRLF", CERTIFICATE.replace('\n', "\r\n")),
            ("CR", CERTIFICATE.replace('\n', "\r")),
            ("blank lines", CERTIFICATE.replace('\n', "\n\n")),
            ("trailing spaces", CERTIFICATE.replace('\n', "  \n")),
            ("a byte-order mark", format!("\u{feff}{CERTIFICATE}")),
            ("text around it", format!("subject=CN = caf\u{e9}\n\n{CERTIFICATE}\nthe end")),
            ("no last line feed", CERTIFICATE.trim_end().to_owned()),
            ("on one line, unpadded", CERTIFICATE.replace("\nBA==", "BA")),
            ("beside its key", format!("{KEY}{CERTIFICATE}")),
            ("beside its request", written("CERTIFICATE REQUEST", &[8]) + CERTIFICATE),
            ("beside one that is commented out", prefixed("# ", CERTIFICATE) + CERTIFICATE),
        ] {
            assert_eq!(ders(file.as_bytes()), [[1, 2, 3, 4]], "{how}");
        }
        assert_eq!(ders(&[b"caf\xe9\n", CERTIFICATE.as_bytes()].concat()), [[1, 2, 3, 4]], "text in Latin-1");
    }

    #[test]
    fn no_certificate_of_a_concatenated_file_is_skipped() {
        let forms: [Vec<u8>; 7] = [
            CERTIFICATE.into(),
            CERTIFICATE.trim_end().into(),
            format!("\u{feff}{CERTIFICATE}").into(),
            prefixed("  ", CERTIFICATE).into(),
            CERTIFICATE.replace("CERTIFICATE", "CERTIFICATE ").into(),
            CERTIFICATE.replace("CERTIFICATE", "X509 CERTIFICATE").into(),
            utf_16(CERTIFICATE),
        ];
        for first in &forms {
            for second in &forms {
                let found = certificates(&[first.as_slice(), second.as_slice()].concat());
                assert!(!found.is_ok_and(|found| found.len() != 2), "{first:?}, {second:?}");
            }
        }
    }

    #[test]
    fn each_form_of_a_key_is_read_as_that_form() {
        let parameters = written("EC PARAMETERS", &[7]);
        let key = |label| private_key(format!("{parameters}{}", written(label, &[5, 6])).as_bytes()).unwrap();
        let keys = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].map(key);
        assert!(matches!(keys, [PrivateKeyDer::Pkcs8(_), PrivateKeyDer::Pkcs1(_), PrivateKeyDer::Sec1(_)]));
        assert!(keys.iter().all(|key| key.secret_der() == [5, 6]));
    }

    #[test]
    fn an_unusable_certificate_file_is_refused_with_the_cause() {
        for (file, cause) in [
            (String::new(), "is empty"),
            ("hello".to_owned(), "contains no PEM"),
            (KEY.to_owned(), "contains no certificate, only private key"),
            (CERTIFICATE[..40].to_owned(), BAD_BOUNDARY),
            (format!("{}\n{CERTIFICATE}", &KEY[..31]), BAD_BOUNDARY),
            (format!("{CERTIFICATE}x{CERTIFICATE}"), BAD_BOUNDARY),
            (prefixed("    ", CERTIFICATE), BAD_BOUNDARY),
            (format!("{CERTIFICATE}{}", CERTIFICATE.replace(' ', "\u{a0}")), BAD_BOUNDARY),
            (written("TRUSTED CERTIFICATE", &[1]) + CERTIFICATE, "openssl x509"),
            (written("X509 CERTIFICATE", &[1]) + CERTIFICATE, "sed "),
            (written("PKCS7", &[1]) + CERTIFICATE, "openssl pkcs7"),
            (CERTIFICATE.replace("AQID", "AQ\u{a0}ID"), BAD_BASE64),
        ] {
            let Unfit(refusal) = certificates(file.as_bytes()).unwrap_err();
            assert!(refusal.contains(cause), "{file:?}: {refusal}");
        }
        let der = b"\x30\x82\x03\x03\x03\x42\x00";
        for file in [utf_16(CERTIFICATE), der.to_vec(), [CERTIFICATE.as_bytes(), der].concat()] {
            assert_eq!(certificates(&file).unwrap_err().0, NOT_TEXT, "{file:?}");
        }
    }

    #[test]
    fn an_unusable_key_file_is_refused_with_the_cause() {
        for (file, cause) in [
            (KEY.replace("PRIVATE", "ENCRYPTED PRIVATE"), HAS_PASSWORD),
            (KEY.replace("BQY=", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nBQY="), HAS_PASSWORD),
            (CERTIFICATE.to_owned(), "no private key, only certificate"),
            (KEY.repeat(2), "several private keys"),
            (KEY.replace('\n', " "), BAD_BOUNDARY),
            (format!("{}{KEY}", CERTIFICATE.trim_end()), BAD_BOUNDARY),
        ] {
            let Unfit(refusal) = private_key(file.as_bytes()).unwrap_err();
            assert!(refusal.contains(cause), "{file:?}: {refusal}");
        }
    }

    #[test]
    fn a_block_is_written_in_lines_of_64_characters() {
        let file = written("CERTIFICATE", &[9; 49]);
        assert_eq!(Vec::from_iter(file.lines().skip(1).take(2).map(str::len)), [64, 4]);
        assert_eq!(ders(file.as_bytes()), [[9; 49]]);
    }
}
