//! Finds the node that coordinates consumer groups, share groups and transactions.

use balsa_server::hop::{is_passed_on, Hop};
use balsa_server::service::{Service, ServiceError};
use tonic::Request;

/// The route to the group coordinator; `None` if this node is the coordinator, or the request was already forwarded.
///
/// # Errors
/// If no coordinator is known in time.
pub async fn coordinator<T>(service: &Service, request: &Request<T>) -> Result<Option<Hop>, ServiceError> {
    match is_passed_on(request) {
        true => Ok(None),
        false => service.consumer_groups().coordinator_elsewhere().await,
    }
}
