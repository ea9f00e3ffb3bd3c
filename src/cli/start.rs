//! `balsa start`: runs one node, from a configuration file or as a single-node cluster.

use super::local::{
    check_ports_of_new, config_file, first_node, folder, joined, node_dir, temporary, ClusterDir, Parent,
};
use balsa_common::clock::Clock;
use balsa_common::level::Level;
use balsa_common::limits::PARTITIONS_MAX;
use balsa_common::telemetry::{self, LogFormat};
use balsa_node::config::shell_path_advice;
use balsa_node::config::NodeConfig;
use balsa_node::marker::Marker;
use balsa_node::{NodeError, Sizes, World};
use balsa_server::tls::{TlsMode, TlsOptions};
use balsa_state::catalog::validate_zone;
use balsa_storage::disk::file_system::{caution, Caution};
use balsa_terminal::exit::Failure;
use balsa_terminal::threads::Threads;
use balsa_terminal::tls::TlsArgs;
use balsa_terminal::{servers, signals, values, Common};
use clap::builder::FalseyValueParser;
use clap::Args;
use rustix::fs::Mode;
use slog::{crit, warn, Logger};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where a node without a configuration keeps everything.
const DIR_DEFAULT: &str = "./balsa-data";
/// What to do about damage, as long as a node can't repair itself from the others.
const DAMAGE_WAY_OUT: &str =
    "no data was deleted: restore this node's exact files, or leave it stopped and keep its directory; the other \
     nodes store the same records";
/// Files that a node with as many partitions as possible has open: two for each, connections, and some to spare.
const OPEN_FILES_WANTED: u64 = 3 * PARTITIONS_MAX as u64;
/// Files of the journal are as large as a checkpoint of all groups may need.
const FILE_SIZE_WANTED: u64 = 256 << 20;
/// Enough for a few thousand partitions.
const OPEN_FILES_ENOUGH: u64 = 8_192;
pub(super) const ZONE_ENV: &str = "BALSA_ZONE";
const VOLATILE_ENV: &str = "BALSA_ALLOW_VOLATILE_DATA_DIR";

/// Run one node in the foreground
#[derive(Debug, Args)]
#[command(after_help = "\
Without --config, this runs a single-node cluster on 127.0.0.1:7400 with its
data in ./balsa-data. With --join, the node joins an existing cluster, which
assigns it an id and partitions; a restart reuses the directory. Ctrl-C or
SIGTERM stops the node cleanly. The source directory cluster/ has sample
configurations, a script and a systemd unit.

Examples:
  balsa start --config node1.toml
  balsa start --config all.toml --host db1.example.org
  balsa start --join 10.0.0.5:7400")]
pub(super) struct StartArgs {
    /// The node's configuration file (TOML)
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// This node's host, in a shared configuration
    ///
    /// The node becomes the entry of [[nodes]] with this host. If there is none, it joins those nodes.
    #[arg(long, value_name = "NAME", value_parser = host, requires = "config", conflicts_with_all = ["join", "dir"])]
    host: Option<String>,
    /// Join the cluster at these host:port addresses
    ///
    /// Separate the addresses with commas.
    #[arg(long, value_name = "LIST", conflicts_with = "config")]
    join: Vec<String>,
    /// The node's directory, without --config
    #[arg(long, value_name = "DIR", default_value = DIR_DEFAULT, value_parser = folder(), conflicts_with = "config")]
    dir: PathBuf,
    #[command(flatten)]
    volatile: VolatileArgs,
    /// Where to note that this node has been in a cluster [default: markers beside the configuration]
    ///
    /// With that marker, an empty data directory never becomes a second cluster. Choose a place outside the data volume.
    #[arg(long, value_name = "DIR", value_parser = folder(), hide_short_help = true)]
    marker_dir: Option<PathBuf>,
    /// Create a new cluster if the data directory is empty, whatever the marker says
    ///
    /// Pass it once. In a service's command line, it would turn a volume that is not mounted into a second cluster.
    #[arg(long, conflicts_with = "join", hide_short_help = true)]
    bootstrap: bool,
    /// This node's availability zone or rack
    ///
    /// Overrides the configuration file. The cluster spreads each partition's replicas over the zones.
    #[arg(long, value_name = "NAME", env = ZONE_ENV, value_parser = zone)]
    zone: Option<String>,
    /// Threads for requests and Raft
    ///
    /// Overrides the configuration file. The default is one per core, up to 8, but only one on two cores. The node runs a
    /// Raft event loop for every two threads, at least one and at most four.
    #[arg(long, value_name = "N", value_parser = values::between::<usize>(1, NodeConfig::THREADS_MAX))]
    #[arg(hide_short_help = true)]
    threads: Option<usize>,
    /// More names under which to serve HTTP without TLS
    ///
    /// They are added to host_names in the configuration file.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "BALSA_HOST_NAMES", hide_env_values = true)]
    #[arg(hide_short_help = true)]
    host_names: Vec<String>,
    /// Allow plaintext and anonymous clients beyond loopback
    ///
    /// Anyone who can reach the node can read and write. Use this only on a trusted network.
    #[arg(long)]
    insecure_beyond_loopback: bool,
    /// TLS mode for clients
    ///
    /// Overrides the configuration file. --tls-certificate, --tls-key and --tls-ca specify the node's files.
    #[arg(long, value_name = "MODE", value_enum)]
    tls: Option<TlsMode>,
    /// TLS mode for peers
    ///
    /// Overrides the configuration file.
    #[arg(long, value_name = "MODE", value_enum)]
    tls_nodes: Option<TlsMode>,
    /// Require TLS clients to have a certificate from this CA (PEM)
    #[arg(long, value_name = "FILE")]
    tls_clients_ca: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct VolatileArgs {
    /// Allow a data directory in memory, or in a container's writable layer
    ///
    /// Acknowledged writes are lost there at a reboot, or with the container.
    #[arg(long, env = VOLATILE_ENV, value_parser = FalseyValueParser::new(), hide_env_values = true)]
    pub allow_volatile_data_dir: bool,
}

/// Why a node must not store its data in this directory, unless it is told to.
pub(super) fn volatile_refusal(dir: &Path) -> Option<String> {
    let Caution { file_system, consequence } = caution(dir).filter(|caution| caution.is_volatile())?;
    Some(format!(
        "the data directory {} is on {file_system}: {consequence}, or accept the loss with allow_volatile_data_dir = true \
         or --allow-volatile-data-dir",
        dir.display()
    ))
}

/// A host as it stands before the port of an address.
pub(super) fn host(name: &str) -> Result<String, &'static str> {
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    match is_name || format!("{name}:1").parse::<SocketAddr>().is_ok() {
        true => Ok(name.to_owned()),
        false => Err("write a host name or IP address without a port, as in db1.example.org, 10.0.0.1 or [fd00::1]"),
    }
}

pub(super) fn zone(name: &str) -> Result<String, String> {
    validate_zone(name).map(|()| name.to_owned())
}

pub(super) fn read_zone(file: &Path) -> Result<String, Failure> {
    let name = match std::fs::read_to_string(file) {
        Ok(text) if text.trim().is_empty() => Err("the file is empty".to_owned()),
        Ok(text) => zone(text.trim()),
        Err(error) => Err(error.to_string()),
    };
    name.map_err(|why| Failure::usage(format!("cannot read this node's zone from zone_file {}: {why}", file.display())))
}

pub(super) fn run(common: &Common, args: &StartArgs) -> Result<(), Failure> {
    let parent = Parent::attach();
    // `balsa up` is for development.
    let allows_volatile = args.volatile.allow_volatile_data_dir || parent.is_some();
    let config = config_of(args, &common.tls, allows_volatile)?;
    let threads = config.threads.map(Threads).unwrap_or_default();
    threads.block_on(Box::pin(serve(config, threads, parent)))
}

async fn serve(mut config: NodeConfig, threads: Threads, parent: Option<Parent>) -> Result<(), Failure> {
    let mut sizes = Sizes::default();
    if parent.as_ref().is_some_and(|parent| parent.is_temporary) {
        temporary::use_little_disk(&mut config, &mut sizes);
    }
    let (logger, flush) = telemetry::stderr_logger(config.log_level, config.log_format);
    if let Some(Caution { file_system, consequence }) = caution(&config.data_dir) {
        warn!(logger, "the data directory is on {}: {}", file_system, consequence; "dir" => %config.data_dir.display(),
            "advice" => "choose a data_dir on a local disk; see `balsa manual production/what-a-node-needs`");
    }
    keep_private(&config.data_dir, &logger);
    lift_file_size(&config)?;
    raise_open_files(&logger);
    let disk = super::disk()?;
    refuse_huge_pages(); // the disk has its own by now
    let shutdown = async {
        tokio::select! {
            () = signals::stop_asked() => {}
            () = Parent::gone(parent) => {}
        }
    };
    let world = World {
        disk: Arc::new(disk),
        stores: Some(Arc::new(|location| {
            balsa_s3::open_store(location, std::env::var("BALSA_S3_CREDENTIALS").is_ok_and(|source| source == "cloud"))
        })),
        clock: Clock::default(),
        seed: rand::random(),
        observer: None,
        sizes,
        level: Level::NEWEST,
        loops: threads.loops(),
        manual: Some(crate::manual::html::file),
    };
    let place = (config.node_id, config.data_dir.display().to_string());
    let format = config.log_format;
    let ended = balsa_node::run(config, world, logger, shutdown).await;
    drop(flush);
    if let Err(NodeError::MustRestart(_)) = ended {
        restart();
    }
    let ended = ended.map_err(|error| {
        let message = format!("node {} in {}: {}", place.0, place.1, telemetry::chain(&error));
        if error.is_corruption() {
            Failure::corruption(format!("{message}\n  {DAMAGE_WAY_OUT}"))
        } else {
            Failure::failed(message)
        }
    });
    ended.map_err(|failure| logged(failure, format))
}

/// The data directory holds all records and the secret that signs tokens. From here on only the owner can read new files.
fn keep_private(data_dir: &Path, log: &Logger) {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    if std::fs::read_dir(data_dir).is_ok_and(|mut files| files.next().is_none()) {
        let _ = rustix::fs::chmod(data_dir, Mode::RWXU); // another user may own it
    }
    if rustix::fs::stat(data_dir).is_ok_and(|found| Mode::from_raw_mode(found.st_mode).intersects(Mode::RWXO)) {
        warn!(log, "the data directory is accessible to all local users"; "dir" => %data_dir.display(),
            "advice" => format!("run chmod 700 {}", data_dir.display()));
    }
}

/// Replaces this process with a new one of the same command, so that nothing of the node keeps running. Returns if that fails.
fn restart() {
    #[cfg(unix)]
    if let Ok(program) = std::env::current_exe() {
        use std::os::unix::process::CommandExt;
        let _ = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
    }
}

/// The settings of the file that is named, or else of the one in the folder, which is written if there is none.
fn config_of(args: &StartArgs, files: &TlsArgs, allows_volatile: bool) -> Result<NodeConfig, Failure> {
    let refuse_volatile = |dir: &Path| match volatile_refusal(dir) {
        Some(refusal) if !allows_volatile => Err(Failure::usage(refusal)),
        _ => Ok(()),
    };
    let has_config = |dir: &Path| joined::found(dir).is_some() || config_file(dir, first_node(dir)).exists();
    if args.config.is_none() && !has_config(&args.dir) {
        refuse_volatile(&args.dir)?; // before one is written
    }
    let file = match args.config.clone() {
        Some(file) => file,
        None => match joined::found(&args.dir) {
            Some(file) => file,
            None if args.join.is_empty() => alone(&args.dir)?,
            None => {
                let tls = tls_of(args, files, None, false)?;
                let servers = servers::addresses(&args.join, args.tls.is_some_and(|mode| mode != TlsMode::Off))?;
                refuse_cluster(&args.dir, "join")?;
                joined::write(&args.dir, servers, tls, args.insecure_beyond_loopback, args.zone.clone())?
            }
        },
    };
    let mut config = read_config(&file, args.host.as_deref())?;
    if !config.allow_volatile_data_dir {
        refuse_volatile(&config.data_dir)?;
    }
    config.marker = Some(marker_of(args, &file, &config));
    refuse_less_tls(args, &config)?;
    let has_tls_listeners = !config.advertised().listeners.is_empty();
    config.tls = tls_of(args, files, config.tls.take(), has_tls_listeners)?;
    config.insecure_beyond_loopback |= args.insecure_beyond_loopback;
    config.host_names.extend(args.host_names.clone());
    config.threads = args.threads.or(config.threads);
    config.zone = match (&args.zone, &config.zone_file) {
        (None, Some(file)) => Some(read_zone(file)?),
        (zone, _) => zone.clone().or(config.zone),
    };
    Ok(config)
}

/// Several nodes may share a configuration file, or the directory that contains theirs.
fn marker_of(args: &StartArgs, file: &Path, config: &NodeConfig) -> Marker {
    let name = format!("{}.{}.bootstrapped", file.file_name().unwrap_or_default().to_string_lossy(), config.node_id);
    let path = args.marker_dir.clone().unwrap_or_else(|| file.with_file_name("markers")).join(name);
    let path = std::path::absolute(&path).unwrap_or(path);
    // It need not outlast more than the data does.
    let is_volatile = |path: &Path| caution(path).is_some_and(Caution::is_volatile);
    Marker { is_volatile: is_volatile(&path) && !is_volatile(&config.data_dir), path, is_overridden: args.bootstrap }
}

/// A collector of JSON logs gets the last line as JSON, too.
fn logged(failure: Failure, format: LogFormat) -> Failure {
    if format == LogFormat::Text {
        return failure;
    }
    crit!(telemetry::direct_logger(format), "the node is exiting"; "reason" => failure.message(),
        "advice" => "see `balsa manual troubleshooting/a-node-does-not-start`");
    failure.without_words()
}

/// How the node speaks TLS: as the configuration says, but for what options say.
fn tls_of(
    args: &StartArgs,
    files: &TlsArgs,
    configured: Option<TlsOptions>,
    has_tls_listeners: bool,
) -> Result<Option<TlsOptions>, Failure> {
    let old = configured.unwrap_or_default();
    let (clients, nodes) = (args.tls.unwrap_or(old.clients), args.tls_nodes.unwrap_or(old.nodes));
    if clients.max(nodes) == TlsMode::Off && !has_tls_listeners {
        let names_files = files.names_any() || args.tls_clients_ca.is_some();
        return match names_files && args.tls.or(args.tls_nodes).is_none() {
            true => Err(Failure::usage("TLS files are specified, but TLS is off: add `--tls also` or `--tls only`")),
            false => Ok(None),
        };
    }
    // A node that joins keeps them in its configuration, where they would be relative to that.
    let named = |file: &Option<PathBuf>| file.as_ref().map(|file| std::path::absolute(file).unwrap_or(file.clone()));
    let (certificate, key) =
        (named(&files.tls_certificate).unwrap_or(old.certificate), named(&files.tls_key).unwrap_or(old.key));
    if certificate.as_os_str().is_empty() || key.as_os_str().is_empty() {
        return Err(Failure::usage("TLS needs the node's certificate: add --tls-certificate FILE and --tls-key FILE"));
    }
    let (ca, clients_ca) = (named(&files.tls_ca).or(old.ca), named(&args.tls_clients_ca).or(old.clients_ca));
    Ok(Some(TlsOptions { clients, nodes, certificate, key, ca, clients_ca, ..old }))
}

/// The configuration lets a port lie beyond loopback if that takes TLS alone. An option must not open it unasked.
fn refuse_less_tls(args: &StartArgs, config: &NodeConfig) -> Result<(), Failure> {
    let TlsOptions { clients, nodes, .. } = config.tls.clone().unwrap_or_default();
    for (address, configured, wanted) in
        [(config.listen.client, clients, args.tls), (config.listen.peer, nodes, args.tls_nodes)]
    {
        let is_opened = configured == TlsMode::Only && wanted.is_some_and(|wanted| wanted != TlsMode::Only);
        if is_opened && !address.ip().is_loopback() && !args.insecure_beyond_loopback {
            return Err(Failure::usage(format!(
                "{address} is not a loopback address and would accept connections without TLS; add \
                 --insecure-beyond-loopback if the network is trusted"
            )));
        }
    }
    Ok(())
}

/// Reads and checks a configuration file: one node's, or with a `host` that of all nodes.
pub(super) fn read_config(file: &Path, host: Option<&str>) -> Result<NodeConfig, Failure> {
    let text = std::fs::read_to_string(file).map_err(|error| {
        let hint = shell_path_advice(file).map(|way_out| format!("\n  the shell did not expand the path; {way_out}"));
        let hint = hint.unwrap_or_default();
        Failure::usage(format!("cannot read the configuration {}: {error}{hint}", file.display()))
    })?;
    NodeConfig::from_toml_at(&text, file, host).map_err(|error| Failure::usage(error.to_string()))
}

/// The configuration of a cluster of one, written if there is none.
fn alone(dir: &Path) -> Result<PathBuf, Failure> {
    let way_out = "stop the process that uses the port, or set other addresses with --config";
    check_ports_of_new(dir, 1, None, way_out)?;
    let cluster = ClusterDir::open(dir, None, None, 1, false)?;
    if cluster.nodes() != 1 {
        return Err(Failure::usage(format!(
            "{} contains a cluster of {} nodes: `balsa up` starts them all, `balsa start --config {}` the first",
            dir.display(),
            cluster.nodes(),
            cluster.config_file(cluster.ids().start).display()
        )));
    }
    cluster.check_ports(way_out)?;
    eprintln!(
        "single-node cluster: listening on {}, data in {}",
        cluster.client_address(cluster.ids().start),
        dir.display()
    );
    Ok(cluster.config_file(cluster.ids().start))
}

/// A node that joins gets a folder of its own.
fn refuse_cluster(dir: &Path, verb: &str) -> Result<(), Failure> {
    if !node_dir(dir, first_node(dir)).exists() {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{} already contains a cluster; to {verb} another one, choose a different --dir",
        dir.display()
    )))
}

/// Raises the bound on open files as far as it may be, up to what a node ever wants. Shells usually start programs with
/// 1,024, and each partition takes one or two: a thousand partitions would end the node.
fn raise_open_files(log: &Logger) {
    #[cfg(unix)]
    {
        use rustix::process::{getrlimit, setrlimit, Resource, Rlimit};
        let bound = getrlimit(Resource::Nofile);
        let most = bound.maximum.unwrap_or(OPEN_FILES_WANTED).min(OPEN_FILES_WANTED);
        let mut now = bound.current.unwrap_or(u64::MAX);
        if now < most && setrlimit(Resource::Nofile, Rlimit { current: Some(most), ..bound }).is_ok() {
            now = most;
        }
        if now < OPEN_FILES_ENOUGH {
            warn!(log, "the open file limit is low";
                "limit" => now,
                "advice" => "raise the limit (ulimit -Hn, LimitNOFILE) before there are many partitions");
        }
    }
}

/// Lifts the limit on the size of files as far as it may be, and refuses to start under one that is too low. The system
/// kills a process that meets the limit, and unlike a full disk it does not pass.
fn lift_file_size(config: &NodeConfig) -> Result<(), Failure> {
    #[cfg(unix)]
    {
        use rustix::process::{getrlimit, setrlimit, Resource, Rlimit};
        let bound = getrlimit(Resource::Fsize);
        let wanted = FILE_SIZE_WANTED.max(2 * config.segment_bytes);
        if bound.maximum.is_some_and(|most| most < wanted) {
            return Err(Failure::failed(format!(
                "the file size limit is {} bytes, but a node's files grow up to {wanted}; raise the limit \
                 (ulimit -Hf, LimitFSIZE)",
                bound.maximum.unwrap_or_default()
            )));
        }
        let _ = setrlimit(Resource::Fsize, Rlimit { current: bound.maximum, ..bound });
        // a process may always lift its own
    }
    Ok(())
}

/// Has the kernel give this process pages of the ordinary size alone. The allocator returns what is free for a second
/// and takes it back when it is needed; with huge pages the kernel then clears two mebibytes for a few kilobytes.
fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true); // not allowed: slower, not wrong
}

#[cfg(test)]
mod tests;
