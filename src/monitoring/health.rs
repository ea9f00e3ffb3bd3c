//! Turns the health table into problems. Every node has the same table, so none of them is local.

use crate::problem::{Problem, ProblemKind as Kind};
use balsa_common::ids::NodeId;
use balsa_peers::health::{HealthTable, LinkFault};

/// A disk that is no worse than the others is named from this sync time on.
pub const SLOW_SYNC_MS: u32 = 400;

pub fn problems(health: &HealthTable) -> Vec<Problem> {
    let mut problems = Vec::from_iter(health.demoted.iter().map(|node| Problem::of_node(Kind::NodeDemoted, *node)));
    problems.extend(health.closed_to_clients.iter().map(|node| Problem::of_node(Kind::ClientPortClosed, *node)));
    for (node, slowness) in &health.slow {
        let kind = if slowness.is_over { Kind::NodeRecovering } else { Kind::NodeSlow };
        problems.push(Problem { detail: HealthTable::describe(slowness), ..Problem::of_node(kind, *node) });
    }
    for (node, report) in &health.reports {
        if report.is_retired || health.has_hung_segments(*node) {
            problems.push(Problem::of_node(Kind::DiskHangs, *node));
        } else if report.sync_ms >= SLOW_SYNC_MS && !health.slow.contains_key(node) {
            problems.push(Problem { count: Some(report.sync_ms.into()), ..Problem::of_node(Kind::DiskSlow, *node) });
        }
    }
    for (&(one, other), fault) in &health.bad_links {
        let kind = match fault {
            LinkFault::Cut if is_bridged(health, one, other) => Kind::LinkCut,
            LinkFault::Cut => Kind::NodesSeparated,
            LinkFault::Slow { is_over: false } => Kind::LinkSlow,
            LinkFault::Slow { is_over: true } => Kind::LinkRecovering,
        };
        problems.push(Problem { peer: Some(other), ..Problem::of_node(kind, one) });
    }
    problems
}

/// Whether a third node reaches both of these.
pub fn is_bridged(health: &HealthTable, one: NodeId, other: NodeId) -> bool {
    health.running().iter().any(|node| [one, other].iter().all(|end| end != node && !health.is_down(*node, *end)))
}
