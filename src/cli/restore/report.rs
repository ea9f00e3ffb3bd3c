//! Reports what a restored topic contains, and how it differs from the old one.

use crate::new_cluster::{ending_json, tell_head};
use balsa_backup::topic_restore::{Copied, Offsets, Restored};
use balsa_backup::BackedUpTopic;
use balsa_common::telemetry::listed;
use balsa_notation::moment::duration_text;
use balsa_state::catalog::{Cleanup, Tiering};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use serde_json::json;
use std::ops::Range;

pub(crate) fn report(common: &Common, restored: Restored<'_>) -> Result<(), Failure> {
    let (source, new, mut out) = (restored.source, &restored.target.name, common.out());
    tell_head(&mut out, &source.head, &source.absent)?;
    for (partition, (number, Copied { records, old_offsets, .. })) in source.partitions.iter().zip(&restored.copied) {
        let Range { start, end } = *old_offsets;
        let shift =
            if restored.offsets == Offsets::Renumbered { (end - start == *records).then_some(start) } else { Some(0) };
        let offsets = match shift {
            _ if *records == 0 => String::new(),
            Some(0) => ", with the same offsets".to_owned(),
            Some(shift) => format!(", with offsets lower by {shift}"),
            None => format!(", renumbered from 0; the old offsets {start} to {} had gaps", end - 1),
        };
        let (mut line, count) = (ending_json(&partition.ending), counted(*records, "record"));
        line["records"] = json!(records);
        line["old_offsets"] = json!([start, end]);
        line["offsets_lower_by"] = json!(shift);
        out.print(line, &format!("  {}\n    {new}/{number} has {count}{offsets}", partition.ending))?;
    }
    let records: u64 = restored.copied.values().map(|it| it.records).sum();
    let mut notes = notes(&restored, restored.copied.values().map(|it| it.escaped_headers).sum());
    notes.extend(restored.warnings);
    let groups = source.consumer_groups.as_ref().map(|all| Vec::from_iter(all.keys().map(|group| &**group)));
    let groups = if restored.offsets == Offsets::KeptWithGroups { Some(Vec::new()) } else { groups };
    let summary = json!({
        "what": "topic", "topic": new, "source": &*source.topic.name, "records": records, "notes": notes,
        "backup_time_ms": source.backup.time.0, "absent_consumer_groups": groups,
        "earlier_topic_backup_time_ms": source.namesake.as_ref().map(|backup| backup.time.0),
    });
    out.print(summary, &format!("topic {new} is ready, with {}", counted(records, "record")))?;
    out.flush()?;
    notes.iter().for_each(|note| eprintln!("{note}"));
    Ok(())
}

/// How the new topic differs from the old one.
fn notes(restored: &Restored<'_>, escaped_headers: u64) -> Vec<String> {
    let (BackedUpTopic { topic: old, kept_settings, .. }, new) = (restored.source, &restored.target.name);
    let groups = match &restored.source.consumer_groups {
        Some(groups) if groups.is_empty() => String::new(),
        Some(groups) if restored.offsets == Offsets::KeptWithGroups => {
            format!("; the offsets of these consumer groups were: {}", listed(groups.keys()))
        }
        Some(groups) => format!(
            "; the backup has offsets of these consumer groups: {}; --keep-offsets --with-groups restores them",
            listed(groups.keys())
        ),
        None => "; the backup's consumer groups cannot be read, so run `balsa backup verify`".to_owned(),
    };
    let offsets = if restored.offsets == Offsets::KeptWithGroups { "" } else { "committed offsets, " };
    let mut notes = vec![format!("{offsets}queues and permissions were not restored{groups}")];
    let age = old.settings.retention_ms.map(|ms| format!(" --retention {}", duration_text(ms)));
    let size = old.settings.retention_bytes.map(|bytes| format!(" --retention-bytes {bytes}B"));
    let limits = String::from_iter(age.into_iter().chain(size));
    if !limits.is_empty() && Cleanup::of(kept_settings).deletes {
        notes.push(format!("retention is off, to keep the records; to turn it on: balsa topic alter {new}{limits}"));
    }
    if Tiering::of(kept_settings).is_enabled && !restored.is_archived {
        notes.push(format!("{new} is not archived, because this cluster has no archive"));
    }
    if restored.target.replication < old.replication {
        let replicas = counted(restored.target.replication.into(), "replica");
        notes.push(format!("{new} has {replicas} instead of {}, for lack of nodes", old.replication));
    }
    if escaped_headers > 0 {
        notes.push(format!("invalid UTF-8 was escaped, as in \\xff, in {}", counted(escaped_headers, "header name")));
    }
    notes
}
