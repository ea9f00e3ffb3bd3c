//! The names of replicas' directories.

use balsa_common::ids::GroupId;

/// What the directory of a replica's segments is called: a later one never finds the files of an earlier one.
#[must_use]
pub fn dir_name(group: GroupId, generation: u32) -> String {
    if generation > 1 {
        format!("{group}.{generation}")
    } else {
        group.to_string()
    }
}

/// Which replica a directory's name stands for.
#[must_use]
pub fn replica_of_dir(name: &str) -> Option<(GroupId, u32)> {
    let (group, generation) = name.split_once('.').unwrap_or((name, "1"));
    let replica = (GroupId(group.parse().ok()?), generation.parse().ok()?);
    Some(replica).filter(|(group, generation)| dir_name(*group, *generation) == name)
}
