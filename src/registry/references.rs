//! Resolves a schema's direct and indirect references. The nodes and the commands decode with the same result.

use super::error::{Code, Result};
use super::state::{Definition, Reference, Registry};
use balsa_schema::{Format, Referenced, REFERENCES_MAX};
use std::collections::BTreeMap;

pub(super) struct Resolved<'a> {
    registry: &'a Registry,
    root: &'a Definition,
    /// By name. Its limit also bounds the recursion.
    chosen: BTreeMap<&'a str, &'a Reference>,
    /// Two references with one name and different schemas.
    conflict: Option<[&'a Reference; 2]>,
    /// Each after those that it depends on.
    pub schemas: Vec<Referenced<'a>>,
}

/// If a name is reached in several versions, the root's own choice applies, or else the first.
pub(super) fn resolve<'a>(registry: &'a Registry, root: &'a Definition) -> Result<Resolved<'a>> {
    let mut resolved = Resolved { registry, root, chosen: BTreeMap::new(), conflict: None, schemas: Vec::new() };
    resolved.visit(&root.references)?;
    Ok(resolved)
}

/// The references for encoding or decoding records.
pub(super) fn for_records<'a>(
    registry: &'a Registry,
    root: &'a Definition,
    may_read: impl Fn(&str) -> bool,
) -> Result<Vec<Referenced<'a>>> {
    let resolved = resolve(registry, root)?;
    if !resolved.chosen.values().all(|reference| may_read(&reference.subject)) {
        return Err(Code::Denied.because("no permission to read a subject that the schema refers to"));
    }
    match resolved.ambiguity() {
        Some(why) => Err(Code::NotPermitted.because(why)),
        None => Ok(resolved.schemas),
    }
}

impl<'a> Resolved<'a> {
    /// Avro identifies fields only by position, so a reader that chooses another version than the writer gets wrong
    /// values without an error. The other formats store a number or a name with each field.
    pub fn ambiguity(&self) -> Option<String> {
        let [one, other] = self.conflict.filter(|_| self.root.format == Format::Avro)?;
        Some(format!(
            "reference '{}' is ambiguous: the schema reaches version {} of subject '{}' and version {} of subject '{}'; \
             all its direct and indirect references must use the same one",
            one.name, one.version, one.subject, other.version, other.subject
        ))
    }

    fn visit(&mut self, references: &'a [Reference]) -> Result<()> {
        for reference in references {
            let earlier = self.chosen.get(reference.name.as_str()).copied();
            let direct = || self.root.references.iter().find(|direct| direct.name == reference.name);
            let chosen = earlier.or_else(direct).unwrap_or(reference);
            let (id, definition) = self.find(chosen)?;
            if self.conflict.is_none() && chosen != reference {
                let (other_id, other) = self.find(reference)?;
                self.conflict = (id != other_id && definition != other).then_some([chosen, reference]);
            }
            if self.chosen.insert(&chosen.name, chosen).is_some() {
                continue;
            }
            if self.chosen.len() > REFERENCES_MAX {
                let why = format!("the schema has more than {REFERENCES_MAX} direct and indirect references");
                return Err(Code::InvalidSchema.because(why));
            }
            self.visit(&definition.references)?;
            self.schemas.push(Referenced { name: &chosen.name, text: &definition.text });
        }
        Ok(())
    }

    fn find(&self, Reference { name, subject, version }: &Reference) -> Result<(u32, &'a Definition)> {
        match self.registry.version(subject, *version) {
            Some(found) if found.definition.format == self.root.format => Ok((found.id, &found.definition)),
            _ => Err(Code::InvalidSchema
                .because(format!("reference '{name}': subject '{subject}' has no version {version} in this format"))),
        }
    }
}
