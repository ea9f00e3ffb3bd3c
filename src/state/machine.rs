//! Wraps all state machines in one type, so that the same replica and driver code runs every group.
//!
//! It only dispatches. A snapshot's first byte identifies its machine, so a partition is never restored from a catalog
//! snapshot.

use super::catalog::{Catalog, CatalogCommand, CatalogMachine, TopicKind};
use super::consumers::{Consumers, ConsumersCommand, ConsumersMachine};
use super::form::{self, USE_SECTIONS};
use super::keys::{Keys, KeysCommand, KeysMachine};
use super::partition::{PartitionCommand, PartitionMachine, PartitionSettings, PartitionView};
use super::stepped::SteppedSnapshot;
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::level::Level;
use balsa_group::machine::{Applied, Chunks, Command, EntryStamp, Loader, StateMachine};
use balsa_storage::journal::base::WITHOUT_STATE;
use balsa_storage::segments::Needed;
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;
use std::sync::Arc;

const TAG_PARTITION: u8 = 1;
const TAG_CATALOG: u8 = 2;
const TAG_KEYS: u8 = 3;
const TAG_CONSUMERS: u8 = 4;
const LEVEL_OF_LARGE_STATES: Level = Level(4);

/// The state machine of any group.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // nearly all groups are partitions
pub enum Machine {
    Partition(PartitionMachine),
    Catalog(CatalogMachine),
    Keys(KeysMachine),
    Consumers(ConsumersMachine),
}

/// What the node sees of any group's state.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // as above
pub enum MachineView {
    Partition(PartitionView),
    Catalog(Arc<Catalog>),
    Keys(Arc<Keys>),
    Consumers(Arc<Consumers>),
}

impl Machine {
    /// The snapshot in a new partition's first base. Keys begin above `keys_floor`, see [`Catalog::keys_floor`].
    #[must_use]
    pub fn initial_partition(group: GroupId, kind: TopicKind, keys_floor: u64) -> Bytes {
        let machine = match kind {
            TopicKind::Records | TopicKind::Schemas => {
                Machine::Partition(PartitionMachine::new(PartitionSettings::new(group)))
            }
            TopicKind::Keys => Machine::Keys(Keys::above(keys_floor).into()),
            TopicKind::Consumers => Machine::Consumers(ConsumersMachine::default()),
        };
        machine.snapshot()
    }

    #[must_use]
    pub fn partition(&self) -> Option<&PartitionMachine> {
        match self {
            Machine::Partition(partition) => Some(partition),
            _ => None,
        }
    }

    /// The snapshot in the catalog's first base.
    #[must_use]
    pub fn initial_catalog() -> Bytes {
        Machine::Catalog(CatalogMachine::new()).snapshot()
    }

    /// The command that makes any machine write its snapshots as sections; see [`StateMachine::upgrade`].
    #[must_use]
    pub fn use_sections() -> Bytes {
        Bytes::from_static(USE_SECTIONS)
    }
}

impl MachineView {
    /// The partition's view, if it is one.
    #[must_use]
    pub fn partition(&self) -> Option<PartitionView> {
        match self {
            MachineView::Partition(view) => Some(view.clone()),
            _ => None,
        }
    }

    /// The catalog, if it is that.
    #[must_use]
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        match self {
            MachineView::Catalog(catalog) => Some(catalog),
            _ => None,
        }
    }

    /// The keys, if it is them.
    #[must_use]
    pub fn keys(&self) -> Option<&Arc<Keys>> {
        match self {
            MachineView::Keys(keys) => Some(keys),
            _ => None,
        }
    }

    /// The groups of consumers, if it is them.
    #[must_use]
    pub fn consumers(&self) -> Option<&Arc<Consumers>> {
        match self {
            MachineView::Consumers(consumers) => Some(consumers),
            _ => None,
        }
    }
}

/// Kinds of commands have numbers of their own in all machines together.
impl Command for Machine {
    fn level_of(command: &Bytes) -> Option<Level> {
        PartitionCommand::level_of(command)
            .or_else(|| CatalogCommand::level_of(command))
            .or_else(|| KeysCommand::level_of(command))
            .or_else(|| ConsumersCommand::level_of(command))
            .or_else(|| (command == USE_SECTIONS).then_some(form::LEVEL))
    }

    fn bytes_max(command: &Bytes) -> usize {
        KeysCommand::bytes_max(command).max(PartitionCommand::bytes_max(command))
    }

    fn batch_at(command: &Bytes) -> Option<u32> {
        PartitionCommand::batch_at(command)
    }

    fn adds_data(command: &Bytes) -> bool {
        PartitionCommand::adds_data(command) || CatalogCommand::adds_data(command) || KeysCommand::adds_data(command)
    }

    fn is_vital(command: &Bytes) -> bool {
        PartitionCommand::is_vital(command)
            || CatalogCommand::is_vital(command)
            || KeysCommand::is_vital(command)
            || ConsumersCommand::is_vital(command)
    }
}

impl StateMachine for Machine {
    type Command = Machine;
    type View = MachineView;

    fn apply(&mut self, place: EntryStamp, command: &Bytes) -> Applied {
        match self {
            Machine::Partition(partition) => partition.apply(place, command),
            Machine::Catalog(catalog) => catalog.apply(place, command),
            Machine::Keys(keys) => keys.apply(place, command),
            Machine::Consumers(consumers) => consumers.apply(place, command),
        }
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        match snapshot.first() {
            Some(&TAG_PARTITION) => PartitionMachine::level_of_snapshot(&snapshot.slice(1..)),
            Some(&TAG_CATALOG) => CatalogMachine::level_of_snapshot(&snapshot.slice(1..)),
            Some(&TAG_KEYS) => KeysMachine::level_of_snapshot(&snapshot.slice(1..)),
            Some(&TAG_CONSUMERS) => ConsumersMachine::level_of_snapshot(&snapshot.slice(1..)),
            _ if snapshot == WITHOUT_STATE => LEVEL_OF_LARGE_STATES,
            _ => Level::FIRST,
        }
    }

    fn lacking(&self, index: balsa_common::ids::LogIndex, tail: Offset) -> std::ops::Range<Offset> {
        match self.view().partition() {
            Some(partition) => partition.lacking(index, tail),
            None => self.log_start().min(tail)..tail,
        }
    }

    fn unstable_from(&self) -> Option<Offset> {
        self.view().partition()?.barrier()
    }

    fn log_start(&self) -> Offset {
        match self {
            Machine::Partition(partition) => partition.log_start(),
            Machine::Catalog(catalog) => catalog.log_start(),
            Machine::Keys(keys) => keys.log_start(),
            Machine::Consumers(consumers) => consumers.log_start(),
        }
    }

    fn needed(&self) -> Needed {
        match self {
            Machine::Partition(partition) => partition.needed(),
            _ => self.log_start().into(),
        }
    }

    fn readable_from(&self, stored: Offset) -> Offset {
        match self {
            Machine::Partition(partition) => partition.readable_from(stored),
            _ => stored,
        }
    }

    fn tail(&self) -> Offset {
        match self {
            Machine::Partition(partition) => partition.tail(),
            Machine::Catalog(catalog) => catalog.tail(),
            Machine::Keys(keys) => keys.tail(),
            Machine::Consumers(consumers) => consumers.tail(),
        }
    }

    fn snapshot(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            Machine::Partition(partition) => {
                into.put_u8(TAG_PARTITION);
                partition.encode(&mut into);
            }
            Machine::Catalog(catalog) => {
                into.put_u8(TAG_CATALOG);
                catalog.catalog().encode(&mut into);
            }
            Machine::Keys(keys) => {
                into.put_u8(TAG_KEYS);
                keys.view().encode(&mut into);
            }
            Machine::Consumers(consumers) => {
                into.put_u8(TAG_CONSUMERS);
                consumers.view().encode(&mut into);
            }
        }
        into.freeze()
    }

    fn is_large(&self) -> bool {
        match self {
            Machine::Partition(_) | Machine::Catalog(_) => false,
            Machine::Keys(keys) => keys.is_large(),
            Machine::Consumers(consumers) => consumers.is_large(),
        }
    }

    fn chunks(&self) -> Chunks<'_> {
        match self {
            Machine::Partition(_) | Machine::Catalog(_) => Box::new(once(self.snapshot())),
            Machine::Keys(keys) => Box::new(once(Bytes::from_static(&[TAG_KEYS])).chain(keys.chunks())),
            Machine::Consumers(it) => Box::new(once(Bytes::from_static(&[TAG_CONSUMERS])).chain(it.chunks())),
        }
    }

    fn loader(older: Option<&Machine>) -> Option<Box<dyn Loader<Machine>>> {
        let older = older.map(Machine::view);
        Some(Box::new(MachineLoader::BeforeTag(Box::new(older))))
    }

    fn snapshot_bytes(&self) -> usize {
        match self {
            Machine::Partition(partition) => partition.snapshot_bytes(),
            Machine::Catalog(catalog) => catalog.snapshot_bytes(),
            Machine::Keys(keys) => keys.snapshot_bytes(),
            Machine::Consumers(consumers) => consumers.snapshot_bytes(),
        }
    }

    fn must_not_go_back(&self) -> bool {
        matches!(self, Machine::Catalog(catalog) if catalog.must_not_go_back())
    }

    fn has_readers(&self) -> bool {
        match self {
            Machine::Partition(partition) => partition.has_readers(),
            Machine::Catalog(catalog) => catalog.has_readers(),
            Machine::Keys(keys) => keys.has_readers(),
            Machine::Consumers(consumers) => consumers.has_readers(),
        }
    }

    /// Leases need no notice, because their leader counts ticks.
    fn jumped(&self, from: TimestampMs) -> Option<Bytes> {
        match self {
            Machine::Partition(partition) => partition.jumped(from),
            Machine::Consumers(_) => Some(ConsumersCommand::Jump { from }.encode()),
            _ => None,
        }
    }

    fn upgrade(&self) -> Option<Bytes> {
        match self {
            Machine::Partition(partition) => partition.upgrade(),
            Machine::Catalog(catalog) => catalog.upgrade(),
            Machine::Keys(keys) => keys.upgrade(),
            Machine::Consumers(consumers) => consumers.upgrade(),
        }
    }

    fn restore(snapshot: &Bytes) -> Result<Machine, String> {
        match snapshot.first() {
            Some(&TAG_PARTITION) => PartitionMachine::restore(&snapshot.slice(1..)).map(Machine::Partition),
            Some(&TAG_CATALOG) => CatalogMachine::restore(&snapshot.slice(1..)).map(Machine::Catalog),
            Some(&TAG_KEYS) => KeysMachine::restore(&snapshot.slice(1..)).map(Machine::Keys),
            Some(&TAG_CONSUMERS) => ConsumersMachine::restore(&snapshot.slice(1..)).map(Machine::Consumers),
            _ if snapshot == WITHOUT_STATE => Err("the state is stored in a snapshot file".into()),
            Some(tag) => {
                Err(format!("snapshot starts with tag {tag}; those from {TAG_PARTITION} to {TAG_CONSUMERS} are known"))
            }
            None => Err("snapshot is empty".into()),
        }
    }

    fn view(&self) -> MachineView {
        match self {
            Machine::Partition(partition) => MachineView::Partition(partition.view()),
            Machine::Catalog(catalog) => MachineView::Catalog(catalog.view()),
            Machine::Keys(keys) => MachineView::Keys(keys.view()),
            Machine::Consumers(consumers) => MachineView::Consumers(consumers.view()),
        }
    }
}

/// The first chunk is the tag, which selects the loader of the others.
enum MachineLoader {
    BeforeTag(Box<Option<MachineView>>),
    Keys(Box<dyn Loader<Keys>>),
    Consumers(Box<dyn Loader<Consumers>>),
}

impl Loader<Machine> for MachineLoader {
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String> {
        let older = match self {
            MachineLoader::Keys(keys) => return keys.feed(chunk),
            MachineLoader::Consumers(consumers) => return consumers.feed(chunk),
            MachineLoader::BeforeTag(older) => older.take(),
        };
        *self = match chunk[..] {
            [TAG_KEYS] => MachineLoader::Keys(Keys::loader(older.and_then(|it| it.keys().cloned()))),
            [TAG_CONSUMERS] => {
                MachineLoader::Consumers(Consumers::loader(older.and_then(|it| it.consumers().cloned())))
            }
            _ => return Err("the snapshot contains neither keys nor consumer groups".into()),
        };
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Machine, String> {
        match *self {
            MachineLoader::BeforeTag(_) => Err("snapshot is empty".into()),
            MachineLoader::Keys(keys) => Ok(Machine::Keys(keys.finish()?.into())),
            MachineLoader::Consumers(consumers) => Ok(Machine::Consumers(consumers.finish()?.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_restores_the_machine_it_was_taken_of_and_no_other() {
        let partition = Machine::initial_partition(GroupId(7), TopicKind::Records, 0);
        let restored = Machine::restore(&partition).unwrap();
        assert_eq!(restored.view().partition().unwrap().group, GroupId(7));
        assert_eq!(restored.snapshot(), partition);

        let catalog = Machine::initial_catalog();
        let restored = Machine::restore(&catalog).unwrap();
        assert!(restored.view().catalog().unwrap().cluster().is_none());
        assert_eq!(restored.snapshot(), catalog);

        let keys = Machine::initial_partition(GroupId(7), TopicKind::Keys, 0);
        let restored = Machine::restore(&keys).unwrap();
        assert_eq!(restored.view().keys().unwrap().revision(), 1);
        assert_eq!(restored.snapshot(), keys);

        assert_eq!(Machine::restore(&Bytes::new()).unwrap_err(), "snapshot is empty");
        let other = Bytes::from([&[9], &partition[1..]].concat());
        assert!(Machine::restore(&other).unwrap_err().contains("tag 9"));
        let swapped = Bytes::from([&[TAG_CATALOG], &partition[1..]].concat());
        assert!(Machine::restore(&swapped).unwrap_err().contains("snapshot of the cluster metadata"));
    }
}
