//! Typed results of the key-value store's commands.

use super::command::KeysCommand;
use crate::proposal::Proposal;
use balsa_common::ids::Offset;
use balsa_common::wire::etcd::etcdserverpb::{TxnRequest, TxnResponse};
use prost::Message;

impl KeysCommand {
    /// For any change: the reply is the revision behind it. A replica that has come to that tail has the change.
    #[must_use]
    pub fn change(&self) -> Proposal<(i64, Offset)> {
        Proposal { command: self.encode(), read: |revision, tail, _| Some((revision as i64, Offset(tail))) }
    }

    /// The same with the answer to a transaction.
    #[must_use]
    pub fn transact(request: TxnRequest) -> Proposal<(TxnResponse, Offset)> {
        let read = |_, tail, answer| Some((TxnResponse::decode(answer).ok()?, Offset(tail)));
        Proposal { command: KeysCommand::Transact(request).encode(), read }
    }

    /// Gives a lease its full time again: the reply is that time, in seconds.
    #[must_use]
    pub fn renew_lease(id: i64) -> Proposal<i64> {
        Proposal { command: KeysCommand::RenewLease { id }.encode(), read: |seconds, _, _| Some(seconds as i64) }
    }

    /// Asks what a lease has left, in milliseconds.
    #[must_use]
    pub fn look_at_lease(id: i64) -> Proposal<u64> {
        Proposal { command: KeysCommand::LookAtLease { id }.encode(), read: |left_ms, _, _| Some(left_ms) }
    }
}
