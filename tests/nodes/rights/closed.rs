//! Nobody gets in by default: not beyond loopback, not after a removal, and not after a logout.

use super::caller::Caller;
use super::changes::REFUSED;
use crate::support::secure::{Secure, ADMINISTRATOR};
use crate::support::{balsa_with, expect, json_lines, printed, wait_for, Cluster};
use balsa::kafka::apis::FETCH;
use balsa::kafka::messages::FetchResponse;
use serde_json::json;
use std::fs;
use std::process::Output;
use tonic::Code;

/// A node with TLS alone, which has not started.
fn laid_out(name: &str, settings: &str) -> Secure {
    let mut secure = Secure::around(name, Cluster::laid_out_with(name, 1, settings));
    let tls = format!("{}\ntls_nodes = 'only'", secure.certificates.settings("only"));
    secure.cluster.nodes[0].set_tls(&tls);
    secure
}

/// Takes effect at the node's next start.
fn listen_on_all_addresses(secure: &Secure) {
    let node = &secure.cluster.nodes[0];
    let text = fs::read_to_string(&node.config).unwrap();
    let everywhere = format!("0.0.0.0:{}", node.client.port());
    fs::write(&node.config, text.replacen(&node.client.to_string(), &everywhere, 1)).unwrap();
}

fn check_config(secure: &Secure) -> Output {
    balsa_with("", &["config", "check", secure.cluster.nodes[0].config.to_str().unwrap()], b"")
}

fn with_certificate(secure: &Secure, name: &str, line: &str) -> Output {
    let [certificate, key] = ["pem", "key"].map(|extension| secure.certificates.path(&format!("{name}.{extension}")));
    secure.balsa_as("", &format!("--tls-certificate {certificate} --tls-key {key} {line}"))
}

async fn assert_that_no_protocol_serves_an_anonymous_client(secure: &Secure) {
    for line in ["read orders", "topic list", "topic create more", "user add x --role root", "kv get k", "status"] {
        expect(&secure.balsa_as("", line), REFUSED, &[]);
    }
    let nobody = Caller::at(secure, 0, "").await;
    for path in ["/topics/orders/records", "/subjects", "/overview"] {
        assert_eq!(nobody.status("GET", path, None).await, 401, "{path}");
    }
    let range = nobody.call("/etcdserverpb.KV/Range", &json!({"key": "aw=="})).await;
    assert_eq!(range.unwrap_err().code(), Code::InvalidArgument, "as in etcd");
    let fetch = super::cases::kafka::fetch(&["orders"]);
    assert!(nobody.kafka().await.ask::<FetchResponse>(FETCH, &fetch).await.is_none());
    let (status, metrics) = nobody.http("/metrics", None).await;
    assert!(status == 200 && !metrics.contains("orders"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_beyond_loopback_refuses_anonymous_clients_and_its_check_says_so_before_the_restart() {
    let mut secure = laid_out("closed-existing", "");
    secure.cluster.nodes[0].start();
    wait_for("a topic", || secure.balsa_as("", "topic create orders").status.success().then_some(()));
    listen_on_all_addresses(&secure);
    expect(&check_config(&secure), 2, &[]);

    secure.cluster.nodes[0].kill();
    secure.cluster.nodes[0].start();
    let add = format!("user add {ADMINISTRATOR} --role root --password-file {}", secure.password_file());
    secure.cluster.nodes[0].wait_to_log("clients without a login are refused");
    assert_that_no_protocol_serves_an_anonymous_client(&secure).await;
    expect(&secure.balsa_as("", "topic list"), REFUSED, &["beyond loopback"]);
    expect(&with_certificate(&secure, "127.0.0.1", &add), 0, &[]);
    assert_that_no_protocol_serves_an_anonymous_client(&secure).await;
    secure.administer("append orders one");

    secure.switch_rights_on();
    expect(&check_config(&secure), 0, &[]);
    secure.administer("rights off");
    expect(&secure.balsa_as("", "read orders"), REFUSED, &[]);

    let config = secure.cluster.nodes[0].config.clone();
    fs::write(&config, format!("insecure_beyond_loopback = true\n{}", fs::read_to_string(&config).unwrap())).unwrap();
    expect(&check_config(&secure), 0, &[]);
    secure.cluster.nodes[0].kill();
    secure.cluster.nodes[0].start();
    wait_for("an anonymous read", || (printed(&secure.balsa_as("", "read orders")) == "one\n").then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_takes_its_administrators_password_from_a_file() {
    let settings = format!("initial_administrator = '{ADMINISTRATOR}'\ninitial_administrator_password_file = 'first'");
    let mut secure = laid_out("closed-new", &settings);
    listen_on_all_addresses(&secure);
    expect(&check_config(&secure), 2, &[]);
    let file = secure.cluster.nodes[0].config.with_file_name("first");
    fs::write(&file, fs::read_to_string(secure.password_file()).unwrap() + "\r\n").unwrap();
    expect(&check_config(&secure), 0, &[]);
    secure.cluster.nodes[0].start();
    secure.wait_until_up();
    secure.administer("topic create orders");
    assert_that_no_protocol_serves_an_anonymous_client(&secure).await;

    fs::remove_file(file).unwrap();
    secure.cluster.nodes[0].kill();
    secure.cluster.nodes[0].start();
    secure.wait_until_up();
}

#[test]
fn a_removed_users_certificate_is_refused_until_the_user_is_added_or_forgotten() {
    let mut secure = Secure::start("closed-removed", 1, "");
    secure.certificates.make(&["client", "shop"]);
    for line in ["topic create news", "grant * read topic news", "grant shop write topic news"] {
        secure.administer(line);
    }
    for undo in ["user forget shop", "user add shop"] {
        secure.administer("grant shop write topic news");
        expect(&with_certificate(&secure, "shop", "read news"), 0, &[]);
        secure.administer("user remove shop");
        secure.cluster.nodes[0].kill();
        secure.cluster.nodes[0].start();
        secure.wait_until_up();
        expect(&with_certificate(&secure, "shop", "read news"), REFUSED, &["removed"]);
        assert_eq!(
            json_lines(&secure.balsa_as(ADMINISTRATOR, "user list -o json"))[0]["removed_users"],
            json!(["shop"])
        );
        secure.administer(undo);
    }
    expect(&with_certificate(&secure, "shop", "read news"), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_ends_that_token_and_its_streams_on_every_node() {
    let secure = Secure::start("closed-logout", 3, "");
    secure.administer("topic create orders");
    secure.administer("append orders first");
    let [ended, other] =
        ["1h", "2h"].map(|time| format!("Bearer {}", secure.administer(&format!("user token --for {time}")).trim()));
    let elsewhere = Caller::at(&secure, 1, "").await;
    let mut stream = elsewhere.with_authorization(&ended).events("/topics/orders/records?follow=true", "first").await;
    let at_first = Caller::at(&secure, 0, "").await;
    assert_eq!(at_first.with_authorization(&ended).status("DELETE", "/token", None).await, 204);
    assert_eq!(elsewhere.with_authorization(&ended).status("GET", "/subjects", None).await, 401);
    assert_eq!(elsewhere.with_authorization(&other).status("GET", "/subjects", None).await, 200);
    stream.until("401").await;
}

#[test]
fn the_signing_key_of_an_earlier_feature_level_is_replaced() {
    let mut secure = Secure::start("closed-key", 1, "level_max = 6");
    let token = secure.certificates.path("token");
    fs::write(&token, secure.administer("user token")).unwrap();
    let line = format!("topic list --token-file {token}");
    expect(&secure.balsa_as("", &line), 0, &[]);

    let config = secure.cluster.nodes[0].config.clone();
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("level_max = 6", "")).unwrap();
    secure.cluster.nodes[0].kill();
    secure.cluster.nodes[0].start();
    wait_for("the token to be refused", || (secure.balsa_as("", &line).status.code() == Some(REFUSED)).then_some(()));
    fs::write(&token, secure.administer("user token")).unwrap();
    secure.administer("role add readers");
    expect(&secure.balsa_as("", &line), 0, &[]);
}
