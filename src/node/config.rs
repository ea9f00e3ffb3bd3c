//! A node's configuration: its id, its listen addresses, and either the cluster's initial members or the servers
//! through which it joins.
//!
//! Unknown keys and conflicting settings are rejected with the file, the line, the key and a remedy. The command line
//! reads the file; this module only parses text. A relative data directory is relative to the file's directory.

mod host;
mod ignored;
mod listeners;
mod raw;
mod tls;
mod written;

pub use balsa_listener::NamedOptions;
pub use tls::TlsLines;
pub use written::{ConfigFile, ListenSection, NodeSection};

use crate::marker::Marker;
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::{ADDRESS_BYTES_MAX, NODES_MAX, SEGMENT_BYTES, TOPIC_PARTITIONS_MAX};
use balsa_common::telemetry::{listed, LogFormat};
use balsa_server::tls::{Advertised, TlsMode, TlsOptions};
use balsa_state::catalog::{validate_zone, TopicDefaults};
use raw::{Raw, RawAdvertise, RawNode};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Spanned;

/// Sizes that a segment may be sealed at: larger than any entry, small enough to be scanned at a start.
const SEGMENT_BYTES_RANGE: RangeInclusive<u64> = (4 << 20)..=(1 << 30);

/// A node's settings, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Zero: the cluster that it joins gives it a number.
    pub node_id: NodeId,
    pub data_dir: PathBuf,
    /// The data directory may be one that is lost at a reboot, or with its container.
    pub allow_volatile_data_dir: bool,
    /// Set by the command line. `None`: an empty directory is taken for a first start.
    pub marker: Option<Marker>,
    pub listen: Listen,
    /// Further client ports, by name.
    pub listeners: Vec<NamedOptions>,
    /// The nodes that found the cluster, by id; the same on each. Invariant: this one is among them, unless it joins.
    pub nodes: Vec<NodeAddresses>,
    /// Servers of the cluster to join. Invariant: empty if the initial members are listed.
    pub join: Vec<String>,
    /// Where clients and the other nodes reach this one.
    pub me: NodeAddresses,
    /// The availability zone or rack that this node is in.
    pub zone: Option<String>,
    /// A file from which the command line reads `zone` before it starts the node.
    pub zone_file: Option<PathBuf>,
    pub log_level: slog::Level,
    pub log_format: LogFormat,
    /// Length of one tick of the consensus clock, in milliseconds.
    pub tick_ms: u64,
    /// A follower campaigns after so many ticks without its leader, up to twice as many.
    pub election_ticks: usize,
    /// Threads for requests and Raft. `None`: chosen from the number of cores.
    pub threads: Option<usize>,
    /// Appends stop when fewer bytes than this are free on the disk.
    pub reserve_bytes: u64,
    /// Size at which a segment file is sealed.
    pub segment_bytes: u64,
    /// The cluster is kept from any higher level, so that its nodes can go back to a program that knows no higher one.
    pub level_max: Level,
    /// What it says of topics that nobody describes. The cluster's word counts, once there is one.
    pub topic_defaults: TopicDefaults,
    /// Kafka's clients are told of this node alone.
    pub one_address: bool,
    /// Pages from these origins may ask over HTTP, beside the node's own.
    pub origins: Vec<String>,
    /// Further names under which the node serves HTTP without TLS.
    pub host_names: Vec<String>,
    /// The web page has no actions.
    pub read_only_page: bool,
    /// Files with bearer tokens for fetching the keys of identity providers, by origin.
    pub issuer_token_files: BTreeMap<String, PathBuf>,
    /// `None`: no port uses TLS.
    pub tls: Option<TlsOptions>,
    /// A new cluster starts with permissions on, and with this user.
    pub initial_administrator: Option<Arc<str>>,
    /// `None`: it logs in with a certificate.
    pub initial_administrator_password_file: Option<PathBuf>,
    /// The network is trusted: ports beyond loopback may accept plaintext, and serve clients without a login.
    pub insecure_beyond_loopback: bool,
    /// About the settings that have no effect.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// For clients.
    pub client: SocketAddr,
    /// For the other nodes.
    pub peer: SocketAddr,
}

/// Where a node is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    pub id: NodeId,
    /// Where clients reach it.
    pub client: String,
    /// Where the other nodes reach it.
    pub peer: String,
}

/// Why a configuration is refused. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// It is no TOML, or has a key that does not exist, lacks one, or has a value of the wrong kind.
    #[error("{}: {error}", file.display())]
    Unreadable {
        file: PathBuf,
        /// With line and key.
        error: Box<toml::de::Error>,
    },
    /// A value is not allowed, or contradicts another one.
    #[error("{}, line {line}: {key} {problem}; {way_out}", file.display())]
    Refused {
        file: PathBuf,
        /// Counted from one.
        line: usize,
        /// With its value.
        key: String,
        problem: String,
        way_out: String,
    },
}

impl NodeConfig {
    /// Length of a tick unless the file says otherwise, in milliseconds.
    pub const TICK_MS: u64 = balsa_group::timing::TICK_MS;
    /// Ticks to an election unless the file says otherwise.
    pub const ELECTION_TICKS: u32 = balsa_group::timing::ELECTION_TICKS;
    /// Bytes kept free on the disk unless the file says otherwise.
    pub const RESERVE_BYTES: u64 = 256 << 20;
    /// The highest value of `threads`.
    pub const THREADS_MAX: i64 = 64;

    /// Reads a configuration. `file` is where the text comes from: named in errors, and what a relative data directory
    /// is relative to.
    ///
    /// # Errors
    /// If anything in it is unknown, missing, not allowed or contradictory.
    pub fn from_toml(text: &str, file: &Path) -> Result<NodeConfig, ConfigError> {
        NodeConfig::from_toml_at(text, file, None)
    }

    /// The same. With a `host`, the text is that of all nodes, and this one is reached under that name.
    ///
    /// # Errors
    /// Also if the text is that of one node, or has several at that host.
    pub fn from_toml_at(text: &str, file: &Path, host: Option<&str>) -> Result<NodeConfig, ConfigError> {
        let mut raw: Raw = toml::from_str(text)
            .map_err(|error| ConfigError::Unreadable { file: file.to_path_buf(), error: Box::new(error) })?;
        let checker = Checker { text, file };
        if let Some(host) = host {
            raw = checker.at_host(raw, host)?;
        }
        let join = checker.join(&raw)?;
        if join.is_empty() {
            checker.nodes(&raw)?;
        }
        let (tick_ms, election_ticks) = checker.ticks(&raw)?;
        let folder = file.parent().unwrap_or_else(|| Path::new(""));
        let tls = checker.tls(&raw, folder)?;
        let zone = checker.zone(&raw)?;
        let TlsOptions { clients, nodes, .. } = tls.clone().unwrap_or_default();
        let needs = |setting, mode| (mode != TlsMode::Only && !raw.insecure_beyond_loopback).then_some(setting);
        let client = checker.listen("listen.client", &raw.listen.client, needs("tls", clients))?;
        let peer = checker.listen("listen.peer", &raw.listen.peer, needs("tls_nodes", nodes))?;
        if listeners::overlap(client, peer) {
            let problem = "is also the listen address for clients";
            return Err(checker.refuse(
                "listen.peer",
                &raw.listen.peer,
                problem,
                "use different ports for clients and peers",
            ));
        }
        if raw.data_dir.get_ref().as_os_str().is_empty() {
            return Err(checker.refuse(
                "data_dir",
                &raw.data_dir,
                "is empty",
                "specify a directory that only this node uses",
            ));
        }
        if let Some(way_out) = shell_path_advice(raw.data_dir.get_ref()) {
            return Err(checker.refuse(
                "data_dir",
                &raw.data_dir,
                "needs shell expansion, which is not supported",
                &way_out,
            ));
        }
        let node_id = NodeId(raw.node_id.as_ref().map_or(0, |id| *id.get_ref()));
        let joining = if join.is_empty() { None } else { Some(checker.advertised(&raw, node_id)?) };
        let mut nodes: Vec<NodeAddresses> = raw.nodes.iter().map(NodeAddresses::from).collect();
        nodes.sort_by_key(|node| node.id);
        let me = joining.or_else(|| nodes.iter().find(|node| node.id == node_id).cloned());
        let (me, listen) = (me.expect("a node that does not join is an initial member"), Listen { client, peer });
        let config = NodeConfig {
            listeners: checker.listeners(&raw, &listen, &me)?,
            node_id,
            join,
            me,
            zone,
            zone_file: raw.zone_file.as_ref().map(|file| folder.join(file)),
            data_dir: folder.join(raw.data_dir.get_ref()),
            allow_volatile_data_dir: raw.allow_volatile_data_dir,
            marker: None,
            listen,
            nodes,
            log_level: checker.log_level(raw.log_level.as_ref())?,
            log_format: raw.log_format.unwrap_or_default(),
            tick_ms,
            election_ticks,
            threads: checker.threads(&raw.threads)?,
            reserve_bytes: raw.reserve_bytes.unwrap_or(NodeConfig::RESERVE_BYTES),
            segment_bytes: checker.segment_bytes(&raw.segment_bytes)?,
            level_max: checker.level_max(raw.level_max.as_ref())?,
            topic_defaults: TopicDefaults {
                create_topics: raw.create_topics,
                topic_partitions: checker.topic_partitions(&raw.topic_partitions)?,
            },
            one_address: raw.one_address,
            read_only_page: raw.read_only_page,
            issuer_token_files: raw
                .issuer_token_files
                .iter()
                .map(|(origin, file)| (origin.clone(), folder.join(file)))
                .collect(),
            origins: checker.origins(raw.origins.as_ref())?,
            initial_administrator: checker.initial_administrator(&raw, tls.as_ref())?,
            initial_administrator_password_file: raw
                .initial_administrator_password_file
                .as_ref()
                .map(|file| folder.join(file.get_ref())),
            host_names: raw.host_names.clone(),
            insecure_beyond_loopback: raw.insecure_beyond_loopback,
            tls,
            warnings: Vec::new(),
        };
        Ok(NodeConfig { warnings: checker.ignored(&raw, &config), ..config })
    }

    /// The listen address and TLS mode of the default listener, and of the named ones.
    pub fn client_ports(&self) -> impl Iterator<Item = (SocketAddr, TlsMode)> + '_ {
        let default = (self.listen.client, self.tls.as_ref().map_or(TlsMode::Off, |tls| tls.clients));
        [default].into_iter().chain(self.listeners.iter().map(|listener| (listener.address, listener.tls)))
    }

    /// The listeners that serve no client without a login, by name; `None` is the default one.
    #[must_use]
    pub fn closed_listeners(&self) -> Vec<Option<Arc<str>>> {
        let named = self.listeners.iter().map(|listener| (Some(listener.name.as_str().into()), listener.address));
        let all = [(None, self.listen.client)].into_iter().chain(named);
        let closed = all.filter(|(_, address)| !address.ip().is_loopback() && !self.insecure_beyond_loopback);
        closed.map(|(name, _)| name).collect()
    }

    /// Whether it has such a listener. Required certificates are no exception, because one may name no user.
    #[must_use]
    pub fn needs_logins(&self) -> bool {
        !self.closed_listeners().is_empty()
    }

    /// The addresses that the node's certificate is checked against.
    #[must_use]
    pub fn advertised(&self) -> Advertised {
        let with_tls = self.listeners.iter().filter(|listener| listener.tls != TlsMode::Off);
        let listeners = with_tls.map(|listener| listener.advertised.clone()).collect();
        Advertised { client: self.me.client.clone(), peer: self.me.peer.clone(), listeners }
    }

    /// The longest that a follower waits for its leader before it campaigns.
    #[must_use]
    pub(crate) fn election_timeout_ms(&self) -> u64 {
        self.tick_ms * self.election_ticks as u64 * 2
    }

    /// How many times the default election timeout fits into this node's; at least 1.
    #[must_use]
    pub fn timeout_factor(&self) -> u32 {
        let default_ms = NodeConfig::TICK_MS * u64::from(NodeConfig::ELECTION_TICKS);
        (self.tick_ms * self.election_ticks as u64 / default_ms).max(1) as u32
    }
}

impl From<&RawNode> for NodeAddresses {
    fn from(raw: &RawNode) -> NodeAddresses {
        let (client, peer) = (raw.client.get_ref().clone(), raw.peer.get_ref().clone());
        NodeAddresses { id: NodeId(*raw.id.get_ref()), client, peer }
    }
}

/// Checks what TOML can't, and knows where in the file it stands.
struct Checker<'a> {
    text: &'a str,
    file: &'a Path,
}

impl Checker<'_> {
    fn refuse<T: std::fmt::Debug>(&self, key: &str, value: &Spanned<T>, problem: &str, way_out: &str) -> ConfigError {
        let before = self.text.as_bytes().get(..value.span().start).unwrap_or_default();
        ConfigError::Refused {
            file: self.file.to_path_buf(),
            line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
            key: format!("{key} = {:?}", value.get_ref()),
            problem: problem.to_string(),
            way_out: way_out.to_string(),
        }
    }

    /// The servers that are asked to take this node in; none if it is to found a cluster.
    fn join(&self, raw: &Raw) -> Result<Vec<String>, ConfigError> {
        let Some(join) = &raw.join else { return Ok(Vec::new()) };
        if !raw.nodes.is_empty() {
            let problem = "cannot be combined with [[nodes]], which lists the initial members of a cluster";
            return Err(self.refuse(
                "join",
                join,
                problem,
                "use join for a node that is added later, and [[nodes]] for the initial members",
            ));
        }
        let is_server = |server: &String| {
            server.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        if join.get_ref().is_empty() || !join.get_ref().iter().all(is_server) {
            return Err(self.refuse("join", join, "lists no servers", "use the form [\"10.0.0.5:7400\"]"));
        }
        Ok(join.get_ref().clone())
    }

    /// Where others reach a node that joins.
    fn advertised(&self, raw: &Raw, id: NodeId) -> Result<NodeAddresses, ConfigError> {
        if let Some(RawAdvertise { client, peer }) = &raw.advertise {
            self.address("advertise.client", client)?;
            self.address("advertise.peer", peer)?;
            return Ok(NodeAddresses { id, client: client.get_ref().clone(), peer: peer.get_ref().clone() });
        }
        for (key, address) in [("listen.client", &raw.listen.client), ("listen.peer", &raw.listen.peer)] {
            if address.get_ref().parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
                let way_out = "add an [advertise] section with this node's client and peer addresses";
                return Err(self.refuse(key, address, "is not an address that other hosts can reach", way_out));
            }
        }
        Ok(NodeAddresses { id, client: raw.listen.client.get_ref().clone(), peer: raw.listen.peer.get_ref().clone() })
    }

    fn nodes(&self, raw: &Raw) -> Result<(), ConfigError> {
        let Some(node_id) = &raw.node_id else {
            let way_out = "add node_id, this node's id in [[nodes]]; or add join to join an existing cluster";
            return Err(self.refuse("data_dir", &raw.data_dir, "is set, but node_id is missing", way_out));
        };
        if raw.nodes.len() > NODES_MAX {
            let problem = format!("is followed by {} [[nodes]]; at most {NODES_MAX} are allowed", raw.nodes.len());
            return Err(self.refuse("node_id", node_id, &problem, "remove some of them"));
        }
        let mut addresses: Vec<(&str, u32)> = Vec::new();
        for (at, node) in raw.nodes.iter().enumerate() {
            if *node.id.get_ref() == 0 {
                return Err(self.refuse("nodes.id", &node.id, "is not a valid node id", "number the nodes from 1"));
            }
            if raw.nodes[..at].iter().any(|other| other.id.get_ref() == node.id.get_ref()) {
                return Err(self.refuse("nodes.id", &node.id, "appears twice", "give each node a unique id"));
            }
            for (key, address) in [("nodes.client", &node.client), ("nodes.peer", &node.peer)] {
                self.address(key, address)?;
                let text = address.get_ref().as_str();
                if let Some((_, other)) = addresses.iter().find(|(known, _)| *known == text) {
                    let problem = format!("is already an address of node {other}");
                    return Err(self.refuse(key, address, &problem, "use each address only once"));
                }
                addresses.push((text, *node.id.get_ref()));
            }
        }
        if !raw.nodes.iter().any(|node| node.id.get_ref() == node_id.get_ref()) {
            let problem =
                format!("is not among the [[nodes]] ({})", listed(raw.nodes.iter().map(|node| node.id.get_ref())));
            let way_out = "add a [[nodes]] entry with its id, client and peer, or correct node_id";
            return Err(self.refuse("node_id", node_id, &problem, way_out));
        }
        Ok(())
    }

    fn address(&self, key: &str, address: &Spanned<String>) -> Result<(), ConfigError> {
        let text = address.get_ref();
        let port = text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).and_then(|(_, port)| port.parse().ok());
        if text.len() > ADDRESS_BYTES_MAX {
            let problem = format!("is {} bytes long; {ADDRESS_BYTES_MAX} are allowed", text.len());
            return Err(self.refuse(key, address, &problem, "use a shorter host name or an IP address"));
        }
        let numeric = text.parse::<SocketAddr>();
        if numeric.is_ok_and(|address| address.ip().is_unspecified()) {
            let way_out =
                "specify the host name or IP address to advertise; listen.client and listen.peer set the listen \
             addresses";
            return Err(self.refuse(key, address, "is not an address that other hosts can reach", way_out));
        }
        match port {
            None | Some(0_u16) => Err(self.refuse(
                key,
                address,
                "is not a host:port that other hosts can reach",
                "use the form \"127.0.0.1:7400\"",
            )),
            Some(_) => Ok(()),
        }
    }

    /// `lacking` is the setting of TLS without which the address must be one of loopback.
    fn listen(&self, key: &str, address: &Spanned<String>, lacking: Option<&str>) -> Result<SocketAddr, ConfigError> {
        let Ok(parsed) = address.get_ref().parse::<SocketAddr>() else {
            let way_out = "specify an IP address and a port, as in \"127.0.0.1:7400\"";
            return Err(self.refuse(key, address, "is not a valid listen address", way_out));
        };
        if parsed.port() == 0 {
            return Err(self.refuse(
                key,
                address,
                "has no port",
                "specify the port that is advertised to the other nodes",
            ));
        }
        if let Some(setting) = lacking.filter(|_| !parsed.ip().is_loopback()) {
            let problem = "is not a loopback address: anyone who can reach it could read and write";
            let way_out = format!(
                "listen on 127.0.0.1, set {setting} = \"only\", or set insecure_beyond_loopback = true if the network is trusted"
            );
            return Err(self.refuse(key, address, problem, &way_out));
        }
        Ok(parsed)
    }

    /// An optional number that must be within a range.
    fn within<T: Copy + PartialOrd + std::fmt::Debug>(
        &self,
        key: &str,
        number: &Option<Spanned<T>>,
        range: RangeInclusive<T>,
        way_out: &str,
    ) -> Result<Option<T>, ConfigError> {
        let Some(number) = number else { return Ok(None) };
        let problem = format!("is outside the range {:?} to {:?}", range.start(), range.end());
        let is_within = range.contains(number.get_ref());
        is_within.then_some(Some(*number.get_ref())).ok_or_else(|| self.refuse(key, number, &problem, way_out))
    }

    fn zone(&self, raw: &Raw) -> Result<Option<String>, ConfigError> {
        let Some(zone) = &raw.zone else { return Ok(None) };
        if raw.zone_file.is_some() {
            return Err(self.refuse("zone", zone, "cannot be combined with zone_file", "remove one of them"));
        }
        validate_zone(zone.get_ref()).map_err(|rule| self.refuse("zone", zone, "is not valid", &rule))?;
        Ok(Some(zone.get_ref().clone()))
    }

    fn ticks(&self, raw: &Raw) -> Result<(u64, usize), ConfigError> {
        let tick_ms = self.within("tick_ms", &raw.tick_ms, 5..=1_000, "omit it: 100 suits most networks")?;
        // A follower must be able to miss a heartbeat, and to ask its leader, without calling an election.
        if let Some(ticks) = raw.election_ticks.as_ref().filter(|ticks| !(6..=1_000).contains(ticks.get_ref())) {
            let problem = "is outside the range 6 to 1000: elections would start between two heartbeats, or never";
            return Err(self.refuse("election_ticks", ticks, problem, "omit it: 8 suits most networks"));
        }
        let election_ticks = raw.election_ticks.as_ref().map_or(NodeConfig::ELECTION_TICKS, |ticks| *ticks.get_ref());
        Ok((tick_ms.unwrap_or(NodeConfig::TICK_MS), election_ticks as usize))
    }

    fn threads(&self, threads: &Option<Spanned<i64>>) -> Result<Option<usize>, ConfigError> {
        let way_out = "omit it: the default follows the number of cores";
        Ok(self.within("threads", threads, 1..=NodeConfig::THREADS_MAX, way_out)?.map(|threads| threads as usize))
    }

    fn segment_bytes(&self, bytes: &Option<Spanned<u64>>) -> Result<u64, ConfigError> {
        let way_out = "omit it: 134217728 suits most disks";
        Ok(self.within("segment_bytes", bytes, SEGMENT_BYTES_RANGE, way_out)?.unwrap_or(SEGMENT_BYTES))
    }

    fn topic_partitions(&self, partitions: &Option<Spanned<u32>>) -> Result<Option<u32>, ConfigError> {
        self.within("topic_partitions", partitions, 1..=TOPIC_PARTITIONS_MAX as u32, "omit it for one partition")
    }

    /// Browsers name a page's origin without anything behind the port.
    fn origins(&self, origins: Option<&Spanned<Vec<String>>>) -> Result<Vec<String>, ConfigError> {
        let Some(origins) = origins else { return Ok(Vec::new()) };
        let is_origin = |origin: &String| {
            let host = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
            host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '*', ' ']))
        };
        if origins.get_ref().iter().all(is_origin) {
            return Ok(origins.get_ref().clone());
        }
        let way_out = "write each origin as browsers send it, as in [\"https://console.example.org\"]";
        Err(self.refuse("origins", origins, "contains an invalid web origin", way_out))
    }

    fn level_max(&self, level: Option<&Spanned<u32>>) -> Result<Level, ConfigError> {
        match level {
            Some(level) if *level.get_ref() < Level::FLOOR.0 => Err(self.refuse(
                "level_max",
                level,
                &format!("is below {}, the oldest feature level of this release", Level::FLOOR),
                "remove it, and finish the upgrade with the previous release first, or stop all nodes and start them \
                 with this one; see `balsa manual upgrade`",
            )),
            level => Ok(level.map_or(Level(u32::MAX), |level| Level(*level.get_ref()))),
        }
    }

    fn log_level(&self, level: Option<&Spanned<String>>) -> Result<slog::Level, ConfigError> {
        let Some(level) = level else { return Ok(slog::Level::Info) };
        level.get_ref().parse().map_err(|()| {
            let way_out = "choose one of critical, error, warning, info, debug, trace";
            self.refuse("log_level", level, "is not a valid level", way_out)
        })
    }
}

/// What to write instead of a path that only a shell understands, such as `~/balsa` or `$HOME/balsa`. Taken literally, it
/// would make a folder named `~`. `None` for other paths, and for all that begin with `./`.
#[must_use]
pub fn shell_path_advice(path: &Path) -> Option<String> {
    let text = path.to_str().filter(|text| !text.starts_with("./"))?;
    let is_name = |rest: &str| rest.trim_start_matches('{').starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    (text.starts_with('~') || text.split('$').skip(1).any(is_name)).then(|| match path.is_absolute() {
        true => "write the path in full".to_owned(),
        false => format!("write the path in full, or \"./{text}\" if that is the directory's literal name"),
    })
}

#[cfg(test)]
mod tests;
