//! Comparisons of logs that are lists of numbers.

use super::*;
use futures::FutureExt;
use std::cell::{Cell, RefCell};
use std::future::ready;

/// A log whose entries hold one record each, from index 2 and offset 0 on. Those through `begins` are trimmed.
#[derive(Clone)]
struct Fake {
    begins: u64,
    /// What it has heard of trims.
    start: u64,
    records: Vec<u64>,
    /// An entry that can't be read, and behind which one it goes on.
    damage: Option<(u64, u64)>,
}

impl Fake {
    fn of(records: u64) -> Fake {
        Fake { begins: 1, start: 0, records: (0..records).collect(), damage: None }
    }

    fn last(&self) -> u64 {
        self.records.len() as u64 + 1
    }

    fn place(&self, index: u64) -> ChainPoint {
        let held = &self.records[..index as usize - 1];
        let mut chain = Digest::default();
        held.iter().enumerate().for_each(|(at, record)| chain.0[at % 32] ^= *record as u8 + 1);
        ChainPoint { tail: Offset(held.len() as u64), chain }
    }

    /// Verifies seven entries at a time.
    fn answer(&self, stretch: Stretch) -> Answer {
        let (after, last) = (stretch.after.0, self.last());
        let kept = LogIndex(self.begins + 1)..LogIndex(last + 1);
        let (first, start) = (Some(Offset(self.begins - 1)), Some(Offset(self.start)));
        let mut answer = Answer { kept, first, start, needed_index: None, sum: Sum::default(), bytes: 1, damage: None };
        answer.sum.through = stretch.after;
        if after < self.begins || after >= last {
            return answer;
        }
        let mut through = stretch.through.0.min(after + 7).min(last);
        if let Some((at, next)) = self.damage.filter(|(at, _)| (after + 1..=through).contains(at)) {
            through = at - 1;
            answer.damage = Some(("rot".to_owned(), Some(LogIndex(next)).filter(|_| next > 0)));
        }
        let records = match stretch.through.0 == after + 1 && through > after {
            true => vec![self.records[through as usize - 2]],
            false => Vec::new(),
        };
        let (from, end, results) = (self.place(after).tail, self.place(through), Digest::default());
        answer.sum = Sum { through: LogIndex(through), from, end, results, records };
        answer
    }
}

/// To its end. `answer` is given the number of a replica, what it is asked for, and with what that must go on.
fn comparison(
    replicas: u32,
    answer: impl Fn(usize, Stretch, Option<ChainPoint>) -> Result<Answer, String>,
) -> Comparison {
    let nodes: Vec<NodeId> = (0..replicas).map(NodeId).collect();
    let ask = |node: NodeId, stretch, known| ready(answer(node.0 as usize, stretch, known));
    let all = async {
        let mut comparison = Comparison::begin(&nodes, &ask).await;
        let mut steps = 0..1_000;
        while comparison.step(&ask).await {
            steps.next().expect("it comes to an end");
        }
        comparison
    };
    all.now_or_never().expect("nothing is waited for")
}

fn compared(fakes: &[Fake]) -> Vec<VerifiedReplica> {
    let answer = |at: usize, stretch: Stretch, known: Option<ChainPoint>| {
        assert!(known.is_none_or(|known| known == fakes[at].place(stretch.after.0)), "it is the replica's own");
        Ok(fakes[at].answer(stretch))
    };
    comparison(fakes.len() as u32, answer).into_replicas()
}

fn offsets(replica: &VerifiedReplica) -> Range<u64> {
    let offsets = replica.offsets.clone().expect("it was compared");
    offsets.start.0..offsets.end.0
}

fn found(replica: &VerifiedReplica) -> Vec<(u64, &Finding)> {
    replica.findings.iter().map(|found| (found.offset.0, &found.what)).collect()
}

#[test]
fn equal_logs_are_equal_wherever_each_begins() {
    let trimmed = Fake { begins: 40, ..Fake::of(100) };
    let told = compared(&[Fake::of(100), trimmed, Fake { start: 50, ..Fake::of(100) }]);
    assert!(told.iter().all(|replica| replica.findings.is_empty() && replica.skipped.is_none()), "{told:?}");
    assert_eq!([offsets(&told[0]), offsets(&told[1]), offsets(&told[2])], [0..100, 39..100, 0..100]);
}

#[test]
fn a_log_that_begins_later_than_was_agreed_lacks_something() {
    let short = Fake { begins: 40, start: 20, ..Fake::of(100) };
    let told = compared(&[Fake { start: 30, ..Fake::of(100) }, short.clone(), Fake::of(100)]);
    assert_eq!(found(&told[1]), [(30, &Finding::Missing { end: Offset(39) })]);
    assert_eq!((offsets(&told[1]), told[0].findings.len(), told[2].findings.len()), (39..100, 0, 0));
    let emptied = Fake { begins: 101, ..short };
    let told = compared(&[emptied, Fake::of(100), Fake::of(100)]);
    assert_eq!(found(&told[0]), [(20, &Finding::Missing { end: Offset(100) })]);
}

#[test]
fn each_record_that_differs_is_found_and_blamed_on_the_minority() {
    for at in 0..30 {
        let mut other = Fake::of(30);
        other.records[at] = 77;
        let told = compared(&[Fake::of(30), other.clone(), Fake::of(30)]);
        let difference = Finding::Differs { others: vec![NodeId(0), NodeId(2)] };
        assert_eq!(found(&told[1]), [(at as u64, &difference)]);
        assert!(told[0].findings.is_empty() && told[2].findings.is_empty());
        assert_eq!(offsets(&told[1]), 0..30, "it is read to its end all the same");

        let told = compared(&[Fake::of(30), other]);
        assert_eq!(found(&told[0]), [(at as u64, &Finding::Differs { others: vec![NodeId(1)] })]);
        assert_eq!(found(&told[1]), [(at as u64, &Finding::Differs { others: vec![NodeId(0)] })]);
    }
}

#[test]
fn what_lies_in_the_segments_behind_damage_is_compared() {
    let mut damaged = Fake { damage: Some((10, 20)), ..Fake::of(50) };
    let told = compared(&[Fake::of(50), damaged.clone(), Fake::of(50)]);
    let rot = Finding::Damaged { reason: "rot".to_owned() };
    assert_eq!((found(&told[1]), &told[1].skipped), (vec![(8, &rot)], &None));
    damaged.records[40] = 77;
    let told = compared(&[Fake::of(50), damaged.clone(), Fake::of(50)]);
    assert_eq!(found(&told[1]).iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [8, 40]);
    damaged.damage = Some((10, 0));
    let told = compared(&[Fake::of(50), damaged, Fake::of(50)]);
    assert!(told[1].findings.len() == 1 && told[1].skipped.is_some(), "{:?}", told[1]);
    assert_eq!(offsets(&told[2]), 0..50);
}

#[test]
fn a_replica_that_lacks_entries_is_compared_as_far_as_it_has_got() {
    let told = compared(&[Fake::of(50), Fake::of(20), Fake::of(50)]);
    assert!(told.iter().all(|replica| replica.findings.is_empty()), "{told:?}");
    assert_eq!((offsets(&told[1]), offsets(&told[2])), (0..20, 0..50));
    assert!(told[1].skipped.as_ref().is_some_and(|reason| reason.contains("offset 20")), "{:?}", told[1]);
}

#[test]
fn each_stretch_must_go_on_with_the_one_before_and_all_bytes_are_counted() {
    let (fake, asked) = (Fake::of(20), RefCell::new(Vec::new()));
    let done = comparison(1, |_, stretch, known| {
        asked.borrow_mut().push((stretch.after.0, known.map(|known| known.tail.0)));
        Ok(Answer { bytes: 10, ..fake.answer(stretch) })
    });
    assert_eq!(asked.take(), [(0, None), (1, None), (8, Some(7)), (15, Some(14))]);
    assert_eq!((done.offset(), done.bytes()), (Offset(20), 30));
}

#[test]
fn a_log_lacks_something_only_by_the_word_of_a_majority() {
    let late = Fake { begins: 11, ..Fake::of(20) };
    for (replicas, up, start, findings) in [(3, 1, 9, 0), (3, 2, 9, 1), (4, 2, 9, 0), (4, 3, 9, 1), (3, 3, 10, 0)] {
        let fake = Fake { start, ..late.clone() };
        let answer = |at, stretch, _| if at < up { Ok(fake.answer(stretch)) } else { Err("down".to_owned()) };
        let told = comparison(replicas, answer).into_replicas();
        assert_eq!((told[0].findings.len(), offsets(&told[0])), (findings, 10..20), "{up} of {replicas}");
        assert!(told[up..].iter().all(|down| down.skipped.as_deref() == Some("down") && down.offsets.is_none()));
    }
}

#[test]
fn a_replica_that_is_trimmed_meanwhile_joins_again_and_one_that_fails_is_asked_no_more() {
    let (whole, failures) = (Fake::of(50), Cell::new(0));
    let mut trimmed = Fake { begins: 30, ..Fake::of(50) };
    trimmed.records[40] = 77;
    let answer = |at, stretch: Stretch, known: Option<ChainPoint>| match (at, stretch.after.0) {
        (0, 8..) => {
            assert!(stretch.after.0 != 30 || known.is_none(), "what it has said before is of another entry");
            Ok(trimmed.answer(stretch))
        }
        (1, 15..) => Err(format!("failure {}", failures.replace(failures.get() + 1))),
        _ => Ok(whole.answer(stretch)),
    };
    let told = comparison(4, answer).into_replicas();
    let difference = Finding::Differs { others: vec![NodeId(2), NodeId(3)] };
    assert_eq!((found(&told[0]), &told[0].skipped), (vec![(40, &difference)], &None));
    assert_eq!((offsets(&told[1]), told[1].skipped.as_deref()), (0..14, Some("failure 0")));
}

#[test]
fn replicas_that_have_parted_are_compared_among_themselves() {
    let with = |wrong: &[(usize, u64)]| {
        let mut fake = Fake::of(30);
        wrong.iter().for_each(|(at, record)| fake.records[*at] = *record);
        fake
    };
    let (pair, differs) = ([(5, 77), (20, 88)], |others: &[u32]| Finding::Differs {
        others: others.iter().copied().map(NodeId).collect(),
    });
    let told = compared(&[with(&[]), with(&[]), with(&[]), with(&pair[..1]), with(&pair), with(&[(5, 99)])]);
    let majority = differs(&[0, 1, 2]);
    assert_eq!(found(&told[3]), [(5, &majority), (20, &differs(&[4]))]);
    assert_eq!(found(&told[4]), [(5, &majority), (20, &differs(&[3]))]);
    assert_eq!((found(&told[5]), found(&told[0])), (vec![(5, &majority)], vec![]));
}

#[test]
fn damage_at_the_start_of_a_segment_is_told_once_and_the_segment_is_tried_by_itself() {
    let (whole, rotten) = (Fake::of(20), Fake { damage: Some((9, 8)), ..Fake::of(20) });
    for (is_whole_by_itself, end) in [(true, 20), (false, 7)] {
        let answer = |_, stretch: Stretch, known: Option<ChainPoint>| {
            let fails = stretch.after.0 == 8 && (known.is_some() || !is_whole_by_itself);
            Ok(if fails { &rotten } else { &whole }.answer(stretch))
        };
        let told = comparison(1, answer).into_replicas().remove(0);
        assert_eq!(found(&told), [(7, &Finding::Damaged { reason: "rot".into() })]);
        assert_eq!((told.findings[0].index.0, offsets(&told), told.skipped.is_none()), (9, 0..end, is_whole_by_itself));
    }
}

#[test]
fn entries_differ_at_their_first_record_that_does_and_else_at_their_start() {
    let sum = |from, records: &[u64]| Sum { from: Offset(from), records: records.to_vec(), ..Sum::default() };
    let entry = sum(10, &[1, 2, 3]);
    for (other, offset) in [(sum(10, &[1, 7, 3]), 11), (sum(10, &[1, 2]), 12), (entry.clone(), 10), (sum(12, &[]), 10)]
    {
        assert_eq!([first_difference(&entry, &other), first_difference(&other, &entry)], [Offset(offset); 2]);
    }
}

#[test]
fn what_lies_behind_damage_is_read_even_if_no_replica_has_what_is_between() {
    let rotten = |at, next| Fake { damage: Some((at, next)), ..Fake::of(50) };
    let (first, second) = (rotten(10, 20), rotten(30, 40));
    let answer = |_, stretch: Stretch, _| Ok(if stretch.after.0 < 20 { &first } else { &second }.answer(stretch));
    let told = comparison(1, answer).into_replicas().remove(0);
    let rot = Finding::Damaged { reason: "rot".into() };
    assert_eq!((found(&told), offsets(&told), &told.skipped), (vec![(8, &rot), (28, &rot)], 0..50, &None));
}

#[test]
fn a_replica_is_asked_only_for_what_it_keeps_and_goes_on_behind_damage_at_its_very_start() {
    let fakes = [
        Fake::of(50),
        Fake { begins: 20, ..Fake::of(50) },
        Fake { begins: 30, start: 29, damage: Some((31, 40)), ..Fake::of(50) },
    ];
    let answer = |at: usize, stretch: Stretch, _| {
        assert!(stretch.through == LogIndex::ZERO || stretch.after.0 >= fakes[at].begins, "{at}: {stretch:?}");
        Ok(fakes[at].answer(stretch))
    };
    let told = comparison(3, answer).into_replicas();
    assert_eq!([offsets(&told[0]), offsets(&told[1]), offsets(&told[2])], [0..50, 19..50, 39..50]);
    assert_eq!(found(&told[2]), [(29, &Finding::Damaged { reason: "rot".into() })]);
}

#[test]
fn without_a_majority_each_replica_is_told_the_first_record_in_which_it_differs_from_any_other() {
    let entries = [[1, 2, 3], [1, 2, 9], [1, 7, 3]];
    let answer = |at: usize, stretch, _| {
        let (mut fake, own) = (Fake::of(10), 77 + at as u64);
        fake.records[5] = own;
        let mut answer = fake.answer(stretch);
        if answer.sum.records == [own] {
            answer.sum.records = entries[at].to_vec();
        }
        Ok(answer)
    };
    for (replica, others) in comparison(3, answer).into_replicas().iter().zip([[1, 2], [0, 2], [0, 1]]) {
        assert_eq!(found(replica), [(6, &Finding::Differs { others: others.map(NodeId).to_vec() })]);
    }
}

#[test]
fn a_compacted_log_must_have_the_oldest_piece_of_the_most_advanced_replica() {
    let fakes = [10, 59, 60].map(|begins| Fake { begins, start: 80, ..Fake::of(100) });
    let needed = [None, Some(LogIndex(20)), Some(LogIndex(60))];
    let answer = |at: usize, stretch, _| Ok(Answer { needed_index: needed[at], ..fakes[at].answer(stretch) });
    let replicas = comparison(3, answer).into_replicas();
    assert!(replicas[..2].iter().all(|replica| replica.findings.is_empty()), "{replicas:?}");
    assert_eq!(found(&replicas[2]), [(0, &Finding::MissingCompacted { end: LogIndex(61) })]);
}
