//! Fetches a lost range of a group's log from another node, and serves such requests.
//!
//! There is one request and one response, and both carry a handshake. A node that fails the handshake's checks gets no
//! data, and its data is not accepted. A response has a few megabytes, which the requester verifies against the hash
//! chain.

use super::handshake::check_answerer;
use super::inbound::caller;
use super::{connect, wire, PeerEvent, Peers, Shared, GREETING_TIMEOUT};
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_common::telemetry::chain;
use bytes::Bytes;
use futures::future::BoxFuture;
use slog::debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, OwnedSemaphorePermit};
use tonic::Status;

/// How long an answer may take: it may have to be made from a whole segment.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A piece of a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece {
    /// The frames in a range of indexes, encoded as in a segment. The other node decides how many it sends.
    Frames { from: LogIndex, end: LogIndex },
    /// What the log amounts to behind an index.
    Base { index: LogIndex },
    /// A range of the snapshot file for a base index. The other node decides how long it is.
    Snapshot { index: LogIndex, position: u64 },
    /// How many bytes the log takes there, as eight bytes, the lowest first.
    Size,
    /// What all entries amount to there, committed or not: a `LogEnd`.
    End,
    /// The same of the log that a snapshot has replaced there.
    PreviousEnd,
}

/// An index that no log reaches, so a version that does not support this request finds nothing there.
const PAST_ALL: LogIndex = LogIndex(u64::MAX);
const PAST_ALL_BUT_ONE: LogIndex = LogIndex(u64::MAX - 1);
const PAST_ALL_BUT_TWO: LogIndex = LogIndex(u64::MAX - 2);

/// Another node asks for a piece of a group's log.
#[derive(Debug)]
pub struct Asked {
    pub group: GroupId,
    pub piece: Piece,
    answer: oneshot::Sender<Bytes>,
    _turn: OwnedSemaphorePermit,
}

impl Asked {
    /// A question, and where its answer arrives. It keeps its `turn` until it is answered or dropped.
    #[must_use]
    pub fn new(group: GroupId, piece: Piece, turn: OwnedSemaphorePermit) -> (Asked, oneshot::Receiver<Bytes>) {
        let (answer, answered) = oneshot::channel();
        (Asked { group, piece, answer, _turn: turn }, answered)
    }

    /// Answers. Dropped without an answer, it says that there is no such piece here.
    pub fn answer(self, piece: Bytes) {
        let _ = self.answer.send(piece);
    }
}

impl Peers {
    /// Asks `node` for a piece of a group's log; `None` if it has none, or can't be asked.
    pub fn fetch(
        &self,
        node: NodeId,
        group: GroupId,
        piece: Piece,
    ) -> impl Future<Output = Option<Bytes>> + Send + 'static {
        let shared = self.shared.clone();
        let fetching = async move {
            let asked = tokio::time::timeout(ANSWER_TIMEOUT, ask(&shared, node, group, piece)).await;
            match asked.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
                Ok(piece) => Some(piece).filter(|piece| !piece.is_empty()),
                Err(reason) => {
                    debug!(shared.log, "cannot fetch missing log entries from a peer"; "node" => %node,
                        "group" => %group, "reason" => reason);
                    None
                }
            }
        };
        // In its own task, the request proceeds while the caller works on the previous piece.
        async move { tokio::spawn(fetching).await.ok()? }
    }
}

fn ask(shared: &Shared, node: NodeId, group: GroupId, piece: Piece) -> BoxFuture<'_, Result<Bytes, String>> {
    Box::pin(async move {
        let peer = shared.directory.find(node).ok_or("the peer is unknown")?;
        let address = peer.up.borrow().clone().ok_or("the peer is not connected")?;
        let incarnation = peer.known.borrow().incarnation().ok_or("the peer left the cluster")?;
        let mut client =
            connect(&address, shared.tls.as_ref(), GREETING_TIMEOUT).await.map_err(|error| chain(&error))?;
        let (from, end) = match piece {
            Piece::Frames { from, end } => (from, end),
            Piece::Base { index } | Piece::Snapshot { index, .. } => (index.next(), index.next()),
            Piece::Size => (PAST_ALL, PAST_ALL),
            Piece::End => (PAST_ALL_BUT_ONE, PAST_ALL_BUT_ONE),
            Piece::PreviousEnd => (PAST_ALL_BUT_TWO, PAST_ALL_BUT_TWO),
        };
        let snapshot_position = if let Piece::Snapshot { position, .. } = piece { Some(position) } else { None };
        let hello = Some(shared.hello(node));
        let answer = client
            .fetch(wire::FetchRequest { hello, group: group.0, from: from.0, end: end.0, snapshot_position })
            .await;
        let answer = answer.map_err(|status| status.message().to_owned())?.into_inner();
        let as_of = shared.directory.revision();
        check_answerer(&shared.me, answer.hello, node, incarnation, as_of).map_err(|error| error.to_string())?;
        Ok(answer.piece)
    })
}

/// Serves one question.
pub(super) async fn answer(
    shared: Arc<Shared>,
    turn: OwnedSemaphorePermit,
    request: wire::FetchRequest,
) -> Result<wire::FetchReply, Status> {
    let hello = shared.hello(caller(&shared, request.hello)?.0.node);
    let (from, end) = (LogIndex(request.from), LogIndex(request.end));
    let index = LogIndex(from.0.saturating_sub(1));
    let piece = match from == end {
        true if end == PAST_ALL => Piece::Size,
        true if end == PAST_ALL_BUT_ONE => Piece::End,
        true if end == PAST_ALL_BUT_TWO => Piece::PreviousEnd,
        true => request.snapshot_position.map_or(Piece::Base { index }, |position| Piece::Snapshot { index, position }),
        false => Piece::Frames { from, end },
    };
    let (asked, answered) = Asked::new(GroupId(request.group), piece, turn);
    let stopping = |_| Status::unavailable("the node is stopping");
    shared.events.send(PeerEvent::Asked(asked)).await.map_err(stopping)?;
    Ok(wire::FetchReply { hello: Some(hello), piece: answered.await.unwrap_or_default() })
}
