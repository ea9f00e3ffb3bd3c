//! Tokens: a user name, the revision of its password and an expiry time, signed with the catalog's secret. Any node can
//! verify a token.
//!
//! ```text
//! base64url( signature [32] | revision u64 | end u64 | name )
//! ```

use balsa_access::TokenId;
use balsa_common::ids::{Revision, TimestampMs};
use base64::prelude::{Engine, BASE64_URL_SAFE_NO_PAD};
use std::sync::Arc;

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Token {
    pub user: Arc<str>,
    pub password_revision: Revision,
    pub ends: TimestampMs,
}

/// A keyed hash for one purpose. Clients choose what is hashed for other purposes, and see some of the results. Hashes
/// compare in constant time.
pub(super) fn sign(secret: &[u8; 32], purpose: &str, bytes: &[u8]) -> blake3::Hash {
    blake3::Hasher::new_keyed(secret).update(purpose.as_bytes()).update(&[0]).update(bytes).finalize()
}

/// Identifies a token by the part that is signed: some signatures can be changed and still verify.
pub(super) fn id_of(signed: &[u8], expires: TimestampMs) -> TokenId {
    let digest = *blake3::hash(signed).as_bytes().first_chunk().expect("a hash has 32 bytes");
    TokenId { expires, digest: u64::from_le_bytes(digest) }
}

impl Token {
    pub fn id(&self) -> TokenId {
        id_of(&self.claims(), self.ends)
    }

    fn claims(&self) -> Vec<u8> {
        [&self.password_revision.0.to_le_bytes(), &self.ends.0.to_le_bytes(), self.user.as_bytes()].concat()
    }

    pub fn signature(&self, secret: &[u8; 32]) -> blake3::Hash {
        sign(secret, "token", &self.claims())
    }

    pub fn to_text(&self, secret: &[u8; 32]) -> String {
        BASE64_URL_SAFE_NO_PAD.encode([&self.signature(secret).as_bytes()[..], &self.claims()].concat())
    }

    /// What a text claims, and the signature that it comes with. Nothing is checked.
    pub(crate) fn from_text(text: &str) -> Option<(Token, blake3::Hash)> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (signature, rest) = bytes.split_first_chunk()?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (ends, user) = rest.split_first_chunk()?;
        let token = Token {
            user: std::str::from_utf8(user).ok()?.into(),
            password_revision: Revision(u64::from_le_bytes(*revision)),
            ends: TimestampMs(u64::from_le_bytes(*ends)),
        };
        Some((token, blake3::Hash::from_bytes(*signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_counts_under_its_own_secret_and_with_no_letter_changed() {
        let token = Token { user: "ann".into(), password_revision: Revision(4), ends: TimestampMs(9) };
        let check = |text: &str, secret| {
            Token::from_text(text).filter(|(token, given)| token.signature(secret) == *given).map(|(token, _)| token)
        };
        let text = token.to_text(&[1; 32]);
        assert_eq!((check(&text, &[1; 32]), check(&text, &[2; 32])), (Some(token), None));
        for at in 0..text.len() {
            let changed = [&text[..at], if &text[at..=at] == "A" { "B" } else { "A" }, &text[at + 1..]].concat();
            assert_eq!((check(&changed, &[1; 32]), check(&text[..at], &[1; 32])), (None, None));
        }
    }

    /// A token may outlive the program that issued it.
    #[test]
    fn a_token_keeps_its_layout() {
        let claims = b"\x04\0\0\0\0\0\0\0\x09\x01\0\0\0\0\0\0ann";
        let signature = blake3::keyed_hash(&[1; 32], &[&b"token\0"[..], claims].concat());
        let token = Token { user: "ann".into(), password_revision: Revision(4), ends: TimestampMs(265) };
        assert_eq!(
            token.to_text(&[1; 32]),
            BASE64_URL_SAFE_NO_PAD.encode([&signature.as_bytes()[..], claims].concat())
        );
    }
}
