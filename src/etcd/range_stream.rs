//! Streams a range at one revision. Each part is read when the client has taken the earlier ones.

use super::errors::to_status;
use super::{header, outlet};
use balsa_common::limits::{KEYS_INLINE_VISITS_MAX, READ_RESPONSE_BYTES_MAX};
use balsa_common::results::KeysRejection;
use balsa_common::wire::etcd::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_server::service::{LocalKeys, Service};
use balsa_state::keys::{KeyRange, Keys};
use bytes::Bytes;
use futures::stream::BoxStream;
use prost::Message;
use tonic::Status;

/// The last part has everything that is not a key.
pub(super) async fn stream(
    keys: &LocalKeys,
    request: RangeRequest,
) -> Result<BoxStream<'static, Result<RangeStreamResponse, Status>>, Status> {
    let refused = |rejection: KeysRejection| to_status(rejection.into());
    let known = keys.for_stream(&request).await.map_err(to_status)?;
    let (header, revision) = (header(keys, None, known.revision()), known.readable(request.revision).map_err(refused)?);
    let worker = (known.read_cost(&request) > KEYS_INLINE_VISITS_MAX).then(|| keys.service().clone());
    Ok(outlet::stream(false, move |outlet| async move {
        let mut rest = KeyRange::new(&request.key, &request.range_end);
        let (keys, range) = (known.clone(), rest.clone());
        let count = compute(worker.as_ref(), move || keys.count(&range, revision)).await?;
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(count);
        let (mut left, more) = if request.count_only { (0, false) } else { (limit.min(count), limit < count) };
        loop {
            let (keys, range) = (known.clone(), rest.clone());
            let kvs = compute(worker.as_ref(), move || part(&keys, &range, revision, left, request.keys_only)).await?;
            left -= kvs.len();
            let Some(last) = kvs.last().filter(|_| left > 0) else {
                let last = RangeResponse { header, kvs, more, count: count as i64 };
                return outlet.send(RangeStreamResponse { range_response: Some(last) }).await;
            };
            rest.start = [&last.key[..], &[0]].concat().into();
            let range_response = Some(RangeResponse { kvs, ..RangeResponse::default() });
            outlet.send(RangeStreamResponse { range_response }).await?;
        }
    }))
}

async fn compute<T: Send + 'static>(
    worker: Option<&Service>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    match worker {
        Some(service) => service.compute(READ_RESPONSE_BYTES_MAX, work).await.map_err(to_status),
        None => Ok(work()),
    }
}

/// The first keys of a range that fit into one response, and at least one.
fn part(keys: &Keys, range: &KeyRange, revision: Option<i64>, most: usize, keys_only: bool) -> Vec<KeyValue> {
    let (mut kvs, mut bytes) = (Vec::new(), 0);
    for version in keys.at(range, revision).take(most) {
        let version = version.to_wire();
        let version = if keys_only { KeyValue { value: Bytes::new(), ..version } } else { version };
        bytes += version.encoded_len();
        if bytes > READ_RESPONSE_BYTES_MAX && !kvs.is_empty() {
            break;
        }
        kvs.push(version);
    }
    kvs
}
