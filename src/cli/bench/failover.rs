//! Measures how long appends stall when a leader is killed or hangs.
//!
//! The benchmark starts its own cluster in a temporary directory, so it never disturbs a cluster in use. Under a light
//! load it kills or freezes the leader, then measures the time until an append *sent* after the fault is acknowledged.

use super::{measure, Common, Failure};
use crate::local::{check_ports_of_new, folder, ClusterDir, Nodes};
use balsa_bench::append;
use balsa_client::{AppendConditions, Client, ClientOptions, NewTopic};
use balsa_common::clock::Clock;
use balsa_terminal::values;
use clap::Args;
use parking_lot::Mutex;
use serde_json::{json, Value};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(super) const HELP: &str = "\
Starts a temporary cluster under --dir and removes it afterwards. --servers is
ignored.

Examples:
  balsa bench failover --times 10
  balsa bench failover --freeze";

const TOPIC: &str = "failover";
const WAY_OUT: &str = "choose another --port";
/// Appends of the light load at a time.
const LANES: usize = 8;
/// Between two appends of a lane.
const PAUSE: Duration = Duration::from_millis(5);
/// How long no append may be acknowledged before the measurement is aborted.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Args)]
pub(super) struct FailoverArgs {
    /// Number of failovers
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = values::between::<u32>(1, 1_000))]
    times: u32,
    /// Freeze leaders (SIGSTOP) instead of killing them (SIGKILL)
    #[arg(long)]
    freeze: bool,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = values::between::<u32>(3, 9))]
    nodes: u32,
    /// Pause before each failover
    #[arg(long, default_value = "500ms", value_name = "TIME", value_parser = values::duration)]
    pause: Duration,
    /// Parent directory for the cluster's data [default: the system's temporary directory]
    #[arg(long, value_name = "DIR", value_parser = folder())]
    dir: Option<PathBuf>,
    /// The first node's client port
    #[arg(long, default_value_t = 7700, value_name = "PORT", value_parser = values::between::<u16>(1, 65_535))]
    port: u16,
}

/// The cluster's folder, gone when this is dropped.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0); // what is left lies where the system cleans up
    }
}

pub(super) async fn run(common: &Common, args: FailoverArgs) -> Result<(), Failure> {
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let folder = Folder(dir.join(format!("balsa-failover-{}", std::process::id())));
    check_ports_of_new(&folder.0, args.nodes, Some(args.port), WAY_OUT)?;
    let cluster = ClusterDir::open(&folder.0, Some(args.nodes), Some(args.port), args.nodes, false)?;
    let mut nodes = Nodes::of(&cluster);
    let result = measure(strike(&mut nodes, &args)).await;
    nodes.stop().await;
    report(&args, result?).map_or(Ok(()), |(json, text)| common.print(json, &text))
}

/// When the newest acknowledged append was sent, and when it was acknowledged.
type Newest = Arc<Mutex<Option<(Instant, Instant)>>>;

async fn strike(nodes: &mut Nodes<'_>, args: &FailoverArgs) -> Result<Vec<Duration>, Failure> {
    nodes.start_all_but(&[])?;
    nodes.wait_until_ready().await?;
    let client = Client::connect(nodes.cluster().servers(), ClientOptions::default())?;
    client.create_topic(TOPIC, &NewTopic::default()).await?;
    let newest = Newest::default();
    let mut lanes = JoinSet::new(); // they end when it is dropped
    for _ in 0..LANES {
        lanes.spawn(lane(client.clone(), newest.clone()));
    }
    let mut gaps = Vec::new();
    for _ in 0..args.times {
        after(&newest, Instant::now()).await?;
        tokio::time::sleep(args.pause).await;
        let topic = client.describe_topic(TOPIC).await?;
        let leader = topic.partitions.first().and_then(|partition| partition.leader.as_ref());
        let leader = leader.ok_or_else(|| Failure::failed("the partition has no leader"))?.node.0;
        if args.freeze {
            nodes.freeze(leader);
        } else {
            nodes.kill(leader);
        }
        let struck = Instant::now();
        let gap = after(&newest, struck).await.map(|acknowledged| acknowledged - struck);
        if args.freeze {
            nodes.thaw(leader);
        } else {
            nodes.start(leader)?;
        }
        gaps.push(gap?);
        nodes.wait_until_ready().await?;
    }
    Ok(gaps)
}

/// Waits for the acknowledgement of an append that was sent after `moment`. Returns when it came.
async fn after(newest: &Newest, moment: Instant) -> Result<Instant, Failure> {
    loop {
        let seen = *newest.lock();
        if let Some((_, acknowledged)) = seen.filter(|(sent, _)| *sent > moment) {
            return Ok(acknowledged);
        }
        if moment.elapsed() > TIMEOUT {
            let seconds = TIMEOUT.as_secs();
            return Err(Failure::failed(format!(
                "nothing was acknowledged within {seconds} s: is the machine overloaded?"
            )));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Appends one record after the other, for ever. What fails is not sent again: the next one counts.
async fn lane(client: Client, newest: Newest) {
    let clock = Clock::default();
    loop {
        let sent = Instant::now();
        let Ok(batch) = append::batch(1, b"under a light load", &clock) else { return };
        if client.append(TOPIC, 0, batch, &AppendConditions::default()).await.is_ok() {
            let mut newest = newest.lock();
            if newest.is_none_or(|(before, _)| before < sent) {
                *newest = Some((sent, Instant::now()));
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn report(args: &FailoverArgs, mut gaps: Vec<Duration>) -> Option<(Value, String)> {
    gaps.sort_unstable();
    let ms: Vec<f64> = gaps.iter().map(|gap| gap.as_secs_f64() * 1e3).collect();
    let (least, worst) = (ms.first()?, ms.last()?);
    let median = ms[ms.len() / 2];
    let blow = if args.freeze { "freeze" } else { "kill" };
    let json = json!({
        "bench": "failover", "blow": blow, "nodes": args.nodes, "times": args.times,
        "median_ms": median, "least_ms": least, "worst_ms": worst, "all_ms": ms,
    });
    let struck = if args.freeze { "frozen" } else { "killed" };
    let head = format!("failover: {} leaders of {} nodes {struck}", args.times, args.nodes);
    let gaps = format!("to the next acknowledgement, ms: median {median:.0}, least {least:.0}, worst {worst:.0}");
    Some((json, format!("{head}\n  {gaps}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_told_by_their_median_and_both_ends() {
        let args = FailoverArgs { times: 3, freeze: true, nodes: 5, pause: Duration::ZERO, dir: None, port: 1 };
        let (json, text) = report(&args, [500, 2_000, 250].map(Duration::from_millis).into()).unwrap();
        let expected = json!({
            "bench": "failover", "blow": "freeze", "nodes": 5, "times": 3,
            "median_ms": 500.0, "least_ms": 250.0, "worst_ms": 2_000.0, "all_ms": [250.0, 500.0, 2_000.0],
        });
        assert_eq!(json, expected);
        let gaps = "to the next acknowledgement, ms: median 500, least 250, worst 2000";
        assert_eq!(text, format!("failover: 3 leaders of 5 nodes frozen\n  {gaps}"));
    }

    #[tokio::test]
    async fn an_append_that_was_sent_before_the_blow_does_not_end_the_gap() {
        let (sent, ms) = (Instant::now(), Duration::from_millis(1));
        let newest = Arc::new(Mutex::new(Some((sent, sent + 5 * ms))));
        assert!(futures::poll!(std::pin::pin!(after(&newest, sent + ms))).is_pending());
        *newest.lock() = Some((sent + 2 * ms, sent + 9 * ms));
        assert_eq!(after(&newest, sent + ms).await.unwrap(), sent + 9 * ms);
    }
}
