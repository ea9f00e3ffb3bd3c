//! Answers the requests that change nothing, from one snapshot.

use super::body::Submitted;
use super::candidate::Candidate;
use super::error::{Code, RegistryError, Result};
use super::request::{Options, Read, Selector, Shape};
use super::state::{Config, Definition, Registry, Version};
use super::{parsed, references};
use balsa_access::Operation;
use balsa_schema::{Format, Interrupt};
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// The size of a response to `GET /schemas`.
const LIST_BYTES_MAX: usize = 32 << 20;

pub(super) struct Reader<'a> {
    pub registry: &'a Registry,
    pub options: &'a Options,
    /// Filters lists by the caller's permissions on each subject.
    pub may: &'a dyn Fn(Operation, &str) -> bool,
    pub interrupt: &'a Interrupt,
}

impl Reader<'_> {
    pub fn answer(&self, read: &Read) -> Result<String> {
        let (registry, options) = (self.registry, self.options);
        let body = match read {
            Read::Formats => json!([Format::Json, Format::Protobuf, Format::Avro]),
            Read::Contexts => json!(options.page(["."])),
            Read::Subjects => self.subjects(),
            Read::Schemas => return self.schemas(),
            Read::Schema(id, Shape::Text) => return self.text(definition(registry, *id)?),
            Read::Schema(id, Shape::Object) => {
                let mut object = self.schema_object(*id)?;
                if options.fetch_max_id {
                    object["maxId"] = json!(registry.highest_id());
                }
                object
            }
            Read::Guid(guid) => {
                let mut object = self.schema_object(self.ids_of_guid(*guid)?[0])?;
                object["guid"] = json!(guid);
                object
            }
            Read::IdsOfGuid(guid) => {
                self.ids_of_guid(*guid)?.iter().map(|id| json!({"context": ".", "id": id})).collect()
            }
            Read::Resolved(id) => {
                let root = definition(registry, *id)?;
                let all = references::for_records(registry, root, |subject| (self.may)(Operation::Read, subject))?;
                let all = Vec::from_iter(all.iter().map(|it| json!({"name": it.name, "schema": it.text})));
                json!({"schemaType": root.format, "schema": root.text, "references": all})
            }
            Read::Fingerprint(id) => {
                let mut object =
                    json!({"fingerprint": registry.fingerprint(*id), "registered": registry.definition(*id).is_some()});
                if options.fetch_max_id {
                    object["maxId"] = json!(registry.highest_id());
                }
                object
            }
            Read::SubjectsOfId(id) => {
                let subjects: BTreeSet<&str> = self.uses(*id)?.into_iter().map(|version| &*version.subject).collect();
                json!(options.page(subjects))
            }
            Read::VersionsOfId(id) => {
                let uses = options.page(self.uses(*id)?);
                uses.iter().map(|version| json!({"subject": &*version.subject, "version": version.number})).collect()
            }
            Read::Versions(subject) => {
                version(registry, subject, Selector::Latest, options.lists(true))?;
                let listed = registry.versions(subject, true).filter(|version| options.lists(version.deleted));
                json!(options.page(listed.map(|version| version.number)))
            }
            Read::Version(subject, selector, shape) => {
                let version = version(registry, subject, *selector, options.deleted)?;
                match shape {
                    Shape::Text => return self.text(&version.definition),
                    Shape::Object => self.version_object(version)?,
                }
            }
            Read::Referrers(subject, selector) => {
                let version = version(registry, subject, *selector, *selector != Selector::Latest)?;
                json!(options.page(registry.referrers(version, options.deleted)))
            }
            Read::Lookup(subject, submitted) => self.lookup(subject, submitted)?,
            Read::Check(subject, selector, submitted) => self.check(subject, *selector, submitted)?,
            Read::Config(subject) => self.config(subject.as_deref())?,
            Read::Mode(subject) => self.mode(subject.as_deref())?,
        };
        Ok(body.to_string())
    }

    fn subjects(&self) -> Value {
        let listed = self.registry.subjects(&self.options.subject_prefix).filter(|subject| {
            self.options.lists(self.registry.latest(subject, false).is_none())
                && (self.may)(Operation::Describe, subject)
        });
        json!(self.options.page(listed))
    }

    fn schemas(&self) -> Result<String> {
        let (registry, options) = (self.registry, self.options);
        let subjects =
            registry.subjects(&options.subject_prefix).filter(|subject| (self.may)(Operation::Read, subject));
        let versions = subjects.flat_map(|subject| match options.latest_only {
            true => Vec::from_iter(registry.latest(subject, options.lists(true))),
            false => registry.versions(subject, true).collect(),
        });
        let (mut objects, mut bytes) = (Vec::new(), 0);
        for version in options.page(versions.filter(|version| options.lists(version.deleted))) {
            let object = self.version_object(version)?.to_string();
            bytes += object.len();
            if bytes > LIST_BYTES_MAX {
                return Err(Code::NotPermitted
                    .because(format!("the list exceeds {LIST_BYTES_MAX} bytes; use offset and limit")));
            }
            objects.push(object);
        }
        Ok(format!("[{}]", objects.join(",")))
    }

    /// Those that the caller may read, newest first. There is at least one.
    fn ids_of_guid(&self, guid: Uuid) -> Result<Vec<u32>> {
        let may_read =
            |id: &u32| self.registry.uses(*id, None).any(|version| (self.may)(Operation::Read, &version.subject));
        let mut ids = Vec::from_iter(self.registry.ids_with_guid(guid).filter(may_read));
        ids.reverse();
        let unknown = || Code::UnknownSchema.because(format!("schema {guid} not found, or no permission to read it"));
        (!ids.is_empty()).then_some(ids).ok_or_else(unknown)
    }

    fn uses(&self, id: u32) -> Result<Vec<&Version>> {
        definition(self.registry, id)?;
        let listed = self.registry.uses(id, None).filter(|version| self.options.lists(version.deleted));
        Ok(listed.filter(|version| (self.may)(Operation::Describe, &version.subject)).collect())
    }

    fn lookup(&self, subject: &str, submitted: &Submitted) -> Result<Value> {
        version(self.registry, subject, Selector::Latest, self.options.deleted)?;
        let candidate = Candidate::new(self.registry, subject, submitted, self.options, self.interrupt)?;
        let listed = candidate.matches()?.into_iter().filter(|version| self.options.lists(version.deleted));
        match listed.max_by_key(|version| (!version.deleted, version.number)) {
            Some(version) => self.version_object(version),
            None => candidate
                .schema()
                .and(Err(Code::UnknownSchema.because(format!("schema not found in subject '{subject}'")))),
        }
    }

    fn check(&self, subject: &str, selector: Option<Selector>, submitted: &Submitted) -> Result<Value> {
        let candidate = Candidate::new(self.registry, subject, submitted, self.options, self.interrupt)?;
        candidate.require_unambiguous()?;
        let messages = match selector {
            None => candidate.conflicts()?,
            Some(selector) => match version(self.registry, subject, selector, false) {
                Ok(version) => candidate.conflicts_with(version)?,
                // Build pipelines check a schema before its first registration.
                Err(_) if selector == Selector::Latest => Vec::new(),
                Err(error) => return Err(Code::UnknownVersion.because(error.message)),
            },
        };
        Ok(match self.options.verbose {
            true => json!({"is_compatible": messages.is_empty(), "messages": messages}),
            false => json!({"is_compatible": messages.is_empty()}),
        })
    }

    fn config(&self, subject: Option<&str>) -> Result<Value> {
        match subject {
            Some(name) if !self.options.default_to_global && self.registry.own_config(subject).is_none() => {
                Err(Code::NoSubjectConfig.because(format!("subject '{name}' has no configuration of its own")))
            }
            _ => Ok(config_object(self.registry.config(subject))),
        }
    }

    fn mode(&self, subject: Option<&str>) -> Result<Value> {
        match subject {
            Some(name) if !self.options.default_to_global && self.registry.own_mode(subject).is_none() => {
                Err(Code::NoSubjectMode.because(format!("subject '{name}' has no mode of its own")))
            }
            _ => Ok(json!({"mode": self.registry.mode(subject)})),
        }
    }

    fn text(&self, definition: &Arc<Definition>) -> Result<String> {
        let serialized = match self.options.serialized && definition.format == Format::Protobuf {
            true => parsed::stored(self.registry, definition)?.serialized(),
            false => None,
        };
        Ok(serialized.unwrap_or_else(|| definition.text.clone()))
    }

    /// Defaults are omitted, because clients that know only Avro may reject other fields.
    fn schema_object(&self, id: u32) -> Result<Value> {
        let definition = definition(self.registry, id)?;
        let mut object = json!({"schema": self.text(definition)?});
        if self.options.shows_guids {
            object["guid"] = json!(self.registry.guid(id));
        }
        if definition.format != Format::Avro {
            object["schemaType"] = json!(definition.format);
        }
        if !definition.references.is_empty() {
            object["references"] = json!(definition.references);
        }
        Ok(object)
    }

    fn version_object(&self, version: &Version) -> Result<Value> {
        let mut object = self.schema_object(version.id)?;
        if self.options.shows_guids {
            object["deleted"] = json!(version.deleted);
        }
        object["subject"] = json!(&*version.subject);
        object["version"] = json!(version.number);
        object["id"] = json!(version.id);
        Ok(object)
    }
}

pub(super) fn config_object(config: Config) -> Value {
    let mut object = json!({"compatibilityLevel": config.compatibility.unwrap_or_default()});
    if let Some(normalize) = config.normalize {
        object["normalize"] = json!(normalize);
    }
    object
}

pub(super) fn definition(registry: &Registry, id: u32) -> Result<&Arc<Definition>> {
    registry.definition(id).ok_or_else(|| Code::UnknownSchema.because(format!("schema {id} not found")))
}

pub(super) fn version<'a>(
    registry: &'a Registry,
    subject: &str,
    selector: Selector,
    with_deleted: bool,
) -> Result<&'a Version> {
    let latest = registry.latest(subject, with_deleted).ok_or_else(|| unknown_subject(subject))?;
    let Selector::Number(number) = selector else { return Ok(latest) };
    let version = registry.version(subject, number).filter(|version| with_deleted || !version.deleted);
    version.ok_or_else(|| Code::UnknownVersion.because(format!("version {number} of subject '{subject}' not found")))
}

pub(super) fn unknown_subject(subject: &str) -> RegistryError {
    Code::UnknownSubject.because(format!("subject '{subject}' not found"))
}
