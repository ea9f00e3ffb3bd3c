//! The service for topics.

use super::AdminService;
use balsa_access::Operation;
use balsa_client::{NewTopic, Topic};
use balsa_common::ids::GroupId;
use balsa_common::wire::compaction_status::{FinishedPass, Pass};
use balsa_common::wire::{self, topics_client::TopicsClient};
use balsa_grpc::encode;
use balsa_server::hop::is_passed_on;
use balsa_server::rpc::Reply;
use balsa_server::service::{CleanupChange, CompactionReport, ServiceError};
use balsa_state::catalog::{IndexCheck, TopicDefaults};
use tonic::{Request, Response};

/// Zero leaves the choice to the cluster.
fn chosen(number: u32) -> Option<u32> {
    (number > 0).then_some(number)
}

fn cleanup_change(retention: Option<wire::Retention>, compaction: Option<wire::CompactionSettings>) -> CleanupChange {
    CleanupChange { retention: retention.map(Into::into), compaction: compaction.unwrap_or_default().into() }
}

fn named(settings: Vec<wire::Setting>) -> Vec<(String, Option<String>)> {
    settings.into_iter().map(|setting| (setting.name, setting.value)).collect()
}

fn compaction_status(raft_group: GroupId, report: CompactionReport) -> wire::CompactionStatus {
    let status = wire::CompactionStatus {
        enabled: report.is_enabled,
        group: raft_group.0,
        start: report.start.0,
        tail: report.tail.0,
        grown_bytes: report.grown_bytes,
        stuck: report.stuck.unwrap_or_default(),
        ..Default::default()
    };
    let Some(state) = report.state else { return status };
    wire::CompactionStatus {
        cleaned_up_to: state.clean.0,
        pass: state
            .pass
            .filter(|pass| !pass.is_paused())
            .map(|pass| Pass { cursor: pass.cursor.0, through: pass.through.0 }),
        last_pass: state.last.as_ref().map(|pass| FinishedPass {
            through: pass.through.0,
            time_ms: pass.time.0,
            took_ms: pass.took_ms,
        }),
        saved_bytes: state.saved_bytes,
        requested: state.requested.0,
        served: state.served.0,
        ..status
    }
}

impl AdminService {
    async fn index_of(&self, topic: &str) -> Result<wire::IndexStatus, ServiceError> {
        let Some((check, partitions)) = self.service.indexes().describe(topic).await? else {
            return Ok(wire::IndexStatus::default());
        };
        let (state, misplaced) = match check {
            IndexCheck::Pending => (wire::index_status::State::Building, None),
            IndexCheck::Passed => (wire::index_status::State::Ready, None),
            IndexCheck::Misplaced { partition, offset } => {
                (wire::index_status::State::Unusable, Some((partition, offset)))
            }
        };
        Ok(wire::IndexStatus {
            state: state.into(),
            offsets: partitions.iter().map(|it| it.tail.0 - it.start.0).sum(),
            indexed_offsets: partitions.iter().map(|it| it.indexed.0.saturating_sub(it.start.0)).sum(),
            misplaced_partition: misplaced.map_or(0, |(partition, _)| partition),
            misplaced_offset: misplaced.map_or(0, |(_, offset)| offset.0),
        })
    }

    fn to_wire_with_settings(&self, topic: Topic) -> wire::Topic {
        let settings = encode::settings(self.service.topics().visible_settings(&topic.name));
        wire::Topic { settings: Some(settings), ..encode::topic(topic) }
    }
}

impl wire::topics_server::Topics for AdminService {
    async fn create_topic(&self, request: Request<wire::CreateTopicRequest>) -> Reply<wire::Topic> {
        let asked = request.into_inner();
        let new = NewTopic {
            partitions: chosen(asked.partitions),
            replication: chosen(asked.replication),
            batch_bytes_max: chosen(asked.batch_bytes_max),
            ..NewTopic::default()
        };
        let cleanup = cleanup_change(asked.retention, asked.compaction);
        let (topics, settings) = (self.service.topics(), named(asked.settings));
        let created =
            topics.create_with_cleanup(&asked.name, &new, cleanup, &settings, asked.use_default_retention).await?;
        Ok(Response::new(self.to_wire_with_settings(created)))
    }

    async fn list_topics(&self, _: Request<wire::ListTopicsRequest>) -> Reply<wire::ListTopicsResponse> {
        let topics = self.service.topics().list_topics().await?.into_iter().map(encode::topic).collect();
        Ok(Response::new(wire::ListTopicsResponse { topics }))
    }

    async fn measure_topics(&self, _: Request<wire::MeasureTopicsRequest>) -> Reply<wire::MeasureTopicsResponse> {
        let topics = self.service.monitoring().topic_figures().await.into_iter().map(|topic| wire::TopicSize {
            name: topic.name.to_string(),
            records: topic.records,
            bytes: topic.bytes,
            disk_bytes: topic.disk_bytes,
            archived_bytes: topic.archived_bytes,
            silent_partitions: topic.silent_partitions,
        });
        Ok(Response::new(wire::MeasureTopicsResponse { topics: topics.collect() }))
    }

    async fn describe_topic(&self, request: Request<wire::DescribeTopicRequest>) -> Reply<wire::Topic> {
        let described = self.service.topics().topic_for(Operation::Describe, &request.into_inner().name).await?;
        Ok(Response::new(self.to_wire_with_settings(described)))
    }

    async fn alter_topic(&self, request: Request<wire::AlterTopicRequest>) -> Reply<wire::Topic> {
        let wire::AlterTopicRequest { name, partitions, batch_bytes_max, retention, compaction, settings } =
            request.into_inner();
        let (topics, cleanup) = (self.service.topics(), cleanup_change(retention, compaction));
        let altered = match cleanup == CleanupChange::default() && settings.is_empty() {
            true => topics.alter_topic(&name, partitions, batch_bytes_max).await?,
            false => topics.alter_with_cleanup(&name, partitions, batch_bytes_max, cleanup, &named(settings)).await?,
        };
        Ok(Response::new(self.to_wire_with_settings(altered)))
    }

    async fn delete_topic(&self, request: Request<wire::DeleteTopicRequest>) -> Reply<wire::DeleteTopicResponse> {
        let wire::DeleteTopicRequest { name, force } = request.into_inner();
        self.service.topics().delete_topic(&name, force).await?;
        Ok(Response::new(wire::DeleteTopicResponse {}))
    }

    async fn compact_partition(
        &self,
        request: Request<wire::CompactPartitionRequest>,
    ) -> Reply<wire::CompactPartitionResponse> {
        let asked = request.into_inner();
        let target = self.service.target_for(Operation::Delete, &asked.topic, asked.partition).await?;
        let index = self.service.topics().request_compaction(&target).await?;
        Ok(Response::new(wire::CompactPartitionResponse { request: index.0 }))
    }

    async fn describe_index(&self, request: Request<wire::DescribeIndexRequest>) -> Reply<wire::IndexStatus> {
        Ok(Response::new(self.index_of(&request.get_ref().topic).await?))
    }

    async fn describe_compaction(
        &self,
        request: Request<wire::DescribeCompactionRequest>,
    ) -> Reply<wire::CompactionStatus> {
        let (is_forwarded, asked) = (is_passed_on(&request), request.into_inner());
        let target = self.service.target_for(Operation::Describe, &asked.topic, asked.partition).await?;
        if let Some(leader) = self.service.leads_elsewhere(&asked.topic, asked.partition).filter(|_| !is_forwarded) {
            let call = |channel, asked| async move { TopicsClient::new(channel).describe_compaction(asked).await };
            return self.service.hop(leader).for_read().call(asked, call).await?;
        }
        Ok(Response::new(compaction_status(target.group(), self.service.topics().compaction_report(&target).await?)))
    }

    async fn defaults(&self, request: Request<wire::TopicDefaults>) -> Reply<wire::TopicDefaults> {
        let wire::TopicDefaults { create_topics, topic_partitions, leader_zones, retention_ms, copy_bytes_per_second } =
            request.into_inner();
        // Checked first, so that an invalid request changes nothing.
        let zones = match leader_zones {
            Some(zones) => Some(self.service.topics().check_leader_zones(&zones.names).await?),
            None => None,
        };
        let retention = match retention_ms {
            Some(ms) => Some(self.service.topics().check_default_retention(ms).await?),
            None => None,
        };
        let copy_limit = match copy_bytes_per_second {
            Some(limit) => Some(self.service.topics().check_copy_limit(limit).await?),
            None => None,
        };
        let said = TopicDefaults { create_topics, topic_partitions };
        let TopicDefaults { create_topics, topic_partitions } = match said == TopicDefaults::default() {
            true => self.service.topics().topic_defaults().await?,
            false => self.service.topics().set_topic_defaults(said).await?,
        };
        if let Some(zones) = zones {
            self.service.topics().set_leader_zones(zones).await?;
        }
        if let Some(retention) = retention {
            self.service.topics().set_default_retention(retention).await?;
        }
        if let Some(limit) = copy_limit {
            self.service.topics().set_copy_limit(limit).await?;
        }
        let copy_bytes_per_second = Some(self.service.topics().copy_limit().unwrap_or(0));
        let retention_ms = Some(self.service.topics().default_retention_ms().unwrap_or(0));
        let names = self.service.topics().leader_zones();
        let leader_zones = (!names.is_empty()).then_some(wire::ZoneList { names });
        Ok(Response::new(wire::TopicDefaults {
            create_topics,
            topic_partitions,
            leader_zones,
            retention_ms,
            copy_bytes_per_second,
        }))
    }
}
