//! Backups and recoveries, for the command line. Other programs call `balsa.v1.Cluster` and `balsa.v1.Nodes`.

use super::{Client, ClientError, STATUS_BYTES_MAX};
use balsa_common::ids::{GroupId, LogIndex, Offset, TimestampMs};
use balsa_common::wire::{self, cluster_client::ClusterClient};
use bytes::Bytes;
use std::future::pending;
use std::ops::Range;

/// A piece of a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum LogPiece {
    /// What the log amounts to, with all that was acknowledged so far.
    Newest,
    /// The same of keys or consumer groups. The base lacks the state if that is large.
    State,
    /// What it begins with.
    Oldest,
    /// A later beginning, because the archive cannot supply what follows this entry.
    After {
        entry: LogIndex,
    },
    Frames {
        from: LogIndex,
        end: LogIndex,
    },
    /// A range of the snapshot file of the base at `index`.
    Snapshot {
        index: LogIndex,
        position: u64,
    },
    /// A `ConsumersSummary`: the consumed partitions, or else the consumer groups that have read beyond a partition's `cut`.
    Consumers {
        cut: Option<(GroupId, Offset)>,
    },
    /// The registry's `SchemaChanges` from an offset on.
    Schemas {
        from: Offset,
    },
}

impl LogPiece {
    #[doc(hidden)]
    pub fn to_wire(self, group: GroupId) -> wire::CopyLogRequest {
        let mut request = wire::CopyLogRequest { group: group.0, ..Default::default() };
        match self {
            LogPiece::Newest => {}
            LogPiece::State => request.accepts_large = true,
            LogPiece::Oldest => request.oldest = true,
            LogPiece::After { entry } => (request.oldest, request.after) = (true, Some(entry.0)),
            LogPiece::Frames { from, end } => request.frames = Some(wire::IndexRange { from: from.0, end: end.0 }),
            LogPiece::Snapshot { index, position } => {
                request.snapshot = Some(wire::SnapshotPosition { index: index.0, position });
            }
            LogPiece::Schemas { from } => request.schemas = Some(wire::SchemasQuery { offset: from.0 }),
            LogPiece::Consumers { cut } => {
                let (group, end) = cut.unwrap_or_default();
                request.consumers = Some(wire::ConsumersQuery { group: group.0, end: end.0 });
            }
        }
        request
    }
}

impl From<&wire::CopyLogRequest> for LogPiece {
    fn from(request: &wire::CopyLogRequest) -> LogPiece {
        if let Some(wire::SnapshotPosition { index, position }) = request.snapshot {
            return LogPiece::Snapshot { index: LogIndex(index), position };
        }
        if let Some(wire::ConsumersQuery { group, end }) = request.consumers {
            return LogPiece::Consumers { cut: (group != 0).then_some((GroupId(group), Offset(end))) };
        }
        if let Some(wire::SchemasQuery { offset }) = request.schemas {
            return LogPiece::Schemas { from: Offset(offset) };
        }
        match request.frames {
            Some(wire::IndexRange { from, end }) => LogPiece::Frames { from: LogIndex(from), end: LogIndex(end) },
            None if request.oldest => {
                request.after.map_or(LogPiece::Oldest, |it| LogPiece::After { entry: LogIndex(it) })
            }
            None if request.accepts_large => LogPiece::State,
            None => LogPiece::Newest,
        }
    }
}

impl Client {
    /// Asks the server `at` for a piece of a log. Once that has failed it is forgotten, and any server is asked.
    #[doc(hidden)]
    pub async fn copy_log(
        &self,
        at: &mut Option<String>,
        group: GroupId,
        piece: LogPiece,
    ) -> Result<Bytes, ClientError> {
        let request = piece.to_wire(group);
        let timeout = match piece {
            LogPiece::Snapshot { .. } => self.shared.options.timeout, // no other server has that file
            _ => self.shared.options.attempt_timeout,
        };
        let call = |channel, request| async move {
            ClusterClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX).copy_log(request).await
        };
        if let Some(address) = at.take() {
            let once = |channel| call(channel, request);
            if let Ok(answer) = self.attempt(&address, timeout, once, pending()).await {
                *at = Some(address);
                return Ok(answer.piece);
            }
        }
        Ok(self.ask(None, request, call).await?.piece)
    }

    /// From the server's start until now, by the time on which most nodes' clocks agree.
    #[doc(hidden)]
    pub async fn time_served(&self) -> Result<Range<TimestampMs>, ClientError> {
        let request =
            wire::CopyLogRequest { group: GroupId::CATALOG.0, oldest: true, time: true, ..Default::default() };
        let call = |channel, request| async move {
            ClusterClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX).copy_log(request).await
        };
        let wire::CopyLogResponse { time_ms, uptime_ms, .. } = self.ask(None, request, call).await?;
        Ok(TimestampMs(time_ms.saturating_sub(uptime_ms))..TimestampMs(time_ms))
    }

    /// Reports a completed backup to each of `nodes`, or to any server if none of them confirms. Failures are ignored: the
    /// backup is valid regardless, and only its age in the metrics is too high.
    #[doc(hidden)]
    pub async fn report_backup(&self, nodes: &[String], started: TimestampMs) {
        let request = wire::CopyLogRequest { oldest: true, time: true, completed_ms: started.0, ..Default::default() };
        let call = |channel, request| async move {
            ClusterClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX).copy_log(request).await
        };
        let mut reports = Vec::new();
        for address in nodes {
            reports.push(self.attempt(
                address,
                self.shared.options.attempt_timeout,
                |channel| call(channel, request),
                pending(),
            ));
        }
        if futures::future::join_all(reports).await.iter().all(Result::is_err) {
            let _ = self.ask(None, request, call).await;
        }
    }

    /// Plans the recovery of a partition, and carries it out if `group` is the one that an earlier plan named.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn recover_partition(
        &self,
        (topic, partition): (&str, u32),
        group: u64,
    ) -> Result<wire::RecoverPartitionResponse, ClientError> {
        let request = wire::RecoverPartitionRequest { topic: topic.to_owned(), partition, group };
        let call = |channel, request| async move {
            wire::nodes_client::NodesClient::new(channel).recover_partition(request).await
        };
        match group {
            0 => self.ask(None, request, call).await,
            _ => self.call(None, super::Repeat::Harmful, request, call).await,
        }
    }

    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn accounts(&self, read_through: u64) -> Result<Vec<wire::Account>, ClientError> {
        let request = wire::ListAccountsRequest { read_through };
        let call = |channel, request| async move { ClusterClient::new(channel).list_accounts(request).await };
        Ok(self.call(None, super::Repeat::Harmless, request, call).await?.accounts)
    }
}
