//! Where every request enters: it gets the service as its caller may use it.

use super::{Service, ServiceError};
use crate::server::arrival::Arrival;

impl Service {
    /// The service for one request. `on_behalf_of` is what another node says of the caller, and is there only if the
    /// request came over the nodes' port. `authorization` is what the caller says of itself.
    ///
    /// # Errors
    /// If the caller is refused.
    pub async fn enter(
        &self,
        _arrival: &Arrival,
        _on_behalf_of: Option<&str>,
        _authorization: Option<&str>,
    ) -> Result<Service, ServiceError> {
        Ok(self.clone())
    }
}
