//! `POST /topics/NAME/records`: appends one value or many lines, and responds once a majority has them.
//!
//! `input` turns the body into records, and `encode` applies schemas. All records are checked before the first is appended.
//! Those of one partition form one batch; several partitions are not atomic.

mod encode;
mod failure;
mod gzip;
mod headers;
mod identity;
mod input;
pub(super) mod key;

pub(super) use failure::Failure;

use super::body::{discard, receive, ReservedBody};
use super::query::Query;
use super::Shared;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::Json;
use balsa_access::Operation;
use balsa_batch::Partitioner;
use balsa_common::ids::Offset;
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_server::service::table::judged;
use balsa_server::service::{Conditions, PlainRecord, PreparedBatch, Service, ServiceError, Target, Traffic};
use balsa_state::catalog::QuotaKind;
use balsa_state::partition::{Claim, Fence, IdempotencyKey, RequestId};
use encode::Encoder;
use futures::future::join_all;
use identity::RetryIdentity;
use input::{Encoders, Input};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use tonic::Status;

const PARAMETERS: &str =
    "key, partition, partitions, partitioner, expected_offset, fence, format, headers, encode_null, schema, schema_version, message, key_schema, key_schema_version and key_message";
/// A larger body is parsed off the network threads.
const INLINE_BYTES_MAX: usize = 16 << 10;

#[derive(Serialize)]
struct Appended {
    topic: String,
    /// In the order of the request.
    records: Vec<Place>,
    /// An earlier request had appended them all.
    repeated: bool,
    /// The topic's present number and partitioner, for the next request of a session.
    partitions: u32,
    partitioner: String,
    /// Of the key, after a request to one; null if that is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Option<String>>,
}

#[derive(Serialize)]
struct Place {
    partition: u32,
    offset: u64,
}

/// Decides each record's partition.
struct Routing {
    /// The one that the request names.
    partition: Option<u32>,
    partitions: u32,
    partitioner: Partitioner,
    /// For records without a key.
    turn: u64,
    /// An expected offset is that of one partition, which the request must determine.
    expects_offset: bool,
}

#[derive(Default)]
struct Plan {
    /// Of each record, with its offset within its batch.
    places: Vec<Place>,
    /// An index refuses these, unless they are a retry. They go first, so that a refused request appends nothing.
    misplaced: Vec<PreparedBatch>,
    batches: Vec<PreparedBatch>,
}

pub(super) async fn answer(State(shared): State<Arc<Shared>>, Path(topic): Path<String>, request: Request) -> Response {
    let (head, mut body) = request.into_parts();
    append(&shared, topic, &head, &mut body).await.inspect_err(|_| discard(body)).map(Json).into_response()
}

async fn append(shared: &Shared, topic: String, head: &Parts, body: &mut Body) -> Result<Appended, Failure> {
    let service = shared.enter_and_stay(head, const { judged("POST /topics/{topic}/records") }).await?;
    let first = service.target_for(Operation::Write, &topic, 0).await?;
    if [IF_MATCH, IF_NONE_MATCH].iter().any(|name| head.headers.contains_key(name)) {
        return Err(Failure::invalid(format!("If-Match and If-None-Match need PUT /topics/{topic}/keys/KEY")));
    }
    let mut query = Query::of(&head.uri);
    let (input, partition) = (Input::of(&mut query, head)?, query.parsed::<u32>("partition", "a number")?);
    let conditions = Conditions {
        expected_offset: query.parsed("expected_offset", "a number")?.map(Offset),
        fence: query.text("fence").map(|text| Fence::parse(&text)).transpose().map_err(Failure::invalid)?,
        key: None,
    };
    let named = (query.parsed("partitions", "a number")?, query.parsed("partitioner", "murmur2, crc32 or fnv1a")?);
    let encoders = [Encoder::of(&service, &mut query, "key_").await?, Encoder::of(&service, &mut query, "").await?];
    query.finish(PARAMETERS)?;
    let (identity, is_compressed, format) =
        (RetryIdentity::of(&service, head)?, gzip::is_used(&head.headers)?, input.format());
    let must_name = matches!(identity, Some(RetryIdentity::Session { .. })) && partition.is_none();
    let (partitions, partitioner) = partitioning(&service, &first, named, must_name).await?;

    let body = receive(&service, Traffic::Records, body, REQUEST_BYTES_MAX).await?;
    let body = Arc::new(if is_compressed { gzip::decompress(&service, body).await? } else { body });
    let records = parse(&service, input, body.clone(), &encoders).await?;
    let mut fingerprint = identity.map_or(0, |_| fingerprint(&body.bytes, partition, &encoders, &records));
    if must_name {
        // Otherwise a partition would take a different share of the records for a retry.
        let parts = [&fingerprint.to_le_bytes()[..], &partitions.to_le_bytes(), &[partitioner as u8]];
        fingerprint = IdempotencyKey::of(parts).to_number();
    }
    service.quotas().await_quota_briefly(QuotaKind::Produce, records.iter().map(input::stored_bytes).sum()).await?;

    // The retry of an idempotent request must find the same partition.
    let any = || service.appends().available_partition(&first, shared.appends.fetch_add(1, Ordering::Relaxed)).into();
    let routing = Routing {
        partition,
        partitions,
        partitioner,
        turn: identity.map_or_else(any, RetryIdentity::turn),
        expects_offset: conditions.expected_offset.is_some(),
    };
    // Before the claim, so that a refused request does not use up its key.
    let mut plan = routing.plan(&service, &first, &records).await?;
    let mut id = identity.map(|identity| identity.to_id(fingerprint));
    if let Some(RetryIdentity::Key(key)) = identity {
        let Claim { fingerprint, partitions } =
            claim(&service, (&topic, partitioner), key, fingerprint, format, &encoders).await?;
        if partitions != routing.partitions {
            plan = Routing { partitions, ..routing }.plan(&service, &first, &records).await?;
        }
        // A partition may remember a key for longer than its claim lasts, and must not take new records for a retry.
        let key = IdempotencyKey::of([&key.0[..], &fingerprint.to_le_bytes()]);
        id = Some(RequestId { key, sequence: 0, fingerprint: 0 });
    }
    drop((records, body)); // the batches reserve from the same budget
    append_all(&service, &first, plan, id, &conditions).await
}

/// A retry must reach the same partitions, although the topic may have grown or got another partitioner. A session claims
/// nothing, so its request alone decides.
async fn partitioning(
    service: &Service,
    first: &Target,
    named: (Option<u32>, Option<Partitioner>),
    must_name: bool,
) -> Result<(u32, Partitioner), Failure> {
    let (count, partitioner) = (first.topic_partitions(), first.partitioner());
    match named {
        _ if first.is_indexed() && !must_name => Ok((count, partitioner)),
        (Some(0), _) => Err(Failure::invalid("partitions must be at least 1")),
        (None, _) | (_, None) if must_name => Err(Failure::invalid(format!(
            "a request in a session must name its partition, or how to choose it: add partitions={count}&partitioner={partitioner}"
        ))),
        (named_count, named_partitioner) => {
            let count = named_count.unwrap_or(count);
            service.target_for(Operation::Write, first.name().0, count - 1).await?;
            Ok((count, named_partitioner.unwrap_or(partitioner)))
        }
    }
}

async fn parse(
    service: &Service,
    input: Input,
    body: Arc<ReservedBody>,
    encoders: &Encoders,
) -> Result<Vec<PlainRecord>, Failure> {
    let (bytes, has_lines, copies) = (body.bytes.len(), input.has_lines(), encoders.clone());
    let split = move || input.records(&body.bytes, &copies);
    let records = if bytes > INLINE_BYTES_MAX { service.compute(bytes, split).await? } else { split() }?;
    match encoders.iter().any(Option::is_some) {
        true => encode::encode_all(service, records, encoders.clone(), has_lines).await,
        false => Ok(records),
    }
}

/// Covers the body and all that selects partitions. Encoded values are left out: a retry may meet a newer schema.
fn fingerprint(body: &[u8], partition: Option<u32>, encoders: &[Option<Encoder>], records: &[PlainRecord]) -> u64 {
    let partition = partition.map_or(-1, i64::from).to_le_bytes();
    let keys = records.iter().flat_map(|record| record.key.as_deref().map_or([&b""[..]; 2], |key| [b"key", key]));
    let subjects = encoders.iter().map(|encoder| encoder.as_ref().map_or(&[][..], |it| it.subject.as_bytes()));
    IdempotencyKey::of([body, &partition].into_iter().chain(subjects).chain(keys)).to_number()
}

/// Returns the key's first use.
async fn claim(
    service: &Service,
    (topic, partitioner): (&str, Partitioner),
    key: IdempotencyKey,
    content: u64,
    format: [u8; 2],
    encoders: &Encoders,
) -> Result<Claim, Failure> {
    let [of_key, of_value] = encoders.each_ref().map(|it| it.as_ref().map(Encoder::parameters).unwrap_or_default());
    let parts = [&content.to_le_bytes()[..], &format, of_key.as_bytes(), of_value.as_bytes()];
    // With another partitioner, a retry would reach partitions that do not know it.
    let number = [partitioner as u8];
    let unusual = (partitioner != Partitioner::default()).then_some(&number[..]);
    let with_format = IdempotencyKey::of(parts.into_iter().chain(unusual)).to_number();
    match service.appends().claim_key(topic, key, with_format).await {
        // A key that was stored below feature level 6 has the fingerprint of the content alone.
        Ok(first) if [content, with_format].contains(&first.fingerprint) => Ok(first),
        Ok(_) => {
            let why =
                "this Idempotency-Key was already used with another body, format, partition, record key, schema or partitioner";
            Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, why))
        }
        // A claim appends nothing, even if it took effect.
        Err(error) if error.may_have_happened() => {
            Err(Status::unavailable(format!("{topic}/0 did not confirm the Idempotency-Key in time")).into())
        }
        Err(error) => Err(error.into()),
    }
}

impl Routing {
    async fn plan(&self, service: &Service, first: &Target, records: &[PlainRecord]) -> Result<Plan, Failure> {
        let (mut plan, mut shares) = (Plan::default(), BTreeMap::<u32, Vec<PlainRecord>>::new());
        for record in records {
            let of_key = || record.key.as_ref().map(|key| self.partitioner.partition(key, self.partitions));
            let partition = self.partition.or_else(of_key).unwrap_or((self.turn % u64::from(self.partitions)) as u32);
            let share = shares.entry(partition).or_default();
            plan.places.push(Place { partition, offset: share.len() as u64 });
            share.push(record.clone());
        }
        let is_chosen = self.partition.is_some() || self.partitions == 1 || records.iter().all(|it| it.key.is_some());
        if self.expects_offset && (shares.len() > 1 || !is_chosen) {
            return Err(Failure::invalid("expected_offset applies to one partition; add the parameter partition"));
        }
        let is_outdated = first.is_indexed()
            && (self.partitions, self.partitioner) != (first.topic_partitions(), first.partitioner());
        for (partition, records) in shares {
            let mut keys = records.iter().filter_map(|record| record.key.as_ref());
            let is_misplaced = is_outdated && keys.any(|key| first.partition_of(key) != partition);
            let batch = service.appends().prepare(first.name().0, partition, records).await?;
            if is_misplaced { &mut plan.misplaced } else { &mut plan.batches }.push(batch);
        }
        Ok(plan)
    }
}

async fn append_all(
    service: &Service,
    first: &Target,
    Plan { mut places, misplaced, batches }: Plan,
    id: Option<RequestId>,
    conditions: &Conditions,
) -> Result<Appended, Failure> {
    let (count, mut receipts, mut errors) = (misplaced.len() + batches.len(), BTreeMap::new(), Vec::new());
    for together in [misplaced, batches] {
        let appends =
            together.into_iter().map(|batch| service.appends().append_prepared(batch, id, conditions.clone()));
        for outcome in join_all(appends).await {
            match outcome {
                Ok(done) => drop(receipts.insert(done.acknowledgement.receipt.partition, done.acknowledgement.receipt)),
                Err(error) => errors.push(error),
            }
        }
        if !errors.is_empty() {
            break;
        }
    }
    match errors.into_iter().max_by_key(ServiceError::may_have_happened) {
        Some(error) if receipts.is_empty() => Err(error.into()),
        Some(error) => {
            let done = receipts.len();
            let why = format!("{done} of {count} partitions have appended their records, but another failed: {error}");
            let mut failure = Failure::from(error).after_partial_effect();
            (failure.message, failure.may_have_happened) = (why, true);
            Err(failure)
        }
        None => {
            places.iter_mut().for_each(|place| place.offset += receipts[&place.partition].offset.0);
            Ok(Appended {
                topic: first.name().0.into(),
                records: places,
                repeated: receipts.values().all(|receipt| receipt.repeated),
                partitions: first.topic_partitions(),
                partitioner: first.partitioner().to_string(),
                version: None,
            })
        }
    }
}
