//! TLS on the clients' port, with the programs that people use: `openssl`, `curl`, `kcat`, `etcdctl`.

use crate::support::secure::Certificates;
use crate::support::{expect, printed, run, said, Cluster};
use std::io::Write;
use std::process::{Command, Output, Stdio};

fn tool(name: &str, arguments: &[&str], input: &str) -> Output {
    let mut tool = Command::new(name);
    tool.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tool.spawn().unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
    child.stdin.take().expect("its input").write_all(input.as_bytes()).expect("it reads");
    child.wait_with_output().expect("it ends")
}

#[tokio::test]
#[ignore = "needs openssl, curl, kcat and etcdctl; run: cargo test --test outside -- --ignored"]
async fn openssl_curl_kcat_and_etcdctl_connect_as_their_documentation_shows() {
    let certificates = Certificates::new("tls-tools");
    let cluster = Cluster::start_with("tls-tools", 3, &certificates.settings("also")).await;
    let server = cluster.nodes[0].client.to_string();
    let ca = certificates.path("ca.pem");

    for (protocol, chosen) in [("h2", "ALPN protocol: h2"), ("http/1.1", "ALPN protocol: http/1.1")] {
        let arguments = ["s_client", "-connect", &server, "-CAfile", &ca, "-verify_return_error", "-x509_strict"];
        let seen = tool("openssl", &[&arguments[..], &["-verify_ip", "127.0.0.1", "-alpn", protocol]].concat(), "");
        let seen = printed(&seen) + &said(&seen);
        assert!(seen.contains("Verify return code: 0 (ok)") && seen.contains(chosen), "{seen}");
    }
    for version in ["--http1.1", "--http2", "--tls-max=1.2"] {
        let version: Vec<&str> = version.split('=').collect();
        let url = format!("https://{server}/healthz");
        let answer = tool("curl", &[&["-sS", "--cacert", &ca, &url], &version[..]].concat(), "");
        assert_eq!(printed(&answer), "the process lives\n", "{}", said(&answer));
    }
    let ssl = ["-b", &server, "-X", "security.protocol=SSL", "-X", &format!("ssl.ca.location={ca}")];
    run(&cluster, "topic create numbers", "");
    let numbers: String = (0..1_000).map(|number| format!("{number}\n")).collect();
    expect(&tool("kcat", &[&ssl[..], &["-P", "-t", "numbers"]].concat(), &numbers), 0, &[]);
    let consumed = tool("kcat", &[&ssl[..], &["-C", "-t", "numbers", "-e", "-q"]].concat(), "");
    assert_eq!(printed(&consumed), numbers, "{}", said(&consumed));
    assert_eq!(printed(&cluster.balsa(&["read", "numbers"])), numbers, "others come without TLS");

    let endpoints = format!("https://{server}");
    let etcdctl =
        |arguments: &[&str]| tool("etcdctl", &[&["--endpoints", &endpoints, "--cacert", &ca], arguments].concat(), "");
    let put = etcdctl(&["put", "leader", "node-7"]);
    assert_eq!(printed(&put), "OK\n", "{}", said(&put));
    assert_eq!(printed(&etcdctl(&["get", "leader", "--print-value-only"])), "node-7\n");
    cluster.nobody_panicked();
}

#[tokio::test]
#[ignore = "needs kcat; run: cargo test --test outside -- --ignored"]
async fn kcat_with_a_certificate_reads_through_one_node_what_others_lead() {
    let certificates = Certificates::new("tls-kcat");
    certificates.make(&["client", "billing"]);
    let settings = format!("one_address = true\n{}", certificates.settings_of_both("also", "only"));
    let cluster = Cluster::start_with("tls-kcat", 3, &settings).await;
    run(&cluster, "topic create spread --partitions 3 --replication 1", "");
    (0..3).for_each(|partition| run(&cluster, &format!("append spread --partition {partition} hello"), ""));
    let files = [("ca", "ca.pem"), ("certificate", "billing.pem"), ("key", "billing.key")];
    let ssl = files.map(|(what, file)| format!("-Xssl.{what}.location={}", certificates.path(file)));
    let arguments = ["-b", &cluster.servers()[0], "-Xsecurity.protocol=SSL", "-C", "-t", "spread", "-e", "-q"];
    let read = tool("kcat", &[&arguments[..], &ssl.each_ref().map(String::as_str)].concat(), "");
    assert_eq!(printed(&read), "hello\n".repeat(3), "{}", said(&read));
    cluster.nobody_panicked();
}
