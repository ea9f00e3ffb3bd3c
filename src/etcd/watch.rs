//! etcd's Watch service. A stream carries any number of watches, and each gets every change to its keys once and in
//! order.
//!
//! One task serves a stream, and tracks each watch's first undelivered revision. New changes come from the
//! [`feed`](super::feed); the stream reads older ones itself. A client that stops reading blocks only its own stream,
//! which resumes later. The client is notified if the missed revisions were compacted, unless the keys prove that
//! none concerned it. A blocked stream keeps old versions in memory, so it is closed after a minute if the keys are large.
//!
//! While the task waits for work, the feed has its watches, and sends them small responses itself (`resting`).

mod resting;
mod watcher;

pub(crate) use resting::{Responses, Resting};

use super::errors::{to_status, COMPACTED, NO_LEADER, STALLED, STOPPED};
use super::feed::{Feed, News, Subscription};
use super::outlet::STALL_MAX;
use super::{header, EtcdService};
use balsa_access::Operation;
use balsa_budget::{Reservation, SMALL_CLAIM_BYTES};
use balsa_common::limits::{KEYS_BYTES_MAX, KEYS_INLINE_VISITS_MAX, REQUEST_BYTES_MAX};
use balsa_common::wire::etcd::etcdserverpb::{
    watch_create_request::FilterType, watch_request::RequestUnion, watch_server::Watch, ResponseHeader,
    WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use balsa_server::rpc::streaming::{self, Outgoing};
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, LocalKeys, Reserved, ResponseSize, ServiceError};
use balsa_state::keys::{Change, KeyRange, Keys};
use bytes::Bytes;
use futures::stream::{once, select_all, unfold, BoxStream, SelectAll, StreamExt};
use prost::Message;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};
use watcher::{Collected, Watcher};

/// Answers that wait for the client before the stream waits.
const ANSWERS_QUEUED_MAX: usize = 16;
/// What a watch takes in its stream and in the feed, apart from its keys.
const WATCH_BYTES: usize = 512;
const FRAGMENT_BYTES: usize = 1 << 20;
/// A response with more events waits until the stream's queue is empty.
const QUEUED_EVENTS_MAX: usize = 16;
/// How often a watch that asked for it is told how far it is, while nothing happens. Kubernetes resumes watches of quiet
/// resources from there, and its tools have etcd tell it as often.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// How long there may be no leader before a stream ends that asked for one.
pub(super) const LEADERLESS: Duration = Duration::from_secs(3);
/// Names no watch.
const NONE: i64 = -1;
/// What clients send to be told when there is no leader.
const REQUIRE_LEADER: (&str, &str) = ("hasleader", "true");

/// A stream of watches.
struct Watching {
    keys: LocalKeys,
    feed: Subscription,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    answers: Answers,
    requires_leader: bool,
}

type Answer = Result<Arc<Outgoing<WatchResponse>>, Status>;
type Answers = mpsc::Sender<Answer>;

/// What a stream must react to.
enum Signal {
    /// `None` if the feed has left the stream out.
    News(Option<News>),
    Request(WatchRequest),
    PermissionsChanged,
    /// The leader may have gone or come, or a time has passed.
    Check,
    ClientGone,
    NodeStopped,
}

/// The client is gone, or the stream has to end with this error.
struct Ended(Option<Status>);

pub(super) fn requires_leader<T>(request: &Request<T>) -> bool {
    let (name, value) = REQUIRE_LEADER;
    request.metadata().get(name).is_some_and(|given| given == value)
}

impl Watch for EtcdService {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Reply<Self::WatchStream> {
        let requires_leader = requires_leader(&request);
        let keys = self.keys().await?;
        if requires_leader && (keys.is_stalled() || !keys.has_leader().await) {
            return Err(NO_LEADER.into());
        }
        keys.recent().await; // who watches from now on is told of nothing older
        let (answers, told) = mpsc::channel(ANSWERS_QUEUED_MAX);
        let feed = Feed::subscribe(&self.feed, &keys);
        let watching = Watching { keys, feed, watchers: BTreeMap::new(), next_id: 0, answers, requires_leader };
        tokio::spawn(watching.run(request.into_inner()));
        let memory = (self.service.budgets().key_responses.clone(), self.service.account().clone());
        Ok(streaming::respond_reserved(ReceiverStream::new(told).boxed(), Some(memory)))
    }
}

impl Watching {
    async fn run(self, requests: Streaming<WatchRequest>) {
        let answers = self.answers.clone();
        // The error may wait for the client, so all clones of the keys are dropped first.
        let Ended(Some(status)) = self.serve(requests).await else { return };
        let _ = answers.send(Err(status)).await;
    }

    /// Each source is polled only when it is ready, so none adds to the cost of delivering a change.
    fn signals(&self, requests: Streaming<WatchRequest>) -> SelectAll<BoxStream<'static, Signal>> {
        let (answers, service) = (self.answers.clone(), self.keys.service().clone());
        let permissions = unfold(service.access().access_changes(), |mut changes| async move {
            changes.changed().await.ok().map(|()| (Signal::PermissionsChanged, changes))
        });
        let leader = unfold(self.requires_leader.then(|| self.feed.leader_changes()), |changes| async move {
            let mut changes = changes?;
            changes.changed().await.ok().map(|()| (Signal::Check, Some(changes)))
        });
        select_all([
            leader.boxed(),
            // A client that has closed its sending side still receives events.
            requests.map(|request| request.map_or(Signal::ClientGone, Signal::Request)).boxed(),
            once(async move { answers.closed().await }).map(|()| Signal::ClientGone).boxed(),
            once(async move { service.stopped().await }).map(|()| Signal::NodeStopped).boxed(),
            permissions.boxed(),
        ])
    }

    async fn serve(mut self, requests: Streaming<WatchRequest>) -> Ended {
        let mut signals = self.signals(requests);
        let mut progress = Instant::now() + PROGRESS_EVERY;
        let mut timer = pin!(tokio::time::sleep_until(progress));
        let mut leaderless_since: Option<Instant> = None;
        loop {
            let leaderless = leaderless_since.filter(|_| self.requires_leader).map(|since| since + LEADERLESS);
            let wakes = leaderless.map_or(progress, |at| at.min(progress));
            if timer.deadline() != wakes {
                timer.as_mut().reset(wakes);
            }
            self.rest();
            let signal = tokio::select! {
                biased;
                Some(signal) = signals.next() => signal,
                news = self.feed.news.recv() => Signal::News(news),
                () = &mut timer => Signal::Check,
            };
            self.wake();
            let step = match signal {
                Signal::News(Some(news)) => self.tell(&news).await,
                Signal::News(None) => self.read_missed().await.map(drop),
                Signal::Request(request) => self.asked(request).await,
                Signal::PermissionsChanged => self.judge_all().await,
                Signal::Check => Ok(()),
                Signal::ClientGone => Err(Ended(None)),
                Signal::NodeStopped => Err(Ended(Some(STOPPED.into()))),
            };
            let now = Instant::now();
            leaderless_since = if self.keys.follows_leader() { None } else { leaderless_since.or(Some(now)) };
            let step = match step {
                Ok(()) if leaderless.is_some_and(|at| now >= at) && leaderless_since.is_some() => {
                    Err(Ended(Some(NO_LEADER.into())))
                }
                Ok(()) if now >= progress => {
                    progress = now + PROGRESS_EVERY;
                    self.tell_progress().await
                }
                step => step,
            };
            if let Err(ended) = step {
                return ended;
            }
        }
    }

    fn rest(&mut self) {
        let watchers = std::mem::take(&mut self.watchers);
        self.feed.rest(Resting { keys: self.keys.clone(), answers: self.answers.clone(), watchers });
    }

    fn wake(&mut self) {
        self.watchers = self.feed.wake().expect("it has rested").watchers;
    }

    async fn send(&self, answer: WatchResponse) -> Result<(), Ended> {
        self.send_reserved(Outgoing::new(answer, None)).await
    }

    async fn send_reserved(&self, outgoing: Arc<Outgoing<WatchResponse>>) -> Result<(), Ended> {
        let places = if outgoing.message.events.len() > QUEUED_EVENTS_MAX { ANSWERS_QUEUED_MAX } else { 1 };
        self.await_room(places).await?.send(Ok(outgoing));
        Ok(())
    }

    /// Waits until the queue has so many free places, and returns one.
    async fn await_room(&self, places: usize) -> Result<mpsc::Permit<'_, Answer>, Ended> {
        let mut free = match self.answers.try_reserve_many(places) {
            Ok(free) => free,
            Err(_) if self.keys.local().used_bytes() > KEYS_BYTES_MAX as u64 => {
                let free = tokio::time::timeout(STALL_MAX, self.answers.reserve_many(places)).await;
                free.map_err(|_| Ended(Some(STALLED.into())))?.map_err(|_| Ended(None))?
            }
            Err(_) => self.answers.reserve_many(places).await.map_err(|_| Ended(None))?,
        };
        free.next().ok_or(Ended(None))
    }

    /// An answer without events about a watch.
    fn about(&self, watch_id: i64, keys: &Keys) -> WatchResponse {
        let header = header(&self.keys, None, keys.revision());
        WatchResponse { header, watch_id, ..WatchResponse::default() }
    }

    async fn asked(&mut self, request: WatchRequest) -> Result<(), Ended> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })) => match self.forget(watch_id) {
                Some(_) => {
                    let about = self.about(watch_id, &self.keys.local());
                    self.send(WatchResponse { canceled: true, ..about }).await
                }
                None => Ok(()),
            },
            Some(RequestUnion::ProgressRequest(_)) => {
                let keys = self.tell_all().await?;
                let is_level = !self.watchers.is_empty()
                    && self.watchers.values().all(|watcher| watcher.next == keys.revision() + 1);
                match is_level {
                    true => self.send(self.about(NONE, &keys)).await,
                    false => Ok(()),
                }
            }
            None => Ok(()),
        }
    }

    fn forget(&mut self, id: i64) -> Option<Watcher> {
        let watcher = self.watchers.remove(&id)?;
        self.feed.forget(id, &watcher.range);
        Some(watcher)
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Ended> {
        // Copies, because slices would keep the whole request for as long as the watch.
        let first =
            if request.key.is_empty() { Bytes::from_static(&[0]) } else { Bytes::copy_from_slice(&request.key) };
        let range_end = Bytes::copy_from_slice(&request.range_end);
        let range = KeyRange::new(&first, &range_end);
        let refused = match &request {
            request if request.start_revision < 0 => Some(Status::from(COMPACTED).message().to_owned()),
            _ if range.is_empty() => Some("mvcc: watcher range is empty".to_owned()),
            request if self.watchers.contains_key(&request.watch_id) && request.watch_id != 0 => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".to_owned())
            }
            _ => match self.keys.service().access().permit_keys(Operation::Read, &first, &request.range_end) {
                Ok(()) => None,
                Err(refused) => Some(Watching::cancel_reason(refused)?),
            },
        };
        let memory = match refused.map_or_else(|| self.reserve(first.len() + range_end.len()), Err) {
            Ok(memory) => memory,
            Err(cancel_reason) => {
                let about = self.about(NONE, &self.keys.local());
                return self.send(WatchResponse { created: true, canceled: true, cancel_reason, ..about }).await;
            }
        };
        let id = match request.watch_id {
            0 => {
                while self.watchers.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            id => id,
        };
        let keys = self.feed.watch(id, &range, &self.keys.local());
        let filters = |filter: FilterType| request.filters.contains(&(filter as i32));
        let watcher = Watcher {
            range,
            range_end,
            next: if request.start_revision == 0 { keys.revision() + 1 } else { request.start_revision },
            without_puts: filters(FilterType::Noput),
            without_deletions: filters(FilterType::Nodelete),
            with_previous: request.prev_kv,
            in_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_told: false,
            _memory: Arc::new(memory),
        };
        self.watchers.insert(id, watcher);
        self.send(WatchResponse { created: true, ..self.about(id, &keys) }).await?;
        self.notify_watch(id, &keys, None).await
    }

    /// Memory for a new watch, or the reason for cancelling it.
    fn reserve(&self, key_bytes: usize) -> Result<Reservation, String> {
        let service = self.keys.service();
        let memory = service.budgets().watches.take_now(service.account(), WATCH_BYTES + key_bytes);
        memory.map_err(|exhausted| exhausted.to_string())
    }

    /// Whether a watch still has its right. Otherwise it is cancelled.
    async fn judge(&mut self, id: i64) -> Result<bool, Ended> {
        let Some(watcher) = self.watchers.get(&id) else { return Ok(true) };
        let permitted =
            self.keys.service().access().permit_keys(Operation::Read, &watcher.range.start, &watcher.range_end);
        let Err(refused) = permitted else { return Ok(true) };
        self.forget(id);
        let (cancel_reason, about) = (Watching::cancel_reason(refused)?, self.about(id, &self.keys.local()));
        self.send(WatchResponse { canceled: true, cancel_reason, ..about }).await.map(|()| false)
    }

    async fn judge_all(&mut self) -> Result<(), Ended> {
        for id in self.watchers.keys().copied().collect::<Vec<i64>>() {
            self.judge(id).await?;
        }
        Ok(())
    }

    /// A refusal as etcd words it. A stream without a user ends instead: its client opens another with a new token.
    fn cancel_reason(refused: ServiceError) -> Result<String, Ended> {
        let (has_user, status) = (matches!(refused.cause, Cause::Denied { .. }), to_status(refused));
        if !has_user {
            return Err(Ended(Some(Status::unavailable(status.message()))));
        }
        Ok(format!("rpc error: code = PermissionDenied desc = {}", status.message()))
    }

    async fn tell(&mut self, news: &News) -> Result<(), Ended> {
        for (id, matching) in &news.matches {
            if matching.len() <= KEYS_INLINE_VISITS_MAX {
                self.notify_watch(*id, &news.keys, Some(&news.changes(matching))).await?;
            } else if let Some(watcher) = self.watchers.get_mut(id) {
                watcher.next = watcher.next.max(news.told + 1);
                self.notify_watch(*id, &news.keys, None).await?;
            }
        }
        Ok(())
    }

    /// Reads what the feed did not tell, since the client was too slow, and has it tell the rest. Returns the keys of which
    /// all is told.
    async fn read_missed(&mut self) -> Result<Arc<Keys>, Ended> {
        let Some((told, keys)) = self.feed.come_back() else { return Err(Ended(Some(STOPPED.into()))) };
        self.watchers.values_mut().for_each(|watcher| watcher.next = watcher.next.max(told + 1));
        let ids: Vec<i64> = self.watchers.keys().copied().collect();
        for id in ids {
            self.notify_watch(id, &keys, None).await?;
        }
        Ok(keys)
    }

    /// Tells every watch all that this node knows. Returns the keys of which that is so.
    async fn tell_all(&mut self) -> Result<Arc<Keys>, Ended> {
        let mut keys = self.feed.advance_to(&self.keys.local());
        loop {
            match self.feed.news.try_recv() {
                Ok(news) => {
                    self.tell(&news).await?;
                    if news.keys.revision() >= keys.revision() {
                        keys = news.keys;
                        break;
                    }
                }
                Err(TryRecvError::Disconnected) => {
                    keys = self.read_missed().await?;
                    break;
                }
                Err(TryRecvError::Empty) => break,
            }
        }
        let behind = keys.revision() + 1;
        self.watchers.values_mut().for_each(|watcher| watcher.next = watcher.next.max(behind));
        Ok(keys)
    }

    /// Tells a watch of changes that came as news, or of all that it has not been told.
    async fn notify_watch(&mut self, id: i64, keys: &Arc<Keys>, news: Option<&[&Change]>) -> Result<(), Ended> {
        while let Some(watcher) = self.watchers.get(&id).filter(|watcher| watcher.next <= keys.revision()) {
            if news.is_none() && watcher.next < keys.compacted() {
                if !self.has_missed_nothing(watcher, keys).await? {
                    return self.cancel_as_compacted(id, keys, keys.compacted()).await;
                }
                self.watchers.entry(id).and_modify(|watcher| watcher.next = keys.compacted() + 1);
                continue;
            }
            let (Collected { events, through, .. }, memory) = self.collect(watcher, keys, news).await?;
            let Some(events) = events else {
                return self.cancel_as_compacted(id, keys, through + 1).await; // the client lists the keys again
            };
            if news.is_none() && through < keys.revision() {
                tokio::task::yield_now().await;
            }
            if !events.is_empty() && !self.judge(id).await? {
                break;
            }
            let about = self.about(id, keys);
            let Some(watcher) = self.watchers.get_mut(&id) else { break };
            watcher.next = through + 1;
            if events.is_empty() {
                continue;
            }
            watcher.is_told = true;
            let header = about.header.map(|header| ResponseHeader { revision: through, ..header });
            let memory = memory.map(Arc::new);
            for part in parts(WatchResponse { header, events, ..about }, watcher.in_fragments) {
                self.send_reserved(Outgoing::new(part, memory.clone())).await?;
            }
        }
        Ok(())
    }

    /// Whether a watch can skip the revisions up to and including the compacted one.
    async fn has_missed_nothing(&self, watcher: &Watcher, keys: &Arc<Keys>) -> Result<bool, Ended> {
        let from = watcher.next;
        let visits = keys.proof_cost(&watcher.range, from);
        loop {
            let (range, known) = (watcher.range.clone(), keys.clone());
            let prove = move || Ok::<_, ServiceError>(known.is_unchanged(&range, from));
            match self.keys.scan(visits, prove).await {
                Ok(proof) => return Ok(proof.response),
                Err(error) if matches!(error.cause, Cause::Overloaded(_)) => {}
                Err(_) => return Err(Ended(Some(STOPPED.into()))),
            }
        }
    }

    async fn cancel_as_compacted(&mut self, id: i64, keys: &Keys, compact_revision: i64) -> Result<(), Ended> {
        self.forget(id);
        self.send(WatchResponse { canceled: true, compact_revision, ..self.about(id, keys) }).await
    }

    /// A watch's next events, and their memory if they are large. That is reserved only after the client has taken the
    /// earlier responses, so that no reservation waits behind a response that has none.
    async fn collect(
        &self,
        watcher: &Watcher,
        keys: &Arc<Keys>,
        news: Option<&[&Change]>,
    ) -> Result<(Collected, Option<Reservation>), Ended> {
        if news.is_some() || !watcher.meets_wide_revision(keys) {
            let (collected, service) = (watcher.collect(keys, news), self.keys.service());
            let (budget, bytes) = (&service.budgets().key_responses, collected.encoded_bytes());
            if bytes <= SMALL_CLAIM_BYTES {
                return Ok((collected, None));
            }
            let is_taken = self.answers.capacity() == self.answers.max_capacity();
            if let Some(memory) = is_taken.then(|| budget.try_take(service.account(), bytes)).flatten() {
                return Ok((collected, Some(memory)));
            }
            drop(collected);
            loop {
                self.await_room(ANSWERS_QUEUED_MAX).await?;
                if let Ok(memory) = budget.take(service.account(), bytes).await {
                    return Ok((watcher.collect(keys, news), Some(memory)));
                }
            }
        }
        loop {
            self.await_room(ANSWERS_QUEUED_MAX).await?;
            let (watcher, known) = (watcher.clone(), keys.clone());
            let collect = move || Ok::<_, ServiceError>(watcher.collect(&known, None));
            match self.keys.scan(keys.changes_len(), collect).await {
                Ok(Reserved { response, memory }) => return Ok((response, memory)),
                Err(error) if matches!(error.cause, Cause::Overloaded(_)) => {}
                Err(_) => return Err(Ended(Some(STOPPED.into()))),
            }
        }
    }

    /// Tells watches that asked for it, and were told nothing lately, how far they are.
    async fn tell_progress(&mut self) -> Result<(), Ended> {
        let keys = self.tell_all().await?;
        let due = |watcher: &Watcher| watcher.wants_progress && !watcher.is_told && watcher.next == keys.revision() + 1;
        let due: Vec<i64> = self.watchers.iter().filter(|(_, watcher)| due(watcher)).map(|(id, _)| *id).collect();
        self.watchers.values_mut().for_each(|watcher| watcher.is_told = false);
        for id in due {
            self.send(self.about(id, &keys)).await?;
        }
        Ok(())
    }
}

/// A large answer in parts, if its client can put them together.
fn parts(mut answer: WatchResponse, in_fragments: bool) -> Vec<WatchResponse> {
    if !in_fragments || answer.encoded_len() < REQUEST_BYTES_MAX / 2 {
        return vec![answer];
    }
    let (earlier, last) = super::divide(std::mem::take(&mut answer.events), FRAGMENT_BYTES);
    let earlier = earlier.into_iter().map(|events| WatchResponse { fragment: true, events, ..answer.clone() });
    earlier.chain([WatchResponse { events: last, ..answer.clone() }]).collect()
}

#[cfg(all(test, not(madsim)))]
mod tests;
