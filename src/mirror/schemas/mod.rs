//! Copies schemas with their ids, before the records that use them, and the subjects' settings.
//!
//! A version that has left the source is only soft-deleted, because the source may merely hide it, and records may still need it.
//! It is deleted permanently once its subject is used again.

mod ids;
mod registry;

pub(crate) use ids::skip_ids;

use crate::decisions::copies::{changes, settle, Item, Items, Promoted, Scope, PENDING};
use crate::decisions::lookups::Lookups;
use crate::decisions::report::{Finding, Weight, SCHEMAS};
use crate::notes::Notes;
use crate::source::Source;
use crate::Result;
use balsa_client::{Client, RegistryVerb};
use balsa_common::wire::internal::mirror_note::Kind;
use balsa_records::schema::registry::{escaped, RegistryClient};
use balsa_schema::SchemaName;
use balsa_terminal::exit::Failure;
use futures::{stream, StreamExt, TryStreamExt};
use registry::{SourceRegistry, Versions};
use serde_json::{json, Value};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;
use tokio::sync::Mutex;

const REQUESTS_AT_ONCE: usize = 32;
const DELETED: &str = " deleted";
const IMPORTED_FIELDS: [&str; 9] =
    ["id", "version", "schemaType", "schema", "references", "guid", "deleted", "metadata", "ruleSet"];

pub(crate) struct Schemas {
    source: SourceRegistry,
    is_balsa: bool,
    target: RegistryClient,
    notes: Rc<Notes>,
    /// Those that the target has.
    names: RefCell<BTreeSet<SchemaName>>,
    refused: RefCell<BTreeMap<SchemaName, Finding>>,
    refused_levels: RefCell<Vec<Finding>>,
    withheld: RefCell<Vec<Finding>>,
    /// The source's versions as they were last copied: each one's id, and whether it is deleted.
    copied: RefCell<Items>,
    pub highest_id: Cell<u64>,
    lookups: RefCell<Lookups>,
    /// Until when lookups fail, and why.
    failed: RefCell<Option<(Instant, String)>>,
    /// When the last listing began, and its failure.
    last: Mutex<Option<(Instant, Option<String>)>>,
}

fn names_of(version: &Value) -> impl Iterator<Item = SchemaName> {
    let guid = version["guid"].as_str().and_then(|guid| guid.parse().ok()).map(SchemaName::Guid);
    version["id"].as_u64().map(|id| SchemaName::Id(id as u32)).into_iter().chain(guid)
}

fn references(version: &Value) -> impl Iterator<Item = Item> + '_ {
    let all = version["references"].as_array().into_iter().flatten();
    all.filter_map(|it| Some((it["subject"].as_str()?.into(), it["version"].to_string())))
}

fn summaries(versions: &Versions) -> Items {
    let summary = |it: &Value| format!("{}{}", it["id"], if it["deleted"] == true { DELETED } else { "" });
    versions.iter().map(|(item, version)| (item.clone(), summary(version))).collect()
}

fn id_in<'a>(summaries: &'a Items, item: &Item) -> Option<&'a str> {
    summaries.get(item)?.split(' ').next()
}

/// Unless it is an outage, a failure concerns only one item.
fn refusal<T>(outcome: Result<T>) -> Result<Option<Failure>> {
    outcome.err().map(|failure| if failure.is_transient() { Err(failure) } else { Ok(failure) }).transpose()
}

/// What the target should have and what it has, for [`changes`].
fn compared(source: &Versions, noted: &Items, target: &Versions, promoted: &Promoted) -> (Items, Items) {
    let (mut wanted, mut present) = (summaries(source), summaries(target));
    present.retain(|item, summary| {
        let is_copy = id_in(noted, item) == summary.split(' ').next();
        let Some(version) = source.get(item) else { return is_copy };
        // Both registries count from 1. Only an import tells whether the same numbers mean the same schema.
        let is_same = ["id", "schema"].iter().all(|field| version[field] == target[item][field]);
        is_copy && (!noted[item].ends_with(PENDING) || version["id"] != target[item]["id"])
            || is_same && promoted.scope_of_subject(&item.0) != Scope::Standby
    });
    let is_replaced = |item: &&Item| wanted.contains_key(item) && id_in(&wanted, item) != id_in(&present, item);
    let mut reused = BTreeSet::from_iter(present.keys().filter(is_replaced).map(|(subject, _)| subject.clone()));
    // A version cannot be replaced while another refers to it.
    while let Some((subject, _)) = present.keys().find(|item| {
        !reused.contains(&item.0) && references(&target[*item]).any(|(subject, _)| reused.contains(&subject))
    }) {
        reused.insert(subject.clone());
    }
    for item in present.keys().filter(|(subject, _)| !reused.contains(subject)) {
        wanted.entry(item.clone()).or_insert_with(|| format!("{}{DELETED}", target[item]["id"]));
    }
    (wanted, present)
}

impl Schemas {
    pub fn of(source: &Source, urls: Option<&str>, target: &Client, notes: Rc<Notes>) -> Result<Option<Schemas>> {
        Ok(SourceRegistry::of(source, urls)?.map(|registry| Schemas {
            source: registry,
            is_balsa: source.is_balsa(),
            target: RegistryClient(target.clone()),
            notes,
            names: RefCell::default(),
            refused: RefCell::default(),
            refused_levels: RefCell::default(),
            withheld: RefCell::default(),
            copied: RefCell::default(),
            highest_id: Cell::default(),
            lookups: RefCell::default(),
            failed: RefCell::default(),
            last: Mutex::default(),
        }))
    }

    /// A thorough copy also compares the target if the source is unchanged, and takes a request for each subject's settings.
    pub async fn copy(&self, is_thorough: bool) -> Result<Vec<Finding>> {
        if is_thorough {
            self.copied.take();
        }
        self.copy_since(Instant::now()).await?;
        if is_thorough {
            self.refused_levels.replace(self.copy_levels().await?);
        }
        let refused = self.refused.borrow().clone().into_iter().filter(|(name, _)| matches!(name, SchemaName::Id(_)));
        Ok(refused
            .map(|(_, finding)| finding)
            .chain(self.refused_levels.borrow().clone())
            .chain(self.withheld.borrow().clone())
            .collect())
    }

    /// Copies all versions, unless that was begun after `time`. Fails with a precondition if an id has two meanings.
    pub async fn copy_since(&self, time: Instant) -> Result<()> {
        let mut last = self.last.lock().await;
        if let Some((_, failure)) = last.as_ref().filter(|(began, _)| *began > time) {
            return failure.as_ref().map(Failure::unavailable).map_or(Ok(()), Err);
        }
        let (began, copied) = (Instant::now(), self.copy_versions().await);
        *last = Some((began, copied.as_ref().err().map(|it| it.message().into())));
        copied
    }

    async fn in_target(&self, path: &str) -> Result<Option<Value>> {
        self.target.get(path).await.or_else(|failure| if failure.is_not_found() { Ok(None) } else { Err(failure) })
    }

    async fn copy_versions(&self) -> Result<()> {
        let (noted, source) = (self.notes.load(Kind::Schema).await?, self.source.versions().await?);
        self.note_highest_id(source.values().filter_map(|version| version["id"].as_u64()).max()).await?;
        let is_unchanged = *self.copied.borrow() == summaries(&source) && source.is_empty() == noted.is_empty();
        if is_unchanged && self.refused.borrow().is_empty() {
            return Ok(());
        }
        let target = registry::versions(&async |path: &str| self.in_target(path).await, "the target").await?;
        let promoted = self.notes.promoted().await?;
        let (wanted, present) = compared(&source, &noted, &target, &promoted);
        let is_replaced = |item: &Item| present.contains_key(item) && id_in(&present, item) != id_in(&wanted, item);
        let takes_away =
            |item: &Item| is_replaced(item) || present.contains_key(item) && wanted[item].ends_with(DELETED);
        let mut changes =
            changes(&wanted, &noted, &present, |item| (promoted.scope_of_subject(&item.0), takes_away(item)));
        // At the limit for notes, later removals are missed. The schemas matter more.
        let unnoted = refusal(self.notes.update(Kind::Schema, &noted, &changes.notes).await)?;
        let same = source.iter().filter(|(item, _)| id_in(&present, item) == id_in(&wanted, item));
        self.names.borrow_mut().extend(same.flat_map(|(_, version)| names_of(version)));
        changes.due.sort_by_key(|item| source.get(item).and_then(|version| version["id"].as_u64()));
        let mut notes = changes.notes.clone();
        // A schema may refer to one with a higher id, so refused ones are tried again.
        let refused = loop {
            let mut refused = Vec::new();
            for item in &changes.due {
                let failure = refusal(self.change(item, source.get(item), is_replaced(item)).await)?;
                settle(&mut notes, item, if failure.is_some() { &noted } else { &wanted });
                refused.extend(failure.map(|failure| (item.clone(), failure)));
            }
            if refused.len() == changes.due.len() {
                break refused;
            }
            changes.due = refused.into_iter().map(|(item, _)| item).collect();
        };
        let unnoted = unnoted.or(refusal(self.notes.update(Kind::Schema, &changes.notes, &notes).await)?);
        let text = |failure: Failure| format!("deleted schemas may remain: {}", failure.message());
        let mut findings =
            BTreeMap::from_iter(unnoted.map(|it| (SchemaName::Id(0), Weight::Remark.finding(SCHEMAS, "", text(it)))));
        for (item @ (subject, number), failure) in refused.iter().filter(|(item, _)| source.contains_key(item)) {
            self.check_id(&source[item]).await?;
            if promoted.scope_of_subject(subject) != Scope::Standby {
                refusal(self.import_unlisted(source[item].clone()).await)?;
            }
            let text = format!(
                "cannot copy schema {} (version {number} of {subject}): {}",
                source[item]["id"],
                failure.message()
            );
            findings.extend(
                names_of(&source[item]).map(|name| (name, Weight::Acceptable.finding(SCHEMAS, subject, &text))),
            );
        }
        let withheld = changes.withheld.iter().map(|item @ (subject, number)| {
            let text = format!(
                "version {number} of {subject} differs from the source's, and stays because promoted topics may use it"
            );
            if is_replaced(item) { Weight::Acceptable } else { Weight::Remark }.finding(SCHEMAS, subject, text)
        });
        let hidden = refused.iter().filter(|(item, failure)| !source.contains_key(item) && failure.is_denied());
        let hidden = hidden.map(|((subject, _), failure)| {
            Weight::Acceptable.finding(
                SCHEMAS,
                subject,
                format!("subject {subject} is no longer copied: {}", failure.message()),
            )
        });
        self.withheld.replace(withheld.chain(hidden).collect());
        self.refused.replace(findings);
        self.copied.replace(summaries(&source));
        Ok(())
    }

    async fn change(&self, (subject, number): &Item, version: Option<&Value>, is_replaced: bool) -> Result<()> {
        let delete = async |permanent: bool| {
            let path = format!("/subjects/{}/versions/{number}?permanent={permanent}", escaped(subject));
            self.target.call::<Value>(RegistryVerb::Delete, &path, None).await.map(drop)
        };
        if is_replaced {
            refusal(delete(false).await)?;
            delete(true).await.or_else(|failure| if failure.is_not_found() { Ok(()) } else { Err(failure) })?;
        }
        match version {
            Some(version) => {
                self.import(subject, version).await.map(|()| self.names.borrow_mut().extend(names_of(version)))
            }
            None if is_replaced => Ok(()),
            None => {
                // A listing omits what the mirror may not read. This request is refused instead.
                self.source.get(&format!("/subjects/{}/versions/{number}?deleted=true", escaped(subject))).await?;
                delete(false).await
            }
        }
    }

    async fn import(&self, subject: &str, version: &Value) -> Result<()> {
        self.check_references(version).await?;
        let fields = IMPORTED_FIELDS.into_iter().filter_map(|name| Some((name, version.get(name)?.clone())));
        let path = format!("/subjects/{}/versions?import=true", escaped(subject));
        self.target.call::<Value>(RegistryVerb::Register, &path, Some(&Value::from_iter(fields))).await.map(drop)
    }

    /// Changes nothing. Returns the number of versions.
    pub async fn check(&self) -> Result<usize> {
        let versions = self.source.versions().await?;
        for version in versions.values() {
            self.check_id(version).await?;
        }
        Ok(versions.len())
    }

    /// Copies the compatibility levels of the registry and its subjects.
    async fn copy_levels(&self) -> Result<Vec<Finding>> {
        let noted = self.notes.load(Kind::Config).await?;
        let mut subjects = BTreeSet::from_iter(self.copied.borrow().keys().chain(noted.keys()).map(|it| it.0.clone()));
        subjects.extend((!subjects.is_empty()).then(String::new));
        let path = |subject: &str| format!("/config/{}", escaped(subject)).trim_end_matches('/').to_owned();
        let read = subjects.iter().map(async |subject| {
            Ok::<_, Failure>((subject, [self.source.get(&path(subject)).await?, self.in_target(&path(subject)).await?]))
        });
        let read: Vec<_> = stream::iter(read).buffered(REQUESTS_AT_ONCE).try_collect().await?;
        let [wanted, present] = [0, 1].map(|side| {
            Items::from_iter(read.iter().filter_map(|(subject, sides)| {
                let config = sides[side].as_ref()?;
                let config =
                    json!({"compatibility": config["compatibilityLevel"].as_str()?, "normalize": config["normalize"]});
                Some(((subject.to_string(), String::new()), config.to_string()))
            }))
        });
        let promoted = self.notes.promoted().await?;
        let changes = changes(&wanted, &noted, &present, |(subject, _)| (promoted.scope_of_subject(subject), false));
        refusal(self.notes.update(Kind::Config, &noted, &changes.notes).await)?;
        let kept = |(subject, _): &Item| {
            Weight::Remark.finding(SCHEMAS, subject, format!("{} differs from the source's, and stays", path(subject)))
        };
        let (mut notes, mut findings) = (changes.notes.clone(), Vec::from_iter(changes.withheld.iter().map(kept)));
        for item @ (subject, _) in &changes.due {
            let config: Option<Value> = wanted.get(item).and_then(|config| config.parse().ok());
            let verb = if config.is_some() { RegistryVerb::Put } else { RegistryVerb::Delete };
            match refusal(self.target.call::<Value>(verb, &path(subject), config.as_ref()).await)? {
                Some(failure) if !failure.is_not_found() => {
                    let text = format!("cannot copy {}: {}", path(subject), failure.message());
                    findings.push(Weight::Acceptable.finding(SCHEMAS, subject, text));
                }
                _ => settle(&mut notes, item, &wanted),
            }
        }
        refusal(self.notes.update(Kind::Config, &changes.notes, &notes).await).map(|_| findings)
    }

    /// Makes the next copy compare everything again.
    pub fn forget(&self) {
        let _ = (self.names.take(), self.copied.take());
    }
}
