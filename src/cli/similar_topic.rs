//! Suggests an existing topic for a mistyped name.
//!
//! The candidates come from listing topics with the user's own credentials. The server filters that list by permission,
//! so a suggestion reveals nothing that `balsa topic list` would not.

use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::ArgMatches;
use std::time::Duration;
use strsim::osa_distance;

/// A suggestion must not delay the error noticeably.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The topic on the command line, if there is one.
pub(super) fn topic_argument(matches: &ArgMatches) -> Option<String> {
    let own = matches.try_get_one::<String>("topic").ok().flatten().cloned();
    own.or_else(|| topic_argument(matches.subcommand()?.1))
}

/// Adds a suggestion to a "not found" failure if `topic` does not exist and a similar one does.
pub(super) async fn suggest(common: &Common, topic: Option<&str>, failure: Failure) -> Failure {
    let Some(topic) = topic.filter(|_| failure.is_not_found()) else { return failure };
    let Ok(client) = common.client() else { return failure };
    let Ok(Ok(topics)) = tokio::time::timeout(TIMEOUT, client.list_topics()).await else { return failure };
    match nearest(topic, &Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()))) {
        Some(name) => failure.advised(&format!("did you mean {name:?}?")),
        None => failure,
    }
}

/// Ignores case, and allows one edit per three characters, up to three edits. A swap of neighbours is one edit.
fn nearest<'a>(typed: &str, names: &[&'a str]) -> Option<&'a str> {
    if names.contains(&typed) {
        return None;
    }
    let edits_max = (typed.len() / 3).min(3);
    let candidates = names.iter().filter(|name| name.len().abs_diff(typed.len()) <= edits_max);
    let typed = typed.to_ascii_lowercase();
    let (edits, name) = candidates.map(|name| (osa_distance(&typed, &name.to_ascii_lowercase()), *name)).min()?;
    (edits <= edits_max).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_close_name_is_suggested_and_the_closest_wins() {
        let names = ["borders", "orders", "logs", "t"];
        for typed in ["order", "orderss", "ordars", "odrers", "ORDERS"] {
            assert_eq!(nearest(typed, &names), Some("orders"), "{typed}");
        }
        assert_eq!(nearest("lgos", &names), Some("logs"), "a swap is one edit");
        for typed in ["orders", "payments", "jobs", "u", ""] {
            assert_eq!(nearest(typed, &names), None, "{typed}");
        }
    }
}
