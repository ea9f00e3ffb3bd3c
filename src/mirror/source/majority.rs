//! Finds a node of a Balsa source whose settings and permissions are current. One without a majority serves its own copy, which
//! may be old, and an old retention or cleanup policy would destroy the standby's records.

use super::{configs_request, Source, DESCRIBE_CONFIGS};
use crate::Result;
use balsa_kafka::messages::DescribeConfigsResponse;
use balsa_kafka::{errors, MAJORITY_RESOURCE};
use balsa_terminal::exit::Failure;

impl Source {
    pub(crate) async fn current_server(&self) -> Result<String> {
        let (resource_type, name) = MAJORITY_RESOURCE;
        let is_current = |response: &DescribeConfigsResponse| match response
            .results
            .iter()
            .any(|it| it.error_code == errors::REQUEST_TIMED_OUT)
        {
            true => Err(Failure::unavailable("the source has no majority, so its settings may be out of date")),
            false => Ok(()),
        };
        Ok(self.call_first(DESCRIBE_CONFIGS, &configs_request(resource_type, &[name]), is_current).await?.0)
    }
}
