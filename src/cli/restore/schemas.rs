//! Checks that the schema ids in a restored topic mean the same in the target cluster as in the backup.
//!
//! Otherwise consumers would decode the records with the wrong schema, often without an error.

use crate::cli::copying::shown;
use crate::cli::exit::Failure;
use crate::cli::schema::RegistryClient;
use crate::client::{Client, RegistryVerb};
use crate::common::telemetry::listed_up_to;
use crate::node::backup::{BackedUpTopic, Choice, PartitionReader};
use crate::node::recovery::Copier;
use crate::schema::{split_record, Format};
use crate::server::registry::state::{Change, Reference, Registry};
use crate::server::registry::RESERVED_IDS_MAX;
use percent_encoding::{utf8_percent_encode, NON_ALPHANUMERIC};
use serde::Deserialize;
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::path::Path;

const NAMED_IDS_MAX: usize = 20;
const WHERE_TO_FIND: &str = "`balsa restore --dir` creates a cluster with the backup's schemas";

/// A schema in the target cluster.
#[derive(Deserialize)]
struct TargetSchema {
    #[serde(rename = "schemaType", default)]
    format: Format,
    schema: String,
    #[serde(default)]
    references: Vec<Reference>,
}

enum Comparison {
    Same,
    Different,
    Missing,
    Denied,
}

/// Reserves the missing ids, and returns the warnings for the report. Without `force`, fails if an id stands for a
/// different schema or cannot be reserved.
pub(super) async fn check(
    client: &Client,
    (copier, folder): (&Copier, &Path),
    source: &BackedUpTopic,
    choice: &Choice,
) -> Result<Vec<String>, Failure> {
    let copier = &Copier::new(copier.disk.clone(), copier.sizes); // the next bar starts at zero
    let registry = match backed_up_registry(copier, folder, source, choice).await {
        Ok(Some(registry)) => registry,
        Ok(None) => return Ok(Vec::new()),
        Err(failure) => return Ok(vec![unchecked("any schema ids", failure.message())]),
    };
    let ids = shown(copier, "scanned", used_ids(copier, source, &registry)).await?;
    let (mut different, mut missing, mut denied, mut warnings) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (at, &id) in ids.iter().enumerate() {
        match compare(client, &registry, id).await {
            Ok(Comparison::Same) => {}
            Ok(Comparison::Different) => different.push(id),
            Ok(Comparison::Missing) => missing.push(id),
            Ok(Comparison::Denied) => denied.push(id),
            // Each further id would wait for the same timeout.
            Err(failure) => {
                warnings.push(unchecked(&named(&ids[at..]), failure.message()));
                break;
            }
        }
    }
    if !different.is_empty() {
        let cause = format!("the records use {}, which this cluster defines differently", named(&different));
        if !choice.force {
            return Err(Failure::precondition(format!(
                "{cause}, so consumers would decode them wrongly. Nothing was restored; restore into a new cluster \
                 with --dir, or add --force"
            )));
        }
        warnings.push(format!("warning: {cause}; do not decode them with its registry. {WHERE_TO_FIND}"));
    }
    if !missing.is_empty() {
        let lacks = format!("the records use {}, which this cluster lacks", named(&missing));
        match reserve(client, &missing).await {
            Ok(()) => warnings.push(format!(
                "warning: {lacks} and has now reserved. To decode the records, import each schema under its old id (the \
                 registry's IMPORT mode), after the schemas that it refers to. {WHERE_TO_FIND}"
            )),
            Err(failure) if choice.force => warnings.push(format!(
                "warning: {lacks} and may assign to other schemas ({}); do not decode them with its registry. \
                 {WHERE_TO_FIND}",
                failure.message()
            )),
            Err(failure) => {
                return Err(failure.advised(&format!(
                    "{lacks} and could not reserve, so nothing was restored; --force restores them anyway"
                )))
            }
        }
    }
    if !denied.is_empty() {
        warnings.push(unchecked(&named(&denied), "permission denied"));
    }
    Ok(warnings)
}

/// Keeps the target cluster from assigning these ids to other schemas.
async fn reserve(client: &Client, ids: &[u32]) -> Result<(), Failure> {
    let registry = RegistryClient(client.clone());
    for ids in ids.chunks(RESERVED_IDS_MAX) {
        registry.call::<Value>(RegistryVerb::Register, "/schemas/reserved", Some(&json!({"ids": ids}))).await?;
    }
    Ok(())
}

fn named(ids: &[u32]) -> String {
    format!("schema {} {}", if ids.len() == 1 { "id" } else { "ids" }, listed_up_to(NAMED_IDS_MAX, ids.iter()))
}

fn unchecked(what: &str, reason: &str) -> String {
    format!(
        "warning: cannot compare {what} with this cluster's registry: {reason}. Before you decode the records, check \
         their schemas with `balsa schema get --id`. {WHERE_TO_FIND}"
    )
}

async fn backed_up_registry(
    copier: &Copier,
    folder: &Path,
    source: &BackedUpTopic,
    choice: &Choice,
) -> Result<Option<Registry>, Failure> {
    let Some(log) = source.open_schemas(copier, folder, choice.at).await? else { return Ok(None) };
    let (mut reader, mut registry) = (PartitionReader::new(copier, &log, false), Registry::default());
    while let Some(record) = reader.next_record().await? {
        let change: Change = serde_json::from_slice(&record.value.unwrap_or_default())
            .map_err(|_| Failure::failed("this version of Balsa cannot read the backup's registry"))?;
        registry.apply(change);
    }
    Ok(Some(registry))
}

/// The ids in keys and values that `registry` knows, ascending.
async fn used_ids(copier: &Copier, source: &BackedUpTopic, registry: &Registry) -> Result<Vec<u32>, Failure> {
    let mut ids = BTreeSet::new();
    for partition in &source.partitions {
        let mut reader = PartitionReader::new(copier, partition, false);
        while let Some(record) = reader.next_record().await? {
            let parts = [record.key.as_deref(), record.value.as_deref()];
            for (id, _) in parts.into_iter().flatten().filter_map(split_record) {
                if !ids.contains(&id) && registry.definition(id).is_some() {
                    ids.insert(id);
                }
            }
        }
    }
    Ok(Vec::from_iter(ids))
}

/// Follows references too, because a subject's version may be another schema in each cluster.
async fn compare(client: &Client, registry: &Registry, id: u32) -> Result<Comparison, Failure> {
    let (mut pending, mut seen) = (vec![(id, format!("/schemas/ids/{id}"))], BTreeSet::new());
    while let Some((id, path)) = pending.pop() {
        let is_new = seen.insert((id, path.clone()));
        let Some(old) = registry.definition(id).filter(|_| is_new) else { continue };
        let response = match client.call_registry(RegistryVerb::Get, &path, String::new()).await {
            Err(error) if error.is_denied() => return Ok(Comparison::Denied),
            response => response?,
        };
        let new: TargetSchema = match response.status {
            200 => serde_json::from_slice(&response.body)
                .map_err(|error| Failure::failed(format!("its response is invalid: {error}")))?,
            404 => return Ok(Comparison::Missing),
            status => return Err(Failure::failed(format!("it responded with status {status}"))),
        };
        if old.format != new.format || old.text != new.schema {
            return Ok(Comparison::Different);
        }
        for reference in &old.references {
            let Some(other) = new.references.iter().find(|other| other.name == reference.name) else {
                return Ok(Comparison::Different);
            };
            let subject = utf8_percent_encode(&other.subject, NON_ALPHANUMERIC);
            let path = format!("/subjects/{subject}/versions/{}?deleted=true", other.version);
            pending.extend(registry.version(&reference.subject, reference.version).map(|version| (version.id, path)));
        }
    }
    Ok(Comparison::Same)
}
