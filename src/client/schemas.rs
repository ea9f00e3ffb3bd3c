//! Sends the command line's requests to the schema registry.

use super::{Client, ClientError, Repeat};
use balsa_common::wire::internal::{schemas_client::SchemasClient, RegistryRequest, RegistryResponse};

/// Enough for the list of all subjects.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// What a request does, which decides whether it is retried after an unknown outcome.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub enum RegistryVerb {
    Get,
    /// A `POST` that changes nothing.
    Query,
    Register,
    Put,
    Delete,
}

impl Client {
    #[doc(hidden)]
    pub async fn call_registry(
        &self,
        verb: RegistryVerb,
        path: &str,
        body: String,
    ) -> Result<RegistryResponse, ClientError> {
        let request = |method: &str| RegistryRequest { method: method.into(), path: path.into(), body: body.into() };
        let call = |channel, request| async move {
            SchemasClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX).call_registry(request).await
        };
        match verb {
            RegistryVerb::Get => self.ask(None, request("GET"), call).await,
            RegistryVerb::Query => self.ask(None, request("POST"), call).await,
            RegistryVerb::Register => self.call(None, Repeat::Harmless, request("POST"), call).await,
            RegistryVerb::Put => self.call(None, Repeat::Harmless, request("PUT"), call).await,
            // A retry could delete a version that was registered in between.
            RegistryVerb::Delete => self.call(None, Repeat::Harmful, request("DELETE"), call).await,
        }
    }
}
