//! Forwards state machine commands for another node to propose. They use a separate stream on the peer port, and keep
//! the order of these calls.

use balsa_common::ids::{Digest, GroupId, LogIndex, NodeId, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_group::driver::Committed;
use balsa_peers::{wire, ForwardError, Peers};
use bytes::Bytes;
use std::future::Future;

/// Passes a command on, once. Its place among those to the same node is taken now, before the future is first polled.
///
/// # Errors
/// [`ForwardError`]; it tells *did not happen* from *may have happened*.
pub fn pass_on(
    links: &Peers,
    to: NodeId,
    group: GroupId,
    command: Bytes,
) -> impl Future<Output = Result<Committed, ForwardError>> + Send + 'static {
    let answer = links.forward(to, group, command);
    async move { committed(answer.await?).ok_or(ForwardError::Broken { node: to }) }
}

/// `None` if it can't be read.
fn committed(applied: wire::Applied) -> Option<Committed> {
    Some(Committed {
        index: LogIndex(applied.index),
        term: Term(applied.term),
        timestamp: TimestampMs(applied.timestamp_ms),
        result: CommandResult::decode(&mut &applied.verdict[..])?,
        chain: Digest::from_slice(&applied.chain)?,
        answer: applied.answer,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_nodes_answer_is_read_with_each_field_or_not_at_all() {
        let (result, mut verdict) = (CommandResult::Done { value: 4, extra: 5 }, Vec::new());
        result.encode(&mut verdict);
        let (verdict, chain, answer) = (verdict.into(), vec![6; 32].into(), Bytes::from("answer"));
        let applied = wire::Applied { index: 1, term: 2, timestamp_ms: 3, verdict, chain, answer: answer.clone() };
        let (index, term, timestamp, chain) = (LogIndex(1), Term(2), TimestampMs(3), Digest([6; 32]));
        assert_eq!(committed(applied.clone()), Some(Committed { index, term, timestamp, result, chain, answer }));
        assert_eq!(committed(wire::Applied { verdict: vec![99; 24].into(), ..applied.clone() }), None);
        assert_eq!(committed(wire::Applied { chain: Bytes::new(), ..applied }), None);
    }
}
