//! Methods of the generated permission types, which Balsa also uses internally.

use crate::permission::{Kind, Operation};
use std::fmt;

impl Operation {
    /// Whether a right that allows this one allows `wanted`, as in Kafka.
    #[must_use]
    pub fn implies(self, wanted: Operation) -> bool {
        match (self, wanted) {
            // A user with `all cluster` who is denied `alter` must not gain all data by an upgrade.
            (Operation::All, Operation::Backup) => false,
            (Operation::Backup, Operation::Describe) => true,
            (Operation::All, _) | (Operation::AlterConfigs, Operation::DescribeConfigs) => true,
            (Operation::Read | Operation::Write | Operation::Delete | Operation::Alter, Operation::Describe) => true,
            _ => self == wanted,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str_name().to_lowercase().replace('_', "-"))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str_name().to_lowercase().replace('_', "-"))
    }
}
