//! Compares a submitted schema with a subject's versions: whether it is one of them, and whether it is compatible.

use super::body::{Submitted, SubmittedReference};
use super::error::{Code, Result};
use super::request::{Options, Selector};
use super::state::{Compatibility, Definition, Reference, Registry, Version};
use super::{parsed, reads, references};
use balsa_schema::{
    has_unknown_indexes, storable_text, tokens_of, unmarked, AvroOutline, Format, Interrupt, Schema, Style,
};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Each comparison is bounded, but the number of versions is not.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A schema that was submitted for a subject.
pub(super) struct Candidate<'a> {
    registry: &'a Registry,
    subject: &'a str,
    interrupt: &'a Interrupt,
    /// A schema that cannot be parsed can still be imported, and then be found again.
    schema: Result<Schema>,
    /// The form to store.
    pub definition: Definition,
    /// The forms that it may have been stored in: also before normalization was enabled, or at another feature level.
    forms: Vec<(Style, Definition)>,
    /// The GUID of the submitted text, which is how the registry that it came from has computed it.
    pub submitted_guid: Uuid,
}

impl<'a> Candidate<'a> {
    pub fn new(
        registry: &'a Registry,
        subject: &'a str,
        submitted: &Submitted,
        options: &Options,
        interrupt: &'a Interrupt,
    ) -> Result<Self> {
        let references =
            submitted.references.iter().map(|reference| pin(registry, reference)).collect::<Result<_>>()?;
        let original = Definition { format: submitted.format, text: submitted.text.clone(), references };
        let parsed = Schema::parse(original.format, &original.text, &references::resolve(registry, &original)?.schemas);
        let normalize = options.normalize || registry.config(Some(subject)).normalize == Some(true);
        // Java normalizes its own schema, and then counts no entries. A client that sends a descriptor always counts them.
        let folds_maps = options.normalize && original.text.contains(['{', ';']);
        let wanted = Style { normalize, folds_maps, is_level_4: false };
        let mut forms = Vec::new();
        match &parsed {
            Ok(schema) => {
                // Stored versions may have the text that release 0.4.0 printed.
                let printers: &[bool] = if original.format == Format::Protobuf { &[false, true] } else { &[false] };
                for normalize in [normalize].into_iter().chain(normalize.then_some(false)) {
                    for &is_level_4 in printers {
                        let (style, mut references) =
                            (Style { normalize, is_level_4, ..wanted }, original.references.clone());
                        if normalize {
                            references.sort();
                        }
                        forms.push((
                            style,
                            Definition { format: original.format, text: schema.canonical(style), references },
                        ));
                    }
                }
            }
            Err(violation) => {
                let text = storable_text(original.format, &original.text).ok().filter(|_| !violation.lacks_reference);
                let text = text.ok_or_else(|| parsed::invalid(violation.clone()))?;
                forms.push((wanted, Definition { text, ..original.clone() }));
            }
        }
        let (schema, definition) = (parsed.map_err(parsed::invalid), forms[0].1.clone());
        Ok(Candidate { registry, subject, interrupt, schema, definition, forms, submitted_guid: original.guid() })
    }

    pub fn schema(&self) -> Result<&Schema> {
        self.schema.as_ref().map_err(Clone::clone)
    }

    /// The forms that an import may store, the best first. A text that Balsa has stored before keeps its meaning only unchanged.
    pub fn forms_to_import(&self, submitted: &Submitted) -> impl Iterator<Item = &Definition> {
        let forms = || self.forms.iter().map(|(_, form)| form);
        forms().find(|form| form.text == submitted.text).into_iter().chain(forms())
    }

    /// The form for a new version. A schema that has an id from release 0.4.0 keeps it, unless its indexes are in doubt.
    pub fn into_definition(self) -> Definition {
        let is_reusable = |(style, form): &(Style, Definition)| {
            let is_equivalent = style.normalize == self.forms[0].0.normalize && !has_unknown_indexes(&form.text);
            is_equivalent && self.registry.ids_of(form).next().is_some()
        };
        let reused = self.forms.iter().find(|form| is_reusable(form)).map(|(_, form)| form.clone());
        reused.unwrap_or(self.definition)
    }

    /// The subject's versions that have this schema, including the soft-deleted.
    pub fn matches(&self) -> Result<Vec<&'a Version>> {
        let registry = self.registry;
        let ids = self.forms.iter().rev().flat_map(|(_, form)| registry.ids_of(form));
        let mut matches: Vec<&Version> = ids.flat_map(|id| registry.uses(id, Some(self.subject))).collect();
        if matches.iter().all(|version| version.deleted) {
            matches.extend(self.matches_in_other_spellings()?);
        }
        Ok(matches)
    }

    fn matches_in_other_spellings(&self) -> Result<Vec<&'a Version>> {
        let (format, started, mut matches) = (self.definition.format, Instant::now(), Vec::new());
        let identity = |style| self.schema.as_ref().ok()?.identity(style);
        let identities = Vec::from_iter(self.forms.iter().map(|(style, _)| identity(*style)));
        let tokens = identities[0].is_none().then(|| tokens_of(&self.definition.text));
        let may_embed = format == Format::Avro && self.definition.references.is_empty() && tokens.is_none();
        let outline = may_embed.then(|| AvroOutline::of(&self.definition.text, &[])).flatten();
        for version in self.registry.versions(self.subject, true).filter(|version| version.definition.format == format)
        {
            self.continue_since(started, "searching all versions takes too long; delete old ones permanently")?;
            let stored = &version.definition;
            let is_match = match (&tokens, &outline) {
                (Some(tokens), _) => {
                    have_same_references(stored, &self.definition) && tokens_of(&stored.text) == *tokens
                }
                // The version refers to Avro types which this schema defines in place.
                (_, Some(own)) if !stored.references.is_empty() => {
                    let other = AvroOutline::of(&stored.text, &references::resolve(self.registry, stored)?.schemas);
                    other.is_some_and(|other| own.expands(&other))
                }
                _ => format == Format::Protobuf && self.is_reordered(version, &identities),
            };
            matches.extend(is_match.then_some(version));
        }
        Ok(matches)
    }

    /// Whether a Protobuf version differs only in the order of its lines, in a way that Confluent's registry does not keep.
    fn is_reordered(&self, version: &Version, identities: &[Option<String>]) -> bool {
        let (stored, is_in_doubt) = (&version.definition, has_unknown_indexes(&version.definition.text));
        let len = unmarked(&stored.text).len();
        let forms = self.forms.iter().zip(identities);
        let mut alike =
            forms.filter(|((_, form), _)| unmarked(&form.text).len() == len && have_same_references(stored, form));
        alike.any(|((style, form), identity)| {
            let identity = match is_in_doubt {
                // It has lost its entries in the same way.
                true if has_unknown_indexes(&form.text) => {
                    self.schema().ok().and_then(|it| it.identity(Style { folds_maps: true, ..*style }))
                }
                true => None,
                false => identity.clone(),
            };
            identity.is_some()
                && identity == parsed::stored(self.registry, stored).ok().and_then(|it| it.identity(Style::default()))
        })
    }

    fn continue_since(&self, started: Instant, if_too_long: &str) -> Result<()> {
        self.interrupt.check().map_err(|violation| Code::Internal.because(violation.rule))?;
        match started.elapsed() > CHECK_TIMEOUT {
            true => Err(Code::NotPermitted.because(if_too_long)),
            false => Ok(()),
        }
    }

    /// A rule for new versions only: an import must keep what another registry has accepted.
    pub fn require_unambiguous(&self) -> Result<()> {
        let (schema, ambiguity) = (self.schema()?, references::resolve(self.registry, &self.definition)?.ambiguity());
        let ambiguity = ambiguity.or_else(|| schema.require_unambiguous().err().map(|violation| violation.rule));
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
            self.continue_since(
                started,
                "checking all versions takes too long; delete old ones, or use a non-transitive level",
            )?;
            let conflicts = self.conflicts_with(version)?;
            if !conflicts.is_empty() {
                return Ok(conflicts);
            }
        }
        Ok(Vec::new())
    }

    pub fn conflicts_with(&self, version: &Version) -> Result<Vec<String>> {
        let (level, number, mut conflicts) = (self.level(), version.number, Vec::new());
        let (schema, interrupt) = (self.schema()?, self.interrupt);
        let earlier = || {
            parsed::stored(self.registry, &version.definition).map_err(|error| {
                let remedy = "register the new version at the compatibility level NONE";
                Code::NotPermitted
                    .because(format!("cannot compare with the imported version {number} ({error}); {remedy}"))
            })
        };
        if level.is_backward() {
            for violation in schema.incompatibilities(earlier()?.as_ref(), interrupt) {
                conflicts.push(format!("the new schema cannot read version {number}: {violation}"));
            }
        }
        if level.is_forward() {
            for violation in earlier()?.incompatibilities(schema, interrupt) {
                conflicts.push(format!("version {number} cannot read the new schema: {violation}"));
            }
        }
        Ok(conflicts)
    }
}

fn have_same_references(one: &Definition, other: &Definition) -> bool {
    one.references.len() == other.references.len() && one.references.iter().all(|it| other.references.contains(it))
}

/// Replaces "latest" by a number, so that the meaning of a stored schema never changes.
fn pin(registry: &Registry, SubmittedReference { name, subject, version }: &SubmittedReference) -> Result<Reference> {
    let found = reads::version(registry, subject, *version, *version != Selector::Latest)
        .map_err(|error| Code::InvalidSchema.because(format!("reference '{name}': {error}")))?;
    Ok(Reference { name: name.clone(), subject: subject.clone(), version: found.number })
}
