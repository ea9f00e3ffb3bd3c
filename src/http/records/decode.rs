//! Decodes the keys and values of a stream that have a schema, with the permissions of the stream's user.
//!
//! A failure closes only a search: the record still has its bytes, and the web page must work without a majority.

use crate::streams::is_passing;
use balsa_batch::Record;
use balsa_registry::schema_by_id;
use balsa_schema::{check_limit, find_schema, schema_headers, Schema, SchemaName};
use balsa_server::service::schemas::state::Registry;
use balsa_server::service::Service;
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{timeout, Instant};
use tonic::Status;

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

/// A key or value with its schema.
pub(super) struct Encoded {
    schema_id: u32,
    pub schema: Arc<Schema>,
    pub payload: Vec<u8>,
}

/// `None` if the part names no schema that is registered. An error has the schema's id, if that is known.
type Lookup = Option<Result<Encoded, (Option<u32>, Status)>>;

pub(super) struct Decoder {
    pub service: Service,
    /// Read once per fetch. Big-endian numbers look like schema ids, and each unknown id would cost a linearizable read.
    registry: Option<Result<Arc<Registry>, Status>>,
    /// Also kept for one fetch, so that a lost permission takes effect.
    schemas: BTreeMap<u32, Result<Arc<Schema>, Status>>,
    retry_at: Instant,
}

impl Decoder {
    pub fn new(service: Service) -> Decoder {
        Decoder { service, registry: None, schemas: BTreeMap::new(), retry_at: Instant::now() }
    }

    /// The next fetch may contain records with newer schemas.
    pub fn finish_fetch(&mut self) {
        self.registry = None;
        self.schemas.clear();
    }

    pub async fn decode(&mut self, record: &Record) -> DecodedFields {
        let [key, value] = self.look_up(record).await;
        DecodedFields {
            decoded_key: decode_part(&self.service, key).await,
            decoded_value: decode_part(&self.service, value).await,
        }
    }

    /// The key and the value, unless they are displayed as they are stored.
    pub async fn schemas_to_search(
        &mut self,
        record: &Record,
        reads_key: bool,
    ) -> Result<[Option<Encoded>; 2], Status> {
        let lookups = self.look_up(record).await;
        // Only if it matters, because big-endian numbers in keys resemble schema ids.
        for (_, status) in lookups.iter().skip(usize::from(!reads_key)).flatten().filter_map(|it| it.as_ref().err()) {
            if status.code() == tonic::Code::PermissionDenied {
                return Err(status.clone());
            }
        }
        let [key, value] = lookups.map(|lookup| match lookup {
            Some(Err((_, status))) if is_passing(&status) => Err(status),
            lookup => Ok(lookup.and_then(Result::ok)),
        });
        Ok([key?, value?])
    }

    async fn look_up(&mut self, record: &Record) -> [Lookup; 2] {
        let [of_key, of_value] = schema_headers(record.headers.clone().map(|header| (header.key, header.value)));
        [self.look_up_part(of_key, record.key.as_ref()).await, self.look_up_part(of_value, record.value.as_ref()).await]
    }

    async fn look_up_part(&mut self, header: Option<Bytes>, bytes: Option<&Bytes>) -> Lookup {
        let (name, payload) = find_schema(header.as_deref(), bytes?)?;
        let given_id = if let SchemaName::Id(id) = name { Some(id) } else { None };
        let registry = match self.registry().await {
            Ok(registry) => registry,
            Err(status) => return Some(Err((given_id, status))),
        };
        let is_registered = |id: &u32| registry.definition(*id).is_some();
        let schema_id = match name {
            SchemaName::Id(id) => Some(id).filter(is_registered)?,
            SchemaName::Guid(guid) => registry.ids_with_guid(guid).filter(is_registered).last()?,
        };
        if !self.schemas.contains_key(&schema_id) {
            let service = self.service.clone();
            let schema = self.ask(async move { schema_by_id(&service, schema_id).await }).await;
            self.schemas.insert(schema_id, schema);
        }
        let schema = self.schemas[&schema_id].clone().map_err(|status| (Some(schema_id), status));
        Some(schema.map(|schema| Encoded { schema_id, schema, payload: payload.into_owned() }))
    }

    async fn registry(&mut self) -> Result<Arc<Registry>, Status> {
        if let Some(known) = &self.registry {
            return known.clone();
        }
        let service = self.service.clone();
        let snapshot = self.ask(async move { service.schemas().newest_schemas().await }).await;
        self.registry.insert(snapshot.map(|snapshot| snapshot.registry)).clone()
    }

    async fn ask<T: Send + 'static, E: Into<Status> + Send + 'static>(
        &mut self,
        request: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, Status> {
        if Instant::now() < self.retry_at {
            return Err(Status::unavailable(UNAVAILABLE));
        }
        // In its own task, a large registry continues to load after the timeout.
        let Ok(Ok(response)) = timeout(REGISTRY_TIMEOUT, tokio::spawn(request)).await else {
            self.retry_at = Instant::now() + REGISTRY_BACKOFF;
            return Err(Status::unavailable(UNAVAILABLE));
        };
        response.map_err(Into::into)
    }
}

async fn decode_part(service: &Service, lookup: Lookup) -> Option<Decoded> {
    let Encoded { schema_id, schema, payload } = match lookup? {
        Ok(encoded) => encoded,
        Err((schema_id, status)) => return Some(Decoded::Failed { schema_id, error: status.message().into() }),
    };
    let decoding = service.compute(payload.len(), move || {
        let balsa_schema::Decoded { json, message, other_message } = schema.decode(&payload)?;
        let doubt =
            message.zip(other_message).map(|(message, other)| format!("shown as {message}, but it may be {other}"));
        check_limit("the size of the JSON in bytes", json.len(), JSON_BYTES_MAX).map(|()| Decoded::Json {
            schema_id,
            json,
            doubt,
        })
    });
    let decoded =
        decoding.await.map_or(Err("decoding was aborted".into()), |it| it.map_err(|violation| violation.to_string()));
    Some(decoded.unwrap_or_else(|error| Decoded::Failed { schema_id: Some(schema_id), error }))
}
