//! Compares a submitted schema with a subject's versions: whether it is one of them, and whether it is compatible.

use super::body::{Submitted, SubmittedReference};
use super::error::{Code, Result};
use super::request::Selector;
use super::state::{Compatibility, Definition, Reference, Registry, Version};
use super::{parsed, reads, references};
use balsa_schema::{AvroOutline, Format, Schema};
use std::time::Duration;
use tokio::time::Instant;

/// Each comparison is bounded, but the number of versions is not.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A valid schema that was submitted for a subject.
pub(super) struct Candidate<'a> {
    registry: &'a Registry,
    subject: &'a str,
    schema: Schema,
    /// The form to store.
    pub definition: Definition,
    /// The form that it has if it was registered before normalization was enabled.
    unnormalized: Option<Definition>,
}

impl<'a> Candidate<'a> {
    pub fn new(registry: &'a Registry, subject: &'a str, submitted: &Submitted, normalize: bool) -> Result<Self> {
        let references =
            submitted.references.iter().map(|reference| pin(registry, reference)).collect::<Result<_>>()?;
        let mut definition = Definition { format: submitted.format, text: submitted.text.clone(), references };
        let schema = parsed::parse(registry, &definition)?;
        definition.text = schema.canonical(false);
        let normalize = normalize || registry.config(Some(subject)).normalize == Some(true);
        let unnormalized = normalize.then(|| definition.clone());
        if normalize {
            definition.text = schema.canonical(true);
            definition.references.sort();
        }
        Ok(Candidate { registry, subject, schema, definition, unnormalized })
    }

    /// The subject's versions that have this schema, including the soft-deleted.
    pub fn matches(&self) -> Result<Vec<&'a Version>> {
        let registry = self.registry;
        let ids = self.unnormalized.iter().chain([&self.definition]).flat_map(|form| registry.ids_of(form));
        let mut matches: Vec<&Version> = ids.flat_map(|id| registry.uses(id, Some(self.subject))).collect();
        let may_embed = self.definition.format == Format::Avro && self.definition.references.is_empty();
        if may_embed && matches.iter().all(|version| version.deleted) {
            matches.extend(self.matches_with_references()?);
        }
        Ok(matches)
    }

    /// The versions that refer to Avro types which this schema defines in place.
    fn matches_with_references(&self) -> Result<Vec<&'a Version>> {
        let (registry, started, mut matches) = (self.registry, Instant::now(), Vec::new());
        let Some(own) = AvroOutline::of(&self.definition.text, &[]) else { return Ok(matches) };
        for version in registry.versions(self.subject, true) {
            let stored = &version.definition;
            if stored.format != Format::Avro || stored.references.is_empty() {
                continue;
            }
            if started.elapsed() > CHECK_TIMEOUT {
                let why = "searching all versions takes too long; delete old ones permanently";
                return Err(Code::NotPermitted.because(why));
            }
            let outline = AvroOutline::of(&stored.text, &references::resolve(registry, stored)?.schemas);
            if outline.is_some_and(|outline| own.expands(&outline)) {
                matches.push(version);
            }
        }
        Ok(matches)
    }

    /// A rule for new versions only: an import must keep what another registry has accepted.
    pub fn require_unambiguous(&self) -> Result<()> {
        let ambiguity = references::resolve(self.registry, &self.definition)?.ambiguity();
        let ambiguity = ambiguity.or_else(|| self.schema.require_unambiguous().err().map(|violation| violation.rule));
        ambiguity.map_or(Ok(()), |why| Err(Code::InvalidSchema.because(why)))
    }

    pub fn level(&self) -> Compatibility {
        self.registry.config(Some(self.subject)).compatibility.unwrap_or_default()
    }

    /// Why it cannot be the next version. Only the newest conflicting version is reported.
    pub fn conflicts(&self) -> Result<Vec<String>> {
        let earlier: Vec<&Version> = match self.level().is_transitive() {
            true => self.registry.versions(self.subject, false).collect(),
            false => self.registry.latest(self.subject, false).into_iter().collect(),
        };
        let started = Instant::now();
        for version in earlier.into_iter().rev() {
            if started.elapsed() > CHECK_TIMEOUT {
                let why = "checking all versions takes too long; delete old ones, or use a non-transitive level";
                return Err(Code::NotPermitted.because(why));
            }
            let conflicts = self.conflicts_with(version)?;
            if !conflicts.is_empty() {
                return Ok(conflicts);
            }
        }
        Ok(Vec::new())
    }

    pub fn conflicts_with(&self, version: &Version) -> Result<Vec<String>> {
        let (level, number, mut conflicts) = (self.level(), version.number, Vec::new());
        let earlier = || parsed::stored(self.registry, &version.definition);
        if level.is_backward() {
            for violation in self.schema.incompatibilities(earlier()?.as_ref()) {
                conflicts.push(format!("the new schema cannot read version {number}: {violation}"));
            }
        }
        if level.is_forward() {
            for violation in earlier()?.incompatibilities(&self.schema) {
                conflicts.push(format!("version {number} cannot read the new schema: {violation}"));
            }
        }
        Ok(conflicts)
    }
}

/// Replaces "latest" by a number, so that the meaning of a stored schema never changes.
fn pin(registry: &Registry, SubmittedReference { name, subject, version }: &SubmittedReference) -> Result<Reference> {
    let found = reads::version(registry, subject, *version, *version != Selector::Latest)
        .map_err(|error| Code::InvalidSchema.because(format!("reference '{name}': {error}")))?;
    Ok(Reference { name: name.clone(), subject: subject.clone(), version: found.number })
}
