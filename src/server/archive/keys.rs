//! The keys of the archive's objects. Pure.
//!
//! ```text
//! archive/CLUSTER/enabled
//! archive/CLUSTER/TOPIC_ID/PARTITION/FIRST-LAST-GROUP-TERM-NONCE.seg     or .page
//! ```
//!
//! Backups begin with the cluster id instead, so both may share a location.

use balsa_common::ids::{ClusterId, GroupId, LogIndex, Term, TopicId};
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

pub(crate) fn probes(cluster: ClusterId) -> String {
    format!("archive/{cluster}/probes/")
}

#[must_use]
pub fn of_topic(cluster: ClusterId, topic: TopicId) -> String {
    format!("archive/{cluster}/{topic}/")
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
        let Upload { cluster, group, term, nonce } = row.upload;
        let (first, last, kind) = (row.from.index.0 + 1, row.to.index.0, if row.height == 0 { "seg" } else { "page" });
        format!("{}{first:020}-{last:020}-{}-{}-{nonce:016x}.{kind}", self.prefix(cluster), group.0, term.0)
    }

    /// An object's upload, and its first and last entries; `None` for a key that Balsa has not written.
    #[must_use]
    pub fn parse(self, cluster: ClusterId, key: &str) -> Option<(Upload, [LogIndex; 2])> {
        let name = key.strip_prefix(&self.prefix(cluster))?;
        let name = name.strip_suffix(".seg").or(name.strip_suffix(".page"))?;
        let [first, last, group, term, nonce] = *Vec::from_iter(name.split('-')) else { return None };
        let [first, last, group, term] =
            [first.parse().ok()?, last.parse().ok()?, group.parse().ok()?, term.parse().ok()?];
        let nonce = u64::from_str_radix(nonce, 16).ok()?;
        Some((Upload { cluster, group: GroupId(group), term: Term(term), nonce }, [first, last].map(LogIndex)))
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
            assert_eq!(folder.parse(cluster, &key), Some((upload, [LogIndex(1), row.to.index])));
            assert_eq!(folder.parse(ClusterId(rng.gen()), &key), None);
            assert_eq!(Folder { partition: partition + 1, ..folder }.parse(cluster, &key), None);
            for other in
                [&format!("{key}.bak"), &key.replace("/0000", "/old/0000"), &key[..rng.gen_range(0..key.len())]]
            {
                assert_eq!(folder.parse(cluster, other), None, "{other}");
            }
        }
    }
}
