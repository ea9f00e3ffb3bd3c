//! etcd's Election service. The first candidate in the queue is the leader, and publishes a value.

use super::errors::{to_status, STOPPED};
use super::kv::only_if;
use super::queue::{created_at, delete, Queue};
use super::{header, EtcdService};
use balsa_common::wire::etcd::etcdserverpb::{request_op::Request as Operation, PutRequest};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_common::wire::etcd::v3electionpb::{
    election_server::Election, CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
    ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
};
use balsa_server::rpc::errors::in_other_words;
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, LocalKeys};
use balsa_state::keys::Keys;
use futures::stream::{self, BoxStream, StreamExt};
use std::collections::VecDeque;
use tonic::{Code, Request, Response, Status};

/// What clients are told who name no leader's key.
fn missing_leader() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

/// In etcd's words, with details for those who read them.
fn refused(text: &str) -> Status {
    in_other_words(&Cause::Invalid(text.to_owned()).into(), Code::Unknown, format!("election: {text}"))
}

impl Election for EtcdService {
    async fn campaign(&self, request: Request<CampaignRequest>) -> Reply<CampaignResponse> {
        let CampaignRequest { name, lease, value } = request.into_inner();
        let (keys, queue) = (self.keys().await?, Queue::new(&name));
        let place = queue.enter(&keys, lease, &value).await?;
        let leader = LeaderKey { name, key: place.key.clone(), rev: place.revision, lease: place.lease };
        queue.wait(&keys, &place).await?;
        let header = header(&keys, place.answer.header, 0);
        Ok(Response::new(CampaignResponse { header, leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Reply<ProclaimResponse> {
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(missing_leader)?;
        let keys = self.keys().await?;
        let compare = vec![created_at(&leader.key, leader.rev)];
        let put = PutRequest { key: leader.key, value, lease: leader.lease, ..PutRequest::default() };
        let answer = keys.transact(only_if(compare, Operation::RequestPut(put))).await.map_err(to_status)?;
        if !answer.succeeded {
            return Err(refused("not leader"));
        }
        Ok(Response::new(ProclaimResponse { header: header(&keys, answer.header, 0) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Reply<LeaderResponse> {
        let queue = Queue::new(&request.into_inner().name);
        let keys = self.keys().await?;
        queue.permit(&keys).map_err(to_status)?;
        let newest = keys.newest().await.map_err(to_status)?;
        let first = queue.first(&newest, None).ok_or_else(|| refused("no leader"))?;
        Ok(Response::new(LeaderResponse { header: header(&keys, None, newest.revision()), kv: Some(first) }))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(&self, request: Request<LeaderRequest>) -> Reply<Self::ObserveStream> {
        let queue = Queue::new(&request.into_inner().name);
        let keys = self.keys().await?;
        queue.permit(&keys).map_err(to_status)?;
        let newest = keys.newest().await.map_err(to_status)?;
        let last = queue.first(&newest, None);
        let due = last.iter().map(|first| (newest.revision(), first.clone())).collect();
        let observing = Observing { queue, seen: newest.revision(), last, due, keys };
        let answers = stream::try_unfold(observing, |mut observing| async move {
            let answer = observing.next().await?;
            Ok(Some((answer, observing)))
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Reply<ResignResponse> {
        let LeaderKey { key, rev, .. } = request.into_inner().leader.ok_or_else(missing_leader)?;
        let keys = self.keys().await?;
        let compare = vec![created_at(&key, rev)];
        let answer = delete(&keys, key, compare).await?;
        Ok(Response::new(ResignResponse { header: header(&keys, answer.header, 0) }))
    }
}

/// Tells who leads and what they say, each time that it changes.
struct Observing {
    keys: LocalKeys,
    queue: Queue,
    /// Through which revision it has looked.
    seen: i64,
    last: Option<KeyValue>,
    due: VecDeque<(i64, KeyValue)>,
}

impl Observing {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        let mut view = self.keys.follow();
        loop {
            self.queue.permit(&self.keys).map_err(to_status)?;
            if let Some((revision, leader)) = self.due.pop_front() {
                return Ok(LeaderResponse { header: header(&self.keys, None, revision), kv: Some(leader) });
            }
            self.look();
            if !self.due.is_empty() {
                continue;
            }
            if self.keys.is_paused() {
                return Err(STOPPED.into());
            }
            tokio::select! {
                biased;
                changed = view.changed() => changed.map_err(|_| Status::from(STOPPED))?,
                () = self.keys.service().stopped() => return Err(STOPPED.into()),
                _ = self.keys.service().access().refused(|| self.queue.permit(&self.keys)) => {}
            }
        }
    }

    /// Goes through what has changed, revision by revision.
    fn look(&mut self) {
        let keys = self.keys.local();
        if self.seen + 1 < keys.compacted() {
            // Some of it is forgotten: how it stood at the first revision that is kept has to do.
            self.look_at(&keys, keys.compacted());
            self.seen = keys.compacted();
        }
        let changes = keys.changes_from(self.seen + 1).filter(|change| self.queue.has(change.key()));
        let mut revisions: Vec<i64> = changes.map(|change| change.mod_revision()).collect();
        revisions.dedup();
        revisions.into_iter().for_each(|revision| self.look_at(&keys, revision));
        self.seen = self.seen.max(keys.revision());
    }

    fn look_at(&mut self, keys: &Keys, revision: i64) {
        let first = self.queue.first(keys, Some(revision));
        if first != self.last {
            self.due.extend(first.clone().map(|first| (revision, first)));
        }
        self.last = first;
    }
}
