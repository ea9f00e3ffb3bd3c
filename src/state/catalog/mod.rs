//! The state machine of the catalog, the cluster metadata: nodes, topics, partitions, and each partition's leader and
//! term.
//!
//! Pure, like every state machine here. It assigns group ids and initial replicas, and records the leaders' reports. It
//! does not start groups, move replicas or elect leaders: nodes read the catalog and act. Its leaders and members may
//! lag behind the groups themselves, but never regress.
//!
//! - [`command`]: its commands.
//! - [`view`]: the state, as an immutable snapshot for the node and its watchers.
//! - [`state`]: applies commands.
//! - `nodes`: joins, removes and replaces nodes.
//! - [`placement`]: chooses the nodes for a new partition.
//! - `unreachable`: keeps new partitions available while nodes are down.
//! - `order`: the order in which Kafka's clients see replicas.
//! - [`plan`]: a group's target replicas.
//! - [`balance`]: decides which groups should move, and where.
//! - [`names`]: validates topic names.
//! - `settings`: a topic's retention and timestamp type.
//! - `defaults`, `default_retention`: topic defaults.
//! - `proposals`: typed results of commands.
//! - `kept`: Kafka settings that are stored but ignored.
//! - `group_settings`: settings of consumer groups.
//! - `archive`, `tiering`: the bucket for old records, and each topic's settings for it.
//! - `replication`: raises the replication factors that nobody chose.
//! - `zones`: availability zones.
//! - `copy_limit`: how fast new replicas are copied.
//! - `listeners`: the addresses of named listeners.
//! - `demoted`: the nodes that should not lead.
//! - `mirror_notes`: what mirrors remember.
//! - `quotas`: client quotas.
//! - `access`: users and permissions.
//! - `recreated_keys`: how often the key-value store was recreated.
//! - `counters`, `schemas`: where counters and schema ids continue after a restore.
//! - `extras`: small pieces of state that came with feature level 4.
//! - `joining`: admitted nodes that have not started yet.
//! - `tls`: each node's TLS mode for peers.
//! - [`TopicKind`]: user and internal topics.
//! - [`snapshot`]: the sections of its snapshot.
//! - `versioned`: its snapshot below feature level 7.
//! - `rehearsal`: a mock future feature level, for the simulator only.

mod access;
mod archive;
pub mod balance;
mod cleanup;
pub mod command;
mod copy_limit;
mod counters;
mod default_retention;
mod defaults;
mod demoted;
mod disk_space;
mod extras;
mod group_settings;
mod ignored_settings;
mod joining;
mod kept;
mod kinds;
mod listeners;
mod mirror_notes;
mod mirrored;
pub(crate) mod names;
mod nodes;
mod order;
mod origins;
pub(crate) mod placement;
pub mod plan;
mod proposals;
mod quotas;
mod recovery;
mod recreated_keys;
#[cfg(planted)]
pub mod rehearsal;
mod replication;
mod restore;
mod schemas;
mod settings;
pub(crate) mod snapshot;
pub mod state;
mod tiering;
mod tls;
mod topic_rules;
mod topic_settings;
mod unreachable;
mod versioned;
pub mod view;
mod zones;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use archive::{ChangeArchive, ClusterArchive, LEVEL_OF_ARCHIVE_SCANS, LOCATION_BYTES_MAX};
pub use cleanup::{list_items, Cleanup};
pub use command::{Bootstrap, CatalogCommand, NodeRegistration};
pub use copy_limit::{SetCopyLimit, LEVEL_OF_COPY_LIMIT};
pub use counters::{Restart, LEAP, SMALL_LEAP};
pub use default_retention::{SetDefaultRetention, LEVEL_OF_DEFAULT_RETENTION};
pub use defaults::{TopicDefaults, LEVEL_OF_DEFAULTS};
pub use demoted::SetDemoted;
pub use extras::LEVEL_OF_SECTIONS;
pub use group_settings::{ConfigureGroup, GroupSettings, SettingType, BOUND_OF_GROUP_SETTINGS, GROUP_SETTINGS};
pub use ignored_settings::why_ignored;
pub use kept::{ConfigureTopic, KeptSettings, BOUND_OF_KEPT, LEVEL_OF_CONFIGURED_CREATION, LEVEL_OF_KEPT};
pub use kinds::TopicKind;
pub use listeners::{is_listener_name, Listeners, SetListeners, LEVEL_OF_LISTENERS};
pub use mirror_notes::{
    MirrorNotes, NoteKey, NoteKind, BOUND_OF_MIRROR_NOTES, LEVEL_OF_MIRROR_NOTES, NOTE_NAME_BYTES_MAX,
};
pub use mirrored::{inherits_fences, MirrorStage, INITIAL_PARTITIONS_SETTING, MIRROR_SETTING, MOVED_SETTING};
pub use names::{validate_topic_name, TopicNameError};
pub use origins::{inherited_retention_ms, INHERITED_RETENTION};
pub use plan::{ReplicaPlan, Wanted, LEVEL_OF_REVISIONS};
pub use quotas::{Quota, QuotaEntity, QuotaKind, QuotaName, QuotaRates, SetQuotas, BOUND_OF_QUOTAS};
pub use recovery::{Account, RecoveryCommand, Succession, LEVEL_OF_RECOVERY};
pub use recreated_keys::LEVEL_OF_COUNTED;
pub use schemas::{schema_id_at, SCHEMA_ID_GAP};
pub use settings::{SettingsChange, TopicSettings};
pub use state::{Bound, CatalogMachine, REPLICATION_DEFAULT};
pub use tiering::Tiering;
pub use tls::LEVEL_OF_TLS;
pub use topic_rules::{
    index_partitioner, keeps_keys, IndexCheck, IndexName, FORGETS_KEYS, INDEX_CHECKED, INDEX_SINCE, KEY_INDEX,
    OWN_SETTINGS, REQUIRED_FENCE, RETRY_PERIOD,
};
pub use topic_settings::{
    batch_limit_in_effect, check_in_sync_min, listed_settings, KeptType, TopicSettingType, BATCH_LIMIT_NOTE,
    DECOMPRESSED_BYTES_MAX, IN_SYNC_MIN, KAFKAS_BATCH_BYTES, TIMESTAMP_AFTER_MAX, TIMESTAMP_BEFORE_MAX, TOPIC_SETTINGS,
};
pub use unreachable::avoids_nodes;
pub use view::{
    Catalog, CatalogEvent, CatalogGroup, CatalogPartition, Change, Cluster, Compacted, GroupStanding, Leader, Members,
    Node, NodeMark, Topic,
};
pub use zones::{validate_zone, SetLeaderZones, SetZone, Zones};
