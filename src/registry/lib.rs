//! The schema registry: Confluent's REST API, independent of the transport. The formats of schemas are in `balsa-schema`.
//!
//! `request` and `body` parse a call, and `permissions` authorizes it. `reads` answers from a snapshot of the `state`.
//! For a write, `rules` decides on the changes and `commit` appends them to the log, which the service stores.
//!
//! Every call is linearizable, except that a known id is served from memory: its schema never changes.

mod body;
mod candidate;
mod commit;
mod error;
mod parsed;
mod permissions;
mod reads;
mod references;
mod request;
mod rules;
#[cfg(test)]
mod tests;
mod work;

pub use balsa_server::service::schemas::state;
pub use error::{Code, RegistryError};

use balsa_access::{Kind, Operation};
use balsa_schema::{Interrupt, Schema};
use balsa_server::service::{Service, ServiceError};
use error::Result;
use reads::Reader;
use request::{Options, Read, Request};
use serde_json::json;
use state::Registry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use work::Job;

/// In one request.
pub const RESERVED_IDS_MAX: usize = 1_000;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the lookup of a known id waits to learn whether it was deleted.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// A larger body is parsed on a background thread.
const INLINE_BODY_BYTES_MAX: usize = 16 << 10;

/// Whether responses have a schema's `guid`. Old Java clients refuse fields that they do not know; newer ones say that they don't.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Guids {
    Shown,
    Hidden,
}

/// An HTTP status and body. The body is JSON, or a schema's text.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: String,
}

impl From<RegistryError> for Response {
    fn from(error: RegistryError) -> Response {
        let body = json!({"error_code": error.code as u16, "message": error.message});
        Response { status: error.status(), body: body.to_string() }
    }
}

/// Authorizes and performs one REST call. The transport limits the size of `body`.
pub async fn handle(service: &Service, method: &str, path_and_query: &str, body: &[u8], guids: Guids) -> Response {
    match timeout(REQUEST_TIMEOUT, Box::pin(perform(service, method, path_and_query, body, guids))).await {
        Ok(Ok(body)) => Response { status: 200, body },
        Ok(Err(error)) => error.into(),
        Err(_) => Code::TimedOut.because("the request timed out; it may have happened").into(),
    }
}

/// The parsed schema with this id.
///
/// # Errors
/// If the id is unknown or ambiguous, the caller may not read it or its references, or the registry is unavailable.
pub async fn schema_by_id(service: &Service, id: u32) -> Result<Arc<Schema>> {
    service.access().admit(Kind::Subject)?;
    let registry = snapshot_for_id(service, id).await?;
    let definition = reads::definition(&registry, id)?.clone();
    references::for_records(&registry, &definition, |subject| {
        service.access().may_on_subject(Operation::Read, subject)
    })?;
    match parsed::cached(&definition) {
        Some(schema) => Ok(schema),
        None => Job::new(move |_| parsed::stored(&registry, &definition)).run(service).await,
    }
}

/// The id and the parsed schema of a subject's version, or of its latest.
///
/// # Errors
/// If the subject or version is unknown, and as for [`schema_by_id`].
pub async fn schema_of_subject(service: &Service, subject: &str, version: Option<u32>) -> Result<(u32, Arc<Schema>)> {
    let subject = percent_encoding::utf8_percent_encode(subject, percent_encoding::NON_ALPHANUMERIC);
    let path = format!("/subjects/{subject}/versions/{}", version.map_or("latest".into(), |it| it.to_string()));
    let found = Box::pin(perform(service, "GET", &path, &[], Guids::Hidden)).await?;
    let id = serde_json::from_str(&found).ok().and_then(|found: serde_json::Value| found["id"].as_u64());
    let id = id.expect("a version has an id") as u32;
    Ok((id, schema_by_id(service, id).await?))
}

async fn perform(service: &Service, method: &str, path_and_query: &str, body: &[u8], guids: Guids) -> Result<String> {
    service.access().admit(Kind::Subject)?;
    let _turn = match body.len() > INLINE_BODY_BYTES_MAX {
        true => Some(service.budgets().large_schemas.take(service.account(), 1).await.map_err(ServiceError::from)?),
        false => None,
    };
    let (request, mut options) = if body.len() <= INLINE_BODY_BYTES_MAX {
        request::parse(method, path_and_query, body)?
    } else {
        let (method, path_and_query, body) = (method.to_owned(), path_and_query.to_owned(), body.to_vec());
        Job::new(move |_| request::parse(&method, &path_and_query, &body)).run(service).await?
    };
    permissions::permit(service, &request)?;
    options.shows_guids = guids == Guids::Shown;
    match request {
        Request::Read(read) => answer(service.clone(), read, options).await,
        Request::Write(write) => commit::write(service, write, options).await.map_err(RegistryError::with_outcome),
    }
}

async fn answer(service: Service, read: Read, options: Options) -> Result<String> {
    let registry = match read {
        Read::Formats | Read::Contexts => Arc::default(),
        Read::Schema(id, _) | Read::Resolved(id) | Read::Fingerprint(id) => snapshot_for_id(&service, id).await?,
        Read::Guid(guid) => {
            let last = service.schemas().last_schemas().map(|last| last.registry).unwrap_or_default();
            let known = last.ids_with_guid(guid).find(|id| permissions::may_read_id(&service, &last, *id));
            match known {
                Some(id) => snapshot_for_id(&service, id).await?,
                None => service.schemas().newest_schemas().await?.registry,
            }
        }
        _ => service.schemas().newest_schemas().await?.registry,
    };
    let is_quick = !options.serialized
        && matches!(read, Read::Schema(..) | Read::Guid(_) | Read::Version(..) | Read::Config(_) | Read::Mode(_));
    let caller = service.clone();
    let work = move |interrupt: &Interrupt| {
        let may = |operation: Operation, subject: &str| caller.access().may_on_subject(operation, subject);
        Reader { registry: &registry, options: &options, may: &may, interrupt }.answer(&read)
    };
    match is_quick {
        true => work(&Interrupt::default()),
        false => Job::new(work).run(&service).await,
    }
}

/// Authorizes the lookup of an id. Only a linearizable snapshot can show that the id is unknown or forbidden.
async fn snapshot_for_id(service: &Service, id: u32) -> Result<Arc<Registry>> {
    let has_id = |registry: &Registry| permissions::may_read_id(service, registry, id);
    if let Some(recent) = service.schemas().cached_schemas().filter(|recent| has_id(&recent.registry)) {
        return permissions::permit_id(service, &recent.registry, id).map(|()| recent.registry);
    }
    let snapshot = match service.schemas().last_schemas().filter(|last| has_id(&last.registry)) {
        Some(last) => match timeout(REFRESH_TIMEOUT, service.schemas().newest_schemas()).await {
            Ok(Ok(current)) => current,
            _ => last,
        },
        None => service.schemas().newest_schemas().await?,
    };
    permissions::permit_id(service, &snapshot.registry, id)?;
    Ok(snapshot.registry)
}
