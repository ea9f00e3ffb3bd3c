//! Local clusters: a directory with one configuration per node, and the nodes as child processes.
//!
//! Each node's configuration is written once to `DIR/nodeK/node.toml` and reused afterwards. `balsa up`, a single-node
//! `balsa start` and the failover benchmark use this module.

pub(super) mod control;
mod faults;
pub(super) mod joined;
mod lost_responses;
mod nodes;
mod parent;
mod secure;
pub(super) mod temporary;

pub(super) use faults::{FaultArgs, Faults};
pub(super) use lost_responses::LostResponses;
pub(super) use nodes::{probe_options, Nodes};
pub(super) use parent::Parent;
pub(super) use secure::{administrator, make_certificates, ADMINISTRATOR};

use super::start::read_config;
use balsa_common::directories;
use balsa_common::limits::NODES_MAX;
use balsa_node::config::shell_path_advice;
use balsa_node::config::{ConfigFile, ListenSection, NodeConfig, NodeSection};
use balsa_node::identity::LOCK;
use balsa_server::tls::TlsOptions;
use balsa_state::catalog::SMALL_LEAP;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
pub(super) use balsa_terminal::servers::PORT_DEFAULT;
use clap::builder::{PathBufValueParser, TypedValueParser};
use control::{NodeFaults, Process, State};
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Reads the name of a folder that may have to be made.
pub(crate) fn folder() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match shell_path_advice(&path) {
        Some(way_out) => Err(format!("the shell did not expand the path; {way_out}")),
        None => Ok(path),
    })
}

/// The folder of a local cluster: what it holds, or what was just written into it.
pub(crate) struct ClusterDir {
    dir: PathBuf,
    configs: Vec<NodeConfig>,
}

impl ClusterDir {
    /// Opens the folder, or makes it for `nodes` (or else `nodes_default`) nodes. What is asked for must agree with
    /// what is there. If `secure`, a new cluster gets certificates and credentials.
    pub(crate) fn open(
        dir: &Path,
        nodes: Option<u32>,
        port: Option<u16>,
        nodes_default: u32,
        secure: bool,
    ) -> Result<ClusterDir, Failure> {
        ClusterDir::open_in_zones(dir, nodes, port, nodes_default, secure, None)
    }

    /// The same for a cluster whose nodes take so many zones in turn.
    pub(crate) fn open_in_zones(
        dir: &Path,
        nodes: Option<u32>,
        port: Option<u16>,
        nodes_default: u32,
        secure: bool,
        zones: Option<u32>,
    ) -> Result<ClusterDir, Failure> {
        let there = count_nodes(dir);
        if there > 0 {
            let cluster = ClusterDir::reopen(dir, there, nodes, port)?;
            if secure && !cluster.tls(cluster.ids().start).is_some_and(TlsOptions::is_all_only) {
                return Err(Failure::usage(format!(
                    "{} contains a cluster that was created without --secure: choose another --dir, or secure it \
                     as `balsa manual tls` says",
                    dir.display()
                )));
            }
            cluster.check_zones(zones)?;
            return Ok(cluster);
        }
        if let Some(id) = node_folders(dir).filter(|id| u64::from(*id) > SMALL_LEAP).min() {
            return Err(Failure::precondition(format!(
                "{} has no node.toml: a restore or a recovery into {} did not finish; empty the directory, and \
                 run it again",
                node_dir(dir, id).display(),
                dir.display()
            )));
        }
        let (nodes, port) = (nodes.unwrap_or(nodes_default), port.unwrap_or(PORT_DEFAULT));
        let last = u32::from(port) + (nodes - 1) * 10 + 1;
        if last > u32::from(u16::MAX) {
            return Err(Failure::usage(format!(
                "--port {port} with {nodes} nodes needs ports up to {last}; the highest is {}: choose a lower --port",
                u16::MAX
            )));
        }
        ClusterDir::create(dir, &ConfigFile::on_loopback(1, nodes, port).nodes, secure, zones)
    }

    /// Writes the configurations of a new cluster with these members, whose ids count from 1.
    pub(crate) fn create(
        dir: &Path,
        members: &[NodeSection],
        secure: bool,
        zones: Option<u32>,
    ) -> Result<ClusterDir, Failure> {
        let nodes = members.len() as u32;
        if let Some(zones) = zones.filter(|zones| *zones > nodes) {
            return Err(Failure::usage(format!(
                "--zones {zones} needs at least {zones} nodes, not {nodes}: raise --nodes"
            )));
        }
        let tls = secure.then(|| secure::make_files(dir, members)).transpose()?;
        for NodeSection { id, client, peer } in members.iter().cloned() {
            let zone = zones.map(|zones| format!("z{}", (id - 1) % zones + 1));
            let (listen, usual) = (ListenSection { client, peer }, ConfigFile::on_loopback(id, nodes, PORT_DEFAULT));
            let config = ConfigFile { zone, listen, nodes: members.to_vec(), ..usual };
            write_config(&node_dir(dir, id), &config.with_tls(tls.clone()))?;
        }
        ClusterDir::read(dir, nodes)
    }

    /// Opens the directory without creating anything.
    pub(crate) fn existing(dir: &Path) -> Result<ClusterDir, Failure> {
        if File::open(config_file(dir, first_node(dir))).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
        {
            return Err(ClusterDir::of_another_user(dir));
        }
        match count_nodes(dir) {
            0 => Err(Failure::not_found(format!("{} contains no cluster of `balsa up`", dir.display()))
                .advised("name its directory with --dir; a temporary cluster prints it as \"dir\"")),
            nodes => ClusterDir::read(dir, nodes),
        }
    }

    pub(crate) fn of_another_user(dir: &Path) -> Failure {
        Failure::denied(format!("only the user who started the cluster in {} can control it", dir.display()))
    }

    fn check_zones(&self, wanted: Option<u32>) -> Result<(), Failure> {
        let there = BTreeSet::from_iter(self.ids().filter_map(|id| self.zone(id))).len() as u64;
        let Some(wanted) = wanted.filter(|wanted| u64::from(*wanted) != there) else { return Ok(()) };
        Err(Failure::usage(format!(
            "{} contains a cluster with {}, not {wanted}: omit --zones, set `zone` in each node.toml, or choose \
             another --dir",
            self.dir.display(),
            counted(there, "zone")
        )))
    }

    fn reopen(dir: &Path, there: u32, nodes: Option<u32>, port: Option<u16>) -> Result<ClusterDir, Failure> {
        let cluster = ClusterDir::read(dir, there)?;
        let founded = cluster.configs[0].nodes.len() as u32;
        if founded != there {
            return Err(Failure::usage(format!(
                "{} was created for {founded} nodes but contains {there} node.toml files: restore the missing \
                 ones, or choose another --dir",
                dir.display()
            )));
        }
        if let Some(nodes) = nodes.filter(|nodes| *nodes != there) {
            return Err(Failure::usage(format!(
                "{} contains a cluster of {there} nodes, not {nodes}: omit --nodes to start it, or choose \
                 another --dir",
                dir.display()
            )));
        }
        let first = cluster.configs[0].listen.client.port();
        if let Some(port) = port.filter(|port| *port != first) {
            return Err(Failure::usage(format!(
                "{} contains a cluster whose first port is {first}, not {port}: omit --port to start it, or \
                 choose another --dir",
                dir.display()
            )));
        }
        Ok(cluster)
    }

    fn read(dir: &Path, nodes: u32) -> Result<ClusterDir, Failure> {
        let ids = first_node(dir)..first_node(dir) + nodes;
        let configs: Result<Vec<NodeConfig>, Failure> =
            ids.clone().map(|id| read_config(&config_file(dir, id), None)).collect();
        let configs = configs?;
        for (folder, config) in ids.clone().zip(&configs) {
            let file = config_file(dir, folder);
            if config.node_id.0 != folder {
                let id = config.node_id;
                return Err(Failure::usage(format!(
                    "{} configures node {id}, but is in the directory node{folder}",
                    file.display()
                )));
            }
            if config.nodes != configs[0].nodes {
                let first = config_file(dir, ids.start);
                return Err(Failure::usage(format!(
                    "{} and {} name different [[nodes]]: make them the same",
                    first.display(),
                    file.display()
                )));
            }
        }
        Ok(ClusterDir { dir: dir.to_path_buf(), configs })
    }

    pub(crate) fn nodes(&self) -> u32 {
        self.configs.len() as u32
    }

    /// The nodes' numbers.
    pub(crate) fn ids(&self) -> Range<u32> {
        self.configs[0].node_id.0..self.configs[0].node_id.0 + self.nodes()
    }

    fn config(&self, id: u32) -> &NodeConfig {
        &self.configs[(id - self.ids().start) as usize]
    }

    pub(crate) fn config_file(&self, id: u32) -> PathBuf {
        config_file(&self.dir, id)
    }

    pub(crate) fn log_file(&self, id: u32) -> PathBuf {
        node_dir(&self.dir, id).join("log")
    }

    /// Where everything lies.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Where the nodes' logs are, in words.
    pub(crate) fn logs(&self) -> String {
        format!("{}/node*/log", self.dir.display())
    }

    /// The first node's port for clients.
    pub(crate) fn port(&self) -> u16 {
        self.configs[0].listen.client.port()
    }

    /// All nodes' addresses for clients.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.ids().map(|id| self.client_address(id)).collect()
    }

    pub(crate) fn client_address(&self, id: u32) -> String {
        self.config(id).listen.client.to_string()
    }

    pub(crate) fn zone(&self, id: u32) -> Option<&str> {
        self.config(id).zone.as_deref()
    }

    /// How a node speaks TLS.
    pub(crate) fn tls(&self, id: u32) -> Option<&TlsOptions> {
        self.config(id).tls.as_ref()
    }

    /// The running nodes, however they were started: each holds the lock of its data directory.
    pub(crate) fn running(&self) -> Vec<u32> {
        let running = self.configs.iter().filter(|config| is_locked(&config.data_dir.join(LOCK)));
        running.map(|config| config.node_id.0).collect()
    }

    /// The state of a node that is no child of `balsa up`.
    pub(crate) fn without_parent(&self, id: u32) -> Process {
        let is_running = is_locked(&self.config(id).data_dir.join(LOCK));
        Process {
            state: if is_running { State::Unmanaged } else { State::Down },
            pid: None,
            faults: NodeFaults::default(),
            has_random_fault: false,
        }
    }

    /// The nodes that run already, before anything is started. At least one does not, and its ports are free.
    pub(crate) fn check_ports(&self, way_out: &str) -> Result<Vec<u32>, Failure> {
        let running = self.running();
        if running.len() == self.configs.len() {
            let (dir, servers) = (self.dir.display(), self.servers());
            return Err(Failure::failed(format!(
                "the cluster in {dir} is already running; in use by its nodes: {}\n  nothing was started; `balsa \
                 status --servers {}` shows it",
                servers.join(", "),
                servers[0]
            )));
        }
        for config in self.configs.iter().filter(|config| !running.contains(&config.node_id.0)) {
            for address in [config.listen.client, config.listen.peer] {
                check_port(address, config.node_id.0, way_out)?;
            }
        }
        Ok(running)
    }
}

/// Whether a process holds this lock. Taken for a moment to find out, shared, so that two who look don't see each
/// other.
fn is_locked(lock: &Path) -> bool {
    let Ok(file) = File::open(lock) else { return false };
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

/// The same check before a folder is made for the cluster: a folder would keep the cluster to ports that can't be had.
pub(crate) fn check_ports_of_new(dir: &Path, nodes: u32, port: Option<u16>, way_out: &str) -> Result<(), Failure> {
    if config_file(dir, first_node(dir)).exists() {
        return Ok(());
    }
    for id in 1..=nodes {
        let listen = ConfigFile::on_loopback(id, nodes, port.unwrap_or(PORT_DEFAULT)).listen;
        // Ports too high for these nodes are refused a moment later, with a better text.
        for address in [listen.client, listen.peer].iter().filter_map(|address| address.parse().ok()) {
            check_port(address, id, way_out)?;
        }
    }
    Ok(())
}

fn check_port(address: SocketAddr, node: u32, way_out: &str) -> Result<(), Failure> {
    // Closed again at once; the node takes it a moment later.
    let Err(error) = TcpListener::bind(address) else { return Ok(()) };
    let why = match error.kind() {
        ErrorKind::AddrInUse => "is in use; does another cluster run there?".to_string(),
        _ => format!("cannot be listened on: {error}"),
    };
    Err(Failure::failed(format!("{address}, needed by node {node}, {why}\n  nothing was started; {way_out}")))
}

/// The number of the first node in a folder: 1, unless a restore or a recovery made the folder.
pub(crate) fn first_node(dir: &Path) -> u32 {
    node_folders(dir).filter(|id| u64::from(*id) % SMALL_LEAP == 1 && config_file(dir, *id).exists()).min().unwrap_or(1)
}

fn count_nodes(dir: &Path) -> u32 {
    (first_node(dir)..).take(NODES_MAX).take_while(|id| config_file(dir, *id).exists()).count() as u32
}

/// The numbers of the nodes that have a folder there.
fn node_folders(dir: &Path) -> impl Iterator<Item = u32> {
    let names = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.strip_prefix("node")?.parse().ok())
}

pub(crate) fn node_dir(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("node{id}"))
}

pub(crate) fn config_file(dir: &Path, id: u32) -> PathBuf {
    node_dir(dir, id).join("node.toml")
}

fn write_config(dir: &Path, config: &ConfigFile) -> Result<PathBuf, Failure> {
    let file = dir.join("node.toml");
    let text = config.to_toml().map_err(|error| Failure::failed(format!("cannot write a configuration: {error}")))?;
    let written = directories::create_durable(dir).and_then(|()| {
        fs::write(&file, text)?;
        File::open(&file)?.sync_all()?;
        directories::sync(dir)
    });
    written.map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    Ok(file)
}

#[cfg(test)]
mod tests;
