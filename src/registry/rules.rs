//! Decides which changes a write makes to one snapshot. `commit` stores them.
//!
//! Invariants: an id never stands for two definitions, and every reference of a stored schema resolves.

use super::body::Submitted;
use super::candidate::Candidate;
use super::error::{Code, Result};
use super::request::{Options, Selector, Write};
use super::state::{Change, Config, Definition, Fingerprint, Mode, Reference, Registry, Version, NUMBER_MAX};
use super::{parsed, reads};
use balsa_schema::{tokens_of, Interrupt};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Clone)]
pub(super) enum Decision {
    /// The changes, if any, and the response.
    Complete(Vec<Change>, Value),
    /// It gets its id last, because only that depends on unrelated subjects.
    NewVersion { subject: String, version: u32, definition: Definition },
}

impl Decision {
    /// The changes and the response.
    pub fn complete(self, registry: &Registry, next_id: impl FnOnce() -> Result<u32>) -> Result<(Vec<Change>, Value)> {
        match self {
            Decision::Complete(changes, response) => Ok((changes, response)),
            Decision::NewVersion { subject, version, definition } => {
                let id = registry.ids_of(&definition).next().map_or_else(next_id, Ok)?;
                Ok((vec![Change::Register { subject, version, id, definition, guid: None }], json!({"id": id})))
            }
        }
    }

    pub fn needs_new_id(&self, registry: &Registry) -> bool {
        matches!(self, Decision::NewVersion { definition, .. } if registry.ids_of(definition).next().is_none())
    }

    /// Whether a decision that was made on `before` is certainly valid for `now`. Without this shortcut, a slow
    /// compatibility check would always lose against quick writes to other subjects.
    pub fn survives(&self, before: &Registry, now: &Registry) -> bool {
        let Decision::NewVersion { subject, definition, .. } = self else { return std::ptr::eq(before, now) };
        let mut inputs = definition.references.iter().map(|reference| &reference.subject).chain([subject]);
        let key = |version: &Version| (version.number, version.id, version.deleted);
        let scope = Some(subject.as_str());
        before.config(scope) == now.config(scope)
            && before.mode(scope) == now.mode(scope)
            && inputs.all(|input| before.versions(input, true).map(key).eq(now.versions(input, true).map(key)))
    }
}

/// Adds the GUID to the response to a registration. `changes` are not yet part of `registry`.
pub(super) fn add_guid(response: &mut Value, registry: &Registry, changes: &[Change]) {
    let Some(id) = response.get("id").and_then(Value::as_u64) else { return };
    let known = registry.guid(id as u32);
    response["guid"] = match changes.first() {
        Some(Change::Register { definition, guid, .. }) => json!(guid.or(known).unwrap_or_else(|| definition.guid())),
        _ => json!(known),
    };
}

pub(super) fn decide(registry: &Registry, write: &Write, options: &Options, interrupt: &Interrupt) -> Result<Decision> {
    match write {
        Write::Register(subject, submitted) => register(registry, subject, submitted, options, interrupt),
        Write::Reserve(ids) => reserve(registry, ids),
        Write::DeleteSubject(subject) => delete_subject(registry, subject, options.permanent),
        Write::DeleteVersion(subject, selector) => delete_version(registry, subject, *selector, options.permanent),
        Write::Config(subject, config) => set_config(registry, subject.as_deref(), *config),
        Write::Mode(subject, mode) => set_mode(registry, subject.as_deref(), *mode, options.force),
    }
}

fn register(
    registry: &Registry,
    subject: &str,
    submitted: &Submitted,
    options: &Options,
    interrupt: &Interrupt,
) -> Result<Decision> {
    let candidate = Candidate::new(registry, subject, submitted, options, interrupt)?;
    let mode = if options.import { Mode::Import } else { registry.mode(Some(subject)) };
    let imported_id = submitted.id.filter(|_| mode == Mode::Import);
    if submitted.deleted && imported_id.is_none() {
        return Err(Code::NotPermitted.because("only a version that is imported with its id can be 'deleted'"));
    }
    // Records may name the schema by it.
    let guid = submitted.guid.or(Some(candidate.submitted_guid)).filter(|_| imported_id.is_some());
    let existing = candidate.matches()?.into_iter().rfind(|version| {
        version.deleted == submitted.deleted
            && submitted.id.is_none_or(|id| id == version.id)
            && submitted.version.is_none_or(|number| number == version.number)
    });
    let next = registry.latest(subject, true).map_or(1, |latest| latest.number + 1);
    match existing {
        Some(existing) if guid.is_some_and(|guid| registry.ids_with_guid(guid).all(|id| id != existing.id)) => {
            return import(
                registry,
                (subject, existing.number),
                existing.id,
                &existing.definition,
                guid,
                existing.deleted,
            );
        }
        // Producers register their schema at every start, so that must succeed in every mode.
        Some(existing) => return Ok(Decision::Complete(Vec::new(), json!({"id": existing.id}))),
        None if imported_id.is_some() => {}
        // The stored form can be longer than the submitted one, and must be within the limits too.
        None => _ = candidate.schema().and_then(|_| parsed::parse(registry, &candidate.definition))?,
    }
    require_writable(registry, Some(subject))?;
    let version = submitted.version.unwrap_or(next);
    if version > NUMBER_MAX {
        return Err(Code::InvalidVersion.because(format!("subject '{subject}' has reached version {NUMBER_MAX}")));
    }
    match (mode, submitted.id) {
        (Mode::Import, Some(id)) => {
            let fitting = candidate.forms_to_import(submitted).find(|form| !registry.is_taken(id, form));
            import(registry, (subject, version), id, fitting.unwrap_or(&candidate.definition), guid, submitted.deleted)
        }
        (Mode::Import, None) => Err(Code::NotPermitted.because("in IMPORT mode, a new schema needs an id")),
        (_, Some(_)) => Err(Code::NotPermitted.because("an id can be chosen only in IMPORT mode")),
        _ if version != next => Err(Code::InvalidSchema.because(format!("the next version is {next}, not {version}"))),
        _ => evolve(registry, subject, version, candidate),
    }
}

fn evolve(registry: &Registry, subject: &str, version: u32, candidate: Candidate<'_>) -> Result<Decision> {
    for Reference { name, subject, version } in &candidate.definition.references {
        reads::version(registry, subject, Selector::Number(*version), false)
            .map_err(|error| Code::InvalidSchema.because(format!("reference '{name}': {error}")))?;
    }
    candidate.require_unambiguous()?;
    let conflicts = candidate.conflicts()?.join("; ");
    if !conflicts.is_empty() {
        let level = json!(candidate.level());
        let why = format!("the schema is incompatible with subject '{subject}' at level {level}: {conflicts}");
        return Err(Code::Incompatible.because(why));
    }
    Ok(Decision::NewVersion { subject: subject.into(), version, definition: candidate.into_definition() })
}

/// Skips the compatibility check: the other registry may have had another level at the time.
fn import(
    registry: &Registry,
    (subject, version): (&str, u32),
    id: u32,
    definition: &Definition,
    guid: Option<Uuid>,
    deleted: bool,
) -> Result<Decision> {
    if registry.is_taken(id, definition) {
        let why = format!("id {id} has already been used or reserved for another schema, or for other references");
        return Err(Code::NotPermitted.because(why));
    }
    if let Some(other) = registry.version(subject, version).filter(|other| other.id != id) {
        return Err(Code::NotPermitted.because(format!("version {version} of subject '{subject}' has id {}", other.id)));
    }
    let guid = guid.filter(|guid| *guid != definition.guid());
    let is_other = |other: &u32| {
        registry.definition(*other).is_some_and(|other| tokens_of(&other.text) != tokens_of(&definition.text))
    };
    if let Some(other) = guid.and_then(|guid| registry.ids_with_guid(guid).find(is_other)) {
        return Err(Code::NotPermitted.because(format!("the GUID belongs to schema {other}")));
    }
    let mut changes =
        vec![Change::Register { subject: subject.into(), version, id, definition: definition.clone(), guid }];
    changes.extend(deleted.then(|| Change::Delete {
        subject: subject.into(),
        versions: vec![version],
        permanent: false,
    }));
    Ok(Decision::Complete(changes, json!({"id": id})))
}

/// Works in every mode, because it changes no subject.
fn reserve(registry: &Registry, ids: &BTreeMap<u32, Fingerprint>) -> Result<Decision> {
    let mut changes = Vec::new();
    for (&id, fingerprint) in ids {
        match registry.fingerprint(id) {
            None => changes.push(Change::Reserve { id, fingerprint: fingerprint.clone() }),
            Some(known) if known == fingerprint => {}
            Some(_) => return Err(Code::Incompatible.because(format!("id {id} stands for another schema"))),
        }
    }
    Ok(Decision::Complete(changes, json!({"ids": ids})))
}

fn delete_subject(registry: &Registry, subject: &str, permanent: bool) -> Result<Decision> {
    reads::version(registry, subject, Selector::Latest, true)?;
    let is_deleted = registry.latest(subject, false).is_none();
    if is_deleted != permanent {
        let code = if is_deleted { Code::SubjectSoftDeleted } else { Code::SubjectNotSoftDeleted };
        return Err(code.because(format!("subject '{subject}' {}", deletion_order(is_deleted))));
    }
    let versions: Vec<&Version> = registry.versions(subject, permanent).collect();
    let numbers = versions.iter().map(|version| version.number).collect();
    Ok(Decision::Complete(delete(registry, subject, &versions, permanent)?, numbers))
}

fn delete_version(registry: &Registry, subject: &str, selector: Selector, permanent: bool) -> Result<Decision> {
    let version = reads::version(registry, subject, selector, permanent || selector != Selector::Latest)?;
    let Version { number, deleted, .. } = *version;
    if deleted != permanent {
        let code = if deleted { Code::VersionSoftDeleted } else { Code::VersionNotSoftDeleted };
        return Err(code.because(format!("version {number} of subject '{subject}' {}", deletion_order(deleted))));
    }
    Ok(Decision::Complete(delete(registry, subject, &[version], permanent)?, json!(number)))
}

fn deletion_order(is_deleted: bool) -> &'static str {
    match is_deleted {
        true => "is already soft-deleted; it can now be deleted permanently",
        false => "must be soft-deleted before it is deleted permanently",
    }
}

/// `versions` is in ascending order.
fn delete(registry: &Registry, subject: &str, versions: &[&Version], permanent: bool) -> Result<Vec<Change>> {
    require_writable(registry, Some(subject))?;
    let numbers: Vec<u32> = versions.iter().map(|version| version.number).collect();
    // A soft-deleted schema still decodes records, so it needs its references.
    let remains = |referrer: &Version| {
        let is_included = &*referrer.subject == subject && numbers.binary_search(&referrer.number).is_ok();
        !is_included && (permanent || !referrer.deleted)
    };
    for version in versions {
        let referrers = registry.referrers(version, true);
        if let Some(id) = referrers.into_iter().find(|id| registry.uses(*id, None).any(remains)) {
            let why = format!("version {} of subject '{subject}' is referenced by schema {id}", version.number);
            return Err(Code::Referenced.because(why));
        }
    }
    let mut changes = vec![Change::Delete { subject: subject.into(), versions: numbers, permanent }];
    // As in Confluent's registry up to 8.0, a subject loses its settings with its last version.
    if registry.versions(subject, permanent).nth(versions.len()).is_none() {
        if registry.own_config(Some(subject)).is_some() {
            changes.push(Change::SetConfig { subject: Some(subject.into()), config: None });
        }
        if registry.own_mode(Some(subject)).is_some() {
            changes.push(Change::SetMode { subject: Some(subject.into()), mode: None });
        }
    }
    Ok(changes)
}

fn set_config(registry: &Registry, subject: Option<&str>, update: Option<Config>) -> Result<Decision> {
    require_writable(registry, subject)?;
    let old = registry.own_config(subject);
    let response = match (update, subject) {
        (Some(update), _) => json!(update),
        (None, Some(subject)) if old.is_none() => return Err(reads::unknown_subject(subject)),
        (None, _) => reads::config_object(registry.config(subject)),
    };
    let config = update.map(|update| update.or(old.unwrap_or_default()));
    let change = (config != old).then(|| Change::SetConfig { subject: subject.map(String::from), config });
    Ok(Decision::Complete(Vec::from_iter(change), response))
}

fn set_mode(registry: &Registry, subject: Option<&str>, mode: Option<Mode>, force: bool) -> Result<Decision> {
    let old = registry.own_mode(subject);
    if let (Some(subject), None, None) = (subject, old, mode) {
        return Err(reads::unknown_subject(subject));
    }
    if mode == Some(Mode::Import) && registry.mode(subject) != Mode::Import && !force {
        let has_versions = |subject: &str| registry.latest(subject, false).is_some();
        if subject.map_or_else(|| registry.subjects("").any(has_versions), has_versions) {
            return Err(Code::NotPermitted.because("schemas already exist; add force=true to import beside them"));
        }
    }
    let change = (mode != old).then(|| Change::SetMode { subject: subject.map(String::from), mode });
    Ok(Decision::Complete(Vec::from_iter(change), json!({"mode": mode.or(old).unwrap_or_default()})))
}

fn require_writable(registry: &Registry, subject: Option<&str>) -> Result<()> {
    match (registry.mode(subject), subject) {
        (Mode::ReadWrite | Mode::Import, _) => Ok(()),
        (_, Some(subject)) => Err(Code::NotPermitted.because(format!("subject '{subject}' is in read-only mode"))),
        (_, None) => Err(Code::NotPermitted.because("the registry is in read-only mode")),
    }
}
