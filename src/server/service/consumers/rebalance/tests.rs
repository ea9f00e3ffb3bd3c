//! A group's members come, go, come back and fall silent.

mod waiting;

use super::*;

struct Story {
    group: Rebalance,
    now: u64,
    ids: u32,
}

type Answer<T> = oneshot::Receiver<Result<T, GroupError>>;

impl Story {
    fn new() -> Story {
        Story { group: Rebalance::of(&Generation::default(), 0), now: 0, ids: 0 }
    }

    fn join_as(&mut self, request: JoinRequest) -> Answer<Joined> {
        let (reply, answer) = oneshot::channel();
        self.ids += 1;
        self.group.join(self.now, request, format!("m{}", self.ids).into(), reply);
        answer
    }

    fn join(&mut self, member: &str) -> Answer<Joined> {
        self.join_as(request(member, "range"))
    }

    fn sync(&mut self, joined: &Joined, assignments: &[(&str, &'static str)]) -> Answer<Synced> {
        let (reply, answer) = oneshot::channel();
        let assignments = assignments.iter().map(|(id, what)| ((*id).into(), Bytes::from_static(what.as_bytes())));
        self.group.sync(self.now, claim(&joined.member, joined.generation), assignments.collect(), reply);
        answer
    }

    /// What is to be agreed on is.
    fn store(&mut self) -> Generation {
        let stored = self.group.take_to_store().expect("something is to be stored");
        self.group.stored(self.now, stored.number, Ok(GroupId(7)));
        stored
    }

    /// Two members, the first of which leads, with their places.
    fn with_two() -> (Story, Joined, Joined) {
        let mut story = Story::new();
        let alone = answered(story.join("")).expect("nobody else is there");
        let mut second = story.join("");
        assert!(second.try_recv().is_err(), "the first one must join again");
        assert!(matches!(story.group.heartbeat(1, claim("m1", 1)), Err(GroupError::Rebalancing)));
        let first = answered(story.join(&alone.member)).expect("all are there");
        let second = answered(second).expect("all are there");
        assert_eq!((first.generation, first.members.len(), second.members.len()), (2, 2, 0));
        let mut place = story.sync(&second, &[]);
        assert!(place.try_recv().is_err(), "the leader has not said who reads what");
        let leaders = story.sync(&first, &[("m1", "a"), ("m2", "b")]);
        assert_eq!(story.store().members.len(), 2);
        assert_eq!(
            (answered(leaders).unwrap().assignment, answered(place).unwrap().assignment),
            ("a".into(), "b".into())
        );
        (story, first, second)
    }
}

fn claim(member: &str, generation: u32) -> Claim<'_> {
    Claim { member, instance: "", generation }
}

fn request(member: &str, protocol: &str) -> JoinRequest {
    JoinRequest {
        member: member.into(),
        session_ms: 1_000,
        rebalance_ms: 5_000,
        kind: "consumer".into(),
        protocols: vec![(protocol.into(), Bytes::from_static(b"topics"))],
        ..JoinRequest::default()
    }
}

fn answered<T>(mut answer: Answer<T>) -> Result<T, GroupError> {
    answer.try_recv().expect("it is answered")
}

#[test]
fn members_share_what_the_leader_divides_once_that_is_agreed_on() {
    let (mut story, first, second) = Story::with_two();
    assert!(story.group.commits(1, claim(&first.member, 2)).is_ok());
    assert!(matches!(story.group.commits(1, claim(&first.member, 1)), Err(GroupError::OtherGeneration)));
    assert_eq!(answered(story.join(&second.member)).unwrap().generation, 2, "it wants nothing else");
    assert_eq!(answered(story.sync(&second, &[])).unwrap().assignment, "b");
}

#[test]
fn whoever_is_silent_or_leaves_makes_way() {
    let (mut story, first, second) = Story::with_two();
    story.now = 900;
    story.group.heartbeat(900, claim(&first.member, 2)).expect("it lives");
    story.group.tick(1_500);
    assert!(matches!(story.group.heartbeat(1_500, claim(&second.member, 2)), Err(GroupError::UnknownMember)));
    story.now = 1_500;
    assert_eq!(answered(story.join(&first.member)).unwrap().generation, 3);
    story.group.leave(1_600, &first.member, "").expect("it is there");
    let empty = story.store();
    assert!(empty.members.is_empty() && empty.number == 4);
    assert!(matches!(story.group.leave(1_600, &first.member, ""), Err(GroupError::UnknownMember)));
}

#[test]
fn who_does_not_join_again_in_time_is_left_out() {
    let (mut story, first, _) = Story::with_two();
    let mut third = story.join("");
    for now in 1..60 {
        story.group.members.values_mut().for_each(|member| member.heard_ms = now * 100);
        story.group.tick(now * 100);
    }
    let third = third.try_recv().expect("time is over").unwrap();
    assert_eq!((third.generation, &third.leader), (3, &third.member));
    assert!(matches!(story.group.heartbeat(6_000, claim(&first.member, 2)), Err(GroupError::UnknownMember)));
}

/// A consumer with a name. `can_lead_on`: of a client that knows that.
fn named(name: &str, member: &str, brought: &'static str, can_lead_on: bool) -> JoinRequest {
    let protocols = vec![("range".into(), Bytes::from_static(brought.as_bytes()))];
    JoinRequest { instance: name.into(), protocols, can_lead_on, ..request(member, "range") }
}

/// The second of two members comes back after a restart, with other metadata: Java's have what it owned.
#[test]
fn a_named_member_comes_back_to_its_place_and_nobody_else_notices() {
    let mut story = Story::new();
    let alone = answered(story.join("")).unwrap();
    let second = story.join_as(named("two", "", "owns nothing", true));
    let first = answered(story.join(&alone.member)).unwrap();
    let second = answered(second).unwrap();
    let _ = (story.sync(&first, &[("m1", "a"), ("m2", "b")]), story.sync(&second, &[]), story.store());

    let mut back = story.join_as(named("two", "", "owned b", true));
    assert!(back.try_recv().is_err(), "its new id is not agreed on yet: what it commits would be refused");
    assert!(story.group.heartbeat(1, claim(&first.member, 2)).is_ok());
    let stored = story.store();
    assert_eq!((stored.number, stored.topics_below), (2, GroupId(7)), "names mean what they meant when it began");
    let back = answered(back).unwrap();
    assert_eq!((back.generation, &*back.member, &*back.leader, back.is_divided), (2, "m4", "m1", false));
    assert_eq!(answered(story.sync(&back, &[])).unwrap().assignment, "b");
    assert!(story.group.heartbeat(1, claim(&first.member, 2)).is_ok());

    let other = JoinRequest { protocols: vec![("sticky".into(), "x".into())], ..named("two", "", "", true) };
    assert!(matches!(answered(story.join_as(other)), Err(GroupError::OtherProtocol)));
    assert!(story.group.heartbeat(1, claim(&back.member, 2)).is_ok(), "whoever is refused shuts out nobody");
}

/// Unless it knows that it leads, nobody hears of partitions that are added.
#[test]
fn a_leader_that_comes_back_leads_on_and_divides_nothing() {
    for can_lead_on in [true, false] {
        let mut story = Story::new();
        let first = answered(story.join_as(named("one", "", "topics", can_lead_on))).unwrap();
        let place = story.sync(&first, &[("m1", "a")]);
        story.store();
        assert_eq!(answered(place).unwrap().assignment, "a");
        let back = story.join_as(named("one", "", "topics", can_lead_on));
        assert_eq!(&*story.store().members[0].id, "m2");
        let back = answered(back).unwrap();
        let leader = if can_lead_on { "m2" } else { "m1" };
        assert_eq!((back.generation, &*back.member, &*back.leader), (1, "m2", leader));
        assert_eq!((back.members.len(), back.is_divided), (usize::from(can_lead_on), can_lead_on));
        assert_eq!(answered(story.sync(&back, &[])).unwrap().assignment, "a");
        // There are more partitions.
        assert_eq!(answered(story.join_as(named("one", "m2", "topics", can_lead_on))).unwrap().generation, 2);
    }
}

#[test]
fn whoever_was_replaced_is_told_so() {
    let mut story = Story::new();
    let first = answered(story.join_as(named("one", "", "topics", true))).unwrap();
    let _ = (story.sync(&first, &[("m1", "a")]), story.store());
    let _ = (story.join_as(named("one", "", "topics", true)), story.store());
    let replaced = Claim { instance: "one", ..claim("m1", 1) };
    assert!(matches!(story.group.heartbeat(1, replaced), Err(GroupError::Replaced)));
    assert!(matches!(story.group.commits(1, replaced), Err(GroupError::Replaced)));
    let (reply, answer) = oneshot::channel();
    story.group.sync(1, replaced, Vec::new(), reply);
    assert!(matches!(answered(answer), Err(GroupError::Replaced)));
    assert!(matches!(answered(story.join_as(named("one", "m1", "topics", true))), Err(GroupError::Replaced)));
    assert!(matches!(story.group.heartbeat(1, claim("m1", 1)), Err(GroupError::UnknownMember)));
    assert!(story.group.heartbeat(1, Claim { instance: "one", ..claim("m2", 1) }).is_ok());
}

/// Two stores under way at once could change places.
#[test]
fn what_is_agreed_on_comes_one_behind_the_other() {
    let mut story = Story::new();
    let first = answered(story.join_as(named("one", "", "topics", true))).unwrap();
    let _ = (story.sync(&first, &[("m1", "a")]), story.store());
    let _first = story.join_as(named("one", "", "topics", true));
    let stored = story.group.take_to_store().unwrap();
    let mut second = story.join_as(named("one", "", "topics", true));
    assert_eq!((&*stored.members[0].id, story.group.take_to_store()), ("m2", None));
    story.group.stored(1, stored.number, Ok(GroupId(7)));
    assert!(second.try_recv().is_err(), "its id is in the next one");
    assert_eq!(&*story.store().members[0].id, "m3");
    assert_eq!(&*answered(second).unwrap().member, "m3");
}

#[test]
fn where_there_is_no_room_members_are_told_so() {
    let mut story = Story::new();
    let first = answered(story.join("")).unwrap();
    let place = story.sync(&first, &[("m1", "a")]);
    let stored = story.group.take_to_store().unwrap();
    story.group.stored(1, stored.number, Err(GroupError::Full(1)));
    assert!(matches!(answered(place), Err(GroupError::Full(_))));
}

#[test]
fn members_use_what_all_of_them_know() {
    let (mut story, first, _) = Story::with_two();
    assert!(matches!(answered(story.join_as(request("", "sticky"))), Err(GroupError::OtherProtocol)));
    let other = JoinRequest { kind: "connect".into(), ..request("", "range") };
    assert!(matches!(answered(story.join_as(other)), Err(GroupError::OtherProtocol)));
    assert!(story.group.heartbeat(1, claim(&first.member, 2)).is_ok(), "nobody is disturbed");
    let waits = JoinRequest { can_wait: true, ..request("", "range") };
    let Err(GroupError::NeedsId(id)) = answered(story.join_as(waits)) else { panic!("it is given an id") };
    assert!(story.group.heartbeat(1, claim(&first.member, 2)).is_ok(), "nobody is disturbed");
    assert!(story.join(&id).try_recv().is_err());
    assert!(story.group.heartbeat(1, claim(&first.member, 2)).is_err());
    assert!(matches!(answered(story.join("stranger")), Err(GroupError::UnknownMember)));
}

#[test]
fn a_group_that_was_agreed_on_goes_on_under_another_coordinator() {
    let (story, first, second) = Story::with_two();
    let mut story = Story { group: Rebalance::of(&story.group.standing(), 9_000), now: 9_000, ids: 9 };
    assert!(story.group.heartbeat(9_900, claim(&second.member, 2)).is_ok());
    assert_eq!(answered(story.sync(&first, &[])).unwrap().assignment, "a");
    // It knows how they share.
    assert!(matches!(answered(story.join_as(request("", "sticky"))), Err(GroupError::OtherProtocol)));
    assert!(story.group.heartbeat(9_900, claim(&first.member, 2)).is_ok());
}

/// A leader would be told of a member that wants nothing, and some end at that.
#[test]
fn a_leader_is_told_only_of_members_whose_wishes_are_known() {
    for is_known in [true, false] {
        let mut story = Story::new();
        let alone = answered(story.join("")).unwrap();
        let away = story.join_as(named("away", "", "topics", true));
        let first = answered(story.join(&alone.member)).unwrap();
        let _ = (story.sync(&first, &[]), story.sync(&answered(away).unwrap(), &[]));
        let mut agreed = story.store();
        if !is_known {
            // As a program wrote it that did not know of this.
            agreed.members.iter_mut().for_each(|member| member.brought = Bytes::new());
        }
        let mut story = Story { group: Rebalance::of(&agreed, 0), now: 0, ids: 9 };
        let mut joined = story.join(&first.member);
        story.group.members.values_mut().for_each(|member| member.session_ms = 60_000);
        story.now = 5_001;
        story.group.tick(story.now);
        let joined = joined.try_recv().expect("time is over").unwrap();
        assert_eq!(joined.members.len(), if is_known { 2 } else { 1 });
        assert!(joined.members.iter().all(|member| member.metadata == "topics"));
    }
}

#[test]
fn ids_that_nobody_uses_do_not_pile_up() {
    let (mut story, ..) = Story::with_two();
    for _ in 0..EXPECTED_MAX + 5 {
        drop(story.join_as(JoinRequest { can_wait: true, ..request("", "range") }));
    }
    assert_eq!((story.group.expected.len(), story.group.members.len()), (EXPECTED_MAX, 2 + 5));
}
