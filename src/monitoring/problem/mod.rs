//! A problem in a cluster's status: a kind, and the fields that this kind uses.
//!
//! Text, advice, severity and visibility follow from the kind.

mod kinds;
mod registry;
#[cfg(test)]
mod tests;
mod wire;

pub use kinds::{ProblemKind, Severity};
pub use registry::{listed, Registry, PARTITIONS_LISTED_MAX};
pub use wire::of_peer;

use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset};
use balsa_common::telemetry;
use balsa_state::catalog::{Catalog, CatalogPartition};
use std::fmt;

/// Partitions that an error names.
const NAMED_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// The node that has the problem.
    pub node: Option<NodeId>,
    /// The node that observes it, leads the Raft group, or disagrees.
    pub peer: Option<NodeId>,
    pub nodes: Vec<NodeId>,
    pub zone: String,
    /// `None` also for a partition that was deleted.
    pub log: Option<AffectedLog>,
    pub count: Option<u64>,
    pub total: Option<u64>,
    pub bytes: Option<u64>,
    pub start: Option<Offset>,
    pub end: Option<Offset>,
    pub index: Option<LogIndex>,
    pub age_ms: Option<u64>,
    /// The underlying error, the owner of a transaction or a list of names, as prose.
    pub detail: String,
    /// The nodes that this one cannot reach may be running. It matters only for kinds that follow from them.
    pub is_doubtful: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AffectedLog {
    Metadata,
    Partition { topic: String, partition: u32 },
}

impl AffectedLog {
    #[must_use]
    pub fn of(catalog: &Catalog, raft_group: GroupId) -> Option<AffectedLog> {
        match catalog.partition(raft_group) {
            Some(partition) => Some(AffectedLog::partition(partition)),
            None => (raft_group == GroupId::CATALOG).then_some(AffectedLog::Metadata),
        }
    }

    #[must_use]
    pub fn partition(partition: &CatalogPartition) -> AffectedLog {
        AffectedLog::Partition { topic: partition.topic_name.to_string(), partition: partition.number }
    }
}

impl Problem {
    /// A problem without fields.
    #[must_use]
    pub fn new(kind: ProblemKind) -> Problem {
        Problem {
            kind,
            node: None,
            peer: None,
            nodes: Vec::new(),
            zone: String::new(),
            log: None,
            count: None,
            total: None,
            bytes: None,
            start: None,
            end: None,
            index: None,
            age_ms: None,
            detail: String::new(),
            is_doubtful: false,
        }
    }

    #[must_use]
    pub fn of_node(kind: ProblemKind, node: NodeId) -> Problem {
        Problem { node: Some(node), ..Problem::new(kind) }
    }

    #[must_use]
    pub fn of_partition(kind: ProblemKind, partition: &CatalogPartition) -> Problem {
        Problem { log: Some(AffectedLog::partition(partition)), ..Problem::new(kind) }
    }

    /// A problem of `count` partitions out of `total`, unless `count` is zero.
    #[must_use]
    pub fn counted(kind: ProblemKind, count: usize, total: usize) -> Option<Problem> {
        (count > 0).then(|| Problem { count: Some(count as u64), total: Some(total as u64), ..Problem::new(kind) })
    }

    /// Empty if the text already says what to do.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        self.doubtful_text().map_or(self.kind.definition().advice, |_| kinds::ASK_ANOTHER_NODE)
    }

    fn doubtful_text(&self) -> Option<&'static str> {
        self.kind.definition().doubtful_text.filter(|_| self.is_doubtful)
    }

    fn field(&self, name: &str) -> Option<String> {
        Some(match (name, &self.log) {
            ("log", Some(AffectedLog::Partition { topic, partition })) => format!("{topic}/{partition}"),
            ("log", Some(AffectedLog::Metadata)) => "the cluster metadata".to_owned(),
            ("log", None) => "a deleted partition".to_owned(),
            ("topic", Some(AffectedLog::Partition { topic, .. })) => topic.clone(),
            ("node", _) => self.node?.to_string(),
            ("peer", _) => self.peer?.to_string(),
            ("nodes", _) => telemetry::listed(&self.nodes),
            ("zone", _) => self.zone.clone(),
            ("count", _) => self.count?.to_string(),
            ("total", _) => self.total?.to_string(),
            ("bytes", _) => self.bytes?.to_string(),
            ("start", _) => self.start?.to_string(),
            ("end", _) => self.end?.to_string(),
            ("index", _) => self.index?.to_string(),
            ("age", _) => match self.age_ms? / 1_000 {
                seconds @ 0..=119 => format!("{seconds} s"),
                seconds => format!("{} min", seconds / 60),
            },
            ("detail", _) => self.detail.clone(),
            _ => return None,
        })
    }
}

/// Replaces each `{field}` in the text of the problem's kind. Braces in a field's value stay as they are.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (head, mut fields) = split_template(self.doubtful_text().unwrap_or(self.kind.definition().text));
        f.write_str(head)?;
        fields
            .try_for_each(|(field, following)| write!(f, "{}{following}", self.field(field).as_deref().unwrap_or("?")))
    }
}

/// "access/0", "the cluster metadata, access/1, access/2 and 7 more".
pub fn named(catalog: &Catalog, groups: &[GroupId]) -> String {
    let name = |group: &GroupId| match catalog.partition(*group) {
        Some(partition) => format!("{}/{}", partition.topic_name, partition.number),
        None => "the cluster metadata".to_owned(),
    };
    telemetry::listed_up_to(NAMED_MAX, groups.iter().map(name))
}

/// The text before the first field, and each field's name with the text that follows it.
fn split_template(template: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let mut parts = template.split('{');
    (parts.next().unwrap_or_default(), parts.filter_map(|part| part.split_once('}')))
}

#[cfg(any(test, feature = "test-util"))]
impl Problem {
    /// A problem that has every field.
    pub fn sample(kind: ProblemKind) -> Problem {
        Problem {
            kind,
            node: Some(NodeId(1)),
            peer: Some(NodeId(2)),
            nodes: vec![NodeId(3), NodeId(4)],
            log: Some(AffectedLog::Partition { topic: "secret".into(), partition: 0 }),
            zone: "a".into(),
            count: Some(5),
            total: Some(6),
            bytes: Some(7),
            start: Some(Offset(0)),
            end: Some(Offset(9)),
            index: Some(LogIndex(10)),
            age_ms: Some(11),
            detail: "secret {node}".into(),
            is_doubtful: false,
        }
    }
}
