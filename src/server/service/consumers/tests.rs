//! What consumers and operators are told by a coordinator: names, rights, offsets, and groups that are deleted.

use super::*;
use crate::arrival::{Arrival, Proof};
use crate::stub::serving::{exhaust, used};
use crate::stub::{at_once, registration, replica, settle, StubNode, ME};
use balsa_access::{AccessChange, Names, Permission, Right, Subject, ROOT};
use balsa_budget::Port;
use balsa_common::clock::Clock;
use balsa_common::ids::{Offset, Term, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::OFFSET_METADATA_CHARS_MAX;
use balsa_common::watch;
use balsa_group::driver::DriverRequest;
use balsa_net::tls::TlsMode;
use balsa_state::access::AccessCommand;
use balsa_state::catalog::CatalogCommand;
use balsa_state::consumers::{Consumers, Member};
use bytes::Bytes;

/// The Raft group of the consumers' topic.
pub(super) const OFFSETS: GroupId = GroupId(1);
/// Partition 0 of topic `t`, as consumers of Kafka write it.
pub(super) const READS_T: Bytes = Bytes::from_static(b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0");

/// A node that coordinates consumers, in a cluster with the topic `t`. Its consumers are in the group `g`.
pub(super) struct Story {
    pub node: StubNode,
    pub service: Service,
    pub stopping: watch::Sender<bool>,
}

impl Story {
    pub async fn new() -> Story {
        Story::at(Level::NEWEST).await
    }

    pub async fn at(level: Level) -> Story {
        Story::among(1, level).await
    }

    pub async fn among(nodes: u32, level: Level) -> Story {
        let node = StubNode::among(nodes, level).await;
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Consumers);
        node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
        node.host(OFFSETS, kind);
        node.create_topic("t", 1);
        let (stopping, seen) = watch::channel(false);
        let service =
            Service::new(node.router.clone(), seen, [0; 32], Clock::default(), Arc::default(), node.log.clone());
        Story { node, service, stopping }
    }

    pub async fn join(&self, request: JoinRequest) -> Result<Joined, GroupError> {
        at_once(self.service.consumer_groups().join_group("g", request)).await
    }

    /// A member that is alone gives itself a place.
    pub async fn sync(&self, joined: &Joined, assignment: Bytes) -> Result<Synced, GroupError> {
        at_once(self.service.consumer_groups().sync_group(
            "g",
            claim(joined),
            vec![(joined.member.clone(), assignment)],
        ))
        .await
    }

    /// The only member, which reads `t`.
    pub async fn member(&self) -> Joined {
        let joined = self.join(request()).await.unwrap();
        assert_eq!(self.sync(&joined, READS_T).await.unwrap().assignment, READS_T);
        joined
    }

    pub async fn leave(&self, joined: &Joined) {
        self.service.consumer_groups().leave_group("g", &joined.member, "").await.unwrap();
        settle().await;
    }

    pub async fn commit(&self, claim: Option<Claim<'_>>, topic: &str) -> Result<Committed, GroupError> {
        Ok(self.service.consumer_groups().commit_offsets("g", claim, vec![offset(topic)]).await?[0])
    }

    /// The topics in which the group is told that it has an offset.
    pub async fn topics(&self) -> Vec<String> {
        self.service
            .consumer_groups()
            .committed_offsets("g")
            .await
            .unwrap()
            .into_iter()
            .map(|offset| offset.topic)
            .collect()
    }

    pub async fn state(&self) -> Option<&'static str> {
        self.service.consumer_groups().consumer_group("g").await.unwrap().map(|group| group.state)
    }

    pub fn agreed(&self) -> Arc<Consumers> {
        self.node.driver().group(OFFSETS).agreed().consumers().unwrap().clone()
    }

    /// The topic `t` is deleted and created again, and this node has yet to hear of it.
    pub fn make_t_again_elsewhere(&self) {
        self.node.agree_elsewhere(GroupId::CATALOG, &CatalogCommand::DeleteTopic { name: "t".into() }.encode());
        self.node.create_topic_elsewhere("t", 1);
    }

    pub fn make_t_again(&self) {
        self.make_t_again_elsewhere();
        self.node.driver().group(GroupId::CATALOG).catch_up();
    }

    /// Switches rights on, and returns the service of a user who has these.
    async fn user_who_may(&self, rights: &[(Operation, Kind, &str)]) -> Service {
        let incarnation = registration(1, Level::NEWEST).incarnation;
        self.node.change(CatalogCommand::RegisterTls { node: ME, incarnation, mode: TlsMode::Only });
        let mut changes = vec![AccessChange::AddUser("ann".into()), AccessChange::AddUser(ROOT.into())];
        changes.extend([AccessChange::Assign { user: ROOT.into(), role: ROOT.into() }, AccessChange::SwitchRest(true)]);
        changes.extend(rights.iter().map(|&(operation, kind, name)| {
            let permission = Permission { kind, names: Names::one(name), operation };
            AccessChange::Grant(Right { subject: Subject::User("ann".into()), permission, denies: false })
        }));
        self.node.agree(GroupId::CATALOG, &AccessCommand { secret: [1; 32], changes }.change().command);
        let arrival = Arrival::new("127.0.0.1".into(), Port::Clients, Proof::Client("ann".into()));
        self.service.access().enter(&arrival, None, None).await.unwrap()
    }
}

pub(super) fn request() -> JoinRequest {
    let protocols = vec![("range".into(), Bytes::from_static(b"topics"))];
    JoinRequest { session_ms: 6_000, rebalance_ms: 60_000, kind: "consumer".into(), protocols, ..Default::default() }
}

pub(super) fn claim(joined: &Joined) -> Claim<'_> {
    Claim { member: &joined.member, instance: "", generation: joined.generation }
}

pub(super) fn offset(topic: &str) -> PartitionOffset {
    PartitionOffset { topic: topic.into(), partition: 0, offset: Some(Offset(5)), epoch: 3, text: "".into() }
}

const OUTSIDER: Claim<'static> = Claim { member: "", instance: "", generation: Claim::NO_GENERATION };

fn is_denied<T>(outcome: Result<T, GroupError>) -> bool {
    matches!(outcome, Err(GroupError::Service(error)) if error.is_denial())
}

/// No replica could decode the entry that held a longer name.
#[tokio::test]
async fn names_and_sessions_beyond_their_bounds_are_refused() {
    let story = Story::new().await;
    let long: Arc<str> = "n".repeat(CONSUMER_NAME_BYTES_MAX + 1).into();
    for name in ["", &*long] {
        assert!(matches!(
            at_once(story.service.consumer_groups().join_group(name, request())).await,
            Err(GroupError::BadName)
        ));
        assert!(matches!(
            story.service.consumer_groups().set_offsets(name, vec![offset("t")]).await,
            Err(GroupError::BadName)
        ));
    }
    assert!(matches!(story.join(JoinRequest { client: long.clone(), ..request() }).await, Err(GroupError::BadName)));
    assert!(matches!(story.join(JoinRequest { session_ms: 5_999, ..request() }).await, Err(GroupError::SessionTime)));

    let longest = story.join(JoinRequest { client: long[1..].into(), ..request() }).await.unwrap();
    story.sync(&longest, READS_T).await.expect("its id is short enough");
}

#[tokio::test]
async fn a_members_id_begins_with_its_name_or_else_with_that_of_its_program() {
    for (instance, begins) in [("", "billing-"), ("pod", "pod-")] {
        let named = JoinRequest { client: "billing".into(), instance: instance.into(), ..request() };
        let joined = Story::new().await.join(named).await.unwrap();
        assert!(joined.member.starts_with(begins), "{}", joined.member);
    }
}

#[tokio::test]
async fn a_user_without_rights_on_a_group_neither_sees_nor_touches_it() {
    let story = Story::new().await;
    let member = story.member().await;
    let ann = story.user_who_may(&[(Operation::Read, Kind::Topic, "t")]).await;
    assert!(is_denied(at_once(ann.consumer_groups().join_group("g", request())).await));
    assert!(is_denied(at_once(ann.consumer_groups().sync_group("g", claim(&member), Vec::new())).await));
    assert!(is_denied(ann.consumer_groups().heartbeat("g", claim(&member)).await));
    assert!(is_denied(ann.consumer_groups().leave_group("g", &member.member, "").await));
    assert!(is_denied(ann.consumer_groups().commit_offsets("g", Some(claim(&member)), vec![offset("t")]).await));
    assert!(is_denied(ann.consumer_groups().committed_offsets("g").await));
    assert!(is_denied(ann.consumer_groups().consumer_group("g").await));
    assert!(is_denied(ann.consumer_groups().delete_group("g").await));
    assert!(is_denied(ann.consumer_groups().delete_offsets("g", &[("t".into(), 0)]).await));
    assert!(ann.consumer_groups().list_groups().await.unwrap().is_empty());
    assert_eq!(story.service.consumer_groups().list_groups().await.unwrap().len(), 1);
}

#[tokio::test]
async fn rights_on_a_group_give_none_on_its_topics() {
    let story = Story::new().await;
    story.commit(None, "t").await.unwrap();
    let ann = story.user_who_may(&[(Operation::Read, Kind::Group, "g"), (Operation::Delete, Kind::Group, "g")]).await;
    assert_eq!(ann.consumer_groups().commit_offsets("g", None, vec![offset("t")]).await.unwrap(), [Committed::Denied]);
    assert_eq!(ann.consumer_groups().committed_offsets("g").await.unwrap(), []);
    assert!(is_denied(ann.consumer_groups().delete_offsets("g", &[("t".into(), 0)]).await));
    assert_eq!(story.topics().await, ["t"]);
}

#[tokio::test]
async fn the_limit_on_metadata_counts_characters_from_level_7() {
    let with_text = |count: usize| PartitionOffset { text: "é".repeat(count).into(), ..offset("t") };
    for (level, most) in [(6, 2_048), (7, 4_096)] {
        let story = Story::at(Level(level)).await;
        let groups = story.service.consumer_groups();
        let outcomes = groups.commit_offsets("g", None, vec![with_text(most), with_text(most + 1)]).await.unwrap();
        assert_eq!(outcomes, [Committed::Yes, Committed::TextTooLong], "level {level}");
        assert_eq!(groups.committed_offsets("g").await.unwrap(), [with_text(most)]);
    }
}

#[tokio::test]
async fn each_offset_of_a_commit_has_its_own_outcome() {
    let story = Story::new().await;
    let with_text = |bytes: usize| PartitionOffset { text: "x".repeat(bytes).into(), ..offset("t") };
    let refused = vec![offset("unknown"), with_text(OFFSET_METADATA_CHARS_MAX + 1)];
    let outcomes = story.service.consumer_groups().commit_offsets("g", None, refused.clone()).await.unwrap();
    assert_eq!(outcomes, [Committed::Unknown, Committed::TextTooLong]);
    assert_eq!(story.state().await, None, "that makes no group");

    let good = with_text(OFFSET_METADATA_CHARS_MAX);
    let outcomes = story
        .service
        .consumer_groups()
        .commit_offsets("g", None, [vec![good.clone()], refused].concat())
        .await
        .unwrap();
    assert_eq!(outcomes, [Committed::Yes, Committed::Unknown, Committed::TextTooLong]);
    assert_eq!(story.service.consumer_groups().committed_offsets("g").await.unwrap(), [good]);
}

#[tokio::test]
async fn an_outsider_commits_only_while_nobody_is_in_the_group() {
    let story = Story::new().await;
    assert_eq!(story.commit(Some(OUTSIDER), "t").await.unwrap(), Committed::Yes);
    let joined = story.join(request()).await.unwrap();
    assert!(matches!(story.commit(Some(OUTSIDER), "t").await, Err(GroupError::UnknownMember)));
    story.sync(&joined, READS_T).await.unwrap();
    assert!(matches!(
        story.service.consumer_groups().set_offsets("g", vec![offset("t")]).await,
        Err(GroupError::NotEmpty)
    ));
    story.leave(&joined).await;
    story.service.consumer_groups().set_offsets("g", vec![offset("t")]).await.expect("nobody is in it");
}

#[tokio::test]
async fn a_member_commits_from_when_it_has_its_place_until_it_leaves() {
    let story = Story::new().await;
    let joined = story.join(request()).await.unwrap();
    assert!(matches!(story.commit(Some(claim(&joined)), "t").await, Err(GroupError::Rebalancing)));
    story.sync(&joined, READS_T).await.unwrap();
    assert_eq!(story.commit(Some(claim(&joined)), "t").await.unwrap(), Committed::Yes);
    story.service.consumer_groups().heartbeat("g", claim(&joined)).await.expect("a commit disturbs nobody");
    story.leave(&joined).await;
    assert!(matches!(story.commit(Some(claim(&joined)), "t").await, Err(GroupError::UnknownMember)));
}

#[tokio::test]
async fn offsets_are_committed_and_told_while_the_catalog_has_no_majority() {
    let story = Story::new().await;
    let member = story.member().await;
    story.node.set_majority(GroupId::CATALOG, false);
    assert_eq!(story.commit(Some(claim(&member)), "t").await.unwrap(), Committed::Yes);
    assert_eq!(story.topics().await, ["t"]);
    story
        .service
        .consumer_groups()
        .set_offsets("other", vec![offset("t")])
        .await
        .expect("a group without members needs none either");
}

/// The consumer would skip as many records of the new topic as it has read of the old one.
#[tokio::test]
async fn an_offset_in_a_deleted_topic_does_not_count_for_the_next_one_of_its_name() {
    let story = Story::new().await;
    let member = story.member().await;
    story.make_t_again();
    assert_eq!(story.commit(Some(claim(&member)), "t").await.unwrap(), Committed::MadeAgain);
    assert!(story.topics().await.is_empty());
    assert!(matches!(
        story.service.consumer_groups().heartbeat("g", claim(&member)).await,
        Err(GroupError::Rebalancing)
    ));

    let again = story.join(JoinRequest { member: member.member, ..request() }).await.unwrap();
    story.sync(&again, READS_T).await.unwrap();
    assert_eq!(story.commit(Some(claim(&again)), "t").await.unwrap(), Committed::Yes);
}

#[tokio::test]
async fn a_member_commits_for_a_younger_topic_that_it_does_not_read() {
    let story = Story::new().await;
    let member = story.member().await;
    story.node.create_topic("younger", 1);
    assert_eq!(story.commit(Some(claim(&member)), "younger").await.unwrap(), Committed::Yes);
    assert_eq!(story.topics().await, ["younger"]);
    story.service.consumer_groups().heartbeat("g", claim(&member)).await.unwrap();
}

#[tokio::test]
async fn a_new_coordinator_whose_catalog_lags_commits_for_the_topic_that_the_members_read() {
    let story = Story::new().await;
    story.make_t_again_elsewhere();
    let members = vec![Member { id: "m".into(), session_ms: 6_000, ..Member::default() }];
    let topics_below = story.node.catalog().next_group();
    let generation = Generation { number: 1, topics_below, members, ..Generation::default() };
    story.node.agree(OFFSETS, &ConsumersCommand::SetGeneration { group: "g".into(), generation }.encode());

    let member = Claim { member: "m", instance: "", generation: 1 };
    assert_eq!(story.commit(Some(member), "t").await.unwrap(), Committed::Yes);
    story.node.driver().group(GroupId::CATALOG).catch_up();
    assert_eq!(story.topics().await, ["t"]);
}

#[tokio::test]
async fn a_coordinator_that_may_be_deposed_tells_no_offsets() {
    let story = Story::new().await;
    story.commit(None, "t").await.unwrap();
    story.node.set_majority(OFFSETS, false);
    assert!(story.service.consumer_groups().committed_offsets("g").await.is_err());
}

/// Its successor may have made the group.
#[tokio::test]
async fn a_coordinator_that_may_be_deposed_does_not_say_that_there_is_no_such_group() {
    let story = Story::new().await;
    let describe = || crate::survey::consumer_group(&story.service, "g".into(), true);
    assert_eq!(describe().await.unwrap(), None);
    story.node.set_majority(OFFSETS, false);
    assert!(describe().await.is_err());
}

#[tokio::test]
async fn a_group_is_deleted_with_its_offsets_once_nobody_is_in_it() {
    let story = Story::new().await;
    story.commit(None, "t").await.unwrap();
    let joined = story.join(request()).await.unwrap();
    assert!(
        matches!(story.service.consumer_groups().delete_group("g").await, Err(GroupError::NotEmpty)),
        "though none is agreed on"
    );
    story.leave(&joined).await;
    story.service.consumer_groups().delete_group("g").await.unwrap();
    assert!(story.topics().await.is_empty() && story.state().await.is_none());
    assert_eq!(story.join(request()).await.unwrap().generation, 1, "the next one of its name begins anew");
}

#[tokio::test]
async fn only_the_offsets_that_are_named_are_deleted() {
    let story = Story::new().await;
    story.node.create_topic("u", 1);
    story.service.consumer_groups().set_offsets("g", vec![offset("t"), offset("u")]).await.unwrap();
    story.service.consumer_groups().delete_offsets("g", &[("t".into(), 0), ("u".into(), 1)]).await.unwrap();
    assert_eq!(story.topics().await, ["u"]);
}

#[tokio::test]
async fn each_offset_comes_back_as_it_was_committed_also_one_that_says_that_nothing_was_read() {
    let story = Story::new().await;
    story.node.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(3), batch_bytes_max: None });
    let offsets = [(0, Some(0), 7, "first"), (1, None, -1, ""), (2, Some(9), 8, "third")].map(
        |(partition, offset, epoch, text)| PartitionOffset {
            topic: "t".into(),
            partition,
            offset: offset.map(Offset),
            epoch,
            text: text.into(),
        },
    );
    story.service.consumer_groups().set_offsets("g", offsets.to_vec()).await.unwrap();
    assert_eq!(story.service.consumer_groups().committed_offsets("g").await.unwrap(), offsets);
}

#[tokio::test]
async fn the_log_refuses_a_commit_for_a_generation_that_is_over_there() {
    let story = Story::new().await;
    let member = story.member().await;
    let generation = Generation { number: 2, ..(*story.agreed().group("g").unwrap().generation).clone() };
    story.node.agree_elsewhere(OFFSETS, &ConsumersCommand::SetGeneration { group: "g".into(), generation }.encode());
    assert!(matches!(story.commit(Some(claim(&member)), "t").await, Err(GroupError::OtherGeneration)));
    assert!(story.topics().await.is_empty());
}

#[tokio::test]
async fn each_name_of_a_member_has_512_bytes_at_most_and_its_session_lasts_6_s_to_30_min() {
    let text = |bytes: usize| Arc::from("n".repeat(bytes));
    let (too_long, session) = (
        Some("a name is empty or too long; at most 512 bytes are allowed"),
        Some("the session timeout must be between 6 s and 30 min"),
    );
    for (request, refusal) in [
        (JoinRequest { client: text(512), host: text(512), instance: text(512), ..request() }, None),
        (JoinRequest { host: text(513), ..request() }, too_long),
        (JoinRequest { instance: text(513), ..request() }, too_long),
        (JoinRequest { member: text(513), ..request() }, too_long),
        (JoinRequest { session_ms: 1_800_000, ..request() }, None),
        (JoinRequest { session_ms: 1_800_001, ..request() }, session),
    ] {
        let refused = Story::new().await.join(request).await.err();
        assert_eq!(refused.map(|error| error.to_string()).as_deref(), refusal);
    }
}

#[tokio::test]
async fn all_that_a_member_says_of_itself_is_agreed_on_and_described() {
    let story = Story::new().await;
    let (instance, client, host): (Arc<str>, Arc<str>, Arc<str>) = ("pod".into(), "billing".into(), "host".into());
    let named = JoinRequest { instance: instance.clone(), client: client.clone(), host: host.clone(), ..request() };
    let joined = story.join(named).await.unwrap();
    let (id, kind, protocol) = (joined.member.clone(), Arc::<str>::from("consumer"), Arc::<str>::from("range"));
    let expected = Joined {
        generation: 1,
        kind: kind.clone(),
        protocol: protocol.clone(),
        leader: id.clone(),
        member: id.clone(),
        members: vec![JoinedMember { id: id.clone(), instance: instance.clone(), metadata: "topics".into() }],
        is_divided: false,
    };
    assert_eq!(joined, expected);
    let synced = Synced { kind: kind.clone(), protocol: protocol.clone(), assignment: READS_T };
    assert_eq!(story.sync(&joined, READS_T).await.unwrap(), synced);

    let (session_ms, rebalance_ms, assignment, brought) = (6_000, 60_000, READS_T, "topics".into());
    let members =
        vec![Member { id: id.clone(), instance, client, host, session_ms, rebalance_ms, assignment, brought }];
    let generation = Generation { number: 1, kind, protocol, leader: id, topics_below: GroupId(3), members };
    assert_eq!(*story.agreed().group("g").unwrap().generation, generation);
    for _coordinator in 0..2 {
        let described = story.service.consumer_groups().consumer_group("g").await.unwrap().unwrap();
        assert_eq!((&*described.name, described.state, &described.generation), ("g", "Stable", &generation));
        story.node.driver().group(OFFSETS).elect(Some(replica(1, 1)));
    }
}

#[test]
fn an_operator_is_told_whether_to_make_room_to_ask_again_or_to_ask_otherwise() {
    for (error, text) in [
        (
            GroupError::Full(16_711_680),
            "the consumer offsets log: the limit of 16711680 bytes of consumer group state is reached",
        ),
        (
            GroupError::NotHere,
            "the consumer offsets log has no leader; an election may be under way; try again shortly",
        ),
        (GroupError::NotEmpty, "the group has members"),
        (GroupError::Service(Cause::ShuttingDown.into()), "the node is shutting down; try another node"),
    ] {
        let (is_invalid, error) = (matches!(error, GroupError::NotEmpty), ServiceError::from(error));
        assert_eq!((&*error.to_string(), matches!(error.cause, Cause::Invalid(_))), (text, is_invalid));
    }
}

#[tokio::test]
async fn an_operator_sets_offsets_in_a_topic_that_is_younger_than_the_last_generation() {
    let story = Story::new().await;
    story.leave(&story.member().await).await;
    story.make_t_again();
    assert_eq!(story.commit(None, "t").await.unwrap(), Committed::Yes);
}

#[tokio::test]
async fn generations_and_commits_count_only_in_the_term_of_their_coordinator() {
    let story = Story::new().await;
    story.node.driver().group(OFFSETS).elect(Some(replica(1, 1)));
    let bound_to = || story.node.driver().group(OFFSETS).records.bound_to.take();
    let member = story.member().await;
    assert_eq!(bound_to(), Some(Term(2)));
    story.commit(Some(claim(&member)), "t").await.unwrap();
    assert_eq!(bound_to(), Some(Term(2)));
}

#[tokio::test]
async fn the_list_has_groups_that_only_keep_offsets_and_those_whose_first_generation_is_being_agreed_on() {
    let story = Story::new().await;
    story.service.consumer_groups().set_offsets("kept", vec![offset("t")]).await.unwrap();
    let joined = story.join(request()).await.unwrap();
    let _looks_at_the_catalog = story.node.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    assert!(futures::poll!(Box::pin(story.service.consumer_groups().sync_group("g", claim(&joined), Vec::new())))
        .is_pending());
    let groups = story.service.consumer_groups().list_groups().await.unwrap();
    let listed = Vec::from_iter(groups.iter().map(|group| (&*group.name, group.state, group.generation.members.len())));
    assert_eq!(listed, [("g", "CompletingRebalance", 1), ("kept", "Empty", 0)]);
}

#[tokio::test]
async fn a_member_offers_few_protocols_with_short_names() {
    let story = Story::new().await;
    let offering = |name: &str, count: usize| JoinRequest {
        protocols: vec![(Arc::<str>::from(name), Bytes::new()); count],
        ..request()
    };
    let long = "p".repeat(CONSUMER_NAME_BYTES_MAX + 1);
    assert!(matches!(story.join(offering("range", PROTOCOLS_MAX + 1)).await, Err(GroupError::BadRequest(_))));
    assert!(matches!(story.join(offering(&long, 1)).await, Err(GroupError::BadName)));
    let of_long_kind = JoinRequest { kind: long.as_str().into(), ..request() };
    assert!(matches!(story.join(of_long_kind).await, Err(GroupError::BadName)));
    assert!(story.join(offering("range", PROTOCOLS_MAX)).await.is_ok());
}

#[tokio::test]
async fn a_members_metadata_is_reserved_until_it_leaves_and_does_not_keep_its_request_in_memory() {
    let story = Story::new().await;
    let budget = &story.service.budgets().group_members;
    let all = exhaust(budget);
    assert!(matches!(story.join(request()).await, Err(GroupError::TooLarge)));
    drop(all);

    let whole = Bytes::from(vec![0_u8; 100_000]);
    let protocols = vec![("range".into(), whole.slice(..10_000))];
    let member = story.join(JoinRequest { protocols, ..request() }).await.unwrap().member;
    assert!(whole.is_unique());
    assert!(used(budget).await >= 10_000);
    story.service.consumer_groups().leave_group("g", &member, "").await.unwrap();
    assert_eq!(used(budget).await, 0);
}
