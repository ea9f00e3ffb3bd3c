//! Reads the files of a log in a backup, and finds how far they are intact.

use super::list::LogPosition;
use balsa_common::ids::{GroupId, LogIndex, TimestampMs};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::copy::{Layout, LogCopy};
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_storage::segments::SegmentSource;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Files that follow each other, each with its last entry.
pub(super) type Files = Vec<(PathBuf, LogIndex)>;

/// The intact beginning of a log.
#[derive(Default)]
pub(super) struct Intact {
    /// The last one may be cut short.
    pub files: Files,
    /// `None` if not even the first file's header can be read.
    pub end: Option<LogPosition>,
    /// The first offset whose original entry is needed at `end`.
    pub start: u64,
    /// Whether the files have every entry that the state at `end` needs.
    pub is_complete: bool,
    /// Whether the log passes through the place that was asked for.
    pub passes: bool,
    /// The share groups that have a queue at `end`.
    pub queues: Vec<Arc<str>>,
    /// Why it ends early. The path is that of the damaged file.
    pub damage: Option<(PathBuf, RecoveryError)>,
}

/// What to read, and what to look for.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub copier: &'a Copier,
    pub group: GroupId,
    /// Later entries don't matter.
    pub until: Option<TimestampMs>,
    pub through: Option<&'a LogPosition>,
}

/// Whether the files have every entry that the state after `entry` needs. Only the file with that entry is replayed.
pub(super) async fn is_complete_at(
    copier: &Copier,
    group: GroupId,
    files: &[(PathBuf, LogIndex)],
    entry: LogIndex,
) -> Result<bool, RecoveryError> {
    let Some((path, _)) = files.iter().find(|(_, last)| *last >= entry) else { return Ok(false) };
    let begins = SegmentSource::open(&*copier.disk, &files[0].0, group).await?.base;
    if begins.index > entry {
        return Ok(false);
    }
    let source = SegmentSource::open(&*copier.disk, path, group).await?;
    let mut log = copier.begin((group, Layout::Backup, Vec::new()), &source.base, path).await?;
    let is_complete = |log: &LogCopy| log.needed().is_after(begins.index, begins.tail);
    if !is_complete(&log) {
        log.add_file(source, entry, None).await?;
    }
    Ok(is_complete(&log))
}

impl Reading<'_> {
    /// Damage is no error, nor is a file that the disk can't read.
    pub async fn intact(self, files: &[(PathBuf, LogIndex)]) -> Intact {
        let (mut found, mut log) = (Intact::default(), None);
        for (path, last) in files {
            let followed = self.follow((path, *last), &mut log, &mut found).await;
            match followed {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    found.damage = Some((path.clone(), error));
                    break;
                }
            }
        }
        if let Some(view) = log.and_then(|log| log.machine().view().partition()) {
            found.queues = view.all_queues().map(|(group, _)| group.clone()).collect();
        }
        found
    }

    /// Follows one file, entry by entry. Returns false at the first entry after `until`.
    async fn follow(
        self,
        (path, last): (&Path, LogIndex),
        log: &mut Option<LogCopy>,
        found: &mut Intact,
    ) -> Result<bool, RecoveryError> {
        let mut source = SegmentSource::open(&*self.copier.disk, path, self.group).await?;
        let log = match log {
            Some(log) => log,
            None => log.insert(self.copier.begin((self.group, Layout::Backup, Vec::new()), &source.base, path).await?),
        };
        log.check_continues(&source)?;
        found.files.push((path.to_owned(), log.at().index));
        self.note(log, found);
        while log.at().index < last {
            for frame in source.next(last).await? {
                if !log.add(vec![frame], self.until, path).await? {
                    return Ok(false);
                }
                self.note(log, found);
            }
        }
        Ok(true)
    }

    fn note(self, log: &LogCopy, found: &mut Intact) {
        let end = LogPosition::of(log.at());
        found.passes |= self.through == Some(&end);
        found.files.last_mut().into_iter().for_each(|(_, last)| *last = log.at().index);
        (found.end, found.start) = (Some(end), log.machine().log_start().0);
        found.is_complete = found.is_complete || log.is_complete();
    }
}
