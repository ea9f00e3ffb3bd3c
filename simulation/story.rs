//! Tells one run in a screenful of text, or as a web page. Everything in it comes from the run's timeline and checks.

use crate::rule;
use crate::run::{Report, Violation};
use crate::timeline::{seconds, Append, Outcome, Rejected, Role, Step, Timeline};
use balsa_common::ids::GroupId;
use serde::Serialize;
use serde_json::{json, Value};

/// The Raft group that the text follows; the page has all. Group 0 is the cluster metadata.
pub const PARTITION: GroupId = GroupId(1);
const EVENTS_MAX: usize = 20;
const APPEND_ROWS_MAX: usize = 14;

/// The page finds a failure by what `detail` names: a record in quotes, as in `"alice 7"`, or a time, as in `at 2.50 s`.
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

/// A fault, a repair, or a replica's reaction.
#[derive(Serialize)]
struct Event {
    at_us: u64,
    /// `None` if it concerns all Raft groups.
    raft_group: Option<u64>,
    /// Zero if it concerns no single node.
    node: u32,
    text: String,
}

/// One client's consecutive appends to one Raft group that ended alike.
#[derive(Serialize)]
struct AppendRow<'a> {
    first: &'a Append,
    ended_us: u64,
    numbers: String,
    fate: String,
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

    /// The faults, and what the replicas of all Raft groups did about them.
    fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for mark in &self.timeline.marks {
            events.push(Event { at_us: mark.at_us, raft_group: None, node: mark.node, text: mark.text.clone() });
        }
        for (&raft_group, replicas) in &self.timeline.steps {
            let event = |at_us, node, text| Event { at_us, raft_group: Some(raft_group), node, text };
            for (at_us, node, term) in self.timeline.elections(GroupId(raft_group)) {
                events.push(event(at_us, node, format!("node {node} leads in term {term}")));
            }
            for (&node, steps) in replicas {
                for (before, step) in steps.iter().zip(steps.iter().skip(1)) {
                    for text in setbacks(node, before, step) {
                        events.push(event(step.at_us, node, text));
                    }
                }
            }
        }
        events.sort_by_key(|event| event.at_us);
        events
    }

    fn partition_events(&self) -> impl Iterator<Item = Event> {
        self.events().into_iter().filter(|event| event.raft_group.is_none_or(|it| it == PARTITION.0))
    }

    fn append_rows(&self) -> Vec<AppendRow<'_>> {
        let mut appends = Vec::from_iter(self.timeline.appends.iter().map(|it| (it, fate(it))));
        appends.sort_by_key(|(it, _)| (&it.client, it.group, it.number));
        let series = appends.chunk_by(|(one, fate), (other, next)| {
            one.client == other.client && one.group == other.group && fate == next
        });
        let mut rows = Vec::new();
        for alike in series {
            let first = alike[0].0;
            let (last, fate) = &alike[alike.len() - 1];
            let numbers =
                if alike.len() == 1 { last.number.to_string() } else { format!("{}-{}", first.number, last.number) };
            rows.push(AppendRow { first, ended_us: last.ended_us, numbers, fate: fate.clone() });
        }
        rows
    }

    fn append_lines(&self) -> Vec<String> {
        let rows = self.append_rows();
        let width = rows.iter().map(|row| row.first.client.chars().count()).max().unwrap_or(0);
        let has_several_groups = rows.iter().any(|row| row.first.group != rows[0].first.group);
        let mut lines = Vec::new();
        for AppendRow { first, ended_us, numbers, fate } in &rows {
            let (from, to) = (seconds(first.began_us), seconds(*ended_us));
            let place = if has_several_groups { format!("Raft group {}  ", first.group) } else { String::new() };
            lines.push(format!("{from:>9} to {to:>7}  {:width$}  {numbers:7}  {place}{fate}", first.client));
        }
        lines
    }

    fn append_totals(&self) -> String {
        let [acknowledged, refused, unknown] =
            [Outcome::Acknowledged, Outcome::Refused, Outcome::Unknown].map(|it| self.count(it));
        format!("Appends: {acknowledged} acknowledged, {refused} refused, {unknown} unknown")
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.timeline.appends.iter().filter(|append| append.outcome == outcome).count()
    }

    pub fn text(&self) -> String {
        let mut lines = vec![self.title.clone(), self.setup.clone(), String::new()];
        let mut events =
            Vec::from_iter(self.partition_events().map(|it| format!("{:>9}  {}", seconds(it.at_us), it.text)));
        if events.len() > EVENTS_MAX {
            // A failure's cause is near the end.
            let (head, omitted) = (if self.has_passed() { EVENTS_MAX - 1 } else { 3 }, events.len() + 1 - EVENTS_MAX);
            events.splice(head..head + omitted, [format!("{:9}  ... {omitted} more events; --report shows all", "")]);
        }
        lines.extend(events);
        lines.push(format!("\n{}", self.append_totals()));
        lines.extend(Some(self.append_lines()).filter(|rows| rows.len() <= APPEND_ROWS_MAX).unwrap_or_default());
        lines.push(String::new());
        for Check { name, passed, detail } in &self.checks {
            let verdict = if *passed { "ok" } else { "FAILED" };
            lines.push(format!("{verdict:6}  {name}: {}", detail.replace('\n', "\n        ")));
        }
        lines.join("\n")
    }

    pub fn summary(&self) -> Value {
        let events = self.partition_events().map(|it| json!({"time_ms": it.at_us / 1_000, "text": it.text}));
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

    /// A page that needs no other file. `shrunk` names the faults that a failure needs, and `tables` is further text.
    pub fn html(&self, shrunk: Option<&str>, tables: &str) -> String {
        let Story { title, setup, checks, timeline, .. } = self;
        let run = json!({
            "title": title,
            "setup": setup,
            "checks": checks,
            "shrunk": shrunk,
            "tables": tables,
            "events": self.events(),
            "append_totals": self.append_totals(),
            "append_rows": self.append_rows(),
            "timeline": timeline,
        });
        let (page, script) = (include_str!("report/page.html"), include_str!("report/page.js"));
        // No text of a scenario can then close the element.
        let run = run.to_string().replace('<', "\\u003c");
        format!("{page}<script id=\"run\" type=\"application/json\">{run}</script>\n<script type=\"module\">\n{script}</script>\n")
    }
}

/// What a replica loses in one step: its leadership, or uncommitted entries.
fn setbacks(node: u32, before: &Step, step: &Step) -> Vec<String> {
    let mut texts = Vec::new();
    if before.role == Role::Leader && matches!(step.role, Role::Follower | Role::Candidate) {
        texts.push(format!("node {node} steps down as leader of term {}", before.term));
    }
    match step.discarded {
        0 => {}
        1 => texts.push(format!("node {node} discards an uncommitted entry")),
        count => texts.push(format!("node {node} discards {count} uncommitted entries")),
    }
    texts
}

fn fate(append: &Append) -> String {
    match (append.outcome, append.is_stored) {
        (Outcome::Acknowledged, Some(false)) => format!("acknowledged by node {}, and LOST", append.node),
        (Outcome::Acknowledged, _) => format!("acknowledged by node {}", append.node),
        (Outcome::Refused, _) => match append.rejection {
            Some(Rejected::Fenced) => "refused by the fence".to_owned(),
            Some(Rejected::Conflict) => "refused as a conflict".to_owned(),
            None => "refused".to_owned(),
        },
        (Outcome::Unknown, Some(true)) => "unknown; it was stored".to_owned(),
        (Outcome::Unknown, Some(false)) => "unknown; it was not stored".to_owned(),
        (Outcome::Unknown, None) => "unknown".to_owned(),
    }
}
