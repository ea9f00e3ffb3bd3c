//! Reads a journal directory for offline tools. It is read-only, works on damaged journals, and reports where the
//! damage is.

use super::error::JournalError;
use super::files::{read_mark, slot_of, IdentityFile};
use super::format::{Boundary, FileHeader, Salt};
use super::scan::{scan_file, GroupCommit};
use crate::disk::{Disk, Lane, OpenMode};
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inspection {
    /// What the newer whole copy of the identity says; `None` if there is none.
    pub identity: Option<IdentityFile>,
    /// The newest mark; `None` if neither is whole.
    pub marked: Option<Boundary>,
    /// The journal files, in the order of their epochs; those without a valid header come first.
    pub files: Vec<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileReport {
    pub path: PathBuf,
    /// Its header, or what is wrong with it.
    pub header: Result<FileHeader, &'static str>,
    /// Whether the identity names it, in this life.
    pub named: bool,
    pub group_commits: Vec<GroupCommit>,
    /// Where the whole group commits end.
    pub end: u64,
    pub status: FileStatus,
}

/// How a file's group commits end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileStatus {
    /// Without traces of another group commit.
    Whole,
    /// With a group commit that is not whole; nothing proves that it was ever synced.
    Torn { sequence: u64, reason: String },
    /// Damaged: more was synced.
    Damaged {
        reason: String,
        /// Through where it was synced at least.
        synced: Boundary,
    },
    /// It can't be read as a journal file.
    Unreadable,
}

/// Looks at a journal's directory.
///
/// # Errors
/// What the disk said; damage is not an error here.
pub async fn inspect(disk: &dyn Disk, dir: &Path) -> Result<Inspection, JournalError> {
    let identity = match IdentityFile::read(disk, dir).await {
        Ok((identity, _)) => Some(identity),
        Err(JournalError::Missing { .. } | JournalError::Corrupt(_)) => None,
        Err(error) => return Err(error),
    };
    let marked = match &identity {
        Some(identity) => read_mark(disk, dir, identity.owner).await,
        None => None,
    };
    let paths = disk.list(dir).await.map_err(JournalError::io("list", dir))?;
    let mut files = Vec::new();
    for path in paths.into_iter().filter(|path| slot_of(path).is_some()) {
        let header = read_header(disk, &path).await?;
        files.push((header.map_or(0, |header| header.epoch), path));
    }
    files.sort();
    let files = files.into_iter().map(|(_, path)| path).collect();
    Ok(Inspection { identity, marked, files })
}

async fn read_header(disk: &dyn Disk, path: &Path) -> Result<Result<FileHeader, &'static str>, JournalError> {
    let io = |action| JournalError::io(action, path);
    let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(io("open"))?;
    let block = file.read_at(0, super::format::GROUP_COMMITS_START as usize).await.map_err(io("read"))?;
    Ok(FileHeader::decode_block(&block))
}

impl Inspection {
    /// Reads one of the files, whole.
    ///
    /// # Errors
    /// What the disk said.
    pub async fn read_file(&self, disk: &dyn Disk, path: &Path) -> Result<FileReport, JournalError> {
        let header = match read_header(disk, path).await? {
            Ok(header) => header,
            Err(reason) => {
                let (path, status) = (path.to_owned(), FileStatus::Unreadable);
                let report =
                    FileReport { path, header: Err(reason), named: false, group_commits: Vec::new(), end: 0, status };
                return Ok(report);
            }
        };
        let io = |action| JournalError::io(action, path);
        let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(io("open"))?;
        let len = file.len().await.map_err(io("examine"))?;
        let bytes = file.read_at(0, len as usize).await.map_err(io("read"))?;
        let scan = scan_file(Salt::new(header.incarnation, header.epoch), header.epoch, &bytes);
        let reason = scan.defect.as_ref().map(|defect| format!("{} at position {}", defect.reason, defect.position));
        let status = match (self.synced_beyond(&header, scan.end, scan.proof), scan.torn, reason) {
            (Some(synced), _, reason) => FileStatus::Damaged { reason: reason.unwrap_or_default(), synced },
            (None, Some(sequence), Some(reason)) => FileStatus::Torn { sequence, reason },
            _ => FileStatus::Whole,
        };
        let named = self.identity.as_ref().is_some_and(|identity| {
            identity.files.iter().any(|file| file.slot == header.slot && file.epoch == header.epoch)
        });
        let group_commits = scan.group_commits;
        Ok(FileReport { path: path.to_owned(), header: Ok(header), named, group_commits, end: scan.end, status })
    }

    /// A boundary beyond `end` in this file that is on record.
    fn synced_beyond(&self, header: &FileHeader, end: u64, proof: Option<Boundary>) -> Option<Boundary> {
        let identity = self.identity.as_ref().map(|identity| identity.boundary);
        let recorded = proof.into_iter().chain(self.marked).chain(identity);
        recorded.filter(|boundary| boundary.epoch == header.epoch && boundary.position > end).max()
    }
}
