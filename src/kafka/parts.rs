//! Streams very large Produce requests. Some clients put the batches for all of a node's partitions into one request,
//! and would retry forever if it were refused.
//!
//! Such a request is never buffered in full, or a few clients could exhaust the node's memory budget. Each batch is
//! submitted as it arrives, and the bytes in flight are limited.
//!
//! A refused request of any size also comes through here, because skipping its batches takes no memory.

use super::codec::{ListLimits, Malformed};
use super::connection::{read_whole, to_io, Answer, Caller, Header, BODY_TIMEOUT};
use super::errors::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS};
use super::inbox::Inbox;
use super::messages::{ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, ProducedTopic, RecordsTopic};
use super::one_address::merge;
use super::patience::Patience;
use super::produce::{failed, NO_ACKS};
use super::topic_ref::RECORDS_BY_ID;
use super::{apis, Handlers};
use balsa_batch::BatchError;
use balsa_budget::{Awaited, Watched};
use balsa_common::limits::BATCH_BYTES_MAX;
use balsa_server::service::Traffic;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::FutureExt;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader, Take};
use tokio::time::timeout;

/// More than the fields before the first topic take.
pub(super) const HEAD_BYTES: usize = 128 << 10;
/// Bytes of one request whose outcome is waited for at a time.
const IN_FLIGHT_BYTES: usize = 16 << 20;

/// The fields of a request as they arrive.
struct Arriving<'a, S> {
    incoming: BufReader<Take<Watched<'a, &'a mut Inbox<S>>>>,
    patience: &'a mut Patience,
    is_flexible: bool,
    limits: ListLimits,
}

impl<S: AsyncRead + Unpin> Arriving<'_, S> {
    async fn varint(&mut self) -> io::Result<u32> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let byte = self.incoming.read_u8().await?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| to_io(Malformed("a length is too large")));
            }
        }
        Err(to_io(Malformed("a varint is too long")))
    }

    /// A length before bytes and lists, or, if `is_short`, before a text. What is not there has none.
    async fn len(&mut self, is_short: bool) -> io::Result<usize> {
        let len = match (self.is_flexible, is_short) {
            (true, _) => i64::from(self.varint().await?) - 1,
            (false, true) => i64::from(self.incoming.read_i16().await?),
            (false, false) => i64::from(self.incoming.read_i32().await?),
        };
        Ok(len.max(0) as usize)
    }

    /// The length of a list, inside structures whose strings have `string_bytes`.
    async fn list_len(&mut self, string_bytes: usize) -> io::Result<usize> {
        let len = self.len(false).await?;
        self.limits.count(len, string_bytes).map(|()| len).map_err(to_io)
    }

    async fn text(&mut self) -> io::Result<String> {
        let len = self.len(true).await?;
        if len > i16::MAX as usize {
            return Err(to_io(Malformed("a string is too long")));
        }
        let text = String::from_utf8(read_whole(&mut self.incoming, len).await?.into());
        text.map_err(|_| to_io(Malformed("a string is not valid UTF-8")))
    }

    async fn topic(&mut self, version: i16) -> io::Result<RecordsTopic> {
        match version >= RECORDS_BY_ID {
            true => Ok(RecordsTopic::Id(self.incoming.read_u128().await?.to_be_bytes())),
            false => Ok(self.text().await?.into()),
        }
    }

    async fn pass_over(&mut self, len: usize) -> io::Result<()> {
        tokio::io::copy(&mut (&mut self.incoming).take(len as u64), &mut tokio::io::sink()).await.map(drop)
    }

    /// Passes over the fields behind a structure.
    async fn skip_tagged(&mut self) -> io::Result<()> {
        if self.is_flexible {
            for _ in 0..self.varint().await? {
                self.varint().await?;
                let len = self.varint().await? as usize;
                self.pass_over(len).await?;
            }
        }
        Ok(())
    }
}

/// Outcomes in the order of their batches, and what these take of the node's memory.
#[derive(Default)]
struct InFlight {
    outcomes: VecDeque<(usize, BoxFuture<'static, ProduceResponse>)>,
    bytes: usize,
    done: Vec<ProducedTopic>,
}

impl InFlight {
    fn add(&mut self, bytes: usize, outcome: BoxFuture<'static, ProduceResponse>) {
        self.bytes += bytes;
        self.outcomes.push_back((bytes, outcome));
    }

    /// Waits for the oldest one; false if there is none. Cancelling it loses nothing.
    async fn wait(&mut self) -> bool {
        let Some((bytes, outcome)) = self.outcomes.front_mut() else { return false };
        let (bytes, response) = (*bytes, outcome.await);
        self.outcomes.pop_front();
        self.done.extend(response.responses);
        self.bytes -= bytes;
        true
    }
}

impl Handlers {
    /// Takes a request of `len` bytes as it arrives. The returned future has the answer. `None` if the client has gone.
    pub(super) async fn begin_in_parts<S: AsyncRead + Unpin>(
        &self,
        inbox: &mut Inbox<S>,
        len: usize,
        caller: &Arc<Caller>,
        patience: &mut Patience,
    ) -> io::Result<Option<BoxFuture<'static, Answer>>> {
        let head_len = HEAD_BYTES.min(len);
        let mut head = timeout(BODY_TIMEOUT, read_whole(inbox, head_len)).await??;
        let header = Header::read(&mut head, caller).map_err(to_io)?.ok().filter(|one| one.api.key == apis::PRODUCE);
        let header = header.ok_or_else(|| to_io(Malformed("it is too long")))?;
        let unread = len - head_len + head.len();
        inbox.put_back(head);
        let is_flexible = header.api.is_flexible(header.version);
        let inbox = self.service.account().watch(inbox, Awaited::Request);
        let incoming = BufReader::new(inbox.take(unread as u64));
        let mut arriving = Arriving { incoming, patience, is_flexible, limits: ListLimits::of_request() };

        let transactional_id = match header.version {
            ..=2 => None,
            _ => Some(arriving.text().await?).filter(|id| !id.is_empty()),
        };
        let (acks, timeout_ms) = (arriving.incoming.read_i16().await?, arriving.incoming.read_i32().await?);
        let id_bytes = transactional_id.as_ref().map_or(0, String::len);
        let mut under_way = InFlight::default();
        for _ in 0..arriving.list_len(id_bytes).await? {
            let name = timeout(BODY_TIMEOUT, arriving.topic(header.version)).await??;
            for _ in 0..arriving.list_len(id_bytes + name.name().len()).await? {
                let request = |partition| {
                    let topics = vec![ProduceTopic { name: name.clone(), partitions: vec![partition] }];
                    ProduceRequest { transactional_id: transactional_id.clone(), acks, timeout_ms, topics }
                };
                if self.take_part(&header, &mut arriving, &name, request, &mut under_way).await?.is_none() {
                    return Ok(None);
                }
                arriving.skip_tagged().await?;
            }
            arriving.skip_tagged().await?;
        }
        arriving.skip_tagged().await?;
        arriving.pass_over(len).await?;
        Ok(Some(Box::pin(async move {
            while under_way.wait().await {}
            let mut response = ProduceResponse::default();
            merge(&mut response.responses, under_way.done);
            header.produced(response, acks != NO_ACKS)
        })))
    }

    /// Submits or refuses the next partition's batch. `None` if the client has gone.
    async fn take_part<S: AsyncRead + Unpin>(
        &self,
        header: &Header,
        arriving: &mut Arriving<'_, S>,
        name: &RecordsTopic,
        request: impl FnOnce(ProducePartition) -> ProduceRequest,
        under_way: &mut InFlight,
    ) -> io::Result<Option<()>> {
        let (index, len) = (arriving.incoming.read_i32().await?, arriving.len(false).await?);
        let room = if len > BATCH_BYTES_MAX {
            Err((MESSAGE_TOO_LARGE, BatchError::TooLong { len, max: BATCH_BYTES_MAX }.to_string()))
        } else {
            let room = async {
                while under_way.bytes + len > IN_FLIGHT_BYTES && under_way.wait().await {}
                if let Some(room) = self.service.memory().try_room_for(Traffic::Records, len) {
                    return Ok(room);
                }
                // Only this task releases the memory of the earlier batches.
                while under_way.wait().await {}
                self.room_for(Traffic::Records, len).await
            };
            let Some(room) = arriving.patience.wait(arriving.incoming.get_mut().get_mut().stream, room).await else {
                return Ok(None);
            };
            room.map_err(|refusal| (NOT_ENOUGH_REPLICAS, refusal))
        };
        let room = match room {
            Ok(room) => room?,
            Err((code, text)) => {
                timeout(BODY_TIMEOUT, arriving.pass_over(len)).await??;
                self.refuse(header, code, &format_args!("topic {:?}: {text}", name.named(&self.service)));
                let refusal = failed(index, code, text);
                self.count_refusal(header, name, &refusal).map_err(to_io)?;
                let responses = vec![ProducedTopic { name: name.clone(), partitions: vec![refusal] }];
                under_way.add(0, std::future::ready(ProduceResponse { responses, throttle_time_ms: 0 }).boxed());
                return Ok(Some(()));
            }
        };
        let batch: Bytes = timeout(BODY_TIMEOUT, read_whole(&mut arriving.incoming, len)).await??;
        let (inbox, request) = (
            &mut *arriving.incoming.get_mut().get_mut().stream,
            request(ProducePartition { index, records: Some(batch) }),
        );
        let submitted = self.produce(header, request, arriving.patience.deadline_to_submit(inbox));
        let outcome = inbox.during(submitted).await.map_err(to_io)?;
        let outcome = async move {
            let outcome = outcome.await;
            drop(room);
            outcome
        };
        under_way.add(len, outcome.boxed());
        Ok(Some(()))
    }
}
