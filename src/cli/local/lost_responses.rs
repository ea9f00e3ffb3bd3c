//! The number of responses that a local cluster has yet to lose.
//!
//! A client may write through any node, so the nodes share the count. It is a directory of empty files, and the node that
//! deletes one loses a response.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(crate) struct LostResponses(pub PathBuf);

impl LostResponses {
    pub(crate) fn of(cluster_dir: &Path) -> LostResponses {
        let dir = cluster_dir.join("responses-to-lose");
        LostResponses(std::path::absolute(&dir).unwrap_or(dir))
    }

    pub(crate) fn set(&self, count: u32) -> io::Result<()> {
        self.clear();
        fs::create_dir_all(&self.0)?;
        (0..count).try_for_each(|number| File::create(self.0.join(number.to_string())).map(drop))
    }

    pub(crate) fn clear(&self) {
        while self.claim() {}
    }

    pub(crate) fn left(&self) -> usize {
        self.files().count()
    }

    pub(super) fn claim(&self) -> bool {
        self.files().any(|file| fs::remove_file(file).is_ok())
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path())
    }
}
