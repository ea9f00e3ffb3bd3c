//! Rules for all kinds of problem, and for the sentences of 0.3.0.

use super::*;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

fn samples() -> impl Iterator<Item = Problem> {
    ProblemKind::ALL.iter().copied().map(Problem::sample)
}

#[test]
fn every_field_of_a_text_exists_and_its_value_is_not_expanded_again() {
    for problem in samples() {
        assert!(!problem.to_string().contains('?'), "{problem}");
    }
    assert_eq!(Problem::sample(ProblemKind::Other).to_string(), "secret {node}");
}

#[test]
fn a_problem_that_every_user_may_see_has_neither_a_topic_nor_free_text() {
    for problem in samples().filter(|problem| problem.kind.definition().is_public) {
        assert!(!problem.to_string().contains("secret"), "{problem}");
    }
}

#[test]
fn the_manual_lists_every_kind() {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/troubleshooting.md")).unwrap();
    let names = ProblemKind::ALL.iter().map(|kind| kind.definition().name);
    assert_eq!(Vec::from_iter(names.filter(|name| !manual.contains(&format!("`{name}`")))), [""; 0]);
}

#[test]
fn release_0_3_takes_from_this_node_the_kinds_that_this_node_takes_from_it() {
    let phrases = [
        " has lost ",
        " is being fed ",
        " has fenced its replica of ",
        " serves nobody, says node ",
        " has another state on node ",
        " keeps the evidence of a replica of ",
        "groups of consumers take nearly all",
    ];
    for problem in samples() {
        let sentence = problem.to_legacy();
        let is_taken = phrases.iter().any(|phrase| sentence.contains(phrase));
        assert_eq!(Problem::from_legacy(&sentence).map(|parsed| parsed.kind), is_taken.then_some(problem.kind));
        assert!(!is_taken || problem.kind.definition().is_local, "{sentence}");
    }
}

#[test]
fn an_old_sentence_keeps_its_kind_and_fields_whatever_it_quotes() {
    let known = Vec::from_iter(samples().filter(|problem| Problem::from_legacy(&problem.to_legacy()).is_some()));
    let quotes = Vec::from_iter(samples().map(|it| it.to_legacy()).chain(["", ")", ": ", "ü\n"].map(String::from)));
    for seed in 0..2000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let partition = AffectedLog::Partition { topic: ":keys".into(), partition: rng.gen() };
        let problem = Problem {
            node: Some(NodeId(rng.gen())),
            index: Some(LogIndex(rng.gen())),
            end: Some(Offset(rng.gen())),
            log: [None, Some(AffectedLog::Metadata), Some(partition)].choose(rng).unwrap().clone(),
            detail: quotes.choose_multiple(rng, 2).cloned().collect(),
            ..known.choose(rng).unwrap().clone()
        };
        let sentence = problem.to_legacy();
        assert_eq!(Problem::from_legacy(&sentence).map(|it| it.to_string()), Some(problem.to_string()), "seed {seed}");
        let cut: String = sentence.chars().take(rng.gen_range(0..sentence.len())).collect();
        assert!(Problem::from_legacy(&cut).is_none_or(|parsed| parsed.to_legacy() == cut), "seed {seed}");
    }
}
