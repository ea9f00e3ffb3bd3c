//! Decodes the keys and values of a stream that have a schema, with the permissions of the stream's user.
//!
//! A failure never closes the stream: the record still has its bytes, and the web page must work without a majority.

use balsa_batch::Record;
use balsa_common::background;
use balsa_registry::schema_by_id;
use balsa_schema::{check_limit, find_schema, schema_headers, SchemaName};
use balsa_server::service::schemas::state::Registry;
use balsa_server::service::Service;
use bytes::Bytes;
use serde::Serialize;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// A few bytes can decode to a long text, which the stream keeps until its client reads it.
const JSON_BYTES_MAX: usize = 1 << 20;
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the registry is not asked after a timeout. Otherwise every record would wait for it.
const REGISTRY_BACKOFF: Duration = Duration::from_secs(10);
const UNAVAILABLE: &str = "the schema registry is unavailable";

/// The fields that `decode` adds to a record.
#[derive(Serialize)]
pub(super) struct DecodedFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_key: Option<Decoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_value: Option<Decoded>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Decoded {
    // The JSON is in a string, because browsers round long numbers when they parse them.
    Json {
        schema_id: u32,
        json: String,
        /// Set if a Protobuf record may be another message than the one that it was decoded as.
        #[serde(skip_serializing_if = "Option::is_none")]
        doubt: Option<String>,
    },
    Failed {
        /// Absent if the record has a GUID whose id is not known.
        #[serde(skip_serializing_if = "Option::is_none")]
        schema_id: Option<u32>,
        error: String,
    },
}

pub(super) struct Decoder {
    service: Service,
    /// Read once per fetch. Big-endian numbers look like schema ids, and each unknown id would cost a linearizable read.
    registry: Option<Result<Arc<Registry>, String>>,
    retry_at: Instant,
}

impl Decoder {
    pub fn new(service: Service) -> Decoder {
        Decoder { service, registry: None, retry_at: Instant::now() }
    }

    /// The next fetch may contain records with newer schemas.
    pub fn finish_fetch(&mut self) {
        self.registry = None;
    }

    pub async fn decode(&mut self, record: &Record) -> DecodedFields {
        let [of_key, of_value] = schema_headers(record.headers.clone().map(|header| (header.key, header.value)));
        let decoded_key = self.decode_part(of_key, record.key.as_ref()).await;
        DecodedFields { decoded_key, decoded_value: self.decode_part(of_value, record.value.as_ref()).await }
    }

    /// `None` if it names no schema that is registered.
    async fn decode_part(&mut self, header: Option<Bytes>, bytes: Option<&Bytes>) -> Option<Decoded> {
        let (name, payload) = find_schema(header.as_deref(), bytes?)?;
        let given_id = if let SchemaName::Id(id) = name { Some(id) } else { None };
        let registry = match self.registry().await {
            Ok(registry) => registry,
            Err(error) => return Some(Decoded::Failed { schema_id: given_id, error }),
        };
        let is_registered = |id: &u32| registry.definition(*id).is_some();
        let id = match name {
            SchemaName::Id(id) => Some(id).filter(is_registered)?,
            SchemaName::Guid(guid) => registry.ids_with_guid(guid).filter(is_registered).last()?,
        };
        let decoded = self.decode_payload(id, payload.into_owned()).await;
        Some(decoded.unwrap_or_else(|error| Decoded::Failed { schema_id: Some(id), error }))
    }

    async fn decode_payload(&mut self, schema_id: u32, payload: Vec<u8>) -> Result<Decoded, String> {
        let service = self.service.clone();
        let schema = self.ask(async move { schema_by_id(&service, schema_id).await }).await?;
        let decoding = background::result_of(async move {
            let balsa_schema::Decoded { json, message, other_message } = schema.decode(&payload)?;
            let doubt =
                message.zip(other_message).map(|(message, other)| format!("shown as {message}, but it may be {other}"));
            check_limit("the size of the JSON in bytes", json.len(), JSON_BYTES_MAX).map(|()| Decoded::Json {
                schema_id,
                json,
                doubt,
            })
        });
        decoding.await.ok_or("decoding was aborted")?.map_err(|violation| violation.to_string())
    }

    async fn registry(&mut self) -> Result<Arc<Registry>, String> {
        if let Some(known) = &self.registry {
            return known.clone();
        }
        let service = self.service.clone();
        let snapshot = self.ask(async move { service.schemas().newest_schemas().await }).await;
        self.registry.insert(snapshot.map(|snapshot| snapshot.registry)).clone()
    }

    async fn ask<T: Send + 'static, E: ToString + Send + 'static>(
        &mut self,
        request: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, String> {
        if Instant::now() < self.retry_at {
            return Err(UNAVAILABLE.into());
        }
        // In its own task, a large registry continues to load after the timeout.
        let Ok(Ok(response)) = timeout(REGISTRY_TIMEOUT, tokio::spawn(request)).await else {
            self.retry_at = Instant::now() + REGISTRY_BACKOFF;
            return Err(UNAVAILABLE.into());
        };
        response.map_err(|error| error.to_string())
    }
}
