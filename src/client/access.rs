//! Manages users, roles and permissions for the command line. Other programs call `balsa.v1.Access`.

use super::channel::Channel;
use super::{Client, ClientError, Repeat};
use balsa_access::{AccessChange, Refusals};
use balsa_common::wire::{self, access_client::AccessClient};

fn access(channel: Channel) -> AccessClient<Channel> {
    AccessClient::new(channel).max_decoding_message_size(super::STATUS_BYTES_MAX)
}

impl Client {
    #[doc(hidden)]
    pub async fn describe_access(&self) -> Result<wire::AccessRules, ClientError> {
        let call = |channel, request| async move { access(channel).describe_access(request).await };
        self.ask(None, wire::DescribeAccessRequest {}, call).await
    }

    /// Never repeated: a grant that came again could undo a later revocation.
    #[doc(hidden)]
    pub async fn change_access(&self, changes: &[AccessChange]) -> Result<wire::ChangeAccessResponse, ClientError> {
        let request = wire::ChangeAccessRequest { changes: changes.iter().map(Into::into).collect() };
        let call = |channel, request| async move { access(channel).change_access(request).await };
        self.call(None, Repeat::Harmful, request, call).await
    }

    #[doc(hidden)]
    pub async fn issue_token(&self, lasts_ms: u64) -> Result<wire::IssueTokenResponse, ClientError> {
        let call = |channel, request| async move { access(channel).issue_token(request).await };
        self.ask(None, wire::IssueTokenRequest { lasts_ms }, call).await
    }

    #[doc(hidden)]
    #[cfg(not(madsim))]
    pub async fn list_clients(&self) -> Result<wire::internal::ListClientsResponse, ClientError> {
        use wire::internal::{clients_client::ClientsClient, ListClientsRequest};
        let call = |channel, request| async move {
            let mut clients = ClientsClient::new(channel).max_decoding_message_size(super::STATUS_BYTES_MAX);
            clients.list_clients(request).await
        };
        self.ask(None, ListClientsRequest {}, call).await
    }

    #[doc(hidden)]
    #[cfg(not(madsim))]
    pub async fn check_token(&self, token: String) -> Result<wire::internal::CheckTokenResponse, ClientError> {
        use wire::internal::{tokens_client::TokensClient, CheckTokenRequest};
        let call = |channel, request| async move { TokensClient::new(channel).check_token(request).await };
        self.ask(None, CheckTokenRequest { token }, call).await
    }

    #[doc(hidden)]
    pub async fn refusals(&self) -> Result<Refusals, ClientError> {
        let request = wire::ListRefusalsRequest { local_only: false };
        let call = |channel, request| async move { access(channel).list_refusals(request).await };
        Ok(self.ask(None, request, call).await?.into())
    }
}
