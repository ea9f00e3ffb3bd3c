//! A backup directory on its own disk. Backups are taken and pruned while that disk crashes. After each step, every
//! listed backup must be intact, and is restored.

use super::super::clients::{patient, servers, Shared};
use super::restored::{self, Owed, Truth};
use super::Judged;
use crate::rule;
use balsa::backup::{self, Backup};
use balsa::common::telemetry::chain;
use balsa::ids::{GroupId, TimestampMs};
use balsa::node::log_copy::{Copier, CopySizes, RecoveryError};
use balsa::storage::disk::sim::{OperationKind, SimDisk};
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const FOLDER: &str = "/backups";

/// A backup, with what was agreed on when it began and when it ended.
pub struct Taken {
    pub backup: Backup,
    pub before: Truth,
    pub after: Truth,
    /// Otherwise its process ended behind the list, and a power failure may still take that.
    is_acknowledged: bool,
}

/// See the module's text.
pub struct Archive {
    shared: Arc<Shared>,
    rng: StdRng,
    pub disk: SimDisk,
    sizes: CopySizes,
    /// Those that the folder lists, oldest first.
    taken: Vec<Taken>,
}

/// Small files, so that a log has several.
pub fn draw_sizes(shared: &Shared, rng: &mut StdRng) -> CopySizes {
    let segment_bytes = 1u64 << rng.gen_range(10..16u32);
    CopySizes {
        segment_bytes,
        newest_bytes_max: segment_bytes >> rng.gen_range(0..4u32),
        index_stride_bytes: shared.options.sizes.index_stride_bytes,
        journal: shared.options.sizes.journal,
    }
}

fn broken<T>(what: String) -> Judged<T> {
    Err((rule::BACKUP_HOLDS, what))
}

impl Archive {
    pub fn new(shared: Arc<Shared>, seed: u64) -> Archive {
        let mut rng = StdRng::seed_from_u64(seed);
        let sizes = draw_sizes(&shared, &mut rng);
        Archive { shared, rng, disk: SimDisk::new(), sizes, taken: Vec::new() }
    }

    pub async fn keep_up(&mut self) -> Judged {
        loop {
            for _ in 0..self.rng.gen_range(2..24) {
                sleep(Duration::from_millis(500)).await;
                if self.shared.is_stopped() {
                    return Ok(());
                }
            }
            let crashes = self.rng.gen_bool(0.3);
            let is_new = self.take(servers(&self.shared.options), crashes).await?;
            if self.taken.len() > 1 && self.rng.gen_bool(0.3) {
                self.thin_out().await?;
            }
            if is_new {
                let at = self.draw_time();
                self.restore(self.disk.fork(), at).await?.or_else(|error| broken(chain(&error)))?;
                self.damage().await?;
            }
        }
    }

    /// Takes a backup, during which the disk may fail. Returns whether there is one more.
    pub async fn take(&mut self, servers: Vec<String>, crashes: bool) -> Judged<bool> {
        let (stage, client) = (self.shared.stage.clone(), patient(servers, self.rng.gen()));
        // A slow disk lets trims, moves and deletions overtake the backup.
        self.disk.set_delay(OperationKind::Sync, Duration::from_millis(1 << self.rng.gen_range(0..9)));
        if crashes {
            self.disk.freeze_after(self.rng.gen_range(1..80));
        }
        let before = Truth::now(&stage);
        let took = backup::take(&client, &self.copier(&self.disk), Path::new(FOLDER)).await;
        let after = Truth::now(&stage);
        stage.event(0, "backup", &[u64::from(took.is_ok())], || match &took {
            Ok((_, list)) => format!("{list:?}"),
            Err(error) => chain(error),
        });
        match &took {
            Ok((_, list)) => stage.hit(if list.deleted.is_empty() { "backup.taken" } else { "backup.topic-deleted" }),
            Err(_) if crashes => stage.hit("backup.crashed"),
            Err(RecoveryError::Cluster { .. } | RecoveryError::Refused(_)) => stage.hit("backup.failed"),
            Err(error) => return broken(format!("no backup is taken, with a disk that is well: {}", chain(error))),
        }
        let (listed, is_acknowledged) = (self.after_crash().await?, took.is_ok());
        if let Some((backup, _)) = took.ok().filter(|(backup, _)| !listed.contains(backup)) {
            return broken(format!("{} was taken, and is not there", backup.path.display()));
        }
        let new = listed.last().filter(|last| self.taken.last().is_none_or(|known| known.backup < **last));
        self.taken.extend(new.cloned().map(|backup| Taken { backup, before, after, is_acknowledged }));
        self.kept(&listed, TimestampMs::ZERO)?;
        Ok(new.is_some())
    }

    async fn thin_out(&mut self) -> Judged {
        let Backup { time, cluster, .. } = self.taken[self.rng.gen_range(1..self.taken.len())].backup.clone();
        let (before, crashes) = (time.plus(self.rng.gen_range(0..2)), self.rng.gen_bool(0.3));
        if crashes {
            self.disk.freeze_after(self.rng.gen_range(1..12));
        }
        match backup::thin_out(&self.disk, Path::new(FOLDER), &cluster, before).await {
            Ok(_) => self.shared.stage.hit("backup.thinned"),
            Err(_) if crashes => {}
            Err(error) => return broken(format!("backups are not thinned out: {}", chain(&error))),
        }
        let listed = self.after_crash().await?;
        self.kept(&listed, before)
    }

    /// The process ends, or the power fails. Returns the backups that are listed then, all of which must be whole.
    async fn after_crash(&mut self) -> Judged<Vec<Backup>> {
        self.disk = if self.rng.gen_bool(0.7) { self.disk.crash(self.rng.gen()) } else { self.disk.restart() };
        let checked = match backup::check(&self.copier(&self.disk), Path::new(FOLDER)).await {
            Ok(checked) => checked,
            Err(RecoveryError::NotFound(_)) => Vec::new(),
            Err(error) => return broken(chain(&error)),
        };
        match checked.iter().find(|one| !one.damage.is_empty()) {
            Some(one) => broken(format!("{} is listed, and not whole: {:?}", one.backup.path.display(), one.damage)),
            None => Ok(checked.into_iter().map(|one| one.backup).collect()),
        }
    }

    /// The newest acknowledged backup or a later one is still there, and so are all acknowledged ones from a time on.
    fn kept(&mut self, listed: &[Backup], from: TimestampMs) -> Judged {
        let from = from.min(listed.last().map_or(TimestampMs::ZERO, |newest| newest.time));
        let mut owed = self.taken.iter().filter(|one| one.is_acknowledged && one.backup.time >= from);
        if let Some(gone) = owed.find(|one| !listed.contains(&one.backup)) {
            return broken(format!("{} is gone", gone.backup.path.display()));
        }
        self.taken.retain(|one| listed.contains(&one.backup));
        Ok(())
    }

    /// A time to go back to, or none. It is that of a record, or a moment before, where there is such a record.
    pub fn draw_time(&mut self) -> Option<TimestampMs> {
        let first = self.taken.first().filter(|_| self.rng.gen_bool(0.5))?.backup.time.0;
        let group = GroupId(self.shared.logs.choose(&mut self.rng)?.group);
        let kept = self.shared.stage.lock();
        let times: Vec<u64> = kept.ledger.of(group).iter().map(|it| it.time_ms).filter(|it| *it > first).collect();
        Some(TimestampMs(times.choose(&mut self.rng).map_or(first, |time| time - self.rng.gen_range(0..2u64))))
    }

    /// What a restore to that time owes; `None` if there is no backup.
    pub fn owed(&self, at: Option<TimestampMs>) -> Option<Owed<'_>> {
        let later = self.taken.partition_point(|one| at.is_none_or(|at| one.backup.time <= at));
        Some(Owed { last: self.taken[..later].last()?, next: self.taken.get(later), at })
    }

    /// Restores from a copy of the disk. It may refuse; what it does not refuse must be right.
    async fn restore(&mut self, disk: SimDisk, at: Option<TimestampMs>) -> Judged<Result<(), RecoveryError>> {
        let (copier, seed, crash) = (self.copier(&disk), self.rng.gen(), self.rng.gen());
        let owed = self.owed(at).expect("there is a backup");
        let endings = match restored::write(&self.shared, &copier, at, seed).await {
            Ok(endings) => endings,
            Err(error) if owed.excuses(&error) => return Ok(Ok(())),
            Err(error) => return Ok(Err(error)),
        };
        self.shared.stage.hit(if at.is_some() { "backup.restored-to-a-time" } else { "backup.restored" });
        restored::judge(&self.shared, &disk.crash(crash), &endings, &owed).await.map(Ok)
    }

    /// One file of the newest backup is damaged or lost, on a copy of the disk.
    async fn damage(&mut self) -> Judged {
        let (disk, newest) = (self.disk.fork(), self.taken.last().expect("there is a backup").backup.clone());
        let list = newest.list(&disk).await.or_else(|error| broken(chain(&error)))?;
        let logs = list.logs.iter().flat_map(|log| log.files.iter().map(move |file| (GroupId(log.group), *file)));
        let name = |(group, (first, last))| format!("{group}/{first:012}-{last:012}.seg");
        let mut files: Vec<PathBuf> = logs.map(|file| newest.path.with_file_name(name(file))).collect();
        let firsts = list.logs.iter().filter_map(|log| Some((GroupId(log.group), *log.files.first()?)));
        let snapshots = firsts.map(|file| newest.path.with_file_name(name(file)).with_extension("snap.seg"));
        files.extend(snapshots.filter(|path| disk.content(path).is_some()));
        let path = files.choose(&mut self.rng).filter(|_| self.rng.gen_bool(0.9)).unwrap_or(&newest.path);
        let len = disk.content(path).map_or(1, |content| content.len() as u64);
        // Without its list a backup is none, and nobody can miss it.
        let position = (*path == newest.path || self.rng.gen_bool(0.7)).then(|| self.rng.gen_range(0..len));
        match position {
            Some(position) => disk.flip(path, position, 1 << self.rng.gen_range(0..8)),
            None => disk.lose_file(path),
        };
        self.shared.stage.hit("backup.damaged");
        let named = path.display().to_string();
        let checked = backup::check(&self.copier(&disk), Path::new(FOLDER)).await.unwrap_or_default();
        let damage = checked.last().map(|newest| newest.damage.clone()).unwrap_or_default();
        if !damage.iter().any(|what| what.contains(&named)) {
            return broken(format!("{named} is damaged at {position:?} of {len}, and the check says {damage:?}"));
        }
        match self.restore(disk, None).await? {
            Err(error) if !chain(&error).contains(&named) => {
                broken(format!("{named} is damaged, and the restore says: {}", chain(&error)))
            }
            _ => Ok(()),
        }
    }

    pub fn copier(&self, disk: &SimDisk) -> Copier {
        Copier::new(Arc::new(disk.clone()), self.sizes)
    }
}
