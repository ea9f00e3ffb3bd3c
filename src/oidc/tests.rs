//! Which tokens and URLs are accepted.

use super::*;
use balsa_access::{Issuer, IssuerOptions, Published, UNKNOWN_GROUPS};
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
    let mut wrapping = public("wrap", "sig");
    wrapping["key_ops"] = json!(["encrypt"]);
    let set = json!({"keys": [7, wrapping, {"kid": "shared", "kty": "oct", "k": "AA"}, public("one", "sig"), public("enc", "enc")]});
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
        ("groups", json!({"groups": [{"value": "g", "display": "G"}, UNKNOWN_GROUPS]})),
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
        (with_header(json!({"kid": "wrap"})), "UnknownKey"),
        (with_header(json!({"typ": "application/Logout+JWT"})), "Type"),
        (with(json!({"events": {"urn:logout": {}}})), "events"),
        (with(json!({"cnf": {"jkt": "a"}})), "cnf"),
        (with(json!({"aud": null, "client_id": "balsa"})), "--audience-claim"),
        (with(json!({"sub": "s".repeat(256)})), "sub"),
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
    for mark in ["email_verified", "xms_edov"] {
        let by_email = |is| verify(&with(json!({"email": "a@b", mark: is})), &issuer("email", "")).is_ok();
        assert_eq!([None, Some(true), Some(false)].map(by_email), [true, true, false]);
    }
}

#[test]
fn a_stored_issuer_of_a_public_provider_accepts_no_token_without_a_required_claim() {
    let public = balsa_common::wire::Issuer { url: "https://gitlab.com/".into(), ..(*issuer("sub", "groups")).clone() };
    let public = Issuer::try_from(public).unwrap();
    let claims = crate::claims::Claims(json!({"sub": "ann"}));
    assert_eq!(claims.check_required(&public), Err(TokenError::PublicProvider));
    let options = IssuerOptions { required_claims: vec!["sub=*".into()], ..IssuerOptions::default() };
    assert_eq!(claims.check_required(&public.with_options(options)), Ok(()));
}

#[test]
fn absent_groups_are_unknown_and_only_scopes_are_split() {
    let groups = |issuer: &Issuer, claims| verify(&token(json!({"typ": "at+jwt"}), claims, 1), issuer).unwrap().groups;
    let (plain, none) = (issuer("sub", "groups"), IssuerOptions { absent_groups_are_none: true, ..Default::default() });
    assert_eq!(groups(&plain, json!({})), [UNKNOWN_GROUPS.into()].into());
    assert_eq!(groups(&plain, json!({"groups": "a b"})), ["a b".into()].into());
    assert!(
        groups(&plain, json!({"groups": []})).is_empty() && groups(&plain.with_options(none), json!({})).is_empty()
    );
    assert!(groups(&issuer("sub", "scp"), json!({"scp": "a b", "sub": "s".repeat(255)})).contains("b"));
}

#[test]
fn an_issuer_can_require_claims_lock_users_out_and_take_a_client_for_the_audience() {
    let issuer = issuer("sub", "groups").with_options(IssuerOptions {
        required_claims: ["repo=a/*", "repo=b", "protected=true"].map(String::from).into(),
        locked_users: vec!["eve".into()],
        audience_claim: "client_id".into(),
        ..Default::default()
    });
    for (claims, is_accepted) in [
        (json!({"repo": "a/x", "protected": true}), true),
        (json!({"repo": ["c", "b"], "protected": "true", "aud": null, "client_id": "balsa"}), true),
        (json!({"repo": "b", "protected": true, "aud": "else", "client_id": "balsa"}), false),
        (json!({"repo": "b", "protected": true, "sub": "eve"}), false),
        (json!({"repo": "bb", "protected": true}), false),
        (json!({"repo": "b"}), false),
    ] {
        assert_eq!(verify(&token(json!({}), claims.clone(), 1), &issuer).is_ok(), is_accepted, "{claims}");
    }
    let by_email = IssuerOptions { required_claims: vec!["email=a@b".into()], ..Default::default() };
    let with_email = |is_verified| token(json!({}), json!({"email": "a@b", "email_verified": is_verified}), 1);
    let by_email = issuer.clone().with_options(by_email);
    assert_eq!([true, false].map(|it| verify(&with_email(it), &by_email).is_ok()), [true, false]);
    let closed = issuer.with_options(IssuerOptions { locked_users: vec!["*".into()], ..Default::default() });
    assert!(verify(&token(json!({}), json!({}), 1), &closed).is_err());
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
