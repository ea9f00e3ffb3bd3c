//! TLS on the clients' port: who is admitted, and what the others are told.

use crate::support::secure::Certificates;
use crate::support::{self, balsa_with, expect, http, printed, said, wait_for, wait_until, Cluster};
use balsa::client::{Client, ClientOptions, NewTopic, Tls};
use balsa::net::tls::{self, Connector, Identity};
use std::fs;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// What a node answers to a request of HTTP/1.1.
pub async fn ask(client: &Connector, address: SocketAddr, path: &str) -> std::io::Result<String> {
    let stream = TcpStream::connect(address).await.expect("the node listens");
    let mut stream = client.connect("127.0.0.1", stream, None).await?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    match stream.read_to_string(&mut answer).await {
        // A server that refuses a client's certificate says so after the handshake.
        Err(error) => Err(std::io::Error::new(error.kind(), tls::why_broken(&error))),
        Ok(_) => Ok(answer),
    }
}

#[tokio::test]
async fn clients_without_a_certificate_of_theirs_are_refused_and_the_log_says_why() {
    let (certificates, foreign) = (Certificates::new("tls-clients"), Certificates::new("tls-foreign"));
    certificates.make(&["client", "billing"]);
    certificates.make(&["client", "retired", "--from", "2024-01-01", "--valid", "30d"]);
    foreign.make(&["client", "stranger"]);
    let clients_ca = format!("{}\ntls_clients_ca = {:?}", certificates.settings("also"), certificates.file("ca.pem"));
    let mut cluster = Cluster::start_with("tls-clients", 1, &clients_ca).await;
    let address = cluster.nodes[0].client;

    let answer = ask(&certificates.client(Some("billing")), address, "/healthz").await.expect("an answer");
    assert!(answer.ends_with("the process is running\n"), "{answer}");
    let strangers = Connector::new(
        &tls::certificates(&certificates.read("ca.pem")).expect("the authority"),
        Some(&Identity::new(&foreign.read("stranger.pem"), &foreign.read("stranger.key")).expect("a pair")),
    );
    for (client, seen, logged) in [
        (certificates.client(None), "requires a client certificate", "it presented no certificate"),
        (certificates.client(Some("retired")), "has expired", "its certificate expired on 2024-01-31"),
        (strangers.expect("a client"), "does not trust the CA", "not issued by a trusted CA"),
    ] {
        let error = ask(&client, address, "/healthz").await.expect_err("it is refused").to_string();
        assert!(error.contains(seen), "{error}");
        // A client is named once a minute, so each needs a node that has told nothing yet.
        let log = wait_for("the reason in the log", || {
            Some(cluster.nodes[0].logged()).filter(|log| log.contains("TLS handshake failed"))
        });
        assert!(log.contains(logged), "{log}");
        cluster.nodes[0].stop();
        fs::remove_file(&cluster.nodes[0].log).expect("the node's log");
        cluster.nodes[0].start();
        cluster.wait_until_up().await;
    }
    let [ca, pem, key] = [certificates.file("ca.pem"), foreign.file("stranger.pem"), foreign.file("stranger.key")];
    let [ca, pem, key] = [ca, pem, key].map(|file| std::path::Path::new(&file).display().to_string());
    // The refusal races with the client's first request.
    for _ in 0..20 {
        let flags =
            ["--tls-ca", &ca, "--tls-certificate", &pem, "--tls-key", &key, "--timeout", "50ms", "topic", "list"];
        let said = crate::support::said(&cluster.balsa(&flags));
        assert!(!said.contains("closed the connection") && !said.contains("reset"), "{said}");
    }
    let error = ask(&foreign.client(None), address, "/healthz").await.expect_err("the node is a stranger").to_string();
    assert!(error.contains("its certificate was not issued by a trusted CA"), "{error}");
}

/// Sends one request of Kafka's to a node, ApiVersions, and takes all that comes back.
async fn ask_as_kafka(address: SocketAddr) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.expect("the node listens");
    stream.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff").await.expect("it is read");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("an end, and no reset");
    answer
}

#[tokio::test]
async fn with_only_nobody_comes_without_tls_and_is_told_so_and_nodes_pass_requests_on() {
    let certificates = Certificates::new("tls-only");
    certificates.make(&["client", "billing"]);
    let [ca, certificate, key] = ["ca.pem", "billing.pem", "billing.key"].map(|name| certificates.file(name));
    let settings =
        format!("one_address = true\ntls_nodes = 'only'\n{}\ntls_clients_ca = {ca:?}", certificates.settings("only"));
    let mut cluster = Cluster::laid_out_with("tls-only", 3, &settings);
    cluster.nodes.iter_mut().for_each(support::Node::start);
    let tls =
        Tls::with_certificate(&fs::read(&ca).unwrap(), &fs::read(&certificate).unwrap(), &fs::read(&key).unwrap());
    let tls = tls.expect("a client's certificate");
    let connect = |servers| Client::connect_by_tls(servers, ClientOptions::default(), &tls).expect("a client");
    let client = connect(cluster.servers());
    wait_until("all nodes", || async { client.status(false).await.ok().filter(|status| status.problems.is_empty()) })
        .await;

    // Each node is asked for what others have, in every protocol.
    let one_replica = NewTopic { partitions: Some(3), replication: Some(1), ..NewTopic::default() };
    client.create_topic("spread", &one_replica).await.expect("the topic is created");
    let pairs = [("ca", &ca), ("certificate", &certificate), ("key", &key)];
    let files: Vec<String> =
        pairs.iter().flat_map(|(what, file)| [format!("--tls-{what}"), file.display().to_string()]).collect();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let server = node.client.to_string();
        let balsa = |arguments: &[&str]| {
            let files: Vec<&str> = files.iter().map(String::as_str).collect();
            balsa_with(&server, &[arguments, &files].concat(), b"")
        };
        for partition in ["0", "1", "2"] {
            expect(&balsa(&["append", "spread", "--partition", partition, "hello"]), 0, &[]);
            let read = balsa(&["read", "spread", "--partition", partition]);
            assert_eq!(printed(&read), "hello\n".repeat(number + 1), "{}", said(&read));
        }
        expect(&balsa(&["kv", "put", "leader", &server]), 0, &[]);
    }
    let server = cluster.nodes[0].client;

    assert_eq!(ask_as_kafka(server).await, b"", "it would take bytes of TLS for a length");
    let (status, told) = http::get(server, "/healthz");
    assert!(status == 400 && told.contains("requires TLS"), "{status} {told}");
    expect(&balsa_with(&server.to_string(), &["topic", "list"], b""), 1, &["requires TLS", "--tls-ca"]);
    wait_for("the reason in the log", || {
        cluster.nodes[0].logged().contains("the connection is plaintext").then_some(())
    });
    cluster.nobody_panicked();
}

#[tokio::test]
async fn nodes_with_and_without_tls_pass_requests_on_to_each_other() {
    let certificates = Certificates::new("tls-mixed");
    let mut cluster = Cluster::start_with("tls-mixed", 3, "").await;
    let config = fs::read_to_string(&cluster.nodes[0].config).expect("its configuration");
    fs::write(&cluster.nodes[0].config, certificates.settings("also") + "\n" + &config).expect("its configuration");
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    let one_replica = NewTopic { partitions: Some(3), replication: Some(1), ..NewTopic::default() };
    cluster.client().create_topic("spread", &one_replica).await.expect("the topic is created");
    for node in &cluster.nodes {
        for partition in ["0", "1", "2"] {
            let append = ["append", "spread", "--partition", partition, "hello"];
            expect(&balsa_with(&node.client.to_string(), &append, b""), 0, &[]);
        }
    }
}

#[tokio::test]
async fn files_that_do_not_do_are_refused_at_the_start_in_words() {
    let (certificates, foreign) = (Certificates::new("tls-start"), Certificates::new("tls-start-foreign"));
    certificates.make(&["node", "db1"]);
    certificates.make(&["client", "billing"]);
    let settings = certificates.settings("also");
    let file = |certificates: &Certificates, name: &str| certificates.file(name).display().to_string();
    let own = |extension| file(&certificates, &format!("127.0.0.1.{extension}"));
    for (settings, told) in [
        (settings.replace(&own("key"), &file(&certificates, "ca.key")), "the key belongs to another certificate"),
        (settings.replace(&own("pem"), &own("key")), "contains no certificate, only private key"),
        (settings.replace(&own("key"), &own("none")), "No such file"),
        (settings.replace(&file(&certificates, "ca.pem"), &file(&foreign, "ca.pem")), "not issued by a trusted CA"),
        (settings.replace("127.0.0.1.", "db1."), "its certificate is for db1, not for 127.0.0.1"),
        (settings.replace("127.0.0.1.", "billing."), "does not allow server authentication"),
        (settings.lines().take(3).collect::<Vec<_>>().join("\n"), "set tls_ca to the file"),
    ] {
        let mut cluster = Cluster::laid_out_with("tls-start", 1, &settings);
        let (code, said) = cluster.nodes[0].refuses_to_start();
        assert!(code != 0 && said.contains(told) && said.contains("tls_"), "{told:?} is not said: {said}");
    }
}

#[tokio::test]
async fn new_certificates_are_taken_while_the_node_runs_and_only_if_they_fit_together() {
    let certificates = Certificates::new("tls-renewal");
    let cluster = Cluster::start_with("tls-renewal", 1, &certificates.settings("also")).await;
    let (node, before) = (&cluster.nodes[0], certificates.client(None));
    ask(&before, node.client, "/healthz").await.expect("an answer");

    let metrics = ask(&before, node.client, "/metrics").await.expect("an answer");
    let left = metrics.split("\nbalsa_certificate_remaining_seconds ").nth(1).and_then(|rest| rest.lines().next());
    let left: f64 = left.expect("the metric").parse().expect("a number");
    assert!((364.0..=365.0).contains(&(left / 86_400.0)), "{left}");

    let key = certificates.read("127.0.0.1.key");
    certificates.make(&["node", "127.0.0.1"]);
    let new_key = certificates.read("127.0.0.1.key");
    fs::write(certificates.file("127.0.0.1.key"), key).expect("the key");
    wait_for("a warning", || node.logged().contains("the old ones stay in use").then_some(()));
    assert!(node.logged().contains("the key belongs to another certificate"));
    ask(&before, node.client, "/healthz").await.expect("the old ones serve");
    let check = || cluster.balsa(&["status", "--check"]);
    let status = wait_for("a problem", || Some(check()).filter(|status| status.status.code() == Some(8)));
    assert!(printed(&status).contains("node 1 needs new certificate files"), "{}", printed(&status));

    fs::write(certificates.file("127.0.0.1.key"), new_key).expect("the key");
    wait_for("the new ones", || node.logged().contains("new certificates are in use").then_some(()));
    ask(&before, node.client, "/healthz").await.expect("the new ones serve");
    wait_for("all to be well", || check().status.success().then_some(()));

    fs::remove_file(certificates.file("ca.key")).expect("the authority");
    certificates.make(&["authority"]);
    certificates.make(&["node", "127.0.0.1"]);
    let after = certificates.client(None);
    wait_for("the new authority", || (node.logged().matches("new certificates are in use").count() == 2).then_some(()));
    ask(&after, node.client, "/healthz").await.expect("the new authority counts");
    // Not even with a session of the time before.
    let refused = ask(&before, node.client, "/healthz").await.expect_err("the old one does not");
    assert!(refused.to_string().contains("its certificate"), "{refused}");
}
