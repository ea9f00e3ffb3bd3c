//! A copy's directory. It stores the copy's name, its newest snapshot, and any snapshots that diverged from other
//! copies.

use balsa_common::directories;
use balsa_common::file_lock::FileLock;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NAME: &str = "name";
const SNAPSHOT: &str = "snapshot";
/// A copy that was just dropped may hold the folder a moment longer.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Folder {
    path: PathBuf,
    pub name: String,
    _lock: FileLock,
}

impl Folder {
    /// Takes the folder for this copy alone. A new folder gets the name `fresh`.
    pub fn take(path: &Path, fresh: String) -> io::Result<Folder> {
        directories::create_durable(path)?;
        let mut retries = 1..LOCK_ATTEMPTS;
        let lock = loop {
            match FileLock::try_acquire(&path.join("lock")) {
                Ok(lock) => break lock,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if retries.next().is_some() => std::thread::sleep(LOCK_PAUSE),
                Err(_) => {
                    return Err(io::Error::other(
                        "another copy of the state machine is using it; each copy needs its own directory",
                    ))
                }
            }
        };
        let mut folder = Folder { path: path.to_owned(), name: fresh, _lock: lock };
        match folder.read(NAME)?.filter(|name| !name.is_empty()) {
            Some(name) => folder.name = String::from_utf8_lossy(&name).trim().to_owned(),
            None => folder.replace(NAME, folder.name.as_bytes())?,
        }
        Ok(folder)
    }

    pub fn load(&self) -> io::Result<Option<Vec<u8>>> {
        self.read(SNAPSHOT)
    }

    pub fn store(&self, file: &[u8]) -> io::Result<()> {
        self.replace(SNAPSHOT, file)
    }

    pub fn set_aside(&self, offset: u64, evidence: &[u8]) -> io::Result<()> {
        self.replace(&format!("differed-at-{offset}"), evidence)?;
        match fs::remove_file(self.path.join(SNAPSHOT)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => directories::sync(&self.path),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let new = self.path.join(format!("{name}.new"));
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(new, self.path.join(name))?;
        directories::sync(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path at which nothing is.
    fn scratch(test: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("balsa-{test}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        path
    }

    #[test]
    fn a_folder_keeps_its_name_and_its_snapshot_until_that_is_set_aside() {
        let path = scratch("copy");
        let folder = Folder::take(&path, "first".into()).unwrap();
        assert_eq!((&*folder.name, folder.load().unwrap()), ("first", None));
        let mode = std::os::unix::fs::MetadataExt::mode(&fs::metadata(path.join(NAME)).unwrap());
        assert_eq!(mode & 0o777, 0o600, "its files are private");
        assert!(File::open(path.join("lock")).unwrap().try_lock().is_err(), "it is this copy's alone");
        folder.store(b"the older one").unwrap();
        folder.store(b"newer").unwrap();
        drop(folder);

        let folder = Folder::take(&path, "second".into()).unwrap();
        assert_eq!((&*folder.name, folder.load().unwrap()), ("first", Some(b"newer".to_vec())));
        for offset in [7, 9] {
            folder.set_aside(offset, b"wrong").unwrap();
            assert_eq!(fs::read(path.join(format!("differed-at-{offset}"))).unwrap(), b"wrong");
            assert_eq!(folder.load().unwrap(), None);
        }
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn a_name_is_what_its_file_holds_without_white_space_and_an_empty_file_holds_none() {
        let path = scratch("copy-name");
        let name = |fresh: &str| Folder::take(&path.join("nested"), fresh.into()).unwrap().name;
        assert_eq!(name("first"), "first");
        for (file, expected) in [(" by hand\n", "by hand"), ("", "second")] {
            fs::write(path.join("nested/name"), file).unwrap();
            assert_eq!([name("second"), name("third")], [expected; 2]);
        }
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn a_second_copy_waits_a_moment_for_the_first_to_let_go_and_is_refused_then() {
        let path = scratch("copy-lock");
        let first = Folder::take(&path, "first".into()).unwrap();
        let began = std::time::Instant::now();
        let refused = Folder::take(&path, "second".into()).map(drop).unwrap_err();
        assert!(began.elapsed() >= Duration::from_secs(1), "it has waited");
        assert_eq!(
            refused.to_string(),
            "another copy of the state machine is using it; each copy needs its own directory"
        );
        drop(first);
        assert_eq!(Folder::take(&path, "second".into()).unwrap().name, "first");
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn a_snapshot_stays_if_the_next_one_or_the_evidence_can_not_be_written_and_one_that_can_not_be_read_is_not_absent()
    {
        let path = scratch("copy-faults");
        let folder = Folder::take(&path, "first".into()).unwrap();
        folder.store(b"old").unwrap();
        ["snapshot.new", "differed-at-7.new"].iter().for_each(|name| fs::create_dir(path.join(name)).unwrap());
        assert!(folder.store(b"new").is_err() && folder.set_aside(7, b"wrong").is_err());
        assert_eq!(folder.load().unwrap(), Some(b"old".to_vec()));

        fs::remove_file(path.join("snapshot")).unwrap();
        fs::create_dir(path.join("snapshot")).unwrap();
        assert!(folder.load().is_err() && folder.set_aside(9, b"wrong").is_err());
        fs::remove_dir_all(path).unwrap();
    }
}
