//! etcd's Lock service.

use super::errors::EMPTY_KEY;
use super::feed::Feed;
use super::queue::{delete, Queue};
use super::{header, EtcdService};
use balsa_common::wire::etcd::v3lockpb::{lock_server::Lock, LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use balsa_server::rpc::Reply;
use bytes::Bytes;
use tonic::{Request, Response};

impl Lock for EtcdService {
    async fn lock(&self, request: Request<LockRequest>) -> Reply<LockResponse> {
        let LockRequest { name, lease } = request.into_inner();
        let (keys, queue) = (self.keys().await?, Queue::new(&name));
        let place = queue.enter(&keys, lease, &Bytes::new()).await?;
        queue.wait(&keys, Feed::subscribe(&self.feed, &keys), &place).await?;
        let header = header(&keys, None, keys.local().revision());
        Ok(Response::new(LockResponse { header, key: place.key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Reply<UnlockResponse> {
        let key = request.into_inner().key;
        if key.is_empty() {
            return Err(EMPTY_KEY.into());
        }
        let keys = self.keys().await?;
        let answer = delete(&keys, key, Vec::new()).await?;
        Ok(Response::new(UnlockResponse { header: header(&keys, answer.header, 0) }))
    }
}
