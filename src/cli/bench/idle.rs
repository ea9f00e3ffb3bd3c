//! Measures the resource usage of idle nodes.

use balsa_bench::measured::NodesUsage;
use balsa_common::ids::NodeId;
use balsa_common::usage::Usage;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted, Table};
use balsa_terminal::{values, Common};
use clap::Args;
use serde_json::{json, Value};
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub(super) struct IdleArgs {
    /// How long to measure
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = values::duration)]
    duration: Duration,
}

pub(super) async fn run(common: &Common, args: IdleArgs) -> Result<(), Failure> {
    let client = common.client()?;
    let partitions = client.status(false).await?.partitions.len();
    let before = NodesUsage::ask(&client).await?;
    tokio::time::sleep(args.duration).await;
    let used = NodesUsage::ask(&client).await?.since(&before);
    let used = used.ok_or_else(|| {
        Failure::failed("a node did not report its resource usage: it is down, has restarted, or does not run on Linux")
    })?;
    let (json, text) = report(&used, partitions, args.duration.as_secs_f64());
    common.print(json, &text)
}

fn report(used: &[(NodeId, Usage)], partitions: usize, seconds: f64) -> (Value, String) {
    let share = |cpu_us: u64| cpu_us as f64 / 1e4 / seconds;
    let total = share(used.iter().map(|(_, used)| used.cpu_us).sum());
    let (mut table, mut nodes) = (Table::new(&["NODE", "CPU OF ONE CORE", "RESIDENT", "WRITTEN"]), Vec::new());
    for (node, used) in used {
        let (cpu, resident, written) = (share(used.cpu_us), used.resident_bytes, used.written_bytes);
        table.row(&[node, &format!("{cpu:.2} %"), &bytes_text(resident), &bytes_text(written)]);
        nodes.push(json!({"id": node.0, "cpu_percent": cpu, "resident_bytes": resident, "written_bytes": written}));
    }
    let json =
        json!({"bench": "idle", "seconds": seconds, "partitions": partitions, "cpu_percent": total, "nodes": nodes});
    let head = format!("idle: {}, {seconds} s", counted(partitions as u64, "partition"));
    (json, format!("{head}\n{}\nall nodes together: {total:.2} % of one core", table.text()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_told_in_hundredths_of_one_core() {
        let used = [(1, 100_000), (2, 300_000)]
            .map(|(id, cpu_us)| (NodeId(id), Usage { cpu_us, resident_bytes: 7_000, written_bytes: 9 }));
        let (json, text) = report(&used, 5, 2.0);
        assert_eq!(json["cpu_percent"], 20.0);
        assert_eq!(
            json["nodes"][1],
            json!({"id": 2, "cpu_percent": 15.0, "resident_bytes": 7_000, "written_bytes": 9})
        );
        let expected = "\
idle: 5 partitions, 2 s
NODE  CPU OF ONE CORE  RESIDENT  WRITTEN
   1  5.00 %           7.0 kB    9 B
   2  15.00 %          7.0 kB    9 B
all nodes together: 20.00 % of one core";
        assert_eq!(text, expected);
    }
}
