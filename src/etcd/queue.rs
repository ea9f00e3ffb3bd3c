//! The wait queues behind locks and elections. The first waiter holds the lock, or leads.
//!
//! Each waiter has a key under the queue's prefix, attached to a lease so that a dead client leaves the queue. Waiters
//! are ordered by create revision. etcd's client-side locks use the same scheme, and share these queues.

use super::errors::{is_lease_not_found, to_status, EtcdError, LEASE_NOT_FOUND, NO_LEADER, STOPPED};
use super::feed::Subscription;
use super::kv::only_if;
use super::watch::LEADERLESS;
use balsa_access::{behind, Operation};
use balsa_common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_server::rpc::errors::in_other_words;
use balsa_server::service::{LocalKeys, ServiceError};
use balsa_state::keys::{KeyRange, Keys};
use bytes::Bytes;
use tokio::time::Instant;
use tonic::{Code, Status};

/// The lease of somebody who brings none.
const SECONDS: i64 = 60;
const LOST: EtcdError =
    EtcdError(Code::Aborted, "the lease expired or was revoked while waiting for the lock or election");

/// A waiter's watches on the feed.
const OWN_KEY: i64 = 0;
const PREDECESSOR: i64 = 1;

pub(super) struct Queue {
    prefix: Bytes,
}

/// A place in a queue.
pub(super) struct Ticket {
    pub key: Bytes,
    pub lease: i64,
    /// The key's create revision: the holder's token.
    pub revision: i64,
    /// The revision at which it was taken, or taken again.
    taken: i64,
    pub answer: TxnResponse,
}

/// Removes a waiter's key when its client disconnects, unless the client has retried, possibly on another node.
struct Waiting {
    keys: LocalKeys,
    /// The key, and the revision at which it was taken.
    place: Option<(Bytes, i64)>,
}

impl Queue {
    pub fn new(name: &[u8]) -> Queue {
        Queue { prefix: [name, b"/"].concat().into() }
    }

    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    fn end(&self) -> Bytes {
        behind(&self.prefix).expect("it ends with a slash")
    }

    /// A caller that stands in a queue, or looks at it, learns who else does.
    pub fn permit(&self, keys: &LocalKeys) -> Result<(), ServiceError> {
        keys.service().access().permit_keys(Operation::Read, &self.prefix, &self.end())
    }

    /// Takes a place, or the one that this lease has already.
    pub async fn enter(&self, keys: &LocalKeys, lease: i64, value: &Bytes) -> Result<Ticket, Status> {
        self.permit(keys).map_err(to_status)?;
        let lease = match lease {
            0 => {
                let id = keys.service().keys().new_lease_id();
                keys.grant(id, SECONDS).await.map_err(to_status)?;
                id
            }
            lease => lease,
        };
        let key: Bytes = [&self.prefix[..], format!("{lease:x}").as_bytes()].concat().into();
        let put = PutRequest { key: key.clone(), value: value.clone(), lease, ..PutRequest::default() };
        let present = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let again = [Request::RequestRange(present), Request::RequestPut(put.clone())];
        let failure = again.map(|request| RequestOp { request: Some(request) }).into();
        let request = TxnRequest { failure, ..only_if(vec![created_at(&key, 0)], Request::RequestPut(put)) };
        let answer = keys.transact(request).await.map_err(|error| match is_lease_not_found(&error) {
            // etcd asks itself here, and passes the words on without their code.
            true => in_other_words(&error, Code::Unknown, Status::from(LEASE_NOT_FOUND).message().to_owned()),
            false => to_status(error),
        })?;
        let present = answer.responses.first().and_then(|done| match &done.response {
            Some(Response::ResponseRange(range)) => range.kvs.first(),
            _ => None,
        });
        let taken = answer.header.as_ref().map_or(0, |header| header.revision);
        let revision = present.map_or(taken, |present| present.create_revision);
        Ok(Ticket { key, lease, revision, taken, answer })
    }

    /// Completes when this waiter is first in the queue. A client that cancels loses its position; one that this node
    /// can no longer serve keeps it. A waiter wakes only for its own key and its predecessor's.
    pub async fn wait(&self, keys: &LocalKeys, mut feed: Subscription, place: &Ticket) -> Result<(), Status> {
        let mut waiting = Waiting { keys: keys.clone(), place: Some((place.key.clone(), place.taken)) };
        let only = |key: &Bytes| KeyRange::new(key, &Bytes::new());
        feed.watch(OWN_KEY, &only(&place.key), &keys.local());
        let (mut leader_changes, mut leaderless_since) = (feed.leader_changes(), None::<Instant>);
        let mut predecessor: Option<KeyValue> = None;
        loop {
            let known = keys.local();
            self.permit(keys).map_err(to_status)?;
            let has_left = |key: &Bytes, created: i64| known.get(key).is_none_or(|now| now.create_revision != created);
            if has_left(&place.key, place.revision) {
                waiting.place = None;
                return Err(LOST.into());
            }
            if let Some(left) = predecessor.take_if(|it| has_left(&it.key, it.create_revision)) {
                feed.forget(PREDECESSOR, &only(&left.key));
            }
            if predecessor.is_none() {
                if self.first(&known, None).is_none_or(|first| first.create_revision >= place.revision) {
                    waiting.place = None;
                    return Ok(());
                }
                let before = self.last_before(&known, place.revision).ok_or(STOPPED)?;
                feed.watch(PREDECESSOR, &only(&before.key), &known);
                predecessor = Some(before);
                continue; // it may have left before it was watched
            }
            drop(known);
            leaderless_since = leaderless_since.or(Some(Instant::now())).filter(|_| !keys.follows_leader());
            let gives_up = leaderless_since.map(|since| since + LEADERLESS);
            let unable = tokio::select! {
                biased;
                () = async {}, if keys.is_paused() => Some(STOPPED),
                news = feed.news.recv() => (news.is_none() && feed.come_back().is_none()).then_some(STOPPED),
                () = keys.service().stopped() => Some(STOPPED),
                _ = keys.service().access().refused(|| self.permit(keys)) => None,
                () = tokio::time::sleep_until(gives_up.unwrap_or_else(Instant::now)), if gives_up.is_some() => {
                    (!keys.follows_leader()).then_some(NO_LEADER)
                }
                _ = leader_changes.changed() => None,
            };
            if let Some(error) = unable {
                waiting.place = None;
                return Err(error.into());
            }
        }
    }

    /// Who stands first, as of a revision.
    pub fn first(&self, keys: &Keys, revision: Option<i64>) -> Option<KeyValue> {
        let request = RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end(),
            revision: revision.unwrap_or(0),
            sort_target: SortTarget::Create as i32,
            sort_order: SortOrder::Ascend as i32,
            limit: 1,
            ..RangeRequest::default()
        };
        keys.range(&request).ok()?.kvs.pop()
    }

    fn last_before(&self, keys: &Keys, revision: i64) -> Option<KeyValue> {
        let request = RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end(),
            max_create_revision: revision - 1,
            sort_target: SortTarget::Create as i32,
            sort_order: SortOrder::Descend as i32,
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        keys.range(&request).ok()?.kvs.pop()
    }

    /// Whether a key belongs to the queue.
    pub fn has(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let Some((key, taken)) = self.place.take() else { return };
        let keys = self.keys.clone();
        let (target, given) = (CompareTarget::Mod as i32, Some(TargetUnion::ModRevision(taken)));
        let compare = vec![Compare { target, target_union: given, ..created_at(&key, 0) }];
        tokio::spawn(async move { delete(&keys, key, compare).await });
    }
}

/// Holds if a key was created at this revision; zero: if it is not there.
pub(super) fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        target: CompareTarget::Create as i32,
        result: CompareResult::Equal as i32,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

/// Deletes one key.
pub(super) async fn delete(keys: &LocalKeys, key: Bytes, compare: Vec<Compare>) -> Result<TxnResponse, Status> {
    let delete = Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() });
    keys.transact(only_if(compare, delete)).await.map_err(to_status)
}
