//! `balsa verify --dir`: reports the damaged files in a stopped node's directory, their partitions and the lost
//! records.

use super::{clear, name, show};
use balsa_backup::verify::{self, StoredDamage, VerifiedDir, VerifyDirError};
use balsa_common::ids::{GroupId, Offset};
use balsa_common::level::Level;
use balsa_state::catalog::Catalog;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted};
use balsa_terminal::Common;
use serde_json::{json, Value};
use std::ops::Range;
use std::path::Path;

pub(super) async fn verify(common: &Common, dir: &Path) -> Result<(), Failure> {
    let disk = crate::disk()?;
    let mut shown = None;
    let verified = verify::verify(&disk, dir, Level::NEWEST, |so_far, groups| {
        let read = bytes_text(so_far.bytes);
        show(&mut shown, || format!("{} of {} done, {read} read", so_far.groups, counted(groups as u64, "group")));
    });
    let verified = verified.await;
    clear(&mut shown);
    let verified = verified.map_err(|error| match error {
        VerifyDirError::InUse(_) => Failure::precondition(error.to_string()),
        VerifyDirError::Nothing { .. } => Failure::not_found(error.to_string()),
        VerifyDirError::Newer(_) | VerifyDirError::Unreadable(_) => Failure::failed(error.to_string()),
    })?;
    let mut out = common.out();
    for damage in &verified.damage {
        out.print(damage_json(damage, &verified.catalog), &format!("! {}", damage_text(damage, &verified.catalog)))?;
    }
    if out.is_json() {
        out.json(&json!({
            "what": "node", "node": verified.node.map(|node| node.0), "groups": verified.groups,
            "segments": verified.segments, "bytes": verified.bytes, "damage": verified.damage.len(),
        }))?;
    }
    out.flush()?;
    let VerifiedDir { node, groups, segments, bytes, damage, catalog } = verified;
    let whose = node.map_or("a node".to_owned(), |node| format!("node {node}"));
    match damage.first() {
        None => {
            let (groups, segments) = (counted(groups as u64, "group"), counted(segments as u64, "segment"));
            eprintln!("the data of {whose} is intact: its WAL, {groups}, {segments} of {}", bytes_text(bytes));
            Ok(())
        }
        Some(first) => {
            let count = counted(damage.len() as u64, "damage");
            Err(Failure::corruption(format!("{count} in the data of {whose}; {}", damage_text(first, &catalog))))
        }
    }
}

/// "FILE is damaged at position 5: why; access/0, offsets 3 to 5".
fn damage_text(damage: &StoredDamage, catalog: &Catalog) -> String {
    let StoredDamage { at, groups, offsets: Range { start, end } } = damage;
    let names = groups.iter().map(|group| match catalog.partition(*group) {
        Some(partition) => name(&partition.topic_name, partition.number),
        None if *group == GroupId::CATALOG => name("", 0),
        None => format!("group {group}"),
    });
    let names: Vec<String> = names.collect();
    let whose = if names.is_empty() { String::new() } else { format!("; {}", names.join(", ")) };
    match start < end {
        true => format!("{at}{whose}, offsets {start} to {}", end.0 - 1),
        false => format!("{at}{whose}"),
    }
}

/// Programs rely on the names: add fields, change none.
fn damage_json(damage: &StoredDamage, catalog: &Catalog) -> Value {
    let StoredDamage { at, groups, offsets } = damage;
    let partitions = groups.iter().map(|group| {
        let partition = catalog.partition(*group);
        let (topic, number) = (partition.map(|found| &*found.topic_name), partition.map(|found| found.number));
        json!({"group": group.0, "topic": topic, "partition": number})
    });
    let place = |offset: Offset| (offsets.start < offsets.end).then_some(offset.0);
    json!({
        "what": "damage", "file": at.file.display().to_string(), "position": at.position, "reason": at.what,
        "groups": partitions.collect::<Vec<_>>(), "start": place(offsets.start), "end": place(offsets.end),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_storage::inspect::FileDamage;

    #[test]
    fn damage_is_told_with_its_groups_and_with_its_records_if_there_are_any() {
        let at = FileDamage { file: "f".into(), position: 5, what: "rot".into() };
        let mut damage =
            StoredDamage { at, groups: [GroupId::CATALOG, GroupId(9)].into(), offsets: Offset(3)..Offset(6) };
        let (catalog, place) = (Catalog::default(), damage.at.to_string());
        assert_eq!(damage_text(&damage, &catalog), format!("{place}; the cluster metadata, group 9, offsets 3 to 5"));
        let groups = [0, 9].map(|group| json!({"group": group, "topic": null, "partition": null}));
        let expected = json!({"what": "damage", "file": "f", "position": 5, "reason": "rot", "groups": groups, "start": 3, "end": 6});
        assert_eq!(damage_json(&damage, &catalog), expected);

        (damage.groups, damage.offsets) = ([].into(), Offset(3)..Offset(3));
        assert_eq!(damage_text(&damage, &catalog), place);
        assert!(["start", "end"].iter().all(|field| damage_json(&damage, &catalog)[field].is_null()));
    }
}
