//! TLS between nodes: when `only` takes effect, and whom the nodes' port refuses.

use crate::support::secure::{Certificates, Secure};
use crate::support::{expect, printed, wait_for, Cluster, Node, TIMEOUT};
use balsa::common::ids::NodeId;
use balsa::net::tls::Connector;
use balsa::peers::{introduce, Introduction};
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const ENFORCED: &str = "peer connections are now accepted over TLS only";

/// Whether the nodes' port answers as it does to a node; else why not.
async fn ask_as_node(node: &Node, tls: Option<&Connector>) -> Result<(), String> {
    let me = Introduction {
        node: NodeId(9),
        cluster_id: None,
        founders: Default::default(),
        level: balsa::common::level::Level::NEWEST,
    };
    let said = introduce(&node.peer.to_string(), tls, NodeId(node.id), &me, TIMEOUT).await;
    said.map(drop).map_err(|error| balsa::common::telemetry::chain(&error))
}

/// A connection without TLS to the nodes' port that has begun HTTP/2.
fn plain_http2(node: &Node) -> TcpStream {
    let mut connection = TcpStream::connect(node.peer).expect("it listens");
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("it reads");
    connection.read_exact(&mut [0; 9]).expect("its settings");
    connection
}

/// Whether the node closes it before it has been silent for so long.
fn ends_soon(mut connection: TcpStream, silence: Duration) -> bool {
    connection.set_read_timeout(Some(silence)).expect("a socket");
    !connection.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn restart(node: &mut Node, settings: &str) {
    assert!(node.stop().success(), "it stops in order");
    node.set_tls(settings).start();
}

#[tokio::test]
async fn only_waits_for_the_last_node_and_then_ends_plain_connections_also_after_a_crash() {
    let mut secure = Secure::around("tls-awaited", Cluster::start("tls-awaited", 3).await);
    let only = secure.certificates.settings_of_both("also", "only");
    for node in [0, 1] {
        restart(&mut secure.cluster.nodes[node], &only);
        secure.cluster.wait_until_up().await;
    }
    secure.cluster.nodes[0].wait_to_log("have not reported TLS support: 3");
    let status = printed(&secure.cluster.balsa(&["status"]));
    for note in [
        "clients connected without TLS within the last hour from: 127.0.0.1",
        "these nodes have no TLS for clients: 3",
        "these nodes have no TLS for peers: 3",
        "these nodes still accept peers without TLS: 1, 2",
    ] {
        assert!(status.contains(note), "{note:?} is not said: {status}");
    }
    secure.add_administrator();
    expect(&secure.balsa(&["rights", "on"]), 2, &["these nodes still accept plaintext: 1, 2, 3"]);
    ask_as_node(&secure.cluster.nodes[0], None).await.expect("it takes nodes without TLS so far");
    let earlier = plain_http2(&secure.cluster.nodes[0]);

    restart(&mut secure.cluster.nodes[2], &only);
    secure.cluster.nodes.iter().for_each(|node| node.wait_to_log(ENFORCED));
    // Sooner than a silent connection of HTTP/2 would be given up.
    assert!(ends_soon(earlier, Duration::from_secs(10)), "it is still open");
    secure.wait_until_up();
    secure.switch_rights_on();

    // Alone, and with a journal that tells it nothing.
    secure.cluster.nodes.iter_mut().for_each(Node::kill);
    let node = &mut secure.cluster.nodes[0];
    fs::remove_file(crate::support::journal_files(&node.dir).pop().expect("a file").0).expect("removed");
    node.start();
    node.wait_to_log("this node's data is unusable");
    let refused = ask_as_node(node, None).await.expect_err("it has not forgotten");
    assert!(refused.contains("peer port requires TLS"), "{refused}");
    node.wait_to_log("the connection is plaintext, but this node requires TLS for other nodes");
    secure.cluster.nobody_panicked();
}

#[tokio::test]
async fn no_certificate_but_a_nodes_opens_the_nodes_port_and_the_log_says_why() {
    let (secure, foreign) = (Secure::start("tls-refused", 1, ""), Certificates::new("tls-refused-foreign"));
    let (node, ours) = (&secure.cluster.nodes[0], &secure.certificates);
    ours.make(&["client", "admin"]);
    ours.make(&["node", "retired", "--from", "2024-01-01", "--valid", "30d"]);
    ask_as_node(node, Some(&ours.client(Some("127.0.0.1")))).await.expect("a node is answered");
    for (caller, logged) in [
        (ours.client(None), "it presented no certificate"),
        (ours.client(Some("admin")), "its certificate is not a node certificate"),
        (ours.client(Some("retired")), "its certificate expired on 2024-01-31"),
        (ours.client_with(Some(foreign.identity("127.0.0.1"))), "not issued by a trusted CA"),
    ] {
        ask_as_node(node, Some(&caller)).await.expect_err(logged);
        node.wait_to_log(logged);
    }
}

#[test]
fn a_node_refuses_another_with_a_wrong_name_or_an_ended_or_foreign_certificate_and_says_why() {
    let (ours, foreign) = (Certificates::new("tls-dialed"), Certificates::new("tls-dialed-foreign"));
    ours.make(&["node", "localhost"]);
    ours.make(&["node", "retired", "127.0.0.1", "--from", "2024-01-01", "--valid", "30d"]);
    let settings = ours.settings_of_both("off", "only");
    let mut cluster = Cluster::laid_out_with("tls-dialed", 4, &settings);
    // Node 2 goes by the name in its certificate, and the others call it by its number.
    let named = &mut cluster.nodes[1];
    let (text, peer) = (fs::read_to_string(&named.config).expect("written"), named.peer.to_string());
    let (before, after) = text.rsplit_once(&peer).expect("its entry among the nodes");
    fs::write(&named.config, format!("{before}localhost:{}{after}", named.peer.port())).expect("written");
    named.set_tls(&settings.replace("127.0.0.1.", "localhost."));
    cluster.nodes[2].set_tls(&settings.replace("127.0.0.1.", "retired."));
    cluster.nodes[3].set_tls(&foreign.settings_of_both("off", "only"));
    cluster.nodes.iter_mut().for_each(Node::start);
    for reason in [
        "its certificate is for localhost, not for 127.0.0.1",
        "its certificate expired on 2024-01-31",
        "its certificate was not issued by a trusted CA",
    ] {
        cluster.nodes[0].wait_to_log(reason);
    }
    assert!(!cluster.nodes[0].logged().contains("cluster bootstrapped"));

    cluster.nodes[1].kill();
    fs::write(&cluster.nodes[1].config, text).expect("written");
    let (_, said) = cluster.nodes[1].set_tls(&settings.replace("127.0.0.1.", "localhost.")).refuses_to_start();
    assert!(said.contains("its certificate is for localhost, not for 127.0.0.1"), "{said}");
}

#[tokio::test]
async fn no_node_gives_tls_up_while_rights_are_on_and_all_can_afterwards() {
    let mut secure = Secure::start("tls-given-up", 3, "");
    let [also, off] = ["also", "off"].map(|mode| secure.certificates.settings_of_both("only", mode));
    let node = &mut secure.cluster.nodes[0];
    node.stop();
    let (code, said) = node.set_tls(&off).refuses_to_start();
    assert!(code == 1 && said.contains("`balsa rights off`"), "{said}");
    node.set_tls(&also).start();
    node.wait_to_log("access control is on, so peers must use TLS");
    ask_as_node(node, None).await.expect_err("its configuration does not count");
    secure.wait_until_up();

    expect(&secure.balsa(&["rights", "off"]), 0, &[]);
    for node in [1, 2] {
        restart(&mut secure.cluster.nodes[node], &also);
    }
    secure
        .cluster
        .nodes
        .iter()
        .for_each(|node| node.wait_to_log("peer connections are now accepted with or without TLS"));
    expect(&secure.balsa(&["rights", "on"]), 2, &["these nodes still accept plaintext"]);
    restart(&mut secure.cluster.nodes[0], &off);
    secure.wait_until_up();
    let is_said = || printed(&secure.balsa(&["status"])).contains("have no TLS for peers: 1");
    wait_for("the status to say so", || is_said().then_some(()));
    secure.cluster.nobody_panicked();
}
