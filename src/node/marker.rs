//! The bootstrap marker: a small file outside the data directory, which says that this node has been a member of a cluster.
//!
//! An empty directory looks the same on the first day and after its volume was lost or not mounted. Only something that is
//! stored elsewhere can tell the two apart. The marker has the id of the node's data directory, and no directory with
//! another id bootstraps a cluster. It is written before the genesis, so a crash between the two leaves a directory that
//! may continue.

use crate::config::NodeConfig;
use crate::identity::DataDir;
use balsa_storage::disk;
use slog::{info, Logger};
use std::io;
use std::path::PathBuf;

const BYTES_MAX: u64 = 4 << 10;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    pub path: PathBuf,
    /// The file would be lost at a reboot or with the container, so it would protect nothing.
    pub is_volatile: bool,
    /// The operator has asked for a new cluster.
    pub is_overridden: bool,
}

fn content_for(dir: &DataDir) -> String {
    format!("node {} is a member of a Balsa cluster, with the data directory id {}\n", dir.node(), dir.incarnation())
}

impl Marker {
    /// Whether another directory of this node has been in a cluster. A marker that cannot be read may say so.
    pub(crate) async fn forbids_bootstrap(&self, dir: &DataDir) -> bool {
        !self.is_overridden
            && match disk::read_file(dir.disk(), &self.path, BYTES_MAX).await {
                Ok(content) => content != content_for(dir),
                Err(error) => error.kind() != io::ErrorKind::NotFound,
            }
    }

    /// Names this directory; durable when this returns.
    pub(crate) async fn write(&self, dir: &DataDir) -> io::Result<()> {
        if self.is_volatile {
            return Err(io::Error::other("its file system does not survive a reboot or its container"));
        }
        let content = content_for(dir);
        if disk::read_file(dir.disk(), &self.path, BYTES_MAX).await.is_ok_and(|present| present == content) {
            return Ok(());
        }
        if let Some(parent) = self.path.parent() {
            dir.disk().create_dir_all(parent).await?;
        }
        disk::replace_file(dir.disk(), &self.path, content.into()).await
    }
}

/// Marks an initial member whose directory is older than markers, was restored, or has replaced another. A failure does not
/// stop it: a sole initial member that cannot write its marker does not bootstrap either.
pub(crate) async fn keep(config: &NodeConfig, dir: &DataDir, log: &Logger) {
    let Some(marker) = config.marker.as_ref().filter(|_| config.join.is_empty()) else { return };
    if let Err(error) = marker.write(dir).await {
        info!(log, "no bootstrap marker is kept"; "marker" => %marker.path.display(), "reason" => %error);
    }
}
