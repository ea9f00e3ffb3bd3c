//! When a pass is due, and how far it reaches.

use super::*;
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use balsa_server::stub::serving::{large, ServingNode};
use balsa_state::catalog::ConfigureTopic;
use balsa_state::partition::{Keep, PartitionCommand};
use balsa_storage::segments::ReadBatch;

const HOUR: u64 = 3_600_000;
const LARGE: Outlook = Outlook { stored_bytes: 40 << 20, is_low: false, is_full: false, warning: None };
const SMALL: Outlook = Outlook { stored_bytes: 1_000, ..LARGE };
const LOW: Outlook = Outlook { is_low: true, ..LARGE };

/// A compacted partition with ten records, appended at log time `HOUR`.
struct Story {
    node: ServingNode,
    group: GroupId,
}

impl Story {
    async fn with(settings: &[(&str, u64)]) -> Story {
        Story::at(Level::NEWEST, settings).await
    }

    async fn at(level: Level, settings: &[(&str, u64)]) -> Story {
        let node = ServingNode::at(1, level).await;
        let group = node.topic("t", 1, 1)[0];
        let settings = settings.iter().map(|(name, value)| (*name, value.to_string()));
        let kept = settings
            .chain([(Cleanup::POLICY, "compact".into())])
            .map(|(name, value)| (name.into(), Some(value.into())));
        let configure = ConfigureTopic {
            name: "t".into(),
            change: Default::default(),
            batch_bytes_max: None,
            kept: kept.collect(),
        };
        node.agree(GroupId::CATALOG, &configure.encode());
        node.append_at(group, HOUR, large(10, 1));
        Story { node, group }
    }

    fn apply(&self, command: PartitionCommand) {
        self.node.agree(self.group, &command.encode());
        let state = self.node.driver().group(self.group).agreed();
        self.node.driver().group(self.group).edit_view(|view| view.machine = state);
    }

    fn compact(&self, command: CompactionCommand) {
        self.apply(PartitionCommand::Compaction(command));
    }

    /// Begins a pass over the first ten records, and writes a piece up to `to`.
    fn pass(&self, to: u64) {
        let (as_of, planned_at, erasure) = (Revision(1), LogIndex::ZERO, Erasure::default());
        self.compact(CompactionCommand::Begin(Begin {
            as_of,
            planned_at,
            through: Offset(10),
            delete_retention_ms: 0,
            erasure,
        }));
        let mut batch = large(1, 1).to_vec();
        balsa_batch::stamp(&mut batch, Offset::ZERO, Default::default());
        let batches = vec![ReadBatch::of(batch.into(), TimestampMs(HOUR), 0).unwrap()];
        self.compact(CompactionCommand::Keep(Keep { pass: 1, to: Offset(to), batches, ..Keep::default() }));
    }

    /// The plan at a time, in words.
    async fn plan(&self, now: u64, outlook: Outlook) -> String {
        let catalog = self.node.catalog();
        let partition = (catalog.topic("t").unwrap().id, self.group);
        let Ok(planner) = Planner::new(&self.node.router, &catalog, partition, TimestampMs(now)) else {
            unreachable!()
        };
        match planner.plan(&outlook).await {
            Ok(Some(Plan::Begin(it))) if it.erasure == Erasure::default() => format!("begin to {}", it.through),
            Ok(Some(Plan::Begin(it))) => format!("erase to {}", it.through),
            Ok(Some(Plan::Resume(_))) => "resume".into(),
            Ok(Some(Plan::Defer(_))) => "defer".into(),
            Ok(Some(Plan::NoteTime)) => "note the time".into(),
            Ok(None) => "nothing".into(),
            Err(_) => "stuck".into(),
        }
    }
}

#[tokio::test]
async fn only_requests_the_maximum_lag_and_low_disk_space_reach_the_newest_records() {
    let story = Story::with(&[(Cleanup::SEGMENT_MS, 8 * HOUR)]).await;
    assert_eq!(story.plan(2 * HOUR, LARGE).await, "nothing");
    assert_eq!(story.plan(2 * HOUR, LOW).await, "begin to 10");
    story.node.append_at(story.group, 9 * HOUR, large(1, 1));
    assert_eq!(story.plan(9 * HOUR + 1, LARGE).await, "begin to 10", "the older ones have reached segment.ms");
    story.compact(CompactionCommand::Request);
    assert_eq!(story.plan(9 * HOUR + 1, LARGE).await, "erase to 11");
}

#[tokio::test]
async fn the_time_before_a_restart_counts_towards_the_maximum_lag_but_not_the_minimum() {
    for (lag_ms_min, plan) in [(0, "erase to 10"), (HOUR / 2, "nothing")] {
        let story = Story::with(&[(Cleanup::LAG_MAX, HOUR), (Cleanup::LAG_MIN, lag_ms_min)]).await;
        story.node.driver().group(story.group).set_time(TimestampMs(2 * HOUR - 11_000));
        story.apply(PartitionCommand::Jump { from: TimestampMs(HOUR) });
        assert_eq!(story.plan(2 * HOUR - 11_000, SMALL).await, "nothing");
        assert_eq!(story.plan(2 * HOUR - 9_000, SMALL).await, plan, "it starts in time to meet the deadline");
    }
}

#[tokio::test]
async fn with_a_maximum_lag_every_pass_erases() {
    let story = Story::with(&[(Cleanup::LAG_MAX, HOUR)]).await;
    assert_eq!(story.plan(HOUR, LOW).await, "erase to 10");
}

#[tokio::test]
async fn an_idle_partition_records_the_time_while_its_records_wait_for_the_minimum_lag() {
    let story = Story::with(&[(Cleanup::LAG_MIN, 8 * HOUR)]).await;
    assert_eq!(story.plan(2 * HOUR, SMALL).await, "nothing");
    assert_eq!(story.plan(2 * HOUR + 1, SMALL).await, "note the time");
    assert_eq!(story.plan(9 * HOUR + 1, SMALL).await, "nothing");
}

#[tokio::test]
async fn a_request_that_would_free_nothing_copies_only_a_small_table() {
    let story = Story::at(Level::NEWEST, &[(Cleanup::LAG_MIN, HOUR)]).await;
    story.node.append_at(story.group, 3 * HOUR, large(1, 1));
    story.pass(10);
    story.compact(CompactionCommand::Request);
    assert_eq!(story.plan(3 * HOUR, LARGE).await, "defer");
    assert_eq!(story.plan(3 * HOUR, SMALL).await, "erase to 10");
    assert_eq!(story.plan(4 * HOUR + 1, LARGE).await, "erase to 11");
}

#[tokio::test]
async fn a_deferred_request_is_carried_out_once_all_its_records_are_old_enough() {
    let story = Story::with(&[(Cleanup::LAG_MIN, HOUR)]).await;
    story.node.append_at(story.group, 3 * HOUR, large(1, 1));
    story.pass(10);
    story.node.append_at(story.group, 3 * HOUR + 5, large(1, 1));
    story.compact(CompactionCommand::Request);
    story.node.driver().group(story.group).edit_view(|view| view.applied = LogIndex(100)); // after the request
    let catalog = story.node.catalog();
    let partition = (catalog.topic("t").unwrap().id, story.group);
    let Ok(planner) = Planner::new(&story.node.router, &catalog, partition, TimestampMs(3 * HOUR + 5)) else {
        unreachable!()
    };
    let Ok(Some(Plan::Defer(deferral))) = planner.plan(&LARGE).await else { panic!("it would free nothing") };
    story.compact(deferral);
    assert_eq!(story.plan(4 * HOUR + 1, LARGE).await, "note the time");
    assert_eq!(story.plan(4 * HOUR + 6, LARGE).await, "erase to 12");
}

#[tokio::test]
async fn neither_requests_nor_new_settings_restart_an_open_pass() {
    let story = Story::with(&[(Cleanup::LAG_MIN, HOUR)]).await;
    story.pass(5);
    story.compact(CompactionCommand::Request);
    assert_eq!(story.plan(HOUR, LARGE).await, "resume");
    story.compact(CompactionCommand::Pause { as_of: Revision(2) });
    assert_eq!(story.plan(HOUR, LARGE).await, "defer", "its records are too young now");
    assert_eq!(story.plan(2 * HOUR + 1, LARGE).await, "resume");
}
