//! A frozen node costs no healthy member its place, in any type of group.

use super::*;
use crate::service::consumers::subscribers::{Intent, SubscriberHeartbeat};
use crate::service::consumers::Joined;
use balsa_common::ids::NodeId;
use balsa_peers::PeerAddress;

const OTHER: NodeId = NodeId(2);
/// The groups of [`Story::with_members`].
const GROUPS: [&str; 3] = ["g", "consumer", "share"];

impl Story {
    /// One of two nodes, with one member in each type of group. Their sessions last 6 s.
    async fn with_members() -> (Story, Joined) {
        let story = Story::among(2, Level::NEWEST).await;
        let level = Level::NEWEST;
        let address = PeerAddress { incarnation: None, address: String::new(), level };
        story.node.router.peers().set_peers([(OTHER, address)].into(), story.node.catalog().revision());
        settle().await;
        story.set_other_up(true);
        for name in ["consumer", "share"] {
            let timeout = [(format!("{name}.session.timeout.ms"), Some("6000".to_owned()))];
            story.service.consumer_groups().configure_group(name, &timeout, false).await.unwrap();
        }
        let classic = story.member().await;
        story.heartbeats(&classic).await;
        (story, classic)
    }

    /// Also joins the two groups that are not classic.
    async fn heartbeats(&self, classic: &Joined) {
        let (groups, agreed) = (self.service.consumer_groups(), self.agreed());
        groups.heartbeat("g", claim(classic)).await.unwrap();
        let epoch = |name| agreed.group(name).and_then(|group| Some(group.subscribers.get("a")?.epoch));
        let heartbeat = SubscriberHeartbeat {
            member: "a".into(),
            intent: epoch("consumer").map_or(Intent::Join, |epoch| Intent::Stay { epoch }),
            rebalance_ms: Some(60_000),
            names: Some(["t".into()].into()),
            owned: epoch("consumer").is_none().then(BTreeSet::new),
            ..Default::default()
        };
        groups.subscriber_heartbeat("consumer", heartbeat).await.unwrap();
        let (epoch, topics) = (epoch("share").unwrap_or(0) as i32, Some(vec!["t".into()]));
        let heartbeat = ShareHeartbeat { member: "a".into(), epoch, topics, ..Default::default() };
        groups.share_heartbeat("share", heartbeat).await.unwrap();
    }

    fn set_other_up(&self, is_up: bool) {
        self.node.router.peers().set_link(OTHER, is_up.then_some("there"));
    }

    async fn seconds(&self, count: u64) {
        self.ticks(10 * count).await;
    }

    fn members(&self) -> [usize; 3] {
        GROUPS.map(|name| self.agreed().group(name).unwrap().member_count())
    }

    async fn take_over(&self, is_other_up: bool) {
        self.set_other_up(is_other_up);
        self.node.driver().group(OFFSETS).elect(Some(replica(1, 1)));
        self.ticks(EXPIRE_TICKS).await;
    }

    /// The members stay for a session from now, and no longer.
    async fn assert_one_session_is_left(&self) {
        self.seconds(5).await;
        assert_eq!(self.members(), [1; 3]);
        self.seconds(2).await;
        assert_eq!(self.members(), [0; 3]);
    }
}

#[tokio::test]
async fn members_that_wait_a_minute_for_the_frozen_coordinator_are_kept_and_then_have_their_usual_session() {
    let (story, classic) = Story::with_members().await;
    story.take_over(false).await;
    story.seconds(65).await;
    assert_eq!(story.members(), [1; 3]);
    story.heartbeats(&classic).await;
    story.assert_one_session_is_left().await;
}

#[tokio::test]
async fn members_that_never_arrive_expire_although_the_node_stays_frozen() {
    let (story, _) = Story::with_members().await;
    story.take_over(false).await;
    story.seconds(75).await;
    story.assert_one_session_is_left().await;
}

#[tokio::test]
async fn sessions_begin_as_soon_as_no_node_is_silent() {
    for frozen_s in [0, 20] {
        let (story, _) = Story::with_members().await;
        story.take_over(frozen_s == 0).await;
        story.seconds(frozen_s).await;
        story.set_other_up(true);
        story.assert_one_session_is_left().await;
    }
}

#[tokio::test]
async fn a_rebalance_waits_no_longer_than_a_session_for_a_member_that_has_not_arrived() {
    let (story, _) = Story::with_members().await;
    story.take_over(false).await;
    story.seconds(30).await;
    let (joined, ()) = futures::join!(story.join(request()), story.ticks(1));
    assert_eq!(joined.unwrap().members.len(), 1);
}
