//! Requests between nodes about permissions, shared by all client protocols.

use super::Hop;
use balsa_access::Refusals;
use balsa_common::ids::Revision;
use balsa_common::wire::{access_client::AccessClient, AwaitAccessRequest, ListRefusalsRequest};

/// A full list with the longest names.
const REFUSALS_BYTES_MAX: usize = 16 << 20;

impl Hop {
    /// Whether the other node says that the rights of a revision hold there.
    pub async fn await_access(self, revision: Revision) -> bool {
        let call = |channel, asked| async move { AccessClient::new(channel).await_access(asked).await };
        matches!(self.call(AwaitAccessRequest { revision: revision.0 }, call).await, Ok(Ok(_)))
    }

    /// Its refusals of the last day; `None` if it does not answer.
    pub async fn refusals(self) -> Option<Refusals> {
        let call = |channel, asked| async move {
            AccessClient::new(channel).max_decoding_message_size(REFUSALS_BYTES_MAX).list_refusals(asked).await
        };
        Some(self.call(ListRefusalsRequest { local_only: true }, call).await.ok()?.ok()?.into_inner().into())
    }
}
