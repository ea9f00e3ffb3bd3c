//! Typed results of a partition's session commands.

use super::command::{opened, PartitionCommand};
use crate::proposal::Proposal;
use balsa_common::ids::{Offset, ProducerId};
use std::sync::Arc;

/// A session that was opened.
pub struct SessionOpened {
    pub producer: ProducerId,
    pub epoch: u16,
    /// The sequence of its next record.
    pub next_sequence: u32,
}

impl PartitionCommand {
    #[must_use]
    pub fn open_session(name: Option<Arc<str>>) -> Proposal<SessionOpened> {
        let read = |id, extra, _| {
            let (epoch, next_sequence) = opened(extra);
            Some(SessionOpened { producer: ProducerId(id), epoch, next_sequence })
        };
        let command = match name {
            None => PartitionCommand::OpenUnnamedSession,
            name => PartitionCommand::OpenSession { name },
        };
        Proposal { command: command.encode(), read }
    }

    /// The reply: the log's tail after the session's last append, 0 if there was none; and how many records it appended.
    #[must_use]
    pub fn query_session(producer: ProducerId) -> Proposal<(Offset, u64)> {
        let command = PartitionCommand::QuerySession { producer }.encode();
        Proposal { command, read: |tail, records, _| Some((Offset(tail), records)) }
    }

    /// The reply: the digest of the session's input, and how many records it covers; zeros if there is none.
    #[must_use]
    pub fn query_input(producer: ProducerId) -> Proposal<(u64, u64)> {
        let command = PartitionCommand::QueryInput { producer }.encode();
        Proposal { command, read: |digest, records, _| Some((digest, records)) }
    }

    #[must_use]
    pub fn close_session(producer: ProducerId, epoch: u16) -> Proposal<()> {
        Proposal { command: PartitionCommand::CloseSession { producer, epoch }.encode(), read: |_, _, _| Some(()) }
    }
}
