//! Tokens of identity providers, on every protocol.

use super::caller::{base64, Caller, Kafka};
use super::cases::kafka::{batch, fetch, reading_acl};
use super::provider::{in_seconds, Provider};
use super::streams::{code_of, open};
use crate::support::secure::{Secure, ADMINISTRATOR};
use crate::support::{expect, json_lines, printed, said, wait_for, wait_until, Cluster, Scratch, BALSA};
use balsa::client::{Client, Tls};
use balsa::kafka::apis::{CREATE_ACLS, FETCH};
use balsa::kafka::errors::SASL_AUTHENTICATION_FAILED;
use balsa::kafka::messages::{CreateAclsResponse, FetchResponse};
use futures::future::join_all;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};
use std::time::Instant;
use tonic::Code;

const RECORDS: &str = "/topics/orders/records";

async fn start(name: &str, nodes: u32) -> (Secure, Provider) {
    let (secure, provider) = (Secure::start(name, nodes, "one_address = true"), Provider::start().await);
    secure.administer("topic create orders");
    secure.administer("append orders first");
    secure.administer("kv put /app/leader 1");
    secure.administer("role add apps");
    secure.administer("grant role:apps read,write topic orders keys /app/*");
    secure.administer(&format!("issuer add corp --url {} --audience balsa --role devs=apps", provider.url));
    (secure, provider)
}

async fn bearer(secure: &Secure, node: usize, token: &str) -> Caller {
    Caller::at(secure, node, "").await.with_authorization(&format!("Bearer {token}"))
}

async fn status(secure: &Secure, node: usize, token: &str) -> u16 {
    bearer(secure, node, token).await.http("/token", Some(&json!({}))).await.0
}

fn with_token(secure: &Secure, token: &str, line: &str) -> Output {
    secure.balsa_at(&secure.cluster.servers()[0], "", &format!("--token-file - {line}"), token.as_bytes())
}

/// The error code of a fetch; `None` if the connection closes.
async fn fetched(kafka: &mut Kafka) -> Option<i16> {
    Some(kafka.ask::<FetchResponse>(FETCH, &fetch(&["orders"])).await?.responses[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_protocol_accepts_a_token_with_500_groups_and_refuses_invalid_ones() {
    let (secure, provider) = start("issuers-protocols", 1).await;
    let groups = Vec::from_iter((1..500).map(|number| format!("{number:036}")).chain(["devs".into()]));
    for (token, reason) in [
        (provider.token(1, json!({"groups": groups})), ""),
        (provider.token(1, json!({"exp": in_seconds(-1.0)})), "expired"),
        (provider.token(1, json!({"aud": "another"})), "audience"),
        (provider.token(1, json!({"iss": "another"})), "no issuer"),
        (provider.token_with(json!({"alg": "none"}), 1, json!({})), "algorithm"),
        (provider.token_with(json!({"alg": "EdDSA", "kid": "1"}), 2, json!({})), "signature"),
    ] {
        let (ann, is_valid, key) =
            (bearer(&secure, 0, &token).await, reason.is_empty(), json!({"key": base64("/app/a")}));
        let basic = ann.with_authorization(&format!("Basic {}", base64(format!("any:{token}"))));
        for (path, body) in [(RECORDS, None), (RECORDS, Some(&key)), ("/subjects", None), ("/v3/kv/put", Some(&key))] {
            assert_eq!(ann.http(path, body).await.0, if is_valid { 200 } else { 401 }, "{reason} {path}");
            assert_eq!(basic.http(path, body).await.0 == 200, is_valid, "{reason} {path}");
        }
        let login = ann.call("/etcdserverpb.Auth/Authenticate", &json!({"name": "any", "password": token})).await;
        assert_eq!(login.ok().map(|it| it["token"] == token), is_valid.then_some(true), "{reason}");
        assert_eq!(ann.with_authorization(&token).call("/etcdserverpb.KV/Range", &key).await.is_ok(), is_valid);
        let (mut kafka, code) = (ann.kafka().await, if is_valid { 0 } else { SASL_AUTHENTICATION_FAILED });
        let response = kafka.bear(&token).await.unwrap();
        assert!(response.error_code == code && response.error_message.unwrap_or_default().contains(reason));
        assert_eq!(fetched(&mut kafka).await, is_valid.then_some(0));
        assert_eq!(ann.kafka().await.log_in("any", &token).await, code);
        assert_eq!(with_token(&secure, &token, "read orders").status.success(), is_valid);
        let checked = secure.balsa_at(&secure.cluster.servers()[0], "", "issuer check -o json", token.as_bytes());
        expect(&checked, if is_valid { 0 } else { super::changes::REFUSED }, &[reason]);
        assert_eq!(
            json_lines(&checked).iter().any(|it| it["user"] == "corp:ann" && it["roles"] == json!(["apps"])),
            is_valid
        );
    }
    secure.cluster.nodes[0].wait_to_log("the token expired");
    assert!(!secure.cluster.nodes[0].logged().contains("eyJ"), "a token is in the log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_external_user_has_its_own_name_in_permissions_quotas_and_the_audit_log() {
    let ((secure, provider), other) = (start("issuers-names", 1).await, Provider::start().await);
    secure.administer(&format!("issuer add other --url {} --audience balsa", other.url));
    secure.administer("grant corp:ann create topic *");
    let (ann, admin) =
        (provider.token(1, json!({})), provider.token(1, json!({"sub": ADMINISTRATOR, "groups": ["root"]})));
    for (token, user) in [(&admin, "corp:admin may not"), (&other.token(1, json!({})), "other:ann may not")] {
        expect(&with_token(&secure, token, "topic create new"), super::changes::REFUSED, &[user]);
    }
    secure.certificates.make(&["client", "corp:ann"]);
    let [certificate, key] = ["pem", "key"].map(|it| secure.certificates.path(&format!("corp:ann.{it}")));
    let forged = secure.balsa_as("", &format!("topic create new --tls-certificate {certificate} --tls-key {key}"));
    expect(&forged, super::changes::REFUSED, &[]);
    expect(&with_token(&secure, &ann, "topic create new"), 0, &[]);
    secure.cluster.nodes[0].wait_to_log(r#""user":"corp:ann""#);

    // Dead letters are written with the permissions of their author's groups.
    secure.administer("grant role:apps all topic new group g");
    expect(&with_token(&secure, &ann, "consumers alter g --dead-letters new"), 0, &[]);
    secure.cluster.balsa(&[
        "--credentials",
        &secure.certificates.path("credentials.toml"),
        "work",
        "orders",
        "--as",
        "g",
        "--until-empty",
        "--",
        "sh",
        "-c",
        "exit 65",
    ]);
    wait_for("the dead letter", || (secure.administer("read new") == "first\n").then_some(()));

    secure.administer("quota set corp:ann --produce 1KiB");
    let (ann, large) = (bearer(&secure, 0, &ann).await, json!("7".repeat(150 << 10)));
    wait_until("the quota", || async { (ann.http(RECORDS, Some(&large)).await.0 == 429).then_some(()) }).await;

    let (bob, groupless) =
        (provider.token(1, json!({"sub": "bob"})), provider.token(1, json!({"sub": "bob", "groups": null})));
    secure.administer("grant * read topic new");
    secure.administer("grant --deny role:apps read topic new");
    expect(&with_token(&secure, &groupless, "read new"), super::changes::REFUSED, &["--absent-groups"]);
    secure.administer("grant corp:bob read topic new");
    expect(&with_token(&secure, &groupless, "read new"), super::changes::REFUSED, &["--absent-groups"]);
    secure.administer("issuer alter corp --absent-groups none");
    expect(&with_token(&secure, &groupless, "read new"), 0, &[]);
    secure.administer("issuer alter corp --lock-out corp:bob");
    // As a client would that leaves the options out.
    let administrator = Caller::administrator(&secure).await;
    let mut issuer =
        administrator.call("/balsa.v1.Access/DescribeAccess", &json!({})).await.unwrap()["issuers"][0].take();
    issuer.as_object_mut().unwrap().remove("options").unwrap();
    administrator
        .call("/balsa.v1.Access/ChangeAccess", &json!({"changes": [{"replace_issuer": issuer}]}))
        .await
        .unwrap();
    assert_eq!(status(&secure, 0, &bob).await, 401);
    let mut issuer =
        administrator.call("/balsa.v1.Access/DescribeAccess", &json!({})).await.unwrap()["issuers"][0].take();
    (issuer["options"], issuer["user_claim"]) = (json!(null), json!("email"));
    let renaming = json!({"changes": [{"replace_issuer": issuer}]});
    assert!(administrator.call("/balsa.v1.Access/ChangeAccess", &renaming).await.is_err());
    expect(&secure.balsa_as(ADMINISTRATOR, "issuer alter corp --user-claim email"), 4, &["corp:bob"]);
    secure.administer("issuer alter corp --unlock bob");
    assert_eq!(status(&secure, 0, &bob).await, 200);

    secure.administer("issuer alter corp --remove-role devs=apps --role root=root");
    assert_eq!(ann.http(RECORDS, None).await.0, 403);
    assert!(secure.administer("rights").contains("group root of corp"), "it is listed among the administrators");
    secure.administer("user add corp:eve");
    secure.administer("user remove corp:eve");
    secure.administer("issuer alter corp --lock-out eve");
    expect(&with_token(&secure, &admin, "issuer remove corp"), 0, &["--lock-out eve"]);
    assert_eq!(ann.http(RECORDS, None).await.0, 401);
}

/// Of four nodes, one has no replica of the topic and one none of the keys. Those forward their streams.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_ends_streams_on_every_node_and_connections_unless_they_renew() {
    let (secure, provider) = &start("issuers-expiry", 4).await;
    let administrator = Caller::administrator(secure).await;
    administrator.call("/etcdserverpb.Lease/LeaseGrant", &json!({"ID": 7, "TTL": 3_600})).await.unwrap();
    secure.administer("grant role:apps alter cluster");
    let (expires, long) = (in_seconds(15.0), &provider.token(1, json!({})));
    let short = &provider.token(1, json!({"exp": expires}));
    let on_node = |node| async move {
        let ann = bearer(secure, node, short).await;
        let calls = [
            ("/balsa.v1.Log/AppendStream", json!({"append": {"topic": "orders", "batch": base64(batch("x"))}})),
            ("/balsa.v1.Log/Read", json!({"topic": "orders", "offset": 0, "follow": true})),
            ("/etcdserverpb.Watch/Watch", json!({"create_request": {"key": base64("/app/key")}})),
            ("/etcdserverpb.Lease/LeaseKeepAlive", json!({"ID": 7})),
            ("/v3electionpb.Election/Observe", json!({"name": base64("/app")})),
        ];
        let calls = join_all(calls.map(|(path, message)| open(&ann, path, message))).await;
        let mut events = ann.events(RECORDS, "event: start").await;
        let [mut early, mut late, mut never] = [ann.kafka().await, ann.kafka().await, ann.kafka().await];
        for kafka in [&mut early, &mut late, &mut never] {
            assert!((1..=15_000).contains(&kafka.bear(short).await.unwrap().session_lifetime_ms));
        }
        assert!(early.bear(long).await.unwrap().session_lifetime_ms > 1_000_000);
        let as_bob = never.bear(&provider.token(1, json!({"sub": "bob"}))).await;
        assert_eq!(as_bob.unwrap().error_code, SASL_AUTHENTICATION_FAILED);

        for mut call in calls {
            let mut next = call.next().await;
            while next.is_ok() {
                next = call.next().await;
            }
            assert_eq!((code_of(next), in_seconds(0.01) >= expires), (Code::Unavailable, true), "node {node}");
        }
        events.until(r#""status":401"#).await;
        assert_eq!(late.bear(long).await.unwrap().error_code, 0);
        assert_eq!(join_all([&mut early, &mut late, &mut never].map(fetched)).await, [Some(0), Some(0), None]);
        let created: CreateAclsResponse = early.ask(CREATE_ACLS, &reading_acl("User:bob", "b")).await.unwrap();
        assert_eq!(created.results[0].error_code, 0);
        assert!(early.bear(&provider.token(1, json!({"groups": []}))).await.is_none(), "it must not keep its groups");
    };
    join_all((0..4).map(on_node)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_rotate_at_a_bounded_rate_and_outlast_an_outage_and_a_restart() {
    let (mut secure, provider) = start("issuers-keys", 3).await;
    let [old, new, newest] = [1, 2, 3].map(|key| provider.token(key, json!({})));
    let mut events = bearer(&secure, 0, &old).await.events(RECORDS, "event: start").await;
    let (began, before) = (Instant::now(), provider.endpoint().fetches);
    let forged = Vec::from_iter((10..110).map(|key| provider.token(key, json!({}))));
    assert_eq!(join_all(forged.iter().map(|token| status(&secure, 0, token))).await, [401; 100]);
    assert!(provider.endpoint().fetches - before <= 4 + began.elapsed().as_secs());

    provider.endpoint().keys = vec![1, 2];
    assert_eq!(join_all((0..3).map(|node| status(&secure, node, &new))).await, [200; 3]);
    secure.administer("append orders still-open");
    events.until("still-open").await;
    provider.endpoint().keys = vec![2, 3];
    assert_eq!(status(&secure, 1, &newest).await, 200);
    events.until(r#""status":401"#).await;

    provider.endpoint().keys.clear();
    secure.administer("issuer alter corp --role ops=root");
    secure.cluster.nodes.iter_mut().for_each(|node| node.kill());
    secure.cluster.nodes.iter_mut().for_each(|node| node.start());
    secure.cluster.nodes.iter().for_each(|node| node.wait_to_log("cannot update the keys"));
    for node in 0..3 {
        wait_until("the stored key", || async { (status(&secure, node, &newest).await == 200).then_some(()) }).await;
    }
    assert!(printed(&secure.balsa(&["status", "-o", "json"])).contains("issuer_unavailable"));
    assert_eq!(status(&secure, 0, &forged[0]).await, 429, "it may be a new key, so the client should retry");
    provider.endpoint().keys = vec![3];
    secure.wait_until_up();
    assert_eq!(status(&secure, 0, &new).await, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_its_own_token_only_where_its_configuration_says() {
    let (kubernetes, other, scratch) =
        (Provider::start().await, Provider::start().await, Scratch::new("issuers-token"));
    kubernetes.endpoint().authorization = Some("Bearer new");
    let file = scratch.0.join("token");
    let cluster =
        Cluster::start_with("issuers-k8s", 1, &format!("issuer_token_files = {{ {:?} = {file:?} }}", kubernetes.url))
            .await;
    let add = |name, url: &str| {
        cluster.balsa(&["issuer", "add", name, "--url", name, "--audience", "a", "--keys-url", &format!("{url}/keys")])
    };
    for (token, code) in [("old", 2), ("new\n", 0)] {
        std::fs::write(&file, token).unwrap();
        expect(&add("k8s", &kubernetes.url), code, &[]);
    }
    expect(&add("other", &other.url), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_rereads_its_token_file_and_resumes_without_a_word() {
    let (secure, provider) = start("issuers-file", 1).await;
    let file = secure.certificates.file("token");
    std::fs::write(&file, provider.token(1, json!({}))).unwrap();
    let [mut append, mut read] = ["append orders", "read orders --follow --from earliest --count 3"].map(|line| {
        let mut command = Command::new(BALSA);
        command.args(line.split(' ')).args(["--servers", &secure.cluster.servers()[0], "--tls-ca", &secure.ca()]);
        command.env("BALSA_TOKEN_FILE", &file).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    });
    let mut lines = BufReader::new(read.stdout.take().unwrap()).lines().map(Result::unwrap);
    writeln!(append.stdin.as_mut().unwrap(), "second").unwrap();
    assert_eq!(lines.nth(1).unwrap(), "second");
    std::fs::write(&file, provider.token(1, json!({"aud": "new"})) + "\r\n").unwrap();
    secure.administer("issuer alter corp --audience new");
    writeln!(append.stdin.as_mut().unwrap(), "third").unwrap();
    expect(&append.wait_with_output().unwrap(), 0, &[]);
    assert_eq!(Vec::from_iter(lines), ["third"]);
    assert_eq!(said(&read.wait_with_output().unwrap()), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_retries_while_it_has_no_token_and_when_a_refused_one_was_replaced() {
    let (secure, provider) = start("issuers-source", 1).await;
    let [expired, valid] = [-1.0, 3e3].map(|it| Ok(provider.token(1, json!({"exp": in_seconds(it)})).into()));
    for (last, is_refused) in [(valid, false), (expired.clone(), true)] {
        let earlier = std::sync::Mutex::new(vec![expired.clone(), Err("down".to_owned())]);
        let tls = Tls::trusting(&secure.certificates.read("ca.pem")).unwrap();
        let tls = tls.with_token_source(move |_| earlier.lock().unwrap().pop().unwrap_or(last.clone()));
        let client = Client::connect_by_tls(secure.cluster.servers(), Default::default(), &tls).unwrap();
        assert_eq!(client.describe_access().await.err().map(|it| it.is_unauthenticated()), is_refused.then_some(true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_credentials_wait_for_the_provider_and_replace_a_refused_token_once() {
    let (secure, provider) = start("issuers-credentials", 1).await;
    let file = secure.certificates.path("oauth.toml");
    std::fs::write(
        &file,
        format!("[oauth]\ntoken_url = '{}/token'\nclient_id = 'a'\nclient_secret = 'b'", provider.url),
    )
    .unwrap();
    for (audience, code) in [("balsa", 0), ("wrong", super::changes::REFUSED)] {
        let tokens = [None, Some("wrong"), Some(audience), Some("balsa")];
        provider.endpoint().tokens = tokens.map(|it| Some(provider.token(1, json!({"aud": it?})))).into();
        expect(&secure.balsa_as("", &format!("read orders --credentials {file}")), code, &[]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_providers_token_ends_with_a_logout_and_all_of_them_with_the_removal_of_their_user() {
    let (secure, provider) = start("issuers-removal", 1).await;
    let [first, second] = ["a", "b"].map(|id| provider.token(1, json!({"jti": id})));
    assert_eq!(bearer(&secure, 0, &first).await.status("DELETE", "/token", None).await, 204);
    assert_eq!([status(&secure, 0, &first).await, status(&secure, 0, &second).await], [401, 200]);

    let mut stream = bearer(&secure, 0, &second).await.events(&format!("{RECORDS}?follow=true"), "first").await;
    secure.administer("user remove corp:ann");
    stream.until("401").await;
    let checked = secure.balsa_at(&secure.cluster.servers()[0], "", "issuer check", second.as_bytes());
    expect(&checked, super::changes::REFUSED, &["removed"]);
    assert_eq!(status(&secure, 0, &second).await, 401);
    secure.administer("user add corp:ann");
    assert_eq!([status(&secure, 0, &first).await, status(&secure, 0, &second).await], [401, 200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_provider_needs_a_required_claim() {
    let (secure, provider) = (Secure::start("issuers-public", 1, ""), Provider::start().await);
    // The keys are our own provider's, so nothing else is contacted.
    let add = format!("issuer add ci --url https://gitlab.com --keys-url {}/keys --audience balsa", provider.url);
    expect(&secure.balsa_as(ADMINISTRATOR, &add), 2, &["--require"]);
    secure.administer(&format!("{add} --require namespace_path=acme"));
    expect(&secure.balsa_as(ADMINISTRATOR, "issuer alter ci --require namespace_path="), 2, &["--require"]);
    for (namespace, expected) in [("acme", 200), ("other", 401)] {
        let token = provider.token(1, json!({"iss": "https://gitlab.com", "namespace_path": namespace}));
        assert_eq!(status(&secure, 0, &token).await, expected, "{namespace}");
    }
}
