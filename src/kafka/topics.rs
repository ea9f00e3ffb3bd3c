//! Creates and deletes topics, and adds partitions.

use super::configs::{change_of, topic_configs};
use super::connection::{End, Header};
use super::errors::{self, code_of, shortened, to_fields, to_refusal, Refusal};
use super::messages::*;
use super::Handlers;
use balsa_access::{Kind, Operation};
use balsa_client::{NewTopic, Topic};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, REPLICAS_MAX, TOPIC_PARTITIONS_MAX};
use balsa_server::service::{Cause, ServiceError, StoredTopic};
use balsa_state::catalog::{validate_topic_name, ConfigureTopic, TopicDefaults, TopicSettings, REPLICATION_DEFAULT};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

/// Left to the cluster.
const ANY: i32 = -1;

/// A bound that a dry run holds too.
fn at_most(count: u32, limit: usize, code: i16, what: &str) -> Result<(), Refusal> {
    match count as usize > limit {
        true => Err((code, format!("a topic can have at most {limit} {what}, not {count}"))),
        false => Ok(()),
    }
}

/// Handles the topics of a request concurrently, because each may wait for a commit and an election. The results keep
/// their order.
pub(super) async fn each_topic<T, F: Future>(topics: Vec<T>, handle: impl Fn(T) -> F) -> Vec<F::Output> {
    const AT_ONCE: usize = 256;
    let (mut results, mut topics) = (Vec::new(), topics.into_iter());
    while topics.len() > 0 {
        results.extend(join_all(topics.by_ref().take(AT_ONCE).map(&handle)).await);
    }
    results
}

/// What clients are told of a node's data directory.
pub(super) const LOG_DIR: &str = "balsa";

impl Handlers {
    pub(super) async fn create_topics(
        &self,
        header: &Header,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, End> {
        let topics = each_topic(request.topics, |topic| async move {
            let name = topic.name.clone();
            match self.create_topic(topic, request.validate_only).await {
                Ok(created) => self.counted(header, created),
                Err((error_code, text)) => {
                    let error_message = Some(shortened(text));
                    Ok(CreatedTopic { name, error_code, error_message, ..CreatedTopic::default() })
                }
            }
        });
        let topics = topics.await.into_iter().collect::<Result<Vec<_>, End>>()?;
        Ok(CreateTopicsResponse { topics, throttle_time_ms: 0 })
    }

    /// What holds for topics that a client does not describe, as this node knows it.
    pub(super) fn defaults(&self) -> TopicDefaults {
        self.service.topics().topic_defaults_known().or(self.options.defaults)
    }

    /// A topic that was not there. Somebody else may be quicker.
    pub(super) async fn make_with_first_use(&self, name: &str) -> Result<(), ServiceError> {
        let partitions = Some(self.defaults().partitions());
        let new = NewTopic { partitions, ..NewTopic::default() };
        let mut configure = ConfigureTopic::default();
        self.service.topics().add_default_retention(name, &mut configure).await?;
        match self
            .service
            .topics()
            .create_configured_topic(name, &new, TopicSettings::default().with(configure.change), configure.kept)
            .await
        {
            Ok(_) | Err(ServiceError { cause: Cause::TopicExists(_), .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn create_topic(&self, wanted: CreatableTopic, validate_only: bool) -> Result<CreatedTopic, Refusal> {
        let CreatableTopic { name, num_partitions, replication_factor, assignments, configs } = wanted;
        validate_topic_name(&name).map_err(|error| (errors::INVALID_TOPIC, error.to_string()))?;
        if !assignments.is_empty() {
            let text = "manual replica assignment is not supported; create the topic, then use `balsa partition move`";
            return Err((errors::INVALID_REPLICA_ASSIGNMENT, text.into()));
        }
        let count = |number: i32, code: i16, what: &str| match number {
            ANY => Ok(None),
            number if number > 0 => Ok(Some(number as u32)),
            number => Err((code, format!("{what} cannot be {number}"))),
        };
        let partitions = count(num_partitions, errors::INVALID_PARTITIONS, "the number of partitions")?;
        let partitions = match partitions {
            Some(partitions) => partitions,
            None => {
                let newest = self.service.topics().topic_defaults().await.map_err(to_refusal)?;
                newest.or(self.options.defaults).partitions()
            }
        };
        let replication =
            count(replication_factor.into(), errors::INVALID_REPLICATION_FACTOR, "the replication factor")?;
        at_most(partitions, TOPIC_PARTITIONS_MAX, errors::INVALID_PARTITIONS, "partitions")?;
        at_most(replication.unwrap_or(0), REPLICAS_MAX, errors::INVALID_REPLICATION_FACTOR, "replicas")?;
        let mut configure = ConfigureTopic::default();
        for ConfigValue { name, value } in configs {
            change_of(&name, value.as_deref(), &mut configure)?;
        }
        self.check_settings(&Default::default(), &configure, replication.unwrap_or(REPLICATION_DEFAULT)).await?;
        self.service.topics().add_default_retention(&name, &mut configure).await.map_err(to_refusal)?;
        let ConfigureTopic { change, batch_bytes_max, kept, .. } = configure;
        let new = NewTopic { partitions: Some(partitions), replication, batch_bytes_max, ..NewTopic::default() };
        let settings = TopicSettings::default().with(change);
        let configs =
            Some(self.created_configs(&name, &new, self.service.topics().for_new_topic(&new, settings, kept.clone())));
        if validate_only {
            return match self.service.topics().topic_for(Operation::Create, &name).await {
                Ok(_) => Err(to_refusal(Cause::TopicExists(name).into())),
                Err(ServiceError { cause: Cause::UnknownTopic(_), .. }) => {
                    Ok(CreatedTopic { configs, ..self.would_be(name, partitions, replication)? })
                }
                Err(error) => Err(to_refusal(error)),
            };
        }
        let topic =
            self.service.topics().create_configured_topic(&name, &new, settings, kept).await.map_err(to_refusal)?;
        let Topic { id, partitions, replication, .. } = topic;
        Ok(CreatedTopic {
            name,
            topic_id: uuid::Uuid::parse_str(&id).map(|id| *id.as_bytes()).unwrap_or_default(),
            configs,
            num_partitions: partitions.len() as i32,
            replication_factor: replication as i16,
            ..CreatedTopic::default()
        })
    }

    fn created_configs(
        &self,
        name: &str,
        new: &NewTopic,
        (settings, rest): (TopicSettings, ConfigureTopic),
    ) -> Vec<CreatedConfig> {
        if !self.service.access().may(Operation::DescribeConfigs, Kind::Topic, name) {
            return Vec::new();
        }
        let kept = rest.kept.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let created = |DescribedConfig { name, value, config_source, .. }| CreatedConfig {
            name,
            value,
            config_source,
            ..CreatedConfig::default()
        };
        topic_configs(settings, new.batch_bytes_max.unwrap_or(BATCH_BYTES_DEFAULT as u32), &kept)
            .into_iter()
            .map(created)
            .collect()
    }

    /// What a topic that could be created would be.
    fn would_be(&self, name: String, partitions: u32, replication: Option<u32>) -> Result<CreatedTopic, Refusal> {
        let nodes = self.service.nodes().nodes_known().1.len() as u32;
        let replication = replication.unwrap_or(nodes.min(REPLICATION_DEFAULT));
        if replication > nodes {
            let text = format!("replication factor {replication} exceeds the number of nodes; the cluster has {nodes}");
            return Err((errors::INVALID_REPLICATION_FACTOR, text));
        }
        Ok(CreatedTopic {
            name,
            num_partitions: partitions as i32,
            replication_factor: replication as i16,
            ..CreatedTopic::default()
        })
    }

    pub(super) async fn delete_topics(&self, header: &Header, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let by_name = |name| DeletableTopic { name: Some(name), ..DeletableTopic::default() };
        let topics: Vec<DeletableTopic> = match header.version {
            ..=5 => request.topic_names.into_iter().map(by_name).collect(),
            _ => request.topics,
        };
        let responses = each_topic(topics, |DeletableTopic { name, topic_id }| async move {
            let Some(name) = name.or_else(|| self.service.topics().topic_named(topic_id)) else {
                let error_code = errors::UNKNOWN_TOPIC_ID;
                return DeletedTopic { topic_id, error_code, ..DeletedTopic::default() };
            };
            let known_id = self.service.topics().id_of_topic(&name);
            let deleted = self.service.topics().delete_topic(&name, false).await;
            let topic_id = known_id.filter(|_| deleted.is_ok()).unwrap_or(topic_id);
            let deleted = deleted.inspect_err(|error| _ = self.refuse(header, code_of(error), error));
            let (error_code, error_message) = to_fields(deleted.map_err(to_refusal));
            DeletedTopic { name: Some(name), topic_id, error_code, error_message }
        });
        DeleteTopicsResponse { responses: responses.await, throttle_time_ms: 0 }
    }

    /// What this node has on its disk. Its directory is no concern of clients.
    pub(super) async fn describe_log_dirs(
        &self,
        _: &Header,
        request: DescribeLogDirsRequest,
    ) -> DescribeLogDirsResponse {
        if let Err(refused) = self.service.access().permit_cluster(Operation::Describe) {
            return DescribeLogDirsResponse { error_code: code_of(&refused), ..DescribeLogDirsResponse::default() };
        }
        let wants_all = request.topics.is_none();
        let mut wanted = BTreeMap::<String, BTreeSet<i32>>::new();
        for DescribeLogDirsTopic { topic, partitions } in request.topics.unwrap_or_default() {
            wanted.entry(topic).or_default().extend(partitions);
        }
        let stored = self.service.monitoring().stored_here(|name| wants_all || wanted.contains_key(name)).await;
        let topics = stored.into_iter().map(|StoredTopic { name, partitions }| {
            let asked = wanted.get(&name);
            let is_asked = |index: i32| asked.is_none_or(|indexes| indexes.contains(&index));
            let partitions = partitions.into_iter().map(|(number, bytes)| LogDirPartition {
                partition_index: number as i32,
                partition_size: bytes as i64,
                ..LogDirPartition::default()
            });
            LogDirTopic { partitions: partitions.filter(|one| is_asked(one.partition_index)).collect(), name }
        });
        let topics = topics.collect();
        let usable_bytes = self.service.monitoring().disk_space().await.map_or(-1, |disk| disk.free_bytes as i64);
        let dir = LogDir { log_dir: LOG_DIR.into(), topics, usable_bytes, ..LogDir::default() };
        DescribeLogDirsResponse { results: vec![dir], ..DescribeLogDirsResponse::default() }
    }

    pub(super) async fn create_partitions(
        &self,
        _: &Header,
        request: CreatePartitionsRequest,
    ) -> CreatePartitionsResponse {
        let results = each_topic(request.topics, |CreatePartitionsTopic { name, count, assignments }| async move {
            let added = self.add_partitions(&name, count, assignments.is_some(), request.validate_only).await;
            let (error_code, error_message) = to_fields(added);
            TopicError { name, error_code, error_message }
        });
        CreatePartitionsResponse { results: results.await, throttle_time_ms: 0 }
    }

    async fn add_partitions(&self, name: &str, count: i32, placed: bool, validate_only: bool) -> Result<(), Refusal> {
        if placed {
            return Err((errors::INVALID_REPLICA_ASSIGNMENT, "manual replica assignment is not supported".into()));
        }
        let present =
            self.service.topics().topic_for(Operation::Alter, name).await.map_err(to_refusal)?.partitions.len() as i32;
        if count <= present {
            let text = format!("topic {name:?} has {present} partitions; the new count must be higher, not {count}");
            return Err((errors::INVALID_PARTITIONS, text));
        }
        at_most(count as u32, TOPIC_PARTITIONS_MAX, errors::INVALID_PARTITIONS, "partitions")?;
        if !validate_only {
            let added = self.service.topics().alter_topic(name, Some(count as u32), None).await;
            added.map_err(|error| match &error.cause {
                Cause::Rejected { .. } => (errors::INVALID_PARTITIONS, error.to_string()),
                _ => to_refusal(error),
            })?;
        }
        Ok(())
    }
}
