//! The service for record batches.

use super::{encode, GrpcService};
use balsa_access::{Kind, Operation};
use balsa_budget::Reservation;
use balsa_client::connections::{FREE_SPACE_HEADER, PURGE_HEADER};
use balsa_client::{Bookmark, ReadFrom};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{READ_RESPONSE_BYTES_MAX, RECORDS_MESSAGE_BYTES_MAX};
use balsa_common::wire::{self, log_client::LogClient};
use balsa_server::hop::{is_passed_on, Hop};
use balsa_server::rpc::errors::stream_failure;
use balsa_server::rpc::streaming;
use balsa_server::rpc::Reply;
use balsa_server::service::{
    Acknowledgement, AppendRequest, BatchRange, Cause, ClientGone, NumberedAppend, NumberedOutcome, ReadAnswer,
    ReadRequest, Served, Service, ServiceError, Target,
};
use balsa_state::catalog::QuotaKind;
use balsa_storage::segments::ReadBatch;
use futures::future::{ready, FutureExt};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};
use wire::append_stream_response::Outcome;
use wire::read_request::From as WireFrom;

type Answers<T> = BoxStream<'static, Result<T, Status>>;

impl wire::log_server::Log for GrpcService {
    type AppendStreamStream = Answers<wire::AppendStreamResponse>;
    type ReadStream = Answers<wire::ReadResponse>;

    async fn append(&self, request: Request<wire::AppendRequest>) -> Reply<wire::Receipt> {
        let append = append_request(request.into_inner());
        let topic = append.topic.clone();
        Ok(Response::new(encode::receipt(topic, self.service.appends().append(append).await?)))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<wire::AppendStreamRequest>>,
    ) -> Reply<Self::AppendStreamStream> {
        let (last_word, last_word_end) = oneshot::channel();
        let (notices, notices_end) = mpsc::channel(1);
        let outcomes = self.service.appends().append_stream(numbered(messages_of(request, notices), last_word));
        let answers = ReceiverStream::new(outcomes).flat_map(|outcomes| stream::iter(outcomes).map(stream_response));
        let last_word = last_word_end.into_stream().filter_map(|told| ready(told.ok().map(Err)));
        let notices = ReceiverStream::new(notices_end).map(|()| wire::AppendStreamResponse::default()).map(Ok);
        Ok(Response::new(stream::select(answers, notices).chain(last_word).boxed()))
    }

    async fn read(&self, request: Request<wire::ReadRequest>) -> Reply<Self::ReadStream> {
        let asked = request.get_ref();
        let target = self.service.target_for(Operation::Read, &asked.topic, asked.partition).await?;
        let from = match asked.from {
            Some(WireFrom::Offset(offset)) => ReadFrom::Offset(Offset(offset)),
            Some(WireFrom::Earliest(_)) => ReadFrom::Earliest,
            Some(WireFrom::Latest(_)) => ReadFrom::Latest,
            Some(WireFrom::TimeMs(time)) => ReadFrom::Time(TimestampMs(time)),
            None => {
                let what = "the start position is missing: specify an offset, earliest, latest or a time";
                return Err(self.service.error_at(&target, Cause::Invalid(what.into())).into());
            }
        };
        let wire::ReadRequest { follow, count_max, stale, bytes_max, accepts_gaps, accepts_sparse_batches, .. } =
            *asked;
        let bookmark = asked.bookmark.map(Bookmark::from);
        let local = ReadRequest {
            from,
            follow,
            count_max,
            stale,
            bytes_max,
            bookmark,
            accepts_gaps,
            accepts_sparse_batches,
            accepts_large_batches: asked.accepts_large_batches,
        };
        let local = self.service.reads().read(target.clone(), local);
        let hop = match self.service.read_replica(&target, is_passed_on(&request), local).await? {
            Served::Here(answers) => {
                return Ok(streaming::respond(ReceiverStream::new(answers).map(read_response).boxed(), None))
            }
            Served::Elsewhere(hop) => hop,
        };
        let (service, topic) = (self.service.clone(), asked.topic.clone());
        let call = |channel, asked| async move { log_of(channel).read(asked).await };
        service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await?;
        let asked = request.into_inner();
        let asked = wire::ReadRequest { bytes_max: self.bytes_within_quota(asked.bytes_max), ..asked };
        let answers = hop.call(asked, call).await??.into_inner();
        let forwarded = ForwardedRead { service: service.clone(), target, hop, answers, idle: None, room: None };
        let answers = stream::try_unfold(forwarded, ForwardedRead::next_response);
        // The host may be cut off from the catalog, and not hear that the right is gone.
        let answers = answers.map(move |answer| {
            service.access().permit(Operation::Read, Kind::Topic, &topic)?;
            answer
        });
        Ok(streaming::respond(answers.boxed(), None))
    }

    async fn tail(&self, request: Request<wire::TailRequest>) -> Reply<wire::TailResponse> {
        let asked = request.get_ref();
        let target = self.service.target_for(Operation::Describe, &asked.topic, asked.partition).await?;
        let local = async {
            let point = self.service.reads().tail(&target, asked.stale).await?;
            let bookmark = match asked.bookmark {
                Some(given) => Some(self.service.reads().check_bookmark(&target, given.into(), point).await?.to_wire()),
                None => None,
            };
            Ok((point, bookmark, self.service.reads().stable_offset(&target, point).await?))
        };
        let (point, bookmark, stable) = match self.service.read_replica(&target, is_passed_on(&request), local).await? {
            Served::Here(found) => found,
            Served::Elsewhere(hop) => {
                let call = |channel, asked| async move { log_of(channel).tail(asked).await };
                return hop.call(request.into_inner(), call).await?;
            }
        };
        let compaction = self.service.topics().compaction_marks(&target);
        Ok(Response::new(wire::TailResponse {
            bookmark,
            start: point.start.0,
            tail: point.tail.0,
            hash: encode::digest(point.chain),
            leader: self.service.leader(&target).map(encode::leader),
            compacted_through: compaction.through.0,
            tombstone_horizon: compaction.horizon.0,
            dense_from: if self.service.transactions().may_have_gaps(&target) {
                point.tail.0
            } else {
                compaction.clean.0
            },
            stable: Some(stable.0),
        }))
    }

    async fn offset_for_time(
        &self,
        request: Request<wire::OffsetForTimeRequest>,
    ) -> Reply<wire::OffsetForTimeResponse> {
        let asked = request.get_ref();
        let target = self.service.target_for(Operation::Describe, &asked.topic, asked.partition).await?;
        let local = self.service.reads().offset_for_time(&target, TimestampMs(asked.time_ms));
        match self.service.read_replica(&target, is_passed_on(&request), local).await? {
            Served::Here(offset) => Ok(Response::new(wire::OffsetForTimeResponse { offset: offset.0 })),
            Served::Elsewhere(hop) => {
                let call = |channel, asked| async move { log_of(channel).offset_for_time(asked).await };
                hop.call(request.into_inner(), call).await?
            }
        }
    }

    async fn trim(&self, request: Request<wire::TrimRequest>) -> Reply<wire::TrimResponse> {
        let is_purge = request.metadata().contains_key(PURGE_HEADER);
        let must_free_space = request.metadata().contains_key(FREE_SPACE_HEADER);
        let asked = request.into_inner();
        let target = self.service.target_for(Operation::Delete, &asked.topic, asked.partition).await?;
        let start = match is_purge {
            true => self.service.appends().purge(&target, Offset(asked.offset)).await?,
            false if must_free_space => {
                self.service.appends().trim_unless_futile(&target, Offset(asked.offset)).await?
            }
            false => self.service.appends().trim(&target, Offset(asked.offset)).await?,
        };
        Ok(Response::new(wire::TrimResponse { start: start.0 }))
    }

    async fn list_fences(&self, request: Request<wire::ListFencesRequest>) -> Reply<wire::ListFencesResponse> {
        let fences = self.service.appends().list_fences(&request.get_ref().topic).await?;
        let fences = fences.into_iter().map(|(name, token)| wire::Fence { name: name.to_string(), token });
        Ok(Response::new(wire::ListFencesResponse { fences: fences.collect() }))
    }

    async fn remove_fence(&self, request: Request<wire::RemoveFenceRequest>) -> Reply<wire::RemoveFenceResponse> {
        let wire::RemoveFenceRequest { topic, name } = request.into_inner();
        Ok(Response::new(wire::RemoveFenceResponse {
            removed: self.service.appends().remove_fence(&topic, &name).await?,
        }))
    }

    async fn raise_fence(&self, request: Request<wire::RaiseFenceRequest>) -> Reply<wire::Receipt> {
        let wire::RaiseFenceRequest { topic, partition, fence } = request.into_inner();
        let target = self.service.target_for(Operation::Write, &topic, partition).await?;
        let missing = || self.service.error_at(&target, Cause::Invalid("the fencing token is missing".into()));
        let fence = fence.ok_or_else(missing)?;
        let raised = self.service.appends().raise_fence(&target, (fence.name, fence.token)).await?;
        Ok(Response::new(encode::receipt(topic, raised)))
    }
}

impl GrpcService {
    /// The `bytes_max` of a forwarded read. The other node does not apply the quota.
    pub(super) fn bytes_within_quota(&self, bytes_max: u32) -> u32 {
        match self.service.quotas().limit_to_quota(READ_RESPONSE_BYTES_MAX) {
            READ_RESPONSE_BYTES_MAX => bytes_max,
            limit if bytes_max == 0 => limit as u32,
            limit => bytes_max.min(limit as u32),
        }
    }
}

/// A read that another node serves. It fails when that node is lost.
struct ForwardedRead {
    service: Service,
    target: Target,
    hop: Hop,
    answers: Streaming<wire::ReadResponse>,
    /// The last response without its batches. A throttled reader gets it, so that it does not take this node for stalled.
    idle: Option<wire::ReadResponse>,
    /// Held until the transport asks for the next response.
    room: Option<Reservation>,
}

impl ForwardedRead {
    async fn next_response(mut self) -> Result<Option<(wire::ReadResponse, ForwardedRead)>, Status> {
        if self.idle.is_some() && self.service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await.is_err() {
            return Ok(self.idle.clone().map(|idle| (idle, self)));
        }
        self.room = None;
        let Some(answer) = self.hop.next(self.answers.message()).await?? else { return Ok(None) };
        // A refusal names the leader, where the client can continue.
        let room = self.service.memory().room_to_relay(answer.batches.iter().map(|read| read.batch.len()).sum());
        self.room = Some(room.map_err(|cause| self.service.error_at(&self.target, cause))?);
        self.service.quotas().charge_consumed(answer.batches.iter().map(|read| read.batch.len()));
        self.idle = Some(wire::ReadResponse { batches: Vec::new(), leader: None, bookmark: None, ..answer });
        Ok(Some((answer, self)))
    }
}

/// The same service of another node.
fn log_of(channel: Channel) -> LogClient<Channel> {
    LogClient::new(channel).max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
}

fn append_request(append: wire::AppendRequest) -> AppendRequest {
    let wire::AppendRequest { topic, partition, batch, expected_offset, fence, input_digest } = append;
    AppendRequest { topic, partition, batch, conditions: encode::conditions(expected_offset, fence), input_digest }
}

#[cfg_attr(madsim, allow(unused_variables))]
fn messages_of(
    request: Request<Streaming<wire::AppendStreamRequest>>,
    notices: mpsc::Sender<()>,
) -> BoxStream<'static, Result<wire::AppendStreamRequest, Status>> {
    #[cfg(not(madsim))]
    if let Some(messages) = super::receiving::diverted(&request, notices) {
        return messages;
    }
    request.into_inner().boxed()
}

/// The requests of a stream as they come. A rejection of our own ends them and is the stream's `last_word`, once all
/// that was taken is answered: so whatever has no answer by then did not happen, as the rejection says.
fn numbered(
    requests: BoxStream<'static, Result<wire::AppendStreamRequest, Status>>,
    last_word: oneshot::Sender<Status>,
) -> impl Stream<Item = Result<NumberedAppend, ClientGone>> + Send + Unpin + 'static {
    let mut last_word = Some(last_word);
    tokio_stream::StreamExt::map_while(requests, move |request| match request {
        Ok(wire::AppendStreamRequest { number, append }) => {
            let append = append.map(append_request).ok_or_else(|| Cause::Invalid("the append is missing".into()));
            Some(Ok(NumberedAppend { number, append }))
        }
        Err(rejection) if !rejection.details().is_empty() => {
            last_word.take().map(|last_word| last_word.send(rejection));
            None
        }
        Err(_) => Some(Err(ClientGone)),
    })
}

fn stream_response(answer: NumberedOutcome) -> Result<wire::AppendStreamResponse, Status> {
    let NumberedOutcome { place: BatchRange { number, first, batches }, outcome } = answer;
    let outcome = match outcome {
        Ok(Acknowledgement { receipt, leader }) => Outcome::Receipt(wire::StreamReceipt {
            offset: receipt.offset.0,
            count: receipt.count,
            term: receipt.term.0,
            hash: encode::digest(receipt.hash),
            timestamp_ms: receipt.timestamp.0,
            repeated_append: receipt.repeated,
            leader: leader.map(encode::leader),
        }),
        Err(error) => Outcome::Failure(stream_failure(&error)),
    };
    Ok(wire::AppendStreamResponse { number, first, more: batches - 1, outcome: Some(outcome) })
}

/// One answer; its room in the node's memory is given back, since the transport takes it now.
fn read_response(answer: Result<ReadAnswer, ServiceError>) -> Result<wire::ReadResponse, Status> {
    let ReadAnswer { batches, tail, leader, bookmark, next, gap_hash, compaction, .. } = answer?;
    let batch =
        |read: ReadBatch| wire::ReadBatch { batch: read.batch, timestamp_ms: read.timestamp.0, hash: read.hash };
    let (batches, leader) = (batches.into_iter().map(batch).collect(), leader.map(encode::leader));
    Ok(wire::ReadResponse {
        batches,
        tail: tail.0,
        leader,
        bookmark: bookmark.map(Bookmark::to_wire),
        next_offset: next.0,
        gap_hash,
        cleaned_up_to: compaction.clean.0,
        compacted_through: compaction.through.0,
        tombstone_horizon: compaction.horizon.0,
    })
}
