//! The errors that prevent a node from starting, or make it exit.

use super::bootstrap::BootstrapError;
use super::identity::IdentityError;
use super::joining::JoinError;
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_group::driver::DriverError;
use balsa_listener::ListenError;
use balsa_peers::BindError;
use balsa_server::tls::TlsError;
use balsa_storage::journal::JournalError;

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("initial_administrator_password_file = {file:?}: {why}")]
    PasswordFile { file: std::path::PathBuf, why: String },
    /// The data directory is refused.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory is below the floor, and a node of an older release is running. Nothing in it was changed.
    #[error(
        "this data directory is at feature level {level}, and node {node} still runs an older release; an upgrade node \
         by node needs level {floor}. Either stop all nodes and then start them with this release, or start this node \
         with its old binary and upgrade one release at a time; see `balsa manual upgrade`"
    )]
    OlderNode { node: NodeId, level: Level, floor: Level },
    /// The peers' address can't be had.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A certificate does not do.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Anybody could speak as a node here, and rights may be on.
    #[error(
        "this node requires TLS from its peers, but tls_nodes is now off; restore the setting, or disable TLS in \
         steps: `balsa rights off`, then tls_nodes = \"also\" on all nodes, then \"off\""
    )]
    TlsStillRequired,
    /// An unsafe recovery retired this directory, or another directory replaced it.
    #[error(
        "this data directory was retired: {0}. Its data must never be served again; start the node with an empty \
         directory to join that cluster"
    )]
    GivenUp(String),
    /// The journal is marked as rolled back.
    #[error(
        "this data directory is missing acknowledged writes, so it is probably an older or a duplicate copy: \
         {0}. If most nodes were rolled back, see `balsa recover`"
    )]
    RolledBack(String),
    /// A peer has just said so, and the journal is marked. The next start treats it as damaged.
    #[error("this data directory is missing acknowledged writes: {0}; restart the node to rebuild it")]
    MustRestart(String),
    /// A request of the days when its journal could not be read was granted late.
    #[error(
        "the cluster has accepted the replacement that this node requested while its files were damaged; restart \
         it: it rejoins as an empty node and copies its data from the other nodes"
    )]
    MustRejoin,
    /// The clients' address can't be had, or its server failed.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The cluster cannot be bootstrapped.
    #[error(transparent)]
    Founding(#[from] BootstrapError),
    /// The cluster does not take it in.
    #[error(transparent)]
    Joining(#[from] JoinError),
    /// The journal is damaged or can't be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A group is damaged, or the running node failed.
    #[error(transparent)]
    Driver(#[from] DriverError),
}

impl NodeError {
    /// Whether stored data was found to be damaged.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            NodeError::Identity(error) => error.is_damage(),
            NodeError::Journal(error) => error.is_corruption(),
            NodeError::Driver(error) => error.is_corruption(),
            NodeError::RolledBack(_) => true,
            NodeError::Tls(_)
            | NodeError::OlderNode { .. }
            | NodeError::MustRestart(_)
            | NodeError::TlsStillRequired
            | NodeError::GivenUp(_)
            | NodeError::MustRejoin
            | NodeError::Bind(_)
            | NodeError::PasswordFile { .. }
            | NodeError::Listen(_)
            | NodeError::Founding(_)
            | NodeError::Joining(_) => false,
        }
    }
}
