//! The two files that detect a rolled-back directory (`peers::sequences`) and keep it out of the cluster.
//!
//! Both are in the journal's directory, so they are copied, restored and replaced together with the journal that they
//! describe.
//!
//! | file | what it holds |
//! |---|---|
//! | `SEQUENCES` | the journal's last runs, and what each peer has reported |
//! | `ROLLED_BACK` | a peer's report that the journal lacks acknowledged writes; it then counts as damaged |

use balsa_peers::Sequences;
use balsa_storage::disk::{self, Disk};
use balsa_storage::journal::JournalError;
use bytes::Bytes;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::Arc;
use std::time::Duration;

const SEQUENCES: &str = "SEQUENCES";
const ROLLED_BACK: &str = "ROLLED_BACK";
const BYTES_MAX: u64 = 1 << 20;
/// After a crash of all nodes, a copy that lacks less than this time may pass.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Keeps the file `SEQUENCES` up to date.
pub(super) struct SequencesFile {
    pub sequences: Arc<Sequences>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    saved: Bytes,
}

impl SequencesFile {
    /// Begins the run `id` of a journal that was just opened in `dir`, and has `synced` so many group commits.
    pub async fn open(disk: Arc<dyn Disk>, dir: &Path, id: u64, synced: Arc<AtomicU64>) -> SequencesFile {
        let path = dir.join(SEQUENCES);
        let stored = disk::read_file(&*disk, &path, BYTES_MAX).await.unwrap_or_default();
        let sequences = Arc::new(Sequences::resume(&stored, id, synced));
        let mut file = SequencesFile { sequences, disk, path, saved: Bytes::new() };
        file.save().await;
        file
    }

    /// Writes the file if anything has changed. The node serves without it, as it must on a full disk.
    pub async fn save(&mut self) {
        let content = self.sequences.encode();
        if content != self.saved && disk::replace_file(&*self.disk, &self.path, content.clone()).await.is_ok() {
            self.saved = content;
            self.sequences.saved();
        }
    }

    pub(crate) async fn keep_saved(&mut self) -> Infallible {
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            self.save().await;
        }
    }
}

/// Marks a journal as rolled back; durable when this returns.
pub(super) async fn mark(disk: &dyn Disk, journal: &Path, reason: &str) -> io::Result<()> {
    disk::replace_file(disk, &journal.join(ROLLED_BACK), format!("{reason}\n").into()).await
}

/// Why a journal is marked; `None` if it is not.
///
/// # Errors
/// If its folder is there, and can't be listed.
pub async fn reason(disk: &dyn Disk, journal: &Path) -> Result<Option<String>, JournalError> {
    let path = journal.join(ROLLED_BACK);
    match disk.list(journal).await {
        Ok(names) if names.contains(&path) => {
            let text = disk::read_file(disk, &path, BYTES_MAX).await.unwrap_or_default();
            Ok(Some(String::from_utf8_lossy(&text).trim().to_owned()))
        }
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(JournalError::Io { action: "list", path: journal.to_owned(), source })
        }
        _ => Ok(None),
    }
}
