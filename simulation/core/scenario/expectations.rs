//! What a scenario can expect of its run. An expectation that the run never put to the test fails.

use super::{holder_checks, Run, Scenario};
use crate::story::Check;
use crate::timeline::{milliseconds, percentile, seconds, Append, Outcome, Timeline};
use balsa_common::ids::GroupId;
use serde::Deserialize;

/// Requests have not resumed if the last one ended longer than this before the deadline. That allows for a lock to change hands.
const IDLE_US_MAX: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Claim {
    MinorityAcknowledgesNothing,
    WritesResume,
    ReadsResume,
    NothingAcknowledged,
    AllAcknowledged,
    Latency,
    NewLeader,
    NoElection,
    OneLeaderAtATime,
    NoStaleAppend,
}

#[derive(Clone, Debug)]
pub struct Expectation {
    pub that: Claim,
    /// An index among the scenario's clients. `None` for all.
    pub client: Option<usize>,
    /// The Raft group whose elections count. `None` for all partitions.
    pub of: Option<GroupId>,
    pub from_us: u64,
    pub to_us: u64,
    /// For latency.
    pub below_us: u64,
    pub percentile: usize,
}

/// Whether an expectation holds, and what was seen. `None` if nothing put it to the test.
pub(super) type Verdict = Option<(bool, String)>;

/// An expectation, with the appends or reads that it is about.
struct Checker<'a> {
    expectation: &'a Expectation,
    scenario: &'a Scenario,
    is_of_reads: bool,
    requests: Vec<&'a Append>,
}

impl Expectation {
    pub(super) fn check(&self, run: &Run<'_>, timeline: &Timeline) -> Check {
        let client = self.client.map(|client| &run.scenario.clients[client]);
        let is_of_reads = self.that == Claim::ReadsResume || client.is_some_and(|it| it.is_reader());
        let requests = if is_of_reads { &timeline.reads } else { &timeline.appends };
        let requests = requests.iter().filter(|it| client.is_none_or(|client| client.name == it.client)).collect();
        let checker = Checker { expectation: self, scenario: run.scenario, is_of_reads, requests };
        let verdict = match self.that {
            Claim::MinorityAcknowledgesNothing => minority(run),
            Claim::WritesResume | Claim::ReadsResume => checker.resumed(),
            Claim::NothingAcknowledged => checker.nothing_acknowledged(),
            Claim::AllAcknowledged => checker.all_acknowledged(),
            Claim::Latency => checker.latency(),
            Claim::NewLeader | Claim::NoElection => checker.elections(timeline),
            Claim::OneLeaderAtATime => holder_checks::one_leader_at_a_time(run, timeline),
            Claim::NoStaleAppend => holder_checks::no_stale_append(run, timeline),
        };
        let mut name = self.name(run.scenario);
        if verdict.is_none() {
            name += " (not tested)";
        }
        let (passed, detail) = verdict.unwrap_or_else(|| (false, format!("no {} put it to the test", checker.noun())));
        Check { name, passed, detail }
    }

    /// It contains nothing that was measured, because shrinking compares failures by their names.
    fn name(&self, scenario: &Scenario) -> String {
        let client = self.client.map(|client| format!(" for {}", scenario.clients[client].name)).unwrap_or_default();
        let group = self.of.map(|group| format!(" for {}", scenario.group_name(group))).unwrap_or_default();
        let within = format!("within {} (counted from {})", seconds(self.to_us - self.from_us), seconds(self.from_us));
        let during = format!("from {} to {}", seconds(self.from_us), seconds(self.to_us));
        match self.that {
            Claim::MinorityAcknowledgesNothing => "the minority acknowledges nothing".to_owned(),
            Claim::WritesResume => format!("writes resume{client} {within}"),
            Claim::ReadsResume => format!("reads resume{client} {within}"),
            Claim::NothingAcknowledged => format!("nothing is acknowledged{client} {during}"),
            Claim::AllAcknowledged => format!("all is acknowledged{client} {during}"),
            Claim::Latency => {
                let rank = if self.percentile < 100 { format!("p{} ", self.percentile) } else { String::new() };
                format!("{rank}latency is below {}{client} {during}", milliseconds(self.below_us))
            }
            Claim::NewLeader => format!("a leader is elected{group} {within}"),
            Claim::NoElection => format!("no leader is elected{group} {during}"),
            Claim::OneLeaderAtATime => "at most one leader acts at a time".to_owned(),
            Claim::NoStaleAppend => "no stale holder's append is stored".to_owned(),
        }
    }
}

impl Checker<'_> {
    fn noun(&self) -> &'static str {
        match self.is_of_reads {
            true => "read",
            false => "append",
        }
    }

    /// The requests that began in the expectation's time.
    fn sent(&self) -> Vec<&Append> {
        let time = self.expectation.from_us..self.expectation.to_us;
        self.requests.iter().copied().filter(|it| time.contains(&it.began_us)).collect()
    }

    /// Unless the expectation names a client, all workers of a lock count as one: only its holder appends.
    fn resumed(&self) -> Verdict {
        let Expectation { client: named, from_us, to_us, .. } = *self.expectation;
        let mut latest_us = from_us;
        for (client, design) in self.scenario.clients.iter().enumerate() {
            if named.is_some_and(|it| it != client) || design.is_reader() != self.is_of_reads {
                continue;
            }
            let lock = design.lock.as_ref().filter(|_| named.is_none());
            let is_own = |request: &&Append| match lock {
                Some(_) => self.scenario.lock_of(self.scenario.sender(request)) == self.scenario.lock_of(client),
                None => request.client == design.name,
            };
            let own = self.requests.iter().copied().filter(|it| it.began_us >= from_us).filter(is_own);
            let Some(at_us) = resumed_us(own, to_us) else {
                let name = lock.map_or(design.name.clone(), |lock| format!("the holder of {}", lock.name));
                return Some((false, format!("at {}, the {}s of {name} fail or wait", seconds(to_us), self.noun())));
            };
            latest_us = latest_us.max(at_us);
        }
        Some((true, format!("after {}", seconds(latest_us - from_us))))
    }

    fn nothing_acknowledged(&self) -> Verdict {
        let Expectation { from_us, to_us, .. } = *self.expectation;
        let mut pending = self.requests.clone();
        pending.retain(|it| it.began_us < to_us && it.ended_us > from_us);
        let mut acknowledged = pending.clone();
        acknowledged.retain(|it| it.outcome == Outcome::Acknowledged && it.ended_us <= to_us);
        let example = counterexample(&acknowledged);
        let detail = format!("{} of {} {}s were{example}", acknowledged.len(), pending.len(), self.noun());
        (!pending.is_empty()).then_some((acknowledged.is_empty(), detail))
    }

    fn all_acknowledged(&self) -> Verdict {
        let sent = self.sent();
        let failed = Vec::from_iter(sent.iter().copied().filter(|it| it.outcome != Outcome::Acknowledged));
        let example = counterexample(&failed);
        let detail = format!("{} of {} {}s were{example}", sent.len() - failed.len(), sent.len(), self.noun());
        (!sent.is_empty()).then_some((failed.is_empty(), detail))
    }

    /// A request that failed exceeds every bound, or an outage would improve the latency.
    fn latency(&self) -> Verdict {
        let Expectation { below_us, percentile: percent, .. } = *self.expectation;
        let sent = self.sent();
        let mut latencies = Vec::from_iter(sent.iter().map(|it| it.latency_us().unwrap_or(u64::MAX)));
        latencies.sort_unstable();
        let measured_us = percentile(&latencies, percent)?;
        let slow = Vec::from_iter(sent.iter().copied().filter(|it| it.latency_us().is_none_or(|us| us >= below_us)));
        let passed = measured_us < below_us;
        let rank = if percent < 100 { format!("p{percent}") } else { "the slowest".to_owned() };
        let measured = if measured_us == u64::MAX { "a failure".to_owned() } else { milliseconds(measured_us) };
        let mut detail = format!("{rank} of {} {}s is {measured}", sent.len(), self.noun());
        if !passed {
            detail += &format!("\n{} were slower or failed{}", slow.len(), counterexample(&slow));
        }
        Some((passed, detail))
    }

    fn elections(&self, timeline: &Timeline) -> Verdict {
        let Expectation { that, of, from_us, to_us, .. } = *self.expectation;
        let groups = of.map_or(Vec::from_iter(self.scenario.partition_groups()), |group| vec![group]);
        let mut elections: Vec<(u64, u32, GroupId)> = Vec::new();
        for group in &groups {
            // The first leader of a new cluster replaces nobody.
            elections
                .extend(timeline.elections(*group).into_iter().skip(1).map(|(at_us, node, _)| (at_us, node, *group)));
        }
        let first = elections.into_iter().filter(|(at_us, ..)| *at_us >= from_us).min();
        let elected = |(at_us, node, group): (u64, u32, GroupId)| {
            let place =
                if groups.len() > 1 { format!(" for {}", self.scenario.group_name(group)) } else { String::new() };
            format!("node {node} was elected{place} at {}", seconds(at_us))
        };
        let in_time = first.filter(|(at_us, ..)| *at_us <= to_us);
        Some(match that {
            Claim::NewLeader => (in_time.is_some(), first.map_or("never".to_owned(), elected)),
            _ => (in_time.is_none(), in_time.map_or("none was".to_owned(), elected)),
        })
    }
}

fn minority(run: &Run<'_>) -> Verdict {
    let asked: usize = run.clients.iter().map(|it| it.to_minority.len()).sum();
    let acknowledged: usize = run.clients.iter().map(|it| it.from_minority.len()).sum();
    let detail = format!("{asked} appends reached it, and it acknowledged {acknowledged}");
    (asked > 0).then_some((acknowledged == 0, detail))
}

/// Names the first of the requests that violate an expectation. The report opens there.
fn counterexample(violations: &[&Append]) -> String {
    let Some(first) = violations.first() else { return String::new() };
    format!("; the first violation is \"{} {}\" at {}", first.client, first.number, seconds(first.ended_us))
}

/// When the last series of acknowledgements before the deadline began. `None` if it does not last until then. A conflict or a
/// fenced append does not end a series, because the partition has answered it.
fn resumed_us<'a>(requests: impl DoubleEndedIterator<Item = &'a Append>, deadline_us: u64) -> Option<u64> {
    let newest_first = requests.rev().filter(|it| it.began_us <= deadline_us && it.rejection.is_none());
    let series =
        Vec::from_iter(newest_first.take_while(|it| it.outcome == Outcome::Acknowledged).map(|it| it.ended_us));
    let lasts = series.iter().any(|ended_us| ended_us + IDLE_US_MAX >= deadline_us);
    series.into_iter().min().filter(|first_us| lasts && *first_us <= deadline_us)
}
