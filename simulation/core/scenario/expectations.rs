//! What a scenario can expect of its run. An expectation that the run never put to the test fails.

use super::Run;
use crate::story::{Check, PARTITION};
use crate::timeline::{seconds, Append, Outcome, Timeline};
use serde::Deserialize;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Claim {
    MinorityAcknowledgesNothing,
    WritesResume,
    NothingAcknowledged,
    AllAcknowledged,
    NewLeader,
    NoElection,
}

#[derive(Clone, Debug)]
pub struct Expectation {
    pub that: Claim,
    /// An index among the scenario's clients. `None` for all.
    pub client: Option<usize>,
    pub from_us: u64,
    pub to_us: u64,
}

impl Expectation {
    pub(super) fn check(&self, run: &Run<'_>, timeline: &Timeline) -> Check {
        let Expectation { that, client, from_us, to_us } = *self;
        let client = client.map(|client| &run.scenario.clients[client]);
        let of_client = client.map(|name| format!(" for {name}")).unwrap_or_default();
        let within = format!("within {} (counted from {})", seconds(to_us - from_us), seconds(from_us));
        let during = format!("from {} to {}", seconds(from_us), seconds(to_us));
        let appends =
            timeline.appends.iter().filter(|it| it.began_us >= from_us && client.is_none_or(|name| *name == it.client));
        let is_acknowledged = |append: &&Append| append.outcome == Outcome::Acknowledged;
        let sent = appends.clone().filter(|it| it.began_us < to_us);
        let election = timeline.elections(PARTITION).into_iter().find(|(at_us, ..)| *at_us >= from_us);
        let elected = |(at_us, node, _): (u64, u32, u64)| format!("node {node} was elected at {}", seconds(at_us));
        let (name, passed, detail) = match that {
            Claim::MinorityAcknowledgesNothing => {
                let asked: usize = run.clients.iter().map(|it| it.to_minority.len()).sum();
                let acknowledged: usize = run.clients.iter().map(|it| it.from_minority.len()).sum();
                let detail = format!("{asked} appends reached it, and it acknowledged {acknowledged}");
                ("the minority acknowledges nothing".to_owned(), (asked > 0).then_some(acknowledged == 0), detail)
            }
            Claim::WritesResume => {
                let first_us = appends.filter(is_acknowledged).map(|it| it.ended_us).min();
                let detail = first_us.map_or("never".to_owned(), |at_us| format!("after {}", seconds(at_us - from_us)));
                (
                    format!("writes resume{of_client} {within}"),
                    Some(first_us.is_some_and(|at_us| at_us <= to_us)),
                    detail,
                )
            }
            Claim::NothingAcknowledged => {
                let (count, acknowledged) =
                    (sent.clone().count(), sent.filter(is_acknowledged).filter(|it| it.ended_us <= to_us).count());
                let detail = format!("{acknowledged} of {count} appends were");
                (
                    format!("nothing is acknowledged{of_client} {during}"),
                    (count > 0).then_some(acknowledged == 0),
                    detail,
                )
            }
            Claim::AllAcknowledged => {
                let (count, acknowledged) = (sent.clone().count(), sent.filter(is_acknowledged).count());
                let detail = format!("{acknowledged} of {count} appends were");
                (
                    format!("all is acknowledged{of_client} {during}"),
                    (count > 0).then_some(acknowledged == count),
                    detail,
                )
            }
            Claim::NewLeader => {
                let passed = election.is_some_and(|(at_us, ..)| at_us <= to_us);
                (format!("a leader is elected {within}"), Some(passed), election.map_or("never".to_owned(), elected))
            }
            Claim::NoElection => {
                let election = election.filter(|(at_us, ..)| *at_us <= to_us);
                (
                    format!("no leader is elected {during}"),
                    Some(election.is_none()),
                    election.map_or("none was".to_owned(), elected),
                )
            }
        };
        match passed {
            Some(passed) => Check { name, passed, detail },
            None => Check {
                name: format!("{name} (not tested)"),
                passed: false,
                detail: "no append put it to the test".to_owned(),
            },
        }
    }
}
