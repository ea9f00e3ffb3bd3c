//! Passwords are set, described and used to log in.

use super::client::*;
use crate::KafkaOptions;
use balsa_access::{AccessChange, Kind, Mechanism, Operation, Verifier};
use balsa_server::arrival::Proof;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::Bytes;
use ring::{digest, hmac};

/// What a client makes of its password for SCRAM.
const SALTED: [u8; 32] = [9; 32];

fn by_tls(node: &ServingNode) -> Client {
    Client::with(node, KafkaOptions::default(), Proof::Anonymous)
}

fn upsertion(name: &str, mechanism: i8, iterations: i32) -> CredentialUpsertion {
    CredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password: SALTED.to_vec().into(),
    }
}

async fn alter(client: &mut Client, deletions: &[(&str, i8)], upsertions: Vec<CredentialUpsertion>) -> Vec<String> {
    let deletions =
        deletions.iter().map(|&(name, mechanism)| CredentialDeletion { name: name.into(), mechanism }).collect();
    let results = client.ask(AlterCredentialsRequest { deletions, upsertions }).await.results;
    results.iter().map(|result| format!("{} {}", result.user, result.error_code)).collect()
}

/// Name, code, and mechanisms with their iterations.
async fn described(client: &mut Client, users: Option<&[&str]>) -> Vec<String> {
    let users = users.map(|users| texts(users).into_iter().map(|name| UserName { name }).collect());
    let line = |user: &UserCredentials| {
        let passwords: Vec<_> = user.credential_infos.iter().map(|it| (it.mechanism, it.iterations)).collect();
        format!("{} {} {passwords:?}", user.user, user.error_code)
    };
    client.ask(DescribeCredentialsRequest { users }).await.results.iter().map(line).collect()
}

/// Rights are on. `ann` may describe the topic `t`, and has no password yet.
async fn guarded() -> ServingNode {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    node.allow_ann(&[(Operation::Describe, Kind::Topic, "t")]);
    node
}

async fn shake(client: &mut Client, version: i16, mechanism: &str) -> SaslHandshakeResponse {
    client.ask_in(version, SaslHandshakeRequest { mechanism: mechanism.into() }).await
}

/// The server's answer to a message of a mechanism, or its code.
async fn exchange(client: &mut Client, is_bare: bool, message: String) -> Result<String, i16> {
    let answer = if is_bare {
        client.send_bytes(message).await;
        client.receive_bytes().await
    } else {
        let answer = client.ask(SaslAuthenticateRequest { auth_bytes: message.into() }).await;
        (answer.error_code == NONE).then_some(answer.auth_bytes).ok_or(answer.error_code)?
    };
    Ok(String::from_utf8(answer.into()).unwrap())
}

/// The client's side of SCRAM-SHA-256 (RFC 7677).
async fn scram(client: &mut Client, is_bare: bool, salted: &[u8]) -> Result<(), i16> {
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    assert_eq!(shake(client, i16::from(!is_bare), "SCRAM-SHA-256").await.error_code, NONE);
    let challenge = exchange(client, is_bare, "n,,n=ann,r=abc".into()).await?;
    let last =
        format!("c=biws,{}", challenge.strip_suffix(",s=c2FsdA==,i=4096").expect("it names salt and iterations"));
    let (all, key) = (format!("n=ann,r=abc,{challenge},{last}"), sign(salted, "Client Key"));
    let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &all);
    let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(one, other)| one ^ other).collect();
    let servers = exchange(client, is_bare, format!("{last},p={}", BASE64_STANDARD.encode(proof))).await?;
    assert_eq!(servers, format!("v={}", BASE64_STANDARD.encode(sign(sign(salted, "Server Key").as_ref(), &all))));
    Ok(())
}

async fn assert_is_ann(client: &mut Client) {
    let topics = client.ask(metadata(&["t", "u"])).await.topics;
    assert_eq!((topics[0].error_code, topics[1].error_code), (NONE, TOPIC_AUTHORIZATION_FAILED));
    assert!(client.arrival.is_named());
}

#[tokio::test]
async fn the_first_password_makes_a_user_and_all_changes_of_one_user_count_or_none() {
    let node = ServingNode::among(1).await;
    let mut client = by_tls(&node);
    let new = vec![upsertion("ann", 1, 4_096), upsertion("bob", 2, 16_384), upsertion("ann", 2, 5_000)];
    assert_eq!(alter(&mut Client::of(&node), &[], new.clone()).await, ["ann 93", "bob 93"], "without TLS");
    assert_eq!(alter(&mut client, &[], new).await, ["ann 0", "bob 0"]);
    let refused = vec![
        upsertion("ann", 1, 6_000),
        upsertion("ann", 3, 4_096),
        upsertion("cy", 1, 4_095),
        upsertion("di", 1, 16_385),
    ];
    assert_eq!(
        alter(&mut client, &[("bob", 1), ("ed", 1)], refused).await,
        ["ann 33", "bob 91", "cy 93", "di 93", "ed 91"]
    );
    let both = ["ann 0 [(1, 4096), (2, 5000)]", "bob 0 [(2, 16384)]"];
    assert_eq!(described(&mut client, None).await, both);
    assert_eq!(described(&mut client, Some(&[])).await, both);
    assert_eq!(node.catalog().access().users().len(), 2);

    let kept = vec![upsertion("ann", 2, 5_000)];
    assert_eq!(alter(&mut client, &[("ann", 1), ("bob", 2)], kept).await, ["ann 0", "bob 0"]);
    assert_eq!(described(&mut client, None).await, ["ann 0 [(2, 5000)]"]);
    assert_eq!(
        described(&mut client, Some(&["bob", "cy", "ann"])).await,
        ["bob 91 []", "cy 91 []", "ann 0 [(2, 5000)]"]
    );
    assert_eq!(client.ask(DescribeQuotasRequest::default()).await.entries, Some(vec![]));
}

#[tokio::test]
async fn passwords_are_for_administrators() {
    let node = ServingNode::among(1).await;
    let mut ann = Client::who_may(&node, &[]);
    assert_eq!(alter(&mut ann, &[], vec![upsertion("ann", 1, 4_096)]).await, ["ann 31"]);
    let refused = ann.ask(DescribeCredentialsRequest::default()).await;
    assert_eq!((refused.error_code, refused.results), (CLUSTER_AUTHORIZATION_FAILED, vec![]));
}

#[tokio::test]
async fn a_salted_password_logs_in_by_scram_after_either_handshake_until_it_changes() {
    let node = guarded().await;
    let mut root = Client::with(&node, KafkaOptions::default(), Proof::Client("root".into()));
    assert_eq!(alter(&mut root, &[], vec![upsertion("ann", 1, 4_096)]).await, ["ann 0"]);
    let mut wrong = Client::of(&node);
    assert_eq!(scram(&mut wrong, false, &[8; 32]).await, Err(SASL_AUTHENTICATION_FAILED));
    assert_eq!(wrong.end().await, "wrong user name or password");

    for is_bare in [true, false] {
        let mut ann = Client::of(&node);
        ann.ask_in(0, ApiVersionsRequest::default()).await;
        assert!(!ann.arrival.is_named());
        assert_eq!(scram(&mut ann, is_bare, &SALTED).await, Ok(()));
        assert_is_ann(&mut ann).await;
        alter(&mut root, &[], vec![upsertion("ann", 1, 4_096), upsertion("ann", 2, 5_000 + i32::from(is_bare))]).await;
        ann.send(metadata(&[])).await;
        assert_eq!(ann.end().await, "the user was removed, or the password has changed; log in again");
    }
}

#[tokio::test]
async fn plain_is_offered_within_tls_alone_and_acts_for_nobody_else() {
    let node = guarded().await;
    let verifier = Verifier::from_password(Mechanism::Sha256, b"secret", b"salt", 4_096);
    node.change_rights_at_once(vec![AccessChange::SetVerifier("ann".into(), verifier)]);
    let (mut clear, offered) = (Client::of(&node), texts(&["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]));
    let refused = SaslHandshakeResponse { error_code: UNSUPPORTED_SASL_MECHANISM, mechanisms: offered[..2].into() };
    assert_eq!(shake(&mut clear, 1, "PLAIN").await, refused);
    assert!(clear.end().await.contains("an unsupported SASL mechanism"));

    for (message, is_right) in [
        ("\0ann\0secret", true),
        ("ann\0ann\0secret", true),
        ("root\0ann\0secret", false),
        ("\0ann\0wrong", false),
        ("ann\0secret", false),
    ] {
        let mut client = by_tls(&node);
        assert_eq!(
            shake(&mut client, 1, "PLAIN").await,
            SaslHandshakeResponse { error_code: NONE, mechanisms: offered.clone() }
        );
        let expected = is_right.then(String::new).ok_or(SASL_AUTHENTICATION_FAILED);
        assert_eq!(exchange(&mut client, false, message.into()).await, expected, "{message:?}");
        match is_right {
            true => assert_is_ann(&mut client).await,
            false => assert_ne!(client.end().await, ""),
        }
    }
}

/// Kafka's clients give up for good on `SASL_AUTHENTICATION_FAILED`, and connect again if they hear nothing.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_too_busy_to_check_a_password_does_not_call_it_wrong() {
    let node = guarded().await;
    let _busy = node.service.access().hold_passwords().await;
    let mut client = by_tls(&node);
    shake(&mut client, 1, "PLAIN").await;
    client.send(SaslAuthenticateRequest { auth_bytes: "\0ann\0secret".into() }).await;
    assert!(client.end().await.contains("password_checks"));
}

#[tokio::test]
async fn a_connection_logs_in_first_or_not_at_all() {
    let node = ServingNode::among(1).await;
    let mut late = Client::of(&node);
    late.ask(metadata(&[])).await;
    assert_eq!(shake(&mut late, 1, "SCRAM-SHA-256").await.error_code, ILLEGAL_SASL_STATE);
    assert_eq!(exchange(&mut late, false, String::new()).await, Err(ILLEGAL_SASL_STATE));

    let (mut other, mut long) = (Client::of(&node), Client::of(&node));
    shake(&mut other, 1, "SCRAM-SHA-512").await;
    other.send(metadata(&[])).await;
    shake(&mut long, 0, "SCRAM-SHA-512").await;
    long.send_bytes(Bytes::from(vec![b'n'; (64 << 10) + 1])).await;
    for client in [other, long] {
        assert_eq!(client.end().await, "the client sent another request during SASL authentication");
    }

    node.allow_ann(&[]);
    late.send(metadata(&[])).await;
    assert_eq!(late.end().await, "authentication is required, but the request has no credentials");
}

#[tokio::test]
async fn each_mechanism_of_scram_has_its_own_password_and_a_message_that_cannot_be_read_is_final() {
    let node = guarded().await;
    let mut root = Client::with(&node, KafkaOptions::default(), Proof::Client("root".into()));
    alter(&mut root, &[], vec![upsertion("ann", 1, 4_500), upsertion("ann", 2, 5_000)]).await;
    for (mechanism, ending) in [("SCRAM-SHA-256", ",s=c2FsdA==,i=4500"), ("SCRAM-SHA-512", ",s=c2FsdA==,i=5000")] {
        let [mut client, mut senseless] = [(); 2].map(|()| Client::of(&node));
        shake(&mut client, 1, mechanism).await;
        let challenge = exchange(&mut client, false, "n,,n=ann,r=abc".into()).await.unwrap();
        assert!(challenge.ends_with(ending), "{challenge}");
        shake(&mut senseless, 1, mechanism).await;
        let refused = senseless.ask(SaslAuthenticateRequest { auth_bytes: "hello".into() }).await;
        assert_eq!(
            (refused.error_code, refused.error_message),
            (SASL_AUTHENTICATION_FAILED, Some(senseless.end().await))
        );
    }
}

#[tokio::test]
async fn the_requests_of_a_login_have_64_kibibytes_at_most_and_need_no_room() {
    let node = guarded().await;
    // A handshake in version 0, and bytes that nobody reads.
    let padded = |len: usize| [&b"\0\x11\0\0\0\0\0\x4d\xff\xff\0\x0dSCRAM-SHA-256"[..], &vec![0; len - 25]].concat();
    let mut long = Client::of(&node);
    long.send_bytes(padded((64 << 10) + 1)).await;
    assert_eq!(long.end().await, "authentication is required, but the request has no credentials");

    let (mut client, _all_room) = (Client::of(&node), exhaust(&node.service.budgets().coordination));
    at_once(client.ask_in(0, ApiVersionsRequest::default())).await;
    client.send_bytes(padded(64 << 10)).await;
    assert_eq!(at_once(client.receive_bytes()).await[..6], [0, 0, 0, 77, 0, 0]);
    client.send_bytes(vec![b'n'; 64 << 10]).await;
    assert!(!client.end().await.contains("sent another request"), "it is read, and makes no sense to SCRAM");
}
