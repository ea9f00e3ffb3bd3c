//! Records a run for people: its faults, each replica's role and log over time, and the clients' appends.
//!
//! It sees only what the rules and the trace see, and influences nothing. `story` and `report` present it.

use balsa_common::ids::GroupId;
use balsa_group::observe::Observed;
use raft::eraftpb::{Entry, EntryType, MessageType};
use serde::Serialize;
use std::collections::BTreeMap;

/// A record whose value contains this, then a name and a semicolon, is shown by that name.
pub const NAME_PREFIX: &str = "record:";

#[derive(Debug, Default, Serialize)]
pub struct Timeline {
    pub end_us: u64,
    /// The names of a scenario's Raft groups, such as `orders/2` and `keys`.
    pub group_names: BTreeMap<u64, String>,
    /// The requests of a scenario's readers. Those that were answered count as acknowledged.
    pub reads: Vec<Append>,
    pub holds: Vec<Hold>,
    pub marks: Vec<Mark>,
    /// By Raft group and node.
    pub steps: BTreeMap<u64, BTreeMap<u32, Vec<Step>>>,
    pub appends: Vec<Append>,
    pub pauses: Vec<Pause>,
}

/// A paused node's replicas keep their roles, so a pause is no [`Step`].
#[derive(Debug, Serialize)]
pub struct Pause {
    pub node: u32,
    pub from_us: u64,
    /// `None` if it lasts until the end.
    pub to_us: Option<u64>,
}

#[derive(Debug, Serialize)]
pub struct Mark {
    pub at_us: u64,
    /// Zero if it concerns no single node.
    pub node: u32,
    pub is_repair: bool,
    /// It is neither a fault nor a repair, but tells of a client: a lock changes hands, or a fence rejects an append.
    pub is_of_client: bool,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
    Down,
    /// The node lost its disk, and its replica is not rebuilt yet.
    Wiped,
    /// The node has no replica of the group.
    Absent,
}

/// A replica's state from this time on.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Step {
    pub at_us: u64,
    pub role: Role,
    pub term: u64,
    pub commit: u64,
    pub last: u64,
    /// The term and name of the entries that end at `last`. They replace any at those indexes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<(u64, String)>,
    /// Set if a snapshot through this index replaced the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<u64>,
    /// The uncommitted entries that a leader overwrote.
    #[serde(skip)]
    pub discarded: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Acknowledged,
    Refused,
    Unknown,
}

#[derive(Debug, Serialize)]
pub struct Append {
    pub group: u64,
    pub client: String,
    /// Among its client's appends.
    pub number: u64,
    pub began_us: u64,
    pub ended_us: u64,
    pub outcome: Outcome,
    /// The node that was asked last.
    pub node: u32,
    /// Whether the final log has it, where that was checked.
    pub is_stored: Option<bool>,
    /// The token of the lock that its client held, whether or not that uses the fence.
    pub token: Option<u64>,
    /// Set if the partition itself refused it.
    pub rejection: Option<Rejected>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Rejected {
    /// The partition has seen a higher token.
    Fenced,
    /// The partition no longer ends at the expected offset.
    Conflict,
}

/// A client held a lock, or led an election.
#[derive(Debug, Serialize)]
pub struct Hold {
    pub client: String,
    pub lock: String,
    pub token: u64,
    pub from_us: u64,
    /// When it last found its lease valid.
    pub until_us: u64,
}

impl Timeline {
    /// Keeps the events of the trace that people need.
    pub fn note(&mut self, at_us: u64, node: u32, kind: &str, text: impl FnOnce() -> String) {
        self.end_us = self.end_us.max(at_us);
        let subject = |text: String| match node == 0 || text.contains("node") {
            true => text,
            false => format!("node {node}: {text}"),
        };
        let (is_repair, text) = match kind {
            "fault" | "rot" | "disaster" => (false, subject(text())),
            "repair" | "client" => (true, subject(text())),
            "heal" => (true, "all faults end".to_owned()),
            "down" | "end" => {
                self.set_role(at_us, node, Role::Down);
                if self
                    .marks
                    .last()
                    .is_some_and(|it| it.at_us == at_us && it.text.starts_with(&format!("node {node} exits")))
                {
                    return;
                }
                let how = if text().starts_with("PowerLoss") { "loses power" } else { "is killed" };
                (false, format!("node {node} {how}"))
            }
            "failed" | "ended" | "refuses" => {
                self.set_role(at_us, node, Role::Down);
                (false, format!("node {node} exits: {}", text().trim_start_matches("to start: ")))
            }
            "wiped" => {
                self.set_role(at_us, node, Role::Wiped);
                (false, format!("node {node} is replaced by an empty one"))
            }
            "up" | "start" if self.marks.iter().any(|it| it.node == node) => (true, format!("node {node} starts")),
            _ => return,
        };
        self.marks.push(Mark { at_us, node, is_repair, is_of_client: kind == "client", text });
    }

    /// Does nothing if the node is in that state already.
    pub fn set_paused(&mut self, at_us: u64, node: u32, is_paused: bool) {
        match self.pauses.iter().position(|it| it.node == node && it.to_us.is_none()) {
            None if is_paused => self.pauses.push(Pause { node, from_us: at_us, to_us: None }),
            Some(current) if !is_paused => self.pauses[current].to_us = Some(at_us),
            _ => {}
        }
    }

    /// For a node whose process has stopped.
    fn set_role(&mut self, at_us: u64, node: u32, role: Role) {
        self.set_paused(at_us, node, false);
        for steps in self.steps.values_mut().filter_map(|nodes| nodes.get_mut(&node)) {
            if let Some(before) = steps.last().filter(|it| ![role, Role::Wiped, Role::Absent].contains(&it.role)) {
                steps.push(Step { role, ..before.continued(at_us) });
            }
        }
    }

    pub fn observe(&mut self, at_us: u64, node: u32, group: GroupId, observed: &Observed<'_>) {
        let steps = self.steps.entry(group.0).or_default().entry(node).or_default();
        let before = steps.last().map(|it| it.continued(at_us)).unwrap_or_default();
        let mut step = Step { at_us, ..before.clone() };
        match observed {
            Observed::Opened { recovered, created, .. } => {
                let base = recovered.base.index.0;
                (step.role, step.term, step.last) = (Role::Follower, recovered.hard_state.term, base);
                step.commit = recovered.hard_state.commit.max(base);
                step.snapshot = (*created || steps.is_empty()).then_some(base);
                step.append(&recovered.entries);
            }
            Observed::Taken { effects, term, leads, .. } => {
                step.term = term.0;
                if *leads || step.role == Role::Leader {
                    step.role = if *leads { Role::Leader } else { Role::Follower };
                }
                if let Some(base) = effects.installed_base() {
                    (step.snapshot, step.last, step.commit) = (Some(base.index.0), base.index.0, base.index.0);
                }
                step.discarded = effects.write.entries.first().map_or(0, |it| (step.last + 1).saturating_sub(it.index));
                step.append(&effects.write.entries);
                step.commit = effects.frames.last().map_or(0, |frame| frame.index.0).max(step.commit);
            }
            Observed::Sent { message } if step.role == Role::Follower => {
                if matches!(message.msg_type(), MessageType::MsgRequestPreVote | MessageType::MsgRequestVote) {
                    step.role = Role::Candidate;
                }
            }
            Observed::Received { message, .. } if step.role == Role::Candidate && message.term >= step.term => {
                if matches!(message.msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat) {
                    step.role = Role::Follower;
                }
            }
            Observed::Removed => step.role = Role::Absent,
            _ => {}
        }
        let state = |it: &Step| (it.role, it.term, it.commit, it.last);
        if state(&step) != state(&before) || !step.entries.is_empty() || step.snapshot.is_some() {
            steps.push(step);
        }
    }

    /// When each leadership of the group began, and with which node and term; in the order of time.
    pub fn elections(&self, group: GroupId) -> Vec<(u64, u32, u64)> {
        let mut won = Vec::new();
        for (node, steps) in self.steps.get(&group.0).into_iter().flatten() {
            let pairs = steps.iter().zip(steps.iter().skip(1));
            let changes = pairs
                .filter(|(before, it)| it.role == Role::Leader && (before.role, before.term) != (it.role, it.term));
            won.extend(changes.map(|(_, it)| (it.at_us, *node, it.term)));
        }
        won.sort_unstable();
        won
    }
}

impl Append {
    /// `None` unless the partition answered it.
    pub fn latency_us(&self) -> Option<u64> {
        (self.outcome == Outcome::Acknowledged || self.rejection.is_some()).then_some(self.ended_us - self.began_us)
    }
}

impl Step {
    fn continued(&self, at_us: u64) -> Step {
        Step { at_us, role: self.role, term: self.term, commit: self.commit, last: self.last, ..Step::default() }
    }

    fn append(&mut self, entries: &[Entry]) {
        self.entries = entries.iter().map(|entry| (entry.term, name_of(entry))).collect();
        self.last = entries.last().map_or(self.last, |entry| entry.index);
    }
}

fn name_of(entry: &Entry) -> String {
    if entry.entry_type() != EntryType::EntryNormal {
        return "membership".to_owned();
    }
    let data = String::from_utf8_lossy(&entry.data);
    let names = Vec::from_iter(data.split(NAME_PREFIX).skip(1).filter_map(|rest| Some(rest.split_once(';')?.0)));
    match entry.data.len() {
        0 => "new leader".to_owned(),
        bytes if names.is_empty() => format!("{bytes} bytes"),
        _ => names.join(", "),
    }
}

/// A time as the story shows it.
pub fn seconds(time_us: u64) -> String {
    format!("{:.2} s", time_us as f64 / 1e6)
}

/// A latency as the story shows it.
pub fn milliseconds(time_us: u64) -> String {
    format!("{} ms", (time_us as f64 / 100.0).round() / 10.0)
}

/// The least of the values that at least `percent` of them do not exceed. `None` if there are none.
pub fn percentile<T: Copy>(sorted: &[T], percent: usize) -> Option<T> {
    sorted.get((sorted.len() * percent).div_ceil(100).checked_sub(1)?).copied()
}
