//! Converts problems to and from `balsa.v1`.

use crate::problem::{AffectedLog, Problem, ProblemKind, Severity};
use balsa_common::ids::{LogIndex, NodeId, Offset};
use balsa_common::wire;

impl From<Problem> for wire::Problem {
    fn from(problem: Problem) -> wire::Problem {
        let definition = problem.kind.definition();
        let (topic, partition) = match &problem.log {
            Some(AffectedLog::Partition { topic, partition }) => (Some(topic.clone()), Some(*partition)),
            _ => (None, None),
        };
        let severity = match definition.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        };
        wire::Problem {
            kind: definition.name.into(),
            severity: severity.into(),
            text: problem.to_string(),
            advice: problem.advice().into(),
            is_local: definition.is_local,
            zone: problem.zone,
            node: problem.node.map(|node| node.0),
            peer: problem.peer.map(|node| node.0),
            nodes: problem.nodes.iter().map(|node| node.0).collect(),
            topic,
            partition,
            is_metadata: problem.log == Some(AffectedLog::Metadata),
            count: problem.count,
            total: problem.total,
            bytes: problem.bytes,
            start_offset: problem.start.map(|offset| offset.0),
            end_offset: problem.end.map(|offset| offset.0),
            index: problem.index.map(|index| index.0),
            age_ms: problem.age_ms,
            detail: problem.detail,
        }
    }
}

/// The problems in a peer's status.
pub fn of_peer(status: &wire::StatusResponse) -> Vec<Problem> {
    status.problem_details.iter().cloned().filter_map(from_wire).collect()
}

/// A kind of a later release keeps its text, if it is a problem that only its sender can detect.
fn from_wire(problem: wire::Problem) -> Option<Problem> {
    let Some(&kind) = ProblemKind::ALL.iter().find(|kind| kind.definition().name == problem.kind) else {
        let is_kept = problem.is_local && problem.severity != "note";
        return is_kept.then(|| Problem { detail: problem.text, ..Problem::new(ProblemKind::Other) });
    };
    let partition =
        problem.topic.zip(problem.partition).map(|(topic, partition)| AffectedLog::Partition { topic, partition });
    Some(Problem {
        kind,
        zone: problem.zone,
        node: problem.node.map(NodeId),
        peer: problem.peer.map(NodeId),
        nodes: problem.nodes.into_iter().map(NodeId).collect(),
        log: partition.or(problem.is_metadata.then_some(AffectedLog::Metadata)),
        count: problem.count,
        total: problem.total,
        bytes: problem.bytes,
        start: problem.start_offset.map(Offset),
        end: problem.end_offset.map(Offset),
        index: problem.index.map(LogIndex),
        age_ms: problem.age_ms,
        detail: problem.detail,
        is_doubtful: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_and_field_reaches_a_peer_whatever_the_text_says() {
        for &kind in ProblemKind::ALL {
            let of_metadata = Problem { log: Some(AffectedLog::Metadata), ..Problem::new(kind) };
            for problem in [Problem::new(kind), Problem::sample(kind), of_metadata] {
                let reworded = wire::Problem { text: "other words".into(), ..problem.clone().into() };
                assert_eq!(from_wire(reworded), Some(problem));
            }
        }
    }

    #[test]
    fn a_local_problem_of_a_later_release_is_reported_with_its_text() {
        let newer =
            |is_local| wire::Problem { kind: "new".into(), text: "it burns".into(), is_local, ..Default::default() };
        assert_eq!(from_wire(newer(true)).unwrap().to_string(), "it burns");
        assert_eq!(from_wire(newer(false)), None);
    }
}
