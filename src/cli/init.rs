//! `balsa init`: writes the files of a cluster with TLS and permissions, and prints the remaining steps.
//!
//! ```text
//! DIR/ca.pem, ca.key                                    the CA, as `balsa certificate --dir DIR` keeps it
//! DIR/admin.pem, admin.key, credentials.toml            the administrator
//! DIR/nodes/HOST/node.toml, HOST.pem, HOST.key, ca.pem  what belongs in that host's /etc/balsa
//! ```
//!
//! It connects to nothing. The nodes turn permissions on by themselves, so the cluster is never open to anybody.

mod template;

use super::certificate::{place, Folder};
use super::local::{folder, ADMINISTRATOR, PORT_DEFAULT};
use super::start::{host, zone};
use balsa_common::directories;
use balsa_common::limits::NODES_MAX;
use balsa_terminal::credentials::Credentials;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, quoted};
use balsa_terminal::{values, Common};
use clap::Args;
use serde_json::json;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use template::Template;
use toml::Value;

const DATA_DIR: &str = "/var/lib/balsa/node";
const SHARED_SETTINGS: &str = r#"tls = "only"
tls_nodes = "only"
tls_ca = "ca.pem"
# Clients log in with a certificate, a password or a token.
tls_clients_ca = "ca.pem"
tls_clients_certificate = "optional"
"#;
const LOCAL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// Write the files of a secure cluster
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Writes a CA, each node's configuration and certificate, and an administrator's
credentials into a new directory, and prints the remaining steps. The cluster
starts with TLS and permissions on. Run this on your own machine, not on a node.

Examples:
  balsa init db1.example.org db2.example.org db3.example.org
  balsa init 10.0.0.1 10.0.0.2 10.0.0.3 --zones a,b,c --alias log.example.org
  balsa init --add db4.example.org")]
pub(super) struct InitArgs {
    /// The names or IP addresses at which nodes and clients reach each node
    #[arg(required = true, value_name = "HOST", value_delimiter = ',', value_parser = node_host)]
    hosts: Vec<String>,
    /// A new or empty directory for the files
    #[arg(long, value_name = "DIR", default_value = "balsa-cluster", value_parser = folder())]
    dir: PathBuf,
    /// The client port; the peer port is one higher [default: 7400]
    #[arg(long, value_parser = values::between::<u16>(1, 65_534))]
    port: Option<u16>,
    /// The data directory on each host [default: /var/lib/balsa/node]
    #[arg(long, value_name = "DIR", value_parser = folder())]
    data_dir: Option<PathBuf>,
    /// The hosts' availability zones or racks, in the same order
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = zone)]
    zones: Vec<String>,
    /// A further name for all certificates, such as a load balancer's
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = node_host)]
    alias: Vec<String>,
    /// Write the files of nodes that join the cluster in --dir
    ///
    /// They get the settings of its first node, and its port, data directory and aliases unless you specify others.
    #[arg(long)]
    add: bool,
}

/// A host as it stands before a port. It also names files, and is printed in commands.
fn node_host(name: &str) -> Result<String, &'static str> {
    let name = name.trim().trim_end_matches('.').to_ascii_lowercase();
    let name = if name.parse::<Ipv6Addr>().is_ok() { format!("[{name}]") } else { name };
    if name.starts_with(['.', '-']) || ip_of(&name).is_some_and(|ip| ip.is_unspecified()) {
        return Err("write the name or IP address at which others reach the host");
    }
    host(&name)
}

fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

fn ip_of(host: &str) -> Option<IpAddr> {
    bare(host).parse().ok()
}

fn file_name(host: &str) -> String {
    bare(host).replace(':', "-")
}

fn unusable(dir: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| Failure::failed(format!("cannot use {}: {error}", dir.display()))
}

pub(super) fn run(common: &Common, args: &InitArgs) -> Result<(), Failure> {
    args.check()?;
    let (dir, mut args) = (&args.dir, args.clone());
    if args.add {
        args.add_nodes()?;
    } else {
        args.create_cluster()?;
    }
    let credentials = std::path::absolute(dir.join("credentials.toml")).map_err(unusable(dir))?;
    let nodes = (1..).zip(&args.hosts).map(|(id, host): (u32, _)| {
        json!({"id": (!args.add).then_some(id), "address": args.address(host, 0), "config": args.node_dir(host).join("node.toml")})
    });
    common.print(json!({"credentials": credentials, "nodes": Vec::from_iter(nodes)}), &args.steps(&credentials))
}

impl InitArgs {
    fn check(&self) -> Result<(), Failure> {
        let (hosts, zones) = (self.hosts.len(), self.zones.len());
        let repeated = (1..hosts).find(|at| self.hosts[..*at].contains(&self.hosts[*at]));
        let problem = match repeated {
            Some(at) => {
                format!("{} is named twice; for several nodes on one machine, use `balsa up --secure`", self.hosts[at])
            }
            None if hosts > NODES_MAX => format!("{hosts} hosts are named; a cluster has at most {NODES_MAX} nodes"),
            None if zones != 0 && zones != hosts => {
                format!("--zones needs one zone for each host: {hosts}, not {zones}")
            }
            None => return Ok(()),
        };
        Err(Failure::usage(problem))
    }

    fn node_dir(&self, host: &str) -> PathBuf {
        Folder::new(&self.dir).node_dir(&file_name(host))
    }

    fn port(&self) -> u16 {
        self.port.unwrap_or(PORT_DEFAULT)
    }

    /// The client address with an `offset` of 0, and the peer address with 1.
    fn address(&self, host: &str, offset: u16) -> String {
        format!("{host}:{}", self.port() + offset)
    }

    fn create_cluster(&self) -> Result<(), Failure> {
        let dir = &self.dir;
        directories::create_durable(dir).map_err(unusable(dir))?;
        if fs::read_dir(dir).map_err(unusable(dir))?.next().is_some() {
            let advice = "choose another --dir, or use --add for further nodes of that cluster";
            return Err(Failure::precondition(format!("{} is not empty", dir.display())).advised(advice));
        }
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700)).map_err(unusable(dir))?;
        self.write_cluster().inspect_err(|_| {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path()));
            }
        })?;
        if self.hosts.len() < 3 {
            eprintln!("balsa: a cluster with fewer than three nodes tolerates no failure");
        }
        Ok(())
    }

    fn add_nodes(&mut self) -> Result<(), Failure> {
        let file = self.dir.join("credentials.toml");
        let servers = Credentials::read(&file)?.servers;
        if let Some(dir) = self.hosts.iter().map(|host| self.node_dir(host)).find(|dir| dir.exists()) {
            return Err(Failure::precondition(format!("{} exists already", dir.display())));
        }
        let first = Folder::new(&self.dir).node_dirs().into_iter().next().map(|dir| Template::read(&dir));
        let first = first.unwrap_or_default();
        (self.port, self.data_dir) = (self.port.or(first.port), self.data_dir.take().or(first.data_dir.clone()));
        if self.alias.is_empty() {
            self.alias =
                first.names.iter().skip(1).filter(|name| !LOCAL_NAMES.contains(&name.as_str())).cloned().collect();
        }
        self.write_nodes(&servers, &first).inspect_err(|_| {
            self.hosts.iter().for_each(|host| drop(fs::remove_dir_all(self.node_dir(host))));
        })?;
        // The cluster may outlive its initial members. A list that was edited is left alone.
        let all = Vec::from_iter(servers.iter().cloned().chain(self.hosts.iter().map(|host| self.address(host, 0))));
        let text = fs::read_to_string(&file).map_err(unusable(&file))?;
        place(&file, &text.replacen(&format!("servers = {servers:?}"), &format!("servers = {all:?}"), 1), true)
    }

    /// The hosts are the initial members, unless there are servers to `join`.
    fn write_nodes(&self, join: &[String], first: &Template) -> Result<(), Failure> {
        for (at, host) in self.hosts.iter().enumerate() {
            let text =
                self.configuration(at, join, first.settings.as_deref().unwrap_or(SHARED_SETTINGS)) + &first.listeners;
            place(&self.node_dir(host).join("node.toml"), &text, false)?;
            let others = self.alias.iter().map(|alias| bare(alias)).chain(LOCAL_NAMES);
            let names = [bare(host)].into_iter().chain(others.filter(|name| *name != bare(host)));
            Folder::new(&self.dir).make_node(&Vec::from_iter(names.map(String::from)))?;
        }
        Ok(())
    }

    fn write_cluster(&self) -> Result<(), Failure> {
        let certificates = Folder::new(&self.dir);
        certificates.make_authority(None)?;
        self.write_nodes(&[], &Template::default())?;
        certificates.make_client(ADMINISTRATOR)?;
        let servers = Vec::from_iter(self.hosts.iter().map(|host| self.address(host, 0)));
        let credentials = format!(
            "servers = {servers:?}\ntls_ca = \"ca.pem\"\n\
             tls_certificate = \"{ADMINISTRATOR}.pem\"\ntls_key = \"{ADMINISTRATOR}.key\"\n"
        );
        place(&self.dir.join("credentials.toml"), &credentials, true)
    }

    fn configuration(&self, at: usize, join: &[String], shared: &str) -> String {
        let (host, name) = (&self.hosts[at], file_name(&self.hosts[at]));
        // An address behind NAT is not the machine's own.
        let ip = match ip_of(host) {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let [client, peer] = [0, 1].map(|offset| SocketAddr::new(ip, self.port() + offset));
        let data_dir = Value::from(self.data_dir.as_ref().map_or(DATA_DIR.into(), |dir| dir.display().to_string()));
        let zone = self.zones.get(at).map(|zone| format!("zone = \"{zone}\"\n")).unwrap_or_default();
        let (first, administrator) = match join {
            [] => (format!("node_id = {}", at + 1), format!("initial_administrator = \"{ADMINISTRATOR}\"\n")),
            _ => (format!("join = {join:?}"), String::new()),
        };
        let mut text = format!(
            "{first}\ndata_dir = {data_dir}\n{zone}\n\
             tls_certificate = \"{name}.pem\"\ntls_key = \"{name}.key\"\n\
             {shared}{administrator}\n\
             [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\n"
        );
        let addresses = |host| format!("client = {:?}\npeer = {:?}\n", self.address(host, 0), self.address(host, 1));
        if !join.is_empty() {
            return format!("{text}\n[advertise]\n{}", addresses(host));
        }
        for (id, host) in (1..).zip(&self.hosts) {
            text += &format!("\n[[nodes]]\nid = {id}\n{}", addresses(host));
        }
        text
    }

    fn steps(&self, credentials: &Path) -> String {
        let copies = self.hosts.iter().map(|host| {
            let target = quoted(Path::new(&format!("root@{host}:/etc/balsa/")));
            format!("     scp -p {}/* {target}\n", quoted(&self.node_dir(host)))
        });
        format!(
            "Wrote the files of {nodes} to {dir}.\n\
             Keep that directory private, and off the nodes: its keys give full access.\n\n\
             1. Install Balsa's package on each host. Open port {client} to clients and nodes,\n   \
                and port {peer} to nodes.\n\
             2. Copy each node's files:\n{copies}\
             3. On each host, as root, start the node. It runs as the user balsa.\n     \
                  chown balsa /etc/balsa/*.key\n     \
                  runuser -u balsa -- balsa config check /etc/balsa/node.toml\n     \
                  systemctl enable --now balsa@node\n\
             4. Once all nodes run, use the cluster as its administrator:\n     \
                  export BALSA_CREDENTIALS={credentials}\n     \
                  balsa status",
            nodes = counted(self.hosts.len() as u64, "node"),
            dir = self.dir.display(),
            client = self.port(),
            peer = self.port() + 1,
            copies = String::from_iter(copies),
            credentials = quoted(credentials),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::start::read_config;
    use crate::tests::{parse, TempDir};
    use crate::CliCommand;

    fn init(dir: &TempDir, arguments: &str) -> Result<(), Failure> {
        let cli = parse(&format!("init --dir {} {arguments}", dir.0.display())).unwrap();
        let CliCommand::Init(args) = cli.command else { panic!("it is `balsa init`") };
        run(&cli.common, &args)
    }

    #[test]
    fn each_kind_of_host_gets_files_that_a_node_accepts() {
        let dir = TempDir::new("init");
        init(&dir, "DB1.example.org.,10.0.0.2 fd00::3 admin --zones a,b,c,a --port 9000").unwrap();
        for (id, name, address, listens) in [
            (1, "db1.example.org", "db1.example.org:9000", "0.0.0.0:9001"),
            (2, "10.0.0.2", "10.0.0.2:9000", "0.0.0.0:9001"),
            (3, "fd00--3", "[fd00::3]:9000", "[::]:9001"),
            (4, "admin", "admin:9000", "0.0.0.0:9001"),
        ] {
            let config = read_config(&dir.0.join("nodes").join(name).join("node.toml"), None).unwrap();
            assert_eq!((config.node_id.0, &*config.me.client), (id, address));
            assert_eq!((&*config.listen.peer.to_string(), config.nodes.len()), (listens, 4));
            assert!(config.warnings.is_empty() && config.zone.is_some() && config.initial_administrator.is_some());
            let tls = config.tls.clone().unwrap();
            assert_eq!(balsa_server::tls::check(&tls, &config.advertised()), Ok(None));
            assert_eq!(fs::metadata(tls.key).unwrap().permissions().mode() & 0o077, 0);
            assert_eq!(fs::read_dir(dir.0.join("nodes").join(name)).unwrap().count(), 4, "no other key is there");
        }
    }

    #[test]
    fn nothing_is_overwritten_and_a_failure_leaves_nothing() {
        let dir = TempDir::new("init-twice");
        for wrong in ["a b a", "a b --zones x", "a ca"] {
            assert!(dir.refusal(init(&dir, wrong)).starts_with("2: "), "{wrong}");
            assert!(fs::read_dir(&dir.0).into_iter().flatten().next().is_none(), "{wrong}");
        }
        for wrong in ["a:7400", "..", "0.0.0.0", "a/b", "a,,b"] {
            assert!(parse(&format!("init {wrong}")).is_err(), "{wrong}");
        }
        init(&dir, "a --port 9000 --data-dir /big").unwrap();
        let key = fs::read(dir.0.join("ca.key")).unwrap();
        assert!(dir.refusal(init(&dir, "a")).starts_with("4: "));
        assert!(dir.refusal(init(&dir, "--add b a")).starts_with("4: ") && !dir.0.join("nodes/b").exists());
        let first = dir.0.join("nodes/a/node.toml");
        let listeners = "listeners = {any.listen = '0.0.0.0:1', own.listen = '10.0.0.1:2'}\n".to_owned();
        let stricter =
            fs::read_to_string(&first).unwrap().replace(r#""optional""#, "'required'\ntls_clients_names = ['UID=*']");
        fs::write(&first, listeners + &stricter).unwrap();
        init(&dir, "--add b").unwrap();
        assert_eq!(fs::read(dir.0.join("ca.key")).unwrap(), key);
        let added = read_config(&dir.0.join("nodes/b/node.toml"), None).unwrap();
        assert_eq!((&added.join[..], &*added.me.peer), (&["a:9000".to_owned()][..], "b:9001"));
        assert_eq!((added.data_dir.to_str(), &added.initial_administrator), (Some("/big"), &None));
        let [first, second] = [first, dir.0.join("nodes/b/node.toml")].map(|file| fs::read_to_string(file).unwrap());
        for key in ["tls", "tls_clients_certificate", "tls_clients_names"] {
            assert_eq!(first.parse::<toml::Table>().unwrap()[key], second.parse::<toml::Table>().unwrap()[key]);
        }
        assert_eq!(Credentials::read(&dir.0.join("credentials.toml")).unwrap().servers, ["a:9000", "b:9000"]);
        assert_eq!(Vec::from_iter(added.listeners.iter().map(|it| &*it.advertised)), ["b:1"]);
        assert_eq!(balsa_server::tls::check(added.tls.as_ref().unwrap(), &added.advertised()), Ok(None));
    }
}
