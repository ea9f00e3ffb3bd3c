//! Gives a partition its topic's timestamp type if it missed the change: it had no leader, or the node that made it failed.

use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_state::partition::PartitionCommand;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(10);

pub(super) struct MissedTimestampTypes {
    pub router: Router,
}

impl LeaderTask for MissedTimestampTypes {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let as_of = tick.catalog.revision();
        for topic in tick.catalog.topics() {
            let has_log_time = topic.settings.has_log_time;
            for leader in topic.groups.iter().filter_map(|group| tick.leadership(*group)) {
                let writable = self.router.partition(leader.group).filter(|partition| !partition.is_read_only());
                if writable
                    .and_then(|it| it.timestamp_types)
                    .is_some_and(|types| types.is_outdated_by(as_of, has_log_time))
                {
                    let command =
                        PartitionCommand::SetTimestampType { as_of, was_log_time: !has_log_time, has_log_time };
                    // If it fails, the next round tries again.
                    let _ = self.router.propose_as(leader, command.encode()).await;
                }
            }
        }
        Next::After(ROUND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{Offset, Revision};
    use balsa_server::stub::serving::{small, ServingNode};

    #[tokio::test]
    async fn a_partition_that_missed_a_change_gets_the_new_type_for_later_records() {
        let stub = ServingNode::among(1).await;
        let (group, router) = (stub.topic("t", 1, 1)[0], stub.node.router.clone());
        let old =
            PartitionCommand::SetTimestampType { as_of: Revision::ZERO, was_log_time: false, has_log_time: false };
        stub.node.agree(group, &old.encode());
        stub.append(group, small(1));
        stub.set_log_time("t");
        MissedTimestampTypes { router: router.clone() }.tick(&Tick::now(&router)).await;
        let types = stub.driver().group(group).agreed().partition().unwrap().timestamp_types.unwrap();
        assert_eq!([0, 1].map(|offset| types.has_log_time(Offset(offset))), [false, true]);
    }
}
