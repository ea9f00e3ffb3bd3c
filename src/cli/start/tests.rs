//! Which settings `balsa start` takes, and what it refuses. No node starts.

use super::*;
use crate::tests::{own_ip, TempDir};
use crate::{Cli, CliCommand};
use balsa_node::config::ConfigFile;
use clap::Parser;
use futures::FutureExt;
use std::fs;

fn parsed(options: &str) -> (StartArgs, TlsArgs) {
    let cli = Cli::parse_from(["balsa", "start"].into_iter().chain(options.split_whitespace()));
    let CliCommand::Start(args) = cli.command else { panic!("it is `balsa start`") };
    (args, cli.common.tls)
}

fn only_tls() -> TlsOptions {
    let (certificate, key, ca) = ("/old.pem".into(), "/old.key".into(), Some("/old-ca.pem".into()));
    TlsOptions { clients: TlsMode::Only, nodes: TlsMode::Only, certificate, key, ca, ..TlsOptions::default() }
}

fn tls_with(options: &str, configured: Option<TlsOptions>) -> Result<Option<TlsOptions>, Failure> {
    let (args, files) = parsed(options);
    tls_of(&args, &files, configured, false)
}

#[test]
fn an_option_for_tls_replaces_its_own_setting_and_no_other() {
    let old = || TlsOptions { clients_ca: Some("/old-clients.pem".into()), ..only_tls() };
    let file = std::path::absolute("new").unwrap();
    for (options, expected) in [
        ("", old()),
        ("--tls also", TlsOptions { clients: TlsMode::Also, ..old() }),
        ("--tls-nodes off", TlsOptions { nodes: TlsMode::Off, ..old() }),
        ("--tls-certificate new", TlsOptions { certificate: file.clone(), ..old() }),
        ("--tls-key new", TlsOptions { key: file.clone(), ..old() }),
        ("--tls-ca new", TlsOptions { ca: Some(file.clone()), ..old() }),
        ("--tls-clients-ca new", TlsOptions { clients_ca: Some(file.clone()), ..old() }),
    ] {
        assert_eq!(tls_with(options, Some(old())).unwrap(), Some(expected), "{options}");
    }
    assert_eq!(tls_with("--tls off --tls-nodes off --tls-ca new", Some(old())).unwrap(), None);
    for options in ["", "--tls off --tls-key k", "--tls-nodes off --tls-clients-ca c"] {
        assert_eq!(tls_with(options, None).unwrap(), None, "{options}");
    }
    let clients_names = vec!["CN=*.apps".parse().unwrap()];
    let ruled = TlsOptions { is_clients_certificate_optional: true, clients_names, ..old() };
    assert_eq!(tls_with("--tls only", Some(ruled.clone())).unwrap(), Some(ruled));
}

#[test]
fn files_without_tls_and_tls_without_files_are_refused() {
    for (options, why) in [
        ("--tls-key k", "TLS is off"),
        ("--tls-ca c", "TLS is off"),
        ("--tls-certificate c", "TLS is off"),
        ("--tls-clients-ca c", "TLS is off"),
        ("--tls only --tls-key k", "needs the node's certificate"),
        ("--tls-nodes also --tls-certificate c", "needs the node's certificate"),
    ] {
        assert!(tls_with(options, None).unwrap_err().message().contains(why), "{options}");
    }
}

#[test]
fn no_option_opens_a_port_beyond_loopback_unasked() {
    let text = ConfigFile::on_loopback(1, 1, 9000).to_toml().unwrap();
    let is_refused = |options: &str, open_port: fn(&mut NodeConfig) -> &mut SocketAddr| {
        let mut config = NodeConfig::from_toml(&text, Path::new("node.toml")).unwrap();
        config.tls = Some(only_tls());
        open_port(&mut config).set_ip([0, 0, 0, 0].into());
        refuse_less_tls(&parsed(options).0, &config).is_err()
    };
    for (options, of_clients, of_nodes) in [
        ("", false, false),
        ("--tls only --tls-nodes only", false, false),
        ("--tls also", true, false),
        ("--tls-nodes off", false, true),
        ("--tls off --tls-nodes also --insecure-beyond-loopback", false, false),
    ] {
        assert_eq!(is_refused(options, |config| &mut config.listen.client), of_clients, "{options}");
        assert_eq!(is_refused(options, |config| &mut config.listen.peer), of_nodes, "{options}");
    }
}

#[test]
fn a_host_is_a_name_or_a_number_without_a_port() {
    assert!(["db-1.example_org", "10.0.0.1", "[fd00::1]"].iter().all(|name| host(name).as_deref() == Ok(name)));
    assert!(["", "db1:7400", "fd00::1", "[fd00::1]:7400", "a b", "a/b"].iter().all(|name| host(name).is_err()));
}

#[test]
fn options_of_a_node_without_a_configuration_are_refused_beside_one() {
    for options in ["--config c --join a", "--config c --dir d", "--host h", "--host h --join a"] {
        assert!(Cli::try_parse_from(["balsa", "start"].into_iter().chain(options.split(' '))).is_err(), "{options}");
    }
}

fn config_with(dir: &TempDir, options: &str) -> Result<NodeConfig, Failure> {
    let (args, files) =
        parsed(&options.replace("IP", &own_ip().to_string()).replace("DIR", &dir.0.display().to_string()));
    config_of(&args, &files, true)
}

#[test]
fn a_named_configuration_is_read_for_its_host_and_options_go_before_it() {
    let dir = TempDir::with_cluster("start-named", 1, 9400);
    let all = "data_dir = 'data'\ntls = 'only'\ntls_nodes = 'only'\ntls_certificate = '/c.pem'\ntls_key = '/c.key'\n\
        listen = { client = '0.0.0.0:9400', peer = '0.0.0.0:9401' }\n\
        nodes = [{ id = 1, client = 'a:9400', peer = 'a:9401' }, { id = 2, client = 'b:9400', peer = 'b:9401' }]";
    fs::write(dir.0.join("all.toml"), all).unwrap();
    let config = config_with(&dir, "--config DIR/all.toml --host b --tls also --insecure-beyond-loopback").unwrap();
    let tls = config.tls.unwrap();
    assert_eq!((config.node_id.0, tls.clients, tls.nodes, tls.key), (2, TlsMode::Also, TlsMode::Only, "/c.key".into()));
    for (options, begins) in [
        ("--config DIR/all.toml --host b --tls also", "2: 0.0.0.0:9400 is not a loopback address"),
        ("--config DIR/node1/node.toml --host b", "2: DIR/node1/node.toml, line 1: node_id"),
        ("--config DIR/node1/node.toml --tls-key k", "2: TLS files are specified"),
        ("--config DIR/node1/node.toml --tls only", "2: TLS needs the node's certificate"),
        ("--config DIR/none", "2: cannot read the configuration DIR/none: No such file"),
    ] {
        let refusal = dir.refusal(config_with(&dir, options));
        assert!(refusal.starts_with(begins) && !refusal.contains("the shell"), "{options}: {refusal}");
    }
    assert!(dir.refusal(config_with(&dir, "--config DIR/$HOME")).ends_with("expand the path; write the path in full"));
}

#[test]
fn a_port_that_took_callers_without_tls_before_is_not_opened_by_an_option() {
    let mut config =
        NodeConfig::from_toml(&ConfigFile::on_loopback(1, 1, 9000).to_toml().unwrap(), Path::new("n")).unwrap();
    config.listen.client.set_ip([0, 0, 0, 0].into());
    config.tls = Some(TlsOptions { clients: TlsMode::Also, ..only_tls() });
    assert!(refuse_less_tls(&parsed("--tls off").0, &config).is_ok());
}

#[test]
fn a_node_does_not_join_in_the_folder_of_a_restored_cluster() {
    let dir = TempDir::with_cluster("start-restored", 1, 9500);
    std::fs::rename(node_dir(&dir.0, 1), node_dir(&dir.0, balsa_state::catalog::SMALL_LEAP as u32 + 1)).unwrap();
    let refusal = dir.refusal(config_with(&dir, "--dir DIR --join IP:9"));
    assert!(refusal.starts_with("2: DIR already contains a cluster"), "{refusal}");
}

#[test]
fn a_node_joins_in_no_folder_of_a_cluster_and_goes_on_in_its_own() {
    let dir = TempDir::with_cluster("start-join", 2, 9500);
    let (files, taken) = ("--tls-certificate c --tls-key k", "2: DIR already contains a cluster; to join another one");
    for (options, begins) in [
        ("--join http://IP:9".into(), taken),
        ("--join http://IP:9 --tls off".into(), taken),
        (format!("--join http://IP:9 --tls-nodes only {files}"), taken),
        (format!("--join https://IP:9 --tls also {files}"), taken),
        (format!("--join http://IP:9 --tls only {files}"), "2: \"http://IP:9\" is not a valid server address"),
        ("--join https://IP:9".into(), "2: \"https://IP:9\" is not a valid server address"),
        (format!("--join IP:9 {files}"), "2: TLS files are specified"),
    ] {
        let refusal = dir.refusal(config_with(&dir, &format!("--dir DIR {options}")));
        assert!(refusal.starts_with(begins), "{options}: {refusal}");
    }
    assert!(refuse_cluster(&dir.0.join("new"), "join").is_ok());

    let [client, peer] = [9600, 9601].map(|port: u16| SocketAddr::from((own_ip(), port)));
    fs::write(dir.0.join("node.toml"), ConfigFile::joining(vec!["a:1".into()], client, peer).to_toml().unwrap())
        .unwrap();
    let config = config_with(&dir, "--dir DIR --join IP:9").unwrap();
    assert_eq!((config.join, config.listen.client, config.data_dir), (vec!["a:1".into()], client, dir.0.join("data")));
}

#[test]
fn the_reason_why_a_node_ends_is_said_once_and_keeps_its_exit_code() {
    let said = |format| TempDir::new("start-ends").refusal::<()>(Err(logged(Failure::corruption("rot"), format)));
    assert_eq!([LogFormat::Text, LogFormat::Json].map(said), ["7: rot", "7: "]);
}

#[test]
fn a_node_that_no_command_has_started_ends_with_none() {
    assert_eq!(Parent::gone(Parent::attach()).now_or_never(), None);
}

#[test]
fn the_threads_option_overrides_the_file_and_has_the_same_range() {
    let dir = TempDir::with_cluster("start-threads", 1, 9400);
    let file = dir.0.join("node1/node.toml");
    fs::write(&file, format!("threads = 4\n{}", fs::read_to_string(&file).unwrap())).unwrap();
    let threads = |option| config_with(&dir, &format!("--config DIR/node1/node.toml {option}")).unwrap().threads;
    assert_eq!(["", "--threads 1", "--threads 64"].map(threads), [4, 1, 64].map(Some));
    for value in ["0", "65", "many"] {
        let refusal = Cli::try_parse_from(["balsa", "start", "--threads", value]).map(drop).unwrap_err().to_string();
        assert!(refusal.contains("expected an integer from 1 to 64"), "{refusal}");
    }
}

#[test]
fn a_zone_file_must_name_a_zone_unless_the_option_does() {
    let dir = TempDir::with_cluster("zone-file", 1, 9000);
    let file = dir.0.join("node1/node.toml");
    fs::write(&file, format!("zone_file = 'zone'\n{}", fs::read_to_string(&file).unwrap())).unwrap();
    let zone_with = |options: &str| {
        let (args, files) = parsed(&format!("--config {} {options}", file.display()));
        config_of(&args, &files, true).map(|config| config.zone.unwrap())
    };
    assert!(dir.refusal(zone_with("")).contains("zone_file DIR/node1/zone"));
    assert_eq!(zone_with("--zone b").unwrap(), "b");
    for (text, expected) in [("\n", None), ("a b", None), ("a\n", Some("a"))] {
        fs::write(file.with_file_name("zone"), text).unwrap();
        assert_eq!(zone_with("").ok().as_deref(), expected);
    }
}
