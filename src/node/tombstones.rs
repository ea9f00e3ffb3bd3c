//! Drops the journal's tombstones for replicas of deleted partitions.
//!
//! A removed replica leaves a tombstone, because after a restart the node's catalog may predate the removal and would
//! start the replica again. The group id of a deleted partition is never reused. So once the catalog state from which
//! this journal replays includes the deletion, no later state can refer to the group, and the tombstone is no longer
//! needed.

use balsa_common::ids::GroupId;
use balsa_group::machine::StateMachine;
use balsa_state::catalog::GroupStanding;
use balsa_state::Machine;
use balsa_storage::journal::{Journal, Recovered};

/// To be called before anything is written.
pub(super) fn forget(journal: &mut Journal, recovered: &mut Recovered) {
    if recovered.removed.is_empty() {
        return;
    }
    let catalog = recovered.groups.get(&GroupId::CATALOG).map(|group| Machine::restore(&group.base.state));
    let Some(Ok(Machine::Catalog(catalog))) = catalog else { return };
    let is_deleted = |group: &GroupId| catalog.catalog().standing(*group) == GroupStanding::Removed;
    let deleted: Vec<GroupId> = recovered.removed.keys().copied().filter(is_deleted).collect();
    if !deleted.is_empty() {
        journal.forget_removed(&deleted);
        deleted.iter().for_each(|group| _ = recovered.removed.remove(group));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{Incarnation, LogIndex, NodeId, Term, TimestampMs, TopicId};
    use balsa_common::level::Level;
    use balsa_group::machine::EntryStamp;
    use balsa_server::stub::genesis;
    use balsa_state::catalog::{CatalogCommand, TopicSettings};
    use balsa_storage::disk::sim::SimDisk;
    use balsa_storage::journal::base::Base;
    use balsa_storage::journal::{JournalIdentity, JournalOptions, RecoveredGroup};
    use futures::FutureExt;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    #[test]
    fn a_tombstone_goes_once_the_catalog_on_this_disk_knows_that_its_partition_is_deleted() {
        let mut machine = Machine::restore(&Machine::initial_catalog()).expect("it is one");
        let mut index = 1;
        let mut apply = |command: CatalogCommand| {
            index += 1;
            let place = EntryStamp { index: LogIndex(index), term: Term(1), timestamp: TimestampMs(5) };
            machine.apply(place, &command.encode());
            machine.view().catalog().cloned().expect("it is one")
        };
        let create = |name: &str| CatalogCommand::CreateTopic {
            topic: TopicId([name.as_bytes()[0]; 16]),
            name: name.into(),
            partitions: 1,
            replication: 1,
            batch_bytes_max: 0,
            settings: TopicSettings::default(),
        };
        apply(CatalogCommand::Bootstrap(genesis(1, Level::FIRST)));
        apply(create("deleted"));
        let before = apply(create("present"));
        let group = |name: &str| before.partitions().find(|one| &*one.topic_name == name).expect("it is there").group;
        apply(CatalogCommand::DeleteTopic { name: "deleted".into() });

        let later = GroupId(before.next_group().0 + 5);
        let of_catalog = |state| {
            let base = Base { index: LogIndex(9), term: Term(1), state, ..Base::default() };
            BTreeMap::from([(GroupId::CATALOG, RecoveredGroup { base, ..RecoveredGroup::default() })])
        };
        let owner = JournalIdentity { node_id: NodeId(1), incarnation: Incarnation([1; 16]) };
        let disk = Arc::new(SimDisk::new());
        let journal = Journal::create(disk, "/j".into(), JournalOptions::default(), owner).now_or_never();
        let mut journal = journal.expect("the simulated disk answers at once").expect("created");
        let removed = BTreeMap::from([(group("deleted"), 1), (group("present"), 2), (later, 1)]);
        let mut recovered = Recovered {
            groups: of_catalog(Machine::initial_catalog()),
            removed: removed.clone(),
            ..Recovered::default()
        };
        forget(&mut journal, &mut recovered);
        assert_eq!(recovered.removed, removed, "a catalog that is older may yet name them");
        recovered.groups = of_catalog(machine.snapshot());
        forget(&mut journal, &mut recovered);
        assert_eq!(recovered.removed, BTreeMap::from([(group("present"), 2), (later, 1)]));
    }
}
