//! The writes of `balsa kv import`. It is the only writer of its keys, so they are retried even if they may have happened.

use super::{kv_client, Keys};
use crate::{ClientError, Repeat};
use balsa_common::wire::etcd::etcdserverpb::{
    lease_client::LeaseClient, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, RequestOp, TxnRequest,
};
use futures::stream;
use tonic::{Response, Status};

impl Keys {
    #[doc(hidden)]
    pub async fn write_imported(&self, success: Vec<RequestOp>) -> Result<(), ClientError> {
        let call = |channel, request| async move { kv_client(channel).txn(request).await };
        self.client.call(None, Repeat::Persistent, TxnRequest { success, ..Default::default() }, call).await.map(drop)
    }

    /// Grants a lease with this id, or renews it. Returns whether it existed.
    #[doc(hidden)]
    pub async fn grant_imported(&self, id: i64, ttl: i64) -> Result<bool, ClientError> {
        if self.renew_once(id).await? {
            return Ok(true);
        }
        let call = |channel, request| async move { LeaseClient::new(channel).lease_grant(request).await };
        if let Err(error) = self.client.call(None, Repeat::Persistent, LeaseGrantRequest { ttl, id }, call).await {
            // A retry is refused if the first try has succeeded.
            if !self.renew_once(id).await? {
                return Err(error);
            }
        }
        Ok(false)
    }

    async fn renew_once(&self, id: i64) -> Result<bool, ClientError> {
        let call = |channel, request| async move {
            let mut answers = LeaseClient::new(channel).lease_keep_alive(stream::iter([request])).await?.into_inner();
            let answer: Option<LeaseKeepAliveResponse> = answers.message().await?;
            // Reads to the end, because servers limit the rate of cancelled streams.
            answers.message().await?;
            answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
        };
        Ok(self.client.call(None, Repeat::Persistent, LeaseKeepAliveRequest { id }, call).await?.ttl > 0)
    }
}
