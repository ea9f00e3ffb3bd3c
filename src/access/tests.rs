//! Which names a right covers, which operations it implies, and what can't be granted or kept.

use super::*;
use balsa_common::ids::NodeId;
use balsa_common::limits::{RIGHT_NAME_BYTES_MAX, USER_NAME_BYTES_MAX};
use balsa_common::wire;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::Bytes;
use Operation::{All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};

fn prefix(prefix: &'static [u8]) -> Names {
    Names::Prefix(Bytes::from_static(prefix))
}

fn range(start: &'static str, end: Option<&'static str>) -> Names {
    Names::Range(start.into(), end.map(Bytes::from))
}

#[test]
fn a_range_of_etcd_has_one_form_and_is_given_back_as_it_came() {
    let cases: [(&[u8], &[u8], Names); 7] = [
        (b"a", b"", Names::one("a")),
        (b"\0", b"\0", Names::ALL),
        (b"a/", b"a0", prefix(b"a/")),
        (b"a\xff", b"b", prefix(b"a\xff")),
        (b"\xff", b"\0", prefix(b"\xff")),
        (b"a", b"\0", range("a", None)),
        (b"a", b"c", range("a", Some("c"))),
    ];
    for (start, end, names) in cases {
        assert_eq!(names.to_range(), (start.into(), end.into()));
        assert_eq!(Names::from_range(start, end), names);
    }
}

#[test]
fn ranges_are_half_open() {
    let names = range("b", Some("d"));
    assert_eq!(["a~", "b", "c~", "d"].map(|name| names.contains(name.as_bytes())), [false, true, true, false]);
    for (other, overlaps) in [
        (range("a", Some("b")), false),
        (range("a", None), true),
        (prefix(b"c"), true),
        (prefix(b"d"), false),
        (Names::one("b"), true),
    ] {
        assert_eq!([names.overlaps(&other), other.overlaps(&names)], [overlaps; 2], "{other}");
    }
}

#[test]
fn names_are_covered_by_parts_that_leave_no_gap() {
    let wanted = range("b", Some("e"));
    for (names, parts, is_covered) in [
        (&wanted, vec![range("c", Some("e")), prefix(b"b")], true),
        (&wanted, vec![range("a", Some("d")), prefix(b"b"), range("c", None)], true),
        (&wanted, vec![prefix(b"b"), prefix(b"d")], false),
        (&wanted, vec![range("b", Some("d~"))], false),
        (&wanted, vec![range("b\0", None)], false),
        (&wanted, vec![range("b\0", None), Names::one("b")], true),
        (&range("b", None), vec![range("a", Some("z"))], false),
        (&Names::ALL, vec![range("\0", Some("m")), range("m", None)], true),
        (&prefix(b"b"), vec![Names::one("b")], false),
        (&Names::one("b"), vec![], false),
    ] {
        assert_eq!(names.is_covered_by(parts.iter()), is_covered, "{names} by {parts:?}");
    }
}

#[test]
fn operations_imply_each_other_as_in_kafka_and_denials_do_not() {
    let all = [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
    for (operation, allowed) in [
        (All, &all[..]),
        (Read, &[Read, Describe]),
        (Write, &[Write, Describe]),
        (Create, &[Create]),
        (Delete, &[Delete, Describe]),
        (Alter, &[Alter, Describe]),
        (Describe, &[Describe]),
        (DescribeConfigs, &[DescribeConfigs]),
        (AlterConfigs, &[DescribeConfigs, AlterConfigs]),
    ] {
        let right = |denies| Right { subject: Subject::AllUsers, permission: Permission::cluster(operation), denies };
        for wanted in all {
            let expected = [allowed.contains(&wanted), false, false, operation == All || operation == wanted];
            let [allowing, denying] = [false, true].map(right);
            let found =
                [allowing.allows(wanted), allowing.forbids(wanted), denying.allows(wanted), denying.forbids(wanted)];
            assert_eq!(found, expected, "{operation} for {wanted}");
        }
    }
}

#[test]
fn a_right_that_means_nothing_can_not_be_granted() {
    let long = |bytes| Bytes::from(vec![b'x'; bytes]);
    for (kind, names, operation, fault) in [
        (Kind::Topic, Names::One(long(RIGHT_NAME_BYTES_MAX)), Read, ""),
        (Kind::Topic, Names::One(long(RIGHT_NAME_BYTES_MAX + 1)), Read, "in a permission can be at most"),
        (
            Kind::Keys,
            Names::Range("a".into(), Some(long(RIGHT_NAME_BYTES_MAX + 1))),
            Read,
            "in a permission can be at most",
        ),
        (Kind::Unspecified, Names::ALL, Read, "needs a resource type and an operation"),
        (Kind::Topic, Names::ALL, Operation::Unspecified, "needs a resource type and an operation"),
        (Kind::Cluster, Names::ALL, Alter, ""),
        (Kind::Cluster, prefix(b"c"), Alter, "cannot have a resource name"),
        (Kind::Group, Names::one(""), Read, "the resource name in a permission is empty"),
        (Kind::Keys, range("b", Some("b")), Read, "the key range in a permission is empty"),
        (Kind::Keys, range("b", Some("d")), Write, ""),
        (Kind::Keys, prefix(b"\xff"), Read, ""),
        (Kind::Keys, Names::ALL, All, "keys support only the operations read and write"),
        (Kind::Topic, range("b", Some("d")), Read, "only permissions on keys can have a range"),
        (Kind::Topic, prefix(b"\xff"), Read, "is not valid UTF-8"),
    ] {
        let right =
            Right { subject: Subject::AllUsers, permission: Permission { kind, names, operation }, denies: false };
        let found = AccessChange::Grant(right).check().err().unwrap_or_default();
        assert!(found.contains(fault) && found.is_empty() == fault.is_empty(), "{fault:?}: {found:?}");
    }
}

#[test]
fn every_name_in_a_change_is_checked() {
    let (longest, good) = ("x".repeat(USER_NAME_BYTES_MAX), || "good".into());
    for name in [&*longest, &format!("{longest}x"), "", "*", "a\nb"] {
        for change in [
            AccessChange::AddUser(name.into()),
            AccessChange::RemoveUser(name.into()),
            AccessChange::RemoveVerifier(name.into(), Mechanism::Sha512),
            AccessChange::SetVerifier(name.into(), salted(Mechanism::Sha256)),
            AccessChange::AddRole(name.into()),
            AccessChange::RemoveRole(name.into()),
            AccessChange::Assign { user: name.into(), role: good() },
            AccessChange::Assign { user: good(), role: name.into() },
            AccessChange::Unassign { user: name.into(), role: good() },
            AccessChange::Unassign { user: good(), role: name.into() },
        ] {
            assert_eq!(change.check().is_ok(), name == longest, "{change}");
        }
    }
    let subjects = ["User:*", "User:a:b", "Role:r", "Role:*", "Group:g", "ann"].map(|text| text.parse().ok());
    let known = [Subject::AllUsers, Subject::User("a:b".into()), Subject::Role("r".into())].map(Some);
    assert_eq!(subjects[..], [known, [None, None, None]].concat());
}

#[test]
fn a_verifier_is_kept_only_within_kafkas_bounds() {
    for (iterations, salt_bytes, is_kept) in [
        (4_095, 16, false),
        (4_096, 1, true),
        (16_384, 128, true),
        (16_385, 16, false),
        (4_096, 0, false),
        (4_096, 129, false),
    ] {
        let verifier = Verifier::from_salted_password(Mechanism::Sha512, b"salted", &vec![1; salt_bytes], iterations);
        assert!(Verifier::from_wire(Mechanism::Sha256, &verifier.to_wire()).is_err(), "its keys are too long");
        assert_eq!(
            AccessChange::SetVerifier("ann".into(), verifier).check().is_ok(),
            is_kept,
            "{iterations}, {salt_bytes}"
        );
    }
}

/// RFC 7677, 3.
#[test]
fn a_proof_is_answered_as_in_the_standard_and_only_if_it_is_exact() {
    let bytes = |text: &str| BASE64_STANDARD.decode(text).unwrap();
    let (salt, nonce) = ("W22ZaJ0SNY7soEsUEjb6gQ==", "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let messages = format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}");
    let verifier = Verifier::from_password(Mechanism::Sha256, b"pencil", &bytes(salt), 4_096);
    let proof = bytes("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    let answer = |proof: &[u8]| verifier.answer_proof(messages.as_bytes(), proof);
    assert_eq!(answer(&proof).unwrap(), bytes("6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
    assert_eq!([answer(&[&proof[..], &[0]].concat()), answer(&proof[..31]), answer(&[0; 32])], [None, None, None]);
    assert!(verifier.accepts_password(b"pencil") && !verifier.accepts_password(b"Pencil"));
}

fn right(names: Names, denies: bool) -> Right {
    Right { subject: Subject::Role("r".into()), permission: Permission::keys(Write, names), denies }
}

#[test]
fn a_change_is_the_same_behind_the_wire_and_says_what_it_does() {
    let (user, role) = (|| "u".into(), || "r".into());
    let verifier = Verifier::from_salted_password(Mechanism::Sha512, b"salted", b"salt", 4_096);
    for (change, text) in [
        (AccessChange::AddUser(user()), "add user u"),
        (AccessChange::RemoveUser(user()), "remove user u"),
        (AccessChange::SetVerifier(user(), verifier), "set password of u for SCRAM-SHA-512"),
        (AccessChange::RemoveVerifier(user(), Mechanism::Sha256), "remove password of u for SCRAM-SHA-256"),
        (AccessChange::AddRole(role()), "add role r"),
        (AccessChange::RemoveRole(role()), "remove role r"),
        (AccessChange::Assign { user: user(), role: role() }, "give role r to u"),
        (AccessChange::Unassign { user: user(), role: role() }, "take role r from u"),
        (AccessChange::Grant(right(prefix(b"a"), true)), "grant that Role:r may not write keys 'a*'"),
        (AccessChange::Grant(right(Names::one("a\x1b"), false)), r"grant that Role:r may write keys 'a\x1b'"),
        (AccessChange::Revoke(right(range("a", None), false)), "revoke that Role:r may write keys '[a,)'"),
        (AccessChange::Revoke(right(range("a", Some("c")), true)), "revoke that Role:r may not write keys '[a,c)'"),
        (AccessChange::SwitchKeys(true), "switch permissions on keys on"),
        (AccessChange::SwitchRest(false), "switch permissions on topics, groups and the cluster off"),
    ] {
        assert_eq!(change.to_string(), text);
        assert_eq!(wire::AccessChange::from(&change).try_into(), Ok(change));
    }
}

#[test]
fn a_password_is_set_for_both_mechanisms() {
    let changes = AccessChange::set_password("u", b"secret", [3; 16]);
    let told = changes.map(|change| match change {
        AccessChange::SetVerifier(_, new) => (new.mechanism, new.iterations, new.accepts_password(b"secret"), new.salt),
        other => panic!("{other}"),
    });
    assert_eq!(told, Mechanism::ALL.map(|mechanism| (mechanism, 8_192, true, Bytes::from_static(&[3; 16]))));
}

#[test]
fn refusals_are_the_same_behind_the_wire() {
    let refusal = |user: Option<&str>| Refusal {
        user: user.map(Into::into),
        host: "h".into(),
        permission: Permission::cluster(Alter),
    };
    let counts = [(refusal(None), 2), (refusal(Some("u")), 3)].into();
    let sent = Refusals { counts, unlisted: 4, silent_nodes: vec![NodeId(5)] };
    let came = Refusals::from(wire::ListRefusalsResponse::from(sent.clone()));
    assert_eq!((came.counts, came.unlisted, came.silent_nodes), (sent.counts, sent.unlisted, sent.silent_nodes));
}

fn salted(mechanism: Mechanism) -> Verifier {
    Verifier::from_salted_password(mechanism, b"salted", b"salt", 4_096)
}

#[test]
fn a_message_with_an_unknown_mechanism_a_short_key_or_a_bad_right_is_no_change() {
    use wire::access_change::{Change, SetVerifier};
    let set = |mechanism, verifier| Change::SetVerifier(SetVerifier { user: "u".into(), mechanism, verifier });
    let (good, short) = (|| salted(Mechanism::Sha256).to_wire(), || Bytes::from_static(&[1; 31]));
    let of_nobody = wire::Right { subject: "User:".into(), ..(&right(Names::ALL, false)).into() };
    let is_change = |change| AccessChange::try_from(wire::AccessChange { change }).is_ok();
    assert!(is_change(Some(set(1, Some(good())))) && !is_change(None));
    for change in [
        set(0, Some(good())),
        set(3, None),
        set(1, Some(wire::Verifier { stored_key: short(), ..good() })),
        set(1, Some(wire::Verifier { server_key: short(), ..good() })),
        Change::Grant(of_nobody.clone()),
        Change::Revoke(of_nobody),
        Change::Revoke((&right(Names::one(""), false)).into()),
    ] {
        assert!(!is_change(Some(change.clone())), "{change:?}");
    }
}

#[test]
fn a_right_on_the_cluster_needs_no_prefix_and_one_from_the_empty_key_on_covers_all() {
    let (kind, operation) = (Kind::Cluster as i32, AlterConfigs as i32);
    let permission = Permission::from(wire::Permission { kind, operation, ..Default::default() });
    assert_eq!((permission.to_string().as_str(), permission.check()), ("alter-configs cluster", Ok(())));
    assert_eq!(Names::from_range(b"", b"\0"), Names::ALL);
    assert_eq!(Names::One(Bytes::from_static(b"\xffa")).to_string(), r"\xffa");
}

/// The keys are those that Python's `hashlib` computes.
#[test]
fn a_verifier_for_sha_512_has_the_keys_of_the_standard_and_never_shows_them() {
    let verifier = Verifier::from_password(Mechanism::Sha512, b"pencil", b"salt", 4_096);
    let wire::Verifier { stored_key, server_key, .. } = verifier.to_wire();
    let expected = [
        "/0HobAjy5SWocoXto9Y01mm66KtsLls+Ca0AFKaR+rnrJlVwYv+XjuAR2bI+a4dDffNmz3zUyHR9+Sd9Bn/TMA==",
        "oghwiUlz2cdgskC3qVBg8eY1ErXyG4HxXs/plsFjtkjRr0Ey6qLmOz6JtGuxWSvu5fU2wuEAWVRSHPNyeBmWKQ==",
    ];
    assert_eq!([stored_key, server_key].map(|key| BASE64_STANDARD.encode(key)), expected);
    assert_eq!(format!("{verifier:?}"), "SCRAM-SHA-512");
}

#[test]
fn only_a_range_has_an_end_on_the_wire_and_names_in_any_script_are_shown_as_they_are() {
    let sent = |names| wire::Permission::from(&Permission::keys(Read, names));
    let sent = [Names::one("a"), prefix(b"a"), range("a", Some("c"))].map(sent);
    assert_eq!(sent.map(|one| (one.is_prefix, one.end)), [(false, "".into()), (true, "".into()), (false, "c".into())]);
    assert_eq!(Names::one("gr\u{fc}n").to_string(), "gr\u{fc}n");
}
