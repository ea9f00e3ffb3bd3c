//! A client for the source. It only reads, and leaves retries to its callers.

mod config;
mod connection;
mod groups;
mod keystore;
mod partitions;
mod properties;

pub(crate) use config::ClientSettings;
pub(crate) use connection::Connection;
pub(crate) use groups::SourceGroup;
pub(crate) use partitions::{Bound, SourcePartition};

use crate::command::Pattern;
use crate::Result;
use balsa_kafka::codec::Field;
use balsa_kafka::messages::*;
use balsa_kafka::{apis, errors};
use balsa_pipe::exit::Failure;
use connection::Call;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::sync::Mutex;
use tokio::time::Instant;

const TOPIC_RESOURCE: i8 = 2;
const CONFIGS_AT_ONCE: usize = 200;
/// The topic id of a source that has none.
pub(crate) const NO_ID: [u8; 16] = [0; 16];

pub(crate) struct Source {
    pub settings: ClientSettings,
    pub cluster: String,
    /// The configured servers and the brokers. The one that last responded is first.
    servers: RefCell<Vec<String>>,
    /// For everything but fetches.
    links: RefCell<BTreeMap<String, Rc<Mutex<Link>>>>,
}

#[derive(Default)]
struct Link {
    connection: Option<Connection>,
    /// Requests that were waiting then fail too, instead of timing out one after another.
    failed: Option<(Instant, String)>,
}

pub(crate) struct SourceTopic {
    pub name: String,
    pub id: [u8; 16],
    /// By number.
    pub partitions: Vec<SourcePartition>,
}

impl Source {
    pub async fn connect(settings: ClientSettings) -> Result<Source> {
        let servers = RefCell::new(settings.servers.clone());
        let source = Source { settings, cluster: String::new(), servers, links: RefCell::default() };
        let metadata = source.metadata(Some(&[])).await;
        let metadata = metadata.map_err(|it| it.advised("check --from, and the security settings in --from-config"))?;
        Ok(Source { cluster: metadata.cluster_id.unwrap_or_default(), ..source })
    }

    /// Kafka's cluster ids are in Base64.
    pub fn is_balsa(&self) -> bool {
        uuid::Uuid::try_parse(&self.cluster).is_ok()
    }

    pub fn servers(&self) -> Vec<String> {
        self.servers.borrow().clone()
    }

    async fn call<T: Field>(&self, address: &str, call: Call, request: &impl Field) -> Result<T> {
        let (link, began) = (self.links.borrow_mut().entry(address.into()).or_default().clone(), Instant::now());
        let mut link = link.lock().await;
        if let Some((_, why)) = link.failed.as_ref().filter(|(at, _)| *at > began) {
            return Err(Failure::unavailable(why));
        }
        // The broker may have closed an idle connection.
        if let Some(mut idle) = link.connection.take() {
            if let Ok(response) = idle.call(call.clone(), request).await {
                link.connection = Some(idle);
                return Ok(response);
            }
        }
        let fresh = async {
            let mut connection = Connection::open(address, &self.settings).await?;
            Ok::<_, Failure>((connection.call(call, request).await?, connection))
        };
        let (response, connection) =
            fresh.await.inspect_err(|it| link.failed = Some((Instant::now(), it.message().into())))?;
        link.connection = Some(connection);
        Ok(response)
    }

    pub async fn call_any<T: Field>(&self, call: Call, request: &impl Field) -> Result<T> {
        let mut first_failure = None;
        for server in self.servers() {
            match self.call(&server, call.clone(), request).await {
                Ok(response) => {
                    self.servers.borrow_mut().sort_by_key(|other| *other != server);
                    return Ok(response);
                }
                Err(failure) => first_failure = first_failure.or(Some(failure)),
            }
        }
        Err(first_failure.expect("there is a server"))
    }

    /// Fails with a precondition if another cluster has taken the source's place.
    async fn metadata(&self, topics: Option<&[&str]>) -> Result<MetadataResponse> {
        let named = |name: &&str| MetadataRequestTopic { name: Some(name.to_string()), topic_id: NO_ID };
        let topics = topics.map(|names| names.iter().map(named).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() };
        let metadata: MetadataResponse = self.call_any((apis::METADATA, 7..=12), &request).await?;
        if metadata.brokers.is_empty() {
            return Err(Failure::unavailable("the source has no active broker"));
        }
        let cluster = metadata.cluster_id.as_deref().unwrap_or_default();
        if !self.cluster.is_empty() && cluster != self.cluster {
            return Err(other_cluster(&self.cluster, cluster));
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
            topics.push(SourceTopic { name, id: topic_id, partitions: partitions.collect() });
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// The effective settings, by topic.
    pub async fn configs(&self, topics: &[SourceTopic]) -> Result<BTreeMap<String, DescribedConfigs>> {
        let mut configs = BTreeMap::new();
        for topics in topics.chunks(CONFIGS_AT_ONCE) {
            let resources = topics.iter().map(|topic| DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: topic.name.clone(),
                configuration_keys: None,
            });
            let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
            let response: DescribeConfigsResponse = self.call_any((apis::DESCRIBE_CONFIGS, 1..=4), &request).await?;
            configs.extend(response.results.into_iter().map(|it| (it.resource_name.clone(), it)));
        }
        Ok(configs)
    }
}

fn address(host: &str, port: i32) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

pub(crate) fn other_cluster(copied: &str, found: &str) -> Failure {
    let why = format!("the copy is of cluster {copied}, but the source is cluster {found}: it was restored or created again, or --from is wrong");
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
        errors::NOT_LEADER_OR_FOLLOWER | errors::FENCED_LEADER_EPOCH => "the leader is changing".into(),
        other => format!("Kafka error {other}"),
    };
    Err(Failure::unavailable(format!("cannot {} in the source: {why}", action())))
}
