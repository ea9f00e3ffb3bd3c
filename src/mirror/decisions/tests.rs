//! The decisions under seeded lag, restarts and interruptions. `tests/nodes/mirror/seeded.rs` does the same with real processes.

use super::acls::{plan, requests, Rule, Rules};
use super::copies::{Items, Promoted};
use super::lookups::Lookups;
use super::offsets::{Checkpoint, Checkpoints, Committed, Groups};
use super::report::{Part, Report, Weight, OFFSETS};
use crate::supervisor::Key;
use balsa_access::{Kind, Names, Operation, Permission, Right, Subject};
use balsa_schema::SchemaName::Id;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[test]
fn whenever_the_source_is_lost_the_copy_has_the_results_of_all_committed_or_trimmed_input() {
    let [input, output]: [Key; 2] = ["in", "out"].map(|topic| (topic.into(), 0));
    for seed in 0..300 {
        let (mut rng, mut now) = (StdRng::seed_from_u64(seed), Instant::now());
        // For each processed record, the output's end after its latest result.
        let (mut results, mut end, mut copied, mut start) = (vec![0], 0, 0, 0);
        let (mut checkpoints, mut target) = (Checkpoints::new(now), None::<Committed>);
        for step in 0..200 {
            match if step < 199 { rng.gen_range(0..20) } else { 0 } {
                0 => copied = end,
                1 => checkpoints = Checkpoints::new(now),
                2 => results.truncate(rng.gen_range(start..results.len()) + 1),
                3 => start = results.len() - 1,
                4 => (copied, checkpoints, start) = (0, Checkpoints::after_reset(now), 0),
                5..8 => copied = rng.gen_range(copied..=end),
                _ => {
                    end += 1;
                    results.push(end);
                }
            }
            now += Duration::from_secs(1);
            let latest = Committed { offset: results.len() as u64 - 1, metadata: String::new() };
            let groups = Groups::from([("g".into(), [(input.clone(), latest.clone())].into())]);
            checkpoints.lower_to(&groups);
            let (starts, ends) = ([(input.clone(), start as u64)].into(), [(output.clone(), end)].into());
            checkpoints.add(Checkpoint { at: now, groups, starts, ends });
            assert_eq!(checkpoints.advance(|_| Some(copied)), (copied < end).then(|| output.clone()));
            let wanted = checkpoints.wanted(("g", &input), &latest, target.as_ref(), None);
            let done = wanted.offset.max(checkpoints.trim_limit(&input, now));
            assert!(results[done as usize] <= copied && (copied < end || wanted == latest), "seed {seed}, step {step}");
            target = Some(wanted);
        }
    }
}

#[test]
fn offsets_advance_although_the_copy_always_lags() {
    let (key, began): (Key, _) = (("t".into(), 0), Instant::now());
    let mut checkpoints = Checkpoints::new(began);
    for second in 0..1_000 {
        let now = began + Duration::from_secs(second);
        checkpoints.add(Checkpoint { ends: [(key.clone(), second)].into(), ..Checkpoint::empty(now) });
        checkpoints.advance(|_| second.checked_sub(100));
        assert!(checkpoints.age(now).as_secs() <= 150);
    }
}

fn right(subject: &str, names: Names, denies: bool) -> Rule {
    let permission = Permission { kind: Kind::Topic, names, operation: Operation::Read };
    Rule::Right(Right { subject: subject.parse().unwrap(), permission, denies })
}

fn may_read(rules: &Rules, topic: &str) -> bool {
    let verdicts = rules.iter().filter_map(|rule| match rule {
        Rule::Right(right) if !right.permission.names.contains(topic.as_bytes()) => None,
        Rule::Right(Right { subject: Subject::Role(role), denies, .. }) => {
            rules.contains(&Rule::Member { user: "u".into(), role: role.clone() }).then_some(*denies)
        }
        Rule::Right(right) => (right.subject == Subject::User("u".into())).then_some(right.denies),
        Rule::Member { .. } => None,
    });
    verdicts.max() == Some(false)
}

#[test]
fn an_interrupted_copy_of_acls_allows_nothing_new_that_the_source_denies_and_a_later_one_removes_all_copies() {
    let rights = ["User:u", "Role:a", "Role:b"]
        .into_iter()
        .flat_map(|it| [false, true].map(|denies| right(it, Names::ALL, denies)));
    let all = Vec::from_iter(rights.chain(["a", "b"].map(|role| Rule::Member { user: "u".into(), role: role.into() })));
    let (mut rng, own) = (StdRng::seed_from_u64(1), Rules::from([right("User:local", Names::ALL, false)]));
    let (mut target, mut notes) = (own.clone(), Items::new());
    for round in 0..2_000 {
        let source = Rules::from_iter(all.choose_multiple(&mut rng, round % 7).cloned());
        let (changes, could) = (plan(&source, false, &notes, &target, &Promoted::default()), may_read(&target, "t"));
        let (requests, crashes_after) = (requests(changes.steps, 1), rng.gen_range(0..8));
        for request in requests.iter().take(crashes_after) {
            for (rule, is_added) in request {
                assert!(if *is_added { target.insert(rule.clone()) } else { target.remove(rule) });
            }
            assert!(!may_read(&target, "t") || could || may_read(&source, "t"), "round {round}");
        }
        notes = changes.notes[usize::from(crashes_after > requests.len())].clone();
        assert!(crashes_after < requests.len() || target == &source | &own, "round {round}");
    }
}

#[test]
fn a_later_wave_neither_changes_a_promoted_topics_acls_nor_grants_past_a_deny_rule_that_it_withholds() {
    let [moved, later, any] =
        [Names::one("moved"), Names::one("later"), Names::ALL].map(|it| right("User:u", it, false));
    let (first, promoted) =
        (Rules::from([moved, any.clone()]), Promoted { topics: ["moved".into()].into(), ..Promoted::default() });
    let [_, notes] = plan(&first, false, &Items::new(), &Rules::new(), &Promoted::default()).notes;
    let wave = |source: &Rules, target: &Rules| plan(source, false, &notes, target, &promoted);
    assert_eq!(wave(&first, &Rules::new()).steps, [], "revoked in the target");
    let revoked = wave(&[later.clone()].into(), &first);
    assert_eq!((revoked.steps, revoked.withheld), (vec![(later.clone(), true)], vec![(any, false)]));
    assert_eq!(wave(&[later, right("User:u", Names::ALL, true)].into(), &first).steps, []);
}

#[test]
fn a_rule_that_covers_a_topic_of_the_target_is_withheld() {
    let own = Promoted { local: ["own".into()].into(), ..Promoted::default() };
    for rule in [false, true].map(|denies| right("User:u", Names::ALL, denies)) {
        let changes = plan(&[rule.clone()].into(), false, &Items::new(), &Rules::new(), &own);
        assert_eq!((changes.steps, changes.withheld), (vec![], vec![(rule, true)]));
    }
}

#[test]
fn no_later_wave_allows_what_the_source_denies() {
    let mut all = vec![Rule::Member { user: "u".into(), role: "a".into() }];
    for names in [Names::ALL, Names::one("moved"), Names::one("later")] {
        for subject in ["User:u", "Role:a"] {
            all.extend([false, true].map(|denies| right(subject, names.clone(), denies)));
        }
    }
    let (mut rng, promoted) =
        (StdRng::seed_from_u64(1), Promoted { topics: ["moved".into()].into(), ..Promoted::default() });
    for _ in 0..3_000 {
        let [first, source] = [(); 2].map(|()| Rules::from_iter(all.iter().filter(|_| rng.gen_bool(0.3)).cloned()));
        let [_, notes] = plan(&first, false, &Items::new(), &Rules::new(), &Promoted::default()).notes;
        let changed = plan(&source, false, &notes, &first, &promoted).steps.into_iter().map(|(rule, _)| rule);
        let target = &first ^ &changed.collect();
        for topic in ["moved", "later"] {
            assert!(
                !may_read(&target, topic) || may_read(&first, topic) || may_read(&source, topic),
                "{first:?} {source:?}"
            );
        }
    }
}

#[test]
fn what_is_missing_stays_in_the_report_while_it_cannot_be_examined() {
    let (now, tried) = (Instant::now(), Weight::Acceptable.finding(OFFSETS, "tried", ""));
    let mut report = Report::new(Vec::new(), now);
    report.set(Part::Offsets, vec![tried], now);
    report.set(Part::Offsets, vec![Weight::Passing(None).finding(OFFSETS, "", "")], now);
    let stored = report.items(&[], now);
    assert!(stored[0].is_missing);
    for (accepted, is_missing) in [("acls", true), ("offsets:tried", false)] {
        let mut narrower = Report::new(vec![accepted.into()], now);
        narrower.inherit(stored.iter(), now);
        assert_eq!(narrower.lasting() == stored, is_missing);
    }
    report.set(Part::Offsets, Vec::new(), now);
    assert_eq!(report.items(&stored, now), []);
}

#[test]
fn a_finding_is_missing_unless_it_is_accepted_or_may_still_pass_and_a_restart_does_not_hide_it() {
    let at = {
        let began = Instant::now();
        move |seconds| began + Duration::from_secs(seconds)
    };
    let weights = [Weight::Remark, Weight::Passing(None), Weight::Acceptable, Weight::Acceptable, Weight::Blocking];
    let findings =
        || weights.iter().zip(["a", "b", "c", "d", "e"]).map(|(it, name)| it.finding(OFFSETS, name, "")).collect();
    let new = |now| Report::new(vec!["offsets:c".into(), "offsets:e".into()], now);
    let (mut report, mut stored) = (new(at(0)), Vec::new());
    for (second, restarts, missing) in [(0, false, "de"), (59, false, "de"), (60, false, "bde"), (61, true, "bde")] {
        report = if restarts { new(at(second)) } else { report };
        report.set(Part::Offsets, findings(), at(second));
        stored = report.items(&stored, at(second));
        assert_eq!(String::from_iter(stored.iter().filter(|it| it.is_missing).map(|it| &*it.name)), missing);
    }
}

#[test]
fn a_report_can_be_stored_once_it_has_all_that_a_running_mirror_examines() {
    let mut report = Report::new(Vec::new(), Instant::now());
    for part in [Part::Topics, Part::Machines, Part::Offsets, Part::Schemas, Part::Acls, Part::Inherited] {
        assert!(!report.has_all_parts());
        report.set(part, Vec::new(), Instant::now());
    }
    assert!(report.has_all_parts());
}

#[test]
fn binary_keys_are_looked_up_at_a_low_rate_but_a_likely_id_for_every_later_record() {
    let (mut lookups, known, now) = (Lookups::default(), BTreeSet::from([Id(500)]), Instant::now());
    let (used, soon) = (BTreeSet::from([Id(500), Id(501), Id(90_000)]), now + Duration::from_millis(10));
    assert_eq!(lookups.due(&used, &known, now, now), [Id(501), Id(90_000)]);
    [Id(501), Id(90_000)].into_iter().for_each(|name| lookups.missed(name, &known, now..now));
    assert_eq!([now, soon].map(|written| lookups.due(&used, &known, written, soon)), [vec![], vec![Id(501)]]);
    assert_eq!(lookups.due(&[Id(2_000_001)].into(), &known, soon, soon), [Id(2_000_001)], "after a promotion");
}
