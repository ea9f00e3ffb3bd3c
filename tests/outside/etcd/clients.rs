//! Clients of etcd as their documentation shows them, and Patroni, unchanged, against three nodes.
//!
//! Each is a program `run SERVERS WORK` in a folder below `tests/etcd`. It installs what it needs in `WORK`, and prints `ok`
//! last. `PORTS` names the first of ten ports that it may use.

use crate::support::{free_ports, in_repository, printed, said, tools, Cluster};
use std::process::Command;

async fn works_unchanged(client: &str) {
    let work = tools::folder(&format!("etcd-{client}"));
    let _lock = tools::lock(&work);
    let cluster = Cluster::start("etcd-clients", 3).await;
    let mut command = Command::new(in_repository(&format!("tests/etcd/{client}/run")));
    command.arg(cluster.servers().join(",")).arg(work).env("PORTS", free_ports(10).to_string());
    let output = command.output().expect("it starts");
    assert!(output.status.success() && printed(&output).trim().ends_with("ok"), "{}", said(&output));
    cluster.nobody_panicked();
}

macro_rules! clients {
    ($($test:ident: $folder:literal;)*) => { $(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs the client's language; run: cargo test --test outside -- --ignored"]
        async fn $test() {
            works_unchanged($folder).await;
        }
    )* };
}

clients! {
    gos_clientv3_works_unchanged: "clients/go";
    jetcd_works_unchanged: "clients/java";
    nodes_etcd3_works_unchanged: "clients/node";
    aetcd_works_unchanged: "clients/python-aetcd";
    pythons_etcd3_works_unchanged: "clients/python-etcd3";
    etcd3gw_works_unchanged: "clients/python-etcd3gw";
    rusts_etcd_client_works_unchanged: "clients/rust";
    patroni_works_unchanged: "patroni";
}
