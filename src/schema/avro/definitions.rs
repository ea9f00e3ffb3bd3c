//! Rewrites a schema so that each named type is defined once, where it is first used.
//!
//! Java accepts a name before its definition, and a repeated definition. It prints the schema in this form, which all clients
//! can parse.

use super::model::split_name;
use super::parse::primitive;
use super::{canonical, NESTING_MAX};
use serde_json::Value;
use std::collections::BTreeMap;

/// `None` if a name has two different definitions, or the schema is malformed.
pub fn at_first_use(schema: &Value) -> Option<Value> {
    let (mut definitions, mut schema) = (Definitions::default(), schema.clone());
    definitions.extract(&mut schema, "")?;
    definitions.insert(&mut schema, "", 0)?;
    Some(schema)
}

/// By namespace, dot and name. They mention other named types only by name.
#[derive(Default)]
struct Definitions(BTreeMap<String, Value>);

impl Definitions {
    /// Replaces each definition by its name.
    fn extract(&mut self, json: &mut Value, enclosing: &str) -> Option<()> {
        let name = defined_name(json, enclosing);
        let namespace = name.as_ref().map_or(enclosing, |name| split_name(name, "").0);
        children(json).into_iter().try_for_each(|child| self.extract(child, namespace))?;
        let Some(name) = name else { return Some(()) };
        let mut definition = std::mem::replace(json, name.as_str().into());
        definition["name"] = name.as_str().into();
        let text = canonical::print(&definition, false);
        (canonical::print(self.0.entry(name).or_insert(definition), false) == text).then_some(())
    }

    fn insert(&mut self, json: &mut Value, enclosing: &str, depth: usize) -> Option<()> {
        if let Some(name) = json.as_str().filter(|name| primitive(name).is_none()) {
            if let Some(definition) = self.0.remove(&key(name, enclosing)) {
                *json = definition;
            }
        }
        let name = defined_name(json, enclosing);
        let namespace = name.as_ref().map_or(enclosing, |name| split_name(name, "").0);
        // A chain of names becomes nested definitions.
        (depth < NESTING_MAX).then_some(())?;
        children(json).into_iter().try_for_each(|child| self.insert(child, namespace, depth + 1))
    }
}

fn defined_name(json: &Value, enclosing: &str) -> Option<String> {
    let is_named = matches!(json["type"].as_str()?, "record" | "error" | "enum" | "fixed");
    is_named.then(|| Some(key(json["name"].as_str()?, json["namespace"].as_str().unwrap_or(enclosing))))?
}

pub fn key(name: &str, enclosing: &str) -> String {
    let (namespace, name) = split_name(name, enclosing);
    format!("{namespace}.{name}")
}

/// The types that `json` mentions directly.
fn children(json: &mut Value) -> Vec<&mut Value> {
    match json["type"].as_str() {
        Some("array") => Vec::from_iter(json.get_mut("items")),
        Some("map") => Vec::from_iter(json.get_mut("values")),
        Some("record" | "error") => {
            let fields = json.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
            fields.filter_map(|field| field.get_mut("type")).collect()
        }
        _ => json.as_array_mut().into_iter().flatten().collect(),
    }
}
