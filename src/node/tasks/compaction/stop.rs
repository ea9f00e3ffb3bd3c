//! Why a pass ends early.

use balsa_batch::PackedError;
use balsa_group::driver::CommandError;
use balsa_server::router::RouteError;
use balsa_storage::segments::SegmentsError;

pub(super) enum Stop {
    /// The leader or the settings changed, or the node is overloaded.
    Interrupted,
    /// No majority has the disk space.
    NoSpace(String),
    /// An operator may have to act.
    Stuck(String),
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Stop {
        match error {
            CommandError::DiskFull { .. } => Stop::Stuck(error.to_string()),
            _ => Stop::Interrupted,
        }
    }
}

impl From<RouteError> for Stop {
    fn from(error: RouteError) -> Stop {
        match error {
            RouteError::Here(error) => error.into(),
            RouteError::LevelTooLow { .. } => Stop::Stuck(error.to_string()),
            RouteError::NoLeader | RouteError::There(_) => Stop::Interrupted,
        }
    }
}

impl From<SegmentsError> for Stop {
    fn from(error: SegmentsError) -> Stop {
        Stop::Stuck(format!("the leader cannot read its log: {error}"))
    }
}

impl From<PackedError> for Stop {
    fn from(error: PackedError) -> Stop {
        Stop::Stuck(format!("a stored batch is invalid: {error}"))
    }
}
