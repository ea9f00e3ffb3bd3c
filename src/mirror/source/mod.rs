//! A client for the source. It only reads, and leaves retries to its callers.

mod config;
mod connection;
mod fenced;
mod groups;
mod keystore;
mod links;
mod majority;
mod partitions;
mod properties;

pub(crate) use config::ClientSettings;
pub(crate) use connection::Connection;
pub(crate) use groups::{SourceGroup, SourceGroups};
pub(crate) use partitions::{Bound, SourcePartition};

use crate::command::Pattern;
use crate::Result;
use balsa_client::{Client, ClientOptions, Tls};
use balsa_common::wire::internal::TargetTopic;
use balsa_import::plan::{other_cluster, Origin, NO_ID};
use balsa_kafka::messages::*;
use balsa_kafka::{apis, errors};
use balsa_terminal::exit::Failure;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const METADATA: connection::Call = (apis::METADATA, 7..=12);
const DESCRIBE_CONFIGS: connection::Call = (apis::DESCRIBE_CONFIGS, 1..=4);
const TOPIC_RESOURCE: i8 = 2;
const CONFIGS_AT_ONCE: usize = 200;

pub(crate) struct Source {
    pub settings: ClientSettings,
    pub cluster: String,
    /// The configured servers and the brokers. The one that last responded is first.
    servers: RefCell<Vec<String>>,
    /// For everything but fetches.
    links: RefCell<BTreeMap<String, Rc<links::Link>>>,
    /// When to describe each group again, and the topics that its members read.
    assignments: RefCell<BTreeMap<String, (std::time::Instant, Vec<String>)>>,
    /// The source has refused to list the groups that have settings.
    hides_configured_groups: std::cell::Cell<bool>,
}

pub(crate) struct SourceTopic {
    pub name: String,
    pub id: [u8; 16],
    /// There is a topic with the name that a state machine would give to its snapshots.
    pub has_snapshots: bool,
    /// By number.
    pub partitions: Vec<SourcePartition>,
}

impl SourceTopic {
    /// Names the topic in Balsa's own protocol.
    pub fn as_target(&self) -> TargetTopic {
        TargetTopic { name: self.name.clone(), id: self.id.to_vec().into(), ..TargetTopic::default() }
    }
}

impl Source {
    pub async fn connect(settings: ClientSettings) -> Result<Source> {
        let servers = RefCell::new(settings.servers.clone());
        let source = Source {
            settings,
            cluster: String::new(),
            servers,
            links: RefCell::default(),
            assignments: RefCell::default(),
            hides_configured_groups: false.into(),
        };
        let metadata = source.metadata(Some(&[])).await;
        let metadata = metadata.map_err(|it| it.advised("check --from, and the security settings in --from-config"))?;
        Ok(Source { cluster: metadata.cluster_id.unwrap_or_default(), ..source })
    }

    /// Balsa's cluster ids have 32 hexadecimal digits. Kafka's are in Base64, or have dashes.
    pub fn is_balsa(&self) -> bool {
        self.cluster.len() == 32 && uuid::Uuid::try_parse(&self.cluster).is_ok()
    }

    pub fn origin(&self, topic_id: [u8; 16]) -> Origin<'_> {
        Origin { cluster: &self.cluster, topic_id }
    }

    pub fn servers(&self) -> Vec<String> {
        self.servers.borrow().clone()
    }

    /// For what Kafka's protocol hides.
    pub fn balsa(&self, servers: Vec<String>) -> Result<Client> {
        let options = ClientOptions::default();
        let Some(mut tls) = self.settings.tls.clone().map(Tls::through) else {
            return Ok(Client::connect(servers, options)?);
        };
        if let Some(login) = &self.settings.login {
            tls = tls.with_password(&login.user, &login.password).map_err(|error| Failure::usage(error.to_string()))?;
        }
        Ok(Client::connect_by_tls(servers, options, &tls)?)
    }

    /// Fails with a precondition if another cluster has taken the source's place.
    async fn metadata(&self, topics: Option<&[&str]>) -> Result<MetadataResponse> {
        let began = std::time::Instant::now();
        let mut metadata: MetadataResponse = self.call_any(METADATA, &metadata_request(topics)).await?;
        if topics.is_none() {
            metadata = self.newest_metadata(metadata, began.elapsed()).await;
        }
        if metadata.brokers.is_empty() {
            return Err(Failure::unavailable("the source has no active broker"));
        }
        let cluster = metadata.cluster_id.as_deref().unwrap_or_default();
        if !self.cluster.is_empty() && cluster != self.cluster {
            return Err(wrong_cluster(other_cluster(&self.cluster, cluster)));
        }
        let (mut servers, mut known) = (self.servers.borrow_mut(), self.settings.servers.clone());
        known.extend(metadata.brokers.iter().map(|it| address(&it.host, it.port)));
        known.sort_by_key(|server| (*server != servers[0], server.clone()));
        known.dedup();
        *servers = known;
        Ok(metadata)
    }

    /// By name, without internal topics.
    pub async fn topics(&self, pattern: &Pattern) -> Result<Vec<SourceTopic>> {
        self.topics_among(None, |name| pattern.matches(name)).await
    }

    /// A partition with its present topic id, leader and epoch.
    pub async fn refreshed(&self, partition: &SourcePartition) -> Result<SourcePartition> {
        let topics = self.topics_among(Some(&[&partition.topic]), |_| true).await?;
        let found = topics.into_iter().flat_map(|topic| topic.partitions).nth(partition.number as usize);
        found.ok_or_else(|| Failure::unavailable(format!("the source no longer has {partition}")))
    }

    async fn topics_among(&self, names: Option<&[&str]>, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<SourceTopic>> {
        let (MetadataResponse { brokers, topics: all, .. }, mut topics) = (self.metadata(names).await?, Vec::new());
        let brokers = BTreeMap::from_iter(brokers.iter().map(|it| (it.node_id, Rc::from(address(&it.host, it.port)))));
        let machines = BTreeSet::from_iter(
            all.iter().filter_map(|it| Some(it.name.as_ref()?.strip_suffix(".snapshots")?.to_owned())),
        );
        for MetadataTopic { name, topic_id, is_internal, mut partitions, .. } in all {
            let name = name.unwrap_or_default();
            if is_internal || name.starts_with("__") || !is_wanted(&name) || partitions.is_empty() {
                continue;
            }
            partitions.sort_by_key(|partition| partition.partition_index);
            let topic = Rc::<str>::from(name.as_str());
            let partitions = partitions.iter().map(|partition| SourcePartition {
                topic: topic.clone(),
                topic_id,
                number: partition.partition_index,
                leader: brokers.get(&partition.leader_id).cloned(),
                epoch: partition.leader_epoch,
            });
            topics.push(SourceTopic {
                has_snapshots: machines.contains(&name),
                name,
                id: topic_id,
                partitions: partitions.collect(),
            });
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// The effective settings, by topic.
    pub async fn configs(&self, topics: &[SourceTopic]) -> Result<BTreeMap<String, DescribedConfigs>> {
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        let server = if self.is_balsa() { Some(self.current_server().await?) } else { None };
        let described = names.chunks(CONFIGS_AT_ONCE).map(async |names| match &server {
            Some(server) => {
                let request = configs_request(TOPIC_RESOURCE, names);
                Ok(self.call::<DescribeConfigsResponse>(server, DESCRIBE_CONFIGS, &request).await?.results)
            }
            None => self.describe_configs(TOPIC_RESOURCE, names).await,
        });
        let described = futures::future::try_join_all(described).await?.into_iter().flatten();
        Ok(described.map(|it| (it.resource_name.clone(), it)).collect())
    }

    async fn describe_configs(&self, resource_type: i8, names: &[&str]) -> Result<Vec<DescribedConfigs>> {
        Ok(self
            .call_any::<DescribeConfigsResponse>(DESCRIBE_CONFIGS, &configs_request(resource_type, names))
            .await?
            .results)
    }
}

fn configs_request(resource_type: i8, names: &[&str]) -> DescribeConfigsRequest {
    let resource = |name: &&str| DescribeConfigsResource {
        resource_type,
        resource_name: name.to_string(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: names.iter().map(resource).collect(), ..Default::default() }
}

fn metadata_request(topics: Option<&[&str]>) -> MetadataRequest {
    let named = |name: &&str| MetadataRequestTopic { name: Some(name.to_string()), topic_id: NO_ID };
    let topics = topics.map(|names| names.iter().map(named).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

fn address(host: &str, port: i32) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

pub(crate) fn wrong_cluster(why: String) -> Failure {
    Failure::precondition(why)
        .advised("keep the copy with `balsa mirror promote --force`, or discard it with `balsa mirror reset`")
}

/// Turns one of Kafka's error codes into a failure.
pub(crate) fn check(code: i16, action: impl FnOnce() -> String) -> Result<()> {
    let why = match code {
        errors::NONE => return Ok(()),
        errors::TOPIC_AUTHORIZATION_FAILED..=errors::CLUSTER_AUTHORIZATION_FAILED => {
            return Err(Failure::denied(format!("the source does not permit this user to {}", action())))
        }
        errors::UNKNOWN_TOPIC_OR_PARTITION | errors::UNKNOWN_TOPIC_ID => "the topic is unknown".into(),
        errors::UNSTABLE_OFFSET_COMMIT => "a transaction is open".into(),
        errors::COORDINATOR_LOAD_IN_PROGRESS..=errors::NOT_COORDINATOR => "the coordinator is changing".into(),
        errors::NOT_LEADER_OR_FOLLOWER | errors::FENCED_LEADER_EPOCH | errors::UNKNOWN_LEADER_EPOCH => {
            "the leader is changing".into()
        }
        other => format!("Kafka error {other}"),
    };
    Err(Failure::unavailable(format!("cannot {} in the source: {why}", action())))
}
