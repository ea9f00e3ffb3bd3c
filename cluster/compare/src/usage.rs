//! What a load costs, as `/proc` counts it: the servers' CPU time, memory and disk writes, and the client's CPU time.

use crate::failure::Failure;
use std::fs;
use std::time::Duration;

/// Totals since the processes started, or the difference between two such readings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub server_cpu: Duration,
    /// A write to the page cache counts when it dirties a page, so a server that never syncs is counted too.
    pub server_written_bytes: u64,
    pub client_cpu: Duration,
}

impl Usage {
    pub fn since(self, before: Usage) -> Usage {
        Usage {
            server_cpu: self.server_cpu.saturating_sub(before.server_cpu),
            server_written_bytes: self.server_written_bytes.saturating_sub(before.server_written_bytes),
            client_cpu: self.client_cpu.saturating_sub(before.client_cpu),
        }
    }
}

/// Reads the usage of some processes. One that has exited counts as zero.
#[derive(Clone, Debug)]
pub struct Probe {
    servers: Vec<u32>,
    clients: Vec<u32>,
}

impl Probe {
    /// The client is this process, with the children that it has waited for.
    pub fn new(servers: Vec<u32>) -> Probe {
        Probe { servers, clients: vec![std::process::id()] }
    }

    /// Also counts a client that still runs when the probe is read.
    pub fn with_client(mut self, pid: Option<u32>) -> Probe {
        self.clients.extend(pid);
        self
    }

    pub fn read(&self) -> Usage {
        Usage {
            server_cpu: cpu_time(&self.servers),
            server_written_bytes: sum(&self.servers, "io", parse_io),
            client_cpu: cpu_time(&self.clients),
        }
    }

    /// The share of one core that the servers use together, from now on for this long.
    pub async fn cores_during(&self, length: Duration) -> f64 {
        let before = self.read();
        tokio::time::sleep(length).await;
        self.read().since(before).server_cpu.div_duration_f64(length)
    }

    /// The resident memory of each server.
    ///
    /// # Errors
    /// `Failed` if one has exited.
    pub fn resident_mib(&self) -> Result<Vec<f64>, Failure> {
        self.servers.iter().map(|pid| memory_mib(*pid, "VmRSS:")).collect()
    }

    /// The highest resident memory of any server, with mapped files, since its start or `reset_peak`.
    ///
    /// # Errors
    /// `Failed` if one has exited.
    pub fn peak_mib(&self) -> Result<f64, Failure> {
        self.servers.iter().try_fold(0.0, |peak, pid| Ok(memory_mib(*pid, "VmHWM:")?.max(peak)))
    }

    /// # Errors
    /// `Io`.
    pub fn reset_peak(&self) -> Result<(), Failure> {
        let reset = |pid| fs::write(format!("/proc/{pid}/clear_refs"), "5");
        self.servers.iter().try_for_each(reset).map_err(Failure::io("reset a server's peak memory"))
    }
}

fn memory_mib(pid: u32, field: &str) -> Result<f64, Failure> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB")?.trim().parse::<f64>().ok());
    kib.map(|kib| kib / 1024.0).ok_or_else(|| Failure::Failed(format!("the server with pid {pid} has exited")))
}

fn cpu_time(pids: &[u32]) -> Duration {
    let ticks = sum(pids, "stat", parse_stat);
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

fn sum(pids: &[u32], file: &str, parse: fn(&str) -> Option<u64>) -> u64 {
    pids.iter().filter_map(|pid| parse(&fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?)).sum()
}

/// User and system ticks of the process and of the children that it has waited for.
fn parse_stat(line: &str) -> Option<u64> {
    // The name in parentheses may contain blanks and parentheses; nothing after it does.
    let (_, rest) = line.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    (11..15).map(|at| fields.get(at)?.parse::<u64>().ok()).sum()
}

fn parse_io(text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let line = "42 (a) b (c)) S 7 42 42 0 -1 4194304 500 0 0 0 11 22 33 44 20 0 1 0 100 0 0";
        assert_eq!(parse_stat(line), Some(110));
    }

    #[test]
    fn writes_to_sockets_are_not_disk_writes() {
        let text =
            "rchar: 1\nwchar: 900\nsyscr: 3\nsyscw: 4\nread_bytes: 5\nwrite_bytes: 60\ncancelled_write_bytes: 7\n";
        assert_eq!(parse_io(text), Some(60));
    }
}
