//! Subscriptions by regular expression. As in Kafka, a pattern has RE2's syntax, and must match a topic's whole name.

use super::re2;
use crate::service::consumers::ConsumerGroups;
use crate::service::consumers::GroupError;
use balsa_access::{Kind, Operation};
use balsa_common::background;
use balsa_common::ids::TopicId;
use balsa_common::limits::TOPIC_PATTERN_BYTES_MAX;
use balsa_state::catalog::Catalog;
use regex_lite::{Regex, RegexBuilder};
use std::collections::BTreeSet;

/// Bounds the work per character of a name, which counted repetitions would otherwise multiply.
const COMPILED_BYTES_MAX: usize = 1 << 20;
const TOPICS_PER_TURN: usize = 64;
/// Bounds the library's recursion.
const NESTING_MAX: u32 = 100;

/// A compiled pattern.
pub struct TopicPattern(Regex);

impl TopicPattern {
    /// # Errors
    /// `BadPattern` if it is invalid or too large.
    pub fn new(pattern: &str) -> Result<TopicPattern, GroupError> {
        if pattern.len() > TOPIC_PATTERN_BYTES_MAX {
            return Err(GroupError::BadPattern(format!(
                "it has {} bytes; the limit is {TOPIC_PATTERN_BYTES_MAX}",
                pattern.len()
            )));
        }
        let whole = format!("^(?:{})$", re2::translate(pattern).map_err(GroupError::BadPattern)?);
        let regex = RegexBuilder::new(&whole).size_limit(COMPILED_BYTES_MAX).nest_limit(NESTING_MAX).build();
        regex.map(TopicPattern).map_err(|error| GroupError::BadPattern(error.to_string()))
    }

    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic)
    }
}

impl ConsumerGroups<'_> {
    /// The matching topics that the caller may describe.
    pub(super) async fn match_topics(self, pattern: &str, catalog: &Catalog) -> Result<BTreeSet<TopicId>, GroupError> {
        if pattern.is_empty() {
            return Ok(BTreeSet::new());
        }
        let (regex, topics, service) =
            (TopicPattern::new(pattern)?, Vec::from_iter(catalog.topics().cloned()), self.service.clone());
        let matching = async move {
            let mut matched = BTreeSet::new();
            for (at, topic) in topics.into_iter().enumerate() {
                if regex.matches(&topic.name) && service.access().may(Operation::Describe, Kind::Topic, &topic.name) {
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
            (r"orders[\w-.]+", "orders.eu-1", true),
            (r"[a&&b]{,2}|[[]x", "a", false),
            (r"\pL+\P{Greek}[[:^alpha:]]", "ab-1", true),
            (r"(?i)[^a]", "A", false),
            (r"a(?i)b|c", "C", true),
            (r"(?:(?i)a)b", "AB", false),
            (r"(?P<name>\141)\x62\_", "ab_", true),
            (r"a{2}(?s){2}", "aaaa", true),
        ] {
            assert_eq!(TopicPattern::new(pattern).unwrap().matches(name), matches, "{pattern} on {name}");
        }
    }

    #[test]
    fn invalid_and_oversized_patterns_are_refused() {
        for pattern in [
            "a)(b",
            "[",
            "a\\",
            "a**",
            "(?=a)",
            r"\1",
            r"\p{Alpha}",
            "a{1001}",
            "(a{1000}){1000}",
            &"a".repeat(TOPIC_PATTERN_BYTES_MAX + 1),
        ] {
            assert!(matches!(TopicPattern::new(pattern), Err(GroupError::BadPattern(_))), "{pattern}");
        }
        assert!(TopicPattern::new(&"a".repeat(TOPIC_PATTERN_BYTES_MAX)).is_ok());
        assert!(TopicPattern::new(&format!("{}{}", "(".repeat(8_000), ")".repeat(8_000))).is_err());
    }

    #[test]
    fn any_text_is_compiled_or_refused_and_matches_no_name_when_quoted() {
        let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter(r"\\Qé.*([|$a{1,}]^:)?px-".chars()));
        for _ in 0..20_000 {
            let text: String = (0..7).filter_map(|_| alphabet.choose(&mut random)).collect();
            if let Ok(translated) = re2::translate(&text) {
                assert!(Regex::new(&translated).is_ok(), "{text} became {translated}");
            }
            assert!(!TopicPattern::new(&format!(r"\Q{text}\E")).unwrap().matches("bbbbbbb"), "{text}");
        }
    }
}
