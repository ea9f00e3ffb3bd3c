//! The server's side of SCRAM (RFC 5802, RFC 7677), without channel binding, as Kafka speaks it.
//!
//! ```text
//! client   n,,n=USER,r=NONCE
//! server   r=NONCE+OURS,s=SALT,i=ITERATIONS
//! client   c=biws,r=NONCE+OURS,p=PROOF
//! server   v=PROOF
//! ```

use super::caller::{Credential, Identity};
use super::login::verifier_of;
use super::AccessControl;
use crate::service::{Cause, Service, ServiceError};
use balsa_access::{Mechanism, Verifier};
use balsa_common::ids::Revision;
use base64::prelude::{Engine, BASE64_STANDARD};

/// An exchange that waits for the client's proof.
pub struct Scram {
    first: ClientFirst,
    verifier: Verifier,
    /// `None`: there is no such user.
    password_revision: Option<Revision>,
    /// Both sides' nonces.
    nonce: String,
}

struct ClientFirst {
    /// What stands before the user's name, and the rest.
    header: String,
    bare: String,
    user: String,
    nonce: String,
}

impl ClientFirst {
    fn parse(message: &[u8]) -> Option<ClientFirst> {
        let mut parts = std::str::from_utf8(message).ok()?.splitn(3, ',');
        let (binding, acts_as, bare) = (parts.next()?, parts.next()?, parts.next()?);
        let mut attributes = bare.split(',');
        let (user, nonce) = (attributes.next()?.strip_prefix("n=")?, attributes.next()?.strip_prefix("r=")?);
        let acts_as_itself = acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(user);
        (["n", "y"].contains(&binding) && acts_as_itself && !nonce.is_empty()).then(|| ClientFirst {
            header: format!("{binding},{acts_as},"),
            bare: bare.to_owned(),
            user: user.replace("=2C", ",").replace("=3D", "="),
            nonce: nonce.to_owned(),
        })
    }
}

impl Scram {
    /// The server's first message.
    #[must_use]
    pub fn challenge(&self) -> String {
        format!("r={},s={},i={}", self.nonce, BASE64_STANDARD.encode(&self.verifier.salt), self.verifier.iterations)
    }

    /// The server's last message, if the client's is right.
    fn answer(&self, message: &[u8]) -> Option<String> {
        let (signed, proof) = std::str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = signed.split(',');
        let (header, nonce) = (attributes.next()?.strip_prefix("c=")?, attributes.next()?.strip_prefix("r=")?);
        // Older releases of librdkafka write their own nonce twice.
        if header != BASE64_STANDARD.encode(&self.first.header) || !nonce.ends_with(&self.nonce) {
            return None;
        }
        let messages = format!("{},{},{signed}", self.first.bare, self.challenge());
        let ours = self.verifier.answer_proof(messages.as_bytes(), &BASE64_STANDARD.decode(proof).ok()?)?;
        Some(format!("v={}", BASE64_STANDARD.encode(ours)))
    }
}

impl AccessControl<'_> {
    /// Takes a client's first message.
    ///
    /// # Errors
    /// If it can't be read. An unknown user fails at the end, as a wrong password does.
    pub fn begin_scram(self, mechanism: Mechanism, message: &[u8]) -> Result<Scram, ServiceError> {
        let unreadable = || {
            Cause::Invalid("the first SCRAM message is malformed, or its authorization id names another user".into())
        };
        let first = ClientFirst::parse(message).ok_or_else(unreadable)?;
        let (verifier, password_revision) = verifier_of(&self.applied_access(), &first.user, Some(mechanism));
        let nonce = format!("{}{:x}", first.nonce, u128::from_le_bytes(self.service.new_secret()));
        Ok(Scram { first, verifier, password_revision, nonce })
    }

    /// Takes its proof. Returns the service for that user, and the server's own proof.
    ///
    /// # Errors
    /// `Unauthenticated` if it is wrong.
    pub fn finish_scram(self, scram: &Scram, message: &[u8]) -> Result<(Service, String), ServiceError> {
        let name = scram.first.user.as_str();
        let (identity, answer) = match scram.answer(message).zip(scram.password_revision) {
            Some((answer, revision)) => (Identity::User(name.into(), Credential::Password(revision)), answer),
            None => (self.wrong_password(name), String::new()),
        };
        Ok((self.logged_in(identity)?, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use ring::{digest, hmac};

    #[test]
    fn the_exchange_of_rfc_7677_succeeds_and_no_changed_one_does() {
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let messages = [b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO".to_vec(), last.into_bytes()];
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let verifier = Verifier::from_password(Mechanism::Sha256, b"pencil", &salt, 4_096);
        let exchange = |[first, last]: &[Vec<u8>; 2]| {
            let (first, verifier) = (ClientFirst::parse(first)?, verifier.clone());
            Scram { first, verifier, password_revision: None, nonce: nonce.into() }.answer(last)
        };
        assert_eq!(exchange(&messages).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let mut changed = messages.clone();
            let message = &mut changed[rng.gen_range(0..2)];
            let at = rng.gen_range(0..message.len());
            match rng.gen_range(0..3) {
                0 => message[at] ^= rng.gen_range(1..=255),
                1 => message.insert(at, b",=a"[rng.gen_range(0..3)]),
                _ => message.truncate(at),
            }
            assert_eq!(exchange(&changed), None, "{changed:?}");
        }
    }

    #[test]
    fn a_first_message_has_a_nonce_binds_no_channel_escapes_its_name_and_acts_for_no_other() {
        let user = |message: &str| ClientFirst::parse(message.as_bytes()).map(|first| first.user);
        assert_eq!([user("p=tls-unique,,n=ann,r=x"), user("n,,n=ann,r=")], [None, None]);
        assert_eq!(user("y,,n=ann,r=x").unwrap(), "ann");
        assert_eq!(user("n,,n=a=2Cb=3D2C,r=x").unwrap(), "a,b=2C");
        assert_eq!((user("n,a=ann,n=ann,r=x"), user("n,a=root,n=ann,r=x")), (Some("ann".into()), None));
    }

    #[test]
    fn a_right_proof_counts_only_with_the_header_and_the_nonce_of_its_exchange() {
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
        let verifier = Verifier::from_salted_password(Mechanism::Sha256, b"salted", b"salt", 4_096);
        let first = ClientFirst::parse(b"n,,n=ann,r=abc").unwrap();
        let scram = Scram { first, verifier, password_revision: None, nonce: "abc123".into() };
        for (last, counts) in [
            ("c=biws,r=abc123", true),
            ("c=biws,r=abcabc123", true),
            ("c=eSws,r=abc123", false),
            ("c=biws,r=abc", false),
        ] {
            let (all, key) = (format!("n=ann,r=abc,{},{last}", scram.challenge()), sign(b"salted", "Client Key"));
            let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &all);
            let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(one, other)| one ^ other).collect();
            let message = format!("{last},p={}", BASE64_STANDARD.encode(proof));
            assert_eq!(scram.answer(message.as_bytes()).is_some(), counts, "{last}");
        }
    }
}
