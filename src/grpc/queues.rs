//! The service for work queues.
//!
//! `Acquire` asks one leader at a time for records, without waiting, and returns the first that it gets. If there are none,
//! it waits on all leaders with calls that lock nothing. It therefore locks no more than it returns, unless a node fails.

use super::records::record_to_wire;
use super::{coordinator, GrpcService};
use balsa_access::Operation;
use balsa_batch as batch;
use balsa_common::ids::Offset;
use balsa_common::limits::{
    PLAIN_READ_WAIT_MS_MAX, QUEUE_RECORDS_MAX, READ_RESPONSE_BYTES_MAX, RECORDS_MESSAGE_BYTES_MAX,
};
use balsa_common::wire::{self, queues_client::QueuesClient};
use balsa_server::arrival::Arrival;
use balsa_server::hop::{is_passed_on, Lost};
use balsa_server::rpc::Reply;
use balsa_server::service::consumers::{check_name, ShareHeartbeat};
use balsa_server::service::queues::{AckOutcome, AcquireRequest, Acquired, IdleQueues, QueueRoute};
use balsa_server::service::{Cause, ServiceError};
use balsa_state::catalog::{validate_topic_name, QuotaKind, GROUP_SETTINGS};
use balsa_state::partition::{Ack, AckType, Holder};
use futures::future::{select_all, BoxFuture, FutureExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};
use tonic::{Request, Response, Status};

/// How long a leader that is reachable but stuck can keep a worker from the other partitions.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Records look available until another worker's lock on them is committed. This pause avoids a busy loop meanwhile.
const CONTENTION_PAUSE: Duration = Duration::from_millis(5);

type Acquisition = Result<wire::AcquireResponse, Status>;

impl wire::queues_server::Queues for GrpcService {
    async fn acquire(&self, request: Request<wire::AcquireRequest>) -> Reply<wire::AcquireResponse> {
        let (began, may_forward, asked) = (Instant::now(), !is_passed_on(&request), request.into_inner());
        let until = began + Duration::from_millis(asked.wait_ms.min(PLAIN_READ_WAIT_MS_MAX).into());
        self.service.queues().admit_worker(&asked.group).await?;
        let mut was_ready = false;
        loop {
            let routes = self.service.queues().queue_routes(&asked.topic, &asked.partitions, may_forward).await?;
            if !asked.wait_only {
                let is_allowed = self.service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await.is_ok();
                let response = match is_allowed {
                    true => self.acquire_from_any(&asked, &routes, began).await?,
                    false => wire::AcquireResponse::default(),
                };
                self.service.quotas().charge_consumed(response.records.iter().map(prost::Message::encoded_len));
                if !response.records.is_empty() || response.is_empty || response.is_stopped || Instant::now() >= until {
                    return Ok(Response::new(response));
                }
            }
            if was_ready {
                sleep(CONTENTION_PAUSE).await;
            }
            let wait = until.saturating_duration_since(Instant::now());
            let waits = Vec::from_iter(routes.iter().map(|route| self.ask_queue_leader(&asked, route, Some(wait))));
            let response = select_all(waits).await.0?;
            if asked.wait_only || !response.is_ready {
                return Ok(Response::new(response));
            }
            was_ready = true;
        }
    }

    async fn acknowledge(&self, request: Request<wire::AcknowledgeRequest>) -> Reply<wire::AcknowledgeResponse> {
        let asked = request.into_inner();
        self.service.queues().admit_worker(&asked.group).await?;
        let target = self.service.target_for(Operation::Read, &asked.topic, asked.partition).await?;
        let (group, acks) = (Arc::<str>::from(asked.group.as_str()), acks_of(&asked)?);
        self.service.queues().explain(&group, Holder(asked.lock_token), &target, &acks, &asked.reason).await?;
        let submitted = self.service.queues().acknowledge(&group, Holder(asked.lock_token), &target, acks).await?;
        Ok(Response::new(match submitted.await? {
            AckOutcome::Applied { lock_ms } => {
                wire::AcknowledgeResponse { is_applied: true, is_finished: false, lock_ms }
            }
            AckOutcome::NotHeld { is_finished } => wire::AcknowledgeResponse { is_finished, ..Default::default() },
        }))
    }

    async fn heartbeat(&self, mut request: Request<wire::HeartbeatRequest>) -> Reply<wire::HeartbeatResponse> {
        self.service.queues().admit_worker(&request.get_ref().group).await?;
        check_heartbeat(request.get_ref())?;
        if request.get_ref().host.is_empty() {
            let host = request.extensions().get::<Arrival>().map(|arrival| arrival.host().to_string());
            request.get_mut().host = host.unwrap_or_default();
        }
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move { QueuesClient::new(channel).heartbeat(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        let wire::HeartbeatRequest { group, member_id, epoch, topics, client_id, host } = request.into_inner();
        let topics = (!topics.is_empty()).then(|| topics.into_iter().map(Arc::<str>::from).collect());
        let heartbeat = ShareHeartbeat {
            member: member_id.into(),
            epoch,
            client: client_id.into(),
            host: host.into(),
            rack: None,
            topics,
        };
        Ok(Response::new(match self.service.consumer_groups().share_heartbeat(&group, heartbeat).await? {
            Some(member) => wire::HeartbeatResponse { epoch: member.epoch as i32, interval_ms: member.interval_ms },
            None => wire::HeartbeatResponse { epoch: -1, interval_ms: 0 },
        }))
    }

    async fn configure(&self, request: Request<wire::ConfigureRequest>) -> Reply<wire::ConfigureResponse> {
        let wire::ConfigureRequest { group, changes } = request.into_inner();
        if !changes.is_empty() {
            let changes = Vec::from_iter(changes.into_iter().map(|change| (change.name, change.value)));
            self.service.consumer_groups().configure_group(&group, &changes, false).await?;
            return Ok(Response::new(wire::ConfigureResponse::default()));
        }
        let values = self.service.consumer_groups().group_settings(&group).await?;
        let setting =
            |name: &str| Some(wire::GroupSetting { name: name.into(), value: Some(values.get(name)?.into()) });
        let settings = GROUP_SETTINGS.iter().filter_map(|known| setting(known.0)).collect();
        Ok(Response::new(wire::ConfigureResponse { settings }))
    }
}

impl GrpcService {
    /// A partition's failure is reported only if no other partition has records.
    async fn acquire_from_any(
        &self,
        asked: &wire::AcquireRequest,
        routes: &[QueueRoute],
        began: Instant,
    ) -> Acquisition {
        let (mut idle, mut failure) = (Some(IdleQueues::default()), None);
        for route in routes {
            let waited_ms = began.elapsed().as_millis() as u32;
            match timeout(LEADER_TIMEOUT, self.ask_queue_leader(asked, route, None)).await {
                Ok(Ok(response)) if response.records.is_empty() => {
                    idle = idle.filter(|_| response.is_empty || response.is_stopped).map(|so_far| IdleQueues {
                        failed: so_far.failed + response.failed,
                        is_stopped: so_far.is_stopped || response.is_stopped,
                    });
                }
                Ok(Ok(response)) => return Ok(wire::AcquireResponse { waited_ms, ..response }),
                Ok(Err(status)) => failure = Some(status),
                Err(_) => {
                    failure =
                        Some(Lost { node: route.node, reason: "timed out".into(), may_have_happened: true }.into())
                }
            }
        }
        failure.map_or(Ok(without_records(idle)), Err)
    }

    /// With `wait`, waits for records and locks none. Without, locks records and does not wait.
    fn ask_queue_leader<'a>(
        &'a self,
        asked: &wire::AcquireRequest,
        route: &'a QueueRoute,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Acquisition> {
        let (wait_ms, partitions) = (wait.unwrap_or_default().as_millis() as u32, route.partitions.clone());
        let asked = wire::AcquireRequest { wait_ms, wait_only: wait.is_some(), partitions, ..asked.clone() };
        if route.node == self.service.node() {
            return self.acquire_here(asked, route).boxed();
        }
        let hop = self.service.hop(route.node);
        let hop = if asked.wait_only { hop.for_read() } else { hop };
        Box::pin(async move {
            let call = |channel, asked| async move {
                QueuesClient::new(channel).max_decoding_message_size(2 * RECORDS_MESSAGE_BYTES_MAX).acquire(asked).await
            };
            hop.call(asked, call).await?.map(Response::into_inner)
        })
    }

    async fn acquire_here(&self, asked: wire::AcquireRequest, route: &QueueRoute) -> Acquisition {
        let request = AcquireRequest {
            group: asked.group.into(),
            holder: self.service.queues().new_holder(),
            targets: route.targets.clone(),
            records_max: (asked.count_max as usize).clamp(1, QUEUE_RECORDS_MAX),
            bytes_max: self.service.quotas().limit_to_quota(READ_RESPONSE_BYTES_MAX),
            wait: Duration::from_millis(asked.wait_ms.into()),
            is_native: true,
        };
        let (mut response, mut failure) = (wire::AcquireResponse::default(), None);
        if asked.wait_only {
            response.is_ready = self.service.queues().await_acquirable(&request).await;
            return Ok(response);
        }
        let outcomes = self.service.queues().acquire(&request, std::future::pending()).await;
        for (partition, outcome) in route.partitions.iter().zip(outcomes) {
            match outcome {
                Ok(acquired) => response.records.extend(delivered(&acquired, *partition, request.holder)),
                Err(error) => failure = Some(error),
            }
        }
        if !response.records.is_empty() {
            let settings = self.service.queues().queue_settings(&request.group);
            response.delivery_limit = settings.deliveries_max.into();
            response.dead_letter_topic = settings.dead_letters.as_deref().unwrap_or_default().to_owned();
            response.drops_failed = settings.dead_letters.is_none() && !settings.keeps_failed;
        } else if let Some(error) = failure {
            return Err(error.into());
        } else if asked.check_empty {
            response = without_records(self.service.queues().idle_queues(&request.group, &route.targets).await?);
        }
        Ok(response)
    }
}

fn without_records(idle: Option<IdleQueues>) -> wire::AcquireResponse {
    let Some(IdleQueues { failed, is_stopped }) = idle else { return wire::AcquireResponse::default() };
    wire::AcquireResponse { is_empty: !is_stopped, is_stopped, failed, ..Default::default() }
}

/// The locked records. The batches may contain others too.
fn delivered(acquired: &Acquired, partition: u32, holder: Holder) -> impl Iterator<Item = wire::AcquiredRecord> + '_ {
    let records = acquired.batches.iter().flat_map(|read| batch::records(&read.batch).map(|it| (it, read.timestamp)));
    records.filter_map(move |(record, log_time)| {
        let index = acquired.deliveries.partition_point(|delivery| delivery.offsets.end <= record.offset);
        let delivery = acquired.deliveries.get(index).filter(|delivery| delivery.offsets.contains(&record.offset))?;
        Some(wire::AcquiredRecord {
            partition,
            record: Some(record_to_wire(record, log_time)),
            delivery_count: delivery.count.into(),
            lock_token: holder.0,
            lock_ms: acquired.lock_ms,
        })
    })
}

fn check_heartbeat(asked: &wire::HeartbeatRequest) -> Result<(), ServiceError> {
    for topic in &asked.topics {
        validate_topic_name(topic).map_err(|error| Cause::Invalid(error.to_string()))?;
    }
    let names = [&asked.member_id, &asked.client_id, &asked.host];
    Ok(names.into_iter().filter(|name| !name.is_empty()).try_for_each(|name| check_name(name))?)
}

fn acks_of(asked: &wire::AcknowledgeRequest) -> Result<Vec<Ack>, ServiceError> {
    let kind = u8::try_from(asked.action).ok().and_then(AckType::from_code);
    let Some(kind) = kind.filter(|_| (1..=QUEUE_RECORDS_MAX).contains(&asked.offsets.len())) else {
        return Err(
            Cause::Invalid(format!("an acknowledgement needs an action and 1 to {QUEUE_RECORDS_MAX} offsets")).into()
        );
    };
    let runs = asked.offsets.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    Ok(runs.map(|run| Ack { offsets: Offset(run[0])..Offset(run[0].saturating_add(run.len() as u64)), kind }).collect())
}
