//! `balsa up --temporary`: a throwaway cluster for an application's tests. Its standard output is always JSON.

use super::{description, start, supervise, UpArgs, NODES_DEFAULT};
use crate::fault;
use crate::local::temporary::{parent_exit, ReservedPorts, TemporaryDir};
use crate::local::{check_ports_of_new, ClusterDir, Faults, Nodes};
use balsa_terminal::credentials::{self, Credentials};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{quoted, stderr_is_terminal, Format};
use balsa_terminal::{signals, Common};
use serde_json::{json, Value};
use std::fs;

/// How many of each log's last lines a failure shows.
const LOG_LINES: usize = 5;

pub(super) async fn run(common: &Common, args: &UpArgs) -> Result<(), Failure> {
    let parent_exit = parent_exit()?;
    let count = args.nodes.unwrap_or(NODES_DEFAULT);
    args.faults.hold_nodes(count)?;
    let (dir, mut ports) = (TemporaryDir::create(count)?, ReservedPorts::default());
    let cluster = match args.port {
        None => ClusterDir::create(&dir.path, &ports.reserve(count, args.spread_leaders)?, args.secure, args.zones)?,
        port => {
            check_ports_of_new(&dir.path, count, port, "omit --port to use free ports")?;
            ClusterDir::open_in_zones(&dir.path, None, port, count, args.secure, args.zones)?
        }
    };
    // Dropping the nodes kills them. Their data is not worth a clean shutdown.
    let mut nodes = Nodes::with(&cluster, Some(&dir), common.timeout);
    let common = Common { output: Format::Json, ..common.clone() };
    tokio::select! {
        biased;
        () = signals::stop_asked() => Ok(()),
        () = parent_exit => Ok(()),
        result = live(&mut nodes, args.faults.faults(), &common) => result.map_err(|failure| with_logs(failure, &cluster)),
    }
}

async fn live(nodes: &mut Nodes<'_>, faults: Option<Faults>, common: &Common) -> Result<(), Failure> {
    start(nodes, &[]).await?;
    common.print(addresses(nodes, faults.as_ref().map(|faults| faults.seed))?, "")?;
    if stderr_is_terminal() {
        let cluster = nodes.cluster();
        let servers = match cluster.credentials() {
            Some(file) => format!("{}={}", credentials::ENV, quoted(&file)),
            None => format!("BALSA_SERVERS={}", cluster.servers().join(",")),
        };
        eprintln!("In another terminal:\n  export {servers} {}={}", fault::DIR_ENV, quoted(cluster.dir()));
        eprintln!("Ctrl-C stops the cluster and removes its data.");
    }
    supervise(nodes, faults, common).await
}

/// The addresses, in the form that each kind of client takes.
fn addresses(nodes: &Nodes<'_>, seed: Option<u64>) -> Result<Value, Failure> {
    let cluster = nodes.cluster();
    let mut json = description(cluster, &nodes.pids().collect(), seed);
    let scheme = if cluster.credentials().is_some() { "https" } else { "http" };
    let urls = Vec::from_iter(cluster.servers().iter().map(|server| format!("{scheme}://{server}")));
    json["bootstrap_servers"] = json!(cluster.servers().join(","));
    json["schema_registry_url"] = json!(urls[0]);
    json["schema_registry_urls"] = json!(urls);
    json["etcd_endpoints"] = json!(urls);
    json["dir"] = json!(cluster.dir().display().to_string());
    if let Some(file) = cluster.credentials() {
        let Credentials { user, password, tls_ca, .. } = Credentials::read(&file)?;
        json["ca_file"] = json!(tls_ca.map(|file| file.display().to_string()));
        json["user"] = json!(user);
        json["password"] = json!(password);
    }
    Ok(json)
}

/// Adds the end of each log, because the logs are about to be removed.
fn with_logs(failure: Failure, cluster: &ClusterDir) -> Failure {
    if failure.message().is_empty() {
        return failure;
    }
    let mut failure = failure.advised("the logs are removed with the cluster; their last lines were:");
    for id in cluster.ids() {
        let log = fs::read_to_string(cluster.log_file(id)).unwrap_or_default();
        for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)) {
            failure = failure.advised(&format!("node {id}: {line}"));
        }
    }
    failure
}
