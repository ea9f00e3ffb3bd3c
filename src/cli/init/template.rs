//! What a further node takes from the files of an existing one.

use crate::certificate::names_of_node;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// Every other setting is shared, so that a later node is as strict as the first.
const OWN_SETTINGS: [&str; 12] = [
    "node_id",
    "join",
    "nodes",
    "data_dir",
    "zone",
    "zone_file",
    "listen",
    "listeners",
    "advertise",
    "tls_certificate",
    "tls_key",
    "initial_administrator",
];

/// What cannot be read is left out.
#[derive(Default)]
pub(super) struct Template {
    pub port: Option<u16>,
    pub data_dir: Option<PathBuf>,
    /// In its certificate, beginning with its host.
    pub names: Vec<String>,
    /// The sections of those named listeners that suit any host.
    pub listeners: String,
    /// The lines of the shared settings.
    pub settings: Option<String>,
}

fn address(section: &Value, key: &str) -> Option<SocketAddr> {
    section.get(key)?.as_str()?.parse().ok()
}

impl Template {
    pub fn read(dir: &Path) -> Template {
        let config: Table = fs::read_to_string(dir.join("node.toml")).unwrap_or_default().parse().unwrap_or_default();
        let path = |key| config.get(key)?.as_str().map(PathBuf::from);
        let port = config.get("listen").and_then(|it| address(it, "client")).map(|it| it.port());
        let shared = config.iter().filter(|(key, _)| !OWN_SETTINGS.contains(&key.as_str()));
        for file in ["tls_ca", "tls_clients_ca"].into_iter().filter_map(path).filter(|file| file != Path::new("ca.pem"))
        {
            eprintln!("balsa: warning: each new node also needs the file {}", file.display());
        }
        Template {
            port: port.filter(|port| (1..u16::MAX).contains(port)),
            data_dir: path("data_dir"),
            names: path("tls_certificate").and_then(|file| names_of_node(&dir.join(file))).unwrap_or_default(),
            listeners: config.get("listeners").and_then(Value::as_table).map(sections).unwrap_or_default(),
            settings: (!config.is_empty()).then(|| shared.map(|(key, value)| format!("{key} = {value}\n")).collect()),
        }
    }
}

fn sections(listeners: &Table) -> String {
    let mut listeners = listeners.clone();
    listeners.retain(|name, it| {
        let suits = address(it, "listen").is_some_and(|it| it.ip().is_unspecified()) && it.get("advertise").is_none();
        if !suits {
            eprintln!("balsa: warning: add [listeners.{name}] to each new node.toml, with that host's addresses");
        }
        suits
    });
    match listeners.is_empty() {
        true => String::new(),
        false => format!("\n{}", Table::from_iter([("listeners".to_owned(), listeners.into())])),
    }
}
