//! Validates schemas and resolves their names.
//!
//! Namespaces, aliases and field defaults are not validated: older Java libraries accepted any, so registries contain
//! namespaces with hyphens and strings that default to null.

use super::logical::Logical;
use super::model::{split_name, Field, Members, Name, Type, TypeId, Types, Union};
use super::{check_limit, excerpt, refuse, within, Violation};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const NAME_BYTES_MAX: usize = 1024;
/// Each use of a name repeats its namespace, so the schema's size is a poor bound.
const FULL_NAMES_BYTES_MAX: usize = 16 << 20;

/// `serde_json` limits the nesting to 127 brackets.
pub fn read_json(text: &str) -> Result<Value, Violation> {
    serde_json::from_str(&blank_comments(text)).map_err(|error| refuse(format!("invalid JSON: {error}")))
}

/// Java allows comments, and schema files often begin with a licence. Blanks keep the line numbers in errors right.
fn blank_comments(mut rest: &str) -> String {
    let mut json = String::with_capacity(rest.len());
    let (mut in_string, mut escaped) = (false, false);
    while let Some(next) = rest.chars().next() {
        let comment_bytes = match rest.as_bytes() {
            [b'/', b'/', ..] if !in_string => rest.find('\n').unwrap_or(rest.len()),
            [b'/', b'*', ..] if !in_string => rest[2..].find("*/").map_or(rest.len(), |end| end + 4),
            _ => {
                in_string ^= next == '"' && !escaped;
                escaped = next == '\\' && !escaped;
                json.push(next);
                rest = &rest[next.len_utf8()..];
                continue;
            }
        };
        json.extend(rest[..comment_bytes].chars().map(|c| if c == '\n' { c } else { ' ' }));
        rest = &rest[comment_bytes..];
    }
    json
}

#[derive(Default)]
pub struct Parser {
    types: Types,
    named: BTreeMap<String, TypeId>,
    /// By the current schema. It may redefine a reference's type, since two references often embed the same one.
    defined: BTreeSet<String>,
    /// A name that was redefined with another layout.
    pub ambiguous_name: Option<String>,
    full_names_bytes: usize,
}

impl Parser {
    /// Schemas that are added later can use the names that this one defines.
    pub fn add_schema(&mut self, json: &Value) -> Result<TypeId, Violation> {
        self.defined.clear();
        self.parse(json, "")
    }

    pub fn into_types(self) -> Types {
        self.types
    }

    fn parse(&mut self, json: &Value, namespace: &str) -> Result<TypeId, Violation> {
        let parsed = match json {
            Value::String(name) => return self.resolve(name, namespace),
            Value::Array(branches) => Type::Union(self.parse_union(branches, namespace)?),
            Value::Object(_) => match string(json, "type")? {
                "array" => Type::Array(self.parse(attribute(json, "items")?, namespace)?),
                "map" => Type::Map(self.parse(attribute(json, "values")?, namespace)?),
                "bytes" => Type::Bytes(Logical::parse(json, None)),
                "record" | "error" | "enum" | "fixed" => return self.define(json, namespace),
                name => {
                    let id = self.resolve(name, namespace)?;
                    self.types.times.extend(super::field_types::time_type(json).map(|time| (id, time)));
                    return Ok(id);
                }
            },
            _ => return Err(refuse(format!("a type must be a string, an object or an array, not {json}"))),
        };
        Ok(self.types.add(parsed))
    }

    fn resolve(&mut self, name: &str, namespace: &str) -> Result<TypeId, Violation> {
        if let Some(primitive) = primitive(name) {
            return Ok(self.types.add(primitive));
        }
        let full = self.qualify(name, namespace)?;
        // Java falls back to the null namespace.
        let found = self.named.get(&full).or_else(|| self.named.get(name));
        found.copied().ok_or_else(|| Violation {
            lacks_reference: true,
            ..refuse(format!("the type {full} is not defined in the schema or in a reference"))
        })
    }

    fn qualify(&mut self, name: &str, namespace: &str) -> Result<String, Violation> {
        let full = match split_name(name, namespace) {
            ("", name) => name.to_owned(),
            (namespace, name) => format!("{namespace}.{name}"),
        };
        self.full_names_bytes += full.len();
        check_limit("a full name's size in bytes", full.len(), NAME_BYTES_MAX)?;
        check_limit("the size of all full names in bytes", self.full_names_bytes, FULL_NAMES_BYTES_MAX)?;
        Ok(full)
    }

    fn parse_union(&mut self, branches: &[Value], namespace: &str) -> Result<Union, Violation> {
        let mut union = Union { branches: Members::new(), by_shape: BTreeMap::new() };
        for branch in branches {
            let id = self.parse(branch, namespace)?;
            let shape = self.types[id].shape().ok_or_else(|| refuse("a union cannot contain a union"))?;
            let label = self.types[id].label();
            let index = union.branches.add(label, id).ok_or_else(|| refuse(format!("the union has {label} twice")))?;
            union.by_shape.entry(shape).or_default().push(index);
        }
        Ok(union)
    }

    fn define(&mut self, json: &Value, enclosing: &str) -> Result<TypeId, Violation> {
        let (namespace, unqualified) =
            split_name(string(json, "name")?, json["namespace"].as_str().unwrap_or(enclosing));
        check_name(unqualified)?;
        let full = self.qualify(unqualified, namespace)?;
        if primitive(&full).is_some() || !self.defined.insert(full.clone()) {
            return Err(refuse(format!("the type {full} is already defined")));
        }
        let aliases = aliases(json)?.iter().map(|alias| self.qualify(alias, namespace)).collect::<Result<_, _>>()?;
        let name = Name { full: full.clone(), unqualified: unqualified.to_owned(), aliases };
        let id = self.types.add(match string(json, "type")? {
            "enum" => parse_enum(name, json)?,
            "fixed" => parse_fixed(name, json)?,
            _ => Type::Record { name, fields: Members::new() },
        });
        // The fields come last, since they may refer to their record.
        let earlier = self.named.insert(full.clone(), id);
        if matches!(self.types[id], Type::Record { .. }) {
            for field in array(json, "fields")? {
                let name = string(field, "name")?;
                self.add_field(id, name, field, namespace).map_err(|violation| within(name, violation))?;
            }
        }
        if earlier.is_some_and(|earlier| !self.types.have_same_layout(earlier, id)) {
            self.ambiguous_name = Some(full);
        }
        Ok(id)
    }

    fn add_field(&mut self, record: TypeId, name: &str, json: &Value, namespace: &str) -> Result<(), Violation> {
        check_name(name)?;
        if json.get("order").is_some()
            && !["ascending", "descending", "ignore"].contains(&string(json, "order")?.to_lowercase().as_str())
        {
            return Err(refuse("the order must be ascending, descending or ignore"));
        }
        let type_id = self.parse(attribute(json, "type")?, namespace)?;
        let field = Field { type_id, aliases: aliases(json)?, default: json.get("default").cloned() };
        if let Type::Record { fields, .. } = &mut self.types[record] {
            fields.add(name, field).ok_or_else(|| refuse("the record has this field twice"))?;
        }
        Ok(())
    }
}

pub fn primitive(name: &str) -> Option<Type> {
    Some(match name {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "int" => Type::Int,
        "long" => Type::Long,
        "float" => Type::Float,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes(Logical::Plain),
        _ => return None,
    })
}

fn parse_enum(name: Name, json: &Value) -> Result<Type, Violation> {
    let mut symbols = Members::new();
    for symbol in strings(json, "symbols")? {
        check_name(&symbol)?;
        symbols.add(&symbol, ()).ok_or_else(|| refuse(format!("the enum has the symbol {symbol} twice")))?;
    }
    match json["default"].as_str() {
        Some(default) if symbols.index_of(default).is_none() => {
            Err(refuse(format!("the default {:?} is not a symbol of {}", excerpt(default), name.full)))
        }
        default => Ok(Type::Enum { name, symbols, has_default: default.is_some() }),
    }
}

fn parse_fixed(name: Name, json: &Value) -> Result<Type, Violation> {
    let size = json["size"].as_u64().filter(|size| i32::try_from(*size).is_ok());
    let size = size.ok_or_else(|| refuse(format!("\"size\" must be an integer from 0 to {}", i32::MAX)))? as usize;
    Ok(Type::Fixed { name, size, logical: Logical::parse(json, Some(size)) })
}

/// Like Java, and unlike the specification, this allows letters outside ASCII.
fn check_name(name: &str) -> Result<(), Violation> {
    check_limit("a name's size in bytes", name.len(), NAME_BYTES_MAX)?;
    match name.starts_with(|c: char| !c.is_numeric()) && name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        true => Ok(()),
        false => Err(refuse(format!("the name {name:?} must be a letter or _, followed by letters, digits or _"))),
    }
}

fn attribute<'a>(json: &'a Value, key: &str) -> Result<&'a Value, Violation> {
    json.get(key).ok_or_else(|| refuse(format!("{key:?} is missing")))
}

fn string<'a>(json: &'a Value, key: &str) -> Result<&'a str, Violation> {
    attribute(json, key)?.as_str().ok_or_else(|| refuse(format!("{key:?} must be a string")))
}

fn array<'a>(json: &'a Value, key: &str) -> Result<&'a Vec<Value>, Violation> {
    attribute(json, key)?.as_array().ok_or_else(|| refuse(format!("{key:?} must be an array")))
}

fn strings(json: &Value, key: &str) -> Result<Vec<String>, Violation> {
    let strings: Option<_> = array(json, key)?.iter().map(|item| item.as_str().map(str::to_owned)).collect();
    strings.ok_or_else(|| refuse(format!("{key:?} must contain only strings")))
}

fn aliases(json: &Value) -> Result<Vec<String>, Violation> {
    match json["aliases"] {
        Value::Null => Ok(Vec::new()),
        _ => strings(json, "aliases"),
    }
}
