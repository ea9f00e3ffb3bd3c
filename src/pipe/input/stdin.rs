//! Standard input, if it is a file: its name, and reading ahead without consuming it.

use std::fs::File;
use std::io::{self, Read, Seek};

/// What standard input is connected to.
pub(super) struct Stdin {
    /// For messages.
    pub(super) name: String,
    /// The same bytes once more, if it is a file.
    pub(super) ahead: Option<Ahead>,
}

impl Stdin {
    pub(super) fn new() -> Stdin {
        let ahead = Ahead::of_stdin();
        let name = ahead.as_ref().and_then(|_| name()).unwrap_or_else(|| "standard input".to_string());
        Stdin { name, ahead }
    }
}

/// The unread bytes of standard input, if it is a file.
pub(crate) fn file_bytes() -> Option<u64> {
    let Ahead { file, at } = Ahead::of_stdin()?;
    file.metadata().ok()?.len().checked_sub(at)
}

/// The path of the file, relative to the working directory if it lies below.
fn name() -> Option<String> {
    let path = std::fs::read_link("/proc/self/fd/0").ok().filter(|path| path.exists())?;
    let here = std::env::current_dir().ok();
    let below = here.and_then(|here| path.strip_prefix(here).ok());
    Some(below.unwrap_or(&path).display().to_string())
}

/// Reads a file from where standard input stands, and leaves that where it is.
pub(super) struct Ahead {
    file: File,
    at: u64,
}

impl Ahead {
    #[cfg(unix)]
    fn of_stdin() -> Option<Ahead> {
        use std::os::fd::AsFd;
        let mut file = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        let is_file = file.metadata().is_ok_and(|metadata| metadata.is_file());
        let at = is_file.then(|| file.stream_position().ok()).flatten()?;
        Some(Ahead { file, at })
    }

    /// Elsewhere files are read ahead no further than pipes.
    #[cfg(not(unix))]
    fn of_stdin() -> Option<Ahead> {
        None
    }
}

impl Read for Ahead {
    #[cfg(unix)]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = std::os::unix::fs::FileExt::read_at(&self.file, into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }

    #[cfg(not(unix))]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.file.read(into)
    }
}
