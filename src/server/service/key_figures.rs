//! Metrics of the key-value store: its size, and the requests that this node serves.

use super::{Service, ServiceError};
use crate::common::metrics::KeyOperation;
use crate::state::catalog::TopicKind;
use crate::state::keys::{Keys, RangeRequest};
use crate::state::stepped::SteppedSnapshot;
use bytes::Bytes;
use std::future::Future;
use tokio::time::Instant;

/// The store's overhead for each key and each lease. A test compares the result with the store's own count.
const KEY_BYTES: usize = 40;
const LEASE_BYTES: usize = 32;
/// How many keys are measured before other tasks get a turn.
const KEYS_PER_TURN: i64 = 1_024;

/// Both are zero if this node has no replica of the keys.
#[derive(Default)]
pub struct KeysSize {
    /// Including history. A busy store stays near its limit, because it compacts only as much as it must.
    pub bytes: u64,
    /// Current keys and leases, which compaction cannot free.
    pub live_bytes: u64,
}

impl Service {
    pub(super) async fn keys_size(&self) -> KeysSize {
        let group = self.router.catalog().internal_group(TopicKind::Keys);
        match group.and_then(|group| self.router.driver().look(group, |view| view.machine.keys().cloned())?) {
            Some(keys) => KeysSize { bytes: keys.bytes() as u64, live_bytes: live_bytes(&keys).await as u64 },
            None => KeysSize::default(),
        }
    }

    /// Runs a key request, and counts it with its duration or its failure.
    pub(super) async fn count_key_request<T>(
        &self,
        operation: KeyOperation,
        request: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, ServiceError> {
        let (metrics, started) = (&self.metrics.keys, Instant::now());
        metrics.requests[operation as usize].add(1);
        let result = request.await;
        match &result {
            Ok(_) => metrics.durations.add(started.elapsed(), 1),
            Err(error) => metrics.failures[error.failure() as usize].add(1),
        }
        result
    }
}

async fn live_bytes(keys: &Keys) -> usize {
    let (all, mut bytes) = (Bytes::from_static(&[0]), keys.leases().count() * LEASE_BYTES);
    let mut request =
        RangeRequest { key: all.clone(), range_end: all, limit: KEYS_PER_TURN, ..RangeRequest::default() };
    loop {
        let Ok(page) = keys.range(&request) else { return keys.bytes() };
        bytes += page.kvs.iter().map(|it| KEY_BYTES + it.key.len() + it.value.len()).sum::<usize>();
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return bytes };
        request.key = [&last.key[..], &[0]].concat().into();
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::metrics::{Counter, Failure};
    use crate::server::service::KeysAt;
    use crate::server::stub::serving::ServingNode;
    use crate::state::keys::{TxnOperation, TxnRequest};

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
        let Ok(KeysAt::Here(keys)) = stub.service.keys(false).await else { panic!("they are here") };
        keys.grant(1, 60).await.unwrap();
        for key in 0..=KEYS_PER_TURN {
            keys.transact(put(key)).await.unwrap();
        }
        let without_history = keys.local().bytes() as u64;
        keys.transact(put(0)).await.unwrap();
        let size = stub.service.keys_size().await;
        assert_eq!((size.live_bytes, size.bytes), (without_history, without_history + 46));

        keys.range(&RangeRequest::default()).await.unwrap();
        keys.transact(TxnRequest::default()).await.unwrap();
        keys.renew(1).await.unwrap();
        keys.revoke(2).await.unwrap_err();
        let metrics = &stub.metrics.keys;
        assert_eq!(metrics.requests.each_ref().map(Counter::get), [2, 1_026, 3]);
        assert_eq!(metrics.failures[Failure::Refused as usize].get(), 1);
        assert_eq!(metrics.durations.get().1.iter().sum::<u64>(), 1_030);
    }
}
