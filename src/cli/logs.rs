//! `balsa logs`: prints the log files of the nodes of `balsa up`. It asks no node, so it also works after a crash.

use super::fault::DIR_ENV;
use super::local::{folder, ClusterDir};
use balsa_common::telemetry::listed;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::{signals, Common};
use clap::Args;
use serde_json::json;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(100);

/// Print the logs of the nodes of `balsa up`
#[derive(Debug, Args)]
#[command(after_help = "\
Prints DIR/nodeK/log, one node after the other. Without NODE, each line begins
with its node. A node of `balsa start` logs to its standard error instead.

Examples:
  balsa logs --tail 20 --follow
  balsa logs 2 | grep WARN")]
pub(super) struct LogsArgs {
    /// The node's id [default: all nodes]
    node: Option<u32>,
    /// Wait for new lines until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Start with the last N lines of each log
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<usize>,
    /// The cluster's directory
    #[arg(long, env = DIR_ENV, hide_env_values = true, value_name = "DIR")]
    #[arg(default_value = "./balsa-data", value_parser = folder())]
    dir: PathBuf,
}

struct Log {
    node: u32,
    path: PathBuf,
    /// The position after the last complete line that was read.
    position: u64,
}

impl Log {
    /// The lines that were completed since the last call, or the last `count_max` of them. The file is opened each
    /// time, because it may not exist yet, or may have been removed or truncated.
    fn new_lines(&mut self, count_max: usize) -> io::Result<VecDeque<Vec<u8>>> {
        let mut lines = VecDeque::new();
        let mut file = match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(lines),
            file => BufReader::new(file?),
        };
        if file.get_ref().metadata()?.len() < self.position {
            self.position = 0;
        }
        file.seek(SeekFrom::Start(self.position))?;
        loop {
            let mut line = Vec::new();
            let bytes = file.read_until(b'\n', &mut line)?;
            if line.pop() != Some(b'\n') {
                return Ok(lines);
            }
            self.position += bytes as u64;
            lines.push_back(line);
            if lines.len() > count_max {
                lines.pop_front();
            }
        }
    }
}

pub(super) async fn run(common: &Common, args: LogsArgs) -> Result<(), Failure> {
    let (cluster, dir) = (ClusterDir::existing(&args.dir)?, args.dir.display());
    if let Some(id) = args.node.filter(|id| !cluster.ids().contains(id)) {
        let ids = listed(cluster.ids());
        return Err(Failure::not_found(format!("node {id} is not in {dir}, which has the nodes {ids}")));
    }
    let ids = cluster.ids().filter(|id| args.node.is_none_or(|node| node == *id));
    let logs = Vec::from_iter(ids.map(|node| Log { node, path: cluster.log_file(node), position: 0 }));
    for Log { node, path, .. } in logs.iter().filter(|log| !log.path.exists()) {
        eprintln!("there is no {}: `balsa up` has not started node {node}", path.display());
    }
    signals::while_wanted(print(common.out(), logs, &args)).await
}

async fn print(mut out: Out, mut logs: Vec<Log>, args: &LogsArgs) -> Result<(), Failure> {
    let mut count_max = args.tail.unwrap_or(usize::MAX);
    loop {
        for log in &mut logs {
            let lines = log.new_lines(count_max);
            let lines =
                lines.map_err(|error| Failure::failed(format!("cannot read {}: {error}", log.path.display())))?;
            let prefix = if args.node.is_none() { format!("node{} | ", log.node) } else { String::new() };
            for line in lines {
                match out.is_json() {
                    true => out.json(&json!({"node": log.node, "line": String::from_utf8_lossy(&line)}))?,
                    false => out.bytes(&[prefix.as_bytes(), &line, b"\n"].concat())?,
                }
            }
        }
        out.flush()?;
        if !args.follow {
            return Ok(());
        }
        count_max = usize::MAX;
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::TempDir;
    use std::fs;

    #[test]
    fn each_line_is_read_once_when_it_is_complete_and_a_truncated_log_starts_again() {
        let dir = TempDir::new("logs");
        let mut log = Log { node: 1, path: dir.0.join("log"), position: 0 };
        assert!(log.new_lines(9).unwrap().is_empty(), "the file may come later");
        fs::create_dir_all(&dir.0).unwrap();
        let mut lines_after = |text: &str, count_max| {
            fs::write(&log.path, text).unwrap();
            Vec::from_iter(log.new_lines(count_max).unwrap().into_iter().map(|line| String::from_utf8(line).unwrap()))
        };
        assert_eq!(lines_after("a\nb\nc\nhal", 2), ["b", "c"]);
        assert_eq!(lines_after("a\nb\nc\nhalf\n", 9), ["half"]);
        assert_eq!(lines_after("new\n", 9), ["new"]);
    }
}
