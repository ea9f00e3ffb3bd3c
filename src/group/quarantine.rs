//! A node's quarantine, the directory `evidence`: the markers (*verdicts*) and segments of replicas with a digest
//! mismatch.
//!
//! ```text
//! 7.2.condemned      `entry 812: ...`, for the operator; named after the replica's directory
//! 7.2.disputed       the same
//! 7.2/               its segments, once the replica is removed
//! ```
//!
//! A marker keeps its replica fenced across restarts, and prevents the next replica from reusing its segments. Only an
//! operator removes a `.condemned` marker, which means that the replica diverged from the majority.

use super::host::{dir_name, replica_of_dir};
use balsa_common::ids::{GroupId, LogIndex};
use balsa_storage::disk::{self, Disk};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DIR: &str = "evidence";
const VERDICT_BYTES_MAX: u64 = 4 << 10;

/// Why a replica serves nobody.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DivergenceKind {
    /// No majority of the voters has one state. It ends when one has.
    Disputed,
    /// A majority of the voters has another state. It ends with the replica.
    Condemned,
}

impl DivergenceKind {
    const ALL: [DivergenceKind; 2] = [DivergenceKind::Disputed, DivergenceKind::Condemned];

    fn name(self) -> &'static str {
        match self {
            DivergenceKind::Disputed => "disputed",
            DivergenceKind::Condemned => "condemned",
        }
    }
}

/// What a comparison found against a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DivergenceMarker {
    pub kind: DivergenceKind,
    /// The entry at which the states were compared.
    pub index: LogIndex,
    /// Who had which digest, in words.
    pub digests: String,
}

impl DivergenceMarker {
    fn encode(&self) -> String {
        format!("entry {}: {}\n", self.index, self.digests)
    }

    /// The file's name is the verdict: it counts even if its text is damaged.
    fn decode(kind: DivergenceKind, text: &str) -> DivergenceMarker {
        let (index, digests) = text.strip_prefix("entry ").and_then(|rest| rest.split_once(": ")).unwrap_or_default();
        DivergenceMarker {
            kind,
            index: LogIndex(index.parse().unwrap_or_default()),
            digests: digests.trim().to_owned(),
        }
    }
}

/// By group and generation of the replica.
pub(crate) type DivergenceMarkers = BTreeMap<(GroupId, u32), DivergenceMarker>;

/// See the module's text.
#[derive(Clone)]
pub struct Quarantine {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Quarantine {
    /// The quarantine of the node whose groups are stored in this directory.
    #[must_use]
    pub fn beside(disk: &Arc<dyn Disk>, groups_dir: &Path) -> Quarantine {
        Quarantine { disk: disk.clone(), dir: groups_dir.with_file_name(DIR) }
    }

    /// All verdicts. None if they can't be listed: the next comparison finds the same again.
    pub async fn verdicts(&self) -> DivergenceMarkers {
        read_verdicts(&*self.disk, &self.dir).await
    }

    /// Makes this the one verdict on a replica; durable when this returns.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn record(&self, place: (GroupId, u32), verdict: Option<&DivergenceMarker>) -> io::Result<()> {
        let path = |kind| verdict_path(&self.dir, place, kind);
        self.disk.create_dir_all(&self.dir).await?;
        if let Some(verdict) = verdict {
            disk::replace_file(&*self.disk, &path(verdict.kind), verdict.encode().into()).await?;
        }
        for other in DivergenceKind::ALL.into_iter().filter(|kind| verdict.is_none_or(|verdict| verdict.kind != *kind))
        {
            match self.disk.remove(&path(other)).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.disk.sync_dir(&self.dir).await
    }

    /// Quarantines the directory of a removed replica if it has a divergence marker, and returns the new path. It
    /// replaces an earlier one of the same group, so that a recurring fault cannot fill the disk.
    ///
    /// # Errors
    /// Disk errors, and only if there is a marker.
    pub async fn take(&self, left: &Path) -> io::Result<Option<PathBuf>> {
        let replica_at = |path: &Path| replica_of_dir(path.file_name()?.to_str()?);
        let Some((group, generation)) = replica_at(left) else { return Ok(None) };
        if !self.verdicts().await.contains_key(&(group, generation)) {
            return Ok(None);
        }
        for earlier in self.disk.list(&self.dir).await? {
            if replica_at(&earlier).is_some_and(|earlier| earlier.0 == group && earlier.1 != generation) {
                self.disk.remove_dir_all(&earlier).await?;
            }
        }
        let kept = self.dir.join(dir_name(group, generation));
        self.disk.create_dir_all(&kept).await?;
        for path in self.disk.list(left).await.unwrap_or_default() {
            self.disk.rename(&path, &kept.join(path.file_name().unwrap_or_default())).await?;
        }
        self.disk.sync_dir(&kept).await?;
        self.disk.remove_dir_all(left).await?;
        Ok(Some(kept))
    }
}

/// The marker file of each diverged replica of a stopped node, by group and generation.
pub async fn diverged_in(disk: &dyn Disk, data_dir: &Path) -> BTreeMap<(GroupId, u32), PathBuf> {
    let (dir, kind) = (data_dir.join(DIR), DivergenceKind::Condemned);
    let condemned = read_verdicts(disk, &dir).await.into_iter().filter(|(_, verdict)| verdict.kind == kind);
    condemned.map(|(place, _)| (place, verdict_path(&dir, place, kind))).collect()
}

/// The verdicts of the node whose groups are stored in this directory.
pub(super) async fn verdicts_beside(disk: &dyn Disk, groups_dir: &Path) -> DivergenceMarkers {
    read_verdicts(disk, &groups_dir.with_file_name(DIR)).await
}

fn verdict_path(dir: &Path, (group, generation): (GroupId, u32), kind: DivergenceKind) -> PathBuf {
    dir.join(format!("{}.{}", dir_name(group, generation), kind.name()))
}

async fn read_verdicts(disk: &dyn Disk, dir: &Path) -> DivergenceMarkers {
    let mut verdicts = DivergenceMarkers::new();
    let paths = disk.list(dir).await.unwrap_or_default();
    // Where a crash left both, the graver one counts.
    for kind in DivergenceKind::ALL {
        for path in paths.iter().filter(|path| path.extension().is_some_and(|end| end == kind.name())) {
            let Some(replica) = path.file_stem().and_then(|name| replica_of_dir(name.to_str()?)) else { continue };
            let text = disk::read_file(disk, path, VERDICT_BYTES_MAX).await.unwrap_or_default();
            verdicts.insert(replica, DivergenceMarker::decode(kind, &String::from_utf8_lossy(&text)));
        }
    }
    verdicts
}
