//! Pipelined appends over one stream.
//!
//! One task per stream accepts requests while fewer than `STREAM_APPENDS_INFLIGHT_MAX` are in flight or have unread
//! responses. It responds to each, by request number, as its outcome arrives. The batches of a request are proposed
//! together, and share a response if they have the same outcome. Requests for one leader are proposed in arrival order.
//! The server never retries: an error names the leader, and the client, which knows its sessions, decides.
//!
//! Requests go to the driver in bulk, and so do responses to the transport, because a handoff between tasks costs the
//! same for one item as for many.
//!
//! Invariant: a client that stops reading blocks only its own stream. A request releases its memory reservation when
//! its last outcome arrives; only its small responses wait for the client.

use super::append::commands;
use super::Appends;
use crate::router::{Leader, RouteError};
use crate::service::{Acknowledgement, AppendRequest, Cause, Service, ServiceError, Target};
use balsa_access::Operation;
use balsa_batch as batch;
use balsa_budget::{Budget, Reservation};
use balsa_common::ids::GroupId;
use balsa_common::limits::{SMALL_BYTES_MAX, STREAM_APPENDS_INFLIGHT_MAX};
use balsa_group::driver::{Append, Committed, Settled, Waiter};
use balsa_group::entry::Commands;
use futures::stream::{FuturesUnordered, Stream};
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::Instant;

/// Batches of answers that wait for the transport before more of them queue up in the stream's task.
const ANSWERS_QUEUED_MAX: usize = 4;
/// Requests handed over together, and outcomes answered together, at most.
const TOGETHER_MAX: usize = 1_024;

/// One request of a stream.
pub struct NumberedAppend {
    /// Chosen by the client; not under way.
    pub number: u64,
    /// What to append; or what the protocol could make no sense of, which is answered in its turn.
    pub append: Result<AppendRequest, Cause>,
}

/// The outcome of some batches of one request.
pub struct NumberedOutcome {
    /// Several are appended one behind the other, and the receipt has the records of all.
    pub place: BatchRange,
    /// What became of them.
    pub outcome: Result<Acknowledgement, ServiceError>,
}

/// The client broke the stream off: nobody listens to its answers.
pub struct ClientGone;

/// Answers that go to the transport together.
type Answered = Vec<NumberedOutcome>;
type OverTheHop = Pin<Box<dyn Future<Output = (BatchRange, Result<Committed, RouteError>)> + Send>>;

/// Some batches of one request.
#[derive(Clone, Copy)]
pub struct BatchRange {
    /// The request's number.
    pub number: u64,
    /// The first of them, counted from 0.
    pub first: u32,
    pub batches: u32,
}

/// A request under way.
struct InFlight {
    target: Target,
    began: Instant,
    /// Batches without an outcome.
    left: u32,
    /// Given back with the last outcome.
    _held: (Reservation, Option<Reservation>),
}

/// What goes back to the client, in order. Giving it an answer never waits; sending what queued up does.
struct Answers {
    to: mpsc::Sender<Answered>,
    /// Unsent responses. The stream accepts no request while there are too many.
    queued: Answered,
}

impl Answers {
    /// Sends what queued up if there is room.
    fn send(&mut self) {
        if self.queued.is_empty() {
            return;
        }
        if let Err(TrySendError::Full(answered) | TrySendError::Closed(answered)) =
            self.to.try_send(std::mem::take(&mut self.queued))
        {
            self.queued = answered; // if nobody listens any more, `send_soon` says so
        }
    }

    /// Sends what queued up once there is room. False if nobody listens any more. Loses nothing if it is dropped half
    /// way.
    async fn send_soon(&mut self) -> bool {
        let Ok(place) = self.to.reserve().await else { return false };
        place.send(std::mem::take(&mut self.queued));
        true
    }
}

/// How the replica here of the group that was looked at last stands. Kept for one turn of the stream's task.
type Standing = Option<(GroupId, Leader)>;

/// One stream's task. See the module's text.
struct AppendStream {
    service: Service,
    answers: Answers,
    under_way: BTreeMap<u64, InFlight>,
    /// Batches in `under_way` without an outcome.
    batches_under_way: usize,
    /// The number of the last request, if it is large. The next is taken only after its outcome: it could otherwise wait
    /// for a reservation that only this task can release.
    large: Option<u64>,
    /// Set if the last request found the budget exhausted. The next is taken once the stream holds nothing, and may wait.
    paused: Option<Reservation>,
    /// Checked and on their way to the leader here, in order.
    ready: Vec<Append>,
    outcomes: mpsc::UnboundedSender<Settled>,
    passed_on: FuturesUnordered<OverTheHop>,
    /// The last partition that was looked up: streams mostly stay with one. Kept for one turn, since its topic may be
    /// altered or deleted while the stream lives.
    last_target: Option<Target>,
    standing: Standing,
    /// When this turn first asked for the time.
    now: Option<Instant>,
}

impl Appends<'_> {
    /// Appends what `requests` bring, pipelined. The outcomes come out of the returned channel, many at a time, until
    /// all that was taken has its own.
    pub fn append_stream(
        self,
        requests: impl Stream<Item = Result<NumberedAppend, ClientGone>> + Send + Unpin + 'static,
    ) -> mpsc::Receiver<Vec<NumberedOutcome>> {
        let (answers, answers_end) = mpsc::channel(ANSWERS_QUEUED_MAX);
        let (outcomes, outcomes_end) = mpsc::unbounded_channel();
        let stream = AppendStream {
            service: self.service.clone(),
            answers: Answers { to: answers, queued: Vec::new() },
            under_way: BTreeMap::new(),
            batches_under_way: 0,
            large: None,
            paused: None,
            ready: Vec::new(),
            outcomes,
            passed_on: FuturesUnordered::new(),
            last_target: None,
            standing: None,
            now: None,
        };
        tokio::spawn(stream.run(requests, outcomes_end));
        answers_end
    }
}

impl AppendStream {
    async fn run(
        mut self,
        mut requests: impl Stream<Item = Result<NumberedAppend, ClientGone>> + Unpin,
        mut outcomes: mpsc::UnboundedReceiver<Settled>,
    ) {
        let (mut open, mut settled) = (true, Vec::new());
        while open || !self.under_way.is_empty() || !self.answers.queued.is_empty() {
            (self.standing, self.now) = (None, None);
            self.last_target = None;
            self.paused.take_if(|_| self.under_way.is_empty());
            let room = open && self.has_room();
            tokio::select! {
                biased;
                _ = outcomes.recv_many(&mut settled, TOGETHER_MAX) => {
                    for Settled { number, first, batches, outcome } in settled.drain(..) {
                        self.settle(BatchRange { number, first, batches }, outcome.map_err(RouteError::from));
                    }
                }
                Some((place, outcome)) = self.passed_on.next() => self.settle(place, outcome),
                listening = self.answers.send_soon(), if !self.answers.queued.is_empty() => if !listening {
                    return;
                },
                request = requests.next(), if room => {
                    let mut arrived = Some(request);
                    while let Some(request) = arrived {
                        match request {
                            Some(Ok(request)) => self.take(request).await,
                            None => open = false,
                            // Submitted batches still proceed, though no client waits for them.
                            Some(Err(ClientGone)) => return self.hand_over_ready().await,
                        }
                        let more = open && self.has_room() && self.ready.len() < TOGETHER_MAX;
                        arrived = if more { requests.next().now_or_never() } else { None };
                    }
                    self.hand_over_ready().await;
                }
            }
            self.answers.send();
        }
    }

    fn has_room(&self) -> bool {
        self.batches_under_way + self.answers.queued.len() < STREAM_APPENDS_INFLIGHT_MAX
            && self.large.is_none_or(|number| !self.under_way.contains_key(&number))
            && self.paused.is_none()
    }

    /// After a refusal, the client would resend all its later batches too. So a stream slows down instead.
    async fn reserve(&mut self, group: GroupId, bytes: usize) -> Result<(Reservation, Option<Reservation>), Cause> {
        if bytes > SMALL_BYTES_MAX {
            return Ok((unless_gone(&self.answers.to, self.service.memory().room_to_append(bytes)).await?, None));
        }
        let of_node = self.reserve_from(self.service.budgets().appends.clone(), bytes).await?;
        Ok((of_node, Some(self.reserve_from(self.service.appends().state.produced.of(group), bytes).await?)))
    }

    async fn reserve_from(&mut self, budget: Budget, bytes: usize) -> Result<Reservation, Cause> {
        let account = self.service.account();
        let room = budget.try_take(account, bytes);
        if room.is_none() && self.paused.is_none() {
            self.paused = Some(self.service.memory().room_to_pause(bytes)?);
        }
        match room {
            Some(room) => Ok(room),
            None if !self.under_way.is_empty() => Ok(budget.charge(account, bytes)),
            None => {
                (self.standing, self.last_target) = (None, None); // they may change during the wait
                unless_gone(&self.answers.to, async { Ok(budget.take(account, bytes).await?) }).await
            }
        }
    }

    /// Takes one request; one for a leader here waits in `ready`.
    async fn take(&mut self, request: NumberedAppend) {
        let NumberedAppend { number, append } = request;
        if let Ok(append) = &append {
            self.service.appends().count_append(&append.batch);
        }
        let batches = append.as_ref().map_or(1, |append| batch::split(&append.batch).count() as u32);
        if let Err(error) = self.hand_over(number, append, batches).await {
            self.answer(BatchRange { number, first: 0, batches }, Err(error));
        }
    }

    /// Hands over what is ready.
    async fn hand_over_ready(&mut self) {
        let handed = async { Ok::<_, Cause>(self.service.router().driver().append_all(&mut self.ready).await) };
        match unless_gone(&self.answers.to, handed).await {
            Ok(Ok(())) => return,
            Ok(Err(_)) => {}
            // No outcome will come for the dropped batches, and nobody waits for the others.
            Err(_) => {
                self.ready.clear();
                self.under_way.clear();
                self.batches_under_way = 0;
                return;
            }
        }
        for append in std::mem::take(&mut self.ready) {
            let Waiter::Numbered { number, first, .. } = append.waiter else { continue };
            let place = BatchRange { number, first, batches: append.commands.count() };
            if let Some((target, _)) = self.ended(place) {
                self.fail(place, &target, Cause::ShuttingDown);
            }
        }
    }

    async fn hand_over(
        &mut self,
        number: u64,
        append: Result<AppendRequest, Cause>,
        batches: u32,
    ) -> Result<(), ServiceError> {
        let AppendRequest { topic, partition, batch, conditions, input_digest } = append?;
        if self.under_way.contains_key(&number) {
            return Err(Cause::Invalid(format!("request number {number} is already in flight on this stream")).into());
        }
        self.large = (batch.len() > SMALL_BYTES_MAX).then_some(number);
        if self.large.is_some() {
            self.hand_over_ready().await;
            self.standing = None; // the leader may change during the wait
        }
        let target = self.target(&topic, partition).await?;
        if let Some((name, _)) = &conditions.fence {
            unless_gone(&self.answers.to, self.service.appends().inherit_fence(&target, name)).await?;
        }
        let held = self.reserve(target.group(), batch.len()).await?;
        let mut entries = Vec::new();
        let input_digest = self.service.appends().storable(input_digest);
        let checked = commands(&target, batch, conditions, input_digest, batches as usize, &mut entries);
        let left = entries.iter().map(Commands::count).sum();
        if left > 0 {
            let began = self.now();
            self.under_way.insert(number, InFlight { target: target.clone(), began, left, _held: held });
            self.batches_under_way += left as usize;
            let place = BatchRange { number, first: 0, batches: left };
            if let Err(cause) = self.propose(place, &target, entries).await {
                self.ended(place);
                self.fail(place, &target, cause);
            }
        }
        if let Err(cause) = checked {
            self.fail(BatchRange { number, first: left, batches: batches - left }, &target, cause);
        }
        Ok(())
    }

    async fn propose(&mut self, place: BatchRange, target: &Target, entries: Vec<Commands>) -> Result<(), Cause> {
        let (group, BatchRange { number, mut first, .. }) = (target.group(), place);
        let leader = self.leader(group);
        if leader.is_here() {
            for commands in entries {
                let count = commands.count();
                let waiter = Waiter::Numbered { number, first, to: self.outcomes.clone() };
                self.ready.push(Append { group, term: None, commands, waiter });
                first += count;
            }
            return Ok(());
        }
        self.hand_over_ready().await; // nothing overtakes what came before it
        let Leader::At(node, _) = leader else {
            return Err(self.service.no_leader(target.to_string(), group));
        };
        for (command, first) in entries.iter().flat_map(Commands::iter).zip(first..) {
            let outcome = self.service.router().propose_at(node, group, command);
            self.passed_on.push(Box::pin(async move { (BatchRange { number, first, batches: 1 }, outcome.await) }));
        }
        Ok(())
    }

    /// So many batches of a request have their outcome. Whose they were and since when, unless nobody waits for them.
    fn ended(&mut self, place: BatchRange) -> Option<(Target, Instant)> {
        let under_way = self.under_way.get_mut(&place.number)?;
        under_way.left -= place.batches;
        self.batches_under_way -= place.batches as usize;
        match under_way.left {
            0 => self.under_way.remove(&place.number).map(|under_way| (under_way.target, under_way.began)),
            _ => Some((under_way.target.clone(), under_way.began)),
        }
    }

    /// The time, as it was when this turn first asked.
    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(Instant::now)
    }

    async fn target(&mut self, topic: &str, partition: u32) -> Result<Target, ServiceError> {
        let is_same = |last: &Target| &*last.topic.name == topic && last.partition.number == partition && !last.is_copy;
        if let Some(last) = self.last_target.clone().filter(is_same) {
            return self.service.access().permit_at(Operation::Write, &last).map(|()| last);
        }
        let target = unless_gone(&self.answers.to, self.service.target_for(Operation::Write, topic, partition)).await?;
        self.last_target = Some(target.clone());
        Ok(target)
    }

    /// Who leads: as it was when this turn first asked.
    fn leader(&mut self, group: GroupId) -> Leader {
        if let Some((_, leader)) = self.standing.filter(|(known, _)| *known == group) {
            return leader;
        }
        let leader = self.service.router().leader(group);
        self.standing = Some((group, leader));
        leader
    }

    /// Answers batches of one request that have the same outcome.
    fn settle(&mut self, place: BatchRange, outcome: Result<Committed, RouteError>) {
        let Some((target, began)) = self.ended(place) else { return };
        match self.service.appends().receipt(&target, outcome) {
            Ok(receipt) => {
                let here = self.leader(target.group()).is_here();
                let leader = if here { None } else { self.service.leader(&target) };
                let took = self.now() - began;
                self.service.metrics().appends.durations.add(took, place.batches.into());
                self.answer(place, Ok(Acknowledgement { receipt, leader }));
            }
            Err(error) => self.answer(place, Err(error)),
        }
    }

    fn fail(&mut self, place: BatchRange, target: &Target, cause: Cause) {
        self.answer(place, Err(self.service.error_at(target, cause)));
    }

    fn answer(&mut self, place: BatchRange, outcome: Result<Acknowledgement, ServiceError>) {
        self.service.appends().count_outcome(&outcome, place.batches);
        self.answers.queued.push(NumberedOutcome { place, outcome });
    }
}

/// Ends a wait that precedes a proposal when the client has gone. It may have sent the same batch on another stream.
async fn unless_gone<T, E: From<Cause>>(
    answers: &mpsc::Sender<Answered>,
    wait: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::select! {
        biased;
        result = wait => result,
        () = answers.closed() => Err(Cause::Overloaded("the client closed its stream while a batch waited".into()).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(number: u64) -> NumberedOutcome {
        NumberedOutcome { place: BatchRange { number, first: 0, batches: 1 }, outcome: Err(Cause::ShuttingDown.into()) }
    }

    #[tokio::test]
    async fn a_client_that_takes_no_answers_holds_up_no_outcome_and_gets_all_in_order_later() {
        let (to, mut taken) = mpsc::channel(2);
        let mut answers = Answers { to, queued: Vec::new() };
        answers.send();
        assert!(taken.is_empty(), "no message is empty");
        for number in 0..5 {
            answers.queued.push(numbered(number)); // nothing here can wait
            answers.send();
        }
        assert_eq!(answers.queued.len(), 3);
        let mut numbers = Vec::new();
        let mut take = |answered: Answered| numbers.extend(answered.into_iter().map(|answer| answer.place.number));
        take(taken.recv().await.unwrap());
        assert!(answers.send_soon().await && answers.queued.is_empty());
        take(taken.recv().await.unwrap());
        take(taken.recv().await.unwrap());
        assert_eq!(numbers, [0, 1, 2, 3, 4]);
        drop(taken);
        answers.queued.push(numbered(5));
        answers.send();
        assert!(!answers.queued.is_empty() && !answers.send_soon().await, "nobody listens");
    }
}
