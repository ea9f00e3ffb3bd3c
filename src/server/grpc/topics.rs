//! The service for topics.

use super::{encode, GrpcService};
use crate::client::{NewTopic, Topic};
use crate::common::access::Operation;
use crate::common::wire;
use crate::server::rpc::Reply;
use crate::state::catalog::{SettingsChange, TopicDefaults, TopicSettings};
use tonic::{Request, Response};

/// Zero leaves the choice to the cluster.
fn chosen(number: u32) -> Option<u32> {
    (number > 0).then_some(number)
}

fn to_settings_change(retention: Option<wire::Retention>) -> SettingsChange {
    match retention {
        None => SettingsChange::default(),
        Some(wire::Retention { age_ms, bytes }) => {
            SettingsChange { retention_ms: Some(age_ms), retention_bytes: Some(bytes), has_log_time: None }
        }
    }
}

impl GrpcService {
    fn to_wire(&self, topic: Topic) -> wire::Topic {
        let settings = self.service.settings_of(&topic.name).unwrap_or_default();
        let retention = wire::Retention { age_ms: settings.retention_ms, bytes: settings.retention_bytes };
        wire::Topic { retention: Some(retention), ..encode::topic(topic) }
    }
}

#[tonic::async_trait]
impl wire::topics_server::Topics for GrpcService {
    async fn create_topic(&self, request: Request<wire::CreateTopicRequest>) -> Reply<wire::Topic> {
        let asked = request.into_inner();
        let new = NewTopic {
            partitions: chosen(asked.partitions),
            replication: chosen(asked.replication),
            batch_bytes_max: chosen(asked.batch_bytes_max),
        };
        let settings = TopicSettings::default().with(to_settings_change(asked.retention));
        let created = self.service.create_topic(&asked.name, &new, settings).await?;
        Ok(Response::new(self.to_wire(created)))
    }

    async fn list_topics(&self, _: Request<wire::ListTopicsRequest>) -> Reply<wire::ListTopicsResponse> {
        let topics = self.service.topics().await?.into_iter().map(|topic| self.to_wire(topic)).collect();
        Ok(Response::new(wire::ListTopicsResponse { topics }))
    }

    async fn measure_topics(&self, _: Request<wire::MeasureTopicsRequest>) -> Reply<wire::MeasureTopicsResponse> {
        let topics = self.service.topic_figures().await.into_iter().map(|topic| wire::TopicSize {
            name: topic.name.to_string(),
            records: topic.records,
            bytes: topic.bytes,
            disk_bytes: topic.disk_bytes,
            silent_partitions: topic.silent_partitions,
        });
        Ok(Response::new(wire::MeasureTopicsResponse { topics: topics.collect() }))
    }

    async fn describe_topic(&self, request: Request<wire::DescribeTopicRequest>) -> Reply<wire::Topic> {
        let described = self.service.topic_for(Operation::Describe, &request.into_inner().name).await?;
        Ok(Response::new(self.to_wire(described)))
    }

    async fn alter_topic(&self, request: Request<wire::AlterTopicRequest>) -> Reply<wire::Topic> {
        let wire::AlterTopicRequest { name, partitions, batch_bytes_max, retention } = request.into_inner();
        let altered = match retention {
            None => self.service.alter_topic(&name, partitions, batch_bytes_max).await?,
            Some(_) => {
                let change = to_settings_change(retention);
                self.service.alter_and_set_topic(&name, partitions, batch_bytes_max, change).await?
            }
        };
        Ok(Response::new(self.to_wire(altered)))
    }

    async fn delete_topic(&self, request: Request<wire::DeleteTopicRequest>) -> Reply<wire::DeleteTopicResponse> {
        let wire::DeleteTopicRequest { name, force } = request.into_inner();
        self.service.delete_topic(&name, force).await?;
        Ok(Response::new(wire::DeleteTopicResponse {}))
    }

    async fn defaults(&self, request: Request<wire::TopicDefaults>) -> Reply<wire::TopicDefaults> {
        let wire::TopicDefaults { create_topics, topic_partitions } = request.into_inner();
        let said = TopicDefaults { create_topics, topic_partitions };
        let TopicDefaults { create_topics, topic_partitions } = match said == TopicDefaults::default() {
            true => self.service.topic_defaults().await?,
            false => self.service.set_topic_defaults(said).await?,
        };
        Ok(Response::new(wire::TopicDefaults { create_topics, topic_partitions }))
    }
}
