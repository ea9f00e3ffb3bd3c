//! What `balsa up` refuses before it starts a node, and what it prints once they serve.

use super::*;
use crate::tests::{parse, TempDir};
use crate::CliCommand;

#[test]
fn options_must_fit_the_folder_and_none_is_made_for_a_cluster_that_is_refused() {
    let refusal = |dir: &TempDir, options: &str| {
        let line = format!("up --dir {} {options}", dir.0.display());
        let CliCommand::Up(args) = parse(&line).unwrap().command else { panic!("it is `balsa up`") };
        dir.refusal(cluster_of(&args))
    };
    let (new, taken) = (TempDir::new("up-new"), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let (port, too_few) =
        (taken.local_addr().unwrap().port(), "2: --faults needs 3 nodes or more to keep a majority, not 2");
    assert_eq!(refusal(&new, &format!("--port {port} --nodes 2 --faults kill")), too_few);
    let in_use = refusal(&new, &format!("--port {port} --faults kill"));
    assert!(in_use.starts_with(&format!("1: 127.0.0.1:{port}, needed by node 1, is in use")), "{in_use}");
    let sparse = new.refusal(ClusterDir::open_in_zones(&new.0, None, None, 3, false, Some(4)));
    assert!(sparse.starts_with("2: --zones 4 needs at least 4 nodes"), "{sparse}");
    assert!(!new.0.exists());

    let two = TempDir::with_cluster("up-two", 2, 9300);
    for (options, begins) in [
        ("--port 9300", "none"),
        ("--port 9300 --faults freeze", too_few),
        ("--port 9300 --nodes 3", "2: DIR contains a cluster of 2 nodes, not 3"),
        ("--port 9300 --zones 2", "2: DIR contains a cluster with 0 zones, not 2"),
        ("--port 9310", "2: DIR contains a cluster whose first port is 9300, not 9310"),
        ("--port 9300 --secure", "2: DIR contains a cluster that was created without --secure"),
    ] {
        assert!(refusal(&two, options).starts_with(begins), "{options}: {}", refusal(&two, options));
    }
}

/// Of three nodes, of which the first already running.
fn greeting_at(dir: &TempDir, port: u16, seed: Option<u64>) -> (Value, String) {
    let cluster = ClusterDir::open(&dir.0, None, Some(port), 3, false).unwrap();
    let (json, text) =
        greeting(&cluster, &[(2, 52), (3, 53)].into(), Duration::from_millis(1_300), Mode::Foreground(seed));
    (json, text.replace(&dir.0.display().to_string(), "DIR"))
}

#[test]
fn the_greeting_names_each_node_and_what_to_try() {
    let (json, text) = greeting_at(&TempDir::new("up-plain"), 9000, None);
    let node = |id, port, pid: Option<u32>| json!({"id": id, "address": format!("127.0.0.1:{port}"), "pid": pid});
    assert_eq!(json, json!({"nodes": [node(1, 9000, None), node(2, 9010, Some(52)), node(3, 9020, Some(53))]}));
    let expected = "\
3 nodes up after 1.3 s, data in DIR
  node 1  127.0.0.1:9000  already running
  node 2  127.0.0.1:9010  pid 52  log DIR/node2/log
  node 3  127.0.0.1:9020  pid 53  log DIR/node3/log

Try in another terminal:
  export BALSA_SERVERS=127.0.0.1:9000,127.0.0.1:9010,127.0.0.1:9020
  balsa topic create access --partitions 4
  seq 100000 | balsa append access
  balsa read access --follow
  balsa status --watch          and then: kill -9 52
A browser shows the cluster at http://127.0.0.1:9000/
Kafka and etcd clients connect to the same addresses.

Ctrl-C stops the nodes cleanly; `balsa up` restarts them with their data.";
    assert_eq!(text, expected);
    assert!(!greeting_at(&TempDir::new("up-usual"), 7400, None).1.contains("export"), "clients look there anyway");
}

#[test]
fn the_greeting_names_the_credentials_and_the_seed_of_faults() {
    let dir = TempDir::new("up-secure");
    std::fs::create_dir_all(&dir.0).and_then(|()| std::fs::write(dir.0.join("credentials.toml"), "")).unwrap();
    let (json, text) = greeting_at(&dir, 9000, Some(7));
    assert_eq!(json!([json["credentials"], json["seed"]]), json!([dir.0.join("credentials.toml"), 7]));
    let expected = r"
  export BALSA_CREDENTIALS=DIR/credentials.toml
  balsa topic create access --partitions 4
  seq 100000 | balsa append access
  balsa read access --follow
A browser shows the cluster at https://127.0.0.1:9000/
Kafka and etcd clients connect to the same addresses.
Clients must use TLS and authenticate. The credentials file has the password of admin, who has all permissions:
  balsa user add billing --password-file -
  balsa grant billing read topic access group billing
  etcdctl --endpoints https://127.0.0.1:9000 --cacert DIR/ca.pem --user admin get --prefix /
  kcat -b 127.0.0.1:9000 -X security.protocol=SASL_SSL -X ssl.ca.location=DIR/ca.pem \
    -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=billing -X sasl.password=PASSWORD -C -t access

Injecting faults into one node at a time; --seed 7 repeats their order.
Ctrl-C stops the nodes cleanly; `balsa up` restarts them with their data.";
    assert_eq!(text.split_once("Try in another terminal:").unwrap().1, expected);
}
