//! The service for plain records.

use super::{encode, GrpcService};
use balsa_access::Operation;
use balsa_batch::Record;
use balsa_client::{Bookmark, ReadFrom};
use balsa_common::ids::{Offset, ProducerId, TimestampMs};
use balsa_common::limits::{READ_RESPONSE_BYTES_MAX, RECORDS_MESSAGE_BYTES_MAX};
use balsa_common::wire::{self, records_client::RecordsClient};
use balsa_server::hop::is_passed_on;
use balsa_server::rpc::Reply;
use balsa_server::service::{PlainRecord, ReadAnswer, Served, SessionPosition};
use balsa_state::catalog::QuotaKind;
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response};
use wire::read_records_request::From as PlainFrom;

impl wire::records_server::Records for GrpcService {
    async fn append_records(&self, request: Request<wire::AppendRecordsRequest>) -> Reply<wire::Receipt> {
        let wire::AppendRecordsRequest { topic, partition, records, expected_offset, fence, session } =
            request.into_inner();
        let conditions = encode::conditions(expected_offset, fence);
        let session = session.map(|wire::SessionPosition { producer_id, epoch, sequence }| SessionPosition {
            producer: ProducerId(producer_id),
            epoch,
            sequence,
        });
        let records = records.into_iter().map(plain_record);
        let appended =
            self.service.appends().append_records(topic.clone(), partition, records, conditions, session).await?;
        Ok(Response::new(encode::receipt(topic, appended)))
    }

    async fn append_to_key(&self, request: Request<wire::AppendToKeyRequest>) -> Reply<wire::AppendToKeyResponse> {
        Ok(Response::new(self.append_by_key(request.into_inner()).await?))
    }

    async fn read_key(&self, request: Request<wire::ReadKeyRequest>) -> Reply<wire::ReadKeyResponse> {
        Ok(Response::new(self.read_by_key(request.into_inner()).await?))
    }

    async fn read_records(&self, request: Request<wire::ReadRecordsRequest>) -> Reply<wire::ReadRecordsResponse> {
        let asked = request.get_ref();
        let target = self.service.target_for(Operation::Read, &asked.topic, asked.partition).await?;
        self.service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await?;
        let charged = |response: wire::ReadRecordsResponse| {
            self.service.quotas().charge_consumed(response.records.iter().map(Message::encoded_len));
            response
        };
        let bookmark = asked.bookmark.map(Bookmark::from);
        let from = match asked.from {
            None => bookmark.filter(|it| it.history != 0).map_or(ReadFrom::Earliest, |it| ReadFrom::Offset(it.offset)),
            Some(PlainFrom::Offset(offset)) => ReadFrom::Offset(Offset(offset)),
            Some(PlainFrom::TimeMs(time)) => ReadFrom::Time(TimestampMs(time)),
            Some(PlainFrom::Latest(_)) => ReadFrom::Latest,
        };
        let (wait, bytes_max) = (Duration::from_millis(asked.wait_ms.into()), asked.bytes_max);
        let (reads, began) = (self.service.reads(), Instant::now());
        let local = async {
            match asked.accepts_gaps {
                true => reads.fetch_over_gaps(target.clone(), (from, bookmark), asked.stale, bytes_max, wait).await,
                false => reads.fetch(target.clone(), (from, bookmark), asked.stale, bytes_max, wait).await,
            }
        };
        let hop = match self.service.read_replica(&target, is_passed_on(&request), local).await? {
            Served::Here(found) => return Ok(Response::new(charged(taken_apart(found, asked.count_max, bytes_max)))),
            Served::Elsewhere(hop) => hop,
        };
        let call = |channel, asked| async move {
            let there = RecordsClient::new(channel).max_decoding_message_size(2 * RECORDS_MESSAGE_BYTES_MAX);
            { there }.read_records(asked).await
        };
        let wait_ms = asked.wait_ms.saturating_sub(began.elapsed().as_millis() as u32);
        let asked =
            wire::ReadRecordsRequest { bytes_max: self.bytes_within_quota(bytes_max), wait_ms, ..request.into_inner() };
        Ok(hop.call(asked, call).await??.map(charged))
    }
}

pub fn plain_record(record: wire::Record) -> PlainRecord {
    PlainRecord {
        key: record.key,
        value: record.value,
        headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
        timestamp: record.time_ms.map(TimestampMs),
    }
}

pub(super) fn record_to_wire(record: Record, log_time: TimestampMs) -> wire::Record {
    let headers =
        record.headers.map(|header| wire::RecordHeader { key: header.key_escaped().into_owned(), value: header.value });
    wire::Record {
        key: record.key,
        value: record.value,
        headers: headers.collect(),
        time_ms: Some(record.timestamp.0),
        offset: record.offset.0,
        log_time_ms: log_time.0,
    }
}

/// As many of the records as are wanted and fit an answer, at least one.
fn taken_apart(found: ReadAnswer, count_max: u32, bytes_max: u32) -> wire::ReadRecordsResponse {
    let bounded = |wanted: u32, most: usize| if wanted == 0 { most } else { most.min(wanted as usize) };
    let (count_max, mut bytes_left) = (bounded(count_max, usize::MAX), bounded(bytes_max, READ_RESPONSE_BYTES_MAX));
    let mut records: Vec<wire::Record> = Vec::new();
    for (record, log_time) in found.records().take(count_max) {
        let record = record_to_wire(record, log_time);
        let bytes = record.encoded_len();
        if bytes > bytes_left && !records.is_empty() {
            break;
        }
        bytes_left = bytes_left.saturating_sub(bytes);
        records.push(record);
    }
    // An answer without records may still have passed a gap.
    let next_offset = records.last().map_or(found.next.0, |last| last.offset + 1);
    let last_batch = found.batches.iter().rfind(|read| read.base_offset.0 < next_offset);
    let after = |first: Bookmark| match first.offset.0 == next_offset {
        true => first,
        false => first.moved(Offset(next_offset), last_batch.map_or(0, |read| read.hash)),
    };
    let bookmark = found.bookmark.map(after).map(Bookmark::to_wire);
    let (tail, leader) = (found.tail.0.max(next_offset), found.leader.map(encode::leader));
    wire::ReadRecordsResponse { records, next_offset, tail, leader, bookmark }
}
