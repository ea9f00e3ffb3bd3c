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
        let is_of_client = |append: &&Append| client.is_none_or(|name| *name == append.client);
        let appends = timeline.appends.iter().filter(is_of_client).filter(|it| it.began_us >= from_us);
        let is_acknowledged = |append: &&Append| append.outcome == Outcome::Acknowledged;
        let sent = appends.clone().filter(|it| it.began_us < to_us);
        // The first leader of a new cluster replaces nobody.
        let election = timeline.elections(PARTITION).into_iter().skip(1).find(|(at_us, ..)| *at_us >= from_us);
        let elected = |(at_us, node, _): (u64, u32, u64)| format!("node {node} was elected at {}", seconds(at_us));
        let (name, passed, detail) = match that {
            Claim::MinorityAcknowledgesNothing => {
                let asked: usize = run.clients.iter().map(|it| it.to_minority.len()).sum();
                let acknowledged: usize = run.clients.iter().map(|it| it.from_minority.len()).sum();
                let detail = format!("{asked} appends reached it, and it acknowledged {acknowledged}");
                ("the minority acknowledges nothing".to_owned(), (asked > 0).then_some(acknowledged == 0), detail)
            }
            Claim::WritesResume => {
                let names = run.scenario.clients.iter().filter(|name| client.is_none_or(|it| it == *name));
                let resumed =
                    names.map(|name| resumed_us(appends.clone().filter(|it| it.client == *name), to_us).ok_or(name));
                let latest =
                    resumed.collect::<Result<Vec<u64>, _>>().map(|times| times.into_iter().fold(from_us, u64::max));
                let detail = match latest {
                    Ok(at_us) => format!("after {}", seconds(at_us - from_us)),
                    Err(name) => format!("at {}, the appends of {name} fail or wait", seconds(to_us)),
                };
                (format!("writes resume{of_client} {within}"), Some(latest.is_ok()), detail)
            }
            Claim::NothingAcknowledged => {
                let pending = timeline
                    .appends
                    .iter()
                    .filter(is_of_client)
                    .filter(|it| it.began_us < to_us && it.ended_us > from_us);
                let count = pending.clone().count();
                let acknowledged = pending.filter(is_acknowledged).filter(|it| it.ended_us <= to_us).count();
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

/// When one client's last series of acknowledgements before the deadline began. `None` if it does not last until then.
fn resumed_us<'a>(appends: impl DoubleEndedIterator<Item = &'a Append>, deadline_us: u64) -> Option<u64> {
    let series =
        appends.rev().filter(|it| it.began_us <= deadline_us).take_while(|it| it.outcome == Outcome::Acknowledged);
    series.map(|it| it.ended_us).min().filter(|first_us| *first_us <= deadline_us)
}
