//! Who somebody is: passwords, tokens and certificates, and those who never say.

use super::caller::{base64, Caller};
use super::changes::REFUSED;
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{expect, json_lines, printed, wait_until};
use balsa::common::limits::STRANGER_MS_MAX;
use balsa::kafka::apis::{API_VERSIONS, METADATA};
use balsa::kafka::errors::SASL_AUTHENTICATION_FAILED;
use balsa::kafka::messages::*;
use serde_json::json;
use std::time::{Duration, Instant};
use tonic::Code;

/// The name under which a node knows a caller, or why it knows none.
async fn name_of(caller: &Caller) -> String {
    match caller.call("/balsa.v1.Access/DescribeAccess", &json!({})).await {
        Ok(rules) => rules["caller"].as_str().expect("a name").to_owned(),
        Err(status) if status.code() == Code::Unauthenticated => status.message().to_owned(),
        Err(status) => panic!("{status}"),
    }
}

fn restart_with(secure: &mut Secure, settings: &str) {
    secure.cluster.nodes[0].stop();
    secure.cluster.nodes[0].set_tls(settings).start();
    secure.wait_until_up();
}

#[test]
fn a_certificate_names_its_user_by_its_common_name_or_by_the_first_rule_that_fits() {
    let mut secure = Secure::start("rights-certificates", 1, "");
    let names = ["shop.apps.example.org", "svc-shop", "admin"];
    names.iter().for_each(|name| secure.certificates.make(&["client", name]));
    let callers = |secure: &Secure| {
        names.map(|name| {
            let [certificate, key] = ["pem", "key"].map(|kind| secure.certificates.path(&format!("{name}.{kind}")));
            let output =
                secure.balsa_as("", &format!("rights -o json --tls-certificate {certificate} --tls-key {key}"));
            json_lines(&output).pop().map_or("nobody".to_owned(), |rules| rules["caller"].as_str().unwrap().to_owned())
        })
    };
    assert_eq!(callers(&secure), names);
    let settings = secure.certificates.settings_of_both("only", "only");
    restart_with(
        &mut secure,
        &format!("{settings}\ntls_clients_names = ['UID=*', 'cn=*.apps.example.org', 'CN=svc-*', 'CN=s*']"),
    );
    assert_eq!(callers(&secure), ["shop", "shop", "nobody"]);
    secure.cluster.nodes[0].stop();
    for (rule, why) in
        [("CN=shop", "exactly one *"), ("CN=*.*", "exactly one *"), ("name=*", "not a certificate subject attribute")]
    {
        let node = secure.cluster.nodes[0].set_tls(&format!("{settings}\ntls_clients_names = [{rule:?}]"));
        let (code, said) = node.refuses_to_start();
        assert!(code == 2 && said.contains("tls_clients_names") && said.contains(why), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_counts_on_every_node_until_its_end_or_the_next_password() {
    let secure = Secure::start("rights-tokens", 3, "");
    secure.add_user("ann", &[]);
    let token = |lasts: &str| {
        format!("Bearer {}", printed(&secure.balsa_as("ann", &format!("user token --for {lasts}"))).trim())
    };
    let (long, short, nobody) = (token("1h"), token("1ms"), Caller::at(&secure, 0, "").await);
    for node in 0..3 {
        assert_eq!(name_of(&Caller::at(&secure, node, "").await.with_authorization(&long)).await, "ann");
    }
    assert!(name_of(&nobody.with_authorization(&short)).await.contains("has expired"));
    let holder = nobody.with_authorization(&long);
    holder.call("/balsa.v1.Access/IssueToken", &json!({})).await.expect_err("a token brings no other");
    secure.administer("user remove ann");
    secure.add_user("ann", &[]);
    assert!(name_of(&holder).await.contains("password has changed"));
    assert_eq!(name_of(&nobody.as_user("ann")).await, "ann");
}

/// A node remembers the passwords that it has found right.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_that_was_right_counts_for_its_user_alone_and_only_until_it_changes() {
    const WRONG: &str = "wrong user name or password";
    let secure = Secure::start("rights-passwords", 1, "");
    let (nobody, file) = (Caller::at(&secure, 0, "").await, secure.certificates.path("another-password"));
    let with = |user: &str, password: &str| {
        nobody.with_authorization(&format!("Basic {}", base64(format!("{user}:{password}"))))
    };
    std::fs::write(&file, "another").expect("a file");
    secure.add_user("ann", &[]);
    assert_eq!(name_of(&with("ann", PASSWORD)).await, "ann");
    assert_eq!(name_of(&with("ann", "another")).await, WRONG);

    secure.administer(&format!("user password ann --password-file {file}"));
    assert_eq!(name_of(&with("ann", PASSWORD)).await, WRONG, "before anybody has used the new one");
    assert_eq!(name_of(&with("ann", "another")).await, "ann");
    assert_eq!(name_of(&with(ADMINISTRATOR, "another")).await, WRONG);

    secure.administer("user remove ann");
    assert_eq!(name_of(&with("ann", "another")).await, WRONG);
    secure.administer("user add ann");
    assert_eq!(name_of(&with("ann", "another")).await, WRONG, "the new user has no password");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_passwords_those_in_clear_and_the_headers_of_nodes_make_nobody_a_user() {
    let mut secure = Secure::start("rights-wrong", 1, "");
    let settings = secure.certificates.settings_of_both("also", "only");
    restart_with(&mut secure, &settings);
    let nobody = Caller::at(&secure, 0, "").await;
    for (user, password) in [(ADMINISTRATOR, "wrong"), (ADMINISTRATOR, ""), ("unknown", PASSWORD)] {
        let caller = nobody.with_authorization(&format!("Basic {}", base64(format!("{user}:{password}"))));
        assert_eq!(name_of(&caller).await, "wrong user name or password");
        assert_eq!(nobody.kafka().await.log_in(user, password).await, SASL_AUTHENTICATION_FAILED);
    }
    let name = base64(ADMINISTRATOR);
    for (header, value) in [
        ("balsa-on-behalf-of", "0 true 127.0.0.1 node 0".to_owned()),
        ("balsa-on-behalf-of", format!("0 true 127.0.0.1 certificate 0 {name}")),
        ("balsa-arrived", format!("127.0.0.1 tls {name}")),
    ] {
        let mut caller = nobody.clone();
        caller.headers = vec![(header, value), ("balsa-passed-on", "1".into())];
        assert_eq!(name_of(&caller).await, "authentication is required, but the request has no credentials");
    }
    let headers =
        format!("authorization: Basic {}\r\nconnection: close\r\n", base64(format!("{ADMINISTRATOR}:{PASSWORD}")));
    let (status, text) =
        crate::support::http::ask(secure.cluster.nodes[0].client, "POST", "/v3/auth/user/list", &headers);
    assert!(status == 400 && text.contains("only over TLS"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_needs_no_more_rights_than_the_table_says() {
    let secure = Secure::start("rights-commands", 3, "");
    secure.administer("topic create orders --partitions 3");
    secure.add_user("shop", &["write topic orders"]);
    secure.add_user("billing", &["read topic orders group billing"]);
    secure.add_user("app", &["read,write keys /app/*"]);
    expect(&secure.balsa_at(&secure.cluster.servers().join(","), "shop", "append orders", b"one\n"), 0, &[]);
    for line in ["read orders", "read orders --as billing"] {
        assert_eq!(printed(&secure.balsa_as("billing", line)), "one\n", "{line}");
    }
    for line in ["kv put /app/a 1", "kv get /app/a", "lock /app/lock -- true", "rights", "topic list"] {
        expect(&secure.balsa_as("app", line), 0, &[]);
    }
    let append = secure.balsa_at(&secure.cluster.servers().join(","), "billing", "append orders", b"two\n");
    expect(&append, REFUSED, &["user billing may not write topic 'orders'"]);
    expect(&secure.balsa_as("shop", "read orders"), REFUSED, &["user shop may not read topic 'orders'"]);
    expect(&secure.balsa_as("billing", "read orders --as others"), REFUSED, &["group 'others'"]);
    for line in ["kv get /other", "kv watch /other", "lock /other -- true", "status"] {
        expect(&secure.balsa_as("app", line), REFUSED, &[]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored rights::logins"]
async fn a_connection_that_names_no_user_is_closed_in_time_however_busy_it_is() {
    let secure = Secure::start("rights-strangers", 1, "");
    let (user, began) = (Caller::administrator(&secure).await, Instant::now());
    let (mut of_user, stranger) = (user.kafka().await, Caller::at(&secure, 0, "").await);
    assert_eq!(name_of(&user).await, ADMINISTRATOR);
    let busy = tokio::sync::Mutex::new(stranger.kafka().await);
    wait_until("both connections without a name to be closed", || async {
        let answer = busy.lock().await.ask::<ApiVersionsResponse>(API_VERSIONS, &ApiVersionsRequest::default()).await;
        (answer.is_none() && stranger.is_closed().await).then_some(())
    })
    .await;
    assert!(began.elapsed() >= Duration::from_millis(STRANGER_MS_MAX));
    assert_eq!(name_of(&user).await, ADMINISTRATOR);
    assert!(of_user.ask::<MetadataResponse>(METADATA, &MetadataRequest::default()).await.is_some());
}
