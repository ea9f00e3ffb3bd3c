//! Logs the groups in which this node gained or lost leadership. One line covers a whole tick, because a node failure
//! or a pause can affect thousands of groups.

use balsa_common::ids::{GroupId, Term};
use balsa_common::telemetry::some_groups;
use slog::{info, Logger};

/// Since the last tick.
#[derive(Default)]
pub(super) struct Roles {
    won: Vec<(GroupId, Term)>,
    lost: Vec<(GroupId, Term)>,
}

impl Roles {
    /// A group had one term led here, and has another.
    pub fn changed(&mut self, group: GroupId, before: Option<Term>, now: Option<Term>) {
        self.lost.extend(before.map(|term| (group, term)));
        self.won.extend(now.map(|term| (group, term)));
    }

    pub fn tell(&mut self, log: &Logger) {
        let Roles { won, lost } = std::mem::take(self);
        for (what, groups) in [("this node is no longer leader", lost), ("this node became leader", won)] {
            match &groups[..] {
                [] => {}
                [(group, term)] => info!(log, "{what}"; "group" => %group, "term" => %term),
                _ => {
                    let named = some_groups(groups.iter().map(|(group, _)| *group));
                    info!(log, "{what}"; "count" => groups.len(), "partitions" => named);
                }
            }
        }
    }
}
