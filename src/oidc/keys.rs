//! Public signing keys in the form of RFC 7517.

use base64::prelude::{Engine, BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};

/// The members that verification needs. Others, such as certificate chains, are not stored.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Key {
    pub kid: Option<String>,
    kty: String,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
    #[serde(skip_serializing)]
    key_ops: Option<Vec<String>>,
}

/// The asymmetric algorithm of this name. RFC 9864 gives EdDSA a second one.
pub(crate) fn algorithm(name: &str) -> Option<Algorithm> {
    name.replace("Ed25519", "EdDSA").parse().ok().filter(|_| !name.starts_with("HS"))
}

/// Some providers write a sign byte first, which `ring` rejects.
fn number(text: &str) -> Option<Vec<u8>> {
    Some(BASE64_URL_SAFE_NO_PAD.decode(text).ok()?.into_iter().skip_while(|byte| *byte == 0).collect())
}

impl Key {
    /// With the algorithms of its type. `None` unless it is a supported key for signatures.
    fn decoded(&self) -> Option<(DecodingKey, &'static [Algorithm])> {
        use Algorithm::*;
        let [n, e, x, y] = [&self.n, &self.e, &self.x, &self.y].map(|it| Some(it.as_ref()?.trim_end_matches('=')));
        let (key, algorithms): (_, &[_]) = match (&*self.kty, self.crv.as_deref()) {
            _ if self.usage.as_ref().is_some_and(|usage| usage != "sig") => return None,
            _ if self.key_ops.as_ref().is_some_and(|all| all.iter().all(|it| it != "verify")) => return None,
            ("RSA", _) => (
                Ok(DecodingKey::from_rsa_raw_components(&number(n?)?, &number(e?)?)),
                &[RS256, RS384, RS512, PS256, PS384, PS512],
            ),
            ("EC", Some("P-256")) => (DecodingKey::from_ec_components(x?, y?), &[ES256]),
            ("EC", Some("P-384")) => (DecodingKey::from_ec_components(x?, y?), &[ES384]),
            ("OKP", Some("Ed25519")) => (DecodingKey::from_ed_components(x?), &[EdDSA]),
            _ => return None,
        };
        Some((key.ok()?, algorithms))
    }

    pub fn has_signed(&self, message: &str, signature: &str, with: Algorithm) -> bool {
        let Some((key, algorithms)) = self.decoded() else { return false };
        algorithms.contains(&with)
            && self.alg.as_deref().is_none_or(|name| algorithm(name) == Some(with))
            && jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key, with).unwrap_or(false)
    }
}

/// The supported keys of a set, sorted so that a shuffled set is no change. `None` if there are none.
#[cfg(not(madsim))]
pub(crate) fn supported(set: &serde_json::Value) -> Option<String> {
    let keys = set["keys"].as_array()?.iter().filter_map(|key| Key::deserialize(key).ok());
    let keys = std::collections::BTreeSet::from_iter(keys.filter(|key| key.decoded().is_some()));
    serde_json::to_string(&keys).ok().filter(|_| !keys.is_empty())
}
