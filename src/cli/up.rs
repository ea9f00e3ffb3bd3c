//! `balsa up`: runs a local cluster of real processes, in the foreground unless it is `detached`.
//!
//! It waits until the nodes are ready, prints commands to try, and stops the nodes on exit. A node that dies is
//! reported but not restarted, so the user can watch the failover. `--faults` injects failures (`local::faults`).

mod detached;
mod temporary;

use super::local::{check_ports_of_new, folder, ClusterDir, FaultArgs, Faults, Nodes, ADMINISTRATOR, PORT_DEFAULT};
use balsa_common::limits::NODES_MAX;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, quoted};
use balsa_terminal::{credentials, signals, values, Common};
use clap::Args;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const NODES_DEFAULT: u32 = 3;
const DIR_DEFAULT: &str = "./balsa-data";
/// What to do about a port in use.
const WAY_OUT: &str =
    "stop the process that uses the port, or choose another --port (and another --dir: an existing cluster keeps \
     its ports)";
const LOOK: Duration = Duration::from_millis(100);

/// Run a local cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Node K listens on 127.0.0.1, at PORT+(K-1)*10 for clients and at the next port
for peers. DIR/nodeK contains its configuration, data and log. Ctrl-C or `balsa
down` stops the cluster cleanly. Running the command again reuses the data and
any nodes that are still running. `balsa fault` injects faults.

Examples:
  balsa up
  balsa up --detach
  balsa up --temporary
  balsa up --secure
  balsa up --nodes 6 --zones 3
  balsa up --faults kill,freeze --seed 7
  balsa up --nodes 5 --dir /tmp/five --port 9000")]
pub(super) struct UpArgs {
    /// Run in the background until `balsa down`
    ///
    /// Returns once the nodes serve. Later messages, such as that a node has died, go to DIR/up.log. It excludes
    /// --temporary, --faults and --spread-leaders.
    #[arg(long, short, conflicts_with_all = ["temporary", "spread_leaders"])]
    #[arg(conflicts_with_all = ["faults", "seed", "fault_every", "fault_for"])]
    detach: bool,
    /// Number of nodes [default: 3, or as in DIR]
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, NODES_MAX as i64))]
    nodes: Option<u32>,
    /// Number of zones [default: none, or as in DIR]
    ///
    /// The nodes take the zones z1, z2 and so on in turn. The setting is saved in DIR.
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, NODES_MAX as i64))]
    zones: Option<u32>,
    /// The cluster's directory
    #[arg(long, value_name = "DIR", default_value = DIR_DEFAULT, value_parser = folder())]
    dir: PathBuf,
    /// First client port [default: 7400, or as in DIR]
    #[arg(long, value_name = "PORT", value_parser = values::between::<u16>(1, 65_535))]
    port: Option<u16>,
    /// Require TLS and turn access control on
    ///
    /// Creates a CA, certificates and an administrator. The setting is saved in DIR.
    #[arg(long)]
    secure: bool,
    /// Run a throwaway cluster for tests
    ///
    /// Picks free ports, and prints the addresses as one line of JSON once the cluster serves. The data is stored below
    /// TMPDIR, and is removed when this command or its parent process exits.
    #[arg(long, conflicts_with = "dir")]
    temporary: bool,
    /// Spread the leaders over the nodes
    ///
    /// Otherwise one node leads everything, which is faster on one machine. Node K listens for its peers on 127.0.0.K; on
    /// macOS, add those addresses to lo0 first.
    #[arg(long, requires = "temporary", conflicts_with = "port")]
    spread_leaders: bool,
    #[command(flatten)]
    faults: FaultArgs,
}

/// How the cluster continues once its nodes serve.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// With the seed of its random faults, if it has any.
    Foreground(Option<u64>),
    Detached,
}

pub(super) async fn run(common: &Common, args: UpArgs) -> Result<(), Failure> {
    if args.temporary {
        return temporary::run(common, &args).await;
    }
    let cluster = cluster_of(&args)?;
    let running = cluster.check_ports(WAY_OUT)?;
    if args.detach && !detached::is_background() {
        return detached::run(common, &cluster, &running).await;
    }
    let mut stop = std::pin::pin!(signals::stop_asked());
    let mut nodes = Nodes::with(&cluster, None, common.timeout);
    let living = async {
        match args.detach {
            true => detached::live(&mut nodes, &running, common).await,
            false => live(&mut nodes, &running, args.faults.faults(), common).await,
        }
    };
    let result = tokio::select! {
        biased;
        () = &mut stop => Ok(()),
        result = living => result,
    };
    nodes.stop().await;
    for id in cluster.running() {
        eprintln!("node {id} keeps running: another command started it");
    }
    result
}

/// The cluster in the folder, made if there is none.
fn cluster_of(args: &UpArgs) -> Result<ClusterDir, Failure> {
    args.faults.hold_nodes(args.nodes.unwrap_or(NODES_DEFAULT))?; // before a folder is made for them
    check_ports_of_new(&args.dir, args.nodes.unwrap_or(NODES_DEFAULT), args.port, WAY_OUT)?;
    let cluster = ClusterDir::open_in_zones(&args.dir, args.nodes, args.port, NODES_DEFAULT, args.secure, args.zones)?;
    args.faults.hold_nodes(cluster.nodes())?;
    Ok(cluster)
}

/// Starts the nodes that don't run yet, and watches over them until all are gone.
async fn live(nodes: &mut Nodes<'_>, running: &[u32], faults: Option<Faults>, common: &Common) -> Result<(), Failure> {
    let started = Instant::now();
    start(nodes, running).await?;
    let seed = faults.as_ref().map(|faults| faults.seed);
    let (json, text) = greeting(nodes.cluster(), &nodes.pids().collect(), started.elapsed(), Mode::Foreground(seed));
    common.print(json, &text)?;
    supervise(nodes, faults, common).await
}

async fn start(nodes: &mut Nodes<'_>, running: &[u32]) -> Result<(), Failure> {
    nodes.start_all_but(running)?;
    nodes.wait_until_ready().await?;
    nodes.cluster().finish_securing().await?;
    nodes.listen();
    Ok(())
}

async fn supervise(nodes: &mut Nodes<'_>, faults: Option<Faults>, common: &Common) -> Result<(), Failure> {
    if let Some(mut faults) = faults {
        faults.strike(nodes, common).await?;
    }
    while !nodes.are_gone() {
        nodes.supervise(LOOK).await;
    }
    Err(Failure::failed(format!(
        "all nodes started by this command have exited; their logs are in {}",
        nodes.cluster().logs()
    )))
}

fn description(cluster: &ClusterDir, started: &BTreeMap<u32, u32>, seed: Option<u64>) -> Value {
    let node = |id| {
        let mut node = json!({"id": id, "address": cluster.client_address(id), "pid": started.get(&id)});
        if let Some(zone) = cluster.zone(id) {
            node["zone"] = json!(zone);
        }
        node
    };
    let mut json = json!({ "nodes": Vec::from_iter(cluster.ids().map(node)) });
    if let Some(credentials) = cluster.credentials() {
        json["credentials"] = json!(credentials.display().to_string());
    }
    if let Some(seed) = seed {
        json["seed"] = json!(seed);
    }
    json
}

/// What is printed once the nodes serve. Those that somebody else started have no process id in `started`.
fn greeting(cluster: &ClusterDir, started: &BTreeMap<u32, u32>, took: Duration, mode: Mode) -> (Value, String) {
    let seed = if let Mode::Foreground(seed) = mode { seed } else { None };
    let (count, seconds, dir) = (cluster.nodes(), took.as_secs_f64(), cluster.dir().display());
    let mut lines = vec![format!("{} up after {seconds:.1} s, data in {dir}", counted(u64::from(count), "node"))];
    for id in cluster.ids() {
        let address = cluster.client_address(id);
        let zone = cluster.zone(id).map(|zone| format!("  zone {zone}")).unwrap_or_default();
        lines.push(match started.get(&id) {
            Some(pid) => format!("  node {id}  {address}{zone}  pid {pid}  log {}", cluster.log_file(id).display()),
            None => format!("  node {id}  {address}{zone}  already running"),
        });
    }
    lines.push(if mode == Mode::Detached { "\nTry:" } else { "\nTry in another terminal:" }.into());
    let credentials = cluster.credentials().map(|file| std::path::absolute(&file).unwrap_or(file));
    if let Some(file) = &credentials {
        lines.push(format!("  export {}={}", credentials::ENV, quoted(file)));
    } else if cluster.port() != PORT_DEFAULT {
        lines.push(format!("  export BALSA_SERVERS={}", cluster.servers().join(",")));
    }
    lines.push("  balsa topic create access --partitions 4".into());
    lines.push("  seq 100000 | balsa append access".into());
    lines.push("  balsa read access --follow".into());
    if let Some(pid) = started.values().next().filter(|_| seed.is_none()) {
        lines.push(format!("  balsa status --watch          and then: kill -9 {pid}"));
    }
    let scheme = if credentials.is_some() { "https" } else { "http" };
    lines.push(format!("A browser shows the cluster at {scheme}://{}/", cluster.client_address(cluster.ids().start)));
    lines.push("Kafka and etcd clients connect to the same addresses.".into());
    lines.extend(credentials.iter().flat_map(|file| lines_of_users(cluster, file)));
    lines.push(String::new());
    if let Some(seed) = seed {
        lines.push(format!("Injecting faults into one node at a time; --seed {seed} repeats their order."));
    }
    lines.push(match mode {
        Mode::Foreground(_) => "Ctrl-C stops the nodes cleanly; `balsa up` restarts them with their data.".into(),
        Mode::Detached => {
            let is_default = cluster.dir() == Path::new(DIR_DEFAULT);
            let dir = if is_default { String::new() } else { format!(" --dir {}", quoted(cluster.dir())) };
            format!("`balsa logs{dir}` prints the logs; `balsa down{dir}` stops the nodes and keeps their data.")
        }
    });
    (description(cluster, started, seed), lines.join("\n"))
}

fn lines_of_users(cluster: &ClusterDir, credentials: &Path) -> [String; 6] {
    let (server, ca) = (cluster.client_address(cluster.ids().start), quoted(&credentials.with_file_name("ca.pem")));
    [
        format!(
            "Clients must use TLS and authenticate. The credentials file has the password of {ADMINISTRATOR}, who \
         has all permissions:"
        ),
        "  balsa user add billing --password-file -".to_owned(),
        "  balsa grant billing read topic access group billing".to_owned(),
        format!("  etcdctl --endpoints https://{server} --cacert {ca} --user {ADMINISTRATOR} get --prefix /"),
        format!("  kcat -b {server} -X security.protocol=SASL_SSL -X ssl.ca.location={ca} \\"),
        "    -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=billing -X sasl.password=PASSWORD -C -t access"
            .to_owned(),
    ]
}

#[cfg(test)]
mod tests;
