//! Which records go by their age and by their size, by whose clock and under which settings.

use super::*;
use crate::log_copy::copy::Layout;
use crate::stub::stored::{one_record, Log};
use balsa_common::ids::{GroupId, TimestampMs};
use balsa_common::level::Level;
use balsa_group::driver::DriverRequest;
use balsa_server::stub::{at_once, replica, StubNode};
use balsa_state::catalog::{CatalogCommand, ConfigureTopic, SettingsChange};
use balsa_state::partition::{QueueChange, QueueCommand};
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::segments::{Segments, SegmentsOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const HOUR: u64 = 3_600_000;
const QUESTION: PartitionCommand = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) };

struct Story {
    node: StubNode,
    duty: Retention,
    now: u64,
    /// The stamps of each group's records.
    stamps: Arc<Mutex<BTreeMap<GroupId, Vec<TimestampMs>>>>,
}

fn keeping(name: &str, hours: Option<u64>) -> CatalogCommand {
    let change = SettingsChange { retention_ms: Some(hours.map(|hours| hours * HOUR)), ..SettingsChange::default() };
    CatalogCommand::SetTopic { name: name.into(), change }
}

impl Story {
    async fn at(level: Level) -> Story {
        let node = StubNode::among(2, level).await;
        let stub = balsa_server::stub::serving::ServingNode::of(node);
        let (node, service) = (stub.node, stub.service);
        let duty = Retention {
            is_for_archived: false,
            service,
            router: node.router.clone(),
            clock: Clock::default(),
            log: node.log.clone(),
        };
        let story = Story { now: duty.clock.now().0, node, duty, stamps: Arc::default() };
        let stamps = story.stamps.clone();
        story.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::OffsetForTime { group, time, reply, .. } = request else { return Some(request) };
            let older = stamps.lock()[&group].partition_point(|stamp| *stamp < time);
            let _ = reply.send(Ok(Ok(Offset(older as u64))));
            None
        }));
        story
    }

    /// A topic that keeps records for 80 hours, and has some that are so many hours old.
    fn topic(&self, name: &str, ages: &[u64]) -> GroupId {
        let group = self.node.create_topic(name, 1);
        self.node.change(keeping(name, Some(80)));
        self.node.host(group, TopicKind::Records);
        let stamps = Vec::from_iter(ages.iter().map(|age| TimestampMs(self.now - age * HOUR)));
        for stamp in &stamps {
            self.node.driver().group(group).set_time(*stamp);
            self.node.agree(group, &one_record());
        }
        self.node.driver().group(group).set_time(TimestampMs(self.now));
        self.stamps.lock().insert(group, stamps);
        group
    }

    async fn tick(&mut self) {
        let next = at_once(self.duty.tick(&Tick::now(&self.node.router))).await;
        assert!(matches!(next, Next::After(pause) if pause.as_secs() == 20));
    }

    fn proposed(&self, group: GroupId) -> Vec<PartitionCommand> {
        self.node.proposed(group).iter().map(|command| PartitionCommand::decode(command).unwrap()).collect()
    }

    fn let_go(&self, offset: u64) -> PartitionCommand {
        PartitionCommand::LetGo { as_of: self.node.catalog().as_of().unwrap(), offset: Offset(offset) }
    }
}

#[tokio::test]
async fn what_is_older_than_its_topic_keeps_goes_in_every_partition_that_is_led_here() {
    let mut story = Story::at(Level::NEWEST).await;
    let groups = ["a", "kept", "elsewhere", "z"].map(|name| story.topic(name, &[90, 81, 80, 1]));
    story.node.change(keeping("kept", None));
    story.node.driver().group(groups[2]).elect(Some(replica(2, 1)));
    story.tick().await;
    let trimmed = vec![QUESTION, story.let_go(2)];
    assert_eq!(groups.map(|group| story.proposed(group)), [trimmed.clone(), vec![], vec![], trimmed]);
    let logged = [1, 4].map(|group| format!("retention deleted old records below=2 group={group}"));
    assert_eq!(story.node.logged("records"), logged);
}

#[tokio::test]
async fn an_empty_cleanup_policy_keeps_everything() {
    let mut story = Story::at(Level::NEWEST).await;
    let group = story.topic("t", &[90, 1]);
    let kept = [("cleanup.policy".into(), Some("".into()))].into();
    story.node.agree(GroupId::CATALOG, &ConfigureTopic { name: "t".into(), kept, ..Default::default() }.encode());
    story.tick().await;
    assert_eq!(story.proposed(group), []);
}

#[tokio::test]
async fn a_partition_in_which_nothing_is_old_gets_an_entry_only_after_an_eighth_of_its_retention() {
    let mut story = Story::at(Level::NEWEST).await;
    let groups = [story.topic("empty", &[]), story.topic("busy", &[79, 9]), story.topic("silent", &[79, 11])];
    story.tick().await;
    assert_eq!(groups.map(|group| story.proposed(group)), [vec![], vec![], vec![QUESTION]]);
}

#[tokio::test]
async fn neither_this_nodes_clock_nor_a_jump_of_the_logs_time_makes_a_record_older() {
    let mut story = Story::at(Level::NEWEST).await;
    let (young, rested) = (story.topic("young", &[79]), story.topic("rested", &[200, 100]));
    story.node.agree(rested, &PartitionCommand::Jump { from: TimestampMs(story.now - 99 * HOUR) }.encode());
    story.node.agree(rested, &one_record());
    story.duty.clock.set_skew_ms(1_000 * HOUR as i64);
    story.tick().await;
    assert_eq!((story.proposed(young), story.proposed(rested)), (vec![QUESTION], vec![QUESTION, story.let_go(1)]));
}

#[tokio::test]
async fn nothing_goes_unless_the_newest_catalog_has_the_same_settings() {
    let mut story = Story::at(Level::NEWEST).await;
    let group = story.topic("t", &[90]);
    story.node.set_majority(GroupId::CATALOG, false);
    story.tick().await;
    story.node.set_majority(GroupId::CATALOG, true);
    story.node.agree_elsewhere(GroupId::CATALOG, &keeping("t", Some(100)).encode());
    story.tick().await;
    assert_eq!(story.proposed(group), [QUESTION, QUESTION]);
}

#[tokio::test]
async fn of_size_and_age_the_one_counts_that_keeps_less() {
    for (hours, bytes, start) in
        [(None, 30_000, 2), (None, 70_000, 0), (Some(80), 30_000, 2), (Some(50), 30_000, 3), (Some(80), 70_000, 1)]
    {
        let (mut story, disk) = (Story::at(Level::NEWEST).await, SimDisk::new());
        let group = story.topic("t", &[90, 70, 60, 1, 1, 1]);
        story.node.change(keeping("t", hours));
        let change = SettingsChange { retention_bytes: Some(Some(bytes)), ..SettingsChange::default() };
        story.node.change(CatalogCommand::SetTopic { name: "t".into(), change });

        // Three segments, each of two records and 20 KB.
        let log = Log::of_records(group, 6);
        log.write(&disk, (Layout::Replicas, "/t".into()), (1, 8)).await;
        let segments =
            Segments::open(Arc::new(disk), "/t".into(), SegmentsOptions::of(group), log.base(8)).await.unwrap();
        let mut by_time = story.node.driver().script.take().unwrap();
        story.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Segments { look, .. } = request else { return by_time(request) };
            look(Some(&segments));
            None
        }));
        story.tick().await;
        let trims = story.proposed(group).into_iter().filter(|command| *command != QUESTION);
        assert_eq!(
            Vec::from_iter(trims),
            Vec::from_iter((start > 0).then(|| story.let_go(start))),
            "{hours:?}, {bytes}"
        );
    }
}

#[tokio::test]
async fn locks_and_acknowledgements_do_not_count_towards_the_size_and_are_reported_if_they_are_large() {
    let queue = |change| QueueCommand { group: "g".repeat(500).into(), change }.encode();
    let open = queue(QueueChange::Tally { topic_partitions: 1, opens_at: Some(Offset::ZERO) });
    let bookkeeping = vec![queue(QueueChange::Archive { offsets: Vec::new() }); 200];
    // Each segment has two entries: two records of 10 KB, or 200 KB of queue commands.
    for (later_records, bytes, start, is_large) in
        [(0, 50_000, 0, true), (0, 20_000, 2, true), (2, 30_000, 2, true), (16, 60_000, 12, false)]
    {
        let (mut story, disk) = (Story::at(Level::NEWEST).await, SimDisk::new());
        let (group, mut log) = (story.topic("t", &[1; 6]), Log::of_records(GroupId(1), 6));
        let change =
            SettingsChange { retention_ms: Some(None), retention_bytes: Some(Some(bytes)), ..Default::default() };
        story.node.change(CatalogCommand::SetTopic { name: "t".into(), change });
        let records = std::iter::repeat_n(vec![one_record()], later_records);
        for commands in [vec![open.clone()]].into_iter().chain(vec![bookkeeping.clone(); 3]).chain(records) {
            log.add_all(100, &commands);
            commands.iter().for_each(|command| story.node.agree(group, command));
        }
        let agreed = story.node.driver().group(group).agreed();
        story.node.driver().group(group).edit_view(|view| view.machine = agreed);
        let last = 12 + later_records as u64;
        log.write(&disk, (Layout::Replicas, "/t".into()), (1, last)).await;
        let segments =
            Segments::open(Arc::new(disk), "/t".into(), SegmentsOptions::of(group), log.base(last)).await.unwrap();
        story.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Segments { look, .. } = request else { return Some(request) };
            look(Some(&segments));
            None
        }));
        let settings = story.node.catalog().topic("t").unwrap().settings;
        assert_eq!(story.duty.large_bookkeeping(group, settings).await.is_some(), is_large, "{later_records}, {bytes}");
        story.tick().await;
        let expected = Vec::from_iter((start > 0).then(|| story.let_go(start)));
        assert_eq!(story.proposed(group), expected, "{later_records}, {bytes}");
    }
}
