//! Reads ranges of keys for the web page: from the local replica, or from another node, which sends no values unless asked.
//!
//! The service authorizes each range, here or there. Reads may be stale.

use balsa_access::Kind;
use balsa_common::wire::etcd::etcdserverpb::kv_client::KvClient;
use balsa_server::hop::{Hop, LISTING_BYTES_MAX};
use balsa_server::service::{KeysAt, KeysSnapshot, Service};
use balsa_state::keys::{RangeRequest, RangeResponse};
use bytes::Bytes;
use percent_encoding::{percent_encode, NON_ALPHANUMERIC};
use std::future::Future;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

/// How much of a value a list has.
const PREVIEW_BYTES: usize = 200;
const LISTING_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) enum KeySource {
    Here(KeysSnapshot),
    There(Box<Hop>),
}

impl KeySource {
    pub async fn find(service: &Service) -> Result<KeySource, Status> {
        service.access().admit(Kind::Keys)?;
        // The first key request creates the internal topic, and looking must not change anything.
        if !service.monitoring().has_keys() {
            return Err(Status::not_found("There are no keys yet."));
        }
        let hop = match service.keys().locate_keys(false).await? {
            KeysAt::Here(keys) => match keys.substitute() {
                Some(hop) => hop,
                None => return Ok(KeySource::Here(keys.snapshot().await)),
            },
            KeysAt::There(hop) => hop,
        };
        Ok(KeySource::There(Box::new(hop.for_read())))
    }

    /// Whether a read with `keys_only` returns values too.
    pub fn has_values(&self) -> bool {
        matches!(self, KeySource::Here(_))
    }

    pub async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        match self {
            KeySource::Here(keys) => Ok(keys.range(request).await?),
            KeySource::There(hop) => Ok(hop.call(request, forward).await???.into_inner()),
        }
    }
}

/// The inner error is the other node's refusal. etcd's errors have no details, so a hop would report them as a lost connection.
async fn forward(
    channel: Channel,
    request: Request<RangeRequest>,
) -> Result<Result<Response<RangeResponse>, Status>, Status> {
    const REFUSALS: [Code; 3] = [Code::OutOfRange, Code::PermissionDenied, Code::ResourceExhausted];
    let mut client = KvClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX);
    match client.range(request).await {
        Err(status) if !REFUSALS.contains(&status.code()) => Err(status),
        response => Ok(response),
    }
}

/// A request for the keys of a half-open range. An `end` of one zero byte is no end.
pub(super) fn keys_between(start: &Bytes, end: &Bytes) -> RangeRequest {
    RangeRequest {
        key: start.clone(),
        range_end: end.clone(),
        keys_only: true,
        serializable: true,
        ..RangeRequest::default()
    }
}

/// The lowest key above this one.
pub(super) fn after(key: &[u8]) -> Bytes {
    [key, &[0][..]].concat().into()
}

/// Bytes for JSON and for URLs.
pub(super) fn encoded(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

pub(super) fn preview(value: &[u8]) -> String {
    encoded(&value[..value.len().min(PREVIEW_BYTES)])
}

pub(super) async fn in_time<T>(listing: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let listed = tokio::time::timeout(LISTING_TIMEOUT, listing).await;
    listed.map_err(|_| Status::deadline_exceeded("Listing the keys took too long. Try a longer prefix."))?
}
