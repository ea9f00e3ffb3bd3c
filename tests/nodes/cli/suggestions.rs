//! Suggestions for mistyped topics, against a node that enforces permissions.

use crate::support::expect;
use crate::support::secure::{Secure, ADMINISTRATOR};

#[test]
fn a_mistyped_topic_suggests_the_nearest_one_that_the_user_may_see() {
    let secure = Secure::start("cli-suggestions", 1, "");
    secure.add_user("ann", &["read topic salary1"]);
    secure.administer("topic create salary2");
    for line in ["read ?", "append ? v", "topic describe ?", "topic delete ?", "leaders ?", "verify ?"] {
        expect(&secure.balsa_as(ADMINISTRATOR, &line.replace('?', "salary1")), 3, &["did you mean \"salary2\"?"]);
    }
    for (line, code) in [("read salary1", 3), ("read salary3", 9)] {
        let said = expect(&secure.balsa_as("ann", line), code, &[]);
        assert!(!said.contains("salary2"), "{said}");
    }
    secure.administer("grant ann describe topic salary2");
    expect(&secure.balsa_as("ann", "read salary1"), 3, &["did you mean \"salary2\"?"]);
}
