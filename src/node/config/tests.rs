//! What a file says arrives in the settings, and what is not allowed is refused with its line and a way out.

use super::*;

const GOOD: &str = r#"
node_id = 2
data_dir = "data"
[listen]
client = "127.0.0.1:7410"
peer = "127.0.0.1:7411"
[[nodes]]
id = 2
client = "127.0.0.1:7410"
peer = "127.0.0.1:7411"
[[nodes]]
id = 1
client = "127.0.0.1:7400"
peer = "127.0.0.1:7401"
"#;

fn rejection(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    let text = GOOD.replacen(from, to, 1);
    NodeConfig::from_toml(&text, Path::new("dir/node.toml")).unwrap_err().to_string()
}

#[test]
fn a_good_file_is_read_and_its_data_lies_beside_it() {
    let config = NodeConfig::from_toml(GOOD, Path::new("some/dir/node.toml")).unwrap();
    assert_eq!(config.node_id, NodeId(2));
    assert_eq!(config.data_dir, Path::new("some/dir/data"));
    assert_eq!(config.nodes.iter().map(|node| node.id.0).collect::<Vec<_>>(), [1, 2], "sorted by id");
}

#[test]
fn what_up_writes_is_read_back() {
    let text = ConfigFile::on_loopback(3, 3, 7400).to_toml().unwrap();
    let config = NodeConfig::from_toml(&text, Path::new("node3/node.toml")).unwrap();
    assert_eq!(config.listen.client.to_string(), "127.0.0.1:7420");
    assert_eq!(config.listen.peer.to_string(), "127.0.0.1:7421");
    assert_eq!(config.nodes.len(), 3);
}

#[test]
fn an_unknown_key_is_refused_with_its_line() {
    let text = rejection("data_dir", "data_dri = 1\ndata_dir");
    assert!(text.contains("dir/node.toml") && text.contains("line 3") && text.contains("data_dri"), "{text}");
    let text = rejection("id = 1", "id = 1\nweight = 3");
    assert!(text.contains("weight"), "{text}");
}

#[test]
fn contradictions_are_refused_with_line_key_and_way_out() {
    for (from, to, expected) in [
        ("id = 1", "id = 2", "line 12: nodes.id = 2 appears twice"),
        ("node_id = 2", "node_id = 3", "line 2: node_id = 3 is not among the [[nodes]] (2, 1)"),
        ("client = \"127.0.0.1:7400\"", "client = \"127.0.0.1:7410\"", "is already an address of node 2"),
        ("peer = \"127.0.0.1:7401\"", "peer = \"7401\"", "is not a host:port"),
        ("peer = \"127.0.0.1:7401\"", "peer = \"0.0.0.0:7401\"", "line 14: nodes.peer"),
        ("client = \"127.0.0.1:7400\"", "client = \"[::]:7400\"", "not an address that other hosts can reach"),
        ("peer = \"127.0.0.1:7411\"", "peer = \"127.0.0.1:7410\"", "line 6: listen.peer"),
        ("client = \"127.0.0.1:7410\"", "client = \"0.0.0.0:7410\"", "insecure_beyond_loopback = true"),
        ("client = \"127.0.0.1:7410\"", "client = \"localhost\"", "is not a valid listen address"),
        ("node_id = 2", "node_id = 2\nelection_ticks = 2", "line 3: election_ticks = 2 is outside the range 6 to 1000"),
        ("node_id = 2", "node_id = 2\nlevel_max = 5", "`balsa manual upgrade`"),
        ("node_id = 2", "node_id = 2\ntopic_partitions = 0", "topic_partitions = 0 is outside the range 1 to 10000"),
        ("node_id = 2", "node_id = 2\norigins = [\"*\"]", "invalid web origin"),
        ("node_id = 2", "node_id = 2\ntls = \"on\"", "tls = \"on\" is not a TLS mode; choose off, also or only"),
        ("node_id = 2", "node_id = 2\ntls = \"also\"", "line 3: tls = \"also\" needs a certificate and its key"),
        ("node_id = 2", "node_id = 2\ntls_key = \"k\"", "tls_key = \"k\" has no effect without tls"),
        ("node_id = 2", "node_id = 2\ntick_ms = 0", "tick_ms = 0 is outside the range 5 to 1000"),
        ("node_id = 2", "node_id = 2\nlog_level = \"loud\"", "critical, error"),
        ("data_dir = \"data\"", "data_dir = \"~/x\"", "line 3: data_dir = \"~/x\" needs shell expansion"),
    ] {
        let text = rejection(from, to);
        assert!(text.contains(expected), "{to}: {text}");
    }
}

#[test]
fn a_node_that_joins_names_servers_instead_of_founders() {
    let [client, peer] = [7430, 7431].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let text = ConfigFile::joining(vec!["db1:7400".to_string()], client, peer).to_toml().unwrap();
    let read = |text: &str| NodeConfig::from_toml(text, Path::new("node.toml"));
    let config = read(&text).unwrap();
    assert_eq!((config.node_id, &config.join[..]), (NodeId(0), &["db1:7400".to_string()][..]));
    assert_eq!(config.me.peer, "127.0.0.1:7431");
    let elsewhere = format!("{text}\n[advertise]\nclient = \"a:1\"\npeer = \"a:2\"\n");
    assert_eq!(read(&elsewhere).unwrap().me.client, "a:1");
    for (text, expected) in [
        (format!("{text}\n[[nodes]]\nid = 1\nclient = \"a:1\"\npeer = \"a:2\"\n"), "cannot be combined with [[nodes]]"),
        (text.replace("db1:7400", "db1"), "lists no servers"),
        (
            text.replace("127.0.0.1:7430", "0.0.0.0:7430").replace("join", "insecure_beyond_loopback = true\njoin"),
            "add an [advertise] section",
        ),
        (text.replace("join = [\"db1:7400\"]", ""), "is set, but node_id is missing"),
    ] {
        let error = read(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn beyond_loopback_must_be_asked_for_by_name() {
    let text = GOOD.replacen("127.0.0.1:7410", "0.0.0.0:7410", 1);
    let text = format!("insecure_beyond_loopback = true\n{text}");
    assert!(NodeConfig::from_toml(&text, Path::new("node.toml")).is_ok());
}

#[test]
fn a_port_that_takes_tls_alone_may_lie_beyond_loopback() {
    let read = |modes: &str| {
        let listen = GOOD.replacen("127.0.0.1:7410", "0.0.0.0:7410", 1).replacen("127.0.0.1:7411", "0.0.0.0:7411", 1);
        let text = format!("{modes}\ntls_certificate = 'c'\ntls_key = 'k'\n{listen}");
        NodeConfig::from_toml(&text, Path::new("node.toml")).map_err(|error| error.to_string())
    };
    assert!(read("tls = 'only'\ntls_nodes = 'only'").is_ok());
    assert!(read("tls = 'only'\ntls_nodes = 'also'").unwrap_err().contains("set tls_nodes = \"only\""));
    assert!(read("tls = 'also'\ntls_nodes = 'only'").unwrap_err().contains("set tls = \"only\""));
}

#[test]
fn only_paths_that_need_a_shell_are_refused() {
    for path in ["~", "~bob/balsa", "$HOME/balsa", "${HOME}/balsa", "/data/$HOST/x"] {
        assert!(shell_path_advice(Path::new(path)).is_some(), "{path}");
    }
    for path in ["/var/lib/balsa", "a/~/b", "./~/balsa", "./$HOME", "a$-b", "$1", "${}", "100$/x"] {
        assert_eq!(shell_path_advice(Path::new(path)), None, "{path}");
    }
}

/// With these lines at the top.
fn read_with(lines: &str) -> Result<NodeConfig, String> {
    NodeConfig::from_toml(&format!("{lines}\n{GOOD}"), Path::new("dir/node.toml")).map_err(|error| error.to_string())
}

fn addresses(id: u32, client: &str, peer: &str) -> NodeAddresses {
    NodeAddresses { id: NodeId(id), client: client.into(), peer: peer.into() }
}

#[test]
fn each_key_has_the_default_of_the_manual_and_a_setting_of_its_own() {
    let me = addresses(2, "127.0.0.1:7410", "127.0.0.1:7411");
    let defaults = NodeConfig {
        node_id: NodeId(2),
        data_dir: "dir/data".into(),
        allow_volatile_data_dir: false,
        marker: None,
        listen: Listen { client: me.client.parse().unwrap(), peer: me.peer.parse().unwrap() },
        nodes: vec![addresses(1, "127.0.0.1:7400", "127.0.0.1:7401"), me.clone()],
        join: Vec::new(),
        me,
        log_level: slog::Level::Info,
        log_format: LogFormat::Text,
        tick_ms: 100,
        election_ticks: 8,
        threads: None,
        zone: None,
        zone_file: None,
        reserve_bytes: 268_435_456,
        segment_bytes: 134_217_728,
        level_max: Level(u32::MAX),
        topic_defaults: TopicDefaults { create_topics: None, topic_partitions: None },
        one_address: false,
        origins: Vec::new(),
        read_only_page: false,
        issuer_token_files: Default::default(),
        tls: None,
        listeners: Vec::new(),
        host_names: Vec::new(),
        insecure_beyond_loopback: false,
        initial_administrator: None,
        initial_administrator_password_file: None,
        warnings: Vec::new(),
    };
    assert_eq!(read_with(""), Ok(defaults.clone()));
    let all = read_with(
        "log_level = 'warning'\nlog_format = 'json'\ntick_ms = 50\nelection_ticks = 20\nreserve_bytes = 0\n\
         segment_bytes = 5000000\nlevel_max = 6\ncreate_topics = false\ntopic_partitions = 12\none_address = true\n\
         origins = ['https://a.example', 'http://b:3000']\nread_only_page = true\nthreads = 6\n\
         allow_volatile_data_dir = true",
    );
    let set = NodeConfig {
        log_level: slog::Level::Warning,
        log_format: LogFormat::Json,
        tick_ms: 50,
        election_ticks: 20,
        threads: Some(6),
        allow_volatile_data_dir: true,
        reserve_bytes: 0,
        segment_bytes: 5_000_000,
        level_max: Level(6),
        topic_defaults: TopicDefaults { create_topics: Some(false), topic_partitions: Some(12) },
        one_address: true,
        read_only_page: true,
        origins: vec!["https://a.example".into(), "http://b:3000".into()],
        ..defaults
    };
    assert_eq!(set.election_timeout_ms(), 2_000);
    assert_eq!(all, Ok(set));
}

#[test]
fn numbers_are_taken_up_to_their_bounds_and_no_further() {
    for (key, least, most) in [
        ("tick_ms", 5, 1_000),
        ("threads", 1, 64),
        ("election_ticks", 6, 1_000),
        ("segment_bytes", 4_194_304, 1_073_741_824),
        ("topic_partitions", 1, 10_000),
        ("level_max", Level::FLOOR.0.into(), 4_294_967_295_u64),
    ] {
        let taken = [least - 1, least, most, most + 1].map(|value| read_with(&format!("{key} = {value}")).is_ok());
        assert_eq!(taken, [false, true, true, false], "{key}");
    }
    let founders = |count| ConfigFile::on_loopback(1, count, 7400).to_toml().unwrap();
    let taken = [64, 65].map(|count| NodeConfig::from_toml(&founders(count), Path::new("node.toml")).is_ok());
    assert_eq!(taken, [true, false]);
    let far = |bytes: usize| GOOD.replace("127.0.0.1:7401", &format!("{}:7401", "h".repeat(bytes - 5)));
    let taken = [300, 301].map(|bytes| NodeConfig::from_toml(&far(bytes), Path::new("node.toml")).is_ok());
    assert_eq!(taken, [true, false]);
}

#[test]
fn what_names_nothing_that_can_be_used_is_refused() {
    for (from, to, expected) in [
        ("id = 1", "id = 0", "line 12: nodes.id = 0 is not a valid node id"),
        ("127.0.0.1:7401", "127.0.0.1:0", "line 14: nodes.peer = \"127.0.0.1:0\" is not a host:port"),
        ("127.0.0.1:7401", ":7401", "line 14: nodes.peer = \":7401\" is not a host:port"),
        (
            "127.0.0.1:7401",
            "127.0.0.1:7400",
            "line 14: nodes.peer = \"127.0.0.1:7400\" is already an address of node 1",
        ),
        ("127.0.0.1:7411", "127.0.0.1:0", "line 6: listen.peer = \"127.0.0.1:0\" has no port"),
        ("127.0.0.1:7411", "0.0.0.0:7411", "line 6: listen.peer = \"0.0.0.0:7411\" is not a loopback address"),
        ("\"data\"", "\"\"", "line 3: data_dir = \"\" is empty"),
    ] {
        let text = rejection(from, to);
        assert!(text.contains(expected), "{to}: {text}");
    }
    for origin in ["https://", "https://a/", "https://*.a", "https://a b", "ftp://a", "a"] {
        assert!(read_with(&format!("origins = ['https://good', '{origin}']")).is_err(), "{origin}");
    }
}

#[test]
fn every_server_and_both_addresses_of_a_node_that_joins_are_checked() {
    let read = |join: &str, listen_peer: &str, rest: &str| {
        let text = format!(
            "node_id = 4\ndata_dir = 'd'\ninsecure_beyond_loopback = true\njoin = [{join}]\n\
             [listen]\nclient = '127.0.0.1:1'\npeer = '{listen_peer}'\n{rest}"
        );
        NodeConfig::from_toml(&text, Path::new("node.toml")).map(|config| config.me).map_err(|error| error.to_string())
    };
    let advertise = |client, peer| format!("[advertise]\nclient = '{client}'\npeer = '{peer}'");
    assert_eq!(read("'a:1', 'b:1'", "127.0.0.1:2", ""), Ok(addresses(4, "127.0.0.1:1", "127.0.0.1:2")));
    assert_eq!(read("'a:1'", "0.0.0.0:2", &advertise("me:3", "me:4")), Ok(addresses(4, "me:3", "me:4")));
    for (refused, key) in [
        (read("", "127.0.0.1:2", ""), "join = "),
        (read("'a:1', ':1'", "127.0.0.1:2", ""), "join = "),
        (read("'a:1', 'b:65536'", "127.0.0.1:2", ""), "join = "),
        (read("'a:1'", "0.0.0.0:2", ""), "listen.peer = "),
        (read("'a:1'", "0.0.0.0:2", &advertise("me", "me:4")), "advertise.client = "),
        (read("'a:1'", "0.0.0.0:2", &advertise("me:3", "0.0.0.0:4")), "advertise.peer = "),
    ] {
        assert!(refused.as_ref().is_err_and(|text| text.contains(key)), "{key}{refused:?}");
    }
}

#[test]
fn with_one_file_for_all_the_host_for_peers_tells_the_founder_and_any_other_host_joins() {
    let all = "data_dir = 'd'\n[listen]\nclient = '127.0.0.1:1'\npeer = '127.0.0.1:2'\n\
               [[nodes]]\nid = 1\nclient = 'out1:7'\npeer = 'db1:8'\n\
               [[nodes]]\nid = 2\nclient = 'out2:7'\npeer = 'db2:8'\n";
    let at = |text: &str, host| NodeConfig::from_toml_at(text, Path::new("all.toml"), Some(host));
    let founder = at(all, "DB2").unwrap();
    assert_eq!((founder.me, founder.nodes.len(), founder.join.len()), (addresses(2, "out2:7", "db2:8"), 2, 0));
    for host in ["db", "out1"] {
        let other = at(all, host).unwrap();
        assert_eq!(other.me, addresses(0, &format!("{host}:1"), &format!("{host}:2")));
        assert_eq!((other.join, other.nodes), (vec!["out1:7".to_owned(), "out2:7".to_owned()], vec![]));
    }
    for (text, expected) in [
        (format!("node_id = 1\n{all}"), "node_id = 1 applies to a single node"),
        (format!("join = ['a:1']\n{all}"), "join = [\"a:1\"] applies to a single node"),
        (
            format!("{all}[advertise]\nclient = 'a:1'\npeer = 'a:2'"),
            "advertise.client = \"a:1\" applies to a single node",
        ),
        (all.split("[[").next().unwrap().to_owned(), "is set, but [[nodes]] is missing"),
        (all.replace("db2:8", "db1:9"), "line 12: nodes.peer = \"db1:9\" has the same host as another node"),
    ] {
        let error = at(&text, "db1").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn each_setting_of_tls_is_read_and_written_and_its_files_lie_beside_the_configuration() {
    let options = TlsOptions {
        clients: TlsMode::Only,
        nodes: TlsMode::Also,
        certificate: "dir/c".into(),
        key: "/k".into(),
        ca: Some("dir/nodes".into()),
        clients_ca: Some("dir/clients".into()),
        is_clients_certificate_optional: true,
        clients_names: vec!["CN=*.a".parse().unwrap(), "CN=b.*".parse().unwrap()],
    };
    let read = read_with(
        "tls = 'only'\ntls_nodes = 'also'\ntls_certificate = 'c'\ntls_key = '/k'\ntls_ca = 'nodes'\n\
         tls_clients_ca = 'clients'\ntls_clients_certificate = 'optional'\ntls_clients_names = ['CN=*.a', 'CN=b.*']",
    );
    assert_eq!(read.unwrap().tls, Some(options.clone()));
    let text = ConfigFile::on_loopback(1, 1, 7400).with_tls(Some(options.clone())).to_toml().unwrap();
    assert_eq!(NodeConfig::from_toml(&text, Path::new("node.toml")).unwrap().tls, Some(options.clone()));

    let open = || ConfigFile::joining(Vec::new(), ([0, 0, 0, 0], 1).into(), ([0, 0, 0, 0], 2).into());
    let secure = TlsOptions { nodes: TlsMode::Only, ..options.clone() };
    let is_insecure = [None, Some(options), Some(secure)].map(|tls| open().with_tls(tls).insecure_beyond_loopback);
    assert_eq!(is_insecure, [true, true, false]);
}

#[test]
fn settings_of_tls_that_would_have_no_effect_are_refused() {
    let brief = |lines: &str| {
        let tls = read_with(&format!("tls_certificate = 'c'\ntls_key = 'k'\n{lines}"))?.tls;
        Ok::<_, String>(tls.map(|tls| (tls.clients, tls.nodes, tls.is_clients_certificate_optional)))
    };
    assert_eq!([brief("tls = 'off'"), brief("tls_nodes = 'off'")], [Ok(None), Ok(None)]);
    assert_eq!(brief("tls = 'off'\ntls_nodes = 'also'"), Ok(Some((TlsMode::Off, TlsMode::Also, false))));
    for required in ["", "tls_clients_certificate = 'required'"] {
        let read = brief(&format!("tls = 'also'\ntls_clients_ca = 'a'\n{required}"));
        assert_eq!(read, Ok(Some((TlsMode::Also, TlsMode::Off, false))));
    }
    for (lines, expected) in [
        ("tls_clients_certificate = 'required'", "has no effect by itself; add tls_clients_ca"),
        ("tls_clients_names = ['CN=*']", "has no effect by itself; add tls_clients_ca"),
        ("tls_clients_ca = 'a'\ntls_clients_certificate = 'maybe'", "choose required or optional"),
        ("tls_clients_ca = 'a'\ntls_clients_names = ['CN=*', 'CN']", "\"CN\" is not a valid rule"),
        ("tls_nodes = 'on'", "tls_nodes = \"on\" is not a TLS mode"),
    ] {
        let error = brief(&format!("tls = 'also'\n{lines}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    for alone in ["tls_clients_certificate = 'required'", "tls_clients_names = ['CN=*']"] {
        assert!(read_with(alone).unwrap_err().contains("has no effect by itself; add tls_clients_ca"), "{alone}");
    }
    for key in ["tls_certificate", "tls_key", "tls_ca", "tls_clients_ca"] {
        assert!(read_with(&format!("{key} = 'f'")).unwrap_err().contains("has no effect without tls"), "{key}");
        let error = read_with(&format!("tls_nodes = 'only'\n{key} = 'f'")).unwrap_err();
        assert!(error.contains("tls_nodes = \"only\" needs a certificate and its key"), "{error}");
    }
}

#[test]
fn a_misspelt_key_is_refused_in_every_section() {
    assert!(rejection("[listen]", "[listen]\nhttp = 'a:1'").contains("unknown field `http`"));
    let advertise = "[advertise]\nclient = 'a:1'\npeer = 'a:2'\nkafka = 'a:3'\n[listen]";
    assert!(rejection("[listen]", advertise).contains("unknown field `kafka`"));
    assert!(read_with("log_format = 'xml'").unwrap_err().contains("xml"));
}

#[test]
fn every_level_of_the_log_that_the_advice_names_is_taken() {
    use slog::Level::{Critical, Debug, Error, Info, Trace, Warning};
    let level = |name| read_with(&format!("log_level = '{name}'")).unwrap().log_level;
    let names = ["critical", "error", "warning", "info", "debug", "trace"];
    assert_eq!(names.map(level), [Critical, Error, Warning, Info, Debug, Trace]);
}

#[test]
fn addresses_of_ipv6_are_taken_wherever_others_are() {
    let all = GOOD.replace("node_id = 2", "").replace("127.0.0.1:741", "[::1]:741");
    let at = |host| NodeConfig::from_toml_at(&all, Path::new("all.toml"), Some(host)).unwrap();
    assert_eq!(at("[::1]").me, addresses(2, "[::1]:7410", "[::1]:7411"));
    let other = at("[fd00::5]");
    assert_eq!(other.me, addresses(0, "[fd00::5]:7410", "[fd00::5]:7411"));
    assert_eq!(other.join, ["[::1]:7410", "127.0.0.1:7400"]);
    for beyond in ["[::]:7411", "[fd00::5]:7411", "10.0.0.5:7411"] {
        assert!(rejection("127.0.0.1:7411", beyond).contains("is not a loopback address"), "{beyond}");
    }
}

#[test]
fn a_full_path_is_taken_as_it_is_and_only_a_relative_one_is_advised_to_begin_with_a_dot() {
    let config = NodeConfig::from_toml(&GOOD.replace("\"data\"", "\"/var/data\""), Path::new("dir/node.toml"));
    assert_eq!(config.unwrap().data_dir, Path::new("/var/data"));
    assert_eq!(shell_path_advice(Path::new("/data/$1/$_x")).unwrap(), "write the path in full");
    let relative = "write the path in full, or \"./~/x\" if that is the directory's literal name";
    assert_eq!(shell_path_advice(Path::new("~/x")).unwrap(), relative);
}

#[test]
fn files_that_are_written_for_loopback_open_nothing_beyond_it_and_only_founders_say_that_topics_are_created() {
    let joining = ConfigFile::joining(vec!["a:1".into()], ([127, 0, 0, 1], 1).into(), ([127, 0, 0, 1], 2).into());
    for (file, create_topics) in [(ConfigFile::on_loopback(2, 3, 7400), Some(true)), (joining, None)] {
        let text = file.with_tls(None).to_toml().unwrap();
        let config = NodeConfig::from_toml(&text, Path::new("node/node.toml")).unwrap();
        assert_eq!((config.topic_defaults.create_topics, &*config.data_dir), (create_topics, Path::new("node/data")));
        assert!(!text.contains("insecure"), "{text}");
    }
}

#[test]
fn a_certificate_that_clients_must_show_is_not_written_as_optional() {
    let lines = "tls = 'also'\ntls_nodes = 'only'\ntls_certificate = '/c'\ntls_key = '/k'\ntls_clients_ca = '/a'";
    let tls = read_with(lines).unwrap().tls;
    let text = ConfigFile::on_loopback(1, 1, 7400).with_tls(tls.clone()).to_toml().unwrap();
    assert_eq!(NodeConfig::from_toml(&text, Path::new("node.toml")).unwrap().tls, tls);
    let open = ConfigFile::joining(Vec::new(), ([0, 0, 0, 0], 1).into(), ([0, 0, 0, 0], 2).into());
    assert!(open.with_tls(tls).insecure_beyond_loopback, "clients may still come without TLS");
}

#[test]
fn a_zone_has_a_valid_name_and_one_source() {
    assert_eq!(read_with("zone = 'eu-1a'").unwrap().zone.as_deref(), Some("eu-1a"));
    for lines in ["zone = ''", "zone = 'a b'", "zone = 'a'\nzone_file = 'z'"] {
        assert!(read_with(lines).unwrap_err().contains("line 1: zone = "), "{lines}");
    }
}

const WITH_CERTIFICATE: &str = "tls_certificate = 'c'\ntls_key = 'k'";

#[test]
fn a_listener_advertises_its_own_address_and_has_the_tls_of_the_default_one_unless_it_says_otherwise() {
    let config = read_with(&format!(
        "{WITH_CERTIFICATE}\ntls = 'only'\nlisteners.a = {{listen = '0.0.0.0:1'}}\n\
         listeners.b = {{listen = '127.0.0.2:2', tls = 'off'}}\nlisteners.c = {{listen = '[::]:3', advertise = 'c:9'}}"
    ))
    .unwrap();
    let listeners = Vec::from_iter(config.listeners.iter().map(|it| (&*it.name, &*it.advertised, it.tls)));
    let (only, off) = (TlsMode::Only, TlsMode::Off);
    assert_eq!(listeners, [("a", "127.0.0.1:1", only), ("b", "127.0.0.2:2", off), ("c", "c:9", only)]);
    assert_eq!(config.advertised().listeners, ["127.0.0.1:1", "c:9"]);
    let alone =
        read_with(&format!("{WITH_CERTIFICATE}\nlisteners.a = {{listen = '0.0.0.0:1', tls = 'only'}}")).unwrap();
    assert_eq!((alone.tls.map(|tls| (tls.clients, tls.nodes)), alone.warnings), (Some((off, off)), Vec::new()));
}

#[test]
fn listeners_and_administrators_that_could_not_work_are_refused() {
    let many = String::from_iter((1..=9).map(|port| format!("listeners.l{port} = {{listen = '127.0.0.1:{port}'}}\n")));
    let secure = format!("{WITH_CERTIFICATE}\ninitial_administrator = 'ann'");
    for (lines, names) in [
        ("listeners.a = {listen = '0.0.0.0:1'}", "listeners.a.tls"),
        ("listeners.a = {listen = '0.0.0.0:1', tls = 'only'}", "tls_certificate"),
        ("listeners.a = {listen = '127.0.0.1:1', tls = 'yes'}", "TLS mode"),
        ("listeners.a = {listen = '127.0.0.1:7411'}", "listeners.a.listen"),
        ("insecure_beyond_loopback = true\nlisteners.a = {listen = '0.0.0.0:7410'}", "listeners.a.listen"),
        ("listeners.a = {listen = '127.0.0.1:1', advertise = '0.0.0.0:1'}", "listeners.a.advertise"),
        ("listeners.'a b' = {listen = '127.0.0.1:1'}", "name"),
        ("listeners.a = {listen = '127.0.0.1:1', advertise = 'SSL://a:1'}", "listeners.a.advertise"),
        ("insecure_beyond_loopback = true\nlisteners.a = {listen = '[::]:7410'}", "listeners.a.listen"),
        (&many, "listeners.l9"),
        (&format!("listeners.{} = {{listen = '127.0.0.1:1'}}", "x".repeat(502)), "513 bytes"),
        ("initial_administrator = 'ann'", "tls_nodes"),
        (&format!("{secure}\ntls_nodes = 'only'\ntls = 'only'"), "tls_clients_ca"),
        (&format!("{secure}\ntls_nodes = 'only'\ntls_clients_ca = 'a'"), "only over TLS"),
    ] {
        let refusal = read_with(lines).unwrap_err();
        assert!(refusal.contains(names), "{lines}: {refusal}");
    }
}

#[test]
fn a_setting_without_effect_is_accepted_with_a_warning() {
    for (lines, ignored) in [
        ("advertise = {client = 'a:1', peer = 'a:2'}", "advertise.client"),
        ("tls = 'off'\ntls_ca = 'a'", "tls_ca"),
        (&format!("{WITH_CERTIFICATE}\ntls_nodes = 'only'\ntls_clients_ca = 'a'"), "tls_clients_ca"),
    ] {
        let warnings = read_with(lines).unwrap().warnings;
        assert!(matches!(&warnings[..], [warning] if warning.contains(ignored)), "{lines}: {warnings:?}");
    }
}
