//! Rules for all kinds of problem.

use super::*;

fn samples() -> impl Iterator<Item = Problem> {
    ProblemKind::ALL.iter().copied().map(Problem::sample)
}

#[test]
fn every_field_of_a_text_exists_and_its_value_is_not_expanded_again() {
    for problem in samples().chain(samples().map(|problem| Problem { is_doubtful: true, ..problem })) {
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
