//! Compares schemas regardless of whether a named type is defined in place or in a reference.
//!
//! A generated Java class embeds every type that it uses, also if its schema was registered with references. Each named
//! type is compared on its own, because expanding the references could nest without a bound.

use super::definitions::key;
use super::model::split_name;
use super::parse::{primitive, read_json};
use super::{canonical, Referenced};
use serde_json::Value;
use std::collections::BTreeMap;

/// A schema's types as normalized texts, which mention named types only by name.
#[derive(Default)]
pub struct AvroOutline {
    root: String,
    /// By namespace, dot and name. `None` while a record's fields are being read.
    named: BTreeMap<String, Option<String>>,
}

impl AvroOutline {
    /// The schema must be valid. Returns `None` if a name has two different definitions.
    #[must_use]
    pub fn of(text: &str, references: &[Referenced<'_>]) -> Option<AvroOutline> {
        let mut outline = AvroOutline::default();
        for text in references.iter().map(|reference| reference.text).chain([text]) {
            let mut json = read_json(text).ok()?;
            outline.extract(&mut json, "")?;
            outline.root = canonical::print(&json, true);
        }
        Some(outline)
    }

    /// Whether this is `other` with the types that it uses from its references defined in place.
    #[must_use]
    pub fn expands(&self, other: &AvroOutline) -> bool {
        self.root == other.root && self.named.iter().all(|(name, text)| other.named.get(name) == Some(text))
    }

    /// Replaces each named type in `json` by its key in `named`.
    fn extract(&mut self, json: &mut Value, namespace: &str) -> Option<()> {
        if let Value::Array(branches) = json {
            return branches.iter_mut().try_for_each(|branch| self.extract(branch, namespace));
        }
        if let Value::String(name) = json {
            if primitive(name).is_none() {
                let keys = [key(name, namespace), key(name, "")];
                *name = keys.into_iter().find(|key| self.named.contains_key(key))?;
            }
            return Some(());
        }
        let inner = match json["type"].as_str()? {
            "record" | "error" | "enum" | "fixed" => return self.extract_definition(json, namespace),
            "array" => "items",
            "map" => "values",
            _ => "type",
        };
        self.extract(json.get_mut(inner)?, namespace)
    }

    fn extract_definition(&mut self, json: &mut Value, enclosing: &str) -> Option<()> {
        let name = key(json["name"].as_str()?, json["namespace"].as_str().unwrap_or(enclosing));
        let earlier = self.named.insert(name.clone(), None).flatten();
        if matches!(json["type"].as_str(), Some("record" | "error")) {
            for field in json.get_mut("fields")?.as_array_mut()? {
                self.extract(field.get_mut("type")?, split_name(&name, "").0)?;
            }
        }
        json["name"] = Value::from(name.as_str());
        let text = canonical::print(json, true);
        if earlier.is_some_and(|earlier| earlier != text) {
            return None;
        }
        *json = Value::from(name.as_str());
        self.named.insert(name, Some(text));
        Some(())
    }
}
