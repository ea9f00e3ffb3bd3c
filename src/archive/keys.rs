//! The keys of the archive's objects. Pure.
//!
//! ```text
//! archive/CLUSTER/enabled
//! archive/CLUSTER/TOPIC_ID/PARTITION/FIRST-LAST-GROUP-TERM-NONCE.seg     or .page
//! archive/CLUSTER/TOPIC_ID/PARTITION/note-KIND-NUMBERS
//! archive/CLUSTER/TOPIC_ID/manifest
//! ```
//!
//! Backups begin with the cluster id instead, so both may share a location.

use balsa_common::ids::{ClusterId, GroupId, LogIndex, Term, TimestampMs, TopicId};
use balsa_state::catalog::CatalogPartition;
use balsa_state::partition::{Row, Upload};

/// The object by which a node knows that it has reached the right store.
#[must_use]
pub fn marker(cluster: ClusterId) -> String {
    format!("archive/{cluster}/enabled")
}

/// The marker of the cluster that has uploaded an object.
pub(super) fn marker_above(key: &str) -> String {
    format!("archive/{}/enabled", key.split('/').nth(1).unwrap_or_default())
}

pub fn probes(cluster: ClusterId) -> String {
    format!("archive/{cluster}/probes/")
}

#[must_use]
pub fn of_topic(cluster: ClusterId, topic: TopicId) -> String {
    format!("archive/{cluster}/{topic}/")
}

pub(super) fn manifest(cluster: ClusterId, topic: TopicId) -> String {
    of_topic(cluster, topic) + "manifest"
}

/// A cluster's or a topic's id, as a key has it.
#[must_use]
pub fn parse_id(hex: &str) -> Option<[u8; 16]> {
    u128::from_str_radix(hex, 16).ok().filter(|id| format!("{id:032x}") == hex).map(u128::to_be_bytes)
}

/// An object or a page, as a listing shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredObject {
    pub upload: Upload,
    /// Its first and last entries.
    pub first: LogIndex,
    pub last: LogIndex,
    pub is_page: bool,
    pub bytes: u64,
}

/// An object whose name tells something to later leaders, and to clusters on copies of the same disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Note {
    /// The objects through this entry were trimmed by this time.
    Trimmed(LogIndex, TimestampMs),
    /// The object after this entry was damaged.
    Damaged(LogIndex),
    /// Objects of two histories were seen.
    Forked,
    /// In a deleted topic's folder: the digest of its keys at this time.
    Deleted(u64, TimestampMs),
}

impl Note {
    #[must_use]
    pub fn key(self, folder: &str) -> String {
        match self {
            Note::Trimmed(through, at) => format!("{folder}note-trimmed-{}-{}", through.0, at.0),
            Note::Damaged(after) => format!("{folder}note-damaged-{}", after.0),
            Note::Forked => format!("{folder}note-forked"),
            Note::Deleted(digest, at) => format!("{folder}note-deleted-{digest}-{}", at.0),
        }
    }

    #[must_use]
    pub fn parse(folder: &str, key: &str) -> Option<Note> {
        let mut words = key.strip_prefix(folder)?.strip_prefix("note-")?.split('-');
        let (kind, numbers) = (words.next()?, words.map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>()?);
        match (kind, &*numbers) {
            ("trimmed", &[through, at]) => Some(Note::Trimmed(LogIndex(through), TimestampMs(at))),
            ("damaged", &[after]) => Some(Note::Damaged(LogIndex(after))),
            ("forked", []) => Some(Note::Forked),
            ("deleted", &[digest, at]) => Some(Note::Deleted(digest, TimestampMs(at))),
            _ => None,
        }
    }
}

/// Where one partition's objects are. A recovery does not change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Folder {
    pub topic: TopicId,
    pub partition: u32,
}

impl Folder {
    #[must_use]
    pub fn of(partition: &CatalogPartition) -> Folder {
        Folder { topic: partition.topic, partition: partition.number }
    }

    #[must_use]
    pub fn prefix(self, cluster: ClusterId) -> String {
        format!("{}{}/", of_topic(cluster, self.topic), self.partition)
    }

    #[must_use]
    pub fn key(self, row: &Row) -> String {
        let (first, last, is_page) = (row.from.index.next(), row.to.index, row.height > 0);
        self.key_of(&StoredObject { upload: row.upload, first, last, is_page, bytes: row.directory.end() })
    }

    #[must_use]
    pub fn key_of(self, object: &StoredObject) -> String {
        let Upload { cluster, group, term, nonce } = object.upload;
        let (first, last, kind) = (object.first.0, object.last.0, if object.is_page { "page" } else { "seg" });
        format!("{}{first:020}-{last:020}-{}-{}-{nonce:016x}.{kind}", self.prefix(cluster), group.0, term.0)
    }

    /// `None` for a key that Balsa has not written.
    #[must_use]
    pub fn parse(self, cluster: ClusterId, key: &str, bytes: u64) -> Option<StoredObject> {
        let name = key.strip_prefix(&self.prefix(cluster))?;
        let name = name.strip_suffix(".seg").or(name.strip_suffix(".page"))?;
        let [first, last, group, term, nonce] = *Vec::from_iter(name.split('-')) else { return None };
        let [first, last, group, term] =
            [first.parse().ok()?, last.parse().ok()?, group.parse().ok()?, term.parse().ok()?];
        let nonce = u64::from_str_radix(nonce, 16).ok()?;
        let upload = Upload { cluster, group: GroupId(group), term: Term(term), nonce };
        Some(StoredObject {
            upload,
            first: LogIndex(first),
            last: LogIndex(last),
            is_page: key.ends_with(".page"),
            bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    #[test]
    fn a_key_is_recognised_only_unchanged_and_in_its_own_folder() {
        let mut rng = StdRng::seed_from_u64(1);
        for partition in 0..200 {
            let (cluster, folder) = (ClusterId(rng.gen()), Folder { topic: TopicId(rng.gen()), partition });
            let upload = Upload { cluster, group: GroupId(rng.gen()), term: Term(rng.gen()), nonce: rng.gen() };
            let mut row = Row { upload, height: rng.gen_range(0..3), ..Row::default() };
            row.to.index = LogIndex(rng.gen());
            let key = folder.key(&row);
            assert_eq!(marker_above(&key), marker(cluster));
            assert_eq!(folder.key_of(&folder.parse(cluster, &key, 0).unwrap()), key);
            assert_eq!(parse_id(&cluster.to_string()), Some(cluster.0));
            let (index, time) = (row.to.index, TimestampMs(rng.gen()));
            for note in [Note::Trimmed(index, time), Note::Damaged(index), Note::Forked, Note::Deleted(index.0, time)] {
                assert_eq!(
                    [note.key("a/"), note.key("a/1/"), note.key("a/") + "-1"].map(|it| Note::parse("a/", &it)),
                    [Some(note), None, None]
                );
            }
            assert_eq!(folder.parse(ClusterId(rng.gen()), &key, 0), None);
            assert_eq!(Folder { partition: partition + 1, ..folder }.parse(cluster, &key, 0), None);
            for other in
                [&format!("{key}.bak"), &key.replace("/0000", "/old/0000"), &key[..rng.gen_range(0..key.len())]]
            {
                assert_eq!(folder.parse(cluster, other, 0), None, "{other}");
            }
        }
    }
}
