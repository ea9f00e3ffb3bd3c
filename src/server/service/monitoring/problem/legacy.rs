//! Problems as releases up to 0.3.0 exchange them: as sentences.
//!
//! Such a node recognizes a peer's problem by a phrase, and drops duplicates by comparing whole sentences. So these
//! sentences must never change.

use super::{split_template, AffectedLog, LogNames, Problem, ProblemKind};
use balsa_common::ids::{LogIndex, NodeId, Offset};

const NAMES: LogNames = LogNames { metadata: "the catalog", deleted: "a partition that is gone" };

const SENTENCES: [(ProblemKind, &str); 8] = [
    (ProblemKind::RecordsLost, "node {node} has lost records of {log} between offsets {start} and {end}: {detail}"),
    (ProblemKind::MetadataEntriesLost, "node {node} has lost entries of the catalog's log: {detail}"),
    (ProblemKind::CatchingUp, "node {node} is being fed what it lacks of {count} logs that node {peer} leads"),
    (
        ProblemKind::ReplicaDiverged,
        "node {node} has fenced its replica of {log}: its state differs from that of a majority at entry {index}",
    ),
    (
        ProblemKind::NoAgreedState,
        "{log} serves nobody, says node {node}: no majority has one state at entry {index} ({detail})",
    ),
    (
        ProblemKind::StateMismatch,
        "{log} has another state on node {node} than on node {peer}, and no third replica decides",
    ),
    (
        ProblemKind::FilesQuarantined,
        "node {node} keeps the evidence of a replica of {log} whose state differed at entry {index}: please report \
         it, then empty the folder `evidence` in its data directory",
    ),
    (
        ProblemKind::ConsumerGroupsNearlyFull,
        "groups of consumers take nearly all the room that there is for them, and new ones will be refused; \
         `balsa consumers delete` makes some",
    ),
];

impl Problem {
    /// The sentence that 0.3.0 expects from a peer; the usual text if 0.3.0 ignores this kind.
    #[must_use]
    pub fn to_legacy(&self) -> String {
        let sentence = SENTENCES.iter().find(|(kind, _)| *kind == self.kind);
        sentence.map_or_else(|| self.to_string(), |(_, template)| self.render(template, &NAMES))
    }

    /// Parses an older peer's sentence. `None` for the problems that each node detects by itself.
    #[must_use]
    pub(crate) fn from_legacy(sentence: &str) -> Option<Problem> {
        SENTENCES.iter().find_map(|(kind, template)| parse(*kind, template, sentence))
    }
}

fn parse(kind: ProblemKind, template: &str, sentence: &str) -> Option<Problem> {
    let (head, fields) = split_template(template);
    let (mut problem, mut rest, mut fields) = (Problem::new(kind), sentence.strip_prefix(head)?, fields.peekable());
    while let Some((field, following)) = fields.next() {
        // Only the last field is free text, so only it may contain what follows it.
        let value;
        (value, rest) = match fields.peek() {
            Some(_) => rest.split_once(following)?,
            None => (rest.strip_suffix(following)?, ""),
        };
        match field {
            "node" => problem.node = Some(NodeId(value.parse().ok()?)),
            "peer" => problem.peer = Some(NodeId(value.parse().ok()?)),
            "count" => problem.count = Some(value.parse().ok()?),
            "start" => problem.start = Some(Offset(value.parse().ok()?)),
            "end" => problem.end = Some(Offset(value.parse().ok()?)),
            "index" => problem.index = Some(LogIndex(value.parse().ok()?)),
            "log" if value == NAMES.deleted => {}
            "log" if value == NAMES.metadata => problem.log = Some(AffectedLog::Metadata),
            "log" => {
                let (topic, partition) = value.split_once('/').filter(|(topic, _)| !topic.contains(' '))?;
                problem.log = Some(AffectedLog::Partition { topic: topic.into(), partition: partition.parse().ok()? });
            }
            _ => problem.detail = value.to_owned(),
        }
    }
    rest.is_empty().then_some(problem)
}
