//! The catalog's state machine: nodes, topics, partitions, and who leads each of them as of which term.
//!
//! Pure, like every state machine here. It gives groups their numbers and their founding replicas, and remembers what
//! leaders report. It starts no group, moves no replica and elects nobody: nodes read the catalog and act. What it
//! knows of leaders and members may lag behind the groups themselves, and never goes back.
//!
//! - [`command`]: what can be asked of it.
//! - [`view`]: the state, as an immutable snapshot for the node and its watchers.
//! - [`state`]: applies commands.
//! - `nodes`: nodes join, leave and are replaced.
//! - [`placement`]: which nodes get the replicas of a new partition.
//! - [`plan`]: which replicas a group is to have.
//! - [`balance`]: which groups should move, and where to.
//! - [`names`]: what a topic may be called.
//! - `settings`: what a topic is told beside its partitions.
//! - `defaults`: what holds for topics that nobody describes.
//! - `proposals`: what commands come to.
//! - `kept`: settings that change nothing, and are shown again.
//! - `access`: users and rights.
//! - `again`: how often the keys were made again.
//! - `counters`: where counters continue after a restore.
//! - `sections`: the state that came with level 4 or later.
//! - `coming`: nodes that were taken in and have yet to come up.
//! - `tls`: which nodes speak TLS with each other.
//! - [`TopicKind`]: what its partitions hold.
//! - [`snapshot`]: the state as bytes.
//! - `rehearsal`: a next level, for the simulator alone.

mod access;
mod again;
pub mod balance;
mod coming;
pub mod command;
mod counters;
mod defaults;
mod kept;
mod kinds;
pub mod names;
mod nodes;
pub mod placement;
pub mod plan;
mod proposals;
mod recovery;
mod refound;
#[cfg(planted)]
pub mod rehearsal;
mod room;
mod sections;
mod settings;
pub mod snapshot;
pub mod state;
mod tls;
pub mod view;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use again::LEVEL_OF_COUNTED;
pub use command::{Bootstrap, CatalogCommand, NodeRegistration};
pub use counters::{Restart, LEAP, SMALL_LEAP};
pub use defaults::{TopicDefaults, LEVEL_OF_DEFAULTS};
pub use kept::{ConfigureTopic, KeptSettings, BOUND_OF_KEPT, LEVEL_OF_KEPT};
pub use kinds::TopicKind;
pub use names::{validate_topic_name, TopicNameError};
pub use plan::{ReplicaPlan, Wanted, LEVEL_OF_PLANS, LEVEL_OF_REVISIONS};
pub use recovery::{Account, RecoveryCommand, Succession, LEVEL_OF_RECOVERY};
pub use sections::LEVEL_OF_SECTIONS;
pub use settings::{SettingsChange, TopicSettings};
pub use state::{Bound, CatalogMachine, REPLICATION_DEFAULT};
pub use tls::LEVEL_OF_TLS;
pub use view::{
    Catalog, CatalogEvent, CatalogGroup, CatalogPartition, Change, Cluster, Compacted, GroupStanding, Leader, Members,
    Node, NodeMark, Topic,
};
