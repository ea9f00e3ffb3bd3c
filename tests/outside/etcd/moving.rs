//! Keys move to Balsa while etcd serves, and from Balsa into a new etcd.

use super::server::Etcd;
use crate::support::{said, tools, wait_for, Cluster, Scratch};
use std::path::Path;
use std::process::{Command, Stdio};

fn ctl(program: &Path, server: &str, line: &str) -> Command {
    let mut command = Command::new(program);
    command.args(["--endpoints", server]).args(line.split(' '));
    command
}

fn done(mut command: Command) -> String {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{command:?}: {}", said(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go to build etcd; run: cargo test --test outside -- --ignored"]
async fn a_mirror_leads_from_etcd_to_balsa_and_a_snapshot_back() {
    let before = Etcd::start("mirrored");
    let [etcdctl, etcdutl] = ["etcdctl", "etcdutl"].map(|name| tools::etcd().join(name));
    let (etcd, cluster) = (before.client.to_string(), Cluster::start("mirror", 3).await);
    let balsa = &cluster.servers()[0];
    done(ctl(&etcdctl, &etcd, "put a 1"));
    let mut mirror = ctl(&etcdctl, &etcd, &format!("make-mirror {balsa}"));
    let mut mirror = mirror.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    let has = |line: &str, wanted: &str| (done(ctl(&etcdctl, balsa, line)) == wanted).then_some(());
    wait_for("what was there to be copied", || has("get a", "a\n1\n"));
    done(ctl(&etcdctl, &etcd, "put b 2"));
    wait_for("what comes later to be copied", || has("get b", "b\n2\n"));
    mirror.kill().and_then(|()| mirror.wait()).expect("it ends");

    let scratch = Scratch::new("restored");
    let (file, data) = (scratch.0.join("snapshot.db"), scratch.0.join("data"));
    done(ctl(&etcdctl, balsa, &format!("snapshot save {}", file.display())));
    let mut restore = Command::new(etcdutl);
    restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data);
    done(restore);
    let after = Etcd::start_on("restored-etcd", Some(&data));
    assert_eq!(done(ctl(&etcdctl, &after.client.to_string(), "get a b --print-value-only")), "1\n");
    assert_eq!(done(ctl(&etcdctl, &after.client.to_string(), "get a --from-key")), "a\n1\nb\n2\n");
    cluster.nobody_panicked();
}
