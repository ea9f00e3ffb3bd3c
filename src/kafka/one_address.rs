//! Single-address mode, for clients that can reach only one node, through a port-forward or proxy. Metadata lists only
//! this node, which forwards requests to other leaders.
//!
//! Each client connection has its own connections to other nodes. They begin with a forwarding marker and the caller's
//! identity.

use super::apis;
use super::client_side::exchange;
use super::codec::Field;
use super::connection::{read_whole, write_parts, End, Header};
use super::delayed::{exemption, Age};
use super::errors::{NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT};
use super::messages::*;
use super::Handlers;
use balsa_budget::Reservation;
use balsa_common::ids::NodeId;
use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use balsa_net::dial::Stream;
use balsa_server::hop::{Hop, A_NODE};
use bytes::Bytes;
use futures::future::join_all;
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Where several nodes have what a client reads, none of them holds up the others for longer.
const SHORT_WAIT_MS: i32 = 100;
/// Bounds on what a connection at the nodes' port begins with.
const MARK_BYTES_MAX: usize = 32 << 10;
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

/// One client's forwarding connections by node, each with the caller that it was opened for.
#[derive(Default)]
pub struct Others {
    open: Mutex<BTreeMap<NodeId, (Stream, Option<String>)>>,
    /// The client is a node itself: what it wants goes no further.
    is_a_node: bool,
    /// A change of permissions does not replace the connections.
    keeps_connections: bool,
}

impl Others {
    pub fn new(is_a_node: bool) -> Others {
        Others { is_a_node, ..Others::default() }
    }

    /// Replacing one of these connections would release the member's records. This node authorizes each fetch itself.
    pub(crate) fn of_share_session() -> Others {
        Others { keeps_connections: true, ..Others::default() }
    }

    /// Whether another node forwards a client's requests on this connection.
    pub fn is_forwarded(&self) -> bool {
        self.is_a_node
    }

    pub async fn ask(&self, hop: &Hop, request: Vec<Bytes>) -> io::Result<Bytes> {
        let open = || self.open.lock();
        let kept = open().remove(&hop.node());
        let kept = kept.and_then(|(mut connection, caller)| is_open(&mut connection).then_some((connection, caller)));
        let mut connection = match kept {
            Some((connection, caller)) if self.keeps_connections || caller.as_deref() == hop.caller() => connection,
            _ => introduced(hop).await?,
        };
        let answer = exchange(&mut connection, request).await?;
        open().insert(hop.node(), (connection, hop.caller().map(str::to_owned)));
        Ok(answer)
    }
}

/// Whether an idle connection is still usable. After a restart of the other node it would fail the next request, and clients do
/// not repeat every request.
fn is_open(connection: &mut Stream) -> bool {
    connection.read_u8().now_or_never().is_none()
}

async fn introduced(hop: &Hop) -> io::Result<Stream> {
    let mut connection = hop.connect().await?;
    let mark = hop.caller().map_or_else(|| A_NODE.to_owned(), |caller| format!("{A_NODE}:{caller}"));
    write_parts(&mut connection, vec![mark.into()]).await?;
    Ok(connection)
}

/// For whom a connection at the nodes' port speaks; `None` if for the other node itself.
pub(super) async fn read_caller<S: AsyncRead + Unpin>(connection: &mut S) -> io::Result<Option<String>> {
    let mark = tokio::time::timeout(MARK_TIMEOUT, async {
        let len = connection.read_u32().await? as usize;
        read_whole(connection, if len > MARK_BYTES_MAX { 0 } else { len }).await
    });
    let mark = mark.await??;
    let mark = std::str::from_utf8(&mark).unwrap_or_default();
    match mark.split_once(':') {
        Some((A_NODE, caller)) => Ok(Some(caller.to_owned())),
        None if mark == A_NODE => Ok(None),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "a Kafka client connected to the peer port")),
    }
}

/// A topic in a request, with something for each of its partitions.
pub(super) trait Topic: Sized {
    /// How the request names it.
    type Name: Clone + Into<RecordsTopic>;
    type Part;
    type Outcome: Field;
    type Answer: TopicAnswer;
    fn parts(self) -> (Self::Name, Vec<(i32, Self::Part)>);
    fn of(name: &Self::Name, parts: Vec<Self::Part>) -> Self;
    fn answer(name: Self::Name, outcomes: Vec<Self::Outcome>) -> Self::Answer;
    /// The outcome of a partition where the answer of another node is missing.
    fn refused(number: i32) -> Self::Outcome;
}

/// A topic in an answer.
pub(super) trait TopicAnswer: Sized {
    type Name: Ord;
    fn name(&self) -> Self::Name;
    /// Appends the partitions of another answer for the same topic.
    fn join(&mut self, other: Self);
}

macro_rules! topics {
    ($($asked:ident { $name:ident: $named:ty } of $part:ident $({ $number:ident })? => $answer:ident of $outcome:ident { $place:ident }
        or $missing:ident;)*) => { $(
        impl Topic for $asked {
            type Name = $named;
            type Part = $part;
            type Outcome = $outcome;
            type Answer = $answer;

            fn parts(self) -> ($named, Vec<(i32, $part)>) {
                (self.$name, self.partitions.into_iter().map(|part| (part$(.$number)?, part)).collect())
            }

            fn of(name: &$named, partitions: Vec<$part>) -> $asked {
                $asked { $name: name.clone(), partitions }
            }

            fn answer(name: $named, partitions: Vec<$outcome>) -> $answer {
                $answer { $name: name, partitions }
            }

            fn refused(number: i32) -> $outcome {
                $outcome { $place: number, error_code: $missing, ..$outcome::default() }
            }
        }

        impl TopicAnswer for $answer {
            type Name = $named;

            fn name(&self) -> $named {
                self.$name.clone()
            }

            fn join(&mut self, other: $answer) {
                self.partitions.extend(other.partitions);
            }
        }
    )* };
}

topics! {
    // It may have been appended.
    ProduceTopic { name: RecordsTopic } of ProducePartition { index } => ProducedTopic of ProducedPartition { index }
        or REQUEST_TIMED_OUT;
    FetchTopic { topic: RecordsTopic } of FetchPartition { partition }
        => FetchedTopic of FetchedPartition { partition_index } or NOT_LEADER_OR_FOLLOWER;
    ListOffsetsTopic { name: String } of ListOffsetsPartition { partition_index }
        => ListedOffsetsTopic of ListedOffset { partition_index } or NOT_LEADER_OR_FOLLOWER;
    EpochTopic { topic: String } of EpochPartition { partition } => EpochEndsTopic of EpochEnd { partition }
        or NOT_LEADER_OR_FOLLOWER;
    DeleteRecordsTopic { name: String } of DeleteRecordsPartition { partition_index }
        => DeletedRecordsTopic of DeletedRecords { partition_index } or REQUEST_TIMED_OUT;
    TxnTopic { name: String } of i32 => TopicProducers of PartitionProducers { partition_index }
        or NOT_LEADER_OR_FOLLOWER;
}

/// Merges topics into those of an answer; some clients take each for the whole of its topic.
pub(super) fn merge<T: TopicAnswer>(topics: &mut Vec<T>, more: Vec<T>) {
    if more.is_empty() {
        return;
    }
    let mut places = BTreeMap::new();
    for (place, topic) in topics.iter().enumerate() {
        places.entry(topic.name()).or_insert(place);
    }
    for topic in more {
        let place = *places.entry(topic.name()).or_insert(topics.len());
        match topics.get_mut(place) {
            Some(known) => known.join(topic),
            None => topics.push(topic),
        }
    }
}

impl Handlers {
    /// Whether this node forwards the client's requests to other leaders.
    pub(super) fn forwards_requests(&self, header: &Header) -> bool {
        self.options.one_address && !header.caller.others.is_forwarded()
    }

    fn forwards_to_coordinator(&self, header: &Header, body: &Bytes) -> bool {
        match header.api.key {
            key if apis::OF_CONSUMERS.contains(&key) => self.forwards_requests(header),
            // Clients send it to a partition's leader, so every node forwards it.
            apis::WRITE_TXN_MARKERS => !header.caller.others.is_forwarded(),
            _ if !self.forwards_requests(header) => false,
            apis::INIT_PRODUCER_ID => {
                header.body::<InitProducerIdRequest>(body.clone()).is_ok_and(|it| it.transactional_id.is_some())
            }
            apis::DESCRIBE_TRANSACTIONS | apis::LIST_TRANSACTIONS => true,
            key => apis::OF_TRANSACTIONS.contains(&key),
        }
    }

    /// The answer of the coordinator, or of the leader of the cluster metadata, if the request is for another node.
    pub(super) async fn forwarded_answer(&self, header: &Header, request: Bytes, body: &Bytes) -> Option<Bytes> {
        if header.api.key == apis::DESCRIBE_QUORUM && !header.caller.others.is_forwarded() {
            let hop = self.service.hop(self.service.nodes().quorum_leader_elsewhere()?);
            return hop.while_reached(header.caller.others.ask(&hop, vec![request])).await.ok()?.ok();
        }
        if !self.forwards_to_coordinator(header, body) {
            return None;
        }
        let hop = self.service.consumer_groups().coordinator_elsewhere().await.ok()??;
        if header.age == Age::Exempt {
            hop.while_reached(header.caller.others.ask(&hop, exemption())).await.ok()?.ok()?;
        }
        hop.while_reached(header.caller.others.ask(&hop, vec![request])).await.ok()?.ok()
    }

    /// Takes out of a request what other nodes lead.
    fn take_out<T: Topic>(&self, topics: &mut Vec<T>) -> BTreeMap<NodeId, Vec<T>> {
        let mut elsewhere: BTreeMap<NodeId, Vec<T>> = BTreeMap::new();
        for topic in std::mem::take(topics) {
            let (name, parts) = topic.parts();
            let known = match name.clone().into() {
                TopicRef::Name(name) => name,
                TopicRef::Id(id) => self.service.topics().topic_with_id_known(id).unwrap_or_default(),
            };
            let (mut here, mut away) = (Vec::new(), BTreeMap::<NodeId, Vec<T::Part>>::new());
            for (number, part) in parts {
                match self.service.leads_elsewhere(&known, number.max(0) as u32) {
                    Some(node) => away.entry(node).or_default().push(part),
                    None => here.push(part),
                }
            }
            if !here.is_empty() {
                topics.push(T::of(&name, here));
            }
            for (node, parts) in away {
                elsewhere.entry(node).or_default().push(T::of(&name, parts));
            }
        }
        elsewhere
    }

    /// Has a request answered by another node; where that fails, all of it is refused.
    async fn ask<T: Topic, Q: Field, A: Field>(
        &self,
        header: &Header,
        node: NodeId,
        topics: Vec<T>,
        request: impl FnOnce(Vec<T>) -> Q,
        to_topics: impl FnOnce(A) -> Vec<T::Answer>,
    ) -> Vec<T::Answer> {
        let mut refused = Vec::new();
        let topics = topics.into_iter().map(|topic| {
            let (name, parts) = topic.parts();
            refused.push(T::answer(name.clone(), parts.iter().map(|(number, _)| T::refused(*number)).collect()));
            T::of(&name, parts.into_iter().map(|(_, part)| part).collect())
        });
        let request = header.asked().request(&request(topics.collect()));
        let hop = self.service.hop(node);
        let answer = hop.while_reached(header.caller.others.ask(&hop, request)).await;
        match answer.ok().and_then(Result::ok).and_then(|answer| header.asked().answer(answer).ok()) {
            Some(answer) => to_topics(answer),
            None => refused,
        }
    }

    /// Takes out the batches whose partitions others lead, and has them appended there. They are waited for:
    /// what the same client sends next comes behind them.
    pub(super) async fn forward_produce(&self, header: &Header, request: &mut ProduceRequest) -> Vec<ProducedTopic> {
        let elsewhere = self.take_out(&mut request.topics);
        let (timeout_ms, transactional_id) = (request.timeout_ms, request.transactional_id.clone());
        // Without acks there would be no answer to wait for.
        let whole =
            |topics| ProduceRequest { acks: -1, timeout_ms, topics, transactional_id: transactional_id.clone() };
        let others = elsewhere
            .into_iter()
            .map(|(node, topics)| self.ask(header, node, topics, whole, |answer: ProduceResponse| answer.responses));
        join_all(others).await.into_iter().flatten().collect()
    }

    pub(super) async fn fetch_anywhere(
        &self,
        header: &Header,
        mut request: FetchRequest,
    ) -> (FetchResponse, Vec<Reservation>) {
        let elsewhere = self.take_out(&mut request.topics);
        if elsewhere.is_empty() {
            return self.fetch_here(header, request).await;
        }
        if elsewhere.len() > 1 || !request.topics.is_empty() {
            request.max_wait_ms = request.max_wait_ms.min(SHORT_WAIT_MS);
        }
        let memory = self.service.memory();
        let part = &FetchRequest {
            topics: Vec::new(),
            max_bytes: request.max_bytes.min(READ_RESPONSE_BYTES_MAX as i32),
            ..request.clone()
        };
        let has_room = memory.await_room_to_forward().await.is_ok();
        let others = elsewhere.into_iter().filter(|_| has_room).map(|(node, topics)| {
            let whole = |topics| FetchRequest { topics, ..part.clone() };
            self.ask(header, node, topics, whole, |answer: FetchResponse| answer.responses)
        });
        let others: Vec<Vec<FetchedTopic>> = join_all(others).await;
        // Last, or two nodes could each hold memory while they wait for the other's.
        let (mut answer, mut rooms) = match request.topics.is_empty() {
            true => (FetchResponse::default(), Vec::new()),
            false => self.fetch_here(header, FetchRequest { max_wait_ms: 0, ..request }).await,
        };
        for topics in others {
            let batches = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|fetched| &fetched.records.0);
            rooms.push(memory.charge_records(batches.map(Bytes::len).sum()));
            merge(&mut answer.responses, topics);
        }
        (answer, rooms)
    }

    /// Answers for the partitions of a request: `here`, up to `at_once` of them concurrently, or by their leaders if this
    /// node forwards requests. `request` makes what a leader is asked, and `to_topics` takes its answer apart.
    pub(super) async fn answer_anywhere<T: Topic, Q: Field, A: Field, F: Future<Output = T::Outcome>>(
        &self,
        header: &Header,
        mut topics: Vec<T>,
        request: impl Fn(Vec<T>) -> Q,
        to_topics: fn(A) -> Vec<T::Answer>,
        here: impl Fn(T::Name, T::Part) -> F,
        at_once: usize,
    ) -> Result<Vec<T::Answer>, End> {
        // Kafka's followers describe producers too, and `kafka-transactions find-hanging` asks them.
        let is_for_any_replica = header.api.key == apis::DESCRIBE_PRODUCERS && !header.caller.others.is_forwarded();
        let elsewhere = if is_for_any_replica || self.forwards_requests(header) {
            self.take_out(&mut topics)
        } else {
            BTreeMap::new()
        };
        let others = elsewhere.into_iter().map(|(node, topics)| self.ask(header, node, topics, &request, to_topics));
        let own = async move {
            let (mut names, mut pending) = (Vec::new(), Vec::new());
            let mut outcomes: Vec<T::Outcome> = Vec::new();
            for topic in topics {
                let (name, parts) = topic.parts();
                names.push((name.clone(), parts.len()));
                for (_, part) in parts {
                    pending.push(here(name.clone(), part));
                    if pending.len() == at_once {
                        let done = join_all(std::mem::take(&mut pending)).await;
                        outcomes.extend(self.counted(header, done)?);
                    }
                }
            }
            outcomes.extend(join_all(pending).await);
            let mut outcomes = outcomes.into_iter();
            Ok::<_, End>(Vec::from_iter(
                names.into_iter().map(|(name, count)| T::answer(name, outcomes.by_ref().take(count).collect())),
            ))
        };
        let (answers, others) = futures::join!(own, join_all(others));
        let mut answers = answers?;
        merge(&mut answers, others.into_iter().flatten().collect());
        Ok(answers)
    }
}
