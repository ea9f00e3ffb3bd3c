//! etcd's Election service. The first candidate in the queue is the leader, and publishes a value.

use super::errors::{to_status, NO_LEADER, STOPPED};
use super::feed::Feed;
use super::kv::only_if;
use super::queue::{created_at, delete, Queue};
use super::recent_leaders::RecentLeaders;
use super::watch::{requires_leader, LEADERLESS};
use super::{header, EtcdService};
use balsa_common::limits::KEYS_INLINE_VISITS_MAX;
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
use std::sync::Arc;
use tokio::task::yield_now;
use tokio::time::{sleep, Instant};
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
        queue.wait(&keys, Feed::subscribe(&self.feed, &keys), &place).await?;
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
        let (requires_leader, leaders) = (requires_leader(&request), self.leaders.clone());
        let queue = Queue::new(&request.into_inner().name);
        let keys = self.keys().await?;
        queue.permit(&keys).map_err(to_status)?;
        let newest = keys.newest().await.map_err(to_status)?;
        let last = leaders.at(&queue, &newest, newest.revision());
        let is_due = last.is_some();
        let observing = Observing { queue, seen: newest.revision(), last, is_due, keys, leaders, requires_leader };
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
    /// The client has yet to be sent `last`.
    is_due: bool,
    leaders: Arc<RecentLeaders>,
    requires_leader: bool,
}

impl Observing {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        let (mut view, mut leaderless_since) = (self.keys.follow(), None::<Instant>);
        loop {
            if !self.is_due {
                self.look().await;
            }
            self.queue.permit(&self.keys).map_err(to_status)?;
            if std::mem::take(&mut self.is_due) {
                return Ok(LeaderResponse { header: header(&self.keys, None, self.seen), kv: self.last.clone() });
            }
            if self.keys.is_paused() {
                return Err(STOPPED.into());
            }
            leaderless_since = leaderless_since.or(Some(Instant::now())).filter(|_| !self.keys.follows_leader());
            if self.requires_leader && leaderless_since.is_some_and(|since| since.elapsed() >= LEADERLESS) {
                return Err(NO_LEADER.into());
            }
            tokio::select! {
                biased;
                changed = view.changed() => changed.map_err(|_| Status::from(STOPPED))?,
                () = self.keys.service().stopped() => return Err(STOPPED.into()),
                _ = self.keys.service().access().refused(|| self.queue.permit(&self.keys)) => {}
                () = sleep(LEADERLESS) => {} // a replica that stalls publishes no view
            }
        }
    }

    /// Goes through the new revisions, until one has a leader to send. While there is one, only its own key matters,
    /// because new candidates queue behind it.
    async fn look(&mut self) {
        let keys = self.keys.local();
        if self.last.as_ref().is_some_and(|last| keys.get(&last.key).as_ref() == Some(last)) {
            self.seen = self.seen.max(keys.revision());
            return;
        }
        // If some revisions are compacted, the first one that is kept has to do.
        if self.seen + 1 < keys.compacted() && self.look_at(&keys, keys.compacted()).await {
            return;
        }
        for (visits, change) in (1..).zip(keys.changes_from(self.seen + 1)) {
            let matters = self.last.as_ref().map_or(self.queue.has(change.key()), |last| last.key == change.key());
            if matters && change.mod_revision() > self.seen && self.look_at(&keys, change.mod_revision()).await {
                return;
            }
            if visits % KEYS_INLINE_VISITS_MAX == 0 {
                yield_now().await;
            }
        }
        self.seen = self.seen.max(keys.revision());
    }

    /// Returns whether a response is due.
    async fn look_at(&mut self, keys: &Keys, revision: i64) -> bool {
        yield_now().await;
        let first = self.leaders.at(&self.queue, keys, revision);
        (self.is_due, self.seen) = (first.is_some() && first != self.last, revision);
        self.last = first;
        self.is_due
    }
}
