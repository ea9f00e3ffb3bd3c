//! Discovery requests: API versions, brokers, topics, leaders and the coordinator.

use super::apis::{Api, SERVED};
use super::codec::distinct;
use super::connection::Header;
use super::errors::{
    self, code_of, Refusal, COORDINATOR_NOT_AVAILABLE, LEADER_NOT_AVAILABLE, NONE, UNSUPPORTED_VERSION,
};
use super::leader_epochs::to_epoch;
use super::messages::*;
use super::topics::each_topic;
use super::{dialled, number, Handlers};
use balsa_access::{Kind, Operation};
use balsa_client::{Leader, Partition, Topic};
use balsa_common::ids::NodeId;
use balsa_server::service::{Cause, ServiceError};
use balsa_state::catalog::validate_topic_name;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Kind of a key for which a coordinator is looked for: a group of consumers.
const KEY_IS_GROUP: i8 = 0;
const KEY_IS_TRANSACTIONAL_ID: i8 = 1;
/// How long FindCoordinator waits for an election. If franz-go finds no coordinator, a producer fails its transaction,
/// and a consumer that is fetching its offsets loses its partitions.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Wrappers replace the library's name with their own.
fn is_librdkafka(request: &ApiVersionsRequest) -> bool {
    let (name, version) = (&request.client_software_name, &request.client_software_version);
    name.contains("rdkafka") || version.contains("rdkafka") || name.starts_with("confluent-kafka")
}

impl Handlers {
    pub(super) async fn api_versions(&self, header: &Header, request: ApiVersionsRequest) -> ApiVersionsResponse {
        header.caller.is_librdkafka.store(is_librdkafka(&request), Relaxed);
        // A client says whom it expects at this address (KIP-1242). Nodes that forward everything can stand in for each other.
        let error_code = match (request.cluster_id, request.node_id) {
            (None, -1) => NONE,
            (None, _) | (_, -1) => errors::INVALID_REQUEST,
            (Some(cluster), _) if cluster != self.service.nodes().nodes_known().0 => errors::REBOOTSTRAP_REQUIRED,
            (_, node) if node != number(self.service.node()) && !self.options.one_address => {
                errors::REBOOTSTRAP_REQUIRED
            }
            _ => NONE,
        };
        ApiVersionsResponse {
            error_code,
            api_keys: SERVED.iter().filter(|_| error_code == NONE).map(Api::to_wire).collect(),
            throttle_time_ms: 0,
        }
    }

    /// The id under which clients see this node. Nodes that share their one address all use the lowest of their ids, because
    /// a load balancer gives each connection another node.
    fn own_broker(&self) -> NodeId {
        let me = self.service.node();
        let nodes = if self.options.one_address { self.service.nodes().nodes_known().1 } else { Vec::new() };
        let own = nodes.iter().find(|(node, _)| *node == me).map(|(_, address)| address);
        nodes.iter().filter(|(_, address)| Some(address) == own).map(|(node, _)| *node).min().unwrap_or(me)
    }

    pub(super) fn brokers(&self) -> (String, Vec<Broker>) {
        let ((cluster, mut nodes), own) = (self.service.nodes().nodes_known(), self.own_broker());
        nodes.retain(|(node, _)| !self.options.one_address || *node == own);
        nodes.retain(|(_, address)| !address.is_empty());
        let broker = |(node, address): (NodeId, String)| {
            let (host, port) = dialled(&address);
            Broker {
                node_id: number(node),
                host,
                port,
                rack: self.service.nodes().rack_of(node).as_deref().map(Into::into),
            }
        };
        (cluster, nodes.into_iter().map(broker).collect())
    }

    pub(super) async fn metadata(&self, header: &Header, request: MetadataRequest) -> MetadataResponse {
        let wants_all = match &request.topics {
            None => true,
            Some(topics) => topics.is_empty() && header.version == 0,
        };
        let mut topics: Vec<MetadataTopic> = match (wants_all, request.topics) {
            // Without a majority: those that this node knows. A client takes a topic that is missing for gone.
            (true, _) | (_, None) => {
                let topics =
                    self.service.topics().list_topics().await.unwrap_or_else(|_| self.service.topics().topics_known());
                topics.into_iter().map(|topic| self.to_metadata(topic)).collect()
            }
            (false, Some(topics)) => {
                let topics = distinct(topics, |topic| self.name_asked(topic).ok_or(topic.topic_id));
                each_topic(topics, |topic| self.metadata_of(header, topic, request.allow_auto_topic_creation)).await
            }
        };
        for topic in topics.iter_mut().filter(|topic| {
            [NONE, errors::UNKNOWN_TOPIC_OR_PARTITION, errors::INVALID_TOPIC].contains(&topic.error_code)
        }) {
            let (is_asked, name) =
                (request.include_topic_authorized_operations, topic.name.as_deref().unwrap_or_default());
            topic.topic_authorized_operations = self.authorized_operations(is_asked, Kind::Topic, name);
        }
        let (cluster, mut brokers) = self.brokers();
        // librdkafka's producer gets stuck if its cached coordinator leaves the list; see `stuck_offsets`. Its admin client
        // would wait for every listed node to list groups, but asks only for brokers first.
        header.caller.may_be_producer.fetch_or(!topics.is_empty(), Relaxed);
        if !(header.caller.is_librdkafka.load(Relaxed) && header.caller.may_be_producer.load(Relaxed)) {
            self.omit_unreachable(&mut brokers, &topics);
        }
        let controller_id = number(self.own_broker());
        MetadataResponse { brokers, cluster_id: Some(cluster), controller_id, topics, ..MetadataResponse::default() }
    }

    /// Kafka lists only live brokers, and Java's admin client keeps calling a former leader while it is listed. A node that
    /// reaches no majority may itself be cut off, so it lists all others.
    fn omit_unreachable(&self, brokers: &mut Vec<Broker>, topics: &[MetadataTopic]) {
        let mut listed: BTreeSet<i32> = self.service.up().into_iter().map(number).collect();
        if listed.len() > brokers.len() / 2 && !self.options.one_address {
            listed.extend(topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id));
            brokers.retain(|broker| listed.contains(&broker.node_id));
        }
    }

    fn name_asked(&self, asked: &MetadataRequestTopic) -> Option<String> {
        // Java's consumer sends an empty name with an id, and stops updating its metadata if an error has a null name.
        let is_by_id = asked.topic_id != [0; 16];
        let name = asked.name.clone().filter(|name| !(is_by_id && name.is_empty()));
        name.or_else(|| self.service.topics().topic_named(asked.topic_id))
    }

    async fn metadata_of(&self, header: &Header, asked: MetadataRequestTopic, may_create: bool) -> MetadataTopic {
        let Some(name) = self.name_asked(&asked) else {
            let (error_code, topic_id) = (errors::UNKNOWN_TOPIC_ID, asked.topic_id);
            return MetadataTopic { error_code, topic_id, name: asked.name, ..MetadataTopic::default() };
        };
        let found = match self.service.topics().topic_for(Operation::Describe, &name).await {
            // It took the newest catalog to say so, which knows what the cluster has, too.
            Err(ServiceError { cause: Cause::UnknownTopic(_), .. })
                if may_create && self.defaults().creates_topics() =>
            {
                match self.make_with_first_use(&name).await {
                    Ok(()) => self.service.topics().topic_for(Operation::Describe, &name).await,
                    Err(error) => Err(error),
                }
            }
            found => found,
        };
        match found {
            Ok(topic) => self.to_metadata(topic),
            Err(error) => {
                let error_code = match &error.cause {
                    Cause::Invalid(_) => errors::INVALID_TOPIC,
                    Cause::UnknownTopic(_) if validate_topic_name(&name).is_err() => errors::INVALID_TOPIC,
                    // It may be there: clients give up on a topic that is not.
                    Cause::NoLeader { .. } | Cause::NoQuorum { .. } | Cause::Unknown { .. } => LEADER_NOT_AVAILABLE,
                    _ => code_of(&error),
                };
                let error_code = self.refuse(header, error_code, &error);
                MetadataTopic { error_code, name: Some(name), ..MetadataTopic::default() }
            }
        }
    }

    fn to_metadata(&self, topic: Topic) -> MetadataTopic {
        let (up, health, own) = (self.service.up(), self.service.health(), self.own_broker());
        let partition = |partition: Partition| {
            let term = self.term_to_report(partition.group, partition.leader.as_ref().map(|leader| leader.term));
            let leader = partition.leader.filter(|leader| leader.term == term);
            // A leader that lacks the client's listener counts as none.
            let mut leader = leader.filter(|leader| self.options.one_address || !leader.address.is_empty());
            let mut replicas = self.service.nodes().replicas_in_order(partition.group, partition.replicas);
            if self.options.one_address {
                replicas = vec![own];
                leader.iter_mut().for_each(|leader| leader.node = own);
            }
            let is_running =
                |node: &&NodeId| **node == own || up.contains(node) || health.is_cut(self.service.node(), **node);
            let (mut here, away): (Vec<NodeId>, Vec<NodeId>) = replicas.iter().partition(is_running);
            here.retain(|node| leader.as_ref().is_none_or(|leader| !health.lags(partition.group, leader.node, *node)));
            let ids = |nodes: &[NodeId]| nodes.iter().map(|node| number(*node)).collect::<Vec<_>>();
            MetadataPartition {
                error_code: if leader.is_some() { NONE } else { LEADER_NOT_AVAILABLE },
                partition_index: partition.partition as i32,
                leader_id: leader.as_ref().map_or(-1, |leader| number(leader.node)),
                leader_epoch: to_epoch(term),
                replica_nodes: ids(&replicas),
                isr_nodes: ids(&here),
                offline_replicas: ids(&away),
            }
        };
        MetadataTopic {
            topic_id: uuid::Uuid::parse_str(&topic.id).map(|id| *id.as_bytes()).unwrap_or_default(),
            name: Some(topic.name),
            partitions: topic.partitions.into_iter().map(partition).collect(),
            ..MetadataTopic::default()
        }
    }

    pub(super) async fn describe_cluster(
        &self,
        _: &Header,
        request: DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let (cluster_id, brokers) = self.brokers();
        let (controller_id, mut live) = (number(self.own_broker()), brokers.clone());
        self.omit_unreachable(&mut live, &[]);
        let brokers = brokers.into_iter().map(|Broker { node_id, host, port, rack }| ClusterBroker {
            broker_id: node_id,
            host,
            port,
            rack,
            is_fenced: live.iter().all(|broker| broker.node_id != node_id),
        });
        let brokers = brokers.filter(|broker| request.include_fenced_brokers || !broker.is_fenced).collect();
        let cluster_authorized_operations =
            self.authorized_operations(request.include_cluster_authorized_operations, Kind::Cluster, "");
        DescribeClusterResponse {
            cluster_id,
            cluster_authorized_operations,
            controller_id,
            brokers,
            ..DescribeClusterResponse::default()
        }
    }

    pub(super) async fn find_coordinator(
        &self,
        header: &Header,
        request: FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let keys = if header.version >= 4 { request.coordinator_keys } else { vec![request.key] };
        let kind = if request.key_type == KEY_IS_GROUP { Kind::Group } else { Kind::TransactionalId };
        header.caller.may_be_producer.fetch_or(request.key_type == KEY_IS_TRANSACTIONAL_ID, Relaxed);
        // One node coordinates all keys.
        let any = keys.iter().find(|key| self.service.access().may(Operation::Describe, kind, key));
        let found = match self.coordinator_for(header, request.key_type, any.map(String::as_str)).await {
            Ok(_) if self.options.one_address => {
                let Some(here) = self.brokers().1.pop() else { return FindCoordinatorResponse::default() };
                Ok((here.node_id, (here.host, here.port)))
            }
            Ok(leader) if leader.address.is_empty() => {
                Err((COORDINATOR_NOT_AVAILABLE, format!("node {} coordinates, but lacks this listener", leader.node)))
            }
            found => found.map(|leader| (number(leader.node), dialled(&leader.address))),
        };
        let permit =
            |key: &str| self.service.access().permit(Operation::Describe, kind, key).map_err(errors::to_refusal);
        let of = |key: String| {
            let found = found.clone().and_then(|found| permit(&key).map(|()| found));
            let (node_id, (host, port)) = found.clone().unwrap_or((-1, (String::new(), -1)));
            let (error_code, error_message) = errors::to_fields(found.map(drop));
            CoordinatorOf { key, node_id, host, port, error_code, error_message }
        };
        let mut coordinators: Vec<CoordinatorOf> = keys.into_iter().map(of).collect();
        if header.version >= 4 {
            return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
        }
        let CoordinatorOf { node_id, host, port, error_code, error_message, .. } = coordinators.remove(0);
        FindCoordinatorResponse { node_id, host, port, error_code, error_message, ..FindCoordinatorResponse::default() }
    }

    /// `key` is one that the caller may describe.
    async fn coordinator_for(&self, header: &Header, key_type: i8, key: Option<&str>) -> Result<Leader, Refusal> {
        if matches!(key_type, KEY_IS_GROUP | KEY_IS_TRANSACTIONAL_ID) {
            self.service.consumer_groups().wait_for_coordinator(ELECTION_TIMEOUT).await;
        }
        let found = match (key_type, key) {
            (KEY_IS_TRANSACTIONAL_ID, Some(id)) => self.service.transactions().coordinator(id).await,
            (KEY_IS_GROUP | KEY_IS_TRANSACTIONAL_ID, _) => self.service.consumer_groups().coordinator().await,
            _ => {
                let reason = format!("there is no coordinator for keys of type {key_type}");
                return Err((self.refuse(header, UNSUPPORTED_VERSION, &reason), reason));
            }
        };
        found.map_err(|error| (COORDINATOR_NOT_AVAILABLE, error.to_string()))
    }
}
