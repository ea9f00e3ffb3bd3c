//! Reports on a group's directory or one of its segment files: frames, the results of their commands, and damage.
//!
//! Bytes after the last valid frame of the newest segment may be a torn write or damage. Only the node's journal can
//! decide which: everything that its base covers was synced, and must be present.

use super::Report;
use crate::disk::Disk;
use crate::journal::format::FrameKind;
use crate::journal::{self, newest_dir};
use crate::segments::inspect::{
    inspect, inspect_snapshot, Ending, FrameReport, IndexStatus, SegmentHeader, SegmentReport,
};
use crate::segments::{backup_snapshot, snapshot_path, EntryKind};
use balsa_common::ids::{GroupId, LogIndex};
use balsa_common::telemetry::chain;
use serde_json::{json, Value};
use std::path::{Path, PathBuf};

pub(super) async fn report(disk: &dyn Disk, path: &Path, report: &mut Report<'_>) -> Result<(), String> {
    let segment = segment_of(path);
    let path = segment.as_deref().unwrap_or(path);
    let files = files_of(disk, path).await?;
    let mut before: Option<SegmentReport> = None;
    for (at, file) in files.iter().enumerate() {
        let found = inspect(disk, file, |frame| report.line(frame_text(frame), frame_json(frame)));
        let found = found.await.map_err(|error| chain(&error))?;
        for damage in &found.damage {
            report.damage(file, damage.position, &damage.what);
        }
        let header = found.header.as_ref().ok();
        if let Some(what) = before.zip(header).and_then(|(before, header)| before.broken_before(header)) {
            report.damage(file, 0, &what);
        }
        summary_lines(file, &found, report);
        if let Some(header) = header.filter(|header| !header.base.has_state()) {
            snapshot_lines(disk, file, header, report).await?;
        }
        if at + 1 < files.len() {
            if let Ending::Torn { position } | Ending::Zeros { position } = found.ending {
                report.damage(file, position, "a sealed segment has data after its last frame");
            }
        } else if file != path || found.ending != Ending::Exact {
            // A sealed segment that is named alone need not be the last.
            hold_against_journal(disk, file, &found, report).await?;
        }
        before = Some(found);
    }
    Ok(())
}

/// The segment to which a snapshot file belongs; `None` for other files.
fn segment_of(path: &Path) -> Option<PathBuf> {
    let stem = path.file_name()?.to_str()?.trim_end_matches(".seg").strip_suffix(".snap")?;
    Some(path.with_file_name(format!("{stem}.seg")))
}

async fn snapshot_lines(
    disk: &dyn Disk,
    segment: &Path,
    header: &SegmentHeader,
    report: &mut Report<'_>,
) -> Result<(), String> {
    for file in [snapshot_path(segment), backup_snapshot(segment)] {
        let found = inspect_snapshot(disk, &file, &header.base, u64::MAX).await.map_err(|error| chain(&error))?;
        let Some(found) = found else { continue };
        let (name, index, bytes) = (file.display().to_string(), header.base.index, found.bytes);
        match found.damage {
            Some(what) => report.damage(&file, bytes, what),
            None => report.line(
                format!("{name}: the state after index {index}; {bytes} bytes, intact"),
                json!({"what": "snapshot", "file": name, "index": index.0, "bytes": bytes}),
            ),
        }
    }
    Ok(())
}

async fn files_of(disk: &dyn Disk, path: &Path) -> Result<Vec<PathBuf>, String> {
    let is_segment = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "seg");
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let names = disk.list(path).await.map_err(|error| format!("cannot list {}: {error}", path.display()))?;
    let files: Vec<PathBuf> = names.into_iter().filter(|file| is_segment(file) && segment_of(file).is_none()).collect();
    if files.is_empty() {
        return Err(format!(
            "{} contains no segments; specify a directory under `groups` in a node's data directory, or a .seg \
             file",
            path.display()
        ));
    }
    Ok(files)
}

/// The last segment must hold everything through the base that the node's journal recorded for the group. If that
/// journal is not where it should be, nothing is held against it.
async fn hold_against_journal(
    disk: &dyn Disk,
    file: &Path,
    found: &SegmentReport,
    report: &mut Report<'_>,
) -> Result<(), String> {
    let Ok(header) = &found.header else { return Ok(()) };
    let position = match found.ending {
        Ending::Torn { position } | Ending::Zeros { position } => position,
        Ending::Exact => found.file_bytes,
    };
    let last = found.last_index.unwrap_or(header.base.index);
    let data_dir = std::path::absolute(file).ok().and_then(|file| Some(file.ancestors().nth(3)?.to_owned()));
    let names = match data_dir {
        Some(dir) => disk.list(&dir).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let base = match newest_dir(&names) {
        Some(journal) => recorded_base(disk, journal, header.group).await?,
        None => None,
    };
    match base {
        Some(base) if base > last => {
            let what = format!("the WAL records entries through {base} as synced, but the last one here is {last}");
            report.damage(file, position, &what);
        }
        Some(_) => {}
        None if matches!(found.ending, Ending::Torn { .. }) => report.line(
            format!(
                "  {position:>10}  no frame: either a write torn by a crash or damage; the WAL is needed to \
             decide which"
            ),
            json!({"what": "torn", "position": position}),
        ),
        None => {}
    }
    Ok(())
}

/// The newest base of a group in a journal.
async fn recorded_base(disk: &dyn Disk, dir: &Path, group: GroupId) -> Result<Option<LogIndex>, String> {
    let journal = journal::inspect::inspect(disk, dir).await.map_err(|error| chain(&error))?;
    let mut base = None;
    for file in &journal.files {
        let found = journal.read_file(disk, file).await.map_err(|error| chain(&error))?;
        let frames = found.group_commits.iter().filter(|_| found.named).flat_map(|one| &one.frames);
        let bases = frames
            .map(|frame| frame.header)
            .filter(|frame| frame.group == group && matches!(frame.kind, FrameKind::Base | FrameKind::RestatedBase));
        base = base.max(bases.map(|frame| LogIndex(frame.index)).max());
    }
    Ok(base)
}

fn summary_lines(file: &Path, found: &SegmentReport, report: &mut Report<'_>) {
    let name = file.display().to_string();
    let ending = match found.ending {
        Ending::Exact => "nothing after them".to_string(),
        Ending::Zeros { position } => format!("zeros from {position} on"),
        Ending::Torn { position } => format!("no frame from {position} on"),
    };
    let index = match found.index {
        IndexStatus::Good => "good",
        IndexStatus::SoFar => "of its first part",
        IndexStatus::Absent => "none",
        IndexStatus::Differs => "of another content; it is rebuilt when needed",
    };
    let last = found.last_index.map_or("none".to_string(), |index| index.to_string());
    let SegmentReport { file_bytes, frames, tail, .. } = found;
    let head = found.header.as_ref().map_or("header damaged".to_string(), header_text);
    report.line(
        format!("{name}: {head}; {file_bytes} bytes, {frames} frames, last index {last}, tail {tail}, {ending}; index file: {index}"),
        json!({
            "what": "segment", "file": name, "header": found.header.as_ref().ok().map(header_json), "bytes": file_bytes,
            "frames": frames, "last_index": found.last_index.map(|index| index.0), "tail": tail.0,
            "index_file": matches!(found.index, IndexStatus::Good | IndexStatus::SoFar),
        }),
    );
}

fn header_text(header: &SegmentHeader) -> String {
    let SegmentHeader { group, starts_log, base } = header;
    let start = if *starts_log { ", the log's first" } else { "" };
    format!("group {group} after index {} term {} offset {}{start}", base.index, base.term, base.tail)
}

fn header_json(header: &SegmentHeader) -> Value {
    let base = &header.base;
    json!({
        "group": header.group.0, "starts_log": header.starts_log, "index": base.index.0, "term": base.term.0,
        "offset": base.tail.0, "hash": base.chain.to_string(),
    })
}

fn frame_text(frame: &FrameReport) -> String {
    let FrameReport { position, index, term, timestamp, bytes, .. } = frame;
    let what = match frame.kind {
        EntryKind::Empty => "a leader's first entry".to_string(),
        EntryKind::ConfChange => "a change of members".to_string(),
        EntryKind::Commands => frame.items.iter().map(|item| item.result.to_string()).collect::<Vec<_>>().join("; "),
    };
    format!("  {position:>10}  index {index} term {term} time {timestamp}, {bytes} bytes: {what}")
}

fn frame_json(frame: &FrameReport) -> Value {
    let kind = match frame.kind {
        EntryKind::Empty => "empty",
        EntryKind::Commands => "commands",
        EntryKind::ConfChange => "conf_change",
    };
    json!({
        "what": "frame", "position": frame.position, "bytes": frame.bytes, "index": frame.index.0, "term": frame.term.0,
        "kind": kind, "timestamp": frame.timestamp.0, "hash": frame.chain.to_string(),
        "commands": frame.items.iter().map(|item| item.result.to_string()).collect::<Vec<_>>(),
    })
}
