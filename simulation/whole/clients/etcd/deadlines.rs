//! Deadlines and retries that imitate etcd's Go client, and a client that detects writes applied twice.

use super::super::{stubs, Client};
use super::call;
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{kv_client::KvClient, PutRequest, RangeRequest};
use bytes::Bytes;
use madsim::time::{timeout, Instant};
use rand::Rng;
use std::future::Future;
use std::time::Duration;
use tonic::{Code, Request, Response, Status};

/// About as long as a write takes, so that deadlines pass at each of its steps.
fn short_timeout(client: &mut Client) -> Duration {
    Duration::from_millis(client.rng.gen_range(11..60))
}

/// Now and then a short one.
pub fn draw_timeout(client: &mut Client) -> Duration {
    match client.rng.gen_bool(0.03) {
        true => short_timeout(client),
        false => client.wait_max(),
    }
}

/// Sends a request with a deadline. While time is left, it resends any request after `DEADLINE_EXCEEDED` or `CANCELLED`.
pub async fn send<T: Clone, R, F: Future<Output = Result<Response<R>, Status>>>(
    within: Duration,
    message: T,
    call: impl Fn(Request<T>) -> F,
) -> Result<Response<R>, Status> {
    let deadline = Instant::now() + within;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Status::deadline_exceeded("no time left"));
        }
        let mut request = Request::new(message.clone());
        // Rounded up, as gRPC's libraries do.
        request.set_timeout(Duration::from_millis(left.as_nanos().div_ceil(1_000_000) as u64));
        match timeout(left, call(request)).await {
            Ok(Err(status)) if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) => {}
            Ok(answer) => return answer,
            Err(_) => return Err(Status::deadline_exceeded("no time left")),
        }
    }
}

/// Puts a few new keys once each, with short deadlines. None may have a second version.
pub async fn put_once(client: &mut Client) {
    let number = client.shared.payloads(1);
    for key in 0..4 {
        let (node, within) = (client.node(), short_timeout(client));
        let put = PutRequest { key: format!("once/{number}/{key}").into(), ..PutRequest::default() };
        client.began("operation.etcd-put", &[node.into()]);
        let _ = send(within, put, |request| async move { stubs::keys(node).put(request).await }).await;
    }
    client.pause().await;
    let [key, range_end] = ['/', '0'].map(|last| Bytes::from(format!("once/{number}{last}")));
    let request = RangeRequest { key, range_end, ..RangeRequest::default() };
    let found = call!(read client, KvClient.range(request)).and_then(Result::ok);
    for key in found.into_iter().flat_map(|found| found.kvs) {
        client.expect(rule::AS_MODELLED, key.version == 1, || format!("has put {key:?} once"));
    }
}
