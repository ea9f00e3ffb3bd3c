//! Who waits for whom and for how long, and what a request in the middle of a rebalance does.

use super::*;

impl Story {
    fn tick(&mut self, now: u64) {
        self.now = now;
        self.group.tick(now);
    }

    fn ids(&self) -> Vec<&str> {
        self.group.members.keys().map(|id| &**id).collect()
    }

    /// Both of two members have joined generation 3, and neither has asked for its place.
    fn syncing(rebalance_ms: [u32; 2]) -> (Story, Joined, Joined) {
        let (mut story, ..) = Story::with_two();
        let [first, second] = [("m1", rebalance_ms[0]), ("m2", rebalance_ms[1])].map(|(id, rebalance_ms)| {
            story.join_as(JoinRequest { rebalance_ms, session_ms: 60_000, ..request(id, "range") })
        });
        (story, answered(first).unwrap(), answered(second).unwrap())
    }
}

#[test]
fn a_newcomer_may_join_under_another_coordinator() {
    let (story, ..) = Story::with_two();
    let mut story = Story { group: Rebalance::of(&story.group.standing(), 9_000), now: 9_000, ids: 9 };
    assert!(story.join("").try_recv().is_err(), "it waits for the others, and is not refused");
}

#[test]
fn the_first_member_must_say_what_it_is_and_how_it_shares() {
    let good = || request("", "range");
    for bad in [JoinRequest { kind: "".into(), ..good() }, JoinRequest { protocols: Vec::new(), ..good() }] {
        assert!(matches!(answered(Story::new().join_as(bad)), Err(GroupError::OtherProtocol)));
    }
}

#[test]
fn the_protocol_is_the_one_that_most_members_prefer() {
    let mut story = Story::new();
    let liking = |id, names: [&str; 2]| JoinRequest {
        protocols: names.map(|name| (name.into(), Bytes::new())).into(),
        ..request(id, "")
    };
    let _ = ["z", "a", "a"].map(|best| story.join_as(liking("", [best, if best == "a" { "z" } else { "a" }])));
    assert_eq!(&*answered(story.join_as(liking("m1", ["z", "a"]))).unwrap().protocol, "a");
}

#[test]
fn a_session_lasts_its_full_time_and_none_ends_while_its_member_waits() {
    let (mut story, ..) = Story::with_two();
    story.tick(1_000);
    assert_eq!((story.ids(), story.group.phase()), (vec!["m1", "m2"], Phase::Stable));
    let first = story.join("m1");
    story.group.heartbeat(2_000, claim("m2", 2)).expect_err("it is to join again");
    story.tick(3_000);
    let second = answered(story.join("m2")).unwrap();
    story.tick(4_000);
    assert_eq!(story.ids(), ["m1", "m2"], "a session begins anew with the answer");
    let mut place = story.sync(&second, &[]);
    story.group.heartbeat(6_000, claim("m1", answered(first).unwrap().generation)).unwrap();
    story.tick(6_000);
    assert!(place.try_recv().is_err() && story.ids() == ["m1", "m2"]);
}

#[test]
fn joining_ends_when_the_most_patient_member_has_had_its_time_since_it_began() {
    let (mut story, ..) = Story::syncing([2_000, 7_000]);
    story.now = 1_000;
    let mut third = story.join("");
    story.now = 5_000;
    let _fourth = story.join("");
    story.tick(8_000);
    assert!(third.try_recv().is_err());
    story.tick(8_001);
    assert_eq!(answered(third).unwrap().members.len(), 2);
}

#[test]
fn a_leader_that_lives_and_never_divides_is_left_out() {
    let (mut story, _, second) = Story::syncing([7_000, 2_000]);
    let place = story.sync(&second, &[]);
    story.tick(7_000);
    assert_eq!(story.ids(), ["m1", "m2"]);
    story.tick(7_001);
    assert_eq!(story.ids(), ["m2"]);
    assert!(matches!(answered(place), Err(GroupError::Rebalancing)));
}

#[test]
fn a_settled_group_has_no_deadline() {
    let (mut story, first, _) = Story::syncing([1, 1]);
    let _ = (story.sync(&first, &[]), story.store());
    story.tick(50_000);
    assert_eq!((story.ids(), story.group.generation()), (vec!["m1", "m2"], 3));
}

#[test]
fn a_group_that_nobody_joins_again_is_agreed_to_be_empty() {
    let (mut story, first, _) = Story::syncing([1, 1]);
    story.group.end_generation(0);
    assert_eq!(story.group.phase(), Phase::Syncing, "this generation has yet to be agreed on");
    let _ = (story.sync(&first, &[]), story.store());
    story.group.end_generation(0);
    story.tick(2);
    let empty = story.store();
    assert_eq!((empty.members.len(), &*empty.leader, story.group.phase()), (0, "", Phase::Stable));
    story.group.end_generation(3);
    assert!(story.group.is_as_agreed(Some(&empty)));
}

#[test]
fn a_group_is_let_go_only_when_nothing_is_left_of_it_but_what_was_agreed_on() {
    let mut story = Story::new();
    assert!(story.group.is_as_agreed(None));
    drop(story.join_as(JoinRequest { can_wait: true, ..request("", "range") }));
    story.tick(999);
    assert!(!story.group.is_as_agreed(None), "somebody was given an id");
    story.tick(1_000);
    assert!(story.group.is_as_agreed(None));
    drop(story.join(""));
    let of = |number, members| Generation { number, members: vec![Default::default(); members], ..<_>::default() };
    assert!(!story.group.is_as_agreed(Some(&of(1, 0))), "it has a member");
    story.group.leave(1_000, "m2", "").unwrap();
    assert!(!story.group.is_as_agreed(Some(&of(2, 0))), "that is yet to be proposed");
    story.group.take_to_store();
    assert!(!story.group.is_as_agreed(Some(&of(2, 0))), "that is under way");
    story.group.stored(1_000, 2, Ok(GroupId(7)));
    let agreed = [Some(of(2, 0)), Some(of(2, 1)), Some(of(1, 0)), None];
    assert_eq!(agreed.map(|agreed| story.group.is_as_agreed(agreed.as_ref())), [true, false, false, false]);
}

#[test]
fn a_member_that_the_leader_passes_over_keeps_nothing_of_its_old_place() {
    let (mut story, first, second) = Story::syncing([5_000; 2]);
    drop(story.sync(&first, &[("m1", "a b")]));
    let _ = (story.sync(&first, &[("m2", "too late")]), story.store());
    assert_eq!(answered(story.sync(&second, &[])).unwrap().assignment, "");
}

#[test]
fn a_join_that_is_sent_again_begins_no_rebalance_and_one_with_other_wishes_does() {
    let (mut story, first, second) = Story::syncing([5_000; 2]);
    let place = story.sync(&second, &[]);
    assert_eq!(answered(story.join("m2")).unwrap().generation, 3);
    let _ = (story.sync(&first, &[("m2", "b")]), story.store());
    assert_eq!(answered(place).unwrap().assignment, "b");
    for mut story in [story, Story::syncing([5_000; 2]).0] {
        drop(story.join_as(named("", "m2", "other topics", false)));
        assert_eq!(story.group.phase(), Phase::Joining);
    }
}

#[test]
fn what_was_agreed_on_for_a_generation_that_is_over_settles_nothing() {
    for (has_joined, phase) in [(false, Phase::Joining), (true, Phase::Storing)] {
        let (mut story, first, _) = Story::syncing([5_000; 2]);
        let _ = (story.sync(&first, &[]), story.group.take_to_store());
        story.group.leave(0, "m2", "").unwrap();
        if has_joined {
            let next = answered(story.join("m1")).unwrap();
            drop(story.sync(&next, &[]));
        }
        story.group.stored(0, 3, Ok(GroupId(7)));
        assert_eq!(story.group.phase(), phase);
    }
}

#[test]
fn if_nothing_was_agreed_on_a_new_generation_begins_again_and_a_settled_one_goes_on() {
    let mut story = Story::new();
    let first = answered(story.join_as(named("one", "", "topics", true))).unwrap();
    let (place, _) = (story.sync(&first, &[]), story.group.take_to_store());
    story.group.stored(0, 1, Err(GroupError::NotHere));
    assert!(matches!(answered(place), Err(GroupError::Rebalancing)) && story.group.phase() == Phase::Joining);
    let again = answered(story.join_as(named("one", "m1", "topics", true))).unwrap();
    let _ = (story.sync(&again, &[]), story.store());
    let (back, _) = (story.join_as(named("one", "", "topics", true)), story.group.take_to_store());
    story.group.stored(0, 2, Err(GroupError::NotHere));
    assert!(matches!(answered(back), Err(GroupError::NotHere)) && story.group.phase() == Phase::Stable);
}

#[test]
fn a_named_member_that_comes_back_before_it_has_a_place_or_with_another_protocol_rebalances() {
    let mut story = Story::new();
    let coming = JoinRequest { can_wait: true, ..named("one", "", "topics", true) };
    answered(story.join_as(coming.clone())).expect("its name is its id");
    let second = answered(story.join_as(coming.clone())).unwrap();
    assert_eq!(second.generation, 2);
    let _ = (story.sync(&second, &[]), story.store());
    let other = JoinRequest { protocols: request("", "sticky").protocols, ..coming };
    assert_eq!(&*answered(story.join_as(other)).unwrap().protocol, "sticky");
}

#[test]
fn whoever_waits_is_told_when_it_is_replaced_or_removed() {
    let (mut story, ..) = Story::with_two();
    let replaced = story.join_as(named("three", "", "topics", true));
    let removed = story.join_as(named("three", "", "topics", true));
    assert!(matches!(answered(replaced), Err(GroupError::Replaced)));
    assert!(matches!(story.group.leave(0, "m4", "three"), Err(GroupError::Replaced)));
    story.group.leave(0, "", "three").expect("an operator knows only its name");
    assert!(matches!(answered(removed), Err(GroupError::UnknownMember)));
}

#[test]
fn an_id_that_was_given_counts_once() {
    let mut story = Story::new();
    let waiting = |id| JoinRequest { can_wait: true, ..request(id, "range") };
    let _ = (story.join_as(waiting("")), story.join_as(waiting("")));
    story.group.leave(0, "m1", "").expect("it gives up half way");
    assert!(matches!(answered(story.join_as(waiting("m1"))), Err(GroupError::UnknownMember)));
    assert_eq!(&*answered(story.join_as(waiting("m2"))).unwrap().member, "m2");
}

#[test]
fn the_oldest_member_follows_a_leader_that_left() {
    let mut story = Story { ids: 7, ..Story::new() };
    let [_, oldest, _] = [""; 3].map(|id| story.join(id));
    story.group.leave(0, "m8", "").unwrap();
    assert_eq!(&*answered(oldest).unwrap().leader, "m9", "though m10 comes first by its id");
}

#[test]
fn a_leader_that_joins_again_leads_on_though_another_member_is_older() {
    let agreed = Generation { leader: "m2".into(), ..Story::with_two().0.group.standing() };
    let mut story = Story { group: Rebalance::of(&agreed, 0), now: 0, ids: 9 };
    let [leader, _] = ["m2", "m1"].map(|id| story.join(id));
    assert_eq!(answered(leader).unwrap().members.len(), 2);
}

#[test]
fn the_log_names_who_made_the_others_join_again() {
    let (mut story, ..) = Story::with_two();
    let told = |story: &mut Story| {
        let word = |event| match event {
            Event::Came(who) => format!("{} came", who.member),
            Event::AskedAgain(who) => format!("{} asked", who.member),
            Event::Left(who) => format!("{} left", who.member),
            Event::FellSilent(who, _) => format!("{} silent", who.member),
            Event::WasLate(who) => format!("{} late", who.member),
            Event::TopicMadeAgain => "topic".into(),
            Event::Settled { members, .. } => format!("{members} settled"),
        };
        Vec::from_iter(story.group.take_events().into_iter().map(word)).join(", ")
    };
    assert_eq!(told(&mut story), "m1 came, m2 came, 2 settled");
    let _ = (story.join("m1"), story.join(""), story.tick(1_001), story.group.leave(1_001, "m5", ""));
    assert_eq!(told(&mut story), "m1 asked, m5 came, m2 silent, m5 left");
    let (mut story, first, _) = Story::syncing([1, 1]);
    let _ = (story.sync(&first, &[]), story.store(), told(&mut story), story.group.end_generation(0), story.tick(2));
    assert_eq!(told(&mut story), "topic, m1 late, m2 late");
    let (mut story, ..) = Story::syncing([1, 1]);
    let _ = (told(&mut story), story.tick(2));
    assert_eq!(told(&mut story), "m1 late, m2 late");

    let mut story = Story::new();
    let first = answered(story.join_as(named("one", "", "topics", true))).unwrap();
    let _ = (story.sync(&first, &[]), story.store(), story.join_as(named("one", "", "topics", true)), story.store());
    assert_eq!(told(&mut story), "m1 came, 1 settled", "who comes back to its place is no news");
}

#[test]
fn a_member_votes_for_its_best_protocol_of_those_that_all_know() {
    let mut story = Story::new();
    let knowing = |id, names: &[&str]| JoinRequest {
        protocols: names.iter().map(|name| ((*name).into(), Bytes::from(format!("for {name}")))).collect(),
        ..request(id, "")
    };
    let _ = [&["new", "old"][..], &["new", "old"], &["old"]].map(|names| story.join_as(knowing("", names)));
    let joined = answered(story.join_as(knowing("m1", &["new", "old"]))).unwrap();
    assert_eq!(&*joined.protocol, "old");
    assert_eq!(Vec::from_iter(joined.members.into_iter().map(|member| member.metadata)), ["for old"; 3]);
}

/// It is restarting, and would divide nothing.
#[test]
fn a_named_member_that_has_not_joined_again_keeps_its_place_and_does_not_lead() {
    let mut story = Story::new();
    let first = story.join_as(JoinRequest { session_ms: 60_000, ..named("one", "", "topics", true) });
    let _ = (story.sync(&answered(first).unwrap(), &[]), story.store());
    let second = story.join("");
    story.tick(5_001);
    let second = answered(second).unwrap();
    assert_eq!((&*second.leader, second.members.len(), story.ids()), ("m2", 2, vec!["m1", "m2"]));
}

#[test]
fn a_member_lives_in_all_phases_but_joining_and_commits_in_all_but_those_without_places() {
    let (mut story, first, _) = Story::syncing([5_000; 2]);
    let goes_on = |story: &mut Story| {
        let outcomes = [story.group.heartbeat(0, claim("m2", 3)), story.group.commits(0, claim("m2", 3))];
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Ok(()) | Err(GroupError::Rebalancing))));
        (story.group.phase(), outcomes.map(|outcome| outcome.is_ok()))
    };
    assert_eq!(goes_on(&mut story), (Phase::Syncing, [true, false]));
    drop(story.sync(&first, &[]));
    assert_eq!(answered(story.join("m2")).unwrap().generation, 3, "a join that is sent again changes nothing");
    assert_eq!(goes_on(&mut story), (Phase::Storing, [true, false]));
    story.store();
    assert_eq!(goes_on(&mut story), (Phase::Stable, [true, true]));
    drop(story.join(""));
    assert_eq!(goes_on(&mut story), (Phase::Joining, [false, true]));
    assert!(matches!(answered(story.sync(&first, &[])), Err(GroupError::Rebalancing)));
}

#[test]
fn a_commit_and_a_sync_keep_a_member_alive_and_a_request_of_another_generation_does_not() {
    let (mut story, first, _) = Story::with_two();
    story.now = 900;
    let _ = (story.sync(&first, &[]), story.group.commits(900, claim("m2", 2)));
    story.tick(1_900);
    assert_eq!(story.ids(), ["m1", "m2"]);
    story.group.heartbeat(1_900, claim("m1", 2)).unwrap();
    for generation in [1, 3] {
        assert!(matches!(story.group.heartbeat(1_900, claim("m2", generation)), Err(GroupError::OtherGeneration)));
    }
    let unnamed = Claim { instance: "nobody's", ..claim("m2", 2) };
    assert!(matches!(story.group.heartbeat(1_900, unnamed), Err(GroupError::UnknownMember)));
    story.tick(1_901);
    assert_eq!(story.ids(), ["m1"]);
    assert!(matches!(story.group.take_events().pop(), Some(Event::FellSilent(_, 1_000))));
}

#[test]
fn under_another_coordinator_each_member_has_its_whole_session_and_no_more() {
    let agreed = Story::with_two().0.group.standing();
    let mut story = Story { group: Rebalance::of(&agreed, 9_000), now: 9_000, ids: 9 };
    story.tick(10_000);
    assert_eq!(story.group.standing(), agreed);
    story.tick(10_001);
    assert!(story.group.is_empty());
}
