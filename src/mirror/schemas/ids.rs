//! Keeps each schema id to one meaning, and copies the schemas that records use but the source does not list.

use super::{names_of, references, Schemas};
use crate::decisions::copies::{Items, Scope};
use crate::supervisor::Halt;
use crate::Result;
use balsa_batch as batch;
use balsa_client::{Client, RegistryVerb};
use balsa_common::wire::internal::{mirror_note::Kind, CopiedBatch};
use balsa_records::schema::registry::{escaped, RegistryClient};
use balsa_schema::{find_schema, SchemaName, SCHEMA_HEADERS};
use balsa_state::catalog::SCHEMA_ID_GAP;
use balsa_terminal::exit::Failure;
use futures::future::try_join_all;
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::time::Instant;

/// For schemas whose subject is unknown, or must not change. Their versions are their ids.
const SPARE_SUBJECT: &str = "balsa-mirror.unlisted";
/// After a failed lookup, others fail at once for this many times as long, so that they do not hold up their lanes.
const PAUSE_FACTOR: u32 = 4;

fn names_in(batch: &CopiedBatch, names: &mut BTreeSet<SchemaName>) {
    for record in batch::unpack(&batch.batch).iter().flatten().flat_map(batch::records) {
        for (part, name) in [&record.key, &record.value].into_iter().zip(SCHEMA_HEADERS) {
            let header = record.headers.clone().find(|header| header.key == name).and_then(|header| header.value);
            names.extend(part.as_ref().and_then(|part| find_schema(header.as_deref(), part)).map(|(name, _)| name));
        }
    }
}

/// The highest id that a registry has assigned or reserved. Unless it is Balsa, that needs `any` id of it.
async fn highest_id(get: impl AsyncFn(&str) -> Result<Option<Value>>, is_balsa: bool, any: Option<u64>) -> Result<u64> {
    let path = match any {
        Some(id) => format!("/schemas/ids/{id}?fetchMaxId=true"),
        None if is_balsa => format!("/schemas/ids/{SCHEMA_ID_GAP}/fingerprint?fetchMaxId=true"),
        None => return Ok(0),
    };
    let found = get(&path).await?.unwrap_or_default();
    Ok(found["maxId"].as_u64().or(any).unwrap_or(if found["fingerprint"].is_null() { 0 } else { SCHEMA_ID_GAP.into() }))
}

/// Makes the target's next ids far higher than its sources'. These may assign more for topics that move later, and after a
/// failover, clients may remember ids that were never copied.
pub(crate) async fn skip_ids(client: &Client, seen: u64) -> Result<()> {
    let (target, gap) = (RegistryClient(client.clone()), u64::from(SCHEMA_ID_GAP));
    let noted = client.mirror_notes(Kind::HighestId).await?;
    let theirs =
        noted.iter().filter_map(|note| std::str::from_utf8(&note.value).ok()?.parse().ok()).fold(seen, u64::max);
    let any = target.get::<Value>("/schemas?deleted=true&limit=1").await?[0]["id"].as_u64();
    let highest = highest_id(async |path| target.get(path).await, true, any).await?;
    // A multiple of the gap is from an earlier promotion.
    if highest.is_multiple_of(gap) && highest >= theirs.saturating_add(gap / 2) {
        return Ok(());
    }
    let id = (highest.max(theirs).min(u32::MAX.into()) + gap).next_multiple_of(gap).to_string();
    let reserved = json!({"ids": {id: "0".repeat(64)}});
    target.call::<Value>(RegistryVerb::Register, "/schemas/reserved", Some(&reserved)).await.map(drop)
}

impl Schemas {
    /// The source may have skipped ids in a promotion of its own.
    pub(super) async fn note_highest_id(&self, listed: Option<u64>) -> Result<()> {
        let highest = highest_id(async |path| self.source.get(path).await, self.is_balsa, listed).await?;
        self.highest_id.set(highest);
        if highest > listed.unwrap_or(0) {
            let new = Items::from([(Default::default(), highest.to_string())]);
            self.notes.update(Kind::HighestId, &self.notes.load(Kind::HighestId).await?, &new).await?;
        }
        Ok(())
    }

    /// Ensures that the target has the schemas of batches that existed at the time `written`. Returns whether the source has all
    /// that were looked up.
    pub(crate) async fn require(&self, batches: &[CopiedBatch], written: Instant) -> Result<bool, Halt> {
        let (mut used, mut has_all) = (BTreeSet::new(), true);
        batches.iter().for_each(|batch| names_in(batch, &mut used));
        // A small big-endian number looks like id 0, which no registry assigns.
        used.remove(&SchemaName::Id(0));
        loop {
            let (known, asked) = (|| self.names.borrow(), Instant::now());
            if let Some(why) = used.difference(&known()).find_map(|name| self.refused.borrow().get(name).cloned()) {
                return Err(Halt::Blocked(why.text));
            }
            let due = self.lookups.borrow().due(&used, &known(), written, asked);
            if due.is_empty() {
                return Ok(has_all);
            }
            if let Some((_, why)) = self.failed.borrow().as_ref().filter(|(until, _)| asked < *until) {
                return Err(Halt::Retry(Failure::unavailable(why)));
            }
            let paths = Vec::from_iter(due.iter().map(|name| match name {
                SchemaName::Id(id) => format!("/schemas/ids/{id}"),
                SchemaName::Guid(guid) => format!("/schemas/guids/{guid}"),
            }));
            let found = try_join_all(paths.iter().map(|path| self.source.get(path))).await.inspect_err(|failure| {
                let until = Instant::now() + PAUSE_FACTOR * asked.elapsed();
                self.failed.replace(failure.is_transient().then(|| (until, failure.message().into())));
            });
            for (name, schema) in due.into_iter().zip(found?) {
                match schema {
                    Some(schema) => Box::pin(self.copy_used(name, schema, asked)).await?,
                    None => {
                        self.lookups.borrow_mut().missed(name, &known(), asked..Instant::now());
                        has_all = false;
                    }
                }
            }
        }
    }

    async fn copy_used(&self, name: SchemaName, mut schema: Value, seen: Instant) -> Result<()> {
        self.copy_since(seen).await?;
        if self.names.borrow().contains(&name) || self.refused.borrow().contains_key(&name) {
            return Ok(());
        }
        let id = match name {
            _ if !schema.is_object() => return Err(Failure::failed(format!("the source's schema {name} is invalid"))),
            SchemaName::Id(id) => json!(id),
            SchemaName::Guid(guid) => {
                schema["guid"] = json!(guid.to_string());
                self.source.get(&format!("/schemas/guids/{guid}/ids")).await?.unwrap_or_default()[0]["id"].clone()
            }
        };
        (schema["id"], schema["deleted"]) = (id.clone(), true.into());
        let (uses, promoted) = (
            self.source.get(&format!("/schemas/ids/{id}/versions?deleted=true")).await?.unwrap_or_default(),
            self.notes.promoted().await?,
        );
        let own = uses[0]["subject"].as_str().filter(|subject| promoted.scope_of_subject(subject) == Scope::Standby);
        if let Some(subject) = own {
            schema["version"] = uses[0]["version"].clone();
            if self.import(subject, &schema).await.is_ok() {
                self.names.borrow_mut().extend(names_of(&schema));
                return Ok(());
            }
        }
        self.import_unlisted(schema).await.map_err(|failure| failure.about(&format!("cannot copy schema {id}")))
    }

    pub(super) async fn import_unlisted(&self, mut schema: Value) -> Result<()> {
        (schema["version"], schema["deleted"]) = (schema["id"].clone(), true.into());
        self.import(SPARE_SUBJECT, &schema).await.map(|()| self.names.borrow_mut().extend(names_of(&schema)))
    }

    /// After a promotion, both sides may have given a subject's next version to different schemas.
    pub(super) async fn check_references(&self, version: &Value) -> Result<()> {
        for (subject, number) in references(version) {
            let path = format!("/subjects/{}/versions/{number}?deleted=true", escaped(&subject));
            let sides = self.source.get(&path).await?.zip(self.in_target(&path).await?);
            let Some((theirs, ours)) = sides.filter(|(theirs, ours)| theirs["id"] != ours["id"]) else { continue };
            if theirs["schema"] != ours["schema"] || references(&theirs).ne(references(&ours)) {
                return Err(Failure::failed(format!(
                    "it refers to version {number} of {subject}, which is another schema in the target"
                )));
            }
            Box::pin(self.check_references(&theirs)).await?;
        }
        Ok(())
    }

    /// Both registries count from 1, and consumers would decode records with the wrong schema.
    pub(super) async fn check_id(&self, version: &Value) -> Result<()> {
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
}
