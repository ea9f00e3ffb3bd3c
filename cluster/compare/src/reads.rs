//! How fast one consumer reads a partition from the disk, beside the disk alone.
//!
//! Both read the same kind of file, one after the other, and each time the page cache has forgotten it.

use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::Ground;
use crate::outcome::{Outcome, Reads};
use crate::peers::{Balsa, Peer};
use rustix::fs::{fadvise, Advice};
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const RECORD_BYTES: [usize; 2] = [1_024, 100];
const BATCH: usize = 100;
/// How long what was written last may take to get into segments, and the disk to have rest.
const REST: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 1 << 20;

/// Writes a topic for each size of records, and reads it in turns from its files and through Balsa.
///
/// # Errors
/// The disk's or Balsa's.
pub async fn measure(
    options: &Options,
    ground: &Ground,
    balsa: &mut Balsa,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    for record_bytes in RECORD_BYTES {
        eprintln!("reads of {record_bytes} B records: starting three nodes, and writing for {} s", options.seconds);
        balsa.start(ground).await?;
        let topic = format!("reads-{record_bytes}");
        balsa.fill(&topic, record_bytes, BATCH, options.seconds).await?;
        tokio::time::sleep(REST).await;
        let logs = balsa.largest_logs()?;
        outcome.reads.push(Reads { record_bytes, rounds: Vec::new() });
        for number in 0..options.rounds {
            forget(&logs)?;
            let disk = timed(|| read_files(&logs[0]))?;
            forget(&logs)?;
            let balsa = balsa.read(&topic).await?;
            let gb = |bytes_per_s: f64| format!("{:.2}", bytes_per_s / 1e9);
            let of = options.rounds;
            eprintln!("  {}/{of}: disk {} GB/s, Balsa {}", number + 1, gb(disk), gb(balsa));
            if let Some(reads) = outcome.reads.last_mut() {
                reads.rounds.push([disk, balsa]);
            }
        }
        balsa.stop();
        ground.clear(balsa.key());
    }
    Ok(())
}

/// Bytes a second of what returns how many it was.
fn timed(read: impl FnOnce() -> Result<u64, Failure>) -> Result<f64, Failure> {
    let began = Instant::now();
    Ok(read()? as f64 / began.elapsed().as_secs_f64())
}

fn read_files(paths: &[PathBuf]) -> Result<u64, Failure> {
    let (mut buffer, mut bytes) = (vec![0; READ_BYTES], 0);
    for path in paths {
        let mut file = File::open(path).map_err(Failure::io("read a segment"))?;
        loop {
            match file.read(&mut buffer).map_err(Failure::io("read a segment"))? {
                0 => break,
                count => bytes += count as u64,
            }
        }
    }
    Ok(bytes)
}

/// Has the page cache drop what it holds of these files. They were written past it, so nothing there waits for the
/// disk.
fn forget(logs: &[Vec<PathBuf>]) -> Result<(), Failure> {
    for path in logs.iter().flatten() {
        let file = File::open(path).map_err(Failure::io("open a segment"))?;
        file.sync_data().map_err(Failure::io("sync a segment"))?;
        fadvise(&file, 0, None, Advice::DontNeed).map_err(|error| Failure::of("fadvise", error))?;
    }
    Ok(())
}
