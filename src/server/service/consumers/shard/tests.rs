//! What a coordinator does by itself as time passes, what it has agreed on, and what it lets go.

mod frozen;

use super::super::tests::{claim, offset, request, Story, OFFSETS, READS_T};
use super::*;
use crate::service::consumers::{Claim, Committed, JoinRequest, ShareHeartbeat};
use crate::stub::{at_once, replica, settle};
use balsa_common::ids::{Offset, Term};
use balsa_common::level::Level;
use balsa_common::limits::{CONSUMERS_BYTES_MAX, OFFSET_METADATA_CHARS_MAX};
use balsa_state::catalog::CatalogCommand;
use balsa_state::consumers::OffsetCommit;
use bytes::Bytes;
use futures::FutureExt;
use std::time::Duration;

impl Story {
    async fn shard<T>(&self, act: impl FnOnce(&mut GroupShard) -> T) -> T {
        let here = self.service.consumer_groups().load_consumer_groups().await.unwrap();
        self.service.consumer_groups().in_shard(&here, |shard, _| act(shard)).unwrap()
    }

    async fn ticks(&self, count: u64) {
        for _ in 0..count {
            let here = self.service.consumer_groups().load_consumer_groups().await.unwrap();
            at_once(self.service.consumer_groups().tick_consumer_groups(here, &self.node.log)).await;
        }
        settle().await;
    }

    /// The members say nothing for longer than their sessions last.
    async fn silence(&self) {
        self.shard(|shard| shard.ticks += 70).await;
    }

    fn agreed_members(&self) -> usize {
        self.agreed().group("g").unwrap().generation.members.len()
    }
}

#[tokio::test]
async fn groups_that_nobody_is_in_are_not_remembered() {
    let story = Story::new().await;
    let stranger = Claim { member: "nobody", instance: "", generation: 1 };
    assert!(matches!(story.service.consumer_groups().heartbeat("g", stranger).await, Err(GroupError::UnknownMember)));
    assert_eq!(story.shard(|shard| shard.groups.len()).await, 0);

    let member = story.member().await;
    story.ticks(1).await;
    assert_eq!(story.shard(|shard| shard.groups.len()).await, 1);
    story.leave(&member).await;
    story.ticks(1).await;
    assert_eq!(story.shard(|shard| shard.groups.len()).await, 0);
}

#[tokio::test]
async fn a_group_is_described_as_it_stands_and_not_as_it_was_last_agreed_on() {
    let story = Story::new().await;
    let Err(GroupError::NeedsId(member)) = story.join(JoinRequest { can_wait: true, ..request() }).await else {
        panic!("it is given an id");
    };
    assert_eq!(story.state().await, None);
    let first = story.join(JoinRequest { member, ..request() }).await.unwrap();
    assert_eq!(story.state().await, Some("CompletingRebalance"));
    story.sync(&first, READS_T).await.unwrap();
    assert_eq!(story.state().await, Some("Stable"));
    assert!(
        story.service.consumer_groups().join_group("g", request()).now_or_never().is_none(),
        "the first one must join again"
    );
    assert_eq!(story.state().await, Some("PreparingRebalance"));

    story.node.set_majority(OFFSETS, false);
    for member in story.service.consumer_groups().consumer_group("g").await.unwrap().unwrap().generation.members {
        story.service.consumer_groups().leave_group("g", &member.id, "").await.unwrap();
    }
    assert_eq!((story.state().await, story.agreed_members()), (Some("Empty"), 1));
}

#[tokio::test]
async fn a_silent_member_goes_though_nobody_asks_for_its_group() {
    let story = Story::new().await;
    story.member().await;
    story.ticks(1).await;
    assert_eq!(story.node.logged("a consumer joined its group").len(), 1);
    assert_eq!(story.node.proposed(OFFSETS).len(), 1, "a settled group adds nothing to the log");

    story.node.driver().group(OFFSETS).elect(Some(replica(1, 1)));
    story.ticks(1).await;
    assert_eq!(story.agreed_members(), 1, "a new coordinator gives it its full time");
    story.silence().await;
    story.ticks(1).await;
    assert_eq!((story.agreed_members(), story.node.logged("no heartbeat for 6000 ms").len()), (0, 1));
}

#[tokio::test]
async fn a_coordinator_lets_time_pass_by_itself() {
    let story = Story::new().await;
    story.member().await;
    story.silence().await;
    let mut view = story.node.router.driver().view(OFFSETS).unwrap();
    view.mark_unchanged();
    tokio::select! {
        biased;
        _ = view.changed() => assert_eq!(story.agreed_members(), 0),
        _ = tokio::time::timeout(Duration::from_secs(10), story.service.consumer_groups().coordinate(story.node.log.clone())) => {
            panic!("the silent member stays");
        }
    }
}

/// The log would go on naming the last members, and refuse to reset or delete their group.
#[tokio::test]
async fn a_group_whose_last_member_left_during_an_outage_can_be_reset_after_it() {
    let story = Story::new().await;
    let member = story.member().await;
    story.node.set_majority(OFFSETS, false);
    story.leave(&member).await;
    story.ticks(2).await;
    story.node.set_majority(OFFSETS, true);
    story.node.proposed(OFFSETS);
    story.ticks(2).await;
    story.ticks(1).await;
    assert_eq!(story.node.proposed(OFFSETS).len(), 1);
    story.service.consumer_groups().set_offsets("g", vec![offset("t")]).await.expect("nobody is in it");
    story.service.consumer_groups().delete_group("g").await.expect("nobody is in it");
}

#[tokio::test]
async fn who_waits_for_a_rebalance_is_sent_on_when_the_coordinator_is_deposed_or_stops() {
    for stops in [false, true] {
        let story = Story::new().await;
        story.member().await;
        let end = async {
            if stops {
                story.stopping.send_replace(true);
            } else {
                story.node.driver().group(OFFSETS).elect(None);
                assert!(story.service.consumer_groups().list_groups().await.unwrap().is_empty());
            }
        };
        let (waited, ()) = futures::join!(story.join(request()), end);
        assert!(matches!(waited, Err(GroupError::NotHere)));
    }
}

#[tokio::test]
async fn members_join_again_when_a_topic_of_theirs_was_made_again_and_not_for_any_other() {
    let story = Story::new().await;
    let member = story.member().await;
    story.node.create_topic("other", 1);
    story.ticks(LOOK_TICKS).await;
    story.service.consumer_groups().heartbeat("g", claim(&member)).await.expect("it does not read that one");
    story.make_t_again();
    story.ticks(LOOK_TICKS).await;
    assert!(matches!(
        story.service.consumer_groups().heartbeat("g", claim(&member)).await,
        Err(GroupError::Rebalancing)
    ));
}

#[tokio::test]
async fn a_generation_does_not_end_for_what_the_one_before_it_read() {
    let story = Story::new().await;
    let member = story.member().await;
    let before = story.agreed();
    story.make_t_again();
    let again = story.join(JoinRequest { member: member.member, ..request() }).await.unwrap();
    story.sync(&again, READS_T).await.unwrap();
    story.shard(|shard| shard.end_generations_of_old_topics(&before, &story.node.catalog())).await;
    story.service.consumer_groups().heartbeat("g", claim(&again)).await.expect("it reads the new topic");
}

#[tokio::test]
async fn a_member_that_comes_back_does_not_make_old_offsets_count_for_a_new_topic() {
    let story = Story::new().await;
    let named = || JoinRequest { instance: "pod".into(), ..request() };
    let first = story.join(named()).await.unwrap();
    story.sync(&first, READS_T).await.unwrap();
    story.make_t_again();
    let (replaced, back) = futures::join!(story.join(named()), story.join(named()));
    assert!(matches!(replaced, Err(GroupError::Replaced)));
    assert_eq!(story.commit(Some(claim(&back.unwrap())), "t").await.unwrap(), Committed::MadeAgain);
}

#[tokio::test]
async fn what_members_brought_is_agreed_on_if_it_fits() {
    for (bytes, kept) in [(9, 9), (COMMAND_BYTES_MAX, 0)] {
        let story = Story::at(Level::NEWEST).await;
        let protocols = vec![("range".into(), vec![1; bytes].into())];
        let joined = story.join(JoinRequest { protocols, ..request() }).await.unwrap();
        story.sync(&joined, READS_T).await.unwrap();
        assert_eq!(story.agreed().group("g").unwrap().generation.members[0].brought.len(), kept);
    }
}

#[tokio::test]
async fn assignments_that_fit_no_entry_are_refused() {
    let story = Story::new().await;
    let joined = story.join(request()).await.unwrap();
    assert!(matches!(story.sync(&joined, vec![1; COMMAND_BYTES_MAX].into()).await, Err(GroupError::TooLarge)));
}

#[tokio::test]
async fn offsets_in_deleted_topics_are_forgotten_and_not_those_in_topics_that_are_news_here() {
    let story = Story::new().await;
    story.commit(None, "t").await.unwrap();
    story.node.proposed(OFFSETS);
    story.ticks(CLEAR_TICKS).await;
    assert!(story.node.proposed(OFFSETS).is_empty(), "a quiet coordinator writes nothing");

    story.node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    story.node.create_topic_elsewhere("new", 1);
    let topic = story.node.catalog().topic("new").unwrap().id;
    story.node.agree(OFFSETS, &commit("g", topic, 1, ""));
    story.ticks(CLEAR_TICKS).await;
    let agreed = story.agreed();
    assert!(agreed.group("g").unwrap().offsets().map(|(at, _)| *at).eq([(topic, 0)]));
}

/// By the stub's log everything happened in 1970.
#[tokio::test]
async fn a_group_that_has_long_held_nothing_is_forgotten() {
    let story = Story::at(Level::NEWEST).await;
    story.leave(&story.member().await).await;
    story.ticks(CLEAR_TICKS - 1).await;
    assert_eq!(story.state().await, Some("Empty"), "it looks once a minute");
    story.ticks(1).await;
    assert_eq!(story.state().await, None);
}

#[tokio::test]
async fn the_log_says_once_a_minute_that_consumers_find_no_room() {
    let story = Story::new().await;
    let (topic, text) = (story.node.catalog().topic("t").unwrap().id, "x".repeat(OFFSET_METADATA_CHARS_MAX));
    for number in 0..CONSUMERS_BYTES_MAX / (200 * OFFSET_METADATA_CHARS_MAX) {
        story.node.driver().group(OFFSETS).agree(&commit(&format!("large-{number}"), topic, 200, &text));
    }
    let joined = story.join(request()).await.unwrap();
    assert!(matches!(story.sync(&joined, vec![1; 1 << 20].into()).await, Err(GroupError::Full(_))));

    let (log, catalog) = (&story.node.log, story.node.catalog());
    let warnings = |shard: &mut GroupShard, ticks: u64| {
        (0..ticks).for_each(|_| drop(shard.tick(&Consumers::default(), &catalog, log)));
        story.node.logged("refusing consumer group requests").len()
    };
    assert_eq!(story.shard(|shard| warnings(shard, 1)).await, 1);
    let shard = &mut GroupShard::loaded(Leadership { group: OFFSETS, term: Term(1) }, &Consumers::default());
    assert_eq!(warnings(shard, 1), 0);
    let mut refused = |ticks| {
        shard.is_full = true;
        warnings(shard, ticks)
    };
    assert_eq!([refused(1), refused(WARN_TICKS), refused(1)], [1, 0, 1]);
}

/// An outsider's commit in so many partitions.
fn commit(group: &str, topic: TopicId, partitions: u32, text: &str) -> Bytes {
    let offset = |partition| OffsetCommit { topic, partition, offset: Offset(5), epoch: -1, text: text.into() };
    let offsets = (0..partitions).map(offset).collect();
    ConsumersCommand::Commit { group: group.into(), generation: None, member: "".into(), offsets }.encode()
}

#[tokio::test]
async fn a_silent_share_member_expires_after_the_share_session_timeout_and_its_group_stays() {
    let story = Story::new().await;
    let timeout = [("share.session.timeout.ms".to_owned(), Some("6000".to_owned()))];
    story.service.consumer_groups().configure_group("g", &timeout, false).await.unwrap();
    let join = ShareHeartbeat { member: "a".into(), topics: Some(vec!["t".into()]), ..Default::default() };
    story.service.consumer_groups().share_heartbeat("g", join).await.unwrap();
    assert_eq!(story.state().await, Some("Stable"));
    story.silence().await;
    story.ticks(EXPIRE_TICKS).await;
    assert_eq!(story.state().await, Some("Empty"));
}
