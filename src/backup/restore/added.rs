//! What a cluster gained between the floor and the time of a restore. Added partitions are restored; topics are reported.
//!
//! The catalog does not say when a partition was added. So a topic gets all partitions of the next backup if one of the
//! added ones has a record by the time: with only some of them, keys would map to other partitions than before.

use super::{catalog_of, Restoring};
use crate::intact::Reading;
use crate::list::{List, ListedLog};
use crate::recovery::SurvivingData;
use balsa_common::ids::{GroupId, LogIndex, TimestampMs};
use balsa_node::log_copy::{Boundary, StoredLog};
use balsa_state::catalog::{Catalog, TopicKind};
use balsa_state::loss::{Absent, AbsentKind};
use std::collections::{BTreeMap, BTreeSet};

impl Restoring<'_> {
    /// Takes the added partitions, and notes what stays absent. Returns the partitions that end before the time.
    pub(super) async fn take_added(&mut self, data: &mut SurvivingData) -> Vec<String> {
        let Some(until) = self.choice.at else { return Vec::new() };
        let (mut topics, mut omitted, mut short) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
        let wanted = self.choice.topic.as_deref();
        let (nearest, damaged) = self.nearest_catalogs(until).await;
        // Without its catalog, a backup's partitions cannot be restored, but its manifest names them.
        for log in damaged.iter().flat_map(|list| &list.logs).filter(|log| GroupId(log.group) != GroupId::CATALOG) {
            if wanted.is_none_or(|name| log.name.rsplit_once('/').is_some_and(|(topic, _)| topic == name)) {
                let kind = if may_have_records(log, until) { AbsentKind::Records } else { AbsentKind::Partition };
                omitted.insert(GroupId(log.group), Absent { kind, name: log.name.clone() });
            }
        }
        for (later, list) in nearest {
            for grown in Vec::from_iter(later.topics().filter(|it| wanted.is_none_or(|name| name == &*it.name))) {
                let Some(topic) = data.catalog.topic_by_id(grown.id).cloned() else {
                    topics.extend((grown.created <= until).then(|| grown.name.to_string()));
                    continue;
                };
                let added = later.partitions_of(grown).skip(topic.groups.len()).filter_map(|it| list.log(it.group));
                let added = Vec::from_iter(added);
                if added.is_empty() || topic.kind() != TopicKind::Records {
                    continue;
                }
                let existed = list.time_ms <= until.0 || added.iter().any(|log| may_have_records(log, until));
                if !existed || !data.catalog.adopt_partitions(&topic, &later) {
                    let kind = if existed { AbsentKind::Records } else { AbsentKind::Partition };
                    omitted
                        .extend(added.iter().map(|log| (GroupId(log.group), Absent { kind, name: log.name.clone() })));
                    continue;
                }
                for log in added {
                    if !self.take_added_log(GroupId(log.group), until, data).await {
                        short.push(log.name.clone());
                    }
                    if wanted.is_none() {
                        data.absent.push(Absent { kind: AbsentKind::CommittedOffsets, name: log.name.clone() });
                    }
                }
            }
        }
        data.absent.extend(topics.into_iter().map(|name| Absent { kind: AbsentKind::Topic, name }));
        omitted.retain(|group, _| data.catalog.partition(*group).is_none());
        data.absent.extend(omitted.into_values());
        short
    }

    /// Of the later backups that can be read, the first one after the time and the last one before it. Also returns
    /// the manifests of nearer ones whose catalog is damaged.
    async fn nearest_catalogs(&mut self, until: TimestampMs) -> (Vec<(Catalog, List)>, Vec<List>) {
        let (disk, mut nearest, mut damaged) = (&*self.copier.disk, Vec::new(), Vec::new());
        let after = self.later.0.partition_point(|(backup, _)| backup.time > until);
        for side in [0..after, after..self.later.0.len()] {
            for at in side {
                let Some((backup, list)) = self.later.list(disk, at).await else { continue };
                if let Ok((catalog, _)) = catalog_of(disk, backup, list).await {
                    nearest.push((catalog, list.clone()));
                    break;
                }
                damaged.push(list.clone());
            }
        }
        (nearest, damaged)
    }

    /// Takes the longest usable copy of an added partition. Returns whether it has all records up to the time.
    async fn take_added_log(&mut self, group: GroupId, until: TimestampMs, data: &mut SurvivingData) -> bool {
        let (reading, mut reached) = (Reading { copier: self.copier, group, until: Some(until), through: None }, None);
        for at in 0..self.later.0.len() {
            let Some((backup, log)) = self.later.log(&*self.copier.disk, at, group).await else { continue };
            // All of its entries follow the floor's committed offsets.
            let boundary = self.boundary_of(&log).map(|it| Boundary { settled: LogIndex::ZERO, ..it });
            let is_bounded = boundary.is_some() && log.transactions.is_involved();
            // The boundary may be among the entries that a trimmed copy lacks.
            if log.begins.time_ms > until.0 || (is_bounded && log.begins.offset > 0) {
                continue;
            }
            if is_bounded && log.transactions.is_written && self.has_other_coordinator(at).await {
                continue;
            }
            let found = reading.intact(&log.paths(backup.cluster_dir())).await;
            let Some(end) = found.end.filter(|_| found.is_complete || log.compaction.is_none()) else { continue };
            if Some(end.index) > reached {
                let (files, chain, term, queues) = (found.files, end.link(), log.ends.term.into(), found.queues);
                data.logs
                    .insert(group, StoredLog { group, files, chain, boundary, term, queues, ..StoredLog::default() });
                reached = Some(end.index);
                self.has_transactions |= log.transactions.is_written;
            }
            if found.damage.is_none() {
                return backup.time > until;
            }
        }
        false
    }
}

/// Of trimmed records, nobody knows the time.
fn may_have_records(log: &ListedLog, until: TimestampMs) -> bool {
    log.begins.offset > 0 || log.since_ms.is_some_and(|since| since <= until.0)
}
