//! Scenarios with several partitions, more kinds of client, locks, and faults of single links.

use crate::sim::{file, tables};
use balsa_common::ids::GroupId;
use balsa_simulation::core::scenario::{Scenario, Target, BUILT_IN};
use balsa_simulation::story::Story;
use balsa_simulation::timeline::{Outcome, Rejected};

const STALE: &str = "no stale holder's append is stored";
const TWO_LEADERS: &str = "at most one leader acts at a time";
const EXCLUSIVE: &str = "expect = [{ that = 'no-stale-append' }, { that = 'one-leader-at-a-time' }]";

fn built_in(name: &str) -> &'static str {
    BUILT_IN.iter().find(|(it, _)| *it == name).unwrap().1
}

fn parse(text: &str) -> Scenario {
    file::parse("f", text, None).unwrap()
}

fn run(text: &str) -> Story {
    parse(text).run(1)
}

/// Exactly the checks whose names begin like this fail.
#[track_caller]
fn assert_fails(story: &Story, names: &[&str]) {
    let failed = Vec::from_iter(story.checks.iter().filter(|check| !check.passed));
    let alike = failed.len() == names.len()
        && failed.iter().zip(names).all(|(it, name)| it.name.starts_with(*name) && !it.name.contains("not tested"));
    assert!(alike, "expected {names:?} to fail:\n{}", story.text());
}

#[track_caller]
fn passing(text: &str) -> Story {
    let story = run(text);
    assert_fails(&story, &[]);
    story
}

fn rejected(story: &Story, why: Rejected) -> usize {
    story.timeline.appends.iter().filter(|it| it.rejection == Some(why)).count()
}

/// Two candidates of one election.
fn candidates(settings: &str) -> String {
    let candidate = |name: &str| format!("{{ name = '{name}', kind = 'candidate', election = 'e', {settings} }}");
    format!("client = [{}, {}]", candidate("a"), candidate("b"))
}

#[test]
fn a_paused_lock_holder_appends_late_unless_it_is_fenced() {
    for seed in 1..=3 {
        let unfenced = parse(built_in("paused-lock-holder")).run(seed);
        assert_fails(&unfenced, &[STALE, TWO_LEADERS]);
        let fenced = parse(built_in("fenced-lock-holder")).run(seed);
        assert_fails(&fenced, &[]);
        assert_eq!(rejected(&fenced, Rejected::Fenced), 1, "{}", fenced.text());
    }
}

#[test]
fn a_lock_changes_hands_only_once_the_lease_has_expired() {
    let story = passing(built_in("fenced-lock-holder"));
    let [first, second] = &story.timeline.holds[..] else { panic!("{}", story.text()) };
    assert!(first.client != second.client && first.token < second.token);
    // The last renewal was at most a third of the lease before the pause at 2 s.
    assert!((3_300_000..4_600_000).contains(&second.from_us), "{}", story.text());

    let short_pause = passing(&built_in("paused-lock-holder").replace("for = \"4s\"", "for = \"1s\""));
    assert_eq!(short_pause.timeline.holds.len(), 1, "{}", short_pause.text());
}

#[test]
fn a_paused_leader_needs_the_fence_on_all_partitions() {
    let text = |fence: bool| {
        let clients = candidates(&format!("fence = {fence}"));
        format!(
            "duration = '7s'\ntopic = [{{ name = 't', partitions = 3 }}]\n{clients}\n{EXCLUSIVE}
            fault = [{{ kind = 'pause', on = 'holder of e', at = '2s', for = '4s' }}]"
        )
    };
    assert_fails(&run(&text(false)), &[STALE, TWO_LEADERS]);
    passing(&text(true));
}

#[test]
fn leaders_overlap_without_a_stale_append_if_their_partitions_differ() {
    let story = run(&format!(
        "duration = '7s'\ntopic = [{{ name = 't', partitions = 2 }}]\n{EXCLUSIVE}
        client = [
            {{ name = 'a', kind = 'candidate', election = 'e', fence = true, partition = 0 }},
            {{ name = 'b', kind = 'candidate', election = 'e', fence = true, partition = 1 }},
        ]
        fault = [{{ kind = 'pause', on = 'holder', at = '2s', for = '4s' }}]"
    ));
    assert_fails(&story, &[TWO_LEADERS]);
}

#[test]
fn a_leader_that_is_cut_off_or_killed_is_replaced_and_never_acts_late() {
    for kind in ["split-brain", "kill"] {
        let fault = format!("fault = [{{ kind = '{kind}', on = 'holder', at = '2s', for = '4s' }}]");
        let story = passing(&format!("duration = '7s'\n{}\n{EXCLUSIVE}\n{fault}", candidates("fence = false")));
        assert_eq!(story.timeline.holds.len(), 2, "{}", story.text());
    }
}

#[test]
fn workers_take_turns_while_the_keys_lose_their_leader() {
    let story = passing(&format!(
        "duration = '7s'\n{}
        fault = [{{ kind = 'kill', on = 'leader of keys', at = '2s', for = '2s' }}]
        expect = [{{ that = 'one-leader-at-a-time' }}, {{ that = 'new-leader', of = 'keys', within = '2s' }}]",
        candidates("fence = true, hold = '500ms'")
    ));
    assert!(story.timeline.holds.len() > 4, "{}", story.text());
}

#[test]
fn partitions_have_leaders_and_elections_of_their_own() {
    let story = run("duration = '5s'\ntopic = [{ name = 'a', partitions = 2 }, { name = 'b' }]
        client = [{ name = 'all-of-a' }, { name = 'only-b', topic = 'b' }]
        fault = [{ kind = 'kill', on = 'leader of b/0', at = '2s' }]
        expect = [{ that = 'no-election', of = 'b/0' }, { that = 'new-leader', within = '2s' }]");
    assert_fails(&story, &["no leader is elected for b/0"]);
    let first_leader = |group: u64| story.timeline.elections(GroupId(group))[0].1;
    assert!(first_leader(1) != first_leader(2) || first_leader(1) != first_leader(3), "{}", story.text());
    for (group, client) in [(1, "all-of-a"), (2, "all-of-a"), (3, "only-b")] {
        let appends = Vec::from_iter(story.timeline.appends.iter().filter(|it| it.group == group));
        assert!(appends.iter().all(|it| it.client == client) && appends.iter().any(|it| it.is_stored == Some(true)));
    }
}

#[test]
fn reads_resume_only_with_a_majority() {
    let text = |nodes: &str| {
        format!(
            "duration = '6s'\nclients = 1\nclient = [{{ name = 'r', kind = 'reader' }}]
            fault = [{{ kind = 'kill', on = {nodes}, at = '1s' }}]
            expect = [{{ that = 'reads-resume', within = '4s' }}]"
        )
    };
    let story = passing(&text("1"));
    assert!(story.timeline.appends.iter().all(|it| it.client != "r"));
    assert_fails(&run(&text("[1, 2]")), &["reads resume"]);
}

#[test]
fn a_distant_conditional_writer_loses_to_a_near_writer() {
    let text = |others: &str| {
        format!(
            "duration = '3s'\nclient = [{{ name = 'c', kind = 'conditional-writer' }}{others}]
            fault = [{{ kind = 'delay', on = 'c', by = '100ms', at = '0s' }}]
            expect = [{{ that = 'all-acknowledged', client = 'c' }}]"
        )
    };
    passing(&text(""));
    let story = run(&text(", { name = 'w' }"));
    assert_fails(&story, &["all is acknowledged for c"]);
    assert!(rejected(&story, Rejected::Conflict) > 0, "{}", story.text());
}

#[test]
fn a_commit_takes_one_round_trip_between_sites() {
    let text = |bound: &str| {
        format!(
            "duration = '4s'\nfault = [{{ kind = 'delay', by = '40ms', at = '0s' }}]
            expect = [{{ that = 'latency', from = '2s', {bound} }}]"
        )
    };
    passing(&text("below = '110ms'"));
    assert_fails(&run(&text("below = '80ms', percentile = 1")), &["p1 latency is below 80 ms"]);
}

#[test]
fn a_failed_append_exceeds_every_bound_but_not_every_percentile() {
    let story = run("duration = '5s'\nfault = [{ kind = 'kill', on = 'all', at = '1s', for = '500ms' }]
        expect = [{ that = 'latency', below = '1m' }, { that = 'latency', below = '50ms', percentile = 50 }]");
    assert_fails(&story, &["latency is below"]);
}

#[test]
fn loss_affects_only_its_links() {
    let story = run("duration = '3s'\nclients = ['a', 'b']
        fault = [{ kind = 'loss', on = 'a', percent = 100, at = '1s' }]
        expect = [{ that = 'all-acknowledged', client = 'a' }, { that = 'all-acknowledged', client = 'b' }]");
    assert_fails(&story, &["all is acknowledged for a"]);
    passing(
        "duration = '5s'\nfault = [{ kind = 'loss', on = 'leader', percent = 100, at = '1s' }]
        expect = [{ that = 'new-leader', within = '4s' }]",
    );
}

#[test]
fn a_flapping_link_fails_in_the_first_half_of_each_period() {
    let story =
        passing("duration = '5s'\nfault = [{ kind = 'flap', on = 'client', every = '2s', at = '0s', for = '4s' }]");
    // An append that is under way at a cut times out, so only the first period is certain.
    let ended_as = |time_us: std::ops::Range<u64>, outcome: Outcome| {
        let appends = Vec::from_iter(story.timeline.appends.iter().filter(|it| time_us.contains(&it.began_us)));
        !appends.is_empty() && appends.iter().all(|it| it.outcome == outcome)
    };
    assert!(ended_as(0..1_000_000, Outcome::Refused), "{}", story.text());
    assert!(ended_as(1_000_000..1_900_000, Outcome::Acknowledged), "{}", story.text());
    assert!(!ended_as(1_900_000..3_000_000, Outcome::Acknowledged), "{}", story.text());
    assert!(ended_as(4_100_000..5_000_000, Outcome::Acknowledged), "{}", story.text());
}

#[test]
fn a_rolling_restart_fails_no_append_unless_the_nodes_stop_together() {
    let story = passing(built_in("rolling-restart"));
    for node in 1..=3 {
        let has = |what: &str| story.timeline.marks.iter().any(|it| it.text == format!("node {node} {what}"));
        assert!(has("exits") && has("starts") && !has("is killed"), "{}", story.text());
    }
    let together = run(&built_in("rolling-restart").replace("stagger", "# stagger"));
    assert!(together.timeline.appends.iter().any(|it| it.outcome != Outcome::Acknowledged), "{}", together.text());
}

#[test]
fn a_graceful_stop_transfers_leadership_without_a_timeout() {
    let story = passing("duration = '2s'\nfault = [{ kind = 'stop', on = 'leader', at = '1s' }]");
    let exit = story.timeline.marks.iter().find(|it| it.text.ends_with("exits")).unwrap();
    let (elected_us, ..) = story.timeline.elections(GroupId(1))[1];
    assert!(elected_us < 1_050_000 && exit.at_us < 1_900_000, "{}", story.text());
}

#[test]
fn a_clock_that_steps_back_expires_no_lease() {
    let fault = "fault = [{ kind = 'clock-step', on = 'all', by = '-1h', at = '2s' }]";
    let story = passing(&format!("duration = '5s'\n{}\n{EXCLUSIVE}\n{fault}", candidates("fence = true")));
    assert!(story.text().contains("jumps back by 3600.00 s") && story.timeline.holds.len() == 1, "{}", story.text());
}

#[test]
fn a_stale_append_shrinks_to_the_pause() {
    let scenario = parse(&format!(
        "duration = '7s'\n{}\n{EXCLUSIVE}\nfault = [
            {{ kind = 'delay', by = '2ms', at = '0s' }},
            {{ kind = 'flap', on = [2, 3], every = '200ms', at = '1s', for = '400ms' }},
            {{ kind = 'pause', on = 'holder', at = '2s', for = '4s' }},
            {{ kind = 'stop', on = 3, at = '3s', for = '1s' }},
            {{ kind = 'clock-step', on = 1, by = '-1s', at = '3s' }},
        ]",
        candidates("fence = false")
    ));
    let story = scenario.run(1);
    assert_fails(&story, &[STALE, TWO_LEADERS]);
    assert_eq!(Vec::from_iter(scenario.shrink(1, &story, || ()).iter().map(|fault| fault.line)), [7]);
}

#[test]
fn a_seed_gives_the_same_run() {
    for name in ["paused-lock-holder", "rolling-restart", "three-sites"] {
        let scenario = parse(built_in(name));
        let story = scenario.run(1);
        assert_eq!(story.summary(), scenario.run(1).summary(), "{name}");
        assert_ne!(story.trace_hash, scenario.run(2).trace_hash, "{name}");
    }
}

#[test]
fn the_output_sums_up_clients_leaders_and_locks() {
    let scenario = parse(built_in("fenced-lock-holder"));
    let story = scenario.run(1);
    let (mut json, mut text) = (story.summary(), story.text());
    tables::add(&scenario, &story.timeline, &mut json, &mut text);
    assert!(text.contains("FENCED") && text.contains("keys") && text.ends_with("at every step"), "{text}");
    assert_eq!(json["clients"][0]["kind"], "lock-holder");
    assert_eq!(json["leaders"][0]["of"], "jobs/0");
    assert_eq!(json["holds"][1]["lock"], "nightly");
}

#[test]
fn a_client_may_be_called_holder() {
    let scenario = parse("clients = ['holder']\nfault = [{ kind = 'split-brain', on = 'holder', at = '1s' }]");
    assert_eq!(scenario.faults[0].on, [[Target::Client(0)]]);
}

#[test]
fn a_mistake_in_a_design_says_what_is_expected() {
    let good = "topic = [{ name = 'orders', partitions = 2 }]
        client = [{ name = 'a', kind = 'lock-holder', lock = 'x', partition = 1 }]
        fault = [{ kind = 'delay', between = [1, 2], by = '5ms', at = '1s' }]
        expect = [{ that = 'latency', below = '1s' }]";
    parse(good);
    for (right, wrong, line, advice) in [
        ("'orders'", "'keys'", 1, "is taken"),
        ("partitions = 2", "partitions = 17", 1, "from 1 to 16"),
        ("partition = 1", "partition = 2", 2, "from 0 to 1"),
        ("partition = 1", "topic = 'order'", 2, "one of the topics: orders"),
        ("partition = 1", "lease = '1s'", 2, "from 2s to 10m"),
        ("partition = 1", "lease = '2500ms'", 2, "whole seconds"),
        ("partition = 1", "fence = 'yes'", 2, "true or false"),
        ("lock = 'x', ", "", 2, "needs `lock`"),
        ("'lock-holder'", "'reader'", 2, "needs kind = \"lock-holder\""),
        ("by = '5ms', ", "", 3, "needs `by`"),
        ("'5ms'", "'-5ms'", 3, "expected a time"),
        ("[1, 2]", "[[1, 2]]", 3, "two sites"),
        ("[1, 2]", "[[1, 2], [2]]", 3, "only one site"),
        ("[1, 2]", "[1, 'leader of orders/2']", 3, "orders/0, orders/1, keys"),
        ("[1, 2]", "[1, 'holder of y']", 3, "locks and elections: x"),
        ("'delay', between = [1, 2], by = '5ms'", "'stop', on = 'a'", 3, "only nodes"),
        (", below = '1s'", "", 4, "needs `below`"),
        ("'latency', below", "'reads-resume', within", 4, "of kind \"reader\""),
    ] {
        let error = file::parse("f", &good.replace(right, wrong), None).unwrap_err();
        let message = error.lines().next().unwrap();
        assert!(message.starts_with(&format!("f, line {line}: ")) && message.contains(advice), "{wrong}: {error}");
    }
}
