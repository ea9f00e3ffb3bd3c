//! The folder of a local cluster: what is made, what is gone on with, and what is refused. No node starts.

use super::*;
use crate::tests::{own_ip, TempDir};
use balsa_server::tls::TlsMode;
use balsa_terminal::credentials::Credentials;
use std::os::unix::fs::PermissionsExt;

#[test]
fn a_second_up_goes_on_with_what_is_there() {
    let dir = TempDir::new("again");
    let made = ClusterDir::open(&dir.0, Some(5), Some(9000), 3, false).ok().unwrap();
    assert_eq!((made.nodes(), made.client_address(5)), (5, "127.0.0.1:9040".to_string()));
    let again = ClusterDir::open(&dir.0, None, None, 3, false).ok().unwrap();
    assert_eq!((again.nodes(), again.client_address(1)), (5, "127.0.0.1:9000".to_string()));
    let said_again = ClusterDir::open(&dir.0, Some(5), Some(9000), 3, false).unwrap();
    assert_eq!((said_again.ids(), said_again.port()), (1..6, 9000));
    assert_eq!(said_again.logs(), format!("{}/node*/log", dir.0.display()));
}

#[test]
fn contradicting_what_is_there_is_refused() {
    let dir = TempDir::new("contradiction");
    assert!(ClusterDir::open(&dir.0, Some(3), Some(9000), 3, false).is_ok());
    let nodes = ClusterDir::open(&dir.0, Some(5), None, 3, false).err().unwrap();
    assert!(nodes.message().contains("a cluster of 3 nodes, not 5"), "{}", nodes.message());
    let port = ClusterDir::open(&dir.0, None, Some(9100), 3, false).err().unwrap();
    assert!(port.message().contains("first port is 9000, not 9100"), "{}", port.message());
    fs::remove_dir_all(node_dir(&dir.0, 3)).unwrap();
    let missing = ClusterDir::open(&dir.0, None, None, 3, false).err().unwrap();
    assert!(missing.message().contains("created for 3 nodes but contains 2"), "{}", missing.message());
}

#[test]
fn a_folder_whose_nodes_do_not_fit_together_is_refused() {
    let refusal = |name: &str, spoil: fn(&Path)| {
        let dir = TempDir::new(name);
        assert!(ClusterDir::open(&dir.0, Some(2), Some(9000), 3, false).is_ok());
        spoil(&node_dir(&dir.0, 2));
        ClusterDir::open(&dir.0, None, None, 3, false).err().unwrap().message().to_owned()
    };
    let copied = refusal("copied", |second| drop(write_config(second, &ConfigFile::on_loopback(1, 2, 9000))));
    assert!(copied.contains("configures node 1, but is in the directory node2"), "{copied}");
    let foreign = refusal("foreign", |second| drop(write_config(second, &ConfigFile::on_loopback(2, 2, 9100))));
    assert!(foreign.contains("name different [[nodes]]"), "{foreign}");
}

#[test]
fn no_cluster_is_made_over_half_a_restore_or_beyond_the_last_port() {
    let dir = TempDir::new("half");
    assert!(ClusterDir::open(&dir.0, Some(2), Some(65_525), 3, false).err().unwrap().message().contains("65536"));
    fs::create_dir_all(node_dir(&dir.0, SMALL_LEAP as u32 + 1)).unwrap();
    assert!(ClusterDir::open(&dir.0, None, None, 3, false).err().unwrap().message().contains("did not finish"));
    assert!(!config_file(&dir.0, 1).exists());
}

#[test]
fn a_port_in_use_is_found_before_anything_starts() {
    let dir = TempDir::new("port");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let failure = check_ports_of_new(&dir.0, 1, Some(port), "choose another --port").err().unwrap();
    assert!(failure.message().contains(&format!("127.0.0.1:{port}, needed by node 1, is in use")));
    assert!(!dir.0.exists(), "no folder holds on to that port");
}

#[test]
fn secure_makes_nodes_that_take_tls_alone_and_is_refused_for_a_cluster_that_is_not() {
    let (plain, dir) = (TempDir::new("plain"), TempDir::new("secure"));
    assert!(ClusterDir::open(&plain.0, None, None, 2, false).ok().unwrap().tls(1).is_none());
    let refused = ClusterDir::open(&plain.0, None, None, 2, true).err().unwrap();
    assert!(refused.message().contains("created without --secure"), "{}", refused.message());

    for secure in [true, true, false] {
        let cluster = ClusterDir::open(&dir.0, None, None, 2, secure).ok().unwrap();
        assert_eq!(cluster.servers(), ["127.0.0.1:7400", "127.0.0.1:7410"]);
        assert!(cluster.ids().all(|id| cluster.tls(id).is_some_and(|tls| tls.is_all_only() && tls.key.exists())));
        assert_eq!(cluster.credentials(), None, "rights are not on yet");
    }
    let mode = fs::metadata(dir.0.join("credentials.pending")).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "it holds the administrator's password");
}

#[test]
fn a_node_runs_while_its_directory_is_locked_and_a_cluster_that_runs_is_not_started() {
    let dir = TempDir::new("running");
    let cluster = ClusterDir::open(&dir.0, Some(2), Some(9000), 3, false).ok().unwrap();
    let [first, second] = [1, 2].map(|id| {
        fs::create_dir_all(&cluster.config(id).data_dir).unwrap();
        File::create(cluster.config(id).data_dir.join(LOCK)).unwrap()
    });
    assert!(cluster.running().is_empty(), "the file alone says nothing");
    second.lock().unwrap();
    assert_eq!(cluster.running(), [2]);
    first.lock().unwrap();
    assert!(cluster.check_ports("").err().unwrap().message().contains("is already running"));
}

#[test]
fn the_last_port_can_be_used() {
    let dir = TempDir::new("last");
    let cluster = ClusterDir::open(&dir.0, Some(2), Some(65_524), 3, false).ok().unwrap();
    assert_eq!(cluster.config(2).listen.peer.port(), 65_535);
}

#[test]
fn each_refusal_of_a_folder_has_its_exit_code() {
    let dir = TempDir::new("codes");
    let code = |nodes, port, secure| dir.refusal(ClusterDir::open(&dir.0, nodes, port, 2, secure))[..4].to_owned();
    assert_eq!(code(None, Some(65_525), false), "2: -");
    fs::create_dir_all(node_dir(&dir.0, SMALL_LEAP as u32 + 1)).unwrap();
    assert_eq!(code(None, Some(9000), false), "4: D");
    fs::rename(node_dir(&dir.0, SMALL_LEAP as u32 + 1), node_dir(&dir.0, SMALL_LEAP as u32)).unwrap();
    assert_eq!(code(None, Some(9000), false), "none", "no restore makes that folder");
    assert_eq!([code(Some(1), None, false), code(None, Some(8999), false), code(None, None, true)], ["2: D"; 3]);
}

#[test]
fn a_restored_cluster_begins_with_the_lowest_first_number_that_has_a_configuration() {
    let (dir, leap) = (TempDir::new("restored"), SMALL_LEAP as u32);
    fs::create_dir_all(node_dir(&dir.0, 1)).unwrap();
    for id in [7, leap + 1, 2 * leap + 1] {
        let mut config = ConfigFile { node_id: Some(id), ..ConfigFile::on_loopback(1, 1, 9000) };
        config.nodes[0].id = id;
        write_config(&node_dir(&dir.0, id), &config).unwrap();
    }
    let cluster = ClusterDir::open(&dir.0, None, None, 3, false).unwrap();
    assert_eq!((cluster.ids(), cluster.servers()), (leap + 1..leap + 2, vec!["127.0.0.1:9000".to_owned()]));
    assert_eq!(cluster.config_file(leap + 1), dir.0.join(format!("node{}/node.toml", leap + 1)));
}

#[cfg(target_os = "linux")]
#[test]
fn both_ports_of_each_node_that_does_not_run_must_be_free() {
    let dir = TempDir::with_cluster("ports", 3, 9100);
    let cluster = ClusterDir::open(&dir.0, None, None, 3, false).unwrap();
    assert_eq!(cluster.check_ports("").unwrap(), [0; 0]);
    fs::create_dir_all(&cluster.config(1).data_dir).unwrap();
    let lock = File::create(cluster.config(1).data_dir.join(LOCK)).unwrap();
    lock.lock().unwrap();
    let take = |port: u16| TcpListener::bind((own_ip(), port)).unwrap();
    let _of_the_first = take(9100);
    assert_eq!(cluster.check_ports("").unwrap(), [1]);
    let mut taken = Vec::new();
    for (port, node) in [(9121, 3), (9110, 2)] {
        taken.push(take(port));
        let why = "is in use; does another cluster run there?\n  nothing was started; go away";
        assert_eq!(dir.refusal(cluster.check_ports("go away")), format!("1: IP:{port}, needed by node {node}, {why}"));
    }
}

#[test]
fn the_ports_of_a_new_cluster_do_not_matter_where_there_is_one() {
    let (dir, taken) = (TempDir::with_cluster("there", 1, 9200), TcpListener::bind("127.0.0.1:0").unwrap());
    assert_eq!(dir.refusal(check_ports_of_new(&dir.0, 1, Some(taken.local_addr().unwrap().port()), "")), "none");
}

#[tokio::test]
async fn a_secure_cluster_keeps_an_authority_that_is_there_and_has_an_administrator_of_its_own() {
    let dir = TempDir::new("administrator");
    crate::certificate::Folder::new(&dir.0).make_authority(None).unwrap();
    let authority = fs::read(dir.0.join("ca.pem")).unwrap();
    let cluster = ClusterDir::open(&dir.0, Some(2), Some(9000), 3, true).unwrap();
    assert_eq!(fs::read(dir.0.join("ca.pem")).unwrap(), authority);
    let above = |name: &str| dir.0.join("node2/..").join(name);
    let expected = TlsOptions {
        clients: TlsMode::Only,
        nodes: TlsMode::Only,
        certificate: above("127.0.0.1.pem"),
        key: above("127.0.0.1.key"),
        ca: Some(above("ca.pem")),
        clients_ca: Some(above("ca.pem")),
        is_clients_certificate_optional: true,
        clients_names: Vec::new(),
    };
    assert_eq!(cluster.tls(2), Some(&expected));
    let certificate = balsa_net::tls::certificates(&fs::read(expected.certificate).unwrap()).unwrap().remove(0);
    assert!(certificate.windows(9).any(|name| name == b"localhost"));

    let [pending, done] = ["credentials.pending", "credentials.toml"].map(|name| dir.0.join(name));
    let Credentials { servers, tls_ca, user, password, .. } = Credentials::read(&pending).unwrap();
    assert_eq!(servers, ["127.0.0.1:9000", "127.0.0.1:9010"]);
    assert_eq!((tls_ca, user, password.unwrap().len()), (Some(dir.0.join("ca.pem")), Some("admin".into()), 24));

    // Without an authority nobody is asked.
    fs::write(&pending, "").unwrap();
    assert_eq!(dir.refusal(cluster.finish_securing().await), "2: the credentials file has no tls_ca");
    fs::rename(pending, &done).unwrap();
    assert_eq!((dir.refusal(cluster.finish_securing().await), cluster.credentials()), ("none".into(), Some(done)));
}
