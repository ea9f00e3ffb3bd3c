//! Where the input comes from: standard input, or the file of `--file`. A regular file can be read ahead without
//! consuming it.

use balsa_terminal::exit::Failure;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read, Seek};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Default)]
pub enum Source {
    #[default]
    Stdin,
    /// It may also be a pipe or a device.
    File { path: PathBuf, file: Arc<File> },
}

impl Source {
    /// `-` is standard input.
    pub fn open(path: &Path) -> Result<Source, Failure> {
        if path == Path::new("-") {
            return Ok(Source::Stdin);
        }
        let message = |why: &str| format!("cannot read {}: {why}", path.display());
        match File::open(path) {
            Ok(_) if path.is_dir() => Err(Failure::usage(message("it is a directory"))),
            Ok(file) => Ok(Source::File { path: path.to_owned(), file: Arc::new(file) }),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Failure::not_found(message("no such file"))),
            Err(error) => Err(Failure::failed(message(&error.to_string()))),
        }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        match self {
            Source::Stdin => io::stdin().is_terminal(),
            Source::File { file, .. } => file.is_terminal(),
        }
    }

    /// The unread bytes, if it is a regular file.
    pub(crate) fn file_bytes(&self) -> Option<u64> {
        let Ahead { file, at } = self.ahead()?;
        file.metadata().ok()?.len().checked_sub(at)
    }

    /// For messages.
    pub(super) fn name(&self) -> String {
        match self {
            Source::Stdin => self.ahead().and_then(|_| path_of_stdin()).unwrap_or_else(|| "standard input".to_owned()),
            Source::File { path, .. } => path.display().to_string(),
        }
    }

    /// The same bytes once more, if it is a regular file.
    pub(super) fn ahead(&self) -> Option<Ahead> {
        match self {
            Source::Stdin => Ahead::of(io::stdin().as_fd()),
            Source::File { file, .. } => Ahead::of(file.as_fd()),
        }
    }

    pub(super) fn reader(&self) -> Box<dyn Read + Send> {
        match self {
            Source::Stdin => Box::new(io::stdin()),
            Source::File { file, .. } => Box::new(file.clone()),
        }
    }
}

/// Relative to the working directory, if the file is below it.
fn path_of_stdin() -> Option<String> {
    let path = std::fs::read_link("/proc/self/fd/0").ok().filter(|path| path.exists())?;
    let here = std::env::current_dir().ok();
    let below = here.and_then(|here| path.strip_prefix(here).ok());
    Some(below.unwrap_or(&path).display().to_string())
}

/// Reads a file from its current position, without moving that position.
pub(super) struct Ahead {
    file: File,
    at: u64,
}

impl Ahead {
    fn of(descriptor: BorrowedFd<'_>) -> Option<Ahead> {
        let mut file = File::from(descriptor.try_clone_to_owned().ok()?);
        let is_file = file.metadata().is_ok_and(|metadata| metadata.is_file());
        let at = is_file.then(|| file.stream_position().ok()).flatten()?;
        Some(Ahead { file, at })
    }
}

impl Read for Ahead {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}
