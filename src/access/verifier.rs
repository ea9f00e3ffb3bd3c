//! Stored passwords: salted SCRAM verifiers (RFC 5802, 3), which also check plaintext passwords.
//!
//! As in Kafka, passwords are compared byte for byte, without normalization.

use balsa_common::wire;
use bytes::Bytes;
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use subtle::ConstantTimeEq;

/// For verifiers that are made here. Kafka's clients compute as many for each connection.
pub const ITERATIONS: u32 = 8_192;
/// Kafka's bounds.
pub const ITERATIONS_ALLOWED: RangeInclusive<u32> = 4_096..=16_384;
const SALT_BYTES_MAX: usize = 128;

/// Numbered as in Kafka.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mechanism {
    Sha256 = 1,
    Sha512 = 2,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    pub mechanism: Mechanism,
    pub salt: Bytes,
    pub iterations: u32,
    stored_key: Bytes,
    server_key: Bytes,
}

impl Mechanism {
    pub const ALL: [Mechanism; 2] = [Mechanism::Sha256, Mechanism::Sha512];

    #[must_use]
    pub fn from_number(number: u32) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| *mechanism as u32 == number)
    }

    /// Its name in SASL.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Sha256 => "SCRAM-SHA-256",
            Mechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// A client's proof over the messages of an exchange, and the one that it expects from the server.
    #[must_use]
    pub fn proofs(self, password: &[u8], salt: &[u8], iterations: u32, messages: &[u8]) -> (Vec<u8>, Bytes) {
        let salted = self.salted(password, salt, iterations);
        let verifier = Verifier::from_salted_password(self, &salted, salt, iterations);
        let (key, signature) = (self.sign(&salted, b"Client Key"), self.sign(&verifier.stored_key, messages));
        (key.iter().zip(signature).map(|(one, other)| one ^ other).collect(), self.sign(&verifier.server_key, messages))
    }

    fn salted(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut salted = vec![0; self.key_bytes()];
        let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(self.algorithms().1, rounds, salt, password, &mut salted);
        salted
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Mechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Mechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn key_bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref())
    }

    fn hash(self, bytes: &[u8]) -> Bytes {
        Bytes::copy_from_slice(digest::digest(self.algorithms().0.digest_algorithm(), bytes).as_ref())
    }
}

impl Verifier {
    /// Computes for some milliseconds, on purpose.
    #[must_use]
    pub fn from_password(mechanism: Mechanism, password: &[u8], salt: &[u8], iterations: u32) -> Verifier {
        Verifier::from_salted_password(mechanism, &mechanism.salted(password, salt, iterations), salt, iterations)
    }

    /// Kafka's tools salt a password before they send it.
    #[must_use]
    pub fn from_salted_password(mechanism: Mechanism, salted: &[u8], salt: &[u8], iterations: u32) -> Verifier {
        let stored_key = mechanism.hash(&mechanism.sign(salted, b"Client Key"));
        let server_key = mechanism.sign(salted, b"Server Key");
        Verifier { mechanism, salt: Bytes::copy_from_slice(salt), iterations, stored_key, server_key }
    }

    /// Takes as long as making the verifier did.
    #[must_use]
    pub fn accepts_password(&self, password: &[u8]) -> bool {
        let given = Verifier::from_password(self.mechanism, password, &self.salt, self.iterations);
        given.stored_key.ct_eq(&self.stored_key).into()
    }

    /// Checks a client's proof over the messages of an exchange, and returns the server's own.
    #[must_use]
    pub fn answer_proof(&self, messages: &[u8], proof: &[u8]) -> Option<Bytes> {
        let signature = self.mechanism.sign(&self.stored_key, messages);
        let client_key: Vec<u8> = signature.iter().zip(proof).map(|(one, other)| one ^ other).collect();
        let fits = bool::from(self.mechanism.hash(&client_key).ct_eq(&self.stored_key));
        (fits && proof.len() == signature.len()).then(|| self.mechanism.sign(&self.server_key, messages))
    }

    pub(super) fn to_wire(&self) -> wire::Verifier {
        let Verifier { salt, iterations, stored_key, server_key, .. } = self.clone();
        wire::Verifier { salt, iterations, stored_key, server_key }
    }

    pub(super) fn from_wire(mechanism: Mechanism, verifier: &wire::Verifier) -> Result<Verifier, String> {
        // Copies: a slice would keep its whole message.
        let [salt, stored_key, server_key] =
            [&verifier.salt, &verifier.stored_key, &verifier.server_key].map(|bytes| Bytes::copy_from_slice(bytes));
        let (iterations, key_bytes) = (verifier.iterations, mechanism.key_bytes());
        if !ITERATIONS_ALLOWED.contains(&iterations) {
            let (least, most) = ITERATIONS_ALLOWED.into_inner();
            return Err(format!("the SCRAM credential has {iterations} iterations; {least} to {most} are allowed"));
        }
        if !(1..=SALT_BYTES_MAX).contains(&salt.len()) || [stored_key.len(), server_key.len()] != [key_bytes; 2] {
            return Err(format!(
                "a SCRAM credential needs a salt of 1 to {SALT_BYTES_MAX} bytes and keys of {key_bytes} bytes"
            ));
        }
        Ok(Verifier { mechanism, salt, iterations, stored_key, server_key })
    }
}

/// Shows no key.
impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.mechanism.name())
    }
}
