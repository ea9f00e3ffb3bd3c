//! `balsa up`: a local cluster of real processes, in the foreground.
//!
//! It waits until the nodes serve, prints what to try, and stops the nodes when it is stopped. A node that dies is
//! reported and not started again, so that one can see how the others take it. With `--faults` it strikes at the nodes
//! itself (`local::faults`).

use super::exit::Failure;
use super::local::{check_ports_of_new, folder, ClusterDir, FaultArgs, Faults, Nodes, ADMINISTRATOR, PORT_DEFAULT};
use super::output::{counted, Out};
use super::{credentials, signals, Common};
use crate::common::limits::NODES_MAX;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const NODES_DEFAULT: u32 = 3;
/// What to do about a port in use.
const WAY_OUT: &str =
    "stop what listens there, or choose another --port (a folder keeps its ports: with another --dir)";
const LOOK: Duration = Duration::from_millis(100);

/// Run a cluster on this machine, in the foreground; Ctrl-C stops it cleanly
#[derive(Debug, Args)]
#[command(after_help = "\
Node k listens for clients on port+(k-1)*10 and for the other nodes on the port above, on 127.0.0.1 only. Its settings,
data and log lie in DIR/nodeK. Run again in the same folder, it goes on with what is there, nodes that run already included.

Examples:
  balsa up
  balsa up --secure
  balsa up --faults kill,freeze --seed 7
  balsa up --nodes 5 --dir /tmp/five --port 9000")]
pub(super) struct UpArgs {
    /// How many nodes [default: 3, or as many as DIR holds]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=NODES_MAX as i64))]
    nodes: Option<u32>,
    /// Where everything lies
    #[arg(long, value_name = "DIR", default_value = "./balsa-data", value_parser = folder())]
    dir: PathBuf,
    /// The first node's port for clients [default: 7400, or as DIR says]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Make an authority, certificates and an administrator, take TLS alone, and switch rights on; DIR stays so
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    faults: FaultArgs,
}

pub(super) async fn run(common: &Common, args: UpArgs) -> Result<(), Failure> {
    args.faults.hold_nodes(args.nodes.unwrap_or(NODES_DEFAULT))?; // before a folder is made for them
    check_ports_of_new(&args.dir, args.nodes.unwrap_or(NODES_DEFAULT), args.port, WAY_OUT)?;
    let cluster = ClusterDir::open(&args.dir, args.nodes, args.port, NODES_DEFAULT, args.secure)?;
    args.faults.hold_nodes(cluster.nodes())?;
    let running = cluster.check_ports(WAY_OUT)?;
    let mut stop = std::pin::pin!(signals::stop_asked());
    let mut nodes = Nodes::of(&cluster);
    let result = tokio::select! {
        biased;
        () = &mut stop => Ok(()),
        result = live(&mut nodes, &running, args.faults.faults(), common) => result,
    };
    nodes.stop().await;
    for id in cluster.running() {
        eprintln!("node {id} goes on: another command started it");
    }
    result
}

/// Starts the nodes that don't run yet, and watches over them until all are gone.
async fn live(nodes: &mut Nodes<'_>, running: &[u32], faults: Option<Faults>, common: &Common) -> Result<(), Failure> {
    let started = Instant::now();
    nodes.start_all_but(running)?;
    nodes.wait_until_ready().await?;
    nodes.cluster().finish_securing().await?;
    tell(nodes, common, started.elapsed(), faults.as_ref().map(|faults| faults.seed))?;
    if let Some(mut faults) = faults {
        faults.strike(nodes, common).await?;
    }
    while !nodes.are_gone() {
        tokio::time::sleep(LOOK).await;
        nodes.report_deaths();
    }
    Err(Failure::failed(format!("all nodes that it started are gone; their logs are in {}", nodes.cluster().logs())))
}

fn tell(nodes: &Nodes<'_>, common: &Common, took: Duration, seed: Option<u64>) -> Result<(), Failure> {
    let mut out = common.out();
    let cluster = nodes.cluster();
    // Nodes that somebody else started have no process id here.
    let started: BTreeMap<u32, u32> = nodes.pids().collect();
    let ids = cluster.ids().map(|id| (id, started.get(&id)));
    if out.is_json() {
        let nodes: Vec<_> =
            ids.map(|(id, pid)| json!({"id": id, "address": cluster.client_address(id), "pid": pid})).collect();
        let mut told = json!({ "nodes": nodes });
        if let Some(credentials) = cluster.credentials() {
            told["credentials"] = json!(credentials);
        }
        if let Some(seed) = seed {
            told["seed"] = json!(seed);
        }
        out.json(&told)?;
        return Ok(out.flush()?);
    }
    let (count, seconds, dir) = (cluster.nodes(), took.as_secs_f64(), cluster.dir().display());
    out.line(&format!("{} up after {seconds:.1} s, data in {dir}", counted(u64::from(count), "node")))?;
    for (id, pid) in ids {
        let address = cluster.client_address(id);
        out.line(&match pid {
            Some(pid) => format!("  node {id}  {address}  pid {pid}  log {}", cluster.log_file(id).display()),
            None => format!("  node {id}  {address}  ran already"),
        })?;
    }
    out.line("")?;
    out.line("Try in another terminal:")?;
    let credentials = cluster.credentials().map(|file| std::path::absolute(&file).unwrap_or(file));
    if let Some(file) = &credentials {
        out.line(&format!("  export {}={}", credentials::ENV, quoted(file)))?;
    } else if cluster.port() != PORT_DEFAULT {
        out.line(&format!("  export BALSA_SERVERS={}", cluster.servers().join(",")))?;
    }
    out.line("  balsa topic create access --partitions 4")?;
    out.line("  seq 100000 | balsa append access")?;
    out.line("  balsa read access --follow")?;
    if let Some(pid) = started.values().next().filter(|_| seed.is_none()) {
        out.line(&format!("  balsa status --watch          and then: kill -9 {pid}"))?;
    }
    let scheme = if credentials.is_some() { "https" } else { "http" };
    out.line(&format!("A browser shows the cluster at {scheme}://{}/", cluster.client_address(cluster.ids().start)))?;
    out.line("Clients of Kafka and etcd find the cluster at the same addresses.")?;
    if let Some(file) = &credentials {
        tell_of_users(&mut out, cluster, file)?;
    }
    out.line("")?;
    if let Some(seed) = seed {
        out.line(&format!("Faults strike at one node after the other; --seed {seed} repeats their order."))?;
    }
    out.line("Ctrl-C stops the nodes cleanly; `balsa up` goes on with their data.")?;
    Ok(out.flush()?)
}

fn tell_of_users(out: &mut Out, cluster: &ClusterDir, credentials: &Path) -> Result<(), Failure> {
    let (server, ca) = (cluster.client_address(cluster.ids().start), quoted(&credentials.with_file_name("ca.pem")));
    let lines = [
        format!("They come by TLS, as users. That file has the password of {ADMINISTRATOR}, who may do everything:"),
        "  balsa user add billing --password-file -".to_owned(),
        "  balsa grant billing read topic access group billing".to_owned(),
        format!("  etcdctl --endpoints https://{server} --cacert {ca} --user {ADMINISTRATOR} get --prefix /"),
        format!("  kcat -b {server} -X security.protocol=SASL_SSL -X ssl.ca.location={ca} \\"),
        "    -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=billing -X sasl.password=PASSWORD -C -t access"
            .to_owned(),
    ];
    Ok(lines.iter().try_for_each(|line| out.line(line))?)
}

/// A path as a shell takes it.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => text,
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_where_a_shell_would_change_it() {
        let quoted = ["/a-1/b_c.toml", "/a b", "/$a", "/it's"].map(|path| quoted(Path::new(path)));
        assert_eq!(quoted, ["/a-1/b_c.toml", "'/a b'", "'/$a'", r"'/it'\''s'"]);
    }
}
