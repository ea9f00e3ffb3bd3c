//! Checks that the schema ids in a restored topic mean the same in the target cluster as in the backup.
//!
//! Otherwise consumers would decode the records with the wrong schema, often without an error.

use crate::copying::{copy_failed, shown};
use crate::{BackedUpTopic, Choice, PartitionReader};
use balsa_client::{Client, RegistryVerb};
use balsa_common::telemetry::listed_up_to;
use balsa_node::log_copy::Copier;
use balsa_records::schema::registry::RegistryClient;
use balsa_registry::RESERVED_IDS_MAX;
use balsa_schema::split_record;
use balsa_server::service::schemas::state::{Change, Fingerprint, Registry, NUMBER_MAX};
use balsa_terminal::exit::Failure;
use serde::Deserialize;
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const NAMED_IDS_MAX: usize = 20;
const WHERE_TO_FIND: &str = "`balsa restore --dir` creates a cluster with the backup's schemas";

/// What the target cluster knows of an id.
#[derive(Deserialize)]
struct TargetId {
    fingerprint: Option<Fingerprint>,
    registered: bool,
}

#[derive(Default)]
struct UsedIds {
    /// The backup's registry has, once had or has reserved these.
    known: BTreeSet<u32>,
    /// The first of any other ids in values. Keys do not count, because big-endian numbers resemble ids.
    unknown: Option<u32>,
}

/// Reserves the missing ids, and returns the warnings for the report. Without `force`, fails unless every id that the
/// backup knows is certain to keep its meaning.
pub async fn check(
    client: &Client,
    (copier, folder): (&Copier, &Path),
    source: &BackedUpTopic,
    choice: &Choice,
) -> Result<Vec<String>, Failure> {
    let copier = &Copier::new(copier.disk.clone(), copier.sizes); // the next bar starts at zero
    let registry = match backed_up_registry(copier, folder, source, choice).await {
        Ok(Some(registry)) => registry,
        Ok(None) => return Ok(Vec::new()),
        Err(failure) => return Ok(vec![unchecked(failure.message())]),
    };
    let used = shown(copier, "scanned", used_ids(copier, source, &registry)).await?;
    let unknown = |id| unchecked(&format!("values seem to use ids that the backup lacks, such as {id}"));
    let mut warnings = Vec::from_iter(used.unknown.map(unknown));
    match protect(&RegistryClient(client.clone()), &registry, &used.known).await {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => warnings.push(format!(
            "warning: the records use {}, which this cluster lacks and has reserved. To decode the records, import each \
             schema under its old id (the registry's IMPORT mode), after the schemas that it refers to. {WHERE_TO_FIND}",
            named(&missing)
        )),
        Err(failure) if choice.force => warnings.push(format!(
            "warning: {}; do not decode the records with this cluster's registry. {WHERE_TO_FIND}",
            failure.message()
        )),
        Err(failure) => {
            return Err(failure.advised(
                "consumers could decode the records wrongly, so nothing was restored. Restore into a new cluster with \
                 --dir, or add --force",
            ))
        }
    }
    Ok(warnings)
}

/// Ensures that the target never has other schemas under these ids. Returns those that it has no schema for.
async fn protect(target: &RegistryClient, backup: &Registry, ids: &BTreeSet<u32>) -> Result<Vec<u32>, Failure> {
    let (mut different, mut missing, mut unreserved) = (Vec::new(), Vec::new(), Vec::new());
    for &id in ids {
        let found = target.get::<TargetId>(&format!("/schemas/ids/{id}/fingerprint")).await;
        let found = found.map_err(|failure| failure.about(&format!("cannot compare schema id {id}")))?;
        match found.fingerprint.as_ref() {
            None => unreserved.push(id),
            other if other != backup.fingerprint(id) => different.push(id),
            Some(_) => {}
        }
        missing.extend((!found.registered).then_some(id));
    }
    if !different.is_empty() {
        let cause = format!("the records use {}, which this cluster defines differently", named(&different));
        return Err(Failure::precondition(cause));
    }
    for ids in unreserved.chunks(RESERVED_IDS_MAX) {
        let body = json!({"ids": BTreeMap::from_iter(ids.iter().map(|&id| (id, backup.fingerprint(id))))});
        let reserved = target.call::<Value>(RegistryVerb::Register, "/schemas/reserved", Some(&body)).await;
        reserved.map_err(|failure| failure.about(&format!("cannot reserve {}", named(ids))))?;
    }
    Ok(missing)
}

fn named(ids: &[u32]) -> String {
    format!("schema {} {}", if ids.len() == 1 { "id" } else { "ids" }, listed_up_to(NAMED_IDS_MAX, ids.iter()))
}

fn unchecked(reason: &str) -> String {
    format!(
        "warning: cannot check schema ids: {reason}. If the records have schemas, compare them with \
         `balsa schema get --id` before you decode them"
    )
}

async fn backed_up_registry(
    copier: &Copier,
    folder: &Path,
    source: &BackedUpTopic,
    choice: &Choice,
) -> Result<Option<Registry>, Failure> {
    let Some(log) = source.open_schemas(copier, folder, choice.at).await.map_err(copy_failed)? else { return Ok(None) };
    let (mut reader, mut registry) = (PartitionReader::new(copier, &log, false), Registry::default());
    while let Some(record) = reader.next_record().await.map_err(copy_failed)? {
        let change: Change = serde_json::from_slice(&record.value.unwrap_or_default())
            .map_err(|_| Failure::failed("this version of Balsa cannot read the backup's registry"))?;
        registry.apply(change);
    }
    Ok(Some(registry))
}

async fn used_ids(copier: &Copier, source: &BackedUpTopic, registry: &Registry) -> Result<UsedIds, Failure> {
    let (mut used, is_known) = (UsedIds::default(), |id: &u32| registry.fingerprint(*id).is_some());
    for partition in &source.partitions {
        let mut reader = PartitionReader::new(copier, partition, false);
        while let Some(record) = reader.next_record().await.map_err(copy_failed)? {
            let [key, value] = [&record.key, &record.value].map(|part| Some(split_record(part.as_deref()?)?.0));
            used.known.extend(key.into_iter().chain(value).filter(is_known));
            used.unknown = used.unknown.or(value.filter(|id| (1..=NUMBER_MAX).contains(id) && !is_known(id)));
        }
    }
    Ok(used)
}
