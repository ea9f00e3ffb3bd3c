//! The calls behind `balsa node demote` and `balsa node can-stop`.

use super::{Client, ClientError};
use balsa_common::wire::internal::maintenance_client::MaintenanceClient;
use balsa_common::wire::internal::{CheckNodeRequest, CheckNodeResponse, DemoteNodeRequest};

impl Client {
    #[doc(hidden)]
    pub async fn demote_node(&self, node: u32, undo: bool) -> Result<(), ClientError> {
        let call = |channel, request| async move { MaintenanceClient::new(channel).demote_node(request).await };
        self.ask(None, DemoteNodeRequest { node, undo }, call).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn check_node(&self, node: u32) -> Result<CheckNodeResponse, ClientError> {
        let call = |channel, request| async move { MaintenanceClient::new(channel).check_node(request).await };
        self.ask(None, CheckNodeRequest { node }, call).await
    }
}
