//! Converts Java's keystores to PEM. The contents decide the format: since Java 9, many `.jks` files are PKCS #12.

use balsa_net::tls::written;
use bytes::Buf;
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use ring::digest::{digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

const JKS_VERSION_2: &[u8] = b"\xfe\xed\xfe\xed\0\0\0\x02";
const JKS_PRIVATE_KEY: u32 = 1;
const DER_SEQUENCE: u8 = 0x30;

/// With a `key_password`, the first private key and its chain. Otherwise all certificates.
pub(super) fn to_pem(file: &[u8], password: &str, key_password: Option<&str>) -> Result<Vec<u8>, String> {
    let entries = match file.strip_prefix(JKS_VERSION_2) {
        Some(rest) => of_jks(rest, key_password).ok_or("its password is wrong, or it is damaged")?,
        None if file.first() == Some(&DER_SEQUENCE) => of_pkcs12(file, password)?,
        None => return Ok(file.into()),
    };
    let chain = |entry: &Entry| String::from_iter(entry.certificates.iter().map(|der| written("CERTIFICATE", der)));
    if key_password.is_none() {
        return Ok(String::from_iter(entries.iter().map(chain)).into());
    }
    let found = entries.iter().find_map(|entry| Some(written("PRIVATE KEY", entry.key.as_ref()?) + &chain(entry)));
    Ok(found.ok_or("it has no private key")?.into())
}

#[derive(Default)]
struct Entry {
    key: Option<Vec<u8>>,
    certificates: Vec<Vec<u8>>,
}

fn of_pkcs12(file: &[u8], password: &str) -> Result<Vec<Entry>, String> {
    let store = KeyStore::from_pkcs12(file, password, Pkcs12ImportPolicy::Relaxed);
    let store = store.map_err(|error| format!("its password is wrong, or it is not a PKCS #12 file ({error})"))?;
    let entries = store.entries().map(|(_, entry)| match entry {
        KeyStoreEntry::PrivateKeyChain(chain) => Entry {
            key: Some(chain.key().as_der().into()),
            certificates: chain.certs().iter().map(|one| one.as_der().into()).collect(),
        },
        KeyStoreEntry::Certificate(one) => Entry { key: None, certificates: vec![one.as_der().into()] },
        KeyStoreEntry::Secret(_) => Entry::default(),
    });
    Ok(entries.collect())
}

fn of_jks(mut rest: &[u8], key_password: Option<&str>) -> Option<Vec<Entry>> {
    let (rest, mut entries) = (&mut rest, Vec::new());
    for _ in 0..rest.try_get_u32().ok()? {
        let (tag, _alias, _date) = (rest.try_get_u32().ok()?, field(rest, 2)?, rest.try_get_u64().ok()?);
        let (mut entry, mut certificates) = (Entry::default(), 1);
        if tag == JKS_PRIVATE_KEY {
            if let (encrypted, Some(password)) = (field(rest, 4)?, key_password) {
                entry.key = Some(decrypted(encrypted, password)?);
            }
            certificates = rest.try_get_u32().ok()?;
        }
        for _ in 0..certificates {
            let (_kind, der) = (field(rest, 2)?, field(rest, 4)?);
            entry.certificates.push(der.into());
        }
        entries.push(entry);
    }
    Some(entries)
}

/// Takes the bytes after a length of this width.
fn field<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = rest.try_get_uint(width).ok()? as usize;
    rest.split_off(..len)
}

/// Takes the contents of a DER value.
fn der_value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    match usize::from(rest.split_off(..2)?[1]) {
        long @ 0x81..=0x84 => field(rest, long - 0x80),
        len => rest.split_off(..len),
    }
}

/// JKS stores a salt, the key XORed with a chain of SHA-1 hashes, and a hash of the key.
fn decrypted(mut encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut fields = der_value(&mut encrypted)?;
    let (_algorithm, protected) = (der_value(&mut fields)?, der_value(&mut fields)?);
    let (salt, rest) = protected.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (body, check) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let password = Vec::from_iter(password.encode_utf16().flat_map(u16::to_be_bytes));
    let hash = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&password, bytes].concat()).as_ref().to_vec();
    let stream = std::iter::successors(Some(hash(salt)), |block| Some(hash(block))).flatten();
    Some(Vec::from_iter(body.iter().zip(stream).map(|(byte, mask)| byte ^ mask))).filter(|key| hash(key) == check)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

    #[test]
    fn a_damaged_keystore_yields_no_key() {
        for seed in 0..2_000 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let (head, len) =
                ([0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 90], rng.gen_range(0..200));
            let noise = Vec::from_iter((0..len).map(|_| *[0, 0, 1, 48, 70, 0x81, 0x84, 0xff].choose(rng).unwrap()));
            assert!(to_pem(&[JKS_VERSION_2, &head, &noise].concat(), "", Some("")).is_err(), "seed {seed}");
        }
    }
}
