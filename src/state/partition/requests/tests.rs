//! Tests of requests with an id, their conditions and their pages.

use super::*;
use crate::partition::tests::Story;
use crate::partition::{Bound, Fence, HeldRules, IndexRule, PartitionCommand, Rules};
use balsa_batch::{BatchBuilder, Partitioner, RecordRef};
use balsa_common::ids::{KeyVersion, LogIndex, Offset, Revision, TimestampMs};
use balsa_common::limits::{IDEMPOTENCY_KEY_KEPT_MS, OUTCOMES_IN_STATE_MAX, OUTCOME_PAGES_MAX, OUTCOME_PAGE_LEN};
use balsa_group::machine::StateMachine;
use rand::{rngs::StdRng, Rng};

const OUTDATED: CommandResult = CommandResult::Rejected(Rejection::Rule(RuleRejection::Outdated));
const INDEX: IndexRule =
    IndexRule { partitioner: Partitioner::Murmur2, partitions: 1, partition: 0, keeps_keys: false };

fn append_to(key: &str) -> AppendCommand {
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { key: Some(key.as_bytes()), value: Some(b"v"), ..RecordRef::default() }).unwrap();
    AppendCommand { expected_offset: None, fence: None, batch: batch.build() }
}

fn id(key: u64, sequence: u64) -> RequestId {
    RequestId { key: IdempotencyKey(u128::from(key).to_be_bytes()), sequence, fingerprint: 1 }
}

fn request(id: RequestId, lookup: Option<KeyLookup>, append: AppendCommand) -> Request {
    Request { id, saved: Saved::default(), action: Action::Append { lookup, append } }
}

fn lookup(verdict: Verdict, as_of: u64) -> Option<KeyLookup> {
    Some(KeyLookup { verdict, as_of: Offset(as_of), current: None })
}

fn set_rules(as_of: u64, rules: Rules) -> PartitionCommand {
    PartitionCommand::SetRules(HeldRules { as_of: Revision(as_of), rules })
}

fn appended(offset: u64) -> CommandResult {
    CommandResult::Appended { offset: Offset(offset), count: 1 }
}

fn repeated(offset: u64) -> CommandResult {
    CommandResult::Repeated { offset: Offset(offset), count: 1 }
}

fn rejected(rejection: impl Into<Rejection>) -> CommandResult {
    CommandResult::Rejected(rejection.into())
}

impl Story {
    fn indexed(index: IndexRule) -> Story {
        let mut story = Story::new();
        story.run(set_rules(1, Rules { index: Some(index), ..Rules::default() }));
        story
    }

    fn ask(&mut self, request: Request) -> CommandResult {
        self.run(PartitionCommand::Request(request))
    }

    /// As from a node that has found nothing in the pages.
    fn ask_anew(&mut self, key: u64) -> CommandResult {
        let saved = Saved { pages: self.partition.outcomes.saved(), outcome: None };
        self.ask(Request { saved, ..request(id(key, 0), None, append_to("k")) })
    }
}

pub(in crate::partition) fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> PartitionCommand {
    let id = id(rng.gen_range(0..20), rng.gen_range(0..4));
    match rng.gen_range(0..10) {
        0 => {
            let index = rng.gen_bool(0.8).then_some(IndexRule { keeps_keys: rng.gen_bool(0.1), ..INDEX });
            set_rules(
                rng.gen_range(0..9),
                Rules { index, retry_period_ms: rng.gen_range(1..5_000), ..Rules::default() },
            )
        }
        1 => {
            let outcomes = partition.outcomes.iter().take(3).collect();
            PartitionCommand::SavePage(SavePage { number: partition.outcomes.saved(), outcomes })
        }
        2 => PartitionCommand::RemoveFence { name: "a".into() },
        _ => {
            let verdict = [Verdict::Holds, Verdict::Holds, Verdict::Fails, Verdict::InTransaction][rng.gen_range(0..4)];
            let lookup = lookup(verdict, partition.tail.0.saturating_sub(rng.gen_range(0..9)));
            let saved = Saved { pages: partition.outcomes.saved(), outcome: None };
            PartitionCommand::Request(Request {
                saved,
                ..request(id, lookup, append_to(["a", "b"][rng.gen_range(0..2)]))
            })
        }
    }
}

#[test]
fn a_lookup_counts_until_its_own_key_is_written() {
    let mut story = Story::indexed(INDEX);
    assert_eq!(story.ask(request(id(1, 0), lookup(Verdict::Holds, 0), append_to("a"))), appended(0));
    assert_eq!(story.ask(request(id(2, 0), lookup(Verdict::Holds, 0), append_to("b"))), appended(1));
    assert_eq!(story.ask(request(id(3, 0), lookup(Verdict::Holds, 0), append_to("a"))), OUTDATED);
    story.run(PartitionCommand::Append(append_to("c")));
    assert_eq!(story.ask(request(id(3, 0), lookup(Verdict::Holds, 2), append_to("c"))), OUTDATED, "by a plain append");
    assert_eq!(story.ask(request(id(3, 0), lookup(Verdict::Holds, 3), append_to("c"))), appended(3));
}

#[test]
fn a_lookup_does_not_count_once_its_record_is_trimmed() {
    let mut story = Story::indexed(INDEX);
    story.run(PartitionCommand::Append(append_to("a")));
    story.run(PartitionCommand::TrimTo { offset: Offset(1) });
    let current = Some(KeyVersion { offset: Offset(0), time: TimestampMs(50) });
    let lookup = KeyLookup { verdict: Verdict::Holds, as_of: Offset(1), current };
    assert_eq!(story.ask(request(id(1, 0), Some(lookup), append_to("a"))), OUTDATED);
}

#[test]
fn a_retry_gets_its_offset_whatever_its_conditions_and_the_rules_say_by_then() {
    let mut story = Story::indexed(INDEX);
    let fenced = |token| AppendCommand {
        expected_offset: Some(Offset(0)),
        fence: Some(Fence { name: "f".into(), token }),
        ..append_to("a")
    };
    assert_eq!(story.ask(request(id(1, 0), lookup(Verdict::Holds, 0), fenced(5))), appended(0));
    story.run(PartitionCommand::RaiseFence(Fence { name: "f".into(), token: 6 }));
    story.run(set_rules(2, Rules { required_fence: Some("other".into()), ..Rules::default() }));
    assert_eq!(story.ask(request(id(1, 0), lookup(Verdict::Fails, 1), fenced(5))), repeated(0));
    assert_eq!(story.ask(request(id(2, 0), None, fenced(6))), rejected(RuleRejection::FenceRequired));
    assert_eq!(story.partition.fences["f"], 6, "the retry did not lower the fence");
}

#[test]
fn a_delayed_copy_of_a_refused_request_never_succeeds() {
    let mut story = Story::indexed(INDEX);
    let attempt = |sequence, verdict| request(id(1, sequence), lookup(verdict, 0), append_to("a"));
    assert_eq!(story.ask(attempt(1, Verdict::Fails)), rejected(Rejection::KeyChanged { current: None }));
    assert_eq!(story.ask(attempt(1, Verdict::Holds)), rejected(RuleRejection::RefusedEarlier));
    assert_eq!(story.ask(attempt(2, Verdict::InTransaction)), rejected(RuleRejection::KeyInTransaction));
    assert_eq!(story.ask(attempt(2, Verdict::Holds)), appended(0), "waiting for a transaction is no refusal");
    assert_eq!(story.ask(attempt(1, Verdict::Holds)), rejected(Rejection::SequenceOld { sequence: 1, oldest: 2 }));
    let other = Request { id: RequestId { fingerprint: 2, ..id(1, 2) }, ..attempt(2, Verdict::Holds) };
    assert_eq!(story.ask(other), rejected(Rejection::RetryDiffers { sequence: 2 }));
}

#[test]
fn an_indexed_partition_refuses_the_keys_of_others_and_trims() {
    let mut story = Story::indexed(IndexRule { partitions: 2, keeps_keys: true, ..INDEX });
    let of = |partition| {
        ["a", "b", "c", "d", "e", "f"]
            .into_iter()
            .find(|it| Partitioner::Murmur2.partition(it.as_bytes(), 2) == partition)
    };
    assert_eq!(story.run(PartitionCommand::Append(append_to(of(0).unwrap()))), appended(0));
    let misplaced = PartitionCommand::ProduceOn { batch: append_to(of(1).unwrap()).batch };
    assert_eq!(story.run(misplaced.clone()), rejected(Rejection::KeyMisplaced { partition: 1, partitioner: 1 }));
    assert_eq!(story.run(PartitionCommand::TrimTo { offset: Offset(1) }), rejected(RuleRejection::KeepsKeys));
    story.run(set_rules(0, Rules::default()));
    assert!(matches!(story.run(misplaced.clone()), CommandResult::Rejected(_)), "older rules do not count");
    story.run(set_rules(2, Rules::default()));
    assert_eq!(story.run(misplaced), appended(1));
}

#[test]
fn an_outcome_in_a_page_counts_only_with_a_search_of_all_pages_and_keeps_its_entry() {
    let mut story = Story::new();
    for key in 0..OUTCOMES_IN_STATE_MAX as u64 {
        assert_eq!(story.ask_anew(key), appended(key));
    }
    assert_eq!(story.ask_anew(u64::MAX), OUTDATED, "nothing is evicted to make room");
    let page = story.partition.next_page().unwrap();
    let retry = request(id(0, 0), None, append_to("k"));
    story.run(PartitionCommand::SavePage(page.clone()));
    assert_eq!(story.ask(retry.clone()), OUTDATED);
    assert_eq!(story.ask(Request { saved: Saved { pages: 1, outcome: Some(page.outcomes[0]) }, ..retry }), repeated(0));

    assert_eq!(story.ask_anew(u64::MAX), appended(OUTCOMES_IN_STATE_MAX as u64));
    story.run(PartitionCommand::TrimTo { offset: story.partition.tail });
    let [before] = story.partition.view().pages_to_move()[..] else { panic!("the page holds the trim back") };
    assert_eq!(story.partition.needed().index, before.index);
    story.run(PartitionCommand::MovePage(page));
    assert!(story.partition.needed().index > before.index && story.partition.view().pages_to_move().is_empty());

    story.wait(IDEMPOTENCY_KEY_KEPT_MS + 1);
    story.run(PartitionCommand::ListFences);
    assert_eq!((story.partition.needed().index, story.partition.outcomes.snapshot_bytes()), (LogIndex(u64::MAX), 0));
}

#[test]
fn at_the_limit_new_requests_are_refused_until_the_period_is_shortened() {
    let mut story = Story::new();
    for number in 0..OUTCOME_PAGES_MAX as u64 {
        story.ask_anew(number);
        story.run(PartitionCommand::SavePage(SavePage { number, outcomes: story.partition.outcomes.iter().collect() }));
    }
    (0..OUTCOMES_IN_STATE_MAX as u64).for_each(|key| _ = story.ask_anew(1 << 20 | key));
    let limit = (OUTCOME_PAGES_MAX * OUTCOME_PAGE_LEN) as u64;
    assert_eq!(story.ask_anew(u64::MAX), rejected(Bound::Outcomes.reached(limit)));
    assert!(matches!(story.ask_anew(1 << 20), CommandResult::Repeated { .. }));
    story.wait(2_000);
    story.run(set_rules(1, Rules { retry_period_ms: 1_000, ..Rules::default() }));
    assert!(matches!(story.ask_anew(u64::MAX), CommandResult::Appended { .. }));
}

#[test]
fn a_retry_finds_an_append_from_before_the_upgrade() {
    let (mut story, id) = (Story::new(), RequestId { fingerprint: 0, ..id(1, 0) });
    story.run(PartitionCommand::Idempotent(crate::partition::IdempotentCommand::Append(id.key, append_to("a").batch)));
    assert_eq!(story.ask(request(id, None, append_to("a"))), repeated(0));
}

#[test]
fn a_retry_through_a_node_that_has_not_seen_the_upgrade_finds_the_request() {
    use crate::partition::{Claim, IdempotentCommand};
    let (mut story, [claimed, id]) = (Story::new(), [id(1, 0), id(2, 0)]);
    let first = story.ask(Request { id: claimed, saved: Saved::default(), action: Action::Claim { partitions: 2 } });
    let late = IdempotentCommand::Claim(claimed.key, Claim { fingerprint: 1, partitions: 3 });
    assert_eq!(story.run(PartitionCommand::Idempotent(late)), first);
    assert_eq!(story.ask(request(id, None, append_to("a"))), appended(0));
    let late = IdempotentCommand::Append(id.key, append_to("a").batch);
    assert_eq!(story.run(PartitionCommand::Idempotent(late)), repeated(0));
}

#[test]
fn the_key_whose_hash_has_all_bits_set_has_one_partition_like_any_other() {
    let key = (-1_i32).to_be_bytes();
    assert_eq!(Partitioner::Crc32.hash(&key), u32::MAX);
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { key: Some(&key), value: Some(b"v"), ..RecordRef::default() }).unwrap();
    let append = PartitionCommand::ProduceOn { batch: batch.build() };
    let accepts = |partition: &u32| {
        let rule = IndexRule { partitioner: Partitioner::Crc32, partitions: 4, partition: *partition, ..INDEX };
        Story::indexed(rule).run(append.clone()) == appended(0)
    };
    assert_eq!(Vec::from_iter((0..4).filter(accepts)), [Partitioner::Crc32.partition(&key, 4)]);
}

#[test]
fn a_request_has_its_golden_bytes() {
    let number = |number: u64| number.to_le_bytes();
    let current = Some(KeyVersion { offset: Offset(8), time: TimestampMs(9) });
    let request =
        request(id(3, 4), Some(KeyLookup { verdict: Verdict::Fails, as_of: Offset(7), current }), append_to("a"));
    let encoded = PartitionCommand::Request(request.clone()).encode();
    let head = [&[41][..], &3_u128.to_be_bytes(), &number(4), &number(1), &number(0), &[0]].concat();
    let action = [&[2, 1, 2][..], &number(7), &[1], &number(8), &number(9), &[0]].concat();
    assert_eq!(encoded[..head.len() + action.len()], [head, action].concat());
    assert!(matches!(PartitionCommand::decode(&encoded), Ok(PartitionCommand::Request(it)) if it.id == request.id));
}
