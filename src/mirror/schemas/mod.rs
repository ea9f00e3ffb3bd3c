//! Copies schemas with their ids, before the records that use them.
//!
//! A schema is registered before it is used. So a listing that begins after a fetch has the schemas of all fetched records.

mod registry;

use crate::source::Source;
use crate::supervisor::Halt;
use crate::Result;
use balsa_batch as batch;
use balsa_client::{Client, RegistryVerb};
use balsa_common::wire::internal::CopiedBatch;
use balsa_pipe::exit::Failure;
use balsa_pipe::schema::registry::{escaped, RegistryClient};
use balsa_schema::{find_schema, SchemaName, SCHEMA_HEADERS};
use balsa_state::catalog::SCHEMA_ID_GAP;
use registry::SourceRegistry;
use serde_json::{json, Value};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Between two listings, at least. Records that only seem to have a schema id cause one each.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const IMPORTED_FIELDS: [&str; 9] =
    ["id", "version", "schemaType", "schema", "references", "guid", "deleted", "metadata", "ruleSet"];

pub(crate) struct Schemas {
    source: SourceRegistry,
    target: RegistryClient,
    known: RefCell<Known>,
    last: Mutex<Option<Listing>>,
}

struct Listing {
    began: Instant,
    next: Instant,
    failure: Option<String>,
}

#[derive(Default)]
struct Known {
    /// The id of each copied version, and whether it is deleted.
    versions: BTreeMap<(String, u64), [Value; 2]>,
    names: BTreeSet<SchemaName>,
    /// With the target's reason.
    refused: BTreeMap<SchemaName, String>,
}

fn names_of(version: &Value) -> impl Iterator<Item = SchemaName> {
    let guid = version["guid"].as_str().and_then(|guid| guid.parse().ok()).map(SchemaName::Guid);
    version["id"].as_u64().map(|id| SchemaName::Id(id as u32)).into_iter().chain(guid)
}

fn names_in(batch: &CopiedBatch, names: &mut BTreeSet<SchemaName>) {
    for record in batch::unpack(&batch.batch).iter().flatten().flat_map(batch::records) {
        for (part, name) in [&record.key, &record.value].into_iter().zip(SCHEMA_HEADERS) {
            let header = record.headers.clone().find(|header| header.key == name).and_then(|header| header.value);
            names.extend(part.as_ref().and_then(|part| find_schema(header.as_deref(), part)).map(|(name, _)| name));
        }
    }
}

/// Makes the target's next ids far higher than the source's. The source may assign more for topics that move later, and after
/// a failover, clients may remember ids that were never copied.
pub(crate) async fn skip_ids(target: &Client) -> Result<()> {
    let (target, gap) = (RegistryClient(target.clone()), u64::from(SCHEMA_ID_GAP));
    let highest = match target.get::<Vec<Value>>("/schemas?deleted=true&limit=1").await?.first() {
        Some(any) => {
            target.get::<Value>(&format!("/schemas/ids/{}?fetchMaxId=true", any["id"])).await?["maxId"].as_u64()
        }
        None => None,
    };
    // A multiple of the gap is from an earlier promotion.
    if highest.is_some_and(|id| id.is_multiple_of(gap)) {
        return Ok(());
    }
    let id = (highest.unwrap_or(0) + gap).next_multiple_of(gap).to_string();
    target
        .call::<Value>(RegistryVerb::Register, "/schemas/reserved", Some(&json!({"ids": {id: "0".repeat(64)}})))
        .await
        .map(drop)
}

impl Schemas {
    pub fn of(source: &Source, urls: Option<&str>, target: &Client) -> Result<Option<Schemas>> {
        let (source, target) = (SourceRegistry::of(source, urls)?, RegistryClient(target.clone()));
        Ok(source.map(|source| Schemas { source, target, known: RefCell::default(), last: Mutex::default() }))
    }

    /// Ensures that the target has the schemas of batches that were received at this time. Returns whether it has all
    /// schemas that existed then.
    pub async fn require(
        &self,
        batches: impl Iterator<Item = &CopiedBatch>,
        received: Instant,
        on_unlisted: impl FnOnce(),
    ) -> Result<bool, Halt> {
        let mut names = BTreeSet::new();
        batches.for_each(|batch| names_in(batch, &mut names));
        // A small big-endian number looks like id 0, which no registry assigns.
        names.retain(|name| *name != SchemaName::Id(0) && !self.known.borrow().names.contains(name));
        if names.is_empty() {
            return Ok(false);
        }
        Box::pin(self.copy_since(received)).await?;
        let known = self.known.borrow();
        match names.difference(&known.names).find_map(|name| known.refused.get(name)) {
            Some(why) => Err(Halt::Blocked(why.clone())),
            None => {
                if !names.is_subset(&known.names) {
                    on_unlisted();
                }
                Ok(known.refused.is_empty())
            }
        }
    }

    /// Copies all versions, unless that was begun after `time`. Fails with a precondition if an id has two meanings.
    pub async fn copy_since(&self, time: Instant) -> Result<()> {
        let mut last = self.last.lock().await;
        match &*last {
            Some(Listing { began, failure, .. }) if *began > time => {
                return failure.as_ref().map(Failure::unavailable).map_or(Ok(()), Err)
            }
            Some(Listing { next, .. }) => tokio::time::sleep_until((*next).into()).await,
            None => {}
        }
        let began = Instant::now();
        let listed = self.source.versions().await;
        let next = Instant::now() + began.elapsed().max(PAUSE_MIN);
        let copied = async { self.import_all(listed?).await }.await;
        *last = Some(Listing { began, next, failure: copied.as_ref().err().map(|it| it.message().into()) });
        copied
    }

    async fn import_all(&self, versions: registry::Versions) -> Result<()> {
        self.delete_replaced(&versions).await?;
        let summary = |version: &Value| [version["id"].clone(), version["deleted"].clone()];
        let mut pending = Vec::from_iter(
            versions.iter().filter(|(key, it)| self.known.borrow().versions.get(key) != Some(&summary(it))),
        );
        pending.sort_by_key(|(_, version)| version["id"].as_u64());
        // A schema may refer to one with a higher id.
        loop {
            let (count, mut refused) = (pending.len(), BTreeMap::new());
            for (key @ (subject, number), version) in std::mem::take(&mut pending) {
                let fields = IMPORTED_FIELDS.into_iter().filter_map(|name| Some((name, version.get(name)?.clone())));
                let path = format!("/subjects/{}/versions?import=true", escaped(subject));
                match self.target.call::<Value>(RegistryVerb::Register, &path, Some(&Value::from_iter(fields))).await {
                    Ok(_) => {
                        let mut known = self.known.borrow_mut();
                        known.versions.insert(key.clone(), summary(version));
                        known.names.extend(names_of(version));
                    }
                    Err(failure) if failure.is_transient() => return Err(failure),
                    Err(failure) => {
                        self.check_id(version).await?;
                        let why = format!(
                            "cannot copy schema {} (version {number} of {subject}): {}",
                            version["id"],
                            failure.message()
                        );
                        refused.extend(names_of(version).map(|name| (name, why.clone())));
                        pending.push((key, version));
                    }
                }
            }
            if pending.len() == count {
                self.known.borrow_mut().refused = refused;
                return Ok(());
            }
        }
    }

    /// A subject that is deleted permanently starts again at version 1. Only versions that this process has copied are deleted:
    /// any other may be the target's own.
    async fn delete_replaced(&self, versions: &registry::Versions) -> Result<()> {
        let mut gone = self.known.borrow().versions.clone();
        gone.retain(|key, [id, _]| versions.get(key).is_none_or(|now| now["id"] != *id));
        let subjects = BTreeSet::from_iter(gone.keys().filter(|key| versions.contains_key(key)).map(|key| &key.0));
        for key @ (subject, number) in gone.keys().filter(|key| subjects.contains(&key.0)) {
            for permanent in [false, true] {
                let path = format!("/subjects/{}/versions/{number}?permanent={permanent}", escaped(subject));
                let deleted = self.target.call::<Value>(RegistryVerb::Delete, &path, None).await;
                deleted.err().filter(Failure::is_transient).map_or(Ok(()), Err)?;
            }
            self.known.borrow_mut().versions.remove(key);
        }
        Ok(())
    }

    /// Both registries count from 1, and consumers would decode records with the wrong schema.
    async fn check_id(&self, version: &Value) -> Result<()> {
        let id = &version["id"];
        let uses = match self.target.get::<Vec<Value>>(&format!("/schemas/ids/{id}/versions?deleted=true")).await {
            Err(failure) if failure.is_not_found() => return Ok(()),
            uses => uses?,
        };
        let Some(subject) = uses.first().and_then(|first| first["subject"].as_str()) else { return Ok(()) };
        // The target's lookup ignores differences in formatting.
        let fields = ["schemaType", "schema", "references"]
            .into_iter()
            .filter_map(|name| Some((name, version.get(name)?.clone())));
        let path = format!("/subjects/{}?deleted=true", escaped(subject));
        match self.target.call::<Value>(RegistryVerb::Query, &path, Some(&Value::from_iter(fields))).await {
            Ok(found) if found["id"] == *id => Ok(()),
            Err(failure) if failure.is_transient() => Err(failure),
            _ => Err(Failure::precondition(format!(
                "schema id {id} stands for another schema in the target, in subject {subject}"
            ))
            .advised(
                "mirror into a cluster without schemas, or keep the source's registry and use --from-registry none",
            )),
        }
    }

    /// Changes nothing. Returns the number of versions.
    pub async fn check(&self) -> Result<usize> {
        let versions = self.source.versions().await?;
        for version in versions.values() {
            self.check_id(version).await?;
        }
        Ok(versions.len())
    }

    pub fn refusals(&self) -> BTreeSet<String> {
        self.known.borrow().refused.values().cloned().collect()
    }

    /// Copies the compatibility levels of the registry and its subjects.
    pub async fn copy_levels(&self) -> Result<()> {
        let mut paths =
            BTreeSet::from_iter(self.known.borrow().versions.keys().map(|it| format!("/config/{}", escaped(&it.0))));
        paths.extend((!paths.is_empty()).then(|| "/config".into()));
        for path in paths {
            if let Some(config) = self.source.get(&path).await?.filter(|it| it["compatibilityLevel"].is_string()) {
                let config = json!({"compatibility": config["compatibilityLevel"], "normalize": config["normalize"]});
                self.target.call::<Value>(RegistryVerb::Put, &path, Some(&config)).await?;
            }
        }
        Ok(())
    }

    /// Makes the next copy import everything again.
    pub fn forget(&self) {
        let mut known = self.known.borrow_mut();
        known.names.clear();
        // The ids stay, for `delete_replaced`.
        known.versions.values_mut().for_each(|[_, is_deleted]| *is_deleted = Value::Null);
    }
}
