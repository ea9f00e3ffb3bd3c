//! Reads the responses and errors of `balsa.v1` in tests.

use balsa_common::wire::{self, Reason};
use balsa_server::rpc::Reply;
use balsa_server::stub::at_once;
use prost::Message;
use std::future::Future;
use tonic::Status;

pub fn leader(node: u32, term: u64) -> Option<wire::Leader> {
    Some(wire::Leader { node, term, address: format!("127.0.0.{node}:1") })
}

pub fn detail(status: &Status) -> wire::ErrorDetail {
    let details = wire::RpcStatus::decode(status.details()).expect("it has details").details;
    wire::ErrorDetail::decode(details[0].value.clone()).expect("they can be read")
}

/// The answer to a call that waits for nothing.
pub async fn answer<T>(call: impl Future<Output = Reply<T>>) -> T {
    at_once(call).await.expect("it is answered").into_inner()
}

pub async fn failure<T>(call: impl Future<Output = Reply<T>>) -> Status {
    at_once(call).await.err().expect("it fails")
}

/// Why a call did not happen, with what was wanted and its limit.
pub async fn refusal<T>(call: impl Future<Output = Reply<T>>) -> (Reason, u64, u64) {
    let status = failure(call).await;
    let detail = detail(&status);
    assert_eq!(detail.outcome(), wire::Outcome::DidNotHappen, "{status:?}");
    (detail.reason(), detail.wanted, detail.limit)
}

/// The same for a refusal that is told by its words.
pub async fn assert_refused<T>(call: impl Future<Output = Reply<T>>, reason: Reason, words: &str) {
    let status = failure(call).await;
    assert!(detail(&status).reason() == reason && status.message().contains(words), "{words:?} is not in {status:?}");
}
