//! Restores a backup as a single-node cluster, and checks its directory against the old history.

use super::super::bank::raw::{self, Part};
use super::super::clients::Shared;
use super::super::compacted::table::{Reading, Seen};
use super::super::stage::{now_us, Stage};
use super::archive::{Taken, FOLDER};
use super::ledger::{records_of, Record};
use super::{bank, Judged};
use crate::rule;
use balsa::backup::recovery::{found, NewNode};
use balsa::backup::{remnant_of, Choice};
use balsa::common::telemetry::chain;
use balsa::group::host::dir_name;
use balsa::group::machine::StateMachine;
use balsa::group::snapshot_file::load_log;
use balsa::ids::{GroupId, LogIndex, TimestampMs};
use balsa::node::log_copy::{Copier, RecoveryError};
use balsa::state::catalog::{Catalog, CatalogPartition, TopicKind};
use balsa::state::consumers::Consumers;
use balsa::state::keys::Keys;
use balsa::state::loss::Ending;
use balsa::state::{Machine, MachineView};
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::journal::base::Base;
use balsa::storage::journal::{self, Journal};
use balsa::storage::segments::inspect::segments_in;
use balsa::storage::segments::{Frame, SegmentSource, SegmentsError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const DIR: &str = "/restored";
/// What is counted goes on at least so far above all that was given out.
pub const FAR_ABOVE: u64 = 1 << 43;

/// What the cluster has agreed on at one moment.
pub struct Truth {
    pub at_us: u64,
    tails: BTreeMap<GroupId, u64>,
    catalog: Arc<Catalog>,
    keys: Option<Arc<Keys>>,
    consumers: Option<Arc<Consumers>>,
    /// The log time of the compacted partition.
    compacted_at: TimestampMs,
}

/// The backups around the time that a restore goes back to.
pub struct Owed<'a> {
    pub last: &'a Taken,
    pub next: Option<&'a Taken>,
    pub at: Option<TimestampMs>,
}

impl Truth {
    pub fn now(stage: &Stage) -> Truth {
        let kept = stage.lock();
        let catalog = kept.rules.catalog().expect("the cluster is founded");
        let view = |kind| kept.rules.agreed(catalog.internal_group(kind)?)?.view();
        let keys = view(TopicKind::Keys).and_then(|view| view.keys().cloned());
        let consumers = view(TopicKind::Consumers).and_then(|view| view.consumers().cloned());
        let compacted = kept.compacted.as_ref().map(|(log, _)| kept.ledger.time_of(GroupId(log.group)));
        Truth {
            at_us: now_us(),
            tails: kept.ledger.tails(),
            catalog,
            keys,
            consumers,
            compacted_at: compacted.unwrap_or(TimestampMs::ZERO),
        }
    }
}

impl Owed<'_> {
    /// Whether a restore may refuse like this: the last backup was running at that time, and a pass overtook it.
    pub fn excuses(&self, error: &RecoveryError) -> bool {
        self.at.is_some_and(|at| at < self.last.after.compacted_at)
            && chain(error).contains("compacted while the backup ran")
    }

    /// The tail that a log must reach. The next backup need not have what was trimmed before it, and then does not
    /// join the last one.
    pub fn tail(&self, group: GroupId, old: &[Record], trimmed: u64) -> u64 {
        let in_time = old.partition_point(|record| self.at.is_none_or(|at| record.time_ms <= at.0)) as u64;
        let of = |taken: &Taken| taken.before.tails.get(&group).map_or(0, |tail| in_time.min(*tail));
        let next = self.next.filter(|next| next.after.catalog.partition(group).is_some());
        of(self.last).max(next.map(of).filter(|tail| *tail > trimmed && of(self.last) >= trimmed).unwrap_or_default())
    }
}

/// Below this offset a log may be trimmed. It is known of the logs that live as long as the run.
pub fn trimmed(shared: &Shared, group: GroupId) -> u64 {
    let Some(log) = shared.all_logs().find(|log| log.group == group.0) else { return u64::MAX };
    let kept = shared.stage.lock();
    let trims = kept.history.trims.iter().filter(|trim| trim.partition == log.key);
    let expired = kept.compacted.iter().filter(|(log, _)| log.group == group.0).map(|(_, model)| model.start);
    trims.map(|trim| trim.offset).chain(expired).max().unwrap_or_default()
}

pub async fn write(
    shared: &Shared,
    copier: &Copier,
    at: Option<TimestampMs>,
    seed: [u8; 32],
) -> Result<Vec<Ending>, RecoveryError> {
    let surviving_data = remnant_of(copier, Path::new(FOLDER), &Choice { at, ..Choice::default() }).await?;
    let node = NewNode {
        id: surviving_data.catalog.first_successor(),
        dir: DIR.into(),
        client_address: "10.0.4.1:7400".to_owned(),
        peer_address: "10.0.4.1:7401".to_owned(),
        is_tls_only: shared.options.rights,
    };
    let now = TimestampMs(shared.stage.true_ms());
    Ok(found(copier, &surviving_data, &[node], (now, seed)).await?.endings)
}

/// Judges what [`write`] has left on a disk.
pub async fn judge(shared: &Shared, disk: &SimDisk, endings: &[Ending], owed: &Owed<'_>) -> Judged {
    judge_directory(shared, disk, endings, owed).await.map_err(|what| {
        (rule::BACKUP_HOLDS, format!("{} restored to {:?}: {what}", owed.last.backup.path.display(), owed.at))
    })
}

async fn judge_directory(shared: &Shared, disk: &SimDisk, endings: &[Ending], owed: &Owed<'_>) -> Result<(), String> {
    let mut damage = Vec::new();
    let stored = Journal::look(disk, &journal::dir_of(Path::new(DIR), 1), &mut damage).await;
    let stored = stored.map_err(|error| chain(&error))?.groups;
    damage.first().map_or(Ok(()), |error| Err(chain(error)))?;
    let base = |group: GroupId| stored.get(&group).map(|it| &it.base).ok_or(format!("group {group} is missing"));
    let mut views = BTreeMap::new();
    for (group, replica) in &stored {
        views.insert(*group, state_in(disk, *group, &replica.base).await?.view());
    }
    let view = |group: GroupId| views.get(&group).cloned().ok_or(format!("group {group} is missing"));
    let catalog = view(GroupId::CATALOG)?.catalog().cloned().ok_or("the catalog is none")?;
    let (before, after) = (&owed.last.before, &owed.last.after);
    let mut stayed = before.catalog.partitions().filter(|it| after.catalog.partition(it.group).is_some());
    if let Some(missing) = stayed.find(|it| catalog.partition(it.group).is_none()) {
        return Err(format!("{}/{} is missing", missing.topic_name, missing.number));
    }
    let now = Truth::now(&shared.stage);
    if catalog.revision().0 < now.catalog.revision().0 + FAR_ABOVE {
        return Err(format!("the catalog goes on at revision {}", catalog.revision().0));
    }
    for partition in catalog.partitions() {
        let is_old = before.catalog.partition(partition.group).is_some();
        match view(partition.group)? {
            MachineView::Keys(keys) => judge_keys(&keys, is_old.then_some(owed.last), &now)?,
            MachineView::Consumers(consumers) => {
                let tails = catalog.partitions().filter_map(|it| Some((it, base(it.group).ok()?.tail.0)));
                tails.into_iter().try_for_each(|(it, tail)| judge_offsets(&consumers, it, tail, owed.last))?;
            }
            MachineView::Partition(_) | MachineView::Catalog(_) => {
                let (name, base) = (format!("{}/{}", partition.topic_name, partition.number), base(partition.group)?);
                let frames = frames_in(disk, partition.group, base).await.map_err(|error| chain(&error))?;
                let is_it = |it: &&Ending| (&it.topic, it.partition) == (&partition.topic_name, partition.number);
                if endings.iter().find(is_it).map(|ending| ending.tail) != Some(base.tail) {
                    return Err(format!("{name} ends at {}; the account says otherwise: {endings:?}", base.tail));
                }
                judge_records(shared, partition.group, &frames, base, owed).map_err(|what| format!("{name} {what}"))?;
            }
        }
    }
    let views: Vec<_> = shared.bank.iter().filter_map(|log| view(GroupId(log.group)).ok()?.partition()).collect();
    let consumers = catalog.internal_group(TopicKind::Consumers).and_then(|it| view(it).ok()?.consumers().cloned());
    bank::judge_restored(shared, &views, consumers.as_deref(), before.at_us)
}

async fn state_in(disk: &SimDisk, group: GroupId, base: &Base) -> Result<Machine, String> {
    if base.has_state() {
        return Machine::restore(&base.state);
    }
    let dir = Path::new(DIR).join("groups").join(dir_name(group, 1));
    Ok(load_log::<Machine>(disk, &dir, group, base).await.map_err(|error| chain(&error))?.0)
}

async fn frames_in(disk: &SimDisk, group: GroupId, end: &Base) -> Result<Vec<Frame>, SegmentsError> {
    let mut files = segments_in(disk, &Path::new(DIR).join("groups").join(dir_name(group, 1))).await?;
    files.sort();
    let mut all = Vec::new();
    for (at, (_, path)) in files.iter().enumerate() {
        let through = files.get(at + 1).map_or(end.index, |(first, _)| LogIndex(first.0 - 1));
        let mut source = SegmentSource::open(disk, path, group).await?;
        loop {
            let frames = source.next(through).await?;
            if frames.is_empty() {
                break;
            }
            all.extend(frames.iter().map(|stored| stored.frame()));
        }
    }
    Ok(all)
}

fn judge_records(shared: &Shared, group: GroupId, frames: &[Frame], end: &Base, owed: &Owed<'_>) -> Result<(), String> {
    let (trimmed, tail) = (trimmed(shared, group), end.tail.0);
    let machine = Machine::restore(&end.state)?;
    let found = &frames.iter().flat_map(records_of).collect::<Vec<_>>()[..];
    let is_compacted = shared.compacted.as_ref().is_some_and(|log| log.group == group.0);
    // The indexed topic has transactions and passes too.
    let is_bank = shared.bank.iter().chain(&shared.by_key).any(|log| log.group == group.0);
    let (raw_start, compacted) =
        (machine.log_start().0, machine.view().partition().filter(|_| is_compacted || is_bank));
    let start = compacted.as_ref().map_or(raw_start, |view| view.start.0);
    let kept = shared.stage.lock();
    let (old, first) = (kept.ledger.of(group), found.first().map_or(tail, |record| record.offset));
    if old.get(first as usize..tail as usize) != Some(found) {
        let stranger = found.iter().find(|record| old.get(record.offset as usize) != Some(record));
        return Err(format!("has other records from {first} to {tail} than the old history: {stranger:?}"));
    }
    // A committed transaction stays whole even if a leader whose clock was ahead stamped part of it later.
    if let Some(late) = found.iter().find(|record| !is_bank && owed.at.is_some_and(|at| record.time_ms > at.0)) {
        return Err(format!("has a later record: {late:?}"));
    }
    if first > raw_start || start > trimmed {
        return Err(format!("has records from {first} on and starts at {start}; it was trimmed to {trimmed}"));
    }
    if let Some(compaction) = compacted.and_then(|view| view.compaction) {
        let entries: BTreeMap<u64, Bytes> = frames.iter().map(|frame| (frame.index.0, frame.data.clone())).collect();
        let mut reading = Reading::of_pieces(compaction.pieces(), &entries)?;
        if is_bank {
            let is_marker = |seen: &Seen| matches!(old[seen.offset as usize].part, Part::Marker { .. });
            reading.records.retain(|seen| !is_marker(seen));
            reading.next = compaction.clean.0;
            raw::check(&reading, &old[..tail as usize], start, true)?;
        } else {
            reading.records.extend(found.iter().filter(|record| record.offset >= raw_start).map(Seen::from));
            reading.next = tail;
            reading.check(&old[..tail as usize], start)?;
        }
    }
    // If a pass overtook the backup that was running at that time, the one before it is restored.
    if is_compacted && owed.at.is_some_and(|at| at < owed.last.after.compacted_at) {
        return Ok(());
    }
    // Like a trim, a pass or a later commit can keep the next backup from joining the last one.
    match owed.tail(group, old, if is_compacted || is_bank { u64::MAX } else { trimmed }) {
        owed if tail < owed => Err(format!("ends at {tail}; it reached {owed} before the backup began")),
        _ => Ok(()),
    }
}

/// What nobody changed while the backup was taken is as it was.
fn judge_keys(keys: &Keys, taken: Option<&Taken>, now: &Truth) -> Result<(), String> {
    let (revision, compacted) = (keys.revision(), keys.compacted());
    let was = taken.and_then(|taken| taken.before.keys.as_ref().zip(taken.after.keys.as_ref()));
    let given = now.keys.as_ref().map_or(0, |keys| keys.revision() % (1 << 44));
    if revision < given + FAR_ABOVE as i64 || compacted != revision {
        return Err(format!("the keys go on at revision {revision}, compacted at {compacted}; {given} was given out"));
    }
    let Some((before, after)) = was else { return Ok(()) };
    for key in before.all_versions().map(|version| version.key) {
        let (held, restored) = (before.get(&key), keys.get(&key));
        if held.is_some() && held == after.get(&key) && held != restored {
            return Err(format!("{held:?} was there all the time, and is restored as {restored:?}"));
        }
    }
    Ok(())
}

/// No committed offset lies beyond the records. One that nobody changed is set back no further than that.
fn judge_offsets(consumers: &Consumers, partition: &CatalogPartition, tail: u64, taken: &Taken) -> Result<(), String> {
    let (topic, number) = (partition.topic, partition.number);
    let of = |consumers: &Consumers, name: &str| consumers.group(name)?.committed_offset(topic, number).cloned();
    let place = format!("{}/{number}, which ends at {tail}", partition.topic_name);
    for (name, _) in consumers.groups() {
        if let Some(beyond) = of(consumers, name).filter(|committed| committed.offset.0 > tail) {
            return Err(format!("group {name:?} has come to {} in {place}", beyond.offset));
        }
    }
    let (Some(before), Some(after)) = (&taken.before.consumers, &taken.after.consumers) else { return Ok(()) };
    for (name, _) in before.groups() {
        let Some((was, _)) = of(before, name).zip(of(after, name)).filter(|(one, other)| Arc::ptr_eq(one, other))
        else {
            continue;
        };
        let restored = of(consumers, name).map(|committed| committed.offset.0);
        if restored != Some(was.offset.0.min(tail)) {
            return Err(format!("group {name:?} had come to {} in {place}, and is at {restored:?}", was.offset));
        }
    }
    Ok(())
}
