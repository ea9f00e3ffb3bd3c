//! etcd's v3 API, with one file per service.
//!
//! Handlers decode, call the [`Service`], and encode. Validation, error codes and error texts match etcd's, because
//! clients compare them. A node without a replica of the keys forwards requests unchanged (`entrance`). `gateway`
//! serves the same API as JSON over HTTP. This crate imports no other protocol.

mod auth;
mod backup;
mod bolt;
mod checks;
mod cluster;
mod election;
mod entrance;
mod errors;
mod feed;
#[cfg(not(madsim))]
mod gateway;
mod kv;
#[cfg(not(madsim))]
mod large;
mod lease;
mod lock;
mod maintenance;
mod outlet;
mod queue;
mod range_stream;
mod recent_leaders;
#[cfg(all(test, not(madsim)))]
mod tests;
mod watch;

pub use entrance::Etcd;
#[cfg(not(madsim))]
pub use gateway::Gateway;

use balsa_common::wire::etcd::etcdserverpb::ResponseHeader;
use balsa_server::service::{KeysAt, LocalKeys, Reserved, Service};
use errors::{to_status, NO_LEADER};
use feed::Feed;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tonic::{Response, Status};

/// The release of etcd whose features are here.
pub const VERSION: &str = "3.7.0";

/// Answers the calls of all of etcd's services, for one request.
#[derive(Clone)]
pub struct EtcdService {
    service: Service,
    /// Of the keys that are here now, if anybody watches them.
    feed: Arc<Mutex<Weak<Feed>>>,
    leaders: Arc<recent_leaders::RecentLeaders>,
}

impl EtcdService {
    /// The local replica of the keys. A node without one has forwarded the request before this point.
    async fn keys(&self) -> Result<LocalKeys, Status> {
        match self.service.keys().locate_keys(true).await.map_err(to_status)? {
            KeysAt::Here(keys) => Ok(keys),
            KeysAt::There(..) => Err(NO_LEADER.into()),
        }
    }
}

/// Simulated messages are not encoded, and need no memory for that.
#[cfg_attr(madsim, allow(unused_mut))]
fn respond<T>(reserved: Reserved<T>) -> Response<T> {
    let mut response = Response::new(reserved.response);
    #[cfg(not(madsim))]
    if let Some(memory) = reserved.memory {
        response.extensions_mut().insert(balsa_server::rpc::metering::ReservedResponse(Arc::new(memory)));
    }
    response
}

/// A header, with the revision that the state machine put into it, or this one.
fn header(keys: &LocalKeys, said: Option<ResponseHeader>, revision: i64) -> Option<ResponseHeader> {
    let revision = said.map(|said| said.revision).filter(|revision| *revision != 0).unwrap_or(revision);
    header_of(keys.service(), revision, keys.reported_term().0)
}

/// The same of a node that need not have the keys.
fn header_of(service: &Service, revision: i64, raft_term: u64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: service.keys().cluster_number(),
        member_id: service.node().0.into(),
        revision,
        raft_term,
    })
}

/// Divides messages into parts of at most so many bytes; a larger one is a part by itself. Returns the last part separately.
fn divide<M: prost::Message>(messages: Vec<M>, bytes_max: usize) -> (Vec<Vec<M>>, Vec<M>) {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for message in messages {
        let added = message.encoded_len();
        if bytes + added > bytes_max && !part.is_empty() {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += added;
        part.push(message);
    }
    (parts, part)
}
