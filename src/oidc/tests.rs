//! Which tokens and URLs are accepted.

use super::*;
use balsa_common::access::{Issuer, Published};
use balsa_common::ids::TimestampMs;
use balsa_common::wire;
use base64::prelude::{Engine, BASE64_URL_SAFE_NO_PAD as BASE64};
use rand::{rngs::StdRng, Rng, SeedableRng};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{json, Value};

const URL: &str = "https://login.microsoftonline.com/tenant/v2.0";

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn issuer(user_claim: &str, groups_claim: &str) -> Issuer {
    let public = |id, usage| json!({"kid": id, "use": usage, "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key(1).public_key())});
    let set =
        json!({"keys": [7, {"kid": "shared", "kty": "oct", "k": "AA"}, public("one", "sig"), public("enc", "enc")]});
    let published = Some(Published { keys: keys::supported(&set).unwrap(), ..Default::default() });
    let [name, url, user_claim, groups_claim] = ["corp", URL, user_claim, groups_claim].map(String::from);
    let audiences = vec!["other".into(), "balsa".into()];
    wire::Issuer { name, url, audiences, user_claim, groups_claim, published, ..Default::default() }.try_into().unwrap()
}

/// A valid token, except for these members. Null removes one.
fn token(header: Value, claims: Value, signer: u8) -> String {
    let valid = [json!({"alg": "EdDSA", "kid": "one"}), json!({"iss": URL, "aud": "balsa", "sub": "ann", "exp": 200})];
    let parts = valid.into_iter().zip([header, claims]).map(|(mut part, changes)| {
        part.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        part.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        BASE64.encode(part.to_string())
    });
    let message = Vec::from_iter(parts).join(".");
    format!("{message}.{}", BASE64.encode(key(signer).sign(message.as_bytes())))
}

fn verify(token: &str, issuer: &Issuer) -> Result<Verified, TokenError> {
    Jwt::parse(token)?.verify(issuer, TimestampMs(100_000))
}

#[test]
fn the_known_variations_are_accepted() {
    for (claim, claims) in [
        ("groups", json!({"groups": ["g"], "iss": "https://sts.windows.net/tenant/", "nbf": 160, "exp": 100.5})),
        ("realm_access.roles", json!({"realm_access": {"roles": ["g"]}, "aud": ["account", "balsa"]})),
        ("kubernetes.io.namespace", json!({"kubernetes": {}, "kubernetes.io": {"namespace": "g"}})),
        ("https://example.org/groups", json!({"https://example.org/groups": ["g"], "exp": 1e300})),
    ] {
        let verified = verify(&token(json!({"kid": null}), claims, 1), &issuer("sub", claim)).unwrap();
        assert_eq!((&*verified.user, verified.groups), ("corp:ann", ["g".into()].into()), "{claim}");
    }
}

#[test]
fn each_fault_is_refused_with_its_reason() {
    let (with_header, with) = (|it| token(it, json!({}), 1), |it| token(json!({}), it, 1));
    let own_key =
        json!({"kid": null, "jwk": {"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key(2).public_key())}});
    for (token, reason) in [
        (with_header(json!({"alg": "none"})), "Algorithm"),
        (with_header(json!({"alg": "HS256", "kid": "shared"})), "Algorithm"),
        (with_header(json!({"alg": "RS256"})), "Signature"),
        (with_header(json!({"kid": "enc"})), "UnknownKey"),
        (with_header(json!({"crit": ["b64"]})), "Critical"),
        (token(own_key, json!({}), 2), "UnknownKey"),
        (token(json!({}), json!({"aud": "else"}), 2), "Signature"),
        (with(json!({"iss": "https://sts.windows.net/another/"})), "UnknownIssuer"),
        (with(json!({"iss": [URL]})), "iss"),
        (with(json!({"aud": null})), "Audience"),
        (with(json!({"aud": ["balsa2"]})), "Audience"),
        (with(json!({"exp": 100})), "Expired"),
        (with(json!({"exp": null})), "exp"),
        (with(json!({"nbf": "999"})), "nbf"),
        (with(json!({"nbf": 161})), "Early"),
        (with(json!({"sub": ""})), "sub"),
        (with(json!({"sub": "ann\nops"})), "sub"),
        (with(json!({"groups": {"a": 1}})), "groups"),
        (with(json!({"_claim_names": {"groups": "src1"}})), "groups"),
        (with(json!({"groups": vec!["group"; 4_000]})), "TooLong"),
        ("opaque".into(), "Malformed"),
    ] {
        let error = verify(&token, &issuer("sub", "groups")).expect_err(reason);
        assert!(format!("{error:?}").contains(reason), "{reason}: {error}");
    }
    let by_email = |is| verify(&with(json!({"email": "a@b", "email_verified": is})), &issuer("email", "")).is_ok();
    assert_eq!([None, Some(true), Some(false)].map(by_email), [true, true, false]);
}

#[test]
fn no_edit_leaves_a_token_valid() {
    let (valid, issuer) = (token(json!({}), json!({}), 1), issuer("sub", "groups"));
    for seed in 0..2_000 {
        let (rng, mut edited) = (&mut StdRng::seed_from_u64(seed), valid.clone());
        let at = rng.gen_range(0..valid.len());
        let end = [at, at + 1, valid.len()][rng.gen_range(0..3)];
        edited.replace_range(at..end, ["", ".", "=", "é", "A", "x", "_"][rng.gen_range(0..7)]);
        assert_eq!(verify(&edited, &issuer).is_ok(), edited == valid, "seed {seed}");
    }
}

#[test]
fn plain_http_is_allowed_only_on_loopback() {
    for url in ["https://example.org", "http://localhost:1/a", "http://127.0.0.2", "http://[::1]"] {
        assert!(https::secure_url(url).is_ok(), "{url}");
    }
    for url in ["http://example.org", "http://localhost@example.org", "http://127.0.0.1.example.org", "file:///a", "a"]
    {
        assert!(https::secure_url(url).is_err(), "{url}");
    }
}
