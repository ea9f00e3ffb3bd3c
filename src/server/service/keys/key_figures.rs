//! Metrics of the key-value store: its size, and the requests that this node serves.

use super::KeyStore;
use crate::service::ServiceError;
use balsa_common::metrics::KeyOperation;
use balsa_state::catalog::TopicKind;
use balsa_state::keys::Keys;
use std::future::Future;
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Default)]
pub struct KeysSize {
    /// Including history. A busy store stays near its limit, because it compacts only as much as it must.
    pub bytes: u64,
    /// Current keys and leases, which compaction cannot free.
    pub live_bytes: u64,
    pub limit_bytes: u64,
}

impl KeysSize {
    pub(super) fn of(keys: &Keys) -> KeysSize {
        KeysSize { bytes: keys.used_bytes(), live_bytes: keys.live_bytes(), limit_bytes: keys.limit_bytes() }
    }
}

impl KeyStore<'_> {
    /// `None` if this node has no replica of the keys.
    #[must_use]
    pub fn keys_size(self) -> Option<KeysSize> {
        self.applied_keys().as_deref().map(KeysSize::of)
    }

    pub(in crate::service) fn applied_keys(self) -> Option<Arc<Keys>> {
        let group = self.router.catalog().internal_group(TopicKind::Keys)?;
        self.router.driver().look(group, |view| view.machine.keys().cloned())?
    }

    /// Runs a key request, and counts it with its duration or its failure.
    pub(super) async fn count_key_request<T>(
        self,
        operation: KeyOperation,
        request: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, ServiceError> {
        let (metrics, started) = (&self.service.metrics().keys, Instant::now());
        metrics.requests[operation as usize].add(1);
        let result = request.await;
        match &result {
            Ok(_) => metrics.durations.add(started.elapsed(), 1),
            Err(error) => metrics.failures[error.failure() as usize].add(1),
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::KeysAt;
    use crate::stub::serving::ServingNode;
    use balsa_common::metrics::{Counter, Failure};
    use balsa_state::keys::{RangeRequest, TxnOperation, TxnRequest};

    fn put(key: i64) -> TxnRequest {
        let mut operation = TxnOperation::RequestPut(Default::default());
        if let TxnOperation::RequestPut(put) = &mut operation {
            (put.key, put.value) = (key.to_string().into(), "value".into());
        }
        let mut request = TxnRequest { success: vec![Default::default()], ..TxnRequest::default() };
        request.success[0].request = Some(operation);
        request
    }

    #[tokio::test]
    async fn the_live_size_excludes_history_and_requests_are_counted_by_operation() {
        let stub = ServingNode::among(1).await;
        stub.create_keys(1);
        stub.host(stub.catalog().internal_group(TopicKind::Keys).unwrap(), TopicKind::Keys);
        let Ok(KeysAt::Here(keys)) = stub.service.keys().locate_keys(false).await else { panic!("they are here") };
        keys.grant(1, 60).await.unwrap();
        for key in 0..3 {
            keys.transact(put(key)).await.unwrap();
        }
        let without_history = keys.local().used_bytes();
        keys.transact(put(0)).await.unwrap();
        let size = stub.service.keys().keys_size().unwrap();
        assert_eq!((size.live_bytes, size.bytes), (without_history, without_history + 46));

        keys.range(&RangeRequest::default()).await.unwrap();
        keys.transact(TxnRequest::default()).await.unwrap();
        keys.renew(1).await.unwrap();
        keys.revoke(2).await.unwrap_err();
        let metrics = &stub.metrics.keys;
        assert_eq!(metrics.requests.each_ref().map(Counter::get), [2, 4, 3]);
        assert_eq!(metrics.failures[Failure::Refused as usize].get(), 1);
        assert_eq!(metrics.durations.get().1.iter().sum::<u64>(), 8);
    }
}
