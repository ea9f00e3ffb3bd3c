//! Certificates, authorities, and TLS itself change while a cluster serves, and no request fails.

use crate::support::numbers::Numbers;
use crate::support::secure::Secure;
use crate::support::{expect, said, wait_for, Cluster, Node};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use tokio::task::JoinHandle;

const TOPIC: &str = "numbers";
const PARTITIONS: u32 = 2;
const FILES: [&str; 3] = ["ca.pem", "127.0.0.1.pem", "127.0.0.1.key"];

/// Where a node has copies of its own of the certificates.
fn folder_of(node: &Node) -> PathBuf {
    node.config.with_extension("certificates")
}

fn copy(secure: &Secure, node: &Node, names: &[&str]) {
    fs::create_dir_all(folder_of(node)).expect("a folder");
    for name in names {
        let new = folder_of(node).join("new");
        fs::copy(secure.certificates.file(name), &new).expect("copied");
        fs::rename(new, folder_of(node).join(name)).expect("renamed");
    }
}

/// Gives nodes these files, and waits until they use them.
fn hand_out(secure: &Secure, nodes: &[usize], names: &[&str]) {
    let taken = |node: usize| secure.cluster.nodes[node].logged().matches("new certificates are in use").count();
    let before: Vec<usize> = nodes.iter().map(|node| taken(*node)).collect();
    nodes.iter().for_each(|node| copy(secure, &secure.cluster.nodes[*node], names));
    for (node, before) in nodes.iter().zip(before) {
        wait_for("the new certificates", || (taken(*node) > before).then_some(()));
    }
}

/// Opens one new connection after the other to each node, and tries none twice. It trusts what `ca.pem` holds now.
fn connect_again_and_again(secure: &Secure, stop: Arc<AtomicBool>) -> JoinHandle<()> {
    let (tls, addresses) =
        (secure.certificates.client(None), Vec::from_iter(secure.cluster.nodes.iter().map(|it| it.client)));
    tokio::spawn(async move {
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(50));
        for address in addresses.into_iter().cycle().take_while(|_| !stop.load(Ordering::SeqCst)) {
            pace.tick().await;
            super::clients::ask(&tls, address, "/healthz").await.expect("no connection fails");
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_the_authority_change_under_load_and_no_step_comes_too_early() {
    let mut secure = Secure::around("tls-rotate", Cluster::laid_out("tls-rotate", 3));
    let (settings, dir) = (secure.certificates.settings_of_both("only", "only"), secure.certificates.path(""));
    secure.cluster.nodes.iter().for_each(|node| copy(&secure, node, &FILES));
    for node in &mut secure.cluster.nodes {
        let own = format!("{}/", folder_of(node).display());
        node.set_tls(&settings.replace(&dir, &own)).start();
    }
    secure.wait_until_up();
    secure.add_administrator();
    secure.switch_rights_on();
    expect(&secure.balsa(&["topic", "create", TOPIC, "--partitions", "2"]), 0, &[]);
    secure.certificates.make(&["client", "admin"]);
    let of_old_authority = secure.certificates.identity("admin");
    let rotate = |step: &str| {
        // On a busy machine a node may answer too late, and the command says to ask again.
        let asked = || secure.balsa(&["certificate", "rotate", step, "--dir", &dir]);
        wait_for("all nodes to answer", || Some(asked()).filter(|output| !said(output).contains("does not answer")))
    };

    expect(&rotate("switch"), 4, &["the next step is `balsa certificate rotate trust`"]);
    expect(&rotate("trust"), 0, &[]);
    let numbers = Numbers::start_by(|options| secure.client(options), TOPIC, PARTITIONS);
    let stop = Arc::new(AtomicBool::new(false));
    let connecting = connect_again_and_again(&secure, stop.clone());
    // These are still of the old authority.
    secure.certificates.make(&["node", "127.0.0.1"]);
    hand_out(&secure, &[0, 1], &FILES);
    let said = expect(&rotate("switch"), 4, &["node 3 does not trust the new CA"]);
    assert!(!said.contains("node 1"), "{said}");
    hand_out(&secure, &[2], &FILES[..1]);
    expect(&rotate("switch"), 0, &[]);
    numbers.go_on().await;

    secure.certificates.make(&["node", "127.0.0.1"]);
    hand_out(&secure, &[0, 2], &FILES);
    expect(&rotate("retire"), 4, &["node 2 has no certificate from the new CA"]);
    hand_out(&secure, &[1], &FILES);
    expect(&rotate("retire"), 0, &[]);
    expect(&rotate("trust"), 4, &["node 1 trusts CAs other than the one in ca.pem"]);
    hand_out(&secure, &[0, 1, 2], &FILES[..1]);
    numbers.go_on().await;
    stop.store(true, Ordering::SeqCst);
    connecting.await.expect("no connection failed");
    assert!(secure.cluster.nodes.iter().all(|node| !node.logged().contains("node is unreachable")));

    let outdated = secure.certificates.client_with(Some(of_old_authority));
    super::clients::ask(&outdated, secure.cluster.nodes[0].client, "/healthz")
        .await
        .expect_err("its authority is gone");
    // Links that stood all the time have shown nothing of the new certificates.
    secure.cluster.nodes[0].stop();
    secure.cluster.nodes[0].start();
    secure.wait_until_up();
    numbers.go_on().await;
    numbers.end_by(|arguments| secure.balsa(arguments)).await;
    secure.cluster.nobody_panicked();
}
