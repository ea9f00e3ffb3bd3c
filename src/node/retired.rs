//! The marker file `GIVEN_UP`: an unsafe recovery has retired this data directory, and no node may start with it again.

use balsa_storage::disk::{self, Disk};
use std::io;
use std::path::Path;

const NAME: &str = "GIVEN_UP";
const BYTES_MAX: u64 = 64 << 10;

/// Marks a directory; durable when this returns.
pub async fn write(disk: &dyn Disk, dir: &Path, reason: &str) -> io::Result<()> {
    disk::replace_file(disk, &dir.join(NAME), format!("{reason}\n").into()).await
}

/// Why a directory was retired; `None` if it was not.
pub async fn reason(disk: &dyn Disk, dir: &Path) -> Option<String> {
    let path = dir.join(NAME);
    disk.list(dir).await.ok()?.contains(&path).then_some(())?;
    let text = disk::read_file(disk, &path, BYTES_MAX).await.unwrap_or_default();
    Some(String::from_utf8_lossy(&text).trim().to_owned())
}
