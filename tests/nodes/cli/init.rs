//! The cluster of `balsa init`, on three loopback addresses.

use crate::support::{balsa_with, expect, free_ports, json_lines, printed, wait_for, Cluster};
use std::fs;

#[test]
#[cfg(target_os = "linux")]
fn the_cluster_refuses_strangers_from_its_first_request_and_each_listener_names_its_own_addresses() {
    let (mut cluster, port) = (Cluster::laid_out("init", 3), free_ports(3));
    let dir = cluster.scratch.0.join("files").display().to_string();
    let balsa = |line: &str| balsa_with("", &Vec::from_iter(line.split(' ')), b"");
    expect(&balsa(&format!("init 127.0.0.1 127.0.0.2 127.0.0.3 --dir {dir} --port {port} --data-dir data")), 0, &[]);
    let other = |node: u32| format!("127.0.0.{node}:{}", port + 2);
    for node in &mut cluster.nodes {
        node.config = format!("{dir}/nodes/127.0.0.{}/node.toml", node.id).into();
        let text = fs::read_to_string(&node.config).unwrap();
        fs::write(&node.config, format!("listeners.other.listen = '{}'\n{text}", other(node.id))).unwrap();
        expect(&balsa(&format!("config check {}", node.config.display())), 0, &[]);
        node.start();
    }
    let stranger = format!("topic create t --timeout 1s --tls-ca {dir}/ca.pem --servers 127.0.0.1:{port}");
    let code = wait_for("an answer", || balsa(&stranger).status.code().filter(|code| !matches!(code, 5 | 6)));
    assert_eq!(code, 9);

    let administrator = |line: &str| balsa(&format!("{line} --credentials {dir}/credentials.toml"));
    let addresses = |servers: &str| {
        let status = json_lines(&administrator(&format!("status -o json --servers {servers}"))).pop()?;
        let nodes = status["nodes"].as_array()?.iter().map(|node| node["address"].as_str().unwrap().to_owned());
        Some(Vec::from_iter(nodes))
    };
    wait_for("the listeners", || addresses(&other(2)).filter(|addresses| *addresses == [1, 2, 3].map(other)));
    assert_eq!(
        addresses(&format!("127.0.0.2:{port}")).unwrap(),
        [1, 2, 3].map(|node| format!("127.0.0.{node}:{port}"))
    );

    // None of the stranger's requests took effect, not even one that timed out.
    expect(&administrator("topic create t"), 0, &[]);

    expect(&administrator("rights off"), 0, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let text = fs::read_to_string(&cluster.nodes[2].config).unwrap();
    fs::write(&cluster.nodes[2].config, format!("listeners.other.advertise = '{}'\n{text}", other(1))).unwrap();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let rights = wait_for("the restart", || Some(administrator("rights")).filter(|output| output.status.success()));
    assert!(printed(&rights).contains("is off"), "the setting applies only once");
    let distinct = [format!("127.0.0.1:{port}"), other(2), format!("127.0.0.3:{port}")];
    wait_for("a shared address to be listed for no node", || addresses(&other(2)).filter(|it| *it == distinct));
    wait_for("a note", || printed(&administrator("status")).contains("same address").then_some(()));
}

#[test]
#[cfg(target_os = "linux")]
fn a_drill_admits_the_administrator_and_a_real_restore_ends_in_the_same_layout() {
    let (mut cluster, port) = (Cluster::laid_out("init-restore", 3), free_ports(2));
    let root = cluster.scratch.0.display().to_string();
    let balsa = |line: &str| balsa_with("", &Vec::from_iter(line.split(' ')), b"");
    let administrator = |line: &str| balsa(&format!("{line} --credentials {root}/files/credentials.toml"));
    let succeeds = |line: &str| wait_for(line, || Some(administrator(line)).filter(|it| it.status.success()));
    let init = format!("init 127.0.0.1 127.0.0.2 127.0.0.3 --dir {root}/files --port {port} --data-dir {root}/data");
    expect(&balsa(&init), 0, &[]);
    let configs = [1, 2, 3].map(|node| format!("{root}/files/nodes/127.0.0.{node}/node.toml"));
    for (node, config) in cluster.nodes.iter_mut().zip(&configs) {
        // The hosts share one file system here.
        let text = fs::read_to_string(config).unwrap();
        fs::write(config, text.replace(&format!("{root}/data"), &format!("{root}/data{}", node.id))).unwrap();
        node.config = config.into();
        node.start();
    }
    succeeds("kv put /k v");
    succeeds(&format!("backup {root}/backups"));
    cluster.nodes.iter_mut().for_each(|node| node.kill());

    let drill = format!("restore {root}/backups --dir {root}/drill --nodes 1 --port {port}");
    expect(&balsa(&drill), 0, &["BALSA_CREDENTIALS"]);
    cluster.nodes[0].config = format!("{root}/drill/node1001/node.toml").into();
    cluster.nodes[0].start();
    let read = format!("kv get /k --credentials {root}/drill/credentials.toml");
    wait_for("the drill's administrator", || balsa(&read).status.success().then_some(()));
    cluster.nodes[0].kill();

    let restore = format!("restore {root}/backups --dir {root}/new --config {}", configs.join(" "));
    expect(&balsa(&restore), 4, &["--old-nodes-gone"]);
    expect(&balsa(&format!("{restore} --old-nodes-gone")), 0, &["installed.toml", "systemctl"]);
    for (node, config) in cluster.nodes.iter_mut().zip(&configs) {
        let (data, new) = (format!("{root}/data{}", node.id), format!("{root}/new/node100{}", node.id));
        fs::rename(&data, format!("{data}.old")).unwrap();
        fs::rename(format!("{new}/data"), &data).unwrap();
        fs::copy(format!("{new}/installed.toml"), config).unwrap();
        expect(&balsa(&format!("config check {config}")), 0, &[]);
        node.config = config.into();
        node.start();
    }
    succeeds("kv put /later w");

    cluster.nodes[2].kill();
    fs::remove_dir_all(format!("{root}/data3")).unwrap();
    succeeds("node replace 1003");
    cluster.nodes[2].start();
    // Only with the replacement is there a majority without this node.
    succeeds("node can-stop 1001");
    cluster.nodes[0].kill();
    succeeds("kv put /last x");
    assert_eq!(["/k", "/later"].map(|key| printed(&succeeds(&format!("kv get {key}"))).trim().to_owned()), ["v", "w"]);
}
