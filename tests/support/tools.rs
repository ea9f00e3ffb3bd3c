//! Programs that tests install on first use: etcd, Kafka, their clients, and releases of Balsa.

use super::{in_repository, printed, said};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where a program is installed: below `BALSA_TOOLS`, by default below `target/tmp`.
pub fn folder(name: &str) -> PathBuf {
    let all =
        std::env::var_os("BALSA_TOOLS").map_or(Path::new(env!("CARGO_TARGET_TMPDIR")).join("tools"), PathBuf::from);
    let folder = all.join(name);
    fs::create_dir_all(folder.parent().expect("it is below a folder")).expect("a folder for tools");
    folder
}

/// Held while a program may install itself, so that two tests don't do it at once.
pub fn lock(folder: &Path) -> File {
    let lock = File::create(folder.with_extension("lock")).expect("a file");
    lock.lock().expect("a lock");
    lock
}

/// The folder with `etcd`, `etcdctl` and `etcdutl` of release 3.7. Building them needs Go.
pub fn etcd() -> PathBuf {
    let folder = folder("etcd");
    let _lock = lock(&folder);
    let output = Command::new(in_repository("tests/etcd/install")).arg(&folder).output().expect("it starts");
    assert!(output.status.success(), "cannot build etcd: {}", said(&output));
    folder
}

/// The program of a released commit. Building it needs the repository's history.
pub fn release(commit: &str) -> String {
    let _lock = lock(&folder("releases"));
    let output = Command::new(in_repository("tests/build-release")).arg(commit).output().expect("it starts");
    assert!(output.status.success(), "cannot build release {commit}: {}", said(&output));
    printed(&output).trim_end().to_owned()
}
