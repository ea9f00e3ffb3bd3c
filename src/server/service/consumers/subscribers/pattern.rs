//! Subscriptions by regular expression. As in Kafka, a pattern has RE2's syntax, and must match a topic's whole name.

use crate::service::consumers::ConsumerGroups;
use crate::service::consumers::GroupError;
use balsa_common::access::{Kind, Operation};
use balsa_common::background;
use balsa_common::ids::TopicId;
use balsa_common::limits::TOPIC_PATTERN_BYTES_MAX;
use balsa_state::catalog::Catalog;
use regex_lite::{Regex, RegexBuilder};
use std::collections::BTreeSet;

/// Bounds the work per character of a name, which counted repetitions would otherwise multiply.
const COMPILED_BYTES_MAX: usize = 1 << 20;
const TOPICS_PER_TURN: usize = 64;

fn compile(pattern: &str) -> Result<Regex, GroupError> {
    if pattern.len() > TOPIC_PATTERN_BYTES_MAX {
        return Err(GroupError::BadPattern(format!(
            "it has {} bytes; the limit is {TOPIC_PATTERN_BYTES_MAX}",
            pattern.len()
        )));
    }
    let (pattern, build) =
        (unquote(pattern), |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build());
    // Alone first, since the added parentheses could balance those of an invalid pattern.
    let whole = build(&pattern).and_then(|_| build(&format!("^(?:{pattern})$")));
    whole.map_err(|error| GroupError::BadPattern(error.to_string()))
}

/// Replaces `\Q...\E`, which Java's `Pattern.quote` writes and the library does not know.
fn unquote(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        plain += before;
        let mut characters = after.chars();
        let escaped = characters.next();
        rest = characters.as_str();
        if escaped == Some('Q') {
            let (literal, after) = rest.split_once("\\E").unwrap_or((rest, ""));
            plain += &regex_lite::escape(literal);
            rest = after;
        } else {
            plain.push('\\');
            plain.extend(escaped);
        }
    }
    plain + rest
}

impl ConsumerGroups<'_> {
    /// The matching topics that the caller may describe.
    pub(super) async fn match_topics(self, pattern: &str, catalog: &Catalog) -> Result<BTreeSet<TopicId>, GroupError> {
        if pattern.is_empty() {
            return Ok(BTreeSet::new());
        }
        let (regex, topics, service) =
            (compile(pattern)?, Vec::from_iter(catalog.topics().cloned()), self.service.clone());
        let matching = async move {
            let mut matched = BTreeSet::new();
            for (at, topic) in topics.into_iter().enumerate() {
                if regex.is_match(&topic.name) && service.access().may(Operation::Describe, Kind::Topic, &topic.name) {
                    matched.insert(topic.id);
                }
                if at % TOPICS_PER_TURN == 0 {
                    tokio::task::yield_now().await;
                }
            }
            matched
        };
        background::result_of(matching).await.ok_or(GroupError::NotHere)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, seq::SliceRandom, SeedableRng};

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        for (pattern, name, matches) in [
            ("a|b", "b", true),
            ("a|b", "ab", false),
            ("(^log.*)|(^x)", "logs", true),
            ("log", "logs", false),
            (r"\Qa.b\E-\d+", "a.b-12", true),
            (r"\Qa.b", "a-b", false),
            (r"\\?Q.", "Qa", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(name), matches, "{pattern} on {name}");
        }
    }

    #[test]
    fn invalid_and_oversized_patterns_are_refused() {
        for pattern in ["a)(b", "[", "a\\", "(a{1000}){1000}", &"a".repeat(TOPIC_PATTERN_BYTES_MAX + 1)] {
            assert!(matches!(compile(pattern), Err(GroupError::BadPattern(_))), "{pattern}");
        }
        assert!(compile(&"a".repeat(TOPIC_PATTERN_BYTES_MAX)).is_ok());
    }

    #[test]
    fn any_quoted_text_matches_itself() {
        let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter(r"\Qé.*([|$a".chars()));
        for _ in 0..500 {
            let text: String = (0..6).filter_map(|_| alphabet.choose(&mut random)).collect();
            assert!(compile(&format!(r"\Q{text}\E")).unwrap().is_match(&text), "{text}");
        }
    }
}
