//! The runs of one index, in a directory of their own. A run is named for its offsets and its merges.
//!
//! A crash may leave a run unfinished, or both a merged run and its parts. Opening takes the runs that follow each other
//! without a gap, and deletes all others. What they covered is indexed again.

use super::run::{RunReader, RunWriter};
use super::{Coverage, Run, Table};
use crate::disk::Disk;
use balsa_common::ids::Offset;
use std::cmp::Reverse;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Cheap to clone.
#[derive(Clone)]
pub struct IndexDir {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    /// A hash of all that tells this index from any other. Each run stores it.
    pub owner: u64,
}

impl IndexDir {
    /// The intact runs that cover a log from `start` on, as far as there are any.
    ///
    /// # Errors
    /// If the directory cannot be created, listed or cleaned.
    pub async fn open(&self, start: Offset) -> io::Result<Vec<Arc<Run>>> {
        self.disk.create_dir_all(&self.path).await?;
        let (mut intact, mut chosen) = (Vec::new(), Vec::<Arc<Run>>::new());
        for path in self.disk.list(&self.path).await? {
            match Run::open(&*self.disk, &path, self.owner).await {
                Ok(run) => intact.push(run),
                Err(_) => self.disk.remove(&path).await?,
            }
        }
        intact.sort_by_key(|run| (run.coverage.offsets.start, Reverse((run.coverage.offsets.end, run.merges))));
        for run in intact {
            let first = run.coverage.offsets.start;
            match chosen.last().map_or(first <= start, |last| first == last.coverage.offsets.end) {
                true => chosen.push(Arc::new(run)),
                false => self.remove(&run).await?,
            }
        }
        Ok(chosen)
    }

    /// A search that is reading the run may fail.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn remove(&self, run: &Run) -> io::Result<()> {
        self.disk.remove(&run.path).await
    }

    async fn create(&self, coverage: &Coverage, merges: u64, hashes: u64) -> io::Result<RunWriter> {
        let path =
            self.path.join(format!("{:020}-{:020}-{merges}.keys", coverage.offsets.start.0, coverage.offsets.end.0));
        self.disk.create_dir_all(&self.path).await?; // somebody may have deleted it to free space
        let _ = self.disk.remove(&path).await; // an earlier attempt may have found the disk full
        RunWriter::create(&*self.disk, path, hashes).await
    }

    /// Writes a table as a run. It computes for some milliseconds.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn write(&self, table: &Table) -> io::Result<Run> {
        let mut entries = table.entries().to_vec();
        entries.sort_unstable();
        let hashes = entries.chunk_by(|one, next| one.0 == next.0).count();
        let mut writer = self.create(&table.coverage, 0, hashes as u64).await?;
        for entry in entries {
            if writer.add(entry) {
                writer.flush().await?;
            }
        }
        writer.finish(self.owner, table.coverage.clone(), 0).await
    }

    /// Writes one run with the entries of these that have records. The runs must follow each other, and stay as they are.
    ///
    /// # Errors
    /// Those of the disk, and `InvalidData` if a run is damaged.
    pub async fn merge(&self, runs: &[Arc<Run>], has_record: impl Fn(Offset) -> bool) -> io::Result<Run> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { panic!("there is no run to merge") };
        let offsets = first.coverage.offsets.start..last.coverage.offsets.end;
        let coverage = Coverage { offsets, ..last.coverage.clone() };
        let merges = runs.iter().map(|run| run.merges).max().unwrap_or(0) + 1;
        let mut writer = self.create(&coverage, merges, runs.iter().map(|run| run.hashes).sum()).await?;
        let mut readers = Vec::from_iter(runs.iter().map(|run| RunReader::new(run)));
        for reader in &mut readers {
            reader.refill().await?;
        }
        loop {
            let unfinished = readers.iter_mut().filter(|reader| !reader.unread.is_empty());
            let Some(reader) = unfinished.min_by_key(|reader| reader.unread.last().copied()) else { break };
            let entry = reader.unread.pop().filter(|(_, offset)| has_record(*offset));
            if reader.unread.is_empty() {
                reader.refill().await?;
            }
            if entry.is_some_and(|entry| writer.add(entry)) {
                writer.flush().await?;
            }
        }
        writer.finish(self.owner, coverage, merges).await
    }
}
