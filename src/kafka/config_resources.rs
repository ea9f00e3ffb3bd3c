//! ListConfigResources (KIP-1142). `kafka-configs` uses it to find groups that have settings but no members.

use super::connection::Header;
use super::errors::{code_of, UNSUPPORTED_VERSION};
use super::messages::*;
use super::Handlers;
use balsa_access::Operation;
use balsa_server::service::ServiceError;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;
const TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

impl Handlers {
    pub(super) async fn list_config_resources(
        &self,
        header: &Header,
        request: ListConfigResourcesRequest,
    ) -> ListConfigResourcesResponse {
        let types = if header.version == 0 { vec![CLIENT_METRICS] } else { request.resource_types };
        if !types.iter().all(|it| TYPES.contains(it)) {
            return ListConfigResourcesResponse { error_code: UNSUPPORTED_VERSION, ..Default::default() };
        }
        match self.config_resources(&types).await {
            Ok(config_resources) => ListConfigResourcesResponse { config_resources, ..Default::default() },
            Err(error) => ListConfigResourcesResponse { error_code: code_of(&error), ..Default::default() },
        }
    }

    /// No types means all.
    async fn config_resources(&self, types: &[i8]) -> Result<Vec<ListedConfigResource>, ServiceError> {
        self.service.access().permit_cluster(Operation::DescribeConfigs)?;
        let mut resources = Vec::new();
        for resource_type in TYPES {
            let names: Vec<String> = match resource_type {
                _ if !types.is_empty() && !types.contains(&resource_type) => continue,
                TOPIC => self.service.topics().list_topics().await?.into_iter().map(|topic| topic.name).collect(),
                BROKER => self.brokers().1.iter().map(|broker| broker.node_id.to_string()).collect(),
                GROUP => {
                    self.service.consumer_groups().configured_groups().await?.iter().map(ToString::to_string).collect()
                }
                _ => continue,
            };
            resources
                .extend(names.into_iter().map(|resource_name| ListedConfigResource { resource_name, resource_type }));
        }
        Ok(resources)
    }
}
