//! The directory layout and locking of views.
//!
//! ```text
//! <dir>/<topic>/<view>/lock            held while a process has the view open
//! <dir>/<topic>/<view>/socket          where that process answers lookups
//! <dir>/<topic>/<view>/<what>-<n>      a database; <what> follows from the topic's identity and the definition
//! <dir>/<topic>/<view>/<what>-<n>.kept set aside, since the log no longer has all that it counted
//! ```
//!
//! A view is rebuilt in a new directory next to its predecessors. They are deleted only after it has reached the end of
//! the log. Other files are never touched.

use super::store::{Span, Store};
use super::ViewError;
use balsa_common::file_lock::FileLock;
use balsa_common::ids::Offset;
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const KEPT: &str = ".kept";
/// Characters that stand for topic and definition.
const WHAT_LEN: usize = 16;

/// The folder of a view. No other process may use it as long as this lives.
pub(super) struct Folders {
    dir: PathBuf,
    what: String,
    _lock: FileLock,
}

impl Folders {
    /// Takes the folder of a view below `dir` for this process. `identity` tells topics of one name apart.
    ///
    /// # Errors
    /// `InUse`, or what the file system says.
    pub fn take(dir: &Path, topic: &str, identity: &str, name: &str, definition: &str) -> Result<Folders, ViewError> {
        let plain = |character: char| if character.is_alphanumeric() { character } else { '-' };
        let dir = dir.join(topic).join(name.chars().map(plain).collect::<String>());
        let failed = |error| ViewError::Files(dir.clone(), error);
        balsa_common::directories::create_private(&dir).map_err(failed)?;
        let lock = FileLock::try_acquire(&dir.join("lock")).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => ViewError::InUse(dir.clone()),
            _ => failed(error),
        })?;
        let what = blake3::hash(format!("{identity}\0{definition}").as_bytes()).to_hex()[..WHAT_LEN].to_string();
        Ok(Folders { dir, what, _lock: lock })
    }

    /// Opens the view's newest usable database, or creates a new one beside it. `starts` has the partitions' current
    /// start offsets. Also returns the reason why an existing database was unusable.
    ///
    /// # Errors
    /// If a new database cannot be created.
    pub fn open(
        &self,
        starts: &BTreeMap<u32, Offset>,
        anew: bool,
        only_key: Option<&[u8]>,
    ) -> Result<(Store, Option<String>), ViewError> {
        let newest = self.numbers()?.last().copied();
        let mut reason = None;
        // The newest was set aside if another definition has taken its place meanwhile.
        if let Some(number) = newest.filter(|number| !anew && self.database(*number).exists()) {
            match Store::open(&self.database(number), only_key).and_then(|store| without_gap(store, starts)) {
                Ok(store) => return Ok((store, None)),
                Err(why) => reason = Some(why),
            }
        }
        let path = self.database(newest.map_or(1, |number| number + 1));
        let begun = Store::open(&path, None).map_err(ViewError::Database).and_then(|mut store| {
            let mut state = store.state.clone();
            state.partitions = starts.iter().map(|(of, start)| (*of, Span { from: *start, next: *start })).collect();
            store.write(std::iter::empty(), state)?;
            Ok(store)
        });
        match begun {
            Ok(store) => Ok((store, reason)),
            Err(error) => {
                let _ = fs::remove_dir_all(&path); // or it would hide the one before it
                Err(error)
            }
        }
    }

    /// The newest database has reached the end of the log: those before it go, or stay aside where the log was trimmed.
    ///
    /// # Errors
    /// What the file system says.
    pub fn settle(&self, trimmed: bool) -> Result<(), ViewError> {
        let newest = self.numbers()?.last().map(|number| self.database(*number));
        let failed = |error| ViewError::Files(self.dir.clone(), error);
        for entry in fs::read_dir(&self.dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if !is_database(name) || Some(&path) == newest.as_ref() {
                continue;
            }
            match trimmed {
                true => fs::rename(&path, self.dir.join(format!("{name}{KEPT}"))),
                false => fs::remove_dir_all(&path),
            }
            .map_err(failed)?;
        }
        Ok(())
    }

    #[cfg(all(unix, not(madsim)))]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn database(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{}-{number}", self.what))
    }

    /// The numbers of this view's databases, ascending; those set aside count, so that no name comes twice.
    fn numbers(&self) -> Result<Vec<u64>, ViewError> {
        let entries = fs::read_dir(&self.dir).map_err(|error| ViewError::Files(self.dir.clone(), error))?;
        let number = |entry: std::io::Result<fs::DirEntry>| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_prefix(&self.what)?.strip_prefix('-')?.trim_end_matches(KEPT).parse().ok()
        };
        let mut numbers: Vec<u64> = entries.filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

fn is_database(name: &str) -> bool {
    name.split_once('-').is_some_and(|(what, number)| {
        what.len() == WHAT_LEN && what.bytes().all(|byte| byte.is_ascii_hexdigit()) && number.parse::<u64>().is_ok()
    })
}

/// Refuses a database that misses records which were trimmed meanwhile.
fn without_gap(store: Store, starts: &BTreeMap<u32, Offset>) -> Result<Store, String> {
    for (partition, start) in starts {
        let next = store.state.partitions.get(partition).map_or(Offset::ZERO, |span| span.next);
        if next < *start {
            return Err(format!(
                "partition {partition} was trimmed to offset {start}; the view had only read up to {next}"
            ));
        }
    }
    Ok(store)
}
