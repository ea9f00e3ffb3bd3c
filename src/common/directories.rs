//! Creates directories durably. If a directory's own entry is not synced, a power failure can lose all the synced files
//! in it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Creates a directory and those above it. Its name is durable afterwards, also if a crash had left it there.
///
/// # Errors
/// Those of the file system.
pub fn create_durable(path: &Path) -> io::Result<()> {
    let is_new = create(path)?;
    excuse_parent(sync(path.parent().unwrap_or(path)), is_new)
}

/// The same, but the sync of its parent is left to the caller. Returns whether the directory is new.
///
/// # Errors
/// Those of the file system.
pub fn create(path: &Path) -> io::Result<bool> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(false);
    }
    if let Some(parent) = path.parent().filter(|parent| !parent.is_dir()) {
        create_durable(parent)?;
    }
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(true),
        created => created.map(|()| true),
    }
}

/// Creates a directory that only its owner may enter, or closes an existing one to all others.
///
/// # Errors
/// Those of the file system. It is no error that another account owns the directory, and has chosen its mode.
pub fn create_private(path: &Path) -> io::Result<()> {
    create_durable(path)?;
    match fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => Ok(()),
        outcome => outcome,
    }
}

/// Makes the names in a directory durable.
///
/// # Errors
/// Those of the file system.
pub fn sync(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    File::open(dir)?.sync_all()
}

/// Somebody else may have made a directory in a parent that this process can't read, or that takes no writes.
///
/// # Errors
/// Any other failure of the parent's sync, and all of them if the directory is new.
pub fn excuse_parent(synced: io::Result<()>, is_new: bool) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    synced.or_else(|error| match error.kind() {
        PermissionDenied | ReadOnlyFilesystem | InvalidInput | Unsupported if !is_new => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_that_can_not_be_synced_is_excused_for_an_old_directory_alone() {
        let is_excused = |kind: ErrorKind| [false, true].map(|is_new| excuse_parent(Err(kind.into()), is_new).is_ok());
        for kind in [
            ErrorKind::PermissionDenied,
            ErrorKind::ReadOnlyFilesystem,
            ErrorKind::InvalidInput,
            ErrorKind::Unsupported,
        ] {
            assert_eq!(is_excused(kind), [true, false], "{kind}");
        }
        assert_eq!(is_excused(ErrorKind::Other), [false, false]);
    }

    #[test]
    fn a_directory_is_new_once_and_made_with_those_above_it_but_never_in_place_of_a_file() {
        let top = std::env::temp_dir().join(format!("balsa-directories-{}", std::process::id()));
        let (deep, file) = (top.join("a/b"), top.join("file"));
        assert_eq!([&*deep, &*deep, Path::new("")].map(|path| create(path).unwrap()), [true, false, false]);
        create_durable(&top.join("c/d")).unwrap();
        assert!(create(&top.join("e/..")).unwrap(), "one that appears meanwhile may be as new, and as little durable");
        fs::write(&file, "").unwrap();
        assert!(deep.is_dir() && top.join("c/d").is_dir());
        for path in [file.clone(), file.join("below")] {
            assert_eq!(create_durable(&path).unwrap_err().kind(), ErrorKind::AlreadyExists);
        }
        fs::remove_dir_all(&top).unwrap();
        assert_eq!([sync(Path::new("")), sync(&top)].map(|synced| synced.is_ok()), [true, false]);
    }
}
