//! Tells one run in a screenful of text, or as a web page. Everything in it comes from the run's timeline and checks.

use crate::rule;
use crate::run::{Report, Violation};
use crate::timeline::{seconds, Append, Outcome, Role, Timeline};
use balsa_common::ids::GroupId;
use serde::Serialize;
use serde_json::{json, Value};

/// The Raft group that the text follows. Group 0 is the cluster metadata.
pub const PARTITION: GroupId = GroupId(1);
const EVENTS_MAX: usize = 20;
const APPEND_ROWS_MAX: usize = 14;

#[derive(Debug, Serialize)]
pub struct Check {
    pub name: String,
    pub passed: bool,
    pub detail: String,
}

#[derive(Debug)]
pub struct Story {
    pub title: String,
    pub setup: String,
    pub checks: Vec<Check>,
    pub timeline: Timeline,
    pub trace_hash: u64,
}

impl Check {
    pub fn of_invariants(violation: Option<&Violation>) -> Check {
        let (name, detail) = match violation {
            Some(Violation { rule, what, .. }) => {
                (format!("invariant {rule}"), format!("{what}\nThe rule: {}", rule.what))
            }
            None => {
                let examples = [rule::ELECTION_SAFETY, rule::LOG_MATCHING, rule::DURABILITY_LOST].map(|it| it.name);
                ("invariants".to_owned(), format!("{} and the others, at every step", examples.join(", ")))
            }
        };
        Check { name, passed: violation.is_none(), detail }
    }
}

impl Story {
    /// The run must have kept its timeline.
    pub fn of(report: Report) -> Story {
        Story {
            title: format!("{} world, seed {}", report.world, report.seed),
            setup: report.options,
            checks: vec![Check::of_invariants(report.violation.as_ref())],
            timeline: report.timeline.unwrap_or_default(),
            trace_hash: report.trace_hash,
        }
    }

    pub fn has_passed(&self) -> bool {
        self.checks.iter().all(|check| check.passed)
    }

    /// The faults, and what the partition's replicas did about them.
    fn events(&self) -> Vec<(u64, String)> {
        let mut events = Vec::from_iter(self.timeline.marks.iter().map(|mark| (mark.at_us, mark.text.clone())));
        let elections = self.timeline.elections(PARTITION).into_iter();
        events.extend(elections.map(|(at_us, node, term)| (at_us, format!("node {node} leads in term {term}"))));
        for (node, steps) in self.timeline.steps.get(&PARTITION.0).into_iter().flatten() {
            for (before, step) in steps.iter().zip(steps.iter().skip(1)) {
                if before.role == Role::Leader && matches!(step.role, Role::Follower | Role::Candidate) {
                    events.push((step.at_us, format!("node {node} steps down as leader of term {}", before.term)));
                }
                match step.discarded {
                    0 => {}
                    1 => events.push((step.at_us, format!("node {node} discards an uncommitted entry"))),
                    count => events.push((step.at_us, format!("node {node} discards {count} uncommitted entries"))),
                }
            }
        }
        events.sort_by_key(|(at_us, _)| *at_us);
        events
    }

    /// One row for each client's consecutive appends that ended alike.
    fn append_rows(&self) -> Vec<String> {
        let mut appends = Vec::from_iter(self.timeline.appends.iter().map(|it| (it, fate(it))));
        appends.sort_by_key(|(it, _)| (&it.client, it.number));
        let width = appends.iter().map(|(it, _)| it.client.chars().count()).max().unwrap_or(0);
        let row = |alike: &[(&Append, String)]| {
            let (first, (last, fate)) = (alike[0].0, &alike[alike.len() - 1]);
            let numbers =
                if alike.len() == 1 { last.number.to_string() } else { format!("{}-{}", first.number, last.number) };
            let (from, to) = (seconds(first.began_us), seconds(last.ended_us));
            format!("{from:>9} to {to:>7}  {:width$}  {numbers:7}  {fate}", first.client)
        };
        appends.chunk_by(|(one, fate), (other, next)| one.client == other.client && fate == next).map(row).collect()
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.timeline.appends.iter().filter(|append| append.outcome == outcome).count()
    }

    pub fn text(&self) -> String {
        let mut lines = vec![self.title.clone(), self.setup.clone(), String::new()];
        let mut events =
            Vec::from_iter(self.events().into_iter().map(|(at, text)| format!("{:>9}  {text}", seconds(at))));
        if events.len() > EVENTS_MAX {
            // A failure's cause is near the end.
            let (head, omitted) = (if self.has_passed() { EVENTS_MAX - 1 } else { 3 }, events.len() + 1 - EVENTS_MAX);
            events.splice(head..head + omitted, [format!("{:9}  ... {omitted} more events; --report shows all", "")]);
        }
        lines.extend(events);
        let [acknowledged, refused, unknown] =
            [Outcome::Acknowledged, Outcome::Refused, Outcome::Unknown].map(|it| self.count(it));
        lines.push(format!("\nAppends: {acknowledged} acknowledged, {refused} refused, {unknown} unknown"));
        lines.extend(Some(self.append_rows()).filter(|rows| rows.len() <= APPEND_ROWS_MAX).unwrap_or_default());
        lines.push(String::new());
        for Check { name, passed, detail } in &self.checks {
            let verdict = if *passed { "ok" } else { "FAILED" };
            lines.push(format!("{verdict:6}  {name}: {}", detail.replace('\n', "\n        ")));
        }
        lines.join("\n")
    }

    pub fn summary(&self) -> Value {
        let events = self.events().into_iter().map(|(at_us, text)| json!({"time_ms": at_us / 1_000, "text": text}));
        json!({
            "passed": self.has_passed(),
            "trace": format!("{:016x}", self.trace_hash),
            "events": Vec::from_iter(events),
            "acknowledged": self.count(Outcome::Acknowledged),
            "refused": self.count(Outcome::Refused),
            "unknown": self.count(Outcome::Unknown),
            "checks": self.checks,
        })
    }

    /// A page that needs no other file.
    pub fn html(&self) -> String {
        let Story { title, setup, checks, timeline, .. } = self;
        let run =
            json!({"title": title, "setup": setup, "checks": checks, "events": self.events(), "timeline": timeline});
        let (page, script) = (include_str!("report/page.html"), include_str!("report/page.js"));
        // No text of a scenario can then close the element.
        let run = run.to_string().replace('<', "\\u003c");
        format!("{page}<script id=\"run\" type=\"application/json\">{run}</script>\n<script type=\"module\">\n{script}</script>\n")
    }
}

fn fate(append: &Append) -> String {
    match (append.outcome, append.is_stored) {
        (Outcome::Acknowledged, Some(false)) => format!("acknowledged by node {}, and LOST", append.node),
        (Outcome::Acknowledged, _) => format!("acknowledged by node {}", append.node),
        (Outcome::Refused, _) => "refused".to_owned(),
        (Outcome::Unknown, Some(true)) => "unknown; it was stored".to_owned(),
        (Outcome::Unknown, Some(false)) => "unknown; it was not stored".to_owned(),
        (Outcome::Unknown, None) => "unknown".to_owned(),
    }
}
